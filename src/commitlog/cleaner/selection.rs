//! Selects and groups the segments to clean (`LogCleanerManager`).

use std::ops::Range;

use base::{Now, Offset};

use super::CleanerContext;
use crate::config::LogConfig;
use crate::index::{OFFSET_ENTRY_BYTES, TIME_ENTRY_BYTES};
use crate::segment::Segment;
use crate::segments::Segments;
use crate::step::LogEffects;

/// The first dirty offset. A checkpoint outside the local log is ignored.
pub(super) fn dirty_from(segments: &Segments, checkpoint: Option<Offset>) -> Offset {
    let (start, end) = (segments.local_log_start_offset(), segments.end_offset());
    checkpoint.filter(|offset| (start..=end).contains(offset)).unwrap_or(start)
}

/// The index of the first segment that must not be cleaned. `dirty` ends at the last stable offset.
/// `None` while timestamps are being looked up.
pub(super) fn cleanable_end(
    now: Now,
    cx: &mut CleanerContext<'_>,
    dirty: Range<Offset>,
    uncleanable: Option<Offset>,
    out: &mut LogEffects,
) -> Option<usize> {
    let segments = &*cx.segments;
    let sealed_end = cx.sealer.sealed_end(segments);
    let uncleanable = uncleanable.filter(|base| *base >= segments[0].base);
    let limit = uncleanable.map_or(sealed_end, |base| base.min(sealed_end));
    let is_stable = |pair: &&[Segment]| pair[0].base < limit && pair[1].base <= dirty.end;
    let stable = segments.windows(2).take_while(is_stable).count();
    let lag_ms = cx.config.min_compaction_lag_ms;
    if lag_ms <= 0 {
        return Some(stable);
    }
    let first = segments.index_containing(dirty.start).min(stable);
    if !cx.searcher.load_timestamps(segments, first..stable, out) {
        return None;
    }
    let is_recent = |segment: &Segment| {
        let largest = segment.largest_timestamp.get().filter(|largest| *largest >= 0);
        largest.unwrap_or(segment.modified_ms) > cx.expiry.earliest_ms(now).saturating_sub(lag_ms)
    };
    Some(segments[first..stable].iter().position(is_recent).map_or(stable, |recent| first + recent))
}

/// When `max.compaction.lag.ms` ends for the oldest of the `dirty` segments whose age is known.
pub(super) fn deadline_ms(config: &LogConfig, dirty: &[Segment]) -> Option<i64> {
    if config.max_compaction_lag_ms == i64::MAX {
        return None;
    }
    let deadline = |it: &Segment| Some(deadline_of(config, it, it.first_timestamp.get()?));
    dirty.iter().filter_map(deadline).min()
}

/// When a segment is due for compaction. Its modification time stands in for a missing timestamp.
pub(super) fn deadline_of(config: &LogConfig, segment: &Segment, first_timestamp: i64) -> i64 {
    let written_ms = if first_timestamp > 0 { first_timestamp } else { segment.modified_ms };
    written_ms.saturating_add(config.max_compaction_lag_ms)
}

/// The index of the last segment of the first group in `candidates`. A group fits into one segment
/// even if all its records are retained.
pub(super) fn group_end(
    segments: &Segments,
    config: &LogConfig,
    candidates: Range<usize>,
) -> usize {
    let (mut bytes, mut offsets, mut times) = (0_u64, 0_u64, 0_u64);
    let first = candidates.start;
    let fits = |&at: &usize| {
        bytes += u64::from(segments[at].bytes);
        offsets += u64::from(segments[at].offset_entries) * OFFSET_ENTRY_BYTES as u64;
        times += u64::from(segments[at].time_entries) * TIME_ENTRY_BYTES as u64;
        bytes <= u64::from(config.segment_bytes)
            && offsets.max(times) <= u64::from(config.segment_index_bytes)
            && segments[at + 1].base.0 - 1 - segments[first].base.0 <= i64::from(i32::MAX)
    };
    // The first segment is always included: it may have been written under larger limits.
    first + candidates.take_while(fits).count().max(1) - 1
}
