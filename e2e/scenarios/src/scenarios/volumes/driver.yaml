# What the driver declares to Kubernetes' external storage suite.
StorageClass: {FromExistingClassName: dcs}
DriverInfo:
  Name: dcs.infrastructure.cluster.x-k8s.io
  SupportedFsType: {ext4: {}, xfs: {}}
  SupportedMountOption: {noatime: {}}
  SupportedSizeRange: {Min: 1Gi}
  Capabilities:
    block: true
    controllerExpansion: true
    exec: true
    fsGroup: true
    multiplePVsSameID: true
    multipods: true
    nodeExpansion: true
    offlineExpansion: true
    onlineExpansion: true
    persistence: true
    readWriteOncePod: true
    volumeLimits: true
