# Conditions and their reasons: kind, condition, reason. `*` stands for every kind or condition without an entry of its
# own. docs/conditions.md is generated from this file by `cargo xtask gen`.
#
# A reason with a plain text reports the desired state. The others have:
#   waits     who has to act: user, site, workload, core (Cluster API), provider; `time` for a step that ends by itself,
#             `others` if another object has the cause, `nothing` if a message makes the difference
#   cause     what is wrong, or what is in progress
#   cure      what to do, if a person has to act
#   messages  entries for messages that contain a text: a constant of `cluster_api::messages`, or one of core Cluster API
#   first     the cause stops a control plane, and is named before what its Machines and the workers report
#   minutes   time for which the state is normal: 0 by default; for `time` 60, counted from the last change

"*":
  Paused:
    NotPaused: The object is reconciled.
    Paused:
      waits: user
      cause: Reconciliation is paused.
      cure: Set spec.paused of the Cluster to false, and remove the annotation cluster.x-k8s.io/paused from the object.
  Deleting:
    NotDeleting: The object is not being deleted.
    Deleting: {waits: time, cause: The object is being deleted.}
    DeletionCompleted: {waits: time, cause: Everything of the object is deleted.}
    InternalError: &log
      waits: provider
      minutes: 2
      cause: A step failed.
      cure: Read the message and the log of the controller. The step is retried.
  Ready:
    Ready: The object is operational.
    NotReady: {waits: others, cause: The conditions in the message are not true.}
    ReadyUnknown: {waits: others, cause: The conditions in the message are unknown.}
    Deleting: {waits: others, cause: The object is being deleted.}
    Provisioning: {waits: time, cause: The object is being provisioned.}
  Stalled:
    ActionRequired: {waits: others, cause: The problem in the message needs a user. Flux and other tools stop waiting.}
  Available:
    Available: The object can be used.
    NotAvailable: {waits: others, cause: The conditions in the message are not true.}
    AvailableUnknown: {waits: others, cause: The conditions in the message are unknown.}
    WaitingForMinReadySeconds: {waits: time, cause: The Machine is ready for less than minReadySeconds.}
    WaitingForAvailableReplicasSet: {waits: time, cause: The replicas are not counted yet.}
    InspectionFailed: {waits: others, cause: The workload cluster cannot be read.}
    InternalError: *log
  RollingOut:
    NotRollingOut: All Machines have the desired spec.
    RollingOut: &rollout {waits: time, minutes: 10, cause: Machines with an old spec are being replaced.}
    RollingOutUnknown: *log
    InternalError: *log
  ScalingUp: &scaling-up
    NotScalingUp:
      waits: nothing
      cause: No Machine has to be added.
      messages:
        would be blocked: &template-missing
          waits: user
          cause: A template does not exist.
          cure: Create the template, or correct the reference to it.
    ScalingUp:
      waits: time
      minutes: 10
      cause: Machines are being added.
      messages:
        did not become a Node:
          waits: user
          cause: A control plane Machine did not become a Node.
          cure: Correct the spec, or delete the Machine to recreate it.
        no successor could start: &no-successor
          first: true
          waits: user
          cause: A control plane Machine is not replaced, because its successor could not start.
          cure: Do what the message describes.
        has served:
          first: true
          waits: user
          cause: All control plane Machines are deleted, and the data of etcd with them.
          cure: >-
            If you restore the management cluster, restore the Machines too. Otherwise run `kubectl basalt restore CLUSTER
            --snapshot latest`, or create the Cluster again. If it is new, remove the annotation that the message names.
        version skew policy:
          waits: user
          cause: The versions of the workers and of the control plane are too far apart.
          cure: Upgrade in steps of one minor version, the control plane first.
        does not exist: *template-missing
        do not exist: *template-missing
        preflight check failed: {waits: others, cause: The Machines are added when the control plane is stable.}
    ScalingUpUnknown: *log
    WaitingForReplicasSet:
      waits: user
      cause: The number of replicas is not set.
      cure: Set spec.replicas.
    InternalError: *log
  ScalingDown:
    NotScalingDown: No Machine has to be removed.
    ScalingDown:
      waits: time
      minutes: 10
      cause: Machines are being removed.
      messages: {no successor could start: *no-successor}
    ScalingDownUnknown: *log
    WaitingForReplicasSet:
      waits: user
      cause: The number of replicas is not set.
      cure: Set spec.replicas.
    InternalError: *log
  MachinesReady: &machines-ready
    Ready: All Machines are ready.
    NoReplicas: There are no Machines.
    NotReady: {waits: others, cause: The Machines in the message are not ready.}
    ReadyUnknown: {waits: others, cause: It is unknown whether the Machines in the message are ready.}
    InternalError: *log
  MachinesUpToDate: &machines-up-to-date
    UpToDate: All Machines have the desired spec.
    NoReplicas: There are no Machines.
    NotUpToDate: {waits: others, cause: The Machines in the message have an old spec.}
    UpToDateUnknown: {waits: others, cause: It is unknown whether the Machines in the message have the desired spec.}
    InternalError: *log
  Remediating:
    NotRemediating: No Machine is being replaced because of its health.
    Remediating: {waits: others, cause: Unhealthy Machines are being replaced.}
    InternalError: *log

DCSCluster:
  CertificatesExpiring:
    Expiring:
      waits: user
      cause: A certificate by which the site is verified expires soon.
      cure: Add its successor to caBundle before the site uses it, and remove the old one afterwards.
  CredentialsValid:
    Accepted: The site accepts the login.
    CredentialsMissing: &credentials-missing
      waits: user
      cause: The Secret with the site's credentials does not exist.
      cure: Create the Secret that credentialSecretRef of the DCSCluster names, or secretName of its identity.
    IdentityNotFound: &identity-not-found
      waits: user
      cause: The DCSClusterIdentity of the cluster does not exist. Its VMs keep running.
      cure: Correct identityRef of the DCSCluster, or ask an administrator to create the identity.
    NamespaceNotAllowed: &namespace-not-allowed
      waits: user
      cause: The namespace may not use the DCSClusterIdentity of the cluster. Its VMs keep running.
      cure: Ask an administrator to add the namespace to allowedNamespaces of the identity.
    CredentialsInvalid: &credentials-invalid
      waits: user
      cause: The site refuses the user or the password, or the Secret is incomplete.
      cure: Correct the Secret. The change is tried immediately.
    LockedOut: &locked-out
      waits: user
      cause: The site has locked the user after wrong passwords.
      cure: Unlock the user in DCS, or wait until the lock ends, and correct the Secret.
    PasswordChangeRequired: &password-change
      waits: user
      cause: The site requires a new password for the user.
      cure: Log in to DCS as this user, change the password, and write it into the Secret.
    SiteNotFound: &site-not-found
      waits: user
      cause: The endpoint does not have the site.
      cure: Correct spec.site of the DCSCluster, or the key site of the Secret.
    SiteNotNormal:
      waits: site
      cause: The site reports a fault.
      cure: Repair the site in DCS.
    SiteBusy: &site-busy {waits: time, cause: The site is busy. The call is repeated.}
    SiteThrottled: &site-throttled {waits: time, cause: The site limits the number of calls. The call is repeated.}
    SiteUnreachable: &site-unreachable
      waits: site
      cause: The site does not answer.
      cure: Check the endpoint in the Secret, the network, and the VRM nodes of the site.
  ControlPlaneHAReady:
    ControlPlaneHAReady: The control plane VMs run on different hosts.
    ControlPlaneHAPending: {waits: others, cause: The rule that separates the control plane VMs does not apply yet.}
    ControlPlaneHAFailed:
      waits: user
      cause: The rule that separates the control plane VMs cannot be set.
      cure: Correct what the message names, or set spec.controlPlaneHA.enabled to false.
  WorkerAntiAffinityReady:
    WorkerAntiAffinityReady: Workers with the anti-affinity annotation run on different hosts.
    WorkerAntiAffinityPending: {waits: others, cause: The rules that separate workers do not apply yet.}
    WorkerAntiAffinityFailed:
      waits: user
      cause: A rule that separates workers cannot be set.
      cure: Correct what the message names, or remove the anti-affinity annotation from the MachineDeployment's template.
  FailureDomainsReady:
    FailureDomainsReady: All failure domains are usable.
    ComputeClusterNotFound:
      waits: user
      cause: The site has no compute cluster with the name of a failure domain.
      cure: Correct the name in spec.failureDomains, or remove the entry.
    NotAllowedByIdentity: &not-allowed
      waits: user
      cause: A setting is beyond the limits of the DCSClusterIdentity.
      cure: >-
        Ask an administrator to raise the limit, or change the setting. If it is in the DCSMachineTemplate, delete the
        Machine afterwards.
    NoUsableHosts:
      waits: site
      cause: No host of a failure domain can run VMs.
      cure: Repair its hosts or end their maintenance, or remove the entry from spec.failureDomains.
    SiteError:
      waits: site
      cause: The compute clusters of the site cannot be read.
      cure: Check whether the site responds.
  Ready:
    WaitingForCluster:
      waits: user
      minutes: 2
      cause: No Cluster owns the DCSCluster.
      cure: Create a Cluster whose infrastructureRef names it.
    Provisioning: {waits: time, cause: The provider is connecting to the site.}
    InUse:
      waits: user
      cause: The DCSCluster was deleted, but its Cluster was not. It keeps serving its machines.
      cure: Delete the Cluster. To undo the deletion, remove the finalizer of the DCSCluster and apply its manifest again.
    Deleting: {waits: others, cause: 'The DCSCluster is deleted after its machines, volumes and rules.'}

DCSMachine:
  IPSlotClaimed:
    Claimed: The machine has an entry or an address of its pool.
    PoolNotFound:
      waits: user
      cause: The DCSIpHostnamePool of the machine does not exist.
      cure: Create the pool, or correct ipHostPoolRef of the template and delete the Machine.
    PoolDeleting:
      waits: user
      cause: The DCSIpHostnamePool of the machine is being deleted, and has no other machines or volumes.
      cure: Apply the pool again when it no longer exists, or use another pool in the template and delete the Machine.
    IPPoolExhausted:
      waits: user
      cause: All entries of the pool are in use, or have volumes of other clusters.
      cure: Add entries to the DCSIpHostnamePool, or delete machines.
    WaitingForReleaseDelay: {waits: time, cause: The next entry of the pool can be claimed after its release delay.}
    IPAMNotInstalled:
      waits: user
      cause: The management cluster does not have the kinds of Cluster API for pools of IPAM providers.
      cure: Install core Cluster API with all its CRDs.
    WaitingForIPAddress:
      waits: user
      minutes: 2
      cause: The IPAM provider has not assigned an address to the machine.
      cure: Check that the IPAM provider runs, and that the pool in ipHostPoolRef exists.
    IPAddressClaimFailed:
      waits: user
      cause: The IPAM provider cannot assign an address.
      cure: Correct the pool as the message describes.
    IPAddressClaimConflict:
      waits: user
      cause: An IPAddressClaim of another component has the name of the machine.
      cure: Delete the IPAddressClaim.
    IPAddressClaimDeleted:
      waits: user
      cause: The IPAddressClaim of the machine was deleted, so that another machine can get its address.
      cure: Delete the Machine to replace it.
    IPAddressChanged:
      waits: user
      cause: The IPAddressClaim of the machine has another address than its VM, for example after a restore.
      cure: Delete the Machine to replace it.
    IPAddressNotSupported:
      waits: user
      cause: The IPAM provider assigned an address that nodes do not support.
      cure: Use a pool with IPv4 addresses in the machine template, and delete the Machine.
    WaitingForIPAddressRelease:
      waits: user
      minutes: 2
      cause: The VM is deleted, and the IPAM provider has not released its address.
      cure: Check that the IPAM provider runs.
    DuplicateIP:
      waits: user
      cause: Two machines use the same IP address.
      cure: Delete one of the two Machines.
    AddressUnknown:
      waits: user
      cause: The IP address of a VM is unknown, so it could be assigned twice.
      cure: Start the guest tools of the VM, or set machineName of its pool entry to the name of the VM.
  PersistentDisksReady:
    Attached: The persistent disks are attached to the VM.
    Creating: {waits: time, cause: Persistent disks are being created.}
    Attaching: {waits: time, cause: Persistent disks are being attached.}
    Detaching: {waits: time, cause: Persistent disks are being detached from the VM.}
    Deleting: {waits: time, cause: Persistent disks are being deleted.}
    WaitingForPool: {waits: time, cause: The pool has not reconciled the disks of the machine yet.}
    ClaimPending: {waits: time, cause: A disk of the VM is becoming a persistent disk.}
    EntryRemoved:
      waits: user
      cause: The entry of the machine was removed from the pool before its VM started.
      cure: Add the entry again, or delete the Machine.
    AttachedElsewhere: {waits: others, cause: A persistent disk is still attached to another VM.}
    DiskError: {waits: others, cause: A persistent disk has an error. The DCSIpHostnamePool reports it.}
    RecordUnreadable: &record
      waits: user
      cause: An annotation in which the provider records its work was changed and cannot be read.
      cure: Restore the annotation from a backup.
  BootstrapISOReady:
    Uploaded: The boot medium is uploaded.
    SecretNotFound:
      waits: user
      cause: A Secret for the boot data does not exist.
      cure: Restore the Secret that the message names.
    SecretInvalid:
      waits: user
      cause: A Secret for the boot data does not have the required key.
      cure: Correct the Secret that the message names.
    EncryptionKeyMissing:
      waits: user
      cause: The Secret with the encryption key of the cluster does not exist.
      cure: Restore it from a backup, or from the file on a control plane machine that the message names.
    EncryptionKeyChanged:
      waits: user
      cause: The encryption configuration for new machines lacks the key that the control plane uses.
      cure: Add that key again, from the file on a control plane machine that the message names.
    BootstrapRenderError:
      waits: user
      cause: The boot data cannot be completed.
      cure: Correct the KubeadmConfigTemplate or the control plane as the message describes, and delete the Machine.
    ClusterNotFound: &cluster-not-found
      waits: user
      cause: The Cluster of the machine does not exist.
      cure: Create the Cluster, or delete the machine.
  VMProvisioned:
    Provisioned: The VM exists and runs.
    WaitingForOwner:
      waits: core
      minutes: 2
      cause: No Machine owns the DCSMachine yet.
      cure: Delete it if no Machine refers to it.
    ClusterNotFound: *cluster-not-found
    DCSClusterNotFound:
      waits: user
      cause: The DCSCluster of the machine does not exist.
      cure: Create it, or correct infrastructureRef of the Cluster.
    WaitingForClusterInfrastructure: {waits: others, cause: The DCSCluster is not ready.}
    WaitingForBootstrapData: {waits: others, cause: The bootstrap provider has not created the boot data.}
    WaitingForDeployPermit: {waits: others, cause: The site creates other VMs first. This one is queued.}
    Creating: {waits: time, cause: The VM is being created.}
    Moving: {waits: time, cause: The VM is being moved into its folder.}
    GrowingDisk: {waits: time, cause: A disk of the VM is being expanded.}
    AttachingMedia: {waits: time, cause: The boot medium is being attached.}
    Starting: {waits: time, cause: The VM is being started.}
    Deleting: {waits: time, cause: The VM is being deleted.}
    DeletingSpareVM: {waits: time, cause: A second VM of the machine is being deleted.}
    DiskMissing: {waits: time, cause: The site does not list all disks of the new VM yet.}
    VMMidTransition: {waits: time, cause: The VM is changing its state at the site.}
    PlacementStalled:
      waits: site
      cause: The task that creates the VM makes no progress.
      cure: Check the task in DCS. Cancel it there if it hangs; the VM is then created again.
    TaskFailed:
      waits: site
      cause: A task of the site failed. It is repeated.
      cure: Correct what the message reports.
    CreateFailed:
      waits: site
      cause: The creation of the VM failed. It is repeated.
      cure: Correct what the message reports.
    DiskTooSmall:
      waits: site
      cause: The site did not expand a disk of the VM.
      cure: Expand the disk in DCS, or delete the Machine.
    DuplicateVM:
      waits: user
      cause: Several VMs of the machine are running.
      cure: Delete all but one in DCS.
    AddressesContradict:
      waits: user
      cause: Two of the addresses and ranges of the machine and its cluster contradict each other, so no VM is created.
      cure: >-
        Correct the pool; with an IPAM provider, then delete the Machine. For other ranges or another endpoint, create the
        cluster again. If your network allows these settings, annotate the DCSCluster with
        infrastructure.cluster.x-k8s.io/accept-addresses=true.
    IPConflict:
      waits: user
      cause: Another VM, machine or load balancer already has the IP address.
      cure: Remove or change the address in the pool or in serviceAddresses, or delete what the message names.
    Restarting: {waits: time, minutes: 10, cause: 'The VM is being restarted, because its Machine is unhealthy.'}
    VMStopped:
      waits: user
      cause: The VM stopped before it was ready.
      cure: Start it in DCS, or delete the Machine.
    VMNotRunning:
      waits: user
      cause: The VM does not run.
      cure: Start it in DCS, or delete the Machine to replace it.
    VMNotFound:
      waits: user
      cause: The VM was deleted at the site.
      cure: Delete the Machine to replace it.
    VMLossUnconfirmed:
      waits: site
      cause: The manager of the site does not find VMs that may still exist.
      cure: Check the manager of the site. Only if the VM is really lost, follow the runbook "Unconfirmed loss".
    VMOfAnother:
      waits: user
      cause: The DCSMachine is a copy of another one, and has no effect.
      cure: Delete the copy. That changes nothing at the site.
    VMClaimDisputed: &claim-disputed
      waits: user
      cause: Two DCSMachines claim a VM that has no owner mark, so neither changes it.
      cure: Find both by spec.vmUrn in all namespaces, and delete the wrong one.
    AmbiguousName:
      waits: user
      cause: Several objects of the site have the name in the template.
      cure: Rename one of them in DCS, or use another name in the DCSMachineTemplate and delete the Machine.
    VMTemplateNotFound:
      waits: user
      cause: The site does not have the VM template.
      cure: Correct vmTemplateName of the DCSMachineTemplate and delete the Machine, or create the VM template in DCS.
    VMTemplateWithoutCDROM:
      waits: user
      cause: The VM template has no CD-ROM drive, from which a VM reads its boot data.
      cure: Add a drive to the VM template in DCS, or import one that has a drive.
    ComputeClusterNotFound:
      waits: user
      cause: The site does not have the compute cluster.
      cure: Correct its name in the DCSMachineTemplate, or the failure domain of its owner, and delete the Machine.
    FolderNotFound:
      waits: user
      cause: The site does not have the folder.
      cure: Correct its name in the DCSMachineTemplate and delete the Machine, or create the folder in DCS.
    SwitchNotFound:
      waits: user
      cause: The site does not have the distributed switch.
      cure: Correct its name in the pool. If the DCSMachineTemplate has the name, correct it and delete the Machine.
    PortGroupNotFound:
      waits: user
      cause: The site does not have the port group.
      cure: Correct its name in the pool. If the DCSMachineTemplate has the name, correct it and delete the Machine.
    DatastoreNotFound:
      waits: user
      cause: The site does not have the datastore.
      cure: Correct its name in the DCSMachineTemplate, and delete the Machine.
    SystemDiskTooSmall:
      waits: user
      cause: The system disk is smaller than that of the VM template.
      cure: Increase quantity of the system disk in the DCSMachineTemplate, or set it to 0, and delete the Machine.
    RecordUnreadable: *record
  GuestBooted:
    Joined: The node has joined the cluster.
    BootFailed:
      waits: user
      cause: The guest reports a failure while it boots.
      cure: Read the error in the message, correct the KubeadmConfig, the disks or the VM template, and delete the Machine.
    NodeNotJoined:
      waits: user
      cause: The VM runs, but its node has not joined the cluster.
      cure: Read the console of the VM. Check the network of the port group, and that the endpoint can be reached.
  CDROMDetached:
    Detached: The boot medium is detached.
    WaitingForNode: {waits: others, cause: The boot medium remains attached until the node has joined.}
    Detaching: {waits: time, cause: The boot medium is being detached.}
    DetachingMedia: {waits: time, cause: The boot medium is being detached.}
  BootMediumDeleted:
    BootMediumRemains:
      waits: user
      cause: The boot medium could not be found to delete it. It has secrets, and may still exist.
      cure: Delete the file that the message names in DCS. The condition remains until the Machine is replaced.
  VMOwned:
    VMClaimDisputed: *claim-disputed
    TakeoverNotAllowed: &takeover-not-allowed
      waits: user
      cause: A VM or volume has no owner mark, and the DCSClusterIdentity of the cluster allows no takeovers.
      cure: Ask an administrator to allow takeovers in the DCSClusterIdentity.
    ManagementClusterDisputed: &management-disputed
      waits: user
      cause: A second management cluster holds the same VMs, so neither changes anything at the site.
      cure: Choose one of them, as the runbook "Two management clusters" describes.
    OtherManagementClusterChosen:
      waits: user
      cause: Another management cluster was chosen for the VMs, so this one changes nothing at the site.
      cure: Set the annotation leave-to of the DCSCluster as the message describes, then delete the Cluster here.
    LeftToOtherManagementCluster:
      waits: user
      cause: The annotation leave-to of the DCSCluster leaves the VMs to another management cluster.
      cure: Delete the Cluster here. That changes nothing at the site.
  NetworkUpToDate:
    AddressDiffers:
      waits: user
      cause: The guest reports another IP address than that of its machine.
      cure: Undo the change in the guest, or delete the Machine to replace it.
    EntryChanged:
      waits: user
      cause: The pool entry was changed after the VM was created.
      cure: Undo the change, or delete the Machine to replace it.
    EntryRemoved:
      waits: user
      cause: The address of the VM was removed from the pool.
      cure: Add the entry again, or delete the Machine.
  VMStopPending:
    Stopped: The VM is stopped.
    InUse:
      waits: user
      cause: The DCSMachine was deleted, but its Machine was not. The VM keeps running.
      cure: Drain its Node, and delete the Machine to replace it.
    DrainSkipped:
      waits: user
      cause: The DCSMachine was deleted before its Machine, so Cluster API has not drained the Node. The VM keeps running.
      cure: Drain the Node, then set the annotation machine.cluster.x-k8s.io/exclude-node-draining on the Machine.
    WaitingForDrain: {waits: others, cause: The VM runs until the drain and the hooks of its Machine end.}
    WaitingForStop: {waits: time, cause: The guest is shutting down.}
    ForcedStop: {waits: time, cause: 'The guest did not shut down, so the VM is being powered off.'}
    VMMidTransition:
      waits: site
      cause: The VM does not leave a state in which it cannot be stopped.
      cure: Check the tasks of the VM in DCS. If it is in the recycle bin, delete it there.
  Deleting:
    Deleting: {waits: others, cause: 'The VM, its boot medium and its pool entry are being released.'}
  Ready:
    Provisioning: {waits: others, cause: The VM is being provisioned.}
  # Errors of the site. A condition has them if its step could not be carried out.
  "*":
    CredentialsMissing: *credentials-missing
    CredentialsInvalid: *credentials-invalid
    LockedOut: *locked-out
    PasswordChangeRequired: *password-change
    SiteNotFound: *site-not-found
    IdentityNotFound: *identity-not-found
    NamespaceNotAllowed: *namespace-not-allowed
    NotAllowedByIdentity: *not-allowed
    SiteBusy: *site-busy
    SiteThrottled: *site-throttled
    SiteUnreachable: *site-unreachable
    VMNameConflict:
      waits: user
      cause: A VM that does not belong to the machine has its name.
      cure: Rename or delete that VM in DCS, or change machineName of the pool entry.
    DiskNotSupported:
      waits: user
      cause: The datastore does not support the provisioning of a disk.
      cure: Change provisioning or the datastore of the disk in the DCSMachineTemplate, and delete the Machine.
    WaitingForFinalizers:
      waits: user
      cause: Another controller must remove its finalizer before the machine is deleted.
      cure: If that controller is not installed, check that the VM does not exist, then remove its finalizer.
    HostUploadUnreachable:
      waits: user
      cause: The host that takes uploads cannot be reached.
      cure: Allow connections from the management cluster to port 8443 of the hosts.
    DatastoreNotUploadable:
      waits: user
      cause: The datastore does not accept files.
      cure: Set cdRomDatastoreName of the DCSMachineTemplate to another datastore, and delete the Machine.
    NotFound: &not-found
      waits: user
      cause: The site does not have an object that is needed.
      cure: Create it in DCS, or correct its name in the spec.
    Ambiguous:
      waits: user
      cause: Several objects of the site have the same name.
      cure: Rename one of them in DCS.
    Conflict: &conflict {waits: time, cause: Another task of the site uses the object. The call is repeated.}
    InsufficientCapacity: &capacity
      waits: site
      cause: The site does not have enough free space, memory or CPU.
      cure: Free capacity at the site, or use another datastore or compute cluster and delete the Machine.
    PlacementFailed: &placement
      waits: site
      cause: No host of the compute cluster can run the VM with its disks and networks.
      cure: Make every datastore and port group visible to all hosts of the compute cluster.
    Invalid: &invalid
      waits: user
      cause: The site refuses a value.
      cure: Correct the value that the message names.
    Unsupported: &unsupported
      waits: user
      cause: The site does not support the request.
      cure: Change the setting that the message names.
    OutcomeUnknown: &outcome
      waits: time
      cause: The site did not report a result. The provider checks it, and repeats the call if needed.

DCSRemediation:
  Remediating:
    Restarting: {waits: time, minutes: 10, cause: 'The VM is being restarted, because its Machine is unhealthy.'}
    WaitingForNode: {waits: time, minutes: 10, cause: The VM was restarted. The Machine has time to become healthy.}
    MachineHealthy: The Machine is healthy.
    MachineDeleting: {waits: others, cause: The Machine is being deleted.}
    MachineNotFound:
      waits: user
      cause: No Machine has the name of the DCSRemediation.
      cure: Delete the DCSRemediation. Only a MachineHealthCheck should create them.
    ControlPlaneMachine: &replaced
      waits: others
      cause: 'The VM is not restarted for the reason in the message, so the owner of the Machine replaces it.'
    NodeNotJoined: *replaced
    DCSMachineNotFound: *replaced
    DCSMachinePaused: *replaced
    VMNotFound: *replaced
    RetryLimitReached: {waits: others, cause: 'A restart did not help, so the owner of the Machine replaces it.'}

DCSIpHostnamePool:
  PersistentDisksReady:
    Ready: The persistent disks are attached or available.
    InProgress: {waits: time, cause: 'Persistent disks are being created, attached, detached or deleted.'}
    DiskErrors:
      waits: user
      cause: Persistent disks have errors.
      cure: Correct what the message reports for each disk.
    RecordUnreadable: *record
  Ready:
    Deleting: {waits: others, cause: The pool is deleted after its machines and volumes.}
    InUse:
      waits: user
      cause: The pool was deleted while a cluster uses it. It keeps serving its machines and volumes.
      cure: >-
        Move the machines to another pool or delete their Cluster, then follow the message. Do not remove the
        finalizer, because the pool has the records of addresses and volumes.
  # First word of lastError of a disk, which DiskErrors quotes.
  lastError:
    AttachedElsewhere:
      waits: user
      cause: A volume is attached to a VM that does not belong to its machine.
      cure: Detach it in DCS.
    VolumeLost:
      waits: user
      cause: A volume was deleted at the site, with its data.
      cure: Restore it, or set the annotation recreate-volumes of the pool to its URN to get an empty one.
    VolumeOfAnother:
      waits: user
      cause: The volume in the record of the disk, or one with its name, belongs to another pool or cluster.
      cure: Use a new pool with another name, and delete this one. Or rename a volume that only has the name of the disk.
    VolumeClaimDisputed:
      waits: user
      cause: Two pools claim a volume that has no owner mark, so it is neither attached nor deleted.
      cure: Find both by the URN of the volume in all namespaces, and delete the wrong one.
    VolumeLossUnconfirmed:
      waits: site
      cause: The site does not find the volume, but it finds no other either.
      cure: Check the manager of the site. Only if the volume is really lost, follow the runbook "Unconfirmed loss".
    TakeoverNotAllowed: *takeover-not-allowed
    ManagementClusterDisputed: *management-disputed
    DuplicateVolume:
      waits: user
      cause: Two volumes have the name of the disk.
      cure: Delete or rename the one that does not belong to the pool.
    SequenceOutOfRange:
      waits: user
      cause: The sequence number of the disk is not possible on its bus.
      cure: Use a machine template with fewer data disks, or replace the entry with one that has a lower slot.
    SequenceTaken:
      waits: user
      cause: The VM already has a disk with this sequence number.
      cure: Detach that disk in DCS.
    ClaimFailed:
      waits: user
      cause: The VM was deleted with a disk that should have become a persistent disk.
      cure: Delete the Machine. Its replacement gets an empty volume.
    ClaimMismatch:
      waits: user
      cause: A disk of the VM does not match the persistent disk that it should become.
      cure: Correct the pool as the message describes.
    PropertiesNotTaken:
      waits: site
      cause: The site changed a volume, but the volume is not independent and persistent.
      cure: Set both properties of the volume in DCS.
    CredentialsMissing: *credentials-missing
    CredentialsInvalid: *credentials-invalid
    LockedOut: *locked-out
    SiteBusy: *site-busy
    SiteThrottled: *site-throttled
    SiteUnreachable: *site-unreachable
    NotFound: *not-found
    Conflict: *conflict
    InsufficientCapacity: *capacity
    PlacementFailed: *placement
    Invalid: *invalid
    Unsupported: *unsupported
    OutcomeUnknown: *outcome

# Not a kind: the values of `status.heldUpBy.kind` of a DCSMachine. `why` replaces NAME.
Site:
  heldUpBy:
    Host:
      waits: site
      cause: Host NAME has failed.
      cure: Repair the host, or let DCS restart its VMs on others. Follow the runbook "Failed host or datastore".
    ComputeCluster:
      waits: site
      cause: No host of compute cluster NAME can run VMs.
      cure: Repair its hosts, or end their maintenance.
    Datastore:
      waits: site
      cause: Datastore NAME cannot be used.
      cure: Repair the datastore or its connection to the hosts. Do not delete the Machines whose disks it has.
    Manager: *site-unreachable

KubeadmConfig:
  DataSecretAvailable:
    Available: The boot data exists.
    NotAvailable:
      waits: others
      cause: The boot data does not exist yet. The reason is one of the following, in the conditions of v1beta1.
    WaitingForClusterInfrastructure: {waits: others, cause: The infrastructure of the cluster is not provisioned.}
    WaitingForControlPlaneAvailable:
      waits: others
      cause: The first control plane machine has not initialized the cluster.
    DataSecretGenerationFailed:
      waits: user
      cause: The boot data cannot be created.
      cure: Correct what the message names. Creation is repeated.
    BootstrapTokenNotUsable:
      waits: user
      cause: The bootstrap token in the boot data was deleted or has expired.
      cure: Delete the Machine, so that a new one gets a new token.
  CertificatesAvailable:
    Available: The certificates of the cluster exist.
    InternalError:
      waits: others
      cause: >-
        The certificates of the cluster are not available. The reason is one of the following, in the
        conditions of v1beta1.
    CertificatesGenerationFailed: *log
    CertificatesCorrupted:
      waits: user
      cause: The certificates of the cluster are missing or cannot be read.
      cure: Restore the Secrets that the message names from a backup.

KubeadmControlPlane:
  Initialized:
    Initialized: The first control plane machine has initialized the cluster.
    NotInitialized: {waits: others, cause: The first control plane machine has not initialized the cluster.}
  CertificatesAvailable:
    Available: The certificates of the cluster exist.
    NotAvailable:
      first: true
      waits: user
      cause: Secrets with certificates of the cluster do not exist.
      cure: Restore the Secrets that the message names from a backup.
    InternalError:
      waits: provider
      minutes: 2
      cause: The Secrets with certificates of the cluster cannot be read.
      cure: Read the message and the log of the controller. The step is retried.
      messages:
        not been checked yet: {waits: time, cause: The certificates of the cluster are being created.}
  EtcdClusterHealthy: &control-plane-health
    Healthy: All members are healthy.
    NotHealthy:
      waits: others
      cause: The members in the message are not healthy.
      messages:
        does not have a corresponding Machine:
          waits: provider
          minutes: 10
          cause: A control plane machine is joining, or an etcd member or Node of a deleted one remains.
          cure: The provider removes etcd members when the others have a quorum. Delete a Node that remains.
        Failed to get etcd members: &etcd-unreachable
          waits: user
          minutes: 2
          cause: The provider cannot reach etcd through the API server.
          cure: >-
            Try `kubectl port-forward` to port 2379 of an etcd pod. Gateways must pass on WebSockets or SPDY, API servers
            must reach the kubelets, and etcd must trust the CA in the Secret CLUSTER-etcd.
        to join before a Machine is deleted:
          waits: time
          minutes: 15
          cause: A deletion waits up to ten minutes for a machine that may still join etcd.
    HealthUnknown:
      waits: others
      cause: The health of the members in the message is unknown.
      messages: {Failed to get etcd members: *etcd-unreachable}
    InspectionFailed: {waits: others, cause: The workload cluster cannot be read yet.}
    ConnectionDown: &connection-down
      waits: user
      minutes: 1
      cause: The API server of the workload cluster does not answer.
      cure: Check the control plane VMs, the load balancer, and the route to the endpoint.
  ControlPlaneComponentsHealthy: *control-plane-health
  Deleting:
    InUse:
      waits: user
      cause: The control plane was deleted, but its Cluster was not. Its Machines keep running, and are not repaired.
      cure: Delete the Cluster. To undo the deletion, repeat it with --cascade=orphan and apply the manifest again.
    WaitingForWorkersDeletion: {waits: others, cause: The control plane is deleted after the workers.}
    WaitingForMachineDeletion: {waits: others, cause: The control plane Machines are being deleted.}
  Reconciling:
    Progressing: {waits: others, cause: 'The control plane does not have its desired state yet, so Flux and other tools wait.'}
  CertificatesExpiring:
    Expiring: {waits: user, cause: 'A certificate expires soon, or cannot be read.', cure: Do what the message describes.}
  Rotating: &rotating
    InProgress: {waits: time, cause: Credentials are being rotated.}
    Blocked:
      first: true
      waits: user
      cause: A rotation of credentials cannot continue.
      cure: Do what the message describes.
    CredentialsWrong:
      first: true
      waits: user
      cause: A new control plane machine would get wrong credentials, so none is created.
      cure: Do what the message describes.
    TargetReached:
      waits: user
      cause: A stage of a rotation is complete, and the old credentials are still valid.
      cure: Do what the message describes, and continue with `kubectl basalt rotate`.
  Restoring:
    InProgress: {waits: time, minutes: 20, cause: An EtcdRestore runs.}
    Blocked:
      first: true
      waits: user
      cause: An EtcdRestore cannot continue.
      cure: Do what the message describes, or delete it.
  ScalingUp: *scaling-up
  RollingOut:
    NotRollingOut: All Machines have the desired spec.
    RollingOut:
      <<: *rollout
      messages:
        no successor could start: *no-successor
        clusterConfiguration.etcd.local:
          waits: user
          cause: etcd must be upgraded before Kubernetes.
          cure: Upgrade as the message describes.

EtcdBackup:
  Ready:
    Ready: No snapshot is overdue, and old ones are deleted.
    ClusterUnavailable: &no-cluster
      waits: user
      cause: The Cluster does not exist, is paused, or does not answer.
      cure: Correct spec.clusterName, or see `kubectl basalt why`.
    InvalidSettings: &invalid-settings {waits: user, cause: The spec or one of its Secrets is wrong., cure: Correct what the message names.}
    StoreFailed: &store-failed {waits: user, cause: The store refuses a request or does not answer., cure: Check what the message names.}
    SnapshotFailed: &snapshot-failed
      waits: user
      cause: etcd has not delivered a snapshot, or the add-on cannot verify it.
      cure: Check the members of etcd, and the memory and the scratch space of the add-on.
    SnapshotUnusable: &snapshot-unusable
      waits: user
      cause: A file is missing, damaged, of another cluster or format, or needs another key.
      cure: Add the key that the message names, or choose another snapshot.
    SnapshotDefective:
      waits: user
      cause: The newest snapshot cannot be restored whole.
      cure: Do what the message describes, and run `kubectl basalt backup`.
    EncryptionKeyMissing:
      waits: user
      cause: A new machine could not decrypt the Secrets in the newest snapshot.
      cure: Follow the runbook "Lost encryption key".
    InternalError: *log
  ObjectsStored:
    Stored: The store has the current objects of the cluster.
    ClusterUnavailable: *no-cluster
    InvalidSettings: *invalid-settings
    StoreFailed: *store-failed
    InternalError: *log
  BackupCurrent:
    Current: The newest snapshot is younger than two intervals.
    Outdated: {waits: others, cause: The newest snapshot is older. The condition Ready has the cause.}
    NoSnapshot: {waits: others, cause: There is no snapshot. The condition Ready has the cause.}

EtcdRestore:
  Ready:
    ConfirmationRequired: {waits: user, cause: The plan is complete., cure: 'Read status.plan, and copy its id to spec.confirm.'}
    InProgress: {waits: time, cause: The step in the message runs.}
    Blocked: {waits: user, cause: There is an obstacle., cure: Do what the message describes.}
    Completed: The cluster serves again.
    Aborted: The quorum returned before anything was changed.
  SnapshotReady:
    Ready: The add-on has completed the step in the message.
    InProgress: {waits: time, cause: The add-on does what the message describes.}
    ClusterUnavailable: *no-cluster
    InvalidSettings: *invalid-settings
    StoreFailed: *store-failed
    SnapshotFailed: *snapshot-failed
    SnapshotUnusable: *snapshot-unusable
    TransferFailed:
      waits: user
      cause: The new Machine has not taken the data.
      cure: Read its console. If you delete the Machine, another one is created.
    InternalError: *log

CredentialRotation:
  Ready:
    <<: *rotating
    Completed: The old credentials are refused.
    Aborted: The cluster has only its old credentials again.

Machine:
  APIServerPodHealthy: &pod
    Running: The Pod runs.
    Provisioning: {waits: time, cause: A control plane Pod is starting.}
    DoesNotExist: &pod-failed
      waits: workload
      minutes: 5
      cause: A control plane component of the machine does not run.
      cure: Read its log on the machine, or delete the Machine to replace it.
    Failed: *pod-failed
    Deleting: {waits: others, cause: The Machine is being deleted.}
    InspectionFailed: {waits: others, cause: The workload cluster or the Node cannot be read.}
    ConnectionDown: {waits: others, cause: The API server of the workload cluster does not answer.}
  ControllerManagerPodHealthy: *pod
  SchedulerPodHealthy: *pod
  EtcdPodHealthy: *pod
  EtcdMemberHealthy:
    Healthy: The etcd member is healthy.
    NotHealthy:
      waits: workload
      minutes: 5
      cause: The etcd member of the machine is not healthy.
      cure: Read the message. If it does not recover, delete the Machine to replace it.
      messages:
        from learner to voter: {waits: time, cause: The new etcd member is copying the data.}
    Deleting: {waits: others, cause: The Machine is being deleted.}
    InspectionFailed: {waits: others, cause: The workload cluster or the Node cannot be read.}
    ConnectionDown: {waits: others, cause: The API server of the workload cluster does not answer.}
  NodeKubeadmLabelsAndTaintsSet:
    Set: The Node has the label and the taint of the control plane.
    NotSet: {waits: time, cause: kubeadm has not labelled the Node yet.}
    InspectionFailed: {waits: others, cause: The workload cluster or the Node cannot be read.}
    ConnectionDown: {waits: others, cause: The API server of the workload cluster does not answer.}
    Deleting: {waits: others, cause: The Machine is being deleted.}
  UpToDate:
    UpToDate: The Machine has the desired spec.
    NotUpToDate: {waits: others, cause: The Machine is replaced in the current rollout.}
    Updating:
      waits: time
      cause: The Node does not report the desired version yet.
      messages:
        Node has kubelet:
          waits: user
          minutes: 5
          cause: The VM template has another Kubernetes version than the Machine.
          cure: Refer to a new DCSMachineTemplate whose VM template has the version.
    UpToDateUnknown: {waits: others, cause: It is unknown whether the Machine has the desired spec.}
    InternalError: *log
  OwnerRemediated:
    WaitingForRemediation: {waits: time, cause: The unhealthy Machine is going to be replaced.}
    MachineDeleting: {waits: time, cause: The unhealthy Machine is being deleted.}
    RemediationDeferred:
      waits: others
      cause: The unhealthy Machine is replaced later. The message gives the reason.
      messages: {no successor could start: *no-successor}
    CannotBeRemediated:
      waits: user
      cause: The unhealthy Machine is not replaced, because that could lose the cluster.
      cure: Repair the machine, or another one that the message names.
    InternalError: *log
  ExternallyRemediated:
    WaitingForRemediation:
      waits: nothing
      cause: A remediation was requested when the Machine was last unhealthy.
  HealthCheckSucceeded:
    HealthCheckSucceeded: The MachineHealthCheck finds the Machine healthy.
    UnhealthyNode: &unhealthy
      waits: workload
      minutes: 5
      cause: The MachineHealthCheck finds the Machine unhealthy.
      cure: Read the conditions of the Node. The Machine is replaced if its owner permits it.
    UnhealthyMachine: *unhealthy
    NodeDeleted: &node-deleted
      waits: user
      cause: The Node was deleted while its Machine exists.
      cure: Delete the Machine to replace it, or restart its kubelet.
    NodeStartupTimeout:
      waits: user
      cause: The Machine did not become a Node within the time limit of the MachineHealthCheck.
      cure: Read the conditions of its infrastructure. Increase nodeStartupTimeoutSeconds if the site needs more time.
    HasRemediateAnnotation: {waits: time, cause: A user requested the replacement of the Machine.}
  InfrastructureReady:
    Ready: The infrastructure is ready.
    "*": {waits: others, cause: The infrastructure object reports this reason.}
    Provisioned: The infrastructure is provisioned.
    NotReady: {waits: others, cause: The infrastructure object is not ready.}
    NotProvisioned: {waits: others, cause: The infrastructure object is not provisioned.}
    ObjectDoesNotExist: &object-missing
      waits: user
      cause: An object that the spec refers to does not exist.
      cure: Create it, or correct the reference.
    ObjectDeleted:
      waits: user
      cause: An object of the Machine was deleted while the Machine exists.
      cure: Delete the Machine to replace it.
    InvalidConditionReported: *log
    InternalError: *log
  BootstrapConfigReady:
    Ready: The bootstrap configuration is ready.
    "*": {waits: others, cause: The bootstrap configuration reports this reason.}
    DataSecretProvided: The user has provided the boot data.
    NotReady: {waits: others, cause: The bootstrap configuration is not ready.}
    ObjectDoesNotExist: *object-missing
    ObjectDeleted: {waits: others, cause: The bootstrap configuration was deleted.}
    InvalidConditionReported: *log
    InternalError: *log
  NodeHealthy: &node
    NodeHealthy: The Node is healthy.
    NodeReady: The Node is ready.
    NodeNotHealthy: &node-not-ready
      waits: workload
      minutes: 2
      cause: The Node is not healthy.
      cure: Read the conditions of the Node. A new Node is ready when a network plugin runs on it.
    NodeNotReady: *node-not-ready
    NodeHealthyUnknown: *node-not-ready
    NodeReadyUnknown: *node-not-ready
    NodeDeleted: *node-deleted
    NodeDoesNotExist: {waits: others, cause: The machine has not become a Node yet.}
    WaitingForClusterInfrastructureReady: {waits: others, cause: The infrastructure of the cluster is not ready.}
    WaitingForControlPlaneInitialized: {waits: others, cause: The control plane is not initialized.}
    InspectionFailed:
      waits: others
      cause: The Node cannot be read.
      messages:
        Waiting for a Node with: {waits: time, cause: The VM runs and is going to join the cluster.}
        Waiting for Cluster: {waits: others, cause: The control plane or the infrastructure is not ready.}
    ConnectionDown: {waits: others, cause: The API server of the workload cluster does not answer.}
    InternalError: *log
  NodeReady: *node
  Updating:
    NotUpdating: The Machine is not being updated in place.
    InPlaceUpdating: {waits: time, cause: The Machine is being updated in place.}
    InPlaceUpdateFailed:
      waits: user
      cause: The update in place failed.
      cure: Correct what the message reports, or delete the Machine.
  Deleting:
    WaitingForPreDrainHook:
      waits: user
      cause: A hook blocks the deletion of the Machine before its drain.
      cure: Let the owner of the annotation in the message finish, or remove the annotation.
    DrainingNode:
      waits: workload
      minutes: 10
      cause: The Node is being drained.
      cure: 'Check the Pods in the message, or set deletion.nodeDrainTimeoutSeconds of the Machine.'
      messages:
        violate the pod's disruption budget:
          waits: workload
          minutes: 2
          cause: A PodDisruptionBudget does not allow the eviction of a Pod.
          cure: Make more Pods of its workload ready, or change the budget.
        'deletionTimestamp set, but still not removed from the Node':
          waits: workload
          minutes: 5
          cause: Pods do not terminate.
          cure: Read their state. They may wait for a finalizer or for a long grace period.
    WaitingForVolumeDetach:
      waits: workload
      minutes: 5
      cause: Volumes are still attached to the Node.
      cure: Check the VolumeAttachments of the Node and the CSI driver.
    WaitingForPreTerminateHook: {waits: others, cause: 'Before the VM is deleted, its etcd member has to be removed.'}
    WaitingForInfrastructureDeletion: {waits: others, cause: The infrastructure object is being deleted.}
    WaitingForBootstrapDeletion: {waits: others, cause: The bootstrap configuration is being deleted.}
    DeletingNode: {waits: time, cause: The Node is being deleted.}
  Available:
    NotReady: {waits: others, cause: The Machine is not ready.}

Cluster:
  InfrastructureReady:
    Ready: The infrastructure is ready.
    "*": {waits: others, cause: The infrastructure object reports this reason.}
    Provisioned: The infrastructure is provisioned.
    NotReady: {waits: others, cause: The infrastructure object is not ready.}
    NotProvisioned: {waits: others, cause: The infrastructure object is not provisioned.}
    ObjectDoesNotExist: *object-missing
    ObjectDeleted: *object-missing
  ControlPlaneAvailable:
    Available: The control plane can be used.
    "*": {waits: others, cause: The control plane object reports this reason.}
    NotAvailable: {waits: others, cause: The control plane object is not available.}
    ObjectDoesNotExist: *object-missing
    ObjectDeleted: *object-missing
  ControlPlaneInitialized:
    Initialized: The control plane is initialized.
    NotInitialized: {waits: others, cause: The control plane is not initialized.}
  RemoteConnectionProbe:
    ProbeSucceeded: Core Cluster API can reach the API server of the workload cluster.
    ProbeFailed:
      waits: user
      minutes: 1
      cause: Core Cluster API cannot reach the API server of the workload cluster.
      cure: Check the control plane VMs, the load balancer, and the route to the endpoint.
      messages:
        not established yet: {waits: time, cause: Core Cluster API is connecting to the new workload cluster.}
  WorkersAvailable:
    Available: The workers can be used.
    NoWorkers: There are no workers.
    NotAvailable: {waits: others, cause: Workers are not available.}
  ControlPlaneMachinesReady: *machines-ready
  WorkerMachinesReady: *machines-ready
  ControlPlaneMachinesUpToDate: *machines-up-to-date
  WorkerMachinesUpToDate: *machines-up-to-date
  TopologyReconciled:
    ReconcileSucceeded: The objects match the topology.
    ReconcileFailed:
      waits: user
      cause: The topology cannot be applied.
      cure: Correct the Cluster or its ClusterClass as the message describes.
    ClusterClassNotReconciled:
      waits: user
      cause: The ClusterClass has an error.
      cure: Read the conditions of the ClusterClass.
    LifecycleHookBlocking:
      waits: user
      cause: A runtime extension blocks the next step.
      cure: Check the extension that the message names.
    ClusterCreating: {waits: time, cause: The Cluster is being created.}
    ClusterUpgrading: {waits: time, cause: The Cluster is being upgraded.}
    ControlPlaneUpgradePending: {waits: others, cause: The control plane is upgraded later.}
    MachineDeploymentsCreatePending: {waits: others, cause: MachineDeployments are created later.}
    MachineDeploymentsUpgradePending: {waits: others, cause: The workers are upgraded after the control plane.}
    MachineDeploymentsUpgradeDeferred:
      waits: user
      cause: An annotation defers the upgrade of workers.
      cure: Remove the annotation when the workers can be upgraded.
  Deleting:
    WaitingForBeforeDeleteHook:
      waits: user
      cause: A runtime extension blocks the deletion.
      cure: Check the extension that the message names.
    WaitingForWorkersDeletion: {waits: others, cause: The workers are being deleted.}
    WaitingForControlPlaneDeletion: {waits: others, cause: The control plane is being deleted.}
    WaitingForInfrastructureDeletion: {waits: others, cause: The infrastructure object is being deleted.}

MachineHealthCheck:
  RemediationAllowed:
    RemediationAllowed: Unhealthy Machines are replaced.
    TooManyUnhealthy:
      waits: user
      cause: 'More Machines are unhealthy than the MachineHealthCheck permits, so none is replaced.'
      cure: Repair the cause that they share, or change remediation.triggerIf of the MachineHealthCheck.
