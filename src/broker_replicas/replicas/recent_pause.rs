//! The second after a pause, in which a leader may not know that it was replaced (decision 0088).
//!
//! The requests that have queued during the pause arrive before the metadata. A write with `acks=1`
//! therefore waits until the followers have it, the leadership ends, or that second is over.

use base::{Duration, Instant, Token};

/// Long enough to fetch the metadata, and shorter than the pause that precedes it.
const DOUBT_TIME: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct RecentPause {
    doubt_end: Option<Instant>,
    /// The partitions that hold acknowledgements, once each.
    holding: Vec<Token>,
}

impl RecentPause {
    pub(super) fn on_resumed(&mut self, now: Instant) {
        self.doubt_end = Some(now + DOUBT_TIME);
    }

    #[inline]
    pub(super) fn is_in_doubt(&self) -> bool {
        self.doubt_end.is_some()
    }

    pub(super) fn add_holding(&mut self, token: Token) {
        self.holding.push(token);
    }

    #[inline]
    pub(super) fn next_timer(&self) -> Option<Instant> {
        self.doubt_end
    }

    /// The partitions that must release their acknowledgements now.
    pub(super) fn take_due(&mut self, now: Instant) -> Vec<Token> {
        match self.doubt_end.take_if(|end| *end <= now) {
            Some(_) => std::mem::take(&mut self.holding),
            None => Vec::new(),
        }
    }
}
