# Small valid objects without names, which checks change.

config: {apiVersion: bootstrap.cluster.x-k8s.io/v1beta2, kind: KubeadmConfig, spec: {}}
old_config: {apiVersion: bootstrap.cluster.x-k8s.io/v1beta1, kind: KubeadmConfig, spec: {}}
config_template:
  apiVersion: bootstrap.cluster.x-k8s.io/v1beta2
  kind: KubeadmConfigTemplate
  spec: {template: {spec: {}}}

restore: {apiVersion: operations.cluster.x-k8s.io/v1alpha1, kind: EtcdRestore, spec: {clusterName: missing}}

control_plane:
  apiVersion: controlplane.cluster.x-k8s.io/v1beta2
  kind: KubeadmControlPlane
  spec:
    replicas: 3
    version: v1.34.5-3
    machineTemplate:
      spec:
        infrastructureRef: {apiGroup: infrastructure.cluster.x-k8s.io, kind: DCSMachineTemplate, name: cp}
    kubeadmConfigSpec: {clusterConfiguration: {certificatesDir: /etc/kubernetes/pki}}

# Similar to the published one.
old_control_plane:
  apiVersion: controlplane.cluster.x-k8s.io/v1beta1
  kind: KubeadmControlPlane
  spec:
    replicas: 3
    version: v1.34.5-3
    rolloutStrategy: {type: RollingUpdate, rollingUpdate: {maxSurge: 0}}
    machineTemplate:
      infrastructureRef:
        apiVersion: infrastructure.cluster.x-k8s.io/v1beta1
        kind: DCSMachineTemplate
        name: cp
      nodeDrainTimeout: 1m
      nodeDeletionTimeout: 5m
    kubeadmConfigSpec:
      format: ignition
      clusterConfiguration:
        apiServer:
          extraArgs: {profiling: "false", audit-log-mode: batch}
          timeoutForControlPlane: 4m0s
      joinConfiguration: {nodeRegistration: {kubeletExtraArgs: {node-ip: NODE_IP}}}

control_plane_template:
  apiVersion: controlplane.cluster.x-k8s.io/v1beta2
  kind: KubeadmControlPlaneTemplate
  spec: {template: {spec: {}}}

dcs_cluster:
  apiVersion: infrastructure.cluster.x-k8s.io/v1beta1
  kind: DCSCluster
  spec:
    controlPlaneLoadBalancer: {type: external, host: 10.0.0.100, port: 6443}
    controlPlaneEndpoint: {host: 10.0.0.100, port: 6443}
    credentialSecretRef: {name: login}
    networkType: kube-ovn
    site: 5A1C0D3E

dcs_machine:
  apiVersion: infrastructure.cluster.x-k8s.io/v1beta1
  kind: DCSMachine
  spec: &machine
    vmTemplateName: t
    ipHostPoolRef: {name: pool}
    vmConfig:
      dcsMachineCpuSpec: {quantity: 4}
      dcsMachineMemorySpec: {quantity: 8192}
      dcsMachineDiskSpec:
      - {quantity: 0, systemVolume: true, datastoreClusterName: d}
      - {quantity: 100, datastoreClusterName: d, path: /var/lib/kubelet, format: xfs}
      - {quantity: 100, datastoreClusterName: d, path: /var/lib/containerd, format: xfs}

dcs_machine_template:
  apiVersion: infrastructure.cluster.x-k8s.io/v1beta1
  kind: DCSMachineTemplate
  spec: {template: {spec: *machine}}

dcs_pool:
  apiVersion: infrastructure.cluster.x-k8s.io/v1beta1
  kind: DCSIpHostnamePool
  spec:
    pool:
    - ip: 10.0.0.7
      mask: "24"
      gateway: 10.0.0.1
      dns: 10.0.0.2;10.0.0.3
      hostname: n7
      machineName: n7
      persistentDisk: [{slot: 0, quantityGB: 10, datastoreName: d, path: /var/cpaas, format: xfs}]
