//! Who was heard of lately (`BrokerHeartbeatManager`, `BrokerHeartbeatTracker`).
//!
//! Kept in the memory of the active controller only: a heartbeat that changes nothing writes no
//! record. Whoever becomes active gives every broker a whole session, since it cannot know when
//! they were heard of.

use base::{Duration, Instant, NodeId, SortedMap};
use metadata::Image;

/// What the controller remembers of a broker.
#[derive(Clone, Copy, Debug)]
struct Session {
    epoch: i64,
    heard_at: Instant,
    /// Up to which offset of the metadata log it had read; −1 if it has not said.
    metadata_offset: i64,
    /// The offset that everybody else has to have read before it may go down; none where it has
    /// not asked to.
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
    /// Nobody yet. A session ends when nothing was heard for `timeout`
    /// (`broker.session.timeout.ms`).
    pub fn new(timeout: Duration) -> Self {
        Self { timeout, by_broker: SortedMap::new() }
    }

    /// The controller becomes active: whoever is not fenced has been heard of just now.
    pub fn begin(&mut self, now: Instant, image: &Image) {
        self.by_broker.clear();
        for broker in image.alive_brokers() {
            self.hear(now, broker.id, broker.epoch, -1);
        }
    }

    /// How often [`fence_stale_broker`](crate::fence_stale_broker) is to look: every eighth of a
    /// session, a millisecond at least.
    pub fn check_interval(&self) -> Duration {
        (self.timeout / 8).max(Duration::from_millis(1))
    }

    /// A registered broker was heard of, with the epoch that it has.
    pub fn hear(&mut self, now: Instant, broker: NodeId, epoch: i64, metadata_offset: i64) {
        let known = self.by_broker.get(&broker).filter(|session| session.epoch == epoch);
        let shutdown_offset = known.and_then(|session| session.shutdown_offset);
        let session =
            Session { epoch, heard_at: now, metadata_offset, shutdown_offset, has_exited: false };
        self.by_broker.insert(broker, session);
    }

    /// A broker was let go: nobody waits for its silence when it comes back.
    pub fn end(&mut self, broker: NodeId) {
        self.by_broker.remove(&broker);
    }

    /// Whether a process with this number and epoch was heard of lately.
    pub fn is_alive(&self, now: Instant, broker: NodeId, epoch: i64) -> bool {
        let session = self.by_broker.get(&broker).filter(|session| session.epoch == epoch);
        session.is_some_and(|session| !self.is_over(session, now))
    }

    /// Whether the broker's process appears to have exited since its last heartbeat.
    pub fn has_exited(&self, broker: NodeId) -> bool {
        self.by_broker.get(&broker).is_some_and(|session| session.has_exited)
    }

    pub(crate) fn mark_exited(&mut self, broker: NodeId, epoch: i64) {
        if let Some(session) = self.by_broker.get_mut(&broker) {
            session.has_exited |= session.epoch == epoch;
        }
    }

    /// A broker is on its way down: others may have to read up to `offset` before it goes, where
    /// they see who leads instead. The first such offset counts.
    pub fn goes_down(&mut self, broker: NodeId, offset: i64) {
        if let Some(session) = self.by_broker.get_mut(&broker) {
            session.shutdown_offset.get_or_insert(offset);
        }
    }

    /// Whether everyone who is active has read who leads instead of this broker.
    pub(crate) fn may_go(&self, image: &Image, broker: NodeId) -> bool {
        let session = self.by_broker.get(&broker);
        let Some(offset) = session.and_then(|session| session.shutdown_offset) else {
            return false;
        };
        let active = image.alive_brokers().filter(|broker| broker.is_active());
        let mut known = active.filter_map(|broker| self.by_broker.get(&broker.id));
        known.all(|session| session.metadata_offset >= offset)
    }

    /// Forgets one session that is over, and says whose it was, with the epoch.
    pub(crate) fn take_expired(&mut self, now: Instant) -> Option<(NodeId, i64)> {
        let mut sessions = self.by_broker.iter();
        let (id, session) = sessions.find(|(_, session)| self.is_over(session, now))?;
        let expired = (*id, session.epoch);
        self.by_broker.remove(&expired.0);
        Some(expired)
    }

    fn is_over(&self, session: &Session, now: Instant) -> bool {
        session.heard_at + self.timeout < now
    }
}
