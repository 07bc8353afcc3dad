//! `basalt-install stop`.

mod plan;

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use futures::{StreamExt, stream};
use jiff::Timestamp;
use kube::ResourceExt;
use kubectl_basalt::access::{read::PARALLEL, terminal};

use crate::{
    adapter::Adapter,
    arguments, backups,
    host::urns,
    installation::Installation,
    kubernetes::Kubernetes,
    logins::Login,
    managed::{self, Managed, Site},
    nodes, probe,
    session::Session,
    store::Store,
    vms::{self, Action, Item, Listing, Status},
    waiting::INTERVAL,
};

/// Time for a VM whose state is changing, as after a killed run.
const CHANGE_LIMIT: Duration = Duration::from_secs(300);
const NOT_CONFIRMED: &str = "not confirmed; nothing was stopped";

pub async fn run(installation: &Installation, options: &arguments::Stop) -> Result<()> {
    let Installation {
        screen,
        folder,
        cluster,
        ..
    } = installation;
    let mut session = Session::new(installation)?;
    session.ensure_installed()?;
    session.ensure_no_rescue()?;
    let adapter = Adapter::new(installation, &Login::at_site(&installation.settings.site)?);
    let store = Store::ask(installation)?;
    let confirm = async |text: String| {
        screen.print(&format!("\n{text}"));
        ensure!(
            options.yes || terminal::confirms(&cluster.name).await?,
            NOT_CONFIRMED
        );
        anyhow::Ok(())
    };
    let read = async { Ok((Listing::read(&adapter).await?, probe::connect(&store).await)) };
    let (listing, own) = screen.stage("Reading the site", read).await?;
    let all = match own {
        Ok(own) => {
            let mut site = Site::read(&own, &listing).await?;
            ensure!(
                site.clusters.iter().any(|managed| managed.is_own),
                "the site lists no VM of {}; correct site in site.yaml, or run `rescue`",
                cluster.key()
            );
            let deadlines = stream::iter(&site.clusters).map(|managed| deadline(&own, managed));
            let deadlines: Vec<_> = deadlines.buffered(PARALLEL).collect().await;
            confirm(plan::preview(&site, &deadlines, !options.skip_snapshots)).await?;
            if !options.skip_snapshots {
                let taken = take_snapshots(&own, &store, &site.clusters);
                screen.stage("Taking snapshots", taken).await?;
            }
            session.state.management_id = Some(own.management_id().await?);
            let paused = managed::pause(&own, site.clusters.iter_mut());
            screen.stage("Pausing the clusters", paused).await?;
            // The confirmation can come hours later, and a provider can have created a VM since.
            let site = Site::read(&own, &Listing::read(&adapter).await?).await?;
            stop_in_waves(&mut session, &adapter, &site).await?
        }
        Err(error) => {
            let left = left_by_earlier_run(&session, &listing).ok_or(error)?;
            if !left.is_empty() {
                let names: Vec<_> = left.iter().map(|vm| vm.name.as_str()).collect();
                confirm(format!(
                    "Continue the stop that has begun:\n  SHUT DOWN     {}",
                    names.join(", ")
                ))
                .await?;
            }
            let left: Vec<_> = left.iter().map(|vm| vm.urn.clone()).collect();
            screen
                .stage("Shutting down", shut_down(&adapter, &left))
                .await?;
            left
        }
    };
    let listing = Listing::read(&adapter).await?;
    let not_stopped = listing
        .vms
        .iter()
        .filter(|vm| all.contains(&vm.urn) && vm.status != Status::Stopped);
    let not_stopped: Vec<_> = not_stopped.map(|vm| vm.name.as_str()).collect();
    ensure!(
        not_stopped.is_empty(),
        "the site does not report these VMs as stopped, so check them and their hosts: {}",
        not_stopped.join(", ")
    );
    session.state.is_stopping = false;
    session.state.save(folder)?;
    screen.print(&format!(
        "\nThe clusters are stopped. To bring them back, run `basalt-install start {}`.",
        folder.shown.display()
    ));
    Ok(())
}

/// Returns the VMs that remain to be stopped while the API server is silent. `None` means that the
/// clusters are not known to be paused.
fn left_by_earlier_run<'a>(session: &Session<'_>, listing: &'a Listing) -> Option<Vec<&'a Item>> {
    let manager = session.state.management_id.as_deref()?;
    let key = session.installation.cluster.key();
    let is_managed = |vm: &&Item| {
        vm.mark
            .as_ref()
            .is_some_and(|mark| mark.management_cluster == manager)
    };
    let managed: Vec<_> = listing.vms.iter().filter(is_managed).collect();
    let not_stopped = managed
        .iter()
        .copied()
        .filter(|vm| vm.status != Status::Stopped);
    if session.state.is_stopping {
        return Some(not_stopped.filter(|vm| vm.is_of(&key, manager)).collect());
    }
    (!managed.is_empty() && not_stopped.count() == 0).then(Vec::new)
}

async fn deadline(own: &Kubernetes<'_>, managed: &Managed) -> Timestamp {
    let listed = async { nodes::list(&managed.client(own).await?).await }.await;
    let joined = listed.map(|nodes| {
        let times = nodes.iter().filter_map(ResourceExt::creation_timestamp);
        times.map(|time| time.0).collect::<Vec<_>>()
    });
    if let Err(error) = &joined {
        own.installation.screen.print(&format!(
            "warning: the Nodes of {} cannot be read, so their certificates are assumed to be old: {}",
            managed.key(),
            error.root_cause()
        ));
    }
    plan::certificates_last_until(managed, joined.ok().as_deref(), Timestamp::now())
}

async fn take_snapshots(
    own: &Kubernetes<'_>,
    store: &Store<'_>,
    clusters: &[Managed],
) -> Result<()> {
    for managed in clusters
        .iter()
        .filter(|managed| plan::reason_for_no_snapshot(managed).is_none())
    {
        own.installation.screen.detail(&managed.key());
        let taken = if managed.is_own {
            backups::take_snapshot(own, store).await
        } else {
            backups::request_snapshot(own, &managed.cluster.namespace, &managed.cluster.name).await
        };
        taken.with_context(|| {
            format!(
                "no snapshot of {} (--skip-snapshots stops without)",
                managed.key()
            )
        })?;
    }
    Ok(())
}

/// Returns the URNs of all VMs.
async fn stop_in_waves(
    session: &mut Session<'_>,
    adapter: &Adapter<'_>,
    site: &Site,
) -> Result<Vec<String>> {
    let Installation { screen, folder, .. } = session.installation;
    let waves = plan::waves(&site.clusters).map(urns);
    let work = async {
        for (index, wave) in waves.iter().enumerate() {
            session.state.is_stopping = index + 1 == waves.len();
            session.state.save(folder)?;
            shut_down(adapter, wave).await?;
        }
        Ok(())
    };
    screen.stage("Shutting down", work).await?;
    Ok(waves.concat())
}

/// Only VMs without guest tools are switched off. It gives up on those whose state stays unknown.
async fn shut_down(adapter: &Adapter<'_>, urns: &[String]) -> Result<()> {
    let begun = Instant::now();
    loop {
        let mut vms = Listing::read(adapter).await?.vms;
        vms.retain(|vm| urns.contains(&vm.urn) && vm.status != Status::Stopped);
        for (action, are_tools_running) in [(Action::ShutDown, true), (Action::Stop, false)] {
            let running = vms.iter().filter(|vm| {
                vm.status == Status::Running && vm.are_tools_running == are_tools_running
            });
            let running: Vec<_> = running.map(|vm| vm.urn.clone()).collect();
            let changed = vms::change(adapter, action, &running).await;
            changed.context("stop that VM in the portal, and run this command again")?;
        }
        if vms.iter().all(|vm| vm.status == Status::Running) || begun.elapsed() > CHANGE_LIMIT {
            return Ok(());
        }
        tokio::time::sleep(INTERVAL).await;
    }
}
