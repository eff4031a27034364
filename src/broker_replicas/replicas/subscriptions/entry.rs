//! One partition of a subscription: its position, the log that it watches, and when it is idle.

use base::{Bookmark, Instant, Offset, Token};
use shard_messages::{
    FetchMode, FetchPartition, Fetched, Follower, Readiness, SentOffsets, SessionPartition,
};

use super::SubscriptionId;
use crate::logs::{LogSet, LogTable, ManagedLog};
use crate::replicas::partition::Partition;
use crate::replicas::partitions::Partitions;

/// The value of [`Entry::idle_at`] if only a read can make the partition idle.
const NOWHERE: Offset = Offset(-1);

/// A partition among the entries of its subscription.
pub(super) type Slot = Bookmark<u64>;

/// The partitions of subscriptions that wait for the next change of each log.
pub(super) type Watchers = LogTable<Vec<Watcher>>;

#[derive(Clone, Copy, Debug)]
pub(super) struct Watcher {
    pub(super) id: SubscriptionId,
    /// Where the subscription was last found. A log's subscriptions are visited in turns, so two
    /// that share a hint of the map would miss it every time.
    pub(super) index: u32,
    /// The fields of a [`Slot`], without its padding.
    slot_key: u64,
    pub(super) slot_index: u32,
}

#[derive(Debug)]
pub(super) struct Entry {
    partition: SessionPartition,
    /// See [`shard_messages::SessionSlot::home_index`].
    pub(super) home_index: u32,
    /// The log among whose watchers it is, or [`Token::NONE`]. An idle partition always has one.
    watched: Token,
    /// The last read has reached this offset, which is the high watermark, and the log has not
    /// changed. A client that has got that result has nothing left to read.
    idle_at: Offset,
    pub(super) is_active: bool,
    /// Whether it is in the list of active partitions, from which only a read removes it.
    pub(super) is_listed: bool,
    /// Whether the leader has recorded a follower's position, and the log has only grown since.
    is_recorded: bool,
    /// Whether a change has asked for a read that has not happened yet.
    is_woken: bool,
}

const _: () = assert!(size_of::<(u64, Entry)>() <= 128, "an entry fits two cache lines");

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Status {
    Idle,
    /// It is idle once the follower has been sent the new offsets, which needs no further read.
    Unsent,
    /// An in-sync follower has all records, but the offsets or the ISR have yet to settle. That
    /// can wait for a fetch that comes here anyway.
    Settling,
    /// Every fetch must come here.
    Pending,
}

impl Watcher {
    #[inline(always)]
    pub(super) fn new(id: SubscriptionId, index: u32, slot: Slot) -> Self {
        Self { id, index, slot_key: slot.key, slot_index: slot.index }
    }

    #[inline(always)]
    pub(super) fn slot(self) -> Slot {
        Slot { key: self.slot_key, index: self.slot_index }
    }
}

impl Entry {
    /// An active partition, which the caller adds to the list of those.
    pub(super) fn new(partition: SessionPartition, home_index: u32) -> Self {
        Self {
            partition,
            home_index,
            watched: Token::NONE,
            idle_at: NOWHERE,
            is_active: true,
            is_listed: true,
            is_recorded: false,
            is_woken: false,
        }
    }

    #[inline(always)]
    pub(super) fn partition(&self) -> &SessionPartition {
        &self.partition
    }

    /// Adds it to the list of active partitions. A follower is credited with the fetches that have
    /// skipped the partition while it was idle, up to the `last_fetch`.
    #[inline(always)]
    pub(super) fn activate(
        &mut self,
        (slot, list): (Slot, &mut Vec<Slot>),
        partitions: &mut Partitions,
        last_fetch: Option<(&Follower, Instant)>,
    ) {
        if std::mem::replace(&mut self.is_active, true) {
            return;
        }
        if !std::mem::replace(&mut self.is_listed, true) {
            list.push(slot);
        }
        if let Some((&follower, at)) = last_fetch
            && !self.has_records_in_flight()
            && let Some(leader) = partitions[self.watched].followers_mut()
        {
            leader.record_repeated_fetch(at, self.progress(follower));
        }
    }

    /// The log that it watches, or [`Token::NONE`].
    #[inline(always)]
    pub(super) fn watched(&self) -> Token {
        self.watched
    }

    /// The partition's current log.
    #[inline(always)]
    pub(super) fn log(&self, logs: &LogSet) -> Option<Token> {
        logs.find_again(self.partition.part.key, self.watched)
    }

    /// Sets the position of an active partition, which can make it idle without a read. If its
    /// key changes, it must not be watching a log.
    #[inline(always)]
    pub(super) fn update(&mut self, new: &SessionPartition) {
        let (old, end) = (&self.partition, std::mem::replace(&mut self.idle_at, NOWHERE));
        let history = |it: &FetchPartition| (it.leader_epoch, it.last_epoch, it.log_start);
        let is_continued = history(&old.part) == history(&new.part);
        let is_at_end = end != NOWHERE
            && (new.part.offset, new.part.next_send_offset) == (end, end)
            && new.known == old.known.map(|it| SentOffsets { high_watermark: end, ..it });
        self.is_active = !(is_continued && is_at_end);
        self.is_recorded &= is_continued
            && new.part.offset == old.part.offset
            && new.part.high_watermark >= old.part.high_watermark;
        self.partition = *new;
    }

    /// A follower's fetch has arrived. Returns whether the leader has yet to record its position.
    #[inline(always)]
    pub(super) fn take_unrecorded(&mut self) -> bool {
        !std::mem::replace(&mut self.is_recorded, self.watched != Token::NONE)
    }

    /// Whether the last read has reached the end of what its client may see.
    #[inline(always)]
    pub(super) fn is_read_to_end(&self) -> bool {
        !self.is_active || self.idle_at != NOWHERE
    }

    /// The log has more records, or a new high watermark. Returns whether the partition keeps
    /// watching it. That ends at the second change without a read, so that a client that lags adds
    /// nothing to the cost of an append.
    #[inline(always)]
    pub(super) fn on_growth(&mut self, needs_read: bool) -> bool {
        self.idle_at = NOWHERE;
        !(needs_read && std::mem::replace(&mut self.is_woken, true))
    }

    /// Nothing that is known about the log may spare a read or the recording of a position.
    #[inline(always)]
    pub(super) fn invalidate(&mut self) {
        (self.idle_at, self.is_recorded) = (NOWHERE, false);
    }

    /// The caller removes it from the watchers of its log.
    #[inline(always)]
    pub(super) fn on_unwatched(&mut self) {
        self.invalidate();
        self.watched = Token::NONE;
    }

    #[inline(always)]
    pub(super) fn watch(
        &mut self,
        all: &mut Watchers,
        me: impl FnOnce() -> Watcher,
        log: Option<Token>,
    ) {
        self.is_woken = false;
        if self.watched != log.unwrap_or(Token::NONE) {
            self.rewatch(all, me(), log);
        }
    }

    #[inline(never)]
    fn rewatch(&mut self, all: &mut Watchers, me: Watcher, log: Option<Token>) {
        if let Some(watchers) = all.get_mut(self.watched)
            && let Some(index) =
                watchers.iter().position(|it| (it.id, it.slot_key) == (me.id, me.slot_key))
        {
            watchers.swap_remove(index);
            if watchers.len() < watchers.capacity() / 4 {
                watchers.shrink_to_fit();
            }
        }
        self.on_unwatched();
        if let Some(log) = log {
            all.get_or_default(log).push(me);
            self.watched = log;
        }
    }

    /// Takes the result of a read, which `is_short` if it has taken the short path. Returns whether
    /// the session's fetches may skip this owner, as far as this partition is concerned.
    #[inline(always)]
    pub(super) fn on_read(
        &mut self,
        replica: Option<(&ManagedLog, &Partition)>,
        mode: &FetchMode,
        fetched: &Fetched,
        is_short: bool,
    ) -> bool {
        let status = match replica {
            Some(it) if fetched.readiness == Readiness::NONE => self.status(it, mode, fetched),
            _ => Status::Pending,
        };
        let end = match status {
            Status::Unsent => self.partition.part.offset,
            Status::Pending if is_short && mode.follower.is_none() => fetched.next_offset,
            _ => NOWHERE,
        };
        let is_all = end == fetched.high_watermark
            && self.partition.known.is_some_and(|it| it.log_start == fetched.log_start_offset);
        self.idle_at = if is_all { end } else { NOWHERE };
        self.is_active = status != Status::Idle;
        status != Status::Pending
    }

    /// Judges an empty read. That alone proves nothing, because the byte limit or a throttle can
    /// cause one.
    #[inline(always)]
    fn status(
        &self,
        (log, partition): (&ManagedLog, &Partition),
        mode: &FetchMode,
        fetched: &Fetched,
    ) -> Status {
        let offset = self.partition.part.offset;
        let must_be_sent = fetched.must_be_sent(self.partition.known);
        let (Some(follower), Some(leader)) = (mode.follower, partition.followers()) else {
            let has_more = offset < log.readable_end(mode.read_committed);
            return if has_more || must_be_sent { Status::Pending } else { Status::Idle };
        };
        let next = offset.max(self.partition.part.next_send_offset);
        if next < log.written_end_offset() || !leader.is_in_isr(follower.node) {
            Status::Pending
        } else if self.has_records_in_flight() && !must_be_sent {
            // Their acknowledgement activates it.
            Status::Idle
        } else if self.has_records_in_flight()
            || log.high_watermark() < offset
            || !leader.is_fetch_redundant(self.progress(follower))
        {
            Status::Settling
        } else if must_be_sent {
            Status::Unsent
        } else {
            Status::Idle
        }
    }

    /// Whether a read of this idle partition would have something to report.
    pub(super) fn is_stale(
        &self,
        logs: &LogSet,
        partitions: &Partitions,
        mode: &FetchMode,
    ) -> bool {
        let SessionPartition { part, known, .. } = self.partition;
        let Some(token) = logs.find(part.key).filter(|it| *it == self.watched) else {
            return true;
        };
        let log = &logs[token];
        if log.is_loading() {
            // The end of a truncation wakes the readers.
            return false;
        }
        let (high_watermark, log_start) = (log.high_watermark(), log.log_start_offset());
        let end = match mode.follower {
            Some(_) => log.written_end_offset(),
            None => log.readable_end(mode.read_committed),
        };
        known != Some(SentOffsets { high_watermark, log_start })
            || part.offset.max(part.next_send_offset) < end
            || partitions[token].check_leader_epoch(part.leader_epoch).is_err()
    }

    fn has_records_in_flight(&self) -> bool {
        self.partition.part.next_send_offset > self.partition.part.offset
    }

    fn progress(
        &self,
        Follower { node, broker_epoch, .. }: Follower,
    ) -> replication_rules::FollowerFetch {
        let FetchPartition { offset, log_start, .. } = self.partition.part;
        replication_rules::FollowerFetch { node, broker_epoch, offset, sent: offset, log_start }
    }
}
