# Conditions and their reasons: kind, condition, reason. `*` stands for every kind or condition without an entry of its
# own. docs/conditions.md is generated from this file by `cargo xtask gen`.
#
# A reason with a plain text reports the desired state. The others have:
#   waits     who has to act: user, site, workload, core (Cluster API), provider; `time` for a step that ends by itself,
#             `others` if another object has the cause, `nothing` if a message makes the difference
#   cause     what is wrong, or what is in progress
#   cure      what to do, if a person has to act
#   withClass what to do instead if the cluster has the class. Its variables stand in backticks.
#   destroys  marks a cure that deletes, restores or switches off. `why` shows it only if the state of etcd allows that:
#             `machine` for the Machine or its VM, `members` for a repair of the quorum, `data` for a restore;
#             `other` if etcd loses nothing, or if the cure itself says what is given up
#   safeCure  what `why` shows otherwise. A reason that no member of etcd can have needs none.
#   messages  entries for messages that contain a text: a constant of `cluster_api::messages`, or one of core Cluster API
#   first     the cause stops a control plane, and is named before what its Machines and the workers report
#   minutes   time for which the state is normal: 0 by default; for `time` 60, counted from the last change

"*":
  Paused:
    NotPaused: The object is reconciled.
    Paused:
      waits: user
      cause: Reconciliation is paused.
      cure: >-
        To resume, set spec.paused of the Cluster to false, and remove the annotation cluster.x-k8s.io/paused from the
        object. If its VMs were switched off, first wait until their Nodes are ready, as `basalt-install start` does.
  Deleting:
    NotDeleting: The object is not being deleted.
    Deleting: {waits: time, cause: The object is being deleted.}
    DeletionCompleted: {waits: time, cause: Everything that belongs to the object is deleted.}
    InternalError: &log
      waits: provider
      minutes: 2
      cause: The controller could not complete a step.
      cure: Read the message and the log of the controller. The controller retries the step.
  Ready:
    Ready: The object is operational.
    NotReady: {waits: others, cause: The conditions in the message are not true.}
    ReadyUnknown: {waits: others, cause: The conditions in the message are unknown.}
    Deleting: {waits: others, cause: The object is being deleted.}
    Provisioning: {waits: time, cause: The object is being provisioned.}
  Stalled:
    ActionRequired:
      waits: others
      cause: A user must solve the problem in the message, so Flux and similar tools stop waiting.
  Available:
    Available: The object can be used.
    NotAvailable: {waits: others, cause: The conditions in the message are not true.}
    AvailableUnknown: {waits: others, cause: The conditions in the message are unknown.}
    WaitingForMinReadySeconds: {waits: time, cause: The Machine has been ready for less than minReadySeconds.}
    WaitingForAvailableReplicasSet: {waits: time, cause: The replicas are not counted yet.}
    InspectionFailed: {waits: others, cause: The workload cluster cannot be read.}
    InternalError: *log
  RollingOut:
    NotRollingOut: All Machines have the desired spec.
    RollingOut: &rollout {waits: time, minutes: 10, cause: Machines with an old spec are being replaced.}
    WaitingForRolloutDecision: &rollout-decision
      waits: time
      cause: A runtime extension has yet to decide whether Machines are updated in place or replaced.
    RolloutBlocked: &rollout-blocked
      waits: user
      cause: A runtime extension allows no operation with which the rollout could continue.
      cure: Read the message. Undo the change of the spec, or let the extension allow an update or a replacement.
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
          cure: Create the template that the message names, or correct the reference to the template.
          withClass: Apply the file of the class in this namespace again.
    ScalingUp:
      waits: time
      minutes: 10
      cause: Machines are being added.
      messages:
        did not become a Node:
          waits: user
          cause: A control plane Machine did not become a Node.
          cure: Correct the spec of the control plane, or delete the Machine so that a new Machine is created.
          withClass: >-
            Correct the variables in the cluster's file, or delete the Machine so that a new Machine is created.
          destroys: machine
        no successor could start: &no-successor
          first: true
          waits: user
          cause: A control plane Machine is not deleted, because its replacement would not be able to start.
          cure: Provide what the message reports as missing or wrong. The provider then replaces the Machine.
        has served:
          first: true
          waits: user
          cause: All control plane Machines are deleted, and the data of etcd with them.
          cure: >-
            Run `kubectl basalt restore CLUSTER --snapshot latest`. Without a snapshot, create the Cluster again. If you
            are restoring the management cluster, restore the Machine objects instead. If the Cluster is new, remove the
            annotation that the message names.
          destroys: data
          safeCure: If the VMs still run, restore the Machine objects from a backup of the management cluster.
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
      withClass: Set replicas of the group in the cluster's file.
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
      withClass: Set replicas of the group in the cluster's file.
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
      cause: A certificate in the caBundle of the site expires soon.
      cure: >-
        Add the new certificate to caBundle in the site's Secret before the site uses it. Remove the old certificate
        afterwards.
  CredentialsValid:
    Accepted: The site accepts the login.
    CredentialsMissing: &credentials-missing
      waits: user
      cause: The Secret with the site's credentials does not exist.
      cure: >-
        Create the Secret. Its name is in credentialSecretRef of the DCSCluster, or in secretName of the
        DCSClusterIdentity.
      withClass: Create the Secret that the message names, or correct `credentialsSecret`.
    IdentityNotFound: &identity-not-found
      waits: user
      cause: The DCSClusterIdentity of the cluster does not exist. The VMs keep running.
      cure: Correct identityRef of the DCSCluster, or ask an administrator to create the identity.
      withClass: Correct `identity`, or ask an administrator to create the identity.
    NamespaceNotAllowed: &namespace-not-allowed
      waits: user
      cause: The namespace is not allowed to use the DCSClusterIdentity of the cluster. The VMs keep running.
      cure: Ask an administrator to add the namespace to allowedNamespaces of the identity.
    CredentialsInvalid: &credentials-invalid
      waits: user
      cause: The site refuses the user or the password, or the Secret is incomplete.
      cure: Correct authUser and authKey in the site's Secret. For the installer's cluster, `basalt-install up` does that.
    LockedOut: &locked-out
      waits: user
      cause: The site has locked the user after wrong passwords.
      cure: Unlock the user in DCS, or wait until the lock ends. Then correct the password in the site's Secret.
    PasswordChangeRequired: &password-change
      waits: user
      cause: The site requires a new password for the user.
      cure: >-
        Log in to DCS as this user, and change the password. Then write the new password to authKey of the site's
        Secret.
    SiteNotFound: &site-not-found
      waits: user
      cause: The DCS endpoint does not know the configured site.
      cure: Correct spec.site of the DCSCluster, or the key `site` in the Secret with the credentials.
      withClass: Correct the key site in the Secret that `credentialsSecret` names.
    SiteNotNormal:
      waits: site
      cause: The site reports a fault.
      cure: Repair the site in DCS.
    SiteBusy: &site-busy {waits: time, cause: The site is busy. The provider retries the call.}
    SiteRefused: &site-refused
      waits: site
      cause: The site refuses a call until its administrator acts.
      cure: Do in DCS what the message advises. The provider retries the call.
    UnexpectedResponse: &unexpected
      waits: site
      cause: The site refused a step with an unknown error, or accepted it without effect.
      cure: >-
        If it lasts, look up the step of the message on the page "Real sites" of the manual, which has other ways.
        `kubectl basalt site check --create` tries the steps without a cluster.
    SiteThrottled: &site-throttled
      waits: time
      cause: The site limits the number of calls. The provider retries the call.
    SiteUnreachable: &site-unreachable
      waits: site
      cause: The site does not answer.
      cure: Check the endpoint in the site's Secret, the network to that endpoint, and the site's manager (VRM).
  ControlPlaneHAReady:
    ControlPlaneHAReady: The control plane VMs run on different hosts.
    ControlPlaneHAPending:
      waits: others
      cause: The DCS rule that keeps the control plane VMs on different hosts does not apply yet.
    ControlPlaneHAFailed:
      waits: user
      cause: The provider cannot set the DCS rule that keeps the control plane VMs on different hosts.
      cure: >-
        Correct what the message names. If the VMs may share a host, set spec.controlPlaneHA.enabled of the DCSCluster
        to false.
      withClass: Correct what the message names. If the VMs may share a host, set `controlPlaneHA` to false.
  VolumesReady:
    VolumesReady: No volume for a pod waits. The message names volumes that no PersistentVolume uses.
    VolumesUnknown:
      waits: others
      cause: The provider cannot read the claims of the workload cluster, or their volumes at the site.
    VolumesWaiting:
      waits: user
      cause: At least one volume for a pod cannot be created, attached, expanded or deleted.
      cure: Follow the message. In the workload cluster, the Events of each claim have its cause too.
  WorkerAntiAffinityReady:
    WorkerAntiAffinityReady: Workers with the anti-affinity annotation run on different hosts.
    WorkerAntiAffinityPending:
      waits: others
      cause: The DCS rules that keep workers on different hosts do not apply yet.
    WorkerAntiAffinityFailed:
      waits: user
      cause: The provider cannot set a DCS rule that keeps workers on different hosts.
      cure: Correct what the message names, or remove the anti-affinity annotation from the MachineDeployment's template.
      withClass: >-
        Correct what the message names, or remove the anti-affinity annotation from metadata of the group in the
        cluster's file.
  FailureDomainsReady:
    FailureDomainsReady: All failure domains are usable.
    ComputeClusterNotFound:
      waits: user
      cause: The site has no compute cluster with the name of a failure domain.
      cure: Correct the name in spec.failureDomains of the DCSCluster, or remove that failure domain.
      withClass: Correct the name in `failureDomains`, or remove that item.
    NotAllowedByIdentity: &not-allowed
      waits: user
      cause: A setting is beyond the limits of the DCSClusterIdentity.
      cure: >-
        Ask an administrator to raise the limit, or change the setting. If you change the DCSMachineTemplate, also
        delete the Machine, because only new Machines read the template.
      withClass: >-
        Ask an administrator to raise the limit, or change the setting in `placement`, `size`, `disks`, `extraDisks`,
        `versions`, `failureDomains` or the pool.
      destroys: machine
    NoUsableHosts:
      waits: site
      cause: No host of a failure domain can run VMs.
      cure: >-
        Repair the hosts or end their maintenance mode. Or remove the failure domain from spec.failureDomains of the
        DCSCluster.
      withClass: Repair the hosts or end their maintenance mode. Or remove the item from `failureDomains`.
    SiteError:
      waits: site
      cause: The compute clusters of the site cannot be read.
      cure: Check whether the site responds.
  Ready:
    WaitingForCluster:
      waits: user
      minutes: 2
      cause: No Cluster owns the DCSCluster.
      cure: Create a Cluster whose infrastructureRef names this DCSCluster.
    Provisioning: {waits: time, cause: The provider is connecting to the site.}
    InUse:
      waits: user
      cause: The DCSCluster was deleted, but its Cluster was not. The DCSCluster still works for its machines.
      cure: >-
        To keep the cluster, remove the finalizer of the DCSCluster and apply its manifest again. To delete the cluster
        with all its VMs, delete the Cluster.
      destroys: other
    Deleting: {waits: others, cause: 'The DCSCluster is deleted after its machines, volumes and rules.'}

DCSMachine:
  IPSlotClaimed:
    Claimed: The machine has an entry or an address of its pool.
    PoolNotFound:
      waits: user
      cause: The DCSIpHostnamePool of the machine does not exist.
      cure: >-
        Create the pool. Or correct ipHostPoolRef of the DCSMachineTemplate, and delete the Machine to apply the change.
      withClass: Add the pool to the cluster's file, or name another one in `pool`.
      destroys: machine
    PoolDeleting:
      waits: user
      cause: The DCSIpHostnamePool of the machine is being deleted, and has no other machines or volumes.
      cure: >-
        Wait until the pool is deleted, and apply its manifest again. Or name another pool in the DCSMachineTemplate,
        and delete the Machine to apply the change.
      withClass: Wait until the pool is deleted, and apply the cluster's file again. Or name another pool in `pool`.
      destroys: machine
    IPPoolExhausted:
      waits: user
      cause: All entries of the pool are in use, or have volumes of other clusters.
      cure: Add entries with unused addresses to the DCSIpHostnamePool.
    WaitingForReleaseDelay:
      waits: time
      cause: The next entry of the pool becomes free when releaseDelaySeconds have passed.
    IPAMNotInstalled:
      waits: user
      cause: The management cluster lacks the CRDs with which Cluster API requests addresses from IPAM providers.
      cure: Install core Cluster API with all its CRDs.
    WaitingForIPAddress:
      waits: user
      minutes: 2
      cause: The IPAM provider has not assigned an address to the machine.
      cure: Check that the IPAM provider runs, and that the pool in ipHostPoolRef exists.
      withClass: Check that the IPAM provider runs, and that its pool in `pool` exists.
    IPAddressClaimFailed:
      waits: user
      cause: The IPAM provider cannot assign an address.
      cure: Correct the pool as the message describes.
    IPAddressClaimConflict:
      waits: user
      cause: An IPAddressClaim of another component has the name of the machine.
      cure: Delete that IPAddressClaim, so that the provider can create its own claim.
      destroys: other
    IPAddressClaimDeleted:
      waits: user
      cause: The IPAddressClaim of the machine was deleted, so another machine could get the same address.
      cure: Delete the Machine to replace it.
      destroys: machine
      safeCure: Exclude the machine's address from its pool, so that no other machine gets it.
    IPAddressChanged:
      waits: user
      cause: The IPAddressClaim and the VM of the machine have different addresses, for example after a restore.
      cure: Delete the Machine to replace it.
      destroys: machine
      safeCure: Exclude the VM's address from its pool, so that no other machine gets it.
    IPAddressNotSupported:
      waits: user
      cause: The IPAM provider assigned an address that nodes do not support.
      cure: Name a pool with IPv4 addresses in the DCSMachineTemplate, and delete the Machine to apply the change.
      withClass: Name a pool with IPv4 addresses in `pool`.
      destroys: machine
    WaitingForIPAddressRelease:
      waits: user
      minutes: 2
      cause: The VM is deleted, and the IPAM provider has not released its address.
      cure: Check that the IPAM provider runs.
    DuplicateIP:
      waits: user
      cause: Two machines use the same IP address.
      cure: Delete one of the two Machines.
      destroys: machine
      safeCure: Find out which of the two machines got the address last.
    AddressUnknown:
      waits: user
      cause: The IP address of a VM is unknown, so another machine could get the same address.
      cure: >-
        Start the guest tools in the VM, which report the address. Or set machineName of the VM's pool entry to the name
        of the VM.
  PersistentDisksReady:
    Attached: The persistent disks are attached to the VM.
    Creating: {waits: time, cause: Persistent disks are being created.}
    Attaching: {waits: time, cause: Persistent disks are being attached.}
    Detaching: {waits: time, cause: Persistent disks are being detached from the VM.}
    Deleting: {waits: time, cause: Persistent disks are being deleted.}
    WaitingForPool: {waits: time, cause: The pool has not reconciled the disks of the machine yet.}
    ClaimPending: {waits: time, cause: The pool is taking over a disk of the VM as a persistent disk.}
    EntryRemoved:
      waits: user
      cause: The entry of the machine was removed from the pool before its VM started.
      cure: Add the entry to the pool again, or delete the Machine.
      destroys: machine
    AttachedElsewhere: {waits: others, cause: A persistent disk is still attached to another VM.}
    DiskError: {waits: others, cause: A persistent disk has an error. The DCSIpHostnamePool has the details.}
    RecordUnreadable: &record
      waits: user
      cause: An annotation in which the provider records its work was changed and cannot be read.
      cure: Restore the annotation from a backup of the management cluster.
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
      cure: >-
        Restore the Secret from a backup, or from the file that the message names, which is on each control plane
        machine.
    EncryptionKeyChanged:
      waits: user
      cause: The encryption configuration for new machines lacks the key that the control plane uses.
      cure: >-
        Add that key to the configuration again. The key is in the file that the message names, on each control plane
        machine.
    BootstrapRenderError:
      waits: user
      cause: The provider cannot add the settings of the machine to its boot data.
      cure: >-
        Correct the KubeadmConfigTemplate or the KubeadmControlPlane as the message describes, and delete the Machine to
        apply the change.
      withClass: Correct `files`, `boot` or the entry of the pool, as the message describes.
      destroys: machine
    ClusterNotFound: &cluster-not-found
      waits: user
      cause: The Cluster of the machine does not exist.
      cure: Create the Cluster, or delete the machine.
      destroys: other
  VMProvisioned:
    Provisioned: The VM exists and runs.
    WaitingForOwner:
      waits: core
      minutes: 2
      cause: No Machine owns the DCSMachine yet.
      cure: If no Machine refers to the DCSMachine, delete the DCSMachine.
      destroys: other
    ClusterNotFound: *cluster-not-found
    DCSClusterNotFound: &infrastructure-not-found
      waits: user
      cause: The DCSCluster of the machine does not exist.
      cure: Create the DCSCluster, or correct infrastructureRef of the Cluster.
      withClass: Apply the file of the class in this namespace again. Cluster API then creates the DCSCluster.
    WaitingForClusterInfrastructure: {waits: others, cause: The DCSCluster is not ready.}
    WaitingForBootstrapData: {waits: others, cause: The bootstrap provider has not created the boot data.}
    QuotaExceeded: &quota
      waits: user
      cause: The clusters of the DCSClusterIdentity have reached one of its totals.
      cure: Scale down, or ask an administrator to raise limits.total of the identity.
    CreationCancelled: {waits: others, cause: The Machine was deleted before its VM was created.}
    WaitingForDeployPermit: {waits: others, cause: The VM waits in a queue while the site creates other VMs.}
    Creating: {waits: time, cause: The VM is being created.}
    Moving: {waits: time, cause: The VM is being moved into its folder.}
    GrowingDisk: {waits: time, cause: A disk of the VM is being expanded.}
    AttachingMedia: {waits: time, cause: The boot medium is being attached.}
    Starting: {waits: time, cause: The VM is being started.}
    Deleting: {waits: time, cause: The VM is being deleted.}
    DeletingSpareVM: {waits: time, cause: A duplicate VM of the machine is being deleted.}
    DiskMissing: {waits: time, cause: The site does not list all disks of the new VM yet.}
    VMMidTransition: {waits: time, cause: The VM is changing its state at the site.}
    PlacementStalled:
      waits: site
      cause: The task that creates the VM makes no progress.
      cure: Check the task in DCS, and cancel the task if it hangs. The provider then creates the VM again.
    TaskFailed: &task-failed
      waits: site
      cause: A task of the site failed. The provider retries the task.
      cure: Correct what the message reports. The page "Real sites" of the manual has other ways for each step.
    CreateFailed:
      waits: site
      cause: The site could not create the VM. The provider tries again.
      cure: Correct what the message reports. The page "Real sites" of the manual has other ways for each step.
    DiskTooSmall:
      waits: site
      cause: The site did not expand a disk of the VM.
      cure: Expand the disk in DCS, or delete the Machine.
      destroys: machine
    DuplicateVM:
      waits: user
      cause: Several VMs of the machine are running.
      cure: In DCS, keep one of these VMs and delete the others.
      destroys: machine
      safeCure: In DCS, find the VM whose Node has joined, and keep it running.
    AddressesContradict:
      waits: user
      cause: Two addresses or address ranges of the machine and its cluster conflict, so no VM is created.
      cure: >-
        If the pool is wrong, correct the pool; with an IPAM provider, also delete the Machine. If the cluster's ranges
        or endpoint are wrong, create the cluster again. If your network allows these settings, annotate the DCSCluster
        with infrastructure.cluster.x-k8s.io/accept-addresses=true.
      destroys: machine
    IPConflict:
      waits: user
      cause: Another VM, machine or load balancer already has the IP address.
      cure: >-
        Remove or change the address in the pool or in serviceAddresses. Or ask the owner of what the message names to
        free the address.
    Restarting: {waits: time, minutes: 10, cause: 'The VM is being restarted, because its Machine is unhealthy.'}
    VMStopped:
      waits: user
      cause: The VM stopped before it was ready.
      cure: Start the VM in DCS, or delete the Machine.
      destroys: machine
      safeCure: Start the VM in DCS.
    VMNotRunning:
      waits: user
      cause: The VM does not run.
      cure: Start the VM in DCS, or delete the Machine to replace it.
      destroys: machine
      safeCure: Start the VM in DCS.
    VMStateUnknown:
      waits: site
      cause: The site does not know whether the VM runs.
      cure: Check the host of the VM in DCS. If it has failed, follow the runbook "Failed host or datastore".
    VMNotFound:
      waits: user
      cause: The VM was deleted at the site.
      cure: Delete the Machine to replace it.
      destroys: machine
      safeCure: Check in DCS which control plane VMs exist, and start those that are stopped.
    VMLossUnconfirmed:
      waits: site
      cause: The manager of the site does not find VMs that may still exist.
      cure: Check the site's manager (VRM). Only if the VM is really lost, follow the runbook "Unconfirmed loss".
    VMOfAnother:
      waits: user
      cause: The DCSMachine is a copy. Its VM belongs to another DCSMachine.
      cure: Delete the copied DCSMachine. The deletion changes nothing at the site.
      destroys: other
    VMClaimDisputed: &claim-disputed
      waits: user
      cause: Two DCSMachines claim a VM whose description names no owner, so the provider does not change the VM.
      cure: Search all namespaces for the DCSMachines with this spec.vmUrn, and delete the wrong DCSMachine.
      destroys: other
    AmbiguousName:
      waits: user
      cause: A name in the DCSMachineTemplate matches several objects of the site.
      cure: >-
        Make the name unique in DCS. Or use another name in the DCSMachineTemplate, and delete the Machine to apply the
        change.
      withClass: Make the name unique in DCS, or use another name in `placement` or `versions`.
      destroys: machine
    VMTemplateNotFound:
      waits: user
      cause: The site does not have the VM template.
      cure: >-
        Create the VM template in DCS. Or correct vmTemplateName of the DCSMachineTemplate, and delete the Machine to
        apply the change.
      withClass: >-
        Create the VM template in DCS, or correct `versions[].vmTemplate`. To give up an upgrade, follow the runbook
        "Upgrade that cannot start".
      destroys: machine
    VMTemplateWithoutCDROM:
      waits: user
      cause: The VM template has no CD-ROM drive, from which a VM reads its boot data.
      cure: Add a CD-ROM drive to the VM template in DCS, or import a VM template that has a drive.
    ComputeClusterNotFound:
      waits: user
      cause: The site does not have the compute cluster.
      cure: >-
        Correct the name of the compute cluster in the DCSMachineTemplate or in the failure domain of the Machine's
        owner, and delete the Machine to apply the change.
      withClass: >-
        Correct `placement.computeCluster`, `failureDomains`, or failureDomain of the group in the cluster's file.
      destroys: machine
    FolderNotFound:
      waits: user
      cause: The site does not have the folder.
      cure: >-
        Create the folder in DCS. Or correct the name of the folder in the DCSMachineTemplate, and delete the Machine to
        apply the change.
      withClass: Create the folder in DCS, or correct `placement.folder`.
      destroys: machine
    SwitchNotFound:
      waits: user
      cause: The site does not have the distributed switch.
      cure: >-
        Correct the name in the pool. If the name comes from the DCSMachineTemplate, correct the template, and delete
        the Machine to apply the change.
      withClass: Correct `placement.switch` or `placement.portGroup`, or the name in the entry of the pool.
      destroys: machine
    PortGroupNotFound:
      waits: user
      cause: The site does not have the port group.
      cure: >-
        Correct the name in the pool. If the name comes from the DCSMachineTemplate, correct the template, and delete
        the Machine to apply the change.
      withClass: Correct `placement.switch` or `placement.portGroup`, or the name in the entry of the pool.
      destroys: machine
    DatastoreNotFound:
      waits: user
      cause: The site does not have the datastore.
      cure: Correct the name of the datastore in the DCSMachineTemplate, and delete the Machine to apply the change.
      withClass: Correct the name of the datastore in `placement` or `extraDisks`.
      destroys: machine
    SystemDiskTooSmall:
      waits: user
      cause: The requested system disk is smaller than the disk of the VM template.
      cure: >-
        In the DCSMachineTemplate, increase `quantity` of the system disk, or set 0 for the size of the VM template.
        Then delete the Machine to apply the change.
      withClass: Increase `disks.systemGB`, or set 0 for the size of the VM template.
      destroys: machine
    RecordUnreadable: *record
  GuestBooted:
    Joined: The node has joined the cluster.
    BootFailed:
      waits: user
      cause: The operating system of the VM reports a failure during its boot.
      cure: >-
        Read the error in the message. Correct the kubeadm configuration, the disks or the VM template, and delete the
        Machine to apply the change. If the VM has only lost power while kubeadm ran, there is nothing to correct.
      withClass: >-
        Read the error in the message, and correct its cause in the cluster's file, such as `versions`, `files`,
        `preKubeadmCommands` or `kubeletArguments`. If the VM has only lost power while kubeadm ran, delete the Machine.
      destroys: machine
    NodeNotJoined:
      waits: user
      cause: The VM runs, but its node has not joined the cluster.
      cure: >-
        Read the console of the VM in DCS. Check that the VM can reach the control plane endpoint from its port group.
        If a Node already has its name, follow the runbook "Stale Node".
  CDROMDetached:
    Detached: The boot medium is detached.
    WaitingForNode: {waits: others, cause: The boot medium remains attached until the node has joined.}
    Detaching: {waits: time, cause: The boot medium is being detached.}
    DetachingMedia: {waits: time, cause: The boot medium is being detached.}
  BootMediumDeleted:
    BootMediumRemains:
      waits: user
      cause: The provider could not find the boot medium to delete it. The file contains secrets, and may still exist.
      cure: In DCS, delete the file that the message names. The condition remains until the Machine is replaced.
      destroys: other
  VMOwned:
    VMClaimDisputed: *claim-disputed
    TakeoverNotAllowed: &takeover-not-allowed
      waits: user
      cause: >-
        A VM or volume names no owner at the site, and the cluster's DCSClusterIdentity does not allow taking it over.
      cure: If it belongs to the cluster, ask an administrator to add its URN to allowTakeoverOf of the identity.
    ManagementClusterDisputed: &management-disputed
      waits: user
      cause: Two management clusters claim the same VMs, so neither changes these VMs or their volumes.
      cure: Choose which management cluster keeps the VMs, as the runbook "Two management clusters" describes.
    OtherManagementClusterChosen:
      waits: user
      cause: Another management cluster was chosen for the VMs, so this management cluster does not change them.
      cure: >-
        Set the annotation leave-to of the DCSCluster as the message describes. Then delete the Cluster in this
        management cluster.
      destroys: other
    LeftToOtherManagementCluster:
      waits: user
      cause: The annotation leave-to of the DCSCluster leaves the VMs to another management cluster.
      cure: Delete the Cluster in this management cluster. The deletion changes nothing at the site.
      destroys: other
  NetworkUpToDate:
    AddressDiffers:
      waits: user
      cause: The VM reports an IP address that differs from the address assigned to the machine.
      cure: Restore the assigned address inside the VM, or delete the Machine to replace it.
      destroys: machine
      safeCure: Restore the assigned address inside the VM.
    EntryChanged:
      waits: user
      cause: The pool entry was changed after the VM was created.
      cure: Undo the change of the pool entry, or delete the Machine to get a VM with the new settings.
      destroys: machine
      safeCure: Undo the change of the pool entry.
    EntryRemoved:
      waits: user
      cause: The address of the VM was removed from the pool.
      cure: Add the entry to the pool again, or delete the Machine.
      destroys: machine
      safeCure: Add the entry to the pool again.
  VMStopPending:
    Stopped: The VM is stopped.
    InUse:
      waits: user
      cause: The DCSMachine was deleted, but its Machine was not. The VM keeps running.
      cure: Drain the Node, and delete the Machine to replace it.
      destroys: machine
      safeCure: Leave the Machine as it is, which keeps its VM running.
    DrainSkipped:
      waits: user
      cause: The DCSMachine was deleted before its Machine, so Cluster API has not drained the Node. The VM keeps running.
      cure: Drain the Node, then set the annotation machine.cluster.x-k8s.io/exclude-node-draining on the Machine.
    WaitingForDrain:
      waits: others
      cause: The VM runs until its Node is drained and the deletion hooks of its Machine have ended.
    AssumedOff:
      waits: site
      cause: The VM is assumed to be off. Its address and volumes stay reserved, so its replacement needs another entry.
      cure: >-
        Repair the host of the VM. Or detach its persistent disks and volumes for pods in DCS, and only then remove the VM
        there, because DCS deletes attached volumes with it. The provider then completes the deletion.
      destroys: other
    WaitingForStop: {waits: time, cause: The VM is shutting down.}
    ForcedStop: {waits: time, cause: 'The VM did not shut down, so it is being powered off.'}
    VMMidTransition:
      waits: site
      cause: The VM remains in a state in which it cannot be stopped.
      cure: Check the tasks of the VM in DCS. If the VM is in the recycle bin, delete the VM there.
      destroys: other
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
    SiteRefused: *site-refused
    UnexpectedResponse: *unexpected
    SiteThrottled: *site-throttled
    SiteUnreachable: *site-unreachable
    VMNameConflict:
      waits: user
      cause: Another VM at the site already has the name that the machine needs.
      cure: Change machineName of the pool entry, or ask the owner of that VM to rename it.
    DiskNotSupported:
      waits: user
      cause: The datastore does not support the provisioning type of a disk, such as thin or thick.
      cure: >-
        Change `provisioning` or the datastore of the disk in the DCSMachineTemplate, and delete the Machine to apply
        the change.
      withClass: Change `placement.provisioning`, or the datastore in `placement` or `extraDisks`.
      destroys: machine
    WaitingForFinalizers:
      waits: user
      cause: Another controller must remove its finalizer before the machine is deleted.
      cure: >-
        If that controller is not installed, check in DCS that the VM does not exist. Then remove that controller's
        finalizer from the DCSMachine.
    HostUploadUnreachable:
      waits: user
      cause: The provider cannot reach the DCS host to which it must upload the boot medium.
      cure: >-
        Allow connections from the management cluster to port 8443 of the hosts. If they refuse the upload, set
        mediaShare in the credentials Secret.
    MediaShareUnreachable:
      waits: user
      cause: The server of the share for boot media does not respond.
      cure: >-
        Bring back the server that mediaShare in the credentials Secret names, or its route from the nodes of the DCS
        provider. Do not delete the provider's pods meanwhile, because new ones cannot start without the share.
    DatastoreNotUploadable:
      waits: user
      cause: The datastore does not accept files, so the boot medium cannot be uploaded.
      cure: >-
        Set cdRomDatastoreName of the DCSMachineTemplate to another datastore, and delete the Machine to apply the
        change.
      withClass: Set `placement.isoDatastore` to another datastore.
      destroys: machine
    NotFound: &not-found
      waits: user
      cause: The site does not have an object that is needed.
      cure: Create the object that the message names in DCS, or correct its name in the spec.
      withClass: Create the object that the message names in DCS, or correct its name in `placement` or the pool.
    Ambiguous:
      waits: user
      cause: Several objects of the site have the same name.
      cure: Rename these objects in DCS, so that the name is unique.
    Conflict: &conflict {waits: time, cause: Another task of the site uses the object. The provider retries the call.}
    InsufficientCapacity: &capacity
      waits: site
      cause: The site does not have enough free space, memory or CPU.
      cure: >-
        Free capacity at the site. Or select another datastore or compute cluster, and delete the Machine to apply the
        change.
      withClass: Free capacity at the site, or select another datastore or compute cluster in `placement`.
      destroys: machine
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
      cause: >-
        The site did not report the result of a call. The provider checks the result, and retries the call if needed.

DCSMachineTemplate:
  CanCreateMachine:
    Accepted: The site has what a new VM needs, and the identity allows it.
    LoginRefused: {waits: others, cause: The DCSCluster cannot log in to the site.}
    Undecided: {waits: others, cause: 'The site gave no certain answer, or refuses only some machines of the template.'}
    NotAllowedByIdentity: *not-allowed
    NotFound: *not-found
    Invalid: *invalid

DCSRemediation:
  Remediating:
    Restarting: {waits: time, minutes: 10, cause: 'The VM is being restarted, because its Machine is unhealthy.'}
    WaitingForNode:
      waits: time
      minutes: 10
      cause: The VM was restarted. The provider waits for the Machine to become healthy.
    MachineHealthy: The Machine is healthy.
    MachineDeleting: {waits: others, cause: The Machine is being deleted.}
    MachineNotFound:
      waits: user
      cause: No Machine has the name of the DCSRemediation.
      cure: Delete the DCSRemediation. Only a MachineHealthCheck should create DCSRemediations.
      destroys: other
    ControlPlaneMachine: &replaced
      waits: others
      cause: The Machine is replaced without a restart of its VM. The message gives the reason.
    NodeNotJoined: *replaced
    DCSMachineNotFound: *replaced
    DCSMachinePaused: *replaced
    VMNotFound: *replaced
    RetryLimitReached: {waits: others, cause: 'Restarting the VM did not help, so the Machine is replaced.'}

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
      cause: The pool was deleted while a cluster uses it. The pool still works for its machines and volumes.
      cure: >-
        Roll the machines out to another pool, or delete their Cluster. Then do what the message describes. Do not
        remove the finalizer, because the pool records which addresses and volumes are in use.
      destroys: other
  # First word of lastError of a disk, which DiskErrors quotes.
  lastError:
    AttachedElsewhere:
      waits: user
      cause: A volume is attached to a VM that does not belong to its machine.
      cure: Detach the volume from that VM in DCS.
    VolumeLost:
      waits: user
      cause: A volume was deleted at the site, with its data.
      cure: >-
        Restore the volume if you have a backup. Then set the pool's annotation recreate-volumes to the lost volume's
        URN. Without a restored volume, you get an empty volume. See the runbook "Lost volume".
      destroys: other
    VolumeOfAnother:
      waits: user
      cause: >-
        The volume that the pool has recorded for a disk, or a volume with the same name, belongs to another pool or
        cluster.
      cure: >-
        Use a new pool with another name, and delete this pool. If only the names are the same, you can rename the other
        volume in DCS instead.
      destroys: other
    VolumeClaimDisputed:
      waits: user
      cause: Two pools claim a volume that names no owner at the site, so the volume is neither attached nor deleted.
      cure: Search all namespaces for the pools that list the URN of the volume, and delete the wrong pool.
      destroys: other
    VolumeLossUnconfirmed:
      waits: site
      cause: The site finds neither this volume nor any other volume, so its answer may be wrong.
      cure: Check the site's manager (VRM). Only if the volume is really lost, follow the runbook "Unconfirmed loss".
    TakeoverNotAllowed: *takeover-not-allowed
    ManagementClusterDisputed: *management-disputed
    TaskFailed: *task-failed
    QuotaExceeded: *quota
    ClusterNotFound: *cluster-not-found
    DCSClusterNotFound: *infrastructure-not-found
    DuplicateVolume:
      waits: user
      cause: Two volumes have the name of the disk.
      cure: In DCS, rename the volume that does not belong to the pool.
    SequenceOutOfRange:
      waits: user
      cause: The position of the persistent disk (its sequence number) is outside the range of its bus.
      cure: >-
        Use a DCSMachineTemplate with fewer data disks, or replace the pool entry with an entry whose disk has a lower
        slot.
      withClass: Use fewer `disks` or `extraDisks`, or replace the pool entry with an entry whose disk has a lower slot.
    SequenceTaken:
      waits: user
      cause: Another disk of the VM is at the position (sequence number) that the persistent disk needs.
      cure: Detach the other disk in DCS.
    ClaimFailed:
      waits: user
      cause: The VM was deleted with its disk before the pool could take over that disk as a persistent disk.
      cure: Delete the Machine. Its replacement gets an empty volume.
      destroys: machine
    ClaimMismatch:
      waits: user
      cause: >-
        The pool cannot take over a disk of the VM, because the disk differs from the persistent disk in the pool's
        spec.
      cure: Correct the pool as the message describes.
    PropertiesNotTaken:
      waits: site
      cause: The site accepted the request to make a volume independent and persistent, but did not apply it.
      cure: In DCS, make the volume independent and persistent.
    CredentialsMissing: *credentials-missing
    CredentialsInvalid: *credentials-invalid
    LockedOut: *locked-out
    SiteBusy: *site-busy
    SiteRefused: *site-refused
    UnexpectedResponse: *unexpected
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
      cure: >-
        Repair the host, or let DCS restart the VMs on other hosts. If the host stays off, replace its Machines as the
        runbook "Failed host or datastore" describes.
      destroys: machine
      safeCure: Repair the host, or let DCS restart the VMs on other hosts.
    ComputeCluster:
      waits: site
      cause: No host of compute cluster NAME can run VMs.
      cure: Repair the hosts of the compute cluster, or end their maintenance mode.
    Datastore:
      waits: site
      cause: Datastore NAME cannot be used.
      cure: >-
        Repair the datastore or its connection to the hosts. Do not delete the Machines that have disks on this
        datastore.
    Manager: *site-unreachable

# Not a kind: half of the members of etcd or more have no VM that is known to run.
Etcd:
  quorum:
    Lost:
      waits: user
      cause: etcd has lost its quorum, because too few control plane VMs run.
      cure: Run `kubectl basalt restore CLUSTER --repair`. Do not delete Machines.
      destroys: members
      safeCure: >-
        Start the VMs in DCS. If one no longer boots, follow the runbook "Lost etcd quorum". Do not delete Machines.
    Doubtful:
      waits: site
      cause: The cluster does not answer, and the site does not know whether enough control plane VMs run.
      cure: >-
        Check the hosts of the VMs in DCS. If they stay off, follow the runbook "Lost etcd quorum". Do not delete
        Machines.
    AllLost:
      waits: user
      cause: etcd has lost its quorum, because no control plane VM runs.
      cure: Run `kubectl basalt restore CLUSTER --snapshot latest`. Do not delete Machines.
      destroys: data
      safeCure: >-
        Start the VMs in DCS. If one no longer boots, follow the runbook "Lost etcd quorum". Do not delete Machines.

KubeadmConfig:
  DataSecretAvailable:
    Available: The boot data exists.
    NotAvailable:
      waits: others
      cause: The boot data does not exist yet. The v1beta1 conditions of the KubeadmConfig have the exact reason.
    WaitingForClusterInfrastructure: {waits: others, cause: The infrastructure of the cluster is not provisioned.}
    WaitingForControlPlaneAvailable:
      waits: others
      cause: The first control plane machine has not initialized the cluster.
    DataSecretGenerationFailed:
      waits: user
      cause: The boot data cannot be created.
      cure: Correct what the message names. The provider then tries again.
    BootstrapTokenNotUsable:
      waits: user
      cause: The bootstrap token in the boot data was deleted or has expired.
      cure: Delete the Machine. Its replacement gets a new token.
      destroys: machine
  CertificatesAvailable:
    Available: The certificates of the cluster exist.
    InternalError:
      waits: others
      cause: >-
        The certificates of the cluster are not available. The v1beta1 conditions of the KubeadmConfig have the exact
        reason.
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
      cure: Read the message and the log of the controller. The controller retries the step.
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
          cause: An etcd member or a Node has no Machine. Its machine is still joining, or was deleted.
          cure: >-
            If the Node of a deleted machine remains, delete that Node. The provider removes the etcd member when the
            other members have a quorum.
          destroys: other
        Failed to get etcd members: &etcd-unreachable
          waits: user
          minutes: 2
          cause: The provider cannot reach etcd through the API server.
          cure: >-
            Test the connection with `kubectl port-forward` to port 2379 of an etcd pod. Gateways must forward
            WebSockets or SPDY, the API servers must reach the kubelets, and etcd must trust the CA in the Secret
            CLUSTER-etcd.
        until a successor has the data of etcd:
          waits: time
          cause: All control plane Machines were deleted. They are replaced one at a time.
        kept with the data of etcd, because: &kept
          first: true
          waits: user
          cause: The deleted control plane Machines have the only copy of etcd's data, and can get no successor.
          cure: >-
            Correct the cause in the message. The provider then replaces the Machines. Only to give up all data of the
            cluster, remove the annotation that the message names.
          destroys: other
        to join before a Machine is deleted:
          waits: time
          minutes: 15
          cause: A deletion waits up to ten minutes for a machine that may still join etcd.
    HealthUnknown:
      waits: others
      cause: The health of the members in the message is unknown.
      messages:
        Failed to get etcd members: *etcd-unreachable
        kept with the data of etcd, because: *kept
    InspectionFailed: {waits: others, cause: The workload cluster cannot be read yet.}
    ConnectionDown: &connection-down
      waits: user
      minutes: 1
      cause: The API server of the workload cluster does not answer.
      cure: &unreachable-cure >-
        Check the control plane VMs, the load balancer, and the route to the control plane endpoint. If the VMs run and
        have a virtual address, follow the runbook "Lost virtual address".
      messages:
        kept with the data of etcd, because: *kept
  ControlPlaneComponentsHealthy: *control-plane-health
  Deleting:
    InUse:
      waits: user
      cause: >-
        The KubeadmControlPlane was deleted, but its Cluster was not. The Machines keep running, but are not replaced if
        they fail.
      cure: >-
        To keep the cluster, delete the KubeadmControlPlane again with --cascade=orphan, and apply its manifest again.
        To delete the cluster with all its VMs, delete the Cluster.
      destroys: other
    WaitingForWorkersDeletion: {waits: others, cause: The control plane is deleted after the workers.}
    WaitingForMachineDeletion: {waits: others, cause: The control plane Machines are being deleted.}
  Reconciling:
    Progressing:
      waits: others
      cause: The control plane does not have its desired state yet, so Flux and other tools wait.
  EtcdNearlyFull:
    NearlyFull:
      waits: user
      cause: etcd uses 80 % of its quota or more. At the quota, it refuses all writes.
      cure: >-
        Delete objects that you do not need; the runbook "Full etcd" shows what uses the space. The provider then frees
        it. A new Machine would not help.
      destroys: other
  CertificatesExpiring:
    Expiring:
      waits: user
      cause: A certificate expires soon, or cannot be read.
      cure: Renew or repair the certificate as the message describes.
  Rotating: &rotating
    InProgress: {waits: time, cause: Credentials are being rotated.}
    Blocked:
      first: true
      waits: user
      cause: A rotation of credentials cannot continue.
      cure: Solve the problem that the message names. The rotation then continues by itself.
    CredentialsWrong:
      first: true
      waits: user
      cause: No control plane Machine is created, because a new machine would get wrong credentials.
      cure: Correct the Secret as the message describes. The rotation then continues by itself.
    TargetReached:
      waits: user
      cause: A stage of a rotation is complete, and the old credentials are still valid.
      cure: Update your clients as the message describes. Then start the next stage with `kubectl basalt rotate`.
  Restoring:
    InProgress: {waits: time, minutes: 20, cause: An EtcdRestore is in progress.}
    Blocked:
      first: true
      waits: user
      cause: An EtcdRestore cannot continue.
      cure: >-
        Do what the message describes. You can also delete the EtcdRestore, but from the phase Fencing on, that can
        leave the cluster without a control plane.
      destroys: other
  ScalingUp: *scaling-up
  RollingOut:
    NotRollingOut: All Machines have the desired spec.
    RollingOut:
      <<: *rollout
      messages:
        no successor could start: *no-successor
        runs the only working keepalived:
          waits: others
          cause: A control plane Machine is kept until keepalived runs on another one.
        clusterConfiguration.etcd.local:
          waits: user
          cause: etcd must be upgraded before Kubernetes.
          cure: Upgrade etcd as the message describes.
          withClass: >-
            Follow the message in the file of the cluster, which has the tag in `versions[].etcd` and the arguments in
            `controlPlaneArguments.etcd`.
    WaitingForRolloutDecision: *rollout-decision
    RolloutBlocked: *rollout-blocked
    InternalError: *log

EtcdBackup:
  Ready:
    Ready: No snapshot is overdue, and expired snapshots are deleted.
    ClusterUnavailable: &no-cluster
      waits: user
      cause: The Cluster does not exist, is paused, or does not answer.
      cure: Correct spec.clusterName, or run `kubectl basalt why` to find the problem of the Cluster.
    InvalidSettings: &invalid-settings
      waits: user
      cause: The spec, or a Secret that the spec names, is invalid.
      cure: Correct what the message names.
    StoreFailed: &store-failed
      waits: user
      cause: The S3 server or folder for the backups refuses a request or does not answer.
      cure: Check what the message names.
    SnapshotFailed: &snapshot-failed
      waits: user
      cause: etcd has not delivered a snapshot, or the backup add-on cannot verify the snapshot.
      cure: >-
        Check that the etcd members are healthy, and that the pod of the backup add-on has enough memory and disk space.
    SnapshotUnusable: &snapshot-unusable
      waits: user
      cause: >-
        A file of the snapshot is missing or damaged, belongs to another cluster, has an unknown format, or needs
        another backup key.
      cure: >-
        If the message names a key, add that key to the Secret in keySecretName of the EtcdBackup. Otherwise choose
        another snapshot.
    SnapshotDefective:
      waits: user
      cause: The newest snapshot cannot be restored completely.
      cure: Correct the defect that the message names. Then run `kubectl basalt backup` to take a new snapshot.
    EncryptionKeyMissing:
      waits: user
      cause: A new control plane machine would not be able to decrypt the Secrets in the newest snapshot.
      cure: Follow the runbook "Lost encryption key".
    InternalError: *log
  ObjectsStored:
    Stored: The backup contains the current objects of the cluster.
    ClusterUnavailable: *no-cluster
    InvalidSettings: *invalid-settings
    StoreFailed: *store-failed
    InternalError: *log
  BackupCurrent:
    Current: The newest snapshot is younger than two intervals.
    Outdated:
      waits: others
      cause: The newest whole snapshot is older than two intervals. The condition Ready has the cause.
    NoSnapshot: {waits: others, cause: There is no snapshot. The condition Ready has the cause.}

EtcdRestore:
  Ready:
    ConfirmationRequired:
      waits: user
      cause: The plan of the restore waits for your confirmation.
      cure: Read status.plan of the EtcdRestore. To start the restore, copy status.plan.id to spec.confirm.
    InProgress: {waits: time, cause: The step in the message is in progress.}
    Blocked: {waits: user, cause: The restore cannot continue., cure: Do what the message describes.}
    Completed: The API server of the cluster works again.
    Aborted: The quorum returned before anything was changed.
  SnapshotReady:
    Ready: The backup add-on has completed the step in the message.
    InProgress: {waits: time, cause: The backup add-on is working on the step in the message.}
    ClusterUnavailable: *no-cluster
    InvalidSettings: *invalid-settings
    StoreFailed: *store-failed
    SnapshotFailed: *snapshot-failed
    SnapshotUnusable: *snapshot-unusable
    TransferFailed:
      waits: user
      cause: The new Machine has not accepted the data of the snapshot.
      cure: >-
        Read the console of the VM in DCS. To try again, delete the new Machine; the provider then creates another
        Machine.
      destroys: other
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
      cure: Read the log of the component on the machine, or delete the Machine to replace it.
      destroys: machine
      safeCure: >-
        Read the log of the component. If you cannot, restart the VM in DCS, unless the machine's certificates have
        expired.
    Failed: *pod-failed
    Deleting: {waits: others, cause: The Machine is being deleted.}
    InspectionFailed: {waits: others, cause: The workload cluster or the Node cannot be read.}
    ConnectionDown: {waits: others, cause: The API server of the workload cluster does not answer.}
  ControllerManagerPodHealthy: *pod
  SchedulerPodHealthy: *pod
  EtcdPodHealthy: *pod
  KeepalivedPodHealthy:
    Running: The Pod runs.
    Provisioning: &keepalived
      waits: user
      minutes: 2
      cause: keepalived does not run on a control plane machine, which therefore cannot take over the virtual address.
      cure: >-
        Describe the Pod keepalived-NODE in the namespace kube-system, and read its log. If its image is missing, push
        the image to the registry. Otherwise delete the Machine to replace it, one at a time.
      destroys: machine
      safeCure: >-
        Describe the Pod keepalived-NODE in the namespace kube-system, and read its log. If its image is missing, push
        the image to the registry.
    DoesNotExist: *keepalived
    Failed: *keepalived
    Deleting: {waits: others, cause: The Machine is being deleted.}
    InspectionFailed: {waits: others, cause: The workload cluster or the Node cannot be read.}
  EtcdMemberHealthy:
    Healthy: The etcd member is healthy.
    NotHealthy:
      waits: workload
      minutes: 5
      cause: The etcd member of the machine is not healthy.
      cure: Read the message. If the etcd member does not recover, delete the Machine to replace it.
      destroys: machine
      safeCure: Read the message, and the log of the Pod etcd-NODE in the namespace kube-system.
      messages:
        NOSPACE:
          first: true
          waits: user
          cause: etcd has reached its quota, and refuses all writes.
          cure: Follow the runbook "Full etcd". A new Machine would not help.
        from learner to voter: {waits: time, cause: The new etcd member is copying the data.}
        doesn't have an etcd member:
          first: true
          waits: user
          minutes: 5
          cause: etcd has no member for the Machine. Its member was removed, or has not joined.
          cure: Delete the Machine to replace it. If it was being deleted before a move or restore, that deletion was lost.
          destroys: machine
          safeCure: Repair the other control plane Machines first.
    HealthUnknown: {waits: others, cause: The etcd member has no pod that is known to be ready.}
    Deleting: {waits: others, cause: The Machine is being deleted.}
    InspectionFailed: {waits: others, cause: The workload cluster or the Node cannot be read.}
    ConnectionDown: {waits: others, cause: The API server of the workload cluster does not answer.}
  NodeKubeadmLabelsAndTaintsSet:
    Set: The Node has the label and the taint of the control plane.
    NotSet:
      waits: user
      minutes: 5
      cause: kubeadm has not marked the Node as a part of the control plane, which is its last change.
      cure: >-
        If kubeadm has failed, or the VM has lost power meanwhile, delete the Machine to replace it.
        If somebody has removed the label or the taint in the message, add it again.
      destroys: machine
      safeCure: Give the Node the label and the taint in the message.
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
        Node has kubelet: &other-kubelet
          waits: user
          minutes: 5
          cause: The Kubernetes version in the VM template differs from the version of the Machine.
          cure: >-
            Create a DCSMachineTemplate whose VM template has the desired version, and set it in the Machine's
            MachineDeployment or control plane.
          withClass: Name a VM template with the desired version in `versions[].vmTemplate`.
        Node.status.nodeInfo.kubeletVersion: *other-kubelet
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
      cause: The unhealthy Machine is not replaced, because its deletion could destroy the cluster.
      cure: Repair this machine, or the other machine that the message names.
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
      cure: Read the conditions of the Node. The Machine is replaced when its control plane or MachineSet permits that.
    UnhealthyMachine: *unhealthy
    NodeDeleted: &node-deleted
      waits: user
      cause: The Node was deleted while its Machine exists.
      cure: Delete the Machine to replace it, or restart its kubelet.
      destroys: machine
      safeCure: >-
        Restart the VM in DCS, so that its kubelet registers again. Then give the Node the label
        node-role.kubernetes.io/control-plane, and a taint with that key and the effect NoSchedule.
    NodeStartupTimeout:
      waits: user
      cause: The Machine did not become a Node within the time limit of the MachineHealthCheck.
      cure: >-
        Read the conditions of the DCSMachine. If the site needs more time, increase nodeStartupTimeoutSeconds of the
        MachineHealthCheck.
      withClass: >-
        Read the conditions of the DCSMachine. If the site needs more time, set
        healthCheck.checks.nodeStartupTimeoutSeconds of the group in the cluster's file.
    HasRemediateAnnotation: {waits: time, cause: A user requested the replacement of the Machine.}
  InfrastructureReady:
    Ready: The infrastructure is ready.
    "*": {waits: others, cause: The infrastructure object reports this reason.}
    Provisioned: The infrastructure is provisioned.
    NotReady: {waits: others, cause: The infrastructure object is not ready.}
    NotProvisioned: {waits: others, cause: The infrastructure object is not provisioned.}
    CreationCancelled: {waits: others, cause: The Machine was deleted before it had a VM.}
    ObjectDoesNotExist: &object-missing
      waits: user
      cause: An object that the spec refers to does not exist.
      cure: Create the missing object, or correct the reference.
    ObjectDeleted:
      waits: user
      cause: The infrastructure object was deleted while its Machine exists.
      cure: Delete the Machine to replace it.
      destroys: machine
      safeCure: Check in DCS whether the VM still runs.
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
      cure: >-
        Read the conditions of the Node. A new Node is ready when a network plugin runs on it.
        With DiskPressure, free space or raise the size of the disks; the kubelet reports it for five more minutes.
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
    InPlaceUpdateBlocked:
      waits: user
      cause: The runtime extension cannot continue the update in place.
      cure: Correct what the message reports.
    InternalError: *log
    InPlaceUpdateFailed:
      waits: user
      cause: The update in place failed.
      cure: Correct what the message reports, or delete the Machine.
      destroys: machine
  Deleting:
    WaitingForPreDrainHook:
      waits: user
      cause: A hook blocks the deletion of the Machine before its Node is drained.
      cure: >-
        Wait for the controller that set the hook annotation in the message, or remove that annotation from the Machine.
    DrainingNode:
      waits: workload
      minutes: 10
      cause: The Node is being drained.
      cure: Check the Pods in the message. To limit the wait, set spec.deletion.nodeDrainTimeoutSeconds of the Machine.
      withClass: >-
        Check the Pods in the message. To limit the wait, set deletion.nodeDrainTimeoutSeconds of the group in the
        cluster's file.
      messages:
        violate the pod's disruption budget:
          waits: workload
          minutes: 2
          cause: A PodDisruptionBudget does not allow the eviction of a Pod.
          cure: Make more Pods of the same workload ready, or change the PodDisruptionBudget.
        'deletionTimestamp set, but still not removed from the Node':
          waits: workload
          minutes: 5
          cause: Pods do not terminate.
          cure: Check the Pods in the message, which may wait for a finalizer or for a long grace period.
    WaitingForVolumeDetach:
      waits: workload
      minutes: 5
      cause: Volumes are still attached to the Node.
      cure: Check the VolumeAttachments of the Node and the CSI driver.
    WaitingForPreTerminateHook:
      waits: user
      minutes: 2
      cause: A hook blocks the deletion of the VM.
      cure: >-
        Wait for the controller that set the hook annotation in the message, or remove that annotation from the Machine.
        Never remove kcp-cleanup, which protects etcd.
      messages:
        '(hooks: pre-terminate.delete.hook.machine.cluster.x-k8s.io/kcp-cleanup)':
          waits: others
          cause: Before the VM is deleted, its etcd member has to be removed.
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
      cure: *unreachable-cure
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
      withClass: >-
        Correct the cluster's file as the message describes. If a part of the class is missing, apply the file of the
        class in this namespace again.
    ClusterClassNotReconciled:
      waits: user
      cause: The ClusterClass has an error.
      cure: Read the conditions of the ClusterClass.
      withClass: Apply the file of the class in this namespace again, and read the conditions of the ClusterClass.
    LifecycleHookBlocking: &hook
      waits: user
      cause: A hook blocks the next step.
      cure: Check the runtime extension that the message names, or remove the annotation that it names from the Cluster.
    ClusterCreating: {waits: time, cause: The Cluster is being created., messages: {hooks are blocking: *hook}}
    ClusterUpgrading: {waits: time, cause: The Cluster is being upgraded., messages: {hooks are blocking: *hook}}
    ControlPlaneUpgradePending: {waits: others, cause: The control plane is upgraded later.}
    MachineDeploymentsCreatePending: {waits: others, cause: MachineDeployments are created later.}
    MachineDeploymentsUpgradePending: {waits: others, cause: The workers are upgraded after the control plane.}
    MachineDeploymentsUpgradeDeferred:
      waits: user
      cause: An annotation defers the upgrade of workers.
      cure: Remove the annotation when the workers can be upgraded.
    MachinePoolsCreatePending: {waits: others, cause: MachinePools are created later.}
    MachinePoolsUpgradePending: {waits: others, cause: MachinePools are upgraded after the control plane.}
    MachinePoolsUpgradeDeferred:
      waits: user
      cause: An annotation defers the upgrade of a MachinePool.
      cure: Remove the annotation when the MachinePool can be upgraded.
    Paused: {waits: others, cause: The topology is not applied during a pause.}
    Deleting: {waits: others, cause: The topology of a deleted Cluster is not applied.}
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
      cure: Find and repair the common cause of the failures, or change remediation.triggerIf of the MachineHealthCheck.
      withClass: >-
        Find and repair the common cause of the failures, or give the group a healthCheck with another
        remediation.triggerIf in the cluster's file. It replaces that of the class, so copy all fields from the page
        "Health checks".
