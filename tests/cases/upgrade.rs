//! A data directory that a released version wrote opens with nothing lost.
//! `tests/fixtures/README.md` describes the fixture.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use blackbox::wire::{Batch, NONE};
use blackbox::{Broker, Running, await_that, segments};

use crate::load::{Client, Record};

const OUT_OF_ORDER_SEQUENCE_NUMBER: i16 = 45;
const UNKNOWN_TOPIC_OR_PARTITION: i16 = 3;
/// Records in each partition, one a batch.
const RECORDS: i32 = 30;
/// The first id that a cluster gives out.
const PRODUCER_ID: i64 = 0;
/// Producer state expires by the timestamps of its records, so these are from the year 2200.
const FUTURE_MS: i64 = 7_258_118_400_000;
/// The last record of each of the four keys in the closed segments, then the active segment.
const COMPACTED: std::ops::Range<i32> = 16..RECORDS;
/// The fixture's group offsets must not expire.
const KEEP_OFFSETS: (&str, &str) = ("offsets.retention.minutes", "2147483647");

#[test]
fn format_1_opens_after_a_clean_shutdown() {
    let mut broker = restore("format-1");
    broker.start_again();
    check_configs(&broker);
    check_and_append(&mut broker);
}

/// Without the marker and the recovery points, every segment goes through recovery.
#[test]
fn format_1_opens_after_a_crash() {
    let mut broker = restore("format-1");
    for file in [".kafka_cleanshutdown", "recovery-point-offset-checkpoint"] {
        fs::remove_file(broker.data().join(file)).expect("the fixture has it");
    }
    broker.start_again();
    check_and_append(&mut broker);
}

fn check_configs(broker: &Broker) {
    let topics = broker.kafka("configs --describe --entity-type topics").ok();
    topics.says("cleanup.policy=compact ").says("max.message.bytes=54321 ");
    let node = broker.kafka("configs --describe --broker 1").ok();
    node.says("DYNAMIC_BROKER_CONFIG:message.max.bytes=765432")
        .says("DYNAMIC_DEFAULT_BROKER_CONFIG:message.max.bytes=876543");
}

fn check_and_append(broker: &mut Broker) {
    let mut client = Client::new(broker.port());
    assert_eq!(client.partitions("events").len(), 2);
    assert_eq!(client.read_all("events", 0), records(0..RECORDS));
    assert_eq!(client.read_all("events", 1), records(13..RECORDS));
    assert_eq!(client.read_all("table", 0), records(COMPACTED));
    assert_eq!(client.topic_error("deleted"), Some(UNKNOWN_TOPIC_OR_PARTITION));
    for (group, offset) in [("standalone", 17), ("consumers", 30)] {
        assert_eq!(client.insist("load the group", |it| it.committed(group, "table")), offset);
    }
    // The producer's state tells a gap and a retry from the next batch.
    let mut produce = |number| client.produce("events", 0, &batch("events", number));
    assert_eq!(produce(RECORDS + 1), Some((OUT_OF_ORDER_SEQUENCE_NUMBER, -1)));
    assert_eq!(produce(RECORDS - 1), Some((NONE, i64::from(RECORDS - 1))));
    assert_eq!(produce(RECORDS), Some((NONE, i64::from(RECORDS))));
    assert!(client.insist("give out a producer id", Client::producer_id) > PRODUCER_ID);
    assert_eq!(client.create_topic("new", 1, &[]), Some(NONE));

    broker.stop();
    broker.start_again();
    assert_eq!(client.read_all("events", 0), records(0..RECORDS + 1));
    assert_eq!(client.topic_error("new"), Some(NONE));
}

#[test]
#[ignore = "writes tests/fixtures/new with the binary under test"]
fn write_fixture() {
    let mut broker = Broker::start(&[
        ("log.cleaner.backoff.ms", "100"),
        ("log.segment.delete.delay.ms", "0"),
        ("metadata.log.max.record.bytes.between.snapshots", "2000"),
        ("metadata.max.idle.interval.ms", "0"),
    ]);
    let mut client = Client::new(broker.port());
    assert_eq!(client.insist("give out a producer id", Client::producer_id), PRODUCER_ID);
    // Records are a second apart, so a segment holds ten.
    let common = [("segment.ms", "9500"), ("retention.ms", "-1"), ("index.interval.bytes", "200")];
    let events = [("message.timestamp.after.max.ms", "9223372036854775807")];
    let table = [("cleanup.policy", "compact"), ("min.cleanable.dirty.ratio", "0")];
    for (topic, partitions, own) in
        [("events", 2, &events[..]), ("table", 1, &table), ("deleted", 1, &[])]
    {
        assert_eq!(client.create_topic(topic, partitions, &[&common, own].concat()), Some(NONE));
        for partition in 0..partitions {
            client.insist("lead the partition", |client| client.bounds(topic, partition));
            for number in 0..RECORDS {
                let produced = client.produce(topic, partition, &batch(topic, number));
                assert_eq!(produced, Some((NONE, i64::from(number))));
            }
        }
    }
    assert_eq!(segments(&broker.data().join("events-0")).len(), 3);
    assert_eq!(client.delete_topic("deleted"), Some(NONE));
    await_that("the table is compacted", || client.read_all("table", 0) == records(COMPACTED));
    let offsets = broker.path("offsets.json");
    let json = r#"{"version":1,"partitions":[{"topic":"events","partition":1,"offset":13}]}"#;
    fs::write(&offsets, json).expect("writing");
    for line in [
        &format!("delete-records --offset-json-file {}", offsets.display()),
        "console-consumer --topic table --group consumers --from-beginning --max-messages 14",
        "configs --alter --topic events --add-config max.message.bytes=54321",
        "configs --alter --broker 1 --add-config message.max.bytes=765432",
        "configs --alter --broker-defaults --add-config message.max.bytes=876543",
    ] {
        broker.kafka(line).ok();
    }
    assert_eq!(client.commit("standalone", "table", 17), Some(NONE));
    broker.stop();
    copy(&broker.data(), &fixture("new"));
}

fn records(numbers: std::ops::Range<i32>) -> Vec<Record> {
    numbers.map(record).collect()
}

fn record(number: i32) -> Record {
    let (key, value) = (format!("key-{}", number % 4), format!("value-{number}"));
    Record { offset: number.into(), key: Some(key.into()), value: value.into() }
}

fn batch(topic: &str, number: i32) -> Vec<u8> {
    let Record { key, value, .. } = record(number);
    let mut batch = Batch { keys: Vec::from_iter(key), values: vec![value], ..Batch::default() };
    if topic == "events" {
        (batch.timestamp, batch.producer) = (FUTURE_MS, (PRODUCER_ID, 0, number));
    }
    batch.timestamp += 1_000 * i64::from(number);
    batch.encode()
}

fn restore(name: &str) -> Broker {
    let broker = Broker::prepare(&[KEEP_OFFSETS]);
    copy(&fixture(name), &broker.data());
    broker
}

fn fixture(name: &str) -> PathBuf {
    xtask::workspace_root().join("tests/fixtures").join(name)
}

fn copy(from: &Path, to: &Path) {
    assert!(!to.exists(), "{} already exists", to.display());
    Running::start(Command::new("cp").arg("-R").arg(from).arg(to)).finish().ok();
}
