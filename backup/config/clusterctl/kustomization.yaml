# What clusterctl installs: the default installation with clusterctl's variables.
resources:
- ../default
- variables.yaml
labels:
- pairs:
    cluster.x-k8s.io/provider: addon-backup
