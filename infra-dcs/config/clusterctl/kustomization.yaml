# What clusterctl installs: the default installation with clusterctl's variables.
resources:
- ../default
- variables.yaml
patches:
- path: media-share.yaml
labels:
- pairs:
    cluster.x-k8s.io/provider: infrastructure-dcs
