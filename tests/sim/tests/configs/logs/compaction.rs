//! Which records of a compacted topic are removed, and when.

use sim::scripted::{Cluster, Configs};

use super::routes::Setting;
use super::topic::{MINUTE_MS, assert_within, batch_offsets, checkpointed, write_at};

const FREQUENT_CLEANING: Configs<'static> = &[("log.cleaner.backoff.ms", "1000")];
/// Each batch gets a segment, and any dirty segment is compacted.
pub(super) const EAGER: Configs<'static> =
    &[("cleanup.policy", "compact"), ("segment.ms", "1"), ("min.cleanable.dirty.ratio", "0")];

// Tests configs (topic): min.cleanable.dirty.ratio
// Tests configs (broker, dynamic): log.cleaner.min.cleanable.ratio
#[test]
fn a_log_is_compacted_once_its_dirty_part_exceeds_the_ratio() {
    Setting::topic("min.cleanable.dirty.ratio", "log.cleaner.min.cleanable.ratio")
        .with_topic(&[("cleanup.policy", "compact"), ("segment.ms", "1")])
        .with_broker(FREQUENT_CLEANING)
        .check(&[(None, Some(5)), (Some("0.25"), Some(2)), (Some("0.62"), Some(7))], |cluster| {
            // Four segments become clean, and each further batch adds a dirty one of equal size.
            write_keys(cluster, &["a", "b", "c", "d", "a"]);
            cluster.run_ms(1_500);
            (1..10).find(|_| {
                write_keys(cluster, &["a"]);
                cluster.run_ms(1_500);
                batch_offsets(cluster)[0] != 0
            })
        });
}

// Tests configs (topic): min.compaction.lag.ms
// Tests configs (broker, dynamic): log.cleaner.min.compaction.lag.ms
#[test]
fn records_younger_than_the_minimum_lag_are_not_compacted() {
    let cases =
        [(None, vec![3, 4]), (Some("1500000"), vec![2, 3, 4]), (Some("2100000"), vec![1, 2, 3, 4])];
    Setting::topic("min.compaction.lag.ms", "log.cleaner.min.compaction.lag.ms")
        .with_topic(EAGER)
        .with_broker(FREQUENT_CLEANING)
        .after(|cluster| {
            for minutes in [50, 40, 30, 20, 10] {
                write_at(cluster, cluster.wall_ms(0) - minutes * MINUTE_MS, &[("a", Some(b"v"))]);
            }
        })
        .check(&cases, |cluster| {
            cluster.run_ms(3_000);
            batch_offsets(cluster)
        });
}

// Tests configs (topic): max.compaction.lag.ms
// Tests configs (broker, dynamic): log.cleaner.max.compaction.lag.ms
#[test]
fn a_record_older_than_the_maximum_lag_is_compacted_whatever_the_ratio() {
    let setting = Setting::topic("max.compaction.lag.ms", "log.cleaner.max.compaction.lag.ms")
        .with_broker(FREQUENT_CLEANING);
    let is_compacted = |cluster: &mut Cluster| batch_offsets(cluster)[0] != 0;
    setting
        .with_topic(&[
            ("cleanup.policy", "compact"),
            ("min.cleanable.dirty.ratio", "1"),
            ("segment.ms", "1"),
        ])
        .after(|cluster| write_keys(cluster, &["a", "a", "a"]))
        .check(&[(None, [false, false]), (Some("8000"), [false, true])], |cluster| {
            [4_000, 6_500].map(|ms| {
                cluster.run_ms(ms);
                is_compacted(cluster)
            })
        });
    // The lag also rolls the active segment.
    setting.with_topic(&[("cleanup.policy", "compact"), ("min.cleanable.dirty.ratio", "1")]).check(
        &[(None, false), (Some("60000"), true)],
        |cluster| {
            let now = cluster.wall_ms(0);
            for timestamp in [now - 2 * MINUTE_MS, now - 2 * MINUTE_MS, now] {
                write_at(cluster, timestamp, &[("a", Some(b"v"))]);
            }
            cluster.run_ms(3_000);
            is_compacted(cluster)
        },
    );
}

// Tests configs (topic): delete.retention.ms
// Tests configs (broker, dynamic): log.cleaner.delete.retention.ms
#[test]
fn a_tombstone_stays_for_its_retention_after_the_first_compaction() {
    Setting::topic("delete.retention.ms", "log.cleaner.delete.retention.ms")
        .with_topic(EAGER)
        .with_broker(&[("log.cleaner.backoff.ms", "200")])
        .check_with(&[(None, None), (Some("4000"), Some(3_900..=5_000))], |cluster, expected| {
            write_at(cluster, cluster.wall_ms(0) - 10 * MINUTE_MS, &[("deleted", None)]);
            // Only a dirty segment starts a compaction.
            let elapsed = cluster.time_until(8_000, 400, |cluster| {
                write_keys(cluster, &["other"]);
                batch_offsets(cluster)[0] != 0
            });
            match expected {
                Some(expected) => assert_within(elapsed, expected),
                None => assert_eq!(elapsed, None),
            }
        });
}

// Tests configs (broker): log.cleaner.enable
#[test]
fn a_disabled_cleaner_compacts_nothing() {
    let cases = [(None, (vec![1, 2], Some(2))), (Some("false"), (vec![0, 1, 2], None))];
    Setting::file("log.cleaner.enable").with_topic(EAGER).with_broker(FREQUENT_CLEANING).check(
        &cases,
        |cluster| {
            write_keys(cluster, &["a", "a", "a"]);
            cluster.run_ms(10_000);
            (batch_offsets(cluster), checkpointed(cluster, "cleaner-offset-checkpoint"))
        },
    );
}

/// Writes a batch for each key, far enough apart for a `segment.ms` of 1.
pub(super) fn write_keys(cluster: &mut Cluster, keys: &[&str]) {
    for key in keys {
        cluster.run_ms(3);
        write_at(cluster, cluster.wall_ms(0), &[(key, Some(b"v"))]);
    }
}
