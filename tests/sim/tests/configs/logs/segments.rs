//! When segments roll, and how they are indexed.

use std::ops::RangeInclusive;

use sim::scripted::{Cluster, Entity, batches};

use super::routes::{Setting, broker};
use super::topic::{HOUR_MS, MINUTE_MS, PARTITION, TOPIC, segment_bases, write_at, write_series};

// Tests configs (topic): segment.bytes
// Tests configs (broker, dynamic): log.segment.bytes
#[test]
fn a_segment_rolls_before_it_exceeds_its_size() {
    let cases = [(None, vec![0]), (Some("1048576"), vec![0, 3, 6]), (Some("2097152"), vec![0, 6])];
    Setting::topic("segment.bytes", "log.segment.bytes").check(&cases, |cluster| {
        write_series(cluster, 7, 0, 300_000);
        segment_bases(cluster)
    });
}

// Tests configs (broker): corelane.segment.size.jitter.percent
#[test]
fn segments_roll_at_different_sizes_below_their_limit() {
    // A segment has room for 104 of these batches.
    let lengths = |percent: Option<&str>| {
        let jitter = percent.map(|it| ("corelane.segment.size.jitter.percent", it));
        let mut cluster = Cluster::single(jitter.as_slice());
        cluster.create_topic(TOPIC, &[0], &[("internal.segment.bytes", "1048576")]);
        write_series(&mut cluster, 1_000, 0, 10_000);
        let lengths =
            Vec::from_iter(segment_bases(&mut cluster).windows(2).map(|it| it[1] - it[0]));
        [lengths.iter().min(), lengths.iter().max()].map(|it| *it.unwrap())
    };
    assert_eq!(lengths(Some("0")), [104, 104]);
    for (percent, least) in [(None, 98_i64), (Some("50"), 52)] {
        let [shortest, longest] = lengths(percent);
        assert!((least..least.midpoint(104)).contains(&shortest), "{percent:?}: {shortest}");
        assert!((shortest + 1..=104).contains(&longest), "{percent:?}: {longest}");
    }
}

// Tests configs (topic): internal.segment.bytes
#[test]
fn the_internal_segment_size_may_be_below_the_usual_minimum() {
    let mut cluster = Cluster::single(&[]);
    cluster.create_topic("t", &[0], &[]);
    for (segment_bytes, segments) in [(None, 1), (Some("1000"), 4)] {
        if let Some(bytes) = segment_bytes {
            cluster.alter(Entity::Topic("t"), &[("internal.segment.bytes", bytes)]);
        }
        for _ in 0..3 {
            cluster.write("t", ("key", Some(&[0; 600])));
        }
        assert_eq!(cluster.files(0, "t-0", ".log").len(), segments);
    }
    assert_eq!(batches(&cluster.fetch("t", 5)).len(), 1);
    assert_eq!(cluster.list_offset("t", -1), 6);
}

// Tests configs (topic): segment.ms
// Tests configs (broker, dynamic): log.roll.ms
// Tests configs (broker): log.roll.hours
#[test]
fn a_segment_rolls_when_its_timestamps_span_more_than_the_roll_time() {
    let bases = |cluster: &mut Cluster| {
        write_series(cluster, 8, 30 * MINUTE_MS, 1);
        segment_bases(cluster)
    };
    let setting = Setting::topic("segment.ms", "log.roll.ms");
    setting.check(&[(None, vec![0]), (Some("3600000"), vec![0, 3, 6])], bases);
    setting.with_broker(&[("log.roll.hours", "1")]).check(&[(Some("7200000"), vec![0, 5])], bases);
    let cases = [(Some("1"), vec![0, 3, 6]), (Some("2"), vec![0, 5])];
    Setting::file("log.roll.hours").check(&cases, bases);
}

// Tests configs (topic): segment.jitter.ms
// Tests configs (broker, dynamic): log.roll.jitter.ms
// Tests configs (broker): log.roll.jitter.hours
#[test]
fn each_segment_rolls_earlier_by_a_random_part_of_the_jitter() {
    /// The batches in the shortest and in the longest segment.
    type Lengths = [RangeInclusive<i64>; 2];
    let assert = |cluster: &mut Cluster, [shortest, longest]: &Lengths| {
        write_series(cluster, 180, 15 * MINUTE_MS, 1);
        let lengths = Vec::from_iter(segment_bases(cluster).windows(2).map(|it| it[1] - it[0]));
        assert!(shortest.contains(lengths.iter().min().unwrap()), "{lengths:?}");
        assert!(longest.contains(lengths.iter().max().unwrap()), "{lengths:?}");
    };
    // A jitter above the roll time counts as the roll time.
    let cases = |hour, day| {
        [(None, [9..=9, 9..=9]), (Some(hour), [5..=6, 7..=9]), (Some(day), [1..=4, 5..=9])]
    };
    for (setting, cases) in [
        (Setting::topic("segment.jitter.ms", "log.roll.jitter.ms"), cases("3600000", "86400000")),
        (Setting::file("log.roll.jitter.hours"), cases("1", "24")),
    ] {
        setting.with_topic(&[("segment.ms", "7200000")]).check_with(&cases, assert);
    }
}

// Tests configs (topic): index.interval.bytes
// Tests configs (broker, dynamic): log.index.interval.bytes
#[test]
fn the_offset_index_gets_an_entry_after_each_interval() {
    let setting = Setting::topic("index.interval.bytes", "log.index.interval.bytes");
    let cases = [(None, 4), (Some("0"), 19), (Some("2500"), 6)];
    setting.with_topic(&[("segment.ms", "1000")]).check(&cases, |cluster| {
        write_series(cluster, 20, 0, 1_000);
        write_at(cluster, cluster.wall_ms(0) + MINUTE_MS, &[("next segment", None)]);
        cluster.run_ms(1_000);
        cluster.files(0, PARTITION, ".index")[0].1 / 8
    });
}

// Tests configs (topic): segment.index.bytes
// Tests configs (broker, dynamic): log.index.size.max.bytes
#[test]
fn a_segment_rolls_when_one_of_its_indexes_is_full() {
    let setting = Setting::topic("segment.index.bytes", "log.index.size.max.bytes")
        .with_topic(&[("index.interval.bytes", "0")]);
    // 80 bytes hold ten offsets, or five timestamps besides the final one.
    for (step_ms, expected) in [(0, vec![0, 11]), (1, vec![0, 6, 12])] {
        setting.check(&[(None, vec![0]), (Some("80"), expected)], |cluster| {
            write_series(cluster, 15, step_ms, 1);
            segment_bases(cluster)
        });
    }
}

#[test]
fn a_topic_config_overrides_the_broker_then_the_cluster_default_then_the_file() {
    let mut cluster = broker(&[("log.roll.ms", "60000")]);
    cluster.create_topic(TOPIC, &[0], &[]);
    let mut timestamp = cluster.wall_ms(0) - 24 * HOUR_MS;
    for (entity, name, minutes, length) in [
        (Entity::AllBrokers, "log.roll.ms", 2, 3),
        (Entity::Broker(0), "log.roll.ms", 3, 4),
        (Entity::AllBrokers, "log.roll.ms", 1, 4),
        (Entity::Topic(TOPIC), "segment.ms", 4, 5),
        (Entity::Broker(0), "log.roll.ms", 1, 5),
    ] {
        cluster.alter(entity, &[(name, &(minutes * MINUTE_MS).to_string())]);
        for _ in 0..12 {
            timestamp += MINUTE_MS;
            write_at(&mut cluster, timestamp, &[("key", None)]);
        }
        let [.., previous, last] = segment_bases(&mut cluster)[..] else { panic!("no roll") };
        assert_eq!(last - previous, length, "{entity:?}: {minutes}");
    }
}
