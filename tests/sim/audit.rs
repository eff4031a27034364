//! The audit of a single node after the faults: compares all logs and committed offsets with the
//! history, and requires that every partition accepts a write.

use std::collections::{BTreeMap, BTreeSet};

use base::{Duration, TopicId};

use crate::checkers::{compacted, durability, order};
use crate::history::{Collected, History, RecordId};
use crate::ids::TopicPartition;
use crate::node::Node;
use crate::operations::{
    CreateTopic, DeleteTopic, Fetch, ListOffsets, Membership, Metadata, NODE, OffsetFetch,
    Operation, Produce,
};
use crate::single::SingleRun;
use crate::violation::{Violation, ensure};

const FETCH_BYTES_MAX: i32 = 1 << 20;
/// Reads from random offsets in each log.
const RANDOM_READS: usize = 4;
/// Attempts to read a log whose start offset advances during the read.
const READ_ATTEMPTS_MAX: u32 = 10;
/// The time for the high watermark to reach the log end offset.
const HIGH_WATERMARK_DELAY: Duration = Duration::from_secs(1);
/// The time for directory moves to finish after the faults.
const MOVE_TIMEOUT: Duration = Duration::from_secs(60);
/// Attempts, 10 ms apart, until the node leads all partitions.
const ATTEMPTS_MAX: u32 = 1_000;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct PartitionDirectory {
    directory: String,
    name: String,
}

impl<N: Node> SingleRun<N> {
    /// Audits the node, over a connection of its own.
    pub(crate) fn audit(&mut self) -> Result<(), Violation> {
        self.workload.history.faults_ended = false;
        let auditor = self.auditor()?;
        self.await_leaders(auditor)?;
        self.await_moves()?;
        self.workload.history.faults_ended = true;
        let metadata = Metadata::new(&self.workload.history, 12, true);
        self.execute(auditor, Operation::Metadata(metadata))?;
        self.check_groups(auditor)?;
        let tps: Vec<TopicPartition> = tps(&self.workload.history);
        let mut logs = BTreeMap::new();
        for &tp in &tps {
            let mut log = self.read_log(auditor, tp)?;
            let partition = self.workload.history.partition(tp);
            if durability::check_size(partition, log.bytes).is_err() {
                // As in Kafka, retention also counts the bytes above the high watermark.
                self.run_for(HIGH_WATERMARK_DELAY)?;
                log = self.read_log(auditor, tp)?;
            }
            let name = self.workload.history.name(tp);
            let at = |violation: Violation| Violation(format!("{name}: {violation}"));
            let partition = self.workload.history.partition(tp);
            let compacted = durability::check_log(partition, &log.records).map_err(at)?;
            durability::check_size(partition, log.bytes).map_err(at)?;
            order::check(partition, &log.records).map_err(at)?;
            self.workload.history.counts.compacted += compacted;
            self.read_random_offsets(auditor, tp, &log.records)?;
            logs.insert(tp, log.records);
        }
        if self.workload.history.has_all_apis {
            self.read_in_session(auditor, &tps, &logs)?;
        }
        for &tp in &tps {
            self.append_one(auditor, tp)?;
        }
        Ok(())
    }

    /// Completes deletions, creates missing topics, and waits until every partition has a leader.
    pub(crate) fn await_leaders(&mut self, auditor: usize) -> Result<(), Violation> {
        for _ in 0..ATTEMPTS_MAX {
            if let Some((topic, id)) = self.pending_topic_deletion() {
                let delete = DeleteTopic::new(&mut self.workload.history, topic, id);
                self.execute(auditor, Operation::DeleteTopic(delete))?;
            } else if self.workload.history.topics.iter().any(|topic| !topic.exists) {
                let create = CreateTopic::sample(&mut self.env.random, &self.workload.history);
                self.execute(auditor, Operation::CreateTopic(create))?;
            } else {
                let before = self.workload.history.errors;
                let metadata = Metadata::new(&self.workload.history, 12, true);
                self.execute(auditor, Operation::Metadata(metadata))?;
                for tp in tps(&self.workload.history) {
                    let start = self.workload.history.partition(tp).start;
                    let fetch =
                        Fetch::new(&self.workload.history, &[(tp, start)], 12, 0, FETCH_BYTES_MAX);
                    self.execute(auditor, Operation::Fetch(fetch))?;
                }
                self.check_groups(auditor)?;
                if self.workload.history.errors == before {
                    return Ok(());
                }
            }
            self.run_for(Duration::from_millis(10))?;
        }
        let error = &self.workload.history.last_error;
        Err(Violation(format!("a partition has no leader: {error}")))
    }

    /// Waits for all directory moves, then checks that each partition has one log.
    fn await_moves(&mut self) -> Result<(), Violation> {
        let until = self.now() + MOVE_TIMEOUT;
        loop {
            let directories = self.partition_directories();
            let moving = directories.iter().find(|path| path.name.ends_with("-future"));
            let Some(moving) = moving else { break };
            ensure(self.now() < until, || format!("{moving:?} is never promoted"))?;
            self.run_for(Duration::from_millis(10))?;
        }
        let mut known = BTreeMap::new();
        for PartitionDirectory { directory, name } in self.partition_directories() {
            let other = known.insert(name.clone(), directory.clone());
            let is_log = !name.contains('.');
            ensure(other.is_none() || !is_log, || {
                format!("{name} is in {directory} and in {}", other.unwrap_or_default())
            })?;
        }
        Ok(())
    }

    fn partition_directories(&mut self) -> BTreeSet<PartitionDirectory> {
        let files = self.env.world.disk(NODE).files();
        let directories = files.iter().filter_map(|file| {
            let path = file.parent().filter(|path| path.components().count() == 3)?;
            let directory = path.parent()?.display().to_string();
            Some(PartitionDirectory {
                directory,
                name: path.file_name()?.to_string_lossy().into_owned(),
            })
        });
        directories.collect()
    }

    /// Fetches and checks the committed offsets of every group.
    fn check_groups(&mut self, auditor: usize) -> Result<(), Violation> {
        for group in 0..self.workload.history.groups.len() {
            let find = Membership::find(&mut self.env.random, &self.workload.history, group);
            self.execute(auditor, Operation::Membership(find))?;
            let tps = self.workload.history.groups[group].tps.clone();
            let fetch =
                OffsetFetch::new(&mut self.env.random, &mut self.workload.history, group, &tps);
            self.execute(auditor, Operation::OffsetFetch(fetch))?;
        }
        Ok(())
    }

    /// A fetch session must return the same records as sessionless fetches.
    fn read_in_session(
        &mut self,
        auditor: usize,
        tps: &[TopicPartition],
        logs: &BTreeMap<TopicPartition, Vec<(i64, RecordId)>>,
    ) -> Result<(), Violation> {
        self.workload.history.collected = Some(BTreeMap::new());
        let count = |history: &History| -> i64 {
            history.collected.iter().flat_map(|all| all.values()).map(|log| log.next).sum()
        };
        loop {
            let before = count(&self.workload.history);
            let fetch = self.workload.session_fetch(auditor, tps);
            self.execute(auditor, fetch)?;
            // Like a consumer, it resets to the log start offset if that has passed its position.
            if count(&self.workload.history) == before
                && !self.refresh_start_offsets(auditor, tps)?
            {
                break;
            }
        }
        let mut collected = self.workload.history.collected.take().unwrap_or_default();
        for (tp, log) in logs {
            let name = self.workload.history.name(*tp);
            // Since the first read, retention may have run and `acks=0` writes may have arrived.
            let deletes_records = self.workload.history.partition(*tp).start_max == i64::MAX;
            let read = collected.remove(tp).unwrap_or_default().records;
            let partition = self.workload.history.partition(*tp);
            if partition.is_compacted {
                // Compaction may have run too.
                compacted::check_none_reappeared(partition, &read)
                    .and_then(|()| compacted::check_retained(partition, log, &read))
                    .map_err(|violation| Violation(format!("{name} in a session: {violation}")))?;
                continue;
            }
            // So may a DeleteRecords request whose client has disconnected.
            let start = partition.start;
            let retained = |records: &[(i64, RecordId)]| -> Vec<(i64, RecordId)> {
                records.iter().filter(|(at, _)| *at >= start).copied().collect()
            };
            ensure(deletes_records || retained(&read).starts_with(&retained(log)), || {
                let (read, all) = (read.len(), log.len());
                format!("{name} has {all} records, but a fetch session returns {read}")
            })?;
        }
        Ok(())
    }

    /// Fetches the log start offsets. Returns whether any has advanced.
    fn refresh_start_offsets(
        &mut self,
        auditor: usize,
        tps: &[TopicPartition],
    ) -> Result<bool, Violation> {
        let mut has_moved = false;
        for &tp in tps {
            let before = self.workload.history.partition(tp).start;
            let start_of = ListOffsets::start_of(&self.workload.history, tp);
            self.execute(auditor, Operation::ListOffsets(start_of))?;
            has_moved |= self.workload.history.partition(tp).start > before;
        }
        Ok(has_moved)
    }

    /// A topic whose deletion is unacknowledged.
    fn pending_topic_deletion(&self) -> Option<(usize, TopicId)> {
        let mut topics = self.workload.history.topics.iter().enumerate();
        topics
            .find_map(|(index, topic)| topic.id.filter(|_| topic.is_deleting).map(|id| (index, id)))
    }

    /// Reads a whole partition, and retries if its start offset advances meanwhile.
    fn read_log(&mut self, auditor: usize, tp: TopicPartition) -> Result<Collected, Violation> {
        for _ in 0..READ_ATTEMPTS_MAX {
            let log = self.try_read_log(auditor, tp)?;
            let partition = self.workload.history.partition(tp);
            // In a compacted log, a tail lost to a power loss is indistinguishable from a gap.
            // A log also ends in a gap if the segment after it has lost all its batches.
            let may_end_in_gap = partition.is_compacted || partition.may_have_gaps();
            if log.next.max(partition.start) == partition.high_watermark || may_end_in_gap {
                return Ok(log);
            }
        }
        let name = self.workload.history.name(tp);
        let partition = self.workload.history.partition(tp);
        let (start, high_watermark) = (partition.start, partition.high_watermark);
        Err(Violation(format!(
            "{name} is not readable from {start} to its high watermark {high_watermark}"
        )))
    }

    fn try_read_log(&mut self, auditor: usize, tp: TopicPartition) -> Result<Collected, Violation> {
        let start_of = ListOffsets::start_of(&self.workload.history, tp);
        self.execute(auditor, Operation::ListOffsets(start_of))?;
        let mut offset = self.workload.history.partition(tp).start;
        self.workload.history.collected = Some(BTreeMap::new());
        loop {
            let from = [(tp, offset)];
            let fetch = Fetch::new(&self.workload.history, &from, 13, 0, FETCH_BYTES_MAX);
            self.execute(auditor, Operation::Fetch(fetch))?;
            let collected = self.workload.history.collected.as_ref().and_then(|all| all.get(&tp));
            let next = collected.map_or(offset, |log| log.next);
            if next == offset {
                break;
            }
            offset = next;
        }
        let collected = self.workload.history.collected.take().unwrap_or_default();
        Ok(collected.into_values().next().unwrap_or_default())
    }

    /// Reads from offsets across a log, to exercise its indexes.
    fn read_random_offsets(
        &mut self,
        auditor: usize,
        tp: TopicPartition,
        log: &[(i64, RecordId)],
    ) -> Result<(), Violation> {
        for turn in 0..RANDOM_READS.min(log.len()) {
            let drawn = self.env.random.below(log.len() as u64) as usize;
            let index = (turn * log.len() + drawn) / RANDOM_READS.min(log.len());
            let (offset, record) = log[index];
            self.workload.history.collected = Some(BTreeMap::new());
            let fetch = Fetch::new(&self.workload.history, &[(tp, offset)], 13, 0, 1);
            self.execute(auditor, Operation::Fetch(fetch))?;
            let found = self.workload.history.collected.take().unwrap_or_default();
            let found = found.get(&tp).and_then(|read| read.records.first()).copied();
            let name = self.workload.history.name(tp);
            let partition = self.workload.history.partition(tp);
            // The record may have been deleted or compacted since.
            let deletes_records = partition.start_max > offset;
            let newer = log[index + 1..].iter().any(|(_, newer)| newer.key() == record.key());
            let is_compactable = partition.is_compacted && (newer || record.is_tombstone());
            ensure(deletes_records || is_compactable || found == Some((offset, record)), || {
                format!("{name} has {record:?} at {offset}, but a fetch returns {found:?}")
            })?;
        }
        Ok(())
    }

    /// The partition must accept a batch and return it.
    fn append_one(&mut self, auditor: usize, tp: TopicPartition) -> Result<(), Violation> {
        let connection = self.workload.users[auditor].connection;
        let offset = self.workload.history.partition(tp).high_watermark;
        let history = &mut self.workload.history;
        let tps = [tp];
        let produce = Produce::new(&mut self.env.random, history, connection, &tps, 9, -1);
        self.execute(auditor, Operation::Produce(produce))?;
        let high_watermark = self.workload.history.partition(tp).high_watermark;
        ensure(high_watermark > offset, || "an append did not grow the log".to_owned())?;
        self.workload.history.collected = Some(BTreeMap::new());
        let from = [(tp, offset)];
        let fetch = Fetch::new(&self.workload.history, &from, 12, 500, FETCH_BYTES_MAX);
        self.execute(auditor, Operation::Fetch(fetch))?;
        let found = self.workload.history.collected.take().unwrap_or_default();
        let first = found.get(&tp).and_then(|log| log.records.first());
        // Retention may already have deleted the batch.
        let is_gone = self.workload.history.partition(tp).start_max > offset;
        ensure(is_gone || first.is_some_and(|(first, _)| *first == offset), || {
            format!("a batch was acknowledged at {offset} and a fetch from there is empty")
        })
    }
}

fn tps(history: &History) -> Vec<TopicPartition> {
    let topics = history.topics.iter().enumerate();
    topics
        .flat_map(|(topic, plan)| {
            (0..plan.partitions.len()).map(move |partition| (topic, partition))
        })
        .collect()
}
