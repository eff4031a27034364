//! The pace and the memory of the log cleaner.

use sim::scripted::{Cluster, Configs, Entity};

use super::compaction::{EAGER, write_keys};
use super::routes::{Setting, broker, broker_with_shards};
use super::topic::{
    MINUTE_MS, PARTITION, TOPIC, assert_within, batch_offsets, checkpointed, segment_bases,
    write_at, write_series,
};

/// Only a log without a clean part is compacted.
const ONE_ROUND: Configs<'static> = &[("segment.ms", "1"), ("min.cleanable.dirty.ratio", "0.99")];

// Tests configs (broker, dynamic): log.cleaner.backoff.ms
#[test]
fn an_idle_cleaner_looks_for_work_after_its_backoff() {
    let time_until_compacted = |cluster: &mut Cluster, timeout_ms| {
        write_keys(cluster, &["a", "a", "a"]);
        cluster.time_until(timeout_ms, 200, |it| batch_offsets(it).len() == 2)
    };
    let setting = Setting::dynamic("log.cleaner.backoff.ms").with_topic(EAGER);
    let assert = |cluster: &mut Cluster, backoff_ms: &u64| {
        assert_within(time_until_compacted(cluster, 20_000), &(0..=backoff_ms + 400));
        let expected = backoff_ms - 400..=backoff_ms + 400;
        assert_within(time_until_compacted(cluster, 20_000), &expected);
    };
    setting.check_with(&[(None, 15_000), (Some("2000"), 2_000)], assert);
}

// Tests configs (broker, dynamic): log.cleaner.dedupe.buffer.size
#[test]
fn a_compaction_covers_as_many_keys_as_its_buffer_holds() {
    // A key takes 24 bytes, and the buffer is filled to a fifth.
    Setting::dynamic("log.cleaner.dedupe.buffer.size")
        .with_broker(&[
            ("log.cleaner.backoff.ms", "1000"),
            ("log.cleaner.io.buffer.load.factor", "0.2"),
        ])
        .with_topic(ONE_ROUND)
        .check(&[(None, Some(15_000)), (Some("1200000"), Some(10_000))], keys_of_first_round);
}

// Tests configs (broker, dynamic): log.cleaner.threads
#[test]
fn a_compaction_takes_at_most_the_part_of_one_cleaner_thread() {
    Setting::dynamic("log.cleaner.threads")
        .with_broker(&[
            ("log.cleaner.backoff.ms", "1000"),
            ("log.cleaner.dedupe.buffer.size", "2400000"),
            ("log.cleaner.io.buffer.load.factor", "0.2"),
        ])
        .with_topic(ONE_ROUND)
        .check(&[(None, Some(15_000)), (Some("2"), Some(10_000))], keys_of_first_round);
}

#[test]
fn one_of_many_shards_gets_the_whole_buffer_and_rate() {
    let mut cluster = broker_with_shards(
        16,
        &[
            ("log.cleaner.backoff.ms", "1000"),
            ("log.cleaner.dedupe.buffer.size", "2400000"),
            ("log.cleaner.io.buffer.load.factor", "0.2"),
            ("log.cleaner.io.max.bytes.per.second", "1000000"),
        ],
    );
    cluster.create_topic(TOPIC, &[0], ONE_ROUND);
    assert_eq!(keys_of_first_round(&mut cluster), Some(15_000));
}

// Tests configs (broker, dynamic): log.cleaner.io.buffer.load.factor
#[test]
fn a_compaction_fills_its_buffer_up_to_the_load_factor() {
    Setting::dynamic("log.cleaner.io.buffer.load.factor")
        .with_broker(&[
            ("log.cleaner.backoff.ms", "1000"),
            ("log.cleaner.dedupe.buffer.size", "1200000"),
        ])
        .with_topic(ONE_ROUND)
        .check(&[(None, Some(15_000)), (Some("0.25"), Some(12_500))], keys_of_first_round);
}

// Tests configs (broker, dynamic): log.cleaner.io.max.bytes.per.second
#[test]
fn a_compaction_reads_and_writes_at_the_limited_rate() {
    // Five segments of 20 kB are read twice, and one is written.
    let cases = [
        (None, 0..=400),
        (Some("-1"), 0..=400),
        (Some("50000"), 4_300..=4_900),
        (Some("100000"), 2_100..=2_700),
    ];
    Setting::dynamic("log.cleaner.io.max.bytes.per.second")
        .with_broker(&[("log.cleaner.backoff.ms", "200")])
        .with_topic(ONE_ROUND)
        .check_with(&cases, |cluster, expected| {
            write_segments(cluster);
            assert_within(cluster.time_until(10_000, 50, is_compacted), expected);
        });
}

#[test]
fn a_new_rate_applies_to_a_running_compaction() {
    const RATE: &str = "log.cleaner.io.max.bytes.per.second";
    // The rate changes while the keys are mapped, and while the records are copied.
    for (rate, wait_ms) in [("1000", 20_000), ("10000", 27_000)] {
        let mut cluster = broker(&[(RATE, rate)]);
        cluster.create_topic(TOPIC, &[0], ONE_ROUND);
        write_segments(&mut cluster);
        assert_eq!(cluster.time_until(wait_ms, 1_000, is_compacted), None);
        cluster.alter(Entity::AllBrokers, &[(RATE, "100000")]);
        assert_within(cluster.time_until(10_000, 50, is_compacted), &(0..=2_700));
        assert_eq!(batch_offsets(&mut cluster), [4, 5]);
    }
}

#[test]
fn a_running_compaction_removes_nothing_after_the_policy_has_changed() {
    for (policy, expected) in [("compact,delete", 4..6), ("delete", 0..6)] {
        let mut cluster = broker(&[
            ("log.cleaner.backoff.ms", "200"),
            ("log.cleaner.io.max.bytes.per.second", "50000"),
        ]);
        cluster.create_topic(TOPIC, &[0], ONE_ROUND);
        write_segments(&mut cluster);
        cluster
            .wait_until("records are copied", |it| !it.files(0, PARTITION, ".cleaned").is_empty());
        cluster.alter(Entity::Topic(TOPIC), &[("cleanup.policy", policy)]);
        cluster.run_ms(10_000);
        assert_eq!(batch_offsets(&mut cluster), Vec::from_iter(expected), "{policy}");
        assert_eq!(cluster.files(0, PARTITION, ".cleaned"), []);
    }
}

#[test]
fn a_change_of_another_config_does_not_delay_the_cleaner() {
    let mut cluster = broker(&[
        ("log.cleaner.backoff.ms", "2000"),
        ("log.cleaner.io.max.bytes.per.second", "50000"),
    ]);
    cluster.create_topic(TOPIC, &[0], ONE_ROUND);
    write_segments(&mut cluster);
    let elapsed = cluster.time_until(10_000, 200, |cluster| {
        let bytes = (1_000_000 + cluster.wall_ms(0) % 1_000_000).to_string();
        cluster.alter(Entity::AllBrokers, &[("message.max.bytes", &bytes)]);
        is_compacted(cluster)
    });
    assert_within(elapsed, &(4_300..=7_000));
}

/// Writes 15,000 different keys, and returns the offset at which their compaction ends.
fn keys_of_first_round(cluster: &mut Cluster) -> Option<i64> {
    let (keys, now) = (Vec::from_iter((0..15_000).map(|it| it.to_string())), cluster.wall_ms(0));
    for (segment, keys) in (0..).zip(keys.chunks(2_500)) {
        let records = Vec::from_iter(keys.iter().map(|key| (key.as_str(), Some(&b"v"[..]))));
        write_at(cluster, now - MINUTE_MS + 10 * segment, &records);
    }
    write_keys(cluster, &["active"]);
    enable_compaction(cluster);
    cluster.run_ms(7_000);
    checkpointed(cluster, "cleaner-offset-checkpoint")
}

/// Writes six segments of 20 kB with the same key.
fn write_segments(cluster: &mut Cluster) {
    write_series(cluster, 6, 10, 20_000);
    enable_compaction(cluster);
}

/// Waits until the segments are sealed, so that the first compaction covers all of them.
fn enable_compaction(cluster: &mut Cluster) {
    cluster.run_ms(1_000);
    cluster.alter(Entity::Topic(TOPIC), &[("cleanup.policy", "compact")]);
}

/// Whether the sealed segments have become one.
fn is_compacted(cluster: &mut Cluster) -> bool {
    segment_bases(cluster).len() == 2
}
