//! The command `restore`: creates an `EtcdRestore`, asks for the confirmation of its plan, and
//! shows its progress.

use anyhow::{Context, Result, bail, ensure};
use jiff::Timestamp;
use kube::{
    Api, ResourceExt,
    api::{DeleteParams, ListParams, Patch, PatchParams, PostParams},
};
use kubectl_basalt::{
    access::{
        outage,
        read::Target,
        terminal::{Lines, confirms},
    },
    recovery,
};
use operations::{
    EtcdRestore,
    restore::{EtcdRestoreSpec, Phase, reason},
};
use serde_json::{Value, json};

use crate::{
    arguments::Restore,
    backup::{self, POLL},
    own_cluster,
};

pub async fn run(target: &Target, options: &Restore) -> Result<u8> {
    let api = Api::<EtcdRestore>::namespaced(target.client.clone(), &target.namespace);
    let listed = match api.list(&ListParams::default()).await {
        Err(kube::Error::Api(status)) if status.code == 404 => {
            bail!("upgrade the control plane provider: it has no EtcdRestore")
        }
        listed => listed.context("cannot list etcdrestores")?,
    };
    let running = listed
        .into_iter()
        .find(|restore| restore.spec.cluster_name == options.cluster && restore.is_running());
    let name = match running {
        Some(running) => join(&api, &running, options).await?,
        None => create(&api, target, options).await?,
    };
    let mut session = Session {
        api,
        name,
        options,
        lines: Lines::start(),
        confirmed: None,
    };
    let code = tokio::select! {
        code = session.follow() => code,
        _ = tokio::signal::ctrl_c() => Ok(2),
    };
    // An unconfirmed plan would be kept up to date forever. The precondition protects one that has
    // just started.
    match session.api.get_opt(&session.name).await? {
        Some(restore) if restore.progress().is_none() && !restore.is_running() => {
            let preconditions = kube::api::Preconditions {
                uid: None,
                resource_version: restore.resource_version(),
            };
            session
                .api
                .delete(
                    &session.name,
                    &DeleteParams::default().preconditions(preconditions),
                )
                .await?;
            println!("Nothing was changed.");
        }
        Some(restore) if restore.is_running() => {
            println!(
                "The restore continues. {}",
                how_to_stop(&session.name, restore.phase())
            );
        }
        _ => {}
    }
    code
}

fn how_to_stop(name: &str, phase: Phase) -> String {
    if phase <= Phase::Preparing {
        return format!(
            "To stop it before it reaches the phase Fencing: kubectl delete etcdrestore {name}"
        );
    }
    format!(
        "Do not delete EtcdRestore {name}, which could leave the cluster without a control plane. \
         Run this command again to follow it."
    )
}

async fn create(api: &Api<EtcdRestore>, target: &Target, options: &Restore) -> Result<String> {
    // The provider refuses this too, but not in all its releases. The command does not need the
    // right to list Machines.
    let machines = own_cluster::machines(target, &options.cluster)
        .await
        .unwrap_or_default();
    ensure!(
        options.snapshot.is_none() || !own_cluster::has_any(target, &machines).await?,
        "cluster {} manages itself, and would be deleted together with its restore; move it to \
         another management cluster first",
        options.cluster
    );
    let snapshot = match options.snapshot.as_deref() {
        Some("latest") => {
            let backup = backup::of_cluster(target, &options.cluster).await?;
            let whole = backup
                .newest_whole()
                .context("there is no whole snapshot; see `kubectl basalt backups`")?;
            if backup.snapshots().first() != Some(whole) {
                println!(
                    "Newer snapshots than {} have defects; see `kubectl basalt backups`.",
                    whole.name
                );
            }
            Some(whole.name.clone())
        }
        other => other.map(str::to_owned),
    };
    let spec = EtcdRestoreSpec {
        cluster_name: options.cluster.clone(),
        snapshot,
        assume_off: options.assume_off.clone(),
        skip_safety_snapshot: options.skip_safety_snapshot.then_some(true),
        confirm: None,
    };
    let mut restore = EtcdRestore::new("", spec);
    restore.metadata.name = None;
    restore.metadata.generate_name = Some(format!("{}-", options.cluster));
    Ok(api
        .create(&PostParams::default(), &restore)
        .await
        .context("cannot create the EtcdRestore")?
        .name_any())
}

/// Adds the options to a restore that runs.
async fn join(api: &Api<EtcdRestore>, running: &EtcdRestore, options: &Restore) -> Result<String> {
    let name = running.name_any();
    let snapshot = &running.spec.snapshot;
    let is_same = *snapshot == options.snapshot
        || snapshot.is_some() && options.snapshot.as_deref() == Some("latest");
    ensure!(
        is_same && !options.dry_run,
        "EtcdRestore {name} of this cluster runs; wait for its end, or delete it"
    );
    let mut spec = json!({});
    if !options.assume_off.is_empty() {
        spec["assumeOff"] = json!([&running.spec.assume_off[..], &options.assume_off].concat());
    }
    if options.skip_safety_snapshot {
        spec["skipSafetySnapshot"] = json!(true);
    }
    change_spec(api, &name, spec).await?;
    println!("EtcdRestore {name} runs already.");
    Ok(name)
}

async fn change_spec(api: &Api<EtcdRestore>, name: &str, spec: Value) -> Result<()> {
    let parameters = PatchParams::default();
    let patch = Patch::Merge(json!({"spec": spec}));
    outage::retry(|| api.patch(name, &parameters, &patch))
        .await
        .with_context(|| format!("cannot change EtcdRestore {name}"))?;
    Ok(())
}

struct Session<'a> {
    api: Api<EtcdRestore>,
    name: String,
    options: &'a Restore,
    lines: Lines,
    /// ID of the last plan that was confirmed.
    confirmed: Option<String>,
}

impl Session<'_> {
    async fn follow(&mut self) -> Result<u8> {
        loop {
            tokio::time::sleep(POLL).await;
            let restore = match self.api.get_opt(&self.name).await {
                Ok(restore) => {
                    restore.with_context(|| format!("EtcdRestore {} was deleted", self.name))?
                }
                Err(error) => {
                    self.lines
                        .show(format!("cannot read the EtcdRestore: {error}"));
                    continue;
                }
            };
            let status = restore.status.clone().unwrap_or_default();
            let ready = status
                .conditions
                .iter()
                .find(|condition| condition.type_ == "Ready");
            let (Some(phase), Some(ready)) = (status.phase, ready) else {
                self.lines
                    .show("waiting for the control plane provider".to_owned());
                continue;
            };
            match (phase, status.plan) {
                (Phase::Completed, _) => {
                    self.lines.show(
                        "Completed  The cluster serves again, and its control plane scales up."
                            .to_owned(),
                    );
                    if !ready.message.is_empty() {
                        println!("{}.", ready.message);
                    }
                    return Ok(0);
                }
                (Phase::Planning, Some(plan)) if self.confirmed.as_ref() != Some(&plan.id) => {
                    println!(
                        "\n{}",
                        recovery::plan(&restore.spec, &plan, Timestamp::now())
                    );
                    // Earlier providers have their warning about a repair only in this message.
                    if plan.warnings.is_empty() && plan.survivor.is_none() && !plan.safety_snapshot
                    {
                        println!("The provider reports: {}.", ready.message);
                    }
                    if self.options.dry_run
                        || !(self.options.yes || confirms(&self.options.cluster).await?)
                    {
                        return Ok(u8::from(!self.options.dry_run));
                    }
                    change_spec(&self.api, &self.name, json!({"confirm": plan.id})).await?;
                    self.confirmed = Some(plan.id);
                    self.lines = Lines::start();
                }
                (Phase::Planning, Some(_)) if ready.reason == reason::CONFIRMATION_REQUIRED => {}
                (Phase::Planning | Phase::Aborted, _) if ready.reason != reason::IN_PROGRESS => {
                    println!("{}.", ready.message);
                    return Ok(1);
                }
                _ => self
                    .lines
                    .show(format!("{:<10} {}", format!("{phase:?}"), ready.message)),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advises_a_deletion_only_while_the_old_control_plane_remains() {
        assert!(how_to_stop("r", Phase::Preparing).contains("kubectl delete"));
        assert!(!how_to_stop("r", Phase::Fencing).contains("kubectl delete"));
    }
}
