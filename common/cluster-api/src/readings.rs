//! What the control plane provider has read in a workload cluster, for programs that do not dial it.
//!
//! It is an annotation, because the status must also fit the CRD of Cluster API's own provider.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

/// The annotation of a `KubeadmControlPlane`, whose value is JSON.
pub const ANNOTATION: &str = "controlplane.cluster.x-k8s.io/readings";

/// The last values that could be read.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Readings {
    /// The size of etcd, as one member reports it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub etcd: Option<EtcdSize>,
    /// The certificate that expires first.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_certificate: Option<Certificate>,
}

/// The size of a database of etcd.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct EtcdSize {
    /// Rounded down to a multiple of [`EtcdSize::STEP`], so that an idle cluster causes no writes.
    pub used_percent: i64,
    /// The size at which etcd refuses writes.
    pub quota_bytes: i64,
}

impl EtcdSize {
    /// The precision of `used_percent`.
    pub const STEP: i64 = 5;
}

/// A certificate of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Certificate {
    /// Its kind as in the metrics, such as `APIServer`.
    pub kind: String,
    /// Its end.
    pub expires: Timestamp,
}

impl Readings {
    /// Reads the annotation. An invalid value counts as none.
    pub fn of(annotations: &BTreeMap<String, String>) -> Self {
        let parsed = annotations
            .get(ANNOTATION)
            .and_then(|text| serde_json::from_str(text).ok());
        parsed.unwrap_or_default()
    }
}
