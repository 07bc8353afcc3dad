//! gRPC server on a Unix socket.

use std::{
    fs,
    num::NonZeroU32,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use clap::{Args, Parser, Subcommand};
use dcs_proto::v1::{machine_service_server::MachineServiceServer, metrics_service_server::MetricsServiceServer};
use process::telemetry::{self, TelemetryArgs};
use tokio::net::{UnixListener, UnixStream};
use tokio_stream::{StreamExt, wrappers::UnixListenerStream};
use tonic::transport::{Endpoint, Server};

use crate::{
    check, import,
    metrics::MetricsEndpoint,
    orphans,
    service::Service,
    session::Sessions,
    vrm::{Rate, certificates},
};

/// Maximum size of a message, in bytes. It must exceed the maximum size of bootstrap data.
const MESSAGE_LIMIT: usize = 128 << 20;
/// Time that running calls have to finish after SIGTERM: half of the default grace period of a Pod.
const GRACE: Duration = Duration::from_secs(15);
/// Maximum number of concurrent calls per connection.
const CONCURRENT: usize = 256;

/// Adapter of the DCS infrastructure provider. Serves the machine service and calls the REST API of VRM.
#[derive(Parser)]
#[command(name = "basalt-dcs-adapter", version)]
pub struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Serve the machine service on a Unix socket until SIGTERM or SIGINT
    Serve(Serve),
    /// Check whether machines can be created at a site
    ///
    /// Logs in with the credentials of a Secret, and lists what the site offers and what prevents the creation of machines. Only reads, unless --create is set. Example:
    ///
    ///   kubectl get secret dcs-login --output yaml | basalt-dcs-adapter check
    ///
    /// With an unused address, --create also proves that the VM template reads its boot medium:
    ///
    ///   basalt-dcs-adapter check secret.yaml --create --address 10.0.1.99 --mask 24 --gateway 10.0.1.1
    ///
    /// If a certificate is not trusted, the presented ones are printed with their fingerprints, as a value for caBundle.
    #[command(verbatim_doc_comment)]
    Check {
        #[command(flatten)]
        options: check::Options,
        #[command(flatten)]
        client: Client,
    },
    /// Create a VM template from an OVF package on an NFS or CIFS share
    ///
    /// Copy the descriptor (.ovf), its disk (.vhd) and its checksums (.mf) to a share that the hosts of the site can read. The site reads them from there; this command needs no access to the share. Example:
    ///
    ///   kubectl get secret dcs-login --output yaml | basalt-dcs-adapter import 10.0.0.5:/export/basalt-node-v1.36.8.ovf --datastore ds-1 --port-group dvs/nodes
    ///
    /// For a CIFS share, the Secret has the user in the key imageShareUser and the password in imageShareKey. For files in its mediaShare, mediaShareUser and mediaShareKey are the default.
    ///
    /// The template is never started. The command can be repeated: it waits for an import that has begun, and does not change a template that exists. `check` lists the names for the flags, and `check --create` tests the template.
    #[command(verbatim_doc_comment)]
    Import {
        #[command(flatten)]
        options: import::Options,
        #[command(flatten)]
        client: Client,
    },
    /// List VMs, volumes, rules and boot media of this provider that have no object in Kubernetes
    ///
    /// Reads a credentials Secret and all objects of the provider from standard input, as `kubectl basalt orphans` writes them. Only reads.
    Orphans {
        #[command(flatten)]
        options: orphans::Options,
        #[command(flatten)]
        client: Client,
    },
    /// Check the health of a running adapter. For exec probes
    Probe {
        /// Path of the adapter's Unix socket
        #[arg(long, env = "ADAPTER_SOCKET", default_value = "/run/basalt/machine.sock")]
        socket: PathBuf,
    },
}

#[derive(Args)]
struct Serve {
    /// Path of the Unix socket to serve on. A missing parent directory is created with mode 0700
    #[arg(long, env = "ADAPTER_SOCKET", default_value = "/run/basalt/machine.sock")]
    socket: PathBuf,
    /// User IDs whose processes may connect, separated by commas. The user of the adapter is always allowed
    #[arg(long, env = "ALLOW_UID", value_delimiter = ',')]
    allow_uid: Vec<u32>,
    #[command(flatten)]
    client: Client,
    /// Serve gRPC server reflection, for tools such as grpcurl
    #[arg(long, env = "REFLECTION")]
    reflection: bool,
    #[command(flatten)]
    telemetry: TelemetryArgs,
}

/// Flags for calls to sites.
#[derive(Args)]
struct Client {
    /// Path of a PEM file with certificates to trust for all sites, in addition to those in the credentials of a site
    #[arg(long, env = "CA_FILE")]
    ca_file: Option<PathBuf>,
    /// Skip verification of the TLS certificates of all sites. For tests only
    #[arg(long, env = "INSECURE_SKIP_TLS_VERIFY")]
    insecure_skip_tls_verify: bool,
    /// Maximum number of calls per second to one site. Twice as many may start at once after a pause. The rate is
    /// halved for one minute after the site reports that it is overloaded
    #[arg(long, env = "CALLS_PER_SECOND", default_value = "10")]
    calls_per_second: NonZeroU32,
    /// Directory where the share for boot media is mounted, for sites with the key mediaShare in their Secret
    #[arg(long, env = "MEDIA_DIRECTORY", default_value = "/media")]
    media_directory: PathBuf,
}

impl Client {
    fn sessions(&self) -> Result<Sessions, Error> {
        let bundle = match &self.ca_file {
            Some(path) => certificates_of(path).map_err(|source| Error::CaFile { path: path.clone(), source })?,
            None => String::new(),
        };
        let sessions = Sessions::new(bundle, self.insecure_skip_tls_verify, Rate::per_second(self.calls_per_second));
        Ok(sessions.with_media_directory(self.media_directory.clone()))
    }
}

/// Errors that end the adapter.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A flag has an invalid value.
    #[error("{0}")]
    Flags(String),
    /// Creating the socket failed.
    #[error("cannot serve on {path}: {source}", path = path.display())]
    Socket {
        /// Path of the socket.
        path: PathBuf,
        /// Cause of the failure.
        source: std::io::Error,
    },
    /// Reading the file of trusted certificates failed.
    #[error("cannot read {path}: {source}", path = path.display())]
    CaFile {
        /// Path of the file.
        path: PathBuf,
        /// Cause of the failure.
        source: std::io::Error,
    },
    /// Building the reflection service failed.
    #[error("cannot start the reflection service: {0}")]
    Reflection(#[from] tonic_reflection::server::Error),
    /// Serving failed.
    #[error("serving failed: {0}")]
    Transport(#[from] tonic::transport::Error),
    /// A command failed, or its input is invalid.
    #[error("{0}")]
    Input(String),
    /// Objects at the site have no object in Kubernetes.
    #[error("{0} object(s) at the site have no object in the input")]
    Orphans(usize),
    /// The site cannot be used.
    #[error("the site has {0} problem(s)")]
    Site(usize),
    /// The health check failed, or reported another state than serving.
    #[error("not healthy: {0}")]
    Unhealthy(String),
}

/// Runs the command that the flags name.
pub async fn run(cli: Cli) -> Result<(), Error> {
    // A process can install only one default provider; tests may have done so before. The result does not matter.
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    match cli.command {
        Command::Serve(options) => serve(options).await,
        Command::Probe { socket } => probe(&socket).await,
        Command::Check { options, client } => {
            match check::run(&options, client.sessions()?).await.map_err(Error::Input)? {
                0 => Ok(()),
                problems => Err(Error::Site(problems)),
            }
        }
        Command::Import { options, client } => import::run(&options, &client.sessions()?).await.map_err(Error::Input),
        Command::Orphans { options, client } => {
            match orphans::run(&options, &client.sessions()?).await.map_err(Error::Input)? {
                0 => Ok(()),
                found => Err(Error::Orphans(found)),
            }
        }
    }
}

async fn serve(options: Serve) -> Result<(), Error> {
    let telemetry =
        telemetry::init(&options.telemetry, "basalt-dcs-adapter", env!("CARGO_PKG_VERSION")).map_err(Error::Flags)?;
    let sessions = Arc::new(options.client.sessions()?);
    let metrics = MetricsServiceServer::new(MetricsEndpoint(Arc::clone(&sessions)));
    let listener = bind(&options.socket).map_err(|source| Error::Socket { path: options.socket.clone(), source })?;
    let mut allowed = options.allow_uid;
    allowed.push(rustix::process::geteuid().as_raw());
    let peers = UnixListenerStream::new(listener).filter(move |peer| match peer {
        Ok(stream) => is_allowed(stream, &allowed),
        Err(_) => true,
    });
    let (reporter, health) = tonic_health::server::health_reporter();
    let service = Service::new(sessions);
    let closing = service.closing();
    let mut closed = closing.subscribe();
    let service = MachineServiceServer::new(service).max_decoding_message_size(MESSAGE_LIMIT);
    reporter.set_serving::<MachineServiceServer<Service>>().await;
    let description = || {
        let builder = tonic_reflection::server::Builder::configure();
        builder.register_encoded_file_descriptor_set(dcs_proto::DESCRIPTORS).build_v1()
    };
    let reflection = options.reflection.then(description).transpose()?;
    tracing::info!(socket = %options.socket.display(), "Serving.");
    let terminated = async move {
        process::wait_for_termination().await;
        closing.send_replace(true);
    };
    let late = async {
        let _ = closed.wait_for(|closing| *closing).await;
        tokio::time::sleep(GRACE).await;
    };
    let serving = Server::builder()
        .concurrency_limit_per_connection(CONCURRENT)
        .trace_fn(call_span)
        .timeout(Duration::from_secs(330))
        .add_service(health)
        .add_service(service)
        .add_service(metrics)
        .add_optional_service(reflection)
        .serve_with_incoming_shutdown(peers, terminated);
    let served = tokio::select! {
        served = serving => served,
        () = late => {
            tracing::warn!(after = ?GRACE, "Calls did not finish before the shutdown timeout. Aborting them.");
            Ok(())
        }
    };
    let _ = fs::remove_file(&options.socket);
    telemetry.flush().await;
    Ok(served?)
}

/// Reads a PEM file and checks that it contains certificates.
fn certificates_of(path: &Path) -> std::io::Result<String> {
    let text = fs::read_to_string(path)?;
    certificates(&text).map_err(|problem| std::io::Error::other(format!("it {problem}")))?;
    Ok(text)
}

/// Creates the span of a call. It continues the trace of the controller that called.
fn call_span(request: &http::Request<()>) -> tracing::Span {
    let call = request.uri().path().rsplit('/').next().unwrap_or_default();
    let span = tracing::info_span!("call", call, otel.name = call);
    telemetry::continue_trace(&span, request.headers());
    span
}

/// Binds the socket. Removes the socket of a previous process, and creates a missing directory for this user alone.
fn bind(path: &Path) -> std::io::Result<UnixListener> {
    if let Some(folder) = path.parent()
        && !folder.exists()
    {
        fs::create_dir_all(folder)?;
        fs::set_permissions(folder, fs::Permissions::from_mode(0o700))?;
    }
    if path.exists() {
        fs::remove_file(path)?;
    }
    let listener = UnixListener::bind(path)?;
    fs::set_permissions(path, fs::Permissions::from_mode(0o660))?;
    Ok(listener)
}

fn is_allowed(stream: &UnixStream, allowed: &[u32]) -> bool {
    let peer = stream.peer_cred().map(|credentials| credentials.uid()).ok();
    let fits = peer.is_some_and(|uid| allowed.contains(&uid));
    if !fits {
        tracing::warn!(?peer, "Refused a connection from another user. To allow it, set --allow-uid.");
    }
    fits
}

async fn probe(socket: &Path) -> Result<(), Error> {
    const LIMIT: Duration = Duration::from_secs(3);
    let unhealthy = |reason: &dyn std::fmt::Display| Error::Unhealthy(reason.to_string());
    let endpoint = Endpoint::try_from(format!("unix://{}", socket.display()))?.connect_timeout(LIMIT).timeout(LIMIT);
    let channel = endpoint.connect().await.map_err(|error| unhealthy(&error))?;
    let mut client = tonic_health::pb::health_client::HealthClient::new(channel);
    let request = tonic_health::pb::HealthCheckRequest { service: String::new() };
    let answer = client.check(request).await.map_err(|error| unhealthy(&error.message()))?.into_inner();
    if answer.status() == tonic_health::pb::health_check_response::ServingStatus::Serving {
        return Ok(());
    }
    Err(unhealthy(&answer.status().as_str_name()))
}
