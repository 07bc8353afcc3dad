//! What the control plane provider and the add-on record in annotations of an [`EtcdRestore`], and
//! read of each other.
//!
//! Each record has the UID of its object. In a copy, such as a manifest that was exported and
//! applied again, only the end of the restore counts: whatever else it would do needs a new plan
//! and a new confirmation.

use std::{collections::BTreeMap, net::IpAddr};

use jiff::Timestamp;
use kube::ResourceExt;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::{Value, json};

use crate::{
    EtcdRestore,
    concurrency::Operation,
    restore::{Phase, Plan},
};

/// Annotation with the [`Progress`].
pub const PROGRESS: &str = "operations.cluster.x-k8s.io/progress";
/// Annotation with the [`Source`].
pub const SOURCE: &str = "operations.cluster.x-k8s.io/source";
const VERSION: u32 = 1;

/// The confirmed plan and its phase. The control plane provider writes it before the effects of a
/// phase.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Progress {
    /// The current phase.
    pub phase: Phase,
    /// When it began.
    pub since: Timestamp,
    /// The plan.
    pub plan: Plan,
    /// Name of the Machine that receives the snapshot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub machine: Option<String>,
    /// IDs of the etcd members that a repair keeps, by Machine.
    #[serde(default)]
    pub survivors: BTreeMap<String, u64>,
    /// Addresses of the Machines at the time of the confirmation.
    #[serde(default)]
    pub addresses: BTreeMap<String, Vec<IpAddr>>,
    /// Workers without a Node in the restored cluster. They are listed when it serves again, which
    /// releases the control plane. At the end, these are the workers that were kept.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub workers: Option<Vec<String>>,
}

impl Progress {
    /// Returns whether the restored cluster serves again, so that only workers remain to replace.
    pub fn api_server_is_back(&self) -> bool {
        self.workers.is_some()
    }
}

/// What the add-on has found and done.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Source {
    /// Time of the snapshot, which was verified for this restore.
    pub time: Timestamp,
    /// Its version of Kubernetes.
    pub kubernetes: String,
    /// Its version of etcd.
    pub etcd: String,
    /// Workers whose Nodes it does not have.
    #[serde(default)]
    pub new_workers: Vec<String>,
    /// UID of the Machine that has answered as the receiver.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub receiver: Option<String>,
    /// Name of the snapshot of the data that the restore replaces.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub safety_snapshot: Option<String>,
    /// Fingerprints of the encryption keys that the new Machine gets. Add-ons that prepare the data
    /// only in `Loading` write neither this field nor the next.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keys: Option<Vec<String>>,
    /// [`Progress::since`] of the last phase in which the add-on had the prepared data, and the
    /// receiver answered. Absent while the data is not at hand.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ready_in: Option<Timestamp>,
}

impl Source {
    /// Returns whether the add-on has recorded that the prepared data is at hand.
    pub fn has_prepared_data(&self) -> bool {
        self.ready_in.is_some()
    }
}

#[derive(Serialize, Deserialize)]
struct Envelope<T> {
    version: u32,
    uid: String,
    record: T,
}

impl EtcdRestore {
    /// Returns the annotation of a record that is damaged or has a newer format. Such a restore
    /// must not continue.
    pub fn unreadable_record(&self) -> Option<&'static str> {
        let records = [
            (PROGRESS, self.read::<Progress>(PROGRESS).is_some()),
            (SOURCE, self.read::<Source>(SOURCE).is_some()),
        ];
        let unreadable = records
            .into_iter()
            .find(|(name, is_read)| !is_read && self.annotations().contains_key(*name));
        unreadable.map(|(name, _)| name)
    }

    /// Returns the progress; `None` before the confirmation, and with an [unreadable
    /// record](Self::unreadable_record).
    pub fn progress(&self) -> Option<Progress> {
        let envelope = self.read::<Progress>(PROGRESS)?;
        let is_copy = Some(envelope.uid) != self.uid();
        let mut progress = envelope.record;
        // The cluster serves, so a copy must not ask to restore it again. It deletes no worker
        // either.
        if is_copy && progress.api_server_is_back() {
            progress.phase = Phase::Completed;
        }
        (!is_copy || progress.phase.is_final()).then_some(progress)
    }

    /// Returns the phase according to the record.
    pub fn phase(&self) -> Phase {
        self.progress()
            .map_or(Phase::Planning, |progress| progress.phase)
    }

    /// Whether the restore was confirmed and has not ended, or may have been.
    pub fn is_running(&self) -> bool {
        self.progress()
            .is_some_and(|progress| !progress.phase.is_final())
            || self.unreadable_record() == Some(PROGRESS)
    }

    /// Returns the operation from the confirmation until the cluster serves again.
    pub fn running_operation(&self) -> Option<Operation> {
        let serves = self
            .progress()
            .is_some_and(|progress| progress.api_server_is_back());
        (self.is_running() && !serves).then(|| self.spec.operation())
    }

    /// Returns what the add-on has recorded.
    pub fn source(&self) -> Option<Source> {
        let envelope = self.read::<Source>(SOURCE)?;
        (Some(envelope.uid) == self.uid()).then_some(envelope.record)
    }

    /// Returns the names of the snapshots that this restore names or has taken.
    pub fn snapshots(&self) -> impl Iterator<Item = String> + use<> {
        let safety = self
            .read::<Source>(SOURCE)
            .and_then(|envelope| envelope.record.safety_snapshot);
        self.spec.snapshot.clone().into_iter().chain(safety)
    }

    /// Returns the merge patch that writes a record to an annotation.
    pub fn recording(&self, annotation: &str, record: &impl Serialize) -> Value {
        let uid = self.uid().unwrap_or_default();
        let text = json!(Envelope {
            version: VERSION,
            uid,
            record
        })
        .to_string();
        json!({"metadata": {"uid": self.uid(), "annotations": {annotation: text}}})
    }

    fn read<T: DeserializeOwned>(&self, annotation: &str) -> Option<Envelope<T>> {
        let envelope: Envelope<T> =
            serde_json::from_str(self.annotations().get(annotation)?).ok()?;
        (envelope.version == VERSION).then_some(envelope)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A record of version 1.
    const STORED: &str = r#"{"version":1,"uid":"first","record":{"phase":"Fencing","since":"2027-01-31T03:00:00Z",
        "plan":{"id":"plan-1","survivor":"a","delete":["b"],"safetySnapshot":false},
        "survivors":{"a":18446744073709551615},"addresses":{"b":["10.0.0.2"]}}}"#;

    fn restore(uid: &str, record: &str) -> EtcdRestore {
        let metadata = json!({"name": "r", "uid": uid, "annotations": {PROGRESS: record}});
        serde_json::from_value(json!({"metadata": metadata, "spec": {"clusterName": "c"}})).unwrap()
    }

    #[test]
    fn continues_only_the_object_that_was_confirmed() {
        assert_eq!(
            restore("first", STORED).progress().unwrap().survivors["a"],
            u64::MAX
        );
        assert_eq!(restore("copy", STORED).phase(), Phase::Planning);
        assert_eq!(
            restore("copy", &STORED.replace("Fencing", "Completed")).phase(),
            Phase::Completed
        );
    }

    #[test]
    fn takes_no_damaged_or_newer_record_for_none() {
        assert_eq!(restore("first", STORED).unreadable_record(), None);
        for record in [
            &STORED[..40],
            &STORED.replace(r#""version":1"#, r#""version":2"#),
        ] {
            let restore = restore("first", record);
            assert_eq!(restore.unreadable_record(), Some(PROGRESS));
            assert_eq!(restore.running_operation(), Some(Operation::Repair));
        }
    }
}
