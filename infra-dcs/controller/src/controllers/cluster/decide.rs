//! Decides which conditions a `DCSCluster` has, and which objects delay its deletion.

use std::{collections::BTreeSet, time::Duration};

use cluster_api::{
    conditions::{ConditionUpdate, Status, types as common},
    paused,
};
use dcs_proto::{
    MachineError,
    error::{Reason, STALE_PASSWORD},
    v1,
};
use jiff::Timestamp;
use kube::ResourceExt;

use super::{ClusterContext, MISSING, SiteState, failure_domains};
use crate::{
    api::{
        ClusterReason, DCSCluster, DCSClusterStatus, Initialization,
        condition_types::{CREDENTIALS, EXPIRING},
        settle_conditions, stalled,
    },
    records::rules::Role,
    site::{AccessError, credentials::describe_secret},
};

manager::event_reasons! {
    /// Persistent volumes delay the deletion of the `DCSCluster`, because its Cluster is not being
    /// deleted.
    VOLUMES_KEPT = "VolumesKept";
}

/// Result of a login.
#[derive(Clone, Debug)]
pub(super) enum LoginResult {
    /// The credentials Secret is missing or invalid, or the cluster may not use its identity.
    InvalidCredentials(AccessError),
    /// The site accepted the login.
    Accepted(v1::Site),
    /// The login was refused, or the site is unavailable.
    Refused {
        /// Error of the adapter.
        error: MachineError,
        /// Name of the credentials Secret.
        secret: String,
    },
}

impl LoginResult {
    /// Returns the error of the adapter.
    pub(super) fn error(&self) -> Option<&MachineError> {
        if let Self::Refused { error, .. } = self {
            Some(error)
        } else {
            None
        }
    }
}

/// Returns the condition for a login, and the delay before the next attempt.
///
/// After a refusal, the adapter decides when to log in again, so that the account is not locked.
/// Asking the adapter more often does no harm.
pub(super) fn evaluate_login(result: &LoginResult) -> (ConditionUpdate, Duration) {
    let refused = |reason: ClusterReason, message: String| {
        ConditionUpdate::new(CREDENTIALS, Status::False, reason, message)
    };
    match result {
        LoginResult::InvalidCredentials(error) => {
            (refused(error.reason(), error.to_string()), MISSING)
        }
        LoginResult::Accepted(site) if !site.status.is_empty() && site.status != "normal" => {
            let message = format!("site {} is {}", site.name, site.status);
            (
                ConditionUpdate::new(
                    CREDENTIALS,
                    Status::Unknown,
                    ClusterReason::SiteNotNormal,
                    message,
                ),
                MISSING,
            )
        }
        LoginResult::Accepted(_) => (
            ConditionUpdate::new_true(CREDENTIALS, ClusterReason::Accepted),
            Duration::ZERO,
        ),
        LoginResult::Refused { error, secret } => match error.reason {
            Reason::Credentials | Reason::LockedOut => {
                let reason = match error.reason {
                    _ if error.is_about(STALE_PASSWORD) => ClusterReason::PasswordChangeRequired,
                    Reason::LockedOut => ClusterReason::LockedOut,
                    _ => ClusterReason::CredentialsInvalid,
                };
                let message = format!(
                    "the site refused the login with Secret {secret}: {error}. Until the Secret \
                     changes, logins are delayed so that the account is not locked"
                );
                (refused(reason, message), MISSING)
            }
            Reason::NotFound => (
                refused(ClusterReason::SiteNotFound, error.to_string()),
                MISSING,
            ),
            // The credentials are not the cause, so machines continue to be reconciled.
            other => {
                let reason = match other {
                    _ if error.is_unexpected() => ClusterReason::UnexpectedResponse,
                    _ if error.needs_person() => ClusterReason::SiteRefused,
                    Reason::Busy => ClusterReason::SiteBusy,
                    Reason::Throttled => ClusterReason::SiteThrottled,
                    _ => ClusterReason::SiteUnreachable,
                };
                (
                    ConditionUpdate::new(CREDENTIALS, Status::Unknown, reason, error.to_string()),
                    MISSING / 2,
                )
            }
        },
    }
}

/// Days before its expiry from which a certificate of `caBundle` is reported.
pub(super) const WARNING_DAYS: i32 = 60;

/// Returns the condition if a certificate of `caBundle`, given by its validity, expires soon.
pub(super) fn expiring(
    infra: &DCSCluster,
    bundle: &[(Timestamp, Timestamp)],
    now: Timestamp,
) -> Option<ConditionUpdate> {
    let end = bundle
        .iter()
        .filter(|validity| crypto::pki::ends_soon(**validity, WARNING_DAYS, now))
        .map(|(_, end)| end)
        .min()?;
    let secret = describe_secret(&infra.spec);
    let date = end.strftime("%Y-%m-%d");
    let message = format!(
        "a certificate in caBundle of Secret {secret} expires on {date}: replace it with its \
         successor"
    );
    Some(ConditionUpdate::new(
        EXPIRING,
        true,
        ClusterReason::Expiring,
        message,
    ))
}

/// The objects that must be deleted before a `DCSCluster`.
pub(super) struct Remaining {
    pub(super) message: String,
    /// Reason of an Event, if the user must act.
    pub(super) event: Option<&'static str>,
}

/// Describes what keeps a deleted `DCSCluster`. `pools` are the pools with volumes of the cluster,
/// and `is_in_use` is whether its Cluster remains.
pub(super) fn remaining_objects(
    context: &ClusterContext,
    pools: &BTreeSet<String>,
    is_in_use: bool,
) -> Option<Remaining> {
    if context.machines.is_empty() && pools.is_empty() {
        return None;
    }
    if is_in_use {
        let message = "the DCSCluster is kept, because its Cluster is not being deleted; to undo \
                       the deletion, remove its finalizer and apply its manifest again";
        return Some(Remaining {
            message: message.to_owned(),
            event: (!pools.is_empty()).then_some(VOLUMES_KEPT),
        });
    }
    if !context.machines.is_empty() {
        let names: Vec<_> = context
            .machines
            .iter()
            .map(|machine| machine.name_any())
            .collect();
        return Some(Remaining {
            message: format!(
                "waiting for the deletion of these DCSMachines: {}",
                names.join(", ")
            ),
            event: None,
        });
    }
    let names = pools
        .iter()
        .map(String::as_str)
        .collect::<Vec<_>>()
        .join(", ");
    if context.cluster.is_some() {
        return Some(Remaining {
            message: format!(
                "waiting until these DCSIpHostnamePools have deleted its volumes: {names}"
            ),
            event: None,
        });
    }
    let message = format!(
        "its persistent volumes are kept, because its Cluster is missing; create the Cluster \
         again, or remove the entries with the volumes from these DCSIpHostnamePools: {names}"
    );
    Some(Remaining {
        message,
        event: Some(VOLUMES_KEPT),
    })
}

/// Returns the status of a cluster.
pub(super) fn status(
    context: &ClusterContext,
    mut conditions: Vec<ConditionUpdate>,
    site: SiteState,
    now: Timestamp,
) -> DCSClusterStatus {
    let before = context.infra.status.clone().unwrap_or_default();
    let find = |type_: &str| conditions.iter().find(|condition| condition.type_ == type_);
    let login = find(CREDENTIALS);
    let accepted = login.is_some_and(|login| login.status == Status::True);
    // Core Cluster API places the first machine when the infrastructure is ready. After a move or
    // restore, one usable domain is enough: the control plane may have to leave the others.
    let has_vms = context
        .machines
        .iter()
        .any(|machine| machine.spec.vm_urn.is_some());
    let can_continue = has_vms && !site.failure_domains.is_empty();
    let domains = find(failure_domains::CONDITION)
        .filter(|domains| domains.status != Status::True && !can_continue);
    // `ready` is never reset, because Cluster API treats the infrastructure as initialized. Later
    // failures are reported in the conditions.
    let ready = before.ready == Some(true)
        || (accepted && domains.is_none() && context.infra.spec.control_plane_endpoint.is_some());
    let refused = login.filter(|login| login.status == Status::False);
    let stalled = refused
        .or(domains.filter(|domains| !ready && domains.status == Status::False))
        .map(stalled);
    if !conditions
        .iter()
        .any(|condition| condition.type_ == common::READY)
    {
        let obstacle = match (login, domains) {
            (Some(login), _) if !accepted => Some(login),
            (_, Some(domains)) if !ready => Some(domains),
            _ => None,
        };
        let summary = match obstacle {
            Some(cause) => ConditionUpdate::new(
                common::READY,
                false,
                cause.reason.clone(),
                cause.message.clone(),
            ),
            None if ready => ConditionUpdate::new_true(common::READY, ClusterReason::Ready),
            None => ConditionUpdate::new(
                common::READY,
                false,
                ClusterReason::Provisioning,
                "connecting to the DCS site",
            ),
        };
        conditions.push(summary);
    }
    conditions.extend(stalled);
    conditions.extend(context.volumes.condition.clone());
    conditions.push(paused::condition(
        context.cluster.as_deref(),
        &context.infra.metadata,
    ));
    DCSClusterStatus {
        conditions: settle_conditions(
            &before.conditions,
            conditions,
            context.infra.metadata.generation,
            now,
        ),
        control_plane_ha: site.rule,
        failure_domains: site.failure_domains,
        initialization: ready.then_some(Initialization {
            provisioned: Some(true),
        }),
        observed_generation: context.infra.metadata.generation,
        ready: Some(ready),
        volumes: context.volumes.usage,
    }
}

/// Returns the existing conditions of a paused cluster.
pub(super) fn existing_conditions(infra: &DCSCluster) -> Vec<ConditionUpdate> {
    let rules = Role::ALL.map(Role::condition);
    let reported = [
        &[
            CREDENTIALS,
            EXPIRING,
            failure_domains::CONDITION,
            common::READY,
        ],
        rules.as_slice(),
    ]
    .concat();
    let conditions = infra
        .status
        .as_ref()
        .map(|status| status.conditions.as_slice())
        .unwrap_or_default();
    conditions
        .iter()
        .map(ConditionUpdate::from)
        .filter(|condition| reported.contains(&condition.type_.as_str()))
        .collect()
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use cluster_api::labels;
    use dcs_proto::credentials::CredentialsError;

    use super::*;
    use crate::controllers::infra::is_external;

    fn no(reason: Reason) -> LoginResult {
        LoginResult::Refused {
            error: MachineError::new(reason, "no"),
            secret: "login".into(),
        }
    }

    #[test]
    fn ignores_external_infrastructure_until_deletion() {
        let mut infra = DCSCluster::new("c", crate::api::DCSClusterSpec::default());
        assert!(!is_external(&infra));
        infra.metadata.annotations = Some([(labels::MANAGED_BY.to_owned(), String::new())].into());
        assert!(is_external(&infra));
        infra.metadata.deletion_timestamp =
            Some(k8s_openapi::apimachinery::pkg::apis::meta::v1::Time(
                "2026-01-01T00:00:00Z".parse().unwrap(),
            ));
        assert!(!is_external(&infra));
    }

    fn stale() -> LoginResult {
        let error = MachineError::new(Reason::Credentials, "no").about(STALE_PASSWORD, "");
        LoginResult::Refused {
            error,
            secret: "login".into(),
        }
    }

    #[rstest]
    #[case(
        LoginResult::InvalidCredentials(CredentialsError::NotFound("login".into()).into()),
        Status::False,
        "CredentialsMissing"
    )]
    #[case(
        LoginResult::Accepted(v1::Site { status: "normal".into(), ..v1::Site::default() }),
        Status::True,
        "Accepted"
    )]
    #[case(
        LoginResult::Accepted(v1::Site { status: "fault".into(), ..v1::Site::default() }),
        Status::Unknown,
        "SiteNotNormal"
    )]
    #[case(no(Reason::Credentials), Status::False, "CredentialsInvalid")]
    #[case(no(Reason::LockedOut), Status::False, "LockedOut")]
    #[case(stale(), Status::False, "PasswordChangeRequired")]
    #[case(no(Reason::Unreachable), Status::Unknown, "SiteUnreachable")]
    #[case(no(Reason::Busy), Status::Unknown, "SiteBusy")]
    #[case(no(Reason::Throttled), Status::Unknown, "SiteThrottled")]
    fn maps_login_results_to_conditions(
        #[case] result: LoginResult,
        #[case] status: Status,
        #[case] reason: &str,
    ) {
        let (condition, _) = evaluate_login(&result);
        assert_eq!(
            (condition.status, condition.reason.as_str()),
            (status, reason)
        );
    }
}
