//! Matches the VMs at the site with the Machines, and finds their addresses.

use std::net::IpAddr;

use backup::{Objects, text};
use cluster_api::labels::{ASSUMED_OFF, CERTIFICATES_EXPIRY, CONTROL_PLANE};
use dcs_api::pool::CLAIMS_ANNOTATION;
use kubectl_basalt::cluster::MACHINE_RECORD;
use serde_json::Value;

use crate::{
    cluster_file::ClusterFile,
    host::{Host, Machine},
    kubernetes,
    vms::{Item, Listing},
};

/// Returns the Machines that have had a VM, and then the other VMs that a management cluster has
/// marked for the cluster.
pub fn of_cluster(
    objects: Objects<'_>,
    listing: &Listing,
    cluster: &str,
    manager: &str,
) -> Vec<Host> {
    let mut vms = listing.vms.clone();
    let machines = objects.of_kind("Machine");
    let mut hosts: Vec<_> = machines
        .filter_map(|machine| of_machine(machine, objects, &mut vms))
        .collect();
    let retained = retained(objects);
    for vm in vms.into_iter().filter(|vm| vm.is_of(cluster, manager)) {
        hosts.push(Host {
            is_set_aside: retained.contains(&vm.urn),
            ..Host::new(None, Some(vm))
        });
    }
    hosts
}

/// Like [`of_cluster`], with the addresses that the file of the cluster gives to VMs.
pub fn of(objects: Objects<'_>, listing: &Listing, file: &ClusterFile, manager: &str) -> Vec<Host> {
    let address_of = |vm: &Item| {
        let reported = vm.addresses.iter().find_map(|address| address.parse().ok());
        file.address_of_vm(&vm.name).map(IpAddr::from).or(reported)
    };
    let taken: Vec<_> = listing.vms.iter().filter_map(address_of).collect();
    let mut hosts = of_cluster(objects, listing, &file.key(), manager);
    for host in &mut hosts {
        host.address = match &host.vm {
            Some(vm) => host.address.or_else(|| address_of(vm)),
            // A later VM has the address of a Machine in outdated objects.
            None => host.address.filter(|address| !taken.contains(address)),
        };
    }
    hosts
}

/// Takes the VM of a Machine. The URN also finds a VM whose mark was overwritten.
fn of_machine(machine: &Value, objects: Objects<'_>, vms: &mut Vec<Item>) -> Option<Host> {
    let referenced = |kind: &'static str, reference: &str| {
        let name = text(machine, reference);
        objects
            .of_kind(kind)
            .find(|found| found["metadata"]["name"] == name)
    };
    let infrastructure = referenced("DCSMachine", "/spec/infrastructureRef/name")?;
    let urn = text(infrastructure, "/spec/vmUrn");
    let resource = kubernetes::key(infrastructure);
    let is_own = |vm: &Item| {
        vm.urn == urn
            || vm
                .mark
                .as_ref()
                .is_some_and(|mark| mark.resource == resource)
    };
    let vm = vms.iter().position(is_own).map(|index| vms.remove(index));
    if vm.is_none() && urn.is_empty() {
        return None;
    }
    let is_deleted = |object: &Value| object["metadata"]["deletionTimestamp"].is_string();
    let known = Machine {
        name: text(machine, "/metadata/name").to_owned(),
        provider_id: text(machine, "/spec/providerID").to_owned(),
        is_control_plane: machine["metadata"]["labels"][CONTROL_PLANE].is_string(),
        is_terminated: is_deleted(machine) && (is_deleted(infrastructure) || vm.is_none()),
    };
    let config = referenced("KubeadmConfig", "/spec/bootstrap/configRef/name");
    let expiry = config.and_then(|config| annotation(config, CERTIFICATES_EXPIRY));
    let record = record(infrastructure, MACHINE_RECORD);
    Some(Host {
        is_set_aside: annotation(machine, ASSUMED_OFF).is_some(),
        address: text(&record, "/network/ip").parse().ok(),
        expiry: expiry.and_then(|time| time.parse().ok()),
        ..Host::new(Some(known), vm)
    })
}

/// Returns the URNs of the VMs that were kept when their Machines were deleted.
fn retained(objects: Objects<'_>) -> Vec<String> {
    let mut urns = Vec::new();
    for pool in objects.of_kind("DCSIpHostnamePool") {
        let claims = record(pool, CLAIMS_ANNOTATION);
        let claims = claims
            .as_object()
            .into_iter()
            .flat_map(|claims| claims.values());
        let retained = claims.filter(|claim| claim["retained"] == true);
        urns.extend(retained.map(|claim| text(claim, "/vm").to_owned()));
    }
    urns
}

fn annotation<'a>(object: &'a Value, name: &str) -> Option<&'a str> {
    object["metadata"]["annotations"][name].as_str()
}

fn record(object: &Value, name: &str) -> Value {
    let parsed = annotation(object, name).and_then(|text| text.parse().ok());
    parsed.unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn sets_retained_and_assumed_off_vms_aside_and_keeps_a_deleted_member() {
        let machine = |name: &str, metadata: Value| {
            let mut machine = json!({
                "kind": "Machine", "metadata": metadata, "spec": {"infrastructureRef": {"name": name}},
            });
            machine["metadata"]["name"] = json!(name);
            let record = json!({"network": {"ip": "10.0.1.11"}}).to_string();
            let metadata = json!({"name": name, "annotations": {MACHINE_RECORD: record}});
            [
                machine,
                json!({"kind": "DCSMachine", "metadata": metadata, "spec": {"vmUrn": name}}),
            ]
        };
        let claims = json!({"10.0.1.12": {"retained": true, "vm": "retained"}}).to_string();
        let pool = json!({"kind": "DCSIpHostnamePool", "metadata": {"annotations": {CLAIMS_ANNOTATION: claims}}});
        let mut objects = [
            machine("off", json!({"annotations": {ASSUMED_OFF: ""}})),
            machine("deleted", json!({"deletionTimestamp": ""})),
            machine("replaced", json!({})),
        ]
        .concat();
        objects.push(pool);
        let vms = ["off", "deleted", "retained", "prod-cp-1"].map(|name| {
            let mark =
                json!({"resource": "", "cluster": "default/prod", "managementCluster": "id"});
            json!({"name": name, "urn": name, "status": "stopped", "mark": mark})
        });
        let listing = serde_json::from_value(json!({"vms": vms, "volumes": []})).unwrap();
        let hosts = of(Objects(&objects), &listing, &ClusterFile::example(), "id");
        let found = hosts
            .iter()
            .map(|host| (host.is_in_use(), host.address.is_some()));
        let expected = [
            (false, true),
            (true, true),
            (true, false),
            (false, false),
            (true, true),
        ];
        assert_eq!(found.collect::<Vec<_>>(), expected);
    }
}
