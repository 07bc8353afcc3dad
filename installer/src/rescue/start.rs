//! `basalt-install start`.

use anyhow::{Result, bail, ensure};
use jiff::Timestamp;

use super::{
    Run,
    decide::{self, Request, Way},
    facts::{Facts, Tried},
    power::Power,
    text,
};
use crate::{
    installation::Installation,
    managed, revival,
    session::Session,
    vms::{Listing, Status},
};

const NOT_CONFIRMED: &str = "not confirmed; nothing was started";

pub async fn run(installation: &Installation, is_confirmed: bool) -> Result<()> {
    let screen = &installation.screen;
    let mut session = Session::new(installation)?;
    session.ensure_no_rescue()?;
    let mut run = Run::new(&mut session, Request::LeastHarm, is_confirmed)?;
    let has_started_own = run.start_own(&mut session).await?;
    session.adopt()?;

    let (own, mut site) = run.read_site().await?;
    let now = Timestamp::now();
    if site
        .clusters
        .iter()
        .any(|managed| revival::needs_start(managed, now))
    {
        let proposal = format!(
            "Bring the clusters back:\n{}",
            revival::listed(&site.clusters, now)
        );
        ensure!(run.confirms(&proposal).await?, NOT_CONFIRMED);
    }
    let started = site
        .clusters
        .iter_mut()
        .filter(|managed| managed.is_own && has_started_own);
    managed::pause(&own, started).await?;
    let mut problems = revival::run(&own, &run.adapter, site.clusters).await?;
    for key in site.without_objects {
        problems.push(format!(
            "{key} has VMs, but no Cluster; see \"Other clusters\" in rescue.md"
        ));
    }
    ensure!(
        problems.is_empty(),
        "not everything has returned:\n  - {}",
        problems.join("\n  - ")
    );
    screen.print("\nAll clusters run, and their Nodes are ready.");
    Ok(())
}

impl Run<'_> {
    /// Brings the API server of the management cluster back. Returns whether it has started VMs.
    async fn start_own(&mut self, session: &mut Session<'_>) -> Result<bool> {
        let screen = &self.installation.screen;
        let mut has_started = false;
        let mut has_waited = false;
        loop {
            let facts = self.examine(session, Tried::default()).await?.facts;
            if facts.has_current_objects() {
                return Ok(has_started);
            }
            let power = Power {
                adapter: &self.adapter,
                store: &self.store,
                facts: &facts,
            };
            let is_stopped = facts.in_use().all(|host| host.is(Status::Stopped));
            match decide::way(&facts, self.request) {
                Ok(Way::Start(urns)) if !has_started => {
                    if let Err(problem) = &facts.backups
                        && facts.hosts.iter().all(|host| host.machine.is_none())
                    {
                        bail!(
                            "without the backups, it is not known which VMs are retained: {problem}. \
                             Bring the store back, or run `rescue`, which starts all VMs"
                        );
                    }
                    let proposal = self.proposal(session, &facts, &urns).await?;
                    ensure!(self.confirms(&proposal).await?, NOT_CONFIRMED);
                    self.is_confirmed = true;
                    has_started = true;
                    screen
                        .stage("Starting the management cluster", power.start(&urns))
                        .await?;
                }
                // The site or a killed run can have started the VMs a moment ago.
                _ if !has_waited && !is_stopped => {
                    has_waited = true;
                    let waited = async {
                        power.wait_for_cluster().await;
                        Ok(())
                    };
                    screen
                        .stage("Waiting for the management cluster", waited)
                        .await?;
                }
                _ => bail!(
                    "the management cluster has not returned, so no other is started. `basalt-install rescue` \
                     proposes a way.\n\n{}",
                    text::findings(&facts)
                ),
            }
        }
    }

    async fn proposal(
        &self,
        session: &Session<'_>,
        facts: &Facts,
        urns: &[String],
    ) -> Result<String> {
        let manager = session.state.management_id.as_deref().unwrap_or_default();
        let mut others = Listing::read(&self.adapter).await?.clusters_of(manager);
        others.remove(&self.installation.cluster.key());
        let mut proposal = text::proposal(facts, &Way::Start(urns.to_vec()));
        if !others.is_empty() {
            proposal += &format!(
                "\nThen list and start the VMs of {}.",
                Vec::from_iter(others).join(", ")
            );
        }
        Ok(proposal)
    }
}
