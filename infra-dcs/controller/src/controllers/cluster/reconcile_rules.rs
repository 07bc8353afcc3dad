//! Compares the exclusion rules at the site with the desired ones, and has `act` correct them.

use std::{collections::BTreeSet, time::Duration};

use cluster_api::conditions::ConditionUpdate;
use dcs_proto::{MachineError, error::Reason};
use kube::ResourceExt;
use manager::ReconcileError;

use super::{
    ClusterContext, ClusterReconciler,
    observe::shared_hosts,
    rule::{
        RETRY_DELAY, Rules, is_enabled, is_unrecorded, members, placement_poll_interval, status,
    },
};
use crate::{
    api::{Condition, cluster::ControlPlaneHAStatus, condition},
    records::{
        recent_calls::Delayed,
        rules::{Role, current_status},
    },
    site::{Site, StepError},
};

impl ClusterReconciler {
    /// Reconciles the rules of a role with its VMs, and reverts changes that were made at the site.
    pub(super) async fn reconcile_rules(
        &self,
        context: &ClusterContext,
        site: &Site,
        role: Role,
    ) -> Result<RuleOutcome, ReconcileError> {
        if self.is_left(context).await? || self.caches.rival_of(&context.cluster_key()).is_some() {
            let message =
                "the rules are not changed while another management cluster holds the VMs";
            let condition = (!role.known(&context.infra).is_empty()).then(|| role.pending(message));
            return Ok(RuleOutcome {
                status: current_status(&context.infra),
                condition,
                requeue_after: Some(RETRY_DELAY),
            });
        }
        if let Some(machine) = context
            .machines
            .iter()
            .find(|machine| is_unrecorded(&context.infra, machine, role))
        {
            let message = format!(
                "waiting until the VM of DCSMachine {} has been read",
                machine.name_any()
            );
            let status = current_status(&context.infra);
            let condition = Some(role.pending(message));
            return Ok(RuleOutcome {
                status,
                condition,
                requeue_after: None,
            });
        }
        let members = members(&context.infra, &context.machines, role);
        let count: usize = members.values().map(Vec::len).sum();
        let rules: Rules = members
            .into_iter()
            .filter(|(_, members)| members.len() > 1)
            .collect();
        let indexes = match self.apply_rules(context, site, role, &rules).await? {
            RuleChange::Applied { indexes } => indexes,
            RuleChange::Refused { condition, delay } => {
                let status = current_status(&context.infra);
                return Ok(RuleOutcome {
                    status,
                    condition: Some(condition),
                    requeue_after: Some(delay),
                });
            }
        };
        let reported = context.infra.status.as_ref();
        let reported = reported.and_then(|status| condition(&status.conditions, role.condition()));
        let (condition, requeue_after) = match role {
            Role::ControlPlane if !is_enabled(&context.infra) => (None, None),
            Role::ControlPlane if count < 2 => (
                Some(role.pending("the rule needs at least two control plane machines")),
                None,
            ),
            // A reported condition is kept: without workers in rules, it is true.
            Role::Workers if count == 0 && reported.is_none() => (None, None),
            _ => {
                let (condition, requeue_after) =
                    self.check_placement(site, role, &rules, reported).await;
                (Some(condition), requeue_after)
            }
        };
        Ok(RuleOutcome {
            status: status(rules, &indexes),
            condition,
            requeue_after,
        })
    }

    /// Changes the rules at the site, unless the same change has just failed.
    pub(super) async fn apply_rules(
        &self,
        context: &ClusterContext,
        site: &Site,
        role: Role,
        rules: &Rules,
    ) -> Result<RuleChange, ReconcileError> {
        let calls = &self.caches.recent_calls;
        let object = context.key.with_name(format!("{}/rules", context.key.name));
        let change = format!("{role:?} {rules:?}");
        if let Some(Delayed {
            delay,
            refusal: Some(condition),
        }) = calls.delay(&object, &change, self.clock.now())
        {
            return Ok(RuleChange::Refused { condition, delay });
        }
        let error = match self.change_rules(context, site, role, rules).await {
            Ok(indexes) => return Ok(RuleChange::Applied { indexes }),
            Err(StepError::Blocked(error)) => error,
            Err(StepError::Failed(error)) => return Err(error),
        };
        let condition = role.failed(&error);
        if matches!(
            error.reason,
            Reason::Conflict | Reason::Invalid | Reason::Unsupported
        ) {
            self.repeat_as_event(context, &condition).await;
        }
        calls.insert(&object, &change, Some(condition.clone()), self.clock.now());
        Ok(RuleChange::Refused {
            condition,
            delay: RETRY_DELAY,
        })
    }

    /// Deletes rules that are not needed, and creates or corrects the others. Returns their indexes
    /// at the site.
    async fn change_rules(
        &self,
        context: &ClusterContext,
        site: &Site,
        role: Role,
        rules: &Rules,
    ) -> Result<Vec<i64>, StepError<MachineError>> {
        self.delete_rules_except(context, site, role, &rules.keys().cloned().collect())
            .await?;
        let mut indexes = Vec::new();
        let owner = self.owner_mark(context).await?;
        for (key, members) in rules {
            let urns: BTreeSet<String> = members
                .iter()
                .filter_map(|member| member.vm_urn.clone())
                .collect();
            let present = site
                .find_exclusion_rule(&key.compute_cluster, &key.name, &owner)
                .await?;
            if let Some(rule) = present {
                if urns == BTreeSet::from_iter(rule.machine_urns) {
                    indexes.push(rule.index);
                    continue;
                }
                self.check_rule(context, site, key, &owner).await?;
            }
            self.check_members(context, site, &urns).await?;
            indexes.push(self.put_rule(context, site, key, urns).await?.index);
        }
        Ok(indexes)
    }

    /// Checks whether the members of each rule run on different hosts. Returns the condition and
    /// the delay before the next check.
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
            return (role.ready(), None);
        }
        let message = format!(
            "PlacementNotConverged: {}; waiting until DCS migrates VMs. This requires automatic \
             DRS, and a host for each machine",
            shared.join(", ")
        );
        (
            role.pending(message),
            Some(placement_poll_interval(reported, self.clock.now())),
        )
    }
}

/// Outcome of a change of the rules at the site.
pub(super) enum RuleChange {
    /// The site has the rules, with these indexes.
    Applied { indexes: Vec<i64> },
    /// The condition reports why the change has failed. The next attempt follows after the delay.
    Refused {
        condition: ConditionUpdate,
        delay: Duration,
    },
}

/// Result of reconciling the rules of a role.
pub(super) struct RuleOutcome {
    /// Status of the control plane's rules.
    pub(super) status: Option<ControlPlaneHAStatus>,
    pub(super) condition: Option<ConditionUpdate>,
    pub(super) requeue_after: Option<Duration>,
}
