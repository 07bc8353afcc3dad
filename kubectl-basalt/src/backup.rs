//! The commands `backup` and `backups`.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use jiff::Timestamp;
use kube::{
    Api, ResourceExt,
    api::{ListParams, Patch, PatchParams},
};
use kubectl_basalt::{
    access::{
        outage,
        read::{self, Target},
    },
    recovery,
};
use operations::EtcdBackup;
use serde_json::json;

use crate::arguments::{Output, Scope};

pub const POLL: Duration = Duration::from_secs(1);
/// Interval of the lines that show a long wait.
const PROGRESS: u64 = 20;

/// Returns the backups in a namespace or in all, oldest first.
async fn read(target: &Target, namespace: Option<&str>) -> Result<Vec<EtcdBackup>> {
    let client = target.client.clone();
    let api = namespace.map_or_else(
        || Api::all(client.clone()),
        |namespace| Api::namespaced(client.clone(), namespace),
    );
    let mut backups: Vec<EtcdBackup> = match api.list(&ListParams::default()).await {
        Err(kube::Error::Api(status)) if status.code == 404 => {
            bail!("the add-on backup is not installed")
        }
        listed => listed.context("cannot list etcdbackups")?.items,
    };
    backups.sort_by_key(|backup| backup.metadata.creation_timestamp.clone());
    Ok(backups)
}

/// Returns the backup of a cluster.
pub async fn of_cluster(target: &Target, cluster: &str) -> Result<EtcdBackup> {
    let found = read(target, Some(&target.namespace))
        .await?
        .into_iter()
        .find(|backup| backup.spec.cluster_name == cluster);
    found.with_context(|| {
        format!(
            "no EtcdBackup in namespace {} has the clusterName {cluster}",
            target.namespace
        )
    })
}

pub async fn list(target: &Target, cluster: Option<&str>, scope: &Scope) -> Result<u8> {
    let mut backups = read(target, scope.namespace(&target.namespace)).await?;
    backups.retain(|backup| cluster.is_none_or(|cluster| backup.spec.cluster_name == cluster));
    backups.sort_by_key(|backup| (backup.namespace(), backup.spec.cluster_name.clone()));
    let now = Timestamp::now();
    let described = backups.iter().map(|backup| {
        let problems = recovery::problems(backup, now);
        json!({
            "namespace": backup.namespace(),
            "cluster": backup.spec.cluster_name,
            "snapshots": backup.snapshots(),
            "problems": problems,
        })
    });
    match scope.output {
        Output::Json => println!("{:#}", json!({"backups": described.collect::<Vec<_>>()})),
        Output::Text if backups.is_empty() => {
            println!(
                "There is no EtcdBackup for {}.",
                cluster.unwrap_or("any cluster")
            );
        }
        Output::Text => backups
            .iter()
            .for_each(|backup| print!("{}", recovery::snapshots(backup, now))),
    }
    Ok(u8::from(
        backups.is_empty()
            || backups
                .iter()
                .any(|backup| !recovery::problems(backup, now).is_empty()),
    ))
}

pub async fn request(target: &Target, cluster: &str) -> Result<u8> {
    let api = Api::<EtcdBackup>::namespaced(target.client.clone(), &target.namespace);
    let name = of_cluster(target, cluster).await?.name_any();
    // The add-on compares this time with its own clock. A snapshot of the current second may have
    // begun already.
    let now = read::server_time(&target.client)
        .await
        .unwrap_or_else(Timestamp::now);
    let time = Timestamp::from_second(now.as_second() + 1)?;
    let patch = Patch::Merge(json!({"spec": {"requestedAt": time}}));
    let parameters = PatchParams::default();
    let requested = outage::retry(|| api.patch(&name, &parameters, &patch)).await?;
    let generation = requested.metadata.generation;
    println!("Taking and verifying a snapshot of cluster {cluster}.");
    let started = Instant::now();
    let mut shown = 0;
    loop {
        tokio::time::sleep(POLL).await;
        let backup = api.get(&name).await?;
        if let Some(snapshot) = backup
            .snapshots()
            .first()
            .filter(|newest| newest.time.0 >= time)
        {
            if let Some(defect) = snapshot.known_defect() {
                println!(
                    "Snapshot {} cannot be restored whole, because {}.",
                    snapshot.name,
                    defect.description()
                );
                return Ok(1);
            }
            println!(
                "Snapshot {} is stored and verified: {}.",
                snapshot.name,
                recovery::size(snapshot.size)
            );
            return Ok(0);
        }
        let ready = backup.conditions().iter().find(|condition| {
            condition.type_ == "Ready" && condition.observed_generation >= generation
        });
        // These reasons are about an earlier snapshot.
        if let Some(failed) = ready.filter(|ready| {
            ready.status == "False"
                && !["EncryptionKeyMissing", "SnapshotDefective"].contains(&ready.reason.as_str())
        }) {
            println!("{}\nThe add-on tries again.", failed.message);
            return Ok(1);
        }
        if started.elapsed().as_secs() / PROGRESS > shown {
            shown += 1;
            println!(
                "{:>5} s  waiting for the add-on backup, which takes one snapshot at a time",
                shown * PROGRESS
            );
        }
    }
}
