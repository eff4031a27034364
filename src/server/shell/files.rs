//! Loads a metadata image from snapshots and log segments. Read-only, so the node may be running.

#![allow(clippy::disallowed_methods)] // This command runs outside the shards.

use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base::Offset;
use commitlog::parse_segment_file;
use metadata::Image;
use node::{OfflineLog, OfflineRead, SnapshotId};

use crate::directories::METADATA_PARTITION;

const READ_BYTES: usize = 1 << 20;
/// Kafka's controllers write at most 8 MiB (`KafkaRaftClient.MAX_BATCH_SIZE_BYTES`).
const BATCH_BYTES_MAX: usize = 64 << 20;
/// Loading is retried, because a running node may delete a file after it was listed.
const ATTEMPTS_MAX: u32 = 10;

#[derive(Debug)]
pub(super) struct Loaded {
    pub(super) image: Arc<Image>,
    pub(super) warnings: Vec<String>,
}

#[derive(Debug)]
enum LoadError {
    NotFound(String),
    /// A record cannot be applied to the image loaded so far.
    Replay(String),
    Other(String),
}

/// Loads a single snapshot or log segment, as Kafka's shell does.
pub(super) fn read_file(path: &Path) -> Result<Loaded, String> {
    let mut log = OfflineLog::default();
    let rest = read_batches(&mut log, path).map_err(|failure| match failure {
        LoadError::Replay(message) => {
            format!("{message}. This segment depends on earlier records: use --directory")
        }
        LoadError::NotFound(message) | LoadError::Other(message) => message,
    })?;
    Ok(Loaded { image: Arc::clone(log.image()), warnings: rest.into_iter().collect() })
}

/// Loads a data directory's latest snapshot and replays the log after it.
pub(super) fn read_directory(directory: &Path) -> Result<Loaded, String> {
    let partition_dir = find_partition_dir(directory);
    let mut attempts = 0;
    loop {
        attempts += 1;
        match read_partition(&partition_dir) {
            Ok(loaded) => return Ok(loaded),
            Err(LoadError::NotFound(_)) if attempts < ATTEMPTS_MAX => {}
            Err(
                LoadError::NotFound(message)
                | LoadError::Replay(message)
                | LoadError::Other(message),
            ) => {
                return Err(message);
            }
        }
    }
}

/// Accepts a data directory or the metadata partition's own directory.
fn find_partition_dir(directory: &Path) -> PathBuf {
    let inside = directory.join(METADATA_PARTITION);
    if inside.is_dir() { inside } else { directory.to_owned() }
}

/// The latest snapshot and the segments of the metadata partition.
#[derive(Debug)]
struct Listing {
    snapshot: Option<SnapshotId>,
    /// Sorted by base offset.
    segments: Vec<(Offset, PathBuf)>,
}

fn list(partition_dir: &Path) -> Result<Listing, String> {
    let unreadable = |error: io::Error| format!("cannot list {}: {error}", partition_dir.display());
    let mut listing = Listing { snapshot: None, segments: Vec::new() };
    for entry in std::fs::read_dir(partition_dir).map_err(unreadable)? {
        let name = entry.map_err(unreadable)?.file_name();
        let Some(name) = name.to_str() else { continue };
        listing.snapshot = listing.snapshot.max(SnapshotId::of_file_name(name));
        if let Some((base, ".log")) = parse_segment_file(name) {
            listing.segments.push((base, partition_dir.join(name)));
        }
    }
    listing.segments.sort();
    if listing.snapshot.is_none() && listing.segments.is_empty() {
        return Err(format!(
            "{} holds no metadata: give a data directory of a node, or its {METADATA_PARTITION}",
            partition_dir.display()
        ));
    }
    Ok(listing)
}

fn read_partition(partition_dir: &Path) -> Result<Loaded, LoadError> {
    let Listing { snapshot, segments } = list(partition_dir).map_err(LoadError::Other)?;
    // The bootstrap snapshot applies only if the log is empty: the first leader may have been
    // formatted differently.
    if snapshot.is_some_and(|id| id.end_offset == Offset(0)) {
        let loaded = read_from(partition_dir, None, &segments)?;
        if loaded.image.provenance().last_offset >= Offset(0) {
            return Ok(loaded);
        }
    }
    read_from(partition_dir, snapshot, &segments)
}

/// Replays the log from the snapshot's end, or from offset 0 without one.
fn read_from(
    partition_dir: &Path,
    snapshot: Option<SnapshotId>,
    segments: &[(Offset, PathBuf)],
) -> Result<Loaded, LoadError> {
    let mut log = match snapshot {
        None => OfflineLog::default(),
        Some(id) => {
            let path = partition_dir.join(id.file_name());
            let bytes = std::fs::read(&path).map_err(|error| io_error(&path, &error))?;
            let read = OfflineLog::of_snapshot(id, bytes.into());
            read.map_err(|error| {
                LoadError::Other(format!(
                    "{} cannot be read: {error}. Show another file with --snapshot",
                    path.display()
                ))
            })?
        }
    };
    // Skips the segments that the snapshot covers. Concurrent deletion may leave gaps among them.
    let covered = segments.partition_point(|(base, _)| *base <= log.end_offset());
    let segments = &segments[covered.saturating_sub(1)..];
    let mut warnings = Vec::new();
    for (index, (base, path)) in segments.iter().enumerate() {
        let end = log.end_offset();
        if *base > end {
            return Err(LoadError::Other(format!(
                "{} does not hold the log from offset {end} to {base}: some of its files are \
                 missing. Show one of the others with --snapshot",
                partition_dir.display()
            )));
        }
        let rest = read_batches(&mut log, path)?;
        let is_last = index + 1 == segments.len();
        match rest {
            Some(message) if !is_last => {
                return Err(LoadError::Other(format!(
                    "{message}, and later segments exist. Show an earlier file with --snapshot"
                )));
            }
            rest => warnings.extend(rest),
        }
    }
    Ok(Loaded { image: Arc::clone(log.image()), warnings })
}

/// Replays a file's batches. Returns a warning if the last is incomplete, as during an append.
fn read_batches(log: &mut OfflineLog, path: &Path) -> Result<Option<String>, LoadError> {
    let mut file = File::open(path).map_err(|error| io_error(path, &error))?;
    let mut rest = Vec::new();
    loop {
        let taken = (&mut file).take(READ_BYTES as u64).read_to_end(&mut rest);
        if taken.map_err(|error| io_error(path, &error))? == 0 {
            break;
        }
        let replay_error =
            |error| LoadError::Replay(format!("{} cannot be shown: {error}", path.display()));
        let OfflineRead { bytes, broken } = log.read(rest.clone().into()).map_err(replay_error)?;
        rest.drain(..bytes);
        if broken.is_some() || rest.len() > BATCH_BYTES_MAX {
            break;
        }
    }
    Ok((!rest.is_empty()).then(|| {
        format!(
            "{} ends with an incomplete batch; the metadata shown ends at offset {}",
            path.display(),
            log.end_offset()
        )
    }))
}

fn io_error(path: &Path, error: &io::Error) -> LoadError {
    let message = format!("cannot read {}: {error}", path.display());
    match error.kind() {
        ErrorKind::NotFound => LoadError::NotFound(message),
        _ => LoadError::Other(message),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    const LOG: &[u8] = include_bytes!("../../quorum/testdata/kafka/00000000000000000000.log");
    /// The offset of the last metadata record in [`LOG`].
    const LAST: i64 = 340;

    fn length_of_batch(bytes: &[u8]) -> usize {
        let length = bytes[8..12].first_chunk().expect("four bytes");
        12 + usize::try_from(i32::from_be_bytes(*length)).expect("a batch has a length")
    }

    /// The file position and base offset of each batch.
    fn batches() -> Vec<(usize, i64)> {
        let (mut found, mut at) = (Vec::new(), 0);
        while at < LOG.len() {
            let offset = i64::from_be_bytes(*LOG[at..].first_chunk().expect("eight bytes"));
            found.push((at, offset));
            at += length_of_batch(&LOG[at..]);
        }
        found
    }

    /// A data directory with these segments.
    fn directory(segments: &[(i64, &[u8])]) -> tempfile::TempDir {
        let directory = tempfile::tempdir().unwrap();
        let partition_dir = directory.path().join(METADATA_PARTITION);
        fs::create_dir(&partition_dir).unwrap();
        for (base, bytes) in segments {
            fs::write(partition_dir.join(format!("{base:020}.log")), bytes).expect("written");
        }
        directory
    }

    fn last_offset(loaded: &Loaded) -> i64 {
        loaded.image.provenance().last_offset.0
    }

    #[test]
    fn data_and_partition_directories_are_accepted() {
        let directory = directory(&[(0, LOG)]);
        for path in [directory.path().to_owned(), directory.path().join(METADATA_PARTITION)] {
            let loaded = read_directory(&path).unwrap();
            assert_eq!((last_offset(&loaded), loaded.warnings.len()), (LAST, 0));
        }
    }

    #[test]
    fn bootstrap_snapshot_is_ignored_if_the_log_has_records() {
        let directory = directory(&[(0, LOG)]);
        let name = "00000000000000000000-0000000000.checkpoint";
        let file = directory.path().join(METADATA_PARTITION).join(name);
        fs::write(file, "invalid").expect("written");
        assert_eq!(last_offset(&read_directory(directory.path()).unwrap()), LAST);
    }

    #[test]
    fn segments_must_be_contiguous() {
        let (at, offset) = batches()[40];
        let both = directory(&[(offset, &LOG[at..]), (0, &LOG[..at])]);
        assert_eq!(last_offset(&read_directory(both.path()).unwrap()), LAST);

        let hole = batches()[42];
        let hole = directory(&[(0, &LOG[..at]), (hole.1, &LOG[hole.0..])]);
        let message = read_directory(hole.path()).expect_err("a part is missing");
        assert!(message.contains("some of its files are missing"), "{message}");

        let truncated = directory(&[(0, &LOG[..at - 1]), (offset, &LOG[at..])]);
        let message = read_directory(truncated.path()).expect_err("an older segment is torn");
        assert!(message.contains("and later segments exist"), "{message}");
    }

    #[test]
    fn a_torn_tail_is_a_warning() {
        let (at, _) = *batches().last().unwrap();
        for truncated in [1, 30, 100] {
            let torn = directory(&[(0, &LOG[..LOG.len() - truncated])]);
            let loaded = read_directory(torn.path()).unwrap();
            assert!(last_offset(&loaded) < LAST);
            assert!(loaded.warnings[0].contains("incomplete batch"), "{:?}", loaded.warnings);
        }
        let mut bytes = LOG.to_vec();
        bytes[at + 70] ^= 1;
        let loaded = read_directory(directory(&[(0, &bytes)]).path()).unwrap();
        assert!(last_offset(&loaded) < LAST && loaded.warnings.len() == 1);
        bytes.truncate(at);
        bytes.extend([0; 4096]);
        let loaded = read_directory(directory(&[(0, &bytes)]).path()).unwrap();
        assert!(last_offset(&loaded) < LAST && loaded.warnings.len() == 1);
    }

    #[test]
    fn a_dependent_segment_suggests_the_directory_option() {
        // This segment changes a topic that an earlier one created.
        let (at, offset) = batches()[40];
        let directory = directory(&[(offset, &LOG[at..])]);
        let file = directory.path().join(METADATA_PARTITION).join(format!("{offset:020}.log"));
        let message = read_file(&file).expect_err("the topic is unknown");
        assert!(message.contains("use --directory"), "{message}");
    }

    #[test]
    fn paths_without_metadata_are_errors() {
        let empty = tempfile::tempdir().unwrap();
        let message = read_directory(empty.path()).expect_err("nothing is there");
        assert!(message.contains("holds no metadata: give a data directory"), "{message}");
        for path in [empty.path().join("nothing"), empty.path().to_owned()] {
            let message = read_file(&path).expect_err("no file");
            assert!(message.starts_with("cannot read "), "{message}");
        }
        let message = read_directory(&empty.path().join("nothing")).expect_err("no directory");
        assert!(message.starts_with("cannot list "), "{message}");
    }
}
