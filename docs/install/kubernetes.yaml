# A three-node Trellis cluster. docs/operations/containers.md explains how to create the Secrets
# "trellis" and "trellis-backup", which must exist first, and how to restore a backup.
#
# The nodes manage membership and replica placement themselves. When the cluster grows or shrinks,
# only the replica count of the StatefulSet needs to change.
apiVersion: v1
kind: Service
metadata:
  name: trellis
  labels: {app.kubernetes.io/name: trellis}
spec:
  ipFamilyPolicy: PreferDualStack
  selector: {app.kubernetes.io/name: trellis}
  ports:
    - {name: http, port: 80, targetPort: http}
---
# Headless Service for peer discovery. It includes pods that are not ready, because no pod becomes
# ready until the cluster has formed.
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
# Only the API is open to all clients. The metrics port has no authentication.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: trellis
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: trellis}
  policyTypes: [Ingress]
  ingress:
    - ports:
        - {port: 8080}
    - from:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: trellis}
      ports:
        - {port: 8081}
        - {port: 8082}
        - {port: 8082, protocol: UDP}
    - from:
        - namespaceSelector:
            matchLabels: {kubernetes.io/metadata.name: monitoring}
      ports:
        - {port: 8083}
---
# The startup probe keeps a new pod unready until it has caught up, so "kubectl drain" waits for
# that before it evicts the next pod.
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
  podManagementPolicy: Parallel # no pod becomes ready until all three are running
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
          image: trellisdb/trellis:0.5.0
          envFrom:
            - secretRef: {name: trellis-backup} # the settings of scheduled backups
          env:
            - name: TRELLIS_NODE_ID
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: TRELLIS_ZONE # empty unless Kubernetes copies this label from the machine
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            - name: TRELLIS_CLUSTER_SECRET
              valueFrom: {secretKeyRef: {name: trellis, key: cluster-secret}}
            - name: TRELLIS_SUPERUSER_PASSWORD
              valueFrom: {secretKeyRef: {name: trellis, key: superuser-password}}
            - name: TRELLIS_PUBLIC_REGISTRATION # only the superuser creates organizations
              value: "false"
            # Set these to the public URL and to the network of the ingress controller's pods.
            # - name: TRELLIS_BASE_URL
            #   value: https://api.example.org
            # - name: TRELLIS_TRUSTED_PROXIES
            #   value: 10.0.8.0/24
            - name: GOMEMLIMIT # leaves memory for functions, the page cache and the kernel
              value: 2GiB
          args:
            - serve
            # IPv6 requires the brackets, and IPv4 allows them. The cluster port uses the same host.
            - --gossip-advertise=[$(POD_IP)]:8082
            - --join=trellis-nodes:8082
            - --bootstrap-expect=3
            - --metrics-addr=:8083
            - --shutdown-delay=10s # keeps serving until the Service has dropped the pod
            - --log-format=json
          ports:
            - {name: http, containerPort: 8080}
            - {name: cluster, containerPort: 8081}
            - {name: gossip, containerPort: 8082}
            - {name: gossip-udp, containerPort: 8082, protocol: UDP}
            - {name: metrics, containerPort: 8083}
          # A node exits on fatal errors, and must not be restarted while it waits for its peers, so
          # the liveness probe checks only that the process accepts connections.
          livenessProbe:
            tcpSocket: {port: http}
            periodSeconds: 10
            failureThreshold: 6
          # A rolling update must not stop the next node before this one has caught up. Catching up can
          # take a long time and a restart would not help, so the failure threshold is one week.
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
            requests: {cpu: "1", memory: 3Gi}
            limits: {memory: 3Gi}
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
