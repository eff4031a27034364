//! Measures usage against a rate.

use base::{Burst, Duration, Instant, RateMeter, SortedMap};
use config::SimpleSettings;
use smart_default::SmartDefault;

use crate::recent::Recent;

/// The default number of meters in one table.
const METERS_MAX: usize = 1 << 15;
/// Usage leaves the window in this many steps. By default, each is one sample.
const SLOTS: usize = 11;

/// The time over which rates are averaged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, SmartDefault)]
pub struct Window {
    /// `quota.window.size.seconds`.
    #[default(Duration::from_secs(1))]
    pub sample: Duration,
    /// How much of its future quota a client may use at once: all samples but one, or one.
    #[default(Duration::from_secs(10))]
    pub burst: Duration,
}

impl Window {
    /// From `quota.window.num` and `quota.window.size.seconds`.
    pub fn new(config: &SimpleSettings) -> Self {
        let sample = Duration::from_secs(config.quota_window_size_seconds.unsigned_abs().into());
        let samples = config.quota_window_num.unsigned_abs().saturating_sub(1);
        Self { sample, burst: sample.saturating_mul(samples.max(1)) }
    }
}

/// A [`Burst::Window`] that starts with its first usage. The usage within the window limits its
/// debt (decision 0029).
#[derive(Clone, Copy, Debug, Default)]
pub struct Meter {
    rate: Option<RateMeter>,
    window: Window,
    /// The usage in each part of the window, newest first.
    slots: [f64; SLOTS],
    /// When the newest slot ends.
    slot_end: Instant,
    /// Only client quotas keep it.
    pub(crate) recent: Recent,
}

impl Meter {
    /// Adds usage. `rate` applies from now on.
    pub fn record(&mut self, now: Instant, window: Window, rate: f64, amount: f64) {
        self.window = window;
        self.expire(now);
        let burst = Burst::Window { sample: window.sample, ahead: window.burst };
        let meter = self.rate.get_or_insert(RateMeter::new(burst));
        meter.set_rate(now, Some(rate));
        meter.record(now, amount);
        self.slots[0] += amount;
    }

    /// Adds usage at the rate of the last [`Self::record`].
    pub(crate) fn add(&mut self, now: Instant, amount: f64) {
        self.expire(now);
        self.rate.iter_mut().for_each(|meter| meter.record(now, amount));
        self.slots[0] += amount;
        self.recent.add(now, amount, Duration::ZERO);
    }

    /// What is left of the delay that the last usage has caused.
    pub fn delay(&self, now: Instant) -> Duration {
        self.rate.map_or(Duration::ZERO, |meter| meter.delay(now))
    }

    /// Moves the window up to now.
    fn expire(&mut self, now: Instant) {
        while now >= self.slot_end {
            self.slots.rotate_right(1);
            self.slots[0] = 0.0;
            // A refund can be in a later slot than its usage.
            let used = self.slots.iter().sum::<f64>().max(0.0);
            if let Some(meter) = &mut self.rate {
                // Kafka charges what exceeds a burst. A smaller debt keeps the rate steady, so it
                // stays while clients use half of their quota, and fades with their usage.
                let burst = meter.rate().unwrap_or(0.0) * self.window.burst.as_secs_f64();
                meter.cap_debt(self.slot_end, (used - burst).max(burst.min(2.0 * used)));
            }
            let length = (self.window.burst + self.window.sample) / SLOTS as u32;
            self.slot_end = self.slot_end + length;
            if used == 0.0 && now >= self.slot_end {
                (self.slots, self.slot_end) = ([0.0; SLOTS], now + length);
            }
        }
    }
}

/// A table of meters whose keys clients choose. At `MAX`, it forgets the half with the least usage.
#[derive(Debug, SmartDefault)]
pub(crate) struct Meters<K, const MAX: usize = METERS_MAX>(SortedMap<K, Meter>);

impl<K: Ord, const MAX: usize> Meters<K, MAX> {
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&K, &Meter)> {
        self.0.iter()
    }

    pub(crate) fn get(&mut self, now: Instant, key: K) -> &mut Meter {
        if self.0.len() >= MAX && !self.0.contains_key(&key) {
            self.0.values_mut().for_each(|meter| meter.expire(now));
            let seconds = |meter: &Meter| meter.rate.map_or(f64::MIN, |it| it.backlog_seconds(now));
            let mut all: Vec<f64> = self.0.values().map(seconds).collect();
            let median = *all.select_nth_unstable_by(MAX / 2, f64::total_cmp).1;
            self.0.retain(|_, meter| seconds(meter) > median);
        }
        self.0.entry(key).or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::at;

    /// Kafka's delay after usage, with the default window and a rate of 1.
    #[derive(Default)]
    struct KafkaMeter {
        /// The first and last second of each sample, and its usage.
        samples: Vec<(f64, f64, f64)>,
    }

    impl KafkaMeter {
        fn record(&mut self, now: f64, amount: f64) -> f64 {
            self.samples.retain(|it| now - it.1 < 11.0);
            match self.samples.last_mut().filter(|it| now - it.0 < 1.0) {
                Some(last) => (last.1, last.2) = (now, last.2 + amount),
                None => self.samples.push((now, now, amount)),
            }
            let age = now - self.samples[0].0;
            let usage: f64 = self.samples.iter().map(|it| it.2).sum();
            (usage - age.max(10.0 + age.fract())).max(0.0)
        }
    }

    /// The delay after usage at a rate of 1, in seconds.
    fn delay_after(meter: &mut Meter, second: f64, amount: f64) -> f64 {
        let now = at(0) + Duration::from_secs_f64(second);
        meter.record(now, Window::default(), 1.0, amount);
        meter.delay(now).as_secs_f64()
    }

    #[test]
    fn usage_that_has_left_the_window_is_not_charged() {
        let mut meter = Meter::default();
        let steps = [(0.0, 360.0, 350.0), (10.5, 0.0, 349.5), (11.0, 0.0, 0.0), (13.0, 12.0, 2.0)];
        for (second, amount, delay) in steps {
            assert_eq!(delay_after(&mut meter, second, amount), delay, "at {second}");
        }
        // A client evades its delays by reconnecting, and later sends little.
        let (mut meter, mut kafka) = (Meter::default(), KafkaMeter::default());
        for second in (0..700).map(f64::from) {
            let amount = if second < 600.0 { 10.0 } else { 0.25 };
            let delays = (delay_after(&mut meter, second, amount), kafka.record(second, amount));
            let limit = if second < 620.0 { delays.1.max(10.0 + amount) } else { 0.0 };
            assert!((delays.1 - 1.0..=limit).contains(&delays.0), "{second}: {delays:?}");
        }
    }

    /// The rate of connections that wait for their delays, and send `amount` each time.
    fn rate(connections: u32, amount: f64, mut record: impl FnMut(f64, f64) -> f64) -> f64 {
        let mut next = Vec::from_iter((0..connections).map(|it| f64::from(it) * 0.013));
        let mut used = 0.0;
        while let Some(now) = next.iter_mut().min_by(|a, b| a.total_cmp(b)).filter(|it| **it < 3e3)
        {
            used += if *now < 1e3 { 0.0 } else { amount };
            *now += record(*now, amount) + 0.002;
        }
        used / 2e3
    }

    #[test]
    fn clients_that_keep_sending_get_their_rate_or_about_what_kafka_allows() {
        for connections in [1, 2, 5, 40] {
            for amount in [0.16, 1.0, 3.0, 9.0, 50.0] {
                let (mut meter, mut kafka) = (Meter::default(), KafkaMeter::default());
                let own = rate(connections, amount, |at, it| delay_after(&mut meter, at, it));
                let kafka = rate(connections, amount, |at, it| kafka.record(at, it));
                let limit = if f64::from(connections) * amount < 8.0 { 1.0 } else { kafka * 1.2 };
                assert!(
                    own > 0.97 && own < limit + 0.03,
                    "{connections} × {amount}: {own} {kafka}"
                );
            }
        }
    }

    #[test]
    fn a_flood_of_keys_is_bounded_and_frees_no_throttled_client() {
        let mut meters = Meters::<usize>::default();
        meters.get(at(0), 0).record(at(0), Window::default(), 1.0, 15.0);
        for key in 1..3 * METERS_MAX {
            meters.get(at(0), key).record(at(0), Window::default(), 1.0, 1.0);
            assert!(meters.0.len() <= METERS_MAX);
        }
        assert_eq!(meters.get(at(0), 0).delay(at(0)), Duration::from_secs(5));
    }
}
