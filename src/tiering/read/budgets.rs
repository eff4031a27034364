//! The node's budgets for remote reads, and one shard's part of the cache.
//!
//! A quarter of the cache is divided evenly, so that a new reader never waits for another shard.
//! The shards borrow the rest in proportion to their readers.

use base::{Loan, SharedMemory, SharedRate};

/// A shard's own part is at least this large.
const OWN_BYTES_MIN: usize = 8 << 10;
/// The most bytes that a shard borrows for one reader, which is enough for the largest window.
const READER_BYTES_MAX: usize = 192 << 20;
/// The most bytes that a shard returns at a time. Freeing more would make a turn too long.
const RETURNED_BYTES_MAX: usize = 128 << 20;
/// The limit on concurrent downloads until [`ReadBudgets::set_downloads_max`] is called.
const DOWNLOADS_MAX: usize = 64;

/// The budgets that the readers of a node share. Clones refer to the same budgets.
#[derive(Clone, Debug)]
pub struct ReadBudgets {
    shards: usize,
    pub(super) own_bytes: usize,
    lendable: SharedMemory,
    /// `readers` and `downloads` only count, and refuse nothing. Demands beyond the limit on
    /// downloads queue in the driver.
    readers: SharedMemory,
    pub(super) downloads: SharedMemory,
    pub(super) rate: SharedRate,
    pub(super) windows: SharedMemory,
}

impl ReadBudgets {
    /// Only a download of over 3/8 of a shard's part, or an index that is larger than estimated,
    /// can exceed `cache_bytes`.
    pub fn new(cache_bytes: usize, shards: u16) -> Self {
        let shards = usize::from(shards.max(1));
        let own_bytes = (cache_bytes / 4 / shards).max(OWN_BYTES_MIN);
        Self {
            shards,
            own_bytes,
            lendable: SharedMemory::new(cache_bytes.saturating_sub(own_bytes * shards)),
            readers: SharedMemory::new(usize::MAX),
            downloads: SharedMemory::new(DOWNLOADS_MAX),
            rate: SharedRate::default(),
            windows: SharedMemory::new(usize::MAX),
        }
    }

    /// Makes searches borrow their large decompression windows from `windows`.
    pub fn with_windows(self, windows: SharedMemory) -> Self {
        Self { windows, ..self }
    }

    /// Sets how many downloads the node runs at a time.
    pub fn set_downloads_max(&self, count: usize) {
        self.downloads.set_limit(count.max(1));
    }
}

/// A shard's part of the node's cache.
#[derive(Debug)]
pub(super) struct Allowance {
    budgets: ReadBudgets,
    borrowed: Loan,
    readers: Loan,
}

impl Allowance {
    pub(super) fn new(budgets: &ReadBudgets) -> Self {
        let (borrowed, readers) = (budgets.lendable.charge(0), budgets.readers.charge(0));
        Self { budgets: budgets.clone(), borrowed, readers }
    }

    /// The number of readers in the last [`Self::claim`].
    pub(super) fn readers(&self) -> usize {
        self.readers.amount()
    }

    pub(super) fn is_idle(&self) -> bool {
        self.readers() == 0 && self.borrowed.amount() == 0
    }

    /// The node's limit, divided so that the sum of the shards' reports is right.
    pub(super) fn reported_limit(&self) -> usize {
        self.budgets.own_bytes + self.budgets.lendable.limit() / self.budgets.shards
    }

    /// Borrows its readers' share of the cache, as far as that is free. Returns the size that the
    /// shard's cache should have. Without readers it keeps its blocks until others need the room.
    pub(super) fn claim(&mut self, readers: usize, has_blocks: bool) -> usize {
        self.readers.resize(readers);
        let (pool, borrowed) = (&self.budgets.lendable, self.borrowed.amount());
        let all = self.budgets.readers.used();
        let part = if readers > 0 {
            let part = pool.limit() as u128 * readers as u128 / all as u128;
            (part as usize).min(readers * READER_BYTES_MAX)
        } else if has_blocks && (all == 0 || pool.available() > pool.limit() / 4) {
            borrowed
        } else {
            0
        };
        if let missing @ 1.. = part.saturating_sub(borrowed).min(pool.available()) {
            self.borrowed.try_grow(missing);
        }
        let least = if has_blocks { borrowed.saturating_sub(RETURNED_BYTES_MAX) } else { 0 };
        self.budgets.own_bytes + part.max(least).min(self.borrowed.amount())
    }

    /// Returns the borrowed memory that a cache of this size does not need.
    pub(super) fn keep(&mut self, bytes: usize) {
        let needed = bytes.saturating_sub(self.budgets.own_bytes);
        self.borrowed.resize(needed.min(self.borrowed.amount()));
    }
}
