//! Encodes one Zstandard frame in steps of bounded time and memory.
//!
//! libzstd compresses a block in one call, and clears its tables in another. With its own
//! parameters, either takes tens or hundreds of milliseconds at a high level.

use zstd::zstd_safe::zstd_sys::ZSTD_EndDirective;
use zstd::zstd_safe::{self, CCtx, CParameter, InBuffer, OutBuffer, ResetDirective};

use crate::output::CHUNK_BYTES;

/// Higher levels add larger tables and longer searches. Those gain nothing on a batch of usual
/// size, but take microseconds per byte on repetitive data.
const LEVEL_MAX: i32 = 19;
/// The format's largest block.
const BLOCK_BYTES_MAX: usize = 128 << 10;
/// Each block has its own entropy tables, so smaller ones would cost more of the ratio.
const BLOCK_WORK_MAX: usize = 3_300_000;
const VALID: &str = "the parameters are valid, and the output has room";

pub(crate) struct Encoder {
    /// Created for the first block, unless an idle one is put here before.
    pub(crate) context: Option<CCtx<'static>>,
    level: i32,
    block_bytes: usize,
    /// The input that is not compressed yet.
    block: Vec<u8>,
    has_begun: bool,
    out: Vec<u8>,
}

impl Encoder {
    /// `byte_work` is the work of compressing one byte at this level.
    pub(crate) fn new(level: i32, byte_work: usize, out: Vec<u8>) -> Self {
        let level = level.clamp(zstd_safe::min_c_level(), LEVEL_MAX);
        let block_bytes = BLOCK_BYTES_MAX.min(1 << (BLOCK_WORK_MAX / byte_work).ilog2());
        Self { context: None, level, block_bytes, block: Vec::new(), has_begun: false, out }
    }

    pub(crate) fn write(&mut self, mut bytes: &[u8]) {
        while self.block.len() + bytes.len() > self.block_bytes {
            let (head, rest) = bytes.split_at(self.block_bytes - self.block.len());
            self.block.extend_from_slice(head);
            self.compress_block(ZSTD_EndDirective::ZSTD_e_flush);
            bytes = rest;
        }
        self.block.extend_from_slice(bytes);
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
        self.compress_block(ZSTD_EndDirective::ZSTD_e_end);
        std::mem::take(&mut self.out)
    }

    fn compress_block(&mut self, directive: ZSTD_EndDirective) {
        let context = self.context.get_or_insert_with(CCtx::create);
        if !std::mem::replace(&mut self.has_begun, true) {
            let is_last = directive == ZSTD_EndDirective::ZSTD_e_end;
            begin(context, self.level, is_last.then_some(self.block.len()));
        }
        let mut input = InBuffer::around(&self.block);
        loop {
            self.out.reserve(zstd_safe::compress_bound(self.block.len()));
            let end = self.out.len();
            let output = &mut OutBuffer::around_pos(&mut self.out, end);
            if context.compress_stream2(output, &mut input, directive).expect(VALID) == 0 {
                break;
            }
        }
        self.block.clear();
    }
}

/// The size is known if the frame has one block. libzstd then fits its window and tables to that.
fn begin(context: &mut CCtx<'_>, level: i32, frame_bytes: Option<usize>) {
    context.reset(ResetDirective::SessionAndParameters).expect(VALID);
    let mut set = |parameter| _ = context.set_parameter(parameter).expect(VALID);
    set(CParameter::CompressionLevel(level));
    match frame_bytes {
        // Declaring a larger size would keep `zstandard::Decoder` from reusing its context.
        Some(bytes) => set(CParameter::ContentSizeFlag(bytes <= CHUNK_BYTES)),
        // The window and the 2.5 MB of tables of level 6. From level 13 on, most are a tree.
        None if level > 6 => {
            set(CParameter::WindowLog(21));
            set(CParameter::HashLog(if level < 13 { 19 } else { 17 }));
            set(CParameter::ChainLog(19));
        }
        None => {}
    }
}
