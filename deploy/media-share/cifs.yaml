# The claim for `mediaShare: //10.0.0.5/media`. It needs the CSI driver for SMB, and a Secret `capdcs-media` with the keys
# `username` and `password`.
apiVersion: v1
kind: PersistentVolume
metadata:
  name: capdcs-media
spec:
  accessModes: [ReadWriteMany]
  capacity: {storage: 1Gi}
  claimRef: {name: capdcs-media, namespace: capdcs-system}
  mountOptions: [uid=65532, gid=65532]
  csi:
    driver: smb.csi.k8s.io
    volumeHandle: capdcs-media
    volumeAttributes:
      source: //10.0.0.5/media
    nodeStageSecretRef: {name: capdcs-media, namespace: capdcs-system}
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
