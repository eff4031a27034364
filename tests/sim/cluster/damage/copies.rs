//! Finds the intact records on a broker's disk, without the broker's recovery code.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use records::{Batch, Batches};
use sim_driver::Disk;

use super::{PARTITIONS, TOPIC};
use crate::journal;

/// A batch at its place in a log. Its checksum would not identify it, because that covers the
/// `LogAppendTime`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Stored {
    pub(super) partition: i32,
    pub(super) offset: i64,
    /// The batches of a run are numbered, and each value consists of that number.
    pub(super) number: u64,
}

impl Stored {
    pub(super) fn of(partition: i32, batch: &Batch) -> Self {
        // Only the count of its headers follows the last record's value.
        let value = batch.bytes().split_last().and_then(|(_, rest)| rest.last_chunk());
        let number = value.copied().map_or(u64::MAX, u64::from_be_bytes);
        Self { partition, offset: batch.header().base_offset.0, number }
    }
}

/// The batches before the first invalid one.
pub(super) fn intact(bytes: &[u8]) -> impl Iterator<Item = Batch> + use<> {
    let batches = Batches::new(Bytes::copy_from_slice(bytes)).map_while(Result::ok);
    batches.take_while(|batch| batch.check_crc().is_ok())
}

/// A replica's segment files, in the order of their offsets.
pub(super) fn segments(disk: &Disk, partition: i32) -> Vec<PathBuf> {
    disk.files().into_iter().filter(|path| is_segment(path, partition)).collect()
}

/// The batches of each log, up to its first gap or invalid batch. After a power loss, that includes
/// the entries of the journals. A repaired first segment may lack the batches below `trimmed_to`.
pub(super) fn in_logs(disk: &Disk, trimmed_to: i64, has_lost_power: bool) -> BTreeSet<Stored> {
    let mut found = BTreeSet::new();
    for partition in PARTITIONS {
        let read = |path: PathBuf| disk.peek(&path).map(|bytes| (path, bytes.to_vec()));
        let files: BTreeMap<_, _> = match has_lost_power {
            true => journal::durable_files(disk, |path| is_segment(path, partition)),
            false => segments(disk, partition).into_iter().filter_map(read).collect(),
        };
        let start = files.keys().next().and_then(|path| base_offset(path)).unwrap_or(0);
        let log_start = if partition == 0 { trimmed_to } else { 0 };
        let mut next = start..=start.max(log_start);
        let log = files.values().flat_map(|bytes| intact(bytes)).take_while(|batch| {
            let end = batch.header().next_offset().0;
            std::mem::replace(&mut next, end..=end.max(log_start))
                .contains(&batch.header().base_offset.0)
        });
        found.extend(log.map(|batch| Stored::of(partition, &batch)));
    }
    found
}

/// The batches that the broker has set aside.
pub(super) fn set_aside(disk: &Disk) -> BTreeSet<Stored> {
    let batches = |path: PathBuf| {
        let name = path.file_name()?.to_str()?;
        let name = name.strip_suffix(".set-aside").or(name.strip_suffix(".unconfirmed"))?;
        let partition =
            PARTITIONS.into_iter().find(|it| name.starts_with(&format!("{TOPIC}-{it}.")))?;
        Some(intact(disk.peek(&path)?).map(move |batch| Stored::of(partition, &batch)))
    };
    disk.files().into_iter().filter_map(batches).flatten().collect()
}

/// The high watermarks of a broker that has stopped gracefully, by partition.
pub(super) fn final_high_watermarks(disk: &Disk) -> BTreeMap<i32, i64> {
    let checkpoint = |marker: PathBuf| {
        let bytes = disk.peek(&marker.with_file_name("replication-offset-checkpoint"))?;
        commitlog::parse_offsets(&String::from_utf8_lossy(bytes)).ok()
    };
    let markers = disk.files().into_iter().filter(|it| it.ends_with(".kafka_cleanshutdown"));
    let entries = markers.filter_map(checkpoint).flatten().filter(|(it, _)| *it.topic == *TOPIC);
    entries.map(|(it, offset)| (it.partition.0, offset.0)).collect()
}

fn is_segment(path: &Path, partition: i32) -> bool {
    path.extension().is_some_and(|it| it == "log")
        && path.parent().is_some_and(|it| it.ends_with(format!("{TOPIC}-{partition}")))
}

fn base_offset(segment: &Path) -> Option<i64> {
    segment.file_stem()?.to_str()?.parse().ok()
}
