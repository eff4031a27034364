//! Holds the first batches of a transaction until its coordinator has verified the partition or,
//! under transaction version 2, added it (KIP-890). Other producers do not wait.

use base::{
    Duration, Instant, ProducerEpoch, ProducerId, Slab, SortedMap, TimerId, Timers, Token,
    TopicPartition,
};
use io_api::{Tunable, Tuning};
use protocol::{ErrorCode, Str};
use shard_messages::{Appended, Transaction};

use super::acks::Slot;
use super::append::ClientBatch;
use super::guards::{Guards, Writer};
use super::produce_purgatory::{PartState, ProducePurgatory};
use crate::context::Context;
use crate::logs::LogSet;

/// Concurrent verifications per shard. The home shards' memory budgets bound their batches.
pub(super) const VERIFICATIONS_MAX: Tunable = Tunable::new("verifications", 2, 1 << 18);
/// Below a producer's default `request.timeout.ms`, so that it retries on the same connection.
pub(super) const VERIFICATION_TIMEOUT: Duration = Duration::from_secs(15);
/// How long, and how often, an add is retried while the previous transaction completes.
pub(super) const RETRY_WINDOW: Duration = Duration::from_millis(100);
pub(super) const RETRY_BACKOFF: Duration = Duration::from_millis(5);

/// One partition of an AddPartitionsToTxn request to a transaction coordinator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verification {
    /// Identifies the result.
    pub id: Token,
    pub transactional_id: Str,
    pub producer_id: ProducerId,
    pub producer_epoch: ProducerEpoch,
    pub partition: TopicPartition,
    pub verify_only: bool,
}

#[derive(Debug)]
pub(super) struct Verifier {
    pending: Slab<Pending>,
    by_writer: SortedMap<Writer, Token>,
    timers: Timers<Timer>,
    /// Verifications to send.
    outbox: Vec<Token>,
}

#[derive(Debug)]
struct Pending {
    writer: Writer,
    /// In arrival order. The first one has the guard, and the others share its result.
    batches: Vec<ClientBatch>,
    started_at: Instant,
    deadline: Option<TimerId>,
}

#[derive(Clone, Copy, Debug)]
enum Timer {
    Retry(Token),
    Deadline(Token),
}

impl Verifier {
    pub(super) fn new(tuning: Tuning) -> Self {
        Self {
            pending: Slab::new(VERIFICATIONS_MAX.count(tuning)),
            by_writer: SortedMap::new(),
            timers: Timers::default(),
            outbox: Vec::new(),
        }
    }

    /// Returns the batch if it can be appended now. Otherwise it is held or rejected.
    pub(super) fn admit(
        &mut self,
        cx: &mut Context<'_>,
        logs: &LogSet,
        guards: &mut Guards,
        purgatory: &mut ProducePurgatory,
        log: Token,
        mut batch: ClientBatch,
    ) -> Option<ClientBatch> {
        let Some(header) = batch.transactional_header() else { return Some(batch) };
        let (now, writer) = (cx.now.mono, Writer::of(log, &header));
        if let Some(pending) = self.by_writer.get(&writer).and_then(|id| self.pending.get_mut(*id))
        {
            pending.batches.push(batch.unpinned());
            return None;
        }
        let is_v2 = transaction(&batch).is_v2;
        match guards.begin(now, &logs[log], writer, header.base_sequence, is_v2) {
            Ok(None) => return Some(batch),
            Ok(_) if self.pending.is_full() => {
                reject(cx, purgatory, &batch, ErrorCode::COORDINATOR_NOT_AVAILABLE);
            }
            Ok(guard) => {
                batch.guard = guard;
                self.start(now, writer, batch.unpinned());
            }
            Err(error) => reject(cx, purgatory, &batch, error),
        }
        None
    }

    pub(super) fn has_requests(&self) -> bool {
        !self.outbox.is_empty()
    }

    pub(super) fn take_requests(&mut self, logs: &LogSet) -> Vec<Verification> {
        let requests = self.outbox.drain(..).filter_map(|id| {
            let Pending { writer, batches, .. } = self.pending.get(id)?;
            let transaction = transaction(&batches[0]);
            Some(Verification {
                id,
                transactional_id: transaction.id.clone(),
                producer_id: writer.producer_id,
                producer_epoch: writer.epoch,
                partition: logs[writer.log].partition().clone(),
                verify_only: !transaction.is_v2,
            })
        });
        requests.collect()
    }

    /// Applies the coordinator's result, unless it is late. Returns a log and the batches for it.
    pub(super) fn complete(
        &mut self,
        cx: &mut Context<'_>,
        logs: &LogSet,
        guards: &mut Guards,
        purgatory: &mut ProducePurgatory,
        (id, mut error): (Token, ErrorCode),
    ) -> Option<(Token, Vec<ClientBatch>)> {
        let pending = self.pending.get_mut(id)?;
        let (now, writer, first) = (cx.now.mono, pending.writer, &mut pending.batches[0]);
        let is_v2 = transaction(first).is_v2;
        let may_retry = is_v2 && now < pending.started_at + RETRY_WINDOW;
        if error == ErrorCode::CONCURRENT_TRANSACTIONS && may_retry {
            self.timers.set(now + RETRY_BACKOFF, Timer::Retry(id));
            return None;
        }
        if error == ErrorCode::NONE {
            let sequence = first.transactional_header().expect("it was held").base_sequence;
            match guards.begin(now, &logs[writer.log], writer, sequence, is_v2) {
                // A marker arrived meanwhile. Only the coordinator knows which transaction ended.
                Ok(guard @ Some(_)) if guard != first.guard => {
                    first.guard = guard;
                    self.outbox.push(id);
                    return None;
                }
                Ok(guard) => {
                    let mut batches = self.remove(id);
                    batches.iter_mut().for_each(|batch| batch.guard = guard);
                    return Some((writer.log, batches));
                }
                Err(code) => error = code,
            }
        }
        if !is_transient(error) {
            guards.release(writer);
        }
        self.remove(id).iter().for_each(|batch| reject(cx, purgatory, batch, error));
        None
    }

    pub(super) fn holds_batches(&self, log: Token) -> bool {
        self.by_writer.range(Writer::all_of(log)).next().is_some()
    }

    /// Drops the batches held for a partition and returns their requests.
    pub(super) fn discard(&mut self, log: Token) -> Vec<Slot> {
        let held = self.by_writer.range(Writer::all_of(log));
        let held: Vec<Token> = held.map(|(_, id)| *id).collect();
        held.into_iter().flat_map(|id| self.remove(id)).map(|batch| batch.slot).collect()
    }

    pub(super) fn next_timer(&self) -> Option<Instant> {
        self.timers.next_at()
    }

    pub(super) fn on_time(&mut self, cx: &mut Context<'_>, purgatory: &mut ProducePurgatory) {
        while let Some(timer) = self.timers.expired(cx.now.mono) {
            match timer {
                Timer::Retry(id) => self.outbox.push(id),
                Timer::Deadline(id) => {
                    for batch in self.remove(id) {
                        reject(cx, purgatory, &batch, ErrorCode::REQUEST_TIMED_OUT);
                    }
                }
            }
        }
    }

    fn start(&mut self, now: Instant, writer: Writer, batch: ClientBatch) {
        let pending = Pending { writer, batches: vec![batch], started_at: now, deadline: None };
        let id = self.pending.must_insert(pending, "there is room");
        let deadline = self.timers.set(now + VERIFICATION_TIMEOUT, Timer::Deadline(id));
        self.pending.get_mut(id).expect("it was just inserted").deadline = Some(deadline);
        self.by_writer.insert(writer, id);
        self.outbox.push(id);
    }

    fn remove(&mut self, id: Token) -> Vec<ClientBatch> {
        let pending = self.pending.remove(id).expect("the verification is pending");
        pending.deadline.and_then(|timer| self.timers.cancel(timer));
        self.by_writer.remove(&pending.writer);
        pending.batches
    }
}

fn transaction(batch: &ClientBatch) -> &Transaction {
    batch.part.transaction.as_ref().expect("the batch is transactional")
}

fn is_transient(error: ErrorCode) -> bool {
    matches!(
        error,
        ErrorCode::CONCURRENT_TRANSACTIONS
            | ErrorCode::COORDINATOR_LOAD_IN_PROGRESS
            | ErrorCode::COORDINATOR_NOT_AVAILABLE
            | ErrorCode::NOT_COORDINATOR
            | ErrorCode::NETWORK_EXCEPTION
            | ErrorCode::REQUEST_TIMED_OUT
            | ErrorCode::OPERATION_NOT_ATTEMPTED
            | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
    )
}

/// Fails a batch with a code that its client expects in a Produce response.
fn reject(
    cx: &mut Context<'_>,
    purgatory: &mut ProducePurgatory,
    batch: &ClientBatch,
    cause: ErrorCode,
) {
    let Transaction { is_v2, supports_abortable, .. } = *transaction(batch);
    let error = match cause {
        ErrorCode::PRODUCER_FENCED => ErrorCode::INVALID_PRODUCER_EPOCH,
        ErrorCode::TRANSACTION_ABORTABLE if !supports_abortable => ErrorCode::INVALID_TXN_STATE,
        ErrorCode::CLUSTER_AUTHORIZATION_FAILED => ErrorCode::INVALID_TXN_STATE,
        ErrorCode::CONCURRENT_TRANSACTIONS if is_v2 => cause,
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => cause,
        // Every client retries this code, and without refreshing its metadata.
        _ if is_transient(cause) => ErrorCode::NOT_ENOUGH_REPLICAS,
        _ => cause,
    };
    let message = (error != cause).then(|| format!("transaction verification failed: {cause}"));
    purgatory.update(cx, batch.slot, PartState::Done(Appended::rejected(error, message)));
}
