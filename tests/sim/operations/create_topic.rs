//! CreateTopics: one of the topics of the workload that are not known to exist.

use base::Random;
use bytes::Bytes;
use protocol::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use protocol::{CreateTopicsRequest, ErrorCode};

use super::{decode_response, frame, tolerate, version};
use crate::history::History;
use crate::ids::Incarnation;
use crate::violation::{Violation, ensure};

#[derive(Clone, Debug)]
pub(crate) struct CreateTopic {
    version: i16,
    topic: usize,
    incarnation: Incarnation,
    request: CreateTopicsRequest,
}

impl CreateTopic {
    /// Draws a topic that does not exist.
    ///
    /// # Panics
    /// If all of them exist.
    pub(crate) fn sample(random: &mut Random, history: &History) -> Self {
        let missing: Vec<usize> =
            (0..history.topics.len()).filter(|&topic| !history.topics[topic].exists).collect();
        let topic = missing[random.below(missing.len() as u64) as usize];
        let plan = &history.topics[topic];
        let configs = plan.configs.iter().map(|(name, value)| CreatableTopicConfig {
            name: (*name).into(),
            value: Some(value.as_str().into()),
            ..CreatableTopicConfig::default()
        });
        let creatable = CreatableTopic {
            name: plan.name.as_str().into(),
            num_partitions: plan.partitions.len() as i32,
            replication_factor: 1,
            configs: configs.collect(),
            ..CreatableTopic::default()
        };
        let request = CreateTopicsRequest {
            topics: vec![creatable],
            timeout_ms: 5_000,
            ..CreateTopicsRequest::default()
        };
        let incarnation = plan.incarnation;
        Self { version: version(random, 2..=7), topic, incarnation, request }
    }

    pub(crate) fn build(&self, correlation_id: i32) -> Bytes {
        frame(correlation_id, self.version, &self.request)
    }

    pub(crate) fn classify(&self, bytes: &Bytes, history: &mut History) -> Result<(), Violation> {
        let response = decode_response::<CreateTopicsRequest>(bytes, self.version)?;
        let [result] = &response.topics[..] else {
            return Err(Violation(format!("expected one topic in {response:?}")));
        };
        let topic = &mut history.topics[self.topic];
        ensure(*result.name == *topic.name, || format!("another topic was created: {result:?}"))?;
        match result.error_code {
            // After a concurrent deletion, the response may describe either incarnation.
            ErrorCode::NONE | ErrorCode::TOPIC_ALREADY_EXISTS
                if topic.incarnation != self.incarnation || topic.is_deleting =>
            {
                Ok(())
            }
            ErrorCode::NONE => {
                topic.exists = true;
                if self.version >= 7 {
                    topic.id = Some(result.topic_id);
                }
                Ok(())
            }
            ErrorCode::TOPIC_ALREADY_EXISTS => {
                topic.exists = true;
                Ok(())
            }
            code => tolerate(history, "CreateTopics", code),
        }
    }
}
