//! `basalt-backup import`: creates exported objects in a management cluster.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Result, ensure};
use clap::Args;
use manager::client::{Requests, clients};

use crate::{
    objects::{Objects, text},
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
