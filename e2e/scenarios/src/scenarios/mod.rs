//! End-to-end scenarios. Each creates the clusters that it needs, and deletes them.
//!
//! Start with `table`, which lists all scenarios. `scenario` explains the fields of an entry,
//! `selection` lists the table for the options, and `runner` runs the result. The other modules
//! contain the scenarios and their checks.

mod air_gap;
mod application;
mod arp;
mod bad_input;
mod chinese_names;
mod class;
mod clusterctl;
mod crashes;
mod debian_host;
mod default_template;
mod doctor;
mod earlier_releases;
mod external;
mod first_workload;
mod flavors;
mod gitops;
mod guards;
mod hardening;
mod identity;
pub(crate) mod idle;
mod image_contents;
mod in_place;
mod installer;
mod internet;
mod ipam;
mod kubernetes_tests;
mod lifecycle;
mod lost_quorum;
mod machine_pool;
mod manual;
mod minio;
mod mistakes;
mod neighbours;
mod network_policy;
mod nfs;
mod nodes;
mod options;
mod outages;
mod outdated;
mod ownership;
mod permissions;
mod placement;
mod pod_network;
mod private_registry;
mod proxy;
mod qemu;
pub(crate) mod recovery;
mod remediation;
mod rotation;
mod rough;
mod runner;
mod scenario;
mod seeds;
mod selection;
mod self_hosted;
mod site_check;
mod site_differences;
mod table;
mod takeover;
mod teams;
mod traces;
mod upgrade;
mod upstream;
mod user;
mod virtual_address;
mod volumes;
mod workload;

pub use self::{options::Options, runner::run, selection::list};
