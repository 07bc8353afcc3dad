//! For each way in which a site may differ, `check --create` has a problem exactly if a new machine
//! of the default template is stopped. `kubectl basalt why` then names the step.

use std::{
    fs,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use environment::{Environment, cluster::Shape, inventory, steps, vm_template, wait};
use kube::ResourceExt;
use reqwest::Method;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use xtask::{paths, progress::Progress};

use super::{
    doctor,
    mistakes::kubectl,
    site_check::{self, Severity, media_directory},
};
use crate::invariants;

const DIFFERENCES: &str = "e2e/dcs-simulator/tests/rest/differences.yaml";
/// Time within which `why` must name the step.
const LIMIT: Duration = Duration::from_secs(120);
/// Number of addresses for workers. Each difference adds a worker.
const POOL_SIZE: u8 = 21;

/// An entry of [`DIFFERENCES`], which explains the fields.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Difference {
    name: String,
    faults: Vec<Value>,
    policy: Map<String, Value>,
    share: bool,
    step: Option<String>,
    stops: Option<String>,
    lasts: u64,
    replace: bool,
    remains: bool,
}

/// Uses the first cluster for uploads, and the second one for a share.
pub async fn run(
    environment: &mut Environment,
    shapes: &[Shape],
    progress: &Progress,
) -> Result<()> {
    let table = fs::read_to_string(paths::workspace().join(DIFFERENCES))?;
    let differences: Vec<Difference> = serde_saphyr::from_str(&table)?;
    let policy = environment.site.control("policy").await?;
    fs::create_dir_all(media_directory())?;
    let mount = [format!("--media-directory={}", media_directory().display())];
    let mut clusters = Vec::new();
    let mut failed = Vec::new();
    for (shape, has_share) in shapes.iter().zip([false, true]) {
        let mut shape = shape.clone();
        environment.restart_adapter(&mount).await?;
        let objects = create_cluster(environment, &shape, has_share, progress).await?;
        for difference in differences.iter().filter(|entry| entry.share == has_share) {
            steps::media_deleted(environment, &shape).await?;
            // The adapter would answer from its cache of names.
            environment.restart_adapter(&mount).await?;
            shape.workers += 1;
            let compared = compare(environment, &shape, &objects, difference, progress).await;
            environment
                .site
                .request(Method::DELETE, "faults", &json!({}))
                .await?;
            environment
                .site
                .request(Method::PATCH, "policy", &policy)
                .await?;
            if let Err(error) = compared {
                progress.line(format!("{}: {error:#}", difference.name));
                failed.push(&difference.name);
            }
            cure(environment, &shape, difference).await?;
            steps::available(environment, &shape, progress).await?;
        }
        clusters.push(shape);
    }
    for shape in &clusters {
        invariants::hold(environment, shape).await?;
        steps::delete(environment, shape, progress).await?;
    }
    environment.restart_adapter(&[]).await?;
    ensure!(failed.is_empty(), "not as expected: {failed:?}");
    Ok(())
}

async fn create_cluster(
    environment: &mut Environment,
    shape: &Shape,
    has_share: bool,
    progress: &Progress,
) -> Result<Vec<Value>> {
    let mut objects = shape.objects()?;
    if has_share {
        let secret = objects.iter_mut().find(|object| object["kind"] == "Secret");
        secret.context("no Secret")?["stringData"]["mediaShare"] =
            json!(format!("{}/media", vm_template::SHARE));
    }
    steps::apply_as_user(environment, &objects).await?;
    // The pool has three entries.
    for number in 4..=POOL_SIZE {
        steps::add_worker_entry(environment, shape, number).await?;
    }
    steps::available(environment, shape, progress).await?;
    Ok(objects)
}

async fn change_site(environment: &Environment, difference: &Difference) -> Result<()> {
    let site = &environment.site;
    site.request(Method::DELETE, "faults", &json!({})).await?;
    for fault in &difference.faults {
        site.request(Method::POST, "faults", fault).await?;
    }
    site.request(Method::PATCH, "policy", &json!(difference.policy))
        .await
}

async fn compare(
    environment: &mut Environment,
    shape: &Shape,
    objects: &[Value],
    difference: &Difference,
    progress: &Progress,
) -> Result<()> {
    change_site(environment, difference).await?;
    let placement = [
        format!("--template={}", inventory::IMAGE),
        "--folder=kubernetes".to_owned(),
        "--datastore-cluster=dsc-kubernetes".to_owned(),
        "--port-group=dvs-kubernetes/pg-nodes".to_owned(),
    ];
    let found = site_check::run(environment, shape, objects, &placement).await?;
    let first = found
        .iter()
        .find(|finding| finding.severity != Severity::Ok);
    let has_problem = found
        .iter()
        .any(|finding| finding.severity == Severity::Problem);
    let is_expected = first.map(|finding| &finding.subject) == difference.step.as_ref()
        && has_problem == difference.stops.is_some();
    ensure!(is_expected, "the check has found {found:?}");
    progress.line(format!(
        "{}: {}",
        difference.name,
        first.map_or("ok".to_owned(), ToString::to_string)
    ));

    // The check may have used up a fault.
    change_site(environment, difference).await?;
    let started = Instant::now();
    let workers = format!("machinedeployment/{}-workers", shape.name);
    let replicas = format!("--replicas={}", shape.workers);
    kubectl(environment, shape, &["scale", &workers, &replicas]).await?;
    let Some(step) = &difference.stops else {
        steps::available_within(environment, shape, LIMIT, progress).await?;
        if difference.remains {
            wait_for_remaining_medium(environment, shape).await?;
        }
        return Ok(());
    };
    tokio::time::sleep(Duration::from_secs(difference.lasts)).await;
    let why = wait::until(LIMIT.saturating_sub(started.elapsed()), async || {
        tokio::time::sleep(Duration::from_secs(2)).await;
        let kubeconfig = &environment.management.kubeconfig;
        let output = doctor::plugin(
            environment,
            kubeconfig,
            shape,
            &["why", "cluster", &shape.name],
        )
        .await?;
        let why = String::from_utf8(output.stdout)?;
        Ok(if why.contains("BLOCKED") && why.contains(step) {
            Ok(why)
        } else {
            Err(why)
        })
    })
    .await?;
    progress.line(format!("after {} s: {why}", started.elapsed().as_secs()));
    Ok(())
}

/// Waits until the newest machine reports that its boot medium remains.
async fn wait_for_remaining_medium(environment: &Environment, shape: &Shape) -> Result<()> {
    let name = newest_machine(environment, shape).await?;
    let condition = "--for=condition=BootMediumDeleted=False";
    kubectl(
        environment,
        shape,
        &["wait", "dcsmachine", &name, condition],
    )
    .await?;
    Ok(())
}

/// Does what the condition of the newest machine asks a user for.
async fn cure(environment: &Environment, shape: &Shape, difference: &Difference) -> Result<()> {
    if difference.replace {
        let name = newest_machine(environment, shape).await?;
        kubectl(environment, shape, &["delete", "machine", &name]).await?;
    }
    if difference.remains {
        let files = environment.site.control("files").await?;
        for file in files.as_array().into_iter().flatten() {
            environment
                .site
                .request(Method::DELETE, &format!("files/{}", file["id"]), &json!({}))
                .await?;
        }
    }
    Ok(())
}

async fn newest_machine(environment: &Environment, shape: &Shape) -> Result<String> {
    let machines = steps::machines(environment, shape).await?;
    let newest = machines
        .iter()
        .max_by_key(|machine| machine.creation_timestamp());
    Ok(newest.context("no Machine")?.name_any())
}
