//! The real Flux manages a cluster without a class, with `force`, `prune` and `wait`.

mod flux;

use std::{collections::BTreeMap, time::Duration};

use anyhow::{Context, Result, ensure};
use environment::{Environment, cluster::Shape, edit, example, kinds, steps, tree, versions, wait};
use kube::{
    ResourceExt,
    api::{Patch, PatchParams},
};
use serde_json::{Value, json};
use xtask::{progress::Progress, repository};

use self::flux::Flux;
use super::user::User;
use crate::invariants;

const RELEASE_ENTRIES: &str = "infrastructure.cluster.x-k8s.io/release-entries";

const TIMEOUT: Duration = Duration::from_secs(200);

/// A wrong value in a field of an object.
struct Typo {
    name: String,
    kind: &'static str,
    pointer: &'static str,
    value: Value,
}

pub async fn run(environment: &mut Environment, shape: &Shape, progress: &Progress) -> Result<()> {
    let mut shape = shape.clone();
    let mut objects = shape.objects()?;
    steps::apply_as_user(environment, &[objects.remove(0)]).await?;
    let flux = Flux::start(environment, progress).await?;

    let stage = progress.stage("Flux: the class, which the next commit prunes");
    let revision = flux
        .commit(&example::in_namespace(&repository::class()?, &shape)?)
        .await?;
    stage.done(flux.wait(&revision, true).await?);

    let stage = progress.stage("Flux: create");
    let revision = flux.commit(&objects).await?;
    stage.done(applied(environment, &shape, &flux, &revision).await?);
    let user = User::new(environment, &shape, progress)?;
    user.follow(environment, "get kustomizations").await?;

    let stage = progress.stage("Flux: upgrade");
    shape.version = versions::patch_after(&shape.version)?;
    let mut objects = shape.objects()?;
    objects.remove(0);
    upgrade_templates(&mut objects, &shape.version);
    let revision = flux.commit(&objects).await?;
    stage.done(applied(environment, &shape, &flux, &revision).await?);

    let stage = progress.stage("Flux: fewer workers and entries");
    scale_down(environment, &mut shape, &mut objects).await?;
    stage.done(applied(environment, &shape, &flux, &flux.commit(&objects).await?).await?);

    let before = identities(environment, &shape).await?;
    let typos = [
        Typo {
            name: format!("{}-worker-pool", shape.name),
            kind: "DCSIpHostnamePool",
            pointer: "/spec/pool/0/mask",
            value: json!("255.255.255.0"),
        },
        Typo {
            name: format!("{}-control-plane", shape.name),
            kind: "KubeadmControlPlane",
            pointer: "/spec/replicas",
            value: json!(2),
        },
    ];
    for Typo {
        name,
        kind,
        pointer,
        value,
    } in typos
    {
        let stage = progress.stage(format!("Flux: typo in the {kind}"));
        let mut wrong = objects.clone();
        *edit::find(&mut wrong, kind, &name)?
            .pointer_mut(pointer)
            .context("the field is missing")? = value;
        let failure = flux.wait(&flux.commit(&wrong).await?, false).await?;
        ensure!(
            failure.contains("cannot be deleted while Cluster"),
            "Flux reports {failure}"
        );
        stage.done(failure);
    }
    let stage = progress.stage("Flux: correction");
    objects.reverse();
    let result = applied(environment, &shape, &flux, &flux.commit(&objects).await?).await?;
    let after = identities(environment, &shape).await?;
    ensure!(
        after == before,
        "the objects were {before:#?} and are {after:#?}"
    );
    stage.done(result);
    invariants::hold(environment, &shape).await?;

    let stage = progress.stage("Flux: prune");
    let rest = json!({
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": {"name": "rest", "namespace": "flux-system"},
    });
    let result = flux.wait(&flux.commit(&[rest]).await?, true).await?;
    wait::until(TIMEOUT, async || {
        let remaining = identities(environment, &shape).await?;
        Ok(wait::met(remaining.is_empty(), || {
            format!("these objects remain: {remaining:?}")
        }))
    })
    .await?;
    stage.done(result);
    steps::delete(environment, &shape, progress).await
}

/// Gives the machine templates the VM template of a version, and new names. Flux applies them after
/// their users, which would clone the old content.
fn upgrade_templates(objects: &mut [Value], version: &str) {
    for object in objects {
        if let Some(image) = object.pointer_mut("/spec/template/spec/vmTemplateName") {
            *image = json!(format!("basalt-node-{version}"));
        }
        let pointer = match object["kind"].as_str() {
            Some("DCSMachineTemplate") => "/metadata/name",
            Some("KubeadmControlPlane") => "/spec/machineTemplate/spec/infrastructureRef/name",
            Some("MachineDeployment") => "/spec/template/spec/infrastructureRef/name",
            _ => continue,
        };
        if let Some(Value::String(name)) = object.pointer_mut(pointer) {
            *name = format!("{name}-{version}");
        }
    }
}

/// Waits until Flux reports that a revision is ready. At that moment, all machines must be as
/// desired.
async fn applied(
    environment: &Environment,
    shape: &Shape,
    flux: &Flux,
    revision: &str,
) -> Result<String> {
    let result = flux.wait(revision, true).await?;
    let machines = steps::machines(environment, shape).await?;
    let are_current = machines
        .iter()
        .all(|machine| machine.spec.version == shape.version);
    ensure!(
        are_current && steps::are_available(&machines, shape),
        "Flux is ready, but the machines are {machines:#?}"
    );
    Ok(result)
}

/// Removes one of two workers and all entries but that of the other one, and adds a request that
/// stays in Git.
async fn scale_down(
    environment: &Environment,
    shape: &mut Shape,
    objects: &mut [Value],
) -> Result<()> {
    let client = &environment.management.client;
    let mut workers = steps::machines(environment, shape).await?;
    workers.retain(|machine| !machine.is_control_plane());
    let mark =
        Patch::Merge(json!({"metadata": {"annotations": {"cluster.x-k8s.io/delete-machine": ""}}}));
    kinds::api(client, &shape.namespace, kinds::MACHINE)
        .patch(&workers[0].name_any(), &PatchParams::default(), &mark)
        .await?;
    let kept = kinds::api(client, &shape.namespace, kinds::DCS_MACHINE)
        .get(&workers[1].spec.infrastructure_ref.name)
        .await?;
    let ip = &kept.data["status"]["networkConfig"]["ip"];
    let pool = edit::find(
        objects,
        kinds::POOL.name,
        &format!("{}-worker-pool", shape.name),
    )?;
    pool["spec"]["pool"]
        .as_array_mut()
        .context("the pool has no entries")?
        .retain(|entry| entry["ip"] == *ip);
    pool["metadata"]["annotations"] = json!({RELEASE_ENTRIES: ip});
    shape.workers = 1;
    edit::find(
        objects,
        "MachineDeployment",
        &format!("{}-workers", shape.name),
    )?["spec"]["replicas"] = json!(1);
    Ok(())
}

/// Returns name, generation, deletion time and request of the objects of a cluster by their UIDs.
async fn identities(environment: &Environment, shape: &Shape) -> Result<BTreeMap<String, String>> {
    let objects = tree::objects(&environment.management.client, &shape.namespace).await?;
    let identities = objects
        .iter()
        .filter(|object| object.name_any().starts_with(&shape.name))
        .map(|object| {
            let metadata = &object.metadata;
            let request = object.annotations().get(RELEASE_ENTRIES);
            let state = json!([
                metadata.name,
                metadata.generation,
                metadata.deletion_timestamp,
                request
            ]);
            (object.uid().unwrap_or_default(), state.to_string())
        });
    Ok(identities.collect())
}
