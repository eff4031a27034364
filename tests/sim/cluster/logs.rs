//! Checks the metadata logs of all nodes. Two logs with the same epoch at an offset are equal up to
//! it (Raft's log matching), and every snapshot equals a replay of any log.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base::Offset;
use bytes::Bytes;
use metadata::{Image, ImageRecords, Provenance};
use node::Message;
use quorum::{OfflineLog, SnapshotId};
use records::Batches;
use sim_driver::World;

use crate::node::{FIRST_DIRECTORY, SECOND_DIRECTORY};
use crate::violation::{Violation, ensure};

/// The batches of a log by offset, each with its epoch and its checksum.
type Log = BTreeMap<i64, (i32, u32)>;

pub(crate) fn compare(world: &mut World<Message>, nodes: usize) -> Result<(), Violation> {
    let logs: Vec<Log> = (0..nodes).map(|node| log_of(world, node)).collect();
    for (first, one) in logs.iter().enumerate() {
        for (second, other) in logs.iter().enumerate().skip(first + 1) {
            let is_shared = |(offset, (epoch, _)): &(&i64, &(i32, u32))| {
                other.get(*offset).is_some_and(|(known, _)| known == epoch)
            };
            let Some((&last, _)) = one.iter().rev().find(is_shared) else { continue };
            // Either log may have been trimmed after a snapshot.
            let start = one.keys().next().max(other.keys().next()).copied().unwrap_or(last);
            let differs = one.range(start..=last).zip(other.range(start..=last));
            let mut differs = differs.filter(|(one, other)| one != other);
            let found = differs.next();
            ensure(found.is_none(), || {
                format!("the metadata logs of n{first} and n{second} meet at {last}, but {found:?}")
            })?;
        }
    }
    Ok(())
}

/// Compares a replay of each node's log with all snapshots. Returns the number of comparisons.
pub(crate) fn compare_snapshots(
    world: &mut World<Message>,
    nodes: usize,
) -> Result<u64, Violation> {
    let mut snapshots: BTreeMap<SnapshotId, Vec<(usize, Bytes)>> = BTreeMap::new();
    for node in 0..nodes {
        for (path, bytes) in files_of(world, node, "checkpoint") {
            let name = path.file_name().and_then(|name| name.to_str());
            let id = name.and_then(SnapshotId::of_file_name).expect("a valid snapshot name");
            snapshots.entry(id).or_default().push((node, bytes));
        }
    }
    let mut compared = 0;
    for node in 0..nodes {
        let segments = files_of(world, node, "log").into_iter().map(|(_, bytes)| bytes);
        let batches = segments.flat_map(|bytes| Batches::new(bytes).map_while(Result::ok));
        let mut batches = batches.peekable();
        let Some(start) = batches.peek().map(|batch| batch.header().base_offset) else { continue };
        // A trimmed log is replayed on top of a snapshot.
        let mut replayed = OfflineLog::default();
        if start > Offset(0) {
            let first = snapshots.iter().find(|(id, _)| id.end_offset >= start);
            let (id, taken) = first.expect("a snapshot covers the trimmed prefix");
            replayed = read_snapshot(*id, &taken[0])?;
        }
        for batch in batches {
            let header = *batch.header();
            let id = SnapshotId { end_offset: header.next_offset(), epoch: header.leader_epoch };
            let read = replayed.read(batch.bytes().clone());
            read.map_err(|error| Violation(format!("the log of n{node} at {id:?}: {error}")))?;
            let taken = snapshots.get(&id).filter(|_| replayed.end_offset() == id.end_offset);
            for snapshot in taken.into_iter().flatten() {
                compared += 1;
                let (shown, logged) = (state(&read_snapshot(id, snapshot)?), state(&replayed));
                ensure(shown == logged, || {
                    let (other, differs) = (snapshot.0, difference(shown, logged));
                    format!("the snapshot {id:?} of n{other} is not the log of n{node}: {differs}")
                })?;
            }
        }
    }
    Ok(compared)
}

fn read_snapshot(id: SnapshotId, (node, bytes): &(usize, Bytes)) -> Result<OfflineLog, Violation> {
    let read = OfflineLog::of_snapshot(id, bytes.clone());
    read.map_err(|error| Violation(format!("the snapshot {id:?} of n{node}: {error}")))
}

/// The image without its provenance, which differs between snapshots and logs.
fn state(log: &OfflineLog) -> Image {
    let mut image = Image::clone(log.image());
    image.set_provenance(Provenance::default());
    image
}

/// The first records that only one of two images has.
fn difference(one: Image, other: Image) -> String {
    let [one, other] = [one, other].map(|image| ImageRecords::new(Arc::new(image)).flatten());
    let differs = one.zip(other).find(|(one, other)| one != other);
    differs.map_or("no record differs".to_owned(), |differs| format!("{differs:?}"))
}

fn log_of(world: &mut World<Message>, node: usize) -> Log {
    let bytes = files_of(world, node, "log").into_iter().map(|(_, bytes)| bytes);
    let batches = bytes.flat_map(|bytes| Batches::new(bytes).map_while(Result::ok));
    let entries = batches.map(|batch| {
        let header = batch.header();
        (header.base_offset.0, (header.leader_epoch.0, header.crc))
    });
    entries.collect()
}

/// The files of a node's metadata log with this suffix, in the order of their offsets.
fn files_of(world: &mut World<Message>, node: usize, suffix: &str) -> Vec<(PathBuf, Bytes)> {
    partition_files(world, node, "__cluster_metadata-0", suffix)
}

/// The files with this suffix in a partition's directory, in the order of their offsets.
pub(crate) fn partition_files(
    world: &mut World<Message>,
    node: usize,
    partition: &str,
    suffix: &str,
) -> Vec<(PathBuf, Bytes)> {
    let directories = [FIRST_DIRECTORY, SECOND_DIRECTORY].map(|it| Path::new(it).join(partition));
    let disk = world.disk(node);
    let mut paths = disk.files();
    paths.retain(|path| {
        directories.iter().any(|it| path.parent() == Some(it))
            && path.extension().is_some_and(|own| own == suffix)
    });
    paths.sort();
    let read = |path: PathBuf| {
        let bytes = Bytes::copy_from_slice(disk.peek(&path)?);
        Some((path, bytes))
    };
    paths.into_iter().filter_map(read).collect()
}
