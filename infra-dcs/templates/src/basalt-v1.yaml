# The ClusterClass `basalt-v1` and the add-ons. Apply this file as it is, once in each namespace with clusters.
# A release never changes what the file of an existing cluster renders. It can add optional variables, and add-ons.
#
# The patches of the class replace the specs of the first four objects.
apiVersion: infrastructure.cluster.x-k8s.io/v1beta1
kind: DCSClusterTemplate
metadata:
  name: basalt-v1
spec:
  template:
    spec:
      controlPlaneLoadBalancer: {type: external, host: patched, port: 6443}
      credentialSecretRef: {name: patched}
      networkType: kube-ovn
---
apiVersion: infrastructure.cluster.x-k8s.io/v1beta1
kind: DCSMachineTemplate
metadata:
  name: basalt-v1
spec:
  template:
    spec:
      vmTemplateName: patched
      ipHostPoolRef: {name: patched}
      vmConfig:
        dcsMachineCpuSpec: {quantity: 1}
        dcsMachineMemorySpec: {quantity: 1024}
        dcsMachineDiskSpec:
        - {quantity: 0, datastoreName: patched, systemVolume: true}
        - {quantity: 1, datastoreName: patched, path: /var/lib/containerd}
        - {quantity: 1, datastoreName: patched, path: /var/lib/kubelet}
---
apiVersion: controlplane.cluster.x-k8s.io/v1beta2
kind: KubeadmControlPlaneTemplate
metadata:
  name: basalt-v1
spec:
  template:
    spec:
      rollout:
        before:
          certificatesExpiryDays: 90 # Machines are replaced before their certificates expire.
      kubeadmConfigSpec: {format: cloud-config}
---
apiVersion: bootstrap.cluster.x-k8s.io/v1beta2
kind: KubeadmConfigTemplate
metadata:
  name: basalt-v1
spec:
  template:
    spec: {format: cloud-config}
---
apiVersion: cluster.x-k8s.io/v1beta2
kind: ClusterClass
metadata:
  name: basalt-v1
spec:
  infrastructure:
    templateRef: {apiVersion: infrastructure.cluster.x-k8s.io/v1beta1, kind: DCSClusterTemplate, name: basalt-v1}
    naming:
      template: "{{ .cluster.name }}"
  controlPlane:
    templateRef: {apiVersion: controlplane.cluster.x-k8s.io/v1beta2, kind: KubeadmControlPlaneTemplate, name: basalt-v1}
    machineInfrastructure:
      templateRef: {apiVersion: infrastructure.cluster.x-k8s.io/v1beta1, kind: DCSMachineTemplate, name: basalt-v1}
    naming:
      template: "{{ .cluster.name }}-control-plane"
    healthCheck:
      # include checks.yaml
      remediation:
        triggerIf:
          unhealthyLessThanOrEqualTo: 1
  workers:
    machineDeployments:
    - class: workers
      bootstrap:
        templateRef: {apiVersion: bootstrap.cluster.x-k8s.io/v1beta2, kind: KubeadmConfigTemplate, name: basalt-v1}
      infrastructure:
        templateRef: {apiVersion: infrastructure.cluster.x-k8s.io/v1beta1, kind: DCSMachineTemplate, name: basalt-v1}
      healthCheck:
        # include checks.yaml
        remediation:
          triggerIf:
            unhealthyLessThanOrEqualTo: 50%
  variables:
  # include class/variables.yaml
  patches:
  # include class/patches.yaml
---
# include class/add-ons.yaml
