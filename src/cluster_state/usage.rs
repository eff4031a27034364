//! Which topics fill the disks, and which are unused.

use std::sync::Arc;

use base::{Duration, SortedMap, SortedSet};

use crate::snapshot::Snapshot;

/// The replicas of one topic on one broker.
#[derive(Clone, Copy, Debug, Default)]
pub struct StoredTopic {
    /// The size of their logs, with future replicas.
    pub size_bytes: u64,
    /// None on Kafka, and on releases before 0.5.0.
    pub last_use: Option<LastUse>,
}

/// When clients last used a topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LastUse {
    /// None if no write is known. A write is known for as long as its record is stored.
    pub since_write_ms: Option<u64>,
    /// None if no client has fetched from it within `watched_ms`.
    pub since_read_ms: Option<u64>,
    /// The time since the latest start of a broker, which forgets its readers.
    pub watched_ms: u64,
}

/// A topic's use of the cluster, and the clients' use of the topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TopicUsage {
    /// The size of all reported replicas. None if there are none.
    pub disk_bytes: Option<u64>,
    /// None unless the leaders of all partitions have reported it.
    pub last_use: Option<LastUse>,
    /// The groups that have offsets in it or an assignment.
    pub groups: usize,
    /// Whether it has a partition that is assigned to a member.
    pub is_assigned: bool,
    /// Whether the brokers use it themselves.
    pub is_internal: bool,
}

/// The groups of each topic, and whether one of them has assigned it.
pub(crate) type TopicGroups = SortedMap<Arc<str>, (usize, bool)>;

impl Snapshot {
    /// Must be called once the groups are complete, and before [`Self::usage`].
    pub fn index_groups(&mut self) {
        self.topic_groups.clear();
        for group in self.groups.values().map(|it| &it.state) {
            let assigned = group.members.iter().flat_map(|it| &it.assignment);
            let assigned = SortedSet::from_iter(assigned.map(|id| &id.0));
            for topic in SortedSet::from_iter(group.mentioned_partitions().map(|id| &id.0)) {
                let (groups, is_assigned) = self.topic_groups.entry(Arc::clone(topic)).or_default();
                (*groups, *is_assigned) = (*groups + 1, *is_assigned || assigned.contains(topic));
            }
        }
    }

    /// `leaders` has the leader of each partition. With `broker`, only its replicas count as size.
    pub fn usage(
        &self,
        topic: &Arc<str>,
        mut leaders: impl Iterator<Item = i32>,
        broker: Option<i32>,
    ) -> TopicUsage {
        let key = |broker| (Arc::clone(topic), broker);
        let stored = || self.stored.range(key(i32::MIN)..key(i32::MAX));
        let sizes = stored().filter(|((_, id), _)| broker.is_none_or(|only| only == *id));
        let has_reported = |id| self.stored.get(&key(id)).is_some_and(|it| it.last_use.is_some());
        let last_use = stored().filter_map(|(_, it)| it.last_use).reduce(LastUse::merge);
        let (groups, is_assigned) = self.topic_groups.get(topic).copied().unwrap_or_default();
        TopicUsage {
            disk_bytes: sizes.map(|(_, it)| it.size_bytes).reduce(u64::saturating_add),
            last_use: last_use.filter(|_| leaders.all(has_reported)),
            groups,
            is_assigned,
            is_internal: topic.starts_with("__"),
        }
    }
}

impl LastUse {
    /// Combines two reports about one topic.
    #[must_use]
    pub fn merge(self, other: Self) -> Self {
        let latest = |one: Option<u64>, other: Option<u64>| one.into_iter().chain(other).min();
        Self {
            since_write_ms: latest(self.since_write_ms, other.since_write_ms),
            since_read_ms: latest(self.since_read_ms, other.since_read_ms),
            watched_ms: self.watched_ms.min(other.watched_ms),
        }
    }

    fn since_any_ms(self) -> Option<u64> {
        self.since_write_ms.into_iter().chain(self.since_read_ms).min()
    }
}

impl TopicUsage {
    /// The time since its last known use, or else the time in which there has been none.
    pub fn idle_ms(&self) -> Option<u64> {
        let used = self.last_use.filter(|_| !self.is_internal)?;
        Some(if self.is_assigned { 0 } else { used.since_any_ms().unwrap_or(used.watched_ms) })
    }

    /// Whether no use within the period is known. Reads before [`LastUse::watched_ms`] are not.
    pub fn is_unused_for(&self, period: Duration) -> bool {
        let is_old = |ms| Duration::from_millis(ms) >= period;
        !self.is_internal
            && !self.is_assigned
            && self.last_use.is_some_and(|it| it.since_any_ms().is_none_or(is_old))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Coordinated, Group, Member};

    #[test]
    fn a_topic_is_unused_only_if_its_leaders_know_of_no_use() {
        let used = |since_write_ms, since_read_ms| {
            Some(LastUse { since_write_ms, since_read_ms, watched_ms: 5 })
        };
        let (never, old) = (used(None, None), used(Some(200), None));
        for (name, reports, is_assigned, expected) in [
            ("empty", [never, never], false, (Some(5), true)),
            ("old", [never, old], false, (Some(200), true)),
            ("written", [used(Some(99), None), old], false, (Some(99), false)),
            ("read-from-a-follower", [old, used(Some(200), Some(3))], false, (Some(3), false)),
            ("assigned", [old, old], true, (Some(0), false)),
            ("led-by-kafka", [None, old], false, (None, false)),
            ("followed-by-kafka", [old, None], false, (Some(200), true)),
            ("__internal", [old, old], false, (None, false)),
        ] {
            let (topic, mut snapshot) = (Arc::<str>::from(name), Snapshot::default());
            for (id, last_use) in (1..).zip(reports) {
                let stored = StoredTopic { size_bytes: id as u64, last_use };
                snapshot.stored.insert((Arc::clone(&topic), id), stored);
            }
            let member = Member { assignment: vec![(Arc::clone(&topic), 0)], ..Member::default() };
            let mut state = Group::default();
            state.members.extend(is_assigned.then_some(member));
            state.offsets.insert((Arc::clone(&topic), 1), Default::default());
            snapshot.groups.insert(String::new(), Coordinated { coordinator: 1, state });
            snapshot.index_groups();
            let usage = snapshot.usage(&topic, [1].into_iter(), None);
            let is_unused = usage.is_unused_for(Duration::from_millis(100));
            assert_eq!((usage.idle_ms(), is_unused), expected, "{name}");
            assert_eq!((usage.disk_bytes, usage.groups), (Some(3), 1));
            assert_eq!(snapshot.usage(&topic, [1].into_iter(), Some(2)).disk_bytes, Some(2));
        }
    }
}
