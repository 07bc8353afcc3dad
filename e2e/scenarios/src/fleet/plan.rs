//! The clusters of a fleet, and the resources that the site needs for them.

use anyhow::{Context, Result, ensure};
use environment::{
    cluster::{LAST_LARGE_INDEX, Role, Shape, Source},
    edit, example,
    inventory::{IMAGE, add_capacity, add_image},
    network::Network,
    versions::patch_after,
};
use serde_json::{Value, json};
use xtask::fleet;

/// Open files of the simulator per cluster: the listener of the load balancer, and three for each
/// connection (accepted and forwarded by the load balancer, accepted by the machine). Core and the
/// kubeadm providers have one each, a port-forward another.
const FILES_PER_CLUSTER: u64 = 13;
/// Open files per control plane machine: its listener, a health check from both sides, connections
/// of other machines.
const FILES_PER_CONTROL_PLANE: u64 = 6;
/// Other open files of the simulator.
const OTHER_FILES: u64 = 500;

/// A fleet.
pub struct Plan {
    /// Clusters of equal size.
    pub shapes: Vec<Shape>,
    /// Control plane machines per cluster.
    pub control_plane: u32,
    /// Workers per cluster.
    pub workers: u32,
    /// Kubernetes version after the upgrade.
    pub next_version: String,
}

impl Plan {
    /// Returns a fleet of this number of clusters.
    pub fn new(
        clusters: u16,
        shape: fleet::Shape,
        version: &str,
        network: Network,
    ) -> Result<Self> {
        let control_plane = shape.control_plane();
        let workers = shape.workers();
        let limit = if workers > 2 {
            LAST_LARGE_INDEX + 1
        } else {
            u16::MAX
        };
        ensure!(
            clusters <= limit,
            "--clusters: the site has addresses for {limit} clusters of this shape"
        );
        let shape = |index: u16| {
            // With equal lengths, no name is a prefix of another.
            let name = format!("fleet-{index:04}");
            Shape {
                index,
                control_plane,
                workers,
                source: Source::Class,
                ..Shape::new(&name, version.to_owned(), network)
            }
        };
        let next_version = patch_after(version)?;
        Ok(Self {
            shapes: (0..clusters).map(shape).collect(),
            control_plane,
            workers,
            next_version,
        })
    }

    /// Names of the clusters.
    pub fn names(&self) -> Vec<String> {
        self.shapes.iter().map(|shape| shape.name.clone()).collect()
    }

    /// Number of machines of a cluster with this number of workers.
    pub fn machines(&self, workers: u32) -> usize {
        usize::try_from(self.control_plane + workers).unwrap_or(usize::MAX)
    }

    /// Load balancers of the site. Their back ends are only those addresses that machines use.
    pub fn balancers(&self) -> Vec<String> {
        let balancer = |shape: &Shape| {
            let pool = shape.control_plane_addresses();
            let used: Vec<String> = pool
                .iter()
                .take(entries(shape))
                .map(ToString::to_string)
                .collect();
            format!("{}:6443={}", shape.endpoint(), used.join(","))
        };
        self.shapes.iter().map(balancer).collect()
    }

    /// Returns the objects of a cluster's file. It lists the VM template of the upgrade too.
    pub fn objects(shape: &Shape) -> Result<Vec<Value>> {
        let mut objects = example::in_namespace(&example::basic(shape)?, shape)?;
        let next = patch_after(&shape.version)?;
        let versions = json!([
            {"kubernetes": shape.version, "vmTemplate": IMAGE},
            {"kubernetes": next, "vmTemplate": format!("{IMAGE}-{next}")},
        ]);
        edit::set_variable(&mut objects, "versions", versions)?;
        edit::pool(&mut objects, shape, Role::ControlPlane)?["spec"]["pool"]
            .as_array_mut()
            .context("a pool has no entries")?
            .truncate(entries(shape));
        // The example has four entries, and a rollout or scaling adds a worker.
        if shape.workers > 2 {
            let pool = edit::pool(&mut objects, shape, Role::Worker)?;
            shape.fill_pool(pool, u16::try_from(shape.workers + 1)?)?;
        }
        Ok(objects)
    }

    /// Adds hosts, storage and images for the fleet to an inventory.
    pub fn extend(&self, site: &mut Value) -> Result<()> {
        add_image(site, &self.next_version)?;
        // Scaling adds a worker to each cluster, and an upgrade a control plane machine.
        add_capacity(site, self.shapes.len() * self.machines(self.workers + 1))
    }

    /// Maximum number of open files of the simulator.
    pub fn open_files(&self) -> u64 {
        let each = FILES_PER_CLUSTER + FILES_PER_CONTROL_PLANE * u64::from(self.control_plane);
        OTHER_FILES + each * u64::try_from(self.shapes.len()).unwrap_or(u64::MAX)
    }
}

/// Number of addresses of a control plane. A rollout creates the new machine first.
fn entries(shape: &Shape) -> usize {
    usize::try_from(shape.control_plane + 1).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(clusters: u16, shape: fleet::Shape) -> Plan {
        Plan::new(clusters, shape, "v1.36.3", Network::ISOLATED).unwrap()
    }

    #[test]
    fn a_thousand_clusters_have_addresses() {
        let plan = plan(1000, fleet::Shape::ThreeAndTwo);
        let balancers: std::collections::BTreeSet<String> = plan.balancers().into_iter().collect();
        assert_eq!(balancers.len(), 1000);
        assert!(balancers.contains("10.77.1.0:6443=10.77.1.1,10.77.1.2,10.77.1.3,10.77.1.4"));
        assert!(u16::try_from(plan.shapes.len()).unwrap() <= environment::cluster::LAST_INDEX);
    }

    #[test]
    fn small_control_planes_have_an_additional_address() {
        let plan = plan(2, fleet::Shape::OneAndOne);
        assert_eq!(plan.balancers()[1], "10.77.1.32:6443=10.77.1.33,10.77.1.34");
        let objects = Plan::objects(&plan.shapes[1]).unwrap();
        let of = |kind: &str| {
            objects
                .iter()
                .filter(|object| object["kind"] == kind)
                .collect::<Vec<_>>()
        };
        let pools = of("DCSIpHostnamePool");
        let sizes: Vec<usize> = pools
            .iter()
            .map(|pool| pool["spec"]["pool"].as_array().unwrap().len())
            .collect();
        assert_eq!(sizes, [2, 4], "control plane, workers");
        assert_eq!(
            of("Cluster")[0]["spec"]["topology"]["controlPlane"]["replicas"],
            1
        );
    }

    #[test]
    fn extends_the_inventory() {
        let mut site = json!({
            "clusters": [{
                "name": "c",
                "hosts": [
                    {"name": "CNA-01", "ip": "10.20.0.21"},
                    {"name": "CNA-02", "ip": "10.20.0.22"},
                ],
            }],
            "datastores": [{"name": "d", "capacityGb": 20_480}],
            "templates": [{"name": "basalt-node", "cpus": 2}],
        });
        plan(500, fleet::Shape::OneAndOne)
            .extend(&mut site)
            .unwrap();
        let hosts = site["clusters"][0]["hosts"].as_array().unwrap();
        assert_eq!(hosts.len(), 25);
        let addresses: std::collections::BTreeSet<&str> = hosts
            .iter()
            .filter_map(|host| host["ip"].as_str())
            .collect();
        assert_eq!(addresses.len(), 25);
        assert_eq!(site["datastores"][0]["capacityGb"], 10_000_000);
        assert_eq!(
            site["templates"][1],
            json!({"name": "basalt-node-v1.36.4", "cpus": 2})
        );
    }
}
