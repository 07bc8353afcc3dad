//! VRM documents, limited to the fields that the adapter uses. All fields are optional, as releases
//! differ. Null values are removed before a document is decoded.

use std::collections::HashMap;

use serde::Deserialize;
use serde_json::Value;

/// Response to a call that started a task.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TaskResponse {
    /// URN of the object that the task creates or changes.
    pub urn: Option<String>,
    /// Path of the task.
    pub task_uri: Option<String>,
    /// URN of the task. Some calls return it instead of the path.
    pub task_urn: Option<String>,
}

/// A task.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[allow(missing_docs)]
pub struct Task {
    pub uri: String,
    pub entity_urn: Option<String>,
    pub entity_name: Option<String>,
    pub status: String,
    pub progress: Option<f64>,
    pub reason: Option<Value>,
    pub reason_des: Option<String>,
}

/// Response to a request for several tasks.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
#[allow(missing_docs)]
pub struct Tasks {
    pub tasks: Vec<Task>,
}

/// Common fields of sites, compute clusters, folders, switches and port groups.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[allow(missing_docs)]
pub struct NamedObject {
    pub urn: String,
    pub uri: String,
    pub name: String,
    pub status: Option<String>,
}

/// A port group.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[allow(missing_docs)]
pub struct PortGroup {
    pub urn: String,
    pub name: String,
    /// Whether a NIC may use only the IP address that is bound to its MAC address.
    pub is_ip_mac_bind: Value,
}

/// A physical host.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[allow(missing_docs)]
pub struct Host {
    pub urn: String,
    pub name: String,
    pub ip: String,
    pub status: String,
    pub is_maintaining: bool,
    pub cluster_urn: String,
    pub cluster_name: String,
    pub cpu_total_cores: Value,
    #[serde(rename = "memQuantityMB")]
    pub mem_quantity_mb: Value,
}

/// Lists without paging. Each response contains one of them.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[allow(missing_docs)]
pub struct UnpagedLists {
    pub sites: Vec<NamedObject>,
    pub clusters: Vec<NamedObject>,
    pub dv_switchs: Vec<NamedObject>,
}

/// A datastore.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[allow(missing_docs)]
pub struct Datastore {
    pub urn: String,
    pub uri: String,
    pub name: String,
    pub status: String,
    #[serde(rename = "freeSizeGB")]
    pub free_size_gb: Option<f64>,
    #[serde(rename = "actualFreeSizeGB")]
    pub actual_free_size_gb: Option<f64>,
    #[serde(rename = "actualCapacityGB")]
    pub actual_capacity_gb: Option<f64>,
    #[serde(rename = "capacityGB")]
    pub capacity_gb: Option<f64>,
    pub datastore_cluster_name: Option<String>,
    pub storage_type: Option<String>,
    /// Generation of the storage, such as `V6`.
    pub version: Value,
    /// Whether the datastore supports thin disks.
    pub is_thin: Option<bool>,
    /// Whether the datastore refused a disk because it was not thin. Not part of the document.
    #[serde(skip)]
    pub refused_thick: bool,
}

impl Datastore {
    /// Returns the type of storage in lower case. A site with release 8.9 reported eVol as
    /// `advanceSan` of the version `V6`.
    pub fn storage(&self) -> String {
        let reported = self
            .storage_type
            .as_deref()
            .unwrap_or_default()
            .to_ascii_lowercase();
        if reported == "advancesan" && self.version == "V6" {
            "evol".to_owned()
        } else {
            reported
        }
    }

    /// Whether the datastore is known to support only thin disks.
    pub fn is_thin_only(&self) -> bool {
        (self.storage() == "evol" || self.refused_thick) && self.is_thin != Some(false)
    }

    /// Free space in GiB.
    pub fn free(&self) -> f64 {
        self.actual_free_size_gb
            .or(self.free_size_gb)
            .unwrap_or(0.0)
    }

    /// Used space in percent, if the site reports the capacity.
    pub fn used_percent(&self) -> Option<f64> {
        let capacity = self
            .actual_capacity_gb
            .or(self.capacity_gb)
            .filter(|capacity| *capacity > 0.0)?;
        Some(100.0 - self.free() / capacity * 100.0)
    }
}

/// A virtual machine.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[allow(missing_docs)]
pub struct Vm {
    pub urn: String,
    pub uri: String,
    pub uuid: Option<String>,
    pub name: String,
    pub arch: Option<String>,
    pub description: Option<String>,
    pub group: Option<String>,
    pub status: String,
    pub cluster_urn: Option<String>,
    pub host_urn: Option<String>,
    pub host_name: Option<String>,
    pub pv_driver_status: Option<String>,
    pub cd_rom_status: Option<String>,
    pub is_template: Option<bool>,
    pub os_options: Option<OsOptions>,
    pub params: Option<VmParams>,
    pub vm_config: VmConfig,
}

impl Vm {
    /// Whether the guest tools run, without which the site cannot shut the VM down.
    pub fn are_tools_running(&self) -> bool {
        self.pv_driver_status.as_deref() == Some("running")
    }
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[allow(missing_docs)]
pub struct VmParams {
    pub parent_obj_urn: Option<String>,
}

/// Response to moving VMs into a folder.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct MoveResponse {
    /// URN of the task. Not all releases use one.
    pub task_urn: Option<String>,
    /// VMs that were moved.
    #[serde(rename = "moveVmsSucceededList")]
    pub succeeded: Option<Vec<MovedVm>>,
    /// VMs that were not moved. VRM spells the field this way.
    #[serde(rename = "moveVmsFaileddList")]
    pub failed: Option<Vec<MovedVm>>,
}

/// Result for one VM of a move.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[allow(missing_docs)]
pub struct MovedVm {
    pub vm_id: Option<String>,
    pub error_code: Option<Value>,
    pub error_des: Option<String>,
}

/// Whether a flag is set that some releases send as text.
pub fn is_true(value: &Value) -> bool {
    *value == true || *value == "true"
}

/// Converts a value that some releases send as text and others as number.
pub fn number(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Number(number) => number.to_string(),
        _ => String::new(),
    }
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[allow(missing_docs)]
pub struct OsOptions {
    pub os_type: Option<String>,
    pub os_version: Value,
    #[serde(rename = "guestOSName")]
    pub guest_os_name: String,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
#[allow(missing_docs)]
pub struct VmConfig {
    pub cpu: Cpu,
    pub memory: Memory,
    pub disks: Option<Vec<Disk>>,
    pub nics: Option<Vec<Nic>>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
#[allow(missing_docs)]
pub struct Cpu {
    pub quantity: u32,
    #[serde(rename = "coresPerSocket")]
    pub cores_per_socket: Value,
    /// In MHz, for all CPUs together.
    pub reservation: Value,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
#[allow(missing_docs)]
pub struct Memory {
    #[serde(rename = "quantityMB")]
    pub quantity_mb: u64,
    /// In MB.
    pub reservation: Value,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[allow(missing_docs)]
pub struct Disk {
    pub sequence_num: u32,
    pub volume_urn: Option<String>,
    pub volume_uuid: Option<String>,
    pub disk_name: Option<String>,
    #[serde(rename = "quantityGB")]
    pub quantity_gb: u64,
    pub datastore_urn: Option<String>,
    pub indep_disk: Option<bool>,
    pub persistent_disk: Option<bool>,
    pub pci_type: Option<String>,
    /// Whether the VM boots from the disk. Not all releases report it.
    pub system_volume: Value,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[allow(missing_docs)]
pub struct Nic {
    pub name: String,
    pub sequence_num: Option<u32>,
    pub port_group_urn: Option<String>,
    pub mac: Option<String>,
    pub ip: Option<String>,
    pub ip_list: Option<String>,
    pub ips6: Option<Vec<String>>,
}

/// A volume.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[allow(missing_docs)]
pub struct Volume {
    pub urn: String,
    pub uuid: String,
    pub uri: String,
    pub name: String,
    #[serde(rename = "quantityGB")]
    pub quantity_gb: u64,
    pub status: String,
    pub datastore_urn: Option<String>,
    pub datastore_name: Option<String>,
    pub indep_disk: Option<bool>,
    pub persistent_disk: Option<bool>,
    /// 3 if the volume is bound to a VM, 2 if not. Only set in lists.
    pub bind_to_vm: Option<Value>,
    /// Custom properties. Older releases do not support them.
    pub custom_properties: Option<HashMap<String, Value>>,
}

/// Removes all null values from a document. Releases send null for absent values of any field.
pub fn without_nulls(value: Value) -> Value {
    match value {
        Value::Object(fields) => fields
            .into_iter()
            .filter(|(_, value)| !value.is_null())
            .map(|(key, value)| (key, without_nulls(value)))
            .collect(),
        Value::Array(items) => items
            .into_iter()
            .filter(|item| !item.is_null())
            .map(without_nulls)
            .collect(),
        other => other,
    }
}
