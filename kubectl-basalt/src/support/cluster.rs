//! What an archive has of a management cluster. Specs and annotations are left out, because users
//! put files and passwords there.

use std::collections::BTreeSet;

use anyhow::{Context, Result, anyhow};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Event, Pod, Secret};
use kube::{
    Api, Client, ResourceExt,
    api::{ListParams, LogParams},
    core::DynamicObject,
};
use serde_json::{Value, json};

use super::archive::{Archive, LOG_LIMIT};
use crate::{
    access::read,
    class,
    object::{self, ObjectReference, Objects},
    registry::Registry,
    report::Report,
    text,
};

/// Labels of the pods whose logs matter.
const PODS: [&str; 2] = [
    "cluster.x-k8s.io/provider",
    "app.kubernetes.io/instance=cert-manager",
];
const LOG_LINES: i64 = 4000;

/// Adds versions, conditions, Events and logs in a folder. Returns the objects of the namespace, or
/// of all. Fails only if the cluster does not answer.
pub async fn add_cluster(
    archive: &mut Archive,
    folder: &str,
    client: &Client,
    namespace: Option<&str>,
) -> Result<Objects> {
    archive.add(
        &format!("{folder}/versions.txt"),
        Ok(versions(client).await?),
    );
    archive.add(
        &format!("{folder}/events.txt"),
        events(client, namespace).await,
    );
    for labels in PODS {
        let added = add_pods(archive, folder, client, labels).await;
        archive.note_error(&format!("{folder}/pods"), added);
    }

    let listed = read::to_explain(client, namespace).await;
    let Some(listed) = archive.note_error(folder, listed) else {
        return Ok(Objects::new(Vec::new()));
    };
    for error in &listed.errors {
        archive.add(folder, Err(anyhow!("{error}")));
    }
    let statuses: Value = listed.objects.iter().map(status).collect();
    archive.add(
        &format!("{folder}/conditions.json"),
        Ok(format!("{statuses:#}")),
    );
    let objects = Objects::new(listed.objects);
    archive.add(&format!("{folder}/why.txt"), why(client, &objects).await);
    hide_registry_logins(archive, client, &objects).await;
    Ok(objects)
}

async fn versions(client: &Client) -> Result<String> {
    let server = client
        .apiserver_version()
        .await
        .context("the cluster does not answer")?;
    let mut lines = format!(
        "kubectl-basalt v{}\nkubernetes {}\n",
        env!("CARGO_PKG_VERSION"),
        server.git_version
    );
    for provider in read::optional(client, None, &[read::PROVIDER])
        .await
        .objects
    {
        lines += &format!(
            "{} {}\n",
            provider.name_any(),
            object::text(&provider, "/version")
        );
    }
    Ok(lines)
}

fn status(object: &DynamicObject) -> Value {
    json!({
        "object": ObjectReference::of(object),
        "generation": object.metadata.generation,
        "created": object::created(object),
        "deleted": object::deleted(object),
        "finalizers": object.finalizers(),
        "status": object.data["status"],
    })
}

async fn why(client: &Client, objects: &Objects) -> Result<String> {
    let now = Timestamp::now();
    let mut report =
        Report::new(objects, Vec::new(), None, &Registry::load()?, now).context("no report")?;
    report.stopped_providers = read::stopped_providers(client).await.found;
    Ok(format!(
        "{}\n{}",
        text::why(&report, now)?,
        text::describe(&report, now)?
    ))
}

async fn events(client: &Client, namespace: Option<&str>) -> Result<String> {
    let api: Api<Event> = match namespace {
        Some(namespace) => Api::namespaced(client.clone(), namespace),
        None => Api::all(client.clone()),
    };
    let line = |event: Event| {
        let time = event
            .last_timestamp
            .or(event.metadata.creation_timestamp)
            .map(|time| time.0.to_string());
        let about = event.involved_object;
        let fields = [
            time,
            event.type_,
            about.kind,
            about.namespace,
            about.name,
            event.reason,
            event.message,
        ];
        fields.map(Option::unwrap_or_default).join(" ") + "\n"
    };
    let lines: BTreeSet<_> = api
        .list(&ListParams::default())
        .await?
        .into_iter()
        .map(line)
        .collect();
    Ok(lines.into_iter().collect())
}

async fn add_pods(
    archive: &mut Archive,
    folder: &str,
    client: &Client,
    labels: &str,
) -> Result<()> {
    for pod in Api::<Pod>::all(client.clone())
        .list(&ListParams::default().labels(labels))
        .await?
    {
        let namespace = pod.namespace().unwrap_or_default();
        let name = pod.name_any();
        let folder = format!("{folder}/pods/{name}");
        archive.add(
            &format!("{folder}/status.json"),
            Ok(format!("{:#}", json!(pod.status))),
        );
        archive.add(
            &format!("{folder}/events.txt"),
            events(client, Some(&namespace)).await,
        );
        let pods = Api::<Pod>::namespaced(client.clone(), &namespace);
        for container in pod
            .status
            .and_then(|status| status.container_statuses)
            .into_iter()
            .flatten()
        {
            let log = async |previous| {
                let parameters = LogParams {
                    container: Some(container.name.clone()),
                    tail_lines: Some(LOG_LINES),
                    limit_bytes: Some(LOG_LIMIT.into()),
                    previous,
                    ..LogParams::default()
                };
                Ok(pods.logs(&name, &parameters).await?)
            };
            archive.add(
                &format!("{folder}/{}.log", container.name),
                log(false).await,
            );
            if container.restart_count > 0 {
                archive.add(
                    &format!("{folder}/{}.previous.log", container.name),
                    log(true).await,
                );
            }
        }
    }
    Ok(())
}

async fn hide_registry_logins(archive: &mut Archive, client: &Client, objects: &Objects) {
    for cluster in objects.of_kind("Cluster") {
        let secrets =
            Api::<Secret>::namespaced(client.clone(), &cluster.namespace().unwrap_or_default());
        if let Some(name) = class::variable(cluster, "registry")["loginSecret"].as_str()
            && let Ok(secret) = secrets.get(name).await
        {
            archive.hide_login(&secret);
        }
    }
}
