//! Stub of the adapter: a machine service on a Unix socket with configurable responses, which
//! records all calls.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    pin::Pin,
    sync::Arc,
    time::Duration,
};

use dcs_controller::site::Sites;
use dcs_proto::{
    MachineError,
    credentials::Credentials,
    error::Reason,
    v1::{
        self,
        machine_service_server::{MachineService, MachineServiceServer},
    },
};
use parking_lot::Mutex;
use tokio::{net::UnixListener, sync::mpsc};
use tokio_stream::{Stream, wrappers::ReceiverStream, wrappers::UnixListenerStream};
use tonic::{Request, Response, Status, body::Body, metadata::MetadataMap, transport::Server};
use tower::{Service as _, service_fn, util::BoxCloneSyncService};

/// Time after which the adapter reports that an endpoint does not respond.
const SILENCE: Duration = Duration::from_secs(16);

/// Configuration of the stub, and the calls that it received.
#[derive(Default)]
pub struct State {
    pub openings: Vec<v1::OpenSessionRequest>,
    /// IDs of the open sessions.
    pub sessions: BTreeSet<String>,
    /// Errors for the next requests to open a session. Further requests succeed.
    pub refusals: Vec<MachineError>,
    /// Calls by name, with their metadata.
    pub calls: Vec<(&'static str, MetadataMap)>,
    /// Whether calls on VMs never return.
    pub hangs: bool,
    /// Number of calls that were cancelled by their callers.
    pub abandoned: usize,
    /// Error that calls on VMs and reads of exclusion rules return.
    pub error: Option<MachineError>,
    /// Error that only the creation of a VM returns.
    pub clone_error: Option<MachineError>,
    /// Requests that created a VM.
    pub clones: Vec<v1::CreateMachineRequest>,
    /// VMs that searches return.
    pub machines: Vec<v1::Machine>,
    /// URNs without a VM. Every other URN has a VM, each on a different host.
    pub missing: BTreeSet<String>,
    /// Whether the site finds no VM or volume at all.
    pub finds_nothing: bool,
    pub compute_clusters: Vec<v1::ComputeCluster>,
    /// Hosts and datastores. Without them, the call is not implemented.
    pub health: Option<v1::SiteHealth>,
    /// Answer to all requests to resolve names. Without it, the call is not implemented.
    pub placement: Option<v1::Placement>,
    /// Request for the last boot medium.
    pub medium: Option<v1::PutBootMediaRequest>,
    /// Volumes, with the VMs to which they are attached.
    pub volumes: Vec<v1::Volume>,
    /// Names of the calls that changed a VM, a volume or a rule.
    pub changes: Vec<&'static str>,
    /// Runs during the next of these calls.
    pub during_change: Option<Box<dyn FnOnce() + Send>>,
    /// Members of each exclusion rule, by compute cluster and name.
    pub rules: BTreeMap<(String, String), Vec<String>>,
    /// Endpoints that do not respond.
    pub silent: BTreeSet<String>,
    pub watchers: Vec<mpsc::Sender<Result<v1::Task, Status>>>,
}

/// A running stub. Dropping it stops the server and deletes the socket.
pub struct Stub {
    pub state: Arc<Mutex<State>>,
    pub socket: PathBuf,
    folder: tempfile::TempDir,
    serving: tokio::task::JoinHandle<()>,
}

impl Drop for Stub {
    fn drop(&mut self) {
        self.serving.abort();
    }
}

impl Stub {
    pub fn start() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let socket = folder.path().join("machine.sock");
        let state = Arc::new(Mutex::new(State::default()));
        let listener = UnixListener::bind(&socket).unwrap();
        let service = MachineServiceServer::new(Service(Arc::clone(&state)));
        let serving = tokio::spawn(async move {
            let served = Server::builder().add_service(service);
            served
                .serve_with_incoming(UnixListenerStream::new(listener))
                .await
                .unwrap();
        });
        Self {
            state,
            socket,
            folder,
            serving,
        }
    }

    pub fn sites(&self) -> Sites {
        assert!(self.folder.path().exists());
        Sites::at_socket(self.socket.clone())
    }

    /// As an adapter that has started again: it knows no session.
    pub fn forget_sessions(&self) {
        let mut state = self.state.lock();
        state.sessions.clear();
        state.watchers.clear();
    }

    pub fn openings(&self) -> usize {
        self.state.lock().openings.len()
    }

    /// Waits until something is the case.
    pub async fn until(&self, what: &str, holds: impl Fn(&State) -> bool) {
        let waiting = async {
            while !holds(&self.state.lock()) {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), waiting)
            .await
            .unwrap_or_else(|_| panic!("not {what}"));
    }
}

/// Sites behind the stub without a socket, so that time can be paused.
pub fn in_process(state: &Arc<Mutex<State>>) -> Sites {
    let service = MachineServiceServer::new(Service(Arc::clone(state)));
    Sites::with_transport(BoxCloneSyncService::new(service_fn(
        move |request: http::Request<Body>| {
            let mut service = service.clone();
            async move {
                match service.call(request).await {
                    Ok(answer) => Ok(answer),
                    Err(never) => match never {},
                }
            }
        },
    )))
}

/// Returns valid credentials.
pub fn credentials() -> Credentials {
    Credentials {
        endpoint: "https://10.0.0.1:7443".into(),
        user: "capi".into(),
        key: "canary-password".to_owned().into(),
        user_type: v1::UserType::Interconnect,
        site: "S".into(),
        ca_bundle: String::new(),
        insecure_skip_tls_verify: false,
        media_share: None,
        profile: String::new(),
        not_before: 0,
        version: String::new(),
    }
}

struct Service(Arc<Mutex<State>>);

/// Counts calls that are cancelled before they return.
struct Underway(Arc<Mutex<State>>);

impl Drop for Underway {
    fn drop(&mut self) {
        self.0.lock().abandoned += 1;
    }
}

impl Service {
    fn known(&self, session: &str) -> Result<(), Status> {
        if self.0.lock().sessions.contains(session) {
            return Ok(());
        }
        Err(MachineError::new(Reason::SessionUnknown, "the session is not known").into())
    }

    /// Changes the state. The task is done at once.
    fn change(&self, call: &'static str, change: impl FnOnce(&mut State)) -> Response<v1::Task> {
        let mut state = self.0.lock();
        state.changes.push(call);
        change(&mut state);
        if let Some(event) = state.during_change.take() {
            event();
        }
        Response::new(v1::Task::default())
    }

    async fn answer<T>(
        &self,
        call: &'static str,
        session: &str,
        metadata: &MetadataMap,
        answer: T,
    ) -> Result<Response<T>, Status> {
        self.0.lock().calls.push((call, metadata.clone()));
        self.known(session)?;
        if self.0.lock().hangs {
            let _underway = Underway(Arc::clone(&self.0));
            std::future::pending::<()>().await;
        }
        match self.0.lock().error.clone() {
            Some(error) => Err(error.into()),
            None => Ok(Response::new(answer)),
        }
    }
}

/// Implements the service. Methods that no test calls return an error.
macro_rules! service {
    ($($refused:ident($request:ident) -> $answer:ident),* $(,)?) => {
        #[tonic::async_trait]
        impl MachineService for Service {
            async fn open_session(
                &self,
                request: Request<v1::OpenSessionRequest>,
            ) -> Result<Response<v1::OpenSessionResponse>, Status> {
                // Let concurrent callers run, which must wait for this session.
                tokio::task::yield_now().await;
                let request = request.into_inner();
                let is_silent = self.0.lock().silent.contains(&request.endpoint);
                self.0.lock().openings.push(request);
                if is_silent {
                    tokio::time::sleep(SILENCE).await;
                    return Err(MachineError::new(
                        Reason::Unreachable,
                        "the endpoint cannot be reached",
                    )
                    .into());
                }
                let mut state = self.0.lock();
                if !state.refusals.is_empty() {
                    return Err(state.refusals.remove(0).into());
                }
                let session = format!("session-{}", state.openings.len());
                state.sessions.insert(session.clone());
                Ok(Response::new(v1::OpenSessionResponse {
                    session,
                    site: "S".into(),
                }))
            }

            async fn get_machine(
                &self,
                request: Request<v1::GetMachineRequest>,
            ) -> Result<Response<v1::Machine>, Status> {
                let metadata = request.metadata().clone();
                let request = request.into_inner();
                let host_urn = format!("host of {}", request.urn);
                let known = self
                    .0
                    .lock()
                    .machines
                    .iter()
                    .find(|vm| vm.urn == request.urn)
                    .cloned();
                let machine = v1::Machine {
                    urn: request.urn,
                    host_urn,
                    ..known.unwrap_or_default()
                };
                let machine = self
                    .answer("GetMachine", &request.session, &metadata, machine)
                    .await?;
                if self.0.lock().missing.contains(&machine.get_ref().urn) {
                    return Err(
                        MachineError::new(Reason::NotFound, "there is no such machine").into(),
                    );
                }
                Ok(machine)
            }

            async fn find_machines(
                &self,
                request: Request<v1::FindMachinesRequest>,
            ) -> Result<Response<v1::FindMachinesResponse>, Status> {
                let request = request.into_inner();
                self.known(&request.session)?;
                let fits = |wanted: &str, known: &str| wanted.is_empty() || wanted == known;
                let mut machines = self.0.lock().machines.clone();
                machines.retain(|vm| {
                    fits(&request.attempt, &vm.attempt) && fits(&request.name, &vm.name)
                });
                Ok(Response::new(v1::FindMachinesResponse { machines }))
            }

            async fn create_machine(
                &self,
                request: Request<v1::CreateMachineRequest>,
            ) -> Result<Response<v1::Task>, Status> {
                let metadata = request.metadata().clone();
                let session = request.get_ref().session.clone();
                if let Some(error) = self.0.lock().clone_error.clone() {
                    return Err(error.into());
                }
                self.0.lock().clones.push(request.into_inner());
                let task = v1::Task {
                    id: "task".into(),
                    entity_urn: "urn:vm".into(),
                    ..v1::Task::default()
                };
                self.answer("CreateMachine", &session, &metadata, task)
                    .await
            }

            async fn get_exclusion_rule(
                &self,
                request: Request<v1::GetExclusionRuleRequest>,
            ) -> Result<Response<v1::ExclusionRule>, Status> {
                let request = request.into_inner();
                self.known(&request.session)?;
                if let Some(error) = self.0.lock().error.clone() {
                    return Err(error.into());
                }
                match self
                    .0
                    .lock()
                    .rules
                    .get(&(request.compute_cluster_urn, request.name))
                    .cloned()
                {
                    Some(machine_urns) => Ok(Response::new(v1::ExclusionRule {
                        machine_urns,
                        ..v1::ExclusionRule::default()
                    })),
                    None => {
                        Err(MachineError::new(Reason::NotFound, "there is no such rule").into())
                    }
                }
            }

            async fn put_exclusion_rule(
                &self,
                request: Request<v1::PutExclusionRuleRequest>,
            ) -> Result<Response<v1::ExclusionRule>, Status> {
                let request = request.into_inner();
                self.known(&request.session)?;
                self.0.lock().changes.push("PutExclusionRule");
                self.0.lock().rules.insert(
                    (request.compute_cluster_urn, request.name),
                    request.machine_urns,
                );
                Ok(Response::new(v1::ExclusionRule::default()))
            }

            async fn delete_exclusion_rule(
                &self,
                request: Request<v1::DeleteExclusionRuleRequest>,
            ) -> Result<Response<v1::DeleteExclusionRuleResponse>, Status> {
                let request = request.into_inner();
                self.known(&request.session)?;
                self.0
                    .lock()
                    .rules
                    .remove(&(request.compute_cluster_urn, request.name));
                Ok(Response::new(v1::DeleteExclusionRuleResponse {}))
            }

            async fn check_inventory(
                &self,
                _: Request<v1::CheckInventoryRequest>,
            ) -> Result<Response<v1::Inventory>, Status> {
                Ok(Response::new(v1::Inventory {
                    finds_objects: !self.0.lock().finds_nothing,
                }))
            }

            async fn mark_machine(
                &self,
                request: Request<v1::MarkMachineRequest>,
            ) -> Result<Response<v1::Task>, Status> {
                let request = request.into_inner();
                Ok(self.change("MarkMachine", |state| {
                    if let Some(vm) = state.machines.iter_mut().find(|vm| vm.urn == request.urn) {
                        vm.owner = request.owner;
                    }
                }))
            }

            async fn mark_volume(
                &self,
                request: Request<v1::MarkVolumeRequest>,
            ) -> Result<Response<v1::Task>, Status> {
                let request = request.into_inner();
                Ok(self.change("MarkVolume", |state| {
                    state
                        .volumes
                        .iter_mut()
                        .find(|volume| volume.urn == request.urn)
                        .unwrap()
                        .owner = request.owner;
                }))
            }

            async fn power_off(
                &self,
                request: Request<v1::PowerOffRequest>,
            ) -> Result<Response<v1::Task>, Status> {
                let urn = request.into_inner().urn;
                Ok(self.change("PowerOff", |state| {
                    let vm = state.machines.iter_mut().find(|vm| vm.urn == urn);
                    vm.unwrap().state = v1::PowerState::Stopped.into();
                }))
            }

            async fn power_on(
                &self,
                request: Request<v1::PowerOnRequest>,
            ) -> Result<Response<v1::Task>, Status> {
                let urn = request.into_inner().urn;
                Ok(self.change("PowerOn", |state| {
                    let vm = state.machines.iter_mut().find(|vm| vm.urn == urn);
                    vm.unwrap().state = v1::PowerState::Running.into();
                }))
            }

            async fn delete_machine(
                &self,
                request: Request<v1::DeleteMachineRequest>,
            ) -> Result<Response<v1::Task>, Status> {
                let urn = request.into_inner().urn;
                Ok(self.change("DeleteMachine", |state| {
                    state.machines.retain(|vm| vm.urn != urn);
                    state.missing.insert(urn);
                }))
            }

            async fn find_volumes(
                &self,
                request: Request<v1::FindVolumesRequest>,
            ) -> Result<Response<v1::FindVolumesResponse>, Status> {
                self.0
                    .lock()
                    .calls
                    .push(("FindVolumes", request.metadata().clone()));
                let request = request.into_inner();
                let mut volumes = self.0.lock().volumes.clone();
                volumes.retain(|volume| {
                    volume.name.starts_with(&request.name_prefix)
                        && [&volume.urn, ""].contains(&request.urn.as_str())
                });
                Ok(Response::new(v1::FindVolumesResponse { volumes }))
            }

            async fn adopt_volume(
                &self,
                request: Request<v1::AdoptVolumeRequest>,
            ) -> Result<Response<v1::AdoptVolumeResponse>, Status> {
                let request = request.into_inner();
                self.change("AdoptVolume", |state| {
                    let volume = state
                        .volumes
                        .iter_mut()
                        .find(|volume| volume.urn == request.urn);
                    volume.unwrap().name = request.name;
                });
                Ok(Response::new(v1::AdoptVolumeResponse {}))
            }

            async fn detach_volume(
                &self,
                request: Request<v1::DetachVolumeRequest>,
            ) -> Result<Response<v1::Task>, Status> {
                let urn = request.into_inner().volume_urn;
                Ok(self.change("DetachVolume", |state| {
                    state
                        .machines
                        .iter_mut()
                        .for_each(|vm| vm.disks.retain(|disk| disk.volume_urn != urn));
                    let volume = state
                        .volumes
                        .iter_mut()
                        .find(|volume| volume.urn == urn)
                        .unwrap();
                    volume.bound = false;
                    volume.machine_urns = Vec::new();
                }))
            }

            async fn put_boot_media(
                &self,
                request: Request<v1::PutBootMediaRequest>,
            ) -> Result<Response<v1::BootMedia>, Status> {
                let metadata = request.metadata().clone();
                let request = request.into_inner();
                self.0.lock().medium = Some(request.clone());
                self.answer(
                    "PutBootMedia",
                    &request.session,
                    &metadata,
                    v1::BootMedia::default(),
                )
                .await
            }

            async fn list_compute_clusters(
                &self,
                request: Request<v1::ListComputeClustersRequest>,
            ) -> Result<Response<v1::ListComputeClustersResponse>, Status> {
                self.known(&request.into_inner().session)?;
                let compute_clusters = self.0.lock().compute_clusters.clone();
                Ok(Response::new(v1::ListComputeClustersResponse {
                    compute_clusters,
                }))
            }

            async fn get_site_health(
                &self,
                request: Request<v1::GetSiteHealthRequest>,
            ) -> Result<Response<v1::SiteHealth>, Status> {
                let health = self
                    .0
                    .lock()
                    .health
                    .clone()
                    .ok_or_else(|| Status::unimplemented("get_site_health"))?;
                self.answer(
                    "GetSiteHealth",
                    &request.get_ref().session,
                    request.metadata(),
                    health,
                )
                .await
            }

            async fn resolve_placement(
                &self,
                _: Request<v1::ResolvePlacementRequest>,
            ) -> Result<Response<v1::Placement>, Status> {
                let placement = self.0.lock().placement.clone();
                placement
                    .map(Response::new)
                    .ok_or_else(|| Status::unimplemented("resolve_placement"))
            }

            async fn get_site(
                &self,
                request: Request<v1::GetSiteRequest>,
            ) -> Result<Response<v1::Site>, Status> {
                self.known(&request.into_inner().session)?;
                Ok(Response::new(v1::Site::default()))
            }

            type WatchTasksStream = Pin<Box<dyn Stream<Item = Result<v1::Task, Status>> + Send>>;

            async fn watch_tasks(
                &self,
                request: Request<v1::WatchTasksRequest>,
            ) -> Result<Response<Self::WatchTasksStream>, Status> {
                self.known(&request.into_inner().session)?;
                let (sender, receiver) = mpsc::channel(8);
                self.0.lock().watchers.push(sender);
                Ok(Response::new(Box::pin(ReceiverStream::new(receiver))))
            }

            $(
                async fn $refused(&self, _: Request<v1::$request>) -> Result<Response<v1::$answer>, Status> {
                    Err(Status::unimplemented(stringify!($refused)))
                }
            )*
        }
    };
}

service! {
    reset_machine(ResetMachineRequest) -> Task,
    move_machine(MoveMachineRequest) -> Task,
    grow_disk(GrowDiskRequest) -> Task,
    get_console(GetConsoleRequest) -> Console,
    attach_boot_media(AttachBootMediaRequest) -> Task,
    detach_boot_media(DetachBootMediaRequest) -> Task,
    delete_boot_media(DeleteBootMediaRequest) -> DeleteBootMediaResponse,
    create_volume(CreateVolumeRequest) -> Task,
    attach_volume(AttachVolumeRequest) -> Task,
    delete_volume(DeleteVolumeRequest) -> Task,
    get_task(GetTaskRequest) -> Task,
}
