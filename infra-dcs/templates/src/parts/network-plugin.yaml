apiVersion: addons.cluster.x-k8s.io/v1beta2
kind: ClusterResourceSet
metadata:
  name: ${CLUSTER_NAME}-flannel
  namespace: !!str ${NAMESPACE}
  labels:
    infrastructure.cluster.x-k8s.io/add-on: flannel
spec:
  strategy: Reconcile # Changes of the ConfigMap reach the cluster.
  clusterSelector:
    matchLabels:
      cluster.x-k8s.io/cluster-name: "${CLUSTER_NAME}"
      infrastructure.cluster.x-k8s.io/network-plugin: flannel
  resources:
  - kind: ConfigMap
    name: ${CLUSTER_NAME}-flannel
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: ${CLUSTER_NAME}-flannel
  namespace: !!str ${NAMESPACE}
  labels:
    infrastructure.cluster.x-k8s.io/add-on: flannel
data:
  flannel.yaml: |
    # include flannel.yaml
