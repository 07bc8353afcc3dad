//! The command `rotate`: prints the plan, changes the `CredentialRotation` of a cluster, and shows
//! its progress.

use std::{
    fmt::Write,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, anyhow, bail, ensure};
use cluster_api::v1beta2::Machine;
use kube::{
    Api, ResourceExt,
    api::{DeleteParams, Patch, PatchParams, PostParams},
};
use kubectl_basalt::access::{
    outage,
    read::Target,
    terminal::{Lines, confirms},
};
use operations::{
    CredentialRotation,
    rotation::{Credential, CredentialRotationSpec, Stage, Step, reason},
};

use crate::{arguments::Rotate, backup::POLL, own_cluster};

/// Time in which the provider looks at an obstacle again.
const RECHECK: Duration = Duration::from_secs(25);
/// Time after which the command gives up if it cannot read the rotation.
const UNREADABLE: Duration = Duration::from_secs(300);

pub async fn run(target: &Target, options: &Rotate) -> Result<u8> {
    let name = &options.cluster;
    let client = &target.client;
    let namespace = &target.namespace;
    let machines = own_cluster::machines(target, name).await?;
    ensure!(
        !machines.is_empty(),
        "namespace {namespace} has no Machines of a Cluster {name}"
    );
    let api = Api::<CredentialRotation>::namespaced(client.clone(), namespace);
    let before = api
        .get_opt(name)
        .await
        .context("cannot read the CredentialRotation")?;
    let (mut spec, first) = wanted(before.as_ref(), options)?;
    if let Some(stage) = last_stage_with_same_login(&spec, first)
        && own_cluster::has_any(target, &machines).await?
    {
        println!(
            "Cluster {name} manages itself, and your login may fail after {stage:?}, so this \
             command stops there. Then get a new one with `basalt-install up`, or write \
             `clusterctl get kubeconfig {name}` to a new file, and continue with that."
        );
        spec.target = stage;
    }
    let is_changed = before.as_ref().is_none_or(|before| before.spec != spec);
    if is_changed || options.dry_run {
        let control_plane = machines
            .iter()
            .filter(|machine| machine.is_control_plane())
            .count();
        print!(
            "{}",
            plan(&spec, first, control_plane, machines.len() - control_plane)?
        );
        if options.dry_run || !(options.yes || confirms(name).await?) {
            println!("Nothing was changed.");
            return Ok(u8::from(!options.dry_run));
        }
        write(&api, name, &spec).await?;
    }
    let starts = before
        .as_ref()
        .and_then(CredentialRotation::running_stage)
        .is_none();
    let rotate = async {
        let Followed { stopped, has_run } = follow(&api, name, is_changed).await?;
        let current = if starts && !has_run {
            own_cluster::machines(target, name).await?
        } else {
            return Ok(stopped);
        };
        let Some(used) = used_serial(&stopped, &machines, &current) else {
            return Ok(stopped);
        };
        spec.serial = used + 1;
        write(&api, name, &spec).await?;
        anyhow::Ok(follow(&api, name, true).await?.stopped)
    };
    let stopped = tokio::select! {
        stopped = rotate => stopped?,
        _ = tokio::signal::ctrl_c() => {
            println!(
                "The rotation continues. To return to the old credentials: \
                 kubectl basalt rotate {name} --abort"
            );
            return Ok(2);
        }
    };
    println!("{}", result(&stopped));
    let is_ready = stopped.ready().is_some_and(|ready| {
        ready.status == "True" && (ready.reason != reason::ABORTED || spec.abort == Some(true))
    });
    let status = stopped.status.unwrap_or_default();
    if is_ready {
        status.evidence.iter().for_each(|line| println!("  {line}"));
    } else if status.serial < Some(spec.serial) {
        withdraw(&api, name, before.as_ref()).await?;
        println!("Nothing was changed.");
    }
    Ok(u8::from(!is_ready))
}

/// Returns the stage after which a client of the cluster needs a new login, if the rotation would
/// pass it.
fn last_stage_with_same_login(spec: &CredentialRotationSpec, first: Stage) -> Option<Stage> {
    let logins = [
        (Credential::ClusterCA, Stage::Trust),
        (Credential::ClusterCA, Stage::Switch),
        (Credential::ServiceAccountKey, Stage::Switch),
    ];
    let ending = logins.into_iter().find(|(credential, stage)| {
        spec.credentials.contains(credential) && (first..spec.target).contains(stage)
    });
    ending.map(|(_, stage)| stage)
}

/// Returns the serial of an earlier rotation that the provider answers with, because its object was
/// deleted and only its record remains. A new one would have replaced every control plane Machine.
fn used_serial(
    rotation: &CredentialRotation,
    before: &[Machine],
    after: &[Machine],
) -> Option<i64> {
    let remains = |old: &Machine| {
        old.is_control_plane()
            && after
                .iter()
                .any(|machine| machine.uid() == old.uid() && !machine.is_deleting())
    };
    let ended = rotation
        .status
        .as_ref()
        .filter(|status| status.step == Some(Step::Done))?;
    ended
        .serial
        .filter(|serial| *serial >= rotation.spec.serial && before.iter().any(remains))
}

async fn write(
    api: &Api<CredentialRotation>,
    name: &str,
    spec: &CredentialRotationSpec,
) -> Result<()> {
    let patch = serde_json::json!({
        "spec": {
            "serial": spec.serial,
            "credentials": spec.credentials,
            "target": spec.target,
            "abort": spec.abort,
        },
    });
    let patch = Patch::Merge(patch);
    let rotation = CredentialRotation::new(name, spec.clone());
    let write = async || match api.patch(name, &PatchParams::default(), &patch).await {
        Err(kube::Error::Api(status)) if status.code == 404 => {
            api.create(&PostParams::default(), &rotation).await
        }
        patched => patched,
    };
    outage::retry(write).await.map(drop).context(
        "cannot write the CredentialRotation; it needs the control plane provider of this release",
    )
}

/// Undoes the request for a refused rotation, which would start by itself when its obstacle ends.
async fn withdraw(
    api: &Api<CredentialRotation>,
    name: &str,
    before: Option<&CredentialRotation>,
) -> Result<()> {
    let undo = async {
        if let Some(before) = before {
            return write(api, name, &before.spec).await;
        }
        let parameters = DeleteParams::default();
        match outage::retry(|| api.delete(name, &parameters)).await {
            // An attempt that failed may have deleted it.
            Err(kube::Error::Api(status)) if status.code == 404 => Ok(()),
            deleted => Ok(deleted.map(drop)?),
        }
    };
    let undone = tokio::select! {
        undone = undo => undone,
        _ = tokio::signal::ctrl_c() => Err(anyhow!("interrupted")),
    };
    undone.with_context(|| {
        format!(
            "the rotation is still requested, and starts when its obstacle ends; to prevent that, \
             delete CredentialRotation {name} in the namespace of the cluster"
        )
    })
}

/// Returns the spec, and the first stage that is not complete.
fn wanted(
    before: Option<&CredentialRotation>,
    options: &Rotate,
) -> Result<(CredentialRotationSpec, Stage)> {
    let is_named = |credential: &Credential| {
        options.credentials.iter().any(|name| {
            ["all", &credential.to_string()]
                .iter()
                .any(|accepted| name.eq_ignore_ascii_case(accepted))
        })
    };
    let credentials = Credential::ALL.into_iter().filter(is_named).collect();
    let status = before
        .and_then(|rotation| rotation.status.clone())
        .unwrap_or_default();
    let is_running = status.step.is_some_and(|step| step != Step::Done);
    let (mut spec, first) = match before {
        Some(running) if is_running => {
            let spec = &running.spec;
            let stage = status.stage.unwrap_or(Stage::Trust);
            ensure!(
                options.credentials.is_empty() || credentials == spec.credentials,
                "a rotation of other credentials runs; omit --credentials to continue it, or \
                     use --abort"
            );
            let first = match stage.next() {
                Some(next) if status.step == Some(Step::Wait) => next,
                _ => stage,
            };
            (spec.clone(), first)
        }
        _ if options.credentials.is_empty() => {
            bail!("no rotation runs; start one with --credentials")
        }
        _ => {
            let requested = before.map(|rotation| rotation.spec.serial);
            let serial = status.serial.max(requested).unwrap_or(0) + 1;
            let spec = CredentialRotationSpec {
                serial,
                credentials,
                target: Stage::Trust,
                abort: None,
            };
            (spec, Stage::Trust)
        }
    };
    let aborts = options.abort && spec.abort != Some(true);
    let first = if aborts { Stage::Trust } else { first };
    let named = |stage: &Stage| {
        options
            .until
            .iter()
            .any(|name| name.eq_ignore_ascii_case(&format!("{stage:?}")))
    };
    let needs_user = |stage: &Stage| *stage >= first && !stage.duties(&spec.credentials).is_empty();
    let default = Stage::ALL
        .into_iter()
        .find(needs_user)
        .unwrap_or(Stage::Drop);
    spec.target = Stage::ALL.into_iter().find(named).unwrap_or(if aborts {
        default
    } else {
        default.max(spec.target)
    });
    spec.abort = spec
        .abort
        .filter(|abort| *abort)
        .or(options.abort.then_some(true));
    Ok((spec, first))
}

fn plan(
    spec: &CredentialRotationSpec,
    first: Stage,
    control_plane: usize,
    workers: usize,
) -> Result<String> {
    let names: Vec<_> = spec
        .credentials
        .iter()
        .rev()
        .map(ToString::to_string)
        .collect();
    let what = if spec.abort == Some(true) {
        "Return, through at most these stages, to the old"
    } else {
        "Rotation of"
    };
    let mut text = format!("{what} {}\n", names.join(", "));
    for stage in Stage::ALL.into_iter().filter(|stage| *stage >= first) {
        let name = format!("{stage:?}").to_uppercase();
        write!(
            text,
            "  {name:<7} replaces the control plane machines ({control_plane})"
        )?;
        if stage.replaces_workers(&spec.credentials) {
            write!(text, " and the workers ({workers}), and restarts all pods")?;
        }
        writeln!(
            text,
            "{}",
            if stage == Stage::Drop {
                "; what is not renewed stops working"
            } else {
                ""
            }
        )?;
        for duty in stage.duties(&spec.credentials) {
            writeln!(text, "  YOU     {duty}")?;
        }
        if stage == spec.target.max(first) && stage != Stage::Drop {
            writeln!(text, "  WAITS   until you run the command again")?;
        }
    }
    Ok(text)
}

/// The end of [`follow`].
struct Followed {
    /// The rotation at its target, or where it needs a person.
    stopped: CredentialRotation,
    /// Whether the rotation was seen running.
    has_run: bool,
}

/// Shows the progress until the rotation is at its target, or needs a person.
/// `is_changed` is whether this command has written the spec, so that each
/// answer to it is new.
async fn follow(api: &Api<CredentialRotation>, name: &str, is_changed: bool) -> Result<Followed> {
    let mut lines = Lines::start();
    let started = Instant::now();
    let mut last_read = started;
    let mut has_run = false;
    loop {
        tokio::time::sleep(POLL).await;
        let rotation = match api.get_opt(name).await {
            Ok(found) => {
                found.context("the CredentialRotation was deleted, which holds the rotation")?
            }
            Err(error) => {
                ensure!(
                    last_read.elapsed() < UNREADABLE,
                    "cannot read the CredentialRotation, which continues: {error}"
                );
                lines.show(format!("cannot read the CredentialRotation: {error}"));
                continue;
            }
        };
        last_read = Instant::now();
        has_run |= rotation.running_stage().is_some();
        match wait(&rotation, is_changed || started.elapsed() >= RECHECK) {
            Some(line) => lines.show(line.to_owned()),
            None => {
                return Ok(Followed {
                    stopped: rotation,
                    has_run,
                });
            }
        }
    }
}

/// Returns what the command waits for. An obstacle that is not fresh may have been removed a moment
/// ago.
fn wait(rotation: &CredentialRotation, is_fresh: bool) -> Option<&str> {
    match rotation
        .ready()
        .filter(|ready| ready.observed_generation == rotation.metadata.generation)
    {
        None => Some("waiting for the control plane provider"),
        Some(ready) if ready.reason == reason::IN_PROGRESS => Some(&ready.message),
        Some(ready) => (ready.status != "True" && !is_fresh)
            .then_some("waiting for the provider to check its obstacle again"),
    }
}

fn result(rotation: &CredentialRotation) -> String {
    let Some(ready) = rotation.ready() else {
        return String::new();
    };
    match (ready.reason.as_str(), rotation.running_stage()) {
        (reason::COMPLETED, _) => format!(
            "The old credentials of {} are refused.",
            rotation.name_any()
        ),
        (reason::ABORTED, _) => format!("{} has only its old credentials.", rotation.name_any()),
        (reason::TARGET_REACHED, Some(stage)) => {
            let duties: String = stage
                .duties(&rotation.spec.credentials)
                .iter()
                .map(|duty| format!("{duty}; "))
                .collect();
            let next = stage.next().unwrap_or(stage);
            format!(
                "{stage:?}: The stage is complete. To continue, {duties}run this command again \
                 for {next:?}"
            )
        }
        _ => ready.message.clone(),
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use serde_json::json;

    use super::*;
    use crate::arguments::{Arguments, Command};

    fn spec_for(arguments: &str, state: Option<(&str, &str)>) -> Result<(i64, Stage)> {
        let words = ["basalt", "rotate", "c"]
            .into_iter()
            .chain(arguments.split_whitespace());
        let Command::Rotate(options) = Arguments::try_parse_from(words)?.command else {
            unreachable!()
        };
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
            (
                "--credentials all --until drop",
                Some(("Drop", "Done")),
                (4, Stage::Drop),
            ),
            ("", Some(("Trust", "Publish")), (3, Stage::Trust)),
            ("", Some(("Trust", "Wait")), (3, Stage::Switch)),
            ("--abort", Some(("Switch", "Wait")), (3, Stage::Trust)),
        ] {
            assert_eq!(spec_for(arguments, state).unwrap(), expected, "{arguments}");
        }
        assert!(spec_for("--abort", Some(("Drop", "Done"))).is_err());
        assert!(spec_for("--credentials all", Some(("Trust", "Wait"))).is_err());
    }

    fn ended(status: &str, reason: &str) -> CredentialRotation {
        let ready = json!({
            "type": "Ready",
            "status": status,
            "reason": reason,
            "message": "",
            "lastTransitionTime": "2027-01-31T03:00:00Z",
        });
        let spec = json!({"serial": 1, "credentials": ["ClusterCA"], "target": "Drop"});
        let status = json!({"serial": 3, "stage": "Drop", "step": "Done", "conditions": [ready]});
        serde_json::from_value(json!({"metadata": {}, "spec": spec, "status": status})).unwrap()
    }

    #[test]
    fn takes_no_earlier_rotation_for_its_own() {
        let mut machines = [Machine::new("m", Default::default())];
        machines[0]
            .labels_mut()
            .insert(cluster_api::labels::CONTROL_PLANE.to_owned(), String::new());
        for answer in [
            ended("True", reason::COMPLETED),
            ended("False", reason::BLOCKED),
        ] {
            assert_eq!(used_serial(&answer, &machines, &machines), Some(3));
            assert_eq!(used_serial(&answer, &machines, &[]), None);
        }
    }

    /// Returns an API that answers each request with the next error.
    fn failing_with(codes: &'static [u16]) -> Api<CredentialRotation> {
        let mut codes = codes.iter();
        let service = tower::service_fn(move |_| {
            let response = http::Response::builder().status(*codes.next().unwrap());
            std::future::ready(response.body(kube::client::Body::empty()))
        });
        Api::default_namespaced(kube::Client::new(service, "default"))
    }

    #[tokio::test(start_paused = true)]
    async fn withdraws_a_refused_rotation_despite_an_outage() {
        let api = failing_with(&[503, 404]);
        withdraw(&api, "c", None).await.unwrap();
    }

    #[tokio::test]
    async fn warns_of_a_refused_rotation_that_remains() {
        let api = failing_with(&[403]);
        let error = withdraw(&api, "c", None).await.unwrap_err();
        assert!(error.to_string().contains("is still requested"));
    }

    #[test]
    fn repeats_only_a_fresh_refusal() {
        assert!(wait(&ended("False", reason::BLOCKED), false).is_some());
        assert!(wait(&ended("False", reason::BLOCKED), true).is_none());
    }

    #[test]
    fn stops_where_the_user_of_the_own_cluster_needs_a_new_login() {
        let mut spec = ended("True", reason::COMPLETED).spec;
        assert_eq!(
            Stage::ALL.map(|first| last_stage_with_same_login(&spec, first)),
            [Some(Stage::Trust), Some(Stage::Switch), None]
        );
        spec.credentials = [Credential::EtcdCA].into();
        assert_eq!(last_stage_with_same_login(&spec, Stage::Trust), None);
    }
}
