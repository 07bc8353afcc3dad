//! What goes wrong at a site, and what its administrator and a team do meanwhile.

use anyhow::Result;
use rand::{RngExt, rngs::StdRng};
use reqwest::Method;
use serde_json::{Value, json};

use super::world::{FOREIGN, Member, World};
use crate::scenarios::outages::text;

const VM_NOT_FOUND: u32 = 10_300_001;
const VOLUME_NOT_FOUND: u32 = 10_420_004;
const NO_LICENSE: u32 = 10_000_040;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Disturbance {
    /// The manager neither finds nor lists the VMs of the cluster, but finds others.
    ForgetVms,
    /// It does not find one VM, but lists it.
    DenyVm,
    DenyVolumes,
    DropCalls,
    LoseResponses,
    RefuseChanges,
    FailDatastores,
    /// The manager loses the state of all VMs, which keep running.
    LoseStates,
    /// The host of a worker fails, and later returns with the VM running.
    FailHost,
    PowerOffVm,
    DeleteWorkerVm,
    AddNote,
    ReplaceDescription,
    ForbidVmTemplate,
    LowerTotals,
    Move,
    ScaleWorkers,
    RollOutWorkers,
    RollOutControlPlane,
    DeleteWorker,
    ClaimForeignRule,
}

impl Disturbance {
    const OF_SITE: &[Self] = &[
        Self::ForgetVms,
        Self::DenyVm,
        Self::DenyVolumes,
        Self::DropCalls,
        Self::LoseResponses,
        Self::RefuseChanges,
        Self::FailDatastores,
        Self::LoseStates,
        Self::FailHost,
    ];
    const OF_ADMINISTRATOR: &[Self] = &[
        Self::PowerOffVm,
        Self::DeleteWorkerVm,
        Self::AddNote,
        Self::ReplaceDescription,
        Self::ForbidVmTemplate,
        Self::LowerTotals,
        Self::Move,
    ];
    const OF_TEAM: &[Self] = &[
        Self::ScaleWorkers,
        Self::RollOutWorkers,
        Self::RollOutControlPlane,
        Self::DeleteWorker,
        Self::ClaimForeignRule,
    ];

    /// Draws one of the site, one of its administrator and one of the team, in any order.
    pub fn draw(random: &mut StdRng) -> Vec<Self> {
        let mut drawn = Vec::new();
        for all in [Self::OF_SITE, Self::OF_ADMINISTRATOR, Self::OF_TEAM] {
            drawn.insert(
                random.random_range(0..=drawn.len()),
                all[random.random_range(0..all.len())],
            );
        }
        drawn
    }

    /// Returns the time after which the providers and Kubernetes have drawn their conclusions.
    pub fn seconds(self) -> u64 {
        match self {
            Self::ForgetVms => 100,
            Self::FailHost => 70,
            Self::DenyVm | Self::LoseStates => 40,
            _ => 12,
        }
    }

    /// `choice` selects the VM or the number of workers.
    pub async fn apply(self, world: &mut World<'_>, choice: usize) -> Result<()> {
        let mut members = world.members().await?;
        members.retain(|member| member.vm["status"] == "running");
        if matches!(
            self,
            Self::FailHost | Self::DeleteWorkerVm | Self::DeleteWorker
        ) {
            members.retain(|member| !member.is_control_plane);
        }
        let refuse = |code: u32| json!({"refuse": {"status": 400, "code": code}});
        match (self, members.get(choice % members.len().max(1))) {
            (Self::ForgetVms, _) => {
                for member in &members {
                    deny(world, member).await?;
                    let query = format!("vmId={}", text(&member.vm, "id")?);
                    fault(
                        world,
                        json!({"contains": query, "fault": refuse(VM_NOT_FOUND)}),
                    )
                    .await?;
                }
            }
            (Self::DenyVolumes, _) => {
                fault(
                    world,
                    json!({"path": "*/volumes/*", "fault": refuse(VOLUME_NOT_FOUND)}),
                )
                .await?;
            }
            (Self::DropCalls, _) => fault(world, json!({"fault": "dropBefore"})).await?,
            (Self::LoseResponses, _) => {
                fault(world, json!({"fault": "dropAfter", "probability": 0.2})).await?;
            }
            (Self::RefuseChanges, _) => {
                fault(
                    world,
                    json!({"path": "*/action/*", "fault": refuse(NO_LICENSE)}),
                )
                .await?;
            }
            (Self::FailDatastores, _) => {
                for name in ["ds-san-1", "ds-san-2"] {
                    world
                        .site(
                            Method::PUT,
                            &format!("datastores/{name}"),
                            json!({"status": "ABNORMAL"}),
                        )
                        .await?;
                }
            }
            (Self::LoseStates, _) => {
                for member in &members {
                    set(world, member, "status", json!({"status": "unknown"})).await?;
                }
            }
            (Self::ForbidVmTemplate, _) => {
                world
                    .change_identity(json!({"limits": {"vmTemplates": ["another"]}}))
                    .await?;
            }
            (Self::LowerTotals, _) => {
                world
                    .change_identity(json!({"limits": {"total": {"vms": 1}}}))
                    .await?;
            }
            (Self::Move, _) => world.move_cluster().await?,
            (Self::ScaleWorkers, _) => {
                world
                    .scale_workers(
                        (world.shape.workers + u32::from(choice.is_multiple_of(2))) % 3 + 1,
                    )
                    .await?;
            }
            (Self::RollOutWorkers, _) => world.roll_out("workers").await?,
            (Self::RollOutControlPlane, _) => world.roll_out("control-plane").await?,
            (Self::ClaimForeignRule, _) => claim_foreign_rule(world).await?,
            (_, Some(member)) => self.hit(world, member).await?,
            (_, None) => world.progress.line(format!("    no VM for {self:?}")),
        }
        Ok(())
    }

    async fn hit(self, world: &mut World<'_>, member: &Member) -> Result<()> {
        if matches!(
            self,
            Self::FailHost | Self::PowerOffVm | Self::DeleteWorkerVm
        ) {
            world.round.broken.insert(member.machine.clone());
        }
        match self {
            Self::DenyVm => deny(world, member).await,
            Self::FailHost => {
                let host = format!("hosts/{}", text(&member.vm, "hostName")?);
                world
                    .site(Method::PUT, &host, json!({"status": "fault"}))
                    .await?;
                set(world, member, "guest", json!({"partitioned": true})).await?;
                set(world, member, "status", json!({"status": "unknown"})).await
            }
            Self::PowerOffVm => {
                world
                    .site(Method::POST, &format!("{}/crash", member.path), json!({}))
                    .await
            }
            Self::DeleteWorkerVm => {
                let before = world.volumes().await?;
                world.site(Method::DELETE, &member.path, json!({})).await?;
                for lost in before.difference(&world.volumes().await?) {
                    world.round.volumes.remove(lost);
                }
                Ok(())
            }
            Self::AddNote => {
                let note = format!("Cost centre 4711. {}", text(&member.vm, "description")?);
                set(world, member, "description", json!(note)).await
            }
            Self::ReplaceDescription => set(world, member, "description", json!("生产环境")).await,
            Self::DeleteWorker => world.delete_machine(&member.machine).await,
            _ => anyhow::bail!("{self:?} does not concern a single VM"),
        }
    }
}

pub async fn fault(world: &World<'_>, rule: Value) -> Result<()> {
    world.site(Method::POST, "faults", rule).await
}

async fn set(world: &World<'_>, member: &Member, part: &str, value: Value) -> Result<()> {
    world
        .site(Method::PUT, &format!("{}/{part}", member.path), value)
        .await
}

async fn deny(world: &World<'_>, member: &Member) -> Result<()> {
    let refusal = json!({"refuse": {"status": 400, "code": VM_NOT_FOUND}});
    fault(
        world,
        json!({"path": format!("*/{}", member.path), "fault": refusal}),
    )
    .await
}

/// Names the administrator's rule in the records of the cluster for some seconds.
async fn claim_foreign_rule(world: &World<'_>) -> Result<()> {
    let vm = world
        .await_at_site("vms", |vm| vm["name"] == format!("{FOREIGN}-1"))
        .await?;
    let prefix = "infrastructure.cluster.x-k8s.io/dcs-rule";
    let annotate = "annotate dcscluster/NAME --overwrite";
    world
        .kubectl(&format!(
            "{annotate} {prefix}-name={FOREIGN} {prefix}-clusters=[{}]",
            vm["clusterUrn"]
        ))
        .await?;
    tokio::time::sleep(std::time::Duration::from_secs(5)).await;
    world
        .kubectl(&format!(
            "{annotate} {prefix}-name=capi-{}-NAME-cp",
            world.shape.namespace
        ))
        .await
        .map(drop)
}
