//! The VM of `check --create`. It is requested like a control plane machine of the default template.

use clap::ValueEnum;
use dcs_proto::{
    MachineError,
    v1::{self, machine_service_server::MachineService},
};
use formats::trial::Step;
use tonic::Request;

use super::{Finding, NAME, Severity, Trial, TrialOptions, owner, seen};
use crate::{
    inventory,
    session::Session,
    vrm::{path_of, wire},
};

const CPUS: u32 = 4;
const MEMORY_MIB: u64 = 8192;
/// Sizes of the system disk and of the data disks. 0 is the size in the VM template.
const DISKS_GIB: [u64; 4] = [0, 100, 100, 10];

/// How the space of a disk is allocated.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Provisioning {
    /// Allocated when the guest writes to it
    Thin,
    /// Allocated and zeroed at once
    Thick,
    /// Allocated at once, and zeroed when the guest writes to it
    #[value(alias = "LazyZeroed")]
    LazyZeroed,
}

/// Returns what machines may need, but a check with these options does not try.
pub(super) fn not_tried(options: &TrialOptions) -> Vec<&'static str> {
    let mut steps = Vec::new();
    if options.guest.address.is_none() {
        steps.push(
            "whether the guest reads its boot medium, and the search for an address: --address",
        );
    }
    if options.datastore_cluster.is_none() {
        steps.push("a datastore cluster: --datastore-cluster");
    }
    if options.folder.is_none() {
        steps.push("a folder: --folder");
    }
    if options.port_group.is_none() {
        steps.push("another port group than that of the VM template: --port-group");
    }
    if options.no_data_disks {
        steps.push("data disks, because of --no-data-disks");
    }
    steps.extend([
        "whether the guest finds its disks and joins, and the virtual address of the API server",
        "other compute clusters, further NICs, scheduling rules, and changes of marks",
        "the console, a restart, and a shutdown by the guest",
    ]);
    steps
}

/// Returns the disks without their datastores.
fn disks(options: &TrialOptions) -> Vec<v1::DiskSpec> {
    let provisioning = match options.provisioning {
        None => v1::Provisioning::Unspecified,
        Some(Provisioning::Thin) => v1::Provisioning::Thin,
        Some(Provisioning::Thick) => v1::Provisioning::Thick,
        Some(Provisioning::LazyZeroed) => v1::Provisioning::LazyZeroed,
    };
    let all = (1..)
        .zip(DISKS_GIB)
        .map(|(sequence, size_gib)| v1::DiskSpec {
            sequence,
            size_gib,
            system: sequence == 1,
            provisioning: provisioning.into(),
            datastore_urn: String::new(),
        });
    all.filter(|disk| disk.system || !options.no_data_disks)
        .collect()
}

fn datastore_of(
    disk: &v1::DiskSpec,
    options: &TrialOptions,
    template: &v1::Template,
) -> v1::DatastoreReference {
    let is_named = options.datastore.is_some() || options.datastore_cluster.is_some();
    v1::DatastoreReference {
        name: options.datastore.clone().unwrap_or_default(),
        cluster_name: options.datastore_cluster.clone().unwrap_or_default(),
        urn: if is_named {
            String::new()
        } else {
            template.system_datastore_urn.clone()
        },
        needed_gib: if disk.system {
            template.system_disk_gib
        } else {
            disk.size_gib
        },
        provisioning: disk.provisioning,
    }
}

/// Returns the network of the NIC, unless neither the options nor the VM template have one.
async fn network(
    site: &Session,
    options: &TrialOptions,
    template_urn: &str,
) -> Result<Option<v1::NetworkReference>, MachineError> {
    let Some(name) = &options.port_group else {
        let template: wire::Vm = site.vrm.get_stable(&path_of(template_urn)?, &[]).await?;
        let has_nic = template.vm_config.nics.is_some_and(|nics| !nics.is_empty());
        // An empty reference selects the port group of the VM template.
        return Ok(has_nic.then(v1::NetworkReference::default));
    };
    let all = inventory::port_groups(site).await?;
    let network = inventory::select("--port-group", Some(name), all, |found| &found.name)?;
    Ok(Some(v1::NetworkReference {
        switch_name: network.switch_name,
        port_group_name: network.port_group.name,
        port_group_urn: String::new(),
    }))
}

fn named(name: String) -> v1::Reference {
    v1::Reference {
        name,
        urn: String::new(),
    }
}

impl<R: FnMut(Finding)> Trial<'_, R> {
    /// Opens a session, and returns the request for the VM. Deletes what a killed check has left.
    pub(super) async fn plan(
        &mut self,
        request: v1::OpenSessionRequest,
        options: &TrialOptions,
    ) -> Result<v1::CreateMachineRequest, MachineError> {
        let (session, site) = self.service.sessions.open(request).await?;
        self.session.clone_from(&session);
        let request = v1::WatchTasksRequest {
            session: session.clone(),
        };
        self.ends = seen(self.service.watch_tasks(Request::new(request)).await)?;
        let templates = inventory::templates(&site).await?;
        let listed = inventory::select(
            "--template",
            options.template.as_deref(),
            templates,
            |found| &found.name,
        )?;
        let mut wanted = v1::ResolvePlacementRequest {
            session: session.clone(),
            template: Some(named(listed.name)),
            ..v1::ResolvePlacementRequest::default()
        };
        let template = self
            .resolve(wanted.clone())
            .await?
            .template
            .unwrap_or_default();

        self.ended
            .template_datastore_urn
            .clone_from(&template.system_datastore_urn);

        self.begin(Step::ResolveNames)?;
        if let Some(name) = &options.iso_datastore {
            let all = inventory::datastores(&site, &[]).await?;
            let found = inventory::select("--iso-datastore", Some(name), all, |found| &found.name)?;
            self.iso_datastore_urn = Some(found.urn);
        }
        let mut disks = disks(options);
        wanted.folder = options.folder.clone().map(named);
        wanted.networks = Vec::from_iter(network(&site, options, &template.urn).await?);
        wanted.datastores = disks
            .iter()
            .map(|disk| datastore_of(disk, options, &template))
            .collect();
        let total_gib: u64 = wanted.datastores.iter().map(|store| store.needed_gib).sum();
        let placement = self.resolve(wanted).await?;
        for (disk, urn) in disks.iter_mut().zip(placement.datastore_urns) {
            disk.datastore_urn = urn;
        }
        let port_groups = placement.port_group_urns.into_iter();
        let plan = v1::CreateMachineRequest {
            session,
            attempt: uuid::Uuid::new_v4().to_string(),
            // The mark of a machine has slashes, which a site may refuse.
            owner: Some(v1::Owner {
                cluster: format!("{NAME}/{NAME}"),
                ..owner()
            }),
            name: NAME.to_owned(),
            template_urn: template.urn,
            compute_cluster_urn: placement.compute_cluster_urn,
            folder_urn: placement.folder_urn,
            cpus: CPUS,
            memory_mib: MEMORY_MIB,
            disks,
            nics: port_groups
                .map(|port_group_urn| v1::NicSpec { port_group_urn })
                .collect(),
            boot_media_path: String::new(),
        };
        self.begin(Step::FindVm)?;
        self.remove(&plan, false).await?;
        if options.clean_up {
            return Ok(plan);
        }
        self.check_address(&options.guest).await?;
        let message = format!(
            "creating VM {NAME} from {}, with {CPUS} CPUs, {MEMORY_MIB} MiB and {total_gib} GiB of \
             disks, which can take minutes; it is deleted in any case",
            template.name
        );
        (self.report)(Finding::new(Severity::Ok, Step::Template.name(), message));
        Ok(plan)
    }

    async fn resolve(
        &mut self,
        wanted: v1::ResolvePlacementRequest,
    ) -> Result<v1::Placement, MachineError> {
        let placement = seen(self.service.resolve_placement(Request::new(wanted)).await)?;
        match placement.unresolved.first() {
            Some(missing) => Err(MachineError::new(missing.reason(), &missing.message)),
            None => Ok(placement),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn has_the_sizes_of_a_control_plane_machine_of_the_default_template() {
        let template = include_str!("../../../../templates/cluster-template.yaml");
        let machine = template
            .split("\n---\n")
            .find(|document| document.contains("DCS_CONTROL_PLANE_CPUS"))
            .unwrap();
        let sizes: Vec<u64> = machine
            .lines()
            .filter_map(|line| line.trim().strip_prefix("- quantity: ")?.parse().ok())
            .collect();
        assert_eq!(sizes, DISKS_GIB);
        assert!(machine.contains(&format!("_CPUS:={CPUS}}}")));
        assert!(machine.contains(&format!("_MEMORY:={MEMORY_MIB}}}")));
    }
}
