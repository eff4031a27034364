//! The offsets of all groups, including those pending in open transactions.
//!
//! A method that changes state takes the position of its write, or `None` during a load.

use std::cmp::Ordering;
use std::ops::Bound;

use base::{CompactSort, ProducerId, SortedMap, SortedSet, Uuid};
use coordinator::{Position, Uncommitted};
use protocol::Str;

use crate::partitions::compare_names;

/// A topic name and a partition index.
pub(crate) type TopicPartition = (Str, i32);
/// The offsets of one group.
pub(crate) type GroupOffsets = SortedMap<TopicPartition, OffsetAndMetadata>;

/// A group id and a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct OffsetKey(pub(crate) Str, pub(crate) TopicPartition);

impl Ord for OffsetKey {
    fn cmp(&self, other: &Self) -> Ordering {
        let (Self(group, partition), Self(other_group, other_partition)) = (self, other);
        compare_names(group, other_group)
            .then_with(|| compare_names(&partition.0, &other_partition.0))
            .then(partition.1.cmp(&other_partition.1))
    }
}

impl PartialOrd for OffsetKey {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// The value of an offset commit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct OffsetAndMetadata {
    pub(crate) offset: i64,
    /// −1 if unknown.
    pub(crate) leader_epoch: i32,
    pub(crate) metadata: Str,
    pub(crate) commit_timestamp_ms: i64,
    /// An explicit expiry time. Only old clients set it.
    pub(crate) expire_timestamp_ms: Option<i64>,
    /// Zero if unknown.
    pub(crate) topic_id: Uuid,
}

impl OffsetAndMetadata {
    /// Whether it was committed for another topic of the same name.
    pub(crate) fn is_of_other_topic(&self, id: Uuid) -> bool {
        !self.topic_id.is_zero() && !id.is_zero() && self.topic_id != id
    }
}

/// An offset in an open transaction.
#[derive(Clone, Debug)]
struct Pending {
    producer: ProducerId,
    value: OffsetAndMetadata,
    /// Whether a later record for the key has taken effect. The later record wins whichever
    /// transaction ends first, because it is the one that compaction keeps.
    is_superseded: bool,
}

/// The latest offsets, with undo logs for the changes above the high watermark.
#[derive(Debug, Default)]
pub(crate) struct Offsets {
    by_group: SortedMap<Str, GroupOffsets>,
    count: u64,
    undo: Uncommitted<OffsetKey, OffsetAndMetadata>,
    /// In log order, with one entry per producer.
    pending: SortedMap<OffsetKey, Vec<Pending>>,
    pending_by_producer: SortedSet<(ProducerId, OffsetKey)>,
    pending_undo: Uncommitted<OffsetKey, Vec<Pending>>,
}

impl Offsets {
    pub(crate) fn is_empty(&self) -> bool {
        self.by_group.is_empty() && self.pending.is_empty()
    }

    /// The number of offsets, without the pending ones.
    pub(crate) fn count(&self) -> u64 {
        self.count
    }

    /// The latest offsets of a group.
    pub(crate) fn of(&self, group: &str) -> Option<&GroupOffsets> {
        self.by_group.get(group)
    }

    /// A group id that pins no request. It shares the string of the group's offsets, if it has any.
    pub(crate) fn group_id(&self, group: &str) -> Str {
        self.by_group.get_key_value(group).map_or_else(|| group.into(), |(id, _)| id.clone())
    }

    /// A topic's name, which shares its memory with the group's stored offsets if possible.
    pub(crate) fn topic_name(&self, group: &str, topic: &str) -> Str {
        let stored = self.of(group).and_then(|it| it.find_key(|key| compare_names(&key.0, topic)));
        stored.map_or_else(|| topic.into(), |(name, _)| name.clone())
    }

    /// The offsets of a group at the high watermark.
    pub(crate) fn visible(&self, group: &Str) -> VisibleOffsets<'_> {
        let changed = self.undo.changed_from(first_key(group));
        let changed = changed.take_while(|(key, _)| key.0 == *group);
        let changed = changed.map(|(key, value)| (&key.1, value)).collect::<SortedMap<_, _>>();
        VisibleOffsets { latest: self.of(group), changed }
    }

    /// Whether the key has an offset, pending or not.
    pub(crate) fn contains(&self, key: &OffsetKey) -> bool {
        self.of(&key.0).is_some_and(|it| it.contains_key(&key.1)) || self.pending.contains_key(key)
    }

    /// Whether the key has an offset in a transaction whose marker is not committed yet.
    pub(crate) fn is_unstable(&self, group: &Str, partition: &TopicPartition) -> bool {
        let key = OffsetKey(group.clone(), partition.clone());
        self.pending.contains_key(&key) || self.pending_undo.is_changed(&key)
    }

    /// The partitions for which the group has a pending offset.
    pub(crate) fn pending_of(&self, group: &Str) -> impl Iterator<Item = &TopicPartition> {
        let keys = self.pending.range(first_key(group)..).map(|(key, _)| key);
        keys.take_while(move |key| key.0 == *group).map(|key| &key.1)
    }

    /// A partition for which the group has an offset, pending or not.
    pub(crate) fn any_of(&self, group: &Str) -> Option<&TopicPartition> {
        self.of(group).and_then(|it| it.keys().next()).or_else(|| self.pending_of(group).next())
    }

    /// The latest offsets of a group in order, from behind a partition on.
    pub(crate) fn of_after<'a>(
        &'a self,
        group: &str,
        after: Option<&TopicPartition>,
    ) -> impl Iterator<Item = (&'a TopicPartition, &'a OffsetAndMetadata)> + use<'a> {
        self.of(group).map(|it| it.range(behind(after))).into_iter().flatten()
    }

    /// The next group that has an offset which is not pending.
    pub(crate) fn group_after(&self, group: Option<&Str>) -> Option<&Str> {
        self.by_group.range::<Str, _>(behind(group)).next().map(|(id, _)| id)
    }

    /// The next key that has a pending offset.
    pub(crate) fn pending_after(&self, key: Option<&OffsetKey>) -> Option<&OffsetKey> {
        self.pending.range(behind(key)).next().map(|(key, _)| key)
    }

    /// The offsets of a key, pending or not.
    pub(crate) fn values(&self, key: &OffsetKey) -> impl Iterator<Item = &OffsetAndMetadata> {
        let pending = self.pending.get(key).into_iter().flatten().map(|it| &it.value);
        self.of(&key.0).and_then(|it| it.get(&key.1)).into_iter().chain(pending)
    }

    /// Stores an offset. It stays pending if it belongs to a transaction.
    pub(crate) fn put(
        &mut self,
        at: Option<Position>,
        key: OffsetKey,
        value: OffsetAndMetadata,
        transaction: Option<ProducerId>,
    ) {
        if let Some(producer) = transaction {
            let pending = self.pending.entry(key.clone()).or_insert_with(|| Vec::with_capacity(1));
            let previous = (!pending.is_empty()).then(|| pending.clone());
            pending.retain(|it| it.producer != producer);
            pending.push(Pending { producer, value, is_superseded: false });
            self.pending_by_producer.insert((producer, key.clone()));
            if let Some(at) = at {
                self.pending_undo.record(at, key, previous);
            }
            return;
        }
        if let Some(mut pending) = self.pending.get(&key).cloned() {
            supersede(&mut pending);
            self.set_pending(at, &key, pending);
        }
        self.set(at, key, Some(value));
    }

    /// Applies a tombstone, which also removes the key from open transactions.
    pub(crate) fn remove(&mut self, at: Option<Position>, key: OffsetKey) {
        if self.pending.contains_key(&key) {
            self.set_pending(at, &key, Vec::new());
        }
        self.set(at, key, None);
    }

    /// The keys with an offset in the producer's open transaction.
    pub(crate) fn pending_for(&self, producer: ProducerId) -> impl Iterator<Item = &OffsetKey> {
        let entries = self.pending_by_producer.range((producer, first_key(&Str::new()))..);
        entries.take_while(move |(id, _)| *id == producer).map(|(_, key)| key)
    }

    /// Applies a marker, and returns the transaction's keys.
    pub(crate) fn end_transaction(
        &mut self,
        at: Option<Position>,
        producer: ProducerId,
        is_commit: bool,
    ) -> Vec<OffsetKey> {
        let keys = Vec::from_iter(self.pending_for(producer).cloned());
        // Sorted maps remove fastest from the back, and insert fastest at the back.
        let removed = keys.iter().rev().map(|key| {
            self.pending_by_producer.remove(&(producer, key.clone()));
            self.pending.remove(key).expect("the index lists only pending offsets")
        });
        for (key, previous) in keys.iter().zip(Vec::from_iter(removed).into_iter().rev()) {
            let mut pending = previous.clone();
            let index = pending.iter().position(|it| it.producer == producer);
            let index = index.expect("the index lists only pending offsets");
            let ended = pending.remove(index);
            debug_assert!(
                pending.iter().all(|it| it.producer != producer),
                "a producer has one pending offset per partition"
            );
            if is_commit && !ended.is_superseded {
                supersede(&mut pending[..index]);
                self.set(at, key.clone(), Some(ended.value));
            }
            if !pending.is_empty() {
                self.pending.insert(key.clone(), pending);
            }
            if let Some(at) = at {
                self.pending_undo.record(at, key.clone(), Some(previous));
            }
        }
        keys
    }

    pub(crate) fn commit(&mut self, position: Position) {
        self.undo.commit(position);
        self.pending_undo.commit(position);
    }

    pub(crate) fn rollback(&mut self, position: Position) {
        while let Some((key, previous)) = self.undo.undo_after(position) {
            self.set(None, key, previous);
        }
        while let Some((key, previous)) = self.pending_undo.undo_after(position) {
            self.set_pending(None, &key, previous.unwrap_or_default());
        }
    }

    fn set(&mut self, at: Option<Position>, key: OffsetKey, value: Option<OffsetAndMetadata>) {
        let OffsetKey(group, partition) = &key;
        let offsets = match self.by_group.get_mut(group) {
            Some(offsets) => offsets,
            None => self.by_group.entry(group.clone()).or_default(),
        };
        self.count += u64::from(value.is_some());
        let previous = match value {
            Some(value) => offsets.insert(partition.clone(), value),
            None => offsets.remove(partition),
        };
        self.count -= u64::from(previous.is_some());
        if offsets.is_empty() {
            self.by_group.remove(group);
        }
        if let Some(at) = at {
            self.undo.record(at, key, previous);
        }
    }

    fn set_pending(&mut self, at: Option<Position>, key: &OffsetKey, pending: Vec<Pending>) {
        let previous = self.pending.remove(key);
        for old in previous.iter().flatten() {
            let was_indexed = self.pending_by_producer.remove(&(old.producer, key.clone()));
            debug_assert!(was_indexed, "a marker finds every pending offset of its producer");
        }
        self.pending_by_producer.extend(pending.iter().map(|new| (new.producer, key.clone())));
        if !pending.is_empty() {
            self.pending.insert(key.clone(), pending);
        }
        if let Some(at) = at {
            self.pending_undo.record(at, key.clone(), previous);
        }
    }
}

/// The offsets of one group at the high watermark.
pub(crate) struct VisibleOffsets<'a> {
    latest: Option<&'a GroupOffsets>,
    changed: SortedMap<&'a TopicPartition, Option<&'a OffsetAndMetadata>>,
}

impl<'a> VisibleOffsets<'a> {
    pub(crate) fn get(&self, partition: &TopicPartition) -> Option<&'a OffsetAndMetadata> {
        self.changed.get(partition).copied().unwrap_or_else(|| self.latest?.get(partition))
    }

    /// All of them, in order.
    pub(crate) fn all(&self) -> Vec<(&'a TopicPartition, &'a OffsetAndMetadata)> {
        let latest = self.latest.into_iter().flatten();
        let mut all = Vec::from_iter(latest.filter(|(it, _)| !self.changed.contains_key(it)));
        if !self.changed.is_empty() {
            all.extend(self.changed.iter().filter_map(|(it, value)| Some((*it, (*value)?))));
            all.compact_sort_by_key(|(partition, _)| *partition);
        }
        all
    }
}

/// The keys after `key`, or all of them.
pub(crate) fn behind<K>(key: Option<&K>) -> (Bound<&K>, Bound<&K>) {
    (key.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded)
}

fn supersede(pending: &mut [Pending]) {
    pending.iter_mut().for_each(|it| it.is_superseded = true);
}

fn first_key(group: &Str) -> OffsetKey {
    OffsetKey(group.clone(), (Str::new(), i32::MIN))
}
