//! Which offsets and groups have expired.

use coordinator::Turn;
use protocol::Str;

use super::OffsetManager;
use super::store::{OffsetAndMetadata, TopicPartition};
use super::sweep::select;
use crate::classic::group::{Group, GroupState};
use crate::consumer::group::ConsumerGroup;
use crate::manager::GroupManager;
use crate::turn::{GROUP_WORK, Machine};

/// Since when an offset of a group counts as unused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum UnusedSince {
    /// Since the group became empty, where that is known.
    Empty(Option<i64>),
    /// Since it was committed, or since this time if that is later.
    Commit(Option<i64>),
    /// It is in use.
    Never,
}

impl OffsetManager {
    /// Removes a group's expired offsets after a partition, until the slice ends, and then the
    /// group if it is empty. Returns the last partition visited, unless the group is done.
    pub(super) fn expire(
        &mut self,
        turn: &mut Turn<'_, impl Machine>,
        groups: &mut GroupManager,
        id: &Str,
        after: Option<&TopicPartition>,
    ) -> Option<TopicPartition> {
        turn.charge(GROUP_WORK);
        let since = unused_since(groups, id);
        let now_ms = turn.expiry.earliest_ms(turn.now);
        let (expired, last) = select(turn, self.offsets.of_after(id, after), |partition, value| {
            self.is_expired(value, since, now_ms)
                && !groups.is_subscribed(id, &partition.0)
                && !self.offsets.is_unstable(id, partition)
        });
        for topic_partition in &expired {
            let is_removed = self.remove_offset(turn, id, topic_partition);
            self.counters.offset_expirations += u64::from(is_removed);
        }
        // The id may have passed to a share group between two slices.
        let is_unused = self.offsets.any_of(id).is_none() && groups.shares().get(id).is_none();
        if is_unused && groups.delete(turn, id).is_ok() {
            tracing::info!(group = ?id, "deleted empty group with no offsets");
        }
        last
    }

    fn is_expired(&self, committed: &OffsetAndMetadata, since: UnusedSince, now_ms: i64) -> bool {
        let since_ms = match since {
            UnusedSince::Never => return false,
            UnusedSince::Empty(since_ms) => since_ms.unwrap_or(committed.commit_timestamp_ms),
            UnusedSince::Commit(since_ms) => {
                committed.commit_timestamp_ms.max(since_ms.unwrap_or(i64::MIN))
            }
        };
        match committed.expire_timestamp_ms {
            Some(at_ms) => now_ms >= at_ms,
            None => now_ms.saturating_sub(since_ms) >= self.retention_ms,
        }
    }
}

/// Kafka counts from the commit for all but classic groups, so a consumer or streams group loses
/// its old offsets as soon as its last member leaves.
fn unused_since(groups: &GroupManager, id: &str) -> UnusedSince {
    let is_resolving = |it: &ConsumerGroup| it.regexes().any(|regex| it.is_unresolved(regex));
    match groups.classic().get(id) {
        Some(group) => classic_unused_since(group),
        // Its topics are not known yet, as during the rebalance of a classic group.
        None if groups.consumers().get(id).is_some_and(is_resolving) => UnusedSince::Never,
        None => UnusedSince::Commit(groups.empty_since_ms(id)),
    }
}

fn classic_unused_since(group: &Group) -> UnusedSince {
    match group.state {
        // A simple consumer, which commits without joining. Its offsets are older than the group
        // only if a JoinGroup has converted an empty group of another type.
        _ if group.protocol_type.is_none() => UnusedSince::Commit(group.state_since_ms),
        GroupState::Empty => UnusedSince::Empty(group.state_since_ms),
        GroupState::Stable if group.uses_consumer_protocol() && group.subscribed.is_some() => {
            UnusedSince::Commit(None)
        }
        _ => UnusedSince::Never,
    }
}
