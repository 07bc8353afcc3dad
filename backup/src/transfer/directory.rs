//! Reads the objects that `basalt-backup export` or `clusterctl move --to-directory` has written.

use std::{fs, path::Path};

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::objects::{Objects, Reference, text};

/// Returns the objects of a directory. Fails if a Cluster is not whole.
pub fn read(directory: &Path) -> Result<Vec<Value>> {
    let shown = directory.display();
    let objects = parse(directory).with_context(|| format!("cannot read {shown}"))?;
    let missing = missing_parts(&objects);
    ensure!(
        missing.is_empty(),
        "{shown} lacks {}. clusterctl silently leaves out an object whose ownerReferences name a \
         deleted owner, and all its dependents. Check these objects in the source, and try again",
        missing.join(" and ")
    );
    Ok(objects)
}

/// Both programs write JSON. The parser's error is dropped, because it could quote a Secret.
fn parse(directory: &Path) -> Result<Vec<Value>> {
    let mut objects = Vec::new();
    for file in fs::read_dir(directory)? {
        let file = file?;
        let object: Value = serde_json::from_slice(&fs::read(file.path())?).unwrap_or_default();
        let has = |field| !text(&object, field).is_empty();
        ensure!(
            ["/apiVersion", "/kind", "/metadata/name"]
                .into_iter()
                .all(has),
            "{} is not an exported object in JSON",
            file.file_name().display()
        );
        objects.push(object);
    }
    Ok(objects)
}

/// Names each control plane or infrastructure that a Cluster refers to, and that is missing.
fn missing_parts(objects: &[Value]) -> Vec<String> {
    let mut missing = Vec::new();
    for cluster in Objects(objects).of_kind("Cluster") {
        let namespace = text(cluster, "/metadata/namespace");
        for field in ["infrastructureRef", "controlPlaneRef"] {
            let kind = text(&cluster["spec"][field], "/kind");
            let name = text(&cluster["spec"][field], "/name");
            let exists = Objects(objects)
                .of_kind(kind)
                .map(Reference::to)
                .any(|found| found.namespace == namespace && found.name == name);
            if !kind.is_empty() && !exists {
                missing.push(format!("{kind} {namespace}/{name}"));
            }
        }
    }
    missing
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn refuses_a_cluster_without_its_control_plane_or_infrastructure() {
        let directory = tempfile::tempdir().unwrap();
        let write = |kind: &str, namespace: &str, spec: Value| {
            let metadata = json!({"namespace": namespace, "name": "a"});
            let object =
                json!({"apiVersion": "g/v1", "kind": kind, "metadata": metadata, "spec": spec});
            let file = directory.path().join(format!("{kind}_{namespace}"));
            fs::write(file, object.to_string()).unwrap();
        };
        let error = || read(directory.path()).unwrap_err().to_string();
        let references = json!({
            "infrastructureRef": {"kind": "DCSCluster", "name": "a"},
            "controlPlaneRef": {"kind": "KubeadmControlPlane", "name": "a"},
        });
        write("Cluster", "own", references);
        write("Cluster", "without-references", json!({}));
        write("DCSCluster", "other", json!({}));
        assert!(error().contains("lacks DCSCluster own/a and KubeadmControlPlane own/a."));
        write("DCSCluster", "own", json!({}));
        assert!(error().contains("lacks KubeadmControlPlane own/a."));
        write("KubeadmControlPlane", "own", json!({}));
        assert_eq!(read(directory.path()).unwrap().len(), 5);
    }
}
