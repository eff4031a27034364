//! The partitions of one fetch session, and what their owners know of them.

use std::sync::Arc;

use acl::Caller;
use base::{
    Bookmark, Duration, Hints, Instant, Map, Offset, RecentMap, ShardId, SortedMap, Spares, Token,
    TopicId, Uuid,
};
use broker_codecs::{FetchKey, FetchPosition, ListedResults, ListedState, TopicKey};
use protocol::ErrorCode;
use shard_messages::{
    FetchMode, Fetched, PartitionKey, SentOffsets, SessionPartition, SessionReport, SessionSlot,
};
use telemetry::FollowerConnection;

use super::window::Window;

/// How many partitions a key counts as: one, unless an invalid name takes the memory of more.
pub(super) fn weight_of(key: &FetchKey) -> usize {
    match &key.topic {
        TopicKey::Name(name) => name.len().div_ceil(metadata::TOPIC_NAME_LENGTH_MAX).max(1),
        TopicKey::Id(_) => 1,
    }
}

/// A partition and its owner, or why the client cannot read it.
pub(crate) type Route = Result<(PartitionKey, ShardId), ErrorCode>;

/// What an owner has yet to be sent. `None` removes a partition.
pub(crate) type Changes = Vec<Change>;
type Change = (SessionSlot, Option<SessionPartition>);

#[derive(Debug, Default)]
pub(crate) struct Session {
    /// By [`SessionSlot::id`].
    entries: RecentMap<u64, Entry>,
    slots: SortedMap<FetchKey, u64>,
    /// The names that the topic ids of partitions had, once those topics are deleted.
    deleted_names: Map<u64, Arc<str>>,
    /// The index of each key in `entries`.
    hints: Hints,
    /// How many partitions the requests of an implicit session have listed in all.
    listed: u64,
    /// The source of slots and ranks.
    counter: u64,
    /// The sum of its partitions' weights.
    weight: usize,
    /// Partitions that the next request routes. It may also list forgotten ones.
    changed: Vec<Bookmark<u64>>,
    /// The shards that have a subscription, in ascending order.
    owners: Vec<Owner>,
    /// The latest request, which may have ended.
    request: Option<Token>,
    mode: Option<FetchMode>,
    /// With an authorizer: the client and the version of the ACLs for which the routes are valid.
    authority: Option<(Caller, u64)>,
    /// Increases when the metadata, the reader or the authority change.
    route_generation: u64,
    /// Used only for a follower.
    pub(crate) window: Window,
}

#[derive(Debug)]
struct Entry {
    key: FetchKey,
    position: FetchPosition,
    /// The offsets in the last response that included it; `None` after an error.
    sent: Option<SentOffsets>,
    /// The last stable offset in that response.
    sent_stable_offset: Offset,
    /// Its number among [`Session::listed`] when it was last listed, counted from 1.
    listed_as: u64,
    rank: u64,
    route: Option<(PartitionKey, ShardId)>,
    /// The [`Session::route_generation`] in which it was last routed.
    routed_in: u64,
    is_changed: bool,
    /// Whether the last response had its records, and only its offset has changed since.
    is_continued: bool,
    /// See [`SessionSlot::owner_index`].
    owner_index: u32,
    streamed: Streamed,
}

const _: () = assert!(size_of::<(u64, Entry)>() <= 192, "an entry fits three cache lines");

/// What a stream has sent of a partition since it was added or restarted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Streamed {
    Nothing,
    Below(Offset),
    /// Records from this offset on, whose end only their acknowledgement shows.
    From(Offset),
    /// An error or a diverging epoch. Nothing follows until the follower restarts the partition.
    Failure,
}

#[derive(Debug)]
struct Owner {
    shard: ShardId,
    changes: Changes,
    /// Whether it has nothing to report, and will send an update when it has.
    is_quiet: bool,
    /// Whether it has sent an update with results, and sends no others before its next request.
    has_updated: bool,
    /// The results of its [complete](shard_messages::SessionReport::is_complete) report that the
    /// consumer has yet to pass. Anything else that changes here or on the owner makes it `None`.
    unread: Option<usize>,
    /// The results of such a report that has arrived between two requests.
    kept: Vec<(SessionSlot, Fetched)>,
    /// When it was last told that a request had arrived.
    notified_at: Instant,
}

/// Partitions.
impl Session {
    pub(super) fn with_capacity(partitions: usize) -> Self {
        let mut session = Self::default();
        session.entries.reserve(partitions);
        session
    }

    pub(super) fn weight(&self) -> usize {
        self.weight
    }

    /// Adds a partition, for which a response has had the offsets `sent`, or changes its position.
    #[inline(always)]
    pub(crate) fn update(
        &mut self,
        key: &FetchKey,
        position: FetchPosition,
        sent: Option<SentOffsets>,
    ) {
        let index = self.find_or_add(key, position, sent);
        let (slot, entry) = self.entries.at(index).expect("it was just found");
        entry.set_position(position);
        entry.mark_changed(Bookmark { key: slot, index: index as u32 }, &mut self.changed);
    }

    /// The partition's index in `entries`.
    #[inline(always)]
    fn find_or_add(
        &mut self,
        key: &FetchKey,
        position: FetchPosition,
        sent: Option<SentOffsets>,
    ) -> usize {
        let guess = self.hints.guess(key);
        match self.entries.at(guess) {
            Some((_, entry)) if entry.key == *key => guess,
            _ => self.search_or_add(key, position, sent),
        }
    }

    #[inline(never)]
    fn search_or_add(
        &mut self,
        key: &FetchKey,
        position: FetchPosition,
        sent: Option<SentOffsets>,
    ) -> usize {
        let known = self.slots.get(key).and_then(|slot| self.entries.index_of(slot));
        let index = known.unwrap_or(self.entries.len());
        if known.is_none() {
            self.add(key.clone(), position, sent);
        }
        self.hints.fit(self.entries.len());
        self.hints.set(key, index);
        index
    }

    fn add(&mut self, key: FetchKey, position: FetchPosition, sent: Option<SentOffsets>) {
        self.counter += 1;
        let (slot, rank) = (self.counter, self.counter);
        self.slots.insert(key.clone(), slot);
        self.weight += weight_of(&key);
        let entry = Entry {
            key,
            position,
            sent,
            sent_stable_offset: Offset(-1),
            listed_as: 0,
            rank,
            route: None,
            routed_in: 0,
            is_changed: true,
            is_continued: false,
            owner_index: 0,
            streamed: Streamed::Nothing,
        };
        self.entries.insert(slot, entry);
        self.changed.push(self.entries.bookmark(slot));
    }

    pub(super) fn forget(&mut self, key: &FetchKey) {
        let Some(slot) = self.slots.remove(key) else { return };
        self.weight -= weight_of(key);
        self.deleted_names.remove(&slot);
        if let Some((_, shard)) = self.entries.remove(&slot).and_then(|entry| entry.route) {
            owner(&mut self.owners, shard).changes.push((SessionSlot::new(slot), None));
        }
        if self.entries.len() < self.changed.capacity() / 4 {
            self.changed.retain(|slot| self.entries.contains_key(&slot.key));
            self.deleted_names.shrink_to_fit();
            self.changed.shrink_to_fit();
            self.hints.fit(self.entries.len());
        }
    }

    pub(crate) fn key(&self, slot: SessionSlot) -> Option<&FetchKey> {
        self.entries.marked(&slot.on_home()).map(|entry| &entry.key)
    }

    pub(super) fn name_deleted(&mut self, names: &Map<Uuid, Arc<str>>) {
        for (slot, entry) in self.entries.iter() {
            if let TopicKey::Id(id) = &entry.key.topic
                && let Some(name) = names.get(id)
            {
                self.deleted_names.insert(*slot, Arc::clone(name));
            }
        }
    }

    /// The partition by name, if its topic was deleted while it was in the session.
    pub(crate) fn deleted_key(&self, slot: SessionSlot) -> Option<FetchKey> {
        let topic = TopicKey::Name(Arc::clone(self.deleted_names.get(&slot.id)?));
        Some(FetchKey { topic, partition: self.key(slot)?.partition })
    }

    /// See [`SessionPartition::rank`].
    pub(crate) fn rank(&self, slot: SessionSlot) -> Option<u64> {
        self.entries.marked(&slot.on_home()).map(|entry| entry.rank)
    }

    /// Returns the partition's key if the response must include this result, and records it as
    /// sent. A partition with records moves to the end, so that it cannot starve others.
    /// In a stream, the next read continues after this result.
    #[inline(always)]
    pub(crate) fn include(
        &mut self,
        slot: SessionSlot,
        fetched: &Fetched,
        is_streamed: bool,
    ) -> Option<&FetchKey> {
        self.record_sent(slot, fetched, is_streamed).map(|entry| &entry.key)
    }

    #[inline(always)]
    fn record_sent(
        &mut self,
        slot: SessionSlot,
        fetched: &Fetched,
        is_streamed: bool,
    ) -> Option<&Entry> {
        let mut mark = slot.on_home();
        let entry = self.entries.marked_mut(&mut mark)?;
        entry.owner_index = slot.owner_index;
        if is_streamed {
            entry.advance(fetched);
        }
        if fetched.bytes == 0 && !fetched.must_be_sent(entry.known()) {
            return None;
        }
        (entry.sent, entry.sent_stable_offset) = (fetched.offsets(), fetched.last_stable_offset);
        entry.mark_changed(mark, &mut self.changed);
        entry.is_continued = fetched.bytes > 0;
        if fetched.bytes > 0 {
            self.counter += 1;
            entry.rank = self.counter;
        }
        Some(entry)
    }

    /// The follower discards what is in flight, so the stream continues at its fetch offset.
    pub(crate) fn restart(&mut self, key: &FetchKey) {
        if let Some(entry) = self.slots.get(key).and_then(|slot| self.entries.get_mut(slot)) {
            (entry.streamed, entry.sent) = (Streamed::Nothing, None);
        }
    }

    pub(super) fn report_follower(&self) -> Option<FollowerConnection> {
        Some(self.window.report(self.mode.as_ref()?.follower?.node))
    }
}

/// An implicit session, whose requests list all its partitions.
impl Session {
    /// Makes these the session's partitions, and gives each the state that it has if it is idle.
    /// Returns false if one is listed twice.
    pub(super) fn list(
        &mut self,
        partitions: &[(FetchKey, FetchPosition)],
        states: &mut Vec<ListedState>,
    ) -> bool {
        let earlier = self.listed;
        self.listed += partitions.len() as u64;
        states.resize(partitions.len(), ListedState::Idle([Offset(-1); 3]));
        for ((key, position), (state, number)) in
            partitions.iter().zip(states.iter_mut().zip(earlier + 1..))
        {
            // These describe a follower, and some consumers send 0.
            let position =
                FetchPosition { log_start_offset: -1, high_watermark: i64::MAX, ..*position };
            let index = self.find_or_add(key, position, None);
            let (slot, entry) = self.entries.at(index).expect("it was just found");
            if std::mem::replace(&mut entry.listed_as, number) > earlier {
                return false;
            }
            if entry.position != position {
                entry.set_position(position);
                entry.mark_changed(Bookmark { key: slot, index: index as u32 }, &mut self.changed);
            }
            // Without earlier offsets the owner reports the partition, which replaces its state.
            if let Some(SentOffsets { high_watermark, log_start }) = entry.sent {
                *state = ListedState::Idle([high_watermark, entry.sent_stable_offset, log_start]);
            }
        }
        if self.entries.len() > partitions.len() {
            let omitted = self.entries.values().filter(|entry| entry.listed_as <= earlier);
            Vec::from_iter(omitted.map(|entry| entry.key.clone()))
                .iter()
                .for_each(|it| self.forget(it));
        }
        true
    }

    /// As [`Self::include`], but replaces the state that [`Self::list`] has given the partition.
    #[inline(always)]
    pub(crate) fn include_listed(
        &mut self,
        slot: SessionSlot,
        fetched: Fetched,
        results: &mut ListedResults,
    ) {
        let (listed, ListedResults { states, changed, .. }) = (self.listed, results);
        if let Some(entry) = self.record_sent(slot, &fetched, false) {
            let index = states.len() - 1 - (listed - entry.listed_as) as usize;
            states[index] = ListedState::Changed(changed.len());
            changed.push(fetched);
        }
    }

    /// The latest request is served without the session, so it must get no update.
    pub(crate) fn end_request(&mut self) {
        self.request = None;
    }
}

/// Owners.
impl Session {
    /// Starts a request, which supersedes the previous one.
    pub(crate) fn begin(
        &mut self,
        request: Token,
        mode: &FetchMode,
        authority: Option<(Caller, u64)>,
    ) {
        self.request = Some(request);
        if let Some(known) = self.mode.as_mut().filter(|it| it.has_same_reader(mode))
            && self.authority == authority
        {
            // A busy follower changes its limit in most requests.
            if std::mem::replace(&mut known.bytes_max, mode.bytes_max) != mode.bytes_max {
                self.owners.iter_mut().for_each(|owner| owner.is_quiet = false);
            }
        } else {
            (self.mode, self.authority) = (Some(mode.clone()), authority);
            self.expire_routes();
            self.owners.iter_mut().for_each(|owner| owner.unread = None);
            for (index, (&key, entry)) in (0..).zip(self.entries.iter_mut()) {
                entry.mark_changed(Bookmark { key, index }, &mut self.changed);
            }
        }
    }

    /// Its subscriptions are closed. The next request routes every partition again.
    pub(super) fn forget_owners(&mut self) {
        (self.owners, self.request, self.mode) = (Vec::new(), None, None);
        self.entries.values_mut().for_each(|entry| entry.route = None);
    }

    /// Each partition is located again when it next changes.
    pub(crate) fn expire_routes(&mut self) {
        self.route_generation += 1;
    }

    /// Lets [`Self::route`] locate a partition again. Returns false if it is with `owner` already.
    pub(crate) fn follow_move(&mut self, slot: SessionSlot, owner: ShardId) -> bool {
        let is_elsewhere = |entry: &&mut Entry| entry.route.is_some_and(|(_, old)| old != owner);
        let Some(entry) = self.entries.get_mut(&slot.id).filter(is_elsewhere) else { return false };
        entry.mark_changed(slot.on_home(), &mut self.changed);
        self.expire_routes();
        true
    }

    pub(crate) fn request(&self) -> Option<Token> {
        self.request
    }

    /// Gives the only owner a spare list with room for all changes. Those of several are short.
    #[inline]
    pub(crate) fn reserve_changes(&mut self, spares: &mut Spares<Change>) {
        if let [Owner { changes, .. }] = &mut self.owners[..]
            && changes.is_empty()
            && changes.capacity() < self.changed.len()
        {
            let smaller = std::mem::replace(changes, spares.take_for(self.changed.len()));
            spares.recycle(smaller);
        }
    }

    /// Queues the changed partitions for their owners, and returns those that have no route. The
    /// next request tries these again.
    pub(crate) fn route(
        &mut self,
        locate: impl Fn(&FetchKey) -> Route,
    ) -> Vec<(SessionSlot, Fetched)> {
        let mut rejected = Vec::new();
        let share = self.changed.len().checked_div(self.owners.len()).unwrap_or(0);
        for mark in &mut self.changed {
            let Some(entry) = self.entries.marked_mut(mark) else { continue };
            let slot = SessionSlot {
                id: mark.key,
                home_index: mark.index,
                owner_index: entry.owner_index,
            };
            if entry.streamed == Streamed::Failure {
                if let Some((_, old)) = entry.route.take() {
                    owner(&mut self.owners, old).changes.push((slot, None));
                }
                entry.is_changed = false;
                continue;
            }
            let mut is_read = std::mem::take(&mut entry.is_continued);
            if entry.route.is_none() || entry.routed_in != self.route_generation {
                let route = locate(&entry.key);
                is_read &= route.ok() == entry.route;
                rejected.extend(route.err().map(|code| (slot, Fetched::rejected(code))));
                entry.routed_in = self.route_generation;
                if let Some((_, old)) = std::mem::replace(&mut entry.route, route.ok())
                    && entry.route.is_none_or(|(_, new)| new != old)
                {
                    owner(&mut self.owners, old).changes.push((slot, None));
                }
            }
            if let Some((key, shard)) = entry.route {
                let Owner { changes, unread, .. } = owner(&mut self.owners, shard);
                if let Some(count) = *unread {
                    *unread = count.checked_sub(1).filter(|_| is_read && entry.is_at_end());
                }
                if changes.len() == changes.capacity() {
                    changes.reserve(share);
                }
                changes.push((slot, Some(entry.for_owner(key))));
                entry.is_changed = false;
            }
        }
        self.changed.clear();
        self.changed.extend(rejected.iter().map(|(slot, _)| slot.on_home()));
        rejected
    }

    /// The topic of each partition that exists and may be read.
    pub(crate) fn topics(&self) -> impl Iterator<Item = TopicId> {
        self.entries.values().filter_map(|it| Some(it.route?.0.topic))
    }

    pub(crate) fn owners(&self) -> impl ExactSizeIterator<Item = ShardId> {
        self.owners.iter().map(|owner| owner.shard)
    }

    /// The owners that must see a request that has just arrived: those that are not quiet, have
    /// changes, or have seen none for `interval`.
    pub(crate) fn owners_due(
        &mut self,
        now: Instant,
        interval: Duration,
    ) -> impl Iterator<Item = ShardId> {
        let due = self.owners.iter_mut().filter(move |it| {
            !it.is_quiet || !it.changes.is_empty() || now.since(it.notified_at) >= interval
        });
        due.map(move |owner| {
            owner.notified_at = now;
            owner.shard
        })
    }

    /// The owners that a stream reads again between two requests.
    pub(crate) fn owners_to_reread(&self) -> impl Iterator<Item = ShardId> {
        let due = self.owners.iter().filter(|it| !it.is_quiet || !it.changes.is_empty());
        due.map(|owner| owner.shard)
    }

    pub(crate) fn busy_owners(&self) -> impl Iterator<Item = ShardId> {
        self.owners.iter().filter(|owner| !owner.is_quiet).map(|owner| owner.shard)
    }

    /// Takes the changes for a request to an owner, which is not quiet until its reply says so.
    /// The empty `spare` collects the next ones.
    pub(crate) fn take_changes(&mut self, shard: ShardId, spare: Changes) -> Changes {
        let owner = owner(&mut self.owners, shard);
        (owner.is_quiet, owner.has_updated, owner.unread) = (false, false, None);
        owner.kept.clear();
        std::mem::replace(&mut owner.changes, spare)
    }

    /// The pending request uses this report, which is an update if the owner owed no reply.
    pub(crate) fn on_report(&mut self, shard: ShardId, report: &SessionReport, is_update: bool) {
        let owner = owner(&mut self.owners, shard);
        (owner.is_quiet, owner.has_updated) = (report.is_quiet && !is_update, is_update);
        owner.unread = report.is_complete.then_some(report.partitions.len());
    }

    /// Keeps the results of a complete report for the next request, unless a change precedes it.
    pub(crate) fn keep(&mut self, shard: ShardId, results: Vec<(SessionSlot, Fetched)>) {
        if let Ok(index) = self.owners.binary_search_by_key(&shard, |owner| owner.shard) {
            let owner = &mut self.owners[index];
            (owner.unread, owner.kept) = (Some(results.len()), results);
        }
    }

    /// Takes the kept results, and returns those that still match the consumer's positions.
    pub(crate) fn take_kept(
        &mut self,
    ) -> impl Iterator<Item = (ShardId, Vec<(SessionSlot, Fetched)>)> {
        self.owners.iter_mut().filter(|it| !it.kept.is_empty()).filter_map(|owner| {
            let results = std::mem::take(&mut owner.kept);
            owner.unread.take_if(|_| !owner.changes.is_empty());
            owner.unread.map(|_| (owner.shard, results))
        })
    }

    /// Takes the changes for the owners whose records the consumer has all read, and treats these
    /// as quiet. They would only reply that they have nothing.
    pub(crate) fn take_exhausted(&mut self) -> impl Iterator<Item = (ShardId, &mut Changes)> {
        self.owners.iter_mut().filter(|it| it.unread == Some(0)).map(|owner| {
            (owner.is_quiet, owner.unread) = (true, None);
            (owner.shard, &mut owner.changes)
        })
    }

    /// Takes the changes for the only owner, if it need not reply to them, and treats it as quiet.
    /// That holds once after each update, because no results of earlier positions can be in flight.
    pub(crate) fn take_notification(
        &mut self,
        now: Instant,
        spares: &mut Spares<Change>,
    ) -> Option<(ShardId, Changes)> {
        let [owner @ Owner { has_updated: true, .. }] = &mut self.owners[..] else { return None };
        (owner.is_quiet, owner.has_updated, owner.notified_at) = (true, false, now);
        Some((owner.shard, std::mem::replace(&mut owner.changes, spares.take())))
    }

    /// An owner has sent an update. Returns the request that it concerns, and whether the owner was
    /// quiet. The end of a complete report concerns no request, because the results remain valid.
    pub(super) fn on_update(&mut self, shard: ShardId) -> Option<(Option<Token>, bool)> {
        let index = self.owners.binary_search_by_key(&shard, |owner| owner.shard).ok()?;
        let owner = &mut self.owners[index];
        owner.kept.clear();
        let request = if owner.unread.take().is_some() { None } else { self.request };
        Some((request, std::mem::take(&mut owner.is_quiet)))
    }
}

impl Entry {
    #[inline(always)]
    fn set_position(&mut self, new: FetchPosition) {
        let old = std::mem::replace(&mut self.position, new);
        self.is_continued = self.is_continued && old == FetchPosition { offset: old.offset, ..new };
    }

    fn is_at_end(&self) -> bool {
        self.known().is_some_and(|it| it.high_watermark.0 == self.position.offset)
    }

    #[inline]
    fn for_owner(&self, key: PartitionKey) -> SessionPartition {
        let (mut part, known) = (self.position.of(key), self.known());
        if self.streamed != Streamed::Nothing {
            part.next_send_offset = self.next_send_offset();
            part.high_watermark = known.map_or(part.high_watermark, |it| it.high_watermark);
        }
        SessionPartition { part, rank: self.rank, known }
    }

    #[inline(always)]
    fn advance(&mut self, fetched: &Fetched) {
        self.streamed = match self.streamed {
            _ if fetched.error.is_error() || fetched.diverging().is_some() => Streamed::Failure,
            Streamed::Nothing if fetched.bytes == 0 => Streamed::Below(Offset(-1)),
            unchanged if fetched.bytes == 0 => unchanged,
            _ if fetched.next_offset < Offset(0) => Streamed::From(self.next_send_offset()),
            _ => Streamed::Below(fetched.next_offset),
        };
    }

    fn next_send_offset(&self) -> Offset {
        let acknowledged = Offset(self.position.offset);
        match self.streamed {
            Streamed::Below(end) => end.max(acknowledged),
            Streamed::From(start) if acknowledged <= start => Offset(i64::MAX),
            _ => acknowledged,
        }
    }

    /// The offsets that the client has. A follower that reports older ones than it was sent has
    /// discarded a response, for example to truncate. In a stream, that response is in flight.
    fn known(&self) -> Option<SentOffsets> {
        if self.streamed != Streamed::Nothing {
            return self.sent;
        }
        self.sent.filter(|sent| {
            self.position.high_watermark >= sent.high_watermark.0
                && !(0..sent.log_start.0).contains(&self.position.log_start_offset)
        })
    }

    fn mark_changed(&mut self, slot: Bookmark<u64>, changed: &mut Vec<Bookmark<u64>>) {
        if !std::mem::replace(&mut self.is_changed, true) {
            changed.push(slot);
        }
    }
}

#[inline(always)]
fn owner(owners: &mut Vec<Owner>, shard: ShardId) -> &mut Owner {
    // A wide session has every shard, so each is at its own index.
    let guess = usize::from(shard.0).min(owners.len().saturating_sub(1));
    let is_right = owners.get(guess).is_some_and(|owner| owner.shard == shard);
    let index = if is_right { guess } else { find_or_add_owner(owners, shard) };
    &mut owners[index]
}

fn find_or_add_owner(owners: &mut Vec<Owner>, shard: ShardId) -> usize {
    owners.binary_search_by_key(&shard, |owner| owner.shard).unwrap_or_else(|index| {
        let new = Owner {
            shard,
            changes: Vec::new(),
            is_quiet: false,
            has_updated: false,
            unread: None,
            kept: Vec::new(),
            notified_at: Instant::ZERO,
        };
        owners.insert(index, new);
        index
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_only_owner_gets_one_notification_after_its_update() {
        let (mut session, shard) = (Session::default(), ShardId(1));
        let notify = |it: &mut Session| {
            it.take_notification(Instant::ZERO, &mut Spares::default()).is_some()
        };
        session.on_report(shard, &SessionReport::default(), true);
        assert_eq!([notify(&mut session), notify(&mut session)], [true, false]);
        assert_eq!(session.busy_owners().count(), 0);

        for requested in [shard, ShardId(2)] {
            session.on_report(shard, &SessionReport::default(), true);
            session.take_changes(requested, Vec::new());
            assert!(!notify(&mut session), "after a request to shard {requested}");
        }
    }
}
