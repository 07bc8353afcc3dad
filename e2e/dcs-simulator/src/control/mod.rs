//! The control API for tests: state of the site, faults, and changes that are not possible with
//! VRM's API. `GET /` returns a page with the state.

use std::{collections::HashMap, net::SocketAddr, path::PathBuf, sync::Arc, time::Instant};

use axum::{
    Json, Router,
    body::Bytes,
    extract::{Path, Query, Request, State},
    middleware::Next,
    response::{Html, IntoResponse, Response},
    routing::{MethodFilter, MethodRouter, delete, get, on, post},
};
use http::StatusCode;
use serde::{
    Deserialize, Serialize,
    de::{DeserializeOwned, IgnoredAny},
};
use serde_json::{Value, json};

mod guests;
mod portal;

use crate::{
    audit::Record,
    engine::Engine,
    fabric::load_balancer::{Backend, Backends},
    faults::FaultRule,
    site::{
        ComputeCluster, Site, Vm, VmId, VmStatus, Volume,
        drs::Rule,
        files::File,
        inventory::{DatastoreFile, PortGroupFile, TemplateFile},
        policy::Policy,
        power::PowerOffResult,
        sessions::Account,
    },
    vrm::views,
};

const DELETE: MethodFilter = MethodFilter::DELETE;
const PATCH: MethodFilter = MethodFilter::PATCH;
const POST: MethodFilter = MethodFilter::POST;
const PUT: MethodFilter = MethodFilter::PUT;

type App = State<Arc<Engine>>;
type Answer = Result<Json<Value>, ControlError>;

pub fn router(engine: Arc<Engine>, load_balancers: Vec<(SocketAddr, Backends)>) -> Router {
    Router::new()
        .route("/", get(async || Html(include_str!("page.html"))))
        .route("/healthz", get(async || "ok"))
        .route(
            "/vms",
            read(|site| site.vms.values().map(|vm| vm_view(site, vm)).collect()),
        )
        .route("/vms/{vm}", delete(delete_vm))
        .route("/vms/{vm}/power-off", change(POST, power_off))
        .route("/vms/{vm}/reset", change(POST, reset))
        .route("/vms/{vm}/status", change(PUT, set_status))
        .route("/vms/{vm}/description", change(PUT, set_description))
        .merge(guests::routes())
        .merge(portal::routes())
        .route(
            "/volumes",
            read(|site| {
                site.volumes
                    .values()
                    .map(|volume| volume_view(site, volume))
                    .collect()
            }),
        )
        .route("/volumes/{id}", change(DELETE, delete_volume))
        .route(
            "/tasks",
            read(|site| {
                site.tasks
                    .values()
                    .map(|task| views::task(site, task))
                    .collect()
            }),
        )
        .route("/tasks/resume", apply(POST, resume))
        .route("/files", get(files))
        .route(
            "/rules",
            read(|site| site.clusters.values().flat_map(rules).collect()),
        )
        .route(
            "/load-balancers",
            get(async move || {
                Json(
                    load_balancers
                        .iter()
                        .map(load_balancer_view)
                        .collect::<Value>(),
                )
            }),
        )
        .route(
            "/hosts",
            read(|site| {
                site.hosts
                    .values()
                    .map(|host| views::host(site, host))
                    .collect()
            }),
        )
        .route("/hosts/{name}", change(PUT, set_host))
        .route("/console/{vm}", get(console))
        .route("/audit", get(audit))
        .route("/counters", get(counters))
        .route("/counters/reset", post(reset_counters))
        .route("/violations", read(|site| json!(site.violations())))
        .merge(fault_routes())
        .merge(inventory_routes())
        .route(
            "/sessions/expire",
            apply(POST, |site, _: IgnoredAny| site.sessions.clear()),
        )
        .route(
            "/restart",
            apply(POST, |site, _: IgnoredAny| site.restart(site.now)),
        )
        .route("/clock/advance", post(advance_clock))
        .route("/state/save", post(save))
        .route("/state/load", post(load))
        .layer(axum::middleware::from_fn_with_state(engine.clone(), record))
        .with_state(engine)
}

/// Routes that change how the site answers.
fn fault_routes() -> Router<Arc<Engine>> {
    Router::new()
        .route(
            "/faults",
            get(list_faults).post(add_fault).delete(clear_faults),
        )
        .route("/faults/{id}", delete(remove_fault))
        .route(
            "/task-faults",
            read(|site| json!(site.task_faults))
                .merge(apply(POST, |site, fault| site.task_faults.push(fault)))
                .merge(apply(DELETE, |site, _: IgnoredAny| {
                    site.task_faults.clear();
                })),
        )
        .route(
            "/latency",
            read(|site| json!(site.latency))
                .merge(apply(PUT, |site, latency| site.latency = latency)),
        )
        .route(
            "/policy",
            read(|site| json!(site.policy)).merge(change(PATCH, set_policy)),
        )
}

/// Routes for what an administrator sets up at the site.
fn inventory_routes() -> Router<Arc<Engine>> {
    Router::new()
        .route("/templates", change(POST, add_template))
        .route(
            "/datastores",
            read(|site| {
                site.datastores
                    .values()
                    .map(|store| views::datastore(site, store))
                    .collect()
            })
            .merge(change(POST, |site, _, file: DatastoreFile| {
                Ok(json!({"id": site.add_datastore(file)?}))
            })),
        )
        .route("/datastores/{name}", change(PUT, set_datastore))
        .route("/port-groups", apply(POST, add_port_group))
        .route("/folders", apply(POST, add_folder))
        .route("/users/{name}", change(PUT, set_user))
}

/// Returns a handler of `GET` that shows a part of the site.
fn read(view: fn(&Site) -> Value) -> MethodRouter<Arc<Engine>> {
    get(async move |State(engine): App| Json(engine.with(|site, _| view(site))))
}

/// Returns a handler that changes the site. The parameters of `work` are the site, the parameter of
/// the path if it has one, and the body.
fn change<T: DeserializeOwned + 'static, R: Serialize + 'static>(
    method: MethodFilter,
    work: fn(&mut Site, &str, T) -> Result<R, ControlError>,
) -> MethodRouter<Arc<Engine>> {
    on(
        method,
        async move |State(engine): App, path: Option<Path<String>>, bytes: Bytes| -> Answer {
            let request = body(&bytes)?;
            let name = path.map(|path| path.0).unwrap_or_default();
            Ok(respond(engine.with(|site, _| work(site, &name, request))?))
        },
    )
}

/// Returns a handler of a change that only depends on the body and always succeeds.
fn apply<T: DeserializeOwned + 'static, R: Serialize + 'static>(
    method: MethodFilter,
    work: fn(&mut Site, T) -> R,
) -> MethodRouter<Arc<Engine>> {
    on(
        method,
        async move |State(engine): App, bytes: Bytes| -> Answer {
            let request = body(&bytes)?;
            Ok(respond(engine.with(|site, _| work(site, request))))
        },
    )
}

/// Changes without a result respond with an empty object.
fn respond(result: impl Serialize) -> Json<Value> {
    let result = json!(result);
    Json(if result.is_null() { json!({}) } else { result })
}

struct ControlError(String);

impl<E: std::fmt::Display> From<E> for ControlError {
    fn from(error: E) -> Self {
        Self(error.to_string())
    }
}

impl IntoResponse for ControlError {
    fn into_response(self) -> Response {
        (StatusCode::BAD_REQUEST, Json(json!({"error": self.0}))).into_response()
    }
}

/// Writes calls that change something to the audit log.
async fn record(State(engine): App, request: Request, next: Next) -> Response {
    let start = Instant::now();
    let time = engine.clock.now();
    let method = request.method().to_string();
    let path = request.uri().to_string();
    let response = next.run(request).await;
    if method != "GET" {
        engine.audit.write(Record {
            time,
            listener: "control",
            method,
            path,
            status: response.status().as_u16(),
            took: u64::try_from(start.elapsed().as_millis()).unwrap_or(u64::MAX),
            ..Record::default()
        });
    }
    response
}

fn body<T: DeserializeOwned>(bytes: &Bytes) -> Result<T, ControlError> {
    let bytes: &[u8] = if bytes.is_empty() { b"{}" } else { bytes };
    Ok(serde_json::from_slice(bytes)?)
}

/// Finds a VM by its ID or unique name.
fn find_vm(site: &Site, text: &str) -> Result<u64, ControlError> {
    if let Some(VmId(id)) = VmId::parse(text).filter(|id| site.vms.contains_key(&id.0)) {
        return Ok(id);
    }
    let mut named = site.vms.values().filter(|vm| vm.name == text);
    match (named.next(), named.next()) {
        (Some(vm), None) => Ok(vm.id),
        (Some(_), Some(_)) => Err(ControlError(format!(
            "several VMs have the name {text:?}; use the ID"
        ))),
        (None, _) => Err(ControlError(format!("there is no VM {text:?}"))),
    }
}

fn vm_view(site: &Site, vm: &Vm) -> Value {
    let mut view = views::vm(site, vm, true);
    view["id"] = VmId(vm.id).to_string().into();
    view["boots"] = vm.boots.into();
    view["bootFailure"] = vm.boot_failure.clone().into();
    view["medium"] = vm.medium.as_ref().map(|medium| medium.path.clone()).into();
    view["image"] = vm.image.clone().into();
    view
}

fn load_balancer_view((listen, backends): &(SocketAddr, Backends)) -> Value {
    let backends = backends.iter().map(Backend::state);
    let backends =
        backends.map(|(address, healthy)| json!({"address": address, "healthy": healthy}));
    json!({"address": listen, "backends": backends.collect::<Vec<_>>()})
}

fn volume_view(site: &Site, volume: &Volume) -> Value {
    let mut view = views::volume_in_list(site, volume);
    view["id"] = volume.id.into();
    view["vm"] = volume.attachment.map(|at| VmId(at.vm).to_string()).into();
    view["sequenceNum"] = volume.attachment.map(|at| at.sequence).into();
    view
}

async fn files(State(engine): App) -> Json<Value> {
    engine.with(|site, _| {
        let store = |id: u64| site.datastores.get(&id).map(|store| store.name.clone());
        let view = |file: &File| {
            json!({
                "id": file.id,
                "name": file.name,
                "size": file.size,
                "datastore": store(file.datastore),
                "created": file.created,
                "path": engine.file_path(file.id),
                "vm": site.vm_with_file(file.id).map(|vm| VmId(vm).to_string()),
            })
        };
        Json(site.files.values().map(view).collect())
    })
}

fn rules(cluster: &ComputeCluster) -> Vec<Value> {
    let view = |rule: &Rule| {
        let vms: Vec<_> = rule.vms.iter().map(|vm| VmId(*vm).to_string()).collect();
        json!({
            "cluster": cluster.name,
            "index": rule.index,
            "name": rule.name,
            "kind": rule.kind,
            "vms": vms,
        })
    };
    cluster.rules.iter().map(view).collect()
}

async fn console(
    State(engine): App,
    Path(vm): Path<String>,
    Query(query): Query<HashMap<String, String>>,
) -> Answer {
    let lines = query.get("lines").map_or(Ok(200), |lines| lines.parse())?;
    let (id, failure) = engine.with(|site, _| {
        let id = find_vm(site, &vm)?;
        Ok::<_, ControlError>((id, site.vms[&id].boot_failure.clone()))
    })?;
    Ok(Json(json!({
        "vm": VmId(id).to_string(),
        "lines": engine.console(id, lines),
        "bootFailure": failure,
    })))
}

async fn audit(State(engine): App, Query(query): Query<HashMap<String, String>>) -> Answer {
    let number = |name: &str, absent: u64| query.get(name).map_or(Ok(absent), |text| text.parse());
    let limit = usize::try_from(number("limit", u64::MAX)?).unwrap_or(usize::MAX);
    Ok(Json(json!(engine.audit.since(number("since", 0)?, limit))))
}

/// Counts calls since the last reset.
async fn counters(State(engine): App) -> Json<Value> {
    let records = engine.audit.since(0, usize::MAX);
    let calls: Vec<&Record> = records
        .iter()
        .filter(|record| record.listener != "control")
        .collect();
    let login = |record: &&&Record| record.method == "POST" && record.path == "/service/session";
    Json(json!({
        "calls": calls.len(),
        "reads": calls.iter().filter(|record| record.method == "GET").count(),
        "logins": calls.iter().filter(login).count(),
        "failedLogins": calls.iter().filter(login).filter(|record| record.code.is_some()).count(),
        "refused": calls.iter().filter(|record| record.code.is_some()).count(),
        "effects": calls.iter().map(|record| record.effects).sum::<u64>(),
    }))
}

async fn reset_counters(State(engine): App) -> Json<Value> {
    engine.audit.clear();
    Json(json!({}))
}

async fn list_faults(State(engine): App) -> Json<Value> {
    Json(json!(engine.faults.lock().list()))
}

async fn add_fault(State(engine): App, bytes: Bytes) -> Answer {
    let rule: FaultRule = body(&bytes)?;
    if !(0.0..=1.0).contains(&rule.probability) {
        return Err(ControlError(
            "probability must be between 0 and 1".to_owned(),
        ));
    }
    let id = engine.faults.lock().add(engine.clock.now(), rule);
    Ok(Json(json!({"id": id})))
}

async fn remove_fault(State(engine): App, Path(id): Path<u64>) -> Json<Value> {
    Json(json!({"removed": engine.faults.lock().remove(Some(id))}))
}

async fn clear_faults(State(engine): App) -> Json<Value> {
    Json(json!({"removed": engine.faults.lock().remove(None)}))
}

#[derive(Deserialize)]
struct ResumeRequest {
    task: Option<u64>,
}

fn resume(site: &mut Site, request: ResumeRequest) -> Value {
    json!({"resumed": site.resume_stalled(site.now, request.task)})
}

/// Changes the given settings.
fn set_policy(
    site: &mut Site,
    _: &str,
    changes: serde_json::Map<String, Value>,
) -> Result<(), ControlError> {
    let mut merged = serde_json::to_value(&site.policy)?;
    for (name, value) in changes {
        merged[name] = value;
    }
    site.policy = serde_json::from_value::<Policy>(merged)?;
    Ok(())
}

fn add_template(site: &mut Site, _: &str, file: TemplateFile) -> Result<Value, ControlError> {
    Ok(json!({"id": VmId(site.add_template(file, site.now)?).to_string()}))
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct DatastoreState {
    status: Option<String>,
    used_gb: Option<u64>,
    uploads: Option<bool>,
}

fn set_datastore(site: &mut Site, name: &str, change: DatastoreState) -> Result<(), ControlError> {
    let store = site
        .datastores
        .values_mut()
        .find(|store| store.name == name);
    let store = store.ok_or_else(|| ControlError(format!("there is no datastore {name:?}")))?;
    store.status = change.status.unwrap_or_else(|| store.status.clone());
    store.base_used_gb = change.used_gb.unwrap_or(store.base_used_gb);
    store.uploads = change.uploads.unwrap_or(store.uploads);
    Ok(())
}

#[derive(Deserialize)]
struct HostState {
    status: Option<String>,
    maintaining: Option<bool>,
}

fn set_host(site: &mut Site, name: &str, change: HostState) -> Result<(), ControlError> {
    let host = site.hosts.values_mut().find(|host| host.name == name);
    let host = host.ok_or_else(|| ControlError(format!("there is no host {name:?}")))?;
    host.status = change.status.unwrap_or_else(|| host.status.clone());
    host.maintaining = change.maintaining.unwrap_or(host.maintaining);
    Ok(())
}

#[derive(Deserialize)]
struct NewPortGroup {
    switch: String,
    #[serde(flatten)]
    group: PortGroupFile,
}

fn add_port_group(site: &mut Site, new: NewPortGroup) -> Value {
    json!({"id": site.add_port_group(&new.switch, new.group)})
}

#[derive(Deserialize)]
struct NewFolder {
    path: String,
}

fn add_folder(site: &mut Site, new: NewFolder) -> Value {
    json!({"id": site.add_folder_path(&new.path)})
}

#[derive(Deserialize)]
struct UserState {
    password: Option<String>,
    account: Option<Account>,
    /// Ends the lock after failed logins.
    #[serde(default)]
    unlock: bool,
}

fn set_user(site: &mut Site, name: &str, change: UserState) -> Result<(), ControlError> {
    let user = site
        .users
        .get_mut(name)
        .ok_or_else(|| ControlError(format!("there is no user {name:?}")))?;
    user.file.account = change.account.unwrap_or(user.file.account);
    if change.unlock {
        user.failures = 0;
        user.locked_until = None;
    }
    if let Some(password) = change.password {
        user.file.password = password;
        // VRM ends the sessions of the old password.
        site.sessions.retain(|_, session| session.user != name);
    }
    Ok(())
}

#[derive(Deserialize)]
struct Advance {
    ms: u64,
}

async fn advance_clock(State(engine): App, bytes: Bytes) -> Answer {
    let Advance { ms } = body(&bytes)?;
    engine.clock.advance(ms);
    Ok(Json(json!({"now": engine.with(|_, now| now)})))
}

/// Deletes a VM and its disks, as a user of the portal could. Its guest is dead before the answer.
async fn delete_vm(State(engine): App, Path(vm): Path<String>) -> Answer {
    let id = engine.with(|site, _| find_vm(site, &vm))?;
    if engine.power_off(id, false).await == PowerOffResult::Refused {
        return Err(format!("the guest of VM {vm} cannot be powered off").into());
    }
    engine.with(|site, _| site.remove_vm(id, false));
    Ok(respond(()))
}

/// Powers a VM off, as a user of the portal could.
fn power_off(site: &mut Site, vm: &str, _: IgnoredAny) -> Result<Value, ControlError> {
    let id = find_vm(site, vm)?;
    Ok(json!({"task": site.stop(site.now, "portal", id, false)?.task}))
}

/// Restarts a VM without asking its guest.
fn reset(site: &mut Site, vm: &str, _: IgnoredAny) -> Result<Value, ControlError> {
    let id = find_vm(site, vm)?;
    Ok(json!({"task": site.reboot(site.now, "portal", id, false)?.task}))
}

#[derive(Deserialize)]
struct NewStatus {
    status: VmStatus,
}

/// Sets the reported state of a VM. It is wrong, for example, while VRM cannot reach a host.
fn set_status(site: &mut Site, vm: &str, new: NewStatus) -> Result<(), ControlError> {
    let id = find_vm(site, vm)?;
    site.update_vm(id, |vm| vm.status = new.status);
    Ok(())
}

fn set_description(site: &mut Site, vm: &str, new: String) -> Result<(), ControlError> {
    let id = find_vm(site, vm)?;
    site.update_vm(id, |vm| vm.description = new);
    Ok(())
}

/// Deletes a volume, attached or not.
fn delete_volume(site: &mut Site, id: &str, _: IgnoredAny) -> Result<(), ControlError> {
    let id = site.volume(id.parse()?)?.id;
    site.remove_volume(id);
    Ok(())
}

#[derive(Deserialize)]
struct StatePath {
    path: Option<PathBuf>,
}

/// Returns the path of the saved state in a body, or that from which the simulator starts.
fn state_path(engine: &Engine, bytes: &Bytes) -> Result<PathBuf, ControlError> {
    Ok(body::<StatePath>(bytes)?
        .path
        .unwrap_or_else(|| engine.data_dir().join("state.json")))
}

async fn save(State(engine): App, bytes: Bytes) -> Answer {
    let path = state_path(&engine, &bytes)?;
    let saved = path.clone();
    tokio::task::spawn_blocking(move || engine.save(&saved)).await??;
    Ok(Json(json!({"path": path})))
}

async fn load(State(engine): App, bytes: Bytes) -> Answer {
    engine.load(&state_path(&engine, &bytes)?).await?;
    Ok(Json(json!({})))
}
