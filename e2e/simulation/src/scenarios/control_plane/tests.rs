//! Stories that do not depend on a seed.

use std::sync::Arc;

use rstest::rstest;

use super::*;
use crate::{
    journal::Done,
    kinds::NODE,
    store::{Kind, finalizers},
    world::testing::play,
};

/// Far less than the time that a Machine gets to join.
const SOON: Duration = Duration::from_secs(120);

fn create(world: &World, replicas: u64) -> Configuration {
    let configuration = Configuration {
        replicas,
        max_surge: u64::from(replicas == 1),
        has_health_check: false,
        templates: 0,
    };
    start(world, &configuration, None);
    create_cluster(&world.user, &configuration, false);
    configuration
}

async fn running(world: &World, replicas: u64) -> Result<Configuration, Violation> {
    let configuration = create(world, replicas);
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

async fn wait_for_next(world: &World, kind: Kind) {
    let before = world.user.list(kind).len();
    while world.user.list(kind).len() <= before {
        sleep(Duration::from_millis(1)).await;
    }
}

/// Keeps the provider from learning of the next Machine that it creates, until `meanwhile` ends.
async fn hide_next_machine(world: &World, meanwhile: impl Future<Output = ()>) {
    const WATCH: &str = "watch machines";
    wait_for_next(world, SIM_MACHINE).await;
    world.faults.forbidden.lock().insert(WATCH);
    world.user.server().close_watches();
    // With the response, the provider would wait until its cache has the Machine. The machine
    // boots during the isolation.
    wait_for_next(world, MACHINE).await;
    world.isolate_providers(Duration::from_secs(30));
    meanwhile.await;
    world.faults.forbidden.lock().remove(WATCH);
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

/// The hook keeps the VM while it may join the only voter.
#[test]
fn a_machine_that_is_deleted_before_it_boots_leaves_no_node() {
    play(async |world| {
        let mut configuration = running(&world, 1).await?;
        use_template(&world, &mut configuration, None);
        let is_being_created = |machine: &Arc<Value>| {
            !finalizers(machine).is_empty() && text(machine, "/spec/providerID").is_empty()
        };
        let being_created = || {
            world
                .user
                .list(SIM_MACHINE)
                .into_iter()
                .find(is_being_created)
        };
        let has_begun = || being_created().map(drop).ok_or("no VM is created".into());
        world.wait_until("harness", SOON, has_begun).await?;
        let machine = being_created().unwrap();
        let name = text(&machine, "/metadata/name");
        world.user.delete(MACHINE, name);

        let node = || world.workload.store().within("").get(NODE, name);
        let has_registered = || node().map(drop).ok_or("the machine has no Node".into());
        world.wait_until("harness", SOON, has_registered).await?;
        is_deleted_soon(&world, |machine| machine["metadata"]["name"] == name).await?;
        wait_until_updated(&world, 1).await?;
        assert_eq!(node(), None);
        Ok(())
    });
}

#[test]
fn a_successor_that_the_cache_lacks_keeps_its_node() {
    play(async |world| {
        running(&world, 1).await?;
        let only = world.user.list(MACHINE).remove(0);
        world.user.delete(MACHINE, text(&only, "/metadata/name"));
        hide_next_machine(&world, sleep(SOON)).await;
        let nodes = world.workload.store().within("").list(NODE);
        assert_eq!(nodes.len(), 2);
        wait_until_updated(&world, 1).await
    });
}

/// The status is missing after a restore of the objects, or after a crash before its first write.
#[test]
fn the_only_machine_gets_a_successor_although_the_status_is_lost() {
    play(async |world| {
        running(&world, 1).await?;
        let only = world.user.list(MACHINE).remove(0);
        world.user.delete(MACHINE, text(&only, "/metadata/name"));
        world.isolate_providers(Duration::from_secs(30));
        world
            .user
            .merge_status(KUBEADM_CONTROL_PLANE, "cp", Value::Null);
        wait_until_updated(&world, 1).await?;
        let successor = world.user.list(MACHINE).remove(0);
        assert_ne!(successor["metadata"]["uid"], only["metadata"]["uid"]);
        Ok(())
    });
}

#[test]
fn a_machine_that_the_cache_lacks_is_deleted_with_its_cluster() {
    play(async |world| {
        create(&world, 1);
        let deletion = async {
            world.user.delete(CLUSTER, "c");
            sleep(SOON).await;
        };
        hide_next_machine(&world, deletion).await;
        delete_cluster(&world).await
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
