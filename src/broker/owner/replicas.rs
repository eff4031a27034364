//! Partitions that other nodes have too. Where this node leads, what a follower fetches counts for
//! the high watermark and the in-sync replicas (`Partition.updateFollowerFetchState`). Where it
//! follows, its log takes what the leader sends as it is, and is cut where the leader's has parted
//! from it (`ReplicaFetcherThread`).

use std::collections::BTreeMap;

use base::{LeaderEpoch, NodeId, Now, Offset, Token};
use bytes::Bytes;
use commitlog::LogState;
use intercom::{FetchPartition, Follower, PartitionKey};
use protocol::ErrorCode;
use records::{BatchHeader, StoredBatch};
use replica::{Change, EpochEnd, Fetched, Refusal, Restart};

use super::copying::{BadPiece, Batches};
use super::{Context, Owner};
use crate::partition::Partition;
use crate::throttle::Quota;

/// From where on a follower fetches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Position {
    pub(crate) leader_epoch: LeaderEpoch,
    pub(crate) offset: Offset,
    /// The epoch of the last record below it, or −1.
    pub(crate) last_epoch: LeaderEpoch,
    pub(crate) log_start: Offset,
    pub(crate) high_watermark: Offset,
}

/// What a leader answered.
#[derive(Debug)]
pub(crate) struct FromLeader {
    pub(crate) records: Bytes,
    pub(crate) high_watermark: Offset,
    pub(crate) log_start: Offset,
    /// The epoch at which the logs part, and where that ends in the leader's.
    pub(crate) diverging: Option<(LeaderEpoch, Offset)>,
}

impl Owner {
    /// The partition that `key` names, whether this node leads or follows it, or the error code.
    pub(super) fn find_replica(&self, key: PartitionKey) -> Result<Token, ErrorCode> {
        let is_open_follower = |token: &Token| {
            let partition = self.partitions.get(*token);
            partition.is_some_and(|it| it.is_follower() && it.log.state() == LogState::Open)
        };
        self.find(key)
            .or_else(|code| self.by_key.get(&key).copied().filter(is_open_follower).ok_or(code))
    }

    /// The metadata say something new of a partition: who leads it, or who is in sync.
    pub(crate) fn set_state(
        &mut self,
        cx: &mut Context<'_>,
        key: PartitionKey,
        state: &metadata::Partition,
    ) {
        let Some(&token) = self.by_key.get(&key) else { return };
        let here = self.here;
        let partition = self.partition(token);
        let epoch_before = partition.leader_epoch();
        partition.set_state(cx.now.mono, here, state);
        let (led_in, is_follower) = (partition.led_in(), partition.is_follower());
        let is_usable = !partition.is_opening() && partition.unavailable().is_none();
        match led_in {
            Some(epoch) if is_usable => {
                self.with_log(cx, token, |log, now, effects, _| {
                    log.assign_leader_epoch(now, epoch, effects);
                });
                self.advanced(cx, token);
                self.propose_isr(cx, token);
            }
            Some(_) => {}
            None => {
                self.refuse_queue(cx, token);
                if is_follower {
                    let code = ErrorCode::NOT_LEADER_OR_FOLLOWER;
                    self.refuse_from(cx, token, Offset(0), code);
                    self.refuse_deletes(cx, token, code);
                }
            }
        }
        if state.leader_epoch != epoch_before {
            self.wake(token);
        }
        self.announce_leadership(token);
    }
}

/// The leader's side.
impl Owner {
    /// Limits what is sent to followers outside the ISR.
    pub(crate) fn set_leader_quota(&mut self, now: Now, quota: Quota) {
        self.leader_throttle.set_quota(now.mono, quota);
    }

    /// A follower fetches, and has everything below: what waited for it may be done.
    pub(super) fn follower_fetched(
        &mut self,
        cx: &mut Context<'_>,
        follower: Follower,
        part: &FetchPartition,
    ) {
        let Ok(token) = self.find(part.key) else { return };
        let now = cx.now.mono;
        let partition = self.partition(token);
        let (start, end) = (partition.log.log_start_offset(), partition.log.written_end_offset());
        let is_here = (start..=end).contains(&part.offset);
        let agrees = partition.check_leader_epoch(part.leader_epoch).is_ok()
            && partition.diverging(part) == Ok(None);
        let Some(leader) = partition.followers.as_deref_mut().filter(|_| is_here && agrees) else {
            return;
        };
        let Follower { node, broker_epoch, .. } = follower;
        let FetchPartition { offset, log_start, .. } = *part;
        let fetched = Fetched { node, broker_epoch, offset, log_start };
        if leader.fetched(now, fetched, end).is_ok() {
            self.expand_isr(cx, token, node);
            self.propose_isr(cx, token);
            self.advanced(cx, token);
            self.starts_moved(cx, token);
        }
    }

    /// Looks for followers that have been behind for too long, in every partition.
    pub(crate) fn look_at_isrs(&mut self, cx: &mut Context<'_>) {
        let led = self.by_key.values().copied();
        let led: Vec<Token> = led
            .filter(|token| {
                self.partitions.get(*token).is_some_and(|partition| partition.followers.is_some())
            })
            .collect();
        for token in led {
            self.propose_isr(cx, token);
            self.advanced(cx, token);
            self.starts_moved(cx, token);
        }
    }

    /// Proposes again what the controller may not know, for these partitions.
    pub(crate) fn propose_again(&mut self, cx: &Context<'_>, keys: &[PartitionKey]) {
        for key in keys {
            if let Some(&token) = self.by_key.get(key) {
                self.propose_isr(cx, token);
            }
        }
    }

    /// Removes lagging followers from the ISR, or repeats a change whose outcome is unknown.
    fn propose_isr(&mut self, cx: &Context<'_>, token: Token) {
        let partition = self.partition(token);
        let end = partition.log.written_end_offset();
        let Some(leader) = partition.followers.as_deref_mut() else { return };
        if let Some(change) = leader.propose(cx.now.mono, end) {
            self.submit_isr_change(token, change);
        }
    }

    /// Adds a follower whose Fetch has just arrived to the ISR, if it has caught up.
    fn expand_isr(&mut self, cx: &Context<'_>, token: Token, node: NodeId) {
        let (now, image) = (cx.now.mono, cx.image);
        let partition = self.partition(token);
        let high_watermark = partition.high_watermark();
        let Some(leader) = partition.followers.as_deref_mut() else { return };
        let may_join =
            |node, epoch| image.is_some_and(|image| replica::may_join(image, node, epoch));
        if let Some(change) = leader.propose_expansion(now, node, high_watermark, may_join) {
            self.submit_isr_change(token, change);
        }
    }

    fn submit_isr_change(&mut self, token: Token, change: Change) {
        let partition = self.partition(token);
        let (key, from) = (partition.key, leader_isr(partition.followers.as_deref()));
        let to: Vec<i32> = change.isr.iter().map(|(node, _)| node.0).collect();
        let action = if to.len() > from.len() { "expanding" } else { "shrinking" };
        tracing::info!(partition = %partition.name, ?from, ?to, "{action} ISR");
        self.proposals.insert(key, change);
    }

    /// The changes of in-sync replicas that the controller is to be asked for.
    pub(crate) fn take_proposals(&mut self) -> BTreeMap<PartitionKey, Change> {
        std::mem::take(&mut self.proposals)
    }

    /// Whether there are any.
    pub(crate) fn has_proposals(&self) -> bool {
        !self.proposals.is_empty()
    }

    /// The controller has changed the in-sync replicas of a partition.
    pub(crate) fn isr_changed(
        &mut self,
        cx: &mut Context<'_>,
        key: PartitionKey,
        (leader_epoch, partition_epoch): (LeaderEpoch, i32),
        isr: &[NodeId],
    ) {
        let Some(&token) = self.by_key.get(&key) else { return };
        if let Some(leader) = self.partition(token).followers.as_deref_mut() {
            leader.changed(leader_epoch, partition_epoch, isr);
            self.advanced(cx, token);
        }
    }

    /// The controller has not changed them, as far as one knows.
    pub(crate) fn isr_refused(&mut self, key: PartitionKey, epoch: i32, refusal: Refusal) {
        let Some(&token) = self.by_key.get(&key) else { return };
        if let Some(leader) = self.partition(token).followers.as_deref_mut() {
            leader.refused(epoch, refusal);
        }
    }
}

/// The follower's side.
impl Owner {
    /// From where on to fetch a partition that another node leads; none while its log cannot take
    /// anything, or has something that is not as durable yet as the topic demands: what a follower
    /// fetches is behind what it answers for.
    pub(crate) fn position_of(&self, key: PartitionKey) -> Option<Position> {
        let partition = self.partitions.get(*self.by_key.get(&key)?)?;
        let log = &partition.log;
        let is_ready = log.state() == LogState::Open
            && partition.is_follower()
            && !partition.is_held
            && partition.has_settled()
            && !self.blocks_follower(partition.directory, partition.is_in_sync);
        is_ready.then(|| Position {
            leader_epoch: partition.leader_epoch(),
            offset: log.end_offset(),
            last_epoch: log.latest_leader_epoch().unwrap_or(LeaderEpoch::NONE),
            log_start: log.log_start_offset(),
            high_watermark: partition.high_watermark(),
        })
    }

    /// Whether a follower has taken something that is not as durable yet as it has to be, or is
    /// being cut.
    pub(crate) fn is_settling(&self, key: PartitionKey) -> bool {
        let partition = self.by_key.get(&key).and_then(|token| self.partitions.get(*token));
        let usable = |log: &LogState| matches!(log, LogState::Open | LogState::Opening);
        partition.is_some_and(|it| it.is_follower() && usable(&it.log.state()) && !it.has_settled())
    }

    /// Whether a follower has everything that it knows to be committed.
    pub(crate) fn has_caught_up(&self, key: PartitionKey) -> bool {
        let partition = self.by_key.get(&key).and_then(|token| self.partitions.get(*token));
        partition.is_some_and(Partition::has_caught_up)
    }

    /// Whether what was asked for a partition can still be of use.
    fn is_still_at(&self, key: PartitionKey, asked: Position) -> bool {
        let now = self.position_of(key);
        now.is_some_and(|now| (now.leader_epoch, now.offset) == (asked.leader_epoch, asked.offset))
    }

    /// Takes what the leader sent to a follower that was at `asked`. An error is a sentence on why
    /// it cannot be taken now.
    pub(crate) fn take_from_leader(
        &mut self,
        cx: &mut Context<'_>,
        key: PartitionKey,
        asked: Position,
        sent: &FromLeader,
    ) -> Result<(), String> {
        if !self.is_still_at(key, asked) {
            return Ok(());
        }
        let token = self.by_key[&key];
        if let Some((epoch, end)) = sent.diverging {
            let log = &self.partition(token).log;
            let (own_epoch, own_end) = log.end_offset_for_epoch(epoch);
            let own = EpochEnd { epoch: own_epoch, end: own_end };
            let cut = replica::cut_by_epochs(EpochEnd { epoch, end }, own, log.end_offset());
            self.cut_to(cx, token, Restart::Cut(cut));
            return Ok(());
        }
        self.partition(token).leader_start = sent.log_start;
        match self.append_from_leader(cx.now, token, &sent.records) {
            Ok(()) => {}
            Err(BadPiece::Overlaps) => return self.begin_within_batch(cx, token, &sent.records),
            Err(BadPiece::Damaged(why)) => return Err(why),
        }
        self.partition(token).follow_leader(sent.high_watermark);
        self.wake(token);
        self.follow_leader_start(cx, token);
        Ok(())
    }

    fn append_from_leader(
        &mut self,
        now: Now,
        token: Token,
        records: &Bytes,
    ) -> Result<(), BadPiece> {
        let partition = self.partition(token);
        let end = partition.log.end_offset();
        let batches = Batches::read(records, end)?;
        // The fetch was made in the partition's current epoch. A later batch means that the leader
        // was deposed and its log changed while it sent the response (KAFKA-18723).
        let epochs = batches.batches.iter().map(|it| BatchHeader::read(&it.header).leader_epoch);
        if let Some(epoch) = epochs.max().filter(|epoch| *epoch > partition.leader_epoch()) {
            let why = format!("a batch has leader epoch {epoch}, later than that of the fetch");
            return Err(BadPiece::Damaged(why));
        }
        if !batches.batches.is_empty() {
            let appended = partition.log.append_copied(now, &batches.batches);
            let appended = appended.map_err(|error| BadPiece::Damaged(error.to_string()))?;
            partition.copied_records(appended.last_offset.0 + 1 - end.0);
            self.touch(token);
        }
        Ok(())
    }

    /// The leader's log begins within a batch, since the records before were deleted. A follower
    /// that has nothing yet begins with the whole batch
    /// (`Partition.appendRecordsToFollowerOrFutureReplica`).
    fn begin_within_batch(
        &mut self,
        cx: &mut Context<'_>,
        token: Token,
        records: &Bytes,
    ) -> Result<(), String> {
        let partition = self.partition(token);
        let (start, end) = (partition.log.log_start_offset(), partition.log.end_offset());
        let first = StoredBatch::read(records).ok().flatten().filter(|_| start == end);
        let first = first.map(|stored| stored.batch);
        let Some(first) = first.filter(|first| first.header().next_offset() > end) else {
            return Err("a batch begins below the end of the log".to_owned());
        };
        partition.begins_with = Some((partition.leader_epoch(), records.clone()));
        self.cut_to(cx, token, Restart::Anew(first.header().base_offset));
        Ok(())
    }

    /// As a follower: deletes what the leader has deleted, as soon as the log is written so far.
    pub(super) fn follow_leader_start(&mut self, cx: &mut Context<'_>, token: Token) {
        let partition = self.partition(token);
        let (start, end) = (partition.log.log_start_offset(), partition.log.written_end_offset());
        let leader_start = partition.leader_start;
        if partition.is_follower() && leader_start > start && leader_start <= end {
            self.with_log(cx, token, |log, now, effects, _| {
                log.delete_records(now, leader_start, effects).expect("the log reaches so far");
            });
        }
    }

    /// The leader does not have the offset of a follower: its log reaches from `start` to `end`.
    pub(crate) fn leader_reaches(
        &mut self,
        cx: &mut Context<'_>,
        key: PartitionKey,
        asked: Position,
        (start, end): (Offset, Offset),
    ) {
        if self.is_still_at(key, asked) {
            self.cut_to(cx, self.by_key[&key], replica::restart_after(start, end, asked.offset));
        }
    }

    fn cut_to(&mut self, cx: &mut Context<'_>, token: Token, restart: Restart) {
        if restart == Restart::GoOn {
            return;
        }
        // A copy in another directory would keep what goes.
        if self.moves.all.contains_key(&token) {
            self.begin_anew(cx, token);
        }
        let partition = self.partition(token);
        let (name, end) = (&partition.name, partition.log.end_offset());
        tracing::info!(partition = %name, %end, ?restart, "the log follows that of its leader");
        partition.is_cut = true;
        self.opening.insert(token);
        self.with_log(cx, token, |log, now, effects, events| match restart {
            Restart::Cut(offset) => log.truncate_to(now, offset, effects, events),
            Restart::Anew(offset) => log.begin_anew(now, offset, effects, events),
            Restart::GoOn => {}
        });
    }

    /// The end of a log is cut off. Its partition may have got this node for its leader meanwhile.
    pub(super) fn is_cut(&mut self, cx: &mut Context<'_>, token: Token) {
        if !std::mem::take(&mut self.partition(token).is_cut) {
            return;
        }
        self.opening.remove(&token);
        let partition = self.partition(token);
        partition.was_cut();
        let parked = std::mem::take(&mut partition.parked);
        let begins_with = partition.begins_with.take();
        let epoch = partition.is_follower().then(|| partition.leader_epoch());
        if let Some((_, records)) = begins_with.filter(|(known, _)| Some(*known) == epoch)
            && self.append_from_leader(cx.now, token, &records).is_err()
        {
            tracing::warn!(partition = %self.partition(token).name, "it is fetched again");
        }
        let partition = self.partition(token);
        if let Some(epoch) = partition.led_in() {
            self.with_log(cx, token, |log, now, effects, _| {
                log.assign_leader_epoch(now, epoch, effects);
            });
            self.advanced(cx, token);
        }
        self.announce_leadership(token);
        self.move_queue(cx, token);
        self.ask_again(cx, parked);
        // A truncation drops the log's searches, and may have removed what consumers wait behind.
        self.end_searches(cx, token, ErrorCode::NOT_LEADER_OR_FOLLOWER);
        self.wake(token);
    }
}

fn leader_isr(leader: Option<&replica::Leader>) -> Vec<i32> {
    leader.map_or_else(Vec::new, |leader| metadata::ids_of(leader.isr()))
}
