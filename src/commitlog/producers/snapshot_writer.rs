//! Writes a `.snapshot` file. A large one is formatted and written in slices, one per turn at most.

use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use io_api::{FileEffect, FileRef, IoError, IoResult};
use records::Crc;

use super::entry::ProducerState;
use super::idle::IdleEntry;
use super::snapshot::{CRC_AT, ENTRY_BYTES, SLICE_ENTRIES, header, put_entry};
use crate::atomic_file::AtomicFile;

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
    Slicing(Box<Slices>),
    Completing(AtomicFile),
}

/// The progress through the temporary file.
#[derive(Debug)]
pub(crate) struct Slices {
    path: PathBuf,
    temporary: FileRef,
    content: Arc<Frozen>,
    /// The active producers and the chunks of idle ones that are written.
    written: (usize, usize),
    has_written_earlier: bool,
    position: u64,
    crc: Crc,
    outstanding: u8,
    error: Option<IoError>,
}

impl SnapshotWriter {
    /// Begins to replace the file at `path`. Every effect carries `token`.
    pub(crate) fn start<T: Copy>(
        path: PathBuf,
        content: SnapshotContent,
        token: T,
        out: &mut Vec<FileEffect<T>>,
    ) -> Self {
        let content = match content {
            SnapshotContent::Formatted(bytes) => {
                return Self::Completing(AtomicFile::replace(path, bytes, token, out));
            }
            SnapshotContent::Frozen(content) => content,
        };
        let (temporary, header) = (AtomicFile::temporary_of(&path), header(content.count));
        let (position, mut crc) = (header.len() as u64, Crc::default());
        crc.update(&header[CRC_AT.end..]);
        let (file, parts) = (temporary.clone(), vec![Bytes::from(header)]);
        out.push(FileEffect::Truncate { token, file: file.clone(), length: 0 });
        out.push(FileEffect::Write { token, file, position: 0, parts });
        let (written, outstanding, error) = ((0, 0), 2, None);
        let slices = Slices {
            path,
            temporary,
            content,
            written,
            has_written_earlier: false,
            position,
            crc,
            outstanding,
            error,
        };
        Self::Slicing(Box::new(slices))
    }

    /// Takes the outcome of one of its effects. Returns whether the new file is durable. After an
    /// error, no effect is in flight, and the old file may remain.
    pub(crate) fn on_done<T: Copy>(
        &mut self,
        result: IoResult<()>,
        token: T,
        out: &mut Vec<FileEffect<T>>,
    ) -> IoResult<bool> {
        let slices = match self {
            Self::Completing(file) => return file.on_done(result, token, out),
            Self::Slicing(slices) => slices,
        };
        slices.error = slices.error.take().or(result.err());
        slices.outstanding -= 1;
        if slices.outstanding > 0 {
            return Ok(false);
        }
        if let Some(error) = slices.error.take() {
            return Err(error);
        }
        if !slices.write_next(token, out) {
            let crc = Bytes::copy_from_slice(&slices.crc.value().to_be_bytes());
            let (path, temporary) = (slices.path.clone(), slices.temporary.clone());
            let last = (CRC_AT.start as u64, crc);
            *self = Self::Completing(AtomicFile::complete(path, temporary, last, token, out));
        }
        Ok(false)
    }
}

impl Slices {
    /// Returns false if all entries are written.
    fn write_next<T: Copy>(&mut self, token: T, out: &mut Vec<FileEffect<T>>) -> bool {
        let (mut bytes, (active, chunks)) = (Vec::new(), &mut self.written);
        for state in self.content.active[*active..].iter().take(SLICE_ENTRIES) {
            put_entry(&mut bytes, state);
            *active += 1;
        }
        while bytes.len() < SLICE_ENTRIES * ENTRY_BYTES
            && let Some(chunk) = self.content.idle.get(*chunks)
        {
            chunk.iter().for_each(|entry| put_entry(&mut bytes, &entry.state()));
            *chunks += 1;
        }
        if bytes.is_empty() && !std::mem::replace(&mut self.has_written_earlier, true) {
            self.content.earlier.iter().for_each(|batch| put_entry(&mut bytes, batch));
        }
        if bytes.is_empty() {
            return false;
        }
        self.crc.update(&bytes);
        let (file, position, length) = (self.temporary.clone(), self.position, bytes.len() as u32);
        let parts = vec![Bytes::from(bytes)];
        out.push(FileEffect::Write { token, file: file.clone(), position, parts });
        // The final sync would otherwise queue the whole file ahead of the disk's appends.
        out.push(FileEffect::WriteBack { token, file, position, length });
        (self.position, self.outstanding) = (position + u64::from(length), 2);
        true
    }
}
