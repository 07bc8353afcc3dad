apiVersion: v1
kind: ServiceAccount
metadata:
  name: basalt-backup-manager
  namespace: basalt-backup-system
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: basalt-backup-manager-rolebinding
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: basalt-backup-manager-role
subjects:
- kind: ServiceAccount
  name: basalt-backup-manager
  namespace: basalt-backup-system
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: basalt-backup-leader-election-role
  namespace: basalt-backup-system
rules:
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  verbs: [create, get, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: basalt-backup-leader-election-rolebinding
  namespace: basalt-backup-system
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: basalt-backup-leader-election-role
subjects:
- kind: ServiceAccount
  name: basalt-backup-manager
  namespace: basalt-backup-system
