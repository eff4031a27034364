//! Reads the records that dead letters copy from the log, a slice at a time.
//!
//! A record that cannot be read counts as missing, and its letter has only headers.

use std::collections::VecDeque;

use base::{Duration, Instant, LeaderEpoch, Offset, Token};
use broker_replicas::context::Context;
use broker_replicas::files::FileStep;
use bytes::{Bytes, BytesMut};
use io_api::{FileEffect, FileSlice, Part, Tunable};
use protocol::ErrorCode;
use records::{Batches, RecordReader};
use shard_messages::{
    FetchMode, FetchParams, FetchPartition, FetchSource, Fetched, ReadCause, ReplyReceiver, Request,
};
use share_state::ShareKey;

/// The size of a read. It includes the first batch even if that is larger.
const CHUNK_BYTES: Tunable = Tunable::new("dead letter read", 50, 128 << 10);
/// A record in a compressed batch hides the rest of that batch if it exceeds both this and what a
/// dead letter can hold.
const RECORD_BYTES_MAX: usize = 16 << 20;
/// The cost of decoding a record, besides its key and value.
const RECORD_OVERHEAD_BYTES: usize = 64;
/// How often and for how long a record in remote storage is asked for.
const REMOTE_INTERVAL: Duration = Duration::from_millis(20);
pub(super) const REMOTE_TIMEOUT: Duration = Duration::from_secs(60);

/// The key and value of a source record.
#[derive(Debug)]
pub(super) struct Original {
    offset: Offset,
    pub(super) key: Option<Vec<u8>>,
    pub(super) value: Option<Vec<u8>>,
}

/// The result of [`Originals::seek`].
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Seek {
    Done,
    /// The turn's budget is spent.
    Paused,
    /// Seek again after the reply or the file read.
    Reading,
}

/// A forward cursor in a share partition's log.
#[derive(Debug, Default)]
pub(super) struct Originals {
    /// The offset of the last seek.
    position: Offset,
    /// The first record at or after `position`, once it is known.
    next: Option<Original>,
    reader: Option<RecordReader>,
    /// The offset after the last batch that was opened.
    batch_end: Offset,
    batches: Option<Batches>,
    /// The parts of the last read that are not in `chunk` yet.
    parts: VecDeque<Part>,
    chunk: BytesMut,
    /// The offset of the last read. A second read there would fail as well.
    read_from: Option<Offset>,
    /// Whether a file read has failed. The first one is repeated.
    has_failed: bool,
    /// Since when remote storage has returned nothing.
    waiting_since: Option<Instant>,
}

/// The id of the mesh request by which a task locates records.
pub(super) fn read_id(task: Token) -> Token {
    ReplyReceiver::DeadLetterRead.id(task.index() as u32)
}

impl Originals {
    /// Moves to `offset`, and charges the bytes that it decodes to `budget`. `letter_bytes_max` is
    /// the limit of the dead-letter topic.
    pub(super) fn seek(
        &mut self,
        cx: &mut Context<'_>,
        (task, key): (Token, &ShareKey),
        offset: Offset,
        letter_bytes_max: usize,
        budget: &mut usize,
    ) -> Seek {
        if offset < self.position {
            *self = Self { waiting_since: self.waiting_since, ..Self::default() };
        }
        self.position = offset;
        while self.next.as_ref().is_none_or(|next| next.offset < offset) {
            self.next = None;
            if *budget == 0 {
                return Seek::Paused;
            } else if self.reader.is_some() {
                *budget = budget.saturating_sub(self.read_record());
            } else if offset < self.batch_end {
                break;
            } else if !self.open_batch(letter_bytes_max.max(RECORD_BYTES_MAX)) {
                match self.parts.pop_front() {
                    Some(Part::Bytes(bytes)) => self.chunk.extend_from_slice(&bytes),
                    Some(Part::File(FileSlice { file, position, length })) => {
                        let effect = FileEffect::Read { token: task, file, position, length };
                        cx.files.file(cx.effects, effect, FileStep::DeadLetters);
                        return Seek::Reading;
                    }
                    None if !self.chunk.is_empty() => {
                        *budget = budget.saturating_sub(self.chunk.len() / 8);
                        self.batches = Some(Batches::new(self.chunk.split().freeze()));
                    }
                    None => return self.locate(cx, task, key),
                }
            }
        }
        Seek::Done
    }

    /// The record at the offset of a seek that is done.
    pub(super) fn current(&self) -> Option<&Original> {
        self.next.as_ref().filter(|next| next.offset == self.position)
    }

    /// Returns when to seek again, if the records have yet to arrive from remote storage.
    pub(super) fn on_located(&mut self, now: Instant, fetched: Vec<Fetched>) -> Option<Instant> {
        let Fetched { parts, is_remote, error, .. } = fetched.into_iter().next()?;
        if !parts.is_empty() {
            self.waiting_since = None;
            self.parts.extend(Vec::from(parts));
        } else if is_remote
            && error != ErrorCode::CORRUPT_MESSAGE
            && now < *self.waiting_since.get_or_insert(now) + REMOTE_TIMEOUT
        {
            self.read_from = None;
            return Some(now + REMOTE_INTERVAL);
        }
        None
    }

    pub(super) fn on_file_read(&mut self, bytes: Option<Bytes>) {
        match bytes {
            Some(bytes) => self.chunk.extend_from_slice(&bytes),
            None => {
                self.parts.clear();
                // Compaction or a move may have replaced the file.
                if !std::mem::replace(&mut self.has_failed, true) {
                    self.chunk.clear();
                    self.read_from = None;
                }
            }
        }
    }

    /// Decodes the next record, and returns the cost of that.
    fn read_record(&mut self) -> usize {
        let Some(Ok(Some(record))) = self.reader.as_mut().map(RecordReader::next_record) else {
            self.reader = None;
            return RECORD_OVERHEAD_BYTES;
        };
        if record.offset >= self.position {
            let (key, value) = (record.key.map(<[u8]>::to_vec), record.value.map(<[u8]>::to_vec));
            self.next = Some(Original { offset: record.offset, key, value });
        }
        let length = |field: Option<&[u8]>| field.map_or(0, <[u8]>::len);
        let headers = record.headers.map(|header| header.key.len() + length(header.value) + 2);
        length(record.key) + length(record.value) + headers.sum::<usize>() + RECORD_OVERHEAD_BYTES
    }

    /// Returns false at the end of the chunk.
    fn open_batch(&mut self, record_bytes_max: usize) -> bool {
        let Some(Ok(batch)) = self.batches.as_mut().and_then(Iterator::next) else { return false };
        self.batch_end = batch.header().next_offset();
        if self.position < self.batch_end && !batch.header().is_control() {
            self.reader = batch.check_crc().and_then(|()| batch.records(record_bytes_max)).ok();
        }
        true
    }

    fn locate(&mut self, cx: &mut Context<'_>, task: Token, key: &ShareKey) -> Seek {
        let is_repeated = self.read_from.replace(self.position) == Some(self.position);
        let Some((key, owner)) =
            cx.locate_by_id(key.topic, key.partition).ok().filter(|_| !is_repeated)
        else {
            return Seek::Done;
        };
        let partition = FetchPartition {
            key,
            offset: self.position,
            next_send_offset: self.position,
            bytes_max: CHUNK_BYTES.get(cx.setup.tuning),
            leader_epoch: LeaderEpoch::NONE,
            last_epoch: LeaderEpoch::NONE,
            log_start: Offset(-1),
            high_watermark: Offset(-1),
        };
        let mode = FetchMode {
            bytes_max: CHUNK_BYTES.get(cx.setup.tuning),
            read_committed: false,
            follower: None,
            // The records are committed, so they are the same after a change of leader.
            source: FetchSource::AnyReplica,
        };
        let params = FetchParams {
            partitions: [partition].into(),
            mode,
            cause: ReadCause::Arrival,
            delay: None,
        };
        cx.request(owner, read_id(task), Request::Fetch(params));
        Seek::Reading
    }
}
