//! The part that every fixture has: logs, producer state, configs and classic groups' offsets.

use std::fs;

use blackbox::wire::{Batch, NONE};
use blackbox::{Broker, await_that, segments};
use serde_json::json;

use super::FUTURE_MS;
use crate::acls::fixture;
use crate::load::{Client, Record};

const OUT_OF_ORDER_SEQUENCE_NUMBER: i16 = 45;
const UNKNOWN_TOPIC_OR_PARTITION: i16 = 3;
/// Records in each partition, one a batch.
const RECORDS: i32 = 30;
/// The first id that a cluster gives out.
const PRODUCER_ID: i64 = 0;
/// The last record of each of the four keys in the closed segments, then the active segment.
const COMPACTED: std::ops::Range<i32> = 16..RECORDS;

pub(super) fn write(broker: &Broker) {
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
}

/// Also appends, and restarts the broker.
pub(super) fn check(broker: &mut Broker) {
    check_configs(broker);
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

fn check_configs(broker: &Broker) {
    const TOPIC: i8 = 2;
    const BROKER: i8 = 4;
    let mut client = fixture::Client::connect(broker.port());
    // The value and its source: 1 is the topic, 2 this broker, 3 all brokers.
    for (resource_type, name, key, expected) in [
        (TOPIC, "table", "cleanup.policy", "compact 1"),
        (TOPIC, "events", "max.message.bytes", "54321 1"),
        (BROKER, "1", "message.max.bytes", "765432 2"),
        (BROKER, "", "message.max.bytes", "876543 3"),
    ] {
        let resource = json!({
            "ResourceType": resource_type, "ResourceName": name, "ConfigurationKeys": [key],
        });
        let configs = client.await_ok("DescribeConfigs", 4, resource);
        assert_eq!(configs.text("Value ConfigSource"), expected, "{key} of `{name}`");
    }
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
