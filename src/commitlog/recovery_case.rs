//! The conditions that recovery can find, named as in the log lines.
//! `docs/contributing/log_recovery.md` gives the action for each.

use std::fmt;

use strum::{IntoStaticStr, VariantArray};

/// A condition that recovery has found, in the order of the page. An intact, cleanly closed log
/// has none.
#[derive(Clone, Copy, Debug, PartialEq, Eq, IntoStaticStr, VariantArray)]
#[strum(serialize_all = "kebab-case")]
pub enum Case {
    /// Temporary or deleted files of an earlier run.
    Leftover,
    /// An index without the segment that it belongs to.
    IndexAlone,
    /// A compaction that had begun to put its files in place.
    CompactionInterrupted,
    /// Leader epochs that are not readable.
    EpochsUnreadable,
    /// Leader epochs at or above the end of the log.
    EpochsAboveEnd,
    /// No `partition.metadata`.
    MetadataMissing,
    /// A segment checkpoint that is torn, or whose leader epochs must be restored.
    CheckpointUnusable,
    /// A segment checkpoint that describes other files than those beside it.
    CheckpointMismatch,
    /// After a crash, a segment that may not be durable.
    Unflushed,
    /// A segment without its `.index` or `.timeindex`.
    IndexMissing,
    /// A `.txnindex` that is not readable.
    #[strum(serialize = "txnindex-unreadable")]
    AbortedUnreadable,
    /// After a clean shutdown, a last segment with an invalid end.
    EndUnreadable,
    /// A segment that ends within a batch.
    Torn,
    /// An invalid or out-of-order batch.
    Corrupt,
    /// A corrupt batch in a durable segment of a replicated log, which is kept for its repair.
    CorruptSealed,
    /// Batches that are missing between two segments.
    BatchesMissing,
    /// A gap between two segments that no crash explains.
    Gap,
    /// After a clean shutdown, no producer snapshot. The log is not replayed.
    ProducersUnknown,
    /// A snapshot of the producers that is not readable.
    SnapshotUnreadable,
    /// No snapshot of the producers at the end, or at a segment that is recovered.
    SnapshotMissing,
    /// A snapshot of the producers that belongs to no segment and not to the end.
    SnapshotNeedless,
    /// A log that ends before its start offset.
    EndsBeforeStart,
    /// After a clean shutdown, a log that starts above its log start offset.
    StartMissing,
    /// A log that ends below its recovery point.
    EndMissing,
    /// A directory without a segment.
    SegmentMissing,
    /// After a crash, an end that may not be durable.
    EndUnflushed,
}

impl Case {
    /// Its name on the page and in log lines.
    pub fn name(self) -> &'static str {
        self.into()
    }

    /// Whether it is routine after a crash, or needs no operator's attention.
    pub(crate) fn is_quiet(self) -> bool {
        matches!(
            self,
            Self::Leftover
                | Self::CheckpointUnusable
                | Self::Unflushed
                | Self::ProducersUnknown
                | Self::SnapshotNeedless
                | Self::EndUnflushed
        )
    }
}

/// The cases that applied to one log.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct Cases(u32);

impl Cases {
    /// In the order of the page.
    pub fn iter(self) -> impl Iterator<Item = Case> {
        Case::VARIANTS.iter().copied().filter(move |case| self.contains(*case))
    }

    /// Whether this case applied.
    #[must_use]
    pub fn contains(self, case: Case) -> bool {
        self.0 & bit(case) != 0
    }

    pub(crate) fn insert(&mut self, case: Case) {
        self.0 |= bit(case);
    }
}

impl fmt::Debug for Cases {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.iter()).finish()
    }
}

fn bit(case: Case) -> u32 {
    1 << case as u32
}
