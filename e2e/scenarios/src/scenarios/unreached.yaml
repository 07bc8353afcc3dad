# Effects and single crash points that the life of a cluster with one control plane machine and one worker does not
# reach, and what would reach them. Scaling reaches some of them, and the simulation others.
adopt-machine: machines that are older than their control plane
assume-off: a recovery; crashed with --soak
begin-update: an update in place; crashed in its own scenario
cluster-address-pool: a cluster with addresses for Services
cluster-delete-rule: a rule needs two control plane machines
cluster-endpoint: the DCSCluster has its endpoint from the start
cluster-forget-add-ons: a Cluster that no longer selects an add-on
cluster-put-rule: a rule needs two control plane machines
cluster-record-rule: a rule needs two control plane machines
cluster-record-silence: an account that is locked
compact-etcd: a nearly full etcd
create-certificates: the control plane provider creates them first
credentials-record: a cluster that gets another Secret
defragment-etcd: a nearly full etcd
delete-left-nodes: the deletion of all Machines
delete-leftover: a machine that is deleted while it is created
delete-nodes: a recovery; crashed with --soak
delete-objects: more than ten changes of a cluster with a backup
delete-snapshot: a recovery; crashed with --soak
delete-worker: a recovery; crashed with --soak
disarm-etcd: a full etcd
disks-adopt: volumes of VMs of old templates
disks-create: the next process waits minutes for the volume; crashed with --soak
disks-grow: a higher quantityGB
disks-mark: a move, or volumes with wrong properties
disks-remove-request: a request to delete or recreate a volume
drop-authorities: a rotation; crashed with --soak
encryption-keep-secret: a Secret whose owner reference was removed
evict-pod: a rotation; crashed with --soak
extend-token: a machine that takes minutes to join
fence-machine: a recovery; crashed with --soak
hand-over-metadata: changed labels or annotations
identity-add-finalizer: a DCSClusterIdentity
identity-remove-finalizer: a DCSClusterIdentity
identity-set-owners: a DCSClusterIdentity
identity-status: a DCSClusterIdentity
keep-machine: the deletion of all Machines
label-backup-secret: a recovery; crashed with --soak
label-infrastructure: a template whose machines have labels of their own
label-referenced-secret: a Secret that the move would leave behind
machine-adopt: a VM that an earlier process created but did not record
machine-delete-owner: a worker on a dead host
machine-delete-stale-node: a Node that core has failed to delete
machine-detach-volume: a volume that others have attached
machine-forget-entry: two machines that record one address
machine-grow-disk: a system disk larger than the template's
machine-leave-set: a worker on a dead host
machine-mark: a move
machine-move: a VM that the site did not create in its folder
machine-next-attempt: a clone that failed
machine-record-attached.after: the next process finds the medium in the drive
machine-record-created.after: the next process finds the VM
machine-record-deleting.after: the next process finds the VM deleted
machine-record-detached.after: the next process finds an empty drive
machine-record-detaching: a volume that others have attached
machine-record-drive: a drive that accepts media only while the VM runs
machine-record-growing: a system disk larger than the template's
machine-record-marked: a move
machine-record-missing: a VM that was deleted at the site
machine-record-moved: a VM that the site did not create in its folder
machine-record-failure: a clone that fails and leaves a VM
machine-record-progress: a clone that takes minutes
machine-record-reset: a guest that starts before its medium is attached
machine-record-started.after: the next process finds a running VM
machine-record-stopping.after: the next process finds a stopped VM
machine-record-waiting: a machine that waits for ten seconds
machine-repair-address-claim: a restore without owners
machine-reset: a guest that starts before its medium is attached
machine-restart-begin: a MachineHealthCheck that requests restarts
machine-restart-end: a MachineHealthCheck that requests restarts
machine-restart-stopped: a MachineHealthCheck that requests restarts
machine-retain-address-claim: a VM that is kept
machine-retain-entry: a VM that is kept
machine-warn: an error that a user must correct
move-etcd-leader: a control plane that is scaled down
own-backup: a recovery; crashed with --soak
own-data-secret: a data Secret without owner reference
own-restore: a recovery; crashed with --soak
own-rotation: a rotation, whose scenario crashes it
own-secret: Secrets that a user created
own-template: a cluster without a class; crashed in the scenario of the hanging worker
pool-drop-claims: a machine whose finalizer was removed
pool-record-claims.after: a crash at a machine's effect may end the process while the pool is written
pool-release-retained: a VM that is kept
pool-remove-request: a request to release an entry
publish-authorities: a rotation; crashed with --soak
record-endpoint: the control plane provider writes it
record-restore: a recovery; crashed with --soak
record-revision: a rotation, whose scenario crashes it
record-rotation: a rotation, whose scenario crashes it
record-source: a recovery; crashed with --soak
release-restore: a recovery; crashed with --soak
remediation-hand-over: a MachineHealthCheck that requests restarts
remediation-request-restart: a MachineHealthCheck that requests restarts
remediation-status: a MachineHealthCheck that requests restarts
remediation-warn: a MachineHealthCheck that requests restarts
remove-etcd-member: a control plane that is scaled down
remove-stale-lock: a lock whose holder was deleted
renew-kubeconfig: an old kubeconfig
repair-quorum: a recovery; crashed with --soak
replace-data-secret: a data Secret that was deleted
request-snapshot: a rotation; crashed with --soak
request-update: an update in place; crashed in its own scenario
reset-add-ons: a recovery; crashed with --soak
restore-authorities: a recovery; crashed with --soak
rewrite-object: a rotation; crashed with --soak
roll-workers: a rotation; crashed with --soak
rotate-kubeconfig: a rotation; crashed with --soak
rotate-secret: a rotation, whose scenario crashes it
send-data: a recovery; crashed with --soak
spread-dns: the pods of CoreDNS on real nodes
start-rotation: a rotation, whose scenario crashes it
stop-api-server: a rotation; crashed with --soak
store-contents: a recovery; crashed with --soak
store-database: a recovery; crashed with --soak
store-index: a recovery; crashed with --soak
store-objects: a recovery; crashed with --soak
sync-metadata: changed labels or annotations
take-over-certificates: certificates that are owned by a KubeadmConfig
template-own: a template whose owner reference was removed
template-remove-finalizer: a template of the published provider
update-config: an update in place; crashed in its own scenario
update-infrastructure: an update in place; crashed in its own scenario
update-machine: an update in place; crashed in its own scenario
volumes-attach: a cluster with volumes; crashed in the simulation
volumes-create: a cluster with volumes; crashed in the simulation
volumes-delete: a cluster with volumes; crashed in the simulation
volumes-detach: a cluster with volumes; crashed in the simulation
volumes-grow: a cluster with volumes; crashed in the simulation
volumes-install: a cluster with volumes; crashed in the simulation
volumes-mark: a cluster with volumes; crashed in the simulation
volumes-write: a cluster with volumes; crashed in the simulation
vrm-adopt-volume: volumes of VMs of old templates
vrm-change-rule: a rule needs two control plane machines
vrm-create-volume: the next process waits minutes for the volume; crashed with --soak
vrm-grow-disk: a system disk larger than the template's
vrm-mark-machine: a move
vrm-mark-volume: a move, or volumes with wrong properties
vrm-move: a VM that the site did not create in its folder
vrm-reset: a guest that starts before its medium is attached
write-backup-status: a recovery; crashed with --soak
write-kubeadm-config: a changed version
write-restore-status: a recovery; crashed with --soak
write-rotation-status: a rotation, whose scenario crashes it
