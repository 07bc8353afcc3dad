# After an edit, preview it with `kubectl basalt plan --filename FILE`, and apply this file again.
apiVersion: cluster.x-k8s.io/v1beta2
kind: Cluster
metadata:
  name: demo
  labels: # These select add-ons.
    infrastructure.cluster.x-k8s.io/network-plugin: flannel
    infrastructure.cluster.x-k8s.io/network-plugin-version: v0.28.9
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
---
apiVersion: infrastructure.cluster.x-k8s.io/v1beta1
kind: DCSIpHostnamePool
metadata:
  name: demo-control-plane
spec:
  pool: # Keep one entry more than machines, for rollouts.
  - {machineName: demo-cp-1, ip: 10.0.1.11, mask: "24", gateway: 10.0.1.1, dns: 10.0.0.2}
  - {machineName: demo-cp-2, ip: 10.0.1.12, mask: "24", gateway: 10.0.1.1, dns: 10.0.0.2}
  - {machineName: demo-cp-3, ip: 10.0.1.13, mask: "24", gateway: 10.0.1.1, dns: 10.0.0.2}
  - {machineName: demo-cp-4, ip: 10.0.1.14, mask: "24", gateway: 10.0.1.1, dns: 10.0.0.2}
---
apiVersion: infrastructure.cluster.x-k8s.io/v1beta1
kind: DCSIpHostnamePool
metadata:
  name: demo-workers
spec:
  pool: # Keep one entry more than machines, for rollouts.
  - {machineName: demo-worker-1, ip: 10.0.1.21, mask: "24", gateway: 10.0.1.1, dns: 10.0.0.2}
  - {machineName: demo-worker-2, ip: 10.0.1.22, mask: "24", gateway: 10.0.1.1, dns: 10.0.0.2}
  - {machineName: demo-worker-3, ip: 10.0.1.23, mask: "24", gateway: 10.0.1.1, dns: 10.0.0.2}
  - {machineName: demo-worker-4, ip: 10.0.1.24, mask: "24", gateway: 10.0.1.1, dns: 10.0.0.2}
