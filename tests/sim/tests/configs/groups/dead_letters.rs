//! Configs of the dead-letter queues of share groups.

use base::Offset;
use protocol::ErrorCode;
use records::{BatchBuilder, Compression, NewRecord};
use sim::scripted::{Cluster, Configs, Entity, batches};

use super::share_consumer::{REJECT, ShareConsumer, with_share_group, write_records};
use super::{GROUP, TOPIC};

const TOPIC_NAME: &str = "errors.deadletterqueue.topic.name";
const COPY: &str = "errors.deadletterqueue.copy.record.enable";
const ENABLE: &str = "errors.deadletterqueue.group.enable";
const PREFIX: &str = "errors.deadletterqueue.topic.name.prefix";
const AUTO_CREATE: &str = "errors.deadletterqueue.auto.create.topics.enable";

// Tests configs (group): errors.deadletterqueue.topic.name
// Tests configs (topic): errors.deadletterqueue.group.enable
#[test]
fn a_rejected_record_goes_to_the_named_topic_if_that_allows_it() {
    let (cluster, consumer) = &mut start(&[], &["dlq.a", "dlq.b"]);
    for (entity, name, value, expected) in [
        (Entity::Group(GROUP), TOPIC_NAME, "dlq.a", [1, 0]),
        (Entity::Group(GROUP), TOPIC_NAME, "dlq.b", [1, 1]),
        (Entity::Topic("dlq.b"), ENABLE, "false", [1, 1]),
        (Entity::Topic("dlq.b"), ENABLE, "true", [1, 2]),
        (Entity::Group(GROUP), TOPIC_NAME, "", [1, 2]),
    ] {
        cluster.alter(entity, &[(name, value)]);
        reject_a_record(cluster, consumer);
        let counts = ["dlq.a", "dlq.b"].map(|topic| letters(cluster, topic).len());
        assert_eq!(counts, expected, "{name}={value}");
    }
}

// Tests configs (group): errors.deadletterqueue.copy.record.enable
#[test]
fn a_dead_letter_has_the_value_only_if_the_group_asks_for_it() {
    let (cluster, consumer) = &mut start(&[], &["dlq.a"]);
    for copies in ["false", "true"] {
        cluster.alter(Entity::Group(GROUP), &[(TOPIC_NAME, "dlq.a"), (COPY, copies)]);
        reject_a_record(cluster, consumer);
    }
    assert_eq!(letters(cluster, "dlq.a"), [None, Some("value".len())]);
}

// Tests configs (broker, dynamic): errors.deadletterqueue.topic.name.prefix
#[test]
fn a_dead_letter_topic_must_have_the_prefix() {
    let topics = ["dlq.a", "failed.a", "rejected.a"];
    let (cluster, consumer) = &mut start(&[(PREFIX, "failed.")], &topics);
    for (prefix, expected) in
        [(None, [0, 1, 0]), (Some("rejected."), [0, 1, 1]), (Some(""), [1, 2, 2])]
    {
        if let Some(prefix) = prefix {
            cluster.alter(Entity::AllBrokers, &[(PREFIX, prefix)]);
        }
        for topic in topics {
            cluster.alter(Entity::Group(GROUP), &[(TOPIC_NAME, topic)]);
            reject_a_record(cluster, consumer);
        }
        assert_eq!(topics.map(|topic| letters(cluster, topic).len()), expected, "{prefix:?}");
    }
}

// Tests configs (broker, dynamic): errors.deadletterqueue.auto.create.topics.enable
#[test]
fn a_missing_dead_letter_topic_is_created_only_if_the_broker_allows_it() {
    let (cluster, consumer) = &mut start(&[(AUTO_CREATE, "true")], &[]);
    for (creates, topic, expected) in
        [(None, "dlq.a", Some(1)), (Some("false"), "dlq.b", None), (Some("true"), "dlq.c", Some(1))]
    {
        if let Some(creates) = creates {
            cluster.alter(Entity::AllBrokers, &[(AUTO_CREATE, creates)]);
        }
        cluster.alter(Entity::Group(GROUP), &[(TOPIC_NAME, topic)]);
        reject_a_record(cluster, consumer);
        let count = cluster.image().topic_id(topic).map(|_| letters(cluster, topic).len());
        assert_eq!(count, expected, "{topic}");
    }
}

#[test]
fn a_dead_letter_waits_while_a_policy_refuses_its_topic() {
    let (cluster, consumer) = &mut start(&[(AUTO_CREATE, "true")], &[]);
    let policy = "corelane.topic.policy.p";
    cluster.alter(Entity::AllBrokers, &[(policy, "topics=dlq.*; partitions>=9")]);
    cluster.alter(Entity::Group(GROUP), &[(TOPIC_NAME, "dlq.a")]);
    reject_a_record(cluster, consumer);
    assert_eq!(cluster.image().topic_id("dlq.a"), None);
    cluster.alter(Entity::AllBrokers, &[(policy, "topics=dlq.*; partitions<=9")]);
    cluster.run_ms(10_000);
    assert_eq!(letters(cluster, "dlq.a").len(), 1);
}

#[test]
fn a_compressed_record_is_copied_if_it_fits_into_the_dead_letter_topic() {
    let (cluster, consumer) = &mut start(&[], &["dlq.a"]);
    cluster.alter(Entity::Topic("dlq.a"), &[("max.message.bytes", "20000000")]);
    cluster.alter(Entity::Group(GROUP), &[(TOPIC_NAME, "dlq.a"), (COPY, "true")]);
    let (timestamp, value) = (cluster.wall_ms(0), vec![0; 17_000_000]);
    let mut builder = BatchBuilder::new(Offset(0), Compression::Lz4);
    builder.append(&NewRecord { timestamp, key: None, value: Some(&value), headers: &[] });
    assert_eq!(cluster.produce(TOPIC, &builder.build()).error_code, ErrorCode::NONE);
    reject(cluster, consumer, 0);
    assert_eq!(letters(cluster, "dlq.a"), [Some(value.len())]);
}

/// A share group with one consumer, and topics that allow dead letters.
fn start(configs: Configs<'_>, topics: &[&str]) -> (Cluster, ShareConsumer) {
    let mut cluster = with_share_group(configs);
    topics.iter().for_each(|topic| cluster.create_topic(topic, &[0], &[(ENABLE, "true")]));
    let consumer = ShareConsumer::started(&mut cluster, "a");
    (cluster, consumer)
}

fn reject_a_record(cluster: &mut Cluster, consumer: &mut ShareConsumer) {
    let offset = write_records(cluster, 1);
    reject(cluster, consumer, offset);
}

fn reject(cluster: &mut Cluster, consumer: &mut ShareConsumer, offset: i64) {
    assert_eq!(consumer.fetch(cluster), [offset]);
    assert_eq!(consumer.acknowledge(cluster, offset, REJECT), ErrorCode::NONE);
    cluster.run_ms(1_000);
}

/// The size of each dead letter's value.
fn letters(cluster: &mut Cluster, topic: &str) -> Vec<Option<usize>> {
    let mut sizes = Vec::new();
    for batch in batches(&cluster.fetch(topic, 0)) {
        let mut reader = batch.records(usize::MAX).expect("the batch is readable");
        while let Some(record) = reader.next_record().expect("the record is readable") {
            sizes.push(record.value.map(<[u8]>::len));
        }
    }
    sizes
}
