//! When records are synced, and when offsets are checkpointed.

use std::cell::Cell;
use std::rc::Rc;

use io_api::FileEffect;
use sim::scripted::{Cluster, Entity};

use super::routes::{Setting, broker, broker_with_shards};
use super::topic::{PARTITION, TOPIC, assert_within, checkpointed, write_series};

// Tests configs (topic): flush.messages
// Tests configs (broker, dynamic): log.flush.interval.messages
#[test]
fn the_record_that_reaches_the_count_is_synced_before_its_acknowledgement() {
    let cases = [
        (None, [false; 6]),
        (Some("1"), [true; 6]),
        (Some("3"), [false, false, true, false, false, true]),
    ];
    Setting::topic("flush.messages", "log.flush.interval.messages").check(&cases, |cluster| {
        [(); 6].map(|()| {
            cluster.write(TOPIC, ("key", None));
            is_synced(cluster, 0)
        })
    });
}

// Tests configs (topic): flush.ms
// Tests configs (broker, dynamic): log.flush.interval.ms
// Tests configs (broker): log.flush.scheduler.interval.ms
#[test]
fn a_record_is_synced_after_the_flush_interval() {
    let cases = [(None, [None; 2]), (Some("2000"), [Some(2); 2]), (Some("5000"), [Some(5); 2])];
    for setting in [
        Setting::topic("flush.ms", "log.flush.interval.ms"),
        Setting::file("log.flush.scheduler.interval.ms"),
    ] {
        setting.check(&cases, |cluster| [(); 2].map(|()| seconds_until_synced(cluster, 0)));
    }
}

#[test]
fn a_shorter_flush_interval_does_not_wait_for_the_previous_one() {
    let mut cluster = broker(&[]);
    cluster.create_topic(TOPIC, &[0], &[("flush.ms", "3600000")]);
    assert_eq!(seconds_until_synced(&mut cluster, 0), None);
    cluster.alter(Entity::Topic(TOPIC), &[("flush.ms", "2000")]);
    assert_within(cluster.time_until(10_000, 100, |it| is_synced(it, 0)), &(0..=2_100));
    assert_eq!(seconds_until_synced(&mut cluster, 0), Some(2));
}

#[test]
fn followers_apply_the_flush_policy_too() {
    for (config, expected) in [
        (None, None),
        (Some(("flush.messages", "1")), Some(0)),
        (Some(("flush.ms", "2000")), Some(2)),
    ] {
        let mut cluster = Cluster::with_brokers(2, &[]);
        cluster.create_topic(TOPIC, &[0, 1], config.as_slice());
        assert_eq!(seconds_until_synced(&mut cluster, 1), expected, "{config:?}");
    }
}

// Tests configs (broker): log.flush.offset.checkpoint.interval.ms
#[test]
fn recovery_points_are_checkpointed_at_their_interval() {
    let setting = Setting::file("log.flush.offset.checkpoint.interval.ms");
    let cases = [(None, 59_500..=60_500), (Some("7000"), 6_500..=7_500)];
    setting.with_topic(&[("segment.ms", "1")]).check_with(&cases, |cluster, expected| {
        let [_, second] = checkpoint_delays(cluster, "recovery-point-offset-checkpoint");
        assert_within(second, expected);
    });
}

// Tests configs (broker): replica.high.watermark.checkpoint.interval.ms
#[test]
fn high_watermarks_are_checkpointed_at_their_interval() {
    for (value, interval_ms) in [(None, 5_000), (Some("1000"), 1_000), (Some("20000"), 20_000)] {
        let config = value.map(|it| ("replica.high.watermark.checkpoint.interval.ms", it));
        // One of the two data shards has no partition.
        let mut cluster = Cluster::with_brokers(2, config.as_slice());
        cluster.create_topic(TOPIC, &[0, 1], &[]);
        let [first, second] = checkpoint_delays(&mut cluster, "replication-offset-checkpoint");
        assert_within(first, &(0..=interval_ms + 300));
        assert_within(second, &(interval_ms - 300..=interval_ms + 300));
    }
}

#[test]
fn an_idle_node_with_many_shards_replaces_one_checkpoint_file_per_interval() {
    let mut cluster =
        broker_with_shards(16, &[("log.flush.offset.checkpoint.interval.ms", "1000")]);
    cluster.create_partitions(TOPIC, &[&[0][..]; 32], &[]);
    cluster.run_ms(2_000);
    let replaced = Rc::new(Cell::new(0));
    let observed = Rc::clone(&replaced);
    cluster.world().observe_changes(0, move |_, effect| {
        if let FileEffect::Rename { to, .. } = effect {
            let is_checkpoint = to.to_string_lossy().ends_with("-offset-checkpoint");
            observed.set(observed.get() + u32::from(is_checkpoint));
        }
        None
    });
    cluster.run_ms(10_000);
    assert!((9..=11).contains(&replaced.get()), "{}", replaced.get());
}

/// Twice writes two batches, and measures the time until the checkpoint covers the first.
fn checkpoint_delays(cluster: &mut Cluster, file: &str) -> [Option<u64>; 2] {
    [(); 2].map(|()| {
        write_series(cluster, 2, 10, 1);
        let end = cluster.list_offset(TOPIC, -1) - 1;
        cluster.time_until(70_000, 100, |it| checkpointed(it, file) >= Some(end))
    })
}

/// Writes a record, and waits up to 8 s until a node has synced it.
fn seconds_until_synced(cluster: &mut Cluster, node: usize) -> Option<u64> {
    cluster.write(TOPIC, ("key", None));
    cluster.time_until(8_000, 100, |it| is_synced(it, node)).map(|ms| (ms + 500) / 1_000)
}

fn is_synced(cluster: &mut Cluster, node: usize) -> bool {
    is_segment_synced(cluster, node, PARTITION)
}

/// Whether the whole segment would survive a power loss.
pub(super) fn is_segment_synced(cluster: &mut Cluster, node: usize, partition: &str) -> bool {
    let (name, bytes) = cluster.files(node, partition, ".log").remove(0);
    let (files, segment) =
        (cluster.world().disk(node).durable_files(), [partition, &name].join("/"));
    files.iter().any(|(path, durable)| path.ends_with(&segment) && durable.len() == bytes)
}
