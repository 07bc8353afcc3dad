//! Clusters of the class `basalt-v1`, as their users write them.

mod group;
pub mod variables;

use cluster_api::v1beta2::{Cluster, ClusterSpec};
use kube::{ResourceExt, core::ObjectMeta};
use serde::Deserialize;
use serde_json::Value;

pub use self::group::{CONTROL_PLANE, Group, GroupSpec, Rollout, SecretUse};
use crate::{
    DCSClusterSpec, LocalReference,
    cluster::{LoadBalancer, LoadBalancerType},
    identity::IdentityReference,
};

/// Name of the class.
pub const NAME: &str = "basalt-v1";

/// A Cluster of the class.
#[derive(Debug)]
pub struct Definition {
    /// Its metadata and its network.
    pub cluster: Cluster,
    /// The control plane, and then the workers.
    pub groups: Vec<Group>,
}

impl Definition {
    /// Reads a Cluster. Returns `None` if it has another class, or lacks the defaults of this one.
    pub fn read(object: &Value) -> Option<Self> {
        let spec = &object["spec"];
        if spec["topology"]["classRef"]["name"] != NAME {
            return None;
        }
        let cluster = Cluster {
            metadata: ObjectMeta::deserialize(&object["metadata"]).ok()?,
            spec: ClusterSpec {
                cluster_network: Option::deserialize(&spec["clusterNetwork"]).ok()?,
                ..ClusterSpec::default()
            },
            status: None,
        };
        let groups = group::groups(&cluster.name_any(), &spec["topology"]).ok()?;
        Some(Self { cluster, groups })
    }

    /// Returns the control plane. No group can override the variables of the whole cluster.
    pub fn control_plane(&self) -> &Group {
        &self.groups[0]
    }

    /// Returns the variables that the rules for a `DCSCluster` read, in the form of its spec.
    pub fn infrastructure(&self) -> DCSClusterSpec {
        let variables = &self.control_plane().variables;
        let endpoint = &variables.control_plane_endpoint;
        let secret = variables.credentials_secret.clone();
        DCSClusterSpec {
            control_plane_load_balancer: LoadBalancer {
                host: endpoint.host.clone(),
                port: endpoint.port.unwrap_or_default(),
                type_: match endpoint.vrid {
                    Some(_) => LoadBalancerType::Internal,
                    None => LoadBalancerType::External,
                },
                vrid: endpoint.vrid.map(i64::from),
                ..LoadBalancer::default()
            },
            credential_secret_ref: Some(LocalReference { name: secret }),
            identity_ref: variables
                .identity
                .clone()
                .map(|name| IdentityReference { name }),
            failure_domains: variables.failure_domains.clone(),
            service_addresses: variables.service_addresses.clone(),
            volumes: variables.volumes.clone(),
            ..DCSClusterSpec::default()
        }
    }
}
