//! Measures a core's busy time and its stalls, from the clock readings that its loop takes anyway.

use base::Duration;
use io_api::{Instant, ShardId};
use recording::{Entry, Event, Peak, Recorder, SHORT_MIN, STALL_MIN, StallKind};

use crate::counters::Counters;

/// Reading the CPU time is a system call, so this much busy time lies between two readings.
const CPU_READING_NANOS: u64 = 5_000_000;
const SHORT_NANOS_MIN: u64 = SHORT_MIN.as_nanos() as u64;
/// At the log level TRACE, each turn with this much CPU time is logged.
const TRACED_NANOS_MIN: u64 = 1_000_000;

/// Counts the time of turns. Spinning, polling and sleeping are idle time.
#[derive(Debug)]
pub(crate) struct LoadMeter {
    turn_started: Option<Instant>,
    /// While the core is idle, when its next turn must start.
    due: Instant,
    /// The thread's CPU time and busy time in nanoseconds, at a recent moment.
    reading: (u64, u64),
    cpu_nanos: fn() -> u64,
    /// Shorter turns only count as busy time. It is 0 while turns are traced.
    examined_nanos_min: u64,
    /// The thread's CPU time at the end of the last traced turn.
    traced_cpu_nanos: u64,
    /// Of the turns, and of their delays.
    peak: Peak,
    /// See [`io_api::IoSample::turn_delay`].
    delay: Duration,
    recorder: Recorder,
    shard: ShardId,
}

impl LoadMeter {
    pub(crate) fn new(recorder: Recorder, shard: ShardId) -> Self {
        Self {
            turn_started: None,
            due: Instant::FAR_FUTURE,
            reading: (0, 0),
            cpu_nanos: uring::thread_cpu_nanos,
            examined_nanos_min: SHORT_NANOS_MIN,
            traced_cpu_nanos: 0,
            peak: Peak::default(),
            delay: Duration::ZERO,
            recorder,
            shard,
        }
    }

    /// Also ends the previous turn, unless the core was idle in between.
    #[inline]
    pub(crate) fn start_turn(&mut self, now: Instant, counters: &Counters) {
        if self.turn_started.is_none() && now > self.due && now.since(self.due) >= SHORT_MIN {
            self.count_stall(now, now.since(self.due), StallKind::Paused, counters);
        }
        self.end_turn(now, counters);
        self.turn_started = Some(now);
    }

    /// Called when the core runs out of work.
    #[inline]
    pub(crate) fn end_turn(&mut self, now: Instant, counters: &Counters) {
        let Some(started) = self.turn_started.take() else { return };
        let nanos = now.as_nanos().saturating_sub(started.as_nanos());
        counters.busy_nanos.add(nanos);
        if nanos >= self.examined_nanos_min {
            self.examine_turn(now, nanos, counters);
        }
    }

    /// Follows [`Self::end_turn`], with the end of the wait.
    #[inline]
    pub(crate) fn expect_turn(&mut self, due: Instant) {
        self.due = due;
    }

    /// Keeps the CPU time recent enough to judge a long turn. Call it before a turn.
    pub(crate) fn sample(&mut self, now: Instant, counters: &Counters) {
        self.start_turn(now, counters);
        let is_traced = tracing::enabled!(tracing::Level::TRACE);
        self.examined_nanos_min = if is_traced { 0 } else { SHORT_NANOS_MIN };
        if counters.busy_nanos.read() >= self.reading.1 + CPU_READING_NANOS {
            self.read_time_off_cpu(counters);
        }
    }

    /// The total time of the long turns and late wake-ups since the last call.
    pub(crate) fn take_delay(&mut self) -> Duration {
        std::mem::take(&mut self.delay)
    }

    /// The part of the busy time since the last reading in which the thread did not run.
    fn read_time_off_cpu(&mut self, counters: &Counters) -> u64 {
        let new = ((self.cpu_nanos)(), counters.busy_nanos.read());
        let old = std::mem::replace(&mut self.reading, new);
        (new.1 - old.1).saturating_sub(new.0.saturating_sub(old.0))
    }

    #[cold]
    fn examine_turn(&mut self, now: Instant, nanos: u64, counters: &Counters) {
        if self.examined_nanos_min == 0
            && let used @ TRACED_NANOS_MIN.. = self.take_cpu_nanos(nanos)
        {
            tracing::trace!(shard = self.shard.0, cpu_micros = used / 1_000, "long turn");
        }
        if nanos < SHORT_NANOS_MIN {
            return;
        }
        let time = Duration::from_nanos(nanos);
        let is_blocked = time < STALL_MIN || self.read_time_off_cpu(counters) >= nanos / 2;
        let kind = if is_blocked { StallKind::Blocked } else { StallKind::Busy };
        self.count_stall(now, time, kind, counters);
    }

    /// The CPU time of a traced turn of this length. The core may have spun or polled before it.
    fn take_cpu_nanos(&mut self, nanos: u64) -> u64 {
        let before = std::mem::replace(&mut self.traced_cpu_nanos, (self.cpu_nanos)());
        nanos.min(self.traced_cpu_nanos - before)
    }

    #[cold]
    fn count_stall(&mut self, now: Instant, time: Duration, kind: StallKind, counters: &Counters) {
        self.delay += time;
        if time >= STALL_MIN {
            counters.stalls.add(1);
            counters.stall_nanos.add(time.as_nanos() as u64);
        } else if !self.peak.raise(now, time) {
            return;
        }
        self.recorder.add(Entry::new(now, time, Event::Stall { shard: self.shard.0, kind }));
    }
}

#[cfg(test)]
mod tests {
    use recording::{Archivist, Query};

    use super::*;

    fn at(ms: u64) -> Instant {
        Instant::ZERO + Duration::from_millis(ms)
    }

    fn meter() -> (LoadMeter, Counters) {
        (LoadMeter::new(Recorder::default(), ShardId(3)), Counters::default())
    }

    #[test]
    fn long_turns_and_late_wake_ups_add_up_to_the_delay() {
        let (mut meter, counters) = meter();
        for (start, end, due) in [(0, 1, 10), (11, 14, 20), (25, 26, 99)] {
            meter.start_turn(at(start), &counters);
            meter.end_turn(at(end), &counters);
            meter.expect_turn(at(due));
        }
        assert_eq!([(); 2].map(|()| meter.take_delay().as_millis()), [3 + 5, 0]);
    }

    #[test]
    fn a_traced_turn_counts_neither_preemption_nor_polling_and_a_short_one_is_no_delay() {
        let (mut meter, counters) = meter();
        (meter.examined_nanos_min, meter.cpu_nanos) = (0, || 100);
        [0, 1].into_iter().for_each(|ms| meter.start_turn(at(ms), &counters));
        assert_eq!(meter.take_delay(), Duration::ZERO);
        meter.cpu_nanos = || 130;
        assert_eq!(meter.take_cpu_nanos(500), 30);
        meter.cpu_nanos = || 900;
        assert_eq!(meter.take_cpu_nanos(20), 20);
    }

    #[test]
    fn idle_time_is_not_busy_and_only_a_long_turn_is_a_stall() {
        let (mut meter, counters) = meter();
        meter.start_turn(at(10), &counters);
        meter.start_turn(at(59), &counters);
        meter.end_turn(at(60), &counters);
        meter.expect_turn(at(951));
        meter.start_turn(at(1000), &counters);
        meter.start_turn(at(1070), &counters);
        let read = counters.read();
        assert_eq!((read.busy_nanos, read.stalls, read.stall_nanos), (120_000_000, 1, 70_000_000));
    }

    #[test]
    fn the_longest_short_turn_of_a_second_is_recorded_and_is_no_stall() {
        let (mut meter, counters) = meter();
        [0, 1, 4, 13, 18].into_iter().for_each(|ms| meter.start_turn(at(ms), &counters));
        let busy = recording::ShardBusy { percent: 5, ..Default::default() };
        meter.recorder.set_busy(ShardId(3), busy);
        Archivist::new(meter.recorder.clone(), 4).archive(base::Now { mono: at(0), wall_ms: 0 });
        let entries = Query::ALL.run(&meter.recorder, 1, 4, 0).entries().unwrap();
        let event = Event::Stall { shard: 3, kind: StallKind::Blocked };
        assert_eq!(entries, [Entry { start_ms: 4, duration_ms: 9, count: 1, event }]);
        assert_eq!(counters.stalls.read(), 0);
    }

    #[test]
    fn a_late_turn_is_a_stall_and_the_cpu_time_tells_long_turns_apart() {
        let (mut meter, counters) = meter();
        meter.cpu_nanos = || 90_000_000;
        meter.expect_turn(at(100));
        [2_100, 2_200, 2_500].into_iter().for_each(|ms| meter.start_turn(at(ms), &counters));
        assert_eq!((counters.stalls.read(), counters.stall_nanos.read()), (3, 2_400_000_000));
        Archivist::new(meter.recorder.clone(), 4).archive(base::Now { mono: at(0), wall_ms: 0 });
        let page = Query::ALL.run(&meter.recorder, 1, 4, 0);
        let stalls = page.entries().unwrap().into_iter().map(|it| (it.duration_ms, it.event));
        let expected =
            [(2_000, StallKind::Paused), (100, StallKind::Busy), (300, StallKind::Blocked)];
        let expected = expected.map(|(ms, kind)| (ms, Event::Stall { shard: 3, kind }));
        assert_eq!(Vec::from_iter(stalls), expected);
    }
}
