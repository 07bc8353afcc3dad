//! Tests with an etcd that fills up.

use std::time::Duration;

use cluster_api::readings;
use controlplane_kubeadm::api::names::{ETCD_WAS_FULL, condition::ETCD_NEARLY_FULL};
use etcd::{Alarm, Space, Task};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::{
    running::started,
    world::{CONTROL_PLANES, TEMPLATES, World},
};

/// Longer than a resync, at which the provider reads etcd.
const RESYNC: Duration = Duration::from_secs(12 * 60);

async fn running() -> World {
    let world = started(1);
    world.run_machines(1).await;
    world
}

/// Sets the sizes in percent, and lets the provider notice them.
async fn fill(world: &World, size: i64, in_use: i64, alarms: &[Alarm]) {
    {
        let view = &mut world.workload.etcd.lock().view;
        view.space = Space {
            size: size << 20,
            in_use: in_use << 20,
            reported_quota: Some(100 << 20),
        };
        view.members[0].alarms = alarms.to_vec();
    }
    sleep(RESYNC).await;
}

fn take_tasks(world: &World) -> Vec<Task> {
    let mut tasks = std::mem::take(&mut world.workload.etcd.lock().tasks);
    tasks.dedup();
    tasks
}

fn annotation(world: &World, name: &str) -> Value {
    world.get(CONTROL_PLANES, "cp")["metadata"]["annotations"][name].clone()
}

#[tokio::test(start_paused = true)]
async fn reports_from_80_percent_and_defragments_only_if_that_helps() {
    let world = running().await;
    fill(&world, 76, 10, &[]).await;
    let before = world.get(CONTROL_PLANES, "cp");
    assert!(
        annotation(&world, readings::ANNOTATION)
            .to_string()
            .contains(":75,")
    );
    fill(&world, 79, 10, &[]).await;
    assert_eq!(world.get(CONTROL_PLANES, "cp"), before);
    assert_eq!(take_tasks(&world), []);

    fill(&world, 86, 85, &[]).await;
    assert_eq!(take_tasks(&world), [Task::Compact]);
    assert_eq!(world.condition(ETCD_NEARLY_FULL)["status"], "True");
    assert_eq!(world.condition("Available")["status"], "True");

    fill(&world, 86, 10, &[]).await;
    assert_eq!(take_tasks(&world), [Task::Compact, Task::Defragment]);
    assert!(world.condition(ETCD_NEARLY_FULL).is_null());
}

#[tokio::test(start_paused = true)]
async fn ends_the_alarm_when_space_is_free_although_a_rollout_waits() {
    let world = running().await;
    for template in world.names(TEMPLATES) {
        world.delete(TEMPLATES, &template);
    }
    world.patch(
        CONTROL_PLANES,
        "cp",
        "",
        json!({"spec": {"version": "v1.36.4"}}),
    );
    fill(&world, 99, 99, &[Alarm::NoSpace]).await;
    assert_eq!(world.condition("RollingOut")["status"], "True");
    assert!(!take_tasks(&world).contains(&Task::Disarm));
    // This is also the state after a crash between the defragmentation and the end of the alarm.
    fill(&world, 10, 10, &[Alarm::NoSpace]).await;
    assert_eq!(take_tasks(&world).last(), Some(&Task::Disarm));
    assert!(annotation(&world, ETCD_WAS_FULL).is_null());
}

#[tokio::test(start_paused = true)]
async fn leaves_the_alarm_with_which_a_rescue_stops_all_writes() {
    let world = running().await;
    fill(&world, 10, 1, &[Alarm::NoSpace]).await;
    assert_eq!(take_tasks(&world), []);
}
