//! Command line.

use std::path::PathBuf;

use clap::{Args, Parser, Subcommand};
use kubectl_basalt::new;

/// Create a Kubernetes cluster that manages itself at an empty Huawei DCS site.
///
/// Run `init`, read the two files that it writes, and run `up`. The commands need neither root nor
/// internet access.
///
/// They ask for the passwords that they need, unless `BASALT_SITE_PASSWORD`,
/// `BASALT_CIFS_PASSWORD`, `BASALT_PUSH_PASSWORD`, `BASALT_PULL_PASSWORD` and
/// `BASALT_S3_SECRET_KEY` have them.
#[derive(Parser)]
#[command(name = "basalt-install", version, disable_help_subcommand = true)]
#[command(after_help = "The bundle has the manual. Begin with docs/first-cluster.md.")]
pub struct Arguments {
    #[command(subcommand)]
    pub command: Command,
}

#[derive(Subcommand)]
pub enum Command {
    /// Ask for the site and the cluster, and write NAME/site.yaml and NAME/cluster.yaml
    ///
    /// Each question is also a flag. Without a terminal, the command lists the missing flags. It
    /// changes nothing at the site.
    Init(Box<Init>),
    /// Check everything, create the cluster, and hand it over to itself
    ///
    /// You can interrupt the command at any time. Run it again to continue, also after you have
    /// corrected one of the files.
    ///
    /// For a finished installation, it applies site.yaml, the passwords and the providers of this
    /// bundle, renews the kubeconfig, and takes a snapshot. It replaces no machine.
    Up(Target),
    /// Shut down all clusters that the cluster manages at its site, and then the cluster itself
    ///
    /// The command lists the VMs and asks first. Then it takes snapshots, pauses the Clusters, and
    /// shuts workers down before their control plane. You can interrupt it, and run it again.
    Stop(Stop),
    /// Bring all these clusters back after `stop` or a power cut, without replacing a machine
    ///
    /// Start the storage, the hosts, VRM and the store of the backups first. A Cluster is paused
    /// until its Nodes are ready. The command ends with 1 if something has not returned. You can
    /// interrupt it, and run it again.
    Start {
        #[command(flatten)]
        target: Target,
        /// Do not ask for a confirmation
        #[arg(long)]
        yes: bool,
    },
    /// Find out why the cluster does not manage itself, and bring it back
    ///
    /// The command asks each machine, and proposes the least harmful way: start or restart VMs,
    /// compact a full etcd, replace lost machines, repair the quorum, or restore the newest data.
    /// Nothing changes before you confirm that. You can interrupt it at any time, and run it again
    /// to continue.
    ///
    /// On another computer, the folder needs only site.yaml, cluster.yaml and private/backup.key.
    Rescue(Rescue),
    /// Bring the images and the node image of a later bundle to the site
    ///
    /// No cluster changes. Afterwards, `up` upgrades the providers to those of this bundle.
    Import(Target),
    /// Delete a finished or half-finished installation, with its VMs and all their data
    ///
    /// The command refuses while the cluster manages others. It keeps the VM template, the images
    /// in the registry, your two files, the backup key and the snapshots.
    Down {
        #[command(flatten)]
        target: Target,
        /// Do not ask for a confirmation
        #[arg(long)]
        yes: bool,
        /// The cluster no longer works: find its VMs and volumes by their marks at the site. The
        /// clusters that it has managed keep their VMs
        #[arg(long)]
        lost: bool,
    },
}

#[derive(Args)]
pub struct Rescue {
    #[command(flatten)]
    pub target: Target,
    /// Restore this snapshot, or `latest`, even if the cluster runs
    #[arg(long, value_name = "NAME")]
    pub snapshot: Option<String>,
    /// Give up the stopped control plane VMs, and repair the quorum with those that run
    #[arg(long, conflicts_with = "snapshot")]
    pub repair: bool,
    /// Do not ask for a confirmation
    #[arg(long)]
    pub yes: bool,
}

#[derive(Args)]
pub struct Stop {
    #[command(flatten)]
    pub target: Target,
    /// Take no snapshots, because time is short or the store does not work
    #[arg(long)]
    pub skip_snapshots: bool,
    /// Do not ask for a confirmation
    #[arg(long)]
    pub yes: bool,
}

#[derive(Args)]
pub struct Target {
    /// Folder that `init` has written
    pub folder: PathBuf,
}

#[derive(Args)]
#[command(mut_arg("identity", |flag| flag.hide(true)))]
pub struct Init {
    /// URL of the site's VRM API, usually with the port 7443
    #[arg(long, value_name = "URL")]
    pub site_url: Option<String>,
    /// SHA-256 fingerprint that the certificate of the site must have
    #[arg(long, value_name = "HEX")]
    pub site_fingerprint: Option<String>,
    /// User at the site
    #[arg(long, value_name = "NAME")]
    pub site_user: Option<String>,
    /// Type of that user
    #[arg(long, value_name = "TYPE", default_value = "interconnect", value_parser = ["interconnect", "domain"])]
    pub site_user_type: String,
    /// ID of the site, if the URL serves several
    #[arg(long, value_name = "ID")]
    pub site_id: Option<String>,
    /// NFS share for the node image and for boot media
    #[arg(long, value_name = "HOST:/PATH")]
    pub share: Option<String>,
    /// Directory in which this computer has mounted that share
    #[arg(long, value_name = "DIR")]
    pub share_directory: Option<String>,
    /// The same share through CIFS. Huawei documents only this protocol for bootstrap ISOs
    #[arg(long, value_name = "//HOST/SHARE")]
    pub cifs_share: Option<String>,
    /// User with whom the hosts of the site read it [default: no login]
    #[arg(long, value_name = "NAME", requires = "cifs_share")]
    pub cifs_user: Option<String>,
    /// User who pushes images to the registry [default: no login]
    #[arg(long, value_name = "NAME")]
    pub push_user: Option<String>,
    /// User with whom nodes pull images. The login must not expire [default: no login]
    #[arg(long, value_name = "NAME")]
    pub pull_user: Option<String>,
    /// Compute cluster of the VM template [default: that of the cluster]
    #[arg(long, value_name = "NAME")]
    pub template_compute_cluster: Option<String>,
    /// Datastore of the VM template [default: that of the cluster]
    #[arg(long, value_name = "NAME")]
    pub template_datastore: Option<String>,
    #[command(flatten, next_help_heading = "Cluster")]
    pub cluster: new::Flags,
}
