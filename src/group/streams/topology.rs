//! The topology that the members of a streams group declare.

use base::{SortedMap, SortedSet};
use protocol::streams_group_heartbeat_request as request;
use protocol::streams_group_topology_value::{
    CopartitionGroup, Subtopology, TopicConfig, TopicInfo,
};
use protocol::{Str, StreamsGroupTopologyValue};

use crate::message::own;

/// The most subtopologies, topic names, topic configs and copartition entries, all together.
pub(crate) const ENTRIES_MAX: usize = 20_000;
/// Every task is compared by its subtopology's id.
const ID_BYTES_MAX: usize = 255;

/// The subtopologies of an application and the topics that connect them.
#[derive(Debug, PartialEq)]
pub(crate) struct Topology {
    pub(super) epoch: i32,
    pub(super) subtopologies: SortedMap<Str, Subtopology>,
    /// The subtopology that reads each source topic and repartition topic.
    readers: SortedMap<Str, Str>,
}

impl Topology {
    /// Checks what does not depend on the cluster's topics. The error is a message for the client.
    pub(super) fn from_request(topology: &request::Topology) -> Result<Self, String> {
        let entries: usize = topology.subtopologies.iter().map(count_entries).sum();
        if entries > ENTRIES_MAX {
            return Err(format!("the topology has {entries} entries; the limit is {ENTRIES_MAX}"));
        }
        if topology.epoch < 0 {
            return Err("the topology epoch is negative".into());
        }
        topology.subtopologies.iter().try_for_each(validate)?;
        let result = Self::new(topology.epoch, topology.subtopologies.iter().map(copy));
        if result.subtopologies.len() < topology.subtopologies.len() {
            return Err("two subtopologies have the same id".into());
        }
        Ok(result)
    }

    pub(super) fn new(epoch: i32, subtopologies: impl Iterator<Item = Subtopology>) -> Self {
        let subtopologies: SortedMap<Str, Subtopology> =
            subtopologies.map(|it| (it.subtopology_id.clone(), it)).collect::<SortedMap<_, _>>();
        let readers = subtopologies.iter().flat_map(|(id, subtopology)| {
            inputs(subtopology).map(move |topic| (topic.clone(), id.clone()))
        });
        Self { epoch, readers: readers.collect::<SortedMap<_, _>>(), subtopologies }
    }

    pub(super) fn to_record(&self) -> StreamsGroupTopologyValue {
        let subtopologies = self.subtopologies.values().cloned().collect();
        StreamsGroupTopologyValue { epoch: self.epoch, subtopologies, ..Default::default() }
    }

    /// The id of the subtopology that reads `topic`.
    pub(super) fn reader(&self, topic: &str) -> Option<&Str> {
        self.readers.get(topic)
    }

    /// The topics that must exist before tasks are assigned, in order.
    pub(super) fn required_topics(&self) -> Vec<Str> {
        let changelogs = self.subtopologies.values().flat_map(|it| &it.state_changelog_topics);
        let names: SortedSet<&Str> =
            self.readers.keys().chain(changelogs.map(|it| &it.name)).collect();
        names.into_iter().cloned().collect()
    }
}

/// The topics that a subtopology reads.
pub(super) fn inputs(subtopology: &Subtopology) -> impl Iterator<Item = &Str> {
    let repartitioned = subtopology.repartition_source_topics.iter().map(|it| &it.name);
    subtopology.source_topics.iter().chain(repartitioned)
}

fn internal_topics(it: &request::Subtopology) -> impl Iterator<Item = &request::TopicInfo> {
    it.state_changelog_topics.iter().chain(&it.repartition_source_topics)
}

fn count_entries(subtopology: &request::Subtopology) -> usize {
    let internal = internal_topics(subtopology).map(|it| 1 + it.topic_configs.len());
    let copartitioned = subtopology.copartition_groups.iter().map(|it| {
        1 + it.source_topics.len()
            + it.source_topic_regex.len()
            + it.repartition_source_topics.len()
    });
    let named = subtopology.source_topics.len() + subtopology.repartition_sink_topics.len();
    1 + named + internal.chain(copartitioned).sum::<usize>()
}

fn validate(subtopology: &request::Subtopology) -> Result<(), String> {
    let request::Subtopology { subtopology_id: id, source_topics, .. } = subtopology;
    if id.len() > ID_BYTES_MAX {
        return Err(format!("a subtopology id is longer than {ID_BYTES_MAX} bytes"));
    }
    let (changelogs, repartitioned) =
        (&subtopology.state_changelog_topics, &subtopology.repartition_source_topics);
    let are_below = |indexes: &[i16], length: usize| {
        indexes.iter().all(|index| usize::try_from(*index).is_ok_and(|it| it < length))
    };
    let has_valid_indexes = subtopology.copartition_groups.iter().all(|group| {
        are_below(&group.source_topics, source_topics.len())
            && are_below(&group.repartition_source_topics, repartitioned.len())
    });
    let repeats_config = internal_topics(subtopology).any(|topic| {
        let mut seen = SortedSet::new();
        !topic.topic_configs.iter().all(|it| seen.insert(&it.key))
    });
    let rules = [
        (source_topics.is_empty() && repartitioned.is_empty(), "reads no topic"),
        (changelogs.iter().any(|it| it.partitions != 0), "sets a changelog's partition count"),
        (repartitioned.iter().any(|it| it.partitions < 0), "has a negative partition count"),
        (!has_valid_indexes, "copartitions a topic that it does not read"),
        (repeats_config, "sets a topic config twice"),
    ];
    match rules.into_iter().find(|(is_broken, _)| *is_broken) {
        Some((_, fault)) => Err(format!("subtopology '{id}' {fault}")),
        None => Ok(()),
    }
}

/// Copies the strings, so that they do not keep the request's frame alive.
fn copy(subtopology: &request::Subtopology) -> Subtopology {
    let names = |names: &[Str]| names.iter().map(own).collect();
    let config = |it: &request::KeyValue| TopicConfig {
        key: own(&it.key),
        value: own(&it.value),
        ..Default::default()
    };
    let topic = |it: &request::TopicInfo| TopicInfo {
        name: own(&it.name),
        partitions: it.partitions,
        replication_factor: it.replication_factor,
        topic_configs: it.topic_configs.iter().map(config).collect(),
        ..Default::default()
    };
    let group = |it: &request::CopartitionGroup| CopartitionGroup {
        source_topics: it.source_topics.clone(),
        source_topic_regex: it.source_topic_regex.clone(),
        repartition_source_topics: it.repartition_source_topics.clone(),
        ..Default::default()
    };
    Subtopology {
        subtopology_id: own(&subtopology.subtopology_id),
        source_topics: names(&subtopology.source_topics),
        state_changelog_topics: subtopology.state_changelog_topics.iter().map(topic).collect(),
        repartition_sink_topics: names(&subtopology.repartition_sink_topics),
        repartition_source_topics: subtopology
            .repartition_source_topics
            .iter()
            .map(topic)
            .collect(),
        copartition_groups: subtopology.copartition_groups.iter().map(group).collect(),
        ..Default::default()
    }
}
