//! The committed offsets of groups survive. A commit's offset is its number here, so that a fetched
//! offset identifies its commit. A commit without a definite response may take effect at any time.

use std::collections::BTreeMap;

use base::Instant;

use crate::cluster::actors::Partition;
use crate::cluster::checkers::ownership::GroupType;
use crate::violation::{Violation, ensure};

#[derive(Debug)]
struct Commit {
    group: GroupType,
    partition: Partition,
    sent_at: Instant,
    acknowledged_at: Option<Instant>,
    is_rejected: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Offsets {
    commits: Vec<Commit>,
}

impl Offsets {
    /// Returns the offset to commit.
    pub(crate) fn on_sent(&mut self, now: Instant, group: GroupType, partition: Partition) -> i64 {
        let (acknowledged_at, is_rejected) = (None, false);
        self.commits.push(Commit { group, partition, sent_at: now, acknowledged_at, is_rejected });
        self.commits.len() as i64 - 1
    }

    pub(crate) fn on_acknowledged(&mut self, now: Instant, offset: i64) {
        self.commits[offset as usize].acknowledged_at = Some(now);
    }

    pub(crate) fn on_rejected(&mut self, offset: i64) {
        self.commits[offset as usize].is_rejected = true;
    }

    pub(crate) fn acknowledged_count(&self) -> u64 {
        self.commits.iter().filter(|commit| commit.acknowledged_at.is_some()).count() as u64
    }

    /// Takes all offsets of a group, from a request that was sent at `sent_at`.
    pub(crate) fn on_fetched(
        &self,
        sent_at: Instant,
        group: GroupType,
        fetched: &BTreeMap<Partition, i64>,
    ) -> Result<(), Violation> {
        for (partition, &offset) in fetched {
            let commit = self.commits.get(offset as usize).filter(|commit| !commit.is_rejected);
            ensure(
                commit.is_some_and(|it| (it.group, it.partition) == (group, *partition)),
                || format!("phantom offset: {partition:?} has {offset} in the {group:?} group"),
            )?;
        }
        for (offset, commit) in self.commits.iter().enumerate() {
            if commit.group != group || commit.acknowledged_at.is_none_or(|at| at >= sent_at) {
                continue;
            }
            let found = fetched.get(&commit.partition);
            let is_older = |found: &i64| {
                self.commits[*found as usize].acknowledged_at.is_some_and(|at| at <= commit.sent_at)
            };
            ensure(!found.is_none_or(is_older), || {
                format!("lost offset: {found:?} was fetched after {offset}, {commit:?}")
            })?;
        }
        Ok(())
    }
}
