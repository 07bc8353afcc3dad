# The cluster autoscaler reads the capacity of future nodes from their template. Without this role it waits forever.
# Set the subject to its service account in the management cluster.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: cluster-autoscaler-dcs
rules:
- apiGroups: [infrastructure.cluster.x-k8s.io]
  resources: [dcsmachinetemplates]
  verbs: [get, list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: cluster-autoscaler-dcs
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: cluster-autoscaler-dcs}
subjects:
- {kind: ServiceAccount, name: cluster-autoscaler, namespace: kube-system}
