//! Checks that a new control plane Machine could start, before one is deleted for it.
//!
//! Addresses and encryption keys are known only from the fields of the DCS provider. Where objects
//! lack these fields, nothing is an obstacle.

use std::{collections::BTreeMap, sync::Arc};

use cluster_api::{
    labels::RETAIN_VM,
    v1beta2::{Cluster, ContractReference, Machine},
};
use kube::{ResourceExt, api::DynamicObject};
use kubeadm::{
    api::spec::KubeadmConfigSpec,
    encryption::{self, Configuration, Key},
    kubeconfig,
    pki::Purpose,
};
use manager::{ReconcileError, secrets::value};
use serde_json::{Value, json};

use super::{Replacer, items, missing_reference, template::refusal};
use crate::{api::validation::has_external_etcd, credentials::Reader};

const POOL: &str = "DCSIpHostnamePool";
/// Annotation with the record of a `DCSMachine`.
const RECORD: &str = "infrastructure.cluster.x-k8s.io/dcs-record";
/// Reason of a machine that waits for a free address.
pub const POOL_EXHAUSTED: &str = "IPPoolExhausted";

/// A control plane, as far as its next Machine depends on it.
pub struct Subject<'a> {
    pub cluster: &'a Cluster,
    pub config: &'a KubeadmConfigSpec,
    pub template: &'a ContractReference,
    pub machines: &'a [Arc<Machine>],
}

/// What was read for the next Machine.
#[derive(Clone, Debug, Default)]
pub struct Prerequisites {
    /// Cause and cure of a missing template, Secret or key.
    pub missing: Option<String>,
    /// Name of its pool, if that has no free entry.
    pub full_pool: Option<String>,
    /// Name of the Secret from which it gets its encryption keys, unless its files have them.
    pub encryption_secret: String,
    /// Whether the machines serve the address of the API server themselves.
    pub has_internal_load_balancer: bool,
    /// The infrastructure of the current Machines, by their names.
    pub vms: BTreeMap<String, Vm>,
}

#[derive(Clone, Debug, Default)]
pub struct Vm {
    pub state: VmState,
    /// The pool to which its address returns when it is deleted.
    pub frees: Option<String>,
    /// Fingerprints of the keys with which its API server writes.
    pub keys: Vec<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum VmState {
    #[default]
    Other,
    WithoutAddress,
    PoweredOff,
    /// The site does not know whether the VM runs.
    Unknown,
    Deleted,
}

fn pool_of(spec: &Value) -> Option<&str> {
    let reference = &spec["ipHostPoolRef"];
    match reference["kind"].as_str() {
        None | Some("" | POOL) => reference["name"].as_str(),
        Some(_) => None,
    }
}

impl Vm {
    fn of(machine: &Machine, object: &DynamicObject) -> Self {
        let mut conditions = items(&object.data["status"]["conditions"]).iter();
        let state = conditions.find_map(|condition| match condition["reason"].as_str()? {
            POOL_EXHAUSTED => Some(VmState::WithoutAddress),
            "VMNotRunning" => Some(VmState::PoweredOff),
            "VMStateUnknown" => Some(VmState::Unknown),
            "VMNotFound" => Some(VmState::Deleted),
            _ => None,
        });
        let annotations = [machine.annotations(), object.annotations()];
        let is_retained = annotations
            .iter()
            .any(|all| all.get(RETAIN_VM).is_some_and(|value| value == "true"));
        let record: Value = object
            .annotations()
            .get(RECORD)
            .and_then(|text| text.parse().ok())
            .unwrap_or_default();
        Self {
            state: state.unwrap_or_default(),
            frees: if is_retained {
                None
            } else {
                pool_of(&object.data["spec"]).map(str::to_owned)
            },
            keys: serde_json::from_value(record["media"]["encryption"]["keys"].clone())
                .unwrap_or_default(),
        }
    }
}

impl Prerequisites {
    /// Returns why no Machine could start after the deletion of `leaving`, or beside all current
    /// ones.
    pub fn obstacle(&self, leaving: Option<&str>) -> Option<String> {
        let freed = leaving.and_then(|name| self.vms.get(name)?.frees.as_ref());
        let pool = self.full_pool.as_ref().filter(|pool| Some(*pool) != freed);
        self.missing
            .clone()
            .or_else(|| pool.map(|pool| format!("{POOL} {pool} has no free address: add entries")))
    }

    /// Returns the Machines whose VMs have a state.
    pub fn machines(&self, state: VmState) -> impl Iterator<Item = &String> {
        self.vms
            .iter()
            .filter(move |(_, vm)| vm.state == state)
            .map(|(name, _)| name)
    }

    /// Describes a key in use that a new Machine would get neither from its files nor from the
    /// Secret.
    fn missing_key(&self, config: &Value, secret: Option<&[u8]>) -> Option<String> {
        let file = items(&config["files"])
            .iter()
            .find(|file| file["path"] == encryption::PATH);
        let file = match file {
            Some(file) if file["encoding"].is_null() && file["contentFormat"].is_null() => {
                Some(file["content"].as_str()?.as_bytes())
            }
            // The content of any other file is not known here.
            Some(_) => return None,
            None if config["ignition"].to_string().contains(encryption::PATH) => return None,
            None => None,
        };
        let offered: Vec<_> = file
            .into_iter()
            .chain(secret)
            .filter_map(Configuration::parse)
            .collect();
        let offered: Vec<_> = offered
            .iter()
            .flat_map(Configuration::keys)
            .map(Key::fingerprint)
            .collect();
        let (machine, _) = self
            .vms
            .iter()
            .find(|(_, vm)| vm.keys.iter().any(|key| !offered.contains(key)))?;
        let source = file.map_or_else(
            || format!("Secret {}", self.encryption_secret),
            |_| "spec.kubeadmConfigSpec.files".to_owned(),
        );
        Some(format!(
            "{source} lacks the encryption key of Machine {machine}: copy it from its {}, or from \
             `basalt-backup export`",
            encryption::PATH
        ))
    }
}

/// Whether a new Machine of an infrastructure template would get an address.
pub(super) enum PoolState {
    /// The pool does not report that it is full, or the template uses none.
    Available,
    Full {
        name: String,
    },
    /// Describes the template or the pool that does not exist, or what the template lacks.
    Unusable(String),
}

impl Replacer {
    /// Reads what the next control plane Machine needs.
    pub async fn prerequisites(
        &self,
        subject: Subject<'_>,
        reader: Reader<'_>,
    ) -> Result<Prerequisites, ReconcileError> {
        let namespace = &reader.cluster.namespace;
        let site = match &subject.cluster.spec.infrastructure_ref {
            Some(reference) if reference.kind == "DCSCluster" => {
                self.objects.get(reference, namespace).await?
            }
            _ => None,
        };
        let site = site
            .map(|site| site.data["spec"].clone())
            .unwrap_or_default();
        let named = site["encryptionProviderConfigRef"]["name"].as_str();
        let mut found = Prerequisites {
            encryption_secret: named.map_or_else(
                || encryption::secret_name(&reader.cluster.name),
                str::to_owned,
            ),
            has_internal_load_balancer: site["controlPlaneLoadBalancer"]["type"] == "internal",
            ..Prerequisites::default()
        };
        for machine in subject.machines {
            let object = self
                .objects
                .get(&machine.spec.infrastructure_ref, namespace)
                .await?;
            found
                .vms
                .extend(object.map(|object| (machine.name_any(), Vm::of(machine, &object))));
        }
        match self.pool_state(subject.template, namespace).await? {
            PoolState::Unusable(missing) => {
                self.confirm_template(&subject, namespace).await?;
                found.missing = Some(missing);
                return Ok(found);
            }
            PoolState::Full { name } => found.full_pool = Some(name),
            PoolState::Available => {}
        }
        found.missing = missing_secret(subject.config, &found, reader).await?;
        Ok(found)
    }

    /// Reads an infrastructure template and its pool.
    pub(super) async fn pool_state(
        &self,
        template: &ContractReference,
        namespace: &str,
    ) -> Result<PoolState, ReconcileError> {
        let missing = |object: &ContractReference| {
            Ok(PoolState::Unusable(format!(
                "{} {} is missing: create it",
                object.kind, object.name
            )))
        };
        let Some(object) = self.objects.get(template, namespace).await? else {
            return missing(template);
        };
        if let Some(cause) = refusal(&object) {
            let ContractReference { kind, name, .. } = template;
            return Ok(PoolState::Unusable(format!(
                "{kind} {name} cannot create a machine: {cause}"
            )));
        }
        let Some(name) = pool_of(&object.data["spec"]["template"]["spec"]) else {
            return Ok(PoolState::Available);
        };
        let reference = ContractReference {
            kind: POOL.to_owned(),
            name: name.to_owned(),
            ..template.clone()
        };
        let Some(pool) = self.objects.get(&reference, namespace).await? else {
            return missing(&reference);
        };
        if pool.data["status"]["free"] == 0 {
            return Ok(PoolState::Full {
                name: reference.name,
            });
        }
        Ok(PoolState::Available)
    }
}

async fn missing_secret(
    config: &KubeadmConfigSpec,
    found: &Prerequisites,
    reader: Reader<'_>,
) -> Result<Option<String>, ReconcileError> {
    let cluster = &reader.cluster.name;
    let purposes = Purpose::for_control_plane(has_external_etcd(config));
    for name in purposes
        .into_iter()
        .map(|purpose| purpose.secret_name(cluster))
    {
        if reader.get(&name).await?.is_none() {
            return Ok(Some(format!(
                "Secret {name} is missing: restore it; `basalt-backup export` has a copy"
            )));
        }
    }
    let name = kubeconfig::secret_name(cluster);
    if reader.get(&name).await?.is_none() {
        return Ok(Some(format!(
            "Secret {name} is missing: wait until it is generated again"
        )));
    }
    if let Some(missing) = missing_reference(reader, config).await? {
        return Ok(Some(missing));
    }
    // Most clusters have no record of a rotation, and its absence cannot be cached.
    if reader.age.is_none()
        && let Some(wrong) = reader.obstacle().await?
    {
        return Ok(Some(wrong));
    }
    let config = json!(config);
    let flags = items(&config["clusterConfiguration"]["apiServer"]["extraArgs"]);
    let encrypts = flags
        .iter()
        .any(|flag| flag["name"] == encryption::FLAG && flag["value"] == encryption::PATH);
    if !encrypts || found.vms.values().all(|vm| vm.keys.is_empty()) {
        return Ok(None);
    }
    let secret = reader.get(&found.encryption_secret).await?;
    Ok(found.missing_key(
        &config,
        secret
            .as_deref()
            .and_then(|secret| value(secret, encryption::KEY)),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_vm(object: Value) -> Prerequisites {
        let vm = Vm::of(
            &Machine::new("m", Default::default()),
            &serde_json::from_value(object).unwrap(),
        );
        Prerequisites {
            vms: [("m".to_owned(), vm)].into(),
            full_pool: Some("p".into()),
            ..Prerequisites::default()
        }
    }

    #[test]
    fn counts_only_an_address_that_returns_to_the_same_pool() {
        let of = |pool: &str, retain: &str| {
            with_vm(json!({
                "metadata": {"annotations": {RETAIN_VM: retain}},
                "spec": {"ipHostPoolRef": {"name": pool}},
            }))
        };
        assert_eq!(of("p", "").obstacle(Some("m")), None);
        assert!(of("p", "").obstacle(None).is_some());
        assert!(of("p", "true").obstacle(Some("m")).is_some());
        assert!(of("other", "").obstacle(Some("m")).is_some());
        assert_eq!(
            Prerequisites::default().obstacle(None),
            None,
            "other providers have no known pool"
        );
    }

    #[test]
    fn needs_the_key_that_the_machines_use() {
        let right = "resources: [{providers: [{aescbc: {keys: [{name: key1, secret: right}]}}]}]";
        let keys: Vec<_> = Configuration::parse(right.as_bytes())
            .unwrap()
            .keys()
            .map(Key::fingerprint)
            .collect();
        let record = json!({"media": {"encryption": {"keys": keys}}}).to_string();
        let found = with_vm(json!({"metadata": {"annotations": {RECORD: record}}}));
        assert_eq!(found.missing_key(&json!({}), Some(right.as_bytes())), None);
        assert!(
            found
                .missing_key(&json!({}), Some(right.replace("right", "wrong").as_bytes()))
                .is_some()
        );
        assert!(found.missing_key(&json!({}), None).is_some());
        let ignition =
            json!({"ignition": {"containerLinuxConfig": {"additionalConfig": encryption::PATH}}});
        assert_eq!(found.missing_key(&ignition, None), None);
        for (field, content) in [("content", json!(right)), ("contentFrom", json!({}))] {
            assert_eq!(
                found.missing_key(
                    &json!({"files": [{"path": encryption::PATH, field: content}]}),
                    None
                ),
                None
            );
        }
    }
}
