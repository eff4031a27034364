//! Idempotent producers: sequence validation, deduplication, epochs and producer state.

use std::time::{Instant, SystemTime};

use blackbox::connection::{pipeline, produce_result};
use blackbox::wire::Batch;
use blackbox::{Broker, Running, Target, WAIT_TIMEOUT, target};
use client::{Client, requests};
use protocol::describe_producers_request::TopicRequest;
use protocol::produce_response::PartitionProduceResponse;
use protocol::{DescribeProducersRequest, ErrorCode, InitProducerIdRequest};

/// The time of the records of [`Batch`].
const TIMESTAMP: i64 = 1_700_000_000_000;

/// Epoch, sequence of the first record, number of records.
type Sent = (i16, i32, usize);
/// Error and base offset.
type Outcome = (ErrorCode, i64);

/// A producer whose epochs and sequences the test chooses.
struct RawProducer {
    client: Client,
    topic: &'static str,
    id: i64,
    timestamp: i64,
}

impl RawProducer {
    fn start(broker: &Broker, topic: &'static str) -> RawProducer {
        let mut client = broker.connection();
        let request = InitProducerIdRequest {
            transactional_id: None,
            transaction_timeout_ms: 60_000,
            ..Default::default()
        };
        let deadline = Instant::now() + WAIT_TIMEOUT;
        loop {
            let response = client.call_at(0, &request).expect("a response");
            match response.error_code {
                ErrorCode::NONE => {
                    return RawProducer {
                        client,
                        topic,
                        id: response.producer_id,
                        timestamp: TIMESTAMP,
                    };
                }
                ErrorCode::COORDINATOR_LOAD_IN_PROGRESS if Instant::now() < deadline => {}
                error => panic!("no id: {error}"),
            }
        }
    }

    /// Sends a batch and waits for the response.
    fn send(&mut self, epoch: i16, sequence: i32, count: usize) -> PartitionProduceResponse {
        let values = vec![b"value".to_vec(); count];
        let producer = (self.id, epoch, sequence);
        let batch = Batch { values, producer, timestamp: self.timestamp, ..Batch::default() };
        let request = requests::produce(self.topic, 0, -1, batch.encode());
        let mut response = self.client.call_at(8, &request).expect("a response");
        let produced = response.responses.remove(0).partition_responses.remove(0);
        assert!(produced.record_errors.is_empty(), "{produced:?}");
        produced
    }

    /// The error code, the error message and the number of a partition's producers.
    fn describe(&mut self, topic: &str, partition: i32) -> (ErrorCode, Option<String>, usize) {
        let partition_indexes = vec![partition];
        let topics =
            vec![TopicRequest { name: topic.into(), partition_indexes, ..Default::default() }];
        let request = DescribeProducersRequest { topics, ..Default::default() };
        let response = self.client.call_at(0, &request).expect("a response");
        assert_eq!(&*response.topics[0].name, topic);
        let [result] = &response.topics[0].partitions[..] else { panic!("{response:?}") };
        assert_eq!(result.partition_index, partition);
        let message = result.error_message.as_deref().map(str::to_owned);
        (result.error_code, message, result.active_producers.len())
    }

    /// Sends each batch and asserts its outcome.
    #[track_caller]
    fn check(&mut self, table: &[(Sent, Outcome)]) {
        for ((epoch, sequence, count), expected) in table {
            let produced = self.send(*epoch, *sequence, *count);
            let found = (produced.error_code, produced.base_offset);
            assert_eq!(found, *expected, "epoch {epoch}, sequence {sequence}: {produced:?}");
        }
    }
}

const OUT_OF_ORDER: Outcome = (ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER, -1);

#[test]
fn only_the_last_five_batches_are_deduplicated() {
    let broker = Broker::shared();
    broker.client().create_topic("idem-five", 1, &[]);
    let mut raw = RawProducer::start(broker, "idem-five");
    raw.check(&[
        ((0, 0, 3), (ErrorCode::NONE, 0)),
        ((0, 0, 3), (ErrorCode::NONE, 0)),
        ((0, 5, 1), OUT_OF_ORDER),
        ((0, 3, 3), (ErrorCode::NONE, 3)),
        ((0, 6, 3), (ErrorCode::NONE, 6)),
        ((0, 9, 3), (ErrorCode::NONE, 9)),
        ((0, 12, 3), (ErrorCode::NONE, 12)),
        ((0, 15, 3), (ErrorCode::NONE, 15)),
        ((0, 0, 3), OUT_OF_ORDER),
        ((0, 3, 3), (ErrorCode::NONE, 3)),
        ((0, 4, 2), OUT_OF_ORDER),
        ((0, 15, 3), (ErrorCode::NONE, 15)),
    ]);
    assert_eq!(broker.client().end_offset("idem-five", 0), 18);
    let segment = broker.data().join(format!("idem-five-0/{:020}.log", 0));
    let dump = broker.kafka(&format!("dump-log --files {}", segment.display())).ok().stdout;
    let batches = dump.lines().filter_map(|line| Some(line.split_once(" producerId:")?.0));
    let expected = [0, 3, 6, 9, 12, 15].map(|first| {
        let last = first + 2;
        format!(
            "baseOffset: {first} lastOffset: {last} count: 3 baseSequence: {first} \
             lastSequence: {last}"
        )
    });
    assert_eq!(batches.collect::<Vec<_>>(), expected);
}

#[test]
fn epoch_bump_resets_the_sequence_and_fences_the_old_epoch() {
    let broker = Broker::shared();
    broker.client().create_topic("idem-epochs", 1, &[]);
    let mut raw = RawProducer::start(broker, "idem-epochs");
    raw.check(&[
        // An unknown producer may start at any sequence.
        ((0, i32::MAX - 1, 3), (ErrorCode::NONE, 0)),
        ((0, i32::MAX - 1, 3), (ErrorCode::NONE, 0)),
        ((0, 1, 2), (ErrorCode::NONE, 3)),
        ((1, 3, 1), OUT_OF_ORDER),
        ((1, 0, 1), (ErrorCode::NONE, 5)),
        ((0, 3, 1), (ErrorCode::INVALID_PRODUCER_EPOCH, -1)),
        ((0, 1, 2), (ErrorCode::INVALID_PRODUCER_EPOCH, -1)),
        ((1, 0, 1), (ErrorCode::NONE, 5)),
        ((-1, 0, 1), (ErrorCode::INVALID_PRODUCER_EPOCH, -1)),
        ((1, -1, 1), (ErrorCode::INVALID_RECORD, -1)),
    ]);
    let first = PartitionProduceResponse {
        error_code: ErrorCode::NONE,
        base_offset: 6,
        log_append_time_ms: -1,
        log_start_offset: 0,
        error_message: None,
        ..Default::default()
    };
    assert_eq!(raw.send(1, 1, 1), first);
    let duplicate = PartitionProduceResponse { log_append_time_ms: TIMESTAMP, ..first.clone() };
    assert_eq!(raw.send(1, 1, 1), duplicate, "a duplicate returns the batch's timestamp");
    let gap = ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER;
    assert_eq!(
        raw.send(1, 9, 1),
        PartitionProduceResponse { error_code: gap, base_offset: -1, ..first }
    );
    assert_eq!(broker.client().end_offset("idem-epochs", 0), 7);
}

#[test]
fn transactional_batch_without_a_transactional_id_is_rejected() {
    let broker = Broker::shared();
    broker.client().create_topic("idem-transactional", 1, &[]);
    let mut raw = RawProducer::start(broker, "idem-transactional");
    let batch = Batch { attributes: 0x10, producer: (raw.id, 0, 0), ..Batch::default() };
    let response = raw.client.call_at(8, &requests::produce(raw.topic, 0, -1, batch.encode()));
    let denied = (ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED, -1);
    assert_eq!(produce_result(&response.expect("a response")), denied);
}

#[test]
fn pipelined_batches_are_validated_against_each_other() {
    let broker = Broker::shared();
    broker.client().create_topic("idem-together", 1, &[]);
    let mut raw = RawProducer::start(broker, "idem-together");
    let sequences = [0, 1, 2, 1, 2, 4, 3, 0];
    let requests = sequences.map(|sequence| {
        let batch = Batch { producer: (raw.id, 0, sequence), ..Batch::default() };
        requests::produce(raw.topic, 0, -1, batch.encode())
    });
    let in_flight = pipeline(&mut raw.client, 8, requests).expect("sending batches");
    let result = |sent| produce_result(&raw.client.receive(sent).expect("a response"));
    let results: Vec<_> = in_flight.into_iter().map(result).collect();
    let at = |offset| (ErrorCode::NONE, offset);
    assert_eq!(results, [at(0), at(1), at(2), at(1), at(2), OUT_OF_ORDER, at(3), at(0)]);
}

#[test]
fn producers_are_described() {
    let broker = Broker::shared();
    broker.client().create_topic("idem-described", 1, &[]);
    let mut raw = RawProducer::start(broker, "idem-described");
    raw.check(&[((0, 0, 3), (ErrorCode::NONE, 0)), ((1, 0, 1), (ErrorCode::NONE, 3))]);
    broker
        .kafka("transactions describe-producers --topic idem-described --partition 0")
        .ok()
        .prints(&format!(
            "ProducerId\tProducerEpoch\tLatestCoordinatorEpoch\tLastSequence\tLastTimestamp\t\
             CurrentTransactionStartOffset\t\n\
             {:<10}\t1            \t-1                    \t0           \t{TIMESTAMP}\t\
             None                         \t",
            raw.id
        ));
    for (topic, partition, expected) in [
        ("idem-described", 0, (ErrorCode::NONE, false, 1)),
        ("idem-described", 1, (ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, false, 0)),
        ("idem-absent", 0, (ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, true, 0)),
        ("no name", 0, (ErrorCode::INVALID_TOPIC_EXCEPTION, true, 0)),
    ] {
        let (error, message, count) = raw.describe(topic, partition);
        assert_eq!((error, message.is_some(), count), expected, "{topic}-{partition}: {message:?}");
    }
}

#[test]
fn idle_producer_state_expires() {
    let broker = Broker::start(&[
        ("producer.id.expiration.ms", "500"),
        ("producer.id.expiration.check.interval.ms", "100"),
    ]);
    broker.client().create_topic("idem-old", 1, &[]);
    let mut raw = RawProducer::start(&broker, "idem-old");
    raw.check(&[((0, 0, 1), (ErrorCode::NONE, 0))]);
    let started = Instant::now();
    while raw.describe("idem-old", 0) != (ErrorCode::NONE, None, 0) {
        assert!(started.elapsed() < WAIT_TIMEOUT, "the producer has not expired");
    }
    raw.check(&[((0, 77, 1), (ErrorCode::NONE, 1))]);
}

#[test]
fn producer_state_survives_clean_and_unclean_restarts() {
    let mut broker = Broker::start(&[("log.flush.interval.messages", "1")]);
    broker.client().create_topic("idem-kept", 1, &[]);
    let id = RawProducer::start(&broker, "idem-kept").id;
    // In Kafka, only current timestamps keep the producer within `producer.id.expiration.ms`.
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).expect("a time after 1970");
    let timestamp = i64::try_from(now.as_millis()).expect("a valid timestamp");
    let mut end = 0;
    for kill in [false, true, true, false] {
        let sequence = i32::try_from(end).expect("a few records");
        let start = |broker: &Broker| {
            let client = broker.connection();
            RawProducer { client, topic: "idem-kept", id, timestamp }
        };
        start(&broker).check(&[
            ((0, sequence, 2), (ErrorCode::NONE, end)),
            ((0, sequence + 2, 1), (ErrorCode::NONE, end + 2)),
            ((0, sequence, 2), (ErrorCode::NONE, end)),
        ]);
        if kill {
            broker.kill()
        } else {
            broker.stop()
        }
        broker.start_and_wait();
        start(&broker).check(&[
            ((0, sequence + 2, 1), (ErrorCode::NONE, end + 2)),
            ((0, sequence + 4, 1), OUT_OF_ORDER),
            ((0, sequence + 3, 3), (ErrorCode::NONE, end + 3)),
        ]);
        end += 6;
    }
    assert_eq!(broker.client().end_offset("idem-kept", 0), end);
}

#[test]
fn a_java_producer_writes_each_record_once_though_the_broker_is_killed() {
    const RECORDS: usize = 120_000;
    // Kafka takes longer to restart than the producer waits for metadata.
    let kills = if target() == Target::Kafka { 1 } else { 3 };
    let mut broker = Broker::start(&[]);
    broker.client().create_topic("idem-once", 1, &[]);
    let mut producer = Running::start(&mut broker.kafka_command(&format!(
        "producer-perf-test --topic idem-once --num-records {RECORDS} --payload-monotonic \
         --throughput 8000 --reporting-interval 1000"
    )));
    for _ in 0..kills {
        producer.wait_for("records sent");
        broker.kill();
        broker.start_and_wait();
    }
    producer.finish().ok().says(&format!("{RECORDS} records sent"));
    let consumed = broker.client().read_values("idem-once", 0);
    assert_eq!(consumed.len(), RECORDS);
    let wrong = consumed.iter().zip(0..).find(|(value, number)| **value != format!("{number}"));
    assert_eq!(wrong, None, "a record is lost, duplicated or reordered");
    assert_eq!(broker.client().end_offset("idem-once", 0), RECORDS as i64);
}
