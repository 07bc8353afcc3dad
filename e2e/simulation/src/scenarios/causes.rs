//! Clusters that one known fault stops for good. `kubectl basalt why` must name this fault as the first cause, and
//! its cure must work.

use std::{sync::Arc, time::Duration};

use dcs_controller::records::requests::RECREATE_VOLUMES;
use dcs_proto::{
    MachineError,
    error::{FOREIGN_MACHINE, Reason, STALE_PASSWORD, UPLOAD_DATASTORE, UPLOAD_HOST},
};
use futures::FutureExt;
use kubectl_basalt::{
    cause::{Finding, State},
    object::Objects,
    registry::Registry,
    report::Report,
};
use manager::clock::Clock;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::{PASSWORD, Scenario, dcs};
use crate::{
    faults::RunSize,
    journal::Violation,
    kinds::{CLUSTER, DCS_CLUSTER, DCS_MACHINE, DCS_POOL, MACHINE, SECRET},
    models::{
        site::{PORT_GROUP, Site},
        workload::Defect,
    },
    store::{Kind, flag, is_deleting, items, text},
    world::{Backend, World},
};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "causes",
    size: RunSize { calls: 300, events: 200, duration: Duration::from_secs(300), instances: 2 },
    worlds: 40,
    effects: Vec::new,
    mistakes: Vec::new,
    run: |world| run(world).boxed(),
};

/// Machine that is added after the fault, so that the cluster always has something to do.
const ADDED: &str = "m-9";
/// Time until the cluster is explained. Longer than the delays of all retries.
const STUCK: Duration = Duration::from_secs(30 * 60);
const FOREVER: Duration = Duration::from_secs(24 * 3600);

/// Causes a fault. Returns false if nothing exists yet that can have it.
type Inject = fn(&World, &Site) -> bool;

/// Does what the cure of a finding advises.
type Cure = fn(&World, &Site, &Finding);

const AT_THE_SITE: Cure = |_, site, _| site.repair();
const REPLACE_MACHINE: Cure = |world, _, finding| {
    world.user.delete(MACHINE, &finding.object.name);
    dcs::create_machine(&world.user, "m-7");
};

/// Each fault with the kind and the reason that report it, and its cure.
const FAULTS: &[(&str, &str, Inject, Cure)] = &[
    (
        "Cluster",
        "Paused",
        |world, _| change(world, CLUSTER, "c", json!({"paused": true})),
        |world, _, _| _ = change(world, CLUSTER, "c", json!({"paused": false})),
    ),
    (
        "DCSCluster",
        "CredentialsInvalid",
        |world, _| set_password(world, "wrong"),
        |world, _, _| _ = set_password(world, PASSWORD),
    ),
    (
        "DCSCluster",
        "CredentialsMissing",
        |world, _| change(world, DCS_CLUSTER, "c", json!({"credentialSecretRef": {"name": "missing"}})),
        |world, _, _| copy_secret(world, "login", "missing"),
    ),
    ("DCSCluster", "LockedOut", |_, site| refuse_login(site, Reason::LockedOut, None), AT_THE_SITE),
    ("DCSCluster", "SiteNotFound", |_, site| refuse_login(site, Reason::NotFound, None), AT_THE_SITE),
    (
        "DCSCluster",
        "PasswordChangeRequired",
        |_, site| refuse_login(site, Reason::Credentials, Some(STALE_PASSWORD)),
        AT_THE_SITE,
    ),
    (
        "DCSCluster",
        "SiteUnreachable",
        |_, site| {
            site.stop_responding(FOREVER);
            true
        },
        AT_THE_SITE,
    ),
    (
        "DCSCluster",
        "ComputeClusterNotFound",
        |world, _| change(world, DCS_CLUSTER, "c", json!({"failureDomains": [{"name": "missing"}]})),
        |world, _, _| _ = change(world, DCS_CLUSTER, "c", json!({"failureDomains": null})),
    ),
    (
        "DCSMachine",
        "PoolNotFound",
        |world, _| change(world, DCS_MACHINE, ADDED, json!({"ipHostPoolRef": {"name": "missing"}})),
        REPLACE_MACHINE,
    ),
    (
        "DCSMachine",
        "IPPoolExhausted",
        |world, _| {
            dcs::create_machine(&world.user, "m-8");
            true
        },
        |world, _, _| {
            let pool = world.user.get(DCS_POOL, "pool").unwrap_or_default();
            let new = json!({"ip": "10.0.0.99", "mask": "24", "gateway": "10.0.0.1"});
            let entries: Vec<_> = items(&pool, "/spec/pool").chain([&new]).collect();
            change(world, DCS_POOL, "pool", json!({"pool": entries}));
        },
    ),
    (
        "DCSMachine",
        "SecretNotFound",
        |world, _| {
            copy_secret(world, &format!("{ADDED}-boot"), "backup");
            world.user.delete(SECRET, &format!("{ADDED}-boot"));
            true
        },
        |world, _, _| copy_secret(world, "backup", &format!("{ADDED}-boot")),
    ),
    ("DCSMachine", "VMTemplateNotFound", |_, site| hide(site, "VM template"), AT_THE_SITE),
    ("DCSMachine", "PortGroupNotFound", |_, site| hide(site, PORT_GROUP), AT_THE_SITE),
    (
        "DCSMachine",
        "PortGroupNotFound",
        |world, _| change(world, DCS_MACHINE, ADDED, json!({"vmConfig": {"portGroupName": "missing"}})),
        REPLACE_MACHINE,
    ),
    ("DCSMachine", "InsufficientCapacity", |_, site| refuse(site, CREATE, Reason::Capacity, None), AT_THE_SITE),
    ("DCSMachine", "PlacementFailed", |_, site| refuse(site, CREATE, Reason::Placement, None), AT_THE_SITE),
    ("DCSMachine", "Invalid", |_, site| refuse(site, CREATE, Reason::Invalid, None), AT_THE_SITE),
    ("DCSMachine", "Unsupported", |_, site| refuse(site, CREATE, Reason::Unsupported, None), AT_THE_SITE),
    (
        "DCSMachine",
        "VMNameConflict",
        |_, site| refuse(site, CREATE, Reason::Conflict, Some(FOREIGN_MACHINE)),
        AT_THE_SITE,
    ),
    (
        "DCSMachine",
        "HostUploadUnreachable",
        |_, site| refuse(site, UPLOAD, Reason::Unreachable, Some(UPLOAD_HOST)),
        AT_THE_SITE,
    ),
    (
        "DCSMachine",
        "DatastoreNotUploadable",
        |_, site| refuse(site, UPLOAD, Reason::Busy, Some(UPLOAD_DATASTORE)),
        AT_THE_SITE,
    ),
    (
        "DCSMachine",
        "NodeNotJoined",
        |world, _| {
            world.workload.set_defect(ADDED, Defect::NeverBoots);
            true
        },
        REPLACE_MACHINE,
    ),
    ("DCSMachine", "VMNotRunning", |_, site| site.stop_vm(), REPLACE_MACHINE),
    ("DCSMachine", "VMNotFound", |_, site| site.lose_vm(), REPLACE_MACHINE),
    (
        "DCSIpHostnamePool",
        "VolumeLost",
        |_, site| site.lose_volume(),
        |world, _, finding| {
            let urn = finding.message.split(' ').rfind(|word| word.starts_with("urn:"));
            world.user.merge(DCS_POOL, "pool", json!({"metadata": {"annotations": {RECREATE_VOLUMES: urn}}}));
        },
    ),
];

const CREATE: &str = "CreateMachine";
const UPLOAD: &str = "PutBootMedia";

fn set_password(world: &World, password: &str) -> bool {
    world.user.merge(SECRET, "login", json!({"stringData": {"authKey": password}}));
    true
}

fn copy_secret(world: &World, from: &str, to: &str) {
    let secret = world.user.get(SECRET, from).unwrap_or_default();
    world.user.create(SECRET, json!({"metadata": {"name": to}, "data": secret["data"]}));
}

fn hide(site: &Site, kind: &'static str) -> bool {
    site.hide(kind);
    true
}

fn refuse_login(site: &Site, reason: Reason, resource: Option<&str>) -> bool {
    site.restart();
    refuse(site, "OpenSession", reason, resource)
}

fn change(world: &World, kind: Kind, name: &str, spec: Value) -> bool {
    world.user.merge(kind, name, json!({"spec": spec}));
    true
}

/// Refuses all later calls of a method because of a resource of this type.
fn refuse(site: &Site, method: &'static str, reason: Reason, resource: Option<&str>) -> bool {
    let error = MachineError::new(reason, "injected error");
    site.refuse(method, resource.map_or(error.clone(), |kind| error.about(kind, "missing")));
    true
}

async fn run(mut world: World) -> Result<(), Violation> {
    let random = world.random.stream("story");
    let site = dcs::start(&mut world);
    dcs::create_cluster(&world, &random)?;
    sleep(random.between(Duration::ZERO, Duration::from_secs(400))).await;
    dcs::create_machine(&world.user, ADDED);
    let (kind, reason, cure) = loop {
        if let Some((kind, reason, inject, cure)) = random.choose(FAULTS)
            && inject(&world, &site)
        {
            break (*kind, *reason, cure);
        }
    };
    world.faults.set_suspended(true);
    sleep(STUCK).await;
    let harness = |error: &dyn std::fmt::Display| Violation::new("harness", error.to_string());
    let objects: Result<_, _> = read(&world).into_iter().map(serde_json::from_value).collect();
    let objects = Objects::new(objects.map_err(|error| harness(&error))?);
    let registry = Registry::load().map_err(|error| harness(&error))?;
    let report = Report::new(&objects, Vec::new(), None, &registry, world.journal.clock().now());
    let explanation = report.and_then(|mut report| report.clusters.pop()).map(|cluster| cluster.explanation);
    let explanation = explanation.ok_or_else(|| harness(&"the Cluster does not exist"))?;
    let is_cause = |first: &Finding| {
        // A pool that creates a volume before the VM reports that the VM template is missing.
        (first.object.kind == kind && first.reason == reason)
            || (reason == "VMTemplateNotFound" && first.message.contains("VM template"))
    };
    let first = explanation.blockers.first().filter(|first| explanation.state == State::Blocked && is_cause(first));
    let Some(first) = first else {
        let message = format!("the fault is {kind} {reason}, but the explanation is {explanation:#?}");
        return Err(Violation::new("cause", message));
    };
    let has_node = |name| world.user.get(MACHINE, name).is_some_and(|it| !text(&it, "/status/nodeRef/name").is_empty());
    let was_initialized = has_node("m-0");
    cure(&world, &site, first);
    let is_cured = || match world.user.get(MACHINE, "m-0") {
        // No bootstrap provider has kept the other machines from booting too early.
        Some(_) if !was_initialized && has_node("m-0") => Ok(()),
        Some(machine) if !is_deleting(&machine) => dcs::check_machines(&world.user),
        // No control plane provider replaces the first machine.
        _ => world.user.get(DCS_MACHINE, "m-0").map_or(Ok(()), |machine| Err(machine["status"].to_string())),
    };
    world.wait_until("advice", STUCK * 2, is_cured).await
}

/// Returns the objects of the cluster, with the conditions that core Cluster API sets and its model does not.
fn read(world: &World) -> Vec<Value> {
    let mut objects = Vec::new();
    for kind in [CLUSTER, DCS_CLUSTER, MACHINE, DCS_MACHINE, DCS_POOL] {
        objects.extend(world.user.list(kind).into_iter().map(Arc::unwrap_or_clone));
    }
    let is_initialized = objects.iter().any(|object| flag(object, "/status/initialization/controlPlaneInitialized"));
    let is_reachable = is_initialized && world.workload.is_responding();
    let condition = |type_: &str, is_true: bool, reason: &str, message: &str| {
        let (status, reason) = if is_true { ("True", type_) } else { ("False", reason) };
        json!({"type": type_, "status": status, "reason": reason, "message": message})
    };
    for object in &mut objects {
        let (infrastructure, mut conditions) = match object["kind"].as_str() {
            Some("Cluster") => {
                let initialized = condition("ControlPlaneInitialized", is_initialized, "NotInitialized", "");
                (DCS_CLUSTER, vec![initialized, condition("RemoteConnectionProbe", is_reachable, "ProbeFailed", "")])
            }
            Some("Machine") => {
                let has_node = is_reachable && !text(object, "/status/nodeRef/name").is_empty();
                let (reason, message) = match text(object, "/spec/providerID") {
                    _ if !is_initialized => ("InspectionFailed", "Waiting for Cluster control plane to be initialized"),
                    _ if !is_reachable => ("ConnectionDown", "Last successful probe"),
                    "" => ("InspectionFailed", "Waiting for DCSMachine to report spec.providerID"),
                    _ => ("InspectionFailed", "Waiting for a Node with spec.providerID"),
                };
                (DCS_MACHINE, vec![condition("NodeHealthy", has_node, reason, message)])
            }
            _ => continue,
        };
        let infrastructure = world.user.get(infrastructure, text(object, "/metadata/name")).unwrap_or_default();
        let ready = items(&infrastructure, "/status/conditions").find(|condition| condition["type"] == "Ready");
        let mut ready = ready.cloned().unwrap_or_else(|| condition("", false, "NotReady", ""));
        ready["type"] = "InfrastructureReady".into();
        conditions.push(ready);
        let is_ready = conditions.iter().all(|condition| condition["status"] == "True");
        conditions.extend(["Ready", "Available"].map(|type_| condition(type_, is_ready, "NotReady", "")));
        conditions.extend(items(object, "/status/conditions").cloned());
        object["status"]["conditions"] = conditions.into();
    }
    objects
}
