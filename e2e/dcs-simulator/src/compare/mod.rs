//! The command `compare`: lists where the answers of a real site differ from those of the
//! simulator.
//!
//! The simulator runs the adapter's `check --create` against itself, and compares that record with
//! the given one. Both have other objects and take other times, so all answers to a call are merged
//! first.

mod answers;

use std::{num::NonZeroU32, path::Path, sync::Arc};

use anyhow::{Context, Error, Result, ensure};
use dcs_adapter::{
    check::{
        self, Severity, TrialOptions,
        record::{Record, Recording},
    },
    service::Service,
    session::Sessions,
    vrm::Rate,
};
use dcs_proto::v1::OpenSessionRequest;

pub use self::answers::Comparison;
use crate::{
    Config, Simulator,
    site::{inventory::SiteFile, policy::Release},
};

/// The simulator needs no limit, but the adapter has one.
const CALLS_PER_SECOND: NonZeroU32 = NonZeroU32::MIN.saturating_add(999);

/// Compares the record in a directory with the answers of the simulator.
pub async fn run(directory: &Path) -> Result<Comparison> {
    let record = Record::load(directory).map_err(Error::msg)?;
    ensure!(
        !record.exchanges.is_empty(),
        "{} has no calls",
        Record::file(directory).display()
    );
    let own = own_record(release_of(&record))
        .await
        .context("the check of the simulator failed")?;
    Ok(answers::compare(&record.exchanges, &own.exchanges))
}

/// Returns the release whose rules are closest to those of the recorded site.
fn release_of(record: &Record) -> Release {
    let mut answers = record
        .exchanges
        .iter()
        .filter(|exchange| exchange.path.ends_with("/siteversion"));
    let version = answers.find_map(|exchange| exchange.response["version"].as_str());
    if version.is_some_and(|version| version.starts_with("6.")) {
        Release::R6
    } else {
        Release::Fc881
    }
}

async fn own_record(release: Release) -> Result<Record> {
    let mut site = SiteFile::built_in()?;
    site.policy.release = release;
    site.latency.scale = 0.01;
    // The check connects to each host.
    for host in site
        .clusters
        .iter_mut()
        .flat_map(|cluster| &mut cluster.hosts)
    {
        "127.0.0.1".clone_into(&mut host.ip);
    }
    let user = site.users.first().context("the site has no user")?.clone();
    let port_group = site
        .templates
        .first()
        .and_then(|template| template.nics.first())
        .cloned();
    let options = TrialOptions {
        folder: site.folders.first().cloned(),
        port_group,
        ..TrialOptions::default()
    };
    let directory = tempfile::tempdir()?;
    let simulator = Simulator::start(Config::local(directory.path(), site)).await?;
    let request = OpenSessionRequest {
        endpoint: format!("https://{}", simulator.address),
        user: user.name,
        key: user.password,
        ca_bundle: std::fs::read_to_string(
            simulator.ca.as_ref().context("the site has no authority")?,
        )?,
        ..OpenSessionRequest::default()
    };
    let sessions = Arc::new(Sessions::new(
        String::new(),
        false,
        Rate::per_second(CALLS_PER_SECOND),
    ));
    let recording = Recording::start(&sessions);
    let mut found =
        check::findings(&sessions, request.clone(), simulator.upload_address.port()).await;
    check::create::run(&Service::new(sessions), request, &options, |finding| {
        found.push(finding);
    })
    .await;
    simulator.shutdown().await?;
    found.retain(|finding| finding.severity == Severity::Problem);
    ensure!(found.is_empty(), "{found:?}");
    Ok(recording.finish())
}
