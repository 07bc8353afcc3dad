//! The settings of a new cluster on the command line.

use clap::Args;
use ipnet::Ipv4Net;

/// The longest name with which `NAME-control-plane` is a valid label.
const NAME_LIMIT: usize = 49;

/// The answers that are given in advance.
#[derive(Args, Clone, Debug)]
pub struct Flags {
    /// Name of the cluster
    #[arg(value_parser = name)]
    pub name: String,
    /// Secret with the login for the site [default: dcs-credentials]
    #[arg(long, value_name = "NAME")]
    pub credentials_secret: Option<String>,
    /// Identity of your team, in place of a Secret
    #[arg(long, value_name = "NAME", conflicts_with = "credentials_secret")]
    pub identity: Option<String>,
    /// VM template with the node image
    #[arg(long, value_name = "NAME")]
    pub vm_template: Option<String>,
    /// Kubernetes version that it contains [default: the one in its name]
    #[arg(long, value_name = "VERSION")]
    pub kubernetes_version: Option<String>,
    /// Compute cluster of the VMs; '' selects that of the VM template
    #[arg(long, value_name = "NAME")]
    pub compute_cluster: Option<String>,
    /// Folder of the VMs, or '' for none
    #[arg(long, value_name = "PATH")]
    pub folder: Option<String>,
    /// Port group of the nodes
    #[arg(long, value_name = "SWITCH/NAME")]
    pub port_group: Option<String>,
    /// Datastore cluster for the disks
    #[arg(long, value_name = "NAME")]
    pub datastore_cluster: Option<String>,
    /// One datastore, in place of a datastore cluster
    #[arg(long, value_name = "NAME", conflicts_with = "datastore_cluster")]
    pub datastore: Option<String>,
    /// How the space of disks is allocated [default: Thin]
    #[arg(long, value_parser = ["Thin", "Thick", "LazyZeroed"])]
    pub provisioning: Option<String>,
    /// Let pods get volumes on the same storage, up to this sum of sizes (experimental)
    #[arg(long, value_name = "GB")]
    pub volumes_gb: Option<u32>,
    /// Gateway of the nodes with the prefix length of its subnet, such as 10.0.1.1/24
    #[arg(long, value_name = "ADDRESS/LENGTH")]
    pub gateway: Option<String>,
    /// DNS servers, separated by commas
    #[arg(long, value_name = "ADDRESSES")]
    pub dns_servers: Option<String>,
    /// NTP servers, separated by commas [default: those of the image]
    #[arg(long, value_name = "HOSTS")]
    pub time_servers: Option<String>,
    /// Unused VRRP router ID, with which the control plane serves the endpoint itself; `none` if
    /// your load balancer does
    #[arg(long, value_name = "1-255")]
    pub vrid: Option<String>,
    /// Address of the API server, which has the port 6443
    #[arg(long, value_name = "HOST")]
    pub endpoint: Option<String>,
    /// Addresses of the control plane, one more than machines, such as 10.0.1.11-10.0.1.14
    #[arg(long, value_name = "RANGES")]
    pub control_plane_addresses: Option<String>,
    /// Addresses of the workers, at least one more than machines
    #[arg(long, value_name = "RANGES")]
    pub worker_addresses: Option<String>,
    /// Registry from which nodes pull all images, such as registry.example.com/kubernetes
    #[arg(long, value_name = "HOST/PATH")]
    pub registry: Option<String>,
    /// File with the authority of that registry in PEM, unless it is a public one
    #[arg(long, value_name = "FILE")]
    pub registry_ca: Option<String>,
    /// Secret with the login of the nodes at that registry
    #[arg(long, value_name = "NAME")]
    pub registry_login_secret: Option<String>,
    /// File with public SSH keys of the user `boot`, a key itself, or '' for none. Some runbooks need
    /// that login, and it cannot be added to a cluster that is down
    #[arg(long, value_name = "FILE")]
    pub ssh_key: Option<String>,
    /// Number of control plane machines, which must be odd
    #[arg(long, value_name = "NUMBER", default_value_t = 3)]
    pub control_plane: u16,
    /// Number of workers
    #[arg(long, value_name = "NUMBER", default_value_t = 2)]
    pub workers: u16,
    /// Addresses of pods
    #[arg(long, value_name = "CIDR", default_value = "10.244.0.0/16")]
    pub pod_range: Ipv4Net,
    /// Addresses of Services inside the cluster
    #[arg(long, value_name = "CIDR", default_value = "10.96.0.0/12")]
    pub service_range: Ipv4Net,
}

fn name(text: &str) -> Result<String, String> {
    let is_valid = (1..=NAME_LIMIT).contains(&text.len())
        && text.trim_matches('-') == text
        && text
            .chars()
            .all(|letter| matches!(letter, 'a'..='z' | '0'..='9' | '-'));
    is_valid.then(|| text.to_owned()).ok_or_else(|| {
        format!("use up to {NAME_LIMIT} lower-case letters and digits, with hyphens between them")
    })
}
