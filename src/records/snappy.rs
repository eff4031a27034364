//! Snappy in the framing of snappy-java, which Kafka uses (`SnappyOutputStream`,
//! `SnappyInputStream`): a header, then blocks with their compressed length in front. A stream
//! without the header is one bare block.

use std::io;

use bytes::{Buf, Bytes};

use crate::block_writer::{BlockFormat, BlockWriter};
use crate::output::Output;

const STREAM_MAGIC: [u8; 8] = [0x82, b'S', b'N', b'A', b'P', b'P', b'Y', 0];
const STREAM_HEADER_BYTES: usize = 16;
/// The version that is written, and the oldest reader that can read it.
const VERSION: u32 = 1;
const BLOCK_BYTES: usize = 32 * 1024;
/// Three compressed bytes expand to at most 64.
const EXPANSION_MAX: usize = 22;

/// Compresses in blocks.
pub(crate) type Encoder = BlockWriter<SnappyFormat>;

pub(crate) struct SnappyFormat {
    scratch: Vec<u8>,
    encoder: snap::raw::Encoder,
}

impl BlockFormat for SnappyFormat {
    const BLOCK_BYTES: usize = BLOCK_BYTES;
    const TRAILER: &'static [u8] = &[];

    fn start(out: &mut Vec<u8>) -> Self {
        out.extend_from_slice(&STREAM_MAGIC);
        out.extend_from_slice(&VERSION.to_be_bytes());
        out.extend_from_slice(&VERSION.to_be_bytes());
        Self { scratch: Vec::new(), encoder: snap::raw::Encoder::new() }
    }

    #[expect(clippy::indexing_slicing, reason = "the compressor returns what it wrote")]
    fn write_block(&mut self, block: &[u8], out: &mut Vec<u8>) {
        self.scratch.resize(snap::raw::max_compress_len(block.len()), 0);
        let compressed = self
            .encoder
            .compress(block, &mut self.scratch)
            .expect("the output has the largest size that a block can compress to");
        out.extend_from_slice(&(compressed as u32).to_be_bytes());
        out.extend_from_slice(&self.scratch[..compressed]);
    }
}

/// Decompresses block by block.
pub(crate) struct Decoder {
    input: Bytes,
    framing: Framing,
}

enum Framing {
    Unknown,
    Framed,
    Bare,
}

impl Decoder {
    pub(crate) fn new(input: Bytes) -> Self {
        Self { input, framing: Framing::Unknown }
    }

    /// Decompresses the next non-empty block. Returns its size, or 0 at the end of the stream.
    pub(crate) fn read(&mut self, output: &mut Output<'_>) -> io::Result<usize> {
        loop {
            match self.read_block(output)? {
                Some(0) => {}
                count => return Ok(count.unwrap_or(0)),
            }
        }
    }

    /// Returns the decompressed size, 0 for a stream header, and `None` at the end.
    fn read_block(&mut self, output: &mut Output<'_>) -> io::Result<Option<usize>> {
        match self.framing {
            Framing::Bare => return Ok(None),
            Framing::Framed if self.input.is_empty() => return Ok(None),
            Framing::Unknown if self.input.is_empty() => {
                return Err(corrupt("cannot decompress an empty snappy stream"));
            }
            Framing::Unknown | Framing::Framed => {}
        }
        // A producer may concatenate several streams.
        if self.skip_stream_header()? {
            self.framing = Framing::Framed;
            return Ok(Some(0));
        }
        let length = if let Framing::Framed = self.framing {
            self.input.try_get_u32().map_err(|_| truncated())? as usize
        } else {
            self.framing = Framing::Bare;
            self.input.len()
        };
        let count = decompress(self.input.get(..length).ok_or_else(truncated)?, output)?;
        self.input.advance(length);
        Ok(Some(count))
    }

    fn skip_stream_header(&mut self) -> io::Result<bool> {
        if self.input.len() < STREAM_HEADER_BYTES || !self.input.starts_with(&STREAM_MAGIC) {
            return Ok(false);
        }
        self.input.advance(STREAM_MAGIC.len());
        let (_version, oldest_reader) = (self.input.get_u32(), self.input.get_i32());
        if oldest_reader < VERSION as i32 {
            return Err(corrupt("snappy stream of an incompatible version"));
        }
        Ok(true)
    }
}

fn decompress(block: &[u8], output: &mut Output<'_>) -> io::Result<usize> {
    let length = snap::raw::decompress_len(block).map_err(io::Error::other)?;
    if length > block.len().saturating_mul(EXPANSION_MAX) {
        return Err(corrupt("snappy block claims more than it can hold"));
    }
    snap::raw::Decoder::new().decompress(block, output.space(length)).map_err(io::Error::other)
}

fn truncated() -> io::Error {
    io::Error::new(io::ErrorKind::UnexpectedEof, "truncated snappy stream")
}

fn corrupt(what: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(bytes: &[u8]) -> io::Result<Vec<u8>> {
        let mut decoder = Decoder::new(Bytes::copy_from_slice(bytes));
        let mut out = Vec::new();
        while decoder.read(&mut Output { start: out.len(), buffer: &mut out })? > 0 {}
        Ok(out)
    }

    #[test]
    fn raw_blocks_and_concatenated_streams_are_decoded() {
        let bare = snap::raw::Encoder::new().compress_vec(b"bare bare bare bare").unwrap();
        assert_eq!(read(&bare).unwrap(), b"bare bare bare bare");
        let mut framed = Encoder::new(Vec::new());
        framed.write(b"first");
        let mut twice = framed.finish();
        twice.extend_from_slice(&twice.clone());
        assert_eq!(read(&twice).unwrap(), b"firstfirst");
    }

    #[test]
    fn an_impossible_length_is_rejected_before_allocation() {
        // 2^32 − 1 bytes, in five bytes.
        let error = read(&[0xff, 0xff, 0xff, 0xff, 0x0f, 0]).unwrap_err();
        assert!(error.to_string().contains("claims more"), "{error}");
    }
}
