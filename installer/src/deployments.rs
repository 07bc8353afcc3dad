//! How the providers run in the cluster that they manage. The same function changes the packages,
//! which `clusterctl upgrade` installs, and the Deployments that already run.

use anyhow::Result;
use kubectl_basalt::object::items;
use local_cluster::providers::{ALL, BACKUP, DCS};
use serde_json::{Value, json};

use crate::site_file::{Share, ShareAddress};

const CONTROL_PLANE: &str = "node-role.kubernetes.io/control-plane";

/// What the Deployments depend on.
pub struct Layout<'a> {
    pub share: &'a ShareAddress,
    /// The group of the backups on the share.
    pub backup_group: u32,
    pub control_plane_size: i64,
}

impl Layout<'_> {
    /// Changes the Deployments of a package. Other documents keep their text, because the quotes
    /// around a variable of clusterctl decide its type.
    pub fn in_package(&self, text: &str) -> Result<String> {
        const SEPARATOR: &str = "\n---\n";
        let mut documents = Vec::new();
        for document in text.split(SEPARATOR) {
            documents.push(if document.lines().any(|line| line == "kind: Deployment") {
                format!("{:#}", self.applied_to(serde_saphyr::from_str(document)?))
            } else {
                document.to_owned()
            });
        }
        Ok(documents.join(SEPARATOR))
    }

    /// Returns a Deployment as it should be. One that the user has added stays the same.
    pub fn applied_to(&self, mut deployment: Value) -> Value {
        let namespace = deployment["metadata"]["namespace"].clone();
        if is_provider(&deployment) {
            self.spread(&mut deployment["spec"]);
        } else if namespace != "cert-manager" {
            return deployment;
        }
        let pod = &mut deployment["spec"]["template"]["spec"];
        pod["priorityClassName"] = json!("system-cluster-critical");
        // Without workers, cert-manager must still renew the certificates of the webhooks.
        put(
            &mut pod["tolerations"],
            "key",
            json!({"key": CONTROL_PLANE, "effect": "NoSchedule"}),
        );
        for container in pod["containers"].as_array_mut().into_iter().flatten() {
            if container["resources"]["requests"].is_null() {
                container["resources"]["requests"] = json!({"cpu": "50m", "memory": "128Mi"});
            }
        }
        let nfs = json!({"server": self.share.server, "path": self.share.path});
        if namespace == DCS.namespace {
            put(
                &mut pod["volumes"],
                "name",
                json!({"name": "media-share", "nfs": nfs}),
            );
        }
        if namespace == BACKUP.namespace {
            put(
                &mut pod["volumes"],
                "name",
                json!({"name": "share", "nfs": nfs}),
            );
            self.use_share_as_store(&mut pod["containers"][0]);
        }
        deployment
    }

    /// Puts two replicas on different control plane machines. With three machines, one replica then
    /// runs whenever etcd has a quorum, and needs neither the registry nor a new mount to take over.
    fn spread(&self, spec: &mut Value) {
        let apart = json!({
            "topologyKey": "kubernetes.io/hostname",
            "labelSelector": spec["selector"],
            // An update may start its pods beside the old ones.
            "matchLabelKeys": ["pod-template-hash"],
        });
        spec["replicas"] = json!(self.control_plane_size.min(2));
        let pod = &mut spec["template"]["spec"];
        pod["nodeSelector"][CONTROL_PLANE] = json!("");
        pod["affinity"]["podAntiAffinity"] =
            json!({"requiredDuringSchedulingIgnoredDuringExecution": [apart]});
    }

    fn use_share_as_store(&self, container: &mut Value) {
        // Many NFS servers ignore supplementary groups.
        container["securityContext"]["runAsGroup"] = json!(self.backup_group);
        put(
            &mut container["volumeMounts"],
            "name",
            json!({"name": "share", "mountPath": "/share"}),
        );
        let directory = format!("/share/{}", Share::BACKUPS);
        for (name, value) in [
            ("STORE_DIR", directory.as_str()),
            ("STORE_GROUP_WRITABLE", "true"),
        ] {
            put(
                &mut container["env"],
                "name",
                json!({"name": name, "value": value}),
            );
        }
    }
}

fn is_provider(deployment: &Value) -> bool {
    ALL.iter()
        .chain([&BACKUP])
        .any(|provider| deployment["metadata"]["namespace"] == provider.namespace)
}

/// Returns the budget that keeps a drain from evicting the last working replica of a provider.
pub fn disruption_budget(deployment: &Value) -> Option<Value> {
    let metadata = &deployment["metadata"];
    is_provider(deployment).then(|| {
        json!({
            "apiVersion": "policy/v1",
            "kind": "PodDisruptionBudget",
            "metadata": {"name": metadata["name"], "namespace": metadata["namespace"]},
            "spec": {
                "maxUnavailable": 1,
                "unhealthyPodEvictionPolicy": "AlwaysAllow",
                "selector": deployment["spec"]["selector"],
            },
        })
    })
}

/// Replaces the item of a list that has the same value of `key`, or adds it.
fn put(list: &mut Value, key: &str, item: Value) {
    let mut all = items(list).to_vec();
    match all.iter_mut().find(|found| found[key] == item[key]) {
        Some(found) => *found = item,
        None => all.push(item),
    }
    *list = all.into();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_running_deployment_gets_what_a_new_package_has() {
        let package = [
            include_str!("../../backup/config/clusterctl/variables.yaml"),
            include_str!("../../backup/config/manager/manager.yaml"),
        ];
        let shares = ["old:/a", "new:/b"].map(|share| share.parse().unwrap());
        let [old, new] = shares.each_ref().map(|share| Layout {
            share,
            backup_group: 7,
            control_plane_size: 3,
        });
        let installed = |layout: &Layout<'_>| -> Value {
            let text = layout.in_package(&package.join("---\n")).unwrap();
            serde_saphyr::from_str(text.strip_prefix(package[0]).unwrap()).unwrap()
        };
        assert_eq!(installed(&old)["spec"]["replicas"], 2);
        assert_ne!(installed(&old), installed(&new));
        assert_eq!(new.applied_to(installed(&old)), installed(&new));

        let other = json!({"metadata": {"namespace": "ipam"}});
        assert_eq!(new.applied_to(other.clone()), other);
    }
}
