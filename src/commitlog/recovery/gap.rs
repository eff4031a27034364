//! Distinguishes a gap that a power loss caused from a legitimate one (decision 0013).
//!
//! `cleanup.policy` is no evidence: it can change, and a compacted log can lose batches too. A gap
//! is legitimate if the segment before it is known to be complete. After any other gap the log
//! ends, unless no other replica could supply the later records again.

use base::Offset;
use io_api::{IoErrorKind, IoResult};

use super::walk::Walk;
use super::{Attempt, INDEX_BYTES_MAX};
use crate::index::SegmentIndex;
use crate::names;
use crate::recovery_case::Case;

impl Attempt<'_> {
    /// Whether the log ends with this intact segment, because batches may be missing after it.
    pub(super) async fn ends_log_at_gap(&mut self, walk: &Walk) -> IoResult<bool> {
        let (end, next) = (walk.end, self.waiting.front().map(|next| next.base));
        let Some(next) = next.filter(|next| walk.validates && *next > end) else {
            return Ok(false);
        };
        if self.is_durable_below(next) || self.is_sealed(walk, next).await? {
            if !self.is_compacted() {
                self.note(Case::Gap, format_args!("no records from {end} up to {next}"));
            }
            return Ok(false);
        }
        let may_continue = self.replication().is_sole_replica && !self.params.config.ends_at_gap;
        let later = self.waiting.iter().find(|it| it.log_bytes > 0).map(|it| it.base);
        if let Some(next) = later.filter(|_| may_continue) {
            self.note(Case::BatchesMissing, format_args!("lost offsets {end} up to {next}"));
            self.shortened.insert(walk.files.base);
            return Ok(false);
        }
        self.note(Case::BatchesMissing, format_args!("truncating to offset {end}"));
        Ok(true)
    }

    /// Whether the checkpoints show that no crash can have changed the records below `offset`.
    pub(super) fn is_durable_below(&self, offset: Offset) -> bool {
        let found = &self.found;
        // The cleaner works only on durable segments.
        let compacted_end = found.first_dirty.unwrap_or_default();
        let durable_end = found.recovery_point.max(found.log_start_offset).max(compacted_end);
        found.clean_shutdown || offset <= durable_end
    }

    /// Whether the files show that the segment was complete when the one at `next` began.
    async fn is_sealed(&mut self, walk: &Walk, next: Offset) -> IoResult<bool> {
        // The snapshot at the next base offset is the last file of a sealed segment.
        if !self.rebuild.has_snapshot_file(next) {
            return Ok(false);
        }
        // Kafka and release 486841b write the snapshot before they sync the segment. The
        // `.timeindex` must therefore be that of a sealed segment too, and name no record that is
        // gone.
        let (base, file) = (walk.files.base, self.file(walk.files.base, names::TIME_INDEX));
        let times = match self.files.read(&file, 0, INDEX_BYTES_MAX).await {
            // The index was deleted: that of an unsealed segment is as durable as the snapshot.
            Err(error) if error.kind == IoErrorKind::NotFound => return Ok(true),
            read => read?,
        };
        Ok(match SegmentIndex::load(&[], &times).largest() {
            Some(last) => base.0.saturating_add(last.relative_offset.into()) < walk.end.0,
            // The entry of timestamp 0 at the base offset looks like padding.
            None => walk.index.largest_timestamp() <= 0,
        })
    }
}
