//! The history of a single node's clients: the records that they sent, had acknowledged and read.
//!
//! This module only stores observations. The rules are in `checkers`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use base::{TopicId, Uuid};

use crate::commits::{Clock, Commits};
use crate::generations::Generations;
use crate::ids::{BatchId, Incarnation, PowerCycle, ProcessEpoch, TopicPartition};
use crate::planted_faults::PlantedFault;

/// A record's identity, which is encoded in its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RecordId {
    pub(crate) batch: BatchId,
    /// The record's position in its batch.
    pub(crate) index: u32,
    /// The number of records in the batch.
    pub(crate) count: u32,
}

/// Few keys, so that compaction has work.
const KEYS: u64 = 9;

/// Whether a batch can hold tombstones.
pub(crate) fn has_tombstones(batch: BatchId) -> bool {
    batch % 5 == 3
}

impl RecordId {
    pub(crate) fn key(self) -> u64 {
        (self.batch + u64::from(self.index)) % KEYS
    }

    /// A tombstone has no value, so its identity is in a header.
    pub(crate) fn is_tombstone(self) -> bool {
        has_tombstones(self.batch) && self.index % 2 == 1
    }

    pub(crate) fn key_bytes(self) -> Vec<u8> {
        format!("key{}", self.key()).into_bytes()
    }

    /// The encoded identity, padded to `bytes`.
    pub(crate) fn value(self, bytes: usize) -> Vec<u8> {
        let mut value = format!("{}:{}:{}:", self.batch, self.index, self.count).into_bytes();
        // The padding differs from batch to batch, so that mixed-up bytes do not go unnoticed.
        let letter = b'a' + (self.batch % 26) as u8;
        value.resize(value.len().max(bytes), letter);
        value
    }

    /// Decodes the identity, and checks the padding.
    pub(crate) fn read(value: &[u8]) -> Option<Self> {
        let mut fields = value.splitn(4, |&byte| byte == b':');
        let mut number = || std::str::from_utf8(fields.next()?).ok()?.parse::<u64>().ok();
        let (batch, index, count) = (number()?, number()?, number()?);
        let letter = b'a' + (batch % 26) as u8;
        let padding = fields.next()?;
        let (index, count) = (u32::try_from(index).ok()?, u32::try_from(count).ok()?);
        padding.iter().all(|&byte| byte == letter).then_some(Self { batch, index, count })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The batch may be in the log, or may still be appended.
    Unknown,
    Acknowledged {
        base_offset: i64,
        cycle: PowerCycle,
    },
}

#[derive(Clone, Debug)]
pub(crate) struct SentBatch {
    /// The number of records.
    pub(crate) count: u32,
    /// The connection, or `Producer::sender`. One sender's batches are ordered by id.
    pub(crate) connection: u64,
    /// An idempotent producer's previous batch, which must precede this one in the log.
    pub(crate) after: Option<BatchId>,
    pub(crate) outcome: Outcome,
}

/// A record that is known to have been in the log.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Seen {
    pub(crate) record: RecordId,
    /// The first and last power cycles in which the record was observed.
    pub(crate) first_cycle: PowerCycle,
    pub(crate) last_cycle: PowerCycle,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct PartitionHistory {
    pub(crate) cycle: PowerCycle,
    /// Whether every batch is synced before it is acknowledged.
    pub(crate) is_synced: bool,
    /// Whether `cleanup.policy` is `compact`.
    pub(crate) is_compacted: bool,
    /// Whether tombstones are kept longer than any run lasts.
    pub(crate) keeps_tombstones: bool,
    /// The offsets of the tombstones that compaction has removed, by key.
    pub(crate) deleted: BTreeMap<u64, i64>,
    pub(crate) batches: BTreeMap<BatchId, SentBatch>,
    /// When each idempotent batch was last sent again.
    pub(crate) resent: BTreeMap<BatchId, PowerCycle>,
    /// The acknowledged or fetched records, by offset.
    pub(crate) log: BTreeMap<i64, Seen>,
    pub(crate) process_epoch: ProcessEpoch,
    pub(crate) incarnation: Incarnation,
    /// Whether the topic's deletion is unacknowledged, so that a successor may already exist.
    pub(crate) is_deleting: bool,
    /// The highest log start offset that the current process has reported.
    pub(crate) start: i64,
    /// The upper bound of the log start offset: the highest DeleteRecords offset, or unlimited with
    /// retention. A power loss that removes an unsynced first segment can exceed it.
    pub(crate) start_max: i64,
    /// The offsets of unacknowledged DeleteRecords requests.
    pub(crate) pending_deletions: Vec<i64>,
    /// The log's minimum size, if only retention by size deletes from it.
    pub(crate) retention_bytes: Option<u64>,
    /// The highest observed high watermark.
    pub(crate) high_watermark: i64,
}

impl PartitionHistory {
    /// The keys of unacknowledged tombstones. Compaction may have removed such a tombstone and its
    /// key's records before any client saw it.
    pub(crate) fn possibly_deleted(&self) -> BTreeSet<u64> {
        if self.keeps_tombstones {
            return BTreeSet::new();
        }
        let known: BTreeSet<RecordId> = self.log.values().map(|seen| seen.record).collect();
        let unknown = self.batches.iter().filter(|(_, sent)| sent.outcome == Outcome::Unknown);
        let records = unknown.flat_map(|(&batch, sent)| {
            let count = sent.count;
            (0..count).map(move |index| RecordId { batch, index, count })
        });
        let tombstones = records.filter(|record| record.is_tombstone() && !known.contains(record));
        tombstones.map(RecordId::key).collect()
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct TopicHistory {
    pub(crate) name: String,
    pub(crate) id: Option<TopicId>,
    /// Whether a response has shown that the topic exists.
    pub(crate) exists: bool,
    pub(crate) may_be_deleted: bool,
    /// Whether DeleteRecords or retention applies. As in Kafka, a restart may then lose producer
    /// state, so idempotent producers avoid the topic.
    pub(crate) deletes_records: bool,
    /// Whether a deletion is unacknowledged. Clients do not use the topic meanwhile.
    pub(crate) is_deleting: bool,
    pub(crate) incarnation: Incarnation,
    /// The ids of deleted topics of this name.
    pub(crate) past_ids: Vec<TopicId>,
    pub(crate) configs: Vec<(&'static str, String)>,
    pub(crate) partitions: Vec<PartitionHistory>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct GroupHistory {
    pub(crate) name: String,
    /// The subscribed partitions.
    pub(crate) tps: Vec<TopicPartition>,
    /// Whether commits are synced before they are acknowledged.
    pub(crate) is_synced: bool,
    /// Whether a disk error may make the coordinator roll back a generation.
    pub(crate) may_roll_back: bool,
    pub(crate) commits: BTreeMap<TopicPartition, Commits>,
    pub(crate) generations: Generations,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct History {
    pub(crate) topics: Vec<TopicHistory>,
    pub(crate) groups: Vec<GroupHistory>,
    pub(crate) clock: Clock,
    pub(crate) cycle: PowerCycle,
    pub(crate) process_epoch: ProcessEpoch,
    pub(crate) next_batch: BatchId,
    /// The ids that InitProducerId has returned.
    pub(crate) producer_ids: BTreeSet<i64>,
    /// Once faults are over, even a retriable error is a violation.
    pub(crate) faults_ended: bool,
    /// The number of tolerated error responses.
    pub(crate) errors: u64,
    pub(crate) last_error: String,
    /// Collects fetched records during an audit.
    pub(crate) collected: Option<BTreeMap<TopicPartition, Collected>>,
    /// See `Node::HAS_ALL_APIS`.
    pub(crate) has_all_apis: bool,
    /// Whether partitions can move to another log directory.
    pub(crate) has_second_directory: bool,
    pub(crate) planted: Option<PlantedFault>,
    pub(crate) counts: Counts,
}

/// The data that an audit has read from a partition.
#[derive(Clone, Debug, Default)]
pub(crate) struct Collected {
    pub(crate) records: Vec<(i64, RecordId)>,
    /// The total size of the batches.
    pub(crate) bytes: u64,
    /// The offset after the last batch, which compaction may have emptied.
    pub(crate) next: i64,
}

/// The activity of a run, which shows that its checks were not vacuous.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Requests that were sent.
    pub requests: u64,
    /// Batches that were acknowledged.
    pub acknowledged: u64,
    /// Records that were read.
    pub read: u64,
    /// Processes that were killed or failed.
    pub crashes: u64,
    /// Power losses.
    pub power_losses: u64,
    /// Comparisons of a metadata snapshot with a replayed log.
    pub snapshots: u64,
    /// Observed advances of a log start offset.
    pub start_advances: u64,
    /// Topics that were deleted.
    pub topics_deleted: u64,
    /// Responses in fetch sessions.
    pub session_fetches: u64,
    /// Generations of groups.
    pub generations: u64,
    /// Offsets that were committed.
    pub commits: u64,
    /// Known records that compaction removed.
    pub compacted: u64,
    /// Moves between log directories, including accepted requests that changed nothing.
    pub moves: u64,
    /// Transactions that were begun.
    pub transactions: u64,
    /// Transactions that were committed.
    pub transactions_committed: u64,
    /// Partitions that a coordinator assigned to a member of a consumer group.
    pub partitions_assigned: u64,
    /// Tasks that a coordinator assigned to a member of a streams group.
    pub tasks_assigned: u64,
    /// Records of a share group with a confirmed acknowledgement.
    pub share_acknowledged: u64,
    /// Records of a share group that were delivered more than once.
    pub share_redelivered: u64,
    /// Records of a share group that were archived at the delivery limit.
    pub share_archived: u64,
    /// Records of a share group that were found in its dead-letter topic.
    pub dead_letters: u64,
    /// Reassignments by the continuous balancer.
    pub balancing_moves: u64,
    /// Nodes that stopped with a permission.
    pub safe_stops: u64,
    /// Operations of the object store.
    pub store: sim_driver::StoreCounts,
    /// The storage events that met on one partition.
    pub event_pairs: crate::coverage::EventPairs,
    /// The excuses that the storage checkers applied.
    pub excuses: crate::excuses::ExcuseCounts,
    /// Brokers that got empty disks.
    pub disks_replaced: u64,
    /// Brokers that were taken down during a repair.
    pub repairs_interrupted: u64,
    /// Objects that stayed in the store after the metadata was restored.
    pub objects_orphaned: u64,
    /// Writes of journal replays that restored lost bytes.
    pub restored_writes: u64,
}

impl Counts {
    /// Adds the counts of another run.
    pub fn add(&mut self, other: Counts) {
        self.requests += other.requests;
        self.acknowledged += other.acknowledged;
        self.read += other.read;
        self.crashes += other.crashes;
        self.power_losses += other.power_losses;
        self.snapshots += other.snapshots;
        self.start_advances += other.start_advances;
        self.topics_deleted += other.topics_deleted;
        self.session_fetches += other.session_fetches;
        self.generations += other.generations;
        self.commits += other.commits;
        self.compacted += other.compacted;
        self.moves += other.moves;
        self.transactions += other.transactions;
        self.transactions_committed += other.transactions_committed;
        self.partitions_assigned += other.partitions_assigned;
        self.tasks_assigned += other.tasks_assigned;
        self.share_acknowledged += other.share_acknowledged;
        self.share_redelivered += other.share_redelivered;
        self.share_archived += other.share_archived;
        self.dead_letters += other.dead_letters;
        self.balancing_moves += other.balancing_moves;
        self.safe_stops += other.safe_stops;
        self.store.copies += other.store.copies;
        self.store.reads += other.store.reads;
        self.store.snapshot_reads += other.store.snapshot_reads;
        self.event_pairs.add(&other.event_pairs);
        self.excuses.add(&other.excuses);
        self.disks_replaced += other.disks_replaced;
        self.repairs_interrupted += other.repairs_interrupted;
        self.restored_writes += other.restored_writes;
        self.objects_orphaned += other.objects_orphaned;
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { requests, acknowledged, read, crashes, power_losses, .. } = self;
        let Self { start_advances, topics_deleted, session_fetches, .. } = self;
        let Self { generations, commits, compacted, moves, snapshots, .. } = self;
        let Self { transactions, transactions_committed, .. } = self;
        let Self { partitions_assigned, tasks_assigned, balancing_moves, safe_stops, .. } = self;
        let Self { share_acknowledged, share_redelivered, share_archived, dead_letters, .. } = self;
        write!(
            formatter,
            "{requests} requests, {acknowledged} batches acknowledged, {read} records read, \
             {start_advances} log start advances, {topics_deleted} topics deleted, \
             {session_fetches} session fetches, {generations} generations, {commits} commits, \
             {compacted} records compacted, {moves} moves between directories, \
             {transactions_committed} of {transactions} transactions committed, \
             {partitions_assigned} partitions and {tasks_assigned} tasks assigned, \
             {share_acknowledged} share records acknowledged, {share_redelivered} redelivered \
             and {share_archived} archived, {dead_letters} dead letters, \
             {balancing_moves} balancing moves, {safe_stops} safe stops, \
             {snapshots} snapshots compared, {crashes} crashes, {power_losses} power losses"
        )
    }
}

impl PartitionHistory {
    /// Whether a power loss may have removed leading segments. `durability` checks that they had no
    /// record that had to survive.
    pub(crate) fn may_have_lost_prefix(&self) -> bool {
        self.cycle > 0
    }

    /// Whether a power loss may have taken the end of a segment, and left the later ones.
    pub(crate) fn may_have_gaps(&self) -> bool {
        self.cycle > 0 && !self.is_synced
    }

    /// This partition in a recreated topic. Requests in flight may reach it, because older versions
    /// identify topics by name.
    fn recreated(&self, incarnation: Incarnation) -> Self {
        let in_flight = self.batches.iter().filter(|(_, sent)| sent.outcome == Outcome::Unknown);
        Self {
            cycle: self.cycle,
            process_epoch: self.process_epoch,
            incarnation,
            is_synced: self.is_synced,
            is_compacted: self.is_compacted,
            keeps_tombstones: self.keeps_tombstones,
            start_max: match self.start_max {
                i64::MAX => i64::MAX,
                _ => self.pending_deletions.iter().copied().max().unwrap_or(0),
            },
            pending_deletions: self.pending_deletions.clone(),
            retention_bytes: self.retention_bytes,
            batches: in_flight.map(|(id, sent)| (*id, sent.clone())).collect(),
            ..Self::default()
        }
    }
}

impl History {
    pub(crate) fn partition(&mut self, tp: TopicPartition) -> &mut PartitionHistory {
        &mut self.topics[tp.0].partitions[tp.1]
    }

    /// The indexes of the topics that exist and are not being deleted.
    pub(crate) fn existing(&self) -> Vec<usize> {
        let exists = |topic: &TopicHistory| topic.exists && !topic.is_deleting;
        (0..self.topics.len()).filter(|&topic| exists(&self.topics[topic])).collect()
    }

    pub(crate) fn tick(&mut self) -> Clock {
        self.clock += 1;
        self.clock
    }

    /// Resets the topic's history for its next incarnation.
    pub(crate) fn on_topic_deleted(&mut self, topic: usize) {
        self.counts.topics_deleted += 1;
        let topic = &mut self.topics[topic];
        topic.past_ids.extend(topic.id.take());
        (topic.exists, topic.is_deleting) = (false, false);
        topic.incarnation += 1;
        for partition in &mut topic.partitions {
            *partition = partition.recreated(topic.incarnation);
        }
    }

    pub(crate) fn on_node_started(&mut self) {
        self.process_epoch += 1;
        let is_first = self.process_epoch == 1;
        for partition in self.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
            partition.process_epoch = self.process_epoch;
            // The log start offset is only checkpointed periodically.
            partition.start = 0;
            // Retention may have counted bytes that the crash has lost.
            partition.retention_bytes = partition.retention_bytes.filter(|_| is_first);
        }
    }

    /// The name of a partition, for error messages.
    pub(crate) fn name(&self, tp: TopicPartition) -> String {
        format!("{}-{}", self.topics[tp.0].name, tp.1)
    }

    pub(crate) fn by_name(&self, name: &str) -> Option<usize> {
        self.topics.iter().position(|topic| topic.name == name)
    }

    /// Resolves a response's topic. The id may be that of a deleted incarnation.
    pub(crate) fn by_name_or_id(&self, by_id: bool, name: &str, id: Uuid) -> Option<usize> {
        if !by_id {
            return self.by_name(name);
        }
        let has_id = |topic: &TopicHistory| topic.id == Some(id) || topic.past_ids.contains(&id);
        self.topics.iter().position(has_id)
    }

    pub(crate) fn on_power_loss(&mut self) {
        self.cycle += 1;
        for topic in &mut self.topics {
            for partition in &mut topic.partitions {
                partition.cycle = self.cycle;
                if !partition.is_synced {
                    partition.high_watermark = 0;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_id_round_trips_and_detects_corrupt_padding() {
        let id = RecordId { batch: 27, index: 3, count: 9 };
        let mut value = id.value(40);
        assert_eq!((value.len(), RecordId::read(&value)), (40, Some(id)));
        assert_eq!(RecordId::read(&id.value(0)), Some(id));
        value[39] = b'a';
        assert_eq!(RecordId::read(&value), None);
        assert_eq!(RecordId::read(b"27:x:9:"), None);
    }
}
