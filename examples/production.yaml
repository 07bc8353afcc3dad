# A cluster at a site without internet access. docs/air-gap.md has the steps.
# After an edit, preview it with `kubectl basalt plan --filename FILE`, and apply this file again.
apiVersion: cluster.x-k8s.io/v1beta2
kind: Cluster
metadata:
  name: prod
  labels: # These select add-ons.
    infrastructure.cluster.x-k8s.io/network-plugin: flannel
    infrastructure.cluster.x-k8s.io/network-plugin-version: v0.28.9
    infrastructure.cluster.x-k8s.io/network-policies: "true"
    infrastructure.cluster.x-k8s.io/network-policies-version: v1.1.1
    infrastructure.cluster.x-k8s.io/service-load-balancer: metallb
    infrastructure.cluster.x-k8s.io/service-load-balancer-version: v0.16.2
spec:
  clusterNetwork: # These ranges cannot be changed later.
    pods:
      cidrBlocks:
      - 10.244.0.0/16
    services:
      cidrBlocks:
      - 10.96.0.0/12
  topology:
    classRef:
      name: basalt-v1
    version: v1.37.3
    controlPlane:
      replicas: 3
    workers:
      machineDeployments:
      - name: workers
        class: workers
        replicas: 2
        metadata:
          annotations:
            infrastructure.cluster.x-k8s.io/anti-affinity: "true" # Each worker has its own host.
    variables:
    - name: controlPlaneEndpoint
      value:
        host: 10.0.1.10
        vrid: 10 # The control plane machines serve this address themselves.
    - name: versions # To upgrade, add an item here, and change `version` above.
      value:
      - kubernetes: v1.37.3
        vmTemplate: basalt-node-v1.37.3-20261215-101500-verified
    - name: placement
      value:
        folder: kubernetes
        switch: dvs-kubernetes
        portGroup: pg-nodes
        datastoreCluster: dsc-kubernetes
        provisioning: Thin
    - name: size
      value:
        cpus: 4
        memoryMB: 8192
    - name: controlPlaneHA # So has each control plane machine.
      value: true
    - name: timeServers
      value:
      - 10.0.0.3
    - name: registry
      value:
        name: registry.example.com/kubernetes
        loginSecret: registry-login
        ca: |
          (paste the certificate of the registry's authority in PEM)
    - name: oidc # Remove this variable if you have no identity provider.
      value:
        issuer: https://login.example.com
        ca: |
          (paste the certificate of the issuer's authority in PEM)
    - name: podSecurity
      value: baseline
    - name: serviceAddresses
      value:
      - 10.0.1.36-10.0.1.39
---
# Gives MetalLB the addresses. The provider writes them to this Secret.
apiVersion: addons.cluster.x-k8s.io/v1beta2
kind: ClusterResourceSet
metadata:
  name: prod-service-addresses
spec:
  strategy: Reconcile
  clusterSelector:
    matchLabels:
      cluster.x-k8s.io/cluster-name: prod
  resources:
  - kind: Secret
    name: prod-service-addresses
---
apiVersion: infrastructure.cluster.x-k8s.io/v1beta1
kind: DCSIpHostnamePool
metadata:
  name: prod-control-plane
spec:
  pool: # Keep one entry more than machines, for rollouts.
  - {machineName: prod-cp-1, ip: 10.0.1.11, mask: "24", gateway: 10.0.1.1, dns: 10.0.0.2}
  - {machineName: prod-cp-2, ip: 10.0.1.12, mask: "24", gateway: 10.0.1.1, dns: 10.0.0.2}
  - {machineName: prod-cp-3, ip: 10.0.1.13, mask: "24", gateway: 10.0.1.1, dns: 10.0.0.2}
  - {machineName: prod-cp-4, ip: 10.0.1.14, mask: "24", gateway: 10.0.1.1, dns: 10.0.0.2}
---
apiVersion: infrastructure.cluster.x-k8s.io/v1beta1
kind: DCSIpHostnamePool
metadata:
  name: prod-workers
spec:
  pool: # Keep one entry more than machines, for rollouts.
  - {machineName: prod-worker-1, ip: 10.0.1.21, mask: "24", gateway: 10.0.1.1, dns: 10.0.0.2}
  - {machineName: prod-worker-2, ip: 10.0.1.22, mask: "24", gateway: 10.0.1.1, dns: 10.0.0.2}
  - {machineName: prod-worker-3, ip: 10.0.1.23, mask: "24", gateway: 10.0.1.1, dns: 10.0.0.2}
  - {machineName: prod-worker-4, ip: 10.0.1.24, mask: "24", gateway: 10.0.1.1, dns: 10.0.0.2}
