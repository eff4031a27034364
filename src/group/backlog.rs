//! Applies offset commits and transaction markers to the offsets in memory, in slices.
//!
//! Nothing sees a change in part: while the backlog has work, requests that may write queue in the
//! runtime, OffsetFetch queues here, and deletions and background passes do not run.

use std::collections::VecDeque;
use std::vec::IntoIter;

use base::{Instant, ProducerId, Token};
use coordinator::{CoordinatorError, Marker, Position};
use protocol::Str;

use crate::machine::{GroupCoordinator, GroupTurn};
use crate::message::GroupCall;
use crate::offsets::{OffsetAndMetadata, OffsetKey, TopicPartition};

/// The work of validating and encoding an offset, or of applying it.
pub(crate) const OFFSET_WORK: usize = 4;
/// How many offsets one turn validates, and how many it applies.
pub(crate) const OFFSETS_PER_SLICE: usize = 1_024;

#[derive(Debug)]
pub(crate) enum Job {
    /// The offsets of a commit that has been written.
    Store {
        group: Str,
        transaction: Option<ProducerId>,
        offsets: IntoIter<(TopicPartition, OffsetAndMetadata)>,
    },
    End(Marker),
    Fetch(Box<GroupCall>, Token),
}

/// Bounded by one commit, one marker per open transaction, and the host's limit on requests.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    /// With the position at which each was added.
    jobs: VecDeque<(Position, Job)>,
    committed: Position,
    continue_at: Instant,
}

impl Backlog {
    pub(crate) fn is_empty(&self) -> bool {
        self.jobs.is_empty()
    }

    pub(crate) fn next_timer(&self) -> Option<Instant> {
        (!self.is_empty()).then_some(self.continue_at)
    }

    pub(crate) fn on_commit(&mut self, position: Position) {
        self.committed = position;
    }

    pub(crate) fn on_rollback(&mut self, position: Position) {
        self.jobs.retain(|(at, job)| *at <= position || !matches!(job, Job::Store { .. }));
    }

    pub(crate) fn on_unload(&mut self, turn: &mut GroupTurn<'_>) {
        for (_, job) in self.jobs.drain(..) {
            if let Job::Fetch(call, ticket) = job {
                turn.respond_now(ticket, call.failure_response(CoordinatorError::NotCoordinator));
            }
        }
    }
}

impl GroupCoordinator {
    /// Runs the job's first slice at once, unless earlier jobs wait.
    pub(crate) fn submit(&mut self, turn: &mut GroupTurn<'_>, job: Job) {
        self.backlog.jobs.push_back((turn.position(), job));
        if self.backlog.jobs.len() == 1 {
            self.run_backlog(turn);
        }
    }

    /// Runs one slice.
    pub(crate) fn run_backlog(&mut self, turn: &mut GroupTurn<'_>) {
        self.backlog.continue_at = turn.now.mono;
        let end = turn.work() + OFFSETS_PER_SLICE * OFFSET_WORK;
        while let room @ 1.. = end.saturating_sub(turn.work()) / OFFSET_WORK
            && let Some((position, job)) = self.backlog.jobs.front_mut()
        {
            // What is committed already cannot be rolled back, and needs no undo log.
            let at = Some(*position).filter(|it| *it > self.backlog.committed);
            let (count, is_done) = match job {
                Job::Store { group, transaction, offsets } => {
                    let count = offsets.len().min(room);
                    for (partition, value) in offsets.take(count) {
                        let key = OffsetKey(group.clone(), partition);
                        self.offsets.put(at, key, value, *transaction);
                    }
                    (count, offsets.len() == 0)
                }
                Job::End(Marker { producer_id, is_commit, .. }) => {
                    let keys = self.offsets.end_transaction(at, *producer_id, *is_commit, room);
                    (keys.len(), keys.len() < room)
                }
                Job::Fetch(..) => (1, true),
            };
            turn.charge(count * OFFSET_WORK);
            if is_done && let Some((_, Job::Fetch(call, ticket))) = self.backlog.jobs.pop_front() {
                self.execute(turn, *call, ticket);
            }
        }
    }
}
