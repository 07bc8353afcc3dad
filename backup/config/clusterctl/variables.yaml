# Settings that clusterctl takes from its configuration or from environment variables.
apiVersion: v1
kind: ConfigMap
metadata:
  name: basalt-backup-clusterctl
  namespace: basalt-backup-system
data:
  DIAGNOSTICS_ADDRESS: "${CAPI_DIAGNOSTICS_ADDRESS:=:8443}"
  INSECURE_DIAGNOSTICS: "${CAPI_INSECURE_DIAGNOSTICS:=false}"
