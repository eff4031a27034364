//! Keeps the write-backs, readahead and metadata operations of one disk within the scheduler's
//! limits, and measures the latency of the first two (decision 0075). All threads share it.

use std::cell::Cell;
use std::io;
use std::num::NonZeroUsize;
use std::ops::Range;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use base::{Duration, Instant, Locked};
use io_api::{DiskAccount, DiskBudget, DiskLimits, DiskSample, OPERATION_BYTES_MIN, WorkClass};
use uring::{JobQueue, OpenFile, REQUEST_BYTES};

use super::commit_gate::CommitGate;
use crate::clock::Clock;

/// The most readahead after a cache miss.
pub(crate) const READAHEAD_BYTES: u64 = 2 << 20;
/// The longest wait for the budget. Each connection then still reads about 2 MiB/s, which a
/// response of 50 MiB needs to arrive within a client's default timeout.
const READ_DELAY_MAX: Duration = Duration::from_millis(125);

thread_local! {
    /// How much of its [`DiskLimits::metadata_slice`] the thread has used.
    static USED_SLICE: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

pub(crate) struct DiskThrottle {
    write_backs: JobQueue,
    running_write_backs: AtomicU64,
    gate: CommitGate,
    /// There is no limit until the scheduler has passed its budget.
    readahead: OnceLock<DiskAccount>,
    state: Locked<State>,
}

#[derive(Default)]
struct State {
    limits: DiskLimits,
    sample: DiskSample,
}

impl DiskThrottle {
    pub(super) fn new(write_backs: JobQueue) -> Self {
        let (gate, readahead, state) = Default::default();
        Self { write_backs, running_write_backs: 0.into(), gate, readahead, state }
    }

    /// Has only the figures of steps and delayed writes.
    pub(super) fn sample(&self) -> DiskSample {
        self.state.with(|state| state.sample)
    }

    pub(super) fn set_limits(&self, limits: DiskLimits) {
        assert!(limits.write_back_requests != Some(0), "write-back would starve");
        self.state.with(|state| state.limits = limits);
        let jobs = limits.write_back_requests.and_then(|it| NonZeroUsize::new(it as usize));
        self.write_backs.throttle(jobs);
    }

    pub(super) fn set_budget(&self, budget: &DiskBudget) {
        self.readahead.get_or_init(|| budget.account(WorkClass::Readahead));
    }

    /// Calls `write` for consecutive parts of `range`, until one fails. The running write-backs
    /// divide the permitted requests equally.
    pub(super) fn write_back(
        &self,
        clock: Clock,
        file: &OpenFile,
        Range { mut start, end }: Range<u64>,
        mut write: impl FnMut(u64, u32) -> io::Result<()>,
    ) -> io::Result<()> {
        self.running_write_backs.fetch_add(1, Relaxed);
        let mut result = Ok(());
        while start < end && result.is_ok() {
            let running = self.running_write_backs.load(Relaxed);
            let next = self.state.with(|state| state.start_write_back(start..end, running));
            let time;
            (result, time) = self.transfer(clock, file, || write(start, (next - start) as u32));
            self.state.with(|state| state.end_step(time));
            start = next;
        }
        self.running_write_backs.fetch_sub(1, Relaxed);
        result
    }

    /// Performs a write-back or an uncached read. Its time excludes the wait for a sync.
    pub(super) fn transfer<R>(
        &self,
        clock: Clock,
        file: &OpenFile,
        call: impl FnOnce() -> R,
    ) -> (R, Duration) {
        let timed = || {
            let started = clock.mono();
            (call(), clock.mono().since(started))
        };
        if file.is_on_ext4() { self.gate.transfer(clock.mono(), timed) } else { timed() }
    }

    /// Performs the sync of a file or directory.
    pub(super) fn sync<R>(&self, clock: Clock, call: impl FnOnce() -> R) -> R {
        if self.state.with(|state| state.limits.empties_queue_before_syncs) {
            self.gate.sync(|| clock.mono(), call)
        } else {
            call()
        }
    }

    /// Charges a metadata operation to the calling thread. Returns whether its slice has ended.
    pub(super) fn ends_slice(&self, time: Duration) -> bool {
        let Some(slice) = self.state.with(|state| state.limits.metadata_slice) else {
            return false;
        };
        let used = USED_SLICE.get() + time;
        USED_SLICE.set(if used < slice { used } else { Duration::ZERO });
        used >= slice
    }

    /// Counts a write on a disk thread, if it has taken milliseconds.
    pub(super) fn add_write(&self, time: Duration) {
        if time >= recording::SHORT_MIN {
            self.state.with(|state| state.sample.write_delay += time);
        }
    }

    /// Counts an uncached read as a step, unless its size leaves its time without meaning.
    pub(super) fn add_read(&self, bytes: u32, time: Duration) {
        if u64::from(bytes) <= REQUEST_BYTES {
            self.state.with(|state| state.add_step(time));
        }
    }

    /// Charges one readahead to the budget, and returns when it may start.
    pub(crate) fn reserve_read(&self, now: Instant) -> Instant {
        let Some(account) = self.readahead.get() else { return now };
        // Readers that do not wait for a longer debt must not add to it, or it would never end.
        if account.delay(now) >= READ_DELAY_MAX {
            return now + READ_DELAY_MAX;
        }
        now + account.charge(now, self.window_bytes() as usize).min(READ_DELAY_MAX)
    }

    /// Follows [`Self::reserve_read`] on a disk thread, and corrects its charge.
    pub(super) fn read_ahead(&self, clock: Clock, file: &OpenFile, needed: Range<u64>) {
        let window_bytes = self.window_bytes();
        let (bytes, time) = self.transfer(clock, file, || file.read_ahead(needed, window_bytes));
        if bytes > 0 {
            self.state.with(|state| state.add_step(time));
        }
        let Some(account) = self.readahead.get() else { return };
        // Another connection may have read the same range meanwhile, which then costs nothing.
        let cost = if bytes > 0 { bytes.max(OPERATION_BYTES_MIN as u64) } else { 0 };
        match cost.checked_sub(window_bytes) {
            Some(excess) => _ = account.charge_part(clock.mono(), excess as usize),
            None => account.refund((window_bytes - cost) as usize),
        }
    }

    /// The readahead after one cache miss, in whole requests.
    fn window_bytes(&self) -> u64 {
        let bytes = self.readahead.get().and_then(DiskAccount::read_bytes);
        bytes.unwrap_or(READAHEAD_BYTES).clamp(1, READAHEAD_BYTES).next_multiple_of(REQUEST_BYTES)
    }
}

impl State {
    /// Returns where the step ends.
    fn start_write_back(&mut self, left: Range<u64>, running: u64) -> u64 {
        self.sample.started_steps += 1;
        let Some(requests) = self.limits.write_back_requests else { return left.end };
        let end = uring::page_start(left.start) + (requests / running).max(1) * REQUEST_BYTES;
        self.sample.limited_steps += u64::from(end < left.end || running >= requests);
        end.min(left.end)
    }

    fn end_step(&mut self, time: Duration) {
        self.sample.steps = (self.sample.steps.0 + 1, self.sample.steps.1 + time);
    }

    /// Counts a step that was not known to be one when it started.
    fn add_step(&mut self, time: Duration) {
        self.sample.started_steps += 1;
        self.end_step(time);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn throttle(limits: DiskLimits) -> DiskThrottle {
        let pool = uring::ThreadPool::start("test", &[1], |_| ()).unwrap();
        let throttle = DiskThrottle::new(pool.queue(0));
        throttle.set_limits(limits);
        throttle
    }

    #[test]
    fn metadata_operations_end_a_slice_only_while_there_is_a_limit() {
        let ends = |metadata_slice| {
            let throttle = throttle(DiskLimits { metadata_slice, ..DiskLimits::default() });
            [60, 60, 60, 900, 60].map(|micros| throttle.ends_slice(Duration::from_micros(micros)))
        };
        assert_eq!(ends(None), [false; 5]);
        assert_eq!(ends(Some(Duration::from_micros(100))), [false, true, false, true, false]);
    }

    #[test]
    fn a_write_back_takes_its_share_of_the_requests_and_ends_at_an_error() {
        let directory = tempfile::tempdir().unwrap();
        let file = OpenFile::open(&directory.path().join("f"), true, &Default::default()).unwrap();
        for (write_back_requests, others, fails, expected) in [
            (None, 0, false, &[(0, 5)][..]),
            (Some(4), 0, false, &[(0, 4), (4, 1)]),
            (Some(4), 1, false, &[(0, 2), (2, 2), (4, 1)]),
            (Some(4), 9, true, &[(0, 1)]),
        ] {
            let throttle = throttle(DiskLimits { write_back_requests, ..DiskLimits::default() });
            throttle.running_write_backs.store(others, Relaxed);
            let mut steps = Vec::new();
            let range = 0..5 * REQUEST_BYTES;
            let result = throttle.write_back(Clock::start(), &file, range, |at, length| {
                steps.push((at / REQUEST_BYTES, u64::from(length) / REQUEST_BYTES));
                if fails { Err(io::Error::other("EIO")) } else { Ok(()) }
            });
            assert_eq!((&steps[..], result.is_err()), (expected, fails));
            assert_eq!(throttle.sample().steps.0, steps.len() as u64);
        }
    }

    #[test]
    fn only_slow_writes_are_delays_and_only_small_reads_are_steps() {
        let throttle = throttle(DiskLimits::default());
        for (ms, bytes) in [(1, 4_096), (7, 256 << 10), (30, 1 << 20)] {
            throttle.add_write(Duration::from_millis(ms));
            throttle.add_read(bytes, Duration::from_millis(ms));
        }
        let DiskSample { write_delay, steps, started_steps, .. } = throttle.sample();
        assert_eq!(write_delay, Duration::from_millis(37));
        assert_eq!((steps, started_steps), ((2, Duration::from_millis(8)), 2));
    }

    #[test]
    fn readers_share_the_rate_and_each_waits_for_a_bounded_time() {
        let (throttle, budget) = (throttle(DiskLimits::default()), DiskBudget::default());
        let limits = io_api::ClassLimits { floor: 20 * REQUEST_BYTES, read_bytes: 1 };
        budget.set(Instant::ZERO, 3.0 * REQUEST_BYTES as f64, |_| Some(limits));
        throttle.set_budget(&budget);
        let wait = |()| throttle.reserve_read(Instant::ZERO).since(Instant::ZERO).as_millis();
        assert_eq!([(); 5].map(wait), [0, 50, 100, 125, 125]);
        assert!([(); 1_000].map(wait).iter().all(|ms| *ms <= 125));
        let later = Instant::ZERO + Duration::from_millis(400);
        assert_eq!(throttle.reserve_read(later), later, "the debt is bounded too");
    }
}
