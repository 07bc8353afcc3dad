//! The steps of a repair or a restore. Each is safe to repeat until the next one is recorded.
//!
//! Objects are copied and never moved, so no step has half of them. The temporary cluster acts only
//! while the Cluster in the rescued one is paused, or has no API server.

use anyhow::{Context, Result, bail};
use backup::{Objects, transfer};
use dcs_proto::MANAGEMENT_ID_LABEL;
use kubectl_basalt::access::read;
use local_cluster::providers::DCS;
use serde_json::{Value, json};

use super::{
    clusters::{self, Saved},
    files::Files,
    machines, observe,
    restore::{self, Outcome},
};
use crate::{
    adapter::Adapter,
    backups,
    installation::Installation,
    kubeconfig,
    kubernetes::{Kubernetes, is_paused},
    logins::Logins,
    production, providers,
    session::Session,
    state::{Rescue, Step},
    store::Store,
    vms::{self, Action, Listing, Status},
    waiting::{self, Goal},
};

pub struct Steps<'a> {
    pub installation: &'a Installation,
    pub adapter: &'a Adapter<'a>,
    pub store: &'a Store<'a>,
    pub logins: &'a Logins,
    pub plan: Rescue,
}

impl Steps<'_> {
    pub async fn run(&self, session: &mut Session<'_>) -> Result<()> {
        let screen = &self.installation.screen;
        let mut next = Some(self.plan.step);
        while let Some(step) = next {
            session.state.rescue = Some(Rescue {
                step,
                ..self.plan.clone()
            });
            session.adopt()?;
            next = match step {
                Step::Importing | Step::Restoring | Step::Returning if self.is_active().await? => {
                    screen.print(
                        "The cluster's own providers can act, so the other steps are left out.",
                    );
                    Some(Step::Resuming)
                }
                Step::Pausing => {
                    screen.stage("Saving the objects", self.pause()).await?;
                    Some(Step::Importing)
                }
                Step::Importing => {
                    screen
                        .stage(
                            "Starting a temporary management cluster",
                            self.import(session),
                        )
                        .await?;
                    Some(Step::Restoring)
                }
                Step::Restoring if self.plan.snapshot.is_none() => {
                    screen
                        .stage("Repairing the quorum", self.restore(session))
                        .await?;
                    Some(Step::Resuming)
                }
                Step::Restoring => {
                    screen
                        .stage("Restoring the snapshot", self.restore(session))
                        .await?;
                    screen
                        .stage("Completing the cluster", self.complete(session))
                        .await?;
                    Some(Step::Returning)
                }
                Step::Returning => {
                    session.stop().await;
                    screen
                        .stage("Returning the objects", self.hand_back())
                        .await?;
                    Some(Step::Resuming)
                }
                Step::Resuming => {
                    session.erase_temporary().await?;
                    screen.stage("Resuming", self.resume()).await?;
                    None
                }
            };
        }
        forget(session).await
    }

    /// Returns whether the cluster's own providers can act: its quorum has returned, or a person has
    /// rescued it since the last run. Silence does not prove the opposite, so a restore stops the
    /// old VMs again, and a repair keeps asking.
    async fn is_active(&self) -> Result<bool> {
        let Ok(own) = kubeconfig::connect(self.store).await else {
            return Ok(false);
        };
        if self.plan.snapshot.is_none() {
            return Ok(true);
        }
        let cluster = waiting::retry(&self.installation.screen, async || own.cluster().await);
        Ok(cluster.await?.is_some_and(|cluster| !is_paused(&cluster)))
    }

    /// Returns when a cluster that is being repaired answers.
    async fn until_repaired(&self) {
        while Kubernetes::own(self.installation).await.is_err() {
            tokio::time::sleep(waiting::INTERVAL).await;
        }
        self.installation.screen.detail("The cluster answers");
    }

    /// Stops the VMs whose providers cannot be paused.
    async fn stop_vms(&self) -> Result<()> {
        let urns = [&self.plan.stop[..], &self.plan.delete].concat();
        vms::change(self.adapter, Action::Stop, &urns).await
    }

    fn files(&self) -> Files<'_> {
        Files(&self.installation.folder)
    }

    async fn pause(&self) -> Result<()> {
        let mut saved = Saved::new();
        if self.plan.is_rollback {
            // The webhook of core is away for a moment whenever its leader changes.
            saved = waiting::retry(&self.installation.screen, async || {
                let own = Kubernetes::own(self.installation).await?;
                clusters::pause_and_save(&own).await.context(
                    "cannot pause the Clusters; if core does not run, switch the control plane VMs off",
                )
            })
            .await?;
        }
        let key = self.installation.cluster.key();
        let own = match saved.remove(&key) {
            Some(current) => current,
            None => self.store.own().await?.contents.objects,
        };
        saved.insert(key, own);
        self.files().remove()?;
        self.files().set_saved(&saved)?;
        self.stop_vms().await
    }

    async fn import(&self, session: &mut Session<'_>) -> Result<()> {
        let Installation {
            cluster, screen, ..
        } = self.installation;
        let temporary = session.temporary().await?.access.clone();
        // It stands in for the cluster, which must not find another's marks when it returns.
        if let Some(id) = &session.state.management_id {
            temporary
                .label_namespace("kube-system", MANAGEMENT_ID_LABEL, id)
                .await?;
        }
        session.active_temporary().await?;
        let objects = self
            .files()
            .saved()?
            .remove(&cluster.key())
            .unwrap_or_default();
        if let Some(name) = cluster.identity() {
            transfer::create(&temporary.client, &self.identity(name)).await?;
        }
        waiting::retry(screen, async || {
            transfer::create(&temporary.client, &objects).await
        })
        .await?;
        kubeconfig::save(&temporary).await
    }

    /// Returns an identity with the login of `site.yaml`, because no backup has the real one.
    fn identity(&self, name: &str) -> [Value; 2] {
        let mut secret = json!(self.adapter.secret);
        secret["metadata"] = json!({"name": name, "namespace": DCS.namespace});
        let selector = json!({"matchLabels": {"kubernetes.io/metadata.name": self.installation.cluster.namespace}});
        let identity = json!({
            "apiVersion": format!("{}/v1beta1", read::INFRASTRUCTURE),
            "kind": "DCSClusterIdentity",
            "metadata": {"name": name},
            "spec": {"secretName": name, "allowedNamespaces": {"selector": selector}},
        });
        [secret, identity]
    }

    async fn restore(&self, session: &mut Session<'_>) -> Result<()> {
        let Installation {
            cluster, screen, ..
        } = self.installation;
        // A person or the site may have started them since an interrupted run.
        self.stop_vms().await?;
        let temporary = session.active_temporary().await?;
        production::apply_logins(&temporary, self.logins).await?;
        let processes = session.temporary().await?;
        if self.plan.snapshot.is_some() {
            backups::configure(&temporary, self.store).await?;
            processes.start_backups().await?;
        }
        let api = temporary.api(&read::CLUSTER);
        waiting::retry(screen, async || {
            Ok(transfer::resume(&api, &cluster.name).await?)
        })
        .await?;
        // These VMs have addresses that the pools take for free.
        let before_confirmation =
            async || vms::change(self.adapter, Action::Delete, &self.plan.delete).await;
        let work = restore::run(&temporary, &self.plan, before_confirmation);
        let outcome = tokio::select! {
            outcome = processes.while_running(work) => outcome?,
            () = self.until_repaired(), if self.plan.snapshot.is_none() => Outcome::Done,
        };
        let Outcome::Refused(cause) = outcome else {
            return Ok(());
        };
        session.stop().await;
        session.state.rescue = Some(Rescue {
            step: Step::Pausing,
            ..self.plan.clone()
        });
        session.adopt()?;
        if self.plan.is_rollback {
            take_back(session, &kubeconfig::connect_patiently(self.store).await?).await?;
        } else {
            forget(session).await?;
        }
        bail!("no Machine was deleted, and the rescue is taken back: {cause}")
    }

    async fn complete(&self, session: &mut Session<'_>) -> Result<()> {
        let processes = session.temporary().await?;
        let temporary = processes.access.clone();
        machines::delete(&temporary, &self.plan.lost).await?;
        processes
            .while_running(waiting::until(&temporary, Goal::Done))
            .await?;
        kubeconfig::save(&temporary).await?;
        let mut saved = self.files().saved()?;
        let screen = &self.installation.screen;
        saved.extend(
            waiting::retry(screen, async || clusters::pause_and_save(&temporary).await).await?,
        );
        self.files().set_saved(&saved)
    }

    async fn hand_back(&self) -> Result<()> {
        let screen = &self.installation.screen;
        let own = kubeconfig::connect_patiently(self.store).await?;
        // The providers of an old snapshot may not know all fields.
        providers::install(&own).await?;
        let objects = match self.files().returned()? {
            Some(objects) => objects,
            None => self.choose_objects(&own).await?,
        };
        screen.detail(&format!("{} objects", objects.len()));
        let key = self.store.key()?.context("the backup key is missing")?;
        let keys = transfer::key_secrets(&objects, key.to_file().as_bytes());
        waiting::retry(screen, async || {
            transfer::replace(&own.client, &objects).await?;
            transfer::create(&own.client, &keys).await
        })
        .await
    }

    /// The choice is stored, because it depends on the copies in the cluster, which are replaced.
    async fn choose_objects(&self, own: &Kubernetes<'_>) -> Result<Vec<Value>> {
        let listing = Listing::read(self.adapter).await?;
        let snapshot = self.plan.snapshot.as_ref();
        let time = snapshot.context("a repair returns no objects")?.time;
        let saved = self.files().saved()?;
        let objects = clusters::newer_objects(own, self.store, &listing, saved, time).await?;
        self.files().set_returned(&objects)?;
        Ok(objects)
    }

    async fn resume(&self) -> Result<()> {
        let screen = &self.installation.screen;
        let own = kubeconfig::connect_patiently(self.store).await?;
        let mut listing = Listing::read(self.adapter).await?;
        if self.plan.snapshot.is_some() {
            return waiting::retry(screen, async || {
                clusters::resume_matching(&own, &listing).await
            })
            .await;
        }
        // The quorum may have been lost during an interrupted rollback.
        waiting::retry(screen, async || clusters::undo_pause(&own).await).await?;
        // If the quorum has returned by itself, their VMs exist.
        let objects = waiting::retry(screen, async || own.objects().await).await?;
        let existing = observe::take_machines(Objects(&objects), &mut listing.vms);
        let mut lost = self.plan.lost.clone();
        lost.retain(|name| {
            existing
                .iter()
                .any(|machine| machine.name == *name && !machine.is(Status::Running))
        });
        machines::delete(&own, &lost).await
    }
}

/// Ends a rescue that has at most paused Clusters and stopped VMs.
pub async fn take_back(session: &mut Session<'_>, own: &Kubernetes<'_>) -> Result<()> {
    let screen = &session.installation.screen;
    waiting::retry(screen, async || clusters::undo_pause(own).await).await?;
    forget(session).await
}

async fn forget(session: &mut Session<'_>) -> Result<()> {
    session.erase_temporary().await?;
    Files(&session.installation.folder).remove()?;
    session.state.rescue = None;
    session.state.save(&session.installation.folder)
}
