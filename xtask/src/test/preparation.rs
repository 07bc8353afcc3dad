//! Builds what the tiers and their scenarios need.

use std::collections::BTreeSet;

use anyhow::Result;
use xtask::{
    needs::Need,
    progress::Progress,
    releases,
    tier::Tier,
    toolchain::{self, Needs, Nodes, etcd, neighbours},
};

use super::{release, scope::Scope};
use crate::{
    environment::{self, Prepared},
    image, qemu,
};

/// Builds the programs that several tiers run. Tiers that run at the same time must not do that
/// themselves.
pub fn prepare(scope: &Scope<'_>, progress: &Progress) -> Result<Option<Prepared>> {
    let problem = scope
        .has_tier(Tier::Node)
        .then(environment::sandbox_problem)
        .flatten();
    if let Some(problem) = &problem {
        progress.line(format!(
            "Sandbox guests cannot run on this host: {problem}. The tier node is skipped."
        ));
    }
    let sandboxes = scope.has_tier(Tier::Node) && problem.is_none();
    if !sandboxes && !scope.has_tier(Tier::Api) && !scope.has_tier(Tier::E2e) {
        return Ok(None);
    }
    let needs = if scope.options.has_slow_part() {
        Needs {
            nodes: Nodes::Complete,
            upstream: scope.has_tier(Tier::E2e),
        }
    } else {
        Needs::default()
    };
    let assets = scope.options.assets.as_deref();
    let prepared = environment::prepare(assets, needs, sandboxes, progress)?;
    Ok(Some(prepared))
}

/// Builds what the scenarios of a tier need, unless they are skipped. Some builds take many
/// minutes.
pub fn provide_needs(
    tier: Tier,
    scope: &Scope<'_>,
    prepared: &Prepared,
    progress: &Progress,
) -> Result<()> {
    let options = scope.options;
    let mut running = scope.scenarios(tier);
    running.retain(|listed| listed.missing_program().is_none());
    let needs: BTreeSet<_> = running.iter().flat_map(|listed| &listed.needs).collect();
    if tier == Tier::Node {
        let previous = needs
            .contains(&Need::PreviousKubernetes)
            .then(|| toolchain::previous_kubernetes(progress));
        prepared.build_images(previous.transpose()?.as_deref(), progress)?;
    }
    for need in needs {
        match need {
            Need::ArgoCd => _ = neighbours::program(&neighbours::ARGO_CD, progress)?,
            Need::Operator => _ = neighbours::program(&neighbours::OPERATOR, progress)?,
            Need::StateMetrics => _ = neighbours::program(&neighbours::STATE_METRICS, progress)?,
            Need::Servers => _ = xtask::unpacked::server("usr/bin/prometheus", progress)?,
            Need::Registry => _ = xtask::unpacked::registry(progress)?,
            Need::NfsServer => _ = xtask::unpacked::nfs_server(progress)?,
            Need::Flux => _ = toolchain::flux(progress)?,
            Need::AddOns => crate::add_ons::prepare(prepared, progress)?,
            Need::Volumes => crate::add_ons::prepare_volumes(prepared, progress)?,
            Need::Velero => crate::add_ons::prepare_velero(prepared, progress)?,
            Need::InMemoryProvider => _ = toolchain::cluster_api::in_memory_provider(progress)?,
            Need::ClusterApiSpecs => _ = toolchain::cluster_api::specs(progress)?,
            Need::Backup => {
                environment::build_backup(progress)?;
                etcd::directory(etcd::PINNED, progress)?;
            }
            Need::KubernetesTests => crate::test_images::prepare(prepared, progress)?,
            Need::EarlierReleases => releases::build_earlier(progress)?,
            Need::FirstBundle => _ = releases::first_with_bundle(progress)?,
            Need::LastBundle => _ = releases::last_with_bundle(progress)?,
            Need::ManagementImages => crate::add_ons::prepare_management(prepared, progress)?,
            Need::Arm64 => release::build_for_arm64(progress)?,
            Need::Release if options.debug_release => release::build_debug(progress)?,
            Need::Release => release::build(progress)?,
            Need::Jq | Need::Minio | Need::PreviousKubernetes => {}
            Need::NodeImage => qemu::prepare(prepared, image::NODE_IMAGE, progress)?,
            Need::DebianHost => _ = xtask::debian_host::root(progress)?,
            Need::PlainImage => qemu::prepare(prepared, qemu::PLAIN_IMAGE, progress)?,
        }
    }
    Ok(())
}
