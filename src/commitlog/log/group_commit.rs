//! Lets the owner of many logs choose how each becomes durable: through a journal that they share,
//! or by a sync of its segment.

use base::{Now, Offset};
use io_api::IoResult;

use super::{Handled, Log};
use crate::journal::{JournalBlock, JournalLink, LinkProgress, MarkerId};
use crate::lifecycle::LogState;
use crate::step::{LogEffects, LogEvent};
use crate::syncer::{PendingEntry, SyncNeed};

impl Log {
    /// Like [`Log::request_sync`], but the owner performs it, by serving [`Log::sync_need`] after
    /// each outcome. Only batches that are written after this call can go into a journal.
    pub fn request_group_commit(&mut self, out: &mut LogEffects) {
        if self.state() == LogState::Open {
            self.syncer.request_group_commit(self.end_offset());
            self.seal_next(out);
        }
    }

    /// What [`Log::request_group_commit`] needs from the owner now.
    #[inline]
    pub fn sync_need(&self) -> Option<SyncNeed> {
        if !self.syncer.awaits_group_commit() || !self.lifecycle.may_open_files() {
            return None;
        }
        self.syncer.need(&self.segments)
    }

    /// Syncs the active segment, if it has records that are not durable or need a journal.
    pub fn sync_segment(&mut self, out: &mut LogEffects) {
        if self.lifecycle.may_open_files() {
            self.syncer.request_segment_sync(self.written_end_offset());
            self.sync(out);
        }
    }

    /// Whether [`Log::sync_segment`] or the marker of a segment has an effect in flight.
    pub fn is_syncing(&self) -> bool {
        self.state() != LogState::Failed && self.syncer.is_in_flight()
    }

    /// Prepares the active segment for journal entries, unless the log's writes are large. The id
    /// must be random.
    pub fn join_journal(&mut self, id: MarkerId, out: &mut LogEffects) {
        let (segment, written_bytes) = self.segments.written_to();
        if self.lifecycle.is_idle()
            && (segment == self.segments.active().base && written_bytes > 0)
            && JournalLink::is_small(&self.segments, self.dirty_bytes())
        {
            self.syncer.create_marker(id, &self.segments, out);
        }
    }

    /// Serves [`SyncNeed::Entry`], if the block has room. [`Log::on_journaled`] follows once the
    /// entry is durable. Later writes can get entries meanwhile.
    pub fn add_to_journal(&mut self, block: &mut JournalBlock) -> Option<PendingEntry> {
        self.syncer.add_entry(&self.segments, block)
    }

    /// Takes a durable entry. It is ignored if its marker has been removed, or an earlier one lost.
    pub fn on_journaled(
        &mut self,
        entry: PendingEntry,
        out: &mut LogEffects,
        events: &mut Vec<LogEvent>,
    ) {
        if self.state() == LogState::Open && self.syncer.on_journaled(&self.segments, entry) {
            self.advance_flushed_end(out, events);
        } else {
            self.stop_awaiting_journal();
        }
    }

    /// An entry is lost or late, so its records have a [`Log::sync_need`] again.
    pub fn stop_awaiting_journal(&mut self) {
        self.syncer.stop_awaiting_journal();
    }

    /// The journal position of the oldest entry that must not be overwritten yet. A log that has
    /// failed keeps it, because the next start needs its entries.
    pub fn oldest_journal_entry(&self) -> Option<u64> {
        self.syncer.oldest_entry().filter(|_| !self.lifecycle.is_deleted())
    }

    /// Syncs the records that await a group commit or need a journal, in their segment.
    pub fn leave_journal(&mut self, out: &mut LogEffects) {
        self.syncer.cancel_group_commit();
        if self.oldest_journal_entry().is_some() {
            self.sync_segment(out);
        } else if self.lifecycle.may_open_files() {
            self.sync(out);
        }
    }

    /// Returns whether no entry can change the segment. Otherwise its marker is being removed.
    pub(super) fn invalidate_entries(&mut self, segment: Offset, out: &mut LogEffects) -> bool {
        let is_marked = self.syncer.is_marked(segment);
        if is_marked && self.retry_at.is_none() {
            self.syncer.remove_marker(&self.segments, out);
        }
        !is_marked
    }

    pub(super) fn on_journal_marker(
        &mut self,
        now: Now,
        result: IoResult<()>,
        out: &mut LogEffects,
    ) -> Handled {
        if let LinkProgress::Postponed(cause) =
            self.syncer.on_marker(&self.segments, result, out)?
        {
            self.retry_later(now, cause)?;
        }
        self.seal_next(out);
        self.sync(out);
        Ok(())
    }
}
