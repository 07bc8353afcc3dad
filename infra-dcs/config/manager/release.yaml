# Settings that depend on the release.
apiVersion: v1
kind: ConfigMap
metadata:
  name: capdcs-release
  namespace: capdcs-system
data:
  LOAD_BALANCER_IMAGE: registry.invalid/basalt-keepalived:v0.5.0
  VOLUME_PLUGIN_IMAGE: registry.invalid/basalt-dcs-node:v0.5.0
