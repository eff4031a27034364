//! Segments, snapshots and retention of the metadata log.

use sim::scripted::{Cluster, Configs};

use super::{METADATA_LOG, assert_within, grow_metadata};

/// A snapshot after every fourth batch of [`grow_metadata`].
const FREQUENT_SNAPSHOTS: (&str, &str) =
    ("metadata.log.max.record.bytes.between.snapshots", "110000");
const SMALL_SEGMENTS: (&str, &str) = ("internal.metadata.log.segment.bytes", "70000");

fn segments(cluster: &mut Cluster) -> Vec<(String, usize)> {
    cluster.files(0, METADATA_LOG, ".log")
}

/// The number of snapshots, without the one from formatting.
fn snapshots(cluster: &mut Cluster) -> usize {
    let files = cluster.files(0, METADATA_LOG, ".checkpoint");
    files.iter().filter(|(name, _)| !name.starts_with("00000000000000000000")).count()
}

fn has_first_segment(cluster: &mut Cluster) -> bool {
    segments(cluster).iter().any(|(name, _)| name == "00000000000000000000.log")
}

// Tests configs (broker): metadata.max.idle.interval.ms
#[test]
fn an_idle_controller_appends_a_record_in_each_interval() {
    for (interval_ms, records) in [("100", 97..=100), ("2000", 4..=5), ("0", 0..=0)] {
        let mut cluster = Cluster::single(&[("metadata.max.idle.interval.ms", interval_ms)]);
        cluster.run_ms(3_000);
        let before = cluster.image().provenance().last_offset.0;
        cluster.run_ms(10_000);
        let after = cluster.image().provenance().last_offset.0;
        assert_within(after.abs_diff(before), records, interval_ms);
    }
}

// Tests configs (broker): metadata.log.segment.bytes internal.metadata.log.segment.bytes
#[test]
fn the_metadata_log_rolls_by_size() {
    let table: [(Configs<'_>, usize, usize, usize); 3] = [
        (&[], 9, 1, 300_000),
        (&[SMALL_SEGMENTS], 9, 5, 70_000),
        (&[("metadata.log.segment.bytes", "8388608")], 285, 2, 8 << 20),
    ];
    for (configs, batches, count, bytes_max) in table {
        let mut cluster = Cluster::single(configs);
        grow_metadata(&mut cluster, batches);
        let segments = segments(&mut cluster);
        assert_eq!(segments.len(), count, "{configs:?}");
        let largest = segments.iter().map(|(_, bytes)| *bytes).max().unwrap();
        assert!((bytes_max - 31_000..=bytes_max).contains(&largest), "{configs:?}: {largest}");
    }
}

#[test]
fn a_metadata_batch_may_be_larger_than_a_segment_and_than_a_fetch() {
    let configs = [
        ("internal.metadata.log.segment.bytes", "1000"),
        ("controller.quorum.fetch.max.bytes", "1"),
    ];
    let mut cluster = Cluster::with_brokers(1, &configs);
    grow_metadata(&mut cluster, 2);
    cluster.create_topic("t", &[0], &[]);
    assert_eq!(cluster.write("t", ("key", None)), 0);
}

// Tests configs (broker): metadata.log.segment.ms
#[test]
fn the_metadata_log_rolls_by_age() {
    for (segment_ms, count) in [("5000", 5), ("10000", 3), ("60000", 1)] {
        let mut cluster = Cluster::single(&[("metadata.log.segment.ms", segment_ms)]);
        cluster.run_ms(24_000);
        assert_eq!(segments(&mut cluster).len(), count, "{segment_ms}");
    }
}

// Tests configs (broker): metadata.log.max.record.bytes.between.snapshots
#[test]
fn a_snapshot_follows_enough_new_bytes() {
    for (bytes, count) in [("50000", 4), ("110000", 2), ("1000000", 0)] {
        let configs = [("metadata.log.max.record.bytes.between.snapshots", bytes)];
        let mut cluster = Cluster::single(&configs);
        grow_metadata(&mut cluster, 9);
        assert_eq!(snapshots(&mut cluster), count, "{bytes}");
    }
}

// Tests configs (broker): metadata.log.max.snapshot.interval.ms
#[test]
fn a_snapshot_is_taken_in_each_interval() {
    for (interval_ms, count) in [("5000", 4), ("10000", 2), ("0", 0)] {
        let configs = [("metadata.log.max.snapshot.interval.ms", interval_ms)];
        let mut cluster = Cluster::single(&configs);
        cluster.run_ms(23_000);
        assert_eq!(snapshots(&mut cluster), count, "{interval_ms}");
    }
}

// Tests configs (broker): metadata.max.retention.bytes
#[test]
fn old_snapshots_and_segments_are_deleted_once_the_log_exceeds_its_size() {
    // Two snapshots and eight batches have 300 kB. Three more batches cause no snapshot.
    for (bytes, expected) in [("-1", [2, 2]), ("100000", [1, 1]), ("350000", [2, 1])] {
        let retention = ("metadata.max.retention.bytes", bytes);
        let mut cluster = Cluster::single(&[FREQUENT_SNAPSHOTS, SMALL_SEGMENTS, retention]);
        let counts = [8, 3].map(|batches| {
            grow_metadata(&mut cluster, batches);
            cluster.run_ms(61_000);
            snapshots(&mut cluster)
        });
        assert_eq!(counts, expected, "{bytes}");
        assert_eq!(has_first_segment(&mut cluster), bytes == "-1");
    }
}

// Tests configs (broker): metadata.max.retention.ms
#[test]
fn old_snapshots_and_segments_are_deleted_within_a_minute_of_their_expiry() {
    for retention_ms in [30_000, 150_000] {
        let value = retention_ms.to_string();
        let retention = ("metadata.max.retention.ms", &*value);
        let mut cluster = Cluster::single(&[FREQUENT_SNAPSHOTS, SMALL_SEGMENTS, retention]);
        grow_metadata(&mut cluster, 8);
        let elapsed = cluster.time_until(300_000, 1_000, |it| snapshots(it) == 1);
        let elapsed = elapsed.expect("the older snapshot is deleted");
        assert_within(elapsed, retention_ms - 1_000..=retention_ms + 61_000, retention_ms);
        assert!(!has_first_segment(&mut cluster));
    }
}
