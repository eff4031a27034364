//! The path of a produced batch into the log. A batch is normally appended as it arrives. It
//! queues, in order, while the log is loading, the disk is behind or a validation is unfinished.

use std::collections::VecDeque;

use base::{Instant, Loan, Map, MemoryWaiter, Now, SortedSet, Token};
use bytes::Bytes;
use commitlog::ProducerError;
use protocol::ErrorCode;
use records::{BatchHeader, IdleCodecs};
use shard_messages::{AppendPartition, Appended, PartitionKey, RequiredAcks};

use super::acks::{Slot, Waiter};
use super::delegation::{Delegator, Jobs, Verdict, Worker};
use super::guards::{VerificationGuard, Writer};
use super::partition::Partition;
use super::partitions::Partitions;
use super::produce_purgatory::{PartState, ProducePurgatory};
use super::validation::{self, Validation};
use crate::context::Context;
use crate::logs::{AttemptQueue, Budget, LogSet, ManagedLog, Slice, SliceQueue, VALIDATIONS_MAX};
use crate::rejections::{BatchSequence, Rejections};
use crate::setup::Setup;

/// Unwritten bytes of one log at which producers wait. The rest of the log's own limit is left for
/// the batch in progress and for coordinators.
const UNWRITTEN_BYTES_MAX: usize = commitlog::UNWRITTEN_BYTES_MAX / 2;

/// One partition of a Produce request.
#[derive(Debug)]
pub(super) struct ClientBatch {
    pub(super) part: AppendPartition,
    pub(super) slot: Slot,
    /// Set if it may start a transaction in the log.
    pub(super) guard: Option<VerificationGuard>,
}

impl ClientBatch {
    /// The unvalidated header, if the batch belongs to a transaction.
    pub(super) fn transactional_header(&self) -> Option<BatchHeader> {
        self.part.transaction.as_ref()?;
        self.part.records.first_chunk().map(BatchHeader::read).filter(is_transactional)
    }

    /// Copies the records, so that a waiting batch does not pin the core's receive chunk.
    pub(super) fn unpinned(mut self) -> Self {
        self.part.records = Bytes::copy_from_slice(&self.part.records);
        self
    }
}

/// Appends batches and reports their state to the [`ProducePurgatory`].
#[derive(Debug)]
pub(super) struct LeaderAppender {
    /// Non-empty queues only. The home shards' memory budgets bound them: records stay charged
    /// until they are written.
    queues: Map<Token, Queue>,
    /// Partitions whose first batch found the turn's budget spent. They wait for no long batch.
    unattempted: AttemptQueue,
    /// Partitions with a batch whose validation takes more than a slice.
    validating: SliceQueue<VALIDATIONS_MAX>,
    /// Partitions whose queue waits until rolled segments are sealed. They delay no other.
    sealing: SortedSet<Token>,
    /// Partitions whose first batch waits for a large window of this size. They delay no other.
    lacking_windows: VecDeque<(Token, usize)>,
    /// The place of the first of them in the node's queue.
    windows: MemoryWaiter,
    /// For this turn's first attempts at batches.
    budget: Budget,
    /// Whether the last turn had no time for `validating`.
    are_slices_due: bool,
    codecs: IdleCodecs,
    pub(super) delegator: Delegator,
    pub(super) worker: Worker,
}

#[derive(Debug, Default)]
struct Queue {
    batches: VecDeque<ClientBatch>,
    /// The suspended validation of the first batch.
    validation: Option<Box<Validation>>,
    /// The memory for its window, if that is large.
    window: Option<Loan>,
    jobs: Jobs,
}

impl LeaderAppender {
    pub(super) fn new(setup: &Setup) -> Self {
        Self {
            queues: Map::default(),
            unattempted: AttemptQueue::default(),
            validating: SliceQueue::default(),
            sealing: SortedSet::new(),
            lacking_windows: VecDeque::new(),
            windows: setup.shared.windows.waiter(),
            budget: Budget::for_attempts(setup.tuning),
            are_slices_due: false,
            codecs: IdleCodecs::default(),
            delegator: Delegator::new(setup.tuning),
            worker: Worker::default(),
        }
    }

    /// Appends or queues a batch for a partition that this broker leads.
    #[inline(always)]
    pub(super) fn append(
        &mut self,
        now: Now,
        logs: &mut LogSet,
        partitions: &mut Partitions,
        rejections: &mut Rejections<PartitionKey>,
        token: Token,
        batch: ClientBatch,
    ) -> PartState {
        let log = &logs[token];
        if log.is_loading() {
            self.enqueue(token, batch);
            logs.hasten(token);
        } else if self.queues.contains_key(&token) {
            self.enqueue(token, batch);
        } else if log.has_seal_backlog() {
            self.enqueue(token, batch);
            self.sealing.insert(token);
        } else if logs.write_back().blocks_producers(log.directory()) || is_congested(log) {
            self.enqueue(token, batch);
            logs.wait_for_disk(token);
        } else if self.delegator.has_workers()
            && self.delegator.wants(
                (log.config(), &partitions[token]),
                &batch.part.records,
                self.budget.spent(),
            )
        {
            self.enqueue(token, batch);
            self.delegator.resume_by(now.mono, token, now.mono);
        } else {
            let (budget, codecs) = (&mut self.budget, &mut self.codecs);
            match try_append(now, logs, partitions, rejections, token, &batch, None, budget, codecs)
            {
                Ok(state) => return state,
                Err(validation) => {
                    self.enqueue(token, batch).validation = Some(validation);
                    self.await_time(token);
                }
            }
        }
        PartState::Queued
    }

    /// Appends a partition's queued batches, as far as possible.
    pub(super) fn resume(
        &mut self,
        cx: &mut Context<'_>,
        logs: &mut LogSet,
        partitions: &mut Partitions,
        purgatory: &mut ProducePurgatory,
        token: Token,
    ) {
        let mut budget = std::mem::replace(&mut self.budget, Budget::new(0));
        let slice = self.drain(cx, logs, partitions, purgatory, token, &mut budget, false);
        self.budget = budget;
        if slice != Slice::Finished {
            self.await_time(token);
        }
    }

    /// Keeps a partition's queue but stops working on it until [`Self::resume`].
    pub(super) fn suspend(&mut self, logs: &mut LogSet, token: Token) {
        if let Some(queue) = self.queues.get_mut(&token) {
            (queue.validation, queue.window, queue.jobs) = (None, None, Jobs::default());
            self.delegator.forget(token);
            self.lacking_windows.retain(|(other, _)| *other != token);
            if self.lacking_windows.is_empty() {
                self.windows.cancel();
            }
            self.unattempted.remove(token);
            self.validating.remove(token);
            self.sealing.remove(&token);
            logs.cancel_disk_wait(token);
        }
    }

    /// Drops a partition's queued batches and returns their requests.
    pub(super) fn discard(&mut self, logs: &mut LogSet, token: Token) -> Vec<Slot> {
        self.suspend(logs, token);
        let queue = self.queues.remove(&token).unwrap_or_default();
        queue.batches.into_iter().map(|batch| batch.slot).collect()
    }

    /// Resumes queues whose disk has caught up, and gives validations their slice of the turn.
    #[inline]
    pub(super) fn end_of_turn(
        &mut self,
        cx: &mut Context<'_>,
        logs: &mut LogSet,
        partitions: &mut Partitions,
        purgatory: &mut ProducePurgatory,
    ) {
        if logs.may_have_blocked() || !self.queues.is_empty() || self.has_work() {
            self.run_queues(cx, logs, partitions, purgatory);
        }
        self.renew_budget(cx.setup);
    }

    pub(super) fn has_queue(&self, token: Token) -> bool {
        self.queues.contains_key(&token)
    }

    pub(super) fn has_work(&self) -> bool {
        !self.unattempted.is_empty() || !self.validating.is_empty() || self.worker.has_work()
    }

    #[inline]
    pub(super) fn next_timer(&self) -> Option<Instant> {
        if self.queues.is_empty() {
            return None;
        }
        Instant::earliest([self.windows.retry_at(), self.delegator.next_timer()])
    }

    #[cfg(test)]
    pub(super) fn decompression_windows(&self) -> usize {
        let validations = self.queues.values().filter_map(|queue| queue.validation.as_ref());
        validations.filter(|validation| validation.has_begun()).count()
    }

    #[cfg(test)]
    pub(super) fn suspended_work(&self) -> usize {
        self.queues.values().filter_map(|queue| Some(queue.validation.as_ref()?.work())).sum()
    }

    #[inline(never)]
    fn run_queues(
        &mut self,
        cx: &mut Context<'_>,
        logs: &mut LogSet,
        partitions: &mut Partitions,
        purgatory: &mut ProducePurgatory,
    ) {
        self.worker.run(cx, &mut self.codecs);
        for token in self.delegator.take_waiting(cx.now.mono) {
            self.resume(cx, logs, partitions, purgatory, token);
        }
        logs.resume_blocked(|logs, token| self.resume(cx, logs, partitions, purgatory, token));
        if !self.sealing.is_empty() {
            let sealed = self.sealing.iter().filter(|token| !logs[**token].has_seal_backlog());
            for token in Vec::from_iter(sealed.copied()) {
                self.sealing.remove(&token);
                self.resume(cx, logs, partitions, purgatory, token);
            }
        }
        // Arriving batches cannot starve the two queues, but make them alternate.
        let is_busy = self.budget.is_busy();
        self.renew_budget(cx.setup);
        while !(is_busy && self.are_slices_due)
            && self.budget.admits_batch()
            && let Some(token) = self.unattempted.pop()
        {
            self.resume(cx, logs, partitions, purgatory, token);
        }
        self.are_slices_due = is_busy && self.budget.is_busy() && !self.validating.is_empty();
        if !self.are_slices_due {
            let mut validating = std::mem::take(&mut self.validating);
            validating.run(cx.setup.tuning, |token, budget, is_contended| {
                self.drain(cx, logs, partitions, purgatory, token, budget, is_contended)
            });
            self.validating = validating;
        }
        self.borrow_windows(cx.now.mono);
    }

    #[inline]
    fn renew_budget(&mut self, setup: &Setup) {
        self.budget = Budget::for_attempts(setup.tuning);
        self.budget.keep_progress(self.validating.has_capacity());
    }

    /// Queues a partition whose validation has run out of its first budget, or is expected to.
    fn await_time(&mut self, token: Token) {
        let queue = self.queues.get_mut(&token).expect("the batch is queued");
        let has_begun = queue.validation.as_ref().is_some_and(|it| it.has_begun());
        if !has_begun && !self.budget.admits_batch() {
            queue.validation = None;
            return self.unattempted.push(queue.batches[0].slot.request, token);
        }
        if !self.validating.has_capacity() {
            // The validation starts again when its turn comes.
            (queue.validation, queue.window) = (None, None);
        }
        self.validating.push(token);
        self.budget.keep_progress(self.validating.has_capacity());
    }

    fn borrow_windows(&mut self, now: Instant) {
        while let Some(&(token, bytes)) = self.lacking_windows.front() {
            if let Some(queue) = self.queues.get_mut(&token)
                && !self.windows.cover(now, &mut queue.window, bytes)
            {
                return;
            }
            self.lacking_windows.pop_front();
            self.validating.push(token);
        }
        self.windows.cancel();
    }

    fn enqueue(&mut self, token: Token, batch: ClientBatch) -> &mut Queue {
        let queue = self.queues.entry(token).or_default();
        queue.batches.push_back(batch.unpinned());
        queue
    }

    fn drain(
        &mut self,
        cx: &mut Context<'_>,
        logs: &mut LogSet,
        partitions: &mut Partitions,
        purgatory: &mut ProducePurgatory,
        token: Token,
        budget: &mut Budget,
        is_contended: bool,
    ) -> Slice {
        let queue = self.queues.get_mut(&token).filter(|_| !logs[token].is_loading());
        let Some(queue) = queue else { return Slice::Finished };
        let spent = budget.spent();
        while let Some(batch) = queue.batches.front() {
            // A batch that comes to wait for the disk returns its window.
            let (log, mut started, window) =
                (&logs[token], queue.validation.take(), queue.window.take());
            if started.is_none() {
                if is_contended && budget.spent() > spent {
                    return Slice::Yielded;
                }
                if log.has_seal_backlog() {
                    self.sealing.insert(token);
                    return Slice::Finished;
                }
                if logs.write_back().is_full(log.directory()) || is_congested(log) {
                    logs.wait_for_disk(token);
                    return Slice::Finished;
                }
            }
            let partition = &mut partitions[token];
            if self.delegator.has_workers() {
                if started.is_some() || window.is_some() {
                    queue.jobs.skip_first();
                }
                let records = queue.batches.iter().map(|it| &it.part.records);
                self.delegator.offer(cx, (log.config(), partition), records, &mut queue.jobs);
            }
            if started.is_none() && refusal(cx.now, partition, log, &batch.part).is_none() {
                match self.delegator.poll(cx, token, (log.config(), partition), &mut queue.jobs) {
                    Verdict::Pending => return Slice::Finished,
                    Verdict::Accepted(validation) => started = Some(validation),
                    Verdict::Local => {}
                }
            }
            let (rejections, codecs) = (purgatory.rejections(), &mut self.codecs);
            match try_append(
                cx.now, logs, partitions, rejections, token, batch, started, budget, codecs,
            ) {
                Ok(state) => purgatory.update(cx, batch.slot, state),
                Err(validation) => {
                    let bytes = validation.large_window_bytes();
                    queue.window = window;
                    if !validation.borrow_window(&mut queue.window, self.windows.memory()) {
                        // The validation frees its memory, and starts again with the loan.
                        self.lacking_windows.push_back((token, bytes));
                        return Slice::Finished;
                    }
                    queue.validation = Some(validation);
                    return Slice::Suspended;
                }
            }
            queue.batches.pop_front();
            queue.jobs.pop();
            logs.count_dirty_bytes(token);
        }
        self.queues.remove(&token);
        self.delegator.forget(token);
        Slice::Finished
    }
}

/// Validates and appends a batch. Returns the validation if the budget runs out.
fn try_append(
    now: Now,
    logs: &mut LogSet,
    partitions: &mut Partitions,
    rejections: &mut Rejections<PartitionKey>,
    token: Token,
    ClientBatch { part, slot, guard }: &ClientBatch,
    started: Option<Box<Validation>>,
    budget: &mut Budget,
    codecs: &mut IdleCodecs,
) -> Result<PartState, Box<Validation>> {
    let is_full = logs.space(logs[token].directory()).is_full();
    let (log, partition) = (logs.for_append(token), &partitions[token]);
    let invalid = |error| Ok(PartState::Done(validation::rejection(log.partition(), &error)));
    if started.is_none()
        && let Some(refusal) = refusal(now, partition, log, part)
    {
        return Ok(PartState::Done(refusal));
    }
    let mut validation = match started {
        Some(validation) => *validation,
        None => match Validation::start(log.config(), now, &part.records) {
            Ok(it) if budget.would_waste(|| it.expected_work(partition.validation_cost())) => {
                return Err(Box::new(it));
            }
            Ok(validation) => validation,
            Err(error) => return invalid(error),
        },
    };
    let batch = match validation.advance(log.config(), now, budget, codecs) {
        Ok(Some(max_timestamp)) => (validation.batch(), max_timestamp),
        Ok(None) => return Err(Box::new(validation)),
        Err(error) => return invalid(error),
    };
    if validation.work() > 0 {
        partitions[token].count_validation(part.records.len(), validation.work(), true);
    }
    let header = validation.batch().header();
    let writer = is_transactional(header).then(|| Writer::of(token, header));
    let verify = |writer| partitions.guards().check(log, writer, header.base_sequence, *guard);
    let rejection = match writer.map_or(Ok(()), verify).map_err(|it| Appended::rejected(it, None)) {
        Ok(()) if is_full => no_space(log, header),
        Ok(()) if rejections.is_empty() => None,
        Ok(()) => overtaking(now.mono, log, rejections, header),
        Err(gap) if gap.error == ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER => {
            overtaking(now.mono, log, rejections, header).or(Some(gap))
        }
        Err(rejection) => Some(rejection),
    };
    if let Some(rejection) = rejection {
        return Ok(PartState::Done(rejection));
    }
    let (waiter, end_before) = (Waiter::Produce(*slot), log.end_offset());
    let result = partitions[token].append_from_client(now, log, batch, waiter, part);
    if log.end_offset() > end_before {
        writer.into_iter().for_each(|writer| partitions.guards_mut().release(writer));
        if !rejections.is_empty()
            && let Some(batch) = BatchSequence::of(header)
        {
            rejections.clear(now.mono, (log.key(), ()), batch);
        }
    } else if let Some(rejection) =
        gap_after_election(now.mono, &partitions[token], log, rejections, header)
    {
        return Ok(PartState::Done(rejection));
    }
    let state = result.map_or(PartState::InLog(token, log.end_offset()), PartState::Done);
    logs.schedule_flush(token);
    Ok(state)
}

/// Why the partition does not take a batch now, whatever its content.
#[inline(always)]
fn refusal(
    now: Now,
    partition: &Partition,
    log: &ManagedLog,
    part: &AppendPartition,
) -> Option<Appended> {
    let is_abandoned = partition.watch.abandoned_until.is_some_and(|it| now.mono < it);
    if is_abandoned || partition.is_draining {
        return Some(Appended::rejected(ErrorCode::NOT_LEADER_OR_FOLLOWER, None));
    }
    (part.acks == RequiredAcks::All && partition.is_under_min_isr(log))
        .then(|| not_enough_replicas(partition, log))
}

/// Refuses a batch behind a refused one, unless the log knows that it is in sequence.
fn overtaking(
    now: Instant,
    log: &ManagedLog,
    rejections: &Rejections<PartitionKey>,
    header: &BatchHeader,
) -> Option<Appended> {
    let rejection = rejections.check(now, (log.key(), ()), BatchSequence::of(header)?)?;
    match log.check_producer(header) {
        Ok(None) if log.producer(header.producer_id).is_none() => Some(rejection),
        Err(ProducerError::OutOfOrderSequence { .. }) => Some(rejection),
        _ => None,
    }
}

/// librdkafka can send a batch to a new leader before it resends those that the old one refused.
#[cold]
fn gap_after_election(
    now: Instant,
    partition: &Partition,
    log: &ManagedLog,
    rejections: &mut Rejections<PartitionKey>,
    header: &BatchHeader,
) -> Option<Appended> {
    let may_have_moved = partition.is_replicated() && partition.leader_epoch().0 > 0;
    match log.check_producer(header) {
        Err(ProducerError::OutOfOrderSequence { last, .. }) if may_have_moved => {
            rejections.check_gap(now, (log.key(), ()), BatchSequence::of(header)?, last)
        }
        _ => None,
    }
}

/// Refuses a batch on a full disk, unless it is the retry of one that is stored.
fn no_space(log: &ManagedLog, header: &BatchHeader) -> Option<Appended> {
    let message = || format!("the log directory of {} is full", log.partition());
    let is_stored = matches!(log.check_producer(header), Ok(Some(_)));
    (!is_stored).then(|| Appended::rejected(ErrorCode::KAFKA_STORAGE_ERROR, Some(message())))
}

fn is_transactional(header: &BatchHeader) -> bool {
    header.is_transactional() && header.has_producer_id()
}

fn is_congested(log: &ManagedLog) -> bool {
    log.unwritten_bytes() >= UNWRITTEN_BYTES_MAX
}

fn not_enough_replicas(partition: &Partition, log: &ManagedLog) -> Appended {
    let in_sync = partition.followers().map_or(1, |leader| leader.isr().len());
    let (name, min) = (log.partition(), log.config().isr_min);
    let message = format!("{name} has {in_sync} in-sync replicas, but min.insync.replicas={min}");
    Appended::rejected(ErrorCode::NOT_ENOUGH_REPLICAS, Some(message))
}
