//! Answers in logarithmic time what a decision asks about other objects, so that a pass grows
//! linearly with their number.

use std::collections::{BTreeMap, BTreeSet};

use dcs_proto::v1::Volume;

use super::{
    inventory::{Inventory, Node},
    objects::{Claim, Objects, PersistentVolume, Subject},
    work::Work,
};

#[derive(Default)]
pub(super) struct Index<'a> {
    /// A Node that can tell where a volume without a pod may be created.
    pub any_node: Option<&'a Node>,
    /// By name, without those that are ending.
    nodes: BTreeMap<&'a str, &'a Node>,
    nodes_by_vm: BTreeMap<&'a str, &'a Node>,
    volumes_by_name: BTreeMap<&'a str, &'a Volume>,
    /// The bound claims, by the name of their `PersistentVolume`.
    claims: BTreeMap<&'a str, &'a Claim>,
    /// By handle, the name of a `PersistentVolume` that is not given up.
    keepers: BTreeMap<&'a str, &'a str>,
    /// The names of the `PersistentVolume`s that have an attachment.
    attached: BTreeSet<&'a str>,
    /// The handle and the Node of each attachment.
    wanted: BTreeSet<(&'a str, &'a str)>,
    /// The Nodes to which a volume could not be attached.
    refusing: BTreeSet<&'a str>,
}

impl<'a> Index<'a> {
    pub fn new(
        nodes: &'a [Node],
        objects: &'a Objects,
        inventory: &'a Inventory,
        work: &Work,
    ) -> Self {
        let staying = || nodes.iter().filter(|node| !node.is_ending);
        let mut index = Self {
            any_node: staying().min_by_key(|node| node.is_control_plane),
            nodes: staying().map(|node| (&*node.name, node)).collect(),
            nodes_by_vm: nodes.iter().map(|node| (&*node.vm, node)).collect(),
            volumes_by_name: inventory.by_name(),
            ..Self::default()
        };
        for claim in &objects.claims {
            if claim.status.capacity.gb() > 0 {
                index.claims.insert(&claim.spec.volume_name, claim);
            }
        }
        for (name, bound) in &objects.volumes {
            if !bound.is_given_up() {
                index.keepers.entry(bound.handle()).or_insert(name);
            }
        }
        for attachment in &objects.attachments {
            let node = &attachment.spec.node_name;
            index.attached.insert(attachment.volume_name());
            if let Some(bound) = objects.volume_of(attachment) {
                index.wanted.insert((bound.handle(), node));
            }
            let subject = Subject::Attachment(attachment);
            let progress = work.requests.get(&subject.key());
            if !subject.is_deleting() && progress.is_some_and(|found| found.failure.is_some()) {
                index.refusing.insert(node);
            }
        }
        index
    }

    pub fn node(&self, name: &str) -> Option<&'a Node> {
        self.nodes.get(name).copied()
    }

    /// Returns the Node whose VM has a volume.
    pub fn holder(&self, volume: &Volume) -> Option<&'a Node> {
        let mut vms = volume.machine_urns.iter();
        vms.find_map(|vm| self.nodes_by_vm.get(vm.as_str()).copied())
    }

    pub fn volume_named(&self, name: &str) -> Option<&'a Volume> {
        self.volumes_by_name.get(name).copied()
    }

    /// Returns the name of a `PersistentVolume` for which a volume must be kept.
    pub fn keeper(&self, volume: &Volume) -> Option<&'a str> {
        self.keepers.get(volume.serial.as_str()).copied()
    }

    pub fn claim_of(&self, bound: &PersistentVolume) -> Option<&'a Claim> {
        self.claims.get(Subject::Volume(bound).name()).copied()
    }

    pub fn has_attachment(&self, bound: &PersistentVolume) -> bool {
        self.attached.contains(Subject::Volume(bound).name())
    }

    /// Returns whether an attachment asks for a volume on a Node.
    pub fn is_wanted(&self, volume: &Volume, node: &Node) -> bool {
        self.wanted.contains(&(&*volume.serial, &*node.name))
    }

    /// Returns whether the last attempt of an attachment to a Node has failed.
    pub fn is_refusing(&self, node: &Node) -> bool {
        self.refusing.contains(node.name.as_str())
    }
}
