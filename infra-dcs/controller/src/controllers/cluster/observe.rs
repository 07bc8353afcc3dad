//! Collects the objects of a reconcile from the caches, and reads the site.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use cluster_api::{labels, owner, v1beta2::GROUP as CORE};
use dcs_proto::{
    MachineError,
    error::{FOREIGN_MACHINE, Reason},
    v1,
};
use jiff::Timestamp;
use kube::ResourceExt;
use manager::{ObjectKey, ReconcileError, secrets::text};

use super::{ClusterContext, ClusterReconciler, decide::LoginResult, rule};
use crate::{
    api::{DCSCluster, cluster::ControlPlaneHAMember},
    records::{machine::owns, management, rules::RuleKey},
    site::{Purpose, Site, StepError, Takeovers, credentials::describe_secret},
};

impl ClusterReconciler {
    pub(super) fn observe(&self, infra: Arc<DCSCluster>) -> ClusterContext {
        let key = ObjectKey::of(&*infra);
        // A deletion must find the machines of the Cluster also if the owner reference is missing.
        let is_related = owner::of_kind(&infra.metadata, CORE, "Cluster").is_some()
            || infra.metadata.deletion_timestamp.is_some();
        let cluster = is_related
            .then(|| self.caches.cluster_of_infra(&infra))
            .flatten();
        let name = infra.labels().get(labels::CLUSTER_NAME).cloned();
        let name = name.or_else(|| cluster.as_ref().map(|cluster| cluster.name_any()));
        let mut machines = name
            .map(|name| self.caches.machines_of_cluster(&key.with_name(name)))
            .unwrap_or_default();
        machines.retain(|machine| !machine.is_stray());
        ClusterContext {
            volumes: self.caches.volume_reports.of(&infra),
            key,
            infra,
            cluster,
            machines,
        }
    }

    /// Returns the owner that the calls on the rules of a cluster name.
    pub(super) async fn owner_mark(
        &self,
        context: &ClusterContext,
    ) -> Result<v1::Owner, ReconcileError> {
        Ok(v1::Owner {
            management_cluster: self.management.uid().await?,
            resource: context.key.to_string(),
            uid: context.infra.metadata.uid.clone().unwrap_or_default(),
            cluster: context.cluster_key().to_string(),
            rival_management_cluster: String::new(),
        })
    }

    /// Returns whether a person has left everything of the cluster at the site to another
    /// management cluster.
    pub(super) async fn is_left(&self, context: &ClusterContext) -> Result<bool, ReconcileError> {
        Ok(management::left_to(&context.infra, &self.management.uid().await?).is_some())
    }

    /// Checks that the members of a rule may use their VMs. The adapter accepts any VM without a
    /// mark, because it knows neither of other claims nor of the identity.
    pub(super) async fn check_members(
        &self,
        context: &ClusterContext,
        site: &Site,
        urns: &BTreeSet<String>,
    ) -> Result<(), MachineError> {
        let takeovers = self.caches.identities.takeovers(&context.infra);
        for machine in &context.machines {
            let Some(urn) = machine.spec.vm_urn.as_ref() else {
                continue;
            };
            let is_member = urns.contains(urn) && rule::role(machine).is_some();
            if is_member
                && rule::needs_mark(self.caches.other_claim_to_vm(machine), takeovers.allow(urn))
            {
                rule::check_mark(machine, &site.vm(urn).await?)?;
            }
        }
        Ok(())
    }

    /// Refuses the change or deletion of a rule that may be an administrator's.
    pub(super) async fn check_rule(
        &self,
        context: &ClusterContext,
        site: &Site,
        key: &RuleKey,
        owner: &v1::Owner,
    ) -> Result<(), MachineError> {
        if self.caches.identities.takeovers(&context.infra) == Takeovers::Any {
            return Ok(());
        }
        let members = match site
            .find_exclusion_rule(&key.compute_cluster, &key.name, owner)
            .await
        {
            // Without DRS, the site keeps no rules.
            Err(error) if error.reason == Reason::Unsupported => Vec::new(),
            found => found?.unwrap_or_default().machine_urns,
        };
        let mut vms = Vec::new();
        for urn in &members {
            vms.extend(site.find_vm(urn).await?);
        }
        let is_own = |vm: &&v1::Machine| {
            vm.owner
                .as_ref()
                .is_some_and(|mark| mark.cluster == owner.cluster)
                || context.machines.iter().any(|machine| owns(machine, vm))
        };
        let own = vms.iter().filter(is_own).count();
        if rule::is_own(key.has_generated_name(&context.infra), own, vms.len()) {
            return Ok(());
        }
        let message = format!(
            "rule {} is not known to belong to this cluster; ask an administrator to rename the \
             rule, or to allow takeovers in the DCSClusterIdentity",
            key.name
        );
        Err(MachineError::new(Reason::Conflict, message).about(FOREIGN_MACHINE, &key.name))
    }

    /// Returns the validities of the certificates in `caBundle`.
    pub(super) async fn read_bundle(
        &self,
        context: &ClusterContext,
    ) -> Result<Vec<(Timestamp, Timestamp)>, ReconcileError> {
        let Ok(access) = self.caches.identities.access(&context.infra) else {
            return Ok(Vec::new());
        };
        let secret = self.secrets.get(&access.secret).await?;
        Ok(secret
            .map(|secret| crypto::pki::validities(&text(&secret, "caBundle")))
            .unwrap_or_default())
    }

    /// Logs in and reads the site. Returns no site if the credentials are missing or invalid.
    pub(super) async fn read_site(
        &self,
        context: &ClusterContext,
    ) -> Result<(LoginResult, Option<Site>), ReconcileError> {
        let site = match self
            .sites
            .of_cluster(&context.infra, &self.secrets, Purpose::Change)
            .await
        {
            Ok(site) => site,
            Err(StepError::Blocked(error)) => {
                return Ok((LoginResult::InvalidCredentials(error), None));
            }
            Err(StepError::Failed(error)) => return Err(error),
        };
        // A password that was set back still has its session. Only a new session shows the adapter
        // that the refused password is out of use, which ends the alert for it.
        if site.recorded_backoff(&context.infra).is_some() {
            site.forget_session().await;
        }
        let result = match site.properties().await {
            Ok(properties) => LoginResult::Accepted(properties),
            Err(error) => LoginResult::Refused {
                error,
                secret: describe_secret(&context.infra.spec),
            },
        };
        Ok((result, Some(site)))
    }
}

/// Returns descriptions of the hosts that run several members of a DRS rule.
pub(super) async fn shared_hosts(
    site: &Site,
    members: &[ControlPlaneHAMember],
) -> Result<Vec<String>, MachineError> {
    let mut hosts: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for member in members {
        let Some(vm) = site
            .find_vm(member.vm_urn.as_deref().unwrap_or_default())
            .await?
        else {
            continue;
        };
        let host = if vm.host_name.is_empty() {
            vm.host_urn
        } else {
            vm.host_name
        };
        hosts
            .entry(host)
            .or_default()
            .push(member.machine_name.as_deref().unwrap_or_default());
    }
    // A stopped VM has no host.
    hosts.retain(|host, machines| !host.is_empty() && machines.len() > 1);
    Ok(hosts
        .into_iter()
        .map(|(host, machines)| format!("{} run on host {host}", machines.join(" and ")))
        .collect())
}
