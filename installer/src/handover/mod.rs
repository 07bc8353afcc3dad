//! Moves the objects between the temporary cluster and the new one, so that at most one of them is
//! ever active.
//!
//! clusterctl moves them, and not `backup::transfer`. A backup has only what one Cluster refers to,
//! so a move would lose unused add-ons, identities, and the objects of other providers.

mod completeness;
mod decide;
mod objects;

use anyhow::{Context, Result, ensure};
use kube::ResourceExt;
use kubectl_basalt::access::read;
use local_cluster::process::path_flag;

use self::decide::{ClusterState, Side};
use crate::{kubernetes::Kubernetes, session::Session, state::Phase};

/// Hands the cluster over to itself.
pub async fn move_in(session: &mut Session<'_>, own: &Kubernetes<'_>) -> Result<()> {
    let temporary = session.active_temporary().await?;
    run(session, Phase::MovingIn, &temporary, own).await?;
    session.enter(Phase::SelfManaged)?;
    session.erase_temporary().await
}

/// Takes the objects back, because a cluster cannot delete itself.
pub async fn move_out(session: &mut Session<'_>, own: &Kubernetes<'_>) -> Result<()> {
    // The temporary cluster is new, so it has no copies.
    session.state.moved.clear();
    let temporary = session.active_temporary().await?;
    run(session, Phase::MovingOut, own, &temporary).await?;
    session.enter(Phase::Deleting)
}

/// Fails if a management cluster has other Clusters, which the installer would strand.
pub async fn ensure_alone(management: &Kubernetes<'_>) -> Result<()> {
    let own = management.installation.origin().cluster;
    let clusters = management.list(read::CLUSTER).await?;
    let names = clusters.iter().map(|cluster| {
        format!(
            "{}/{}",
            cluster.namespace().unwrap_or_default(),
            cluster.name_any()
        )
    });
    let others: Vec<_> = names.filter(|name| *name != own).collect();
    ensure!(
        others.is_empty(),
        "the management cluster also manages {}; delete these clusters, or move them away",
        others.join(", ")
    );
    Ok(())
}

async fn run(
    session: &mut Session<'_>,
    phase: Phase,
    source: &Kubernetes<'_>,
    target: &Kubernetes<'_>,
) -> Result<()> {
    ensure_alone(source).await?;
    // A recovery would end a pause of the user.
    ensure!(
        objects::cluster_state(source).await? == ClusterState::Active,
        "the Cluster is paused, or was moved to another management cluster; resume it, \
         or delete it there"
    );
    session.enter(phase)?;
    let recorded = objects::record(source).await?;
    // clusterctl updates the copies of an earlier attempt, but would keep those of deleted objects.
    let copies = objects::holding(target, &session.state.moved)
        .await?
        .objects;
    for outdated in copies.difference(&recorded) {
        objects::remove_copy(target, outdated).await?;
    }
    session
        .installation
        .screen
        .detail(&format!("{} objects", recorded.len()));
    session.state.moved = recorded;
    session.state.save(&session.installation.folder)?;
    objects::run_move(source, path_flag("to-kubeconfig", &target.kubeconfig)).await
}

/// Completes or takes back a move that has not ended.
pub async fn recover(session: &mut Session<'_>) -> Result<()> {
    let own_side = match session.state.phase {
        Phase::MovingIn => Side::Target,
        Phase::MovingOut => Side::Source,
        _ => return Ok(()),
    };
    session
        .installation
        .screen
        .stage("Examining the interrupted move", settle(session, own_side))
        .await
}

async fn settle(session: &mut Session<'_>, own_side: Side) -> Result<()> {
    let screen = &session.installation.screen;
    let own = Kubernetes::own(session.installation).await?;
    // Its providers start only if it continues.
    let temporary = session.temporary().await?.access.clone();
    let of_own = objects::holding(&own, &session.state.moved).await?;
    let of_temporary = objects::holding(&temporary, &session.state.moved).await?;
    let (side, phase_of_temporary) = match own_side {
        Side::Target => (decide::continuing(&of_temporary, &of_own), Phase::Creating),
        Side::Source => (decide::continuing(&of_own, &of_temporary), Phase::Deleting),
    };
    let side = side.context(
        "the Cluster is active in both management clusters, or exists in neither; if you have \
         resumed it in the new cluster, set spec.paused there again",
    )?;
    if side == own_side {
        screen.detail("the cluster has all objects, and continues");
        objects::resume(&own).await?;
        session.enter(Phase::SelfManaged)?;
        session.erase_temporary().await
    } else {
        screen.detail("the temporary management cluster has all objects, and continues");
        objects::resume(&session.active_temporary().await?).await?;
        session.enter(phase_of_temporary)
    }
}
