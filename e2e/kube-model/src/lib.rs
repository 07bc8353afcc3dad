//! A Kubernetes API server in memory, for tests and simulation.
//!
//! [`Server`] implements get, list, watch, create, update, patch, apply and delete with resource
//! versions and conflicts, resumable watches, server-side apply with managed fields, finalizers,
//! garbage collection, and the schemas of `CustomResourceDefinition`s. Error messages on which
//! clients depend are those of the real server. Time and randomness come from [`Sources`], so that
//! a simulation is repeatable.
//!
//! It serves the built-in kinds that Cluster API, the kubeadm providers and `kubectl get`,
//! `describe` and `logs` use, without the validation of their fields. It has no authentication,
//! admission webhooks, OpenAPI documents, CEL rules, patterns or formats. Clients that request
//! protobuf get JSON. Also missing are features that none of these clients needs: lists in pages or
//! at old versions, dry runs, and deletion of collections. Only [`Server::delete`] deletes in the
//! foreground or orphans dependents; requests over HTTP delete them in the background.
//!
//! ```text
//!  transport ──► server ──► apply       managed fields
//!  (HTTP)          │        patch       JSON, merge, strategic
//!                  │        meta        rules for metadata
//!                  │        structural  schemas of custom resources
//!                  ▼
//!                storage ──► watch
//!                       └──► collect    garbage collector, namespaces
//! ```
//!
//! The tests in `tests/conformance` run against this model and against a real API server.

mod apply;
mod builtin;
mod crd;
#[cfg(feature = "transport")]
mod discovery;
mod errors;
mod meta;
mod object;
mod patch;
mod registry;
mod selectors;
mod server;
mod storage;
mod stored;
mod structural;
#[cfg(feature = "transport")]
mod table;
#[cfg(feature = "transport")]
pub mod transport;
mod watch;

pub use crate::{
    errors::{ApiError, Qualified},
    patch::Patch,
    registry::Registry,
    selectors::Selector,
    server::{
        Call, DeleteParams, Deleted, List, ListParams, Listener, NumberedSources, Options,
        Propagation, Server, Snapshot, Sources, Target, WriteParams,
    },
    stored::Stored,
    watch::WatchStream,
};
