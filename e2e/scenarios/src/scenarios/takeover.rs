//! Takes over a cluster whose objects and VMs are as the published DCS provider leaves them.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use environment::{Environment, cluster::Shape, edit, kinds, process, providers::DCS, steps, wait};
use kube::{
    ResourceExt,
    api::{ListParams, Patch, PatchParams},
};
use reqwest::Method;
use serde_json::json;
use tokio::process::Command;
use xtask::progress::Progress;

use super::{clusterctl, ownership};
use crate::invariants;

const TIMEOUT: Duration = Duration::from_secs(60);
/// Time after the takeover in which nothing else must change at the site.
const QUIET_TIME: Duration = Duration::from_secs(5);

pub async fn run(
    environment: &mut Environment,
    shapes: &[Shape],
    progress: &Progress,
) -> Result<()> {
    for shape in shapes {
        let mut shape = shape.clone();
        steps::create(environment, &shape, progress).await?;
        steps::media_deleted(environment, &shape).await?;
        let stage = progress.stage("taking over the cluster");
        environment.stop_manager(DCS).await;
        restore_published_state(environment, &shape).await?;
        let mut command = Command::new(environment.inputs.binaries.join("basalt-dcs-controller"));
        command.args(["takeover", "--namespace", &shape.namespace, "--kubeconfig"]);
        let output = command
            .arg(&environment.management.kubeconfig)
            .output()
            .await?;
        let plan = String::from_utf8_lossy(&output.stdout);
        ensure!(
            !output.status.success() && plan.contains("encryption key"),
            "the plan does not ask for the key:\n{plan}"
        );
        store_encryption_key(environment, &shape).await?;
        let output = command.output().await?;
        let plan = String::from_utf8_lossy(&output.stdout);
        let is_complete =
            plan.matches("adopt VM").count() == 2 && plan.matches("claim entry").count() == 2;
        ensure!(
            output.status.success() && is_complete,
            "the plan is\n{plan}"
        );

        environment
            .site
            .request(Method::POST, "counters/reset", &json!({}))
            .await?;
        environment.start_manager(DCS).await?;
        let machines = kinds::api(
            &environment.management.client,
            &shape.namespace,
            kinds::DCS_MACHINE,
        );
        wait::until(TIMEOUT, async || {
            let machines = machines.list(&ListParams::default()).await?.items;
            let is_ready = |status: &serde_json::Value| {
                let conditions = status["conditions"].as_array();
                conditions.is_some_and(|all| {
                    all.iter()
                        .any(|one| one["type"] == "Ready" && one["status"] == "True")
                })
            };
            let ready = machines
                .iter()
                .filter(|machine| is_ready(&machine.data["status"]))
                .count();
            Ok(wait::met(ready == 2, || {
                format!("{ready} of 2 DCSMachines are ready")
            }))
        })
        .await?;
        clusterctl::marks_name_management_cluster(environment, &shape).await?;
        tokio::time::sleep(QUIET_TIME).await;
        let counters = environment.site.control("counters").await?;
        ensure!(
            counters["effects"] == 2,
            "the takeover changed more than the marks of the two VMs: {}",
            environment.site.control("audit").await?
        );
        stage.done("");

        let control_plane = shape.control_plane;
        let workers = shape.workers + 1;
        steps::scale(environment, &mut shape, control_plane, workers, progress).await?;
        invariants::hold(environment, &shape).await?;
        ownership::survive_dispute(environment, &mut shape, progress).await?;
        ownership::survive_denial(environment, &mut shape, progress).await?;
        steps::delete(environment, &shape, progress).await?;
    }
    Ok(())
}

/// Removes everything that the published provider does not write: annotations, further fields of
/// statuses, and the owner marks of VMs. Each object gets a finalizer of the published provider
/// instead of this provider's.
async fn restore_published_state(environment: &Environment, shape: &Shape) -> Result<()> {
    let client = &environment.management.client;
    let webhooks = ["validating", "mutating"]
        .map(|kind| format!("{kind}webhookconfiguration/capdcs-{kind}-webhook-configuration"));
    let kubectl = async |verb: &[&str]| {
        process::output(
            environment.management.kubectl().args(verb).args(&webhooks),
            None,
        )
        .await
    };
    let configurations = kubectl(&["get", "--output=yaml"]).await?;
    // The manager that serves the webhooks is not running.
    kubectl(&["delete"]).await?;
    let annotations = ["dcs-record", "dcs-claims", "dcs-disks"];
    let annotations = annotations.map(|name| {
        (
            format!("infrastructure.cluster.x-k8s.io/{name}"),
            json!(null),
        )
    });
    let metadata = json!({"annotations": serde_json::Map::from_iter(annotations),
        "finalizers": ["infrastructure.cluster.x-k8s.io/published"]});
    let fields = [
        "allocations",
        "conditions",
        "diskErrors",
        "disks",
        "free",
        "initialization",
        "total",
    ];
    let status = serde_json::Map::from_iter(fields.map(|field| (field.to_owned(), json!(null))));
    for kind in [kinds::DCS_CLUSTER, kinds::DCS_MACHINE, kinds::POOL] {
        let api = kinds::api(client, &shape.namespace, kind);
        for object in api.list(&ListParams::default()).await?.items {
            let name = object.name_any();
            let parameters = PatchParams::default();
            api.patch(
                &name,
                &parameters,
                &Patch::Merge(json!({"metadata": metadata})),
            )
            .await?;
            api.patch_status(&name, &parameters, &Patch::Merge(json!({"status": status})))
                .await?;
        }
    }
    process::output(
        environment
            .management
            .kubectl()
            .args(["create", "--filename=-"]),
        Some(configurations.as_bytes()),
    )
    .await?;
    for vm in steps::vms(environment, shape).await? {
        let path = format!(
            "vms/{}/description",
            vm["name"].as_str().unwrap_or_default()
        );
        environment
            .site
            .request(Method::PUT, &path, &json!(""))
            .await?;
    }
    Ok(())
}

/// Creates the Secret with the encryption configuration of the control plane machine, as the plan
/// asks.
async fn store_encryption_key(environment: &Environment, shape: &Shape) -> Result<()> {
    let mut objects = shape.objects()?;
    let mut files = edit::kubeadm_configs(&mut objects)
        .filter_map(|config| config["files"].as_array())
        .flatten();
    let file = files.find(|file| file["path"] == "/etc/kubernetes/encryption-provider.conf");
    let file = file.context("the manifests have no encryption key")?;
    let data = json!({"encryption-provider.conf": file["content"]});
    let metadata = json!({
        "name": format!("{}-encryption-provider", shape.name),
        "namespace": shape.namespace,
    });
    let secret =
        json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": data});
    environment.management.apply(&secret.to_string()).await
}
