//! Deliberate bugs that test the checkers, which must detect each of them.

use clap::ValueEnum;
use sim_driver::DriverBug;

/// A bug in the simulated driver, or a falsified request, response or setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum PlantedFault {
    /// A sync completes without effect.
    SkipSync,
    /// A write completes before it is performed.
    SendBeforeWrite,
    /// A message between shards is dropped.
    #[value(alias = "lose-mesh")]
    DropMeshMessage,
    /// A truncation has no effect.
    #[value(alias = "lose-cuts")]
    SkipTruncation,
    /// Records are acknowledged before their journal is synced.
    SkipJournalSync,
    /// Journal entries still apply after their segment was truncated or deleted.
    KeepJournalMarker,
    /// The object store confirms a copy without storing it.
    SkipUpload,
    /// The object store confirms a deletion without effect.
    SkipRemoteDeletion,
    /// The object store drops another object when it stores one.
    LoseObject,
    /// The log start offset returns to 0.
    #[value(alias = "start-goes-back")]
    LogStartRegresses,
    /// Metadata lists a deleted topic instead of its successor.
    #[value(alias = "topic-comes-back")]
    DeletedTopicListed,
    /// An incremental fetch omits a partition that has records.
    #[value(alias = "session-is-silent")]
    SessionOmitsPartition,
    /// OffsetFetch returns a stale commit.
    #[value(alias = "commit-goes-back")]
    StaleOffset,
    /// A partition is assigned to every member of a generation.
    AssignedTwice,
    /// Compaction removes the latest record of a key.
    #[value(alias = "newest-is-gone")]
    LatestRecordLost,
    /// Compaction removes tombstones before they expire.
    #[value(alias = "tombstone-is-gone")]
    TombstoneRemovedEarly,
    /// A tombstone is removed, and a record that it deleted reappears.
    #[value(alias = "old-comes-back")]
    DeletedRecordReappears,
    /// A Fetch response omits an aborted transaction.
    AbortIsOmitted,
    /// An acknowledged commit was executed as an abort.
    CommitIsAborted,
    /// The last stable offset never reaches the high watermark.
    TransactionHangs,
    /// A confirmed acknowledgement was executed as a release.
    AcknowledgementIsLost,
    /// An acquisition lock expires before its time.
    LockExpiresEarly,
    /// The balancer does not wait for the cluster to settle.
    BalancesDuringRestart,
    /// The balancer exceeds its limit on moves.
    TooManyMoves,
    /// A node may stop without a recorded permission, as after a plain check.
    StopReservesNoTurn,
    /// A replica is elected while the only complete one is absent, without a request for that.
    ElectsWithoutEvidence,
    /// The controller only reports a sick broker.
    NeverDemotes,
    /// Blocked probes take a healthy broker out of its ISRs if the controller acts.
    ProbesCostReplica,
}

impl PlantedFault {
    /// `None` for the faults that clients apply.
    pub(crate) fn driver_bug(self) -> Option<DriverBug> {
        match self {
            Self::SkipSync => Some(DriverBug::SkipSync),
            Self::SendBeforeWrite => Some(DriverBug::SendBeforeWrite),
            Self::DropMeshMessage => Some(DriverBug::DropMeshMessage),
            Self::SkipTruncation => Some(DriverBug::SkipTruncation),
            Self::SkipJournalSync => Some(DriverBug::SkipJournalSync),
            Self::KeepJournalMarker => Some(DriverBug::KeepJournalMarker),
            Self::SkipUpload => Some(DriverBug::SkipUpload),
            Self::SkipRemoteDeletion => Some(DriverBug::SkipRemoteDeletion),
            Self::LoseObject => Some(DriverBug::LoseObject),
            _ => None,
        }
    }
}
