//! A control plane is created while traces are collected. Core Cluster API
//! and a runtime extension then update its machines in place, despite crashes, and a change that
//! the extension cannot make replaces one.

mod extension;

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use cluster_api::{
    labels::{CLUSTER_NAME, PENDING_HOOKS, UPDATE_IN_PROGRESS},
    v1beta2::Machine,
};
use environment::{
    Environment,
    cluster::{Role, Shape},
    kinds, kubectl, process,
    providers::{BOOTSTRAP, CONTROL_PLANE, CORE, DCS},
    steps, versions, wait,
};
use k8s_openapi::api::core::v1::Event;
use kube::{
    Api, ResourceExt,
    api::{ListParams, Patch, PatchParams},
};
use serde_json::{Value, json};
use xtask::progress::Progress;

use self::extension::Extension;
use super::{traces::Collector, workload};
use crate::invariants;

const TIMEOUT: Duration = Duration::from_secs(300);
/// The effects that start an update.
const EFFECTS: [&str; 5] = [
    "begin-update",
    "update-infrastructure",
    "update-config",
    "update-machine",
    "request-update",
];

/// Runs the scenario, and leaves the processes with their usual arguments.
pub async fn run(environment: &mut Environment, shape: &Shape, progress: &Progress) -> Result<()> {
    let pki = &environment.management.pki;
    let collector = Collector::start().await?;
    let extension = Extension::start(pki, shape).await?;
    let certificate = pki.certificate("etcd-client");
    let key = pki.key("etcd-client");
    let arguments = |gates: &str| {
        vec![
            format!("--feature-gates={gates}"),
            format!(
                "--runtime-extension-client-cert-file={}",
                certificate.display()
            ),
            format!("--runtime-extension-client-key-file={}", key.display()),
        ]
    };
    let traced = [collector.flag.clone()];
    environment.restart_adapter(&traced).await?;
    environment
        .restart_managers(&[BOOTSTRAP, DCS], &traced)
        .await?;
    environment
        .restart_managers(
            &[CONTROL_PLANE],
            &[&traced[..], &arguments("InPlaceUpdates=true")].concat(),
        )
        .await?;
    environment
        .restart_managers(&[CORE], &arguments("InPlaceUpdates=true,RuntimeSDK=true"))
        .await?;
    let result = async {
        create(environment, shape, &extension, progress).await?;
        collector.check(shape, progress).await?;
        update(environment, shape, &extension, progress).await?;
        replace(environment, shape, &extension, progress).await?;
        steps::delete(environment, shape, progress).await
    };
    let result = result.await;
    environment.disarm().await?;
    let delete = ["delete", "extensionconfig", "updater", "--ignore-not-found"];
    process::output(environment.management.kubectl().args(delete), None).await?;
    environment.restart_adapter(&[]).await?;
    environment
        .restart_managers(&[CORE, BOOTSTRAP, CONTROL_PLANE, DCS], &[])
        .await?;
    result
}

async fn create(
    environment: &mut Environment,
    shape: &Shape,
    extension: &Extension,
    progress: &Progress,
) -> Result<()> {
    let mut objects = shape.objects()?;
    objects.push(extension.config.clone());
    steps::apply_as_user(environment, &objects).await?;
    steps::available(environment, shape, progress).await?;
    let kubeconfig = steps::kubeconfig(environment, shape).await?;
    let images = [
        "get",
        "pods",
        "--namespace=kube-system",
        "--output=jsonpath={..containers[*].image}",
    ];
    let images = kubectl::run(environment, &kubeconfig, &images, None).await?;
    ensure!(
        images.matches("/etcd:3.7.").count() == 3,
        "the pods have the images {images}"
    );
    workload::check_etcd_members(environment, shape).await
}

async fn change(environment: &Environment, shape: &Shape, patch: Value) -> Result<()> {
    let api = kinds::api(
        &environment.management.client,
        &shape.namespace,
        kinds::CONTROL_PLANE,
    );
    let patch = Patch::<()>::Json(serde_json::from_value(patch)?);
    api.patch(
        &shape.group_name(Role::ControlPlane),
        &PatchParams::default(),
        &patch,
    )
    .await?;
    Ok(())
}

async fn update(
    environment: &mut Environment,
    shape: &Shape,
    extension: &Extension,
    progress: &Progress,
) -> Result<()> {
    let stage = progress.stage("updates in place");
    let before = steps::machines(environment, shape).await?;
    let version = versions::patch_after(&shape.version)?;
    let file = json!({"path": "/etc/motd", "content": "updated"});
    environment.crash_points.arm_effects(EFFECTS)?;
    let patch = json!([
        {"op": "replace", "path": "/spec/version", "value": version},
        {"op": "add", "path": "/spec/kubeadmConfigSpec/files/-", "value": file},
    ]);
    change(environment, shape, patch).await?;
    let is_updating = |machine: &&Machine| {
        [UPDATE_IN_PROGRESS, PENDING_HOOKS]
            .iter()
            .any(|key| machine.annotations().contains_key(*key))
    };
    wait::until(TIMEOUT, async || {
        environment.check_processes()?;
        let machines = steps::machines(environment, shape).await?;
        let is_kept =
            |(old, new): (&Machine, &Machine)| old.uid() == new.uid() && !new.is_deleting();
        ensure!(
            machines.len() == before.len() && before.iter().zip(&machines).all(is_kept),
            "a Machine was replaced"
        );
        ensure!(
            machines.iter().filter(is_updating).count() <= 1,
            "two Machines are updated at the same time"
        );
        let done = machines
            .iter()
            .filter(|machine| machine.spec.version == version && !is_updating(machine))
            .count();
        Ok(wait::met(done == machines.len(), || {
            format!("{done} Machines are updated")
        }))
    })
    .await?;
    environment.check_crashes_happened().await?;
    let updates = extension.updates.lock().clone();
    for name in before.iter().map(ResourceExt::name_any) {
        let objects = updates
            .iter()
            .find(|objects| objects["machine"]["metadata"]["name"] == name);
        let objects =
            objects.with_context(|| format!("the extension was not asked to update {name}"))?;
        let config = &objects["bootstrapConfig"]["spec"];
        let is_new = objects["machine"]["spec"]["version"] == version
            && config["files"].as_array().and_then(|files| files.last()) == Some(&file)
            && config["initConfiguration"].is_null();
        ensure!(is_new, "the extension did not get the new spec of {name}");
        for part in ["bootstrapConfig", "infrastructureMachine"] {
            ensure!(
                objects[part]["metadata"]["labels"][CLUSTER_NAME] == shape.name,
                "{part} {name} has lost its labels"
            );
        }
    }
    invariants::hold(environment, shape).await?;
    stage.done(format!(
        "{} machines, {} crashes",
        before.len(),
        2 * EFFECTS.len()
    ));
    Ok(())
}

/// Waits until the control plane reports that the extension has not decided.
async fn wait_for_hold(environment: &Environment, shape: &Shape) -> Result<()> {
    let client = &environment.management.client;
    let api = kinds::api(client, &shape.namespace, kinds::CONTROL_PLANE);
    wait::until(TIMEOUT, async || {
        let machines = steps::machines(environment, shape).await?;
        ensure!(
            !machines.iter().any(Machine::is_deleting),
            "a Machine is deleted before the extension has decided"
        );
        let control_plane = api.get(&shape.group_name(Role::ControlPlane)).await?;
        let conditions = control_plane.data["status"]["conditions"].to_string();
        let is_held = conditions.contains("WaitingForRolloutDecision");
        Ok(wait::met(is_held, || conditions))
    })
    .await
}

async fn replace(
    environment: &mut Environment,
    shape: &Shape,
    extension: &Extension,
    progress: &Progress,
) -> Result<()> {
    let stage = progress.stage("a change that needs a new machine");
    let command = json!([{
        "op": "add",
        "path": "/spec/kubeadmConfigSpec/postKubeadmCommands",
        "value": ["true"],
    }]);
    extension
        .terms
        .lock()
        .insert("retryAfterSeconds".to_owned(), json!(2));
    change(environment, shape, command).await?;
    wait_for_hold(environment, shape).await?;
    extension.terms.lock().clear();
    let events: Api<Event> =
        Api::namespaced(environment.management.client.clone(), &shape.namespace);
    let refusals = ListParams::default().fields("reason=InPlaceUpdateNotPossible");
    let note = wait::until(TIMEOUT, async || {
        environment.check_processes()?;
        let is_deleted = steps::machines(environment, shape)
            .await?
            .iter()
            .any(Machine::is_deleting);
        let note = events
            .list(&refusals)
            .await?
            .items
            .pop()
            .and_then(|event| event.message)
            .filter(|_| is_deleted);
        Ok(note.ok_or_else(|| "no Machine is replaced with an Event".to_owned()))
    })
    .await?;
    ensure!(
        note.ends_with("cannot change KubeadmConfig spec.postKubeadmCommands"),
        "the Event is: {note}"
    );
    stage.done(note);
    Ok(())
}
