//! The reports of a node's shards, combined. This runs on the reader's thread.

use std::any::Any;
use std::cmp::Reverse;
use std::sync::Arc;

use base::{CompactSort, Map, NodeId, Offset, PartitionIndex, SortedMap};
use metadata::Image;

use crate::{
    ApiReport, BrokerState, CommittedOffset, DataReport, DiskWork, LogDirReport, PartitionReport,
    QuorumReport, ReplicaCounts, ServerReport, SlowRequest, TopicCounters,
};

/// The latest report of each shard that has published one.
#[derive(Clone, Debug, Default)]
pub struct NodeReport {
    /// The data shards. A node without the broker role has none.
    pub data: Vec<Arc<DataReport>>,
    /// The quorum shard.
    pub quorum: Option<Arc<QuorumReport>>,
}

impl NodeReport {
    /// Each log directory, with the work of all shards in it.
    pub fn log_dirs(&self) -> impl Iterator<Item = (&LogDirReport, DiskWork)> {
        let directories = self.data.iter().take(1).flat_map(|shard| &shard.log_dirs);
        directories.enumerate().map(|(index, directory)| {
            let mut sum = DiskWork::default();
            self.data.iter().filter_map(|shard| shard.disks.get(index)).for_each(|it| sum += *it);
            (directory, sum)
        })
    }

    /// Sorts the reports that the driver holds by their type.
    pub fn new(reports: impl IntoIterator<Item = Arc<dyn Any + Send + Sync>>) -> Self {
        let mut node = Self::default();
        for report in reports {
            match report.downcast::<DataReport>() {
                Ok(data) => node.data.push(data),
                Err(other) => node.quorum = other.downcast().ok().or(node.quorum),
            }
        }
        node
    }

    /// The committed metadata, once it is loaded.
    pub fn image(&self) -> Option<&Image> {
        self.quorum.as_ref()?.image.as_deref()
    }

    /// The broker runs if all of its shards do. None without data shards.
    pub fn broker_state(&self) -> Option<BrokerState> {
        let states = || self.data.iter().map(|shard| shard.state);
        states().max().filter(|state| *state > BrokerState::Running).or_else(|| states().min())
    }

    /// The servers of the data shards, then that of the controller listeners.
    pub fn servers(&self) -> impl Iterator<Item = &ServerReport> {
        let data = self.data.iter().map(|shard| &shard.server);
        data.chain(self.quorum.iter().map(|quorum| &quorum.server))
    }

    /// The requests of all listeners, ordered by the API's name.
    pub fn apis(&self) -> Vec<ApiReport> {
        let mut apis = SortedMap::new();
        for api in self.servers().flat_map(|server| &server.apis) {
            apis.entry(api.name).and_modify(|sum| merge(sum, api)).or_insert_with(|| api.clone());
        }
        apis.into_values().collect()
    }

    /// The slowest recent requests of all listeners, slowest first.
    pub fn slow_requests(&self) -> Vec<&SlowRequest> {
        let mut all: Vec<_> = self.servers().flat_map(|server| &server.slow_requests).collect();
        all.compact_sort_by_key(|request| Reverse(request.total));
        all
    }

    /// The traffic of each listed topic.
    pub fn topics(&self) -> SortedMap<&str, TopicCounters> {
        let mut topics = SortedMap::<&str, TopicCounters>::new();
        for topic in self.data.iter().flat_map(|shard| shard.topics.values()) {
            *topics.entry(&topic.name).or_default() += topic.counters;
        }
        topics
    }

    /// The traffic of all topics, listed or not. It never decreases.
    pub fn all_topics(&self) -> TopicCounters {
        let mut sum = TopicCounters::default();
        self.data.iter().for_each(|shard| sum += shard.all_topics);
        sum
    }

    /// The counts over all replicas of the node.
    pub fn replicas(&self) -> ReplicaCounts {
        let mut sum = ReplicaCounts::default();
        self.data.iter().for_each(|shard| sum += shard.replicas);
        sum
    }

    /// The listed replicas of all shards.
    pub fn partitions(&self) -> impl Iterator<Item = &PartitionReport> {
        self.data.iter().flat_map(|shard| &shard.partitions)
    }

    /// [`Self::lag`] for committed offsets.
    pub fn consumer_lag(&self, node: NodeId) -> impl Fn(&CommittedOffset) -> Option<u64> {
        let lag = self.lag(node);
        move |it: &CommittedOffset| lag(&it.topic, it.partition, it.offset)
    }

    /// A function that gives the records between an offset and its partition's high watermark.
    ///
    /// It returns none unless `node`, the reporting node, has an in-sync replica of the partition.
    /// Any other replica's high watermark could be arbitrarily old.
    pub fn lag(&self, node: NodeId) -> impl Fn(&str, PartitionIndex, Offset) -> Option<u64> {
        let is_in_sync = |replica: &&PartitionReport| {
            let topic = self.image().and_then(|image| image.topic_by_name(&replica.name.topic));
            let partition = topic.and_then(|topic| topic.partition(replica.name.partition));
            replica.is_leader || partition.is_some_and(|partition| partition.isr.contains(&node))
        };
        let mut ends = Map::<&str, Map<PartitionIndex, Offset>>::default();
        for PartitionReport { name, high_watermark, .. } in self.partitions().filter(is_in_sync) {
            ends.entry(&name.topic).or_default().insert(name.partition, *high_watermark);
        }
        move |topic: &str, partition, offset: Offset| {
            let end = ends.get(topic)?.get(&partition)?;
            // A negative offset means "no position".
            (offset.0 >= 0).then(|| (end.0 - offset.0).max(0).unsigned_abs())
        }
    }
}

fn merge(sum: &mut ApiReport, api: &ApiReport) {
    sum.requests += api.requests;
    for &(code, count) in &api.errors {
        match sum.errors.iter_mut().find(|(it, _)| *it == code) {
            Some((_, total)) => *total += count,
            None => sum.errors.push((code, count)),
        }
    }
    for (stage, latency) in &api.stages {
        match sum.stages.binary_search_by_key(stage, |(it, _)| *it) {
            Ok(index) => Arc::make_mut(&mut sum.stages[index].1).merge(latency),
            Err(index) => sum.stages.insert(index, (*stage, Arc::clone(latency))),
        }
    }
}

/// Kafka's `KafkaController` gauges.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClusterCounts {
    /// Registered brokers that are not fenced.
    pub active_brokers: u64,
    /// Those that are.
    pub fenced_brokers: u64,
    /// Topics.
    pub topics: u64,
    /// Partitions.
    pub partitions: u64,
    /// Partitions without a leader.
    pub offline_partitions: u64,
    /// Partitions that their preferred replica does not lead.
    pub preferred_replica_imbalance: u64,
}

impl ClusterCounts {
    /// Counts an image. It visits every partition.
    pub fn of(image: &Image) -> Self {
        let mut counts = Self::default();
        for broker in image.brokers().values() {
            counts.fenced_brokers += u64::from(broker.fenced);
            counts.active_brokers += u64::from(!broker.fenced);
        }
        for topic in image.topics().values() {
            counts.topics += 1;
            for partition in topic.partitions.values() {
                counts.partitions += 1;
                counts.offline_partitions += u64::from(partition.leader == NodeId::NONE);
                let is_preferred = partition.replicas.first() == Some(&partition.leader);
                counts.preferred_replica_imbalance += u64::from(!is_preferred);
            }
        }
        counts
    }
}
