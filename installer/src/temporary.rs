//! The temporary management cluster.

use std::{fs, ops::Range, time::Duration};

use anyhow::{Result, bail, ensure};
use formats::bundle::Provider;
use local_cluster::{
    management::{Management, Settings},
    managers::Installed,
    ports::{self, Ports},
    process::{Process, path_flag},
    providers::{ALL, BACKUP, BOOTSTRAP, DCS},
};

use crate::{adapter, configuration, folder, installation::Installation, kubernetes::Kubernetes};

const PORTS: Range<u16> = 16_000..20_000;

/// No provider extends the token of a new machine while the installer is stopped.
const TOKENS_FOR_A_WEEKEND: &str = "--bootstrap-token-ttl=96h";

pub struct Temporary<'a> {
    pub access: Kubernetes<'a>,
    management: Management,
    /// The adapter and the managers, if they run.
    providers: Vec<Process>,
}

impl<'a> Temporary<'a> {
    /// Deletes an earlier temporary cluster, and starts an empty one with the kinds of these
    /// providers.
    pub async fn create(
        installation: &'a Installation,
        providers: impl Iterator<Item = &Provider>,
    ) -> Result<Self> {
        folder::remove(&installation.folder.temporary())?;
        fs::create_dir(installation.folder.temporary())?;
        let temporary = Self::start(installation).await?;
        configuration::write_temporary(installation)?;
        let configuration = configuration::of_temporary(installation);
        temporary
            .access
            .clusterctl("init", &configuration, providers.map(Provider::argument))
            .await?;
        Ok(temporary)
    }

    /// Starts the cluster of an earlier run. Nothing acts on its objects before
    /// [`Self::start_providers`].
    pub async fn resume(installation: &'a Installation) -> Result<Self> {
        let data = installation.folder.temporary().join("etcd");
        ensure!(
            data.join("member").is_dir(),
            "{} is lost, and with it the objects of the cluster; restore it, or delete \
             the VMs at the site and begin in a new folder",
            data.display()
        );
        Self::start(installation).await
    }

    async fn start(installation: &'a Installation) -> Result<Self> {
        // Installers that start at the same time should not try the same ports.
        let offset = u16::try_from(std::process::id() % 100)? * Ports::COUNT;
        let settings = Settings {
            programs: installation.bundle.programs(),
            dir: installation.folder.temporary(),
            logs: installation.folder.logs(),
            ports: Ports::starting_at(ports::find_free(
                PORTS.start + offset..PORTS.end,
                Ports::COUNT,
            )?),
            etcd_arguments: Vec::new(),
            api_server_arguments: Vec::new(),
        };
        let management = Management::start(settings).await?;
        let access = Kubernetes {
            installation,
            kubeconfig: management.kubeconfig.clone(),
            client: management.client.clone(),
        };
        Ok(Self {
            access,
            management,
            providers: Vec::new(),
        })
    }

    /// Starts the adapter and the managers unless they run, and waits until they are ready.
    pub async fn start_providers(&mut self) -> Result<()> {
        if !self.providers.is_empty() {
            return Ok(());
        }
        let installation = self.access.installation;
        let socket = self.management.socket("adapter.sock");
        let mut serve = adapter::command(installation);
        serve.args([
            "serve",
            &path_flag("socket", &socket),
            &adapter::record_flag(installation, "serve"),
        ]);
        self.providers.push(Process::start(
            "dcs-adapter",
            &mut serve,
            &installation.folder.logs(),
        )?);
        let mut managers = Vec::new();
        for provider in ALL {
            let mut installed = Installed::read(&self.management, provider).await?;
            installed.add_arguments(match provider {
                DCS => vec![path_flag("adapter-socket", &socket)],
                BOOTSTRAP => vec![TOKENS_FOR_A_WEEKEND.to_owned()],
                _ => Vec::new(),
            });
            managers.push(installed.start()?);
        }
        for mut manager in managers {
            manager.wait_ready().await?;
            self.providers.push(manager.process);
        }
        Ok(())
    }

    /// Starts the add-on for backups, with the share of this computer.
    pub async fn start_backups(&mut self) -> Result<()> {
        let Installation {
            bundle,
            folder,
            settings,
            ..
        } = self.access.installation;
        let mut installed = Installed::read(&self.management, BACKUP).await?;
        installed.add_arguments(vec![
            path_flag("scratch-dir", folder.temporary().join("scratch")),
            path_flag("store-dir", settings.share.backups()),
            path_flag("etcd-dir", bundle.root.join("etcd")),
            "--store-group-writable".to_owned(),
        ]);
        let mut manager = installed.start()?;
        manager.wait_ready().await?;
        self.providers.push(manager.process);
        Ok(())
    }

    /// Does work that would wait in vain if a process of the cluster ended.
    pub async fn while_running<T>(&mut self, work: impl Future<Output = Result<T>>) -> Result<T> {
        let mut work = Box::pin(work);
        loop {
            if let Ok(result) = tokio::time::timeout(Duration::from_secs(1), &mut work).await {
                return result;
            }
            for process in self
                .management
                .processes
                .iter_mut()
                .chain(&mut self.providers)
            {
                if let Some(status) = process.ended() {
                    bail!("{} has ended with {status}", process.name());
                }
            }
        }
    }

    pub async fn stop(mut self) {
        for process in self.providers.iter_mut().rev() {
            process.stop().await;
        }
        self.management.stop().await;
    }
}
