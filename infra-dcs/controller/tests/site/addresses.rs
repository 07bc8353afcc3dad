//! Addresses that an IPAM provider assigns.

use cluster_api::ipam::{GROUP, IPAddress, IPAddressClaim};
use dcs_controller::{
    api::{self, ADDRESS_CLAIM_FINALIZER, DCSMachine, condition_types},
    records::machine::MachineRecord,
};
use dcs_proto::{MachineError, error::Reason};
use serde_json::json;

use super::world::World;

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
