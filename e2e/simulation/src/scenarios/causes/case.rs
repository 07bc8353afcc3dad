//! A fault with its cure.

use super::story::Story;
use crate::{journal::Done, kinds::DCS_POOL, store::Kind};

/// Causes a fault. Returns false if nothing can have it yet, and is then called again after the
/// next change.
type Inject = fn(&Story<'_>) -> bool;

/// Does what the cure of a reason advises.
pub(super) type Cure = fn(&Story<'_>, &Problem) -> Done;

pub(super) const AT_THE_SITE: Cure = |story, _| {
    story.site.repair();
    Ok(())
};
pub(super) const REPLACE_MACHINE: Cure = |story, problem| story.replace_machine(&problem.name);
pub(super) const RESTORE_POOL: Cure =
    |story, _| story.edit(DCS_POOL, "pool", story.saved()["spec"].clone());

/// The object that reports a fault, and its message.
pub(super) struct Problem {
    pub(super) name: String,
    pub(super) message: String,
}

impl Problem {
    /// Returns the last VM or volume that the message names.
    pub(super) fn last_urn(&self) -> &str {
        self.message
            .split([' ', ';'])
            .rfind(|word| word.starts_with("urn:"))
            .unwrap_or_default()
    }
}

/// The state of the cluster in which a fault begins.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum When {
    Anytime,
    /// All machines run but the added one, which is new. No call or event is delayed: the provider
    /// could otherwise create the VM before it can know of the fault.
    OthersRun,
    AllRun,
}

pub(super) struct Case {
    /// Kind that reports the fault.
    pub(super) kind: Kind,
    pub(super) reason: &'static str,
    pub(super) when: When,
    /// Whether the entries of the pool have a persistent disk. `None` leaves that to the seed.
    pub(super) has_disks: Option<bool>,
    /// Changes the added machine before the provider sees it.
    pub(super) prepare: fn(&Story<'_>),
    pub(super) inject: Inject,
    pub(super) cure: Cure,
    pub(super) is_first_cause: bool,
    pub(super) lets_machines_run: bool,
}

impl Case {
    /// Returns a fault that can begin at any time, in any cluster.
    pub(super) const fn anytime(
        kind: Kind,
        reason: &'static str,
        inject: Inject,
        cure: Cure,
    ) -> Self {
        let when = When::Anytime;
        let has_disks = None;
        Self {
            kind,
            reason,
            when,
            has_disks,
            prepare: |_| (),
            inject,
            cure,
            is_first_cause: true,
            lets_machines_run: true,
        }
    }

    /// Returns a fault of a new machine in a running cluster without persistent disks.
    pub(super) const fn new_machine(
        kind: Kind,
        reason: &'static str,
        inject: Inject,
        cure: Cure,
    ) -> Self {
        Self {
            when: When::OthersRun,
            has_disks: Some(false),
            ..Self::anytime(kind, reason, inject, cure)
        }
    }

    /// Returns a fault that begins when all machines run.
    pub(super) const fn running(
        kind: Kind,
        reason: &'static str,
        inject: Inject,
        cure: Cure,
    ) -> Self {
        Self {
            when: When::AllRun,
            ..Self::new_machine(kind, reason, inject, cure)
        }
    }

    pub(super) const fn with_disks(self) -> Self {
        Self {
            has_disks: Some(true),
            ..self
        }
    }

    pub(super) const fn after(self, prepare: fn(&Story<'_>)) -> Self {
        Self { prepare, ..self }
    }

    /// Expects the reason in the status only. Its object belongs to no cluster, nothing waits for
    /// it, another reason names the same fault, or it alternates with the steps of a retry.
    pub(super) const fn in_status(self) -> Self {
        Self {
            is_first_cause: false,
            ..self
        }
    }

    /// Expects only that the cure ends this wait. The machine then waits for something else.
    pub(super) const fn until_next_wait(self) -> Self {
        Self {
            lets_machines_run: false,
            ..self
        }
    }
}
