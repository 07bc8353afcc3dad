apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: basalt-backup-store
  namespace: basalt-backup-system
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests:
      storage: 50Gi
