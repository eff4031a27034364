//! The requests of an idempotent producer: InitProducerId, and Produce with retries.

use base::{ProducerEpoch, ProducerId, Random};
use bytes::Bytes;
use protocol::produce_request::{PartitionProduceData, TopicProduceData};
use protocol::{ErrorCode, InitProducerIdRequest, ProduceRequest, Records};

use super::produce::batch;
use super::{Operation, decode_response, frame, sample_matching, tolerate, version};
use crate::checkers::durability;
use crate::checkers::watermark::Floor;
use crate::history::{History, Outcome, SentBatch};
use crate::ids::{BatchId, PowerCycle, TopicPartition};
use crate::producers::{Next, Pending, Producer, SequenceError};
use crate::violation::{Violation, ensure};

#[derive(Clone, Debug)]
pub(crate) struct InitProducerId {
    version: i16,
}

#[derive(Clone, Debug)]
pub(crate) struct IdempotentProduce {
    producer_id: i64,
    version: i16,
    cycle: PowerCycle,
    tp: TopicPartition,
    batch: BatchId,
    floor: Floor,
    request: ProduceRequest,
}

/// The producer's next request, unless it has to wait.
pub(crate) fn sample(
    random: &mut Random,
    history: &mut History,
    producer: &mut Producer,
    connection: u64,
) -> Option<Operation> {
    // Deleting a topic or its records can reset the producer state.
    let tp = history.has_all_apis.then(|| {
        sample_matching(random, history, 1, |topic| !topic.may_be_deleted && !topic.deletes_records)
            .first()
            .copied()
    });
    let tp = tp.flatten()?;
    let next = producer.next(random, connection, tp, history.cycle);
    match next {
        Next::Wait => None,
        Next::InitProducerId => {
            let version = version(random, 0..=5);
            Some(Operation::InitProducerId(InitProducerId { version }))
        }
        Next::Retry(pending) => {
            let cycle = history.cycle;
            history.partition(tp).resent.insert(pending.batch, cycle);
            Some(produce(random, history, producer, tp, &pending))
        }
        Next::New => {
            let pending = new_batch(random, history, producer, tp);
            let operation = produce(random, history, producer, tp, &pending);
            producer.sent(tp, pending);
            Some(operation)
        }
    }
}

fn new_batch(
    random: &mut Random,
    history: &mut History,
    producer: &mut Producer,
    tp: TopicPartition,
) -> Pending {
    let id = history.next_batch;
    history.next_batch += 1;
    let count = 1 + random.below(4) as u32;
    let connection = producer.sender();
    let producer_id = ProducerId(producer.id.expect("the producer is initialized"));
    let queue = producer.queue(random, tp);
    let sequence = queue.next_sequence;
    queue.next_sequence = records::increment_sequence(sequence, count as i32);
    let after = queue.newest;
    let partition = history.partition(tp);
    let floor = Floor::of(partition);
    partition.batches.insert(id, SentBatch { count, connection, after, outcome: Outcome::Unknown });
    let numbers = Some((producer_id, ProducerEpoch(0), sequence));
    Pending { batch: id, bytes: batch(random, 7, id, count, numbers), floor }
}

fn produce(
    random: &mut Random,
    history: &History,
    producer: &Producer,
    tp: TopicPartition,
    pending: &Pending,
) -> Operation {
    let data = PartitionProduceData {
        index: tp.1 as i32,
        records: Some(Records::Bytes(pending.bytes.clone())),
        ..PartitionProduceData::default()
    };
    let topic = TopicProduceData {
        name: history.topics[tp.0].name.as_str().into(),
        partition_data: vec![data],
        ..TopicProduceData::default()
    };
    Operation::IdempotentProduce(IdempotentProduce {
        producer_id: producer.id.expect("the producer is initialized"),
        version: version(random, 7..=12),
        cycle: history.cycle,
        tp,
        batch: pending.batch,
        floor: pending.floor,
        request: ProduceRequest {
            acks: -1,
            timeout_ms: 5_000,
            topic_data: vec![topic],
            ..ProduceRequest::default()
        },
    })
}

impl InitProducerId {
    pub(crate) fn build(&self, correlation_id: i32) -> Bytes {
        let request = InitProducerIdRequest {
            transactional_id: None,
            transaction_timeout_ms: 1_000,
            ..Default::default()
        };
        frame(correlation_id, self.version, &request)
    }

    /// Producer ids must be unique.
    pub(crate) fn classify(
        &self,
        bytes: &Bytes,
        history: &mut History,
        producer: &mut Producer,
    ) -> Result<(), Violation> {
        let response = decode_response::<InitProducerIdRequest>(bytes, self.version)?;
        let is_success = response.error_code == ErrorCode::NONE;
        let id = is_success.then_some(response.producer_id);
        producer.on_initialized(id);
        let Some(id) = id else { return tolerate(history, "InitProducerId", response.error_code) };
        ensure(id >= 0 && history.producer_ids.insert(id), || {
            format!("the producer id {id} is invalid or was reused")
        })
    }
}

impl IdempotentProduce {
    pub(crate) fn build(&self, correlation_id: i32) -> Bytes {
        frame(correlation_id, self.version, &self.request)
    }

    /// A retry must be acknowledged at its original offset, and no batch before its predecessor.
    pub(crate) fn classify(
        &self,
        bytes: &Bytes,
        history: &mut History,
        producer: &mut Producer,
    ) -> Result<(), Violation> {
        let response = decode_response::<ProduceRequest>(bytes, self.version)?;
        let rows: Vec<_> =
            response.responses.iter().flat_map(|topic| &topic.partition_responses).collect();
        let [row] = rows[..] else {
            return Err(Violation(format!("expected one partition in {response:?}")));
        };
        let (id, tp, batch, cycle) = (self.producer_id, self.tp, self.batch, self.cycle);
        let name = history.name(tp);
        let at = |violation: Violation| Violation(format!("{name}: {violation}"));
        match row.error_code {
            ErrorCode::NONE => {
                history.counts.acknowledged += 1;
                let is_oldest = producer.acknowledged(id, tp, batch, cycle);
                let partition = history.partition(tp);
                ensure(is_oldest, || format!("batch {batch} overtook an earlier one"))
                    .and_then(|()| self.floor.check_new(partition, row.base_offset))
                    .and_then(|()| {
                        durability::acknowledge(partition, cycle, batch, row.base_offset)
                    })
                    .map_err(at)
            }
            ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER => {
                let partition = history.partition(tp);
                let error = producer.out_of_order(id, tp, batch, cycle, partition);
                ensure(error != SequenceError::Unexplained, || {
                    format!("batch {batch} has the next sequence, but was rejected as out of order")
                })
                .map_err(at)
            }
            code => {
                producer.on_rejected(id, tp);
                tolerate(history, "Produce", code)
            }
        }
    }
}
