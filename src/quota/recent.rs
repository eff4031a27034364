//! A meter's usage and delays in the last 30 to 60 seconds, which is enough for a scrape to see.

use base::{Duration, Instant};

const PERIOD_NANOS: u64 = 30_000_000_000;
/// The first request of a client must not look like a high rate.
const SPAN_MIN: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Recent {
    /// The first usage after a pause of a whole period.
    since: Instant,
    /// The number of the latest period with usage.
    period: u64,
    /// That period, and the one before.
    sums: [Sums; 2],
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Sums {
    amount: f64,
    delay_seconds: f32,
    delays: u32,
}

impl Recent {
    pub(crate) fn add(&mut self, now: Instant, amount: f64, delay: Duration) {
        self.advance(now);
        let sums = &mut self.sums[0];
        sums.amount += amount;
        sums.delay_seconds += delay.as_secs_f32();
        sums.delays = sums.delays.saturating_add(u32::from(!delay.is_zero()));
    }

    /// The usage per second, and the mean delay if there was any.
    pub(crate) fn read(mut self, now: Instant) -> (f64, Option<Duration>) {
        self.advance(now);
        let start = Instant::from_nanos(self.period.saturating_sub(1) * PERIOD_NANOS);
        let (span, [new, old]) = (now.since(start.max(self.since)).max(SPAN_MIN), self.sums);
        let delays = new.delays.saturating_add(old.delays);
        let mean = (delays > 0).then(|| (new.delay_seconds + old.delay_seconds) / delays as f32);
        let mean = mean.map(|it| Duration::try_from_secs_f32(it).unwrap_or(Duration::MAX));
        ((new.amount + old.amount) / span.as_secs_f64(), mean)
    }

    fn advance(&mut self, now: Instant) {
        let passed = (now.as_nanos() / PERIOD_NANOS).saturating_sub(self.period);
        self.period += passed;
        (0..passed.min(2)).for_each(|_| self.sums = [Sums::default(), self.sums[0]]);
        if self.sums == [Sums::default(); 2] {
            self.since = now;
        }
    }
}
