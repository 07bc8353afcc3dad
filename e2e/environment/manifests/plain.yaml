# A cluster without a class, for scenarios that edit these objects or need fields that the class lacks. The Secret, the
# pools and the machine templates are those of the published manifests.
apiVersion: cluster.x-k8s.io/v1beta2
kind: Cluster
metadata: {name: <cluster-name>}
spec:
  clusterNetwork:
    pods: {cidrBlocks: [<pods-cidr>]}
    services: {cidrBlocks: [<services-cidr>]}
  controlPlaneRef: {apiGroup: controlplane.cluster.x-k8s.io, kind: KubeadmControlPlane, name: <cluster-name>-control-plane}
  infrastructureRef: {apiGroup: infrastructure.cluster.x-k8s.io, kind: DCSCluster, name: <cluster-name>}
---
apiVersion: infrastructure.cluster.x-k8s.io/v1beta1
kind: DCSCluster
metadata: {name: <cluster-name>}
spec:
  controlPlaneLoadBalancer: {type: external, host: <load-balancer-ip-or-domain-name>, port: 6443}
  controlPlaneHA: {enabled: true}
  credentialSecretRef: {name: <auth-secret-name>}
  networkType: kube-ovn
---
apiVersion: controlplane.cluster.x-k8s.io/v1beta2
kind: KubeadmControlPlane
metadata: {name: <cluster-name>-control-plane}
spec:
  replicas: <control-plane-replicas>
  version: <control-plane-kubernetes-version>
  rollout:
    strategy: {type: RollingUpdate, rollingUpdate: {maxSurge: <control-plane-surge>}}
  machineTemplate:
    spec:
      infrastructureRef: {apiGroup: infrastructure.cluster.x-k8s.io, kind: DCSMachineTemplate, name: <cluster-name>-cp-template}
  kubeadmConfigSpec:
    format: <boot-format>
    files:
    - {path: /etc/cluster-name, permissions: "0644", content: <cluster-name>}
    clusterConfiguration:
      encryptionAlgorithm: ECDSA-P256
      apiServer:
        extraArgs:
        - {name: encryption-provider-config, value: &key /etc/kubernetes/encryption-provider.conf}
        extraVolumes:
        - {name: encryption, hostPath: *key, mountPath: *key, readOnly: true, pathType: File}
    initConfiguration: &registration
      nodeRegistration:
        kubeletExtraArgs: [{name: provider-id, value: PROVIDER_ID}, {name: node-ip, value: NODE_IP}]
    joinConfiguration: *registration
---
apiVersion: bootstrap.cluster.x-k8s.io/v1beta2
kind: KubeadmConfigTemplate
metadata: {name: <cluster-name>-workers}
spec:
  template:
    spec:
      format: <boot-format>
      joinConfiguration:
        nodeRegistration:
          kubeletExtraArgs: [{name: provider-id, value: PROVIDER_ID}, {name: node-ip, value: NODE_IP}]
---
apiVersion: cluster.x-k8s.io/v1beta2
kind: MachineDeployment
metadata: {name: <cluster-name>-workers}
spec:
  clusterName: <cluster-name>
  replicas: <worker-replicas>
  selector: {}
  template:
    spec:
      clusterName: <cluster-name>
      version: <worker-kubernetes-version>
      bootstrap:
        configRef: {apiGroup: bootstrap.cluster.x-k8s.io, kind: KubeadmConfigTemplate, name: <cluster-name>-workers}
      infrastructureRef: {apiGroup: infrastructure.cluster.x-k8s.io, kind: DCSMachineTemplate, name: <cluster-name>-worker-template}
---
apiVersion: cluster.x-k8s.io/v1beta2
kind: MachineHealthCheck
metadata: {name: <cluster-name>-control-plane}
spec:
  clusterName: <cluster-name>
  selector: {matchLabels: {cluster.x-k8s.io/control-plane: ""}}
  checks:
    nodeStartupTimeoutSeconds: 1800
    unhealthyNodeConditions: [{type: Ready, status: Unknown, timeoutSeconds: 600}]
  remediation: {triggerIf: {unhealthyLessThanOrEqualTo: 1}}
---
apiVersion: cluster.x-k8s.io/v1beta2
kind: MachineHealthCheck
metadata: {name: <cluster-name>-workers}
spec:
  clusterName: <cluster-name>
  selector: {matchLabels: {cluster.x-k8s.io/deployment-name: <cluster-name>-workers}}
  checks:
    nodeStartupTimeoutSeconds: 1800
    unhealthyNodeConditions: [{type: Ready, status: Unknown, timeoutSeconds: 600}]
  remediation: {triggerIf: {unhealthyLessThanOrEqualTo: 50%}}
