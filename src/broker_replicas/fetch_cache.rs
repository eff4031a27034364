//! The node's cache of fetch sessions: which shard has each, and which gives way to a new one.
//!
//! The sessions themselves stay on their shards. A request within a session takes no lock, unless
//! it adds or removes partitions.

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use base::{CompactSort, Duration, Instant, Locked, Map, ShardId, SortedSet};

/// A session gives way to any other once it has been idle for this long, and to a larger one once
/// it is this old (Kafka's `evictionMs`).
pub const EVICTION_TIME: Duration = Duration::from_secs(120);
/// Partitions that the cache may hold for each of its slots, on average. One takes about 500 bytes.
const PARTITIONS_PER_SLOT: usize = 250;
/// Partitions that it may hold for each shard, however few slots it has.
pub const PARTITIONS_PER_SHARD_MIN: usize = 10_000;
/// Partitions in the sessions of [`Priority::Broker`].
const BROKER_PARTITIONS_MAX: usize = 1 << 20;

/// Who fetches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Priority {
    Consumer,
    /// It names a registered broker without proof, as a Kafka follower does. It takes a slot, and
    /// may evict a consumer until such sessions have half of the slots.
    Follower,
    /// A broker that has proved its identity. It takes nothing from the others.
    Broker,
}

/// Clones share the cache.
#[derive(Clone, Debug)]
pub struct FetchCache(Arc<Locked<Table>>);

/// A session's place in the cache. Dropping it, on any shard, frees the place.
#[derive(Debug)]
pub struct Place {
    cache: FetchCache,
    id: i32,
    last_used: Arc<AtomicU64>,
}

/// Sessions that have lost their place, by shard and id. Their shards have yet to close them.
pub type Evicted = Vec<(ShardId, i32)>;

impl FetchCache {
    /// `slots` is `max.incremental.fetch.session.cache.slots`. With 0, brokers get none either.
    pub fn new(slots: usize, data_shards: u16) -> Self {
        let partitions_max = Self::partitions_max(slots, data_shards);
        Self(Arc::new(Locked::new(Table { slots_max: slots, partitions_max, ..Table::default() })))
    }

    /// The partitions that the sessions of clients may hold together.
    pub fn partitions_max(slots: usize, data_shards: u16) -> usize {
        let partitions_min = PARTITIONS_PER_SHARD_MIN * usize::from(data_shards);
        if slots == 0 { 0 } else { slots.saturating_mul(PARTITIONS_PER_SLOT).max(partitions_min) }
    }

    /// Finds a place for a session of `weight` partitions, under the first unused id of `new_id`.
    /// Nothing is evicted if that would not make enough room.
    pub fn admit(
        &self,
        now: Instant,
        shard: ShardId,
        (priority, weight): (Priority, usize),
        mut new_id: impl FnMut() -> i32,
    ) -> Option<(Place, Evicted)> {
        let (id, last_used, evicted) = self.0.with(|table| {
            let priority = table.granted(priority);
            let victims = table.victims(now, priority, weight)?;
            let id = std::iter::repeat_with(&mut new_id)
                .find(|id| !table.entries.contains_key(id))
                .expect("it is endless");
            let evicted = victims.iter().filter_map(|id| Some((table.remove(*id)?.shard, *id)));
            let evicted = evicted.collect();
            let last_used = Arc::new(AtomicU64::new(now.as_nanos()));
            let entry = Entry {
                shard,
                priority,
                weight,
                created_at: now,
                used_by: now,
                last_used: Arc::clone(&last_used),
            };
            table.insert(id, entry);
            Some((id, last_used, evicted))
        })?;
        Some((Place { cache: self.clone(), id, last_used }, evicted))
    }

    /// The shard that has a session.
    pub fn shard_of(&self, id: i32) -> Option<ShardId> {
        self.0.with(|table| table.entries.get(&id).map(|entry| entry.shard))
    }
}

impl Place {
    /// The session id.
    pub fn id(&self) -> i32 {
        self.id
    }

    /// The session has had a request.
    #[inline]
    pub fn touch(&self, now: Instant) {
        self.last_used.store(now.as_nanos(), Relaxed);
    }

    /// Changes the number of partitions. Returns false if they do not fit or the place is lost.
    #[cold]
    pub fn resize(&self, weight: usize) -> bool {
        self.update(|table, entry| {
            let fits = weight <= table.free_partitions(entry.priority);
            entry.weight = if fits { weight } else { entry.weight };
            fits
        })
    }

    /// Another shard has the session now. Returns false if the place is lost.
    pub fn move_to(&self, shard: ShardId) -> bool {
        self.update(|_, entry| {
            entry.shard = shard;
            true
        })
    }

    /// `change` sees the table without the entry.
    fn update(&self, change: impl FnOnce(&Table, &mut Entry) -> bool) -> bool {
        self.cache.0.with(|table| {
            let Some(mut entry) = self.take_entry(table) else { return false };
            let result = change(table, &mut entry);
            table.insert(self.id, entry);
            result
        })
    }

    /// After an eviction, the id may belong to another session.
    fn take_entry(&self, table: &mut Table) -> Option<Entry> {
        table.entries.get(&self.id).filter(|it| Arc::ptr_eq(&it.last_used, &self.last_used))?;
        table.remove(self.id)
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.cache.0.with(|table| self.take_entry(table));
    }
}

#[derive(Debug)]
struct Entry {
    shard: ShardId,
    priority: Priority,
    weight: usize,
    created_at: Instant,
    /// An earlier value of `last_used`, under which [`Table::by_use`] lists it.
    used_by: Instant,
    last_used: Arc<AtomicU64>,
}

/// The order in which sessions give way to each other, and the id.
type Rank = (Priority, usize, i32);

#[derive(Debug, Default)]
struct Table {
    slots_max: usize,
    partitions_max: usize,
    entries: Map<i32, Entry>,
    partitions: usize,
    broker_partitions: usize,
    followers: usize,
    /// Every session that takes a slot.
    by_use: SortedSet<(Instant, i32)>,
    /// Each of them is also in one of these. They move to `old` when a victim is needed.
    young: SortedSet<(Instant, i32)>,
    old: SortedSet<Rank>,
}

impl Table {
    fn granted(&self, priority: Priority) -> Priority {
        let has_half = self.followers >= self.slots_max.div_ceil(2);
        if priority == Priority::Follower && has_half { Priority::Consumer } else { priority }
    }

    fn free_partitions(&self, priority: Priority) -> usize {
        match priority {
            Priority::Broker => BROKER_PARTITIONS_MAX - self.broker_partitions,
            _ => self.partitions_max - self.partitions,
        }
    }

    fn insert(&mut self, id: i32, entry: Entry) {
        if entry.priority == Priority::Broker {
            self.broker_partitions += entry.weight;
        } else {
            self.partitions += entry.weight;
            self.followers += usize::from(entry.priority == Priority::Follower);
            self.by_use.insert((entry.used_by, id));
            self.young.insert((entry.created_at, id));
        }
        self.entries.insert(id, entry);
    }

    fn remove(&mut self, id: i32) -> Option<Entry> {
        let entry = self.entries.remove(&id)?;
        if entry.priority == Priority::Broker {
            self.broker_partitions -= entry.weight;
        } else {
            self.partitions -= entry.weight;
            self.followers -= usize::from(entry.priority == Priority::Follower);
            self.by_use.remove(&(entry.used_by, id));
            self.young.remove(&(entry.created_at, id));
            self.old.remove(&(entry.priority, entry.weight, id));
        }
        Some(entry)
    }

    /// The sessions that must give way to a new one: idle ones, and then the smallest of those that
    /// it outranks. `None` if there are too few.
    fn victims(
        &mut self,
        now: Instant,
        priority: Priority,
        weight: usize,
    ) -> Option<SortedSet<i32>> {
        let mut search = Search {
            needs_slot: priority != Priority::Broker && self.by_use.len() >= self.slots_max,
            missing: weight.saturating_sub(self.free_partitions(priority)),
            victims: SortedSet::new(),
        };
        if self.slots_max == 0 || (priority == Priority::Broker && !search.is_done()) {
            return None;
        }
        self.take_idle(now, &mut search);
        if !search.is_done() {
            self.take_outranked(now, (priority, weight), &mut search);
        }
        search.is_done().then_some(search.victims)
    }

    fn take_idle(&mut self, now: Instant, search: &mut Search) {
        let mut idle = Vec::new();
        while !search.is_done()
            && let Some(&(used_by, id)) = self.by_use.first()
            && now.since(used_by) >= EVICTION_TIME
        {
            self.by_use.pop_first();
            let entry = self.entries.get_mut(&id).expect("it is listed");
            entry.used_by = Instant::from_nanos(entry.last_used.load(Relaxed));
            if now.since(entry.used_by) >= EVICTION_TIME {
                search.take(id, entry.weight);
                idle.push((entry.used_by, id));
            } else {
                self.by_use.insert((entry.used_by, id));
            }
        }
        self.by_use.extend(idle);
    }

    fn take_outranked(&mut self, now: Instant, own: (Priority, usize), search: &mut Search) {
        let rank = |id: i32| (self.entries[&id].priority, self.entries[&id].weight, id);
        while let Some(&(created_at, id)) = self.young.first()
            && now.since(created_at) >= EVICTION_TIME
        {
            self.young.pop_first();
            self.old.insert(rank(id));
        }
        let old = self.old.iter().copied().take_while(|it| (it.0, it.1) < own);
        if own.0 == Priority::Consumer {
            return search.take_from(old);
        }
        let young = self.young.iter().map(|(_, id)| rank(*id)).filter(|it| it.0 < own.0);
        let mut all: Vec<Rank> = old.chain(young).collect();
        all.compact_sort();
        search.take_from(all.into_iter());
    }
}

/// The room that a new session still lacks.
struct Search {
    needs_slot: bool,
    /// In partitions.
    missing: usize,
    victims: SortedSet<i32>,
}

impl Search {
    fn is_done(&self) -> bool {
        !self.needs_slot && self.missing == 0
    }

    fn take(&mut self, id: i32, weight: usize) {
        if self.victims.insert(id) {
            (self.needs_slot, self.missing) = (false, self.missing.saturating_sub(weight));
        }
    }

    fn take_from(&mut self, mut candidates: impl Iterator<Item = Rank>) {
        while !self.is_done()
            && let Some((_, weight, id)) = candidates.next()
        {
            self.take(id, weight);
        }
    }
}
