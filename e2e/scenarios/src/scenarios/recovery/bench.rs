//! `cargo xtask bench backup`: measures the snapshot and the restore of a large database, beside
//! `etcdctl` and `gzip`.

use std::{fs, time::Instant};

use anyhow::{Context, Result};
use environment::{Environment, cluster::Shape, providers::BACKUP, steps};
use xtask::progress::Progress;

use super::{
    control_plane::{etcdctl, lose_vms},
    data::newest_snapshot,
};
use crate::{measure, scenarios::user::User};

/// Fills the database of a new cluster to 1 GiB, takes a snapshot, loses the control plane, and
/// returns the figures.
pub async fn measure(
    environment: &mut Environment,
    shape: &Shape,
    progress: &Progress,
) -> Result<String> {
    steps::create(environment, shape, progress).await?;
    let user = User::new(environment, shape, progress)?;
    let etcdctl = etcdctl(environment, &user, &format!("{}-cp-1", shape.name)).await?;
    // A value has 1 MiB of random digits. It compresses worse than objects do.
    let fill = format!(
        "head -c 342392 /dev/urandom | od --address-radix=n --format=x1 > value\n\
         for key in $(seq 1024); do \
             {etcdctl} --command-timeout 60s put /bench/$key < value > /dev/null; done"
    );
    user.run(environment, &fill).await?;
    let mut timed = async |commands: &str| {
        let started = Instant::now();
        user.run(environment, commands)
            .await
            .map(|_| started.elapsed().as_secs_f64())
    };
    let saved = timed(&format!("{etcdctl} snapshot save baseline.db")).await?;
    // etcdctl writes only to files, so `tail` follows the one that it renames at the end.
    let pipe = format!(
        "rm baseline.db && touch baseline.db.part
         {etcdctl} snapshot save baseline.db &
         tail --bytes +1 --follow --sleep-interval 0.1 --pid $! baseline.db.part \
             | gzip -1 > baseline.gz"
    );
    let piped = timed(&pipe).await?;
    user.run(
        environment,
        "gunzip < baseline.gz | cmp - baseline.db && rm baseline.db baseline.gz",
    )
    .await?;

    user.install(environment).await?;
    user.follow(environment, "keygen").await?;
    user.follow(environment, "folder: ").await?;
    newest_snapshot(environment, &user).await?;
    let log = fs::read_to_string(environment.logs().join(format!("{}.log", BACKUP.name)))?;
    let line = log
        .lines()
        .find(|line| line.contains("Stored a snapshot"))
        .context("no snapshot is in the log")?;
    let seconds = |field: &str| -> Result<f64> {
        let value = line
            .rsplit_once(field)
            .with_context(|| format!("{line} has no {field}"))?
            .1;
        Ok(value
            .split(|character: char| !character.is_ascii_digit() && character != '.')
            .find(|part| !part.is_empty())
            .unwrap_or("")
            .parse()?)
    };
    let stored = seconds("stored")?;
    let verified = seconds("verified")?;

    lose_vms(environment, &user, 0).await?;
    let started = Instant::now();
    user.follow(environment, "--snapshot latest").await?;
    let restored = started.elapsed().as_secs_f64();
    let peak = measure::processes(environment)?
        .get(BACKUP.name)
        .context("the add-on does not run")?
        .peak_mib;
    Ok(format!(
        "A database of 1 GiB:\n  etcdctl snapshot save  {saved:>6.1} s\n  the same | gzip \
         -1     {piped:>6.1} s\n  snapshot stored        {stored:>6.1} s, {:.2} times the \
         pipe\n  and verified           {verified:>6.1} s\n  restore, with its plan \
         {restored:>6.1} s\n  peak memory of backup  {peak:>6.1} MiB\n",
        stored / piped
    ))
}
