//! Rebuilds the producer state from the newest valid snapshot and the batches after it
//! (`UnifiedLog.rebuildProducerState`). The replay also finds the aborted transactions of recovered
//! segments.

use std::collections::BTreeSet;

use base::Offset;
use bytes::Bytes;
use records::BatchHeader;

use crate::aborted::Aborted;
use crate::producers::{BadSnapshot, Producers};

#[derive(Debug, Default)]
pub(super) struct Rebuild {
    pub(super) producers: Producers,
    /// The state reflects every batch below this offset.
    pub(super) end: Offset,
    /// From the `.txnindex` files and from replayed markers.
    pub(super) aborted: Aborted,
    /// The first segment that was recovered without the producer state at its start, so that its
    /// aborted transactions are unknown.
    uncovered: Option<Offset>,
    /// Snapshots in the directory that are not known to be bad.
    pub(super) found: BTreeSet<Offset>,
    /// Snapshots that are unreadable, or too old for the log start offset.
    bad: Vec<Offset>,
    /// The state whose open transactions are being verified.
    unverified: Option<Box<Producers>>,
    /// A clean shutdown left no snapshot, so no batch is replayed.
    is_skipped: bool,
    /// The offset at which the state was last empty, unless a snapshot has replaced it since.
    empty_at: Option<Offset>,
    /// Whether a batch or a discarded state has shown that producers use transactions.
    has_seen_transactions: bool,
}

impl Rebuild {
    /// Discards the snapshots that are not above the local log start offset `start`. The one there
    /// stays with `keeps_first`.
    pub(super) fn begin(&mut self, start: Offset, keeps_first: bool, is_skipped: bool) {
        self.is_skipped = is_skipped;
        let above = self.found.split_off(&if keeps_first { start } else { start.plus(1) });
        self.bad.extend(std::mem::replace(&mut self.found, above));
        self.restart(start);
    }

    /// Resets to the empty state at `start`.
    pub(super) fn restart(&mut self, start: Offset) {
        self.producers = Producers::empty(start);
        (self.end, self.empty_at) = (start, Some(start));
    }

    /// Continues at the segment at `base`, although batches before it are unreadable. An outdated
    /// sequence would have its producer refused, so only a snapshot there carries any state over.
    /// Returns false if the state is already beyond `base`.
    pub(super) fn skip_to(&mut self, base: Offset) -> bool {
        let is_behind = self.end <= base;
        if is_behind {
            self.has_seen_transactions = self.has_transactions();
            self.restart(base);
        }
        is_behind
    }

    /// Whether any producer of the log is known to use transactions.
    pub(super) fn has_transactions(&self) -> bool {
        let mut states = self.producers.states();
        self.has_seen_transactions
            || states.any(|it| it.transaction_start.is_some() || it.coordinator_epoch >= 0)
    }

    /// Takes the state of a segment checkpoint.
    pub(super) fn resume(&mut self, offset: Offset, producers: Producers) {
        (self.producers, self.end, self.empty_at) = (producers, offset, None);
    }

    /// The newest snapshot up to `end`.
    pub(super) fn newest(&self, end: Offset) -> Option<Offset> {
        self.found.range(..=end).next_back().copied()
    }

    /// Replaces the state with the snapshot at `offset`, if that is valid.
    pub(super) fn load(
        &mut self,
        offset: Offset,
        loaded: Result<Producers, BadSnapshot>,
    ) -> Result<(), BadSnapshot> {
        match loaded {
            Ok(mut loaded) => {
                loaded.keep_batches_of(&self.producers);
                self.producers = loaded;
                (self.end, self.empty_at) = (offset, None);
                Ok(())
            }
            Err(bad) => {
                self.found.remove(&offset);
                self.bad.push(offset);
                Err(bad)
            }
        }
    }

    /// Replays a batch. `follows` is true once the walk connects to the state without a gap.
    pub(super) fn take(
        &mut self,
        header: &BatchHeader,
        records: &Bytes,
        is_state_current: &mut bool,
    ) {
        *is_state_current |= header.base_offset <= self.end;
        self.has_seen_transactions |= header.is_transactional();
        if !self.is_skipped && *is_state_current && header.last_offset() >= self.end {
            if let Some(aborted) = self.producers.replay(header, records) {
                self.aborted.insert(aborted);
            }
            self.end = header.next_offset();
        }
    }

    /// Replays a deleted batch of the segment in which the log starts, so that a retry of it is
    /// still recognised. Every later batch of the segment must follow.
    pub(super) fn take_deleted(&mut self, header: &BatchHeader, records: &Bytes) {
        if self.empty_at == Some(self.end) && header.last_offset() < self.end {
            // It begins no transaction, because the marker of a deleted batch may never come.
            let header = if header.is_control() { *header } else { header.outside_transaction() };
            self.producers.replay(&header, records);
        }
    }

    /// Records a new snapshot, which may overwrite a bad one.
    pub(super) fn replaces(&mut self, offset: Offset) {
        self.bad.retain(|bad| *bad != offset);
        self.found.insert(offset);
    }

    /// Whether the directory has a snapshot at `offset`, readable or not.
    pub(super) fn has_snapshot_file(&self, offset: Offset) -> bool {
        self.found.contains(&offset) || self.bad.contains(&offset)
    }

    /// Whether a replay that reaches the segment at `base` must load or write a snapshot there.
    pub(super) fn lacks_snapshot_at(&self, base: Offset) -> bool {
        self.unverified.is_none() && base >= self.end && base > self.producers.snapshot_end()
    }

    /// Saves the state, for a replay of the whole log from `start` without snapshots.
    pub(super) fn begin_verification(&mut self, start: Offset) {
        self.unverified = Some(Box::new(std::mem::take(&mut self.producers)));
        self.restart(start);
    }

    /// Restores the state, without the transactions that the replay did not find open.
    pub(super) fn end_verification(&mut self) {
        let mut state = self.unverified.take().expect("a verification is in progress");
        state.close_transactions_absent_from(&self.producers);
        self.producers = *state;
    }

    /// Records that the segment at `base` is recovered, in a log that starts at `start`.
    pub(super) fn recovers(&mut self, base: Offset, start: Offset) {
        self.is_skipped = false;
        if self.empty_at == Some(self.end) && self.end == start {
            // The deleted batches of an earlier segment are not followed by all later ones.
            self.restart(start);
        }
        if base.max(start) != self.end {
            self.uncovered.get_or_insert(base);
        }
    }

    /// If a second replay is needed to reach the log end `end`, the highest offset from whose
    /// snapshot it may start.
    pub(super) fn needs(&mut self, end: Offset) -> Option<Offset> {
        if self.is_skipped {
            self.end = end;
        }
        self.uncovered.take().or((self.end != end).then_some(end))
    }

    /// The bad snapshots, and the obsolete ones: those above the log end or at no base offset. The
    /// newest one in the active segment stays, since a clean shutdown wrote it.
    pub(super) fn needless(
        &mut self,
        end: Offset,
        bases: &BTreeSet<Offset>,
    ) -> (Vec<Offset>, Vec<Offset>) {
        let last = bases.last().copied().unwrap_or(end);
        let newest = self.newest(end).filter(|offset| *offset > last);
        let kept = |offset: &Offset| bases.contains(offset) || newest == Some(*offset);
        let needless = self.found.iter().filter(|offset| **offset > end || !kept(offset));
        (std::mem::take(&mut self.bad), needless.copied().collect())
    }
}
