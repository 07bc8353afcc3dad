# `clusterctl generate cluster --flavor topology` adds this ClusterClass if it does not exist. All its clusters have the
# same values of clusterctl's variables. Each Cluster sets `spec.variables`, which replace values in the templates.
apiVersion: cluster.x-k8s.io/v1beta2
kind: ClusterClass
metadata:
  name: dcs
  namespace: ${NAMESPACE}
spec:
  infrastructure:
    templateRef:
      apiVersion: infrastructure.cluster.x-k8s.io/v1beta1
      kind: DCSClusterTemplate
      name: dcs
  controlPlane:
    templateRef:
      apiVersion: controlplane.cluster.x-k8s.io/v1beta2
      kind: KubeadmControlPlaneTemplate
      name: dcs-control-plane
    machineInfrastructure:
      templateRef:
        apiVersion: infrastructure.cluster.x-k8s.io/v1beta1
        kind: DCSMachineTemplate
        name: dcs-control-plane
  workers:
    machineDeployments:
    - class: workers
      bootstrap:
        templateRef:
          apiVersion: bootstrap.cluster.x-k8s.io/v1beta2
          kind: KubeadmConfigTemplate
          name: dcs-workers
      infrastructure:
        templateRef:
          apiVersion: infrastructure.cluster.x-k8s.io/v1beta1
          kind: DCSMachineTemplate
          name: dcs-workers
  variables:
  - name: controlPlaneEndpoint
    required: true
    schema:
      openAPIV3Schema:
        type: object
        description: Address of the load balancer of the API servers.
        required: [host]
        properties:
          host:
            type: string
          port:
            type: integer
            default: 6443
  - name: credentialsSecret
    required: false
    schema:
      openAPIV3Schema:
        type: string
        default: dcs-credentials
        description: Name of the Secret with the login for the site.
  - name: vmTemplate
    required: true
    schema:
      openAPIV3Schema:
        type: string
        description: Name of the VM template with the Kubernetes version of the cluster.
  - name: controlPlaneMachines
    required: false
    schema:
      openAPIV3Schema:
        type: object
        default: {}
        properties:
          pool:
            type: string
            default: control-plane
            description: Name of a DCSIpHostnamePool.
          cpus:
            type: integer
            default: 4
          memory:
            type: integer
            default: 8192
            description: Memory in MB.
  - name: workerMachines
    required: false
    schema:
      openAPIV3Schema:
        type: object
        default: {}
        properties:
          pool:
            type: string
            default: workers
            description: Name of a DCSIpHostnamePool.
          cpus:
            type: integer
            default: 4
          memory:
            type: integer
            default: 8192
            description: Memory in MB.
  patches:
  - name: cluster
    definitions:
    - selector:
        apiVersion: infrastructure.cluster.x-k8s.io/v1beta1
        kind: DCSClusterTemplate
        matchResources:
          infrastructureCluster: true
      jsonPatches:
      - op: replace
        path: /spec/template/spec/controlPlaneLoadBalancer/host
        valueFrom:
          variable: controlPlaneEndpoint.host
      - op: replace
        path: /spec/template/spec/controlPlaneLoadBalancer/port
        valueFrom:
          variable: controlPlaneEndpoint.port
      - op: replace
        path: /spec/template/spec/credentialSecretRef/name
        valueFrom:
          variable: credentialsSecret
  - name: control-plane-machines
    definitions:
    - selector:
        apiVersion: infrastructure.cluster.x-k8s.io/v1beta1
        kind: DCSMachineTemplate
        matchResources:
          controlPlane: true
      jsonPatches:
      - op: replace
        path: /spec/template/spec/vmTemplateName
        valueFrom:
          variable: vmTemplate
      - op: replace
        path: /spec/template/spec/ipHostPoolRef/name
        valueFrom:
          variable: controlPlaneMachines.pool
      - op: replace
        path: /spec/template/spec/vmConfig/dcsMachineCpuSpec/quantity
        valueFrom:
          variable: controlPlaneMachines.cpus
      - op: replace
        path: /spec/template/spec/vmConfig/dcsMachineMemorySpec/quantity
        valueFrom:
          variable: controlPlaneMachines.memory
  - name: worker-machines
    definitions:
    - selector:
        apiVersion: infrastructure.cluster.x-k8s.io/v1beta1
        kind: DCSMachineTemplate
        matchResources:
          machineDeploymentClass:
            names: [workers]
      jsonPatches:
      - op: replace
        path: /spec/template/spec/vmTemplateName
        valueFrom:
          variable: vmTemplate
      - op: replace
        path: /spec/template/spec/ipHostPoolRef/name
        valueFrom:
          variable: workerMachines.pool
      - op: replace
        path: /spec/template/spec/vmConfig/dcsMachineCpuSpec/quantity
        valueFrom:
          variable: workerMachines.cpus
      - op: replace
        path: /spec/template/spec/vmConfig/dcsMachineMemorySpec/quantity
        valueFrom:
          variable: workerMachines.memory
---
apiVersion: infrastructure.cluster.x-k8s.io/v1beta1
kind: DCSClusterTemplate
metadata:
  name: dcs
  namespace: ${NAMESPACE}
spec:
  template:
    spec:
      controlPlaneLoadBalancer:
        type: external
        host: variable
        port: 6443
      credentialSecretRef:
        name: variable
      networkType: kube-ovn
---
apiVersion: controlplane.cluster.x-k8s.io/v1beta2
kind: KubeadmControlPlaneTemplate
metadata:
  name: dcs-control-plane
  namespace: ${NAMESPACE}
spec:
  template:
    spec:
      kubeadmConfigSpec:
        clusterConfiguration:
          imageRepository: ${DCS_IMAGE_REPOSITORY:=registry.k8s.io}
        initConfiguration:
          nodeRegistration:
            kubeletExtraArgs:
            - name: provider-id
              value: PROVIDER_ID
        joinConfiguration:
          nodeRegistration:
            kubeletExtraArgs:
            - name: provider-id
              value: PROVIDER_ID
            - name: node-ip
              value: NODE_IP
        format: ignition
        preKubeadmCommands:
        # The provider writes this script if the machine has disks to format and mount.
        - if [ -f /etc/disk-setup.sh ]; then bash /etc/disk-setup.sh; fi
        users:
        - name: boot
          sshAuthorizedKeys: ["${DCS_SSH_KEY}"]
---
apiVersion: infrastructure.cluster.x-k8s.io/v1beta1
kind: DCSMachineTemplate
metadata:
  name: dcs-control-plane
  namespace: ${NAMESPACE}
spec:
  template:
    spec:
      vmTemplateName: variable
      ipHostPoolRef:
        name: variable
      location:
        type: folder
        name: ${DCS_FOLDER}
      vmConfig:
        dvSwitchName: ${DCS_SWITCH}
        portGroupName: ${DCS_PORT_GROUP}
        dcsMachineCpuSpec:
          quantity: 4
        dcsMachineMemorySpec: # MB
          quantity: 8192
        dcsMachineDiskSpec: # GB; 0 is the size in the VM template
        - quantity: 0
          datastoreClusterName: ${DCS_DATASTORE_CLUSTER}
          systemVolume: true
        - quantity: 100
          datastoreClusterName: ${DCS_DATASTORE_CLUSTER}
          path: /var/lib/containerd
          format: xfs
        - quantity: 100
          datastoreClusterName: ${DCS_DATASTORE_CLUSTER}
          path: /var/lib/kubelet
          format: xfs
        - quantity: 10
          datastoreClusterName: ${DCS_DATASTORE_CLUSTER}
          path: /var/lib/etcd
          format: xfs
---
apiVersion: bootstrap.cluster.x-k8s.io/v1beta2
kind: KubeadmConfigTemplate
metadata:
  name: dcs-workers
  namespace: ${NAMESPACE}
spec:
  template:
    spec:
      joinConfiguration:
        nodeRegistration:
          kubeletExtraArgs:
          - name: provider-id
            value: PROVIDER_ID
          - name: node-ip
            value: NODE_IP
      format: ignition
      preKubeadmCommands:
      # The provider writes this script if the machine has disks to format and mount.
      - if [ -f /etc/disk-setup.sh ]; then bash /etc/disk-setup.sh; fi
      users:
      - name: boot
        sshAuthorizedKeys: ["${DCS_SSH_KEY}"]
---
apiVersion: infrastructure.cluster.x-k8s.io/v1beta1
kind: DCSMachineTemplate
metadata:
  name: dcs-workers
  namespace: ${NAMESPACE}
spec:
  template:
    spec:
      vmTemplateName: variable
      ipHostPoolRef:
        name: variable
      location:
        type: folder
        name: ${DCS_FOLDER}
      vmConfig:
        dvSwitchName: ${DCS_SWITCH}
        portGroupName: ${DCS_PORT_GROUP}
        dcsMachineCpuSpec:
          quantity: 4
        dcsMachineMemorySpec: # MB
          quantity: 8192
        dcsMachineDiskSpec: # GB; 0 is the size in the VM template
        - quantity: 0
          datastoreClusterName: ${DCS_DATASTORE_CLUSTER}
          systemVolume: true
        - quantity: 100
          datastoreClusterName: ${DCS_DATASTORE_CLUSTER}
          path: /var/lib/containerd
          format: xfs
        - quantity: 100
          datastoreClusterName: ${DCS_DATASTORE_CLUSTER}
          path: /var/lib/kubelet
          format: xfs
