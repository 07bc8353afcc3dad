# Objects that the cluster templates refer to. Replace the values, and apply the file in the namespace of the cluster
# before the cluster. Quote names that YAML would read as something else, such as "310" or "Hall #2". The provider
# documentation describes all fields. Remove the Secret from this file if it exists already. Use `kubectl apply
# --server-side`, which does not copy the password into an annotation.
apiVersion: v1
kind: Secret
metadata:
  name: dcs-credentials
stringData:
  endpoint: https://10.0.0.1:7443
  authUser: |- # in this form, any characters remain as they are
    capi
  authKey: |-
    password of the user
  # userType: domain # instead of interconnect
  # site: "5A1C0D3E" # ID of the site, if the user has access to several
  # insecureSkipTLSVerify: "true" # accepts any certificate
  # caBundle: | # certificates of the site's authority, instead of the public authorities
  #   -----BEGIN CERTIFICATE-----
---
apiVersion: infrastructure.cluster.x-k8s.io/v1beta1
kind: DCSIpHostnamePool
metadata:
  name: control-plane
  annotations: # Flux and Argo CD keep the pool if it is removed from Git
    kustomize.toolkit.fluxcd.io/prune: disabled
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
spec:
  pool:
  - ip: 10.0.1.11
    mask: "24"
    gateway: 10.0.1.1
    dns: 10.0.0.2;10.0.0.3
  - ip: 10.0.1.12
    mask: "24"
    gateway: 10.0.1.1
    dns: 10.0.0.2;10.0.0.3
  - ip: 10.0.1.13
    mask: "24"
    gateway: 10.0.1.1
    dns: 10.0.0.2;10.0.0.3
  - ip: 10.0.1.14
    mask: "24"
    gateway: 10.0.1.1
    dns: 10.0.0.2;10.0.0.3
---
apiVersion: infrastructure.cluster.x-k8s.io/v1beta1
kind: DCSIpHostnamePool
metadata:
  name: workers
  annotations:
    kustomize.toolkit.fluxcd.io/prune: disabled
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
spec:
  pool:
  - ip: 10.0.1.21
    mask: "24"
    gateway: 10.0.1.1
    dns: 10.0.0.2;10.0.0.3
  - ip: 10.0.1.22
    mask: "24"
    gateway: 10.0.1.1
    dns: 10.0.0.2;10.0.0.3
  - ip: 10.0.1.23
    mask: "24"
    gateway: 10.0.1.1
    dns: 10.0.0.2;10.0.0.3
---
# For DCS_STORAGE_PATH, and the flavor `persistent-disks`: set DCS_WORKER_POOL to its name. A size that no other disk of the
# machine has identifies a disk even if the site shows no serial numbers.
apiVersion: infrastructure.cluster.x-k8s.io/v1beta1
kind: DCSIpHostnamePool
metadata:
  name: workers-with-disks
  annotations:
    kustomize.toolkit.fluxcd.io/prune: disabled
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
spec:
  pool:
  - ip: 10.0.1.31
    hostname: data-1 # Volumes of the default StorageClass find their node by its name.
    mask: "24"
    gateway: 10.0.1.1
    dns: 10.0.0.2;10.0.0.3
    persistentDisk:
    - slot: 0
      quantityGB: 200
      datastoreClusterName: nodes
      path: /var/data
      format: xfs
  - ip: 10.0.1.32
    hostname: data-2
    mask: "24"
    gateway: 10.0.1.1
    dns: 10.0.0.2;10.0.0.3
    persistentDisk:
    - slot: 0
      quantityGB: 200
      datastoreClusterName: nodes
      path: /var/data
      format: xfs
