//! The model of one partition: every batch that a leader has appended, as a tree that branches
//! where logs diverge. A replica's log is a path from the root, and nothing is ever compacted or
//! deleted from it. This file has the rules for appends and acknowledgements.

use std::collections::{BTreeMap, BTreeSet};

use base::Instant;
use records::{Batch, BatchHeader, EndTransaction};

use super::script::BROKERS;
use crate::violation::{Violation, ensure};

/// The wall clock of every node when a run begins, in milliseconds since 1970.
const WALL_START_MS: i64 = 1_767_225_600_000;

pub(super) fn wall_ms(now: Instant) -> i64 {
    WALL_START_MS + (now.as_nanos() / 1_000_000) as i64
}

/// Identifies a batch across retries. Every record has it in a header.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct BatchId {
    pub(super) producer: u8,
    pub(super) number: u32,
}

impl BatchId {
    pub(super) fn to_bytes(self) -> Vec<u8> {
        [&[self.producer][..], &self.number.to_be_bytes()].concat()
    }

    fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (&producer, number) = bytes.split_first()?;
        Some(Self { producer, number: u32::from_be_bytes(number.try_into().ok()?) })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Record {
    pub(super) offset: i64,
    pub(super) timestamp: i64,
    pub(super) key: u8,
    /// `None` for a tombstone.
    pub(super) value_crc: Option<u32>,
}

/// A decoded batch.
#[derive(Debug)]
pub(super) struct Content {
    pub(super) header: BatchHeader,
    pub(super) id: Option<BatchId>,
    /// For a marker that compaction has not emptied: whether it commits.
    pub(super) is_commit: Option<bool>,
    pub(super) records: Vec<Record>,
    pub(super) bytes: u64,
}

impl Content {
    pub(super) fn of(batch: &Batch) -> Result<Self, Violation> {
        let header = *batch.header();
        let corrupt = |error| Violation(format!("corrupt batch: {error} in {header:?}"));
        batch.check_crc().map_err(corrupt)?;
        let (mut reader, mut records) = (batch.records(usize::MAX).map_err(corrupt)?, Vec::new());
        let mut id = None;
        while let Some(mut record) = reader.next_record().map_err(corrupt)? {
            id = record.headers.next().and_then(|header| BatchId::from_bytes(header.value?));
            records.push(Record {
                offset: record.offset.0,
                timestamp: record.timestamp,
                key: record.key.and_then(<[u8]>::last).copied().unwrap_or_default(),
                value_crc: record.value.map(records::crc_of),
            });
        }
        let marker =
            header.is_control().then(|| EndTransaction::read(&header, batch.record_bytes()));
        let is_commit = marker.flatten().map(|marker| marker.is_commit);
        Ok(Self { header, id, is_commit, records, bytes: batch.size() as u64 })
    }

    pub(super) fn base(&self) -> i64 {
        self.header.base_offset.0
    }

    pub(super) fn end(&self) -> i64 {
        self.header.next_offset().0
    }

    pub(super) fn epoch(&self) -> i32 {
        self.header.leader_epoch.0
    }

    pub(super) fn producer(&self) -> i64 {
        self.header.producer_id.0
    }

    /// Whether this is `original`, or what compaction has left of it.
    pub(super) fn is_copy_of(&self, original: &Self) -> bool {
        let identity = |it: &Self| {
            let BatchHeader { producer_epoch, base_sequence, .. } = it.header;
            (it.base(), it.end(), it.epoch(), it.producer(), producer_epoch, base_sequence)
        };
        identity(self) == identity(original)
            && self.id.is_none_or(|id| original.id == Some(id))
            && self.records.iter().all(|record| original.records.contains(record))
    }
}

/// A batch as its leader appended it.
#[derive(Debug)]
pub(super) struct Entry {
    pub(super) batch: Content,
    parent: Option<usize>,
    leader: usize,
    appended_at: Instant,
    /// The bytes of all entries up to this one, on any branch.
    total_bytes: u64,
    /// The brokers that have ever written it.
    holders: [bool; BROKERS],
}

/// What clients have ever allowed the brokers to remove from a topic.
#[derive(Debug, Default)]
pub(super) struct Policy {
    pub(super) was_compacted: bool,
    pub(super) was_tiered: bool,
    pub(super) was_tiering_disabled: bool,
    /// Whether `delete.retention.ms` was short enough to expire within a run.
    pub(super) expires_markers: bool,
    pub(super) retention_ms_min: Option<i64>,
    pub(super) retention_bytes_min: Option<i64>,
    /// The offset of each DeleteRecords request, and the latest time at which it took effect.
    /// Disabling tiered storage counts as one without limits.
    pub(super) deletions: Vec<(i64, Instant)>,
}

#[derive(Debug, Default)]
pub(super) struct Replica {
    /// Ends with the batch that the broker last tried to write, so the real log may be shorter.
    pub(super) path: Vec<usize>,
    /// Counts the writes that replaced a part of the path.
    pub(super) rewinds: u64,
    /// The entries that it has written since it was assigned or last lost writes. Compaction or
    /// retention may have removed the others of its path before it could copy them.
    pub(super) copied: BTreeSet<usize>,
}

#[derive(Debug, Default)]
pub(super) struct Model {
    pub(super) entries: Vec<Entry>,
    pub(super) replicas: [Replica; BROKERS],
    /// The latest append of the latest leader epoch.
    head: Option<usize>,
    /// The latest entry by leader epoch and base offset.
    positions: BTreeMap<(i32, i64), usize>,
    acknowledged: BTreeSet<usize>,
    pub(super) leader_epoch: i32,
    /// The epoch of the last election that may have lost the records of earlier epochs.
    pub(super) unclean_epoch: Option<i32>,
    pub(super) leader: Option<usize>,
    /// The leader has removed records that a replica needed in order to correct its own: a marker,
    /// or the offset where the logs diverge. As in Kafka, that replica's state stays different.
    pub(super) is_undefined: bool,
    /// Batches that a broker may store twice, because it has forgotten their sequence numbers.
    pub(super) forgotten: BTreeSet<BatchId>,
}

impl Model {
    /// The log of the latest leader.
    pub(super) fn head_path(&self) -> Vec<usize> {
        self.path_to(self.head)
    }

    /// A replica's path, and its continuation on the latest leader if it has not diverged. What a
    /// replica copies may have been compacted because of those later batches.
    pub(super) fn continued_path(&self, node: usize) -> Vec<usize> {
        match self.divergence(node) {
            Some(_) => self.replicas[node].path.clone(),
            None => self.head_path(),
        }
    }

    /// The offset at which a replica's path leaves that of the latest leader.
    pub(super) fn divergence(&self, node: usize) -> Option<i64> {
        let head = self.head_path();
        let first = self.replicas[node].path.iter().find(|it| head.binary_search(it).is_err());
        first.map(|index| self.entries[*index].batch.base())
    }

    pub(super) fn end_offset(&self) -> i64 {
        self.head.map_or(0, |head| self.entries[head].batch.end())
    }

    pub(super) fn has_batch(&self, id: BatchId) -> bool {
        self.entries.iter().any(|entry| entry.batch.id == Some(id))
    }

    /// Whether DeleteRecords or retention may have deleted the entry's record at `offset`.
    pub(super) fn is_deletable(&self, index: usize, offset: i64, rules: Rules<'_>) -> bool {
        let (entry, policy) = (&self.entries[index], rules.policy);
        let age_ms = wall_ms(rules.now) - entry.batch.header.max_timestamp;
        let later_bytes = self.entries.last().map_or(0, |it| it.total_bytes) - entry.total_bytes;
        policy.deletions.iter().any(|&(below, at)| offset < below && entry.appended_at <= at)
            || policy.retention_ms_min.is_some_and(|ms| age_ms > ms)
            || policy.retention_bytes_min.is_some_and(|bytes| later_bytes as i64 >= bytes)
    }

    /// A broker writes a batch, as the leader or as a follower. With `is_first`, its log is empty.
    pub(super) fn on_write(
        &mut self,
        node: usize,
        batch: Content,
        is_first: bool,
        rules: Rules<'_>,
    ) -> Result<(), Violation> {
        let known = self.positions.get(&(batch.epoch(), batch.base())).copied();
        let index = match known.map(|index| (index, &self.entries[index])) {
            Some((index, entry)) if entry.leader != node => {
                ensure(batch.is_copy_of(&entry.batch), || {
                    format!("wrong batch: n{node} writes {batch:?} instead of {entry:?}")
                })?;
                index
            }
            Some((index, entry))
                if batch.epoch() < self.leader_epoch && batch.is_copy_of(&entry.batch) =>
            {
                index
            }
            // A leader reuses offsets after it has rolled back a write.
            _ => {
                let parent = self.parent_of(node, batch.base(), is_first);
                return self.append(node, batch, parent, rules);
            }
        };
        let is_emptied = batch.records.is_empty();
        let old_path = self.replicas[node].path.clone();
        let kept = self.move_replica(node, index);
        let path = &self.replicas[node].path;
        // It continues after a batch of its old branch, because the leader has deleted its own.
        let has_diverged = !is_first
            && self.entries[index].parent.is_some_and(|parent| {
                let offset = batch.base();
                old_path[kept..].iter().any(|old| self.entries[*old].batch.end() == offset)
                    && self.is_deletable(parent, offset - 1, rules)
            });
        // A power loss may have taken the end of the old path. The model does not know whether it
        // has, so all that was written before one counts as skipped.
        let is_held = |it: &usize| *it != index && self.replicas[node].copied.contains(it);
        let held = path[..kept].iter().rposition(is_held).map_or(0, |last| last + 1);
        let skipped = held..path.len() - usize::from(!is_emptied);
        let misses_marker = rules.policy.was_compacted
            && rules.policy.expires_markers
            && skipped.into_iter().any(|position| self.ends_held_batch(node, position));
        self.is_undefined |= misses_marker || has_diverged;
        Ok(())
    }

    /// A producer with `acks=all` considers a batch delivered. It knows the batch's offset, or else
    /// the offset of a later batch. Returns its entry, if it has one.
    pub(super) fn on_acknowledged(
        &mut self,
        id: BatchId,
        offset: i64,
    ) -> Result<Option<usize>, Violation> {
        let is_at_offset = |index: &usize| {
            let batch = &self.entries[*index].batch;
            batch.base() == offset && batch.id.is_some_and(|it| it.producer == id.producer)
        };
        let candidates = (0..self.entries.len()).filter(is_at_offset);
        let copies = candidates.filter_map(|index| {
            self.ancestors(Some(index)).find(|it| self.entries[*it].batch.id == Some(id))
        });
        let copies: Vec<usize> = copies.collect();
        let current = self.leader.map_or(&[][..], |leader| &self.replicas[leader].path);
        // If several leaders appended it at this offset, any of them may have responded.
        let survivor = copies.iter().find(|index| current.binary_search(index).is_ok());
        let Some(&index) = survivor.or(copies.first()) else { return Ok(None) };
        self.acknowledged.insert(index);
        // A leader that has not appended yet is checked when it does.
        if self.head.is_some_and(|head| self.entries[head].batch.epoch() >= self.leader_epoch) {
            self.check_acknowledged()?;
        }
        Ok(Some(index))
    }

    fn append(
        &mut self,
        node: usize,
        batch: Content,
        parent: Option<usize>,
        rules: Rules<'_>,
    ) -> Result<(), Violation> {
        let index = self.entries.len();
        self.check_idempotence(&batch, parent, rules)?;
        self.positions.insert((batch.epoch(), batch.base()), index);
        let is_latest = self.head.is_none_or(|it| self.entries[it].batch.epoch() <= batch.epoch());
        self.entries.push(Entry {
            total_bytes: self.entries.last().map_or(0, |it| it.total_bytes) + batch.bytes,
            batch,
            parent,
            leader: node,
            appended_at: rules.now,
            holders: [false; BROKERS],
        });
        self.move_replica(node, index);
        if is_latest {
            self.head = Some(index);
        }
        if self.entries[index].batch.epoch() >= self.leader_epoch {
            self.check_acknowledged()?;
        }
        Ok(())
    }

    /// The entry after which a leader appends at `offset`.
    fn parent_of(&self, node: usize, offset: i64, is_first: bool) -> Option<usize> {
        let is_below = |index: &usize| self.entries[*index].batch.base() < offset;
        let own = self.replicas[node].path.iter().copied().rfind(is_below);
        // A follower that restarts its log at the leader's start offset writes nothing.
        let reaches = |index: &usize| is_first && self.entries[*index].batch.end() >= offset;
        self.ancestors(self.head).find(is_below).filter(reaches).or(own)
    }

    fn check_idempotence(
        &self,
        batch: &Content,
        parent: Option<usize>,
        rules: Rules<'_>,
    ) -> Result<(), Violation> {
        let is_checked = batch.header.has_producer_id() && self.unclean_epoch.is_none();
        let Some(id) = batch.id.filter(|id| is_checked && !self.forgotten.contains(id)) else {
            return Ok(());
        };
        for index in self.ancestors(parent) {
            let earlier = &self.entries[index].batch;
            let Some(other) = earlier.id.filter(|it| it.producer == id.producer && *it >= id)
            else {
                continue;
            };
            // A broker that never had the earlier batch cannot know of it.
            if self.is_deletable(index, earlier.base(), rules) {
                return Ok(());
            }
            let is_stored = self.ancestors(parent).any(|it| self.entries[it].batch.id == Some(id));
            let rule = if is_stored { "duplicate" } else { "reordered" };
            let (offset, first) = (batch.base(), earlier.base());
            return Err(Violation(format!(
                "{rule}: {id:?} at {offset} follows {other:?} at {first}"
            )));
        }
        Ok(())
    }

    fn check_acknowledged(&self) -> Result<(), Violation> {
        let head = self.head_path();
        for index in self.acknowledged.iter().filter(|index| head.binary_search(index).is_err()) {
            let batch = &self.entries[*index].batch;
            ensure(self.unclean_epoch.is_some_and(|epoch| batch.epoch() < epoch), || {
                let leader = self.head.map(|head| self.entries[head].leader);
                let (id, offset) = (batch.id, batch.base());
                format!("lost record: leader {leader:?} lacks the acknowledged {id:?} at {offset}")
            })?;
        }
        Ok(())
    }

    /// Makes `index` the end of a replica's path. Returns how many entries of the path remain.
    fn move_replica(&mut self, node: usize, index: usize) -> usize {
        self.entries[index].holders[node] = true;
        self.replicas[node].copied.insert(index);
        let length = self.replicas[node].path.len();
        if self.replicas[node].path.last().copied() == self.entries[index].parent {
            self.replicas[node].path.push(index);
            return length;
        }
        let path = self.path_to(Some(index));
        let replica = &mut self.replicas[node];
        let kept = replica.path.iter().zip(&path).take_while(|(old, new)| old == new).count();
        replica.rewinds += u64::from(kept < length);
        replica.path = path;
        kept
    }

    /// Whether this position of a replica's path has the marker of records that the replica wrote.
    fn ends_held_batch(&self, node: usize, position: usize) -> bool {
        let marker = &self.entries[self.replicas[node].path[position]];
        let earlier = self.ancestors(marker.parent).map(|index| &self.entries[index]);
        marker.batch.header.is_control()
            && earlier
                .filter(|entry| entry.batch.producer() == marker.batch.producer())
                .take_while(|entry| !entry.batch.header.is_control())
                .any(|entry| entry.holders[node])
    }

    fn ancestors(&self, last: Option<usize>) -> impl Iterator<Item = usize> {
        std::iter::successors(last, |index| self.entries[*index].parent)
    }

    /// The indexes ascend, because an entry is younger than its parent.
    fn path_to(&self, last: Option<usize>) -> Vec<usize> {
        let mut path: Vec<usize> = self.ancestors(last).collect();
        path.reverse();
        path
    }
}

/// What may have been removed by now.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rules<'a> {
    pub(super) policy: &'a Policy,
    pub(super) now: Instant,
}
