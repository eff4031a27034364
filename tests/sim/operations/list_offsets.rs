//! ListOffsets: the earliest or latest offsets of random partitions.

use base::Random;
use bytes::Bytes;
use protocol::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use protocol::list_offsets_response::ListOffsetsPartitionResponse;
use protocol::{ErrorCode, ListOffsetsRequest};

use super::{by_topic, decode_response, frame, sample_matching, take_requested, tolerate, version};
use crate::checkers::watermark::Floor;
use crate::history::History;
use crate::ids::TopicPartition;
use crate::planted_faults::PlantedFault;
use crate::violation::{Violation, ensure};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum OffsetSpec {
    Latest = -1,
    Earliest = -2,
}

#[derive(Clone, Debug)]
pub(crate) struct ListOffsets {
    version: i16,
    spec: OffsetSpec,
    partitions: Vec<(TopicPartition, Floor)>,
    request: ListOffsetsRequest,
}

impl ListOffsets {
    pub(crate) fn sample(random: &mut Random, history: &History) -> Self {
        let tps = sample_matching(random, history, 3, |topic| topic.incarnation == 0);
        let spec = if random.chance(70) { OffsetSpec::Latest } else { OffsetSpec::Earliest };
        Self::new(history, tps, version(random, 1..=10), spec)
    }

    pub(crate) fn start_of(history: &History, tp: TopicPartition) -> Self {
        Self::new(history, vec![tp], 5, OffsetSpec::Earliest)
    }

    fn new(history: &History, tps: Vec<TopicPartition>, version: i16, spec: OffsetSpec) -> Self {
        let partitions: Vec<(TopicPartition, Floor)> =
            tps.iter().map(|&tp| (tp, Floor::of(&history.topics[tp.0].partitions[tp.1]))).collect();
        let list = by_topic(tps.into_iter().map(|tp| (tp, ())).collect());
        let topics = list.into_iter().map(|(topic, partitions)| ListOffsetsTopic {
            name: history.topics[topic].name.as_str().into(),
            partitions: partitions
                .into_iter()
                .map(|(partition, ())| ListOffsetsPartition {
                    partition_index: partition as i32,
                    timestamp: spec as i64,
                    ..ListOffsetsPartition::default()
                })
                .collect(),
            ..ListOffsetsTopic::default()
        });
        let request = ListOffsetsRequest {
            replica_id: -1,
            topics: topics.collect(),
            ..ListOffsetsRequest::default()
        };
        Self { version, spec, partitions, request }
    }

    pub(crate) fn build(&self, correlation_id: i32) -> Bytes {
        frame(correlation_id, self.version, &self.request)
    }

    /// Each offset must respect the partition's [`Floor`].
    pub(crate) fn classify(&self, bytes: &Bytes, history: &mut History) -> Result<(), Violation> {
        let response = decode_response::<ListOffsetsRequest>(bytes, self.version)?;
        let mut remaining = self.partitions.clone();
        for topic in &response.topics {
            let index = history.by_name(&topic.name);
            for partition in &topic.partitions {
                let tp = index.map(|topic| (topic, partition.partition_index as usize));
                let (tp, floor) = take_requested(&mut remaining, partition, |it| Some(it.0) == tp)?;
                let name = history.name(tp);
                self.classify_partition(history, tp, floor, partition)
                    .map_err(|violation| Violation(format!("{name}: {violation}")))?;
            }
        }
        ensure(remaining.is_empty(), || format!("ListOffsets omits {remaining:?}"))
    }

    fn classify_partition(
        &self,
        history: &mut History,
        tp: TopicPartition,
        floor: Floor,
        result: &ListOffsetsPartitionResponse,
    ) -> Result<(), Violation> {
        if result.error_code != ErrorCode::NONE {
            return tolerate(history, "ListOffsets", result.error_code);
        }
        let planted = history.planted;
        let partition = history.partition(tp);
        if floor.may_be_recreated(partition) {
            return Ok(());
        }
        match self.spec {
            OffsetSpec::Latest => floor.check(partition, result.offset),
            OffsetSpec::Earliest => {
                let offset = if planted == Some(PlantedFault::LogStartRegresses) {
                    0
                } else {
                    result.offset
                };
                let moved = floor.check_start(partition, offset)?;
                history.counts.start_advances += u64::from(moved);
                Ok(())
            }
        }
    }
}
