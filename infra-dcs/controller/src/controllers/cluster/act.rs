//! Effects of the cluster controller: writes to its objects, and changes of the DRS rule at the
//! site.

use std::collections::BTreeSet;

use cluster_api::conditions::ConditionUpdate;
use dcs_proto::{
    MachineError,
    error::{FOREIGN_MACHINE, Reason},
    v1,
};
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;
use manager::{ObjectKey, ReconcileError, fault, secrets};
use serde_json::{Value, json};

use super::{ClusterContext, ClusterReconciler, SiteState, address_pool, decide};
use crate::{
    api::{
        self, CLUSTER_FINALIZER, ClusterReason, DCSCluster, DCSClusterIdentity, condition_types,
    },
    controllers::secrets::PROTECTED,
    records::rules::{Role, RuleKey, TAKEN_OVER, control_plane_rule, default_name},
    site::{Site, StepError, credentials::LoginBackoff},
};

/// Names of all effects of this controller, for crash tests.
pub const EFFECTS: &[&str] = &[
    "cluster-add-finalizer",
    "cluster-endpoint",
    "cluster-address-pool",
    "cluster-record-silence",
    "cluster-record-rule",
    "cluster-put-rule",
    "cluster-delete-rule",
    "cluster-remove-finalizer",
    "cluster-status",
];

fn endpoint_patch(infra: &DCSCluster) -> Value {
    let balancer = &infra.spec.control_plane_load_balancer;
    json!({"spec": {"controlPlaneEndpoint": {"host": balancer.host, "port": balancer.port}}})
}

impl ClusterReconciler {
    /// Adds the finalizer. A new cluster gets its endpoint and the name of its credentials in the
    /// same write.
    pub(super) async fn add_finalizer(
        &self,
        context: &ClusterContext,
    ) -> Result<(), ReconcileError> {
        let infra = &*context.infra;
        let mut patch = if infra.spec.control_plane_endpoint.is_none() {
            endpoint_patch(infra)
        } else {
            json!({})
        };
        let finalizers = infra
            .finalizers()
            .iter()
            .map(String::as_str)
            .chain([CLUSTER_FINALIZER]);
        patch["metadata"]["finalizers"] = finalizers.collect();
        if !infra.annotations().contains_key(PROTECTED)
            && let Some(secret) = infra.spec.secret_name()
        {
            patch["metadata"]["annotations"] = json!({PROTECTED: secret});
        }
        fault::around("cluster-add-finalizer", self.writer.merge(infra, patch))
            .await
            .map(drop)
    }

    pub(super) async fn remove_finalizer(
        &self,
        context: &ClusterContext,
    ) -> Result<(), ReconcileError> {
        let finalizer =
            api::provider_finalizer(&context.infra.metadata).unwrap_or(CLUSTER_FINALIZER);
        let removed = self.writer.remove_finalizer(&*context.infra, finalizer);
        fault::around("cluster-remove-finalizer", removed).await
    }

    /// Sets the API endpoint to the address of the load balancer.
    pub(super) async fn set_endpoint(
        &self,
        context: &ClusterContext,
    ) -> Result<(), ReconcileError> {
        let patch = endpoint_patch(&context.infra);
        fault::around(
            "cluster-endpoint",
            self.writer.merge(&*context.infra, patch),
        )
        .await
        .map(drop)
    }

    /// Creates or updates the Secret with the addresses for Services.
    pub(super) async fn write_address_pool(
        &self,
        context: &ClusterContext,
    ) -> Result<(), ReconcileError> {
        let cluster = context
            .cluster
            .as_deref()
            .filter(|cluster| !cluster.is_deleting());
        let Some(desired) =
            cluster.and_then(|cluster| address_pool::secret(cluster, &context.infra))
        else {
            return Ok(());
        };
        let key = ObjectKey::of(&desired);
        let existing = self.secrets.get(&key).await?;
        let is_current = |secret: &Secret| {
            desired
                .data
                .iter()
                .flatten()
                .all(|(name, value)| secrets::value(secret, name) == Some(&value.0))
        };
        if existing.as_deref().is_some_and(is_current) {
            return Ok(());
        }
        self.secrets.remove(&key);
        let write = async {
            match existing {
                Some(secret) => self
                    .writer
                    .merge(&*secret, json!({"data": desired.data}))
                    .await
                    .map(drop),
                None => self.writer.create(&desired).await.map(drop),
            }
        };
        fault::around("cluster-address-pool", write).await
    }

    /// Writes the status.
    pub(super) async fn update_status(
        &self,
        context: &ClusterContext,
        conditions: Vec<ConditionUpdate>,
        site: SiteState,
    ) -> Result<(), ReconcileError> {
        let status = decide::status(context, conditions, site, self.clock.now());
        fault::around(
            "cluster-status",
            self.writer
                .apply_status(&*context.infra, &status, condition_types::OPTIONAL),
        )
        .await
    }

    /// Repeats a condition as an Event, if its reason has one.
    pub(super) async fn repeat_as_event(
        &self,
        context: &ClusterContext,
        condition: &ConditionUpdate,
    ) {
        if let Some(action) =
            ClusterReason::of(condition).and_then(|reason| reason.description().event)
        {
            self.emit_warning(context, action, &condition.reason, &condition.message)
                .await;
        }
    }

    /// Emits a warning Event for a problem that the user must solve.
    pub(super) async fn emit_warning(
        &self,
        context: &ClusterContext,
        action: &str,
        reason: &str,
        note: &str,
    ) {
        self.events
            .warning(&*context.infra, action, reason, note)
            .await;
    }

    /// Records the time before which the adapter must not log in again. The record is deleted after
    /// a successful login. The clusters of an identity share its record.
    pub(super) async fn record_backoff(
        &self,
        context: &ClusterContext,
        site: &Site,
        refused: Option<&MachineError>,
    ) -> Result<(), ReconcileError> {
        let recorded = site.recorded_backoff(&context.infra);
        let desired = match refused {
            None => None,
            Some(error) if matches!(error.reason, Reason::Credentials | Reason::LockedOut) => {
                let until = error
                    .retry_after
                    .and_then(|after| self.clock.now().checked_add(after).ok());
                until.map(|until| LoginBackoff::new(site.credentials_version(), until))
            }
            // The error does not concern the credentials.
            Some(_) => return Ok(()),
        };
        let is_recorded = match (&recorded, &desired) {
            (Some(recorded), Some(desired)) => recorded.is_like(desired),
            (recorded, desired) => recorded.is_none() == desired.is_none(),
        };
        if is_recorded {
            return Ok(());
        }
        let patch = json!({
            "metadata": {"annotations": LoginBackoff::annotations_patch(desired.as_ref())?},
        });
        if let Some(identity) = site.identity() {
            let key = ObjectKey::of(&**identity);
            let written = self
                .writer
                .merge_unchecked::<DCSClusterIdentity>(&key, &patch);
            return fault::around("cluster-record-silence", written)
                .await
                .map(drop);
        }
        fault::around(
            "cluster-record-silence",
            self.writer.merge(&*context.infra, patch),
        )
        .await
        .map(drop)
    }

    /// Creates a DRS rule or sets its members.
    pub(super) async fn put_rule(
        &self,
        context: &ClusterContext,
        site: &Site,
        key: &RuleKey,
        machine_urns: BTreeSet<String>,
    ) -> Result<v1::ExclusionRule, StepError<MachineError>> {
        let desired = v1::PutExclusionRuleRequest {
            session: String::new(),
            compute_cluster_urn: key.compute_cluster.clone(),
            name: key.name.clone(),
            machine_urns: machine_urns.into_iter().collect(),
            owner: Some(self.owner_mark(context).await?),
        };
        let call = site.call(|mut client, session| {
            let request = v1::PutExclusionRuleRequest {
                session,
                ..desired.clone()
            };
            async move { client.put_exclusion_rule(request).await }
        });
        Ok(fault::around("cluster-put-rule", call).await?)
    }

    /// Deletes all DRS rules of a role but `desired`, and updates the annotation.
    pub(super) async fn delete_rules_except(
        &self,
        context: &ClusterContext,
        site: &Site,
        role: Role,
        desired: &BTreeSet<RuleKey>,
    ) -> Result<(), StepError<MachineError>> {
        let known = role.known(&context.infra);
        let mut recorded = role.recorded(&context.infra);
        // Record rules before they are created.
        if !desired.is_subset(&recorded) {
            recorded = known.union(desired).cloned().collect();
            self.record_rules(context, role, &recorded).await?;
        }
        let owner = self.owner_mark(context).await?;
        for rule in known.difference(desired) {
            let call = site.call(|mut client, session| {
                let compute_cluster_urn = rule.compute_cluster.clone();
                let name = rule.name.clone();
                let request = v1::DeleteExclusionRuleRequest {
                    session,
                    compute_cluster_urn,
                    name,
                    owner: Some(owner.clone()),
                };
                async move { client.delete_exclusion_rule(request).await }
            });
            let deleted = async {
                self.check_rule(context, site, rule, &owner).await?;
                site.unless_doubtful(fault::around("cluster-delete-rule", call).await)
                    .await
            };
            match deleted.await {
                // The annotation was copied or forged.
                Err(error) if error.is_about(FOREIGN_MACHINE) => {}
                Err(error) if error.reason != Reason::NotFound => return Err(error.into()),
                _ => {}
            }
        }
        if recorded != *desired {
            self.record_rules(context, role, desired).await?;
        }
        Ok(())
    }

    /// Only this controller writes the annotation, so conflicts with other changes of the object
    /// are ignored.
    async fn record_rules(
        &self,
        context: &ClusterContext,
        role: Role,
        rules: &BTreeSet<RuleKey>,
    ) -> Result<(), ReconcileError> {
        let records: Vec<_> = rules
            .iter()
            .map(|rule| rule.to_record(&context.infra))
            .collect();
        let value = if records.is_empty() {
            None
        } else {
            Some(serde_json::to_string(&records)?)
        };
        let mut annotations = json!({role.annotation(): value});
        if role == Role::ControlPlane {
            let name = control_plane_rule(&context.infra);
            let is_kept = value.is_some() && name != default_name(&context.infra);
            annotations[TAKEN_OVER] = json!(is_kept.then_some(name));
        }
        let patch = json!({"metadata": {"uid": context.infra.uid(), "annotations": annotations}});
        let written = self
            .writer
            .merge_unchecked::<DCSCluster>(&context.key, &patch);
        fault::around("cluster-record-rule", written)
            .await
            .map(drop)
    }
}
