//! The model of one partition: every batch that a leader has appended, as a tree that branches
//! where logs diverge. A replica's log is a path from the root, and nothing is ever compacted or
//! deleted from it. This file has the rules for appends and acknowledgements.

use std::collections::{BTreeMap, BTreeSet};

use base::Instant;
use records::{Batch, BatchHeader, EndTransaction};

use super::script::BROKERS;
use crate::excuses::{Excuse, Excuses};
use crate::violation::{Violation, ensure};

/// The wall clock of every node when a run begins, in milliseconds since 1970.
const WALL_START_MS: i64 = 1_767_225_600_000;
/// How many batches of each producer a log remembers.
const CACHED_BATCHES: usize = 5;

pub(crate) fn wall_ms(now: Instant) -> i64 {
    WALL_START_MS + (now.as_nanos() / 1_000_000) as i64
}

/// The headers of the complete batches at the start of a segment.
pub(super) fn headers(mut segment: &[u8]) -> impl Iterator<Item = BatchHeader> {
    std::iter::from_fn(move || {
        let header = BatchHeader::read(segment.first_chunk()?);
        segment = segment.get(header.batch_bytes()?..)?;
        Some(header)
    })
}

/// Identifies a stored batch.
pub(super) fn identity(header: &BatchHeader) -> (i64, u32) {
    (header.base_offset.0, header.crc)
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
    pub(super) holders: [bool; BROKERS],
    /// Set if the leader of an unclean election lacked it.
    discarded: Option<Excuse>,
    /// Whether a power loss left a replica only with later segments.
    pub(super) has_lost_segment: bool,
}

/// What clients have ever allowed the brokers to remove from a topic.
#[derive(Debug, Default)]
pub(super) struct Policy {
    pub(super) was_compacted: bool,
    pub(super) was_tiered: bool,
    /// If tiered storage was disabled, the latest time at which that can have deleted records.
    pub(super) untiered_until: Option<Instant>,
    /// Whether `delete.retention.ms` was short enough to expire within a run.
    pub(super) expires_markers: bool,
    pub(super) retention_ms_min: Option<i64>,
    pub(super) retention_bytes_min: Option<i64>,
    /// The offset of each DeleteRecords request, and the latest time at which it took effect.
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
    /// The entries that it has written since it last built its producer state from its files.
    cached: BTreeSet<usize>,
    /// The entries that its producer state reflects, even if they are deleted by now.
    known: BTreeSet<usize>,
    /// The markers of its path that the leader had removed before it could copy them.
    pub(super) missed: BTreeMap<usize, Excuse>,
    /// The entries of other branches that it did not truncate.
    pub(super) strays: BTreeMap<usize, Excuse>,
}

/// Where in its log a broker writes a batch.
#[derive(Clone, Copy, Debug)]
pub(super) struct Place {
    /// Whether the log has no other batch.
    pub(super) is_first: bool,
    /// The batch before it on the disk.
    pub(super) previous: Option<BatchHeader>,
}

/// An election that may have lost records of earlier epochs.
#[derive(Clone, Copy, Debug)]
struct Election {
    epoch: i32,
    excuse: Excuse,
    /// Whether an append has shown which records the leader has.
    is_settled: bool,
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
    /// The last unclean one.
    election: Option<Election>,
    pub(super) leader: Option<usize>,
    /// Whether a client has deleted the topic.
    pub(super) is_deleted: bool,
    /// The batches that a producer sends again in a new epoch, because a leader that did not cache
    /// one of them rejected its retry.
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

    pub(super) fn find(&self, header: &BatchHeader) -> Option<usize> {
        self.positions.get(&(header.leader_epoch.0, header.base_offset.0)).copied()
    }

    /// The epoch of the last election that may have lost records.
    pub(super) fn unclean_epoch(&self) -> Option<i32> {
        self.election.map(|election| election.epoch)
    }

    /// Why the entry is missing from later logs, if an unclean election may have removed it.
    pub(super) fn discarded(&self, index: usize) -> Option<Excuse> {
        let entry = &self.entries[index];
        let pending = self.election.filter(|it| !it.is_settled && entry.batch.epoch() < it.epoch);
        entry.discarded.or(pending.map(|election| election.excuse))
    }

    /// Whether a broker must recognise the retry of a batch.
    pub(super) fn caches(&self, node: usize, id: BatchId) -> bool {
        let replica = &self.replicas[node];
        let batches = replica.path.iter().rev().map(|index| (index, self.entries[*index].batch.id));
        let own = batches.filter(|(_, other)| other.is_some_and(|it| it.producer == id.producer));
        let mut cache = own.take(CACHED_BATCHES);
        cache.any(|(index, other)| other == Some(id) && replica.cached.contains(index))
    }

    /// Whether DeleteRecords or retention may have deleted the entry's record at `offset`.
    pub(super) fn is_deletable(&self, index: usize, offset: i64, rules: Rules<'_>) -> bool {
        let (entry, policy) = (&self.entries[index], rules.policy);
        let age_ms = wall_ms(rules.now) - entry.batch.header.max_timestamp;
        let later_bytes = self.entries.last().map_or(0, |it| it.total_bytes) - entry.total_bytes;
        policy.deletions.iter().any(|&(below, at)| offset < below && entry.appended_at <= at)
            || policy.untiered_until.is_some_and(|until| entry.appended_at <= until)
            || policy.retention_ms_min.is_some_and(|ms| age_ms > ms)
            || policy.retention_bytes_min.is_some_and(|bytes| later_bytes as i64 >= bytes)
    }

    /// The leader of the current epoch may lack committed records.
    pub(super) fn on_unclean_election(&mut self, excuse: Excuse) {
        self.election = Some(Election { epoch: self.leader_epoch, excuse, is_settled: false });
    }

    /// A replica builds its producer state from its files, and ignores those below its log start.
    /// After a restart, `active` is the batches of its last segment. Kafka replays all of that
    /// segment or has a snapshot at its end, and keeps the result unless the log is empty. It keeps
    /// all earlier batches too if that segment is whole and `has_snapshot` at its base offset.
    pub(super) fn on_reload(
        &mut self,
        node: usize,
        active: &[BatchHeader],
        has_snapshot: bool,
        rules: Rules<'_>,
    ) {
        let active: Vec<usize> = active.iter().filter_map(|header| self.find(header)).collect();
        let has_records = active.last().is_some_and(|&last| {
            !self.is_deletable(last, self.entries[last].batch.end() - 1, rules)
        });
        let is_whole =
            |&first: &usize| !self.is_deletable(first, self.entries[first].batch.base(), rules);
        let keeps_all = has_snapshot && active.first().is_some_and(is_whole);
        let mut known = std::mem::take(&mut self.replicas[node].known);
        known.retain(|&index| {
            keeps_all
                || !self.is_deletable(index, self.entries[index].batch.base(), rules)
                || (has_records && active.contains(&index))
        });
        self.replicas[node].known = known;
        self.replicas[node].cached.clear();
    }

    /// After a power loss, a replica's first segment begins at `start`.
    pub(super) fn on_first_segment(&mut self, node: usize, start: i64) {
        for &index in &self.replicas[node].copied {
            let entry = &mut self.entries[index];
            entry.has_lost_segment |= entry.batch.end() <= start;
        }
    }

    /// A broker is assigned the partition, or gets an empty disk.
    pub(super) fn on_new_replica(&mut self, node: usize) {
        let Replica { copied, cached, known, .. } = &mut self.replicas[node];
        [copied, cached, known].into_iter().for_each(BTreeSet::clear);
    }

    /// A broker writes a batch, as the leader or as a follower.
    pub(super) fn on_write(
        &mut self,
        node: usize,
        batch: Content,
        place: Place,
        rules: Rules<'_>,
    ) -> Result<(), Violation> {
        let known = self.find(&batch.header);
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
                let parent = self.parent_of(node, batch.base(), place.is_first);
                return self.append(node, batch, parent, rules);
            }
        };
        let kept = self.move_replica(node, index);
        let divergence = self.check_previous(node, place.previous, rules)?;
        let is_compacted = rules.policy.was_compacted && rules.policy.expires_markers;
        let Replica { path, copied, missed, .. } = &mut self.replicas[node];
        missed.remove(&index);
        if let Some(excuse) = divergence.or(is_compacted.then_some(Excuse::MissedMarker)) {
            // A power loss may have taken the end of the old path, from its last durable batch on.
            let is_held = |it: &usize| *it != index && copied.contains(it);
            let held = path[..kept].iter().rposition(is_held).map_or(0, |last| last + 1);
            let skipped = &path[held..path.len() - usize::from(!batch.records.is_empty())];
            let markers = skipped.iter().filter(|it| self.entries[**it].batch.header.is_control());
            missed.extend(markers.map(|marker| (*marker, excuse)));
        }
        Ok(())
    }

    /// A producer with `acks=all` considers a batch delivered. It knows the batch's offset, or else
    /// the offset of a later batch. Returns its entry, if it has one.
    pub(super) fn on_acknowledged(
        &mut self,
        id: BatchId,
        offset: i64,
        rules: Rules<'_>,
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
            self.check_acknowledged(rules)?;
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
        self.check_idempotence(node, &batch, parent, rules)?;
        self.positions.insert((batch.epoch(), batch.base()), index);
        let is_latest = self.head.is_none_or(|it| self.entries[it].batch.epoch() <= batch.epoch());
        self.entries.push(Entry {
            total_bytes: self.entries.last().map_or(0, |it| it.total_bytes) + batch.bytes,
            batch,
            parent,
            leader: node,
            appended_at: rules.now,
            holders: [false; BROKERS],
            discarded: None,
            has_lost_segment: false,
        });
        self.move_replica(node, index);
        self.settle_election(node, index);
        if is_latest {
            self.head = Some(index);
        }
        if self.entries[index].batch.epoch() >= self.leader_epoch {
            self.check_acknowledged(rules)?;
        }
        Ok(())
    }

    /// The first append after an unclean election shows which entries it has discarded.
    fn settle_election(&mut self, node: usize, appended: usize) {
        let Some(election) = &mut self.election else { return };
        if self.entries[appended].batch.epoch() < election.epoch {
            self.entries[appended].discarded = Some(election.excuse);
        } else if !std::mem::replace(&mut election.is_settled, true) {
            let path = &self.replicas[node].path;
            for (index, entry) in self.entries.iter_mut().enumerate() {
                if path.binary_search(&index).is_err() {
                    entry.discarded.get_or_insert(election.excuse);
                }
            }
        }
    }

    /// A follower must truncate its old branch before it copies another. It cannot if the leader no
    /// longer has the offsets at which the two differ, and so not their epochs either.
    fn check_previous(
        &mut self,
        node: usize,
        previous: Option<BatchHeader>,
        rules: Rules<'_>,
    ) -> Result<Option<Excuse>, Violation> {
        let (path, previous) = (&self.replicas[node].path, previous.and_then(|it| self.find(&it)));
        let strays = self.ancestors(previous).take_while(|it| path.binary_search(it).is_err());
        let strays: Vec<usize> = strays.collect();
        let (Some(&last), Some(&first)) = (strays.first(), strays.last()) else { return Ok(None) };
        let (from, to) = (self.entries[first].batch.base(), self.entries[last].batch.end());
        let replaced = path.iter().copied().filter(|it| self.entries[*it].batch.end() > from);
        let mut replaced = replaced.take_while(|it| self.entries[*it].batch.base() < to);
        let is_deleted = |index: usize| {
            self.is_deletable(index, self.entries[index].batch.end().min(to) - 1, rules)
        };
        let is_skipped = |index: usize| {
            let lacks = |it: &Replica| it.path.contains(&index) && !it.copied.contains(&index);
            let mut others = self.replicas.iter().enumerate().filter(|(other, _)| *other != node);
            rules.policy.was_compacted && others.any(|(_, replica)| lacks(replica))
        };
        let excuse = match replaced.clone().all(is_deleted) {
            true => Some(Excuse::DivergentTail),
            false => {
                replaced.all(|it| is_deleted(it) || is_skipped(it)).then_some(Excuse::LateEpoch)
            }
        };
        let excuse = excuse.or(self.replicas.iter().find_map(|it| it.strays.get(&last).copied()));
        ensure(rules.excuses.apply(excuse), || {
            format!("diverged replica: n{node} keeps offsets {from} to {to} of another branch")
        })?;
        self.replicas[node].strays.extend(strays.into_iter().filter_map(|it| Some((it, excuse?))));
        Ok(excuse)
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
        node: usize,
        batch: &Content,
        parent: Option<usize>,
        rules: Rules<'_>,
    ) -> Result<(), Violation> {
        let Some(id) = batch.id.filter(|_| batch.header.has_producer_id()) else { return Ok(()) };
        let id_of = |index: usize| self.entries[index].batch.id;
        let is_later = |it: BatchId| it.producer == id.producer && it >= id;
        let Some(index) = self.ancestors(parent).find(|it| id_of(*it).is_some_and(is_later)) else {
            return Ok(());
        };
        let earlier = &self.entries[index].batch;
        let writer = |it: &Content| (it.producer(), it.header.producer_epoch);
        let is_forgotten = self.forgotten.contains(&id)
            && (writer(earlier) != writer(batch) || earlier.id != Some(id));
        // Another leader has stored the previous batch again, so this one is next in sequence.
        let mut batches = self.ancestors(parent).map(|it| &self.entries[it].batch);
        let is_rewound = batches.find(|it| writer(it) == writer(batch)).is_some_and(|last| {
            let next_sequence = last.header.base_sequence + last.header.last_offset_delta + 1;
            last.base() > earlier.base() && next_sequence == batch.header.base_sequence
        }) && !self.caches(node, id);
        let is_deleted = (is_rewound || !self.replicas[node].known.contains(&index))
            && self.is_deletable(index, earlier.base(), rules);
        let is_excused = rules.excuses.apply_if(Excuse::UncachedBatch, is_forgotten)
            || rules.excuses.apply_if(Excuse::DeletedBatch, is_deleted);
        ensure(is_excused, || {
            let is_stored = self.ancestors(parent).any(|it| id_of(it) == Some(id));
            let rule = if is_stored { "duplicate" } else { "reordered" };
            let (offset, other, first) = (batch.base(), earlier.id, earlier.base());
            format!("{rule}: {id:?} at {offset} follows {other:?} at {first}")
        })
    }

    fn check_acknowledged(&mut self, rules: Rules<'_>) -> Result<(), Violation> {
        let head = self.head_path();
        let lost = self.acknowledged.extract_if(.., |index| head.binary_search(index).is_err());
        for index in lost.collect::<Vec<_>>() {
            ensure(rules.excuses.apply(self.discarded(index)), || {
                let leader = self.head.map(|head| self.entries[head].leader);
                let (id, offset) = (self.entries[index].batch.id, self.entries[index].batch.base());
                format!("lost record: leader {leader:?} lacks the acknowledged {id:?} at {offset}")
            })?;
        }
        Ok(())
    }

    /// Makes `index` the end of a replica's path. Returns how many entries of the path remain.
    fn move_replica(&mut self, node: usize, index: usize) -> usize {
        self.entries[index].holders[node] = true;
        let Replica { copied, cached, known, .. } = &mut self.replicas[node];
        for entries in [copied, cached, known] {
            entries.insert(index);
        }
        let length = self.replicas[node].path.len();
        if self.replicas[node].path.last().copied() == self.entries[index].parent {
            self.replicas[node].path.push(index);
            return length;
        }
        let path = self.path_to(Some(index));
        let replica = &mut self.replicas[node];
        let kept = replica.path.iter().zip(&path).take_while(|(old, new)| old == new).count();
        replica.rewinds += u64::from(kept < length);
        if kept == path.len() {
            // It writes the entry again, so it has lost the later ones, or their write has failed.
            for lost in &replica.path[kept..] {
                replica.copied.remove(lost);
            }
        }
        replica.path = path;
        kept
    }

    fn ancestors(&self, last: Option<usize>) -> impl Iterator<Item = usize> + Clone {
        std::iter::successors(last, |index| self.entries[*index].parent)
    }

    /// The indexes ascend, because an entry is younger than its parent.
    fn path_to(&self, last: Option<usize>) -> Vec<usize> {
        let mut path: Vec<usize> = self.ancestors(last).collect();
        path.reverse();
        path
    }
}

/// What may have been removed by now, and the run's count of excuses.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rules<'a> {
    pub(super) policy: &'a Policy,
    pub(super) now: Instant,
    pub(super) excuses: &'a Excuses,
}
