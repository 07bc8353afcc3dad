format: ${DCS_BOOT_FORMAT:=ignition}
# if DCS_SSH_KEY
users:
- name: boot
  sudo: ALL=(ALL) NOPASSWD:ALL
  sshAuthorizedKeys: ['${DCS_SSH_KEY//'/''}']
# end
ntp:
  servers: ${DCS_NTP_SERVERS:=[]}
  # `true` if the variable is set. Otherwise, the settings of the image remain.
  enabled: ${DCS_NTP_SERVERS/${DCS_NTP_SERVERS:=-}/true #}false
files: # With Ignition, the bootstrap provider of Cluster API refuses files without permissions.
- path: /etc/kubernetes/patches/kubeletconfiguration+merge.yaml
  permissions: "0644"
  content: |
    # The provider issues this certificate.
    tlsCertFile: /etc/kubernetes/pki/kubelet.crt
    tlsPrivateKeyFile: /etc/kubernetes/pki/kubelet.key
- path: /etc/containerd/registry-mirror
  permissions: "0644"
  content: "${DCS_REGISTRY_MIRROR:= }"
- path: /etc/containerd/registry-ca.crt
  permissions: "0644"
  encoding: base64
  content: "${DCS_REGISTRY_CA_B64:=Cg==}" # The default is an empty line.
- path: /etc/containerd/registry-setup.sh
  permissions: "0644"
  content: |
    # include registry-setup.sh
