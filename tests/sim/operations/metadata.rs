//! Metadata: all topics, or those that exist.

use base::Random;
use bytes::Bytes;
use protocol::metadata_request::MetadataRequestTopic;
use protocol::metadata_response::MetadataResponseTopic;
use protocol::{ErrorCode, MetadataRequest};

use super::{decode_response, frame, tolerate, version};
use crate::history::History;
use crate::planted_faults::PlantedFault;
use crate::violation::{Violation, ensure};

/// The first version whose response has topic ids.
const ID_FIRST_VERSION: i16 = 10;

#[derive(Clone, Debug)]
pub(crate) struct Metadata {
    version: i16,
    /// The topics that the response must list.
    expected: Vec<usize>,
    request: MetadataRequest,
}

impl Metadata {
    pub(crate) fn sample(random: &mut Random, history: &History) -> Self {
        Self::new(history, version(random, 0..=13), random.chance(50))
    }

    /// Requests all topics, or the existing ones by name.
    pub(crate) fn new(history: &History, version: i16, all: bool) -> Self {
        let expected = history.existing();
        // Below version 4, a request cannot disable automatic topic creation.
        let all = all || version < 4 || expected.is_empty();
        let named = expected.iter().map(|&topic| MetadataRequestTopic {
            name: Some(history.topics[topic].name.as_str().into()),
            ..MetadataRequestTopic::default()
        });
        let topics = match (all, version) {
            (true, 0) => Some(Vec::new()),
            (true, _) => None,
            (false, _) => Some(named.collect()),
        };
        let request = MetadataRequest {
            topics,
            allow_auto_topic_creation: version < 4,
            ..MetadataRequest::default()
        };
        Self { version, expected, request }
    }

    pub(crate) fn build(&self, correlation_id: i32) -> Bytes {
        frame(correlation_id, self.version, &self.request)
    }

    /// Each existing topic must be listed with its id and all its partitions.
    pub(crate) fn classify(&self, bytes: &Bytes, history: &mut History) -> Result<(), Violation> {
        let response = decode_response::<MetadataRequest>(bytes, self.version)?;
        let mut remaining = self.expected.clone();
        for topic in &response.topics {
            let name = topic.name.as_deref().unwrap_or_default();
            let Some(index) = history.by_name(name) else {
                ensure(name.starts_with("__"), || format!("unexpected topic '{name}'"))?;
                continue;
            };
            remaining.retain(|&expected| expected != index);
            if topic.error_code == ErrorCode::NONE {
                self.classify_topic(history, index, topic)?;
            } else {
                tolerate(history, "Metadata", topic.error_code)?;
            }
        }
        // The responding shard may have a stale image.
        ensure(remaining.is_empty() || !history.faults_ended, || {
            format!("the topics {remaining:?} exist and are missing in {response:?}")
        })
    }

    fn classify_topic(
        &self,
        history: &mut History,
        index: usize,
        result: &MetadataResponseTopic,
    ) -> Result<(), Violation> {
        let topic = &history.topics[index];
        let is_another = topic.id.is_some_and(|id| id != result.topic_id);
        let was_deleted = topic.past_ids.contains(&result.topic_id);
        if self.version >= ID_FIRST_VERSION && topic.is_deleting && is_another && !was_deleted {
            // The deletion's response was lost, and a delayed CreateTopics has recreated the topic.
            history.on_topic_deleted(index);
        }
        let topic = &mut history.topics[index];
        if self.version >= ID_FIRST_VERSION {
            let mut listed_id = result.topic_id;
            if history.planted == Some(PlantedFault::DeletedTopicListed) && history.faults_ended {
                listed_id = topic.past_ids.last().copied().unwrap_or(listed_id);
            }
            if topic.past_ids.contains(&listed_id) {
                // The responding shard may have a stale image.
                return ensure(!history.faults_ended, || format!("deleted topic: {result:?}"));
            }
            let id = *topic.id.get_or_insert(listed_id);
            ensure(id == listed_id, || format!("the id {id} changed: {result:?}"))?;
        } else if topic.incarnation > 0 {
            // Without an id, the incarnation is unknown.
            return Ok(());
        }
        topic.exists = true;
        let mut indexes: Vec<i32> =
            result.partitions.iter().map(|partition| partition.partition_index).collect();
        indexes.sort_unstable();
        ensure(indexes.into_iter().eq(0..topic.partitions.len() as i32), || {
            format!("a topic of {} partitions has {result:?}", topic.partitions.len())
        })?;
        for partition in &result.partitions {
            if partition.error_code != ErrorCode::NONE {
                tolerate(history, "a partition in Metadata", partition.error_code)?;
            }
        }
        Ok(())
    }
}
