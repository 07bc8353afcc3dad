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
        ensure!(
            class::variable(&cluster, "identity").is_null(),
            "remove the variable identity, because this cluster uses the login in site.yaml"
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

    /// Returns the port group as `SWITCH/NAME`.
    pub fn port_group(&self) -> Option<String> {
        Some(format!(
            "{}/{}",
            self.placement("switch")?,
            self.placement("portGroup")?
        ))
    }

    /// Returns whether any group can have a worker. Cluster API's default is one replica.
    pub fn has_workers(&self) -> bool {
        let groups = &self.cluster.data["spec"]["topology"]["workers"]["machineDeployments"];
        items(groups).iter().any(|group| group["replicas"] != 0)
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
        let entries = self
            .pools
            .iter()
            .flat_map(|pool| items(&pool.data["spec"]["pool"]));
        entries
            .map(|entry| &entry["ip"])
            .chain(endpoint["vrid"].is_number().then_some(&endpoint["host"]))
            .filter_map(|address| address.as_str()?.parse().ok())
    }
}
