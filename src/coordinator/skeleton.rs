//! The coordinator of one partition: loading, active, unloaded.

use std::collections::VecDeque;

use base::{Instant, Now, Offset, ProducerId, Token};
use bytes::Bytes;
use records::{Batch, BatchError, Batches, ControlKey, ControlType};

use crate::journal::{Journal, Output, Turn, WriteRules};
use crate::position::Position;

/// Records of one compressed batch, opened while loading. Kafka has no such limit; its batches in
/// these topics are far smaller.
const LOADED_BATCH_BYTES_MAX: usize = 128 << 20;

/// What a coordinator does with calls.
///
/// | from | event | to |
/// |---|---|---|
/// | Loading | `loaded` | Active |
/// | Active | `appended(Err)` | Loading, with [`Output::Reload`] |
/// | any | `unload` | Unloaded |
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// The log is being replayed; calls are refused.
    Loading,
    /// Calls are handled.
    Active,
    /// The partition is led elsewhere; calls are refused.
    Unloaded,
}

/// Why a call is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The log is still being loaded.
    Loading,
    /// This is not, or no longer, the coordinator.
    NotCoordinator,
    /// The append failed with this code of the wire.
    AppendFailed(i16),
    /// The high watermark did not advance in time. What the call wrote may still be committed.
    TimedOut,
}

/// A record of the log.
#[derive(Clone, Copy, Debug)]
pub struct Replayed<'a> {
    /// Where it stands.
    pub offset: Offset,
    /// Its key, empty for none.
    pub key: &'a [u8],
    /// Its value; none is a tombstone.
    pub value: Option<&'a [u8]>,
    /// Whose transaction it belongs to, which has not ended yet.
    pub transaction: Option<ProducerId>,
    /// Whether it is known to be below the high watermark.
    pub is_committed: bool,
}

/// The state of one partition and its rules.
pub trait Machine {
    /// What is asked.
    type Call;
    /// What is answered.
    type Reply;
    /// What calls are judged by besides, such as the metadata image.
    type Context;

    /// Changes the state by a record of the log.
    ///
    /// # Errors
    /// A sentence when the record cannot be read; loading fails then.
    fn replay(&mut self, record: &Replayed<'_>) -> Result<(), String>;

    /// A transaction in the log ended.
    fn end_transaction(&mut self, producer: ProducerId, committed: bool);

    /// The log is loaded: set timers.
    fn loaded(&mut self, turn: &mut Turn<'_, Self::Reply>);

    /// Everything up to `position` is committed and becomes visible to reads.
    fn committed(&mut self, position: Position);

    /// Whether a call may write, and so has to queue while too much is uncommitted.
    fn may_write(call: &Self::Call) -> bool;

    /// Handles a call; the reply may come in a later turn.
    fn handle(
        &mut self,
        turn: &mut Turn<'_, Self::Reply>,
        context: &Self::Context,
        call: Self::Call,
        ticket: Token,
    );

    /// When `on_timer` is to be called next.
    fn next_timer(&self) -> Option<Instant>;

    /// Does what is due.
    fn on_timer(&mut self, turn: &mut Turn<'_, Self::Reply>);

    /// Answers everyone who still waits, and forgets all state and timers.
    fn forget(&mut self, turn: &mut Turn<'_, Self::Reply>);

    /// The refusal of a call.
    fn refuse(call: &Self::Call, refusal: Refusal) -> Self::Reply;

    /// What becomes of a reply whose records were not written.
    fn retract(reply: Self::Reply, refusal: Refusal) -> Self::Reply;
}

/// Why a log cannot be loaded.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// A batch is damaged.
    #[error("a batch at or behind offset {} cannot be read: {error}", offset.0)]
    Batch {
        /// Where.
        offset: Offset,
        /// Why.
        error: BatchError,
    },
    /// A record says nothing that can be understood.
    #[error("the record at offset {} cannot be read: {reason}", offset.0)]
    Record {
        /// Where.
        offset: Offset,
        /// Why.
        reason: String,
    },
}

/// A machine with its log.
#[derive(Debug)]
pub struct Coordinator<M: Machine> {
    phase: Phase,
    machine: M,
    journal: Journal<M::Reply>,
    /// Calls that wait for room in the journal, with their deadlines, oldest first.
    queued: VecDeque<(Instant, Token, M::Call)>,
    /// Where loading goes on.
    next_offset: Offset,
}

impl<M: Machine> Coordinator<M> {
    /// A coordinator that has to be loaded first.
    pub fn new(machine: M, rules: WriteRules) -> Self {
        let journal = Journal::new(rules);
        Self {
            phase: Phase::Loading,
            machine,
            journal,
            queued: VecDeque::new(),
            next_offset: Offset(0),
        }
    }

    /// What it does now.
    pub fn phase(&self) -> Phase {
        self.phase
    }

    /// Its state.
    pub fn machine(&self) -> &M {
        &self.machine
    }

    /// Replays consecutive batches of the log and says which offset comes next. A batch at the end
    /// that is not whole is left out, and one that was replayed already is passed over.
    ///
    /// # Errors
    /// When a batch or a record cannot be read: the state is of no use then.
    pub fn load(&mut self, batches: Bytes) -> Result<Offset, LoadError> {
        assert_eq!(self.phase, Phase::Loading, "only a coordinator that loads is given batches");
        for batch in Batches::new(batches) {
            let batch = batch.map_err(|error| self.damaged(error))?;
            if batch.header().next_offset() <= self.next_offset {
                continue;
            }
            batch.check_crc().map_err(|error| self.damaged(error))?;
            self.replay(&batch)?;
            self.next_offset = batch.header().next_offset();
        }
        Ok(self.next_offset)
    }

    fn damaged(&self, error: BatchError) -> LoadError {
        LoadError::Batch { offset: self.next_offset, error }
    }

    fn replay(&mut self, batch: &Batch) -> Result<(), LoadError> {
        let header = *batch.header();
        let transaction = header.is_transactional().then_some(header.producer_id);
        let damaged = |error| LoadError::Batch { offset: header.base_offset, error };
        let mut reader = batch.records(LOADED_BATCH_BYTES_MAX).map_err(damaged)?;
        while let Some(record) = reader.next_record().map_err(damaged)? {
            let key = record.key.unwrap_or_default();
            if header.is_control() {
                match ControlKey::read(key).map(|key| key.control_type) {
                    Some(ControlType::Commit) => {
                        self.machine.end_transaction(header.producer_id, true);
                    }
                    Some(ControlType::Abort) => {
                        self.machine.end_transaction(header.producer_id, false);
                    }
                    _ => {}
                }
                continue;
            }
            let (offset, value) = (record.offset, record.value);
            let is_committed = self.journal.is_committed(offset);
            let replayed = Replayed { offset, key, value, transaction, is_committed };
            let unread = |reason| LoadError::Record { offset, reason };
            self.machine.replay(&replayed).map_err(unread)?;
        }
        Ok(())
    }

    /// The whole log was replayed.
    pub fn loaded(&mut self, now: Now) {
        assert_eq!(self.phase, Phase::Loading, "only a coordinator that loads becomes loaded");
        self.phase = Phase::Active;
        self.journal.loaded(self.next_offset);
        self.machine.loaded(&mut self.journal.turn(now));
        self.publish_commit();
    }

    /// Handles a call. Its reply comes with `ticket`, at any later time.
    pub fn handle(&mut self, now: Now, context: &M::Context, call: M::Call, ticket: Token) {
        let refusal = match self.phase {
            Phase::Active => {
                if M::may_write(&call) && (self.journal.is_full() || !self.queued.is_empty()) {
                    let deadline = now.mono + self.journal.rules().commit_timeout;
                    self.queued.push_back((deadline, ticket, call));
                } else {
                    self.machine.handle(&mut self.journal.turn(now), context, call, ticket);
                }
                return self.expire(now.mono);
            }
            Phase::Loading => Refusal::Loading,
            Phase::Unloaded => Refusal::NotCoordinator,
        };
        let reply = M::refuse(&call, refusal);
        self.journal.push(Output::Reply { ticket, reply });
    }

    /// Handles the queued calls that there is room for now. Call it before [`Self::end_of_turn`].
    pub fn resume(&mut self, now: Now, context: &M::Context) {
        while !self.journal.is_full()
            && let Some((deadline, ticket, call)) = self.queued.pop_front()
        {
            let mut turn = Turn { now, deadline, journal: &mut self.journal };
            self.machine.handle(&mut turn, context, call, ticket);
        }
        self.expire(now.mono);
    }

    /// Times out the replies and calls that are past their deadline or over the limit.
    fn expire(&mut self, now: Instant) {
        while let Some((ticket, reply)) = self.journal.pop_expired(now) {
            let reply = M::retract(reply, Refusal::TimedOut);
            self.journal.push(Output::Reply { ticket, reply });
        }
        let late = self.queued.partition_point(|(deadline, ..)| *deadline <= now);
        let excess = self.queued.len().saturating_sub(self.journal.rules().waiting_max);
        self.refuse_queued(late.max(excess), Refusal::TimedOut);
    }

    fn refuse_queued(&mut self, count: usize, refusal: Refusal) {
        for (_, ticket, call) in self.queued.drain(..count) {
            self.journal.push(Output::Reply { ticket, reply: M::refuse(&call, refusal) });
        }
    }

    fn publish_commit(&mut self) {
        if self.phase == Phase::Active {
            self.machine.committed(self.journal.committed());
        }
    }

    /// Lets the machine do something that no client asked for. Nothing while it is not active.
    pub fn act(&mut self, now: Now, action: impl FnOnce(&mut M, &mut Turn<'_, M::Reply>)) {
        if self.phase == Phase::Active {
            action(&mut self.machine, &mut self.journal.turn(now));
        }
    }

    /// What came of the batch in flight: the offset of its last record, or a code of the wire.
    /// After a failure nothing that was written since is sure, so all state is forgotten and the
    /// log is to be loaded again.
    pub fn appended(&mut self, now: Now, outcome: Result<Offset, i16>) {
        match outcome {
            Ok(last) => {
                self.journal.appended(last);
                self.publish_commit();
            }
            Err(code) if self.journal.is_writing() => {
                self.give_up(now, Refusal::AppendFailed(code));
                self.phase = Phase::Loading;
                self.next_offset = Offset(0);
                self.journal.push(Output::Reload);
            }
            // The answer crossed an unload.
            Err(_) => {}
        }
    }

    /// Everything below `end` is committed. Call it before loading too.
    pub fn high_watermark(&mut self, end: Offset) {
        self.journal.high_watermark(end);
        self.publish_commit();
    }

    /// When [`Self::on_timer`] is to be called next.
    pub fn next_timer(&self) -> Option<Instant> {
        let queued = self.queued.front().map(|(deadline, ..)| *deadline);
        [self.machine.next_timer(), self.journal.next_deadline(), queued]
            .into_iter()
            .flatten()
            .min()
    }

    /// Does what is due.
    pub fn on_timer(&mut self, now: Now) {
        self.act(now, |machine, turn| machine.on_timer(turn));
        self.expire(now.mono);
    }

    /// The partition is led elsewhere from now on: everyone who waits is told.
    pub fn unload(&mut self, now: Now) {
        self.give_up(now, Refusal::NotCoordinator);
        self.phase = Phase::Unloaded;
    }

    fn give_up(&mut self, now: Now, refusal: Refusal) {
        for (ticket, reply) in self.journal.give_up() {
            self.journal.push(Output::Reply { ticket, reply: M::retract(reply, refusal) });
        }
        self.refuse_queued(self.queued.len(), refusal);
        self.machine.forget(&mut self.journal.turn(now));
    }

    /// Gives what is to be done. Called at the end of a turn, so that what was written in it goes
    /// into one append.
    pub fn end_of_turn(&mut self, out: &mut Vec<Output<M::Reply>>) {
        self.journal.flush();
        self.journal.take_outputs(out);
    }

    /// Gives the replies only, at the end of a turn in which the log cannot be used.
    pub fn take_replies(&mut self, out: &mut Vec<Output<M::Reply>>) {
        self.journal.take_replies(out);
    }
}

#[cfg(test)]
#[path = "tests.rs"]
mod tests;
