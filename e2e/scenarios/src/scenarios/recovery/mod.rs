//! Backups, restores and repairs on real nodes, with the commands of the manual.

pub mod bench;
mod control_plane;
pub(super) mod data;
pub mod import;
mod obstacles;
mod rehearsal;

use std::{collections::BTreeSet, time::Duration};

use anyhow::{Context, Result, ensure};
use environment::{
    Environment,
    cluster::{Role, Shape},
    kubectl::Kubectl,
    mirror::Mirror,
    process::{self, Process},
    qemu,
    steps::{self, run_on},
    vm_template,
};
use serde_json::Value;
use tokio::process::Command;
use xtask::progress::Progress;

use self::{
    control_plane::{control_plane_vms, etcdctl, lose_vms},
    data::{expect, newest_snapshot, write},
};
use super::{clusterctl, idle, lost_quorum, minio, nodes, qemu::emulate, user::User, workload};
use crate::{effects::BACKUP_EFFECTS, invariants};

pub use self::{obstacles::with_obstacles, rehearsal::rehearse};

/// Effects of the control plane provider that a recovery reaches.
const RESTORE_EFFECTS: [&str; 7] = [
    "own-restore",
    "record-restore",
    "fence-machine",
    "repair-quorum",
    "delete-nodes",
    "reset-add-ons",
    "write-restore-status",
];

/// A cluster of three loses two control plane VMs and is repaired, and then loses the last one and
/// is restored. The pods of its workers run all the time, and an add-on that the snapshot lacks
/// returns.
pub async fn repair_and_restore(
    environment: &mut Environment,
    shape: &Shape,
    progress: &Progress,
) -> Result<()> {
    let mut user = User::new(environment, shape, progress)?;
    user.install(environment).await?;
    user.follow(environment, "keygen").await?;
    user.follow(environment, "folder: ").await?;
    write(environment, shape, "before").await?;
    user.follow(environment, "basalt backups").await?;
    let snapshot = newest_snapshot(environment, &user).await?;
    write(environment, shape, "after").await?;
    let pods = containers(environment, shape).await?;
    steps::select_add_on(environment, shape, "storage").await?;
    has_storage_class(environment, shape).await?;
    refuse_mistakes(environment, &user, &snapshot).await?;

    // Only the soak scenario takes the time to scale up again.
    lose_vms(environment, &user, 1).await?;
    user.shape.control_plane = 1;
    steps::set_replicas(environment, shape, Role::ControlPlane, 1).await?;
    user.follow(environment, "--repair").await?;
    expect(environment, shape, &["after", "before"]).await?;

    lose_vms(environment, &user, 0).await?;
    // The repair was followed by a newer snapshot.
    user.values.push(("latest", snapshot));
    user.follow(environment, "--snapshot latest").await?;
    expect(environment, shape, &["before"]).await?;
    steps::available(environment, &user.shape, progress).await?;
    steps::nodes_ready(environment, &user.shape, progress).await?;
    has_storage_class(environment, shape).await?;
    let after = containers(environment, shape).await?;
    ensure!(
        pods.is_subset(&after) && !pods.is_empty(),
        "the containers {pods:?} of the workers became {after:?}"
    );
    invariants::hold(environment, &user.shape).await
}

async fn has_storage_class(environment: &Environment, shape: &Shape) -> Result<()> {
    let wait = [
        "wait",
        "--for=create",
        "--timeout=2m",
        "storageclass/local-path",
    ];
    let kubectl = Kubectl::new(environment, shape).await?;
    kubectl.run(&wait, None).await.map(drop)
}

/// A healthy cluster returns twice to a snapshot in S3, scales up, and is repaired. The processes
/// crash at each effect.
pub async fn with_crashes(
    environment: &mut Environment,
    shape: &Shape,
    progress: &Progress,
) -> Result<()> {
    steps::create(environment, shape, progress).await?;
    let mut user = User::new(environment, shape, progress)?;
    let _minio = start_minio(environment, &mut user)?;
    user.install(environment).await?;
    // `delete-objects` needs more than ten stored versions of the objects. A unit test of the
    // store crashes there.
    let effects = BACKUP_EFFECTS
        .lines()
        .filter(|effect| *effect != "delete-objects");
    environment
        .crash_points
        .arm_effects(effects.chain(RESTORE_EFFECTS))?;
    write(environment, shape, "before").await?;
    user.follow(environment, "keygen").await?;
    user.follow(environment, "s3:").await?;
    let snapshot = newest_snapshot(environment, &user).await?;

    // Each rollback replaces the second worker, which the snapshot does not know.
    steps::scale(environment, &mut user.shape, 1, 2, progress).await?;
    for _ in 0..2 {
        write(environment, shape, "after").await?;
        let before = revision(environment, shape).await?;
        let output = user
            .run(
                environment,
                &format!(
                    "kubectl basalt restore {} --snapshot {snapshot}",
                    shape.name
                ),
            )
            .await?;
        ensure!(
            output.contains("REPLACED") && output.contains("  SAVED"),
            "the plan is\n{output}"
        );
        expect(environment, shape, &["before"]).await?;
        ensure!(
            revision(environment, shape).await? > before,
            "the revision has gone backwards"
        );
        steps::available(environment, &user.shape, progress).await?;
        steps::nodes_ready(environment, &user.shape, progress).await?;
    }
    steps::scale(environment, &mut user.shape, 3, 1, progress).await?;
    let keep = r#"--type merge --patch '{"spec": {"keep": {"last": 1, "daily": 0}}}'"#;
    user.run(
        environment,
        &format!("kubectl patch etcdbackup {} {keep}", shape.name),
    )
    .await?;

    write(environment, shape, "after").await?;
    let survivor = control_plane_vms(environment, &user)
        .await?
        .into_iter()
        .next()
        .context("there is no VM")?;
    let etcdctl = etcdctl(environment, &user, &survivor).await?;
    let count = lose_vms_while_counting(environment, &user, &etcdctl).await?;
    run_on(environment, shape, &survivor, "pkill -KILL -x etcd").await?;
    user.follow(environment, "--repair").await?;
    expect(environment, shape, &["after", "before"]).await?;
    let kept = user
        .run(
            environment,
            &format!("{etcdctl} get /counter --print-value-only"),
        )
        .await?;
    ensure!(
        kept.trim().parse::<u64>()? >= count,
        "the survivor had confirmed {count}, and has {kept}"
    );
    progress.line(format!(
        "The survivor had confirmed {count} writes, and has {}.",
        kept.trim()
    ));
    steps::available(environment, &user.shape, progress).await?;
    workload::check_etcd_members(environment, &user.shape).await?;
    invariants::hold(environment, &user.shape).await?;
    environment.check_crashes_happened().await?;
    steps::delete(environment, &user.shape, progress).await
}

/// A new management cluster takes the cluster over with the store and the key. Only marks change at
/// the site.
pub async fn take_over(
    environment: &mut Environment,
    shape: &Shape,
    progress: &Progress,
) -> Result<()> {
    steps::create(environment, shape, progress).await?;
    let mut user = User::new(environment, shape, progress)?;
    let _minio = start_minio(environment, &mut user)?;
    user.install(environment).await?;
    user.follow(environment, "keygen").await?;
    user.follow(environment, "s3:").await?;
    steps::media_deleted(environment, shape).await?;
    // Meanwhile, the objects are stored.
    idle::check(environment, shape, progress).await?;
    let before = clusterctl::resources(environment, shape).await?;
    environment.lose_management_cluster().await?;
    user.install(environment).await?;
    let output = user.follow(environment, "basalt-backup export").await?;
    ensure!(
        output.contains("Each Node has its Machine"),
        "the export has not compared them:\n{output}"
    );
    steps::available(environment, shape, progress).await?;
    clusterctl::only_marks_changed(environment, shape, &before).await?;
    user.follow(environment, "basalt backups").await?;
    invariants::hold(environment, shape).await?;
    steps::delete(environment, shape, progress).await
}

/// A cluster loses its control plane, and is restored on a real VM with the node image.
pub async fn on_node_image(
    environment: &mut Environment,
    shape: &Shape,
    progress: &Progress,
) -> Result<()> {
    let image = vm_template::import(environment, shape, "basalt-node", "bios", progress).await?;
    let mirror = Mirror::start(environment.network).await?;
    let mut objects = shape.objects()?;
    qemu::extend_timeouts_of_class(&mut objects)?;
    steps::apply_as_user(environment, &objects).await?;
    steps::available(environment, shape, progress).await?;
    let mut user = User::new(environment, shape, progress)?;
    user.timeout = qemu::TIMEOUT;
    user.install(environment).await?;
    write(environment, shape, "before").await?;
    user.follow(environment, "keygen").await?;
    user.follow(environment, "folder: ").await?;
    newest_snapshot(environment, &user).await?;
    write(environment, shape, "after").await?;

    // The first machine is a sandbox, which saves ten minutes of emulation.
    lose_vms(environment, &user, 0).await?;
    emulate(&mut objects, shape, Role::ControlPlane, &mirror, &image)?;
    steps::apply_as_user(environment, &objects).await?;
    user.follow(environment, "--snapshot latest").await?;
    expect(environment, shape, &["before"]).await?;
    let vms = steps::vms(environment, shape).await?;
    let name = vms
        .first()
        .and_then(|vm| vm["name"].as_str())
        .context("the cluster has no VM")?;
    run_on(
        environment,
        shape,
        name,
        "findmnt -no SOURCE /usr | grep /dev/mapper/usr",
    )
    .await?;
    steps::delete_within(environment, shape, qemu::TIMEOUT, progress).await
}

/// Checks that restores which cannot succeed are refused with their cause, although the user
/// confirms.
async fn refuse_mistakes(
    environment: &mut Environment,
    user: &User<'_>,
    snapshot: &str,
) -> Result<()> {
    let Shape {
        name, namespace, ..
    } = &user.shape;
    let file = format!("../store/clusters/{namespace}/{name}/*/{snapshot}.db.gz.age");
    user.run(
        environment,
        &format!("cp {file} intact && truncate --size -1 {file}"),
    )
    .await?;
    for (arguments, cause) in [
        (format!("{name} --snapshot {snapshot}"), "is damaged"),
        (
            format!("{name} --snapshot 20200101T000000Z"),
            "is not in the store",
        ),
        (format!("{name} --repair"), "nothing to repair"),
        (format!("{name}x --repair"), "does not exist"),
    ] {
        let output = user
            .run(
                environment,
                &format!("! kubectl basalt restore {arguments}"),
            )
            .await?;
        ensure!(
            output.contains(cause) && output.contains("Nothing was changed"),
            "{arguments}:\n{output}"
        );
    }
    user.run(environment, &format!("cp intact {file}"))
        .await
        .map(drop)
}

/// The add-on runs in its Pod, in the cluster that is the management cluster now. It rolls another
/// cluster back.
pub async fn in_pod(
    environment: &mut Environment,
    shape: &Shape,
    progress: &Progress,
) -> Result<()> {
    let mut user = User::new(environment, shape, progress)?;
    let _minio = start_minio(environment, &mut user)?;
    user.add_provider(environment).await?;
    write(environment, shape, "before").await?;
    user.follow(environment, "keygen").await?;
    user.follow(environment, "s3:").await?;
    newest_snapshot(environment, &user).await?;
    write(environment, shape, "after").await?;
    user.follow(environment, "--snapshot latest").await?;
    expect(environment, shape, &["before"]).await?;
    steps::available(environment, shape, progress)
        .await
        .map(drop)
}

fn start_minio(environment: &Environment, user: &mut User<'_>) -> Result<Process> {
    let address = minio::address(environment);
    user.values.extend([
        ("https://s3.example.com", format!("http://{address}")),
        ("=ID", format!("={}", minio::USER)),
        ("=SECRET", format!("={}", minio::PASSWORD)),
    ]);
    minio::start(environment)
}

/// Raises a counter through the first member until the other VMs are lost. Returns the last value
/// that it confirmed.
async fn lose_vms_while_counting(
    environment: &Environment,
    user: &User<'_>,
    etcdctl: &str,
) -> Result<u64> {
    let mut count = Command::new("sh");
    count.arg("-c").arg(format!(
        "n=0; while {etcdctl} put /counter $((n + 1)) >&2; do n=$((n + 1)); done; echo $n"
    ));
    let lose = async {
        tokio::time::sleep(Duration::from_secs(5)).await;
        lose_vms(environment, user, 1).await?;
        lost_quorum::is_named(environment, &user.shape, user.progress).await
    };
    let (count, ()) = tokio::try_join!(process::output(&mut count, None), lose)?;
    let count = count.trim().parse()?;
    ensure!(count > 0, "the counter was never written");
    Ok(count)
}

async fn revision(environment: &Environment, shape: &Shape) -> Result<u64> {
    let listed = Kubectl::new(environment, shape)
        .await?
        .run(&["get", "--raw=/api/v1/namespaces?limit=1"], None)
        .await?;
    Ok(
        serde_json::from_str::<Value>(&listed)?["metadata"]["resourceVersion"]
            .as_str()
            .unwrap_or_default()
            .parse()?,
    )
}

/// Returns the IDs of the containers that run on the workers.
async fn containers(environment: &Environment, shape: &Shape) -> Result<BTreeSet<String>> {
    let mut workers = nodes::names(environment, shape).await?;
    workers.retain(|name| name.contains("-worker-"));
    nodes::containers(environment, shape, &workers).await
}
