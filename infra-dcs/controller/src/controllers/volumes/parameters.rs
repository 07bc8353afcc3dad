//! Validates a claim and its `StorageClass`.

use dcs_api::volumes::{Storage, Volumes};
use dcs_proto::v1::Provisioning;

use super::objects::{Claim, Class};

const FILE_SYSTEM: &str = "csi.storage.k8s.io/fstype";

/// How the volume of a claim is created.
#[derive(Debug)]
pub(super) struct Parameters<'a> {
    pub claim: &'a Claim,
    pub class: &'a Class,
    /// The places to try, in this order.
    pub storage: Vec<Storage<'a>>,
    pub provisioning: Provisioning,
    pub file_system: &'static str,
}

impl<'a> Parameters<'a> {
    /// Fails with a message that names the field or parameter.
    pub fn new(claim: &'a Claim, class: &'a Class, allowed: &'a Volumes) -> Result<Self, String> {
        if let Some(problem) = unsupported(claim) {
            return Err(format!("{problem}; correct that in a new claim"));
        }
        let mut parameters = Self {
            claim,
            class,
            storage: allowed.storage().collect(),
            provisioning: Provisioning::Unspecified,
            file_system: "xfs",
        };
        let of_class = |problem: &str| format!("StorageClass {}: {problem}", claim.class_name());
        if class.parameters.contains_key("datastore")
            && class.parameters.contains_key("datastoreCluster")
        {
            return Err(of_class(
                "set only one of the parameters datastore and datastoreCluster",
            ));
        }
        if !class.allowed_topologies.is_empty() && !parameters.waits_for_pod() {
            return Err(of_class(
                "allowedTopologies needs volumeBindingMode WaitForFirstConsumer",
            ));
        }
        for (name, value) in &class.parameters {
            parameters
                .set(name, value)
                .map_err(|problem| of_class(&format!("the parameter {name} {problem}")))?;
        }
        Ok(parameters)
    }

    pub fn waits_for_pod(&self) -> bool {
        self.class.volume_binding_mode == "WaitForFirstConsumer"
    }

    pub fn size_gb(&self) -> u64 {
        self.claim.spec.resources.requests.gb()
    }

    fn set(&mut self, name: &str, value: &'a str) -> Result<(), String> {
        match (name, value.to_lowercase().as_str()) {
            ("datastore", _) => self.select(Storage::Datastore(value))?,
            ("datastoreCluster", _) => self.select(Storage::DatastoreCluster(value))?,
            ("provisioning", "thin") => self.provisioning = Provisioning::Thin,
            ("provisioning", "thick") => self.provisioning = Provisioning::Thick,
            ("provisioning", "lazyzeroed") => self.provisioning = Provisioning::LazyZeroed,
            ("provisioning", _) => return Err("must be Thin, Thick or LazyZeroed".to_owned()),
            (FILE_SYSTEM, "ext4") => self.file_system = "ext4",
            (FILE_SYSTEM, "xfs") => self.file_system = "xfs",
            (FILE_SYSTEM, _) => return Err("must be ext4 or xfs".to_owned()),
            _ => {
                return Err(format!(
                    "is unknown; use datastore, datastoreCluster, provisioning or {FILE_SYSTEM}"
                ));
            }
        }
        Ok(())
    }

    fn select(&mut self, wanted: Storage<'a>) -> Result<(), String> {
        if !self.storage.contains(&wanted) {
            let allowed = self.storage.iter().map(|storage| match storage {
                Storage::Datastore(name) => format!("datastore {name}"),
                Storage::DatastoreCluster(name) => format!("datastoreCluster {name}"),
            });
            let allowed = allowed.collect::<Vec<_>>().join(" or ");
            return Err(format!(
                "names storage that the cluster may not use; use {allowed}"
            ));
        }
        self.storage = vec![wanted];
        Ok(())
    }
}

fn unsupported(claim: &Claim) -> Option<&'static str> {
    let spec = &claim.spec;
    if spec
        .access_modes
        .iter()
        .any(|mode| !mode.starts_with("ReadWriteOnce"))
    {
        Some("spec.accessModes: a volume has one node, so use ReadWriteOnce or ReadWriteOncePod")
    } else if spec.data_source_ref.is_some() {
        Some("spec.dataSource: clones and snapshots are not supported")
    } else if spec.selector.is_some() {
        Some("spec.selector: it selects only existing PersistentVolumes")
    } else if !spec.volume_attributes_class_name.is_empty() {
        Some("spec.volumeAttributesClassName: it is not supported")
    } else if spec.resources.requests.gb() == 0 {
        Some("spec.resources.requests.storage: it must be a size such as 10Gi")
    } else {
        None
    }
}
