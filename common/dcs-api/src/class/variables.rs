//! The variables that rules read, after Cluster API has added their defaults. The schemas of the
//! class describe each field.

#![allow(missing_docs)]

use std::collections::BTreeMap;

use kubeadm::api::spec::Format;
use serde::Deserialize;

use crate::{cluster::ComputeClusterReference, volumes::Volumes};

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Variables {
    pub control_plane_endpoint: Endpoint,
    #[serde(default, rename = "controlPlaneHA")]
    pub control_plane_ha: bool,
    pub control_plane_max_surge: usize,
    pub credentials_secret: String,
    pub identity: Option<String>,
    #[serde(default)]
    pub failure_domains: Vec<ComputeClusterReference>,
    #[serde(default)]
    pub service_addresses: Vec<String>,
    pub volumes: Option<Volumes>,
    pub kube_proxy: Option<bool>,
    pub versions: Vec<Version>,
    pub placement: Placement,
    pub size: Size,
    pub disks: Disks,
    #[serde(default)]
    pub extra_disks: Vec<ExtraDisk>,
    pub pool: Option<Pool>,
    pub registry: Option<Registry>,
    #[serde(default)]
    pub files: Vec<File>,
    #[serde(default)]
    pub pre_kubeadm_commands: Vec<String>,
    #[serde(default)]
    pub post_kubeadm_commands: Vec<String>,
    #[serde(default)]
    pub kubelet_arguments: BTreeMap<String, String>,
    #[serde(default)]
    pub taints: Vec<Taint>,
    pub boot: Option<Boot>,
}

#[derive(Debug, Deserialize)]
pub struct Boot {
    pub format: Format,
}

/// The fields that identify a taint.
#[derive(Debug, PartialEq, Eq, Deserialize)]
pub struct Taint {
    pub key: String,
    pub effect: String,
}

#[derive(Debug, Deserialize)]
pub struct Endpoint {
    pub host: String,
    pub port: Option<i32>,
    pub vrid: Option<u8>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Version {
    pub kubernetes: String,
    pub vm_template: String,
    #[serde(rename = "coreDNS")]
    pub core_dns: Option<String>,
    pub etcd: Option<String>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Placement {
    pub folder: Option<String>,
    pub compute_cluster: Option<String>,
    pub switch: String,
    pub port_group: String,
    pub datastore: Option<String>,
    pub datastore_cluster: Option<String>,
    pub etcd_datastore: Option<String>,
    pub iso_datastore: Option<String>,
}

impl Placement {
    /// Returns the port group as inventories and identities list it.
    pub fn switch_and_port_group(&self) -> String {
        format!("{}/{}", self.switch, self.port_group)
    }
}

#[derive(Debug, Deserialize)]
pub struct Size {
    pub cpus: i64,
    #[serde(rename = "memoryMB")]
    pub memory_mb: i64,
}

/// Sizes in GB.
#[derive(Debug, Deserialize)]
pub struct Disks {
    #[serde(rename = "systemGB")]
    pub system: i64,
    #[serde(rename = "containerdGB")]
    pub containerd: i64,
    #[serde(rename = "kubeletGB")]
    pub kubelet: i64,
    #[serde(rename = "etcdGB")]
    pub etcd: i64,
}

#[derive(Debug, Deserialize)]
pub struct ExtraDisk {
    pub path: String,
    #[serde(rename = "sizeGB")]
    pub size_gb: i64,
    pub datastore: Option<String>,
}

#[derive(Debug, Deserialize)]
pub struct Pool {
    pub name: String,
    pub ipam: Option<Ipam>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Ipam {
    pub api_group: Option<String>,
    pub kind: String,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Registry {
    pub name: String,
    pub login_secret: Option<String>,
}

#[derive(Debug, Deserialize)]
pub struct File {
    pub path: String,
    pub content: Option<String>,
    pub secret: Option<SecretKey>,
}

#[derive(Debug, Deserialize)]
pub struct SecretKey {
    pub name: String,
    pub key: String,
}
