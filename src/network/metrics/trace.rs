//! The times of one request, and the stage to which each part of its time belongs.

use std::sync::Arc;

use base::{Duration, Instant, NodeId, Token};
use protocol::{ApiKey, ErrorCode};
use telemetry::{AppendTimes, Stage};

use crate::class::{Class, Role};
use crate::context::Client;

/// What requests are counted under.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Kind {
    pub(crate) key: ApiKey,
    pub(crate) class: Class,
}

impl Kind {
    /// Whether it waits on purpose: for records, for other members, or for a voter to catch up.
    #[inline]
    pub(crate) fn is_long_poll(self) -> bool {
        use ApiKey::{AddRaftVoter, Fetch, JoinGroup, ShareFetch, SyncGroup};
        matches!(self.key, Fetch | ShareFetch | JoinGroup | SyncGroup | AddRaftVoter)
    }

    pub(super) fn index(self, role: Role) -> usize {
        2 * usize::from(self.key.code().unsigned_abs()) + usize::from(self.is_replica_fetch(role))
    }

    pub(super) fn name(self, role: Role) -> &'static str {
        match (self.key, role) {
            _ if self.is_replica_fetch(role) => "FetchFollower",
            (ApiKey::Fetch, Role::Broker) => "FetchConsumer",
            (key, _) => key.name(),
        }
    }

    fn is_replica_fetch(self, role: Role) -> bool {
        (self.key, self.class, role) == (ApiKey::Fetch, Class::Cluster, Role::Broker)
    }
}

/// What a connection measures of a response.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Delivery {
    /// None for logins and the responses of a stream.
    pub(crate) kind: Option<Kind>,
    pub(crate) trace: Token,
    /// When the responses to all earlier requests were ready too.
    pub(crate) queued: Instant,
    /// For how long the socket has been full since then.
    pub(crate) blocked_nanos: u64,
}

impl Delivery {
    pub(crate) const UNMEASURED: Self =
        Self { kind: None, trace: Token::NONE, queued: Instant::FAR_FUTURE, blocked_nanos: 0 };
}

#[derive(Clone, Debug)]
pub(crate) struct Trace {
    pub(super) kind: Kind,
    pub(super) client: Arc<Client>,
    pub(super) append: Option<AppendTimes>,
    pub(super) first_error: ErrorCode,
    pub(super) wait_ms_max: u32,
    received: Instant,
    admitted: Instant,
    /// This and the next are [`Instant::FAR_FUTURE`] until they are reached.
    pub(super) responded: Instant,
    queued: Instant,
    blocked_nanos: u64,
}

/// The nanoseconds in each stage, in the order of [`Stage::ALL`].
#[derive(Clone, Copy, Debug)]
pub(super) struct Times([u64; Stage::ALL.len()]);

impl Trace {
    pub(crate) fn new(
        kind: Kind,
        client: &Arc<Client>,
        received: Instant,
        admitted: Instant,
    ) -> Self {
        Self {
            kind,
            client: Arc::clone(client),
            append: None,
            first_error: ErrorCode::NONE,
            wait_ms_max: u32::MAX,
            received,
            admitted,
            responded: Instant::FAR_FUTURE,
            queued: Instant::FAR_FUTURE,
            blocked_nanos: 0,
        }
    }

    pub(super) fn set_delivery(&mut self, delivery: &Delivery) {
        self.responded = self.responded.min(delivery.queued);
        (self.queued, self.blocked_nanos) = (delivery.queued, delivery.blocked_nanos);
    }

    /// The stages that it passes.
    pub(super) fn stages(&self) -> &'static [Stage] {
        use Stage::{Append, CrossShard, Process, Queue, Replication, Send, Sync};
        match self.append {
            Some(_) => &[Queue, CrossShard, Append, Sync, Replication, Send],
            None => &[Queue, Process, Send],
        }
    }

    /// The times of a request that ended at `end`. What is in no other stage is the node's work.
    pub(super) fn times(&self, end: Instant) -> Times {
        let responded = self.responded.min(end);
        let queued = self.queued.clamp(responded, end);
        // Each shard reads the clock once per turn, so its times can precede those of another.
        let mut reached = self.received;
        let mut until = |at: Instant| {
            let at = at.min(responded).max(reached);
            nanos(std::mem::replace(&mut reached, at), at)
        };
        let queue = until(self.admitted) + nanos(responded, queued);
        let send = self.blocked_nanos.min(nanos(queued, end));
        let total = nanos(self.received, end);
        let rest = total.saturating_sub(queue + send);
        let Some(append) = &self.append else {
            return Times([queue, 0, 0, 0, 0, rest, send, total]);
        };
        until(append.arrived);
        let (write, sync, isr) = (until(append.written), until(append.stored), until(append.done));
        Times([queue, rest.saturating_sub(write + sync + isr), write, sync, isr, 0, send, total])
    }

    /// Removes the intended wait of a long poll from its [times](Self::times).
    pub(super) fn without_wait(&self, end: Instant, mut times: Times) -> Times {
        if self.kind.is_long_poll() {
            let wait = nanos(self.admitted, self.responded.min(end));
            let wait = wait.min(u64::from(self.wait_ms_max) * 1_000_000);
            for stage in [Stage::Process, Stage::Total] {
                times.0[stage as usize] = times.0[stage as usize].saturating_sub(wait);
            }
        }
        times
    }

    /// The follower for which it has waited.
    pub(super) fn follower(&self, times: &Times) -> Option<NodeId> {
        let follower = self.append.as_ref()?.follower;
        (follower != NodeId::NONE && times.0[Stage::Replication as usize] > 0).then_some(follower)
    }
}

impl Times {
    #[inline]
    pub(super) fn of(&self, stage: Stage) -> Duration {
        Duration::from_nanos(self.0[stage as usize])
    }

    pub(super) fn longest(&self) -> Option<usize> {
        (0..Stage::Total as usize).max_by_key(|stage| self.0[*stage])
    }
}

fn nanos(from: Instant, to: Instant) -> u64 {
    to.as_nanos().saturating_sub(from.as_nanos())
}
