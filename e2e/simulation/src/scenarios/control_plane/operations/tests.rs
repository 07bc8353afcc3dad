//! Stories that do not depend on a seed.

use cluster_api::labels::PAUSED;
use kube::ResourceExt;
use manager::fault::CrashPosition;
use rstest::rstest;
use tokio::time::timeout;

use super::*;
use crate::{kinds::SECRET, store::annotation, world::testing::play};

#[test]
fn a_restore_reports_a_lost_snapshot_although_the_keys_have_changed() {
    play(async |world| {
        let story = begin(&world, 1).await?;
        let restore = || story.restores().remove(0);
        story.request(Restore);
        sleep(Duration::from_secs(60)).await;
        let planned_keys = restore().source().unwrap().keys;
        story.request(Trust);
        sleep(Duration::from_secs(900)).await;
        assert_eq!(restore().source().unwrap().keys, planned_keys);

        story.set_files_lost(true).await;
        let plan = restore().status.unwrap().plan.unwrap();
        let confirmation = json!({"spec": {"confirm": plan.id}});
        world
            .user
            .merge(RESTORE, &restore().name_any(), confirmation);
        sleep(Duration::from_secs(600)).await;
        let reports = story.reports();
        assert!(reports.contains("is damaged"), "{reports}");
        assert_ne!(restore().source().unwrap().keys, planned_keys);

        world.workload.give_up(&plan.delete);
        story.set_files_lost(false).await;
        story.settle().await?;
        backed_up::take_snapshot(&world).await?;
        let listed = backed_up::snapshots(&world);
        assert!(listed.iter().all(|snapshot| snapshot.defect.is_none()));
        Ok(())
    });
}

#[test]
fn a_restore_sends_no_data_while_the_cluster_is_paused() {
    play(async |world| {
        let story = begin(&world, 1).await?;
        let crash_at_sending = |attempt| {
            world
                .faults
                .arm("send-data", CrashPosition::Before, attempt);
        };
        let has_tried = || world.faults.armed().is_none();
        crash_at_sending(1);
        story.request(Restore);
        let pause = async {
            while !has_tried() {
                sleep(Duration::from_millis(100)).await;
            }
            crash_at_sending(2);
            world.pause(Duration::from_secs(300)).await;
            assert!(!has_tried());
            story.settle().await
        };
        tokio::select! {
            biased;
            result = story.operate() => result?,
            result = timeout(TIMEOUT, pause) => result.unwrap()?,
        }
        assert!(has_tried());
        Ok(())
    });
}

fn leave_no_spare_address(world: &World) {
    let size = json!({"spec": {"size": 1}});
    world.user.merge(DCS_POOL, troubles::POOLS[0], size);
}

#[test]
fn a_rotation_asks_for_an_address_also_after_the_health_check_has_replaced_its_machine() {
    play(async |world| {
        let story = begin(&world, 1).await?;
        let requests = async {
            story.request(Trust);
            story.settle().await?;
            let serving = world.workload.running();
            leave_no_spare_address(&world);
            story.request(Switch);
            let mut reports = Vec::new();
            for seconds in [300, 600] {
                sleep(Duration::from_secs(seconds)).await;
                let ready = story.rotation().unwrap().ready().unwrap().clone();
                assert_eq!(ready.reason, "Blocked");
                assert!(ready.message.contains("add entries"), "{}", ready.message);
                reports.push(ready.message);
            }
            assert_ne!(reports[0], reports[1], "the same Machine waits");
            assert_eq!(world.workload.running(), serving);
            Ok(())
        };
        tokio::select! {
            biased;
            result = story.keep_promises() => result,
            result = requests => result,
        }
    });
}

fn change_a_secret(world: &World) {
    let other = world.user.get(SECRET, "c-etcd").unwrap();
    let data = json!({"data": other["data"]});
    world.user.merge(SECRET, "c-proxy", data);
}

fn pause_the_rotation(world: &World) {
    world.user.merge(ROTATION, "c", annotation(PAUSED, ""));
}

#[rstest]
#[case::changed_secret(change_a_secret, "CredentialsWrong")]
#[case::pause(pause_the_rotation, "is paused")]
fn an_interrupted_rotation_keeps_the_machine_that_it_has_added(
    #[case] interrupt: fn(&World),
    #[case] report: &'static str,
) {
    play(async move |world| {
        let story = begin(&world, 1).await?;
        story.request(Trust);
        story.settle().await?;
        leave_no_spare_address(&world);
        story.request(Switch);
        sleep(Duration::from_secs(120)).await;
        assert_eq!(story.machines().len(), 2);

        interrupt(&world);
        sleep(Duration::from_secs(240)).await;
        let reports = story.reports();
        assert!(reports.contains(report), "{reports}");
        assert_eq!(story.machines().len(), 2);
        Ok(())
    });
}
