//! Reads ranges of the log into memory, for loading and for followers' fetches.

use std::path::PathBuf;

use base::{Offset, Slab, Token};
use bytes::Bytes;
use commitlog::{Log, Read, ReadError, ReadRequest};
use io_api::{Effects, FileEffect, IoError, Part};
use records::Batches;
use shard_messages::Message;

use super::io::Io;
use super::{Step, StoreEvent};

/// The limit on concurrent reads, far above that on inbound raft requests.
const READS_MAX: usize = 1 << 16;

/// Why the requested part of the log or of a snapshot is unavailable.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum StoreReadError {
    #[error("the metadata log was truncated")]
    Truncated,
    #[error("the metadata log has no batch at that offset")]
    NoBatch,
    #[error("{} cannot be read at offset {offset}: {error}", directory.display())]
    Log { directory: PathBuf, offset: Offset, error: ReadError },
    #[error(transparent)]
    SnapshotDeleted(IoError),
}

#[derive(Debug)]
struct RangeRead {
    /// The caller's id for a fetch; `None` for loading.
    fetch: Option<Token>,
    request: ReadRequest,
    /// The parts that have arrived; `None` until the file position is known.
    parts: Option<Vec<Option<Bytes>>>,
}

#[derive(Debug)]
pub(super) struct RangeReads {
    directory: PathBuf,
    reads: Slab<RangeRead>,
}

impl RangeReads {
    pub(super) fn new(directory: PathBuf) -> Self {
        Self { directory, reads: Slab::new(READS_MAX) }
    }

    /// Registers a read for [`RangeReads::start`].
    pub(super) fn add(&mut self, fetch: Option<Token>, request: ReadRequest) -> Token {
        self.reads.must_insert(RangeRead { fetch, request, parts: None }, "few reads overlap")
    }

    /// The reads that wait for a file position or for the end of a truncation.
    pub(super) fn waiting(&self) -> Vec<Token> {
        self.reads.iter().filter(|(_, read)| read.parts.is_none()).map(|(id, _)| id).collect()
    }

    /// Fails the waiting fetches. Resumed after a truncation, they would return the new leader's
    /// records in a response of the old epoch.
    pub(super) fn fail_waiting_fetches(&mut self, io: &mut Io) {
        for id in self.waiting() {
            if self.reads.get(id).is_some_and(|read| read.fetch.is_some()) {
                self.finish(id, Err(StoreReadError::Truncated), io);
            }
        }
    }

    /// Starts a read, or leaves it waiting.
    pub(super) fn start(
        &mut self,
        id: Token,
        log: &mut Log,
        is_truncating: bool,
        io: &mut Io,
        effects: &mut Effects<Message>,
    ) {
        let read = self.reads.get_mut(id).expect("the read is registered");
        let mut out = Vec::new();
        let result = log.read(read.request, &mut out);
        io.submit_all(out.into_iter().map(|effect| effect.map(Step::Log)), effects);
        let plan = match result {
            Ok(Read::Plan(plan)) => plan,
            Ok(Read::Locating(_) | Read::Busy) => return,
            Err(ReadError::NotOpen) if is_truncating => return,
            Err(error) => {
                let (directory, offset) = (self.directory.clone(), read.request.offset);
                return self.finish(id, Err(StoreReadError::Log { directory, offset, error }), io);
            }
        };
        if plan.parts.is_empty() {
            return self.finish(id, Ok(Bytes::new()), io);
        }
        read.parts = Some(vec![None; plan.parts.len()]);
        for (index, part) in plan.parts.into_iter().enumerate() {
            match part {
                Part::Bytes(bytes) => self.on_part(id, index, bytes, io),
                Part::File(slice) => {
                    let read = FileEffect::Read {
                        token: Step::ReadRange(id, index),
                        file: slice.file,
                        position: slice.position,
                        length: slice.length,
                    };
                    io.submit(read, effects);
                }
            }
        }
    }

    pub(super) fn on_part(&mut self, id: Token, index: usize, bytes: Bytes, io: &mut Io) {
        let read = self.reads.get_mut(id).expect("the read is registered");
        let parts = read.parts.as_mut().expect("the read has started");
        parts[index] = Some(bytes);
        if parts.iter().any(Option::is_none) {
            return;
        }
        let mut parts: Vec<Bytes> = parts.drain(..).flatten().collect();
        let bytes = if parts.len() == 1 { parts.remove(0) } else { parts.concat().into() };
        self.finish(id, Ok(bytes), io);
    }

    fn finish(&mut self, id: Token, result: Result<Bytes, StoreReadError>, io: &mut Io) {
        let read = self.reads.remove(id).expect("the read is registered");
        io.emit(match (read.fetch, result) {
            (Some(fetch), result) => {
                StoreEvent::RangeRead(fetch, result.and_then(|bytes| complete_batches(&bytes)))
            }
            (None, Ok(bytes)) => StoreEvent::Loaded(bytes),
            (None, Err(error)) => StoreEvent::Failed(error.to_string()),
        });
    }
}

/// Drops a partial batch at the end of `bytes`.
fn complete_batches(bytes: &Bytes) -> Result<Bytes, StoreReadError> {
    let batches = Batches::new(bytes.clone()).map_while(Result::ok);
    let length: usize = batches.map(|batch| batch.size()).sum();
    if length == 0 && !bytes.is_empty() {
        return Err(StoreReadError::NoBatch);
    }
    Ok(bytes.slice(..length))
}
