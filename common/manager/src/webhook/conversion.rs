//! Conversion webhooks: convert objects between API versions. If one object of a request cannot be
//! converted, the whole request fails.

use axum::{
    http::{StatusCode, header::CONTENT_TYPE},
    response::{IntoResponse, Response},
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::managed_fields::WithoutManagedFields;

#[derive(Deserialize)]
struct Review {
    request: Request,
}

#[derive(Deserialize)]
struct Request {
    uid: String,
    #[serde(rename = "desiredAPIVersion")]
    desired: String,
    /// Of the metadata in the response, the API server takes only labels and annotations.
    objects: Vec<WithoutManagedFields>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Answer {
    api_version: &'static str,
    kind: &'static str,
    response: Converted,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Converted {
    uid: String,
    result: Value,
    converted_objects: Vec<Value>,
}

pub(super) async fn convert<F>(body: &[u8], convert: impl Fn(Value, String) -> F) -> Response
where
    F: Future<Output = Result<Value, String>>,
{
    let Request {
        uid,
        desired,
        objects,
    } = match serde_json::from_slice::<Review>(body) {
        Ok(review) => review.request,
        Err(error) => {
            return (
                StatusCode::BAD_REQUEST,
                format!("not a ConversionReview: {error}"),
            )
                .into_response();
        }
    };
    let mut converted = Vec::new();
    let mut result = json!({"status": "Success"});
    for WithoutManagedFields(object) in objects {
        let name = object["metadata"]["name"]
            .as_str()
            .unwrap_or_default()
            .to_owned();
        match convert(object, desired.clone()).await {
            Ok(object) => converted.push(object),
            Err(error) => {
                converted = Vec::new();
                result = json!({"status": "Failure", "message": format!("{name}: {error}")});
                break;
            }
        }
        // A long list must not block the controllers.
        tokio::task::consume_budget().await;
    }
    let answer = Answer {
        api_version: "apiextensions.k8s.io/v1",
        kind: "ConversionReview",
        response: Converted {
            uid,
            result,
            converted_objects: converted,
        },
    };
    // The answer is about as long as the request, so this buffer seldom grows.
    let mut text = Vec::with_capacity(body.len());
    match serde_json::to_writer(&mut text, &answer) {
        Ok(()) => ([(CONTENT_TYPE, "application/json")], text).into_response(),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn response_of(response: Response) -> Value {
        let body = axum::body::to_bytes(response.into_body(), 1 << 20)
            .await
            .unwrap();
        serde_json::from_slice::<Value>(&body).unwrap()["response"].clone()
    }

    fn review(objects: &Value) -> Vec<u8> {
        json!({"request": {"uid": "u", "desiredAPIVersion": "g/v2", "objects": objects}})
            .to_string()
            .into_bytes()
    }

    #[tokio::test]
    async fn fails_whole_request_when_one_object_is_invalid() {
        let upgrade = |mut object: Value, desired: String| async move {
            if object["bad"] == true {
                return Err("spec.x: has no equivalent in g/v2".to_owned());
            }
            object["apiVersion"] = json!(desired);
            Ok(object)
        };
        let good = response_of(
            convert(
                &review(&json!([{"apiVersion": "g/v1"}, {"apiVersion": "g/v1"}])),
                upgrade,
            )
            .await,
        )
        .await;
        assert_eq!(
            good["convertedObjects"],
            json!([{"apiVersion": "g/v2"}, {"apiVersion": "g/v2"}])
        );
        let bad =
            review(&json!([{"apiVersion": "g/v1"}, {"bad": true, "metadata": {"name": "b"}}]));
        let bad = response_of(convert(&bad, upgrade).await).await;
        assert_eq!(bad["convertedObjects"], json!([]));
        assert_eq!(
            bad["result"]["message"],
            "b: spec.x: has no equivalent in g/v2"
        );
    }
}
