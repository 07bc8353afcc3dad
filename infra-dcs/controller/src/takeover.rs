//! The `takeover` command: prints what this provider will do with the objects that another
//! implementation of this API left. It reads them into the caches of the controllers, and uses the
//! decisions of the controllers.

use std::{
    collections::BTreeSet,
    fmt::{self, Display, Formatter},
    time::Duration,
};

use cluster_api::{labels, paused, v1beta2::Cluster};
use jiff::Timestamp;
use kube::{Resource, ResourceExt};
use manager::{Manager, ManagerError, ObjectKey, ReconcileError, Writer, secrets::SecretCache};

use crate::{
    api::{
        self, DCSCluster, DCSIpHostnamePool, DCSMachine, cluster::LoadBalancerType, pool::DiskPhase,
    },
    caches::Caches,
    controllers::{
        disks::{
            Suspension,
            decide::{ConvertibleDisk, DesiredAttachment},
        },
        encryption, machine, pool,
    },
    records::{
        ip_claims::{self, IpClaims},
        machine::MachineRecord,
        rules::{Role, control_plane_rule},
    },
    site::{Takeovers, credentials},
};

/// Time within which all objects must be listed.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Start of the names of the Secrets with files that the package of the published provider
/// installs.
const PACKAGED_FILES: &str = "dcs-kubernetes-";

/// The plan could not be created, or needs decisions.
#[derive(Debug, thiserror::Error)]
pub enum TakeoverError {
    /// The objects could not be listed.
    #[error(transparent)]
    Manager(#[from] ManagerError),
    /// A Secret could not be read.
    #[error("cannot read a Secret: {0}")]
    Secret(#[from] ReconcileError),
    /// Some objects need a decision.
    #[error("{0} items need a decision; they begin with an exclamation mark")]
    Undecided(usize),
}

/// Part of a plan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Item {
    /// The provider does this.
    Action(String),
    /// A user must do or decide this.
    Decision(String),
}

/// What this provider will do, by object.
#[derive(Debug, Default)]
pub struct TakeoverPlan(Vec<(String, Vec<Item>)>);

impl TakeoverPlan {
    /// Returns the number of items that need a decision.
    pub fn decisions(&self) -> usize {
        let items = self.0.iter().flat_map(|(_, items)| items);
        items
            .filter(|item| matches!(item, Item::Decision(_)))
            .count()
    }

    fn add<K: Resource<DynamicType = ()>>(&mut self, object: &K, mut items: Vec<Item>) {
        let others = api::other_finalizers(object.meta());
        if !others.is_empty() {
            items.push(Item::Decision(format!(
                "if the controller of finalizer {} will be uninstalled, remove the finalizer: \
                 this provider does not",
                others.join(", ")
            )));
        }
        self.0
            .push((format!("{} {}", K::kind(&()), ObjectKey::of(object)), items));
    }
}

impl Display for TakeoverPlan {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> fmt::Result {
        for (object, items) in self.0.iter().filter(|(_, items)| !items.is_empty()) {
            writeln!(formatter, "{object}")?;
            for item in items {
                match item {
                    Item::Action(text) => writeln!(formatter, "    {text}")?,
                    Item::Decision(text) => writeln!(formatter, "  ! {text}")?,
                }
            }
        }
        let unchanged = self.0.iter().filter(|(_, items)| items.is_empty()).count();
        writeln!(
            formatter,
            "{unchanged} of {} objects remain unchanged",
            self.0.len()
        )
    }
}

/// Prints the plan. Fails if it needs decisions.
pub async fn run(manager: Manager) -> Result<(), TakeoverError> {
    let plan = plan(manager).await?;
    print!("{plan}");
    match plan.decisions() {
        0 => Ok(()),
        count => Err(TakeoverError::Undecided(count)),
    }
}

/// Returns the plan for all objects that the manager watches.
pub async fn plan(mut manager: Manager) -> Result<TakeoverPlan, TakeoverError> {
    let caches = Caches::new(&mut manager);
    let secrets = manager.secrets();
    let now = manager.clock().now();
    let writer = manager.writer();
    manager.fill_caches(TIMEOUT).await?;
    let mut plan = TakeoverPlan::default();
    for infra in caches.infras.all() {
        plan.add(
            &*infra,
            of_cluster(&caches, &secrets, &writer, &infra).await?,
        );
    }
    for pool in caches.pools.all() {
        plan.add(&*pool, of_pool(&caches, &pool, now));
    }
    for machine in caches.machines.all() {
        plan.add(&*machine, of_machine(&caches, &machine, now));
    }
    for template in caches.templates.all() {
        plan.add(&*template, Vec::new());
    }
    Ok(plan)
}

async fn of_cluster(
    caches: &Caches,
    secrets: &SecretCache,
    writer: &Writer,
    infra: &DCSCluster,
) -> Result<Vec<Item>, ReconcileError> {
    let mut items = Vec::new();
    let Some(cluster) = caches.cluster_of(infra) else {
        return Ok(vec![Item::Decision(
            "create its Cluster, or delete it: it is not reconciled without one".into(),
        )]);
    };
    if paused::is_paused(Some(&cluster), &infra.metadata) {
        items.push(Item::Action("wait until the cluster is resumed".into()));
    }
    let machines = caches.machines_of_cluster(&ObjectKey::of(&*cluster));
    let is_pending = machines.iter().any(|machine| {
        !machine
            .annotations()
            .contains_key(crate::records::machine::ANNOTATION)
    });
    items.extend(of_credentials(caches, secrets, infra, is_pending).await?);
    if let Some(rule) = infra
        .status
        .as_ref()
        .and_then(|status| status.control_plane_ha.as_ref())
    {
        let enabled = infra
            .spec
            .control_plane_ha
            .as_ref()
            .and_then(|ha| ha.enabled)
            == Some(true);
        let verb = if enabled { "keep" } else { "delete" };
        if rule.rule_name.is_some()
            && !infra
                .annotations()
                .contains_key(Role::ControlPlane.annotation())
        {
            items.push(Item::Action(format!(
                "{verb} exclusion rule {}",
                control_plane_rule(infra)
            )));
        }
    }
    items.extend(of_control_plane(caches, secrets, writer, infra, &cluster).await?);
    if is_pending {
        items.push(Item::Action(
            "leave CoreDNS and kube-proxy to the control plane provider; remove its annotations \
             skip-coredns and skip-kube-proxy"
                .into(),
        ));
    }
    Ok(items)
}

/// Returns what the login needs. `is_pending` is whether the cluster has machines that are not
/// taken over yet.
async fn of_credentials(
    caches: &Caches,
    secrets: &SecretCache,
    infra: &DCSCluster,
    is_pending: bool,
) -> Result<Option<Item>, ReconcileError> {
    let Some(name) = infra.spec.secret_name() else {
        let decision = "use an identity that allows this namespace and has spec.allowTakeover";
        return Ok(
            (is_pending && caches.identities.takeovers(infra) != Takeovers::Any)
                .then(|| Item::Decision(decision.into())),
        );
    };
    let Some(secret) = secrets.get(&ObjectKey::of(infra).with_name(name)).await? else {
        return Ok(Some(Item::Decision(format!(
            "create Secret {name} with the credentials of the site"
        ))));
    };
    Ok(match credentials::for_cluster(&secret, infra) {
        Err(error) => Some(Item::Decision(format!("correct the credentials: {error}"))),
        Ok(read) if is_pending && read.ca_bundle.is_empty() && !read.insecure_skip_tls_verify => {
            Some(Item::Action(format!(
                "verify the certificate of the site; if `basalt-dcs-adapter check` does not trust \
                 it, add caBundle to Secret {name}"
            )))
        }
        Ok(_) => None,
    })
}

/// Returns what new machines would lack that the other implementation has supplied.
async fn of_control_plane(
    caches: &Caches,
    secrets: &SecretCache,
    writer: &Writer,
    infra: &DCSCluster,
    cluster: &Cluster,
) -> Result<Vec<Item>, ReconcileError> {
    let key = ObjectKey::of(cluster);
    let mut is_foreign = false;
    let mut may_encrypt = false;
    let mut files = BTreeSet::new();
    for machine in caches.machines_of_cluster(&key) {
        if !machine.was_provisioned() {
            continue;
        }
        let Some(owner) = caches.owner_of(&machine) else {
            continue;
        };
        if MachineRecord::from_machine(&machine).is_ok_and(|record| record.media.is_some()) {
            continue;
        }
        let config = encryption::config_of(writer, &owner).await?;
        if machine.labels().contains_key(labels::CONTROL_PLANE) {
            is_foreign = true;
            may_encrypt |= encryption::may_encrypt(config.as_ref());
        }
        let sources = config
            .iter()
            .flat_map(|config| &config.spec.0.files)
            .filter_map(|file| file.content_from.as_ref());
        files.extend(sources.map(|source| source.secret.name.clone()));
    }
    let mut decisions = Vec::new();
    let has_reference = infra.spec.encryption_provider_config_ref.is_some();
    // The other implementation replaces a file of the KubeadmControlPlane with its own key, so that
    // does not count.
    if may_encrypt
        && !has_reference
        && secrets
            .get(&key.with_name(encryption::secret_name(cluster)))
            .await?
            .is_none()
    {
        decisions.push(encryption::describe_missing(cluster));
    }
    for name in files {
        match secrets.get(&key.with_name(&name)).await? {
            None => decisions.push(format!(
                "create Secret {name}, from which new machines get files"
            )),
            Some(secret)
                if name.starts_with(PACKAGED_FILES)
                    && !secret.labels().contains_key(labels::MOVE) =>
            {
                decisions.push(format!(
                    "Secret {name} may be deleted with the other provider, but new machines get \
                     files from it: create it again from a copy without owners and annotations, \
                     with only the label {}",
                    labels::MOVE
                ));
            }
            Some(_) => {}
        }
    }
    let balancer = &infra.spec.control_plane_load_balancer;
    let mut items: Vec<_> = decisions.into_iter().map(Item::Decision).collect();
    if is_foreign && balancer.type_ == LoadBalancerType::Internal && balancer.image.is_none() {
        items.push(Item::Decision(
            "set controlPlaneLoadBalancer.image, so that new machines serve the virtual address"
                .into(),
        ));
    }
    Ok(items)
}

/// Returns the claims of a pool after the first reconcile.
fn claims(caches: &Caches, pool: &DCSIpHostnamePool, now: Timestamp) -> IpClaims {
    let holders = caches.holders(pool);
    ip_claims::reconcile(
        pool,
        &holders
            .iter()
            .map(pool::claiming_machine)
            .collect::<Vec<_>>(),
        now,
    )
}

fn of_pool(caches: &Caches, pool: &DCSIpHostnamePool, now: Timestamp) -> Vec<Item> {
    let before = ip_claims::from_pool(pool);
    let after = claims(caches, pool, now);
    let new = after.iter().filter(|(ip, _)| !before.contains_key(*ip));
    let claim = |(ip, claim): (&String, &ip_claims::IpClaim)| {
        format!("claim entry {ip} for DCSMachine {}", claim.machine)
    };
    let mut items: Vec<Item> = new.map(claim).map(Item::Action).collect();
    let records = match crate::records::disks::from_pool(pool) {
        Ok(records) => records,
        Err(message) => return vec![Item::Decision(message)],
    };
    let is_recorded = pool
        .annotations()
        .contains_key(crate::records::disks::ANNOTATION);
    let mut claimed = pool.clone();
    claimed
        .annotations_mut()
        .extend([ip_claims::to_annotation(&after)]);
    for disk in caches.disks(&claimed, &records) {
        let key = &disk.key;
        let volume = records.get(key).and_then(|record| record.volume.as_ref());
        match (volume, &disk.convertible_disk, &disk.attachment) {
            (Some(urn), ..) if !is_recorded => {
                items.push(Item::Action(format!(
                    "take over volume {urn} as persistent disk {key}"
                )));
            }
            (None, Some(ConvertibleDisk { vm, sequence, .. }), _) => {
                items.push(Item::Action(format!(
                    "take over disk {sequence} of VM {vm} as persistent disk {key}"
                )));
            }
            (None, None, DesiredAttachment::Attach { vm, .. }) => {
                let name = &disk.name;
                items.push(Item::Action(format!(
                    "attach volume {name} to VM {vm}, and create it if it is missing"
                )));
            }
            _ => {}
        }
        // The disks of unused entries do not exist yet.
        let is_used = records.contains_key(key) || disk.holder.is_some();
        if is_used && let Some(Suspension::Failed(message)) = &disk.suspension {
            items.push(Item::Decision(format!("persistent disk {key}: {message}")));
        }
    }
    let failed = pool
        .status
        .iter()
        .flat_map(|status| &status.persistent_disk_status);
    for disk in failed.filter(|disk| disk.phase == Some(DiskPhase::Error)) {
        let error = disk.last_error.as_deref().unwrap_or_default();
        items.push(Item::Decision(format!(
            "persistent disk {}/{}: {error}",
            disk.ip, disk.slot
        )));
    }
    items
}

fn of_machine(caches: &Caches, machine: &DCSMachine, now: Timestamp) -> Vec<Item> {
    let name = machine.name_any();
    let spec = &machine.spec;
    let record = match MachineRecord::from_machine(machine) {
        Ok(record) => record,
        Err(message) => return vec![Item::Decision(message)],
    };
    if machine
        .annotations()
        .contains_key(crate::records::machine::ANNOTATION)
    {
        return Vec::new();
    }
    let mut items = Vec::new();
    if caches.owner_of(machine).is_none() {
        items.push(Item::Decision(
            "create its Machine, or delete it: it is not reconciled without one".into(),
        ));
    }
    if caches.other_claim_to_vm(machine).is_some() {
        items.push(Item::Decision(
            "another DCSMachine has the same spec.vmUrn: delete the wrong one".into(),
        ));
    }
    let pool = spec.ip_host_pool_ref.own_pool().unwrap_or_default();
    let Some(pool) = caches.pools.get(&ObjectKey::of(machine).with_name(pool)) else {
        items.push(Item::Decision(format!("create {}", spec.ip_host_pool_ref)));
        return items;
    };
    let ip = ip_claims::recorded_network(machine, Some(&record)).and_then(|network| network.ip);
    let is_deleting = machine.metadata.deletion_timestamp.is_some();
    items.push(match (&spec.vm_urn, &spec.provider_id) {
        (Some(urn), _) if is_deleting => Item::Action(format!("delete VM {urn}")),
        (None, _) if is_deleting => Item::Action("release its pool entry".into()),
        (Some(urn), Some(_)) => Item::Action(format!("adopt VM {urn}")),
        (None, Some(_)) => Item::Decision("set spec.vmUrn to the URN of its VM".into()),
        (None, None) if ip.is_none() => Item::Action("create its VM".into()),
        (_, None) => Item::Decision(
            "its VM is being created: wait until it is ready before you stop the other provider, \
             or delete the Machine"
                .into(),
        ),
    });
    match ip {
        None if spec.vm_urn.is_some() => {
            items.push(Item::Action(
                "find the pool entry of the VM by its address or name".into(),
            ));
        }
        Some(ip) => {
            let holder = claims(caches, &pool, now)
                .remove(&ip)
                .filter(|claim| claim.machine != name);
            items.extend(
                holder.map(|claim| {
                    Item::Decision(machine::duplicate_ip(&ip, &claim.machine).message)
                }),
            );
        }
        None => {}
    }
    let media = machine
        .status
        .as_ref()
        .filter(|status| status.cd_rom_file_deleted != Some(true));
    if let Some(file) = media.and_then(|status| status.cd_rom_file.as_ref()) {
        items.push(Item::Action(format!(
            "leave boot medium {file} on its datastore; delete it in DCS"
        )));
    }
    items
}
