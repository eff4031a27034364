//! How the broker's own batches become appends on this node and Produce requests to others.

use std::collections::VecDeque;
use std::sync::Arc;

use base::{CompactSort, Set, Token};
use broker_replicas::inter_broker::Channel;
use bytes::Bytes;
use network::{PeerRequest, PeerResponse};
use protocol::produce_request::{PartitionProduceData, TopicProduceData};
use protocol::{ErrorCode, ProduceRequest, Records};
use shard_messages::{
    AppendPartition, AppendRequest, PartitionKey, ReplyReceiver, Request, RequiredAcks,
};

use super::outbox::{Destination, Item};

/// A request takes no further batch beyond this size.
const REQUEST_BYTES_MAX: usize = 1 << 20;
/// `timeout_ms` of a request.
const PRODUCE_TIMEOUT_MS: i32 = 30_000;

/// The batch of one task. `CHANNEL` is the discriminant of its [`Channel`].
#[derive(Debug)]
pub(crate) struct Append<const CHANNEL: usize> {
    pub(crate) receiver: ReplyReceiver,
    pub(crate) task: Token,
    pub(crate) topic: Arc<str>,
    pub(crate) key: PartitionKey,
    pub(crate) records: Bytes,
}

impl<const CHANNEL: usize> Item for Append<CHANNEL> {
    const CHANNEL: Channel = Channel::ALL[CHANNEL];
    /// The error code of each item.
    type Response = Vec<ErrorCode>;

    fn receiver(&self) -> ReplyReceiver {
        self.receiver
    }

    /// A request has one batch for each partition.
    fn take_batch(queue: &mut VecDeque<Self>, _: Destination, items_max: usize) -> Vec<Self> {
        let (mut partitions, mut bytes) = (Set::default(), 0);
        let fits = |append: &&Self| {
            bytes += append.records.len();
            bytes <= REQUEST_BYTES_MAX && partitions.insert(append.key)
        };
        let count = queue.iter().take(items_max).take_while(fits).count().max(1);
        queue.drain(..count).collect()
    }

    fn local_request(batch: &mut [Self]) -> Request {
        let partitions = batch.iter().map(|append| AppendPartition {
            key: append.key,
            records: append.records.clone(),
            acks: RequiredAcks::All,
            transaction: None,
            origin: None,
        });
        Request::Append(AppendRequest { partitions: partitions.collect() })
    }

    fn remote_request(batch: &mut [Self]) -> PeerRequest {
        batch.compact_sort_by_key(|append| append.key);
        let partition = |append: &Self| PartitionProduceData {
            index: append.key.partition.0,
            records: Some(Records::Bytes(append.records.clone())),
            ..Default::default()
        };
        let topics =
            batch.chunk_by(|a, b| a.key.topic == b.key.topic).map(|all| TopicProduceData {
                name: (*all[0].topic).into(),
                topic_id: all[0].key.topic,
                partition_data: all.iter().map(partition).collect(),
                ..Default::default()
            });
        PeerRequest::new(ProduceRequest {
            acks: -1,
            timeout_ms: PRODUCE_TIMEOUT_MS,
            topic_data: topics.collect(),
            ..Default::default()
        })
    }

    /// The negotiated version names topics either by id or by name.
    fn decode(batch: &[Self], response: &PeerResponse) -> Result<Vec<ErrorCode>, String> {
        let response = response.decode::<ProduceRequest>().map_err(|error| error.to_string())?;
        let code = |Self { topic, key, .. }: &Self| {
            let topics = response.responses.iter();
            let topics = topics.filter(|it| it.topic_id == key.topic || *it.name == **topic);
            let mut rows = topics.flat_map(|it| &it.partition_responses);
            let row = rows.find(|row| row.index == key.partition.0);
            row.map_or(ErrorCode::NETWORK_EXCEPTION, |row| row.error_code)
        };
        Ok(batch.iter().map(code).collect())
    }
}
