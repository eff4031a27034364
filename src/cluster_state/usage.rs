//! Which topics fill the disks, and which are unused.

use std::sync::Arc;

use base::{Duration, SortedMap, SortedSet};

use crate::model::Group;

/// The replicas of one topic on one broker.
#[derive(Clone, Copy, Debug, Default)]
pub struct StoredTopic {
    /// The size of their logs, with future replicas. None if it has only clients of the topic.
    pub size_bytes: Option<u64>,
    /// None on Kafka, and on releases before 0.5.0.
    pub last_use: Option<LastUse>,
}

/// When clients last used a topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LastUse {
    /// None if no write is known. A write is known for as long as its record is stored.
    pub since_write_ms: Option<u64>,
    /// None if no read is known.
    pub since_read_ms: Option<u64>,
    /// The time since a log without records was created or emptied.
    pub empty_ms: Option<u64>,
    /// The time since a start or a move opened a replica. Earlier use may be forgotten.
    pub watched_ms: Option<u64>,
}

/// A topic's use of the cluster, and the clients' use of the topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TopicUsage {
    /// The size of all reported replicas. None if there are none.
    pub disk_bytes: Option<u64>,
    /// None unless the brokers of all replicas have reported it. Any of them may have led.
    pub last_use: Option<LastUse>,
    /// The groups that have offsets in it or an assignment.
    pub groups: usize,
    /// Whether it has a partition that is assigned to a member.
    pub is_assigned: bool,
    /// Whether the brokers use it themselves.
    pub is_internal: bool,
}

/// What the brokers have reported about the use of all topics.
#[derive(Clone, Debug, Default)]
pub struct Usage {
    /// By topic and broker.
    pub stored: SortedMap<(Arc<str>, i32), StoredTopic>,
    /// The number of each topic's groups, and whether one of them has assigned it.
    topic_groups: SortedMap<Arc<str>, (usize, bool)>,
}

impl Usage {
    /// Counts groups for their topics.
    pub fn add_groups<'a>(&mut self, groups: impl Iterator<Item = &'a Group>) {
        for group in groups {
            let assigned = group.members.iter().flat_map(|it| &it.assignment);
            let assigned = SortedSet::from_iter(assigned.map(|id| &id.0));
            for topic in SortedSet::from_iter(group.mentioned_partitions().map(|id| &id.0)) {
                let (groups, is_assigned) = self.topic_groups.entry(Arc::clone(topic)).or_default();
                (*groups, *is_assigned) = (*groups + 1, *is_assigned || assigned.contains(topic));
            }
        }
    }

    /// `replicas` has the broker of each replica. With `broker`, only its replicas count as size.
    pub fn of(
        &self,
        topic: &Arc<str>,
        mut replicas: impl Iterator<Item = i32>,
        broker: Option<i32>,
    ) -> TopicUsage {
        let key = |broker| (Arc::clone(topic), broker);
        let stored = || self.stored.range(key(i32::MIN)..key(i32::MAX));
        let sizes = stored().filter(|((_, id), _)| broker.is_none_or(|only| only == *id));
        let has_reported = |id| self.stored.get(&key(id)).is_some_and(|it| it.last_use.is_some());
        let last_use = stored().filter_map(|(_, it)| it.last_use).reduce(LastUse::merge);
        let (groups, is_assigned) = self.topic_groups.get(topic).copied().unwrap_or_default();
        TopicUsage {
            disk_bytes: sizes.filter_map(|(_, it)| it.size_bytes).reduce(u64::saturating_add),
            last_use: last_use.filter(|_| replicas.all(has_reported)),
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
            empty_ms: latest(self.empty_ms, other.empty_ms),
            watched_ms: latest(self.watched_ms, other.watched_ms),
        }
    }
}

impl TopicUsage {
    /// The time since its last known use. Without a known write, its records are at least as old as
    /// its empty logs.
    pub fn idle_ms(&self) -> Option<u64> {
        let used = self.last_use.filter(|_| !self.is_internal)?;
        let times = [used.since_write_ms.or(used.empty_ms), used.since_read_ms];
        times.into_iter().flatten().chain(self.is_assigned.then_some(0)).min()
    }

    /// Whether no use within the period is known. See [`LastUse::watched_ms`].
    pub fn is_unused_for(&self, period: Duration) -> bool {
        self.idle_ms().is_some_and(|ms| Duration::from_millis(ms) >= period)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Member;

    #[test]
    fn a_topic_is_unused_only_if_all_its_brokers_know_of_no_use() {
        let used = |since_write_ms, since_read_ms| {
            Some(LastUse { since_write_ms, since_read_ms, empty_ms: Some(5), watched_ms: Some(5) })
        };
        let (never, old) = (used(None, None), used(Some(200), None));
        for (name, reports, is_assigned, expected) in [
            ("new", [never, never], false, (Some(5), false)),
            ("old", [never, old], false, (Some(200), true)),
            ("written", [used(Some(99), None), old], false, (Some(99), false)),
            ("read-from-a-follower", [old, used(Some(200), Some(3))], false, (Some(3), false)),
            ("assigned", [old, old], true, (Some(0), false)),
            ("partly-on-kafka", [old, None], false, (None, false)),
            ("__internal", [old, old], false, (None, false)),
        ] {
            let (topic, mut all) = (Arc::<str>::from(name), Usage::default());
            for (id, last_use) in (1..).zip(reports) {
                let stored = StoredTopic { size_bytes: Some(id as u64), last_use };
                all.stored.insert((Arc::clone(&topic), id), stored);
            }
            let member = Member { assignment: vec![(Arc::clone(&topic), 0)], ..Member::default() };
            let mut state = Group::default();
            state.members.extend(is_assigned.then_some(member));
            state.offsets.insert((Arc::clone(&topic), 1), Default::default());
            all.add_groups([&state].into_iter());
            let usage = all.of(&topic, [1, 2].into_iter(), None);
            let is_unused = usage.is_unused_for(Duration::from_millis(100));
            assert_eq!((usage.idle_ms(), is_unused), expected, "{name}");
            assert_eq!((usage.disk_bytes, usage.groups), (Some(3), 1));
            assert_eq!(all.of(&topic, [1].into_iter(), Some(2)).disk_bytes, Some(2));
        }
    }
}
