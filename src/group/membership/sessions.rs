//! The session and rebalance deadlines of members. They are not stored, and restart at a load.

use base::{Instant, SortedMap, TimerId, Timers};
use protocol::Str;

/// A group id and a member id.
type Key = (Str, Str);

/// What a request does to the deadline for the member's next step in a rebalance.
#[derive(Clone, Copy, Debug)]
pub(crate) enum RebalanceTimer {
    Keep,
    Stop,
    /// Starts it unless it is running.
    Start,
    Restart,
}

#[derive(Debug)]
struct Deadlines {
    session: Instant,
    rebalance: Option<Instant>,
    /// Never postponed, so a heartbeat does not touch the queue. It is set again if it is early.
    timer: (Instant, TimerId),
}

impl Deadlines {
    fn first(&self) -> Instant {
        self.rebalance.map_or(self.session, |at| at.min(self.session))
    }
}

#[derive(Debug, Default)]
pub(crate) struct Sessions {
    members: SortedMap<Key, Deadlines>,
    timers: Timers<Key>,
}

impl Sessions {
    pub(crate) fn renew(
        &mut self,
        key: Key,
        session: Instant,
        action: RebalanceTimer,
        rebalance: Instant,
    ) {
        let deadlines = self.members.entry(key).or_insert_with_key(|key| {
            let timer = (session, self.timers.set(session, key.clone()));
            Deadlines { session, rebalance: None, timer }
        });
        deadlines.session = session;
        deadlines.rebalance = match action {
            RebalanceTimer::Keep => deadlines.rebalance,
            RebalanceTimer::Stop => None,
            RebalanceTimer::Start => deadlines.rebalance.or(Some(rebalance)),
            RebalanceTimer::Restart => Some(rebalance),
        };
        let first = deadlines.first();
        if first < deadlines.timer.0
            && let Some(key) = self.timers.cancel(deadlines.timer.1)
        {
            deadlines.timer = (first, self.timers.set(first, key));
        }
    }

    pub(crate) fn contains(&self, key: &Key) -> bool {
        self.members.contains_key(key)
    }

    pub(crate) fn remove(&mut self, key: &Key) {
        if let Some(deadlines) = self.members.remove(key) {
            self.timers.cancel(deadlines.timer.1);
        }
        debug_assert_eq!(self.timers.len(), self.members.len(), "each session has one timer");
    }

    pub(crate) fn next_timer(&self) -> Option<Instant> {
        self.timers.next_at()
    }

    /// The groups of the members that have missed a deadline, in the order of their removal.
    pub(crate) fn expired_groups(&self, now: Instant) -> impl Iterator<Item = &Str> {
        let expired = self.timers.due(now).filter(move |key| self.members[*key].first() <= now);
        expired.map(|(group, _)| group)
    }

    /// Removes the next member that has missed a deadline. Returns it with the reason.
    pub(crate) fn pop_expired(&mut self, now: Instant) -> Option<(Key, &'static str)> {
        while let Some(key) = self.timers.expired(now) {
            let deadlines = self.members.get_mut(&key).expect("removal cancels the timer");
            let first = deadlines.first();
            if first <= now {
                let is_session = deadlines.session <= now;
                self.members.remove(&key);
                return Some((
                    key,
                    if is_session { "session timed out" } else { "rebalance timed out" },
                ));
            }
            deadlines.timer = (first, self.timers.set(first, key));
        }
        None
    }
}
