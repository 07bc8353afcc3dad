//! `doctor --secrets`.

use std::{collections::BTreeSet, fs, path::Path};

use k8s_openapi::ByteString;
use kube::ResourceExt;
use kubeadm::copies::{ANNOTATION, Copies};
use kubectl_basalt::{
    cluster::MACHINE_RECORD,
    doctor::{
        Level,
        secrets::{Part, Stored, to_read},
    },
    manifest,
    object::items,
};
use operations::SECRET_FIELDS;
use serde_json::{Value, json};

use crate::doctor::{facts, objects, problems_with};

fn object(kind: &str, spec: &Value) -> Value {
    let metadata = json!({"name": "c", "namespace": "n"});
    json!({"apiVersion": "a/v1", "kind": kind, "metadata": metadata, "spec": spec})
}

fn add_fields(schema: &Value, found: &mut BTreeSet<String>) {
    let schema = schema.get("items").unwrap_or(schema);
    for (name, field) in schema["properties"].as_object().into_iter().flatten() {
        if name.to_lowercase().contains("secret") || name.ends_with("ConfigRef") {
            found.insert(name.clone());
        }
        add_fields(field, found);
    }
}

#[test]
fn knows_each_field_that_names_a_secret() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let mut found = BTreeSet::new();
    for part in [
        "backup",
        "bootstrap-kubeadm",
        "controlplane-kubeadm",
        "infra-dcs",
    ] {
        for file in fs::read_dir(root.join(part).join("config/crd/bases")).unwrap() {
            let text = fs::read_to_string(file.unwrap().path()).unwrap();
            let definition = manifest::documents(&text).unwrap().remove(0);
            for version in items(&definition["spec"]["versions"]) {
                let schema = &version["schema"]["openAPIV3Schema"];
                add_fields(&schema["properties"]["spec"], &mut found);
            }
        }
    }
    // A backup cannot contain its own key, and static pods cannot use Secrets.
    let not_stored = ["keySecretName", "secretKeyRef"];
    let known = SECRET_FIELDS.into_iter().chain(not_stored);
    assert_eq!(found, known.map(str::to_owned).collect());
}

#[test]
fn reads_each_secret_of_a_cluster_and_only_the_values_that_nodes_get() {
    let objects = objects(|all| {
        all[0]["status"] = json!({});
        all[1]["spec"]["identityRef"]["name"] = json!("team");
        all[2]["spec"]["kubeadmConfigSpec"] = json!({
            "files": [{"contentFrom": {"secret": {"name": "file", "key": "k"}}}],
            "users": [{"passwdFrom": {"secret": {"name": "password", "key": "k"}}}],
        });
        let record = json!({"media": {"encryption": {"keys": ["a"]}}});
        all[4]["metadata"]["annotations"][MACHINE_RECORD] = record.to_string().into();
        let backup =
            json!({"clusterName": "c", "keySecretName": "key", "s3": {"secretName": "s3"}});
        all.push(object("EtcdBackup", &backup));
        let set = json!({
            "clusterSelector": {"matchLabels": {"cluster.x-k8s.io/cluster-name": "c"}},
            "resources": [{"kind": "Secret", "name": "set"}, {"kind": "ConfigMap", "name": "map"}],
        });
        all.push(object("ClusterResourceSet", &set));
    });
    let read = to_read(&objects);
    let names = |part| -> Vec<_> {
        let of_part = read.iter().filter(|(_, other)| **other == part);
        of_part.map(|(secret, _)| secret.name.as_str()).collect()
    };
    assert_eq!(names(Part::Values), ["file", "password"]);
    assert_eq!(
        names(Part::Metadata),
        ["c-encryption-provider", "key", "s3", "set"]
    );
}

#[test]
fn names_the_machines_with_an_outdated_copy() {
    let objects = objects(|all| {
        let config = json!({"files": [{"contentFrom": {"secret": {"name": "file", "key": "k"}}}]});
        all[2]["spec"]["kubeadmConfigSpec"] = config.clone();
        all[3]["spec"]["bootstrap"] =
            json!({"dataSecretName": "data", "configRef": {"kind": "KubeadmConfig", "name": "c"}});
        all.push(object("KubeadmConfig", &config));
    });
    for (key, copied, expected) in [
        ("k", Some("new"), None),
        (
            "k",
            Some("old"),
            Some((Level::Warning, "c got an outdated copy")),
        ),
        ("k", None, Some((Level::Skipped, "of unknown age"))),
        (
            "other",
            Some("new"),
            Some((Level::Failure, "lacks the key k")),
        ),
    ] {
        let mut copies = Copies::default();
        if let Some(value) = copied {
            copies.add("file", "k", value.as_bytes());
        }
        let mut stored = Stored::default();
        for name in to_read(&objects).into_keys() {
            let secret = stored.0.entry(name).or_default();
            secret.data = Some([(key.to_owned(), ByteString(b"new".to_vec()))].into());
            let record = json!(copies).to_string();
            secret.annotations_mut().insert(ANNOTATION.into(), record);
        }
        let mut facts = facts();
        facts.secrets = Some(stored);
        match (&problems_with(&objects, &facts)[..], expected) {
            ([], None) => {}
            ([("secrets", level, message)], Some((wanted, text))) => {
                assert!(*level == wanted && message.contains(text), "{message}");
            }
            (found, _) => panic!("{found:?}"),
        }
    }
}
