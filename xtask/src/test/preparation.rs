//! Installs and builds what the tiers and their scenarios need.

use anyhow::Result;
use clap::ValueEnum;
use xtask::{
    command,
    fleet::name,
    needs::Need,
    packages,
    progress::Progress,
    releases,
    toolchain::{self, Needs, Nodes, etcd, neighbours},
};

use super::{
    options::{Options, Tier},
    release,
};
use crate::{
    Guests,
    environment::{self, Prepared},
    image, qemu,
};

/// Installs packages, and builds the programs that several tiers run. Tiers that run at the same
/// time must not do that themselves.
pub fn prepare(options: &Options, progress: &Progress) -> Result<Option<Prepared>> {
    if options.wants(Tier::Lint) || options.wants(Tier::Node) {
        packages::ensure_for_test("shellcheck", progress)?;
    }
    let problem = options
        .wants(Tier::Node)
        .then(environment::sandbox_problem)
        .flatten();
    if let Some(problem) = &problem {
        progress.line(format!(
            "Sandbox guests cannot run on this host: {problem}. The tier node is skipped."
        ));
    }
    let sandboxes = options.wants(Tier::Node) && problem.is_none();
    if !sandboxes && !options.all && !options.wants(Tier::Api) && !options.wants(Tier::E2e) {
        return Ok(None);
    }
    let needs = if options.has_slow_part() {
        Needs {
            nodes: Nodes::Complete,
            upstream: options.wants(Tier::E2e),
        }
    } else {
        Needs::default()
    };
    let prepared = environment::prepare(options.assets.as_deref(), needs, sandboxes, progress)?;
    Ok(Some(prepared))
}

/// Installs and builds what the selected scenarios need. Some builds take many minutes.
pub fn provide_needs(
    guests: Guests,
    prepared: &Prepared,
    selection: &[String],
    options: &Options,
    progress: &Progress,
) -> Result<()> {
    let mut list = prepared.e2e();
    list.args(["run", "--needs", "--guests", &name(guests)])
        .args(selection);
    let listed = command::output(&mut list)?;
    let is_needed = |need: &Need| listed.lines().any(|line| line == name(*need));
    if guests == Guests::Sandbox {
        let next = is_needed(&Need::NextKubernetes).then(|| toolchain::next_kubernetes(progress));
        prepared.build_images(next.transpose()?.as_deref(), progress)?;
    }
    for need in Need::value_variants().iter().copied().filter(is_needed) {
        match need {
            Need::Jq => packages::ensure_for_test("jq", progress)?,
            Need::ArgoCd => _ = neighbours::program(&neighbours::ARGO_CD, progress)?,
            Need::Operator => _ = neighbours::program(&neighbours::OPERATOR, progress)?,
            Need::StateMetrics => _ = neighbours::program(&neighbours::STATE_METRICS, progress)?,
            Need::Servers => _ = xtask::unpacked::server("usr/bin/prometheus", progress)?,
            Need::Registry => {
                packages::ensure_for_test("skopeo", progress)?;
                xtask::unpacked::registry(progress)?;
            }
            Need::NfsServer => _ = xtask::unpacked::nfs_server(progress)?,
            Need::Flux => _ = toolchain::flux(progress)?,
            Need::AddOns => crate::add_ons::prepare(prepared, progress)?,
            Need::Volumes => crate::add_ons::prepare_volumes(prepared, progress)?,
            Need::InMemoryProvider => _ = toolchain::cluster_api::in_memory_provider(progress)?,
            Need::ClusterApiSpecs => _ = toolchain::cluster_api::specs(progress)?,
            Need::Backup => {
                packages::ensure_for_test("age", progress)?;
                environment::build_backup(progress)?;
                etcd::directory(etcd::PINNED, progress)?;
            }
            Need::KubernetesTests => crate::test_images::prepare(prepared, progress)?,
            Need::EarlierReleases => {
                for release in releases::earlier()? {
                    release.build(progress)?;
                }
            }
            Need::FirstBundle => _ = releases::first_with_bundle(progress)?,
            Need::ManagementImages => crate::add_ons::prepare_management(prepared, progress)?,
            Need::Arm64 => release::build_for_arm64(progress)?,
            Need::Release if options.debug_release => release::build_debug(progress)?,
            Need::Release => release::build(progress)?,
            Need::NextKubernetes | Need::Minio => {}
            Need::NodeImage => qemu::prepare(prepared, image::NODE_IMAGE, progress)?,
            Need::DebianHost => _ = xtask::debian_host::root(progress)?,
            Need::PlainImage => qemu::prepare(prepared, qemu::PLAIN_IMAGE, progress)?,
        }
    }
    Ok(())
}
