//! Makes the changes of `plans.yaml` against real core, and compares the results with their plans.

use std::{fs, time::Duration};

use anyhow::{Context, Result, ensure};
use environment::{
    Environment, cluster::Shape, example, kubectl::Kubectl, manifests, process, steps, versions,
    wait,
};
use serde::Deserialize;
use serde_json::{Value, json};
use xtask::{
    command::git,
    paths,
    progress::Progress,
    releases,
    repository::{self, CLASS_FILE},
};

use super::{
    content,
    edit::Edit,
    file::{self, ClusterFile, all},
};
use crate::scenarios::{identity, manual};

const CASES: &str = include_str!("plans.yaml");
const RUNBOOK: &str = "Upgrade that cannot start";
const TIMEOUT: Duration = Duration::from_secs(60);

/// The file describes the fields.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct Case {
    #[serde(flatten)]
    edit: Edit,
    shows: Vec<String>,
    server_side_first: bool,
    warned: Option<String>,
    surprise: Option<String>,
    refused: Option<String>,
    blocked: Option<String>,
    why: Option<String>,
    unknown: Option<String>,
}

pub async fn run(
    environment: &mut Environment,
    shapes: &[Shape],
    progress: &Progress,
) -> Result<()> {
    let mut files = Vec::new();
    for shape in shapes {
        files.push(ClusterFile::new(environment, shape, progress).await?);
    }
    let first = &shapes[0];
    let mut logins = example::prerequisites(first)?;
    logins.retain(|object| object["kind"] == "Secret");
    logins[0]["metadata"]["name"] = json!("other-login");
    logins[0]["stringData"]["auth"] = json!("YTpi");
    logins.push(logins[0].clone());
    identity::move_to_identity(&mut logins, &first.namespace)?;
    logins[0]["spec"]["limits"] = json!({"maxCPUs": 16, "total": {"vms": 3}});
    steps::apply_as_user(environment, &logins).await?;

    // The clusters begin with the class of the last release.
    let namespace = &first.namespace;
    apply_class(environment, first, &released_class()?).await?;
    let mut applied = all(files.iter().enumerate().map(create_and_follow)).await?;
    let before = derived_objects(&files[0]).await?;
    apply_class(environment, first, &repository::class()?).await?;
    for file in &files {
        file.apply(0).await?;
    }
    let after = derived_objects(&files[0]).await?;
    ensure!(before == after, "the new class makes {after} of {before}");

    let later = files.iter().zip(&mut applied).zip(files.len()..);
    all(later.map(|((file, objects), document)| follow(file, objects, document))).await?;
    fixed_variables(&files[0], &applied[0]).await?;
    switches_add_on(&files[0], &applied[0]).await?;
    finds_outdated_copies(&files[1]).await?;
    names_conflict(&files[0]).await?;
    give_up_upgrade(&files[1], &applied[1]).await?;
    file::delete_all(environment, shapes, progress).await?;
    identity::delete_identity(environment, namespace).await
}

fn released_class() -> Result<String> {
    let checkout = paths::workspace();
    let release = releases::list(&checkout)?.pop().context("no release")?;
    let file = format!("{}:infra-dcs/templates/{CLASS_FILE}", release.commit);
    Ok(git(&checkout, &["show", &file])? + "\n")
}

/// Returns when core has read the class.
async fn apply_class(environment: &Environment, shape: &Shape, text: &str) -> Result<()> {
    steps::apply_as_user(environment, &example::in_namespace(text, shape)?).await?;
    wait::until_ok(TIMEOUT, async || {
        let mut get = environment.management.kubectl();
        get.args(["get", "clusterclass", "basalt-v1", "--output=json"]);
        let class = process::output(get.args(["--namespace", &shape.namespace]), None).await?;
        let class: Value = class.parse()?;
        let is_read = class["status"]["observedGeneration"] == class["metadata"]["generation"];
        ensure!(is_read, "core has not read the class");
        Ok(())
    })
    .await
}

/// Returns the names and generations of what core derives from the Clusters of the namespace.
async fn derived_objects(file: &ClusterFile<'_>) -> Result<String> {
    let kinds = "dcsclusters,dcsmachinetemplates,kubeadmcontrolplanes,kubeadmconfigtemplates,\
                 machinedeployments,machinehealthchecks,machines";
    let columns = "custom-columns=:metadata.name,:metadata.generation";
    file.expect(&format!("get {kinds} --output {columns}"), 0)
        .await
}

/// Creates a cluster, makes the changes of its first document, and returns its objects.
async fn create_and_follow((index, file): (usize, &ClusterFile<'_>)) -> Result<Vec<Value>> {
    let mut objects = manifests::documents(&example::read("basic", file.shape)?)?;
    objects[0]["spec"]["clusterNetwork"]["pods"]["cidrBlocks"][0] =
        json!(format!("10.20{index}.0.0/16"));
    file.write(&objects)?;
    file.change().await?;
    follow(file, &mut objects, index).await?;
    Ok(objects)
}

/// Makes the changes of one document.
async fn follow(file: &ClusterFile<'_>, objects: &mut Vec<Value>, document: usize) -> Result<()> {
    let documents = manifests::documents(&example::localize(CASES, file.shape))?;
    for case in documents[document].as_array().context("no cases")? {
        let text = case
            .to_string()
            .replace("NOW", &format!("{:.0}", jiff::Timestamp::now()));
        let case: Case = serde_json::from_str(&text)?;
        case.run(file, objects).await.context(text)?;
    }
    file.write(objects)
}

/// Creates a copy of a Cluster with the variables that cannot be changed. It has no pools, and so
/// gets no VM.
async fn fixed_variables(file: &ClusterFile<'_>, applied: &[Value]) -> Result<()> {
    let edit = Edit::deserialize(json!({
        "cluster": {"metadata": {"name": "copy"}},
        "variables": {"kubeProxy": false, "controlPlaneEndpoint": {"interface": "eth1"}},
    }))?;
    let cluster = edit.apply(applied, file.shape)?.remove(0);
    fs::write(file.environment.dir.join("copy.json"), cluster.to_string())?;
    let warnings = file.expect("apply --filename copy.json", 0).await?;
    for expected in [
        "variables[kubeProxy].value: the add-on flannel",
        "variables[controlPlaneEndpoint].value.host",
    ] {
        ensure!(warnings.contains(expected), "{warnings}");
    }
    let get = "get dcscluster/copy kubeadmcontrolplane/copy-control-plane --output \
               jsonpath={..interface}{..skipPhases}";
    let found = wait::until_ok(TIMEOUT, async || file.expect(get, 0).await).await?;
    ensure!(found == r#"eth1["addon/kube-proxy"]"#, "{found}");
    let again = file.kubectl("basalt new copy").await?.output;
    ensure!(again.contains("copy exists; edit its file"), "{again}");
    file.expect("delete cluster copy", 0).await.map(drop)
}

/// Selects a later version of an add-on and the earlier one again. Then removes the add-on as the
/// manual says, and selects it once more.
async fn switches_add_on(file: &ClusterFile<'_>, applied: &[Value]) -> Result<()> {
    const LABEL: &str = "infrastructure.cluster.x-k8s.io/network-policies";
    const DAEMON_SET: &str = "daemonset/kube-network-policies --namespace kube-system";
    let workload = Kubectl::new(file.environment, file.shape).await?;
    let earlier = Some("v0.8.0");
    for version in [earlier, Some("v1.1.1"), earlier, None, earlier] {
        let labels = json!({LABEL: version.map(|_| "true"), format!("{LABEL}-version"): version});
        let edit = Edit::deserialize(json!({"cluster": {"metadata": {"labels": labels}}}))?;
        file.write(&edit.apply(applied, file.shape)?)?;
        file.change().await?;
        let Some(version) = version else {
            workload.line(&format!("delete {DAEMON_SET}")).await?;
            continue;
        };
        let running = workload
            .line(&format!("get {DAEMON_SET} --output json"))
            .await?;
        ensure!(running.contains(&format!(":{version}")), "{running}");
    }
    workload.line(&format!("delete {DAEMON_SET}")).await?;
    let describe = format!("basalt describe cluster {}", file.shape.name);
    let described = file.expect(&describe, 0).await?;
    ensure!(
        described.contains("NetworkPolicies NOT CONFIRMED")
            && described.contains("DaemonSet/kube-network-policies does not exist"),
        "{described}"
    );
    Ok(())
}

/// Changes a Secret that the nodes of a cluster have got as a file.
async fn finds_outdated_copies(file: &ClusterFile<'_>) -> Result<()> {
    const FINDING: &str = "got an outdated copy of the key auth of Secret other-login";
    let diagnose = async || anyhow::Ok(file.kubectl("basalt doctor --secrets").await?.output);
    let before = diagnose().await?;
    ensure!(before.contains("OK    secrets"), "{before}");
    let patch = r#"patch secret other-login --patch {"stringData":{"auth":"YTpj"}}"#;
    file.expect(patch, 0).await?;
    let after = diagnose().await?;
    ensure!(after.matches(FINDING).count() == 2, "{after}");
    Ok(())
}

/// Another manager changes a field of a file that is applied on the server.
async fn names_conflict(file: &ClusterFile<'_>) -> Result<()> {
    let apply = "apply --server-side --filename FILE";
    file.expect(&format!("{apply} --force-conflicts"), 0)
        .await?;
    let change = format!("label --overwrite cluster {} owner=other", file.shape.name);
    file.expect(&change, 0).await?;
    let plan = file.plan(1).await?;
    ensure!(
        plan["warnings"]
            .to_string()
            .contains("add --force-conflicts"),
        "the plan is {plan}"
    );
    file.expect(apply, 1).await.map(drop)
}

/// Starts an upgrade with a VM template that was never built, and follows the runbook.
async fn give_up_upgrade(file: &ClusterFile<'_>, applied: &[Value]) -> Result<()> {
    let next = versions::pinned()?;
    let edit = Edit::deserialize(json!({
        "cluster": {"spec": {"topology": {"version": next}}},
        "variables": {"versions": [{"kubernetes": next, "vmTemplate": "never-built"}]},
    }))?;
    let edited = edit.apply(applied, file.shape)?;
    file.write(&edited)?;
    let why = file.apply(1).await?;
    ensure!(why.contains(RUNBOOK), "{why}");

    file.write(applied)?;
    let page = manual::read("docs/runbooks.md")?;
    let (_, section) = page
        .split_once(&format!("## {RUNBOOK}"))
        .context("no runbook")?;
    let (_, commands) = manual::blocks(section).next().context("no commands")?;
    for command in commands.lines() {
        let command = command.replace("NAME", &file.shape.name).replace('\'', "");
        let output = file
            .expect(command.trim_start_matches("kubectl "), 0)
            .await?;
        file.progress.line(output);
    }
    file.plan(0).await.map(drop)
}

impl Case {
    async fn run(&self, file: &ClusterFile<'_>, applied: &mut Vec<Value>) -> Result<()> {
        if self.server_side_first {
            file.write(applied)?;
            file.expect("apply --server-side --force-conflicts --filename FILE", 0)
                .await?;
        }
        let edited = self.edit.apply(applied, file.shape)?;
        file.write(&edited)?;
        if let Some(text) = &self.refused {
            let plan = file.plan(2).await?;
            ensure!(
                plan["blockers"].to_string().contains(text),
                "the plan is {plan}"
            );
            file.expect("apply --filename FILE", 1).await?;
        } else if let Some(text) = &self.warned {
            let plan = file.plan(1).await?;
            let doubts = json!([plan["warnings"], plan["blockers"]]);
            ensure!(doubts.to_string().contains(text), "the plan is {plan}");
            let output = file
                .expect("apply --dry-run=server --filename FILE", 0)
                .await?;
            ensure!(output.contains(text), "kubectl prints {output}");
        } else if let Some(obstacle) = &self.blocked {
            let plan = file.plan(1).await?;
            ensure!(
                plan["blockers"][0]["obstacle"] == *obstacle,
                "the plan is {plan}"
            );
            if let Some(text) = &self.why {
                let why = file.apply(1).await?;
                ensure!(why.contains(text), "{why}");
                file.write(applied)?;
                file.apply(0).await?;
            }
        } else {
            let plan = file.change_despite(self.unknown.as_deref()).await?;
            let is_warned = |text: &String| plan["warnings"].to_string().contains(text);
            ensure!(self.surprise.iter().all(is_warned), "the plan is {plan}");
            let kinds = "dcsclusters,dcsmachinetemplates,kubeadmcontrolplanes,kubeadmconfigs";
            let selector = format!("cluster.x-k8s.io/cluster-name={}", file.shape.name);
            let get =
                format!("get {kinds} --selector {selector} --output jsonpath={{.items[*].spec}}");
            let specs = file.expect(&get, 0).await?;
            for text in &self.shows {
                ensure!(specs.contains(text), "no spec contains {text}");
            }
            content::check(file, &file.state().await?, &edited).await?;
            *applied = edited;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_variable_is_changed_in_a_case() {
        let class = repository::class().unwrap();
        let objects = manifests::documents(&class).unwrap();
        let class = objects
            .iter()
            .find(|object| object["kind"] == "ClusterClass")
            .unwrap();
        let documents: Vec<Vec<Case>> = serde_saphyr::from_multiple(CASES).unwrap();
        for variable in class["spec"]["variables"].as_array().unwrap() {
            let name = variable["name"].as_str().unwrap();
            let is_fixed = variable.to_string().contains("cannot be changed");
            // Beside another variable, its own effect on machines would not show.
            let is_tested = documents.iter().flatten().any(|case| {
                case.edit.variables.keys().eq([name])
                    && if is_fixed {
                        case.refused.is_some()
                    } else {
                        !case.shows.is_empty()
                    }
            });
            assert!(
                is_tested,
                "plans.yaml needs a case that changes only {name}, with `shows`"
            );
        }
    }
}
