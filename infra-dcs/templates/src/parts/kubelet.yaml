patches:
  directory: /etc/kubernetes/patches
nodeRegistration:
  kubeletExtraArgs:
  - name: provider-id
    value: PROVIDER_ID
  - name: node-ip
    value: NODE_IP
  - name: node-labels # The provider adds the region.
    value: topology.kubernetes.io/zone=FAILURE_DOMAIN_LABEL
