//! Turns a segment's files into the content of its `.log` and `.indexes` objects.

use std::io::Read;
use std::ops::Range;

use io_api::{RemoteError, RemoteErrorKind, RemoteIndex, RemoteResult, SegmentUpload, UploadCheck};
use remote_format::{ChunkIndex, SEAL_BYTES};
use ring::aead::NONCE_LEN;
use zstd::bulk::Compressor;

use crate::backend::{Content, unavailable};
use crate::encryption::DataKey;
use crate::source;

/// The most that is read between two calls of a [`Gate`].
const READ_BYTES_MAX: usize = 256 << 10;
const ZSTD_LEVEL: i32 = 1;

/// Called before each step of a copy, with the bytes that it will read of the log. It may wait, or
/// end the copy with an error.
pub(crate) type Gate<'a> = &'a dyn Fn(usize) -> RemoteResult<()>;

/// The content of `.indexes`, and the place of each index in it.
#[derive(Default)]
pub(crate) struct Indexes {
    pub(crate) bytes: Vec<u8>,
    pub(crate) places: Vec<(RemoteIndex, Range<u64>)>,
}

impl Indexes {
    pub(crate) fn encode(upload: &SegmentUpload, key: Option<&DataKey>) -> RemoteResult<Self> {
        let required = [
            (RemoteIndex::Offset, &upload.offset_index),
            (RemoteIndex::Time, &upload.time_index),
            (RemoteIndex::ProducerSnapshot, &upload.producer_snapshot),
            (RemoteIndex::LeaderEpoch, &upload.leader_epochs),
        ];
        let optional = upload.transaction_index.as_ref().map(|it| (RemoteIndex::Transaction, it));
        let mut indexes = Self::default();
        for (index, part) in required.into_iter().chain(optional) {
            let key = key.filter(|_| !part.is_empty());
            let (start, growth) = margins(key);
            let mut chunk = vec![0; part.len() + growth];
            let text = &mut chunk[start..start + part.len()];
            source::open(part)?.read_exact(text).map_err(source::error)?;
            key.map_or(Ok(()), |key| key.seal(&mut chunk))?;
            let position = indexes.bytes.len() as u64;
            indexes.bytes.extend_from_slice(&chunk);
            indexes.places.push((index, position..indexes.bytes.len() as u64));
        }
        Ok(indexes)
    }
}

/// A log as it is. It is read straight into the backend's buffer.
pub(crate) struct PlainLog<'a> {
    pub(crate) reader: &'a mut dyn Read,
    pub(crate) left: usize,
    pub(crate) gate: Gate<'a>,
    pub(crate) check: Option<&'a dyn UploadCheck>,
}

impl Content for PlainLog<'_> {
    fn size_max(&self) -> u64 {
        self.left as u64
    }

    fn fill(&mut self, buffer: &mut [u8]) -> RemoteResult<usize> {
        let length = buffer.len().min(self.left);
        for block in buffer[..length].chunks_mut(READ_BYTES_MAX) {
            (self.gate)(block.len())?;
            self.reader.read_exact(block).map_err(source::error)?;
            if self.check.is_some_and(|check| !check.accepts(block)) {
                let message = "the local segment has an invalid batch";
                return Err(RemoteError::new(RemoteErrorKind::Corrupt, message));
            }
        }
        self.left -= length;
        Ok(length)
    }
}

/// A log that is compressed, encrypted or both, one chunk at a time.
pub(crate) struct ChunkedLog<'a> {
    log: PlainLog<'a>,
    index: ChunkIndex,
    key: Option<&'a DataKey>,
    /// With the buffer of its input.
    compressor: Option<(Compressor<'static>, Vec<u8>)>,
    compressed_sizes: Vec<u32>,
    chunk: Vec<u8>,
    /// The part of `chunk` that the backend has not taken.
    unread: Range<usize>,
}

impl<'a> ChunkedLog<'a> {
    /// `index` is that of the log without compression.
    pub(crate) fn new(
        log: PlainLog<'a>,
        index: ChunkIndex,
        key: Option<&'a DataKey>,
        compresses: bool,
    ) -> RemoteResult<Self> {
        let length = index.chunk_size().min(index.size());
        let compressor = compresses.then(|| Compressor::new(ZSTD_LEVEL)).transpose();
        let compressor = compressor.map_err(unavailable)?.map(|it| (it, vec![0; length as usize]));
        let chunk = vec![0; ChunkIndex::stored_size_max(length) as usize];
        Ok(Self { log, index, key, compressor, compressed_sizes: Vec::new(), chunk, unread: 0..0 })
    }

    /// The index of what was produced.
    pub(crate) fn finish(self) -> RemoteResult<ChunkIndex> {
        if self.compressor.is_none() {
            return Ok(self.index);
        }
        let index = self.index.compressed(&self.compressed_sizes);
        index.ok_or_else(|| unavailable("the segment has too many chunks: raise chunk.size"))
    }

    fn encode_next(&mut self) -> RemoteResult<()> {
        let (start, growth) = margins(self.key);
        let text = &mut self.chunk[start..];
        let length = match &mut self.compressor {
            Some((compressor, input)) => {
                let length = self.log.fill(input)?;
                let length =
                    compressor.compress_to_buffer(&input[..length], text).map_err(unavailable)?;
                self.compressed_sizes.push((length + growth) as u32);
                length
            }
            None => {
                let length = self.log.left.min(self.index.chunk_size() as usize);
                self.log.fill(&mut text[..length])?
            }
        };
        self.unread = 0..length + growth;
        self.key.map_or(Ok(()), |key| key.seal(&mut self.chunk[..length + growth]))
    }
}

impl Content for ChunkedLog<'_> {
    fn size_max(&self) -> u64 {
        self.index.count() as u64 * self.chunk.len() as u64
    }

    fn fill(&mut self, buffer: &mut [u8]) -> RemoteResult<usize> {
        let mut filled = 0;
        while filled < buffer.len() && (self.log.left > 0 || !self.unread.is_empty()) {
            if self.unread.is_empty() {
                self.encode_next()?;
            }
            let length =
                Content::fill(&mut &self.chunk[self.unread.clone()], &mut buffer[filled..])?;
            self.unread.start += length;
            filled += length;
        }
        Ok(filled)
    }
}

/// Where the plaintext starts in a stored chunk, and by how much the chunk is longer.
fn margins(key: Option<&DataKey>) -> (usize, usize) {
    key.map_or((0, 0), |_| (NONCE_LEN, SEAL_BYTES as usize))
}
