initConfiguration:
  # include kubelet.yaml
joinConfiguration:
  # include kubelet.yaml
clusterConfiguration:
  imageRepository: |2-
    ${DCS_IMAGE_REPOSITORY:=registry.k8s.io}
  encryptionAlgorithm: ECDSA-P256
