//! Reads the `MachineDeployments` of a cluster, and predicts whether core Cluster API creates
//! workers for them.

use cluster_api::{labels::PAUSED, v1beta2::Cluster, version::Version};
use kube::{ResourceExt, api::DynamicObject};
use kubeadm::api::v1beta2::KubeadmConfigTemplate;
use manager::ReconcileError;

use super::{
    Replacer,
    control_plane::PoolState,
    items, managers, missing_reference, owner_of,
    workers::{AFTER, Group},
};
use crate::{credentials::Reader, external_objects::of_cluster};

const SKIP_CHECKS: &str = "machineset.cluster.x-k8s.io/skip-preflight-checks";
const CONFIG_TEMPLATE: &str = "KubeadmConfigTemplate";

/// Describes the preflight check of core that refuses new workers. `topology` is the version in the
/// Cluster.
fn version_skew(
    deployment: &DynamicObject,
    control_plane: &str,
    topology: Option<&str>,
) -> Option<String> {
    let spec = &deployment.data["spec"]["template"]["spec"];
    let version = spec["version"].as_str()?;
    let (_, minor) = version.parse::<Version>().ok()?.minor();
    let (_, wanted) = control_plane.parse::<Version>().ok()?.minor();
    let checks = [
        (
            "KubeadmVersionSkew",
            spec["bootstrap"]["configRef"]["kind"] == CONFIG_TEMPLATE && minor != wanted,
        ),
        (
            "KubernetesVersionSkew",
            !(minor..=minor + 3).contains(&wanted),
        ),
        (
            "ControlPlaneVersionSkew",
            topology.is_some() && version != control_plane,
        ),
        (
            "ControlPlaneIsStable",
            topology.is_some_and(|topology| topology != control_plane),
        ),
    ];
    let skipped = deployment
        .annotations()
        .get(SKIP_CHECKS)
        .map_or("", String::as_str);
    let is_skipped = |check: &str| {
        skipped
            .split(',')
            .any(|name| ["All", check].contains(&name.trim()))
    };
    let (check, _) = checks
        .into_iter()
        .find(|(check, fails)| *fails && !is_skipped(check))?;
    Some(format!(
        "it has version {version} and the control plane {control_plane}, which fails core's check \
         {check}: bring the whole cluster to one version"
    ))
}

fn describe(deployment: &DynamicObject) -> Group {
    let spec = &deployment.data["spec"];
    let conditions = items(&deployment.data["status"]["conditions"]);
    let is_true = |type_: &str| {
        conditions
            .iter()
            .any(|found| found["type"] == type_ && found["status"] == "True")
    };
    Group {
        name: deployment.name_any(),
        replicas: spec["replicas"]
            .as_u64()
            .and_then(|count| count.try_into().ok())
            .unwrap_or(1),
        is_paused: spec["paused"] == true || deployment.annotations().contains_key(PAUSED),
        waits_for_deletions: spec["rollout"]["strategy"]["type"] == "OnDelete",
        is_changing: is_true("RollingOut")
            || is_true("ScalingDown")
            || deployment.data["status"]["observedGeneration"].as_i64()
                < deployment.metadata.generation,
        after: spec["rollout"]["after"]
            .as_str()
            .and_then(|text| text.parse().ok()),
        is_after_applied: managers(&deployment.metadata, AFTER)
            .any(|entry| entry.operation.as_deref() == Some("Apply")),
        owner_of_after: owner_of(&deployment.metadata, AFTER),
        ..Group::default()
    }
}

impl Replacer {
    /// Returns the groups of workers. `version` is that in the spec of the control plane.
    pub async fn groups(
        &self,
        cluster: &Cluster,
        version: &str,
        reader: Reader<'_>,
    ) -> Result<Vec<Group>, ReconcileError> {
        let namespace = &reader.cluster.namespace;
        let topology = cluster
            .spec
            .topology
            .as_ref()
            .map(|topology| topology.version.as_str());
        let mut groups = Vec::new();
        let mut blocked = Vec::new();
        for deployment in
            of_cluster(self.writer.client(), "MachineDeployment", reader.cluster).await?
        {
            let mut group = describe(&deployment);
            let mut causes = Vec::from_iter(version_skew(&deployment, version, topology));
            let spec = &deployment.data["spec"]["template"]["spec"];
            if let Ok(template) = serde_json::from_value(spec["infrastructureRef"].clone())
                && let PoolState::Unusable(cause) = self.pool_state(&template, namespace).await?
            {
                causes.push(cause);
            }
            let reference = &spec["bootstrap"]["configRef"];
            if reference["kind"] == CONFIG_TEMPLATE
                && let Some(name) = reference["name"].as_str()
            {
                group.config = self
                    .writer
                    .api::<KubeadmConfigTemplate>(namespace)
                    .get_opt(name)
                    .await?
                    .map(Box::new);
                match group
                    .config
                    .as_ref()
                    .map(|config| &config.spec.template.spec)
                {
                    None => causes.push(format!("{CONFIG_TEMPLATE} {name} is missing: create it")),
                    Some(Some(spec)) => causes.extend(missing_reference(reader, spec).await?),
                    Some(None) => {}
                }
            }
            if !causes.is_empty() {
                blocked.push(deployment);
            }
            group.obstacle = causes.first().map(|cause| {
                format!(
                    "MachineDeployment {} gets no new workers, because {cause}",
                    group.name
                )
            });
            groups.push(group);
        }
        self.confirm_deployments(&blocked, reader.cluster).await?;
        Ok(groups)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn predicts_the_version_checks_of_core() {
        for (version, topology, skipped, expected) in [
            ("v1.36.1", None, "", None),
            ("v1.35.9", None, "", Some("KubeadmVersionSkew")),
            ("v1.35.9", None, "Other, KubeadmVersionSkew", None),
            (
                "v1.37.0",
                None,
                "KubeadmVersionSkew",
                Some("KubernetesVersionSkew"),
            ),
            (
                "v1.36.1",
                Some("v1.36.8"),
                "",
                Some("ControlPlaneVersionSkew"),
            ),
            ("v1.36.8", Some("v1.37.0"), "", Some("ControlPlaneIsStable")),
            ("v1.30.0", Some("v1.37.0"), "All", None),
        ] {
            let spec =
                json!({"version": version, "bootstrap": {"configRef": {"kind": CONFIG_TEMPLATE}}});
            let deployment = json!({
                "metadata": {"annotations": {SKIP_CHECKS: skipped}},
                "spec": {"template": {"spec": spec}},
            });
            let found = version_skew(
                &serde_json::from_value(deployment).unwrap(),
                "v1.36.8",
                topology,
            );
            assert_eq!(found.is_some(), expected.is_some(), "{version}");
            assert!(
                found
                    .unwrap_or_default()
                    .contains(expected.unwrap_or_default()),
                "{version}"
            );
        }
    }
}
