//! Removal of expired offsets, empty groups and the offsets of deleted topics.

use std::collections::BTreeMap;

use base::CollectMap;
use metadata::{Image, TopicChange};
use protocol::Str;

use crate::group::{Group, GroupState};
use crate::machine::{GroupCoordinator, GroupTurn};
use crate::offsets::{OffsetAndMetadata, TopicPartition};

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
    /// Removes expired offsets and groups.
    pub(crate) fn expire(&mut self, turn: &mut GroupTurn<'_>) {
        let typed = self.typed().into_iter().flat_map(|groups| groups.list());
        let typed = typed.filter(|(_, group)| group.has_offsets()).map(|(id, _)| id);
        let ids: Vec<Str> = self.groups.keys().chain(typed).cloned().collect();
        for id in ids {
            let (expired, all) = self.expired_of(&id, turn.now.wall_ms);
            for topic_partition in &expired {
                let is_removed = self.remove_offset(turn, &id, topic_partition);
                self.counters.offset_expirations += u64::from(is_removed);
            }
            if all && self.delete_one(turn, &id).is_ok() {
                tracing::info!(group = ?id, "deleted empty group with no offsets");
            }
        }
    }

    /// The expired offsets of a group, and whether they are all that it has.
    fn expired_of(&self, id: &Str, now_ms: i64) -> (Vec<TopicPartition>, bool) {
        let Some(offsets) = self.offsets.of(id) else {
            return (Vec::new(), self.offsets.pending_of(id).next().is_none());
        };
        // Only a classic group records when it became empty.
        let since = self.groups.get(id).map_or(UnusedSince::Commit, unused_since);
        let is_expired = |(topic_partition, committed): &(&TopicPartition, &OffsetAndMetadata)| {
            !self.is_subscribed(id, &topic_partition.0)
                && self.is_expired(committed, since, now_ms)
                && !self.offsets.is_unstable(id, topic_partition)
        };
        let expired: Vec<TopicPartition> = offsets
            .iter()
            .filter(is_expired)
            .map(|(topic_partition, _)| topic_partition.clone())
            .collect();
        let all = expired.len() == offsets.len() && self.offsets.pending_of(id).next().is_none();
        (expired, all)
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

    /// Removes the offsets of the topics that were deleted since `previous`.
    pub(crate) fn remove_deleted_topics(&mut self, turn: &mut GroupTurn<'_>, previous: &Image) {
        if self.offsets.is_empty() {
            return;
        }
        let changes = turn.metadata.topics_changed_since(previous);
        let deleted = changes.iter().filter_map(|change| match change {
            TopicChange::Removed(topic) => Some((&*topic.name, topic.id)),
            TopicChange::Added(_) | TopicChange::Changed { .. } => None,
        });
        let deleted: BTreeMap<&str, _> = deleted.collect_map();
        if deleted.is_empty() {
            return;
        }
        let stale = self.offsets.iter().filter(|(_, (topic, _), value)| {
            deleted.get(&**topic).is_some_and(|id| !value.is_of_other_topic(*id))
        });
        let stale: Vec<_> = stale
            .map(|(group, topic_partition, _)| (group.clone(), topic_partition.clone()))
            .collect();
        for (group, topic_partition) in stale {
            self.remove_offset(turn, &group, &topic_partition);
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
