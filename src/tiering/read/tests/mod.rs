//! Tests of the remote reader as a whole.

mod model;
mod world;

use std::cmp::Reverse;
use std::sync::Arc;

use base::{Duration, Instant, Offset, Random, SharedMemory, Token};
use io_api::{RemoteErrorKind, RemoteIndex, Tuning};
use records::{BatchBuilder, Compression, NewRecord};

use self::model::{Log, Store};
use self::world::World;
use super::cache::Block;
use super::reader::TURN_BYTES;
use super::verifier::{Place, Step, Verifier};
use super::{Catalog as _, FailureKind, Query, Read, ReadBudgets, ReadRequest, Span};

const KIB: usize = 1 << 10;
const MIB: usize = 1 << 20;

fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

fn has_ended(world: &World) -> bool {
    world.is_finished() || world.consumers[0].failure.is_some()
}

#[test]
fn consumers_get_their_own_history_whatever_the_sizes_and_faults() {
    for seed in 0..100 {
        let random = &mut Random::new(seed);
        let mut world = World::new(Store::random(random), (8 * KIB) << random.below(8));
        world.reader = world.reader.with_tuning(Tuning::random(random));
        world.fault_percent = seed % 2 * 3;
        for _ in 0..=random.below(8) {
            let offset = world.store.remote.start.0 + (random.below(3) * random.below(50)) as i64;
            let consumer = world.consume(offset, 1 << random.below(15));
            consumer.log = Token::from_bits(random.below(3));
            consumer.request.read_committed = random.chance(70);
            consumer.pause = Duration::from_millis(random.below(40));
        }
        world.run_until(World::is_finished);
        assert_eq!(world.messages.iter().find(|it| !it.ends_with("injected")), None, "{seed}");
    }
}

#[test]
fn a_search_finds_the_first_match_in_the_replicas_history() {
    for seed in 0..100 {
        let random = &mut Random::new(seed);
        let mut store = Store::random(random);
        store.remote = Offset(random.below(150) as i64)..store.log.base(110);
        let mut records = store.log.records.clone();
        records.retain(|it| store.remote.contains(&it.0));
        let largest = *records.iter().max_by_key(|it| (it.1, Reverse(it.0))).unwrap();
        let first = |at| (Query::First(at), records.iter().copied().find(|it| it.1 >= at));
        let mut cases = Vec::from_iter((0..80).step_by(7).map(first));
        cases.extend([0, largest.1].map(|least| (Query::Largest(least), Some(largest))));
        cases.push((Query::Largest(largest.1 + 1), None));
        let mut world = World::new(store, (8 * KIB) << random.below(8));
        world.reader = world.reader.with_tuning(Tuning::random(random));
        for (query, expected) in cases {
            let found = world.search(query).unwrap().map(|it| (it.offset, it.timestamp));
            assert_eq!(found, expected, "{query:?} with seed {seed}");
        }
    }
}

#[test]
fn a_deleted_record_does_not_have_the_largest_timestamp() {
    let mut log = Log::uniform(1, 1);
    [[90, 80], [70, 10], [60, 60]].iter().for_each(|times| log.append(None, times, 1));
    let mut world = World::new(Store::even(&log, 3), MIB);
    for (log_start, offset) in [(0, 1), (2, 2), (3, 3), (4, 5)] {
        world.store.remote.start = Offset(log_start);
        assert_eq!(world.search(Query::Largest(0)).unwrap().unwrap().offset, Offset(offset));
    }
}

#[test]
fn no_changed_byte_of_a_log_or_an_index_gives_wrong_records() {
    let log = Log::uniform(12, 1);
    for object in [None, Some(RemoteIndex::Offset), Some(RemoteIndex::Time)] {
        let len = Store::even(&log, 6).objects[0][&object].len();
        for (at, bits, from) in (0..len).flat_map(|at| [(at, 1, 0), (at, 2, 4), (at, 0x80, 2)]) {
            let mut world = World::new(Store::even(&log, 6), MIB);
            world.store.objects[0].get_mut(&object).unwrap()[at] ^= bits;
            let found = world.search(Query::First(from)).map(|it| it.unwrap().offset.0);
            assert!([Ok(from), Err(FailureKind::Corrupt)].contains(&found), "{object:?} {at}");
            world.consume(from, 100);
            world.run_until(has_ended);
            if object.is_none() && from == 0 {
                assert_eq!(world.consumers[0].failure, Some(FailureKind::Corrupt), "byte {at}");
                assert_eq!(world.consumers[0].request.offset.0 as usize, at / (len / 6));
            }
        }
    }
}

#[test]
fn a_failure_is_named_and_ends_with_its_cause() {
    use FailureKind::{Corrupt, NotReady, Unavailable};
    type Damage = fn(&mut Store);
    const ABORTS: Option<RemoteIndex> = Some(RemoteIndex::Transaction);
    const OFFSETS: Option<RemoteIndex> = Some(RemoteIndex::Offset);
    let cases: [(Damage, FailureKind, &str); 11] = [
        (|it| it.index = None, NotReady, "not loaded"),
        (|it| it.log.epochs[0].0.0 = 1, Unavailable, "no remote segment"),
        (|it| it.error = Some(RemoteErrorKind::NotFound), Unavailable, "AAAA: injected"),
        (|it| it.error = Some(RemoteErrorKind::Denied), Unavailable, "injected"),
        (|it| it.error = Some(RemoteErrorKind::Corrupt), Corrupt, "injected"),
        (|it| it.objects[1].get_mut(&None).unwrap().truncate(9), Corrupt, "log is truncated"),
        (|it| it.objects[1].get_mut(&None).unwrap()[62] ^= 1, Corrupt, "byte 0 has a wrong CRC"),
        (|it| it.objects[0].get_mut(&OFFSETS).unwrap()[4] = 1, Corrupt, "beyond its log"),
        (|it| it.objects[0].get_mut(&OFFSETS).unwrap()[7] += 1, Corrupt, "offset index names"),
        (|it| it.objects[2].get_mut(&ABORTS).unwrap().push(0), Corrupt, "index is truncated"),
        (|it| it.objects[2].get_mut(&ABORTS).unwrap().fill(0), Corrupt, "invalid transaction"),
    ];
    let mut log = Log::uniform(3, 1);
    (0..6).for_each(|_| log.append(Some(1), &[0], 1));
    log.end_transaction(1, true);
    for (damage, kind, message) in cases {
        let mut world = World::new(Store::even(&log, 4), MIB);
        damage(&mut world.store);
        world.consume(2, 100);
        assert!(world.run_until(has_ended) < seconds(1), "{message}");
        assert_eq!(world.consumers[0].failure, Some(kind), "{message}");
        assert!(world.messages[0].contains(message), "{:?}", world.messages);
        assert!(world.run_until(|it| it.messages.len() > 5) > seconds(1), "{message}");
        world.store = Store::even(&log, 4);
        assert!(world.run_until(World::is_finished) < seconds(1), "{message}");
    }
}

#[test]
fn a_reader_that_comes_after_an_outage_sees_no_failure() {
    let log = Log::uniform(100, 930);
    // Either the first download fails, or the prefetches after the first read.
    for until in [0, 1] {
        let mut world = World::new(Store::even(&log, 100), 128 * KIB);
        world.consume(0, 1).until = Offset(until.max(1));
        world.run_until(|it| it.consumers[0].request.offset.0 == until);
        world.store.error = Some(RemoteErrorKind::Unavailable);
        world.consumers[0].polls = Some(seconds(5));
        let end = world.now + seconds(3);
        if until == 0 {
            world.run_until(|it| it.now >= end);
        } else {
            world.consume(1, 1).until = Offset(40);
            world.consumers[1].log = world.consumers[0].log;
            world.run_until(|it| it.consumers[1].request.offset.0 == 40);
            world.run_until(|it| it.now >= end);
        }
        world.store.error = None;
        let offset = world.consumers.last().unwrap().request.offset.0;
        world.consume(offset, 1).log = world.consumers[0].log;
        world.run_until(|it| {
            assert!(it.consumers.iter().all(|it| it.failure.is_none()), "{:?}", it.messages);
            it.consumers.last().unwrap().request.offset.0 == 100
        });
        assert!(!world.messages.is_empty(), "a download has failed");
    }
}

#[test]
fn a_long_transaction_is_found_behind_thousands_of_aborts() {
    let mut log = Log::uniform(1, 1);
    log.append(Some(1), &[0], 1);
    (0..5000).for_each(|_| log.end_transaction(2, true));
    log.end_transaction(1, true);
    let mut world = World::new(Store::even(&log, 1500), 4 * MIB);
    world.consume(0, 30_000);
    assert!(world.run_until(World::is_finished) < seconds(1));
}

#[test]
fn a_hundred_readers_take_turns_within_the_budget_and_download_little_twice() {
    let log = Log::uniform(10_000, 430);
    for chunk_size in [None, Some(4096)] {
        let mut world = World::new(Store { chunk_size, ..Store::even(&log, 100) }, 256 * KIB);
        for start in (0..10_000).step_by(100) {
            world.consume(start, 4000).until = Offset(start + 100);
        }
        world.run_until(|it| it.consumers.iter().any(|it| it.request.offset >= it.until));
        assert!(world.consumers.iter().all(|it| it.until.0 - it.request.offset.0 < 100));
        world.run_until(World::is_finished);
        assert!(world.peak_bytes <= 256 * KIB, "{}", world.peak_bytes);
        let downloaded = world.reader.report().downloaded_bytes;
        assert!(downloaded < 5_500_000, "{downloaded} with {chunk_size:?}");
    }
}

#[test]
fn clients_that_never_take_their_responses_block_no_reader_and_leave_nothing() {
    let mut world = World::new(Store::even(&Log::uniform(2000, 930), 20), 128 * KIB);
    for start in (0..1800).step_by(20) {
        let stalled = world.consume(start, 1);
        (stalled.until, stalled.pause) = (Offset(start + 1), seconds(100));
    }
    world.consume(1800, 4000);
    assert!(world.run_until(World::is_finished) < seconds(2));
    assert!(world.peak_bytes <= 128 * KIB, "{}", world.peak_bytes);
    world.run_until(|it| it.reader.next_timer(it.now).is_none());
    assert_eq!(world.reader.report().cache_bytes, 0);
}

#[test]
fn readers_that_come_rarely_and_never_wait_make_progress_and_block_no_others() {
    for count in [1, 40] {
        let mut world = World::new(Store::even(&Log::uniform(1000, 930), 20), 128 * KIB);
        for start in (0..count).map(|it| it * 20) {
            let rare = world.consume(start, 1);
            (rare.polls, rare.pause, rare.until) =
                (Some(seconds(25)), seconds(25), Offset(start + 3));
        }
        while !world.is_finished() {
            let until = world.now + seconds(25);
            assert!(until < Instant::ZERO + seconds(1000));
            world.consume(900, 4000);
            assert!(
                world.run_until(|it| it.consumers.last().unwrap().request.offset.0 == 1000)
                    < seconds(2)
            );
            world.run_until(|it| it.now >= until);
        }
    }
}

#[test]
fn prefetching_hides_the_latency_across_segments_and_is_shared() {
    let log = Log::uniform(1000, 8 * KIB);
    for batches in [8, 300] {
        let mut world = World::new(Store::even(&log, batches), 4 * MIB);
        world.latency_ms = 30..31;
        (0..2).for_each(|_| _ = world.consume(0, 1));
        // Only the layout and the first block are waited for.
        assert_eq!(world.run_until(World::is_finished).as_millis(), 2 * 30 + 999);
        let size = 1000 * log.batches[0].size() as u64;
        assert_eq!(world.reader.report().downloaded_bytes, size);
    }
}

#[test]
fn a_batch_beyond_the_budget_is_verified_over_several_turns() {
    let mut world = World::new(Store::even(&Log::uniform(1, 5 * TURN_BYTES), 1), MIB);
    let request = world.consume(0, 100).request;
    world.run_until(|it| it.reader.report().downloaded_bytes > 5 * TURN_BYTES as u64);
    let arrived = world.turns;
    world.run_until(World::is_finished);
    assert!(world.turns >= arrived + 5);
    let limited = ReadRequest { at_least_one: false, ..request };
    assert!(matches!(world.reader.read(world.now, Token::from_bits(0), limited), Read::Limited));
}

#[test]
fn searches_keep_one_window_and_borrow_it_from_the_node_if_it_is_large() {
    let (mut log, windows) = (Log::uniform(1, 1), SharedMemory::new(12 * MIB));
    log.compression = Compression::Zstd { level: 1 };
    log.append(None, &[1, 1, 1, 1, 1, 1, 1, 9], MIB);
    let mut bytes = log.batches[1].bytes().to_vec();
    // The frame's descriptor for a window of 8 MiB (RFC 8878).
    bytes[records::HEADER_BYTES + 5] = 13 << 3;
    let (head, covered) = bytes.split_at_mut(records::offsets::ATTRIBUTES);
    head[records::offsets::CRC..].copy_from_slice(&records::crc_of(covered).to_be_bytes());
    log.batches[1] = records::Batch::read(&bytes.into()).unwrap().unwrap();
    let budgets = ReadBudgets::new(MIB, 1).with_windows(windows.clone());
    let (mut world, held) =
        (World::on_node(Store::even(&log, 2), &budgets), windows.charge(8 * MIB));
    let ids = [(); 4].map(|()| world.reader.search(Token::NONE, Query::First(9)));
    let is_bounded = |it: &World| it.reader.windows() <= 1 && windows.used() <= windows.limit();
    world.run_until(|it| !is_bounded(it) || it.now.since(Instant::ZERO) > seconds(1));
    assert!(is_bounded(&world) && world.results.is_empty() && windows.has_waiters());
    world.reader.retain_searches(|id| id != ids[0]);
    drop(held);
    world.run_until(|it| !is_bounded(it) || it.results.len() == 3);
    let offsets = world.results.iter().map(|it| it.as_ref().unwrap().as_ref().unwrap().offset.0);
    assert_eq!(Vec::from_iter(offsets), [8; 3]);
    assert_eq!((windows.used(), windows.has_waiters()), (0, false));
}

fn shards<const N: usize>(log: &Log, budgets: &ReadBudgets) -> [World; N] {
    [(); N].map(|()| World::on_node(Store::even(log, 20), budgets))
}

fn offsets(shards: &[World]) -> impl Iterator<Item = i64> {
    shards.iter().flat_map(|it| &it.consumers).map(|it| it.request.offset.0)
}

#[test]
fn readers_share_the_quota_with_each_other_and_with_other_shards() {
    // Three readers take 50 batches of 1,000 bytes each, on one shard or on one each.
    for places in [[0, 0, 0], [0, 1, 2]] {
        let budgets = ReadBudgets::new(MIB, 3);
        let mut shards = shards::<3>(&Log::uniform(100, 930), &budgets);
        shards.iter_mut().for_each(|it| it.reader.set_quota(it.now, Some(10_000)));
        budgets.rate.record(Instant::ZERO, 60_000);
        (1..).zip(places).for_each(|(pause, at)| shards[at].consume(0, 2000).pause *= pause);
        World::run_together(&mut shards, |it| offsets(it).any(|offset| offset >= 50));
        let time = shards[0].now.since(Instant::ZERO);
        assert_eq!(time.as_secs(), 19);
        assert!(offsets(&shards).all(|offset| offset >= 48), "{places:?}");
        let longest = shards[0].reader.throttle_times().unwrap().quantile(1.0);
        assert_eq!(longest.as_secs(), 4, "the first debt");
        shards.iter_mut().for_each(|it| it.reader.set_quota(it.now, None));
        World::run_together(&mut shards, |it| it.iter().all(World::is_finished));
        assert!(shards[0].now.since(Instant::ZERO) < time + seconds(1));
    }
}

#[test]
fn a_busy_shard_borrows_the_cache_of_idle_ones_and_returns_it() {
    let mut shards = shards::<2>(&Log::uniform(2000, 930), &ReadBudgets::new(MIB, 63));
    let cached = |it: &World| it.reader.report().cache_bytes as usize;
    let run_for = |shards: &mut [World], time| {
        let until = shards[0].now + time;
        World::run_together(shards, |it| {
            assert!(it.iter().map(cached).sum::<usize>() <= MIB);
            it[0].now >= until
        });
        [0, 1].map(|at| cached(&shards[at]) / KIB)
    };
    // Each shard has 8 KiB of its own, and 520 KiB can be borrowed.
    shards[0].consume(0, 1).pause *= 3;
    let [alone, _] = run_for(&mut shards, seconds(2));
    assert!(alone > 350, "{alone}");
    (0..3).for_each(|at| shards[1].consume(at * 100, 1).pause *= 10);
    let [one, three] = run_for(&mut shards, seconds(2));
    assert!((70..140).contains(&one) && three > 250, "{one} and {three}");
    World::run_together(&mut shards, |it| it.iter().all(World::is_finished));
    World::run_together(&mut shards, |it| it.iter().all(|it| cached(it) == 0));
    shards[1].consume(0, 1).pause *= 3;
    let [_, alone] = run_for(&mut shards, seconds(2));
    assert!(alone > 350, "{alone}");
}

#[test]
fn prefetching_leaves_a_quarter_of_the_nodes_downloads_to_waiting_readers() {
    let budgets = ReadBudgets::new(64 * MIB, 4);
    budgets.set_downloads_max(16);
    let mut shards = shards::<4>(&Log::uniform(2000, 930), &budgets);
    shards.iter_mut().for_each(|it| _ = it.consume(0, 100_000));
    let peak = std::cell::Cell::new(0);
    World::run_together(&mut shards, |it| {
        peak.set(peak.get().max(it.iter().map(|it| it.reader.report().downloads).sum()));
        it.iter().all(World::is_finished)
    });
    assert!((12..=16).contains(&peak.get()), "{peak:?}");
}

#[test]
fn readers_beyond_the_limit_on_cursors_wait_and_are_served() {
    let mut world = World::new(Store::even(&Log::uniform(200, 1), 20), 16 * MIB);
    world.reader.log_cursors_max = 8;
    for offset in (0..100).rev().map(|it| 2 * it) {
        let consumer = world.consume(offset, 1);
        (consumer.log, consumer.until) = (Token::NONE, Offset(offset + 1));
    }
    world.run_until(|it| it.turns == 1);
    assert_eq!(world.reader.report().waiting, 8);
    assert!(world.consumers.iter().all(|it| it.failure.is_none()));
    // Each of 13 rounds can keep its cursors for a second after their downloads.
    let took = world.run_until(World::is_finished);
    assert!(took < seconds(17), "{took:?}");
}

#[test]
fn a_download_wakes_only_the_readers_that_wait_for_it() {
    let mut world = World::new(Store::even(&Log::uniform(400, 1), 2), 16 * MIB);
    for offset in (0..200).map(|it| 2 * it) {
        let consumer = world.consume(offset, 1);
        (consumer.log, consumer.until) = (Token::NONE, Offset(offset + 1));
    }
    world.run_until(World::is_finished);
    assert!(world.reads <= 4 * 200, "{} reads", world.reads);
}

#[test]
fn searches_queue_and_can_be_cancelled() {
    let mut world = World::new(Store::even(&Log::uniform(2000, 1), 2000), MIB);
    let ids =
        Vec::from_iter((0..20_000).map(|_| world.reader.search(Token::NONE, Query::First(7))));
    assert_eq!(world.reader.report().waiting, 20_000);
    world.reader.retain_searches(|id| id >= ids[ids.len() - 40]);
    world.run_until(|it| it.reader.report().waiting == 0);
    let found = world.results.iter().map(|it| it.unwrap().unwrap().offset.0);
    assert_eq!(Vec::from_iter(found), [7; 40]);
}

#[test]
fn a_very_large_batch_is_downloaded_only_if_the_topic_allows_its_size() {
    let span = Store::even(&Log::uniform(1, 1), 1).span(Token::NONE, Offset(0)).unwrap();
    let span = Span { size: 400 * MIB, epochs: Vec::new(), ..span };
    for (batch_mib, allowed_mib, is_valid) in [(200, 1, true), (300, 1, false), (300, 301, true)] {
        let mut builder = BatchBuilder::new(Offset(0), Compression::None);
        builder.append(&NewRecord::default());
        let mut start = builder.build().bytes().to_vec();
        start[records::offsets::LENGTH..][..4]
            .copy_from_slice(&((batch_mib * MIB) as u32).to_be_bytes());
        let segment = span.segment.id;
        let block = Arc::new(Block::detached(segment, 0, start.into()));
        let mut verifier =
            Verifier::new(Place { segment, position: 0, offset: Offset(0), indexed: None });
        verifier.input.push(&block, block.range.clone());
        let mut budget = MIB;
        let step =
            verifier.step(&span.clone().with_message_bytes_max(allowed_mib * MIB), &mut budget);
        assert_eq!(matches!(step, Ok(Step::Missing(_))), is_valid, "{batch_mib}: {step:?}");
    }
}
