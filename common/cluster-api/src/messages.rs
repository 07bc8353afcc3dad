//! Fragments of the control plane provider's condition messages, by which `kubectl basalt why`
//! distinguishes causes for which Cluster API defines a single reason.
//!
//! Provider and plugin can be of different releases, so the texts must not change.

/// `ScalingUp`: all Machines of a cluster that had data are deleted.
pub const HAS_SERVED: &str = "has served";
/// `ScalingUp`: a Machine has failed to join.
pub const NOT_A_NODE: &str = "did not become a Node";
/// `ScalingUp`: the infrastructure template is missing. Core Cluster API writes the same for
/// workers.
pub const TEMPLATE_MISSING: &str = "does not exist";
/// `ScalingUp`: a template is missing while no Machine is needed. Core Cluster API writes the same
/// for workers.
pub const WOULD_BE_BLOCKED: &str = "would be blocked";
/// `CertificatesAvailable`: the control plane is new.
pub const NOT_CHECKED: &str = "not been checked yet";
/// `EtcdClusterHealthy` and `ControlPlaneComponentsHealthy`: a member or a Node belongs to no
/// Machine.
pub const WITHOUT_MACHINE: &str = "does not have a corresponding Machine";
/// `RollingOut`: the settings of etcd must be changed before an upgrade.
pub const LOCAL_ETCD: &str = "clusterConfiguration.etcd.local";
/// `EtcdMemberHealthy` of a Machine: its member waits for its promotion.
pub const LEARNER_TO_VOTER: &str = "from learner to voter";
/// `EtcdMemberHealthy` of a Machine: etcd has a leader, and lists no member for its Node.
pub const NO_MEMBER: &str = "doesn't have an etcd member";
/// `UpToDate` of a Machine: its Node reports another version.
pub const NODE_HAS_KUBELET: &str = "Node has kubelet";
/// `RollingOut`, `ScalingUp`, `ScalingDown`, and `OwnerRemediated` of a Machine: a Machine is kept
/// because its replacement would fail. Cause and cure follow.
pub const NO_SUCCESSOR: &str = "no successor could start";
/// `EtcdClusterHealthy`, and `EtcdMemberHealthy` of a Machine: the API server answers, but no
/// member of etcd does.
pub const ETCD_UNREACHABLE: &str = "Failed to get etcd members";
/// `EtcdClusterHealthy`: a deletion waits for a Machine that may still add a member.
pub const JOIN_BEFORE_DELETION: &str = "to join before a Machine is deleted";
/// `RollingOut` and `ScalingDown`: a Machine is kept because it alone serves the virtual address.
pub const LAST_KEEPALIVED: &str = "runs the only working keepalived";
/// `EtcdClusterHealthy`: deleted Machines are being replaced, and keep running meanwhile.
pub const UNTIL_SUCCESSOR: &str = "until a successor has the data of etcd";
/// `EtcdClusterHealthy`: deleted Machines cannot be replaced. The cause follows.
pub const KEPT_WITH_DATA: &str = "kept with the data of etcd, because";
/// `EtcdMemberHealthy` of a Machine: the name of etcd's alarm for a full database.
pub const NO_SPACE: &str = "NOSPACE";
