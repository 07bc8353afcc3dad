//! The command `serve`.

use std::{fs, io::IsTerminal, net::SocketAddr, path::PathBuf};

use anyhow::{Context, Result};
use clap::{Args, ValueEnum};
use guest_platform::signals::Signals;
use memory_guests::{Around, Pace, Registries, Settings, Version};
use tokio::signal::unix::{SignalKind, signal};
use tracing_subscriber::EnvFilter;

use crate::{
    Config, Guests, Simulator,
    fabric::{self, Fabric, load_balancer::LoadBalancerSpec},
    guest::{image::ImageDir, sandbox::SandboxConfig},
    site::inventory::SiteFile,
    tls::CertificateFiles,
};

/// Type of guests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum GuestKind {
    /// VMs without an operating system, for tests of the API
    None,
    /// Linux sandboxes that boot the guest image, and QEMU for VM templates with a disk image.
    /// Requires root
    Sandbox,
    /// QEMU only, which does not depend on the control groups of the host. Requires root
    Qemu,
    /// Models in this process, on loopback addresses
    Memory,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum LogFormat {
    /// Text
    Text,
    /// One JSON object per line
    Json,
}

/// Options of `serve`.
#[derive(Debug, Args)]
pub struct ServeArgs {
    /// Directory for disks, uploaded files, the audit log, certificates and the saved state
    #[arg(long, env = "BASALT_SIMULATOR_DATA_DIR", value_name = "DIR")]
    data_dir: PathBuf,
    /// Address of the VRM REST API (HTTPS)
    #[arg(
        long,
        env = "BASALT_SIMULATOR_LISTEN",
        default_value = "127.0.0.1:7443"
    )]
    listen: SocketAddr,
    /// Address to which files are uploaded (HTTPS)
    #[arg(
        long,
        env = "BASALT_SIMULATOR_UPLOAD_LISTEN",
        default_value = "127.0.0.1:8443"
    )]
    upload_listen: SocketAddr,
    /// Loopback address of the control API (HTTP)
    #[arg(
        long,
        env = "BASALT_SIMULATOR_CONTROL_LISTEN",
        default_value = "127.0.0.1:7480"
    )]
    control_listen: SocketAddr,
    /// Guests of the VMs. Memory guests and their load balancers need addresses in 127.0.0.0/8
    #[arg(
        long,
        env = "BASALT_SIMULATOR_GUESTS",
        value_enum,
        default_value = "none"
    )]
    guests: GuestKind,
    /// Bridge for the NICs of guests, the image registry and load balancers
    #[arg(long, env = "BASALT_SIMULATOR_BRIDGE", default_value = "br0")]
    bridge: String,
    /// Kubernetes version of memory guests, unless the name of their VM template contains one, such
    /// as `node-v1.35.4`
    #[arg(
        long,
        env = "BASALT_SIMULATOR_KUBERNETES_VERSION",
        value_name = "VERSION",
        default_value = "v1.37.3",
        value_parser = kubernetes_version
    )]
    kubernetes_version: Version,
    /// Prefixes of images that memory guests can pull [default: all images]
    #[arg(
        long = "image-repository",
        env = "BASALT_SIMULATOR_IMAGE_REPOSITORIES",
        value_name = "PREFIX",
        value_delimiter = ','
    )]
    image_repositories: Vec<String>,
    /// Let memory guests fail if a kubeadm document has unknown fields. kubeadm ignores them with a
    /// warning
    #[arg(long, env = "BASALT_SIMULATOR_STRICT_KUBEADM")]
    strict_kubeadm: bool,
    /// Factor for timeouts in memory guests, such as those of kubeadm and of the node lifecycle
    /// controller
    #[arg(
        long,
        env = "BASALT_SIMULATOR_GUEST_PACE",
        value_name = "FACTOR",
        default_value_t = 1.0
    )]
    guest_pace: f64,
    /// Directory of the guest image, or cache of `image build`. Required for sandboxes
    #[arg(
        long,
        env = "BASALT_SIMULATOR_IMAGE_DIR",
        value_name = "DIR",
        required_if_eq("guests", "sandbox")
    )]
    image_dir: Option<PathBuf>,
    /// Address of the image registry for sandboxes
    #[arg(
        long,
        env = "BASALT_SIMULATOR_REGISTRY_LISTEN",
        default_value = "10.77.0.1:5000"
    )]
    registry_listen: SocketAddr,
    /// Load balancer, as ADDRESS:PORT=BACKEND[:PORT],… It checks /readyz of its backends. Can be
    /// repeated
    #[arg(long = "load-balancer", value_name = "SPEC")]
    load_balancers: Vec<LoadBalancerSpec>,
    /// Site file in JSON format [default: the output of `inventory`]
    #[arg(long, env = "BASALT_SIMULATOR_SITE_FILE", value_name = "FILE")]
    site_file: Option<PathBuf>,
    /// Certificate of the HTTPS listeners in PEM format [default: signed by ca.crt in the data
    /// directory]
    #[arg(
        long,
        env = "BASALT_SIMULATOR_TLS_CERT",
        value_name = "FILE",
        requires = "tls_key"
    )]
    tls_cert: Option<PathBuf>,
    /// Private key of the certificate in PEM format
    #[arg(
        long,
        env = "BASALT_SIMULATOR_TLS_KEY",
        value_name = "FILE",
        requires = "tls_cert"
    )]
    tls_key: Option<PathBuf>,
    /// Factor for the duration of all tasks. Overrides the site file
    #[arg(long, env = "BASALT_SIMULATOR_LATENCY_SCALE")]
    latency_scale: Option<f64>,
    /// Seed of random IDs, durations and faults. Overrides the site file
    #[arg(long, env = "BASALT_SIMULATOR_SEED")]
    seed: Option<u64>,
    /// Log format
    #[arg(
        long,
        env = "BASALT_SIMULATOR_LOG_FORMAT",
        value_enum,
        default_value = "text"
    )]
    log_format: LogFormat,
    /// Log filter, such as `info` or `dcs_simulator=debug`
    #[arg(long, env = "BASALT_SIMULATOR_LOG", default_value = "info")]
    log: EnvFilter,
}

/// Runs a site until a signal stops it.
pub fn run(args: ServeArgs) -> Result<()> {
    let has_colors = std::io::stderr().is_terminal();
    let logs = tracing_subscriber::fmt()
        .with_env_filter(args.log.clone())
        .with_ansi(has_colors)
        .with_writer(std::io::stderr);
    match args.log_format {
        LogFormat::Text => logs.init(),
        LogFormat::Json => logs.json().init(),
    }
    tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()?
        .block_on(serve(args))
}

async fn serve(args: ServeArgs) -> Result<()> {
    if args.guests == GuestKind::Memory {
        raise_file_limit();
    }
    let signals = Signals::default();
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let has_registry = matches!(args.guests, GuestKind::Sandbox | GuestKind::Qemu);
    let registry = match &args.image_dir {
        Some(dir) if has_registry => Some((args.registry_listen, ImageDir::open(dir)?.registry())),
        _ => None,
    };
    let fabric = if registry.is_some() || !args.load_balancers.is_empty() {
        let bridge = (args.guests != GuestKind::Memory).then_some(args.bridge.as_str());
        let signals = (args.guests == GuestKind::Memory).then(|| signals.clone());
        fabric::start(bridge, registry, args.load_balancers.clone(), signals).await?
    } else {
        Fabric::default()
    };
    let config = Config {
        load_balancers: fabric.load_balancers,
        ..config(args, signals)?
    };
    let simulator = Simulator::start(config).await?;
    tracing::info!(
        vrm = %simulator.address,
        hosts = %simulator.upload_address,
        control = %format!("http://{}", simulator.control_address),
        "The site is ready."
    );
    tokio::select! {
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
    }
    tracing::info!("Shutting down.");
    simulator.shutdown().await
}

/// Raises the limit of open files. All connections of memory guests end in this process.
fn raise_file_limit() {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit {
        current: limit.maximum,
        maximum: limit.maximum,
    };
    if let Err(error) = setrlimit(Resource::Nofile, raised) {
        tracing::warn!(
            limit = limit.current,
            %error,
            "Cannot raise the limit of open files, so few clusters are possible."
        );
    }
}

fn kubernetes_version(text: &str) -> Result<Version, String> {
    let version = Version::parse(text).filter(|version| version.major == 1);
    version.ok_or_else(|| format!("`{text}` is not a Kubernetes version such as v1.37.3"))
}

fn config(args: ServeArgs, signals: Signals) -> Result<Config> {
    let mut site = match &args.site_file {
        None => SiteFile::built_in()?,
        Some(path) => {
            let text = fs::read(path)
                .with_context(|| format!("--site-file: cannot read {}", path.display()))?;
            serde_json::from_slice(&text)
                .with_context(|| format!("--site-file: {}", path.display()))?
        }
    };
    site.latency.scale = args.latency_scale.unwrap_or(site.latency.scale);
    site.seed = args.seed.unwrap_or(site.seed);
    anyhow::ensure!(
        args.guest_pace.is_finite() && args.guest_pace > 0.0,
        "--guest-pace: {} is not a positive number",
        args.guest_pace
    );
    let guests = match (args.guests, args.image_dir) {
        (GuestKind::Memory, _) => {
            let registries = Registries {
                repositories: args.image_repositories,
                ..Registries::default()
            };
            let machines = Settings {
                kubernetes: args.kubernetes_version,
                registries,
                wait_scale: args.guest_pace,
                strict_kubeadm: args.strict_kubeadm,
            };
            let pace = Pace {
                scale: args.guest_pace,
                ..Pace::default()
            };
            Guests::Memory(
                machines,
                Around {
                    pace,
                    signals,
                    ..Around::default()
                },
            )
        }
        (GuestKind::Sandbox, Some(image_dir)) => {
            let launcher = std::env::current_exe().context("path of this program")?;
            let data_dir = args.data_dir.clone();
            let image = ImageDir::open(&image_dir)?;
            let shares = site
                .shares
                .iter()
                .filter(|share| !share.address.starts_with('/'))
                .map(|share| (share.address.clone(), share.directory.clone()));
            Guests::Sandbox(SandboxConfig {
                shares: shares.collect(),
                data_dir,
                image,
                bridge: args.bridge,
                launcher,
            })
        }
        (GuestKind::Qemu, _) => Guests::Qemu(args.bridge),
        _ => Guests::None,
    };
    Ok(Config {
        data_dir: args.data_dir,
        listen: args.listen,
        upload_listen: args.upload_listen,
        control_listen: args.control_listen,
        guests,
        site,
        load_balancers: Vec::new(),
        certificate: args
            .tls_cert
            .zip(args.tls_key)
            .map(|(cert, key)| CertificateFiles { cert, key }),
    })
}
