//! Wakes the readers of a log that has changed, and checks that no wake-up is missing.

use base::{Duration, Instant, Token};

use super::ReplicaManager;

/// The check visits every idle partition, and the instruction budgets include it.
const CHECK_INTERVAL: Duration = Duration::from_millis(if cfg!(test) { 0 } else { 250 });

/// What has changed in a log. It decides which readers read again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LogChange {
    /// Records, offsets, leadership or anything else that a read can see.
    Any,
    /// A leader has written records, which only its followers may read.
    Written,
    /// Only the high watermark, for which most followers do not wait.
    HighWatermark,
    /// A lookup has ended. A Fetch that waits for it is retried by its ticket instead.
    Lookup,
}

impl ReplicaManager {
    /// Must accompany every change that a read can see. The reads follow at the end of the turn.
    #[inline(always)]
    pub(super) fn on_log_changed(&mut self, token: Token, change: LogChange) {
        self.share_feed.wake(token);
        match change {
            LogChange::Any => self.subscriptions.wake_log(&mut self.partitions, token),
            LogChange::Written => self.subscriptions.on_written(&mut self.partitions, token),
            LogChange::HighWatermark => {
                self.subscriptions.on_high_watermark(&mut self.partitions, token)
            }
            LogChange::Lookup => return,
        }
        self.fetches.wake_log(token);
    }

    /// Without this check, a missing wake-up would look like mere latency.
    #[inline]
    pub(super) fn assert_readers_woken(&mut self, now: Instant) {
        if cfg!(debug_assertions) && self.next_wake_up_check <= now && !self.storage.has_updates() {
            self.next_wake_up_check = now + CHECK_INTERVAL;
            let stale = self.subscriptions.find_stale(self.storage.logs(), &self.partitions);
            debug_assert!(stale.is_none(), "a log has changed without a wake-up of {stale:?}");
        }
    }
}
