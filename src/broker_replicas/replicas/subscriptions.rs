//! The owner's side of incremental fetch sessions.
//!
//! A partition of a subscription is *idle* while reading it again would change nothing. Fetches
//! visit only the others, the *active* ones. A new position activates a partition, and so does
//! [`Subscriptions::wake_log`], which must follow every change that a read can see.

mod entry;
mod pass;

use base::{Duration, Instant, RecentMap, Set, ShardId, SortedMap, Token};
use io_api::Tunable;
use shard_messages::{
    FetchMode, FetchPartition, Follower, Message, ReadCause, Readiness, Reply, SessionFetch,
    SessionPartition, SessionReport,
};

use self::entry::{Entry, Slot, Watcher, Watchers};
use self::pass::{Pass, Totals};
use super::blocker::Blocker;
use super::byte_count::ByteCount;
use super::lookups::Lookups;
use super::partitions::Partitions;
use super::read::Reader;
use crate::context::Context;
use crate::logs::LogSet;
use crate::mail::Requester;

/// Debug builds check the short path in one of this many passes. The instruction budgets include
/// that.
const PASSES_PER_CHECK: Tunable =
    Tunable::new("passes per check", 1, if cfg!(test) { 1 } else { 17 });

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct SubscriptionId {
    pub(super) home: ShardId,
    pub(super) session: i32,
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
    /// The passes since the last one that was checked.
    unchecked_passes: u32,
}

#[derive(Debug, Default)]
struct Subscription {
    /// See [`Watcher::index`].
    index: u32,
    mode: FetchMode,
    /// By [`shard_messages::SessionSlot::id`].
    entries: RecentMap<u64, Entry>,
    /// May also list idle and removed partitions.
    active: Vec<Slot>,
    lookups: Lookups,
    /// Set if the latest request waits for more than one byte.
    count: Option<Box<ByteCount>>,
    state: State,
    is_woken: bool,
    /// Whether the latest request stays open after a response.
    stays_open: bool,
    /// Whether a fetch has arrived that [`Subscriptions::take_arrival`] has yet to return.
    has_arrival: bool,
    /// When the latest fetch arrived.
    fetched_at: Instant,
    /// From when a follower's fetch is recorded even for the positions that it has not changed.
    record_all_at: Instant,
}

/// What the home shard expects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
enum State {
    /// The reply to a request.
    Requested { by: Requester, bytes_min: u32, is_shared: bool, until: Instant },
    /// An update once the request may have this much data.
    Delayed { bytes_min: u32, until: Instant },
    /// An update once any partition needs the next fetch.
    Quiet,
    /// [`Reply::SessionChanged`] at the next change. Only it knows what it has sent since.
    Announcing,
    /// No update is due, because the home shard will send its next fetch to this owner.
    #[default]
    Reported,
}

/// What has happened to a watched log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Change {
    Written,
    HighWatermark,
    Any,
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
            session,
            changes,
            mode,
            bytes_min,
            tally,
            is_shared,
            stays_open,
            until,
            ..
        } = fetch;
        let id = SubscriptionId { home: by.shard, session };
        let new = || Subscription { mode: mode.clone(), ..Subscription::default() };
        let subscription = self.all.get_or_insert_with(id, new);
        subscription.fail_request(cx);
        subscription.state = match by.id {
            Token::NONE => State::Quiet,
            _ => State::Requested { by, bytes_min, is_shared, until },
        };
        // A reread can replace a notification that waits for a log.
        subscription.has_arrival |= fetch.cause == ReadCause::Arrival;
        subscription.stays_open = stays_open;
        subscription.count = tally.map(ByteCount::new);
        if !subscription.mode.has_same_reader(&mode) {
            subscription.activate_all(partitions);
        }
        subscription.mode = mode;
        let mut has_added = false;
        for (slot, partition) in &changes {
            match (subscription.activate(partitions, slot.on_owner()), partition) {
                (Some(entry), Some(partition)) => {
                    if entry.partition().part.key != partition.part.key {
                        // Another topic has taken the name.
                        entry.watch(
                            &mut self.watchers,
                            || Watcher::new(id, 0, slot.on_owner()),
                            None,
                        );
                    }
                    entry.home_index = slot.home_index;
                    entry.update(partition);
                }
                (Some(entry), None) => {
                    entry.watch(&mut self.watchers, || Watcher::new(id, 0, slot.on_owner()), None);
                    subscription.entries.remove(&slot.id);
                }
                (None, Some(partition)) => {
                    subscription.entries.insert(slot.id, Entry::new(*partition, slot.home_index));
                    subscription.active.push(subscription.entries.bookmark(slot.id));
                    has_added = true;
                }
                (None, None) => {}
            }
        }
        cx.mail.spares.session_changes.recycle(changes);
        if has_added {
            // A partition that was removed and added again can be listed twice.
            subscription.active.sort_unstable_by_key(|slot| slot.key);
            subscription.active.dedup_by_key(|slot| slot.key);
        }
        subscription.shrink_active();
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
        for (&key, entry) in subscription.entries.iter_mut() {
            entry.watch(&mut self.watchers, || Watcher::new(id, 0, Slot { key, index: 0 }), None);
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
            self.wake_if(partitions, log, |_| true);
        }
    }

    /// [`Self::wake_log`] if the change concerns only the positions that `waits` selects.
    pub(super) fn wake_if(
        &mut self,
        partitions: &mut Partitions,
        log: Token,
        waits: impl Fn(&FetchPartition) -> bool,
    ) {
        self.wake(partitions, log, Change::Any, waits);
    }

    /// [`Self::wake_log`] if only records were written, which consumers cannot see yet.
    pub(super) fn on_written(&mut self, partitions: &mut Partitions, log: Token) {
        self.wake(partitions, log, Change::Written, |_| true);
    }

    /// [`Self::wake_log`] if only the high watermark has changed. That completes no replica fetch
    /// unless the follower awaits it, so the partition is read with the follower's next fetch.
    pub(super) fn on_high_watermark(&mut self, partitions: &mut Partitions, log: Token) {
        self.wake(partitions, log, Change::HighWatermark, |_| true);
    }

    #[inline(always)]
    fn wake(
        &mut self,
        partitions: &mut Partitions,
        log: Token,
        change: Change,
        waits: impl Fn(&FetchPartition) -> bool,
    ) {
        let Some(watchers) = self.watchers.get_mut(log) else { return };
        let mut kept = 0;
        for index in 0..watchers.len() {
            let watcher = &mut watchers[index];
            let subscription = match self.all.at(watcher.index as usize) {
                Some((found, subscription)) if found == watcher.id => subscription,
                _ => locate(&mut self.all, watcher).expect("a watcher is subscribed"),
            };
            let Subscription { entries, active, mode, fetched_at, state, is_woken, count, .. } =
                subscription;
            let (mut slot, follower) = (watcher.slot(), mode.follower.as_ref());
            let entry = entries.marked_mut(&mut slot).expect("a watcher is subscribed");
            watcher.slot_index = slot.index;
            if change != Change::Written || follower.is_some() || !entry.is_read_to_end() {
                let needs_read = match change {
                    Change::HighWatermark => follower.is_none_or(|it| it.awaits_high_watermark),
                    Change::Written | Change::Any => waits(&entry.partition().part),
                };
                entry.activate((slot, active), partitions, follower.zip(Some(*fetched_at)));
                let owes_update =
                    matches!(state, State::Quiet | State::Delayed { .. } | State::Announcing);
                if needs_read && owes_update && !std::mem::replace(is_woken, true) {
                    self.woken.push(watcher.id);
                }
                if let Some(count) = count
                    && needs_read
                    && matches!(state, State::Delayed { .. })
                {
                    count.on_change(slot.key);
                }
                if !entry.on_growth(needs_read) || (change == Change::Any && needs_read) {
                    entry.on_unwatched();
                    continue;
                }
            }
            if kept < index {
                watchers[kept] = watchers[index];
            }
            kept += 1;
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
            let listed = it.active.iter().filter_map(|slot| it.entries.marked(slot));
            listed.filter(|entry| entry.is_active).map(|entry| entry.partition().part)
        })
    }

    /// Returns the follower once for each fetch that arrives, and adds the active partitions to
    /// `positions`. The idle ones are brought up to date when they are activated. A position that
    /// was added before is added again only once per `interval`.
    pub(super) fn take_arrival(
        &mut self,
        (now, interval): (Instant, Duration),
        id: SubscriptionId,
        positions: &mut Vec<(FetchPartition, Token)>,
    ) -> Option<Follower> {
        let subscription = self.all.get_mut(&id)?;
        if !std::mem::take(&mut subscription.has_arrival) {
            return None;
        }
        subscription.fetched_at = now;
        let follower = subscription.mode.follower?;
        let records_all = subscription.record_all_at <= now;
        if records_all {
            subscription.record_all_at = now + interval;
        }
        for slot in &mut subscription.active {
            if let Some(entry) = subscription.entries.marked_mut(slot).filter(|it| it.is_active)
                && (entry.take_unrecorded() || records_all)
            {
                positions.push((entry.partition().part, entry.watched()));
            }
        }
        Some(follower)
    }

    /// Repeating the follower's fetch may have another effect, such as its return to an ISR.
    #[cold]
    pub(super) fn record_next_arrival(&mut self, id: SubscriptionId) {
        self.all.get_mut(&id).into_iter().for_each(|it| it.record_all_at = Instant::ZERO);
    }

    /// Handles a follower's fetch without reading, if it will wait here. The caller has seen
    /// that the follower is in sync in every active partition.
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
            if let Some(entry) = subscription.entries.marked_mut(slot).filter(|it| it.is_active) {
                let (SessionPartition { part, known, .. }, log) =
                    (entry.partition(), entry.log(logs));
                if log.is_none_or(|log| part.offset != logs[log].written_end_offset()) {
                    return false;
                }
                is_settling |= known.is_some_and(|known| known.high_watermark < part.offset);
                entry.watch(
                    &mut self.watchers,
                    || Watcher::new(id, subscription.index, *slot),
                    log,
                );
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
                SessionReport { session: id.session, is_quiet: true, ..Default::default() };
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
            State::Announcing => return subscription.announce_change(cx, id),
            State::Delayed { until, .. } if until < cx.now.mono => return,
            _ => {}
        }
        if cfg!(debug_assertions) {
            self.unchecked_passes =
                (self.unchecked_passes + 1) % PASSES_PER_CHECK.get(cx.setup.tuning);
        }
        let (watchers, is_checked) = (&mut self.watchers, self.unchecked_passes == 0);
        let mut pass = Pass { id, reader, logs, partitions, watchers, is_checked };
        if subscription.count.is_some() && !pass.is_needed(cx, subscription) {
            return;
        }
        cx.mail.charge_work(id.home, subscription.active.len());
        let mut results = cx.mail.spares.session_results.take_for(subscription.active.len());
        let Totals { readiness, is_quiet, blocker } = pass.run(cx, subscription, &mut results);
        if let Some(on) = blocker {
            return self.block(id, on);
        }
        subscription.lookups.release();
        if results.is_empty() {
            cx.mail.spares.session_results.recycle(std::mem::take(&mut results));
        }
        let is_complete = subscription.mode.is_consumer()
            && readiness.reaches(subscription.bytes_min().max(1))
            && results.len() == subscription.active.len();
        let report =
            SessionReport { session: id.session, partitions: results, is_quiet, is_complete };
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
            Some(idle.find(|it| it.is_stale(logs, partitions, &subscription.mode))?.partition())
                .copied()
        })
    }

    /// The number of subscriptions and of watched partitions.
    #[cfg(test)]
    pub(super) fn size(&self) -> (usize, usize) {
        (self.all.len(), self.watchers.iter().map(|(_, watchers)| watchers.len()).sum())
    }
}

/// Finds a watcher's subscription, and notes its index for this watcher and the next ones.
#[cold]
fn locate<'a>(
    all: &'a mut RecentMap<SubscriptionId, Subscription>,
    watcher: &mut Watcher,
) -> Option<&'a mut Subscription> {
    let index = all.index_of(&watcher.id)?;
    let (_, it) = all.at(index)?;
    (it.index, watcher.index) = (index as u32, index as u32);
    Some(it)
}

impl Subscription {
    fn requester(&self) -> Option<Requester> {
        match self.state {
            State::Requested { by, .. } => Some(by),
            _ => None,
        }
    }

    fn bytes_min(&self) -> u32 {
        match self.state {
            State::Requested { bytes_min, .. } => bytes_min,
            _ => 0,
        }
    }

    fn fail_request(&mut self, cx: &mut Context<'_>) {
        if let Some(requester) = self.requester() {
            cx.reply(requester, Reply::Session(None));
            (self.state, self.has_arrival) = (State::Reported, false);
        }
    }

    #[inline(always)]
    fn activate(&mut self, partitions: &mut Partitions, mut slot: Slot) -> Option<&mut Entry> {
        let entry = self.entries.marked_mut(&mut slot)?;
        let last_fetch = self.mode.follower.as_ref().zip(Some(self.fetched_at));
        entry.activate((slot, &mut self.active), partitions, last_fetch);
        Some(entry)
    }

    /// Frees the room that removed partitions have left in the list.
    #[inline(always)]
    fn shrink_active(&mut self) {
        if self.entries.len() < self.active.capacity() / 4 {
            self.active.retain(|slot| self.entries.contains_key(&slot.key));
            self.active.shrink_to_fit();
        }
    }

    #[inline(never)]
    fn activate_all(&mut self, partitions: &mut Partitions) {
        for slot in self.entries.keys().copied().collect::<Vec<_>>() {
            let slot = self.entries.bookmark(slot);
            self.activate(partitions, slot).expect("it was just listed").invalidate();
        }
    }

    fn send(
        &mut self,
        cx: &mut Context<'_>,
        home: ShardId,
        report: SessionReport,
        found: Readiness,
    ) {
        let reported =
            if self.stays_open || report.is_complete { State::Announcing } else { State::Reported };
        let spares = &mut cx.mail.spares.session_results;
        let state = self.state;
        match state {
            State::Requested { by, bytes_min, until, .. } => {
                self.state = if report.is_quiet {
                    State::Quiet
                } else if !found.reaches(bytes_min) {
                    // The home shard checks the tally when it gets the reply.
                    self.tally(&report);
                    State::Delayed { bytes_min, until }
                } else {
                    reported
                };
                cx.reply(by, Reply::Session(Some(report)));
            }
            State::Delayed { bytes_min, .. }
                if !found.reaches(bytes_min) && !self.tally(&report) =>
            {
                spares.recycle(report.partitions)
            }
            State::Quiet if report.is_quiet => spares.recycle(report.partitions),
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

    /// See [`ByteCount::on_read`].
    #[inline(never)]
    fn tally(&mut self, report: &SessionReport) -> bool {
        let results = report.partitions.iter().map(|(slot, it)| (slot.id, it.readiness));
        self.count.as_mut().is_some_and(|count| count.on_read(results))
    }

    fn announce_change(&mut self, cx: &mut Context<'_>, id: SubscriptionId) {
        self.state = State::Reported;
        let body = Reply::SessionChanged(id.session);
        if self.stays_open {
            cx.reply(Requester { shard: id.home, id: Token::NONE }, body);
        } else {
            // It matters only once the consumer's next fetch has woken the home shard.
            cx.mail.send_lazily(cx.effects, id.home, Message::Reply { id: Token::NONE, body });
        }
    }
}
