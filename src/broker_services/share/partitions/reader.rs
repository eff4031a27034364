//! Finds the batches that a share partition will deliver next, without ever waiting for the disk.

use std::collections::VecDeque;

use base::{Offset, Token};
use broker_replicas::context::Context;
use broker_replicas::files::FileStep;
use broker_replicas::replicas::{ShareLogs, remote_error_code};
use bytes::Bytes;
use commitlog::{Read, ReadError, ReadRequest};
use io_api::{FileEffect, FileSlice, IoResult, Part, Tunable, Tuning};
use protocol::ErrorCode;
use records::HEADER_BYTES;
use tiering::read::Read as RemoteRead;

use super::batch_index::BatchIndex;

/// How much of a file one read covers.
const CHUNK_BYTES: Tunable = Tunable::new("share read", 50, 256 << 10);
/// How far a share partition reads ahead in remote storage, whose batches it keeps in memory.
const REMOTE_BYTES_MAX: usize = 1 << 20;
/// File reads in flight on a shard. They bound the memory, and the copying of one turn.
const READS_MAX: Tunable = Tunable::new("share reads", 1, 8);

/// The file reads of a shard's share partitions.
#[derive(Debug, Default)]
pub(super) struct Reads {
    in_flight: usize,
    /// The share partitions that have found no room, each once.
    queue: VecDeque<Token>,
}

impl Reads {
    pub(super) fn on_completed(&mut self) {
        self.in_flight -= 1;
    }

    /// A share partition whose turn has come. It may have been evicted.
    pub(super) fn next_admitted(&mut self, tuning: Tuning) -> Option<Token> {
        self.queue.pop_front_if(|_| self.in_flight < READS_MAX.count(tuning))
    }
}

/// The offsets whose batches are needed.
#[derive(Clone, Copy, Debug)]
pub(super) struct Wanted {
    /// The next offset to be delivered.
    pub(super) next: Offset,
    /// The first offset that was never delivered.
    pub(super) new: Offset,
    /// The number of records that are needed from `new` on.
    pub(super) records: u32,
    pub(super) read_committed: bool,
}

#[derive(Debug, Default)]
pub(super) struct Reader {
    pub(super) index: BatchIndex,
    /// The read in flight, and the offset that it starts from.
    reading: Option<(Offset, FileSlice)>,
    /// Whether it is in the queue of [`Reads`].
    pub(super) is_queued: bool,
    /// Reading pauses until a fetch has reported it.
    pub(super) error: Option<ErrorCode>,
}

impl Reader {
    /// Indexes the batches that are in memory. If more is needed, starts a file read for share
    /// partition `id`.
    pub(super) fn read_ahead(
        &mut self,
        cx: &mut Context<'_>,
        logs: &mut ShareLogs<'_>,
        reads: &mut Reads,
        (id, log): (Token, Token),
        wanted: Wanted,
    ) {
        while self.reading.is_none() && !self.is_queued && self.error.is_none() {
            let Some(current) = logs.get(log) else { return };
            let up_to = current.high_watermark();
            let offset = if self.index.find(current, wanted.next, wanted.read_committed).is_some() {
                let offset = self.index.end().map_or(wanted.new, |end| end.max(wanted.new));
                if offset.0 - wanted.new.0 >= wanted.records.into()
                    || (current.is_remote(offset)
                        && self.index.bytes_from(wanted.new) >= REMOTE_BYTES_MAX)
                {
                    return;
                }
                offset
            } else {
                self.index.forget_if_stale(wanted.next);
                wanted.next
            };
            if offset >= up_to {
                return;
            }
            let mut request = ReadRequest {
                offset: current.first_intact_for(offset).unwrap_or(offset),
                up_to,
                bytes_max: CHUNK_BYTES.get(cx.setup.tuning),
                at_least_one: true,
            };
            if current.is_remote(offset) {
                let (committed, local) = (wanted.read_committed, current.local_log_start_offset());
                let stable = ReadRequest { up_to: current.readable_end(committed), ..request };
                match logs.read_remote(cx, log, stable, committed) {
                    RemoteRead::Records(records) => {
                        self.error = self.index.add_remote(offset, &records, committed).err();
                        continue;
                    }
                    RemoteRead::Local => request.offset = local,
                    RemoteRead::Failed { kind, is_new: true } => {
                        return self.error = Some(remote_error_code(kind));
                    }
                    _ => return,
                }
            }
            match logs.read(cx, log, request) {
                Ok(Read::Plan(plan)) if plan.bytes > 0 => {
                    self.take(cx, reads, id, offset, plan.parts)
                }
                // A change of the log's start or the end of a lookup wakes the share partition.
                Ok(_) | Err(ReadError::OutOfRange { .. }) => return,
                Err(ReadError::Corrupt) => self.error = Some(ErrorCode::CORRUPT_MESSAGE),
                Err(ReadError::NotOpen | ReadError::AwaitsRepair) => {
                    self.error = Some(ErrorCode::KAFKA_STORAGE_ERROR)
                }
            }
        }
    }

    /// Takes the result of the file read. `log` is `None` if it is not readable now.
    pub(super) fn on_read(&mut self, log: Option<&commitlog::Log>, result: IoResult<Bytes>) {
        let (from, slice) = self.reading.take().expect("a read is in flight");
        // After a cleaning or a move, the read may have seen another file of the same name.
        if log.is_some_and(|log| log.has_file(&slice.file)) {
            let head = result.map_err(|_| ErrorCode::KAFKA_STORAGE_ERROR);
            self.error = head.and_then(|it| self.index.add(from, &Part::File(slice), &it)).err();
        }
    }

    fn take(
        &mut self,
        cx: &mut Context<'_>,
        reads: &mut Reads,
        id: Token,
        mut from: Offset,
        parts: Vec<Part>,
    ) {
        for part in parts {
            match &part {
                Part::Bytes(bytes) => match self.index.add(from, &part, bytes) {
                    Ok(next) => from = next,
                    Err(error) => return self.error = Some(error),
                },
                Part::File(_) if reads.in_flight >= READS_MAX.count(cx.setup.tuning) => {
                    self.is_queued = true;
                    return reads.queue.push_back(id);
                }
                Part::File(slice) => {
                    reads.in_flight += 1;
                    // Only a single batch exceeds the limit of a read.
                    let is_single = slice.length > CHUNK_BYTES.get(cx.setup.tuning);
                    let length = if is_single { HEADER_BYTES as u32 } else { slice.length };
                    let (file, position) = (slice.file.clone(), slice.position);
                    let effect = FileEffect::Read { token: id, file, position, length };
                    cx.files.file(cx.effects, effect, FileStep::ShareBatches);
                    return self.reading = Some((from, slice.clone()));
                }
            }
        }
    }
}
