//! Webhooks of the provider. The rules themselves are in `kubeadm::api`.

use cluster_api::labels::TOPOLOGY_DRY_RUN;
use kubeadm::api::{
    conversion,
    defaulting::previous_defaults,
    spec::KubeadmConfigSpec,
    v1beta2::TemplateMeta,
    validation::{self, Violation},
};
use manager::{
    Webhooks,
    webhook::{FieldError, Operation, Request},
};
use serde_json::Value;

/// Returns the webhooks of this provider. `ignition` is the feature gate for the Ignition format.
pub fn routes(ignition: bool) -> Webhooks {
    let (config, template): (Validate, Validate) = if ignition {
        (
            |request| validate(request, "/spec", "spec", true),
            |request| validate(request, TEMPLATE, "spec.template.spec", true),
        )
    } else {
        (
            |request| validate(request, "/spec", "spec", false),
            |request| validate(request, TEMPLATE, "spec.template.spec", false),
        )
    };
    Webhooks::default()
        .validate(
            "/validate-bootstrap-cluster-x-k8s-io-v1beta2-kubeadmconfig",
            config,
        )
        .validate(
            "/validate-bootstrap-cluster-x-k8s-io-v1beta2-kubeadmconfigtemplate",
            template,
        )
        .mutate(
            "/mutate-bootstrap-cluster-x-k8s-io-v1beta2-kubeadmconfigtemplate",
            default_template,
        )
        .convert("/convert", |object, desired| async move {
            conversion::convert(object, &desired).map_err(|error| error.to_string())
        })
}

type Validate = fn(&Request) -> Result<Vec<String>, Vec<FieldError>>;

const TEMPLATE: &str = "/spec/template/spec";

fn validate(
    request: &Request,
    pointer: &str,
    path: &str,
    ignition: bool,
) -> Result<Vec<String>, Vec<FieldError>> {
    let is_update = request.operation == Operation::Update;
    // Most updates only set owners or labels.
    if is_update && request.object["spec"] == request.old["spec"] {
        return Ok(Vec::new());
    }
    let mut found = violations(&request.object, pointer, path, ignition)?;
    if is_update && !found.is_empty() {
        // Ratcheting, as for schema rules: an invalid value that is already stored does not block
        // other changes.
        let before = violations(&request.old, pointer, path, ignition).unwrap_or_default();
        found.retain(|violation| !before.contains(violation));
    }
    if found.is_empty() {
        Ok(Vec::new())
    } else {
        Err(found.into_iter().map(field_error).collect())
    }
}

fn violations(
    object: &Value,
    pointer: &str,
    path: &str,
    ignition: bool,
) -> Result<Vec<Violation>, Vec<FieldError>> {
    let mut found = Vec::new();
    if let Some(spec) = part::<KubeadmConfigSpec>(object, pointer, path)? {
        found.extend(validation::validate(&spec, path, ignition));
    }
    if pointer == TEMPLATE
        && let Some(metadata) =
            part::<TemplateMeta>(object, "/spec/template/metadata", "spec.template.metadata")?
    {
        found.extend(validation::validate_metadata(
            &metadata,
            "spec.template.metadata",
        ));
    }
    Ok(found)
}

fn part<T: serde::de::DeserializeOwned>(
    object: &Value,
    pointer: &str,
    path: &str,
) -> Result<Option<T>, Vec<FieldError>> {
    let Some(value) = object.pointer(pointer) else {
        return Ok(None);
    };
    T::deserialize(value)
        .map(Some)
        .map_err(|error| vec![FieldError::new(path, error.to_string())])
}

fn field_error(violation: Violation) -> FieldError {
    FieldError::new(violation.field, violation.message)
}

/// Sets the defaults of previous releases, but only for server-side dry runs of the topology
/// controller. Without them, its comparison would detect a change that does not exist, and roll out
/// new machines.
#[allow(clippy::unnecessary_wraps)] // All defaulting webhooks have this signature.
fn default_template(object: &mut Value, request: &Request) -> Result<(), Vec<FieldError>> {
    if !request.dry_run || !request.has_annotation(TOPOLOGY_DRY_RUN) {
        return Ok(());
    }
    if let Some(spec) = object.pointer_mut(TEMPLATE) {
        previous_defaults(spec);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn request(object: Value) -> Request {
        Request {
            operation: Operation::Create,
            object,
            dry_run: true,
            ..Request::default()
        }
    }

    #[test]
    fn denies_template_with_invalid_field() {
        let bad =
            json!({"spec": {"template": {"spec": {"files": [{"path": "/a"}, {"path": "/a"}]}}}});
        let errors = validate(&request(bad), TEMPLATE, "spec.template.spec", true).unwrap_err();
        assert_eq!(errors[0].field, "spec.template.spec.files[1].path");
    }

    #[test]
    fn denies_template_with_invalid_label() {
        let bad = json!({"spec": {"template": {"metadata": {"labels": {"a": "b c"}}}}});
        let errors = validate(&request(bad), TEMPLATE, "spec.template.spec", true).unwrap_err();
        assert_eq!(errors[0].field, "spec.template.metadata.labels[a]");
    }

    #[test]
    fn update_may_keep_invalid_stored_value() {
        let stored = json!({"spec": {"diskSetup": {"partitions":
            [{"device": "/dev/vdb", "layout": false, "diskLayout": [{"percentage": 100}]}]}}});
        let update = |changed: Value, old: Value| {
            let request = Request {
                operation: Operation::Update,
                old,
                ..request(changed)
            };
            validate(&request, "/spec", "spec", true)
        };
        let mut changed = stored.clone();
        changed["spec"]["verbosity"] = json!(5);
        assert!(update(changed, stored.clone()).is_ok());
        assert!(update(stored, json!({"spec": {}})).is_err());
    }

    #[test]
    fn sets_defaults_only_for_topology_dry_run() {
        let mut object =
            json!({"metadata": {"annotations": {}}, "spec": {"template": {"spec": {}}}});
        let before = object.clone();
        default_template(&mut object, &request(before.clone())).unwrap();
        assert_eq!(object, before);
        object["metadata"]["annotations"][TOPOLOGY_DRY_RUN] = json!("");
        let dry_run = request(object.clone());
        default_template(&mut object, &dry_run).unwrap();
        assert_eq!(object["spec"]["template"]["spec"]["format"], "cloud-config");
    }
}
