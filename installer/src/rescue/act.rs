//! The steps of a repair or a restore. Each is safe to repeat until the next one is recorded.
//!
//! Objects are copied and never moved, so no step has half of them. The temporary cluster acts only
//! while the Cluster in the rescued one is paused, or has no API server.

use anyhow::{Context, Result, bail};
use backup::{Objects, transfer};
use cluster_api::labels::{EXCLUDE_DRAINING, EXCLUDE_VOLUME_WAIT};
use dcs_proto::MANAGEMENT_ID_LABEL;
use k8s_openapi::api::core::v1::Node;
use kube::{
    Api, ResourceExt,
    api::{DeleteParams, ListParams},
};
use kubectl_basalt::{access::read, object::text};
use local_cluster::providers::DCS;
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Value, json};

use super::{
    clusters::{self, Saved},
    observe,
    restore::{self, Outcome},
};
use crate::{
    adapter::Adapter,
    backups, folder,
    installation::Installation,
    kubeconfig,
    kubernetes::Kubernetes,
    logins::Logins,
    production, providers,
    session::Session,
    state::{Rescue, Step},
    store::Store,
    vms::{self, Action, Listing, Status},
    waiting::{self, Goal},
};

/// The file with the objects that are known to be the newest.
const SAVED: &str = "saved.json";
/// The file with all objects that the restored cluster gets.
const RETURNED: &str = "returned.json";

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
    /// rescued it since the last run.
    async fn is_active(&self) -> Result<bool> {
        let Ok(own) = kubeconfig::connect(self.store).await else {
            return Ok(false);
        };
        let is_resumed = own
            .cluster()
            .await?
            .is_some_and(|cluster| !clusters::is_paused(&cluster));
        let is_active = is_resumed || self.plan.snapshot.is_none();
        if is_active {
            self.installation
                .screen
                .print("The cluster's own providers can act, so the other steps are left out.");
        }
        Ok(is_active)
    }

    async fn pause(&self) -> Result<()> {
        let mut saved = Saved::new();
        if self.plan.is_rollback {
            let own = Kubernetes::own(self.installation).await?;
            saved = clusters::pause_and_save(&own).await.context(
                "cannot pause the Clusters; if core does not run, switch the control plane VMs off",
            )?;
        }
        let key = self.installation.cluster.key();
        let own = match saved.remove(&key) {
            Some(current) => current,
            None => self.store.own().await?.contents.objects,
        };
        saved.insert(key, own);
        folder::remove(&self.installation.folder.rescue())?;
        self.write(SAVED, &saved)?;
        vms::change(
            self.adapter,
            Action::Stop,
            &[&self.plan.stop[..], &self.plan.delete].concat(),
        )
        .await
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
        let objects = self.saved()?.remove(&cluster.key()).unwrap_or_default();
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
        let outcome = processes
            .while_running(restore::run(&temporary, &self.plan, before_confirmation))
            .await?;
        let Outcome::Refused(cause) = outcome else {
            return Ok(());
        };
        session.stop().await;
        session.state.rescue = Some(Rescue {
            step: Step::Pausing,
            ..self.plan.clone()
        });
        session.adopt()?;
        take_back(session).await?;
        bail!("no Machine was deleted, and the rescue is taken back: {cause}")
    }

    async fn complete(&self, session: &mut Session<'_>) -> Result<()> {
        let processes = session.temporary().await?;
        let temporary = processes.access.clone();
        delete_machines(&temporary, &self.plan.lost).await?;
        processes
            .while_running(waiting::until(&temporary, Goal::Done))
            .await?;
        kubeconfig::save(&temporary).await?;
        let mut saved = self.saved()?;
        saved.extend(clusters::pause_and_save(&temporary).await?);
        self.write(SAVED, &saved)
    }

    async fn hand_back(&self) -> Result<()> {
        let screen = &self.installation.screen;
        let own = self.connect().await?;
        // The providers of an old snapshot may not know all fields.
        providers::install(&own).await?;
        // The choice depends on the copies in the cluster, which an interrupted run has changed.
        let objects = if let Some(objects) = self.read(RETURNED)? {
            objects
        } else {
            let listing = Listing::read(self.adapter).await?;
            let snapshot = self
                .plan
                .snapshot
                .as_ref()
                .context("a repair returns no objects")?;
            clusters::newer_objects(&own, self.store, &listing, self.saved()?, snapshot.time)
                .await?
        };
        self.write(RETURNED, &objects)?;
        screen.detail(&format!("{} objects", objects.len()));
        let key = self.store.key()?.context("the backup key is missing")?;
        let keys = transfer::key_secrets(&objects, key.to_file().as_bytes());
        waiting::retry(screen, async || {
            transfer::replace(&own.client, &objects).await?;
            transfer::create(&own.client, &keys).await
        })
        .await
    }

    async fn resume(&self) -> Result<()> {
        let screen = &self.installation.screen;
        let own = self.connect().await?;
        let mut listing = Listing::read(self.adapter).await?;
        if self.plan.snapshot.is_some() {
            return waiting::retry(screen, async || {
                clusters::resume_matching(&own, &listing).await
            })
            .await;
        }
        // If the quorum has returned by itself, their VMs exist.
        let objects = waiting::retry(screen, async || own.objects().await).await?;
        let machines = observe::take_machines(Objects(&objects), &mut listing.vms);
        let mut lost = self.plan.lost.clone();
        lost.retain(|name| {
            machines
                .iter()
                .any(|machine| machine.name == *name && !machine.is(Status::Running))
        });
        delete_machines(&own, &lost).await
    }

    async fn connect(&self) -> Result<Kubernetes<'_>> {
        waiting::retry(&self.installation.screen, async || {
            kubeconfig::connect(self.store).await
        })
        .await
    }

    fn saved(&self) -> Result<Saved> {
        self.read(SAVED)?
            .context("private/rescue is lost; begin again in a new folder")
    }

    /// The parser's error is dropped, because it could quote a Secret.
    fn read<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>> {
        let path = self.installation.folder.rescue().join(name);
        let parsed = folder::read_optional(&path)?.map(|text| serde_json::from_str(&text));
        parsed
            .transpose()
            .ok()
            .with_context(|| format!("{} is damaged", path.display()))
    }

    fn write(&self, name: &str, content: &impl Serialize) -> Result<()> {
        folder::replace(
            &self.installation.folder.rescue().join(name),
            serde_json::to_vec(content)?,
        )
    }
}

/// Ends a rescue that has at most paused Clusters and stopped VMs.
pub async fn take_back(session: &mut Session<'_>) -> Result<()> {
    if let Ok(own) = Kubernetes::own(session.installation).await {
        clusters::undo_pause(&own).await?;
    }
    forget(session).await
}

async fn forget(session: &mut Session<'_>) -> Result<()> {
    session.erase_temporary().await?;
    folder::remove(&session.installation.folder.rescue())?;
    session.state.rescue = None;
    session.state.save(&session.installation.folder)
}

/// Deletes Machines whose VMs are gone. Their Nodes go first, so that the pods of providers start
/// elsewhere at once.
pub async fn delete_machines(management: &Kubernetes<'_>, names: &[String]) -> Result<()> {
    let installation = management.installation;
    let api = management.api(&read::MACHINE);
    let annotations = json!({EXCLUDE_DRAINING: "", EXCLUDE_VOLUME_WAIT: ""});
    waiting::retry(&installation.screen, async || {
        let own = Kubernetes::own(installation).await?;
        let nodes = Api::<Node>::all(own.client.clone());
        let mut machines = api.list(&ListParams::default()).await?.items;
        machines.retain(|machine| names.contains(&machine.name_any()));
        for node in nodes.list(&ListParams::default()).await? {
            // A new machine can have the name of a lost one, but not its provider ID.
            let id = node
                .spec
                .as_ref()
                .and_then(|spec| spec.provider_id.as_deref());
            if machines
                .iter()
                .any(|machine| Some(text(machine, "/spec/providerID")) == id)
            {
                nodes
                    .delete(&node.name_any(), &DeleteParams::default())
                    .await?;
            }
        }
        for name in machines.iter().map(ResourceExt::name_any) {
            transfer::patch(
                &api,
                &name,
                json!({"metadata": {"annotations": annotations}}),
            )
            .await?;
            api.delete(&name, &DeleteParams::default()).await?;
            installation
                .screen
                .detail(&format!("Machine {name} is being replaced"));
        }
        Ok(())
    })
    .await
}
