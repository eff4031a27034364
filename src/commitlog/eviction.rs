//! Drops a follower's writes from the page cache, if memory is short and no fetch reads its log
//! (decision 0075).

use std::ops::Range;

use base::Offset;
use io_api::{Advice, FileEffect, Tunable};

use crate::segment::Segment;
use crate::segments::Segments;
use crate::step::LogEffects;

/// So much of the end stays cached, for the consumers that arrive after a leader change.
const KEPT_BYTES: Tunable = Tunable::new("cached end of a follower", 100, 4 << 20);
/// The unit of eviction. The kernel keeps a folio that a range covers only in part.
const STEP_BYTES: Tunable = Tunable::new("eviction step", 100, 2 << 20);

#[derive(Debug, Default)]
pub(crate) struct Eviction {
    /// The segment and file position below which everything is evicted or is to stay.
    next: (Offset, u32),
    pub(crate) is_memory_short: bool,
}

impl Eviction {
    /// The log was read, or appended to as a leader. What it has now stays cached.
    #[inline]
    pub(crate) fn keep_cached(&mut self, segments: &Segments) {
        self.next = (segments.active().base, segments.active().bytes);
    }

    /// A segment is on the disk up to a file position.
    pub(crate) fn on_written_back(
        &mut self,
        segments: &Segments,
        (segment, clean_to): (Offset, u32),
        out: &mut LogEffects,
    ) {
        if !self.is_memory_short {
            // Otherwise all logs would drop their whole segments at the start of a shortage.
            return self.keep_cached(segments);
        }
        let (_, start) = self.next.max((segment, 0));
        let (kept, step) = (KEPT_BYTES.get(segments.tuning()), STEP_BYTES.get(segments.tuning()));
        let end = clean_to.saturating_sub(kept) / step * step;
        if self.next.0 <= segment
            && start < end
            && let Some(index) = segments.index_of(segment)
        {
            // The end of the previous segment is no longer the end of the log.
            if let Some(previous) = index.checked_sub(1).map(|index| &segments[index])
                && self.next.0 <= previous.base
            {
                let start = self.next.max((previous.base, 0)).1;
                evict(segments, previous, start..previous.bytes, out);
            }
            evict(segments, &segments[index], start..end, out);
            self.next = (segment, end);
        }
    }
}

fn evict(segments: &Segments, segment: &Segment, range: Range<u32>, out: &mut LogEffects) {
    if !range.is_empty() {
        let (position, length) = (u64::from(range.start), range.len() as u64);
        let file = segments.log_of(segment);
        out.push(FileEffect::Advise { file, position, length, advice: Advice::DontNeed });
    }
}
