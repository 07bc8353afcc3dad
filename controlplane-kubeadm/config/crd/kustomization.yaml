resources:
- bases/controlplane.cluster.x-k8s.io_kubeadmcontrolplanes.yaml
- bases/controlplane.cluster.x-k8s.io_kubeadmcontrolplanetemplates.yaml
- bases/operations.cluster.x-k8s.io_credentialrotations.yaml
- bases/operations.cluster.x-k8s.io_etcdrestores.yaml
patches:
- target:
    kind: CustomResourceDefinition
    name: kubeadm.*
  patch: |-
    apiVersion: apiextensions.k8s.io/v1
    kind: CustomResourceDefinition
    metadata:
      name: any
      annotations:
        cert-manager.io/inject-ca-from: capi-kubeadm-control-plane-system/capi-kubeadm-control-plane-serving-cert
