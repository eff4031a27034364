//! A store that is down, has damaged objects or denies access. These tests need Corelane.

use std::fs;
use std::process::Command;

use blackbox::{Broker, CLUSTER_ID, Finished, Running, Target, await_that, corelane, target};
use client::{ConfigResource, ErrorKind, requests};
use harness::{Link, S3Server};
use protocol::ErrorCode;

use super::fixture::{
    LATEST_TIERED, TOPIC_CONFIGS, Tiered, assert_consecutive, list_offset, served_bucket,
};

const SECRET: &str = "rsm.config.storage.aws.secret.access.key";
const COPY_FAILED: &str = "cannot copy a segment to remote storage";

/// The new content of an object, if it still exists.
type Damage = fn(Vec<u8>) -> Option<Vec<u8>>;

/// A topic, the suffix of an object of its second segment, and what happens to that.
const DAMAGES: [(&str, &str, Damage); 6] = [
    ("missing", "log", |_| None),
    ("truncated", "log", |bytes| Some(bytes[..500_000].to_vec())),
    ("flipped", "log", |mut bytes| {
        bytes[550_000] ^= 1;
        Some(bytes)
    }),
    // No checksum covers the base offset of a batch.
    ("shifted", "log", |mut bytes| {
        bytes[6] += 1;
        Some(bytes)
    }),
    ("unlisted", "rsm-manifest", |_| None),
    ("garbled", "rsm-manifest", |_| Some(b"{\"version\":".to_vec())),
];

#[test]
fn an_outage_affects_only_remote_reads_and_keeps_uncopied_segments() {
    if target() == Target::Kafka {
        return;
    }
    let mut tiered = Tiered::start(&[]);
    tiered.create_filled("t", &[&[1, 2, 3]]);
    let mut consumer = tiered.cluster.node(1).connection();

    tiered.s3.set_link(Link::Silent);
    tiered.append("t", 0, 3_500..4_500);
    assert_eq!(consumer.fetch("t", 0, 0).unwrap().records, []);
    assert!(assert_consecutive(&consumer.fetch("t", 0, 3_000).unwrap().records, 3_000) > 3_000);

    tiered.s3.set_link(Link::Down);
    tiered.append("t", 0, 4_500..5_500);
    let (offset, error) = read_until_error(tiered.cluster.node(1), "t");
    assert!(offset == 0 && error.is_retriable(), "{error} at {offset}");
    tiered.cluster.node(1).await_log(COPY_FAILED);
    assert_eq!(list_offset(&tiered.client, "t", 0, LATEST_TIERED), 2_999);
    for id in 1..=3 {
        assert_eq!(tiered.local_segments(id, "t", 0), [3_000, 4_000, 5_000]);
    }

    tiered.s3.set_link(Link::Up);
    tiered.await_tiered("t");
    tiered.assert_readable("t", 0, 0..5_500);
    tiered.await_remote_segments("t", &[0, 1_000, 2_000, 3_000, 4_000]);
}

#[test]
fn a_damaged_object_stops_its_reader_until_it_is_repaired() {
    if target() == Target::Kafka {
        return;
    }
    let mut tiered = Tiered::start(&[]);
    for (topic, ..) in DAMAGES {
        tiered.client.create_assigned_topic(topic, &[&[1, 2]], TOPIC_CONFIGS);
        tiered.append(topic, 0, 0..3_100);
    }
    for (topic, suffix, damage) in DAMAGES {
        tiered.await_tiered(topic);
        let objects = tiered.objects(topic);
        let object = objects[3..6].iter().find(|it| it.extension().unwrap() == suffix).unwrap();
        let original = fs::read(object).unwrap();
        match damage(original.clone()) {
            Some(bytes) => fs::write(object, bytes).unwrap(),
            None => fs::remove_file(object).unwrap(),
        }
        tiered.s3.await_changed_files();
        // The uploader may remember the manifest.
        tiered.client.reassign(topic, 0, &[2]);
        let leader = tiered.cluster.node(2);
        let (offset, error) = read_until_error(leader, topic);
        assert!((1_000..2_000).contains(&offset), "{topic}: {error} at {offset}");
        let code = if object.exists() {
            ErrorCode::CORRUPT_MESSAGE
        } else {
            ErrorCode::KAFKA_STORAGE_ERROR
        };
        assert_eq!(error.kind(), ErrorKind::Kafka(code), "{topic}");
        let name = object.file_stem().unwrap().to_str().unwrap();
        let (_, segment_id) = name.split_once('-').unwrap();
        leader.await_log(segment_id);
        fs::write(object, original).unwrap();
    }
    DAMAGES.iter().for_each(|(topic, ..)| tiered.assert_readable(topic, 0, 0..3_100));
}

#[test]
fn lost_metadata_is_reported_and_the_records_can_be_restored() {
    if target() == Target::Kafka {
        return;
    }
    let mut tiered = Tiered::start(&[]);
    tiered.create_filled("t", &[&[1, 2, 3]]);
    let node = tiered.cluster.node(1);
    super::restore::run(node, "topic delete __remote_log_metadata --internal --yes").ok();
    node.await_log("__remote_log_metadata has no segment for offsets 0 to 2999");
    super::restore::run(node, "topic describe t").ok().says("metadata_missing");
    let (offset, error) = read_until_error(node, "t");
    assert!(offset == 0 && error.is_retriable(), "{error} at {offset}");

    tiered.append("t", 0, 3_500..4_100);
    tiered.await_tiered("t");
    assert_eq!(list_offset(&tiered.client, "t", 0, requests::EARLIEST), 0);
    super::restore::restore(tiered.cluster.node(1), "t --as u").ok();
    tiered.assert_readable("u", 0, 0..4_000);

    super::restore::run(tiered.cluster.node(1), "topic trim t --before-offset 3000 --yes").ok();
    tiered.assert_readable("t", 0, 3_000..4_100);
}

#[test]
fn wrong_credentials_are_reported_without_the_secret_and_lose_nothing() {
    if target() == Target::Kafka {
        return;
    }
    let mut tiered = Tiered::start(&[(SECRET, "wrong-s3cret")]);
    tiered.client.create_assigned_topic("t", &[&[1, 2, 3]], TOPIC_CONFIGS);
    tiered.append("t", 0, 0..1_500);
    let node = tiered.cluster.node(1);
    node.await_log("SignatureDoesNotMatch");
    let report = run(node, "check").fails().says("SignatureDoesNotMatch").to_string();
    let configs = node.client().call(&requests::describe_configs(ConfigResource::Broker(1), None));
    for text in [report, node.log_text(), format!("{configs:?}")] {
        assert!(!text.contains("s3cret"), "{text}");
    }
    assert_eq!(tiered.local_segments(1, "t", 0), [0, 1_000]);

    let node = tiered.cluster.node(1);
    node.edit_properties(|text| text.replace("wrong-s3cret", S3Server::SECRET_KEY));
    run(node, "check").ok();
    node.stop();
    node.start_and_wait();
    tiered.client.reassign("t", 0, &[1]);
    tiered.await_tiered("t");
    tiered.assert_readable("t", 0, 0..1_500);
}

#[test]
fn an_unknown_plugin_class_is_named_and_prevents_startup() {
    if target() == Target::Kafka {
        return;
    }
    let (_bucket, s3) = served_bucket();
    for key in [
        "remote.log.storage.manager.class.name",
        "remote.log.metadata.manager.class.name",
        "rsm.config.storage.backend.class",
    ] {
        let node = Broker::prepare(&s3.settings().pairs());
        node.format(&format!("--cluster-id {CLUSTER_ID}")).ok();
        node.edit_properties(|text| format!("{text}{key}=com.example.Own\n"));
        run(&node, "check").fails().says("com.example.Own");
        run(&node, "start").fails().says("com.example.Own");
    }
}

fn run(node: &Broker, command: &str) -> Finished {
    Running::start(Command::new(corelane()).arg(command).arg(node.properties_file())).finish()
}

/// Checks the records from offset 0 on. Returns the offset at which a fetch fails, and its error.
fn read_until_error(leader: &Broker, topic: &str) -> (i64, client::Error) {
    let end = leader.client().end_offset(topic, 0);
    let (mut consumer, mut next, mut failure) = (leader.connection(), 0, None);
    await_that("a fetch fails", || {
        match consumer.fetch(topic, 0, next) {
            Ok(fetched) => next = assert_consecutive(&fetched.records, next),
            // The leader is loading the remote log metadata.
            Err(error) if error.kind() == ErrorKind::Kafka(ErrorCode::REPLICA_NOT_AVAILABLE) => {}
            Err(error) => failure = Some(error),
        }
        assert!(next < end, "{topic} was read without an error");
        failure.is_some()
    });
    (next, failure.expect("the wait succeeded"))
}
