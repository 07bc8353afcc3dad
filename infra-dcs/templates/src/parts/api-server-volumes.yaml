extraVolumes:
- name: encryption-provider
  hostPath: /etc/kubernetes/encryption-provider.conf
  mountPath: /etc/kubernetes/encryption-provider.conf
  pathType: File
  readOnly: true
