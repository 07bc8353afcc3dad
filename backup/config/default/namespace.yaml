apiVersion: v1
kind: Namespace
metadata:
  name: basalt-backup-system
  labels:
    control-plane: controller-manager
