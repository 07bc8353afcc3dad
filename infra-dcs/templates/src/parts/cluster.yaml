apiVersion: cluster.x-k8s.io/v1beta2
kind: Cluster
metadata:
  name: !!str ${CLUSTER_NAME}
  namespace: !!str ${NAMESPACE}
  labels:
    cluster.x-k8s.io/cluster-name: "${CLUSTER_NAME}"
    # With another value, the ClusterResourceSet below does not select the cluster.
    infrastructure.cluster.x-k8s.io/network-plugin: "${DCS_NETWORK_PLUGIN:=flannel}"
    # include add-on-labels.yaml
