//! Persistent state of a pool's disks, stored as an annotation of the pool. The status is rebuilt
//! from it.
//!
//! Only the pool controller writes it. A record is written before the call that it describes, with
//! the resource version of the pool. So no call is lost in a crash, and no machine can claim an
//! entry whose disks are being deleted.

use std::collections::BTreeMap;

use aws_lc_rs::digest;
use jiff::Timestamp;
use manager::ObjectKey;
use serde::{Deserialize, Serialize};

use super::format;
use crate::api::{DCSIpHostnamePool, pool::PersistentDiskStatus};

/// Annotation with the records.
pub const ANNOTATION: &str = dcs_api::pool::DISKS_ANNOTATION;

/// Identifies a disk in its pool.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct DiskKey {
    /// IP address of the pool entry.
    pub ip: String,
    /// Slot of the disk in its entry.
    pub slot: i64,
}

impl DiskKey {
    /// Creates a key.
    pub fn new(ip: &str, slot: i64) -> Self {
        Self {
            ip: ip.to_owned(),
            slot,
        }
    }

    /// Returns `namespace/pool/ip/slot`, by which marks and records name the disk.
    pub fn resource(&self, pool: &DCSIpHostnamePool) -> String {
        format!("{}/{self}", ObjectKey::of(pool))
    }

    /// Returns the name of the volume: the name of the pool and the first 8 hex digits of the
    /// SHA-256 of `ip/slot`.
    pub fn volume_name(&self, pool: &str) -> String {
        with_hash(pool, &self.to_string())
    }
}

/// Returns the name of a volume whose usual name a pool of another namespace has taken. `resource`
/// is that of its disk.
pub fn second_volume_name(resource: &str) -> String {
    with_hash(resource.split('/').nth(1).unwrap_or_default(), resource)
}

fn with_hash(pool: &str, text: &str) -> String {
    let hash = digest::digest(&digest::SHA256, text.as_bytes());
    format!("{pool}-{}", hex::encode(&hash.as_ref()[..4]))
}

impl std::fmt::Display for DiskKey {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{}/{}", self.ip, self.slot)
    }
}

impl From<DiskKey> for String {
    fn from(key: DiskKey) -> Self {
        key.to_string()
    }
}

impl TryFrom<String> for DiskKey {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let (ip, slot) = text
            .split_once('/')
            .ok_or_else(|| format!("{text:?} is not a disk key in the format ip/slot"))?;
        let slot = slot
            .parse()
            .map_err(|_| format!("{text:?} is not a disk key in the format ip/slot"))?;
        Ok(Self::new(ip, slot))
    }
}

/// Records of all disks of a pool.
pub type DiskRecords = BTreeMap<DiskKey, DiskRecord>;

/// Persistent state of a disk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[allow(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct DiskRecord {
    /// `namespace/pool/ip/slot` of the disk, once its volume is known to belong to it. Elsewhere,
    /// the record is a copy.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub disk: String,
    /// Name of the `DCSCluster` whose site has the volume.
    pub cluster: String,
    /// Name of the Machine that uses the disk or used it last.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub machine: String,
    /// UID of that Machine.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub machine_uid: String,
    /// Call that creates the volume, recorded before it is made.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub attempt: Option<Attempt>,
    /// URN of the volume, recorded once the volume is usable. From then on the volume is identified
    /// by its URN, not by its name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub volume: Option<String>,
    /// Whether the volume has its [`second_volume_name`].
    #[serde(skip_serializing_if = "is_false")]
    pub has_second_name: bool,
    /// Size of the volume in GiB.
    #[serde(skip_serializing_if = "is_zero")]
    pub size: u64,
    /// URN of the volume's datastore.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub datastore: String,
    /// URN of the VM to which the volume is or may be attached. It is recorded before the volume is
    /// attached, and removed once the volume is observed to be detached. Without a volume, it is
    /// the VM whose disk becomes this one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub vm: Option<String>,
    /// URN of the VM from which the disk was detached at the request of its machine. The disk is
    /// never attached to this VM again. The machine waits for this mark before it deletes the VM,
    /// because a call that attaches the disk may still be pending.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub left: Option<String>,
    /// URN of the VM whose guest has kept the earlier size when the volume was expanded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub old_size_in: Option<String>,
    /// Whether a guest has used the disk. If so, a missing file system means that data was lost.
    #[serde(skip_serializing_if = "is_false")]
    pub used: bool,
    /// Whether the disk was taken over from another implementation of this API. A guest may have
    /// used it.
    #[serde(skip_serializing_if = "is_false")]
    pub taken_over: bool,
    /// Whether the volume was created differently and does not have its name and properties yet.
    #[serde(skip_serializing_if = "is_false")]
    pub foreign: bool,
    /// Whether the volume is being deleted. It is recorded before the call and never reset.
    #[serde(skip_serializing_if = "is_false")]
    pub ending: bool,
    /// UID of the pool for which the site was asked to mark the volume, until the mark is seen.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub marked_for: String,
    /// Time at which the disk was last detached.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub freed: Option<Timestamp>,
    /// Running task at the site.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub task: Option<Task>,
    /// Last failure, until an operation succeeds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure: Option<Failure>,
}

impl DiskRecord {
    /// Returns whether the record names another disk than `resource`.
    pub fn is_copy(&self, resource: &str) -> bool {
        !self.disk.is_empty() && self.disk != resource
    }

    /// Returns whether the disk has or may have a volume of another `DCSCluster`.
    pub fn is_of_other_than(&self, cluster: &str) -> bool {
        !self.cluster.is_empty()
            && self.cluster != cluster
            && (self.volume.is_some() || self.attempt.is_some())
    }
}

/// A call that creates a volume.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attempt {
    /// Time at which the call was recorded.
    pub at: Timestamp,
    /// Requested size in GiB. Earlier releases have not recorded it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub size: Option<u64>,
}

/// Operation of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Work {
    /// Create the volume.
    Create,
    /// Attach the volume.
    Attach,
    /// Expand the volume.
    Grow,
    /// Detach the volume.
    Detach,
    /// Delete the volume.
    Delete,
}

/// A running task at the site.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Task {
    /// ID of the task at the site.
    pub id: String,
    /// Operation of the task.
    pub work: Work,
    /// Start of the task.
    pub since: Timestamp,
}

/// A failed operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    /// Description of the failure for users.
    pub message: String,
    /// Time of the next attempt.
    pub until: Timestamp,
    /// Whether the failure needs a change by the user.
    #[serde(default, skip_serializing_if = "is_false")]
    pub grave: bool,
}

#[allow(
    clippy::trivially_copy_pass_by_ref,
    reason = "the form that serde wants"
)]
fn is_zero(number: &u64) -> bool {
    *number == 0
}

#[allow(
    clippy::trivially_copy_pass_by_ref,
    reason = "the form that serde wants"
)]
fn is_false(value: &bool) -> bool {
    !*value
}

#[derive(Serialize, Deserialize)]
struct Document {
    disks: DiskRecords,
}

/// Parses the records of a pool. Fails if the annotation exists but cannot be parsed: acting
/// without the records could create a second volume or format one with data.
///
/// Other implementations of this API record their disks in the status only.
pub fn from_pool(pool: &DCSIpHostnamePool) -> Result<DiskRecords, String> {
    let document: Option<Document> = format::read(&pool.metadata, ANNOTATION)?;
    Ok(document.map_or_else(|| from_published_status(pool), |document| document.disks))
}

/// Returns records for the disks in a status that another implementation of this API wrote.
fn from_published_status(pool: &DCSIpHostnamePool) -> DiskRecords {
    // This provider always reports the number of entries.
    let status = pool.status.as_ref().filter(|status| status.total.is_none());
    let disks = status
        .map(|status| status.persistent_disk_status.as_slice())
        .unwrap_or_default();
    let record = |disk: &PersistentDiskStatus| {
        let text = |text: &Option<String>| text.clone().filter(|text| !text.is_empty());
        let volume = text(&disk.volume_urn);
        let vm = text(&disk.attached_vm_urn);
        let changed = disk.last_transition_time.as_ref().map(|time| time.0);
        let mut record = DiskRecord {
            machine: disk.owner_machine_name.clone().unwrap_or_default(),
            machine_uid: disk.owner_machine_uid.clone().unwrap_or_default(),
            datastore: disk.datastore_urn.clone().unwrap_or_default(),
            taken_over: true,
            volume,
            ..DiskRecord::default()
        };
        if record.volume.is_none() {
            // A volume without URN is being created.
            record.attempt = changed.map(|at| Attempt { at, size: None });
        } else if vm.is_none() {
            record.freed = changed;
        } else {
            record.vm = vm;
        }
        (DiskKey::new(&disk.ip, disk.slot), record)
    };
    disks.iter().map(record).collect()
}

/// Returns the value of the annotation, or `None` if there are no records.
pub fn to_annotation(disks: &DiskRecords) -> Option<String> {
    (!disks.is_empty()).then(|| {
        format::write(&Document {
            disks: disks.clone(),
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::DCSIpHostnamePoolSpec;

    #[test]
    fn derives_stable_volume_name() {
        assert_eq!(
            DiskKey::new("10.0.0.7", 0).volume_name("pool"),
            "pool-48fbf301"
        );
    }

    #[test]
    fn takes_over_disks_from_published_status() {
        let mut pool: DCSIpHostnamePool = serde_json::from_value(serde_json::json!({
            "apiVersion": "infrastructure.cluster.x-k8s.io/v1beta1",
            "kind": "DCSIpHostnamePool",
            "metadata": {"name": "p"},
            "spec": {"pool": []},
            "status": {
                "persistentDiskStatus": [
                    {
                        "ip": "10.0.0.7",
                        "slot": 0,
                        "phase": "Attached",
                        "volumeUrn": "urn:v",
                        "attachedVmUrn": "urn:vm",
                        "ownerMachineName": "m",
                        "ownerMachineUID": "1",
                        "lastTransitionTime": "2026-01-01T00:00:00Z",
                    },
                    {
                        "ip": "10.0.0.7",
                        "slot": 1,
                        "phase": "Available",
                        "volumeUrn": "urn:w",
                        "attachedVmUrn": "",
                        "lastTransitionTime": "2026-01-01T00:00:00Z",
                    },
                    {
                        "ip": "10.0.0.8",
                        "slot": 0,
                        "phase": "Creating",
                        "lastTransitionTime": "2026-01-01T00:00:00Z",
                    },
                ],
            },
        }))
        .unwrap();
        let records = from_pool(&pool).unwrap();
        let seen = |ip: &str, slot| {
            let record = &records[&DiskKey::new(ip, slot)];
            (
                record.volume.as_deref(),
                record.vm.as_deref(),
                record.freed.is_some(),
                record.attempt.is_some(),
            )
        };
        assert_eq!(
            seen("10.0.0.7", 0),
            (Some("urn:v"), Some("urn:vm"), false, false)
        );
        assert_eq!(seen("10.0.0.7", 1), (Some("urn:w"), None, true, false));
        assert_eq!(seen("10.0.0.8", 0), (None, None, false, true));
        pool.status.as_mut().unwrap().total = Some(0);
        assert_eq!(
            from_pool(&pool),
            Ok(DiskRecords::new()),
            "this provider wrote the status"
        );
    }

    #[test]
    fn round_trips_records_and_rejects_unreadable_ones() {
        let mut pool = DCSIpHostnamePool::new("p", DCSIpHostnamePoolSpec::default());
        assert_eq!(from_pool(&pool), Ok(DiskRecords::new()));
        let record = DiskRecord {
            cluster: "c".into(),
            volume: Some("urn:v".into()),
            used: true,
            ..DiskRecord::default()
        };
        let disks = DiskRecords::from([(DiskKey::new("10.0.0.7", 3), record)]);
        let mut write = |text: String| {
            pool.metadata.annotations = Some([(ANNOTATION.to_owned(), text)].into());
            from_pool(&pool)
        };
        assert_eq!(write(to_annotation(&disks).unwrap()), Ok(disks));
        for bad in [
            "{",
            r#"{"version": 9, "disks": {}}"#,
            r#"{"version": 1, "disks": {"10.0.0.7": {}}}"#,
        ] {
            assert!(write(bad.to_owned()).is_err(), "{bad}");
        }
    }
}
