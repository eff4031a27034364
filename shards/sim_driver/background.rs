//! What the disk scheduler learns of a simulated process, and the checks of the rates that it sets.
//!
//! Copies take the time that their rate demands. Discarded files disappear at once, as small ones
//! do in production, but their bytes stay pending until the rate has paid for them. There is no
//! page cache, so all file reads for sends count as cold, and none is postponed.

use base::{Duration, Instant};
use io_api::{
    ColdReads, DiskSample, DiskStall, IoRates, IoSample, RemoteOperation, Space, WorkClass,
};

/// The longest time that a rate may need for the pending removals.
const REMOVAL_SECONDS_MAX: u64 = 30;
/// The log directories for which a sample has figures.
const DIRECTORIES: usize = 4;

/// The node has one disk, which is reported as its first log directory. All of them report a stall.
#[derive(Debug, Default)]
pub(crate) struct Background {
    pub(crate) pending_removal_bytes: u64,
    pub(crate) read_bytes: u64,
    /// When each pending sync, write and write-back began, and when it will complete.
    delays: Vec<(Instant, Instant)>,
    rates: IoRates,
    sampled_at: Instant,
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
        let mut disks = vec![DiskSample { stall, ..DiskSample::default() }; DIRECTORIES];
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

    pub(crate) fn set_rates(&mut self, rates: &IoRates) {
        self.rates.clone_from(rates);
        assert!(rates.cold_reads != Some(0), "cold reads starve");
        let needed = self.pending_removal_bytes / REMOVAL_SECONDS_MAX;
        assert!(self.removal_rate().is_none_or(|it| it >= needed), "removals lag: {rates:?}");
    }

    /// The time that an operation waits for the budget. `mono` is the node's own time.
    pub(crate) fn pace(&self, operation: &RemoteOperation, mono: Instant) -> Duration {
        let (RemoteOperation::Copy(upload), Some(budget)) = (operation, self.rates.budgets.first())
        else {
            return Duration::ZERO;
        };
        let account = budget.account(WorkClass::Uploads);
        account.charge(mono, upload.log.len());
        account.delay(mono)
    }

    fn removal_rate(&self) -> Option<u64> {
        self.rates.budgets.first()?.floor(WorkClass::Removals)
    }
}
