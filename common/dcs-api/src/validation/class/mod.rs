//! Validates the variables of a Cluster of the class, before Cluster API derives objects from them.
//!
//! Only a value that can never work is refused. The schemas of the class and its admission policy
//! have the rules that need no code.

mod add_ons;
mod etcd;
mod node;

use std::{collections::BTreeSet, path::Path};

use kube::ResourceExt;
use kubeadm::api::validation::dns_version;

use super::{
    Errors, Findings, ValidationResult, cluster, load_balancer::API_SERVER_PORT, machine,
    pool_reference,
};
use crate::{
    DCSIpHostnamePool, NETWORK_PLUGIN, Paths,
    class::{Definition, Group},
    machine::PoolReference,
};

/// Validates a Cluster. What the stored one has too is not reported again.
pub fn variables(old: Option<&Definition>, new: &Definition) -> ValidationResult {
    let found = alone(new);
    let known = old.map(alone).unwrap_or_default();
    let mut warnings = added(found.warnings, &known.warnings);
    warnings.extend(old.and_then(|old| lowered_dns(old, new)));
    warnings.extend(old.and_then(|old| etcd::risk(old.control_plane(), new.control_plane())));
    warnings.extend(add_ons::second_default_class(old, new));
    Errors(added(found.errors.0, &known.errors.0)).into_result(warnings)
}

/// Describes a disk of a group that has the mount point of a persistent disk in its pool. The
/// guest would mount both, so data could go to the one that is deleted with the VM.
pub fn hidden_disk(group: &Group, pool: &DCSIpHostnamePool) -> Option<String> {
    let entries = pool.spec.pool.iter();
    let path = entries
        .flat_map(|entry| &entry.persistent_disk)
        .filter_map(|disk| disk.path.as_deref().map(Path::new))
        .find(|path| group.data_disks().any(|(own, _)| Path::new(own) == *path))?;
    let mut extra = group.variables.extra_disks.iter();
    let (field, cure) = match extra.position(|disk| Path::new(&disk.path) == path) {
        Some(index) => (
            group.field("extraDisks", &format!("[{index}]")),
            "remove it",
        ),
        None => (group.field("disks", ""), "set its size to 0"),
    };
    Some(format!(
        "{field}: the disk for {} can hide the persistent disk of pool {} there; {cure} for the \
         group {}",
        path.display(),
        pool.name_any(),
        group.spec.name
    ))
}

/// Returns each finding that is not known, once. Groups share most variables.
pub fn added<T: PartialEq>(found: Vec<T>, known: &[T]) -> Vec<T> {
    let mut added = Vec::new();
    for finding in found {
        if !known.contains(&finding) && !added.contains(&finding) {
            added.push(finding);
        }
    }
    added
}

impl Findings {
    fn warn(&mut self, field: &str, message: &str) {
        self.warnings.push(format!("{field}: {message}"));
    }
}

fn alone(definition: &Definition) -> Findings {
    let mut found = Findings::default();
    cluster::name(&definition.cluster.name_any(), &mut found.errors);
    let infrastructure = definition.infrastructure();
    cluster::addresses_for_services(&infrastructure, &Paths::VARIABLES, &mut found.errors);
    cluster::volumes(&infrastructure, &Paths::VARIABLES, &mut found.errors);
    found.warnings.extend(add_ons::without_node(definition));
    whole_cluster(definition, &mut found);
    for group in &definition.groups {
        placement(group, &mut found);
        disks(group, &mut found);
        rollout(group, &mut found);
        node::validate(group, &mut found);
        core_dns(group, definition.control_plane(), &mut found);
        etcd::in_override(group, definition.control_plane(), &mut found);
    }
    found
}

fn whole_cluster(definition: &Definition, found: &mut Findings) {
    let group = definition.control_plane();
    let variables = &group.variables;
    let endpoint = &variables.control_plane_endpoint;
    if endpoint.vrid.is_some() && endpoint.port.is_some_and(|port| port != API_SERVER_PORT) {
        found.errors.add(
            group.field("controlPlaneEndpoint", ".port"),
            format!(
                "must be {API_SERVER_PORT} with a vrid, because the API servers listen there and \
                 keepalived does not translate ports; another port needs your own load balancer"
            ),
        );
    }
    let plugin = definition.cluster.labels().get(NETWORK_PLUGIN);
    if variables.kube_proxy == Some(false) && plugin.is_some_and(|plugin| plugin == "flannel") {
        found.warn(
            &group.field("kubeProxy", ""),
            "the add-on flannel does not start without kube-proxy; use another network plugin",
        );
    }
    if variables.placement.etcd_datastore.is_some() && variables.disks.etcd == 0 {
        found.warn(
            &group.field("placement", ".etcdDatastore"),
            "has no effect while disks.etcdGB is 0",
        );
    }
}

fn placement(group: &Group, found: &mut Findings) {
    let variables = &group.variables;
    if let Some(pool) = &variables.pool
        && let Some(ipam) = &pool.ipam
    {
        let reference = PoolReference {
            api_group: ipam.api_group.clone(),
            kind: Some(ipam.kind.clone()),
            name: pool.name.clone(),
        };
        pool_reference::of_ipam(&reference, &group.field("pool", ".ipam"), &mut found.errors);
    }
    if !group.overrides("placement") {
        return;
    }
    if variables.placement.compute_cluster.is_some() && group.spec.failure_domain.is_some() {
        found.warn(
            &group.field("placement", ".computeCluster"),
            "has no effect, because the group has a failureDomain",
        );
    }
    if variables.placement.etcd_datastore.is_some() && !group.is_control_plane() {
        found.warn(
            &group.field("placement", ".etcdDatastore"),
            "has no effect on workers",
        );
    }
}

fn disks(group: &Group, found: &mut Findings) {
    let extra = &group.variables.extra_disks;
    let mut used: Vec<_> = group.data_disks().map(|(path, _)| path).collect();
    used.truncate(used.len() - extra.len());
    let mut used = BTreeSet::from_iter(used);
    for (index, disk) in extra.iter().enumerate() {
        let field = group.field("extraDisks", &format!("[{index}].path"));
        machine::unused_mount_point(&disk.path, &field, &mut used, &mut found.errors);
    }
    let missing = machine::missing_disks(&used, &group.field("disks", ""));
    found.warnings.extend(missing);
}

/// Core accepts this in a Cluster, but not in the `MachineDeployment` that it derives.
fn rollout(group: &Group, found: &mut Findings) {
    if group.lacks_max_unavailable() {
        found.warn(
            &format!("{}.rollout.strategy.rollingUpdate", group.path()),
            "with maxSurge 0, also set maxUnavailable to 1, or no edit reaches the workers",
        );
    }
}

fn core_dns(group: &Group, control_plane: &Group, found: &mut Findings) {
    let Some(tag) = group.core_dns() else { return };
    let field = group.field("versions", "");
    if group.is_control_plane() && dns_version(tag).is_none() {
        let message = format!("coreDNS {tag:?} must begin with a version, such as v1.12.4");
        found.errors.add(field, message);
    } else if group.overrides("versions") && control_plane.core_dns() != Some(tag) {
        found.warn(&field, "coreDNS has no effect in a group of workers");
    }
}

fn lowered_dns(old: &Definition, new: &Definition) -> Option<String> {
    let before = old.control_plane().core_dns()?;
    let after = new.control_plane().core_dns()?;
    (dns_version(after)? < dns_version(before)?).then(|| {
        format!(
            "{}: if CoreDNS {before} runs, it is not downgraded to {after}",
            new.control_plane().field("versions", "")
        )
    })
}

#[cfg(test)]
mod tests {
    use rstest::rstest;
    use serde_json::{Value, json};

    use super::*;

    fn definition(of_cluster: &Value, of_workers: &Value) -> Definition {
        of_version("v1.36.8", of_cluster, of_workers)
    }

    fn with_storage(of_cluster: &Value, of_workers: &Value) -> Definition {
        let mut definition = definition(of_cluster, of_workers);
        let storage = &crate::add_ons::STORAGE;
        let labels = definition.cluster.labels_mut();
        labels.insert(storage.label(), storage.value.to_owned());
        definition
    }

    #[rstest]
    #[case("NoSchedule", true)]
    #[case("NoExecute", true)]
    #[case("PreferNoSchedule", false)]
    fn warns_of_an_add_on_without_a_node(#[case] effect: &str, #[case] is_warned: bool) {
        let taints = json!({"taints": [{"key": "a", "effect": effect}]});
        let warnings = variables(None, &with_storage(&json!({}), &taints)).unwrap();
        assert_eq!(warnings.concat().contains("no node can take"), is_warned);
    }

    #[test]
    fn warns_of_two_default_storage_classes_when_the_add_on_comes_last() {
        let none = json!({});
        let volumes = json!({"volumes": {"datastores": ["d"], "totalGB": 1}});
        let both = with_storage(&volumes, &none);
        let is_warned = |old| {
            let warnings = variables(Some(&old), &both).unwrap();
            warnings.concat().contains("both be the default")
        };
        assert!(is_warned(definition(&volumes, &none)));
        assert!(!is_warned(with_storage(&none, &none)));
    }

    fn of_version(version: &str, of_cluster: &Value, of_workers: &Value) -> Definition {
        let list = |values: &Value| -> Value {
            let values = values.as_object().into_iter().flatten();
            values
                .map(|(name, value)| json!({"name": name, "value": value}))
                .collect()
        };
        let mut values = json!({
            "controlPlaneEndpoint": {"host": "10.0.0.1"},
            "controlPlaneMaxSurge": 1,
            "credentialsSecret": "s",
            "versions": versions("v1.14.2"),
            "placement": {"switch": "s", "portGroup": "p", "datastore": "d"},
            "size": {"cpus": 4, "memoryMB": 8192},
            "disks": {"systemGB": 0, "containerdGB": 1, "kubeletGB": 1, "etcdGB": 1},
        });
        json_patch::merge(&mut values, of_cluster);
        let group = json!({"name": "w", "variables": {"overrides": list(of_workers)}});
        let topology = json!({
            "classRef": {"name": "basalt-v1"},
            "version": version,
            "variables": list(&values),
            "workers": {"machineDeployments": [group]},
        });
        let metadata = json!({"name": "c", "labels": {NETWORK_PLUGIN: "flannel"}});
        Definition::read(&json!({"metadata": metadata, "spec": {"topology": topology}})).unwrap()
    }

    fn versions(tag: &str) -> Value {
        json!([{"kubernetes": "v1.36.8", "vmTemplate": "t", "coreDNS": tag}])
    }

    /// Returns the verdict on an edit, and the fields. Applied again, it must have no finding.
    fn verdict(of_cluster: &Value, of_workers: &Value) -> String {
        let edited = definition(of_cluster, of_workers);
        assert_eq!(variables(Some(&edited), &edited), Ok(Vec::new()));
        let old = definition(&json!({}), &json!({}));
        let (verdict, lines) = match variables(Some(&old), &edited) {
            Ok(warnings) => ("warn", warnings),
            Err(errors) => ("refuse", errors.iter().map(ToString::to_string).collect()),
        };
        let fields = lines.iter().filter_map(|line| line.split(':').next());
        let found: Vec<_> = fields.map(|field| format!("{verdict} {field}")).collect();
        found.join(", ").replace("spec.topology.variables", "")
    }

    #[rstest]
    #[case::reversed(
        json!({"serviceAddresses": ["10.0.0.9-10.0.0.8"]}),
        "refuse [serviceAddresses].value[0]"
    )]
    #[case::endpoint(
        json!({"serviceAddresses": ["10.0.0.9", "10.0.0.0/30"]}),
        "refuse [serviceAddresses].value[1]"
    )]
    #[case::port_of_virtual_address(
        json!({"controlPlaneEndpoint": {"port": 443, "vrid": 1}}),
        "refuse [controlPlaneEndpoint].value.port"
    )]
    #[case::port_of_load_balancer(json!({"controlPlaneEndpoint": {"port": 443}}), "")]
    #[case::ipam(
        json!({"pool": {"name": "p", "ipam": {"apiGroup": "a/v1", "kind": "A"}}}),
        "refuse [pool].value.ipam.apiGroup"
    )]
    #[case::mounted_twice(
        json!({"extraDisks": [{"path": "/var/lib/kubelet", "sizeGB": 1}]}),
        "refuse [extraDisks].value[0].path"
    )]
    #[case::no_disk(json!({"disks": {"kubeletGB": 0}}), "warn [disks].value")]
    #[case::own_disk(
        json!({"disks": {"kubeletGB": 0}, "extraDisks": [{"path": "/var/lib/kubelet", "sizeGB": 1}]}),
        ""
    )]
    #[case::no_etcd_disk(
        json!({"disks": {"etcdGB": 0}, "placement": {"etcdDatastore": "d"}}),
        "warn [placement].value.etcdDatastore"
    )]
    #[case::file_of_registry(
        json!({
            "registry": {"name": "https://r:1/k"},
            "files": [{"path": "/etc/containerd/certs.d/r:1/hosts.toml"}],
        }),
        "refuse [files].value[0].path"
    )]
    #[case::read_only(
        json!({"files": [{"path": "/usr/local/a"}, {"path": "/usr/bin/a"}]}),
        "warn [files].value[1].path"
    )]
    #[case::overwritten(json!({"files": [{"path": "/etc/hostname"}]}), "warn [files].value[0].path")]
    #[case::of_kubeadm(json!({"files": [{"path": "/etc/kubeadm.yml"}]}), "warn [files].value[0].path")]
    #[case::unclean(json!({"files": [{"path": "/etc//a"}]}), "warn [files].value[0].path")]
    #[case::jinja(
        json!({"boot": {"format": "cloud-config"}, "preKubeadmCommands": ["${#a}", "{{ .a }}"]}),
        "warn [preKubeadmCommands].value[1]"
    )]
    #[case::no_jinja(json!({"preKubeadmCommands": ["{{ .a }}"]}), "")]
    #[case::taint_twice(
        json!({"taints": [{"key": "a", "effect": "b"}, {"key": "a", "value": "c", "effect": "b"}]}),
        "refuse [taints].value[1]"
    )]
    #[case::no_pair(
        json!({"kubeletArguments": {"node-labels": "a=, b=c,,rack"}}),
        "warn [kubeletArguments].value.node-labels"
    )]
    #[case::no_label(
        json!({"kubeletArguments": {"node-labels": "rack=a b"}}),
        "warn [kubeletArguments].value.node-labels"
    )]
    #[case::placeholder(
        json!({"preKubeadmCommands": ["NODE_IP=1; echo $NODE_IP", "export NODE_IP"]}),
        "warn [preKubeadmCommands].value[1]"
    )]
    #[case::role(
        json!({"kubeletArguments": {"node-labels": "a=b,node-role.kubernetes.io/web="}}),
        "refuse [kubeletArguments].value.node-labels"
    )]
    #[case::own_labels(
        json!({"kubeletArguments": {"node-labels": "a.node.kubernetes.io/b=c,kubernetes.io/os=d"}}),
        ""
    )]
    #[case::tag(json!({"versions": versions("v1.14.2.1")}), "refuse [versions].value")]
    #[case::lower_tag(json!({"versions": versions("v1.13.1")}), "warn [versions].value")]
    #[case::flannel(json!({"kubeProxy": false}), "warn [kubeProxy].value")]
    fn names_the_variable_once(#[case] values: Value, #[case] expected: &str) {
        assert_eq!(verdict(&values, &json!({})), expected);
    }

    #[rstest]
    #[case::default_of_kubeadm("v1.36.8", "v1.37.3", "safe only from 3.6.11")]
    #[case::old_tag("v1.36.8 3.6.10-0", "v1.37.3", "in the item of v1.36.8")]
    #[case::only_the_tag("v1.36.8", "v1.36.8 3.7.0-0", "safe only from 3.6.11")]
    #[case::first_step("v1.36.8", "v1.36.8 3.6.16-0", "")]
    #[case::second_step("v1.36.8 v3.6.11", "v1.37.3", "")]
    #[case::etcd_stays("v1.36.8", "v1.37.3 3.6.16-0", "")]
    #[case::enforced_by_provider("v1.33.9", "v1.34.5", "")]
    #[case::patch("v1.37.2", "v1.37.3", "")]
    #[case::copied_tag("v1.37.2", "v1.37.3 3.6.16-0", "members of 3.6 cannot join")]
    #[case::removed_tag("v1.36.8 3.7.0-0", "v1.36.8", "members of 3.6 cannot join")]
    #[case::skipped("v1.36.8 3.5.26-0", "v1.37.3", "cannot skip")]
    fn warns_of_steps_of_etcd(#[case] old: &str, #[case] new: &str, #[case] expected: &str) {
        let [old, new] = [old, new].map(|text| {
            let mut words = text.split(' ');
            let version = words.next().unwrap();
            let item = json!({"kubernetes": version, "vmTemplate": "t", "etcd": words.next()});
            of_version(version, &json!({"versions": [item]}), &json!({}))
        });
        let warnings = variables(Some(&old), &new).unwrap().concat();
        assert!(warnings.contains(expected), "{warnings}");
        assert_eq!(warnings.is_empty(), expected.is_empty(), "{warnings}");
    }

    #[rstest]
    #[case::core_dns(versions("v1.15.0"))]
    #[case::etcd(json!([{"kubernetes": "v1.36.8", "vmTemplate": "t", "etcd": "3.6.16-0"}]))]
    fn names_the_override_of_a_group(#[case] own: Value) {
        assert_eq!(
            verdict(&json!({}), &json!({"versions": own})),
            "warn spec.topology.workers.machineDeployments[w].variables.overrides[versions].value"
        );
    }
}
