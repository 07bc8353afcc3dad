# The add-on for backups to S3. It has no webhooks, and needs no cert-manager.
resources:
- namespace.yaml
- ../crd
- ../rbac
- ../manager
labels:
- pairs:
    cluster.x-k8s.io/provider: addon-backup
