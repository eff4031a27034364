//! Which offsets and groups have expired.

use coordinator::Turn;
use protocol::Str;

use super::OffsetManager;
use super::store::{OffsetAndMetadata, TopicPartition};
use super::sweep::select;
use crate::classic::group::{Group, GroupState};
use crate::manager::GroupManager;
use crate::turn::{GROUP_WORK, Machine};

/// Since when an offset of a group counts as unused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum UnusedSince {
    /// Since the group became empty, where that is known.
    Empty(Option<i64>),
    /// Since it was committed.
    Commit,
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
        // Only a classic group records when it became empty.
        let since = groups.classic().get(id).map_or(UnusedSince::Commit, unused_since);
        let now_ms = turn.now.wall_ms;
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
            UnusedSince::Commit => committed.commit_timestamp_ms,
        };
        match committed.expire_timestamp_ms {
            Some(at_ms) => now_ms >= at_ms,
            None => now_ms.saturating_sub(since_ms) >= self.retention_ms,
        }
    }
}

fn unused_since(group: &Group) -> UnusedSince {
    match group.state {
        // A simple consumer, which commits without joining.
        _ if group.protocol_type.is_none() => UnusedSince::Commit,
        GroupState::Empty => UnusedSince::Empty(group.state_since_ms),
        GroupState::Stable if group.uses_consumer_protocol() && group.subscribed.is_some() => {
            UnusedSince::Commit
        }
        _ => UnusedSince::Never,
    }
}
