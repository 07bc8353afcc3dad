//! The DCS adapter. It serves the machine service on a Unix socket (`server`, `service`) and calls
//! the REST API of VRM (`vrm`). All its state is a cache: it may be restarted at any time.

pub mod check;
pub mod cli;
pub mod datastore_ranking;
pub mod error;
pub mod fault;
pub mod import;
mod inventory;
pub mod iso;
pub mod metrics;
mod names;
pub mod new_machines;
pub mod orphans;
mod output;
pub mod profile;
pub mod protection;
mod report;
pub mod secret;
mod server;
pub mod service;
pub mod session;
pub mod task_tracker;
mod vms;
pub mod vrm;
