//! The host on a fake log, with a state machine that counts its records.

use std::collections::VecDeque;

use base::{
    Duration, Instant, LeaderEpoch, Now, Offset, PartitionIndex, Random, ShardId, Token,
    TopicPartition, Uuid,
};
use broker_replicas::mail::Requester;
use broker_replicas::replicas::{CoordinatorLog, LoadRead, PartitionEvent};
use bytes::Bytes;
use coordinator::{
    Append, CoordinatorError, KeyValue, Position, ReplayError, Replayed, StateMachine, Step, Turn,
    WriteConfig,
};
use io_api::{FileSlice, Part};
use metadata::Image;
use protocol::ErrorCode;
use shard_messages::{CoordinatorRequest, PartitionKey};
use telemetry::CoordinatorCounts;

use super::host::{CoordinatorHost, HostOutput, Hosted};
use super::host::{PART_WORK, WORK_PER_TURN};
use super::log::Logs;

const KEY: PartitionKey = PartitionKey { topic: Uuid([1; 16]), partition: PartitionIndex(0) };
const OTHER: PartitionKey = PartitionKey { partition: PartitionIndex(1), ..KEY };
const NOT_COORDINATOR: Response = Err(CoordinatorError::NotCoordinator);
const LOADING: Response = Err(CoordinatorError::Loading);

type Response = Result<usize, CoordinatorError>;

/// Each request writes one record and gets the number of records. An image sets its timer.
#[derive(Default)]
struct Counter {
    records: Vec<Position>,
    timer: Option<Instant>,
    request_size: usize,
    markers: usize,
}

impl StateMachine for Counter {
    type Request = ();
    type Response = Response;
    type Action = LeaderEpoch;
    type Event = ();
    type Metadata = Image;

    fn replay(&mut self, _: &Replayed<'_>) -> Result<(), ReplayError> {
        self.records.push(Position::default());
        Ok(())
    }

    fn on_loaded(&mut self, _: &mut Turn<'_, Self>) {}

    fn may_write((): &()) -> bool {
        true
    }

    fn step_size(&self, step: Step<'_, Self>, _: &Image) -> usize {
        if matches!(step, Step::Request(())) { self.request_size } else { 0 }
    }

    fn handle(&mut self, turn: &mut Turn<'_, Self>, (): (), ticket: Token) {
        self.on_event(turn, ());
        turn.respond(ticket, Ok(self.records.len()));
    }

    fn on_event(&mut self, turn: &mut Turn<'_, Self>, (): ()) {
        turn.write(&[KeyValue { key: Bytes::new(), value: None }]).unwrap();
        turn.after_commit(turn.epoch);
        self.records.push(turn.position());
    }

    fn on_marker(&mut self, _: &mut Turn<'_, Self>, _: coordinator::Marker) {
        self.markers += 1;
    }

    fn on_commit(&mut self, _: &mut Turn<'_, Self>, _: Position) {}

    fn rollback(&mut self, _: &mut Turn<'_, Self>, position: Position) {
        self.records.retain(|end| *end <= position);
    }

    fn next_timer(&self) -> Option<Instant> {
        self.timer
    }

    fn on_metadata_update(&mut self, turn: &mut Turn<'_, Self>, _: &Image) {
        self.timer = Some(turn.now.mono);
    }

    fn on_timer(&mut self, turn: &mut Turn<'_, Self>) {
        self.timer = None;
        turn.charge(WORK_PER_TURN.default_count() / 2);
        turn.act_now(turn.epoch);
    }

    fn on_unload(&mut self, _: &mut Turn<'_, Self>) {}

    fn error_response((): &(), error: CoordinatorError) -> Response {
        Err(error)
    }

    fn fail_response(_: Response, error: CoordinatorError) -> Response {
        Err(error)
    }
}

impl Hosted for Counter {
    const TOPIC: &str = "counts";
    type Config = usize;

    fn create(step_size: &usize, _: Random) -> (Self, WriteConfig) {
        (Self { request_size: *step_size, ..Self::default() }, WriteConfig::default())
    }
}

#[derive(Default)]
struct FakeLog {
    written: Vec<Bytes>,
    in_flight: VecDeque<(u64, Bytes)>,
    is_paused: bool,
    rejection: Option<ErrorCode>,
    is_opening: bool,
    next_read: Option<LoadRead>,
    reads: usize,
    extra_batch_bytes: usize,
}

impl Logs for FakeLog {
    fn suspect(&mut self, _: PartitionKey, _: Offset) {}

    fn state(&self, _: PartitionKey) -> Option<CoordinatorLog> {
        let written = Offset(self.written.len() as i64);
        Some(CoordinatorLog {
            start: Offset(0),
            high_watermark: written,
            loadable_end: written,
            end: Offset(written.0 + self.in_flight.len() as i64),
            is_paused: self.is_paused,
            // One record per batch, unless a test adds room.
            batch_bytes_max: 70 + self.extra_batch_bytes,
        })
    }

    fn is_opening(&self, _: PartitionKey) -> bool {
        self.is_opening
    }

    fn count_work(&self, _: PartitionKey, _: usize) {}

    fn read(&mut self, _: PartitionKey, from: Offset, _: u32) -> LoadRead {
        self.reads += 1;
        let batch = self.written.get(from.0 as usize).cloned().map(Part::Bytes);
        self.next_read.take().unwrap_or(LoadRead::Parts(batch.into_iter().collect()))
    }

    fn read_file(&mut self, _: PartitionKey, _: FileSlice, _: u64) {
        unreachable!("the log is in memory");
    }

    fn append(&mut self, _: PartitionKey, append: &Append, tag: u64) -> Result<(), ErrorCode> {
        self.rejection.take().map_or(Ok(()), Err)?;
        self.in_flight.push_back((tag, append.batch.clone()));
        Ok(())
    }
}

struct Fixture {
    host: CoordinatorHost<Counter>,
    log: FakeLog,
    now: Now,
    replies: Vec<Vec<Response>>,
    actions: Vec<(PartitionKey, LeaderEpoch)>,
}

impl Fixture {
    fn new() -> Self {
        Self::with_step_size(0)
    }

    fn with_step_size(step_size: usize) -> Self {
        let (host, now) = (
            CoordinatorHost::new(step_size, Random::new(1), 3, io_api::Tuning::DEFAULT),
            Now { mono: Instant::ZERO, wall_ms: 1 },
        );
        Self { host, log: FakeLog::default(), now, replies: Vec::new(), actions: Vec::new() }
    }

    fn leading() -> Self {
        let mut fixture = Self::new();
        fixture.elect(Counter::TOPIC, 1);
        fixture
    }

    fn elect(&mut self, topic: &str, epoch: i32) {
        let name = TopicPartition { topic: topic.into(), partition: KEY.partition };
        self.event(PartitionEvent::Elected { name, epoch: LeaderEpoch(epoch) });
    }

    fn event(&mut self, event: PartitionEvent) {
        self.host.on_partition_event(self.now, &mut self.log, KEY, &event);
        self.end_turn();
    }

    fn request(&mut self, keys: &[PartitionKey]) {
        let mut parts = keys.iter().map(|&key| CoordinatorRequest { key, request: () }).collect();
        let requester = Requester { shard: ShardId(0), id: Token::NONE };
        self.host.handle(self.now, &self.log, requester, &mut parts);
        self.end_turn();
    }

    /// Writes and replicates everything in flight.
    fn commit(&mut self) {
        while let Some((tag, batch)) = self.log.in_flight.pop_front() {
            let offset = self.log.written.len() as i64;
            self.log.written.push([&offset.to_be_bytes(), &batch[8..]].concat().into());
            self.event(PartitionEvent::Appended { tag, result: Ok(Offset(offset)) });
            self.event(PartitionEvent::HighWatermark(Offset(offset + 1)));
        }
    }

    /// Sends the coordinator to a helper thread, where it stays while `meanwhile` runs.
    fn compute(&mut self, meanwhile: impl FnOnce(&mut Self)) {
        let computation = self.host.next_departure(self.now).expect("a large step is due");
        meanwhile(self);
        let io_api::Event::<()>::Computed { result, .. } = computation.run() else { panic!() };
        self.host.on_returned(self.now, &mut self.log, *result.downcast().unwrap());
        self.end_turn();
    }

    fn run_timer(&mut self) {
        self.now.mono = self.host.next_timer(self.now.mono).expect("a timer is set");
        self.host.on_time(self.now, &mut self.log);
        self.end_turn();
    }

    fn end_turn(&mut self) {
        self.host.flush(self.now, &mut self.log);
        while let Some(output) = self.host.next_output() {
            match output {
                HostOutput::Reply(_, responses) => self.replies.push(responses.into_vec(Vec::new)),
                HostOutput::Action(key, epoch) => self.actions.push((key, epoch)),
                HostOutput::Unloaded(key) => self.actions.retain(|(source, _)| *source != key),
            }
        }
    }
}

#[test]
fn a_reply_waits_for_all_parts_and_excess_requests_get_a_retriable_error() {
    let mut fixture = Fixture::leading();
    fixture.request(&[KEY, OTHER, KEY]);
    fixture.request(&[KEY, KEY]);
    fixture.commit();
    assert_eq!(fixture.replies, [vec![NOT_COORDINATOR; 2], vec![Ok(1), NOT_COORDINATOR, Ok(2)]]);
    assert_eq!(fixture.host.pending_requests(), 0);
}

#[test]
fn requests_for_a_held_partition_wait_for_its_release_or_their_deadline() {
    let mut fixture = Fixture::new();
    fixture.host.hold(KEY);
    fixture.request(&[KEY]);
    fixture.elect(Counter::TOPIC, 1);
    fixture.run_timer();
    fixture.request(&[KEY]);
    fixture.commit();
    assert_eq!(fixture.replies, [[LOADING]]);
    fixture.host.release(fixture.now, &fixture.log, KEY);
    fixture.end_turn();
    fixture.commit();
    assert_eq!(fixture.replies, [[LOADING], [Ok(1)]]);
}

#[test]
fn partitions_of_other_topics_are_not_hosted() {
    let mut fixture = Fixture::new();
    fixture.elect("other", 1);
    fixture.request(&[KEY]);
    assert_eq!(fixture.replies, [[NOT_COORDINATOR]]);
}

#[test]
fn a_new_leader_epoch_reaches_the_state_machine_without_a_reload() {
    let mut fixture = Fixture::leading();
    fixture.elect(Counter::TOPIC, 5);
    fixture.request(&[KEY]);
    assert_eq!(fixture.actions, []);
    fixture.commit();
    assert_eq!((fixture.actions, fixture.log.reads), (vec![(KEY, LeaderEpoch(5))], 1));
}

#[test]
fn failed_appends_are_rolled_back_once_and_without_a_reload() {
    let mut fixture = Fixture::leading();
    fixture.request(&[KEY; 3]);
    let failed = std::mem::take(&mut fixture.log.in_flight);
    assert_eq!(failed.len(), 2);
    for (tag, _) in failed {
        fixture.event(PartitionEvent::Appended { tag, result: Err(ErrorCode(56)) });
        fixture.request(&[KEY]);
    }
    fixture.commit();
    let failed = vec![Err(CoordinatorError::AppendFailed(56)); 3];
    assert_eq!((fixture.replies, fixture.log.reads), (vec![failed, vec![Ok(1)], vec![Ok(2)]], 1));
}

#[test]
fn a_new_coordinator_loads_its_predecessors_append_and_ignores_the_result() {
    let mut fixture = Fixture::leading();
    fixture.request(&[KEY]);
    let tag = fixture.log.in_flight[0].0;
    fixture.event(PartitionEvent::Resigned);
    fixture.elect(Counter::TOPIC, 3);
    fixture.request(&[KEY]);
    fixture.commit();
    fixture.run_timer();
    fixture.request(&[KEY]);
    fixture.event(PartitionEvent::Appended { tag, result: Ok(Offset(0)) });
    assert_eq!(fixture.replies, [[NOT_COORDINATOR], [LOADING]]);
    fixture.commit();
    assert_eq!(fixture.replies[2], [Ok(2)]);
}

#[test]
fn a_paused_log_delays_appends_but_not_timeouts() {
    let mut fixture = Fixture::leading();
    fixture.log.is_paused = true;
    fixture.request(&[KEY]);
    fixture.run_timer();
    assert_eq!(fixture.now.mono, Instant::ZERO + Duration::from_secs(5));
    assert_eq!(fixture.replies, [[Err(CoordinatorError::TimedOut)]]);
    assert_eq!(fixture.log.in_flight.len(), 0);
    fixture.log.is_paused = false;
    fixture.event(PartitionEvent::Ready);
    assert_eq!(fixture.log.in_flight.len(), 1);
}

#[test]
fn a_request_waits_for_an_opening_log_until_its_deadline() {
    let mut fixture = Fixture::new();
    fixture.log.is_opening = true;
    fixture.request(&[KEY]);
    fixture.run_timer();
    fixture.request(&[KEY]);
    fixture.elect(Counter::TOPIC, 1);
    fixture.commit();
    assert_eq!(fixture.replies, [[LOADING], [Ok(1)]]);
}

#[test]
fn a_pending_load_resumes_and_a_failed_load_restarts() {
    let mut fixture = Fixture::new();
    fixture.log.next_read = Some(LoadRead::Pending);
    fixture.elect(Counter::TOPIC, 1);
    fixture.request(&[KEY]);
    let none = CoordinatorCounts::default();
    assert_eq!(fixture.host.counts(), CoordinatorCounts { loading: 1, ..none });
    fixture.log.next_read = Some(LoadRead::Failed("I/O error".into()));
    fixture.event(PartitionEvent::Ready);
    fixture.request(&[KEY]);
    assert_eq!(fixture.host.counts(), CoordinatorCounts { failed: 1, ..none });
    fixture.run_timer();
    assert_eq!(fixture.host.counts(), CoordinatorCounts { active: 1, ..none });
    fixture.request(&[KEY]);
    fixture.commit();
    assert_eq!(fixture.replies, [[LOADING], [NOT_COORDINATOR], [Ok(1)]]);
}

#[test]
fn an_unload_cancels_actions_and_their_results_do_not_reach_the_successor() {
    let mut fixture = Fixture::leading();
    fixture.host.on_event(fixture.now, KEY, ());
    fixture.end_turn();
    fixture.commit();
    assert_eq!(fixture.actions.len(), 1);
    let name = TopicPartition { topic: Counter::TOPIC.into(), partition: KEY.partition };
    for event in [PartitionEvent::Resigned, PartitionEvent::Elected { name, epoch: LeaderEpoch(3) }]
    {
        fixture.host.on_partition_event(fixture.now, &mut fixture.log, KEY, &event);
    }
    fixture.host.on_event(fixture.now, KEY, ());
    fixture.end_turn();
    assert_eq!((fixture.actions.len(), fixture.log.in_flight.len()), (0, 0));
}

#[test]
fn a_changed_batch_size_limit_applies_without_a_reload() {
    let mut fixture = Fixture::leading();
    fixture.log.extra_batch_bytes = 100;
    fixture.event(PartitionEvent::HighWatermark(Offset(0)));
    fixture.request(&[KEY, KEY, KEY]);
    let sizes = Vec::from_iter(fixture.log.in_flight.iter().map(|(_, batch)| batch.len()));
    assert_eq!(sizes, [records::HEADER_BYTES + 3 * 7]);
}

#[test]
fn a_large_request_takes_several_turns_and_lets_others_pass() {
    let mut fixture = Fixture {
        host: CoordinatorHost::new(0, Random::new(1), 1 << 16, io_api::Tuning::DEFAULT),
        ..Fixture::new()
    };
    fixture.request(&vec![OTHER; 3 * WORK_PER_TURN.default_count() / PART_WORK]);
    fixture.request(&[OTHER]);
    for expected in [&[1][..], &[1, 3 * WORK_PER_TURN.default_count() / PART_WORK]] {
        fixture.run_timer();
        assert_eq!(Vec::from_iter(fixture.replies.iter().map(Vec::len)), expected);
    }
    assert_eq!(fixture.host.next_timer(fixture.now.mono), None);
}

#[test]
fn the_timers_of_all_coordinators_share_the_work_of_a_turn() {
    let mut fixture = Fixture::new();
    for partition in (0..5).map(PartitionIndex) {
        let name = TopicPartition { topic: Counter::TOPIC.into(), partition };
        let (key, epoch) = (PartitionKey { partition, ..KEY }, LeaderEpoch(1));
        let event = PartitionEvent::Elected { name, epoch };
        fixture.host.on_partition_event(fixture.now, &mut fixture.log, key, &event);
    }
    fixture.host.update_metadata(fixture.now, &std::sync::Arc::default());
    fixture.end_turn();
    for expected in [2, 4, 5] {
        fixture.run_timer();
        assert_eq!(fixture.actions.len(), expected);
    }
}

#[test]
fn requests_and_commits_wait_in_order_for_a_coordinator_on_a_helper_thread() {
    let mut fixture = Fixture::with_step_size(1 << 20);
    fixture.elect(Counter::TOPIC, 1);
    fixture.request(&[KEY]);
    assert!(fixture.log.in_flight.is_empty());
    fixture.compute(|it| {
        it.request(&[KEY]);
        it.request(&[KEY]);
        assert_eq!(it.host.counts().active, 1);
    });
    fixture.compute(Fixture::commit);
    fixture.commit();
    assert!(fixture.replies.is_empty());
    fixture.compute(|_| {});
    assert_eq!(fixture.replies, [[Ok(1)], [Ok(2)], [Ok(3)]]);
    assert!(fixture.host.next_departure(fixture.now).is_none());
}

#[test]
fn the_requests_that_have_waited_for_a_coordinator_take_several_turns() {
    let host = CoordinatorHost::new(0, Random::new(1), 1 << 16, io_api::Tuning::DEFAULT);
    let mut fixture = Fixture { host, ..Fixture::new() };
    fixture.host.hold(KEY);
    let per_turn = WORK_PER_TURN.default_count() / PART_WORK;
    (0..10 * per_turn).for_each(|_| fixture.request(&[KEY]));
    fixture.host.release(fixture.now, &fixture.log, KEY);
    fixture.end_turn();
    for turn in 1..10 {
        assert_eq!(fixture.replies.len(), turn * per_turn);
        fixture.run_timer();
    }
    assert_eq!((fixture.host.pending_requests(), fixture.now.mono), (0, Instant::ZERO));
}

#[test]
fn a_departure_that_is_held_back_needs_no_turn_while_another_coordinator_is_away() {
    let mut fixture = Fixture::with_step_size(1 << 20);
    fixture.elect(Counter::TOPIC, 1);
    let name = TopicPartition { topic: Counter::TOPIC.into(), partition: OTHER.partition };
    let event = PartitionEvent::Elected { name, epoch: LeaderEpoch(1) };
    fixture.host.on_partition_event(fixture.now, &mut fixture.log, OTHER, &event);
    fixture.request(&[KEY, OTHER]);
    let is_due = |it: &Fixture| it.host.next_timer(it.now.mono) == Some(it.now.mono);
    fixture.compute(|it| assert!(!is_due(it)));
    assert!(is_due(&fixture));
}

#[test]
fn a_coordinator_that_is_replaced_while_it_is_on_a_helper_thread_appends_nothing() {
    let mut fixture = Fixture::with_step_size(1 << 20);
    fixture.elect(Counter::TOPIC, 1);
    fixture.request(&[KEY]);
    fixture.compute(|it| {
        it.event(PartitionEvent::Resigned);
        it.elect(Counter::TOPIC, 3);
    });
    assert_eq!(fixture.replies, [[NOT_COORDINATOR]]);
    assert!(fixture.log.in_flight.is_empty());
    assert_eq!(fixture.host.counts().active, 1);
}

#[test]
fn a_write_that_is_fenced_while_it_is_on_a_helper_thread_causes_no_reload() {
    let mut fixture = Fixture::with_step_size(1 << 20);
    fixture.elect(Counter::TOPIC, 1);
    fixture.request(&[KEY]);
    let (producer_id, error) = (base::ProducerId(7), ErrorCode::INVALID_PRODUCER_EPOCH);
    fixture.compute(|it| {
        it.log.rejection = Some(error);
        it.event(PartitionEvent::MarkerWritten {
            producer_id,
            committed: false,
            offset: Offset(0),
        });
    });
    assert_eq!(fixture.replies, [[Err(CoordinatorError::AppendFailed(error.0))]]);
    let (_, counter) = fixture.host.active(None).next().expect("it is active");
    assert_eq!(counter.markers, 1, "a reloaded one would have seen none");
}

#[test]
fn a_coordinator_appends_nothing_behind_a_batch_that_failed_while_it_was_away() {
    let mut fixture = Fixture::with_step_size(1 << 20);
    fixture.elect(Counter::TOPIC, 1);
    fixture.request(&[KEY]);
    // The third write seals the batch of the second.
    fixture.compute(|it| it.request(&[KEY, KEY]));
    fixture.compute(|it| {
        let (tag, _) = it.log.in_flight.pop_front().expect("the first batch");
        it.event(PartitionEvent::Appended { tag, result: Err(ErrorCode::KAFKA_STORAGE_ERROR) });
    });
    assert!(fixture.log.in_flight.is_empty());
    assert_eq!(fixture.replies.concat(), [Err(CoordinatorError::AppendFailed(56)); 3]);
}
