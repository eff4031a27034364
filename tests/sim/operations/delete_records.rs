//! DeleteRecords: advances the log start offsets of random partitions.

use base::Random;
use bytes::Bytes;
use protocol::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use protocol::{DeleteRecordsRequest, ErrorCode};

use super::{by_topic, decode_response, frame, sample_matching, take_requested, tolerate, version};
use crate::checkers::watermark::Floor;
use crate::history::{History, TopicHistory};
use crate::ids::TopicPartition;
use crate::violation::{Violation, ensure};

#[derive(Clone, Debug)]
pub(crate) struct DeleteRecords {
    version: i16,
    partitions: Vec<(TopicPartition, i64, Floor)>,
    request: DeleteRecordsRequest,
}

impl DeleteRecords {
    /// Draws offsets up to the known high watermarks.
    pub(crate) fn sample(random: &mut Random, history: &mut History) -> Self {
        // The request can only name topics by name.
        let is_eligible = |topic: &TopicHistory| topic.incarnation == 0 && topic.deletes_records;
        let tps = sample_matching(random, history, 2, is_eligible).into_iter();
        let partitions = tps.map(|tp| {
            let partition = history.partition(tp);
            let from = partition.start.min(partition.high_watermark);
            let room = (partition.high_watermark - from) as u64;
            (tp, from + random.below(room + 1) as i64)
        });
        let partitions = partitions.collect();
        let version = version(random, 0..=2);
        Self::new(history, version, partitions)
    }

    /// Records the deletions in the history as pending.
    pub(crate) fn new(
        history: &mut History,
        version: i16,
        tps: Vec<(TopicPartition, i64)>,
    ) -> Self {
        let partitions = tps.iter().map(|&(tp, before)| {
            let partition = history.partition(tp);
            partition.start_max = partition.start_max.max(before);
            partition.pending_deletions.push(before);
            partition.retention_bytes = None;
            (tp, before, Floor::of(partition))
        });
        let partitions: Vec<(TopicPartition, i64, Floor)> = partitions.collect();
        let topics = by_topic(tps).into_iter().map(|(topic, partitions)| DeleteRecordsTopic {
            name: history.topics[topic].name.as_str().into(),
            partitions: partitions
                .into_iter()
                .map(|(partition, offset)| DeleteRecordsPartition {
                    partition_index: partition as i32,
                    offset,
                    ..DeleteRecordsPartition::default()
                })
                .collect(),
            ..DeleteRecordsTopic::default()
        });
        let request = DeleteRecordsRequest {
            topics: topics.collect(),
            timeout_ms: 5_000,
            ..DeleteRecordsRequest::default()
        };
        Self { version, partitions, request }
    }

    pub(crate) fn build(&self, correlation_id: i32) -> Bytes {
        frame(correlation_id, self.version, &self.request)
    }

    /// Each low watermark must have reached the requested offset.
    pub(crate) fn classify(&self, bytes: &Bytes, history: &mut History) -> Result<(), Violation> {
        let response = decode_response::<DeleteRecordsRequest>(bytes, self.version)?;
        let mut remaining = self.partitions.clone();
        for topic in &response.topics {
            let index = history.by_name(&topic.name);
            for partition in &topic.partitions {
                let tp = index.map(|topic| (topic, partition.partition_index as usize));
                let (tp, before, floor) =
                    take_requested(&mut remaining, partition, |it| Some(it.0) == tp)?;
                let low_watermark = partition.low_watermark;
                let name = history.name(tp);
                let known = history.partition(tp);
                let end = floor.end(known).filter(|_| !floor.may_be_recreated(known));
                match partition.error_code {
                    ErrorCode::NONE => {}
                    // A power loss or a topic deletion may have lowered the high watermark.
                    ErrorCode::OFFSET_OUT_OF_RANGE if end.is_none_or(|end| end < before) => {
                        continue;
                    }
                    code => {
                        tolerate(history, "DeleteRecords", code)?;
                        continue;
                    }
                }
                let known = history.partition(tp);
                let done = known.pending_deletions.iter().position(|offset| *offset == before);
                done.map(|done| known.pending_deletions.swap_remove(done));
                if floor.may_be_recreated(known) {
                    continue;
                }
                ensure(low_watermark >= before, || {
                    format!("{name} begins at {low_watermark} after a deletion up to {before}")
                })?;
                let moved = floor
                    .check_start(known, low_watermark)
                    .map_err(|violation| Violation(format!("{name}: {violation}")))?;
                history.counts.start_advances += u64::from(moved);
            }
        }
        ensure(remaining.is_empty(), || format!("DeleteRecords omits {remaining:?}"))
    }
}
