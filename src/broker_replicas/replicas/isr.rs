//! The leader's side of replication: follower progress and the ISR changes that follow from it
//! (`Partition.updateFollowerFetchState`).

use base::{Instant, NodeId, SortedMap};
use replication_rules::{FollowerFetch, IsrChange, Leader};
use shard_messages::{FetchPartition, Follower, PartitionKey};

use super::partition::{Partition, may_join_isr};
use super::read::diverging_epoch;
use crate::context::Context;
use crate::logs::ManagedLog;

/// The latest ISR change of each partition that has not been sent to the controller yet.
#[derive(Debug, Default)]
pub(super) struct IsrChanges(SortedMap<PartitionKey, IsrChange>);

impl IsrChanges {
    /// Records a follower's fetch offset, and expands the ISR if it has caught up. Returns whether
    /// the follower has gone back, or `None` if the fetch says nothing about its progress.
    #[inline(always)]
    pub(super) fn on_follower_fetch(
        &mut self,
        cx: &Context<'_>,
        log: &ManagedLog,
        partition: &mut Partition,
        Follower { node, broker_epoch, .. }: Follower,
        part: &FetchPartition,
    ) -> Option<bool> {
        let FetchPartition { offset, log_start, .. } = *part;
        let (now, end) = (cx.now.mono, log.written_end_offset());
        let is_valid = (log.log_start_offset()..=end).contains(&offset)
            && partition.check_leader_epoch(part.leader_epoch).is_ok()
            && diverging_epoch(log, part) == Ok(None);
        let leader = partition.followers_mut().filter(|_| is_valid)?;
        let sent = part.next_send_offset.min(end);
        let fetch = FollowerFetch { node, broker_epoch, offset, sent, log_start };
        let has_regressed = leader.record_fetch(now, fetch, end).ok()?;
        self.expand(cx, log, leader, node);
        Some(has_regressed)
    }

    /// Adds a follower to the ISR, if it has caught up and is eligible.
    #[inline(always)]
    pub(super) fn expand(
        &mut self,
        cx: &Context<'_>,
        log: &ManagedLog,
        leader: &mut Leader,
        node: NodeId,
    ) {
        let (now, is_eligible) = (cx.now.mono, |node, epoch| may_join_isr(cx, log, node, epoch));
        if let Some(change) = leader.propose_expansion(now, node, log.high_watermark(), is_eligible)
        {
            self.add(log, leader, change);
        }
    }

    /// Removes lagging followers from the ISR, or repeats a change whose outcome is unknown.
    #[inline(always)]
    pub(super) fn propose(&mut self, now: Instant, log: &ManagedLog, partition: &mut Partition) {
        let Some(leader) = partition.followers_mut() else { return };
        let is_logged = leader.has_pending_change();
        match leader.propose(now, log.written_end_offset()) {
            Some(change) if is_logged => self.queue(log, leader, change),
            Some(change) => self.add(log, leader, change),
            None => {}
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn take(&mut self) -> SortedMap<PartitionKey, IsrChange> {
        std::mem::take(&mut self.0)
    }

    #[cold]
    fn add(&mut self, log: &ManagedLog, leader: &Leader, change: IsrChange) {
        let from = metadata::ids_of(leader.isr());
        let to: Vec<i32> = change.isr.iter().map(|(node, _)| node.0).collect();
        let action = if to.len() > from.len() { "expanding" } else { "shrinking" };
        tracing::info!(partition = %log.partition(), ?from, ?to, "{action} ISR");
        self.queue(log, leader, change);
    }

    #[cold]
    fn queue(&mut self, log: &ManagedLog, leader: &Leader, change: IsrChange) {
        assert_eq!(change.leader_epoch, leader.leader_epoch(), "an ISR change of another epoch");
        self.0.insert(log.key(), change);
    }
}
