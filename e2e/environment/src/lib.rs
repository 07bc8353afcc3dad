//! An [`Environment`] runs all components on one host: a management cluster, upstream's core
//! Cluster API, the providers of this project and a simulated DCS site. The demo, the end-to-end
//! scenarios and the benchmarks use it.
//!
//! The modules are listed in layers. A module never imports one of a later layer.

// Processes, files and addresses of the host.
pub mod crash_points;
mod inputs;
pub mod isolation;
pub mod network;
pub mod program;
pub mod wait;

// Descriptions of objects, clusters and providers.
pub mod cluster;
pub mod edit;
pub mod example;
pub mod inventory;
pub mod kinds;
pub mod manifests;
mod objects;
mod published;
pub mod tree;
pub mod versions;

// The running components.
pub mod clusterctl;
pub mod management;
pub mod managers;
pub mod mirror;
pub mod site;

// All components together.
mod environment;

// What a user does in an environment.
pub mod backup;
pub mod flavor;
pub mod kubectl;
pub mod qemu;
pub mod steps;
pub mod vm_template;

// The demo.
pub mod demo;

pub use local_cluster::{process, providers};

pub use self::{
    environment::{Environment, Setup, SiteSetup},
    inputs::Inputs,
};
