//! Measures a core's busy time, from the clock readings that its loop takes anyway.

use base::Duration;
use io_api::Instant;

use crate::counters::Counters;

/// A turn of this length delays every request of the core noticeably.
const STALL_MIN: Duration = Duration::from_millis(50);

/// Counts the time of turns. Spinning, polling and sleeping are idle time.
#[derive(Debug, Default)]
pub(crate) struct LoadMeter {
    turn_started: Option<Instant>,
}

impl LoadMeter {
    /// Also ends the previous turn, unless the core was idle in between.
    #[inline]
    pub(crate) fn start_turn(&mut self, now: Instant, counters: &Counters) {
        self.end_turn(now, counters);
        self.turn_started = Some(now);
    }

    /// Called when the core runs out of work.
    #[inline]
    pub(crate) fn end_turn(&mut self, now: Instant, counters: &Counters) {
        let Some(started) = self.turn_started.take() else { return };
        let nanos = now.as_nanos().saturating_sub(started.as_nanos());
        counters.busy_nanos.add(nanos);
        if u128::from(nanos) >= STALL_MIN.as_nanos() {
            counters.stalls.add(1);
            counters.stall_nanos.add(nanos);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_time_is_not_busy_and_only_a_long_turn_is_a_stall() {
        let (mut meter, counters) = (LoadMeter::default(), Counters::default());
        let at = |ms| Instant::ZERO + Duration::from_millis(ms);
        meter.start_turn(at(10), &counters);
        meter.start_turn(at(59), &counters);
        meter.end_turn(at(60), &counters);
        meter.start_turn(at(1000), &counters);
        meter.start_turn(at(1070), &counters);
        let read = counters.read();
        assert_eq!((read.busy_nanos, read.stalls, read.stall_nanos), (120_000_000, 1, 70_000_000));
    }
}
