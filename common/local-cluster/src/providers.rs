//! The providers of a management cluster, and where they are installed.

/// A provider.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Provider {
    /// Name of the process and its log.
    pub name: &'static str,
    /// Namespace of its Deployment.
    pub namespace: &'static str,
    /// Service account of its Deployment.
    pub service_account: &'static str,
}

impl Provider {
    /// Returns the name under which the API server logs the requests of the manager.
    pub fn user_name(&self) -> String {
        format!(
            "system:serviceaccount:{}:{}",
            self.namespace, self.service_account
        )
    }
}

/// Upstream's core provider.
pub const CORE: Provider = Provider {
    name: "core",
    namespace: "capi-system",
    service_account: "capi-manager",
};

/// The kubeadm bootstrap provider, of this project or of upstream.
pub const BOOTSTRAP: Provider = Provider {
    name: "bootstrap-kubeadm",
    namespace: "capi-kubeadm-bootstrap-system",
    service_account: "capi-kubeadm-bootstrap-manager",
};

/// The kubeadm control plane provider, of this project or of upstream.
pub const CONTROL_PLANE: Provider = Provider {
    name: "controlplane-kubeadm",
    namespace: "capi-kubeadm-control-plane-system",
    service_account: "capi-kubeadm-control-plane-manager",
};

/// The DCS infrastructure provider.
pub const DCS: Provider = Provider {
    name: "dcs-controller",
    namespace: "capdcs-system",
    service_account: "capdcs-manager",
};

/// The add-on for backups. It is not among [`ALL`].
pub const BACKUP: Provider = Provider {
    name: "backup",
    namespace: "basalt-backup-system",
    service_account: "basalt-backup-manager",
};

/// All providers. Their order determines the ports of the managers.
pub const ALL: [Provider; 4] = [CORE, BOOTSTRAP, CONTROL_PLANE, DCS];
