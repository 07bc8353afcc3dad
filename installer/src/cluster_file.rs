//! What the installer needs from `cluster.yaml`. The API server validates the rest.

use std::net::Ipv4Addr;

use anyhow::{Context, Result, bail, ensure};
use kube::{ResourceExt, core::DynamicObject};
use kubectl_basalt::{
    class,
    images::ImageRegistry,
    manifest,
    object::{self, items, kind},
};
use serde_json::Value;

pub struct ClusterFile {
    pub name: String,
    pub namespace: String,
    pub registry: ImageRegistry,
    cluster: DynamicObject,
    pools: Vec<DynamicObject>,
}

impl ClusterFile {
    pub fn parse(text: &str) -> Result<Self> {
        let documents = manifest::objects(text)?;
        let of_kind = |wanted: &str| -> Vec<_> {
            documents
                .iter()
                .map(|document| &document.object)
                .filter(|object| kind(object) == wanted)
                .cloned()
                .collect()
        };
        let Ok([cluster]) = <[_; 1]>::try_from(of_kind("Cluster")) else {
            bail!("it must have exactly one Cluster; create further ones after the installation");
        };
        ensure!(
            class::name_of(&cluster) == class::NAME,
            "spec.topology.classRef.name must be {}",
            class::NAME
        );
        let registry = class::variable(&cluster, "registry")["name"]
            .as_str()
            .unwrap_or_default();
        Ok(Self {
            name: cluster.name_any(),
            namespace: manifest::namespace(&documents)?.unwrap_or_else(|| "default".to_owned()),
            registry: registry
                .parse()
                .context("the variable registry needs a name")?,
            pools: of_kind("DCSIpHostnamePool"),
            cluster,
        })
    }

    fn variable(&self, name: &str) -> &Value {
        class::variable(&self.cluster, name)
    }

    /// Returns the namespace and the name, as the marks at the site have them.
    pub fn key(&self) -> String {
        format!("{}/{}", self.namespace, self.name)
    }

    pub fn identity(&self) -> Option<&str> {
        self.variable("identity").as_str()
    }

    pub fn enforces_pod_security(&self) -> bool {
        self.variable("podSecurity")
            .as_str()
            .is_some_and(|level| level != "privileged")
    }

    pub fn control_plane_size(&self) -> i64 {
        object::number(&self.cluster, "/spec/topology/controlPlane/replicas").unwrap_or(1)
    }

    pub fn pool_names(&self) -> impl Iterator<Item = String> {
        self.pools.iter().map(ResourceExt::name_any)
    }

    /// Returns the address of the entry of a pool that gives its VM this name.
    pub fn address_of_vm(&self, name: &str) -> Option<Ipv4Addr> {
        let entry = self.entries().find(|entry| entry["machineName"] == name)?;
        entry["ip"].as_str()?.parse().ok()
    }

    /// Returns the addresses in the pools.
    pub fn machine_addresses(&self) -> impl Iterator<Item = Ipv4Addr> {
        self.entries()
            .filter_map(|entry| entry["ip"].as_str()?.parse().ok())
    }

    fn entries(&self) -> impl Iterator<Item = &Value> {
        self.pools
            .iter()
            .flat_map(|pool| items(&pool.data["spec"]["pool"]))
    }

    pub fn credentials_secret(&self) -> &str {
        self.variable("credentialsSecret")
            .as_str()
            .unwrap_or(class::CREDENTIALS_SECRET)
    }

    pub fn registry_ca(&self) -> Option<&str> {
        self.variable("registry")["ca"].as_str()
    }

    pub fn registry_login_secret(&self) -> Option<&str> {
        self.variable("registry")["loginSecret"].as_str()
    }

    /// Returns a field of the variable `placement`.
    pub fn placement(&self, field: &str) -> Option<&str> {
        self.variable("placement")[field].as_str()
    }

    /// Returns whether a control plane machine has other disks than its system disk.
    pub fn has_data_disks(&self) -> bool {
        let disks = self.variable("disks");
        let has_size = |field: &&str| disks[*field] != 0;
        ["containerdGB", "kubeletGB", "etcdGB"].iter().any(has_size)
            || !items(self.variable("extraDisks")).is_empty()
    }

    /// Returns the port group as `SWITCH/NAME`.
    pub fn port_group(&self) -> Option<String> {
        Some(format!(
            "{}/{}",
            self.placement("switch")?,
            self.placement("portGroup")?
        ))
    }

    fn version(&self) -> &str {
        object::text(&self.cluster, "/spec/topology/version")
    }

    pub fn vm_template(&self) -> Option<&str> {
        let listed = items(self.variable("versions"))
            .iter()
            .find(|listed| listed["kubernetes"] == self.version());
        listed?["vmTemplate"].as_str()
    }

    /// Returns the entry of a pool that machines take last.
    pub fn spare_entry(&self) -> Option<&Value> {
        items(&self.pools.first()?.data["spec"]["pool"]).last()
    }

    /// Returns the addresses that the machines will have, with the virtual one.
    pub fn addresses(&self) -> impl Iterator<Item = Ipv4Addr> {
        let endpoint = self.variable("controlPlaneEndpoint");
        let host = endpoint["host"]
            .as_str()
            .filter(|_| endpoint["vrid"].is_number());
        self.machine_addresses()
            .chain(host.and_then(|host| host.parse().ok()))
    }
}

#[cfg(test)]
impl ClusterFile {
    /// Returns a file whose pool has the VM `prod-cp-1` at 10.0.1.11.
    pub fn example() -> Self {
        let text = "
apiVersion: cluster.x-k8s.io/v1beta2
kind: Cluster
metadata: {name: prod}
spec:
  topology:
    classRef: {name: basalt-v1}
    variables: [{name: registry, value: {name: registry.example.com}}]
---
apiVersion: infrastructure.cluster.x-k8s.io/v1beta1
kind: DCSIpHostnamePool
metadata: {name: prod}
spec: {pool: [{ip: 10.0.1.11, machineName: prod-cp-1}]}
";
        Self::parse(text).unwrap()
    }
}
