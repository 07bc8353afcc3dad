//! Situations in which one guard could defeat another, or block ordinary work.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use environment::{management, process, providers::DCS, steps, versions, wait};
use k8s_openapi::api::core::v1::Node;
use kube::{
    Api, ResourceExt,
    api::{ListParams, PostParams},
};
use reqwest::Method;
use serde_json::json;

use super::{
    disturbances::{Disturbance, fault},
    operator::{expect, watch},
    world::{REACTION, World},
};
use crate::scenarios::{doctor, outages::text, user::User};

#[derive(Clone, Copy, Debug)]
pub enum Case {
    ForeignRule,
    ForeignVolume,
    Descriptions,
    DiskMovesToPool,
    ForbiddenSuccessor,
    Totals,
    RefusalForAPerson,
    OtherKubelet,
    ForgottenVms,
    ForgottenMember,
    MovedDeletion,
    DeletedWhileStarting,
    StaleNode,
    DeadHost,
    UnusableFailureDomain,
    PoolOfEarlierRelease,
    ClonedManagementCluster,
}

pub const OF_TEAMS: &[Case] = &[
    Case::ForeignRule,
    Case::ForeignVolume,
    Case::Descriptions,
    Case::DiskMovesToPool,
    Case::ForbiddenSuccessor,
    Case::Totals,
];
pub const OF_OUTAGES: &[Case] = &[
    Case::RefusalForAPerson,
    Case::OtherKubelet,
    Case::ForgottenVms,
    Case::ForgottenMember,
    Case::MovedDeletion,
    Case::DeletedWhileStarting,
    Case::StaleNode,
    Case::DeadHost,
    Case::UnusableFailureDomain,
    Case::PoolOfEarlierRelease,
    Case::ClonedManagementCluster,
];

const WORKERS: &str = "machinedeployment/NAME-workers";
const WORKER_POOL: &str = "dcsiphostnamepool/NAME-worker-pool";

impl Case {
    pub fn control_plane(self) -> u32 {
        if matches!(
            self,
            Self::ForbiddenSuccessor | Self::ForgottenMember | Self::MovedDeletion
        ) {
            3
        } else {
            1
        }
    }

    /// The cluster has one worker.
    pub async fn run(self, world: &mut World<'_>) -> Result<()> {
        match self {
            Self::ForeignRule => Disturbance::ClaimForeignRule.apply(world, 0).await,
            Self::ForeignVolume => foreign_volume(world).await,
            Self::Descriptions => {
                for edit in [Disturbance::AddNote, Disturbance::ReplaceDescription] {
                    edit.apply(world, 1).await?;
                    replace_worker(world).await?;
                }
                Ok(())
            }
            Self::DiskMovesToPool => disk_moves_to_pool(world).await,
            Self::ForbiddenSuccessor => forbidden_successor(world).await,
            Self::Totals => totals(world).await,
            Self::RefusalForAPerson => {
                Disturbance::RefuseChanges.apply(world, 0).await?;
                world.scale_workers(0).await?;
                expect(
                    world,
                    &[
                        "until its administrator acts",
                        "The license is missing",
                        "Renew",
                    ],
                )
                .await
            }
            Self::OtherKubelet => other_kubelet(world).await,
            Self::ForgottenVms => {
                Disturbance::ForgetVms.apply(world, 0).await?;
                watch(world, 100).await?;
                expect(world, &["although its Node is Ready"]).await?;
                world.scale_workers(0).await?;
                watch(world, 10).await?;
                expect(world, &["although its Node is Ready"]).await
            }
            Self::ForgottenMember => forgotten_member(world).await,
            Self::MovedDeletion => moved_deletion(world).await,
            Self::DeletedWhileStarting => deleted_while_starting(world).await,
            Self::StaleNode => stale_node(world).await,
            Self::DeadHost => dead_host(world).await,
            Self::UnusableFailureDomain => unusable_failure_domain(world).await,
            Self::PoolOfEarlierRelease => pool_of_earlier_release(world).await,
            Self::ClonedManagementCluster => cloned_management_cluster(world).await,
        }
    }
}

/// Rolls the worker out, without any help.
async fn replace_worker(world: &mut World<'_>) -> Result<()> {
    let old = world.members().await?.pop().context("no worker")?.machine;
    world.roll_out("workers").await?;
    wait::until(REACTION, async || {
        let machines = world.machines().await?;
        let is_replaced = steps::are_available(&machines, &world.shape)
            && machines.iter().all(|machine| machine.name_any() != old);
        Ok(wait::met(is_replaced, || format!("{old} is not replaced")))
    })
    .await
}

/// Deletes a control plane Machine while the site denies its VM. Without its etcd member, the Node
/// falls silent although the VM runs.
async fn forgotten_member(world: &mut World<'_>) -> Result<()> {
    let members = world.members().await?;
    let machine = &members.first().context("no control plane")?.machine;
    Disturbance::ForgetVms.apply(world, 0).await?;
    world.delete_machine(machine).await?;
    watch(world, 60).await?;
    wait::until(REACTION, async || {
        let object = world.get(&format!("dcsmachine/{machine}")).await?;
        let status = object["status"].to_string();
        let is_doubted = status.contains("until the removal of its etcd member");
        Ok(wait::met(is_doubted, || format!("the status is {status}")))
    })
    .await
}

/// Moves the cluster while the site refuses to stop the VM of a deleted control plane Machine. The
/// Machine arrives without its deletion, and without its etcd member.
async fn moved_deletion(world: &mut World<'_>) -> Result<()> {
    let members = world.members().await?;
    let machine = &members.first().context("no control plane")?.machine;
    Disturbance::RefuseChanges.apply(world, 0).await?;
    world.delete_machine(machine).await?;
    expect(world, &["The license is missing"]).await?;
    world.move_cluster().await?;
    ensure!(world.round.has_moved, "clusterctl has refused the move");
    expect(world, &["etcd has no member for the Machine"]).await
}

/// Deletes a worker while the site delays the start of its VM. Its Node joins before the VM stops,
/// and must not remain.
async fn deleted_while_starting(world: &mut World<'_>) -> Result<()> {
    for path in ["*/action/start", "*/action/stop"] {
        let delay = json!({"path": path, "fault": {"delay": {"ms": 20_000}}});
        fault(world, delay).await?;
    }
    world.scale_workers(2).await?;
    let name = format!("{}-worker-2", world.shape.name);
    world.await_at_site("vms", |vm| vm["name"] == name).await?;
    // The provider attaches the boot medium, and asks for the start.
    tokio::time::sleep(Duration::from_secs(8)).await;
    let with_both = world.shape.clone();
    world.scale_workers(1).await?;
    steps::nodes_ready(world.environment, &with_both, world.progress).await?;
    steps::nodes_ready(world.environment, &world.shape, world.progress).await
}

/// Puts the Node of a deleted worker back, as if core had given up its deletion. The successor with
/// that hostname must get a Node of its own.
async fn stale_node(world: &mut World<'_>) -> Result<()> {
    let kubeconfig = steps::kubeconfig(world.environment, &world.shape).await?;
    let nodes: Api<Node> = Api::all(management::client(&kubeconfig).await?);
    scale_and_wait(world, 2).await?;
    let earlier = nodes.list(&ListParams::default()).await?;
    scale_and_wait(world, 1).await?;
    let kept = nodes.list(&ListParams::default()).await?;
    let mut stale = earlier
        .into_iter()
        .find(|node| kept.iter().all(|kept| kept.uid() != node.uid()))
        .context("no Node was deleted")?;
    stale.metadata.resource_version = None;
    nodes.create(&PostParams::default(), &stale).await?;
    scale_and_wait(world, 2).await?;
    scale_and_wait(world, 1).await
}

async fn scale_and_wait(world: &mut World<'_>, workers: u32) -> Result<()> {
    world.scale_workers(workers).await?;
    steps::available(world.environment, &world.shape, world.progress).await?;
    steps::nodes_ready(world.environment, &world.shape, world.progress).await
}

async fn foreign_volume(world: &mut World<'_>) -> Result<()> {
    let pool = world.get(WORKER_POOL).await?;
    // The name that the provider gives the disk in slot 0 of that entry.
    let disk = format!("{}/0", text(&pool["spec"]["pool"][1], "ip")?);
    let hash = crypto::pki::sha256(disk.as_bytes());
    let name = format!("{}-{hash:.8}", text(&pool["metadata"], "name")?);
    let volume = json!({
        "name": name, "quantityGB": 10, "indepDisk": true, "persistentDisk": true, "type": "normal",
        "datastoreUrn": pool["status"]["persistentDiskStatus"][0]["datastoreUrn"],
    });
    world.site(Method::POST, "volumes", volume).await?;
    let volume = world
        .await_at_site("volumes", |volume| volume["name"] == name)
        .await?;
    world.scale_workers(2).await?;
    expect(world, &["allowTakeoverOf", text(&volume, "urn")?]).await?;
    world
        .change_identity(json!({"allowTakeoverOf": [volume["urn"]]}))
        .await?;
    steps::available_within(world.environment, &world.shape, REACTION, world.progress)
        .await
        .map(drop)
}

async fn disk_moves_to_pool(world: &mut World<'_>) -> Result<()> {
    let template = "dcsmachinetemplate/NAME-worker-template";
    let mut spec = world.get(template).await?["spec"].take();
    let disks = spec["template"]["spec"]["vmConfig"]["dcsMachineDiskSpec"].as_array_mut();
    let disk = disks
        .and_then(Vec::pop)
        .context("the template has no disk")?;
    let mut pool = world.get(WORKER_POOL).await?["spec"].take();
    let declared = json!({
        "slot": 1, "quantityGB": disk["quantity"], "path": disk["path"], "format": disk["format"],
        "datastoreClusterName": disk["datastoreClusterName"],
    });
    pool["pool"][0]["persistentDisk"]
        .as_array_mut()
        .context("the entry has no disks")?
        .push(declared);
    let before = world.list("volumes").await?;
    world.change(WORKER_POOL, pool).await?;
    world.change(template, spec).await?;
    replace_worker(world).await?;
    for urn in world.volumes().await? {
        ensure!(
            before
                .iter()
                .any(|volume| urn.trim_matches('"') == volume["urn"]),
            "{urn} is a new volume"
        );
    }
    Ok(())
}

async fn forbidden_successor(world: &mut World<'_>) -> Result<()> {
    Disturbance::ForbidVmTemplate.apply(world, 0).await?;
    watch(world, 3).await?;
    let environment = &*world.environment;
    let report = doctor::plugin(
        environment,
        &environment.management.kubeconfig,
        &world.shape,
        &["doctor"],
    )
    .await?
    .stdout;
    world.roll_out("control-plane").await?;
    watch(world, 10).await?;
    ensure!(
        world.members().await?.len() == 4,
        "a healthy Machine was deleted"
    );
    ensure!(
        String::from_utf8(report)?.contains("cannot create a machine"),
        "doctor gave no warning"
    );
    expect(world, &["no successor could start", "limits.vmTemplates"]).await
}

async fn totals(world: &mut World<'_>) -> Result<()> {
    Disturbance::LowerTotals.apply(world, 0).await?;
    for surge in [0, 1] {
        let update = json!({"maxSurge": surge, "maxUnavailable": 1 - surge});
        world
            .change(
                WORKERS,
                json!({"rollout": {"strategy": {"rollingUpdate": update}}}),
            )
            .await?;
        replace_worker(world).await?;
    }
    // Two machines compete for the room of one.
    world
        .change_identity(json!({"limits": {"total": {"vms": 3}}}))
        .await?;
    world.scale_workers(3).await?;
    expect(world, &["limits.total.vms"]).await?;
    watch(world, 10).await?;
    let identity = world
        .get(&format!("dcsclusteridentity/{}", world.shape.namespace))
        .await?;
    let vms = steps::vms(world.environment, &world.shape).await?;
    let persistent = world.volumes().await?;
    let volumes = world.list("volumes").await?;
    let own = volumes.iter().filter(|volume| {
        persistent.contains(&volume["urn"].to_string())
            || vms.iter().any(|vm| vm["id"] == volume["vm"])
    });
    let storage: i64 = own.filter_map(|volume| volume["quantityGB"].as_i64()).sum();
    let used = &identity["status"]["used"];
    ensure!(
        vms.len() == 3 && used["vms"] == 3 && used["storageGB"] == storage,
        "the site has {} VMs and {storage} GB, and the status {used}",
        vms.len()
    );
    Ok(())
}

async fn other_kubelet(world: &mut World<'_>) -> Result<()> {
    let with_version = |version: &str| json!({"template": {"spec": {"version": version}}});
    world.expect_change("workers");
    world
        .kubectl(&format!(
            "annotate {WORKERS} machineset.cluster.x-k8s.io/skip-preflight-checks=All"
        ))
        .await?;
    world
        .change(
            WORKERS,
            with_version(&versions::patch_after(&world.shape.version)?),
        )
        .await?;
    expect(
        world,
        &["version in the VM template differs", "vmTemplateName is"],
    )
    .await?;
    world
        .change(WORKERS, with_version(&world.shape.version))
        .await
}

async fn dead_host(world: &mut World<'_>) -> Result<()> {
    let worker = world.members().await?.pop().context("no worker")?;
    Disturbance::FailHost.apply(world, 0).await?;
    expect(world, &["has failed"]).await?;
    let mut user = User::new(world.environment, &world.shape, world.progress)?;
    user.values.extend([
        ("MACHINE", worker.machine.clone()),
        ("NODE", text(&worker.vm, "name")?.to_owned()),
    ]);
    user.follow(world.environment, "assumed-off=").await?;
    wait::until(REACTION, async || {
        Ok(wait::met(world.members().await?.len() == 2, || {
            "the worker is not replaced".to_owned()
        }))
    })
    .await?;
    expect(world, &["stay reserved"]).await?;
    world.move_cluster().await?;
    expect(world, &["stay reserved"]).await
}

async fn unusable_failure_domain(world: &mut World<'_>) -> Result<()> {
    let domains = json!([{"name": "compute-kubernetes"}, {"name": "lost-hall"}]);
    world
        .change("dcscluster/NAME", json!({"failureDomains": domains}))
        .await?;
    world.move_cluster().await?;
    ensure!(world.round.has_moved, "the cluster was not moved");
    world.scale_workers(2).await?;
    steps::available_within(world.environment, &world.shape, REACTION, world.progress).await?;
    world
        .change("dcscluster/NAME", json!({"failureDomains": null}))
        .await
}

/// An unused entry has the address of its gateway.
async fn pool_of_earlier_release(world: &World<'_>) -> Result<()> {
    let mut pool = world.get(WORKER_POOL).await?;
    pool["spec"]["pool"][2]["ip"] = pool["spec"]["pool"][2]["gateway"].clone();
    let records = pool["metadata"]["annotations"].take();
    let file = world.environment.dir.join("pool.json");
    for (annotations, is_accepted) in [(json!({}), false), (records, true)] {
        pool["metadata"] = json!({"name": "restored", "annotations": annotations});
        std::fs::write(&file, pool.to_string())?;
        let mut create = world.environment.management.kubectl();
        create
            .args(["create", "--dry-run=server", "--filename"])
            .arg(&file);
        let result = process::output(&mut create, None).await;
        ensure!(
            result.is_ok() == is_accepted,
            "the creation returns {result:?}"
        );
    }
    Ok(())
}

/// The marks name the management cluster from whose snapshot this one would have started.
async fn cloned_management_cluster(world: &mut World<'_>) -> Result<()> {
    let label = "label namespace/kube-system infrastructure.cluster.x-k8s.io/management-cluster-id";
    world.kubectl(&format!("{label}=copy")).await?;
    world.environment.restart_managers(&[DCS], &[]).await?;
    let disputed = expect(world, &["Two management clusters"]).await;
    world.kubectl(&format!("{label}-")).await?;
    world.environment.restart_managers(&[DCS], &[]).await?;
    world
        .kubectl("annotate dcscluster/NAME infrastructure.cluster.x-k8s.io/take-over-from=copy")
        .await?;
    disputed
}
