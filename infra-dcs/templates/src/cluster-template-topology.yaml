# include introduction.yaml
# Core Cluster API needs the feature gate `ClusterTopology`. Pools need one free entry more than machines, for updates.
# include cluster.yaml
  annotations:
    infrastructure.cluster.x-k8s.io/verify-kubelets: "true" # See the patch of this name in the ClusterClass.
spec:
  # include cluster-network.yaml
  topology:
    classRef:
      name: dcs
    version: ${KUBERNETES_VERSION}
    controlPlane:
      replicas: ${CONTROL_PLANE_MACHINE_COUNT}
    workers:
      machineDeployments:
      - class: workers
        name: workers
        replicas: ${WORKER_MACHINE_COUNT}
    variables:
    - name: controlPlaneEndpoint
      value:
        host: |2-
          ${DCS_CONTROL_PLANE_HOST}
        port: ${DCS_CONTROL_PLANE_PORT:=6443}
        # include vrid.yaml
    - name: credentialsSecret
      value: !!str ${DCS_CREDENTIALS_SECRET:=dcs-credentials}
    # The next two lines are empty unless there is an identity, which replaces the Secret: ${DCS_IDENTITY:= }
    ${DCS_IDENTITY/${DCS_IDENTITY:=-}/- name: identity}
      ${DCS_IDENTITY/${DCS_IDENTITY:=-}/value: !!str }${DCS_IDENTITY}
    - name: vmTemplate
      value: |2-
        ${DCS_VM_TEMPLATE}
    - name: controlPlaneMachines
      value:
        pool: !!str ${DCS_CONTROL_PLANE_POOL:=control-plane}
        cpus: ${DCS_CONTROL_PLANE_CPUS:=4}
        memory: ${DCS_CONTROL_PLANE_MEMORY:=8192}
    - name: workerMachines
      value:
        pool: !!str ${DCS_WORKER_POOL:=workers}
        cpus: ${DCS_WORKER_CPUS:=4}
        memory: ${DCS_WORKER_MEMORY:=8192}
---
# include network-plugin.yaml
