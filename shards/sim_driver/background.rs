//! What the disk scheduler learns of a simulated process, and checks of the limits that it sets.
//!
//! Write-backs and small reads are timed as steps, so their latency drives the feedback.
//! Copies wait for the budget. Discarded files disappear at once, as small ones do in production,
//! but their bytes stay pending until the budget has paid for them. There is no page cache, so all
//! file reads for sends count as cold, and none is postponed.

use base::{Duration, Instant};
use io_api::{
    ColdReads, DiskBudget, DiskSample, DiskStall, IoRates, IoSample, RemoteOperation, Space,
    WorkClass,
};

/// The longest time that a rate may need for the pending removals, which is on a saturated disk.
const REMOVAL_SECONDS_MAX: u64 = 120;
/// As in production, the time of a larger read says nothing about the disk's queue.
const STEP_READ_BYTES_MAX: u32 = 256 << 10;
/// The log directories for which a sample has figures.
const DIRECTORIES: usize = 4;

/// The node has one disk, which is reported as its first log directory. All of them report its
/// steps and its stall.
#[derive(Debug, Default)]
pub(crate) struct Background {
    pub(crate) pending_removal_bytes: u64,
    pub(crate) read_bytes: u64,
    /// When each pending sync, write and write-back began, and when it will complete.
    delays: Vec<(Instant, Instant)>,
    /// The steps that have not been counted as completed.
    running: Vec<Step>,
    /// Has only the figures of steps.
    steps: DiskSample,
    rates: IoRates,
    sampled_at: Instant,
}

#[derive(Debug)]
struct Step {
    start: Instant,
    end: Instant,
    is_write_back: bool,
}

impl Background {
    pub(crate) fn sample(&mut self, now: Instant, turn_delay: Duration) -> IoSample {
        let seconds = now.since(std::mem::replace(&mut self.sampled_at, now)).as_secs_f64();
        let freed = self.removal_rate().map_or(u64::MAX, |it| (it as f64 * seconds).ceil() as u64);
        self.pending_removal_bytes = self.pending_removal_bytes.saturating_sub(freed);
        let (pending_removal_bytes, bytes) =
            (self.pending_removal_bytes, std::mem::take(&mut self.read_bytes));
        // Memory is short in every other second, and the CPUs are saturated in every third.
        let second = now.since(Instant::ZERO).as_secs();
        self.delays.retain(|(_, end)| now < *end);
        let writes = self.delays.first().map_or(Duration::ZERO, |(start, _)| now.since(*start));
        let stall = DiskStall { writes, reads: Duration::ZERO };
        self.complete_steps(now);
        let mut disks = vec![DiskSample { stall, ..self.steps }; DIRECTORIES];
        disks[0].pending_removal_bytes = pending_removal_bytes;
        IoSample {
            disks,
            cold_reads: (bytes > 0).then_some(ColdReads { bytes, turn_delay }),
            turn_delay,
            memory: Some(Space { total_bytes: 100, usable_bytes: second % 2 * 100 }),
            is_cpu_saturated: second % 3 == 2,
        }
    }

    /// An operation that stores records begins now, and completes at `end`.
    pub(crate) fn add_delay(&mut self, now: Instant, end: Instant) {
        self.delays.push((now, end));
    }

    /// A read begins now, and completes at `end`.
    pub(crate) fn add_read(&mut self, now: Instant, end: Instant, bytes: u32) {
        if bytes <= STEP_READ_BYTES_MAX {
            self.start_step(Step { start: now, end, is_write_back: false });
        }
    }

    /// A write-back begins now, and completes at `end`. It counts as one request, and never waits
    /// for the limit on those.
    pub(crate) fn add_write_back(&mut self, now: Instant, end: Instant) {
        self.add_delay(now, end);
        self.start_step(Step { start: now, end, is_write_back: true });
        let requests = self.running.iter().filter(|it| it.is_write_back).count() as u64;
        let limit = self.rates.disks.first().and_then(|it| it.write_back_requests);
        self.steps.limited_steps += u64::from(limit.is_some_and(|limit| requests >= limit));
    }

    pub(crate) fn set_rates(&mut self, rates: &IoRates) {
        self.rates.clone_from(rates);
        assert!(rates.cold_reads != Some(0), "cold reads starve");
        assert!(
            rates.disks.iter().all(|it| it.write_back_requests != Some(0)),
            "write-back starves"
        );
        let needed = self.pending_removal_bytes / REMOVAL_SECONDS_MAX;
        assert!(self.removal_rate().is_none_or(|it| it >= needed), "removals lag: {rates:?}");
    }

    /// The time that an operation waits for the budget. `mono` is the node's own time.
    pub(crate) fn pace(&self, operation: &RemoteOperation, mono: Instant) -> Duration {
        let (RemoteOperation::Copy(upload), Some(budget)) = (operation, self.budget()) else {
            return Duration::ZERO;
        };
        let account = budget.account(WorkClass::Uploads);
        account.charge(mono, upload.log.len());
        account.delay(mono)
    }

    /// That of the first log directory.
    pub(crate) fn budget(&self) -> Option<&DiskBudget> {
        self.rates.budgets.first()
    }

    fn start_step(&mut self, step: Step) {
        self.complete_steps(step.start);
        self.steps.started_steps += 1;
        self.running.push(step);
    }

    fn complete_steps(&mut self, now: Instant) {
        let (count, time) = &mut self.steps.steps;
        for step in self.running.extract_if(.., |it| it.end <= now) {
            *count += 1;
            *time += step.end.since(step.start);
        }
    }

    fn removal_rate(&self) -> Option<u64> {
        self.budget()?.floor(WorkClass::Removals)
    }
}
