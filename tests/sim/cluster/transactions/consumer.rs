//! A `read_committed` consumer of one partition.

use bytes::Bytes;
use protocol::fetch_request::{FetchPartition, FetchTopic};
use protocol::fetch_response::AbortedTransaction;
use protocol::{ErrorCode, FetchRequest, Records};
use records::{Batch, Batches, ControlKey, ControlType};

use super::Context;
use super::requests::Decoded;
use crate::cluster::actors::{
    Actor, Next, Outcome, Partition, Phase, Pipeline, Progress, Target, only, retry,
};
use crate::cluster::checkers::transactions::{Ledger, RecordId};
use crate::cluster::limits::pick;
use crate::cluster::requests::FETCH_VERSION;
use crate::operations::decode_response;
use crate::planted_faults::PlantedFault;
use crate::violation::{Violation, ensure};

const READ_COMMITTED: i8 = 1;

#[derive(Clone, Debug)]
pub(super) struct Consumer {
    pub(super) partition: Partition,
    pub(super) position: i64,
    /// From the last response.
    pub(super) high_watermark: i64,
}

impl Consumer {
    pub(super) fn new(partition: Partition) -> Self {
        Self { partition, position: 0, high_watermark: -1 }
    }

    pub(super) fn fetch(&self, cx: &mut Context<'_>) -> Pipeline {
        let partitions = vec![FetchPartition {
            partition: self.partition.1,
            fetch_offset: self.position,
            // Small responses start and end inside transactions.
            partition_max_bytes: pick(cx.random, &[200, 1_000, 1 << 20]),
            ..Default::default()
        }];
        let topics =
            vec![FetchTopic { topic: self.partition.0.into(), partitions, ..Default::default() }];
        let request = FetchRequest {
            max_wait_ms: 500,
            min_bytes: 1,
            isolation_level: READ_COMMITTED,
            topics,
            ..Default::default()
        };
        Pipeline::new(Target::CurrentLeader(self.partition), FETCH_VERSION, &request)
    }

    /// Advances the position and returns the records that an application would see.
    pub(super) fn on_fetched(
        &mut self,
        cx: &mut Context<'_>,
        bytes: &Bytes,
    ) -> Decoded<Vec<RecordId>> {
        let response = decode_response::<FetchRequest>(bytes, FETCH_VERSION)?;
        if response.error_code != ErrorCode::NONE {
            return Ok(Err(response.error_code));
        }
        let data = only(&only(&response.responses)?.partitions)?;
        if data.error_code != ErrorCode::NONE {
            return Ok(Err(data.error_code));
        }
        self.high_watermark = data.high_watermark;
        let Some(Records::Bytes(bytes)) = &data.records else { return Ok(Ok(Vec::new())) };
        let mut aborted = data.aborted_transactions.clone().unwrap_or_default();
        if cx.planted == Some(PlantedFault::AbortIsOmitted) {
            aborted.pop();
        }
        let mut visible = Vec::new();
        for batch in Batches::new(bytes.clone()).map_while(Result::ok) {
            let (offset, producer) = (batch.header().base_offset.0, batch.header().producer_id.0);
            let stable = data.last_stable_offset;
            ensure(offset == self.position && offset < stable, || {
                format!("unexpected batch at offset {offset}; the last stable offset is {stable}")
            })?;
            self.position = batch.header().next_offset().0;
            let is_aborted =
                |it: &AbortedTransaction| it.producer_id == producer && it.first_offset <= offset;
            match content(&batch).ok_or_else(|| Violation(format!("corrupt batch at {offset}")))? {
                Content::Marker(ControlType::Abort) => aborted.retain(|it| !is_aborted(it)),
                Content::Marker(_) => {}
                Content::Record(record) if aborted.iter().any(is_aborted) => {
                    cx.ledger.on_skipped(record)
                }
                Content::Record(record) => {
                    cx.ledger.on_read(record, self.partition, offset)?;
                    visible.push(record);
                }
            }
        }
        Ok(Ok(visible))
    }
}

/// On its own it follows the end of the partition, and sometimes seeks back.
impl Actor<Ledger> for Consumer {
    fn next(&mut self, cx: &mut Context<'_>) -> Next {
        if cx.phase == Phase::Shutdown {
            return Next::Exit;
        }
        if cx.random.chance(5) {
            self.position = cx.random.below(self.position as u64 + 1) as i64;
        }
        Next::Send(self.fetch(cx))
    }

    fn on_responses(&mut self, cx: &mut Context<'_>, responses: &[Bytes]) -> Outcome {
        self.on_fetched(cx, &responses[0])?.map_or_else(retry, |_| Ok(Progress::Continue))
    }
}

/// Every batch of this workload has one record.
enum Content {
    Record(RecordId),
    Marker(ControlType),
}

fn content(batch: &Batch) -> Option<Content> {
    batch.check_crc().ok()?;
    let mut reader = batch.records(usize::MAX).ok()?;
    let record = reader.next_record().ok()??;
    Some(match batch.header().is_control() {
        true => Content::Marker(ControlKey::read(record.key?)?.control_type),
        false => Content::Record(RecordId::from_be_bytes(record.value?.try_into().ok()?)),
    })
}
