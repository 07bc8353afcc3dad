//! Access to the management cluster, the adapter's Pod and the terminal, for the plugin and the
//! installer.

pub mod adapter;
pub mod add_ons;
pub mod client;
pub mod expiry;
pub mod files;
pub mod outage;
pub mod pod_network;
pub mod push;
pub mod read;
pub mod secrets;
pub mod sites;
pub mod terminal;
pub mod workload;
