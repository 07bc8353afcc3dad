//! Checks etcd's rules for the step from the release of its members to that of new Machines.

use cluster_api::{
    etcd::{REQUIREMENTS, Requirement, installed_with, lacks_flag},
    messages::LOCAL_ETCD,
    version::Version,
};

use super::super::{
    desired_state::DesiredState,
    facts::{EtcdTarget, Facts},
};
use etcd::{EtcdMember, Minor};

const CONFIG: &str = "spec.kubeadmConfigSpec";

/// Returns the etcd that new Machines run: the one that kubeadm installs, unless the spec sets
/// another release.
pub fn etcd_target(desired: &DesiredState) -> EtcdTarget {
    let local = desired
        .cluster_configuration()
        .and_then(|cluster| cluster.etcd.as_ref()?.local.as_ref());
    let minor = match local
        .map(|local| local.image_tag.as_str())
        .filter(|tag| !tag.is_empty())
        .map(str::parse::<Version>)
    {
        Some(Ok(release)) => Some(release.minor()),
        _ => desired.parsed_version().as_ref().and_then(installed_with),
    };
    let mut flags = local
        .into_iter()
        .flat_map(|local| &local.extra_args)
        .map(|argument| &argument.name);
    let removed_flag = flags
        .find(|name| minor.is_some_and(|minor| lacks_flag(minor, name)))
        .cloned();
    EtcdTarget {
        minor,
        removed_flag,
    }
}

/// Returns why new Machines cannot join etcd, and the remedy.
pub fn etcd_upgrade_refusal(facts: &Facts) -> Option<String> {
    if facts.managed_etcd()
        && let Some(flag) = &facts.etcd_target.removed_flag
    {
        return Some(format!(
            "etcd 3.7 and later do not start with the flag {flag}: replace it in \
             {CONFIG}.{LOCAL_ETCD}.extraArgs with its stable name or a feature gate"
        ));
    }
    let PendingUpgrade {
        target,
        release,
        oldest,
    } = pending_upgrade(facts)?;
    let (target_major, target_minor) = target;
    let (major, minor, _) = release;
    if target > (major, minor + 1) {
        return Some(format!(
            "etcd {} on Node {} cannot skip a minor release to {}.{}: set \
             {CONFIG}.{LOCAL_ETCD}.imageTag to the latest {}.{} release, and remove it after that \
             rollout",
            oldest.version,
            oldest.name,
            target_major,
            target_minor,
            major,
            minor + 1
        ));
    }
    unmet_requirement(facts, true)
}

/// Returns a requirement of etcd that the upgrade does not meet, although it continues.
pub fn etcd_upgrade_warning(facts: &Facts) -> Option<String> {
    unmet_requirement(facts, false)
}

fn unmet_requirement(facts: &Facts, is_enforced: bool) -> Option<String> {
    let PendingUpgrade {
        target,
        release,
        oldest,
    } = pending_upgrade(facts)?;
    let (target_major, target_minor) = target;
    let (major, minor, _) = release;
    let is_unmet = |rule: &&Requirement| {
        rule.target == target && release < rule.oldest && rule.is_enforced == is_enforced
    };
    let recommended = REQUIREMENTS.iter().find(is_unmet)?.recommended;
    Some(format!(
        "etcd {} on Node {} cannot be upgraded safely to etcd {}.{}: set \
         {CONFIG}.{LOCAL_ETCD}.imageTag to release {recommended} or a later {}.{} release, and \
         remove it after that rollout",
        oldest.version, oldest.name, target_major, target_minor, major, minor
    ))
}

struct PendingUpgrade<'a> {
    target: Minor,
    /// The member with the oldest release.
    oldest: &'a EtcdMember,
    /// The release of that member.
    release: (u64, u64, u64),
}

/// Returns an upgrade that has not begun. Once a member runs the target, the upgrade has to be
/// completed.
fn pending_upgrade(facts: &Facts) -> Option<PendingUpgrade<'_>> {
    let view = facts.etcd.view()?;
    let target = facts.etcd_target.minor?;
    if view.runs(target) {
        return None;
    }
    let members = view
        .members
        .iter()
        .filter_map(|member| Some((member.parsed_version()?, member)));
    let (release, oldest) = members.min_by_key(|(release, _)| *release)?;
    Some(PendingUpgrade {
        target,
        oldest,
        release,
    })
}
