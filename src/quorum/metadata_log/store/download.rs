//! Stores a snapshot that is fetched from the leader (KIP-630).
//!
//! Chunks go to a `.part` file, which is read back, validated, synced and renamed. From then on
//! it survives a crash: the next start finds the log behind its latest snapshot and resets it.

use std::path::PathBuf;

use bytes::Bytes;
use io_api::{Effects, FileEffect, FileOutcome, FileRef, IoError, IoErrorKind, IoResult};
use metadata::Image;
use raft::snapshot::SnapshotId;
use shard_messages::Message;

use super::io::Io;
use super::{Installed, PARTIAL_SUFFIX, Step, StoreEvent};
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

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DownloadStep {
    /// A write, or the initial truncation.
    Written,
    Read,
    Synced,
    Renamed,
    DirectorySynced,
}

#[derive(Debug)]
struct Download {
    id: SnapshotId,
    file: FileRef,
    bytes: u64,
    writes_in_flight: u32,
    /// The first write that failed for lack of space.
    error: Option<IoError>,
    has_all_chunks: bool,
    /// The committed metadata that the snapshot replaces.
    committed: Image,
    validated: Option<Box<Installed>>,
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
        let expected = (download.id, download.bytes, download.has_all_chunks);
        assert_eq!(expected, (id, position, false), "snapshot chunks arrive in order");
        download.bytes += bytes.len() as u64;
        download.writes_in_flight += 1;
        let (token, file) = (Step::Download(DownloadStep::Written), download.file.clone());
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
        assert_eq!((download.id, download.has_all_chunks), (id, false), "unexpected snapshot");
        download.has_all_chunks = true;
        download.committed = committed;
        self.read_back_if_written(io, effects);
    }

    /// Returns the snapshot once it is durable under its final name.
    pub(super) fn on_step(
        &mut self,
        step: DownloadStep,
        outcome: FileOutcome,
        io: &mut Io,
        effects: &mut Effects<Message>,
    ) -> Option<Box<Installed>> {
        match step {
            DownloadStep::Written => self.on_written(outcome.done(), io, effects),
            DownloadStep::Read => self.validate(io.check(outcome.read())?, io, effects),
            DownloadStep::Synced => {
                self.check(outcome.done(), io, effects)?;
                let (name, file) = (self.current().id.file_name(), self.current().file.clone());
                let (from, to) = (file.path().to_path_buf(), self.directory.join(name));
                let token = Step::Download(DownloadStep::Renamed);
                io.submit(FileEffect::Rename { token, from, to, files: vec![file] }, effects);
            }
            DownloadStep::Renamed => {
                self.check(outcome.done(), io, effects)?;
                let token = Step::Download(DownloadStep::DirectorySynced);
                let directory = self.directory.clone();
                io.submit(FileEffect::SyncDirectory { token, directory }, effects);
            }
            DownloadStep::DirectorySynced => {
                io.check(outcome.done())?;
                let validated = self.current.take().and_then(|download| download.validated);
                return Some(validated.expect("validation precedes the sync"));
            }
        }
        None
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
            has_all_chunks: false,
            committed: Image::default(),
            validated: None,
        });
        let token = Step::Download(DownloadStep::Written);
        io.submit(FileEffect::Truncate { token, file, length: 0 }, effects);
    }

    fn on_written(&mut self, result: IoResult<()>, io: &mut Io, effects: &mut Effects<Message>) {
        let download = self.current();
        download.writes_in_flight -= 1;
        match result {
            Err(error) if error.kind == IoErrorKind::NoSpace => {
                download.error.get_or_insert(error);
            }
            result => drop(io.check(result)),
        }
        self.read_back_if_written(io, effects);
    }

    fn read_back_if_written(&mut self, io: &mut Io, effects: &mut Effects<Message>) {
        let download = self.current();
        if !download.has_all_chunks || download.writes_in_flight > 0 {
            return;
        }
        if let Some(error) = download.error.take() {
            return self.reject(DownloadError::NoSpace(error), io, effects);
        }
        io.read(Step::Download(DownloadStep::Read), download.file.clone(), download.bytes, effects);
    }

    fn validate(&mut self, content: Bytes, io: &mut Io, effects: &mut Effects<Message>) {
        let download = self.current();
        let (id, bytes) = (download.id, download.bytes);
        match replay::read_snapshot(id, content) {
            Ok((_, image)) if conflict::contradicts(&download.committed, &image) => {
                self.reject(DownloadError::OtherHistory, io, effects);
            }
            Ok((snapshot, image)) => {
                download.validated = Some(Box::new(Installed { id, bytes, snapshot, image }));
                let token = Step::Download(DownloadStep::Synced);
                io.submit(FileEffect::Sync { token, file: download.file.clone() }, effects);
            }
            Err(error) => self.reject(DownloadError::Invalid(error), io, effects),
        }
    }

    /// A full disk rejects the snapshot, which is then fetched again. Other errors are fatal.
    fn check(
        &mut self,
        result: IoResult<()>,
        io: &mut Io,
        effects: &mut Effects<Message>,
    ) -> Option<()> {
        match result {
            Err(error) if error.kind == IoErrorKind::NoSpace => {
                self.reject(DownloadError::NoSpace(error), io, effects);
                None
            }
            result => io.check(result),
        }
    }

    fn reject(&mut self, error: DownloadError, io: &mut Io, effects: &mut Effects<Message>) {
        let Download { id, file, .. } = self.current.take().expect("a download is in progress");
        io.remove_snapshot(file, effects);
        self.has_failed = true;
        io.emit(StoreEvent::SnapshotRejected(id, error));
    }

    fn current(&mut self) -> &mut Download {
        self.current.as_mut().expect("a download is in progress")
    }
}
