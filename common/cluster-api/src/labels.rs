//! Labels and annotations of the Cluster API contract.

/// Label: name of the Cluster that an object belongs to.
pub const CLUSTER_NAME: &str = "cluster.x-k8s.io/cluster-name";
/// Label on control plane Machines and the objects that are created for them. Its value is empty.
pub const CONTROL_PLANE: &str = "cluster.x-k8s.io/control-plane";
/// Label on Machines: name of the control plane object that created them.
pub const CONTROL_PLANE_NAME: &str = "cluster.x-k8s.io/control-plane-name";
/// Label: name of the `MachineDeployment` that an object belongs to.
pub const DEPLOYMENT_NAME: &str = "cluster.x-k8s.io/deployment-name";
/// Label: selects the manager instance that reconciles an object (`--watch-filter`).
pub const WATCH_FILTER: &str = "cluster.x-k8s.io/watch-filter";
/// Label on CRDs: `clusterctl move` moves the objects of the kind. Its value is empty.
pub const CLUSTERCTL: &str = "clusterctl.cluster.x-k8s.io";
/// Label on objects that `clusterctl move` moves regardless of their owners. Its value is empty.
pub const MOVE: &str = "clusterctl.cluster.x-k8s.io/move";

/// Annotation: pauses the reconciliation of an object, with any value.
pub const PAUSED: &str = "cluster.x-k8s.io/paused";
/// Annotation on infrastructure objects that an external system manages. Contract rule IC-10
/// requires an annotation, not a label.
pub const MANAGED_BY: &str = "cluster.x-k8s.io/managed-by";
/// Annotation on Machines that are deleted first when the control plane or a `MachineSet` is scaled
/// down.
pub const DELETE_MACHINE: &str = "cluster.x-k8s.io/delete-machine";
/// Annotation: name of the template that an object was cloned from.
pub const CLONED_FROM_NAME: &str = "cluster.x-k8s.io/cloned-from-name";
/// Annotation: kind and group (`Kind.group`) of the template that an object was cloned from.
pub const CLONED_FROM_GROUP_KIND: &str = "cluster.x-k8s.io/cloned-from-groupkind";
/// Annotation: fields that would be lost by a conversion to an older API version.
pub const CONVERSION_DATA: &str = "cluster.x-k8s.io/conversion-data";
/// Annotation on objects that `clusterctl move` deletes from the source cluster. Webhooks must
/// allow the deletion.
pub const DELETE_FOR_MOVE: &str = "clusterctl.cluster.x-k8s.io/delete-for-move";
/// Annotation on objects that the topology controller applies as a dry run.
pub const TOPOLOGY_DRY_RUN: &str = "topology.cluster.x-k8s.io/dry-run";
/// Annotation: expiry of a Machine's certificates, in RFC 3339 format.
pub const CERTIFICATES_EXPIRY: &str = "machine.cluster.x-k8s.io/certificates-expiry";
/// Annotation on Machines that must be remediated, even if they are healthy.
pub const REMEDIATE_MACHINE: &str = "cluster.x-k8s.io/remediate-machine";
/// Annotation on Machines that health checks must not remediate.
pub const SKIP_REMEDIATION: &str = "cluster.x-k8s.io/skip-remediation";
/// Annotation of a Machine or its infrastructure, from the published DCS provider. With the value
/// `true`, the VM keeps running and its address remains in use when the Machine is deleted.
pub const RETAIN_VM: &str = "cpaas.io/retain-vm";
/// Annotation on a Machine whose deletion cannot end because its host has failed. A person vouches
/// that its VM never starts again, so no operation waits for it.
pub const ASSUMED_OFF: &str = "operations.cluster.x-k8s.io/assumed-off";
/// Annotation on a Machine that a repair deletes. Without a quorum, its Node keeps its last status.
/// Core's probe may not show that for minutes, because it succeeds with an API server without etcd.
pub const QUORUM_LOST: &str = "operations.cluster.x-k8s.io/quorum-lost";
/// Annotation on Machines that are deleted without draining their Node.
pub const EXCLUDE_DRAINING: &str = "machine.cluster.x-k8s.io/exclude-node-draining";
/// Annotation on Machines that are deleted without waiting for the volumes of their Node.
pub const EXCLUDE_VOLUME_WAIT: &str =
    "machine.cluster.x-k8s.io/exclude-wait-for-node-volume-detach";
/// Annotation on a Machine, its bootstrap object and its infrastructure object while they are
/// updated in place.
pub const UPDATE_IN_PROGRESS: &str =
    "in-place-updates.internal.cluster.x-k8s.io/update-in-progress";
/// Annotation: the hooks of runtime extensions that core Cluster API has yet to call, separated by
/// commas.
pub const PENDING_HOOKS: &str = "runtime.cluster.x-k8s.io/pending-hooks";
/// Prefix of annotations that block the deletion of a Machine before its infrastructure is deleted.
pub const PRE_TERMINATE_HOOK: &str = "pre-terminate.delete.hook.machine.cluster.x-k8s.io";
/// Finalizer of core Cluster API on a Machine.
pub const MACHINE_FINALIZER: &str = "machine.cluster.x-k8s.io";

/// Type of the Secrets that belong to a cluster.
pub const SECRET_TYPE: &str = "cluster.x-k8s.io/secret";
