//! Finds the failed host, datastore or manager that holds a machine up, for `status.heldUpBy`.
//!
//! The site is only asked about a machine with a symptom. The result explains, and no step depends
//! on it.

mod blame;
mod symptoms;

use std::time::Duration;

use cluster_api::conditions::ConditionUpdate;
use dcs_proto::{MachineError, error::Reason, v1};
use manager::ReconcileError;

use self::{blame::Needs, symptoms::Symptom};
use super::{MachineContext, MachineReconciler};
use crate::{
    api::{
        condition, condition_types,
        machine::{HeldUpBy, SitePart},
    },
    site::{Purpose, Site, StepError, request},
};

/// Interval at which the site is asked again.
const RECHECK: Duration = Duration::from_secs(60);

/// What holds a machine up.
#[derive(Default)]
pub(super) struct Diagnosis {
    pub(super) held_up_by: Option<HeldUpBy>,
    /// Delay before the result can change without an event.
    pub(super) recheck_after: Option<Duration>,
}

impl MachineReconciler {
    /// Finds what holds up a machine that reports these conditions.
    pub(super) async fn diagnose(
        &self,
        context: &MachineContext,
        conditions: &[ConditionUpdate],
    ) -> Result<Diagnosis, ReconcileError> {
        let symptom = symptoms::find(context, conditions, self.clock.now());
        if symptom.is_none() || is_login_refused(context) {
            return Ok(Diagnosis::default());
        }
        let site = match self.site(context, Purpose::Read).await {
            Ok(site) => site,
            Err(StepError::Blocked(_)) => return Ok(Diagnosis::default()),
            Err(StepError::Failed(error)) => return Err(error),
        };
        let held_up_by = match ask(context, &site).await {
            Ok(found) => found,
            Err(error) if error.reason == Reason::Unreachable => Some(HeldUpBy {
                kind: SitePart::Manager,
                name: None,
                message: error.to_string(),
            }),
            // An older adapter does not have the call.
            Err(error) => {
                tracing::debug!(%error, "Could not read the hosts and datastores of the site.");
                None
            }
        };
        let can_change = held_up_by.is_some() || symptom == Some(Symptom::NodeJustLost);
        Ok(Diagnosis {
            held_up_by,
            recheck_after: can_change.then_some(RECHECK),
        })
    }
}

/// Only the controller of the `DCSCluster` repeats a refused login, so that the account is not
/// locked.
fn is_login_refused(context: &MachineContext) -> bool {
    let status = context
        .infra
        .as_ref()
        .and_then(|infra| infra.status.as_ref());
    let login =
        status.and_then(|status| condition(&status.conditions, condition_types::CREDENTIALS));
    login.is_some_and(|login| login.status == "False")
}

async fn ask(context: &MachineContext, site: &Site) -> Result<Option<HeldUpBy>, MachineError> {
    let health = site.call(|mut client, session| async move {
        client
            .get_site_health(v1::GetSiteHealthRequest { session })
            .await
    });
    let health = health.await?;
    if blame::is_sound(&health) {
        return Ok(None);
    }
    let needs = match &context.machine.spec.vm_urn {
        Some(urn) => site.find_vm(urn).await?.map(|vm| Needs::of_vm(context, vm)),
        None if context.machine.metadata.deletion_timestamp.is_some() => None,
        None => {
            // The record has no placement between two attempts. Without datastores, the request
            // reserves no space.
            let mut names =
                request::placement(&context.machine.spec, context.failure_domain(), None);
            let datastores = std::mem::take(&mut names.datastores);
            Some(Needs::of_new_vm(
                context,
                site.resolve_placement(names).await?,
                datastores,
            ))
        }
    };
    Ok(needs.and_then(|needs| blame::find(&needs, &health)))
}
