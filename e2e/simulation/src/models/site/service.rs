//! The gRPC service of the adapter.

use std::{pin::Pin, sync::Arc};

use dcs_controller::api::CLUSTER_FINALIZER;
use dcs_proto::{
    MachineError,
    error::{GUEST_TOOLS, Reason},
    v1::{self, PowerState, machine_service_server::MachineService},
};
use futures::{Stream, StreamExt};
use parking_lot::MutexGuard;
use tokio::sync::mpsc;
use tonic::{Request, Response, Status};

use super::{
    Answer, BootMedia, COMPUTE_CLUSTER, Defect, FOLDER, NEIGHBOUR, Operation, PASSWORD,
    PORT_GROUP_URN, Site, State, calls::Changes, finished,
};
use crate::kinds::DCS_CLUSTER;

/// The service for one call.
#[derive(Clone)]
pub(super) struct Service {
    pub(super) site: Arc<Site>,
    /// Earlier calls of the process that makes this one.
    pub(super) changes: Arc<Changes>,
    /// Whether the task of this call fails.
    pub(super) fails: bool,
    /// Error with which this call is refused.
    pub(super) refusal: Option<MachineError>,
}

impl Service {
    /// Checks the session of a call, and returns the state of the site.
    fn open(&self, session: &str) -> Answer<MutexGuard<'_, State>> {
        self.refusal.clone().map_or(Ok(()), Err)?;
        let state = self.site.state.lock();
        if state.sessions.iter().any(|known| known == session) {
            return Ok(state);
        }
        Err(MachineError::new(
            Reason::SessionUnknown,
            "the session is unknown",
        ))
    }

    fn check(&self, session: &str) -> Answer<()> {
        self.open(session).map(drop)
    }

    /// Like [`Service::open`], for a call that changes these objects. Refused calls are checked and
    /// counted too.
    fn change(
        &self,
        session: &str,
        owner: Option<&v1::Owner>,
        objects: &[&str],
    ) -> Answer<MutexGuard<'_, State>> {
        self.site.check_change(&self.changes, owner, objects);
        let state = self.open(session)?;
        objects
            .iter()
            .filter(|urn| state.vms.contains_key(**urn))
            .try_for_each(|urn| self.site.find_vm(&state, urn).map(drop))?;
        Ok(state)
    }
}

type Reply<T> = Result<Response<T>, Status>;

fn reply<T>(answer: Answer<T>) -> Reply<T> {
    Ok(Response::new(answer?))
}

#[tonic::async_trait]
impl MachineService for Service {
    async fn open_session(
        &self,
        request: Request<v1::OpenSessionRequest>,
    ) -> Reply<v1::OpenSessionResponse> {
        self.refusal.clone().map_or(Ok(()), Err)?;
        if request.into_inner().key != PASSWORD {
            return Err(MachineError::new(Reason::Credentials, "wrong user or password").into());
        }
        let mut state = self.site.state.lock();
        let session = format!("session-{}", state.new_number());
        state.sessions.push(session.clone());
        Ok(Response::new(v1::OpenSessionResponse {
            session,
            site: "site-1".to_owned(),
        }))
    }

    async fn get_site(&self, request: Request<v1::GetSiteRequest>) -> Reply<v1::Site> {
        self.check(&request.into_inner().session)?;
        Ok(Response::new(v1::Site {
            id: "site-1".to_owned(),
            urn: "urn:sites:1".to_owned(),
            name: "site".to_owned(),
            status: if self.site.has(Defect::Abnormal) {
                "fault"
            } else {
                "normal"
            }
            .to_owned(),
            version: "8.6".to_owned(),
            capabilities: Vec::new(),
        }))
    }

    async fn resolve_placement(
        &self,
        request: Request<v1::ResolvePlacementRequest>,
    ) -> Reply<v1::Placement> {
        let request = request.into_inner();
        self.check(&request.session)?;
        let unresolved = self.site.unresolved(&request);
        let port_group = |name: &str| {
            if name == NEIGHBOUR {
                "urn:portgroups:2"
            } else {
                PORT_GROUP_URN
            }
        };
        let template = v1::Template {
            urn: "urn:templates:1".to_owned(),
            name: request.template.unwrap_or_default().name,
            cpus: 4,
            memory_mib: 8192,
            system_disk_gib: 20,
            system_datastore_urn: "urn:datastores:1".to_owned(),
            os_type: "Linux".to_owned(),
            architecture: "amd64".to_owned(),
        };
        Ok(Response::new(v1::Placement {
            template: Some(template),
            compute_cluster_urn: "urn:clusters:1".to_owned(),
            folder_urn: request
                .folder
                .map(|_| FOLDER.to_owned())
                .unwrap_or_default(),
            port_group_urns: request
                .networks
                .iter()
                .map(|network| port_group(&network.port_group_name).to_owned())
                .collect(),
            datastore_urns: request
                .datastores
                .iter()
                .map(|_| "urn:datastores:1".to_owned())
                .collect(),
            unresolved,
            ..v1::Placement::default()
        }))
    }

    async fn list_compute_clusters(
        &self,
        request: Request<v1::ListComputeClustersRequest>,
    ) -> Reply<v1::ListComputeClustersResponse> {
        self.check(&request.into_inner().session)?;
        let usable_hosts = if self.site.has(Defect::NoHosts) { 0 } else { 3 };
        let cluster = v1::ComputeCluster {
            urn: "urn:clusters:1".to_owned(),
            name: COMPUTE_CLUSTER.to_owned(),
            hosts: 3,
            usable_hosts,
            ..Default::default()
        };
        Ok(Response::new(v1::ListComputeClustersResponse {
            compute_clusters: vec![cluster],
        }))
    }

    /// The model has no hosts and datastores of its own.
    async fn get_site_health(
        &self,
        request: Request<v1::GetSiteHealthRequest>,
    ) -> Reply<v1::SiteHealth> {
        reply(
            self.check(&request.into_inner().session)
                .map(|()| v1::SiteHealth::default()),
        )
    }

    async fn create_machine(&self, request: Request<v1::CreateMachineRequest>) -> Reply<v1::Task> {
        let request = request.into_inner();
        drop(self.change(
            &request.session,
            request.owner.as_ref(),
            &[&request.attempt],
        )?);
        reply(self.site.create(request, self.fails))
    }

    async fn get_machine(&self, request: Request<v1::GetMachineRequest>) -> Reply<v1::Machine> {
        let request = request.into_inner();
        reply(
            self.site
                .find_vm(&*self.open(&request.session)?, &request.urn),
        )
    }

    async fn find_machines(
        &self,
        request: Request<v1::FindMachinesRequest>,
    ) -> Reply<v1::FindMachinesResponse> {
        let request = request.into_inner();
        let state = self.open(&request.session)?;
        let matches = |vm: &&v1::Machine| {
            let uid = vm
                .owner
                .as_ref()
                .map(|owner| owner.uid.as_str())
                .unwrap_or_default();
            (request.attempt.is_empty() || vm.attempt == request.attempt)
                && (request.owner_uid.is_empty() || uid == request.owner_uid)
                && (request.name.is_empty() || vm.name == request.name)
                && (request.address.is_empty()
                    || vm
                        .nics
                        .iter()
                        .any(|nic| nic.addresses.contains(&request.address)))
        };
        let machines = state
            .vms
            .values()
            .filter(matches)
            .filter_map(|vm| self.site.find_vm(&state, &vm.urn).ok());
        Ok(Response::new(v1::FindMachinesResponse {
            machines: machines.collect(),
        }))
    }

    async fn check_inventory(
        &self,
        request: Request<v1::CheckInventoryRequest>,
    ) -> Reply<v1::Inventory> {
        self.check(&request.into_inner().session)?;
        Ok(Response::new(v1::Inventory {
            finds_objects: !self.site.has(Defect::DeniesAll),
        }))
    }

    async fn move_machine(&self, request: Request<v1::MoveMachineRequest>) -> Reply<v1::Task> {
        let v1::MoveMachineRequest {
            session,
            urn,
            folder_urn,
            owner,
            ..
        } = request.into_inner();
        let mut state = self.change(&session, owner.as_ref(), &[&urn])?;
        state.vm(&urn)?;
        state
            .vms
            .entry(urn.clone())
            .and_modify(|vm| vm.folder_urn = Some(folder_urn));
        Ok(Response::new(finished(&urn)))
    }

    async fn power_on(&self, request: Request<v1::PowerOnRequest>) -> Reply<v1::Task> {
        let request = request.into_inner();
        drop(self.change(&request.session, request.owner.as_ref(), &[&request.urn])?);
        reply(self.site.set_power(
            &request.urn,
            PowerState::Stopped,
            PowerState::Running,
            self.fails,
        ))
    }

    async fn power_off(&self, request: Request<v1::PowerOffRequest>) -> Reply<v1::Task> {
        let v1::PowerOffRequest {
            session,
            urn,
            force,
            owner,
            ..
        } = request.into_inner();
        let needs_force = |vm: &v1::Machine| vm.state() == PowerState::Running && !vm.tools_running;
        let is_refused = self
            .change(&session, owner.as_ref(), &[&urn])?
            .vms
            .get(&urn)
            .is_some_and(needs_force)
            && !force;
        if is_refused {
            let refused = MachineError::new(Reason::Conflict, "the guest tools do not run");
            return Err(refused.about(GUEST_TOOLS, &urn).into());
        }
        reply(
            self.site
                .set_power(&urn, PowerState::Running, PowerState::Stopped, self.fails),
        )
    }

    async fn reset_machine(&self, request: Request<v1::ResetMachineRequest>) -> Reply<v1::Task> {
        let request = request.into_inner();
        let mut state = self.change(&request.session, request.owner.as_ref(), &[&request.urn])?;
        state.idle_vm(&request.urn, &[PowerState::Running])?;
        self.site.boot(&mut state, &request.urn);
        Ok(Response::new(finished(&request.urn)))
    }

    async fn delete_machine(&self, request: Request<v1::DeleteMachineRequest>) -> Reply<v1::Task> {
        let request = request.into_inner();
        self.site
            .check_change(&self.changes, request.owner.as_ref(), &[&request.urn]);
        self.check(&request.session)?;
        reply(self.site.delete(&request, self.fails))
    }

    async fn mark_machine(&self, request: Request<v1::MarkMachineRequest>) -> Reply<v1::Task> {
        let v1::MarkMachineRequest {
            session,
            urn,
            owner,
            take_over,
        } = request.into_inner();
        self.site.check_owner(owner.as_ref(), &urn);
        self.site.count_change(&self.changes, &urn);
        let mut state = self.open(&session)?;
        if state.unmarked.contains(&urn) && !take_over {
            return Err(
                MachineError::new(Reason::Conflict, format!("VM {urn} has no owner")).into(),
            );
        }
        state.unmarked.remove(&urn);
        state
            .vms
            .entry(urn.clone())
            .and_modify(|vm| vm.owner = owner);
        Ok(Response::new(finished(&urn)))
    }

    async fn mark_volume(&self, request: Request<v1::MarkVolumeRequest>) -> Reply<v1::Task> {
        let v1::MarkVolumeRequest {
            session,
            urn,
            owner,
            ..
        } = request.into_inner();
        let mut state = self.change(&session, owner.as_ref(), &[&urn])?;
        state
            .volumes
            .entry(urn.clone())
            .and_modify(|volume| volume.owner = owner);
        Ok(Response::new(finished(&urn)))
    }

    async fn grow_disk(&self, request: Request<v1::GrowDiskRequest>) -> Reply<v1::Task> {
        let request = request.into_inner();
        let mut state = self.change(
            &request.session,
            request.owner.as_ref(),
            &[&request.machine_urn, &request.volume_urn],
        )?;
        if !request.machine_urn.is_empty() {
            state.idle_vm(
                &request.machine_urn,
                &[PowerState::Stopped, PowerState::Running],
            )?;
        } else if state.volume(&request.volume_urn)?.bound {
            return Err(MachineError::new(Reason::Conflict, "the volume is attached").into());
        }
        let vm = request.machine_urn.clone();
        let operation = Operation::GrowDisk {
            vm,
            volume: request.volume_urn,
            gib: request.size_gib,
        };
        Ok(Response::new(self.site.start_task(
            &mut state,
            &request.machine_urn,
            operation,
            self.fails,
        )))
    }

    async fn get_console(&self, request: Request<v1::GetConsoleRequest>) -> Reply<v1::Console> {
        let request = request.into_inner();
        self.site.check_owner(request.owner.as_ref(), &request.urn);
        let name = self.open(&request.session)?.vm(&request.urn)?.name.clone();
        let has_failed = self
            .site
            .has_any(|defect| matches!(defect, Defect::BootError(vm) if vm == name));
        let output = if has_failed {
            "error execution phase preflight"
        } else {
            "login:"
        };
        Ok(Response::new(v1::Console {
            output: output.to_owned(),
        }))
    }

    async fn put_boot_media(
        &self,
        request: Request<v1::PutBootMediaRequest>,
    ) -> Reply<v1::BootMedia> {
        let request = request.into_inner();
        let path = format!("iso/{}", request.file_name);
        let mut state = self.change(&request.session, request.owner.as_ref(), &[&path])?;
        let size_bytes = request.user_data.len() as u64;
        let media = BootMedia {
            owner: request.owner,
            user_data: request.user_data,
            network_data: request.network_data,
        };
        self.site.record(format!("store boot medium {path}"), "");
        state.media.insert(path.clone(), media);
        Ok(Response::new(v1::BootMedia {
            path,
            datastore_urn: request.datastore_urn,
            size_bytes,
        }))
    }

    async fn attach_boot_media(
        &self,
        request: Request<v1::AttachBootMediaRequest>,
    ) -> Reply<v1::Task> {
        let request = request.into_inner();
        let mut state = self.change(
            &request.session,
            request.owner.as_ref(),
            &[&request.machine_urn, &request.path],
        )?;
        state.vm(&request.machine_urn)?;
        let operation = Operation::AttachMedia {
            vm: request.machine_urn.clone(),
            path: request.path,
        };
        Ok(Response::new(self.site.start_task(
            &mut state,
            &request.machine_urn,
            operation,
            self.fails,
        )))
    }

    async fn detach_boot_media(
        &self,
        request: Request<v1::DetachBootMediaRequest>,
    ) -> Reply<v1::Task> {
        let request = request.into_inner();
        let mut state = self.change(
            &request.session,
            request.owner.as_ref(),
            &[&request.machine_urn],
        )?;
        state.vm(&request.machine_urn)?;
        let operation = Operation::DetachMedia(request.machine_urn.clone());
        Ok(Response::new(self.site.start_task(
            &mut state,
            &request.machine_urn,
            operation,
            self.fails,
        )))
    }

    async fn delete_boot_media(
        &self,
        request: Request<v1::DeleteBootMediaRequest>,
    ) -> Reply<v1::DeleteBootMediaResponse> {
        let request = request.into_inner();
        let mut state = self.change(&request.session, request.owner.as_ref(), &[&request.path])?;
        if let Some(vm) = state
            .vms
            .values()
            .find(|vm| vm.boot_media == request.path && !request.path.is_empty())
        {
            return Err(MachineError::new(
                Reason::Conflict,
                format!("the medium is attached to {}", vm.name),
            )
            .into());
        }
        if self.site.has(Defect::FilesAreUnlisted) {
            return Ok(Response::new(v1::DeleteBootMediaResponse {
                unlisted: true,
            }));
        }
        self.site
            .record(format!("delete boot medium {}", request.path), "");
        let name = request.path.rsplit('/').next().unwrap_or_default();
        state
            .media
            .retain(|path, _| path.rsplit('/').next() != Some(name));
        Ok(Response::new(v1::DeleteBootMediaResponse::default()))
    }

    async fn create_volume(&self, request: Request<v1::CreateVolumeRequest>) -> Reply<v1::Task> {
        let request = request.into_inner();
        drop(self.change(&request.session, request.owner.as_ref(), &[&request.name])?);
        Ok(Response::new(self.site.create_volume(request, self.fails)))
    }

    async fn find_volumes(
        &self,
        request: Request<v1::FindVolumesRequest>,
    ) -> Reply<v1::FindVolumesResponse> {
        let request = request.into_inner();
        let found = self.open(&request.session)?.find_volumes(&request);
        let volumes = found
            .into_iter()
            .filter_map(|volume| self.site.show_volume(volume))
            .collect();
        Ok(Response::new(v1::FindVolumesResponse { volumes }))
    }

    async fn adopt_volume(
        &self,
        request: Request<v1::AdoptVolumeRequest>,
    ) -> Reply<v1::AdoptVolumeResponse> {
        let request = request.into_inner();
        let mut state = self.change(&request.session, request.owner.as_ref(), &[&request.urn])?;
        state.volume(&request.urn)?;
        state.volumes.entry(request.urn).and_modify(|volume| {
            volume.name = request.name;
            volume.owner = request.owner;
            if !self.site.has(Defect::VolumesKeepProperties) {
                volume.independent = true;
                volume.persistent = true;
            }
        });
        Ok(Response::new(v1::AdoptVolumeResponse {}))
    }

    async fn attach_volume(&self, request: Request<v1::AttachVolumeRequest>) -> Reply<v1::Task> {
        let request = request.into_inner();
        drop(self.change(
            &request.session,
            request.owner.as_ref(),
            &[&request.machine_urn, &request.volume_urn],
        )?);
        reply(self.site.attach_volume(&request, self.fails))
    }

    async fn detach_volume(&self, request: Request<v1::DetachVolumeRequest>) -> Reply<v1::Task> {
        let request = request.into_inner();
        drop(self.change(
            &request.session,
            request.owner.as_ref(),
            &[&request.machine_urn],
        )?);
        reply(self.site.detach_volume(&request, self.fails))
    }

    async fn delete_volume(&self, request: Request<v1::DeleteVolumeRequest>) -> Reply<v1::Task> {
        let request = request.into_inner();
        drop(self.change(&request.session, request.owner.as_ref(), &[&request.urn])?);
        reply(self.site.delete_volume(&request, self.fails))
    }

    async fn put_exclusion_rule(
        &self,
        request: Request<v1::PutExclusionRuleRequest>,
    ) -> Reply<v1::ExclusionRule> {
        let request = request.into_inner();
        for urn in &request.machine_urns {
            self.site.check_owner(request.owner.as_ref(), urn);
        }
        let mut state = self.change(&request.session, request.owner.as_ref(), &[&request.name])?;
        state.rule_owners.extend(
            request
                .owner
                .clone()
                .map(|owner| (request.name.clone(), owner)),
        );
        self.site.check_finalizer(
            DCS_CLUSTER,
            request.owner.as_ref(),
            CLUSTER_FINALIZER,
            &format!("rule {}", request.name),
        );
        let index = state.rules.get(&request.name).map_or(1, |rule| rule.index);
        let rule = v1::ExclusionRule {
            name: request.name.clone(),
            index,
            machine_urns: request.machine_urns,
        };
        self.site.record(format!("store rule {}", rule.name), "");
        // VRM migrates the VMs to different hosts.
        for (number, urn) in rule.machine_urns.iter().enumerate() {
            state
                .vms
                .entry(urn.clone())
                .and_modify(|vm| vm.host_urn = format!("urn:hosts:{number}"));
        }
        state.rules.insert(request.name, rule.clone());
        Ok(Response::new(rule))
    }

    async fn get_exclusion_rule(
        &self,
        request: Request<v1::GetExclusionRuleRequest>,
    ) -> Reply<v1::ExclusionRule> {
        let request = request.into_inner();
        self.site.check_owner(request.owner.as_ref(), &request.name);
        let found = self
            .open(&request.session)?
            .rules
            .get(&request.name)
            .cloned();
        reply(found.ok_or_else(|| MachineError::new(Reason::NotFound, "the rule does not exist")))
    }

    async fn delete_exclusion_rule(
        &self,
        request: Request<v1::DeleteExclusionRuleRequest>,
    ) -> Reply<v1::DeleteExclusionRuleResponse> {
        let request = request.into_inner();
        self.change(&request.session, request.owner.as_ref(), &[&request.name])?
            .rules
            .remove(&request.name);
        Ok(Response::new(v1::DeleteExclusionRuleResponse {}))
    }

    async fn get_task(&self, request: Request<v1::GetTaskRequest>) -> Reply<v1::Task> {
        let request = request.into_inner();
        let known = self
            .open(&request.session)?
            .tasks
            .get(&request.id)
            .map(|task| task.view.clone());
        let unknown = || v1::Task {
            id: request.id,
            state: v1::TaskState::Unknown.into(),
            ..finished("")
        };
        Ok(Response::new(known.unwrap_or_else(unknown)))
    }

    type WatchTasksStream = Pin<Box<dyn Stream<Item = Result<v1::Task, Status>> + Send>>;

    async fn watch_tasks(
        &self,
        request: Request<v1::WatchTasksRequest>,
    ) -> Reply<Self::WatchTasksStream> {
        let (sender, receiver) = mpsc::channel(64);
        self.open(&request.into_inner().session)?
            .watchers
            .push(sender);
        let stream = futures::stream::unfold(receiver, |mut receiver| async move {
            let task = receiver.recv().await?;
            Some((task, receiver))
        });
        Ok(Response::new(stream.boxed()))
    }
}
