//! Checks of the Kubernetes API. Each returns the fields that clients of workload clusters use.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use base64::{Engine, engine::general_purpose::STANDARD};
use http::Request;
use serde_json::{Map, Value, json};

use super::cluster::{Cluster, is_control_plane, name};

const SYSTEM: &str = "/api/v1/namespaces/kube-system";
const SYSTEM_APPS: &str = "/apis/apps/v1/namespaces/kube-system";

/// Status of each condition.
fn conditions(object: &Value) -> Value {
    let conditions = object["status"]["conditions"]
        .as_array()
        .into_iter()
        .flatten();
    conditions
        .map(|one| {
            (
                one["type"].as_str().unwrap_or_default().to_owned(),
                one["status"].clone(),
            )
        })
        .collect()
}

fn is_ready(object: &Value) -> bool {
    conditions(object)["Ready"] == "True"
}

/// Removes duplicates after normalization: machines of a role are equal.
fn distinct(cluster: &Cluster, values: impl Iterator<Item = Value>) -> Value {
    let distinct: BTreeMap<String, Value> = values
        .map(|value| cluster.normalize(&value))
        .map(|value| (value.to_string(), value))
        .collect();
    distinct.into_values().collect()
}

/// Labels, taints, addresses and conditions of nodes.
pub async fn nodes(cluster: &Cluster) -> Result<Value> {
    let nodes = cluster.list("/api/v1/nodes").await?;
    for node in &nodes {
        let provider_id = node["spec"]["providerID"].as_str().unwrap_or_default();
        ensure!(
            provider_id.starts_with("dcs://"),
            "{} has the provider ID {provider_id:?}",
            name(node)
        );
    }
    let of_role = |role: bool| {
        let nodes = nodes.iter().filter(|node| is_control_plane(node) == role);
        let fields = nodes.map(|node| {
            let labels = node["metadata"]["labels"].as_object().into_iter().flatten();
            let labels: Map<String, Value> = labels
                .filter(|(name, _)| {
                    !["beta.", "node.kubernetes.io/"]
                        .iter()
                        .any(|prefix| name.starts_with(prefix))
                })
                .map(|(name, value)| (name.clone(), value.clone()))
                .collect();
            let mut conditions = conditions(node);
            // flannel sets this one, and memory guests do not run it.
            if let Some(conditions) = conditions.as_object_mut() {
                conditions.remove("NetworkUnavailable");
            }
            json!({
                "labels": labels, "taints": node["spec"]["taints"],
                "addresses": node["status"]["addresses"], "conditions": conditions,
                "kubelet": node["status"]["nodeInfo"]["kubeletVersion"],
            })
        });
        distinct(cluster, fields)
    };
    Ok(json!({"control plane": of_role(true), "workers": of_role(false)}))
}

/// Mirror pods of the control plane.
pub async fn static_pods(cluster: &Cluster) -> Result<Value> {
    let mut found = Map::new();
    for component in [
        "etcd",
        "kube-apiserver",
        "kube-controller-manager",
        "kube-scheduler",
    ] {
        let path =
            format!("{SYSTEM}/pods?labelSelector=tier%3Dcontrol-plane%2Ccomponent%3D{component}");
        let are_ready =
            |pods: &[Value]| pods.len() == cluster.control_plane.len() && pods.iter().all(is_ready);
        let pods = cluster
            .list_until(&path, "ready on every machine", are_ready)
            .await?;
        let fields = pods.iter().map(|pod| {
            // A real API server also copies the zone and the region of the Node.
            let labels = &pod["metadata"]["labels"];
            json!({
                "name": name(pod),
                "labels": {"component": labels["component"], "tier": labels["tier"]},
                "phase": pod["status"]["phase"],
                "image": pod["spec"]["containers"][0]["image"],
            })
        });
        found.insert(component.to_owned(), distinct(cluster, fields));
    }
    Ok(Value::Object(found))
}

async fn document(cluster: &Cluster, path: &str, key: &str) -> Result<Value> {
    let map = cluster.get(path).await?;
    let text = map["data"][key]
        .as_str()
        .with_context(|| format!("{path} has no {key}"))?;
    Ok(serde_saphyr::from_str(text)?)
}

/// `ConfigMap`s of kubeadm, without defaults that providers do not read.
pub async fn kubeadm(cluster: &Cluster) -> Result<Value> {
    let path = format!("{SYSTEM}/configmaps/kubeadm-config");
    let mut configuration = document(cluster, &path, "ClusterConfiguration").await?;
    if let Some(fields) = configuration.as_object_mut() {
        let is_default =
            |name: &str| name.ends_with("ValidityPeriod") || name == "encryptionAlgorithm";
        fields.retain(|name, _| name != "clusterName" && !is_default(name));
    }
    let path = "/api/v1/namespaces/kube-public/configmaps/cluster-info";
    let info = document(cluster, path, "kubeconfig").await?;
    Ok(cluster
        .normalize(&json!({"kubeadm-config": configuration, "cluster-info": info["clusters"]})))
}

/// Returns the bootstrap tokens, and checks that one of them can read what a machine needs to join,
/// but no Secrets.
pub async fn bootstrap_tokens(cluster: &Cluster) -> Result<Value> {
    let secrets = cluster
        .list(&format!(
            "{SYSTEM}/secrets?fieldSelector=type%3Dbootstrap.kubernetes.io%2Ftoken"
        ))
        .await?;
    let field = |secret: &Value, key: &str| {
        let bytes = STANDARD
            .decode(secret["data"][key].as_str().unwrap_or_default())
            .unwrap_or_default();
        String::from_utf8_lossy(&bytes).into_owned()
    };
    let secret = secrets.first().context("there is no bootstrap token")?;
    let token = format!(
        "{}.{}",
        field(secret, "token-id"),
        field(secret, "token-secret")
    );
    let client = cluster.with_token(&token).await?;
    let read = async |path: &str| {
        client
            .request::<Value>(Request::get(path).body(Vec::new())?)
            .await
            .map_err(anyhow::Error::from)
    };
    read(&format!("{SYSTEM}/configmaps/kubeadm-config")).await?;
    read(&format!("{SYSTEM}/configmaps/kubelet-config")).await?;
    ensure!(
        read(&format!("{SYSTEM}/secrets")).await.is_err(),
        "a bootstrap token can read Secrets"
    );
    let usages = secrets.iter().map(|secret| {
        let keys = [
            "auth-extra-groups",
            "usage-bootstrap-authentication",
            "usage-bootstrap-signing",
        ];
        keys.into_iter()
            .map(|key| (key.to_owned(), json!(field(secret, key))))
            .collect()
    });
    Ok(distinct(cluster, usages))
}

/// `CoreDNS` and kube-proxy, which an upgrade of the control plane changes.
pub async fn add_ons(cluster: &Cluster) -> Result<Value> {
    let dns = cluster
        .get(&format!("{SYSTEM_APPS}/deployments/coredns"))
        .await?;
    let corefile = cluster.get(&format!("{SYSTEM}/configmaps/coredns")).await?;
    ensure!(
        corefile["data"]["Corefile"].is_string(),
        "CoreDNS has no Corefile"
    );
    let proxy = cluster
        .get(&format!("{SYSTEM_APPS}/daemonsets/kube-proxy"))
        .await?;
    let image =
        |object: &Value| object["spec"]["template"]["spec"]["containers"][0]["image"].clone();
    Ok(cluster.normalize(&json!({
        "coredns": {"replicas": dns["spec"]["replicas"], "image": image(&dns)},
        "kube-proxy": {"image": image(&proxy)},
    })))
}

/// Evicts a pod of the Deployment `web`, which the scenario has created. Core evicts pods before it
/// deletes a machine.
pub async fn drain(cluster: &Cluster) -> Result<()> {
    const PODS: &str = "/api/v1/namespaces/default/pods";
    let path = format!("{PODS}?labelSelector=app%3Dweb");
    let pods = cluster
        .list_until(&path, "ready", |pods| {
            pods.len() == 2 && pods.iter().all(is_ready)
        })
        .await?;
    let pod = name(&pods[0]);
    let eviction = json!({
        "apiVersion": "policy/v1",
        "kind": "Eviction",
        "metadata": {"name": pod, "namespace": "default"},
    });
    let request =
        Request::post(format!("{PODS}/{pod}/eviction")).header("content-type", "application/json");
    cluster
        .client
        .request::<Value>(request.body(eviction.to_string().into_bytes())?)
        .await?;
    let is_replaced = |pods: &[Value]| {
        pods.len() == 2 && pods.iter().all(|one| name(one) != pod && is_ready(one))
    };
    cluster
        .list_until(&path, "replaced", is_replaced)
        .await
        .map(drop)
}
