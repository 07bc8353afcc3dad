//! Access to the workload cluster, and normalization of what differs between two clusters.

use crypto::pki::KeyPair;
use std::{collections::BTreeMap, path::PathBuf, time::Duration};

use anyhow::{Context, Result};
use base64::{Engine, engine::general_purpose::STANDARD};
use environment::{Environment, cluster::Shape, management, steps, wait};
use http::Request;
use k8s_openapi::api::core::v1::Secret;
use kube::{
    Api, Client, Config,
    config::{KubeConfigOptions, Kubeconfig},
};
use serde_json::{Map, Value};

/// Timeout for effects of controllers.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Fields that identify the items of a list.
const KEYS: [&str; 3] = ["name", "type", "key"];

/// A control plane machine.
pub struct Machine {
    /// Name of its node.
    pub name: String,
    /// Its internal address.
    pub address: String,
}

/// A workload cluster.
pub struct Cluster {
    /// Client with administrator rights.
    pub client: Client,
    /// Control plane machines.
    pub control_plane: Vec<Machine>,
    /// Certificate authority of the cluster, in PEM.
    pub authority: String,
    /// Certificate authority of etcd, in PEM, and its key.
    pub etcd_authority: KeyPair,
    /// Directory for files of the checks.
    pub dir: PathBuf,
    /// Directory of the Go programs.
    pub toolchain: PathBuf,
    kubeconfig: PathBuf,
    /// Texts that are specific to this cluster, and their placeholders.
    placeholders: Vec<(String, String)>,
}

impl Cluster {
    /// Connects to the cluster of a scenario.
    pub async fn connect(environment: &Environment, shape: &Shape) -> Result<Self> {
        let secrets: Api<Secret> =
            Api::namespaced(environment.management.client.clone(), &shape.namespace);
        let authority = async |suffix: &str| -> Result<BTreeMap<String, String>> {
            let secret = secrets.get(&format!("{}-{suffix}", shape.name)).await?;
            let data = secret.data.unwrap_or_default().into_iter();
            Ok(data
                .map(|(key, value)| (key, String::from_utf8_lossy(&value.0).into_owned()))
                .collect())
        };
        let ca = authority("ca").await?;
        let mut etcd = authority("etcd").await?;
        let mut part = |key: &str| {
            etcd.remove(key)
                .with_context(|| format!("the etcd Secret has no {key}"))
        };
        let kubeconfig = steps::kubeconfig(environment, shape).await?;
        let mut cluster = Self {
            client: management::client(&kubeconfig).await?,
            control_plane: Vec::new(),
            authority: ca
                .get("tls.crt")
                .cloned()
                .context("the ca Secret has no certificate")?,
            etcd_authority: KeyPair {
                certificate: part("tls.crt")?,
                key: part("tls.key")?.into(),
            },
            dir: environment.dir.clone(),
            toolchain: environment.toolchain.clone(),
            kubeconfig,
            placeholders: Vec::new(),
        };
        cluster.read_names(shape).await?;
        Ok(cluster)
    }

    async fn read_names(&mut self, shape: &Shape) -> Result<()> {
        let mut add = |text: String, placeholder: &str| {
            self.placeholders.push((text, placeholder.to_owned()));
        };
        add(
            format!("--cluster-name={}", shape.name),
            "--cluster-name={cluster}",
        );
        add(shape.endpoint().to_string(), "{endpoint}");
        add(shape.version.clone(), "{version}");
        add(STANDARD.encode(&self.authority), "{authority}");
        let config = self
            .get("/api/v1/namespaces/kube-system/configmaps/kubeadm-config")
            .await?;
        let config: Value = serde_saphyr::from_str(
            config["data"]["ClusterConfiguration"]
                .as_str()
                .unwrap_or_default(),
        )?;
        for (field, placeholder) in [("podSubnet", "{pods}."), ("serviceSubnet", "{services}.")] {
            let subnet = config["networking"][field]
                .as_str()
                .and_then(|subnet| Some(subnet.rsplit_once("0.0/")?.0));
            let prefix =
                subnet.with_context(|| format!("{field} is smaller than a /16 network"))?;
            self.placeholders
                .push((prefix.to_owned(), placeholder.to_owned()));
        }
        for node in self.list("/api/v1/nodes").await? {
            let addresses = node["status"]["addresses"].as_array().into_iter().flatten();
            let internal = addresses
                .into_iter()
                .find(|address| address["type"] == "InternalIP");
            let address = internal
                .and_then(|address| address["address"].as_str())
                .context("a node has no address")?;
            let name = name(&node).to_owned();
            let address = address.to_owned();
            let is_control_plane = is_control_plane(&node);
            let role = if is_control_plane {
                "control-plane"
            } else {
                "worker"
            };
            self.placeholders
                .push((name.clone(), format!("{{{role}}}")));
            self.placeholders
                .push((address.clone(), format!("{{{role}-address}}")));
            if is_control_plane {
                self.control_plane.push(Machine { name, address });
            }
        }
        // Some texts contain others, such as `10.0.0.10` and `10.0.0.1`.
        self.placeholders
            .sort_by_key(|(text, _)| std::cmp::Reverse(text.len()));
        Ok(())
    }

    /// Creates a client with a bearer token.
    pub async fn with_token(&self, token: &str) -> Result<Client> {
        let mut kubeconfig = Kubeconfig::read_from(&self.kubeconfig)?;
        for user in &mut kubeconfig.auth_infos {
            user.auth_info = Some(serde_json::from_value(serde_json::json!({"token": token}))?);
        }
        Ok(Client::try_from(
            Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default()).await?,
        )?)
    }

    /// Reads a document of the API.
    pub async fn get(&self, path: &str) -> Result<Value> {
        let request = Request::get(path).body(Vec::new())?;
        self.client
            .request(request)
            .await
            .with_context(|| format!("cannot read {path}"))
    }

    /// Reads the items of a list.
    pub async fn list(&self, path: &str) -> Result<Vec<Value>> {
        Ok(self.get(path).await?["items"]
            .as_array()
            .cloned()
            .unwrap_or_default())
    }

    /// Reads a list until its items meet a condition.
    pub async fn list_until(
        &self,
        path: &str,
        what: &str,
        holds: impl Fn(&[Value]) -> bool,
    ) -> Result<Vec<Value>> {
        wait::until(TIMEOUT, async || {
            let items = self.list(path).await?;
            Ok(if holds(&items) {
                Ok(items)
            } else {
                Err(format!("{path}: {items:?} is not {what}"))
            })
        })
        .await
    }

    /// Replaces names and addresses by placeholders.
    pub fn replace(&self, text: &str) -> String {
        self.placeholders
            .iter()
            .fold(text.to_owned(), |text, (from, to)| {
                text.replace(from.as_str(), to)
            })
    }

    /// Replaces names and addresses by placeholders, and converts lists of named objects to maps.
    pub fn normalize(&self, value: &Value) -> Value {
        match value {
            Value::String(text) => self.replace(text).into(),
            Value::Array(items) => {
                let items: Vec<Value> = items.iter().map(|item| self.normalize(item)).collect();
                by_key(&items).map_or(Value::Array(items), Value::Object)
            }
            Value::Object(fields) => fields
                .iter()
                .map(|(name, value)| (name.clone(), self.normalize(value)))
                .collect(),
            other => other.clone(),
        }
    }
}

fn by_key(items: &[Value]) -> Option<Map<String, Value>> {
    let by = |key: &str| {
        let mut map = Map::new();
        for item in items {
            let mut fields = item.as_object()?.clone();
            let Some(Value::String(name)) = fields.remove(key) else {
                return None;
            };
            map.insert(name, Value::Object(fields));
        }
        (!items.is_empty() && map.len() == items.len()).then_some(map)
    };
    KEYS.into_iter().find_map(by)
}

/// Name of an object.
pub fn name(object: &Value) -> &str {
    object["metadata"]["name"].as_str().unwrap_or_default()
}

/// Whether a node belongs to the control plane.
pub fn is_control_plane(node: &Value) -> bool {
    node["metadata"]["labels"]
        .get("node-role.kubernetes.io/control-plane")
        .is_some()
}
