//! Streams the batches of a remote segment, verified and with the leader epoch of a restore.

use std::io;

use base::Offset;
use bytes::{Buf, BytesMut};
use io_api::{RemoteError, RemoteErrorKind, RemoteResult};
use records::{BatchHeader, HEADER_BYTES, LEGACY_HEADER_BYTES, MAGIC, offsets};
use remote_store::Store;
use tiering::restore::EPOCH;

use super::chain::Piece;

/// Rounded up to whole chunks, so that none is downloaded twice.
const READ_BYTES: u64 = 8 << 20;

pub(super) struct Batches<'a> {
    store: &'a Store,
    piece: &'a Piece,
    /// The position after `buffer`.
    position: u64,
    buffer: BytesMut,
    next_offset: Offset,
    /// The part of a batch that [`io::Read`] has yet to return.
    unread: BytesMut,
    /// Why [`io::Read`] failed.
    pub(super) failure: Option<RemoteError>,
}

impl<'a> Batches<'a> {
    pub(super) fn new(store: &'a Store, piece: &'a Piece) -> Self {
        let (next_offset, (buffer, unread)) = (piece.segment.start_offset, Default::default());
        Self { store, piece, position: 0, buffer, next_offset, unread, failure: None }
    }

    /// The original header, and the bytes of the copy.
    pub(super) fn next_batch(&mut self) -> RemoteResult<Option<(BatchHeader, BytesMut)>> {
        let remaining = (self.piece.size - self.position) as usize + self.buffer.len();
        if remaining == 0 {
            return Ok(None);
        }
        self.fill(HEADER_BYTES.min(remaining))?;
        let header = BatchHeader::stored(&self.buffer).filter(|it| (0..=MAGIC).contains(&it.magic));
        let header = header.ok_or_else(|| self.corrupt("has no valid header"))?;
        let size_min = if header.magic == MAGIC { HEADER_BYTES } else { LEGACY_HEADER_BYTES };
        let size = header.batch_bytes().filter(|size| (size_min..=remaining).contains(size));
        let size = size.ok_or_else(|| self.corrupt("has an invalid length"))?;
        self.fill(size)?;
        let mut bytes = self.buffer.split_to(size);
        if header.digest(&bytes).finalize() != u64::from(header.crc) {
            return Err(self.corrupt("fails its checksum"));
        }
        let expected = self.next_offset..self.piece.end();
        if !expected.contains(&header.base_offset) || !expected.contains(&header.last_offset()) {
            return Err(self.corrupt("has offsets out of order"));
        }
        self.next_offset = header.next_offset();
        if header.magic == MAGIC {
            bytes[offsets::LEADER_EPOCH..offsets::MAGIC].copy_from_slice(&EPOCH.0.to_be_bytes());
        }
        Ok(Some((header, bytes)))
    }

    fn fill(&mut self, wanted: usize) -> RemoteResult<()> {
        let step = READ_BYTES.next_multiple_of(self.piece.chunk_size.max(1).into());
        while self.buffer.len() < wanted {
            let length = step.min(self.piece.size - self.position) as u32;
            let bytes = self.store.read(&self.piece.segment, self.position, length)?;
            if bytes.is_empty() {
                return Err(self.corrupt("is cut short"));
            }
            self.position += bytes.len() as u64;
            self.buffer.extend_from_slice(&bytes);
        }
        Ok(())
    }

    fn corrupt(&self, fault: &str) -> RemoteError {
        let message = format!("the batch at offset {} {fault}", self.next_offset);
        RemoteError::new(RemoteErrorKind::Corrupt, message)
    }
}

impl io::Read for Batches<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if self.unread.is_empty() {
            let batch = self.next_batch().inspect_err(|it| self.failure = Some(it.clone()));
            self.unread = batch.map_err(io::Error::other)?.map(|it| it.1).unwrap_or_default();
        }
        let count = out.len().min(self.unread.len());
        self.unread.copy_to_slice(&mut out[..count]);
        Ok(count)
    }
}
