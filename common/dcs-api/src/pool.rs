//! `DCSIpHostnamePool`: IP addresses and host names for machines, and the disks that survive their
//! VMs.

use ipnet::Ipv6Net;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    Condition,
    machine::{NetworkConfig, Provisioning},
    schema,
};

/// Annotation of a pool with its claims, as JSON.
pub const CLAIMS_ANNOTATION: &str = "infrastructure.cluster.x-k8s.io/dcs-claims";
/// Annotation of a pool with the records of its volumes, as JSON.
pub const DISKS_ANNOTATION: &str = "infrastructure.cluster.x-k8s.io/dcs-disks";

/// `DCSIpHostnamePoolSpec` defines the desired state of a `DCSIpHostnamePool`: the IP addresses and
/// host names that machines can claim, and the disks that survive their VMs.
#[derive(
    CustomResource, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema,
)]
#[kube(
    group = "infrastructure.cluster.x-k8s.io",
    version = "v1beta1",
    kind = "DCSIpHostnamePool",
    doc = "`DCSIpHostnamePool` holds the IP addresses, host names and persistent disks that \
           machines can claim.",
    plural = "dcsiphostnamepools",
    shortname = "dcspool",
    category = "cluster-api",
    namespaced,
    status = "DCSIpHostnamePoolStatus",
    derive = "PartialEq",
    printcolumn = r#"{"name":"Total","type":"integer","jsonPath":".status.total"}"#,
    printcolumn = r#"{"name":"Free","type":"integer","jsonPath":".status.free"}"#,
    printcolumn = r#"{"name":"Disks","type":"integer","jsonPath":".status.disks"}"#,
    printcolumn = r#"{"name":"DiskErrors","type":"integer","jsonPath":".status.diskErrors"}"#,
    printcolumn = r#"{"name":"Age","type":"date","jsonPath":".metadata.creationTimestamp"}"#
)]
#[serde(rename_all = "camelCase")]
pub struct DCSIpHostnamePoolSpec {
    /// pool lists the identities of nodes. Each machine claims a free entry before its VM is
    /// created and releases it after the VM is deleted, so the pool needs at least as many entries
    /// as machines. A machine keeps an entry that is removed until it is deleted. The persistent
    /// disks of a removed entry are deleted with their Cluster, or when the annotation
    /// `infrastructure.cluster.x-k8s.io/delete-volumes` of the pool lists their URNs.
    pub pool: Vec<PoolEntry>,
    /// releaseDelaySeconds is the time for which an entry is not claimed again after its VM was
    /// deleted, because caches in the network may still refer to the old VM. Entries with
    /// persistent disks can always be claimed at once. Defaults to 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::integer_from_0")]
    pub release_delay_seconds: Option<i64>,
}

/// `PoolEntry` is the identity of one node: its IP address, host name, network and persistent
/// disks. Changes of the network apply to VMs that are created afterwards.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PoolEntry {
    /// additionNic lists the NICs that the VM gets after the primary one, in this order. A change
    /// applies to VMs that are created afterwards; running VMs keep their NICs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub addition_nic: Vec<Nic>,
    /// dns lists the IP addresses of the DNS servers, separated by `;`, such as
    /// `10.0.0.2;10.0.0.3`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dns: Option<String>,
    /// dvSwitchName is the name of the distributed virtual switch that has the port group
    /// `portGroupName`. Defaults to the switch of the machine. Without one, the name of the port
    /// group must be unique at the site.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dv_switch_name: Option<String>,
    /// gateway is the IPv4 address of the default gateway. It must be in the subnet of `ip`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gateway: Option<String>,
    /// hostname is the host name of the guest: 1 to 63 lower-case letters, digits and hyphens.
    /// Defaults to the name of the VM.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hostname: Option<String>,
    /// ip is the IPv4 address of the VM's primary NIC and of the node, such as `10.0.0.7`.
    /// Required. It identifies the entry and its persistent disks, so it must be unique in the
    /// pool. The provider does not reserve the address in the network: nothing else may use it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ip: Option<String>,
    /// ipv6 is an additional IPv6 address of the VM's primary NIC, such as `fd00::7` or
    /// `fd00::7/64`. The prefix length defaults to 64.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ipv6: Option<String>,
    /// ipv6Gateway is the IPv6 address of the default gateway: a link-local address, or one in the
    /// subnet of `ipv6`. Without it, the NIC has no IPv6 default route.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ipv6_gateway: Option<String>,
    /// machineName is the name of the VM in DCS: 1 to 63 lower-case letters, digits and hyphens.
    /// Defaults to the name of the `DCSMachine`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub machine_name: Option<String>,
    /// mask is the prefix length of the subnet of `ip`, as a string from `1` to `32`, such as
    /// `"24"`. A dotted mask is not accepted. Required.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mask: Option<String>,
    /// persistentDisk lists disks that survive the VM: when a machine is replaced, they are
    /// attached to the VM of the next machine of the same cluster that claims this entry. Disks can
    /// be added, but not removed from an entry. For rollouts that keep the data, use `maxSurge: 0`,
    /// so that the new machine claims the entry of the old one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub persistent_disk: Vec<PersistentDisk>,
    /// portGroupName is the name of the port group to which the VM's primary NIC is connected; it
    /// requires `dvSwitchName`. It takes precedence over the port group in `vmConfig` of the
    /// `DCSMachine`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub port_group_name: Option<String>,
    /// portGroupUrn is the URN of the port group to which the VM's primary NIC is connected. It
    /// replaces `dvSwitchName` and `portGroupName` and cannot be combined with `portGroupName`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub port_group_urn: Option<String>,
}

impl PoolEntry {
    /// Returns the IP address that identifies the entry.
    pub fn ip(&self) -> &str {
        self.ip.as_deref().unwrap_or_default()
    }

    /// Returns the network configuration that a machine records when it claims the entry.
    pub fn network(&self) -> NetworkConfig {
        NetworkConfig {
            addition_nic: self.addition_nic.clone(),
            dns: self.dns.clone(),
            dv_switch_name: self.dv_switch_name.clone(),
            gateway: self.gateway.clone(),
            hostname: self.hostname.clone(),
            ip: self.ip.clone(),
            ipv6: self.ipv6.clone(),
            ipv6_gateway: self.ipv6_gateway.clone(),
            machine_name: self.machine_name.clone(),
            mask: self.mask.clone(),
            port_group_name: self.port_group_name.clone(),
            port_group_urn: self.port_group_urn.clone(),
        }
    }
}

/// Parses the field `ipv6`, whose prefix length defaults to 64.
pub fn ipv6_subnet(text: &str) -> Option<Ipv6Net> {
    text.parse()
        .ok()
        .or_else(|| Ipv6Net::new(text.parse().ok()?, 64).ok())
}

/// Nic is a NIC of the VM after the primary one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Nic {
    /// dns lists the IP addresses of the DNS servers, separated by `;`, such as
    /// `10.0.0.2;10.0.0.3`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dns: Option<String>,
    /// dvSwitchName is the name of the distributed virtual switch that has the port group
    /// `portGroupName`. Defaults to the switch of the primary NIC. Without one, the name of the
    /// port group must be unique at the site.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dv_switch_name: Option<String>,
    /// gateway is the IPv4 address of a gateway in the subnet of `ip`. Default routes are preferred
    /// in the order of their NICs, starting with the primary NIC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gateway: Option<String>,
    /// ip is the IPv4 address of the NIC. It must be in another subnet than the primary NIC.
    /// Without it, IPv4 is disabled on the NIC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ip: Option<String>,
    /// ipv6 is an additional IPv6 address of the NIC, such as `fd00::7` or `fd00::7/64`. The prefix
    /// length defaults to 64.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ipv6: Option<String>,
    /// ipv6Gateway is the IPv6 address of the default gateway: a link-local address, or one in the
    /// subnet of `ipv6`. Without it, the NIC has no IPv6 default route.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ipv6_gateway: Option<String>,
    /// mask is the prefix length of the subnet of `ip`, as a string from `1` to `32`, such as
    /// `"24"`. A dotted mask is not accepted. Required if `ip` is set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mask: Option<String>,
    /// portGroupName is the name of the port group to which the NIC is connected. Defaults
    /// to the port group of the primary NIC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub port_group_name: Option<String>,
    /// portGroupUrn is the URN of the port group to which the NIC is connected. It takes precedence
    /// over `dvSwitchName` and `portGroupName`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub port_group_urn: Option<String>,
}

/// `PersistentDisk` describes a disk that survives the VM. It is identified by the `ip` of its pool
/// entry and its `slot`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = ("has(self.datastoreClusterName) != has(self.datastoreName)", "exactly one of datastoreClusterName or datastoreName is required")
)]
pub struct PersistentDisk {
    /// datastoreClusterName is the name of a datastore cluster. The volume is created on the member
    /// with the most free space. Exactly one of `datastoreClusterName` and `datastoreName` is
    /// required. An existing volume is not moved by a change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub datastore_cluster_name: Option<String>,
    /// datastoreName is the name of the datastore on which the volume is created. Exactly one of
    /// `datastoreName` and `datastoreClusterName` is required. An existing volume is not moved by a
    /// change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub datastore_name: Option<String>,
    /// format is the file system to create on an empty disk, such as `xfs` or `ext4`. An existing
    /// file system is always kept. Defaults to `ext4` if `path` is set; without `format` and
    /// `path`, the disk is attached as a raw block device, for example for Ceph. Cannot be changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub format: Option<String>,
    /// isThin selects thin provisioning (true) or thick provisioning (false) when the volume is
    /// created; existing volumes are not converted. Without it, volumes are thick, except on
    /// storage that supports only thin ones. Cannot be combined with `provisioning`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub is_thin: Option<bool>,
    /// mountOptions lists the options with which the disk is mounted at `path`, one option per
    /// item, such as `noatime`. Defaults to `defaults`. A change applies to VMs that are created
    /// afterwards.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub mount_options: Vec<String>,
    /// options lists arguments for the mkfs command that creates the file system, one argument per
    /// item, such as `-m` and `1`. Cannot be changed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub options: Vec<String>,
    /// path is the absolute path at which the disk is mounted in the guest, such as `/var/cpaas`.
    /// Without it, the disk is attached but not mounted. A change applies to VMs that are created
    /// afterwards.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^/.+"))]
    pub path: Option<String>,
    /// pciType is the bus to which the disk is attached: `VIRTIO`, `SCSI` or `IDE`. Defaults to
    /// `VIRTIO`, or to the default of a site that does not support it. Cannot be changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pci_type: Option<String>,
    /// provisioning selects how the space of the volume is allocated. Cannot be combined with
    /// `isThin`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub provisioning: Option<Provisioning>,
    /// quantityGB is the size of the disk in GB, at least 1. A higher value expands the volume
    /// while it is attached to a VM, and its file system. A volume cannot shrink.
    #[serde(rename = "quantityGB")]
    #[schemars(schema_with = "schema::integer_from_1")]
    pub quantity_gb: i64,
    /// slot is the number of the disk in its pool entry, from 0 to 23. It must be unique in the
    /// entry and cannot be changed. Disks are attached in the order of their slots, after the
    /// system disk and the data disks in `vmConfig` of the `DCSMachine`. On the `VIRTIO` bus, the
    /// slot plus the number of those data disks must not exceed 23.
    #[schemars(schema_with = "schema::integer_from_0")]
    pub slot: i64,
}

impl PersistentDisk {
    /// Returns the size in GiB.
    pub fn size_gib(&self) -> u64 {
        u64::try_from(self.quantity_gb).unwrap_or_default()
    }
}

/// `DCSIpHostnamePoolStatus` defines the observed state of a `DCSIpHostnamePool`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DCSIpHostnamePoolStatus {
    /// allocations lists all entries of the pool and the machines that hold them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["ip"]))]
    pub allocations: Vec<Allocation>,
    /// conditions lists the observed conditions of the `DCSIpHostnamePool`. `Ready` summarizes
    /// them; `PersistentDisksReady` reports whether all persistent disks are available or attached,
    /// and `Paused` whether reconciliation is paused.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
    /// diskErrors is the number of persistent disks in phase `Error`. `persistentDiskStatus` has
    /// the cause of each.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::integer")]
    pub disk_errors: Option<i64>,
    /// disks is the number of persistent disks that the entries of the pool declare.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::integer")]
    pub disks: Option<i64>,
    /// free is the number of entries that machines can claim.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::integer")]
    pub free: Option<i64>,
    /// observedGeneration is the generation for which this status was computed, or -1 before the
    /// first time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// persistentDiskStatus lists the observed state of each persistent disk.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub persistent_disk_status: Vec<PersistentDiskStatus>,
    /// total is the number of entries in the pool.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::integer")]
    pub total: Option<i64>,
}

/// `AllocationState` reports whether a pool entry is in use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum AllocationState {
    /// A machine can claim the entry.
    Free,
    /// A machine holds the entry.
    Claimed,
    /// The machine was deleted, but the entry cannot be claimed yet.
    Retained,
}

/// Allocation reports the machine that holds a pool entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Allocation {
    /// ip is the IP address that identifies the pool entry.
    pub ip: String,
    /// machineName is the name of the `DCSMachine` that holds the entry or, in state `Retained`,
    /// held it. It is empty for free entries.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub machine_name: Option<String>,
    /// releaseTime is the time at which a retained entry becomes free, after `releaseDelaySeconds`
    /// of the pool. It is empty if the VM may still use the IP address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::date_time")]
    pub release_time: Option<Time>,
    /// state is `Free`, `Claimed` by a machine, or `Retained`: the machine was deleted, but the
    /// entry becomes free only at `releaseTime` or, without one, its VM may still use the IP
    /// address. To free a retained entry, delete the VM, then add the annotation
    /// `infrastructure.cluster.x-k8s.io/release-entries` with the URN of the VM or the IP address
    /// to the pool.
    pub state: AllocationState,
}

/// phase is the current phase of the disk: `Creating`, `Available` (not attached to a VM),
/// `Attaching`, `Attached`, `Detaching`, `Deleting` or `Error`. `lastError` has the cause of an
/// error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum DiskPhase {
    /// The volume is being created.
    Creating,
    /// The volume exists and is not attached to a VM.
    Available,
    /// The volume is being attached to a VM.
    Attaching,
    /// The volume is attached to a VM.
    Attached,
    /// The volume is being detached from its VM.
    Detaching,
    /// The volume is being deleted.
    Deleting,
    /// The disk differs from its spec or an operation failed; `lastError` has the cause.
    Error,
}

/// `PersistentDiskStatus` defines the observed state of a persistent disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PersistentDiskStatus {
    /// attachedVmUrn is the URN of the VM to which the disk is attached or is being attached.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub attached_vm_urn: Option<String>,
    /// datastoreUrn is the URN of the datastore that holds the volume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub datastore_urn: Option<String>,
    /// ip is the IP address that identifies the pool entry of the disk.
    pub ip: String,
    /// lastError describes the failure and its cure while `phase` is `Error`. In other phases it
    /// describes the cause of a delay, or is empty.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_error: Option<String>,
    /// lastTransitionTime is the time at which `phase` last changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::date_time")]
    pub last_transition_time: Option<Time>,
    /// name is the name of the volume in DCS: the name of the pool and a hash of `ip` and `slot`,
    /// such as `workers-48fbf301`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// ownerMachineName is the name of the Machine that uses the disk or used it last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner_machine_name: Option<String>,
    /// ownerMachineUID is the UID of the Machine that uses the disk or used it last. It is kept
    /// after the Machine is deleted, until another one claims the disk.
    #[serde(
        default,
        rename = "ownerMachineUID",
        skip_serializing_if = "Option::is_none"
    )]
    pub owner_machine_uid: Option<String>,
    /// path is the path at which the disk is mounted in the guest. It is empty if the disk is not
    /// mounted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// phase is the current phase of the disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub phase: Option<DiskPhase>,
    /// slot is the number of the disk in its pool entry.
    #[schemars(schema_with = "schema::integer")]
    pub slot: i64,
    /// volumeUrn is the URN of the volume in DCS. It is empty until the volume exists.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volume_urn: Option<String>,
}
