//! A simulated Huawei DCS site.
//!
//! ```text
//!  client ── HTTPS ──► vrm/          VRM's REST API ─┐
//!  client ── HTTPS ──► vrm/upload    hosts ──────────┼─► engine ──► site/   model without I/O
//!  tests  ── HTTP  ──► control/ ─────────────────────┘      └─────► guest/  operating systems of VMs
//!                                                                   fabric/ image registry, load balancers
//! ```

use std::{
    fs::{File, TryLockError},
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use anyhow::{Context, Result, bail};
use guest_platform::{GuestEvent, GuestPlatform, clock::Clock};
use memory_guests::{Around, MemoryGuests};
use rustls::crypto::aws_lc_rs;
use tokio::{net::TcpListener, sync::mpsc, task::JoinSet};

mod audit;
pub mod compare;
mod control;
mod engine;
pub mod fabric;
mod faults;
pub mod guest;
pub mod serve;
mod server;
pub mod site;
pub mod tls;
mod vrm;

use engine::Engine;
use fabric::load_balancer::Backends;
use guest::{
    by_template::ByTemplate,
    none::NoGuests,
    qemu::QemuGuests,
    sandbox::{SandboxConfig, SandboxGuests},
};
use site::{Site, inventory::SiteFile};
use tls::CertificateFiles;

/// Capacity of the channel for events of guests.
const EVENTS: usize = 1024;
/// Time in which all guests must stop at shutdown.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(60);

/// Guests of the VMs.
#[derive(Clone)]
pub enum Guests {
    /// VMs without an operating system.
    None,
    /// Linux sandboxes, and QEMU for VM templates with a disk image.
    Sandbox(SandboxConfig),
    /// QEMU only, with the bridge for the NICs.
    Qemu(String),
    /// Models in this process. They use the clock of the simulator.
    Memory(memory_guests::Settings, Around),
}

impl Guests {
    async fn start(
        self,
        data_dir: &Path,
        clock: &Arc<Clock>,
        events: mpsc::Sender<GuestEvent>,
    ) -> Result<Arc<dyn GuestPlatform>> {
        Ok(match self {
            Self::None => Arc::new(NoGuests),
            Self::Sandbox(config) => {
                let qemu = QemuGuests::new(&config.data_dir, &config.bridge, events.clone())?;
                let sandboxes = SandboxGuests::start(config, events).await?;
                Arc::new(ByTemplate { qemu, sandboxes })
            }
            Self::Qemu(bridge) => Arc::new(QemuGuests::new(data_dir, &bridge, events)?),
            Self::Memory(settings, around) => {
                let around = Around {
                    clock: Arc::clone(clock),
                    ..around
                };
                Arc::new(MemoryGuests::new(settings, around, events))
            }
        })
    }
}

/// Settings of a simulator.
#[derive(Clone)]
pub struct Config {
    /// Directory for disks, files, the audit log, the saved state and certificates.
    pub data_dir: PathBuf,
    /// Address of the REST API.
    pub listen: SocketAddr,
    /// Address for uploads.
    pub upload_listen: SocketAddr,
    /// Address of the control API.
    pub control_listen: SocketAddr,
    /// Guests of the VMs.
    pub guests: Guests,
    /// Addresses and backends of the load balancers that the control API shows.
    pub load_balancers: Vec<(SocketAddr, Backends)>,
    /// The initial site, unless a state was saved.
    pub site: SiteFile,
    /// Certificate of the HTTPS listeners. By default, it is signed by a generated CA.
    pub certificate: Option<CertificateFiles>,
}

impl Config {
    /// Returns settings for tests: free loopback ports, and VMs without an operating system.
    pub fn local(data_dir: impl Into<PathBuf>, site: SiteFile) -> Self {
        let any = SocketAddr::from(([127, 0, 0, 1], 0));
        Self {
            data_dir: data_dir.into(),
            listen: any,
            upload_listen: any,
            control_listen: any,
            guests: Guests::None,
            load_balancers: Vec::new(),
            site,
            certificate: None,
        }
    }
}

/// A running simulator. Use [`Simulator::shutdown`] to save its state and power all VMs off.
pub struct Simulator {
    /// Address of the REST API.
    pub address: SocketAddr,
    /// Address for uploads.
    pub upload_address: SocketAddr,
    /// Address of the control API.
    pub control_address: SocketAddr,
    /// File with the generated CA in PEM format.
    pub ca: Option<PathBuf>,
    engine: Arc<Engine>,
    services: JoinSet<()>,
    _lock: File,
}

impl Simulator {
    /// Starts a simulator. When this returns, all listeners accept connections.
    pub async fn start(config: Config) -> Result<Self> {
        // Fails if the process has a provider already.
        let _ = aws_lc_rs::default_provider().install_default();
        std::fs::create_dir_all(&config.data_dir).with_context(|| {
            format!(
                "cannot create the data directory {}",
                config.data_dir.display()
            )
        })?;
        let lock = lock(&config.data_dir)?;
        if !config.control_listen.ip().is_loopback() {
            bail!(
                "--control-listen: use a loopback address, because the control API has no \
                 authentication"
            );
        }
        let listener = bind(config.listen, "--listen").await?;
        let upload_listener = bind(config.upload_listen, "--upload-listen").await?;
        let control_listener = bind(config.control_listen, "--control-listen").await?;
        let address = listener.local_addr()?;
        let upload_address = upload_listener.local_addr()?;
        let control_address = control_listener.local_addr()?;
        let certified = if config.site.policy.factory_certificate {
            Vec::new()
        } else {
            tls::addresses_of([address.ip(), upload_address.ip()])
        };
        let tls = tls::server_config(&config.data_dir, config.certificate.as_ref(), &certified)?;

        let clock = Arc::new(Clock::default());
        let (sender, events) = mpsc::channel(EVENTS);
        let has_guests = !matches!(config.guests, Guests::None);
        let guests = config
            .guests
            .start(&config.data_dir, &clock, sender)
            .await?;
        let saved = config.data_dir.join("state.json");
        let now = clock.now();
        let site = Site::build(config.site, now).context("site file")?;
        let engine = Engine::new(site, &config.data_dir, guests, has_guests, clock)?;
        if saved.exists() {
            engine
                .load(&saved)
                .await
                .with_context(|| format!("cannot load the saved state {}", saved.display()))?;
            tracing::info!(
                path = %saved.display(),
                "Loaded the saved state. The site file is not used."
            );
        } else {
            engine
                .delete_leftovers(true)
                .await
                .context("cannot delete files of an earlier run")?;
        }
        tracing::info!(site = ?engine.with(|site, _| site.summary()), "Created the site.");

        let mut services = JoinSet::new();
        let stop = engine.stop.clone();
        services.spawn(server::serve(
            listener,
            Some(tls.clone()),
            vrm::router(engine.clone(), upload_address.to_string()),
            stop.clone(),
        ));
        services.spawn(server::serve(
            upload_listener,
            Some(tls),
            vrm::upload::router(engine.clone()),
            stop.clone(),
        ));
        services.spawn(server::serve(
            control_listener,
            None,
            control::router(engine.clone(), config.load_balancers),
            stop,
        ));
        services.spawn(engine.clone().run(events));
        let ca = config
            .certificate
            .is_none()
            .then(|| config.data_dir.join("ca.crt"));
        Ok(Self {
            address,
            upload_address,
            control_address,
            ca,
            engine,
            services,
            _lock: lock,
        })
    }

    /// Saves the state and powers all VMs off.
    pub async fn shutdown(mut self) -> Result<()> {
        let saved = self
            .engine
            .save(&self.engine.data_dir().join("state.json"))
            .context("cannot save the state");
        self.engine.stop.cancel();
        let ended = tokio::time::timeout(SHUTDOWN_TIMEOUT, async {
            while self.services.join_next().await.is_some() {}
        });
        if ended.await.is_err() {
            bail!(
                "guests are still running after {SHUTDOWN_TIMEOUT:?}; `basalt-dcs-simulator \
                 clean` removes them"
            );
        }
        saved
    }
}

/// Locks a data directory until the file is closed. Two simulators would use the same disks.
fn lock(data_dir: &Path) -> Result<File> {
    let path = data_dir.join("lock");
    let file = File::options()
        .create(true)
        .write(true)
        .truncate(false)
        .open(&path);
    let file = file.with_context(|| format!("cannot open {}", path.display()))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => bail!(
            "another simulator uses {}; stop it first",
            data_dir.display()
        ),
        Err(TryLockError::Error(error)) => {
            Err(error).with_context(|| format!("cannot lock {}", path.display()))
        }
    }
}

async fn bind(address: SocketAddr, flag: &str) -> Result<TcpListener> {
    TcpListener::bind(address)
        .await
        .with_context(|| format!("{flag}: cannot listen on {address}"))
}
