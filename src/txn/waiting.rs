//! Requests that wait for the markers of their producer's previous transaction.
//!
//! Markers take about one replication round trip, far less than a client's retry backoff. The
//! deadline counts from the decision, not from the request: while a partition is offline, retries
//! fail at once and do not delay other producers in the same batched request.

use base::{Duration, Instant, SortedMap, TimerId, Timers, Token};
use coordinator::Tunable;
use protocol::Str;

use crate::message::Request;

/// For how long after a transaction is prepared requests may wait for it.
pub(crate) const WAIT_MAX: Duration = Duration::from_millis(250);
/// The most waiting requests per coordinator.
pub(crate) const REQUESTS_MAX: Tunable = Tunable::new("waiting transaction requests", 1, 4_096);

pub(crate) type Waiter = (Token, Request);

#[derive(Debug, Default)]
pub(crate) struct Waiting {
    queues: SortedMap<Str, Queue>,
    deadlines: Timers<Str>,
    count: usize,
}

#[derive(Debug)]
struct Queue {
    deadline: Instant,
    /// Set by the first waiter.
    timer: Option<TimerId>,
    waiters: Vec<Waiter>,
}

impl Waiting {
    /// Lets requests wait for the transaction that `id` has just prepared.
    pub(crate) fn open(&mut self, id: &Str, now: Instant) {
        let queue = Queue { deadline: now + WAIT_MAX, timer: None, waiters: Vec::new() };
        let replaced = self.queues.insert(id.clone(), queue);
        assert!(replaced.is_none(), "an id has one prepared transaction at a time");
    }

    /// Queues a request, or returns it if the deadline or the limit is reached.
    pub(crate) fn push(
        &mut self,
        id: &Str,
        now: Instant,
        count_max: usize,
        waiter: Waiter,
    ) -> Option<Waiter> {
        let has_room = self.count < count_max;
        let queue = self.queues.get_mut(id).filter(|queue| has_room && now < queue.deadline);
        let Some(queue) = queue else { return Some(waiter) };
        queue.timer.get_or_insert_with(|| self.deadlines.set(queue.deadline, id.clone()));
        queue.waiters.push(waiter);
        self.count += 1;
        None
    }

    /// Removes the queue of `id`, and returns its requests in arrival order.
    pub(crate) fn close(&mut self, id: &Str) -> Vec<Waiter> {
        let Some(queue) = self.queues.remove(id) else { return Vec::new() };
        if let Some(timer) = queue.timer {
            self.deadlines.cancel(timer);
        }
        self.count -= queue.waiters.len();
        debug_assert!(
            self.count == 0 || !self.deadlines.is_empty(),
            "every waiting request has a deadline"
        );
        queue.waiters
    }

    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.deadlines.next_at()
    }

    /// Removes the requests whose deadline has passed.
    pub(crate) fn expire(&mut self, now: Instant) -> Vec<Waiter> {
        let mut expired = Vec::new();
        while let Some(id) = self.deadlines.expired(now) {
            expired.append(&mut self.close(&id));
        }
        expired
    }
}
