//! The known and suspected damage of a log's segments (decision 0083).
//!
//! None of it is stored. Damage stays on the disk until it is repaired, so it is found again.

use base::{Offset, SortedMap, SortedSet};

use crate::segments::Segments;

/// Every key is the base offset of a segment.
#[derive(Debug, Default)]
pub(crate) struct Integrity {
    pub(crate) damaged: SortedMap<Offset, Damage>,
    /// Something has failed to read these.
    pub(crate) suspects: SortedSet<Offset>,
    /// An operator has asked for a check of these.
    pub(crate) requested: SortedSet<Offset>,
    /// These were found at startup, and are not yet known to reach the next segment.
    pub(crate) unchecked_ends: SortedSet<Offset>,
    /// The log starts below its first segment, and no remote storage is known to explain that.
    pub(crate) is_start_in_doubt: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Damage {
    pub(crate) kind: DamageKind,
    /// The segment is intact below this offset.
    pub(crate) from: Offset,
    /// Whether no replica can repair it. Corruption then no longer delays compaction and uploads.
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
}

impl Integrity {
    pub(crate) fn has_checks(&self) -> bool {
        !(self.suspects.is_empty() && self.requested.is_empty() && self.unchecked_ends.is_empty())
    }

    /// The segments that a reader must not skip.
    pub(crate) fn missing(&self) -> impl Iterator<Item = Offset> {
        self.damaged.iter().filter(|it| it.1.kind != DamageKind::Corrupt).map(|it| *it.0)
    }

    /// Forgets the segments that have left the log, and damage that was truncated.
    pub(crate) fn retain(&mut self, segments: &Segments) {
        let exists = |base: &Offset| segments.index_of(*base).is_some();
        self.damaged.retain(|base, it| exists(base) && it.from < segments.end_offset());
        self.suspects.retain(exists);
        self.requested.retain(exists);
        self.unchecked_ends.retain(|base| exists(base) && *base < segments.active().base);
    }
}
