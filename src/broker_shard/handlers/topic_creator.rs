//! The CreateTopics requests of automatic topic creation. They belong to the shard and not to the
//! client request that triggered them.

use std::sync::Arc;

use acl::Caller;
use base::{Duration, Instant};
use broker_replicas::context::Context;
use broker_replicas::topics::{
    OFFSETS_TOPIC, REMOTE_METADATA_TOPIC, SHARE_TOPIC, TRANSACTIONS_TOPIC,
};
use bytes::Bytes;
use config::{BrokerConfig, RemoteMetadataTopic, SimpleSettings};
use io_api::Tuning;
use metadata::{Configs, ResourceType};
use network::PeerResponse;
use protocol::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use protocol::create_topics_response::CreatableTopicResult;
use protocol::{ApiKey, CreateTopicsRequest, ErrorCode, Message as _, RequestFrame, Str};
use shard_messages::QuorumRequest;

use super::creation_errors::CreationErrors;
use super::creation_queue::{Batch, CreationQueue, Requester};

/// `timeout_ms` of the requests.
const TIMEOUT_MS: i32 = 30_000;
/// The version of the requests.
const VERSION: i16 = *CreateTopicsRequest::VERSIONS.end();

/// Creates topics in the background, with one request in flight.
#[derive(Debug)]
pub struct TopicCreator {
    queue: CreationQueue,
    errors: CreationErrors,
    /// The cluster-wide configs, with the topic policies, under which `errors` were last read.
    cluster_configs: Option<Arc<Configs>>,
}

impl TopicCreator {
    pub(super) fn new(tuning: Tuning) -> Self {
        Self {
            queue: CreationQueue::new(tuning),
            errors: CreationErrors::default(),
            cluster_configs: None,
        }
    }

    /// The topics count against the quota of `client_id`.
    pub(super) fn enqueue<'a>(
        &mut self,
        now: Instant,
        client_id: Option<&str>,
        caller: Caller,
        topics: impl IntoIterator<Item = &'a str>,
    ) {
        let client_id = client_id.map(str::to_owned);
        let requester = Requester { client_id, caller };
        for topic in topics {
            self.queue.enqueue(now, &requester, topic);
        }
    }

    /// Queues topics with their own settings, except those that failed within `backoff`.
    pub(super) fn enqueue_defined(
        &mut self,
        now: Instant,
        requester: &Requester,
        topics: &[CreatableTopic],
        backoff: Duration,
    ) {
        for topic in topics {
            if self.errors.get(now, &topic.name).is_none_or(|(at, _)| at + backoff <= now) {
                self.queue.enqueue_defined(now, requester, topic);
            }
        }
    }

    /// Handles the controller's response, or the reason why there is none.
    pub(super) fn on_response(&mut self, now: Instant, response: Result<Bytes, String>) {
        let results = response.and_then(|frame| read_results(&frame)).unwrap_or_else(|error| {
            tracing::warn!("automatic topic creation failed: {error}");
            Vec::new()
        });
        for result in &results {
            let message = result.error_message.as_deref().unwrap_or_default();
            let error = (!exists(result)).then(|| format!("{}: {message}", result.error_code));
            self.errors.set(now, &result.name, error);
        }
        self.queue.complete(|topic| results.iter().any(|it| *it.name == *topic && exists(it)));
    }

    /// Why the controller recently refused to create `topic`.
    pub fn error(&self, now: Instant, topic: &str) -> Option<&str> {
        self.errors.get(now, topic).map(|(_, message)| message)
    }

    /// When a policy last refused `topic`, unless the policies or defaults have changed since.
    pub fn refused_at(&mut self, cx: &Context<'_>, topic: &str) -> Option<Instant> {
        let current = cx.image?.configs_of(ResourceType::Broker, "");
        if self.cluster_configs.as_ref() != current {
            self.cluster_configs = current.cloned();
            self.errors.forget(is_of_policy);
        }
        let (at, message) = self.errors.get(cx.now.mono, topic)?;
        is_of_policy(message).then_some(at)
    }

    /// Whether the last request failed to create `topic`.
    pub fn has_failed(&self, topic: &str) -> bool {
        self.queue.has_failed(topic)
    }

    /// Queues topics that the broker itself needs.
    pub(super) fn enqueue_internal(&mut self, now: Instant, topics: &[CreatableTopic]) {
        let requester = Requester { client_id: None, caller: Caller::node() };
        topics.iter().for_each(|topic| self.queue.enqueue_defined(now, &requester, topic));
    }

    /// Sends the next batch unless one is in flight.
    pub(super) fn send_next(&mut self, cx: &mut Context<'_>, config: &BrokerConfig) {
        let Some(batch) = self.queue.next_batch(cx.now.mono) else { return };
        let Batch { requester: Requester { client_id, caller }, topics, mut definitions, .. } =
            batch;
        let define =
            |name: &String| definitions.remove(name).unwrap_or_else(|| new_topic(config, name));
        let topics = topics.iter().map(define).collect();
        let request = CreateTopicsRequest { topics, timeout_ms: TIMEOUT_MS, ..Default::default() };
        if caller == Caller::node() {
            return cx.request_quorum(QuorumRequest::CreateOwnTopics(request));
        }
        let frame = RequestFrame::of(0, client_id.map(Str::from), VERSION, &request);
        let frame = frame.expect("the newest version carries everything");
        cx.request_quorum(QuorumRequest::Api(frame, caller));
    }
}

/// The code does not tell, because a batch with too many partitions gets the same one.
fn is_of_policy(error: &str) -> bool {
    error.split_once(": ").is_some_and(|(_, it)| it.starts_with(config::policy::MESSAGE_PREFIX))
}

fn exists(result: &CreatableTopicResult) -> bool {
    [ErrorCode::NONE, ErrorCode::TOPIC_ALREADY_EXISTS].contains(&result.error_code)
}

/// Decodes a response and logs its first failure.
fn read_results(frame: &Bytes) -> Result<Vec<CreatableTopicResult>, String> {
    let response = PeerResponse::of_frame(ApiKey::CreateTopics, VERSION, frame)
        .and_then(|response| response.decode::<CreateTopicsRequest>())
        .map_err(|error| error.to_string())?;
    let failed: Vec<_> = response.topics.iter().filter(|it| !exists(it)).collect();
    if let Some(first) = failed.first() {
        tracing::warn!(
            topic = %first.name,
            error = %first.error_code,
            failed_topics = failed.len(),
            "automatic topic creation failed: {}",
            first.error_message.as_deref().unwrap_or_default()
        );
    }
    Ok(response.topics)
}

/// A default applies if this broker sets it explicitly; -1 selects the controller's default.
pub(crate) fn new_topic(config: &BrokerConfig, name: &str) -> CreatableTopic {
    match name {
        OFFSETS_TOPIC => return offsets_topic(&config.simple),
        TRANSACTIONS_TOPIC => return transactions_topic(&config.simple),
        SHARE_TOPIC => return share_state_topic(&config.simple),
        REMOTE_METADATA_TOPIC if config.simple.remote_log_storage_system_enable => {
            return remote_metadata_topic(config);
        }
        _ => {}
    }
    let is_set = |key: &str| config.is_set(key);
    let replicas = i16::try_from(config.simple.default_replication_factor).unwrap_or(i16::MAX);
    CreatableTopic {
        name: name.into(),
        num_partitions: if is_set("num.partitions") { config.simple.num_partitions } else { -1 },
        replication_factor: if is_set("default.replication.factor") { replicas } else { -1 },
        ..Default::default()
    }
}

fn remote_metadata_topic(config: &BrokerConfig) -> CreatableTopic {
    let topic = RemoteMetadataTopic::read(config.settings()).expect("the node checked it");
    let (min_isr, retention_ms) = (topic.min_isr.to_string(), topic.retention_ms.to_string());
    let configs = [
        ("cleanup.policy", "delete"),
        ("remote.storage.enable", "false"),
        ("min.insync.replicas", min_isr.as_str()),
        ("retention.ms", retention_ms.as_str()),
        // Unlike in Kafka. A lost record can be the only reference to a segment, so neither a power
        // failure nor the broker's defaults may lose one.
        ("flush.messages", "1"),
        ("retention.bytes", "-1"),
        ("unclean.leader.election.enable", "false"),
    ];
    internal_topic(REMOTE_METADATA_TOPIC, topic.partitions, topic.replication_factor, &configs)
}

fn offsets_topic(config: &SimpleSettings) -> CreatableTopic {
    let segment_bytes = config.offsets_topic_segment_bytes.to_string();
    let configs = [
        ("cleanup.policy", "compact"),
        ("compression.type", "producer"),
        ("segment.bytes", segment_bytes.as_str()),
    ];
    internal_topic(
        OFFSETS_TOPIC,
        config.offsets_topic_num_partitions,
        config.offsets_topic_replication_factor,
        &configs,
    )
}

fn transactions_topic(config: &SimpleSettings) -> CreatableTopic {
    let min_isr = config.transaction_state_log_min_isr.to_string();
    let segment_bytes = config.transaction_state_log_segment_bytes.to_string();
    let configs = [
        ("cleanup.policy", "compact"),
        ("compression.type", "uncompressed"),
        ("min.insync.replicas", &min_isr),
        ("segment.bytes", &segment_bytes),
        ("unclean.leader.election.enable", "false"),
    ];
    internal_topic(
        TRANSACTIONS_TOPIC,
        config.transaction_state_log_num_partitions,
        config.transaction_state_log_replication_factor,
        &configs,
    )
}

/// Updates build on earlier records, so the topic is pruned by its coordinators, not compacted.
fn share_state_topic(config: &SimpleSettings) -> CreatableTopic {
    let min_isr = config.share_state_topic_min_isr.to_string();
    let segment_bytes = config.share_state_topic_segment_bytes.to_string();
    let configs = [
        ("cleanup.policy", "delete"),
        ("compression.type", "producer"),
        ("min.insync.replicas", &min_isr),
        ("retention.ms", "-1"),
        ("segment.bytes", &segment_bytes),
    ];
    internal_topic(
        SHARE_TOPIC,
        config.share_state_topic_num_partitions,
        config.share_state_topic_replication_factor,
        &configs,
    )
}

fn internal_topic(
    name: &str,
    partitions: i32,
    replicas: i16,
    configs: &[(&str, &str)],
) -> CreatableTopic {
    let configs = configs.iter().map(|&(name, value)| CreatableTopicConfig {
        name: name.into(),
        value: Some(value.into()),
        ..Default::default()
    });
    CreatableTopic {
        name: name.into(),
        num_partitions: partitions,
        replication_factor: replicas,
        configs: configs.collect(),
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_explicit_broker_defaults_override_the_controller() {
        for (settings, expected) in [
            ("", (-1, -1)),
            ("num.partitions=1", (1, -1)),
            ("default.replication.factor=3", (-1, 3)),
            ("num.partitions=5\ndefault.replication.factor=1", (5, 1)),
        ] {
            let file = format!(
                "process.roles=broker\nnode.id=1\ncontroller.listener.names=CONTROLLER\n\
                 controller.quorum.voters=9@127.0.0.1:9093\n{settings}"
            );
            let config = BrokerConfig::parse(file.as_bytes()).expect("is valid");
            let topic = new_topic(&config, "orders");
            assert_eq!((topic.num_partitions, topic.replication_factor), expected, "{settings}");
        }
    }
}
