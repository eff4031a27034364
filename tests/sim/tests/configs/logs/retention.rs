//! Which segments are deleted, and when.

use sim::scripted::{Cluster, Configs};

use super::routes::Setting;
use super::topic::{
    MINUTE_MS, PARTITION, TOPIC, assert_within, batch_offsets, write_at, write_series,
};

const SEGMENT_PER_BATCH: Configs<'static> = &[("segment.ms", "1")];
const FREQUENT_CHECKS: Configs<'static> =
    &[("log.retention.check.interval.ms", "2000"), ("log.cleaner.backoff.ms", "2000")];

// Tests configs (topic): retention.ms
// Tests configs (broker, dynamic): log.retention.ms
#[test]
fn segments_expire_after_the_retention_time() {
    let cases = [(None, 1), (Some("-1"), 0), (Some("3600000"), 3), (Some("60000"), 5)];
    by_age(Setting::topic("retention.ms", "log.retention.ms")).check(&cases, log_start_after_check);
}

// Tests configs (broker): log.retention.minutes log.retention.hours
#[test]
fn the_retention_time_in_the_smallest_unit_applies() {
    let [ms, minutes, hours] = ["log.retention.ms", "log.retention.minutes", "log.retention.hours"]
        .map(|name| by_age(Setting::file(name)));
    hours.check(&[(Some("-1"), 0), (Some("1"), 3), (Some("2"), 2)], log_start_after_check);
    minutes.check(&[(Some("-1"), 0), (Some("20"), 4), (Some("120"), 2)], log_start_after_check);
    minutes
        .with_broker(&[("log.retention.check.interval.ms", "2000"), ("log.retention.hours", "1")])
        .check(&[(Some("120"), 2)], log_start_after_check);
    ms.with_broker(&[("log.retention.check.interval.ms", "2000"), ("log.retention.minutes", "1")])
        .check(&[(Some("7200000"), 2)], log_start_after_check);
}

// Tests configs (topic): retention.bytes
// Tests configs (broker, dynamic): log.retention.bytes
#[test]
fn the_oldest_segments_expire_while_the_rest_has_the_retention_size() {
    Setting::topic("retention.bytes", "log.retention.bytes")
        .with_topic(SEGMENT_PER_BATCH)
        .with_broker(FREQUENT_CHECKS)
        .after(|cluster| write_series(cluster, 5, 10, 10_000))
        .check(&[(None, 0), (Some("25000"), 2), (Some("0"), 5)], log_start_after_check);
}

// Tests configs (topic): cleanup.policy
// Tests configs (broker, dynamic): log.cleanup.policy
#[test]
fn the_policy_selects_deletion_compaction_both_or_neither() {
    let cases = [
        (None, vec![1, 2, 3]),
        (Some("compact"), vec![0, 2, 3]),
        (Some("compact,delete"), vec![2, 3]),
        (Some(""), vec![0, 1, 2, 3]),
    ];
    let write = |cluster: &mut Cluster| {
        for (key, minutes) in [("expired", 90), ("twice", 30), ("twice", 20), ("active", 10)] {
            write_at(cluster, cluster.wall_ms(0) - minutes * MINUTE_MS, &[(key, Some(b"v"))]);
        }
    };
    Setting::topic("cleanup.policy", "log.cleanup.policy")
        .with_topic(&[("segment.ms", "1"), ("retention.ms", "3600000")])
        // Compaction must not merge the expired segment with a later one first.
        .with_broker(&[
            ("log.retention.check.interval.ms", "1000"),
            ("log.cleaner.backoff.ms", "4000"),
        ])
        .after(write)
        .check(&cases, |cluster| {
            cluster.run_ms(5_000);
            batch_offsets(cluster)
        });
}

// Tests configs (topic): file.delete.delay.ms
// Tests configs (broker, dynamic): log.segment.delete.delay.ms
#[test]
fn the_files_of_a_deleted_segment_stay_for_the_delay() {
    let cases = [(None, 59_500..=60_500), (Some("3000"), 2_500..=3_500)];
    Setting::topic("file.delete.delay.ms", "log.segment.delete.delay.ms")
        .with_topic(&[("segment.ms", "1"), ("retention.ms", "60000")])
        .with_broker(FREQUENT_CHECKS)
        .check_with(&cases, |cluster, expected| {
            write_series(cluster, 2, 2 * MINUTE_MS, 1);
            let is_marked = |it: &mut Cluster| !it.files(0, PARTITION, "00.log.deleted").is_empty();
            cluster.wait_until("the segment is deleted", is_marked);
            assert_within(cluster.time_until(70_000, 100, |it| !is_marked(it)), expected);
        });
}

// Tests configs (broker): log.initial.task.delay.ms log.retention.check.interval.ms
#[test]
fn retention_is_checked_after_the_initial_delay_and_then_at_its_interval() {
    let time_until_deleted = |cluster: &mut Cluster| {
        cluster.run_ms(10);
        write_series(cluster, 2, 5, 1);
        let last = cluster.list_offset(TOPIC, -1) - 1;
        cluster.time_until(40_000, 250, |it| it.list_offset(TOPIC, -2) == last)
    };
    let [delay, interval] = ["log.initial.task.delay.ms", "log.retention.check.interval.ms"]
        .map(|it| Setting::file(it).with_topic(&[("segment.ms", "1"), ("retention.bytes", "1")]));
    let cases = [(None, 29_000..=30_500), (Some("8000"), 7_000..=8_500)];
    delay.check_with(&cases, |cluster, delay| assert_within(time_until_deleted(cluster), delay));
    let cases = [(Some("4000"), 3_500..=4_500), (Some("20000"), 19_500..=20_500)];
    interval.check_with(&cases, |cluster, interval| {
        time_until_deleted(cluster).expect("the first check deletes a segment");
        assert_within(time_until_deleted(cluster), interval);
    });
}

/// Five segments that are 8 days, 3 hours, 90 minutes, 30 minutes and 10 minutes old.
fn by_age(setting: Setting) -> Setting {
    setting.with_topic(SEGMENT_PER_BATCH).with_broker(FREQUENT_CHECKS).after(|cluster| {
        for minutes in [8 * 24 * 60, 180, 90, 30, 10] {
            write_at(cluster, cluster.wall_ms(0) - minutes * MINUTE_MS, &[("key", None)]);
        }
    })
}

fn log_start_after_check(cluster: &mut Cluster) -> i64 {
    cluster.run_ms(5_000);
    cluster.list_offset(TOPIC, -2)
}
