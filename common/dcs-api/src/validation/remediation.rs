//! Validation of `DCSRemediation` and its template.

use super::{Errors, ValidationResult, template_metadata};
use crate::{DCSRemediation, DCSRemediationSpec, DCSRemediationTemplate};

/// Validates a `DCSRemediation`.
pub fn remediation(new: &DCSRemediation) -> ValidationResult {
    let mut errors = Errors::default();
    limits(&new.spec, "spec", &mut errors);
    errors.into_result(Vec::new())
}

/// Validates a `DCSRemediationTemplate`.
pub fn remediation_template(new: &DCSRemediationTemplate) -> ValidationResult {
    let mut errors = Errors::default();
    template_metadata(new.spec.template.metadata.as_ref(), &mut errors);
    limits(&new.spec.template.spec, "spec.template.spec", &mut errors);
    errors.into_result(Vec::new())
}

fn limits(spec: &DCSRemediationSpec, path: &str, errors: &mut Errors) {
    if spec
        .retry_limit
        .is_some_and(|limit| !(1..=10).contains(&limit))
    {
        errors.add(
            format!("{path}.retryLimit"),
            "must be 1 to 10; to replace machines without a restart, remove templateRef from the \
             MachineHealthCheck",
        );
    }
    if spec.timeout_seconds.is_some_and(|seconds| seconds < 30) {
        errors.add(
            format!("{path}.timeoutSeconds"),
            "must be at least 30; a VM needs this time to start",
        );
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;
    use serde_json::{Value, json};

    use super::*;

    #[rstest]
    #[case::defaults(json!({}), &[])]
    #[case::lowest(json!({"retryLimit": 1, "timeoutSeconds": 30}), &[])]
    #[case::never(json!({"retryLimit": 0}), &["spec.template.spec.retryLimit"])]
    #[case::forever(json!({"retryLimit": 11}), &["spec.template.spec.retryLimit"])]
    #[case::too_short(json!({"timeoutSeconds": 29}), &["spec.template.spec.timeoutSeconds"])]
    fn limits_restarts_and_their_timeout(#[case] spec: Value, #[case] fields: &[&str]) {
        let template = json!({
            "apiVersion": "infrastructure.cluster.x-k8s.io/v1beta1",
            "kind": "DCSRemediationTemplate",
            "metadata": {"name": "restart"},
            "spec": {"template": {"spec": spec}},
        });
        let errors = remediation_template(&serde_json::from_value(template).unwrap())
            .err()
            .unwrap_or_default();
        assert_eq!(
            errors
                .iter()
                .map(|error| error.field.as_str())
                .collect::<Vec<_>>(),
            fields
        );
    }
}
