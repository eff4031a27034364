//! Reads the replicas of one broker, leaders and followers alike, when the ledger schedules it.

use base::{Duration, TopicId};
use bytes::Bytes;
use protocol::describe_producers_request::TopicRequest;
use protocol::fetch_request::{FetchPartition, FetchTopic};
use protocol::fetch_response::PartitionData;
use protocol::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use protocol::{DescribeProducersRequest, ErrorCode, FetchRequest, ListOffsetsRequest, Records};
use records::Batches;

use super::ledger::{Depth, Ledger, Scan};
use super::model::{Content, Model};
use super::script::{TOPICS, node_id};
use super::view::{Offsets, View};
use super::{Context, storage_errors};
use crate::cluster::actors::{
    Actor, Next, Outcome, Phase, Pipeline, Progress, Target, only, retry,
};
use crate::cluster::limits::pick;
use crate::coverage::Event;
use crate::excuses::Excuse;
use crate::operations::{decode_response, frame};
use crate::violation::{Violation, ensure};

/// The first version with topic ids.
const FETCH_VERSION: i16 = 13;
const LIST_OFFSETS_VERSION: i16 = 7;
/// How long a fetch waits for a download.
const REMOTE_WAIT_MS: i32 = 100;
/// Failed pipelines after which an inspection is postponed. None is ever dropped.
const FAILURES_MAX: u32 = 12;
const IDLE_TIME: Duration = Duration::from_millis(1);
const POSTPONEMENT: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(super) struct Inspector {
    node: usize,
    current: Option<Inspection>,
    /// The topic to try first, so that a postponed inspection does not hold up the other.
    next_topic: usize,
}

/// The first pipeline fetches at a guessed offset, asks for the producers, looks up timestamps and
/// fetches again. The two fetches bound the offsets and the topic id for the requests between
/// them. Further pipelines read the log from its start.
#[derive(Debug)]
struct Inspection {
    topic: usize,
    id: TopicId,
    depth: Depth,
    failures: u32,
    /// Consecutive responses without records, while a download may be running.
    empty_fetches: u32,
    /// `None` until the first pipeline has succeeded.
    scan: Option<Scan>,
    offset: i64,
    is_read_committed: bool,
    timestamps: Vec<i64>,
    /// The replica's rewinds and the partition epoch when the pipeline was sent.
    sent_in: (u64, i32),
    /// The partition epoch when the first pipeline was sent.
    begun_in: i32,
}

impl Actor<Ledger> for Inspector {
    fn next(&mut self, cx: &mut Context<'_>) -> Next {
        if cx.phase == Phase::Shutdown {
            return Next::Exit;
        }
        if self.current.is_none() {
            let queue = &mut cx.ledger.inspections[self.node];
            let due = queue.remove_entry(&self.next_topic).or_else(|| queue.pop_first());
            self.current = due.and_then(|(topic, depth)| Inspection::new(cx, topic, depth));
            self.current.take_if(|it| !it.is_hosted(cx.ledger, self.node));
        }
        cx.ledger.inspecting[self.node] = None;
        let Some(inspection) = self.current.take() else { return Next::Sleep(IDLE_TIME) };
        let (topic, excuses) = (inspection.topic, &cx.ledger.excuses);
        let is_stuck = inspection.failures.max(inspection.empty_fetches) > FAILURES_MAX;
        if excuses.apply_if(Excuse::RemovedReplica, !inspection.is_hosted(cx.ledger, self.node)) {
            return Next::Sleep(IDLE_TIME);
        } else if excuses.apply_if(Excuse::PostponedInspection, is_stuck) {
            cx.ledger.inspect(self.node, topic, inspection.depth);
            self.next_topic = (topic + 1) % TOPICS.len();
            return Next::Sleep(POSTPONEMENT);
        }
        cx.ledger.inspecting[self.node] = Some(topic);
        let frames = self.current.insert(inspection).frames(cx, self.node);
        Next::Send(Pipeline { target: Target::Node(self.node), frames })
    }

    fn on_responses(&mut self, cx: &mut Context<'_>, responses: &[Bytes]) -> Outcome {
        let inspection = self.current.as_mut().expect("an inspection is running");
        match inspection.on_responses(cx, self.node, responses)? {
            Ok(false) => {}
            Ok(true) => {
                if inspection.depth == Depth::Everything {
                    cx.ledger.topics[inspection.topic].scans[self.node] = inspection.scan.take();
                }
                self.current = None;
            }
            Err(code) => {
                inspection.restart();
                let is_wrong_guess =
                    [ErrorCode::OFFSET_OUT_OF_RANGE, ErrorCode::OFFSET_NOT_AVAILABLE]
                        .contains(&code);
                if !is_wrong_guess {
                    return retry(code);
                }
            }
        }
        Ok(Progress::Continue)
    }

    fn on_timeout(&mut self, _: &mut Context<'_>) {
        self.current.iter_mut().for_each(Inspection::restart);
    }
}

impl Inspector {
    pub(super) fn new(node: usize) -> Self {
        Self { node, current: None, next_topic: 0 }
    }
}

impl Inspection {
    fn new(cx: &Context<'_>, topic: usize, depth: Depth) -> Option<Self> {
        Some(Self {
            topic,
            id: cx.image.topic_id(TOPICS[topic])?,
            depth,
            failures: 0,
            empty_fetches: 0,
            scan: None,
            offset: 0,
            is_read_committed: true,
            timestamps: Vec::new(),
            sent_in: (0, 0),
            begun_in: 0,
        })
    }

    fn restart(&mut self) {
        self.failures += 1;
        self.scan = None;
    }

    fn is_hosted(&self, ledger: &Ledger, node: usize) -> bool {
        ledger.image.topic_id(TOPICS[self.topic]) == Some(self.id)
            && ledger.partition(self.topic).is_some_and(|it| it.replicas.contains(&node_id(node)))
    }

    fn frames(&mut self, cx: &mut Context<'_>, node: usize) -> Vec<Bytes> {
        let name = TOPICS[self.topic];
        let replica = cx.ledger.partition(self.topic).zip(cx.ledger.model(self.topic));
        let (partition, model) = replica.expect("the broker hosts the replica");
        self.sent_in = (model.replicas[node].rewinds, partition.partition_epoch);
        if let Some(scan) = &self.scan {
            self.is_read_committed = self.offset < scan.offsets.stable;
            let is_tiered = cx.ledger.topics[self.topic].policy.was_tiered;
            let wait_ms = if is_tiered { REMOTE_WAIT_MS } else { 0 };
            return vec![self.fetch(pick(cx.random, &[1_500, 1 << 20]), wait_ms)];
        }
        self.begun_in = partition.partition_epoch;
        let path = &model.replicas[node].path;
        let mut recent = |count: usize| {
            let back = cx.random.below(count.min(path.len()).max(1) as u64) as usize;
            path.iter().rev().nth(back).map(|index| &model.entries[*index].batch)
        };
        // An error carries no offsets, so a valid offset has to be guessed.
        self.offset = match self.failures % 5 {
            0 => recent(usize::MAX).map_or(0, Content::base),
            1 => recent(1).map_or(0, Content::end),
            2 => model.end_offset(),
            3 => recent(8).map_or(0, |batch| batch.end() - 1),
            _ => recent(8).map_or(0, Content::base),
        };
        self.is_read_committed = true;
        let lookups = [3, 8, usize::MAX].into_iter().filter(|_| partition.leader == node_id(node));
        self.timestamps = lookups.filter_map(recent).map(|it| it.header.max_timestamp).collect();
        let topic =
            TopicRequest { name: name.into(), partition_indexes: vec![0], ..Default::default() };
        let describe = DescribeProducersRequest { topics: vec![topic], ..Default::default() };
        let mut frames = vec![self.fetch(pick(cx.random, &[1, 700]), 0), frame(1, 0, &describe)];
        frames.extend(self.timestamps.iter().map(|timestamp| list_offset(name, *timestamp)));
        frames.push(self.fetch(1, 0));
        frames
    }

    fn fetch(&self, partition_max_bytes: i32, max_wait_ms: i32) -> Bytes {
        let partition =
            FetchPartition { fetch_offset: self.offset, partition_max_bytes, ..Default::default() };
        let topic =
            FetchTopic { topic_id: self.id, partitions: vec![partition], ..Default::default() };
        let isolation_level = self.is_read_committed.into();
        let request = FetchRequest {
            isolation_level,
            max_wait_ms,
            min_bytes: (max_wait_ms > 0).into(),
            topics: vec![topic],
            ..Default::default()
        };
        frame(1, FETCH_VERSION, &request)
    }

    /// Returns whether the inspection is complete, or the error after which it starts again.
    fn on_responses(
        &mut self,
        cx: &mut Context<'_>,
        node: usize,
        responses: &[Bytes],
    ) -> Result<Result<bool, ErrorCode>, Violation> {
        let (first, last) = (fetched(&responses[0])?, fetched(&responses[responses.len() - 1])?);
        // The model of a deleted topic says nothing about its objects.
        let is_hosted = self.is_hosted(cx.ledger, node);
        for data in [&first, &last].into_iter().filter(|_| is_hosted) {
            storage_errors::check(cx, data.error_code, Some(self.topic))?;
        }
        if let Some(failed) =
            [&first, &last].into_iter().find(|it| it.error_code != ErrorCode::NONE)
        {
            if failed.error_code == ErrorCode::OFFSET_OUT_OF_RANGE {
                self.check_out_of_range(cx, node)?;
            }
            return Ok(Err(failed.error_code));
        }
        let model = &cx.ledger.topics[self.topic].models[&self.id];
        // A follower may have truncated its log, and not yet written what it has copied since.
        let is_rewinding = model.divergence(node).is_some_and(|it| it < last.high_watermark);
        if model.replicas[node].rewinds != self.sent_in.0 || is_rewinding {
            self.failures = FAILURES_MAX + 1;
            return Ok(Ok(false));
        }
        let rules = cx.ledger.rules(self.topic, cx.now);
        let view = View::new(model, node, rules);
        let offsets = offsets_of(&first);
        let (batches, end) = self.check_fetch(&view, &first)?;
        let records = batches.iter().flat_map(|batch| &batch.records);
        let read = records.clone().count() as u64;
        if let Some(scan) = &mut self.scan {
            scan.present.extend(records.map(|record| record.offset));
            // A follower's high watermark can be ahead of its writes.
            let limit =
                if self.is_read_committed { offsets.stable } else { offsets.high_watermark };
            let is_pending = batches.is_empty() && rules.policy.was_tiered;
            self.empty_fetches = if is_pending { self.empty_fetches + 1 } else { 0 };
            self.offset = if batches.is_empty() && !is_pending { limit.max(end) } else { end };
        } else {
            if self.is_in_sync(cx.ledger, model, node) {
                view.check_start(offsets.start)?;
            }
            let later = offsets_of(&last);
            let high_watermark = offsets.high_watermark.min(later.high_watermark);
            let offsets =
                Offsets { start: later.start.max(offsets.start), high_watermark, ..offsets };
            match self.check_queries(cx, &view, &responses[1..], offsets)? {
                Ok(scan) => self.scan = Some(scan),
                Err(code) => return Ok(Err(code)),
            }
            self.offset = offsets.start;
        }
        let deleted = rules.policy.deletions.iter().map(|(offset, _)| *offset).max();
        if offsets.start > deleted.unwrap_or(0) && cx.phase == Phase::Faults {
            cx.ledger.topics[self.topic].events.insert(Event::Retention);
        }
        cx.ledger.counts.read += read;
        let is_read = self.scan.as_ref().is_some_and(|it| self.offset >= it.offsets.high_watermark);
        let is_behind = self.offset >= offsets.high_watermark;
        Ok(Ok(is_read || is_behind || self.depth == Depth::Sample))
    }

    /// The error makes a consumer skip records, so a fault of the store must never cause it.
    fn check_out_of_range(&self, cx: &Context<'_>, node: usize) -> Result<(), Violation> {
        let model = &cx.ledger.topics[self.topic].models[&self.id];
        let rules = cx.ledger.rules(self.topic, cx.now);
        // An unclean election can have lowered the high watermark since the first pipeline.
        let is_committed = self.scan.is_some()
            && (model.unclean_epoch().is_none() || self.begun_in == self.sent_in.1);
        if !(rules.policy.was_tiered && is_committed && self.is_in_sync(cx.ledger, model, node)) {
            return Ok(());
        }
        ensure(View::new(model, node, rules).check_start(self.offset + 1).is_ok(), || {
            format!("missing record: offset {} is out of range on n{node}", self.offset)
        })
    }

    /// Returns the batches, and the offset up to which the response covers the log.
    fn check_fetch(
        &mut self,
        view: &View<'_>,
        data: &PartitionData,
    ) -> Result<(Vec<Content>, i64), Violation> {
        let offsets = offsets_of(data);
        view.check_stable_offset(offsets)?;
        let bytes = match &data.records {
            Some(Records::Bytes(bytes)) => bytes.clone(),
            _ => Bytes::new(),
        };
        let batches = Batches::new(bytes).map_while(Result::ok).map(|batch| Content::of(&batch));
        let batches = batches.collect::<Result<Vec<_>, _>>()?;
        let limit = if self.is_read_committed { offsets.stable } else { offsets.high_watermark };
        ensure(batches.iter().all(|batch| batch.base() < limit), || {
            format!("unstable read: {:?} with {offsets:?}", batches.last())
        })?;
        let range = (self.offset, batches.last().map_or(self.offset, Content::end));
        view.check_records(range, &batches)?;
        if self.is_read_committed {
            let listed = data.aborted_transactions.as_deref().unwrap_or_default();
            view.check_aborted(range, &batches, listed)?;
        }
        if let Some(scan) = &mut self.scan {
            scan.offsets.stable = scan.offsets.stable.min(offsets.stable);
        }
        Ok((batches, range.1))
    }

    /// Checks the producer state and the timestamp lookups.
    fn check_queries(
        &self,
        cx: &Context<'_>,
        view: &View<'_>,
        responses: &[Bytes],
        offsets: Offsets,
    ) -> Result<Result<Scan, ErrorCode>, Violation> {
        for (timestamp, bytes) in self.timestamps.iter().zip(&responses[1..]) {
            let response = decode_response::<ListOffsetsRequest>(bytes, LIST_OFFSETS_VERSION)?;
            let result = only(&only(&response.topics)?.partitions)?;
            if self.is_hosted(cx.ledger, cx.responder()) {
                storage_errors::check(cx, result.error_code, Some(self.topic))?;
            }
            match result.error_code {
                ErrorCode::NONE => view.check_lookup(*timestamp, result.offset, offsets)?,
                code => drop(retry(code)?),
            }
        }
        let response = decode_response::<DescribeProducersRequest>(&responses[0], 0)?;
        let result = only(&only(&response.topics)?.partitions)?;
        storage_errors::check(cx, result.error_code, None)?;
        if result.error_code != ErrorCode::NONE {
            return Ok(Err(result.error_code));
        }
        view.check_producers(&result.active_producers, offsets, false)?;
        Ok(Ok(Scan { offsets, producers: result.active_producers.clone(), ..Scan::default() }))
    }

    /// Whether the replica was in the ISR throughout the pipeline, and on the leader's branch.
    fn is_in_sync(&self, ledger: &Ledger, model: &Model, node: usize) -> bool {
        let is_member = ledger.partition(self.topic).is_some_and(|partition| {
            partition.partition_epoch == self.sent_in.1 && partition.isr.contains(&node_id(node))
        });
        is_member && model.divergence(node).is_none()
    }
}

fn list_offset(name: &str, timestamp: i64) -> Bytes {
    let partitions = vec![ListOffsetsPartition { timestamp, ..Default::default() }];
    let topics = vec![ListOffsetsTopic { name: name.into(), partitions, ..Default::default() }];
    let request = ListOffsetsRequest { replica_id: -1, topics, ..Default::default() };
    frame(1, LIST_OFFSETS_VERSION, &request)
}

fn fetched(bytes: &Bytes) -> Result<PartitionData, Violation> {
    let response = decode_response::<FetchRequest>(bytes, FETCH_VERSION)?;
    if response.error_code != ErrorCode::NONE {
        return Ok(PartitionData { error_code: response.error_code, ..Default::default() });
    }
    only(&only(&response.responses)?.partitions).cloned()
}

fn offsets_of(data: &PartitionData) -> Offsets {
    Offsets {
        start: data.log_start_offset,
        stable: data.last_stable_offset,
        high_watermark: data.high_watermark,
    }
}
