//! Clusters are created, used, scaled and deleted.

use anyhow::{Result, ensure};
use environment::{
    Environment,
    cluster::{Role, Shape},
    edit,
    network::Guests,
    steps, versions,
};
use serde_json::Value;
use xtask::progress::Progress;

use super::{
    clusterctl, crashes, doctor, idle, placement, recovery, scenario::ScenarioContext, user::User,
    virtual_address, workload,
};
use crate::{conformance, invariants};

/// Creates clusters at the same time, checks the placement of their VMs, uses and deletes them.
pub async fn run(
    environment: &mut Environment,
    shapes: &[Shape],
    progress: &Progress,
) -> Result<()> {
    for shape in shapes {
        let mut objects = shape.objects()?;
        placement::distribute(&mut objects, shape)?;
        steps::apply_as_user(environment, &objects).await?;
    }
    for shape in shapes {
        steps::available(environment, shape, progress).await?;
        placement::check(environment, shape).await?;
        check(environment, shape, progress).await?;
    }
    for shape in shapes {
        steps::delete(environment, shape, progress).await?;
    }
    Ok(())
}

/// With the published manifests, an API server is still behind the load balancer when it loses its
/// etcd member. Its errors must not count as an outage of the control plane.
pub async fn stays_available(
    environment: &mut Environment,
    shape: &Shape,
    progress: &Progress,
) -> Result<()> {
    steps::create(environment, shape, progress).await?;
    let user = User::new(environment, shape, progress)?;
    let path = r#"{.status.conditions[?(@.type=="Available")].lastTransitionTime}"#;
    let since = format!(
        "kubectl get kcp {}-kcp --output 'jsonpath={path}'",
        shape.name
    );
    let before = user.run(environment, &since).await?;
    let version = versions::patch_after(&shape.version)?;
    clusterctl::upgrade(environment, shape, Role::ControlPlane, &version, progress).await?;
    let after = user.run(environment, &since).await?;
    ensure!(
        !before.is_empty() && after == before,
        "the condition Available changed at {after}"
    );
    steps::delete(environment, shape, progress).await
}

/// Uses a cluster, and compares it with the conformance record. One of real nodes then loses power,
/// and is repaired and restored.
pub async fn conformance(context: ScenarioContext<'_>) -> Result<()> {
    let ScenarioContext {
        environment,
        shapes,
        options,
        progress,
        ..
    } = context;
    for shape in shapes {
        steps::create(environment, shape, progress).await?;
        // Real nodes change nothing about the writes of providers.
        if options.guests == Guests::Memory || options.choice.soak {
            idle::check(environment, shape, progress).await?;
        }
        check(environment, shape, progress).await?;
        doctor::check(environment, shape).await?;
        conformance::run(environment, shape, options.record, progress).await?;
        if options.guests == Guests::Sandbox {
            virtual_address::survives_power_cut(environment, shape, progress).await?;
            recovery::repair_and_restore(environment, shape, progress).await?;
        }
        steps::delete(environment, shape, progress).await?;
    }
    Ok(())
}

async fn check(environment: &mut Environment, shape: &Shape, progress: &Progress) -> Result<()> {
    steps::nodes_ready(environment, shape, progress).await?;
    workload::check(environment, shape, progress).await?;
    invariants::hold(environment, shape).await
}

/// Scales workers from 2 to 4 to 1, with an additional entry in their pool, and the control plane
/// from 1 to 3 to 1. Providers crash at the effects that only scaling has.
pub async fn scale(
    environment: &mut Environment,
    shapes: &[Shape],
    progress: &Progress,
) -> Result<()> {
    for shape in shapes {
        let mut shape = shape.clone();
        let mut objects = shape.objects()?;
        edit::set_variable(&mut objects, "controlPlaneHA", true.into())?;
        edit::add_data_disks(&mut objects, &shape, Role::Worker)?;
        let pool = edit::pool(&mut objects, &shape, Role::Worker)?;
        pool["spec"]["pool"] = edit::entries(pool).take(3).map(Value::take).collect();
        steps::apply_as_user(environment, &objects).await?;
        steps::available(environment, &shape, progress).await?;
        steps::add_worker_entry(environment, &shape, 4).await?;
        crashes::arm_scaling(environment)?;
        for (control_plane, workers) in [(3, 4), (1, 1)] {
            steps::scale(environment, &mut shape, control_plane, workers, progress).await?;
            workload::check_etcd_members(environment, &shape).await?;
            invariants::hold(environment, &shape).await?;
        }
        crashes::disarm_scaling(environment).await?;
        workload::check(environment, &shape, progress).await?;
        steps::delete(environment, &shape, progress).await?;
    }
    Ok(())
}
