//! Produce: a batch for each of some partitions, with all acks, codecs and versions.

use base::{Offset, ProducerEpoch, ProducerId, Random};
use bytes::Bytes;
use protocol::produce_request::{PartitionProduceData, TopicProduceData};
use protocol::{ErrorCode, ProduceRequest, Records};
use records::{BatchBuilder, Compression, NewRecord, RecordHeader};

use super::{by_topic, decode_response, frame, sample_partitions, take_requested, tolerate};
use crate::checkers::durability;
use crate::checkers::watermark::Floor;
use crate::history::{History, Outcome, RecordId, SentBatch, has_tombstones};
use crate::ids::{BatchId, PowerCycle, TopicPartition};
use crate::violation::{Violation, ensure};

#[derive(Clone, Debug)]
pub(crate) struct Produce {
    version: i16,
    acks: i16,
    cycle: PowerCycle,
    batches: Vec<(TopicPartition, BatchId, Floor)>,
    request: ProduceRequest,
}

impl Produce {
    /// Draws batches, and records them in the history as sent.
    pub(crate) fn sample(random: &mut Random, history: &mut History, connection: u64) -> Self {
        let (tps, naming) = sample_partitions(random, history, 3);
        let version = naming.version(random, 3..=13, 12);
        let acks = [0, 1, 1, 1, -1, -1][random.below(6) as usize];
        Self::new(random, history, connection, &tps, version, acks)
    }

    pub(crate) fn new(
        random: &mut Random,
        history: &mut History,
        connection: u64,
        tps: &[TopicPartition],
        version: i16,
        acks: i16,
    ) -> Self {
        let mut batches = Vec::new();
        let mut data = Vec::new();
        for &tp in tps {
            // With `acks=0`, the checkers could not know whether a tombstone was written.
            let skips_id = acks == 0 && has_tombstones(history.next_batch);
            let id = history.next_batch + u64::from(skips_id);
            history.next_batch = id + 1;
            let count_max = if random.chance(20) { 40 } else { 4 };
            let count = 1 + random.below(count_max) as u32;
            let partition = history.partition(tp);
            batches.push((tp, id, Floor::of(partition)));
            partition.batches.insert(
                id,
                SentBatch { count, connection, after: None, outcome: Outcome::Unknown },
            );
            data.push((tp, batch(random, version, id, count, None)));
        }
        let topics = by_topic(data).into_iter().map(|(topic, partitions)| TopicProduceData {
            name: history.topics[topic].name.as_str().into(),
            topic_id: history.topics[topic].id.unwrap_or_default(),
            partition_data: partitions
                .into_iter()
                .map(|(index, bytes)| PartitionProduceData {
                    index: index as i32,
                    records: Some(Records::Bytes(bytes)),
                    ..PartitionProduceData::default()
                })
                .collect(),
            ..TopicProduceData::default()
        });
        let request = ProduceRequest {
            acks,
            timeout_ms: 5_000,
            topic_data: topics.collect(),
            ..ProduceRequest::default()
        };
        Self { version, acks, cycle: history.cycle, batches, request }
    }

    pub(crate) fn has_response(&self) -> bool {
        self.acks != 0
    }

    pub(crate) fn build(&self, correlation_id: i32) -> Bytes {
        frame(correlation_id, self.version, &self.request)
    }

    /// Each partition must appear once. Acknowledged offsets must match the history.
    pub(crate) fn classify(&self, bytes: &Bytes, history: &mut History) -> Result<(), Violation> {
        let response = decode_response::<ProduceRequest>(bytes, self.version)?;
        let mut remaining = self.batches.clone();
        for topic in &response.responses {
            let index = history.by_name_or_id(self.version >= 13, &topic.name, topic.topic_id);
            for partition in &topic.partition_responses {
                let tp = index.map(|topic| (topic, partition.index as usize));
                let (tp, batch, floor) =
                    take_requested(&mut remaining, partition, |it| Some(it.0) == tp)?;
                if partition.error_code == ErrorCode::NONE {
                    self.acknowledged(history, tp, batch, floor, partition.base_offset)?;
                } else {
                    tolerate(history, "Produce", partition.error_code)?;
                }
            }
        }
        ensure(remaining.is_empty(), || format!("Produce omits {remaining:?}: {response:?}"))
    }

    fn acknowledged(
        &self,
        history: &mut History,
        tp: TopicPartition,
        batch: BatchId,
        floor: Floor,
        base_offset: i64,
    ) -> Result<(), Violation> {
        history.counts.acknowledged += 1;
        let name = history.name(tp);
        let at = |violation: Violation| Violation(format!("{name}: {violation}"));
        let partition = history.partition(tp);
        if floor.may_be_recreated(partition) {
            return Ok(());
        }
        floor.check_new(partition, base_offset).map_err(at)?;
        durability::acknowledge(partition, self.cycle, batch, base_offset).map_err(at)
    }
}

/// Encodes a batch. `producer` has an idempotent producer's id, epoch and base sequence.
pub(crate) fn batch(
    random: &mut Random,
    version: i16,
    id: BatchId,
    count: u32,
    producer: Option<(ProducerId, ProducerEpoch, i32)>,
) -> Bytes {
    let compression = match random.below(12) {
        0 => Compression::Gzip { level: -1 },
        1 => Compression::Snappy,
        2 => Compression::Lz4,
        3 if version >= 7 => Compression::Zstd { level: 3 },
        _ => Compression::None,
    };
    let bytes = match random.below(20) {
        // The smallest segments hold either of these.
        0 if count <= 4 => 20_000,
        0..4 => 2_000,
        _ => random.below(200),
    };
    let mut builder = BatchBuilder::new(Offset(0), compression);
    if let Some((id, epoch, sequence)) = producer {
        builder = builder.producer(id, epoch, sequence);
    }
    for index in 0..count {
        let record = RecordId { batch: id, index, count };
        let (key, name) = (record.key_bytes(), record.value(bytes as usize));
        let timestamp = 1_767_225_600_000 + random.below(100_000) as i64;
        let (key, name) = (Some(&key[..]), Some(&name[..]));
        let header = [RecordHeader { key: b"name", value: name }];
        let (value, headers) =
            if record.is_tombstone() { (None, &header[..]) } else { (name, &[][..]) };
        builder.append(&NewRecord { timestamp, key, value, headers });
    }
    builder.build().bytes().clone()
}
