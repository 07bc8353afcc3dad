# Objects that the API server must reject, grouped by what rejects them. `object` is a key of objects.yaml, `set` changes
# fields (null removes one), and the error must contain each text of `error`. Objects of the group `update` are created with
# the changes of `create` first.

schema:
- name: a file without a path
  object: config
  set: {/spec/files: [{content: x}]}
  error: ["spec.files[0].path: Required"]
- name: an unknown format
  object: config
  set: {/spec/format: yaml}
  error: ["spec.format: Unsupported value"]
- name: an empty structure
  object: config
  set: {/spec/clusterConfiguration: {}}
  error: [spec.clusterConfiguration, at least 1 properties]
- name: an unknown key algorithm
  object: config
  set: {/spec/clusterConfiguration/encryptionAlgorithm: RSA-1024}
  error: [spec.clusterConfiguration.encryptionAlgorithm]
- name: a certificate validity that is too long
  object: config
  set: {/spec/clusterConfiguration/certificateValidityPeriodDays: 2000}
  error: [spec.clusterConfiguration.certificateValidityPeriodDays]
- name: external etcd without files
  object: config
  set: {/spec/clusterConfiguration/etcd: {external: {endpoints: [a]}}}
  error: ["spec.clusterConfiguration.etcd.external.caFile: Required"]
- name: a discovery kubeconfig without a user
  object: config
  set: {/spec/joinConfiguration/discovery/file: {kubeConfigPath: /a, kubeConfig: {cluster: {server: a}}}}
  error: ["spec.joinConfiguration.discovery.file.kubeConfig.user: Required"]
- name: a negative timeout
  object: config
  set: {/spec/initConfiguration/timeouts/discoverySeconds: -1}
  error: [spec.initConfiguration.timeouts.discoverySeconds]
- name: an empty template
  object: config_template
  error: [spec.template.spec, at least 1 properties]
- name: a v1beta1 partition without a layout
  object: old_config
  set: {/spec/diskSetup/partitions: [{device: /dev/b}]}
  error: ["spec.diskSetup.partitions[0].layout: Required"]
- name: a control plane without a machine template
  object: control_plane
  set: {/spec/machineTemplate: null}
  error: ["spec.machineTemplate: Required"]
- name: a control plane without a version
  object: control_plane
  set: {/spec/version: null}
  error: ["spec.version: Required"]
- name: a reference with an invalid kind
  object: control_plane
  set: {/spec/machineTemplate/spec/infrastructureRef/kind: 1st}
  error: [spec.machineTemplate.spec.infrastructureRef.kind]
- name: a rollout shortly before certificates expire
  object: control_plane
  set: {/spec/rollout: {before: {certificatesExpiryDays: 6}}}
  error: [spec.rollout.before.certificatesExpiryDays]
- name: an unknown rollout strategy
  object: control_plane
  set: {/spec/rollout: {strategy: {type: Recreate}}}
  error: ["spec.rollout.strategy.type: Unsupported value"]
- name: an unknown taint effect
  object: control_plane
  set: {/spec/machineTemplate/spec/taints: [{key: a, effect: Never, propagation: Always}]}
  error: ["spec.machineTemplate.spec.taints[0].effect: Unsupported value"]
- name: an unknown polarity of a readiness gate
  object: control_plane
  set: {/spec/machineTemplate/spec/readinessGates: [{conditionType: A, polarity: Both}]}
  error: ["spec.machineTemplate.spec.readinessGates[0].polarity: Unsupported value"]
- name: a v1beta1 control plane without an infrastructure reference
  object: old_control_plane
  set: {/spec/machineTemplate/infrastructureRef: null}
  error: ["spec.machineTemplate.infrastructureRef: Required"]
- name: an unknown type of load balancer
  object: dcs_cluster
  set: {/spec/controlPlaneLoadBalancer/type: nat}
  error: ["spec.controlPlaneLoadBalancer.type: Unsupported value"]
- name: an invalid port
  object: dcs_cluster
  set: {/spec/controlPlaneLoadBalancer/port: 70000}
  error: [spec.controlPlaneLoadBalancer.port]
- name: an invalid name of a network interface
  object: dcs_cluster
  set: {/spec/controlPlaneLoadBalancer/interface: eth 0}
  error: [spec.controlPlaneLoadBalancer.interface]
- name: a machine without a VM template
  object: dcs_machine
  set: {/spec/vmTemplateName: null}
  error: ["spec.vmTemplateName: Required"]
- name: a machine without a pool
  object: dcs_machine
  set: {/spec/ipHostPoolRef: null}
  error: ["spec.ipHostPoolRef: Required"]
- name: a persistent disk without a size
  object: dcs_pool
  set: {/spec/pool/0/persistentDisk/0/quantityGB: 0}
  error: ["spec.pool[0].persistentDisk[0].quantityGB"]
- name: a relative mount point
  object: dcs_pool
  set: {/spec/pool/0/persistentDisk/0/path: cpaas}
  error: ["spec.pool[0].persistentDisk[0].path"]

CEL:
- name: a duplicate argument of a component
  object: config
  set: {/spec/clusterConfiguration/scheduler/extraArgs: [{name: v, value: "1"}, {name: v, value: "2"}]}
  error: [spec.clusterConfiguration.scheduler.extraArgs, extraArgs name must be unique]
- name: a duplicate argument of the kubelet
  object: config
  set: {/spec/joinConfiguration/nodeRegistration/kubeletExtraArgs: [{name: v, value: "1"}, {name: v, value: "2"}]}
  error: [spec.joinConfiguration.nodeRegistration.kubeletExtraArgs, kubeletExtraArgs name must be unique]
- name: a partition with two layouts
  object: config
  set: {/spec/diskSetup/partitions: [{device: /dev/b, layout: true, diskLayout: [{percentage: 50}]}]}
  error: ["spec.diskSetup.partitions[0]", exactly one]
- name: a partition without a layout
  object: config
  set: {/spec/diskSetup/partitions: [{device: /dev/b}]}
  error: ["spec.diskSetup.partitions[0]", exactly one]
- name: an unknown type of partition
  object: config
  set: {/spec/diskSetup/partitions: [{device: /dev/b, diskLayout: [{percentage: 50, partitionType: BeOS}]}]}
  error: ["spec.diskSetup.partitions[0].diskLayout[0].partitionType", must be one of]
- name: a persistent disk on two datastores
  object: dcs_pool
  set: {/spec/pool/0/persistentDisk/0/datastoreClusterName: c}
  error: ["spec.pool[0].persistentDisk[0]", exactly one of datastoreClusterName or datastoreName is required]
- name: a machine template above the maximums
  object: dcs_machine_template
  set: {/spec/template/spec/vmConfig/dcsMachineCpuSpec/quantity: 1025}
  error: [dcsMachineCpuSpec.quantity, less than or equal to 1024]

webhook:
- name: a duplicate file
  object: config
  set: {/spec/files: [{path: /a}, {path: /a}]}
  error: ["spec.files[1].path"]
- name: a duplicate file in a v1beta1 object
  object: old_config
  set: {/spec/files: [{path: /a}, {path: /a}]}
  error: ["spec.files[1].path"]
- name: a duplicate file in a template
  object: config_template
  set: {/spec/template/spec/files: [{path: /a}, {path: /a}]}
  error: ["spec.template.spec.files[1].path"]
- name: an invalid label
  object: config_template
  set: {/spec/template/spec/verbosity: 1, /spec/template/metadata: {labels: {a: b c}}}
  error: ["spec.template.metadata.labels[a]"]
- name: boot commands with Ignition
  object: config
  set: {/spec/format: ignition, /spec/bootCommands: [x]}
  error: [spec.bootCommands]
- name: an invalid token
  object: config
  set: {/spec/initConfiguration/bootstrapTokens: [{token: short}]}
  error: ["spec.initConfiguration.bootstrapTokens[0].token"]
- name: a v1beta1 partition with two layouts
  object: old_config
  set: {/spec/diskSetup/partitions: [{device: /dev/b, layout: true, diskLayout: [{percentage: 50}]}]}
  error: ["spec.diskSetup.partitions[0]"]
- name: an invalid duration in a v1beta1 object
  object: old_control_plane
  set: {/spec/machineTemplate/nodeDrainTimeout: 1 minute}
  error: [spec.machineTemplate.nodeDrainTimeout, 1 minute]
- name: an even number of control plane machines
  object: control_plane
  set: {/spec/replicas: 2}
  error: [spec.replicas]
- name: an even number of control plane machines in a v1beta1 object
  object: old_control_plane
  set: {/spec/replicas: 4}
  error: [spec.replicas]
- name: an incomplete version
  object: control_plane
  set: {/spec/version: v1.34}
  error: [spec.version]
- name: a surge in percent
  object: control_plane
  set: {/spec/rollout: {strategy: {type: RollingUpdate, rollingUpdate: {maxSurge: 50%}}}}
  error: [spec.rollout.strategy.rollingUpdate.maxSurge]
- name: a constant machine name
  object: control_plane
  set: {/spec/machineNaming: {template: cp}}
  error: [spec.machineNaming.template]
- name: different timeouts for a health check
  object: control_plane
  set: {/spec/kubeadmConfigSpec/initConfiguration/timeouts/controlPlaneComponentHealthCheckSeconds: 9}
  error: [spec.kubeadmConfigSpec.initConfiguration.timeouts.controlPlaneComponentHealthCheckSeconds]
- name: a surge of three in a template
  object: control_plane_template
  set: {/spec/template/spec/rollout: {strategy: {type: RollingUpdate, rollingUpdate: {maxSurge: 3}}}}
  error: [spec.template.spec.rollout.strategy.rollingUpdate.maxSurge]
- name: an unsupported type of network
  object: dcs_cluster
  set: {/spec/networkType: flannel}
  error: [spec.networkType]
- name: an endpoint that differs from the load balancer
  object: dcs_cluster
  set: {/spec/controlPlaneEndpoint/port: 7443}
  error: [spec.controlPlaneEndpoint]
- name: two system disks
  object: dcs_machine_template
  set: {/spec/template/spec/vmConfig/dcsMachineDiskSpec/1/systemVolume: true}
  error: [spec.template.spec.vmConfig.dcsMachineDiskSpec]
- name: a template with a provider ID
  object: dcs_machine_template
  set: {/spec/template/spec/providerID: "dcs://a"}
  error: [spec.template.spec.providerID]
- name: a machine without memory
  object: dcs_machine
  set: {/spec/vmConfig/dcsMachineMemorySpec/quantity: 0}
  error: [spec.vmConfig.dcsMachineMemorySpec.quantity]
- name: a duplicate address in a pool
  object: dcs_pool
  set:
    /spec/pool:
    - {ip: 10.0.0.7, mask: "24", gateway: 10.0.0.1, dns: 10.0.0.2, hostname: n7, machineName: n7}
    - {ip: 10.0.0.7, mask: "24", gateway: 10.0.0.1, dns: 10.0.0.2, hostname: n8, machineName: n8}
  error: ["spec.pool[1].ip"]
- name: a mask that is not a prefix length
  object: dcs_pool
  set: {/spec/pool/0/mask: 255.255.255.0}
  error: ["spec.pool[0].mask"]

update:
- name: a repair that becomes a restore
  object: restore
  set: {/spec/snapshot: 20270131T030000Z}
  error: [snapshot cannot be changed]
- name: another certificate directory
  object: control_plane
  set: {/spec/kubeadmConfigSpec/clusterConfiguration/certificatesDir: /other}
  error: [spec.kubeadmConfigSpec.clusterConfiguration.certificatesDir]
- name: an upgrade by two minor versions
  object: control_plane
  set: {/spec/version: v1.36.0}
  error: [spec.version]
- name: a changed control plane template
  object: control_plane_template
  create: {/spec/template/spec/machineNaming: {template: "a-{{ .random }}"}}
  set: {/spec/template/spec/machineNaming: {template: "b-{{ .random }}"}}
  error: [spec.template.spec.machineNaming.template]
- name: another VM template of a machine
  object: dcs_machine
  set: {/spec/vmTemplateName: other}
  error: [spec.vmTemplateName]
- name: a removed persistent disk
  object: dcs_pool
  set: {/spec/pool/0/persistentDisk: []}
  error: ["spec.pool[0].persistentDisk"]
- name: another file system of a persistent disk
  object: dcs_pool
  set: {/spec/pool/0/persistentDisk/0/format: ext4}
  error: ["spec.pool[0].persistentDisk"]
