//! Topics and partitions. Assignments cover the cluster; sizes, offsets and rates are this node's.

use std::cmp::Reverse;

use base::{CompactSort, Map, NodeId, PartitionIndex, contains_in_any_case};
use cluster_state::{Condition, Replication};
use metadata::{Partition, Topic, ids_of};
use serde_json::{Value, json};

use super::health::Judge;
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
    let judge = Judge::new(sample, None);
    list(TopicHealth::sorted(judge.as_ref(), filter), 0, |health| {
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
    under_min_isr: usize,
    under_replicated: usize,
}

impl<'a> TopicHealth<'a> {
    pub(super) fn of(judge: &Judge<'_>, topic: &'a Topic) -> Self {
        let replication = judge.replication(topic);
        let (mut offline, mut under_min_isr, mut under_replicated) = (0, 0, 0);
        for it in topic.partitions.values().map(|it| replication(it)) {
            offline += usize::from(it.condition() == Some(Condition::Offline));
            under_min_isr += usize::from(it.condition() == Some(Condition::UnderMinIsr));
            under_replicated += usize::from(it.is_under_replicated());
        }
        Self { topic, offline, under_min_isr, under_replicated }
    }

    /// The topics whose name contains `filter`, by rank and name.
    pub(super) fn sorted(judge: Option<&Judge<'a>>, filter: &str) -> Vec<Self> {
        let Some(judge) = judge else { return Vec::new() };
        let all = judge.image.topics().values().filter(|it| contains_in_any_case(&it.name, filter));
        let mut topics = Vec::from_iter(all.map(|it| Self::of(judge, it)));
        topics.compact_sort_by_key(|it| (it.rank(), &it.topic.name));
        topics
    }

    /// Sorts unhealthy topics first, and internal ones last.
    pub(super) fn rank(&self) -> [bool; 4] {
        [
            self.offline == 0,
            self.under_min_isr == 0,
            self.under_replicated == 0,
            self.topic.name.starts_with("__"),
        ]
    }

    pub(super) fn to_json(&self) -> Value {
        json!({
            "name": &*self.topic.name,
            "partitions": self.topic.partitions.len(),
            "replication_factor": self.topic.replication_factor(),
            "offline_partitions": self.offline,
            "under_min_isr_partitions": self.under_min_isr,
            "under_replicated_partitions": self.under_replicated,
        })
    }
}

fn partitions_by_health(topic: &Topic) -> Vec<(PartitionIndex, &Partition)> {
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

/// By the metadata alone, and whether or not it is also in a worse condition.
pub(super) fn is_under_replicated(it: &Partition) -> bool {
    let (replicas, adding, in_sync) = (it.replicas.len(), it.adding_replicas.len(), it.isr.len());
    let has_leader = !is_offline(it);
    Replication { has_leader, replicas, adding, in_sync, min_isr: 1 }.is_under_replicated()
}

fn is_offline(partition: &Partition) -> bool {
    partition.leader == NodeId::NONE
}
