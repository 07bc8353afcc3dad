//! Observed state, on which decisions about a `KubeadmConfig` are based.

use std::sync::Arc;

use cluster_api::{
    conditions,
    v1beta2::{Cluster, GROUP, Machine, MachineInitialization, MachinePool, MachineSpec},
};
use kube::ResourceExt;
use kubeadm::api::{
    spec::{ClusterConfiguration, JoinConfiguration},
    v1beta2::KubeadmConfig,
};
use manager::{Informer, ObjectKey};

/// Objects that a decision is based on, as of the caches.
#[derive(Clone, Debug)]
pub struct Facts {
    /// The config.
    pub config: Arc<KubeadmConfig>,
    /// The machine or pool that uses the config.
    pub owner: Owner,
    /// The cluster of the owner.
    pub cluster: Arc<Cluster>,
    /// State of the Secret with the bootstrap data. Only read if a decision depends on it.
    pub data_secret: DataSecret,
}

/// Caches of the objects that decisions are based on.
#[derive(Clone)]
pub struct Caches {
    /// Configs.
    pub configs: Informer<KubeadmConfig>,
    /// Clusters.
    pub clusters: Informer<Cluster>,
    /// Machines.
    pub machines: Informer<Machine>,
    /// Machine pools. `None` if their feature gate is disabled.
    pub pools: Option<Informer<MachinePool>>,
}

impl Caches {
    /// Returns the facts about a config, or `None` if the config, its owner or its cluster does not
    /// exist.
    pub fn observe(&self, key: &ObjectKey) -> Option<Facts> {
        let config = self.configs.get(key)?;
        let owner = self.owner_of(&config)?;
        let cluster = self.clusters.get(&key.with_name(&owner.cluster_name))?;
        Some(Facts {
            config,
            owner,
            cluster,
            data_secret: DataSecret::Unknown,
        })
    }

    /// Returns the owner of a config: the first `Machine` or `MachinePool` in its owner references.
    fn owner_of(&self, config: &KubeadmConfig) -> Option<Owner> {
        let namespace = config.namespace()?;
        let references = config
            .metadata
            .owner_references
            .as_deref()
            .unwrap_or_default();
        let mut core = references
            .iter()
            .filter(|owner| cluster_api::owner::group_of(&owner.api_version) == GROUP);
        let found = core.find(|owner| {
            owner.kind == "Machine" || (owner.kind == "MachinePool" && self.pools.is_some())
        })?;
        let key = ObjectKey::new(&namespace, &found.name);
        match &self.pools {
            Some(pools) if found.kind == "MachinePool" => {
                pools.get(&key).map(|pool| Owner::from_machine_pool(&pool))
            }
            _ => self
                .machines
                .get(&key)
                .map(|machine| Owner::from_machine(&machine)),
        }
    }
}

/// Machine that the bootstrap data is for, or machine pool whose machines share it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Owner {
    /// Name of the machine or pool.
    pub name: String,
    /// Whether the owner is a pool.
    pub is_pool: bool,
    /// Name of the cluster.
    pub cluster_name: String,
    /// Kubernetes version of the machines, as set by the user.
    pub version: String,
    /// Name of the Secret with the bootstrap data, once core Cluster API has set it.
    pub data_secret_name: Option<String>,
    /// Whether the machine belongs to the control plane. Always false for pools.
    pub is_control_plane: bool,
    /// Whether the owner is being deleted.
    pub is_deleting: bool,
    /// Whether all machines have a node.
    pub has_joined: bool,
    /// Whether the infrastructure is provisioned. The machine has then read its bootstrap data.
    pub is_provisioned: bool,
}

impl Owner {
    /// Reads the state of a machine.
    pub fn from_machine(machine: &Machine) -> Self {
        let initialization = machine
            .status
            .as_ref()
            .and_then(|status| status.initialization.as_ref());
        Self {
            is_control_plane: machine.is_control_plane(),
            is_deleting: machine.is_deleting(),
            has_joined: machine.node_name().is_some(),
            ..Self::new(
                machine.name_any(),
                &machine.spec,
                &machine.spec.cluster_name,
                initialization,
            )
        }
    }

    /// Reads the state of a machine pool.
    pub fn from_machine_pool(pool: &MachinePool) -> Self {
        let initialization = pool
            .status
            .as_ref()
            .and_then(|status| status.initialization.as_ref());
        Self {
            is_pool: true,
            is_deleting: pool.metadata.deletion_timestamp.is_some(),
            has_joined: pool.has_all_nodes(),
            ..Self::new(
                pool.name_any(),
                &pool.spec.template.spec,
                &pool.spec.cluster_name,
                initialization,
            )
        }
    }

    fn new(
        name: String,
        spec: &MachineSpec,
        cluster: &str,
        facts: Option<&MachineInitialization>,
    ) -> Self {
        Self {
            name,
            is_pool: false,
            cluster_name: cluster.to_owned(),
            version: spec.version.clone(),
            data_secret_name: spec.bootstrap.data_secret_name.clone(),
            is_control_plane: false,
            is_deleting: false,
            has_joined: false,
            is_provisioned: facts
                .and_then(|facts| facts.infrastructure_provisioned)
                .unwrap_or(false),
        }
    }
}

/// State of the Secret with the bootstrap data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DataSecret {
    /// Not read yet.
    Unknown,
    /// The Secret exists.
    Present,
    /// The Secret was created, but does not exist.
    Lost,
}

impl Facts {
    /// Whether the control plane has been initialized: its API server has responded at least once.
    pub fn is_control_plane_initialized(&self) -> bool {
        conditions::is_true(self.cluster.conditions(), "ControlPlaneInitialized")
            || self.cluster.is_control_plane_initialized()
    }

    /// Returns the protocol of the restore whose data the machine waits for.
    pub fn restore(&self) -> Option<&String> {
        if !self.owner.is_control_plane {
            return None;
        }
        self.config.annotations().get(kubeadm::restore::ANNOTATION)
    }

    /// Returns the `clusterConfiguration`, or an empty one.
    pub fn cluster_configuration(&self) -> ClusterConfiguration {
        self.config
            .spec
            .0
            .cluster_configuration
            .clone()
            .unwrap_or_default()
    }

    /// Returns the `joinConfiguration`, or an empty one.
    pub fn join_configuration(&self) -> JoinConfiguration {
        self.config
            .spec
            .0
            .join_configuration
            .clone()
            .unwrap_or_default()
    }

    /// Whether the cluster uses external etcd.
    pub fn has_external_etcd(&self) -> bool {
        let cluster = self.config.spec.0.cluster_configuration.as_ref();
        cluster
            .and_then(|cluster| cluster.etcd.as_ref()?.external.as_ref())
            .is_some()
    }

    /// Returns `host:port` of the API server, once it is known.
    pub fn endpoint(&self) -> Option<String> {
        self.cluster.spec.control_plane_endpoint.address()
    }

    /// Returns the token with which the machine joins, if it uses one.
    pub fn discovery_token(&self) -> Option<&str> {
        let discovery = self
            .config
            .spec
            .0
            .join_configuration
            .as_ref()?
            .discovery
            .as_ref()?;
        // A discovery file takes precedence, so the token is not used.
        if discovery.file.is_some() {
            return None;
        }
        Some(discovery.bootstrap_token.as_ref()?.token.as_str()).filter(|token| !token.is_empty())
    }
}
