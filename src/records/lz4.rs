//! The lz4 frame as Kafka writes and reads it (`Lz4BlockOutputStream`, `Lz4BlockInputStream`):
//! independent blocks only, one frame, no dictionary; a content size is skipped and a content
//! checksum not verified.

use std::io;

use bytes::{Buf, Bytes};
use lz4_flex::block::{compress_into, decompress_into, get_maximum_output_size};
use twox_hash::XxHash32;

use crate::block_writer::{BlockFormat, BlockWriter};
use crate::output::Output;

const FRAME_MAGIC: u32 = 0x184D_2204;
/// The magic, version 1 with independent blocks, a 64 KB block size, and the header checksum.
const FRAME_HEADER: [u8; 7] = [0x04, 0x22, 0x4d, 0x18, 0x60, 0x40, 0x82];
const BLOCK_BYTES: usize = 64 * 1024;
/// Set in the length of an uncompressed block.
const UNCOMPRESSED_BIT: u32 = 0x8000_0000;
const END_MARK: u32 = 0;
/// The highest possible compression ratio.
const EXPANSION_MAX: usize = 255;

/// Compresses in blocks.
pub(crate) type Encoder = BlockWriter<Lz4Format>;

pub(crate) struct Lz4Format {
    scratch: Vec<u8>,
}

impl BlockFormat for Lz4Format {
    const BLOCK_BYTES: usize = BLOCK_BYTES;
    const TRAILER: &'static [u8] = &END_MARK.to_le_bytes();

    fn start(out: &mut Vec<u8>) -> Self {
        out.extend_from_slice(&FRAME_HEADER);
        Self { scratch: Vec::new() }
    }

    #[expect(clippy::indexing_slicing, reason = "the compressor returns what it wrote")]
    fn write_block(&mut self, block: &[u8], out: &mut Vec<u8>) {
        self.scratch.resize(get_maximum_output_size(block.len()), 0);
        let compressed = compress_into(block, &mut self.scratch)
            .expect("the output has the largest size that a block can compress to");
        let (bytes, flag) = if compressed < block.len() {
            (&self.scratch[..compressed], 0)
        } else {
            (block, UNCOMPRESSED_BIT)
        };
        out.extend_from_slice(&(bytes.len() as u32 | flag).to_le_bytes());
        out.extend_from_slice(bytes);
    }
}

/// Decompresses block by block.
pub(crate) struct Decoder {
    input: Bytes,
    frame: Option<Frame>,
    ended: bool,
    /// Whether the header checksum is verified.
    is_strict: bool,
}

#[derive(Clone, Copy)]
struct Frame {
    block_bytes_max: usize,
    block_checksums: bool,
}

impl Decoder {
    pub(crate) fn new(input: Bytes) -> Self {
        Self { input, frame: None, ended: false, is_strict: true }
    }

    /// For v0 messages, whose header checksum covers the wrong bytes.
    pub(crate) fn without_header_checksum(input: Bytes) -> Self {
        Self { is_strict: false, ..Self::new(input) }
    }

    /// Decompresses the next non-empty block. Returns its size, or 0 at the end of the frame.
    pub(crate) fn read(&mut self, output: &mut Output<'_>) -> io::Result<usize> {
        let frame = match self.frame {
            Some(frame) => frame,
            None => self.read_frame_header()?,
        };
        self.frame = Some(frame);
        let mut count = 0;
        while count == 0 && !self.ended {
            count = self.read_block(frame, output)?;
        }
        Ok(count)
    }

    #[expect(clippy::indexing_slicing, reason = "`rest` is a suffix of `descriptor`")]
    fn read_frame_header(&mut self) -> io::Result<Frame> {
        let mut rest = &self.input[..];
        if rest.try_get_u32_le().map_err(|_| truncated())? != FRAME_MAGIC {
            return Err(corrupt("not an lz4 frame"));
        }
        let descriptor = rest;
        let flags = rest.try_get_u8().map_err(|_| truncated())?;
        let sizes = rest.try_get_u8().map_err(|_| truncated())?;
        let (version, independent) = (flags >> 6, flags & 0x20 != 0);
        let (block_checksums, content_size) = (flags & 0x10 != 0, flags & 0x08 != 0);
        if flags & 0x03 != 0 || version != 1 || !independent {
            return Err(corrupt("lz4 frame with unsupported flags"));
        }
        let block_size = sizes >> 4;
        if sizes & 0x8f != 0 || !(4..=7).contains(&block_size) {
            return Err(corrupt("lz4 frame with an invalid block size"));
        }
        if content_size {
            rest.try_get_u64_le().map_err(|_| truncated())?;
        }
        let described = descriptor.len() - rest.len();
        let checksum = rest.try_get_u8().map_err(|_| truncated())?;
        if self.is_strict && checksum != (xxhash(&descriptor[..described]) >> 8) as u8 {
            return Err(corrupt("lz4 frame with a corrupt descriptor"));
        }
        self.input.advance(self.input.len() - rest.len());
        Ok(Frame { block_bytes_max: 1 << (2 * block_size + 8), block_checksums })
    }

    fn read_block(&mut self, frame: Frame, output: &mut Output<'_>) -> io::Result<usize> {
        let length = self.input.try_get_u32_le().map_err(|_| truncated())?;
        if length == END_MARK {
            self.ended = true;
            return Ok(0);
        }
        let bytes = (length & !UNCOMPRESSED_BIT) as usize;
        if bytes > frame.block_bytes_max {
            return Err(corrupt("lz4 block is larger than its frame allows"));
        }
        let (block, mut rest) = self.input.split_at_checked(bytes).ok_or_else(truncated)?;
        if frame.block_checksums && rest.try_get_u32_le().map_err(|_| truncated())? != xxhash(block)
        {
            return Err(corrupt("lz4 block with a wrong checksum"));
        }
        let count = if length & UNCOMPRESSED_BIT != 0 {
            output.space(bytes).copy_from_slice(block);
            bytes
        } else {
            decompress(block, output.space(frame.block_bytes_max.min(bytes * EXPANSION_MAX)))?
        };
        self.input.advance(self.input.len() - rest.len());
        Ok(count)
    }
}

// In a function of its own, the decoding loop has all registers to itself.
#[inline(never)]
fn decompress(block: &[u8], output: &mut [u8]) -> io::Result<usize> {
    decompress_into(block, output).map_err(io::Error::other)
}

fn xxhash(bytes: &[u8]) -> u32 {
    XxHash32::oneshot(0, bytes)
}

fn truncated() -> io::Error {
    io::Error::new(io::ErrorKind::UnexpectedEof, "truncated lz4 stream")
}

fn corrupt(message: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_frame_header_is_valid_and_corruption_is_detected() {
        let frame = Decoder::new(Bytes::from_static(&FRAME_HEADER)).read_frame_header().unwrap();
        assert_eq!((frame.block_bytes_max, frame.block_checksums), (BLOCK_BYTES, false));
        for index in 0..FRAME_HEADER.len() {
            let mut header = FRAME_HEADER;
            header[index] ^= 0x10;
            let decoder = Decoder::new(Bytes::copy_from_slice(&header)).read_frame_header();
            assert!(decoder.is_err(), "byte {index}");
        }
    }
}
