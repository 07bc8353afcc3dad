//! Compares specs and requests with the limits of a `DCSClusterIdentity`.
//!
//! References are compared as text, so that the webhooks need no site. They check what a spec
//! names. The controllers check the request to the site, which also has what a machine inherits
//! from its pool entry and its Machine.

use cluster_api::FieldError;
use kube::ResourceExt;

use crate::{
    DCSClusterIdentity, DCSMachineSpec,
    class::Group,
    identity::{Amounts, Limits, TotalLimits},
    pool::{PersistentDisk, PoolEntry},
    volumes::Storage,
};

/// Collects the violations of an identity's limits.
pub struct LimitCheck<'a> {
    identity: String,
    limits: &'a Limits,
    violations: Vec<FieldError>,
}

fn text(value: Option<&String>) -> &str {
    value.map_or("", String::as_str)
}

impl<'a> LimitCheck<'a> {
    /// Returns `None` for an identity without limits.
    pub fn new(identity: &'a DCSClusterIdentity) -> Option<Self> {
        Some(Self {
            identity: identity.name_any(),
            limits: identity.spec.limits.as_ref()?,
            violations: Vec::new(),
        })
    }

    /// Returns the violations that were found since the last call.
    pub fn take(&mut self) -> Vec<FieldError> {
        std::mem::take(&mut self.violations)
    }

    /// Like [`LimitCheck::take`], as the message of a condition.
    pub fn take_result(&mut self) -> Result<(), String> {
        let messages: Vec<_> = self.take().iter().map(ToString::to_string).collect();
        if messages.is_empty() {
            Ok(())
        } else {
            Err(messages.join(". "))
        }
    }

    /// Checks what the spec of a machine names, and its size. `path` is the field of the spec.
    pub fn machine(&mut self, path: &str, spec: &DCSMachineSpec) {
        self.vm_template(&format!("{path}.vmTemplateName"), &spec.vm_template_name);
        for (field, place) in [("resource", &spec.resource), ("location", &spec.location)] {
            let Some(place) = place else { continue };
            let (key, reference) = match text(place.urn.as_ref()) {
                "" => ("name", text(place.name.as_ref())),
                urn => ("urn", urn),
            };
            let field = format!("{path}.{field}.{key}");
            if place.type_ == "folder" {
                self.folder(&field, reference);
            } else {
                self.compute_cluster(&field, reference);
            }
        }
        if ![&spec.resource, &spec.location]
            .into_iter()
            .flatten()
            .any(|place| place.type_ == "folder")
        {
            self.folder(&format!("{path}.location"), "");
        }
        self.size(path, spec, 0);
        let Some(config) = &spec.vm_config else {
            return;
        };
        let path = format!("{path}.vmConfig");
        self.named_port_group(
            &path,
            [
                &config.dv_switch_name,
                &config.port_group_name,
                &config.port_group_urn,
            ],
        );
        for (index, disk) in config.dcs_machine_disk_spec.iter().enumerate() {
            let fields = ["datastoreUrn", "datastoreName", "datastoreClusterName"];
            let fields = fields.map(|field| format!("{path}.dcsMachineDiskSpec[{index}].{field}"));
            let values = [
                &disk.datastore_urn,
                &disk.datastore_name,
                &disk.datastore_cluster_name,
            ];
            self.datastore(fields, values.map(|value| text(value.as_ref())));
        }
        let medium = [
            "",
            text(config.cd_rom_datastore_name.as_ref()),
            text(config.cd_rom_datastore_cluster_name.as_ref()),
        ];
        // Without a datastore of its own, the boot medium is on that of the system disk.
        if medium != [""; 3] {
            let fields = ["", "cdRomDatastoreName", "cdRomDatastoreClusterName"];
            self.datastore(fields.map(|field| format!("{path}.{field}")), medium);
        }
        if !config
            .dcs_machine_disk_spec
            .iter()
            .any(|disk| disk.system_volume == Some(true))
        {
            self.datastore(
                [(); 3].map(|()| format!("{path}.dcsMachineDiskSpec")),
                [""; 3],
            );
        }
    }

    /// Checks the variables of a group of the class.
    pub fn group(&mut self, group: &Group) {
        let placement = &group.variables.placement;
        let field = |name: &str| group.field("placement", name);
        let template = group.vm_template().unwrap_or_default();
        self.vm_template(&group.field("versions", ""), template);
        self.folder(&field(".folder"), text(placement.folder.as_ref()));
        self.port_group(&field(".portGroup"), &placement.switch_and_port_group());
        if let Some(name) = &group.spec.failure_domain {
            self.compute_cluster(&format!("{}.failureDomain", group.path()), name);
        }
        if let Some(name) = &placement.compute_cluster {
            self.compute_cluster(&field(".computeCluster"), name);
        }
        for (field, storage) in group.storage() {
            self.storage(&field, storage);
        }
        let size = group.size();
        let cpus = ("maxCPUs", self.limits.max_cpus);
        let memory = ("maxMemoryMB", self.limits.max_memory_mb);
        let disks = ("maxDiskGB", self.limits.max_disk_gb);
        self.at_most(&group.field("size", ".cpus"), size.cpus, "CPUs", cpus);
        self.at_most(
            &group.field("size", ".memoryMB"),
            size.memory_mb,
            "MB",
            memory,
        );
        self.at_most(
            &group.field("disks", ""),
            size.storage_gb,
            "GB in total",
            disks,
        );
    }

    /// Checks a datastore or a datastore cluster.
    pub fn storage(&mut self, field: &str, storage: Storage<'_>) {
        let values = match storage {
            Storage::Datastore(name) => ["", name, ""],
            Storage::DatastoreCluster(name) => ["", "", name],
        };
        self.datastore([(); 3].map(|()| field.to_owned()), values);
    }

    /// Checks the size of a volume for pods.
    pub fn volume_size(&mut self, field: &str, size_gb: u64) {
        let limit = ("maxPersistentDiskGB", self.limits.max_persistent_disk_gb);
        self.at_most(field, size_gb.try_into().unwrap_or(i64::MAX), "GB", limit);
    }

    /// Checks the port groups and the persistent disks of a pool entry. `path` is its field.
    pub fn entry(&mut self, path: &str, entry: &PoolEntry) {
        self.named_port_group(
            path,
            [
                &entry.dv_switch_name,
                &entry.port_group_name,
                &entry.port_group_urn,
            ],
        );
        for (index, nic) in entry.addition_nic.iter().enumerate() {
            let path = format!("{path}.additionNic[{index}]");
            self.named_port_group(
                &path,
                [
                    &nic.dv_switch_name,
                    &nic.port_group_name,
                    &nic.port_group_urn,
                ],
            );
        }
        for (index, disk) in entry.persistent_disk.iter().enumerate() {
            self.persistent_disk(&format!("{path}.persistentDisk[{index}]"), disk);
        }
        self.persistent_size(&format!("{path}.persistentDisk"), &entry.persistent_disk);
    }

    /// Checks the datastore of a persistent disk.
    pub fn persistent_disk(&mut self, path: &str, disk: &PersistentDisk) {
        let fields =
            ["", "datastoreName", "datastoreClusterName"].map(|field| format!("{path}.{field}"));
        self.datastore(
            fields,
            [
                "",
                text(disk.datastore_name.as_ref()),
                text(disk.datastore_cluster_name.as_ref()),
            ],
        );
    }

    /// Checks the total size of the persistent disks of a pool entry.
    pub fn persistent_size(&mut self, field: &str, disks: &[PersistentDisk]) {
        let total = total(disks.iter().map(|disk| disk.quantity_gb));
        self.at_most(
            field,
            total,
            "GB in total",
            ("maxPersistentDiskGB", self.limits.max_persistent_disk_gb),
        );
    }

    /// Returns whether the compute cluster with this name or URN is allowed.
    pub fn allows_compute_cluster(&self, reference: &str) -> bool {
        let allowed = &self.limits.compute_clusters;
        allowed.is_empty() || allowed.iter().any(|listed| listed == reference)
    }

    /// Checks the name or URN of a compute cluster.
    pub fn compute_cluster(&mut self, field: &str, reference: &str) {
        self.listed(
            field,
            reference,
            "compute cluster",
            "computeClusters",
            &self.limits.compute_clusters,
        );
    }

    /// Checks the size of a VM. `template_gb` is the size of the VM template's system disk, or 0 if
    /// it is unknown.
    pub fn size(&mut self, path: &str, spec: &DCSMachineSpec, template_gb: i64) {
        let Some(config) = &spec.vm_config else {
            return;
        };
        let field = |name: &str| format!("{path}.vmConfig.{name}");
        let cpus = config.dcs_machine_cpu_spec.quantity;
        let memory = config.dcs_machine_memory_spec.quantity;
        self.at_most(
            &field("dcsMachineCpuSpec.quantity"),
            cpus,
            "CPUs",
            ("maxCPUs", self.limits.max_cpus),
        );
        self.at_most(
            &field("dcsMachineMemorySpec.quantity"),
            memory,
            "MB",
            ("maxMemoryMB", self.limits.max_memory_mb),
        );
        let (system, others): (Vec<_>, Vec<_>) = config
            .dcs_machine_disk_spec
            .iter()
            .partition(|disk| disk.system_volume == Some(true));
        let system = total(system.iter().map(|disk| disk.quantity)).max(template_gb);
        let disks = total(others.iter().map(|disk| disk.quantity).chain([system]));
        self.at_most(
            &field("dcsMachineDiskSpec"),
            disks,
            "GB in total",
            ("maxDiskGB", self.limits.max_disk_gb),
        );
    }

    fn vm_template(&mut self, field: &str, name: &str) {
        self.listed(
            field,
            name,
            "VM template",
            "vmTemplates",
            &self.limits.vm_templates,
        );
    }

    fn folder(&mut self, field: &str, reference: &str) {
        self.listed(field, reference, "folder", "folders", &self.limits.folders);
    }

    /// Checks the URN of a port group, or its name as `SWITCH/NAME`.
    pub fn port_group(&mut self, field: &str, reference: &str) {
        self.listed(
            field,
            reference,
            "port group",
            "portGroups",
            &self.limits.port_groups,
        );
    }

    /// Checks the switch, name and URN of a port group as far as they are set. The rest can be
    /// inherited.
    fn named_port_group(&mut self, path: &str, fields: [&Option<String>; 3]) {
        let is_listed = |name: &str| {
            self.limits
                .port_groups
                .iter()
                .any(|listed| listed.ends_with(&format!("/{name}")))
        };
        match fields.map(|field| text(field.as_ref())) {
            [_, "", ""] => {}
            ["", name, ""] if is_listed(name) => {}
            [switch, name, ""] => self.port_group(
                &format!("{path}.portGroupName"),
                &format!("{switch}/{name}"),
            ),
            [_, _, urn] => self.port_group(&format!("{path}.portGroupUrn"), urn),
        }
    }

    /// Checks the first that is set of the URN of a datastore, its name, and the name of a
    /// datastore cluster.
    fn datastore(&mut self, fields: [String; 3], values: [&str; 3]) {
        let Limits {
            datastores,
            datastore_clusters,
            ..
        } = self.limits;
        if datastores.is_empty() && datastore_clusters.is_empty() {
            return;
        }
        match values {
            ["", "", ""] => {
                let allowed = [datastores.as_slice(), datastore_clusters].concat();
                self.require(
                    &fields[1],
                    "",
                    "datastore or datastore cluster",
                    "datastores",
                    &allowed,
                );
            }
            ["", "", name] => {
                self.require(
                    &fields[2],
                    name,
                    "datastore cluster",
                    "datastoreClusters",
                    datastore_clusters,
                );
            }
            ["", name, _] => {
                self.require(&fields[1], name, "datastore", "datastores", datastores);
            }
            [urn, _, _] => self.require(&fields[0], urn, "datastore", "datastores", datastores),
        }
    }

    /// Like [`LimitCheck::require`], but an empty list allows everything.
    fn listed(
        &mut self,
        field: &str,
        reference: &str,
        kind: &str,
        limit: &str,
        allowed: &[String],
    ) {
        if !allowed.is_empty() {
            self.require(field, reference, kind, limit, allowed);
        }
    }

    /// Requires a reference to be in the list of a limit. The message has the list, because teams
    /// cannot read identities.
    fn require(
        &mut self,
        field: &str,
        reference: &str,
        kind: &str,
        limit: &str,
        allowed: &[String],
    ) {
        if !reference.is_empty() && allowed.iter().any(|listed| listed == reference) {
            return;
        }
        let problem = match reference {
            "" => format!("a {kind} is required by"),
            _ => format!("{kind} {reference} is not in"),
        };
        let cure = if allowed.is_empty() {
            "which allows none".to_owned()
        } else {
            format!("which allows {}", allowed.join(", "))
        };
        let message = format!(
            "{problem} limits.{limit} of DCSClusterIdentity {}, {cure}",
            self.identity
        );
        self.violations.push(FieldError::new(field, message));
    }

    fn at_most(
        &mut self,
        field: &str,
        quantity: i64,
        unit: &str,
        (limit, most): (&str, Option<i64>),
    ) {
        let Some(most) = most.filter(|most| quantity > *most) else {
            return;
        };
        let message = format!(
            "{quantity} {unit} exceed limits.{limit} of DCSClusterIdentity {}, which allows {most}",
            self.identity
        );
        self.violations.push(FieldError::new(field, message));
    }
}

/// Checks that `more` fits beside `used`. The message leaves out the use, which changes often.
pub fn check_totals(
    identity: &str,
    limits: TotalLimits,
    used: Amounts,
    more: Amounts,
) -> Result<(), String> {
    let sum = used.plus(more);
    for (field, limit, sum, more) in [
        ("vms", limits.vms, sum.vms, more.vms),
        ("cpus", limits.cpus, sum.cpus, more.cpus),
        ("memoryMB", limits.memory_mb, sum.memory_mb, more.memory_mb),
        (
            "storageGB",
            limits.storage_gb,
            sum.storage_gb,
            more.storage_gb,
        ),
    ] {
        if let Some(limit) = limit
            && more > 0
            && sum > limit
        {
            return Err(format!(
                "a request for {more} exceeds limits.total.{field} of DCSClusterIdentity \
                 {identity}, which allows {limit} in all; scale down, or have the limit raised"
            ));
        }
    }
    Ok(())
}

fn total(quantities: impl Iterator<Item = i64>) -> i64 {
    quantities.fold(0, |sum, quantity| sum.saturating_add(quantity.max(0)))
}

#[cfg(test)]
mod tests {
    use rstest::rstest;
    use serde_json::{Value, from_value, json};

    use super::*;

    fn identity() -> DCSClusterIdentity {
        let limits = json!({
            "computeClusters": ["blue"],
            "datastores": ["ds", "urn:ds"],
            "datastoreClusters": ["dsc"],
            "folders": ["teams/blue"],
            "portGroups": ["dvs/pg", "urn:pg"],
            "vmTemplates": ["node"],
            "maxCPUs": 4,
            "maxMemoryMB": 8192,
            "maxDiskGB": 100,
            "maxPersistentDiskGB": 50,
        });
        DCSClusterIdentity::new(
            "blue",
            from_value(json!({"secretName": "s", "site": "S", "limits": limits})).unwrap(),
        )
    }

    /// Returns a spec that is just within the limits, with a patch.
    fn spec(patch: &Value) -> DCSMachineSpec {
        let mut spec = json!({
            "vmTemplateName": "node",
            "ipHostPoolRef": {"name": "pool"},
            "location": {"type": "folder", "name": "teams/blue"},
            "vmConfig": {
                "dcsMachineCpuSpec": {"quantity": 4},
                "dcsMachineMemorySpec": {"quantity": 8192},
                "dvSwitchName": "dvs",
                "portGroupName": "pg",
                "dcsMachineDiskSpec": [
                    {"quantity": 0, "systemVolume": true, "datastoreClusterName": "dsc"},
                    {"quantity": 100, "datastoreName": "ds"},
                ],
            },
        });
        json_patch::merge(&mut spec, patch);
        from_value(spec).unwrap()
    }

    fn violations(check: impl FnOnce(&mut LimitCheck<'_>)) -> Vec<FieldError> {
        let identity = identity();
        let mut limits = LimitCheck::new(&identity).unwrap();
        check(&mut limits);
        limits.take()
    }

    fn fields(check: impl FnOnce(&mut LimitCheck<'_>)) -> String {
        violations(check)
            .into_iter()
            .map(|violation| violation.field)
            .collect::<Vec<_>>()
            .join(" ")
    }

    fn system_disk(mut disk: Value) -> Value {
        json_patch::merge(&mut disk, &json!({"systemVolume": true, "quantity": 20}));
        json!({"vmConfig": {"dcsMachineDiskSpec": [disk]}})
    }

    #[rstest]
    #[case::within(json!({}), "")]
    #[case::vm_template(json!({"vmTemplateName": "red"}), "s.vmTemplateName")]
    #[case::compute_cluster(
        json!({"resource": {"type": "cluster", "name": "red"}}),
        "s.resource.name"
    )]
    #[case::urn_beside_name(
        json!({"resource": {"type": "cluster", "name": "blue", "urn": "urn:red"}}),
        "s.resource.urn"
    )]
    #[case::subfolder(json!({"location": {"name": "teams/blue/x"}}), "s.location.name")]
    #[case::folder_by_urn(json!({"location": {"urn": "urn:red"}}), "s.location.urn")]
    #[case::no_folder(json!({"location": null}), "s.location")]
    #[case::other_switch(json!({"vmConfig": {"dvSwitchName": "red"}}), "s.vmConfig.portGroupName")]
    #[case::port_group_by_urn(
        json!({"vmConfig": {"portGroupUrn": "urn:red"}}),
        "s.vmConfig.portGroupUrn"
    )]
    #[case::listed_urn(json!({"vmConfig": {"portGroupUrn": "urn:pg"}}), "")]
    #[case::datastore(
        system_disk(json!({"datastoreName": "dsc"})),
        "s.vmConfig.dcsMachineDiskSpec[0].datastoreName"
    )]
    #[case::datastore_cluster(
        system_disk(json!({"datastoreClusterName": "ds"})),
        "s.vmConfig.dcsMachineDiskSpec[0].datastoreClusterName"
    )]
    #[case::datastore_by_urn(
        system_disk(json!({"datastoreName": "ds", "datastoreUrn": "urn:red"})),
        "s.vmConfig.dcsMachineDiskSpec[0].datastoreUrn"
    )]
    #[case::datastore_of_template(
        json!({"vmConfig": {"dcsMachineDiskSpec": []}}),
        "s.vmConfig.dcsMachineDiskSpec"
    )]
    #[case::medium(
        json!({"vmConfig": {"cdRomDatastoreName": "red"}}),
        "s.vmConfig.cdRomDatastoreName"
    )]
    #[case::medium_in_cluster(
        json!({"vmConfig": {"cdRomDatastoreClusterName": "red"}}),
        "s.vmConfig.cdRomDatastoreClusterName"
    )]
    #[case::cpus(
        json!({"vmConfig": {"dcsMachineCpuSpec": {"quantity": 5}}}),
        "s.vmConfig.dcsMachineCpuSpec.quantity"
    )]
    #[case::memory(
        json!({"vmConfig": {"dcsMachineMemorySpec": {"quantity": 8193}}}),
        "s.vmConfig.dcsMachineMemorySpec.quantity"
    )]
    fn names_the_fields_of_a_machine(#[case] patch: Value, #[case] expected: &str) {
        assert_eq!(
            fields(|limits| limits.machine("s", &spec(&patch))),
            expected
        );
    }

    #[test]
    fn counts_the_system_disk_of_the_vm_template() {
        let found = violations(|limits| limits.size("s", &spec(&json!({})), 20));
        let message =
            "120 GB in total exceed limits.maxDiskGB of DCSClusterIdentity blue, which allows 100";
        assert_eq!(
            found,
            [FieldError::new("s.vmConfig.dcsMachineDiskSpec", message)]
        );
    }

    #[rstest]
    #[case::inherited_switch(json!({"portGroupName": "pg"}), "")]
    #[case::port_group(json!({"portGroupName": "red"}), "e.portGroupName")]
    #[case::second_nic(
        json!({"additionNic": [{"portGroupUrn": "urn:red"}]}),
        "e.additionNic[0].portGroupUrn"
    )]
    #[case::datastore(
        json!({"persistentDisk": [{"slot": 0, "quantityGB": 50, "datastoreName": "red"}]}),
        "e.persistentDisk[0].datastoreName"
    )]
    #[case::size(json!({"persistentDisk": [{"slot": 0, "quantityGB": 50, "datastoreName": "ds"},
        {"slot": 1, "quantityGB": i64::MAX, "datastoreClusterName": "dsc"}]}), "e.persistentDisk")]
    fn names_the_fields_of_a_pool_entry(#[case] entry: Value, #[case] expected: &str) {
        assert_eq!(
            fields(|limits| limits.entry("e", &from_value(entry).unwrap())),
            expected
        );
    }

    #[test]
    fn a_limit_stops_only_what_adds_to_it() {
        let limits = TotalLimits {
            vms: Some(1),
            storage_gb: Some(30),
            ..TotalLimits::default()
        };
        let used = Amounts {
            vms: 2,
            ..Amounts::storage(20)
        };
        assert_eq!(
            check_totals("blue", limits, used, Amounts::storage(10)),
            Ok(())
        );
        assert!(
            check_totals("blue", limits, used, Amounts::storage(11))
                .is_err_and(|refusal| refusal.contains("limits.total.storageGB"))
        );
    }
}
