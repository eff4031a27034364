//! The identity of a log in the checkpoint reports of any shard.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};

use base::Token;

/// Belongs to the files of one log, and follows them from shard to shard. Clones share it.
///
/// The reports of two shards can overtake each other, so neither their order nor the absence of a
/// log from one says anything about that log. This orders its reports, and marks its removal.
#[derive(Clone, Debug, Default)]
pub struct Registration(Arc<State>);

#[derive(Debug, Default)]
struct State {
    /// Only the owner of the log writes these two. The messages that follow a change publish it.
    reports: AtomicU64,
    is_withdrawn: AtomicBool,
    /// Only the primary shard uses this.
    entry: AtomicU64,
}

impl Registration {
    /// The number of a new report of the log. It is higher than all earlier ones.
    pub fn next_report(&self) -> u64 {
        self.0.is_withdrawn.store(false, Relaxed);
        self.0.reports.fetch_add(1, Relaxed)
    }

    /// The checkpoints must no longer list the log, whichever reports are still in transit.
    pub fn withdraw(&self) {
        self.0.is_withdrawn.store(true, Relaxed);
    }

    /// Whether [`Self::withdraw`] has followed the last report.
    pub fn is_withdrawn(&self) -> bool {
        self.0.is_withdrawn.load(Relaxed)
    }

    /// Where the primary shard last recorded the log. The entry may now be that of another log.
    pub fn likely_entry(&self) -> Token {
        Token::from_bits(self.0.entry.load(Relaxed))
    }

    /// Sets [`Self::likely_entry`].
    pub fn set_entry(&self, entry: Token) {
        self.0.entry.store(entry.to_bits(), Relaxed);
    }
}

impl PartialEq for Registration {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for Registration {}
