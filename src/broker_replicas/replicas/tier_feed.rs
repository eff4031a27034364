//! What the host of tiered storage has to learn from the replicas.

use std::collections::VecDeque;

use base::{LeaderEpoch, Offset, Set};
use shard_messages::PartitionKey;

use crate::logs::ManagedLog;

/// A replica whose log is open.
#[derive(Clone, Copy, Debug)]
pub struct TierReplica<'a> {
    pub log: &'a ManagedLog,
    pub is_leader: bool,
    pub leader_epoch: LeaderEpoch,
    /// On a leader, see [`replication_rules::Leader::replicated_log_start`].
    pub replicated_log_start: Offset,
    pub policy: tiering::Policy,
}

/// A follower that cannot fetch, because its leader has the next records only in remote storage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RebuildRequest {
    pub key: PartitionKey,
    pub leader_epoch: LeaderEpoch,
    pub log_end: Offset,
    /// Whether it also skips the leader's local segments that are copied (KIP-1023).
    pub skips_copied: bool,
}

/// Both queues stay empty without tiered topics.
#[derive(Debug, Default)]
pub(super) struct TierFeed {
    pub(super) changed: KeyQueue,
    pub(super) rebuilds: KeyQueue,
    /// Whether `rebuilds` has grown since the host has looked at it. The host may leave entries.
    pub(super) has_new_rebuilds: bool,
}

impl TierFeed {
    #[inline]
    pub(super) fn wake(&mut self, log: &ManagedLog) {
        if log.is_tiered() {
            self.changed.push(log.key());
        }
    }

    #[inline]
    pub(super) fn has_work(&self) -> bool {
        !self.changed.order.is_empty() || self.has_new_rebuilds
    }
}

/// Holds a partition at most once.
#[derive(Debug, Default)]
pub(super) struct KeyQueue {
    order: VecDeque<PartitionKey>,
    members: Set<PartitionKey>,
}

impl KeyQueue {
    #[cold]
    pub(super) fn push(&mut self, key: PartitionKey) {
        if self.members.insert(key) {
            self.order.push_back(key);
        }
    }

    pub(super) fn pop(&mut self) -> Option<PartitionKey> {
        self.order.pop_front().inspect(|key| _ = self.members.remove(key))
    }
}
