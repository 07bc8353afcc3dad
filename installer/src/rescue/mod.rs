//! `basalt-install rescue`.

mod act;
mod checks;
mod clusters;
mod data;
mod decide;
mod facts;
mod files;
mod hosts;
mod machines;
mod observe;
mod power;
mod restore;
mod text;

use anyhow::{Result, ensure};
use kubectl_basalt::access::terminal;
use serde_json::Value;

use self::{
    act::Steps,
    data::Data,
    decide::{Request, Way},
    facts::{Facts, Tried},
    observe::Observation,
    power::Power,
};
use crate::{
    adapter::Adapter,
    arguments,
    configuration::{self, shell_word},
    folder,
    installation::Installation,
    logins::{Login, Logins},
    probe, production, report,
    session::Session,
    share,
    state::{Phase, Rescue, Step},
    store::Store,
    vms::Listing,
    waiting,
};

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
    let begun = session.state.rescue.as_ref();
    let begun = begun.and_then(|rescue| Some(rescue.snapshot.as_ref()?.name.clone()));
    let named = options.snapshot.clone().filter(|name| name != "latest");
    let store = Store {
        snapshot: named.or(begun),
        ..Store::ask(installation)?
    };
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

    let own = probe::connect_patiently(&run.store).await?;
    if own.kubeconfig == folder.direct_kubeconfig() {
        screen.print(&format!(
            "warning: its endpoint does not answer this computer, so check the route to it. Until \
             then, use one machine:\n    export KUBECONFIG={}",
            shell_word(&own.kubeconfig)
        ));
    } else {
        folder::remove(&folder.direct_kubeconfig())?;
    }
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
            let objects = self.store.objects().await;
            self.use_temporary_cluster(session, begun, &objects).await?;
            return Ok(true);
        }
        let mut tried = Tried::default();
        let mut confirmed = None;
        loop {
            let Observation { facts, objects } = self.examine(session, tried).await?;
            let way = decide::way(&facts, self.request());
            let earlier = confirmed.take();
            let is_confirmed =
                matches!((&earlier, &way), (Some(earlier), Ok(way)) if is_same(earlier, way));
            if !is_confirmed {
                screen.print(&format!("\n{}", text::findings(&facts)));
            }
            let way = way?;
            if way != Way::Wait && !is_confirmed {
                if !self.confirms(&facts, &way).await? {
                    return Ok(false);
                }
                // The confirmation can come hours later, and one list of the site can be wrong.
                if matches!(way, Way::Replace(_) | Way::FromOutside(_)) {
                    confirmed = Some(way);
                    continue;
                }
            }
            let data = Data {
                store: &self.store,
                objects: &objects,
            };
            let power = Power {
                adapter: &self.adapter,
                store: &self.store,
                facts: &facts,
            };
            match way {
                Way::Start(urns) => {
                    tried.start = true;
                    screen.stage("Starting the VMs", power.start(&urns)).await?;
                    continue;
                }
                Way::Restart { urns, current } => {
                    tried.restart = true;
                    data.try_to_save(current).await;
                    screen
                        .stage("Restarting the VMs", power.restart(&urns))
                        .await?;
                    continue;
                }
                Way::Compact(members) => {
                    tried.compaction = true;
                    screen
                        .stage("Compacting etcd", data.compact(&members))
                        .await?;
                    power.wait_for_cluster().await;
                    continue;
                }
                Way::FromOutside(plan) => {
                    self.use_temporary_cluster(session, plan, &objects).await?;
                    return Ok(true);
                }
                Way::Replace(lost) => {
                    let own = probe::connect_patiently(&self.store).await?;
                    let deleted = machines::delete(&own, &self.store, &lost);
                    screen.stage("Deleting the Machines", deleted).await?;
                }
                Way::Wait => {}
            }
            session.adopt()?;
            production::wait(&probe::connect_patiently(&self.store).await?).await?;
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
            (Request::LeastHarm, _) => true,
            _ if begun.restores_current => false,
            (Request::Repair, None) => true,
            (Request::Snapshot(name), Some(snapshot)) => name == "latest" || name == snapshot.name,
            _ => false,
        }
    }

    async fn examine(&self, session: &mut Session<'_>, tried: Tried) -> Result<Observation> {
        let screen = &self.installation.screen;
        let examined = async {
            let access = observe::access(&self.store).await;
            // In this step, nothing is lost yet, and the cluster may have changed since the
            // confirmation. The record remains until the cluster answers.
            let step = session.state.rescue.as_ref().map(|rescue| rescue.step);
            if let (Some(own), Some(Step::Pausing)) = (&access.own, step) {
                act::undo_pause(session, own).await?;
            }
            let state = &mut session.state;
            observe::all(state, &access, &self.adapter, &self.store, tried).await
        };
        screen
            .stage("Examining the site, the machines and the backups", examined)
            .await
    }

    async fn confirms(&self, facts: &Facts, way: &Way) -> Result<bool> {
        self.installation
            .screen
            .print(&format!("\n{}", text::proposal(facts, way)));
        Ok(self.options.yes || terminal::confirms(&self.installation.cluster.name).await?)
    }

    async fn use_temporary_cluster(
        &self,
        session: &mut Session<'_>,
        plan: Rescue,
        objects: &[Value],
    ) -> Result<()> {
        let Installation {
            settings,
            cluster,
            screen,
            ..
        } = self.installation;
        let _lock = share::lock_rescue(&settings.share, &cluster.key())?;
        let is_restore = plan.is_restore();
        let mut logins = Logins {
            site: self.login.clone(),
            push: None,
            pull: None,
            cifs: None,
        };
        // No backup has the Secret of an identity.
        if cluster.identity().is_some() {
            logins.cifs = Login::for_cifs(settings)?;
            session.hide(&logins.cifs);
        }
        if is_restore && plan.step == Step::Pausing {
            let data = Data {
                store: &self.store,
                objects,
            };
            let checked = checks::before_restore(&self.adapter, &data, &plan);
            screen.stage("Checking", checked).await?;
            checks::provide_images(session, &mut logins, objects).await?;
        } else if is_restore
            && let Err(error) = checks::provide_images(session, &mut logins, objects).await
        {
            // The registry can run in the cluster that is being restored.
            screen.print(&format!("warning: {error:#}"));
            logins.pull = None;
        }
        let mut steps = Steps {
            installation: self.installation,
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
            production::wait(&probe::connect_patiently(&self.store).await?).await
        }
    }
}

/// Which member has the highest revision changes from moment to moment.
fn is_same(confirmed: &Way, way: &Way) -> bool {
    match (confirmed, way) {
        (Way::FromOutside(confirmed), Way::FromOutside(plan)) => {
            let current = confirmed.current.and(plan.current);
            confirmed.current.is_some() == plan.current.is_some()
                && *plan
                    == Rescue {
                        current,
                        ..confirmed.clone()
                    }
        }
        _ => confirmed == way,
    }
}
