//! Topics and partitions. Assignments cover the cluster; sizes, offsets and rates are this node's.

use std::cmp::Reverse;

use base::{CompactSort, Map, NodeId, PartitionIndex};
use metadata::{Partition, Topic, ids_of};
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
    let count = |topic: &Topic, is: fn(&Partition) -> bool| {
        topic.partitions.values().filter(|partition| is(partition)).count()
    };
    let all = sample.node.image().into_iter().flat_map(|image| image.topics().values());
    let mut topics: Vec<(&Topic, usize, usize)> = all
        .filter(|topic| topic.name.contains(filter))
        .map(|topic| (&**topic, count(topic, is_offline), count(topic, is_under_replicated)))
        .collect();
    topics.compact_sort_by_key(|&(topic, offline, under_replicated)| {
        (offline == 0, under_replicated == 0, topic.name.starts_with("__"), &topic.name)
    });
    list(topics, 0, |(topic, offline, under_replicated)| {
        json!({
            "name": &*topic.name,
            "partitions": topic.partitions.len(),
            "replication_factor": topic.replication_factor(),
            "offline_partitions": offline,
            "under_replicated_partitions": under_replicated,
            "size_bytes": sizes.get(&*topic.name).unwrap_or(&0),
            "messages_in_per_second": rates(topic).map(|it| it.messages_in),
            "bytes_in_per_second": rates(topic).map(|it| it.bytes_in),
            "bytes_out_per_second": rates(topic).map(|it| it.bytes_out),
        })
    })
}

pub(super) fn partitions(sample: &Sample, name: &str) -> Option<Value> {
    let topic = sample.node.image()?.topic_by_name(name)?;
    let hosted = sample.node.partitions().filter(|replica| replica.name.topic == topic.name);
    let hosted: Map<PartitionIndex, _> = hosted.map(|it| (it.name.partition, it)).collect();
    let mut partitions: Vec<_> = topic.partitions.iter().collect();
    partitions.compact_sort_by_key(|(_, it)| Reverse((is_offline(it), is_under_replicated(it))));
    Some(list(partitions, 0, |(index, partition)| {
        let local = hosted.get(index);
        json!({
            "partition": index.0,
            "leader": (!is_offline(partition)).then_some(partition.leader.0),
            "leader_epoch": partition.leader_epoch.0,
            "replicas": ids_of(&partition.replicas),
            "isr": ids_of(&partition.isr),
            "start_offset": local.map(|it| it.start_offset.0),
            "high_watermark": local.map(|it| it.high_watermark.0),
            "size_bytes": local.map(|it| it.size_bytes),
        })
    }))
}

/// Replicas that a reassignment is still adding do not count.
pub(super) fn is_under_replicated(partition: &Partition) -> bool {
    partition.isr.len() + partition.adding_replicas.len() < partition.replicas.len()
}

fn is_offline(partition: &Partition) -> bool {
    partition.leader == NodeId::NONE
}
