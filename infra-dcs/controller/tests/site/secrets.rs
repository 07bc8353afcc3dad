//! Tests the protection of a cluster's credentials.

use std::time::Duration;

use dcs_controller::api::DCSCluster;
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;
use serde_json::json;
use tokio::time::sleep;

use super::world::World;

fn protected(world: &World) -> Option<Secret> {
    world
        .get::<Secret>("login")
        .filter(|secret| !secret.finalizers().is_empty())
}

/// Deletes the protected Secret, lets the provider notice that, and returns the Secret.
async fn delete_credentials(world: &World) -> Secret {
    let secret = world.until("protected", || protected(world)).await;
    sleep(Duration::from_secs(60)).await;
    world.delete::<Secret>("login");
    // With a new spec, the provider reads the Secret and finds it deleted.
    world.change::<DCSCluster>(
        "c",
        json!({"spec": {"controlPlaneLoadBalancer": {"port": 6444}}}),
    );
    secret
}

#[tokio::test(start_paused = true)]
async fn protects_credentials_that_replace_a_deleted_secret() {
    let world = World::new();
    world.start();
    let first = delete_credentials(&world).await;
    sleep(Duration::from_secs(5)).await;
    world.change::<Secret>("login", json!({"metadata": {"finalizers": null}}));
    world.create::<Secret>(json!({"metadata": {"name": "login"}, "data": first.data}));
    sleep(Duration::from_secs(30)).await;
    assert!(protected(&world).is_some());
}

/// The provider's wall clock stands still in this test.
#[tokio::test(start_paused = true)]
async fn keeps_deleted_credentials_for_20_seconds_whatever_the_wall_clock_shows() {
    let world = World::new();
    world.start();
    delete_credentials(&world).await;
    sleep(Duration::from_secs(15)).await;
    assert!(protected(&world).is_some());
    sleep(Duration::from_secs(15)).await;
    assert!(world.get::<Secret>("login").is_none());
}

#[tokio::test(start_paused = true)]
async fn clusters_that_share_credentials_write_them_in_turn() {
    let world = World::new();
    let names: Vec<_> = (2..=12).map(|host| format!("c{host}")).collect();
    for (name, host) in names.iter().zip(2..) {
        world.create_cluster(name, &format!("127.0.0.{host}"));
    }
    world.start();
    let has_finalizers =
        |count| protected(&world).filter(|login| login.finalizers().len() == count);
    world.until("protected", || has_finalizers(12)).await;
    for name in &names {
        world.delete::<DCSCluster>(name);
    }
    world.until("released", || has_finalizers(1)).await;
    let mut conflicts = world.conflicts.lock().clone();
    conflicts.retain(|path| path.contains("/secrets/"));
    assert_eq!(conflicts, [""; 0]);
}
