//! What a connection has yet to send, and how it leaves.

mod gather;

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

use api::{Advice, FileRef, Instant};
use bytes::{Buf, Bytes, BytesMut};
use uring::{OpenFile, Operation, Residency, Socket};

use crate::counters::Counters;
use crate::files::handle_to_send;
use crate::tls_stream::{BATCH_BYTES, Batch, RECORD_BYTES, TlsBuffers, TlsStream};
use crate::transport::Transport;

/// How far ahead the page cache is asked about at once.
const RESIDENT_WINDOW_BYTES: u64 = 1 << 20;
/// How much of a file a ring read warms at once.
const READ_BYTES_MAX: usize = 128 << 10;
/// How far ahead of the next byte the disk is asked to read, once something was not in the page
/// cache: what keeps it busy, and no more, since others' requests wait behind these.
const AHEAD_BYTES: u64 = 2 << 20;
/// What a TLS connection may encrypt at once. The rest waits for a share of a turn, as files do.
const IMMEDIATE_TLS_BYTES: usize = 2 * RECORD_BYTES;

/// One part of what is to be sent.
pub(crate) enum Pending {
    Bytes(Bytes),
    /// A range of a file.
    File {
        file: Source,
        position: u64,
        left: u64,
    },
}

/// The file of a queued slice.
pub(crate) enum Source {
    /// It stays open until the slice is sent.
    Pinned(Arc<OpenFile>),
    /// It needs a descriptor only while the socket takes bytes of it.
    Named(FileRef),
}

impl Source {
    /// The open file, or else the one that must be opened.
    fn handle(&self, now: Instant) -> io::Result<Result<Arc<OpenFile>, &FileRef>> {
        match self {
            Self::Pinned(open) => Ok(Ok(Arc::clone(open))),
            Self::Named(file) => Ok(handle_to_send(file, now)?.ok_or(file)),
        }
    }
}

/// The parts that a connection has yet to send, in order.
#[derive(Default)]
pub(crate) struct SendQueue {
    parts: VecDeque<Pending>,
    /// Up to here the file in front is known to be in the page cache.
    resident_until: u64,
    /// Up to here the disk was asked to read ahead.
    asked_until: u64,
    /// The last cold range was of a remote file, where `sendfile` may wait even for cached pages.
    is_remote: bool,
}

/// Where sending stopped.
#[derive(Debug)]
pub(crate) enum Stopped {
    /// Everything has left.
    Empty,
    /// The kernel takes no more now.
    Blocked,
    /// This turn has no bytes left for files and encryption.
    FileTurn,
    /// The next part is of this file, which is not open.
    Unopened(FileRef),
    /// `read` must complete first. Nobody waits for `ahead`. Both go to `disk`.
    Cold { disk: Option<usize>, read: Operation, ahead: Option<Operation> },
}

/// What sending may use, and what it did.
pub(crate) struct Budget<'a> {
    /// How many bytes of files may still be sent by this connection now.
    pub(crate) file_bytes: usize,
    /// How many bytes of the machine's the kernel took.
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

    /// Sends what can be sent now.
    ///
    /// # Errors
    /// The connection has failed, or a file has fewer bytes than it was said to have.
    #[inline]
    pub(crate) fn send(
        &mut self,
        socket: &Socket,
        transport: &mut Transport,
        buffers: &mut TlsBuffers,
        budget: &mut Budget<'_>,
    ) -> io::Result<Stopped> {
        match transport {
            Transport::Plain => self.send_plain(socket, budget),
            Transport::Handshaking(..) => Ok(Stopped::Empty),
            Transport::Tls(_, stream) => {
                let stopped = self.send_tls(socket, stream, buffers, budget);
                let sent = stream.take_sent_bytes() as u64;
                budget.sent_bytes += sent;
                budget.counters.sent_bytes.add(sent);
                stopped
            }
        }
    }

    #[inline]
    fn send_plain(&mut self, socket: &Socket, budget: &mut Budget<'_>) -> io::Result<Stopped> {
        // Most sends are one small response.
        if self.parts.len() == 1
            && let Some(Pending::Bytes(bytes)) = self.parts.front()
        {
            let result = socket.send_one(bytes);
            return Ok(self.on_sent(result, budget)?.unwrap_or(Stopped::Empty));
        }
        self.send_mixed(socket, budget)
    }

    #[inline(never)]
    fn send_mixed(&mut self, socket: &Socket, budget: &mut Budget<'_>) -> io::Result<Stopped> {
        loop {
            match self.send_gathered(socket, budget)? {
                Some(true) => continue,
                Some(false) => return Ok(Stopped::Blocked),
                None => {}
            }
            let stopped = match self.parts.front() {
                None => return Ok(Stopped::Empty),
                // The header waits with its slice for a share of the turn.
                Some(_) if budget.file_bytes == 0 && self.has_small_slice() => {
                    Some(Stopped::FileTurn)
                }
                Some(Pending::Bytes(_)) => self.send_pieces(socket, budget)?,
                Some(Pending::File { .. }) => self.send_file(socket, budget)?,
            };
            if let Some(stopped) = stopped {
                return Ok(stopped);
            }
        }
    }

    /// Sends the bytes in front, up to the next file, in one call.
    fn send_pieces(
        &mut self,
        socket: &Socket,
        budget: &mut Budget<'_>,
    ) -> io::Result<Option<Stopped>> {
        let pieces = self.parts.iter().map_while(|part| match part {
            Pending::Bytes(bytes) => Some(&bytes[..]),
            Pending::File { .. } => None,
        });
        let result = socket.send(pieces);
        self.on_sent(result, budget)
    }

    /// Drops the bytes in front that a send has taken.
    #[inline]
    fn on_sent(
        &mut self,
        result: io::Result<usize>,
        budget: &mut Budget<'_>,
    ) -> io::Result<Option<Stopped>> {
        let mut taken = match result {
            Ok(taken) => taken,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                return Ok(Some(Stopped::Blocked));
            }
            Err(error) => return Err(error),
        };
        budget.sent_bytes += taken as u64;
        budget.counters.sent_bytes.add(taken as u64);
        while let Some(Pending::Bytes(bytes)) = self.parts.front_mut()
            && taken > 0
        {
            let here = taken.min(bytes.len());
            bytes.advance(here);
            taken -= here;
            if !bytes.is_empty() {
                // The kernel's room ended within this piece.
                return Ok(Some(Stopped::Blocked));
            }
            self.parts.pop_front();
        }
        Ok(None)
    }

    /// Sends from the file in front, as far as this turn and the page cache go.
    fn send_file(
        &mut self,
        socket: &Socket,
        budget: &mut Budget<'_>,
    ) -> io::Result<Option<Stopped>> {
        let Some(Pending::File { file, position, left }) = self.parts.front_mut() else {
            return Ok(None);
        };
        if budget.file_bytes == 0 {
            return Ok(Some(Stopped::FileTurn));
        }
        let file = &match file.handle(budget.now)? {
            Ok(open) => open,
            Err(file) => return Ok(Some(Stopped::Unopened(file.clone()))),
        };
        let mut wanted = usize::try_from(*left).unwrap_or(usize::MAX).min(budget.file_bytes);
        if self.resident_until <= *position {
            match resident_until(file, *position, *left, wanted as u64) {
                Some(until) => self.resident_until = until,
                None => {
                    budget.counters.cold_ranges.add(1);
                    self.is_remote = file.is_remote();
                    return Ok(Some(cold(file, *position, wanted, &mut self.asked_until)));
                }
            }
        }
        let resident = usize::try_from(self.resident_until - *position).unwrap_or(usize::MAX);
        wanted = wanted.min(resident);
        let sent = match socket.send_file(file, *position, wanted) {
            Ok(0) => return Err(shrunk()),
            Ok(sent) => sent,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                return Ok(Some(Stopped::Blocked));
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
            return Ok(Some(Stopped::Blocked));
        }
        Ok(None)
    }

    /// What was to be read of the file in front has been read.
    ///
    /// # Errors
    /// The file has fewer bytes than it was said to have.
    pub(crate) fn warmed(&mut self, transport: &Transport, buffer: BytesMut) -> io::Result<()> {
        let Some(Pending::File { position, .. }) = self.parts.front() else { return Ok(()) };
        if buffer.is_empty() {
            return Err(shrunk());
        }
        match transport {
            // Once it was read it is sent without a further look: if memory is so short that it is
            // gone again, then sending waits for the disk, but goes on.
            Transport::Plain if !self.is_remote => {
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
        buffers: &mut TlsBuffers,
        budget: &mut Budget<'_>,
    ) -> io::Result<Stopped> {
        if !stream.flush(socket)? {
            return Ok(Stopped::Blocked);
        }
        while !self.parts.is_empty() {
            let mut batch = stream.batch(buffers);
            let stopped = self.fill(&mut batch, budget)?;
            if !batch.send(socket)? {
                return Ok(Stopped::Blocked);
            }
            if let Some(stopped) = stopped {
                return Ok(stopped);
            }
        }
        Ok(Stopped::Empty)
    }

    /// Moves parts into a batch. Returns why no further batch can follow now, if so.
    fn fill(
        &mut self,
        batch: &mut Batch<'_>,
        budget: &mut Budget<'_>,
    ) -> io::Result<Option<Stopped>> {
        let mut room = budget.file_bytes.clamp(IMMEDIATE_TLS_BYTES, BATCH_BYTES);
        while let Some(part) = self.parts.front() {
            let taken = match part {
                _ if room == 0 => return Ok((budget.file_bytes == 0).then_some(Stopped::FileTurn)),
                Pending::Bytes(bytes) => {
                    let length = bytes.len().min(room);
                    batch.push(&bytes[..length])?;
                    length
                }
                Pending::File { file, position, left } => {
                    let file = &match file.handle(budget.now)? {
                        Ok(open) => open,
                        Err(file) => return Ok(Some(Stopped::Unopened(file.clone()))),
                    };
                    let left = usize::try_from(*left).unwrap_or(usize::MAX);
                    match file.read_cached(batch.gathered(), *position, left.min(room)) {
                        Ok(0) => return Err(shrunk()),
                        Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                            budget.counters.cold_ranges.add(1);
                            return Ok(Some(cold(file, *position, left, &mut self.asked_until)));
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

    /// Drops the first `count` bytes of the part in front.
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

/// Up to where the page cache has what comes next, if that is at least `wanted` bytes. It asks
/// about a large window first, so that a cached file is asked about once a megabyte.
fn resident_until(file: &OpenFile, position: u64, left: u64, wanted: u64) -> Option<u64> {
    if file.is_remote() {
        return None;
    }
    let window = left.min(RESIDENT_WINDOW_BYTES).max(wanted);
    if file.residency(position, window) == Residency::Resident {
        return Some(position + window);
    }
    let resident = file.residency(position, wanted) == Residency::Resident;
    resident.then_some(position + wanted)
}

fn cold(file: &Arc<OpenFile>, position: u64, wanted: usize, asked_until: &mut u64) -> Stopped {
    let length = wanted.min(READ_BYTES_MAX);
    let read = Operation::Read {
        file: Arc::clone(file),
        buffer: BytesMut::with_capacity(length),
        position,
        length: length as u32,
    };
    Stopped::Cold { disk: file.disk(), read, ahead: read_ahead(file, position, asked_until) }
}

/// What is to be read ahead of `position`, unless most of that was asked for already.
fn read_ahead(file: &Arc<OpenFile>, position: u64, asked_until: &mut u64) -> Option<Operation> {
    // Of another file nothing was asked for, most likely; if it is taken for this one, what is sent
    // is warmed all the same.
    let is_asked = position + AHEAD_BYTES / 2..=position + AHEAD_BYTES;
    if is_asked.contains(asked_until) {
        return None;
    }
    *asked_until = position + AHEAD_BYTES;
    let (file, length) = (Arc::clone(file), AHEAD_BYTES);
    Some(Operation::Advise { file, position, length, advice: Advice::WillNeed })
}

fn shrunk() -> io::Error {
    io::Error::new(io::ErrorKind::UnexpectedEof, "unexpected end of file")
}

#[cfg(test)]
mod tests {
    use uring::OpenCount;

    use super::*;

    #[test]
    fn the_disk_is_asked_ahead_again_when_half_of_that_is_sent() {
        let folder = tempfile::tempdir().expect("a folder");
        let file = OpenFile::open(&folder.path().join("f"), true, &OpenCount::default());
        let (file, mut asked_until) = (Arc::new(file.expect("opens")), 0);
        let mut asked_at = Vec::new();
        let step = READ_BYTES_MAX as u64;
        let sent = (0..32).map(|n| n * step);
        // It goes on somewhere else, and begins anew.
        for position in sent.chain([1 << 30, 0]) {
            match read_ahead(&file, position, &mut asked_until) {
                None => {}
                Some(Operation::Advise { position: from, length: AHEAD_BYTES, .. }) => {
                    assert_eq!(from, position);
                    asked_at.push(from);
                }
                Some(other) => panic!("{other:?}"),
            }
        }
        let half = AHEAD_BYTES / 2;
        let again = half + step;
        assert_eq!(asked_at, [0, again, 2 * again, 3 * again, 1 << 30, 0]);
    }
}
