//! Writes the records of the share group with `acks=all`. It never retries a batch.

use std::ops::Range;

use base::Offset;
use bytes::Bytes;
use protocol::produce_request::{PartitionProduceData, TopicProduceData};
use protocol::{ErrorCode, ProduceRequest, Records};
use records::{BatchBuilder, Compression, NewRecord};

use super::{Context, Ledger, ORDERS};
use crate::cluster::actors::{
    Actor, Next, Outcome, Phase, Pipeline, Progress, Target, only, retry,
};
use crate::cluster::limits::pick;
use crate::cluster::requests::PRODUCE_VERSION;
use crate::operations::decode_response;

#[derive(Debug, Default)]
pub(super) struct Producer {
    partition: i32,
    /// The values of the last batch.
    values: Range<u64>,
    /// How many partitions have accepted a write since the faults ended.
    recovered_partitions: i32,
}

impl Actor<Ledger> for Producer {
    fn next(&mut self, cx: &mut Context<'_>) -> Next {
        let topic = cx.image.topic_by_name(ORDERS).expect("the topic exists");
        let partitions = topic.partitions.len() as i32;
        self.partition = match cx.phase {
            Phase::Faults if cx.random.chance(60) => return Next::Sleep(cx.up_to_ms(200)),
            Phase::Faults => cx.random.below(partitions as u64) as i32,
            _ if self.recovered_partitions < partitions => self.recovered_partitions,
            _ => {
                cx.ledger.is_produced = true;
                return Next::Exit;
            }
        };
        self.values = self.values.end..self.values.end + pick(cx.random, &[1, 1, 2, 3, 5, 8, 40]);
        let mut batch = BatchBuilder::new(Offset(0), Compression::None);
        for value in self.values.clone() {
            batch.append(&NewRecord {
                timestamp: 1_767_225_600_000,
                value: Some(&value.to_be_bytes()),
                ..Default::default()
            });
        }
        let records = Some(Records::Bytes(batch.build().bytes().clone()));
        let partition_data =
            vec![PartitionProduceData { index: self.partition, records, ..Default::default() }];
        let topic_data =
            vec![TopicProduceData { name: ORDERS.into(), partition_data, ..Default::default() }];
        let request =
            ProduceRequest { acks: -1, timeout_ms: 3_000, topic_data, ..Default::default() };
        Next::Send(Pipeline::new(
            Target::Leader((ORDERS, self.partition)),
            PRODUCE_VERSION,
            &request,
        ))
    }

    fn on_responses(&mut self, cx: &mut Context<'_>, responses: &[Bytes]) -> Outcome {
        let response = decode_response::<ProduceRequest>(&responses[0], PRODUCE_VERSION)?;
        let result = only(&only(&response.responses)?.partition_responses)?;
        if result.error_code != ErrorCode::NONE {
            return retry(result.error_code);
        }
        let sent_at = cx.sent_at();
        for (offset, value) in (result.base_offset..).zip(self.values.clone()) {
            cx.ledger.deliveries.on_produced(sent_at, (self.partition, offset), value)?;
        }
        if cx.phase != Phase::Faults && self.partition == self.recovered_partitions {
            self.recovered_partitions += 1;
        }
        Ok(Progress::Continue)
    }
}
