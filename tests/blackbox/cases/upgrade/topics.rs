//! The part that every fixture has: logs, producer state, configs and classic groups' offsets.

use blackbox::responses::{await_ok, call_ok};
use blackbox::wire::Batch;
use blackbox::{Broker, NodeClient, PlainRecord, await_that, segments};
use client::{ConfigResource, requests};
use protocol::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use protocol::{DeleteRecordsRequest, ErrorCode};

use super::{FUTURE_MS, PAST_MS};

/// Records in each partition, one a batch.
const RECORDS: i32 = 30;
/// The first id that a cluster gives out.
const PRODUCER_ID: i64 = 0;
/// The last record of each of the four keys in the closed segments, then the active segment.
const COMPACTED: std::ops::Range<i32> = 16..RECORDS;

pub(super) fn write(broker: &Broker) {
    let mut client = NodeClient::new(broker.port());
    assert_eq!(client.retry("give out a producer id", NodeClient::producer_id), PRODUCER_ID);
    // Records are a second apart, so a segment holds ten.
    let common = [("segment.ms", "9500"), ("retention.ms", "-1"), ("index.interval.bytes", "200")];
    let events = [("message.timestamp.after.max.ms", "9223372036854775807")];
    let table = [("cleanup.policy", "compact"), ("min.cleanable.dirty.ratio", "0")];
    for (topic, partitions, own) in
        [("events", 2, &events[..]), ("table", 1, &table), ("deleted", 1, &[])]
    {
        assert_eq!(
            client.create_topic(topic, partitions, &[&common, own].concat()),
            Some(ErrorCode::NONE)
        );
        for partition in 0..partitions {
            client.retry("lead the partition", |client| client.offset_range(topic, partition));
            for number in 0..RECORDS {
                let produced = client.produce(topic, partition, &batch(topic, number));
                assert_eq!(produced, Some((ErrorCode::NONE, i64::from(number))));
            }
        }
    }
    assert_eq!(segments(&broker.data().join("events-0")).len(), 3);
    assert_eq!(client.delete_topic("deleted"), Some(ErrorCode::NONE));
    await_that("the table is compacted", || client.read_all("table", 0) == records(COMPACTED));
    let partition = DeleteRecordsPartition { partition_index: 1, offset: 13, ..Default::default() };
    let (name, partitions) = ("events".into(), vec![partition]);
    let topics = vec![DeleteRecordsTopic { name, partitions, ..Default::default() }];
    let request = DeleteRecordsRequest { topics, timeout_ms: 30_000, ..Default::default() };
    call_ok(&mut broker.connection(), 2, &request);
    // The group's records are those of Kafka's consumer.
    let consume = "console-consumer --topic table --group consumers --from-beginning";
    broker.kafka(&format!("{consume} --max-messages 14")).ok();
    for (resource, key, value) in [
        (ConfigResource::Topic("events"), "max.message.bytes", "54321"),
        (ConfigResource::Broker(1), "message.max.bytes", "765432"),
        (ConfigResource::BrokerDefaults, "message.max.bytes", "876543"),
    ] {
        broker.client().alter_configs(resource, &[(key, Some(value))]);
    }
    assert_eq!(client.commit("standalone", "table", 17), Some(ErrorCode::NONE));
}

/// Also appends, and restarts the broker.
pub(super) fn check(broker: &mut Broker) {
    check_configs(broker);
    let mut client = NodeClient::new(broker.port());
    assert_eq!(client.partitions("events").len(), 2);
    assert_eq!(client.read_all("events", 0), records(0..RECORDS));
    assert_eq!(client.read_all("events", 1), records(13..RECORDS));
    assert_eq!(client.read_all("table", 0), records(COMPACTED));
    assert_eq!(client.topic_error("deleted"), Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION));
    for (group, offset) in [("standalone", 17), ("consumers", 30)] {
        assert_eq!(client.retry("load the group", |it| it.committed(group, "table")), offset);
    }
    // The restored producer state detects a sequence gap and a duplicate.
    let mut produce = |number| client.produce("events", 0, &batch("events", number));
    assert_eq!(produce(RECORDS + 1), Some((ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER, -1)));
    assert_eq!(produce(RECORDS - 1), Some((ErrorCode::NONE, i64::from(RECORDS - 1))));
    assert_eq!(produce(RECORDS), Some((ErrorCode::NONE, i64::from(RECORDS))));
    assert!(client.retry("give out a producer id", NodeClient::producer_id) > PRODUCER_ID);
    assert_eq!(client.create_topic("new", 1, &[]), Some(ErrorCode::NONE));

    broker.stop();
    broker.start_and_wait();
    assert_eq!(client.read_all("events", 0), records(0..RECORDS + 1));
    assert_eq!(client.topic_error("new"), Some(ErrorCode::NONE));
}

fn check_configs(broker: &Broker) {
    let client = &mut broker.connection();
    // The source: 1 is the topic, 2 this broker, 3 all brokers.
    for (resource, key, value, source) in [
        (ConfigResource::Topic("table"), "cleanup.policy", "compact", 1),
        (ConfigResource::Topic("events"), "max.message.bytes", "54321", 1),
        (ConfigResource::Broker(1), "message.max.bytes", "765432", 2),
        (ConfigResource::BrokerDefaults, "message.max.bytes", "876543", 3),
    ] {
        let response = await_ok(client, 4, &requests::describe_configs(resource, Some(&[key])));
        let configs = response.results[0].configs.iter();
        let found = Vec::from_iter(configs.map(|it| (it.value.as_deref(), it.config_source)));
        assert_eq!(found, [(Some(value), source)], "{key} of {resource:?}");
    }
}

fn records(numbers: std::ops::Range<i32>) -> Vec<PlainRecord> {
    numbers.map(record).collect()
}

fn record(number: i32) -> PlainRecord {
    let (key, value) = (format!("key-{}", number % 4), format!("value-{number}"));
    PlainRecord { offset: number.into(), key: Some(key.into()), value: value.into() }
}

fn batch(topic: &str, number: i32) -> Vec<u8> {
    let PlainRecord { key, value, .. } = record(number);
    let (keys, values) = (Vec::from_iter(key), vec![value]);
    let mut batch = Batch { keys, values, timestamp: PAST_MS, ..Batch::default() };
    if topic == "events" {
        (batch.timestamp, batch.producer) = (FUTURE_MS, (PRODUCER_ID, 0, number));
    }
    batch.timestamp += 1_000 * i64::from(number);
    batch.encode()
}
