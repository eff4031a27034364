//! The states of a transactional id and their transitions.

use strum::{EnumString, FromRepr, IntoStaticStr};

/// A state, named as in Kafka's responses and numbered as in `TransactionLogValue`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, EnumString, FromRepr, IntoStaticStr)]
#[repr(i8)]
pub(crate) enum State {
    /// The producer is initialised and has not started a transaction.
    Empty = 0,
    /// A transaction is open.
    Ongoing = 1,
    /// The commit is decided and its markers are being written.
    PrepareCommit = 2,
    /// The abort is decided and its markers are being written.
    PrepareAbort = 3,
    /// Every partition has its COMMIT marker.
    CompleteCommit = 4,
    /// Every partition has its ABORT marker.
    CompleteAbort = 5,
    /// The id has expired. Stored as a tombstone.
    Dead = 6,
    /// The coordinator is aborting the open transaction. Never stored.
    PrepareEpochFence = 7,
}

impl State {
    /// The transition table. As in Kafka 4.4.0, a transaction without partitions can be aborted but
    /// not committed.
    pub(crate) fn can_become(self, next: Self) -> bool {
        use State::*;
        let successors: &[Self] = match self {
            Empty | CompleteCommit | CompleteAbort => &[Empty, Ongoing, PrepareAbort, Dead],
            Ongoing => &[Ongoing, PrepareCommit, PrepareAbort, PrepareEpochFence],
            PrepareEpochFence => &[PrepareAbort],
            PrepareCommit => &[CompleteCommit],
            PrepareAbort => &[CompleteAbort],
            Dead => &[],
        };
        successors.contains(&next)
    }

    /// Whether the outcome is decided and markers are outstanding.
    pub(crate) fn is_prepared(self) -> bool {
        matches!(self, Self::PrepareCommit | Self::PrepareAbort)
    }

    pub(crate) fn from_name(name: &str) -> Option<Self> {
        name.parse().ok()
    }

    /// The name in DescribeTransactions and ListTransactions.
    pub(crate) fn name(self) -> &'static str {
        self.into()
    }
}
