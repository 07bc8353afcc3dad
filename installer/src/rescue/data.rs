//! Works on the etcd of the cluster and on its snapshots, without any API server.

use std::{net::IpAddr, time::Duration};

use anyhow::{Context, Result};
use backup::{Live, Local, Objects, text};
use etcd::{ConnectOptions, EtcdClient};
use jiff::Timestamp;
use kubectl_basalt::recovery::size;
use rustix::{fs::Mode, process::umask};
use serde_json::Value;

use crate::{kubernetes, probe, state::NamedTime, store::Store};

/// Time limit for a call. A compaction or defragmentation of a full database takes minutes.
const LONG_CALL: Duration = Duration::from_secs(600);
const LISTED_FOLDERS: usize = 5;

/// The etcd and the store of the cluster that has these objects.
pub struct Data<'a> {
    pub store: &'a Store<'a>,
    pub objects: &'a [Value],
}

impl Data<'_> {
    fn options(&self) -> Result<ConnectOptions> {
        probe::etcd_options(Objects(self.objects), LONG_CALL)
    }

    async fn member(&self, address: IpAddr) -> Result<EtcdClient> {
        let member = probe::etcd(address, &self.options()?).await;
        member.with_context(|| format!("cannot connect to etcd at {address}"))
    }

    fn programs(&self) -> Result<Local> {
        let installation = self.store.installation;
        let scratch = installation.folder.private.join("scratch");
        Ok(Local::new(&scratch, installation.bundle.root.join("etcd"))?)
    }

    /// Frees the space of earlier revisions on one member at a time, and ends the alarm.
    pub async fn compact(&self, addresses: &[IpAddr]) -> Result<()> {
        let screen = &self.store.installation.screen;
        let first = *addresses.first().context("no member of etcd answers")?;
        let perform = |index: usize, task| async move {
            let performed = self.member(addresses[index]).await?.perform(task).await;
            performed.map_err(probe::cause)
        };
        let spaces = etcd::reclaim(addresses.len(), true, perform).await?;
        for (address, space) in addresses.iter().zip(&spaces) {
            screen.detail(&format!(
                "etcd at {address} now uses {} of {}",
                size(space.size),
                size(space.quota())
            ));
        }
        if spaces.iter().any(|space| space.is_nearly_full()) {
            let prefix = Objects(self.objects).etcd_prefix();
            let sizes = self.member(first).await?.folder_sizes(&prefix).await;
            screen.detail(
                "warning: etcd is still nearly full. Delete what you do not need; these use most:",
            );
            for (folder, bytes) in sizes.map_err(probe::cause)?.iter().take(LISTED_FOLDERS) {
                screen.detail(&format!("  {:>10}  {folder}", size(i64::try_from(*bytes)?)));
            }
        }
        self.accept_writes(first).await
    }

    /// Lets no client get a write acknowledged that a later snapshot lacks. Without a quorum, none
    /// is accepted anyway.
    pub async fn refuse_writes(&self, address: IpAddr) -> Result<()> {
        let mut member = self.member(address).await?;
        if member.status().await.map_err(probe::cause)?.has_quorum {
            member.refuse_writes().await.map_err(probe::cause)?;
        }
        Ok(())
    }

    pub async fn accept_writes(&self, address: IpAddr) -> Result<()> {
        let accepted = self.member(address).await?.accept_writes().await;
        accepted.map_err(probe::cause)
    }

    /// Stores a verified snapshot of a member.
    pub async fn save(&self, address: IpAddr) -> Result<NamedTime> {
        let live = Live {
            address,
            options: self.options()?,
            kubernetes: self.version(address).await?,
        };
        let backups = self.store.own().await?;
        let programs = self.programs()?;
        // The add-on in the cluster reads and deletes these files through their group.
        let mask = umask(Mode::WOTH);
        let saved = programs.save(&backups, live, self.objects.to_vec()).await;
        umask(mask);
        let snapshot = saved?;
        let screen = &self.store.installation.screen;
        screen.detail(&format!(
            "the snapshot {} has the current data",
            snapshot.name
        ));
        Ok(NamedTime {
            name: snapshot.name,
            time: snapshot.time.0,
        })
    }

    /// Like [`Self::save`], before a step that needs no snapshot, and so no store.
    pub async fn try_to_save(&self, member: Option<IpAddr>) {
        let screen = &self.store.installation.screen;
        if let Some(address) = member
            && let Err(error) = screen
                .stage("Saving the current data", self.save(address))
                .await
        {
            screen.detail(&format!("warning: {error:#}"));
        }
    }

    /// Returns the version of Kubernetes. Stored objects can be from before an upgrade, so the copy
    /// of the control plane in etcd counts first.
    async fn version(&self, address: IpAddr) -> Result<String> {
        let objects = Objects(self.objects);
        let stored = objects.of_kind("KubeadmControlPlane").next();
        let stored = stored.context("the objects lack the control plane")?;
        let key = format!(
            "{}/controlplane.cluster.x-k8s.io/kubeadmcontrolplanes/{}",
            objects.etcd_prefix(),
            kubernetes::key(stored)
        );
        let current = self.member(address).await?.get(&key).await.ok().flatten();
        let current = current.and_then(|value| serde_json::from_slice::<Value>(&value).ok());
        Ok(text(current.as_ref().unwrap_or(stored), "/spec/version").to_owned())
    }

    /// Fails unless new machines could start on a snapshot.
    pub async fn verify(&self, time: Timestamp) -> Result<()> {
        let backups = self.store.own().await?;
        Ok(self
            .programs()?
            .verify(&backups, time, self.objects)
            .await?)
    }

    /// Returns clusterctl's list of the providers that were installed at the last snapshot.
    pub async fn providers(&self) -> Result<Vec<Value>> {
        let backups = self.store.own().await?;
        let snapshots = backups.snapshots().await?;
        let newest = snapshots.first().context("there is no snapshot")?;
        let folder = "clusterctl.cluster.x-k8s.io/providers";
        Ok(self
            .programs()?
            .read(&backups, newest.time.0, folder)
            .await?)
    }
}
