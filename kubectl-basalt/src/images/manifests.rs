//! Finds the images that manifests name: those of containers, also in add-ons and static pods, and
//! of load balancers.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, ensure};
use base64::{Engine, engine::general_purpose::STANDARD};
use dcs_api::add_ons;
use serde_json::Value;

use crate::manifest;

/// Returns the objects of a file in YAML or JSON. A list is replaced by its items.
pub fn parse(text: &str) -> Result<Vec<Value>> {
    let mut objects = manifest::documents(text)?;
    objects.retain(|object| object["kind"].is_string());
    Ok(objects)
}

/// Returns the images of objects. An add-on that none of their Clusters selects is left out.
pub fn named_in(objects: &[Value]) -> Result<BTreeSet<String>> {
    let of_kind = |kind: &'static str| objects.iter().filter(move |object| object["kind"] == kind);
    let mut images = BTreeSet::new();
    let mut add_ons = Vec::new();
    for set in of_kind("ClusterResourceSet") {
        let has_clusters = of_kind("Cluster").next().is_some();
        let is_used = !has_clusters || of_kind("Cluster").any(|cluster| selects(set, cluster));
        for resource in set["spec"]["resources"].as_array().into_iter().flatten() {
            let is_resource = |object: &&Value| {
                object["kind"] == resource["kind"]
                    && object["metadata"]["name"] == resource["name"]
                    && object["metadata"]["namespace"] == set["metadata"]["namespace"]
            };
            let found: Vec<_> = objects.iter().filter(is_resource).collect();
            if is_used {
                let name = &set["metadata"]["name"];
                // Secrets are rarely in files, and the provider writes the one with the addresses
                // of MetalLB.
                let is_complete = !found.is_empty() || resource["kind"] == "Secret";
                ensure!(
                    is_complete,
                    "ClusterResourceSet {name} applies {resource}; add the file that has it"
                );
                for object in &found {
                    collect_from_add_on(object, &mut images);
                }
            }
            add_ons.extend(found);
        }
    }
    for object in objects.iter().filter(|object| !add_ons.contains(object)) {
        collect(object, &mut images);
    }
    Ok(images)
}

/// Returns whether a `ClusterResourceSet` can apply to a Cluster. In doubt it does: a missing image
/// is the greater harm.
fn selects(set: &Value, cluster: &Value) -> bool {
    let labels: BTreeMap<String, String> =
        serde_json::from_value(cluster["metadata"]["labels"].clone()).unwrap_or_default();
    add_ons::selects(&set["spec"], &labels).unwrap_or(true)
}

fn collect_from_add_on(object: &Value, images: &mut BTreeSet<String>) {
    collect(object, images);
    if object["kind"] != "Secret" {
        return;
    }
    for bytes in object["data"]
        .as_object()
        .into_iter()
        .flatten()
        .filter_map(|(_, value)| STANDARD.decode(value.as_str()?).ok())
    {
        collect(&String::from_utf8_lossy(&bytes).into(), images);
    }
}

fn collect(value: &Value, images: &mut BTreeSet<String>) {
    match value {
        Value::Array(items) => items.iter().for_each(|item| collect(item, images)),
        Value::Object(fields) => {
            let containers = ["containers", "initContainers"]
                .into_iter()
                .filter_map(|key| value[key].as_array());
            let names = containers.flatten().map(|container| &container["image"]);
            let names = names.chain([
                &value["controlPlaneLoadBalancer"]["image"],
                &value["LOAD_BALANCER_IMAGE"],
                &value["VOLUME_PLUGIN_IMAGE"],
            ]);
            images.extend(
                names
                    .filter_map(Value::as_str)
                    .filter(|name| !name.is_empty())
                    .map(str::to_owned),
            );
            // Annotations and the status can have earlier states of the object.
            for (_, field) in fields
                .iter()
                .filter(|(key, _)| !["metadata", "status"].contains(&key.as_str()))
            {
                collect(field, images);
            }
        }
        // cert-manager starts these pods itself.
        Value::String(text) if text.starts_with("--acme-http01-solver-image=") => {
            images.extend(text.split_once('=').map(|(_, image)| image.to_owned()));
        }
        // A manifest in a ConfigMap, or a static pod in the files of a machine. Other texts have no
        // objects.
        Value::String(text) if text.contains("kind") && text.contains("image") => {
            parse(text)
                .iter()
                .flatten()
                .for_each(|object| collect(object, images));
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn pod(image: &str) -> Value {
        json!({"kind": "Pod", "spec": {"containers": [{"image": image}]}})
    }

    fn add_on(name: &str, kind: &str, manifest: String) -> [Value; 2] {
        let metadata = json!({"name": name});
        let spec = json!({
            "clusterSelector": {"matchLabels": {name: "on"}},
            "resources": [{"kind": kind, "name": name}],
        });
        [
            json!({"kind": "ClusterResourceSet", "metadata": metadata, "spec": spec}),
            json!({"kind": kind, "metadata": metadata, "data": {"manifest": manifest}}),
        ]
    }

    #[test]
    fn finds_the_solver_of_cert_manager() {
        let mut controller = pod("a");
        controller["spec"]["containers"][0]["args"] = json!(["--acme-http01-solver-image=b"]);
        assert_eq!(Vec::from_iter(named_in(&[controller]).unwrap()), ["a", "b"]);
    }

    #[test]
    fn finds_the_images_of_selected_add_ons_only() {
        let helper = json!({"kind": "ConfigMap", "data": {"pod": pod("helper").to_string()}});
        let mut objects =
            vec![json!({"kind": "Cluster", "metadata": {"labels": {"a": "on", "b": "on"}}})];
        objects.extend(add_on(
            "a",
            "ConfigMap",
            format!("{}\n---\n{helper}", pod("a")),
        ));
        objects.extend(add_on("b", "Secret", STANDARD.encode(pod("b").to_string())));
        objects.extend(add_on("c", "ConfigMap", pod("c").to_string()));
        assert_eq!(
            Vec::from_iter(named_in(&objects).unwrap()),
            ["a", "b", "helper"]
        );
        assert!(
            named_in(&objects[1..]).unwrap().contains("c"),
            "without a Cluster, any add-on can be needed"
        );
        assert!(
            named_in(&objects[..2])
                .unwrap_err()
                .to_string()
                .contains("add the file")
        );
    }

    #[test]
    fn reads_an_export_without_its_earlier_states() {
        let mut exported = pod("new");
        exported["metadata"] = json!({"annotations": {"last-applied": pod("old").to_string()}});
        let cluster = json!({
            "kind": "DCSCluster",
            "spec": {"controlPlaneLoadBalancer": {"image": "keepalived"}},
        });
        let text = format!(
            "\u{feff}{}\r\n---\r\n",
            json!({"kind": "List", "items": [exported, cluster]})
        );
        assert_eq!(
            Vec::from_iter(named_in(&parse(&text).unwrap()).unwrap()),
            ["keepalived", "new"]
        );
    }

    #[test]
    fn does_not_quote_an_invalid_file() {
        let error = parse("kind: Secret\npassword: hunter2\n  a: [")
            .unwrap_err()
            .to_string();
        assert!(
            error.contains("line") && !error.contains("hunter2"),
            "{error}"
        );
    }
}
