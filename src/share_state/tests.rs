//! Tests of the state machine on the real coordinator runtime.

use std::sync::Arc;

use base::{Duration, Instant, LeaderEpoch, Now, Offset, PartitionIndex, Random, Token, Uuid};
use bytes::Bytes;
use coordinator::{Coordinator, Output};
use metadata::Image;
use protocol::{ErrorCode, PartitionRecord, RemoveTopicRecord, TopicRecord};
use records::{BatchBuilder, Batches, Compression, NewRecord};
use telemetry::ShareOffsets;

use crate::entry::Change;
use crate::*;

const TOPIC: Uuid = Uuid([7; 16]);
const PARTITIONS: i32 = 700;
const INTERVAL_MS: u64 = 300_000;

pub(crate) fn batch(first: i64, last: i64, delivery_state: i8, delivery_count: i16) -> StateBatch {
    let (first_offset, last_offset) = (Offset(first), Offset(last));
    StateBatch { first_offset, last_offset, delivery_state, delivery_count }
}

fn key(partition: i32) -> ShareKey {
    ShareKey { topic: TOPIC, partition: PartitionIndex(partition), group: "g".into() }
}

fn initialize(state_epoch: i32, start: i64) -> Operation {
    Operation::Initialize { state_epoch, start_offset: Offset(start) }
}

fn read(epoch: i32) -> Operation {
    Operation::Read { leader_epoch: LeaderEpoch(epoch) }
}

fn write(epochs: (i32, i32), start: i64, complete: i32, batches: &[StateBatch]) -> Operation {
    Operation::Write(Write {
        state_epoch: epochs.0,
        leader_epoch: LeaderEpoch(epochs.1),
        start_offset: Offset(start),
        delivery_complete_count: complete,
        batches: batches.to_vec(),
    })
}

/// A coordinator with an in-memory log, which it prunes.
struct Harness {
    coordinator: Coordinator<ShareCoordinator>,
    config: Config,
    image: Arc<Image>,
    now: Now,
    log: Vec<(Vec<u8>, Option<Vec<u8>>)>,
    log_start: usize,
    responses: Vec<Response>,
}

impl Harness {
    fn new(updates_per_snapshot: u32) -> Self {
        let mut image = Image::default();
        let topic = TopicRecord { name: "t".into(), topic_id: TOPIC, ..Default::default() };
        image.replay(&topic.into()).unwrap();
        for partition_id in 0..PARTITIONS {
            let record = PartitionRecord { partition_id, topic_id: TOPIC, ..Default::default() };
            image.replay(&record.into()).unwrap();
        }
        let (config, image) =
            (Config { updates_per_snapshot, ..Config::default() }, Arc::new(image));
        let now = Now { mono: Instant::ZERO, wall_ms: 1_000 };
        let (mut coordinator, log, responses) = (unloaded(config, &image), Vec::new(), Vec::new());
        coordinator.finish_loading(now);
        Self { coordinator, config, image, now, log, log_start: 0, responses }
    }

    fn fail_over(&mut self) {
        self.coordinator = unloaded(self.config, &self.image);
        self.coordinator.on_high_watermark(self.now, Offset(self.log.len() as i64));
        for (offset, (key, value)) in self.log.iter().enumerate().skip(self.log_start) {
            let mut builder = BatchBuilder::new(Offset(offset as i64), Compression::None);
            let (key, value) = (Some(&key[..]), value.as_deref());
            builder.append(&NewRecord { timestamp: 0, key, value, headers: &[] });
            self.coordinator.load(builder.build().bytes().clone()).unwrap();
        }
        self.coordinator.finish_loading(self.now);
    }

    fn send(&mut self, partition: i32, operation: Operation) {
        self.coordinator.handle(self.now, Request { key: key(partition), operation }, Token::NONE);
        self.drain();
    }

    fn call(&mut self, partition: i32, operation: Operation) -> Result<State, ErrorCode> {
        self.send(partition, operation);
        self.commit();
        self.responses.pop().unwrap().map_err(|failure| failure.code)
    }

    fn commit(&mut self) {
        let mut batches: Vec<Bytes> = Vec::new();
        self.coordinator.flush(self.now, |append| {
            batches.push(append.batch.clone());
            Ok(())
        });
        for batch in batches.into_iter().flat_map(Batches::new) {
            let mut reader = batch.unwrap().records(usize::MAX).unwrap();
            while let Some(record) = reader.next_record().unwrap() {
                self.log.push((record.key.unwrap().to_vec(), record.value.map(<[u8]>::to_vec)));
            }
            self.coordinator.on_appended(self.now, Ok(Offset(self.log.len() as i64 - 1)));
        }
        self.coordinator.on_high_watermark(self.now, Offset(self.log.len() as i64));
        self.drain();
    }

    fn reject(&mut self) {
        self.coordinator.flush(self.now, |_| Err(ErrorCode::NOT_ENOUGH_REPLICAS.0));
        self.drain();
    }

    /// Runs the timers without appending. Returns the number of turns.
    fn advance(&mut self, ms: u64) -> usize {
        self.now.mono = self.now.mono + Duration::from_millis(ms);
        self.now.wall_ms += ms as i64;
        let mut turns = 0;
        while self.coordinator.next_timer().is_some_and(|at| at <= self.now.mono) {
            self.coordinator.on_timer(self.now);
            turns += 1;
        }
        self.drain();
        turns
    }

    fn drain(&mut self) {
        while let Some(output) = self.coordinator.next_output() {
            match output {
                Output::Response { response, .. } => self.responses.push(response),
                Output::Action(Prune(offset)) => {
                    self.log_start = self.log_start.max(offset.0 as usize);
                }
            }
        }
    }

    fn delete_topic(&mut self) {
        let record = RemoveTopicRecord { topic_id: TOPIC, ..Default::default() };
        Arc::make_mut(&mut self.image).replay(&record.into()).unwrap();
    }

    /// A letter for each record from the log start on.
    fn records(&self) -> String {
        let letter =
            |(key, value): &(Vec<u8>, Option<Vec<u8>>)| match record::decode(key, value.as_deref())
                .unwrap()
                .unwrap()
                .1
            {
                Change::Snapshot(_) => 'S',
                Change::Update(_) => 'u',
                Change::Tombstone => '-',
            };
        self.log[self.log_start..].iter().map(letter).collect()
    }
}

fn unloaded(config: Config, image: &Arc<Image>) -> Coordinator<ShareCoordinator> {
    Coordinator::new(ShareCoordinator::new(config), config.write, LeaderEpoch(0), image.clone())
}

#[test]
fn invalid_and_stale_requests_get_their_errors_and_write_nothing() {
    let mut harness = Harness::new(500);
    harness.call(0, initialize(3, 10)).unwrap();
    harness.call(0, read(5)).unwrap();
    for (partition, operation, expected) in [
        (-1, Operation::Summary, ErrorCode::INVALID_REQUEST),
        (0, read(-1), ErrorCode::INVALID_REQUEST),
        (0, initialize(-1, 0), ErrorCode::INVALID_REQUEST),
        (0, write((-1, 5), 10, 0, &[]), ErrorCode::INVALID_REQUEST),
        (1, read(0), ErrorCode::INVALID_REQUEST),
        (1, write((0, 0), 0, 0, &[]), ErrorCode::INVALID_REQUEST),
        (0, read(4), ErrorCode::FENCED_LEADER_EPOCH),
        (0, write((2, 4), 10, 0, &[]), ErrorCode::FENCED_LEADER_EPOCH),
        (0, write((2, 5), 10, 0, &[]), ErrorCode::FENCED_STATE_EPOCH),
        (0, initialize(2, 0), ErrorCode::FENCED_STATE_EPOCH),
        (PARTITIONS, initialize(0, 0), ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
        (PARTITIONS, Operation::Delete, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
    ] {
        assert_eq!(harness.call(partition, operation.clone()), Err(expected), "{operation:?}");
    }
    assert_eq!(harness.call(1, Operation::Delete), Ok(State::default()));
    assert_eq!(harness.call(1, Operation::Summary), Ok(State::default()));
    assert_eq!(harness.records(), "Su");
    harness.call(0, initialize(4, 0)).unwrap();
    harness.fail_over();
    assert_eq!(harness.call(0, read(4)), Err(ErrorCode::FENCED_LEADER_EPOCH));
}

#[test]
fn writes_merge_and_the_start_offset_never_decreases() {
    let mut harness = Harness::new(2);
    harness.call(0, initialize(1, -1)).unwrap();
    for operation in [
        write((1, 0), 10, 5, &[batch(10, 19, 0, 1), batch(20, 24, 2, 1)]),
        write((1, 0), 12, 6, &[batch(15, 15, 4, 2)]),
        write((1, 0), 11, 9, &[batch(11, 13, 0, 2)]),
        write((1, 0), 12, 3, &[]),
    ] {
        harness.call(0, operation).unwrap();
    }
    assert_eq!(harness.records(), "SuuSu");
    harness.fail_over();
    let state = harness.call(0, read(7)).unwrap();
    let expected = [(12, 13, 0, 2), (14, 14, 0, 1), (15, 15, 4, 2), (16, 19, 0, 1), (20, 24, 2, 1)];
    assert_eq!(state.batches, expected.map(|it| batch(it.0, it.1, it.2, it.3)));
    let summary = State { leader_epoch: LeaderEpoch(7), delivery_complete_count: 6, ..state };
    assert_eq!((summary.state_epoch, summary.start_offset), (1, Offset(12)));
    assert_eq!(harness.call(0, Operation::Summary), Ok(State { batches: Vec::new(), ..summary }));
}

#[test]
fn responses_wait_for_the_commit_and_a_rejected_append_is_undone() {
    let mut harness = Harness::new(1);
    harness.call(0, initialize(1, 10)).unwrap();
    let before = harness.call(0, read(1));
    harness.send(0, write((1, 1), 20, 0, &[batch(20, 20, 2, 1)]));
    harness.send(0, read(9));
    harness.send(0, Operation::Summary);
    harness.send(0, Operation::Delete);
    harness.send(1, initialize(1, 0));
    assert_eq!(harness.responses, []);
    harness.reject();
    assert_eq!(harness.responses, vec![Err(ErrorCode::COORDINATOR_NOT_AVAILABLE.into()); 5]);
    assert_eq!(harness.call(0, read(1)), before);
    assert_eq!(harness.call(1, Operation::Summary), Ok(State::default()));
    assert_eq!(harness.records(), "SuS");
}

#[test]
fn cold_snapshots_let_the_log_be_pruned_and_an_idle_log_stops_growing() {
    let mut harness = Harness::new(500);
    harness.call(0, initialize(1, 0)).unwrap();
    harness.call(0, write((1, 0), 5, 1, &[batch(7, 7, 2, 1)])).unwrap();
    harness.advance(INTERVAL_MS);
    harness.reject();
    assert_eq!(harness.records(), "Su", "the pruning depended on the rejected snapshot");
    for _ in 0..3 {
        harness.advance(INTERVAL_MS);
        harness.commit();
        assert_eq!((harness.log_start, harness.records()), (2, "S".into()));
    }
    harness.fail_over();
    assert_eq!(harness.call(0, read(0)).unwrap().batches, [batch(7, 7, 2, 1)]);
    harness.call(0, Operation::Delete).unwrap();
    harness.advance(INTERVAL_MS);
    assert_eq!(harness.records(), "");
}

#[test]
fn the_state_of_a_deleted_topic_is_removed_in_slices_even_after_a_failure() {
    for is_loaded in [true, false] {
        let mut harness = Harness::new(500);
        (0..PARTITIONS).for_each(|partition| harness.send(partition, initialize(1, 0)));
        harness.commit();
        harness.advance(0);
        harness.delete_topic();
        if is_loaded {
            harness.coordinator.update_metadata(harness.now, harness.image.clone());
        } else {
            harness.fail_over();
        }
        assert_eq!(harness.advance(0), 2);
        harness.reject();
        assert_eq!(harness.coordinator.machine().share_partitions(), PARTITIONS as usize);
        harness.advance(5_000);
        harness.commit();
        harness.fail_over();
        assert_eq!(harness.coordinator.machine().share_partitions(), 0);
    }
}

/// One coordinator also suffers rejected appends, snapshots, pruning and reloads.
#[test]
fn faults_and_maintenance_never_change_a_response() {
    let (mut faulty, mut plain) = (Harness::new(3), Harness::new(500));
    let mut random = Random::new(932);
    let mut below = |limit: u64| (random.next_u64() % limit) as i32;
    for step in 0..3_000 {
        let (partition, first) = (below(4), i64::from(step / 10 + below(20)));
        let operation = match below(20) {
            0 => Operation::Delete,
            1 | 2 => initialize(step / 100 + below(3), first),
            3..=5 => read(step / 1_000),
            6 => Operation::Summary,
            _ => {
                let range = batch(first, first + 5, below(5) as i8, below(3) as i16);
                write((step / 100 + below(3), step / 1_000), first - 15, below(9), &[range])
            }
        };
        match below(10) {
            0 => faulty.fail_over(),
            1 => {
                faulty.send(below(4), Operation::Delete);
                faulty.advance(INTERVAL_MS);
                faulty.reject();
            }
            2 => _ = faulty.advance(INTERVAL_MS / 2),
            _ => {}
        }
        let expected = plain.call(partition, operation.clone());
        assert_eq!(faulty.call(partition, operation), expected, "step {step}");
    }
    assert!(faulty.log.len() - faulty.log_start < 100, "{}", faulty.records());
}

#[test]
fn a_key_of_find_coordinator_ends_with_a_topic_id_and_a_partition() {
    let key = ShareKey { group: "a:b".into(), ..key(3) };
    assert_eq!(key.to_string(), "a:b:BwcHBwcHBwcHBwcHBwcHBw:3");
    assert_eq!(ShareKey::parse("a:b:BwcHBwcHBwcHBwcHBwcHBw:03"), Some(key));
    for invalid in
        ["", "g:3", "g:topic:3", "g:BwcHBwcHBwcHBwcHBwcHBw:x", " :BwcHBwcHBwcHBwcHBwcHBw:3"]
    {
        assert_eq!(ShareKey::parse(invalid), None, "{invalid}");
    }
}

#[test]
fn positions_are_reported_in_slices_up_to_a_limit() {
    let mut harness = Harness::new(500);
    for (partition, start) in [(0, 10), (1, -1), (2, 7)] {
        harness.call(partition, initialize(1, start)).unwrap();
    }
    harness.call(0, write((1, 0), 12, 3, &[batch(13, 15, 2, 1)])).unwrap();
    let report = |harness: &Harness, mut offsets: ShareOffsets| {
        let (mut position, mut slices) = (Some(ReportPosition::default()), 0);
        while let Some(from) = position {
            let machine = harness.coordinator.machine();
            position = machine.report(harness.now.wall_ms, from, &mut 1, &mut offsets);
            slices += 1;
        }
        (offsets, slices)
    };
    let (all, slices) = report(&harness, ShareOffsets::default());
    let rows = Vec::from_iter(all.listed.iter().map(|it| (it.partition.0, it.progress.0)));
    assert_eq!((rows, all.omitted, slices), (vec![(0, 15), (1, -1), (2, 7)], 0, 3));
    let (full, _) =
        report(&harness, ShareOffsets { listed: vec![all.listed[1].clone(); 20_000], omitted: 0 });
    assert_eq!((full.listed.len(), full.omitted), (20_000, 3));
    assert_eq!(full.listed.iter().filter(|it| it.progress.0 > 0).count(), 2);

    harness.advance(10_000);
    harness.call(0, write((1, 0), 16, 0, &[])).unwrap();
    let abandoned = report(&harness, ShareOffsets::default()).0.listed[2].clone();
    let (full, _) = report(&harness, ShareOffsets { listed: vec![abandoned; 20_000], omitted: 0 });
    let live = full.listed.iter().find(|it| it.progress.0 == 16).expect("it is listed");
    assert_eq!(full.listed.iter().filter(|it| it.idleness > live.idleness).count(), 19_999);
}

#[test]
fn a_snapshot_that_exceeds_a_batch_is_postponed() {
    let mut harness = Harness::new(1);
    harness.coordinator.set_batch_bytes_max(400);
    harness.call(0, initialize(1, 0)).unwrap();
    let batches = Vec::from_iter((0..40).map(|it| batch(2 * it, 2 * it, 2, 1)));
    for part in batches.chunks(10) {
        harness.call(0, write((1, 0), 0, -1, part)).unwrap();
    }
    assert_eq!(harness.call(0, read(1)).unwrap().batches, batches);
    harness.fail_over();
    assert_eq!(harness.call(0, read(2)).unwrap().batches, batches);
}
