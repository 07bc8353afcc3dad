apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: basalt-providers
spec:
  namespaceSelector:
    matchNames: [capi-kubeadm-bootstrap-system, capi-kubeadm-control-plane-system, capdcs-system, basalt-backup-system]
  selector:
    matchLabels:
      control-plane: controller-manager
    matchExpressions:
    - key: cluster.x-k8s.io/provider
      operator: In
      values: [bootstrap-kubeadm, control-plane-kubeadm, infrastructure-dcs, addon-backup]
  podMetricsEndpoints:
  - port: metrics
    scheme: https
    # The namespace of a pool has precedence over that of the provider.
    honorLabels: true
    # Each process generates its certificate.
    tlsConfig:
      insecureSkipVerify: true
    authorization:
      credentials:
        name: basalt-metrics-reader
        key: token
