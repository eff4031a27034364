//! The offset lookups of one Fetch.
//!
//! A read only plans file slices, so it is simply repeated after a lookup. Each attempt starts the
//! lookups of all its partitions, and keeps their results for the next attempts. A Fetch therefore
//! needs each lookup once, however many others read the same logs.

use base::{Map, Token};
use commitlog::{LookupPin, Ticket};

use super::blocker::Blocker;
use crate::logs::LogSet;

/// The results that a request has waited for, by log. Without any, it allocates nothing.
#[derive(Debug, Default)]
pub(super) struct Lookups(Map<(Token, Ticket), LookupPin>);

impl Lookups {
    /// Keeps the result of the lookup that a read has just met.
    #[cold]
    pub(super) fn keep(&mut self, logs: &LogSet, (token, blocker): (Token, Blocker)) {
        if let Blocker::Lookup(ticket) = blocker
            && let Some(pin) = logs[token].pin_lookup(ticket)
        {
            self.0.insert((token, ticket), pin);
        }
    }

    /// The read is complete.
    #[inline]
    pub(super) fn release(&mut self) {
        if !self.0.is_empty() {
            *self = Self::default();
        }
    }
}
