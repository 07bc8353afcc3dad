//! `DCSMachine`: a VM at a site.

use std::{collections::BTreeMap, fmt, time::Duration};

use kube::CustomResource;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Condition, FailureDomain, GROUP, Initialization, pool::Nic, schema};

/// `DCSMachineSpec` defines the desired state of a `DCSMachine`: one VM on a DCS site. Only
/// `providerID` and `vmUrn` are set after creation. `stopTimeoutSeconds` can be changed; to change
/// anything else, change the template and roll out new machines.
#[derive(
    CustomResource, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema,
)]
#[kube(
    group = "infrastructure.cluster.x-k8s.io",
    version = "v1beta1",
    kind = "DCSMachine",
    doc = "`DCSMachine` is a VM on a DCS site that becomes a node of a Cluster.",
    plural = "dcsmachines",
    shortname = "dcsm",
    category = "cluster-api",
    namespaced,
    status = "DCSMachineStatus",
    derive = "PartialEq",
    printcolumn = r#"{"name":"Cluster","type":"string","jsonPath":".metadata.labels.cluster\\.x-k8s\\.io/cluster-name"}"#,
    printcolumn = r#"{"name":"Machine","type":"string","jsonPath":".metadata.ownerReferences[?(@.kind==\"Machine\")].name"}"#,
    printcolumn = r#"{"name":"Ready","type":"boolean","jsonPath":".status.ready"}"#,
    printcolumn = r#"{"name":"ProviderID","type":"string","jsonPath":".spec.providerID"}"#,
    printcolumn = r#"{"name":"IP","type":"string","jsonPath":".status.networkConfig.ip"}"#,
    printcolumn = r#"{"name":"VM URN","type":"string","priority":1,"jsonPath":".spec.vmUrn"}"#,
    printcolumn = r#"{"name":"Age","type":"date","jsonPath":".metadata.creationTimestamp"}"#
)]
#[serde(rename_all = "camelCase")]
pub struct DCSMachineSpec {
    /// bootMediaLayout selects where the guest finds boot data in the format `ignition`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub boot_media_layout: Option<BootMediaLayout>,
    /// ipHostPoolRef names the `DCSIpHostnamePool`, in the namespace of this object, from which the
    /// machine claims its IP address, host name and persistent disks. The machine waits while all
    /// entries of the pool are claimed. With `apiGroup` and `kind`, it names a pool of an IPAM
    /// provider of Cluster API instead.
    pub ip_host_pool_ref: PoolReference,
    /// location selects the VM folder (`type: folder`) or, if `resource` is not set, the compute
    /// cluster (`type: cluster`) in which the VM is created. If no field selects a compute cluster,
    /// the VM is created in that of the VM template.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub location: Option<Location>,
    /// providerID identifies the machine to Kubernetes: `dcs://` and the name of the `DCSMachine`.
    /// The provider sets it once the VM is provisioned; leave it empty.
    #[serde(
        default,
        rename = "providerID",
        skip_serializing_if = "Option::is_none"
    )]
    pub provider_id: Option<String>,
    /// resource selects the compute cluster in which the VM runs (`type: cluster`). It takes
    /// precedence over `location`, which can then select a VM folder. `failureDomain` of the
    /// Machine takes precedence over both.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resource: Option<Location>,
    /// stopTimeoutSeconds is the time that the guest has to shut down when the machine is deleted,
    /// or when a `DCSRemediation` requests a restart. Afterwards, the VM is powered off. With 0, it
    /// is powered off at once. Default: the flag `--vm-stop-timeout` of the provider, which is 300
    /// unless it is set. It can be changed at any time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::integer_from_0")]
    pub stop_timeout_seconds: Option<u64>,
    /// vmConfig sets the CPUs, memory, disks and network of the VM. Required.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vm_config: Option<VmConfig>,
    /// vmTemplateName is the exact name of the VM template on the DCS site from which the VM is
    /// cloned. It determines the operating system and the Kubernetes version of the machine.
    pub vm_template_name: String,
    /// vmUrn is the URN of the VM in DCS, such as `urn:sites:5A1C0D3E:vms:i-000004A7`. The provider
    /// sets it when the VM is created; leave it empty.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vm_urn: Option<String>,
}

impl DCSMachine {
    /// Returns whether nothing was done for this machine, and nothing deletes it. A Machine that is
    /// deleted before it has adopted its `DCSMachine` leaves such an object.
    pub fn is_stray(&self) -> bool {
        let metadata = &self.metadata;
        self.spec.vm_urn.is_none()
            && metadata.finalizers.as_ref().is_none_or(Vec::is_empty)
            && metadata.owner_references.as_ref().is_none_or(Vec::is_empty)
    }

    /// Returns whether the creation of its VM was completed. This remains true during the deletion.
    pub fn was_provisioned(&self) -> bool {
        self.spec.provider_id.is_some()
    }
}

impl DCSMachineSpec {
    /// Returns the time that the guest has to shut down.
    pub fn stop_timeout(&self, default: Duration) -> Duration {
        self.stop_timeout_seconds
            .map_or(default, Duration::from_secs)
    }
}

/// bootMediaLayout selects where the guest finds boot data in the format `ignition`. `Ignition`,
/// the default, is a CD with the label `ignition` and the file `ignition/config.ign`. `ConfigDrive`
/// is a CD with the label `config-2` and the file `openstack/latest/user_data`, which Ignition
/// reads on its platform `openstack`. Boot data for cloud-init is always on a config drive.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum BootMediaLayout {
    /// The label `ignition`, and the file `ignition/config.ign`.
    #[default]
    Ignition,
    /// The label `config-2`, and the file `openstack/latest/user_data`.
    ConfigDrive,
}

/// Kind of the pools that this provider manages.
const POOL_KIND: &str = "DCSIpHostnamePool";

/// `PoolReference` refers to a pool of IP addresses in the same namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-map-type" = "atomic"))]
pub struct PoolReference {
    /// apiGroup is the API group of the pool, such as `ipam.cluster.x-k8s.io`. It is required with
    /// a `kind` of an IPAM provider.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub api_group: Option<String>,
    /// kind is the kind of the pool. Defaults to `DCSIpHostnamePool`. With another kind, such as
    /// `InClusterIPPool`, the machine gets its IPv4 address through an `IPAddressClaim`. Its host
    /// name and VM have the name of the `DCSMachine`, and it has no persistent disks. Set the DNS
    /// servers and the port group in `vmConfig`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    /// name is the name of the pool, which must be in the same namespace. It must not be empty.
    #[serde(default)]
    pub name: String,
}

impl PoolReference {
    /// Returns the kind of the pool.
    pub fn kind(&self) -> &str {
        self.kind
            .as_deref()
            .filter(|kind| !kind.is_empty())
            .unwrap_or(POOL_KIND)
    }

    /// Returns the API group of the pool.
    pub fn group(&self) -> &str {
        self.api_group
            .as_deref()
            .filter(|group| !group.is_empty())
            .unwrap_or(GROUP)
    }

    /// Returns the name of the `DCSIpHostnamePool`, or `None` for a pool of an IPAM provider.
    pub fn own_pool(&self) -> Option<&str> {
        ((self.kind(), self.group()) == (POOL_KIND, GROUP)).then_some(self.name.as_str())
    }
}

/// Writes the kind and name of the pool, for messages.
impl fmt::Display for PoolReference {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} {}", self.kind(), self.name)
    }
}

/// Location refers to a VM folder or a compute cluster of the DCS site by name or URN.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Location {
    /// name is the exact name of the folder or compute cluster. Required unless `urn` is set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// type is the kind of object that is referred to: `folder` for a VM folder, `cluster` for a
    /// compute cluster.
    #[serde(rename = "type")]
    pub type_: String,
    /// urn is the URN of the folder or compute cluster, such as `urn:sites:5A1C0D3E:clusters:117`.
    /// It takes precedence over `name`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub urn: Option<String>,
}

/// `VmConfig` sets the CPUs, memory, disks and network of a VM.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct VmConfig {
    /// cdRomDatastoreClusterName is the name of a datastore cluster. The ISO image with the
    /// machine's bootstrap data is uploaded to the member with the most free space. Cannot be
    /// combined with `cdRomDatastoreName`. Without either, the datastore of the system disk is
    /// used.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cd_rom_datastore_cluster_name: Option<String>,
    /// cdRomDatastoreName is the name of the datastore to which the ISO image with the machine's
    /// bootstrap data is uploaded. The datastore must accept files. Cannot be combined with
    /// `cdRomDatastoreClusterName`. Without either, the datastore of the system disk is used.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cd_rom_datastore_name: Option<String>,
    /// dcsMachineCpuSpec sets the number of virtual CPUs of the VM in `quantity`, at least 1.
    pub dcs_machine_cpu_spec: Quantity,
    /// dcsMachineDiskSpec lists the disks that are created and deleted with the VM. Exactly one of
    /// them must have `systemVolume: true`. `/var/lib/kubelet`, `/var/lib/containerd` and, on
    /// control plane machines, `/var/lib/etcd` should be on separate disks; paths without a disk
    /// are on the system disk. With an empty list, the VM has only the system disk of its VM
    /// template. Disks that must survive the VM belong in `persistentDisk` of the pool.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub dcs_machine_disk_spec: Vec<DiskSpec>,
    /// dcsMachineMemorySpec sets the memory of the VM in MB in `quantity`, such as 16384 for 16 GB.
    pub dcs_machine_memory_spec: Quantity,
    /// dns lists the IP addresses of the DNS servers, separated by `;`, such as
    /// `10.0.0.2;10.0.0.3`. It applies to addresses of an IPAM provider; entries of a
    /// `DCSIpHostnamePool` have their own `dns`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dns: Option<String>,
    /// dvSwitchName is the name of the distributed virtual switch that has the port group
    /// `portGroupName`. Without it, the name of the port group must be unique at the site.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dv_switch_name: Option<String>,
    /// portGroupName is the name of the port group to which the VM's primary NIC is connected; it
    /// requires `dvSwitchName`. A port group in the claimed pool entry takes precedence. Without
    /// any, the NIC is connected as in the VM template.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub port_group_name: Option<String>,
    /// portGroupUrn is the URN of the port group to which the VM's primary NIC is connected. It
    /// replaces `dvSwitchName` and `portGroupName` and cannot be combined with `portGroupName`. A
    /// port group in the claimed pool entry takes precedence.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub port_group_urn: Option<String>,
}

/// Quantity is an amount of a resource of the VM.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Quantity {
    /// quantity is the number of virtual CPUs in `dcsMachineCpuSpec`, and the memory in MB in
    /// `dcsMachineMemorySpec`. At least 1.
    #[schemars(schema_with = "schema::integer")]
    pub quantity: i64,
}

/// `DiskSpec` describes a disk that is created and deleted with the VM.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DiskSpec {
    /// datastoreClusterName is the name of a datastore cluster. The disk is created on the member
    /// with the most free space. One of `datastoreClusterName`, `datastoreName` and `datastoreUrn`
    /// is required; the first two cannot be combined.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub datastore_cluster_name: Option<String>,
    /// datastoreName is the name of the datastore on which the disk is created. One of
    /// `datastoreClusterName`, `datastoreName` and `datastoreUrn` is required; the first two cannot
    /// be combined.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub datastore_name: Option<String>,
    /// datastoreUrn is the URN of the datastore on which the disk is created. It takes precedence
    /// over `datastoreName` and `datastoreClusterName`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub datastore_urn: Option<String>,
    /// format is the file system to create on the disk, such as `xfs` or `ext4`. An existing file
    /// system is kept unless `wipeFilesystem` is true. Defaults to `ext4` if `path` is set; without
    /// `format` and `path`, the disk is attached but not formatted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub format: Option<String>,
    /// mountOptions lists the options with which the disk is mounted at `path`, one option per
    /// item, such as `noatime`. Defaults to `defaults`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub mount_options: Vec<String>,
    /// options lists arguments for the mkfs command that creates the file system, one argument per
    /// item, such as `-m` and `1`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub options: Vec<String>,
    /// path is the absolute path at which the disk is mounted in the guest, such as
    /// `/var/lib/etcd`. It must be unique in the machine and empty for the system disk. Without it,
    /// the disk is attached but not mounted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// provisioning selects how the space of the disk is allocated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub provisioning: Option<Provisioning>,
    /// quantity is the size of the disk in GB, at least 1. For the system disk, 0 means the size of
    /// the VM template's system disk; other values must not be smaller than that.
    #[schemars(schema_with = "schema::integer")]
    pub quantity: i64,
    /// systemVolume marks the system disk, which is cloned from the VM template. Exactly one disk
    /// must have it. Defaults to false.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub system_volume: Option<bool>,
    /// wipeFilesystem erases an existing file system on the disk at the first boot of a new VM, but
    /// not at later boots. Use it for disks that must start empty, such as that of etcd. It applies
    /// to disks with `path` or `format`. Defaults to false: an existing file system is kept.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wipe_filesystem: Option<bool>,
}

/// provisioning selects how the space of a new disk is allocated. `Thick` allocates and zeroes it
/// when the disk is created, `LazyZeroed` zeroes it only when the guest first writes to it, and
/// `Thin` also allocates it only then. Defaults to `Thick`, or to `Thin` on storage that supports
/// only thin disks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Provisioning {
    /// Space is allocated when the guest writes to it.
    Thin,
    /// All space is allocated and zeroed when the disk is created.
    Thick,
    /// All space is allocated when the disk is created, and zeroed when the guest first writes to
    /// it.
    LazyZeroed,
}

/// `DCSMachineStatus` defines the observed state of a `DCSMachine`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DCSMachineStatus {
    /// additionalNic lists the NICs of the VM after the primary one, copied from `additionNic` of
    /// the claimed pool entry.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub additional_nic: Vec<Nic>,
    /// addresses lists the IP addresses and the host name of the node. It is empty until the VM is
    /// provisioned.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<Address>,
    /// cdRomDatastoreUrn is the URN of the datastore to which the ISO image with the machine's
    /// bootstrap data was uploaded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cd_rom_datastore_urn: Option<String>,
    /// cdRomDetached is true once the ISO image with the machine's bootstrap data has been detached
    /// from the VM, which happens after the node has joined the cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cd_rom_detached: Option<bool>,
    /// cdRomFile is the path of the uploaded ISO image with the machine's bootstrap data. It is
    /// empty until the upload has succeeded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cd_rom_file: Option<String>,
    /// cdRomFileDeleted is true once the ISO image with the machine's bootstrap data has been
    /// deleted from its datastore.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cd_rom_file_deleted: Option<bool>,
    /// conditions lists the observed conditions of the `DCSMachine`. `Ready` summarizes them: while
    /// it is False, its reason and message name the step that the machine waits for or that failed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
    /// failureDomain is the compute cluster in which the VM was created because `failureDomain` of
    /// its Machine names it. It is empty if the Machine names none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure_domain: Option<String>,
    /// failureDomains is reserved and always empty. See `failureDomain`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure_domains: Option<BTreeMap<String, FailureDomain>>,
    /// heldUpBy is the part of the site whose failure keeps the machine from working, from being
    /// created or from being deleted. It is empty if there is none. The site is only asked while
    /// the machine has a problem.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub held_up_by: Option<HeldUpBy>,
    /// initialization reports whether the VM has been provisioned, as Cluster API's v1beta2
    /// contract defines it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub initialization: Option<Initialization>,
    /// networkConfig is a copy of the pool entry that the machine has claimed, without its
    /// persistent disks, or the address that an IPAM provider has assigned. It is empty until then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub network_config: Option<NetworkConfig>,
    /// observedGeneration is the generation for which this status was computed, or -1 before the
    /// first time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// ready is true once the VM has been provisioned. It then remains true; later failures are
    /// reported in `conditions`. Cluster API's v1beta1 contract reads this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ready: Option<bool>,
}

/// `HeldUpBy` names a part of the site that a machine needs and cannot use.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HeldUpBy {
    /// kind is the kind of the part.
    pub kind: SitePart,
    /// message describes the state of the part.
    pub message: String,
    /// name is the name of the part in DCS. It is empty for the manager.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
}

/// `SitePart` is the kind of a part of a site.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum SitePart {
    /// The host of the VM has failed.
    Host,
    /// No host of the compute cluster can start the VM.
    ComputeCluster,
    /// A datastore has failed, or takes no new disks.
    Datastore,
    /// The manager of the site does not answer.
    Manager,
}

/// `AddressType` is the type of a node address, as Cluster API defines it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum AddressType {
    /// The host name of the node.
    Hostname,
    /// An IP address that is reachable from outside the cluster.
    ExternalIP,
    /// An IP address that is reachable inside the cluster.
    InternalIP,
    /// A DNS name that resolves outside the cluster.
    ExternalDNS,
    /// A DNS name that resolves inside the cluster.
    InternalDNS,
}

/// Address is an IP address or name of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Address {
    /// address is the IP address or host name, from 1 to 256 characters.
    #[schemars(length(min = 1, max = 256))]
    pub address: String,
    /// type is the type of the address. The provider reports `InternalIP` and `Hostname`.
    #[serde(rename = "type")]
    pub type_: AddressType,
}

/// `NetworkConfig` is a copy of the pool entry that a machine has claimed, without its persistent
/// disks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NetworkConfig {
    /// additionNic lists the NICs of the VM after the primary one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub addition_nic: Vec<Nic>,
    /// dns lists the IP addresses of the DNS servers, separated by `;`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dns: Option<String>,
    /// dvSwitchName is the name of the distributed virtual switch of the primary NIC's port group.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dv_switch_name: Option<String>,
    /// gateway is the IPv4 address of the default gateway.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gateway: Option<String>,
    /// hostname is the host name of the guest. If empty, the guest has the name of the VM.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hostname: Option<String>,
    /// ip is the IPv4 address of the primary NIC and of the node. It identifies the entry in the
    /// pool.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ip: Option<String>,
    /// ipv6 is the IPv6 address of the primary NIC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ipv6: Option<String>,
    /// ipv6Gateway is the IPv6 address of the default gateway.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ipv6_gateway: Option<String>,
    /// machineName is the name of the VM in DCS. If empty, the VM has the name of the `DCSMachine`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub machine_name: Option<String>,
    /// mask is the prefix length of the subnet of `ip`, such as `24`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mask: Option<String>,
    /// portGroupName is the name of the port group to which the pool entry connects the primary
    /// NIC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub port_group_name: Option<String>,
    /// portGroupUrn is the URN of the port group to which the pool entry connects the primary NIC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub port_group_urn: Option<String>,
}

impl NetworkConfig {
    /// Returns what a guest configures. Other implementations of this API record empty texts for
    /// missing values.
    pub fn settings(&self) -> Vec<&str> {
        let additional = self
            .addition_nic
            .iter()
            .flat_map(|nic| [&nic.ip, &nic.mask, &nic.gateway, &nic.ipv6]);
        let primary = [
            &self.mask,
            &self.gateway,
            &self.dns,
            &self.ipv6,
            &self.ipv6_gateway,
        ];
        primary
            .into_iter()
            .chain(additional)
            .map(|value| value.as_deref().unwrap_or_default())
            .collect()
    }
}
