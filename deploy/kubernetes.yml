# Members of the group `billing`, and one pod that reports on the whole group. See docs/deployment.md.
# First: kubectl create secret generic billing-admin --from-literal=token="$(openssl rand -hex 16)"
apiVersion: v1
kind: ConfigMap
metadata:
  name: billing
data:
  keyway.toml: |
    brokers = "kafka:9092"
    group = "billing"
    topics = ["orders"]
    log = "json"
    http = "*:9464"
    http-admin = "/run/secrets/keyway/token"
    defer-keys = true
    grace = "25s" # 5 s less than terminationGracePeriodSeconds

    [kafka]
    # KIP-848: a rebalance pauses only the pods that give up a partition. For a running group, see docs/deployment.md first.
    # Before Kafka 4.0, replace it with: "partition.assignment.strategy" = "cooperative-sticky"
    "group.protocol" = "consumer"

    [handler]
    url = "http://billing-api:8080/orders"
    content-type = "application/json"
    concurrency = 64
    timeout = "20s" # less than grace, so that a rollout repeats no call

    [retry]
    attempts = 10

    [dead-letters]
    topic = "orders.dead"
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: billing
spec:
  replicas: 3
  minReadySeconds: 30 # as terminationGracePeriodSeconds, so that only one pod at a time is stopping
  selector:
    matchLabels: { app: billing }
  strategy:
    rollingUpdate: { maxSurge: 1, maxUnavailable: 0 }
  template:
    metadata:
      labels: { app: billing }
      annotations: { prometheus.io/scrape: "true", prometheus.io/port: "9464" }
    spec:
      terminationGracePeriodSeconds: 30
      automountServiceAccountToken: false
      securityContext: { runAsNonRoot: true, seccompProfile: { type: RuntimeDefault } }
      containers:
        - name: keyway
          image: keyway:local # replace with your build of the Containerfile
          args: [run]
          env:
            # As a variable, so that "kubectl exec .. -- keyway group inspect" and the other tools find it too.
            - { name: KEYWAY_FILE, value: /etc/keyway/keyway.toml }
          ports:
            - { name: http, containerPort: 9464 }
          startupProbe: { httpGet: { path: /live, port: http }, periodSeconds: 2, failureThreshold: 30 }
          livenessProbe: { httpGet: { path: /live, port: http }, periodSeconds: 10, timeoutSeconds: 5 }
          readinessProbe: { httpGet: { path: /ready, port: http }, periodSeconds: 5, timeoutSeconds: 5 }
          resources:
            requests: { cpu: 100m, memory: 128Mi }
            limits: { memory: 384Mi } # records take up to 256 MiB
          securityContext: { allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: { drop: [ALL] } }
          volumeMounts:
            - { name: config, mountPath: /etc/keyway, readOnly: true }
            - { name: admin, mountPath: /run/secrets/keyway, readOnly: true }
      volumes:
        - { name: config, configMap: { name: billing } }
        - { name: admin, secret: { secretName: billing-admin } }
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: billing-group
spec:
  selector:
    matchLabels: { app: billing-group }
  template:
    metadata:
      labels: { app: billing-group }
      annotations: { prometheus.io/scrape: "true", prometheus.io/port: "9464" }
    spec:
      automountServiceAccountToken: false
      securityContext: { runAsNonRoot: true, seccompProfile: { type: RuntimeDefault } }
      containers:
        - name: keyway
          image: keyway:local
          args: [group, serve, --file, /etc/keyway/keyway.toml, --group, billing, --http, "*:9464"]
          ports:
            - { name: http, containerPort: 9464 }
          livenessProbe: { httpGet: { path: /live, port: http }, periodSeconds: 10, timeoutSeconds: 5 }
          resources:
            requests: { cpu: 10m, memory: 32Mi }
            limits: { memory: 128Mi }
          securityContext: { allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: { drop: [ALL] } }
          volumeMounts:
            - { name: config, mountPath: /etc/keyway, readOnly: true }
      volumes:
        - { name: config, configMap: { name: billing } }
