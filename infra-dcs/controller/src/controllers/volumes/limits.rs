//! Bounds what is cached of a workload cluster, whatever its users store. Each kind has its own
//! limit, so that claims, which any user can create, never displace an attachment.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Debug,
    mem,
    sync::Arc,
};

use kube::{Resource, api::ObjectMeta};
use manager::{ObjectKey, informer::Admission};

use super::{
    inventory::Inventory,
    objects::{ANNOTATIONS, Attachment, Claim, Class, DRIVER, Objects, PersistentVolume, Subject},
};

/// Objects of one kind that are cached: twice the volumes that a cluster can have. As many more are
/// cached if they belong to volumes at the site.
pub(super) const MAX_OBJECTS: usize = 2000;
/// Limit for the fields of one object that are read, in KiB. Usual objects need less than two.
const MAX_KIB: usize = 8;

/// The serial numbers of a cluster's volumes at the site, and the names of their
/// `PersistentVolume`s.
#[derive(Default)]
pub(super) struct Known(BTreeSet<String>);

impl Known {
    pub fn new(inventory: &Inventory, objects: &Objects) -> Self {
        let created = inventory.volumes.values().filter_map(|volume| {
            let name = volume.name.strip_prefix(&inventory.prefix)?;
            Some(name.to_owned())
        });
        let found = objects
            .volumes
            .iter()
            .filter(|(_, bound)| inventory.volumes.contains_key(bound.handle()))
            .map(|(name, _)| name.clone());
        let serials = inventory.volumes.keys().cloned();
        Self(serials.chain(created).chain(found).collect())
    }
}

/// A kind that is cached.
pub(super) trait Cached: Resource + Debug {
    /// Returns whether the object can need a step, or matters for one.
    fn is_needed(&self) -> bool;
    /// Returns whether the object belongs to a volume at the site.
    fn is_known(&self, known: &Known) -> bool;
}

impl Cached for Claim {
    /// A claim that was bound by hand does not name its driver, so it counts while it is expanded.
    fn is_needed(&self) -> bool {
        let present = self.status.capacity.gb();
        let is_expanding = present > 0 && self.spec.resources.requests.gb() > present;
        match self.provisioner() {
            _ if Subject::Claim(self).has_finalizer() => true,
            Some(provisioner) => provisioner == DRIVER,
            None => is_expanding,
        }
    }

    fn is_known(&self, known: &Known) -> bool {
        known.0.contains(&self.new_volume_name())
    }
}

impl Cached for Class {
    /// The default may be a class of another driver.
    fn is_needed(&self) -> bool {
        self.provisioner == DRIVER || self.is_default()
    }

    fn is_known(&self, _: &Known) -> bool {
        false
    }
}

impl Cached for PersistentVolume {
    fn is_needed(&self) -> bool {
        self.spec.csi.driver == DRIVER
    }

    fn is_known(&self, known: &Known) -> bool {
        known.0.contains(self.handle())
    }
}

impl Cached for Attachment {
    fn is_needed(&self) -> bool {
        self.spec.attacher == DRIVER
    }

    fn is_known(&self, known: &Known) -> bool {
        known.0.contains(self.volume_name())
    }
}

/// Removes the metadata that nothing reads, and decides whether an object joins those that are
/// `cached`.
pub(super) fn admit<K: Cached>(object: &mut K, cached: usize, known: &Known) -> Admission {
    if !object.is_needed() {
        return Admission::Ignore;
    }
    let metadata = object.meta_mut();
    *metadata = without_unread_fields(mem::take(metadata));
    let has_room = cached < MAX_OBJECTS || cached < 2 * MAX_OBJECTS && object.is_known(known);
    // No field escapes this measure, not even one that is added later.
    if has_room && format!("{object:?}").len() <= MAX_KIB << 10 {
        Admission::Keep
    } else {
        Admission::OverLimit
    }
}

fn without_unread_fields(mut metadata: ObjectMeta) -> ObjectMeta {
    if let Some(annotations) = &mut metadata.annotations {
        annotations.retain(|name, _| ANNOTATIONS.contains(&name.as_str()));
    }
    ObjectMeta {
        annotations: metadata.annotations,
        deletion_timestamp: metadata.deletion_timestamp,
        finalizers: metadata.finalizers,
        name: metadata.name,
        namespace: metadata.namespace,
        resource_version: metadata.resource_version,
        uid: metadata.uid,
        ..ObjectMeta::default()
    }
}

/// Tells the owner of the cluster which objects exceed a limit.
pub(super) fn describe<K: Resource<DynamicType = ()>>(
    ignored: &ObjectKey,
    cached: &[Arc<K>],
) -> String {
    let mut namespaces = BTreeMap::<_, usize>::new();
    for namespace in cached.iter().flat_map(|found| &found.meta().namespace) {
        *namespaces.entry(namespace).or_default() += 1;
    }
    let largest = namespaces.into_iter().max_by_key(|(_, count)| *count);
    let largest = largest.map(|(name, _)| format!("; namespace {name} has the most"));
    format!(
        "{} {ignored} and maybe others are ignored, because the driver reads only {MAX_OBJECTS} {} \
         with {MAX_KIB} KiB of settings each{}. This report ends two minutes after enough of them \
         are deleted. Deleting a claim or a PersistentVolume can delete its data",
        K::kind(&()),
        K::plural(&()),
        largest.unwrap_or_default(),
    )
}
