//! Limits log lines that clients, other nodes or a full disk can cause at any rate.

use std::hash::Hash;

use crate::map::Map;
use crate::time::{Duration, Instant};

/// Limits the lines per interval of each source, such as a listener, a log directory or a peer. The
/// default is one line a second.
#[derive(Debug)]
pub struct LogRateLimiter<S = u16> {
    lines_max: u32,
    interval: Duration,
    by_source: Map<S, Window>,
}

#[derive(Debug)]
struct Window {
    start: Instant,
    /// Including the suppressed ones.
    lines: u64,
}

impl Default for LogRateLimiter {
    fn default() -> Self {
        Self::new(1, Duration::from_secs(1))
    }
}

impl<S: Eq + Hash> LogRateLimiter<S> {
    /// A source's interval starts with its first line.
    pub fn new(lines_max: u32, interval: Duration) -> Self {
        Self { lines_max, interval, by_source: Map::default() }
    }

    /// If `source` may log now, returns the number of lines suppressed since its last one.
    pub fn allow(&mut self, now: Instant, source: S) -> Option<u64> {
        let lines_max = u64::from(self.lines_max);
        match self.by_source.get_mut(&source) {
            Some(window) if now.since(window.start) < self.interval => {
                window.lines += 1;
                return (window.lines <= lines_max).then_some(0);
            }
            Some(_) => {}
            // Sources such as addresses come and go.
            None => self.by_source.retain(|_, it| now.since(it.start) < 2 * self.interval),
        }
        let previous = self.by_source.insert(source, Window { start: now, lines: 1 });
        Some(previous.map_or(0, |window| window.lines.saturating_sub(lines_max)))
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
        let mut limiter = LogRateLimiter::new(1, Duration::from_secs(30));
        let mut allow =
            |second, source| limiter.allow(Instant::ZERO + Duration::from_secs(second), source);
        assert_eq!([allow(0, "a"), allow(0, "b")], [Some(0); 2]);
        (1..30).for_each(|second| assert_eq!(allow(second, "a"), None));
        assert_eq!([allow(30, "a"), allow(60, "c")], [Some(29), Some(0)]);
        assert_eq!(limiter.by_source.len(), 2);
    }
}
