//! Compares the exclusion rules at the site with the desired ones, and has `act` correct them.

use std::{collections::BTreeSet, time::Duration};

use cluster_api::conditions::ConditionUpdate;
use dcs_proto::{MachineError, error::Reason};
use kube::ResourceExt;
use manager::ReconcileError;

use super::{
    ClusterContext, ClusterReconciler,
    observe::shared_hosts,
    rule::{RETRY_DELAY, Rules, is_enabled, is_unrecorded, members, placement_poll_interval, status},
};
use crate::{
    api::{Condition, cluster::ControlPlaneHAStatus, condition},
    records::rules::{Role, current_status},
    site::Site,
};

impl ClusterReconciler {
    /// Reconciles the rules of a role with its VMs, and reverts changes that were made at the site.
    pub(super) async fn reconcile_rules(
        &self,
        context: &ClusterContext,
        site: &Site,
        role: Role,
    ) -> Result<RuleOutcome, ReconcileError> {
        if let Some(machine) = context.machines.iter().find(|machine| is_unrecorded(&context.infra, machine, role)) {
            let message = format!("waiting until the VM of DCSMachine {} has been read", machine.name_any());
            let (status, condition) = (current_status(&context.infra), Some(role.pending(message)));
            return Ok(RuleOutcome { status, condition, requeue_after: None });
        }
        let members = members(&context.infra, &context.machines, role);
        let count: usize = members.values().map(Vec::len).sum();
        let rules: Rules = members.into_iter().filter(|(_, members)| members.len() > 1).collect();
        let indexes = match self.apply_rules(context, site, role, &rules).await? {
            Ok(indexes) => indexes,
            Err(error) => {
                let condition = role.failed(&error);
                if matches!(error.reason, Reason::Conflict | Reason::Invalid | Reason::Unsupported) {
                    self.emit_warning(context, "KeepingRule", &condition.reason, &condition.message).await;
                }
                let (status, requeue_after) = (current_status(&context.infra), Some(RETRY_DELAY));
                return Ok(RuleOutcome { status, condition: Some(condition), requeue_after });
            }
        };
        let reported = context.infra.status.as_ref();
        let reported = reported.and_then(|status| condition(&status.conditions, role.condition()));
        let (condition, requeue_after) = match role {
            Role::ControlPlane if !is_enabled(&context.infra) => (None, None),
            Role::ControlPlane if count < 2 => {
                (Some(role.pending("the rule needs at least two control plane machines")), None)
            }
            // A reported condition is kept: without workers in rules, it is true.
            Role::Workers if count == 0 && reported.is_none() => (None, None),
            _ => {
                let (condition, requeue_after) = self.check_placement(site, role, &rules, reported).await;
                (Some(condition), requeue_after)
            }
        };
        Ok(RuleOutcome { status: status(rules, &indexes), condition, requeue_after })
    }

    /// Deletes rules that are not needed, and creates or corrects the others. Returns their indexes at the site.
    async fn apply_rules(
        &self,
        context: &ClusterContext,
        site: &Site,
        role: Role,
        rules: &Rules,
    ) -> Result<Result<Vec<i64>, MachineError>, ReconcileError> {
        if let Err(error) = self.delete_rules_except(context, site, role, &rules.keys().cloned().collect()).await? {
            return Ok(Err(error));
        }
        let mut indexes = Vec::new();
        for (key, members) in rules {
            let urns: BTreeSet<String> = members.iter().filter_map(|member| member.vm_urn.clone()).collect();
            let rule = match site.find_exclusion_rule(&key.compute_cluster, &key.name).await {
                Ok(Some(rule)) if urns.iter().eq(&BTreeSet::from_iter(rule.machine_urns.clone())) => Ok(rule),
                Ok(_) => self.put_rule(context, site, key, urns).await?,
                Err(error) => Err(error),
            };
            match rule {
                Ok(rule) => indexes.push(rule.index),
                Err(error) => return Ok(Err(error)),
            }
        }
        Ok(Ok(indexes))
    }

    /// Checks whether the members of each rule run on different hosts. Returns the condition and the delay before the
    /// next check.
    async fn check_placement(
        &self,
        site: &Site,
        role: Role,
        rules: &Rules,
        reported: Option<&Condition>,
    ) -> (ConditionUpdate, Option<Duration>) {
        let mut shared = Vec::new();
        for members in rules.values() {
            match shared_hosts(site, members).await {
                Ok(found) => shared.extend(found),
                Err(error) => return (role.failed(&error), Some(RETRY_DELAY)),
            }
        }
        if shared.is_empty() {
            return (ConditionUpdate::new_true(role.condition(), role.condition()), None);
        }
        let message = format!(
            "PlacementNotConverged: {}; waiting until DCS migrates VMs. This requires automatic DRS, and a host for \
             each machine",
            shared.join(", ")
        );
        (role.pending(message), Some(placement_poll_interval(reported, self.clock.now())))
    }
}

/// Result of reconciling the rules of a role.
pub(super) struct RuleOutcome {
    /// Status of the control plane's rules.
    pub(super) status: Option<ControlPlaneHAStatus>,
    pub(super) condition: Option<ConditionUpdate>,
    pub(super) requeue_after: Option<Duration>,
}
