//! Completes the boot data of a machine with the settings that only this provider knows: host name,
//! network, disks, certificates and encryption. The same input always gives the same output.

mod advertise_address;
mod cloud;
mod disks;
mod ignition;
mod network;
mod node_labels;
mod own_pod;
mod shell;
mod shutdown;
#[cfg(test)]
mod tests;
mod virtual_address;

use std::net::IpAddr;

use dcs_proto::v1;
pub use kubeadm::encryption::PATH as ENCRYPTION_PATH;
pub use node_labels::{NodeLabels, ZONE, zone_label};
use zeroize::Zeroizing;

use crate::api::{
    cluster::LoadBalancer,
    machine::{BootMediaLayout, NetworkConfig},
};

pub use disks::{
    Disk, Role, as_attached as disks_as_attached, of_entry as disks_of_entry,
    of_template as disks_of_template,
};
pub use own_pod::is_served_by_user;

/// Path from which the node plugin reads how many volumes the node can take.
const VOLUME_SLOTS_PATH: &str = "/etc/volume-slots";
/// Path of the script that sets up the disks. Manifests may call it again in `preKubeadmCommands`.
pub const DISK_SETUP_PATH: &str = "/etc/disk-setup.sh";
/// Path of the script that waits for the address of the node.
const NODE_ADDRESS_PATH: &str = "/etc/node-address.sh";
const KUBELET_CERTIFICATE_PATH: &str = "/etc/kubernetes/pki/kubelet.crt";
const KUBELET_KEY_PATH: &str = "/etc/kubernetes/pki/kubelet.key";

/// Error while completing boot data.
#[derive(Debug, thiserror::Error)]
pub enum RenderError {
    /// The format is not supported.
    #[error("invalid format, expected ignition or cloud-config, got {0}")]
    Format(String),
    /// The document cannot be parsed.
    #[error("boot data: {0}")]
    Document(#[from] ::ignition::ParseError),
    /// A placeholder could not be replaced.
    #[error("boot data: {0}")]
    Placeholder(#[from] ::ignition::PlaceholderError),
    /// A file still contains a placeholder.
    #[error("boot data: {path} still contains the placeholder {token}")]
    PlaceholderLeft {
        /// Path of the file.
        path: String,
        /// Placeholder that was not replaced.
        token: &'static str,
    },
    /// The cloud-config document cannot be parsed.
    #[error("boot data: not a cloud-config document: {0}")]
    CloudConfig(String),
    /// The pool entry has an invalid network configuration.
    #[error("pool entry {ip}: {reason}")]
    Network {
        /// IP address of the entry.
        ip: String,
        /// Invalid field, and the cause.
        reason: String,
    },
    /// The document cannot be serialized.
    #[error("boot data cannot be written: {0}")]
    Write(#[from] serde_json::Error),
}

/// Format of boot data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// Ignition, in any version that the `ignition` crate supports.
    Ignition,
    /// The cloud-config format of cloud-init.
    CloudConfig,
}

impl Format {
    /// Parses the `format` of a bootstrap Secret. It defaults to cloud-config, as Cluster API's
    /// bootstrap contract defines.
    pub fn parse(name: Option<&str>) -> Result<Self, RenderError> {
        match name {
            Some("ignition") => Ok(Self::Ignition),
            Some("cloud-config") | None => Ok(Self::CloudConfig),
            Some(other) => Err(RenderError::Format(other.to_owned())),
        }
    }
}

/// Serving certificate of a kubelet, in PEM format.
#[derive(Clone)]
pub struct KubeletCertificate {
    /// Certificate.
    pub certificate: String,
    /// Private key.
    pub key: Zeroizing<String>,
}

/// Input for the boot data of a machine.
pub struct Input<'a> {
    /// Name of the `DCSMachine`.
    pub machine: &'a str,
    /// ID of the VM instance. Each VM has a new one.
    pub instance: &'a str,
    /// Host name of the guest.
    pub hostname: &'a str,
    /// Labels of the node.
    pub labels: &'a NodeLabels,
    /// The claimed pool entry.
    pub network: &'a NetworkConfig,
    /// NICs of the VM.
    pub nics: &'a [v1::Nic],
    /// Disks without the system disk.
    pub disks: &'a [Disk],
    /// Serving certificate of the kubelet; `None` if the cluster has an external CA.
    pub kubelet: Option<&'a KubeletCertificate>,
    /// Encryption configuration of a control plane machine. It replaces one in the boot data.
    pub encryption: Option<&'a str>,
    /// Load balancer of the cluster; only for control plane machines.
    pub load_balancer: Option<&'a LoadBalancer>,
    /// Format of the boot data.
    pub format: Format,
    /// Layout of a medium with boot data for Ignition.
    pub layout: BootMediaLayout,
    /// Boot data from the bootstrap provider.
    pub value: &'a [u8],
}

/// Completed boot data, from which the boot medium is created.
#[derive(Clone)]
pub struct BootData {
    /// Layout of the medium.
    pub layout: BootMediaLayout,
    /// Completed document.
    pub user_data: Vec<u8>,
    /// `meta_data.json` of a config drive.
    pub meta_data: Vec<u8>,
    /// `network_data.json` of a config drive; empty for Ignition.
    pub network_data: Vec<u8>,
}

/// A file that is added to the boot data.
struct Addition {
    path: String,
    content: Vec<u8>,
    mode: u32,
    /// Whether an existing file with this path is kept.
    yields: bool,
}

impl Addition {
    fn at(path: impl Into<String>, content: impl Into<Vec<u8>>, mode: u32) -> Self {
        Self {
            path: path.into(),
            content: content.into(),
            mode,
            yields: false,
        }
    }
}

/// Changes to the boot data of the bootstrap provider, in either format.
struct Changes<'a> {
    files: Vec<Addition>,
    /// Placeholders and their values.
    tokens: &'a [(&'static str, &'a str)],
    /// Address that a control plane machine advertises, if kubeadm could choose another.
    advertised: Option<&'a str>,
    labels: &'a NodeLabels,
}

impl Changes<'_> {
    /// Returns the new text of a file, if it is a configuration of kubeadm that changes.
    fn of_kubeadm(&self, path: &str, text: &str) -> Option<String> {
        if !advertise_address::PATHS.contains(&path) {
            return None;
        }
        let mut changed = self.labels.add_to(text);
        if let Some(address) = self.advertised {
            changed = advertise_address::set(&changed, address);
        }
        (changed != text).then_some(changed)
    }

    fn has_disks(&self) -> bool {
        self.files.iter().any(|file| file.path == DISK_SETUP_PATH)
    }
}

/// Completes the boot data of a machine.
pub fn render(input: &Input<'_>) -> Result<BootData, RenderError> {
    let nics = network::nics(input.network, input.nics)?;
    let provider_id = provider_id(input.machine);
    let ip = input.network.ip.as_deref().unwrap_or_default();
    let zone = input.labels.zone_value();
    let [id_token, ip_token, _] = dcs_api::PLACEHOLDERS;
    let changes = Changes {
        files: additions(input, &nics),
        tokens: &[
            (id_token, &provider_id),
            (ip_token, ip),
            (node_labels::ZONE_TOKEN, &zone),
        ],
        advertised: (nics.len() > 1).then_some(ip),
        labels: input.labels,
    };
    let (user_data, network_data) = match input.format {
        Format::Ignition => (ignition::complete(input.value, &changes)?, Vec::new()),
        Format::CloudConfig => (
            cloud::complete(input.value, &changes)?,
            network::network_data(&nics)?,
        ),
    };
    let layout = if input.format == Format::CloudConfig {
        BootMediaLayout::ConfigDrive
    } else {
        input.layout
    };
    let meta_data = match layout {
        BootMediaLayout::Ignition => Vec::new(),
        BootMediaLayout::ConfigDrive => cloud::meta_data(input.instance, input.hostname)?,
    };
    Ok(BootData {
        layout,
        user_data,
        meta_data,
        network_data,
    })
}

/// A text file in boot data.
struct TextFile {
    path: String,
    text: String,
}

/// Returns the encryption configuration in boot data, if it has one. The text is empty if the guest
/// fetches it.
pub fn encryption_file(format: Format, value: &[u8]) -> Option<Zeroizing<String>> {
    let (has_file, texts) = match format {
        Format::Ignition => (
            ::ignition::parse(value)
                .ok()?
                .file(ENCRYPTION_PATH)
                .is_some(),
            ignition::texts(value),
        ),
        Format::CloudConfig => (cloud::has_file(value, ENCRYPTION_PATH), cloud::texts(value)),
    };
    let text = texts
        .into_iter()
        .rfind(|file| file.path == ENCRYPTION_PATH)
        .map(|file| file.text);
    has_file.then(|| Zeroizing::new(text.unwrap_or_default()))
}

/// Start of each provider ID. The name of the `DCSMachine` follows.
pub const PROVIDER_ID_PREFIX: &str = "dcs://";

/// Returns the provider ID of a machine. The kubelet sets the same ID on the Node.
pub fn provider_id(machine: &str) -> String {
    format!("{PROVIDER_ID_PREFIX}{machine}")
}

/// Returns the IP addresses for the serving certificate of the kubelet.
pub fn kubelet_addresses(network: &NetworkConfig) -> Vec<IpAddr> {
    let addresses = [&network.ip, &network.ipv6];
    let bare = |text: &String| text.split('/').next().and_then(|text| text.parse().ok());
    addresses.into_iter().flatten().filter_map(bare).collect()
}

fn additions(input: &Input<'_>, nics: &[network::Nic]) -> Vec<Addition> {
    let mut files = vec![
        Addition::at("/etc/hostname", format!("{}\n", input.hostname), 0o644),
        Addition::at("/etc/resolv.conf", network::resolv_conf(nics), 0o644),
    ];
    match input.format {
        Format::Ignition => files.extend(network::profiles(nics)),
        Format::CloudConfig => files.push(cloud::keep_instance()),
    }
    files.extend(
        network::script(input.hostname, nics)
            .map(|script| Addition::at(NODE_ADDRESS_PATH, script, 0o755)),
    );
    files.extend(
        disks::script(input.instance, input.disks)
            .map(|script| Addition::at(DISK_SETUP_PATH, script, 0o755)),
    );
    files.extend(disks::volume_slots(input.disks).map(|slots| Addition {
        yields: true,
        ..Addition::at(VOLUME_SLOTS_PATH, format!("{slots}\n"), 0o644)
    }));
    if let Some(kubelet) = input.kubelet {
        let certificate = Addition::at(
            KUBELET_CERTIFICATE_PATH,
            kubelet.certificate.as_bytes(),
            0o644,
        );
        let key = Addition::at(KUBELET_KEY_PATH, kubelet.key.as_bytes(), 0o600);
        files.extend([certificate, key].map(|file| Addition {
            yields: true,
            ..file
        }));
    }
    if let Some(encryption) = input.encryption {
        files.push(Addition::at(ENCRYPTION_PATH, encryption, 0o600));
    }
    // Only control plane machines have one.
    if let Some(balancer) = input.load_balancer {
        files.extend(virtual_address::files(balancer));
        files.extend(shutdown::files());
    }
    files
}
