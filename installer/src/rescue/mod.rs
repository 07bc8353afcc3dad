//! `basalt-install rescue`.

mod act;
mod clusters;
mod decide;
mod files;
mod machines;
mod observe;
mod restore;
mod text;

use std::time::Duration;

use anyhow::{Result, ensure};
use kubectl_basalt::access::terminal;
use tokio::time::timeout;

use self::{
    act::Steps,
    decide::{Facts, Request, Return, Way},
};
use crate::{
    adapter::Adapter,
    arguments,
    checks::Checks,
    configuration, folder, import,
    installation::Installation,
    kubeconfig,
    logins::{Login, Logins},
    production, providers, report,
    session::Session,
    share,
    state::{Phase, Rescue, Step},
    store::Store,
    vms::{self, Action, Listing},
    waiting,
};

/// Time from the start of its VMs in which an intact cluster answers.
const BOOT_TIME: Duration = Duration::from_secs(300);

/// One run of the command.
struct Run<'a> {
    installation: &'a Installation,
    options: &'a arguments::Rescue,
    login: Login,
    adapter: Adapter<'a>,
    store: Store<'a>,
}

pub async fn run(installation: &Installation, options: &arguments::Rescue) -> Result<()> {
    let Installation {
        screen,
        folder,
        cluster,
        ..
    } = installation;
    let mut session = Session::new(installation)?;
    ensure!(
        matches!(session.state.phase, Phase::Preparing | Phase::SelfManaged),
        "`up` or `down` has not ended; run it again, or give the cluster up with `down --lost`"
    );
    let login = Login::at_site(&installation.settings.site)?;
    let store = Store::ask(installation)?;
    session.hide(store.login.iter().chain([&login]));
    let adapter = Adapter::new(installation, &login);
    let run = Run {
        installation,
        options,
        login,
        adapter,
        store,
    };
    configuration::write_variables(installation)?;
    let mut is_confirmed = false;
    let work = async |session: &mut Session<'_>| {
        is_confirmed = run.rescue(session).await?;
        Ok(())
    };
    session.run(work).await?;
    ensure!(
        is_confirmed,
        "not confirmed; the proposal was not carried out"
    );
    folder::remove(&folder.path.join(report::FILE))?;
    screen.print(&format!("\n{} manages itself.", cluster.name));

    let own = kubeconfig::connect_patiently(&run.store).await?;
    let listing = Listing::read(&run.adapter).await?;
    let unmanaged =
        waiting::retry(screen, async || clusters::unmanaged(&own, &listing).await).await?;
    ensure!(
        unmanaged.is_empty(),
        "these clusters are not managed yet; see \"Other clusters\" in rescue.md:\n  - {}",
        unmanaged.join("\n  - ")
    );
    Ok(())
}

impl Run<'_> {
    /// Returns false if the user declines a proposal.
    async fn rescue(&self, session: &mut Session<'_>) -> Result<bool> {
        let screen = &self.installation.screen;
        if let Some(begun) = session.state.rescue.clone()
            && begun.step != Step::Pausing
            && self.continues(&begun)
        {
            screen.print("Continuing the rescue that you have confirmed.");
            self.use_temporary_cluster(session, begun).await?;
            return Ok(true);
        }
        let mut has_started_vms = false;
        let mut has_returned = false;
        loop {
            let facts = self.examine(session, has_returned).await?;
            let way = decide::way(&facts, self.request())?;
            if way != Way::Wait && !self.confirms(&facts, &way).await? {
                return Ok(false);
            }
            match way {
                Way::Wait => {}
                Way::Start(urns) => {
                    ensure!(
                        !has_started_vms,
                        "a VM has stopped again; read its console at the site"
                    );
                    has_started_vms = true;
                    has_returned = screen
                        .stage("Starting the VMs", self.start(&facts, &urns))
                        .await?;
                    continue;
                }
                Way::Replace(lost) => {
                    let own = kubeconfig::connect_patiently(&self.store).await?;
                    screen
                        .stage("Deleting the Machines", machines::delete(&own, &lost))
                        .await?;
                }
                Way::FromOutside(plan) => {
                    self.use_temporary_cluster(session, plan).await?;
                    return Ok(true);
                }
            }
            session.adopt()?;
            production::wait(&kubeconfig::connect_patiently(&self.store).await?).await?;
            return Ok(true);
        }
    }

    fn request(&self) -> Request<'_> {
        match &self.options.snapshot {
            Some(name) => Request::Snapshot(name),
            None if self.options.repair => Request::Repair,
            None => Request::LeastHarm,
        }
    }

    /// Other flags give up a rescue that cannot end, after another confirmation.
    fn continues(&self, begun: &Rescue) -> bool {
        match (self.request(), &begun.snapshot) {
            (Request::LeastHarm, _) | (Request::Repair, None) => true,
            (Request::Snapshot(name), Some(snapshot)) => name == "latest" || name == snapshot.name,
            _ => false,
        }
    }

    /// A cluster that `has_returned` is not taken for silent because of one broken connection.
    async fn examine(&self, session: &mut Session<'_>, has_returned: bool) -> Result<Facts> {
        let screen = &self.installation.screen;
        let examined = async {
            let own = if has_returned {
                kubeconfig::connect_patiently(&self.store).await
            } else {
                kubeconfig::connect(&self.store).await
            };
            let own = own
                .inspect_err(|error| screen.log(&format!("{error:#}")))
                .ok();
            // In this step, nothing is lost yet, and the cluster may have changed since the
            // confirmation. The record remains until the cluster answers.
            let step = session.state.rescue.as_ref().map(|rescue| rescue.step);
            if let (Some(own), Some(Step::Pausing)) = (&own, step) {
                act::take_back(session, own).await?;
            }
            let state = &mut session.state;
            let facts = observe::facts(state, own.as_ref(), &self.adapter, &self.store).await?;
            screen.detail(&text::findings(&facts));
            Ok(facts)
        };
        screen
            .stage("Examining the site, the cluster and the backups", examined)
            .await
    }

    async fn confirms(&self, facts: &Facts, way: &Way) -> Result<bool> {
        self.installation
            .screen
            .print(&format!("\n{}", text::proposal(facts, way)));
        Ok(self.options.yes || terminal::confirms(&self.installation.cluster.name).await?)
    }

    /// Returns whether the cluster has answered.
    async fn start(&self, facts: &Facts, urns: &[String]) -> Result<bool> {
        vms::change(&self.adapter, Action::Start, urns).await?;
        let settled = waiting::retry(&self.installation.screen, async || {
            let own = kubeconfig::connect(&self.store).await?;
            providers::ensure_running(&own).await
        });
        match decide::return_after_start(facts) {
            Return::Expected => settled.await.map(|()| true),
            Return::Possible => Ok(matches!(timeout(BOOT_TIME, settled).await, Ok(Ok(())))),
            Return::Impossible => Ok(false),
        }
    }

    async fn use_temporary_cluster(&self, session: &mut Session<'_>, plan: Rescue) -> Result<()> {
        let installation = self.installation;
        let settings = &installation.settings;
        let _lock = share::lock_rescue(&settings.share, &installation.cluster.key())?;
        let is_restore = plan.snapshot.is_some();
        let mut logins = Logins {
            site: self.login.clone(),
            push: None,
            pull: None,
        };
        if is_restore {
            logins = Logins::ask_after(logins.site, settings)?
                .with_pull_user(settings.registry.pull_user.as_deref())?;
            session.hide(logins.all());
            // New machines get the images of this bundle.
            let checked = async {
                let mut checks = Checks::of_import(session, &logins).await?;
                checks.add_settings(&logins, &self.store).await;
                if plan.is_rollback && settings.s3.is_none() {
                    share::check(&settings.share.backups(), &[])?;
                }
                checks.finish()
            };
            installation.screen.stage("Checking", checked).await?;
            import::publish_release(installation, &logins).await?;
        }
        let steps = Steps {
            installation,
            adapter: &self.adapter,
            store: &self.store,
            logins: &logins,
            plan,
        };
        steps.run(session).await?;
        if is_restore {
            // The snapshot has brought earlier settings back.
            production::finish(session, &logins, &self.store).await
        } else {
            production::wait(&kubeconfig::connect_patiently(&self.store).await?).await
        }
    }
}
