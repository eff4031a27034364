//! A data directory with its bucket, in which most records of a topic are only in remote segments.

use std::fs;
use std::process::Command;

use blackbox::wire::Batch;
use blackbox::{Broker, CLUSTER_ID, NodeClient, Running, await_that, corelane};
use blackbox::{Target, segments, target};
use harness::Bucket;
use protocol::ErrorCode;

use super::{CLEAN_SHUTDOWN, PAST_MS, RECOVERY_POINTS, copy, fixture};

const FIXTURE: &str = "remote-1-80138bd9";
/// Records are a second apart, so a segment holds ten, and the first twenty are remote.
const RECORDS: i32 = 30;
const TOPIC_CONFIGS: [(&str, &str); 4] = [
    ("remote.storage.enable", "true"),
    ("segment.ms", "9500"),
    ("retention.ms", "-1"),
    ("local.retention.bytes", "1"),
];

const SETTINGS: [(&str, &str); 9] = [
    ("remote.log.manager.task.interval.ms", "200"),
    ("log.retention.check.interval.ms", "200"),
    ("log.initial.task.delay.ms", "0"),
    ("log.segment.delete.delay.ms", "0"),
    ("rlmm.config.remote.log.metadata.topic.num.partitions", "1"),
    ("rlmm.config.remote.log.metadata.topic.replication.factor", "1"),
    ("rlmm.config.remote.log.metadata.topic.min.isr", "1"),
    ("rsm.config.chunk.size", "256"),
    ("rsm.config.compression.enabled", "true"),
];

#[test]
fn remote_segments_of_release_80138bd9_are_read_extended_and_deleted() {
    if target() == Target::Kafka {
        return;
    }
    for without in [&[][..], &[CLEAN_SHUTDOWN, RECOVERY_POINTS]] {
        let (mut broker, bucket) = prepare();
        copy_bucket(&bucket);
        copy(&fixture(FIXTURE).join("data"), &broker.data());
        for file in without {
            fs::remove_file(broker.data().join(file)).expect("the fixture has it");
        }
        broker.start_and_wait();
        assert_eq!(broker.client().read_values("cold", 0), values(RECORDS));
        append(&broker, RECORDS..RECORDS + 10);
        assert_eq!(bucket.objects("cold-").len(), 9);
        assert_eq!(broker.client().read_values("cold", 0), values(RECORDS + 10));
        assert_eq!(NodeClient::new(broker.port()).delete_topic("cold"), Some(ErrorCode::NONE));
        await_that("the objects are deleted", || bucket.objects("cold-").is_empty());
    }
}

#[test]
fn a_bucket_of_release_80138bd9_is_restored_into_a_new_cluster() {
    if target() == Target::Kafka {
        return;
    }
    let (mut broker, bucket) = prepare();
    copy_bucket(&bucket);
    broker.format(&format!("--cluster-id {CLUSTER_ID}")).ok();
    broker.start_and_wait();
    let mut restore = Command::new(corelane());
    restore.args(["topic", "restore", "cold", "-p", "1", "-b", &broker.address()]);
    Running::start(restore.arg("--server-config").arg(broker.properties_file())).finish().ok();
    assert_eq!(broker.client().read_values("cold", 0), values(20));
}

#[test]
#[ignore = "writes tests/blackbox/fixtures/new-remote with the binary under test"]
fn write_remote_fixture() {
    let (mut broker, bucket) = prepare();
    broker.edit_properties(|text| format!("{text}\nmetadata.max.idle.interval.ms=0\n"));
    broker.format(&format!("--cluster-id {CLUSTER_ID}")).ok();
    broker.start_and_wait();
    broker.client().create_topic("cold", 1, &TOPIC_CONFIGS);
    append(&broker, 0..RECORDS);
    broker.stop();
    let directory = fixture("new-remote");
    fs::create_dir(&directory).expect("a new directory");
    copy(&broker.data(), &directory.join("data"));
    copy(&bucket.path(), &directory.join("bucket"));
}

fn prepare() -> (Broker, Bucket) {
    let bucket = Bucket::create(&std::env::temp_dir()).expect("a bucket");
    (Broker::prepare(&bucket.settings().with(&SETTINGS).pairs()), bucket)
}

fn copy_bucket(bucket: &Bucket) {
    fs::remove_dir(bucket.path()).expect("an empty bucket");
    copy(&fixture(FIXTURE).join("bucket"), &bucket.path());
}

/// Returns when only the active segment is left on the disk.
fn append(broker: &Broker, numbers: std::ops::Range<i32>) {
    let client = broker.client();
    for number in numbers {
        let mut batch = Batch { values: vec![value(number).into()], ..Batch::default() };
        batch.timestamp = PAST_MS + 1_000 * i64::from(number);
        let offset = client.on_leader("cold", 0, |it| it.produce("cold", 0, batch.encode().into()));
        assert_eq!(offset, i64::from(number));
    }
    await_that("the topic is tiered", || segments(&broker.data().join("cold-0")).len() == 1);
}

fn values(count: i32) -> Vec<String> {
    (0..count).map(value).collect()
}

fn value(number: i32) -> String {
    format!("value-{number}")
}
