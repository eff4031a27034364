//! The cases in which the storage checkers accept a broken rule, and how often each was applied.

use std::cell::Cell;
use std::fmt;

use clap::ValueEnum;

/// Why a rule does not hold for some records. Kafka breaks it in the same case.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Excuse {
    /// An acknowledged batch is lost in an unclean election that an operator asked for.
    UncleanElection,
    /// It is lost because the last leader returns without it, and no replica is known to have it.
    IncompleteLastLeader,
    /// A transaction hangs or has another outcome, because such an election lost its marker.
    LostMarker,
    /// Compaction removed a record in favour of one that such an election lost.
    LostSuccessor,
    /// The producer's partition of `__transaction_state` had such an election.
    LostTransactionState,
    /// A batch is stored again in a new producer epoch, after a leader that no longer cached it
    /// rejected its retry.
    UncachedBatch,
    /// A batch is stored again by a leader that built its producer state after the deletion of the
    /// first copy.
    DeletedBatch,
    /// A replica has a transaction's records, but compaction removed the marker before it was
    /// copied.
    MissedMarker,
    /// A replica keeps divergent records, because the leader has deleted their offsets.
    DivergentTail,
    /// It keeps them because compaction removed the first batches of the next leader epoch.
    LateEpoch,
    /// A log starts later, because a power loss took its unsynced first segment but not the next.
    LostFirstSegment,
    /// A replica's producer state lacks a batch that compaction removed before it was replayed.
    CompactedBatch,
    /// A listed aborted transaction begins too early, because compaction removed an earlier one.
    JoinedTransaction,
    /// More than 20 aborted transactions are listed for a compacted log, and some begin far away.
    DistantTransaction,
    /// An excused open transaction stops compaction or the copies to the store.
    OpenTransaction,
    /// An acknowledged batch is not on a disk, because it was deleted, compacted or tiered.
    RemovedBatch,
    /// A broker with a full or failed disk returns KAFKA_STORAGE_ERROR.
    FaultyDisk,
    /// A read of a tiered topic returns KAFKA_STORAGE_ERROR while the store is faulty.
    FaultyStore,
    /// An inspection is repeated later, because its replica is unreadable or being truncated.
    PostponedInspection,
    /// An inspection ends because its replica was reassigned or deleted.
    RemovedReplica,
    /// A power loss of all nodes and the damage to one have left no copy of an unsynced batch.
    NoCopyLeft,
    /// The only replica with a batch was absent from an unclean election, and has set it aside.
    SetAside,
    /// That replica had stopped gracefully, and its high watermark had not reached the batch.
    AboveHighWatermark,
    /// A follower has copied its leader's gap while the only replica with those batches was down.
    CopiedGap,
    /// The store loses an object whose copy was never recorded as finished.
    UnfinishedCopy,
    /// The store loses an object whose records are in other objects.
    ReplacedCopy,
}

const EXCUSES: usize = Excuse::ReplacedCopy as usize + 1;

/// How often each excuse was applied, and in how many runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ExcuseCounts {
    uses: [u64; EXCUSES],
    runs: [u64; EXCUSES],
}

impl ExcuseCounts {
    /// Adds the counts of another run.
    pub fn add(&mut self, other: &Self) {
        for index in 0..EXCUSES {
            self.uses[index] += other.uses[index];
            self.runs[index] += other.runs[index];
        }
    }

    /// How often an excuse was applied. Each read of the same records counts.
    pub fn uses(&self, excuse: Excuse) -> u64 {
        self.uses[excuse as usize]
    }
}

impl fmt::Display for ExcuseCounts {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{:<24}{:>8}{:>10}", "excuse", "seeds", "uses")?;
        Excuse::value_variants().iter().try_for_each(|&excuse| {
            let (name, runs) = (format!("{excuse:?}"), self.runs[excuse as usize]);
            write!(out, "\n{name:<24}{runs:>8}{:>10}", self.uses(excuse))
        })
    }
}

/// The counts of the current run.
#[derive(Debug, Default)]
pub(crate) struct Excuses([Cell<u64>; EXCUSES]);

impl Excuses {
    /// Counts the excuse if there is one. Call it only after the rule has failed.
    pub(crate) fn apply(&self, excuse: Option<Excuse>) -> bool {
        excuse.map(|excuse| self.0[excuse as usize].update(|uses| uses + 1)).is_some()
    }

    /// Like [`Self::apply`], for an excuse with a condition.
    pub(crate) fn apply_if(&self, excuse: Excuse, holds: bool) -> bool {
        self.apply(holds.then_some(excuse))
    }

    pub(crate) fn counts(&self) -> ExcuseCounts {
        let uses = self.0.each_ref().map(Cell::get);
        ExcuseCounts { uses, runs: uses.map(|uses| uses.min(1)) }
    }
}
