//! Topics and partitions. Assignments cover the cluster; sizes, offsets and rates are this node's.

use std::cmp::Reverse;

use base::{CompactSort, Map, NodeId, PartitionIndex};
use metadata::{Image, Partition, Topic, ids_of};
use serde_json::{Value, json};

use super::list;
use crate::{History, Sample};

pub(super) fn topics(sample: &Sample, history: &History, filter: &str) -> Value {
    let rates = history.topic_rates(sample);
    let rates =
        |topic: &Topic| Some(rates.as_ref()?.get(&*topic.name).copied().unwrap_or_default());
    let mut sizes = Map::<&str, u64>::default();
    for replica in sample.node.partitions() {
        *sizes.entry(&*replica.name.topic).or_default() += replica.size_bytes;
    }
    list(TopicHealth::sorted(sample.node.image(), filter), 0, |health| {
        let (mut value, rates) = (health.to_json(), rates(health.topic));
        value["size_bytes"] = json!(sizes.get(&*health.topic.name).unwrap_or(&0));
        value["messages_in_per_second"] = json!(rates.map(|it| it.messages_in));
        value["bytes_in_per_second"] = json!(rates.map(|it| it.bytes_in));
        value["bytes_out_per_second"] = json!(rates.map(|it| it.bytes_out));
        value
    })
}

pub(super) fn partitions(sample: &Sample, name: &str) -> Option<Value> {
    let topic = sample.node.image()?.topic_by_name(name)?;
    let hosted = sample.node.partitions().filter(|replica| replica.name.topic == topic.name);
    let hosted: Map<PartitionIndex, _> = hosted.map(|it| (it.name.partition, it)).collect();
    Some(list(partitions_by_health(topic), 0, |(index, partition)| {
        let (mut value, local) = (assignment(index, partition), hosted.get(&index));
        value["start_offset"] = json!(local.map(|it| it.start_offset.0));
        value["high_watermark"] = json!(local.map(|it| it.high_watermark.0));
        value["size_bytes"] = json!(local.map(|it| it.size_bytes));
        value
    }))
}

/// A topic with the counts of its unhealthy partitions.
pub(super) struct TopicHealth<'a> {
    pub(super) topic: &'a Topic,
    offline: usize,
    under_replicated: usize,
}

impl<'a> TopicHealth<'a> {
    pub(super) fn of(topic: &'a Topic) -> Self {
        let count =
            |is: fn(&Partition) -> bool| topic.partitions.values().filter(|it| is(it)).count();
        Self { topic, offline: count(is_offline), under_replicated: count(is_under_replicated) }
    }

    /// The topics whose name contains `filter`, by rank and name.
    pub(super) fn sorted(image: Option<&'a Image>, filter: &str) -> Vec<Self> {
        let all = image.into_iter().flat_map(|image| image.topics().values());
        let mut topics: Vec<_> =
            all.filter(|it| it.name.contains(filter)).map(|it| Self::of(it)).collect();
        topics.compact_sort_by_key(|it| (it.rank(), &it.topic.name));
        topics
    }

    /// Sorts unhealthy topics first, and internal ones last.
    pub(super) fn rank(&self) -> [bool; 3] {
        [self.offline == 0, self.under_replicated == 0, self.topic.name.starts_with("__")]
    }

    pub(super) fn to_json(&self) -> Value {
        json!({
            "name": &*self.topic.name,
            "partitions": self.topic.partitions.len(),
            "replication_factor": self.topic.replication_factor(),
            "offline_partitions": self.offline,
            "under_replicated_partitions": self.under_replicated,
        })
    }
}

pub(super) fn partitions_by_health(topic: &Topic) -> Vec<(PartitionIndex, &Partition)> {
    let mut partitions: Vec<_> = topic.partitions.iter().map(|(id, it)| (*id, &**it)).collect();
    partitions.compact_sort_by_key(|(_, it)| Reverse((is_offline(it), is_under_replicated(it))));
    partitions
}

pub(super) fn assignment(index: PartitionIndex, partition: &Partition) -> Value {
    json!({
        "partition": index.0,
        "leader": (!is_offline(partition)).then_some(partition.leader.0),
        "leader_epoch": partition.leader_epoch.0,
        "replicas": ids_of(&partition.replicas),
        "isr": ids_of(&partition.isr),
    })
}

/// Replicas that a reassignment is still adding do not count.
pub(super) fn is_under_replicated(partition: &Partition) -> bool {
    partition.isr.len() + partition.adding_replicas.len() < partition.replicas.len()
}

fn is_offline(partition: &Partition) -> bool {
    partition.leader == NodeId::NONE
}
