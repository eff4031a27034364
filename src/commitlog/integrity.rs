//! The known and suspected damage of a log's segments (decision 0083).
//!
//! `damage_record` stores the part of it that the next start could not find again at once.

use std::ops::Range;

use base::{Offset, SortedMap, SortedSet};

use crate::damage_record::Finding;
use crate::segments::Segments;

/// Every key is the base offset of a segment, except in `traces` and `lost_starts`.
#[derive(Debug, Default)]
pub(crate) struct Integrity {
    pub(crate) damaged: SortedMap<Offset, Damage>,
    /// Something has failed to read these.
    pub(crate) suspects: SortedSet<Offset>,
    /// The `.log` of these may be gone even for the log's own reference, which can hold it open.
    pub(crate) maybe_gone: SortedSet<Offset>,
    /// An operator has asked for a check of these.
    pub(crate) requested: SortedSet<Offset>,
    /// A segment checkpoint has let recovery skip bytes of these.
    pub(crate) unverified: SortedSet<Offset>,
    /// These were found at startup, and are not yet known to reach the next segment.
    pub(crate) unchecked_ends: SortedSet<Offset>,
    /// A crash has taken the end of these, and the log has stayed as its partition's only replica.
    /// The metadata may have been stale, so they are checked if there is another after all.
    pub(crate) shortened: SortedSet<Offset>,
    /// The offsets at which a marker or an orphaned index shows that a segment once began. Each
    /// stays until the end of the segment before it has been checked.
    pub(crate) traces: SortedSet<Offset>,
    /// The log starts below its first segment, and no remote storage is known to explain that.
    pub(crate) is_start_in_doubt: bool,
    /// Remote storage lacks the records from here up to the first segment.
    pub(crate) uncopied_from: Option<Offset>,
    /// For several seconds, no replica has supplied any of the records that the log lacks.
    pub(crate) has_no_source: bool,
    /// The earlier log start offsets since which only records that no replica has were dropped.
    pub(crate) lost_starts: SortedSet<Offset>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Damage {
    pub(crate) kind: DamageKind,
    /// The segment is intact below this offset.
    pub(crate) from: Offset,
    /// Whether no replica can repair it. Corruption then no longer delays compaction and uploads,
    /// and a mere gap no longer delays readers.
    pub(crate) has_failed: bool,
    /// Whether the damage has prevented the check for a gap after the segment.
    pub(crate) is_end_unchecked: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DamageKind {
    /// A batch is invalid.
    Corrupt,
    /// A file has lost its name. The records may still be readable through a descriptor.
    Unlinked,
    /// The records are gone, and the segment has no file.
    Missing,
    /// There are no records between two segments, and nothing shows that there ever were. Kafka
    /// leaves such gaps in a topic that was once compacted. Readers wait, but it is not reported.
    Gap,
}

impl DamageKind {
    /// Whether the segment is a placeholder without records.
    pub(crate) fn is_absent(self) -> bool {
        matches!(self, Self::Missing | Self::Gap)
    }
}

impl Integrity {
    pub(crate) fn has_checks(&self) -> bool {
        !(self.suspects.is_empty()
            && self.maybe_gone.is_empty()
            && self.requested.is_empty()
            && self.unchecked_ends.is_empty()
            && self.unverified.is_empty())
    }

    /// The segments that have no file.
    pub(crate) fn fileless(&self) -> impl Iterator<Item = Offset> {
        self.damaged.iter().filter(|it| it.1.kind != DamageKind::Corrupt).map(|it| *it.0)
    }

    /// The segments that a reader must not skip.
    pub(crate) fn missing(&self) -> impl Iterator<Item = Offset> {
        let is_tolerated = |it: &Damage| it.kind == DamageKind::Gap && it.has_failed;
        self.fileless().filter(move |base| !self.damaged.get(base).is_some_and(is_tolerated))
    }

    /// Removes the traces among `offsets`, and returns whether there were any.
    pub(crate) fn take_traces(&mut self, offsets: Range<Offset>) -> bool {
        let before = self.traces.len();
        self.traces.retain(|it| !offsets.contains(it));
        self.traces.len() < before
    }

    /// What the next start must know. A crash leaves the same bytes unverified again, so only a log
    /// that `is_closing` has to store those.
    pub(crate) fn findings(&self, is_closing: bool) -> SortedSet<Finding> {
        let damage = self.damaged.values().filter_map(|it| match it.kind {
            DamageKind::Corrupt => Some(Finding::Corrupt(it.from)),
            DamageKind::Unlinked | DamageKind::Missing => Some(Finding::Missing(it.from)),
            DamageKind::Gap => None,
        });
        let traces = self.traces.iter().map(|it| Finding::Missing(*it));
        let unverified = self.unverified.iter().filter(|_| is_closing);
        damage.chain(traces).chain(unverified.map(|it| Finding::Unverified(*it))).collect()
    }

    /// Forgets the segments that have left the log, and damage that was truncated.
    pub(crate) fn retain(&mut self, segments: &Segments) {
        let exists = |base: &Offset| segments.index_of(*base).is_some();
        self.damaged.retain(|base, it| exists(base) && it.from < segments.end_offset());
        self.has_no_source &= !self.damaged.is_empty();
        self.suspects.retain(exists);
        self.maybe_gone.retain(exists);
        self.requested.retain(exists);
        self.unverified.retain(exists);
        self.unchecked_ends.retain(|base| exists(base) && *base < segments.active().base);
        self.traces.retain(|offset| {
            let base = segments[segments.index_containing(*offset)].base;
            let is_postponed = self.damaged.get(&base).is_some_and(|it| it.is_end_unchecked);
            base <= *offset && (is_postponed || self.unchecked_ends.contains(&base))
        });
    }
}
