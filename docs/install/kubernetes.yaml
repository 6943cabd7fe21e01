# A cluster of three nodes. First make the secret, and keep a copy of it outside of the cluster:
#
#   kubectl create secret generic trellis --from-literal=cluster-secret="$(openssl rand -base64 32)" --from-literal=superuser-password=...
#
# Who is a member, and where replicas lie, is known to the nodes alone: nothing here has to follow them but the number of replicas.
apiVersion: v1
kind: Service
metadata:
  name: trellis
  labels: {app.kubernetes.io/name: trellis}
spec:
  selector: {app.kubernetes.io/name: trellis}
  ports:
    - {name: http, port: 80, targetPort: http}
---
# How nodes find one another, also those that are not ready: a cluster forms before any node is.
apiVersion: v1
kind: Service
metadata:
  name: trellis-nodes
  labels: {app.kubernetes.io/name: trellis}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: trellis}
  ports:
    - {name: http, port: 8080}
    - {name: cluster, port: 8081}
    - {name: gossip, port: 8082}
    - {name: gossip-udp, port: 8082, protocol: UDP}
---
# The startup probe keeps a new pod unready until it has caught up, so a drain of machines waits for that.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: trellis
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: trellis}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: trellis
  labels: {app.kubernetes.io/name: trellis}
spec:
  serviceName: trellis-nodes
  replicas: 3
  podManagementPolicy: Parallel # none is ready before all three are there
  selector:
    matchLabels: {app.kubernetes.io/name: trellis}
  template:
    metadata:
      labels: {app.kubernetes.io/name: trellis}
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "8083"
    spec:
      enableServiceLinks: false
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 60 # must exceed --shutdown-delay by at least 25 seconds
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app.kubernetes.io/name: trellis}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: trellis}
      containers:
        - name: trellis
          image: trellisdb/trellis:0.1.1
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            - name: TRELLIS_CLUSTER_SECRET
              valueFrom: {secretKeyRef: {name: trellis, key: cluster-secret}}
            - name: TRELLIS_SUPERUSER_PASSWORD
              valueFrom: {secretKeyRef: {name: trellis, key: superuser-password}}
            - name: GOMEMLIMIT # less than the memory below: the rest is for the page cache and the kernel
              value: 1600MiB
          args:
            - serve
            - --node-id=$(POD_NAME)
            - --cluster-advertise=$(POD_IP):8081
            - --gossip-advertise=$(POD_IP):8082
            - --join=trellis-nodes:8082
            - --bootstrap-expect=3
            - --metrics-addr=:8083
            - --shutdown-delay=10s
            - --log-format=json
          ports:
            - {name: http, containerPort: 8080}
            - {name: cluster, containerPort: 8081}
            - {name: gossip, containerPort: 8082}
            - {name: gossip-udp, containerPort: 8082, protocol: UDP}
            - {name: metrics, containerPort: 8083}
          # A node ends itself when it must not go on. One that waits for others must be left alone, so the
          # liveness probe asks only whether the process still takes connections.
          livenessProbe:
            tcpSocket: {port: http}
            periodSeconds: 10
            failureThreshold: 6
          # A rolling update must not stop the next node before this one has caught up. That can take long,
          # and a restart would not help, so the threshold is a week.
          startupProbe:
            httpGet: {path: "/status?caught_up=true", port: http}
            periodSeconds: 2
            timeoutSeconds: 3
            failureThreshold: 302400
          readinessProbe:
            httpGet: {path: /status, port: http}
            periodSeconds: 2
            timeoutSeconds: 3
          resources:
            requests: {cpu: "1", memory: 2Gi}
            limits: {memory: 2Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/trellis}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: tmp
          emptyDir: {}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 50Gi
