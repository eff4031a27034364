//! The replica manager's side of replication as the leader: follower progress and ISR changes.

use base::{LeaderEpoch, NodeId, Now, SortedMap, Token};
use io_api::Tunable;
use replication_rules::{IsrChange, IsrChangeError};
use shard_messages::{FetchPartition, Follower, PartitionKey};

use super::{LogChange, ReplicaManager};
use crate::context::Context;
use crate::throttle::Quota;

const LAG_CHECKS_PER_TURN: Tunable = Tunable::new("partitions checked for lag", 1, 512);

impl ReplicaManager {
    /// Limits what is sent to followers outside the ISR.
    pub fn set_leader_quota(&mut self, now: Now, quota: Quota) {
        self.reader.set_quota(now.mono, quota);
    }

    /// Starts to check every partition for lagging followers, unless that is in progress.
    pub fn shrink_isrs(&mut self, cx: &mut Context<'_>) {
        self.continue_lag_scan(cx, self.lag_scan.unwrap_or(0));
    }

    /// A follower that has caught up while it was fenced joins now, instead of with its next Fetch.
    pub fn on_unfenced(&mut self, broker: NodeId) {
        self.unfenced.insert(broker);
        self.lag_scan = Some(0);
    }

    #[inline(never)]
    pub(super) fn continue_lag_scan(&mut self, cx: &mut Context<'_>, from: usize) {
        let end = from + LAG_CHECKS_PER_TURN.count(cx.setup.tuning);
        self.lag_scan = (end < self.partitions.slots()).then_some(end);
        let led = self.partitions.slice(from..end).filter(|(_, it)| it.followers().is_some());
        for token in led.map(|(token, _)| token).collect::<Vec<Token>>() {
            let log = &self.storage.logs()[token];
            for &node in self.unfenced.iter().filter(|_| log.is_open()) {
                let leader = self.partitions[token].followers_mut();
                if let Some(leader) = leader.filter(|it| it.has_recent_fetch(cx.now.mono, node)) {
                    self.isr_changes.expand(cx, log, leader, node);
                }
            }
            self.check_followers(cx, token);
        }
        if self.lag_scan.is_none() {
            self.unfenced.clear();
        }
    }

    pub fn has_isr_changes(&self) -> bool {
        !self.isr_changes.is_empty()
    }

    pub fn take_isr_changes(&mut self) -> SortedMap<PartitionKey, IsrChange> {
        self.isr_changes.take()
    }

    /// Proposes changes again that the controller may not have received.
    pub fn retry_isr_changes(&mut self, cx: &Context<'_>, keys: &[PartitionKey]) {
        for key in keys {
            if let Some(token) = self.logs().find(*key) {
                self.propose_isr(cx, token);
            }
        }
    }

    pub fn isr_change_accepted(
        &mut self,
        cx: &mut Context<'_>,
        key: PartitionKey,
        epochs: (LeaderEpoch, i32),
        isr: &[NodeId],
    ) {
        let Some(token) = self.logs().find(key) else { return };
        if self.partitions[token].followers().is_some() {
            self.partitions[token].on_isr_accepted(epochs, isr);
            self.advance(cx, token);
        }
    }

    pub fn isr_change_rejected(
        &mut self,
        key: PartitionKey,
        epoch: i32,
        rejection: IsrChangeError,
    ) {
        let Some(token) = self.logs().find(key) else { return };
        if let Some(leader) = self.partitions[token].followers_mut() {
            leader.on_change_failed(epoch, rejection);
        }
    }

    /// Returns whether the follower is in the ISR of all these partitions. Each has its log, if
    /// that was found before.
    pub(super) fn record_progress<'a>(
        &mut self,
        cx: &mut Context<'_>,
        by: Follower,
        parts: impl ExactSizeIterator<Item = (&'a FetchPartition, Token)>,
    ) -> bool {
        let mut outside_isr = parts.len();
        for (part, last) in parts {
            let Some(token) = self.logs().find_again(part.key, last) else { continue };
            let (log, partition) = (&self.storage.logs()[token], &mut self.partitions[token]);
            if !log.is_open() || !partition.is_leader() {
                continue;
            }
            let Some(has_regressed) =
                self.isr_changes.on_follower_fetch(cx, log, partition, by, part)
            else {
                continue;
            };
            outside_isr -=
                usize::from(partition.followers().is_some_and(|it| it.is_in_isr(by.node)));
            if has_regressed || self.operations.has_deletions() {
                if has_regressed {
                    // A late request from a closed connection. The follower's session corrects it.
                    self.on_log_changed(token, LogChange::Any);
                }
                self.check_followers(cx, token);
                continue;
            }
            let partition = &mut self.partitions[token];
            self.isr_changes.propose(cx.now.mono, log, partition);
            if partition.may_advance(cx, log) {
                self.advance(cx, token);
            }
        }
        outside_isr == 0
    }

    #[inline]
    pub(super) fn propose_isr(&mut self, cx: &Context<'_>, token: Token) {
        let log = &self.storage.logs()[token];
        self.isr_changes.propose(cx.now.mono, log, &mut self.partitions[token]);
    }

    pub(super) fn check_followers(&mut self, cx: &mut Context<'_>, token: Token) {
        self.propose_isr(cx, token);
        self.advance(cx, token);
        if self.operations.has_deletions() {
            let log = &self.storage.logs()[token];
            self.operations.complete_deletions(cx, log, &self.partitions[token], token);
        }
    }
}
