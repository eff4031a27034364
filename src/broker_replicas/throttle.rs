//! Replication throttles (KIP-73): how fast replicas outside the ISR catch up.
//!
//! A rate applies to the node, so its shards share it. Traffic of in-sync replicas is neither
//! delayed nor counted. Nor is that of a replica which only a demotion has taken out of the ISR.

use base::{Instant, Map, NodeId, Offset, SharedRate, SortedSet, TopicId};
use metadata::{Image, Partition, Resource, ResourceType, Topic};
use shard_messages::{PartitionKey, Published};

use crate::setup::Setup;

/// Which end of replication a throttle limits.
#[derive(Clone, Copy, Debug)]
pub enum Side {
    Leader,
    Follower,
}

impl Side {
    /// The broker's key for the rate, and the topic's key for the replicas.
    fn keys(self) -> (&'static str, &'static str) {
        match self {
            Self::Leader => {
                ("leader.replication.throttled.rate", "leader.replication.throttled.replicas")
            }
            Self::Follower => {
                ("follower.replication.throttled.rate", "follower.replication.throttled.replicas")
            }
        }
    }

    fn bytes_per_second(self, node: NodeId, image: &Image) -> Option<u64> {
        let value =
            |broker: &str| image.configs_of(ResourceType::Broker, broker)?.get(self.keys().0);
        value(&node.to_string()).or_else(|| value(""))?.trim().parse().ok()
    }

    /// Whether `node` has catch-up traffic of a partition on this side.
    fn has_traffic(self, node: NodeId, partition: &Partition) -> bool {
        let mut lagging = partition.replicas.iter().filter(|it| !partition.isr.contains(it));
        match self {
            Self::Leader => partition.leader == node && lagging.next().is_some(),
            Self::Follower => lagging.any(|replica| *replica == node),
        }
    }
}

/// A node's throttle, as it applies to one shard.
#[derive(Clone, Debug, Default)]
pub struct Quota {
    rate: SharedRate,
    bytes_per_second: Option<u64>,
    /// The shard's throttled partitions that have a replica to catch up.
    partitions: SortedSet<PartitionKey>,
    /// Their [displaced](Published::displaced) replicas.
    exempt: SortedSet<(PartitionKey, NodeId)>,
}

impl Quota {
    /// The quota of a shard according to the metadata. It has no partitions if no rate is set.
    pub fn of(side: Side, view: &Published, setup: &Setup) -> Self {
        let image = &*view.image;
        let rate = match side {
            Side::Leader => setup.shared.leader_throttle.clone(),
            Side::Follower => setup.shared.follower_throttle.clone(),
        };
        let bytes_per_second = side.bytes_per_second(setup.node, image);
        let mut quota = Self { rate, bytes_per_second, ..Self::default() };
        let configured = bytes_per_second.iter().flat_map(|_| image.all_configs().iter());
        let listed = configured.filter(|(_, configs)| configs.contains_key(side.keys().1));
        for topic in listed.filter_map(|(resource, _)| topic_of(image, resource)) {
            quota.add(side, topic, view, setup);
        }
        quota
    }

    /// Turns the quota of `old` into that of `new`, and returns whether it may differ. Every shard
    /// does this for every image, also in an idle cluster, so it visits only what has changed.
    pub fn update(
        &mut self,
        side: Side,
        old: Option<&Published>,
        new: &Published,
        setup: &Setup,
    ) -> bool {
        let Some(topics) = old.and_then(|old| self.outdated_topics(side, old, new, setup.node))
        else {
            *self = Self::of(side, new, setup);
            return true;
        };
        if topics.is_empty() {
            return false;
        }
        self.partitions.retain(|key| !topics.contains(&key.topic));
        self.exempt.retain(|(key, _)| !topics.contains(&key.topic));
        for topic in topics.iter().filter_map(|id| new.image.topic(*id)) {
            self.add(side, topic, new, setup);
        }
        true
    }

    /// Returns none if the change can affect every topic.
    fn outdated_topics(
        &self,
        side: Side,
        old: &Published,
        new: &Published,
        node: NodeId,
    ) -> Option<SortedSet<TopicId>> {
        let image = &*new.image;
        if side.bytes_per_second(node, image) != self.bytes_per_second
            || new.displaced != old.displaced
        {
            return None;
        }
        let mut topics = SortedSet::new();
        if self.bytes_per_second.is_some() {
            let changes = image.topics().changes_since(old.image.topics());
            topics.extend(changes.into_iter().map(|change| *change.key()));
            let configs = image.configs_changed_since(&old.image);
            topics.extend(configs.iter().filter_map(|it| Some(topic_of(image, it)?.id)));
            topics.extend(new.placement.topics_changed_since(&old.placement));
        }
        Some(topics)
    }

    fn add(&mut self, side: Side, topic: &Topic, view: &Published, setup: &Setup) {
        let Published { image, placement, displaced, .. } = view;
        let (configs, node) = (image.configs_of(ResourceType::Topic, &topic.name), setup.node);
        let Some(list) = configs.and_then(|it| it.get(side.keys().1)) else { return };
        let is_listed = listed_for(node, list);
        for (index, partition) in topic.partitions.iter().filter(|(it, _)| is_listed(it.0)) {
            let key = PartitionKey { topic: topic.id, partition: *index };
            if side.has_traffic(node, partition) && placement.owner(key) == Some(setup.shard) {
                let replicas = partition.replicas.iter().map(|id| (key, *id));
                self.exempt.extend(replicas.filter(|it| displaced.contains(it)));
                if matches!(side, Side::Leader) || !self.exempt.contains(&(key, node)) {
                    self.partitions.insert(key);
                }
            }
        }
    }
}

fn topic_of<'a>(image: &'a Image, resource: &Resource) -> Option<&'a Topic> {
    let name = (resource.resource_type == ResourceType::Topic).then_some(&resource.name)?;
    image.topic_by_name(name).map(|topic| &**topic)
}

/// Which partitions of `node` a list of throttled replicas names: `*`, or `partition:broker` pairs.
fn listed_for(node: NodeId, list: &str) -> impl Fn(i32) -> bool {
    let pairs = list.split(',').filter_map(|pair| pair.trim().split_once(':'));
    let own = pairs.filter(|(_, broker)| broker.parse() == Ok(node.0));
    let indexes: SortedSet<i32> = own.filter_map(|(index, _)| index.parse().ok()).collect();
    let is_wildcard = list.split(',').any(|entry| entry.trim() == "*");
    move |index| is_wildcard || indexes.contains(&index)
}

/// Applies a [`Quota`]. A read may overdraw the rate, because batches cannot be split; the next one
/// waits until the debt is paid.
#[derive(Debug, Default)]
pub(crate) struct Throttle {
    quota: Quota,
    /// The offset and size of the leader's last read for each follower.
    last_reads: Map<(PartitionKey, NodeId), (Offset, u32)>,
}

impl Throttle {
    /// Applies new metadata. A debt is paid at the new rate, or dropped if the rate was removed.
    pub(crate) fn set_quota(&mut self, now: Instant, quota: Quota) {
        if quota.bytes_per_second != self.quota.bytes_per_second {
            quota.rate.set_rate(now, quota.bytes_per_second.map(|rate| rate as f64));
        }
        self.last_reads.retain(|(key, _), _| quota.partitions.contains(key));
        self.quota = quota;
    }

    pub(crate) fn bytes_per_second(&self) -> Option<u64> {
        self.quota.bytes_per_second
    }

    /// Whether it limits the catch-up traffic of the partition.
    #[inline]
    pub(crate) fn applies_to(&self, key: PartitionKey) -> bool {
        self.quota.partitions.contains(&key)
    }

    fn limits(&self, replica: (PartitionKey, NodeId)) -> bool {
        self.applies_to(replica.0) && !self.quota.exempt.contains(&replica)
    }

    /// Counts catch-up traffic of the partition, if it is throttled.
    #[inline]
    pub(crate) fn record(&self, now: Instant, key: PartitionKey, bytes: usize) {
        if self.applies_to(key) && bytes > 0 {
            self.quota.rate.record(now, bytes);
        }
    }

    /// Whether the leader may read for a follower at `offset`. A previous read at the same offset
    /// is refunded: it was repeated, or did not fit into the response.
    pub(crate) fn admits_read(
        &mut self,
        now: Instant,
        replica: (PartitionKey, NodeId),
        offset: Offset,
    ) -> bool {
        if let Some((_, bytes)) = self.last_reads.remove(&replica).filter(|it| it.0 == offset) {
            self.quota.rate.refund(bytes as usize);
        }
        !self.limits(replica) || self.quota.rate.delay(now).is_zero()
    }

    /// Counts what the leader has read for a follower at `offset`.
    pub(crate) fn record_read(
        &mut self,
        now: Instant,
        replica: (PartitionKey, NodeId),
        offset: Offset,
        bytes: u32,
    ) {
        if self.limits(replica) && bytes > 0 {
            self.record(now, replica.0, bytes as usize);
            self.last_reads.insert(replica, (offset, bytes));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use base::{Duration, PartitionIndex, ShardId, Uuid};
    use protocol::{
        ConfigRecord, PartitionChangeRecord, PartitionRecord, RegisterBrokerRecord,
        RemoveTopicRecord, TopicRecord,
    };
    use shard_messages::{Placement, ShardMove};

    use super::*;
    use crate::fixture::Fixture;

    const KEY: PartitionKey = PartitionKey { topic: Uuid([1; 16]), partition: PartitionIndex(0) };

    fn at(millis: u64) -> Instant {
        Instant::ZERO + Duration::from_millis(millis)
    }

    fn throttle(rate: &SharedRate) -> Throttle {
        let (mut throttle, partitions) = (Throttle::default(), SortedSet::from([KEY]));
        let quota = Quota {
            exempt: SortedSet::new(),
            rate: rate.clone(),
            bytes_per_second: Some(1_000),
            partitions,
        };
        throttle.set_quota(at(0), quota);
        throttle
    }

    #[test]
    fn a_leader_overdraws_its_rate_by_one_read_however_many_shards_it_has() {
        let (rate, replica) = (SharedRate::default(), (KEY, NodeId(2)));
        let mut shards: Vec<_> = (0..63).map(|_| throttle(&rate)).collect();
        shards.retain_mut(|shard| {
            let is_admitted = shard.admits_read(at(0), replica, Offset(0));
            shard.record_read(at(0), replica, Offset(0), if is_admitted { 5_000 } else { 0 });
            !is_admitted
        });
        assert_eq!(shards.len(), 62);
        assert!(!shards[0].admits_read(at(3_999), replica, Offset(0)));
        assert!(shards[0].admits_read(at(4_000), replica, Offset(0)));
    }

    #[test]
    fn a_repeated_read_counts_once() {
        let (mut throttle, replica) = (throttle(&SharedRate::default()), (KEY, NodeId(2)));
        for _ in 0..3 {
            assert!(throttle.admits_read(at(0), replica, Offset(0)));
            throttle.record_read(at(0), replica, Offset(0), 2_000);
        }
        assert!(!throttle.admits_read(at(999), replica, Offset(1)));
        assert!(throttle.admits_read(at(1_000), replica, Offset(1)));
    }

    /// Broker 1 leads one partition for each `(follower, is_in_sync)`.
    fn image(side: Side, followers: &[(i32, bool)]) -> Image {
        let (mut image, topic_id) = (Image::default(), KEY.topic);
        let mut replay = |record| image.replay(&record).expect("it is valid");
        for broker_id in 1..=2 {
            replay(RegisterBrokerRecord { broker_id, ..Default::default() }.into());
        }
        replay(TopicRecord { name: "t".into(), topic_id, ..Default::default() }.into());
        for (partition_id, &(follower, is_in_sync)) in (0..).zip(followers) {
            let replicas = vec![1, follower];
            let isr = if is_in_sync { replicas.clone() } else { vec![1] };
            let record = PartitionRecord { topic_id, leader: 1, ..Default::default() };
            replay(PartitionRecord { partition_id, replicas, isr, ..record }.into());
        }
        let (rate, replicas) = side.keys();
        for (resource_type, resource, key, value) in [(4, "", rate, "600"), (2, "t", replicas, "*")]
        {
            let (resource_name, name, value) = (resource.into(), key.into(), Some(value.into()));
            let record = ConfigRecord { resource_type, resource_name, ..Default::default() };
            replay(ConfigRecord { name, value, ..record }.into());
        }
        image
    }

    #[test]
    fn a_shard_throttles_its_own_partitions_that_have_a_replica_to_catch_up() {
        let mut view = Published { placement: Placement::new(3), ..Fixture::new("").view };
        view.placement.place(KEY.topic, 4);
        let (in_sync, lagging) = ((2, true), (2, false));
        for (side, node) in [(Side::Leader, NodeId(1)), (Side::Follower, NodeId(2))] {
            let setup = Setup { node, shard: ShardId(0), ..Fixture::new("").setup };
            for (followers, count) in [([lagging, lagging, in_sync, in_sync], 1), ([lagging; 4], 2)]
            {
                view.image = image(side, &followers).into();
                let quota = Quota::of(side, &view, &setup);
                assert_eq!((quota.bytes_per_second, quota.partitions.len()), (Some(600), count));
            }
        }
    }

    fn replay(view: &mut Published, record: impl Into<metadata::Record>) {
        Arc::make_mut(&mut view.image).replay(&record.into()).expect("it is valid");
    }

    fn configure(view: &mut Published, kind: i8, resource: &str, key: &str, value: Option<&str>) {
        let text = |it: &str| it.to_owned().into();
        let (resource_name, name, value) = (text(resource), text(key), value.map(text));
        let record = ConfigRecord { resource_type: kind, resource_name, ..Default::default() };
        replay(view, ConfigRecord { name, value, ..record });
    }

    #[test]
    fn an_update_visits_only_the_changed_topics_and_equals_a_full_pass() {
        let (Fixture { setup, mut view, .. }, side) = (Fixture::new(""), Side::Leader);
        let (setup, (rate, list)) = (Setup { shard: ShardId(0), ..setup }, side.keys());
        (view.image, view.placement) = (image(side, &[(2, false)]).into(), Placement::new(2));
        for number in 2..=200 {
            let (name, topic_id) = (number.to_string().into(), Uuid([number; 16]));
            replay(&mut view, TopicRecord { name, topic_id, ..Default::default() });
            configure(&mut view, 2, &number.to_string(), list, Some("*"));
        }
        let mut quota = Quota::default();
        assert!(quota.update(side, None, &view, &setup));
        // Returns the visited topics, the throttled partitions and the exempt replicas.
        let mut step = |change: &dyn Fn(&mut Published)| {
            let old = view.clone();
            change(&mut view);
            let visits = quota.outdated_topics(side, &old, &view, setup.node).map(|it| it.len());
            assert_eq!(quota.update(side, Some(&old), &view, &setup), visits != Some(0));
            let full = Quota::of(side, &view, &setup);
            assert_eq!((&quota.partitions, &quota.exempt), (&full.partitions, &full.exempt));
            (visits, quota.partitions.len(), quota.exempt.len())
        };
        let topic_id = KEY.topic;
        let change = PartitionChangeRecord { topic_id, partition_id: 0, ..Default::default() };
        let isr = |isr| PartitionChangeRecord { isr: Some(isr), ..change.clone() };
        let to = |shard| ShardMove { key: KEY, source: ShardId(1 - shard), target: ShardId(shard) };
        let demote =
            |it: &mut Published| _ = Arc::make_mut(&mut it.displaced).insert((KEY, NodeId(2)));
        assert_eq!(step(&|it| it.placement.place(topic_id, 1)), (Some(1), 1, 0));
        assert_eq!(step(&|it| replay(it, protocol::NoOpRecord::default())), (Some(0), 1, 0));
        assert_eq!(step(&|it| configure(it, 2, "7", list, None)), (Some(1), 1, 0));
        assert_eq!(step(&|it| configure(it, 2, "t", list, None)), (Some(1), 0, 0));
        assert_eq!(step(&|it| configure(it, 2, "t", list, Some("0:1"))), (Some(1), 1, 0));
        assert_eq!(step(&demote), (None, 1, 1));
        assert_eq!(step(&|it| it.placement.move_partition(to(1))), (Some(1), 0, 0));
        assert_eq!(step(&|it| it.placement.move_partition(to(0))), (Some(1), 1, 1));
        assert_eq!(step(&|it| replay(it, isr(vec![1, 2]))), (Some(1), 0, 0));
        assert_eq!(step(&|it| configure(it, 4, "", rate, None)), (None, 0, 0));
        assert_eq!(step(&|it| replay(it, isr(vec![1]))), (Some(0), 0, 0));
        assert_eq!(step(&|it| configure(it, 4, "1", rate, Some("5"))), (None, 1, 1));
        let removal = || RemoveTopicRecord { topic_id, ..Default::default() };
        assert_eq!(step(&|it| replay(it, removal())), (Some(1), 0, 0));
    }
}
