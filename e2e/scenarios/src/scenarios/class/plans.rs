//! Makes the changes of `plans.yaml` against real core, and compares the results with their plans.

use std::fs;

use anyhow::{Context, Result, ensure};
use environment::{Environment, cluster::Shape, example, manifests, steps};
use futures::future::join_all;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use xtask::progress::Progress;

use super::file::{self, ClusterFile};
use crate::scenarios::identity;

const CASES: &str = include_str!("plans.yaml");

/// The file describes the fields.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Case {
    variables: Map<String, Value>,
    workers: Map<String, Value>,
    cluster: Map<String, Value>,
    pools: Map<String, Value>,
    shows: Vec<String>,
    refused: Option<String>,
    blocked: Option<String>,
    why: Option<String>,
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

    let results = join_all(
        files
            .iter()
            .enumerate()
            .map(|(index, file)| follow(file, index)),
    )
    .await;
    let errors: Vec<_> = results
        .into_iter()
        .filter_map(Result::err)
        .map(|error| format!("{error:#}"))
        .collect();
    ensure!(errors.is_empty(), "{}", errors.join("\n"));
    file::delete_all(environment, shapes, progress).await?;
    identity::delete_identity(environment, &first.namespace).await
}

/// Creates a cluster, and makes the changes of one document.
async fn follow(file: &ClusterFile<'_>, document: usize) -> Result<()> {
    let mut objects = manifests::documents(&example::read("basic", file.shape)?)?;
    objects[0]["spec"]["clusterNetwork"]["pods"]["cidrBlocks"][0] =
        json!(format!("10.20{document}.0.0/16"));
    fs::write(&file.path, manifests::list(&objects))?;
    file.change().await?;
    let documents = manifests::documents(&example::localize(CASES, file.shape))?;
    for case in documents[document].as_array().context("no cases")? {
        let text = case
            .to_string()
            .replace("NOW", &format!("{:.0}", jiff::Timestamp::now()));
        let case: Case = serde_json::from_str(&text)?;
        case.run(file, &mut objects).await.context(text)?;
    }
    Ok(())
}

impl Case {
    async fn run(&self, file: &ClusterFile<'_>, applied: &mut Vec<Value>) -> Result<()> {
        let edited = self.edit(applied.clone(), file.shape)?;
        fs::write(&file.path, manifests::list(&edited))?;
        if let Some(text) = &self.refused {
            let plan = file.plan(2).await?;
            ensure!(
                plan["blockers"].to_string().contains(text),
                "the plan is {plan}"
            );
            file.expect("apply --filename FILE", 1).await?;
        } else if let Some(obstacle) = &self.blocked {
            let plan = file.plan(1).await?;
            ensure!(
                plan["blockers"][0]["obstacle"] == *obstacle,
                "the plan is {plan}"
            );
            if let Some(text) = &self.why {
                let why = file.apply(1).await?;
                ensure!(why.contains(text), "{why}");
                fs::write(&file.path, manifests::list(applied))?;
                file.apply(0).await?;
            }
        } else {
            file.change().await?;
            let kinds = "dcsclusters,dcsmachinetemplates,kubeadmcontrolplanes,kubeadmconfigs";
            let selector = format!("cluster.x-k8s.io/cluster-name={}", file.shape.name);
            let get =
                format!("get {kinds} --selector {selector} --output jsonpath={{.items[*].spec}}");
            let specs = file.expect(&get, 0).await?;
            for text in &self.shows {
                ensure!(specs.contains(text), "no spec contains {text}");
            }
            *applied = edited;
        }
        Ok(())
    }

    fn edit(&self, mut objects: Vec<Value>, shape: &Shape) -> Result<Vec<Value>> {
        json_patch::merge(&mut objects[0], &json!(self.cluster));
        let topology = &mut objects[0]["spec"]["topology"];
        for (name, value) in &self.variables {
            let patch = json!((!value.is_null()).then(|| json!({"value": value})));
            merge_item(&mut topology["variables"], name, &patch)?;
        }
        for (name, patch) in &self.workers {
            merge_item(&mut topology["workers"]["machineDeployments"], name, patch)?;
        }
        for (name, entries) in &self.pools {
            let mut pool = objects[1].clone();
            pool["metadata"]["name"] = json!(format!("{}-{name}", shape.name));
            pool["spec"]["pool"] = entries.clone();
            objects.push(pool);
        }
        Ok(objects)
    }
}

/// Applies a merge patch to the item with a name, which is added or removed if necessary.
fn merge_item(list: &mut Value, name: &str, patch: &Value) -> Result<()> {
    let items = list.as_array_mut().context("not a list")?;
    let position = items.iter().position(|item| item["name"] == name);
    let mut item =
        position.map_or_else(|| json!({"name": name}), |position| items.remove(position));
    json_patch::merge(&mut item, patch);
    items.extend((!item.is_null()).then_some(item));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_variable_is_changed_in_a_case() {
        let class = fs::read_to_string(
            xtask::paths::workspace().join("infra-dcs/templates/basalt-v1.yaml"),
        )
        .unwrap();
        let objects = manifests::documents(&class).unwrap();
        let class = objects
            .iter()
            .find(|object| object["kind"] == "ClusterClass")
            .unwrap();
        let documents: Vec<Vec<Case>> = serde_saphyr::from_multiple(CASES).unwrap();
        for variable in class["spec"]["variables"].as_array().unwrap() {
            let name = variable["name"].as_str().unwrap();
            let is_fixed = variable.to_string().contains("self == oldSelf");
            // Beside another variable, its own effect on machines would not show.
            let is_tested = documents.iter().flatten().any(|case| {
                case.variables.keys().eq([name])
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
