//! The offset commits and transaction markers that are being applied in slices.
//!
//! Nothing sees a change in part: while the backlog has work, requests that may write queue in the
//! runtime, OffsetFetch queues here, and deletions and background passes do not run.

use std::collections::VecDeque;

use base::{Instant, ProducerId, Token};
use coordinator::{CoordinatorError, Marker, Position, Tunable, Turn};
use protocol::Str;

use super::commit_progress::AcceptedOffset;
use crate::message::GroupEnvelope;
use crate::turn::Machine;

/// The work of validating and encoding an offset, or of applying it.
pub(crate) const OFFSET_WORK: usize = 4;
/// How many offsets one turn validates, and how many it applies.
pub(crate) const OFFSETS_PER_SLICE: Tunable = Tunable::new("offsets", 1, 1_024);

#[derive(Debug)]
pub(super) enum Job {
    /// The offsets of a commit that has been written.
    Store {
        group: Str,
        transaction: Option<ProducerId>,
        offsets: VecDeque<AcceptedOffset>,
    },
    End(Marker),
    Fetch(Box<GroupEnvelope>, Token),
}

/// Bounded by one commit, one marker per open transaction, and the host's limit on requests.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// With the position at which each was added.
    pub(super) jobs: VecDeque<(Position, Job)>,
    pub(super) committed: Position,
    pub(super) continue_at: Instant,
}

impl Backlog {
    pub(super) fn is_empty(&self) -> bool {
        self.jobs.is_empty()
    }

    /// Whether an OffsetFetch must queue. If it queued behind other fetches too, they could keep
    /// writes waiting for ever.
    pub(super) fn has_changes(&self) -> bool {
        self.jobs.iter().any(|(_, job)| !matches!(job, Job::Fetch(..)))
    }

    pub(super) fn next_timer(&self) -> Option<Instant> {
        (!self.is_empty()).then_some(self.continue_at)
    }

    pub(super) fn on_commit(&mut self, position: Position) {
        self.committed = position;
    }

    pub(super) fn on_rollback(&mut self, position: Position) {
        self.jobs.retain(|(at, job)| *at <= position || !matches!(job, Job::Store { .. }));
    }

    pub(super) fn on_unload(&mut self, turn: &mut Turn<'_, impl Machine>) {
        for (_, job) in self.jobs.drain(..) {
            if let Job::Fetch(envelope, ticket) = job {
                turn.respond_now(
                    ticket,
                    envelope.failure_response(CoordinatorError::NotCoordinator),
                );
            }
        }
    }
}
