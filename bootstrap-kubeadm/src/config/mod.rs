//! The `KubeadmConfig` controller. A reconcile reads the observed state from the caches
//! (`observe`), selects the next step (`decide`), executes it (`act`) and writes the status
//! (`status`).

mod act;
mod certificates;
mod data_secret;
mod decide;
mod discovery;
mod init_lock;
mod observe;
mod references;
mod render;
mod status;
mod watches;

use std::time::Duration;

use manager::{
    ObjectKey, Outcome, ReconcileError, Reconciler,
    rechecks::{HOURLY, Rechecks},
};

use act::Actor;
pub use act::EFFECTS;
use decide::{Step, decide};
use observe::{Caches, DataSecret};
pub use status::EVENTS;
use status::Report;
pub use watches::register;

/// Interval for checking that the Secret with the bootstrap data exists, while its machine has yet
/// to read it.
const UNREAD_DATA_CHECK: Duration = Duration::from_secs(360);

/// Settings from command line flags.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// Time to live of bootstrap tokens.
    pub token_ttl: Duration,
}

/// Reconciles `KubeadmConfig` objects.
struct ConfigReconciler {
    caches: Caches,
    actor: Actor,
    /// Checks of the Secrets with bootstrap data.
    rechecks: Rechecks,
}

impl Reconciler for ConfigReconciler {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Outcome, ReconcileError> {
        // Wait for the owner: its creation triggers a reconcile.
        let Some(mut facts) = self.caches.observe(key) else {
            self.rechecks.forget(key);
            return Ok(Outcome::AwaitChange);
        };
        let mut step = decide(&facts);
        let interval = if facts.owner.is_provisioned {
            HOURLY
        } else {
            UNREAD_DATA_CHECK
        };
        if step.requires_data_secret()
            && self
                .rechecks
                .take_due(&*facts.config, &facts.cluster, interval)
        {
            let checked = self.actor.check_data_secret(&facts).await;
            facts.data_secret = checked.inspect_err(|_| self.rechecks.forget(key))?;
            step = decide(&facts);
        }
        if step == Step::Deleting {
            return Ok(Outcome::AwaitChange);
        }
        let mut report = Report::new(&facts);
        let had_data = step.requires_data_secret();
        let outcome = self.actor.act(&facts, step, &mut report).await;
        if !had_data || facts.data_secret == DataSecret::Lost && !facts.owner.is_provisioned {
            self.rechecks.forget(key);
        }
        if report.has_stored_data() {
            self.rechecks
                .take_due(&*facts.config, &facts.cluster, interval);
        }
        // Write the status last, even after an error: its conditions report the error.
        self.actor
            .write_status(&facts, &report, outcome.is_ok())
            .await?;
        Ok(outcome?.requeue_within(self.rechecks.requeue_after(key, interval)))
    }
}
