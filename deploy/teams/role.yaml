# The rights of a team that operates its own clusters. Bind it with a RoleBinding in the namespace of the team, never with
# a ClusterRoleBinding or in the namespace of a provider. It has no rights to statuses, Pods, RBAC or the namespace itself,
# whose labels select identities.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: basalt-team
rules:
- apiGroups: [cluster.x-k8s.io]
  resources:
  - clusterclasses
  - clusters
  - machinedeployments
  - machinedeployments/scale
  - machinedrainrules
  - machinehealthchecks
  - machines
  - machinesets
  verbs: [create, delete, get, list, patch, update, watch]
- apiGroups: [addons.cluster.x-k8s.io]
  resources: [clusterresourcesetbindings, clusterresourcesets]
  verbs: [create, delete, get, list, patch, update, watch]
- apiGroups: [bootstrap.cluster.x-k8s.io]
  resources: [kubeadmconfigs, kubeadmconfigtemplates]
  verbs: [create, delete, get, list, patch, update, watch]
- apiGroups: [controlplane.cluster.x-k8s.io]
  resources: [kubeadmcontrolplanes, kubeadmcontrolplanes/scale, kubeadmcontrolplanetemplates]
  verbs: [create, delete, get, list, patch, update, watch]
- apiGroups: [infrastructure.cluster.x-k8s.io]
  resources:
  - dcsclusters
  - dcsclustertemplates
  - dcsiphostnamepools
  - dcsmachines
  - dcsmachinetemplates
  - dcsremediations
  - dcsremediationtemplates
  verbs: [create, delete, get, list, patch, update, watch]
- apiGroups: [operations.cluster.x-k8s.io]
  resources: [credentialrotations, etcdbackups, etcdrestores]
  verbs: [create, delete, get, list, patch, update, watch]
- apiGroups: [""]
  resources: [configmaps, secrets]
  verbs: [create, delete, get, list, patch, update, watch]
- apiGroups: [ipam.cluster.x-k8s.io]
  resources: [ipaddressclaims, ipaddresses]
  verbs: [get, list, watch]
- apiGroups: ["", events.k8s.io]
  resources: [events]
  verbs: [get, list, watch]
