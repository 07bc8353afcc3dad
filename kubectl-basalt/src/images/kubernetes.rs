//! The images that kubeadm starts. No manifest names them: they follow from the version and the
//! configuration.

use serde_json::{Value, json};

use crate::object::items;

/// The repository in which CoreDNS has a directory of its own.
const DEFAULT_REPOSITORY: &str = "registry.k8s.io";

/// The settings of a control plane on which its images depend.
#[derive(Debug)]
pub struct ControlPlane {
    /// Version of Kubernetes.
    pub version: String,
    /// kubeadm's `ClusterConfiguration`.
    configuration: Value,
    /// The variable `versions` of the class, with the tags of CoreDNS and etcd.
    versions: Vec<Value>,
}

/// Returns the control planes of objects. A Cluster with a topology has the configuration of each
/// template among them, or that of kubeadm if its class is missing.
pub fn control_planes(objects: &[Value]) -> Vec<ControlPlane> {
    let specs = |kind: &'static str| {
        objects
            .iter()
            .filter(move |object| object["kind"] == kind)
            .map(|object| &object["spec"])
    };
    let configuration_of = |spec: &Value| spec["kubeadmConfigSpec"]["clusterConfiguration"].clone();
    let mut found: Vec<_> = specs("KubeadmControlPlane")
        .map(|spec| (spec, configuration_of(spec)))
        .collect();
    // From Cluster API 1.15 on, a class can have its template inline, where it may be empty.
    let inline = specs("ClusterClass")
        .map(|spec| &spec["controlPlane"]["template"])
        .filter(|template| template["kind"] == "KubeadmControlPlaneTemplate")
        .map(|template| &template["spec"]);
    let mut templates: Vec<_> = specs("KubeadmControlPlaneTemplate")
        .chain(inline)
        .map(|spec| configuration_of(&spec["template"]["spec"]))
        .collect();
    if templates.is_empty() {
        templates.push(Value::Null);
    }
    for topology in specs("Cluster").map(|spec| &spec["topology"]) {
        let mut variables = topology["variables"].as_array().into_iter().flatten();
        let dns_version = variables.find(|variable| variable["name"] == "coreDNSVersion");
        for template in &templates {
            let mut configuration = template.as_object().cloned().unwrap_or_default();
            configuration.extend(
                dns_version
                    .map(|variable| ("dns".to_owned(), json!({"imageTag": variable["value"]}))),
            );
            found.push((topology, configuration.into()));
        }
    }
    let with_version = |(spec, configuration): (&Value, Value)| {
        Some(ControlPlane {
            version: spec["version"].as_str()?.to_owned(),
            configuration,
            versions: items(&spec["variables"])
                .iter()
                .filter(|variable| variable["name"] == "versions")
                .flat_map(|variable| items(&variable["value"]))
                .cloned()
                .collect(),
        })
    };
    found.into_iter().filter_map(with_version).collect()
}

/// Returns a version without `v` and without the suffix of a vendor: `1.36.3` for `v1.36.3-5`.
pub fn release_of(version: &str) -> &str {
    version
        .trim()
        .trim_start_matches('v')
        .split(['-', '+'])
        .next()
        .unwrap_or_default()
}

impl ControlPlane {
    /// Returns the images at a version. `defaults` are the images that its kubeadm lists without a
    /// configuration.
    pub fn images(&self, version: &str, defaults: &[String]) -> Vec<String> {
        defaults
            .iter()
            .filter_map(|default| self.image(version, default))
            .collect()
    }

    fn image(&self, version: &str, default: &str) -> Option<String> {
        let text = |value: &Value| {
            value
                .as_str()
                .filter(|text| !text.is_empty())
                .map(str::to_owned)
        };
        let (name, default_tag) = default.rsplit('/').next()?.split_once(':')?;
        let mut listed = self.versions.iter();
        let item = listed.find(|item| item["kubernetes"] == version);
        let item = item.unwrap_or(&Value::Null);
        let (settings, tag_in_class) = match name {
            "etcd" if self.configuration["etcd"]["external"].is_object() => return None,
            "etcd" => (&self.configuration["etcd"]["local"], &item["etcd"]),
            "coredns" => (&self.configuration["dns"], &item["coreDNS"]),
            _ => (&Value::Null, &Value::Null),
        };
        let tag = if name.starts_with("kube-") {
            format!("v{}", version.trim_start_matches('v').replace('+', "_"))
        } else {
            let chosen = text(tag_in_class).or_else(|| text(&settings["imageTag"]));
            chosen.unwrap_or_else(|| default_tag.to_owned())
        };
        let repository = text(&settings["imageRepository"])
            .or_else(|| text(&self.configuration["imageRepository"]));
        let repository = repository
            .as_deref()
            .unwrap_or(DEFAULT_REPOSITORY)
            .trim_end_matches('/');
        let directory = if name == "coredns" && repository == DEFAULT_REPOSITORY {
            "coredns/"
        } else {
            ""
        };
        Some(format!("{repository}/{directory}{name}:{tag}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn images(objects: &[Value]) -> Vec<String> {
        let defaults = [
            "kube-proxy:v1.36.3",
            "coredns/coredns:v1.14.2",
            "etcd:3.6.8-0",
        ];
        let defaults = defaults.map(|image| format!("{DEFAULT_REPOSITORY}/{image}"));
        control_planes(objects)
            .iter()
            .flat_map(|found| found.images(&found.version, &defaults))
            .collect()
    }

    #[test]
    fn follows_the_configuration_of_kubeadm() {
        let etcd = json!({"local": {"imageRepository": "b.example", "imageTag": "3.6.9"}});
        let config =
            json!({"clusterConfiguration": {"imageRepository": "a.example/k/", "etcd": etcd}});
        let spec = json!({"version": "v1.36.3+site", "kubeadmConfigSpec": config});
        let found = images(&[
            json!({"kind": "KubeadmControlPlane", "spec": spec}),
            json!({"kind": "Cluster"}),
        ]);
        assert_eq!(
            found,
            [
                "a.example/k/kube-proxy:v1.36.3_site",
                "a.example/k/coredns:v1.14.2",
                "b.example/etcd:3.6.9"
            ]
        );
    }

    #[test]
    fn follows_the_topology_of_a_cluster_and_its_class() {
        let topology = json!({
            "version": "1.36.3",
            "variables": [{"name": "coreDNSVersion", "value": "v1.15.0"}],
        });
        let spec =
            json!({"kubeadmConfigSpec": {"clusterConfiguration": {"etcd": {"external": {}}}}});
        let objects = [
            json!({"kind": "Cluster", "spec": {"topology": topology}}),
            json!({"kind": "KubeadmControlPlaneTemplate", "spec": {"template": {"spec": spec}}}),
        ];
        assert_eq!(
            images(&objects),
            [
                "registry.k8s.io/kube-proxy:v1.36.3",
                "registry.k8s.io/coredns/coredns:v1.15.0"
            ]
        );
        assert_eq!(images(&objects[..1]).len(), 3);
    }

    #[test]
    fn takes_the_tag_of_etcd_from_the_item_of_the_version() {
        let versions = json!([
            {"kubernetes": "v1.35.0", "etcd": "3.5.26-0"},
            {"kubernetes": "v1.36.3", "etcd": "3.6.16-0"},
        ]);
        let variables = json!([{"name": "versions", "value": versions}]);
        let topology = json!({"version": "v1.36.3", "variables": variables});
        let mut found = images(&[json!({"kind": "Cluster", "spec": {"topology": topology}})]);
        found.retain(|image| image.contains("etcd"));
        assert_eq!(found, ["registry.k8s.io/etcd:3.6.16-0"]);
    }

    #[test]
    fn finds_the_images_of_an_inline_template_beside_another_one() {
        let kind = "KubeadmControlPlaneTemplate";
        let config = json!({"clusterConfiguration": {"imageRepository": "a.example"}});
        let found = images(&[
            json!({"kind": "Cluster", "spec": {"topology": {"version": "v1.36.3"}}}),
            json!({"kind": "ClusterClass", "spec": {"controlPlane": {"template": {"kind": kind}}}}),
            json!({"kind": kind, "spec": {"template": {"spec": {"kubeadmConfigSpec": config}}}}),
        ]);
        assert!(found.contains(&"registry.k8s.io/etcd:3.6.8-0".to_owned()));
    }
}
