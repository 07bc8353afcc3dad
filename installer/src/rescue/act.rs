//! The steps of a repair or a restore. Each is safe to repeat until the next one is recorded.
//!
//! Objects are copied and never moved, so no step has half of them. The temporary cluster acts only
//! while the Cluster in the rescued one is paused, or has no API server.

use anyhow::{Context, Result, anyhow};
use backup::{Objects, transfer};
use dcs_proto::MANAGEMENT_ID_LABEL;
use kubectl_basalt::access::read;
use local_cluster::providers::DCS;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::{
    clusters::{self, Saved},
    data::Data,
    files::Files,
    machines,
    power::BOOT_TIME,
    restore::{self, Outcome},
};
use crate::{
    adapter::Adapter,
    backups, class, hosts,
    installation::Installation,
    kubeconfig,
    kubernetes::{Kubernetes, is_paused, pause_of},
    logins::Logins,
    media::Delivery,
    probe, production, providers,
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

enum Next {
    Step(Step),
    /// Nothing is deleted yet, and the rescue cannot go on for this reason.
    TakeBack(anyhow::Error),
    End,
}

impl Steps<'_> {
    pub async fn run(&mut self, session: &mut Session<'_>) -> Result<()> {
        let first = self.plan.step;
        loop {
            self.record(session)?;
            let next = match self.perform(session, first).await {
                Err(error) if self.plan.step < Step::Restoring => Next::TakeBack(error),
                next => next?,
            };
            match next {
                Next::Step(step) => self.plan.step = step,
                Next::End => return forget(session).await,
                Next::TakeBack(cause) => {
                    let screen = &self.installation.screen;
                    screen.print(&format!("{cause:#}"));
                    screen
                        .stage("Taking the rescue back", self.take_back(session))
                        .await?;
                    return Err(
                        cause.context("no Machine was deleted, and the rescue is taken back")
                    );
                }
            }
        }
    }

    fn record(&self, session: &mut Session<'_>) -> Result<()> {
        session.state.rescue = Some(self.plan.clone());
        session.adopt()
    }

    /// `first` is the step with which this run has begun.
    async fn perform(&mut self, session: &mut Session<'_>, first: Step) -> Result<Next> {
        let screen = &self.installation.screen;
        if self.may_be_needless(first) && self.is_active().await? {
            screen.print("The cluster's own providers can act, so the other steps are left out.");
            self.accept_writes().await?;
            return Ok(Next::Step(Step::Resuming));
        }
        Ok(Next::Step(match self.plan.step {
            Step::Pausing => {
                screen.stage("Saving the objects", self.pause()).await?;
                Step::Importing
            }
            Step::Importing => {
                let title = "Starting a temporary management cluster";
                screen.stage(title, self.import(session)).await?;
                Step::Saving
            }
            Step::Saving => {
                self.save().await?;
                Step::Restoring
            }
            Step::Restoring => {
                let is_restore = self.plan.is_restore();
                let title = if is_restore {
                    "Restoring the snapshot"
                } else {
                    "Repairing the quorum"
                };
                if let Outcome::Refused(cause) = screen.stage(title, self.restore(session)).await? {
                    return Ok(Next::TakeBack(anyhow!(cause)));
                }
                if !is_restore {
                    return Ok(Next::Step(Step::Resuming));
                }
                screen
                    .stage("Completing the cluster", self.complete(session))
                    .await?;
                Step::Returning
            }
            Step::Returning => {
                session.stop().await;
                screen
                    .stage("Returning the objects", self.hand_back())
                    .await?;
                Step::Resuming
            }
            Step::Resuming => {
                session.erase_temporary().await?;
                screen.stage("Resuming", self.resume()).await?;
                return Ok(Next::End);
            }
        }))
    }

    /// A user who has asked for an earlier snapshot gets it although the cluster answers, as long
    /// as this run saves the current data.
    fn may_be_needless(&self, first: Step) -> bool {
        let plan = &self.plan;
        let insists = plan.current.is_some() && plan.snapshot.is_some() && !plan.restores_current;
        (Step::Importing..=Step::Returning).contains(&plan.step)
            && !(insists && first <= Step::Saving)
    }

    /// Returns whether the cluster's own providers can act: its quorum has returned, or a person has
    /// rescued it since the last run. Silence does not prove the opposite, so a restore stops the
    /// old VMs again, and a repair keeps asking.
    async fn is_active(&self) -> Result<bool> {
        let Ok(own) = probe::connect(self.store).await else {
            return Ok(false);
        };
        if !self.plan.is_restore() {
            return Ok(true);
        }
        let cluster = waiting::retry(&self.installation.screen, async || own.cluster().await);
        Ok(cluster.await?.is_some_and(|cluster| !is_paused(&cluster)))
    }

    /// Returns when a cluster that is being repaired answers.
    async fn until_repaired(&self) {
        while probe::connect(self.store).await.is_err() {
            tokio::time::sleep(waiting::INTERVAL).await;
        }
        self.installation.screen.detail("The cluster answers");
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
                let paused = clusters::pause_and_save(&own).await;
                paused.context("cannot pause the Clusters")
            })
            .await?;
        }
        let key = self.installation.cluster.key();
        let own = match saved.remove(&key) {
            Some(current) => current,
            None => self.newest_objects().await?,
        };
        saved.insert(key, own);
        self.files().remove()?;
        self.files().set_saved(&saved)
    }

    /// Returns the objects of a cluster that cannot be paused.
    async fn newest_objects(&self) -> Result<Vec<Value>> {
        if let Ok(own) = probe::connect(self.store).await
            && own
                .cluster()
                .await?
                .is_some_and(|cluster| pause_of(&cluster).is_none())
        {
            return own.objects().await;
        }
        Ok(self.store.own().await?.contents.objects)
    }

    fn own_objects(&self) -> Result<Vec<Value>> {
        let own = self
            .files()
            .saved()?
            .remove(&self.installation.cluster.key());
        Ok(own.unwrap_or_default())
    }

    async fn save(&mut self) -> Result<()> {
        let data = Data {
            store: self.store,
            objects: &self.own_objects()?,
        };
        let Some(member) = self.plan.current.filter(|_| self.plan.is_restore()) else {
            data.try_to_save(self.plan.current).await;
            return Ok(());
        };
        let saved = async {
            data.refuse_writes(member).await?;
            data.save(member).await
        };
        let saved = self
            .installation
            .screen
            .stage("Stopping all writes, and saving the current data", saved)
            .await?;
        if self.plan.restores_current {
            data.verify(saved.time).await?;
            self.plan.snapshot = Some(saved);
        }
        Ok(())
    }

    /// Takes the first part of [`Self::save`] back. Without a quorum, that has changed nothing.
    async fn accept_writes(&self) -> Result<()> {
        let has_refused = self.plan.is_restore() && self.plan.step >= Step::Saving;
        let Some(member) = self.plan.current.filter(|_| has_refused) else {
            return Ok(());
        };
        let data = Data {
            store: self.store,
            objects: &self.own_objects()?,
        };
        let screen = &self.installation.screen;
        let accepted = waiting::retry(screen, async || data.accept_writes(member).await);
        if !matches!(timeout(BOOT_TIME, accepted).await, Ok(Ok(()))) {
            screen.detail(
                "warning: etcd may still refuse writes; run this command again to end that",
            );
        }
        Ok(())
    }

    /// Leaves the VMs, etcd and the Clusters as the rescue has found them.
    async fn take_back(&self, session: &mut Session<'_>) -> Result<()> {
        session.stop().await;
        session.state.rescue = Some(Rescue {
            step: Step::Pausing,
            ..self.plan.clone()
        });
        session.adopt()?;
        if self.plan.step == Step::Restoring {
            vms::change(self.adapter, Action::Start, &self.plan.stop).await?;
        }
        self.accept_writes().await?;
        if self.plan.is_rollback {
            return undo_pause(session, &probe::connect_patiently(self.store).await?).await;
        }
        forget(session).await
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
        let objects = self.own_objects()?;
        if let Some(name) = cluster.identity() {
            let identity = self.identity(name, &session.state.delivery);
            transfer::create(&temporary.client, &identity).await?;
        }
        waiting::retry(screen, async || {
            transfer::create(&temporary.client, &objects).await
        })
        .await?;
        Ok(())
    }

    /// Returns an identity with the login of `site.yaml`, because no backup has the real one.
    fn identity(&self, name: &str, delivery: &Delivery) -> [Value; 2] {
        let mut secret = self.adapter.secret.clone();
        let share = &self.installation.settings.share;
        delivery.add_to(&mut secret, share, self.logins.cifs.as_ref(), None);
        let mut secret = json!(secret);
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

    async fn restore(&self, session: &mut Session<'_>) -> Result<Outcome> {
        let Installation {
            cluster, screen, ..
        } = self.installation;
        // A person or the site may have started them since an interrupted run.
        vms::change(self.adapter, Action::Stop, &self.plan.stop).await?;
        let temporary = session.active_temporary().await?;
        kubeconfig::save(&temporary).await?;
        let of_site = production::site_secret(&temporary, self.logins, &session.state).await?;
        production::apply_logins(&temporary, &of_site, self.logins).await?;
        let processes = session.temporary().await?;
        if self.plan.is_restore() {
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
        tokio::select! {
            outcome = processes.while_running(work) => outcome,
            () = self.until_repaired(), if !self.plan.is_restore() => Ok(Outcome::Done),
        }
    }

    async fn complete(&self, session: &mut Session<'_>) -> Result<()> {
        let processes = session.temporary().await?;
        let temporary = processes.access.clone();
        machines::delete(&temporary, self.store, &self.plan.lost).await?;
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
        let own = probe::connect_patiently(self.store).await?;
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
            class::restore(&own, &objects).await?;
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
        let own = probe::connect_patiently(self.store).await?;
        let listing = Listing::read(self.adapter).await?;
        if self.plan.is_restore() {
            return waiting::retry(screen, async || {
                clusters::resume_matching(&own, &listing).await
            })
            .await;
        }
        // The quorum may have been lost during an interrupted rollback.
        waiting::retry(screen, async || clusters::undo_pause(&own).await).await?;
        // If the quorum has returned by itself, their VMs exist.
        let objects = waiting::retry(screen, async || own.objects().await).await?;
        let existing = hosts::of(Objects(&objects), &listing, &self.installation.cluster, "");
        let down = existing.iter().filter(|host| !host.is(Status::Running));
        let names = down
            .flat_map(|host| &host.machine)
            .map(|machine| machine.name.clone());
        let lost: Vec<_> = names.filter(|name| self.plan.lost.contains(name)).collect();
        machines::delete(&own, self.store, &lost).await
    }
}

/// Ends a rescue that has at most paused Clusters.
pub async fn undo_pause(session: &mut Session<'_>, own: &Kubernetes<'_>) -> Result<()> {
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
