//! The command `rotate`: prints the plan, changes the `CredentialRotation` of a cluster, and shows its progress.

use std::fmt::Write;

use anyhow::{Context, Result, bail, ensure};
use cluster_api::{labels::CLUSTER_NAME, v1beta2::Machine};
use kube::{
    Api, ResourceExt,
    api::{DeleteParams, ListParams, PostParams},
};
use operations::{
    CredentialRotation,
    rotation::{Credential, CredentialRotationSpec, Stage, Step, reason},
};

use crate::{
    arguments::Rotate,
    backup::POLL,
    read::Target,
    terminal::{Lines, confirms},
};

pub async fn run(target: &Target, options: &Rotate) -> Result<u8> {
    let (name, client, namespace) = (&options.cluster, &target.client, &target.namespace);
    let of_cluster = ListParams::default().labels(&format!("{CLUSTER_NAME}={name}"));
    let machines = Api::<Machine>::namespaced(client.clone(), namespace).list(&of_cluster).await?.items;
    ensure!(!machines.is_empty(), "namespace {namespace} has no Machines of a Cluster {name}");
    let api = Api::<CredentialRotation>::namespaced(client.clone(), namespace);
    let before = api.get_opt(name).await.context("cannot read the CredentialRotation")?;
    let (spec, first) = wanted(before.as_ref(), options)?;
    if before.as_ref().is_none_or(|before| before.spec != spec) || options.dry_run {
        let control_plane = machines.iter().filter(|machine| machine.is_control_plane()).count();
        print!("{}", plan(&spec, first, control_plane, machines.len() - control_plane)?);
        if options.dry_run || !(options.yes || confirms(name).await?) {
            println!("Nothing was changed.");
            return Ok(u8::from(!options.dry_run));
        }
        write(&api, name, &spec).await?;
    }
    let stopped = tokio::select! {
        stopped = follow(&api, name) => stopped?,
        _ = tokio::signal::ctrl_c() => {
            println!("The rotation continues. To return to the old credentials: kubectl basalt rotate {name} --abort");
            return Ok(2);
        }
    };
    let (is_ready, status) =
        (stopped.ready().is_some_and(|it| it.status == "True"), stopped.status.unwrap_or_default());
    if is_ready {
        status.evidence.iter().for_each(|line| println!("  {line}"));
    } else if status.serial < Some(spec.serial) {
        // A refused rotation would start by itself when its obstacle ends.
        match before {
            Some(before) => write(&api, name, &before.spec).await?,
            None => drop(api.delete(name, &DeleteParams::default()).await?),
        }
        println!("Nothing was changed.");
    }
    Ok(u8::from(!is_ready))
}

async fn write(api: &Api<CredentialRotation>, name: &str, spec: &CredentialRotationSpec) -> Result<()> {
    let patch = serde_json::json!({"spec": {
        "serial": spec.serial, "credentials": spec.credentials, "target": spec.target, "abort": spec.abort,
    }});
    let written = match api.patch(name, &Default::default(), &kube::api::Patch::Merge(patch)).await {
        Err(kube::Error::Api(status)) if status.code == 404 => {
            api.create(&PostParams::default(), &CredentialRotation::new(name, spec.clone())).await
        }
        patched => patched,
    };
    written
        .map(drop)
        .context("cannot write the CredentialRotation; it needs the control plane provider of this release")
}

/// Returns the spec, and the first stage that is not complete.
fn wanted(before: Option<&CredentialRotation>, options: &Rotate) -> Result<(CredentialRotationSpec, Stage)> {
    let is_named = |it: &Credential| {
        options.credentials.iter().any(|name| ["all", &it.to_string()].iter().any(|it| name.eq_ignore_ascii_case(it)))
    };
    let credentials = Credential::ALL.into_iter().filter(is_named).collect();
    let status = before.and_then(|it| it.status.clone()).unwrap_or_default();
    let (mut spec, first) = match before.filter(|_| status.step.is_some_and(|step| step != Step::Done)) {
        Some(running) => {
            let (spec, stage) = (&running.spec, status.stage.unwrap_or(Stage::Trust));
            ensure!(
                options.credentials.is_empty() || credentials == spec.credentials,
                "a rotation of other credentials runs; omit --credentials to continue it, or use --abort"
            );
            (spec.clone(), stage.next().filter(|_| status.step == Some(Step::Wait)).unwrap_or(stage))
        }
        None if options.credentials.is_empty() => bail!("no rotation runs; start one with --credentials"),
        None => {
            let serial = status.serial.max(before.map(|it| it.spec.serial)).unwrap_or(0) + 1;
            (CredentialRotationSpec { serial, credentials, target: Stage::Trust, abort: None }, Stage::Trust)
        }
    };
    let aborts = options.abort && spec.abort != Some(true);
    let first = if aborts { Stage::Trust } else { first };
    let named = |it: &Stage| options.until.iter().any(|name| name.eq_ignore_ascii_case(&format!("{it:?}")));
    let needs_user = |it: &Stage| *it >= first && !it.duties(&spec.credentials).is_empty();
    let default = Stage::ALL.into_iter().find(needs_user).unwrap_or(Stage::Drop);
    spec.target = Stage::ALL.into_iter().find(named).unwrap_or(if aborts { default } else { default.max(spec.target) });
    spec.abort = spec.abort.filter(|abort| *abort).or(options.abort.then_some(true));
    Ok((spec, first))
}

fn plan(spec: &CredentialRotationSpec, first: Stage, control_plane: usize, workers: usize) -> Result<String> {
    let names: Vec<_> = spec.credentials.iter().rev().map(ToString::to_string).collect();
    let what =
        if spec.abort == Some(true) { "Return, through at most these stages, to the old" } else { "Rotation of" };
    let mut text = format!("{what} {}\n", names.join(", "));
    for stage in Stage::ALL.into_iter().filter(|stage| *stage >= first) {
        let name = format!("{stage:?}").to_uppercase();
        write!(text, "  {name:<7} replaces the control plane machines ({control_plane})")?;
        if stage.replaces_workers(&spec.credentials) {
            write!(text, " and the workers ({workers}), and restarts all pods")?;
        }
        writeln!(text, "{}", if stage == Stage::Drop { "; what is not renewed stops working" } else { "" })?;
        for duty in stage.duties(&spec.credentials) {
            writeln!(text, "  YOU     {duty}")?;
        }
        if stage == spec.target.max(first) && stage != Stage::Drop {
            writeln!(text, "  WAITS   until you run the command again")?;
        }
    }
    Ok(text)
}

/// Shows the progress until the rotation is at its target, or needs a person.
async fn follow(api: &Api<CredentialRotation>, name: &str) -> Result<CredentialRotation> {
    let mut lines = Lines::new();
    loop {
        tokio::time::sleep(POLL).await;
        let rotation = match api.get_opt(name).await {
            Ok(found) => found.context("the CredentialRotation was deleted, which holds the rotation")?,
            Err(error) => {
                lines.show(format!("cannot read the CredentialRotation: {error}"));
                continue;
            }
        };
        let Some(ready) = rotation.ready().filter(|it| it.observed_generation == rotation.metadata.generation) else {
            lines.show("waiting for the control plane provider".to_owned());
            continue;
        };
        lines.show(match ready.reason.as_str() {
            reason::COMPLETED => format!("The old credentials of {} are refused.", rotation.name_any()),
            reason::ABORTED => format!("{} has only its old credentials.", rotation.name_any()),
            reason::TARGET_REACHED => ready.message.replace("set spec.target to", "run this command again for"),
            _ => ready.message.clone(),
        });
        if ready.reason != reason::IN_PROGRESS {
            return Ok(rotation);
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use serde_json::json;

    use super::*;
    use crate::arguments::{Arguments, Command};

    fn spec_for(arguments: &str, state: Option<(&str, &str)>) -> Result<(i64, Stage)> {
        let words = ["basalt", "rotate", "c"].into_iter().chain(arguments.split_whitespace());
        let Command::Rotate(options) = Arguments::try_parse_from(words)?.command else { unreachable!() };
        let before = state.map(|(stage, step)| {
            let spec = json!({"serial": 3, "credentials": ["ClusterCA"], "target": stage});
            let status = json!({"serial": 3, "stage": stage, "step": step});
            serde_json::from_value(json!({"metadata": {}, "spec": spec, "status": status})).unwrap()
        });
        wanted(before.as_ref(), &options).map(|(spec, _)| (spec.serial, spec.target))
    }

    #[test]
    fn goes_as_far_as_no_user_must_act() {
        for (arguments, state, expected) in [
            ("--credentials etcdca,EncryptionKey", None, (1, Stage::Drop)),
            ("--credentials all", None, (1, Stage::Trust)),
            ("--credentials all --until drop", Some(("Drop", "Done")), (4, Stage::Drop)),
            ("", Some(("Trust", "Publish")), (3, Stage::Trust)),
            ("", Some(("Trust", "Wait")), (3, Stage::Switch)),
            ("--abort", Some(("Switch", "Wait")), (3, Stage::Trust)),
        ] {
            assert_eq!(spec_for(arguments, state).unwrap(), expected, "{arguments}");
        }
        assert!(spec_for("--abort", Some(("Drop", "Done"))).is_err());
        assert!(spec_for("--credentials all", Some(("Trust", "Wait"))).is_err());
    }
}
