resources:
- bases/operations.cluster.x-k8s.io_etcdbackups.yaml
