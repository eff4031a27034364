//! The names of journals and markers, and the pages of a journal.

use std::path::{Path, PathBuf};

use base::Offset;
use bytes::{Buf, BufMut, Bytes};

use crate::names;

/// A journal is written in whole pages, so a write needs no read and cannot tear an earlier one.
/// Each page has a header, so the content of a record is never taken for one.
pub(super) const PAGE_BYTES: usize = 4096;

const MAGIC: u32 = u32::from_be_bytes(*b"CLJ2");
const PAGE_HEADER_BYTES: usize = 12;
const ENTRY_HEADER_BYTES: usize = 16;
const JOURNAL_PREFIX: &str = ".journal.";
const MARKER_PREFIX: &str = ".journaled-";

/// Identifies a segment, from the creation of its marker until the removal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct MarkerId(pub u64);

/// A range of a segment. One that does not fit in its page is stored as several entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JournalEntry<'a> {
    /// The marker of the segment.
    pub marker: MarkerId,
    /// The position of the range in the `.log` file.
    pub position: u32,
    /// Its content.
    pub bytes: &'a [u8],
}

/// Whether a file of a log directory is a journal. Release 0.3.0 has one for each shard.
pub fn is_journal_name(name: &str) -> bool {
    name.strip_prefix(JOURNAL_PREFIX).is_some_and(|number| number.parse::<u16>().is_ok())
}

/// The base offset of a marker's segment, and its id.
pub fn parse_marker_name(name: &str) -> Option<(Offset, MarkerId)> {
    let (base, extension) = names::parse_segment_file(name)?;
    let digits = extension.strip_prefix(MARKER_PREFIX)?.strip_suffix(names::DELETED)?;
    Some((base, MarkerId(u64::from_str_radix(digits, 16).ok()?)))
}

/// The entries of the intact pages of a journal, or of a part of one that starts at a page.
pub fn journal_entries(content: &[u8]) -> impl Iterator<Item = JournalEntry<'_>> {
    let bodies = content.chunks(PAGE_BYTES).filter_map(page_body);
    bodies.flat_map(|mut body| std::iter::from_fn(move || next_entry(&mut body)))
}

pub(super) fn journal_path(log_directory: &Path) -> PathBuf {
    log_directory.join(format!("{JOURNAL_PREFIX}0"))
}

/// The suffix makes every broker remove the file when it opens the log.
pub(super) fn marker_path(directory: &Path, segment: Offset, id: MarkerId) -> PathBuf {
    let extension = format!("{MARKER_PREFIX}{:016x}{}", id.0, names::DELETED);
    names::segment_file(directory, segment, &extension)
}

/// The pages of one write.
#[derive(Debug, Default)]
pub(super) struct Block {
    /// The finished pages of merged blocks, and their size.
    merged: Vec<Bytes>,
    merged_bytes: usize,
    bytes: Vec<u8>,
    /// Where the unfinished page starts.
    page_start: usize,
}

impl Block {
    pub(super) fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// The size of its pages.
    pub(super) fn len(&self) -> usize {
        self.merged_bytes + self.bytes.len().next_multiple_of(PAGE_BYTES)
    }

    /// Adds the entries of a block that has merged no other. Only its last page is copied, so that
    /// the two blocks are padded once. Entries that are split again can take one more page.
    pub(super) fn merge(&mut self, other: Self) {
        let mut pages = Bytes::from(other.bytes);
        let last = pages.split_off(other.page_start);
        self.keep(pages);
        let mut body = last.get(PAGE_HEADER_BYTES..).unwrap_or_default();
        while let Some(entry) = next_entry(&mut body) {
            self.push(entry, usize::MAX);
        }
        // A growing buffer would be copied again and again.
        if self.page_start > 0 {
            let unfinished = self.bytes.split_off(std::mem::take(&mut self.page_start));
            let pages = std::mem::replace(&mut self.bytes, unfinished);
            self.keep(pages.into());
        }
    }

    fn keep(&mut self, pages: Bytes) {
        self.merged_bytes += pages.len();
        self.merged.extend((!pages.is_empty()).then_some(pages));
    }

    /// Adds the entry, unless the block would then exceed `bytes_max`.
    pub(super) fn push(&mut self, mut entry: JournalEntry<'_>, bytes_max: usize) -> bool {
        let overflow = entry.bytes.len().saturating_sub(self.page_room());
        let pages = 1 + overflow.div_ceil(PAGE_BYTES - PAGE_HEADER_BYTES - ENTRY_HEADER_BYTES);
        let end = self.page_start + pages * PAGE_BYTES;
        if self.merged_bytes + end > bytes_max {
            return false;
        }
        self.bytes.reserve(end - self.bytes.len());
        while !entry.bytes.is_empty() {
            if self.page_room() == 0 {
                self.finish_page();
            }
            let (part, rest) = entry.bytes.split_at(self.page_room().min(entry.bytes.len()));
            self.bytes.resize(self.bytes.len().max(self.page_start + PAGE_HEADER_BYTES), 0);
            self.bytes.put_u64(entry.marker.0);
            self.bytes.put_u32(entry.position);
            self.bytes.put_u32(part.len() as u32);
            self.bytes.put_slice(part);
            (entry.position, entry.bytes) = (entry.position + part.len() as u32, rest);
        }
        true
    }

    /// The block must not be empty.
    pub(super) fn finish(mut self) -> Vec<Bytes> {
        self.finish_page();
        self.merged.push(self.bytes.into());
        self.merged
    }

    /// The bytes of a segment that another entry in the unfinished page can hold.
    fn page_room(&self) -> usize {
        let used = (self.bytes.len() - self.page_start).max(PAGE_HEADER_BYTES);
        PAGE_BYTES.saturating_sub(used + ENTRY_HEADER_BYTES)
    }

    fn finish_page(&mut self) {
        let (mut header, body) = self.bytes[self.page_start..].split_at_mut(PAGE_HEADER_BYTES);
        header.put_u32(MAGIC);
        header.put_u32(body.len() as u32);
        header.put_u32(records::crc_of(body));
        self.page_start += PAGE_BYTES;
        self.bytes.resize(self.page_start, 0);
    }
}

/// `None` for a page that is torn or was never written.
fn page_body(mut page: &[u8]) -> Option<&[u8]> {
    page.try_get_u32().ok().filter(|magic| *magic == MAGIC)?;
    let (length, crc) = (page.try_get_u32().ok()? as usize, page.try_get_u32().ok()?);
    page.get(..length).filter(|body| records::crc_of(body) == crc)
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

    fn entry(position: usize, bytes: &[u8]) -> JournalEntry<'_> {
        JournalEntry { marker: MarkerId(7), position: position as u32, bytes }
    }

    #[test]
    fn a_block_has_every_byte_and_damage_removes_only_its_own_page() {
        let (mut random, mut segment) = (Random::new(1), vec![0; 20 * PAGE_BYTES]);
        random.fill(&mut segment);
        for _ in 0..300 {
            let (mut block, mut end) = (Block::default(), 0);
            for length_max in [9_000, 4_100, 30, 1] {
                while let bytes = &segment[end..=end + random.below(length_max) as usize]
                    && block.push(entry(end, bytes), 8 * PAGE_BYTES)
                {
                    end += bytes.len();
                }
            }
            let content = block.finish().concat();
            assert_eq!(content.len(), 8 * PAGE_BYTES);
            let read = journal_entries(&content).fold(0, |at, found| {
                assert_eq!(found, entry(at, &segment[at..at + found.bytes.len()]));
                at + found.bytes.len()
            });
            assert_eq!(read, end);
            let (mut damaged, within) = (content.clone(), [12, 4_080][random.below(2) as usize]);
            damaged[random.below(within) as usize] ^= 1 << random.below(8);
            assert!(journal_entries(&damaged).eq(journal_entries(&content[PAGE_BYTES..])));
        }
    }

    #[test]
    fn merged_blocks_have_every_byte_and_are_padded_once() {
        let (mut random, mut segment) = (Random::new(1), vec![0; 63 * 9_000]);
        random.fill(&mut segment);
        for length_max in [30, 4_100, 9_000] {
            let (mut round, mut end) = (Block::default(), 0);
            for _ in 0..63 {
                let bytes = &segment[end..=end + random.below(length_max) as usize];
                let mut block = Block::default();
                assert!(block.push(entry(end, bytes), usize::MAX));
                round.merge(block);
                end += bytes.len();
            }
            let (length, content) = (round.len(), round.finish().concat());
            assert!(length == content.len() && length <= end + end / 50 + PAGE_BYTES);
            let mut found = Vec::from_iter(journal_entries(&content));
            found.sort_by_key(|it| it.position);
            assert!(found.iter().flat_map(|it| it.bytes).eq(&segment[..end]));
        }
    }

    #[test]
    fn a_record_cannot_imitate_a_page() {
        let mut forged = Block::default();
        assert!(forged.push(JournalEntry { marker: MarkerId(1), ..entry(0, b"x") }, usize::MAX));
        let record = [&[0; PAGE_BYTES][..], &forged.finish()[0]].concat();
        for shift in 0..100 {
            let mut block = Block::default();
            assert!(block.push(entry(0, &record[shift..]), usize::MAX));
            assert!(journal_entries(&block.finish()[0][PAGE_BYTES..]).all(|it| it.marker.0 == 7));
        }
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
