//! Writes to the topic under test, and inspects its records and files.

use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use base::Offset;
use protocol::ErrorCode;
use records::{Batch, BatchBuilder, Compression, NewRecord};
use sim::scripted::{Cluster, Record, batches};

pub(super) const TOPIC: &str = "t";
/// The directory of its only partition.
pub(super) const PARTITION: &str = "t-0";
pub(super) const MINUTE_MS: i64 = 60_000;
pub(super) const HOUR_MS: i64 = 60 * MINUTE_MS;

/// A batch whose records have the same timestamp.
pub(super) fn batch(compression: Compression, timestamp: i64, records: &[Record<'_>]) -> Batch {
    let mut builder = BatchBuilder::new(Offset(0), compression);
    for &(key, value) in records {
        builder.append(&NewRecord { timestamp, key: Some(key.as_bytes()), value, headers: &[] });
    }
    builder.build()
}

/// Writes one uncompressed batch.
#[track_caller]
pub(super) fn write_at(cluster: &mut Cluster, timestamp: i64, records: &[Record<'_>]) {
    let response = cluster.produce(TOPIC, &batch(Compression::None, timestamp, records));
    assert_eq!(response.error_code, ErrorCode::NONE, "{response:?}");
}

/// Writes `count` batches with a value of `bytes`. Their timestamps are `step_ms` apart, and the
/// last is the current time.
pub(super) fn write_series(cluster: &mut Cluster, count: i64, step_ms: i64, bytes: usize) {
    let (now, value) = (cluster.wall_ms(0), vec![7; bytes]);
    for remaining in (0..count).rev() {
        write_at(cluster, now - remaining * step_ms, &[("key", Some(&value))]);
    }
}

/// The base offsets of the segments on node 0.
pub(super) fn segment_bases(cluster: &mut Cluster) -> Vec<i64> {
    let base = |(name, _): (String, _)| name[..20].parse().expect("the name is an offset");
    cluster.files(0, PARTITION, ".log").into_iter().map(base).collect()
}

/// The offsets of the batches that a consumer reads, without those that compaction has emptied.
pub(super) fn batch_offsets(cluster: &mut Cluster) -> Vec<i64> {
    let (mut next, end) = (cluster.list_offset(TOPIC, -2), cluster.list_offset(TOPIC, -1));
    let mut offsets = Vec::new();
    while next < end {
        let fetched = batches(&cluster.fetch(TOPIC, next));
        next = fetched.last().expect("a batch follows").header().next_offset().0;
        let headers = fetched.iter().map(Batch::header).filter(|it| it.record_count > 0);
        offsets.extend(headers.map(|header| header.base_offset.0));
    }
    offsets
}

/// The log directory of node 0 that has a partition's directory.
pub(super) fn log_directory(cluster: &mut Cluster, partition: &str) -> PathBuf {
    let files = cluster.world().disk(0).files();
    let directory = files.iter().filter_map(|it| it.parent()).find(|it| it.ends_with(partition));
    directory.and_then(Path::parent).expect("the partition has files").to_owned()
}

/// The partition's offset in a checkpoint file of node 0.
pub(super) fn checkpointed(cluster: &mut Cluster, file: &str) -> Option<i64> {
    let path = log_directory(cluster, PARTITION).join(file);
    let text = String::from_utf8_lossy(cluster.world().disk(0).peek(&path)?);
    text.lines().find_map(|line| line.strip_prefix("t 0 ")?.parse().ok())
}

#[track_caller]
pub(super) fn assert_within(elapsed_ms: Option<u64>, expected: &RangeInclusive<u64>) {
    assert!(elapsed_ms.is_some_and(|it| expected.contains(&it)), "{elapsed_ms:?}, {expected:?}");
}
