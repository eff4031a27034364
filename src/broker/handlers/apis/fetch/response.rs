//! Builds a Fetch response from the owners' results.

use api::Part;
use base::NodeId;
use intercom::Fetched;
use protocol::fetch_response::{
    AbortedTransaction, EpochEndOffset, FetchableTopicResponse, PartitionData,
};
use protocol::{ErrorCode, FetchRequest, FetchResponse, Records, Str};
use telemetry::TopicCounters;

use crate::handlers::exchange::Exchange;
use crate::handlers::fetch_sessions::{FetchKey, TopicKey};
use crate::handlers::leader_hints;

const DIVERGING_EPOCH_FIRST_VERSION: i16 = 12;

pub(super) struct Response {
    body: FetchResponse,
    /// The records, which are not copied into the encoded body.
    gaps: Vec<Vec<Part>>,
    read_committed: bool,
    has_diverging_epoch: bool,
}

impl Response {
    pub(super) fn new(session_id: i32, read_committed: bool) -> Self {
        let body = FetchResponse { session_id, ..Default::default() };
        Self { body, gaps: Vec::new(), read_committed, has_diverging_epoch: false }
    }

    pub(super) fn add(&mut self, key: &FetchKey, fetched: Fetched) {
        self.has_diverging_epoch |= fetched.diverging.is_some();
        let data = data_of(key.partition, fetched, self.read_committed, &mut self.gaps);
        push(&mut self.body, &key.topic, data);
    }

    pub(super) fn send(mut self, exchange: &mut Exchange<'_>, is_replica: bool) {
        // A session keeps the epochs of requests that had a newer version.
        if self.has_diverging_epoch && exchange.request().version < DIVERGING_EPOCH_FIRST_VERSION {
            (self.body.error_code, self.body.responses) =
                (ErrorCode::UNSUPPORTED_VERSION, Vec::new());
        }
        for topic in &self.body.responses {
            exchange.count_traffic(&topic.topic, topic.topic_id, traffic_of(topic, is_replica));
        }
        leader_hints::add_to_fetch(exchange, &mut self.body);
        exchange.respond_with_gaps::<FetchRequest>(&self.body, self.gaps);
    }

    /// For a response without records.
    pub(super) fn into_body(self) -> FetchResponse {
        self.body
    }
}

/// Applies the limit in the given order. The first partition with records keeps its first batch
/// whatever its size (KIP-74).
pub(super) fn apply_max_bytes<'a>(results: impl Iterator<Item = &'a mut Fetched>, bytes_max: u32) {
    let (mut left, mut is_first) = (bytes_max, true);
    for fetched in results {
        if !is_first {
            fetched.truncate(if fetched.exceeds_limit { 0 } else { left });
        }
        is_first &= fetched.bytes == 0;
        left = left.saturating_sub(fetched.bytes);
    }
}

fn traffic_of(topic: &FetchableTopicResponse, is_replica: bool) -> TopicCounters {
    let mut counters = TopicCounters::default();
    for partition in &topic.partitions {
        counters.fetch_requests += 1;
        counters.failed_fetch_requests += u64::from(partition.error_code.is_error());
        match partition.records {
            Some(Records::Elsewhere { length, .. }) if is_replica => {
                counters.replication_bytes_out += u64::from(length);
            }
            Some(Records::Elsewhere { length, .. }) => counters.bytes_out += u64::from(length),
            _ => {}
        }
    }
    counters
}

fn data_of(
    partition_index: i32,
    fetched: Fetched,
    read_committed: bool,
    gaps: &mut Vec<Vec<Part>>,
) -> PartitionData {
    let records = if fetched.bytes == 0 {
        Records::Bytes(bytes::Bytes::new())
    } else {
        let slot = u32::try_from(gaps.len()).expect("a request has fewer partitions");
        gaps.push(fetched.parts);
        Records::Elsewhere { length: fetched.bytes, slot }
    };
    let aborted = fetched.aborted.into_iter().map(|(producer_id, first_offset)| {
        let (producer_id, first_offset) = (producer_id.0, first_offset.0);
        AbortedTransaction { producer_id, first_offset, ..Default::default() }
    });
    let diverging = fetched.diverging.map(|(epoch, end_offset)| {
        let (epoch, end_offset) = (epoch.0, end_offset.0);
        EpochEndOffset { epoch, end_offset, ..Default::default() }
    });
    PartitionData {
        partition_index,
        error_code: fetched.error,
        high_watermark: fetched.high_watermark.0,
        last_stable_offset: fetched.last_stable_offset.0,
        log_start_offset: fetched.log_start_offset.0,
        aborted_transactions: read_committed.then(|| aborted.collect()),
        preferred_read_replica: fetched.preferred_replica.unwrap_or(NodeId::NONE).0,
        records: Some(records),
        diverging_epoch: diverging.unwrap_or_default(),
        ..Default::default()
    }
}

fn push(response: &mut FetchResponse, topic: &TopicKey, data: PartitionData) {
    let (name, topic_id) = match topic {
        TopicKey::Name(name) => (&**name, base::Uuid::ZERO),
        TopicKey::Id(id) => ("", *id),
    };
    if let Some(last) = response.responses.last_mut()
        && last.topic_id == topic_id
        && (!topic_id.is_zero() || *last.topic == *name)
    {
        return last.partitions.push(data);
    }
    response.responses.push(FetchableTopicResponse {
        topic: if name.is_empty() { Str::default() } else { Str::from(name) },
        topic_id,
        partitions: vec![data],
        ..Default::default()
    });
}
