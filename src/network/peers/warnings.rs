//! Limits the warnings about a peer that keeps failing.

use base::{Duration, HostPort, Instant};

/// The shortest time between two equal warnings about one address.
const INTERVAL: Duration = Duration::from_secs(30);

/// The recent warnings. All connections to an address share them.
#[derive(Debug, Default)]
pub(super) struct Warnings {
    recent: Vec<Warning>,
}

#[derive(Debug)]
struct Warning {
    address: HostPort,
    message: &'static str,
    logged_at: Instant,
    suppressed: u64,
}

impl Warnings {
    /// If the warning may be logged now, returns the number suppressed since its last line.
    pub(super) fn allow(
        &mut self,
        now: Instant,
        address: &HostPort,
        message: &'static str,
    ) -> Option<u64> {
        let is_same = |it: &&mut Warning| it.address == *address && it.message == message;
        let Some(last) = self.recent.iter_mut().find(is_same) else {
            self.recent.retain(|it| now.since(it.logged_at) < 2 * INTERVAL);
            let address = address.clone();
            self.recent.push(Warning { address, message, logged_at: now, suppressed: 0 });
            return Some(0);
        };
        if now.since(last.logged_at) < INTERVAL {
            last.suppressed += 1;
            return None;
        }
        last.logged_at = now;
        Some(std::mem::take(&mut last.suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_address_and_message_is_logged_every_thirty_seconds() {
        let mut warnings = Warnings::default();
        let mut allow = |second, host: &str, message| {
            let now = Instant::ZERO + Duration::from_secs(second);
            warnings.allow(now, &HostPort::new(host, 9092), message)
        };
        assert_eq!(allow(0, "a", "refused"), Some(0));
        assert_eq!(allow(0, "a", "timed out"), Some(0));
        assert_eq!(allow(0, "b", "refused"), Some(0));
        (1..30).for_each(|second| assert_eq!(allow(second, "a", "refused"), None));
        assert_eq!(allow(30, "a", "refused"), Some(29));
        assert_eq!(allow(60, "c", "refused"), Some(0));
        assert_eq!(warnings.recent.len(), 2, "old entries are dropped");
    }
}
