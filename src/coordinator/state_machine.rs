//! The interface between the runtime and a coordinator's state machine.

use base::wire::DecodeError;
use base::{ExpiryGuard, Instant, LeaderEpoch, Now, Offset, ProducerId, Token};
use io_api::Tunable;
use records::code::{MESSAGE_TOO_LARGE, UNKNOWN_SERVER_ERROR};

use crate::outbox::Outbox;
use crate::position::Position;
use crate::writer::{BatchTooLarge, KeyValue, RecordSlices, TransactionalProducer, Writer};

/// The work of writing or replaying one record. A unit of work is about one map lookup.
pub const RECORD_WORK: usize = 16;

/// The state of one partition of an internal topic (Kafka's `CoordinatorShard`).
///
/// A state machine applies its own writes at once; the runtime does not replay them. It keeps what
/// it needs to undo a write until [`Self::on_commit`] passes that write's [`Position`].
pub trait StateMachine: Sized {
    /// A client's request.
    type Request;
    /// The response to a request.
    type Response;
    /// Work that the host performs for the state machine, such as sending transaction markers.
    type Action;
    /// The result of an action.
    type Event;
    /// The cluster metadata image.
    type Metadata;

    /// Applies a record while the partition loads.
    ///
    /// # Errors
    /// If the record cannot be decoded. The load then fails.
    fn replay(&mut self, record: &Replayed<'_>) -> Result<(), ReplayError>;

    /// Applies a transaction marker while the partition loads. `is_committed` says whether the
    /// marker is below the high watermark.
    fn replay_marker(&mut self, _marker: Marker, _is_committed: bool) {}

    /// The whole log has been replayed. Records above the high watermark count as one write that
    /// ends at [`Turn::position`], so responses and actions wait for them.
    fn on_loaded(&mut self, turn: &mut Turn<'_, Self>);

    /// Whether a request may write, and so must queue while too much is uncommitted.
    fn may_write(request: &Self::Request) -> bool;

    /// Whether it is in the middle of a request that takes several turns. Requests that may write
    /// queue meanwhile.
    fn is_busy(&self) -> bool {
        false
    }

    /// How many names, members or partitions a step would visit at once, roughly. The host runs a
    /// large step on another thread. The estimate itself must be cheap.
    fn step_size(&self, _step: Step<'_, Self>, _metadata: &Self::Metadata) -> usize {
        0
    }

    /// Handles a request. Every ticket gets exactly one response. A state machine that keeps a
    /// ticket for a later turn sets its own deadline for it.
    fn handle(&mut self, turn: &mut Turn<'_, Self>, request: Self::Request, ticket: Token);

    /// Handles the result of an action.
    fn on_event(&mut self, turn: &mut Turn<'_, Self>, event: Self::Event);

    /// Applies a marker that was appended after the load. It counts as a write that ends at
    /// [`Turn::position`] and is never rolled back.
    fn on_marker(&mut self, _turn: &mut Turn<'_, Self>, _marker: Marker) {}

    /// [`Turn::metadata`] has replaced `previous`.
    fn on_metadata_update(&mut self, _turn: &mut Turn<'_, Self>, _previous: &Self::Metadata) {}

    /// Every write up to `position` is committed.
    fn on_commit(&mut self, turn: &mut Turn<'_, Self>, position: Position);

    /// Undoes every write after `position`, because the log rejected it. The runtime has already
    /// failed the responses and dropped the actions that waited for those writes.
    fn rollback(&mut self, turn: &mut Turn<'_, Self>, position: Position);

    /// When [`Self::on_timer`] is next due.
    fn next_timer(&self) -> Option<Instant>;

    /// Runs the timers that are due.
    fn on_timer(&mut self, turn: &mut Turn<'_, Self>);

    /// Responds to every ticket that the state machine still holds. It is not called again.
    fn on_unload(&mut self, turn: &mut Turn<'_, Self>);

    /// The response to a request that was not handled.
    fn error_response(request: &Self::Request, error: CoordinatorError) -> Self::Response;

    /// Turns a response that was waiting for a commit into an error response.
    fn fail_response(response: Self::Response, error: CoordinatorError) -> Self::Response;
}

/// The input of a callback.
#[derive(derive_more::Debug)]
pub enum Step<'a, M: StateMachine> {
    /// Of [`StateMachine::handle`].
    Request(#[debug(skip)] &'a M::Request),
    /// Of [`StateMachine::on_event`].
    Event(#[debug(skip)] &'a M::Event),
    /// Of [`StateMachine::on_marker`].
    Marker(Marker),
    /// Of [`StateMachine::on_timer`].
    Timer(Instant),
}

/// Why the runtime fails a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CoordinatorError {
    /// The partition is still loading.
    Loading,
    /// This broker does not lead the partition.
    NotCoordinator,
    /// The log rejected the append with this Kafka error code.
    AppendFailed(i16),
    /// The commit timeout passed or a queue is full. The request's writes may still commit.
    TimedOut,
}

impl CoordinatorError {
    /// The Kafka error code with which the transaction and share coordinators respond. The group
    /// coordinator has its own mapping, because it passes some append errors on to the client.
    pub fn code(self) -> i16 {
        const NOT_LEADER_OR_FOLLOWER: i16 = 6;
        const COORDINATOR_LOAD_IN_PROGRESS: i16 = 14;
        const COORDINATOR_NOT_AVAILABLE: i16 = 15;
        const NOT_COORDINATOR: i16 = 16;
        const RECORD_LIST_TOO_LARGE: i16 = 18;
        const KAFKA_STORAGE_ERROR: i16 = 56;
        match self {
            Self::Loading => COORDINATOR_LOAD_IN_PROGRESS,
            Self::NotCoordinator
            | Self::AppendFailed(NOT_LEADER_OR_FOLLOWER | KAFKA_STORAGE_ERROR) => NOT_COORDINATOR,
            Self::AppendFailed(MESSAGE_TOO_LARGE | RECORD_LIST_TOO_LARGE) => UNKNOWN_SERVER_ERROR,
            Self::TimedOut | Self::AppendFailed(_) => COORDINATOR_NOT_AVAILABLE,
        }
    }
}

/// Why a state machine rejects a record of its log.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReplayError {
    /// The key or value does not match its schema.
    #[error(transparent)]
    Decode(#[from] DecodeError),
    /// A field has a value that no coordinator writes.
    #[error("invalid {field} {value}")]
    InvalidField {
        /// The field's name.
        field: &'static str,
        /// The stored value.
        value: i64,
    },
    /// The named field must not be negative.
    #[error("negative {0}")]
    Negative(&'static str),
}

/// A record read from the log.
#[derive(Clone, Copy, Debug)]
pub struct Replayed<'a> {
    /// The record's offset.
    pub offset: Offset,
    /// When the record was written, by the clock of the coordinator that wrote it.
    pub timestamp_ms: i64,
    /// The key, empty if null.
    pub key: &'a [u8],
    /// The value, or `None` for a tombstone.
    pub value: Option<&'a [u8]>,
    /// The producer, if the record is transactional.
    pub transaction: Option<ProducerId>,
    /// Whether the record is below the high watermark.
    pub is_committed: bool,
}

/// A transaction marker in the coordinator's own partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Marker {
    /// The marker's offset.
    pub offset: Offset,
    /// The producer whose transaction ends.
    pub producer_id: ProducerId,
    /// True for COMMIT, false for ABORT.
    pub is_commit: bool,
}

/// A state machine's access to the runtime during one callback.
pub struct Turn<'a, M: StateMachine> {
    /// The current time.
    pub now: Now,
    /// What must confirm that time before state is deleted because of its age.
    pub expiry: ExpiryGuard,
    /// The coordinator epoch, which is the partition's leader epoch. It can rise without a reload.
    pub epoch: LeaderEpoch,
    /// The latest metadata image.
    pub metadata: &'a M::Metadata,
    pub(crate) deadline: Instant,
    pub(crate) work: usize,
    pub(crate) writer: &'a mut Writer,
    pub(crate) outbox: &'a mut Outbox<M::Response, M::Action>,
}

impl<M: StateMachine> Turn<'_, M> {
    /// The date of state that expires by its age, in milliseconds since 1970.
    pub fn date_ms(&self) -> i64 {
        self.expiry.date_ms(self.now)
    }

    /// Writes records atomically, in one batch.
    ///
    /// # Errors
    /// If they exceed the batch size limit. Nothing is written.
    pub fn write(&mut self, records: &[KeyValue]) -> Result<(), BatchTooLarge> {
        self.write_slices(None, records.iter().map(KeyValue::as_slices))
    }

    /// [`Self::write`] for borrowed records. With a `producer`, they get a batch of their own that
    /// belongs to its transaction.
    ///
    /// # Errors
    /// If they exceed the batch size limit. Nothing is written.
    pub fn write_slices<'r>(
        &mut self,
        producer: Option<TransactionalProducer>,
        records: impl ExactSizeIterator<Item = RecordSlices<'r>> + Clone,
    ) -> Result<(), BatchTooLarge> {
        self.charge(records.len() * RECORD_WORK);
        self.writer.write(self.now, producer, records)
    }

    /// The size of the largest batch that the partition accepts.
    pub fn batch_bytes_max(&self) -> usize {
        self.writer.batch_bytes_max()
    }

    /// No write that is larger before compression can succeed.
    pub fn plain_bytes_max(&self) -> usize {
        self.writer.plain_bytes_max()
    }

    /// Counts work other than writes, which count themselves. The host uses the total to leave
    /// further requests and timers to a later turn.
    pub fn charge(&mut self, work: usize) {
        self.work += work;
    }

    /// The work of this callback so far.
    pub fn work(&self) -> usize {
        self.work
    }

    /// The end of everything written so far.
    pub fn position(&self) -> Position {
        self.writer.written()
    }

    /// Everything below this offset is committed. No record written from now on is below it.
    pub fn high_watermark(&self) -> Offset {
        self.writer.high_watermark()
    }

    /// The value of `size` on this node.
    pub fn size(&self, size: Tunable) -> usize {
        size.count(self.writer.tuning())
    }

    /// Whether the limit on uncommitted bytes is reached. Background work should pause then.
    pub fn is_full(&self) -> bool {
        self.writer.is_full()
    }

    /// Responds once everything written so far is committed, or fails at the commit timeout.
    pub fn respond(&mut self, ticket: Token, response: M::Response) {
        if self.writer.committed() == self.position() {
            self.respond_now(ticket, response);
        } else {
            self.outbox.defer_response(self.position(), self.deadline, ticket, response);
        }
    }

    /// Responds without waiting. The response must not depend on uncommitted records.
    pub fn respond_now(&mut self, ticket: Token, response: M::Response) {
        self.outbox.respond(ticket, response);
    }

    /// Starts an action once everything written so far is committed, however long that takes.
    pub fn after_commit(&mut self, action: M::Action) {
        if self.writer.committed() == self.position() {
            self.act_now(action);
        } else {
            self.outbox.defer_action(self.position(), action);
        }
    }

    /// Starts an action without waiting.
    pub fn act_now(&mut self, action: M::Action) {
        self.outbox.act(action);
    }
}

impl<M: StateMachine> std::fmt::Debug for Turn<'_, M> {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut turn = formatter.debug_struct("Turn");
        turn.field("epoch", &self.epoch).field("position", &self.position()).finish_non_exhaustive()
    }
}
