//! `basalt-install rescue`, and `start`, which takes only its first way.

mod act;
mod checks;
mod clusters;
mod data;
mod decide;
mod facts;
mod files;
mod machines;
mod observe;
mod power;
mod restore;
pub mod start;
mod text;

use anyhow::{Result, ensure};
use jiff::Timestamp;
use kubectl_basalt::access::terminal;
use serde_json::Value;

use self::{
    act::Steps,
    data::Data,
    decide::{Request, Way},
    facts::Tried,
    observe::Observation,
    power::Power,
};
use crate::{
    adapter::Adapter,
    arguments,
    configuration::{self, shell_word},
    folder,
    installation::Installation,
    kubernetes::Kubernetes,
    logins::{Login, Logins},
    managed::Site,
    probe, production, report, revival,
    session::Session,
    share,
    state::{Rescue, Step},
    store::Store,
    vms::{Listing, Status},
    waiting,
};

/// One run of the command.
struct Run<'a> {
    installation: &'a Installation,
    request: Request<'a>,
    /// Whether proposals are carried out without a question.
    is_confirmed: bool,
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
    let request = match &options.snapshot {
        Some(name) => Request::Snapshot(name),
        None if options.repair => Request::Repair,
        None => Request::LeastHarm,
    };
    let run = Run::new(&mut session, request, options.yes)?;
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

impl<'a> Run<'a> {
    /// Asks for the passwords.
    fn new(session: &mut Session<'a>, request: Request<'a>, is_confirmed: bool) -> Result<Self> {
        let installation = session.installation;
        session.ensure_installed()?;
        let login = Login::at_site(&installation.settings.site)?;
        let begun = session.state.rescue.as_ref();
        let begun = begun.and_then(|rescue| Some(rescue.snapshot.as_ref()?.name.clone()));
        let snapshot = match request {
            Request::Snapshot(name) if name != "latest" => Some(name.to_owned()),
            _ => begun,
        };
        let store = Store {
            snapshot,
            ..Store::ask(installation)?
        };
        session.hide(store.login.iter().chain([&login]));
        configuration::write_variables(installation)?;
        Ok(Self {
            installation,
            request,
            is_confirmed,
            adapter: Adapter::new(installation, &login),
            login,
            store,
        })
    }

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
            let way = decide::way(&facts, self.request);
            let earlier = confirmed.take();
            let is_confirmed =
                matches!((&earlier, &way), (Some(earlier), Ok(way)) if is_same(earlier, way));
            if !is_confirmed {
                screen.print(&format!("\n{}", text::findings(&facts)));
            }
            let way = way?;
            if way != Way::Wait && !is_confirmed {
                if !self.confirms(&text::proposal(&facts, &way)).await? {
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
            self.offer_start().await?;
            production::wait(&probe::connect_patiently(&self.store).await?).await?;
            return Ok(true);
        }
    }

    /// Names the clusters that are off or that `stop` has paused, and starts them if the user agrees.
    async fn offer_start(&self) -> Result<()> {
        let screen = &self.installation.screen;
        let (own, site) = self.read_site().await?;
        let now = Timestamp::now();
        let mut clusters = site.clusters;
        // The rescue has started the VMs of this cluster, except those that it gives up.
        for managed in clusters.iter_mut().filter(|managed| managed.is_own) {
            managed.hosts.retain(|host| !host.is(Status::Stopped));
        }
        clusters.retain(|managed| revival::needs_start(managed, now));
        if clusters.is_empty() {
            return Ok(());
        }
        let listed = revival::listed(&clusters, now);
        let problems = if self
            .confirms(&format!("Bring these clusters back too:\n{listed}"))
            .await?
        {
            revival::run(&own, &self.adapter, clusters).await?
        } else {
            vec!["they stay as they are, until you run `basalt-install start`".to_owned()]
        };
        for problem in problems {
            screen.print(&format!("warning: {problem}"));
        }
        Ok(())
    }

    async fn read_site(&self) -> Result<(Kubernetes<'a>, Site)> {
        let listing = Listing::read(&self.adapter).await?;
        let read = async || {
            let own = probe::connect(&self.store).await?;
            let site = Site::read(&own, &listing).await?;
            Ok((own, site))
        };
        waiting::retry(&self.installation.screen, read).await
    }

    /// Other flags give up a rescue that cannot end, after another confirmation.
    fn continues(&self, begun: &Rescue) -> bool {
        match (self.request, &begun.snapshot) {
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

    async fn confirms(&self, proposal: &str) -> Result<bool> {
        self.installation.screen.print(&format!("\n{proposal}"));
        Ok(self.is_confirmed || terminal::confirms(&self.installation.cluster.name).await?)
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
        self.offer_start().await?;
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
