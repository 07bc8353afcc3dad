# Everything that clusterctl installs, with cert-manager providing the webhook certificates.
resources:
- namespace.yaml
- ../crd
- ../rbac
- ../manager
- ../webhook
- ../certmanager
- class-policy.yaml
- protection-policy.yaml
labels:
- pairs:
    cluster.x-k8s.io/provider: infrastructure-dcs
