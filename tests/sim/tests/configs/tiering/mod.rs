//! Configs of tiered storage.

mod damage;
mod limits;
mod reads;
mod tasks;
mod topics;

use std::ops::RangeInclusive;

use protocol::ErrorCode;
use sim::scripted::{Cluster, Configs, Entity, batches};
use sim_driver::{Delay, StoreFaults};

/// The timestamps of ListOffsets.
const EARLIEST: i64 = -2;
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;

/// One record of this size fills a segment, so each segment has one offset.
const VALUE_BYTES: usize = 10_000;
const ENABLE: (&str, &str) = ("remote.storage.enable", "true");
const SMALL_SEGMENTS: (&str, &str) = ("internal.segment.bytes", "15000");
/// Only the active segment stays on the disk.
const NO_LOCAL_RETENTION: (&str, &str) = ("local.retention.bytes", "1");

/// Short intervals, and a metadata topic that one broker can host.
const TIERED_BROKER: Configs<'static> = &[
    ("remote.log.storage.system.enable", "true"),
    ("remote.log.manager.task.interval.ms", "100"),
    ("log.retention.check.interval.ms", "100"),
    ("log.initial.task.delay.ms", "0"),
    ("rlmm.config.remote.log.metadata.topic.num.partitions", "1"),
    ("rlmm.config.remote.log.metadata.topic.replication.factor", "1"),
    ("rlmm.config.remote.log.metadata.topic.min.isr", "1"),
];

/// Where a test sets a broker config.
#[derive(Clone, Copy, Debug)]
enum Scope {
    File,
    Dynamic,
}

/// One broker with tiered storage.
fn tiered(scope: Scope, configs: Configs<'_>) -> Cluster {
    start(scope, configs, Cluster::single)
}

fn start(scope: Scope, configs: Configs<'_>, run: impl Fn(Configs<'_>) -> Cluster) -> Cluster {
    let in_file = if matches!(scope, Scope::File) { configs } else { &[] };
    let mut cluster = run(&[TIERED_BROKER, in_file].concat());
    cluster.wait_until("the metadata topic exists", |it| {
        it.image().topic_id("__remote_log_metadata").is_some()
    });
    if matches!(scope, Scope::Dynamic) {
        cluster.alter(Entity::AllBrokers, configs);
    }
    cluster
}

/// Creates a tiered topic on the first node, and writes `segments`, of which the last is active.
fn create_filled(cluster: &mut Cluster, topic: &str, configs: Configs<'_>, segments: i64) {
    cluster.create_topic(topic, &[0], &[&[ENABLE, SMALL_SEGMENTS], configs].concat());
    append(cluster, topic, segments);
}

/// Creates the topic `t`, whose first `segments` are only in the store.
fn create_remote(cluster: &mut Cluster, segments: i64) {
    create_filled(cluster, "t", &[NO_LOCAL_RETENTION], segments + 1);
    await_offset(cluster, EARLIEST_LOCAL, segments);
}

fn append(cluster: &mut Cluster, topic: &str, segments: i64) {
    for _ in 0..segments {
        cluster.write(topic, ("key", Some(&[7; VALUE_BYTES])));
    }
}

/// The milliseconds until ListOffsets returns `offset` for the topic `t`.
#[track_caller]
fn await_offset(cluster: &mut Cluster, timestamp: i64, offset: i64) -> u64 {
    let elapsed = cluster.time_until(120_000, 100, |it| it.list_offset("t", timestamp) == offset);
    let Some(elapsed) = elapsed else {
        panic!("offset {timestamp} is {}, not {offset}", cluster.list_offset("t", timestamp))
    };
    elapsed
}

#[track_caller]
fn assert_readable(cluster: &mut Cluster, offset: i64) {
    cluster.wait_until("the record is read", |it| {
        let partition = it.fetch("t", offset);
        assert_eq!(partition.error_code, ErrorCode::NONE);
        batches(&partition).first().is_some_and(|batch| batch.header().base_offset.0 == offset)
    });
}

#[track_caller]
fn assert_within(value: u64, range: RangeInclusive<u64>, case: impl std::fmt::Debug) {
    assert!(range.contains(&value), "{value} is outside {range:?}: {case:?}");
}

/// The segments in the store, including unfinished uploads.
fn stored_segments(cluster: &mut Cluster) -> usize {
    cluster.world().object_store().segments().count()
}

/// An operation takes effect after `ms`, and its result arrives after twice that.
fn slow_down_store(cluster: &mut Cluster, ms: u64) {
    let latency = Delay::us(ms * 1_000, ms * 1_000);
    cluster.world().set_store_faults(StoreFaults { latency, ..StoreFaults::NONE });
}
