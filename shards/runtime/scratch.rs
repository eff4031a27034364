//! Working memory that the connections of a core share.

use std::io;
use std::sync::Arc;

use bytes::BytesMut;
use uring::OpenFile;

/// The most bytes that one send may gather.
pub(crate) const GATHERED_BYTES_MAX: usize = 128 << 10;

/// Each buffer is allocated on first use, and its content does not outlast a turn.
#[derive(Default)]
pub(crate) struct Scratch {
    /// Ciphertext, or plain input while all receive chunks are pinned.
    pub(crate) received: BytesMut,
    pub(crate) gathered: Gathered,
    pub(crate) encrypted: Vec<u8>,
}

/// Small parts and file contents that are sent or encrypted together.
///
/// The followers and consumer groups of a partition get the same slices in one turn. A slice that
/// the previous send had in the same place is therefore not read again.
#[derive(Default)]
pub(crate) struct Gathered {
    bytes: BytesMut,
    /// What `bytes` holds: the parts of this send, and then the rest of an earlier one.
    parts: Vec<GatheredPart>,
    /// How many of them belong to this send, and where they end.
    count: usize,
    end: usize,
    /// How far [`Self::take`] has returned them.
    taken: usize,
}

struct GatheredPart {
    length: usize,
    /// The file and the position of a slice.
    source: Option<(Arc<OpenFile>, u64)>,
}

impl Gathered {
    /// Starts a send.
    pub(crate) fn restart(&mut self) {
        (self.count, self.end, self.taken) = (0, 0, 0);
    }

    /// Must follow the last send of a turn, because the parts keep their files open.
    pub(crate) fn end_of_turn(&mut self) {
        self.parts.clear();
    }

    /// Whether [`Self::take`] would return nothing.
    pub(crate) fn is_empty(&self) -> bool {
        self.taken == self.end
    }

    pub(crate) fn push(&mut self, bytes: &[u8]) {
        if self.has_next(bytes.len(), None) {
            self.bytes[self.end..][..bytes.len()].copy_from_slice(bytes);
        } else {
            self.drop_rest();
            self.bytes.extend_from_slice(bytes);
            self.parts.push(GatheredPart { length: bytes.len(), source: None });
        }
        (self.count, self.end) = (self.count + 1, self.end + bytes.len());
    }

    /// Adds up to `length` bytes of a file, with the result of [`OpenFile::read_cached`].
    pub(crate) fn push_slice(
        &mut self,
        file: &Arc<OpenFile>,
        position: u64,
        mut length: usize,
    ) -> io::Result<usize> {
        if !self.has_next(length, Some((Arc::as_ptr(file), position))) {
            self.drop_rest();
            length = file.read_cached(&mut self.bytes, position, length)?;
            self.parts.push(GatheredPart { length, source: Some((Arc::clone(file), position)) });
        }
        (self.count, self.end) = (self.count + 1, self.end + length);
        Ok(length)
    }

    /// The bytes that this send has added since the last call.
    pub(crate) fn take(&mut self) -> &[u8] {
        &self.bytes[std::mem::replace(&mut self.taken, self.end)..self.end]
    }

    fn has_next(&self, length: usize, source: Option<(*const OpenFile, u64)>) -> bool {
        self.parts.get(self.count).is_some_and(|part| {
            let known = part.source.as_ref().map(|(file, position)| (Arc::as_ptr(file), *position));
            (part.length, known) == (length, source)
        })
    }

    fn drop_rest(&mut self) {
        self.parts.truncate(self.count);
        self.bytes.truncate(self.end);
        self.bytes.reserve(GATHERED_BYTES_MAX - self.end);
    }

    /// Lets a test recognise the bytes that are not read again.
    #[cfg(test)]
    pub(crate) fn make_uppercase(&mut self) {
        self.bytes.make_ascii_uppercase();
    }
}
