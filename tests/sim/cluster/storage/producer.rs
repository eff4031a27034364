//! A producer that pipelines its queued batches, and reacts to errors as its library does.

use base::{Duration, Instant, Offset, PartitionIndex, ProducerEpoch, ProducerId};
use bytes::Bytes;
use protocol::produce_request::{PartitionProduceData, TopicProduceData};
use protocol::{ErrorCode, InitProducerIdRequest, ProduceRequest, Records};
use records::{BatchBuilder, BatchHeader, Compression, NewRecord, RecordHeader};

use super::ledger::{Ledger, Work};
use super::model::BatchId;
use super::script::{Batch, Library, ProducerKind, TOPICS};
use super::{Context, storage_errors};
use crate::cluster::actors::{
    Actor, Next, Outcome, Phase, Pipeline, Progress, STATE_TOPIC, Target, leader, only,
    partition_of, retry,
};
use crate::cluster::checkers::transactions::Identity;
use crate::cluster::transactions::requests::{Protocol, Session};
use crate::coverage::Event;
use crate::excuses::Excuse;
use crate::operations::{decode_response, frame};
use crate::violation::{Violation, ensure};

/// `max.in.flight.requests.per.connection`.
const IN_FLIGHT_MAX: usize = 5;
/// No run reaches it.
const TRANSACTION_TIMEOUT_MS: i32 = 900_000;
const PRODUCE_TIMEOUT_MS: i32 = 700;
const INIT_VERSION: i16 = 4;
/// After these a transactional application starts over with a new instance.
const TRANSACTION_ERRORS: [ErrorCode; 6] = [
    ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER,
    ErrorCode::PRODUCER_FENCED,
    ErrorCode::INVALID_PRODUCER_EPOCH,
    ErrorCode::INVALID_PRODUCER_ID_MAPPING,
    ErrorCode::INVALID_TXN_STATE,
    ErrorCode::TRANSACTION_ABORTABLE,
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Request {
    Init,
    AddPartition,
    Produce,
    End { is_commit: bool },
}

#[derive(Debug)]
pub(super) struct Producer {
    index: usize,
    topic: usize,
    kind: ProducerKind,
    session: Session,
    request: Request,
    next_sequence: i32,
    /// The delivered batches of the current transaction.
    transaction: Vec<BatchId>,
    is_partition_added: bool,
    /// Whether a timed-out request may still arrive. In version 1 it could join the next
    /// transaction.
    has_stray_request: bool,
    /// The batches of the pipeline in flight that a leader had appended before it.
    resent: Vec<BatchId>,
    paced: Option<Paced>,
    pacing_percent: u64,
    stalled_until: Instant,
}

/// A pipeline whose requests are so far apart that the leader has finished each before the next
/// arrives. The producer reads the responses only after it has sent them all.
#[derive(Debug)]
struct Paced {
    node: usize,
    frames: Vec<Bytes>,
    responses: Vec<Bytes>,
}

impl Paced {
    fn pipeline(&self) -> Pipeline {
        let frames = vec![self.frames[self.responses.len()].clone()];
        Pipeline { target: Target::Node(self.node), frames }
    }
}

impl Actor<Ledger> for Producer {
    fn next(&mut self, cx: &mut Context<'_>) -> Next {
        if cx.phase == Phase::Shutdown {
            return Next::Exit;
        }
        if cx.now < self.stalled_until {
            return Next::Sleep(self.stalled_until.since(cx.now));
        }
        if let Some(paced) = &self.paced {
            return Next::Send(paced.pipeline());
        }
        let is_transactional = self.is_transactional();
        let needs_partition =
            is_transactional && self.session.protocol != Protocol::V2 && !self.is_partition_added;
        self.request = match cx.ledger.work[self.index].front() {
            None => return Next::Sleep(Duration::from_millis(1)),
            Some(Work::Restart) => {
                cx.ledger.work[self.index].pop_front();
                self.session.identity = Identity::NONE;
                return Next::Sleep(Duration::ZERO);
            }
            Some(_)
                if self.client_library().is_some() && self.session.identity == Identity::NONE =>
            {
                Request::Init
            }
            Some(Work::Batch { .. }) if needs_partition => Request::AddPartition,
            Some(Work::Batch { .. }) => Request::Produce,
            Some(Work::End { .. }) if self.transaction.is_empty() => {
                cx.ledger.work[self.index].pop_front();
                return Next::Sleep(Duration::ZERO);
            }
            Some(&Work::End { is_commit }) => Request::End { is_commit },
        };
        cx.ledger.counts.requests += 1;
        let partition = (TOPICS[self.topic], 0);
        Next::Send(match self.request {
            Request::Init if is_transactional => {
                let (_, index) = partition_of(STATE_TOPIC, &self.session.transactional_id);
                cx.ledger.coordinated.insert(self.index as u8, PartitionIndex(index));
                self.session.init(TRANSACTION_TIMEOUT_MS)
            }
            Request::Init => {
                let request =
                    InitProducerIdRequest { transactional_id: None, ..Default::default() };
                Pipeline::new(Target::Leader(partition), INIT_VERSION, &request)
            }
            Request::AddPartition => self.session.add_partition(partition),
            Request::Produce => self.produce(cx),
            Request::End { is_commit } => self.session.end(is_commit),
        })
    }

    fn on_responses(&mut self, cx: &mut Context<'_>, responses: &[Bytes]) -> Outcome {
        let mut responses = responses.to_vec();
        if let Some(mut paced) = self.paced.take() {
            paced.responses.append(&mut responses);
            if paced.responses.len() < paced.frames.len() {
                self.paced = Some(paced);
                return Ok(Progress::Continue);
            }
            responses = paced.responses;
        }
        if self.request == Request::Produce
            && let Some(stall) = cx.ledger.stalls.remove(&self.index)
        {
            self.stalled_until = cx.now + stall;
            self.on_timeout(cx);
            return Ok(Progress::Retry(ErrorCode::NETWORK_EXCEPTION));
        }
        let (session, bytes) = (&self.session, &responses[0]);
        let result = match self.request {
            Request::Init => session.decode_init(bytes)?.map(|it| self.set_identity(cx, it)),
            Request::AddPartition => {
                session.decode_add_partition(bytes)?.map(|()| self.is_partition_added = true)
            }
            Request::Produce => self.on_produced(cx, &responses)?,
            Request::End { is_commit } => {
                session.decode_end(bytes)?.map(|identity| self.on_ended(cx, identity, is_commit))
            }
        };
        if let (Err(code), false) = (result, self.request == Request::Produce) {
            storage_errors::check(cx, code, None)?;
        }
        match result {
            Ok(()) => Ok(Progress::Continue),
            Err(code) if self.is_transactional() && TRANSACTION_ERRORS.contains(&code) => {
                self.abandon_transaction(cx);
                Ok(Progress::Retry(code))
            }
            Err(code @ ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER) => {
                let Identity { id, epoch } = self.session.identity;
                self.set_identity(cx, Identity { id, epoch: epoch + 1 });
                Ok(Progress::Retry(code))
            }
            Err(code) => retry(code),
        }
    }

    fn on_timeout(&mut self, _: &mut Context<'_>) {
        self.has_stray_request = true;
        self.paced = None;
    }
}

impl Producer {
    pub(super) fn new(index: usize, topic: usize, kind: ProducerKind, pacing_percent: u64) -> Self {
        let protocol = match kind {
            ProducerKind::Transactional(Library::Librdkafka) => Protocol::Legacy,
            _ => Protocol::V2,
        };
        let transactional_id = format!("producer-{index}").into();
        Self {
            index,
            topic,
            kind,
            session: Session { transactional_id, identity: Identity::NONE, protocol },
            request: Request::Init,
            next_sequence: 0,
            transaction: Vec::new(),
            is_partition_added: false,
            has_stray_request: false,
            resent: Vec::new(),
            paced: None,
            pacing_percent,
            stalled_until: Instant::ZERO,
        }
    }

    fn is_transactional(&self) -> bool {
        matches!(self.kind, ProducerKind::Transactional(_))
    }

    fn client_library(&self) -> Option<Library> {
        match self.kind {
            ProducerKind::LeaderOnly | ProducerKind::Plain => None,
            ProducerKind::Idempotent(library) | ProducerKind::Transactional(library) => {
                Some(library)
            }
        }
    }

    fn produce(&mut self, cx: &mut Context<'_>) -> Pipeline {
        let (partition, frames) = ((TOPICS[self.topic], 0), self.frames(cx));
        match leader(cx.image, partition).filter(|_| cx.random.chance(self.pacing_percent)) {
            Some(node) => {
                self.paced.insert(Paced { node, frames, responses: Vec::new() }).pipeline()
            }
            None => Pipeline { target: Target::Leader(partition), frames },
        }
    }

    /// One request for each batch at the front of the queue.
    fn frames(&mut self, cx: &mut Context<'_>) -> Vec<Bytes> {
        let Ledger { work, topics, .. } = cx.ledger;
        let mut frames = Vec::new();
        self.resent.clear();
        for work in work[self.index].iter_mut().take(IN_FLIGHT_MAX) {
            let Work::Batch { id, batch, timestamp, sequence } = work else { break };
            if sequence.is_some() && topics[self.topic].models.values().any(|it| it.has_batch(*id))
            {
                self.resent.push(*id);
            }
            let sequence = *sequence.get_or_insert_with(|| {
                self.next_sequence += i32::from(batch.records);
                self.next_sequence - i32::from(batch.records)
            });
            let records = Some(Records::Bytes(self.encode(*id, *batch, *timestamp, sequence)));
            let topic = TopicProduceData {
                name: TOPICS[self.topic].into(),
                partition_data: vec![PartitionProduceData { records, ..Default::default() }],
                ..Default::default()
            };
            let transactional_id = &self.session.transactional_id;
            let request = ProduceRequest {
                transactional_id: self.is_transactional().then(|| transactional_id.clone()),
                acks: if self.kind == ProducerKind::LeaderOnly { 1 } else { -1 },
                timeout_ms: PRODUCE_TIMEOUT_MS,
                topic_data: vec![topic],
                ..Default::default()
            };
            frames.push(frame(sequence, self.session.protocol.produce_version(), &request));
        }
        frames
    }

    fn encode(&self, id: BatchId, batch: Batch, timestamp: i64, sequence: i32) -> Bytes {
        // Another shard may validate a compressed batch, while those behind it wait.
        let compression = if batch.records == 2 { Compression::Snappy } else { Compression::None };
        let mut builder = BatchBuilder::new(Offset(0), compression);
        if self.client_library().is_some() {
            let Identity { id, epoch } = self.session.identity;
            builder = builder.producer(ProducerId(id), ProducerEpoch(epoch), sequence);
        }
        if self.is_transactional() {
            builder = builder.transactional();
        }
        let value = batch.value_bytes.map(|bytes| vec![id.number as u8; bytes]);
        for index in 0..batch.records {
            builder.append(&NewRecord {
                // The latest timestamp of a batch is not always its last.
                timestamp: timestamp + i64::from(index % 2),
                key: Some(&[batch.key + index]),
                value: value.as_deref(),
                headers: &[RecordHeader { key: b"id", value: Some(&id.to_bytes()) }],
            });
        }
        builder.build().bytes().clone()
    }

    /// Removes the delivered batches from the queue. Returns the error that the library acts on.
    fn on_produced(
        &mut self,
        cx: &mut Context<'_>,
        responses: &[Bytes],
    ) -> Result<Result<(), ErrorCode>, Violation> {
        let mut results = Vec::new();
        for bytes in responses {
            let response =
                decode_response::<ProduceRequest>(bytes, self.session.protocol.produce_version())?;
            let partition = only(&only(&response.responses)?.partition_responses)?;
            let code = partition.error_code;
            storage_errors::check(cx, code, None)?;
            // No Kafka since 1.0 returns it, and it has no offset that could be checked.
            ensure(code != ErrorCode::DUPLICATE_SEQUENCE_NUMBER, || {
                format!("unexpected error {code}")
            })?;
            results.push(if code == ErrorCode::NONE {
                Ok(partition.base_offset)
            } else {
                Err(code)
            });
        }
        let is_librdkafka = self.client_library() == Some(Library::Librdkafka);
        let mut errors = Vec::new();
        for (at, &result) in results.iter().enumerate() {
            let later = results[at..].iter().find_map(|it| it.ok()).filter(|_| is_librdkafka);
            let queue = &mut cx.ledger.work[self.index];
            let Work::Batch { id, batch, sequence, .. } = queue[errors.len()] else {
                unreachable!("not a batch")
            };
            match later.map_or(result, Ok) {
                Ok(offset) => {
                    queue.remove(errors.len());
                    if self.repeats_another(cx.ledger, (id, batch, sequence), offset) {
                        continue;
                    }
                    self.on_delivered(cx, id, offset)
                        .map_err(|violation| Violation(format!("{violation}; got {results:?}")))?;
                }
                Err(code) => errors.push((id, code)),
            }
        }
        Ok(self.choose_error(cx, &errors).map_or(Ok(()), Err))
    }

    /// A coordinator that has lost its state assigns an epoch again. Idempotence then takes a batch
    /// for the retry of an earlier one with the same sequences, and acknowledges it at that offset.
    fn repeats_another(
        &self,
        ledger: &Ledger,
        (id, batch, sequence): (BatchId, Batch, Option<i32>),
        offset: i64,
    ) -> bool {
        let Identity { id: producer, epoch } = self.session.identity;
        let is_same = |header: &BatchHeader| {
            (header.producer_id, header.producer_epoch)
                == (ProducerId(producer), ProducerEpoch(epoch))
                && (header.base_offset, Some(header.base_sequence)) == (Offset(offset), sequence)
                && header.last_offset_delta + 1 == i32::from(batch.records)
        };
        let mut entries = ledger.topics[self.topic].models.values().flat_map(|it| &it.entries);
        let repeats = ledger.lost_producers.contains(&id.producer)
            && entries.any(|it| it.batch.id != Some(id) && is_same(&it.batch.header));
        ledger.excuses.apply_if(Excuse::LostTransactionState, repeats)
    }

    fn choose_error(
        &self,
        cx: &mut Context<'_>,
        errors: &[(BatchId, ErrorCode)],
    ) -> Option<ErrorCode> {
        const OUT_OF_ORDER: ErrorCode = ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER;
        // The retry of a batch that the leader does not cache can fail.
        let leader = cx.responder();
        let retries =
            errors.iter().filter(|it| it.1 == OUT_OF_ORDER && self.resent.contains(&it.0));
        for model in cx.ledger.topics[self.topic].models.values_mut() {
            if retries.clone().any(|(id, _)| !model.caches(leader, *id)) {
                model.forgotten.extend(errors.iter().map(|(id, _)| *id));
            }
        }
        let is_librdkafka = self.client_library() == Some(Library::Librdkafka);
        let mut codes = errors.iter().map(|(_, code)| *code);
        let is_fatal = |code: &ErrorCode| !code.is_retriable() && *code != OUT_OF_ORDER;
        let fatal = codes.clone().find(is_fatal);
        let out_of_order = codes.clone().find(|code| is_librdkafka && *code == OUT_OF_ORDER);
        fatal.or(out_of_order).or(codes.next())
    }

    fn on_delivered(
        &mut self,
        cx: &mut Context<'_>,
        id: BatchId,
        offset: i64,
    ) -> Result<(), Violation> {
        if self.is_transactional() {
            self.transaction.push(id);
        }
        if self.client_library().is_some() && self.resent.contains(&id) {
            cx.ledger.topics[self.topic].events.insert(Event::Deduplication);
        }
        match self.kind {
            ProducerKind::LeaderOnly => Ok(()),
            _ => cx.ledger.on_acknowledged(cx.now, self.topic, id, offset),
        }
    }

    fn on_ended(&mut self, cx: &mut Context<'_>, identity: Identity, is_commit: bool) {
        cx.ledger.work[self.index].pop_front();
        cx.ledger.counts.transactions += 1;
        cx.ledger.counts.transactions_committed += u64::from(is_commit);
        cx.ledger.committed.extend(self.transaction.drain(..).filter(|_| is_commit));
        self.is_partition_added = false;
        if self.session.protocol == Protocol::V2 {
            self.set_identity(cx, identity);
        } else if self.has_stray_request {
            self.session.identity = Identity::NONE;
        }
    }

    /// Drops the rest of the transaction. Initialising again aborts it.
    fn abandon_transaction(&mut self, cx: &mut Context<'_>) {
        let queue = &mut cx.ledger.work[self.index];
        while let Some(Work::Batch { .. }) = queue.pop_front() {}
        // Keeps the queue busy until the initialisation is done.
        queue.push_front(Work::End { is_commit: false });
        self.transaction.clear();
        self.is_partition_added = false;
        self.session.identity = Identity::NONE;
    }

    /// The queued batches get new sequence numbers.
    fn set_identity(&mut self, cx: &mut Context<'_>, identity: Identity) {
        self.session.identity = identity;
        self.next_sequence = 0;
        self.has_stray_request = false;
        for work in &mut cx.ledger.work[self.index] {
            if let Work::Batch { sequence, .. } = work {
                *sequence = None;
            }
        }
    }
}
