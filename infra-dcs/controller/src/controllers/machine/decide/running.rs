//! Watches provisioned machines, and deletes their boot medium once the node has joined the
//! cluster.

use std::time::Duration;

use cluster_api::{conditions::ConditionUpdate, v1beta2::Machine};
use dcs_proto::v1::{self, PowerState};
use jiff::{SignedDuration, Timestamp};

use super::{
    Decision, Fact, Facts, Plan, ReadError, Reading, Step, absence, address_claim,
    conditions::{self, duplicate_ip, false_condition, refused_login},
    network,
    plan::{MISSING, POLL, WATCH, time_until},
    restart,
    stopping::stop_hangs,
    task::{Progress, progress},
};
use crate::{
    api::{MachineReason, Problem, condition_types},
    controllers::machine::{
        console,
        media::{self, MediaDeletion},
    },
    records::{ip_claims, machine::Work},
};

/// The site's word for the state of a VM that runs while it moves to another host, for example
/// because of a DRS rule.
const MIGRATING: &str = "migrating";
/// Its word for the state of a VM whose host the manager does not reach. The VM may still run.
const UNKNOWN: &str = "unknown";
/// Interval between two attempts to detach a medium that remains attached.
const RETRY_DELAY: SignedDuration = SignedDuration::from_secs(30);
/// Time after the start at which the console of a VM without a node is first read.
const BOOT: SignedDuration = SignedDuration::from_secs(60);
/// Time within which the node must join after the start of a VM whose guest tools are not running.
const JOIN_WITHOUT_TOOLS: SignedDuration = SignedDuration::from_mins(4);
/// Time within which the node must join if the guest tools are running.
const JOIN_WITH_TOOLS: SignedDuration = SignedDuration::from_mins(10);
/// Time after the late attachment of a medium at which a guest without its address is restarted. It
/// is long, because without guest tools a slow boot looks the same.
const RESET_WITHOUT_TOOLS: SignedDuration = SignedDuration::from_mins(10);
/// Time after which such a guest is restarted if its guest tools are running.
const RESET_WITH_TOOLS: SignedDuration = SignedDuration::from_mins(2);

/// Builds a step for a machine that remains provisioned, whatever else is reported.
struct ProvisionedPlan {
    conditions: Vec<ConditionUpdate>,
}

impl ProvisionedPlan {
    fn with(mut self, condition: ConditionUpdate) -> Self {
        self.conditions.push(condition);
        self
    }

    /// Takes the step of another plan and adds its conditions. `VMProvisioned` does not change.
    fn around(mut self, decision: Decision) -> Decision {
        let Decision::Plan(Plan {
            step,
            conditions,
            requeue_after,
        }) = decision
        else {
            return decision;
        };
        self.conditions.extend(
            conditions
                .into_iter()
                .filter(|condition| condition.type_ != condition_types::PROVISIONED),
        );
        self.then(step, requeue_after)
    }

    fn then(self, step: Step, requeue_after: Option<Duration>) -> Decision {
        Decision::Plan(Plan {
            step,
            conditions: self.conditions,
            requeue_after,
        })
    }

    fn wait(self, requeue_after: Option<Duration>) -> Decision {
        self.then(Step::Wait, requeue_after)
    }
}

pub(super) fn decide_provisioned(facts: &Facts<'_>, owner: &Machine) -> Decision {
    let provisioned = |failure: Option<&str>| {
        let condition = restart::condition(facts, failure);
        ProvisionedPlan {
            conditions: vec![condition.unwrap_or_else(conditions::provisioned)],
        }
    };
    if facts
        .infra
        .is_some_and(|infra| refused_login(infra).is_some())
    {
        return provisioned(None).wait(Some(MISSING));
    }
    let failure = match progress(facts) {
        Err(fact) => return Decision::Need(fact),
        Ok(Progress::Running(waiting)) if !stop_hangs(facts) => {
            return provisioned(None).around(waiting);
        }
        Ok(Progress::Failed(_, failure)) => Some(failure),
        Ok(Progress::Running(_) | Progress::Over) => None,
    };
    let mut provisioned = provisioned(failure.as_deref());
    let vm = match &facts.vm {
        Reading::Unread => return Decision::Need(Fact::Vm),
        // Keep the machine ready while the site is unavailable.
        Reading::Failed(_) => return provisioned.wait(Some(WATCH)),
        Reading::Known(None) => return report_missing_vm(facts, provisioned),
        Reading::Known(Some(_)) if facts.record.missing_since.is_some() => {
            return provisioned.then(Step::RecordMissing(false), Some(Duration::ZERO));
        }
        Reading::Known(Some(vm)) => vm,
    };
    let may_node_run = absence::is_node_ready(facts) || absence::is_node_unread(facts);
    if vm.state_text == MIGRATING || (vm.state_text == UNKNOWN && may_node_run) {
        return provisioned.wait(Some(MISSING));
    }
    if let Some(decision) = restart::restart(facts, vm, failure.as_deref()) {
        return provisioned.around(decision);
    }
    if vm.state() != PowerState::Running {
        let (reason, message) = if vm.state_text == UNKNOWN {
            let message = "the site does not know the state of the VM, which may still run";
            (MachineReason::VMStateUnknown, message.to_owned())
        } else {
            let message = format!("the VM is {}", vm.state_text);
            (MachineReason::VMNotRunning, message)
        };
        let not_ready = false_condition(condition_types::PROVISIONED, reason, message);
        provisioned
            .conditions
            .retain(|condition| condition.type_ != condition_types::PROVISIONED);
        return provisioned.with(not_ready).wait(Some(MISSING));
    }
    let Some(ip) = facts.record.ip() else {
        if facts
            .address_claim
            .is_some_and(|claim| !address_claim::is_deleting(claim))
        {
            return address_claim::claim(facts);
        }
        let message = format!(
            "the entry of {} that VM {} uses is unknown; start the guest tools, or set \
             machineName of the entry to the name of the VM",
            facts.machine.spec.ip_host_pool_ref, vm.name
        );
        return provisioned
            .with(false_condition(
                condition_types::CLAIMED,
                MachineReason::AddressUnknown,
                message,
            ))
            .wait(Some(WATCH));
    };
    let holder = facts
        .pool
        .and_then(|pool| ip_claims::from_pool(pool).remove(ip))
        .map(|claim| claim.machine);
    if let Some(other) =
        holder.filter(|holder| Some(holder) != facts.machine.metadata.name.as_ref())
    {
        provisioned = provisioned.with(duplicate_ip(ip, &other));
    }
    provisioned
        .conditions
        .extend(address_claim::find_lost(facts));
    if owner.node_name().is_none() {
        return not_joined(facts, vm, provisioned);
    }
    provisioned = provisioned.with(ConditionUpdate::new_true(
        condition_types::BOOTED,
        MachineReason::Joined,
    ));
    provisioned
        .conditions
        .extend(network::find_difference(facts, vm));
    remove_medium(facts, vm, provisioned)
}

/// Detaches and deletes the boot medium of a VM whose node has joined.
fn remove_medium(
    facts: &Facts<'_>,
    vm: &v1::Machine,
    mut provisioned: ProvisionedPlan,
) -> Decision {
    let recorded = facts.record.media.as_ref();
    if let Some(remaining) = recorded.filter(|media| media.remains) {
        provisioned = provisioned.with(false_condition(
            condition_types::MEDIA_DELETED,
            MachineReason::BootMediumRemains,
            media::describe_remaining(remaining),
        ));
    }
    let rest = recorded.map_or(MediaDeletion::Done, |recorded| {
        media::next_deletion(recorded, facts.now)
    });
    // A request that had timed out can attach the medium again, and the site deletes no medium that
    // is attached.
    let is_attached_again = rest == MediaDeletion::Delete
        && !vm.boot_media.is_empty()
        && recorded.is_some_and(|recorded| recorded.path == vm.boot_media);
    if recorded.is_none_or(|recorded| recorded.deleted) && !is_attached_again {
        let provisioned = provisioned.with(ConditionUpdate::new_true(
            condition_types::DETACHED,
            MachineReason::Detached,
        ));
        return match rest {
            MediaDeletion::Done => provisioned.wait(None),
            MediaDeletion::MayReappear(moment) => {
                provisioned.wait(Some(time_until(facts.now, moment)))
            }
            MediaDeletion::Delete => provisioned.then(Step::DeleteMedia, Some(Duration::ZERO)),
        };
    }
    let message = "the node has joined the cluster; the boot medium is being detached";
    let provisioned = provisioned.with(false_condition(
        condition_types::DETACHED,
        MachineReason::Detaching,
        message,
    ));
    if vm.boot_media.is_empty() {
        return provisioned.then(Step::DeleteMedia, Some(Duration::ZERO));
    }
    // A task that ended without detaching the medium is repeated only after an interval.
    let last_detach = facts
        .record
        .task
        .as_ref()
        .filter(|task| task.work == Work::DetachMedia);
    match last_detach
        .and_then(|task| task.since.checked_add(RETRY_DELAY).ok())
        .filter(|retry_at| facts.now < *retry_at)
    {
        Some(retry_at) => provisioned.wait(Some(time_until(facts.now, retry_at))),
        None => provisioned.then(Step::DetachMedia, Some(Duration::ZERO)),
    }
}

/// Reports a VM that is missing at the site. It is not created again for the same Machine, because
/// its node has an identity in the cluster.
fn report_missing_vm(facts: &Facts<'_>, mut provisioned: ProvisionedPlan) -> Decision {
    let Some(since) = facts.record.missing_since else {
        return provisioned.then(Step::RecordMissing(true), Some(Duration::ZERO));
    };
    let certain = absence::end_of_grace(since);
    if facts.now < certain {
        return provisioned.wait(Some(time_until(facts.now, certain)));
    }
    let urn = facts.machine.spec.vm_urn.as_deref().unwrap_or_default();
    let message = format!("VM {urn} does not exist; delete the Machine to replace it");
    provisioned
        .conditions
        .retain(|condition| condition.type_ != condition_types::PROVISIONED);
    provisioned
        .with(false_condition(
            condition_types::PROVISIONED,
            MachineReason::VMNotFound,
            message,
        ))
        .wait(Some(WATCH))
}

/// Returns whether the guest has looked for its medium before the site attached it, and needs its
/// one restart. Some guests wait for the medium, but cloud-init looks only once.
fn has_missed_media(facts: &Facts<'_>, vm: &v1::Machine) -> bool {
    let Some(media) = facts
        .record
        .media
        .as_ref()
        .filter(|media| media.reset_at.is_none())
    else {
        return false;
    };
    let Some(attached_at) = media.attached_at else {
        return false;
    };
    let is_late = media.on_power
        || facts
            .record
            .started_at
            .is_some_and(|started| started < attached_at);
    let patience = if vm.tools_running {
        RESET_WITH_TOOLS
    } else {
        RESET_WITHOUT_TOOLS
    };
    is_late && !has_address(facts, vm) && facts.now.duration_since(attached_at) >= patience
}

/// Returns whether the guest tools report the address that only the boot medium names.
fn has_address(facts: &Facts<'_>, vm: &v1::Machine) -> bool {
    let mut addresses = vm.nics.iter().flat_map(|nic| &nic.addresses);
    addresses.any(|address| Some(address.as_str()) == facts.record.ip())
}

/// Returns whether the attachment of the boot medium shows neither in the drive nor in the guest.
fn has_empty_drive(facts: &Facts<'_>, vm: &v1::Machine) -> bool {
    let media = facts.record.media.as_ref();
    media.is_some_and(|media| media.attached_at.is_some() && !media.deleted)
        && vm.boot_media.is_empty()
        && !has_address(facts, vm)
}

/// Reports a node that does not join, with lines of the VM console output if the site provides it.
fn not_joined(facts: &Facts<'_>, vm: &v1::Machine, provisioned: ProvisionedPlan) -> Decision {
    let message = "the boot medium remains attached until the node has joined the cluster";
    let provisioned = provisioned.with(false_condition(
        condition_types::DETACHED,
        MachineReason::WaitingForNode,
        message,
    ));
    if has_missed_media(facts, vm) {
        return provisioned.then(Step::Reset, Some(POLL));
    }
    let reset_at = facts.record.media.as_ref().and_then(|media| media.reset_at);
    let started = reset_at.or(facts.record.started_at).unwrap_or(facts.now);
    let age = facts.now.duration_since(started);
    if age < BOOT {
        return provisioned.wait(Some(time_until(
            facts.now,
            started.checked_add(BOOT).unwrap_or(Timestamp::MAX),
        )));
    }
    let late = if vm.tools_running {
        JOIN_WITH_TOOLS
    } else {
        JOIN_WITHOUT_TOOLS
    };
    let output = match &facts.console {
        Reading::Unread => return Decision::Need(Fact::Console),
        Reading::Failed(ReadError::Unavailable(why)) => Err(format!(
            "its console output cannot be read: {}",
            why.message
        )),
        Reading::Failed(ReadError::Site(error)) => Err(format!(
            "its console output is not available ({error}); open the console of VM {} in DCS",
            vm.name
        )),
        Reading::Known(text) => Ok(text),
    };
    let reported = match (
        output.as_ref().ok().and_then(|text| console::failure(text)),
        output,
    ) {
        (Some(lines), _) => Some(Problem::new(
            MachineReason::BootFailed,
            format!("the boot failed; console output:\n{lines}"),
        )),
        _ if has_empty_drive(facts, vm) => Some(Problem::new(
            MachineReason::UnexpectedResponse,
            "attaching the boot medium: the site accepted the request, but reports an empty CD-ROM \
             drive, and the node has not joined; change mediaShare, then delete the Machine",
        )),
        _ if age < late => None,
        (None, Ok(text)) => Some(Problem::new(
            MachineReason::NodeNotJoined,
            format!(
                "the node has not joined the cluster; last lines of the console output:\n{}",
                console::end(text)
            ),
        )),
        (None, Err(why)) => Some(Problem::new(
            MachineReason::NodeNotJoined,
            format!("the node has not joined the cluster, and {why}"),
        )),
    };
    match reported {
        None => provisioned.wait(Some(WATCH)),
        Some(Problem { reason, message }) => {
            let message = network::with_doubts(facts, message);
            provisioned
                .with(false_condition(condition_types::BOOTED, reason, message))
                .wait(Some(WATCH))
        }
    }
}
