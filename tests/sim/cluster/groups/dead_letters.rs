//! A consumer of one partition of the share group's dead-letter topic.

use bytes::Bytes;
use protocol::fetch_request::{FetchPartition, FetchTopic};
use protocol::{ErrorCode, FetchRequest, Records};
use records::{Batches, Record};

use super::{Context, DEAD_LETTERS, Ledger};
use crate::cluster::actors::{
    Actor, Next, Outcome, Phase, Pipeline, Progress, Target, only, retry,
};
use crate::cluster::checkers::share::Position;
use crate::cluster::requests::FETCH_VERSION;
use crate::operations::decode_response;
use crate::violation::Violation;

#[derive(Debug)]
pub(super) struct DeadLetterConsumer {
    partition: i32,
    offset: i64,
}

impl DeadLetterConsumer {
    pub(super) fn new(partition: i32) -> Self {
        Self { partition, offset: 0 }
    }
}

impl Actor<Ledger> for DeadLetterConsumer {
    fn next(&mut self, cx: &mut Context<'_>) -> Next {
        if cx.phase == Phase::Shutdown {
            return Next::Exit;
        }
        let partitions = vec![FetchPartition {
            partition: self.partition,
            fetch_offset: self.offset,
            partition_max_bytes: 1 << 20,
            ..Default::default()
        }];
        let topic = FetchTopic { topic: DEAD_LETTERS.into(), partitions, ..Default::default() };
        let topics = vec![topic];
        let request = FetchRequest { max_wait_ms: 500, min_bytes: 1, topics, ..Default::default() };
        let target = Target::CurrentLeader((DEAD_LETTERS, self.partition));
        Next::Send(Pipeline::new(target, FETCH_VERSION, &request))
    }

    fn on_responses(&mut self, cx: &mut Context<'_>, responses: &[Bytes]) -> Outcome {
        let response = decode_response::<FetchRequest>(&responses[0], FETCH_VERSION)?;
        if response.error_code != ErrorCode::NONE {
            return retry(response.error_code);
        }
        let data = only(&only(&response.responses)?.partitions)?;
        if data.error_code != ErrorCode::NONE {
            return retry(data.error_code);
        }
        let Some(Records::Bytes(bytes)) = &data.records else { return Ok(Progress::Continue) };
        let malformed = || Violation("wrong record: a malformed dead letter".to_owned());
        for batch in Batches::new(bytes.clone()).map_while(Result::ok) {
            let mut reader = batch.records(usize::MAX).map_err(|_| malformed())?;
            while let Some(record) = reader.next_record().map_err(|_| malformed())? {
                let (position, value) = original(&record).ok_or_else(malformed)?;
                cx.ledger.deliveries.on_dead_letter(position, value)?;
            }
            self.offset = batch.header().next_offset().0;
        }
        Ok(Progress::Continue)
    }
}

/// The source of a dead letter, and its value unless the broker could not copy that.
fn original(letter: &Record<'_>) -> Option<(Position, Option<u64>)> {
    let header = |name: &str| {
        let mut headers = letter.headers;
        std::str::from_utf8(headers.find(|it| it.key == name.as_bytes())?.value?).ok()
    };
    let partition = header("__dlq.errors.partition")?.parse().ok()?;
    let offset = header("__dlq.errors.offset")?.parse().ok()?;
    let value = letter.value.map(<[u8; 8]>::try_from).transpose().ok()?;
    Some(((partition, offset), value.map(u64::from_be_bytes)))
}
