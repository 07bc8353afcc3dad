//! The cluster templates and the classes render what they rendered in the last release.

use std::fs;

use serde_json::Value;
use xtask::{command::git, paths, releases};

#[test]
fn only_comments_at_the_top_have_changed_since_the_last_release() {
    let checkout = paths::workspace();
    let release = releases::list(&checkout).unwrap().pop().unwrap();
    release.require_commit(&checkout).unwrap();
    let body = |text: &str| -> Vec<String> {
        let lines = text.trim_end().lines();
        let lines = lines.skip_while(|line| line.starts_with('#'));
        lines.map(str::to_owned).collect()
    };
    for name in [
        "cluster-template",
        "cluster-template-persistent-disks",
        "cluster-template-topology",
        "clusterclass-dcs",
    ] {
        let path = format!("infra-dcs/templates/{name}.yaml");
        let released = git(&checkout, &["show", &format!("{}:{path}", release.commit)]).unwrap();
        let current = fs::read_to_string(checkout.join(&path)).unwrap();
        assert!(body(&current) == body(&released), "{path} has changed");
    }
}

/// A scenario with real core compares what the patches render.
#[test]
fn the_class_has_only_gained_optional_variables_and_add_ons() {
    const PATH: &str = "infra-dcs/templates/basalt-v1.yaml";
    let checkout = paths::workspace();
    let release = releases::list(&checkout).unwrap().pop().unwrap();
    let objects = |text: String| -> Vec<Value> { serde_saphyr::from_multiple(&text).unwrap() };
    let released = git(&checkout, &["show", &format!("{}:{PATH}", release.commit)]).unwrap();
    let current = objects(fs::read_to_string(checkout.join(PATH)).unwrap());
    for mut old in objects(released + "\n") {
        let is_same =
            |new: &&Value| new["kind"] == old["kind"] && new["metadata"] == old["metadata"];
        let mut new = current.iter().find(is_same).unwrap().clone();
        if old["kind"] == "ClusterClass" {
            let [before, after] = [&mut old, &mut new].map(|class| {
                class["spec"]["patches"].take();
                class["spec"]["variables"].take()
            });
            assert_eq!(obligations(&after, ""), obligations(&before, ""));
        }
        assert_eq!(new, old);
    }
}

/// Returns what a Cluster must have, and the defaults that core would write into it.
fn obligations(schema: &Value, path: &str) -> Vec<String> {
    match schema {
        Value::Array(variables) => variables
            .iter()
            .flat_map(|variable| obligations(variable, &format!("{path}/{}", variable["name"])))
            .collect(),
        Value::Object(fields) => fields
            .iter()
            .flat_map(|(name, value)| match name.as_str() {
                "default" => vec![format!("{path} = {value}")],
                "required" if *value == true => vec![path.to_owned()],
                _ => obligations(value, &format!("{path}/{name}")),
            })
            .collect(),
        _ => Vec::new(),
    }
}
