//! Writes whose effect depends on what the API server has.

use k8s_openapi::api::core::v1::Secret;
use manager::ErrorCategory;
use serde_json::{Value, json};

use crate::controller::manager_with;

#[tokio::test]
async fn adds_no_owner_that_was_replaced() {
    refuses_owner(false, json!({"uid": "new"})).await;
}

#[tokio::test]
async fn adds_no_controller_that_is_being_deleted() {
    let deleted = json!({"uid": "old", "deletionTimestamp": "2027-01-31T03:00:00Z"});
    refuses_owner(true, deleted).await;
}

/// Adds the owner with the UID `old` to a Secret. `stored` is the owner's current metadata.
async fn refuses_owner(is_controller: bool, stored: Value) {
    let (manager, mut server) = manager_with(&[], |default| default);
    let owner = |uid| {
        json!({
            "apiVersion": "cluster.x-k8s.io/v1beta2",
            "kind": "Cluster",
            "name": "c",
            "uid": uid,
            "controller": is_controller,
        })
    };
    let secret =
        json!({"metadata": {"namespace": "ns", "name": "s", "ownerReferences": [owner("new")]}});
    let secret: Secret = serde_json::from_value(secret).unwrap();
    let writer = manager.writer();
    let answer = async {
        let request = server.next().await;
        assert_eq!(
            (&*request.method, &*request.path),
            (
                "GET",
                "/apis/cluster.x-k8s.io/v1beta2/namespaces/ns/clusters/c"
            )
        );
        request.json(&json!({"metadata": stored}));
    };
    let (written, ()) = tokio::join!(
        writer.merge(
            &secret,
            json!({"metadata": {"ownerReferences": [owner("old")]}})
        ),
        answer
    );
    assert_eq!(written.unwrap_err().category, ErrorCategory::Conflict);
}
