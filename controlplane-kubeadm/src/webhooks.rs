//! Serves the defaulting, validation and conversion webhooks. Their rules are in `api`.

use std::{collections::HashMap, sync::Arc, time::Duration};

use cluster_api::{
    labels::{CLUSTER_NAME, DELETE_FOR_MOVE},
    v1beta2::Cluster,
};
use kube::Client;
use kubeadm::api::validation::Violation;
use manager::{
    Informer, Manager, ObjectKey, Webhooks,
    clock::Clock,
    webhook::{
        FieldError, Operation, Request, deletion,
        replacement::{self, Managed},
    },
};
use operations::record::{PROGRESS, SOURCE};
use parking_lot::Mutex;
use serde_json::Value;
use tokio::time::timeout;

use crate::{
    api::{
        conversion, defaulting,
        names::RECORDS,
        v1beta2::{KubeadmControlPlane, KubeadmControlPlaneSpec, KubeadmControlPlaneTemplateSpec},
        validation::{self, FeatureGates},
    },
    external_objects::ExternalObjects,
};

/// Timeout for looking up the served version of a kind, well below the timeout of a webhook.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);
/// Time after which a failed lookup is repeated.
const LOOKUP_RETRY: Duration = Duration::from_secs(10);

/// Returns the webhooks of this provider. `control_planes` is the cache of control planes: a
/// request to scale one contains only its number of replicas.
pub fn routes(
    manager: &Manager,
    control_planes: Informer<KubeadmControlPlane>,
    clusters: Informer<Cluster>,
) -> Webhooks {
    let gates = FeatureGates {
        ignition: manager
            .feature_gates()
            .is_enabled("KubeadmBootstrapFormatIgnition", true),
        taints: manager
            .feature_gates()
            .is_enabled("MachineTaintPropagation", true),
    };
    let versions = Arc::new(ServedVersions::new(manager.client(), manager.clock()));
    Webhooks::default()
        .mutate(
            "/mutate-controlplane-cluster-x-k8s-io-v1beta2-kubeadmcontrolplane",
            |object, request| {
                replacement::keep(
                    object,
                    request,
                    Managed {
                        records: RECORDS,
                        fields: &[],
                    },
                );
                defaulting::default(object);
                Ok(())
            },
        )
        .mutate(
            "/mutate-operations-cluster-x-k8s-io-v1alpha1-etcdrestore",
            |object, request| {
                replacement::keep(
                    object,
                    request,
                    Managed {
                        records: &[PROGRESS, SOURCE],
                        fields: &[],
                    },
                );
                Ok(())
            },
        )
        .validate(
            "/validate-controlplane-cluster-x-k8s-io-v1beta2-kubeadmcontrolplane",
            move |request| {
                if request.operation == Operation::Delete {
                    return admit_deletion(request, &clusters);
                }
                validate(request, gates)
            },
        )
        .validate(
            "/validate-scale-controlplane-cluster-x-k8s-io-v1beta2-kubeadmcontrolplane",
            move |request| {
                let field = |name: &str| {
                    request.object["metadata"][name]
                        .as_str()
                        .unwrap_or_default()
                };
                let scaled = control_planes.get(&ObjectKey::new(field("namespace"), field("name")));
                validate_scale(
                    request,
                    scaled.as_ref().map(|control_plane| &control_plane.spec),
                    gates,
                )
            },
        )
        .validate(
            "/validate-controlplane-cluster-x-k8s-io-v1beta2-kubeadmcontrolplanetemplate",
            move |request| validate_template(request, gates),
        )
        .convert("/convert", move |object, desired| {
            let versions = Arc::clone(&versions);
            async move {
                let served = versions.of_template(&object).await;
                conversion::convert(object, &desired, served.as_deref())
                    .map_err(|error| error.to_string())
            }
        })
}

/// Served versions of infrastructure template kinds.
struct ServedVersions {
    kinds: ExternalObjects,
    clock: Arc<dyn Clock>,
    /// Time of the last failed lookup, by group and kind. The conversion of a list must not wait
    /// for the timeout once per object.
    failed: Mutex<HashMap<(String, String), Duration>>,
}

impl ServedVersions {
    fn new(client: Client, clock: Arc<dyn Clock>) -> Self {
        Self {
            kinds: ExternalObjects::new(client, Arc::clone(&clock)),
            clock,
            failed: Mutex::default(),
        }
    }

    /// Returns the served version of the infrastructure template of a v1beta2 control plane; `None`
    /// if it is unknown.
    async fn of_template(&self, control_plane: &Value) -> Option<String> {
        let reference = control_plane.pointer("/spec/machineTemplate/spec/infrastructureRef")?;
        let group = reference["apiGroup"].as_str()?;
        let kind = reference["kind"].as_str()?;
        let key = (group.to_owned(), kind.to_owned());
        let failed = self.failed.lock().get(&key).copied();
        if failed.is_some_and(|failed| self.clock.monotonic().saturating_sub(failed) < LOOKUP_RETRY)
        {
            return None;
        }
        let error = match timeout(LOOKUP_TIMEOUT, self.kinds.resource(group, kind)).await {
            Ok(Ok(resource)) => return Some(resource.version),
            Ok(Err(error)) => error.to_string(),
            Err(elapsed) => elapsed.to_string(),
        };
        tracing::debug!(
            error,
            group,
            kind,
            "The served version of a kind is unknown."
        );
        self.failed.lock().insert(key, self.clock.monotonic());
        None
    }
}

/// Admits the deletion of a control plane. The controller keeps its Machines while its Cluster
/// remains, but in a foreground deletion the garbage collector would delete them and the cluster's
/// certificate authorities.
fn admit_deletion(
    request: &Request,
    clusters: &Informer<Cluster>,
) -> Result<Vec<String>, Vec<FieldError>> {
    if request.has_annotation(DELETE_FOR_MOVE) {
        return Ok(Vec::new());
    }
    let metadata = &request.old["metadata"];
    let [namespace, name] = [&metadata["namespace"], &metadata["labels"][CLUSTER_NAME]]
        .map(|field| field.as_str().unwrap_or_default());
    let cluster = clusters
        .get(&ObjectKey::new(namespace, name))
        .filter(|cluster| !cluster.is_deleting());
    match cluster {
        Some(_) if request.is_foreground => Err(deletion::refusal(format!(
            "cannot be deleted in the foreground while Cluster {name} uses it; delete the \
             Cluster, which deletes it too"
        ))),
        cluster => deletion::admit(request, cluster.as_deref()),
    }
}

fn validate(request: &Request, gates: FeatureGates) -> Result<Vec<String>, Vec<FieldError>> {
    // An object that is being deleted must be able to lose its finalizer, even if its spec is
    // invalid.
    if request.operation == Operation::Delete
        || !request.object["metadata"]["deletionTimestamp"].is_null()
    {
        return Ok(Vec::new());
    }
    let spec: KubeadmControlPlaneSpec = parse(&request.object["spec"], "spec")?;
    let mut found = validation::validate(&spec, gates);
    if request.operation == Operation::Update {
        if !found.is_empty() {
            let before =
                parse(&request.old["spec"], "spec").map(|spec| validation::validate(&spec, gates));
            validation::retain_new(
                &mut found,
                &before.unwrap_or_default(),
                &request.old,
                &request.object,
            );
        }
        found.extend(validation::validate_update(&request.old, &request.object));
    }
    let mut warnings = validation::warnings(&spec);
    warnings.extend(validation::lowered_dns(&request.old, &request.object));
    to_response(found).map(|_| warnings)
}

fn validate_template(
    request: &Request,
    gates: FeatureGates,
) -> Result<Vec<String>, Vec<FieldError>> {
    match request.operation {
        // The spec is immutable and was validated at creation. A template that is older than a rule
        // can still be labelled.
        Operation::Update => to_response(validation::validate_template_update(
            &request.old,
            &request.object,
        )),
        // A template may have no spec.
        Operation::Create if !request.object["spec"].is_null() => {
            let spec: KubeadmControlPlaneTemplateSpec = parse(&request.object["spec"], "spec")?;
            to_response(validation::validate_template(&spec, gates))
        }
        Operation::Create | Operation::Delete => Ok(Vec::new()),
    }
}

/// Validates `kubectl scale` with the rules that concern the number of replicas. If the control
/// plane is not in the cache yet, etcd is assumed to be managed.
fn validate_scale(
    request: &Request,
    spec: Option<&KubeadmControlPlaneSpec>,
    gates: FeatureGates,
) -> Result<Vec<String>, Vec<FieldError>> {
    let field = "spec.replicas";
    let replicas = request.object["spec"]["replicas"]
        .as_i64()
        .and_then(|replicas| i32::try_from(replicas).ok());
    let Some(replicas) = replicas.filter(|replicas| *replicas > 0) else {
        return Err(vec![FieldError::new(field, "must be greater than 0")]);
    };
    let Some(spec) = spec else {
        let odd = replicas % 2 == 1;
        let message = "must be odd unless etcd is external, which is not known yet: try again";
        return if odd {
            Ok(Vec::new())
        } else {
            Err(vec![FieldError::new(field, message)])
        };
    };
    // Other violations of the control plane do not concern its scale.
    let before: Vec<_> = validation::validate(spec, gates);
    let scaled = KubeadmControlPlaneSpec {
        replicas: Some(replicas),
        ..spec.clone()
    };
    let mut found = validation::validate(&scaled, gates);
    found.retain(|violation| violation.field == field || !before.contains(violation));
    to_response(found)
}

fn parse<T: serde::de::DeserializeOwned>(value: &Value, path: &str) -> Result<T, Vec<FieldError>> {
    T::deserialize(value).map_err(|error| vec![FieldError::new(path, error.to_string())])
}

fn to_response(found: Vec<Violation>) -> Result<Vec<String>, Vec<FieldError>> {
    let errors: Vec<_> = found
        .into_iter()
        .map(|found| FieldError::new(found.field, found.message))
        .collect();
    if errors.is_empty() {
        Ok(Vec::new())
    } else {
        Err(errors)
    }
}

#[cfg(test)]
mod tests {
    use std::{
        convert::Infallible,
        sync::atomic::{AtomicUsize, Ordering},
    };

    use http::{Response, StatusCode};
    use kube::client::Body;
    use manager::clock::SystemClock;
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn looks_up_an_unknown_kind_once_for_many_objects() {
        let lookups = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&lookups);
        let server = tower::service_fn(move |_: http::Request<Body>| {
            counter.fetch_add(1, Ordering::Relaxed);
            let to_response = Response::builder()
                .status(StatusCode::NOT_FOUND)
                .body(Body::from(b"{}".to_vec()));
            std::future::ready(Ok::<_, Infallible>(to_response.unwrap()))
        });
        let versions = ServedVersions::new(Client::new(server, "ns"), Arc::new(SystemClock));
        for replicas in [1, 3] {
            assert_eq!(versions.of_template(&control_plane(replicas)).await, None);
        }
        assert_eq!(lookups.load(Ordering::Relaxed), 1);
    }

    fn request(operation: Operation, object: Value, old: Value) -> Request {
        Request {
            operation,
            object,
            old,
            ..Request::default()
        }
    }

    fn control_plane(replicas: i64) -> Value {
        let template = json!({
            "spec": {"infrastructureRef": {"apiGroup": "g", "kind": "KTemplate", "name": "n"}},
        });
        json!({"spec": {"replicas": replicas, "version": "v1.34.5-3", "machineTemplate": template}})
    }

    const GATES: FeatureGates = FeatureGates {
        ignition: true,
        taints: false,
    };

    fn validate_request(request: &Request) -> Result<Vec<String>, Vec<FieldError>> {
        validate(request, GATES)
    }

    #[test]
    fn validates_the_scale_subresource() {
        let scale = |replicas: i64| {
            request(
                Operation::Update,
                json!({"spec": {"replicas": replicas}}),
                Value::Null,
            )
        };
        let spec = |change: &dyn Fn(&mut Value)| -> KubeadmControlPlaneSpec {
            let mut object = control_plane(3);
            change(&mut object["spec"]);
            serde_json::from_value(object["spec"].clone()).unwrap()
        };
        let stacked = spec(&|_| ());
        let external = spec(&|spec| {
            let files = json!({
                "endpoints": ["https://e:2379"],
                "caFile": "/a",
                "certFile": "/b",
                "keyFile": "/c",
            });
            spec["kubeadmConfigSpec"] =
                json!({"clusterConfiguration": {"etcd": {"external": files}}});
        });
        let without_surge = spec(&|spec| {
            spec["rollout"] =
                json!({"strategy": {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": 0}}});
        });
        let allowed = |replicas, spec| validate_scale(&scale(replicas), spec, GATES).is_ok();
        assert!(!allowed(0, None) && !allowed(2, None) && allowed(3, None));
        assert!(
            !allowed(0, Some(&stacked))
                && !allowed(2, Some(&stacked))
                && allowed(5, Some(&stacked))
        );
        assert!(!allowed(0, Some(&external)) && allowed(2, Some(&external)));
        assert!(!allowed(1, Some(&without_surge)) && allowed(3, Some(&without_surge)));
    }

    #[test]
    fn validates_templates_at_creation_and_refuses_changes() {
        let template =
            |config: Value| json!({"spec": {"template": {"spec": {"kubeadmConfigSpec": config}}}});
        let validate_request = |request: &Request| validate_template(request, GATES);
        let bad = template(json!({"files": [{"path": "/a"}, {"path": "/a"}]}));
        let errors =
            validate_request(&request(Operation::Create, bad.clone(), Value::Null)).unwrap_err();
        assert_eq!(
            errors[0].field,
            "spec.template.spec.kubeadmConfigSpec.files[1].path"
        );
        let mut labelled = bad.clone();
        labelled["metadata"] = json!({"labels": {"a": "b"}});
        assert!(validate_request(&request(Operation::Update, labelled, bad.clone())).is_ok());
        let errors = validate_request(&request(
            Operation::Update,
            template(json!({"verbosity": 5})),
            bad,
        ))
        .unwrap_err();
        assert!(
            errors
                .iter()
                .any(|error| error.field == "spec.template.spec.kubeadmConfigSpec.verbosity")
        );
        assert!(validate_request(&request(Operation::Create, json!({}), Value::Null)).is_ok());
    }

    #[test]
    fn accepts_stored_values_that_an_update_leaves_unchanged() {
        let mut old = control_plane(3);
        old["spec"]["machineNaming"] = json!({"template": "no-random"});
        old["spec"]["kubeadmConfigSpec"] = json!({"files": [{"path": "/a"}, {"path": "/a"}]});
        let update = |pointer: &str, value: Value| {
            let mut new = old.clone();
            *new.pointer_mut(pointer).unwrap() = value;
            validate_request(&request(Operation::Update, new, old.clone()))
                .err()
                .map(|errors| errors[0].field.clone())
        };
        assert_eq!(update("/spec/version", json!("v1.34.6")), None);
        assert_eq!(
            update("/spec/replicas", json!(4)),
            Some("spec.replicas".to_owned())
        );
        let naming = update("/spec/machineNaming/template", json!("other"));
        assert_eq!(naming, Some("spec.machineNaming.template".to_owned()));
        let files = update(
            "/spec/kubeadmConfigSpec/files",
            json!([{"path": "/b"}, {"path": "/b"}]),
        );
        assert_eq!(
            files,
            Some("spec.kubeadmConfigSpec.files[1].path".to_owned())
        );
    }

    #[test]
    fn skips_validation_of_objects_being_deleted() {
        let errors = validate_request(&request(Operation::Create, control_plane(2), Value::Null))
            .unwrap_err();
        assert_eq!(errors[0].field, "spec.replicas");
        let mut deleted = control_plane(2);
        deleted["metadata"] = json!({"deletionTimestamp": "2026-01-01T00:00:00Z"});
        assert!(validate_request(&request(Operation::Update, deleted, control_plane(2))).is_ok());
        assert!(
            validate_request(&request(Operation::Create, control_plane(3), Value::Null)).is_ok()
        );
    }
}
