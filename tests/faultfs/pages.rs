//! A file's page cache and its durable pages.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::Random;

/// The unit of caching and write-back.
pub(crate) const PAGE_BYTES: u64 = 4096;
/// The unit of atomic writes.
const SECTOR_BYTES: usize = 512;

type Page = Arc<[u8; PAGE_BYTES as usize]>;
const ZEROS: [u8; PAGE_BYTES as usize] = [0; PAGE_BYTES as usize];

/// The data of one file. A missing page is a hole.
#[derive(Debug, Default)]
pub(crate) struct Pages {
    cached: BTreeMap<u64, Page>,
    length: u64,
    durable: BTreeMap<u64, Page>,
    durable_length: u64,
    dirty: BTreeSet<u64>,
    is_length_dirty: bool,
    /// The number of preallocated pages at the start of the file.
    allocated: u64,
}

impl Pages {
    pub(crate) fn length(&self) -> u64 {
        self.length
    }

    pub(crate) fn space_bytes(&self) -> u64 {
        (self.allocated + self.cached.range(self.allocated..).count() as u64) * PAGE_BYTES
    }

    /// The additional space needed to allocate or write this range.
    pub(crate) fn growth_bytes(&self, position: u64, length: u64) -> u64 {
        if length == 0 {
            return 0;
        }
        let (first, end) = (position / PAGE_BYTES, (position + length).div_ceil(PAGE_BYTES));
        let first = first.max(self.allocated);
        let present = self.cached.range(first..end.max(first)).count() as u64;
        (end.saturating_sub(first) - present) * PAGE_BYTES
    }

    pub(crate) fn read(&self, position: u64, length: u64) -> Vec<u8> {
        let end = self.length.min(position.saturating_add(length));
        let mut bytes = Vec::new();
        let mut at = position;
        while at < end {
            let (page, from) = (at / PAGE_BYTES, at % PAGE_BYTES);
            let to = PAGE_BYTES.min(from + end - at);
            let content = self.cached.get(&page).map_or(&ZEROS, |page| &**page);
            bytes.extend_from_slice(&content[from as usize..to as usize]);
            at += to - from;
        }
        bytes
    }

    pub(crate) fn write(&mut self, position: u64, bytes: &[u8]) {
        let mut at = position;
        let mut rest = bytes;
        while !rest.is_empty() {
            let (page, from) = (at / PAGE_BYTES, (at % PAGE_BYTES) as usize);
            let (now, later) = rest.split_at(rest.len().min(PAGE_BYTES as usize - from));
            let content = Arc::make_mut(self.cached.entry(page).or_insert_with(|| Arc::new(ZEROS)));
            content[from..from + now.len()].copy_from_slice(now);
            self.dirty.insert(page);
            at += now.len() as u64;
            rest = later;
        }
        if at > self.length {
            self.length = at;
            self.is_length_dirty = true;
        }
    }

    pub(crate) fn allocate(&mut self, position: u64, length: u64) {
        self.allocated = self.allocated.max((position + length).div_ceil(PAGE_BYTES));
    }

    pub(crate) fn set_length(&mut self, length: u64) {
        let end = length.div_ceil(PAGE_BYTES);
        self.dirty.extend(self.cached.split_off(&end).into_keys());
        if !length.is_multiple_of(PAGE_BYTES)
            && let Some(last) = self.cached.get_mut(&(length / PAGE_BYTES))
        {
            Arc::make_mut(last)[(length % PAGE_BYTES) as usize..].fill(0);
            self.dirty.insert(length / PAGE_BYTES);
        }
        self.allocated = self.allocated.min(end);
        self.is_length_dirty |= length != self.length;
        self.length = length;
    }

    pub(crate) fn sync(&mut self) {
        for page in std::mem::take(&mut self.dirty) {
            match self.cached.get(&page) {
                Some(content) => drop(self.durable.insert(page, Arc::clone(content))),
                None => drop(self.durable.remove(&page)),
            }
        }
        self.is_length_dirty = false;
        self.durable_length = self.length;
    }

    /// Marks dirty pages clean, as Linux does after a write-back error: no later sync writes them.
    pub(crate) fn fail_sync(&mut self) {
        self.dirty.clear();
        self.is_length_dirty = false;
    }

    /// Discards unsynced data. With `random`, each dirty page is kept, lost or torn at a sector
    /// boundary, and the length is chosen independently.
    pub(crate) fn lose_power(&mut self, random: Option<&mut Random>) {
        if let Some(random) = random {
            for page in std::mem::take(&mut self.dirty) {
                let torn_page = self.torn_page(page, random);
                self.durable.insert(page, torn_page);
            }
            if self.is_length_dirty {
                let low = self.length.min(self.durable_length);
                let high = self.length.max(self.durable_length);
                self.durable_length = match random.below(4) {
                    0 => self.durable_length,
                    1 => low + random.below(high - low + 1),
                    _ => self.length,
                };
            }
        }
        self.dirty.clear();
        self.is_length_dirty = false;
        self.allocated = 0;
        self.cached = self.durable.clone();
        // Zeroes the data beyond the end, which would reappear when the file grows.
        self.set_length(self.durable_length);
        self.sync();
    }

    /// The content of a page whose write-back was interrupted.
    fn torn_page(&self, page: u64, random: &mut Random) -> Page {
        let content = |pages: &BTreeMap<u64, Page>| {
            pages.get(&page).cloned().unwrap_or_else(|| Arc::new(ZEROS))
        };
        let (mut old, new) = (content(&self.durable), content(&self.cached));
        let tear = random.below(PAGE_BYTES / SECTOR_BYTES as u64) as usize * SECTOR_BYTES;
        match random.below(8) {
            0 | 1 => old,
            2 => {
                Arc::make_mut(&mut old)[..tear].copy_from_slice(&new[..tear]);
                old
            }
            3 => {
                Arc::make_mut(&mut old)[tear..].copy_from_slice(&new[tear..]);
                old
            }
            _ => new,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all(pages: &Pages) -> Vec<u8> {
        pages.read(0, u64::MAX)
    }

    fn half_synced() -> Pages {
        let mut pages = Pages::default();
        pages.write(0, b"synced ");
        pages.sync();
        pages.write(7, b"and not");
        pages
    }

    #[test]
    fn unsynced_data_is_readable_until_a_power_loss() {
        let mut pages = half_synced();
        assert_eq!(all(&pages), b"synced and not");
        pages.lose_power(None);
        assert_eq!(all(&pages), b"synced ");
        pages.write(9, b"x");
        assert_eq!(all(&pages), b"synced \0\0x");
    }

    #[test]
    fn later_sync_does_not_write_the_pages_of_a_failed_sync() {
        let mut pages = half_synced();
        pages.fail_sync();
        assert_eq!(all(&pages), b"synced and not");
        pages.write(PAGE_BYTES, b"later");
        pages.sync();
        pages.lose_power(None);
        assert_eq!(&all(&pages)[..14], b"synced \0\0\0\0\0\0\0");
        assert_eq!(&all(&pages)[PAGE_BYTES as usize..], b"later");
    }

    #[test]
    fn pages_and_holes_are_read_as_they_were_written() {
        let mut pages = Pages::default();
        let bytes: Vec<u8> = (0..10_000).map(|index| (index % 251) as u8).collect();
        pages.write(6_000, &bytes);
        assert_eq!(pages.length(), 16_000);
        assert_eq!(pages.read(6_000, 10_000), bytes);
        assert_eq!(pages.read(5_000, 1_001), [[0; 1_000].as_slice(), &[0]].concat());
        assert_eq!(pages.read(15_999, 100), [bytes[9_999]]);
        assert_eq!(pages.read(20_000, 100), []);
        pages.set_length(7_000);
        pages.set_length(9_000);
        assert_eq!(pages.read(6_000, 9_000), [&bytes[..1_000], &[0; 2_000]].concat());
    }

    #[test]
    fn a_truncation_is_undone_unless_it_was_synced() {
        let mut pages = Pages::default();
        pages.write(0, &[7; 9_000]);
        pages.sync();
        pages.set_length(10);
        pages.lose_power(None);
        assert_eq!(all(&pages), [7; 9_000]);
        pages.set_length(10);
        pages.sync();
        pages.lose_power(None);
        assert_eq!(all(&pages), [7; 10]);
    }

    #[test]
    fn space_counts_written_and_preallocated_pages() {
        let mut pages = Pages::default();
        assert_eq!(pages.growth_bytes(PAGE_BYTES - 1, 2), 2 * PAGE_BYTES);
        pages.write(PAGE_BYTES - 1, &[1; 2]);
        assert_eq!(pages.space_bytes(), 2 * PAGE_BYTES);
        assert_eq!(pages.growth_bytes(0, 3 * PAGE_BYTES), PAGE_BYTES);
        pages.allocate(0, 3 * PAGE_BYTES);
        assert_eq!(pages.space_bytes(), 3 * PAGE_BYTES);
        assert_eq!(pages.growth_bytes(2 * PAGE_BYTES, PAGE_BYTES + 1), PAGE_BYTES);
        pages.write(4 * PAGE_BYTES, &[1]);
        assert_eq!(pages.space_bytes(), 4 * PAGE_BYTES);
        pages.set_length(1);
        assert_eq!(pages.space_bytes(), PAGE_BYTES);
    }

    #[test]
    fn torn_writes_vary_by_seed_and_preserve_synced_data() {
        let mut outcomes = BTreeSet::new();
        for seed in 0..100 {
            let mut pages = Pages::default();
            pages.write(0, &[1; 5_000]);
            pages.sync();
            pages.write(5_000, &[2; 20_000]);
            pages.lose_power(Some(&mut Random::new(seed)));
            let bytes = all(&pages);
            assert_eq!(bytes[..5_000], [1; 5_000]);
            assert!((5_000..=25_000).contains(&bytes.len()), "{}", bytes.len());
            assert!(bytes[5_000..].iter().all(|byte| [0, 2].contains(byte)));
            let before = bytes.clone();
            pages.lose_power(Some(&mut Random::new(seed)));
            assert_eq!(all(&pages), before, "the surviving data is durable");
            outcomes.insert(bytes);
        }
        assert!(outcomes.len() > 50, "only {} different outcomes", outcomes.len());
    }
}
