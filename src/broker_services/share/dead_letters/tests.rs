use base::{PartitionIndex, Uuid};
use broker_replicas::fixture::{Fixture, Network, SentRequest, TOPIC};
use io_api::Part;
use protocol::produce_response::{PartitionProduceResponse, TopicProduceResponse};
use protocol::{ConfigRecord, FeatureLevelRecord, ProduceRequest, ProduceResponse, Records};
use records::{BatchBuilder, Batches, Codec, NewRecord};
use shard_messages::{AppendResult, Appended, Fetched, Request};

use super::originals::{Originals, Seek};
use super::*;

const DLQ: Uuid = Uuid([5; 16]);
const TOPIC_NAME: &str = "errors.deadletterqueue.topic.name";
const ENABLED: &str = "errors.deadletterqueue.group.enable";

struct Harness {
    fixture: Fixture,
    network: Network,
    writer: DeadLetterWriter,
}

impl Harness {
    /// The letters of `t-3` go to `dlq.t-1`, which has this leader, or does not exist.
    fn new(settings: &str, leader: Option<i32>) -> Self {
        let mut fixture = Fixture::new(settings);
        fixture.register_broker(2);
        fixture.create_topic("t", TOPIC, &[1; 4]);
        let mut harness = Self {
            fixture,
            network: Network::new(),
            writer: DeadLetterWriter::new(Tuning::DEFAULT),
        };
        harness.configure("g", TOPIC_NAME, "dlq.t");
        leader.into_iter().for_each(|leader| harness.create_topic(leader));
        harness
    }

    fn create_topic(&mut self, leader: i32) {
        self.fixture.create_topic("dlq.t", DLQ, &[9, leader]);
        self.configure("dlq.t", ENABLED, "true");
    }

    fn configure(&mut self, resource: &str, name: &str, value: &str) {
        self.fixture.replay(ConfigRecord {
            resource_type: if resource.len() == 1 { 32 } else { 2 },
            resource_name: resource.into(),
            name: name.into(),
            value: Some(value.into()),
            ..Default::default()
        });
    }

    fn submit(&mut self, tag: u64, first: i64, last: i64) {
        self.submit_for("g", 3, tag, (first, last));
    }

    fn submit_for(&mut self, group: &str, partition: i32, tag: u64, (first, last): (i64, i64)) {
        let (partition, group) = (PartitionIndex(partition), group.into());
        let letters = DeadLetters {
            key: ShareKey { topic: TOPIC, partition, group },
            first_offset: Offset(first),
            last_offset: Offset(last),
            delivery_count: 2,
            cause: DeadLetterCause::Rejected,
        };
        self.writer.submit(tag, letters);
    }

    fn turn(&mut self) -> Vec<SentRequest> {
        let config = self.fixture.setup.config.clone();
        let (cx, client) = (&mut self.fixture.cx(), &mut self.network.client);
        self.writer.on_time(cx);
        self.writer.process_responses(cx, client);
        self.writer.flush(cx, client, &config);
        self.network.requests(&mut self.fixture)
    }

    fn respond(&mut self, sent: &SentRequest, error_code: ErrorCode) {
        let row = PartitionProduceResponse { index: 1, error_code, ..Default::default() };
        let partition_responses = vec![row];
        let topic =
            TopicProduceResponse { topic_id: DLQ, partition_responses, ..Default::default() };
        let response = ProduceResponse { responses: vec![topic], ..Default::default() };
        self.network.respond::<ProduceRequest>(&mut self.fixture, sent, &response);
        self.turn();
    }

    /// Plays the local replicas until the writer is done. Returns the batches and the turns.
    fn run_locally(&mut self, log: &[Bytes]) -> (Vec<Bytes>, usize) {
        let (mut appended, mut turns) = (Vec::new(), 0);
        while self.writer.pending() > 0 {
            turns += 1;
            assert!(self.turn().is_empty() && turns < 1_000);
            for (_, id, request) in self.fixture.requests() {
                match request {
                    Request::Append(request) => {
                        assert_eq!(ReplyReceiver::of(id), Some(ReplyReceiver::DeadLetterWrite));
                        appended.push(request.partitions[0].records.clone());
                        let partitions = vec![Appended::rejected(ErrorCode::NONE, None)];
                        let result = AppendResult { partitions, times: Default::default() };
                        self.writer.on_appended(&self.fixture.cx(), id, result);
                    }
                    Request::Fetch(params) => {
                        assert_eq!(ReplyReceiver::of(id), Some(ReplyReceiver::DeadLetterRead));
                        let batches = log.iter().cloned().flat_map(Batches::new).flatten();
                        let from = params.partitions[0].offset;
                        let first = batches.filter(|it| it.header().next_offset() > from).take(1);
                        let parts = Vec::from_iter(first.map(|it| Part::Bytes(it.bytes().clone())));
                        let fetched = Fetched { parts: parts.into(), ..Fetched::empty() };
                        self.writer.on_fetched(self.fixture.cx().now.mono, id, vec![fetched]);
                    }
                    other => panic!("unexpected {other:?}"),
                }
            }
        }
        (appended, turns)
    }

    /// The completed tags, and the counts of written and failed letters.
    fn outcome(&mut self) -> (Vec<u64>, u64, u64) {
        let DeadLetterCounts { written, failed } = self.writer.counts();
        (std::iter::from_fn(|| self.writer.next_result()).collect(), written, failed)
    }
}

/// The header values of each letter, followed by its key and the size of its value.
fn letters(batches: &[Bytes]) -> Vec<String> {
    let mut letters = Vec::new();
    for batch in batches.iter().cloned().flat_map(Batches::new) {
        let mut reader = batch.unwrap().records(usize::MAX).unwrap();
        while let Some(record) = reader.next_record().unwrap() {
            let texts = record.headers.take(5).filter_map(|it| it.value).chain(record.key);
            let mut words: Vec<_> = texts.map(|it| String::from_utf8_lossy(it).into()).collect();
            words.extend(record.value.map(|value| value.len().to_string()));
            letters.push(words.join(" "));
        }
    }
    letters
}

/// A compressed batch of records with these offsets and value sizes.
fn source(records: &[(i64, usize)]) -> Bytes {
    let mut builder = BatchBuilder::new(Offset(records[0].0), Codec::Zstd.into());
    for (offset, size) in records {
        let (key, value) = (format!("k{offset}"), vec![0; *size]);
        let record =
            NewRecord { key: Some(key.as_bytes()), value: Some(&value), ..Default::default() };
        builder.append_at(Offset(*offset), &record);
    }
    builder.build().bytes().clone()
}

#[test]
fn a_group_has_dead_letters_with_a_topic_name_and_share_version_2() {
    let mut harness = Harness::new("", None);
    for (feature_level, topic, expected) in
        [(1, "dlq.t", false), (2, "dlq.t", true), (2, "", false)]
    {
        let name = "share.version".into();
        harness.fixture.replay(FeatureLevelRecord { name, feature_level, ..Default::default() });
        harness.configure("g", TOPIC_NAME, topic);
        assert_eq!(dead_letters_enabled(&harness.fixture.view.image, "g"), expected);
    }
}

#[test]
fn ranges_share_a_batch_that_is_retried_until_its_deadline() {
    let mut harness = Harness::new("", Some(2));
    harness.submit(1, 5, 6);
    harness.submit(2, 9, 9);
    let sent = harness.turn().remove(0);
    let mut request = sent.body::<ProduceRequest>();
    let data = request.topic_data[0].partition_data.remove(0);
    let Some(Records::Bytes(batch)) = data.records else { panic!("no records") };
    assert_eq!((request.acks, data.index), (-1, 1));
    assert_eq!(letters(&[batch]), ["t 3 5 g 2", "t 3 6 g 2", "t 3 9 g 2"]);
    harness.respond(&sent, ErrorCode::NOT_ENOUGH_REPLICAS);
    assert_eq!(harness.outcome(), (vec![], 0, 0));
    harness.fixture.advance(BACKOFF_MIN);
    let sent = harness.turn().remove(0);
    harness.respond(&sent, ErrorCode::NONE);
    assert_eq!(harness.outcome(), (vec![1, 2], 3, 0));

    harness.submit(3, 10, 13);
    let sent = harness.turn().remove(0);
    harness.fixture.advance(TIMEOUT);
    harness.respond(&sent, ErrorCode::NOT_ENOUGH_REPLICAS);
    assert_eq!((harness.outcome(), harness.writer.pending()), ((vec![3], 3, 4), 0));
}

#[test]
fn a_group_with_an_unwritable_topic_does_not_stop_another() {
    let mut harness = Harness::new("", Some(2));
    harness.fixture.create_topic("dlq.offline", Uuid([6; 16]), &[-1]);
    harness.configure("dlq.offline", ENABLED, "true");
    harness.configure("h", TOPIC_NAME, "dlq.offline");
    (0..TASKS_MAX.default_count() as i32)
        .for_each(|partition| harness.submit_for("h", partition, 0, (0, 0)));
    harness.submit(1, 0, 0);
    let sent = harness.turn().remove(0);
    harness.respond(&sent, ErrorCode::NONE);
    assert_eq!(harness.outcome(), (vec![1], 1, 0));
    // Every batch has the whole timeout, however long it has waited for a task.
    for round in 1..=TASKS_MAX.default_count() / admission::TASKS_PER_GROUP_MAX {
        harness.fixture.advance(TIMEOUT);
        (0..2).for_each(|_| drop(harness.turn()));
        assert_eq!(harness.outcome().2, (round * admission::TASKS_PER_GROUP_MAX) as u64);
    }
    assert_eq!(harness.writer.pending(), 0);
}

#[test]
fn a_topic_that_does_not_qualify_gets_nothing() {
    for (settings, resource, name, value) in [
        ("", "dlq.t", ENABLED, "false"),
        ("", "g", TOPIC_NAME, "dlq.missing"),
        ("errors.deadletterqueue.topic.name.prefix=dead.", "g", TOPIC_NAME, "dlq.t"),
        ("errors.deadletterqueue.auto.create.topics.enable=true", "g", TOPIC_NAME, "dlq.a b"),
    ] {
        let mut harness = Harness::new(settings, Some(2));
        harness.configure(resource, name, value);
        harness.submit(1, 0, 4);
        harness.submit(2, 7, 7);
        assert!(harness.turn().is_empty() && harness.writer.take_missing_topics().is_empty());
        assert_eq!(harness.outcome(), (vec![1, 2], 0, 6), "{settings} {value}");
    }
}

#[test]
fn a_missing_topic_is_created_if_the_broker_allows_it() {
    let mut harness = Harness::new("errors.deadletterqueue.auto.create.topics.enable=true", None);
    harness.submit(1, 0, 0);
    harness.turn();
    let topic = harness.writer.take_missing_topics().remove(0);
    assert_eq!((&*topic.name, &*topic.configs[0].name), ("dlq.t", ENABLED));
    harness.create_topic(1);
    harness.writer.on_metadata();
    assert_eq!(letters(&harness.run_locally(&[]).0), ["t 3 0 g 2"]);
}

#[test]
fn copies_respect_the_size_limit_and_skip_missing_records() {
    let mut harness = Harness::new("", Some(1));
    harness.configure("g", "errors.deadletterqueue.copy.record.enable", "true");
    harness.configure("dlq.t", "max.message.bytes", "1000");
    harness.submit(1, 1, 6);
    harness.submit(2, 0, 0);
    let log = [source(&[(0, 1), (1, 400), (2, 500)]), source(&[(3, 900), (5, 2)])];
    let (batches, _) = harness.run_locally(&log);
    assert!(batches.iter().all(|batch| batch.len() <= 1_000));
    let expected =
        ["1 g 2 k1 400", "2 g 2 k2 500", "3 g 2", "4 g 2", "5 g 2 k5 2", "6 g 2", "0 g 2 k0 1"];
    assert_eq!(letters(&batches), expected.map(|it| format!("t 3 {it}")));
    assert_eq!(harness.outcome(), (vec![1, 2], 7, 0));
}

#[test]
fn a_failed_file_read_is_repeated_once() {
    let fixture = &mut Harness::new("", Some(1)).fixture;
    let key = ShareKey { topic: TOPIC, partition: PartitionIndex(3), group: "g".into() };
    for (second_read, is_found) in [(Some(source(&[(0, 1)])), true), (None, false)] {
        let mut originals = Originals::default();
        let mut seek = |originals: &mut Originals| {
            let mut budget = TURN_BYTES_MAX.default_count();
            originals.seek(&mut fixture.cx(), (Token::NONE, &key), Offset(0), 1 << 20, &mut budget)
        };
        for read in [None, second_read] {
            assert_eq!(seek(&mut originals), Seek::Reading);
            originals.on_file_read(read);
        }
        assert_eq!((seek(&mut originals), originals.current().is_some()), (Seek::Done, is_found));
    }
}

#[test]
fn a_large_source_batch_is_decoded_over_many_turns() {
    let mut harness = Harness::new("", Some(1));
    harness.configure("g", "errors.deadletterqueue.copy.record.enable", "true");
    harness.submit(1, 39, 39);
    let log = [source(&Vec::from_iter(
        (0..40).map(|offset| (offset, TURN_BYTES_MAX.default_count() / 2)),
    ))];
    let (batches, turns) = harness.run_locally(&log);
    assert_eq!(letters(&batches), ["t 3 39 g 2 k39 131072"]);
    assert!(turns >= 20, "{turns}");
}

#[test]
fn a_remote_original_is_awaited_until_a_deadline() {
    let timeout = originals::REMOTE_TIMEOUT;
    for (error, outage, expected) in [
        (ErrorCode::NONE, timeout / 2, "t 3 0 g 2 k0 1"),
        (ErrorCode::KAFKA_STORAGE_ERROR, timeout / 2, "t 3 0 g 2 k0 1"),
        (ErrorCode::KAFKA_STORAGE_ERROR, timeout, "t 3 0 g 2"),
        (ErrorCode::CORRUPT_MESSAGE, timeout / 2, "t 3 0 g 2"),
    ] {
        let mut harness = Harness::new("", Some(1));
        harness.configure("g", "errors.deadletterqueue.copy.record.enable", "true");
        harness.submit(1, 0, 0);
        for error in [ErrorCode::NONE, error] {
            harness.turn();
            let (_, id, _) = harness.fixture.requests().remove(0);
            let fetched = Fetched { is_remote: true, ..Fetched::rejected(error) };
            harness.writer.on_fetched(harness.fixture.cx().now.mono, id, vec![fetched]);
            harness.fixture.advance(outage);
        }
        assert_eq!(letters(&harness.run_locally(&[source(&[(0, 1)])]).0), [expected]);
    }
}
