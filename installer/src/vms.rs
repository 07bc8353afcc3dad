//! The VMs and volumes at the site, and whose they are according to their marks.

use std::collections::BTreeSet;

use anyhow::{Context, Result};
use kubectl_basalt::access::sites;
use serde::Deserialize;

use crate::adapter::{self, Adapter};

/// The output of the adapter's command `vms`.
#[derive(Default, Deserialize)]
pub struct Listing {
    pub vms: Vec<Item>,
    pub volumes: Vec<Item>,
}

/// A VM or a volume.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Item {
    pub name: String,
    pub urn: String,
    pub status: Status,
    pub mark: Option<Mark>,
    /// What the guest tools of a VM report.
    #[serde(default)]
    pub addresses: Vec<String>,
    /// The site needs them to shut a VM down.
    #[serde(default, rename = "toolsRunning")]
    pub are_tools_running: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Status {
    Running,
    Stopped,
    /// It changes, or its host does not answer.
    #[serde(other)]
    Unknown,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Mark {
    /// For a VM, the namespace and the name of its `DCSMachine`.
    pub resource: String,
    /// The namespace and the name of the Cluster.
    pub cluster: String,
    pub management_cluster: String,
}

impl Item {
    /// Returns whether it belongs to a cluster of the management cluster with an ID.
    pub fn is_of(&self, cluster: &str, manager: &str) -> bool {
        self.mark
            .as_ref()
            .is_some_and(|mark| mark.cluster == cluster && mark.management_cluster == manager)
    }
}

impl Listing {
    pub async fn read(adapter: &Adapter<'_>) -> Result<Self> {
        let mut command = adapter::command(adapter.installation);
        adapter::json(command.arg("vms"), &sites::as_input(&adapter.secret)?)
            .await
            .context("cannot read the site; check the password, and site in site.yaml")
    }

    /// Returns the clusters of the management cluster with an ID that have VMs.
    pub fn clusters_of(&self, manager: &str) -> BTreeSet<String> {
        let marks = self.vms.iter().flat_map(|vm| &vm.mark);
        marks
            .filter(|mark| mark.management_cluster == manager)
            .map(|mark| mark.cluster.clone())
            .collect()
    }
}

#[derive(Clone, Copy)]
pub enum Action {
    Start,
    /// Without a shutdown.
    Stop,
    ShutDown,
    Delete,
}

/// Changes those of these VMs and volumes that exist.
pub async fn change(adapter: &Adapter<'_>, action: Action, urns: &[String]) -> Result<()> {
    if urns.is_empty() {
        return Ok(());
    }
    let flag = match action {
        Action::Start => "start",
        Action::Stop => "stop",
        Action::ShutDown => "shut-down",
        Action::Delete => "delete",
    };
    let Listing { vms, volumes } = Listing::read(adapter).await?;
    let existing = vms
        .iter()
        .chain(&volumes)
        .filter(|item| urns.contains(&item.urn));
    let mut arguments: Vec<_> = existing
        .map(|item| format!("--{flag}={}", item.urn))
        .collect();
    if arguments.is_empty() {
        return Ok(());
    }
    arguments.insert(0, "vms".to_owned());
    adapter
        .follow(&arguments, |line| adapter.installation.screen.detail(line))
        .await
}
