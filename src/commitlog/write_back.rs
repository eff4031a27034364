//! Counts a log's dirty bytes and writes them back, without the guarantees of a sync.
//!
//! Write-back runs when the log's owner requests it, and before a rolled segment is sealed. It
//! proceeds in small chunks, one at a time, because the thread that writes pages back competes with
//! the shards for a core, and a sync of another file waits for the chunks in the disk's queue.

use base::Offset;
use io_api::{FileEffect, Tunable};

use crate::segments::{Savepoint, Segments, total_bytes};
use crate::step::{LogEffects, LogStep, Step};

const CHUNK_BYTES: Tunable = Tunable::new("write-back", 200, 2 << 20);

/// A log position counts bytes from the start of the segment that was active when the log opened.
#[derive(Debug, Default)]
pub(crate) struct WriteBack {
    /// The log position at which the active segment starts.
    active_start: u64,
    /// The log position below which everything is on the disk.
    clean_to: u64,
    /// The segment that is being written back, and the file positions started and requested.
    segment: Offset,
    started_to: u32,
    requested_to: u32,
    /// The log position at which the chunk in flight ends.
    in_flight: Option<u64>,
}

impl WriteBack {
    /// For a log that has just opened, and so has no dirty bytes.
    pub(crate) fn new(segments: &Segments) -> Self {
        let (segment, bytes) = segments.written_to();
        Self { segment, started_to: bytes, clean_to: u64::from(bytes), ..Self::default() }
    }

    #[inline(always)]
    pub(crate) fn dirty_bytes(&self, segments: &Segments) -> u64 {
        (self.active_start + u64::from(segments.active().bytes)).saturating_sub(self.clean_to)
    }

    pub(crate) fn is_in_flight(&self) -> bool {
        self.in_flight.is_some()
    }

    /// Whether a write-back is in flight, and a segment has dirty bytes below a file position.
    pub(crate) fn is_writing_below(&self, segments: &Segments, end: (Offset, u32)) -> bool {
        self.is_in_flight() && self.clean_to < self.log_position(segments, end)
    }

    /// Whether every rolled segment is on the disk.
    pub(crate) fn has_reached_active(&self) -> bool {
        self.clean_to >= self.active_start
    }

    /// Requests the write-back of a segment up to a file position.
    pub(crate) fn request(&mut self, (segment, end): (Offset, u32)) {
        if self.segment != segment {
            (self.segment, self.started_to) = (segment, 0);
        }
        self.requested_to = end;
    }

    /// Requests the write-back of the rest of a rolled segment, unless that was deleted.
    pub(crate) fn request_rolled(&mut self, segments: &Segments, base: Offset) {
        if let Some(index) = segments.index_of(base) {
            self.request((base, segments[index].bytes));
        }
    }

    /// Writes back a rolled and fully written segment, unless its sync `is_urgent`. Returns
    /// whether it can be sealed now.
    pub(crate) fn prepare_seal(
        &mut self,
        segments: &Segments,
        base: Offset,
        is_urgent: bool,
        out: &mut LogEffects,
    ) -> bool {
        if is_urgent || segments.index_of(base).is_none() {
            self.requested_to = 0;
            return true;
        }
        if self.has_reached_active() {
            return true;
        }
        if self.is_in_flight() {
            return false;
        }
        self.request_rolled(segments, base);
        let is_done = self.started_to >= self.requested_to;
        self.write_next_chunk(segments, out);
        is_done
    }

    pub(crate) fn write_next_chunk(&mut self, segments: &Segments, out: &mut LogEffects) {
        let Some(index) = segments.index_of(self.segment) else { return };
        let end = self.requested_to.min(segments.written_bytes(index));
        let length = end.saturating_sub(self.started_to).min(CHUNK_BYTES.get(segments.tuning()));
        if length == 0 || self.is_in_flight() {
            return;
        }
        let (file, position) = (segments.log_of(&segments[index]), u64::from(self.started_to));
        out.push(FileEffect::WriteBack { token: LogStep(Step::WriteBack), file, position, length });
        self.started_to += length;
        self.in_flight = Some(self.log_position(segments, (self.segment, self.started_to)));
    }

    /// Returns the segment and file position that write-back has reached.
    pub(crate) fn on_chunk_written(&mut self) -> (Offset, u32) {
        let end = self.in_flight.take();
        self.mark_clean(end.unwrap_or(0));
        (self.segment, self.started_to)
    }

    pub(crate) fn mark_clean(&mut self, log_position: u64) {
        self.clean_to = self.clean_to.max(log_position);
    }

    pub(crate) fn on_roll(&mut self, segment_bytes: u32) {
        self.active_start += u64::from(segment_bytes);
    }

    /// Precedes [`Segments::roll_back`].
    pub(crate) fn roll_back(&mut self, segments: &Segments, to: &Savepoint) {
        let end = self.log_position(segments, (to.segment, to.position));
        self.active_start = end - u64::from(to.position);
        self.clean_to = self.clean_to.min(end);
    }

    /// The log position of a file position in a segment.
    pub(crate) fn log_position(&self, segments: &Segments, (base, at): (Offset, u32)) -> u64 {
        let rolled = &segments[segments.index_from(base)..segments.len() - 1];
        self.active_start.saturating_sub(total_bytes(rolled)) + u64::from(at)
    }
}
