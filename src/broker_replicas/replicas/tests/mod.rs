//! Tests of the components together, through the replica manager.

mod delegation;
mod flushes;
mod min_bytes;
mod remote;
mod sessions;
mod shard_moves;
mod steady_logs;
mod tier_logs;
mod transactions;
mod waiting_batches;
mod wake_ups;
mod windows;

use base::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Random, Uuid};
use broker_codecs::LeaderData;
use bytes::Bytes;
use commitlog::LogState;
use io_api::IoErrorKind;
use protocol::ErrorCode;
use records::{BatchBuilder, Compression, NewRecord};
use shard_messages::typed::TypedRequest;
use shard_messages::{ListOffset, Reply, Request};

use super::operations::OPERATIONS_PER_SLICE;
use super::{APPENDS_PER_TURN, PartitionEvent, ReplicaManager};
use crate::context::Context;
use crate::logs::testing::*;
use crate::logs::{ReplicaEvent, VALIDATIONS_MAX};
use crate::replicas::FollowerLogs;

const WORK_PER_TURN: usize = ATTEMPT_SLICES * WORK_PER_SLICE;
const BOMB_BYTES: usize = 16 * WORK_PER_SLICE;
const BOMB_RECORDS: i32 = 128;
/// Only the last record of a [`bomb`] has this timestamp.
const LAST_TIMESTAMP: i64 = 1_000;
/// More partitions than can decompress at once.
const MANY: i32 = (VALIDATIONS_MAX + SEARCHES_MAX) as i32 + 2;
const OK: ErrorCode = ErrorCode::NONE;

struct Fixture {
    shard: TestShard,
    replicas: ReplicaManager,
}

impl Fixture {
    /// With open logs that this broker leads alone.
    fn new(partitions: i32) -> Self {
        let mut shard = TestShard::new();
        let replicas = ReplicaManager::new(shard.cx().setup, &Random::new(1));
        let mut test = Self { shard, replicas };
        (0..partitions).for_each(|index| test.add("t", index));
        test.finish_io();
        test
    }

    fn with_bombs(partitions: i32) -> Self {
        let mut test = Self::new(partitions);
        (0..partitions).for_each(|index| test.produce(index, 1, bomb(0)));
        test.run();
        assert_eq!(test.shard.appended(), vec![(1, OK, 0); partitions as usize]);
        test
    }

    fn add(&mut self, topic: &str, index: i32) {
        let mut log = new_log(index, config(&[]));
        log.name.topic = topic.into();
        self.replicas.add_partition(&mut self.shard.cx(), log, &state(&[1], 1, 0));
    }

    fn set_leader(&mut self, replicas: &[i32], leader: i32, epoch: i32) {
        let state = state(replicas, leader, epoch);
        self.replicas.update_partition(&mut self.shard.cx(), key(0), &state);
    }

    fn request(&mut self, number: u64, request: Request) {
        self.replicas.handle_request(&mut self.shard.cx(), requester(number), request);
    }

    fn produce(&mut self, index: i32, number: u64, records: Bytes) {
        self.request(number, Request::Append(append_request(index, records)));
    }

    /// Searches each partition `times` times for the last record of a [`bomb`].
    fn search(&mut self, partitions: i32, times: usize) {
        let query = ListOffset {
            leader_epoch: LeaderEpoch::NONE,
            timestamp: LAST_TIMESTAMP,
            read_committed: false,
            is_follower: false,
        };
        let all = (0..partitions).flat_map(|index| vec![(key(index), query.into()); times]);
        self.request(0, Request::Partitions(all.collect()));
        self.finish_io();
    }

    fn complete(&mut self, completions: Completions) {
        for (step, outcome) in completions {
            self.replicas.on_file(&mut self.shard.cx(), step, outcome);
        }
    }

    fn finish_io(&mut self) {
        while let Some(completions) = Some(self.shard.perform_io()).filter(|it| !it.is_empty()) {
            self.complete(completions);
        }
    }

    /// Runs one turn and its I/O. Returns whether the turn left work.
    fn turn(&mut self) -> bool {
        self.replicas.end_of_turn(&mut self.shard.cx());
        self.finish_io();
        assert!(self.replicas.appender().decompression_windows() <= VALIDATIONS_MAX);
        let searching = self.replicas.logs().iter().filter(|(_, log)| log.holds_batch());
        assert!(searching.count() <= SEARCHES_MAX);
        self.replicas.has_work()
    }

    /// Runs until there is no work. Returns the number of turns while requests were parked.
    fn run(&mut self) -> usize {
        let mut turns = 1;
        while self.turn() {
            turns += usize::from(self.replicas.parked_requests() > 0);
        }
        turns
    }

    /// The replies to appends, and how many requests are still parked.
    fn results(&mut self) -> (Vec<(u64, ErrorCode, i64)>, usize) {
        (self.shard.appended(), self.replicas.parked_requests())
    }

    fn events(&mut self) -> Vec<PartitionEvent> {
        std::iter::from_fn(|| self.replicas.coordinator_logs().next_event())
            .map(|it| it.1)
            .collect()
    }
}

/// A small idempotent batch that decompresses to [`BOMB_BYTES`].
fn bomb(sequence: i32) -> Bytes {
    let builder = BatchBuilder::new(Offset(0), Compression::Zstd { level: 1 });
    let mut builder = builder.producer(ProducerId(5), ProducerEpoch(0), sequence);
    for index in 1..=BOMB_RECORDS {
        let value = Some(&[0; BOMB_BYTES / BOMB_RECORDS as usize][..]);
        let timestamp = LAST_TIMESTAMP - i64::from(index < BOMB_RECORDS);
        builder.append(&NewRecord { value, timestamp, ..NewRecord::default() });
    }
    builder.build().bytes().clone()
}

fn idempotent(sequence: i32) -> Bytes {
    let builder = BatchBuilder::new(Offset(0), Compression::None);
    let mut builder = builder.producer(ProducerId(5), ProducerEpoch(0), sequence);
    builder.append(&NewRecord { timestamp: 1_000, ..NewRecord::default() });
    builder.build().bytes().clone()
}

#[test]
fn the_batch_behind_a_refused_one_is_retried_whatever_the_cause() {
    type Refuse = fn(&mut Fixture, Bytes);
    let rolled_back: Refuse = |test, records| {
        test.produce(0, 1, records);
        test.replicas.end_of_turn(&mut test.shard.cx());
        test.shard.error = Some(IoErrorKind::NoSpace);
        let completions = test.shard.perform_io();
        test.shard.error = None;
        test.complete(completions);
    };
    let full: Refuse = |test, records| {
        test.replicas.log_manager_mut().set_space(0, shard_messages::DiskSpace::Full);
        test.produce(0, 1, records);
        test.replicas.log_manager_mut().set_space(0, shard_messages::DiskSpace::Available);
    };
    let not_yet_leader: Refuse = |test, records| {
        test.set_leader(&[1], -1, 1);
        test.produce(0, 1, records);
        test.set_leader(&[1], 1, 2);
    };
    for (cause, refuse) in [rolled_back, full, not_yet_leader].into_iter().enumerate() {
        // The log does not know the producer, or does.
        for stored in [0, 1] {
            let mut test = Fixture::new(1);
            (0..stored).for_each(|sequence| test.produce(0, 0, idempotent(sequence)));
            test.run();
            test.shard.appended();
            refuse(&mut test, idempotent(stored));
            test.run();
            assert!(test.shard.appended()[0].1.is_retriable(), "cause {cause}");
            for (number, ahead) in [(2, 1), (3, 0), (4, 1), (5, 3)] {
                test.produce(0, number, idempotent(stored + ahead));
                test.run();
            }
            let expected = [
                (2, ErrorCode::NOT_ENOUGH_REPLICAS, -1),
                (3, OK, stored.into()),
                (4, OK, (stored + 1).into()),
                (5, ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER, -1),
            ];
            assert_eq!(test.shard.appended(), expected, "cause {cause} after {stored} batches");
        }
    }
}

#[test]
fn a_rollback_of_fetched_batches_lowers_the_high_watermark_and_the_epoch_start() {
    for is_elected in [false, true] {
        let mut test = Fixture::new(1);
        test.set_leader(&[1, 2], 2, 1);
        let (records, high_watermark) = (stamped(&batch(b"fetched"), 0, 1), Offset(1));
        let data = LeaderData { records, high_watermark, log_start: Offset(0), diverging: None };
        let position = test.replicas.position(key(0)).unwrap();
        test.replicas.on_fetched(&mut test.shard.cx(), key(0), position, &data).unwrap();
        test.replicas.end_of_turn(&mut test.shard.cx());
        test.shard.error = Some(IoErrorKind::NoSpace);
        let completions = test.shard.perform_io();
        test.shard.error = None;
        if is_elected {
            test.set_leader(&[1, 2], 1, 2);
        }
        test.complete(completions);
        let logs = test.replicas.logs();
        let log = &logs[logs.find(key(0)).unwrap()];
        assert_eq!([log.high_watermark(), log.last_stable_offset()], [Offset(0); 2]);
        if is_elected {
            assert_eq!(log.leader_epoch_at(Offset(0)), Some(LeaderEpoch(2)));
        }
    }
}

#[test]
fn a_follower_truncates_once_for_a_leader_whose_epochs_contradict_its_batches() {
    let mut test = Fixture::new(1);
    // Whether a batch is copied before the divergence, and the next fetch's offset and last epoch.
    for (leader_epoch, copies, expected) in
        [(1, true, (0, -1)), (1, false, (0, -1)), (1, true, (1, -1)), (2, true, (0, -1))]
    {
        test.set_leader(&[1, 2], 2, leader_epoch);
        let mut respond = |records, diverging| {
            let (high_watermark, log_start) = (Offset(0), Offset(0));
            let data = LeaderData { records, high_watermark, log_start, diverging };
            let position = test.replicas.position(key(0)).unwrap();
            let result = test.replicas.on_fetched(&mut test.shard.cx(), key(0), position, &data);
            test.run();
            let position = test.replicas.position(key(0)).unwrap();
            assert_eq!(result.is_err(), diverging.is_some() && position.offset > Offset(0));
            (position.offset.0, position.last_epoch.0)
        };
        let (end, _) = respond(Bytes::new(), None);
        if copies {
            assert_eq!(respond(stamped(&batch(b"fetched"), end, 1), None), (end + 1, 1));
        }
        assert_eq!(respond(Bytes::new(), Some((LeaderEpoch(0), Offset(0)))), expected);
    }
}

#[test]
fn a_full_directory_still_acknowledges_the_retry_of_a_stored_batch() {
    let mut test = Fixture::new(1);
    test.produce(0, 1, idempotent(0));
    test.run();
    test.replicas.log_manager_mut().set_space(0, shard_messages::DiskSpace::Full);
    test.produce(0, 2, idempotent(0));
    test.produce(0, 3, idempotent(1));
    let expected = [(1, OK, 0), (2, OK, 0), (3, ErrorCode::KAFKA_STORAGE_ERROR, -1)];
    assert_eq!(test.shard.appended(), expected);
}

#[test]
fn appends_to_an_opening_log_wait_without_pinning_receive_buffers() {
    const BATCHES: usize = 34;
    let mut test = Fixture::new(0);
    test.add("t", 0);
    let received = batch(&vec![7; 1 << 20]);
    (0..BATCHES).for_each(|_| test.produce(0, 0, received.clone()));
    assert!(received.is_unique());
    assert_eq!(test.results(), (vec![], BATCHES));

    test.replicas.delete_partition(&mut test.shard.cx(), key(0), Offset(1), Uuid([2; 16]));
    assert_eq!(test.shard.appended(), [(0, ErrorCode::NOT_LEADER_OR_FOLLOWER, -1); BATCHES]);
    test.add("t", 0);
    test.produce(0, 0, received);
    assert_eq!(test.results(), (vec![], 1));
}

#[test]
fn a_produce_that_awaits_followers_gets_a_storage_error_only_if_the_disk_fails() {
    type End = fn(&mut ReplicaManager, &mut Context<'_>);
    let cases: [(End, ErrorCode); 3] = [
        (
            |it, cx| it.delete_partition(cx, key(0), Offset(1), Uuid([2; 16])),
            ErrorCode::NOT_LEADER_OR_FOLLOWER,
        ),
        (|it, cx| it.close_all(cx), ErrorCode::NOT_LEADER_OR_FOLLOWER),
        (|it, cx| it.fail_directory(cx, 0), ErrorCode::KAFKA_STORAGE_ERROR),
    ];
    for (case, (end, error)) in cases.into_iter().enumerate() {
        let mut test = Fixture::new(1);
        test.set_leader(&[1, 2], 1, 1);
        test.produce(0, 7, batch(b"value"));
        test.run();
        assert_eq!(test.results(), (vec![], 1));
        end(&mut test.replicas, &mut test.shard.cx());
        test.run();
        assert_eq!(test.results(), (vec![(7, error, -1)], 0), "case {case}");
    }
}

#[test]
fn a_burst_beyond_what_a_log_buffers_is_stored_in_order() {
    const BYTES: usize = 1_000_000;
    let batches = (commitlog::UNWRITTEN_BYTES_MAX / BYTES + 5) as u64;
    let mut test = Fixture::new(1);
    let records = batch(&vec![7; BYTES]);
    (0..batches).for_each(|number| test.produce(0, number, records.clone()));
    test.run();
    assert_eq!(test.results(), ((0..batches).map(|it| (it, OK, it as i64)).collect(), 0));
}

#[test]
fn a_long_validation_delays_only_its_own_partition() {
    let mut test = Fixture::new(2);
    test.produce(0, 1, bomb(0));
    test.produce(0, 2, idempotent(BOMB_RECORDS));
    test.produce(1, 3, batch(b"another partition"));
    test.turn();
    assert_eq!(test.results(), (vec![(3, OK, 0)], 2));
    let (turns, expected) = (1 + test.run(), (BOMB_BYTES - WORK_PER_TURN) / WORK_PER_SLICE);
    assert!((expected..expected + 3).contains(&turns), "{turns} turns");
    assert_eq!(test.results(), (vec![(1, OK, 0), (2, OK, BOMB_RECORDS.into())], 0));
}

#[test]
fn validations_share_a_fixed_budget_per_turn() {
    let mut test = Fixture::new(MANY);
    let mut expected = Vec::new();
    for number in 0..2 * MANY {
        let sequence = number % 2 * BOMB_RECORDS;
        test.produce(number / 2, number as u64, bomb(sequence));
        expected.push((number as u64, OK, i64::from(sequence)));
    }
    let turns = test.run();
    // The first turn has a budget for arriving batches, and one for those that found it spent.
    let sliced = expected.len() * BOMB_BYTES - 2 * WORK_PER_TURN;
    let ideal = sliced / (VALIDATIONS_MAX * WORK_PER_SLICE);
    assert!((ideal - 1..ideal + ideal / 5).contains(&turns), "{turns} turns");
    let mut results = test.shard.appended();
    results.sort_by_key(|result| result.0);
    assert_eq!(results, expected);
    test.produce(0, 0, batch(b"small"));
    assert!(!test.replicas.appender().has_work());
}

#[test]
fn beside_busy_arrivals_the_waiting_and_the_long_batches_alternate() {
    let mut test = Fixture::new(MANY);
    let work = |test: &Fixture| test.replicas.appender().suspended_work();
    for turn in 0..3 {
        let before = work(&test);
        test.produce(2 * turn, 1, bomb(0));
        test.produce(2 * turn + 1, 1, bomb(0));
        test.turn();
        // Those that find no place among the long validations lose their work.
        assert!(work(&test) - before < 2 * WORK_PER_TURN + WORK_PER_SLICE / 2, "turn {turn}");
        assert_eq!(work(&test) > before, turn < 2, "turn {turn}");
    }
    test.run();
    assert_eq!(test.results(), (vec![(1, OK, 0); MANY as usize], 0));
}

#[test]
fn batches_that_are_known_to_be_long_leave_the_attempts_to_others() {
    let mut test = Fixture::with_bombs(MANY);
    test.add("t", MANY);
    test.finish_io();
    for index in 0..VALIDATIONS_MAX as i32 {
        test.produce(index, 1, bomb(BOMB_RECORDS));
        test.turn();
    }
    (VALIDATIONS_MAX as i32..MANY).for_each(|index| test.produce(index, 1, bomb(BOMB_RECORDS)));
    let mut short = BatchBuilder::new(Offset(0), Compression::Lz4);
    short.append(&NewRecord { timestamp: 1_000, ..NewRecord::default() });
    test.produce(MANY, 2, short.build().bytes().clone());
    let appended = test.replicas.logs().iter().filter(|(_, log)| log.end_offset() == Offset(1));
    assert_eq!(appended.count(), 1, "the short batch has found the budget unspent");
    test.run();
    let mut results = test.shard.appended();
    results.retain(|it| it.0 == 1);
    assert_eq!(results, vec![(1, OK, BOMB_RECORDS.into()); MANY as usize]);
}

#[test]
fn a_request_of_very_many_records_takes_several_turns() {
    let mut test = Fixture::new(2);
    let mut records = BatchBuilder::new(Offset(0), Compression::None);
    (0..90_000).for_each(|_| records.append(&NewRecord::default()));
    let records = records.build().bytes().clone();
    let mut request = append_request(0, records.clone());
    request.partitions.extend(append_request(1, records).partitions);
    test.request(1, Request::Append(request));
    test.turn();
    let written = test.replicas.logs().iter().filter(|(_, log)| log.end_offset() > Offset(0));
    assert_eq!(written.count(), 1);
    test.run();
    assert_eq!(test.results(), (vec![(1, OK, 0)], 0));
}

#[test]
fn slow_recompression_runs_one_block_per_turn_and_delays_no_short_batch() {
    const BLOCKS: usize = 8;
    let mut test = Fixture::new(1);
    for index in 1..=MANY {
        let settings = [("compression.type", "zstd"), ("compression.zstd.level", "22")];
        let log = new_log(index, config(&settings));
        test.replicas.add_partition(&mut test.shard.cx(), log, &state(&[1], 1, 0));
    }
    test.finish_io();
    (1..=MANY).for_each(|index| test.produce(index, 1, batch(&[7; BLOCKS * 8_100])));
    // This uses up the budget of the arriving batches.
    test.add("t", MANY + 1);
    test.finish_io();
    test.produce(MANY + 1, 1, bomb(0));
    let mut short = BatchBuilder::new(Offset(0), Compression::Lz4);
    short.append(&NewRecord { timestamp: 1_000, ..NewRecord::default() });
    test.produce(0, 2, short.build().bytes().clone());
    test.turn();
    assert_eq!(test.results(), (vec![(2, OK, 0)], MANY as usize + 1));
    let turns = test.run();
    assert!(turns >= MANY as usize * BLOCKS, "{turns} turns");
    assert_eq!(test.results(), (vec![(1, OK, 0); MANY as usize + 1], 0));
    assert_eq!(test.windows().used(), 0);
}

#[test]
fn a_request_of_many_megabytes_takes_several_turns() {
    let mut test = Fixture::new(8);
    let records = batch(&vec![7; 1_000_000]);
    let mut request = append_request(0, records.clone());
    (1..8).for_each(|it| request.partitions.extend(append_request(it, records.clone()).partitions));
    test.request(1, Request::Append(request));
    test.turn();
    let written = test.replicas.logs().iter().filter(|(_, log)| log.end_offset() > Offset(0));
    assert_eq!(written.count(), 3);
    test.run();
    assert_eq!(test.results(), (vec![(1, OK, 0)], 0));
}

#[test]
fn searches_decompress_one_at_a_time() {
    let mut test = Fixture::with_bombs(MANY);
    test.search(MANY, 2);
    let (turns, searches) = (test.run(), 2 * MANY as usize);
    let least = searches * BOMB_BYTES / WORK_PER_SLICE;
    assert!((least..least + 2 * searches).contains(&turns), "{turns} turns");
    let found = test.shard.outputs().into_iter().map(|it| ListOffset::unpack(it.unwrap()).offset);
    assert_eq!(found.collect::<Vec<_>>(), vec![Offset(i64::from(BOMB_RECORDS) - 1); searches]);
}

#[test]
fn searches_do_not_delay_validations() {
    let mut test = Fixture::with_bombs(MANY);
    test.search(MANY, 2);
    assert!((0..3).all(|_| test.turn()));
    test.produce(0, 7, bomb(BOMB_RECORDS));
    assert!((0..BOMB_BYTES / WORK_PER_SLICE).all(|_| test.turn()));
    assert_eq!(test.results(), (vec![(7, OK, BOMB_RECORDS.into())], 1));
    test.run();
    assert_eq!(test.shard.outputs().len(), 2 * MANY as usize);
}

#[test]
fn a_core_may_sleep_while_the_batch_of_a_search_is_read() {
    let mut test = Fixture::with_bombs(1);
    test.search(1, 1);
    assert!(test.replicas.has_work());
    test.replicas.end_of_turn(&mut test.shard.cx());
    assert!(!test.replicas.has_work());
    test.finish_io();
    test.replicas.end_of_turn(&mut test.shard.cx());
    assert!(test.replicas.has_work());
}

#[test]
fn appends_keep_their_order_when_a_log_opens_on_a_slow_disk() {
    const BYTES: usize = 1 << 19;
    const FILLING: i64 = DIRTY_BYTES_MAX as i64 / BYTES as i64;
    let mut test = Fixture::new(1);
    test.shard.stalled = Some(Vec::new());
    test.add("t", 1);
    let opening = test.shard.perform_io();
    test.produce(1, 1, batch(b"first"));
    for _ in 0..FILLING {
        test.produce(0, 0, batch(&vec![7; BYTES]));
        test.turn();
    }
    test.results();
    test.produce(0, 2, batch(b"another log"));
    test.produce(1, 3, batch(b"second"));
    test.complete(opening);
    test.turn();
    test.produce(1, 4, batch(b"third"));
    test.turn();
    assert_eq!(test.results(), (vec![], 4), "the disk is behind");

    let stalled = test.shard.stalled.take().unwrap();
    test.complete(stalled);
    test.run();
    let mut results = test.shard.appended();
    results.sort_by_key(|result| result.0);
    assert_eq!(results, [(1, OK, 0), (2, OK, FILLING), (3, OK, 1), (4, OK, 2)]);
}

#[test]
fn queued_appends_fail_when_the_partition_is_lost() {
    let losses: [fn(&mut ReplicaManager, &mut Context<'_>); 3] = [
        |replicas, cx| replicas.delete_partition(cx, key(0), Offset(1), Uuid([2; 16])),
        |replicas, cx| replicas.close_all(cx),
        |replicas, cx| replicas.update_partition(cx, key(0), &state(&[1], 2, 1)),
    ];
    for lose in losses {
        let mut test = Fixture::new(1);
        test.produce(0, 0, bomb(0));
        test.produce(0, 0, batch(b"queued"));
        test.turn();
        assert_eq!(test.results(), (vec![], 2));
        lose(&mut test.replicas, &mut test.shard.cx());
        assert_eq!(test.results(), (vec![(0, ErrorCode::NOT_LEADER_OR_FOLLOWER, -1); 2], 0));
        assert!(!test.replicas.has_work());
    }
}

#[test]
fn a_coordinator_gets_the_offset_of_each_append_before_the_high_watermark() {
    use PartitionEvent::{Appended, Elected, HighWatermark, Resigned};
    let mut test = Fixture::new(0);
    test.add("__consumer_offsets", 0);
    test.add("t", 1);
    assert_eq!(test.events(), []);
    test.finish_io();
    assert!(matches!(test.events()[..], [Elected { .. }, HighWatermark(Offset(0))]));
    for tag in [7, 8] {
        let cx = &mut test.shard.cx();
        assert_eq!(
            test.replicas.coordinator_logs().append(cx, key(0), &batch(b"state"), tag),
            Ok(())
        );
    }
    test.turn();
    test.set_leader(&[1, 2], 2, 1);
    let appended = |tag, offset| Appended { tag, result: Ok(Offset(offset)) };
    assert_eq!(test.events(), [appended(7, 0), appended(8, 1), HighWatermark(Offset(2)), Resigned]);
}

#[test]
fn only_the_group_coordinator_appends_below_the_minimum_isr() {
    let rejected = Err(ErrorCode::NOT_ENOUGH_REPLICAS);
    for (topic, below) in [
        ("__transaction_state", rejected),
        ("__share_group_state", rejected),
        ("__consumer_offsets", Ok(())),
    ] {
        let mut test = Fixture::new(0);
        test.add(topic, 0);
        test.replicas.set_config(key(0), &config(&[("min.insync.replicas", "2")]).into());
        test.run();
        for (in_sync, expected) in [(1, below), (2, Ok(()))] {
            let (cx, mut state) = (&mut test.shard.cx(), state(&[1, 2], 1, in_sync));
            state.isr.truncate(in_sync as usize);
            test.replicas.update_partition(cx, key(0), &state);
            let result = test.replicas.coordinator_logs().append(cx, key(0), &batch(b"state"), 7);
            assert_eq!(result, expected, "{topic} with {in_sync} in sync");
        }
        let end = test.replicas.coordinator_logs().get(key(0)).unwrap().end;
        assert_eq!(end, Offset(1 + i64::from(below.is_ok())));
    }
}

#[test]
fn a_coordinator_reloads_only_if_a_rollback_keeps_an_unreported_append() {
    use PartitionEvent::{Appended, Elected, HighWatermark, Resigned};
    for flush_messages in ["1", "100"] {
        let mut test = Fixture::new(0);
        test.add("__consumer_offsets", 0);
        test.replicas.set_config(key(0), &config(&[("flush.messages", flush_messages)]).into());
        test.run();
        let write = |test: &mut Fixture, error| {
            let cx = &mut test.shard.cx();
            test.replicas.coordinator_logs().append(cx, key(0), &batch(b"state"), 7).unwrap();
            test.replicas.end_of_turn(cx);
            test.shard.error = error;
            let written = test.shard.perform_io();
            test.complete(written);
        };
        write(&mut test, None);
        test.replicas.end_of_turn(&mut test.shard.cx());
        let _sync_in_flight = test.shard.perform_io();
        test.events();
        write(&mut test, Some(IoErrorKind::NoSpace));
        let events = test.events();
        assert_eq!(events[0], Appended { tag: 7, result: Err(ErrorCode::KAFKA_STORAGE_ERROR) });
        assert_eq!(test.replicas.coordinator_logs().get(key(0)).unwrap().end, Offset(1));
        let reloads = matches!(events[1..], [Resigned, Elected { .. }, HighWatermark(_)]);
        assert_eq!(reloads, flush_messages == "1", "{events:?}");
    }
}

#[test]
fn a_log_that_fails_during_a_truncation_defers_no_request() {
    let mut test = Fixture::new(1);
    test.produce(0, 0, batch(b"diverged"));
    test.run();
    assert_eq!(test.results(), (vec![(0, OK, 0)], 0));
    test.set_leader(&[1, 2], 2, 1);
    let position = test.replicas.position(key(0)).unwrap();
    let cx = &mut test.shard.cx();
    test.replicas.on_out_of_range(cx, key(0), position, (Offset(0), Offset(0)));
    let mut opening = new_log(1, config(&[]));
    opening.directory = 1;
    test.replicas.add_partition(cx, opening, &state(&[1], 1, 0));
    test.request(1, Request::Fetch(fetch_params(1)));
    assert_eq!(test.replicas.parked_requests(), 1);
    test.replicas.fail_directory(&mut test.shard.cx(), 0);
    let Some((1, Reply::Fetch(fetched))) = test.shard.reply() else { panic!("no reply") };
    assert_eq!(fetched[0].error, ErrorCode::KAFKA_STORAGE_ERROR);
}

#[test]
fn a_shutdown_at_any_step_of_a_truncation_closes_the_log() {
    let mut states = Vec::new();
    for steps in 0..20 {
        let mut test = Fixture::new(1);
        test.set_leader(&[1, 2], 1, 1);
        test.produce(0, 0, batch(b"diverged"));
        test.run();
        test.set_leader(&[1, 2], 2, 2);
        let position = test.replicas.position(key(0)).unwrap();
        let cx = &mut test.shard.cx();
        test.replicas.on_out_of_range(cx, key(0), position, (Offset(0), Offset(0)));
        for _ in 0..steps {
            let completions = test.shard.perform_io();
            test.complete(completions);
        }
        let state = |test: &Fixture| test.replicas.logs().iter().next().unwrap().1.state();
        states.push(state(&test));
        test.replicas.close_all(&mut test.shard.cx());
        test.run();
        assert_eq!(state(&test), LogState::Closed, "after {steps} steps");
        assert!(test.replicas.log_manager_mut().take_events().contains(&ReplicaEvent::AllClosed));
    }
    assert!(states.contains(&LogState::Opening) && states.last() == Some(&LogState::Open));
}

#[test]
fn a_request_with_many_operations_takes_turns_with_others() {
    let mut test = Fixture::new(1);
    test.run();
    let request = |count| {
        let part = (key(0), shard_messages::DescribeProducers.into());
        Request::Partitions(vec![part; count])
    };
    test.request(1, request(2 * OPERATIONS_PER_SLICE.default_count() + 1));
    test.request(2, request(OPERATIONS_PER_SLICE.default_count()));
    assert_eq!(test.shard.outputs().len(), OPERATIONS_PER_SLICE.default_count());
    for _ in 0..2 {
        assert!(test.shard.reply().is_none() && test.replicas.has_work());
        test.replicas.on_time(&mut test.shard.cx());
    }
    let outputs = test.shard.outputs();
    assert_eq!(outputs.iter().flatten().count(), 2 * OPERATIONS_PER_SLICE.default_count() + 1);
    assert!(!test.turn());
}

#[test]
fn a_turn_writes_about_as_many_markers_as_batches() {
    let mut test = Fixture::new(1);
    test.run();
    let limit = APPENDS_PER_TURN.default_count();
    let marker = |id| shard_messages::WriteMarker {
        producer_id: base::ProducerId(id),
        producer_epoch: base::ProducerEpoch(0),
        coordinator_epoch: 0,
        is_commit: true,
        transaction_version: 0,
    };
    for request in 1..=10 {
        let parts = (0..limit as i64).map(|id| (key(0), marker(id).into()));
        test.request(request, Request::Partitions(parts.collect()));
    }
    test.replicas.on_time(&mut test.shard.cx());
    let appended = test.replicas.logs().iter().next().unwrap().1.end_offset().0 as usize;
    assert!((1..limit + 10).contains(&appended), "{appended}");
}

#[test]
fn a_shutdown_writes_the_batches_that_wait_for_a_later_turn() {
    let mut test = Fixture::new(1);
    test.run();
    let part = || append_request(0, batch(b"value")).partitions.remove(0);
    let partitions = (0..=APPENDS_PER_TURN.default_count()).map(|_| part()).collect();
    test.request(1, Request::Append(shard_messages::AppendRequest { partitions }));
    test.replicas.close_all(&mut test.shard.cx());
    test.run();
    let Some((1, Reply::Append(result))) = test.shard.reply() else { panic!("no reply") };
    assert!(result.partitions.iter().all(|it| it.error == OK));
}

#[test]
fn a_fetch_that_arrives_after_the_deletion_of_its_topic_is_told_that_the_topic_is_unknown() {
    let (Fixture { mut shard, mut replicas }, image) = (Fixture::new(0), Default::default());
    let cx = &mut Context { image: Some(&image), ..shard.cx() };
    replicas.handle_request(cx, requester(1), Request::Fetch(fetch_params(1)));
    let Some((_, Reply::Fetch(fetched))) = shard.reply() else { panic!("no reply") };
    assert_eq!(fetched[0].error, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
}
