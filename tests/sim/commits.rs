//! Offset commits are linearizable: each takes effect between its request and its response, and a
//! rejected one never does. Only a power loss may lose a commit, and only an unsynced one.

use crate::ids::PowerCycle;
use crate::violation::{Violation, ensure};

/// A logical clock that orders the requests and responses of groups.
pub(crate) type Clock = u64;

#[derive(Clone, Copy, Debug)]
struct Commit {
    number: u64,
    offset: i64,
    sent: Clock,
    /// When the commit was acknowledged or first fetched.
    done: Option<Clock>,
    /// The last power cycle in which the commit was observed.
    cycle: PowerCycle,
    is_rejected: bool,
}

/// The commits of one group for one partition.
#[derive(Clone, Debug, Default)]
pub(crate) struct Commits {
    commits: Vec<Commit>,
}

impl Commits {
    pub(crate) fn sent(&mut self, number: u64, offset: i64, now: Clock, cycle: PowerCycle) {
        let commit = Commit { number, offset, sent: now, done: None, cycle, is_rejected: false };
        self.commits.push(commit);
    }

    pub(crate) fn acknowledged(&mut self, number: u64, now: Clock, cycle: PowerCycle) {
        if let Some(commit) = self.find(number) {
            commit.done = Some(commit.done.map_or(now, |done| done.min(now)));
            commit.cycle = commit.cycle.max(cycle);
        }
    }

    pub(crate) fn on_rejected(&mut self, number: u64) {
        if let Some(commit) = self.find(number) {
            commit.is_rejected = true;
        }
    }

    /// The first acknowledged commit, for a planted fault.
    pub(crate) fn oldest(&self) -> Option<(u64, i64)> {
        let commit = self.commits.iter().find(|commit| commit.done.is_some())?;
        Some((commit.number, commit.offset))
    }

    /// Checks the commit number and offset returned by an OffsetFetch that was sent at `sent`.
    pub(crate) fn found(
        &mut self,
        found: Option<(u64, i64)>,
        sent: Clock,
        now: Clock,
        cycle: PowerCycle,
        is_synced: bool,
    ) -> Result<(), Violation> {
        let applies = |commit: &&Commit| {
            commit.done.is_some_and(|done| done <= sent) && (is_synced || commit.cycle >= cycle)
        };
        let Some((number, offset)) = found else {
            let lost = self.commits.iter().find(applies);
            return ensure(lost.is_none(), || format!("lost offset commit: {lost:?}"));
        };
        let Some(commit) = self.commits.iter().find(|commit| commit.number == number).copied()
        else {
            return Err(Violation(format!("commit {number} was never sent")));
        };
        ensure(commit.offset == offset && !commit.is_rejected, || {
            format!("offset {offset} was fetched for {commit:?}")
        })?;
        if let Some(done) = commit.done {
            let mut applicable = self.commits.iter().filter(applies);
            let newer = applicable.find(|newer| newer.sent > done);
            ensure(newer.is_none(), || {
                format!("{commit:?} was fetched, but {newer:?} was committed after it")
            })?;
        }
        self.acknowledged(number, now, cycle);
        Ok(())
    }

    fn find(&mut self, number: u64) -> Option<&mut Commit> {
        self.commits.iter_mut().find(|commit| commit.number == number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn two() -> Commits {
        let mut commits = Commits::default();
        commits.sent(1, 10, 1, 0);
        commits.acknowledged(1, 2, 0);
        commits.sent(2, 20, 3, 0);
        commits
    }

    #[test]
    fn commits_take_effect_between_request_and_response() {
        let (first, second) = (Some((1, 10)), Some((2, 20)));
        let check = |commits: &Commits, found, sent| {
            commits.clone().found(found, sent, sent + 1, 0, false).map_err(|violation| violation.0)
        };
        let mut commits = two();
        for either in [first, second] {
            check(&commits, either, 4).expect("the second is in flight");
        }
        check(&commits, None, 4).expect_err("the first was acknowledged");
        check(&commits, None, 1).expect("the fetch preceded the acknowledgement");
        check(&commits, Some((1, 11)), 4).expect_err("another offset");
        check(&commits, Some((3, 30)), 4).expect_err("never sent");
        commits.acknowledged(2, 5, 0);
        check(&commits, first, 6).expect_err("went back");
        check(&commits, first, 4).expect("a concurrent fetch");
        check(&commits, second, 6).expect("the newest");
        commits.on_rejected(2);
        check(&commits, second, 6).expect_err("the commit was rejected");
    }

    #[test]
    fn a_fetched_commit_counts_as_acknowledged() {
        let mut commits = two();
        commits.found(Some((2, 20)), 4, 5, 0, false).expect("the second is in flight");
        commits.found(Some((1, 10)), 6, 7, 0, false).expect_err("went back");
    }

    #[test]
    fn a_power_loss_may_lose_only_unsynced_commits() {
        let mut commits = two();
        commits.acknowledged(2, 4, 0);
        commits.clone().found(Some((1, 10)), 5, 6, 1, true).expect_err("it was synced");
        commits.found(Some((1, 10)), 5, 6, 1, false).expect("the power was lost");
        commits.found(None, 7, 8, 1, false).expect_err("the first survived the power loss");
    }
}
