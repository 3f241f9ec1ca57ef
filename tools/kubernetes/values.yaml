# The chart's defaults with all components, made to fit one small and slow machine.
image: {repository: localhost/corral, tag: servers, pullPolicy: Never}
auth: {usersSecret: users}
# The node's DNS caches nothing.
readyDelaySeconds: 5
stopSeconds: 60

kafka:
  storage: &disk {size: 256Mi}
  resources: &small {requests: {cpu: 10m, memory: 64Mi}}
  external: {enabled: true, type: NodePort, host: 198.18.1.1}
  config:
    controller.quorum.fetch.timeout.ms: 20000
    broker.session.timeout.ms: 30000
    offsets.topic.num.partitions: 2
    transaction.state.log.num.partitions: 2

topics:
  orders: {partitions: 5, replicas: 3}
  invoices: {partitions: 5, replicas: 3, config: {retention.ms: 2592000000}}
users:
  billing:
    authentication:
      type: scram-sha-512
      password: {valueFrom: {secretKeyRef: {name: billing, key: password}}}
    authorization:
      type: simple
      acls:
        - {resource: {type: topic, name: orders}, operations: [Read, Write]}
        - {resource: {type: topic, name: invoices}, operations: [Read, Write]}
        - {resource: {type: group, name: billing}, operations: [Read]}
        - {resource: {type: transactionalId, name: billing}, operations: [Write]}

ensemble: {enabled: true, storage: *disk, resources: *small, config: {initLimit: 30, syncLimit: 15}}
registry: {enabled: true, replicas: 1, resources: *small}
console: {resources: *small}
jobs: {resources: *small}
