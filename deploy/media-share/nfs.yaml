# The claim for `mediaShare: 10.0.0.5:/export/media`. User 65532 must be able to write to the directory.
apiVersion: v1
kind: PersistentVolume
metadata:
  name: capdcs-media
spec:
  accessModes: [ReadWriteMany]
  capacity: {storage: 1Gi}
  claimRef: {name: capdcs-media, namespace: capdcs-system}
  nfs:
    server: 10.0.0.5
    path: /export/media
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: capdcs-media
  namespace: capdcs-system
spec:
  accessModes: [ReadWriteMany]
  resources: {requests: {storage: 1Gi}}
  storageClassName: ""
  volumeName: capdcs-media
