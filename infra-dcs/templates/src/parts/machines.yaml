apiVersion: infrastructure.cluster.x-k8s.io/v1beta1
kind: DCSMachineTemplate
metadata:
  name: ${CLUSTER_NAME}-control-plane
  namespace: !!str ${NAMESPACE}
  labels:
    cluster.x-k8s.io/cluster-name: "${CLUSTER_NAME}"
spec:
  template:
    spec:
      vmTemplateName: |2-
        ${DCS_VM_TEMPLATE}
      ipHostPoolRef:
        name: !!str ${DCS_CONTROL_PLANE_POOL:=control-plane}
        # include pool-kind.yaml
      # include control-plane-vm.yaml
        dcsMachineCpuSpec:
          quantity: ${DCS_CONTROL_PLANE_CPUS:=4}
        dcsMachineMemorySpec: # MB
          quantity: ${DCS_CONTROL_PLANE_MEMORY:=8192}
---
apiVersion: infrastructure.cluster.x-k8s.io/v1beta1
kind: DCSMachineTemplate
metadata:
  name: ${CLUSTER_NAME}-workers
  namespace: !!str ${NAMESPACE}
  labels:
    cluster.x-k8s.io/cluster-name: "${CLUSTER_NAME}"
spec:
  template:
    spec:
      vmTemplateName: |2-
        ${DCS_WORKER_VM_TEMPLATE:=${DCS_VM_TEMPLATE}}
      ipHostPoolRef:
        name: !!str ${DCS_WORKER_POOL:=workers}
        # include pool-kind.yaml
      # include vm.yaml
        dcsMachineCpuSpec:
          quantity: ${DCS_WORKER_CPUS:=4}
        dcsMachineMemorySpec: # MB
          quantity: ${DCS_WORKER_MEMORY:=8192}
---
apiVersion: bootstrap.cluster.x-k8s.io/v1beta2
kind: KubeadmConfigTemplate
metadata:
  name: ${CLUSTER_NAME}-workers
  namespace: !!str ${NAMESPACE}
spec:
  template:
    spec:
      # include worker-config.yaml
---
apiVersion: cluster.x-k8s.io/v1beta2
kind: MachineHealthCheck
metadata:
  name: ${CLUSTER_NAME}-control-plane
  namespace: !!str ${NAMESPACE}
spec:
  clusterName: !!str ${CLUSTER_NAME}
  selector:
    matchLabels:
      cluster.x-k8s.io/control-plane: ""
  # include control-plane-health.yaml
---
apiVersion: cluster.x-k8s.io/v1beta2
kind: MachineHealthCheck
metadata:
  name: ${CLUSTER_NAME}-workers
  namespace: !!str ${NAMESPACE}
spec:
  clusterName: !!str ${CLUSTER_NAME}
  selector:
    matchLabels:
      cluster.x-k8s.io/deployment-name: ${CLUSTER_NAME}-workers
  # include worker-health.yaml
