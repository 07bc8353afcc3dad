# Lets `images` of a kustomization change the image of the internal load balancer.
images:
- kind: ConfigMap
  path: data/LOAD_BALANCER_IMAGE
