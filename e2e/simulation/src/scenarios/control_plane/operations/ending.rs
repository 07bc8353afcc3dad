//! The promises that are checked when all operations have ended.

use std::time::Duration;

use kubeadm::encryption;
use operations::rotation::{Credential, reason};
use serde_json::json;
use tokio::time::sleep;

use super::{Story, TIMEOUT, backed_up};
use crate::{
    journal::{Done, Violation},
    kinds::{BACKUP, CONFIG_MAP, MACHINE, NODE, RESTORE, ROTATION, SECRET},
    store::{is_deleting, text},
    world::World,
};

/// Changes the data of the workload cluster.
pub fn write_data(world: &World, value: &str) {
    let store = world.workload.store();
    store.create(CONFIG_MAP, json!({"metadata": {"name": "data"}}));
    store.merge(CONFIG_MAP, "data", json!({"data": {"value": value}}));
}

fn ensure(holds: bool, promise: &'static str, violation: &str) -> Done {
    if holds {
        Ok(())
    } else {
        Err(Violation::new(promise, violation))
    }
}

impl Story<'_> {
    pub(super) async fn check_ending(&self) -> Done {
        self.world.faults.set_suspended(true);
        // The clocks of the programs differ, and their caches have the Secrets of a minute ago.
        sleep(Duration::from_secs(120)).await;
        let listed = backed_up::take_snapshot(self.world)
            .await
            .map(|_| backed_up::snapshots(self.world))?;
        let is_listed = listed
            .iter()
            .any(|snapshot| snapshot.name == self.first_snapshot && snapshot.is_whole());
        ensure(
            is_listed,
            "every snapshot",
            &format!("{} is not listed as whole: {listed:?}", self.first_snapshot),
        )?;
        if self.random.one_in(3) {
            write_data(self.world, "last");
            self.create_restore(Some(&self.first_snapshot));
            self.settle().await?;
            let data = self
                .world
                .workload
                .store()
                .get(CONFIG_MAP, "data")
                .unwrap_or_default();
            ensure(
                data["data"]["value"] == "first",
                "every snapshot",
                "the data is not that of the snapshot",
            )?;
        }
        self.check_nodes().await?;
        self.check_rotation().await?;
        if self.random.one_in(3) {
            self.check_wrong_key().await?;
        }
        Ok(())
    }

    /// Each Machine that had a Node has it, also after restores.
    async fn check_nodes(&self) -> Done {
        let check = || {
            let nodes = self.world.workload.store().within("");
            for machine in self
                .world
                .user
                .list(MACHINE)
                .iter()
                .filter(|machine| !is_deleting(machine))
            {
                let node = text(machine, "/status/nodeRef/name");
                (node.is_empty() || nodes.get(NODE, node).is_some())
                    .then_some(())
                    .ok_or(format!("{node} has no Node"))?;
            }
            self.world
                .user
                .get(SECRET, "c-kubeconfig")
                .map(drop)
                .ok_or("the kubeconfig is missing".to_owned())
        };
        self.world
            .wait_until("converges", Duration::from_secs(900), check)
            .await
    }

    /// Creates the rotation again, and returns reason and message of its first answer that is not
    /// progress.
    async fn answer_to(
        &self,
        serial: i64,
        credential: Credential,
    ) -> Result<(String, String), Violation> {
        let user = &self.world.user;
        let before = user.get(ROTATION, "c");
        user.delete(ROTATION, "c");
        user.create(
            ROTATION,
            json!({
                "metadata": {"name": "c"},
                "spec": {"serial": serial, "credentials": [credential], "target": "Drop"},
            }),
        );
        let answer = || {
            self.rotation()?
                .ready()
                .filter(|ready| ready.reason != reason::IN_PROGRESS)
                .cloned()
        };
        self.world
            .wait_until("a way on", TIMEOUT, || {
                answer().map(drop).ok_or_else(|| self.reports())
            })
            .await?;
        let answer = answer()
            .map(|ready| (ready.reason, ready.message))
            .unwrap_or_default();
        user.delete(ROTATION, "c");
        before.inspect(|before| {
            user.create(
                ROTATION,
                json!({"metadata": {"name": "c"}, "spec": before["spec"]}),
            );
        });
        Ok(answer)
    }

    async fn check_rotation(&self) -> Done {
        let Some(rotation) = self.rotation() else {
            return Ok(());
        };
        let credentials = &self.cluster.credentials;
        if rotation
            .ready()
            .is_some_and(|ready| ready.reason == reason::COMPLETED)
        {
            let original = self.ledger.lock().original.clone();
            let keyrings = credentials.of_control_plane();
            let is_trusted = keyrings
                .iter()
                .flatten()
                .any(|(credential, values)| values.accepts(original[credential].used()))
                || credentials.trusts_clients_of(original[&Credential::ClusterCA].used());
            ensure(
                !is_trusted,
                "observed success",
                "a dropped credential is trusted",
            )?;
        }
        let (answer, _) = self
            .answer_to(rotation.spec.serial, Credential::EtcdCA)
            .await?;
        ensure(
            answer == reason::BLOCKED,
            "observed success",
            "another rotation with a used serial has the result of the last one",
        )
    }

    /// With a wrong encryption key, no rotation starts and no whole snapshot is pushed out. A
    /// locked one keeps no other.
    async fn check_wrong_key(&self) -> Done {
        let user = &self.world.user;
        user.list(RESTORE)
            .iter()
            .for_each(|restore| user.delete(RESTORE, text(restore, "/metadata/name")));
        let locked = backed_up::take_snapshot(self.world).await?.name;
        backed_up::take_snapshot(self.world).await?;
        let files = self.cluster.bucket.find(&locked).await;
        self.cluster.bucket.locked.lock().extend(files);
        let name = encryption::secret_name("c");
        let right = user.get(SECRET, &name).unwrap_or_default();
        user.merge(
            SECRET,
            &name,
            json!({"stringData": backed_up::encryption_data(&"x".repeat(32))}),
        );
        let (_, refusal) = self.answer_to(100, Credential::EncryptionKey).await?;
        ensure(
            refusal.contains("does not decrypt"),
            "proven first",
            &format!("the answer to a wrong key is {refusal:?}"),
        )?;
        user.merge(
            BACKUP,
            "c",
            json!({"spec": {"keep": {"last": 1, "daily": 0}}}),
        );
        backed_up::take_snapshot(self.world).await?;
        let whole: Vec<_> = backed_up::snapshots(self.world)
            .iter()
            .map(|snapshot| snapshot.defect.is_none())
            .collect();
        ensure(
            whole == [false, true, true],
            "observed success",
            &format!("the remaining snapshots are whole: {whole:?}"),
        )?;
        user.merge(SECRET, &name, json!({"data": right["data"]}));
        Ok(())
    }
}
