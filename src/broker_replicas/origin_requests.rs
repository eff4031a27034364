//! The connections whose batches all carry their client to the partition's shard (decision 0095).
//!
//! A producer whose id has expired does not start at sequence 0, so the limit on producer ids does
//! not learn its client. If the limit refuses it, its retry must say whose it is.

use std::hash::Hash;

use base::{Duration, Instant, Set};
use shard_messages::Appended;

/// How the message of such a refusal ends.
pub(crate) const UNATTRIBUTED: &str = "clients that do not start at sequence 0";
/// At either limit all connections are forgotten, which costs a producer one more retry.
const CONNECTIONS_MAX: usize = 4096;
const RETENTION: Duration = Duration::from_secs(30);

/// The connections of one shard that recently got such a refusal.
#[derive(Debug)]
pub struct OriginRequests<C> {
    connections: Set<C>,
    until: Instant,
}

impl<C> Default for OriginRequests<C> {
    fn default() -> Self {
        Self { connections: Set::default(), until: Instant::ZERO }
    }
}

impl<C: Copy + Eq + Hash> OriginRequests<C> {
    /// Keeps lookups off the fast path.
    pub fn is_empty(&self) -> bool {
        self.connections.is_empty()
    }

    /// Remembers the connection if `result` is such a refusal.
    pub fn observe(&mut self, now: Instant, connection: C, result: &Appended) {
        if result.details.as_ref().is_some_and(|it| it.message.ends_with(UNATTRIBUTED)) {
            if self.until <= now || self.connections.len() == CONNECTIONS_MAX {
                self.connections.clear();
                self.until = now + RETENTION;
            }
            self.connections.insert(connection);
        }
    }

    /// Whether the batches of this connection need their origin.
    #[cold]
    pub fn includes(&mut self, now: Instant, connection: C) -> bool {
        if self.until <= now {
            self.connections.clear();
        }
        self.connections.contains(&connection)
    }
}

#[cfg(test)]
mod tests {
    use protocol::ErrorCode;

    use super::*;

    #[test]
    fn only_refused_connections_are_remembered_within_limits() {
        let (mut requests, now) = (OriginRequests::default(), Instant::ZERO);
        let [refusal, other] = [UNATTRIBUTED, "all applications"]
            .map(|it| Appended::rejected(ErrorCode::NOT_ENOUGH_REPLICAS, Some(it.to_owned())));
        requests.observe(now, 0, &refusal);
        requests.observe(now, 1, &other);
        assert_eq!([0, 1].map(|it| requests.includes(now, it)), [true, false]);
        (1..=CONNECTIONS_MAX).for_each(|it| requests.observe(now, it, &refusal));
        assert_eq!([0, CONNECTIONS_MAX].map(|it| requests.includes(now, it)), [false, true]);
        assert!(!requests.includes(now + RETENTION, CONNECTIONS_MAX) && requests.is_empty());
    }
}
