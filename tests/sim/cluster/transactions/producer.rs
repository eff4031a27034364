//! One instance of a transactional application: a source, or a consume-transform-produce processor.

use std::collections::{BTreeMap, VecDeque};

use base::{Duration, Random};
use bytes::Bytes;
use protocol::ErrorCode;

use super::Context;
use super::consumer::Consumer;
use super::requests::{self, Decoded, Protocol, Session};
use crate::cluster::actors::{
    Actor, LatePipeline, Next, Outcome, Partition, Phase, Pipeline, Progress,
};
use crate::cluster::checkers::transactions::{
    INPUT, Identity, Ledger, OUTPUT, RecordId, TransactionId,
};
use crate::cluster::limits::pick;
use crate::cluster::plan::{TRANSACTION_VERSION, WORKLOAD_PARTITIONS};
use crate::planted_faults::PlantedFault;
use crate::violation::ensure;

/// A transaction timeout that no run reaches.
const STEADY_TIMEOUT_MS: i32 = 900_000;
/// `max.in.flight.requests.per.connection`.
const IN_FLIGHT_MAX: usize = 5;
/// The errors of a producer that was fenced or whose transaction has timed out.
const FENCING_ERRORS: [ErrorCode; 4] = [
    ErrorCode::PRODUCER_FENCED,
    ErrorCode::INVALID_PRODUCER_EPOCH,
    ErrorCode::INVALID_TXN_STATE,
    ErrorCode::TRANSACTION_ABORTABLE,
];

#[derive(Clone, Debug)]
enum Step {
    Init,
    FetchOffset,
    Consume,
    AddPartition(Partition),
    Produce(Partition, Vec<RecordId>),
    AddOffsets,
    CommitOffset,
    Commit,
    Abort,
}

#[derive(Clone, Debug)]
pub(super) struct Producer {
    application: usize,
    session: Session,
    /// It switches to this protocol once the cluster supports it.
    newest_protocol: Protocol,
    timeout_ms: i32,
    /// `None` for a source.
    input: Option<Consumer>,
    transaction: TransactionId,
    steps: VecDeque<Step>,
    sequences: BTreeMap<Partition, i32>,
    /// The lowest offset that the OffsetFetch in flight may return.
    offset_floor: i64,
    /// Whether the current step has failed before.
    is_retry: bool,
    /// Whether an attempt of the current Produce step had several requests in flight.
    has_pipelined: bool,
    /// Whether a request of this epoch may still arrive. Before version 2 it could join or end the
    /// next transaction, so the producer bumps its epoch first.
    has_stray_request: bool,
    /// Whether a timed-out InitProducerId may still fence it.
    has_stray_init: bool,
    /// Whether a successor has started.
    is_zombie: bool,
}

impl Actor<Ledger> for Producer {
    fn next(&mut self, cx: &mut Context<'_>) -> Next {
        let is_idle = matches!(self.steps.front(), None | Some(Step::Consume | Step::FetchOffset));
        // An abandoned transaction is left to the coordinator's timeout.
        if cx.phase == Phase::Shutdown && (is_idle || !self.is_steady()) {
            return Next::Exit;
        }
        if self.is_zombie && matches!(self.steps.front(), Some(Step::Init)) {
            return Next::Exit;
        }
        if self.steps.is_empty() {
            self.plan_next(cx);
            let pause = cx.up_to_ms(800);
            return Next::Sleep(pick(cx.random, &[Duration::ZERO, pause]));
        }
        if cx.phase == Phase::Faults && !self.is_steady() && cx.random.chance(3) {
            return self.stall(cx);
        }
        let pipeline = self.pipeline(cx);
        let may_be_late = !(self.is_steady() && matches!(self.steps[0], Step::Init));
        if cx.phase == Phase::Faults && may_be_late && cx.random.chance(4) {
            let delay_ms = pick(cx.random, &[1, 30, 300, 2_000]);
            let delay = cx.up_to_ms(delay_ms);
            cx.spawned.push((delay, Box::new(LatePipeline(Some(pipeline)))));
            self.on_timeout(cx);
            return Next::Sleep(cx.up_to_ms(20));
        }
        Next::Send(pipeline)
    }

    fn on_responses(&mut self, cx: &mut Context<'_>, responses: &[Bytes]) -> Outcome {
        let Err(code) = self.complete_step(cx, responses)? else {
            self.steps.pop_front();
            self.is_retry = false;
            return Ok(Progress::Continue);
        };
        if code.is_retriable() {
            self.is_retry = true;
        } else if code == ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER
            && self.is_retry
            && self.has_pipelined
        {
            // A later batch of the pipeline got in first.
            self.give_up();
        } else {
            let may_be_fenced =
                !self.is_steady() || self.has_stray_init || matches!(self.steps[0], Step::Init);
            ensure(may_be_fenced && FENCING_ERRORS.contains(&code), || {
                format!("unexpected error {code}")
            })?;
            self.on_fenced(cx);
        }
        Ok(Progress::Retry(code))
    }

    fn on_timeout(&mut self, cx: &mut Context<'_>) {
        self.is_retry = true;
        self.has_stray_request = true;
        match self.steps[0] {
            Step::Init => self.has_stray_init = true,
            Step::Produce(..) | Step::CommitOffset if cx.random.chance(30) => self.give_up(),
            _ => {}
        }
    }
}

impl Producer {
    /// A processor of the `input` partition, or a source.
    pub(super) fn draw(application: usize, input: Option<i32>, random: &mut Random) -> Self {
        let newest_protocol =
            pick(random, &[Protocol::Legacy, Protocol::V1, Protocol::V2, Protocol::V2]);
        Self {
            application,
            session: Session {
                transactional_id: format!("application-{application}").into(),
                identity: Identity::NONE,
                protocol: newest_protocol,
            },
            newest_protocol,
            timeout_ms: pick(random, &[2_000, 5_000, STEADY_TIMEOUT_MS]),
            input: input.map(|index| Consumer::new((INPUT, index))),
            transaction: 0,
            steps: [Step::Init].into(),
            sequences: BTreeMap::new(),
            offset_floor: 0,
            is_retry: false,
            has_pipelined: false,
            has_stray_request: false,
            has_stray_init: false,
            is_zombie: false,
        }
    }

    /// A steady producer never stalls and has no successor, so no broker fault may fence it.
    fn is_steady(&self) -> bool {
        self.timeout_ms == STEADY_TIMEOUT_MS
    }

    fn best_protocol(&self, cx: &Context<'_>) -> Protocol {
        match self.newest_protocol {
            Protocol::V2 if cx.image.feature_level(TRANSACTION_VERSION) < 2 => Protocol::V1,
            protocol => protocol,
        }
    }

    /// Pauses, often while a successor takes over.
    fn stall(&mut self, cx: &mut Context<'_>) -> Next {
        if !self.is_zombie && cx.random.chance(70) {
            let mut successor = Self { steps: [Step::Init].into(), ..self.clone() };
            successor.session.identity = Identity::NONE;
            cx.spawned.push((Duration::ZERO, Box::new(successor)));
            self.is_zombie = true;
        }
        let ms = pick(cx.random, &[20, 500, 4_000]);
        Next::Sleep(cx.up_to_ms(ms))
    }

    fn plan_next(&mut self, cx: &mut Context<'_>) {
        if self.input.is_some() {
            return self.steps.push_back(Step::Consume);
        }
        let count = 1 + cx.random.below(6) as usize;
        self.plan_transaction(cx, INPUT, vec![None; count]);
    }

    /// Plans a transaction with one record for each of `sources`.
    fn plan_transaction(
        &mut self,
        cx: &mut Context<'_>,
        topic: &'static str,
        sources: Vec<Option<RecordId>>,
    ) {
        let consumed = self.input.as_ref().map(|input| (input.partition.1, input.position));
        self.transaction = cx.ledger.begin(self.application, self.session.identity, consumed);
        let mut writes: BTreeMap<Partition, Vec<RecordId>> = BTreeMap::new();
        for source in sources {
            let partition = (topic, cx.random.below(WORKLOAD_PARTITIONS as u64) as i32);
            let record = cx.ledger.add_record(self.transaction, partition, source);
            writes.entry(partition).or_default().push(record);
        }
        let is_explicit = self.session.protocol != Protocol::V2;
        for (partition, records) in writes {
            self.steps.extend(is_explicit.then_some(Step::AddPartition(partition)));
            let pipelines = records.chunks(pick(cx.random, &[1, IN_FLIGHT_MAX, IN_FLIGHT_MAX]));
            self.steps.extend(pipelines.map(|records| Step::Produce(partition, records.to_vec())));
        }
        if consumed.is_some() {
            self.steps.extend(is_explicit.then_some(Step::AddOffsets));
            self.steps.push_back(Step::CommitOffset);
        }
        self.steps.push_back(if cx.random.chance(75) { Step::Commit } else { Step::Abort });
    }

    fn pipeline(&mut self, cx: &mut Context<'_>) -> Pipeline {
        let session = &self.session;
        let input = || self.input.as_ref().expect("only a processor has this step");
        match &self.steps[0] {
            Step::Init => session.init(self.timeout_ms),
            Step::FetchOffset => {
                self.offset_floor = cx.ledger.committed_offset(input().partition.1);
                requests::fetch_offset(input().partition.1)
            }
            Step::Consume => input().fetch(cx),
            Step::AddPartition(partition) => session.add_partition(*partition),
            Step::Produce(partition, records) => {
                self.has_pipelined = records.len() > 1 || (self.is_retry && self.has_pipelined);
                session.produce(*partition, *self.sequences.entry(*partition).or_default(), records)
            }
            Step::AddOffsets => session.add_offsets(),
            Step::CommitOffset => session.commit_offset(input().partition.1, input().position),
            Step::Commit => {
                cx.ledger.on_commit_sent(self.transaction);
                let is_lost = cx.planted == Some(PlantedFault::CommitIsAborted)
                    && self.input.is_none()
                    && self.transaction.is_multiple_of(4);
                session.end(!is_lost)
            }
            Step::Abort => session.end(false),
        }
    }

    fn complete_step(&mut self, cx: &mut Context<'_>, responses: &[Bytes]) -> Decoded<()> {
        let bytes = &responses[0];
        match self.steps[0] {
            Step::Init => Ok(self.session.decode_init(bytes)?.map(|identity| {
                cx.ledger.on_initialized(self.application, identity);
                self.session.protocol = self.best_protocol(cx);
                self.set_identity(identity);
                self.rewind();
            })),
            Step::FetchOffset => self.on_offset(cx, bytes),
            Step::Consume => {
                let input = self.input.as_mut().expect("only a processor has this step");
                Ok(input.on_fetched(cx, bytes)?.map(|records| {
                    if !records.is_empty() {
                        self.plan_transaction(cx, OUTPUT, records.into_iter().map(Some).collect());
                    }
                }))
            }
            Step::AddPartition(_) => self.session.decode_add_partition(bytes),
            Step::Produce(..) => self.on_produced(cx, responses),
            Step::AddOffsets => self.session.decode_add_offsets(bytes),
            Step::CommitOffset => self.session.decode_commit_offset(bytes),
            Step::Commit => self.on_ended(cx, bytes, true),
            Step::Abort => self.on_ended(cx, bytes, false),
        }
    }

    fn on_offset(&mut self, cx: &mut Context<'_>, bytes: &Bytes) -> Decoded<()> {
        let result = requests::decode_offset(bytes)?;
        if let (Ok(offset), Some(input)) = (result, &mut self.input) {
            input.position = if cx.planted == Some(PlantedFault::StaleOffset) { 0 } else { offset };
            cx.ledger.check_offset(input.partition.1, input.position, self.offset_floor)?;
        }
        Ok(result.map(drop))
    }

    /// Removes the acknowledged records from the step, up to the first error.
    fn on_produced(&mut self, cx: &mut Context<'_>, responses: &[Bytes]) -> Decoded<()> {
        let Step::Produce(partition, records) = &mut self.steps[0] else { unreachable!() };
        for bytes in responses {
            match self.session.decode_produce(bytes)? {
                Ok(offset) => cx.ledger.on_stored(records.remove(0), *partition, offset)?,
                Err(code) => return Ok(Err(code)),
            }
            *self.sequences.entry(*partition).or_default() += 1;
        }
        Ok(Ok(()))
    }

    fn on_ended(&mut self, cx: &mut Context<'_>, bytes: &Bytes, is_commit: bool) -> Decoded<()> {
        let identity = match self.session.decode_end(bytes)? {
            Ok(identity) => identity,
            Err(code) => return Ok(Err(code)),
        };
        if is_commit {
            cx.ledger.on_committed(self.transaction)?;
        }
        if self.session.protocol == Protocol::V2 {
            ensure(identity > self.session.identity, || format!("EndTxn returned {identity:?}"))?;
            self.set_identity(identity);
        }
        if self.has_stray_request || self.session.protocol != self.best_protocol(cx) {
            self.steps.push_back(Step::Init);
        } else if !is_commit || cx.random.chance(30) {
            self.rewind();
        }
        Ok(Ok(()))
    }

    fn set_identity(&mut self, identity: Identity) {
        self.session.identity = identity;
        self.sequences.clear();
        self.has_stray_request = false;
    }

    /// Makes a processor continue from its committed offset.
    fn rewind(&mut self) {
        self.steps.extend(self.input.is_some().then_some(Step::FetchOffset));
    }

    /// Aborts while the outcome of a write is unknown.
    fn give_up(&mut self) {
        self.has_stray_request = true;
        self.steps = [Step::Abort].into();
    }

    fn on_fenced(&mut self, cx: &mut Context<'_>) {
        let is_writing = !matches!(self.steps[0], Step::Init | Step::Commit | Step::Abort);
        if is_writing && cx.ledger.is_fenced(self.transaction) {
            // Ignore the error: the rest of the transaction must have no effect either.
            self.steps.pop_front();
        } else if is_writing {
            self.give_up();
        } else {
            if matches!(self.steps[0], Step::Init) || cx.random.chance(50) {
                self.session.identity = Identity::NONE;
            }
            self.steps = [Step::Init].into();
        }
    }
}
