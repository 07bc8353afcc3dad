//! Common steps of scenarios and the demo.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail};
use cluster_api::{
    conditions::{self, is_true},
    v1beta2::{Cluster, Machine},
};
use k8s_openapi::api::core::v1::{ConfigMap, Node, Secret};
use kube::{
    Api, ResourceExt,
    api::{DeleteParams, DynamicObject, ListParams, Patch, PatchParams},
};
use serde_json::{Value, json};
use tokio::process::Command;
use xtask::progress::Progress;

use crate::{
    cluster::{Role, Shape, Source},
    edit,
    environment::Environment,
    kinds, management, manifests,
    network::Guests,
    process, tree, wait,
};

/// Timeout for the creation of a cluster on a busy machine with two cores.
const CREATE_TIMEOUT: Duration = Duration::from_secs(420);
/// Timeout for the deletion of boot media.
const MEDIA_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout for the deletion of a cluster.
const DELETE_TIMEOUT: Duration = Duration::from_secs(300);
const NODES_TIMEOUT: Duration = Duration::from_secs(90);

/// Creates a cluster, and waits until it and all its machines are available. Returns the duration.
pub async fn create(
    environment: &mut Environment,
    shape: &Shape,
    progress: &Progress,
) -> Result<Duration> {
    apply_as_user(environment, &shape.objects()?).await?;
    available(environment, shape, progress).await
}

/// Waits until a cluster and all its machines are available. Returns the duration.
pub async fn available(
    environment: &mut Environment,
    shape: &Shape,
    progress: &Progress,
) -> Result<Duration> {
    available_within(environment, shape, CREATE_TIMEOUT, progress).await
}

/// [`available`] with another timeout.
pub async fn available_within(
    environment: &mut Environment,
    shape: &Shape,
    timeout: Duration,
    progress: &Progress,
) -> Result<Duration> {
    let stage = progress.stage(format!("cluster {}", shape.name));
    let started = Instant::now();
    let clusters: Api<Cluster> =
        Api::namespaced(environment.management.client.clone(), &shape.namespace);
    let mut shown = String::new();
    let available = wait::until(timeout, async || {
        environment.check_processes()?;
        let cluster = clusters.get(&shape.name).await?;
        let machines = machines(environment, shape).await?;
        let now = milestones(&cluster, &machines, shape);
        if now != shown {
            progress.line(format!(
                "    {:>6.1} s  {now}",
                started.elapsed().as_secs_f64()
            ));
            stage.detail(&now);
            shown.clone_from(&now);
        }
        // For core, a cluster is available with one of three control plane machines.
        let is_available =
            is_true(cluster.conditions(), "Available") && are_available(&machines, shape);
        Ok(wait::met(is_available, || {
            // The summary of a run repeats only the first line of an error.
            let cause = conditions::get(cluster.conditions(), "Available")
                .map(|available| available.message.replace('\n', " "))
                .unwrap_or_default();
            format!("cluster {} is not available: {now} ({cause})", shape.name)
        }))
    });
    if let Err(error) = available.await {
        let tree = tree::render(&environment.management.client, &shape.namespace)
            .await
            .unwrap_or_default();
        bail!(
            "{error:#}\n{tree}\n{}",
            consoles(environment, shape, 12).await
        );
    }
    stage.done(format!(
        "available, {} + {} machines",
        shape.control_plane, shape.workers
    ));
    Ok(started.elapsed())
}

/// Whether a Machine is available.
pub fn is_available(machine: &Machine) -> bool {
    // Core writes the conditions of a Machine before the rest of its status.
    is_true(machine.conditions(), "Available") && machine.node_name().is_some()
}

/// Whether a cluster has exactly the machines of its shape, and all are available.
pub fn are_available(machines: &[Machine], shape: &Shape) -> bool {
    let expected = usize::try_from(shape.control_plane + shape.workers).unwrap_or(usize::MAX);
    machines.len() == expected && machines.iter().all(is_available)
}

/// Returns the Machines of a cluster.
pub async fn machines(environment: &Environment, shape: &Shape) -> Result<Vec<Machine>> {
    let machines: Api<Machine> =
        Api::namespaced(environment.management.client.clone(), &shape.namespace);
    let of_cluster =
        ListParams::default().labels(&format!("cluster.x-k8s.io/cluster-name={}", shape.name));
    Ok(machines.list(&of_cluster).await?.items)
}

/// Returns the last lines of the consoles of a cluster's machines, which contain the reason of a
/// failed boot.
pub async fn consoles(environment: &Environment, shape: &Shape, lines: usize) -> String {
    let mut text = String::new();
    for vm in vms(environment, shape).await.unwrap_or_default() {
        let name = vm["name"].as_str().unwrap_or_default();
        let console = environment
            .site
            .control(&format!("console/{name}?lines={lines}"))
            .await
            .unwrap_or_default();
        let written = console["lines"].as_array().cloned().unwrap_or_default();
        text.push_str(&format!("--- console of {name}\n"));
        written
            .iter()
            .filter_map(Value::as_str)
            .for_each(|line| text.push_str(&format!("{line}\n")));
        if let Some(failure) = console["bootFailure"].as_str() {
            text.push_str(&format!("boot failed: {failure}\n"));
        }
    }
    text
}

/// Returns the VMs of a cluster.
pub async fn vms(environment: &Environment, shape: &Shape) -> Result<Vec<Value>> {
    let prefix = format!("{}-", shape.name);
    let all = environment
        .site
        .control("vms")
        .await?
        .as_array()
        .cloned()
        .unwrap_or_default();
    let is_of_cluster = |vm: &Value| {
        vm["isTemplate"] != true && vm["name"].as_str().unwrap_or_default().starts_with(&prefix)
    };
    Ok(all.into_iter().filter(is_of_cluster).collect())
}

/// Runs a command in the sandbox or QEMU guest with an ID, and returns its output. Fails if the VM
/// is not running.
pub async fn run_in_guest(environment: &Environment, vm: &str, command: &[&str]) -> Result<String> {
    let mut simulator = Command::new(environment.inputs.binaries.join("basalt-dcs-simulator"));
    simulator
        .args(["exec", "--data-dir"])
        .arg(environment.dir.join("site"))
        .arg(vm)
        .args(command);
    process::output(&mut simulator, None).await
}

/// Runs a script on a node, whose VM has the same name.
pub async fn run_on(
    environment: &Environment,
    shape: &Shape,
    node: &str,
    script: &str,
) -> Result<String> {
    let vms = vms(environment, shape).await?;
    let id = vms
        .iter()
        .find(|vm| vm["name"] == node)
        .and_then(|vm| vm["id"].as_str());
    run_in_guest(
        environment,
        id.with_context(|| format!("{node} has no VM"))?,
        &["sh", "-c", script],
    )
    .await
}

/// Applies objects on the client side, as the published instructions say.
pub async fn apply_as_user(environment: &Environment, objects: &[Value]) -> Result<()> {
    let mut kubectl = environment.management.kubectl();
    kubectl.args(["apply", "--filename", "-"]);
    process::output(&mut kubectl, Some(manifests::list(objects).as_bytes()))
        .await
        .map(drop)
}

/// Describes how far the creation of a cluster is.
fn milestones(cluster: &Cluster, machines: &[Machine], shape: &Shape) -> String {
    let stages = [
        ("InfrastructureReady", "logging in to the site"),
        ("ControlPlaneInitialized", "starting the first API server"),
        ("RemoteConnectionProbe", "connecting to the API server"),
    ];
    let stage = stages
        .iter()
        .find(|(condition, _)| !is_true(cluster.conditions(), condition));
    let state = |machine: &Machine| match machine
        .status
        .as_ref()
        .and_then(|status| status.phase.as_deref())
    {
        Some("Provisioning") => "getting a VM",
        Some("Provisioned") => "booting",
        Some("Running") => "waiting to be ready",
        Some("Deleting") => "being deleted",
        _ => "waiting for boot data",
    };
    let mut states: BTreeMap<&str, usize> = BTreeMap::new();
    for machine in machines.iter().filter(|machine| !is_available(machine)) {
        *states.entry(state(machine)).or_default() += 1;
    }
    let available = machines
        .iter()
        .filter(|machine| is_available(machine))
        .count();
    let others: String = states
        .iter()
        .map(|(state, count)| format!(", {count} {state}"))
        .collect();
    let stage = stage
        .map(|(_, text)| format!("{text}; "))
        .unwrap_or_default();
    format!(
        "{stage}{available} of {} machines available{others}",
        shape.control_plane + shape.workers
    )
}

/// Writes the kubeconfig of a workload cluster from its Secret to a file.
pub async fn kubeconfig(environment: &Environment, shape: &Shape) -> Result<PathBuf> {
    let secrets: Api<Secret> =
        Api::namespaced(environment.management.client.clone(), &shape.namespace);
    let secret = secrets.get(&format!("{}-kubeconfig", shape.name)).await?;
    let value = secret
        .data
        .and_then(|mut data| data.remove("value"))
        .context("the kubeconfig Secret has no `value`")?;
    let path = environment.dir.join(format!("{}.kubeconfig", shape.name));
    fs::write(&path, value.0)?;
    Ok(path)
}

/// Waits until all nodes of a cluster are ready.
pub async fn nodes_ready(
    environment: &Environment,
    shape: &Shape,
    progress: &Progress,
) -> Result<()> {
    let stage = progress.stage("nodes");
    let kubeconfig = kubeconfig(environment, shape).await?;
    let nodes: Api<Node> = Api::all(management::client(&kubeconfig).await?);
    let expected = usize::try_from(shape.control_plane + shape.workers)?;
    wait::until(NODES_TIMEOUT, async || {
        let listed = nodes
            .list(&ListParams::default())
            .await
            .map(|list| list.items)
            .unwrap_or_default();
        let ready = listed.iter().filter(|node| is_ready(node)).count();
        stage.detail(format!("{ready} of {expected} ready"));
        let are_ready = ready == expected && listed.len() == expected;
        Ok(wait::met(are_ready, || {
            format!("{ready} of {expected} nodes are ready")
        }))
    })
    .await?;
    stage.done(format!("{expected} ready"));
    Ok(())
}

fn is_ready(node: &Node) -> bool {
    let conditions = node
        .status
        .as_ref()
        .and_then(|status| status.conditions.as_ref());
    conditions.is_some_and(|all| {
        all.iter()
            .any(|condition| condition.type_ == "Ready" && condition.status == "True")
    })
}

/// Applies a JSON patch to the Cluster.
pub async fn patch_cluster(environment: &Environment, shape: &Shape, patch: &Value) -> Result<()> {
    let mut kubectl = environment.management.kubectl();
    kubectl.args([
        "patch",
        "cluster",
        &shape.name,
        "--namespace",
        &shape.namespace,
    ]);
    kubectl.args(["--type=json", &format!("--patch={patch}")]);
    process::output(&mut kubectl, None).await.map(drop)
}

/// Adds the labels of an add-on to a cluster of the class.
pub async fn select_add_on(environment: &Environment, shape: &Shape, name: &str) -> Result<()> {
    let labels = edit::add_on_labels(&shape.objects()?, name)?;
    label_cluster(environment, shape, &labels).await
}

/// Adds labels to a Cluster, or changes their values.
pub async fn label_cluster(environment: &Environment, shape: &Shape, labels: &Value) -> Result<()> {
    let patch = Patch::Merge(json!({"metadata": {"labels": labels}}));
    kinds::api(
        &environment.management.client,
        &shape.namespace,
        kinds::CLUSTER,
    )
    .patch(&shape.name, &PatchParams::default(), &patch)
    .await?;
    Ok(())
}

/// Requests another number of machines.
pub async fn set_replicas(
    environment: &Environment,
    shape: &Shape,
    role: Role,
    replicas: u32,
) -> Result<()> {
    if shape.source == Source::Class {
        return patch_cluster(environment, shape, &edit::replicas_patch(role, replicas)).await;
    }
    let kind = match role {
        Role::ControlPlane => kinds::CONTROL_PLANE,
        Role::Worker => kinds::MACHINE_DEPLOYMENT,
    };
    let patch = Patch::Merge(json!({"spec": {"replicas": replicas}}));
    kinds::api(&environment.management.client, &shape.namespace, kind)
        .patch(&shape.group_name(role), &PatchParams::default(), &patch)
        .await?;
    Ok(())
}

/// Scales the control plane and the workers, and waits until exactly these machines and nodes are
/// ready.
pub async fn scale(
    environment: &mut Environment,
    shape: &mut Shape,
    control_plane: u32,
    workers: u32,
    progress: &Progress,
) -> Result<()> {
    set_replicas(environment, shape, Role::ControlPlane, control_plane).await?;
    set_replicas(environment, shape, Role::Worker, workers).await?;
    shape.control_plane = control_plane;
    shape.workers = workers;
    let stage = progress.stage(format!(
        "scaling {} to {control_plane}+{workers}",
        shape.name
    ));
    wait::until(CREATE_TIMEOUT, async || {
        environment.check_processes()?;
        let machines = machines(environment, shape).await?;
        let available = machines
            .iter()
            .filter(|machine| is_available(machine))
            .count();
        let state = format!("{} machines, {available} available", machines.len());
        stage.detail(&state);
        Ok(wait::met(are_available(&machines, shape), || state))
    })
    .await?;
    stage.done("");
    nodes_ready(environment, shape, progress).await
}

/// Waits until boot media are deleted, which happens soon after a machine has joined.
pub async fn media_deleted(environment: &Environment, shape: &Shape) -> Result<()> {
    wait::until(MEDIA_TIMEOUT, async || {
        let mut media = site_objects(environment, shape).await?;
        media.retain(|object| object.starts_with("files/"));
        // This does not depend on the names of files, so it also holds for media on a share.
        let in_drives = vms(environment, shape).await?;
        media.extend(
            in_drives
                .iter()
                .filter_map(|vm| vm["medium"].as_str().map(str::to_owned)),
        );
        Ok(wait::met(media.is_empty(), || {
            format!("these boot media still exist: {}", media.join(", "))
        }))
    })
    .await
}

/// Appends an entry to the pool of the workers, which has three entries in the published manifests.
pub async fn add_worker_entry(environment: &Environment, shape: &Shape, number: u8) -> Result<()> {
    let pools = kinds::api(
        &environment.management.client,
        &shape.namespace,
        kinds::POOL,
    );
    let name = shape.pool_name(Role::Worker);
    let pool = pools.get(&name).await?;
    let mut entries = pool.data["spec"]["pool"]
        .as_array()
        .cloned()
        .unwrap_or_default();
    let mut entry = entries.last().cloned().context("the pool has no entry")?;
    let host = format!("{}-worker-{number}", shape.name);
    entry["hostname"] = json!(host);
    entry["machineName"] = json!(host);
    entry["ip"] = json!(shape.worker_address(number).to_string());
    entries.push(entry);
    let patch = Patch::Merge(json!({"spec": {"pool": entries}}));
    pools.patch(&name, &PatchParams::default(), &patch).await?;
    Ok(())
}

/// Deletes a cluster, and checks that no objects, VMs, disks and boot media remain.
pub async fn delete(
    environment: &mut Environment,
    shape: &Shape,
    progress: &Progress,
) -> Result<()> {
    delete_within(environment, shape, DELETE_TIMEOUT, progress).await
}

/// [`delete`] with another timeout.
pub async fn delete_within(
    environment: &mut Environment,
    shape: &Shape,
    timeout: Duration,
    progress: &Progress,
) -> Result<()> {
    let stage = progress.stage(format!("deleting {}", shape.name));
    let deadline = Instant::now() + timeout;
    let clusters = kinds::api(
        &environment.management.client,
        &shape.namespace,
        kinds::CLUSTER,
    );
    delete_object(environment, &clusters, &shape.name, deadline).await?;
    // Cluster API does not own pools and templates.
    for kind in [kinds::POOL, kinds::TEMPLATE] {
        let api = kinds::api(&environment.management.client, &shape.namespace, kind);
        for object in api.list(&ListParams::default()).await?.items {
            let name = object.metadata.name.unwrap_or_default();
            if name.starts_with(&format!("{}-", shape.name)) {
                delete_object(environment, &api, &name, deadline).await?;
            }
        }
    }
    // Nor does it own the add-ons of the templates.
    for kind in [kinds::CLUSTER_RESOURCE_SET, kinds::CONFIG_MAP] {
        let api = kinds::api(&environment.management.client, &shape.namespace, kind);
        for add_on in [
            "flannel",
            "metallb",
            "network-policies",
            "service-addresses",
            "storage",
        ] {
            delete_object(
                environment,
                &api,
                &format!("{}-{add_on}", shape.name),
                deadline,
            )
            .await?;
        }
    }
    let remaining = site_objects(environment, shape).await?;
    if !remaining.is_empty() {
        bail!("objects remain on the site: {}", remaining.join(", "));
    }
    // The garbage collector deletes owned objects later.
    wait::until(
        deadline.saturating_duration_since(Instant::now()),
        async || {
            let remaining = objects(environment, shape).await?.join(", ");
            Ok(wait::met(remaining.is_empty(), || {
                format!("objects remain in the management cluster: {remaining}")
            }))
        },
    )
    .await?;
    stage.done("");
    Ok(())
}

/// Returns the names of a cluster's objects, including `Secret`s and `ConfigMap`s that providers
/// created.
async fn objects(environment: &Environment, shape: &Shape) -> Result<Vec<String>> {
    let client = &environment.management.client;
    let of_cluster =
        ListParams::default().labels(&format!("cluster.x-k8s.io/cluster-name={}", shape.name));
    let prefix = format!("{}-", shape.name);
    let mut found: Vec<String> = tree::objects(client, &shape.namespace)
        .await?
        .iter()
        .filter_map(|object| {
            let name = object.metadata.name.as_deref()?;
            let kind = object
                .types
                .as_ref()
                .map_or("", |types| types.kind.as_str());
            (name == shape.name || name.starts_with(&prefix)).then(|| format!("{kind}/{name}"))
        })
        .collect();
    let secrets = Api::<Secret>::namespaced(client.clone(), &shape.namespace)
        .list_metadata(&of_cluster)
        .await?;
    found.extend(
        secrets
            .items
            .iter()
            .map(|secret| format!("Secret/{}", secret.name_any())),
    );
    let maps = Api::<ConfigMap>::namespaced(client.clone(), &shape.namespace);
    let maps = maps.list_metadata(&ListParams::default()).await?;
    let names = maps
        .items
        .iter()
        .map(ResourceExt::name_any)
        .filter(|name| name.starts_with(&prefix));
    found.extend(names.map(|name| format!("ConfigMap/{name}")));
    Ok(found)
}

/// Deletes an object, and waits until it no longer exists. Retries while a webhook restarts.
async fn delete_object(
    environment: &mut Environment,
    api: &Api<DynamicObject>,
    name: &str,
    deadline: Instant,
) -> Result<()> {
    let mut is_accepted = false;
    let mut rejection = String::new();
    while let Some(object) = api.get_opt(name).await? {
        if !is_accepted {
            match api.delete(name, &DeleteParams::default()).await {
                Ok(_) => is_accepted = true,
                Err(error) => rejection = error.to_string(),
            }
        }
        environment.check_processes()?;
        if Instant::now() > deadline {
            let namespace = object.metadata.namespace.unwrap_or_default();
            let tree = tree::render(&environment.management.client, &namespace)
                .await
                .unwrap_or_default();
            bail!("{name} was not deleted in time. {rejection}\n{tree}");
        }
        tokio::time::sleep(Duration::from_millis(300)).await;
    }
    Ok(())
}

/// Returns the names of VMs, disks, uploaded files and rules that belong to a cluster.
pub async fn site_objects(environment: &Environment, shape: &Shape) -> Result<Vec<String>> {
    let mut found = Vec::new();
    let prefix = format!("{}-", shape.name);
    for what in ["vms", "volumes", "files", "rules"] {
        let document = environment.site.control(what).await?;
        let items = document
            .as_array()
            .or_else(|| document["items"].as_array())
            .cloned()
            .unwrap_or_default();
        let names = items
            .iter()
            .filter(|item| item["isTemplate"] != true)
            .filter_map(|item| item["name"].as_str());
        found.extend(
            names
                .filter(|name| name.contains(&prefix))
                .map(|name| format!("{what}/{name}")),
        );
    }
    Ok(found)
}

/// Saves the objects, consoles and logs of a failed scenario.
pub async fn dump(environment: &Environment, scenario: &str, shapes: &[Shape]) {
    let dir = environment
        .dir
        .join("failed")
        .join(scenario.replace(' ', "-"));
    let _ = fs::create_dir_all(&dir);
    for shape in shapes {
        if let Ok(objects) = tree::objects(&environment.management.client, &shape.namespace).await {
            let _ = fs::write(
                dir.join(format!("{}.json", shape.namespace)),
                serde_json::to_vec_pretty(&objects).unwrap_or_default(),
            );
        }
        let _ = fs::write(
            dir.join(format!("{}-consoles.txt", shape.name)),
            consoles(environment, shape, 400).await,
        );
    }
    for what in ["vms", "volumes", "files", "tasks", "audit", "violations"] {
        if let Ok(document) = environment.site.control(what).await {
            let _ = fs::write(dir.join(format!("site-{what}.json")), document.to_string());
        }
    }
    if environment.network.guests != Guests::Memory {
        save_logs_of_nodes(environment, &dir).await;
    }
    println!("        objects, consoles and logs: {}", dir.display());
}

/// Saves the logs of each running VM and of its containers, which are deleted with the cluster.
async fn save_logs_of_nodes(environment: &Environment, dir: &Path) {
    const SCRIPT: &str =
        "journalctl --lines 2000; tail --lines 500 /var/log/pods/*/*/*; ip address";
    let vms = environment.site.control("vms").await.unwrap_or_default();
    let vms = vms.as_array().into_iter().flatten();
    for vm in vms.filter(|vm| vm["status"] == "running") {
        let id = vm["id"].as_str().unwrap_or_default();
        let name = vm["name"].as_str().unwrap_or(id);
        let logs = run_in_guest(environment, id, &["sh", "-c", SCRIPT]).await;
        let logs = logs.unwrap_or_else(|error| format!("{error:#}"));
        let _ = fs::write(dir.join(format!("{name}.log")), logs);
    }
}
