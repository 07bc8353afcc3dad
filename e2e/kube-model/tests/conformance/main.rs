//! Checks that run against the model and, in the `api` tier, against a real API server. If the
//! results differ, the model is wrong.
//!
//! The ignored tests need these variables:
//!
//! - `KUBE_MODEL_CONFORMANCE_KUBECONFIG`: kubeconfig of the real server with administrator rights.
//!   The server needs a controller manager with the garbage collector and the namespace controller.
//! - `KUBE_MODEL_CONFORMANCE_SEEDS`: number of random request sequences (optional).
//!
//! The checks create namespaces, nodes and two custom resources, and delete everything except the
//! custom resources.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod cluster;
#[path = "../common/mod.rs"]
mod common;
mod objects;
mod reads;
mod requests;
mod twins;

use std::{panic::AssertUnwindSafe, path::PathBuf};

use futures::{FutureExt, StreamExt, future::BoxFuture, stream};
use kube::{Client, Config, config::KubeConfigOptions, config::Kubeconfig};

use crate::cluster::Cluster;

/// A check of an API server.
pub type Check = Box<dyn FnOnce(Cluster) -> BoxFuture<'static, ()>>;

/// Lists async functions as checks. Each is also a test of the model, which can be selected by its
/// name.
#[macro_export]
macro_rules! checks {
    ($($name:ident),* $(,)?) => {
        /// The checks of this module by their names.
        pub fn checks() -> impl Iterator<Item = (String, $crate::Check)> {
            let checks: Vec<(&str, $crate::Check)> = vec![$((
                stringify!($name),
                Box::new(|cluster: $crate::cluster::Cluster| {
                    futures::FutureExt::boxed(async move { $name(&cluster).await })
                }),
            )),*];
            checks.into_iter().map(|(name, check)| (name.replace('_', " "), check))
        }

        mod model {
            $(#[tokio::test]
            async fn $name() {
                let client = $crate::cluster::model();
                $crate::cluster::install(&client).await;
                super::$name(&$crate::cluster::Cluster::create(client, "model", "check").await).await;
            })*
        }
    };
}

/// Runs all checks, each in its own namespace.
async fn run(client: &Client, run: &str) {
    cluster::install(client).await;
    let checks = objects::checks()
        .chain(reads::checks())
        .chain(requests::checks());
    let failed: Vec<String> = stream::iter(checks)
        .map(|(name, check)| async move {
            let cluster = Cluster::create(client.clone(), run, &name).await;
            let outcome = AssertUnwindSafe(check(cluster.clone()))
                .catch_unwind()
                .await;
            cluster.delete_namespace().await;
            outcome.is_err().then_some(name)
        })
        .buffer_unordered(8)
        .filter_map(std::future::ready)
        .collect()
        .await;
    assert!(failed.is_empty(), "failed: {failed:?}");
}

#[tokio::test]
#[ignore = "needs a real API server; the api tier runs it"]
async fn real_server_passes_all_checks() {
    run(
        &real_server().await,
        &format!("real-{}", std::process::id()),
    )
    .await;
}

#[tokio::test]
#[ignore = "needs a real API server; the api tier runs it"]
async fn random_requests_get_the_same_responses() {
    let model = cluster::model();
    let real = real_server().await;
    cluster::install(&model).await;
    cluster::install(&real).await;
    let seeds = std::env::var("KUBE_MODEL_CONFORMANCE_SEEDS")
        .ok()
        .and_then(|seeds| seeds.parse().ok());
    for seed in 0..seeds.unwrap_or(20) {
        let run = format!("twins-{}", std::process::id());
        let check = format!("seed-{seed}");
        let model = Cluster::create(model.clone(), &run, &check).await;
        let real = Cluster::create(real.clone(), &run, &check).await;
        twins::compare(&model, &real, seed).await;
        real.delete_namespace().await;
    }
}

async fn real_server() -> Client {
    let path = std::env::var_os("KUBE_MODEL_CONFORMANCE_KUBECONFIG").expect("the variable is set");
    // This fails if a provider is already installed.
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    let kubeconfig = Kubeconfig::read_from(PathBuf::from(path)).expect("a kubeconfig");
    let config = Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default()).await;
    let mut config = config.expect("a valid kubeconfig");
    config.default_retry = false;
    // As in the managers. From 1.37 on, a streamed list has several gzip members, of which kube
    // reads only the first.
    config.disable_compression = true;
    Client::try_from(config).expect("a client")
}
