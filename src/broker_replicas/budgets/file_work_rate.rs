//! Adapts the rate at which the logs of one directory are created, sealed and removed to the delay
//! that this work causes appends (decision 0075). Any shard's sample advances it, once per
//! interval.

use base::{Duration, Instant};
use io_api::BUSY_SAMPLE_INTERVAL;

/// The logs per second with which the work begins, and to which delays can reduce it.
const RATE_MIN: f64 = 125.0;
/// Without delays, the rate reaches 1,000 logs per second within a second.
const INCREASE: f64 = 1.25;
const DECREASE: f64 = 0.5;
/// The rate rises only while the work uses this share of it.
const USED_SHARE: f64 = 0.5;
/// The work is at fault for the delays of an interval that exceed twice the usual ones by this.
const DELAY_MARGIN: Duration = Duration::from_millis(4);
/// The usual delay is a moving average over about this many intervals without such work.
const USUAL_INTERVALS: u32 = 16;
/// The work has ended after this time without a start.
const IDLE_AFTER: Duration = Duration::from_secs(1);

/// The measurements of one shard.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct WorkSample {
    /// See [`io_api::IoSample::turn_delay`].
    pub(crate) turn_delay: Duration,
    /// See [`io_api::DiskSample::write_delay`].
    pub(crate) write_delay: Duration,
    /// The logs that all shards have started within the rate, since the node's start.
    pub(crate) started: u64,
}

#[derive(Debug, Default)]
pub(crate) struct FileWorkRate {
    rate: f64,
    /// The sample with which the current interval began.
    first: WorkSample,
    began_at: Instant,
    /// The sum of all shards in that interval.
    turn_delay: Duration,
    usual_delay: Duration,
    idle_at: Instant,
}

impl FileWorkRate {
    /// Returns the limit for a busy directory, in logs per second.
    pub(crate) fn on_sample(&mut self, now: Instant, sample: WorkSample) -> f64 {
        self.turn_delay += sample.turn_delay;
        // A shard that was preempted can bring an older sample.
        if now >= self.began_at + BUSY_SAMPLE_INTERVAL
            && sample.write_delay >= self.first.write_delay
        {
            self.adjust(now, sample);
            (self.first, self.began_at, self.turn_delay) = (sample, now, Duration::ZERO);
        }
        self.rate.max(RATE_MIN)
    }

    fn adjust(&mut self, now: Instant, sample: WorkSample) {
        let delay = self.turn_delay + (sample.write_delay - self.first.write_delay);
        let started = sample.started.saturating_sub(self.first.started);
        if started > 0 {
            self.idle_at = now + IDLE_AFTER;
        } else if now >= self.idle_at {
            self.usual_delay = (self.usual_delay * (USUAL_INTERVALS - 1) + delay) / USUAL_INTERVALS;
            self.rate = RATE_MIN;
            return;
        }
        let rate = self.rate.max(RATE_MIN);
        let reached = started as f64 / now.since(self.began_at).as_secs_f64();
        if delay > 2 * self.usual_delay + DELAY_MARGIN {
            self.rate = rate.min(reached) * DECREASE;
        } else if reached >= rate * USED_SHARE {
            self.rate = rate * INCREASE;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Default)]
    struct Directory {
        controller: FileWorkRate,
        sample: WorkSample,
        now: Instant,
        rate: f64,
    }

    impl Directory {
        /// One interval, in which two shards are each delayed for `ms`, and so are the writes.
        fn step(&mut self, started: f64, (turn_ms, write_ms): (u64, u64)) -> f64 {
            self.sample.started += started as u64;
            self.sample.turn_delay = Duration::from_millis(turn_ms);
            self.sample.write_delay += Duration::from_millis(write_ms);
            for _ in 0..2 {
                self.now = self.now + BUSY_SAMPLE_INTERVAL / 2;
                self.rate = self.controller.on_sample(self.now, self.sample);
            }
            self.rate
        }

        /// The mean rate of ten seconds of work, and the intervals in which it causes delays.
        fn work(&mut self, capacity: f64, usual_ms: u64, caused: (u64, u64)) -> (u64, usize) {
            (0..100).for_each(|_| _ = self.step(0.0, (usual_ms, 0)));
            let rates = [(); 100].map(|()| {
                let rate = self.rate.min(5_000.0);
                let (turn_ms, write_ms) = if rate > capacity { caused } else { (0, 0) };
                self.step(rate / 10.0, (usual_ms + turn_ms, write_ms));
                rate
            });
            let mean = rates.iter().sum::<f64>() / 100.0;
            (mean as u64, rates.iter().filter(|it| **it > capacity).count())
        }
    }

    #[test]
    fn the_work_settles_below_the_rate_that_delays_turns_or_writes() {
        for caused in [(3, 0), (0, 5)] {
            let (rate, delays) = Directory::default().work(600.0, 0, caused);
            assert!((400..600).contains(&rate) && delays < 25, "{caused:?}: {rate}, {delays}");
        }
    }

    #[test]
    fn delays_that_exist_without_the_work_do_not_slow_it() {
        assert!(Directory::default().work(0.0, 30, (20, 0)).0 > 4_000);
        assert_eq!(Directory::default().work(0.0, 30, (40, 0)).0, 125);
    }

    #[test]
    fn new_work_begins_slowly_and_an_unused_rate_does_not_rise() {
        let mut directory = Directory::default();
        directory.work(f64::MAX, 0, (0, 0));
        assert!(directory.step(0.0, (0, 0)) > 5_000.0);
        (0..10).for_each(|_| _ = directory.step(0.0, (0, 0)));
        assert_eq!([(); 50].map(|()| directory.step(2.0, (0, 0))), [RATE_MIN; 50]);
    }
}
