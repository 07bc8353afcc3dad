# include node.yaml
initConfiguration:
  # include kubelet.yaml
joinConfiguration:
  # include kubelet.yaml
clusterConfiguration:
  imageRepository: |2-
    ${DCS_IMAGE_REPOSITORY:=registry.k8s.io}
  encryptionAlgorithm: ECDSA-P256
  apiServer:
    extraVolumes:
    - name: encryption-provider
      hostPath: /etc/kubernetes/encryption-provider.conf
      mountPath: /etc/kubernetes/encryption-provider.conf
      pathType: File
      readOnly: true
    extraArgs:
    - name: shutdown-delay-duration # The load balancer has this time to notice that a server is leaving.
      value: 15s
    - name: encryption-provider-config
      value: /etc/kubernetes/encryption-provider.conf
