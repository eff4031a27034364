//! Syncs the active segment on request, and tracks the durable end of the log.
//!
//! A segment has one sync in flight at most, because the kernel reports an error to only one.

use base::Offset;
use io_api::{FileEffect, IoResult};

use crate::appender::Appender;
use crate::journal::{JournalBlock, JournalLink, LinkProgress, MarkerId};
use crate::segments::Segments;
use crate::step::{LogEffects, LogStep, Step};
use crate::write_back::WriteBack;

/// How the written records of a log can become durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SyncNeed {
    /// By [`crate::Log::add_to_journal`], or in the other way.
    Entry,
    /// Only by [`crate::Log::sync_segment`].
    Segment,
}

/// A journal entry that is not durable yet.
#[derive(Clone, Copy, Debug)]
pub struct PendingEntry {
    marker: MarkerId,
    end: Offset,
    start_position: u32,
    end_position: u32,
    is_oldest: bool,
}

impl PendingEntry {
    /// Whether it is, or will become, the [`crate::Log::oldest_journal_entry`].
    pub fn is_oldest(self) -> bool {
        self.is_oldest
    }
}

#[derive(Debug, Default)]
pub(crate) struct Syncer {
    flushed_end: Offset,
    /// The owner waits until everything below this offset is durable.
    requested: Offset,
    /// The owner wants everything below this offset to be durable, but chooses when and how.
    group_requested: Offset,
    /// The active segment is durable below this offset. Earlier segments may not be sealed yet.
    active_synced: Offset,
    /// The end of the last sync of a segment.
    segment_synced: Offset,
    /// Whether the directory entries of the active segment are durable.
    is_directory_synced: bool,
    in_flight: Option<Sync>,
    /// Exists while a segment has a marker.
    link: Option<Box<JournalLink>>,
    /// Whether that segment is to be synced even if its records are durable in a journal.
    is_forced: bool,
    /// The log end after a rollback, until a later write is synced in the segment. An entry would
    /// not make the rollback durable, so refused batches could return after it.
    rolled_back_to: Option<Offset>,
}

#[derive(Debug)]
struct Sync {
    segment: Offset,
    end: Offset,
    end_position: u32,
    /// `end` as [`WriteBack::log_position`].
    log_position: u64,
    outstanding: u32,
}

impl Syncer {
    pub(crate) fn new(flushed_end: Offset, active_base: Offset) -> Self {
        Self { flushed_end, active_synced: flushed_end.max(active_base), ..Self::default() }
    }

    pub(crate) fn flushed_end(&self) -> Offset {
        self.flushed_end
    }

    pub(crate) fn is_in_flight(&self) -> bool {
        self.in_flight.is_some() || self.link.as_ref().is_some_and(|link| link.is_in_flight())
    }

    /// Whether a write leads to no sync and no journal entry.
    pub(crate) fn is_unused(&self) -> bool {
        self.requested.max(self.group_requested) <= self.active_synced
            && !self.is_forced
            && self.link.is_none()
    }

    pub(crate) fn is_requested_beyond(&self, offset: Offset) -> bool {
        self.requested > offset.max(self.flushed_end) || self.group_requested > offset
    }

    /// The end of the records that are durable without a journal.
    pub(crate) fn segment_synced_end(&self) -> Offset {
        match self.oldest_entry() {
            Some(_) => self.segment_synced.min(self.flushed_end),
            None => self.flushed_end,
        }
    }

    pub(crate) fn request(&mut self, end: Offset) {
        self.requested = end;
    }

    /// Starts a sync if one is requested, would make progress, and none is in flight.
    #[inline]
    pub(crate) fn sync(&mut self, segments: &Segments, dirty: &WriteBack, out: &mut LogEffects) {
        if self.requested > self.active_synced || self.is_forced {
            self.start_sync(segments, dirty, out);
        }
    }

    fn start_sync(&mut self, segments: &Segments, dirty: &WriteBack, out: &mut LogEffects) {
        let (end, active, token) = (segments.written_end(), segments.active(), LogStep(Step::Sync));
        self.is_forced &= self.oldest_entry().is_some();
        let is_due = self.requested.min(end) > self.active_synced
            || (self.is_forced && self.is_marked(active.base));
        if !is_due || self.must_wait(segments) {
            return;
        }
        self.is_forced = false;
        out.push(FileEffect::Sync { token, file: segments.log_of(active) });
        if !self.is_directory_synced {
            out.push(FileEffect::SyncDirectory { token, directory: segments.directory().into() });
        }
        let outstanding = if self.is_directory_synced { 1 } else { 2 };
        let log_position = dirty.log_position(segments, segments.written_to());
        let (segment, end_position) = (active.base, segments.written_bytes(segments.len() - 1));
        self.in_flight = Some(Sync { segment, end, end_position, log_position, outstanding });
    }

    fn must_wait(&self, segments: &Segments) -> bool {
        let link = self.link.as_ref().filter(|link| link.segment() == segments.active().base);
        self.in_flight.is_some() || link.is_some_and(|link| link.is_syncing_segment())
    }

    /// Takes a successful outcome. Returns whether the sync is complete.
    pub(crate) fn on_synced(&mut self, segments: &Segments, dirty: &mut WriteBack) -> bool {
        let Some(sync) = self.in_flight.take_if(|sync| {
            sync.outstanding -= 1;
            sync.outstanding == 0
        }) else {
            return false;
        };
        debug_assert!(sync.end <= segments.written_end(), "a sync covers only written records");
        dirty.mark_clean(sync.log_position);
        self.segment_synced = sync.end;
        self.rolled_back_to.take_if(|end| *end < sync.end);
        if let Some(link) = self.link.as_mut().filter(|link| link.segment() == sync.segment) {
            link.on_segment_synced(sync.end_position);
        }
        if sync.segment == segments.active().base {
            self.is_directory_synced = true;
            self.active_synced = self.active_synced.max(sync.end.min(segments.end_offset()));
        }
        true
    }

    /// Advances the durable end, at most to the oldest unsealed segment. Returns it if it moved.
    pub(crate) fn advance(&mut self, oldest_unsealed: Option<Offset>) -> Option<Offset> {
        let reached = oldest_unsealed.unwrap_or(self.active_synced);
        (reached > self.flushed_end).then(|| {
            self.flushed_end = reached;
            reached
        })
    }

    pub(crate) fn on_roll(&mut self, base: Offset) {
        (self.active_synced, self.is_directory_synced) = (base, false);
    }

    pub(crate) fn on_active_sealed(&mut self, end: Offset) {
        self.active_synced = end;
    }

    /// Follows [`Segments::roll_back`].
    pub(crate) fn roll_back(&mut self, segments: &Segments) {
        self.requested = self.requested.min(segments.end_offset());
        self.group_requested = self.group_requested.min(segments.end_offset());
        self.link.iter_mut().for_each(|link| link.drop_copy());
        self.rolled_back_to = Some(segments.end_offset());
        self.active_synced = self.flushed_end.max(segments.active().base);
    }

    pub(crate) fn truncate_to(&mut self, offset: Offset) {
        self.flushed_end = self.flushed_end.min(offset);
    }

    /// The recovery point of a failed log is still checkpointed, so the durable end must not
    /// include segments that will never be sealed.
    pub(crate) fn abandon(&mut self, oldest_unsealed: Option<Offset>) {
        let flushed_end = self.flushed_end.min(oldest_unsealed.unwrap_or(self.flushed_end));
        self.link.iter_mut().for_each(|link| link.abandon());
        *self = Self { flushed_end, link: self.link.take(), ..Self::default() };
    }
}

/// Group commit.
impl Syncer {
    pub(crate) fn request_group_commit(&mut self, end: Offset) {
        self.group_requested = end;
    }

    /// Turns that request into one for a sync of the segment.
    pub(crate) fn cancel_group_commit(&mut self) {
        self.requested = self.requested.max(std::mem::take(&mut self.group_requested));
    }

    #[inline]
    pub(crate) fn awaits_group_commit(&self) -> bool {
        self.group_requested > self.active_synced
    }

    pub(crate) fn need(&self, segments: &Segments) -> Option<SyncNeed> {
        let covered = self.in_flight.as_ref().map_or(self.active_synced, |sync| sync.end);
        if self.group_requested.min(segments.written_end()) <= covered.max(self.active_synced)
            || self.link.as_ref().is_some_and(|link| link.awaits_all(segments))
        {
            None
        } else if self.rolled_back_to.is_none()
            && self.link.as_ref().is_some_and(|link| link.entry(segments).is_some())
        {
            Some(SyncNeed::Entry)
        } else {
            (!self.must_wait(segments)).then_some(SyncNeed::Segment)
        }
    }

    pub(crate) fn request_segment_sync(&mut self, end: Offset) {
        self.requested = self.requested.max(end);
        self.is_forced = true;
    }

    #[inline]
    pub(crate) fn copy_next_write(&mut self, segments: &Segments, appender: &Appender) {
        if let Some(link) = &mut self.link
            && let Some(write) = appender.next_write()
            && write.start.segment == link.segment()
            && write.first_offset < self.group_requested
        {
            link.copy_write(segments, write.start.position, &write.parts);
        }
    }

    pub(crate) fn add_entry(
        &mut self,
        segments: &Segments,
        block: &mut JournalBlock,
    ) -> Option<PendingEntry> {
        debug_assert!(
            self.rolled_back_to.is_none(),
            "a rollback is synced before the next journal entry"
        );
        let is_syncing = self.is_syncing_marked();
        let link = self.link.as_mut()?;
        let entry = link.entry(segments)?;
        let (start_position, end_position) = (entry.position, segments.written_to().1);
        block.push(entry).then(|| PendingEntry {
            marker: link.id(),
            end: segments.written_end(),
            start_position,
            end_position,
            is_oldest: link.on_entry_added(end_position, block.position(), is_syncing),
        })
    }

    pub(crate) fn stop_awaiting_journal(&mut self) {
        self.link.iter_mut().for_each(|link| link.stop_awaiting());
    }

    /// Returns whether the entry still applies, and all bytes before it are durable.
    pub(crate) fn on_journaled(&mut self, segments: &Segments, entry: PendingEntry) -> bool {
        let link = self.link.as_mut().filter(|link| link.id() == entry.marker);
        let Some(link) = link.filter(|link| entry.start_position <= link.durable_to()) else {
            return false;
        };
        link.on_durable(entry.end_position);
        if link.segment() == segments.active().base {
            self.active_synced = self.active_synced.max(entry.end);
        }
        true
    }

    pub(crate) fn oldest_entry(&self) -> Option<u64> {
        self.link.as_ref()?.oldest_entry()
    }

    pub(crate) fn is_marked(&self, segment: Offset) -> bool {
        self.link.as_ref().is_some_and(|link| link.segment() == segment)
    }

    fn is_syncing_marked(&self) -> bool {
        self.in_flight.as_ref().is_some_and(|sync| self.is_marked(sync.segment))
    }

    /// Does nothing if a segment has a marker.
    pub(crate) fn create_marker(
        &mut self,
        id: MarkerId,
        segments: &Segments,
        out: &mut LogEffects,
    ) {
        self.link.get_or_insert_with(|| Box::new(JournalLink::new(id, segments, out)));
    }

    /// Must be repeated after each outcome, until the segment has no marker.
    pub(crate) fn remove_marker(&mut self, segments: &Segments, out: &mut LogEffects) {
        if !self.is_syncing_marked() {
            self.link.iter_mut().for_each(|link| link.end(segments, out));
        }
    }

    pub(crate) fn on_marker(
        &mut self,
        segments: &Segments,
        result: IoResult<()>,
        out: &mut LogEffects,
    ) -> IoResult<LinkProgress> {
        let link = self.link.as_mut().expect("the marker has an effect in flight");
        let progress = link.on_done(segments, result, out)?;
        self.link.take_if(|_| matches!(progress, LinkProgress::Ended));
        Ok(progress)
    }
}
