//! An environment with all components.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    os::unix::process::ExitStatusExt,
    path::{Path, PathBuf},
    process::ExitStatus,
    time::{Duration, Instant},
};

use anyhow::{Result, bail};
use futures::future::try_join_all;
use xtask::{
    fleet::{Managers, name},
    paths,
    progress::Progress,
    releases::Release,
    run_folder::RunFolder,
};

use crate::{
    clusterctl::Clusterctl,
    crash_points::CrashPoints,
    inputs::Inputs,
    isolation,
    management::{self, Management},
    managers::{Launcher, Manager},
    network::{Guests, Network},
    process::Process,
    providers::{ALL, BACKUP, BOOTSTRAP, CONTROL_PLANE, CORE, DCS, Provider},
    site::{self, Site},
};

const SIGKILL: i32 = 9;
/// Timeout for the metrics of managers, which may crash at the same time.
const METRICS_TIMEOUT: Duration = Duration::from_secs(60);

/// Options of an environment.
#[derive(Default)]
pub struct Setup {
    /// The site that the providers use.
    pub site: SiteSetup,
    /// Project whose kubeadm providers run.
    pub kubeadm: Managers,
    /// Further arguments of core Cluster API.
    pub core_arguments: Vec<String>,
    /// The release whose providers are installed, if they are not those of the workspace.
    pub release: Option<Release>,
}

/// Where the site of an environment comes from.
pub enum SiteSetup {
    /// The environment starts and stops its own site.
    Own(site::Options),
    /// The environment uses the site of another one.
    Shared(Box<Site>),
}

impl Default for SiteSetup {
    fn default() -> Self {
        Self::Own(site::Options::default())
    }
}

/// Whether a process was killed, as at a crash point.
fn was_killed(status: ExitStatus) -> bool {
    status.signal() == Some(SIGKILL)
}

/// A running environment.
pub struct Environment {
    /// The management cluster.
    pub management: Management,
    /// The simulated site.
    pub site: Site,
    /// Directory of the Go programs.
    pub toolchain: PathBuf,
    /// Directories with binaries and images.
    pub inputs: Inputs,
    /// Installs and upgrades the providers.
    pub clusterctl: Clusterctl,
    /// Directory with state, logs and dumps.
    pub dir: PathBuf,
    /// Requests for crashes.
    pub crash_points: CrashPoints,
    /// Addresses, ports and type of the machines.
    pub network: Network,
    /// Locked until the environment is dropped.
    _folder: RunFolder,
    logs: PathBuf,
    /// The release that was installed first, if it is not the workspace.
    release: Option<Release>,
    adapter: Process,
    adapter_program: PathBuf,
    managers: Vec<Manager>,
}

impl Environment {
    /// Starts everything, and returns when all managers are ready.
    pub async fn start(
        name: &str,
        network: Network,
        inputs: &Inputs,
        setup: &Setup,
        progress: &Progress,
    ) -> Result<Self> {
        Self::start_early(name, network, inputs, setup, async { Ok(()) }, progress).await
    }

    /// Like [`Self::start`], while the guest images are still being built. Only the site waits for
    /// them.
    pub async fn start_early(
        name: &str,
        network: Network,
        inputs: &Inputs,
        setup: &Setup,
        guest_images: impl Future<Output = Result<()>>,
        progress: &Progress,
    ) -> Result<Self> {
        let folder = RunFolder::take(paths::run_dir(name))?;
        let dir = folder.path().to_owned();
        let logs = dir.join("logs");
        fs::create_dir_all(&logs)?;
        if network.guests != Guests::Memory {
            isolation::make_network(site::BRIDGE, &format!("{}/16", network.address(0, 1))).await?;
        }

        let stage = progress.stage("management cluster");
        let mut management = management::start(&inputs.toolchain, &dir, &logs, &network).await?;
        stage.done("etcd, kube-apiserver, kube-controller-manager");

        let stage = progress.stage("clusterctl init");
        let release = setup.release.as_ref();
        let clusterctl = Clusterctl::create(inputs, dir.join("releases"), release)?;
        clusterctl.init(&management, setup.kubeadm).await?;
        management.discover_kinds().await?;
        stage.done("");

        guest_images.await?;
        let stage = progress.stage("simulated DCS site");
        let site = match &setup.site {
            SiteSetup::Shared(site) => site.share(),
            SiteSetup::Own(options) => Site::start(&network, inputs, &dir, options).await?,
        };
        let crash_points = CrashPoints::create(dir.join("crash-points"))?;
        let launcher = Launcher {
            management: &management,
            inputs,
            release,
            crash_points: &crash_points,
        };
        let adapter_program = launcher.adapter().await?;
        let adapter = site.start_adapter(&adapter_program, &dir, &crash_points)?;
        stage.done(network.endpoint());

        let stage = progress.stage("providers");
        let mut environment = Self {
            management,
            clusterctl,
            site,
            toolchain: inputs.toolchain.clone(),
            dir,
            crash_points,
            network,
            _folder: folder,
            logs,
            inputs: inputs.clone(),
            release: release.cloned(),
            adapter,
            adapter_program,
            managers: Vec::new(),
        };
        environment.add_managers(&ALL, setup).await?;
        stage.done("core, bootstrap-kubeadm, controlplane-kubeadm, dcs-controller");
        Ok(environment)
    }

    /// Starts the managers of providers that were just installed.
    pub async fn add_managers(&mut self, providers: &[Provider], setup: &Setup) -> Result<()> {
        for &provider in providers {
            let installed = self
                .launcher()
                .manager(provider, self.arguments(provider, setup))
                .await?;
            self.managers.push(installed.start()?);
        }
        self.wait_ready().await
    }

    /// Whether the manager of a provider was started.
    pub fn has_manager(&self, provider: Provider) -> bool {
        self.managers
            .iter()
            .any(|manager| manager.provider() == provider)
    }

    /// Replaces the management cluster by an empty one with the providers. The site continues.
    pub async fn lose_management_cluster(&mut self) -> Result<()> {
        self.install_again(None).await
    }

    /// Like [`Self::lose_management_cluster`], but can install the providers of a release.
    pub async fn install_again(&mut self, release: Option<&Release>) -> Result<()> {
        self.release = release.cloned();
        self.clusterctl = Clusterctl::create(&self.inputs, self.dir.join("releases"), release)?;
        for mut manager in self.managers.drain(..) {
            manager.process.kill().await;
        }
        self.adapter.stop().await;
        self.management.erase().await?;
        self.management =
            management::start(&self.toolchain, &self.dir, &self.logs, &self.network).await?;
        self.clusterctl
            .init(&self.management, Managers::Basalt)
            .await?;
        self.management.discover_kinds().await?;
        self.restart_adapter(&self.site.adapter_arguments.clone())
            .await?;
        self.add_managers(&ALL, &Setup::default()).await
    }

    /// Starts another management cluster for the same site.
    pub async fn start_another(
        &self,
        name: &str,
        kubeadm: Managers,
        progress: &Progress,
    ) -> Result<Self> {
        self.start_another_with(
            name,
            Setup {
                kubeadm,
                ..Setup::default()
            },
            progress,
        )
        .await
    }

    /// [`Self::start_another`] with other options.
    pub async fn start_another_with(
        &self,
        name: &str,
        setup: Setup,
        progress: &Progress,
    ) -> Result<Self> {
        let name = format!(
            "{}-{name}",
            self.dir.file_name().unwrap_or_default().display()
        );
        let setup = Setup {
            site: SiteSetup::Shared(Box::new(self.site.share())),
            ..setup
        };
        Self::start(
            &name,
            // The guests and their bridge belong to this environment.
            Network::new(Guests::Memory)?,
            &self.inputs,
            &setup,
            progress,
        )
        .await
    }

    fn launcher(&self) -> Launcher<'_> {
        Launcher {
            management: &self.management,
            inputs: &self.inputs,
            release: self.release.as_ref(),
            crash_points: &self.crash_points,
        }
    }

    /// Arguments that a manager needs in addition to those of its Deployment.
    fn arguments(&self, provider: Provider, setup: &Setup) -> Vec<String> {
        let socket = format!(
            "--adapter-socket={}",
            site::adapter_socket(&self.dir).display()
        );
        if provider == DCS {
            vec![socket]
        } else if provider == BACKUP {
            let folders = [
                ("scratch", "scratch"),
                ("store", "store"),
                ("etcd", "etcd-releases"),
            ];
            folders
                .map(|(flag, folder)| format!("--{flag}-dir={}", self.dir.join(folder).display()))
                .into()
        } else if provider == CORE {
            setup.core_arguments.clone()
        } else {
            Vec::new()
        }
    }

    /// Directory of the logs.
    pub fn logs(&self) -> &Path {
        &self.logs
    }

    /// Restarts processes that ended at a crash point. Fails if a process ended for another reason.
    pub fn check_processes(&mut self) -> Result<()> {
        let is_armed = self.crash_points.is_armed();
        let has_crashed = |status| is_armed && was_killed(status);
        for manager in &mut self.managers {
            if manager.process.ended().is_some_and(has_crashed) {
                manager.start_again()?;
            }
        }
        if self.adapter.ended().is_some_and(has_crashed) {
            self.adapter =
                self.site
                    .start_adapter(&self.adapter_program, &self.dir, &self.crash_points)?;
        }
        // A process that has crashed since then is restarted by the next call.
        let can_crash = self
            .managers
            .iter_mut()
            .map(|manager| &mut manager.process)
            .chain([&mut self.adapter]);
        let mut ended = Vec::new();
        for process in can_crash {
            if let Some(status) = process.ended()
                && !has_crashed(status)
            {
                ended.push(format!("{} ({status})", process.name()));
            }
        }
        for process in self
            .site
            .process
            .iter_mut()
            .chain(&mut self.management.processes)
        {
            if let Some(status) = process.ended() {
                ended.push(format!("{} ({status})", process.name()));
            }
        }
        if ended.is_empty() {
            Ok(())
        } else {
            bail!("processes ended unexpectedly: {}", ended.join(", "))
        }
    }

    /// Waits until all managers are ready after crashes. Restarts those that reach another crash
    /// point before.
    async fn wait_ready(&mut self) -> Result<()> {
        loop {
            self.check_processes()?;
            let mut result = Ok(());
            for manager in &mut self.managers {
                result = result.and(manager.wait_ready().await);
            }
            let has_crashed = self
                .managers
                .iter_mut()
                .any(|manager| manager.process.ended().is_some_and(was_killed));
            if !self.crash_points.is_armed() || !has_crashed {
                return result;
            }
        }
    }

    /// Replaces the kubeadm providers with `clusterctl upgrade apply`.
    pub async fn replace_kubeadm(&mut self, kubeadm: Managers, progress: &Progress) -> Result<()> {
        let stage = progress.stage("replacing the kubeadm providers");
        for provider in [BOOTSTRAP, CONTROL_PLANE] {
            self.stop_manager(provider).await;
        }
        self.clusterctl.upgrade(&self.management, kubeadm).await?;
        self.start_managers(&[BOOTSTRAP, CONTROL_PLANE], &[])
            .await?;
        stage.done(name(kubeadm));
        Ok(())
    }

    /// Restarts managers with further arguments, in place of those of an earlier call.
    pub async fn restart_managers(
        &mut self,
        providers: &[Provider],
        extra: &[String],
    ) -> Result<()> {
        for provider in providers {
            self.stop_manager(*provider).await;
        }
        self.start_managers(providers, extra).await
    }

    /// Restarts the adapter with further arguments, in place of those of an earlier call.
    pub async fn restart_adapter(&mut self, extra: &[String]) -> Result<()> {
        self.adapter.stop().await;
        self.adapter_program = self.launcher().adapter().await?;
        self.site.adapter_arguments = extra.to_vec();
        self.adapter =
            self.site
                .start_adapter(&self.adapter_program, &self.dir, &self.crash_points)?;
        Ok(())
    }

    /// Starts stopped managers as their Deployments describe them now.
    async fn start_managers(&mut self, providers: &[Provider], extra: &[String]) -> Result<()> {
        for index in 0..self.managers.len() {
            let provider = self.managers[index].provider();
            if providers.contains(&provider) {
                let arguments = [&self.arguments(provider, &Setup::default()), extra].concat();
                let installed = self.launcher().manager(provider, arguments).await?;
                self.managers[index] = installed.start()?;
            }
        }
        self.wait_ready().await
    }

    /// Stops the manager of a provider.
    pub async fn stop_manager(&mut self, provider: Provider) {
        for manager in self
            .managers
            .iter_mut()
            .filter(|manager| manager.provider() == provider)
        {
            manager.process.stop().await;
        }
    }

    /// Starts a stopped manager, and waits until it is ready.
    pub async fn start_manager(&mut self, provider: Provider) -> Result<()> {
        for manager in self
            .managers
            .iter_mut()
            .filter(|manager| manager.provider() == provider)
        {
            manager.start_again()?;
        }
        self.wait_ready().await
    }

    /// Removes requests for crashes. Returns the crash points that were not reached.
    pub async fn disarm(&mut self) -> Result<BTreeSet<String>> {
        // Processes that have crashed must restart first: later, their end would be an error.
        let ready = self.wait_ready().await;
        let unreached = self.crash_points.disarm()?;
        ready.map(|()| unreached)
    }

    /// Removes requests for crashes, and fails if a crash point was not reached.
    pub async fn check_crashes_happened(&mut self) -> Result<()> {
        let unreached = self.disarm().await?;
        if !unreached.is_empty() {
            bail!("no process reached these crash points: {unreached:?}");
        }
        Ok(())
    }

    /// Returns the metrics of this project's managers by name. If one crashes, it is restarted and
    /// asked again.
    pub async fn metrics(&mut self) -> Result<Vec<(&'static str, String)>> {
        let deadline = Instant::now() + METRICS_TIMEOUT;
        loop {
            self.wait_ready().await?;
            let requests = self
                .managers
                .iter()
                .filter(|manager| manager.provider() != CORE)
                .map(async |manager| {
                    let metrics = manager.installed.metrics().await?;
                    Ok((manager.provider().name, metrics))
                });
            match try_join_all(requests).await {
                Err(error) if Instant::now() > deadline => return Err(error),
                Err(_) => tokio::time::sleep(Duration::from_secs(1)).await,
                metrics => return metrics,
            }
        }
    }

    /// PIDs of the managers and the adapter, by name.
    pub fn pids(&self) -> BTreeMap<String, u32> {
        let processes = self
            .managers
            .iter()
            .map(|manager| &manager.process)
            .chain([&self.adapter]);
        processes
            .filter_map(|process| Some((process.name().to_owned(), process.pid()?)))
            .collect()
    }

    /// PIDs of all processes, by name.
    pub fn all_pids(&self) -> BTreeMap<String, u32> {
        let others = self.management.processes.iter().chain(&self.site.process);
        let others = others.filter_map(|process| Some((process.name().to_owned(), process.pid()?)));
        others.chain(self.pids()).collect()
    }

    /// Stops the providers, then the site with its guests, then the management cluster.
    pub async fn stop(mut self) {
        for manager in self.managers.iter_mut().rev() {
            manager.process.stop().await;
        }
        self.adapter.stop().await;
        if let Some(site) = &mut self.site.process {
            site.stop().await;
        }
        self.management.stop().await;
    }
}
