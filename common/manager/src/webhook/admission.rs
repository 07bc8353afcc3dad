//! Admission webhooks: defaulting and validation.
//!
//! An invalid object is refused with status `Invalid` (422) and a cause per field, as the API
//! server's own validation does. HTTP errors are only for malformed requests, because the API
//! server reports them as a failed webhook.

use axum::{
    Json,
    http::StatusCode,
    response::{IntoResponse, Response},
};
use cluster_api::FieldError;
use kube::core::{
    DynamicObject, Status, TypeMeta,
    admission::{AdmissionRequest, AdmissionResponse},
    response::{StatusCause, StatusDetails},
};
use serde::Deserialize;
use serde_json::Value;

use crate::managed_fields::WithoutManagedFields;

/// Operation on an object.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Operation {
    /// The object is being created.
    #[default]
    Create,
    /// The object is being updated.
    Update,
    /// The object is being deleted.
    Delete,
}

/// A request to an admission webhook.
#[derive(Clone, Debug, Default)]
pub struct Request {
    /// Operation on the object.
    pub operation: Operation,
    /// The object after the operation; `Null` on deletion.
    pub object: Value,
    /// The object before the operation; `Null` on creation.
    pub old: Value,
    /// Whether the request is a dry run, whose result is not stored.
    pub dry_run: bool,
    /// Name of the subresource; empty for the object itself.
    pub subresource: String,
    /// Whether a deletion removes the dependents of the object first.
    pub is_foreground: bool,
    /// Whether the garbage collector of Kubernetes sent the request.
    pub is_from_garbage_collector: bool,
}

impl Request {
    /// Returns whether the object has an annotation. On deletion, this is the old object.
    pub fn has_annotation(&self, name: &str) -> bool {
        let object = if self.operation == Operation::Delete {
            &self.old
        } else {
            &self.object
        };
        object["metadata"]["annotations"].get(name).is_some()
    }
}

pub(super) fn mutate(
    body: &[u8],
    default: fn(&mut Value, &Request) -> Result<(), Vec<FieldError>>,
) -> Response {
    respond(body, |review, request| {
        let mut after = request.object.clone();
        default(&mut after, request)?;
        if after == request.object {
            return Ok(review);
        }
        let fallback = review.clone();
        let patched = review.with_patch(json_patch::diff(&request.object, &after));
        Ok(patched.unwrap_or_else(|error| fallback.deny(error.to_string())))
    })
}

pub(super) fn validate(
    body: &[u8],
    validate: impl Fn(&Request) -> Result<Vec<String>, Vec<FieldError>>,
) -> Response {
    respond(body, |mut review, request| {
        review.warnings = Some(validate(request)?).filter(|warnings| !warnings.is_empty());
        Ok(review)
    })
}

/// Returns a refusal with the wording of the API server's own validation.
fn invalid(subject: StatusDetails, errors: &[FieldError]) -> Status {
    let texts: Vec<_> = errors.iter().map(ToString::to_string).collect();
    let text = if let [text] = texts.as_slice() {
        text.clone()
    } else {
        format!("[{}]", texts.join(", "))
    };
    let kind = [subject.kind.as_str(), subject.group.as_str()].join(".");
    let message = format!(
        "{} {:?} is invalid: {text}",
        kind.trim_end_matches('.'),
        subject.name
    );
    let cause = |error: &FieldError| StatusCause {
        reason: "FieldValueInvalid".to_owned(),
        message: error.message.clone(),
        field: error.field.clone(),
    };
    let causes = errors.iter().map(cause).collect();
    Status::failure(&message, "Invalid")
        .with_code(422)
        .with_details(StatusDetails { causes, ..subject })
}

#[derive(Deserialize)]
struct Review {
    #[serde(flatten)]
    types: TypeMeta,
    request: ReviewRequest,
}

/// kube's request, whose objects lack the managed fields. No webhook reads or changes those.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ReviewRequest {
    object: Option<WithoutManagedFields>,
    old_object: Option<WithoutManagedFields>,
    #[serde(flatten)]
    attributes: AdmissionRequest<DynamicObject>,
}

fn respond(
    body: &[u8],
    handle: impl FnOnce(AdmissionResponse, &Request) -> Result<AdmissionResponse, Vec<FieldError>>,
) -> Response {
    let Review { types, mut request } = match serde_json::from_slice(body) {
        Ok(review) => review,
        Err(error) => {
            return (
                StatusCode::BAD_REQUEST,
                format!("not an AdmissionReview: {error}"),
            )
                .into_response();
        }
    };
    let attributes = &mut request.attributes;
    attributes.types = types;
    let response = AdmissionResponse::from(&*attributes);
    let subject = StatusDetails {
        name: attributes.name.clone(),
        group: attributes.kind.group.clone(),
        kind: attributes.kind.kind.clone(),
        uid: String::new(),
        causes: Vec::new(),
        retry_after_seconds: 0,
    };
    let answer = handle(response.clone(), &to_request(request)).unwrap_or_else(|errors| {
        let mut refusal = response;
        refusal.allowed = false;
        refusal.result = invalid(subject, &errors);
        refusal
    });
    Json(answer.into_review()).into_response()
}

fn to_request(received: ReviewRequest) -> Request {
    use kube::core::admission::Operation as Asked;
    let request = received.attributes;
    let value =
        |object: Option<WithoutManagedFields>| object.map(|object| object.0).unwrap_or_default();
    // The name depends on whether the controller manager uses a service account for each
    // controller.
    let collectors = [
        "system:serviceaccount:kube-system:generic-garbage-collector",
        "system:kube-controller-manager",
    ];
    Request {
        is_from_garbage_collector: request
            .user_info
            .username
            .is_some_and(|name| collectors.contains(&name.as_str())),
        is_foreground: request
            .options
            .is_some_and(|options| options.0["propagationPolicy"] == "Foreground"),
        operation: match request.operation {
            Asked::Create => Operation::Create,
            Asked::Delete => Operation::Delete,
            Asked::Update | Asked::Connect => Operation::Update,
        },
        object: value(received.object),
        old: value(received.old_object),
        dry_run: request.dry_run,
        subresource: request.sub_resource.unwrap_or_default(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn review(object: Value) -> Vec<u8> {
        let request = json!({
            "uid": "u",
            "kind": {"group": "g", "version": "v1", "kind": "Thing"},
            "resource": {"group": "g", "version": "v1", "resource": "things"},
            "name": "a",
            "namespace": "ns",
            "operation": "CREATE",
            "userInfo": {},
            "object": object,
            "dryRun": false,
        });
        json!({"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "request": request})
            .to_string()
            .into_bytes()
    }

    fn thing(spec: Value) -> Value {
        json!({"apiVersion": "g/v1", "kind": "Thing", "metadata": {"name": "a"}, "spec": spec})
    }

    async fn response_of(response: Response) -> Value {
        let body = axum::body::to_bytes(response.into_body(), 1 << 20)
            .await
            .unwrap();
        serde_json::from_slice::<Value>(&body).unwrap()["response"].clone()
    }

    #[tokio::test]
    async fn denial_has_a_cause_for_each_invalid_field() {
        let refuse: fn(&Request) -> Result<Vec<String>, Vec<FieldError>> = |_| {
            Err(vec![
                FieldError::new("spec.a", "too long"),
                FieldError::new("spec.b", "missing"),
            ])
        };
        let answer = response_of(validate(&review(thing(json!({}))), refuse)).await;
        assert_eq!(answer["allowed"], false);
        let status = &answer["status"];
        assert_eq!(
            (&status["code"], &status["reason"]),
            (&json!(422), &json!("Invalid"))
        );
        assert_eq!(
            status["message"],
            "Thing.g \"a\" is invalid: [spec.a: too long, spec.b: missing]"
        );
        assert_eq!(status["details"]["name"], "a");
        let cause =
            json!({"reason": "FieldValueInvalid", "message": "too long", "field": "spec.a"});
        assert_eq!(status["details"]["causes"][0], cause);
        let refuse: fn(&mut Value, &Request) -> Result<(), Vec<FieldError>> =
            |_, _| Err(vec![FieldError::new("spec", "unreadable")]);
        let answer = response_of(mutate(&review(thing(json!({}))), refuse)).await;
        assert_eq!(
            answer["status"]["message"],
            "Thing.g \"a\" is invalid: spec: unreadable"
        );
    }

    #[tokio::test]
    async fn defaulting_patches_only_changed_fields() {
        let fill: fn(&mut Value, &Request) -> Result<(), Vec<FieldError>> = |object, _| {
            object["spec"]["replicas"] = json!(1);
            Ok(())
        };
        let answer = response_of(mutate(&review(thing(json!({}))), fill)).await;
        // The patch is serialized as a list of numbers. Go accepts that for bytes, as well as
        // base64.
        let patch: Vec<u8> = serde_json::from_value(answer["patch"].clone()).unwrap();
        let patch: Value = serde_json::from_slice(&patch).unwrap();
        assert_eq!(
            patch,
            json!([{"op": "add", "path": "/spec/replicas", "value": 1}])
        );
        let unchanged = response_of(mutate(&review(thing(json!({"replicas": 1}))), fill)).await;
        assert!(unchanged["allowed"] == true && unchanged.get("patch").is_none());
    }
}
