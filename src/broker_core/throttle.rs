//! Replication throttles (KIP-73): how fast replicas outside the ISR catch up.
//!
//! A rate applies to the node, but shards share no counter. Every shard derives from the metadata
//! which shards have a throttled replica to catch up, and those divide the rate evenly. Traffic of
//! in-sync replicas is neither delayed nor counted.

use base::{Instant, Map, NodeId, Offset, ShardId, SortedSet, TokenBucket};
use intercom::{PartitionKey, Placement};
use metadata::{Image, Partition, Resource, ResourceType};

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

    /// The brokers with which `node` exchanges catch-up traffic of a partition on this side.
    fn peers(self, node: NodeId, partition: &Partition) -> impl Iterator<Item = NodeId> {
        let lagging = partition.replicas.iter().filter(|it| !partition.isr.contains(it));
        lagging.filter_map(move |replica| match self {
            Self::Leader => (partition.leader == node).then_some(*replica),
            Self::Follower => (*replica == node).then_some(partition.leader),
        })
    }
}

/// One shard's part of a node's throttle.
#[derive(Debug, Default)]
pub struct Quota {
    bytes_per_second: u64,
    /// The shard's throttled partitions that have a replica to catch up.
    partitions: SortedSet<PartitionKey>,
}

impl Quota {
    /// The quota of a shard according to the metadata. It has no partitions if no rate is set.
    pub fn of(
        side: Side,
        image: &Image,
        placement: &Placement,
        node: NodeId,
        shard: ShardId,
    ) -> Self {
        let (rate_key, replicas_key) = side.keys();
        let own = Resource::new(ResourceType::Broker, node.to_string());
        let rate = image.config(&own, rate_key);
        let rate = rate.or_else(|| image.config(&Resource::all_brokers(), rate_key));
        let Some(rate) = rate.and_then(|rate| rate.trim().parse::<u64>().ok()) else {
            return Self::default();
        };
        let is_alive = |peer| image.broker(peer).is_some_and(|broker| !broker.fenced);
        let (mut partitions, mut shards) = (SortedSet::new(), SortedSet::from([shard]));
        for topic in image.topics().values() {
            let list = image.config(&Resource::topic(&*topic.name), replicas_key);
            let Some(is_listed) = list.map(|list| listed_for(node, list)) else { continue };
            for (index, partition) in topic.partitions.iter().filter(|(it, _)| is_listed(it.0)) {
                let key = PartitionKey { topic: topic.id, partition: *index };
                let (owner, mut peers) = (placement.owner(key), side.peers(node, partition));
                if owner == Some(shard) {
                    partitions.extend(peers.next().map(|_| key));
                } else if peers.any(is_alive) {
                    shards.extend(owner);
                }
            }
        }
        Self { bytes_per_second: rate.div_ceil(shards.len() as u64), partitions }
    }
}

/// Which partitions of `node` a list of throttled replicas names: `*`, or `partition:broker` pairs.
fn listed_for(node: NodeId, list: &str) -> impl Fn(i32) -> bool {
    let pairs = list.split(',').filter_map(|pair| pair.trim().split_once(':'));
    let own = pairs.filter(|(_, broker)| broker.parse() == Ok(node.0));
    let indexes: SortedSet<i32> = own.filter_map(|(index, _)| index.parse().ok()).collect();
    let is_wildcard = list.split(',').any(|entry| entry.trim() == "*");
    move |index| is_wildcard || indexes.contains(&index)
}

/// A token bucket that saves up to one second of its rate. A read may overdraw it, because batches
/// cannot be split; the next one waits until the debt is paid.
#[derive(Debug, Default)]
pub(crate) struct Throttle {
    quota: Quota,
    bucket: TokenBucket,
    /// The offset and size of the leader's last read for each follower.
    last_reads: Map<(PartitionKey, NodeId), (Offset, u32)>,
}

impl Throttle {
    /// Applies new metadata. A debt is paid at the new rate, or dropped if the rate was removed.
    pub(crate) fn set_quota(&mut self, now: Instant, quota: Quota) {
        self.refill(now);
        if quota.partitions.is_empty() && quota.bytes_per_second == 0 {
            self.bucket.clear();
        }
        self.last_reads.retain(|(key, _), _| quota.partitions.contains(key));
        self.quota = quota;
    }

    /// The partitions that it limits.
    pub(crate) fn partitions(&self) -> impl Iterator<Item = PartitionKey> {
        self.quota.partitions.iter().copied()
    }

    /// Whether catch-up traffic of the partition has to wait.
    pub(crate) fn is_exceeded(&mut self, now: Instant, key: PartitionKey) -> bool {
        self.quota.partitions.contains(&key) && self.refill(now).is_overdrawn()
    }

    /// Counts catch-up traffic of the partition, if it is throttled.
    pub(crate) fn record(&mut self, now: Instant, key: PartitionKey, bytes: usize) {
        if self.quota.partitions.contains(&key) {
            self.refill(now).take(bytes);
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
            self.bucket.refund(bytes as usize);
        }
        !self.is_exceeded(now, replica.0)
    }

    /// Counts what the leader has read for a follower at `offset`.
    pub(crate) fn record_read(
        &mut self,
        now: Instant,
        replica: (PartitionKey, NodeId),
        offset: Offset,
        bytes: u32,
    ) {
        if self.quota.partitions.contains(&replica.0) {
            self.record(now, replica.0, bytes as usize);
            self.last_reads.insert(replica, (offset, bytes));
        }
    }

    fn refill(&mut self, now: Instant) -> &mut TokenBucket {
        self.bucket.refill(now, self.quota.bytes_per_second as f64, 1.0);
        &mut self.bucket
    }
}

#[cfg(test)]
mod tests {
    use base::{Duration, PartitionIndex, Uuid};
    use protocol::{ConfigRecord, PartitionRecord, RegisterBrokerRecord, TopicRecord};

    use super::*;

    const KEY: PartitionKey = PartitionKey { topic: Uuid([1; 16]), partition: PartitionIndex(0) };

    fn at(millis: u64) -> Instant {
        Instant::ZERO + Duration::from_millis(millis)
    }

    fn quota(bytes_per_second: u64) -> Quota {
        Quota { bytes_per_second, partitions: SortedSet::from([KEY]) }
    }

    #[test]
    fn savings_are_limited_and_a_debt_is_paid_at_the_current_rate() {
        let mut throttle = Throttle::default();
        throttle.set_quota(at(0), quota(10));
        throttle.record(at(60_000), KEY, 1_020);
        throttle.set_quota(at(61_000), quota(1_000));
        assert!(throttle.is_exceeded(at(61_999), KEY));
        assert!(!throttle.is_exceeded(at(62_000), KEY));
    }

    #[test]
    fn a_repeated_read_counts_once() {
        let (mut throttle, replica) = (Throttle::default(), (KEY, NodeId(2)));
        throttle.set_quota(at(0), quota(1_000));
        for _ in 0..3 {
            assert!(throttle.admits_read(at(0), replica, Offset(0)));
            throttle.record_read(at(0), replica, Offset(0), 1_000);
        }
        assert!(!throttle.admits_read(at(999), replica, Offset(1)));
        assert!(throttle.admits_read(at(1_000), replica, Offset(1)));
    }

    /// Broker 1 leads one partition for each `(follower, is_in_sync)`. Broker 3 is fenced.
    fn image(side: Side, followers: &[(i32, bool)]) -> Image {
        let (mut image, topic_id) = (Image::default(), KEY.topic);
        let mut replay = |record| image.replay(&record).expect("it is valid");
        for broker_id in 1..=3 {
            let fenced = broker_id == 3;
            replay(RegisterBrokerRecord { broker_id, fenced, ..Default::default() }.into());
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
    fn the_rate_is_divided_among_the_shards_with_a_replica_to_catch_up() {
        let mut placement = Placement::new(3);
        placement.place(KEY.topic, 4);
        let (in_sync, lagging, dead) = ((2, true), (2, false), (3, false));
        for (side, node) in [(Side::Leader, NodeId(1)), (Side::Follower, NodeId(2))] {
            for (followers, expected) in [
                ([lagging, in_sync, in_sync, lagging], (600, 2)),
                ([lagging, lagging, dead, in_sync], (300, 1)),
                ([lagging; 4], (200, 2)),
            ] {
                let quota = Quota::of(side, &image(side, &followers), &placement, node, ShardId(0));
                assert_eq!((quota.bytes_per_second, quota.partitions.len()), expected, "{side:?}");
            }
        }
    }
}
