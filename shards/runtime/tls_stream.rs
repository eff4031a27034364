//! A TLS session on a socket.

use std::io;

use bytes::{Buf, Bytes, BytesMut};
use tls::Session;
use uring::Socket;

use crate::scratch::{GATHERED_BYTES_MAX, Gathered, Scratch};

/// Plaintext that is encrypted for one system call. It is also the most ciphertext that a blocked
/// connection holds.
pub(crate) const BATCH_BYTES: usize = GATHERED_BYTES_MAX;
/// The most plaintext in one TLS record.
pub(crate) const RECORD_BYTES: usize = 16 << 10;
/// Room for a batch's record headers and tags, and for a key update.
const BATCH_OVERHEAD_BYTES: usize = 4 << 10;
/// Ciphertext that one connection decrypts in one turn.
const RECEIVE_BYTES_MAX: usize = 256 << 10;

/// A TLS session and the ciphertext that the kernel has not taken yet.
#[derive(Debug)]
pub(crate) struct TlsStream {
    session: Session,
    unsent: Bytes,
    /// Plaintext that is encrypted and not yet reported as sent.
    unreported_bytes: usize,
}

/// The result of one read from a socket.
pub(crate) struct ReadResult {
    /// For the machine; empty if no record is complete.
    pub(crate) bytes: Bytes,
    pub(crate) wire_bytes: usize,
    /// The read filled its buffer, so the kernel may have more.
    pub(crate) is_full: bool,
    /// The peer sends nothing after this.
    pub(crate) is_last: bool,
}

impl TlsStream {
    pub(crate) fn new(session: Session) -> Self {
        Self { session, unsent: Bytes::new(), unreported_bytes: 0 }
    }

    pub(crate) fn session(&self) -> &Session {
        &self.session
    }

    pub(crate) fn is_drained(&self) -> bool {
        self.unsent.is_empty() && !self.session.has_output()
    }

    /// Reads up to `window` bytes and decrypts every complete record, into `room` if there is one.
    /// A TLS error has the kind `InvalidData`.
    pub(crate) fn receive(
        &mut self,
        socket: &Socket,
        window: usize,
        chunk: Option<&mut BytesMut>,
        scratch: &mut Scratch,
    ) -> io::Result<ReadResult> {
        let wire = &mut scratch.received;
        wire.clear();
        wire.extend_from_slice(self.session.incomplete());
        let chunk = chunk.filter(|chunk| chunk.capacity() > wire.len());
        let space = chunk.as_ref().map_or(usize::MAX, |chunk| chunk.capacity() - wire.len());
        let wanted = window.min(space).min(RECEIVE_BYTES_MAX);
        wire.reserve(wanted);
        let wire_bytes = socket.receive_up_to(wire, wanted)?;
        let plain = match chunk {
            Some(chunk) => chunk,
            None => &mut BytesMut::with_capacity(wire.len()),
        };
        let result = self.session.receive(wire, plain);
        let bytes = plain.split().freeze();
        if let Err(cause) = result {
            // Send the alert, so that the peer learns the cause.
            let _ = self.flush(socket);
            return Err(tls_error(cause));
        }
        let is_last = wire_bytes == 0 || self.session.is_peer_closed();
        Ok(ReadResult { bytes, wire_bytes, is_full: wire_bytes == wanted, is_last })
    }

    /// Sends pending ciphertext. Returns whether all of it was sent.
    pub(crate) fn flush(&mut self, socket: &Socket) -> io::Result<bool> {
        while !self.is_drained() {
            if self.unsent.is_empty() {
                self.unsent = self.session.take_output().into();
            }
            let taken = send(socket, &self.unsent)?;
            if taken < self.unsent.len() {
                self.unsent.advance(taken);
                return Ok(false);
            }
            self.unsent = Bytes::new();
        }
        Ok(true)
    }

    /// Starts a batch. The stream must be drained.
    pub(crate) fn batch<'a>(&'a mut self, scratch: &'a mut Scratch) -> Batch<'a> {
        assert!(self.is_drained(), "TLS records must be sent in order");
        scratch.gathered.restart();
        scratch.encrypted.resize(BATCH_BYTES + BATCH_OVERHEAD_BYTES, 0);
        Batch { stream: self, scratch, encrypted_bytes: 0 }
    }

    /// The plaintext bytes sent since the last call. The count is exact once the stream is drained.
    pub(crate) fn take_sent_bytes(&mut self) -> usize {
        let sent = self.unreported_bytes.saturating_sub(self.unsent.len());
        self.unreported_bytes -= sent;
        sent
    }

    /// Sends `close_notify` if the socket takes it at once.
    pub(crate) fn close(&mut self, socket: &Socket) {
        let mut alert = [0; 128];
        if self.is_drained()
            && let Some(length) = self.session.close(&mut alert)
        {
            let _ = send(socket, &alert[..length]);
        }
    }
}

/// Up to [`BATCH_BYTES`] of plaintext on their way into one system call.
pub(crate) struct Batch<'a> {
    stream: &'a mut TlsStream,
    scratch: &'a mut Scratch,
    encrypted_bytes: usize,
}

impl Batch<'_> {
    /// Small parts share a record. A large one is encrypted without a copy, and so is a last one
    /// that has nothing to share a record with.
    pub(crate) fn push(&mut self, plain: &[u8], is_last: bool) -> io::Result<()> {
        if plain.len() < RECORD_BYTES / 2 && !(is_last && self.scratch.gathered.is_empty()) {
            self.scratch.gathered.push(plain);
            return Ok(());
        }
        self.encrypt(plain)
    }

    /// The buffer to which file contents are appended.
    pub(crate) fn gathered(&mut self) -> &mut Gathered {
        &mut self.scratch.gathered
    }

    /// Returns whether the kernel took all of it. The stream keeps the rest.
    pub(crate) fn send(mut self, socket: &Socket) -> io::Result<bool> {
        self.encrypt(&[])?;
        let wire = &self.scratch.encrypted[..self.encrypted_bytes];
        if !wire.is_empty() {
            self.stream.unsent = Bytes::copy_from_slice(&wire[send(socket, wire)?..]);
        }
        Ok(self.stream.unsent.is_empty())
    }

    /// Encrypts the gathered parts, then `last`.
    fn encrypt(&mut self, last: &[u8]) -> io::Result<()> {
        let Scratch { gathered, encrypted, .. } = self.scratch;
        for plain in [gathered.take(), last].into_iter().filter(|plain| !plain.is_empty()) {
            let wire = &mut encrypted[self.encrypted_bytes..];
            self.encrypted_bytes += self.stream.session.encrypt(plain, wire).map_err(tls_error)?;
            self.stream.unreported_bytes += plain.len();
        }
        Ok(())
    }
}

pub(crate) fn tls_error(cause: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, cause)
}

fn send(socket: &Socket, wire: &[u8]) -> io::Result<usize> {
    match socket.send(std::iter::once(wire)) {
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(0),
        result => result,
    }
}
