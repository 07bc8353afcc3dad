//! Workload clusters from the published DCS manifests. Only placeholders (`<…>`), replicas and the
//! boot format are replaced.

use std::{collections::BTreeMap, fs, net::Ipv4Addr};

use anyhow::{Context, Result, bail};
use base64::{Engine, engine::general_purpose::STANDARD};
use cluster_api::etcd::installed_with;
use serde_json::{Value, json};
use xtask::paths;

use crate::{
    cluster::{BootFormat, Shape},
    manifests,
};

impl Shape {
    /// Returns the objects of the cluster in the published order.
    pub(crate) fn published(&self) -> Result<Vec<Value>> {
        let mut objects = vec![
            json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": self.namespace}}),
        ];
        let values = self.values();
        for Published { file, documents } in PUBLISHED {
            let path = paths::workspace()
                .join("e2e/environment/manifests/published")
                .join(file);
            let text = fs::read_to_string(&path)
                .with_context(|| format!("cannot read {}", path.display()))?;
            let page = pages(&text);
            for index in *documents {
                let document = page
                    .get(*index)
                    .with_context(|| format!("{file} has no document {index}"))?;
                let text = fill(document, &values)?;
                objects.extend(
                    manifests::documents(&text)
                        .with_context(|| format!("{file}, document {index}"))?,
                );
            }
        }
        for object in &mut objects {
            self.adjust(object);
        }
        if self.workers == 0 {
            objects.retain(|object| !is_for_workers(object));
        }
        Ok(objects)
    }

    /// Returns the variables of the templates for `clusterctl generate cluster`.
    pub fn variables(&self) -> BTreeMap<&'static str, String> {
        let mut values = self.values();
        let variables = [
            ("DCS_CONTROL_PLANE_HOST", "load-balancer-ip-or-domain-name"),
            ("DCS_CONTROL_PLANE_POOL", "iphostname-pool-name"),
            ("DCS_CREDENTIALS_SECRET", "auth-secret-name"),
            ("DCS_DATASTORE_CLUSTER", "datastore-cluster-name"),
            ("DCS_FOLDER", "folder-name"),
            ("DCS_PORT_GROUP", "port-group-name"),
            ("DCS_SSH_KEY", "ssh-authorized-keys"),
            ("DCS_SWITCH", "dv-switch-name"),
            ("DCS_VM_TEMPLATE", "vm-template-name"),
        ];
        let variables = variables
            .into_iter()
            .filter_map(|(name, value)| Some((name, values.remove(value)?)));
        let format = (self.boot == BootFormat::CloudConfig)
            .then(|| ("DCS_BOOT_FORMAT", "cloud-config".to_owned()));
        variables
            .chain([("DCS_WORKER_POOL", format!("{}-worker-pool", self.name))])
            .chain(format)
            .collect()
    }

    fn adjust(&self, object: &mut Value) {
        if object["kind"] != "Namespace" {
            object["metadata"]["namespace"] = json!(self.namespace);
        }
        for pointer in [
            "/spec/template/spec/bootstrap/configRef",
            "/spec/template/spec/infrastructureRef",
        ] {
            if let Some(reference) = object.pointer_mut(pointer) {
                reference["namespace"] = json!(self.namespace);
            }
        }
        match object["kind"].as_str() {
            Some("KubeadmControlPlane") => {
                object["spec"]["replicas"] = json!(self.control_plane);
                if self.control_plane < 3 {
                    // The published value 0 requires three machines.
                    object["spec"]["rolloutStrategy"]["rollingUpdate"]["maxSurge"] = json!(1);
                }
            }
            Some("MachineDeployment") => object["spec"]["replicas"] = json!(self.workers),
            _ => {}
        }
        if self.boot == BootFormat::CloudConfig {
            for pointer in ["/spec/kubeadmConfigSpec", "/spec/template/spec"] {
                if let Some(spec) = object.pointer_mut(pointer)
                    && spec.get("format").is_some()
                {
                    spec["format"] = json!("cloud-config");
                }
            }
        }
    }

    /// Values of the placeholders.
    pub(crate) fn values(&self) -> BTreeMap<String, String> {
        let name = &self.name;
        let mut values = BTreeMap::new();
        let mut set = |key: &str, value: String| {
            values.insert(key.to_owned(), value);
        };
        set("cluster-name", name.clone());
        set("auth-secret-name", format!("{name}-credentials"));
        set("plain-text-auth-user", "basalt".into());
        set("plain-text-auth-key", "Basalt@12345".into());
        set("plain-text-endpoint", self.network.endpoint());
        set("plain-text-user-type", "interconnect".into());
        set("iphostname-pool-name", format!("{name}-cp-pool"));
        set("machine-template-name", format!("{name}-cp-template"));
        set(
            "cp-dcs-machine-template-name",
            format!("{name}-cp-template"),
        );
        set(
            "load-balancer-ip-or-domain-name",
            self.endpoint().to_string(),
        );
        set("site", "5A1C0D3E".into());
        set("vm-template-name", self.vm_template.clone());
        set("folder-name", "kubernetes".into());
        set("dv-switch-name", "dvs-kubernetes".into());
        set("port-group-name", "pg-nodes".into());
        set("additional-dvs", "dvs-kubernetes".into());
        set("additional-port-group", "pg-storage".into());
        set("datastore-cluster-name", "dsc-kubernetes".into());
        set("control-plane-kubernetes-version", self.version.clone());
        set("worker-kubernetes-version", self.version.clone());
        set("dns-image-tag", "1.14.2".into());
        let version = self.version.parse().ok();
        let (major, minor) = version
            .as_ref()
            .and_then(installed_with)
            .unwrap_or_default();
        // No upgrade of etcd demands a later patch release.
        set("etcd-image-tag", format!("v{major}.{minor}.20"));
        set(
            "ssh-authorized-keys",
            "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIExampleExampleExampleExampleExampleExampleExam \
             demo"
                .into(),
        );
        set(
            "base64-encoded-secret",
            STANDARD.encode(rand::random::<[u8; 32]>()),
        );
        set("pods-cidr", format!("10.{}.0.0/16", 120 + self.index % 100));
        set(
            "services-cidr",
            format!("10.{}.0.0/16", 20 + self.index % 50),
        );
        set("kube-ovn-join-cidr", "100.64.0.0/16".into());
        for (key, value) in [
            ("cpu-cores", "4"),
            ("worker-cpu", "4"),
            ("memory-mb", "4096"),
            ("worker-memory", "4096"),
        ] {
            set(key, value.into());
        }
        values.extend(self.pool_values());
        values
    }

    /// Values of the placeholders in the entries of the pools.
    fn pool_values(&self) -> BTreeMap<String, String> {
        let name = &self.name;
        let mut values = BTreeMap::new();
        let mut set = |key: &str, value: String| {
            values.insert(key.to_owned(), value);
        };
        for (host, control_plane) in (1..=3_u8).zip(self.control_plane_addresses()) {
            for (prefix, role, ip) in [
                ("", "cp", control_plane),
                ("worker-", "worker", self.worker_address(host)),
            ] {
                set(&format!("{prefix}ip-{host}"), ip.to_string());
                set(
                    &format!("{prefix}hostname-{host}"),
                    format!("{name}-{role}-{host}"),
                );
                set(
                    &format!("{prefix}machine-name-{host}"),
                    format!("{name}-{role}-{host}"),
                );
                let [first, second, third, fourth] = ip.octets();
                let extra = Ipv4Addr::new(first, second + 1, third, fourth);
                set(&format!("{prefix}additional-ip-{host}"), extra.to_string());
            }
        }
        for prefix in ["", "worker-"] {
            set(&format!("{prefix}cidr-prefix-length"), "16".into());
            set(
                &format!("{prefix}gateway"),
                self.network.address(0, 1).to_string(),
            );
            set(
                &format!("{prefix}dns"),
                self.network.address(0, 1).to_string(),
            );
            set(
                &format!("{prefix}additional-cidr-prefix-length"),
                "16".into(),
            );
            set(&format!("{prefix}additional-gateway"), String::new());
            set(&format!("{prefix}additional-dns"), String::new());
        }
        values
    }
}

/// A file of the published manifests.
struct Published {
    file: &'static str,
    /// Indexes of the documents that a cluster needs. The others are variants and excerpts.
    documents: &'static [usize],
}

const PUBLISHED: &[Published] = &[
    Published {
        file: "infrastructure.yaml",
        documents: &[1, 2, 5],
    },
    Published {
        file: "create-cluster.yaml",
        documents: &[1, 2, 3],
    },
    Published {
        file: "workers.yaml",
        documents: &[0, 1, 2, 3],
    },
];

fn is_for_workers(object: &Value) -> bool {
    let name = object["metadata"]["name"].as_str().unwrap_or_default();
    ["-worker-pool", "-worker-template", "-worker-kct", "-md-0"]
        .iter()
        .any(|suffix| name.ends_with(suffix))
}

/// Splits a file into its documents.
fn pages(text: &str) -> Vec<String> {
    let mut documents = vec![String::new()];
    for line in text.lines() {
        if line.trim_end() == "---" {
            documents.push(String::new());
        } else if let Some(last) = documents.last_mut() {
            last.push_str(line);
            last.push('\n');
        }
    }
    documents.retain(|document| !document.trim().is_empty());
    documents
}

/// Replaces placeholders. Fails if one has no value.
pub(crate) fn fill(text: &str, values: &BTreeMap<String, String>) -> Result<String> {
    let mut filled = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(start) = rest.find('<') {
        let (before, from) = rest.split_at(start);
        filled.push_str(before);
        let name = from[1..].split('>').next().unwrap_or_default();
        let is_name = !name.is_empty()
            && name
                .chars()
                .all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-');
        if is_name && from.len() > name.len() + 1 {
            let Some(value) = values.get(name) else {
                bail!("the placeholder <{name}> has no value")
            };
            filled.push_str(value);
            rest = &from[name.len() + 2..];
        } else {
            filled.push('<');
            rest = &from[1..];
        }
    }
    filled.push_str(rest);
    Ok(filled)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::Network;

    fn shape(boot: BootFormat) -> Shape {
        Shape {
            boot,
            ..Shape::new("demo", "v1.36.8".into(), Network::ISOLATED)
        }
    }

    #[test]
    fn published_manifests_are_complete() {
        let objects = shape(BootFormat::Ignition).published().unwrap();
        let kinds: Vec<_> = objects
            .iter()
            .map(|object| object["kind"].as_str().unwrap())
            .collect();
        let control_plane =
            "Secret DCSIpHostnamePool DCSMachineTemplate DCSCluster Cluster KubeadmControlPlane";
        let workers =
            "DCSIpHostnamePool DCSMachineTemplate KubeadmConfigTemplate MachineDeployment";
        assert_eq!(
            kinds.join(" "),
            format!("Namespace {control_plane} {workers}")
        );
        assert!(
            !manifests::list(&objects).contains("... ("),
            "an excerpt is included"
        );
    }

    #[test]
    fn cloud_config_changes_the_format() {
        let ignition = shape(BootFormat::Ignition).published().unwrap();
        let cloud = shape(BootFormat::CloudConfig).published().unwrap();
        let count = |objects: &[Value], text: &str| manifests::list(objects).matches(text).count();
        assert_eq!(count(&ignition, r#""format":"ignition""#), 2);
        assert_eq!(count(&cloud, r#""format":"cloud-config""#), 2);
    }

    #[test]
    fn placeholders_need_values() {
        let error = fill("name: <no-such-thing>", &BTreeMap::new()).unwrap_err();
        assert!(error.to_string().contains("<no-such-thing>"));
    }
}
