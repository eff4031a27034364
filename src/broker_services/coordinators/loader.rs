//! Reads a partition from start to end, one chunk at a time.

use std::collections::VecDeque;

use base::Offset;
use broker_replicas::replicas::{CoordinatorLog, LoadRead};
use bytes::{Bytes, BytesMut};
use io_api::{Part, Tunable, Tuning};
use shard_messages::PartitionKey;

use super::log::Logs;

/// The size of a chunk: what one turn can replay without delaying other work.
const CHUNK_BYTES: Tunable = Tunable::new("coordinator load", 50, 256 << 10);

/// How far [`Loader::advance`] got.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Progress {
    /// A file read or an index lookup is in flight.
    Reading,
    /// A chunk was replayed, and the next one needs another turn.
    Paused,
    /// Appends from an earlier leader epoch are still being written. They belong to the state.
    AwaitingWrites,
    Done,
}

/// The progress of one load.
#[derive(Debug)]
pub(super) struct Loader {
    key: PartitionKey,
    tag: u64,
    next_offset: Offset,
    /// The unread parts of the current chunk.
    parts: VecDeque<Part>,
    chunk: BytesMut,
    chunk_bytes: u32,
    is_reading_file: bool,
}

impl Loader {
    pub(super) fn new(key: PartitionKey, tag: u64, tuning: Tuning) -> Self {
        let chunk_bytes = CHUNK_BYTES.get(tuning);
        let (parts, chunk) = Default::default();
        Self { key, tag, next_offset: Offset(0), parts, chunk, chunk_bytes, is_reading_file: false }
    }

    pub(super) fn on_file_read(&mut self, bytes: &[u8]) {
        self.is_reading_file = false;
        self.chunk.extend_from_slice(bytes);
    }

    /// Reads without waiting, until about one chunk is replayed. `replay` gets each chunk and
    /// returns the offset after it.
    pub(super) fn advance(
        &mut self,
        logs: &mut impl Logs,
        log: &CoordinatorLog,
        mut replay: impl FnMut(Bytes) -> Result<Offset, String>,
    ) -> Result<Progress, String> {
        let at_end =
            if log.loadable_end < log.end { Progress::AwaitingWrites } else { Progress::Done };
        let mut replayed_bytes = 0;
        while !self.is_reading_file {
            match self.parts.pop_front() {
                Some(Part::Bytes(bytes)) => self.chunk.extend_from_slice(&bytes),
                Some(Part::File(slice)) => {
                    self.is_reading_file = true;
                    logs.read_file(self.key, slice, self.tag);
                }
                None if self.chunk.is_empty() => {
                    match logs.read(self.key, self.next_offset.max(log.start), self.chunk_bytes) {
                        LoadRead::Parts(parts) if parts.is_empty() => return Ok(at_end),
                        LoadRead::Parts(parts) => self.parts = parts.into(),
                        LoadRead::Pending => break,
                        LoadRead::Failed(error) => return Err(error),
                    }
                }
                None if replayed_bytes > self.chunk_bytes as usize / 2 => {
                    return Ok(Progress::Paused);
                }
                None => {
                    replayed_bytes += self.chunk.len();
                    let next = replay(std::mem::take(&mut self.chunk).freeze())
                        .inspect_err(|_| logs.suspect(self.key, self.next_offset.max(log.start)))?;
                    if next <= self.next_offset {
                        return Ok(at_end);
                    }
                    self.next_offset = next;
                }
            }
        }
        Ok(Progress::Reading)
    }
}
