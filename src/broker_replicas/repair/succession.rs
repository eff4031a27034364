//! Moves the leadership from a damaged replica to one that has its records.
//!
//! The replica stays in the ISR, because it stores new records as well as any other. A controller
//! that does not know the request changes nothing, and the replica is repaired while it leads.

use base::{Duration, Instant, LeaderEpoch, LogRateLimiter, NodeId, SortedMap};
use replication_rules::IsrChange;
use shard_messages::PartitionKey;
use smart_default::SmartDefault;

use super::repair_fetch::{Outcome, RepairFetch};
use super::{backoff, find};
use crate::context::Context;
use crate::inter_broker::{Completion, InterBrokerClient};
use crate::logs::LogManager;

/// Replicas that are damaged in different places pass the leadership back and forth this slowly.
const HANDOVER_INTERVAL: Duration = Duration::from_secs(10);
/// Only the readers of missing records wait, whereas an election interrupts all clients of the
/// partition. A repair that ends within this time therefore causes none.
const MISSING_GRACE: Duration = Duration::from_secs(2);

/// The handovers of one shard. They do not wait for its repairs.
#[derive(Debug, SmartDefault)]
pub struct Succession {
    damaged: SortedMap<PartitionKey, Search>,
    fetch: Option<(PartitionKey, RepairFetch)>,
    wake_at: Option<Instant>,
    /// The unchanged ISR and the successor of each partition.
    requests: SortedMap<PartitionKey, (IsrChange, NodeId)>,
    #[default(LogRateLimiter::new(1, HANDOVER_INTERVAL))]
    handovers: LogRateLimiter<PartitionKey>,
}

/// The attempts to find a successor in one leader epoch.
#[derive(Debug)]
struct Search {
    epoch: LeaderEpoch,
    attempts: u32,
    /// `None` while another broker leads.
    next_at: Option<Instant>,
}

impl Succession {
    /// The next handover to request.
    pub fn take_request(&mut self) -> Option<(PartitionKey, (IsrChange, NodeId))> {
        self.requests.pop_first()
    }

    /// A damaged replica may have been elected.
    pub fn on_metadata(&mut self, now: Instant) {
        self.wake_at = (!self.damaged.is_empty()).then_some(now);
    }

    pub(super) fn add(&mut self, now: Instant, key: PartitionKey) {
        if !self.damaged.contains_key(&key) {
            self.damaged
                .insert(key, Search { epoch: LeaderEpoch::NONE, attempts: 0, next_at: None });
            self.wake_at = Some(now);
        }
    }

    pub(super) fn next_timer(&self) -> Option<Instant> {
        self.wake_at.filter(|_| self.fetch.is_none())
    }

    /// Returns a response that it has not asked for.
    pub(super) fn on_response(&mut self, completion: Completion) -> Option<Completion> {
        match &mut self.fetch {
            Some((_, fetch)) => fetch.on_response(completion),
            None => Some(completion),
        }
    }

    pub(super) fn advance(
        &mut self,
        cx: &mut Context<'_>,
        client: &mut InterBrokerClient,
        storage: &LogManager,
    ) {
        if self.next_timer().is_some_and(|at| at <= cx.now.mono) {
            self.fetch = self.next_fetch(cx, storage);
        }
        let Some((key, mut fetch)) = self.fetch.take() else { return };
        let Some((token, state)) = find(cx, storage, key) else { return };
        let Some(log) = Some(&storage.logs()[token]).filter(|it| it.is_open()) else { return };
        match fetch.advance(cx, client, log, state) {
            None => self.fetch = Some((key, fetch)),
            Some(Outcome::Found { source, .. }) => self.hand_over(cx, key, state, source),
            // Followers cannot copy a batch that was damaged before its commit. Another leader
            // continues without it.
            Some(_) if fetch.wanted.start >= log.high_watermark() => {
                if let Some(successor) = best_successor(cx, state) {
                    self.hand_over(cx, key, state, successor);
                }
            }
            Some(_) => {}
        }
    }

    fn next_fetch(
        &mut self,
        cx: &Context<'_>,
        storage: &LogManager,
    ) -> Option<(PartitionKey, RepairFetch)> {
        let (now, node) = (cx.now.mono, cx.setup.node);
        self.damaged.retain(|key, search| {
            let Some((token, state)) = find(cx, storage, *key) else { return false };
            let log = &storage.logs()[token];
            if search.epoch != state.leader_epoch {
                let grace = if log.lacks_segments() { MISSING_GRACE } else { Duration::ZERO };
                let next_at = (state.leader == node).then_some(now + grace);
                *search = Search { epoch: state.leader_epoch, attempts: 0, next_at };
            }
            log.has_proven_damage()
        });
        let next = self.damaged.iter().filter_map(|(key, it)| Some((it.next_at?, *key))).min();
        self.wake_at = next.map(|(at, _)| at);
        let (_, key) = next.filter(|(at, _)| *at <= now)?;
        let (search, (token, state)) = (self.damaged.get_mut(&key)?, find(cx, storage, key)?);
        let turn = search.attempts;
        (search.next_at, search.attempts) = (Some(now + backoff(turn)), turn.wrapping_add(1));
        let damage = storage.logs()[token].damaged_range(turn as usize)?;
        let successor = best_successor(cx, state)?;
        Some((key, RepairFetch::new(cx, damage, state, successor)))
    }

    fn hand_over(
        &mut self,
        cx: &Context<'_>,
        key: PartitionKey,
        state: &metadata::Partition,
        successor: NodeId,
    ) {
        if state.leader == cx.setup.node
            && state.isr.contains(&successor)
            && self.handovers.allow(cx.now.mono, key).is_some()
        {
            assert_ne!(successor, cx.setup.node, "a damaged leader hands over to another replica");
            let unchanged = IsrChange {
                leader_epoch: state.leader_epoch,
                partition_epoch: state.partition_epoch,
                isr: state.isr.iter().map(|it| (*it, -1)).collect(),
            };
            self.requests.insert(key, (unchanged, successor));
        }
    }
}

/// The controller refuses a successor that is demoted.
fn best_successor(cx: &Context<'_>, state: &metadata::Partition) -> Option<NodeId> {
    let others = state.replicas.iter().copied().filter(|it| *it != cx.setup.node);
    others.min_by_key(|it| (!state.isr.contains(it), cx.image.map(|image| image.rank(*it, state))))
}
