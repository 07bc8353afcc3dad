//! A management cluster without containers: etcd, the API server, its controllers and the providers
//! run as processes of this computer. The installer, the demo and the end-to-end tests use it.
//!
//! Everything listens on loopback, except the webhooks of Cluster API's own providers, which have
//! no flag for their address.

pub mod child;
pub mod clusterctl;
mod components;
pub mod management;
pub mod managers;
pub mod pki;
pub mod ports;
pub mod process;
pub mod providers;
mod services;
