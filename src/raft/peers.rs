//! Tracks outbound requests: one in flight per peer, with timeout and backoff (`RequestManager`).

use base::{Duration, Instant, SortedMap, SortedSet};

use crate::messages::{Peer, Rejection, RequestId};

#[derive(Clone, Copy, Debug)]
enum State {
    InFlight { id: RequestId, until: Instant, is_superseded: bool },
    BackingOff { until: Instant },
}

/// The backoff after an error that is likely to persist, such as a wrong cluster id.
const PERSISTENT_ERROR_BACKOFF: Duration = Duration::from_secs(1);

#[derive(Clone, Debug)]
pub(crate) struct Peers {
    states: SortedMap<Peer, State>,
    /// Each peer's last error, so that repeats are not logged.
    last_errors: SortedMap<Peer, Rejection>,
    /// The peers whose last request timed out.
    unresponsive: SortedSet<Peer>,
    next_id: u64,
    request_timeout: Duration,
    retry_backoff: Duration,
}

impl Peers {
    pub(crate) fn new(request_timeout: Duration, retry_backoff: Duration) -> Self {
        Self {
            states: SortedMap::new(),
            last_errors: SortedMap::new(),
            unresponsive: SortedSet::new(),
            next_id: 0,
            request_timeout,
            retry_backoff,
        }
    }

    pub(crate) fn is_ready(&self, peer: Peer, now: Instant) -> bool {
        match self.states.get(&peer) {
            None => true,
            Some(State::InFlight { until, .. } | State::BackingOff { until }) => *until <= now,
        }
    }

    pub(crate) fn is_backing_off(&self, peer: Peer, now: Instant) -> bool {
        matches!(self.states.get(&peer), Some(State::BackingOff { until }) if *until > now)
    }

    /// Drops the request to `peer` if it has timed out, and returns whether it had.
    pub(crate) fn expire_request(&mut self, peer: Peer, now: Instant) -> bool {
        let has_timed_out = self.has_timed_out(peer, now);
        if has_timed_out {
            self.states.remove(&peer);
            self.unresponsive.insert(peer);
        }
        has_timed_out
    }

    fn has_timed_out(&self, peer: Peer, now: Instant) -> bool {
        let state = self.states.get(&peer);
        matches!(state, Some(State::InFlight { until, .. }) if *until <= now)
    }

    pub(crate) fn is_unresponsive(&self, peer: Peer, now: Instant) -> bool {
        self.unresponsive.contains(&peer) || self.has_timed_out(peer, now)
    }

    pub(crate) fn has_any_in_flight(&self, now: Instant) -> bool {
        let awaits = |state: &State| matches!(state, State::InFlight { until, .. } if *until > now);
        self.states.values().any(awaits)
    }

    /// Marks all requests in flight: their responses may update the leader, but not the log.
    pub(crate) fn supersede_all(&mut self) {
        for state in self.states.values_mut() {
            if let State::InFlight { is_superseded, .. } = state {
                *is_superseded = true;
            }
        }
    }

    pub(crate) fn is_superseded(&self, peer: Peer) -> bool {
        let state = self.states.get(&peer);
        matches!(state, Some(State::InFlight { is_superseded: true, .. }))
    }

    pub(crate) fn begin(&mut self, peer: Peer, now: Instant) -> RequestId {
        self.expire_request(peer, now);
        let id = RequestId(self.next_id);
        self.next_id += 1;
        let until = now + self.request_timeout;
        self.states.insert(peer, State::InFlight { id, until, is_superseded: false });
        id
    }

    pub(crate) fn awaits(&self, peer: Peer, id: RequestId) -> bool {
        let state = self.states.get(&peer);
        matches!(state, Some(State::InFlight { id: awaited, .. }) if *awaited == id)
    }

    pub(crate) fn succeeded(&mut self, peer: Peer) {
        self.states.remove(&peer);
        self.unresponsive.remove(&peer);
        self.last_errors.remove(&peer);
    }

    pub(crate) fn back_off(&mut self, peer: Peer, now: Instant) {
        let persistent = [Rejection::InconsistentClusterId, Rejection::InvalidRequest];
        let is_persistent =
            self.last_errors.get(&peer).is_some_and(|rejection| persistent.contains(rejection));
        let pause = if is_persistent { PERSISTENT_ERROR_BACKOFF } else { self.retry_backoff };
        self.states.insert(peer, State::BackingOff { until: now + pause });
        self.unresponsive.remove(&peer);
    }

    /// Returns whether the error differs from the peer's previous one.
    pub(crate) fn record_error(&mut self, peer: Peer, rejection: Rejection) -> bool {
        self.last_errors.insert(peer, rejection) != Some(rejection)
    }

    /// Clears all requests and backoffs. Responses to those requests will be ignored.
    pub(crate) fn reset(&mut self) {
        self.states.clear();
    }

    /// The earliest future request timeout or end of a backoff.
    pub(crate) fn next_timer(&self, now: Instant) -> Option<Instant> {
        let until = |state: &State| match state {
            State::InFlight { until, .. } | State::BackingOff { until } => *until,
        };
        self.states.values().map(until).filter(|until| *until > now).min()
    }
}

#[cfg(test)]
mod tests {
    use base::NodeId;

    use super::*;

    #[test]
    fn cluster_id_mismatch_is_reported_once_and_backs_off_longer() {
        let backoff = Duration::from_millis(20);
        let mut peers = Peers::new(Duration::from_secs(2), backoff);
        let (foreign, now) = (Peer::Node(NodeId(2)), Instant::ZERO);
        peers.begin(foreign, now);
        assert!(peers.record_error(foreign, Rejection::InconsistentClusterId));
        peers.back_off(foreign, now);
        assert!(!peers.is_ready(foreign, now + backoff));
        assert!(peers.is_ready(foreign, now + PERSISTENT_ERROR_BACKOFF));
        assert!(!peers.record_error(foreign, Rejection::InconsistentClusterId));
        peers.succeeded(foreign);
        peers.back_off(foreign, now);
        assert!(peers.is_ready(foreign, now + backoff));
        assert!(peers.record_error(foreign, Rejection::InconsistentClusterId));
    }
}
