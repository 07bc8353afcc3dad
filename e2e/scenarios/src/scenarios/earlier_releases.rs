//! An earlier release creates a cluster, and a user upgrades its providers as the manual describes.

use std::{collections::BTreeSet, slice};

use anyhow::{Context, Result, ensure};
use environment::{
    Environment, Setup,
    cluster::{Role, Shape},
    process,
    providers::{BACKUP, BOOTSTRAP, CONTROL_PLANE, DCS, Provider},
    steps, versions,
};
use kube::ResourceExt;
use tokio::process::Command;
use xtask::{
    progress::Progress,
    providers::{Provider as Package, RELEASED},
    releases::{self, Release},
};

use super::{
    clusterctl::{self, persistent_volumes, with_persistent_disks},
    recovery::data::{expect, newest_snapshot, write},
    user::User,
};
use crate::invariants;

/// End of the name of a VM template with the NIC `eth0`, which the first release needs.
pub const IMAGE: &str = "eth0";

/// The manager of each package in [`RELEASED`], whose order is that of the manual.
const MANAGERS: [Provider; 4] = [BOOTSTRAP, CONTROL_PLANE, DCS, BACKUP];

/// The ways to upgrade that the manual offers.
#[derive(Clone, Copy)]
enum Procedure {
    AllAtOnce,
    OneAtATime,
}

/// Upgrades the providers of each release one at a time, and then Kubernetes.
pub async fn one_at_a_time(
    environment: &mut Environment,
    shape: &Shape,
    progress: &Progress,
) -> Result<()> {
    for release in releases::earlier()? {
        run(
            environment,
            &release,
            Procedure::OneAtATime,
            shape,
            progress,
        )
        .await?;
    }
    Ok(())
}

/// Upgrades all providers of the last release with one command, and then Kubernetes.
pub async fn all_at_once(
    environment: &mut Environment,
    shape: &Shape,
    progress: &Progress,
) -> Result<()> {
    run(
        environment,
        &last_release()?,
        Procedure::AllAtOnce,
        shape,
        progress,
    )
    .await
}

fn last_release() -> Result<Release> {
    releases::earlier()?
        .pop()
        .context("no release has older versions than the workspace")
}

/// Uses a management cluster and a repository of their own, because releases can share versions.
async fn run(
    environment: &Environment,
    release: &Release,
    procedure: Procedure,
    shape: &Shape,
    progress: &Progress,
) -> Result<()> {
    let setup = Setup {
        release: Some(release.clone()),
        ..Setup::default()
    };
    let mut own = environment
        .start_another_with(release.name(), setup, progress)
        .await?;
    let mut user = User::new(&own, shape, progress)?;
    let result = keep_volumes(&mut own, &mut user, release, procedure).await;
    if result.is_err() {
        steps::dump(&own, release.name(), slice::from_ref(shape)).await;
    }
    own.stop().await;
    result.with_context(|| format!("upgrade from {}", release.name()))
}

async fn keep_volumes(
    environment: &mut Environment,
    user: &mut User<'_>,
    release: &Release,
    procedure: Procedure,
) -> Result<()> {
    let shape = &user.shape.clone();
    let mut objects = with_persistent_disks(shape)?;
    for name in objects
        .iter_mut()
        .filter_map(|object| object.pointer_mut("/spec/template/spec/vmTemplateName"))
    {
        *name = format!("{}-{IMAGE}", name.as_str().unwrap_or_default()).into();
    }
    steps::apply_as_user(environment, &objects).await?;
    steps::available(environment, shape, user.progress).await?;
    let volumes = persistent_volumes(environment, shape).await?;
    upgrade_providers(environment, user, release, procedure).await?;

    let version = versions::patch_after(&shape.version)?;
    for role in [Role::ControlPlane, Role::Worker] {
        clusterctl::upgrade(environment, shape, role, &version, user.progress).await?;
    }
    let now = persistent_volumes(environment, shape).await?;
    ensure!(
        volumes.keys().all(|urn| now.contains_key(urn)),
        "the volumes {volumes:?} became {now:?}"
    );
    invariants::hold(environment, shape).await?;
    steps::delete(environment, shape, user.progress).await
}

/// The last release stores a snapshot and begins a rotation. The upgraded providers complete the
/// rotation, and restore the snapshot.
pub async fn with_operations(
    environment: &mut Environment,
    shape: &Shape,
    progress: &Progress,
) -> Result<()> {
    let release = last_release()?;
    // The network of real nodes has room for one management cluster only.
    environment.install_again(Some(&release)).await?;
    let mut user = User::new(environment, shape, progress)?;
    let result = keep_operations(environment, &mut user, &release).await;
    if result.is_err() {
        steps::dump(environment, release.name(), slice::from_ref(shape)).await;
    }
    let deleted = steps::delete(environment, shape, progress).await;
    environment.install_again(None).await?;
    result.and(deleted)
}

async fn keep_operations(
    environment: &mut Environment,
    user: &mut User<'_>,
    release: &Release,
) -> Result<()> {
    let shape = &user.shape.clone();
    let name = &shape.name;
    steps::create(environment, shape, user.progress).await?;
    user.follow(environment, "keygen").await?;
    user.binaries = release.binaries();
    user.install(environment).await?;
    write(environment, shape, "before").await?;
    user.follow(environment, "folder: ").await?;
    let snapshot = newest_snapshot(environment, user).await?;
    write(environment, shape, "after").await?;
    let rotate = format!("kubectl basalt rotate {name}");
    user.run(
        environment,
        &format!("{rotate} --credentials EtcdCA --until Trust"),
    )
    .await?;
    steps::available(environment, shape, user.progress).await?;

    upgrade_providers(environment, user, release, Procedure::OneAtATime).await?;
    user.binaries.clone_from(&environment.inputs.binaries);
    let complete = format!(
        "{rotate} --until Drop
         kubectl wait credentialrotation/{name} \
             --for jsonpath='{{.status.conditions[0].reason}}=Completed'"
    );
    user.run(environment, &complete).await?;
    expect(environment, shape, &["after", "before"]).await?;
    user.values.push(("latest", snapshot));
    user.follow(environment, "--snapshot latest").await?;
    expect(environment, shape, &["before"]).await?;
    steps::available(environment, shape, user.progress).await?;
    invariants::hold(environment, shape).await
}

/// Adds the workspace to the repository, and upgrades to it. The cluster scales after each command,
/// and keeps its Machines.
async fn upgrade_providers(
    environment: &mut Environment,
    user: &mut User<'_>,
    release: &Release,
    procedure: Procedure,
) -> Result<()> {
    let mut build = Command::new(environment.inputs.binaries.join("xtask"));
    build.args(["release", "--manifests-only", "--output"]);
    process::output(build.arg(environment.dir.join("releases")), None).await?;
    environment.clusterctl.add_core()?;
    let original = machines(environment, &user.shape).await?;
    let outdated = release.outdated_providers()?;
    let mut upgraded: Vec<_> = RELEASED.into_iter().zip(MANAGERS).collect();
    upgraded.retain(|(package, manager)| {
        outdated.contains(package) && environment.has_manager(*manager)
    });
    let plan = follow(environment, user, "upgrade plan").await?;
    for (package, _) in &upgraded {
        let version = package.version()?;
        let is_offered = |row: &str| row.starts_with(package.label) && row.ends_with(&version);
        ensure!(
            plan.lines().any(is_offered),
            "the plan lacks {} {version}",
            package.label
        );
    }
    match procedure {
        Procedure::AllAtOnce => {
            apply(environment, user, "upgrade apply --contract", &upgraded).await?;
            scale(environment, user, &original).await?;
        }
        Procedure::OneAtATime => {
            for (package, manager) in upgraded {
                let block = format!("upgrade apply {}", package.argument());
                apply(environment, user, &block, &[(package, manager)]).await?;
                scale(environment, user, &original).await?;
            }
        }
    }
    Ok(())
}

async fn follow(environment: &mut Environment, user: &User<'_>, block: &str) -> Result<String> {
    let commands = [user.commands("alias clusterctl")?, user.commands(block)?];
    user.run(environment, &commands.join("\n")).await
}

/// Runs a command of the manual, and starts what the Deployments name afterwards, as kubelets
/// would.
async fn apply(
    environment: &mut Environment,
    user: &User<'_>,
    block: &str,
    upgraded: &[(&Package, Provider)],
) -> Result<()> {
    for &(package, manager) in upgraded {
        ensure!(
            running_version(environment, manager.name).await? != package.version()?,
            "{} is upgraded before its command",
            manager.name
        );
    }
    follow(environment, user, block).await?;
    for &(package, manager) in upgraded {
        let mut processes = vec![manager.name];
        if manager == DCS {
            environment.restart_adapter(&[]).await?;
            processes.push("dcs-adapter");
        }
        environment.restart_managers(&[manager], &[]).await?;
        for name in processes {
            let version = running_version(environment, name).await?;
            ensure!(version == package.version()?, "{name} still runs {version}");
        }
    }
    Ok(())
}

async fn running_version(environment: &Environment, name: &str) -> Result<String> {
    let pid = environment
        .pids()
        .remove(name)
        .with_context(|| format!("{name} does not run"))?;
    let mut program = Command::new(format!("/proc/{pid}/exe"));
    let printed = process::output(program.arg("--version"), None).await?;
    let version = printed.split_whitespace().last().unwrap_or_default();
    Ok(format!("v{version}"))
}

/// Adds a worker and removes it. A worker needs all providers, and core creates it only while no
/// control plane machine is being replaced.
async fn scale(
    environment: &mut Environment,
    user: &mut User<'_>,
    original: &BTreeSet<String>,
) -> Result<()> {
    let control_plane = user.shape.control_plane;
    let workers = user.shape.workers;
    steps::scale(
        environment,
        &mut user.shape,
        control_plane,
        workers + 1,
        user.progress,
    )
    .await?;
    for added in machines(environment, &user.shape)
        .await?
        .difference(original)
    {
        let select =
            format!("kubectl annotate machine {added} cluster.x-k8s.io/delete-machine=yes");
        user.run(environment, &select).await?;
    }
    steps::scale(
        environment,
        &mut user.shape,
        control_plane,
        workers,
        user.progress,
    )
    .await?;
    let now = machines(environment, &user.shape).await?;
    ensure!(now == *original, "the Machines {original:?} became {now:?}");
    Ok(())
}

async fn machines(environment: &Environment, shape: &Shape) -> Result<BTreeSet<String>> {
    let machines = steps::machines(environment, shape).await?;
    Ok(machines.iter().map(ResourceExt::name_any).collect())
}
