# With cert-manager's CRDs, this stands for its release. The program is e2e/toolchain/cert-manager.
apiVersion: v1
kind: Namespace
metadata: {name: cert-manager}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: cert-manager}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: cluster-admin}
subjects: [{kind: ServiceAccount, name: default, namespace: cert-manager}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: cert-manager, namespace: cert-manager}
spec:
  selector:
    matchLabels: {app.kubernetes.io/instance: cert-manager}
  template:
    metadata:
      labels: {app.kubernetes.io/instance: cert-manager}
    spec:
      containers:
      - name: controller
        image: quay.io/jetstack/cert-manager-controller:VERSION
