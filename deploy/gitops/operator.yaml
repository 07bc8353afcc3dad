# The providers for the Cluster API Operator. Each reads its release from a ConfigMap in its namespace: see docs/install.md.
apiVersion: operator.cluster.x-k8s.io/v1alpha2
kind: CoreProvider
metadata: {name: cluster-api, namespace: capi-system}
spec:
  fetchConfig:
    selector:
      matchLabels: {provider-components: cluster-api}
  manager:
    featureGates: {ClusterTopology: true}
---
apiVersion: operator.cluster.x-k8s.io/v1alpha2
kind: BootstrapProvider
metadata: {name: kubeadm, namespace: capi-kubeadm-bootstrap-system}
spec:
  fetchConfig:
    selector:
      matchLabels: {provider-components: bootstrap-kubeadm}
---
apiVersion: operator.cluster.x-k8s.io/v1alpha2
kind: ControlPlaneProvider
metadata: {name: kubeadm, namespace: capi-kubeadm-control-plane-system}
spec:
  fetchConfig:
    selector:
      matchLabels: {provider-components: control-plane-kubeadm}
  manager:
    featureGates: {ClusterTopology: true}
---
apiVersion: operator.cluster.x-k8s.io/v1alpha2
kind: InfrastructureProvider
metadata: {name: dcs, namespace: capdcs-system}
spec:
  fetchConfig:
    selector:
      matchLabels: {provider-components: infrastructure-dcs}
