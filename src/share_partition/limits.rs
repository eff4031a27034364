//! The settings that govern a share partition.

use base::{Duration, Offset};

use crate::spans::State;
use crate::stored::DeadLetterCause;

/// A group's settings. They may differ from call to call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// `share.record.lock.duration.ms`.
    pub lock_duration: Duration,
    /// `share.delivery.count.limit`.
    pub delivery_count: i16,
    /// `share.partition.max.record.locks`: how far above the start offset records are delivered.
    pub record_locks: u32,
    /// `share.renew.acknowledge.enable`.
    pub may_renew: bool,
    /// Whether the group has a dead-letter topic.
    pub has_dead_letter_topic: bool,
}

impl Limits {
    pub(crate) fn window_end(&self, start: Offset) -> Offset {
        Offset(start.0.saturating_add(self.record_locks.into()))
    }

    pub(crate) fn released(&self, count: i16) -> State {
        match count < self.delivery_count {
            true => State::Available,
            false => self.given_up(DeadLetterCause::DeliveryLimit),
        }
    }

    pub(crate) fn given_up(&self, cause: DeadLetterCause) -> State {
        if self.has_dead_letter_topic { State::Archiving(cause) } else { State::Archived }
    }
}
