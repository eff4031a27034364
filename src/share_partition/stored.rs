//! What a share partition writes to the share coordinator and to a dead-letter topic.

use base::Offset;

/// The states that are written. An acquisition is not: a new leader knows no locks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoredState {
    /// To be delivered.
    Available = 0,
    /// Accepted by a consumer.
    Acknowledged = 2,
    /// On its way to the dead-letter topic (KIP-1191).
    Archiving = 3,
    /// Given up.
    Archived = 4,
}

impl StoredState {
    /// The `DeliveryState` of the share coordinator's APIs.
    pub fn code(self) -> i8 {
        self as i8
    }

    /// An unknown state is available, because a repeated delivery is better than none.
    pub fn of_code(code: i8) -> Self {
        let others = [Self::Acknowledged, Self::Archiving, Self::Archived];
        others.into_iter().find(|state| state.code() == code).unwrap_or(Self::Available)
    }
}

/// Consecutive records with one state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StateBatch {
    /// The first offset.
    pub first: Offset,
    /// The last offset, inclusive.
    pub last: Offset,
    /// Their state.
    pub state: StoredState,
    /// How often they were delivered.
    pub delivery_count: i16,
}

/// Numbers the writes of one share partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct WriteId(pub(crate) u64);

/// The changes since the previous write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateWrite {
    /// The start offset without these changes, so that it never decreases after a failed write.
    pub start_offset: Offset,
    /// Acknowledged and archived records from the start offset on, with these changes.
    pub delivery_complete_count: i32,
    /// In offset order.
    pub batches: Vec<StateBatch>,
}

/// Why records go to the dead-letter topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeadLetterCause {
    /// A consumer has rejected them.
    Rejected,
    /// They have reached the delivery count limit.
    DeliveryLimit,
}

/// Records whose [`StoredState::Archiving`] is durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeadLetter {
    /// The first offset.
    pub first: Offset,
    /// The last offset, inclusive.
    pub last: Offset,
    /// How often they were delivered.
    pub delivery_count: i16,
    /// Why they were given up.
    pub cause: DeadLetterCause,
}
