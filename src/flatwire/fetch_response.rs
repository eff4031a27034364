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

/// The most bytes that the fields of a response, a topic and a usual partition take.
const RESPONSE_BYTES_MAX: usize = 32;
const TOPIC_BYTES_MAX: usize = 24;
const PARTITION_BYTES_MAX: usize = 42;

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
        if version < DIRECT_FIRST_VERSION {
            return false;
        }
        let mut field_bytes = RESPONSE_BYTES_MAX + self.partitions.len() * PARTITION_BYTES_MAX;
        let (mut topics, mut record_bytes, mut last_topic) = (0, 0, None);
        for (FetchKey { topic, .. }, fetched) in &self.partitions {
            if fetched.error.is_error() || fetched.diverging().is_some() {
                return false;
            }
            if last_topic != Some(topic) {
                field_bytes += TOPIC_BYTES_MAX + topic.name_and_id().0.len();
                (topics, last_topic) = (topics + 1, Some(topic));
            }
            if fetched.parts.first().is_some_and(Encoder::copies) {
                record_bytes += fetched.bytes as usize;
            }
        }
        encoder.expect(field_bytes, record_bytes);
        encoder.start_response(correlation_id, version >= FETCH_FLEXIBLE_VERSION);
        let throttle_time_ms = 0_i32;
        put!(encoder, throttle_time_ms, ErrorCode::NONE.0, self.session_id);
        encoder.length(topics);
        let mut rest = self.partitions.as_slice();
        while let Some((FetchKey { topic, .. }, _)) = rest.first() {
            topics -= 1;
            let is_next = |(key, _): &(FetchKey, _)| key.topic != *topic;
            let end = if topics == 0 { None } else { rest.iter().position(is_next) };
            let partitions;
            (partitions, rest) = rest.split_at(end.unwrap_or(rest.len()));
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

    #[inline(always)]
    fn encode_partition(&self, index: i32, fetched: &Fetched, encoder: &mut Encoder) {
        let (error, end) = (fetched.error.0, fetched.high_watermark.0);
        let (stable, start) = (fetched.last_stable_offset.0, fetched.log_start_offset.0);
        if encoder.is_flexible && fetched.details.is_none() {
            // The compact length of an empty array is 1, and that of a null array is 0.
            let (aborted, replica) = (u8::from(self.read_committed), NodeId::NONE.0);
            if fetched.bytes == 0 {
                let (records, tags) = (1_u8, 0_u8);
                return put!(
                    encoder, index, error, end, stable, start, aborted, replica, records, tags
                );
            }
            put!(encoder, index, error, end, stable, start, aborted, replica);
        } else {
            put!(encoder, index, error, end, stable, start);
            self.encode_details(fetched, encoder);
        }
        encoder.length(fetched.bytes as usize);
        if fetched.bytes > 0 {
            fetched.parts.iter().for_each(|part| encoder.records(part));
        }
        encoder.no_tags();
    }

    fn encode_details(&self, fetched: &Fetched, encoder: &mut Encoder) {
        if self.read_committed {
            encoder.length(fetched.aborted().len());
            for (producer_id, first_offset) in fetched.aborted() {
                put!(encoder, producer_id.0, first_offset.0);
                encoder.no_tags();
            }
        } else {
            encoder.null_array();
        }
        put!(encoder, fetched.preferred_replica().unwrap_or(NodeId::NONE).0);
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
    let details = fetched.details.unwrap_or_default();
    let aborted = details.aborted.into_iter().map(|(producer_id, first_offset)| {
        let (producer_id, first_offset) = (producer_id.0, first_offset.0);
        AbortedTransaction { producer_id, first_offset, ..Default::default() }
    });
    let diverging = details.diverging.map(|(epoch, end_offset)| {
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
        preferred_read_replica: details.preferred_replica.unwrap_or(NodeId::NONE).0,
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
