//! The partitions of one fetch session, and what their owners know of them.

use std::sync::Arc;

use acl::Caller;
use base::{Duration, Instant, LeaderEpoch, Map, Offset, ShardId, SortedMap, Token, Uuid};
use intercom::{
    FetchMode, FetchPartition, Fetched, PartitionKey, SentOffsets, SessionPartition, SessionSlot,
};
use protocol::ErrorCode;

/// How a request names a topic: by id from version 13 on, by name before.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum TopicKey {
    /// By name.
    Name(Arc<str>),
    /// By id.
    Id(Uuid),
}

/// One partition as the request names it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct FetchKey {
    pub(crate) topic: TopicKey,
    pub(crate) partition: i32,
}

impl FetchKey {
    /// How many partitions it counts as: one, unless an invalid name takes the memory of more.
    pub(super) fn weight(&self) -> usize {
        match &self.topic {
            TopicKey::Name(name) => name.len().div_ceil(metadata::TOPIC_NAME_LENGTH_MAX).max(1),
            TopicKey::Id(_) => 1,
        }
    }
}

/// The request's fields for one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FetchPosition {
    pub(crate) offset: i64,
    pub(crate) max_bytes: i32,
    pub(crate) leader_epoch: i32,
    pub(crate) last_fetched_epoch: i32,
    /// The log start offset of a follower.
    pub(crate) log_start_offset: i64,
    /// The high watermark of a follower (KIP-1166); `i64::MAX` if the request has none.
    pub(crate) high_watermark: i64,
}

impl FetchPosition {
    pub(crate) fn of(&self, key: PartitionKey) -> FetchPartition {
        FetchPartition {
            key,
            offset: Offset(self.offset),
            bytes_max: u32::try_from(self.max_bytes).unwrap_or(0),
            leader_epoch: LeaderEpoch(self.leader_epoch),
            last_epoch: LeaderEpoch(self.last_fetched_epoch),
            log_start: Offset(self.log_start_offset),
            high_watermark: Offset(self.high_watermark),
        }
    }
}

/// A partition and its owner, or why the client cannot read it.
pub(crate) type Route = Result<(PartitionKey, ShardId), ErrorCode>;

/// What an owner has yet to be sent. `None` removes a partition.
pub(crate) type Changes = Vec<(SessionSlot, Option<SessionPartition>)>;

#[derive(Debug, Default)]
pub(crate) struct Session {
    entries: Map<SessionSlot, Entry>,
    slots: SortedMap<FetchKey, SessionSlot>,
    /// The source of slots and ranks.
    counter: u64,
    /// The sum of its partitions' weights.
    weight: usize,
    /// Partitions that the next request routes. It may also list forgotten ones.
    changed: Vec<SessionSlot>,
    /// The shards that have a subscription, in ascending order.
    owners: Vec<Owner>,
    /// The latest request, which may have ended.
    request: Option<Token>,
    mode: Option<FetchMode>,
    /// With an authorizer: the client and the version of the ACLs for which the routes are valid.
    authority: Option<(Caller, u64)>,
}

#[derive(Debug)]
struct Entry {
    key: FetchKey,
    position: FetchPosition,
    /// The offsets in the last response that included it; `None` after an error.
    sent: Option<SentOffsets>,
    rank: u64,
    owner: Option<ShardId>,
    is_changed: bool,
    /// The name that its topic id had, once that topic is deleted.
    deleted_name: Option<Arc<str>>,
}

#[derive(Debug)]
struct Owner {
    shard: ShardId,
    changes: Changes,
    /// Whether it has nothing to report, and will send an update when it has.
    is_quiet: bool,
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
    pub(super) fn update(
        &mut self,
        key: FetchKey,
        position: FetchPosition,
        sent: Option<SentOffsets>,
    ) {
        let (slot, rank) = (SessionSlot(self.counter + 1), self.counter + 1);
        let known = *self.slots.entry(key.clone()).or_insert(slot);
        if known != slot {
            let entry = self.entries.get_mut(&known).expect("a slot has an entry");
            entry.position = position;
            return entry.mark_changed(known, &mut self.changed);
        }
        self.counter += 1;
        self.weight += key.weight();
        let (owner, deleted_name) = (None, None);
        let entry = Entry { key, position, sent, rank, owner, is_changed: true, deleted_name };
        self.entries.insert(slot, entry);
        self.changed.push(slot);
    }

    pub(super) fn forget(&mut self, key: &FetchKey) {
        let Some(slot) = self.slots.remove(key) else { return };
        self.weight -= key.weight();
        if let Some(shard) = self.entries.remove(&slot).and_then(|entry| entry.owner) {
            owner(&mut self.owners, shard).changes.push((slot, None));
        }
        if self.entries.len() < self.entries.capacity() / 4 {
            self.entries.shrink_to_fit();
            self.changed.retain(|slot| self.entries.contains_key(slot));
            self.changed.shrink_to_fit();
        }
    }

    pub(crate) fn key(&self, slot: SessionSlot) -> Option<&FetchKey> {
        self.entries.get(&slot).map(|entry| &entry.key)
    }

    pub(super) fn name_deleted(&mut self, names: &Map<Uuid, Arc<str>>) {
        for entry in self.entries.values_mut() {
            if let TopicKey::Id(id) = &entry.key.topic
                && let Some(name) = names.get(id)
            {
                entry.deleted_name = Some(Arc::clone(name));
            }
        }
    }

    /// The partition by name, if its topic was deleted while it was in the session.
    pub(crate) fn deleted_key(&self, slot: SessionSlot) -> Option<FetchKey> {
        let entry = self.entries.get(&slot)?;
        let topic = TopicKey::Name(entry.deleted_name.clone()?);
        Some(FetchKey { topic, partition: entry.key.partition })
    }

    /// Partitions are served in ascending order of rank.
    pub(crate) fn rank(&self, slot: SessionSlot) -> Option<u64> {
        self.entries.get(&slot).map(|entry| entry.rank)
    }

    /// Returns the partition's key if the response must include this result, and records it as
    /// sent. A partition with records moves to the end, so that it cannot starve others.
    pub(crate) fn include(&mut self, slot: SessionSlot, fetched: &Fetched) -> Option<&FetchKey> {
        let entry = self.entries.get_mut(&slot).filter(|it| fetched.must_be_sent(it.known()))?;
        entry.sent = fetched.offsets();
        entry.mark_changed(slot, &mut self.changed);
        if fetched.bytes > 0 {
            self.counter += 1;
            entry.rank = self.counter;
        }
        Some(&entry.key)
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
        if self.mode.as_ref() != Some(mode) || self.authority != authority {
            (self.mode, self.authority) = (Some(mode.clone()), authority);
            for (slot, entry) in &mut self.entries {
                entry.mark_changed(*slot, &mut self.changed);
            }
        }
    }

    /// Its subscriptions are closed. The next request routes every partition again.
    pub(super) fn forget_owners(&mut self) {
        (self.owners, self.request, self.mode) = (Vec::new(), None, None);
        self.entries.values_mut().for_each(|entry| entry.owner = None);
    }

    pub(crate) fn request(&self) -> Option<Token> {
        self.request
    }

    /// Queues the changed partitions for their owners, and returns those that have no route. The
    /// next request tries these again.
    pub(crate) fn route(
        &mut self,
        locate: impl Fn(&FetchKey) -> Route,
    ) -> Vec<(SessionSlot, Fetched)> {
        let mut rejected = Vec::new();
        self.changed.retain(|slot| {
            let Some(entry) = self.entries.get_mut(slot) else { return false };
            let route = locate(&entry.key);
            let old = std::mem::replace(&mut entry.owner, route.ok().map(|(_, shard)| shard));
            if let Some(shard) = old.filter(|_| old != entry.owner) {
                owner(&mut self.owners, shard).changes.push((*slot, None));
            }
            match route {
                Ok((key, shard)) => {
                    let part = entry.position.of(key);
                    let partition =
                        SessionPartition { part, rank: entry.rank, known: entry.known() };
                    owner(&mut self.owners, shard).changes.push((*slot, Some(partition)));
                }
                Err(code) => rejected.push((*slot, Fetched::rejected(code))),
            }
            entry.is_changed = route.is_err();
            entry.is_changed
        });
        rejected
    }

    pub(crate) fn owners(&self) -> impl ExactSizeIterator<Item = ShardId> {
        self.owners.iter().map(|owner| owner.shard)
    }

    /// The owners that must see a request that has just arrived: those that are not quiet, have
    /// changes, or have seen none for `interval`.
    pub(crate) fn owners_due(&mut self, now: Instant, interval: Duration) -> Vec<ShardId> {
        let due = self.owners.iter_mut().filter(|it| {
            !it.is_quiet || !it.changes.is_empty() || now.since(it.notified_at) >= interval
        });
        let due = due.map(|owner| {
            owner.notified_at = now;
            owner.shard
        });
        due.collect()
    }

    pub(crate) fn busy_owners(&self) -> Vec<ShardId> {
        self.owners.iter().filter(|owner| !owner.is_quiet).map(|owner| owner.shard).collect()
    }

    /// Takes the changes for a request to an owner, which is not quiet until its reply says so.
    pub(crate) fn take_changes(&mut self, shard: ShardId) -> Changes {
        let owner = owner(&mut self.owners, shard);
        owner.is_quiet = false;
        std::mem::take(&mut owner.changes)
    }

    /// Returns false if the shard has no subscription.
    pub(crate) fn set_quiet(&mut self, shard: ShardId, is_quiet: bool) -> bool {
        let found = self.owners.binary_search_by_key(&shard, |owner| owner.shard);
        found.map(|index| self.owners[index].is_quiet = is_quiet).is_ok()
    }
}

impl Entry {
    /// The offsets that the client has. A follower that reports older ones than it was sent has
    /// discarded a response, for example to truncate.
    fn known(&self) -> Option<SentOffsets> {
        self.sent.filter(|sent| {
            self.position.high_watermark >= sent.high_watermark.0
                && !(0..sent.log_start.0).contains(&self.position.log_start_offset)
        })
    }

    fn mark_changed(&mut self, slot: SessionSlot, changed: &mut Vec<SessionSlot>) {
        if !std::mem::replace(&mut self.is_changed, true) {
            changed.push(slot);
        }
    }
}

fn owner(owners: &mut Vec<Owner>, shard: ShardId) -> &mut Owner {
    let index = owners.binary_search_by_key(&shard, |owner| owner.shard).unwrap_or_else(|index| {
        let new = Owner { shard, changes: Vec::new(), is_quiet: false, notified_at: Instant::ZERO };
        owners.insert(index, new);
        index
    });
    &mut owners[index]
}
