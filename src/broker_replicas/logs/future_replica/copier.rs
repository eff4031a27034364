//! Copies batches to future replicas. Each target directory has one chunk in flight: it is read,
//! checked, appended and written before the next one is read.

use base::{Duration, Instant, Map, Now, RateWaiter, SortedMap, SortedSet, Timers, Token};
use bytes::Bytes;
use commitlog::{CopyPosition, CopyRead, Log};
use io_api::{FileEffect, IoErrorKind, IoResult, Tunable, Tuning};

use super::pair::LogPair;
use super::schedule::Schedule;
use crate::context::Context;
use crate::files::MoveStep;
use crate::logs::batches::{Batches, InvalidBatches};
use crate::logs::log_set::LogSet;

/// The delay after the target disk was full.
pub(super) const DISK_FULL_BACKOFF: Duration = Duration::from_secs(1);
/// The delay after the source was found corrupt.
const CORRUPTION_BACKOFF: Duration = Duration::from_secs(60);
/// The size of a read, unless a single batch is larger.
const CHUNK_BYTES: Tunable = Tunable::new("copier read", records::HEADER_BYTES as u32, 512 << 10);
const MOVES_PER_TURN: Tunable = Tunable::new("moves", 1, 16);

/// Why copying cannot continue.
#[derive(Debug)]
pub(super) enum CopyError {
    /// The future is not a prefix of the source.
    Diverged,
    /// The source is corrupt. The copier retries after a backoff.
    Corrupt(String),
    /// The source's disk has failed.
    Disk(String),
}

/// The copying of all moves of a shard. A move is identified by its source.
#[derive(Debug, Default)]
pub(super) struct Copier {
    cursors: Map<Token, Cursor>,
    schedule: Schedule,
    /// By target directory.
    in_flight: SortedMap<u16, Chunk>,
    /// For the node's rate of moves, from the first read on.
    throttle: Option<RateWaiter>,
    timers: Timers<Token>,
}

#[derive(Debug)]
struct Cursor {
    future: Token,
    /// The next position to read, once it has been looked up.
    position: Option<CopyPosition>,
    /// Whether the future is known to end at a batch boundary of the source.
    is_aligned: bool,
    /// Whether appends wait for this move. It is not throttled then.
    is_urgent: bool,
    chunk_bytes: u32,
    /// Above `chunk_bytes` while the next batch is larger.
    read_bytes: u32,
    not_before: Option<Instant>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Chunk {
    Reading(Token),
    Writing(Token),
}

impl Copier {
    pub(super) fn start(&mut self, pair: LogPair, tuning: Tuning) {
        let chunk_bytes = CHUNK_BYTES.get(tuning);
        let cursor = Cursor {
            future: pair.future,
            position: None,
            is_aligned: false,
            is_urgent: false,
            chunk_bytes,
            read_bytes: chunk_bytes,
            not_before: None,
        };
        self.cursors.insert(pair.source, cursor);
    }

    pub(super) fn stop(&mut self, source: Token) {
        self.cursors.remove(&source);
        self.schedule.remove(source);
        self.in_flight.retain(|_, chunk| chunk.source() != source);
    }

    pub(super) fn set_urgent(&mut self, source: Token) {
        self.cursor(source).is_urgent = true;
    }

    /// Schedules the move if it has data to copy. Returns false while its position is looked up.
    pub(super) fn poll(
        &mut self,
        cx: &mut Context<'_>,
        logs: &mut LogSet,
        source: Token,
    ) -> Result<bool, CopyError> {
        let cursor = self.cursors.get_mut(&source).expect("the move is copying");
        if cursor.position.is_some() {
            if !cursor.is_at_end(&logs[source]) && cursor.not_before.is_none() {
                self.schedule.add(source, cursor.is_urgent);
            }
            return Ok(true);
        }
        let end = logs[cursor.future].end_offset();
        let (first_position, first_offset) = logs[source].copy_start();
        cursor.is_aligned |= end == first_offset;
        cursor.position = match end == first_offset {
            true => Some(first_position),
            false => logs
                .run(cx, source, |log, _, effects, _| log.copy_position(end, effects))
                .map_err(|_| CopyError::Diverged)?,
        };
        if cursor.position.is_some() {
            self.schedule.add(source, cursor.is_urgent);
        }
        Ok(cursor.position.is_some())
    }

    /// Whether at most one chunk is left, so that appends would not wait long for the future.
    pub(super) fn is_nearly_done(&self, logs: &LogSet, source: Token) -> bool {
        let left = self.cursors[&source].position.and_then(|at| logs[source].bytes_to_copy(&at));
        left.is_some_and(|left| left <= CHUNK_BYTES.default_count() as u64)
    }

    /// Whether everything written to the source is written to the future.
    pub(super) fn is_done(&self, logs: &LogSet, source: Token) -> bool {
        let cursor = &self.cursors[&source];
        cursor.is_at_end(&logs[source])
            && logs[cursor.future].unwritten_bytes() == 0
            && self.in_flight.values().all(|chunk| chunk.source() != source)
    }

    /// Starts the next reads. Moves that have nothing to read are added to `woken`.
    pub(super) fn read(
        &mut self,
        cx: &mut Context<'_>,
        logs: &LogSet,
        woken: &mut SortedSet<Token>,
    ) {
        for source in self.schedule.take(MOVES_PER_TURN.count(cx.setup.tuning)) {
            let cursor = self.cursors.get_mut(&source).expect("a scheduled move is copying");
            let Some(position) = &mut cursor.position else { continue };
            let (future, directory) = (cursor.future, logs[cursor.future].directory());
            if self.in_flight.contains_key(&directory)
                || logs.write_back().is_full(directory)
                || (logs.space(directory).is_full() && !cursor.is_urgent)
                || logs[future].unwritten_bytes() > 0
            {
                self.schedule.add(source, cursor.is_urgent);
                continue;
            }
            cursor.not_before = cursor.not_before.filter(|at| cx.now.mono < *at);
            if let Some(at) = cursor.not_before {
                self.timers.set(at, source);
                continue;
            }
            match logs[source].copy_next(position, cursor.read_bytes) {
                CopyRead::Next { file, position, length } => {
                    let rate = &cx.setup.shared.directory_moves;
                    let throttle = self.throttle.get_or_insert_with(|| rate.waiter());
                    if cursor.is_urgent {
                        rate.record(cx.now.mono, length as usize);
                    } else if !throttle.take(cx.now.mono, length as usize) {
                        cursor.not_before = throttle.retry_at();
                        self.timers.set(cursor.not_before.expect("it waits"), source);
                        continue;
                    }
                    self.schedule.add(source, cursor.is_urgent);
                    self.in_flight.insert(directory, Chunk::Reading(source));
                    let read = FileEffect::Read { token: MoveStep::Read, file, position, length };
                    LogPair { source, future }.submit(cx, read);
                    continue;
                }
                CopyRead::End => {}
                CopyRead::Gone => cursor.position = None,
            }
            woken.insert(source);
        }
    }

    pub(super) fn on_read(
        &mut self,
        now: Now,
        logs: &mut LogSet,
        pair: LogPair,
        result: IoResult<Bytes>,
    ) -> Result<(), CopyError> {
        let directory = logs[pair.future].directory();
        if self.in_flight.get(&directory) != Some(&Chunk::Reading(pair.source)) {
            return Ok(());
        }
        self.in_flight.remove(&directory);
        let result = match result {
            Ok(bytes) => self.append(now, logs, pair, &bytes),
            Err(cause) if cause.kind == IoErrorKind::NotFound => {
                self.cursor(pair.source).on_missing_file(&logs[pair.source])
            }
            Err(cause) => Err(CopyError::Disk(cause.to_string())),
        };
        if matches!(result, Err(CopyError::Corrupt(_))) {
            logs.suspect(pair.source, logs[pair.future].end_offset());
            self.cursor(pair.source).not_before = Some(now.mono + CORRUPTION_BACKOFF);
        }
        result
    }

    pub(super) fn on_written(&mut self, logs: &LogSet, pair: LogPair) {
        if logs[pair.future].unwritten_bytes() == 0 {
            self.in_flight.retain(|_, chunk| *chunk != Chunk::Writing(pair.source));
        }
    }

    /// The future has rolled a chunk back, so the position must be looked up again.
    pub(super) fn on_disk_full(&mut self, now: Instant, source: Token) {
        let Some(cursor) = self.cursors.get_mut(&source) else { return };
        cursor.not_before = Some(now + DISK_FULL_BACKOFF);
        cursor.position = None;
        self.in_flight.retain(|_, chunk| chunk.source() != source);
    }

    pub(super) fn next_timer(&self) -> Option<Instant> {
        self.timers.next_at()
    }

    pub(super) fn on_time(&mut self, now: Instant) {
        while let Some(source) = self.timers.expired(now) {
            self.end_backoff(source);
        }
    }

    fn append(
        &mut self,
        now: Now,
        logs: &mut LogSet,
        LogPair { source, future }: LogPair,
        bytes: &Bytes,
    ) -> Result<(), CopyError> {
        let cursor = self.cursors.get_mut(&source).expect("the move is copying");
        let chunk = match Batches::parse(bytes, logs[future].end_offset()) {
            Ok(chunk) => chunk,
            Err(InvalidBatches::BelowLogEnd) if !cursor.is_aligned => Err(CopyError::Diverged)?,
            Err(error) => Err(CopyError::Corrupt(error.to_string()))?,
        };
        // The rest of the read is read again.
        self.throttle.iter().for_each(|it| it.rate().refund(bytes.len() - chunk.bytes as usize));
        if chunk.batches.is_empty() {
            return cursor.enlarge_read(&logs[source], bytes.len(), chunk.next_bytes);
        }
        cursor.read_bytes = cursor.chunk_bytes;
        cursor.is_aligned = true;
        cursor.position.as_mut().expect("it was read from").advance(chunk.bytes);
        if let Err(error) = logs[future].append_copied(now, &chunk.batches) {
            tracing::debug!(%error, "cannot append to the future replica, will retry");
            self.on_disk_full(now.mono, source);
            return Ok(());
        }
        self.in_flight.insert(logs[future].directory(), Chunk::Writing(source));
        logs.schedule_flush(future);
        Ok(())
    }

    fn end_backoff(&mut self, source: Token) {
        if let Some(cursor) = self.cursors.get_mut(&source) {
            cursor.not_before = None;
            self.schedule.add(source, cursor.is_urgent);
        }
    }

    fn cursor(&mut self, source: Token) -> &mut Cursor {
        self.cursors.get_mut(&source).expect("the move is copying")
    }
}

impl Cursor {
    fn peek(&self, source: &Log, bytes_max: u32) -> Option<CopyRead> {
        self.position.map(|mut position| source.copy_next(&mut position, bytes_max))
    }

    fn is_at_end(&self, source: &Log) -> bool {
        matches!(self.peek(source, 1), Some(CopyRead::End))
    }

    /// A missing file is expected only if its segment was deleted during the read.
    fn on_missing_file(&mut self, source: &Log) -> Result<(), CopyError> {
        if !matches!(self.peek(source, 1), None | Some(CopyRead::Gone)) {
            return Err(CopyError::Corrupt("a segment file is missing".to_owned()));
        }
        self.position = None;
        Ok(())
    }

    /// A read of `read` bytes returned only part of a batch that declares `size` bytes. Only the
    /// segment bounds it: `max.message.bytes` may have been higher when the batch was written.
    fn enlarge_read(&mut self, source: &Log, read: usize, size: u32) -> Result<(), CopyError> {
        let Some(CopyRead::Next { length: left, .. }) = self.peek(source, u32::MAX) else {
            // The next read finds that the segment was deleted.
            self.read_bytes = self.chunk_bytes;
            return Ok(());
        };
        let error = if read < left.min(self.read_bytes) as usize {
            "a segment file is truncated".to_owned()
        } else if size > left {
            format!("a batch of {size} bytes exceeds the {left} bytes left in its segment")
        } else {
            self.read_bytes = size.max(self.chunk_bytes);
            return Ok(());
        };
        Err(CopyError::Corrupt(error))
    }
}

impl Chunk {
    fn source(self) -> Token {
        let (Self::Reading(source) | Self::Writing(source)) = self;
        source
    }
}
