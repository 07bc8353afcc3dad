//! Stories that do not depend on a seed.

use kube::ResourceExt;

use super::*;
use crate::{kinds::SECRET, world::testing::play};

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
fn a_rotation_that_a_changed_secret_blocks_keeps_the_machine_that_it_has_added() {
    play(async |world| {
        let story = begin(&world, 1).await?;
        story.request(Trust);
        story.settle().await?;
        let no_spare_address = json!({"spec": {"size": 1}});
        world
            .user
            .merge(DCS_POOL, troubles::POOLS[0], no_spare_address);
        story.request(Switch);
        sleep(Duration::from_secs(120)).await;
        assert_eq!(story.machines().len(), 2);

        let other = world.user.get(SECRET, "c-etcd").unwrap();
        world
            .user
            .merge(SECRET, "c-proxy", json!({"data": other["data"]}));
        sleep(Duration::from_secs(240)).await;
        let reports = story.reports();
        assert!(reports.contains("CredentialsWrong"), "{reports}");
        assert_eq!(story.machines().len(), 2);
        Ok(())
    });
}
