//! Calls that change the site, and the reads that precede them.

use dcs_api::{limits::LimitCheck, volumes::Storage};
use dcs_proto::{
    MachineError,
    error::Reason,
    v1::{self, Volume},
};
use manager::{ObjectKey, fault};

use super::{Actor, Error};
use crate::{
    controllers::{
        quota,
        volumes::{
            decide::{BUS, free_slot},
            inventory::Node,
            objects::Subject,
            parameters::Parameters,
            step::{Call, Write},
            work::{Failure, Task, VM_PAUSE, Work},
        },
    },
    guest::zone_label,
    site::Site,
};

const BY_IDENTITY: &str = "the identity of the cluster does not allow it";

/// Writes the present management cluster into the mark of a volume.
pub async fn mark(site: &Site, volume: &Volume, owner: &v1::Owner) -> Result<(), MachineError> {
    let sent = site.call(|mut client, session| {
        let request = v1::MarkVolumeRequest {
            session,
            urn: volume.urn.clone(),
            owner: Some(owner.clone()),
            take_over: false,
        };
        async move { client.mark_volume(request).await }
    });
    fault::around("volumes-mark", sent).await.map(drop)
}

impl Actor<'_> {
    pub(super) async fn call(
        &self,
        work: &mut Work,
        subject: Subject<'_>,
        call: &Call<'_>,
    ) -> Result<(), Error> {
        let machine = self.machine_of(call);
        let limit = |machine| self.recent_calls.limit(machine, self.clock.now());
        if let Some(delay) = machine.as_ref().and_then(limit) {
            work.pause(call.vm(), delay, self.clock.monotonic());
            let cause = "its VM has had many changes, and gets the next within half a minute";
            return Err(Failure::new(cause).into());
        }
        let begin = |machine| self.recent_calls.begin(machine, self.clock.now());
        let _running = machine.as_ref().map(begin);
        self.confirm(subject).await?;
        let answer = self.prepare_and_send(work, call).await?;
        if let Some(machine) = &machine {
            self.recent_calls
                .insert(machine, "change a volume of pods", None, self.clock.now());
        }
        let id = match answer {
            Ok(task) => Some(task.id),
            Err(error) if error.reason == Reason::OutcomeUnknown => None,
            Err(error) => {
                work.pause(call.vm(), VM_PAUSE, self.clock.monotonic());
                return Err(error.into());
            }
        };
        let volume = call.volume_name();
        tracing::info!(
            volume,
            step = call.describe(),
            "Called the site for a volume."
        );
        let task = Task {
            id,
            request: subject.key(),
            vm: call.vm().map(str::to_owned),
            size_gb: call.size_gb(),
            since: self.clock.monotonic(),
        };
        work.tasks.insert(volume.to_owned(), task);
        Ok(())
    }

    /// Returns the `DCSMachine` whose VM a call changes.
    fn machine_of(&self, call: &Call<'_>) -> Option<ObjectKey> {
        let vm = call.vm()?;
        let node = self.nodes.iter().find(|node| node.vm == vm)?;
        Some(ObjectKey::of(self.infra).with_name(&node.machine))
    }

    /// Returns the answer to the call. Fails if that was not sent.
    async fn prepare_and_send(
        &self,
        work: &Work,
        call: &Call<'_>,
    ) -> Result<Result<v1::Task, MachineError>, Error> {
        macro_rules! send {
            ($effect:literal, $method:ident, $request:ident { $($field:ident: $value:expr),+ }) => {{
                let sent = self.site.call(|mut client, session| {
                    let request = v1::$request {
                        session,
                        owner: Some(self.owner.clone()),
                        $($field: $value.to_owned(),)+
                        ..Default::default()
                    };
                    async move { client.$method(request).await }
                });
                fault::around($effect, sent).await
            }};
        }
        Ok(match call {
            Call::Create {
                name,
                parameters,
                node,
            } => {
                let datastore = self.place(parameters, node).await?;
                self.reserve(work, call)?;
                send!(
                    "volumes-create",
                    create_volume,
                    CreateVolumeRequest {
                        name: name,
                        size_gib: parameters.size_gb(),
                        datastore_urn: datastore,
                        provisioning: i32::from(parameters.provisioning)
                    }
                )
            }
            Call::Grow(volume, size) => {
                self.reserve(work, call)?;
                send!(
                    "volumes-grow",
                    grow_disk,
                    GrowDiskRequest {
                        machine_urn: call.vm().unwrap_or_default(),
                        volume_urn: volume.urn,
                        size_gib: size
                    }
                )
            }
            Call::Attach(volume, node) => {
                let slot = free_slot(&self.site.vm(&node.vm).await?, self.inventory)
                    .ok_or_else(|| Failure::new("its VM has no free slot; use another Node"))?;
                send!(
                    "volumes-attach",
                    attach_volume,
                    AttachVolumeRequest {
                        machine_urn: node.vm,
                        volume_urn: volume.urn,
                        sequence: slot,
                        bus: BUS
                    }
                )
            }
            Call::TakeBack(volume, node) if self.may_be_mounted(volume, node).await? => {
                let cause = "its kubelet has not unmounted it; if the Node hangs, power its VM off";
                return Err(Failure::new(cause).into());
            }
            Call::Detach(volume, node) | Call::TakeBack(volume, node) => {
                send!(
                    "volumes-detach",
                    detach_volume,
                    DetachVolumeRequest {
                        machine_urn: node.vm,
                        volume_urn: volume.urn
                    }
                )
            }
            Call::Delete(volume) => {
                send!(
                    "volumes-delete",
                    delete_volume,
                    DeleteVolumeRequest {
                        urn: volume.urn,
                        name: volume.name
                    }
                )
            }
        })
    }

    /// The report of a kubelet outlasts its VM.
    async fn may_be_mounted(&self, volume: &Volume, node: &Node) -> Result<bool, Error> {
        Ok(self.is_in_use(volume, &node.name).await?
            && self.site.vm(&node.vm).await?.state() != v1::PowerState::Stopped)
    }

    fn check_identity(&self, check: impl FnOnce(&mut LimitCheck<'_>)) -> Result<(), Failure> {
        let Some(mut limits) = self
            .site
            .identity()
            .and_then(|identity| LimitCheck::new(identity))
        else {
            return Ok(());
        };
        check(&mut limits);
        limits
            .take_result()
            .map_err(|problem| Failure::for_owner(BY_IDENTITY, problem))
    }

    /// Checks all limits. Earlier calls of this reconcile may have taken the room.
    fn reserve(&self, work: &Work, call: &Call<'_>) -> Result<(), Error> {
        let used = self.inventory.usage(work, self.objects);
        let after = self
            .settings
            .add(used, call.growth().unwrap_or_default())
            .map_err(|_| Error::Outdated)?;
        self.check_identity(|limits| limits.volume_size("the claim", call.size_gb()))?;
        let request = quota::Request::pod_volumes(&self.owner.resource, after.total_gb);
        let permit = self.quota.permit(self.infra, request, self.clock.now());
        Ok(permit.map_err(|problem| Failure::for_owner(BY_IDENTITY, problem))?)
    }

    /// Returns the URN of the first datastore that fits. Without one, the pod may try another zone.
    async fn place(&self, parameters: &Parameters<'_>, node: &Node) -> Result<String, Error> {
        let zone = self.site.vm(&node.vm).await?.compute_cluster_urn;
        let mut problems = Vec::new();
        for storage in &parameters.storage {
            match self.try_storage(parameters, *storage, &zone).await? {
                Ok(urn) => return Ok(urn),
                Err(problem) => problems.push(problem),
            }
        }
        self.write(Subject::Claim(parameters.claim), &Write::Reschedule)
            .await?;
        let cause = "no allowed datastore in the zone of its Node can take it";
        Err(Failure::for_owner(cause, problems.join("; ")).into())
    }

    /// Returns the URN of a datastore, or why this storage does not fit.
    async fn try_storage(
        &self,
        parameters: &Parameters<'_>,
        storage: Storage<'_>,
        zone: &str,
    ) -> Result<Result<String, String>, MachineError> {
        if let Err(failure) = self.check_identity(|limits| limits.storage("volumes", storage)) {
            return Ok(Err(failure.detail));
        }
        let mut reference = v1::DatastoreReference {
            needed_gib: parameters.size_gb(),
            provisioning: parameters.provisioning.into(),
            ..Default::default()
        };
        match storage {
            Storage::Datastore(name) => reference.name = name.to_owned(),
            Storage::DatastoreCluster(name) => reference.cluster_name = name.to_owned(),
        }
        let names = v1::ResolvePlacementRequest {
            compute_cluster: Some(v1::Reference {
                urn: zone.to_owned(),
                ..Default::default()
            }),
            datastores: vec![reference],
            ..Default::default()
        };
        let mut placement = self.site.resolve_placement(names).await?;
        if let Some(unresolved) = placement.unresolved.pop() {
            return Ok(Err(unresolved.message));
        }
        let urn = placement.datastore_urns.pop().unwrap_or_default();
        let reaching = self.site.compute_clusters_reaching(&urn).await?;
        Ok(if reaching.iter().any(|cluster| cluster.urn == zone) {
            Ok(urn)
        } else {
            Err(format!("connect all hosts of {zone} to {urn}"))
        })
    }

    /// Returns the zones that can use a volume, or `None` if all can.
    pub(super) async fn zones(&self, volume: &Volume) -> Result<Option<Vec<String>>, Error> {
        let reaching = self
            .site
            .compute_clusters_reaching(&volume.datastore_urn)
            .await?;
        if reaching.len() == self.site.compute_clusters().await?.len() {
            return Ok(None);
        }
        let with_hosts = reaching.iter().filter(|cluster| cluster.hosts > 0);
        Ok(Some(
            with_hosts
                .map(|cluster| zone_label(&cluster.name))
                .collect(),
        ))
    }
}
