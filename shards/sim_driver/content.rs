//! The data of one file, in the page cache and on the disk.

use std::collections::BTreeSet;

use base::Random;

/// The unit of atomic writes.
const SECTOR_BYTES: usize = 512;
/// The kernel writes back the sectors of a page together.
const PAGE_SECTORS: u32 = 8;

/// How much dirty data reached the disk before a power loss.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Flushed {
    Nothing,
    Everything,
    /// Random pages, some torn at a sector boundary. The file length may not match them.
    Torn,
}

#[derive(Debug)]
struct PendingSync {
    id: u64,
    sectors: BTreeSet<u32>,
    length: usize,
}

#[derive(Debug, Default)]
pub(crate) struct Content {
    current: Vec<u8>,
    durable: Vec<u8>,
    dirty: BTreeSet<u32>,
    /// Clean sectors that a failed sync has not written.
    unwritten: BTreeSet<u32>,
    syncs: Vec<PendingSync>,
    /// The id of the latest successful sync, which covers all earlier ones.
    synced: u64,
    /// The length of the preallocated prefix.
    allocated: u64,
}

impl Content {
    pub(crate) fn durable(bytes: Vec<u8>) -> Self {
        Self { durable: bytes.clone(), current: bytes, ..Self::default() }
    }

    /// The bytes that a reader sees.
    pub(crate) fn bytes(&self) -> &[u8] {
        &self.current
    }

    /// The bytes that are certain to survive a power loss.
    pub(crate) fn durable_bytes(&self) -> &[u8] {
        &self.durable
    }

    pub(crate) fn space_bytes(&self) -> u64 {
        self.allocated.max(self.current.len() as u64)
    }

    pub(crate) fn allocate(&mut self, end: u64) {
        self.allocated = self.allocated.max(end);
    }

    /// Writes into the page cache.
    pub(crate) fn write(&mut self, position: usize, bytes: &[u8]) {
        let end = position + bytes.len();
        if bytes.is_empty() {
            return;
        }
        // A hole before the position is dirtied as zeros.
        let from = position.min(self.current.len());
        if self.current.len() < end {
            self.current.resize(end, 0);
        }
        self.current[position..end].copy_from_slice(bytes);
        self.mark_dirty(from, end);
    }

    pub(crate) fn flip_bit(&mut self, position: usize) {
        self.current[position] ^= 1;
        if let Some(byte) = self.durable.get_mut(position) {
            *byte ^= 1;
        }
    }

    pub(crate) fn truncate(&mut self, length: usize) {
        let before = self.current.len();
        self.current.resize(length, 0);
        self.allocated = self.allocated.min(length as u64);
        self.mark_dirty(before.min(length), before.max(length));
    }

    /// Starts a sync of all earlier writes. Ids must increase.
    pub(crate) fn begin_sync(&mut self, id: u64) {
        let mut sectors = std::mem::take(&mut self.dirty);
        for pending in &self.syncs {
            sectors.extend(&pending.sectors);
        }
        self.syncs.push(PendingSync { id, sectors, length: self.current.len() });
    }

    /// Makes the writes that preceded sync `id` durable.
    pub(crate) fn complete_sync(&mut self, id: u64) {
        let Some(done) = self.take_sync(id).filter(|_| id > self.synced) else { return };
        self.synced = id;
        let length = done.length.min(self.current.len());
        self.durable.resize(length, 0);
        for sector in done.sectors {
            copy_sector(&self.current, &mut self.durable, sector);
        }
    }

    /// Leaves the sync's pages clean but unwritten, as Linux does after a failed fsync.
    pub(crate) fn fail_sync(&mut self, id: u64) {
        if let Some(failed) = self.take_sync(id) {
            self.unwritten.extend(failed.sectors.difference(&self.dirty));
        }
    }

    /// Replaces the pages of failed syncs with what the disk has.
    pub(crate) fn evict_unwritten(&mut self) {
        for sector in std::mem::take(&mut self.unwritten) {
            let bytes = self.current.iter_mut().enumerate().skip(sector as usize * SECTOR_BYTES);
            for (position, byte) in bytes.take(SECTOR_BYTES) {
                *byte = self.durable.get(position).copied().unwrap_or(0);
            }
        }
    }

    /// Marks the sync's pages dirty again.
    pub(crate) fn cancel_sync(&mut self, id: u64) {
        if let Some(skipped) = self.take_sync(id) {
            self.unwritten.retain(|sector| !skipped.sectors.contains(sector));
            self.dirty.extend(skipped.sectors);
        }
    }

    pub(crate) fn lose_power(&mut self, flushed: Flushed, random: &mut Random) {
        let mut unsynced = std::mem::take(&mut self.dirty);
        for pending in std::mem::take(&mut self.syncs) {
            unsynced.extend(pending.sectors);
        }
        self.allocated = 0;
        let length = match flushed {
            Flushed::Nothing => self.durable.len(),
            // A failed sync also loses the length change.
            _ if unsynced.is_empty() => self.durable.len(),
            Flushed::Everything => self.current.len(),
            Flushed::Torn => self.torn_length(random),
        };
        self.durable.resize(length, 0);
        let mut kept = 0..0;
        for &sector in &unsynced {
            if !kept.contains(&sector) && sector >= kept.end {
                let page = sector - sector % PAGE_SECTORS;
                kept = match flushed {
                    Flushed::Nothing => page..page,
                    Flushed::Everything => page..page + PAGE_SECTORS,
                    Flushed::Torn => torn_page(page, random),
                };
            }
            if kept.contains(&sector) {
                copy_sector(&self.current, &mut self.durable, sector);
            }
        }
        self.current.clone_from(&self.durable);
    }

    fn torn_length(&self, random: &mut Random) -> usize {
        let (low, high) = (
            self.durable.len().min(self.current.len()),
            self.durable.len().max(self.current.len()),
        );
        match random.below(3) {
            0 => self.durable.len(),
            1 => self.current.len(),
            _ => low + random.below((high - low) as u64 + 1) as usize,
        }
    }

    fn mark_dirty(&mut self, from: usize, end: usize) {
        let sectors = sector_of(from)..=sector_of(end.max(from + 1) - 1);
        self.unwritten.retain(|sector| !sectors.contains(sector));
        self.dirty.extend(sectors);
    }

    fn take_sync(&mut self, id: u64) -> Option<PendingSync> {
        let index = self.syncs.iter().position(|sync| sync.id == id)?;
        Some(self.syncs.remove(index))
    }
}

/// The sectors of a page that reached the disk. The caller visits sectors in order, and draws again
/// only after the end of the range.
fn torn_page(page: u32, random: &mut Random) -> std::ops::Range<u32> {
    let end = page + PAGE_SECTORS;
    match random.below(4) {
        0 => end..end,
        1 => page..end,
        2 => page + random.below(u64::from(PAGE_SECTORS)) as u32..end,
        _ => {
            // The caller draws again for the later sectors, so a page can tear more than once.
            page..page + 1 + random.below(u64::from(PAGE_SECTORS)) as u32
        }
    }
}

fn sector_of(position: usize) -> u32 {
    u32::try_from(position / SECTOR_BYTES).expect("files of a simulation are below 2 TiB")
}

fn copy_sector(from: &[u8], to: &mut [u8], sector: u32) {
    let start = sector as usize * SECTOR_BYTES;
    let end = (start + SECTOR_BYTES).min(from.len()).min(to.len());
    if start < end {
        to[start..end].copy_from_slice(&from[start..end]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after_power_loss(mut content: Content, flushed: Flushed) -> Vec<u8> {
        content.lose_power(flushed, &mut Random::new(1));
        content.bytes().to_vec()
    }

    fn half_synced() -> Content {
        let mut content = Content::default();
        content.write(0, b"synced ");
        content.begin_sync(1);
        content.write(7, b"and not");
        content.complete_sync(1);
        content
    }

    #[test]
    fn a_sync_covers_only_earlier_writes() {
        assert_eq!(after_power_loss(half_synced(), Flushed::Nothing), b"synced ");
        assert_eq!(after_power_loss(half_synced(), Flushed::Everything), b"synced and not");
    }

    #[test]
    fn a_sync_covers_the_pages_of_pending_syncs() {
        let mut content = Content::default();
        content.write(0, b"one");
        content.begin_sync(1);
        content.begin_sync(2);
        content.complete_sync(2);
        assert_eq!(after_power_loss(content, Flushed::Nothing), b"one");
    }

    #[test]
    fn syncs_that_complete_out_of_order_lose_no_data() {
        let mut content = Content::default();
        content.write(0, b"one");
        content.begin_sync(1);
        content.write(3, b" two");
        content.begin_sync(2);
        content.complete_sync(2);
        content.complete_sync(1);
        assert_eq!(after_power_loss(content, Flushed::Nothing), b"one two");
    }

    #[test]
    fn pages_of_a_failed_sync_are_lost_although_a_later_one_succeeds() {
        let mut content = Content::default();
        content.write(0, &[1; 600]);
        content.begin_sync(1);
        content.fail_sync(1);
        content.write(600, &[2; 600]);
        content.begin_sync(2);
        content.complete_sync(2);
        let bytes = after_power_loss(content, Flushed::Nothing);
        assert_eq!((bytes[0], bytes[1100]), (0, 2));
    }

    #[test]
    fn torn_writes_preserve_synced_data_and_vary_by_seed() {
        let mut results = BTreeSet::new();
        for seed in 0..100 {
            let mut content = Content::default();
            content.write(0, &[1; 5_000]);
            content.begin_sync(1);
            content.complete_sync(1);
            content.write(5_000, &[2; 20_000]);
            content.lose_power(Flushed::Torn, &mut Random::new(seed));
            let bytes = content.bytes().to_vec();
            assert_eq!(bytes[..5_000], [1; 5_000]);
            assert!((5_000..=25_000).contains(&bytes.len()));
            results.insert(bytes);
        }
        assert!(results.len() > 50, "only {} different outcomes", results.len());
    }

    #[test]
    fn a_power_loss_can_undo_an_unsynced_truncation() {
        let mut content = Content::durable(vec![7; 2_000]);
        content.truncate(10);
        content.begin_sync(1);
        assert_eq!(after_power_loss(content, Flushed::Nothing).len(), 2_000);
        let mut content = Content::durable(vec![7; 2_000]);
        content.truncate(10);
        content.begin_sync(1);
        content.complete_sync(1);
        assert_eq!(after_power_loss(content, Flushed::Torn), [7; 10]);
    }
}
