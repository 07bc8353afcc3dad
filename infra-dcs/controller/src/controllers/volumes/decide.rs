//! Decides the next step of each request, by the conventions of Kubernetes' CSI sidecars.

use std::time::Duration;

use dcs_api::{
    sequence::VIRTIO_SLOTS,
    volumes::{VolumeUsage, Volumes},
};
use dcs_proto::v1::{self, Volume};

use super::{
    index::Index,
    inventory::{Inventory, Node},
    objects::{Attachment, Claim, DRIVER, Objects, PersistentVolume, SELECTED_NODE, Subject},
    parameters::Parameters,
    step::{Call, Next, Write},
    work::{SLOW_TASK, Work},
};

/// Time in which a kubelet reports the volumes that it uses. A restored etcd has an old report.
const KUBELET_REPORT: Duration = Duration::from_secs(30);
/// Calls after which an attachment ends although its VM still has the volume.
const DETACH_ATTEMPTS: u32 = 3;
/// Time after which it ends in any case.
const DETACH_TIME: Duration = Duration::from_secs(180);
pub(super) const BUS: &str = "VIRTIO";

pub(super) struct Facts<'a, 'work> {
    pub settings: &'a Volumes,
    pub index: Index<'a>,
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
    (last + 1..=VIRTIO_SLOTS).find(|slot| disks().all(|disk| disk.sequence != *slot))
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
        let class = self.objects.classes.get(claim.class_name());
        // Users can copy the annotation that names this driver, but cannot change a class.
        let parameters = match class.filter(|class| class.provisioner == DRIVER) {
            Some(class) => Parameters::new(claim, class, self.settings),
            None => Err(format!(
                "StorageClass {} does not exist, or its provisioner is not {DRIVER}",
                claim.class_name()
            )),
        };
        Some(match (parameters, self.index.volume_named(&name)) {
            (Ok(parameters), Some(volume)) if volume.owner.is_some() || claim.is_pending() => self
                .obstacle(volume)
                .unwrap_or(Next::Write(Write::Publish(parameters, volume))),
            (Err(_), Some(volume)) if self.is_abandoned(claim, volume) => {
                self.obstacle(volume).unwrap_or_else(|| self.delete(volume))
            }
            _ if !claim.is_pending() => Next::Write(Write::RemoveFinalizer),
            (Ok(parameters), _) => self.create(name, parameters),
            (Err(problem), _) => Next::Blocked(problem),
        })
    }

    /// Returns whether the claim of a volume was deleted before it was bound. Without a class, the
    /// volume gets no `PersistentVolume` whose policy could decide. No pod can have written to it,
    /// unless the cluster was restored from a snapshot in which the claim still waited.
    fn is_abandoned(&self, claim: &Claim, volume: &Volume) -> bool {
        Subject::Claim(claim).is_deleting()
            && claim.spec.volume_name.is_empty()
            && volume.owner.is_some()
            && !volume.bound
            && self.index.keeper(volume).is_none()
    }

    fn delete(&self, volume: &'a Volume) -> Next<'a> {
        if self.objects.lacks_volumes {
            let cause = "the volume is kept while the cluster has too many PersistentVolumes, \
                         because one that is ignored may need it";
            return Next::Blocked(cause.to_owned());
        }
        Next::Call(Call::Delete(volume))
    }

    fn create(&self, name: String, parameters: Parameters<'a>) -> Next<'a> {
        let claim = parameters.claim;
        let selected = claim.annotation(SELECTED_NODE);
        let node = match selected {
            Some(name) => self.index.node(name),
            None if parameters.waits_for_pod() => return Next::InProgress,
            None => self.index.any_node,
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
        let Some(volume) = self.inventory.volumes.get(bound.handle()) else {
            return Some(missing(bound));
        };
        if claim.has_not_learned(volume.size_gib) && self.obstacle(volume).is_none() {
            return Some(Next::Write(Write::ExpandOnNode(claim, volume.size_gib)));
        }
        (requested > volume.size_gib && requested > present).then(|| {
            self.obstacle(volume)
                .or_else(|| self.wait_for_vm(volume))
                .unwrap_or_else(|| self.within_limits(Call::Grow(volume, requested)))
        })
    }

    /// An attached volume grows through its VM. If that is no Node, it belongs to someone else, or
    /// was deleted after the volumes were listed.
    fn wait_for_vm(&self, volume: &Volume) -> Option<Next<'a>> {
        match self.index.holder(volume) {
            Some(holder) => wait_for_ending(holder),
            None if volume.machine_urns.is_empty() => None,
            None => Some(Next::Wait(format!(
                "volume {} cannot grow while it is attached to a VM that is no Node",
                volume.name
            ))),
        }
    }

    fn maintain(&self, bound: &'a PersistentVolume) -> Option<Next<'a>> {
        let subject = Subject::Volume(bound);
        if subject.is_deleting() && bound.status.phase != "Bound" {
            return release(subject).filter(|_| !self.index.has_attachment(bound));
        }
        let volume = self.inventory.volumes.get(bound.handle())?;
        let has_grown =
            volume.size_gib > bound.spec.capacity.gb() && self.obstacle(volume).is_none();
        // Whoever sees the new capacity expects the claim to show the expansion.
        let claim = self.index.claim_of(bound);
        if has_grown && !claim.is_some_and(|claim| claim.has_not_learned(volume.size_gib)) {
            return Some(Next::Write(Write::SetCapacity(volume.size_gib)));
        }
        self.make_room(volume, subject)
    }

    /// A volume that the site did not detach keeps a slot, which the scheduler counts as free.
    fn make_room(&self, volume: &'a Volume, subject: Subject<'_>) -> Option<Next<'a>> {
        let holder = self.index.holder(volume)?;
        if !self.index.is_refusing(holder) || self.index.is_wanted(volume, holder) {
            return None;
        }
        self.obstacle(volume).or_else(|| self.free(volume, subject))
    }

    fn reclaim(&self, released: &'a PersistentVolume) -> Option<Next<'a>> {
        let subject = Subject::Volume(released);
        if self.index.has_attachment(released) {
            return Some(Next::InProgress);
        }
        let Some(volume) = self.inventory.volumes.get(released.handle()) else {
            return if subject.is_deleting() {
                release(subject)
            } else {
                Some(Next::Write(Write::Delete))
            };
        };
        if let Some(name) = self.index.keeper(volume) {
            return Some(Next::Blocked(format!(
                "the volume is kept until PersistentVolume {name} is deleted too"
            )));
        }
        let obstacle = self.obstacle(volume).or_else(|| self.free(volume, subject));
        Some(obstacle.unwrap_or_else(|| self.delete(volume)))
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
        let Some(node) = self.index.node(name) else {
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

    /// However the site fails to detach, the attachment ends. Core Cluster API would otherwise
    /// never stop the VM, and no pod could use the volume even there. It moves only when free.
    fn detach(&self, attachment: &'a Attachment) -> Option<Next<'a>> {
        let subject = Subject::Attachment(attachment);
        let end = release(subject)?;
        let bound = self.objects.volume_of(attachment);
        let Some(volume) = bound.and_then(|bound| self.inventory.volumes.get(bound.handle()))
        else {
            return Some(end);
        };
        let Some(node) = self.index.node(&attachment.spec.node_name) else {
            return Some(end);
        };
        let progress = self.work.requests.get(&subject.key());
        let is_overdue = progress.is_some_and(|progress| self.now >= progress.since + DETACH_TIME);
        match self.obstacle(volume) {
            _ if is_overdue => return Some(end),
            Some(Next::Blocked(_)) => return Some(end),
            Some(obstacle) => return Some(obstacle),
            None => {}
        }
        let is_refused = progress.is_some_and(|progress| {
            let failure = progress.failure.as_ref();
            failure.is_some_and(|failure| failure.is_refusal)
                || progress.attempts >= DETACH_ATTEMPTS
        });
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
        let Some(holder) = self.index.holder(volume) else {
            return Some(Next::Wait(format!(
                "volume {} is attached to a VM that is no Node; have it detached at the site",
                volume.name
            )));
        };
        if let Some(wait) = wait_for_ending(holder) {
            return Some(wait);
        }
        let name = &holder.name;
        if self.index.is_wanted(volume, holder) {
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
}

/// A VM that is being deleted gets no calls for its volumes: the controller of its machine detaches
/// them.
fn wait_for_ending<'a>(holder: &Node) -> Option<Next<'a>> {
    holder.is_ending.then(|| {
        Next::Wait(format!(
            "the volume is free when the site has detached it from the VM of Node {}, which is \
             being deleted; if its host has failed, have it detached in the portal",
            holder.name
        ))
    })
}

fn release<'a>(subject: Subject<'_>) -> Option<Next<'a>> {
    subject
        .has_finalizer()
        .then_some(Next::Write(Write::RemoveFinalizer))
}

/// A volume of another cluster gets the same message as one that does not exist. The message can
/// outlast the claim, so it names the `PersistentVolume`: a new claim has the same name.
fn missing<'a>(bound: &PersistentVolume) -> Next<'a> {
    Next::Blocked(format!(
        "the site has no volume {} of this cluster; if it was renamed, undo that; if it was \
         deleted, its data is lost, so replace the claim if it still has PersistentVolume {}",
        bound.handle(),
        Subject::Volume(bound).name()
    ))
}
