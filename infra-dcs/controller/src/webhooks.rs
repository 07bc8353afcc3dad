//! Maps the paths of the webhook server to the rules in [`crate::api::validation`].

use manager::{
    Webhooks,
    webhook::{FieldError, Operation, Request},
};
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::{
    api::{
        DCSCluster, DCSClusterTemplate, DCSIpHostnamePool, DCSMachine, DCSMachineTemplate, DCSRemediation,
        DCSRemediationTemplate,
        validation::{self, ValidationResult, related_objects},
    },
    caches::Caches,
};

/// Annotation with which the topology controller marks the objects of its dry runs.
const TOPOLOGY_DRY_RUN: &str = "topology.cluster.x-k8s.io/dry-run";

/// Returns the webhooks of this provider. The caches are used to validate objects against each other.
/// `has_load_balancer_image` is whether the provider has a default image for virtual addresses.
pub fn routes(caches: &Caches, has_load_balancer_image: bool) -> Webhooks {
    let (pools, clusters, others) = (caches.pools.clone(), caches.infras.clone(), caches.pools.clone());
    Webhooks::default()
        .validate("/validate-infrastructure-cluster-x-k8s-io-v1beta1-dcscluster", move |request| {
            validate_change(request, || {
                let (old, new) = objects::<DCSCluster>(request)?;
                let pools = pools.all();
                let taken = related_objects::cluster_address(old.as_ref(), &new, pools.iter().map(AsRef::as_ref));
                let mut warnings = with_errors(validation::cluster(old.as_ref(), &new), taken)?;
                let balancer = &new.spec.control_plane_load_balancer;
                warnings.extend(validation::missing_image(balancer, has_load_balancer_image));
                Ok(warnings)
            })
        })
        .validate("/validate-infrastructure-cluster-x-k8s-io-v1beta1-dcsclustertemplate", |request| {
            validate_change(request, || {
                let (old, new) = objects::<DCSClusterTemplate>(request)?;
                // The topology controller uses dry runs to compare changes that it does not store.
                let is_dry_run = request.dry_run && request.has_annotation(TOPOLOGY_DRY_RUN);
                validation::cluster_template(old.as_ref().filter(|_| !is_dry_run), &new)
            })
        })
        .validate("/validate-infrastructure-cluster-x-k8s-io-v1beta1-dcsmachine", |request| {
            validate_change(request, || {
                let (old, new) = objects::<DCSMachine>(request)?;
                validation::machine(old.as_ref(), &new)
            })
        })
        .validate("/validate-infrastructure-cluster-x-k8s-io-v1beta1-dcsmachinetemplate", |request| {
            validate_change(request, || {
                let (old, new) = objects::<DCSMachineTemplate>(request)?;
                validation::template(old.as_ref(), &new)
            })
        })
        .validate("/validate-infrastructure-cluster-x-k8s-io-v1beta1-dcsremediation", |request| {
            validate_change(request, || validation::remediation(&read::<DCSRemediation>(&request.object)?))
        })
        .validate("/validate-infrastructure-cluster-x-k8s-io-v1beta1-dcsremediationtemplate", |request| {
            validate_change(request, || {
                validation::remediation_template(&read::<DCSRemediationTemplate>(&request.object)?)
            })
        })
        .validate("/validate-infrastructure-cluster-x-k8s-io-v1beta1-dcsiphostnamepool", move |request| {
            if request.operation == Operation::Delete {
                return validation::pool_deletion(&read(&request.old)?);
            }
            validate_change(request, || {
                let (old, new) = objects::<DCSIpHostnamePool>(request)?;
                let (clusters, others) = (clusters.all(), others.all());
                let taken = related_objects::pool_addresses(old.as_ref(), &new, clusters.iter().map(AsRef::as_ref));
                let mut result = with_errors(validation::pool(old.as_ref(), &new), taken);
                if let Ok(warnings) = &mut result {
                    warnings
                        .extend(related_objects::pools_with_same_volume_names(&new, others.iter().map(AsRef::as_ref)));
                    warnings.extend(related_objects::shared_addresses(&new, others.iter().map(AsRef::as_ref)));
                }
                result
            })
        })
}

/// Combines the result for an object with errors from comparing it with other objects.
fn with_errors(result: ValidationResult, found: Vec<FieldError>) -> ValidationResult {
    match (result, found) {
        (Err(mut errors), found) => {
            errors.extend(found);
            Err(errors)
        }
        (Ok(warnings), found) if found.is_empty() => Ok(warnings),
        (Ok(_), found) => Err(found),
    }
}

/// Validates a request if it changes the spec.
///
/// Changes of metadata are always accepted, because the stored spec may violate newer rules. So are changes of objects
/// that are being deleted, whose finalizers must be removable.
fn validate_change(request: &Request, validate: impl FnOnce() -> ValidationResult) -> ValidationResult {
    let is_deleting = !request.object["metadata"]["deletionTimestamp"].is_null();
    let is_unchanged = !request.old.is_null() && request.old["spec"] == request.object["spec"];
    if is_deleting || is_unchanged { Ok(Vec::new()) } else { validate() }
}

fn objects<K: DeserializeOwned>(request: &Request) -> Result<(Option<K>, K), Vec<FieldError>> {
    let old = if request.old.is_null() { None } else { read(&request.old).ok() };
    Ok((old, read(&request.object)?))
}

fn read<K: DeserializeOwned>(object: &Value) -> Result<K, Vec<FieldError>> {
    serde_json::from_value(object.clone()).map_err(|error| vec![FieldError::new("spec", error.to_string())])
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn validates_only_spec_changes() {
        let refuses = |old: Value, object: Value| {
            let request =
                Request { operation: Operation::Update, object, old, dry_run: false, subresource: String::new() };
            validate_change(&request, || Err(vec![FieldError::new("spec", "wrong")])).is_err()
        };
        let object = |label: &str, value: u8| json!({"metadata": {"labels": {"a": label}}, "spec": {"b": value}});
        assert!(!refuses(object("1", 1), object("2", 1)));
        assert!(refuses(object("1", 1), object("1", 2)));
        assert!(refuses(Value::Null, object("1", 1)));
        let mut deleting = object("1", 2);
        deleting["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
        assert!(!refuses(object("1", 1), deleting));
    }
}
