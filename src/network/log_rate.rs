//! Limits log lines that clients, other nodes or a full disk can cause at any rate.

use std::hash::Hash;

use base::{Duration, Instant, Map};

/// Allows one line per interval for each source, such as a listener, a log directory or a peer. The
/// default interval is a second.
#[derive(Debug)]
pub struct LogRateLimiter<S = u16> {
    interval: Duration,
    by_source: Map<S, LastLine>,
}

#[derive(Debug)]
struct LastLine {
    at: Instant,
    suppressed: u64,
}

impl Default for LogRateLimiter {
    fn default() -> Self {
        Self::new(Duration::from_secs(1))
    }
}

impl<S: Eq + Hash> LogRateLimiter<S> {
    /// `interval` is the shortest time between two lines of one source.
    pub fn new(interval: Duration) -> Self {
        Self { interval, by_source: Map::default() }
    }

    /// If `source` may log now, returns the number of lines suppressed since its last one.
    pub fn allow(&mut self, now: Instant, source: S) -> Option<u64> {
        match self.by_source.get_mut(&source) {
            Some(last) if now.since(last.at) < self.interval => {
                last.suppressed += 1;
                return None;
            }
            Some(_) => {}
            // Sources such as addresses come and go.
            None => self.by_source.retain(|_, last| now.since(last.at) < 2 * self.interval),
        }
        let last = self.by_source.insert(source, LastLine { at: now, suppressed: 0 });
        Some(last.map_or(0, |last| last.suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_source_logs_once_a_second_and_counts_the_rest() {
        let mut limiter = LogRateLimiter::default();
        let at = |ms: u64| Instant::from_nanos(ms * 1_000_000);
        assert_eq!(limiter.allow(at(0), 0), Some(0));
        assert_eq!(limiter.allow(at(1), 1), Some(0), "another source");
        for ms in 2..1_000 {
            assert_eq!(limiter.allow(at(ms), 0), None);
        }
        assert_eq!(limiter.allow(at(1_000), 0), Some(998));
        assert_eq!(limiter.allow(at(2_000), 0), Some(0));
    }

    #[test]
    fn a_new_source_replaces_those_that_have_stopped_logging() {
        let mut limiter = LogRateLimiter::new(Duration::from_secs(30));
        let mut allow =
            |second, source| limiter.allow(Instant::ZERO + Duration::from_secs(second), source);
        assert_eq!([allow(0, "a"), allow(0, "b")], [Some(0); 2]);
        (1..30).for_each(|second| assert_eq!(allow(second, "a"), None));
        assert_eq!([allow(30, "a"), allow(60, "c")], [Some(29), Some(0)]);
        assert_eq!(limiter.by_source.len(), 2);
    }
}
