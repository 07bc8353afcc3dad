//! Tests of the metrics.

use std::{
    collections::BTreeSet,
    fs,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use dcs_adapter::service::Service;
use dcs_proto::v1::{self, machine_service_server::MachineService};
use serde_json::json;
use tokio_stream::StreamExt;
use tonic::Request;

use super::{
    open, opening, read, sessions,
    stub::{Reply, Stub},
    write,
};

/// Returns the names of the adapter's metrics in a text.
fn names(text: &str) -> BTreeSet<&str> {
    let words = text.split(|character: char| !character.is_alphanumeric() && character != '_');
    words.filter(|word| word.starts_with("dcs_site_")).collect()
}

#[tokio::test]
async fn measures_calls_tasks_and_logins() {
    let task = "/service/sites/S/tasks/7";
    let stub = Stub::start(move |call| match call.path.as_str() {
        path if path == task => Some(Reply::json(
            json!({"uri": task, "status": "failed", "reason": "10800125"}),
        )),
        path if path.ends_with("/start") => Some(Reply::task(7)),
        path if path.ends_with("/i-1") => Some(Reply::refusal(400, "10300101")),
        _ => None,
    })
    .await;
    let sessions = Arc::new(sessions());
    let service = Service::new(Arc::clone(&sessions));
    let session = open(&service, opening(&stub)).await.unwrap();
    write(&service, &session).await.unwrap();
    read(&service, &session).await.unwrap_err();
    let watch = service
        .watch_tasks(Request::new(v1::WatchTasksRequest { session }))
        .await
        .unwrap();
    assert!(watch.into_inner().next().await.unwrap().is_ok());

    let wrong = v1::OpenSessionRequest {
        user: "other".into(),
        ..opening(&stub)
    };
    let refusing = Stub::start(|call| {
        call.is("POST", "/session")
            .then(|| Reply::refusal(400, "10100103"))
    })
    .await;
    open(
        &service,
        v1::OpenSessionRequest {
            endpoint: refusing.url.clone(),
            ..wrong
        },
    )
    .await
    .unwrap_err();

    let text = sessions.metrics();
    let site = |stub: &Stub| stub.url.trim_start_matches("http://").to_owned();
    for (name, site, labels, value) in [
        (
            "calls_total",
            site(&stub),
            r#",operation="POST session",result="success""#,
            "1",
        ),
        (
            "calls_total",
            site(&stub),
            r#",operation="GET vms",result="busy""#,
            "1",
        ),
        (
            "call_duration_seconds_count",
            site(&stub),
            r#",operation="POST start""#,
            "1",
        ),
        (
            "task_duration_seconds_count",
            site(&stub),
            r#",operation="POST start",result="capacity""#,
            "1",
        ),
        ("logins", site(&stub), r#",state="accepted""#, "1"),
        ("logins", site(&refusing), r#",state="refused""#, "1"),
        ("logins", site(&refusing), r#",state="accepted""#, "0"),
    ] {
        let line = format!("dcs_site_{name}{{site=\"{site}\"{labels}}} {value}\n");
        assert!(text.contains(&line), "{line} is not in\n{text}");
    }
    assert!(!text.contains(super::PASSWORD));

    let monitoring = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../deploy/monitoring");
    for file in ["rules.yaml", "dashboard.json"] {
        let file = fs::read_to_string(monitoring.join(file)).unwrap();
        let used = names(&file);
        let existing = names(&text);
        assert!(
            !used.is_empty() && used.is_subset(&existing),
            "{used:?} are not all in {existing:?}"
        );
    }
}

#[tokio::test]
async fn a_password_that_is_set_back_ends_the_refusal() {
    let logins = AtomicUsize::new(0);
    let stub = Stub::start(move |call| {
        let is_second = call.is("POST", "/session") && logins.fetch_add(1, Ordering::Relaxed) > 0;
        is_second.then(|| Reply::refusal(400, "10100103"))
    })
    .await;
    let sessions = Arc::new(sessions());
    let service = Service::new(Arc::clone(&sessions));
    let wrong = v1::OpenSessionRequest {
        key: "wrong".into(),
        ..opening(&stub)
    };

    open(&service, opening(&stub)).await.unwrap();
    open(&service, wrong).await.unwrap_err();
    assert!(sessions.metrics().contains(r#"state="refused"} 1"#));

    open(&service, opening(&stub)).await.unwrap();
    assert!(sessions.metrics().contains(r#"state="refused"} 0"#));
}
