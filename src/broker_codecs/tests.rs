//! Each direct codec against the generated one, on seeded random messages of every version.

use base::{LeaderEpoch, NodeId, Offset, PartitionIndex, ProducerId, Random, Uuid};
use bytes::Bytes;
use io_api::Part;
use protocol::produce_request::{PartitionProduceData, TopicProduceData};
use protocol::{
    DecodeError, ErrorCode, FetchRequest, FetchResponse, Message, ProduceRequest, Reader, Records,
    encode_request, encode_response,
};
use shard_messages::{Appended, Fetched, FetchedDetails, PartitionKey};

use super::*;

const ROUNDS: u64 = 30;
const CORRELATION_ID: i32 = 77;
/// Both sides of each size of a varint, and of the limits on copying.
const SIZES: [usize; 10] = [0, 1, 70, 126, 127, 2048, 2049, 16_382, 16_383, 70_000];

struct Values(Random);

impl Values {
    fn int(&mut self) -> i32 {
        self.0.next_u64() as i32
    }

    fn offset(&mut self) -> Offset {
        Offset(self.0.next_u64() as i64)
    }

    fn list<T>(&mut self, mut item: impl FnMut(&mut Self) -> T) -> Vec<T> {
        (0..self.0.below(4)).map(|_| item(self)).collect()
    }

    fn name(&mut self) -> String {
        "n".repeat([0, 1, 64, 65, 249][self.0.below(5) as usize])
    }

    fn records(&mut self) -> Bytes {
        vec![self.int() as u8; SIZES[self.0.below(10) as usize]].into()
    }

    fn key(&mut self) -> PartitionKey {
        let topic = Uuid([self.0.below(2) as u8 + 1; 16]);
        PartitionKey { topic, partition: PartitionIndex(self.int()) }
    }

    fn produce(&mut self) -> ProduceRequest {
        let topic_data = self.list(|it| TopicProduceData {
            name: it.name().into(),
            topic_id: it.key().topic,
            partition_data: it.list(|it| PartitionProduceData {
                index: it.int(),
                records: Some(Records::Bytes(it.records())),
                ..Default::default()
            }),
            ..Default::default()
        });
        let transactional_id = self.0.chance(50).then(|| self.name().into());
        let (acks, timeout_ms) = (self.int() as i16, self.int());
        ProduceRequest { transactional_id, acks, timeout_ms, topic_data, ..Default::default() }
    }

    fn session(&mut self) -> SessionUpdate {
        let position = |it: &mut Self| FollowerPosition {
            leader_epoch: LeaderEpoch(it.int()),
            offset: it.offset(),
            last_epoch: LeaderEpoch(it.int()),
            log_start: it.offset(),
            high_watermark: it.offset(),
        };
        let changed = self.list(|it| (it.key(), position(it)));
        SessionUpdate {
            id: self.int(),
            epoch: self.int(),
            changed,
            forgotten: self.list(Self::key),
        }
    }

    fn replica_fetch<'a>(&mut self, session: &'a SessionUpdate) -> ReplicaFetch<'a> {
        ReplicaFetch {
            replica: NodeId(self.int()),
            replica_epoch: self.offset().0,
            max_wait_ms: self.int(),
            min_bytes: self.int(),
            max_bytes: self.int(),
            partition_max_bytes: self.int(),
            session,
            received: Some(self.int().cast_unsigned()).filter(|it| it % 2 == 0),
        }
    }

    fn results(&mut self, version: i16, read_committed: bool) -> FetchResults {
        let partitions = self.list(|it| {
            let topic = match version {
                TOPIC_ID_FIRST_VERSION.. => TopicKey::Id(it.key().topic),
                _ => TopicKey::Name(it.name().into()),
            };
            let parts = it.list(|it| Part::Bytes(it.records()));
            let fetched = Fetched {
                high_watermark: it.offset(),
                last_stable_offset: it.offset(),
                log_start_offset: it.offset(),
                bytes: parts.iter().map(|part| part.len() as u32).sum(),
                parts: parts.into(),
                details: it.0.chance(50).then(|| {
                    Box::new(FetchedDetails {
                        aborted: it.list(|it| (ProducerId(it.offset().0), it.offset())),
                        preferred_replica: it.0.chance(50).then(|| NodeId(it.int())),
                        diverging: None,
                    })
                }),
                ..Fetched::empty()
            };
            (FetchKey { topic, partition: it.int() }, fetched)
        });
        FetchResults { session_id: self.int(), read_committed, partitions }
    }

    /// Checks an intact body, which `agrees` must accept, and damaged ones under an element limit.
    fn damage(&mut self, body: &Bytes, agrees: impl Fn(&Reader) -> bool) {
        assert!(agrees(&Reader::new(body.clone())), "a usual message was declined");
        for _ in 0..60 {
            let mut bytes = body.to_vec();
            let near_start = self.0.below(bytes.len().min(160) as u64) as usize;
            let at = if self.0.chance(50) { near_start } else { bytes.len() - 1 - near_start };
            match self.0.below(4) {
                0 => bytes.truncate(at),
                1 => bytes[at] ^= 1 << self.0.below(8),
                _ => bytes[at] = [0, 1, 2, 0x80, 0xff][self.0.below(5) as usize],
            }
            let mut reader = Reader::new(bytes.into());
            reader.limit_elements(self.0.below(40) as usize);
            agrees(&reader);
        }
    }
}

fn for_each_case(first: i16, last: i16, mut check: impl FnMut(&mut Values, i16, &mut Encoder)) {
    let (mut values, mut encoder) = (Values(Random::new(1)), Encoder::default());
    for _ in 0..ROUNDS {
        (first..=last).for_each(|version| check(&mut values, version, &mut encoder));
    }
}

fn latest<M: Message>() -> i16 {
    *M::VERSIONS.end()
}

/// The message and its count of elements.
fn generated<M: Message>(body: &Reader, version: i16) -> Result<(M, usize), DecodeError> {
    let mut reader = body.clone();
    Ok((M::decode(&mut reader, version)?, body.elements_left() - reader.elements_left()))
}

fn joined(parts: &[Part]) -> Bytes {
    let bytes = parts.iter().map(|part| match part {
        Part::Bytes(bytes) => &bytes[..],
        Part::File(_) => unreachable!("the tests have no files"),
    });
    Vec::from_iter(bytes).concat().into()
}

fn with_records(results: FetchResults) -> FetchResponse {
    let (mut response, gaps) = results.to_response();
    for partition in response.responses.iter_mut().flat_map(|topic| &mut topic.partitions) {
        if let Some(Records::External { slot, .. }) = partition.records {
            partition.records = Some(Records::Bytes(joined(&gaps[slot as usize])));
        }
    }
    response
}

#[test]
fn produce_requests_agree() {
    for_each_case(3, latest::<ProduceRequest>(), |values, version, _| {
        let body = values.produce().to_bytes(version).unwrap();
        values.damage(&body, |body| {
            let mut flat = Produce::default();
            let Some(elements) = flat.read(body, version) else { return false };
            let (request, expected) = generated::<ProduceRequest>(body, version).unwrap();
            assert_eq!((flat, elements), (request.into(), expected));
            true
        });
    });
}

#[test]
fn produce_responses_agree() {
    for_each_case(3, latest::<ProduceRequest>(), |values, version, encoder| {
        let (request, header) = (Produce::from(values.produce()), (version, CORRELATION_ID));
        let mut results = Vec::from_iter(request.partitions.iter().map(|_| Appended {
            base_offset: values.offset(),
            log_append_time_ms: values.offset().0,
            log_start_offset: values.offset(),
            ..Appended::rejected(ErrorCode::NONE, None)
        }));
        let (response, mut parts) = (request.response(&mut results.iter()), Vec::new());
        assert!(request.encode_response(results.iter(), header, encoder, &mut parts));
        if let Some(last) = results.last_mut() {
            last.error = ErrorCode::CORRUPT_MESSAGE;
            assert!(!request.encode_response(results.iter(), header, encoder, &mut parts));
        }
        let expected = encode_response::<ProduceRequest>(CORRELATION_ID, version, &response);
        assert_eq!(joined(&parts), expected.unwrap().into_bytes());
    });
}

#[test]
fn received_fetch_requests_agree() {
    for_each_case(11, latest::<FetchRequest>(), |values, version, _| {
        let session = values.session();
        let mut request = values.replica_fetch(&session).to_request();
        (request.rack_id, request.isolation_level) = (values.name().into(), values.int() as i8);
        if version < 15 {
            request.replica_id = std::mem::take(&mut request.replica_state).replica_id;
            // A follower streams only in the latest version.
            request.unknown_tags.0.clear();
        }
        for topic in &mut request.topics {
            topic.topic = values.name().into();
            if version < 12 {
                topic.partitions.iter_mut().for_each(|it| it.last_fetched_epoch = -1);
            }
        }
        let body = request.to_bytes(version).unwrap();
        let agrees = |body: &Reader, version| {
            let mut flat = Fetch::default();
            let Some(elements) = flat.read(body, version) else { return false };
            let (request, expected) = generated(body, version).unwrap();
            assert_eq!((flat, elements), (Fetch::of(&request, version), expected));
            true
        };
        values.damage(&body, |body| agrees(body, version));
        // It may have tagged fields that this version lacks.
        agrees(&Reader::new(body), version - 1);
    });
}

#[test]
fn sent_fetch_requests_agree() {
    for_each_case(15, latest::<FetchRequest>(), |values, version, encoder| {
        let session = values.session();
        let fetch = values.replica_fetch(&session);
        let frame = encode_request(CORRELATION_ID, Some("id".into()), version, &fetch.to_request());
        let expected = (version == latest::<FetchRequest>()).then(|| frame.unwrap().into_bytes());
        assert_eq!(fetch.encode((version, CORRELATION_ID), "id", encoder), expected);
    });
}

#[test]
fn sent_fetch_responses_agree() {
    for_each_case(11, latest::<FetchRequest>(), |values, version, encoder| {
        let (read_committed, mut parts) = (values.0.chance(50), Vec::new());
        let mut results = values.results(version, read_committed);
        if let Some((_, fetched)) = results.partitions.last_mut().filter(|_| values.0.chance(30)) {
            *fetched = Fetched::rejected(ErrorCode::OFFSET_OUT_OF_RANGE);
        }
        assert!(results.encode((version, CORRELATION_ID), encoder, &mut parts));
        let frame =
            encode_response::<FetchRequest>(CORRELATION_ID, version, &with_records(results));
        assert_eq!(joined(&parts), frame.unwrap().into_bytes());
    });
}

#[test]
fn fetch_responses_with_leader_hints_or_diverging_epochs_are_declined() {
    let diverging = Some((LeaderEpoch(1), Offset(2)));
    for fetched in [
        Fetched::rejected(ErrorCode::NOT_LEADER_OR_FOLLOWER),
        Fetched::rejected(ErrorCode::FENCED_LEADER_EPOCH),
        Fetched {
            details: Some(Box::new(FetchedDetails { diverging, ..Default::default() })),
            ..Fetched::empty()
        },
    ] {
        let partitions =
            vec![(FetchKey { topic: TopicKey::Id(Uuid::ZERO), partition: 0 }, fetched)];
        let results = FetchResults { session_id: 1, read_committed: false, partitions };
        assert!(!results.encode((18, 0), &mut Encoder::default(), &mut Vec::new()));
    }
}

#[test]
fn received_fetch_responses_agree() {
    for_each_case(13, latest::<FetchRequest>(), |values, version, _| {
        let body = with_records(values.results(version, false)).to_bytes(version).unwrap();
        values.damage(&body, |body| {
            let mut flat = ReplicaResponse::default();
            let Some(()) = flat.read(body, version) else { return false };
            assert_eq!(flat, generated::<FetchResponse>(body, version).unwrap().0.into());
            true
        });
    });
}

#[test]
fn the_count_of_a_stream_matches_its_stored_bytes() {
    // The request ends with the tag 10003, the size and the count.
    const STORED: &[u8] = &[0x93, 0x4e, 4, 1, 2, 3, 4];
    let version = latest::<FetchRequest>();
    for_each_case(version, version, |values, version, encoder| {
        let (session, received) = (values.session(), Some(0x0102_0304));
        let fetch = ReplicaFetch { received, ..values.replica_fetch(&session) };
        assert!(fetch.encode((version, CORRELATION_ID), "", encoder).unwrap().ends_with(STORED));
        let body = fetch.to_request().to_bytes(version).unwrap();
        assert!(body.ends_with(STORED));
        let (body, mut flat) = (Reader::new(body), Fetch::default());
        assert!(flat.read(&body, version).is_some());
        let (request, _) = generated::<FetchRequest>(&body, version).unwrap();
        assert_eq!([flat.received, Fetch::of(&request, version).received], [received; 2]);
    });
}
