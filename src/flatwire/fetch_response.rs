//! A Fetch response, as a broker sends it.

use api::Part;
use base::NodeId;
use intercom::Fetched;
use protocol::fetch_response::{
    AbortedTransaction, EpochEndOffset, FetchableTopicResponse, PartitionData,
};
use protocol::{ErrorCode, FetchResponse, Records, Str};

use crate::encoder::{Encoder, put};
use crate::fetch_request::{DIRECT_FIRST_VERSION, FetchKey, TopicKey};
use crate::{FETCH_FLEXIBLE_VERSION, TOPIC_ID_FIRST_VERSION};

/// The contents of a response without a top-level error.
#[derive(Debug)]
pub struct FetchResults {
    /// The fetch session, or 0.
    pub session_id: i32,
    /// Whether it lists aborted transactions.
    pub read_committed: bool,
    /// The partitions in response order.
    pub partitions: Vec<(FetchKey, Fetched)>,
}

impl FetchResults {
    /// The runs of partitions that have the same topic.
    #[inline]
    pub fn topics(&self) -> impl Iterator<Item = (&TopicKey, &[(FetchKey, Fetched)])> {
        let runs = self.partitions.chunk_by(|(left, _), (right, _)| left.topic == right.topic);
        runs.filter_map(|run| Some((&run.first()?.0.topic, run)))
    }

    /// Appends the frame to `parts`. Declines, with false, in an old version and if a partition has
    /// an error or a diverging epoch.
    pub fn encode(
        &self,
        (version, correlation_id): (i16, i32),
        encoder: &mut Encoder,
        parts: &mut Vec<Part>,
    ) -> bool {
        let is_unusual = |(_, it): &(_, Fetched)| it.error.is_error() || it.diverging.is_some();
        if version < DIRECT_FIRST_VERSION || self.partitions.iter().any(is_unusual) {
            return false;
        }
        encoder.start_response(correlation_id, version >= FETCH_FLEXIBLE_VERSION);
        let throttle_time_ms = 0_i32;
        put!(encoder, throttle_time_ms, ErrorCode::NONE.0, self.session_id);
        encoder.length(self.topics().count());
        for (topic, partitions) in self.topics() {
            let (name, id) = topic.name_and_id();
            if version >= TOPIC_ID_FIRST_VERSION {
                encoder.uuid(id)
            } else {
                encoder.string(name)
            }
            encoder.length(partitions.len());
            for (key, fetched) in partitions {
                self.encode_partition(key.partition, fetched, encoder);
            }
            encoder.no_tags();
        }
        encoder.no_tags();
        encoder.finish_into(parts)
    }

    /// Any response, without leader hints, and the records for each of its gaps.
    #[cold]
    pub fn into_response(self) -> (FetchResponse, Vec<Vec<Part>>) {
        let mut response = FetchResponse { session_id: self.session_id, ..Default::default() };
        let mut gaps = Vec::new();
        for (key, fetched) in self.partitions {
            let data = data_of(key.partition, fetched, self.read_committed, &mut gaps);
            push(&mut response, &key.topic, data);
        }
        (response, gaps)
    }

    fn encode_partition(&self, index: i32, fetched: &Fetched, encoder: &mut Encoder) {
        let Fetched { error, high_watermark, last_stable_offset, log_start_offset, .. } = fetched;
        put!(encoder, index, error.0, high_watermark.0, last_stable_offset.0, log_start_offset.0);
        if self.read_committed {
            encoder.length(fetched.aborted.len());
            for (producer_id, first_offset) in &fetched.aborted {
                put!(encoder, producer_id.0, first_offset.0);
                encoder.no_tags();
            }
        } else {
            encoder.null_array();
        }
        put!(encoder, fetched.preferred_replica.unwrap_or(NodeId::NONE).0);
        encoder.length(fetched.bytes as usize);
        if fetched.bytes > 0 {
            fetched.parts.iter().for_each(|part| encoder.records(part));
        }
        encoder.no_tags();
    }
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
        Records::External { length: fetched.bytes, slot }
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
    let (name, topic_id) = topic.name_and_id();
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
