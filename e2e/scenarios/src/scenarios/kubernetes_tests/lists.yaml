# Conformance tests, by a part of their names.

# Tests that cannot run here, and the image or kernel feature that each lacks.
excluded:
  ImageVolume should succeed with pod and pull policy of Always: >-
    needs upstream's image kitten, in whose /etc/os-release it expects Alpine Linux

# Tests that wait for a minute or more.
waiting:
- "[Slow]"
- CronJob should replace
- CronJob should schedule
- CustomResourceDefinition Watch
- Probing container
- Update Demo
- issue 500 podspec updates
- perform canary updates
- perform rolling updates
- updates should be reflected in volume

# Quick tests for a cluster with one worker.
selection:
# DNS
- DNS should provide /etc/hosts entries for the cluster
- DNS should provide DNS for pods for Hostname
- DNS should provide DNS for the cluster
- DNS should support configurable pod DNS nameservers
# Services
- API Server should have Endpoints and EndpointSlices pointing to API Server
- Pods should contain environment variables for services
- responses are returned for both pod and service ProxyWithPath
- Services should be able to create a functioning NodePort service
- Services should serve a basic endpoint from pods
# Volumes
- ConfigMap should be consumable from pods in volume as non-root
- Downward API volume should provide container's memory limit
- EmptyDir volumes pod should support shared volumes between containers
- EmptyDir volumes should support (non-root,0644,tmpfs)
- EmptyDir volumes should support (root,0777,default)
- Projected combined should project all components
- Secrets should be consumable from pods in volume as non-root with defaultMode and fsGroup set
- Variable Expansion should allow substituting values in a volume subpath
# Logs and exec
- Ephemeral Containers will start an ephemeral container
- busybox command in a pod should print the output to logs
- Pods should support remote command execution over websockets
- Pods should support retrieving logs from the container over websockets
# Service account tokens
- ServiceAccounts should create a serviceAccountToken and ensure a successful TokenReview
- ServiceAccounts should guarantee kube-root-ca.crt exist in any namespace
- ServiceAccounts should mount an API token into pods
- ServiceAccounts should mount projected service account token
- should support OIDC discovery of service account issuer
# Webhooks
- should be able to convert from CR v1 to CR v2
- should deny crd creation
- should mutate configmap
- should mutate pod and apply defaults after mutation
