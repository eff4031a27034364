//! A Fetch response, as a broker sends it.

use std::borrow::Borrow;

use base::{NodeId, Offset};
use io_api::Part;
use protocol::fetch_response::{
    AbortedTransaction, EpochEndOffset, FetchableTopicResponse, PartitionData,
};
use protocol::{ErrorCode, FetchResponse, Records, Str};
use shard_messages::Fetched;

use crate::encoder::{Encoder, put};
use crate::fetch_request::{DIRECT_FIRST_VERSION, FetchKey, FetchPosition, TopicKey};
use crate::{FETCH_FLEXIBLE_VERSION, TOPIC_ID_FIRST_VERSION};

/// The most bytes that the fields of a response, a topic and a usual partition take.
const RESPONSE_BYTES_MAX: usize = 32;
const TOPIC_BYTES_MAX: usize = 24;
const PARTITION_BYTES_MAX: usize = 42;

/// The contents of a response without a top-level error. It can borrow its results.
#[derive(Debug)]
pub struct FetchResults<T = Fetched> {
    /// The fetch session, or 0.
    pub session_id: i32,
    /// Whether it lists aborted transactions.
    pub read_committed: bool,
    /// The partitions in response order.
    pub partitions: Vec<(FetchKey, T)>,
}

/// A response without a session, most of whose partitions are idle.
#[derive(Debug, Default)]
pub struct ListedResults {
    /// Whether it lists aborted transactions.
    pub read_committed: bool,
    /// The partitions of the request.
    pub listed: Vec<(FetchKey, FetchPosition)>,
    /// One for each of them.
    pub states: Vec<ListedState>,
    /// The results that the states refer to.
    pub changed: Vec<Fetched>,
}

/// What a response says about a partition.
#[derive(Clone, Copy, Debug)]
pub enum ListedState {
    /// Only its high watermark, last stable offset and log start offset.
    Idle([Offset; 3]),
    /// The result at this index.
    Changed(usize),
}

impl<T: Borrow<Fetched>> FetchResults<T> {
    /// The runs of partitions that have the same topic.
    #[inline]
    pub fn topics(&self) -> impl Iterator<Item = (&TopicKey, &[(FetchKey, T)])> {
        let runs = self.partitions.chunk_by(|(left, _), (right, _)| left.topic == right.topic);
        runs.filter_map(|run| Some((&run.first()?.0.topic, run)))
    }

    /// Appends the frame to `parts`. Declines, with false, in an old version and if a partition has
    /// a diverging epoch, or an error that may need a leader hint.
    pub fn encode(&self, header: (i16, i32), encoder: &mut Encoder, parts: &mut Vec<Part>) -> bool {
        let Self { session_id, read_committed, partitions } = self;
        let Some(record_bytes) = copied_bytes(partitions.iter().map(|(_, it)| it.borrow())) else {
            return false;
        };
        let frame = Frame { header, session_id: *session_id, record_bytes };
        frame.encode(partitions, encoder, parts, |(key, fetched), encoder| {
            encode_partition(key.partition, fetched.borrow(), *read_committed, encoder);
        })
    }

    /// Whether [`Self::encode`] accepts these results in this version.
    pub fn is_direct(&self, version: i16) -> bool {
        let results = self.partitions.iter().map(|(_, it)| it.borrow());
        version >= DIRECT_FIRST_VERSION && copied_bytes(results).is_some()
    }

    /// Any response, without leader hints, and the records for each of its gaps.
    #[cold]
    pub fn to_response(&self) -> (FetchResponse, Vec<Vec<Part>>) {
        let mut response = FetchResponse { session_id: self.session_id, ..Default::default() };
        let mut gaps = Vec::new();
        for (key, fetched) in &self.partitions {
            let data = data_of(key.partition, fetched.borrow(), self.read_committed, &mut gaps);
            push(&mut response, &key.topic, data);
        }
        (response, gaps)
    }
}

impl ListedResults {
    /// As [`FetchResults::encode`].
    pub fn encode(&self, header: (i16, i32), encoder: &mut Encoder, parts: &mut Vec<Part>) -> bool {
        let Some(record_bytes) = copied_bytes(self.changed.iter()) else { return false };
        let (frame, mut states) =
            (Frame { header, session_id: 0, record_bytes }, self.states.iter());
        frame.encode(&self.listed, encoder, parts, |(key, _), encoder| {
            match states.next().expect("each partition has a state") {
                ListedState::Idle(offsets) => encode_empty(
                    (key.partition, ErrorCode::NONE),
                    *offsets,
                    self.read_committed,
                    encoder,
                ),
                ListedState::Changed(index) => {
                    let fetched =
                        self.changed.get(*index).expect("a changed partition has a result");
                    encode_partition(key.partition, fetched, self.read_committed, encoder);
                }
            }
        })
    }
}

impl From<ListedResults> for FetchResults {
    #[cold]
    fn from(ListedResults { read_committed, listed, states, changed }: ListedResults) -> Self {
        let mut changed = Vec::from_iter(changed.into_iter().map(Some));
        let result = |state| match state {
            ListedState::Idle([high_watermark, last_stable_offset, log_start_offset]) => {
                Some(Fetched {
                    high_watermark,
                    last_stable_offset,
                    log_start_offset,
                    ..Fetched::empty()
                })
            }
            ListedState::Changed(index) => changed.get_mut(index)?.take(),
        };
        let results =
            states.into_iter().map(result).map(|it| it.expect("a changed partition has a result"));
        let partitions = listed.into_iter().map(|(key, _)| key).zip(results).collect();
        Self { session_id: 0, read_committed, partitions }
    }
}

/// What a response has besides its partitions.
struct Frame {
    /// The version and the correlation id.
    header: (i16, i32),
    session_id: i32,
    /// See [`copied_bytes`].
    record_bytes: usize,
}

impl Frame {
    #[inline(always)]
    fn encode<T>(
        self,
        mut partitions: &[(FetchKey, T)],
        encoder: &mut Encoder,
        parts: &mut Vec<Part>,
        mut encode_partition: impl FnMut(&(FetchKey, T), &mut Encoder),
    ) -> bool {
        let (version, correlation_id) = self.header;
        if version < DIRECT_FIRST_VERSION {
            return false;
        }
        let mut field_bytes = RESPONSE_BYTES_MAX + partitions.len() * PARTITION_BYTES_MAX;
        let (mut topics, mut rest) = (0, partitions);
        while let Some((FetchKey { topic, .. }, _)) = rest.first() {
            field_bytes += TOPIC_BYTES_MAX + topic.name_and_id().0.len();
            (topics, rest) = (topics + 1, split_topic(rest).1);
        }
        encoder.expect(field_bytes, self.record_bytes);
        encoder.start_response(correlation_id, version >= FETCH_FLEXIBLE_VERSION);
        let throttle_time_ms = 0_i32;
        put!(encoder, throttle_time_ms, ErrorCode::NONE.0, self.session_id);
        encoder.length(topics);
        while let Some((FetchKey { topic, .. }, _)) = partitions.first() {
            topics -= 1;
            let own;
            (own, partitions) =
                if topics == 0 { (partitions, &[][..]) } else { split_topic(partitions) };
            let (name, id) = topic.name_and_id();
            if version >= TOPIC_ID_FIRST_VERSION {
                encoder.uuid(id)
            } else {
                encoder.string(name)
            }
            encoder.length(own.len());
            own.iter().for_each(|it| encode_partition(it, encoder));
            encoder.no_tags();
        }
        encoder.no_tags();
        encoder.finish_into(parts)
    }
}

type Run<'a, T> = &'a [(FetchKey, T)];

/// The first partitions that have the same topic, and the rest.
#[inline(always)]
fn split_topic<T>(partitions: Run<'_, T>) -> (Run<'_, T>, Run<'_, T>) {
    let Some(((first, _), rest)) = partitions.split_first() else { return (&[], &[]) };
    let same = rest.iter().position(|(key, _)| key.topic != first.topic);
    partitions.split_at(1 + same.unwrap_or(rest.len()))
}

/// About how many bytes of records are copied into the frame. `None` if it must be declined.
#[inline(always)]
fn copied_bytes<'a>(mut results: impl Iterator<Item = &'a Fetched>) -> Option<usize> {
    results.try_fold(0_usize, |sum, it| {
        let bytes = if it.parts.first().is_some_and(Encoder::copies) { it.bytes } else { 0 };
        (!(it.error.is_error() && may_need_hint(it.error)) && it.diverging().is_none())
            .then(|| sum.saturating_add(bytes as usize))
    })
}

/// Whether a partition with this error can have a leader hint (KIP-951).
#[cold]
pub fn may_need_hint(error: ErrorCode) -> bool {
    [ErrorCode::NOT_LEADER_OR_FOLLOWER, ErrorCode::FENCED_LEADER_EPOCH].contains(&error)
}

#[inline(always)]
fn encode_empty(
    (index, ErrorCode(error)): (i32, ErrorCode),
    offsets: [Offset; 3],
    read_committed: bool,
    encoder: &mut Encoder,
) {
    let [Offset(end), Offset(stable), Offset(start)] = offsets;
    if encoder.is_flexible {
        // The compact length of something empty is 1, and that of a null array is 0.
        let (aborted, records, tags) = (u8::from(read_committed), 1_u8, 0_u8);
        put!(encoder, index, error, end, stable, start, aborted, NodeId::NONE.0, records, tags);
    } else {
        let (aborted, records) = (i32::from(read_committed) - 1, 0_i32);
        put!(encoder, index, error, end, stable, start, aborted, NodeId::NONE.0);
        put!(encoder, records);
    }
}

#[inline(always)]
fn encode_partition(index: i32, fetched: &Fetched, read_committed: bool, encoder: &mut Encoder) {
    let offsets = [fetched.high_watermark, fetched.last_stable_offset, fetched.log_start_offset];
    let ([Offset(end), Offset(stable), Offset(start)], error) = (offsets, fetched.error.0);
    if fetched.details.is_some() {
        put!(encoder, index, error, end, stable, start);
        encode_details(fetched, read_committed, encoder);
    } else if fetched.bytes == 0 {
        return encode_empty((index, fetched.error), offsets, read_committed, encoder);
    } else if encoder.is_flexible {
        put!(encoder, index, error, end, stable, start, u8::from(read_committed), NodeId::NONE.0);
    } else {
        let aborted = i32::from(read_committed) - 1;
        put!(encoder, index, error, end, stable, start, aborted, NodeId::NONE.0);
    }
    encoder.length(fetched.bytes as usize);
    if fetched.bytes > 0 {
        for part in fetched.parts.iter() {
            encoder.records(part);
        }
    }
    encoder.no_tags();
}

fn encode_details(fetched: &Fetched, read_committed: bool, encoder: &mut Encoder) {
    if read_committed {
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

fn data_of(
    partition_index: i32,
    fetched: &Fetched,
    read_committed: bool,
    gaps: &mut Vec<Vec<Part>>,
) -> PartitionData {
    let records = if fetched.bytes == 0 {
        Records::Bytes(bytes::Bytes::new())
    } else {
        let slot = u32::try_from(gaps.len()).expect("a request has fewer partitions");
        gaps.push(fetched.parts.to_vec());
        Records::External { length: fetched.bytes, slot }
    };
    let aborted = fetched.aborted().iter().map(|(producer_id, first_offset)| {
        let (producer_id, first_offset) = (producer_id.0, first_offset.0);
        AbortedTransaction { producer_id, first_offset, ..Default::default() }
    });
    let diverging = fetched.diverging().map(|(epoch, end_offset)| {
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
        preferred_read_replica: fetched.preferred_replica().unwrap_or(NodeId::NONE).0,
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
