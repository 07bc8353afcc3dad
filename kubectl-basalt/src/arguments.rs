//! Command line.

use std::path::PathBuf;

use anyhow::{Result, bail};
use clap::{Args, Parser, Subcommand, ValueEnum};
use kubectl_basalt::{
    access::read::Connection, class, images::ImageRegistry, login, new, object::ObjectReference,
};

/// A kind that can be named on the command line.
struct Kind {
    name: &'static str,
    /// What users may type. Errors suggest the first.
    aliases: &'static [&'static str],
}

/// Kinds that can be named, with their short names.
const KINDS: &[Kind] = &[
    Kind {
        name: "Cluster",
        aliases: &["cluster", "clusters", "cl"],
    },
    Kind {
        name: "Machine",
        aliases: &["machine", "machines", "ma"],
    },
    Kind {
        name: "KubeadmControlPlane",
        aliases: &["kubeadmcontrolplane", "kubeadmcontrolplanes", "kcp"],
    },
    Kind {
        name: "MachineDeployment",
        aliases: &["machinedeployment", "machinedeployments", "md"],
    },
    Kind {
        name: "MachineSet",
        aliases: &["machineset", "machinesets", "ms"],
    },
    Kind {
        name: "DCSCluster",
        aliases: &["dcscluster", "dcsclusters", "dcsc"],
    },
    Kind {
        name: "DCSMachine",
        aliases: &["dcsmachine", "dcsmachines", "dcsm"],
    },
    Kind {
        name: "KubeadmConfig",
        aliases: &["kubeadmconfig", "kubeadmconfigs"],
    },
];

/// Write, preview, explain and restore Cluster API clusters on DCS.
///
/// Only `backup`, `restore` and `rotate` change a cluster. Only `new`, `namespace`, `plan`,
/// `kubeconfig`, `orphans`, `site`, `report`, `describe`, `why` and `doctor` read Secrets.
///
/// Start with `kubectl basalt why`: it lists the causes for all clusters of the namespace.
#[derive(Parser)]
#[command(
    name = "kubectl basalt",
    bin_name = "kubectl basalt",
    version,
    disable_help_subcommand = true
)]
#[command(
    after_help = "Exit codes: 0 if all clusters are done or moving, 1 if one is blocked, 2 if \
                  something could not be read."
)]
pub struct Arguments {
    #[command(subcommand)]
    pub command: Command,
    #[command(flatten)]
    pub connection: Connection,
}

#[derive(Subcommand)]
pub enum Command {
    /// Write the file of a new cluster, with its pools of addresses
    ///
    /// The command reads the site through the provider's adapter, takes what is unique there, and
    /// asks for the rest. Each question is also a flag. Without a terminal, it lists the missing
    /// flags. It creates nothing but the file.
    #[command(after_help = "Examples:\n  kubectl basalt new prod\n  \
        kubectl basalt new prod --identity blue --workers 4 --worker-addresses 10.0.1.21-29")]
    New(Box<New>),
    /// Create a namespace for further clusters, with the class and the Secrets of an existing one
    ///
    /// The Secrets have the logins for the site, the registry and the store, and the backup key. So
    /// give only administrators access to the namespace; teams get identities instead. Run the
    /// command again after one of these Secrets has changed.
    Namespace {
        /// Name of the namespace
        name: String,
        /// Cluster whose Secrets are copied [default: the one that manages itself]
        #[arg(long, value_name = "[NAMESPACE/]CLUSTER")]
        like: Option<String>,
    },
    /// Show what applying the file of a cluster would do, and change nothing
    ///
    /// The plan has the changed settings, the machines that are created, replaced or deleted, the
    /// data that is lost, and what would block the change. It needs the right to patch the objects
    /// of the file, because the API server validates them in a dry run.
    #[command(after_help = "Examples:\n  kubectl basalt plan -f prod.yaml\n  \
        kubectl kustomize clusters/prod | kubectl basalt plan -f - -o json\n\n\
        Exit codes: 0 without changes, 1 with changes, 2 if the file is refused or after errors.")]
    Plan(Plan),
    /// Print one line for each cluster, with its state and with what ages in it
    ///
    /// The version of Kubernetes and the node image are the oldest among the machines. The age of an
    /// image is that of the build ID in the name of its VM template. The command reads only the
    /// management cluster, and prints - for what is not known there.
    #[command(
        after_help = "Exit codes: 0 whatever the states are, 2 if something could not be read."
    )]
    Clusters(Scope),
    /// Write a kubeconfig with which a person logs in to a cluster under their own name
    ///
    /// With --user, the cluster itself signs a short-lived certificate. Nothing can revoke it, but it
    /// has only the rights of its role bindings. With --oidc, the file has no secret, and needs the
    /// kubectl plugin oidc-login. Both need the right to get the Secret CLUSTER-kubeconfig.
    #[command(
        after_help = "Examples:\n  kubectl basalt kubeconfig prod --user dev-1 --group developers\n  \
        kubectl basalt kubeconfig prod --oidc\n\nExit codes: 0 after success, 2 after errors."
    )]
    Kubeconfig(Kubeconfig),
    /// Show clusters with their machines, versions and pools
    #[command(
        after_help = "Examples:\n  kubectl basalt describe\n  kubectl basalt describe cluster \
                      prod-a"
    )]
    Describe(Options),
    /// List what clusters wait for: cause, since when, who has to act, and what it holds up
    #[command(
        after_help = "Examples:\n  kubectl basalt why\n  kubectl basalt why cluster prod-a\n  \
                      kubectl basalt why machine prod-a-cp-x7k2p\n  kubectl basalt why \
                      kcp/prod-a -o json"
    )]
    Why {
        #[command(flatten)]
        options: Options,
        /// Show the progress of a change, and end when the clusters are done or one is blocked
        #[arg(short, long)]
        watch: bool,
    },
    /// Check the management cluster for problems that have not stopped anything yet
    ///
    /// To accept the findings of a check until a date, annotate their Cluster or pool, or the
    /// namespace kube-system for all of them: operations.cluster.x-k8s.io/silence-CHECK="2027-03-01
    /// REASON"
    #[command(
        after_help = "Exit codes: 0 without failures, 1 with failures, 2 if something could not \
                      be read."
    )]
    Doctor(Doctor),
    /// List objects at the sites that carry the provider's mark, but have no object in Kubernetes
    ///
    /// The provider's adapter compares the sites of all `DCSClusters` in the namespace. It gets
    /// their credentials from the Secrets that the `DCSClusters` name. This needs the rights to
    /// list the kinds of the provider in all namespaces, to get these Secrets, and to execute
    /// commands in the Pod of the provider.
    #[command(
        after_help = "Exit codes: 0 without such objects, 1 if there are any, 2 if something \
                      could not be read."
    )]
    Orphans(Scope),
    /// Check a site, or import a node image there, with the provider's adapter
    ///
    /// These commands need the rights to get the Secret of the site, and to execute commands in the
    /// Pod of the provider. Write --namespace and the other flags of the plugin before those of the
    /// adapter.
    #[command(subcommand)]
    #[command(after_help = "Examples:\n  kubectl basalt site check\n  \
        kubectl basalt site check --create --address 10.0.1.99 --mask 24 --gateway 10.0.1.1\n  \
        kubectl basalt site import 10.0.0.5:/export/NAME.ovf --datastore ds-san-1\n\n\
        Exit codes: 0 after success, 1 if the adapter reports a problem, 2 after other errors.")]
    Site(SiteCommand),
    /// Write one archive to attach to the report of a problem
    ///
    /// It has versions, conditions, Events, the logs of the providers, the consoles of machines and
    /// the responses of the sites. It has no Secret and no spec, and passwords, keys and tokens are
    /// removed from all texts. Names and addresses remain. The archive lists what you may not read.
    Report {
        /// File to write
        #[arg(long, value_name = "FILE", default_value = "basalt-report.tar.gz")]
        archive: PathBuf,
        /// Read all namespaces
        #[arg(short = 'A', long)]
        all_namespaces: bool,
    },
    /// Take a snapshot of a cluster's etcd now, and wait until it is verified
    ///
    /// The cluster needs an `EtcdBackup`, which names the store and the key.
    #[command(
        after_help = "Exit codes: 0 if the snapshot is stored, 1 if it has failed, 2 after other \
                      errors."
    )]
    Backup {
        /// Name of the Cluster
        cluster: String,
    },
    /// List the verified snapshots with their age and size
    #[command(
        after_help = "Exit codes: 0 if all backups work, 1 if one has a problem, 2 after other \
                      errors."
    )]
    Backups {
        /// Name of the Cluster [default: all clusters]
        cluster: Option<String>,
        #[command(flatten)]
        scope: Scope,
    },
    /// Restore a cluster's etcd from a snapshot, or repair its lost quorum from a surviving member
    ///
    /// The command prints what is going to be deleted and lost, asks, and shows the progress. A
    /// restore that was confirmed continues without the command; run it again to see its progress,
    /// or to add --assume-off or --skip-safety-snapshot.
    #[command(after_help = "Examples:\n  kubectl basalt restore prod-a --repair\n  \
                            kubectl basalt restore prod-a --snapshot latest\n\n\
                            Exit codes: 0 if the cluster serves again, 1 if nothing was changed, 2 after other errors.")]
    Restore(Restore),
    /// Replace the CAs and keys of a cluster while it serves
    ///
    /// A rotation has three stages. In Trust the new credentials are accepted, in Switch they are
    /// used, and in Drop the old ones are refused. The command prints which machines are replaced
    /// and what you must do in between, asks, and shows the progress. The rotation continues
    /// without the command; run it again to see it, or to begin the next stage.
    #[command(
        after_help = "Examples:\n  kubectl basalt rotate prod-a --credentials EtcdCA,EncryptionKey\n  \
                            kubectl basalt rotate prod-a --credentials all --until Drop\n  \
                            kubectl basalt rotate prod-a --abort\n\n\
                            Exit codes: 0 if the stage is complete, 1 if you must act or nothing was changed, 2 after \
                            other errors."
    )]
    Rotate(Rotate),
    /// List the container images that clusters need, and carry them to a site without internet
    /// access
    ///
    /// These commands read files, and need no cluster. `save` runs skopeo, and uses the logins of
    /// `skopeo login`. `push` also works without it.
    #[command(subcommand)]
    #[command(after_help = "Examples:\n  \
        kubectl basalt images list --registry registry.example.com/kubernetes --release target/releases prod.yaml\n  \
        kubectl basalt images save --registry registry.example.com/kubernetes --archive images.tar prod.yaml\n  \
        kubectl basalt images push images.tar\n\n\
        Exit codes: 0 after success, 2 after errors.")]
    Images(Images),
}

#[derive(Subcommand)]
pub enum SiteCommand {
    /// List what the site offers, and what prevents the creation of machines. With --create, try
    /// one VM
    Check(AdapterCall),
    /// Create a VM template from an OVF package on a share. It is safe to repeat
    Import(AdapterCall),
}

#[derive(Args)]
pub struct AdapterCall {
    /// Secret with the login for the site
    #[arg(long, value_name = "NAME", default_value = class::CREDENTIALS_SECRET)]
    pub credentials_secret: String,
    /// Identity of a team, in place of a Secret
    #[arg(long, value_name = "NAME", conflicts_with = "credentials_secret")]
    pub identity: Option<String>,
    /// Arguments of the adapter's command, which `-- --help` lists
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    pub arguments: Vec<String>,
}

#[derive(Subcommand)]
pub enum Images {
    /// Print each image with its source, and its name in the registry of the site
    List {
        #[command(flatten)]
        selection: ImageSelection,
        /// Format of the output
        #[arg(short, long, value_enum, default_value = "text")]
        output: Output,
    },
    /// Download the images that `list` prints into one file
    Save {
        #[command(flatten)]
        selection: ImageSelection,
        /// File to write
        #[arg(long, value_name = "FILE")]
        archive: PathBuf,
        /// Save the images for all platforms [default: only linux/amd64, except for images that are
        /// named by digest]
        #[arg(long)]
        all_platforms: bool,
    },
    /// Upload the images of an archive to the registry for which it was saved. It is safe to repeat
    Push {
        /// File that `save` has written. Each image is unpacked in $TMPDIR while it is uploaded
        archive: PathBuf,
        /// Directory with the authority of the registry as a file *.crt [default: that of skopeo]
        #[arg(long, value_name = "DIR")]
        cert_dir: Option<PathBuf>,
        /// User at the registry. The password is asked for, unless `BASALT_PUSH_PASSWORD` has it
        /// [default: skopeo pushes with its logins if it is installed, and otherwise no login]
        #[arg(long, value_name = "NAME")]
        user: Option<String>,
    },
}

#[derive(Args)]
pub struct ImageSelection {
    /// Manifests of clusters and of workloads. The class basalt-v1 and its add-ons are built in
    #[arg(value_name = "FILE", required_unless_present = "release")]
    pub manifests: Vec<PathBuf>,
    /// Registry of the site, as host and path
    #[arg(long, env = "DCS_REGISTRY")]
    pub registry: ImageRegistry,
    /// Add the images of the management cluster and of the internal load balancer, from the
    /// directory of a release
    #[arg(long, value_name = "DIR")]
    pub release: Option<PathBuf>,
    /// Add the images that the clusters need for an upgrade to this version. Can be repeated
    #[arg(long, value_name = "VERSION", requires = "manifests")]
    pub upgrade_to: Vec<String>,
    /// kubeadm of a version that the clusters have or get; only it knows the tags of etcd and
    /// CoreDNS. Can be repeated
    #[arg(long, value_name = "PROGRAM", default_value = "kubeadm")]
    pub kubeadm: Vec<PathBuf>,
}

#[derive(Args)]
pub struct New {
    #[command(flatten)]
    pub flags: new::Flags,
    /// Take the login, registry, placement, network, VM template and backups from this cluster, or
    /// with '' from none [default: the one in the namespace that manages itself, unless you name a
    /// login]
    #[arg(long, value_name = "[NAMESPACE/]CLUSTER")]
    pub like: Option<String>,
    /// File to write, which must not exist [default: NAME.yaml]
    #[arg(short, long, value_name = "FILE")]
    pub filename: Option<PathBuf>,
    #[command(flatten)]
    pub site: Site,
}

#[derive(Args)]
pub struct Kubeconfig {
    /// Name of the Cluster
    pub cluster: String,
    /// Name of the person, which role bindings and the audit log use
    #[arg(long, value_name = "NAME", required_unless_present = "oidc", value_parser = login::name)]
    pub user: Option<String>,
    /// Group of that person. Can be repeated
    #[arg(long, value_name = "NAME", requires = "user", value_delimiter = ',', value_parser = login::name)]
    pub group: Vec<String>,
    /// Time after which the login ends, from 10m to 24h
    #[arg(long, value_name = "TIME", default_value = "8h", value_parser = login::duration)]
    pub duration: login::Duration,
    /// Log in at the OIDC provider that the API servers of the cluster accept
    #[arg(long, conflicts_with_all = ["user", "group", "duration"])]
    pub oidc: bool,
    /// Further scope to request there, such as `groups`. Can be repeated
    #[arg(
        long,
        value_name = "NAME",
        conflicts_with = "user",
        value_delimiter = ','
    )]
    pub scope: Vec<String>,
    /// File to write. Only one that this command has written is replaced [default:
    /// CLUSTER-USER.kubeconfig, or CLUSTER-oidc.kubeconfig]
    #[arg(short, long, value_name = "FILE")]
    pub filename: Option<PathBuf>,
}

#[derive(Args)]
pub struct Plan {
    /// File with a Cluster and its pools, a directory of such files, or `-` for standard input. Can
    /// be repeated
    #[arg(short, long, value_name = "FILE", required = true)]
    pub filename: Vec<PathBuf>,
    /// Also read the directories in a directory
    #[arg(short = 'R', long)]
    pub recursive: bool,
    #[command(flatten)]
    pub site: Site,
    /// Format of the output
    #[arg(short, long, value_enum, default_value = "text")]
    pub output: Output,
}

#[derive(Args)]
pub struct Site {
    /// Saved output of `basalt-dcs-adapter inventory --output json`, in place of asking the site
    #[arg(long, value_name = "FILE")]
    pub inventory: Option<PathBuf>,
}

#[derive(Args)]
pub struct Rotate {
    /// Name of the Cluster
    pub cluster: String,
    /// Start a rotation of these credentials
    #[arg(long, value_name = "NAME", value_delimiter = ',', ignore_case = true)]
    #[arg(value_parser = ["all", "ClusterCA", "FrontProxyCA", "EtcdCA", "ServiceAccountKey", "EncryptionKey"])]
    pub credentials: Vec<String>,
    /// Stage after which the rotation waits [default: the first after which you must act]
    #[arg(long, value_name = "STAGE", ignore_case = true, value_parser = ["Trust", "Switch", "Drop"])]
    pub until: Option<String>,
    /// Return to the old credentials
    #[arg(long, conflicts_with = "credentials")]
    pub abort: bool,
    /// Print the plan, and change nothing
    #[arg(long)]
    pub dry_run: bool,
    /// Confirm the plan without asking
    #[arg(long, conflicts_with = "dry_run")]
    pub yes: bool,
}

#[derive(Args)]
pub struct Restore {
    /// Name of the Cluster
    pub cluster: String,
    /// Snapshot to return to, as `backups` lists it, or `latest`. All control plane machines are
    /// replaced, and later writes are lost
    #[arg(long, value_name = "NAME", required_unless_present = "repair")]
    pub snapshot: Option<String>,
    /// Continue from the members of etcd that still run. No write that has reached one of them is
    /// lost
    #[arg(long, conflicts_with = "snapshot")]
    pub repair: bool,
    /// Vouch that the VM of a Machine is powered off and never starts again, although it cannot be
    /// deleted
    #[arg(long, value_name = "MACHINE", value_delimiter = ',')]
    pub assume_off: Vec<String>,
    /// Do not take a snapshot of the current data first
    #[arg(long, conflicts_with = "repair")]
    pub skip_safety_snapshot: bool,
    /// Print the plan, and change nothing
    #[arg(long)]
    pub dry_run: bool,
    /// Confirm the plan without asking
    #[arg(long, conflicts_with = "dry_run")]
    pub yes: bool,
}

#[derive(Args)]
pub struct Doctor {
    /// Check that the Secrets of the clusters exist, and that no node has an outdated copy. Only the values that nodes
    /// get as files or passwords are read
    #[arg(long)]
    pub secrets: bool,
    /// Let the provider's adapter check the sites: clock, DRS, datastores, hosts, and objects
    /// without owner. Needs the same rights as `orphans`
    #[arg(long)]
    pub sites: bool,
    /// Connect to the clusters from this machine: read the releases of etcd with their kubeconfig
    /// Secrets, and try port 2379 of the control plane machines
    #[arg(long)]
    pub network: bool,
    /// Send large packets and DNS queries between nodes of each cluster. Uses their kubeconfig
    /// Secrets to run up to six pods in kube-system, and deletes these again
    #[arg(long)]
    pub pod_network: bool,
    /// End with 1 after a warning too, unless it is silenced. Use it in a cron job
    #[arg(long)]
    pub strict: bool,
    #[command(flatten)]
    pub scope: Scope,
}

#[derive(Args)]
pub struct Options {
    /// Object to explain, such as `cluster prod-a` or `machine/prod-a-x7k2p` [default: all
    /// clusters]
    #[arg(value_name = "KIND NAME", num_args = 0..=2)]
    object: Vec<String>,
    #[command(flatten)]
    pub scope: Scope,
}

#[derive(Args)]
pub struct Scope {
    /// Read all namespaces
    #[arg(short = 'A', long)]
    all_namespaces: bool,
    /// Format of the output
    #[arg(short, long, value_enum, default_value = "text")]
    pub output: Output,
}

impl Scope {
    /// Returns the namespace to read, or `None` for all.
    pub fn namespace<'a>(&self, default: &'a str) -> Option<&'a str> {
        (!self.all_namespaces).then_some(default)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Output {
    Text,
    /// With stable names, for programs
    Json,
}

impl Options {
    /// Returns the object to explain, if there is one.
    pub fn target(&self, namespace: &str) -> Result<Option<ObjectReference>> {
        let (kind, name) = match self.object.as_slice() {
            [] => return Ok(None),
            [kind, name] => (kind.as_str(), name.as_str()),
            [one, ..] => one.split_once('/').unwrap_or(("cluster", one)),
        };
        let lower = kind.to_lowercase();
        let Some(kind) = KINDS
            .iter()
            .find(|known| known.aliases.contains(&lower.as_str()))
        else {
            let known: Vec<_> = KINDS
                .iter()
                .filter_map(|known| known.aliases.first().copied())
                .collect();
            bail!(
                "{kind} is not a known kind; use one of {}",
                known.join(", ")
            );
        };
        if self.scope.all_namespaces {
            bail!("an object is in one namespace; use --namespace instead of --all-namespaces");
        }
        Ok(Some(ObjectReference {
            kind: kind.name.to_owned(),
            namespace: namespace.to_owned(),
            name: name.to_owned(),
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn target(arguments: &[&str]) -> Result<Option<String>> {
        let all = ["kubectl-basalt", "why"].iter().chain(arguments);
        let Command::Why { options, .. } = Arguments::try_parse_from(all)?.command else {
            bail!("another command")
        };
        Ok(options.target("n")?.map(|target| target.to_string()))
    }

    #[test]
    fn parses_objects_as_kubectl_does() {
        assert_eq!(target(&[]).unwrap(), None);
        for arguments in [&["cluster", "a"][..], &["clusters/a"], &["a"]] {
            assert_eq!(target(arguments).unwrap().unwrap(), "Cluster/a");
        }
        assert_eq!(
            target(&["KCP/a"]).unwrap().unwrap(),
            "KubeadmControlPlane/a"
        );
        assert!(
            target(&["pod", "a"])
                .unwrap_err()
                .to_string()
                .contains("use one of cluster")
        );
        assert!(
            target(&["cluster", "a", "-A"]).is_err() && target(&["cluster", "a", "b"]).is_err()
        );
    }
}
