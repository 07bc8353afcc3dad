apiVersion: argoproj.io/v1alpha1
kind: Application
metadata:
  name: prod
  namespace: argocd
  annotations:
    # Cluster API's webhook adds the defaults of variables. Without this, the Cluster stays OutOfSync.
    argocd.argoproj.io/compare-options: ServerSideDiff=true,IncludeMutationWebhook=true
spec:
  project: default
  source: {repoURL: "https://git.example.com/fleet.git", path: clusters/prod, targetRevision: HEAD}
  destination: {name: in-cluster, namespace: default}
  syncPolicy:
    automated: {prune: true, selfHeal: true}
