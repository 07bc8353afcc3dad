# Lets `images` of a kustomization change the images that run in workload clusters.
images:
- kind: ConfigMap
  path: data/LOAD_BALANCER_IMAGE
- kind: ConfigMap
  path: data/VOLUME_PLUGIN_IMAGE
