//! The state machine: checks a request against the stored epochs and writes its record.

use std::convert::Infallible;

use base::{Instant, LeaderEpoch, Offset, Token};
use coordinator::{CoordinatorError, Position, ReplayError, Replayed, StateMachine};
use metadata::{Image, TopicChange};
use protocol::ErrorCode;

use crate::batches::combine;
use crate::config::Config;
use crate::entry::{Change, Entry, Snapshot, Update};
use crate::message::{Failure, Operation, Request, Response, ShareKey, State, Write};
use crate::record;
use crate::store::Store;
use crate::sweep::Sweeper;

type Turn<'a> = coordinator::Turn<'a, ShareCoordinator>;

/// The state machine of one partition of `__share_group_state`.
#[derive(Debug)]
pub struct ShareCoordinator {
    updates_per_snapshot: u32,
    pub(crate) store: Store,
    sweeper: Sweeper,
}

/// Tells the host to delete the records of the coordinator's partition below this offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Prune(pub Offset);

impl ShareCoordinator {
    /// A coordinator without state.
    pub fn new(config: Config) -> Self {
        let updates_per_snapshot = config.updates_per_snapshot;
        Self { updates_per_snapshot, store: Store::default(), sweeper: Sweeper::new(config) }
    }

    /// The number of share partitions that have state.
    pub fn share_partitions(&self) -> usize {
        self.store.len()
    }

    fn execute(&mut self, turn: &mut Turn<'_>, Request { key, operation }: Request) -> Response {
        let entry = self.store.get(&key);
        validate(&key, &operation)?;
        check_epochs(entry, &operation)?;
        if turn.metadata.partition(key.topic, key.partition).is_none() {
            return Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.into());
        }
        let now_ms = turn.now.wall_ms;
        let mut fallback = None;
        let (change, response) = match (operation, entry) {
            (Operation::Initialize { state_epoch, start_offset }, _) => {
                (initialization(entry, state_epoch, start_offset, now_ms), State::default())
            }
            (_, None) => return Ok(State::default()),
            (Operation::Summary, Some(entry)) => {
                return Ok(State { batches: Vec::new(), ..entry.current.state });
            }
            (Operation::Delete, Some(_)) => (Change::Tombstone, State::default()),
            // Every read writes, so that a deposed coordinator cannot answer it.
            (Operation::Read { leader_epoch }, Some(entry)) => {
                let update = Update { leader_epoch, ..empty_update(entry) };
                let State { state_epoch, start_offset, batches, .. } = entry.current.state.clone();
                let state = State { state_epoch, start_offset, batches, ..State::default() };
                fallback = self.is_snapshot_due(entry).then(|| update.clone());
                (self.update_or_snapshot(entry, update, now_ms), state)
            }
            (Operation::Write(write), Some(entry)) => {
                let update = update(entry, write);
                fallback = self.is_snapshot_due(entry).then(|| update.clone());
                (self.update_or_snapshot(entry, update, now_ms), State::default())
            }
        };
        // A snapshot that exceeds the batch size limit is postponed until the state has shrunk.
        let written = self
            .store
            .write(turn, &key, change)
            .or_else(|error| self.store.write(turn, &key, Change::Update(fallback.ok_or(error)?)));
        written.map_err(|error| Failure {
            code: ErrorCode::UNKNOWN_SERVER_ERROR,
            message: error.to_string().into(),
        })?;
        Ok(response)
    }

    fn is_snapshot_due(&self, entry: &Entry) -> bool {
        entry.updates_since_snapshot >= self.updates_per_snapshot
    }

    fn update_or_snapshot(&self, entry: &Entry, update: Update, now_ms: i64) -> Change {
        if !self.is_snapshot_due(entry) {
            return Change::Update(update);
        }
        next_snapshot(Some(entry), entry.current.updated(update).state, now_ms)
    }
}

impl StateMachine for ShareCoordinator {
    type Request = Request;
    type Response = Response;
    type Action = Prune;
    type Event = Infallible;
    type Metadata = Image;

    fn replay(&mut self, replayed: &Replayed<'_>) -> Result<(), ReplayError> {
        if let Some((key, change)) = record::decode(replayed.key, replayed.value)? {
            self.store.replay(key, change, replayed.offset);
        }
        Ok(())
    }

    fn on_loaded(&mut self, turn: &mut Turn<'_>) {
        self.sweeper.start(turn.now.mono);
    }

    fn may_write(request: &Request) -> bool {
        request.operation != Operation::Summary
    }

    fn handle(&mut self, turn: &mut Turn<'_>, request: Request, ticket: Token) {
        turn.charge(self.store.get(&request.key).map_or(0, |it| it.current.state.batches.len()));
        let response = self.execute(turn, request);
        turn.respond(ticket, response);
    }

    fn on_event(&mut self, _: &mut Turn<'_>, event: Infallible) {
        match event {}
    }

    fn on_metadata_update(&mut self, turn: &mut Turn<'_>, previous: &Image) {
        if self.store.len() == 0 {
            return;
        }
        let changes = turn.metadata.topics_changed_since(previous);
        if changes.iter().any(|change| matches!(change, TopicChange::Removed(_))) {
            self.sweeper.on_topic_deleted(turn.now.mono);
        }
    }

    fn on_commit(&mut self, _: &mut Turn<'_>, position: Position) {
        self.store.commit(position);
    }

    fn rollback(&mut self, turn: &mut Turn<'_>, position: Position) {
        self.store.rollback(position);
        self.sweeper.on_rollback(turn.now.mono);
    }

    fn next_timer(&self) -> Option<Instant> {
        Some(self.sweeper.next_timer())
    }

    fn on_timer(&mut self, turn: &mut Turn<'_>) {
        if let Some(offset) = self.sweeper.on_timer(turn, &mut self.store) {
            turn.after_commit(Prune(offset));
        }
    }

    fn on_unload(&mut self, _: &mut Turn<'_>) {}

    fn error_response(_: &Request, error: CoordinatorError) -> Response {
        Err(ErrorCode(error.code()).into())
    }

    fn fail_response(_: Response, error: CoordinatorError) -> Response {
        Err(ErrorCode(error.code()).into())
    }
}

/// The leader epoch and the state epoch of an operation, where it has them.
fn epochs(operation: &Operation) -> (Option<LeaderEpoch>, Option<i32>) {
    match operation {
        Operation::Initialize { state_epoch, .. } => (None, Some(*state_epoch)),
        Operation::Read { leader_epoch } => (Some(*leader_epoch), None),
        Operation::Write(write) => (Some(write.leader_epoch), Some(write.state_epoch)),
        Operation::Delete | Operation::Summary => (None, None),
    }
}

fn validate(key: &ShareKey, operation: &Operation) -> Result<(), Failure> {
    let message = match epochs(operation) {
        _ if key.group.is_empty() => "the group id is empty",
        _ if key.partition.0 < 0 => "the partition is negative",
        (Some(LeaderEpoch(..0)), _) => "the leader epoch is negative",
        (_, Some(..0)) => "the state epoch is negative",
        _ => return Ok(()),
    };
    Err(Failure::invalid(message))
}

fn check_epochs(entry: Option<&Entry>, operation: &Operation) -> Result<(), Failure> {
    match (entry, epochs(operation)) {
        (None, (Some(_), _)) => Err(Failure::invalid("the share partition is not initialized")),
        (Some(entry), (Some(epoch), _)) if epoch < entry.leader_epoch_max => {
            Err(ErrorCode::FENCED_LEADER_EPOCH.into())
        }
        (Some(entry), (_, Some(epoch))) if epoch < entry.current.state.state_epoch => {
            Err(ErrorCode::FENCED_STATE_EPOCH.into())
        }
        _ => Ok(()),
    }
}

fn initialization(
    entry: Option<&Entry>,
    state_epoch: i32,
    start_offset: Offset,
    now_ms: i64,
) -> Change {
    let delivery_complete_count = if start_offset == Offset(-1) { -1 } else { 0 };
    let state = State { state_epoch, start_offset, delivery_complete_count, ..State::default() };
    next_snapshot(entry, state, now_ms)
}

fn next_snapshot(entry: Option<&Entry>, state: State, now_ms: i64) -> Change {
    let epoch = entry.map_or(0, |entry| entry.current.epoch.wrapping_add(1));
    Change::Snapshot(Snapshot { epoch, state, created_ms: now_ms, written_ms: now_ms })
}

/// An update that changes nothing.
fn empty_update(Entry { current, .. }: &Entry) -> Update {
    Update {
        snapshot_epoch: current.epoch,
        leader_epoch: current.state.leader_epoch,
        start_offset: current.state.start_offset,
        delivery_complete_count: current.state.delivery_complete_count,
        batches: Vec::new(),
    }
}

/// As in Kafka, only reads raise the leader epoch, and only initializations the state epoch.
fn update(entry: &Entry, write: Write) -> Update {
    let stored = empty_update(entry);
    let (start_offset, delivery_complete_count) =
        write.progress().max((stored.start_offset, stored.delivery_complete_count));
    let batches = combine(write.batches, start_offset);
    Update { start_offset, delivery_complete_count, batches, ..stored }
}
