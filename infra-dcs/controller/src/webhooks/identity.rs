//! Compares objects with the `DCSClusterIdentity` of their cluster. The controllers check the same
//! again, so these rules only report it earlier, and refuse nothing that could be right.

use std::sync::Arc;

use cluster_api::labels::CLONED_FROM_NAME;
use dcs_api::{
    Paths,
    validation::{ValidationResult, ratchet},
};
use dcs_proto::credentials::is_same_site;
use kube::{Resource, ResourceExt};
use manager::{ObjectKey, webhook::FieldError};
use serde::Serialize;

use crate::{
    api::{DCSCluster, DCSClusterIdentity, DCSIpHostnamePool, DCSMachine, DCSMachineTemplate},
    caches::Caches,
    site::{AccessError, limits::LimitCheck},
};

/// Validates the access of a cluster to its identity, and its failure domains.
pub(super) fn cluster(
    caches: &Caches,
    old: Option<&DCSCluster>,
    new: &DCSCluster,
    paths: &Paths,
) -> ValidationResult {
    // A cluster that has lost its access can still be changed. One that gets another identity is
    // checked as a whole.
    let old_with_same = old.filter(|old| old.spec.identity_name() == new.spec.identity_name());
    let errors = |infra: &DCSCluster| match caches.identities.access(infra) {
        Ok(access) => access
            .identity
            .map(|identity| failure_domains(&identity, infra, paths))
            .unwrap_or_default(),
        Err(error @ AccessError::NamespaceNotAllowed { .. }) => {
            vec![FieldError::new(paths.identity, error.to_string())]
        }
        Err(error @ AccessError::OtherSite { .. }) => {
            vec![FieldError::new("spec.site", error.to_string())]
        }
        Err(AccessError::IdentityNotFound(_) | AccessError::Credentials(_)) => Vec::new(),
    };
    let mut found = added(old_with_same, new, errors);
    match (caches.identities.named_by(new), new.spec.identity_name()) {
        (Some(identity), _) if old.is_some() && old_with_same.is_none() => {
            found.extend(vm_at_other_site(caches, new, &identity, paths));
        }
        // As with a Secret, the order in which the objects are created does not matter.
        (None, Some(name)) => {
            return Ok(vec![format!(
                "{}: {}",
                paths.identity,
                AccessError::IdentityNotFound(name.into())
            )]);
        }
        _ => {}
    }
    refuse_unless_moving(caches, new, found)
}

/// Validates a `DCSMachineTemplate`.
pub(super) fn template(
    caches: &Caches,
    old: Option<&DCSMachineTemplate>,
    new: &DCSMachineTemplate,
) -> ValidationResult {
    let infra = caches
        .cluster_of(new)
        .and_then(|cluster| caches.infra_of_cluster(&cluster));
    within_limits(
        caches,
        infra.into_iter().collect(),
        old,
        new,
        |limits, template| {
            limits.machine("spec.template.spec", &template.spec.template.spec);
        },
    )
}

/// Validates a `DCSMachine`. One that is cloned from a template is left to its controller, because
/// its condition is easier to find than the log of the controller that clones it.
pub(super) fn machine(
    caches: &Caches,
    old: Option<&DCSMachine>,
    new: &DCSMachine,
) -> ValidationResult {
    if old.is_some()
        || new.spec.vm_urn.is_some()
        || new.annotations().contains_key(CLONED_FROM_NAME)
    {
        return Ok(Vec::new());
    }
    let infras = caches.infra_of(new).into_iter().collect();
    within_limits(caches, infras, None, new, |limits, machine| {
        limits.machine("spec", &machine.spec);
    })
}

/// Validates a pool.
pub(super) fn pool(
    caches: &Caches,
    old: Option<&DCSIpHostnamePool>,
    new: &DCSIpHostnamePool,
) -> ValidationResult {
    let machines = caches.machines_of_pool(&ObjectKey::of(new));
    let users = machines
        .iter()
        .filter_map(|machine| caches.infra_of(&**machine));
    within_limits(
        caches,
        users.chain(caches.infra_of(new)).collect(),
        old,
        new,
        |limits, pool| {
            for (index, entry) in pool.spec.pool.iter().enumerate() {
                limits.entry(&format!("spec.pool[{index}]"), entry);
            }
        },
    )
}

/// Refuses an object that none of its `users` could use. If they are not known yet, all clusters of
/// its namespace could be meant, or a future one, so the result is only a warning.
fn within_limits<K: Resource + Serialize>(
    caches: &Caches,
    users: Vec<Arc<DCSCluster>>,
    old: Option<&K>,
    new: &K,
    check: impl Fn(&mut LimitCheck<'_>, &K),
) -> ValidationResult {
    let is_known = !users.is_empty();
    let mut infras = if is_known { users } else { caches.infras.all() };
    infras.retain(|infra| infra.metadata.namespace == new.meta().namespace);
    infras.sort_by(|one, other| one.spec.identity_name().cmp(&other.spec.identity_name()));
    infras.dedup_by(|one, other| one.spec.identity_name() == other.spec.identity_name());
    let mut found = Vec::new();
    for infra in infras {
        let identity = caches
            .identities
            .access(&infra)
            .ok()
            .and_then(|access| access.identity);
        found = added(old, new, |object| {
            let Some(mut limits) = identity.as_deref().and_then(LimitCheck::new) else {
                return Vec::new();
            };
            check(&mut limits, object);
            limits.take()
        });
        if found.is_empty() {
            break;
        }
    }
    if is_known {
        refuse_unless_moving(caches, new, found)
    } else {
        Ok(warnings(&found))
    }
}

fn failure_domains(
    identity: &DCSClusterIdentity,
    infra: &DCSCluster,
    paths: &Paths,
) -> Vec<FieldError> {
    let Some(mut limits) = LimitCheck::new(identity) else {
        return Vec::new();
    };
    for (index, domain) in infra.spec.failure_domains.iter().enumerate() {
        limits.compute_cluster(
            &format!("{}[{index}].name", paths.failure_domains),
            &domain.name,
        );
    }
    limits.take()
}

/// Refuses an identity with which the VMs of a cluster would not be found. The URN of a VM begins
/// with that of its site.
fn vm_at_other_site(
    caches: &Caches,
    infra: &DCSCluster,
    identity: &DCSClusterIdentity,
    paths: &Paths,
) -> Option<FieldError> {
    let machines = caches.machines_of_cluster(&ObjectKey::of(&*caches.cluster_of(infra)?));
    let urns = machines
        .iter()
        .filter_map(|machine| machine.spec.vm_urn.as_deref());
    let mut sites = urns.filter_map(|urn| urn.strip_prefix("urn:sites:")?.split(':').next());
    let other = sites.find(|site| !is_same_site(site, &identity.spec.site))?;
    let message = format!(
        "DCSClusterIdentity {} is for site {}, but the cluster has VMs at site {other}; use an \
         identity of that site",
        identity.name_any(),
        identity.spec.site
    );
    Some(FieldError::new(paths.identity, message))
}

/// Returns the errors that the stored object does not have, so that narrower limits do not block
/// other changes.
fn added<K: Serialize>(
    old: Option<&K>,
    new: &K,
    errors: impl Fn(&K) -> Vec<FieldError>,
) -> Vec<FieldError> {
    match old {
        Some(old) => ratchet::added(errors(new), new, old, || errors(old)),
        None => errors(new),
    }
}

/// A move or restore creates objects that are older than the limits, in a namespace without its
/// labels. It must not fail half way, so errors are only warnings while a Cluster of the namespace
/// is paused.
fn refuse_unless_moving(
    caches: &Caches,
    object: &impl Resource,
    errors: Vec<FieldError>,
) -> ValidationResult {
    let is_moving = || {
        let mut clusters = caches.clusters.all().into_iter();
        clusters.any(|cluster| {
            cluster.metadata.namespace == object.meta().namespace
                && cluster.spec.paused == Some(true)
        })
    };
    if errors.is_empty() || is_moving() {
        Ok(warnings(&errors))
    } else {
        Err(errors)
    }
}

fn warnings(errors: &[FieldError]) -> Vec<String> {
    errors.iter().map(ToString::to_string).collect()
}
