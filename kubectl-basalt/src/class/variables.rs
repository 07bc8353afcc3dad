//! Which machines the variables of the class concern.

use dcs_api::class::Group;
use serde_json::{Map, Value, json};

use crate::object::is_empty;

/// The machines that are replaced when a variable changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Replaces {
    /// The variable describes the cluster as a whole.
    Nothing,
    /// Only control plane machines use the variable.
    ControlPlane,
    /// Only workers use the variable.
    Workers,
    /// All machines for which its value changes.
    All,
}

impl Replaces {
    /// Returns the effect of a variable.
    pub fn of(variable: &str) -> Self {
        match variable {
            "controlPlaneEndpoint"
            | "controlPlaneHA"
            | "controlPlaneMaxSurge"
            | "credentialsSecret"
            | "failureDomains"
            | "identity"
            | "kubeProxy"
            | "serviceAddresses"
            | "volumes" => Self::Nothing,
            "certSANs" | "controlPlaneArguments" | "oidc" | "podSecurity" => Self::ControlPlane,
            "taints" => Self::Workers,
            _ => Self::All,
        }
    }
}

/// Returns the settings whose change replaces the machines of a group.
pub fn machine_settings(group: &Group) -> Map<String, Value> {
    let own = if group.is_control_plane() {
        Replaces::ControlPlane
    } else {
        Replaces::Workers
    };
    let mut settings = group.values.clone();
    settings.retain(|name, _| [Replaces::All, own].contains(&Replaces::of(name)));
    settings.remove("versions");
    settings.insert("version".to_owned(), json!(group.version));
    settings.insert("vmTemplate".to_owned(), json!(group.vm_template()));
    if own == Replaces::ControlPlane {
        settings.insert("etcd".to_owned(), json!(group.etcd()));
    }
    settings.insert("failureDomain".to_owned(), json!(group.spec.failure_domain));
    settings
        .entry("pool")
        .or_insert_with(|| json!({"name": group.default_pool}));
    if own == Replaces::Workers || group.variables.disks.etcd == 0 {
        for (variable, field) in [("disks", "etcdGB"), ("placement", "etcdDatastore")] {
            if let Some(Value::Object(fields)) = settings.get_mut(variable) {
                fields.remove(field);
            }
        }
    }
    // The class renders the same for this value as for none.
    if let Some(Value::Object(fields)) = settings.get_mut("flannel") {
        fields.retain(|field, value| field != "checksumOffload" || *value != true);
    }
    remove_empty(&mut settings);
    settings
}

/// The class renders the same for an empty value as for none.
fn remove_empty(fields: &mut Map<String, Value>) {
    fields.retain(|_, value| !is_empty(value));
    fields
        .values_mut()
        .filter_map(Value::as_object_mut)
        .for_each(remove_empty);
}
