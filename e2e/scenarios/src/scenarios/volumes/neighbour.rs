//! Measures what the storage objects of one cluster cost another cluster, and the webhooks.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use environment::{
    Environment,
    cluster::Shape,
    kubectl::{Kubectl, client_config},
    steps,
};
use futures::{StreamExt, TryStreamExt, stream};
use k8s_openapi::api::{
    core::v1::{PersistentVolume, PersistentVolumeClaim},
    storage::v1::VolumeAttachment,
};
use kube::{
    Api, Client,
    api::{
        ApiResource, DynamicObject, GroupVersionKind, ListParams, Patch, PatchParams, PostParams,
    },
};
use serde_json::{from_value, json};
use xtask::progress::Progress;

use super::{
    TIMEOUT, create, finish,
    objects::{DRIVER, attachment, claim},
    release_all, switch_on,
};
use crate::{measure, scenarios::outages::why};

/// Objects of each kind in the crowded cluster: none, the limit, and ten times as many.
const SIZES: [usize; 3] = [0, 1999, 20_000];
/// Claims of the other cluster in each measurement, one after another.
const CLAIMS: usize = 10;

pub async fn run(
    environment: &mut Environment,
    shapes: &[Shape],
    progress: &Progress,
) -> Result<()> {
    let [crowded, other] = shapes else {
        bail!("the scenario needs two clusters");
    };
    for shape in shapes {
        steps::create(environment, shape, progress).await?;
        switch_on(environment, shape, &[]).await?;
    }
    let kubectl = &Kubectl::new(environment, crowded).await?;
    let node = &crowded.first_worker_node();
    create(kubectl, &[claim("data", "dcs", node)]).await?;
    let list = "get persistentvolumes --output=jsonpath={.items[*].metadata.name}";
    let volume = &kubectl
        .printed(TIMEOUT, list, |names| !names.is_empty())
        .await?;

    let client = &client_of(environment, crowded).await?;
    let mut present = 0;
    for size in SIZES {
        let stage = progress.stage(format!("{size} objects of each kind"));
        let added = stream::iter(present..size).map(|number| add_objects(client, number, node));
        let crowding = added.buffer_unordered(16).try_collect::<()>();
        stage.done(measure_other(environment, other, crowding).await?);
        present = size;
    }

    let stage = progress.stage("a volume of the crowded cluster is attached and detached");
    why(environment, crowded, progress, |text| {
        text.contains("are ignored")
    })
    .await?;
    create(kubectl, &[attachment("real", volume, node)]).await?;
    let status = "get volumeattachment real --output=jsonpath={.status.attached}";
    kubectl
        .printed(TIMEOUT, status, |attached| attached == "true")
        .await?;
    kubectl
        .line("delete volumeattachment real --timeout=2m")
        .await?;
    stage.done("");

    // The deletion of the cluster would leave its only volume.
    let volumes = environment.site.control("volumes").await?;
    let is_own = |found: &&serde_json::Value| {
        found["name"]
            .as_str()
            .is_some_and(|name| name.ends_with(volume))
    };
    let own = volumes.as_array().into_iter().flatten().find(is_own);
    let path = format!("volumes/{}", own.context("the volume is gone")?["id"]);
    environment
        .site
        .request(reqwest::Method::DELETE, &path, &json!({}))
        .await?;
    steps::delete(environment, crowded, progress).await?;
    finish(environment, other, progress).await
}

async fn client_of(environment: &Environment, shape: &Shape) -> Result<Client> {
    let kubeconfig = steps::kubeconfig(environment, shape).await?;
    Ok(Client::try_from(client_config(&kubeconfig).await?)?)
}

/// Adds a claim, a released `PersistentVolume` and an attachment, none of which can be served.
async fn add_objects(client: &Client, number: usize, node: &str) -> Result<()> {
    let name = &format!("filler-{number}");
    let options = &PostParams::default();
    Api::<PersistentVolumeClaim>::namespaced(client.clone(), "default")
        .create(options, &from_value(claim(name, "missing", node))?)
        .await?;
    Api::<VolumeAttachment>::all(client.clone())
        .create(options, &from_value(attachment(name, name, node))?)
        .await?;
    let spec = json!({
        "claimRef": {"kind": "PersistentVolumeClaim", "namespace": "default", "name": name},
        "csi": {"driver": DRIVER, "volumeHandle": name},
        "persistentVolumeReclaimPolicy": "Retain",
    });
    let volumes = Api::<PersistentVolume>::all(client.clone());
    let volume = from_value(json!({"metadata": {"name": name}, "spec": spec}))?;
    volumes.create(options, &volume).await?;
    let released = json!({
        "spec": {"persistentVolumeReclaimPolicy": "Delete"},
        "status": {"phase": "Released"},
    });
    let released = &Patch::Merge(released);
    let options = &PatchParams::default();
    volumes.patch_status(name, options, released).await?;
    // Until the provider has seen the attachment, it would delete a volume with this policy.
    volumes.patch(name, options, released).await?;
    Ok(())
}

/// Creates volumes in a cluster after the other has got its objects, and calls the webhook of its
/// pool all the time.
async fn measure_other(
    environment: &Environment,
    shape: &Shape,
    crowding: impl Future<Output = Result<()>>,
) -> Result<String> {
    let client = client_of(environment, shape).await?;
    let claims = Api::<PersistentVolumeClaim>::namespaced(client.clone(), "default");
    let volumes = Api::<PersistentVolume>::all(client);
    let before = measure::processes(environment)?;
    let started = Instant::now();
    let provision = async {
        crowding.await?;
        let mut times = Vec::new();
        for number in 0..CLAIMS {
            let claim = claim(&format!("data-{number}"), "dcs", &shape.first_worker_node());
            let started = Instant::now();
            claims
                .create(&PostParams::default(), &from_value(claim)?)
                .await?;
            while volumes.list(&ListParams::default()).await?.items.len() <= number {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
            times.push(started.elapsed());
        }
        anyhow::Ok(times)
    };
    let mut admissions = Vec::new();
    let provisions = tokio::select! {
        times = tokio::time::timeout(TIMEOUT, provision) => times??,
        failure = call_webhook(environment, shape, &mut admissions) => return failure,
    };
    let used = measure::used_since(&before, &measure::processes(environment)?);
    let used = used
        .get("dcs-controller")
        .context("the controller does not run")?;
    let load = 1000.0 * used.cpu_seconds / started.elapsed().as_secs_f64();
    release_all(&Kubectl::new(environment, shape).await?).await?;
    Ok(format!(
        "webhook {}; new volume {}; controller {load:.0} mCPU, {:.0} MiB",
        summary(admissions),
        summary(provisions),
        used.peak_mib
    ))
}

/// Records the times of dry runs. Returns only after a failure.
async fn call_webhook(
    environment: &Environment,
    shape: &Shape,
    times: &mut Vec<Duration>,
) -> Result<String> {
    let kind = GroupVersionKind::gvk(
        "infrastructure.cluster.x-k8s.io",
        "v1beta1",
        "DCSIpHostnamePool",
    );
    let client = environment.management.client.clone();
    let pools = Api::<DynamicObject>::namespaced_with(
        client,
        &shape.namespace,
        &ApiResource::from_gvk(&kind),
    );
    let name = shape.pool_name(environment::cluster::Role::Worker);
    let patch = Patch::Merge(json!({"metadata": {"labels": {"dry": "run"}}}));
    loop {
        let started = Instant::now();
        pools
            .patch(&name, &PatchParams::default().dry_run(), &patch)
            .await?;
        times.push(started.elapsed());
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

fn summary(mut times: Vec<Duration>) -> String {
    times.sort();
    let at = |index: usize| times.get(index).copied().unwrap_or_default();
    let last = times.len().saturating_sub(1);
    format!("{:.2?} median, {:.2?} slowest", at(last / 2), at(last))
}
