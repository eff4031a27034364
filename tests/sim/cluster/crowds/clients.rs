//! The clients of a crowd. None retries, and each accepts only the result that Kafka would give.

use std::collections::BTreeMap;
use std::fmt::Debug;

use base::{Duration, Instant, Offset, Random};
use bytes::Bytes;
use protocol::fetch_request::{FetchPartition, FetchTopic};
use protocol::fetch_response::PartitionData;
use protocol::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use protocol::{DeleteRecordsRequest, ErrorCode, FetchRequest, ListOffsetsRequest, ProduceRequest};
use records::{BatchBuilder, Compression, NewRecord};

use super::{BACKLOG, Ledger, PARTITIONS, TOPIC};
use crate::cluster::actors::{
    Actor, Context, Next, Outcome, Phase, Pipeline, Progress, Target, leader, only,
};
use crate::cluster::limits::pick;
use crate::cluster::requests::{FETCH_VERSION, PRODUCE_VERSION};
use crate::cluster::requests::{batches, produce_request};
use crate::cluster::storage::{delete_records, wall_ms};
use crate::operations::{decode_response, frame};
use crate::violation::{Violation, ensure};

const LIST_OFFSETS_VERSION: i16 = 7;
const DELETE_RECORDS_VERSION: i16 = 2;
const BATCH_RECORDS: i64 = 4;

/// A record's timestamp tells its offset.
fn timestamp_of(offset: i64) -> i64 {
    wall_ms(Instant::ZERO) + offset
}

fn served(code: ErrorCode) -> Result<(), Violation> {
    ensure(code == ErrorCode::NONE, || format!("unserved request: the response has {code}"))
}

fn on_timeout(client: &impl Debug, cx: &mut Context<'_, Ledger>) {
    cx.ledger.unserved.get_or_insert_with(|| format!("{client:?}"));
}

fn leader_of(partition: i32) -> Target {
    Target::CurrentLeader((TOPIC, partition))
}

/// Writes the backlog of a partition at once, and then continues slowly.
#[derive(Debug)]
pub(super) struct Writer {
    partition: i32,
    pause: Option<Duration>,
}

impl Writer {
    pub(super) fn new(partition: i32) -> Self {
        Self { partition, pause: None }
    }
}

impl Actor<Ledger> for Writer {
    fn next(&mut self, cx: &mut Context<'_, Ledger>) -> Next {
        let end = cx.ledger.ends[self.partition as usize];
        if cx.phase == Phase::Shutdown {
            return Next::Exit;
        } else if let Some(pause) = self.pause.take() {
            return Next::Sleep(pause);
        }
        self.pause = (end >= BACKLOG).then(|| cx.up_to_ms(40));
        let frames = (0..if end < BACKLOG { 20 } else { 1 }).map(|batch| {
            let mut builder = BatchBuilder::new(Offset(0), Compression::None);
            for offset in (end + batch * BATCH_RECORDS..).take(BATCH_RECORDS as usize) {
                let (timestamp, value) = (timestamp_of(offset), Some(&[7; 30][..]));
                builder.append(&NewRecord { timestamp, value, ..Default::default() });
            }
            let mut request = produce_request(TOPIC, -1, &builder.build());
            request.topic_data[0].partition_data[0].index = self.partition;
            frame(1, PRODUCE_VERSION, &request)
        });
        Next::Send(Pipeline { target: leader_of(self.partition), frames: frames.collect() })
    }

    fn on_responses(&mut self, cx: &mut Context<'_, Ledger>, responses: &[Bytes]) -> Outcome {
        for response in responses {
            let response = decode_response::<ProduceRequest>(response, PRODUCE_VERSION)?;
            served(only(&only(&response.responses)?.partition_responses)?.error_code)?;
            cx.ledger.ends[self.partition as usize] += BATCH_RECORDS;
            cx.ledger.counts.acknowledged += 1;
        }
        Ok(Progress::Continue)
    }

    fn on_timeout(&mut self, cx: &mut Context<'_, Ledger>) {
        on_timeout(self, cx);
    }
}

/// Reads all partitions of one broker, from random offsets.
#[derive(Debug)]
pub(super) struct Consumer {
    /// Its broker is the leader of this partition.
    partition: i32,
    positions: BTreeMap<i32, i64>,
    /// The id and the next epoch of its session.
    session: (i32, i32),
    isolation_level: i8,
    partition_max_bytes: i32,
    fetches_left: u64,
}

impl Consumer {
    pub(super) fn draw(rng: &mut Random) -> Self {
        Self {
            partition: rng.below(PARTITIONS.len() as u64) as i32,
            positions: BTreeMap::new(),
            session: (0, pick(rng, &[-1, 0])),
            isolation_level: pick(rng, &[0, 0, 1]),
            partition_max_bytes: pick(rng, &[1, 500, 3_000]),
            fetches_left: 1 + rng.below(4),
        }
    }

    /// Returns whether the partition has made progress.
    fn take(&mut self, ledger: &mut Ledger, result: &PartitionData) -> Result<bool, Violation> {
        let position = self.positions.entry(result.partition_index).or_default();
        let is_trimmed = result.partition_index == 0 && *position < ledger.trimmed_to;
        if is_trimmed && result.error_code == ErrorCode::OFFSET_OUT_OF_RANGE {
            *position = ledger.trimmed_to;
            return Ok(true);
        }
        served(result.error_code)?;
        let batches = batches(result);
        for header in batches.iter().map(records::Batch::header) {
            let offsets = header.base_offset.0..header.next_offset().0;
            ensure(offsets.contains(position), || {
                format!("wrong batch: {offsets:?} for {position}")
            })?;
            ledger.counts.read += position.abs_diff(offsets.end);
            *position = offsets.end;
        }
        Ok(!batches.is_empty())
    }
}

impl Actor<Ledger> for Consumer {
    fn next(&mut self, cx: &mut Context<'_, Ledger>) -> Next {
        if self.fetches_left == 0 {
            cx.ledger.readers -= 1;
            return Next::Exit;
        }
        self.fetches_left -= 1;
        cx.ledger.counts.requests += 1;
        let node = leader(cx.image, (TOPIC, self.partition));
        let own = PARTITIONS.filter(|it| leader(cx.image, (TOPIC, *it)) == node);
        let partitions = Vec::from_iter(own.map(|partition| {
            // Its few fetches cannot reach the end of the backlog.
            let start = || cx.random.below(BACKLOG as u64 - 300) as i64;
            let fetch_offset = *self.positions.entry(partition).or_insert_with(start);
            let partition_max_bytes = self.partition_max_bytes;
            FetchPartition { partition, fetch_offset, partition_max_bytes, ..Default::default() }
        }));
        let request = FetchRequest {
            max_wait_ms: 500,
            min_bytes: 1,
            isolation_level: self.isolation_level,
            session_id: self.session.0,
            session_epoch: self.session.1,
            topics: vec![FetchTopic { topic: TOPIC.into(), partitions, ..Default::default() }],
            ..Default::default()
        };
        Next::Send(Pipeline::new(leader_of(self.partition), FETCH_VERSION, &request))
    }

    fn on_responses(&mut self, cx: &mut Context<'_, Ledger>, responses: &[Bytes]) -> Outcome {
        let response = decode_response::<FetchRequest>(only(responses)?, FETCH_VERSION)?;
        served(response.error_code)?;
        if response.session_id != 0 {
            self.session = (response.session_id, self.session.1 + 1);
        }
        let mut has_progressed = false;
        for result in response.responses.iter().flat_map(|it| &it.partitions) {
            has_progressed |= self.take(cx.ledger, result)?;
        }
        ensure(has_progressed, || "unserved request: the response has no records".to_owned())?;
        Ok(Progress::Continue)
    }

    fn on_timeout(&mut self, cx: &mut Context<'_, Ledger>) {
        on_timeout(self, cx);
    }
}

/// Looks up the offset of one timestamp.
#[derive(Debug)]
pub(super) struct Seeker {
    partition: i32,
    offset: i64,
    is_done: bool,
}

impl Seeker {
    pub(super) fn draw(rng: &mut Random) -> Self {
        let partition = pick(rng, &[0, 0, 0, 1]);
        Self { partition, offset: rng.below(BACKLOG as u64) as i64, is_done: false }
    }
}

impl Actor<Ledger> for Seeker {
    fn next(&mut self, cx: &mut Context<'_, Ledger>) -> Next {
        if std::mem::replace(&mut self.is_done, true) {
            cx.ledger.readers -= 1;
            return Next::Exit;
        }
        cx.ledger.counts.requests += 1;
        let (partition_index, timestamp) = (self.partition, timestamp_of(self.offset));
        let partitions =
            vec![ListOffsetsPartition { partition_index, timestamp, ..Default::default() }];
        let topics =
            vec![ListOffsetsTopic { name: TOPIC.into(), partitions, ..Default::default() }];
        let request = ListOffsetsRequest { replica_id: -1, topics, ..Default::default() };
        Next::Send(Pipeline::new(leader_of(self.partition), LIST_OFFSETS_VERSION, &request))
    }

    fn on_responses(&mut self, cx: &mut Context<'_, Ledger>, responses: &[Bytes]) -> Outcome {
        let response =
            decode_response::<ListOffsetsRequest>(only(responses)?, LIST_OFFSETS_VERSION)?;
        let result = only(&only(&response.topics)?.partitions)?;
        served(result.error_code)?;
        let start = if self.partition == 0 { cx.ledger.trimmed_to } else { 0 };
        ensure((self.offset..=self.offset.max(start)).contains(&result.offset), || {
            format!("wrong timestamp lookup: {} instead of {}", result.offset, self.offset)
        })?;
        Ok(Progress::Continue)
    }

    fn on_timeout(&mut self, cx: &mut Context<'_, Ledger>) {
        on_timeout(self, cx);
    }
}

/// Deletes the first half of the first partition's backlog, in steps.
#[derive(Debug, Default)]
pub(super) struct Trimmer {
    pause: Option<Duration>,
}

impl Actor<Ledger> for Trimmer {
    fn next(&mut self, cx: &mut Context<'_, Ledger>) -> Next {
        if cx.phase == Phase::Shutdown || cx.ledger.trimmed_to >= BACKLOG / 2 {
            return Next::Exit;
        } else if let Some(pause) = self.pause.take() {
            return Next::Sleep(pause);
        }
        self.pause = Some(cx.up_to_ms(5));
        cx.ledger.trimmed_to += 1 + cx.random.below(100) as i64;
        let mut request = delete_records(TOPIC, cx.ledger.trimmed_to);
        // Idle followers confirm it only after their long poll, as in Kafka.
        request.timeout_ms = 30_000;
        Next::Send(Pipeline::new(leader_of(0), DELETE_RECORDS_VERSION, &request))
    }

    fn on_responses(&mut self, cx: &mut Context<'_, Ledger>, responses: &[Bytes]) -> Outcome {
        let response =
            decode_response::<DeleteRecordsRequest>(only(responses)?, DELETE_RECORDS_VERSION)?;
        served(only(&only(&response.topics)?.partitions)?.error_code)?;
        cx.ledger.counts.start_advances += 1;
        Ok(Progress::Continue)
    }

    fn on_timeout(&mut self, cx: &mut Context<'_, Ledger>) {
        on_timeout(self, cx);
    }
}
