//! DeleteTopics: one of the topics that may be deleted, by its id.

use base::{Random, TopicId};
use bytes::Bytes;
use protocol::delete_topics_request::DeleteTopicState;
use protocol::{DeleteTopicsRequest, ErrorCode};

use super::{decode_response, frame, tolerate};
use crate::history::History;
use crate::ids::Incarnation;
use crate::violation::{Violation, ensure};

/// The first version that names topics by id. A repeated request must not hit the next topic of
/// the same name.
const VERSION: i16 = 6;

#[derive(Clone, Debug)]
pub(crate) struct DeleteTopic {
    topic: usize,
    incarnation: Incarnation,
    request: DeleteTopicsRequest,
}

impl DeleteTopic {
    /// Draws a deletable topic whose id is known.
    pub(crate) fn sample(random: &mut Random, history: &mut History) -> Option<Self> {
        let topics = history.topics.iter().enumerate();
        let candidates = topics.filter(|(_, topic)| topic.exists && topic.may_be_deleted);
        let candidates = candidates.filter_map(|(topic, plan)| Some((topic, plan.id?)));
        let candidates: Vec<(usize, TopicId)> = candidates.collect();
        if candidates.is_empty() {
            return None;
        }
        let (topic, id) = candidates[random.below(candidates.len() as u64) as usize];
        Some(Self::new(history, topic, id))
    }

    /// Marks the topic as being deleted, so that clients stop using it.
    pub(crate) fn new(history: &mut History, topic: usize, topic_id: TopicId) -> Self {
        history.topics[topic].is_deleting = true;
        for partition in &mut history.topics[topic].partitions {
            partition.is_deleting = true;
        }
        let state = DeleteTopicState { topic_id, name: None, ..DeleteTopicState::default() };
        let request = DeleteTopicsRequest {
            topics: vec![state],
            timeout_ms: 5_000,
            ..DeleteTopicsRequest::default()
        };
        Self { topic, incarnation: history.topics[topic].incarnation, request }
    }

    pub(crate) fn build(&self, correlation_id: i32) -> Bytes {
        frame(correlation_id, VERSION, &self.request)
    }

    pub(crate) fn classify(&self, bytes: &Bytes, history: &mut History) -> Result<(), Violation> {
        let response = decode_response::<DeleteTopicsRequest>(bytes, VERSION)?;
        let [result] = &response.responses[..] else {
            return Err(Violation(format!("expected one topic in {response:?}")));
        };
        ensure(result.topic_id == self.request.topics[0].topic_id, || {
            format!("another topic was deleted: {result:?}")
        })?;
        match result.error_code {
            ErrorCode::NONE | ErrorCode::UNKNOWN_TOPIC_ID => {
                if history.topics[self.topic].incarnation == self.incarnation {
                    history.on_topic_deleted(self.topic);
                }
                Ok(())
            }
            code => tolerate(history, "DeleteTopics", code),
        }
    }
}
