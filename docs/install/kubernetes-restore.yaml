# Restores a backup into the volume of the first node. See docs/operations/containers.md.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-trellis-0 # the StatefulSet uses an existing claim of this name
  labels: {app.kubernetes.io/name: trellis}
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests:
      storage: 50Gi
---
apiVersion: v1
kind: Pod
metadata:
  name: trellis-restore
spec:
  restartPolicy: Never
  enableServiceLinks: false
  automountServiceAccountToken: false
  securityContext:
    runAsNonRoot: true
    runAsUser: 65532
    runAsGroup: 65532
    fsGroup: 65532
    fsGroupChangePolicy: OnRootMismatch
    seccompProfile: {type: RuntimeDefault}
  containers:
    - name: restore
      image: trellisdb/trellis:0.5.0
      args: [restore, --from=-, --node-id=trellis-0]
      # The image has no shell or tar, so "kubectl attach" supplies the backup.
      stdin: true
      stdinOnce: true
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
    - name: data
      persistentVolumeClaim: {claimName: data-trellis-0}
    - name: tmp
      emptyDir: {}
