//! Names in the API of this provider: finalizer, field managers, labels, annotations, conditions
//! and their reasons.

/// API version of the KubeadmControlPlane in owner references.
pub const API_VERSION: &str = "controlplane.cluster.x-k8s.io/v1beta2";

/// Name of the controller in metrics and logs.
pub const CONTROLLER: &str = "kubeadmcontrolplane";

/// Finalizer of a KubeadmControlPlane.
pub const FINALIZER: &str = "kubeadm.controlplane.cluster.x-k8s.io";
/// Finalizer of an `EtcdRestore` that runs.
pub const RESTORE_FINALIZER: &str = "restore.controlplane.cluster.x-k8s.io";
/// Field manager of specs, and of metadata that no other controller writes.
pub const FIELD_MANAGER: &str = "capi-kubeadmcontrolplane";
/// Field manager of labels and annotations on bootstrap and infrastructure objects.
pub const METADATA_MANAGER: &str = "capi-kubeadmcontrolplane-metadata";

/// Annotation on a control plane: do not upgrade CoreDNS.
pub const SKIP_CORE_DNS: &str = "controlplane.cluster.x-k8s.io/skip-coredns";
/// Annotation on a control plane: do not upgrade kube-proxy.
pub const SKIP_KUBE_PROXY: &str = "controlplane.cluster.x-k8s.io/skip-kube-proxy";
/// Annotation on a control plane: record of a remediated Machine that has not been replaced yet.
pub const REMEDIATION_IN_PROGRESS: &str = "controlplane.cluster.x-k8s.io/remediation-in-progress";
/// Annotation on a Machine: record of the remediated Machine that it replaces.
pub const REMEDIATION_FOR: &str = "controlplane.cluster.x-k8s.io/remediation-for";
/// Annotation on a control plane: name of the Machine that is being created. It is written before
/// any object of the Machine, so that after a crash the creation continues under the same name and
/// leaves no orphaned objects.
pub const NEXT_MACHINE: &str = "controlplane.cluster.x-k8s.io/next-machine";
/// Annotation on a control plane: time at which one of its Machines was first seen as a Node. From
/// then on the cluster may have data, so it is not initialized again. The status cannot record
/// that, because a move drops it.
pub const SERVED: &str = "controlplane.cluster.x-k8s.io/served";
/// Annotation on a Machine: pre-terminate hook that keeps its infrastructure until its etcd member
/// is removed.
pub const CLEANUP_HOOK: &str = "pre-terminate.delete.hook.machine.cluster.x-k8s.io/kcp-cleanup";
/// Annotation on a deleted Machine: it keeps running until a successor has joined, because all
/// control plane Machines were deleted.
pub const AWAITS_SUCCESSOR: &str = "controlplane.cluster.x-k8s.io/awaits-successor";
/// Annotation on a control plane: its etcd was seen to be full, so its alarm may be ended. The alarm
/// of an etcd with enough space was raised on purpose, as a rescue does to stop all writes.
pub const ETCD_WAS_FULL: &str = "controlplane.cluster.x-k8s.io/etcd-was-full";
/// The annotations that this provider writes to a control plane. They are no edits of a user, and a
/// replacement of the object keeps them.
pub const RECORDS: &[&str] = &[
    ETCD_WAS_FULL,
    NEXT_MACHINE,
    cluster_api::readings::ANNOTATION,
    REMEDIATION_IN_PROGRESS,
    SERVED,
];
/// Annotation on a Cluster: version of the current step of an upgrade over several minor versions.
pub const UPGRADE_STEP: &str = "topology.internal.cluster.x-k8s.io/upgrade-step";

/// Conditions of a KubeadmControlPlane.
pub mod condition {
    pub use cluster_api::conditions::types::{AVAILABLE, DELETING};

    /// kubeadm's configuration exists in the workload cluster, which shows that `kubeadm init` has
    /// completed.
    pub const INITIALIZED: &str = "Initialized";
    /// The cluster's certificate authorities exist.
    pub const CERTIFICATES: &str = "CertificatesAvailable";
    /// The etcd cluster is healthy.
    pub const ETCD: &str = "EtcdClusterHealthy";
    /// The static pods are healthy.
    pub const COMPONENTS: &str = "ControlPlaneComponentsHealthy";
    /// The Machines are ready.
    pub const MACHINES_READY: &str = "MachinesReady";
    /// The Machines match the spec.
    pub const MACHINES_UP_TO_DATE: &str = "MachinesUpToDate";
    /// Machines are being replaced because the spec changed.
    pub const ROLLING_OUT: &str = "RollingOut";
    /// There are fewer Machines than desired.
    pub const SCALING_UP: &str = "ScalingUp";
    /// There are more Machines than desired.
    pub const SCALING_DOWN: &str = "ScalingDown";
    /// Only present while the control plane is not available, complete and up to date. GitOps tools
    /// wait for that.
    pub const RECONCILING: &str = "Reconciling";
    /// Only present while an `EtcdRestore` runs. Machines are neither rolled out, scaled nor
    /// remediated.
    pub const RESTORING: &str = "Restoring";
    /// Only present while a `CredentialRotation` has not ended.
    pub const ROTATING: &str = "Rotating";
    /// Only present while a certificate of the cluster expires soon, or cannot be read.
    pub const EXPIRING: &str = "CertificatesExpiring";
    /// Only present while etcd uses 80 % of its quota or more.
    pub const ETCD_NEARLY_FULL: &str = "EtcdNearlyFull";
    /// Unhealthy Machines are being replaced.
    pub const REMEDIATING: &str = "Remediating";
}

/// Conditions of control plane Machines.
pub mod machine {
    /// Health of the API server's static pod.
    pub const API_SERVER: &str = "APIServerPodHealthy";
    /// Health of the controller manager's static pod.
    pub const CONTROLLER_MANAGER: &str = "ControllerManagerPodHealthy";
    /// Health of the scheduler's static pod.
    pub const SCHEDULER: &str = "SchedulerPodHealthy";
    /// Health of etcd's static pod.
    pub const ETCD_POD: &str = "EtcdPodHealthy";
    /// Health of the static pod that serves a virtual address. Only present while a Machine of the
    /// control plane is known to have such a pod.
    pub const KEEPALIVED: &str = "KeepalivedPodHealthy";
    /// Health of the etcd member.
    pub const ETCD_MEMBER: &str = "EtcdMemberHealthy";
    /// The Node has the label and taint that kubeadm sets on control plane Nodes.
    pub const NODE: &str = "NodeKubeadmLabelsAndTaintsSet";
    /// The Machine matches the spec.
    pub const UP_TO_DATE: &str = "UpToDate";
    /// Set by a health check to request remediation, which this provider performs.
    pub const OWNER_REMEDIATED: &str = "OwnerRemediated";
    /// Result of a health check.
    pub const HEALTH_CHECK: &str = "HealthCheckSucceeded";
    /// Core's copy of the condition `Ready` of the infrastructure object.
    pub const INFRASTRUCTURE: &str = "InfrastructureReady";

    /// Conditions that only this provider writes.
    pub const OWNED: [&str; 8] = [
        API_SERVER,
        CONTROLLER_MANAGER,
        SCHEDULER,
        ETCD_POD,
        ETCD_MEMBER,
        KEEPALIVED,
        NODE,
        UP_TO_DATE,
    ];

    /// Conditions of the static pods and the etcd member. Cluster API's own provider also writes
    /// them as deprecated v1beta1 conditions.
    pub const HEALTH: [&str; 5] = [
        API_SERVER,
        CONTROLLER_MANAGER,
        SCHEDULER,
        ETCD_POD,
        ETCD_MEMBER,
    ];

    /// Conditions of the static pods that every control plane Machine runs.
    pub const COMPONENTS: [&str; 3] = [API_SERVER, CONTROLLER_MANAGER, SCHEDULER];
}

/// Reasons of conditions.
pub mod reason {
    /// The state could not be read.
    pub const INSPECTION_FAILED: &str = "InspectionFailed";
    /// The workload cluster is unreachable.
    pub const CONNECTION_DOWN: &str = "ConnectionDown";
    /// The component is healthy.
    pub const HEALTHY: &str = "Healthy";
    /// The component is not healthy.
    pub const NOT_HEALTHY: &str = "NotHealthy";
    /// The health of the component is unknown.
    pub const HEALTH_UNKNOWN: &str = "HealthUnknown";
    /// The Machine is being deleted.
    pub const DELETING: &str = "Deleting";
    /// This provider failed.
    pub const INTERNAL_ERROR: &str = "InternalError";
    /// The Machine is not remediated in the current situation.
    pub const CANNOT_BE_REMEDIATED: &str = "CannotBeRemediated";
    /// The Machine will be remediated after another operation has completed.
    pub const REMEDIATION_DEFERRED: &str = "RemediationDeferred";
    /// The Machine was deleted by remediation.
    pub const MACHINE_DELETING: &str = "MachineDeleting";
    /// Reports of an infrastructure provider that a VM is deleted, or switched off.
    pub const VM_IS_DOWN: [&str; 2] = ["VMNotFound", "VMNotRunning"];
    /// The promise of an infrastructure provider that a deleted Machine never starts.
    pub const CREATION_CANCELLED: &str = "CreationCancelled";
    /// A runtime extension allows no operation with which the rollout could continue.
    pub const ROLLOUT_BLOCKED: &str = "RolloutBlocked";
    /// A runtime extension has yet to decide how a Machine is rolled out.
    pub const WAITING_FOR_ROLLOUT_DECISION: &str = "WaitingForRolloutDecision";
}
