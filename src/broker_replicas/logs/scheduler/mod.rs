//! Decides when the work of each log directory may run, and how fast (decision 0075).
//!
//! A directory to which all shards append more than a trickle is *busy*, and lower priorities
//! yield there. Drivers only measure and enforce. `docs/contributing/disk_scheduler.md` lists every
//! mechanism.
//!
//! | Priority | Work | Rule |
//! |---|---|---|
//! | 1 | requested syncs | wait only for ext4's running transfers, or 5 ms for a journal's round |
//! | 2 | appends of in-sync followers | wait at 5/4 of the cap on dirty bytes |
//! | 3 | appends of producers | wait at the cap |
//! | 4 | write-back | follows the appends; keeps the disk's queue short; pauses for an election |
//! | 5 | appends of other followers | wait with producers, and at 4 MiB per log |
//! | 6 | creations, recoveries | a few at a time; unawaited creations slow down for appends |
//! | 7 | seals, deletions of segments and logs | as creations |
//! | 8 | each [`io_api::WorkClass`], such as compaction | is charged to the directory's budget |
//!
//! The driver times the disk's steps, and `budgets::disk_latency` turns their latency into the
//! shared rate of that [`io_api::DiskBudget`]. `floors` gives the rate that each class has besides,
//! and says when a class has no limit at all. [`Scheduler::limit_directory`] sets both.

mod cold_reads;
mod election_pause;
mod floors;
mod pacer;
mod report;
#[cfg(test)]
mod tests;
mod write_back;

use base::{Duration, Instant, Token};
use commitlog::LogEffects;
use io_api::{ClassLimits, DiskLimits, DiskSample, IoRates, IoSample, Tunable};

use self::election_pause::ElectionPause;
use self::floors::Conditions;
pub(super) use self::floors::{CHECKPOINT_BYTES, checkpoints_per_interval};
pub(super) use self::pacer::FileWorkPacer;
use self::pacer::Spread;
pub(crate) use self::write_back::DirtyBudget;
use crate::budgets::disk_latency::Demand;
use crate::budgets::file_work_rate::WorkSample;
use crate::setup::Setup;

/// Logs of one log directory that a shard creates at a time, if the node has slots for them.
const CREATIONS_MAX: Tunable = Tunable::new("log creations", 1, 16);
/// Logs that a shard recovers at a time. Each holds a read of up to 1 MiB.
const RECOVERIES_MAX: Tunable = Tunable::new("log recoveries", 1, 64);
/// Logs that seal or delete a segment at a time, unless that is urgent.
const MAINTAINED_MAX: Tunable = Tunable::new("maintained logs", 1, 2);
/// Deleted logs whose files are removed at a time.
const REMOVALS_MAX: Tunable = Tunable::new("removed logs", 1, 4);
const CREATION_SPREAD: Spread = Spread { max: Duration::from_secs(8), group: 4 };
/// Requested syncs would wait behind a group of seals.
const MAINTENANCE_SPREAD: Spread = Spread { group: 1, ..CREATION_SPREAD };
/// A removal frees space, and costs much less than a creation.
const REMOVAL_SPREAD: Spread = Spread { max: Duration::from_secs(1), ..CREATION_SPREAD };
/// A directory that takes fewer bytes per second has no producers to protect.
const BUSY_RATE_MIN: Tunable = Tunable::new("busy write rate", 1, 64 << 10);
/// Write-back is behind once less than this fraction of the shared dirty bytes is left.
const BEHIND_DIVISOR: usize = 4;
/// Memory is short once less than this fraction of it is free.
const FREE_MEMORY_DIVISOR: u64 = 10;

/// One shard's part of the schedulers of all log directories.
#[derive(Debug)]
pub(super) struct Scheduler {
    pub(super) write_back: DirtyBudget,
    pub(super) creations: FileWorkPacer<LogEffects>,
    pub(super) recoveries: FileWorkPacer<LogEffects>,
    pub(super) maintenance: FileWorkPacer<()>,
    pub(super) removals: FileWorkPacer<LogEffects>,
    pub(super) election_pause: ElectionPause,
    pub(super) is_memory_short: bool,
    directories: Vec<Directory>,
    rates: IoRates,
    sampled_at: Instant,
}

#[derive(Clone, Debug, Default)]
struct Directory {
    write_rate: u64,
    /// What the shard has appended to replicas outside the ISR since its last sample.
    catch_up_bytes: u64,
    /// Whether it is busy. One that is short of space must not wait for its deletions.
    defers_work: bool,
    saturated_time: Duration,
    blocked_time: Duration,
    sample: DiskSample,
}

impl Scheduler {
    pub(super) fn new(setup: &Setup) -> Self {
        let (budgets, tuning) = (&setup.shared.logs, setup.tuning);
        let limit = |it: Tunable| it.count(tuning);
        let slots = |of| budgets.file_work_limits(of);
        Self {
            write_back: DirtyBudget::new(budgets, tuning).on_shard(setup.shard, setup.data_shards),
            creations: FileWorkPacer::new(limit(CREATIONS_MAX), slots(|it| &it.creations)),
            recoveries: FileWorkPacer::new(limit(RECOVERIES_MAX), slots(|it| &it.recoveries)),
            maintenance: FileWorkPacer::new(limit(MAINTAINED_MAX), slots(|it| &it.maintenance)),
            removals: FileWorkPacer::new(limit(REMOVALS_MAX), slots(|it| &it.removals)),
            election_pause: ElectionPause::of(setup),
            is_memory_short: false,
            directories: vec![Directory::default(); budgets.disks.len()],
            rates: IoRates {
                budgets: budgets.disks.iter().map(|it| it.background.clone()).collect(),
                ..IoRates::default()
            },
            sampled_at: Instant::ZERO,
        }
    }

    /// Renews the estimate of the load, and everything that follows from it.
    pub(super) fn on_sample(
        &mut self,
        setup: &Setup,
        now: Instant,
        sample: &IoSample,
        has_space: impl Fn(u16) -> bool,
    ) -> &IoRates {
        let elapsed = now.since(std::mem::replace(&mut self.sampled_at, now));
        self.rates.disks.clear();
        for index in 0..self.directories.len() as u16 {
            let limits = self.limit_directory(setup, now, sample, (index, has_space(index)));
            self.rates.disks.push(limits);
            if self.write_back.blocked_logs(index) > 0 {
                self.directories[usize::from(index)].blocked_time += elapsed;
            }
        }
        // Cold reads compete for the cores, which serve all directories.
        let write_rate = self.directories.iter().map(|it| it.write_rate).sum();
        let floor = setup.config.simple.corelane_cold_read_min_rate.unsigned_abs();
        let reads = sample.cold_reads.filter(|_| is_busy(setup, write_rate));
        self.rates.cold_reads = reads.and_then(|reads| {
            cold_reads::next_limit(write_rate, self.rates.cold_reads, (reads, elapsed), floor)
        });
        self.check_memory(setup, sample);
        &self.rates
    }

    /// Adds the shard's sample to the load of a directory, and sets the rates that all shards
    /// share there. Returns the limits for the driver.
    fn limit_directory(
        &mut self,
        setup: &Setup,
        now: Instant,
        sample: &IoSample,
        (index, has_space): (u16, bool),
    ) -> DiskLimits {
        let it = &mut self.directories[usize::from(index)];
        let budgets = &setup.shared.logs.disks[usize::from(index)];
        it.sample = sample.disks.get(usize::from(index)).copied().unwrap_or_default();
        let is_behind = self.write_back.is_full(index)
            || budgets.dirty_bytes.available() < budgets.dirty_bytes.limit() / BEHIND_DIVISOR;
        let work = WorkSample {
            turn_delay: sample.turn_delay,
            write_delay: it.sample.write_delay,
            started: budgets.file_work.total(),
        };
        budgets.load.with(|load| {
            it.write_rate = load.appends.add(now, self.write_back.take_appended_bytes(index));
            let catch_up_rate = load.catch_up.add(now, std::mem::take(&mut it.catch_up_bytes));
            let live_rate = it.write_rate.saturating_sub(catch_up_rate);
            let demand = Demand {
                is_busy: is_busy(setup, it.write_rate),
                transferred_bytes: budgets.background.transferred_bytes(),
                is_behind,
            };
            let limits = load.latency.on_sample(now, it.sample, demand);
            it.defers_work = demand.is_busy && has_space;
            it.saturated_time = load.latency.saturated_time();
            let conditions = Conditions {
                write_rate: it.write_rate,
                live_rate,
                removal_backlog: load.removal_backlog(it.sample.pending_removal_bytes),
                is_busy: demand.is_busy,
                is_saturated: load.latency.is_saturated(now),
                has_space,
            };
            budgets.background.set(now, load.latency.shared_rate(), |class| {
                let floor = floors::floor(class, conditions, &setup.config)?;
                Some(ClassLimits { floor, read_bytes: load.latency.read_bytes(floor) })
            });
            let logs_per_second = load.file_work.on_sample(now, work);
            budgets.file_work.set_rate(now, is_busy(setup, live_rate).then_some(logs_per_second));
            limits
        })
    }

    /// Only some samples have the memory, so the shards share the latest.
    fn check_memory(&mut self, setup: &Setup, sample: &IoSample) {
        let memory = setup.shared.logs.memory.with(|latest| {
            *latest = sample.memory.or(*latest);
            *latest
        });
        self.is_memory_short =
            memory.is_some_and(|it| it.usable_bytes < it.total_bytes / FREE_MEMORY_DIVISOR);
    }

    pub(super) fn sample(&self, directory: u16) -> DiskSample {
        self.directories[usize::from(directory)].sample
    }

    /// The bytes per second that all shards append to a directory.
    pub(super) fn write_rate(&self, directory: u16) -> u64 {
        self.directories[usize::from(directory)].write_rate
    }

    /// The next log that may seal or delete a segment. See [`FileWorkPacer::pop_spaced`].
    pub(super) fn next_maintained(
        &mut self,
        now: Instant,
        wake_at: impl FnMut(Instant),
    ) -> Option<Token> {
        let is_busy = |it| self.directories[usize::from(it)].defers_work;
        self.maintenance.pop_spaced(now, MAINTENANCE_SPREAD, is_busy, wake_at).map(|(log, ())| log)
    }

    /// The next deleted log whose files may be removed.
    pub(super) fn next_removed(
        &mut self,
        now: Instant,
        wake_at: impl FnMut(Instant),
    ) -> Option<(Token, LogEffects)> {
        let is_busy = |it| self.directories[usize::from(it)].defers_work;
        self.removals.pop_spaced(now, REMOVAL_SPREAD, is_busy, wake_at)
    }

    /// The next log that may be created or recovered, with its first effects.
    pub(super) fn next_opened(
        &mut self,
        now: Instant,
        wake_at: impl FnMut(Instant),
    ) -> Option<(Token, LogEffects)> {
        let is_busy = |it| self.directories[usize::from(it)].defers_work;
        let created = self.creations.pop_spaced(now, CREATION_SPREAD, is_busy, wake_at);
        created.or_else(|| self.recoveries.pop())
    }

    /// Counts an append to a replica that is outside the ISR.
    pub(super) fn count_catch_up(&mut self, directory: u16, bytes: usize) {
        self.directories[usize::from(directory)].catch_up_bytes += bytes as u64;
    }
}

/// Whether appends at this many bytes per second come from producers that need protection.
fn is_busy(setup: &Setup, write_rate: u64) -> bool {
    write_rate >= BUSY_RATE_MIN.get(setup.tuning).into()
}
