# The manual is docs/operations/helm.md. An unknown key is refused. So is a change of a value marked "fixed".

# The names of all objects begin with this. Default: the name of the release.
fullnameOverride: ""
clusterDomain: cluster.local # fixed

image:
  # Build it from deploy/container/Dockerfile.
  repository: corral
  # Default: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

tls:
  enabled: true # fixed
  # A Secret with tls.crt, tls.key and ca.crt. Default: the chart makes a CA and a certificate for ten years.
  existingSecret: ""

# SCRAM and ACLs for Kafka, SASL for the ensemble, and logins for the console and the registry.
auth:
  enabled: true # fixed
  # A Secret with admin-password, node-password and cluster-id. Default: random values.
  existingSecret: ""
  # A Secret with further users of Kafka and the ensemble: each key is a name, and its value the password.
  usersSecret: ""

racks:
  # A label of the Kubernetes nodes, such as topology.kubernetes.io/zone. It spreads the pods, and becomes broker.rack.
  topologyKey: ""

# "required" never puts two pods of one kind on a machine. "preferred" does so if there are too few machines.
antiAffinity: preferred

# For how long a deleted pod keeps serving while its stop would cost a quorum or min.insync.replicas.
safeStopSeconds: 86400
# A new pod is not ready before this time, so the next one stays until clients' DNS caches have the new address.
readyDelaySeconds: 30

kafka:
  enabled: true
  # The number of brokers. Their ids are the numbers of their pods.
  replicas: 3
  # The number of controllers. They run in the first pods, unless controller.dedicated is set.
  voters: 3 # fixed
  # Keys of server.properties.
  config: {}
  balance:
    # After an upgrade that adds brokers, move replicas to them.
    enabled: true
    # The bytes per second and broker for balancing and draining. A number replaces the brokers' own rates meanwhile.
    # Without one it is 50000000, and a broker keeps a lower rate.
    throttle: null
    # How many partitions each broker may send or receive at a time.
    movesPerBroker: 5
  external:
    enabled: false
    # LoadBalancer or NodePort. Each broker gets a Service, and one more is for bootstrapping.
    type: LoadBalancer
    # The name that clients use, such as kafka-{id}.example.org. {id} is a broker's id, or "bootstrap".
    host: ""
    # The port of the load balancers.
    port: 9094
    # With NodePort, the port for bootstrapping. Broker N has this port plus 1 plus N.
    nodePort: 31090
    # For each of the Services. {id} works here too.
    annotations: {}
    loadBalancerSourceRanges: []
    # A Secret with tls.crt and tls.key for these names. Default: the chart issues one, or uses tls.existingSecret.
    tlsSecret: ""
    # Needed without auth.enabled.
    allowAnonymous: false
  storage: {size: 100Gi, className: ""} # fixed
  resources:
    requests: {cpu: 500m, memory: 512Mi}
    limits: {memory: 2Gi}
  # Each component also takes nodeSelector, tolerations, priorityClassName, podLabels, podAnnotations, env, volumes
  # and volumeMounts, in the forms of Kubernetes.

controller:
  # Run Kafka's controllers in their own pods, with ids from 1000.
  dedicated: false # fixed
  config: {}
  storage: {size: 10Gi, className: ""} # fixed
  resources:
    requests: {cpu: 250m, memory: 256Mi}
    limits: {memory: 1Gi}

# ZooKeeper for your applications. The Kafka nodes do not need it.
ensemble:
  enabled: false
  # The pods after the voters are observers.
  replicas: 3
  voters: 3 # fixed
  # Keys of zoo.cfg.
  config: {}
  storage: {size: 10Gi, className: ""} # fixed
  resources:
    requests: {cpu: 250m, memory: 256Mi}
    limits: {memory: 1Gi}

console:
  enabled: true
  # A Secret whose key "users" has lines of `corral console --new-user`. Default: admin, with admin-password.
  usersSecret: ""
  ingress:
    # With a host, the chart makes an Ingress.
    host: ""
    className: ""
    tlsSecret: ""
    annotations: {}
  resources:
    requests: {cpu: 100m, memory: 128Mi}
    limits: {memory: 512Mi}

registry:
  enabled: false
  replicas: 2
  # As console.usersSecret.
  usersSecret: ""
  resources:
    requests: {cpu: 100m, memory: 128Mi}
    limits: {memory: 512Mi}

# The Jobs that drain and balance brokers.
jobs:
  resources:
    requests: {cpu: 100m, memory: 128Mi}
    limits: {memory: 1Gi}

networkPolicy:
  # Only pods of this release reach the ports for elections and metadata.
  enabled: true

monitoring:
  # A PodMonitor, and a PrometheusRule with the alerts. They need the Prometheus Operator.
  prometheusOperator: false
  # The labels by which your Prometheus selects these two.
  labels: {}
  # Where you serve Corral's docs/ folder, for the links of the alerts.
  manualUrl: docs
  # A ConfigMap for Grafana's dashboard sidecar.
  dashboard: false
  # Name topics, groups and top-level znodes in /metrics, which needs no login. Without auth.enabled they are shown anyway.
  showNames: false

serviceAccount:
  annotations: {}

podSecurityContext:
  runAsNonRoot: true
  runAsUser: 1000
  fsGroup: 1000
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
