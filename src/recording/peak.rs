//! Keeps the cost of short delays low. Under load there are thousands of them in a second, and the
//! recording has room only for the longest.

use base::{Duration, Instant};

use crate::model::SHORT_MIN;

const PERIOD: Duration = Duration::from_secs(1);

/// The longest [short](crate::Entry::is_short) delay of one source in the current second.
#[derive(Clone, Copy, Debug, Default)]
pub struct Peak {
    until: Instant,
    longest: Duration,
}

impl Peak {
    /// Whether a delay that ends now is worth recording.
    #[inline]
    pub fn is_exceeded_by(&self, now: Instant, delay: Duration) -> bool {
        delay >= SHORT_MIN && (now >= self.until || delay > self.longest)
    }

    /// Makes a delay the peak if it [exceeds](Self::is_exceeded_by) that, and returns whether it
    /// did.
    pub fn raise(&mut self, now: Instant, delay: Duration) -> bool {
        let is_exceeded = self.is_exceeded_by(now, delay);
        if is_exceeded {
            let until = if now >= self.until { now + PERIOD } else { self.until };
            *self = Self { until, longest: delay };
        }
        is_exceeded
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_longest_delay_so_far_in_a_second_is_recorded() {
        let (mut peak, ms) = (Peak::default(), Duration::from_millis);
        let delays = [(0, 1), (10, 5), (20, 5), (30, 3), (900, 6), (1_009, 6), (1_010, 2)];
        let raised = delays.map(|(at, delay)| peak.raise(Instant::ZERO + ms(at), ms(delay)));
        assert_eq!(raised, [false, true, false, false, true, false, true]);
    }
}
