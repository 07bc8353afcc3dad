//! The `DCSCluster` controller checks the credentials and the site, sets the API endpoint, offers
//! failure domains, and maintains the DRS rules that keep VMs on different hosts.

mod act;
mod address_pool;
mod decide;
mod failure_domains;
mod observe;
mod reconcile_rules;
mod rule;
mod watches;

use std::{sync::Arc, time::Duration};

use cluster_api::{
    conditions::{ConditionUpdate, types},
    paused,
    v1beta2::{Cluster, FailureDomain},
};
use kube::ResourceExt;
use manager::{
    Enqueuer, EventRecorder, Manager, ObjectKey, Outcome, ReconcileError, Reconciler, StatusDelay,
    Writer, clock::Clock, secrets::SecretCache,
};

pub use act::EFFECTS;
pub use decide::EVENTS;
pub use watches::register;

use crate::{
    api::{
        self, CLUSTER_FINALIZER, ClusterReason, DCSCluster, DCSMachine,
        cluster::ControlPlaneHAStatus,
    },
    caches::{self, Caches},
    controllers::{
        STATUS_DELAY, disks, infra::is_external, management::ManagementCluster,
        secrets::ProtectedSecrets,
    },
    records::{
        rules::{Role, current_status},
        volumes::VolumeReport,
    },
    site::{Site, Sites},
};

/// Interval at which missing objects are checked again.
const MISSING: Duration = Duration::from_secs(20);

/// Kind of the certificates in `caBundle`, in the metric of their expiry.
const SITE_CERTIFICATE: &str = "SiteCABundle";

/// Reconciles `DCSCluster`s.
pub struct ClusterReconciler {
    caches: Caches,
    writer: Writer,
    events: EventRecorder,
    secrets: SecretCache,
    protected: ProtectedSecrets,
    /// Enqueues a cluster in the controller of its Secrets.
    secret_checks: Enqueuer,
    status_delay: StatusDelay,
    clock: Arc<dyn Clock>,
    sites: Sites,
    management: Arc<ManagementCluster>,
    metrics: Arc<manager::metrics::Metrics>,
}

/// The objects that one reconcile works on.
struct ClusterContext {
    key: ObjectKey,
    infra: Arc<DCSCluster>,
    cluster: Option<Arc<Cluster>>,
    machines: Vec<Arc<DCSMachine>>,
    volumes: VolumeReport,
}

impl ClusterContext {
    /// Returns the key of the Cluster, which may not exist any more.
    fn cluster_key(&self) -> ObjectKey {
        let known = self
            .cluster
            .as_deref()
            .map(ObjectKey::of)
            .or_else(|| caches::cluster_key(&*self.infra));
        known.unwrap_or_else(|| self.key.clone())
    }
}

/// Part of the status that is read from the site.
struct SiteState {
    rule: Option<ControlPlaneHAStatus>,
    failure_domains: Vec<FailureDomain>,
}

/// Result of a login.
struct Login {
    /// Reports whether the site accepts the credentials.
    condition: ConditionUpdate,
    /// The site, if the login succeeded.
    site: Option<Site>,
    /// Delay before the next attempt if the login failed.
    retry_after: Duration,
}

impl ClusterReconciler {
    /// Creates a reconciler over these caches.
    pub fn new(
        manager: &Manager,
        caches: &Caches,
        sites: &Sites,
        management: &Arc<ManagementCluster>,
        protected: ProtectedSecrets,
        secret_checks: Enqueuer,
    ) -> Self {
        Self {
            caches: caches.clone(),
            writer: manager.writer(),
            events: manager.events(),
            secrets: manager.secrets(),
            protected,
            secret_checks,
            status_delay: StatusDelay::new(manager.clock(), STATUS_DELAY),
            clock: manager.clock(),
            sites: sites.clone(),
            management: Arc::clone(management),
            metrics: manager.metrics(),
        }
    }

    /// Logs in, and reports a refusal as an Event.
    async fn log_in(&self, context: &ClusterContext) -> Result<Login, ReconcileError> {
        let (answer, site) = self.read_site(context).await?;
        self.secret_checks.enqueue(context.key.clone());
        if let Some(site) = &site {
            self.record_backoff(context, site, answer.error()).await?;
        }
        let (condition, retry_after) = decide::evaluate_login(&answer);
        self.repeat_as_event(context, &condition).await;
        Ok(Login {
            condition,
            site: if answer.error().is_none() { site } else { None },
            retry_after,
        })
    }

    /// Waits until the cluster's machines and volumes are deleted, then deletes the DRS rules and
    /// releases the credentials.
    async fn delete(&self, context: &ClusterContext) -> Result<Outcome, ReconcileError> {
        if api::provider_finalizer(&context.infra.metadata).is_none() {
            return Ok(Outcome::AwaitChange);
        }
        let pools = [
            self.caches.pools_of_infra(&context.infra),
            self.caches.unreadable_pools(),
        ]
        .concat();
        let pools = disks::pools_with_volumes_of(pools.iter().map(AsRef::as_ref), &context.infra);
        let is_in_use = context
            .cluster
            .as_ref()
            .is_some_and(|cluster| !cluster.is_deleting());
        if let Some(decide::Remaining { message, event }) =
            decide::remaining_objects(context, &pools, is_in_use)
        {
            if let Some(reason) = event {
                self.emit_warning(context, "Deleting", reason, &message)
                    .await;
            }
            // Machines and disks wait while the login fails, and only this controller retries it.
            let login = self.log_in(context).await?;
            let reason = if is_in_use {
                ClusterReason::InUse
            } else {
                ClusterReason::Deleting
            };
            let conditions = vec![
                login.condition,
                ConditionUpdate::new(types::READY, false, reason, message),
            ];
            self.update_status(context, conditions, current_state(context))
                .await?;
            // The deletion of the Cluster triggers a reconcile.
            return Ok(if is_in_use && login.site.is_some() {
                Outcome::AwaitChange
            } else {
                Outcome::Requeue(MISSING)
            });
        }
        let is_left = self.is_left(context).await?;
        if let Some(role) = Role::ALL
            .into_iter()
            .find(|role| !is_left && !role.known(&context.infra).is_empty())
        {
            let Login {
                condition,
                site,
                retry_after,
            } = self.log_in(context).await?;
            let Some(site) = site else {
                self.update_status(context, vec![condition], current_state(context))
                    .await?;
                return Ok(Outcome::Requeue(retry_after));
            };
            if let reconcile_rules::RuleChange::Refused { condition, delay } = self
                .apply_rules(context, &site, role, &rule::Rules::new())
                .await?
            {
                self.update_status(context, vec![condition], current_state(context))
                    .await?;
                return Ok(Outcome::Requeue(delay.min(MISSING)));
            }
            // The status must not name deleted rules: without rules, the rest of the deletion needs
            // no credentials.
            let state = SiteState {
                rule: None,
                ..current_state(context)
            };
            self.update_status(context, vec![condition], state).await?;
            return Ok(Outcome::Requeue(Duration::ZERO));
        }
        self.protected.release(&context.infra).await?;
        self.remove_finalizer(context).await?;
        Ok(Outcome::AwaitChange)
    }
}

impl Reconciler for ClusterReconciler {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Outcome, ReconcileError> {
        let Some(infra) = self.caches.infras.get(key) else {
            self.metrics
                .set_expiry(key, SITE_CERTIFICATE, decide::WARNING_DAYS, &[]);
            return Ok(Outcome::AwaitChange);
        };
        if is_external(&infra) {
            return Ok(Outcome::AwaitChange);
        }
        let context = self.observe(infra);
        if paused::is_paused(context.cluster.as_deref(), &context.infra.metadata) {
            let conditions = decide::existing_conditions(&context.infra);
            self.update_status(&context, conditions, current_state(&context))
                .await?;
            return Ok(Outcome::AwaitChange);
        }
        if context.infra.metadata.deletion_timestamp.is_some() {
            return self.delete(&context).await;
        }
        // A new object has a status too, because the CRD has a default for it.
        let is_new = context
            .infra
            .status
            .as_ref()
            .is_none_or(|status| status.conditions.is_empty());
        if let Some(delay) = self
            .status_delay
            .remaining(key, context.cluster.is_none() && is_new)
        {
            return Ok(Outcome::Requeue(delay));
        }
        if context.cluster.is_none() {
            let waiting = ConditionUpdate::new(
                types::READY,
                false,
                ClusterReason::WaitingForCluster,
                "waiting for a Cluster to own this DCSCluster",
            );
            self.update_status(&context, vec![waiting], current_state(&context))
                .await?;
            return Ok(Outcome::AwaitChange);
        }
        if !context
            .infra
            .finalizers()
            .iter()
            .any(|finalizer| finalizer == CLUSTER_FINALIZER)
        {
            self.add_finalizer(&context).await?;
            return Ok(Outcome::Requeue(Duration::ZERO));
        }
        if context.infra.spec.control_plane_endpoint.is_none() {
            self.set_endpoint(&context).await?;
            return Ok(Outcome::Requeue(Duration::ZERO));
        }
        self.write_address_pool(&context).await?;
        let Login {
            condition,
            site,
            retry_after,
        } = self.log_in(&context).await?;
        let bundle = self.read_bundle(&context).await?;
        let validities: Vec<_> = bundle.iter().copied().map(Some).collect();
        self.metrics
            .set_expiry(key, SITE_CERTIFICATE, decide::WARNING_DAYS, &validities);
        let mut conditions = vec![condition];
        conditions.extend(decide::expiring(&context.infra, &bundle, self.clock.now()));
        let Some(site) = site else {
            self.update_status(&context, conditions, current_state(&context))
                .await?;
            return Ok(Outcome::Requeue(retry_after));
        };
        let domains = self.read_failure_domains(&context, &site).await;
        let control_plane = self
            .reconcile_rules(&context, &site, Role::ControlPlane)
            .await?;
        let workers = self.reconcile_rules(&context, &site, Role::Workers).await?;
        let others = [
            domains.condition,
            control_plane.condition,
            workers.condition,
        ];
        conditions.extend(others.into_iter().flatten());
        let state = SiteState {
            rule: control_plane.status,
            failure_domains: domains.domains,
        };
        self.update_status(&context, conditions, state).await?;
        let delays = [
            domains.requeue_after,
            control_plane.requeue_after,
            workers.requeue_after,
        ];
        Ok(delays
            .into_iter()
            .flatten()
            .min()
            .map_or(Outcome::AwaitChange, Outcome::Requeue))
    }
}

/// Returns the state of the site in the current status.
fn current_state(context: &ClusterContext) -> SiteState {
    SiteState {
        rule: current_status(&context.infra),
        failure_domains: failure_domains::current(context),
    }
}
