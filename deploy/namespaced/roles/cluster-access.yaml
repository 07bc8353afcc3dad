# Requests for cluster-scoped objects, which Roles cannot permit.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: basalt-cluster-access
rules:
# The control plane provider reads the API version of machines.
- apiGroups: [apiextensions.k8s.io]
  resources: [customresourcedefinitions]
  verbs: [get]
# It calls runtime extensions for in-place updates. Add the watched namespace below if they select namespaces.
- apiGroups: [runtime.cluster.x-k8s.io]
  resources: [extensionconfigs]
  verbs: [list]
# It refuses to restore the cluster in which it runs.
- apiGroups: [""]
  resources: [nodes]
  verbs: [get]
# The DCS provider marks its VMs with the UID of this namespace.
- apiGroups: [""]
  resources: [namespaces]
  resourceNames: [kube-system]
  verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: basalt-cluster-access
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: basalt-cluster-access
subjects:
- kind: ServiceAccount
  name: capi-kubeadm-control-plane-manager
  namespace: capi-kubeadm-control-plane-system
- kind: ServiceAccount
  name: capdcs-manager
  namespace: capdcs-system
---
# Authentication and authorization of clients that read metrics.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: basalt-metrics-authorization
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: system:auth-delegator
subjects:
- kind: ServiceAccount
  name: capi-kubeadm-bootstrap-manager
  namespace: capi-kubeadm-bootstrap-system
- kind: ServiceAccount
  name: capi-kubeadm-control-plane-manager
  namespace: capi-kubeadm-control-plane-system
- kind: ServiceAccount
  name: capdcs-manager
  namespace: capdcs-system
