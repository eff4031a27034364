//! Keeps the queue of one disk short, by adapting the limit on write-back and the shared rate of
//! background work to its measured latency (decisions 0075 and 0113). Any shard's sample advances
//! it, once per interval.
//!
//! The latency is that of *steps*: single write-backs, readaheads and small uncached reads, each of
//! a bounded size.

use base::{Duration, Instant};
use io_api::{BUSY_SAMPLE_INTERVAL, DiskLimits, DiskSample};

/// The time that a step may spend in the disk's queue, or half the base latency if that is more.
const QUEUE_DELAY: Duration = Duration::from_millis(5);
/// A latency that lasts this long at the lowest limits is the disk's own.
const REBASE_AFTER: Duration = Duration::from_millis(1_500);
/// A lower latency moves the base by this fraction, because a disk's cache can absorb a few steps.
const BASE_DECAY_DIVISOR: u32 = 8;
/// A disk is saturated once it has had a queue for this long, and for some time afterwards.
const SATURATED_AFTER: Duration = Duration::from_millis(700);
const SATURATED_FOR: Duration = Duration::from_secs(2);
/// The first write-backs are those of a node that catches up, just as it joins the ISRs.
const REQUESTS_INITIAL: f64 = 2.0;
/// The disk threads cannot use a higher limit on write-back.
const REQUESTS_MAX: f64 = 192.0;
/// With these factors, a disk under excess demand is slow in about one of five intervals.
const DECREASE: f64 = 0.7;
const INCREASE: f64 = 1.1;
const CALM_INCREASE: f64 = 2.0;
/// The shared rate rises only while it is below this multiple of what the work reaches.
const HEADROOM: f64 = 4.0;
/// After this time without a slow interval, a limit that is in use doubles with each.
const CALM_AFTER: Duration = Duration::from_secs(2);
/// The lowest shared rate, in bytes per second. Each class of work has its floor besides.
const SHARED_RATE_MIN: f64 = (1 << 20) as f64;
/// Up to this shared rate, the work is as good as confined to its floors.
const SHARED_RATE_LOW: f64 = 4.0 * SHARED_RATE_MIN;
/// The kernel would let a thread that creates or removes logs keep a shard's CPU for milliseconds.
const METADATA_SLICE: Duration = Duration::from_micros(200);
/// A disk with a higher base latency would be idle for long during the round trips of a sync.
const EMPTIED_QUEUE_BASE_MAX: Duration = Duration::from_millis(12);

/// What the limits must leave room for.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Demand {
    /// Whether there are producers to protect. Otherwise, background work has no limits.
    pub(crate) is_busy: bool,
    /// See [`io_api::DiskBudget::transferred_bytes`].
    pub(crate) transferred_bytes: u64,
    /// Whether appends are about to wait for write-back, so that its throughput matters most.
    pub(crate) is_behind: bool,
}

#[derive(Debug, Default)]
pub(crate) struct DiskLatency {
    sample: DiskSample,
    sampled_at: Instant,
    /// The latency without a queue. It stays zero on a disk that is faster than [`QUEUE_DELAY`].
    base: Duration,
    /// `None` until the first adjustment.
    requests: Option<f64>,
    background: BackgroundRate,
    calm_at: Instant,
    /// For how long the disk has been slow in total, since the limits became the lowest.
    slow_at_floor: Duration,
    /// For how long it has been slow, or has had write-backs waiting.
    queued: Duration,
    saturated_until: Instant,
    saturated_time: Duration,
    behind_until: Instant,
}

/// The rate that the classes of background work share, in bytes per second.
#[derive(Debug, Default)]
struct BackgroundRate {
    limit: f64,
    /// What the work has reached in the last interval, with its floors.
    reached: f64,
    /// [`Demand::transferred_bytes`] at the end of that interval.
    bytes: u64,
}

impl BackgroundRate {
    fn limit(&self) -> f64 {
        self.limit.max(SHARED_RATE_MIN)
    }

    fn end_interval(&mut self, elapsed: Duration, bytes: u64) {
        self.reached = bytes.saturating_sub(self.bytes) as f64 / elapsed.as_secs_f64();
        self.bytes = bytes.max(self.bytes);
    }

    /// Whether lower limits could not shorten the disk's queue.
    fn is_lowest(&self, demand: Demand) -> bool {
        self.reached == 0.0 || demand.is_busy && self.limit <= SHARED_RATE_LOW
    }

    /// The limit falls below what was reached. That counts as at least half of the limit, because
    /// the work may have paused for other reasons.
    fn on_slow_interval(&mut self) {
        self.limit = self.reached.clamp(self.limit() / 2.0, self.limit()) * DECREASE;
    }

    fn on_fast_interval(&mut self, elapsed: Duration, is_calm: bool) {
        self.limit = if self.limit() >= self.reached * HEADROOM {
            // An unused limit fades, so that new work does not begin with a burst.
            self.limit() / (1.0 + elapsed.as_secs_f64())
        } else if is_calm {
            self.limit().max(self.reached) * CALM_INCREASE
        } else {
            self.limit() * INCREASE
        };
    }
}

impl DiskLatency {
    pub(crate) fn on_sample(
        &mut self,
        now: Instant,
        sample: DiskSample,
        demand: Demand,
    ) -> DiskLimits {
        if demand.is_behind {
            self.behind_until = now + SATURATED_FOR;
        }
        // A shard that was preempted can bring an older sample.
        if now >= self.sampled_at + BUSY_SAMPLE_INTERVAL && sample.steps >= self.sample.steps {
            self.saturated_time += self.saturated_until.min(now).since(self.sampled_at);
            self.adjust(now, sample, demand);
            (self.sample, self.sampled_at) = (sample, now);
        }
        let requests = self.requests.unwrap_or(REQUESTS_INITIAL) as u64;
        DiskLimits {
            write_back_requests: (now >= self.behind_until).then_some(requests),
            metadata_slice: demand.is_busy.then_some(METADATA_SLICE),
            empties_queue_before_syncs: demand.is_busy
                && self.base <= EMPTIED_QUEUE_BASE_MAX
                && (self.behind_until..self.calm_at).contains(&now),
        }
    }

    /// The bytes per second that the classes of background work share.
    pub(crate) fn shared_rate(&self) -> f64 {
        self.background.limit()
    }

    /// The size of the reads of a class: what the disk transfers during a step that is not slow.
    /// A distant disk thus gets the large reads that it needs, and a narrow one a short queue.
    pub(crate) fn read_bytes(&self, floor: u64) -> u64 {
        (self.background.reached.max(floor as f64) * self.target().as_secs_f64()).ceil() as u64
    }

    pub(crate) fn is_saturated(&self, now: Instant) -> bool {
        now < self.saturated_until
    }

    /// Since the node's start.
    pub(crate) fn saturated_time(&self) -> Duration {
        self.saturated_time
    }

    fn target(&self) -> Duration {
        self.base + QUEUE_DELAY.max(self.base / 2)
    }

    fn adjust(&mut self, now: Instant, sample: DiskSample, demand: Demand) {
        let (before, elapsed) = (self.sample, now.since(self.sampled_at));
        let steps = (sample.steps.0 - before.steps.0) as u32;
        let latency = sample.steps.1.saturating_sub(before.steps.1).checked_div(steps);
        let is_stalled = steps == 0 && before.started_steps > before.steps.0;
        let is_slow = latency > Some(self.target());
        let is_limited = sample.limited_steps > before.limited_steps;
        let is_waiting = is_limited && sample.started_steps > sample.steps.0;
        // One slow step says nothing about the rest of a long interval of an idle node.
        let observed = elapsed.min(2 * BUSY_SAMPLE_INTERVAL);
        let has_queue = is_slow || is_stalled || is_waiting;
        self.queued = if has_queue { self.queued + observed } else { Duration::ZERO };
        if self.queued >= SATURATED_AFTER {
            self.saturated_until = now + SATURATED_FOR;
        }
        self.background.end_interval(elapsed, demand.transferred_bytes);
        let is_calm = now >= self.calm_at;
        let increase = if is_calm { CALM_INCREASE } else { INCREASE };
        let Some(latency) = latency else {
            // Work on cached data has no steps.
            if !is_stalled {
                self.background.on_fast_interval(elapsed, is_calm);
            }
            return;
        };
        let requests = self.requests.unwrap_or(REQUESTS_INITIAL);
        let is_at_floor = requests < 2.0 && self.background.is_lowest(demand);
        self.learn_base(
            latency,
            observed * u32::from(is_slow),
            is_at_floor && now >= self.behind_until,
        );
        if is_slow {
            self.calm_at = now + CALM_AFTER;
            // The queue is in proportion to the requests, so one step can end a long one.
            let factor = DECREASE.min(self.target().div_duration_f64(latency));
            self.requests = Some((requests * factor).max(1.0));
            self.background.on_slow_interval();
            return;
        }
        if is_limited {
            self.requests = Some((requests * increase).min(REQUESTS_MAX));
        }
        self.background.on_fast_interval(elapsed, is_calm);
    }

    /// The base rises only at the lowest limits, so that the node's own queue never counts as base.
    fn learn_base(&mut self, latency: Duration, slow_for: Duration, is_at_floor: bool) {
        self.base -= self.base.saturating_sub(latency) / BASE_DECAY_DIVISOR;
        self.slow_at_floor =
            if is_at_floor { self.slow_at_floor + slow_for } else { Duration::ZERO };
        if self.slow_at_floor >= REBASE_AFTER {
            (self.base, self.slow_at_floor) = (latency, Duration::ZERO);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: u64 = 1_000_000;
    const BUSY: Demand = Demand { is_busy: true, transferred_bytes: 0, is_behind: false };

    #[derive(Default)]
    struct Disk {
        latency: DiskLatency,
        sample: DiskSample,
        limits: DiskLimits,
        now: Instant,
    }

    impl Disk {
        /// One interval, in which a step takes `ms`. Several shards sample it.
        fn step(&mut self, ms: u64, demand: Demand) {
            self.now = self.now + BUSY_SAMPLE_INTERVAL;
            self.sample.started_steps += 1;
            self.sample.steps.0 += 1;
            self.sample.steps.1 += Duration::from_millis(ms);
            (0..3)
                .for_each(|_| self.limits = self.latency.on_sample(self.now, self.sample, demand));
        }
    }

    /// The mean of 100 results, after 600 to settle.
    fn settled(step: impl FnMut() -> u64) -> u64 {
        std::iter::repeat_with(step).take(700).collect::<Vec<_>>()[600..].iter().sum::<u64>() / 100
    }

    #[test]
    fn write_back_keeps_a_disk_of_any_latency_in_use_without_a_long_queue() {
        // The disk serves `parallel` requests in `ms`.
        for (ms, parallel, expected) in [(10, 1, 1..3), (1, 4, 4..24), (40, 32, 32..50)] {
            let mut disk = Disk::default();
            let requests = settled(|| {
                let requests = disk.limits.write_back_requests.unwrap_or(1);
                disk.sample.limited_steps += 1;
                disk.step(ms.max(ms * requests / parallel), BUSY);
                requests
            });
            assert!(expected.contains(&requests), "{ms} ms: {requests}");
        }
    }

    #[test]
    fn one_interval_ends_a_long_queue_of_write_backs() {
        for (ms, expected) in [(6, 5), (10, 4), (80, 1)] {
            let mut disk = Disk::default();
            disk.latency.requests = Some(8.0);
            disk.step(ms, BUSY);
            assert_eq!(disk.limits.write_back_requests, Some(expected), "{ms} ms");
        }
    }

    #[test]
    fn write_back_starts_without_a_queue_and_fills_a_fast_disk_within_a_second() {
        let mut disk = Disk::default();
        let limits = [(); 7].map(|()| {
            disk.sample.limited_steps += 1;
            disk.step(1, BUSY);
            disk.limits.write_back_requests
        });
        assert_eq!(limits, [4, 8, 16, 32, 64, 128, 192].map(Some));
    }

    #[test]
    fn syncs_empty_only_a_recent_queue_that_delays_producers() {
        let (idle, behind) =
            (Demand { is_busy: false, ..BUSY }, Demand { is_behind: true, ..BUSY });
        for (ms, calm_steps, demand, expected) in [
            (20, 0, BUSY, true),
            (20, 19, BUSY, true),
            (20, 20, BUSY, false),
            (1, 0, BUSY, false),
            (20, 0, idle, false),
            (20, 0, behind, false),
        ] {
            let mut disk = Disk::default();
            disk.step(ms, demand);
            (0..calm_steps).for_each(|_| disk.step(1, demand));
            assert_eq!(disk.limits.empties_queue_before_syncs, expected, "{ms} ms, {calm_steps}");
        }
    }

    #[test]
    fn syncs_do_not_empty_the_queue_of_a_distant_disk() {
        for (base_ms, expected) in [(4, true), (15, false)] {
            let mut disk = Disk::default();
            disk.latency.base = Duration::from_millis(base_ms);
            disk.step(40, BUSY);
            assert_eq!(disk.limits.empties_queue_before_syncs, expected, "{base_ms} ms");
        }
    }

    #[test]
    fn reads_follow_the_throughput_and_the_latency_of_the_disk() {
        for (ms, rate, floor, expected) in
            [(1, 20, 5, 100_000), (1, 20, 40, 200_000), (20, 20, 30, 900_000)]
        {
            let (mut disk, mut demand) = (Disk::default(), BUSY);
            for _ in 0..100 {
                demand.transferred_bytes += rate * MB / 10;
                disk.step(ms, demand);
            }
            assert!(disk.latency.read_bytes(floor * MB).abs_diff(expected) <= 1, "{ms} ms");
        }
    }

    #[test]
    fn background_work_gets_most_of_the_spare_bandwidth_and_any_rate_if_it_is_cached() {
        for (spare, expected) in
            [(Some(1_000), 800..1_000), (Some(20), 16..20), (Some(1), 5..8), (None, 3_000..3_001)]
        {
            let (mut disk, mut demand) = (Disk::default(), BUSY);
            let rate = settled(|| {
                let rate = (disk.latency.shared_rate() as u64).clamp(5 * MB, 3_000 * MB);
                demand.transferred_bytes += rate / 10;
                if let Some(spare) = spare {
                    disk.step(if rate > spare * MB { 20 * rate / (spare * MB) } else { 1 }, demand);
                } else {
                    disk.now = disk.now + BUSY_SAMPLE_INTERVAL;
                    disk.latency.on_sample(disk.now, disk.sample, demand);
                }
                rate
            });
            assert!(expected.contains(&(rate / MB)), "{spare:?} MB/s: {rate}");
        }
    }

    #[test]
    fn an_unused_shared_rate_fades_to_its_minimum() {
        let mut disk = Disk::default();
        disk.latency.background.limit = 1e9;
        (0..100).for_each(|_| disk.step(1, BUSY));
        assert_eq!(disk.latency.shared_rate() as u64, 1 << 20);
    }

    #[test]
    fn no_limit_holds_back_write_back_that_is_behind_or_the_threads_of_an_idle_disk() {
        let mut disk = Disk::default();
        disk.step(100, Demand { is_busy: false, is_behind: true, ..BUSY });
        assert_eq!(disk.limits, DiskLimits::default());
    }

    #[test]
    fn a_lasting_queue_or_a_hung_step_is_saturation_but_a_burst_is_not() {
        let mut disk = Disk::default();
        for (intervals, ms, expected) in
            [(6, 50, false), (1, 1, false), (7, 50, true), (20, 1, false)]
        {
            (0..intervals).for_each(|_| disk.step(ms, BUSY));
            assert_eq!(disk.latency.is_saturated(disk.now), expected, "{intervals} of {ms} ms");
        }
        assert_eq!(disk.latency.saturated_time(), SATURATED_FOR);
        disk.sample.started_steps += 1;
        for _ in 0..8 {
            disk.now = disk.now + BUSY_SAMPLE_INTERVAL;
            disk.latency.on_sample(disk.now, disk.sample, BUSY);
        }
        assert!(disk.latency.is_saturated(disk.now));
    }
}
