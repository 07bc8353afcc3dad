//! Clusters that one known fault stops for good. `kubectl basalt why` must name this fault as the first cause.

use std::{sync::Arc, time::Duration};

use dcs_proto::{
    MachineError,
    error::{FOREIGN_MACHINE, Reason, UPLOAD_HOST},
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

use super::{Scenario, dcs};
use crate::{
    faults::RunSize,
    journal::Violation,
    kinds::{CLUSTER, DCS_CLUSTER, DCS_MACHINE, DCS_POOL, MACHINE, SECRET},
    models::{
        site::{PORT_GROUP, Site},
        workload::Defect,
    },
    store::{Kind, flag, items, text},
    world::{Backend, World},
};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "causes",
    size: RunSize { calls: 300, events: 200, duration: Duration::from_secs(300), instances: 2 },
    worlds: 40,
    effects: Vec::new,
    run: |world| run(world).boxed(),
};

/// Machine that is added after the fault, so that the cluster always has something to do.
const ADDED: &str = "m-9";
/// Time until the cluster is explained. Longer than the delays of all retries.
const STUCK: Duration = Duration::from_secs(30 * 60);
const FOREVER: Duration = Duration::from_secs(24 * 3600);

/// Causes a fault. Returns false if nothing exists yet that can have it.
type Inject = fn(&World, &Site) -> bool;

/// Each fault with the kind and the reason that report it.
const FAULTS: &[(&str, &str, Inject)] = &[
    ("Cluster", "Paused", |world, _| change(world, CLUSTER, "c", json!({"paused": true}))),
    ("DCSCluster", "CredentialsInvalid", |world, _| {
        world.user.merge(SECRET, "login", json!({"stringData": {"authKey": "wrong"}}));
        true
    }),
    ("DCSCluster", "CredentialsMissing", |world, _| {
        change(world, DCS_CLUSTER, "c", json!({"credentialSecretRef": {"name": "missing"}}))
    }),
    ("DCSCluster", "LockedOut", |_, site| {
        site.restart();
        refuse(site, "OpenSession", Reason::LockedOut, None)
    }),
    ("DCSCluster", "SiteUnreachable", |_, site| {
        site.stop_responding(FOREVER);
        true
    }),
    ("DCSCluster", "ComputeClusterNotFound", |world, _| {
        change(world, DCS_CLUSTER, "c", json!({"failureDomains": [{"name": "missing"}]}))
    }),
    ("DCSMachine", "PoolNotFound", |world, _| {
        change(world, DCS_MACHINE, ADDED, json!({"ipHostPoolRef": {"name": "missing"}}))
    }),
    ("DCSMachine", "IPPoolExhausted", |world, _| {
        dcs::create_machine(&world.user, "m-8");
        true
    }),
    ("DCSMachine", "SecretNotFound", |world, _| {
        world.user.delete(SECRET, &format!("{ADDED}-boot"));
        true
    }),
    ("DCSMachine", "VMTemplateNotFound", |_, site| {
        site.hide("VM template");
        true
    }),
    ("DCSMachine", "PortGroupNotFound", |_, site| {
        site.hide(PORT_GROUP);
        true
    }),
    ("DCSMachine", "InsufficientCapacity", |_, site| refuse(site, "CreateMachine", Reason::Capacity, None)),
    ("DCSMachine", "PlacementFailed", |_, site| refuse(site, "CreateMachine", Reason::Placement, None)),
    ("DCSMachine", "VMNameConflict", |_, site| refuse(site, "CreateMachine", Reason::Conflict, Some(FOREIGN_MACHINE))),
    ("DCSMachine", "HostUploadUnreachable", |_, site| {
        refuse(site, "PutBootMedia", Reason::Unreachable, Some(UPLOAD_HOST))
    }),
    ("DCSMachine", "NodeNotJoined", |world, _| {
        world.workload.set_defect(ADDED, Defect::NeverBoots);
        true
    }),
    ("DCSMachine", "VMNotRunning", |_, site| site.stop_vm()),
    ("DCSMachine", "VMNotFound", |_, site| site.lose_vm()),
    ("DCSIpHostnamePool", "VolumeLost", |_, site| site.lose_volume()),
];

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
    let (kind, reason) = loop {
        if let Some((kind, reason, inject)) = random.choose(FAULTS)
            && inject(&world, &site)
        {
            break (*kind, *reason);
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
    if explanation.state == State::Blocked && explanation.blockers.first().is_some_and(is_cause) {
        return Ok(());
    }
    Err(Violation::new("cause", format!("the fault is {kind} {reason}, but the explanation is {explanation:#?}")))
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
