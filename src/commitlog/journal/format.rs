//! The names of journals and markers, and the blocks of a journal.

use std::path::{Path, PathBuf};

use base::{Offset, ShardId};
use bytes::{Buf, BufMut, Bytes};

use crate::names;

/// Blocks are padded to whole pages. A write then needs no read, and cannot tear an earlier block.
pub(super) const PAGE_BYTES: usize = 4096;
pub(super) const BLOCK_BYTES_MAX: usize = 1 << 20;

const MAGIC: u32 = u32::from_be_bytes(*b"CLJ2");
const BLOCK_HEADER_BYTES: usize = 12;
const ENTRY_HEADER_BYTES: usize = 16;
const JOURNAL_PREFIX: &str = ".journal.";
const MARKER_PREFIX: &str = ".journaled-";

/// Identifies a segment, from the creation of its marker until the removal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct MarkerId(pub u64);

/// Whole batches of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JournalEntry<'a> {
    /// The marker of the segment.
    pub marker: MarkerId,
    /// The position of the first batch in the `.log` file.
    pub position: u32,
    /// The batches.
    pub bytes: &'a [u8],
}

/// Whether a file of a log directory is a journal.
pub fn is_journal_name(name: &str) -> bool {
    name.strip_prefix(JOURNAL_PREFIX).is_some_and(|shard| shard.parse::<u16>().is_ok())
}

/// The base offset of a marker's segment, and its id.
pub fn parse_marker_name(name: &str) -> Option<(Offset, MarkerId)> {
    let (base, extension) = names::parse_segment_file(name)?;
    let digits = extension.strip_prefix(MARKER_PREFIX)?.strip_suffix(names::DELETED)?;
    Some((base, MarkerId(u64::from_str_radix(digits, 16).ok()?)))
}

/// The entries of the intact blocks that start within the first `limit` bytes. `content` is a
/// journal, or a part of one that starts at a page.
pub fn journal_entries(content: &[u8], limit: usize) -> impl Iterator<Item = JournalEntry<'_>> {
    let (mut start, mut body): (usize, &[u8]) = (0, &[]);
    std::iter::from_fn(move || {
        loop {
            if let Some(entry) = next_entry(&mut body) {
                return Some(entry);
            }
            body = block_body(content.get(start..).filter(|_| start < limit)?).unwrap_or_default();
            start += (BLOCK_HEADER_BYTES + body.len()).next_multiple_of(PAGE_BYTES);
        }
    })
}

pub(super) fn journal_path(log_directory: &Path, shard: ShardId) -> PathBuf {
    log_directory.join(format!("{JOURNAL_PREFIX}{}", shard.0))
}

/// The suffix makes every broker remove the file when it opens the log.
pub(super) fn marker_path(directory: &Path, segment: Offset, id: MarkerId) -> PathBuf {
    let extension = format!("{MARKER_PREFIX}{:016x}{}", id.0, names::DELETED);
    names::segment_file(directory, segment, &extension)
}

/// The entries of one write.
#[derive(Debug, Default)]
pub(super) struct Block(Vec<u8>);

impl Block {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds the entry, unless the block would then exceed `bytes_max`.
    pub(super) fn push(&mut self, entry: JournalEntry<'_>, bytes_max: usize) -> bool {
        let start = self.0.len().max(BLOCK_HEADER_BYTES);
        let end = start + ENTRY_HEADER_BYTES + entry.bytes.len();
        if end > bytes_max.min(BLOCK_BYTES_MAX) {
            return false;
        }
        self.0.reserve(end.next_multiple_of(PAGE_BYTES) - self.0.len());
        self.0.resize(start, 0);
        self.0.put_u64(entry.marker.0);
        self.0.put_u32(entry.position);
        self.0.put_u32(entry.bytes.len() as u32);
        self.0.put_slice(entry.bytes);
        true
    }

    pub(super) fn finish(mut self) -> Bytes {
        let (mut header, body) = self.0.split_at_mut(BLOCK_HEADER_BYTES);
        header.put_u32(MAGIC);
        header.put_u32(body.len() as u32);
        header.put_u32(records::crc_of(body));
        self.0.resize(self.0.len().next_multiple_of(PAGE_BYTES), 0);
        self.0.into()
    }
}

/// `None` for a torn block, and for the rest of one whose start was overwritten.
fn block_body(mut bytes: &[u8]) -> Option<&[u8]> {
    bytes.try_get_u32().ok().filter(|magic| *magic == MAGIC)?;
    let (length, crc) = (bytes.try_get_u32().ok()? as usize, bytes.try_get_u32().ok()?);
    let body = bytes.get(..length).filter(|_| length <= BLOCK_BYTES_MAX - BLOCK_HEADER_BYTES)?;
    (records::crc_of(body) == crc).then_some(body)
}

fn next_entry<'a>(body: &mut &'a [u8]) -> Option<JournalEntry<'a>> {
    let (marker, position) = (MarkerId(body.try_get_u64().ok()?), body.try_get_u32().ok()?);
    let length = body.try_get_u32().ok()?;
    Some(JournalEntry { marker, position, bytes: body.split_off(..length as usize)? })
}

#[cfg(test)]
mod tests {
    use base::Random;

    use super::*;

    fn block(entries: &[JournalEntry<'_>]) -> Bytes {
        let mut block = Block::default();
        entries.iter().for_each(|entry| assert!(block.push(*entry, usize::MAX)));
        block.finish()
    }

    #[test]
    fn a_damaged_block_is_skipped_whole_and_hides_no_other() {
        let (mut random, mut payload) = (Random::new(1), vec![0; 3 * PAGE_BYTES]);
        random.fill(&mut payload);
        for _ in 0..300 {
            let blocks = [(); 3].map(|()| {
                [(); 2].map(|()| JournalEntry {
                    marker: MarkerId(random.next_u64()),
                    position: random.below(1 << 31) as u32,
                    bytes: &payload[random.below(payload.len() as u64) as usize..],
                })
            });
            let parts = blocks.map(|entries| block(&entries));
            let mut content = parts.concat();
            assert!(journal_entries(&content, usize::MAX).eq(blocks.concat()));
            assert!(journal_entries(&content, parts[0].len() + 1).eq(blocks[..2].concat()));
            let within = if random.chance(50) { 28 } else { 28 + blocks[1][0].bytes.len() };
            content[parts[0].len() + random.below(within as u64) as usize] ^= 1 << random.below(8);
            assert!(journal_entries(&content, usize::MAX).eq([blocks[0], blocks[2]].concat()));
            content.truncate(content.len() - PAGE_BYTES);
            assert!(journal_entries(&content, usize::MAX).eq(blocks[0]));
        }
    }

    #[test]
    fn the_largest_block_is_readable() {
        let bytes = vec![1; BLOCK_BYTES_MAX - BLOCK_HEADER_BYTES - ENTRY_HEADER_BYTES + 1];
        let entry = |bytes| JournalEntry { marker: MarkerId(1), position: 0, bytes };
        assert!(!Block::default().push(entry(&bytes), usize::MAX));
        assert!(journal_entries(&block(&[entry(&bytes[1..])]), 1).eq([entry(&bytes[1..])]));
    }

    #[test]
    fn only_their_own_names_are_journals_and_markers() {
        let marker = "00000000000000000007.journaled-00000000000000ff.deleted";
        assert_eq!(marker_path(Path::new(""), Offset(7), MarkerId(255)), Path::new(marker));
        assert_eq!(parse_marker_name(marker), Some((Offset(7), MarkerId(255))));
        assert_eq!(parse_marker_name(names::FUTURE_MARKER), None);
        let names = [".journal.62", ".journal.62.copy", ".journal"];
        assert_eq!(names.map(is_journal_name), [true, false, false]);
    }
}
