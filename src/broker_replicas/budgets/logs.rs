//! What the logs of all shards share (decision 0063).
//!
//! A shard has a small part of each disk's budgets for itself, and borrows the rest. So it always
//! makes progress, and the end of its own work is the time to ask for more.

use std::sync::{Arc, OnceLock};

use base::{Burst, Duration, Loan, Locked, SharedMemory, SharedRate};
use io_api::{DiskAccount, DiskBudget, Space, WorkClass};

use super::Resources;
use super::checkpoint_demands::CheckpointDemands;
use super::disk_load::DiskLoad;
use super::rounds::Rounds;

/// The limit on tails, batch positions and index blocks.
const CACHE_BYTES_MAX: usize = 256 << 20;
/// The lowest cap on the dirty bytes of a directory: a few write-backs.
const DIRTY_BYTES_MIN: u64 = 4 << 20;
/// The shards together keep this fraction of that cap for themselves.
const OWN_DIRTY_DIVISOR: u64 = 4;
/// At the lowest rate of file work, this lets the logs of a small topic begin at once.
const FILE_WORK_BURST: Duration = Duration::from_millis(100);

/// The budgets of a node's logs.
#[derive(Debug)]
pub(crate) struct LogBudgets {
    pub(crate) caches: SharedMemory,
    /// `log.cleaner.dedupe.buffer.size`.
    pub(crate) cleaner_memory: SharedMemory,
    /// The offset maps of the cleaners' express lanes.
    pub(crate) cleaner_reserve: SharedMemory,
    /// `log.cleaner.io.max.bytes.per.second`.
    pub(crate) cleaner_rate: SharedRate,
    /// The latest measurement of the node's memory.
    pub(crate) memory: Locked<Option<Space>>,
    /// By the index of the log directory.
    pub(crate) disks: Vec<DiskBudgets>,
    /// The cap on dirty bytes per log directory, as it was given.
    pub(crate) dirty_bytes_max: u64,
    /// One shard's part of the cap if all shards had equal parts.
    pub(crate) even_dirty_bytes: u64,
    /// The part of that which a shard need not borrow.
    pub(crate) own_dirty_bytes: u64,
}

/// What the shards can borrow for one log directory.
#[derive(Debug)]
pub(crate) struct DiskBudgets {
    pub(crate) load: Locked<DiskLoad>,
    pub(crate) background: DiskBudget,
    pub(crate) dirty_bytes: SharedMemory,
    /// The first shard creates it.
    pub(crate) rounds: OnceLock<Arc<Locked<Rounds>>>,
    /// These are [`Slots`].
    pub(crate) creations: SharedMemory,
    pub(crate) recoveries: SharedMemory,
    pub(crate) timestamp_loads: SharedMemory,
    pub(crate) maintenance: SharedMemory,
    pub(crate) removals: SharedMemory,
    /// The logs that begin a creation, a seal, a deletion or their removal.
    pub(crate) file_work: SharedRate,
    /// The logs that are due for a segment checkpoint.
    pub(crate) checkpoints: Locked<CheckpointDemands>,
}

impl LogBudgets {
    pub(crate) fn new(resources: Resources<'_>) -> Self {
        let Resources { data_shards, log_directories, dirty_bytes_max, .. } = resources;
        let cache_bytes = CACHE_BYTES_MAX.min(resources.memory_bytes);
        Self::of(data_shards, log_directories, dirty_bytes_max, cache_bytes)
    }

    pub(crate) fn dirty_cap_bytes(&self) -> u64 {
        self.dirty_bytes_max.max(DIRTY_BYTES_MIN)
    }

    /// A handle to the budget for the background work of a log directory.
    pub(crate) fn account(&self, directory: u16, class: WorkClass) -> DiskAccount {
        self.disks[usize::from(directory)].background.account(class)
    }

    /// The slots for one kind of file work and the rate for all kinds, by log directory.
    pub(crate) fn file_work_limits(
        &self,
        slots: fn(&DiskBudgets) -> &SharedMemory,
    ) -> Vec<(SharedMemory, SharedRate)> {
        self.disks.iter().map(|it| (slots(it).clone(), it.file_work.clone())).collect()
    }

    /// The cleaners set their limits themselves.
    pub(crate) fn of(shards: u16, disks: usize, dirty_bytes_max: u64, cache_bytes: usize) -> Self {
        let (shards, cap) = (u64::from(shards.max(1)), dirty_bytes_max.max(DIRTY_BYTES_MIN));
        let own_dirty_bytes = cap / shards / OWN_DIRTY_DIVISOR;
        let disk = |_| DiskBudgets {
            load: Locked::default(),
            background: DiskBudget::default(),
            dirty_bytes: SharedMemory::new((cap - shards * own_dirty_bytes) as usize),
            rounds: OnceLock::new(),
            creations: SharedMemory::new(30),
            recoveries: SharedMemory::new(63),
            timestamp_loads: SharedMemory::new(14),
            maintenance: SharedMemory::new(2),
            removals: SharedMemory::new(6),
            file_work: SharedRate::new(Burst::Saved(FILE_WORK_BURST)),
            checkpoints: Locked::default(),
        };
        Self {
            caches: SharedMemory::new(cache_bytes),
            cleaner_memory: SharedMemory::new(0),
            cleaner_reserve: SharedMemory::new(0),
            cleaner_rate: SharedRate::new(Burst::Saved(Duration::ZERO)),
            memory: Locked::default(),
            disks: (0..disks).map(disk).collect(),
            dirty_bytes_max,
            even_dirty_bytes: cap / shards,
            own_dirty_bytes,
        }
    }
}

/// A shard's concurrent operations of one kind on one disk. All but the first are borrowed.
#[derive(Debug)]
pub(crate) struct Slots(Loan);

impl Slots {
    pub(crate) fn new(shared: &SharedMemory) -> Self {
        Self(shared.charge(0))
    }

    /// Whether a further operation may start beside the `running` ones.
    pub(crate) fn admit(&mut self, running: usize) -> bool {
        running <= self.0.amount() || self.0.try_grow(1)
    }

    /// Returns the slots that the `running` operations do not need.
    pub(crate) fn release_beyond(&mut self, running: usize) {
        let needed = running.saturating_sub(1);
        if needed < self.0.amount() {
            self.0.resize(needed);
        }
    }
}
