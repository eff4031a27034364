//! Stores a snapshot that is fetched from the leader (KIP-630).
//!
//! Chunks go to a `.part` file, which is read back, validated, synced and renamed. From then on
//! it survives a crash: the next start finds the log behind its latest snapshot and resets it.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use commitlog::Files;
use io_api::{Effects, FileEffect, FileRef, IoError, IoErrorKind, IoResult};
use metadata::Image;
use raft::snapshot::SnapshotId;
use shard_messages::Message;

use super::files::read_whole;
use super::io::Io;
use super::{Finished, Installed, PARTIAL_SUFFIX, Step, StoreEvent};
use crate::metadata_log::conflict;
use crate::metadata_log::replay::{self, InvalidMetadata};

/// Why a fetched snapshot was discarded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum DownloadError {
    #[error(transparent)]
    NoSpace(IoError),
    #[error(transparent)]
    Invalid(InvalidMetadata),
    #[error("it contradicts the committed metadata")]
    OtherHistory,
}

#[derive(Debug)]
struct Download {
    id: SnapshotId,
    file: FileRef,
    bytes: u64,
    writes_in_flight: u32,
    /// The first write that failed for lack of space.
    error: Option<IoError>,
    /// Once all chunks have arrived: the committed metadata that the snapshot replaces.
    committed: Option<Image>,
}

#[derive(Debug)]
pub(super) struct SnapshotDownloader {
    directory: PathBuf,
    current: Option<Download>,
    has_failed: bool,
}

impl SnapshotDownloader {
    pub(super) fn new(directory: PathBuf) -> Self {
        Self { directory, current: None, has_failed: false }
    }

    /// Whether the replica still needs a snapshot, and the last one was rejected.
    pub(super) fn has_failed(&self) -> bool {
        self.has_failed
    }

    /// The log continues, so no snapshot is needed any more.
    pub(super) fn on_log_usable(&mut self) {
        self.has_failed = false;
    }

    pub(super) fn write(
        &mut self,
        (id, position): (SnapshotId, u64),
        bytes: Bytes,
        io: &mut Io,
        effects: &mut Effects<Message>,
    ) {
        if position == 0 {
            self.restart(id, io, effects);
        }
        let download = self.current();
        let expected = (download.id, download.bytes, download.committed.is_some());
        assert_eq!(expected, (id, position, false), "snapshot chunks arrive in order");
        download.bytes += bytes.len() as u64;
        download.writes_in_flight += 1;
        let (token, file) = (Step::WriteDownload, download.file.clone());
        io.submit(FileEffect::Write { token, file, position, parts: vec![bytes] }, effects);
    }

    /// The last chunk has arrived.
    pub(super) fn finish(
        &mut self,
        id: SnapshotId,
        committed: Image,
        io: &mut Io,
        effects: &mut Effects<Message>,
    ) {
        let download = self.current();
        assert_eq!((download.id, download.committed.is_some()), (id, false), "unexpected snapshot");
        download.committed = Some(committed);
        self.install_if_written(io, effects);
    }

    fn restart(&mut self, id: SnapshotId, io: &mut Io, effects: &mut Effects<Message>) {
        // Reuse the file of an abandoned download: writes are ordered only within one `FileRef`.
        let (file, writes_in_flight) = match self.current.take() {
            Some(abandoned) => (abandoned.file, abandoned.writes_in_flight),
            None => {
                let name = format!("{}{PARTIAL_SUFFIX}", id.file_name());
                (FileRef::new(self.directory.join(name)), 0)
            }
        };
        self.current = Some(Download {
            id,
            file: file.clone(),
            bytes: 0,
            writes_in_flight: writes_in_flight + 1,
            error: None,
            committed: None,
        });
        io.submit(FileEffect::Truncate { token: Step::WriteDownload, file, length: 0 }, effects);
    }

    /// Takes the outcome of a write, or of the initial truncation.
    pub(super) fn on_written(
        &mut self,
        result: IoResult<()>,
        io: &mut Io,
        effects: &mut Effects<Message>,
    ) {
        let download = self.current();
        download.writes_in_flight -= 1;
        match result {
            Err(error) if error.kind == IoErrorKind::NoSpace => {
                download.error.get_or_insert(error);
            }
            result => drop(io.check(result)),
        }
        self.install_if_written(io, effects);
    }

    fn install_if_written(&mut self, io: &mut Io, effects: &mut Effects<Message>) {
        let is_written = |it: &mut Download| it.committed.is_some() && it.writes_in_flight == 0;
        let Some(Download { id, file, bytes, error, committed: Some(committed), .. }) =
            self.current.take_if(is_written)
        else {
            return;
        };
        if let Some(error) = error {
            return self.reject((id, file), DownloadError::NoSpace(error), io, effects);
        }
        let directory = self.directory.clone();
        io.run(effects, |files| async move {
            let result = install(&files, (id, &file, bytes), &committed, &directory).await?;
            Ok(result.map_or_else(|error| Finished::Rejected((id, file), error), Finished::Fetched))
        });
    }

    pub(super) fn reject(
        &mut self,
        (id, file): (SnapshotId, FileRef),
        error: DownloadError,
        io: &mut Io,
        effects: &mut Effects<Message>,
    ) {
        io.remove_snapshot(file, effects);
        self.has_failed = true;
        io.emit(StoreEvent::SnapshotRejected(id, error));
    }

    fn current(&mut self) -> &mut Download {
        self.current.as_mut().expect("a download is in progress")
    }
}

/// Validates the written file, and gives it its final name durably. A full disk rejects the
/// snapshot, which is then fetched again. Other errors are fatal.
async fn install(
    files: &Files,
    (id, file, bytes): (SnapshotId, &FileRef, u64),
    committed: &Image,
    directory: &Path,
) -> IoResult<Result<Box<Installed>, DownloadError>> {
    let installed = match replay::read_snapshot(id, read_whole(files, file, bytes).await?) {
        Ok((_, image)) if conflict::contradicts(committed, &image) => {
            return Ok(Err(DownloadError::OtherHistory));
        }
        Ok((snapshot, image)) => Box::new(Installed { id, bytes, snapshot, image }),
        Err(error) => return Ok(Err(DownloadError::Invalid(error))),
    };
    match files.sync_and_rename(file, directory.join(id.file_name())).await {
        Err(error) if error.kind == IoErrorKind::NoSpace => Ok(Err(DownloadError::NoSpace(error))),
        Err(error) => Err(error),
        Ok(()) => files.sync_directory(directory).await.map(|()| Ok(installed)),
    }
}
