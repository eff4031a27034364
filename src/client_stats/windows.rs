//! The recent periods over which a client's activity is summed. They advance without a timer.

use base::{Duration, Instant};

use crate::counts::Counts;

/// How long a shard holds counts back.
pub const INTERVAL: Duration = Duration::from_secs(1);

/// A window covers the current period of its length and the one before.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Window {
    /// The last 10 to 20 seconds.
    Seconds,
    /// The last 1 to 2 minutes.
    #[default]
    Minute,
    /// The last 15 to 30 minutes.
    QuarterHour,
    /// The time since the broker's first client.
    All,
}

impl Window {
    /// Each with its name in options and URLs, in the order of the wire format.
    pub const NAMED: [(&str, Self); 4] = [
        ("10s", Self::Seconds),
        ("1m", Self::Minute),
        ("15m", Self::QuarterHour),
        ("all", Self::All),
    ];

    pub(crate) fn start(self, now: Instant) -> Instant {
        Instant::from_nanos(self.period(now).saturating_sub(1) * self.nanos())
    }

    pub(crate) fn period(self, now: Instant) -> u64 {
        now.as_nanos() / self.nanos()
    }

    fn nanos(self) -> u64 {
        const SECOND: u64 = 1_000_000_000;
        match self {
            Self::Seconds => 10 * SECOND,
            Self::Minute => 60 * SECOND,
            Self::QuarterHour => 900 * SECOND,
            Self::All => u64::MAX,
        }
    }
}

/// By window, the latest even period and the latest odd one.
#[derive(Debug, Default)]
pub(crate) struct History([[Period; 2]; Window::NAMED.len()]);

#[derive(Debug, Default)]
struct Period {
    number: u64,
    counts: Counts,
}

impl History {
    pub(crate) fn add(&mut self, now: Instant, counts: &Counts) {
        for (_, window) in Window::NAMED {
            let number = window.period(now);
            self.0[window as usize][number as usize % 2].add(number, counts);
        }
    }

    pub(crate) fn merge(&mut self, other: &Self) {
        for (own, other) in self.0.as_flattened_mut().iter_mut().zip(other.0.as_flattened()) {
            if !other.counts.is_empty() {
                own.add(other.number, &other.counts);
            }
        }
    }

    pub(crate) fn sum(&self, now: Instant, window: Window) -> Counts {
        let mut sum = Counts::default();
        let recent =
            self.0[window as usize].iter().filter(|it| it.number + 1 >= window.period(now));
        recent.for_each(|period| sum.add(&period.counts));
        sum
    }
}

impl Period {
    fn add(&mut self, number: u64, counts: &Counts) {
        if number > self.number {
            *self = Self { number, counts: counts.clone() };
        } else if number == self.number {
            self.counts.add(counts);
        }
    }
}
