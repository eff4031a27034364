//! The state of a segment that has a marker: the marker's creation and removal, the batches that
//! await an entry, and the entries that the segment still needs.

use base::Offset;
use bytes::Bytes;
use io_api::{FileEffect, FileRef, IoError, IoErrorKind, IoResult, Tunable};

use super::format::{JournalEntry, MarkerId, marker_path};
use crate::segments::Segments;
use crate::step::{LogEffects, LogStep, Step};

/// A log with more unsynced bytes syncs its segment, so that bulk data is written only once.
const ENTRY_BYTES_MAX: Tunable = Tunable::new("journal entry", 500, 64 << 10);

#[derive(Debug)]
pub(crate) struct JournalLink {
    id: MarkerId,
    segment: Offset,
    stage: Stage,
    /// The position below which the segment is durable, by itself or through the journal.
    durable_to: u32,
    /// The end of the entries whose rounds the log waits for, if it is above `durable_to`.
    awaited_to: u32,
    /// The bytes of the latest writes that need an entry, from the position `copy_from`.
    copy: Vec<u8>,
    copy_from: u32,
    /// The journal position of the oldest entry whose bytes are not synced in the segment.
    oldest_entry: Option<u64>,
    /// What `oldest_entry` becomes once the sync in flight has ended.
    next_oldest_entry: Option<u64>,
}

/// The stages follow in this order. All but `Ready` and `Postponed` have one effect in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Creating,
    SyncingMarker,
    SyncingCreation,
    Ready,
    SyncingSegment,
    /// A full disk has refused the removal, or the log has failed.
    Postponed,
    Removing,
    SyncingRemoval,
}

/// What follows the outcome of an effect.
#[derive(Debug)]
pub(crate) enum LinkProgress {
    Continues,
    /// [`JournalLink::end`] must be repeated after a pause.
    Postponed(IoError),
    /// No entry applies to the segment.
    Ended,
}

/// The marker.
impl JournalLink {
    /// Whether the unsynced `bytes` fit in an entry.
    pub(crate) fn is_small(segments: &Segments, bytes: u64) -> bool {
        bytes <= u64::from(ENTRY_BYTES_MAX.get(segments.tuning()))
    }

    /// Creates a marker for the active segment, whose file must exist.
    pub(crate) fn new(id: MarkerId, segments: &Segments, out: &mut LogEffects) -> Self {
        let mut link = Self {
            id,
            segment: segments.active().base,
            stage: Stage::Creating,
            durable_to: 0,
            awaited_to: 0,
            copy: Vec::new(),
            copy_from: 0,
            oldest_entry: None,
            next_oldest_entry: None,
        };
        link.enter(Stage::Creating, segments, out);
        link
    }

    pub(crate) fn id(&self) -> MarkerId {
        self.id
    }

    pub(crate) fn segment(&self) -> Offset {
        self.segment
    }

    pub(crate) fn is_in_flight(&self) -> bool {
        !matches!(self.stage, Stage::Ready | Stage::Postponed)
    }

    pub(crate) fn is_syncing_segment(&self) -> bool {
        self.stage == Stage::SyncingSegment
    }

    /// Syncs the segment and then removes the marker, unless an effect is in flight.
    pub(crate) fn end(&mut self, segments: &Segments, out: &mut LogEffects) {
        if !self.is_in_flight() {
            let needs_sync = self.oldest_entry.is_some();
            let stage = if needs_sync { Stage::SyncingSegment } else { Stage::Removing };
            self.enter(stage, segments, out);
        }
    }

    /// The log has failed, and no longer waits for an outcome.
    pub(crate) fn abandon(&mut self) {
        self.stage = Stage::Postponed;
        self.drop_copy();
    }

    pub(crate) fn on_done(
        &mut self,
        segments: &Segments,
        result: IoResult<()>,
        out: &mut LogEffects,
    ) -> IoResult<LinkProgress> {
        let next = match (self.stage, result) {
            // No entry has this id, so it does not matter whether the file exists.
            (Stage::Creating, Err(cause)) if cause.kind == IoErrorKind::NoSpace => {
                return Ok(LinkProgress::Ended);
            }
            (Stage::Removing, Err(cause)) if cause.kind == IoErrorKind::NoSpace => {
                self.stage = Stage::Postponed;
                return Ok(LinkProgress::Postponed(cause));
            }
            (_, Err(cause)) => return Err(cause),
            (Stage::Creating, _) => Stage::SyncingMarker,
            (Stage::SyncingMarker, _) => Stage::SyncingCreation,
            (Stage::SyncingCreation, _) => Stage::Ready,
            (Stage::SyncingSegment, _) => {
                (self.oldest_entry, self.next_oldest_entry) = (None, None);
                Stage::Removing
            }
            (Stage::Removing, _) => Stage::SyncingRemoval,
            (Stage::SyncingRemoval, _) => return Ok(LinkProgress::Ended),
            (Stage::Postponed, _) => return Ok(LinkProgress::Continues),
            (Stage::Ready, _) => unreachable!("no effect is in flight"),
        };
        self.enter(next, segments, out);
        Ok(LinkProgress::Continues)
    }

    fn enter(&mut self, stage: Stage, segments: &Segments, out: &mut LogEffects) {
        assert!(
            stage != Stage::Removing || self.oldest_entry.is_none(),
            "a marker stays while its segment needs a journal entry"
        );
        self.stage = stage;
        let (token, directory) = (LogStep(Step::JournalMarker), segments.directory());
        let path = marker_path(directory, self.segment, self.id);
        out.push(match stage {
            Stage::Creating => FileEffect::Truncate { token, file: FileRef::new(path), length: 0 },
            Stage::SyncingMarker => FileEffect::Sync { token, file: FileRef::new(path) },
            Stage::SyncingCreation | Stage::SyncingRemoval => {
                FileEffect::SyncDirectory { token, directory: directory.into() }
            }
            Stage::SyncingSegment => {
                let index = segments.index_of(self.segment).expect("it is not sealed yet");
                FileEffect::Sync { token, file: segments.log_of(&segments[index]) }
            }
            Stage::Removing => FileEffect::Remove { token, path, files: Vec::new() },
            Stage::Ready | Stage::Postponed => return,
        });
    }
}

/// The entries.
impl JournalLink {
    /// Copies a write, because its parts could keep large buffers alive on a stalled disk.
    pub(crate) fn copy_write(&mut self, segments: &Segments, position: u32, parts: &[Bytes]) {
        if self.copy_from + self.copy.len() as u32 != position {
            (self.copy, self.copy_from) = (Vec::new(), position);
        }
        let bytes: usize = parts.iter().map(Bytes::len).sum();
        if Self::is_small(segments, (self.copy.len() + bytes) as u64) {
            self.copy.reserve(bytes);
            parts.iter().for_each(|part| self.copy.extend_from_slice(part));
        } else {
            self.drop_copy();
        }
    }

    pub(crate) fn drop_copy(&mut self) {
        self.copy = Vec::new();
    }

    /// The entry that would make every written byte of the active segment durable, together with
    /// the awaited ones.
    pub(crate) fn entry(&self, segments: &Segments) -> Option<JournalEntry<'_>> {
        let (position, end) = (self.durable_to.max(self.awaited_to), self.written_to(segments)?);
        let is_usable = self.copy_from == position
            && position < end
            && Self::is_small(segments, (end - self.durable_to).into());
        let bytes = self.copy.get(..is_usable.then(|| (end - position) as usize)?)?;
        Some(JournalEntry { marker: self.id, position, bytes })
    }

    /// Whether the awaited entries reach the end of the written bytes.
    pub(crate) fn awaits_all(&self, segments: &Segments) -> bool {
        self.awaited_to > self.durable_to && self.written_to(segments) == Some(self.awaited_to)
    }

    pub(crate) fn stop_awaiting(&mut self) {
        self.awaited_to = 0;
    }

    pub(crate) fn durable_to(&self) -> u32 {
        self.durable_to
    }

    /// `None` if the segment takes no entries.
    fn written_to(&self, segments: &Segments) -> Option<u32> {
        let (segment, position) = segments.written_to();
        (self.stage == Stage::Ready && [segment, segments.active().base] == [self.segment; 2])
            .then_some(position)
    }

    /// Returns whether the entry is, or will become, the [`Self::oldest_entry`].
    pub(crate) fn on_entry_added(
        &mut self,
        end: u32,
        journal_position: u64,
        is_syncing: bool,
    ) -> bool {
        debug_assert!(self.stage == Stage::Ready, "a journal entry refers to a durable marker");
        self.awaited_to = end;
        self.drop_copy_before(end);
        let before = (self.oldest_entry, self.next_oldest_entry);
        self.oldest_entry.get_or_insert(journal_position);
        if is_syncing {
            self.next_oldest_entry.get_or_insert(journal_position);
        }
        before != (self.oldest_entry, self.next_oldest_entry)
    }

    pub(crate) fn oldest_entry(&self) -> Option<u64> {
        self.oldest_entry
    }

    pub(crate) fn on_segment_synced(&mut self, position: u32) {
        self.oldest_entry = self.next_oldest_entry.take();
        self.on_durable(position);
    }

    pub(crate) fn on_durable(&mut self, position: u32) {
        self.durable_to = self.durable_to.max(position);
        self.drop_copy_before(self.durable_to);
    }

    fn drop_copy_before(&mut self, position: u32) {
        if let Some(dropped @ 1..) = position.checked_sub(self.copy_from) {
            self.copy = self.copy.get(dropped as usize..).unwrap_or_default().to_vec();
            self.copy_from = position;
        }
    }
}
