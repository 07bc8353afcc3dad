//! Converts between v1beta1 and v1beta2, as JSON. The crate `kubeadm` converts the kubeadm
//! configuration.

use kubeadm::api::conversion::{
    ConvertError, at, at_mut, conditions_to_v1beta1, conditions_to_v1beta2, convert_with, object,
    remove_empty_at, seconds_to_duration, spec_to_v1beta1, spec_to_v1beta2, take, take_seconds,
};
use serde_json::{Map, Value, json};

/// API version of references to a kind that is not installed. Every provider of the v1beta1
/// contract serves it.
const REFERENCE_VERSION: &str = "v1beta1";

/// Timeouts for the deletion of a Machine, with their names in v1beta1 and v1beta2.
const DELETION_TIMEOUTS: [(&str, &str); 3] = [
    ("nodeDrainTimeout", "nodeDrainTimeoutSeconds"),
    ("nodeVolumeDetachTimeout", "nodeVolumeDetachTimeoutSeconds"),
    ("nodeDeletionTimeout", "nodeDeletionTimeoutSeconds"),
];
/// Periods of remediation, with their names in v1beta1 and v1beta2.
const REMEDIATION_PERIODS: [(&str, &str); 2] = [
    ("retryPeriod", "retryPeriodSeconds"),
    ("minHealthyPeriod", "minHealthyPeriodSeconds"),
];

/// Converts a `KubeadmControlPlane` or `KubeadmControlPlaneTemplate` to another API version of its
/// group. `served` is the API version of its infrastructure template, which v1beta1 requires in the
/// reference and v1beta2 does not store.
pub fn convert(object: Value, desired: &str, served: Option<&str>) -> Result<Value, ConvertError> {
    let place: &'static [&'static str] = match object["kind"].as_str() {
        Some("KubeadmControlPlane") => &["spec"],
        Some("KubeadmControlPlaneTemplate") => &["spec", "template", "spec"],
        _ => {
            return Err(ConvertError::Unknown {
                kind: object["kind"].as_str().unwrap_or_default().to_owned(),
                from: object["apiVersion"].as_str().unwrap_or_default().to_owned(),
                to: desired.to_owned(),
            });
        }
    };
    let namespace = object["metadata"]["namespace"].clone();
    convert_with(
        object,
        desired,
        |object, restored| {
            if let Some(spec) = at_mut(object, place) {
                control_plane_spec_to_v1beta2(spec, at(restored, place), &place.join("."))?;
            }
            remove_empty_at(object, place);
            if place.len() > 1 {
                remove_empty_at(object, &["spec", "template", "metadata"]);
            }
            status_to_v1beta2(object, restored);
            Ok(())
        },
        |object| {
            // The field is required in v1beta1.
            if place.len() > 1
                && let Some(template) = at_mut(object, &["spec", "template"])
            {
                template.entry("spec").or_insert_with(|| json!({}));
            }
            if let Some(spec) = at_mut(object, place) {
                control_plane_spec_to_v1beta1(spec, &namespace, served);
            }
            status_to_v1beta1(object);
            Ok(())
        },
    )
}

fn control_plane_spec_to_v1beta2(
    spec: &mut Map<String, Value>,
    restored: &Value,
    path: &str,
) -> Result<(), ConvertError> {
    if let Some(config) = object(spec, "kubeadmConfigSpec") {
        spec_to_v1beta2(
            config,
            &restored["kubeadmConfigSpec"],
            &format!("{path}.kubeadmConfigSpec"),
        )?;
    }
    if let Some(template) = object(spec, "machineTemplate") {
        machine_template_to_v1beta2(template, &format!("{path}.machineTemplate"))?;
    }
    let mut rollout = Map::new();
    for (old, new) in [
        ("rolloutBefore", "before"),
        ("rolloutAfter", "after"),
        ("rolloutStrategy", "strategy"),
    ] {
        if let Some(value) = take(spec, old) {
            rollout.insert(new.to_owned(), value);
        }
    }
    if let Some(strategy) = object(&mut rollout, "strategy")
        && strategy
            .get("type")
            .and_then(Value::as_str)
            .is_none_or(str::is_empty)
    {
        strategy.insert("type".to_owned(), json!("RollingUpdate"));
    }
    insert(spec, "rollout", rollout);
    if let Some(Value::Object(mut remediation)) = take(spec, "remediationStrategy") {
        to_seconds(
            &mut remediation,
            &REMEDIATION_PERIODS,
            &format!("{path}.remediationStrategy"),
        )?;
        // v1beta1 serializes an unset period as 0. Keep 0 only if it was set in v1beta2 before.
        let (_, period) = REMEDIATION_PERIODS[0];
        if remediation.get(period) == Some(&json!(0)) && restored["remediation"][period] != json!(0)
        {
            remediation.remove(period);
        }
        insert(spec, "remediation", remediation);
    }
    if let Some(naming) = take(spec, "machineNamingStrategy") {
        spec.insert("machineNaming".to_owned(), naming);
    }
    Ok(())
}

fn machine_template_to_v1beta2(
    template: &mut Map<String, Value>,
    path: &str,
) -> Result<(), ConvertError> {
    let mut inner = Map::new();
    if let Some(mut reference) = take(template, "infrastructureRef") {
        let api_version = reference["apiVersion"].as_str().unwrap_or_default();
        let group = cluster_api::owner::group_of(api_version).to_owned();
        let kept = json!({
            "apiGroup": group,
            "kind": reference["kind"].take(),
            "name": reference["name"].take(),
        });
        inner.insert("infrastructureRef".to_owned(), kept);
    }
    for same in ["readinessGates", "taints"] {
        if let Some(value) = take(template, same) {
            inner.insert(same.to_owned(), value);
        }
    }
    let mut deletion = Map::new();
    for (old, _) in DELETION_TIMEOUTS {
        if let Some(value) = take(template, old) {
            deletion.insert(old.to_owned(), value);
        }
    }
    to_seconds(&mut deletion, &DELETION_TIMEOUTS, path)?;
    insert(&mut inner, "deletion", deletion);
    insert(template, "spec", inner);
    Ok(())
}

fn control_plane_spec_to_v1beta1(
    spec: &mut Map<String, Value>,
    namespace: &Value,
    served: Option<&str>,
) {
    // The field is required in v1beta1.
    if let Some(config) = spec
        .entry("kubeadmConfigSpec")
        .or_insert_with(|| json!({}))
        .as_object_mut()
    {
        spec_to_v1beta1(config);
    }
    if let Some(template) = object(spec, "machineTemplate") {
        machine_template_to_v1beta1(template, namespace, served);
    }
    if let Some(Value::Object(mut rollout)) = take(spec, "rollout") {
        for (old, new) in [
            ("rolloutBefore", "before"),
            ("rolloutAfter", "after"),
            ("rolloutStrategy", "strategy"),
        ] {
            if let Some(value) = take(&mut rollout, new) {
                spec.insert(old.to_owned(), value);
            }
        }
    }
    if let Some(Value::Object(mut remediation)) = take(spec, "remediation") {
        to_durations(&mut remediation, &REMEDIATION_PERIODS);
        insert(spec, "remediationStrategy", remediation);
    }
    if let Some(naming) = take(spec, "machineNaming") {
        spec.insert("machineNamingStrategy".to_owned(), naming);
    }
}

fn machine_template_to_v1beta1(
    template: &mut Map<String, Value>,
    namespace: &Value,
    served: Option<&str>,
) {
    let Some(Value::Object(mut inner)) = take(template, "spec") else {
        return;
    };
    if let Some(mut reference) = take(&mut inner, "infrastructureRef") {
        let group = reference["apiGroup"].as_str().unwrap_or_default();
        let mut kept = json!({
            "apiVersion": format!("{group}/{}", served.unwrap_or(REFERENCE_VERSION)),
            "kind": reference["kind"].take(),
            "name": reference["name"].take(),
        });
        if namespace.is_string() {
            kept["namespace"] = namespace.clone();
        }
        template.insert("infrastructureRef".to_owned(), kept);
    }
    if let Some(Value::Object(mut deletion)) = take(&mut inner, "deletion") {
        to_durations(&mut deletion, &DELETION_TIMEOUTS);
        template.extend(deletion);
    }
    template.extend(inner);
}

fn to_seconds(
    fields: &mut Map<String, Value>,
    names: &[(&str, &str)],
    path: &str,
) -> Result<(), ConvertError> {
    for (old, new) in names {
        if let Some(seconds) = take_seconds(fields, old, path)? {
            fields.insert((*new).to_owned(), json!(seconds));
        }
    }
    Ok(())
}

fn to_durations(fields: &mut Map<String, Value>, names: &[(&str, &str)]) {
    for (old, new) in names {
        if let Some(duration) = take(fields, new).as_ref().and_then(seconds_to_duration) {
            fields.insert((*old).to_owned(), duration);
        }
    }
}

fn insert(fields: &mut Map<String, Value>, name: &str, value: Map<String, Value>) {
    if !value.is_empty() {
        fields.insert(name.to_owned(), Value::Object(value));
    }
}

/// Counters with another meaning in v1beta1. v1beta2 stores them in `status.deprecated`.
const COUNTERS: [&str; 3] = ["updatedReplicas", "readyReplicas", "unavailableReplicas"];

fn status_to_v1beta2(object_: &mut Value, restored: &Value) {
    let Some(status) = object_.get_mut("status").and_then(Value::as_object_mut) else {
        return;
    };
    let v1beta2_fields = take(status, "v1beta2");
    let mut v1beta1_fields: Map<String, Value> = COUNTERS
        .iter()
        .filter_map(|name| Some(((*name).to_owned(), take(status, name)?)))
        .collect();
    if let Some(v1beta2_fields) = &v1beta2_fields {
        status.insert("v1beta2".to_owned(), v1beta2_fields.clone());
    }
    conditions_to_v1beta2(status);
    if let Some(fields) =
        object(status, "deprecated").and_then(|deprecated| object(deprecated, "v1beta1"))
    {
        fields.append(&mut v1beta1_fields);
    } else if !v1beta1_fields.is_empty() {
        status.insert("deprecated".to_owned(), json!({"v1beta1": v1beta1_fields}));
    }
    for counter in ["readyReplicas", "availableReplicas", "upToDateReplicas"] {
        if let Some(value) = v1beta2_fields
            .as_ref()
            .and_then(|v1beta2_fields| v1beta2_fields.get(counter))
        {
            status.insert(counter.to_owned(), value.clone());
        }
    }
    status.remove("ready");
    let before = restored["status"]["initialization"]["controlPlaneInitialized"].as_bool();
    let initialized = match take(status, "initialized").and_then(|value| value.as_bool()) {
        Some(true) => Some(true),
        _ => before.filter(|initialized| !initialized),
    };
    if let Some(initialized) = initialized {
        status.insert(
            "initialization".to_owned(),
            json!({"controlPlaneInitialized": initialized}),
        );
    }
    if let Some(last) = object(status, "lastRemediation")
        && let Some(time) = take(last, "timestamp")
    {
        last.insert("time".to_owned(), time);
    }
    // v1beta1 serializes empty fields, v1beta2 omits them. The messages of conditions may remain
    // empty.
    status.retain(|_, value| !value.is_null() && value.as_str() != Some(""));
    if status.is_empty()
        && let Some(fields) = object_.as_object_mut()
    {
        fields.remove("status");
    }
}

fn status_to_v1beta1(object_: &mut Value) {
    let Some(status) = object_.get_mut("status").and_then(Value::as_object_mut) else {
        return;
    };
    let v1beta1_fields = status
        .get("deprecated")
        .map(|deprecated| deprecated["v1beta1"].clone())
        .unwrap_or_default();
    let mut v1beta2_fields = Map::new();
    for counter in ["readyReplicas", "availableReplicas", "upToDateReplicas"] {
        if let Some(value) = take(status, counter) {
            v1beta2_fields.insert(counter.to_owned(), value);
        }
    }
    conditions_to_v1beta1(status);
    if let Some(conditions) = object(status, "v1beta2").and_then(|inner| take(inner, "conditions"))
    {
        v1beta2_fields.insert("conditions".to_owned(), conditions);
    }
    status.remove("v1beta2");
    insert(status, "v1beta2", v1beta2_fields);
    for counter in COUNTERS {
        if let Some(value) = v1beta1_fields.get(counter) {
            status.insert(counter.to_owned(), value.clone());
        }
    }
    let initialized =
        take(status, "initialization").and_then(|facts| facts["controlPlaneInitialized"].as_bool());
    status.insert(
        "initialized".to_owned(),
        json!(initialized.unwrap_or(false)),
    );
    status.insert(
        "ready".to_owned(),
        json!(v1beta1_fields["readyReplicas"].as_i64().unwrap_or(0) > 0),
    );
    if let Some(last) = object(status, "lastRemediation")
        && let Some(time) = take(last, "time")
    {
        last.insert("timestamp".to_owned(), time);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn convert(object: Value, desired: &str) -> Result<Value, ConvertError> {
        super::convert(object, desired, None)
    }

    const OLD: &str = "controlplane.cluster.x-k8s.io/v1beta1";
    const NEW: &str = "controlplane.cluster.x-k8s.io/v1beta2";

    fn published() -> Value {
        json!({
            "apiVersion": OLD,
            "kind": "KubeadmControlPlane",
            "metadata": {"name": "c-kcp", "namespace": "cpaas-system"},
            "spec": {
                "rolloutStrategy": {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": 0}},
                "kubeadmConfigSpec": {
                    "format": "ignition",
                    "joinConfiguration": {
                        "nodeRegistration": {"kubeletExtraArgs": {"node-ip": "NODE_IP"}},
                    },
                },
                "machineTemplate": {
                    "nodeDrainTimeout": "1m",
                    "nodeDeletionTimeout": "5m",
                    "infrastructureRef": {
                        "apiVersion": "infrastructure.cluster.x-k8s.io/v1beta1",
                        "kind": "DCSMachineTemplate",
                        "name": "t",
                    },
                },
                "replicas": 3,
                "version": "v1.34.5-3",
            },
        })
    }

    #[test]
    fn names_the_served_version_of_the_infrastructure_template() {
        let new = convert(published(), NEW).unwrap();
        let old = super::convert(new, OLD, Some("v1beta2")).unwrap();
        let reference = &old["spec"]["machineTemplate"]["infrastructureRef"];
        assert_eq!(
            reference["apiVersion"],
            "infrastructure.cluster.x-k8s.io/v1beta2"
        );
    }

    #[test]
    fn converts_a_v1beta1_control_plane() {
        let new = convert(published(), NEW).unwrap();
        assert_eq!(
            new["spec"]["machineTemplate"],
            json!({
                "spec": {
                    "infrastructureRef": {
                        "apiGroup": "infrastructure.cluster.x-k8s.io",
                        "kind": "DCSMachineTemplate",
                        "name": "t",
                    },
                    "deletion": {"nodeDrainTimeoutSeconds": 60, "nodeDeletionTimeoutSeconds": 300},
                },
            })
        );
        assert_eq!(
            new["spec"]["rollout"]["strategy"]["rollingUpdate"]["maxSurge"],
            0
        );
        let typed: super::super::v1beta2::KubeadmControlPlane =
            serde_json::from_value(new).unwrap();
        assert_eq!(typed.spec.version, "v1.34.5-3");
    }

    #[test]
    fn omits_zero_retry_period_unless_it_was_set() {
        let mut old = published();
        old["spec"]["remediationStrategy"] =
            json!({"maxRetry": 3, "retryPeriod": "0s", "minHealthyPeriod": "0s"});
        let new = convert(old, NEW).unwrap();
        assert_eq!(
            new["spec"]["remediation"],
            json!({"maxRetry": 3, "minHealthyPeriodSeconds": 0})
        );
        let mut with_period = new.clone();
        with_period["spec"]["remediation"]["retryPeriodSeconds"] = json!(0);
        let back = convert(convert(with_period.clone(), OLD).unwrap(), NEW).unwrap();
        assert_eq!(
            back["spec"]["remediation"],
            with_period["spec"]["remediation"]
        );
    }

    #[test]
    fn keeps_labels_with_an_empty_value() {
        let mut old = published();
        old["spec"]["machineTemplate"]["metadata"] =
            json!({"labels": {"role": ""}, "annotations": {}});
        let new = convert(old, NEW).unwrap();
        assert_eq!(
            new["spec"]["machineTemplate"]["metadata"],
            json!({"labels": {"role": ""}})
        );
    }

    #[test]
    fn reports_the_field_of_an_invalid_duration() {
        for (place, field) in [
            (
                "/spec/machineTemplate/nodeDrainTimeout",
                "spec.machineTemplate.nodeDrainTimeout",
            ),
            (
                "/spec/remediationStrategy/retryPeriod",
                "spec.remediationStrategy.retryPeriod",
            ),
        ] {
            let mut old = published();
            old["spec"]["remediationStrategy"] = json!({"retryPeriod": "1m"});
            *old.pointer_mut(place).unwrap() = json!("1 minute");
            let error = convert(old, NEW).unwrap_err().to_string();
            assert!(error.starts_with(&format!("{field}: ")), "{error}");
        }
    }

    #[test]
    fn adds_the_spec_that_v1beta1_templates_require() {
        let template = json!({"template": {"metadata": {"labels": {"a": "b"}}}});
        let new = json!({
            "apiVersion": NEW,
            "kind": "KubeadmControlPlaneTemplate",
            "metadata": {},
            "spec": template,
        });
        let old = convert(new.clone(), OLD).unwrap();
        assert_eq!(
            old["spec"]["template"]["spec"],
            json!({"kubeadmConfigSpec": {}})
        );
        assert_eq!(convert(old, NEW).unwrap()["spec"], new["spec"]);
    }

    #[test]
    fn preserves_all_fields_in_a_round_trip_through_v1beta1() {
        let mut new = convert(published(), NEW).unwrap();
        new["status"] = json!({
            "initialization": {"controlPlaneInitialized": true},
            "replicas": 3,
            "readyReplicas": 2,
            "upToDateReplicas": 3,
            "conditions": [{"type": "Available", "status": "True", "message": ""}],
            "version": "v1.34.5-3",
            "lastRemediation": {"machine": "m", "time": "2026-01-01T00:00:00Z", "retryCount": 1},
            "deprecated": {
                "v1beta1": {
                    "readyReplicas": 2,
                    "conditions": [{"type": "Ready", "status": "True"}],
                },
            },
        });
        let old = convert(new.clone(), OLD).unwrap();
        assert_eq!(
            (&old["status"]["initialized"], &old["status"]["ready"]),
            (&json!(true), &json!(true))
        );
        assert_eq!(old["status"]["v1beta2"]["readyReplicas"], 2);
        assert_eq!(old["spec"]["machineTemplate"]["nodeDrainTimeout"], "1m0s");
        assert_eq!(
            old["spec"]["machineTemplate"]["infrastructureRef"]["namespace"],
            "cpaas-system"
        );
        let back = convert(old, NEW).unwrap();
        assert_eq!(back, new);
    }
}
