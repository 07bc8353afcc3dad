//! Tells the user of the class at once what the webhooks of the derived objects would tell only core
//! Cluster API.
//!
//! A conflict with another object is a warning, because that object can change next.

use std::sync::Arc;

use dcs_api::{
    DCSCluster, Paths,
    class::Definition,
    limits::LimitCheck,
    validation::{
        ValidationResult, abandoned_volumes,
        class::{added, hidden_disk, variables},
    },
    volumes::Volumes,
};
use manager::{
    ObjectKey,
    webhook::{FieldError, Operation, Request},
};

use super::{doubts_about_endpoint, related_to_cluster};
use crate::caches::Caches;

/// Validates a Cluster. A move or a restore creates it paused, and must not fail.
pub(super) fn admit(
    caches: &Caches,
    request: &Request,
    has_load_balancer_image: bool,
) -> ValidationResult {
    let is_moved =
        request.operation == Operation::Create && request.object["spec"]["paused"] == true;
    let Some(new) = Definition::read(&request.object).filter(|_| !is_moved) else {
        return Ok(Vec::new());
    };
    let old = Definition::read(&request.old);
    let mut warnings = variables(old.as_ref(), &new)?;

    let had_volumes = |old: &Definition| old.control_plane().variables.volumes.is_some();
    if old.as_ref().is_some_and(had_volumes)
        && let Some(stored) = stored_infrastructure(caches, &new)
        && let Some(problem) = abandoned_volumes(&stored, &new.infrastructure())
    {
        return Err(vec![FieldError::new(
            "spec.topology.variables[volumes]",
            problem,
        )]);
    }
    let before = old.as_ref().map(|old| infrastructure(caches, old));
    let conflicts = |definition: &Definition| {
        let infra = infrastructure(caches, definition);
        let mut found = related_to_cluster(caches, before.as_ref(), &infra, &Paths::VARIABLES)
            .unwrap_or_else(|errors| errors.iter().map(ToString::to_string).collect());
        found.extend(doubts_about_endpoint(
            caches,
            &infra,
            has_load_balancer_image,
            &Paths::VARIABLES,
        ));
        found.extend(exceeded_limits(caches, &infra, definition));
        found.extend(definition.groups.iter().filter_map(|group| {
            let key = ObjectKey::of(&definition.cluster).with_name(group.pool()?);
            hidden_disk(group, &*caches.pools.get(&key)?)
        }));
        found
    };
    let known = old.as_ref().map(conflicts).unwrap_or_default();
    warnings.extend(added(conflicts(&new), &known));
    Ok(warnings)
}

/// A `DCSCluster` that another class has created does not have the name of its Cluster.
fn stored_infrastructure(caches: &Caches, definition: &Definition) -> Option<Arc<DCSCluster>> {
    let key = ObjectKey::of(&definition.cluster);
    let cluster = caches.clusters.get(&key);
    let referenced = cluster.and_then(|cluster| caches.infra_of_cluster(&cluster));
    referenced.or_else(|| caches.infras.get(&key))
}

/// The metadata of the stored `DCSCluster` leads to the machines of the cluster.
fn infrastructure(caches: &Caches, definition: &Definition) -> DCSCluster {
    let stored = stored_infrastructure(caches, definition);
    let metadata = stored
        .as_ref()
        .map_or(&definition.cluster.metadata, |stored| &stored.metadata);
    DCSCluster {
        metadata: metadata.clone(),
        spec: definition.infrastructure(),
        status: None,
    }
}

/// A namespace that may not use the identity learns nothing about its limits.
fn exceeded_limits(caches: &Caches, infra: &DCSCluster, definition: &Definition) -> Vec<String> {
    let access = caches.identities.access(infra).ok();
    let identity = access.and_then(|access| access.identity);
    let Some(mut limits) = identity.as_deref().and_then(LimitCheck::new) else {
        return Vec::new();
    };
    for group in &definition.groups {
        limits.group(group);
    }
    for storage in infra.spec.volumes.iter().flat_map(Volumes::storage) {
        limits.storage(Paths::VARIABLES.volumes, storage);
    }
    limits.take().iter().map(ToString::to_string).collect()
}
