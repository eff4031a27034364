//! Distinguishes a gap that a power loss caused from a legitimate one (decision 0013).
//!
//! `cleanup.policy` is no evidence: it can change, and a compacted log can lose batches too. A gap
//! is legitimate if the segment before it is known to be complete. After any other gap the log
//! ends, unless no other replica could supply the later records again.

use base::{Now, Offset};
use bytes::Bytes;
use io_api::{IoErrorKind, IoResult};

use super::walk::Walk;
use super::{INDEX_BYTES_MAX, Out, Progress, Recovery, Stage};
use crate::index::SegmentIndex;
use crate::names;
use crate::recovery_case::Case;

impl Recovery {
    /// Takes an intact segment, or ends the log with it if batches may be missing after it.
    pub(super) fn check_gap(
        &mut self,
        now: Now,
        walk: Box<Walk>,
        out: &mut Out,
    ) -> IoResult<Progress> {
        let next = self.waiting.front().map(|next| next.base);
        let Some(next) = next.filter(|next| walk.recovers && *next > walk.end) else {
            return self.on_segment(now, *walk, out);
        };
        if self.is_durable_below(next) {
            return self.accept_gap(now, walk, out);
        }
        // The snapshot at the next base offset is the last file of a sealed segment.
        if !self.rebuild.has_snapshot_file(next) {
            return self.on_loss(now, walk, out);
        }
        self.read(&walk.files, names::TIME_INDEX, INDEX_BYTES_MAX, out);
        self.stage = Stage::CheckingGap(walk);
        Ok(Progress::Pending)
    }

    /// Whether the checkpoints show that no crash can have changed the records below `offset`.
    pub(super) fn is_durable_below(&self, offset: Offset) -> bool {
        let found = &self.found;
        // The cleaner works only on durable segments.
        let compacted_end = found.first_dirty.unwrap_or_default();
        let durable_end = found.recovery_point.max(found.log_start_offset).max(compacted_end);
        found.clean_shutdown || offset <= durable_end
    }

    /// Kafka and release 486841b write the snapshot before they sync the segment. The `.timeindex`
    /// must therefore be that of a sealed segment too, and name no record that is gone.
    pub(super) fn on_time_index(
        &mut self,
        now: Now,
        walk: Box<Walk>,
        read: IoResult<Bytes>,
        out: &mut Out,
    ) -> IoResult<Progress> {
        let bytes = match read {
            // The index was deleted: that of an unsealed segment is as durable as the snapshot.
            Err(error) if error.kind == IoErrorKind::NotFound => {
                return self.accept_gap(now, walk, out);
            }
            read => read?,
        };
        let is_complete = match SegmentIndex::load(&[], &bytes).largest() {
            Some(last) => {
                walk.files.base.0.saturating_add(last.relative_offset.into()) < walk.end.0
            }
            // The entry of timestamp 0 at the base offset looks like padding.
            None => walk.index.largest_timestamp() <= 0,
        };
        match is_complete {
            true => self.accept_gap(now, walk, out),
            false => self.on_loss(now, walk, out),
        }
    }

    fn accept_gap(&mut self, now: Now, walk: Box<Walk>, out: &mut Out) -> IoResult<Progress> {
        let is_expected = self.params.config.compact || self.found.first_dirty.is_some();
        if let Some(next) = self.waiting.front().map(|next| next.base).filter(|_| !is_expected) {
            self.note(Case::Gap, format_args!("no records from {} up to {next}", walk.end));
        }
        self.on_segment(now, *walk, out)
    }

    fn on_loss(&mut self, now: Now, walk: Box<Walk>, out: &mut Out) -> IoResult<Progress> {
        let later = self.waiting.iter().find(|it| it.log_bytes > 0).map(|it| it.base);
        if let Some(next) =
            later.filter(|_| self.is_sole_replica && !self.params.config.ends_at_gap)
        {
            self.note(Case::BatchesMissing, format_args!("lost offsets {} up to {next}", walk.end));
            self.shortened.insert(walk.files.base);
            return self.on_segment(now, *walk, out);
        }
        self.note(Case::BatchesMissing, format_args!("truncating to offset {}", walk.end));
        self.delete_later_segments(now, walk, out)
    }
}
