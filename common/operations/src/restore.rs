//! The kind `EtcdRestore`.

use cluster_api::crd::{self, Definition};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::{CustomResource, CustomResourceExt};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::concurrency::Operation;

/// Condition: what the add-on does with the snapshot. It is unknown while it works, and false after
/// a failure.
pub const SNAPSHOT_READY: &str = "SnapshotReady";

/// Reasons of the condition `Ready`.
pub mod reason {
    /// The plan is complete.
    pub const CONFIRMATION_REQUIRED: &str = "ConfirmationRequired";
    /// The step ends by itself.
    pub const IN_PROGRESS: &str = "InProgress";
    /// A person must do what the message describes.
    pub const BLOCKED: &str = "Blocked";
    /// The cluster serves again.
    pub const COMPLETED: &str = "Completed";
    /// The quorum returned before anything was changed.
    pub const ABORTED: &str = "Aborted";
}

/// What to restore.
#[derive(CustomResource, Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[kube(
    group = "operations.cluster.x-k8s.io",
    version = "v1alpha1",
    kind = "EtcdRestore",
    namespaced
)]
#[kube(
    status = "EtcdRestoreStatus",
    category = "cluster-api",
    derive = "PartialEq"
)]
#[kube(
    doc = "Restores a cluster's etcd from a snapshot, or repairs its quorum from a surviving \
           member. It runs once, after its plan was confirmed. Deleting it stops it."
)]
#[kube(printcolumn = r#"{"name": "Cluster", "type": "string", "jsonPath": ".spec.clusterName"}"#)]
#[kube(printcolumn = r#"{"name": "Snapshot", "type": "string", "jsonPath": ".spec.snapshot"}"#)]
#[kube(printcolumn = r#"{"name": "Phase", "type": "string", "jsonPath": ".status.phase"}"#)]
#[kube(printcolumn = r#"{"name": "Plan", "type": "string", "jsonPath": ".status.plan.id"}"#)]
#[kube(
    printcolumn = r#"{"name": "Age", "type": "date", "jsonPath": ".metadata.creationTimestamp"}"#
)]
#[serde(rename_all = "camelCase")]
pub struct EtcdRestoreSpec {
    /// Name of the Cluster, in the same namespace.
    #[schemars(length(min = 1, max = 63))]
    pub cluster_name: String,
    /// Name of a snapshot of the cluster's `EtcdBackup`. Without it, the quorum is repaired from a
    /// surviving member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub snapshot: Option<String>,
    /// Machines whose VMs cannot be deleted, because they are retained or their host has failed.
    /// With this field you vouch that these VMs are powered off and never start again.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32))]
    pub assume_off: Vec<String>,
    /// Whether to continue without the snapshot of the current data that the plan has. Defaults to
    /// false.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub skip_safety_snapshot: Option<bool>,
    /// The value of status.plan.id. Nothing is changed until both are equal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 63))]
    pub confirm: Option<String>,
}

impl EtcdRestoreSpec {
    /// Returns whether it asks for a restore or for a repair.
    pub fn operation(&self) -> Operation {
        if self.is_repair() {
            Operation::Repair
        } else {
            Operation::Restore
        }
    }

    /// Returns whether it asks for a repair, which takes the data from a member, not a snapshot.
    pub fn is_repair(&self) -> bool {
        self.snapshot.is_none()
    }
}

/// Whether a machine with the minor version `target` of Kubernetes or etcd can start on data of the
/// version `stored`.
pub fn accepts_data_of(target: (u64, u64), stored: &str) -> bool {
    let stored = stored
        .parse()
        .ok()
        .map(|version: cluster_api::version::Version| version.minor());
    stored.is_some_and(|(major, minor)| target == (major, minor) || target == (major, minor + 1))
}

/// Plan and progress.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct EtcdRestoreStatus {
    /// Planning, and after the confirmation Preparing, Saving, Fencing, Loading and Finishing for a
    /// snapshot, or Fencing, Repairing and Finishing for a repair. At the end it is Completed or
    /// Aborted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub phase: Option<Phase>,
    /// What is going to be done. It is absent while the condition Ready names an obstacle.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plan: Option<Plan>,
    /// Conditions of the types `Ready` and `SnapshotReady`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "crd::conditions")]
    pub conditions: Vec<Condition>,
}

/// Phases in their order.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[allow(missing_docs)]
pub enum Phase {
    Planning,
    Preparing,
    Saving,
    Fencing,
    Loading,
    Repairing,
    Finishing,
    Completed,
    Aborted,
}

impl Phase {
    /// Whether nothing more is done.
    pub fn is_final(self) -> bool {
        self >= Self::Completed
    }
}

/// What a restore is going to do.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Plan {
    /// Value for spec.confirm. It belongs to this object, and never returns after the plan has
    /// changed.
    pub id: String,
    /// Time at which the plan was made.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub made_at: Option<Time>,
    /// Machine with the newest data, from which a repair continues.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub survivor: Option<String>,
    /// Control plane Machines that are deleted with their VMs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub delete: Vec<String>,
    /// Workers that are replaced, because the snapshot does not have their Nodes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub replace_workers: Vec<String>,
    /// Time of the snapshot. Later writes are lost.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub data_time: Option<Time>,
    /// Whether a snapshot of the current data is taken before Machines are deleted.
    #[serde(default)]
    pub safety_snapshot: bool,
    /// What to consider before the confirmation. A change of these does not change the ID.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<Warning>,
}

/// Something to consider before a plan is confirmed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Warning {
    /// Its kind, for programs.
    pub reason: WarningReason,
    /// The objects that it concerns, and what to do.
    pub message: String,
}

/// Kinds of warnings. Programs read those of later releases as Other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[allow(missing_docs)]
pub enum WarningReason {
    RepairKeepsNewerData,
    MachinePoweredOff,
    MachineStateUnknown,
    NoFreeAddress,
    LoadBalancerNotChecked,
    WorkersKept,
    NoSuccessor,
    #[serde(other)]
    Other,
}

impl EtcdRestore {
    /// Returns the conditions.
    pub fn conditions(&self) -> &[Condition] {
        self.status
            .as_ref()
            .map(|status| status.conditions.as_slice())
            .unwrap_or_default()
    }

    /// Returns the name of the protocol that only the receiver of this restore accepts in a TLS
    /// handshake.
    pub fn protocol(&self) -> String {
        format!(
            "restore-{}",
            self.metadata.uid.as_deref().unwrap_or_default()
        )
    }

    /// Returns the CRD.
    pub fn definition() -> Value {
        let refine = |schema: &mut Value| {
            let rules = ["clusterName", "snapshot"].map(crate::immutable);
            crd::at(schema, &["properties", "spec"])["x-kubernetes-validations"] = json!(rules);
        };
        Definition::new(&Self::crd())
            .contracts(&[])
            .refine(refine)
            .into_value()
    }
}
