//! A shard's view of the node's catalog: the segment indexes of its own replicas.
//!
//! The catalog sends an update only if something has changed. To be sure that an index is complete,
//! the shard sends a *ticket*, which returns after a round that began later.

use std::sync::Arc;

use base::{Duration, Instant, Map, Offset};

use crate::index::SegmentIndex;
use crate::segment::{Key, PartitionId};

/// The changes of a shard's subscriptions, which it sends to the catalog.
#[derive(Debug)]
pub struct Subscriptions {
    /// The catalog finds the leaders of the metadata topic in an image that is at least this new.
    pub(crate) image_offset: Offset,
    pub(crate) changes: Vec<Subscription>,
}

#[derive(Debug)]
pub(crate) enum Subscription {
    /// Begins or renews a subscription, with a ticket.
    Sync(PartitionId, u64),
    End(Key),
}

/// What the catalog knows about one partition.
#[derive(Clone, Debug)]
pub struct Update {
    pub(crate) key: Key,
    /// `None` until the partition's records have been read.
    pub(crate) index: Option<Arc<SegmentIndex>>,
    /// The last ticket whose round has succeeded.
    pub(crate) ticket: u64,
    /// Why the last round failed.
    pub(crate) error: Option<Arc<str>>,
    /// The duration of the last round.
    pub(crate) duration: Duration,
}

#[derive(Debug, Default)]
pub(crate) struct Mirror {
    entries: Map<Key, Entry>,
    tickets: u64,
    unsent: Vec<Subscription>,
}

#[derive(Debug)]
pub(crate) struct Entry {
    pub(crate) partition: PartitionId,
    pub(crate) last: Update,
    /// The latest ticket, and when it was issued.
    awaited: (u64, Instant),
    /// The index has every record that was acknowledged before this time.
    pub(crate) synced_at: Instant,
}

impl Update {
    pub(crate) fn unloaded(key: Key) -> Self {
        Self { key, index: None, ticket: 0, error: None, duration: Duration::ZERO }
    }

    /// Whether the updates differ in anything but the duration.
    pub(crate) fn differs(&self, other: &Self) -> bool {
        let address = |it: &Self| it.index.as_ref().map(Arc::as_ptr);
        (address(self), self.ticket, &self.error) != (address(other), other.ticket, &other.error)
    }
}

impl Mirror {
    /// Subscribes to a partition. `index` is used until the catalog sends its own.
    pub(crate) fn add(
        &mut self,
        now: Instant,
        partition: PartitionId,
        index: Option<Arc<SegmentIndex>>,
    ) {
        let (key, synced_at) = (partition.key(), Instant::ZERO);
        let last = Update { index, ..Update::unloaded(key) };
        self.entries.insert(key, Entry { partition, last, awaited: (0, now), synced_at });
        self.sync(now, key);
    }

    pub(crate) fn remove(&mut self, key: Key) -> Option<Entry> {
        self.entries.remove(&key).inspect(|_| self.unsent.push(Subscription::End(key)))
    }

    pub(crate) fn get(&self, key: Key) -> Option<&Entry> {
        self.entries.get(&key)
    }

    pub(crate) fn index(&self, key: Key) -> Option<&SegmentIndex> {
        self.get(key)?.last.index.as_deref()
    }

    /// Withholds [`Self::synced_index`] until it has every record that is acknowledged by now.
    pub(crate) fn sync(&mut self, now: Instant, key: Key) {
        if let Some(entry) = self.entries.get_mut(&key) {
            self.tickets += 1;
            entry.awaited = (self.tickets, now);
            self.unsent.push(Subscription::Sync(entry.partition.clone(), self.tickets));
        }
    }

    pub(crate) fn synced_index(&self, key: Key) -> Option<&SegmentIndex> {
        let Entry { last, awaited, .. } = self.get(key)?;
        last.index.as_deref().filter(|_| last.error.is_none() && last.ticket == awaited.0)
    }

    pub(crate) fn on_update(&mut self, update: Update) {
        let Some(entry) = self.entries.get_mut(&update.key) else { return };
        if update.ticket == entry.awaited.0 {
            entry.synced_at = entry.awaited.1;
        }
        entry.last = update;
    }

    pub(crate) fn has_unsent(&self) -> bool {
        !self.unsent.is_empty()
    }

    pub(crate) fn take_unsent(&mut self, image_offset: Offset) -> Subscriptions {
        Subscriptions { image_offset, changes: std::mem::take(&mut self.unsent) }
    }
}
