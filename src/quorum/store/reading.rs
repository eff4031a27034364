//! Reads of the log, for the start of this node and for those who follow it, and of snapshots.
//!
//! They come as bytes: that is what the frames of the controller's connections consist of, and the
//! log of the metadata is small. What was written lately is in memory.

use std::mem;

use api::{Effects, FileEffect, FileRef, IoErrorKind, IoResult, Part};
use base::{Offset, Slab, Token};
use bytes::{Bytes, BytesMut};
use commitlog::{Read, ReadError, ReadRequest};
use intercom::Message;
use raft::snapshot::SnapshotId;
use records::{Batch, Batches};

use super::{Step, Store, StoreEvent};

/// How much of the log is read at once when it is loaded.
const LOAD_BYTES_MAX: u32 = 4 << 20;
/// The most reads that are under way at once: one for each connection that can ask, and more.
const READS_MAX: usize = 1 << 16;

/// The reads of the log that are under way.
#[derive(Debug)]
pub(super) struct RangeReads(Slab<RangeRead>);

impl Default for RangeReads {
    fn default() -> Self {
        Self(Slab::new(READS_MAX))
    }
}

#[derive(Debug)]
struct RangeRead {
    /// The name of the read for whoever asked; none where the log is loaded.
    asked: Option<Token>,
    request: ReadRequest,
    /// What was read, as far as it is there; none before the place in the file is known.
    parts: Option<Vec<Option<Bytes>>>,
}

impl Store {
    /// Begins to read the log from `from` on; [`StoreEvent::Loaded`] brings it, part by part. The
    /// next part is asked for with the offset behind what was taken.
    pub(crate) fn load_from(&mut self, from: Offset, effects: &mut Effects<Message>) {
        let (_, up_to) = self.offsets();
        self.read(None, (from, up_to), LOAD_BYTES_MAX, effects);
    }

    /// Reads the log from `from`, where a batch begins, up to `up_to`: whole batches, at least one
    /// however large, else at most `bytes_max`. [`StoreEvent::RangeRead`] brings them under the
    /// name `asked`. What is not in the file yet is read too, and where the log is being cut the
    /// read waits for that. An error means that the log does not hold `from`, or no batch there.
    pub(crate) fn read_range(
        &mut self,
        asked: Token,
        (from, up_to): (Offset, Offset),
        bytes_max: u32,
        effects: &mut Effects<Message>,
    ) {
        match self.unwritten_from(from, up_to, bytes_max) {
            Some(bytes) => self.events.push(StoreEvent::RangeRead(asked, Ok(bytes))),
            None => self.read(Some(asked), (from, up_to), bytes_max, effects),
        }
    }

    /// What begins at `from`, if that is not in the file yet.
    fn unwritten_from(&self, from: Offset, up_to: Offset, bytes_max: u32) -> Option<Bytes> {
        let first = self.unwritten.partition_point(|batch| batch.header().base_offset < from);
        let mut batches = self.unwritten.range(first..);
        let is_first = |batch: &&Batch| batch.header().base_offset == from && from < up_to;
        let batch = batches.next().filter(is_first)?;
        let mut whole = BytesMut::from(&**batch.bytes());
        for batch in batches {
            let is_much = whole.len() + batch.bytes().len() > bytes_max as usize;
            if is_much || batch.header().base_offset >= up_to {
                break;
            }
            whole.extend_from_slice(batch.bytes());
        }
        Some(whole.freeze())
    }

    fn read(
        &mut self,
        asked: Option<Token>,
        (offset, up_to): (Offset, Offset),
        bytes_max: u32,
        effects: &mut Effects<Message>,
    ) {
        let request = ReadRequest { offset, up_to, bytes_max, at_least_one: true };
        let read = RangeRead { asked, request, parts: None };
        let read = self.reads.0.insert(read).expect("few read the log at once");
        self.begin_read(read, effects);
        self.pass_effects(effects);
    }

    /// Begins the reads that had to wait: for a place in a file, or for the end of a cut.
    pub(super) fn read_on(&mut self, effects: &mut Effects<Message>) {
        let waits = |(token, read): (Token, &RangeRead)| read.parts.is_none().then_some(token);
        let waiting: Vec<Token> = self.reads.0.iter().filter_map(waits).collect();
        for read in waiting {
            self.begin_read(read, effects);
        }
        self.pass_effects(effects);
    }

    /// Fails the peers' reads that have no file position yet. Resumed after a truncation, they
    /// would return the new leader's records in a response of the old epoch.
    pub(super) fn fail_waiting_reads(&mut self) {
        let reads = self.reads.0.iter();
        let waiting = reads.filter(|(_, read)| read.asked.is_some() && read.parts.is_none());
        for token in waiting.map(|(token, _)| token).collect::<Vec<_>>() {
            self.end_read(token, Err("the metadata log was truncated".to_owned()));
        }
    }

    fn begin_read(&mut self, token: Token, effects: &mut Effects<Message>) {
        let read = self.reads.0.get_mut(token).expect("it is under way");
        let log = self.log.as_mut().expect("the log is open");
        let plan = match log.read(read.request, &mut self.effects) {
            Ok(Read::Plan(plan)) => plan,
            // `read_on` brings it on.
            Ok(Read::Locating(_) | Read::Busy) => return,
            Err(ReadError::NotOpen) if self.cut.is_some() => return,
            Err(error) => {
                let (folder, offset) = (self.folder.display(), read.request.offset);
                let sentence = format!("{folder} cannot be read at offset {offset}: {error}");
                return self.end_read(token, Err(sentence));
            }
        };
        read.parts = Some(plan.parts.iter().map(|_| None).collect());
        if plan.parts.is_empty() {
            return self.end_read(token, Ok(Bytes::new()));
        }
        for (index, part) in plan.parts.into_iter().enumerate() {
            match part {
                Part::Bytes(bytes) => self.take_part(token, index, bytes),
                Part::File(slice) => {
                    self.ask(effects, Step::Part(token, index), |token| FileEffect::Read {
                        token,
                        file: slice.file,
                        position: slice.position,
                        length: slice.length,
                    })
                }
            }
        }
    }

    pub(super) fn take_part(&mut self, token: Token, index: usize, bytes: Bytes) {
        let read = self.reads.0.get_mut(token).expect("it is under way");
        let parts = read.parts.as_mut().expect("a part was asked for");
        parts[index] = Some(bytes);
        if parts.iter().any(Option::is_none) {
            return;
        }
        let mut parts: Vec<Bytes> = mem::take(parts).into_iter().flatten().collect();
        let bytes = if parts.len() == 1 { parts.remove(0) } else { parts.concat().into() };
        self.end_read(token, Ok(bytes));
    }

    fn end_read(&mut self, token: Token, result: Result<Bytes, String>) {
        let read = self.reads.0.remove(token).expect("it is under way");
        self.events.push(match (read.asked, result) {
            (Some(asked), result) => {
                StoreEvent::RangeRead(asked, result.and_then(|bytes| whole_batches(&bytes)))
            }
            (None, Ok(bytes)) => StoreEvent::Loaded(bytes),
            (None, Err(sentence)) => StoreEvent::Failed(sentence),
        });
    }

    /// Reads at most `bytes_max` bytes of a snapshot from `position` on;
    /// [`StoreEvent::SnapshotPartRead`] brings them under the name `asked`, fewer only where the
    /// file ends. An error means that the snapshot is gone.
    pub(crate) fn read_snapshot_part(
        &mut self,
        asked: Token,
        (id, position): (SnapshotId, u64),
        bytes_max: u32,
        effects: &mut Effects<Message>,
    ) {
        let file = FileRef::new(self.folder.join(id.file_name()));
        self.ask(effects, Step::SnapshotPart(asked), |token| FileEffect::Read {
            token,
            file,
            position,
            length: bytes_max,
        });
    }

    pub(super) fn take_snapshot_part(&mut self, asked: Token, result: IoResult<Bytes>) {
        let result = match result {
            Err(error) if error.kind == IoErrorKind::NotFound => Err(error.to_string()),
            result => match self.good(result) {
                Some(bytes) => Ok(bytes),
                None => return,
            },
        };
        self.events.push(StoreEvent::SnapshotPartRead(asked, result));
    }
}

/// The batches at the beginning of `bytes`, without a part of one at the end.
fn whole_batches(bytes: &Bytes) -> Result<Bytes, String> {
    let batches = Batches::new(bytes.clone()).map_while(Result::ok);
    let length: usize = batches.map(|batch| batch.size()).sum();
    if length == 0 && !bytes.is_empty() {
        return Err("the metadata log holds no batch there".to_owned());
    }
    Ok(bytes.slice(..length))
}
