//! Maps the paths of the webhook server to the rules in [`validation`].

mod class;
mod identity;
mod pool_update;
mod service_addresses;

use std::sync::Arc;

use cluster_api::{
    ipam::IPAddressClaim,
    labels::{CLONED_FROM_NAME, DELETE_FOR_MOVE, MACHINE_FINALIZER},
    v1beta2::{Cluster, Machine},
};
use dcs_api::{
    Paths,
    validation::{self, ValidationResult, related_objects},
};
use kube::ResourceExt;
use manager::{
    ObjectKey, Webhooks,
    webhook::{
        FieldError, Operation, Request, deletion,
        replacement::{self, Managed},
    },
};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::{
    api::{
        DCSCluster, DCSClusterTemplate, DCSIpHostnamePool, DCSMachine, DCSMachineTemplate,
        DCSRemediation, DCSRemediationTemplate,
    },
    caches::Caches,
    controllers::{encryption, machine, secrets},
    records::{
        ip_claims, requests,
        rules::{Role, TAKEN_OVER},
    },
    site::credentials,
};

/// Annotation with which the topology controller marks the objects of its dry runs.
const TOPOLOGY_DRY_RUN: &str = "topology.cluster.x-k8s.io/dry-run";

/// Returns the webhooks of this provider. The caches are used to validate objects against each
/// other. `has_load_balancer_image` is whether the provider has a default image for virtual
/// addresses.
pub fn routes(caches: &Caches, has_load_balancer_image: bool) -> Webhooks {
    let [
        of_cluster,
        of_pool,
        of_claim,
        of_machine,
        of_template,
        of_class,
    ] = std::array::from_fn(|_| caches.clone());
    Webhooks::default()
        .mutate(
            "/mutate-infrastructure-cluster-x-k8s-io-v1beta1-dcscluster",
            |object, request| {
                mutate_cluster(object, request);
                Ok(())
            },
        )
        .mutate(
            "/mutate-infrastructure-cluster-x-k8s-io-v1beta1-dcsiphostnamepool",
            |object, request| {
                mutate_pool(object, request);
                Ok(())
            },
        )
        .mutate(
            "/mutate-infrastructure-cluster-x-k8s-io-v1beta1-dcsmachine",
            |object, request| {
                mutate_machine(object, request);
                Ok(())
            },
        )
        .validate(
            "/validate-cluster-x-k8s-io-v1beta2-cluster",
            move |request| class::admit(&of_class, request, has_load_balancer_image),
        )
        .validate(
            "/validate-infrastructure-cluster-x-k8s-io-v1beta1-ipaddressclaim",
            move |request| admit_claim_deletion(&of_claim, request),
        )
        .validate(
            "/validate-infrastructure-cluster-x-k8s-io-v1beta1-dcscluster",
            move |request| admit_cluster(&of_cluster, request, has_load_balancer_image),
        )
        .validate(
            "/validate-infrastructure-cluster-x-k8s-io-v1beta1-dcsclustertemplate",
            admit_cluster_template,
        )
        .validate(
            "/validate-infrastructure-cluster-x-k8s-io-v1beta1-dcsmachine",
            move |request| admit_machine(&of_machine, request),
        )
        .validate(
            "/validate-infrastructure-cluster-x-k8s-io-v1beta1-dcsmachinetemplate",
            move |request| admit_machine_template(&of_template, request),
        )
        .validate(
            "/validate-infrastructure-cluster-x-k8s-io-v1beta1-dcsremediation",
            |request| {
                validate_change(request, || {
                    validation::remediation(&read::<DCSRemediation>(&request.object)?)
                })
            },
        )
        .validate(
            "/validate-infrastructure-cluster-x-k8s-io-v1beta1-dcsremediationtemplate",
            |request| {
                validate_change(request, || {
                    validation::remediation_template(&read::<DCSRemediationTemplate>(
                        &request.object,
                    )?)
                })
            },
        )
        .validate(
            "/validate-infrastructure-cluster-x-k8s-io-v1beta1-dcsiphostnamepool",
            move |request| admit_pool(&of_pool, request),
        )
}

fn mutate_cluster(object: &mut Value, request: &Request) {
    let [control_plane, workers] = Role::ALL.map(Role::annotation);
    let records = &[
        control_plane,
        workers,
        TAKEN_OVER,
        credentials::LOGIN_BACKOFF,
        secrets::PROTECTED,
    ];
    replacement::keep(
        object,
        request,
        Managed {
            records,
            fields: &["controlPlaneEndpoint"],
        },
    );
    follow_load_balancer(object, &request.old);
}

fn mutate_pool(object: &mut Value, request: &Request) {
    let records = &[
        ip_claims::ANNOTATION,
        crate::records::disks::ANNOTATION,
        requests::SERVED,
    ];
    replacement::keep(
        object,
        request,
        Managed {
            records,
            fields: &[],
        },
    );
}

fn mutate_machine(object: &mut Value, request: &Request) {
    let managed = Managed {
        records: &[crate::records::machine::ANNOTATION],
        fields: &["providerID", "vmUrn"],
    };
    replacement::keep(object, request, managed);
}

fn admit_cluster(
    caches: &Caches,
    request: &Request,
    has_load_balancer_image: bool,
) -> ValidationResult {
    if request.operation == Operation::Delete {
        let cluster = read(&request.old)
            .ok()
            .and_then(|infra| caches.cluster_of_infra(&infra));
        let cluster = cluster.filter(|cluster| {
            !caches
                .machines_of_cluster(&ObjectKey::of(&**cluster))
                .is_empty()
        });
        return deletion::admit(request, remaining(cluster).as_deref());
    }
    validate_change(request, || {
        validate_cluster(caches, request, has_load_balancer_image)
    })
}

fn admit_cluster_template(request: &Request) -> ValidationResult {
    validate_change(request, || {
        let (old, new) = objects::<DCSClusterTemplate>(request)?;
        // The topology controller uses dry runs to compare changes that it does not
        // store.
        let is_dry_run = request.dry_run && request.has_annotation(TOPOLOGY_DRY_RUN);
        let old = if is_dry_run { None } else { old.as_ref() };
        validation::cluster_template(old, &new)
    })
}

fn admit_machine(caches: &Caches, request: &Request) -> ValidationResult {
    if request.operation == Operation::Delete {
        let machine = read::<DCSMachine>(&request.old)
            .ok()
            .filter(|machine| machine.spec.vm_urn.is_some());
        let owners = machine.and_then(|machine| {
            let owner = caches.owner_of(&machine)?;
            remaining(caches.cluster_of_machine(&machine, Some(&owner)))
                .map(|cluster| (owner, cluster))
        });
        return owners.map_or(Ok(Vec::new()), |(owner, cluster)| {
            admit_machine_deletion(request, &owner, &cluster)
        });
    }
    validate_change(request, || {
        let (old, new) = objects::<DCSMachine>(request)?;
        both(
            validation::machine(old.as_ref(), &new),
            identity::machine(caches, old.as_ref(), &new),
        )
    })
}

fn admit_machine_template(caches: &Caches, request: &Request) -> ValidationResult {
    validate_change(request, || {
        let (old, new) = objects::<DCSMachineTemplate>(request)?;
        both(
            validation::template(old.as_ref(), &new),
            identity::template(caches, old.as_ref(), &new),
        )
    })
}

fn admit_pool(caches: &Caches, request: &Request) -> ValidationResult {
    if request.operation == Operation::Delete {
        let clusters = read(&request.old)
            .map(|pool| users_of_pool(caches, &pool))
            .unwrap_or_default();
        return deletion::admit(request, remaining(clusters).as_deref());
    }
    validate_change(request, || {
        let (old, new) = objects::<DCSIpHostnamePool>(request)?;
        let clusters = caches.infras.all();
        let others = caches.pools.all();
        let taken =
            related_objects::pool_addresses(old.as_ref(), &new, clusters.iter().map(AsRef::as_ref));
        let mut result = with_errors(validation::pool(old.as_ref(), &new), taken);
        result = both(result, pool_update::validate(old.as_ref(), &new));
        result = with_errors(result, service_addresses::pool(caches, old.as_ref(), &new));
        if let Ok(warnings) = &mut result {
            warnings.extend(related_objects::other_pools(
                &new,
                others.iter().map(AsRef::as_ref),
            ));
        }
        both(result, identity::pool(caches, old.as_ref(), &new))
    })
}

fn validate_cluster(
    caches: &Caches,
    request: &Request,
    has_load_balancer_image: bool,
) -> ValidationResult {
    let (old, new) = objects::<DCSCluster>(request)?;
    let related = related_to_cluster(caches, old.as_ref(), &new, &Paths::FIELDS);
    let mut warnings = both(validation::cluster(old.as_ref(), &new), related)?;
    warnings.extend(doubts_about_endpoint(
        caches,
        &new,
        has_load_balancer_image,
        &Paths::FIELDS,
    ));
    Ok(warnings)
}

/// Compares a `DCSCluster` with pools, other clusters and its identity.
fn related_to_cluster(
    caches: &Caches,
    old: Option<&DCSCluster>,
    new: &DCSCluster,
    paths: &Paths,
) -> ValidationResult {
    let pools = caches.pools.all();
    let mut taken =
        related_objects::cluster_address(old, new, pools.iter().map(AsRef::as_ref), paths);
    taken.extend(service_addresses::cluster(caches, old, new, paths));
    with_errors(identity::cluster(caches, old, new, paths), taken)
}

fn doubts_about_endpoint(
    caches: &Caches,
    infra: &DCSCluster,
    has_load_balancer_image: bool,
    paths: &Paths,
) -> Vec<String> {
    let pools = caches.pools.all();
    let clusters = caches.infras.all();
    let balancer = &infra.spec.control_plane_load_balancer;
    let image = validation::missing_image(balancer, has_load_balancer_image, paths);
    let subnet = related_objects::endpoint(infra, pools.iter().map(AsRef::as_ref), paths);
    let others = related_objects::other_clusters(infra, clusters.iter().map(AsRef::as_ref), paths);
    image.into_iter().chain(subnet).chain(others).collect()
}

/// Lets an endpoint that was copied from the load balancer follow a correction of its address.
fn follow_load_balancer(object: &mut Value, old: &Value) {
    let address = |object: &Value| {
        let balancer = &object["spec"]["controlPlaneLoadBalancer"];
        json!({"host": balancer["host"], "port": balancer["port"]})
    };
    let endpoint = &old["spec"]["controlPlaneEndpoint"];
    if *endpoint == address(old)
        && object["spec"]["controlPlaneEndpoint"] == *endpoint
        && old["status"]["ready"] != true
    {
        object["spec"]["controlPlaneEndpoint"] = address(object);
    }
}

/// Returns the Clusters that have machines or volumes in a pool.
fn users_of_pool(caches: &Caches, pool: &DCSIpHostnamePool) -> Vec<Arc<Cluster>> {
    let records = crate::records::disks::from_pool(pool)
        .unwrap_or_default()
        .into_values();
    let infras = records.filter_map(|record| {
        caches
            .infras
            .get(&ObjectKey::of(pool).with_name(record.cluster))
    });
    let of_machines = caches
        .holders(pool)
        .into_iter()
        .filter_map(|holder| holder.cluster);
    of_machines
        .chain(infras.filter_map(|infra| caches.cluster_of_infra(&infra)))
        .collect()
}

/// Returns a Cluster that is not being deleted.
fn remaining(clusters: impl IntoIterator<Item = Arc<Cluster>>) -> Option<Arc<Cluster>> {
    clusters.into_iter().find(|cluster| !cluster.is_deleting())
}

/// Leaves the deletion of a `DCSMachine` with a VM to core Cluster API, which skips the drain if
/// anything else began it. One that was not made from a template may be among manifests that are
/// deleted in any order.
fn admit_machine_deletion(
    request: &Request,
    owner: &Machine,
    cluster: &Cluster,
) -> ValidationResult {
    let is_early = if owner.is_deleting() {
        request.is_from_garbage_collector
            && owner
                .finalizers()
                .iter()
                .any(|name| name == MACHINE_FINALIZER)
    } else {
        request.has_annotation(CLONED_FROM_NAME)
    };
    if !is_early || request.has_annotation(DELETE_FOR_MOVE) {
        return Ok(Vec::new());
    }
    let name = owner.name_any();
    if deletion::is_orphaning(request, Some(cluster)) {
        let key = encryption::secret_name(cluster);
        return Ok(vec![
            format!(
                "the VM is kept; Cluster API will not drain the Node of Machine {name} without \
                 this DCSMachine"
            ),
            format!(
                "if you delete the Cluster to adopt its VMs again, first remove the owners of \
                 Secret {key}"
            ),
        ]);
    }
    Err(deletion::refusal(format!(
        "cannot be deleted before its Node is drained; delete Machine {name}"
    )))
}

/// Refuses the deletion of an `IPAddressClaim` until its machine has released it. The garbage
/// collector and the namespace controller try again.
fn admit_claim_deletion(caches: &Caches, request: &Request) -> ValidationResult {
    let claim = read::<IPAddressClaim>(&request.old)
        .ok()
        .filter(machine::protects_address);
    let holder = claim.and_then(|claim| caches.machines.get(&ObjectKey::of(&claim)));
    let Some(holder) = holder.filter(|holder| !crate::records::nics::nics(holder).is_empty())
    else {
        return Ok(Vec::new());
    };
    let cluster = caches.cluster_of_machine(&holder, caches.owner_of(&holder).as_deref());
    admit_deletion_of_used_claim(request, &holder.name_any(), cluster.as_deref())
}

/// `clusterctl move` deletes a claim before its machine, and removes its finalizers afterwards. A
/// pause does not count in a namespace that is being deleted with its Cluster.
fn admit_deletion_of_used_claim(
    request: &Request,
    holder: &str,
    cluster: Option<&Cluster>,
) -> ValidationResult {
    if request.has_annotation(DELETE_FOR_MOVE) {
        Ok(Vec::new())
    } else if deletion::is_orphaning(request, cluster.filter(|cluster| !cluster.is_deleting())) {
        Ok(vec![format!(
            "DCSMachine {holder} has this address; keep its pool from assigning it again"
        )])
    } else {
        Err(deletion::refusal(format!(
            "cannot be deleted while DCSMachine {holder} has its address; delete the Machine"
        )))
    }
}

/// Combines the result for an object with errors from comparing it with other objects.
fn with_errors(result: ValidationResult, found: Vec<FieldError>) -> ValidationResult {
    match (result, found) {
        (Err(mut errors), found) => {
            errors.extend(found);
            Err(errors)
        }
        (Ok(warnings), found) if found.is_empty() => Ok(warnings),
        (Ok(_), found) => Err(found),
    }
}

/// Combines two results for an object.
fn both(one: ValidationResult, other: ValidationResult) -> ValidationResult {
    match other {
        Ok(more) => one.map(|warnings| [warnings, more].concat()),
        Err(errors) => with_errors(one, errors),
    }
}

/// Validates a request if it changes the spec.
///
/// Changes of metadata are always accepted, because the stored spec may violate newer rules, and
/// finalizers must be removable. A deleted object can remain in use, so its spec is validated too.
fn validate_change(
    request: &Request,
    validate: impl FnOnce() -> ValidationResult,
) -> ValidationResult {
    let is_unchanged = !request.old.is_null() && request.old["spec"] == request.object["spec"];
    if is_unchanged || request.operation == Operation::Delete {
        Ok(Vec::new())
    } else {
        validate()
    }
}

fn objects<K: DeserializeOwned>(request: &Request) -> Result<(Option<K>, K), Vec<FieldError>> {
    let old = if request.old.is_null() {
        None
    } else {
        read(&request.old).ok()
    };
    Ok((old, read(&request.object)?))
}

fn read<K: DeserializeOwned>(object: &Value) -> Result<K, Vec<FieldError>> {
    K::deserialize(object).map_err(|error| vec![FieldError::new("spec", error.to_string())])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn validates_only_spec_changes() {
        let refuses = |old: Value, object: Value| {
            let request = Request {
                operation: Operation::Update,
                object,
                old,
                ..Request::default()
            };
            validate_change(&request, || Err(vec![FieldError::new("spec", "wrong")])).is_err()
        };
        let object = |label: &str, value: u8| json!({"metadata": {"labels": {"a": label}}, "spec": {"b": value}});
        assert!(!refuses(object("1", 1), object("2", 1)));
        assert!(refuses(object("1", 1), object("1", 2)));
        assert!(refuses(Value::Null, object("1", 1)));
    }

    #[rstest::rstest]
    #[case::by_core(true, false, CLONED_FROM_NAME, true)]
    #[case::in_the_foreground(true, true, CLONED_FROM_NAME, false)]
    #[case::by_hand(false, false, CLONED_FROM_NAME, false)]
    #[case::among_manifests(false, false, "other", true)]
    #[case::moved(true, true, DELETE_FOR_MOVE, true)]
    fn leaves_deletion_of_a_machine_to_core(
        #[case] is_deleting: bool,
        #[case] is_from_garbage_collector: bool,
        #[case] annotation: &str,
        #[case] is_admitted: bool,
    ) {
        let deleted = is_deleting.then_some("2026-01-01T00:00:00Z");
        let metadata =
            json!({"name": "m", "deletionTimestamp": deleted, "finalizers": [MACHINE_FINALIZER]});
        let owner = Machine {
            metadata: serde_json::from_value(metadata).unwrap(),
            ..Machine::default()
        };
        let old = json!({"metadata": {"annotations": {annotation: ""}}});
        let request = Request {
            operation: Operation::Delete,
            old,
            is_from_garbage_collector,
            ..Request::default()
        };
        assert_eq!(
            admit_machine_deletion(&request, &owner, &Cluster::default()).is_ok(),
            is_admitted
        );
        let while_paused = admit_machine_deletion(&request, &owner, &cluster(true));
        assert_eq!(
            while_paused.is_ok(),
            is_admitted || !is_from_garbage_collector
        );
    }

    fn cluster(is_paused: bool) -> Cluster {
        let mut cluster = Cluster::default();
        cluster.spec.paused = Some(is_paused);
        cluster
    }

    #[rstest::rstest]
    #[case::by_hand("other", false, false)]
    #[case::paused("other", true, true)]
    #[case::moved(DELETE_FOR_MOVE, false, true)]
    fn keeps_used_claim_unless_paused_or_moved(
        #[case] annotation: &str,
        #[case] is_paused: bool,
        #[case] is_admitted: bool,
    ) {
        let old = json!({"metadata": {"annotations": {annotation: ""}}});
        let request = Request {
            operation: Operation::Delete,
            old,
            ..Request::default()
        };
        assert_eq!(
            admit_deletion_of_used_claim(&request, "m", Some(&cluster(is_paused))).is_ok(),
            is_admitted
        );
    }

    #[test]
    fn lets_endpoint_follow_the_load_balancer_until_ready() {
        let spec = |host: &str, endpoint: &str| {
            json!({
                "controlPlaneLoadBalancer": {"host": host, "port": 1},
                "controlPlaneEndpoint": {"host": endpoint, "port": 1},
            })
        };
        for (ready, expected) in [(false, "b"), (true, "a")] {
            let mut object = json!({"spec": spec("b", "a")});
            follow_load_balancer(
                &mut object,
                &json!({"spec": spec("a", "a"), "status": {"ready": ready}}),
            );
            assert_eq!(object["spec"], spec("b", expected));
        }
    }
}
