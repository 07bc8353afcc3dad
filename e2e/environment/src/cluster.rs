//! The size, names and addresses of a workload cluster.

use std::net::Ipv4Addr;

use anyhow::{Context, Result};
use cluster_api::v1beta2::Machine;
use serde_json::{Value, json};

use crate::network::Network;

/// Namespace of the published manifests.
pub const NAMESPACE: &str = "cpaas-system";

/// Number of addresses per cluster: endpoint, control plane pool, and from [`WORKERS`] the worker
/// pool.
const BLOCK: u16 = 32;
/// The site uses the addresses before the first block.
const BLOCKS_FROM: u16 = 256;
/// Offset of the workers' addresses in a block.
const WORKERS: u16 = 10;
/// Maximum index of a cluster in the site's /16 network.
pub const LAST_INDEX: u16 = (u16::MAX - BLOCKS_FROM) / BLOCK - 1;

/// First address of the pools that are larger than the published ones.
const LARGE_POOLS_FROM: u16 = 0x4000;
/// Number of addresses of each such pool.
const LARGE_POOL_SIZE: u16 = 0x800;
/// Maximum index of a cluster with such a pool.
pub const LAST_LARGE_INDEX: u16 = (u16::MAX - LARGE_POOLS_FROM) / LARGE_POOL_SIZE - 1;

/// Format of bootstrap data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum BootFormat {
    /// Ignition, as in the published manifests
    Ignition,
    /// cloud-init
    CloudConfig,
}

/// Where the objects of a cluster come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// `examples/basic.yaml`, with the class `basalt-v1`.
    Class,
    /// Objects of v1beta2 without a class.
    Plain,
    /// The manifests of the published DCS provider, in v1beta1.
    Published,
}

/// Role of a Machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// It runs the control plane.
    ControlPlane,
    /// It runs workloads.
    Worker,
}

impl Role {
    /// Returns the role of a Machine.
    pub fn of(machine: &Machine) -> Self {
        if machine.is_control_plane() {
            Self::ControlPlane
        } else {
            Self::Worker
        }
    }
}

/// Number of machines of a cluster.
#[derive(clap::Args, Clone, Copy, Debug)]
pub struct Replicas {
    /// Number of control plane machines (odd)
    #[arg(long, default_value_t = 3)]
    pub control_plane: u32,
    /// Number of worker machines
    #[arg(long, default_value_t = 2)]
    pub workers: u32,
}

/// Properties of a cluster.
#[derive(Clone, Debug)]
pub struct Shape {
    /// Name of the cluster, and prefix of its objects.
    pub name: String,
    /// Namespace of its objects.
    pub namespace: String,
    /// Determines the addresses, from 0 to [`LAST_INDEX`].
    pub index: u16,
    /// Number of control plane machines, 1 to 3.
    pub control_plane: u32,
    /// Number of workers, 0 to 3, which is the size of the published pool.
    pub workers: u32,
    /// Kubernetes version, such as `v1.36.3`.
    pub version: String,
    /// The VM template that has this version.
    pub vm_template: String,
    /// Format of bootstrap data.
    pub boot: BootFormat,
    /// Where its objects come from.
    pub source: Source,
    /// Whether the control plane machines serve the endpoint, and not a load balancer of the site.
    pub has_virtual_address: bool,
    /// Network of the environment.
    pub network: Network,
}

impl Shape {
    /// Returns a cluster of the published manifests.
    pub fn new(name: &str, version: String, network: Network) -> Self {
        Self {
            name: name.to_owned(),
            namespace: NAMESPACE.to_owned(),
            index: 0,
            control_plane: 3,
            workers: 2,
            version,
            vm_template: crate::inventory::IMAGE.to_owned(),
            boot: BootFormat::Ignition,
            source: Source::Published,
            has_virtual_address: false,
            network,
        }
    }

    /// Name of the `KubeadmControlPlane` or of the `MachineDeployment`. With the class, the latter
    /// has a random suffix.
    pub fn group_name(&self, role: Role) -> String {
        let suffix = match (self.source, role) {
            (Source::Published, Role::ControlPlane) => "kcp",
            (Source::Published, Role::Worker) => "md-0",
            (_, Role::ControlPlane) => "control-plane",
            (_, Role::Worker) => "workers",
        };
        format!("{}-{suffix}", self.name)
    }

    /// Name of a pool of addresses.
    pub fn pool_name(&self, role: Role) -> String {
        match (self.source, role) {
            (Source::Class, _) => self.group_name(role),
            (_, Role::ControlPlane) => format!("{}-cp-pool", self.name),
            (_, Role::Worker) => format!("{}-worker-pool", self.name),
        }
    }

    /// Name of the node and of the VM with the first entry of the control plane pool.
    pub fn first_control_plane_node(&self) -> String {
        format!("{}-cp-1", self.name)
    }

    /// Name of the node and of the VM with the first entry of the worker pool.
    pub fn first_worker_node(&self) -> String {
        format!("{}-worker-1", self.name)
    }

    /// Address of the API server.
    pub fn endpoint(&self) -> Ipv4Addr {
        self.address(0)
    }

    /// Addresses of the control plane pool.
    pub fn control_plane_addresses(&self) -> Vec<Ipv4Addr> {
        let entries = if self.source == Source::Class { 4 } else { 3 };
        (1..=entries).map(|number| self.address(number)).collect()
    }

    /// Address of a worker by its number in the pool, 1 to 21.
    pub fn worker_address(&self, number: u8) -> Ipv4Addr {
        self.address(WORKERS + u16::from(number))
    }

    pub(crate) fn address(&self, number: u16) -> Ipv4Addr {
        let [third, fourth] = (BLOCKS_FROM + self.index * BLOCK + number).to_be_bytes();
        self.network.address(third, fourth)
    }

    /// Gives the pool of the workers this number of entries, without persistent disks and further
    /// NICs.
    pub fn fill_pool(&self, pool: &mut Value, entries: u16) -> Result<()> {
        let mut template = pool["spec"]["pool"][0]
            .as_object()
            .cloned()
            .context("the pool has no entry")?;
        template.retain(|key, _| !["persistentDisk", "additionNic"].contains(&key.as_str()));
        let entry = |number: u16| {
            let mut entry = Value::from(template.clone());
            let host = format!("{}-worker-{number}", self.name);
            let [third, fourth] =
                (LARGE_POOLS_FROM + LARGE_POOL_SIZE * self.index + number).to_be_bytes();
            entry["hostname"] = json!(host);
            entry["machineName"] = json!(host);
            entry["ip"] = json!(self.network.address(third, fourth));
            entry
        };
        pool["spec"]["pool"] = (0..entries).map(entry).collect();
        Ok(())
    }

    /// Load balancer with the whole control plane pool as back ends.
    pub fn balancer(&self) -> String {
        let backends: Vec<String> = self
            .control_plane_addresses()
            .iter()
            .map(Ipv4Addr::to_string)
            .collect();
        format!("{}:6443={}", self.endpoint(), backends.join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clusters_do_not_share_addresses() {
        let mut all = std::collections::BTreeSet::new();
        for index in 0..=LAST_INDEX {
            let shape = Shape {
                index,
                ..Shape::new("demo", "v1.36.8".into(), Network::ISOLATED)
            };
            all.insert(shape.endpoint());
            all.extend(shape.control_plane_addresses());
            all.extend((1..=21).map(|number| shape.worker_address(number)));
        }
        assert_eq!(all.len(), (usize::from(LAST_INDEX) + 1) * 25);
        assert!(
            all.contains(&Ipv4Addr::new(10, 77, 1, 0)),
            "the first endpoint"
        );
        assert!(!all.contains(&Ipv4Addr::BROADCAST));
    }
}
