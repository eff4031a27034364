//! The brokers and topics of the Metadata responses so far.

use std::sync::Arc;

use base::{CompactSort, SortedMap, SortedSet};
use protocol::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use protocol::{ErrorCode, MetadataResponse, Str};

use crate::error::{Result, check, fatal, omitted, unavailable};

/// A topic name and a partition index.
pub type Partition = (Str, i32);
/// A value for each of some partitions.
pub type ByPartition<T> = SortedMap<Partition, T>;

/// The cluster as the Metadata responses so far describe it.
#[derive(Clone, Debug, Default)]
pub struct Metadata {
    /// `None` before the first response.
    pub cluster_id: Option<Str>,
    /// The unfenced brokers.
    pub brokers: SortedMap<i32, MetadataResponseBroker>,
    /// Includes requested topics that have an error. Partitions are in index order.
    pub topics: SortedMap<Str, MetadataResponseTopic>,
    pub(super) controller: i32,
}

impl Metadata {
    pub(super) fn update(&mut self, response: MetadataResponse) {
        self.cluster_id = response.cluster_id;
        self.controller = response.controller_id;
        self.brokers = response.brokers.into_iter().map(|it| (it.node_id, it)).collect();
        for mut topic in response.topics {
            if !topic.partitions.is_sorted_by_key(|it| it.partition_index) {
                topic.partitions.compact_sort_by(|a, b| a.partition_index.cmp(&b.partition_index));
            }
            self.topics.insert(topic.name.clone().unwrap_or_default(), topic);
        }
    }

    /// A loaded topic, unless it has an error.
    pub fn topic(&self, name: &str) -> Result<&MetadataResponseTopic> {
        let topic = self.topics.get(name).ok_or_else(omitted)?;
        if topic.error_code == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION {
            return Err(fatal(format!("topic {name:?} does not exist")));
        }
        check(topic.error_code, &None).map_err(|it| it.context(format!("topic {name:?}")))?;
        Ok(topic)
    }

    /// A partition of a loaded topic.
    pub fn partition(&self, topic: &str, index: i32) -> Result<&MetadataResponsePartition> {
        let partitions = &self.topic(topic)?.partitions;
        partitions.get(index as usize).ok_or_else(|| {
            let plural = if partitions.len() == 1 { "" } else { "s" };
            let count = format!("{} partition{plural}", partitions.len());
            fatal(format!("topic {topic:?} has no partition {index}; it has {count}"))
        })
    }

    /// The id of its leader.
    pub fn leader(&self, topic: &str, index: i32) -> Result<i32> {
        match self.partition(topic, index)?.leader_id {
            ..0 => Err(unavailable("the partition has no leader")),
            leader => Ok(leader),
        }
    }

    /// The given partitions of a topic in index order, or all if `indexes` is empty.
    pub fn select(&self, topic: &str, indexes: &[i32]) -> Result<Vec<Partition>> {
        let (name, count) = (Str::from(topic), self.topic(topic)?.partitions.len() as i32);
        indexes.iter().try_for_each(|index| self.partition(topic, *index).map(drop))?;
        let indexes = SortedSet::from_iter(indexes.iter().copied());
        let selected = (0..count).filter(|index| indexes.is_empty() || indexes.contains(index));
        Ok(selected.map(|index| (name.clone(), index)).collect())
    }

    /// Every partition with its topic name, in order.
    pub fn partitions(&self) -> impl Iterator<Item = (&Str, &MetadataResponsePartition)> {
        self.topics.iter().flat_map(|(name, it)| it.partitions.iter().map(move |it| (name, it)))
    }
}

/// Groups adjacent partitions of the same topic, as requests do.
pub fn by_topic(partitions: &[Partition]) -> impl Iterator<Item = (Str, Vec<i32>)> {
    let topics = partitions.chunk_by(|a, b| a.0 == b.0);
    topics.map(|topic| (topic[0].0.clone(), topic.iter().map(|(_, index)| *index).collect()))
}

/// Converts a partition to the form of `cluster_state`.
pub fn partition_id((topic, index): &Partition) -> (Arc<str>, i32) {
    ((**topic).into(), *index)
}

/// `TOPIC-INDEX`.
pub fn label((topic, index): &Partition) -> String {
    format!("{topic}-{index}")
}
