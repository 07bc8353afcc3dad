//! An existing cluster, whose settings are the defaults of a new one.

use std::net::Ipv4Addr;

use kube::{ResourceExt, core::DynamicObject};
use serde::Deserialize;
use serde_json::Value;

use super::{file::Additions, flags::Flags, registry::Registry};
use crate::{
    class,
    object::{Objects, items, text},
};

/// What a new cluster takes from another one.
pub struct Model {
    /// The other Cluster.
    pub cluster: DynamicObject,
    /// An entry in the pool of its control plane.
    entry: Value,
    /// The spec of its `EtcdBackup`.
    backup: Option<Value>,
    /// The VRRP router IDs of all known clusters.
    router_ids: Vec<u64>,
}

impl Model {
    /// Finds what belongs to a Cluster of the class among the objects.
    pub fn new(cluster: &DynamicObject, objects: &Objects) -> Self {
        let name = cluster.name_any();
        let namespace = cluster.namespace().unwrap_or_default();
        let pool = class::definition(cluster).and_then(|definition| {
            let name = definition.control_plane().pool()?;
            objects.get("DCSIpHostnamePool", &namespace, name)
        });
        let backup = objects.of_kind("EtcdBackup").find(|backup| {
            backup.namespace() == cluster.namespace() && text(backup, "/spec/clusterName") == name
        });
        let of_balancer =
            |site: &DynamicObject| site.data["spec"]["controlPlaneLoadBalancer"]["vrid"].as_u64();
        let router_ids = objects
            .of_kind("Cluster")
            .filter_map(router_id)
            .chain(objects.of_kind("DCSCluster").filter_map(of_balancer));
        Self {
            cluster: cluster.clone(),
            entry: pool
                .map(|pool| pool.data["spec"]["pool"][0].clone())
                .unwrap_or_default(),
            backup: backup.map(|backup| backup.data["spec"].clone()),
            router_ids: router_ids.collect(),
        }
    }

    fn variable(&self, name: &str) -> &Value {
        class::variable(&self.cluster, name)
    }

    /// Returns the names of the Secrets that a cluster like this one needs in its namespace.
    pub fn secrets(&self) -> Vec<&str> {
        let site = self
            .variable("credentialsSecret")
            .as_str()
            .unwrap_or(class::CREDENTIALS_SECRET);
        let backup = self.backup.as_ref().unwrap_or(&Value::Null);
        let others = [
            &self.variable("registry")["loginSecret"],
            &backup["keySecretName"],
            &backup["s3"]["secretName"],
        ];
        let site = self.variable("identity").is_null().then_some(site);
        site.into_iter()
            .chain(others.into_iter().filter_map(Value::as_str))
            .collect()
    }

    /// Fills the flags that are not set, except the addresses.
    pub fn complete(&self, mut flags: Flags) -> Flags {
        if flags.identity.is_none() && flags.credentials_secret.is_none() {
            flags.identity = owned(self.variable("identity"));
            flags.credentials_secret = owned(self.variable("credentialsSecret"))
                .filter(|name| name != class::CREDENTIALS_SECRET);
        }
        if flags.vm_template.is_none() {
            let version = flags
                .kubernetes_version
                .get_or_insert_with(|| text(&self.cluster, "/spec/topology/version").to_owned());
            let listed = items(self.variable("versions"))
                .iter()
                .find(|listed| listed["kubernetes"] == **version);
            flags.vm_template = listed.and_then(|listed| owned(&listed["vmTemplate"]));
        }
        let keys: Vec<_> = items(self.variable("sshKeys"))
            .iter()
            .filter_map(Value::as_str)
            .collect();
        fill(
            &mut flags.ssh_key,
            (!keys.is_empty()).then(|| keys.join("\n")),
        );
        self.complete_placement(&mut flags);
        self.complete_network(&mut flags);
        flags
    }

    fn complete_placement(&self, flags: &mut Flags) {
        let field = |name| owned(&self.variable("placement")[name]);
        flags
            .compute_cluster
            .get_or_insert(field("computeCluster").unwrap_or_default());
        flags
            .folder
            .get_or_insert(field("folder").unwrap_or_default());
        fill(&mut flags.provisioning, field("provisioning"));
        let port_group = field("switch").zip(field("portGroup"));
        fill(
            &mut flags.port_group,
            port_group.map(|(switch, name)| format!("{switch}/{name}")),
        );
        if flags.datastore.is_none() && flags.datastore_cluster.is_none() {
            flags.datastore = field("datastore");
            flags.datastore_cluster = field("datastoreCluster");
        }
    }

    fn complete_network(&self, flags: &mut Flags) {
        let length = |mask: String| {
            mask.parse::<Ipv4Addr>()
                .map_or(mask, |dotted| dotted.to_bits().leading_ones().to_string())
        };
        let gateway = owned(&self.entry["gateway"]).zip(owned(&self.entry["mask"]).map(length));
        fill(
            &mut flags.gateway,
            gateway.map(|(address, length)| format!("{address}/{length}")),
        );
        fill(
            &mut flags.dns_servers,
            owned(&self.entry["dns"]).map(|all| all.replace(';', ",")),
        );
        let time_servers: Vec<_> = items(self.variable("timeServers"))
            .iter()
            .filter_map(Value::as_str)
            .collect();
        flags.time_servers.get_or_insert(time_servers.join(","));
        let next = match router_id(&self.cluster) {
            Some(own) => (own..=255)
                .find(|id| !self.router_ids.contains(id))
                .map(|id| id.to_string()),
            None => Some("none".to_owned()),
        };
        fill(&mut flags.vrid, next);
    }

    /// Returns the settings that are not flags.
    pub fn additions(&self) -> Additions {
        Additions {
            registry: Registry::deserialize(self.variable("registry")).ok(),
            control_plane_ha: self.variable("controlPlaneHA") == true,
            is_management_cluster: false,
            backup: self.backup.clone(),
        }
    }
}

fn router_id(cluster: &DynamicObject) -> Option<u64> {
    class::variable(cluster, "controlPlaneEndpoint")["vrid"].as_u64()
}

fn owned(text: &Value) -> Option<String> {
    text.as_str().map(str::to_owned)
}

fn fill(flag: &mut Option<String>, default: Option<String>) {
    *flag = flag.take().or(default);
}
