//! The recorder's file: a ring of slots, each with one block and its own checksum.

use std::sync::Arc;

use base::CompactSort;

use crate::codec;
use crate::model::Entry;
use crate::recorder::{BLOCK_BYTES_MAX, BLOCKS_MAX, Block, Recorder};

/// In the directory of the metadata log. Kafka ignores unknown files there, but no directories.
pub const FILE_NAME: &str = ".flight-recorder";
/// The size of each read and write.
pub const SLOT_BYTES: usize = 8 << 10;
const MAGIC: &[u8] = b"CFR1";
const HEADER_BYTES: usize = 14;
const _: () = assert!(HEADER_BYTES + BLOCK_BYTES_MAX <= SLOT_BYTES);

/// Decides what is read from the file and written to it.
#[derive(Debug)]
pub struct FileRing {
    recorder: Recorder,
    /// The checksums cover it, so the slots of another node are invalid.
    identity: String,
    /// The sequence number in the file of this process's first block.
    first_sequence: i64,
    saved: Option<Block>,
}

impl FileRing {
    /// Restores the valid slots. `read` fills a slot from a position, and returns false if it
    /// cannot.
    pub fn load(
        recorder: Recorder,
        (cluster_id, node): (&str, i32),
        mut read: impl FnMut(u64, &mut [u8]) -> bool,
    ) -> Self {
        let identity = format!("{cluster_id}:{node}");
        let mut ring = Self { recorder, identity, first_sequence: 0, saved: None };
        let (mut slot, mut blocks) = (vec![0; SLOT_BYTES], Vec::new());
        for index in 0..BLOCKS_MAX {
            if read((index * SLOT_BYTES) as u64, &mut slot) {
                blocks.extend(ring.decode(&slot));
            }
        }
        blocks.compact_sort_by_key(|it| it.number);
        blocks.dedup_by_key(|it| it.number);
        ring.first_sequence = blocks.last().map_or(0, |it| it.number + 1);
        for block in blocks.into_iter().rev() {
            ring.recorder.restore(Block { number: block.number - ring.first_sequence, ..block });
        }
        ring
    }

    /// Writes the slots that have changed, each at its position.
    ///
    /// # Errors
    /// The first error of `write`. The next call continues with that slot.
    pub fn save<E>(&mut self, mut write: impl FnMut(u64, &[u8]) -> Result<(), E>) -> Result<(), E> {
        while let Some(block) = self.next_unsaved() {
            let sequence = (self.first_sequence + block.number) as u32;
            let position = sequence as usize % BLOCKS_MAX * SLOT_BYTES;
            write(position as u64, &self.encode(sequence, &block.bytes))?;
            self.saved = Some(block);
        }
        Ok(())
    }

    fn next_unsaved(&self) -> Option<Block> {
        let is_unsaved = |block: &&Block| match &self.saved {
            Some(it) => block.number >= it.number && !Arc::ptr_eq(&block.bytes, &it.bytes),
            None => block.number >= 0,
        };
        self.recorder.with_blocks(|it| it.iter().rev().take_while(is_unsaved).last().cloned())
    }

    fn encode(&self, sequence: u32, block: &[u8]) -> Vec<u8> {
        let length = (block.len() as u16).to_be_bytes();
        let mut body = [&sequence.to_be_bytes()[..], &length, block].concat();
        body.resize(SLOT_BYTES - MAGIC.len() - size_of::<u32>(), 0);
        [MAGIC, &self.checksum(&body), &body].concat()
    }

    fn decode(&self, slot: &[u8]) -> Option<Block> {
        let (checksum, body) = slot.strip_prefix(MAGIC)?.split_first_chunk()?;
        if *checksum != self.checksum(body) {
            return None;
        }
        let (sequence, rest) = body.split_first_chunk()?;
        let (length, rest) = rest.split_first_chunk()?;
        let bytes = rest.get(..usize::from(u16::from_be_bytes(*length)))?;
        let entries: Vec<Entry> = codec::decode(bytes)?;
        Some(Block::new(u32::from_be_bytes(*sequence).into(), &entries, bytes))
    }

    fn checksum(&self, body: &[u8]) -> [u8; 4] {
        crc_fast::crc32_iscsi(&[self.identity.as_bytes(), body].concat()).to_be_bytes()
    }
}
