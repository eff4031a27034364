//! Encodes one Zstandard frame in steps of bounded time and memory.
//!
//! libzstd compresses a block in one call, and clears its tables in another. With its own
//! parameters, either takes tens or hundreds of milliseconds at a high level.

use zstd::zstd_safe::zstd_sys::ZSTD_EndDirective;
use zstd::zstd_safe::{self, CCtx, CParameter, InBuffer, OutBuffer, ResetDirective, Strategy};

use crate::output::CHUNK_BYTES;

/// From this level on, matches are found in a tree.
const TREE_LEVEL_MIN: i32 = 13;
/// From this level on, libzstd's own searches can take microseconds per byte of repetitive data.
const BOUNDED_SEARCH_LEVEL_MIN: i32 = 15;
/// Higher levels add larger tables and longer searches, which gain nothing on a usual batch.
const LEVEL_MAX: i32 = 19;
/// Up to this size, libzstd has parameters that trade time for a ratio that hardly improves.
const SMALL_FRAME_BYTES_MAX: usize = 16 << 10;
/// The format's largest block.
const BLOCK_BYTES_MAX: usize = 128 << 10;
/// Each block has its own entropy tables, so smaller ones would cost more of the ratio.
const BLOCK_WORK_MAX: usize = 3_300_000;
/// The bytes of a new encoder for each unit of work. About half of them are touched at once.
const NEW_BYTES_PER_WORK: usize = 2;
const VALID: &str = "the parameters are valid, and the output has room";

pub(crate) struct Encoder {
    /// Created for the first block, unless an idle one is put here before.
    pub(crate) context: Option<CCtx<'static>>,
    level: i32,
    block_bytes: usize,
    /// The input that is not compressed yet.
    block: Vec<u8>,
    has_begun: bool,
    /// How much the context has grown for this frame.
    new_bytes: usize,
    out: Vec<u8>,
}

impl Encoder {
    /// `byte_work` is the work of compressing one byte at this level.
    pub(crate) fn new(level: i32, byte_work: usize, out: Vec<u8>) -> Self {
        let level = level.clamp(zstd_safe::min_c_level(), LEVEL_MAX);
        let block_bytes = BLOCK_BYTES_MAX.min(1 << (BLOCK_WORK_MAX / byte_work).ilog2());
        Self {
            context: None,
            level,
            block_bytes,
            block: Vec::new(),
            has_begun: false,
            new_bytes: 0,
            out,
        }
    }

    pub(crate) fn write(&mut self, bytes: &[u8]) {
        self.block.extend_from_slice(bytes);
        if self.block.len() <= self.block_bytes {
            return;
        }
        // Touching new tables takes as long as a block, so that waits for the next call.
        if self.has_begun { self.compress_full_blocks() } else { self.begin(None) }
    }

    /// The work of touching new memory since the last call.
    pub(crate) fn take_setup_work(&mut self) -> usize {
        std::mem::take(&mut self.new_bytes) / NEW_BYTES_PER_WORK
    }

    pub(crate) fn written(&self) -> usize {
        self.out.len()
    }

    pub(crate) fn pending_bytes(&self) -> usize {
        self.block.len()
    }

    /// At most 6.5 MB.
    pub(crate) fn allocated_bytes(&self) -> usize {
        self.context.as_ref().map_or(0, CCtx::sizeof)
    }

    /// Ends the frame and takes the output.
    pub(crate) fn finish(&mut self) -> Vec<u8> {
        if !self.has_begun {
            self.begin(Some(self.block.len()));
        }
        self.compress_full_blocks();
        let last = std::mem::take(&mut self.block);
        self.compress(&last, ZSTD_EndDirective::ZSTD_e_end);
        std::mem::take(&mut self.out)
    }

    fn begin(&mut self, frame_bytes: Option<usize>) {
        let before = self.allocated_bytes();
        configure(self.context.get_or_insert_with(CCtx::create), self.level, frame_bytes);
        self.has_begun = true;
        if frame_bytes.is_none() {
            self.compress(&[], ZSTD_EndDirective::ZSTD_e_continue);
            self.new_bytes = self.allocated_bytes().saturating_sub(before);
        }
    }

    /// Leaves the last block, which may end the frame.
    fn compress_full_blocks(&mut self) {
        let mut input = std::mem::take(&mut self.block);
        let count = input.len().saturating_sub(1) / self.block_bytes;
        for block in input.chunks(self.block_bytes).take(count) {
            self.compress(block, ZSTD_EndDirective::ZSTD_e_flush);
        }
        input.drain(..count * self.block_bytes);
        self.block = input;
    }

    fn compress(&mut self, bytes: &[u8], directive: ZSTD_EndDirective) {
        let context = self.context.as_mut().expect("the frame has begun");
        let mut input = InBuffer::around(bytes);
        loop {
            self.out.reserve(zstd_safe::compress_bound(bytes.len()));
            let end = self.out.len();
            let output = &mut OutBuffer::around_pos(&mut self.out, end);
            if context.compress_stream2(output, &mut input, directive).expect(VALID) == 0 {
                break;
            }
        }
    }
}

/// The size is known if the frame has one block. libzstd then fits its window and tables to that.
fn configure(context: &mut CCtx<'_>, level: i32, frame_bytes: Option<usize>) {
    context.reset(ResetDirective::SessionAndParameters).expect(VALID);
    let mut set = |parameter| _ = context.set_parameter(parameter).expect(VALID);
    set(CParameter::CompressionLevel(level));
    if level >= BOUNDED_SEARCH_LEVEL_MIN {
        set(CParameter::SearchLog(4));
        set(CParameter::TargetLength(128));
    }
    if level > BOUNDED_SEARCH_LEVEL_MIN {
        // The strongest strategy differs from this one in compressing the first block twice.
        set(CParameter::Strategy(Strategy::ZSTD_btultra));
    }
    if level == zstd::DEFAULT_COMPRESSION_LEVEL
        && frame_bytes.is_some_and(|bytes| bytes <= SMALL_FRAME_BYTES_MAX)
    {
        // The shortest match of larger frames and of Kafka, and tables that the frame can fill.
        set(CParameter::MinMatch(5));
        set(CParameter::HashLog(14));
        set(CParameter::ChainLog(13));
    }
    match frame_bytes {
        // Declaring a larger size would keep `zstandard::Decoder` from reusing its context.
        Some(bytes) => set(CParameter::ContentSizeFlag(bytes <= CHUNK_BYTES)),
        // The window and the 2.5 MB of tables of level 6. A tree needs fewer hash buckets.
        None if level > 6 => {
            set(CParameter::WindowLog(21));
            set(CParameter::HashLog(if level < TREE_LEVEL_MIN { 19 } else { 17 }));
            set(CParameter::ChainLog(19));
        }
        None => {}
    }
}
