//! Tests the status of a new `DCSCluster`.

use std::time::Duration;

use dcs_controller::api::{self, DCSCluster};
use serde_json::json;
use tokio::time::sleep;

use super::world::World;

#[tokio::test(start_paused = true)]
async fn reports_a_missing_owner_only_after_core_had_time_to_add_it() {
    let world = World::new();
    world.change::<DCSCluster>("c", json!({"metadata": {"ownerReferences": null}}));
    let reason = || {
        let status = world.get::<DCSCluster>("c")?.status?;
        api::condition(&status.conditions, "Ready")?.reason.clone()
    };
    world.start();
    sleep(Duration::from_secs(5)).await;
    assert_eq!(reason(), None);
    assert_eq!(world.until("reported", reason).await, "WaitingForCluster");
}
