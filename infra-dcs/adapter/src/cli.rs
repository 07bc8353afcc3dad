//! The command line of the adapter.

use std::{
    fs,
    num::NonZeroU32,
    path::{Path, PathBuf},
};

use clap::{Args, Parser, Subcommand};
use process::telemetry::{self, TelemetryArgs};

use crate::{
    check::{self, record::Destination},
    error::Error,
    import, names, orphans,
    output::Output,
    protection::Protection,
    report,
    server::{probe, serve},
    session::Sessions,
    vms,
    vrm::{Rate, certificates},
};

/// Adapter of the DCS infrastructure provider. Serves the machine service and calls the REST API of
/// VRM.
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
    /// Logs in with the credentials of a Secret, and lists what the site offers and
    /// what prevents the creation of machines. Only reads, unless --create is set.
    /// Example:
    ///
    ///   kubectl get secret dcs-login --output yaml | basalt-dcs-adapter check
    ///
    /// With an unused address, --create also proves that the VM template reads its
    /// boot medium:
    ///
    ///   basalt-dcs-adapter check secret.yaml --create \
    ///     --address 10.0.1.99 --mask 24 --gateway 10.0.1.1
    ///
    /// If a certificate is not trusted, the presented ones are printed with their
    /// fingerprints, as a value for caBundle.
    #[command(verbatim_doc_comment)]
    Check {
        #[command(flatten)]
        options: check::Options,
        #[command(flatten)]
        client: Client,
    },
    /// Create a VM template from an OVF package on an NFS or CIFS share
    ///
    /// Copy the descriptor (.ovf), its disk (.vhd) and its checksums (.mf) to a share
    /// that the hosts of the site can read. The site reads them from there; this
    /// command needs no access to the share. Example:
    ///
    ///   kubectl get secret dcs-login --output yaml | basalt-dcs-adapter import \
    ///     10.0.0.5:/export/basalt-node-v1.36.8.ovf \
    ///     --datastore ds-1 --port-group dvs/nodes
    ///
    /// For a CIFS share, the Secret has the user in the key imageShareUser and the
    /// password in imageShareKey. For files in its mediaShare, mediaShareUser and
    /// mediaShareKey are the default.
    ///
    /// The template is never started. The command can be repeated: it waits for an
    /// import that has begun, and does not change a template that exists. `check`
    /// lists the names for the flags, and `check --create` tests the template.
    #[command(verbatim_doc_comment)]
    Import {
        #[command(flatten)]
        options: import::Options,
        #[command(flatten)]
        record: Destination,
        #[command(flatten)]
        client: Client,
    },
    /// List the VM templates, compute clusters, folders, port groups and datastores of a site
    ///
    /// `kubectl basalt new` and `plan` read this list. Only reads.
    Inventory {
        #[command(flatten)]
        options: names::Options,
        #[command(flatten)]
        record: Destination,
        #[command(flatten)]
        client: Client,
    },
    /// Print the certificate that a site presents, with its fingerprint. Needs no login
    Certificate {
        /// Endpoint of the site
        url: url::Url,
        /// Format of the output
        #[arg(short, long, value_enum, default_value = "text")]
        output: Output,
    },
    /// Print the findings of `check`, the site's responses and consoles in JSON, without secrets
    ///
    /// `kubectl basalt report` adds this output to its archive. Only reads.
    Report {
        #[command(flatten)]
        options: report::Options,
        #[command(flatten)]
        client: Client,
    },
    /// List VMs, volumes, rules and boot media of this provider that have no object in Kubernetes
    ///
    /// Reads a credentials Secret and all objects of the provider from standard input, as
    /// `kubectl basalt orphans` writes them. Only reads.
    Orphans {
        #[command(flatten)]
        options: orphans::Options,
        #[command(flatten)]
        client: Client,
    },
    /// Print the VMs and the marked volumes of a site in JSON, or start, stop or delete some
    ///
    /// `basalt-install` uses this command for a cluster whose providers no longer run. It changes
    /// only what has a mark of this provider. While a provider manages a VM, delete its Machine
    /// instead.
    Vms {
        #[command(flatten)]
        options: vms::Options,
        #[command(flatten)]
        client: Client,
    },
    /// Check the health of a running adapter. For exec probes
    Probe {
        /// Path of the adapter's Unix socket
        #[arg(
            long,
            env = "ADAPTER_SOCKET",
            default_value = "/run/basalt/machine.sock"
        )]
        socket: PathBuf,
    },
}

#[derive(Args)]
struct Serve {
    /// Path of the Unix socket to serve on. A missing parent directory is created with mode 0700
    #[arg(
        long,
        env = "ADAPTER_SOCKET",
        default_value = "/run/basalt/machine.sock"
    )]
    socket: PathBuf,
    /// User IDs whose processes may connect, separated by commas. The user of the adapter is always
    /// allowed
    #[arg(long, env = "ALLOW_UID", value_delimiter = ',')]
    allow_uid: Vec<u32>,
    #[command(flatten)]
    client: Client,
    /// Serve gRPC server reflection, for tools such as grpcurl
    #[arg(long, env = "REFLECTION")]
    reflection: bool,
    #[command(flatten)]
    record: Destination,
    #[command(flatten)]
    telemetry: TelemetryArgs,
}

/// Flags for calls to sites.
#[derive(Args)]
struct Client {
    /// Path of a PEM file with certificates to trust for all sites, in addition to those in the
    /// credentials of a site
    #[arg(long, env = "CA_FILE")]
    ca_file: Option<PathBuf>,
    /// Skip verification of the TLS certificates of all sites. For tests only
    #[arg(long, env = "INSECURE_SKIP_TLS_VERIFY")]
    insecure_skip_tls_verify: bool,
    /// Maximum number of calls per second to one site. Twice as many may start at once after a
    /// pause. The rate is halved for one minute after the site reports that it is overloaded.
    /// The default follows the advice of 300 calls per minute for release 8.6
    #[arg(long, env = "CALLS_PER_SECOND", default_value = "5")]
    calls_per_second: NonZeroU32,
    /// Directory where the share for boot media is mounted, for sites with the key mediaShare in
    /// their Secret
    #[arg(long, env = "MEDIA_DIRECTORY", default_value = "/media")]
    media_directory: PathBuf,
    #[command(flatten)]
    protection: Protection,
}

impl Client {
    fn sessions(&self) -> Result<Sessions, Error> {
        let bundle = match &self.ca_file {
            Some(path) => certificates_of(path).map_err(|source| Error::CaFile {
                path: path.clone(),
                source,
            })?,
            None => String::new(),
        };
        let sessions = Sessions::new(
            bundle,
            self.insecure_skip_tls_verify,
            Rate::per_second(self.calls_per_second),
        );
        Ok(sessions
            .with_media_directory(self.media_directory.clone())
            .with_protection(self.protection))
    }
}

/// Runs the command that the flags name.
pub async fn run(cli: Cli) -> Result<(), Error> {
    // A process can install only one default provider; tests may have done so before. The result
    // does not matter.
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    match cli.command {
        Command::Serve(Serve {
            socket,
            allow_uid,
            client,
            reflection,
            record,
            telemetry,
        }) => {
            let telemetry =
                telemetry::init(&telemetry, "basalt-dcs-adapter", env!("CARGO_PKG_VERSION"))
                    .map_err(Error::Flags)?;
            let command = async |sessions| serve(&socket, allow_uid, reflection, sessions).await;
            let served = record.around(client.sessions()?, command).await;
            telemetry.flush().await;
            served
        }
        Command::Probe { socket } => probe(&socket).await,
        Command::Check { options, client } => {
            match check::run(&options, client.sessions()?)
                .await
                .map_err(Error::Input)?
            {
                0 => Ok(()),
                problems => Err(Error::Site(problems)),
            }
        }
        Command::Import {
            options,
            record,
            client,
        } => {
            let command =
                async |sessions| import::run(&options, &sessions).await.map_err(Error::Input);
            record.around(client.sessions()?, command).await
        }
        Command::Inventory {
            options,
            record,
            client,
        } => {
            let command =
                async |sessions| names::run(&options, &sessions).await.map_err(Error::Input);
            record.around(client.sessions()?, command).await
        }
        Command::Vms { options, client } => vms::run(&options, &client.sessions()?)
            .await
            .map_err(Error::Input),
        Command::Certificate { url, output } => check::certificates::show(&url, output)
            .await
            .map_err(Error::Input),
        Command::Report { options, client } => report::run(&options, &client.sessions()?)
            .await
            .map_err(Error::Input),
        Command::Orphans { options, client } => {
            match orphans::run(&options, &client.sessions()?)
                .await
                .map_err(Error::Input)?
            {
                0 => Ok(()),
                found => Err(Error::Orphans(found)),
            }
        }
    }
}

/// Reads a PEM file and checks that it contains certificates.
fn certificates_of(path: &Path) -> std::io::Result<String> {
    let text = fs::read_to_string(path)?;
    certificates(&text).map_err(|problem| std::io::Error::other(format!("it {problem}")))?;
    Ok(text)
}
