//! The aborted transactions ahead of a `read_committed` reader.
//!
//! A transaction is listed in the segment of its marker, which can be any later one. The scan ends
//! at an entry whose last stable offset is high enough, or at the local log.

use std::collections::VecDeque;
use std::sync::Arc;

use base::Offset;
use io_api::{RemoteIndex, Tunable};

use super::cache::Block;
use super::catalog::Failure;
use super::indexes::{ABORT_ENTRY_BYTES, Abort, aborts_from};
use super::memory::Turn;

/// Beyond this many entries, only the transactions that were open at the last of them are added.
const ENTRIES_MAX: Tunable = Tunable::new("remote aborts", 2, 2048);

#[derive(Debug, Default)]
pub(super) struct Aborts {
    entries: VecDeque<Abort>,
    /// The markers below this offset are scanned.
    scanned: Offset,
    /// The transactions of later markers do not start below this offset.
    stable: Offset,
    /// Transactions from this offset on were left out.
    limit: Option<Offset>,
    index: Option<Arc<Block>>,
}

impl Aborts {
    /// Forgets the markers below `offset`. The first unread batch ends with `last`.
    pub(super) fn seek(&mut self, offset: Offset, last: Offset) {
        if self.limit.is_some_and(|limit| limit <= last) {
            *self = Self::default();
        }
        while self.entries.pop_front_if(|it| it.marker < offset).is_some() {}
        self.scanned = self.scanned.max(offset);
    }

    /// An aborted transaction that starts below the result is listed here or in the local log.
    pub(super) fn complete_below(&self, local_start: Offset) -> Offset {
        let end = if self.scanned >= local_start { Offset(i64::MAX) } else { self.stable };
        self.limit.map_or(end, |limit| limit.min(end))
    }

    pub(super) fn scanned(&self) -> Offset {
        self.scanned
    }

    pub(super) fn starting_below(&self, end: Offset) -> Vec<Abort> {
        self.entries.iter().filter(|it| it.first < end).copied().collect()
    }

    /// Releases the download of the transaction index.
    pub(super) fn release(&mut self) {
        self.index = None;
    }

    /// Scans until the transactions below `end` are known.
    pub(super) fn advance(&mut self, turn: &mut Turn<'_>, end: Offset) -> Result<(), Failure> {
        let (local_start, mut download) = (turn.remote_offsets().end, self.index.take());
        let entries_max = ENTRIES_MAX.count(turn.tuning);
        while !self.is_complete(local_start, end) {
            if turn.budget == 0 {
                self.index = download;
                break;
            }
            let span = turn.span(self.scanned)?;
            let index = match span.has_aborts {
                true => turn.index(&mut download, &span, RemoteIndex::Transaction)?,
                false => Some(bytes::Bytes::new()),
            };
            let Some(index) = index else {
                self.index = download;
                break;
            };
            for abort in aborts_from(&index, self.scanned).take_while(|it| it.marker < span.end) {
                self.add(abort, entries_max);
                turn.spend(ABORT_ENTRY_BYTES);
                // Taking more than is needed saves downloading the index again.
                let has_plenty = self.entries.len() >= entries_max / 2;
                if turn.budget == 0 || (has_plenty && self.is_complete(local_start, end)) {
                    return Ok(());
                }
            }
            self.scanned = span.end;
        }
        Ok(())
    }

    fn is_complete(&self, local_start: Offset, end: Offset) -> bool {
        self.complete_below(local_start) >= self.limit.map_or(end, |limit| limit.min(end))
    }

    fn add(&mut self, abort: Abort, entries_max: usize) {
        (self.scanned, self.stable) = (abort.marker.plus(1), abort.stable);
        if self.limit.is_none_or(|limit| abort.first < limit) {
            self.entries.push_back(abort);
        }
        if self.entries.len() >= entries_max {
            self.limit.get_or_insert(self.scanned);
        }
    }
}
