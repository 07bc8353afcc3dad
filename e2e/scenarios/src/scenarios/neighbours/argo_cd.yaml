# What Argo CD's controller needs of its installation, and the Application of a cluster.
apiVersion: v1
kind: Namespace
metadata: {name: argocd}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: argocd-cm, namespace: argocd, labels: {app.kubernetes.io/part-of: argocd}}
---
apiVersion: v1
kind: Secret
metadata: {name: argocd-secret, namespace: argocd, labels: {app.kubernetes.io/part-of: argocd}}
stringData: {server.secretkey: unused}
---
apiVersion: argoproj.io/v1alpha1
kind: AppProject
metadata: {name: default, namespace: argocd}
spec:
  sourceRepos: ["*"]
  destinations: [{server: "*", namespace: "*"}]
---
apiVersion: argoproj.io/v1alpha1
kind: Application
metadata: {name: cluster, namespace: argocd}
spec:
  project: default
  source: {repoURL: "file://REPOSITORY", path: ., targetRevision: HEAD}
  destination: {name: in-cluster, namespace: NAMESPACE}
  syncPolicy:
    automated: {prune: true, selfHeal: true}
