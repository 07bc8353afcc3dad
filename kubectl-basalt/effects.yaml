# What core Cluster API and the DCS provider do when a field or an annotation changes, and what `plan` makes of it.
# A test compares these lists with the schemas and with core's constants, so that a new release of core cannot add one unseen.
#
# Known    The plan predicts it, and warns of the misunderstanding that `does` names.
# Warning  The plan shows `does` as a warning when the annotation is set.
# Blocked  The same as a blocker.
# Unknown  The plan says that it does not predict the effect.
# Ignored  Core does not read the annotation there. The plan warns of that.
#
# GROUP stands for controlPlane and for each item of workers.machineDeployments.

topology:
- names: [classRef.name]
  outcome: Known
  does: Replaces all machines. Only the step from the earlier class is predicted.
- names: [classRef.namespace, workers.machinePools]
  outcome: Unknown
  does: Another namespace can have another class of the same name. The class has no machine pools.
- names: [version]
  outcome: Known
  does: >-
    Replaces the control plane, and then one group of workers after another. A group that is held, or that waits for
    deletions, keeps the later ones waiting. No other edit reaches a group that waits for its turn.
- names: [variables.name, variables.value, GROUP.variables.overrides.name, GROUP.variables.overrides.value]
  outcome: Known
  does: Replaces the machines that use the variable. An override replaces the whole value.
- names: [GROUP.name, GROUP.class]
  outcome: Known
  does: A renamed group is deleted and created at the same time. The class has one class of workers.
- names: [GROUP.replicas]
  outcome: Known
  does: Creates or deletes machines. Without it, the limits of the autoscaler decide, which can exceed the pool.
- names: [GROUP.failureDomain]
  outcome: Known
  does: Replaces the machines.
- names: [GROUP.rollout.after]
  outcome: Known
  does: Replaces older machines at that time. It does not delay the rollout of another edit.
- names:
  - GROUP.rollout.strategy.type
  - GROUP.rollout.strategy.rollingUpdate.maxSurge
  - GROUP.rollout.strategy.rollingUpdate.maxUnavailable
  outcome: Known
  does: Decides whether a rollout needs a spare entry, passes on persistent disks, or waits for deletions.
- names: [GROUP.metadata.labels]
  outcome: Known
  does: Changes the Machines in place. Only labels of three domains reach the Nodes.
- names: [GROUP.metadata.annotations]
  outcome: Known
  does: Changes all Machines of the group in place, and their successors. See the annotations below.
- names:
  - GROUP.healthCheck.enabled
  - GROUP.healthCheck.checks.nodeStartupTimeoutSeconds
  - GROUP.healthCheck.checks.unhealthyMachineConditions.status
  - GROUP.healthCheck.checks.unhealthyMachineConditions.timeoutSeconds
  - GROUP.healthCheck.checks.unhealthyMachineConditions.type
  - GROUP.healthCheck.checks.unhealthyNodeConditions.status
  - GROUP.healthCheck.checks.unhealthyNodeConditions.timeoutSeconds
  - GROUP.healthCheck.checks.unhealthyNodeConditions.type
  - GROUP.healthCheck.remediation.maxInFlight
  - GROUP.healthCheck.remediation.templateRef.apiVersion
  - GROUP.healthCheck.remediation.templateRef.kind
  - GROUP.healthCheck.remediation.templateRef.name
  - GROUP.healthCheck.remediation.triggerIf.unhealthyInRange
  - GROUP.healthCheck.remediation.triggerIf.unhealthyLessThanOrEqualTo
  outcome: Known
  does: Any field of checks or remediation replaces the whole health check of the class.
- names:
  - GROUP.deletion.nodeDeletionTimeoutSeconds
  - GROUP.deletion.nodeDrainTimeoutSeconds
  - GROUP.deletion.nodeVolumeDetachTimeoutSeconds
  outcome: Known
  does: Changes the Machines in place. 0 means no limit.
- names: [GROUP.readinessGates.conditionType, GROUP.readinessGates.polarity]
  outcome: Known
  does: No Machine of the group is ready until something sets the condition.
- names:
  - GROUP.deletion.order
  - GROUP.minReadySeconds
  - GROUP.taints.effect
  - GROUP.taints.key
  - GROUP.taints.propagation
  - GROUP.taints.value
  outcome: Known
  does: Changes the group in place, and replaces nothing.

pool:
- names: [releaseDelaySeconds]
  outcome: Known
  does: A rollout with one spare entry waits this long for each machine.
- names: [pool.ip]
  outcome: Known
  does: Names the entry. A machine keeps a removed one, whose persistent disks stay without a machine.
- names:
  - pool.mask
  - pool.gateway
  - pool.dns
  - pool.ipv6
  - pool.ipv6Gateway
  - pool.dvSwitchName
  - pool.portGroupName
  - pool.portGroupUrn
  - pool.additionNic.ip
  - pool.additionNic.mask
  - pool.additionNic.gateway
  - pool.additionNic.dns
  - pool.additionNic.ipv6
  - pool.additionNic.ipv6Gateway
  - pool.additionNic.dvSwitchName
  - pool.additionNic.portGroupName
  - pool.additionNic.portGroupUrn
  - pool.hostname
  - pool.machineName
  outcome: Known
  does: Reaches only the next machine of the entry, and replaces none.
- names: [pool.persistentDisk.quantityGB]
  outcome: Known
  does: Grows the disk at once, for good.
- names:
  - pool.persistentDisk.slot
  - pool.persistentDisk.path
  - pool.persistentDisk.format
  - pool.persistentDisk.options
  - pool.persistentDisk.mountOptions
  - pool.persistentDisk.datastoreName
  - pool.persistentDisk.datastoreClusterName
  - pool.persistentDisk.provisioning
  - pool.persistentDisk.isThin
  - pool.persistentDisk.pciType
  outcome: Known
  does: Reaches only the next machine of the entry. Every group that uses the pool then needs a rollout without surge.

# A name also covers the annotations that begin with it and a slash.
annotations:
- names: [cluster.x-k8s.io/paused]
  onCluster: Known
  onGroup: Blocked
  does: nothing happens until it is removed
- names: [topology.cluster.x-k8s.io/defer-upgrade, topology.cluster.x-k8s.io/hold-upgrade-sequence]
  onCluster: Ignored
  onControlPlane: Ignored
  onGroup: Unknown
  does: it holds the upgrade of a group of workers that has it
- names:
  - topology.cluster.x-k8s.io/upgrade-concurrency
  - before-upgrade.hook.cluster.cluster.x-k8s.io
  - unsafe.topology.cluster.x-k8s.io/disable-update-class-name-check
  - unsafe.topology.cluster.x-k8s.io/disable-update-version-check
  onCluster: Unknown
  onGroup: Ignored
  does: it belongs in metadata.annotations of the Cluster
- names:
  - cluster.x-k8s.io/cluster-api-autoscaler-node-group-max-size
  - cluster.x-k8s.io/cluster-api-autoscaler-node-group-min-size
  onCluster: Ignored
  onControlPlane: Ignored
  onGroup: Known
  does: it limits the autoscaler for a group of workers that has it
- names: [pre-drain.delete.hook.machine.cluster.x-k8s.io, pre-terminate.delete.hook.machine.cluster.x-k8s.io]
  onCluster: Ignored
  onGroup: Warning
  does: the deletion of each Machine that has it waits until something removes it
- names: [machine.cluster.x-k8s.io/exclude-node-draining]
  onCluster: Ignored
  onGroup: Warning
  does: each Machine that has it is deleted with its pods running, whatever their budgets say
- names: [machine.cluster.x-k8s.io/exclude-wait-for-node-volume-detach]
  onCluster: Ignored
  onGroup: Warning
  does: each Machine that has it is deleted before its volumes are detached
- names: [cluster.x-k8s.io/remediate-machine]
  onCluster: Ignored
  onGroup: Warning
  does: each Machine that has it counts as unhealthy; set it on one Machine, because successors get it from their group
- names: [cluster.x-k8s.io/skip-remediation]
  onCluster: Ignored
  onGroup: Warning
  does: no Machine that has it is replaced when it fails
- names: [cluster.x-k8s.io/delete-machine]
  onCluster: Ignored
  onGroup: Warning
  does: it selects the Machine that is deleted first, so set it on that Machine
- names: [machine.cluster.x-k8s.io/certificates-expiry]
  onCluster: Ignored
  onGroup: Warning
  does: each Machine that has it reports this date instead of the real one, which decides when certificates are renewed
- names: [cpaas.io/retain-vm]
  onCluster: Unknown
  onGroup: Warning
  does: each Machine that has it leaves its VM behind, which keeps its address
- names: [cluster.x-k8s.io/disable-machine-create]
  onCluster: Ignored
  onControlPlane: Ignored
  onGroup: Warning
  does: a group of workers that has it gets no new machine
- names: [controlplane.cluster.x-k8s.io/skip-coredns, controlplane.cluster.x-k8s.io/skip-kube-proxy]
  onCluster: Ignored
  onControlPlane: Warning
  onGroup: Ignored
  does: a control plane that has it no longer upgrades that add-on
- names: [machineset.cluster.x-k8s.io/skip-preflight-checks]
  onCluster: Ignored
  onControlPlane: Ignored
  onGroup: Warning
  does: a group of workers that has it gets machines that may not be able to join
- names: [node.cluster.x-k8s.io]
  onCluster: Ignored
  onGroup: Known
  does: it reaches the Nodes of a group that has it
- names:
  - cluster.x-k8s.io/annotations-from-machine
  - cluster.x-k8s.io/cloned-from-groupkind
  - cluster.x-k8s.io/cloned-from-name
  - cluster.x-k8s.io/cluster-name
  - cluster.x-k8s.io/cluster-namespace
  - cluster.x-k8s.io/labels-from-machine
  - cluster.x-k8s.io/machine
  - cluster.x-k8s.io/managed-by
  - cluster.x-k8s.io/owner-kind
  - cluster.x-k8s.io/owner-name
  - cluster.x-k8s.io/replicas-managed-by
  - cluster.x-k8s.io/taints-from-machine
  - controlplane.cluster.x-k8s.io/remediation-for
  - controlplane.cluster.x-k8s.io/remediation-in-progress
  - crd-migration.cluster.x-k8s.io
  - in-place-updates.internal.cluster.x-k8s.io
  - machinedeployment.clusters.x-k8s.io
  - topology.cluster.x-k8s.io/dry-run
  - topology.internal.cluster.x-k8s.io
  onCluster: Unknown
  onGroup: Unknown
  does: controllers set it for themselves

# What holds up a rollout in our own controllers: the reasons of a DCSMachine or a KubeadmConfig that wait for a person or
# the site, and the fields of the control plane's preflight checks. Each has the obstacle of the plan, or why it has none.
holds:
- names: [PoolNotFound, PoolDeleting, IPPoolExhausted, DuplicateIP, AddressesContradict]
  blocked: Addresses
- names:
  - VMTemplateNotFound
  - ComputeClusterNotFound
  - FolderNotFound
  - SwitchNotFound
  - PortGroupNotFound
  - DatastoreNotFound
  - SystemDiskTooSmall
  blocked: Site
- names: [NotAllowedByIdentity, QuotaExceeded]
  blocked: Identity
- names: [CredentialsMissing, CredentialsInvalid, LockedOut, PasswordChangeRequired, SiteNotFound, certificates_missing]
  blocked: Secret
- names: [IdentityNotFound, NamespaceNotAllowed]
  blocked: Secret
  except: If the file names another identity, the plan only warns, because an administrator can create or open it later.
- names: [etcd_upgrade_refusal]
  blocked: Version
  except: The plan only warns of a step between releases of etcd, because it cannot see which ones run.
- names: [DataSecretGenerationFailed]
  blocked: Secret
  except: The size of the data, and errors in templates, depend on the values of Secrets, which the plan does not read.
- names: [no_successor]
  blocked: Addresses
  except: It repeats a reason of the DCSMachineTemplate or of the pool, which has its own entry here.
- names: [components_unhealthy, etcd_unhealthy]
  because: The edit can be the cure, so the plan only warns.
- names: [EntryChanged, EntryRemoved, AddressDiffers]
  because: They hold up no rollout, which is their cure. The plan names the machines.
- names: [pending_version, earlier_connection, revisions_unknown, machine_deleting]
  because: They end by themselves.
- names: [data_lost, last_keepalived, hold]
  because: They depend on what runs when the machine's turn comes, or on a runtime extension.
- names: [BootFailed, NodeNotJoined, failed_to_join, BootstrapTokenNotUsable]
  because: Only the boot of the machine shows them.
- names: [SecretNotFound, SecretInvalid, BootstrapRenderError, EncryptionKeyMissing, EncryptionKeyChanged, CertificatesCorrupted]
  because: They depend on Secrets that the file does not name. `doctor --secrets` finds those that are missing.
- names:
  - IPAMNotInstalled
  - WaitingForIPAddress
  - WaitingForIPAddressRelease
  - IPAddressClaimFailed
  - IPAddressClaimConflict
  - IPAddressClaimDeleted
  - IPAddressChanged
  - IPAddressNotSupported
  because: An IPAM provider decides.
- names:
  - AddressUnknown
  - IPConflict
  - Ambiguous
  - AmbiguousName
  - VMNameConflict
  - VMTemplateWithoutCDROM
  - DiskNotSupported
  - DatastoreNotUploadable
  - HostUploadUnreachable
  - MediaShareUnreachable
  - InsufficientCapacity
  - PlacementFailed
  - PlacementStalled
  - CreateFailed
  - TaskFailed
  - DiskTooSmall
  - NotFound
  - Invalid
  - Unsupported
  - SiteRefused
  - SiteUnreachable
  - UnexpectedResponse
  because: The inventory of a site does not show them; only the attempt does.
- names:
  - AssumedOff
  - BootMediumRemains
  - ClusterNotFound
  - DCSClusterNotFound
  - DrainSkipped
  - DuplicateVM
  - InUse
  - RecordUnreadable
  - VMLossUnconfirmed
  - VMMidTransition
  - VMNotFound
  - VMNotRunning
  - VMStateUnknown
  - VMStopped
  - WaitingForFinalizers
  - LeftToOtherManagementCluster
  - ManagementClusterDisputed
  - OtherManagementClusterChosen
  - TakeoverNotAllowed
  - VMClaimDisputed
  - VMOfAnother
  because: They are incidents of single machines, which no edit of the file causes. `why` reports them.
