//! OffsetFetch: reads a group's committed offsets.

use base::Random;
use bytes::Bytes;
use protocol::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
};
use protocol::{ErrorCode, OffsetFetchRequest, Str};

use super::{by_topic, decode_response, frame, tolerate, version};
use crate::commits::Clock;
use crate::history::History;
use crate::ids::{PowerCycle, TopicPartition};
use crate::planted_faults::PlantedFault;
use crate::violation::{Violation, ensure};

/// The first version with several groups.
const MANY_VERSION: i16 = 8;

#[derive(Clone, Debug)]
pub(crate) struct OffsetFetch {
    group: usize,
    version: i16,
    sent: Clock,
    cycle: PowerCycle,
    tps: Vec<TopicPartition>,
    request: OffsetFetchRequest,
}

type Topics = Vec<(Str, Vec<PartitionResult>)>;

struct PartitionResult {
    partition: i32,
    offset: i64,
    metadata: Option<Str>,
    code: ErrorCode,
}

impl OffsetFetch {
    pub(crate) fn new(
        random: &mut Random,
        history: &mut History,
        group: usize,
        tps: &[TopicPartition],
    ) -> Self {
        let version = version(random, 1..=9);
        let group_id = Str::from(history.groups[group].name.as_str());
        let list = by_topic(tps.iter().map(|tp| (*tp, ())).collect()).into_iter();
        let topics = list.map(|(topic, partitions)| {
            let name = Str::from(history.topics[topic].name.as_str());
            let indexes = partitions.into_iter().map(|(partition, ())| partition as i32);
            (name, indexes.collect::<Vec<i32>>())
        });
        let mut request = OffsetFetchRequest::default();
        if version >= MANY_VERSION {
            let topics = topics.map(|(name, partition_indexes)| OffsetFetchRequestTopics {
                name,
                partition_indexes,
                ..Default::default()
            });
            let topics = Some(topics.collect());
            request.groups =
                vec![OffsetFetchRequestGroup { group_id, topics, ..Default::default() }];
        } else {
            let topics = topics.map(|(name, partition_indexes)| OffsetFetchRequestTopic {
                name,
                partition_indexes,
                ..Default::default()
            });
            (request.group_id, request.topics) = (group_id, Some(topics.collect()));
        }
        let sent = history.tick();
        Self { group, version, sent, cycle: history.cycle, tps: tps.to_vec(), request }
    }

    pub(crate) fn build(&self, correlation_id: i32) -> Bytes {
        frame(correlation_id, self.version, &self.request)
    }

    /// Each partition must have its latest commit, or a concurrent one.
    pub(crate) fn classify(&self, bytes: &Bytes, history: &mut History) -> Result<(), Violation> {
        let now = history.tick();
        let (code, topics) = self.results(bytes)?;
        if code.is_error() {
            return tolerate(history, "OffsetFetch", code);
        }
        let mut remaining = self.tps.clone();
        for (name, results) in topics {
            let index = history.by_name(&name);
            for result in results {
                let tp = index.map(|topic| (topic, result.partition as usize));
                let requested = remaining.iter().position(|requested| Some(*requested) == tp);
                let Some(requested) = requested else {
                    return Err(Violation(format!(
                        "{name}-{} was not requested",
                        result.partition
                    )));
                };
                let tp = remaining.swap_remove(requested);
                if result.code.is_error() {
                    tolerate(history, "OffsetFetch", result.code)?;
                    continue;
                }
                self.classify_partition(history, tp, &result, now)?;
            }
        }
        ensure(remaining.is_empty(), || format!("OffsetFetch omits {remaining:?}"))
    }

    fn classify_partition(
        &self,
        history: &mut History,
        tp: TopicPartition,
        result: &PartitionResult,
        now: Clock,
    ) -> Result<(), Violation> {
        let name = format!("{} of {}", history.groups[self.group].name, history.name(tp));
        let planted = history.planted;
        let group = &mut history.groups[self.group];
        let commits = group.commits.entry(tp).or_default();
        let number = result.metadata.as_deref().and_then(|text| text.parse().ok());
        let mut found = number.map(|number| (number, result.offset));
        ensure(found.is_some() == (result.offset >= 0), || {
            format!("{name}: offset {} has unexpected metadata", result.offset)
        })?;
        if planted == Some(PlantedFault::StaleOffset) {
            found = commits.oldest().or(found);
        }
        commits
            .found(found, self.sent, now, self.cycle, group.is_synced)
            .map_err(|violation| Violation(format!("{name}: {violation}")))
    }

    fn results(&self, bytes: &Bytes) -> Result<(ErrorCode, Topics), Violation> {
        let response = decode_response::<OffsetFetchRequest>(bytes, self.version)?;
        if self.version < MANY_VERSION {
            let topics = response.topics.into_iter().map(|topic| {
                let results = topic.partitions.into_iter().map(|one| PartitionResult {
                    partition: one.partition_index,
                    offset: one.committed_offset,
                    metadata: one.metadata,
                    code: one.error_code,
                });
                (topic.name, results.collect())
            });
            return Ok((response.error_code, topics.collect()));
        }
        let Some(group) = response.groups.into_iter().next() else {
            return Err(Violation("OffsetFetch omits the group".to_owned()));
        };
        let topics = group.topics.into_iter().map(|topic| {
            let results = topic.partitions.into_iter().map(|one| PartitionResult {
                partition: one.partition_index,
                offset: one.committed_offset,
                metadata: one.metadata,
                code: one.error_code,
            });
            (topic.name, results.collect())
        });
        Ok((group.error_code, topics.collect()))
    }
}
