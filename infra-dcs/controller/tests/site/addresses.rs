//! Addresses that an IPAM provider assigns, or that other objects hold.

use cluster_api::{
    ipam::{GROUP, IPAddress, IPAddressClaim},
    v1beta2::Cluster,
};
use dcs_controller::{
    api::{self, ADDRESS_CLAIM_FINALIZER, DCSCluster, DCSIpHostnamePool, DCSMachine, condition_types},
    records::{ip_claims, machine::MachineRecord},
};
use dcs_proto::{MachineError, error::Reason};
use rstest::rstest;
use serde_json::json;

use super::{machines::creating, world::World};

#[tokio::test(start_paused = true)]
async fn machine_gets_its_address_from_an_ipam_provider() {
    let world = World::new();
    world.create_machine("m", json!({}));
    let pool = json!({"apiGroup": GROUP, "kind": "InClusterIPPool", "name": "nodes"});
    world.change::<DCSMachine>("m", json!({"spec": {"ipHostPoolRef": pool}}));
    world.start();
    let reported = |expected: &'static str| {
        let world = &world;
        move || {
            let status = world.get::<DCSMachine>("m")?.status?;
            let reason = api::condition(&status.conditions, condition_types::CLAIMED)?.reason.clone();
            reason.filter(|reason| reason == expected)
        }
    };
    world.until("started without the CRDs", reported("IPAMNotInstalled")).await;
    // No VM is created.
    world.site.lock().error = Some(MachineError::new(Reason::Busy, "the site is busy"));

    world.install::<IPAddress>();
    world.install::<IPAddressClaim>();
    world.until("waiting", reported("WaitingForIPAddress")).await;
    let claim: IPAddressClaim = world.get("m").unwrap();
    assert_eq!((json!(claim.spec.pool_ref), claim.spec.cluster_name.as_str()), (pool, "c"));
    let owners: Vec<_> = claim.metadata.owner_references.unwrap().into_iter().map(|owner| owner.kind).collect();
    assert_eq!(owners, ["DCSMachine", "Cluster"]);
    assert_eq!(claim.metadata.finalizers.unwrap(), [ADDRESS_CLAIM_FINALIZER]);

    world.create::<IPAddress>(
        json!({"metadata": {"name": "a"}, "spec": {"address": "10.0.0.7", "prefix": 24, "gateway": "10.0.0.1"}}),
    );
    world.change::<IPAddressClaim>("m", json!({"status": {"addressRef": {"name": "a"}}}));
    let ip = || MachineRecord::from_machine(&world.get("m")?).ok()?.ip().map(str::to_owned);
    assert_eq!(world.until("assigned", ip).await, "10.0.0.7");

    // A restore drops the owners.
    world.change::<IPAddressClaim>("m", json!({"metadata": {"ownerReferences": null}}));
    world.until("owned again", || world.get::<IPAddressClaim>("m")?.metadata.owner_references).await;

    world.delete_machine("m");
    world.until("deleted", || world.get::<DCSMachine>("m").is_none().then_some(())).await;
    assert!(world.get::<IPAddressClaim>("m").is_none());
}

#[tokio::test(start_paused = true)]
async fn deleted_claim_without_machine_is_released() {
    let world = World::new();
    world.install::<IPAddressClaim>();
    let pool = json!({"apiGroup": GROUP, "kind": "InClusterIPPool", "name": "nodes"});
    world.create::<IPAddressClaim>(
        json!({"metadata": {"name": "m", "finalizers": [ADDRESS_CLAIM_FINALIZER]}, "spec": {"poolRef": pool}}),
    );
    world.delete::<IPAddressClaim>("m");
    world.start();
    world.until("released", || world.get::<IPAddressClaim>("m").is_none().then_some(())).await;
}

#[rstest]
#[case::virtual_address("the load balancer of DCSCluster default/other")]
#[case::retained_vm("the retained VM urn:vm of DCSIpHostnamePool other")]
#[tokio::test(start_paused = true)]
async fn machine_waits_for_an_address_of_another_object(#[case] holder: &str) {
    let world = World::new();
    creating(&world, &[("attempt", json!(null))]);
    if holder.contains("DCSCluster") {
        let balancer = json!({"type": "internal", "host": "10.0.0.7", "port": 6443});
        world.create::<DCSCluster>(json!({"metadata": {"name": "other"}, "spec": {
            "controlPlaneLoadBalancer": balancer, "credentialSecretRef": {"name": "login"}, "networkType": "kube-ovn"}}));
    } else {
        let claims = json!({"10.0.0.7": {"machine": "deleted", "vm": "urn:vm", "retained": true}});
        let metadata = json!({"name": "other", "annotations": {ip_claims::ANNOTATION: claims.to_string()}});
        world.create::<DCSIpHostnamePool>(json!({"metadata": metadata, "spec": {"pool": [{"ip": "10.0.0.7"}]}}));
    }
    world.change::<Cluster>("c", json!({"status": {"initialization": {"infrastructureProvisioned": true}}}));
    world.start();
    let names_holder = || {
        let conditions = world.get::<DCSMachine>("m")?.status?.conditions;
        conditions.into_iter().filter_map(|condition| condition.message).find(|message| message.contains(holder))
    };
    world.until("reported", names_holder).await;
}
