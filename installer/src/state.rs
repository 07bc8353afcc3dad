//! What a later run cannot find out by itself. Each intent is recorded before its effect.

use std::{collections::BTreeSet, net::IpAddr};

use anyhow::{Context, Result, ensure};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{
    folder::{self, Folder},
    media::Delivery,
};

pub const FILE: &str = "state.json";
const FORMAT: u32 = 1;
/// The format during a rescue, which an earlier installer could not continue. Format 2 is that of a
/// rescue that saves no data.
const RESCUE_FORMAT: u32 = 3;

#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct State {
    pub phase: Phase,
    pub test_vm: TestVm,
    /// What the test VM has found.
    #[serde(default)]
    pub delivery: Delivery,
    /// It is set from the phase `Creating` on.
    pub origin: Option<Origin>,
    /// The objects that the last move may have copied.
    pub moved: BTreeSet<Object>,
    /// The ID with which the cluster marks the VMs that it manages.
    pub management_id: Option<String>,
    /// A repair or restore that the user has confirmed. The phase is `SelfManaged` meanwhile.
    pub rescue: Option<Rescue>,
    /// Whether `stop` has only the control plane of the cluster left, whose API server then ends.
    #[serde(default)]
    pub is_stopping: bool,
}

/// What the user has confirmed, and how far it has come.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Rescue {
    pub step: Step,
    /// The snapshot to restore. That of the current data is known once it is saved.
    pub snapshot: Option<NamedTime>,
    /// The member of etcd whose data is saved first.
    pub current: Option<IpAddr>,
    /// Whether that data is restored.
    #[serde(default)]
    pub restores_current: bool,
    /// Whether the cluster answers, so that its current objects and data are saved.
    pub is_rollback: bool,
    /// The Machines that are given up, because their VMs do not run.
    pub lost: Vec<String>,
    /// URNs of the VMs that are stopped, because their providers cannot be paused.
    pub stop: Vec<String>,
    /// URNs of the VMs that are deleted, because they have no Machine.
    pub delete: Vec<String>,
}

impl Rescue {
    /// Otherwise the quorum is repaired.
    pub fn is_restore(&self) -> bool {
        self.snapshot.is_some() || self.restores_current
    }
}

/// Identifies a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamedTime {
    pub name: String,
    pub time: Timestamp,
}

/// The steps of a rescue, in their order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Step {
    /// The providers in the cluster may still act.
    #[default]
    Pausing,
    /// The temporary cluster gets paused objects.
    Importing,
    /// The current data is stored. Before a restore, etcd refuses writes from then on.
    Saving,
    /// Only in this step does the temporary cluster act.
    Restoring,
    /// The cluster gets paused objects.
    Returning,
    /// The cluster may act again.
    Resuming,
}

/// Which management cluster has the objects.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// There are no objects, so the temporary cluster has nothing to lose.
    #[default]
    Preparing,
    /// The temporary cluster.
    Creating,
    /// Either, during the move to the cluster.
    MovingIn,
    /// The cluster itself.
    SelfManaged,
    /// Either, during the move to the temporary cluster.
    MovingOut,
    /// The temporary cluster, which deletes them.
    Deleting,
}

/// The VM that tries the site, with the arguments of the adapter.
#[derive(Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum TestVm {
    #[default]
    Untried,
    MayExist(Vec<String>),
    Passed(Vec<String>),
}

/// What an installation was begun with.
#[derive(PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    /// Namespace and name of the Cluster.
    pub cluster: String,
    pub share: String,
    /// Each with its version.
    pub providers: Vec<String>,
}

/// An object that is moved.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Object {
    pub api_version: String,
    pub kind: String,
    pub namespace: Option<String>,
    pub name: String,
}

impl State {
    pub fn load(folder: &Folder) -> Result<Self> {
        let path = folder.private.join(FILE);
        let Some(text) = folder::read_optional(&path)? else {
            let has_keys = folder.temporary().exists() || folder.kubeconfig().exists();
            ensure!(
                !has_keys,
                "{} is missing; restore it from a copy of the folder. For a finished installation, \
                 you can also use a new folder with only the two files and private/backup.key",
                path.display()
            );
            let state = Self::default();
            state.save(folder)?;
            return Ok(state);
        };
        Self::parse(&text).with_context(|| format!("cannot read {}", path.display()))
    }

    fn parse(text: &str) -> Result<Self> {
        let stored: Value = serde_json::from_str(text)?;
        ensure!(
            (FORMAT..=RESCUE_FORMAT).any(|format| stored["format"] == format),
            "it has the format {}; use a later bundle",
            stored["format"]
        );
        Ok(serde_json::from_value(stored)?)
    }

    pub fn save(&self, folder: &Folder) -> Result<()> {
        let mut stored = serde_json::to_value(self)?;
        stored["format"] = self
            .rescue
            .as_ref()
            .map_or(FORMAT, |_| RESCUE_FORMAT)
            .into();
        folder::replace(&folder.private.join(FILE), format!("{stored:#}\n"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_format_1_and_refuses_a_later_one() {
        let stored = r#"{
            "format": 1, "phase": "MovingIn", "testVm": {"Passed": ["--create"]},
            "origin": {"cluster": "default/prod", "share": "nas:/a", "providers": ["dcs v0.3.0"]},
            "moved": [{"apiVersion": "v1", "kind": "Secret", "namespace": "default", "name": "a"}]
        }"#;
        assert!(State::parse(stored).unwrap().phase == Phase::MovingIn);
        let error = State::parse(r#"{"format": 4}"#).err().unwrap();
        assert!(error.to_string().contains("later bundle"));
    }

    #[test]
    fn reads_a_rescue_of_format_2() {
        let stored = r#"{
            "format": 2, "phase": "SelfManaged", "testVm": "Untried", "origin": null, "moved": [],
            "managementId": "id",
            "rescue": {
                "step": "Restoring", "snapshot": {"name": "s", "time": "2027-01-31T03:00:00Z"},
                "isRollback": false, "lost": ["a"], "stop": [], "delete": []
            }
        }"#;
        let rescue = State::parse(stored).unwrap().rescue.unwrap();
        assert!(rescue.is_restore() && rescue.current.is_none() && !rescue.restores_current);
    }
}
