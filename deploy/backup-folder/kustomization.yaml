# The add-on for backups with a volume for `spec.folder`. The volume must outlive the management cluster.
resources:
- ../backup
- claim.yaml
patches:
- patch: |-
    apiVersion: apps/v1
    kind: Deployment
    metadata:
      name: basalt-backup-controller-manager
      namespace: basalt-backup-system
    spec:
      # A volume may be limited to one node.
      strategy:
        type: Recreate
      template:
        spec:
          containers:
          - name: manager
            volumeMounts:
            - name: store
              mountPath: /store
          volumes:
          - name: store
            persistentVolumeClaim:
              claimName: basalt-backup-store
