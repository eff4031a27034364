//! The owner's side of incremental fetch sessions.
//!
//! A partition of a subscription is *idle* while reading it again would change nothing. Fetches
//! visit only the others, the *active* ones. A new position activates a partition, and so does
//! [`Subscriptions::wake_log`], which must follow every change that a read can see.

use base::{Instant, Map, Set, ShardId, SortedMap, SortedSet, Token};
use intercom::{
    FetchMode, FetchPartition, Fetched, Follower, Reply, SessionFetch, SessionPartition,
    SessionReport, SessionSlot,
};

use super::deferred::Blocker;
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

/// The partitions of subscriptions that wait for the next change of each log.
type Watchers = LogTable<SortedSet<(SubscriptionId, SessionSlot)>>;

/// The session caches of the home shards limit their number and size.
#[derive(Debug, Default)]
pub(super) struct Subscriptions {
    all: Map<SubscriptionId, Subscription>,
    watchers: Watchers,
    /// Subscriptions to read at the end of the turn.
    woken: Vec<SubscriptionId>,
    /// Subscriptions whose read waits for a log.
    blocked: SortedMap<SubscriptionId, (Token, Blocker)>,
}

#[derive(Debug)]
struct Subscription {
    mode: FetchMode,
    entries: Map<SessionSlot, Entry>,
    /// May also list removed partitions.
    active: Vec<SessionSlot>,
    state: State,
    is_woken: bool,
    /// When the latest fetch arrived.
    fetched_at: Instant,
}

/// What the home shard expects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// The reply to a request.
    Requested { by: Requester, is_reread: bool, bytes_min: u32, is_shared: bool, until: Instant },
    /// An update once there is this much data.
    Delayed { bytes_needed: u32, until: Instant },
    /// An update once any partition is [`Status::Pending`].
    Quiet,
    /// Nothing: it sends the next fetch here.
    Reported,
}

#[derive(Debug)]
struct Entry {
    partition: SessionPartition,
    /// The log among whose watchers it is. An idle partition always has one.
    watched: Option<Token>,
    is_active: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Status {
    Idle,
    /// An in-sync follower has all records, but the offsets or the ISR have yet to settle. That
    /// can wait for a fetch that comes here anyway.
    Settling,
    /// Every fetch must come here.
    Pending,
}

/// Changes.
impl Subscriptions {
    /// Applies a request. [`Self::report`] replies to it.
    pub(super) fn update(
        &mut self,
        cx: &mut Context<'_>,
        partitions: &mut Partitions,
        by: Requester,
        fetch: SessionFetch,
    ) -> SubscriptionId {
        let SessionFetch { session, changes, mode, is_reread, bytes_min, is_shared, until } = fetch;
        let id = SubscriptionId { home: by.shard, session };
        let it = self.all.entry(id).or_insert_with(|| Subscription::new(mode.clone()));
        it.fail_request(cx);
        it.state = State::Requested { by, is_reread, bytes_min, is_shared, until };
        if it.mode != mode {
            it.activate_all(partitions);
            it.mode = mode;
        }
        for (slot, partition) in changes {
            match (it.activate(partitions, slot), partition) {
                (Some(entry), Some(partition)) => entry.partition = partition,
                (Some(entry), None) => {
                    entry.watch(&mut self.watchers, (id, slot), None);
                    it.entries.remove(&slot);
                }
                (None, Some(partition)) => {
                    it.entries.insert(slot, Entry { partition, watched: None, is_active: true });
                    it.active.push(slot);
                }
                (None, None) => {}
            }
        }
        if it.entries.len() < it.entries.capacity() / 4 {
            it.entries.shrink_to_fit();
            it.active.retain(|slot| it.entries.contains_key(slot));
            it.active.shrink_to_fit();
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
        let Some(mut it) = self.all.remove(&id) else { return };
        self.blocked.remove(&id);
        it.fail_request(cx);
        it.activate_all(partitions);
        for (slot, mut entry) in it.entries {
            entry.watch(&mut self.watchers, (id, slot), None);
        }
    }

    /// Fails the requests that have waited too long for a log.
    pub(super) fn expire(&mut self, cx: &mut Context<'_>, expired: &Set<Requester>) {
        self.blocked.retain(|id, _| {
            let it = self.all.get_mut(id).expect("a blocked subscription exists");
            let is_expired = it.requester().is_some_and(|by| expired.contains(&by));
            if is_expired {
                it.fail_request(cx);
            }
            !is_expired
        });
    }

    /// Activates the log's partition in every subscription. After an append, call this before
    /// judging the lag of followers: it updates when they were last caught up.
    pub(super) fn wake_log(&mut self, partitions: &mut Partitions, log: Token) {
        let Some(watchers) = self.watchers.get_mut(log) else { return };
        while let Some((id, slot)) = watchers.pop_first() {
            let it = self.all.get_mut(&id).expect("a watcher is subscribed");
            it.activate(partitions, slot).expect("a watcher is subscribed").watched = None;
            let owes_update = matches!(it.state, State::Quiet | State::Delayed { .. });
            if owes_update && !std::mem::replace(&mut it.is_woken, true) {
                self.woken.push(id);
            }
        }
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

    /// Takes the subscriptions whose blocker is gone.
    pub(super) fn unblock(
        &mut self,
        log: Token,
        is_gone: impl Fn(Blocker) -> bool,
    ) -> Vec<SubscriptionId> {
        let ready = self.blocked.remove_if(|_, on| on.0 == log && is_gone(on.1));
        ready.map(|(id, _)| id).collect()
    }

    /// The positions of the active partitions.
    pub(super) fn active(&self, id: SubscriptionId) -> impl Iterator<Item = FetchPartition> {
        self.all.get(&id).into_iter().flat_map(|it| {
            it.active.iter().filter_map(|slot| Some(it.entries.get(slot)?.partition.part))
        })
    }

    /// Returns the follower once for each fetch that arrives. The caller records its progress in
    /// the active partitions; the idle ones are brought up to date when they are activated.
    pub(super) fn take_arrival(&mut self, now: Instant, id: SubscriptionId) -> Option<Follower> {
        let it = self.all.get_mut(&id)?;
        let State::Requested { is_reread: is_reread @ false, .. } = &mut it.state else {
            return None;
        };
        (*is_reread, it.fetched_at) = (true, now);
        it.mode.follower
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
        let Some(it) = self.all.get_mut(&id) else { return };
        it.is_woken = false;
        self.blocked.remove(&id);
        match it.state {
            State::Reported => return,
            State::Delayed { until, .. } if until < cx.now.mono => return,
            _ => {}
        }
        cx.mail.count_step(id.home, it.active.len());
        it.active.sort_by_cached_key(|slot| it.entries.get(slot).map(|it| it.partition.rank));
        it.active.dedup();
        let mut report =
            SessionReport { session: id.session, partitions: Vec::new(), is_quiet: true };
        let (mut budget, mut bytes_available, mut blocked) = (it.mode.bytes_max, 0_u32, None);
        it.active.retain(|slot| {
            let Some(entry) = it.entries.get_mut(slot) else { return false };
            if blocked.is_some() {
                return true;
            }
            let SessionPartition { part, known, .. } = entry.partition;
            let read = reader.read_partition(cx, logs, partitions, &it.mode, &part, budget);
            let Ok(fetched) = read.map_err(|on| blocked = Some(on)) else { return true };
            let log = logs.find(part.key);
            entry.watch(&mut self.watchers, (id, *slot), log);
            let status = entry.status(logs, partitions, &it.mode, &fetched);
            entry.is_active = status != Status::Idle;
            report.is_quiet &= status != Status::Pending;
            budget = budget.saturating_sub(fetched.bytes);
            bytes_available = bytes_available.saturating_add(fetched.bytes_available);
            if fetched.bytes_available > 0 || fetched.must_be_sent(known) {
                report.partitions.push((*slot, fetched));
            }
            entry.is_active
        });
        match blocked {
            Some(on) => self.block(id, on),
            None => it.send(cx, id.home, report, bytes_available),
        }
    }

    /// The number of subscriptions and of watched partitions.
    #[cfg(test)]
    pub(super) fn size(&self) -> (usize, usize) {
        (self.all.len(), self.watchers.iter().map(|(_, watchers)| watchers.len()).sum())
    }
}

impl Subscription {
    fn new(mode: FetchMode) -> Self {
        Self {
            mode,
            entries: Map::default(),
            active: Vec::new(),
            state: State::Reported,
            is_woken: false,
            fetched_at: Instant::ZERO,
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
            self.state = State::Reported;
        }
    }

    /// Also credits a follower with the fetches that skipped the partition while it was idle.
    fn activate(&mut self, partitions: &mut Partitions, slot: SessionSlot) -> Option<&mut Entry> {
        let entry = self.entries.get_mut(&slot)?;
        if !std::mem::replace(&mut entry.is_active, true) {
            self.active.push(slot);
            if let (Some(follower), Some(log)) = (self.mode.follower, entry.watched)
                && let Some(leader) = partitions[log].followers_mut()
            {
                leader.fetched_again(self.fetched_at, entry.progress(follower));
            }
        }
        Some(entry)
    }

    fn activate_all(&mut self, partitions: &mut Partitions) {
        for slot in self.entries.keys().copied().collect::<Vec<_>>() {
            self.activate(partitions, slot);
        }
    }

    fn send(&mut self, cx: &mut Context<'_>, home: ShardId, report: SessionReport, bytes: u32) {
        match self.state {
            State::Requested { by, bytes_min, is_shared, until, .. } => {
                self.state = if report.is_quiet {
                    State::Quiet
                } else if bytes < bytes_min {
                    let bytes_needed = if is_shared { bytes + 1 } else { bytes_min };
                    State::Delayed { bytes_needed, until }
                } else {
                    State::Reported
                };
                cx.reply(by, Reply::Session(Some(report)));
            }
            State::Delayed { bytes_needed, .. } if bytes < bytes_needed => {}
            State::Quiet if report.is_quiet => {}
            _ => {
                self.state = State::Reported;
                cx.reply(Requester { shard: home, id: Token::NONE }, Reply::SessionUpdate(report));
            }
        }
    }
}

impl Entry {
    fn watch(&mut self, all: &mut Watchers, me: (SubscriptionId, SessionSlot), log: Option<Token>) {
        if self.watched == log {
            return;
        }
        if let Some(watchers) = self.watched.and_then(|old| all.get_mut(old)) {
            watchers.remove(&me);
        }
        if let Some(log) = log {
            all.get_or_default(log).insert(me);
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
        // Errors, divergence and redirections count as available bytes.
        let Some(token) = self.watched.filter(|_| fetched.bytes_available == 0) else {
            return Status::Pending;
        };
        let (log, offset) = (&logs[token], self.partition.part.offset);
        let must_be_sent = fetched.must_be_sent(self.partition.known);
        let (Some(follower), Some(leader)) = (mode.follower, partitions[token].followers()) else {
            let has_more = offset < log.readable_end(mode.read_committed);
            return if has_more || must_be_sent { Status::Pending } else { Status::Idle };
        };
        if offset < log.written_end_offset() || !leader.isr().contains(&follower.node) {
            Status::Pending
        } else if must_be_sent
            || log.high_watermark() < offset
            || !leader.is_settled(self.progress(follower))
        {
            Status::Settling
        } else {
            Status::Idle
        }
    }

    fn progress(&self, Follower { node, broker_epoch, .. }: Follower) -> replica::Fetched {
        let FetchPartition { offset, log_start, .. } = self.partition.part;
        replica::Fetched { node, broker_epoch, offset, log_start }
    }
}
