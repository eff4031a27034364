//! Limits log lines that clients or a full disk can cause at any rate.

use base::{Duration, Instant, Map};

/// The shortest time between two lines of one source.
const INTERVAL: Duration = Duration::from_secs(1);

/// Allows one line a second for each source, such as a listener or a log directory.
#[derive(Debug, Default)]
pub struct LogRateLimiter {
    by_source: Map<u16, LastLine>,
}

#[derive(Debug)]
struct LastLine {
    at: Instant,
    suppressed: u64,
}

impl LogRateLimiter {
    /// If `source` may log now, returns the number of lines suppressed since its last one.
    pub fn allow(&mut self, now: Instant, source: u16) -> Option<u64> {
        if let Some(last) = self.by_source.get_mut(&source)
            && now.since(last.at) < INTERVAL
        {
            last.suppressed += 1;
            return None;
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
}
