//! Checks that core Cluster API and the providers have versions that work together.

use std::fmt;

use kube::{ResourceExt, core::DynamicObject};
use serde_json::Value;

use super::{Finding, Found, Level, installation::deployments, name, skip};
use crate::{
    object::{Objects, text},
    providers::PROVIDER,
};

/// Name of core Cluster API in the label of providers.
const CORE: &str = "cluster-api";
/// The release series of core that the providers support.
const SUPPORTED_CORE: Series = Series {
    major: 1,
    minor: 14,
};
/// The first release series of core with the contract v1beta2.
const FIRST_CORE: Series = Series {
    major: 1,
    minor: 11,
};
/// Labels of a CRD with its versions for the current contract, and for the previous one.
const CONTRACTS: [&str; 2] = ["cluster.x-k8s.io/v1beta2", "cluster.x-k8s.io/v1beta1"];
/// Kinds to which objects of core refer. It finds their versions by these labels.
const REFERENCED: [&str; 4] = [
    "KubeadmConfig",
    "KubeadmControlPlane",
    "DCSCluster",
    "DCSMachine",
];

/// A release series, such as 3.5.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Series {
    pub(super) major: u64,
    pub(super) minor: u64,
}

impl fmt::Display for Series {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}.{}", self.major, self.minor)
    }
}

/// A release, such as 3.5.17.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Release {
    pub(super) series: Series,
    pub(super) patch: u64,
}

impl Release {
    pub(super) const fn new(major: u64, minor: u64, patch: u64) -> Self {
        Self {
            series: Series { major, minor },
            patch,
        }
    }
}

/// Returns the tag of an image, or an empty text.
pub(super) fn image_tag(image: &str) -> &str {
    let name = image
        .split('@')
        .next()
        .and_then(|name| name.rsplit('/').next())
        .unwrap_or_default();
    name.split_once(':').map_or("", |(_, tag)| tag)
}

/// Returns the numbers of a tag such as `v3.5.17-0`.
pub(super) fn release(tag: &str) -> Option<Release> {
    let mut numbers = tag
        .trim_start_matches('v')
        .split(['.', '-', '_', '+'])
        .map_while(|number| number.parse().ok());
    Some(Release::new(
        numbers.next()?,
        numbers.next()?,
        numbers.next()?,
    ))
}

fn tag_of<'a>(deployment: &'a DynamicObject, container: &str) -> Option<&'a str> {
    let containers = deployment
        .data
        .pointer("/spec/template/spec/containers")
        .and_then(Value::as_array)?;
    let image = containers.iter().find(|found| found["name"] == container)?["image"].as_str()?;
    Some(image_tag(image)).filter(|tag| !tag.is_empty())
}

/// Lists the providers with their versions.
pub(super) fn describe(objects: &Objects) -> String {
    let describe = |deployment: &DynamicObject| {
        Some(format!(
            "{} {}",
            deployment.labels().get(PROVIDER)?,
            tag_of(deployment, "manager").unwrap_or("without tag")
        ))
    };
    let mut all: Vec<_> = deployments(objects)
        .into_iter()
        .filter_map(describe)
        .collect();
    all.sort();
    all.join(", ")
}

/// Checks the tags of the images.
pub(super) fn images(objects: &Objects) -> Found {
    let deployments = deployments(objects);
    let core = deployments.iter().find(|deployment| {
        deployment
            .labels()
            .get(PROVIDER)
            .is_some_and(|name| name == CORE)
    });
    let mut found = match core.and_then(|core| release(tag_of(core, "manager")?)) {
        None => skip("no image of core Cluster API has a version as its tag"),
        Some(Release { series, .. }) if series == SUPPORTED_CORE => Found::new(),
        Some(Release { series, .. }) => {
            let level = if series < FIRST_CORE {
                Level::Failure
            } else {
                Level::Warning
            };

            vec![Finding::new(
                level,
                format!("core Cluster API is {series}, but this release supports {SUPPORTED_CORE}"),
            )]
        }
    };
    for deployment in deployments {
        if let (Some(manager), Some(adapter)) =
            (tag_of(deployment, "manager"), tag_of(deployment, "adapter"))
            && manager != adapter
        {
            let subject = format!("Deployment {} has the manager {manager}", name(deployment));
            found.push(Finding::new(
                Level::Warning,
                format!("{subject} and the adapter {adapter}; use both of one release"),
            ));
        }
    }
    found
}

/// Checks that core finds a served version of each kind of a provider.
pub(super) fn contract(objects: &Objects) -> Found {
    if objects.of_kind("CustomResourceDefinition").next().is_none() {
        return skip(
            "no CustomResourceDefinitions with the label cluster.x-k8s.io/provider can be read",
        );
    }
    objects
        .of_kind("CustomResourceDefinition")
        .filter_map(contract_of)
        .collect()
}

fn contract_of(definition: &DynamicObject) -> Option<Finding> {
    let is_referenced =
        REFERENCED.contains(&text(definition, "/spec/names/kind").trim_end_matches("Template"));
    let versions = definition
        .data
        .pointer("/spec/versions")
        .and_then(Value::as_array)?;
    let is_served = |name: &str| {
        versions
            .iter()
            .any(|version| version["name"] == name && version["served"] == true)
    };
    let finding = |level, problem: &str| {
        let message = format!("{} {problem} its provider", definition.name_any());
        Some(Finding::new(level, message))
    };
    match CONTRACTS.map(|label| definition.labels().get(label)) {
        [Some(names), _] if names.split('_').any(is_served) => None,
        [Some(names), _] => finding(
            Level::Failure,
            &format!("does not serve {names}, which core uses; reinstall"),
        ),
        [None, Some(_)] => finding(
            Level::Warning,
            "has only the contract v1beta1, which core 1.16 drops; upgrade",
        ),
        [None, None] if is_referenced => finding(
            Level::Failure,
            &format!("lacks the label {}; reinstall", CONTRACTS[0]),
        ),
        [None, None] => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_releases_of_images() {
        for image in [
            "etcd:3.5.17-0",
            "host:5000/k8s/etcd:v3.5.17",
            "host/etcd:v3.5.17_vendor@sha256:0a",
        ] {
            assert_eq!(
                release(image_tag(image)),
                Some(Release::new(3, 5, 17)),
                "{image}"
            );
        }
        assert_eq!(
            ["host:5000/etcd", "etcd@sha256:0a"].map(image_tag),
            ["", ""]
        );
    }

    #[test]
    fn supports_the_core_of_the_manual() {
        let row = format!("| Core Cluster API | {SUPPORTED_CORE} |");
        assert!(include_str!("../../../docs/install.md").contains(&row));
    }
}
