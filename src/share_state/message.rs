//! The requests of the share coordinator and their responses.

use std::fmt;

use base::{LeaderEpoch, Offset, PartitionIndex, TopicId};
use protocol::{ErrorCode, Str, static_str};
use smart_default::SmartDefault;

use crate::batches::StateBatch;

/// A share partition: one group's view of one partition.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ShareKey {
    /// The topic.
    pub topic: TopicId,
    /// The partition.
    pub partition: PartitionIndex,
    /// The group id.
    pub group: Str,
}

impl ShareKey {
    /// Parses a key of FindCoordinator. The group id may contain colons.
    pub fn parse(text: &str) -> Option<Self> {
        let mut fields = text.trim_end_matches(':').rsplitn(3, ':');
        let partition = PartitionIndex(fields.next()?.parse().ok()?);
        let topic = fields.next()?.parse().ok()?;
        let group = fields.next().filter(|group| group.chars().any(|it| it > ' '))?;
        Some(Self { topic, partition, group: group.into() })
    }
}

/// The key of FindCoordinator, whose hash selects the partition of `__share_group_state`.
impl fmt::Display for ShareKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}:{}:{}", self.group, self.topic, self.partition)
    }
}

/// An operation on one share partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    /// The share partition.
    pub key: ShareKey,
    /// What to do.
    pub operation: Operation,
}

/// One for each of the five APIs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Creates the state, or replaces it with an empty one.
    Initialize {
        /// Fences writes and initializations with lower state epochs.
        state_epoch: i32,
        /// -1 leaves the choice to the partition's leader.
        start_offset: Offset,
    },
    /// Returns the state and fences earlier leaders.
    Read {
        /// The leader epoch of the partition.
        leader_epoch: LeaderEpoch,
    },
    /// Merges changes into the state.
    Write(Write),
    /// Removes the state.
    Delete,
    /// Returns the state without its batches.
    Summary,
}

/// The changes that the leader of a share partition persists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Write {
    /// The state epoch that the leader has read.
    pub state_epoch: i32,
    /// The leader epoch of the partition.
    pub leader_epoch: LeaderEpoch,
    /// The leader's start offset. The stored one never decreases.
    pub start_offset: Offset,
    /// How many records from the start offset on are acknowledged or archived; -1 if unknown.
    pub delivery_complete_count: i32,
    /// The ranges that changed.
    pub batches: Vec<StateBatch>,
}

impl Write {
    /// Takes over the changes of a later write, so that this one has the effect of both. Returns
    /// false, and changes nothing, if their epochs differ.
    pub fn absorb(&mut self, later: &mut Self) -> bool {
        if (self.state_epoch, self.leader_epoch) != (later.state_epoch, later.leader_epoch) {
            return false;
        }
        (self.start_offset, self.delivery_complete_count) = self.progress().max(later.progress());
        self.batches.append(&mut later.batches);
        true
    }

    /// Writes of at most `batches_max` batches each, which together have the effect of this one.
    /// Only the last has the count, which includes the changes of all.
    pub fn split(&self, batches_max: usize) -> Vec<Self> {
        let part = |batches: &[StateBatch]| Self {
            delivery_complete_count: -1,
            batches: batches.to_vec(),
            ..*self
        };
        let mut parts: Vec<Self> = self.batches.chunks(batches_max).map(part).collect();
        if let Some(last) = parts.last_mut() {
            last.delivery_complete_count = self.delivery_complete_count;
        }
        parts
    }

    /// A count is relative to its start offset, so the two advance as a pair.
    pub(crate) fn progress(&self) -> (Offset, i32) {
        (self.start_offset, self.delivery_complete_count)
    }
}

/// The result of a [`Request`].
pub type Response = Result<State, Failure>;

/// The state of a share partition. The default is that of an uninitialized one, and is what
/// operations other than reads return.
#[derive(Clone, Debug, PartialEq, Eq, SmartDefault)]
pub struct State {
    /// The epoch of the last initialization.
    pub state_epoch: i32,
    /// The epoch of the last leader that read the state. Only summaries report it.
    pub leader_epoch: LeaderEpoch,
    /// The first offset that may still be delivered; -1 if not yet chosen.
    #[default(Offset(-1))]
    pub start_offset: Offset,
    /// See [`Write::delivery_complete_count`]. Only summaries report it.
    #[default(-1)]
    pub delivery_complete_count: i32,
    /// Sorted and disjoint ranges from the start offset on. Only reads report them.
    pub batches: Vec<StateBatch>,
}

impl State {
    /// The high watermark at which the lag would be zero, if it is known.
    pub fn progress(&self) -> Option<Offset> {
        let (start, complete) = (self.start_offset.0, self.delivery_complete_count);
        (start >= 0 && complete >= 0).then(|| Offset(start.saturating_add(complete.into())))
    }
}

/// An error response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// Never NONE.
    pub code: ErrorCode,
    /// The error message.
    pub message: Str,
}

impl Failure {
    pub(crate) fn invalid(message: &'static str) -> Self {
        Self { code: ErrorCode::INVALID_REQUEST, message: static_str(message) }
    }
}

impl From<ErrorCode> for Failure {
    fn from(code: ErrorCode) -> Self {
        Self { code, message: static_str(code.message()) }
    }
}
