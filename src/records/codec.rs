//! Streaming compression and decompression of a batch's records (`CompressionType`).
//!
//! Decompression memory grows with the actual data, up to 32 KB for gzip, a 4 MB block for lz4, 22
//! times the compressed block for snappy, and 2^[`crate::ZSTD_WINDOW_LOG_MAX`] bytes for zstd.

use std::fmt;
use std::io::{self, Read, Write};

use bytes::Buf;
use bytes::Bytes;
use bytes::buf::Reader;
use strum::{Display, EnumString, FromRepr, IntoStaticStr};

use crate::idle::{IdleCodecs, KEPT_BYTES_MAX};
use crate::output::{CHUNK_BYTES, Output};
use crate::{gzip, lz4, snappy, zstandard, zstd_encoder};

/// Selects zlib's default level.
pub const GZIP_LEVEL_DEFAULT: i32 = -1;
/// The highest zstd level.
pub const ZSTD_LEVEL_MAX: i32 = 22;
/// The zstd level that Kafka's producer uses.
pub const ZSTD_LEVEL_DEFAULT: i32 = 3;

/// A compression algorithm. The variants are in the order of their ids.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Display,
    EnumString,
    FromRepr,
    IntoStaticStr,
)]
#[strum(serialize_all = "lowercase")]
#[repr(u8)]
pub enum Codec {
    /// No compression.
    #[default]
    None,
    /// One or more gzip members.
    Gzip,
    /// snappy-java's framing of snappy blocks, or one bare block.
    Snappy,
    /// One lz4 frame of independent blocks.
    Lz4,
    /// Zstandard frames.
    Zstd,
}

impl Codec {
    /// Parses the codec id of a batch's attributes.
    #[inline]
    pub fn from_id(id: u8) -> Option<Self> {
        Self::from_repr(id)
    }

    /// The codec id in a batch's attributes.
    pub fn id(self) -> u8 {
        self as u8
    }

    /// Parses a `compression.type`: none, gzip, snappy, lz4 or zstd.
    pub fn from_name(name: &str) -> Option<Self> {
        name.parse().ok()
    }

    /// The name in `compression.type`.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

/// A codec with its level.
///
/// lz4 has no level, because only the fast compressor is implemented.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Compression {
    /// No compression.
    #[default]
    None,
    /// gzip.
    Gzip {
        /// 1 to 9. Any other level selects the default.
        level: i32,
    },
    /// snappy, in blocks of 32 KB.
    Snappy,
    /// lz4, in blocks of 64 KB.
    Lz4,
    /// Zstandard.
    Zstd {
        /// From −131,072 to [`ZSTD_LEVEL_MAX`]. Those above 19 have the effect of 19.
        level: i32,
    },
}

impl From<Codec> for Compression {
    /// With the default level.
    fn from(codec: Codec) -> Self {
        match codec {
            Codec::None => Compression::None,
            Codec::Gzip => Compression::Gzip { level: GZIP_LEVEL_DEFAULT },
            Codec::Snappy => Compression::Snappy,
            Codec::Lz4 => Compression::Lz4,
            Codec::Zstd => Compression::Zstd { level: ZSTD_LEVEL_DEFAULT },
        }
    }
}

impl Compression {
    /// The algorithm.
    pub fn codec(self) -> Codec {
        match self {
            Compression::None => Codec::None,
            Compression::Gzip { .. } => Codec::Gzip,
            Compression::Snappy => Codec::Snappy,
            Compression::Lz4 => Codec::Lz4,
            Compression::Zstd { .. } => Codec::Zstd,
        }
    }
}

/// Appends compressed bytes to an existing buffer.
pub(crate) enum Compressor {
    None(Vec<u8>),
    Gzip(Box<flate2::write::GzEncoder<Vec<u8>>>),
    Snappy(Box<snappy::Encoder>),
    Lz4(lz4::Encoder),
    Zstd(Box<zstd_encoder::Encoder>),
}

const INTO_MEMORY: &str = "compressing into a vector cannot fail";

impl Compressor {
    pub(crate) fn new(compression: Compression, out: Vec<u8>) -> Self {
        match compression {
            Compression::None => Compressor::None(out),
            Compression::Gzip { level } => {
                let level = match u32::try_from(level) {
                    // The library's level 1 gives batches a quarter larger than zlib's.
                    Ok(level @ 1..=9) => flate2::Compression::new(level.max(2)),
                    _ => flate2::Compression::default(),
                };
                Compressor::Gzip(Box::new(flate2::write::GzEncoder::new(out, level)))
            }
            Compression::Snappy => Compressor::Snappy(Box::new(snappy::Encoder::new(out))),
            Compression::Lz4 => Compressor::Lz4(lz4::Encoder::new(out)),
            Compression::Zstd { level } => {
                let encoder = zstd_encoder::Encoder::new(level, compression.byte_work(), out);
                Compressor::Zstd(Box::new(encoder))
            }
        }
    }

    pub(crate) fn write(&mut self, bytes: &[u8]) {
        match self {
            Compressor::None(out) => out.extend_from_slice(bytes),
            Compressor::Gzip(encoder) => encoder.write_all(bytes).expect(INTO_MEMORY),
            Compressor::Snappy(encoder) => encoder.write(bytes),
            Compressor::Lz4(encoder) => encoder.write(bytes),
            Compressor::Zstd(encoder) => encoder.write(bytes),
        }
    }

    /// The output size so far, without the bytes buffered in the codec.
    pub(crate) fn written(&self) -> usize {
        match self {
            Compressor::None(out) => out.len(),
            Compressor::Gzip(encoder) => encoder.get_ref().len(),
            Compressor::Snappy(encoder) => encoder.written(),
            Compressor::Lz4(encoder) => encoder.written(),
            Compressor::Zstd(encoder) => encoder.written(),
        }
    }

    /// The input that a later call compresses, if that can be long.
    pub(crate) fn pending_bytes(&self) -> usize {
        if let Compressor::Zstd(encoder) = self { encoder.pending_bytes() } else { 0 }
    }

    /// The work of creating large tables since the last call.
    pub(crate) fn take_setup_work(&mut self) -> usize {
        if let Compressor::Zstd(encoder) = self { encoder.take_setup_work() } else { 0 }
    }

    /// The memory of the encoder and of the output, each unless it is small.
    pub(crate) fn large_bytes(&self) -> usize {
        let encoder = if let Compressor::Zstd(it) = self { it.allocated_bytes() } else { 0 };
        let sizes = [encoder, self.written().next_power_of_two()];
        sizes.into_iter().filter(|bytes| *bytes > KEPT_BYTES_MAX).sum()
    }

    /// Takes the idle encoder, before the first byte is written.
    pub(crate) fn reuse(&mut self, idle: &mut IdleCodecs) {
        if let Compressor::Zstd(encoder) = self {
            encoder.context = idle.zstd_encoder.take();
        }
    }

    /// Returns the encoder to `idle`, after the last byte is written.
    pub(crate) fn recycle(&mut self, idle: &mut IdleCodecs) {
        if let Compressor::Zstd(encoder) = self {
            let out = encoder.finish();
            idle.zstd_encoder = encoder.context.take();
            *self = Compressor::None(out);
        }
    }

    pub(crate) fn finish(self) -> Vec<u8> {
        match self {
            Compressor::None(out) => out,
            Compressor::Gzip(encoder) => encoder.finish().expect(INTO_MEMORY),
            Compressor::Snappy(encoder) => encoder.finish(),
            Compressor::Lz4(encoder) => encoder.finish(),
            Compressor::Zstd(mut encoder) => encoder.finish(),
        }
    }
}

impl fmt::Debug for Compressor {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Compressor({} bytes)", self.written())
    }
}

/// Decompresses incrementally from memory, so every error means corrupt input.
pub(crate) enum Decompressor {
    None(Reader<Bytes>),
    Gzip(gzip::Decoder),
    Snappy(snappy::Decoder),
    Lz4(lz4::Decoder),
    Zstd(zstandard::Decoder),
}

impl Decompressor {
    #[inline]
    pub(crate) fn new(codec: Codec, input: Bytes, idle: &mut IdleCodecs) -> io::Result<Self> {
        Ok(match codec {
            Codec::None => Decompressor::None(input.reader()),
            Codec::Gzip => Decompressor::Gzip(gzip::Decoder::new(input, idle.gzip.take())),
            Codec::Snappy => Decompressor::Snappy(snappy::Decoder::new(input)),
            Codec::Lz4 => Decompressor::Lz4(lz4::Decoder::new(input)),
            // zstd-jni accepts empty input, while the other codecs require a header.
            Codec::Zstd if input.is_empty() => Decompressor::None(input.reader()),
            Codec::Zstd => Decompressor::Zstd(zstandard::Decoder::new(input, &mut idle.zstd)?),
        })
    }

    /// Decompresses until the stream ends or the result exceeds `bytes_max`.
    pub(crate) fn read_to_end(mut self, bytes_max: u64) -> io::Result<Vec<u8>> {
        let (mut plain, mut end) = (Vec::new(), 0);
        while end as u64 <= bytes_max {
            match self.read(&mut Output { buffer: &mut plain, start: end })? {
                0 => break,
                count => end += count,
            }
        }
        plain.truncate(end);
        Ok(plain)
    }

    /// Decompresses one block or chunk. Returns its size, which is 0 at the end of the stream.
    fn read(&mut self, output: &mut Output<'_>) -> io::Result<usize> {
        match self {
            Decompressor::None(reader) => {
                reader.read(output.space(reader.get_ref().len().min(CHUNK_BYTES)))
            }
            Decompressor::Gzip(decoder) => decoder.read(output.space(CHUNK_BYTES)),
            Decompressor::Snappy(decoder) => decoder.read(output),
            Decompressor::Lz4(decoder) => decoder.read(output),
            Decompressor::Zstd(decoder) => decoder.read(output),
        }
    }
}

/// The buffered part of a decompressed stream: one block or chunk, or more on request.
pub(crate) struct Window {
    stream: Decompressor,
    /// The bytes from `end` on are stale, and may be another batch's.
    buffer: Vec<u8>,
    start: usize,
    end: usize,
    ended: bool,
}

impl Window {
    pub(crate) fn new(codec: Codec, input: Bytes) -> io::Result<Self> {
        Self::reusing(codec, input, &mut IdleCodecs::default())
    }

    /// Takes the buffer and the decoder from `idle`, if it has them.
    #[inline]
    pub(crate) fn reusing(codec: Codec, input: Bytes, idle: &mut IdleCodecs) -> io::Result<Self> {
        let stream = Decompressor::new(codec, input, idle)?;
        let buffer = std::mem::take(&mut idle.buffer);
        Ok(Self { stream, buffer, start: 0, end: 0, ended: false })
    }

    /// Returns the buffer and the decoder to `idle`, unless they have grown too large.
    #[inline]
    pub(crate) fn recycle(self, idle: &mut IdleCodecs) {
        if self.buffer.len() <= KEPT_BYTES_MAX {
            idle.buffer = self.buffer;
            idle.buffer.shrink_to(KEPT_BYTES_MAX);
        }
        match self.stream {
            Decompressor::Gzip(decoder) => idle.gzip = Some(decoder.into_idle()),
            Decompressor::Zstd(decoder) => {
                idle.zstd = decoder.into_idle(KEPT_BYTES_MAX).or(idle.zstd.take());
            }
            Decompressor::None(_) | Decompressor::Snappy(_) | Decompressor::Lz4(_) => {}
        }
    }

    /// The next bytes, at most [`CHUNK_BYTES`] so that the caller can pause within a large block.
    /// Empty at the end of the stream.
    pub(crate) fn peek_chunk(&mut self) -> io::Result<&[u8]> {
        self.peek(1).map(|bytes| bytes.get(..CHUNK_BYTES).unwrap_or(bytes))
    }

    /// The next bytes of the stream, at least `wanted` of them unless it ends before.
    ///
    /// A hostile `wanted` takes no memory: the buffer grows only with the data.
    #[inline]
    #[expect(clippy::indexing_slicing, reason = "start <= end <= buffer.len()")]
    pub(crate) fn peek(&mut self, wanted: usize) -> io::Result<&[u8]> {
        if self.end - self.start < wanted && !self.ended {
            self.fill(wanted)?;
        }
        Ok(&self.buffer[self.start..self.end])
    }

    /// Consumes `count` bytes that [`Window::peek`] returned.
    #[inline]
    pub(crate) fn consume(&mut self, count: usize) {
        assert!(count <= self.end - self.start, "only buffered bytes are consumed");
        self.start += count;
    }

    /// Its memory after `plain_bytes` of the stream, or 0 if that is as small as an idle decoder's.
    /// A Zstandard window counts in full once the data has outgrown that size.
    pub(crate) fn large_bytes(&self, plain_bytes: u64) -> usize {
        let history = match &self.stream {
            Decompressor::Zstd(it) if plain_bytes > KEPT_BYTES_MAX as u64 => it.allocated_bytes(),
            _ => 0,
        };
        [history, self.buffer.len()].into_iter().filter(|bytes| *bytes > KEPT_BYTES_MAX).sum()
    }

    /// The buffer's size, without the codec's own memory.
    #[cfg(test)]
    pub(crate) fn buffered_bytes(&self) -> usize {
        self.buffer.len()
    }

    /// The last `count` bytes of the latest [`Window::consume`].
    #[expect(clippy::indexing_slicing, reason = "the caller has just consumed these bytes")]
    pub(crate) fn consumed(&self, count: usize) -> &[u8] {
        &self.buffer[self.start - count..self.start]
    }

    #[inline(never)]
    fn fill(&mut self, wanted: usize) -> io::Result<()> {
        self.buffer.copy_within(self.start..self.end, 0);
        self.end -= self.start;
        self.start = 0;
        while self.end < wanted {
            match self.stream.read(&mut Output { buffer: &mut self.buffer, start: self.end })? {
                0 => {
                    self.ended = true;
                    break;
                }
                read => self.end += read,
            }
        }
        Ok(())
    }
}

impl fmt::Debug for Window {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Window({} bytes, ended: {})", self.end - self.start, self.ended)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const ALL: [Compression; 7] = [
        Compression::None,
        Compression::Gzip { level: GZIP_LEVEL_DEFAULT },
        Compression::Gzip { level: 9 },
        Compression::Snappy,
        Compression::Lz4,
        Compression::Zstd { level: ZSTD_LEVEL_DEFAULT },
        Compression::Zstd { level: -5 },
    ];

    fn compress(compression: Compression, pieces: &[Vec<u8>]) -> Vec<u8> {
        let mut compressor = Compressor::new(compression, b"head".to_vec());
        pieces.iter().for_each(|piece| compressor.write(piece));
        compressor.finish()
    }

    fn decompress(codec: Codec, bytes: &[u8]) -> io::Result<Vec<u8>> {
        Decompressor::new(codec, Bytes::copy_from_slice(bytes), &mut IdleCodecs::default())?
            .read_to_end(u64::MAX)
    }

    #[test]
    fn large_and_small_writes_round_trip() {
        let noise = |length: u32| -> Vec<u8> {
            (0..length).map(|n| (n.wrapping_mul(2_654_435_761) >> 13) as u8).collect()
        };
        let pieces = [b"a".repeat(200_000), noise(100_000), vec![], noise(1), vec![7; 65_536]];
        for compression in ALL {
            let compressed = compress(compression, &pieces);
            assert_eq!(&compressed[..4], b"head");
            let plain = decompress(compression.codec(), &compressed[4..]).unwrap();
            assert_eq!(plain, pieces.concat(), "{compression:?}");
        }
    }

    #[test]
    fn a_truncated_stream_is_an_error() {
        let pieces = [b"some words, some words, some words".repeat(10)];
        for compression in &ALL[1..] {
            let compressed = compress(*compression, &pieces);
            for length in 5..compressed.len() {
                let plain = decompress(compression.codec(), &compressed[4..length]);
                if let Ok(plain) = plain {
                    // Snappy has no end mark, so truncation between blocks is undetectable.
                    assert_eq!(*compression, Compression::Snappy, "truncated at {length}");
                    assert!(plain.len() < pieces[0].len());
                }
            }
        }
    }

    proptest! {
        // Few cases, because creating a compressor is slow.
        #![proptest_config(ProptestConfig::with_cases(50))]

        #[test]
        fn arbitrary_writes_round_trip(pieces: Vec<Vec<u8>>) {
            for compression in ALL {
                let compressed = compress(compression, &pieces);
                prop_assert_eq!(
                    decompress(compression.codec(), &compressed[4..]).unwrap(),
                    pieces.concat()
                );
            }
        }

        #[test]
        fn corrupt_input_does_not_panic(bytes: Vec<u8>, flip in 0_usize..1000, to: u8) {
            for compression in &ALL[1..] {
                let _ = decompress(compression.codec(), &bytes);
                let mut compressed = compress(*compression, &[b"words and words".repeat(20)]);
                let at = 4 + flip % (compressed.len() - 4);
                compressed[at] = to;
                let _ = decompress(compression.codec(), &compressed[4..]);
            }
        }
    }
}
