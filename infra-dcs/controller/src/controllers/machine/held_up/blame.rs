//! Matches what a machine needs with the hosts and datastores of its site.

use dcs_proto::v1::{self, DatastoreHealth, DatastoreReference, Health, PowerState, SiteHealth};

use super::symptoms::persistent_disks;
use crate::{
    api::machine::{HeldUpBy, SitePart},
    controllers::machine::MachineContext,
};

/// The parts of a site that a machine needs.
pub(super) struct Needs {
    /// URN of the host of a VM that is not stopped.
    host: Option<String>,
    /// URN of the compute cluster in which the VM has yet to start.
    compute_cluster: Option<String>,
    /// URNs of the datastores with its disks and files.
    datastores: Vec<String>,
    /// Datastores or datastore clusters in which disks have yet to be created.
    new_disks: Vec<DatastoreReference>,
}

impl Needs {
    pub(super) fn of_vm(context: &MachineContext, vm: v1::Machine) -> Self {
        let is_stopped = vm.state() == PowerState::Stopped;
        let has_to_start = is_stopped && context.machine.metadata.deletion_timestamp.is_none();
        let is_new = !context.machine.was_provisioned();
        let medium = match &context.record.placement {
            Some(placement) if is_new => Some(placement.media_datastore.clone()),
            _ => None,
        };
        let disks = vm.disks.into_iter().map(|disk| disk.datastore_urn);
        Self {
            host: (!is_stopped).then_some(vm.host_urn),
            compute_cluster: has_to_start.then_some(vm.compute_cluster_urn),
            datastores: disks
                .chain(medium)
                .chain(persistent_datastores(context))
                .collect(),
            new_disks: Vec::new(),
        }
    }

    /// `resolved` has the VM template and the compute cluster of a VM that does not exist yet.
    pub(super) fn of_new_vm(
        context: &MachineContext,
        resolved: v1::Placement,
        declared: Vec<DatastoreReference>,
    ) -> Self {
        let template = resolved
            .template
            .map(|template| template.system_datastore_urn);
        let selected = context
            .record
            .placement
            .iter()
            .flat_map(|placement| placement.disk_datastores.clone());
        Self {
            host: None,
            compute_cluster: Some(resolved.compute_cluster_urn),
            datastores: selected
                .chain(template)
                .chain(persistent_datastores(context))
                .collect(),
            new_disks: declared
                .into_iter()
                .chain(missing_volumes(context))
                .collect(),
        }
    }
}

/// Returns the datastores with the persistent volumes of the machine's pool entry, attached or not.
fn persistent_datastores(context: &MachineContext) -> impl Iterator<Item = String> {
    persistent_disks(context).filter_map(|disk| disk.datastore_urn.clone())
}

/// Returns where the persistent volumes of the machine's pool entry have yet to be created.
fn missing_volumes(context: &MachineContext) -> impl Iterator<Item = DatastoreReference> {
    let entries = context.pool.iter().flat_map(|pool| &pool.spec.pool);
    let own = entries.filter(|entry| Some(entry.ip()) == context.record.ip());
    let exists =
        |slot| persistent_disks(context).any(|disk| disk.slot == slot && disk.volume_urn.is_some());
    own.flat_map(|entry| &entry.persistent_disk)
        .filter(move |disk| !exists(disk.slot))
        .map(|disk| DatastoreReference {
            name: disk.datastore_name.clone().unwrap_or_default(),
            cluster_name: disk.datastore_cluster_name.clone().unwrap_or_default(),
            ..DatastoreReference::default()
        })
}

/// Returns whether nothing at the site can hold a machine up.
pub(super) fn is_sound(site: &SiteHealth) -> bool {
    let hosts = site.hosts.iter().map(v1::HostHealth::health);
    !hosts
        .chain(site.datastores.iter().map(DatastoreHealth::health))
        .any(refuses_new)
}

/// Returns the part of the site that fails a machine.
pub(super) fn find(needs: &Needs, site: &SiteHealth) -> Option<HeldUpBy> {
    failed_host(needs, site)
        .or_else(|| failed_datastore(needs, site))
        .or_else(|| without_hosts(needs, site))
}

fn refuses_new(health: Health) -> bool {
    matches!(health, Health::Failed | Health::Restricted)
}

fn failed_host(needs: &Needs, site: &SiteHealth) -> Option<HeldUpBy> {
    let urn = needs.host.as_ref().filter(|urn| !urn.is_empty())?;
    let host = site
        .hosts
        .iter()
        .find(|host| host.urn == *urn && host.health() == Health::Failed)?;
    let message = format!("host {} is in state {}", host.name, host.state_text);
    Some(HeldUpBy {
        kind: SitePart::Host,
        name: Some(host.name.clone()),
        message,
    })
}

fn failed_datastore(needs: &Needs, site: &SiteHealth) -> Option<HeldUpBy> {
    let mut in_use = site
        .datastores
        .iter()
        .filter(|store| needs.datastores.contains(&store.urn));
    let failed = in_use.find(|store| store.health() == Health::Failed);
    let store = failed.or_else(|| {
        needs
            .new_disks
            .iter()
            .find_map(|disk| without_alternative(disk, site))
    })?;
    let message = format!("datastore {} is in state {}", store.name, store.state_text);
    Some(HeldUpBy {
        kind: SitePart::Datastore,
        name: Some(store.name.clone()),
        message,
    })
}

/// Returns the first datastore that a new disk may use, if none of them takes it.
fn without_alternative<'a>(
    disk: &DatastoreReference,
    site: &'a SiteHealth,
) -> Option<&'a DatastoreHealth> {
    let is_candidate = |store: &&DatastoreHealth| match (disk.urn.as_str(), disk.name.as_str()) {
        ("", "") => {
            !disk.cluster_name.is_empty() && store.datastore_cluster_name == disk.cluster_name
        }
        ("", name) => store.name == name,
        (urn, _) => store.urn == urn,
    };
    let candidates = || site.datastores.iter().filter(is_candidate);
    if !candidates().all(|store| refuses_new(store.health())) {
        return None;
    }
    candidates().next()
}

fn without_hosts(needs: &Needs, site: &SiteHealth) -> Option<HeldUpBy> {
    let urn = needs
        .compute_cluster
        .as_ref()
        .filter(|urn| !urn.is_empty())?;
    let hosts = || {
        site.hosts
            .iter()
            .filter(|host| host.compute_cluster_urn == *urn)
    };
    if !hosts().all(|host| refuses_new(host.health())) {
        return None;
    }
    let first = hosts().next()?;
    let name = if first.compute_cluster_name.is_empty() {
        urn
    } else {
        &first.compute_cluster_name
    };
    let message = format!("all hosts of compute cluster {name} have failed or are in maintenance");
    Some(HeldUpBy {
        kind: SitePart::ComputeCluster,
        name: Some(name.clone()),
        message,
    })
}
