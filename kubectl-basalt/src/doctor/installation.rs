//! Checks of `doctor` for the installation of core Cluster API and the providers.

use std::collections::BTreeSet;

use base64::{Engine, engine::general_purpose::STANDARD};
use jiff::{SignedDuration, Timestamp};
use kube::{ResourceExt, core::DynamicObject};
use serde_json::Value;

use super::{Finding, Found, Level, listed, name, skip};
use crate::{
    cluster::last_change,
    object::{Objects, items, kind, number, text},
    providers::{LEASE_LIMIT, PROVIDER, lease_of},
};

const SERVICE_NAME: &str = "kubernetes.io/service-name";
/// Remaining time from which the authority of webhooks is reported. cert-manager renews
/// certificates a month before their end.
const AUTHORITY_EXPIRY: SignedDuration = SignedDuration::from_hours(14 * 24);
/// Tolerated difference between two clocks.
const CLOCK_LIMIT: SignedDuration = SignedDuration::from_secs(10);

pub(super) fn deployments(objects: &Objects) -> Vec<&DynamicObject> {
    objects
        .of_kind("Deployment")
        .filter(|deployment| deployment.labels().contains_key(PROVIDER))
        .collect()
}

/// Compares the replicas of core Cluster API and the providers with the desired number.
pub(super) fn providers(objects: &Objects) -> Found {
    let deployments = deployments(objects);
    if deployments.is_empty() {
        return skip(
            "no Deployment has the label cluster.x-k8s.io/provider, so the providers run elsewhere",
        );
    }
    let missing = deployments.into_iter().filter_map(|deployment| {
        let desired = number(deployment, "/spec/replicas").unwrap_or(1);
        let ready = number(deployment, "/status/readyReplicas").unwrap_or_default();
        let message = format!(
            "Deployment {} has {ready} of {desired} replicas",
            name(deployment)
        );
        let level = if ready == 0 {
            Level::Failure
        } else {
            Level::Warning
        };
        (ready < desired).then_some(Finding::new(level, message))
    });
    missing.collect()
}

/// Checks the feature gate that clusterctl sets from `CLUSTER_TOPOLOGY`. Core needs it to be set.
pub(super) fn topology(objects: &Objects) -> Found {
    let is_used = objects
        .of_kind("Cluster")
        .any(|cluster| cluster.data["spec"]["topology"].is_object());
    let level = if is_used {
        Level::Failure
    } else {
        Level::Warning
    };
    let is_off = |deployment: &&DynamicObject| {
        let mut gates = items(&deployment.data["spec"]["template"]["spec"]["containers"])
            .iter()
            .flat_map(|container| items(&container["args"]))
            .filter_map(Value::as_str)
            .flat_map(|argument| argument.trim_start_matches("--feature-gates=").split(','));
        let is_core = deployment
            .labels()
            .get(PROVIDER)
            .is_some_and(|name| name == "cluster-api");
        gates
            .rfind(|gate| gate.starts_with("ClusterTopology="))
            .map_or(is_core, |gate| gate != "ClusterTopology=true")
    };
    let describe = |deployment| {
        let message = format!(
            "Deployment {} supports no ClusterClasses; set ClusterTopology=true in its \
             --feature-gates, and CLUSTER_TOPOLOGY in the configuration of clusterctl",
            name(deployment)
        );
        Finding::new(level, message)
    };
    deployments(objects)
        .into_iter()
        .filter(is_off)
        .map(describe)
        .collect()
}

/// Checks that a replica of each provider holds and renews its Lease.
pub(super) fn leases(objects: &Objects, now: Timestamp) -> Found {
    let mut found = Found::new();
    let mut without = Vec::new();
    for deployment in deployments(objects) {
        let Some(lease) = lease_of(objects, deployment) else {
            without.push(name(deployment));
            continue;
        };
        let age =
            last_change(lease).map_or(SignedDuration::ZERO, |renewed| now.duration_since(renewed));
        if age > LEASE_LIMIT && number(deployment, "/spec/replicas") != Some(0) {
            let message = format!(
                "Deployment {} has not renewed its Lease {} for {} s, so it reconciles nothing; \
                 read its log, and if that has \"space exceeded\", follow the runbook \"Full etcd\"",
                name(deployment),
                lease.name_any(),
                age.as_secs()
            );
            found.push(Finding::new(Level::Failure, message));
        }
    }
    if !without.is_empty() {
        found.extend(skip(&format!(
            "no Pod of Deployment {} holds a Lease",
            listed(&without)
        )));
    }
    found
}

/// Compares the clocks of this machine and of the providers with that of the API server.
/// `difference` is that of this machine.
pub(super) fn clocks(objects: &Objects, difference: Option<SignedDuration>) -> Found {
    let describe = |clock: String, difference: SignedDuration| {
        let direction = if difference.is_negative() {
            "behind"
        } else {
            "ahead of"
        };
        let seconds = difference.abs().as_secs();
        let message = format!(
            "the clock of {clock} is {seconds} s {direction} that of the API server; synchronize \
             them"
        );
        (difference.abs() > CLOCK_LIMIT).then_some(Finding::new(Level::Warning, message))
    };
    let deployments = deployments(objects);
    let of_providers = objects.of_kind("Lease").filter_map(|lease| {
        let (holder, _) = text(lease, "/spec/holderIdentity").split_once('_')?;
        let is_owner = |deployment: &&&DynamicObject| {
            deployment.namespace() == lease.namespace()
                && holder.starts_with(&format!("{}-", deployment.name_any()))
        };
        deployments.iter().find(is_owner)?;
        // The holder writes the first time, and the API server the second.
        let renewed: Timestamp = text(lease, "/spec/renewTime").parse().ok()?;
        describe(
            format!("the node of Pod {}/{holder}", lease.namespace()?),
            renewed.duration_since(last_change(lease)?),
        )
    });
    let own = match difference {
        Some(difference) => describe("this machine".to_owned(), difference),
        None => Some(Finding::new(
            Level::Skipped,
            "the API server does not report its time".to_owned(),
        )),
    };
    own.into_iter().chain(of_providers).collect()
}

/// Returns how the API server reaches the webhooks of an object.
fn clients(object: &DynamicObject) -> Vec<&Value> {
    let webhooks = object.data.pointer("/webhooks").and_then(Value::as_array);
    let webhooks = webhooks
        .into_iter()
        .flatten()
        .map(|webhook| &webhook["clientConfig"]);
    webhooks
        .chain(object.data.pointer("/spec/conversion/webhook/clientConfig"))
        .collect()
}

/// Checks the Service and the authority of each webhook.
pub(super) fn webhooks(objects: &Objects, now: Timestamp) -> Found {
    let kinds = [
        "ValidatingWebhookConfiguration",
        "MutatingWebhookConfiguration",
        "CustomResourceDefinition",
    ];
    let all: Vec<_> = kinds
        .iter()
        .flat_map(|kind| objects.of_kind(kind))
        .collect();
    if all.is_empty() {
        return skip("no webhooks with the label cluster.x-k8s.io/provider can be read");
    }
    let mut found = BTreeSet::new();
    let mut services = BTreeSet::new();
    let mut untrusted = BTreeSet::new();
    for object in all {
        let subject = format!("{} {}", kind(object), object.name_any());
        for client in clients(object) {
            if let (Some(namespace), Some(service)) = (
                client["service"]["namespace"].as_str(),
                client["service"]["name"].as_str(),
            ) && !has_endpoint(objects, namespace, service)
            {
                services.insert(format!("{namespace}/{service}"));
            }
            let authority = client["caBundle"]
                .as_str()
                .and_then(|bundle| STANDARD.decode(bundle).ok());
            let authority = authority
                .and_then(|bundle| String::from_utf8(bundle).ok())
                .unwrap_or_default();
            match crypto::pki::expiry(&authority) {
                // The API server trusts the authorities of its system.
                Err(_) if authority.is_empty() && client["url"].is_string() => {}
                Err(_) => _ = untrusted.insert(subject.clone()),
                Ok(end) if end.duration_since(now) < AUTHORITY_EXPIRY => {
                    let date = end.strftime("%Y-%m-%d");
                    let level = if end < now {
                        Level::Failure
                    } else {
                        Level::Warning
                    };
                    let message = format!(
                        "the caBundle of {subject} expires on {date}; check why it is not renewed"
                    );
                    found.insert(Finding::new(level, message));
                }
                Ok(_) => {}
            }
        }
    }
    let services = one_line(
        services,
        "Service ",
        "no ready endpoint, so that writes are refused",
    );
    let untrusted = one_line(
        untrusted,
        "",
        "no valid caBundle; check cert-manager and its cainjector",
    );
    services.into_iter().chain(untrusted).chain(found).collect()
}

/// Returns one failure for all objects with the same problem.
fn one_line(names: BTreeSet<String>, kind: &str, problem: &str) -> Option<Finding> {
    let names: Vec<_> = names
        .into_iter()
        .map(|name| format!("{kind}{name}"))
        .collect();
    let verb = if names.len() == 1 { "has" } else { "have" };
    (!names.is_empty()).then(|| {
        Finding::new(
            Level::Failure,
            format!("{} {verb} {problem}", listed(&names)),
        )
    })
}

fn has_endpoint(objects: &Objects, namespace: &str, service: &str) -> bool {
    let mut slices = objects.of_kind("EndpointSlice").filter(|slice| {
        slice.metadata.namespace.as_deref() == Some(namespace)
            && slice.labels().get(SERVICE_NAME).map(String::as_str) == Some(service)
    });
    // An endpoint without the condition is ready.
    slices.any(|slice| {
        let endpoints = slice.data.pointer("/endpoints").and_then(Value::as_array);
        endpoints
            .into_iter()
            .flatten()
            .any(|endpoint| endpoint["conditions"]["ready"] != false)
    })
}

/// Checks that no objects are stored in a version that is not the current one. Such a version
/// cannot be removed.
pub(super) fn stored_versions(objects: &Objects) -> Found {
    let definitions: Vec<_> = objects.of_kind("CustomResourceDefinition").collect();
    if definitions.is_empty() {
        return skip(
            "no CustomResourceDefinitions with the label cluster.x-k8s.io/provider can be read",
        );
    }
    let old = definitions.into_iter().filter_map(|definition| {
        let versions = definition
            .data
            .pointer("/spec/versions")
            .and_then(Value::as_array)?;
        let current =
            versions.iter().find(|version| version["storage"] == true)?["name"].as_str()?;
        let stored = definition
            .data
            .pointer("/status/storedVersions")
            .and_then(Value::as_array)?;
        let old: Vec<_> = stored
            .iter()
            .filter_map(Value::as_str)
            .filter(|version| *version != current)
            .collect();
        let message = format!(
            "{} still has objects in {}; the leader of its provider writes them again in \
             {current}: read its log",
            definition.name_any(),
            old.join(", ")
        );
        (!old.is_empty()).then_some(Finding::new(Level::Warning, message))
    });
    old.collect()
}
