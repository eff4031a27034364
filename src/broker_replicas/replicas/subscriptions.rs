//! The owner's side of incremental fetch sessions.
//!
//! A partition of a subscription is *idle* while reading it again would change nothing. Fetches
//! visit only the others, the *active* ones. A new position activates a partition, and so does
//! [`Subscriptions::wake_log`], which must follow every change that a read can see.

use base::{Bookmark, Instant, RecentMap, Set, ShardId, SortedMap, Token};
use shard_messages::{
    FetchMode, FetchPartition, Fetched, Follower, ReadCause, Readiness, Reply, SentOffsets,
    SessionFetch, SessionPartition, SessionReport, SessionSlot,
};

use super::blocker::Blocker;
use super::lookups::Lookups;
use super::partitions::Partitions;
use super::read::Reader;
use crate::context::Context;
use crate::logs::{LogSet, LogTable};
use crate::mail::Requester;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct SubscriptionId {
    pub(super) home: ShardId,
    pub(super) session: i32,
}

/// A partition among the entries of its subscription.
type Slot = Bookmark<SessionSlot>;

/// The partitions of subscriptions that wait for the next change of each log.
type Watchers = LogTable<Vec<Watcher>>;

#[derive(Clone, Copy, Debug)]
struct Watcher {
    id: SubscriptionId,
    /// Where the subscription was last found. A log's subscriptions are visited in turns, so two
    /// that share a hint of the map would miss it every time.
    index: usize,
    slot: Slot,
}

/// The session caches of the home shards limit their number and size.
#[derive(Debug, Default)]
pub(super) struct Subscriptions {
    all: RecentMap<SubscriptionId, Subscription>,
    watchers: Watchers,
    /// Subscriptions to read at the end of the turn.
    woken: Vec<SubscriptionId>,
    /// Subscriptions whose read waits for a log.
    blocked: SortedMap<SubscriptionId, (Token, Blocker)>,
}

#[derive(Debug)]
struct Subscription {
    /// See [`Watcher::index`].
    index: usize,
    mode: FetchMode,
    entries: RecentMap<SessionSlot, Entry>,
    /// May also list removed partitions.
    active: Vec<Slot>,
    lookups: Lookups,
    state: State,
    is_woken: bool,
    /// Whether the latest request stays open after a response.
    stays_open: bool,
    /// Whether a fetch has arrived that [`Subscriptions::take_arrival`] has yet to return.
    has_arrival: bool,
    /// When the latest fetch arrived.
    fetched_at: Instant,
}

/// What the home shard expects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// The reply to a request.
    Requested { by: Requester, bytes_min: u32, is_shared: bool, until: Instant },
    /// An update once there is this much data.
    Delayed { needed: Readiness, until: Instant },
    /// An update once any partition is [`Status::Pending`].
    Quiet,
    /// [`Reply::SessionChanged`] at the next change. Only it knows what it has sent since.
    Streaming,
    /// No update is due, because the home shard will send its next fetch to this owner.
    Reported,
}

#[derive(Debug)]
struct Entry {
    partition: SessionPartition,
    /// The log among whose watchers it is. An idle partition always has one.
    watched: Option<Token>,
    is_active: bool,
    /// The offsets of the last read, if that was [`Status::Unsent`] and the log has not changed.
    unreported_offsets: Option<SentOffsets>,
}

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

/// Changes.
impl Subscriptions {
    /// Applies a request. [`Self::report`] replies to it, unless it is a notification.
    pub(super) fn update(
        &mut self,
        cx: &mut Context<'_>,
        partitions: &mut Partitions,
        by: Requester,
        fetch: SessionFetch,
    ) -> SubscriptionId {
        let SessionFetch {
            session, changes, mode, bytes_min, is_shared, stays_open, until, ..
        } = fetch;
        let id = SubscriptionId { home: by.shard, session };
        let subscription = self.all.get_or_insert_with(id, || Subscription::new(mode.clone()));
        subscription.fail_request(cx);
        subscription.state = match by.id {
            Token::NONE => State::Quiet,
            _ => State::Requested { by, bytes_min, is_shared, until },
        };
        // A reread can replace a notification that waits for a log.
        subscription.has_arrival |= fetch.cause == ReadCause::Arrival;
        subscription.stays_open = stays_open;
        if !subscription.mode.has_same_reader(&mode) {
            subscription.activate_all(partitions);
        }
        subscription.mode = mode;
        let mut has_settled = false;
        for &(slot, partition) in &changes {
            let slot = subscription.entries.bookmark(slot);
            match (subscription.activate(partitions, slot), partition) {
                (Some(entry), Some(partition)) => has_settled |= entry.update(partition),
                (Some(entry), None) => {
                    entry.watch(&mut self.watchers, Watcher { id, index: 0, slot }, None);
                    subscription.entries.remove(&slot.key);
                }
                (None, Some(partition)) => {
                    let entry = Entry {
                        partition,
                        watched: None,
                        is_active: true,
                        unreported_offsets: None,
                    };
                    subscription.entries.insert(slot.key, entry);
                    subscription.active.push(subscription.entries.bookmark(slot.key));
                }
                (None, None) => {}
            }
        }
        cx.mail.spares.session_changes.recycle(changes);
        if has_settled {
            subscription.active.retain(|slot| {
                subscription.entries.marked(slot).is_some_and(|entry| entry.is_active)
            });
        }
        if subscription.entries.len() < subscription.active.capacity() / 4 {
            subscription.active.retain(|slot| subscription.entries.contains_key(&slot.key));
            subscription.active.shrink_to_fit();
        }
        id
    }

    pub(super) fn close(
        &mut self,
        cx: &mut Context<'_>,
        partitions: &mut Partitions,
        home: ShardId,
        session: i32,
    ) {
        let id = SubscriptionId { home, session };
        let Some(mut subscription) = self.all.remove(&id) else { return };
        self.blocked.remove(&id);
        subscription.fail_request(cx);
        subscription.activate_all(partitions);
        for (&slot, entry) in subscription.entries.iter_mut() {
            entry.watch(
                &mut self.watchers,
                Watcher { id, index: subscription.index, slot: slot.into() },
                None,
            );
        }
    }

    /// Fails the requests that have waited too long for a log.
    pub(super) fn expire(&mut self, cx: &mut Context<'_>, expired: &Set<Requester>) {
        self.blocked.retain(|id, _| {
            let subscription = self.all.get_mut(id).expect("a blocked subscription exists");
            let is_expired = subscription.requester().is_some_and(|by| expired.contains(&by));
            if is_expired {
                subscription.fail_request(cx);
            }
            !is_expired
        });
    }

    /// Activates the log's partition in every subscription. After an append, call this before
    /// judging the lag of followers: it updates when they were last caught up.
    #[inline(always)]
    pub(super) fn wake_log(&mut self, partitions: &mut Partitions, log: Token) {
        if self.watchers.get(log).is_some_and(|it| !it.is_empty()) {
            self.wake(partitions, log, |_, _| true);
        }
    }

    /// [`Self::wake_log`] if the change concerns only the positions that `waits` selects.
    pub(super) fn wake_if(
        &mut self,
        partitions: &mut Partitions,
        log: Token,
        waits: impl Fn(&FetchPartition) -> bool,
    ) {
        self.wake(partitions, log, |it, slot| {
            it.entries.marked(slot).is_some_and(|entry| waits(&entry.partition.part))
        });
    }

    /// [`Self::wake_log`] if only the high watermark has changed. That completes no replica fetch
    /// unless the follower awaits it, so the partition is read with the follower's next fetch.
    pub(super) fn on_high_watermark(&mut self, partitions: &mut Partitions, log: Token) {
        self.wake(partitions, log, |it, _| {
            it.mode.follower.is_none_or(|follower| follower.awaits_high_watermark)
        });
    }

    /// Subscriptions that need no read keep watching the log.
    fn wake(
        &mut self,
        partitions: &mut Partitions,
        log: Token,
        needs_read: impl Fn(&Subscription, &Slot) -> bool,
    ) {
        let Some(watchers) = self.watchers.get_mut(log) else { return };
        let mut kept = 0;
        for index in 0..watchers.len() {
            let watcher @ Watcher { id, slot, .. } = watchers[index];
            let subscription = match self.all.at(watcher.index) {
                Some((found, subscription)) if found == id => subscription,
                _ => locate(&mut self.all, id).expect("a watcher is subscribed"),
            };
            let needs_read = needs_read(subscription, &slot);
            let entry = subscription.activate(partitions, slot).expect("a watcher is subscribed");
            entry.unreported_offsets = None;
            if !needs_read {
                watchers[kept] = watcher;
                kept += 1;
                continue;
            }
            entry.watched = None;
            let owes_update = matches!(
                subscription.state,
                State::Quiet | State::Delayed { .. } | State::Streaming
            );
            if owes_update && !std::mem::replace(&mut subscription.is_woken, true) {
                self.woken.push(id);
            }
        }
        watchers.truncate(kept);
    }
}

/// Reads.
impl Subscriptions {
    pub(super) fn has_woken(&self) -> bool {
        !self.woken.is_empty()
    }

    /// The next subscription that may have an update to [`Self::report`].
    pub(super) fn next_woken(&mut self) -> Option<SubscriptionId> {
        let mut woken = std::iter::from_fn(|| self.woken.pop());
        woken.find(|id| self.all.get_mut(id).is_some_and(|it| std::mem::take(&mut it.is_woken)))
    }

    pub(super) fn block(&mut self, id: SubscriptionId, on: (Token, Blocker)) {
        self.blocked.insert(id, on);
    }

    pub(super) fn blocked(&self) -> usize {
        self.blocked.len()
    }

    /// Takes the subscriptions that wait for `gone`. `None` stands for every blocker.
    pub(super) fn unblock(&mut self, log: Token, gone: Option<Blocker>) -> Vec<SubscriptionId> {
        let ready = self.blocked.remove_if(|_, on| on.0 == log && gone.is_none_or(|it| it == on.1));
        ready.map(|(id, _)| id).collect()
    }

    pub(super) fn is_of_follower(&self, id: SubscriptionId) -> bool {
        self.all.get(&id).is_some_and(|it| it.mode.follower.is_some())
    }

    /// The positions of the active partitions.
    pub(super) fn active(&self, id: SubscriptionId) -> impl Iterator<Item = FetchPartition> {
        self.all.get(&id).into_iter().flat_map(|it| {
            it.active.iter().filter_map(|slot| Some(it.entries.marked(slot)?.partition.part))
        })
    }

    /// Returns the follower once for each fetch that arrives, and adds the active partitions to
    /// `positions`. The idle ones are brought up to date when they are activated.
    pub(super) fn take_arrival(
        &mut self,
        now: Instant,
        id: SubscriptionId,
        positions: &mut Vec<FetchPartition>,
    ) -> Option<Follower> {
        let subscription = self.all.get_mut(&id)?;
        if !std::mem::take(&mut subscription.has_arrival) {
            return None;
        }
        subscription.fetched_at = now;
        let follower = subscription.mode.follower?;
        positions.reserve(subscription.active.len());
        for slot in &subscription.active {
            if let Some(entry) = subscription.entries.marked(slot) {
                positions.push(entry.partition.part);
            }
        }
        Some(follower)
    }

    /// Handles a follower's fetch without reading, if it will wait here. The caller has seen
    /// that the follower is in sync and at the log end in every active partition.
    ///
    /// New offsets then travel with the next records or at the timeout, both of which read again. A
    /// shared session needs them now, because another owner may complete the fetch.
    pub(super) fn try_wait(
        &mut self,
        cx: &mut Context<'_>,
        logs: &LogSet,
        id: SubscriptionId,
    ) -> bool {
        let Some(subscription) = self.all.get_mut(&id) else { return false };
        let by = match subscription.state {
            State::Requested { by, bytes_min: 1.., is_shared: false, .. } => Some(by),
            State::Quiet => None,
            _ => return false,
        };
        let mut is_settling = false;
        for slot in &mut subscription.active {
            if let Some(entry) = subscription.entries.marked_mut(slot) {
                let SessionPartition { part, known, .. } = &entry.partition;
                is_settling |= known.is_some_and(|known| known.high_watermark < part.offset);
                if entry.watched.is_none() {
                    let watcher = Watcher { id, index: subscription.index, slot: *slot };
                    entry.watch(&mut self.watchers, watcher, logs.find(part.key));
                }
            }
        }
        if !is_settling {
            // A read can make every partition idle.
            return false;
        }
        self.blocked.remove(&id);
        (subscription.state, subscription.is_woken) = (State::Quiet, false);
        if let Some(by) = by {
            let report =
                SessionReport { session: id.session, partitions: Vec::new(), is_quiet: true };
            cx.reply(by, Reply::Session(Some(report)));
        }
        true
    }

    /// Reads the active partitions and sends the reply or update that is due, if any.
    pub(super) fn report(
        &mut self,
        cx: &mut Context<'_>,
        reader: &mut Reader,
        logs: &mut LogSet,
        partitions: &Partitions,
        id: SubscriptionId,
    ) {
        let Some(subscription) = self.all.get_mut(&id) else { return };
        subscription.is_woken = false;
        self.blocked.remove(&id);
        match subscription.state {
            State::Reported => return,
            State::Streaming => return subscription.announce_change(cx, id),
            State::Delayed { until, .. } if until < cx.now.mono => return,
            _ => {}
        }
        cx.mail.charge_work(id.home, subscription.active.len());
        if subscription.active.len() > 1 {
            subscription.sort_active();
        }
        let mut results = cx.mail.spares.session_results.take();
        results.reserve(subscription.active.len());
        let mut is_quiet = true;
        let (mut budget, mut readiness) = (subscription.mode.bytes_max, Readiness::NONE);
        let (mut kept, mut blocker) = (0, None);
        for index in 0..subscription.active.len() {
            let mut slot = subscription.active[index];
            let Some(entry) = subscription.entries.marked_mut(&mut slot) else { continue };
            let part = &entry.partition.part;
            let log = logs.find(part.key);
            let (_, fetched) = results.push_mut((slot.key, Fetched::empty()));
            let mode = &subscription.mode;
            subscription.active[kept] = slot;
            if let Err(on) =
                reader.read_partition(cx, logs, partitions, mode, part, log, budget, fetched)
            {
                subscription.lookups.keep(logs, on);
                (blocker, budget) = (Some(on), budget.saturating_sub(part.bytes_max));
                kept += 1;
                continue;
            }
            entry.watch(&mut self.watchers, Watcher { id, index: subscription.index, slot }, log);
            let status = entry.status(logs, partitions, &subscription.mode, fetched);
            entry.is_active = status != Status::Idle;
            entry.unreported_offsets =
                if status == Status::Unsent { fetched.offsets() } else { None };
            kept += usize::from(entry.is_active);
            is_quiet &= status != Status::Pending;
            budget = budget.saturating_sub(fetched.bytes);
            readiness += fetched.readiness;
            if fetched.readiness == Readiness::NONE && !fetched.must_be_sent(entry.partition.known)
            {
                results.pop();
            }
        }
        subscription.active.truncate(kept);
        if let Some(on) = blocker {
            return self.block(id, on);
        }
        subscription.lookups.release();
        if results.is_empty() {
            cx.mail.spares.session_results.recycle(std::mem::take(&mut results));
        }
        let report = SessionReport { session: id.session, partitions: results, is_quiet };
        subscription.send(cx, id.home, report, readiness);
    }

    /// An idle partition whose log has changed without a wake-up.
    pub(super) fn find_stale(
        &self,
        logs: &LogSet,
        partitions: &Partitions,
    ) -> Option<SessionPartition> {
        self.all.values().find_map(|subscription| {
            let mut idle = subscription.entries.values().filter(|it| !it.is_active);
            Some(idle.find(|it| it.is_stale(logs, partitions, &subscription.mode))?.partition)
        })
    }

    /// The number of subscriptions and of watched partitions.
    #[cfg(test)]
    pub(super) fn size(&self) -> (usize, usize) {
        (self.all.len(), self.watchers.iter().map(|(_, watchers)| watchers.len()).sum())
    }
}

/// Finds a subscription, and notes its index for its next watchers.
#[cold]
fn locate(
    all: &mut RecentMap<SubscriptionId, Subscription>,
    id: SubscriptionId,
) -> Option<&mut Subscription> {
    let index = all.index_of(&id)?;
    let (_, it) = all.at(index)?;
    it.index = index;
    Some(it)
}

impl Subscription {
    fn new(mode: FetchMode) -> Self {
        Self {
            index: 0,
            mode,
            entries: RecentMap::default(),
            active: Vec::new(),
            lookups: Lookups::default(),
            state: State::Reported,
            is_woken: false,
            stays_open: false,
            has_arrival: false,
            fetched_at: Instant::ZERO,
        }
    }

    /// Most requests leave them in order.
    fn sort_active(&mut self) {
        let rank = |slot: &Slot| self.entries.marked(slot).map(|it| it.partition.rank);
        if !self.active.iter().map(rank).is_sorted_by(|left, right| left < right) {
            self.active.sort_by_cached_key(rank);
            self.active.dedup_by_key(|slot| slot.key);
        }
    }

    fn requester(&self) -> Option<Requester> {
        match self.state {
            State::Requested { by, .. } => Some(by),
            _ => None,
        }
    }

    fn fail_request(&mut self, cx: &mut Context<'_>) {
        if let Some(requester) = self.requester() {
            cx.reply(requester, Reply::Session(None));
            (self.state, self.has_arrival) = (State::Reported, false);
        }
    }

    /// Also credits a follower with the fetches that skipped the partition while it was idle.
    #[inline(always)]
    fn activate(&mut self, partitions: &mut Partitions, mut slot: Slot) -> Option<&mut Entry> {
        let entry = self.entries.marked_mut(&mut slot)?;
        if !std::mem::replace(&mut entry.is_active, true) {
            self.active.push(slot);
            if let (Some(follower), Some(log)) = (self.mode.follower, entry.watched)
                && !entry.has_records_in_flight()
                && let Some(leader) = partitions[log].followers_mut()
            {
                leader.record_repeated_fetch(self.fetched_at, entry.progress(follower));
            }
        }
        Some(entry)
    }

    #[inline(never)]
    fn activate_all(&mut self, partitions: &mut Partitions) {
        for slot in self.entries.keys().copied().collect::<Vec<_>>() {
            let slot = self.entries.bookmark(slot);
            self.activate(partitions, slot).expect("it was just listed").unreported_offsets = None;
        }
    }

    fn send(
        &mut self,
        cx: &mut Context<'_>,
        home: ShardId,
        report: SessionReport,
        found: Readiness,
    ) {
        let reported = if self.stays_open { State::Streaming } else { State::Reported };
        match self.state {
            State::Requested { by, bytes_min, is_shared, until, .. } => {
                self.state = if report.is_quiet {
                    State::Quiet
                } else if !found.reaches(bytes_min) {
                    let needed =
                        if is_shared { found.one_more() } else { Readiness::bytes(bytes_min) };
                    State::Delayed { needed, until }
                } else {
                    reported
                };
                cx.reply(by, Reply::Session(Some(report)));
            }
            State::Delayed { needed, .. } if found < needed => {}
            State::Quiet if report.is_quiet => {}
            _ => {
                self.state = reported;
                let update = match report.partitions.is_empty() {
                    true => Reply::SessionChanged(report.session),
                    false => Reply::SessionUpdate(report),
                };
                cx.reply(Requester { shard: home, id: Token::NONE }, update);
            }
        }
    }

    fn announce_change(&mut self, cx: &mut Context<'_>, id: SubscriptionId) {
        self.state = State::Reported;
        cx.reply(Requester { shard: id.home, id: Token::NONE }, Reply::SessionChanged(id.session));
    }
}

impl Entry {
    /// Sets the position of an active partition. Returns whether that makes it idle.
    #[inline(always)]
    fn update(&mut self, new: SessionPartition) -> bool {
        let high_watermark = new.part.high_watermark;
        let is_idle =
            self.unreported_offsets.take().is_some_and(|offsets| new.known == Some(offsets))
                && new.part == FetchPartition { high_watermark, ..self.partition.part };
        (self.partition, self.is_active) = (new, !is_idle);
        is_idle
    }

    #[inline(always)]
    fn watch(&mut self, all: &mut Watchers, me: Watcher, log: Option<Token>) {
        match (self.watched, log) {
            (None, Some(new)) => {
                all.get_or_default(new).push(me);
                self.watched = log;
            }
            (old, _) if old != log => self.rewatch(all, me, log),
            _ => {}
        }
    }

    #[cold]
    fn rewatch(&mut self, all: &mut Watchers, me: Watcher, log: Option<Token>) {
        if let Some(watchers) = self.watched.and_then(|old| all.get_mut(old))
            && let Some(index) =
                watchers.iter().position(|it| (it.id, it.slot.key) == (me.id, me.slot.key))
        {
            watchers.swap_remove(index);
            if watchers.len() < watchers.capacity() / 4 {
                watchers.shrink_to_fit();
            }
        }
        if let Some(log) = log {
            all.get_or_default(log).push(me);
        }
        self.watched = log;
    }

    /// Judges a read of the watched log. An empty read proves nothing, because the byte limit or
    /// a throttle can cause one.
    fn status(
        &self,
        logs: &LogSet,
        partitions: &Partitions,
        mode: &FetchMode,
        fetched: &Fetched,
    ) -> Status {
        let Some(token) = self.watched.filter(|_| fetched.readiness == Readiness::NONE) else {
            return Status::Pending;
        };
        let (log, offset) = (&logs[token], self.partition.part.offset);
        let must_be_sent = fetched.must_be_sent(self.partition.known);
        let (Some(follower), Some(leader)) = (mode.follower, partitions[token].followers()) else {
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
    fn is_stale(&self, logs: &LogSet, partitions: &Partitions, mode: &FetchMode) -> bool {
        let SessionPartition { part, known, .. } = self.partition;
        let Some(token) = logs.find(part.key).filter(|it| Some(*it) == self.watched) else {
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
