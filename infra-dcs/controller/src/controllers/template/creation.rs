//! Finds out whether a machine can be created from a template, with the checks that a machine makes
//! before its VM is cloned. The adapter caches the lookups, so templates share them.
//!
//! A control plane keeps its Machines while the condition is false. So that needs a definite
//! refusal for each cluster, failure domain and pool entry. Free space and the totals of an
//! identity do not count, because a deletion changes them.

use std::sync::Arc;

use cluster_api::{
    conditions::{ConditionUpdate, Status, types::CAN_CREATE_MACHINE},
    paused,
    v1beta2::Cluster,
};
use dcs_proto::v1::InventoryKind;
use kube::ResourceExt;
use manager::{ObjectKey, ReconcileError};

use super::TemplateReconciler;
use crate::{
    api::{
        DCSCluster, DCSMachineTemplate, MachineReason, Problem, TemplateReason, condition,
        condition_types::CREDENTIALS, pool::PoolEntry,
    },
    caches::Domains,
    site::{Purpose, Site, StepError, placement::NewVm},
};

type Verdict = Result<(), Problem<TemplateReason>>;

/// A group of machines that uses a template.
pub(super) struct User {
    pub(super) cluster: Arc<Cluster>,
    domains: Domains,
}

impl TemplateReconciler {
    /// Returns the groups that may still create machines from a template.
    pub(super) fn users_of(&self, template: &ObjectKey) -> Vec<User> {
        self.caches
            .groups_of_template(template)
            .into_iter()
            .filter_map(|group| {
                let cluster = self.caches.clusters.get(&group.cluster?)?;
                (!cluster.is_deleting()).then_some(User {
                    cluster,
                    domains: group.domains,
                })
            })
            .collect()
    }

    /// Returns the condition of a template, unless it has no users.
    pub(super) async fn check_creation(
        &self,
        template: &DCSMachineTemplate,
        users: &[User],
    ) -> Result<Option<ConditionUpdate>, ReconcileError> {
        let mut verdicts = Vec::new();
        for user in users {
            verdicts.extend(self.check_user(template, user).await?);
        }
        Ok(summarize(&verdicts))
    }

    async fn check_user(
        &self,
        template: &DCSMachineTemplate,
        user: &User,
    ) -> Result<Vec<Verdict>, ReconcileError> {
        let infra = self.caches.infra_of_cluster(&user.cluster);
        let Some(infra) =
            infra.filter(|infra| !paused::is_paused(Some(&user.cluster), &infra.metadata))
        else {
            let name = user.cluster.name_any();
            return Ok(vec![undecided(format!(
                "Cluster {name} is paused, or has no DCSCluster"
            ))]);
        };
        if let Err(problem) = check_login(&infra) {
            return Ok(vec![Err(problem)]);
        }
        let site = match self
            .sites
            .of_cluster(&infra, &self.secrets, Purpose::Read)
            .await
        {
            Ok(site) => site,
            Err(StepError::Failed(error)) => return Err(error),
            Err(StepError::Blocked(error)) => {
                return Ok(vec![Err(Problem::new(
                    TemplateReason::LoginRefused,
                    error.to_string(),
                ))]);
            }
        };
        let spec = &template.spec.template.spec;
        let mut networks = vec![None];
        if let Some(name) = spec.ip_host_pool_ref.own_pool() {
            let pool = self
                .caches
                .pools
                .get(&ObjectKey::of(template).with_name(name));
            networks = pool
                .iter()
                .flat_map(|pool| &pool.spec.pool)
                .map(PoolEntry::network)
                .map(Some)
                .collect();
            if networks.is_empty() {
                return Ok(vec![undecided(format!(
                    "DCSIpHostnamePool {name} is missing or empty"
                ))]);
            }
        }
        let mut asked = Vec::new();
        let mut verdicts = Vec::new();
        for failure_domain in failure_domains(&user.domains, &infra) {
            for network in &networks {
                let vm = NewVm {
                    spec,
                    failure_domain,
                    network: network.as_ref(),
                };
                // Most entries differ only in their address.
                if !asked.contains(&vm.names()) {
                    asked.push(vm.names());
                    verdicts.push(ask(&site, vm).await);
                }
            }
        }
        Ok(verdicts)
    }
}

/// Only the controller of the `DCSCluster` repeats a login, so that the account is not locked.
fn check_login(infra: &DCSCluster) -> Verdict {
    let login = infra
        .status
        .as_ref()
        .and_then(|status| condition(&status.conditions, CREDENTIALS))
        .map(ConditionUpdate::from);
    let name = infra.name_any();
    match login {
        Some(login) if login.status == Status::True => Ok(()),
        Some(login) if login.status == Status::False => {
            let message = format!("DCSCluster {name} reports {}", login.reason);
            Err(Problem::new(TemplateReason::LoginRefused, message))
        }
        _ => undecided(format!("DCSCluster {name} has not reached the site")),
    }
}

fn failure_domains<'a>(domains: &'a Domains, infra: &'a DCSCluster) -> Vec<Option<&'a str>> {
    let offered: Vec<_> = infra
        .status
        .iter()
        .flat_map(|status| &status.failure_domains)
        .filter(|domain| domain.control_plane == Some(true))
        .map(|domain| Some(domain.name.as_str()))
        .collect();
    match domains {
        Domains::One(name) => vec![Some(name)],
        Domains::OfCluster if !offered.is_empty() => offered,
        Domains::OfCluster | Domains::Unset => vec![None],
    }
}

async fn ask(site: &Site, vm: NewVm<'_>) -> Verdict {
    vm.check_names(site).map_err(classify)?;
    let found = match site.resolve_placement(vm.names()).await {
        Ok(found) => found,
        Err(error) => return undecided(format!("resolving names: {error}")),
    };
    match vm.place(site, &found).await.map_err(classify) {
        Err(missing)
            if missing.reason == TemplateReason::NotFound
                && site.finds_any(InventoryKind::Machines).await != Ok(true) =>
        {
            undecided(format!(
                "{}, but the site finds no VM at all",
                missing.message
            ))
        }
        verdict => verdict.map(drop),
    }
}

fn undecided(message: String) -> Verdict {
    Err(Problem::new(TemplateReason::Undecided, message))
}

fn classify(problem: Problem<MachineReason>) -> Problem<TemplateReason> {
    let reason = match problem.reason {
        MachineReason::NotAllowedByIdentity => TemplateReason::NotAllowedByIdentity,
        MachineReason::ComputeClusterNotFound
        | MachineReason::DatastoreNotFound
        | MachineReason::FolderNotFound
        | MachineReason::PortGroupNotFound
        | MachineReason::SwitchNotFound
        | MachineReason::VMTemplateNotFound => TemplateReason::NotFound,
        MachineReason::AmbiguousName
        | MachineReason::DiskNotSupported
        | MachineReason::SystemDiskTooSmall
        | MachineReason::VMTemplateWithoutCDROM => TemplateReason::Invalid,
        _ => TemplateReason::Undecided,
    };
    Problem::new(reason, problem.message)
}

fn summarize(verdicts: &[Verdict]) -> Option<ConditionUpdate> {
    let Some(first) = verdicts.iter().find_map(|verdict| verdict.as_ref().err()) else {
        return (!verdicts.is_empty())
            .then(|| ConditionUpdate::new_true(CAN_CREATE_MACHINE, TemplateReason::Accepted));
    };
    let is_refusal = |verdict: &Verdict| {
        verdict
            .as_ref()
            .is_err_and(|problem| problem.reason != TemplateReason::Undecided)
    };
    let (status, reason) = if verdicts.iter().all(is_refusal) {
        (Status::False, first.reason)
    } else {
        (Status::Unknown, TemplateReason::Undecided)
    };
    Some(ConditionUpdate::new(
        CAN_CREATE_MACHINE,
        status,
        reason,
        &first.message,
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn is_false_only_if_every_machine_is_refused() {
        let problem = |reason| Err(classify(Problem::new(reason, "")));
        let refused = || problem(MachineReason::PortGroupNotFound);
        let status = |verdicts: &[Verdict]| summarize(verdicts).map(|condition| condition.status);
        assert_eq!(status(&[]), None);
        assert_eq!(status(&[Ok(())]), Some(Status::True));
        assert_eq!(status(&[refused(), refused()]), Some(Status::False));
        assert_eq!(status(&[refused(), Ok(())]), Some(Status::Unknown));
        assert_eq!(
            status(&[refused(), problem(MachineReason::InsufficientCapacity)]),
            Some(Status::Unknown)
        );
    }
}
