//! `basalt-backup import`: creates exported objects in a management cluster.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Result, ensure};
use clap::Args;
use manager::client::{Requests, clients};
use serde_json::Value;

use crate::{
    objects::{Objects, Reference, text},
    transfer,
};

/// Core refuses changes of a Cluster until it has read its new class.
const RESUME_ATTEMPTS: u32 = 30;

#[derive(Args)]
pub struct Options {
    /// Directory that `export` or `clusterctl move --to-directory` has written
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    /// Path of the management cluster's kubeconfig [default: that of kubectl]
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
    /// Replace the objects of these Clusters if they exist and are paused, with their pools and the
    /// Secrets that they use. Nothing changes at the site
    #[arg(long)]
    replace: bool,
}

/// `kubeconfig` is the flag before the command.
pub async fn run(options: &Options, kubeconfig: Option<&Path>) -> Result<()> {
    let directory = options.directory.display();
    let objects = transfer::read(&options.directory)?;
    let missing = missing_parts(&objects);
    ensure!(
        missing.is_empty(),
        "{directory} lacks {}. clusterctl silently leaves out an object whose ownerReferences name \
         a deleted owner, and all its dependents. Check these objects in the source, and try again",
        missing.join(" and ")
    );
    let config =
        proxy::kubeconfig::load(options.kubeconfig.as_deref().or(kubeconfig), None).await?;
    let server = config.cluster_url.clone();
    let client = clients(config, crate::IDENTITY.name, &Requests::default())?.call;
    let mut clusters = Vec::new();
    for cluster in Objects(&objects).of_kind("Cluster") {
        let api = transfer::api(&client, cluster)?;
        let name = text(cluster, "/metadata/name");
        ensure!(
            options.replace || api.get_metadata_opt(name).await?.is_none(),
            "Cluster {name} exists at {server}; if it is an outdated copy, or an import was \
             interrupted, add --replace"
        );
        clusters.push((api, name));
    }
    ensure!(!clusters.is_empty(), "{directory} has no Cluster");
    println!("Creating {} objects at {server}.", objects.len());
    if options.replace {
        transfer::replace(&client, &objects).await?;
    } else {
        transfer::create(&client, &objects).await?;
    }
    for (api, name) in clusters {
        let mut attempts = 1..RESUME_ATTEMPTS;
        while let Err(error) = transfer::resume(&api, name).await {
            ensure!(
                attempts.next().is_some(),
                "all objects exist, but remove spec.paused of the Clusters yourself: {error}"
            );
            tokio::time::sleep(Duration::from_secs(2)).await;
        }
        println!("Cluster {name} is imported.");
    }
    Ok(())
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
    use std::fs;

    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn refuses_a_cluster_without_its_control_plane_or_infrastructure() {
        let directory = tempfile::tempdir().unwrap();
        let write = |kind: &str, namespace: &str, spec: Value| {
            let metadata = json!({"namespace": namespace, "name": "a"});
            let object =
                json!({"apiVersion": "g/v1", "kind": kind, "metadata": metadata, "spec": spec});
            let file = directory.path().join(format!("{kind}_{namespace}"));
            fs::write(file, object.to_string()).unwrap();
        };
        let options = Options {
            directory: directory.path().to_owned(),
            kubeconfig: Some(directory.path().join("missing.kubeconfig")),
            replace: false,
        };
        let error = async || format!("{:#}", run(&options, None).await.unwrap_err());
        let references = json!({
            "infrastructureRef": {"kind": "DCSCluster", "name": "a"},
            "controlPlaneRef": {"kind": "KubeadmControlPlane", "name": "a"},
        });
        write("Cluster", "own", references);
        write("Cluster", "without-references", json!({}));
        write("DCSCluster", "other", json!({}));
        let both = "lacks DCSCluster own/a and KubeadmControlPlane own/a.";
        assert!(error().await.contains(both));
        write("DCSCluster", "own", json!({}));
        assert!(error().await.contains("lacks KubeadmControlPlane own/a."));
        write("KubeadmControlPlane", "own", json!({}));
        assert!(error().await.contains("missing.kubeconfig"));
    }
}
