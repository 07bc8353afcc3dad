//! Decides the next step of each request, by the conventions of Kubernetes' CSI sidecars.

use std::time::Duration;

use dcs_api::volumes::{VolumeUsage, Volumes};
use dcs_proto::v1::{self, Volume};

use super::{
    inventory::{Inventory, Node},
    objects::{Attachment, Claim, Objects, PersistentVolume, SELECTED_NODE, Subject},
    parameters::Parameters,
    step::{Call, Next, Write},
    work::{SLOW_TASK, Work},
};

/// Time in which a kubelet reports the volumes that it uses. A restored etcd has an old report.
const KUBELET_REPORT: Duration = Duration::from_secs(30);
/// A VM has this many slots for VIRTIO disks.
const SLOTS: u32 = 25;
pub(super) const BUS: &str = "VIRTIO";

pub(super) struct Facts<'a, 'work> {
    pub settings: &'a Volumes,
    pub nodes: &'a [Node],
    pub objects: &'a Objects,
    pub inventory: &'a Inventory,
    pub work: &'work Work,
    pub usage: VolumeUsage,
    pub now: Duration,
}

/// Returns whether a pod waits for a request, whatever the site has.
pub(super) fn is_awaited(subject: Subject<'_>) -> bool {
    match subject {
        Subject::Claim(claim) => claim.is_pending(),
        Subject::Attachment(attachment) => !attachment.status.attached || subject.is_deleting(),
        Subject::Volume(_) => false,
    }
}

/// Returns a slot behind the machine's own disks, so that these keep their order in the guest.
pub(super) fn free_slot(vm: &v1::Machine, inventory: &Inventory) -> Option<u32> {
    let disks = || {
        vm.disks
            .iter()
            .filter(|disk| [BUS, ""].contains(&disk.bus.as_str()))
    };
    let own = disks().filter(|disk| !inventory.volumes.contains_key(&disk.serial));
    let last = own.map(|disk| disk.sequence).max().unwrap_or(1);
    (last + 1..=SLOTS).find(|slot| disks().all(|disk| disk.sequence != *slot))
}

impl<'a> Facts<'a, '_> {
    /// Returns `None` if the request is fulfilled.
    pub fn decide(&self, subject: Subject<'a>) -> Option<Next<'a>> {
        match subject {
            Subject::Claim(claim) if claim.is_pending() || subject.has_finalizer() => {
                self.provision(claim)
            }
            Subject::Claim(claim) => self.expand(claim),
            Subject::Volume(volume) if volume.is_given_up() => self.reclaim(volume),
            Subject::Volume(volume) => self.maintain(volume),
            Subject::Attachment(attachment) if subject.is_deleting() => self.detach(attachment),
            Subject::Attachment(attachment) => self.attach(attachment),
        }
    }

    /// A claim that is deleted meanwhile still gets its `PersistentVolume`, whose policy then
    /// decides on the volume.
    fn provision(&self, claim: &'a Claim) -> Option<Next<'a>> {
        let subject = Subject::Claim(claim);
        if self.objects.volumes.contains_key(&claim.new_volume_name()) {
            return release(subject);
        }
        let name = self.inventory.name_for(claim);
        if let Some(running) = self.task(&name) {
            return Some(running);
        }
        let parameters = match self.objects.classes.get(claim.class_name()) {
            Some(class) => Parameters::new(claim, class, self.settings),
            None => Err(format!(
                "StorageClass {} does not exist",
                claim.class_name()
            )),
        };
        Some(match (parameters, self.inventory.named(&name)) {
            (Ok(parameters), Some(volume)) if volume.owner.is_some() || claim.is_pending() => self
                .obstacle(volume)
                .unwrap_or(Next::Write(Write::Publish(parameters, volume))),
            _ if !claim.is_pending() => Next::Write(Write::RemoveFinalizer),
            (Ok(parameters), _) => self.create(name, parameters),
            (Err(problem), _) => Next::Blocked(problem),
        })
    }

    fn create(&self, name: String, parameters: Parameters<'a>) -> Next<'a> {
        let claim = parameters.claim;
        let selected = claim.annotation(SELECTED_NODE);
        let node = match selected {
            Some(name) => self.node(name),
            None if parameters.waits_for_pod() => return Next::InProgress,
            None => self
                .nodes
                .iter()
                .filter(|node| !node.is_ending)
                .min_by_key(|node| node.is_control_plane),
        };
        let Some(node) = node else {
            return selected.map_or(Next::InProgress, |_| Next::Write(Write::Reschedule));
        };
        match self.within_limits(Call::Create {
            name,
            parameters,
            node,
        }) {
            Next::Call(_) if !Subject::Claim(claim).has_finalizer() => {
                Next::Write(Write::AddFinalizer)
            }
            next => next,
        }
    }

    fn expand(&self, claim: &'a Claim) -> Option<Next<'a>> {
        let bound = self.objects.volumes.get(&claim.spec.volume_name)?;
        // Any claim can name a volume, but only a bound one has a capacity.
        let present = Some(claim.status.capacity.gb()).filter(|size| *size > 0)?;
        let requested = claim.spec.resources.requests.gb();
        let capacity = bound.spec.capacity.gb();
        if present < capacity && claim.status.allocated_resources.gb() != capacity {
            return Some(Next::Write(Write::ExpandOnNode(claim, capacity)));
        }
        let Some(volume) = self.inventory.volumes.get(bound.handle()) else {
            return Some(missing(bound));
        };
        (requested > volume.size_gib && requested > present).then(|| {
            self.obstacle(volume)
                .or_else(|| self.holder(volume).and_then(wait_for_ending))
                .unwrap_or_else(|| self.within_limits(Call::Grow(volume, requested)))
        })
    }

    fn maintain(&self, bound: &'a PersistentVolume) -> Option<Next<'a>> {
        let subject = Subject::Volume(bound);
        if subject.is_deleting() && bound.status.phase != "Bound" {
            return release(subject).filter(|_| !self.has_attachment(bound));
        }
        let volume = self.inventory.volumes.get(bound.handle())?;
        let has_grown =
            volume.size_gib > bound.spec.capacity.gb() && self.obstacle(volume).is_none();
        has_grown.then_some(Next::Write(Write::SetCapacity(volume.size_gib)))
    }

    fn reclaim(&self, released: &'a PersistentVolume) -> Option<Next<'a>> {
        let subject = Subject::Volume(released);
        if self.has_attachment(released) {
            return Some(Next::InProgress);
        }
        let Some(volume) = self.inventory.volumes.get(released.handle()) else {
            return if subject.is_deleting() {
                release(subject)
            } else {
                Some(Next::Write(Write::Delete))
            };
        };
        let mut all = self.objects.volumes.iter();
        if let Some((name, _)) =
            all.find(|(_, other)| other.handle() == released.handle() && !other.is_given_up())
        {
            return Some(Next::Blocked(format!(
                "the volume is kept until PersistentVolume {name} is deleted too"
            )));
        }
        let obstacle = self.obstacle(volume).or_else(|| self.free(volume, subject));
        Some(obstacle.unwrap_or(Next::Call(Call::Delete(volume))))
    }

    /// The status of the attachment proves nothing: etcd may have been restored, or a new machine
    /// may have the name of the Node.
    fn attach(&self, attachment: &'a Attachment) -> Option<Next<'a>> {
        let subject = Subject::Attachment(attachment);
        let name = &attachment.spec.node_name;
        let Some(bound) = self.objects.volume_of(attachment) else {
            return Some(Next::Blocked(
                "its PersistentVolume does not exist".to_owned(),
            ));
        };
        let Some(volume) = self.inventory.volumes.get(bound.handle()) else {
            return Some(missing(bound));
        };
        let Some(node) = self.node(name) else {
            return Some(Next::Blocked(format!(
                "Node {name} has no Machine, or that is being deleted; the pod needs another Node"
            )));
        };
        if !subject.has_finalizer() {
            return Some(Next::Write(Write::AddFinalizer));
        }
        let is_there = volume.bound && volume.machine_urns.contains(&node.vm);
        if is_there && attachment.status.attached {
            return None;
        }
        Some(match self.obstacle(volume) {
            Some(obstacle) => obstacle,
            None if is_there => Next::Write(Write::SetAttached),
            None => self
                .free(volume, subject)
                .unwrap_or(Next::Call(Call::Attach(volume, node))),
        })
    }

    /// If the site refuses, the attachment ends anyway. Core Cluster API would otherwise never stop
    /// the VM, and no pod could use the volume even there. It still moves only when it is free.
    fn detach(&self, attachment: &'a Attachment) -> Option<Next<'a>> {
        let subject = Subject::Attachment(attachment);
        let end = release(subject)?;
        let bound = self.objects.volume_of(attachment);
        let Some(volume) = bound.and_then(|bound| self.inventory.volumes.get(bound.handle()))
        else {
            return Some(end);
        };
        let Some(node) = self.node(&attachment.spec.node_name) else {
            return Some(end);
        };
        if let Some(obstacle) = self.obstacle(volume) {
            return Some(obstacle);
        }
        let progress = self.work.requests.get(&subject.key());
        let failure = progress.and_then(|progress| progress.failure.as_ref());
        let is_refused = failure.is_some_and(|failure| failure.is_refusal);
        let is_there = volume.bound && volume.machine_urns.contains(&node.vm);
        Some(if is_there && !is_refused {
            Next::Call(Call::Detach(volume, node))
        } else {
            end
        })
    }

    /// Returns what must happen before a volume is free, or `None` if it is.
    fn free(&self, volume: &'a Volume, subject: Subject<'_>) -> Option<Next<'a>> {
        if !volume.bound {
            return None;
        }
        let Some(holder) = self.holder(volume) else {
            return Some(Next::Wait(format!(
                "volume {} is attached to a VM that is no Node; have it detached at the site",
                volume.name
            )));
        };
        if let Some(wait) = wait_for_ending(holder) {
            return Some(wait);
        }
        let name = &holder.name;
        let is_wanted = self.objects.attachments.iter().any(|attachment| {
            attachment.spec.node_name == *name
                && self
                    .objects
                    .volume_of(attachment)
                    .is_some_and(|bound| bound.handle() == volume.serial)
        });
        if is_wanted {
            return Some(Next::Blocked(format!(
                "the volume is in use on Node {name}; stop its pod there"
            )));
        }
        let progress = self.work.requests.get(&subject.key());
        Some(
            if progress.is_some_and(|progress| self.now >= progress.since + KUBELET_REPORT) {
                Next::Call(Call::TakeBack(volume, holder))
            } else {
                Next::Wait(format!("the volume is still attached to Node {name}"))
            },
        )
    }

    /// Returns what prevents any step with a volume.
    fn obstacle(&self, volume: &Volume) -> Option<Next<'a>> {
        let name = &volume.name;
        if let Some(running) = self.task(name) {
            Some(running)
        } else if volume.owner.is_none() {
            Some(Next::Blocked(format!(
                "volume {name} has no mark; the site must keep custom properties"
            )))
        } else if !volume.usable {
            Some(Next::Wait(format!(
                "volume {name} has the status {} at the site",
                volume.status_text
            )))
        } else if volume.bound && volume.machine_urns.is_empty() {
            Some(Next::Wait(format!(
                "the site does not show yet which VM has volume {name}"
            )))
        } else {
            None
        }
    }

    fn task(&self, volume: &str) -> Option<Next<'a>> {
        let task = self.work.tasks.get(volume)?;
        Some(if self.now < task.since + SLOW_TASK {
            Next::InProgress
        } else {
            Next::Wait(format!(
                "a task for volume {volume} has not ended; check it at the site"
            ))
        })
    }

    fn within_limits(&self, call: Call<'a>) -> Next<'a> {
        match self
            .settings
            .add(self.usage, call.growth().unwrap_or_default())
        {
            Ok(_) => Next::Call(call),
            Err(problem) => Next::Blocked(problem),
        }
    }

    fn node(&self, name: &str) -> Option<&'a Node> {
        self.nodes
            .iter()
            .find(|node| node.name == name && !node.is_ending)
    }

    /// Returns the Node whose VM has a volume.
    fn holder(&self, volume: &Volume) -> Option<&'a Node> {
        self.nodes
            .iter()
            .find(|node| volume.machine_urns.contains(&node.vm))
    }

    fn has_attachment(&self, volume: &PersistentVolume) -> bool {
        let attachments = self.objects.attachments.iter();
        attachments
            .filter_map(|attachment| self.objects.volume_of(attachment))
            .any(|other| other.metadata.name == volume.metadata.name)
    }
}

/// A VM that is being deleted gets no calls for its volumes: the controller of its machine detaches
/// them.
fn wait_for_ending<'a>(holder: &Node) -> Option<Next<'a>> {
    holder.is_ending.then(|| {
        Next::Wait(format!(
            "the volume is free when the VM of Node {} has stopped",
            holder.name
        ))
    })
}

fn release<'a>(subject: Subject<'_>) -> Option<Next<'a>> {
    subject
        .has_finalizer()
        .then_some(Next::Write(Write::RemoveFinalizer))
}

/// A volume of another cluster gets the same message as one that does not exist.
fn missing<'a>(bound: &PersistentVolume) -> Next<'a> {
    Next::Blocked(format!(
        "the site has no volume {} of this cluster; if it was renamed, undo that, and if it was \
         deleted, replace the claim",
        bound.handle()
    ))
}
