//! A connection's send queue, drained with `send`, `sendfile` or TLS.

mod gather;
mod pacing;

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

use bytes::{Buf, Bytes, BytesMut};
use io_api::{Advice, FileRef, Instant};
use rustix::io::Errno;
use uring::{OpenFile, Residency, Socket};

pub(crate) use self::pacing::{ColdProgress, ColdReadPacer};
use crate::counters::Counters;
use crate::files::{Prefetch, READAHEAD_BYTES, RangeAdvice, handle_to_send};
use crate::scratch::Scratch;
use crate::tls_stream::{BATCH_BYTES, Batch, RECORD_BYTES, TlsStream};
use crate::transport::Transport;

/// The range that one page cache residency check covers.
const RESIDENT_WINDOW_BYTES: u64 = 1 << 20;
/// The most that one read prefetches.
const READ_BYTES_MAX: usize = 128 << 10;
/// The bytes that a TLS connection may encrypt at once. The rest needs the turn's file budget.
const IMMEDIATE_TLS_BYTES: usize = 2 * RECORD_BYTES;

pub(crate) enum Pending {
    Bytes(Bytes),
    File { file: Source, position: u64, left: u64 },
}

/// The file of a queued slice.
pub(crate) enum Source {
    /// The file stays open until the slice is sent.
    Pinned(Arc<OpenFile>, FileRef),
    /// The file needs a descriptor only during each send call.
    Named(FileRef),
}

impl Source {
    /// The open file, or else the one that must be opened.
    fn handle(&self, now: Instant) -> io::Result<Result<Arc<OpenFile>, &FileRef>> {
        match self {
            Self::Pinned(open, _) => Ok(Ok(Arc::clone(open))),
            Self::Named(file) => Ok(handle_to_send(file, now)?.ok_or(file)),
        }
    }
}

/// The parts that a connection has yet to send, in order.
#[derive(Default)]
pub(crate) struct SendQueue {
    parts: VecDeque<Pending>,
    /// The first slice's file is known to be cached up to this position.
    resident_until: u64,
    /// Readahead was requested up to this position, where cache misses cannot be detected.
    readahead_until: u64,
    /// The last cold range was no cache miss, so `sendfile` may wait even after it was read.
    sends_copy: bool,
}

/// Why sending stopped.
#[derive(Debug)]
pub(crate) enum SendStatus {
    Empty,
    /// The socket's send buffer is full.
    Blocked,
    /// The turn's budget for file slices and encryption is exhausted.
    BudgetExhausted,
    /// The next slice's file must be opened first.
    Unopened(FileRef),
    /// The next slice must be read first: see [`SendQueue::prefetch`].
    Cold(ColdRange),
}

/// The start of a slice that cannot be sent without waiting.
#[derive(Debug)]
pub(crate) struct ColdRange {
    file: Arc<OpenFile>,
    position: u64,
    length: usize,
    residency: Residency,
}

impl ColdRange {
    fn at(file: &Arc<OpenFile>, position: u64, length: usize, residency: Residency) -> Self {
        Self { file: Arc::clone(file), position, length, residency }
    }

    /// Any other range may be the end of a live log.
    pub(crate) fn is_known_miss(&self) -> bool {
        self.residency == Residency::Cold
    }

    pub(crate) fn may_be_miss(&self) -> bool {
        matches!(self.residency, Residency::Cold | Residency::Unknown)
    }

    pub(crate) fn disk(&self) -> Option<usize> {
        self.file.disk()
    }
}

/// One connection's send budget and progress in a turn.
pub(crate) struct SendBudget<'a> {
    /// The remaining budget for file slices and encryption.
    pub(crate) file_bytes: usize,
    /// The plaintext bytes that the kernel has accepted.
    pub(crate) sent_bytes: u64,
    pub(crate) counters: &'a Counters,
    pub(crate) now: Instant,
}

impl SendQueue {
    #[inline]
    pub(crate) fn push(&mut self, part: Pending) {
        let is_empty = match &part {
            Pending::Bytes(bytes) => bytes.is_empty(),
            Pending::File { left, .. } => *left == 0,
        };
        if !is_empty {
            self.parts.push_back(part);
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.parts.is_empty()
    }

    /// Marks the first slice's file if it has caused `error`.
    pub(crate) fn on_error(&self, error: &io::Error) {
        let is_disk_error = Errno::from_io_error(error) == Some(Errno::IO);
        if (error.kind() == io::ErrorKind::UnexpectedEof || is_disk_error)
            && let Some(Pending::File { file, .. }) = self.parts.front()
        {
            let (Source::Pinned(_, file) | Source::Named(file)) = file;
            file.mark_failed_send();
        }
    }

    /// Sends as much as possible without blocking. Also fails if a file is shorter than its slice.
    #[inline]
    pub(crate) fn send(
        &mut self,
        socket: &Socket,
        transport: &mut Transport,
        scratch: &mut Scratch,
        budget: &mut SendBudget<'_>,
    ) -> io::Result<SendStatus> {
        match transport {
            Transport::Plain => self.send_plain(socket, scratch, budget),
            Transport::Handshaking(..) => Ok(SendStatus::Empty),
            Transport::Tls(_, stream) => {
                let status = self.send_tls(socket, stream, scratch, budget);
                let sent = stream.take_sent_bytes() as u64;
                budget.sent_bytes += sent;
                budget.counters.sent_bytes.add(sent);
                status
            }
        }
    }

    #[inline]
    fn send_plain(
        &mut self,
        socket: &Socket,
        scratch: &mut Scratch,
        budget: &mut SendBudget<'_>,
    ) -> io::Result<SendStatus> {
        // Most sends are one small response.
        if self.parts.len() == 1
            && let Some(Pending::Bytes(bytes)) = self.parts.front()
        {
            let result = socket.send_one(bytes);
            return Ok(self.on_sent(result, budget)?.unwrap_or(SendStatus::Empty));
        }
        if self.has_large_slice(budget.file_bytes) {
            // Otherwise the slice and the bytes around it each wake the receiver.
            return socket.corked(|| self.send_mixed(socket, scratch, budget));
        }
        self.send_mixed(socket, scratch, budget)
    }

    #[inline(never)]
    fn send_mixed(
        &mut self,
        socket: &Socket,
        scratch: &mut Scratch,
        budget: &mut SendBudget<'_>,
    ) -> io::Result<SendStatus> {
        loop {
            match self.send_gathered(socket, scratch, budget)? {
                Some(true) => continue,
                Some(false) => return Ok(SendStatus::Blocked),
                None => {}
            }
            let status = match self.parts.front() {
                None => return Ok(SendStatus::Empty),
                // The header waits with its slice for a share of the turn.
                Some(_)
                    if budget.file_bytes == 0
                        && matches!(self.parts.get(1), Some(Pending::File { .. })) =>
                {
                    Some(SendStatus::BudgetExhausted)
                }
                Some(Pending::Bytes(_)) => self.send_buffers(socket, budget)?,
                Some(Pending::File { .. }) => self.send_file(socket, budget)?,
            };
            if let Some(status) = status {
                return Ok(status);
            }
        }
    }

    /// Sends the leading in-memory parts in one call.
    fn send_buffers(
        &mut self,
        socket: &Socket,
        budget: &mut SendBudget<'_>,
    ) -> io::Result<Option<SendStatus>> {
        let pieces = self.parts.iter().map_while(|part| match part {
            Pending::Bytes(bytes) => Some(&bytes[..]),
            Pending::File { .. } => None,
        });
        let result = socket.send(pieces);
        self.on_sent(result, budget)
    }

    /// Removes the sent bytes from the queue.
    #[inline]
    fn on_sent(
        &mut self,
        result: io::Result<usize>,
        budget: &mut SendBudget<'_>,
    ) -> io::Result<Option<SendStatus>> {
        let mut taken = match result {
            Ok(taken) => taken,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                return Ok(Some(SendStatus::Blocked));
            }
            Err(error) => return Err(error),
        };
        budget.sent_bytes += taken as u64;
        budget.counters.sent_bytes.add(taken as u64);
        while let Some(Pending::Bytes(bytes)) = self.parts.front_mut()
            && taken > 0
        {
            let count = taken.min(bytes.len());
            bytes.advance(count);
            taken -= count;
            if !bytes.is_empty() {
                // A short send means that the send buffer is full.
                return Ok(Some(SendStatus::Blocked));
            }
            self.parts.pop_front();
        }
        Ok(None)
    }

    /// Sends the first slice, as far as it is cached and the budget allows.
    fn send_file(
        &mut self,
        socket: &Socket,
        budget: &mut SendBudget<'_>,
    ) -> io::Result<Option<SendStatus>> {
        let Some(Pending::File { file, position, left }) = self.parts.front_mut() else {
            return Ok(None);
        };
        if budget.file_bytes == 0 {
            return Ok(Some(SendStatus::BudgetExhausted));
        }
        let file = &match file.handle(budget.now)? {
            Ok(open) => open,
            Err(file) => return Ok(Some(SendStatus::Unopened(file.clone()))),
        };
        let mut wanted = usize::try_from(*left).unwrap_or(usize::MAX).min(budget.file_bytes);
        if self.resident_until <= *position || file.is_read_contended() {
            match resident_until(file, *position, *left, wanted as u64) {
                Ok(until) => self.resident_until = until,
                Err(residency) => {
                    let range = ColdRange::at(file, *position, wanted, residency);
                    (self.resident_until, self.sends_copy) = (0, !range.is_known_miss());
                    return Ok(Some(SendStatus::Cold(range)));
                }
            }
        }
        let resident = usize::try_from(self.resident_until - *position).unwrap_or(usize::MAX);
        wanted = wanted.min(resident);
        let sent = match socket.send_file(file, *position, wanted) {
            Ok(0) => return Err(unexpected_eof()),
            Ok(sent) => sent,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                return Ok(Some(SendStatus::Blocked));
            }
            Err(error) => return Err(error),
        };
        *position += sent as u64;
        *left -= sent as u64;
        budget.file_bytes -= sent;
        budget.sent_bytes += sent as u64;
        budget.counters.sent_bytes.add(sent as u64);
        budget.counters.sent_file_bytes.add(sent as u64);
        if *left == 0 {
            self.parts.pop_front();
            self.resident_until = 0;
        } else if sent < wanted {
            return Ok(Some(SendStatus::Blocked));
        }
        Ok(None)
    }

    /// The read that [`Self::on_prefetched`] awaits, and advice that is not awaited.
    pub(crate) fn prefetch(&mut self, range: ColdRange) -> Prefetch {
        let ColdRange { file, position, length, residency } = range;
        let (missed_until, advice) = match residency {
            Residency::Cold => (Some(position + length as u64), None),
            Residency::Unknown => (None, read_ahead(position, &mut self.readahead_until)),
            Residency::Locked | Residency::Resident => (None, None),
        };
        Prefetch { file, position, length: length.min(READ_BYTES_MAX), missed_until, advice }
    }

    /// Handles a completed read of the first slice. Fails if the file is shorter than the slice.
    pub(crate) fn on_prefetched(
        &mut self,
        transport: &Transport,
        buffer: BytesMut,
    ) -> io::Result<()> {
        let Some(Pending::File { position, .. }) = self.parts.front() else { return Ok(()) };
        if buffer.is_empty() {
            return Err(unexpected_eof());
        }
        match transport {
            // Residency is not checked again. If memory pressure has already evicted the range,
            // `sendfile` blocks, but the connection makes progress.
            Transport::Plain if !self.sends_copy => {
                self.resident_until = *position + buffer.len() as u64;
            }
            _ => {
                self.advance(buffer.len());
                self.parts.push_front(Pending::Bytes(buffer.freeze()));
            }
        }
        Ok(())
    }

    #[inline(never)]
    fn send_tls(
        &mut self,
        socket: &Socket,
        stream: &mut TlsStream,
        scratch: &mut Scratch,
        budget: &mut SendBudget<'_>,
    ) -> io::Result<SendStatus> {
        if !stream.flush(socket)? {
            return Ok(SendStatus::Blocked);
        }
        while !self.parts.is_empty() {
            let mut batch = stream.batch(scratch);
            let status = self.fill(&mut batch, budget)?;
            if !batch.send(socket)? {
                return Ok(SendStatus::Blocked);
            }
            if let Some(status) = status {
                return Ok(status);
            }
        }
        Ok(SendStatus::Empty)
    }

    /// Moves parts into a batch. Returns why no further batch can follow now, if so.
    fn fill(
        &mut self,
        batch: &mut Batch<'_>,
        budget: &mut SendBudget<'_>,
    ) -> io::Result<Option<SendStatus>> {
        let mut room = budget.file_bytes.clamp(IMMEDIATE_TLS_BYTES, BATCH_BYTES);
        while let Some(part) = self.parts.front() {
            let taken = match part {
                _ if room == 0 => {
                    return Ok((budget.file_bytes == 0).then_some(SendStatus::BudgetExhausted));
                }
                Pending::Bytes(bytes) => {
                    let length = bytes.len().min(room);
                    batch.push(&bytes[..length], self.parts.len() == 1)?;
                    length
                }
                Pending::File { file, position, left } => {
                    let file = &match file.handle(budget.now)? {
                        Ok(open) => open,
                        Err(file) => return Ok(Some(SendStatus::Unopened(file.clone()))),
                    };
                    let left = usize::try_from(*left).unwrap_or(usize::MAX);
                    match batch.gathered().push_slice(file, *position, left.min(room)) {
                        Ok(0) => return Err(unexpected_eof()),
                        Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                            let length = left.min(uring::REQUEST_BYTES as usize);
                            let residency = residency(file, *position, length as u64);
                            let range = ColdRange::at(file, *position, length, residency);
                            return Ok(Some(SendStatus::Cold(range)));
                        }
                        length => length?,
                    }
                }
            };
            self.advance(taken);
            room -= taken;
            budget.file_bytes = budget.file_bytes.saturating_sub(taken);
        }
        Ok(None)
    }

    /// Drops `count` bytes from the start of the first part.
    fn advance(&mut self, count: usize) {
        self.parts.pop_front_if(|part| match part {
            Pending::Bytes(bytes) => {
                bytes.advance(count);
                bytes.is_empty()
            }
            Pending::File { position, left, .. } => {
                *position += count as u64;
                *left -= count as u64;
                *left == 0
            }
        });
    }
}

/// The end of the cached range at `position`, if it has at least `wanted` bytes. A large window is
/// checked first, so that a cached file needs only one check per megabyte.
fn resident_until(
    file: &OpenFile,
    position: u64,
    left: u64,
    wanted: u64,
) -> Result<u64, Residency> {
    let check = |length| match residency(file, position, length) {
        Residency::Resident => Ok(position + length),
        other => Err(other),
    };
    match check(left.min(RESIDENT_WINDOW_BYTES).max(wanted)) {
        Err(Residency::Cold) => check(wanted),
        result => result,
    }
}

fn residency(file: &OpenFile, position: u64, length: u64) -> Residency {
    if file.is_remote() { Residency::Unknown } else { file.residency(position, length) }
}

/// The readahead for `position`, unless at least half of it was already requested.
fn read_ahead(position: u64, readahead_until: &mut u64) -> Option<RangeAdvice> {
    // `readahead_until` may belong to another file. A false match only skips a hint.
    let covered = position + READAHEAD_BYTES / 2..=position + READAHEAD_BYTES;
    if covered.contains(readahead_until) {
        return None;
    }
    *readahead_until = position + READAHEAD_BYTES;
    Some(RangeAdvice { position, length: READAHEAD_BYTES, advice: Advice::WillNeed })
}

fn unexpected_eof() -> io::Error {
    io::Error::new(io::ErrorKind::UnexpectedEof, "unexpected end of file")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn readahead_is_renewed_after_half_of_it_is_sent() {
        let mut readahead_until = 0;
        let mut requested_at = Vec::new();
        let step = READ_BYTES_MAX as u64;
        let sent = (0..32).map(|n| n * step);
        // After the sequential reads, seek forward and then back to the start.
        for position in sent.chain([1 << 30, 0]) {
            match read_ahead(position, &mut readahead_until) {
                None => {}
                Some(RangeAdvice { position: from, length: READAHEAD_BYTES, .. }) => {
                    assert_eq!(from, position);
                    requested_at.push(from);
                }
                Some(other) => panic!("{other:?}"),
            }
        }
        let half = READAHEAD_BYTES / 2;
        let again = half + step;
        assert_eq!(requested_at, [0, again, 2 * again, 3 * again, 1 << 30, 0]);
    }
}
