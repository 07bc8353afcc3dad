//! Checks of the objects of clusters.

use std::collections::BTreeSet;

use cluster_api::conditions::types::CAN_CREATE_MACHINE;
use jiff::{SignedDuration, Timestamp};
use kube::{ResourceExt, core::DynamicObject};
use serde_json::Value;

use super::{Finding, Findings, Found, Level, listed, name};
use crate::{
    add_ons::{
        self,
        running::{Observed, State},
    },
    cluster::ClusterView,
    object::{Objects, condition, created, is_true, kind, number, text},
    outdated, recovery,
};

/// Version that core Cluster API 1.16 stops serving.
const OLD_CORE: &str = "cluster.x-k8s.io/v1beta1";
/// Remaining time from which certificates are reported.
const EXPIRY: SignedDuration = SignedDuration::from_hours(30 * 24);
/// Default of `nodeStartupTimeoutSeconds`.
const STARTUP_TIMEOUT: i64 = 600;
/// Annotation of a Cluster in which the user's backup job records the time of its last success.
pub(super) const LAST_BACKUP: &str = "operations.cluster.x-k8s.io/last-backup";
/// Age from which a backup is reported. A daily job may fail once.
const BACKUP_AGE: SignedDuration = SignedDuration::from_hours(3 * 24);

pub(super) fn core_version(objects: &Objects) -> Found {
    let is_old = |object: &&DynamicObject| {
        let writes = object.metadata.managed_fields.iter().flatten();
        writes
            .filter(|entry| entry.subresource.is_none())
            .any(|entry| entry.api_version.as_deref() == Some(OLD_CORE))
    };
    let kinds = ["Cluster", "MachineDeployment", "MachineHealthCheck"];
    let old = kinds
        .iter()
        .flat_map(|kind| objects.of_kind(kind))
        .filter(is_old);
    let names: Vec<_> = old
        .map(|object| format!("{} {}", kind(object), name(object)))
        .collect();
    if names.is_empty() {
        return Vec::new();
    }
    let message = format!(
        "{} were applied as {OLD_CORE}, which core 1.16 stops serving; write their manifests in \
         v1beta2: {}",
        names.len(),
        listed(&names)
    );
    vec![Finding::new(Level::Warning, message)]
}

pub(super) fn paused(view: &ClusterView<'_>) -> Option<Finding> {
    let is_paused = view.object.data.pointer("/spec/paused") == Some(&Value::Bool(true));
    is_paused.then(|| {
        Finding::new(
            Level::Warning,
            "is paused, so that nothing is repaired or changed".to_owned(),
        )
    })
}

pub(super) fn outdated(objects: &Objects, view: &ClusterView<'_>) -> Option<Finding> {
    let groups = outdated::find(objects, view);
    warning(
        groups
            .iter()
            .map(|group| format!("{group}; run `{}`", group.command))
            .collect(),
    )
}

pub(super) fn add_ons(objects: &Objects, view: &ClusterView<'_>) -> Option<Finding> {
    warning(add_ons::problems(objects, view.object))
}

pub(super) fn add_on_pods(observed: &[Observed]) -> Option<Finding> {
    let level = |add_on: &Observed| match add_on.state {
        State::Installed => Level::Ok,
        State::Unknown => Level::Skipped,
        State::Starting => Level::Warning,
        State::NotRunning => Level::Failure,
    };
    let unconfirmed = observed.iter().filter(|add_on| level(add_on) > Level::Ok);
    let messages: Vec<_> = unconfirmed.clone().map(ToString::to_string).collect();
    Some(Finding::new(
        unconfirmed.map(level).max()?,
        messages.join("; "),
    ))
}

fn warning(problems: Vec<String>) -> Option<Finding> {
    (!problems.is_empty()).then(|| Finding::new(Level::Warning, problems.join("; ")))
}

pub(super) fn credentials(view: &ClusterView<'_>) -> Option<Finding> {
    let infrastructure = view
        .infrastructure
        .filter(|object| kind(object) == "DCSCluster")?;
    match condition(infrastructure, "CredentialsValid") {
        Some(login) if login.status == "True" => None,
        Some(login) => Some(Finding::new(Level::Failure, login.message.to_owned())),
        None => Some(Finding::new(
            Level::Skipped,
            "the provider has not logged in to the site yet".to_owned(),
        )),
    }
}

/// Reports templates in use from which no machine can be created, or perhaps none.
pub(super) fn templates(objects: &Objects) -> Findings<'_> {
    objects
        .of_kind("DCSMachineTemplate")
        .filter_map(|template| {
            let answer = condition(template, CAN_CREATE_MACHINE)?;
            let (level, verb) = match answer.status {
                "True" => return None,
                "False" => (Level::Failure, "cannot"),
                _ => (Level::Warning, "may be unable to"),
            };
            let message = format!(
                "DCSMachineTemplate {} {verb} create a machine: {}",
                name(template),
                answer.message
            );
            Some(Finding::new(level, message).about(template))
        })
        .collect()
}

/// Returns the warnings that the infrastructure provider emitted when it placed VMs. Events are
/// deleted after an hour.
pub(super) fn datastores(objects: &Objects) -> Found {
    let warnings = objects
        .of_kind("Event")
        .filter(|event| text(event, "/reason") == "DatastoreAlmostFull");
    let messages: BTreeSet<_> = warnings.map(|event| text(event, "/message")).collect();
    messages
        .into_iter()
        .map(|message| Finding::new(Level::Warning, message.to_owned()))
        .collect()
}

pub(super) fn placement(view: &ClusterView<'_>) -> Option<Finding> {
    let infrastructure = view
        .infrastructure
        .filter(|object| kind(object) == "DCSCluster")?;
    let members = view
        .groups
        .iter()
        .find(|group| group.is_control_plane)?
        .desired();
    let is_enabled =
        infrastructure.data.pointer("/spec/controlPlaneHA/enabled") == Some(&Value::Bool(true));
    if members < 2 || is_enabled && is_true(infrastructure, "ControlPlaneHAReady") {
        return None;
    }
    let message = match condition(infrastructure, "ControlPlaneHAReady") {
        Some(rule) if is_enabled => rule.message,
        _ => {
            "control plane VMs may run on the same host; set the variable controlPlaneHA, or \
             without a class spec.controlPlaneHA.enabled of the DCSCluster"
        }
    };
    Some(Finding::new(Level::Warning, message.to_owned()))
}

/// Compares the time limit of health checks with the time that machines of the cluster took to
/// join.
pub(super) fn startup_timeout(view: &ClusterView<'_>) -> Option<Finding> {
    let mut times: Vec<_> = view
        .machines()
        .filter_map(|machine| {
            let joined = condition(machine.infrastructure?, "GuestBooted")
                .filter(|booted| booted.status == "True")?;
            Some(
                joined
                    .since?
                    .duration_since(created(machine.object)?)
                    .as_secs(),
            )
        })
        .collect();
    times.sort_unstable();
    let slow = *times.get((times.len() * 9 / 10).min(times.len().saturating_sub(1)))?;
    let limit_of = |check: &&DynamicObject| {
        number(check, "/spec/checks/nodeStartupTimeoutSeconds").unwrap_or(STARTUP_TIMEOUT)
    };
    // 0 disables the limit.
    let limits = view
        .health_checks
        .iter()
        .copied()
        .filter(|check| limit_of(check) > 0);
    let check = limits.min_by_key(limit_of)?;
    let limit = limit_of(&check);
    (slow * 3 / 2 > limit).then(|| {
        let message = format!(
            "MachineHealthCheck {} replaces machines that do not join within {limit} s, but they \
             took up to {slow} s",
            check.name_any()
        );
        Finding::new(Level::Warning, message)
    })
}

/// Repeats the condition `CertificatesExpiring`. It is a failure if a date in its message has
/// passed.
pub(super) fn expiring(object: &DynamicObject, now: Timestamp) -> Option<Finding> {
    let message = condition(object, "CertificatesExpiring")?.message;
    let mut dates = message
        .split([' ', ':'])
        .filter_map(|word| format!("{word}T00:00:00Z").parse().ok());
    let level = if dates.any(|date: Timestamp| date < now) {
        Level::Failure
    } else {
        Level::Warning
    };
    Some(Finding::new(
        level,
        message.replace("* ", "").replace('\n', "; "),
    ))
}

pub(super) fn certificates(view: &ClusterView<'_>, now: Timestamp) -> Option<Finding> {
    let expiry = |machine: &DynamicObject| {
        text(machine, "/status/certificatesExpiryDate")
            .parse::<Timestamp>()
            .ok()
    };
    let control_plane = view
        .groups
        .iter()
        .find(|group| group.is_control_plane && !group.machines.is_empty())?;
    // Upstream's provider does not have this condition.
    if let Some(expiring) = control_plane.owner.and_then(|owner| expiring(owner, now)) {
        return Some(expiring);
    }
    let machines = control_plane.machines.iter().map(|machine| machine.object);
    let Some((date, machine)) = machines
        .filter_map(|machine| Some((expiry(machine)?, machine.name_any())))
        .min()
    else {
        return Some(Finding::new(
            Level::Skipped,
            "no control plane Machine reports when its certificates expire".to_owned(),
        ));
    };
    let rest = date.duration_since(now);
    let level = if rest.is_negative() {
        Level::Failure
    } else {
        Level::Warning
    };
    (rest < EXPIRY).then(|| {
        let date = date.strftime("%Y-%m-%d");
        Finding::new(
            level,
            format!(
                "certificates of Machine {machine} expire on {date}; replace the Machine to renew \
                 them"
            ),
        )
    })
}

/// Checks that the last backup is recent, and has all machines. Without an `EtcdBackup`, an
/// annotation is believed.
pub(super) fn backup(
    view: &ClusterView<'_>,
    backups: &[&DynamicObject],
    now: Timestamp,
) -> Option<Finding> {
    let warn = |message: String| Some(Finding::new(Level::Warning, message));
    let is_of_cluster = |backup: &&&DynamicObject| {
        backup.namespace() == view.object.namespace()
            && text(backup, "/spec/clusterName") == view.object.name_any()
    };
    if let Some(backup) = backups
        .iter()
        .filter(is_of_cluster)
        .min_by_key(|backup| created(backup))
    {
        return match (*backup).clone().try_parse() {
            Ok(backup) => Some(recovery::problems(&backup, now).join("; "))
                .filter(|problems| !problems.is_empty())
                .and_then(warn),
            Err(error) => warn(format!("its EtcdBackup cannot be read: {error}")),
        };
    }
    let Some(recorded) = view.object.annotations().get(LAST_BACKUP) else {
        return warn(format!(
            "has no EtcdBackup, and no backup according to the annotation {LAST_BACKUP}"
        ));
    };
    let Ok(time) = recorded.trim().parse::<Timestamp>() else {
        return warn(format!(
            "annotation {LAST_BACKUP} must be a time such as 2027-01-31T03:00:00Z"
        ));
    };
    let age = now.duration_since(time);
    if age >= BACKUP_AGE {
        return warn(format!(
            "the last backup is {} days old",
            age.as_hours() / 24
        ));
    }
    let newer = view
        .machines()
        .filter(|machine| created(machine.object).is_some_and(|created| created > time));
    let newer: Vec<_> = newer.map(|machine| machine.object.name_any()).collect();
    if newer.is_empty() {
        return None;
    }
    warn(format!(
        "the last backup lacks these Machines, whose VMs a restore would lose: {}",
        listed(&newer)
    ))
}
