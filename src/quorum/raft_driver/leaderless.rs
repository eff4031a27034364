//! Schedules warnings while the quorum has no leader.

use base::{Duration, Instant};

/// Far longer than an election, so a majority of the voters must be unreachable.
const WARN_AFTER: Duration = Duration::from_secs(10);
const WARN_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(crate) struct Leaderless {
    since: Option<Instant>,
    warn_at: Option<Instant>,
}

impl Leaderless {
    /// Returns how long there has been no leader, if a warning is due.
    pub(crate) fn check(&mut self, now: Instant, has_leader: bool) -> Option<Duration> {
        if has_leader {
            *self = Self::default();
            return None;
        }
        let since = *self.since.get_or_insert(now);
        let warn_at = self.warn_at.get_or_insert(now + WARN_AFTER);
        let is_due = *warn_at <= now;
        if is_due {
            *warn_at = now + WARN_INTERVAL;
        }
        is_due.then(|| now.since(since))
    }

    pub(crate) fn next_timer(&self) -> Option<Instant> {
        self.warn_at
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warns_after_ten_seconds_and_then_every_minute() {
        let mut leaderless = Leaderless::default();
        let mut warnings = Vec::new();
        for second in 0..140 {
            let has_leader = second == 3;
            let now = Instant::ZERO + Duration::from_secs(second);
            if let Some(duration) = leaderless.check(now, has_leader) {
                warnings.push((second, duration.as_secs()));
            }
        }
        assert_eq!(warnings, [(14, 10), (74, 70), (134, 130)]);
        leaderless.check(Instant::ZERO + Duration::from_secs(140), true);
        assert_eq!(leaderless.next_timer(), None);
    }
}
