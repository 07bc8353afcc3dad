//! One line for each cluster, as `clusters` prints it.

use cluster_api::readings::{EtcdSize, Readings};
use jiff::Timestamp;
use kube::ResourceExt;
use operations::EtcdBackup;
use serde::Serialize;

use crate::{
    ages::{self, Kubernetes, NodeImage, day},
    cause::{Explainer, State},
    cluster::{ClusterView, Group},
    object::Objects,
    providers::StoppedProvider,
    recovery,
    text::Age,
};

const HEADER: [&str; 9] = [
    "CLUSTER",
    "STATE",
    "MACHINES",
    "KUBERNETES",
    "SUPPORT ENDS",
    "IMAGE AGE",
    "NEXT CERTIFICATE",
    "ETCD",
    "SNAPSHOT AGE",
];

/// Result of `clusters`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Overview {
    /// The clusters by namespace and name.
    pub clusters: Vec<Line>,
    /// Objects that could not be read, and why.
    pub unreadable: Vec<String>,
    /// Providers that do not run. If there are any, all values may be old.
    pub stopped_providers: Vec<StoppedProvider>,
}

/// One cluster. What is not known is `None`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Line {
    namespace: String,
    name: String,
    state: State,
    ready_machines: usize,
    desired_machines: usize,
    kubernetes: Option<Kubernetes>,
    node_image: Option<NodeImage>,
    #[serde(flatten)]
    readings: Readings,
    /// The newest one that can be restored whole.
    last_snapshot: Option<Timestamp>,
}

/// Returns the lines of all clusters.
pub fn lines(objects: &Objects, explainer: Explainer<'_>) -> Vec<Line> {
    let backups = objects.of_kind("EtcdBackup");
    let backups: Vec<EtcdBackup> = backups
        .filter_map(|backup| backup.clone().try_parse().ok())
        .collect();
    let line = |view: &ClusterView<'_>| {
        let name = view.object.name_any();
        let own = backups.iter().filter(|backup| {
            backup.metadata.namespace == view.object.metadata.namespace
                && backup.spec.cluster_name == name
        });
        Line {
            last_snapshot: own
                .filter_map(|backup| Some(backup.newest_whole()?.time.0))
                .max(),
            namespace: view.object.namespace().unwrap_or_default(),
            name,
            state: explainer.explain(view).state,
            ready_machines: view.groups.iter().map(Group::ready).sum(),
            desired_machines: view.groups.iter().map(Group::desired).sum(),
            kubernetes: Kubernetes::of(view, explainer.now),
            node_image: NodeImage::of(view),
            readings: ages::readings(view),
        }
    };
    ClusterView::all(objects).iter().map(line).collect()
}

impl Line {
    fn cells(&self, are_providers_running: bool, now: Timestamp) -> [String; HEADER.len()] {
        let age = |time| Age(now.duration_since(time)).to_string();
        let state = match self.state {
            State::Done if !are_providers_running => "unknown",
            State::Done => "done",
            State::Moving => "moving",
            State::Blocked => "blocked",
        };
        let kubernetes = self.kubernetes.as_ref();
        let support = kubernetes.and_then(|kubernetes| {
            let end = kubernetes.support_ends.map(|end| end.to_string());
            kubernetes
                .is_unsupported
                .then(|| "ended".to_owned())
                .or(end)
        });
        let certificate = self.readings.next_certificate.as_ref();
        let etcd = self.readings.etcd.map(|size| {
            let from = size.used_percent;
            format!(
                "{from}-{}% of {}",
                from + EtcdSize::STEP,
                recovery::size(size.quota_bytes)
            )
        });
        [
            Some(format!("{}/{}", self.namespace, self.name)),
            Some(state.to_owned()),
            Some(format!("{}/{}", self.ready_machines, self.desired_machines)),
            kubernetes.map(|kubernetes| kubernetes.version.clone()),
            support,
            self.node_image.as_ref().map(|image| age(image.built)),
            certificate.map(|next| format!("{} {}", day(next.expires), next.kind)),
            etcd,
            self.last_snapshot.map(age),
        ]
        .map(|cell| cell.unwrap_or_else(|| "-".to_owned()))
    }
}

impl Overview {
    /// Returns the table, followed by what makes it incomplete.
    pub fn to_text(&self, now: Timestamp) -> String {
        let mut rows = vec![HEADER.map(str::to_owned)];
        rows.extend(
            self.clusters
                .iter()
                .map(|line| line.cells(self.stopped_providers.is_empty(), now)),
        );
        let width = |column: usize| rows.iter().map(|row| row[column].len()).max().unwrap_or(0);
        let widths: Vec<_> = (0..HEADER.len()).map(width).collect();
        let mut text = String::new();
        for row in &rows {
            let cells = row
                .iter()
                .zip(&widths)
                .map(|(cell, width)| format!("{cell:width$}  "));
            text += cells.collect::<String>().trim_end();
            text.push('\n');
        }
        for StoppedProvider { name, .. } in &self.stopped_providers {
            text += &format!(
                "NOT RUNNING  {name}, so these values may be old; run `kubectl basalt why`\n"
            );
        }
        text.extend(
            self.unreadable
                .iter()
                .map(|unreadable| format!("NOT READ  {unreadable}\n")),
        );
        text
    }
}
