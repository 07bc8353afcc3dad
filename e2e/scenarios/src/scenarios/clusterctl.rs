//! clusterctl replaces the kubeadm providers of a cluster, and moves it.

use std::{
    collections::{BTreeMap, BTreeSet},
    slice,
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use cluster_api::v1beta2::Machine;
use environment::{
    Environment, backup,
    cluster::{Role, Shape},
    edit, inventory,
    kinds::{self, CONTROL_PLANE, POOL, TEMPLATE},
    process,
    steps::{self, is_available},
    versions, wait,
};
use k8s_openapi::api::core::v1::Namespace;
use kube::{
    Api, ResourceExt,
    api::{ListParams, Patch},
};
use reqwest::Method;
use serde_json::{Value, json};
use xtask::{fleet::Managers, progress::Progress};

use super::identity;
use crate::{invariants, requests};

/// Timeout for the upgrade of the machines of one role on a busy machine with two cores.
const UPGRADE_TIMEOUT: Duration = Duration::from_secs(300);

/// Creates a cluster in another management cluster with upstream's kubeadm providers, upgrades it
/// with those of this project, changes back, and moves it to the management cluster of the
/// environment.
pub async fn run(
    environment: &mut Environment,
    shapes: &[Shape],
    progress: &Progress,
) -> Result<()> {
    for shape in shapes {
        let mut shape = shape.clone();
        let mut source = environment
            .start_another("upstream", Managers::Upstream, progress)
            .await?;
        let mut result = replace_twice(&mut source, &mut shape, progress).await;
        if result.is_ok() {
            result = move_cluster(&mut source, environment, &shape, progress).await;
        }
        if result.is_err() {
            steps::dump(&source, "clusterctl", slice::from_ref(&shape)).await;
        }
        let finish = async {
            result?;
            invariants::hold(environment, &shape).await?;
            steps::delete(environment, &shape, progress).await?;
            identity::delete_identity(environment, &shape.namespace).await
        };
        let ((), finished) = tokio::join!(source.stop(), finish);
        finished?;
    }
    Ok(())
}

async fn replace_twice(
    environment: &mut Environment,
    shape: &mut Shape,
    progress: &Progress,
) -> Result<()> {
    create(environment, shape, progress).await?;
    let tree = clusterctl(
        environment,
        &[
            "describe",
            "cluster",
            &shape.name,
            "--namespace",
            &shape.namespace,
        ],
    )
    .await?;
    ensure!(
        tree.contains(&format!("{}-control-plane, {}", shape.name, shape.version)),
        "clusterctl describes\n{tree}"
    );

    let plan = clusterctl(environment, &["upgrade", "plan"]).await?;
    ensure!(
        plan.matches(" v100.").count() >= 2,
        "clusterctl does not offer both providers:\n{plan}"
    );
    environment
        .replace_kubeadm(Managers::Basalt, progress)
        .await?;
    add_worker(environment, shape, progress).await?;
    let version = versions::patch_after(&shape.version)?;
    set_version(environment, shape, &version).await?;
    for role in [Role::ControlPlane, Role::Worker] {
        wait_upgraded(environment, shape, role, &version).await?;
    }
    let control_planes = kinds::api(
        &environment.management.client,
        &shape.namespace,
        CONTROL_PLANE,
    );
    let control_plane = control_planes
        .get(&shape.group_name(Role::ControlPlane))
        .await?;
    let versions = &control_plane.data["status"]["versions"];
    let expected = json!([{"version": version, "replicas": shape.control_plane}]);
    ensure!(
        *versions == expected,
        "status.versions is {versions} after the upgrade, not {expected}"
    );
    invariants::hold(environment, shape).await?;

    environment
        .replace_kubeadm(Managers::Upstream, progress)
        .await?;
    add_worker(environment, shape, progress).await
}

/// Creates a cluster with an identity, which the move must copy.
async fn create(environment: &mut Environment, shape: &Shape, progress: &Progress) -> Result<()> {
    let mut objects = shape.objects()?;
    edit::set_variable(&mut objects, "identity", json!(shape.namespace))?;
    identity::move_to_identity(&mut objects, &shape.namespace)?;
    steps::apply_as_user(environment, &objects).await?;
    steps::available(environment, shape, progress)
        .await
        .map(drop)
}

/// Moves a cluster, and deletes the providers that it leaves. Only marks change at the site.
async fn move_cluster(
    source: &mut Environment,
    target: &mut Environment,
    shape: &Shape,
    progress: &Progress,
) -> Result<()> {
    steps::media_deleted(source, shape).await?;
    let before = resources(source, shape).await?;
    let kubeconfig = target.management.kubeconfig.display().to_string();
    clusterctl(
        source,
        &[
            "move",
            "--namespace",
            &shape.namespace,
            "--to-kubeconfig",
            &kubeconfig,
        ],
    )
    .await?;
    steps::available(target, shape, progress).await?;
    only_marks_changed(target, shape, &before).await?;
    // Other namespaces of the source may need the identity and its Secret.
    identity::delete_identity(source, &shape.namespace).await?;

    let mut templates = shape.objects()?;
    templates.retain(|object| object["kind"] == TEMPLATE.name);
    steps::apply_as_user(source, &templates).await?;
    clusterctl(source, &["delete", "--all"]).await?;
    let api = kinds::api(&source.management.client, &shape.namespace, TEMPLATE);
    let remaining = api.list(&ListParams::default()).await?.items.len();
    ensure!(
        remaining == templates.len(),
        "{remaining} of {} templates remain without providers",
        templates.len()
    );
    Ok(())
}

/// Moves a cluster while the volume of a control plane machine is passed on to the machine that
/// replaces it.
pub async fn move_during_handover(
    environment: &mut Environment,
    shapes: &[Shape],
    progress: &Progress,
) -> Result<()> {
    for shape in shapes {
        steps::apply_as_user(environment, &with_persistent_disks(shape)?).await?;
        steps::available(environment, shape, progress).await?;
        let mut target = backup::start_move_target(environment, progress).await?;
        let mut result = hand_over(environment, &mut target, shape).await;
        if result.is_ok() {
            result = steps::delete(&mut target, shape, progress).await;
        } else {
            steps::dump(&target, "handover", slice::from_ref(shape)).await;
        }
        target.stop().await;
        result?;
    }
    Ok(())
}

/// Returns the objects of a cluster whose machines pass on a disk.
pub fn with_persistent_disks(shape: &Shape) -> Result<Vec<Value>> {
    let mut objects = shape.objects()?;
    for role in [Role::ControlPlane, Role::Worker] {
        edit::add_data_disks(&mut objects, shape, role)?;
    }
    Ok(objects)
}

async fn hand_over(
    source: &mut Environment,
    target: &mut Environment,
    shape: &Shape,
) -> Result<()> {
    let before = persistent_volumes(source, shape).await?;
    let version = versions::patch_after(&shape.version)?;
    // The site deletes no VM until the fault is removed, so the replacement waits after the volume
    // was detached.
    let fault = json!({
        "method": "DELETE",
        "path": "*/vms/*",
        "fault": {"refuse": {"status": 400, "code": 10_300_101}},
    });
    source.site.request(Method::POST, "faults", &fault).await?;
    let moved = async {
        set_version(source, shape, &version).await?;
        wait::until(UPGRADE_TIMEOUT, async || {
            let volumes = persistent_volumes(source, shape).await?;
            Ok(wait::met(volumes.values().any(Value::is_null), || {
                "no volume was detached".to_owned()
            }))
        })
        .await?;
        let deleted = machines(source, shape, Role::ControlPlane).await?;
        let deleted = deleted
            .iter()
            .find(|machine| machine.metadata.deletion_timestamp.is_some());
        let kubeconfig = target.management.kubeconfig.display().to_string();
        clusterctl(
            source,
            &[
                "move",
                "--namespace",
                &shape.namespace,
                "--to-kubeconfig",
                &kubeconfig,
            ],
        )
        .await?;
        deleted
            .map(ResourceExt::name_any)
            .context("no Machine is being deleted")
    };
    let moved = moved.await;
    source
        .site
        .request(Method::DELETE, "faults", &Value::Null)
        .await?;
    moved?;
    // clusterctl creates the Machine without its deletion, so the provider must delete it again.
    wait_upgraded(target, shape, Role::ControlPlane, &version).await?;
    let after = persistent_volumes(target, shape).await?;
    ensure!(
        before.keys().eq(after.keys()),
        "the volumes {before:?} became {after:?}"
    );
    invariants::hold(target, shape).await
}

/// Returns the persistent volumes of a cluster with the VMs to which they are attached.
pub async fn persistent_volumes(
    environment: &Environment,
    shape: &Shape,
) -> Result<BTreeMap<String, Value>> {
    let volumes = environment.site.control("volumes").await?;
    let pools = [Role::ControlPlane, Role::Worker].map(|role| shape.pool_name(role));
    let is_of_pool = |name: &str| {
        name.rsplit_once('-')
            .is_some_and(|(prefix, _hash)| pools.iter().any(|pool| pool == prefix))
    };
    let of_pool = |volume: &&Value| volume["name"].as_str().is_some_and(is_of_pool);
    let volumes = volumes.as_array().into_iter().flatten().filter(of_pool);
    Ok(volumes
        .map(|volume| (volume["urn"].to_string(), volume["vm"].clone()))
        .collect())
}

/// Returns the allocations of the pools, the VMs and the volumes of a cluster.
pub async fn resources(environment: &Environment, shape: &Shape) -> Result<Value> {
    let pools = kinds::api(&environment.management.client, &shape.namespace, POOL)
        .list(&ListParams::default())
        .await?;
    let allocations = pools
        .items
        .iter()
        .map(|pool| &pool.data["status"]["allocations"]);
    let mut vms = steps::vms(environment, shape).await?;
    let mut volumes = environment.site.control("volumes").await?;
    for object in vms
        .iter_mut()
        .chain(volumes.as_array_mut().into_iter().flatten())
        .filter_map(Value::as_object_mut)
    {
        object.retain(|field, _| {
            !["description", "group", "customProperties"].contains(&field.as_str())
        });
    }
    Ok(json!({"allocations": allocations.collect::<Vec<_>>(), "vms": vms, "volumes": volumes}))
}

/// Waits until the marks of the VMs name the management cluster, and compares all else with the
/// [`resources`] before.
pub async fn only_marks_changed(
    environment: &Environment,
    shape: &Shape,
    before: &Value,
) -> Result<()> {
    marks_name_management_cluster(environment, shape).await?;
    let after = resources(environment, shape).await?;
    // The summary of a run repeats only the first line.
    ensure!(
        *before == after,
        "the move changed {} in\n{before:#}",
        json_patch::diff(before, &after)
    );
    Ok(())
}

/// Waits until the marks of the VMs name the management cluster.
pub async fn marks_name_management_cluster(environment: &Environment, shape: &Shape) -> Result<()> {
    let namespaces = Api::<Namespace>::all(environment.management.client.clone());
    let uid = namespaces
        .get("kube-system")
        .await?
        .uid()
        .context("kube-system has no UID")?;
    wait::until(UPGRADE_TIMEOUT, async || {
        let vms = steps::vms(environment, shape).await?;
        let is_marked = |vm: &Value| {
            vm["description"]
                .as_str()
                .is_some_and(|mark| mark.contains(&uid))
        };
        Ok(wait::met(vms.iter().all(is_marked), || {
            format!("the VMs do not name {uid}: {vms:?}")
        }))
    })
    .await
}

async fn clusterctl(environment: &Environment, arguments: &[&str]) -> Result<String> {
    process::output(
        &mut environment
            .clusterctl
            .command(&environment.management, arguments),
        None,
    )
    .await
}

/// Adds a worker, and checks that no control plane machine has been replaced. Core lets a worker
/// join only when no control plane machine is being replaced.
async fn add_worker(
    environment: &mut Environment,
    shape: &mut Shape,
    progress: &Progress,
) -> Result<()> {
    let before = names(&machines(environment, shape, Role::ControlPlane).await?);
    let control_plane = shape.control_plane;
    let workers = shape.workers + 1;
    steps::scale(environment, shape, control_plane, workers, progress).await?;
    let after = names(&machines(environment, shape, Role::ControlPlane).await?);
    ensure!(
        before == after,
        "the control plane machines {before:?} were replaced by {after:?}"
    );
    Ok(())
}

/// Begins the upgrade of a cluster of the class.
async fn set_version(environment: &Environment, shape: &Shape, version: &str) -> Result<()> {
    let item = json!({"kubernetes": version, "vmTemplate": format!("basalt-node-{version}")});
    let patch = json!([
        {"op": "test", "path": "/spec/topology/variables/1/name", "value": "versions"},
        {"op": "add", "path": "/spec/topology/variables/1/value/-", "value": item},
        {"op": "replace", "path": "/spec/topology/version", "value": version},
    ]);
    steps::patch_cluster(environment, shape, &patch).await
}

/// Upgrades the machines of a role without a class, and waits until all are available.
pub async fn upgrade(
    environment: &mut Environment,
    shape: &Shape,
    role: Role,
    version: &str,
    progress: &Progress,
) -> Result<()> {
    let stage = progress.stage(format!("{role:?} machines of {} to {version}", shape.name));
    request_upgrade(environment, shape, role, version, json!({})).await?;
    wait_upgraded(environment, shape, role, version).await?;
    stage.done("");
    Ok(())
}

/// Gives the machines of a role a version, and a new template for it. `config` is merged into the
/// `kubeadmConfigSpec` of a control plane in the same step.
pub async fn request_upgrade(
    environment: &Environment,
    shape: &Shape,
    role: Role,
    version: &str,
    config: Value,
) -> Result<()> {
    let client = &environment.management.client;
    let part = match role {
        Role::ControlPlane => "cp",
        Role::Worker => "worker",
    };
    let name = format!("{}-{part}-template", shape.name);
    let mut template = edit::find(&mut shape.objects()?, TEMPLATE.name, &name)?.take();
    let reference = json!({"name": format!("{name}-{version}")});
    template["metadata"]["name"] = reference["name"].clone();
    template["spec"]["template"]["spec"]["vmTemplateName"] =
        json!(format!("{}-{version}", inventory::IMAGE));
    requests::create(client, &shape.namespace, template).await?;
    let (kind, spec) = match role {
        Role::ControlPlane => {
            let spec = json!({
                "version": version,
                "machineTemplate": {"spec": {"infrastructureRef": reference}},
                "kubeadmConfigSpec": config,
            });
            (CONTROL_PLANE, spec)
        }
        Role::Worker => {
            let machine = json!({"version": version, "infrastructureRef": reference});
            (
                kinds::MACHINE_DEPLOYMENT,
                json!({"template": {"spec": machine}}),
            )
        }
    };
    let patch = Patch::Merge(json!({"spec": spec}));
    requests::patch(
        client,
        &shape.namespace,
        kind,
        &shape.group_name(role),
        &patch,
    )
    .await
}

async fn wait_upgraded(
    environment: &mut Environment,
    shape: &Shape,
    role: Role,
    version: &str,
) -> Result<()> {
    let replicas = if role == Role::ControlPlane {
        shape.control_plane
    } else {
        shape.workers
    };
    wait::until(UPGRADE_TIMEOUT, async || {
        environment.check_processes()?;
        let machines = machines(environment, shape, role).await?;
        let is_upgraded =
            |machine: &&Machine| machine.spec.version == version && is_available(machine);
        let upgraded = machines.iter().filter(is_upgraded).count();
        let are_upgraded = upgraded == machines.len() && upgraded == usize::try_from(replicas)?;
        Ok(wait::met(are_upgraded, || {
            format!("{upgraded} of {replicas} {role:?} machines have {version}")
        }))
    })
    .await
}

async fn machines(environment: &Environment, shape: &Shape, role: Role) -> Result<Vec<Machine>> {
    let mut machines = steps::machines(environment, shape).await?;
    machines.retain(|machine| Role::of(machine) == role);
    Ok(machines)
}

fn names(machines: &[Machine]) -> BTreeSet<String> {
    machines.iter().map(ResourceExt::name_any).collect()
}
