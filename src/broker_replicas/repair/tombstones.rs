//! Reads the tombstones of each replica from which a compacted log is repaired.
//!
//! [`commitlog::DeletedKeys`] gives the reason. A replica's tombstones are read before its batches
//! are, because its cleaner removes the superseded records first.

use std::ops::Range;

use base::{Instant, NodeId, Offset};
use commitlog::{DeletedKeys, KeyPass};

use super::repair_fetch::{Outcome, RepairFetch};
use crate::context::Context;
use crate::inter_broker::{Completion, InterBrokerClient};
use crate::logs::ManagedLog;

/// The read of one replica's log, up to the last stable offset of the damaged one.
#[derive(Debug)]
pub(super) struct TombstoneScan {
    pub(super) source: NodeId,
    remaining: Range<Offset>,
    stage: Stage,
    has_advanced: bool,
}

#[derive(Debug)]
enum Stage {
    /// The next Fetch is within the repair rate at this time.
    Throttled(Instant),
    Fetching(Box<RepairFetch>),
    Collecting(Box<KeyPass>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ScanProgress {
    /// It waits for a response or for the rate.
    Waiting,
    /// It has used this turn's time, and continues in the next.
    Working,
    Complete,
    /// The replica does not answer.
    Failed,
}

impl TombstoneScan {
    pub(super) fn new(now: Instant, source: NodeId, offsets: Range<Offset>) -> Self {
        Self { source, remaining: offsets, stage: Stage::Throttled(now), has_advanced: false }
    }

    /// Whether the replica has supplied batches since the last call.
    pub(super) fn take_progress(&mut self) -> bool {
        std::mem::take(&mut self.has_advanced)
    }

    /// Repeats the failed request at this time.
    pub(super) fn pause_until(&mut self, until: Instant) {
        self.stage = Stage::Throttled(until);
    }

    pub(super) fn on_response(&mut self, completion: Completion) {
        if let Stage::Fetching(fetch) = &mut self.stage {
            fetch.on_response(completion);
        }
    }

    pub(super) fn advance(
        &mut self,
        cx: &mut Context<'_>,
        client: &mut InterBrokerClient,
        (log, state): (&ManagedLog, &metadata::Partition),
        keys: &mut DeletedKeys,
    ) -> ScanProgress {
        let now = cx.now.mono;
        match &mut self.stage {
            Stage::Throttled(_) if self.remaining.is_empty() || keys.is_full() => {
                return ScanProgress::Complete;
            }
            Stage::Throttled(until) if now < *until => return ScanProgress::Waiting,
            Stage::Throttled(_) => {
                let fetch = RepairFetch::of_one(self.remaining.clone(), self.source);
                self.stage = Stage::Fetching(Box::new(fetch));
            }
            Stage::Fetching(fetch) => match fetch.advance(cx, client, log, state) {
                None => return ScanProgress::Waiting,
                Some(Outcome::Found { batches, .. }) => {
                    (self.remaining.start, self.has_advanced) = (batches.end(), true);
                    cx.setup.shared.repairs.record(now, batches.bytes());
                    self.stage = Stage::Collecting(Box::new(KeyPass::new(batches)));
                }
                // The replica's own damage must not prevent this repair.
                Some(Outcome::Absent(absence)) => self.skip_to(now, absence.until),
                Some(Outcome::NoIntactCopy) => {
                    self.skip_to(now, log.segment_end(self.remaining.start));
                }
                Some(Outcome::Undecided) => return ScanProgress::Failed,
            },
            Stage::Collecting(pass) => {
                if keys.collect(pass) {
                    self.stage = Stage::Throttled(now + cx.setup.shared.repairs.record(now, 0));
                }
            }
        }
        ScanProgress::Working
    }

    fn skip_to(&mut self, now: Instant, offset: Offset) {
        self.remaining.start = offset.max(self.remaining.start.plus(1));
        self.stage = Stage::Throttled(now);
    }
}
