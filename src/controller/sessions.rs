//! Broker sessions (`BrokerHeartbeatManager`, `BrokerHeartbeatTracker`).
//!
//! Sessions exist only in the active controller's memory. A new controller does not know the last
//! heartbeats, so it gives every unfenced broker a full session.

use base::{Duration, Instant, NodeId, SortedMap};
use metadata::Image;

#[derive(Clone, Copy, Debug)]
struct Session {
    epoch: i64,
    last_heartbeat: Instant,
    /// The broker's last reported metadata offset, or -1.
    metadata_offset: i64,
    /// In controlled shutdown: the offset that all active brokers must reach before this one exits.
    shutdown_offset: Option<i64>,
    /// Whether the process appears to have exited since its last heartbeat.
    has_exited: bool,
}

/// The brokers' sessions.
#[derive(Clone, Debug)]
pub struct Sessions {
    timeout: Duration,
    by_broker: SortedMap<NodeId, Session>,
}

impl Sessions {
    /// `timeout` is `broker.session.timeout.ms`.
    pub fn new(timeout: Duration) -> Self {
        Self { timeout, by_broker: SortedMap::new() }
    }

    /// Starts a session for every unfenced broker, when the controller becomes active.
    pub fn begin(&mut self, now: Instant, image: &Image) {
        self.by_broker.clear();
        for broker in image.alive_brokers() {
            self.renew(now, broker.id, broker.epoch, -1);
        }
    }

    /// How often to call [`fence_stale_broker`](crate::fence_stale_broker).
    pub fn check_interval(&self) -> Duration {
        (self.timeout / 8).max(Duration::from_millis(1))
    }

    /// Starts or renews a session. The caller has validated `epoch`.
    pub fn renew(&mut self, now: Instant, broker: NodeId, epoch: i64, metadata_offset: i64) {
        let known = self.by_broker.get(&broker).filter(|session| session.epoch == epoch);
        let shutdown_offset = known.and_then(|session| session.shutdown_offset);
        let session = Session {
            epoch,
            last_heartbeat: now,
            metadata_offset,
            shutdown_offset,
            has_exited: false,
        };
        self.by_broker.insert(broker, session);
    }

    /// Extends all sessions by a time in which the controller has not read heartbeats.
    pub fn extend(&mut self, now: Instant, by: Duration) {
        for session in self.by_broker.values_mut() {
            session.last_heartbeat = now.min(session.last_heartbeat + by);
        }
    }

    /// Ends a session, so that a restarted broker can register without waiting for it to expire.
    pub fn end(&mut self, broker: NodeId) {
        self.by_broker.remove(&broker);
    }

    /// Whether the broker has an unexpired session with this epoch.
    pub fn is_alive(&self, now: Instant, broker: NodeId, epoch: i64) -> bool {
        let session = self.by_broker.get(&broker).filter(|session| session.epoch == epoch);
        session.is_some_and(|session| !self.is_expired(session, now))
    }

    /// Whether the broker's process appears to have exited since its last heartbeat.
    pub fn has_exited(&self, broker: NodeId) -> bool {
        self.by_broker.get(&broker).is_some_and(|session| session.has_exited)
    }

    /// The last heartbeat of a broker that appears to run.
    pub(crate) fn last_heartbeat(&self, now: Instant, id: NodeId, epoch: i64) -> Option<Instant> {
        let session = self.by_broker.get(&id).filter(|session| !session.has_exited)?;
        self.is_alive(now, id, epoch).then_some(session.last_heartbeat)
    }

    pub(crate) fn mark_exited(&mut self, broker: NodeId, epoch: i64) {
        if let Some(session) = self.by_broker.get_mut(&broker) {
            session.has_exited |= session.epoch == epoch;
        }
    }

    /// Records the offset at which the broker's leaderships have moved. Only the first call counts.
    pub fn set_shutdown_offset(&mut self, broker: NodeId, offset: i64) {
        if let Some(session) = self.by_broker.get_mut(&broker) {
            session.shutdown_offset.get_or_insert(offset);
        }
    }

    /// Whether all healthy brokers with a session have reached this broker's shutdown offset.
    pub(crate) fn may_shut_down(&self, image: &Image, broker: NodeId) -> bool {
        let session = self.by_broker.get(&broker);
        let Some(offset) = session.and_then(|session| session.shutdown_offset) else {
            return false;
        };
        let active =
            image.alive_brokers().filter(|it| it.is_active() && image.demotion(it.id).is_none());
        let mut known = active.filter_map(|broker| self.by_broker.get(&broker.id));
        known.all(|session| session.metadata_offset >= offset)
    }

    /// Removes one expired session, and returns its broker id and epoch.
    pub(crate) fn take_expired(&mut self, now: Instant) -> Option<(NodeId, i64)> {
        let mut sessions = self.by_broker.iter();
        let (id, session) = sessions.find(|(_, session)| self.is_expired(session, now))?;
        let expired = (*id, session.epoch);
        self.by_broker.remove(&expired.0);
        Some(expired)
    }

    fn is_expired(&self, session: &Session, now: Instant) -> bool {
        session.last_heartbeat + self.timeout < now
    }
}
