//! A Fetch request, as a follower sends it.

use base::{LeaderEpoch, NodeId, Offset};
use bytes::Bytes;
use protocol::fetch_request::{FetchPartition, FetchTopic, ForgottenTopic, ReplicaState};
use protocol::{ApiKey, FetchRequest, STREAMING_TAG, UnknownTags};
use shard_messages::PartitionKey;

use crate::encoder::{Encoder, put};
use crate::fetch_request::{
    HIGH_WATERMARK_TAG, HIGH_WATERMARK_VERSION, RECEIVED_TAG, REPLICA_STATE_TAG,
};

/// Estimates of the encoded sizes, for the size of the buffer.
const REQUEST_BYTES: usize = 80;
const TOPIC_BYTES: usize = 24;
const PARTITION_BYTES: usize = 43;

/// What a follower sends for one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FollowerPosition {
    /// The current leader epoch.
    pub leader_epoch: LeaderEpoch,
    /// The fetch offset.
    pub offset: Offset,
    /// The epoch of the last record below `offset`, or −1.
    pub last_epoch: LeaderEpoch,
    /// The follower's log start offset.
    pub log_start: Offset,
    /// The follower's high watermark.
    pub high_watermark: Offset,
}

/// The session fields of one request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SessionUpdate {
    /// The session id.
    pub id: i32,
    /// The session epoch.
    pub epoch: i32,
    /// New partitions, and those with a new position.
    pub changed: Vec<(PartitionKey, FollowerPosition)>,
    /// Partitions to remove.
    pub forgotten: Vec<PartitionKey>,
}

/// A follower's request.
#[derive(Clone, Copy, Debug)]
pub struct ReplicaFetch<'a> {
    /// The follower.
    pub replica: NodeId,
    /// Its broker epoch.
    pub replica_epoch: i64,
    /// How long the leader waits for `min_bytes`.
    pub max_wait_ms: i32,
    /// `replica.fetch.min.bytes`.
    pub min_bytes: i32,
    /// `replica.fetch.response.max.bytes`.
    pub max_bytes: i32,
    /// `replica.fetch.max.bytes`.
    pub partition_max_bytes: i32,
    /// The partitions.
    pub session: &'a SessionUpdate,
    /// In a stream, the number of responses that have arrived.
    pub received: Option<u32>,
}

impl ReplicaFetch<'_> {
    /// The length-prefixed frame. Declines any version but the latest.
    pub fn encode(
        &self,
        (version, correlation_id): (i16, i32),
        client_id: &str,
        encoder: &mut Encoder,
    ) -> Option<Bytes> {
        if version != HIGH_WATERMARK_VERSION {
            return None;
        }
        let (SessionUpdate { id, epoch, forgotten, .. }, isolation_level) = (self.session, 0_i8);
        let client_id_bytes = i16::try_from(client_id.len()).ok()?;
        let (topics, partitions) = (self.topics().count(), self.session.changed.len());
        let listed_bytes = (topics + forgotten.len()) * TOPIC_BYTES + partitions * PARTITION_BYTES;
        encoder.expect(REQUEST_BYTES + client_id.len() + listed_bytes, 0);
        encoder.start(true);
        put!(encoder, 0_i32, ApiKey::Fetch.code(), version, correlation_id, client_id_bytes);
        encoder.raw(client_id.as_bytes());
        encoder.no_tags();
        put!(encoder, self.max_wait_ms, self.min_bytes, self.max_bytes, isolation_level, id, epoch);
        encoder.length(topics);
        for partitions in self.topics() {
            encoder.uuid(partitions.first()?.0.topic);
            encoder.length(partitions.len());
            for (key, at) in partitions {
                put!(encoder, key.partition.0, at.leader_epoch.0, at.offset.0, at.last_epoch.0);
                let ([tag, size], bytes_max) = (HIGH_WATERMARK_TAG, self.partition_max_bytes);
                put!(encoder, at.log_start.0, bytes_max, 1_u8, tag, size, at.high_watermark.0);
            }
            encoder.no_tags();
        }
        encoder.length(forgotten.len());
        for key in forgotten {
            encoder.uuid(key.topic);
            encoder.length(1);
            put!(encoder, key.partition.0);
            encoder.no_tags();
        }
        // The empty rack.
        encoder.length(0);
        let [tag, size] = REPLICA_STATE_TAG;
        let tags = 1 + u8::from(self.received.is_some());
        put!(encoder, tags, tag, size, self.replica.0, self.replica_epoch);
        encoder.no_tags();
        if let Some(received) = self.received {
            let [low, high, size] = RECEIVED_TAG;
            put!(encoder, low, high, size, received);
        }
        encoder.finish()
    }

    /// The request for any version.
    #[cold]
    pub fn to_request(&self) -> FetchRequest {
        let partition = |(key, position): &(PartitionKey, FollowerPosition)| FetchPartition {
            partition: key.partition.0,
            current_leader_epoch: position.leader_epoch.0,
            fetch_offset: position.offset.0,
            last_fetched_epoch: position.last_epoch.0,
            log_start_offset: position.log_start.0,
            partition_max_bytes: self.partition_max_bytes,
            high_watermark: position.high_watermark.0,
            ..FetchPartition::default()
        };
        let topics = self.topics().filter_map(|run| {
            let (topic_id, partitions) =
                (run.first()?.0.topic, run.iter().map(partition).collect());
            Some(FetchTopic { topic_id, partitions, ..FetchTopic::default() })
        });
        let forgotten = self.session.forgotten.iter().map(|key| ForgottenTopic {
            topic_id: key.topic,
            partitions: vec![key.partition.0],
            ..ForgottenTopic::default()
        });
        let (replica_id, replica_epoch) = (self.replica.0, self.replica_epoch);
        let received = self.received.map(|it| (STREAMING_TAG, it.to_be_bytes().to_vec().into()));
        FetchRequest {
            replica_state: ReplicaState { replica_id, replica_epoch, ..ReplicaState::default() },
            max_wait_ms: self.max_wait_ms,
            min_bytes: self.min_bytes,
            max_bytes: self.max_bytes,
            session_id: self.session.id,
            session_epoch: self.session.epoch,
            topics: topics.collect(),
            forgotten_topics_data: forgotten.collect(),
            unknown_tags: UnknownTags(received.into_iter().collect()),
            ..FetchRequest::default()
        }
    }

    fn topics(&self) -> impl Iterator<Item = &[(PartitionKey, FollowerPosition)]> {
        self.session.changed.chunk_by(|(left, _), (right, _)| left.topic == right.topic)
    }
}
