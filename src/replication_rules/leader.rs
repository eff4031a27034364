//! A partition leader's follower state, ISR changes and high watermark (`Partition`, `Replica`).
//!
//! | ISR state | The high watermark waits for | Ends with |
//! |---|---|---|
//! | committed | the ISR | a proposal, one at a time |
//! | pending expansion | the ISR and the new member | success, rejection or newer metadata |
//! | pending shrink | the old ISR | rejection or newer metadata |
//!
//! While a change is pending the controller may have either ISR, so their union (the maximal ISR)
//! counts. A change with an unknown outcome is resent. Only a definite rejection rolls it back.

use base::{Duration, Instant, LeaderEpoch, NodeId, Offset};
use metadata::{Image, Partition, Rank};

use crate::stopwatch::{Position, Reading, Stopwatch};

/// Sent by a follower that reports no broker epoch. Matches any epoch.
const NO_BROKER_EPOCH: i64 = -1;

/// How long after its last Fetch a follower outside the ISR still counts as fetching.
const FETCH_SILENCE_MAX: Duration = Duration::from_secs(5);

/// Whether a follower may join the ISR: its broker is neither fenced nor in controlled shutdown,
/// and is still registered with the `broker_epoch` of its Fetch (KIP-903).
pub fn is_isr_eligible(image: &Image, node: NodeId, broker_epoch: i64) -> bool {
    let broker = image.broker(node).filter(|broker| broker.is_active());
    broker.is_some_and(|broker| broker_epoch == NO_BROKER_EPOCH || broker.epoch == broker_epoch)
}

/// Whether a follower stays outside the ISR because it is demoted, and the partition is writable
/// and redundant without it.
pub fn is_kept_out(image: &Image, partition: &Partition, node: NodeId, isr_min: usize) -> bool {
    let rank = image.rank(node, partition);
    let better = partition.isr.iter().filter(|id| image.rank(**id, partition) < rank);
    rank >= Rank::Impaired && better.count() >= isr_min.max(2)
}

/// The state that a follower reports in a Fetch.
#[derive(Clone, Copy, Debug)]
pub struct FollowerFetch {
    /// The follower.
    pub node: NodeId,
    /// The follower's broker epoch, or -1.
    pub broker_epoch: i64,
    /// The fetch offset, which acknowledges all records below it.
    pub offset: Offset,
    /// The end of the records that it has been sent. Only in a stream is that above `offset`.
    pub sent: Offset,
    /// The follower's log start offset.
    pub log_start: Offset,
}

/// Why a follower's Fetch was not recorded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InvalidFollower {
    /// The node is not a replica in the leader's metadata.
    Unknown,
    /// The follower has already fetched with a higher broker epoch.
    Stale,
}

/// An ISR change for AlterPartition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IsrChange {
    /// The epoch of this leader.
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch that the change is based on.
    pub partition_epoch: i32,
    /// The new ISR, with each follower's last reported broker epoch and -1 for the leader.
    pub isr: Vec<(NodeId, i64)>,
}

/// How an AlterPartition request failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IsrChangeError {
    /// The change was definitely not applied, so it is rolled back.
    NotApplied,
    /// The leader's partition state is stale. The change stays pending until newer metadata
    /// arrives.
    Outdated,
    /// The change may have been applied. It stays pending and is resent.
    Unknown,
}

#[derive(Clone, Copy, Debug)]
#[repr(C, align(64))] // A Fetch uses only the first cache line.
struct Follower {
    node: NodeId,
    /// Whether `caught_up_at` applies. It is reset when the follower leaves the ISR or restarts.
    has_caught_up: bool,
    /// The last fetch offset; -1 before the first Fetch.
    end: Offset,
    log_start: Offset,
    broker_epoch: i64,
    /// The time of the last Fetch, and the leader's log end offset at that time. A stream
    /// keeps both while the records up to that offset are in flight.
    fetched_at: Instant,
    leader_end: Offset,
    /// When the follower last had the leader's whole log.
    caught_up_at: Instant,
    stopwatch: Stopwatch,
}

impl Follower {
    fn has_recent_fetch(&self, now: Instant) -> bool {
        self.end >= Offset(0) && now.since(self.fetched_at) < FETCH_SILENCE_MAX
    }

    fn new(now: Instant, node: NodeId, is_in_isr: bool) -> Self {
        Self {
            node,
            has_caught_up: is_in_isr,
            stopwatch: Stopwatch::new(now),
            end: Offset(-1),
            log_start: Offset(-1),
            broker_epoch: NO_BROKER_EPOCH,
            fetched_at: Instant::ZERO,
            leader_end: Offset(i64::MAX),
            caught_up_at: now,
        }
    }

    /// It has had the leader's whole log at this time.
    #[inline]
    fn record_caught_up(&mut self, at: Instant) {
        let is_known = std::mem::replace(&mut self.has_caught_up, true);
        self.caught_up_at = if is_known { self.caught_up_at.max(at) } else { at };
    }

    /// A follower outside the ISR must not hold back the high watermark when it returns far behind.
    fn forget_catching_up(&mut self) {
        (self.has_caught_up, self.leader_end) = (false, Offset(i64::MAX));
    }

    /// Whether this is its last recorded Fetch, and the leader's log ended there at that time.
    fn reached_end_with(&self, fetch: FollowerFetch) -> bool {
        (self.end, self.leader_end) == (fetch.offset, fetch.offset)
            && (self.log_start, self.broker_epoch) == (fetch.log_start, fetch.broker_epoch)
    }

    /// Whether the follower is at the log end, or was within `lag_max`.
    #[inline]
    fn is_caught_up(&self, now: Instant, leader_end: Offset, lag_max: Duration) -> bool {
        self.end == leader_end || (self.has_caught_up && now <= self.caught_up_at + lag_max)
    }
}

/// A partition has few replicas, so a linear search is the fastest.
#[derive(Clone, Debug, Default)]
struct Followers(Vec<Follower>);

impl Followers {
    #[inline]
    fn get(&self, node: &NodeId) -> Option<&Follower> {
        self.0.iter().find(|it| it.node == *node)
    }

    #[inline]
    fn get_mut(&mut self, node: &NodeId) -> Option<&mut Follower> {
        self.0.iter_mut().find(|it| it.node == *node)
    }

    fn iter(&self) -> impl Iterator<Item = (&NodeId, &Follower)> {
        self.0.iter().map(|it| (&it.node, it))
    }
}

#[derive(Clone, Debug)]
struct PendingChange {
    change: IsrChange,
    /// False if the change must be resent.
    is_sent: bool,
}

/// The leader's side of a partition that has other replicas.
#[derive(Clone, Debug)]
#[repr(align(64))] // It fills two cache lines.
pub struct Leader {
    node: NodeId,
    leader_epoch: LeaderEpoch,
    partition_epoch: i32,
    epoch_start: Offset,
    isr: Vec<NodeId>,
    pending: Option<Box<PendingChange>>,
    followers: Followers,
    last_mover: NodeId,
    /// `replica.lag.time.max.ms`.
    lag_max: Duration,
}

impl Leader {
    /// Makes `node` the leader of `partition`. `epoch_start` is its log end offset.
    pub fn new(
        now: Instant,
        node: NodeId,
        partition: &Partition,
        epoch_start: Offset,
        lag_max: Duration,
    ) -> Self {
        let mut leader = Self {
            node,
            leader_epoch: partition.leader_epoch,
            partition_epoch: partition.partition_epoch,
            epoch_start,
            isr: Vec::new(),
            pending: None,
            followers: Followers::default(),
            last_mover: NodeId::NONE,
            lag_max,
        };
        leader.apply_metadata(now, partition);
        leader
    }

    /// Sets the epoch's start offset, for a log that opened after the leader change.
    pub fn set_epoch_start(&mut self, epoch_start: Offset) {
        self.epoch_start = epoch_start;
    }

    /// The end of the log when this epoch began.
    pub fn epoch_start(&self) -> Offset {
        self.epoch_start
    }

    /// Applies metadata of the same leader epoch. A higher partition epoch ends a pending change.
    pub fn update(&mut self, now: Instant, partition: &Partition) {
        if partition.partition_epoch > self.partition_epoch {
            self.apply_metadata(now, partition);
        }
    }

    fn apply_metadata(&mut self, now: Instant, partition: &Partition) {
        self.partition_epoch = partition.partition_epoch;
        for node in self.isr.iter().filter(|node| !partition.isr.contains(node)) {
            self.last_mover = *node;
            if let Some(follower) = self.followers.get_mut(node) {
                follower.forget_catching_up();
            }
        }
        self.isr.clone_from(&partition.isr);
        self.pending = None;
        self.followers.0.retain(|it| partition.replicas.contains(&it.node));
        for node in partition.replicas.iter().filter(|node| **node != self.node) {
            if !self.has_follower(*node) {
                self.followers.0.push(Follower::new(now, *node, partition.isr.contains(node)));
            }
        }
        self.followers.0.shrink_to_fit();
        self.debug_assert_isr();
    }

    /// [`Self::is_isr_complete`] compares only sizes.
    fn debug_assert_isr(&self) {
        debug_assert!(
            !self.is_isr_complete() || self.followers.iter().all(|it| self.isr.contains(it.0)),
            "an ISR of the size of the replica set has every follower"
        );
    }

    /// Whether the outcome of a proposed ISR change is not known yet.
    pub fn has_pending_change(&self) -> bool {
        self.pending.is_some()
    }

    /// Whether `node` is an assigned replica other than the leader.
    #[inline]
    pub fn has_follower(&self, node: NodeId) -> bool {
        self.followers.get(&node).is_some()
    }

    pub(crate) fn node(&self) -> NodeId {
        self.node
    }

    /// The in-sync followers that can serve a fetch at `offset`, each with its log end offset.
    pub(crate) fn in_sync_followers_at(
        &self,
        offset: Offset,
    ) -> impl Iterator<Item = (NodeId, Offset)> {
        self.isr.iter().filter_map(move |node| {
            let follower = self.followers.get(node)?;
            (follower.log_start..=follower.end).contains(&offset).then_some((*node, follower.end))
        })
    }

    /// The committed ISR, without any pending change.
    pub fn isr(&self) -> &[NodeId] {
        &self.isr
    }

    /// The leader epoch.
    pub fn leader_epoch(&self) -> LeaderEpoch {
        self.leader_epoch
    }

    /// `min.insync.replicas`, capped at the replica count (`effectiveMinIsr`).
    #[inline]
    fn isr_min(&self, configured: usize) -> usize {
        configured.min(self.followers.0.len() + 1)
    }

    /// Whether the committed ISR is smaller than the effective `min.insync.replicas`.
    #[inline]
    pub fn is_under_min_isr(&self, configured: usize) -> bool {
        self.isr.len() < self.isr_min(configured)
    }

    /// Whether `node`, which is a follower, is in the committed ISR.
    #[inline]
    pub fn is_in_isr(&self, node: NodeId) -> bool {
        self.is_isr_complete() || self.isr.contains(&node)
    }

    /// The usual state, in which no search of the ISR is needed.
    #[inline]
    fn is_isr_complete(&self) -> bool {
        self.isr.len() > self.followers.0.len()
    }

    /// Records a Fetch. The caller must have checked that its offset is within the leader's log,
    /// which ends at `leader_end`, and that the logs do not diverge. Returns whether one of its
    /// offsets is below that of the previous Fetch.
    ///
    /// # Errors
    /// If the node is not a follower or its broker epoch is stale.
    #[inline]
    pub fn record_fetch(
        &mut self,
        now: Instant,
        fetch: FollowerFetch,
        leader_end: Offset,
    ) -> Result<bool, InvalidFollower> {
        debug_assert!(
            fetch.offset <= leader_end,
            "a follower acknowledges only the leader's records"
        );
        let follower = self.followers.get_mut(&fetch.node).ok_or(InvalidFollower::Unknown)?;
        if fetch.broker_epoch != follower.broker_epoch {
            if fetch.broker_epoch != NO_BROKER_EPOCH && fetch.broker_epoch < follower.broker_epoch {
                return Err(InvalidFollower::Stale);
            }
            // The previous process kept fetching during its controlled shutdown, outside the ISR.
            if !self.isr.contains(&fetch.node) {
                follower.forget_catching_up();
            }
        }
        if fetch.offset >= leader_end {
            follower.record_caught_up(now);
        } else if fetch.offset >= follower.leader_end {
            follower.record_caught_up(follower.fetched_at);
        }
        // Under load, no Fetch of a stream reaches the log end that the previous one has met.
        let is_in_flight = fetch.offset < follower.leader_end && follower.leader_end <= fetch.sent;
        let (fetched_at, leader_end) = if is_in_flight {
            (follower.fetched_at, follower.leader_end)
        } else {
            (now, leader_end)
        };
        let has_regressed = fetch.offset < follower.end || fetch.log_start < follower.log_start;
        (follower.end, follower.log_start) = (fetch.offset, fetch.log_start);
        (follower.fetched_at, follower.leader_end) = (fetched_at, leader_end);
        follower.broker_epoch = fetch.broker_epoch;
        follower.stopwatch.on_fetch(now, fetch.offset);
        self.last_mover = fetch.node;
        Ok(has_regressed)
    }

    /// The follower that has last fetched or left the ISR. When the high watermark advances, this
    /// is the one that it has waited for.
    #[inline]
    pub fn last_mover(&self) -> NodeId {
        self.last_mover
    }

    /// The follower that is furthest behind `offset`. Members of the ISR come first.
    pub fn furthest_behind(&self, offset: Offset) -> Option<NodeId> {
        let behind = self.followers.iter().filter(|(_, it)| it.end < offset);
        behind.min_by_key(|(node, it)| (!self.is_in_maximal_isr(**node), it.end)).map(|it| *it.0)
    }

    /// Whether repeating this Fetch at the log end can change nothing but the follower's times:
    /// it is recorded, the whole ISR has reached its offset, and no change is pending.
    #[inline]
    pub fn is_fetch_redundant(&self, fetch: FollowerFetch) -> bool {
        self.pending.is_none()
            && self.followers.get(&fetch.node).is_some_and(|it| it.reached_end_with(fetch))
            && self.is_in_isr(fetch.node)
            && self.followers.iter().all(|(id, it)| it.end == fetch.offset || !self.is_in_isr(*id))
    }

    /// Records afterwards that a follower kept repeating a Fetch at the log end until `last_at`.
    /// Does nothing if another Fetch, or its removal from the ISR, was recorded since.
    pub fn record_repeated_fetch(&mut self, last_at: Instant, fetch: FollowerFetch) {
        if let Some(follower) = self.followers.get_mut(&fetch.node)
            && follower.reached_end_with(fetch)
        {
            follower.fetched_at = follower.fetched_at.max(last_at);
            follower.record_caught_up(last_at);
        }
    }

    /// The lowest log end offset of the leader, the maximal ISR, and the eligible followers that
    /// are caught up (`maybeIncrementLeaderHW`). `None` below the minimum ISR size. `leader_end` is
    /// the offset that the leader itself acknowledges. The result can decrease, so keep the
    /// maximum.
    #[inline(always)]
    pub fn high_watermark(
        &self,
        now: Instant,
        leader_end: Offset,
        isr_min: usize,
        is_eligible: impl Fn(NodeId, i64) -> bool,
    ) -> Option<Offset> {
        if !self.is_isr_complete() {
            return self.partial_high_watermark(now, leader_end, isr_min, is_eligible);
        }
        Some(match &self.followers.0[..] {
            // With the usual three replicas, the start of an unrolled loop would cost most.
            [first, second] => leader_end.min(first.end).min(second.end),
            all => all.iter().map(|it| it.end).fold(leader_end, Offset::min),
        })
    }

    #[inline(never)]
    fn partial_high_watermark(
        &self,
        now: Instant,
        leader_end: Offset,
        isr_min: usize,
        is_eligible: impl Fn(NodeId, i64) -> bool,
    ) -> Option<Offset> {
        if self.is_under_min_isr(isr_min) {
            return None;
        }
        let counts = |node: &NodeId, follower: &Follower| {
            let is_caught_up = || follower.is_caught_up(now, leader_end, self.lag_max);
            self.is_in_maximal_isr(*node)
                || (is_caught_up() && is_eligible(*node, follower.broker_epoch))
        };
        let mut lowest = leader_end;
        for (node, follower) in self.followers.iter() {
            if follower.end < lowest && counts(node, follower) {
                lowest = follower.end;
            }
        }
        debug_assert!(
            self.isr.iter().filter_map(|node| self.followers.get(node)).all(|it| lowest <= it.end),
            "every member of the ISR has the records below the high watermark"
        );
        Some(lowest)
    }

    /// Whether the follower has reached the log end within the lag time. The high watermark waits
    /// for such a follower even outside the ISR, so that it can join.
    pub fn is_caught_up(&self, now: Instant, node: NodeId, leader_end: Offset) -> bool {
        self.followers.get(&node).is_some_and(|it| it.is_caught_up(now, leader_end, self.lag_max))
    }

    /// Whether `node`, which is a follower, is in the maximal ISR.
    #[inline]
    pub fn is_in_maximal_isr(&self, node: NodeId) -> bool {
        let is_proposed =
            |it: &PendingChange| it.change.isr.iter().any(|(member, _)| *member == node);
        self.is_in_isr(node) || self.pending.as_deref().is_some_and(is_proposed)
    }

    /// The lowest log start offset in the maximal ISR; −1 until each member has reported one.
    pub fn replicated_log_start(&self, leader_start: Offset) -> Offset {
        let members = self.followers.iter().filter(|(node, _)| self.is_in_maximal_isr(**node));
        members.map(|(_, follower)| follower.log_start).fold(leader_start, Offset::min)
    }

    /// The lowest log start offset of the leader and the followers for which `is_alive` holds
    /// (`lowWatermarkIfLeader`). A follower outside the ISR counts only while it fetches, because
    /// one with a full disk is alive and does not.
    pub fn low_watermark(
        &self,
        now: Instant,
        leader_start: Offset,
        is_alive: impl Fn(NodeId) -> bool,
    ) -> Offset {
        let is_fetching = |it: &Follower| it.has_recent_fetch(now);
        let alive = self.followers.iter().filter(|(node, follower)| {
            is_alive(**node) && (self.is_in_maximal_isr(**node) || is_fetching(follower))
        });
        alive.map(|(_, follower)| follower.log_start).fold(leader_start, Offset::min)
    }

    /// Whether the follower has fetched within the last few seconds.
    pub fn has_recent_fetch(&self, now: Instant, node: NodeId) -> bool {
        self.followers.get(&node).is_some_and(|it| it.has_recent_fetch(now))
    }

    /// Proposes to add `node` to the ISR if it has caught up. Call this only for a Fetch that has
    /// just arrived from that follower, or when its broker is unfenced after a recent one. A stored
    /// position alone says nothing about whether it is alive.
    #[inline(always)]
    pub fn propose_expansion(
        &mut self,
        now: Instant,
        node: NodeId,
        high_watermark: Offset,
        is_eligible: impl Fn(NodeId, i64) -> bool,
    ) -> Option<IsrChange> {
        if self.pending.is_some() || self.is_in_isr(node) {
            return None;
        }
        let follower = self.followers.get_mut(&node)?;
        let has_caught_up = follower.end >= high_watermark.max(self.epoch_start);
        if !has_caught_up || !is_eligible(node, follower.broker_epoch) {
            return None;
        }
        // A new member gets the full lag time to reach the log end before it can be removed.
        follower.record_caught_up(now);
        let isr: Vec<NodeId> = self.isr.iter().copied().chain([node]).collect();
        Some(self.submit(&isr))
    }

    /// Proposes to remove the followers that have lagged for `replica.lag.time.max.ms`, or repeats
    /// a change whose outcome is unknown. A response or newer metadata must follow before there is
    /// another change.
    #[inline(always)]
    pub fn propose(&mut self, now: Instant, leader_end: Offset) -> Option<IsrChange> {
        if self.pending.is_none()
            && self.followers.iter().all(|(_, it)| it.is_caught_up(now, leader_end, self.lag_max))
        {
            return None;
        }
        self.resend_or_shrink(now, leader_end)
    }

    #[inline(never)]
    fn resend_or_shrink(&mut self, now: Instant, leader_end: Offset) -> Option<IsrChange> {
        if let Some(pending) = &mut self.pending {
            let was_sent = std::mem::replace(&mut pending.is_sent, true);
            return (!was_sent).then(|| pending.change.clone());
        }
        let stays = |node: &NodeId| {
            let follower = self.followers.get(node);
            follower.is_none_or(|it| it.is_caught_up(now, leader_end, self.lag_max))
        };
        if self.isr.iter().all(stays) {
            return None;
        }
        let isr: Vec<NodeId> = self.isr.iter().copied().filter(stays).collect();
        Some(self.submit(&isr))
    }

    fn submit(&mut self, isr: &[NodeId]) -> IsrChange {
        assert!(self.pending.is_none(), "one ISR change is pending at a time");
        debug_assert_eq!(
            isr.contains(&self.node),
            self.isr.contains(&self.node),
            "an ISR change adds or removes only followers"
        );
        // `on_change_applied` recognises an expansion by its size.
        debug_assert_eq!(
            isr.len() > self.isr.len(),
            isr.iter().any(|node| !self.isr.contains(node)),
            "an ISR change has a new member exactly if it enlarges the ISR"
        );
        let epoch = |node: &NodeId| self.followers.get(node).map_or(-1, |it| it.broker_epoch);
        let change = IsrChange {
            leader_epoch: self.leader_epoch,
            partition_epoch: self.partition_epoch,
            isr: isr.iter().map(|node| (*node, epoch(node))).collect(),
        };
        self.pending = Some(Box::new(PendingChange { change: change.clone(), is_sent: true }));
        change
    }

    /// Handles a successful AlterPartition response, unless newer metadata arrived first.
    ///
    /// A shrink waits for the metadata. If `min.insync.replicas` was raised meanwhile, which the
    /// response does not show, the removed replica may be an eligible leader. The high watermark
    /// must not pass it then.
    pub fn on_change_applied(
        &mut self,
        leader_epoch: LeaderEpoch,
        partition_epoch: i32,
        isr: &[NodeId],
    ) {
        let is_newer = partition_epoch > self.partition_epoch && leader_epoch == self.leader_epoch;
        if self.pending.is_some() && is_newer && isr.len() > self.isr.len() {
            self.partition_epoch = partition_epoch;
            self.isr = isr.to_vec();
            self.pending = None;
            self.debug_assert_isr();
        }
    }

    /// Handles the failure of the change that was based on `partition_epoch`.
    pub fn on_change_failed(&mut self, partition_epoch: i32, failure: IsrChangeError) {
        let Some(pending) = &mut self.pending else { return };
        if pending.change.partition_epoch != partition_epoch {
            return;
        }
        match failure {
            IsrChangeError::NotApplied => self.pending = None,
            IsrChangeError::Outdated => {}
            IsrChangeError::Unknown => pending.is_sent = false,
        }
    }
}

/// Acknowledgement times.
impl Leader {
    /// Times the followers' acknowledgement of the records below `end`, which were just written.
    pub fn time_write(&mut self, now: Instant, end: Offset) {
        for follower in self.followers.0.iter_mut().filter(|it| it.end < end) {
            follower.stopwatch.on_write(now, end);
        }
    }

    /// The latest time of the fastest in-sync follower.
    pub fn fastest_ack(&self, now: Instant) -> Option<Duration> {
        let members = self.followers.iter().filter(|it| self.is_in_isr(*it.0));
        members.map(|(_, follower)| follower.stopwatch.latest(now)).min()
    }

    /// The latest time of the slowest in-sync follower.
    pub fn slowest_ack(&self, now: Instant) -> Option<Duration> {
        let members = self.followers.iter().filter(|it| self.is_in_isr(*it.0));
        members.map(|(_, follower)| follower.stopwatch.latest(now)).max()
    }

    /// Takes the new readings, each with the position of its follower.
    pub fn read_stopwatches(
        &mut self,
        now: Instant,
        end: Offset,
    ) -> impl Iterator<Item = (NodeId, Position, Reading)> {
        let (isr, lag_max) = (&self.isr, self.lag_max);
        self.followers.0.iter_mut().filter_map(move |it| {
            let node = &it.node;
            let reading = it.stopwatch.read(now, (it.end < end).then_some(end))?;
            let position = if isr.contains(node) && it.end >= Offset(0) {
                Position::InSync
            } else if it.is_caught_up(now, end, lag_max) {
                Position::CaughtUp
            } else if it.has_recent_fetch(now) {
                Position::Behind
            } else {
                Position::Absent
            };
            Some((*node, position, reading))
        })
    }

    /// Whether an in-sync follower has acknowledged the records below `end`.
    pub fn is_on_a_follower(&self, end: Offset) -> bool {
        self.followers.0.iter().any(|it| it.end >= end && self.isr.contains(&it.node))
    }
}

#[cfg(test)]
mod tests {
    use metadata::nodes_of as nodes;

    use super::*;

    const LAG_MAX: Duration = Duration::from_secs(30);

    fn partition(partition_epoch: i32, isr: &[i32]) -> Partition {
        let (leader, leader_epoch) = (NodeId(1), LeaderEpoch(5));
        let isr = nodes(isr);
        let base = crate::tests::cluster::partition([1, 2, 3]);
        Partition { isr, leader, leader_epoch, partition_epoch, ..base }
    }

    fn at(seconds: u64) -> Instant {
        Instant::ZERO + Duration::from_secs(seconds)
    }

    /// A leader whose log began its epoch at 10, with this ISR.
    fn leader(isr: &[i32]) -> Leader {
        Leader::new(at(0), NodeId(1), &partition(7, isr), Offset(10), LAG_MAX)
    }

    fn fetch(leader: &mut Leader, seconds: u64, node: i32, offset: i64, end: i64) {
        let node = NodeId(node);
        let (offset, log_start) = (Offset(offset), Offset(0));
        let fetch = FollowerFetch { node, broker_epoch: 100, offset, sent: offset, log_start };
        leader.record_fetch(at(seconds), fetch, Offset(end)).expect("valid fetch");
    }

    fn isr_of(change: Option<IsrChange>) -> Option<Vec<i32>> {
        change.map(|change| change.isr.iter().map(|(node, _)| node.0).collect())
    }

    #[test]
    fn high_watermark_waits_for_the_isr_and_caught_up_eligible_followers() {
        // ISR, fetch offsets of 2 and 3, ISR eligibility, high watermark.
        let table = [
            (&[1, 2, 3][..], (20, 15), true, Some(15)),
            (&[1, 2, 3], (12, 15), false, Some(12)),
            (&[1, 2], (18, 15), false, Some(18)),
            (&[1, 2], (20, 20), true, Some(20)),
            (&[1], (20, 20), true, None),
        ];
        for (isr, (second, third), is_eligible, expected) in table {
            let mut leader = leader(isr);
            fetch(&mut leader, 1, 2, second, 20);
            fetch(&mut leader, 1, 3, third, 20);
            let found = leader.high_watermark(at(1), Offset(20), 2, |_, _| is_eligible);
            assert_eq!(found, expected.map(Offset), "{isr:?} {second} {third}");
        }
        let mut leader = leader(&[1, 2]);
        fetch(&mut leader, 1, 2, 20, 20);
        fetch(&mut leader, 1, 3, 20, 20);
        let joins_soon = leader.high_watermark(at(2), Offset(25), 2, |_, _| true);
        assert_eq!(joins_soon, Some(Offset(20)), "3 was caught up within the lag time");
    }

    #[test]
    fn isr_expands_on_catch_up_and_shrinks_after_the_lag_time() {
        let any = |_, _| true;
        let (end, committed) = (Offset(20), Offset(15));
        let mut joining = leader(&[1, 2]);
        assert_eq!(joining.propose_expansion(at(1), NodeId(3), committed, any), None);
        for (offset, joins) in [(14, false), (15, true)] {
            fetch(&mut joining, 1, 3, offset, 20);
            let found = isr_of(joining.clone().propose_expansion(at(1), NodeId(3), committed, any));
            assert_eq!(found.is_some(), joins, "from {offset}");
            let early = joining.clone().propose_expansion(at(1), NodeId(3), Offset(3), any);
            assert!(early.is_some(), "the follower has reached the epoch start offset");
            assert_eq!(
                joining.clone().propose_expansion(at(1), NodeId(3), committed, |_, _| false),
                None
            );
        }
        let mut leaving = leader(&[1, 2, 3]);
        fetch(&mut leaving, 1, 2, 20, 20);
        fetch(&mut leaving, 1, 3, 12, 20);
        assert_eq!(leaving.propose(at(30), end), None);
        let change = leaving.propose(at(31), end).expect("3 is out of sync");
        assert_eq!(change.isr, [(NodeId(1), -1), (NodeId(2), 100)]);
        assert_eq!((change.leader_epoch, change.partition_epoch), (LeaderEpoch(5), 7));
        assert_eq!(leaving.propose(at(32), end), None, "one at a time");
        let found = leaving.high_watermark(at(32), end, 2, |_, _| false);
        assert_eq!(found, Some(Offset(12)), "the controller may still have it in the ISR");
    }

    #[test]
    fn pending_change_ends_with_its_response_or_newer_metadata() {
        let any = |_, _| true;
        let proposed = || {
            let mut leader = leader(&[1, 2]);
            fetch(&mut leader, 1, 3, 20, 20);
            let change = leader.propose_expansion(at(1), NodeId(3), Offset(20), any);
            assert_eq!(isr_of(change), Some(vec![1, 2, 3]));
            leader
        };
        let again = |leader: &mut Leader| {
            let expansion = leader.propose_expansion(at(2), NodeId(3), Offset(20), any);
            expansion.or_else(|| leader.propose(at(2), Offset(20))).is_some()
        };
        for (failure, is_maximal, is_retried) in
            [(IsrChangeError::NotApplied, false, true), (IsrChangeError::Outdated, true, false)]
        {
            let mut leader = proposed();
            leader.on_change_failed(7, failure);
            assert_eq!(leader.is_in_maximal_isr(NodeId(3)), is_maximal, "{failure:?}");
            assert_eq!(again(&mut leader), is_retried, "{failure:?}");
        }
        let mut unknown = proposed();
        unknown.on_change_failed(7, IsrChangeError::Unknown);
        assert!(
            unknown.is_in_maximal_isr(NodeId(3)) && again(&mut unknown) && !again(&mut unknown)
        );
        unknown.on_change_failed(7, IsrChangeError::Outdated);
        unknown.update(at(3), &partition(8, &[1, 2, 3]));
        assert_eq!(unknown.isr(), nodes(&[1, 2, 3]));
        let mut acknowledged = proposed();
        acknowledged.on_change_applied(LeaderEpoch(5), 8, &nodes(&[1, 2, 3]));
        acknowledged.update(at(3), &partition(7, &[1, 2]));
        assert_eq!(acknowledged.isr(), nodes(&[1, 2, 3]), "stale metadata is ignored");
        let mut shrunk = leader(&[1, 2, 3]);
        fetch(&mut shrunk, 1, 2, 20, 20);
        let change = shrunk.propose(at(40), Offset(20));
        assert_eq!(isr_of(change), Some(vec![1, 2]));
        shrunk.on_change_applied(LeaderEpoch(5), 8, &nodes(&[1, 2]));
        assert!(shrunk.is_in_maximal_isr(NodeId(3)), "a shrink waits for the metadata");
        shrunk.update(at(41), &partition(8, &[1, 2]));
        assert!(!shrunk.is_in_maximal_isr(NodeId(3)));
    }

    #[test]
    fn fetch_from_a_non_replica_or_a_stale_broker_epoch_is_rejected() {
        let mut leader = leader(&[1, 2, 3]);
        fetch(&mut leader, 1, 2, 15, 20);
        let mut again = |node, broker_epoch| {
            let (offset, log_start) = (Offset(20), Offset(0));
            let fetch =
                FollowerFetch { node: NodeId(node), broker_epoch, offset, sent: offset, log_start };
            leader.record_fetch(at(2), fetch, Offset(20))
        };
        assert_eq!(again(2, 99), Err(InvalidFollower::Stale));
        assert_eq!(again(4, 100), Err(InvalidFollower::Unknown));
        assert_eq!(again(2, 101), Ok(false));
        let (offset, log_start) = (Offset(19), Offset(0));
        let late =
            FollowerFetch { node: NodeId(2), broker_epoch: -1, offset, sent: offset, log_start };
        assert_eq!(leader.record_fetch(at(2), late, Offset(20)), Ok(true));
        assert_eq!(leader.low_watermark(at(2), Offset(5), |node| node == NodeId(2)), Offset(0));
    }

    #[test]
    fn a_deletion_waits_for_a_follower_outside_the_isr_only_while_it_fetches() {
        let low = |leader: &Leader, now| leader.low_watermark(now, Offset(5), |_| true).0;
        assert_eq!(low(&leader(&[1, 2]), at(60)), -1);
        let mut leader = leader(&[1]);
        assert_eq!(low(&leader, at(1)), 5);
        fetch(&mut leader, 1, 2, 3, 20);
        assert_eq!([at(1), at(1) + FETCH_SILENCE_MAX].map(|now| low(&leader, now)), [0, 5]);
    }

    #[test]
    fn a_follower_that_joins_below_the_log_end_gets_the_full_lag_time() {
        let mut leader = leader(&[1]);
        fetch(&mut leader, 100, 2, 15, 20);
        let change = leader.propose_expansion(at(100), NodeId(2), Offset(15), |_, _| true);
        assert_eq!(isr_of(change), Some(vec![1, 2]));
        leader.update(at(100), &partition(8, &[1, 2]));
        assert_eq!(leader.propose(at(130), Offset(20)), None);
        assert_eq!(isr_of(leader.propose(at(131), Offset(20))), Some(vec![1]));
    }

    #[test]
    fn a_restarted_follower_does_not_inherit_that_its_predecessor_was_caught_up() {
        let mut leader = leader(&[1, 2, 3]);
        leader.update(at(1), &partition(8, &[1, 2]));
        fetch(&mut leader, 2, 3, 20, 20);
        fetch(&mut leader, 3, 2, 900, 900);
        let (node, offset, log_start) = (NodeId(3), Offset(20), Offset(0));
        for (broker_epoch, expected) in [(100, 20), (101, 900)] {
            let fetch = FollowerFetch { node, broker_epoch, offset, sent: offset, log_start };
            leader.record_fetch(at(3), fetch, Offset(900)).unwrap();
            let high_watermark = leader.high_watermark(at(3), Offset(900), 2, |_, _| true);
            assert_eq!(high_watermark, Some(Offset(expected)));
        }
    }

    #[test]
    fn a_follower_that_returns_far_behind_does_not_hold_back_the_high_watermark() {
        let mut leader = leader(&[1, 2, 3]);
        fetch(&mut leader, 1, 3, 20, 20);
        leader.update(at(2), &partition(8, &[1, 2]));
        fetch(&mut leader, 3, 2, 900, 900);
        fetch(&mut leader, 3, 3, 20, 900);
        assert_eq!(leader.high_watermark(at(3), Offset(900), 2, |_, _| true), Some(Offset(900)));
    }
}
