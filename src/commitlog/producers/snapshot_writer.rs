//! Writes a `.snapshot` file. A large one is formatted and written in slices, one per turn at most.

use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use io_api::{FileEffect, FileOutcome, IoResult};
use records::Crc;

use super::entry::ProducerState;
use super::idle::IdleEntry;
use super::snapshot::{CRC_AT, ENTRY_BYTES, SLICE_ENTRIES, header, put_entry};
use crate::atomic_file::AtomicFile;
use crate::procedure::{Files, Group, Procedure};

/// The producers at one offset.
#[derive(Clone, Debug)]
pub(crate) enum SnapshotContent {
    Formatted(Bytes),
    Frozen(Arc<Frozen>),
}

/// Producers that are too many to format at once.
#[derive(Debug)]
pub(crate) struct Frozen {
    pub(super) count: usize,
    pub(super) active: Vec<ProducerState>,
    pub(super) idle: Vec<Arc<Vec<IdleEntry>>>,
    /// The batches that follow the producers.
    pub(super) earlier: Vec<ProducerState>,
}

/// Replaces a snapshot atomically.
#[derive(Debug)]
pub(crate) enum SnapshotWriter {
    Whole(AtomicFile),
    Sliced(Procedure<(), IoResult<()>>),
}

impl SnapshotWriter {
    /// Begins to replace the file at `path`. Every effect carries `token`.
    pub(crate) fn start<T: Copy>(
        path: PathBuf,
        content: SnapshotContent,
        token: T,
        out: &mut Vec<FileEffect<T>>,
    ) -> Self {
        match content {
            SnapshotContent::Formatted(bytes) => {
                Self::Whole(AtomicFile::replace(path, bytes, token, out))
            }
            SnapshotContent::Frozen(content) => Self::Sliced(with_token(token, out, |out| {
                Procedure::start(drop, |files| write(files, path, content), out)
            })),
        }
    }

    /// Takes the outcome of one of its effects. Returns whether the new file is durable. After an
    /// error, no effect is in flight, and the old file may remain.
    pub(crate) fn on_done<T: Copy>(
        &mut self,
        result: IoResult<()>,
        token: T,
        out: &mut Vec<FileEffect<T>>,
    ) -> IoResult<bool> {
        match self {
            Self::Whole(file) => file.on_done(result, token, out),
            Self::Sliced(procedure) => {
                let result = with_token(token, out, |out| {
                    procedure.on_file(0, FileOutcome::Done(result), out)
                });
                Ok(result.transpose()?.is_some())
            }
        }
    }
}

fn with_token<T: Copy, R>(
    token: T,
    out: &mut Vec<FileEffect<T>>,
    step: impl FnOnce(&mut Group) -> R,
) -> R {
    let mut group = Group::new();
    let result = step(&mut group);
    out.extend(group.into_iter().map(|effect| effect.map(|()| token)));
    result
}

async fn write(files: Files, path: PathBuf, content: Arc<Frozen>) -> IoResult<()> {
    let (file, header) = (AtomicFile::temporary_of(&path), header(content.count));
    let write_at = |position, bytes: Vec<u8>| FileEffect::Write {
        token: (),
        file: file.clone(),
        position,
        parts: vec![bytes.into()],
    };
    let (mut position, mut crc) = (header.len() as u64, Crc::default());
    crc.update(&header[CRC_AT.end..]);
    let truncation = FileEffect::Truncate { token: (), file: file.clone(), length: 0 };
    files.all(vec![truncation, write_at(0, header)], FileOutcome::done).await?;
    for bytes in content.slices() {
        crc.update(&bytes);
        let length = bytes.len() as u32;
        // The final sync would otherwise queue the whole file ahead of the disk's appends.
        let write_back = FileEffect::WriteBack { token: (), file: file.clone(), position, length };
        files.all(vec![write_at(position, bytes), write_back], FileOutcome::done).await?;
        position += u64::from(length);
    }
    let last = (CRC_AT.start as u64, Bytes::copy_from_slice(&crc.value().to_be_bytes()));
    let mut group = Group::new();
    let mut replacement = AtomicFile::complete(path, file, last, (), &mut group);
    files.drive(group, |result, out| replacement.on_done(result, (), out)).await
}

impl Frozen {
    /// Formats the active producers, then the idle ones, and then the earlier batches.
    fn slices(&self) -> impl Iterator<Item = Vec<u8>> {
        let (mut active, mut idle, mut earlier) =
            (self.active.iter(), self.idle.iter(), self.earlier.iter());
        std::iter::from_fn(move || {
            let mut bytes = Vec::new();
            active.by_ref().take(SLICE_ENTRIES).for_each(|state| put_entry(&mut bytes, state));
            while bytes.len() < SLICE_ENTRIES * ENTRY_BYTES
                && let Some(chunk) = idle.next()
            {
                chunk.iter().for_each(|entry| put_entry(&mut bytes, &entry.state()));
            }
            if bytes.is_empty() {
                earlier.by_ref().for_each(|batch| put_entry(&mut bytes, batch));
            }
            (!bytes.is_empty()).then_some(bytes)
        })
    }
}
