# Three nodes, each a broker and a controller: a cluster that needs no other service. Clients begin with corral:9092.
#   kubectl apply -f nodes.yaml
# Change the image, and Kubernetes replaces one node after the other, each after the one before is in the quorum and
# has its replicas in sync again.
apiVersion: v1
kind: Service
metadata:
  name: corral
  labels: {app: corral}
spec:
  selector: {app: corral}
  ports:
    - {name: kafka, port: 9092}
---
apiVersion: v1
kind: Service
metadata:
  name: corral-nodes
  labels: {app: corral}
spec:
  clusterIP: None
  # No node is ready before the controllers have found each other by these names.
  publishNotReadyAddresses: true
  selector: {app: corral}
  ports:
    - {name: kafka, port: 9092}
    - {name: controller, port: 9093}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: corral
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: corral}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: corral
spec:
  serviceName: corral-nodes
  # Each pod is a voter. More brokers need a second StatefulSet: see docs/operations/deployment.md.
  replicas: 3
  # A node is ready only when a majority runs, so the pods must start together.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app: corral}
  template:
    metadata:
      labels: {app: corral}
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "8080"
    spec:
      # A broker gives its partitions to others before it ends.
      terminationGracePeriodSeconds: 300
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app: corral}
      containers:
        - name: node
          image: corral:latest
          # For the tag latest, Kubernetes would otherwise ask a registry, also if the image was built on the node.
          imagePullPolicy: IfNotPresent
          args: [broker]
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef: {fieldPath: metadata.namespace}
            # The id of a node is the number of its pod.
            - {name: KAFKA_PROCESS_ROLES, value: "broker,controller"}
            - name: KAFKA_CONTROLLER_QUORUM_VOTERS
              value: "0@corral-0.corral-nodes:9093,1@corral-1.corral-nodes:9093,2@corral-2.corral-nodes:9093"
            - {name: KAFKA_CONTROLLER_LISTENER_NAMES, value: CONTROLLER}
            # All addresses, because the pod's own name may not be in the DNS yet.
            - {name: KAFKA_LISTENERS, value: "PLAINTEXT://:9092,CONTROLLER://:9093"}
            - name: KAFKA_ADVERTISED_LISTENERS
              value: "PLAINTEXT://$(POD_NAME).corral-nodes.$(POD_NAMESPACE).svc:9092"
            - {name: KAFKA_DEFAULT_REPLICATION_FACTOR, value: "3"}
            - {name: KAFKA_MIN_INSYNC_REPLICAS, value: "2"}
            # The brokers' own topics, for consumer groups, transactions and queues.
            - {name: KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR, value: "3"}
            - {name: KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR, value: "3"}
            - {name: KAFKA_TRANSACTION_STATE_LOG_MIN_ISR, value: "2"}
            - {name: KAFKA_SHARE_COORDINATOR_STATE_TOPIC_REPLICATION_FACTOR, value: "3"}
            - {name: KAFKA_SHARE_COORDINATOR_STATE_TOPIC_MIN_ISR, value: "2"}
          ports:
            - {name: kafka, containerPort: 9092}
            - {name: controller, containerPort: 9093}
            - {name: admin, containerPort: 8080}
          # A start reads much data, or checks it after a crash: this allows half an hour.
          startupProbe:
            httpGet: {path: /livez, port: admin}
            periodSeconds: 5
            failureThreshold: 360
          # A node without a quorum lives: a restart would not help it.
          livenessProbe:
            httpGet: {path: /livez, port: admin}
            timeoutSeconds: 10
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: admin}
            periodSeconds: 5
            timeoutSeconds: 5
          resources:
            requests: {cpu: 500m, memory: 512Mi}
            limits: {memory: 2Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/kafka/data}
            - {name: scratch, mountPath: /tmp}
      volumes:
        - name: scratch
          emptyDir: {}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 100Gi}
