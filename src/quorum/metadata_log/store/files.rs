//! The procedures that read the directory at startup, and that replace its small files.

use std::path::{Path, PathBuf};

use base::Offset;
use bytes::Bytes;
use commitlog::Files;
use io_api::{FileRef, IoError, IoErrorKind, IoResult, ListedSizes};
use raft::snapshot::SnapshotId;

use super::{COMMITTED_FILE, CONFLICT_FILE, ELECTION_FILE, Finished, StoreEvent};

/// What the directory holds at startup.
#[derive(Debug)]
pub(crate) struct Found {
    /// File names and sizes; empty if the directory does not exist.
    pub(crate) files: Vec<(String, u64)>,
    pub(crate) election: Option<Bytes>,
    /// The latest snapshot.
    pub(crate) snapshot: Option<(SnapshotId, Bytes)>,
    /// The offset in [`COMMITTED_FILE`], or 0.
    pub(super) committed: Offset,
}

/// Reads everything but the log. A [`CONFLICT_FILE`] fails the store with its message.
pub(super) async fn find(files: Files, directory: PathBuf) -> IoResult<Finished> {
    let entries = match files.list(&directory).await {
        Err(error) if error.kind == IoErrorKind::NotFound => Vec::new(),
        listed => listed?,
    };
    let sizes = ListedSizes::new(&directory, &entries);
    files.expect_sizes(sizes.clone());
    let entries = entries.into_iter().filter(|entry| !entry.is_directory);
    let listed: Vec<_> = entries.map(|file| (file.name, file.length)).collect();
    let read = |name| read_if_listed(&files, &directory, &listed, name);
    if let Some(message) = read(CONFLICT_FILE.into()).await? {
        let message = String::from_utf8_lossy(&message).trim().into();
        return Ok(Finished::Event(StoreEvent::Failed(message)));
    }
    let election = read(ELECTION_FILE.into()).await?;
    let committed = read(COMMITTED_FILE.into()).await?.map_or(Offset(0), parse_committed);
    let snapshot = match listed.iter().filter_map(|(name, _)| SnapshotId::of_file_name(name)).max()
    {
        Some(id) => read(id.file_name()).await?.map(|content| (id, content)),
        None => None,
    };
    Ok(Finished::Found(Found { files: listed, election, snapshot, committed }, sizes))
}

/// Replaces `quorum-state`. Nothing is synced on a full disk, so the write can be repeated.
pub(super) async fn write_election(
    files: Files,
    path: PathBuf,
    text: String,
) -> IoResult<Finished> {
    let mut has_warned = false;
    while let Err(cause) = files.replace(path.clone(), text.clone()).await {
        if cause.kind == IoErrorKind::NoSpace && !std::mem::replace(&mut has_warned, true) {
            tracing::warn!(%cause, "waiting for disk space to write quorum-state");
        }
        files.wait_for_space(cause).await?;
    }
    Ok(Finished::Election)
}

pub(super) async fn read_whole(files: &Files, file: &FileRef, size: u64) -> IoResult<Bytes> {
    let length = u32::try_from(size).map_err(|_| IoError {
        kind: IoErrorKind::Other,
        action: "read from",
        subject: file.path().display().to_string(),
        cause: "the file is too large".into(),
    })?;
    files.read(file, 0, length).await
}

async fn read_if_listed(
    files: &Files,
    directory: &Path,
    listed: &[(String, u64)],
    name: String,
) -> IoResult<Option<Bytes>> {
    let Some((_, size)) = listed.iter().find(|(it, _)| *it == name) else { return Ok(None) };
    read_whole(files, &FileRef::new(directory.join(name)), *size).await.map(Some)
}

fn parse_committed(bytes: Bytes) -> Offset {
    let content = String::from_utf8_lossy(&bytes);
    Offset(content.trim().parse().unwrap_or_else(|_| {
        tracing::warn!(?content, "ignoring invalid {COMMITTED_FILE}");
        0
    }))
}
