//! What describes a scenario: its clusters, where and when it runs, and its function.

use anyhow::Result;
use environment::{
    Environment,
    cluster::{BootFormat, NAMESPACE, Shape, Source},
    inventory,
    network::{Guests, Network},
    versions,
};
use futures::future::LocalBoxFuture;
pub use xtask::scenarios::When;
use xtask::{needs::Need, progress::Progress};

use super::options::Options;

/// An end-to-end test.
pub struct Scenario {
    /// The name in the output, which `--filter` matches.
    pub name: &'static str,
    /// The clusters that the function creates. After a failure, the runner deletes them.
    pub clusters: &'static [Cluster],
    /// One variant for each type of guests with which the scenario works. Memory guests run no
    /// programs, and the images of sandbox guests lack the next patch release of Kubernetes.
    pub variants: &'static [Variant],
    /// Creates, checks and deletes the clusters.
    pub function: for<'a> fn(ScenarioContext<'a>) -> LocalBoxFuture<'a, Result<()>>,
}

/// A workload cluster of a scenario.
pub struct Cluster {
    /// Determines the name `c<index>` and the addresses. It is unique for a type of guests.
    pub index: u16,
    /// Number of control plane machines.
    pub control_plane: u32,
    /// Number of workers.
    pub workers: u32,
    pub boot: BootFormat,
    pub namespace: &'static str,
    pub endpoint: Endpoint,
    pub source: Source,
    pub kubernetes: Kubernetes,
}

/// The version with which a cluster begins.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Kubernetes {
    Pinned,
    /// The minor version before, for upgrades and earlier releases.
    Previous,
}

impl Scenario {
    /// Returns its clusters in the network of an environment.
    pub fn shapes(&self, network: Network) -> Result<Vec<Shape>> {
        let clusters = self.clusters.iter();
        clusters.map(|cluster| cluster.shape(network)).collect()
    }
}

/// What serves the address of a cluster's API server.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Endpoint {
    /// A load balancer of the site.
    LoadBalancer,
    /// The control plane machines themselves, or a program of the scenario. Memory guests cannot
    /// run either, and get the load balancer.
    VirtualAddress,
}

/// How a scenario runs with one type of guests.
pub struct Variant {
    pub guests: Guests,
    pub when: When,
    /// Packages and builds beyond those of every environment.
    pub needs: &'static [Need],
}

impl Variant {
    pub const fn memory(when: When) -> Self {
        Self {
            guests: Guests::Memory,
            when,
            needs: &[],
        }
    }

    pub const fn sandbox(when: When) -> Self {
        Self {
            guests: Guests::Sandbox,
            ..Self::memory(when)
        }
    }

    pub const fn needing(self, needs: &'static [Need]) -> Self {
        Self { needs, ..self }
    }
}

/// What the function of a scenario works with.
pub struct ScenarioContext<'a> {
    pub environment: &'a mut Environment,
    /// The clusters of the scenario, with their names and addresses in the environment.
    pub shapes: &'a [Shape],
    pub options: &'a Options,
    pub progress: &'a Progress,
}

impl Cluster {
    /// The cluster of the README. Use it unless the scenario needs one of the others.
    pub const CLASS: Self = Self {
        index: 0,
        control_plane: 3,
        workers: 2,
        boot: BootFormat::Ignition,
        namespace: "clusters",
        endpoint: Endpoint::VirtualAddress,
        source: Source::Class,
        kubernetes: Kubernetes::Pinned,
    };

    /// For a scenario that edits the objects which the class derives, or needs what it lacks.
    pub const PLAIN: Self = Self {
        namespace: NAMESPACE,
        endpoint: Endpoint::LoadBalancer,
        source: Source::Plain,
        ..Self::CLASS
    };

    /// For a scenario that renders a cluster template itself. The names are the same.
    pub const TEMPLATE: Self = Self::PLAIN;

    /// For a scenario about the published manifests, or about releases that had no class.
    pub const PUBLISHED: Self = Self {
        source: Source::Published,
        ..Self::PLAIN
    };

    fn shape(&self, network: Network) -> Result<Shape> {
        let mut vm_template = inventory::IMAGE.to_owned();
        let mut version = versions::pinned()?;
        if self.kubernetes == Kubernetes::Previous {
            version = versions::previous()?;
            vm_template = format!("{vm_template}-{version}");
        }
        Ok(Shape {
            name: format!("c{}", self.index),
            namespace: self.namespace.to_owned(),
            index: self.index,
            control_plane: self.control_plane,
            workers: self.workers,
            version,
            vm_template,
            boot: self.boot,
            source: self.source,
            has_virtual_address: self.endpoint == Endpoint::VirtualAddress
                && network.guests != Guests::Memory,
            network,
        })
    }
}
