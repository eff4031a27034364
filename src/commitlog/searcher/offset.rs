//! Finds the first batch that ends at or after an offset.

use base::Offset;
use io_api::Tunable;

use super::cache::PositionCache;
use super::index_search::IndexSearch;
use super::walk::{Walk, Walked};
use super::{FoundBatch, Next};
use crate::index;
use crate::segments::Segments;

/// Between known positions that are at most this far apart, headers are read without the index.
const NEAR_BYTES: Tunable = Tunable::new("walk instead of index search", 60, 256 << 10);

#[derive(Debug)]
pub(super) struct OffsetSearch {
    offset: Offset,
    segment: Offset,
    stage: Stage,
}

#[derive(Debug)]
enum Stage {
    Index(IndexSearch),
    Walk(Walk),
}

impl OffsetSearch {
    /// Starts in the first segment from index `at` on that is not empty.
    pub(super) fn new(
        segments: &Segments,
        cache: &PositionCache,
        at: usize,
        offset: Offset,
    ) -> Self {
        let at = (at..segments.len()).find(|at| segments.written_bytes(*at) > 0).unwrap_or(at);
        let (segment, end) = (&segments[at], segments.written_bytes(at));
        let relative_offset = index::clamped(segment.base, offset);
        let known = segment.positions().floor(relative_offset).position;
        let next_known = segment.positions().first_after(known).map_or(end, |it| it.position);
        let is_far = next_known.saturating_sub(known) > NEAR_BYTES.get(segments.tuning());
        let walk_from =
            |position: u32| Stage::Walk(Walk::new(position.max(known), end, segments.tuning()));
        let stage = match cache.floor(segment.base, relative_offset) {
            // An index entry that points beyond the end is corrupt.
            Some(entry) if entry.position < end => walk_from(entry.position),
            _ if segments.is_active(at)
                && let Some(position) = segments.active_index().floor(relative_offset) =>
            {
                walk_from(position)
            }
            _ if is_far && segment.offset_entries > 0 => {
                let mut search = IndexSearch::offsets(segments, at, relative_offset);
                if let Some(entry) = cache.passed_entry(segment.base, relative_offset) {
                    search.start_at(entry);
                }
                Stage::Index(search)
            }
            _ => walk_from(0),
        };
        Self { offset, segment: segment.base, stage }
    }

    pub(super) fn offset(&self) -> Offset {
        self.offset
    }

    pub(super) fn segment(&self) -> Offset {
        self.segment
    }

    pub(super) fn is_walking(&self) -> bool {
        matches!(self.stage, Stage::Walk(_))
    }

    pub(super) fn next_read(&self, segments: &Segments) -> Next {
        let at = segments.index_from(self.segment);
        match &self.stage {
            Stage::Index(search) => search.next_read(),
            Stage::Walk(walk) => walk.next_read(segments, at).unwrap_or(Next::Corrupt),
        }
    }

    /// `at` is the index of the search's segment.
    pub(super) fn on_read(
        &mut self,
        segments: &Segments,
        cache: &mut PositionCache,
        at: usize,
        bytes: &[u8],
    ) -> Next {
        let (offset, segment) = (self.offset, self.segment);
        match &mut self.stage {
            Stage::Index(search) => {
                if let Some(indexed) = search.on_read(bytes) {
                    cache.set_index_block(segment, search.block_start(), bytes);
                    let known = segments[at].positions().floor(index::clamped(segment, offset));
                    let end = segments.written_bytes(at);
                    let start = known.position.max(if indexed < end { indexed } else { 0 });
                    self.stage = Stage::Walk(Walk::new(start, end, segments.tuning()));
                }
            }
            Stage::Walk(walk) => match walk.on_read(bytes, |it| it.last_offset() >= offset) {
                Walked::Found { position, bytes } => {
                    return Next::Located(Ok(FoundBatch { segment, position, bytes }));
                }
                Walked::Pending => {}
                Walked::Corrupt => return Next::Corrupt,
                Walked::End if segments.is_active(at) => return Next::Corrupt,
                // The offset lies in the gap after this segment.
                Walked::End if segments.is_empty_from(at + 1) => {
                    let segment = segments.active().base;
                    return Next::Located(Ok(FoundBatch { segment, position: 0, bytes: 0 }));
                }
                Walked::End => *self = Self::new(segments, cache, at + 1, offset),
            },
        }
        self.next_read(segments)
    }
}
