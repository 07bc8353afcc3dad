# The cluster of a team, which has an identity in place of a password. docs/teams.md has the steps.
# After an edit, preview it with `kubectl basalt plan --filename FILE`, and apply this file again.
apiVersion: cluster.x-k8s.io/v1beta2
kind: Cluster
metadata:
  name: shop
  labels: # These select add-ons.
    infrastructure.cluster.x-k8s.io/network-plugin: flannel
    infrastructure.cluster.x-k8s.io/network-plugin-version: v0.28.9
spec:
  clusterNetwork: # These ranges cannot be changed later.
    pods:
      cidrBlocks:
      - 10.200.0.0/16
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
      - name: batch
        class: workers
        failureDomain: compute-kubernetes
        metadata:
          labels:
            node-role.kubernetes.io/batch: ""
          annotations: # The cluster autoscaler sets the replicas.
            cluster.x-k8s.io/cluster-api-autoscaler-node-group-min-size: "1"
            cluster.x-k8s.io/cluster-api-autoscaler-node-group-max-size: "2"
        variables:
          overrides:
          - name: size
            value:
              cpus: 8
              memoryMB: 32768
          - name: taints
            value:
            - key: dedicated
              value: batch
              effect: NoSchedule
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
    - name: identity
      value: blue
---
apiVersion: infrastructure.cluster.x-k8s.io/v1beta1
kind: DCSIpHostnamePool
metadata:
  name: shop-control-plane
spec:
  pool: # Keep one entry more than machines, for rollouts.
  - {machineName: shop-cp-1, ip: 10.0.1.11, mask: "24", gateway: 10.0.1.1, dns: 10.0.0.2}
  - {machineName: shop-cp-2, ip: 10.0.1.12, mask: "24", gateway: 10.0.1.1, dns: 10.0.0.2}
  - {machineName: shop-cp-3, ip: 10.0.1.13, mask: "24", gateway: 10.0.1.1, dns: 10.0.0.2}
  - {machineName: shop-cp-4, ip: 10.0.1.14, mask: "24", gateway: 10.0.1.1, dns: 10.0.0.2}
---
apiVersion: infrastructure.cluster.x-k8s.io/v1beta1
kind: DCSIpHostnamePool
metadata:
  name: shop-workers
spec:
  pool: # Keep one entry more than machines, for rollouts.
  - {machineName: shop-worker-1, ip: 10.0.1.21, mask: "24", gateway: 10.0.1.1, dns: 10.0.0.2}
  - {machineName: shop-worker-2, ip: 10.0.1.22, mask: "24", gateway: 10.0.1.1, dns: 10.0.0.2}
  - {machineName: shop-worker-3, ip: 10.0.1.23, mask: "24", gateway: 10.0.1.1, dns: 10.0.0.2}
  - {machineName: shop-worker-4, ip: 10.0.1.24, mask: "24", gateway: 10.0.1.1, dns: 10.0.0.2}
---
apiVersion: infrastructure.cluster.x-k8s.io/v1beta1
kind: DCSIpHostnamePool
metadata:
  name: shop-batch
spec:
  pool: # Keep one entry more than machines, for rollouts.
  - {machineName: shop-batch-1, ip: 10.0.1.31, mask: "24", gateway: 10.0.1.1, dns: 10.0.0.2}
  - {machineName: shop-batch-2, ip: 10.0.1.32, mask: "24", gateway: 10.0.1.1, dns: 10.0.0.2}
  - {machineName: shop-batch-3, ip: 10.0.1.33, mask: "24", gateway: 10.0.1.1, dns: 10.0.0.2}
