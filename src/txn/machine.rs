//! Carries out the decisions of `rules`: records, markers, responses and timers.

use base::{Duration, Instant, SortedSet, Timers, Token};
use coordinator::{CoordinatorError, Position, ReplayError, Replayed, StateMachine, Tunable};
use metadata::Image;
use protocol::{ErrorCode, Str};
use tracing::{debug, info, warn};

use crate::config::Config;
use crate::message::{MarkersWritten, Request, Response, TransactionVersion, WriteMarkers};
use crate::record;
use crate::rules::{self, Decision};
use crate::state::State;
use crate::store::{FIRST_OPEN, OpenKey, Store};
use crate::transaction::Transaction;
use crate::waiting::{REQUESTS_MAX, Waiter, Waiting};

/// The pause before background work retries a log that was full or rejected a write.
const RETRY_BACKOFF: Duration = Duration::from_millis(100);

/// Ids that a scan for timeouts or expiry visits in one turn. All partitions of a shard tend to
/// scan at the same time.
pub(crate) const IDS_PER_SLICE: Tunable = Tunable::new("transactional ids", 1, 64);
/// The pause between two slices of a scan.
const SLICE_PAUSE: Duration = Duration::from_millis(1);

/// How far below the batch limit an open transaction's record must stay. This covers the batch
/// framing and the fields that preparing adds, so that an open transaction can always end.
const PREPARE_HEADROOM_BYTES: usize = 256;

type Turn<'a> = coordinator::Turn<'a, TransactionCoordinator>;

/// The state machine of one partition of `__transaction_state`.
#[derive(Debug, Default)]
pub struct TransactionCoordinator {
    config: Config,
    store: Store,
    waiting: Waiting,
    tasks: Timers<Task>,
    /// Ids whose markers are written, but whose completion record the log rejected.
    completion_retries: SortedSet<Str>,
    /// Whether the loaded log extends above the high watermark.
    has_uncommitted_tail: bool,
    /// Where the loaded log ends.
    loaded: Position,
}

#[derive(Debug)]
enum Task {
    /// Scans the open transactions from this one on.
    AbortTimedOut(OpenKey),
    /// Scans the ids from this one on.
    RemoveExpired(Str),
    RetryCompletions,
}

impl TransactionCoordinator {
    /// An empty state machine, ready to replay its partition.
    pub fn new(config: Config) -> Self {
        Self { config, ..Self::default() }
    }

    /// Adds its ids and open transactions to a shard's report. It does not visit the other ids.
    pub fn report(&self, report: &mut telemetry::Transactions) {
        self.store.report(report);
    }

    fn execute(
        &mut self,
        turn: &mut Turn<'_>,
        id: &Str,
        decision: Result<Decision, ErrorCode>,
        (ticket, request): Waiter,
    ) {
        let result = match decision {
            Ok(Decision::Respond(response)) => Ok(response),
            Ok(Decision::Write(next, response)) => self.advance(turn, id, next).map(|()| response),
            Ok(Decision::Fence) => match self.fence(turn, id, "producer initialised") {
                Ok(()) => return self.handle(turn, request, ticket),
                Err(error) => Err(error),
            },
            Ok(Decision::AwaitMarkers) => {
                let count_max = turn.size(REQUESTS_MAX);
                let rejected = self.waiting.push(id, turn.now.mono, count_max, (ticket, request));
                return reject(turn, rejected, ErrorCode::CONCURRENT_TRANSACTIONS);
            }
            Ok(Decision::NeedsProducerId) => {
                return turn.respond_now(ticket, Response::NeedsProducerId(Box::new(request)));
            }
            Err(error) => Err(error),
        };
        let response = result.unwrap_or_else(|error| request.error_response(error));
        if rules::may_be_stale_rejection(self.store.get(id), &request, &response) {
            return respond_if_still_leader(turn, ticket, response);
        }
        // Errors wait too: a producer must not be fenced by an epoch that may be rolled back.
        if self.store.has_uncommitted(id) {
            turn.respond(ticket, response);
        } else {
            self.respond_to_read(turn, ticket, response);
        }
    }

    fn respond_to_read(&self, turn: &mut Turn<'_>, ticket: Token, response: Response) {
        if self.has_uncommitted_tail {
            turn.respond(ticket, response);
        } else {
            turn.respond_now(ticket, response);
        }
    }

    /// Stores a transition, and requests the markers if it decides a transaction.
    fn advance(
        &mut self,
        turn: &mut Turn<'_>,
        id: &Str,
        next: Transaction,
    ) -> Result<(), ErrorCode> {
        let is_prepared = next.state.is_prepared();
        self.write(turn, id, Some(next))?;
        if is_prepared {
            self.request_markers(turn, id);
        }
        Ok(())
    }

    fn write(
        &mut self,
        turn: &mut Turn<'_>,
        id: &Str,
        next: Option<Transaction>,
    ) -> Result<(), ErrorCode> {
        // This date decides when the id expires. A transaction's timeout uses the node's own clock.
        let next = next.map(|it| Transaction { updated_ms: turn.date_ms(), ..it });
        let state = next.as_ref().map_or(State::Dead, |next| next.state);
        let record = record::encode(id, next.as_ref(), cluster_version(turn));
        let bytes = record.key.len() + record.value.as_ref().map_or(0, |value| value.len());
        let lacks_headroom =
            state == State::Ongoing && bytes + PREPARE_HEADROOM_BYTES > turn.batch_bytes_max();
        if lacks_headroom || turn.write(&[record]).is_err() {
            warn!(transactional_id = ?id, bytes, "transaction state exceeds the batch size limit");
            return Err(ErrorCode::UNKNOWN_SERVER_ERROR);
        }
        debug!(transactional_id = ?id, ?state, "transaction state changed");
        if let Some(current) = self.store.get(id) {
            current.assert_successor(next.as_ref());
        }
        self.store.apply(turn.position(), id, next);
        Ok(())
    }

    fn fence(&mut self, turn: &mut Turn<'_>, id: &Str, reason: &str) -> Result<(), ErrorCode> {
        let open = self.store.get(id).expect("only an open transaction is fenced");
        let (producer_id, epoch) = (open.producer.id.0, open.producer.epoch.0);
        info!(transactional_id = ?id, producer_id, epoch, reason, "aborting open transaction");
        let next = open.fence(cluster_version(turn), turn.now.wall_ms);
        debug_assert!(
            next.producer.epoch.0 > epoch || epoch == i16::MAX,
            "an abort by the coordinator fences the producer"
        );
        self.advance(turn, id, next)
    }

    fn request_markers(&mut self, turn: &mut Turn<'_>, id: &Str) {
        let prepared = self.store.get(id).expect("a prepared transaction is stored");
        assert!(prepared.state.is_prepared(), "only a decided transaction gets markers");
        if prepared.partitions.is_empty() {
            return self.complete(turn, id);
        }
        self.waiting.open(id, turn.now.mono);
        turn.after_commit(WriteMarkers {
            transactional_id: id.clone(),
            producer: prepared.producer,
            commit: prepared.state == State::PrepareCommit,
            coordinator_epoch: turn.epoch,
            transaction_version: prepared.client_version,
            partitions: prepared.partitions.to_vec(),
        });
    }

    /// The waiting requests run at once, so their records share a batch with the completion.
    fn complete(&mut self, turn: &mut Turn<'_>, id: &Str) {
        let prepared = self.store.get(id).expect("a prepared transaction is stored");
        let next = prepared.complete(turn.now.wall_ms);
        self.completion_retries.remove(id);
        if self.write(turn, id, Some(next)).is_err() {
            return self.retry_completion(turn, id);
        }
        for (ticket, request) in self.waiting.close(id) {
            self.handle(turn, request, ticket);
        }
    }

    fn retry_completion(&mut self, turn: &Turn<'_>, id: &Str) {
        if self.completion_retries.is_empty() {
            self.tasks.set(turn.now.mono + RETRY_BACKOFF, Task::RetryCompletions);
        }
        self.completion_retries.insert(id.clone());
    }

    /// Runs one slice. Returns the pause and the next task.
    fn abort_timed_out(&mut self, turn: &mut Turn<'_>, from: &OpenKey) -> (Duration, Task) {
        let slice: Vec<_> =
            self.store.open_from(from).take(turn.size(IDS_PER_SLICE) + 1).cloned().collect();
        for (visited, key) in slice.into_iter().enumerate() {
            if let Some(pause) = scan_pause(turn, visited) {
                return (pause, Task::AbortTimedOut(key));
            }
            if self.store.get(&key.1).is_some_and(|open| open.is_timed_out(turn.now.wall_ms)) {
                // A failure is logged, and the next scan retries.
                let _ = self.fence(turn, &key.1, "transaction timed out");
            }
        }
        (self.config.timeout_check_interval, Task::AbortTimedOut(FIRST_OPEN.clone()))
    }

    /// Runs one slice. Returns the pause and the next task.
    fn remove_expired(&mut self, turn: &mut Turn<'_>, from: &Str) -> (Duration, Task) {
        let (expiration_ms, now_ms) =
            (self.config.id_expiration_ms, turn.expiry.earliest_ms(turn.now));
        let slice: Vec<_> =
            self.store.ids_from(from).take(turn.size(IDS_PER_SLICE) + 1).cloned().collect();
        for (visited, id) in slice.into_iter().enumerate() {
            if let Some(pause) = scan_pause(turn, visited) {
                return (pause, Task::RemoveExpired(id));
            }
            if self.store.get(&id).is_some_and(|idle| idle.is_expired(expiration_ms, now_ms)) {
                // A failure is logged, and the next scan retries.
                let _ = self.write(turn, &id, None);
            }
        }
        (self.config.expiration_check_interval, Task::RemoveExpired(Str::default()))
    }
}

impl StateMachine for TransactionCoordinator {
    type Request = Request;
    type Response = Response;
    type Action = WriteMarkers;
    type Event = MarkersWritten;
    type Metadata = Image;

    fn replay(&mut self, record: &Replayed<'_>) -> Result<(), ReplayError> {
        self.has_uncommitted_tail |= !record.is_committed;
        if let Some((id, transaction)) = record::decode(record.key, record.value)? {
            self.store.replace(id, transaction);
        }
        Ok(())
    }

    fn on_loaded(&mut self, turn: &mut Turn<'_>) {
        self.loaded = turn.position();
        let Config { timeout_check_interval, expiration_check_interval, .. } = self.config;
        let now = turn.now.mono;
        self.tasks.set(now + timeout_check_interval, Task::AbortTimedOut(FIRST_OPEN.clone()));
        self.tasks.set(now + expiration_check_interval, Task::RemoveExpired(Str::default()));
        let open: Vec<Str> = self.store.open_from(&FIRST_OPEN).map(|(_, id)| id.clone()).collect();
        for id in open {
            if self.store.get(&id).is_some_and(|transaction| transaction.state.is_prepared()) {
                self.request_markers(turn, &id);
            }
        }
    }

    fn may_write(request: &Request) -> bool {
        match request {
            Request::InitProducerId(_) | Request::EndTxn(_) => true,
            Request::AddPartitions(add) => !add.verify_only,
            Request::Describe(_) | Request::List(_) => false,
        }
    }

    fn handle(&mut self, turn: &mut Turn<'_>, request: Request, ticket: Token) {
        let (store, now_ms) = (&self.store, turn.now.wall_ms);
        let (id, decision) = match &request {
            Request::InitProducerId(init) => {
                let (id, timeout_ms_max) = (&init.transactional_id, self.config.timeout_ms_max);
                (id, rules::init_producer_id(store.get(id), init, timeout_ms_max, now_ms))
            }
            Request::AddPartitions(add) => {
                let id = &add.transactional_id;
                (id, rules::add_partitions(store.get(id), add, turn.metadata, now_ms))
            }
            Request::EndTxn(end) => {
                let id = &end.transactional_id;
                (id, rules::end_txn(store.get(id), end, now_ms))
            }
            Request::Describe(ids) => {
                let states = ids.iter().map(|id| store.describe(id)).collect();
                return self.respond_to_read(turn, ticket, Response::Describe(states));
            }
            Request::List(filter) => {
                let states = store.list(filter, now_ms);
                return self.respond_to_read(turn, ticket, Response::List(Ok(states)));
            }
        };
        let id = store.detach(id);
        self.execute(turn, &id, decision, (ticket, request));
    }

    fn on_event(&mut self, turn: &mut Turn<'_>, written: MarkersWritten) {
        let id = &written.transactional_id;
        let prepared = self.store.get(id).filter(|transaction| transaction.state.is_prepared());
        if prepared.is_some_and(|prepared| prepared.producer == written.producer) {
            self.complete(turn, id);
        }
    }

    fn on_commit(&mut self, _turn: &mut Turn<'_>, position: Position) {
        self.has_uncommitted_tail &= position < self.loaded;
        self.store.commit(position);
    }

    fn rollback(&mut self, turn: &mut Turn<'_>, position: Position) {
        for id in self.store.rollback(position) {
            reject(turn, self.waiting.close(&id), ErrorCode::CONCURRENT_TRANSACTIONS);
            self.completion_retries.remove(&id);
            // Only a completion follows a prepared state, so the markers are already written.
            if self.store.get(&id).is_some_and(|restored| restored.state.is_prepared()) {
                self.retry_completion(turn, &id);
            }
        }
    }

    fn next_timer(&self) -> Option<Instant> {
        let task = self.tasks.next_at().filter(|_| !self.store.is_empty());
        task.into_iter().chain(self.waiting.next_deadline()).min()
    }

    fn on_timer(&mut self, turn: &mut Turn<'_>) {
        let now = turn.now.mono;
        reject(turn, self.waiting.expire(now), ErrorCode::CONCURRENT_TRANSACTIONS);
        while let Some(task) = self.tasks.expired(now) {
            let (pause, next) = match task {
                Task::AbortTimedOut(from) => self.abort_timed_out(turn, &from),
                Task::RemoveExpired(from) => self.remove_expired(turn, &from),
                Task::RetryCompletions => {
                    for id in std::mem::take(&mut self.completion_retries) {
                        self.complete(turn, &id);
                    }
                    continue;
                }
            };
            self.tasks.set(now + pause, next);
        }
    }

    fn on_unload(&mut self, turn: &mut Turn<'_>) {
        reject(turn, self.waiting.expire(Instant::FAR_FUTURE), ErrorCode::NOT_COORDINATOR);
    }

    fn error_response(request: &Request, error: CoordinatorError) -> Response {
        request.error_response(ErrorCode(error.code()))
    }

    fn fail_response(response: Response, error: CoordinatorError) -> Response {
        response.into_error(ErrorCode(error.code()))
    }
}

/// For how long a scan must pause after it has visited so many ids in this turn.
fn scan_pause(turn: &Turn<'_>, visited: usize) -> Option<Duration> {
    if turn.is_full() {
        Some(RETRY_BACKOFF)
    } else {
        (visited == turn.size(IDS_PER_SLICE)).then_some(SLICE_PAUSE)
    }
}

/// Responds after a write that only the current leader can commit. The record is a tombstone for
/// the empty transactional id, which never exists.
fn respond_if_still_leader(turn: &mut Turn<'_>, ticket: Token, response: Response) {
    let barrier = record::encode(&Str::default(), None, cluster_version(turn));
    if turn.is_full() || turn.write(&[barrier]).is_err() {
        return turn.respond_now(ticket, response.into_error(ErrorCode::COORDINATOR_NOT_AVAILABLE));
    }
    turn.respond(ticket, response);
}

fn cluster_version(turn: &Turn<'_>) -> TransactionVersion {
    TransactionVersion::from_level(turn.metadata.feature_level("transaction.version"))
}

fn reject(turn: &mut Turn<'_>, waiters: impl IntoIterator<Item = Waiter>, error: ErrorCode) {
    for (ticket, request) in waiters {
        turn.respond_now(ticket, request.error_response(error));
    }
}
