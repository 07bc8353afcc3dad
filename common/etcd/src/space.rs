//! The space that the database of a member uses, and how it is freed.

use crate::{
    Error, EtcdClient,
    api::{StatusRequest, StatusResponse},
};

/// The quota unless a flag sets another.
const DEFAULT_QUOTA: i64 = 2 << 30;
/// Percentage of the quota from which a database is nearly full.
const NEARLY_FULL: i64 = 80;
/// Percentage of the quota for which it is worth blocking a member.
const WORTH_FREEING: i64 = 5;

/// Sizes in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Space {
    /// The file of the database. Only a defragmentation shrinks it.
    pub size: i64,
    /// The part of it that has data.
    pub in_use: i64,
    /// The size from which the member raises its alarm. etcd 3.5 does not report it.
    pub reported_quota: Option<i64>,
}

impl Space {
    pub(crate) fn of(status: &StatusResponse) -> Self {
        Self {
            size: status.db_size,
            in_use: status.db_size_in_use,
            reported_quota: Some(status.db_size_quota).filter(|quota| *quota > 0),
        }
    }

    /// Returns it with the quota in the member's flags, unless the member has reported one.
    #[must_use]
    pub fn or_quota(self, configured: Option<i64>) -> Self {
        Self {
            reported_quota: self
                .reported_quota
                .or(configured.filter(|quota| *quota > 0)),
            ..self
        }
    }

    /// Returns the quota, or else etcd's default.
    pub fn quota(self) -> i64 {
        self.reported_quota.unwrap_or(DEFAULT_QUOTA)
    }

    /// Returns how much of the quota the file takes.
    pub fn percent(self) -> i64 {
        self.size.saturating_mul(100) / self.quota()
    }

    /// Whether that is 80 % or more.
    pub fn is_nearly_full(self) -> bool {
        self.percent() >= NEARLY_FULL
    }

    /// Whether a defragmentation would free a noticeable part of the quota.
    pub fn is_fragmented(self) -> bool {
        self.size.saturating_sub(self.in_use) >= self.quota() / 100 * WORTH_FREEING
    }
}

/// What a member is asked to do about its space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Task {
    /// Only report it.
    Measure,
    /// Remove the earlier revisions, on all members.
    Compact,
    /// Shrink its file. It serves no request meanwhile.
    Defragment,
    /// End the alarms of a full database, on all members.
    Disarm,
}

impl EtcdClient {
    /// Performs a task, and returns the space of the member afterwards.
    pub async fn perform(&mut self, task: Task) -> Result<Space, Error> {
        match task {
            Task::Measure => {}
            Task::Compact => self.compact().await?,
            Task::Defragment => self.defragment().await?,
            Task::Disarm => self.accept_writes().await?,
        }
        let status = self.maintenance.status(StatusRequest {}).await;
        let status = status.map_err(|status| self.refused("Status", &status))?;
        Ok(Space::of(status.get_ref()))
    }
}

/// Compacts a cluster, and defragments one member at a time where that frees space. Returns the
/// space of each afterwards. `perform` gets the index of a member.
///
/// A member counts its free pages only at a later write, so all are defragmented if the cluster
/// `refuses_writes`.
pub async fn reclaim<E, F: Future<Output = Result<Space, E>>>(
    members: usize,
    refuses_writes: bool,
    mut perform: impl FnMut(usize, Task) -> F,
) -> Result<Vec<Space>, E> {
    let mut spaces = Vec::new();
    if members > 0 {
        perform(0, Task::Compact).await?;
    }
    for member in 0..members {
        let mut space = perform(member, Task::Measure).await?;
        if refuses_writes || space.is_fragmented() {
            space = perform(member, Task::Defragment).await?;
        }
        // Only the first member has waited for its compaction.
        if refuses_writes
            && member > 0
            && space.is_nearly_full()
            && !spaces
                .first()
                .is_some_and(|first: &Space| first.is_nearly_full())
        {
            space = perform(member, Task::Defragment).await?;
        }
        spaces.push(space);
    }
    Ok(spaces)
}

#[cfg(test)]
mod tests {
    use std::{convert::Infallible, future::ready};

    use super::*;

    /// Returns the members that are defragmented, of those that use these shares of a full file.
    async fn defragmented(in_use: &[i64], refuses_writes: bool) -> Vec<usize> {
        let mut blocked = Vec::new();
        let perform = |member: usize, task| {
            let in_use = in_use[member];
            let is_shrunk = task == Task::Defragment;
            blocked.extend(is_shrunk.then_some(member));
            let size = if is_shrunk { in_use } else { 100 };
            ready(Ok::<_, Infallible>(Space {
                size,
                in_use,
                reported_quota: Some(100),
            }))
        };
        reclaim(in_use.len(), refuses_writes, perform)
            .await
            .unwrap();
        blocked
    }

    #[tokio::test]
    async fn blocks_a_serving_member_only_if_that_frees_space() {
        assert_eq!(defragmented(&[50, 98, 95], false).await, [0, 2]);
        assert_eq!(defragmented(&[98, 98], true).await, [0, 1]);
        assert_eq!(defragmented(&[50, 98], true).await, [0, 1, 1]);
    }

    #[test]
    fn the_flag_counts_only_without_a_reported_quota() {
        let of_old_release = Space {
            size: DEFAULT_QUOTA,
            ..Space::default()
        };
        assert!(of_old_release.is_nearly_full());
        let configured = of_old_release.or_quota(Some(4 * DEFAULT_QUOTA));
        assert_eq!(configured.or_quota(Some(1)).percent(), 25);
    }
}
