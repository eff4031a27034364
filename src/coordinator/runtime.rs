//! The coordinator of one partition: its life cycle, request queue, commits and rollbacks.

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::Poll;

use base::{Duration, ExpiryGuard, Instant, LeaderEpoch, Now, Offset, Token};
use bytes::Bytes;
use io_api::{Tunable, Tuning};

use crate::outbox::{Outbox, Output};
use crate::position::Position;
use crate::replay::{LoadError, replay_batches};
use crate::state_machine::{CoordinatorError, Marker, StateMachine, Step, Turn};
use crate::writer::{Append, Discarded, WriteConfig, Writer};

/// The delay before appending what a state machine wrote while it rolled back a rejected batch.
const APPEND_BACKOFF: Duration = Duration::from_millis(10);
/// The work of compressing batches per turn, in the unit of the crate `records`.
const COMPRESSION_WORK: Tunable = Tunable::new("coordinator compression", 100, 512 << 10);
/// A [step](StateMachine::step_size) of this size takes up to 3 ms.
const INLINE_STEP_MAX: Tunable = Tunable::new("coordinator step", 8, 8_192);

/// The life cycle of a coordinator.
///
/// | from | event | to |
/// |---|---|---|
/// | Loading | `finish_loading` | Active |
/// | Active | a marker conflicts with a pending write (see `on_marker`) | Unloaded |
/// | any | `unload` | Unloaded |
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// The log is being replayed. Requests fail.
    Loading,
    /// Requests are handled.
    Active,
    /// Requests fail. If the broker still leads the partition, the host loads a new coordinator.
    Unloaded,
}

/// A state machine with its pending writes, responses and actions.
///
/// After any input the host calls [`Self::flush`] and drains [`Self::next_output`], once per turn.
pub struct Coordinator<M: StateMachine> {
    phase: Phase,
    machine: M,
    config: WriteConfig,
    epoch: LeaderEpoch,
    metadata: Arc<M::Metadata>,
    /// The image at the start of the load, if it has been replaced since.
    metadata_before_load: Option<Arc<M::Metadata>>,
    expiry: ExpiryGuard,
    /// The offset after the last loaded batch.
    loaded_end: Offset,
    writer: Writer,
    outbox: Outbox<M::Response, M::Action>,
    /// Requests that wait for the writer, with their deadlines, oldest first.
    queued: VecDeque<(Instant, Token, M::Request)>,
    flush_at: Option<Instant>,
    work: usize,
    large: LargeSteps<M>,
}

/// What waits for [`Coordinator::run_large_steps`]. A large write waits among the other writes.
struct LargeSteps<M: StateMachine> {
    are_due: bool,
    reads: Vec<(Token, M::Request)>,
    events: Vec<M::Event>,
    /// These are in the log already, so every other step waits behind them.
    markers: Vec<Marker>,
    /// The end of their last write. Its commit takes as long, because it updates a second copy.
    written: Position,
}

impl<M: StateMachine> Coordinator<M> {
    /// A coordinator in [`Phase::Loading`].
    pub fn new(
        machine: M,
        config: WriteConfig,
        epoch: LeaderEpoch,
        metadata: Arc<M::Metadata>,
    ) -> Self {
        Self {
            phase: Phase::Loading,
            machine,
            config,
            epoch,
            metadata,
            metadata_before_load: None,
            expiry: ExpiryGuard::Off,
            loaded_end: Offset(0),
            writer: Writer::new(config),
            outbox: Outbox::new(),
            queued: VecDeque::new(),
            flush_at: None,
            work: 0,
            large: LargeSteps {
                are_due: false,
                reads: Vec::new(),
                events: Vec::new(),
                markers: Vec::new(),
                written: Position::default(),
            },
        }
    }

    /// The current phase.
    pub fn phase(&self) -> Phase {
        self.phase
    }

    /// The state machine.
    pub fn machine(&self) -> &M {
        &self.machine
    }

    /// The coordinator epoch.
    pub fn epoch(&self) -> LeaderEpoch {
        self.epoch
    }

    /// The leader epoch rose while this broker remained the leader.
    pub fn set_epoch(&mut self, epoch: LeaderEpoch) {
        debug_assert!(epoch >= self.epoch, "the coordinator epoch never decreases");
        self.epoch = epoch;
    }

    /// Selects the sizes of the state machine's slices of work.
    pub fn with_tuning(mut self, tuning: Tuning) -> Self {
        self.writer.set_tuning(tuning);
        self
    }

    /// Applies the partition's limit on a batch to all later writes.
    pub fn set_batch_bytes_max(&mut self, bytes: usize) {
        self.writer.set_batch_bytes_max(bytes);
    }

    /// The work that the state machine has done since the last call. See [`Turn::charge`].
    pub fn take_work(&mut self) -> usize {
        std::mem::take(&mut self.work)
    }

    /// Replays consecutive batches and returns the next offset to read. Skips batches that were
    /// already replayed and a partial batch at the end.
    ///
    /// # Errors
    /// If a batch or record cannot be read. The coordinator is then unusable.
    pub fn load(&mut self, batches: Bytes) -> Result<Offset, LoadError> {
        assert_eq!(self.phase, Phase::Loading, "batches are replayed only during a load");
        let committed = self.writer.high_watermark();
        self.loaded_end = replay_batches(&mut self.machine, batches, self.loaded_end, committed)?;
        Ok(self.loaded_end)
    }

    /// Activates the coordinator after the whole log has been replayed.
    pub fn finish_loading(&mut self, now: Now) {
        assert_eq!(self.phase, Phase::Loading, "a load finishes once");
        self.phase = Phase::Active;
        if self.loaded_end > self.writer.high_watermark() {
            self.writer.record_external(Offset(self.loaded_end.0 - 1));
        }
        self.run(now, M::on_loaded);
        let committed = self.writer.committed();
        self.run(now, |machine, turn| machine.on_commit(turn, committed));
        if let Some(previous) = self.metadata_before_load.take() {
            self.run(now, |machine, turn| machine.on_metadata_update(turn, &previous));
        }
    }

    /// Handles a request. Exactly one response with `ticket` follows, in any phase.
    pub fn handle(&mut self, now: Now, request: M::Request, ticket: Token) {
        let error = match self.phase {
            Phase::Active => {
                let is_large = self.is_large(Step::Request(&request));
                if M::may_write(&request)
                    && (is_large || !self.queued.is_empty() || !self.admits_writes())
                {
                    self.queued.push_back((now.mono + self.config.commit_timeout, ticket, request));
                } else if is_large {
                    self.large.are_due = true;
                    self.large.reads.push((ticket, request));
                } else {
                    self.run(now, |machine, turn| machine.handle(turn, request, ticket));
                }
                return self.expire(now.mono);
            }
            Phase::Loading => CoordinatorError::Loading,
            Phase::Unloaded => CoordinatorError::NotCoordinator,
        };
        self.outbox.respond(ticket, M::error_response(&request, error));
    }

    /// Delivers the result of an action. Events never wait for the writer.
    pub fn on_event(&mut self, now: Now, event: M::Event) {
        if self.is_large(Step::Event(&event)) {
            self.large.are_due = true;
            return self.large.events.push(event);
        }
        self.run(now, |machine, turn| machine.on_event(turn, event));
    }

    /// Delivers a marker that the partition has written, in log order with [`Self::on_appended`].
    ///
    /// The state machine sees the marker after its own pending writes, although they follow it in
    /// the log. That order matters only if one of them belongs to the marker's producer or fails
    /// later. In both cases the coordinator unloads itself.
    pub fn on_marker(&mut self, now: Now, marker: Marker) {
        if self.phase != Phase::Active || marker.offset < self.loaded_end {
            return;
        }
        if self.writer.is_writing_for(marker.producer_id) {
            return self.unload(now);
        }
        self.writer.record_external(marker.offset);
        if self.is_large(Step::Marker(marker)) {
            (self.large.are_due, self.large.written) = (true, self.writer.written());
            return self.large.markers.push(marker);
        }
        self.run(now, |machine, turn| machine.on_marker(turn, marker));
        self.commit(now);
    }

    /// Sets [`Turn::expiry`].
    pub fn guard_expiry(&mut self, guard: ExpiryGuard) {
        self.expiry = guard;
    }

    /// Installs a new metadata image. Changes during a load are reported when it finishes.
    pub fn update_metadata(&mut self, now: Now, metadata: Arc<M::Metadata>) {
        let previous = std::mem::replace(&mut self.metadata, metadata);
        if self.phase == Phase::Loading {
            self.metadata_before_load.get_or_insert(previous);
        } else {
            self.run(now, |machine, turn| machine.on_metadata_update(turn, &previous));
        }
    }

    /// Handles the queued requests that fit, and passes pending batches to `append`. If `append`
    /// returns a Kafka error code, that batch and all later writes are rolled back.
    pub fn flush(&mut self, now: Now, mut append: impl FnMut(&Append) -> Result<(), i16>) {
        let mut budget = COMPRESSION_WORK.count(self.writer.tuning());
        while self.phase == Phase::Active {
            while let Some((.., request)) = self.queued.front().filter(|_| self.admits_writes()) {
                if self.is_large(Step::Request(request)) {
                    self.large.are_due = true;
                    break;
                }
                self.handle_queued(now);
            }
            let Poll::Ready(next) = self.writer.next_append(&mut budget) else {
                self.flush_at = Some(now.mono);
                break;
            };
            match next.map(&mut append) {
                None => break,
                Some(Ok(())) => self.writer.on_accepted(),
                Some(Err(code)) => {
                    let discarded = self.writer.on_rejected();
                    self.rollback(now, discarded, code);
                    if self.writer.written() > discarded.start {
                        self.flush_at = Some(now.mono + APPEND_BACKOFF);
                        break;
                    }
                }
            }
        }
        self.expire(now.mono);
    }

    /// Whether the host should call [`Self::run_large_steps`].
    pub fn has_large_steps(&self) -> bool {
        self.large.are_due && self.phase == Phase::Active
    }

    /// Runs everything that is ready, whatever its size. This can take tens of milliseconds.
    pub fn run_large_steps(&mut self, now: Now) {
        self.large.are_due = false;
        for marker in std::mem::take(&mut self.large.markers) {
            self.run(now, |machine, turn| machine.on_marker(turn, marker));
        }
        self.advance_commit(now);
        let before = self.writer.written();
        for (ticket, request) in std::mem::take(&mut self.large.reads) {
            self.run(now, |machine, turn| machine.handle(turn, request, ticket));
        }
        for event in std::mem::take(&mut self.large.events) {
            self.run(now, |machine, turn| machine.on_event(turn, event));
        }
        while !self.queued.is_empty() && self.admits_writes() {
            self.handle_queued(now);
        }
        if self.machine.next_timer().is_some_and(|at| at <= now.mono) {
            self.run(now, M::on_timer);
        }
        if self.writer.written() > before {
            self.large.written = self.writer.written();
        }
    }

    /// Completes the oldest batch in flight with its last offset or a Kafka error code. An error
    /// covers all batches in flight: none of them is in the log, and none is reported again.
    pub fn on_appended(&mut self, now: Now, result: Result<Offset, i16>) {
        if self.phase != Phase::Active {
            return;
        }
        match result {
            Ok(last) => {
                self.writer.on_appended(last);
                self.commit(now);
            }
            Err(code) => {
                let discarded = self.writer.on_failed();
                self.rollback(now, discarded, code);
            }
        }
    }

    /// Everything below `end` is committed. The host also calls this before [`Self::load`].
    pub fn on_high_watermark(&mut self, now: Now, end: Offset) {
        self.writer.on_high_watermark(end);
        self.commit(now);
    }

    /// When [`Self::on_timer`] is next due.
    pub fn next_timer(&self) -> Option<Instant> {
        if self.phase != Phase::Active {
            return None;
        }
        let queued = self.queued.front().map(|(deadline, ..)| *deadline);
        let machine = self.machine.next_timer().filter(|_| !self.large.are_due);
        let timers = [machine, self.outbox.next_deadline(), queued, self.flush_at];
        Instant::earliest(timers)
    }

    /// Runs the timers that are due.
    pub fn on_timer(&mut self, now: Now) {
        self.flush_at = None;
        match self.is_large(Step::Timer(now.mono)) {
            true => self.large.are_due = true,
            false => self.run(now, M::on_timer),
        }
        self.expire(now.mono);
    }

    /// Fails every pending request and drops every pending action.
    pub fn unload(&mut self, now: Now) {
        let error = CoordinatorError::NotCoordinator;
        self.run(now, M::on_unload);
        self.phase = Phase::Unloaded;
        let committed = self.writer.committed();
        self.outbox.fail_after(committed, |response| M::fail_response(response, error));
        debug_assert!(self.outbox.next_deadline().is_none(), "no response waits after an unload");
        self.outbox.drop_ready_actions();
        self.fail_queued(self.queued.len(), error);
        for (ticket, request) in self.large.reads.drain(..) {
            self.outbox.respond(ticket, M::error_response(&request, error));
        }
    }

    /// The next response or action that is ready.
    pub fn next_output(&mut self) -> Option<Output<M::Response, M::Action>> {
        self.outbox.pop()
    }

    /// Calls the state machine if the coordinator is active.
    fn run(&mut self, now: Now, callback: impl FnOnce(&mut M, &mut Turn<'_, M>)) {
        if self.phase == Phase::Active {
            let mut turn = Turn {
                now,
                expiry: self.expiry,
                epoch: self.epoch,
                metadata: &*self.metadata,
                deadline: now.mono + self.config.commit_timeout,
                work: 0,
                writer: &mut self.writer,
                outbox: &mut self.outbox,
            };
            callback(&mut self.machine, &mut turn);
            self.work = self.work.saturating_add(turn.work);
        }
    }

    fn is_large(&self, step: Step<'_, M>) -> bool {
        let size_max = INLINE_STEP_MAX.count(self.writer.tuning());
        !self.large.markers.is_empty() || self.machine.step_size(step, &self.metadata) > size_max
    }

    fn handle_queued(&mut self, now: Now) {
        let (deadline, ticket, request) = self.queued.pop_front().expect("a request is queued");
        self.run(now, |machine, turn| {
            turn.deadline = deadline;
            machine.handle(turn, request, ticket);
        });
    }

    /// Requests also queue behind an unchecked transactional batch. Otherwise rejecting a fenced
    /// producer would roll back the writes of other clients.
    fn admits_writes(&self) -> bool {
        !self.writer.is_full()
            && !self.writer.has_unchecked_transaction()
            && !self.machine.is_busy()
    }

    fn commit(&mut self, now: Now) {
        if self.writer.committed() < self.large.written {
            self.large.are_due |= self.writer.can_advance();
        } else {
            self.advance_commit(now);
        }
    }

    fn advance_commit(&mut self, now: Now) {
        if let Some(position) = self.writer.advance() {
            self.outbox.release(position);
            self.run(now, |machine, turn| machine.on_commit(turn, position));
        }
    }

    fn rollback(&mut self, now: Now, discarded: Discarded, code: i16) {
        self.large.written = self.large.written.min(discarded.start);
        self.outbox.fail_after(discarded.start, |response| {
            M::fail_response(response, CoordinatorError::AppendFailed(code))
        });
        if discarded.includes_external {
            self.unload(now);
        } else {
            self.run(now, |machine, turn| machine.rollback(turn, discarded.start));
        }
    }

    /// Times out the responses and requests that are past their deadline or over the limit.
    fn expire(&mut self, now: Instant) {
        let (error, limit) = (CoordinatorError::TimedOut, self.config.waiting_max);
        self.outbox.expire(now, limit, |response| M::fail_response(response, error));
        if self.queued.is_empty() {
            return;
        }
        let late = self.queued.partition_point(|(deadline, ..)| *deadline <= now);
        self.fail_queued(late.max(self.queued.len().saturating_sub(limit)), error);
    }

    fn fail_queued(&mut self, count: usize, error: CoordinatorError) {
        for (_, ticket, request) in self.queued.drain(..count) {
            self.outbox.respond(ticket, M::error_response(&request, error));
        }
    }
}

impl<M: StateMachine> std::fmt::Debug for Coordinator<M> {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut coordinator = formatter.debug_struct("Coordinator");
        coordinator.field("phase", &self.phase).field("epoch", &self.epoch).finish_non_exhaustive()
    }
}
