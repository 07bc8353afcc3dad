//! Addresses for Services of type `LoadBalancer` have one holder, and reach the add-on.

use cluster_api::{
    ipam::{IPAddress, IPAddressClaim},
    labels,
    v1beta2::Cluster,
};
use dcs_controller::api::{DCSCluster, DCSIpHostnamePool, DCSMachine};
use k8s_openapi::api::core::v1::Secret;
use manager::{secrets, webhook::Request};
use rstest::rstest;
use serde_json::{Value, json};

use super::{
    addresses::{assign, new_machine, obstacle, old_machine, other_cluster},
    world::World,
};

fn reserve(world: &World, cluster: &str, items: &[&str]) {
    world.change::<DCSCluster>(cluster, json!({"spec": {"serviceAddresses": items}}));
}

/// Creates a cluster with its own credentials, the endpoint 10.0.0.8, and a VM with 10.0.0.9 in a
/// port group.
fn other_tenant(world: &World, port_group: &str, items: &[&str]) {
    other_cluster(world, "external");
    old_machine(
        world,
        &json!({"name": "other"}),
        &json!({"ip": "10.0.0.9"}),
        port_group,
    );
    world.create::<Cluster>(json!({"metadata": {"name": "other"}, "spec": {"paused": true}}));
    let metadata = json!({"labels": {labels::CLUSTER_NAME: "other"}});
    let spec = json!({
        "credentialSecretRef": {"name": "other"},
        "controlPlaneLoadBalancer": {"host": "10.0.0.8"},
    });
    world.change::<DCSCluster>("other", json!({"metadata": metadata, "spec": spec}));
    world.change::<DCSMachine>("old", json!({"metadata": metadata}));
    reserve(world, "other", items);
}

#[rstest]
#[case::own_services(
    "10.0.0.4/30",
    "10.0.0.99",
    "spec.serviceAddresses of DCSCluster default/c already uses IP address 10.0.0.7"
)]
#[case::other_services(
    "10.0.0.99",
    "10.0.0.7",
    "DCSCluster default/other already uses IP address 10.0.0.7"
)]
#[case::overlap(
    "10.0.0.90-10.0.0.99",
    "10.0.0.99",
    "10.0.0.99; remove it from spec.serviceAddresses"
)]
#[case::endpoint(
    "10.0.0.8",
    "10.0.0.99",
    "the load balancer of DCSCluster default/other"
)]
#[case::node("10.0.0.9", "10.0.0.99", "DCSMachine default/old")]
#[tokio::test(start_paused = true)]
async fn machine_waits_while_a_service_address_has_two_holders(
    #[case] own: &str,
    #[case] other: &str,
    #[case] expected: &str,
) {
    let world = World::new();
    new_machine(&world, &json!({}));
    reserve(&world, "c", &[own]);
    other_tenant(&world, "urn:group", &[other]);
    let obstacle = obstacle(&world).await;
    assert!(
        obstacle.starts_with("IPConflict") && obstacle.contains(expected),
        "{obstacle:?}"
    );
}

#[rstest]
#[case::other_network(
    |world: &World| other_tenant(world, "urn:other-group", &["10.0.0.7", "10.0.0.10"])
)]
#[case::running_cluster(
    |world: &World| {
        old_machine(
            world,
            &json!({"name": "other"}),
            &json!({"ip": "10.0.0.9"}),
            "urn:group",
        );
    }
)]
#[tokio::test(start_paused = true)]
async fn service_addresses_stop_no_other_machine(#[case] prepare: fn(&World)) {
    let world = World::new();
    new_machine(&world, &json!({}));
    reserve(&world, "c", &["10.0.0.8-10.0.0.10"]);
    prepare(&world);
    assert_eq!(obstacle(&world).await, "");
}

#[tokio::test(start_paused = true)]
async fn webhooks_refuse_a_second_holder_of_a_service_address() {
    let world = World::new();
    world.install::<IPAddress>();
    world.install::<IPAddressClaim>();
    assign(&world, "retained", "10.0.0.30");
    new_machine(&world, &json!({"ipv6": "fd00::7"}));
    old_machine(
        &world,
        &json!({"name": "other"}),
        &json!({"ip": "10.0.0.9"}),
        "urn:group",
    );
    other_cluster(&world, "external");
    world.change::<DCSCluster>(
        "other",
        json!({"spec": {"controlPlaneLoadBalancer": {"host": "10.0.0.8"}}}),
    );
    world.change::<Cluster>(
        "c",
        json!({"spec": {"clusterNetwork": {"services": {"cidrBlocks": ["10.96.0.0/12"]}}}}),
    );
    reserve(&world, "other", &["10.0.0.64/28"]);
    let webhooks = world.start();
    world
        .until("started", || world.get::<DCSCluster>("c")?.status)
        .await;
    let errors = |kind: &str, old: &Value, object: &Value| {
        let path = format!("/validate-infrastructure-cluster-x-k8s-io-v1beta1-{kind}");
        let mut request = Request {
            old: old.clone(),
            object: object.clone(),
            ..Request::default()
        };
        format!(
            "{:?}",
            webhooks
                .admit(&path, &mut request)
                .err()
                .unwrap_or_default()
        )
    };

    let old = json!(world.get::<DCSCluster>("c"));
    let with = |items: &str| {
        let mut new = old.clone();
        new["spec"]["serviceAddresses"] = items.split(',').collect();
        new
    };
    for (items, expected) in [
        ("10.0.0.80,10.0.0.81 - 10.0.0.90,fd00::100/120", "[]"),
        (
            "10.0.0.5-10.0.0.7",
            "spec.pool[0].ip of DCSIpHostnamePool pool",
        ),
        ("fd00:0::7", "spec.pool[0].ipv6 of"),
        ("10.0.0.1", "spec.pool[0].gateway of"),
        (
            "10.0.0.240/28",
            "10.0.0.255 is taken by spec.pool[0].mask of",
        ),
        ("10.0.0.8", "the load balancer of DCSCluster default/other"),
        ("10.0.0.9", "DCSMachine default/old"),
        ("10.0.0.30", "IPAddressClaim default/retained"),
        (
            "10.0.0.79-10.0.0.80",
            "spec.serviceAddresses of DCSCluster default/other",
        ),
        ("10.96.0.20", "spec.clusterNetwork.services"),
        (
            "127.0.0.1",
            "is also the DCSCluster's controlPlaneLoadBalancer.host",
        ),
        ("10.0.0.80,10.0.0.80/30", "in an earlier item"),
        ("::/0", "at most 1024"),
        ("10.0.0.90-10.0.0.80", "must be an IP address"),
        ("10.0.0.90-fd00::1", "must be an IP address"),
        ("10.0.0.90/24", "must be an IP address"),
    ] {
        let found = errors("dcscluster", &old, &with(items));
        assert!(found.contains(expected), "{items}: {found}");
    }
    assert_eq!(
        errors("dcscluster", &with("10.0.0.7"), &with("10.0.0.7,10.0.0.80")),
        "[]",
        "an existing conflict"
    );

    let taken = "10.0.0.65 is in spec.serviceAddresses of DCSCluster";
    let mut cluster = old.clone();
    cluster["spec"]["controlPlaneLoadBalancer"]["host"] = json!("10.0.0.65");
    assert!(errors("dcscluster", &Value::Null, &cluster).contains(taken));
    let mut pool = json!(world.get::<DCSIpHostnamePool>("pool"));
    pool["spec"]["pool"][0]["ip"] = json!("10.0.0.65");
    assert!(errors("dcsiphostnamepool", &Value::Null, &pool).contains(taken));
}

#[tokio::test(start_paused = true)]
async fn address_pool_of_the_add_on_follows_the_cluster() {
    let world = World::new();
    let labels = json!({"infrastructure.cluster.x-k8s.io/service-load-balancer": "metallb"});
    world.change::<Cluster>("c", json!({"metadata": {"labels": labels}}));
    world.start();
    for (items, expected) in [
        (
            &["10.0.0.80", "10.0.0.64/30"][..],
            r#"["10.0.0.80-10.0.0.80","10.0.0.64-10.0.0.67"]"#,
        ),
        (&[], r#""autoAssign":false"#),
    ] {
        reserve(&world, "c", items);
        let is_current = |secret: &Secret| secrets::text(secret, "pool.json").contains(expected);
        world
            .until(expected, || {
                world.get("c-service-addresses").filter(is_current)
            })
            .await;
    }
}
