//! The names that a cluster can use at a site.

use dcs_api::{DCSClusterIdentity, class::Group, identity::Limits};
pub use formats::Inventory;

/// What could be read about the site of a cluster.
#[derive(Clone, Debug, Default)]
pub struct SiteFacts {
    /// What the site has.
    pub inventory: Inventory,
    /// The cluster's identity, with its limits and what its clusters use.
    pub identity: Option<DCSClusterIdentity>,
    /// What could not be read, and why.
    pub unreadable: Vec<String>,
}

impl SiteFacts {
    /// Returns the size of the system disk in the VM template of a group, if it is known.
    pub fn system_disk_gb(&self, group: &Group) -> Option<i64> {
        let sizes = self.inventory.system_disks_gb.as_ref()?;
        sizes.get(group.vm_template()?).copied()
    }
}

/// Returns the names that limits allow. An empty list limits nothing, unless the other kind of
/// storage is limited.
pub fn allowed(limits: &Limits) -> Inventory {
    let limit = |names: &[String]| (!names.is_empty()).then(|| names.to_vec());
    let datastores = limit(&limits.datastores);
    let datastore_clusters = limit(&limits.datastore_clusters);
    let no_storage = (datastores.is_some() || datastore_clusters.is_some()).then(Vec::new);
    Inventory {
        vm_templates: limit(&limits.vm_templates),
        system_disks_gb: None,
        compute_clusters: limit(&limits.compute_clusters),
        drs_compute_clusters: None,
        folders: limit(&limits.folders),
        port_groups: limit(&limits.port_groups),
        datastores: datastores.or(no_storage.clone()),
        datastore_clusters: datastore_clusters.or(no_storage),
    }
}

/// Returns the Kubernetes version in the name of one of Basalt's node images.
pub fn version_of(vm_template: &str) -> Option<&str> {
    let version = vm_template
        .strip_prefix("basalt-node-")?
        .split('-')
        .next()?;
    version
        .parse::<cluster_api::version::Version>()
        .is_ok()
        .then_some(version)
}
