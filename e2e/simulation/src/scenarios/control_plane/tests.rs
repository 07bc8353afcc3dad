//! Stories that do not depend on a seed.

use rstest::rstest;

use super::*;
use crate::{journal::Done, world::testing::play};

/// Far less than the time that a Machine gets to join.
const SOON: Duration = Duration::from_secs(120);

async fn running(world: &World, replicas: u64) -> Result<Configuration, Violation> {
    let configuration = Configuration {
        replicas,
        max_surge: u64::from(replicas == 1),
        has_health_check: false,
        templates: 0,
    };
    start(world, &configuration, None);
    create_cluster(&world.user, &configuration, false);
    wait_until_updated(world, replicas).await?;
    sleep(Duration::from_secs(30)).await;
    Ok(configuration)
}

async fn is_deleted_soon(world: &World, select: impl Fn(&Value) -> bool) -> Done {
    let exists = || {
        world
            .user
            .list(SIM_MACHINE)
            .iter()
            .any(|machine| select(machine))
    };
    assert!(exists());
    world
        .wait_until("converges", SOON, || {
            (!exists())
                .then_some(())
                .ok_or("the machine remains".into())
        })
        .await
}

#[rstest]
fn a_corrected_template_takes_effect_at_once(#[values(1, 3)] replicas: u64) {
    play(async |world| {
        let mut configuration = running(&world, replicas).await?;
        use_template(&world, &mut configuration, Some(NO_VM));
        sleep(SOON).await;
        use_template(&world, &mut configuration, None);
        is_deleted_soon(&world, |machine| machine["spec"]["defect"] == NO_VM).await?;
        wait_until_updated(&world, replicas).await
    });
}

#[rstest]
fn a_rollout_deletes_the_machine_that_a_move_brings_back(#[values(1, 3)] replicas: u64) {
    play(async |world| {
        let mut configuration = running(&world, replicas).await?;
        let name = move_during_deletion(&world, &world.random, &mut configuration).await?;
        is_deleted_soon(&world, |machine| machine["metadata"]["name"] == name).await?;
        wait_until_updated(&world, replicas).await
    });
}

#[test]
fn a_label_is_removed_from_machines_that_were_moved() {
    play(async |world| {
        running(&world, 1).await?;
        clusterctl_move::with_control_plane(&world, &world.random).await;
        let labels = json!({"machineTemplate": {"metadata": {"labels": {"team": null}}}});
        world
            .user
            .merge(KUBEADM_CONTROL_PLANE, "cp", json!({"spec": labels}));
        wait_until_updated(&world, 1).await
    });
}
