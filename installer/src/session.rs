//! One run of a command. However it ends, its processes are stopped, and a failure leaves a report.

use anyhow::{Result, anyhow, bail, ensure};
use futures::FutureExt;
use kubectl_basalt::{access::outage, support::Archive};

use crate::{
    adapter::Adapter,
    folder,
    installation::Installation,
    kubernetes::Kubernetes,
    logins::Login,
    report,
    state::{Phase, State, Step},
    temporary::Temporary,
};

pub struct Session<'a> {
    pub installation: &'a Installation,
    pub state: State,
    /// The adapter, once the site has accepted its login. A second refusal could lock the user.
    pub accepted: Option<Adapter<'a>>,
    temporary: Option<Temporary<'a>>,
    archive: Archive,
}

impl<'a> Session<'a> {
    pub fn new(installation: &'a Installation) -> Result<Self> {
        Ok(Self {
            installation,
            state: installation.state()?,
            accepted: None,
            temporary: None,
            archive: Archive::default(),
        })
    }

    /// Fails while the temporary cluster can have the objects.
    pub fn ensure_installed(&self) -> Result<()> {
        ensure!(
            matches!(self.state.phase, Phase::Preparing | Phase::SelfManaged),
            "`up` or `down` has not ended; run it again, or give the cluster up with `down --lost`"
        );
        Ok(())
    }

    /// Fails during a rescue, which only that command can end.
    pub fn ensure_no_rescue(&self) -> Result<()> {
        ensure!(
            self.state.rescue.is_none(),
            "`rescue` has not ended; run it again first"
        );
        Ok(())
    }

    /// Records that the cluster has its own objects, although this folder has not moved them.
    pub fn adopt(&mut self) -> Result<()> {
        self.state.origin = Some(self.installation.origin());
        self.state.is_stopping = false;
        self.enter(Phase::SelfManaged)
    }

    /// Forgets a cluster that is deleted.
    pub async fn reset(&mut self) -> Result<()> {
        let folder = &self.installation.folder;
        folder::remove(&folder.kubeconfig())?;
        folder::remove(&folder.direct_kubeconfig())?;
        self.state = State::default();
        self.state.save(folder)?;
        folder::remove(&folder.rescue())?;
        self.erase_temporary().await
    }

    /// Keeps passwords out of the report.
    pub fn hide<'b>(&mut self, logins: impl IntoIterator<Item = &'b Login>) {
        for login in logins {
            self.archive.hide_login(&login.registry_secret(""));
        }
    }

    pub fn enter(&mut self, phase: Phase) -> Result<()> {
        self.state.phase = phase;
        self.state.save(&self.installation.folder)
    }

    /// Returns the temporary cluster, and starts it if necessary. Its data is kept in each phase in
    /// which it can have objects.
    pub async fn temporary(&mut self) -> Result<&mut Temporary<'a>> {
        let installation = self.installation;
        let bundle = &installation.bundle;
        let step = self.state.rescue.as_ref().map(|rescue| rescue.step);
        let temporary = match (self.temporary.take(), self.state.phase) {
            (Some(running), _) => running,
            (None, _) if step == Some(Step::Restoring) => Temporary::resume(installation).await?,
            (None, Phase::Preparing) => {
                Temporary::create(installation, bundle.required_providers()).await?
            }
            // The target of a move must list every provider that the user has added.
            (None, Phase::SelfManaged) => {
                Temporary::create(installation, bundle.index.providers.iter()).await?
            }
            (None, Phase::Creating | Phase::MovingIn | Phase::MovingOut | Phase::Deleting) => {
                Temporary::resume(installation).await?
            }
        };
        Ok(self.temporary.insert(temporary))
    }

    /// Returns access to the temporary cluster with running providers.
    pub async fn active_temporary(&mut self) -> Result<Kubernetes<'a>> {
        let temporary = self.temporary().await?;
        temporary.start_providers().await?;
        Ok(temporary.access.clone())
    }

    /// Stops the temporary cluster, and deletes its data and keys.
    pub async fn erase_temporary(&mut self) -> Result<()> {
        self.stop().await;
        folder::remove(&self.installation.folder.temporary())
    }

    /// Stops the temporary cluster, and keeps its data.
    pub async fn stop(&mut self) {
        if let Some(temporary) = self.temporary.take() {
            temporary.stop().await;
        }
    }

    /// Does the work of a command until it ends or a signal arrives.
    pub async fn run(mut self, work: impl AsyncFnOnce(&mut Self) -> Result<()>) -> Result<()> {
        let Err(error) = until_signal(work(&mut self)).await else {
            self.stop().await;
            return Ok(());
        };
        let Installation { screen, folder, .. } = self.installation;
        screen.log(&format!("error: {error:#}"));
        screen.print("Writing a report, which Ctrl-C skips");
        let temporary = self.temporary.as_ref().map(|temporary| &temporary.access);
        let collected = report::collect(
            &mut self.archive,
            self.installation,
            temporary,
            self.accepted.as_ref(),
        );
        let collected = until_signal(collected.map(Ok)).await;
        self.stop().await;
        let written = collected.and_then(|()| report::write(&mut self.archive, self.installation));
        let report = match written {
            Ok(()) => format!(
                "To report a problem, attach {}.",
                folder.shown.join(report::FILE).display()
            ),
            Err(error) => format!("There is no report: {error:#}."),
        };
        let error = outage::describe(&error);
        bail!("{error}\n\nThe same command continues from here. {report}")
    }
}

async fn until_signal(work: impl Future<Output = Result<()>>) -> Result<()> {
    tokio::select! {
        biased;
        () = process::wait_for_termination() => Err(anyhow!("interrupted")),
        result = Box::pin(work) => result,
    }
}
