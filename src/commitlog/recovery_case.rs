//! The conditions that recovery can find, named as in the log lines.
//! `docs/contributing/log_recovery.md` gives the action for each.

use std::fmt;

macro_rules! cases {
    ($($(#[$comment:meta])* $case:ident = $name:literal,)*) => {
        /// A condition that recovery has found. An intact, cleanly closed log has none.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Case { $($(#[$comment])* $case,)* }

        impl Case {
            /// Every case, in the order of the page.
            pub const ALL: &[Self] = &[$(Self::$case,)*];

            /// Its name on the page and in log lines.
            pub fn name(self) -> &'static str {
                match self { $(Self::$case => $name,)* }
            }
        }
    };
}

cases! {
    /// Temporary or deleted files of an earlier run.
    Leftover = "leftover",
    /// An index without the segment that it belongs to.
    IndexAlone = "index-alone",
    /// A compaction that had begun to put its files in place.
    CompactionInterrupted = "compaction-interrupted",
    /// Leader epochs that are not readable.
    EpochsUnreadable = "epochs-unreadable",
    /// Leader epochs at or above the end of the log.
    EpochsAboveEnd = "epochs-above-end",
    /// No `partition.metadata`.
    MetadataMissing = "metadata-missing",
    /// A segment checkpoint that is torn, or whose leader epochs must be restored.
    CheckpointUnusable = "checkpoint-unusable",
    /// A segment checkpoint that describes other files than those beside it.
    CheckpointMismatch = "checkpoint-mismatch",
    /// After a crash, a segment that may not be durable.
    Unflushed = "unflushed",
    /// A segment without its `.index` or `.timeindex`.
    IndexMissing = "index-missing",
    /// A `.txnindex` that is not readable.
    AbortedUnreadable = "txnindex-unreadable",
    /// After a clean shutdown, a last segment with an invalid end.
    EndUnreadable = "end-unreadable",
    /// A segment that ends within a batch.
    Torn = "torn",
    /// An invalid or out-of-order batch.
    Corrupt = "corrupt",
    /// A corrupt batch in a durable segment of a replicated log, which is kept for its repair.
    CorruptSealed = "corrupt-sealed",
    /// Batches that are missing between two segments.
    BatchesMissing = "batches-missing",
    /// A gap between two segments that no crash explains.
    Gap = "gap",
    /// After a clean shutdown, no producer snapshot. The log is not replayed.
    ProducersUnknown = "producers-unknown",
    /// A snapshot of the producers that is not readable.
    SnapshotUnreadable = "snapshot-unreadable",
    /// No snapshot of the producers at the end, or at a segment that is recovered.
    SnapshotMissing = "snapshot-missing",
    /// A snapshot of the producers that belongs to no segment and not to the end.
    SnapshotNeedless = "snapshot-needless",
    /// A log that ends before its start offset.
    EndsBeforeStart = "ends-before-start",
    /// After a clean shutdown, a log that starts above its log start offset.
    StartMissing = "start-missing",
    /// A log that ends below its recovery point.
    EndMissing = "end-missing",
    /// A directory without a segment.
    SegmentMissing = "segment-missing",
    /// After a crash, an end that may not be durable.
    EndUnflushed = "end-unflushed",
}

impl Case {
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
        Case::ALL.iter().copied().filter(move |case| self.contains(*case))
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
