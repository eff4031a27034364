//! A producer and a reader for each partition.

use base::{Duration, Offset};
use bytes::Bytes;
use protocol::fetch_request::{FetchPartition, FetchTopic};
use protocol::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use protocol::produce_request::{PartitionProduceData, TopicProduceData};
use protocol::{ErrorCode, FetchRequest, ListOffsetsRequest, ProduceRequest, Records};
use records::{BatchBuilder, Compression, NewRecord};

use super::copies::{Stored, intact};
use super::ledger::Ledger;
use super::{BYSTANDER, TOPIC};
use crate::cluster::actors::{
    Actor, Context, Next, Outcome, Partition, Phase, Pipeline, Progress, Target, leader, only,
    retry,
};
use crate::cluster::requests::{FETCH_VERSION, PRODUCE_VERSION};
use crate::operations::decode_response;
use crate::violation::Violation;

const LIST_OFFSETS_VERSION: i16 = 7;
const EARLIEST: i64 = -2;

/// Writes with `acks=all`, and never retries a batch. After the faults, it exits with its next
/// acknowledgement.
#[derive(Debug)]
pub(super) struct Producer {
    partition: Partition,
    /// How many large batches it has yet to write before it exits, and their size.
    ballast: Option<(usize, usize)>,
    /// The number and the timestamp of the last batch.
    sent: (u64, i64),
    pause: Option<Duration>,
    is_done: bool,
}

impl Producer {
    pub(super) fn new(index: i32) -> Self {
        Self { partition: (TOPIC, index), ballast: None, sent: (0, 0), pause: None, is_done: false }
    }

    /// Fills a partition that is never trimmed.
    pub(super) fn of_ballast(batches: usize, batch_bytes: usize) -> Self {
        Self { ballast: Some((batches, batch_bytes)), ..Self::new(1) }
    }

    /// Its records always fit on the disk, but are not audited, because they have one replica.
    pub(super) fn of_bystander() -> Self {
        Self { partition: (BYSTANDER, 0), ..Self::new(0) }
    }

    fn on_acknowledged(&mut self, cx: &mut Context<'_, Ledger>, offset: i64) {
        if let (TOPIC, partition) = self.partition {
            cx.ledger.acknowledged.insert(Stored { partition, offset, number: self.sent.0 });
            cx.ledger.counts.acknowledged += 1;
        }
        self.ballast = self.ballast.map(|(batches, bytes)| (batches - 1, bytes));
        self.is_done = cx.phase != Phase::Faults || matches!(self.ballast, Some((0, _)));
    }
}

impl Actor<Ledger> for Producer {
    fn next(&mut self, cx: &mut Context<'_, Ledger>) -> Next {
        if self.is_done {
            return Next::Exit;
        } else if let Some(pause) = self.pause.take() {
            return Next::Sleep(pause);
        }
        self.pause = self.ballast.is_none().then(|| cx.up_to_ms(300));
        // A leader with a wrong clock takes only the records of a producer on its own machine.
        let machine = leader(cx.image, self.partition).filter(|_| cx.random.chance(50));
        let (number, timestamp) = (cx.ledger.next_batch, cx.ledger.clocks.read_ms(machine, cx.now));
        self.sent = (number, timestamp);
        cx.ledger.next_batch += 1;
        cx.ledger.counts.requests += 1;
        let sizes = match self.ballast {
            Some((_, bytes)) => vec![bytes],
            None => (0..=cx.random.below(3)).map(|_| 8 + cx.random.below(200) as usize).collect(),
        };
        let mut builder = BatchBuilder::new(Offset(0), Compression::None);
        for bytes in sizes {
            let value = number.to_be_bytes().repeat(bytes / size_of::<u64>());
            builder.append(&NewRecord { timestamp, value: Some(&value), ..Default::default() });
        }
        let (topic, index) = self.partition;
        let records = Some(Records::Bytes(builder.build().bytes().clone()));
        let partition_data = vec![PartitionProduceData { index, records, ..Default::default() }];
        let topic_data =
            vec![TopicProduceData { name: topic.into(), partition_data, ..Default::default() }];
        let request =
            ProduceRequest { acks: -1, timeout_ms: 2_000, topic_data, ..Default::default() };
        Next::Send(Pipeline::new(Target::Leader(self.partition), PRODUCE_VERSION, &request))
    }

    fn on_responses(&mut self, cx: &mut Context<'_, Ledger>, responses: &[Bytes]) -> Outcome {
        let response = decode_response::<ProduceRequest>(&responses[0], PRODUCE_VERSION)?;
        let result = only(&only(&response.responses)?.partition_responses)?;
        let (node, request, clocks) = (cx.responder(), cx.sent_at()..=cx.now, &cx.ledger.clocks);
        match result.error_code {
            ErrorCode::NONE => {
                if result.log_append_time_ms >= 0 {
                    clocks.check_append_time(node, request, result.log_append_time_ms)?;
                }
                self.on_acknowledged(cx, result.base_offset);
            }
            ErrorCode::INVALID_TIMESTAMP => clocks.check_refusal(node, request, self.sent.1)?,
            ErrorCode::KAFKA_STORAGE_ERROR if self.partition.0 == BYSTANDER => {
                return Err(Violation(format!("no room: n{node} refuses a record that would fit")));
            }
            code => return retry(code),
        }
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
        let own = cx.ledger.acknowledged.iter().filter(|it| it.partition == partition);
        if own.max_by_key(|it| it.number).is_none_or(|last| last.offset < fetch_offset) {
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
