//! The controller runtime of all providers.
//!
//! A provider creates a [`Manager`] from its flags ([`cli::ManagerArgs`]), adds a cache for each
//! kind that it reads ([`Informer`]), its controllers ([`Reconciler`]) and its webhooks
//! ([`Webhooks`]), and runs it. The manager then works as one of controller-runtime does:
//!
//! - **Caches** ([`informer`]): one list and watch per kind. Controllers start when all caches have
//!   synced.
//! - **Work queue** ([`queue`]): a change of an object, or of one that it depends on, enqueues the
//!   object's key. Each key is reconciled by one worker at a time; failed keys are retried with
//!   exponential backoff.
//! - **Read-your-writes**: an object is not reconciled again until the caches have observed the
//!   writes of its last reconcile. This holds for writes through the [`Writer`].
//! - **Resync**: each object is reconciled after `--sync-period`, even if nothing changed.
//! - **Leader election** ([`leader`]): with `--leader-elect`, only the replica that holds the lease
//!   runs controllers. All replicas serve webhooks and probes.
//! - **Webhooks** ([`webhook`]): defaulting, validation and conversion over TLS. The certificate
//!   comes from files, as cert-manager provides them, or is created and renewed by the manager.
//! - **CRD migration**: the leader stores all objects in the storage version of their CRD
//!   ([`Manager::converts`]).
//! - **Workload clusters** ([`workload`]): clients from kubeconfig Secrets, with a backoff for
//!   unreachable clusters.
//! - **Diagnostics**: `/healthz` and `/readyz` for the kubelet, metrics with controller-runtime's
//!   names ([`metrics`]), and the state of caches and queues at `/debug/state`.
//! - **Shutdown**: on SIGTERM, reconciles in progress may end before the lease is released.
//!
//! A reconciler returns an [`Outcome`] or a [`ReconcileError`], whose [`ErrorCategory`] decides
//! when the key is retried.
//!
//! Time, randomness and clients are injected ([`Dependencies`]), so that tests and simulations run
//! the same manager with a simulated clock, a fixed seed and a model of the API server.
//!
//! # Example
//!
//! ```no_run
//! # use manager::{Informer, Manager, ObjectKey, Outcome, ProviderIdentity, ReconcileError, Reconciler};
//! # use manager::cli::ManagerArgs;
//! # use k8s_openapi::api::core::v1::ConfigMap;
//! struct Greeter {
//!     greetings: Informer<ConfigMap>,
//! }
//!
//! impl Reconciler for Greeter {
//!     async fn reconcile(&self, key: &ObjectKey) -> Result<Outcome, ReconcileError> {
//!         let Some(_greeting) = self.greetings.get(key) else { return Ok(Outcome::AwaitChange) };
//!         Ok(Outcome::AwaitChange)
//!     }
//! }
//!
//! # async fn run(args: ManagerArgs, identity: ProviderIdentity) -> Result<(), manager::ManagerError> {
//! let mut manager = Manager::new(args, identity).await?;
//! let greetings = manager.informer(Informer::default());
//! manager.controller("greeter", &greetings, Greeter { greetings: greetings.clone() }, 10);
//! manager.run().await
//! # }
//! ```

mod blocking;
pub mod bounded_cache;
pub mod cli;
pub mod client;
pub mod clock;
mod crd_migrator;
mod diagnostics_auth;
mod error;
pub mod events;
pub mod extensions;
mod health;
pub mod informer;
mod key;
pub mod leader;
mod listen;
mod managed_fields;
mod manager;
pub mod metrics;
mod own_cluster;
mod port_forward;
pub mod queue;
mod rate_limit;
mod read_your_writes;
pub mod rechecks;
mod run;
pub mod secrets;
mod shutdown;
pub mod size_limit;
mod status_delay;
#[cfg(feature = "testing")]
pub mod testing;
mod tls;
pub mod webhook;
mod worker;
pub mod workload;
pub mod writer;

pub use ::{crypto::random, fault, process::telemetry};
pub use rate_limit::RateLimit;

pub use crate::{
    blocking::BlockingExecutor,
    error::{ErrorCategory, Outcome, ReconcileError, with_cause},
    events::EventRecorder,
    health::Addresses,
    informer::Informer,
    key::ObjectKey,
    manager::{
        ControllerBuilder, Dependencies, Manager, ManagerError, PodIdentity, ProviderIdentity,
    },
    own_cluster::InCluster,
    run::RunningManager,
    shutdown::Shutdown,
    status_delay::StatusDelay,
    webhook::Webhooks,
    worker::{Enqueuer, Reconciler},
    writer::{WritableResource, Writer},
};
