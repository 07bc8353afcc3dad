//! The text of a cluster's file. A serializer would not write its comments.

use std::net::Ipv4Addr;

use serde_json::Value;

use super::{
    flags::Flags,
    registry::Registry,
    settings::{Network, Settings},
};
use crate::{class, object::is_empty};

/// What only some files have.
#[derive(Default)]
pub struct Additions {
    /// The variable `registry`.
    pub registry: Option<Registry>,
    /// Whether to keep the control plane VMs on different hosts, if the site can.
    pub control_plane_ha: bool,
    /// Whether the cluster has the keys of others.
    pub is_management_cluster: bool,
    /// The spec of another cluster's `EtcdBackup`.
    pub backup: Option<Value>,
}

pub(super) fn render(flags: &Flags, settings: &Settings, additions: &Additions) -> String {
    let name = &flags.name;
    let network = &settings.network;
    [
        cluster(flags, settings),
        optional_variables(flags, settings, additions),
        flags
            .volumes_gb
            .map(|total| volumes_variable(total, settings))
            .unwrap_or_default(),
        additions
            .registry
            .as_ref()
            .map(registry_variable)
            .unwrap_or_default(),
        pool(
            &format!("{name}-control-plane"),
            &format!("{name}-cp"),
            &network.control_plane,
            network,
        ),
        pool(
            &format!("{name}-workers"),
            &format!("{name}-worker"),
            &network.workers,
            network,
        ),
        additions
            .backup
            .as_ref()
            .map(|spec| backup(name, spec))
            .unwrap_or_default(),
    ]
    .concat()
}

fn cluster(flags: &Flags, settings: &Settings) -> String {
    let Flags {
        control_plane,
        workers,
        ..
    } = flags;
    let name = scalar(&flags.name);
    let class = class::NAME;
    let pods = flags.pod_range.trunc();
    let services = flags.service_range.trunc();
    let version = &settings.version;
    let vm_template = scalar(&settings.vm_template);
    let host = scalar(&settings.network.endpoint);
    let balancer = match settings.network.vrid {
        Some(vrid) => {
            format!("vrid: {vrid} # The control plane machines serve this address themselves.")
        }
        None => {
            "port: 6443 # Your load balancer forwards it to the whole pool of the control plane."
                .to_owned()
        }
    };
    let placement: String = settings
        .placement
        .iter()
        .map(|(field, value)| format!("\n        {field}: {}", scalar(value)))
        .collect();
    format!(
        "\
# After an edit, preview it with `kubectl basalt plan --filename FILE`, and apply this file again.
apiVersion: cluster.x-k8s.io/v1beta2
kind: Cluster
metadata:
  name: {name}
  labels: # These select add-ons.
    infrastructure.cluster.x-k8s.io/network-plugin: flannel
    infrastructure.cluster.x-k8s.io/network-plugin-version: v0.28.9
spec:
  clusterNetwork: # These ranges cannot be changed later.
    pods:
      cidrBlocks:
      - {pods}
    services:
      cidrBlocks:
      - {services}
  topology:
    classRef:
      name: {class}
    version: {version}
    controlPlane:
      replicas: {control_plane}
    workers:
      machineDeployments:
      - name: workers
        class: workers
        replicas: {workers}
    variables:
    - name: controlPlaneEndpoint
      value:
        host: {host}
        {balancer}
    - name: versions # To upgrade, add an item here, and change `version` above.
      value:
      - kubernetes: {version}
        vmTemplate: {vm_template}
    - name: placement
      value:{placement}
    - name: size
      value:
        cpus: 4
        memoryMB: 8192
"
    )
}

fn optional_variables(flags: &Flags, settings: &Settings, additions: &Additions) -> String {
    let mut text = String::new();
    if additions.control_plane_ha {
        text += "    - name: controlPlaneHA # One host runs one of these VMs.\n      value: true\n";
    }
    if additions.is_management_cluster {
        text += "    - name: podSecurity # Privileged pods could read the keys of all clusters.\n";
        text += "      value: baseline\n";
    }
    for (variable, value) in [
        ("identity", &flags.identity),
        ("credentialsSecret", &flags.credentials_secret),
    ] {
        if let Some(value) = value {
            text += &format!("    - name: {variable}\n      value: {}\n", scalar(value));
        }
    }
    for (variable, values) in [
        ("timeServers", &settings.network.time_servers),
        ("sshKeys", &settings.ssh_keys),
    ] {
        if !values.is_empty() {
            text += &format!("    - name: {variable}\n      value:\n");
            text.extend(
                values
                    .iter()
                    .map(|value| format!("      - {}\n", scalar(value))),
            );
        }
    }
    text
}

fn volumes_variable(total_gb: u32, settings: &Settings) -> String {
    let mut fields = format!("totalGB: {total_gb}\n");
    for (field, name) in &settings.placement {
        if ["datastore", "datastoreCluster"].contains(field) {
            fields += &format!("{field}s:\n- {}\n", scalar(name));
        }
    }
    format!(
        "    - name: volumes\n      value:\n{}",
        indented(&fields, 8)
    )
}

fn registry_variable(registry: &Registry) -> String {
    let mut fields = format!("name: {}\n", scalar(&registry.name));
    if let Some(secret) = &registry.login_secret {
        fields += &format!("loginSecret: {}\n", scalar(secret));
    }
    if !registry.ca.is_empty() {
        fields += &format!("ca: |\n{}", indented(&registry.ca, 2));
    }
    format!(
        "    - name: registry\n      value:\n{}",
        indented(&fields, 8)
    )
}

fn backup(cluster: &str, spec: &Value) -> String {
    let name = scalar(cluster);
    let fields: String = ["keySecretName", "folder", "s3", "interval", "keep"]
        .into_iter()
        .filter(|field| !is_empty(&spec[field]))
        .map(|field| format!("  {field}: {}\n", spec[field]))
        .collect();
    format!(
        "\
---
apiVersion: operations.cluster.x-k8s.io/v1alpha1
kind: EtcdBackup
metadata:
  name: {name}
spec:
  clusterName: {name}
{fields}"
    )
}

/// Returns a text with spaces before each line.
pub fn indented(text: &str, spaces: usize) -> String {
    text.lines()
        .map(|line| format!("{:spaces$}{line}\n", ""))
        .collect()
}

fn pool(name: &str, machine_prefix: &str, addresses: &[Ipv4Addr], network: &Network) -> String {
    let mask = network.gateway.prefix_len();
    let gateway = network.gateway.addr();
    let dns: Vec<_> = network
        .dns_servers
        .iter()
        .map(Ipv4Addr::to_string)
        .collect();
    let dns = scalar(&dns.join(";"));
    let entries: String = addresses
        .iter()
        .zip(1..)
        .map(|(ip, number)| {
            format!(
                "  - {{machineName: {machine_prefix}-{number}, ip: {ip}, mask: \"{mask}\", \
                 gateway: {gateway}, dns: {dns}}}\n"
            )
        })
        .collect();
    format!(
        "\
---
apiVersion: infrastructure.cluster.x-k8s.io/v1beta1
kind: DCSIpHostnamePool
metadata:
  name: {name}
spec:
  pool: # Keep one entry more than machines, for rollouts.
{entries}"
    )
}

/// Returns a text in YAML, with quotes unless every parser reads it as this text.
pub fn scalar(text: &str) -> String {
    const KEYWORDS: [&str; 12] = [
        "false", "inf", "infinity", "n", "nan", "no", "null", "off", "on", "true", "y", "yes",
    ];
    let is_word = text.starts_with(|letter: char| letter.is_ascii_alphabetic())
        && text
            .chars()
            .all(|letter| letter.is_ascii_alphanumeric() || "-._/".contains(letter))
        && !KEYWORDS.contains(&text.to_lowercase().as_str());
    if is_word || text.parse::<Ipv4Addr>().is_ok() {
        text.to_owned()
    } else {
        Value::from(text).to_string()
    }
}
