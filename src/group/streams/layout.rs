//! Applies a topology to the cluster's topics: the partition counts of internal topics, the topics
//! to create, and the tasks.
//!
//! The counts equal Kafka's, because either broker has to accept the topics that the other created.

use std::sync::Arc;

use base::{CompactSort, SortedMap, SortedSet};
use metadata::Image;
use protocol::Str;
use protocol::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use protocol::streams_group_heartbeat_response::Status;
use protocol::streams_group_topology_value::{CopartitionGroup, Subtopology, TopicInfo};

use super::status::{StreamsStatus, abbreviate};
use super::topology::{Topology, inputs};
use crate::placement::java_hash;

/// The most active tasks in a group.
pub(crate) const TASKS_MAX: usize = 100_000;

/// The tasks of one subtopology.
#[derive(Debug, PartialEq)]
pub(crate) struct TaskSet {
    pub(crate) subtopology: Str,
    pub(crate) count: i32,
    /// Only tasks with a changelog have standby replicas.
    pub(crate) is_stateful: bool,
    /// The topics that the tasks read with their partition counts, the largest first.
    pub(crate) inputs: Vec<(Str, i32)>,
}

/// The result for one version of the topics.
#[derive(Debug, Default)]
pub(crate) struct Layout {
    /// Why the group is not ready.
    pub(super) status: Option<Status>,
    /// Sorted by subtopology. Empty unless the group is ready.
    pub(super) tasks: Arc<[TaskSet]>,
    pub(super) missing_topics: Option<Arc<[CreatableTopic]>>,
}

/// Why a topology has no tasks.
enum Obstacle {
    /// Changing the cluster's topics can remove it.
    Topics(StreamsStatus, String),
    Invalid(String),
}

/// The partition counts that are decided so far.
struct Counts<'a> {
    image: &'a Image,
    /// In the order in which Kafka visits them.
    subtopologies: Vec<&'a Subtopology>,
    /// Repartition topics with the count that the application demands, or zero.
    declared: SortedMap<&'a Str, i32>,
    decided: SortedMap<&'a Str, i32>,
}

impl Layout {
    /// The error says why the topology is invalid.
    pub(super) fn new(topology: &Topology, image: &Image) -> Result<Self, String> {
        Self::compute(topology, image).or_else(|obstacle| match obstacle {
            Obstacle::Topics(status, detail) => {
                Ok(Self { status: Some(status.with_detail(detail)), ..Self::default() })
            }
            Obstacle::Invalid(message) => Err(message),
        })
    }

    pub(super) fn is_ready(&self) -> bool {
        self.status.is_none()
    }

    pub(super) fn task_set(&self, subtopology: &str) -> Option<&TaskSet> {
        find_task_set(&self.tasks, subtopology).map(|index| &self.tasks[index])
    }

    fn compute(topology: &Topology, image: &Image) -> Result<Self, Obstacle> {
        let sources = topology.subtopologies.values().flat_map(|it| &it.source_topics);
        let missing: SortedSet<_> =
            sources.filter(|it| image.topic_by_name(it).is_none()).collect();
        if !missing.is_empty() {
            let detail = format!("source topics do not exist: {}", abbreviate(missing));
            return Err(Obstacle::Topics(StreamsStatus::MissingSourceTopics, detail));
        }
        let mut counts = Counts::new(topology, image);
        counts.propagate()?;
        counts.copartition()?;
        let tasks: Vec<_> = topology.subtopologies.values().map(|it| counts.task_set(it)).collect();
        counts.size_changelogs();
        let missing = counts.missing_topics()?;
        let total: u64 = tasks.iter().map(|it| u64::from(it.count.unsigned_abs())).sum();
        if total > TASKS_MAX as u64 {
            let message = format!("the topology has {total} tasks; the limit is {TASKS_MAX}");
            return Err(Obstacle::Invalid(message));
        }
        if missing.is_empty() {
            return Ok(Self { tasks: tasks.into(), ..Self::default() });
        }
        let names = abbreviate(missing.iter().map(|it| &it.name));
        let detail = format!("internal topics do not exist yet: {names}");
        let status = Some(StreamsStatus::MissingInternalTopics.with_detail(detail));
        Ok(Self { status, missing_topics: Some(missing.into()), ..Self::default() })
    }
}

pub(super) fn find_task_set(sorted: &[TaskSet], subtopology: &str) -> Option<usize> {
    sorted.binary_search_by(|it| (*it.subtopology).cmp(subtopology)).ok()
}

/// The partition count of an existing topic.
pub(super) fn partition_count(image: &Image, topic: &str) -> Option<i32> {
    image.topic_by_name(topic).map(|it| it.partitions.len() as i32)
}

impl<'a> Counts<'a> {
    fn new(topology: &'a Topology, image: &'a Image) -> Self {
        // A count can depend on the order of the subtopologies, which in Kafka is that of a
        // `java.util.HashMap` of their ids.
        let mut subtopologies: Vec<_> = topology.subtopologies.values().collect();
        let buckets = (subtopologies.len() * 4).div_ceil(3).next_power_of_two().max(16);
        subtopologies.sort_by_cached_key(|it| {
            let hash = java_hash(&it.subtopology_id).cast_unsigned();
            (hash ^ hash >> 16) as usize % buckets
        });
        let mut declared = SortedMap::new();
        for topic in subtopologies.iter().flat_map(|it| &it.repartition_source_topics) {
            let count = declared.entry(&topic.name).or_insert(0);
            *count = topic.partitions.max(*count);
        }
        let fixed = declared.iter().filter(|(_, count)| **count > 0);
        let decided = fixed.map(|(name, count)| (*name, *count)).collect::<SortedMap<_, _>>();
        Self { image, subtopologies, declared, decided }
    }

    /// The actual count of a topic if it exists, otherwise the decided one.
    fn count(&self, topic: &Str) -> i32 {
        partition_count(self.image, topic).or(self.decided.get(topic).copied()).unwrap_or(0)
    }

    /// Gives each repartition topic the count of the largest known input of its first writer.
    /// Subtopologies are visited in rounds, each in the first round in which it knows an input.
    fn propagate(&mut self) -> Result<(), Obstacle> {
        let mut readers: SortedMap<&Str, Vec<usize>> = SortedMap::new();
        for (index, subtopology) in self.subtopologies.iter().enumerate() {
            for topic in &subtopology.repartition_source_topics {
                readers.entry(&topic.name).or_default().push(index);
            }
        }
        let mut is_visited = vec![false; self.subtopologies.len()];
        let mut visits: SortedSet<_> = (0..is_visited.len()).map(|index| (0_u32, index)).collect();
        while let Some((round, index)) = visits.pop_first() {
            if is_visited[index] {
                continue;
            }
            let subtopology = self.subtopologies[index];
            let repartitioned = subtopology.repartition_source_topics.iter();
            let known = repartitioned.filter_map(|it| self.decided.get(&it.name).copied());
            let sources = subtopology.source_topics.iter().map(|it| self.count(it));
            let Some(largest) = known.chain(sources).max() else { continue };
            is_visited[index] = true;
            for sink in &subtopology.repartition_sink_topics {
                self.decided.entry(sink).or_insert(largest);
                let woken = readers.remove(sink).into_iter().flatten();
                visits.extend(woken.map(|it| (round + u32::from(it <= index), it)));
            }
        }
        match self.declared.keys().find(|it| !self.decided.contains_key(**it)) {
            Some(topic) => Err(Obstacle::Invalid(format!(
                "no source topic determines the partition count of the repartition topic {topic}"
            ))),
            None => Ok(()),
        }
    }

    /// Topics that are joined need equal counts. Only a repartition topic without a declared count
    /// can adapt.
    fn copartition(&mut self) -> Result<(), Obstacle> {
        // Kafka aligns a group of only repartition topics with all declared counts in the topology.
        let fixed = self.declared.iter().filter(|(_, count)| **count > 0).map(|(name, _)| *name);
        let fixed: SortedSet<&Str> = fixed.collect();
        let mut fixed_count = None;
        for subtopology in self.subtopologies.clone() {
            for group in &subtopology.copartition_groups {
                let (internal, external): (SortedSet<_>, SortedSet<_>) =
                    copartitioned(subtopology, group)
                        .partition(|it| self.declared.contains_key(it));
                let count = match fixed_count {
                    _ if !external.is_empty() => self.common_count(&external)?,
                    _ if internal.is_empty() || fixed.is_empty() => {
                        internal.iter().map(|it| self.count(it)).max().unwrap_or(0)
                    }
                    Some(count) => count,
                    None => *fixed_count.insert(self.common_count(&fixed)?),
                };
                for topic in internal {
                    if fixed.contains(topic) && self.count(topic) != count {
                        let joined = external.first().or(fixed.first()).expect("it has a count");
                        return Err(self.wrong_joined_count(topic, joined, count));
                    }
                    self.decided.insert(topic, count);
                }
            }
        }
        Ok(())
    }

    fn wrong_joined_count(&self, topic: &Str, joined: &Str, needed: i32) -> Obstacle {
        let exists = partition_count(self.image, topic).is_some();
        let (verb, count) = (if exists { "has" } else { "is declared with" }, self.count(topic));
        let detail = format!(
            "the repartition topic {topic} {verb} {count} partitions, but it is joined with \
             {joined}, which has {needed}"
        );
        Obstacle::Topics(StreamsStatus::IncorrectlyPartitionedTopics, detail)
    }

    fn common_count(&self, topics: &SortedSet<&Str>) -> Result<i32, Obstacle> {
        let first = topics.first().map_or(0, |it| self.count(it));
        match topics.iter().find(|it| self.count(it) != first) {
            Some(other) => {
                let (name, count) = (abbreviate(topics.first()), self.count(other));
                let detail = format!(
                    "joined topics differ: {name} has {first} partitions, {other} has {count}"
                );
                Err(Obstacle::Topics(StreamsStatus::IncorrectlyPartitionedTopics, detail))
            }
            None => Ok(first),
        }
    }

    fn task_count(&self, subtopology: &Subtopology) -> i32 {
        inputs(subtopology).map(|it| self.count(it)).max().unwrap_or(0)
    }

    fn task_set(&self, subtopology: &Subtopology) -> TaskSet {
        let names: SortedSet<&Str> = inputs(subtopology).collect();
        let mut inputs: Vec<_> = names.into_iter().map(|it| (it.clone(), self.count(it))).collect();
        inputs.compact_sort_by_key(|(_, count)| std::cmp::Reverse(*count));
        TaskSet {
            subtopology: subtopology.subtopology_id.clone(),
            count: inputs.first().map_or(0, |(_, count)| *count),
            is_stateful: !subtopology.state_changelog_topics.is_empty(),
            inputs,
        }
    }

    /// A changelog has one partition per task.
    fn size_changelogs(&mut self) {
        for subtopology in &self.subtopologies {
            let count = self.task_count(subtopology);
            let changelogs = subtopology.state_changelog_topics.iter();
            self.decided.extend(changelogs.map(|it| (&it.name, count)));
        }
    }

    fn missing_topics(&self) -> Result<Vec<CreatableTopic>, Obstacle> {
        let mut missing = SortedMap::new();
        for subtopology in &self.subtopologies {
            let changelogs = &subtopology.state_changelog_topics;
            for topic in subtopology.repartition_source_topics.iter().chain(changelogs) {
                let needed = match topic.partitions {
                    0 => self.decided.get(&topic.name).copied().unwrap_or(0),
                    declared => declared,
                };
                match partition_count(self.image, &topic.name) {
                    None => drop(missing.insert(&topic.name, definition(topic, needed))),
                    Some(actual) if actual == needed => {}
                    Some(actual) => return Err(wrong_count(&topic.name, actual, needed)),
                }
            }
        }
        Ok(missing.into_values().collect())
    }
}

fn copartitioned<'a>(
    subtopology: &'a Subtopology,
    group: &'a CopartitionGroup,
) -> impl Iterator<Item = &'a Str> {
    let indexes = |all: &'a [i16]| all.iter().filter_map(|it| usize::try_from(*it).ok());
    let sources = indexes(&group.source_topics).filter_map(|it| subtopology.source_topics.get(it));
    let repartitioned = indexes(&group.repartition_source_topics)
        .filter_map(|it| subtopology.repartition_source_topics.get(it));
    sources.chain(repartitioned.map(|it| &it.name))
}

fn wrong_count(topic: &str, actual: i32, needed: i32) -> Obstacle {
    let detail = format!("topic {topic} has {actual} partitions, but the topology needs {needed}");
    Obstacle::Topics(StreamsStatus::IncorrectlyPartitionedTopics, detail)
}

fn definition(topic: &TopicInfo, num_partitions: i32) -> CreatableTopic {
    let configs = topic.topic_configs.iter().map(|it| CreatableTopicConfig {
        name: it.key.clone(),
        value: Some(it.value.clone()),
        ..Default::default()
    });
    CreatableTopic {
        name: topic.name.clone(),
        num_partitions,
        // Zero in a topology and -1 in CreateTopics both select the cluster's default.
        replication_factor: Some(topic.replication_factor).filter(|it| *it != 0).unwrap_or(-1),
        configs: configs.collect(),
        ..Default::default()
    }
}
