# Replaces the ClusterRoles of the managers by Roles in the namespace that the ConfigMap `watched-namespace` names, and
# lets the managers watch only this namespace.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
- cluster-access.yaml
- control-plane-infrastructure.yaml
- identities.yaml
patches:
- target:
    kind: ClusterRole
    name: capi-kubeadm-control-plane-(aggregated-manager|infrastructure)-role
  patch: |-
    apiVersion: rbac.authorization.k8s.io/v1
    kind: ClusterRole
    metadata:
      name: any
    $patch: delete
- target:
    kind: ClusterRole
    name: capi-kubeadm-(bootstrap|control-plane)-manager-role|capdcs-(manager|control-plane)-role
  options:
    allowKindChange: true
  patch: |-
    - op: replace
      path: /kind
      value: Role
- target:
    kind: ClusterRoleBinding
    name: capi-kubeadm-control-plane-manager-rolebinding
  patch: |-
    - op: replace
      path: /roleRef/name
      value: capi-kubeadm-control-plane-manager-role
- target:
    kind: ClusterRoleBinding
    name: .*-manager-rolebinding
  options:
    allowKindChange: true
  patch: |-
    - op: replace
      path: /kind
      value: RoleBinding
    - op: replace
      path: /roleRef/kind
      value: Role
- target:
    kind: Deployment
  patch: |-
    apiVersion: apps/v1
    kind: Deployment
    metadata:
      name: any
    spec:
      template:
        spec:
          containers:
          - name: manager
            env:
            - name: NAMESPACE
              value: any
replacements:
- source:
    kind: ConfigMap
    name: watched-namespace
    fieldPath: data.namespace
  targets:
  - select:
      kind: Role
      name: .*-(manager|control-plane)-role
    fieldPaths: [metadata.namespace]
    options:
      create: true
  - select:
      kind: RoleBinding
      name: .*-manager-rolebinding|capdcs-control-plane-rolebinding
    fieldPaths: [metadata.namespace]
    options:
      create: true
  - select:
      kind: Deployment
    fieldPaths: ["spec.template.spec.containers.[name=manager].env.[name=^NAMESPACE$].value"]
