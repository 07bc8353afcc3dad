//! The kinds of a workload cluster that request volumes, with the fields that are read.

use std::{collections::BTreeMap, sync::Arc};

use k8s_openapi::api::{core::v1 as core_v1, storage::v1 as storage_v1};
use kube::{
    Resource, ResourceExt,
    api::{ApiResource, ObjectMeta},
};
use serde::{Deserialize, de::IgnoredAny};
use serde_json::Value;

use super::quantity;

/// Name of the CSI driver.
pub const DRIVER: &str = "dcs.infrastructure.cluster.x-k8s.io";
/// Keeps a request until its effect at the site is recorded or undone.
pub(super) const FINALIZER: &str = "dcs.infrastructure.cluster.x-k8s.io/volume";
/// Annotation of a claim with the Node that the scheduler has chosen.
pub(super) const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";
const PROVISIONER: &str = "volume.kubernetes.io/storage-provisioner";
/// Older charts name the class of a claim in this annotation.
const CLASS: &str = "volume.beta.kubernetes.io/storage-class";
pub(super) const DEFAULT_CLASS: &str = "storageclass.kubernetes.io/is-default-class";
/// All annotations that are read.
pub(super) const ANNOTATIONS: [&str; 4] = [SELECTED_NODE, PROVISIONER, CLASS, DEFAULT_CLASS];

/// The cached objects of one cluster. Those of other drivers are left out.
#[derive(Default)]
pub(super) struct Objects {
    pub claims: Vec<Arc<Claim>>,
    pub classes: BTreeMap<String, Arc<Class>>,
    pub volumes: BTreeMap<String, Arc<PersistentVolume>>,
    pub attachments: Vec<Arc<Attachment>>,
    /// Why further objects may exist, for the owner of the cluster.
    pub omissions: Vec<String>,
    /// Whether further `PersistentVolume`s may exist.
    pub lacks_volumes: bool,
}

impl Objects {
    pub fn volume_of(&self, attachment: &Attachment) -> Option<&PersistentVolume> {
        self.volumes
            .get(attachment.volume_name())
            .map(AsRef::as_ref)
    }

    /// Returns all requests. Pods that already have data come first.
    pub fn subjects(&self) -> impl Iterator<Item = Subject<'_>> {
        let attachments = self
            .attachments
            .iter()
            .map(|found| Subject::Attachment(found));
        attachments
            .chain(self.volumes.values().map(|found| Subject::Volume(found)))
            .chain(self.claims.iter().map(|found| Subject::Claim(found)))
    }

    /// Returns the object at which users look for the state of a request.
    pub fn audience(&self, subject: Subject<'_>) -> core_v1::ObjectReference {
        match subject {
            Subject::Claim(claim) => claim.object_ref(&()),
            Subject::Volume(volume) => volume.object_ref(&()),
            Subject::Attachment(attachment) => self
                .volume_of(attachment)
                .and_then(|volume| volume.spec.claim_ref.clone())
                .unwrap_or_else(|| attachment.object_ref(&())),
        }
    }
}

/// An object for which a step is taken.
#[derive(Clone, Copy, Debug)]
pub(super) enum Subject<'a> {
    Claim(&'a Claim),
    Volume(&'a PersistentVolume),
    Attachment(&'a Attachment),
}

/// Identifies a request. The deletion of an object is another request than its creation.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RequestKey {
    uid: Option<String>,
    is_deleting: bool,
}

impl<'a> Subject<'a> {
    pub fn metadata(self) -> &'a ObjectMeta {
        match self {
            Self::Claim(claim) => &claim.metadata,
            Self::Volume(volume) => &volume.metadata,
            Self::Attachment(attachment) => &attachment.metadata,
        }
    }

    pub fn resource(self) -> ApiResource {
        match self {
            Self::Claim(_) => ApiResource::erase::<Claim>(&()),
            Self::Volume(_) => ApiResource::erase::<PersistentVolume>(&()),
            Self::Attachment(_) => ApiResource::erase::<Attachment>(&()),
        }
    }

    pub fn name(self) -> &'a str {
        self.metadata().name.as_deref().unwrap_or_default()
    }

    pub fn key(self) -> RequestKey {
        RequestKey {
            uid: self.metadata().uid.clone(),
            is_deleting: self.is_deleting(),
        }
    }

    pub fn is_deleting(self) -> bool {
        self.metadata().deletion_timestamp.is_some()
    }

    pub fn has_finalizer(self) -> bool {
        self.metadata()
            .finalizers
            .iter()
            .flatten()
            .any(|name| name == FINALIZER)
    }
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Size {
    storage: String,
}

impl Size {
    /// Returns 0 if there is none.
    pub fn gb(&self) -> u64 {
        quantity::whole_gib(&self.storage).unwrap_or_default()
    }
}

#[derive(Clone, Debug, Default, Deserialize, Resource)]
#[resource(inherit = core_v1::PersistentVolumeClaim)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Claim {
    pub metadata: ObjectMeta,
    pub spec: ClaimSpec,
    pub status: ClaimStatus,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct ClaimSpec {
    pub access_modes: Vec<String>,
    pub data_source_ref: Option<DataSource>,
    pub resources: Resources,
    pub selector: Option<IgnoredAny>,
    storage_class_name: String,
    pub volume_attributes_class_name: String,
    pub volume_mode: Option<String>,
    pub volume_name: String,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct DataSource {
    pub kind: String,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Resources {
    pub requests: Size,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct ClaimStatus {
    pub allocated_resources: Size,
    pub capacity: Size,
    pub conditions: Vec<Value>,
}

impl Claim {
    pub fn annotation(&self, name: &str) -> Option<&str> {
        self.metadata
            .annotations
            .as_ref()?
            .get(name)
            .map(String::as_str)
    }

    pub fn provisioner(&self) -> Option<&str> {
        self.annotation(PROVISIONER)
    }

    /// Whether Kubernetes waits for this driver to create a volume. A populator fills another claim
    /// from its own kind of source, and binds the volume to this one.
    pub fn is_pending(&self) -> bool {
        let is_built_in = |source: &DataSource| {
            ["PersistentVolumeClaim", "VolumeSnapshot"].contains(&source.kind.as_str())
        };
        self.provisioner() == Some(DRIVER)
            && self.spec.volume_name.is_empty()
            && self.metadata.deletion_timestamp.is_none()
            && self.spec.data_source_ref.as_ref().is_none_or(is_built_in)
    }

    /// Returns whether the volume of a bound claim has grown to a size that its status lacks.
    pub fn has_not_learned(&self, size_gb: u64) -> bool {
        (1..size_gb).contains(&self.status.capacity.gb())
            && self.status.allocated_resources.gb() != size_gb
    }

    pub fn class_name(&self) -> &str {
        self.annotation(CLASS)
            .unwrap_or(&self.spec.storage_class_name)
    }

    /// Returns the name of the volume that is created for the claim. It reaches the site, so it has
    /// only the characters of a UID.
    pub fn new_volume_name(&self) -> String {
        let mut uid = self.metadata.uid.clone().unwrap_or_default();
        uid.retain(|letter| letter.is_ascii_alphanumeric() || letter == '-');
        format!("pvc-{uid:.36}")
    }
}

#[derive(Clone, Debug, Default, Deserialize, Resource)]
#[resource(inherit = storage_v1::StorageClass)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Class {
    pub metadata: ObjectMeta,
    pub allowed_topologies: Vec<IgnoredAny>,
    pub mount_options: Vec<String>,
    pub parameters: BTreeMap<String, String>,
    pub provisioner: String,
    pub reclaim_policy: Option<String>,
    pub volume_binding_mode: String,
}

impl Class {
    pub fn is_default(&self) -> bool {
        let mark = self.annotations().get(DEFAULT_CLASS);
        mark.is_some_and(|value| value == "true")
    }
}

#[derive(Clone, Debug, Default, Deserialize, Resource)]
#[resource(inherit = core_v1::PersistentVolume)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct PersistentVolume {
    pub metadata: ObjectMeta,
    pub spec: VolumeSpec,
    pub status: VolumeStatus,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct VolumeSpec {
    pub capacity: Size,
    claim_ref: Option<core_v1::ObjectReference>,
    pub csi: CsiSource,
    persistent_volume_reclaim_policy: String,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct CsiSource {
    pub driver: String,
    volume_handle: String,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct VolumeStatus {
    pub phase: String,
}

impl PersistentVolume {
    /// Returns the serial number of its volume at the site.
    pub fn handle(&self) -> &str {
        &self.spec.csi.volume_handle
    }

    /// Whether its user has asked to delete the data. Nothing else counts as such a request.
    pub fn is_given_up(&self) -> bool {
        self.status.phase == "Released"
            && self.spec.claim_ref.is_some()
            && self.spec.persistent_volume_reclaim_policy == "Delete"
    }
}

#[derive(Clone, Debug, Default, Deserialize, Resource)]
#[resource(inherit = storage_v1::VolumeAttachment)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Attachment {
    pub metadata: ObjectMeta,
    pub spec: AttachmentSpec,
    pub status: AttachmentStatus,
}

impl Attachment {
    /// Returns the name of its `PersistentVolume`.
    pub fn volume_name(&self) -> &str {
        &self.spec.source.persistent_volume_name
    }
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct AttachmentSpec {
    pub attacher: String,
    pub node_name: String,
    source: AttachmentSource,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct AttachmentSource {
    persistent_volume_name: String,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct AttachmentStatus {
    pub attached: bool,
}
