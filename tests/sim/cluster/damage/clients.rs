//! A producer and a reader for each partition.

use base::{Duration, Offset};
use bytes::Bytes;
use protocol::fetch_request::{FetchPartition, FetchTopic};
use protocol::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use protocol::produce_request::{PartitionProduceData, TopicProduceData};
use protocol::{ErrorCode, FetchRequest, ListOffsetsRequest, ProduceRequest, Records};
use records::{BatchBuilder, Compression, NewRecord};

use super::TOPIC;
use super::copies::{Stored, intact};
use super::ledger::Ledger;
use crate::cluster::actors::{
    Actor, Context, Next, Outcome, Phase, Pipeline, Progress, Target, only, retry,
};
use crate::cluster::requests::{FETCH_VERSION, PRODUCE_VERSION};
use crate::cluster::storage::wall_ms;
use crate::operations::decode_response;

const LIST_OFFSETS_VERSION: i16 = 7;
const EARLIEST: i64 = -2;

/// Writes with `acks=all`, and never retries a batch. After the faults, it exits with its next
/// acknowledgement.
#[derive(Debug, Default)]
pub(super) struct Producer {
    partition: i32,
    /// The number and the checksum of the last batch.
    sent: (u64, u32),
    pause: Option<Duration>,
    is_done: bool,
}

impl Producer {
    pub(super) fn new(partition: i32) -> Self {
        Self { partition, ..Self::default() }
    }
}

impl Actor<Ledger> for Producer {
    fn next(&mut self, cx: &mut Context<'_, Ledger>) -> Next {
        if self.is_done {
            return Next::Exit;
        } else if let Some(pause) = self.pause.take() {
            return Next::Sleep(pause);
        }
        self.pause = Some(cx.up_to_ms(300));
        let number = cx.ledger.next_batch;
        cx.ledger.next_batch += 1;
        cx.ledger.counts.requests += 1;
        let mut builder = BatchBuilder::new(Offset(0), Compression::None);
        for _ in 0..=cx.random.below(3) {
            let value = number.to_be_bytes().repeat(1 + cx.random.below(25) as usize);
            let timestamp = wall_ms(cx.now);
            builder.append(&NewRecord { timestamp, value: Some(&value), ..Default::default() });
        }
        let batch = builder.build();
        self.sent = (number, batch.header().crc);
        let (index, records) = (self.partition, Some(Records::Bytes(batch.bytes().clone())));
        let partition_data = vec![PartitionProduceData { index, records, ..Default::default() }];
        let topic_data =
            vec![TopicProduceData { name: TOPIC.into(), partition_data, ..Default::default() }];
        let request =
            ProduceRequest { acks: -1, timeout_ms: 2_000, topic_data, ..Default::default() };
        Next::Send(Pipeline::new(Target::Leader((TOPIC, index)), PRODUCE_VERSION, &request))
    }

    fn on_responses(&mut self, cx: &mut Context<'_, Ledger>, responses: &[Bytes]) -> Outcome {
        let response = decode_response::<ProduceRequest>(&responses[0], PRODUCE_VERSION)?;
        let result = only(&only(&response.responses)?.partition_responses)?;
        if result.error_code != ErrorCode::NONE {
            return retry(result.error_code);
        }
        let (number, crc) = self.sent;
        let batch = Stored { partition: self.partition, offset: result.base_offset, crc };
        cx.ledger.acknowledged.insert(batch, number);
        cx.ledger.counts.acknowledged += 1;
        self.is_done = cx.phase != Phase::Faults;
        Ok(Progress::Continue)
    }
}

/// Reads from the log start to the last acknowledged batch. It retries at an invalid batch.
#[derive(Debug)]
pub(super) struct Reader {
    partition: i32,
    position: Option<i64>,
}

impl Reader {
    pub(super) fn new(partition: i32) -> Self {
        Self { partition, position: None }
    }

    fn on_fetched(&mut self, ledger: &mut Ledger, from: i64, response: &Bytes) -> Outcome {
        let response = decode_response::<FetchRequest>(response, FETCH_VERSION)?;
        let result = only(&only(&response.responses)?.partitions)?;
        if result.error_code == ErrorCode::OFFSET_OUT_OF_RANGE {
            self.position = None;
            return Ok(Progress::Retry(result.error_code));
        } else if result.error_code != ErrorCode::NONE {
            return retry(result.error_code);
        }
        let Some(Records::Bytes(bytes)) = &result.records else {
            return Ok(Progress::Retry(ErrorCode::NONE));
        };
        // The checksum does not cover the base offset.
        let mut next = from;
        for batch in intact(bytes) {
            if batch.header().base_offset.0 != next {
                break;
            }
            next = batch.header().next_offset().0;
            ledger.readable.insert(Stored::of(self.partition, &batch));
        }
        ledger.counts.read += (next - from) as u64;
        self.position = Some(next);
        Ok(if next > from { Progress::Continue } else { Progress::Retry(ErrorCode::NONE) })
    }
}

impl Actor<Ledger> for Reader {
    fn next(&mut self, cx: &mut Context<'_, Ledger>) -> Next {
        let partition = self.partition;
        let leader = Target::CurrentLeader((TOPIC, partition));
        let Some(fetch_offset) = self.position else {
            let partitions = vec![ListOffsetsPartition {
                partition_index: partition,
                timestamp: EARLIEST,
                ..Default::default()
            }];
            let topics =
                vec![ListOffsetsTopic { name: TOPIC.into(), partitions, ..Default::default() }];
            let request = ListOffsetsRequest { replica_id: -1, topics, ..Default::default() };
            return Next::Send(Pipeline::new(leader, LIST_OFFSETS_VERSION, &request));
        };
        let own = cx.ledger.acknowledged.iter().filter(|it| it.0.partition == partition);
        if own.max_by_key(|it| it.1).is_none_or(|(last, _)| last.offset < fetch_offset) {
            return Next::Exit;
        }
        let partitions = vec![FetchPartition {
            partition,
            fetch_offset,
            partition_max_bytes: 1 << 20,
            ..Default::default()
        }];
        let topics = vec![FetchTopic { topic: TOPIC.into(), partitions, ..Default::default() }];
        let request = FetchRequest { topics, ..Default::default() };
        Next::Send(Pipeline::new(leader, FETCH_VERSION, &request))
    }

    fn on_responses(&mut self, cx: &mut Context<'_, Ledger>, responses: &[Bytes]) -> Outcome {
        if let Some(from) = self.position {
            return self.on_fetched(cx.ledger, from, &responses[0]);
        }
        let response = decode_response::<ListOffsetsRequest>(&responses[0], LIST_OFFSETS_VERSION)?;
        let result = only(&only(&response.topics)?.partitions)?;
        if result.error_code != ErrorCode::NONE {
            return retry(result.error_code);
        }
        self.position = Some(result.offset);
        Ok(Progress::Continue)
    }
}
