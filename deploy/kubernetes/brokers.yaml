# Three brokers. Apply coordination.yaml first. Clients in this namespace begin with corral-broker:9092.
#   kubectl apply -f brokers.yaml
# Change the image, and Kubernetes replaces one broker after the other, each after the replicas of the one before are in
# sync again.
apiVersion: v1
kind: Service
metadata:
  name: corral-broker
  labels: {app: corral-broker}
spec:
  selector: {app: corral-broker}
  ports:
    - {name: kafka, port: 9092}
---
apiVersion: v1
kind: Service
metadata:
  name: corral-brokers
  labels: {app: corral-broker}
spec:
  clusterIP: None
  # Brokers copy records from each other before they are ready.
  publishNotReadyAddresses: true
  selector: {app: corral-broker}
  ports:
    - {name: kafka, port: 9092}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: corral-broker
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: corral-broker}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: corral-broker
spec:
  serviceName: corral-brokers
  replicas: 3
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app: corral-broker}
  template:
    metadata:
      labels: {app: corral-broker}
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
                  matchLabels: {app: corral-broker}
      containers:
        - name: broker
          image: corral:latest
          # For the tag latest, Kubernetes would otherwise ask a registry, also if the image was built on the node.
          imagePullPolicy: IfNotPresent
          args: [broker]
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - {name: KAFKA_ADVERTISED_LISTENERS, value: "PLAINTEXT://$(POD_NAME).corral-brokers:9092"}
            - {name: KAFKA_ZOOKEEPER_CONNECT, value: "corral-coordination:2181"}
            # Wait a day for the coordination service. A broker that gave up would be restarted with growing delays.
            - {name: KAFKA_ZOOKEEPER_CONNECTION_TIMEOUT_MS, value: "86400000"}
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
            - {name: admin, containerPort: 8080}
          # A start reads much data, or checks it after a crash: this allows half an hour.
          startupProbe:
            httpGet: {path: /livez, port: admin}
            periodSeconds: 5
            failureThreshold: 360
          livenessProbe:
            httpGet: {path: /livez, port: admin}
            timeoutSeconds: 10
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: admin}
            periodSeconds: 5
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
