//! Mistakes of users whose effect depends on the real API server, garbage collector, core Cluster
//! API or adapter. The simulation makes many more.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use cluster_api::{
    conditions,
    labels::{CONTROL_PLANE, PRE_TERMINATE_HOOK},
    v1beta2::Machine,
};
use environment::{
    Environment,
    cluster::{Role, Shape},
    edit, kinds,
    kubectl::Kubectl,
    manifests, process, steps, wait,
};
use kube::{ResourceExt, api::ListParams};
use reqwest::Method;
use serde_json::{Value, json};
use xtask::progress::Progress;

use super::{clusterctl::persistent_volumes, remediation::worker};
use crate::invariants;

const TIMEOUT: Duration = Duration::from_secs(200);

pub async fn run(environment: &mut Environment, shape: &Shape, progress: &Progress) -> Result<()> {
    let mut objects = shape.objects()?;
    edit::add_data_disks(&mut objects, shape, Role::Worker)?;
    steps::apply_as_user(environment, &objects).await?;

    let stage = progress.stage("deleting the first machine");
    delete_first_machine(environment, shape).await?;
    stage.done("");
    steps::available(environment, shape, progress).await?;
    let volumes = persistent_volumes(environment, shape).await?;

    let stage = progress.stage("kubectl replace, with larger disks");
    replace(environment, shape, &mut objects).await?;
    stage.done("");

    let stage = progress.stage("deleting the pool, and a worker in the foreground");
    let pool = format!("dcsiphostnamepool/{}-worker-pool", shape.name);
    kubectl(environment, shape, &["delete", "--wait=false", &pool]).await?;
    delete_worker(environment, shape).await?;
    stage.done("");
    steps::available(environment, shape, progress).await?;
    let now = persistent_volumes(environment, shape).await?;
    ensure!(
        now.keys().eq(volumes.keys()) && now != volumes,
        "the volumes were {volumes:?} and are {now:?}"
    );
    invariants::hold(environment, shape).await?;

    let stage = progress.stage("deleting all Machines");
    delete_all_machines(environment, shape, progress).await?;
    stage.done("");

    let stage = progress.stage("giving up the only control plane machine");
    lose_control_plane(environment, shape).await?;
    stage.done("");

    let stage = progress.stage("deleting the namespace");
    kubectl(
        environment,
        shape,
        &["delete", "namespace", &shape.namespace],
    )
    .await?;
    let remaining = steps::site_objects(environment, shape).await?;
    ensure!(
        remaining.is_empty(),
        "objects remain on the site: {remaining:?}"
    );
    stage.done("");
    Ok(())
}

pub async fn kubectl(
    environment: &Environment,
    shape: &Shape,
    arguments: &[&str],
) -> Result<String> {
    process::output(
        environment
            .management
            .kubectl()
            .args(["--namespace", &shape.namespace])
            .args(arguments),
        None,
    )
    .await
}

/// Deletes the first machine as soon as its etcd runs.
async fn delete_first_machine(environment: &Environment, shape: &Shape) -> Result<()> {
    let host = format!("\"{}-cp-1\"", shape.name);
    let member = async {
        while !environment
            .site
            .control("guest-clusters")
            .await?
            .to_string()
            .contains(&host)
        {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        anyhow::Ok(())
    };
    tokio::time::timeout(TIMEOUT, member)
        .await
        .context("etcd does not start")??;
    let first = steps::machines(environment, shape)
        .await?
        .into_iter()
        .find(Machine::is_control_plane);
    let first = first
        .context("there is no control plane machine")?
        .name_any();
    let machines = kinds::api(
        &environment.management.client,
        &shape.namespace,
        kinds::MACHINE,
    );
    machines
        .delete(&first, &kube::api::DeleteParams::default())
        .await?;
    wait::until(TIMEOUT, async || {
        let machine = machines.get_opt(&first).await?;
        Ok(machine.map_or(Ok(()), |machine| {
            Err(format!(
                "the first Machine has the status {}",
                machine.data["status"]
            ))
        }))
    })
    .await
}

/// The cluster gets new machines, and keeps its data.
async fn delete_all_machines(
    environment: &mut Environment,
    shape: &Shape,
    progress: &Progress,
) -> Result<()> {
    let identity = async |environment: &Environment| {
        let workload = Kubectl::new(environment, shape).await?;
        workload
            .line("get namespace kube-system --output=jsonpath={.metadata.uid}")
            .await
    };
    let before = identity(environment).await?;
    kubectl(
        environment,
        shape,
        &["delete", "machines", "--all", "--timeout=150s"],
    )
    .await?;
    steps::available(environment, shape, progress).await?;
    steps::nodes_ready(environment, shape, progress).await?;
    ensure!(
        identity(environment).await? == before,
        "the cluster has another etcd"
    );
    invariants::hold(environment, shape).await
}

/// Gives up the data of a cluster that serves, as its condition describes. No other machine may
/// follow.
async fn lose_control_plane(environment: &Environment, shape: &Shape) -> Result<()> {
    let templates = ["delete", "dcsmachinetemplates", "--all"];
    kubectl(environment, shape, &templates).await?;
    let delete = [
        "delete",
        "machines",
        "--wait=false",
        "--selector",
        CONTROL_PLANE,
    ];
    kubectl(environment, shape, &delete).await?;
    let hook = format!("{PRE_TERMINATE_HOOK}/kcp-cleanup");
    wait_for_message(
        environment,
        shape,
        &format!("remove their annotation {hook}"),
    )
    .await?;
    let give_up = [
        "annotate",
        "machines",
        "--selector",
        CONTROL_PLANE,
        &format!("{hook}-"),
    ];
    kubectl(environment, shape, &give_up).await?;
    wait_for_message(environment, shape, "the cluster has served").await?;
    ensure!(
        !steps::machines(environment, shape)
            .await?
            .iter()
            .any(Machine::is_control_plane),
        "a machine follows"
    );
    Ok(())
}

async fn wait_for_message(environment: &Environment, shape: &Shape, text: &str) -> Result<()> {
    wait::until(TIMEOUT, async || {
        let get = [
            "get",
            "kubeadmcontrolplanes",
            "--output=jsonpath={..conditions[*].message}",
        ];
        let messages = kubectl(environment, shape, &get).await?;
        Ok(wait::met(messages.contains(text), || {
            format!("no condition has \"{text}\": {messages}")
        }))
    })
    .await
}

/// Runs `kubectl replace`, and again after a conflict. kubectl reads the resource version first, so
/// any write of a controller in that moment makes it fail.
async fn replace_object(environment: &Environment, object: &Value) -> Result<()> {
    let manifest = object.to_string();
    wait::until(TIMEOUT, async || {
        let mut kubectl = environment.management.kubectl();
        kubectl.args(["replace", "--filename=-"]);
        match process::output(&mut kubectl, Some(manifest.as_bytes())).await {
            Ok(_) => Ok(Ok(())),
            Err(error) if error.to_string().contains("Error from server (Conflict)") => {
                Ok(Err(error.to_string()))
            }
            Err(error) => Err(error),
        }
    })
    .await
}

/// Replaces the objects of the providers with their manifests, in which the disks have grown.
async fn replace(environment: &Environment, shape: &Shape, objects: &mut Vec<Value>) -> Result<()> {
    let kinds = [kinds::POOL, kinds::DCS_CLUSTER, kinds::CONTROL_PLANE];
    let records = async || {
        let mut records = Vec::new();
        for kind in kinds {
            for object in kinds::api(&environment.management.client, &shape.namespace, kind)
                .list(&ListParams::default())
                .await?
            {
                let annotations: Vec<_> = object
                    .annotations()
                    .keys()
                    .filter(|name| name.contains(".x-k8s.io/"))
                    .collect();
                records.push(json!([
                    annotations,
                    object.finalizers(),
                    object.owner_references()
                ]));
            }
        }
        anyhow::Ok(records)
    };
    let before = records().await?;
    objects.retain(|object| kinds.iter().any(|kind| object["kind"] == kind.name));
    let entries = objects
        .iter_mut()
        .filter_map(|object| object.pointer_mut("/spec/pool")?.as_array_mut())
        .flatten();
    entries
        .filter_map(|entry| entry.pointer_mut("/persistentDisk/0/quantityGB"))
        .for_each(|size| *size = json!(15));
    for object in &*objects {
        replace_object(environment, object).await?;
    }
    let after = records().await?;
    ensure!(
        after == before,
        "the records were {before:?} and are {after:?}"
    );
    let name = format!("{}-worker-pool-", shape.name);
    wait::until(TIMEOUT, async || {
        let volumes = environment.site.control("volumes").await?;
        let mut volumes = volumes.as_array().into_iter().flatten();
        let volume = volumes.find(|volume| {
            volume["name"]
                .as_str()
                .is_some_and(|found| found.starts_with(&name))
        });
        Ok(wait::met(
            volume.is_some_and(|volume| volume["quantityGB"] == 15),
            || format!("the volume is {volume:?}"),
        ))
    })
    .await
}

/// Deletes the worker as Argo CD does. Its VM runs while a disruption budget, a Pod's finalizer and
/// a hook delay that.
async fn delete_worker(environment: &Environment, shape: &Shape) -> Result<()> {
    let workload = Kubectl::new(environment, shape).await?;
    let labels = json!({"app": "db"});
    let pod = json!({"metadata": {"labels": labels},
        "spec": {"containers": [{"name": "db", "image": "registry.k8s.io/pause:3.10"}]}});
    let objects = [
        json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "db"},
            "spec": {"selector": {"matchLabels": labels}, "template": pod}}),
        json!({"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": {"name": "db"},
            "spec": {"minAvailable": 1, "selector": {"matchLabels": labels}}}),
    ];
    workload
        .run(
            &["create", "--validate=false", "--filename=-"],
            Some(manifests::list(&objects).as_bytes()),
        )
        .await?;
    workload
        .run(
            &["wait", "--for=condition=Available", "deployment/db"],
            None,
        )
        .await?;
    let pod = workload
        .run(&["get", "pods", "--selector=app=db", "--output=name"], None)
        .await?;
    let set_finalizers = async |finalizers: &[&str]| {
        let patch = json!({"metadata": {"finalizers": finalizers}}).to_string();
        let arguments = ["patch", pod.trim(), "--type=merge", "--patch", &patch];
        workload.run(&arguments, None).await
    };
    // In the template, the finalizer would also hold the next Pod, and with it a later drain.
    set_finalizers(&["example.com/flush"]).await?;

    let name = worker(environment, shape).await?.name_any();
    let hook = format!("{PRE_TERMINATE_HOOK}/backup");
    kubectl(
        environment,
        shape,
        &["annotate", "machine", &name, &format!("{hook}=user")],
    )
    .await?;
    environment
        .site
        .request(
            Method::PUT,
            "held-boots",
            &json!([format!("{}-worker-*", shape.name)]),
        )
        .await?;
    kubectl(
        environment,
        shape,
        &[
            "delete",
            "machine",
            &name,
            "--cascade=foreground",
            "--wait=false",
        ],
    )
    .await?;
    wait_with_running_vm(environment, shape, &name, "disruption budget").await?;
    workload
        .run(&["delete", "poddisruptionbudget", "db"], None)
        .await?;
    wait_with_running_vm(environment, shape, &name, "still not removed").await?;
    set_finalizers(&[]).await?;
    wait_with_running_vm(environment, shape, &name, &hook).await?;
    kubectl(
        environment,
        shape,
        &["annotate", "machine", &name, &format!("{hook}-")],
    )
    .await?;

    wait::until(TIMEOUT, async || {
        let consoles = steps::consoles(environment, shape, 1).await;
        Ok(wait::met(consoles.contains("The boot is held"), || {
            format!("no worker is booting:\n{consoles}")
        }))
    })
    .await?;
    environment
        .site
        .request(Method::PUT, "held-boots", &json!([]))
        .await
}

/// Waits until the deletion of a Machine waits for something, and checks that no VM was stopped.
async fn wait_with_running_vm(
    environment: &Environment,
    shape: &Shape,
    name: &str,
    cause: &str,
) -> Result<()> {
    wait::until(TIMEOUT, async || {
        let vms = steps::vms(environment, shape).await?;
        ensure!(
            vms.len() == 2 && vms.iter().all(|vm| vm["status"] == "running"),
            "the VMs are {vms:?}"
        );
        let machine = steps::machines(environment, shape)
            .await?
            .into_iter()
            .find(|machine| machine.name_any() == name);
        let machine = machine.context("the Machine was deleted")?;
        let deleting = conditions::get(machine.conditions(), conditions::types::DELETING);
        Ok(wait::met(
            deleting.is_some_and(|condition| condition.message.contains(cause)),
            || format!("the Machine reports {deleting:?}"),
        ))
    })
    .await?;
    let kubeconfig = &environment.management.kubeconfig;
    let why = super::doctor::plugin(environment, kubeconfig, shape, &["why"]).await?;
    let why = String::from_utf8(why.stdout)?;
    ensure!(why.contains(cause), "why does not name {cause}:\n{why}");
    Ok(())
}
