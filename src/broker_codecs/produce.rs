//! A Produce request, and the response to it.

use std::ops::Range;

use base::TopicId;
use bytes::Bytes;
use io_api::Part;
use protocol::produce_response::{
    BatchIndexAndErrorMessage, PartitionProduceResponse, TopicProduceResponse,
};
use protocol::{DecodeError, ProduceRequest, ProduceResponse, Reader, Records, RequestFrame, Str};
use shard_messages::Appended;

use crate::TOPIC_ID_FIRST_VERSION;
use crate::cursor::Cursor;
use crate::encoder::{Encoder, put};

const FLEXIBLE_VERSION: i16 = 9;
/// The least size of a partition that has a batch.
const USUAL_PARTITION_BYTES_MIN: usize = 64;
/// The capacity for topic names that stays allocated between requests.
const KEPT_NAME_BYTES_MAX: usize = 1 << 10;

/// A decoded request. Only its records are slices of the frame.
#[derive(Debug, Default, PartialEq)]
pub struct Produce {
    /// The transactional id.
    pub transactional_id: Option<Str>,
    /// The required acknowledgements.
    pub acks: i16,
    /// How long the request waits for followers.
    pub timeout_ms: i32,
    /// The topics in request order.
    pub topics: Vec<ProduceTopic>,
    /// The names of all topics, concatenated.
    pub names: String,
    /// The index and the records of each partition of all topics.
    pub partitions: Vec<(i32, Option<Bytes>)>,
}

/// One topic of a [`Produce`].
#[derive(Debug, PartialEq)]
pub struct ProduceTopic {
    /// Zero in versions that have names.
    pub id: TopicId,
    /// How many of [`Produce::partitions`] belong to it.
    pub partition_count: usize,
    name: Range<usize>,
}

impl ProduceTopic {
    /// Finds its name in [`Produce::names`]. It is empty in versions that have ids.
    #[inline]
    pub fn name<'a>(&self, names: &'a str) -> &'a str {
        names.get(self.name.clone()).unwrap_or_default()
    }
}

/// The request.
impl Produce {
    /// Fills an empty value.
    ///
    /// # Errors
    /// As [`RequestFrame::body`].
    pub fn decode(&mut self, frame: &RequestFrame) -> Result<(), DecodeError> {
        if !frame.read_body(|body| self.read(body, frame.version)) {
            *self = frame.body::<ProduceRequest>()?.into();
        }
        Ok(())
    }

    /// Splits it into consecutive requests of about `elements_max` topics and partitions.
    #[cold]
    pub fn into_pieces(self, elements_max: usize) -> Vec<Self> {
        let Self { transactional_id, acks, timeout_ms, topics, names, partitions } = self;
        let empty = || Self {
            transactional_id: transactional_id.clone(),
            acks,
            timeout_ms,
            ..Self::default()
        };
        let (mut pieces, mut piece, mut partitions) = (Vec::new(), empty(), partitions.into_iter());
        for topic in &topics {
            let mut left = Some(topic.partition_count);
            while let Some(rest) = left {
                if piece.topics.len() + piece.partitions.len() >= elements_max {
                    pieces.push(std::mem::replace(&mut piece, empty()));
                }
                let count = rest.min(elements_max - piece.topics.len() - piece.partitions.len());
                piece.add_topic(topic.name(&names), topic.id, count);
                piece.partitions.extend(partitions.by_ref().take(count));
                left = Some(rest - count).filter(|it| *it > 0);
            }
        }
        pieces.push(piece);
        pieces
    }

    /// Empties it for the next request.
    #[inline]
    pub fn reset(&mut self) {
        base::reset(&mut self.topics);
        base::reset(&mut self.partitions);
        self.names.clear();
        self.names.shrink_to(KEPT_NAME_BYTES_MAX);
    }

    pub(crate) fn read(&mut self, body: &Reader, version: i16) -> Option<usize> {
        let mut fields = Cursor::new(body, version >= FLEXIBLE_VERSION)?;
        self.transactional_id = fields.nullable_string()?.map(Str::from);
        (self.acks, self.timeout_ms) = (fields.i16()?, fields.i32()?);
        for _ in 0..fields.array()? {
            let (name, id) = match version {
                TOPIC_ID_FIRST_VERSION.. => ("", fields.uuid()?),
                _ => (fields.nullable_string()??, TopicId::ZERO),
            };
            let count = fields.array()?;
            self.add_topic(name, id, count);
            self.partitions.reserve(fields.room_for(count, USUAL_PARTITION_BYTES_MIN));
            for _ in 0..count {
                self.partitions.push((fields.i32()?, Some(fields.records()?)));
                fields.no_tags()?;
            }
            fields.no_tags()?;
        }
        fields.no_tags()?;
        fields.elements()
    }

    #[inline]
    fn add_topic(&mut self, name: &str, id: TopicId, partition_count: usize) {
        let start = self.names.len();
        self.names.push_str(name);
        self.topics.push(ProduceTopic { id, partition_count, name: start..self.names.len() });
    }
}

impl From<ProduceRequest> for Produce {
    #[cold]
    fn from(request: ProduceRequest) -> Self {
        let transactional_id = request.transactional_id.as_deref().map(Str::from);
        let ProduceRequest { acks, timeout_ms, .. } = request;
        let mut flat = Self { transactional_id, acks, timeout_ms, ..Self::default() };
        for topic in request.topic_data {
            flat.add_topic(&topic.name, topic.topic_id, topic.partition_data.len());
            flat.partitions.extend(topic.partition_data.into_iter().map(|it| match it.records {
                Some(Records::Bytes(records)) => (it.index, Some(records)),
                _ => (it.index, None),
            }));
        }
        flat
    }
}

/// The response. `results` has one entry for each partition, in request order.
impl Produce {
    /// Appends the frame to `parts`. Declines, with false, if a partition has an error.
    #[inline]
    pub fn encode_response<'a>(
        &self,
        results: impl Iterator<Item = &'a Appended>,
        (version, correlation_id): (i16, i32),
        encoder: &mut Encoder,
        parts: &mut Vec<Part>,
    ) -> bool {
        let mut rows = self.partitions.iter().zip(results);
        encoder.start_response(correlation_id, version >= FLEXIBLE_VERSION);
        encoder.length(self.topics.len());
        for topic in &self.topics {
            match version {
                TOPIC_ID_FIRST_VERSION.. => encoder.uuid(topic.id),
                _ => encoder.string(topic.name(&self.names)),
            }
            encoder.length(topic.partition_count);
            for ((index, _), it) in rows.by_ref().take(topic.partition_count) {
                if it.error.is_error() {
                    return false;
                }
                put!(encoder, index, it.error.0, it.base_offset.0, it.log_append_time_ms);
                if version >= 5 {
                    put!(encoder, it.log_start_offset.0);
                }
                if version >= 8 {
                    // Record errors and the error message.
                    encoder.length(0);
                    encoder.null_string();
                }
                encoder.no_tags();
            }
            encoder.no_tags();
        }
        let throttle_time_ms = 0_i32;
        put!(encoder, throttle_time_ms);
        encoder.no_tags();
        encoder.finish_into(parts)
    }

    /// Any response, without leader hints.
    #[cold]
    pub fn response(&self, results: &mut dyn Iterator<Item = &Appended>) -> ProduceResponse {
        let mut rows = self.partitions.iter().zip(results).map(|((index, _), it)| row(*index, it));
        let topics = self.topics.iter().map(|topic| TopicProduceResponse {
            name: topic.name(&self.names).into(),
            topic_id: topic.id,
            partition_responses: rows.by_ref().take(topic.partition_count).collect(),
            ..Default::default()
        });
        ProduceResponse { responses: topics.collect(), ..Default::default() }
    }
}

fn row(index: i32, appended: &Appended) -> PartitionProduceResponse {
    let errors = appended.details.iter().flat_map(|it| &it.record_errors);
    let record_errors = errors.map(|(batch_index, message)| BatchIndexAndErrorMessage {
        batch_index: *batch_index,
        batch_index_error_message: Some(message.as_str().into()),
        ..Default::default()
    });
    PartitionProduceResponse {
        index,
        error_code: appended.error,
        base_offset: appended.base_offset.0,
        log_append_time_ms: appended.log_append_time_ms,
        log_start_offset: appended.log_start_offset.0,
        record_errors: record_errors.collect(),
        error_message: appended.details.as_ref().map(|it| it.message.as_str().into()),
        ..Default::default()
    }
}
