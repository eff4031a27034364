//! Which offsets and groups have expired.

use protocol::Str;

use crate::group::{Group, GroupState};
use crate::machine::{GroupCoordinator, GroupTurn};
use crate::offsets::{OffsetAndMetadata, TopicPartition, behind};
use crate::sweep::select;
use crate::sweeper::GROUP_WORK;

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

impl GroupCoordinator {
    /// The next group whose offsets can expire.
    pub(crate) fn expirable_after(&self, id: Option<&Str>) -> Option<Str> {
        let typed = self.typed().into_iter().filter_map(|groups| groups.list(id).next());
        let typed = typed.filter(|(_, group)| group.has_offsets()).map(|(id, _)| id);
        let classic = self.groups.range::<Str, _>(behind(id)).next().map(|(id, _)| id);
        typed.chain(classic).min().cloned()
    }

    /// Removes a group's expired offsets after a partition, until the slice ends, and then the
    /// group if it is empty. Returns the last partition visited, unless the group is done.
    pub(crate) fn expire(
        &mut self,
        turn: &mut GroupTurn<'_>,
        id: &Str,
        after: Option<&TopicPartition>,
    ) -> Option<TopicPartition> {
        turn.charge(GROUP_WORK);
        // Only a classic group records when it became empty.
        let since = self.groups.get(id).map_or(UnusedSince::Commit, unused_since);
        let now_ms = turn.now.wall_ms;
        let (expired, last) = select(turn, self.offsets.of_after(id, after), |partition, value| {
            self.is_expired(value, since, now_ms)
                && !self.is_subscribed(id, &partition.0)
                && !self.offsets.is_unstable(id, partition)
        });
        for topic_partition in &expired {
            let is_removed = self.remove_offset(turn, id, topic_partition);
            self.counters.offset_expirations += u64::from(is_removed);
        }
        // The id may have passed to a share group between two slices.
        let is_unused = self.offsets.any_of(id).is_none() && self.shares.get(id).is_none();
        if is_unused && self.delete_one(turn, id).is_ok() {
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
            None => now_ms.saturating_sub(since_ms) >= self.config.offsets_retention_ms,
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
