//! Models of the components that a provider works with. They behave as the provider observes it,
//! with random delays.
//!
//! Other models of `e2e/` are not used here: they need sockets, threads or real time, and a world
//! may take only 30 ms.

pub mod bootstrap;
pub mod bucket;
pub mod core;
pub mod credentials;
pub mod databases;
pub mod deployment;
pub mod etcd;
pub mod health_check;
pub mod infrastructure;
pub mod keyring;
pub mod kubeadm;
pub mod kubeconfig;
pub mod pods;
pub mod site;
pub mod storage;
pub mod workload;

use std::{sync::Arc, time::Duration};

use tokio::time::{sleep, timeout};

use crate::{journal::Journal, random::SeededRandom};

pub trait Model: Send {
    /// Reacts to the current state of the world. Returns when to run again if nothing changes.
    fn step(&mut self) -> Option<Duration>;
}

/// A server outside the management cluster that can fail: the workload cluster, or the site with
/// its adapter.
pub trait Backend: Send + Sync {
    /// Closes connections and loses state that is not persistent.
    fn restart(&self);
    fn stop_responding(&self, time: Duration);
}

/// Runs a model after each change in the world, with a random delay between these limits.
pub async fn run(
    mut model: impl Model,
    journal: Arc<Journal>,
    random: SeededRandom,
    delay: (Duration, Duration),
) {
    let changes = journal.subscribe();
    loop {
        let next = model.step();
        journal.run_checks();
        let changed = changes.notified();
        match next {
            Some(next) => drop(timeout(next, changed).await),
            None => changed.await,
        }
        sleep(random.between(delay.0, delay.1)).await;
    }
}
