//! The offset commits and transaction markers that are being applied in slices.
//!
//! Nothing sees a change in part: while the backlog has work, requests that may write queue in the
//! runtime, OffsetFetch queues here, and deletions and background passes do not run.

use std::collections::VecDeque;
use std::vec::IntoIter;

use base::{Instant, ProducerId, Token};
use coordinator::{CoordinatorError, Marker, Position, StateMachine, Turn};
use protocol::Str;

use crate::commit_progress::AcceptedOffset;
use crate::message::{GroupCall, GroupReply};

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
        offsets: IntoIter<AcceptedOffset>,
    },
    End(Marker),
    Fetch(Box<GroupCall>, Token),
}

/// Bounded by one commit, one marker per open transaction, and the host's limit on requests.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    /// With the position at which each was added.
    pub(crate) jobs: VecDeque<(Position, Job)>,
    pub(crate) committed: Position,
    pub(crate) continue_at: Instant,
}

impl Backlog {
    pub(crate) fn is_empty(&self) -> bool {
        self.jobs.is_empty()
    }

    /// Whether an OffsetFetch must queue. If it queued behind other fetches too, they could keep
    /// writes waiting for ever.
    pub(crate) fn has_changes(&self) -> bool {
        self.jobs.iter().any(|(_, job)| !matches!(job, Job::Fetch(..)))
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

    pub(crate) fn on_unload(
        &mut self,
        turn: &mut Turn<'_, impl StateMachine<Response = GroupReply>>,
    ) {
        for (_, job) in self.jobs.drain(..) {
            if let Job::Fetch(call, ticket) = job {
                turn.respond_now(ticket, call.failure_response(CoordinatorError::NotCoordinator));
            }
        }
    }
}
