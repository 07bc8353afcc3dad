//! What the plugin says about the pods of add-ons.

use dcs_api::add_ons::{ALL, NETWORK_POLICIES};
use kubectl_basalt::{
    add_ons::running::{Selected, State},
    class, manifest,
    object::items,
};
use serde_json::{Value, from_value, json};

#[test]
fn an_add_on_is_installed_only_if_its_pods_run_in_the_selected_version() {
    let waits = |reason| {
        let state = json!({"waiting": {"reason": reason}});
        json!({"containerStatuses": [{"name": "c", "state": state}]})
    };
    let unscheduled =
        json!({"conditions": [{"type": "PodScheduled", "status": "False", "message": "a taint"}]});
    for (image, ready, statuses, state, text) in [
        ("a:5000/b:v2", 2, vec![], State::Installed, "is installed"),
        ("b:v2@sha256:1", 2, vec![], State::Installed, "is installed"),
        ("b:v2.1", 2, vec![], State::NotRunning, "has v2.1, not v2"),
        ("b:v2", 0, vec![], State::NotRunning, "has no pod"),
        (
            "b:v2",
            1,
            vec![unscheduled],
            State::NotRunning,
            "p0: a taint",
        ),
        (
            "b:v2",
            1,
            vec![waits("ContainerCreating")],
            State::Starting,
            "p0",
        ),
        (
            "b:v2",
            0,
            vec![waits("ContainerCreating"), waits("ImagePullBackOff")],
            State::NotRunning,
            "Pod kube-system/p1: ImagePullBackOff",
        ),
    ] {
        let daemon_set = json!({
            "apiVersion": "apps/v1",
            "kind": "DaemonSet",
            "metadata": {"name": "d", "generation": 1},
            "spec": {"template": {"spec": {"containers": [{"image": image}]}}},
            "status": {
                "observedGeneration": 1, "desiredNumberScheduled": 2, "updatedNumberScheduled": 2,
                "numberReady": ready,
            },
        });
        let pod = |(index, status)| {
            let metadata = json!({"name": format!("p{index}")});
            from_value(json!({"metadata": metadata, "status": status})).unwrap()
        };
        let pods: Vec<_> = statuses.into_iter().enumerate().map(pod).collect();
        let selected = Selected {
            add_on: &NETWORK_POLICIES,
            version: Some("v2"),
        };
        let observed = selected.judge(&from_value(daemon_set).unwrap(), &pods);
        assert_eq!(observed.state, state, "{observed}");
        assert!(observed.to_string().contains(text), "{observed}");
    }
}

#[test]
fn the_table_of_add_ons_describes_the_manifests_of_the_class() {
    let objects = manifest::documents(class::MANIFEST).unwrap();
    let of_kind = |kind: &'static str| objects.iter().filter(move |one| one["kind"] == kind);
    for set in of_kind("ClusterResourceSet") {
        let spec = &set["spec"];
        let add_on = ALL.iter().find(|one| one.is_installed_by(spec)).unwrap();
        let version = &spec["clusterSelector"]["matchLabels"][add_on.version_label()];
        let is_listed = |map: &&Value| map["metadata"]["name"] == spec["resources"][0]["name"];
        let files = &of_kind("ConfigMap").find(is_listed).unwrap()["data"];
        let files = files.as_object().unwrap().values();
        let parts: Vec<_> = files
            .flat_map(|text| manifest::documents(text.as_str().unwrap()).unwrap())
            .collect();
        for (kind, name) in [
            ("DaemonSet", add_on.daemon_set),
            ("Deployment", add_on.deployment),
        ] {
            let found = parts.iter().find(|part| part["kind"] == kind);
            assert_eq!(found.is_some(), name.is_some(), "{}", add_on.name);
            let Some((found, name)) = found.zip(name) else {
                continue;
            };
            assert_eq!(found["metadata"]["name"], name);
            assert_eq!(found["metadata"]["namespace"], add_on.namespace);
            assert_eq!(found["spec"]["selector"]["matchLabels"]["k8s-app"], name);
            let pod = &found["spec"]["template"]["spec"];
            let image = pod["containers"][0]["image"].as_str().unwrap();
            assert_eq!(image.rsplit(':').next(), version.as_str());
            if kind == "Deployment" {
                let tolerates = !items(&pod["tolerations"]).is_empty();
                assert_eq!(tolerates, add_on.tolerates_control_plane, "{name}");
            }
        }
    }
}
