//! Fetch without a session, from the client's position, the log start or the high watermark.

use std::collections::BTreeMap;

use base::Random;
use bytes::Bytes;
use protocol::fetch_request::{FetchPartition, FetchTopic};
use protocol::fetch_response::PartitionData;
use protocol::{ErrorCode, FetchRequest, Records};

use super::{by_topic, decode_response, frame, sample_partitions, take_requested, tolerate};
use crate::checkers::watermark::Floor;
use crate::checkers::{contiguity, durability};
use crate::history::{History, Outcome, RecordId};
use crate::ids::{PowerCycle, TopicPartition};
use crate::planted_faults::PlantedFault;
use crate::violation::{Violation, ensure};

/// The first version whose response has the log start offset.
const LOG_START_FIRST_VERSION: i16 = 5;

/// The next offset that a client reads, for each partition that it reads.
pub(crate) type Positions = BTreeMap<TopicPartition, i64>;

#[derive(Clone, Debug)]
pub(crate) struct Fetch {
    version: i16,
    cycle: PowerCycle,
    partitions: Vec<(TopicPartition, i64, Floor)>,
    request: FetchRequest,
}

impl Fetch {
    pub(crate) fn sample(random: &mut Random, history: &History, positions: &Positions) -> Self {
        let (tps, naming) = sample_partitions(random, history, 4);
        let from = tps.into_iter().map(|tp| {
            let partition = &history.topics[tp.0].partitions[tp.1];
            let offset = match random.below(10) {
                0 => partition.start,
                1 => partition.high_watermark,
                _ => positions.get(&tp).copied().unwrap_or(partition.start),
            };
            (tp, offset)
        });
        let from: Vec<(TopicPartition, i64)> = from.collect();
        let version = naming.version(random, 4..=18, 12);
        let wait_ms = [0, 10, 100, 500][random.below(4) as usize];
        let bytes_min = [0, 1, 1, 5_000][random.below(4) as usize];
        let bytes_max = [1, 3_000, 1 << 20][random.below(3) as usize];
        let mut fetch = Self::new(history, &from, version, wait_ms, bytes_max);
        fetch.request.min_bytes = bytes_min;
        fetch.request.max_bytes = [1, 10_000, 1 << 20][random.below(3) as usize];
        fetch
    }

    pub(crate) fn new(
        history: &History,
        from: &[(TopicPartition, i64)],
        version: i16,
        wait_ms: i32,
        bytes_max: i32,
    ) -> Self {
        let partitions = from.iter().map(|&(tp, offset)| {
            let partition = &history.topics[tp.0].partitions[tp.1];
            (tp, offset, Floor::of(partition))
        });
        let request = FetchRequest {
            max_wait_ms: wait_ms,
            min_bytes: 1,
            topics: fetch_topics(history, from.to_vec(), bytes_max),
            ..FetchRequest::default()
        };
        Self { version, cycle: history.cycle, partitions: partitions.collect(), request }
    }

    pub(crate) fn build(&self, correlation_id: i32) -> Bytes {
        frame(correlation_id, self.version, &self.request)
    }

    /// Each partition must appear once, with records that match the history.
    pub(crate) fn classify(
        &self,
        bytes: &Bytes,
        history: &mut History,
        positions: &mut Positions,
    ) -> Result<(), Violation> {
        let response = decode_response::<FetchRequest>(bytes, self.version)?;
        if response.error_code != ErrorCode::NONE {
            return tolerate(history, "Fetch", response.error_code);
        }
        let mut remaining = self.partitions.clone();
        for topic in &response.responses {
            let index = history.by_name_or_id(self.version >= 13, &topic.topic, topic.topic_id);
            for data in &topic.partitions {
                let tp = index.map(|topic| (topic, data.partition_index as usize));
                let (tp, offset, floor) =
                    take_requested(&mut remaining, data, |it| Some(it.0) == tp)?;
                let next =
                    classify_partition(self.version, self.cycle, data, history, tp, offset, floor)?;
                match next {
                    Next::Offset(next) => {
                        let position = positions.entry(tp).or_insert(next);
                        *position = next.max(*position);
                    }
                    Next::Reset => {
                        positions.remove(&tp);
                    }
                    Next::Unchanged => {}
                }
            }
        }
        ensure(remaining.is_empty(), || format!("Fetch omits {remaining:?}"))
    }
}

/// The topics of a request that reads each partition from the given offset.
pub(super) fn fetch_topics(
    history: &History,
    from: Vec<(TopicPartition, i64)>,
    partition_max_bytes: i32,
) -> Vec<FetchTopic> {
    let partition = |(index, fetch_offset): (usize, i64)| FetchPartition {
        partition: index as i32,
        fetch_offset,
        partition_max_bytes,
        ..FetchPartition::default()
    };
    let topics = by_topic(from).into_iter().map(|(topic, partitions)| FetchTopic {
        topic: history.topics[topic].name.as_str().into(),
        topic_id: history.topics[topic].id.unwrap_or_default(),
        partitions: partitions.into_iter().map(partition).collect(),
        ..FetchTopic::default()
    });
    topics.collect()
}

/// A consumer's position after a fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Next {
    Offset(i64),
    /// The fetch failed with a retriable error.
    Unchanged,
    /// The offset is out of range, or the topic may have been deleted.
    Reset,
}

/// Checks one partition of a response, and records it in the history.
pub(super) fn classify_partition(
    version: i16,
    cycle: PowerCycle,
    data: &PartitionData,
    history: &mut History,
    tp: TopicPartition,
    offset: i64,
    floor: Floor,
) -> Result<Next, Violation> {
    let name = history.name(tp);
    classify_data(version, cycle, data, history, tp, offset, floor)
        .map_err(|violation| Violation(format!("{name}: {violation}")))
}

fn classify_data(
    version: i16,
    cycle: PowerCycle,
    data: &PartitionData,
    history: &mut History,
    tp: TopicPartition,
    offset: i64,
    floor: Floor,
) -> Result<Next, Violation> {
    if floor.may_be_recreated(history.partition(tp)) {
        return Ok(Next::Reset);
    }
    match data.error_code {
        ErrorCode::NONE => {}
        ErrorCode::OFFSET_OUT_OF_RANGE => {
            floor.check_out_of_range(history.partition(tp), offset)?;
            return Ok(Next::Reset);
        }
        code => return tolerate(history, "Fetch", code).map(|()| Next::Unchanged),
    }
    let records = match &data.records {
        Some(Records::Bytes(bytes)) => bytes.clone(),
        _ => Bytes::new(),
    };
    let is_compacted = history.partition(tp).is_compacted;
    // A response has batches of one segment. `durability` checks what a gap before them has taken.
    let first =
        contiguity::first_offset(&records).filter(|_| history.partition(tp).may_have_gaps());
    let from = first.map_or(offset, |first| first.max(offset));
    let mut found = contiguity::read(from, &records, is_compacted)?;
    history.counts.read += found.records.len() as u64;
    if history.collected.is_some() && is_compacted {
        falsify(history, tp, offset, &mut found.records);
    }
    if let Some(collected) = &mut history.collected {
        let read = collected.entry(tp).or_default();
        read.bytes += contiguity::complete_bytes(&records);
        read.records.extend(&found.records);
        read.next = found.next;
    }
    let partition = history.partition(tp);
    if version >= LOG_START_FIRST_VERSION {
        floor.check_start(partition, data.log_start_offset)?;
    }
    floor.check(partition, data.high_watermark)?;
    let next = found.next;
    ensure(next <= data.high_watermark.max(offset), || {
        format!("records up to {next} were sent, past the high watermark {data:?}")
    })?;
    for &(at, record) in &found.records {
        durability::observe(partition, cycle, at, record)?;
    }
    Ok(Next::Offset(next))
}

/// Applies a planted compaction bug to the records that an audit has read.
fn falsify(history: &mut History, tp: TopicPartition, from: i64, found: &mut Vec<(i64, RecordId)>) {
    match history.planted {
        Some(PlantedFault::LatestRecordLost) => {
            // Other rules cover tombstones and the first record of a response.
            if let [_, .., (_, last)] = found[..]
                && !last.is_tombstone()
            {
                found.pop();
            }
        }
        Some(PlantedFault::TombstoneRemovedEarly) => {
            found.retain(|(_, record)| !record.is_tombstone())
        }
        Some(PlantedFault::DeletedRecordReappears) => {
            let partition = history.partition(tp);
            let newest =
                |record: RecordId| found.iter().rev().find(|it| it.1.key() == record.key());
            let mut tombstones = found.iter().filter(|it| it.1.is_tombstone());
            let Some(&(deleted, tombstone)) = tombstones.find(|it| newest(it.1) == Some(*it))
            else {
                return;
            };
            let acknowledged = partition.batches.iter().filter_map(|(&batch, sent)| {
                let Outcome::Acknowledged { base_offset, .. } = sent.outcome else { return None };
                Some((batch, sent.count, base_offset))
            });
            let mut records = acknowledged.flat_map(|(batch, count, base)| {
                let record = move |index| RecordId { batch, index, count };
                (0..count).map(move |index| (base + i64::from(index), record(index)))
            });
            let old = records.find(|(offset, record)| {
                let is_old = (from..deleted).contains(offset) && !record.is_tombstone();
                is_old && record.key() == tombstone.key() && !partition.keeps_tombstones
            });
            if let Some(old) = old {
                found.retain(|(_, record)| record.key() != tombstone.key());
                found.push(old);
                found.sort_unstable();
            }
        }
        _ => {}
    }
}
