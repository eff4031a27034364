//! Producers by rule, against a model, and beside what Apache Kafka 4.4.0 wrote
//! (`testdata/kafka/producers-0`: 18 idempotent producers and three transactional ones, with
//! transactions that were committed, aborted and left open; closed in order).

use std::collections::BTreeMap;

use base::{LeaderEpoch, Offset, ProducerEpoch, ProducerId};
use bytes::Bytes;
use io_api::IoErrorKind;
use proptest::prelude::*;
use records::{Batch, BatchBuilder, BatchHeader, Compression, NewRecord};

use super::expiry::BACKDATED_MAX;
use super::*;
use crate::tests::harness::{Bench, DIRECTORY, Disk, appended, as_read_by_kafka, clean, kafka_log};
use crate::{Checkpoints, LogConfig};

const SNAPSHOTS: [i64; 7] = [21, 42, 63, 84, 105, 128, 134];
const FIXTURE_END: Offset = Offset(134);

fn fixture() -> Disk {
    kafka_log("producers-0")
}

fn fixture_config() -> LogConfig {
    LogConfig { segment_index_bytes: 64, index_interval_bytes: 512, ..LogConfig::default() }
}

pub(super) fn snapshot_name(offset: i64) -> String {
    format!("{offset:020}.snapshot")
}

pub(super) fn states_of(bench: &Bench) -> Vec<ProducerState> {
    let mut states: Vec<_> = bench.log.producers().collect();
    states.sort_by_key(|state| state.producer_id);
    states
}

fn kafka_states(offset: i64) -> Vec<ProducerState> {
    let content = fixture().files.remove(&Bench::path(&snapshot_name(offset)));
    let content = Bytes::from(content.expect("Kafka wrote it"));
    let mut states = parse_snapshot(&content).expect("Kafka wrote it");
    states.sort_by_key(|state| state.producer_id);
    states
}

pub(super) fn batch_of(
    base: Offset,
    producer: (i64, i16),
    sequence: i32,
    records: usize,
    timestamp: i64,
) -> Batch {
    let mut builder = BatchBuilder::new(base, Compression::None).producer(
        ProducerId(producer.0),
        ProducerEpoch(producer.1),
        sequence,
    );
    for _ in 0..records {
        builder.append(&NewRecord { timestamp, value: Some(b"v"), ..NewRecord::default() });
    }
    builder.build()
}

pub(super) fn header_of(producer: (i64, i16), sequence: i32, records: usize) -> BatchHeader {
    *batch_of(Offset(0), producer, sequence, records, 0).header()
}

/// The result of a check, as a short word.
pub(super) fn verdict(checked: Result<Option<EarlierBatch>, ProducerError>) -> String {
    match checked {
        Ok(None) => "new".to_owned(),
        Ok(Some(earlier)) => format!("at {}", earlier.first_offset),
        Err(ProducerError::OutOfOrderSequence { last, .. }) => format!("after {last}"),
        Err(ProducerError::InvalidEpoch { current, .. }) => format!("epoch {current}"),
        Err(ProducerError::InvalidTransactionState { .. }) => "transaction".to_owned(),
    }
}

#[test]
fn a_batch_is_validated_against_the_cached_batches() {
    const MAX: i32 = i32::MAX;
    type Row = (&'static [(i16, i32, usize)], (i16, i32, usize), &'static str);
    // The stored batches (epoch, sequence, records), the new batch, and the result.
    let table: &[Row] = &[
        (&[], (0, 0, 3), "new"),
        (&[], (7, 500, 3), "new"),
        (&[(0, 0, 3)], (0, 3, 1), "new"),
        (&[(0, 0, 3)], (0, 0, 3), "at 0"),
        (&[(0, 0, 3)], (0, 0, 2), "after 2"),
        (&[(0, 0, 3)], (0, 5, 1), "after 2"),
        (&[(0, 0, 3)], (0, 2, 1), "after 2"),
        (&[(0, 0, 3), (0, 3, 3), (0, 6, 3), (0, 9, 3), (0, 12, 3)], (0, 0, 3), "at 0"),
        (&[(0, 0, 3), (0, 3, 3), (0, 6, 3), (0, 9, 3), (0, 12, 3)], (0, 12, 3), "at 12"),
        (
            &[(0, 0, 3), (0, 3, 3), (0, 6, 3), (0, 9, 3), (0, 12, 3), (0, 15, 3)],
            (0, 0, 3),
            "after 17",
        ),
        (&[(0, 0, 3), (0, 3, 3), (0, 6, 3), (0, 9, 3), (0, 12, 3), (0, 15, 3)], (0, 3, 3), "at 3"),
        (&[(0, MAX - 1, 2)], (0, 0, 1), "new"),
        (&[(0, MAX - 1, 2)], (0, MAX - 1, 2), "at 0"),
        (&[(0, MAX - 1, 4)], (0, 2, 1), "new"),
        (&[(0, MAX - 1, 4)], (0, MAX - 1, 4), "at 0"),
        (&[(0, MAX - 1, 4)], (0, 0, 1), "after 1"),
        (&[(3, 0, 3)], (2, 3, 1), "epoch 3"),
        (&[(3, 0, 3)], (2, 0, 3), "epoch 3"),
        (&[(3, 0, 3)], (4, 0, 1), "new"),
        (&[(3, 0, 3)], (4, 3, 1), "after -1"),
        (&[(3, 0, 3), (4, 0, 1)], (4, 1, 1), "new"),
        (&[(3, 0, 3), (4, 0, 1)], (3, 0, 3), "epoch 4"),
    ];
    for (before, (epoch, sequence, records), expected) in table {
        let mut producers = Producers::default();
        let mut end = Offset(0);
        for (epoch, sequence, records) in *before {
            let batch = batch_of(end, (9, *epoch), *sequence, *records, 0);
            producers.append(0, batch.header(), &batch.record_bytes());
            end = batch.header().next_offset();
        }
        let header = header_of((9, *epoch), *sequence, *records);
        let result = verdict(producers.check(&header));
        assert_eq!(result, *expected, "{before:?} {header:?}");
        assert_eq!(verdict(producers.check(&header_of((8, 0), 77, 1))), "new", "another producer");
        assert_eq!(verdict(producers.check(&header_of((-1, -1), -1, 1))), "new", "no producer");
    }
}

#[test]
fn the_batches_of_an_earlier_leader_are_remembered_within_limits() {
    // Each producer writes five batches before the election, and six after it.
    let elected = |count: i64| {
        let (mut producers, mut offsets) = (Producers::default(), (0..).map(Offset));
        for sequence in 0..11 {
            for (id, offset) in (0..count).zip(&mut offsets) {
                let batch = batch_of(offset, (id, 0), sequence, 1, 0);
                let leader_epoch = LeaderEpoch(sequence.min(5) / 5);
                producers.append(
                    0,
                    &BatchHeader { leader_epoch, ..*batch.header() },
                    &Bytes::new(),
                );
            }
        }
        producers
    };
    let retry = |it: &Producers, id, sequence| verdict(it.check(&header_of((id, 0), sequence, 1)));
    let mut producers = elected(1);
    producers.expire(299_999, i64::MAX);
    assert_eq!([0, 4, 5].map(|it| retry(&producers, 0, it)), ["at 0", "at 4", "after 10"]);
    assert_eq!(verdict(producers.check(&header_of((0, 0), 0, 2))), "after 10");
    producers.expire(300_000, i64::MAX);
    assert_eq!(retry(&producers, 0, 0), "after 10");

    let mut producers = elected(1);
    producers.written(Offset(2));
    producers.roll_back();
    assert_eq!([1, 2, 3].map(|it| retry(&producers, 0, it)), ["at 1", "new", "after 1"]);

    let producers = elected(2_001);
    assert_eq!([4, 5].map(|id| retry(&producers, id, 0)), ["after 10", "at 5"]);
}

#[test]
fn the_last_five_batches_outlast_crashes_at_any_distance_from_a_roll() {
    let config = LogConfig { segment_bytes: 300, ..LogConfig::default() };
    let mut bench = Bench::create(config.clone());
    for last in 0..14 {
        let batch = batch_of(Offset(last.into()), (1, 0), last, 1, 0);
        bench.log.append(bench.now, &[appended(&batch)]).expect("there is room");
        bench.run();
        let found =
            Checkpoints { recovery_point: bench.log.recovery_point(), ..Default::default() };
        let mut disk = bench.disk.clone();
        // The second start finds the snapshot that the first has written.
        for start in 1..=2 {
            let killed = Bench::open(disk, config.clone(), found);
            for sequence in (last - 4).max(0)..=last {
                let checked = killed.log.check_producer(&header_of((1, 0), sequence, 1));
                assert_eq!(verdict(checked), format!("at {sequence}"), "of {last}, start {start}");
            }
            disk = killed.disk;
        }
    }
    assert!(bench.log.recovery_point() >= Offset(8), "it has sealed several segments");
}

#[test]
fn a_full_snapshot_keeps_the_batches_of_the_latest_writers() {
    let (mut producers, mut offsets) = (Producers::default(), (0..).map(Offset));
    for sequence in 0..5 {
        for (id, offset) in (0..3_000).zip(&mut offsets) {
            producers.append(0, batch_of(offset, (id, 0), sequence, 1, 0).header(), &Bytes::new());
        }
    }
    let bytes = producers.format_snapshot();
    let loaded = Producers::from_snapshot(Offset(15_000), &bytes, 0, 1).expect("it is valid");
    let retries = [499, 500, 2_999].map(|id| verdict(loaded.check(&header_of((id, 0), 0, 1))));
    assert_eq!(retries, ["after 4", "at 500", "at 2999"]);
}

#[test]
fn unacknowledged_batches_outlast_elections_a_truncation_and_a_restart() {
    let mut bench = Bench::create(LogConfig { segment_bytes: 300, ..LogConfig::default() });
    // Five batches go to the first leader, and seven to each of the next two.
    let write = |bench: &mut Bench, sequence: i32| {
        let builder = BatchBuilder::new(Offset(sequence.into()), Compression::None);
        let builder = builder.producer(ProducerId(1), ProducerEpoch(0), sequence);
        let mut builder = builder.leader_epoch(LeaderEpoch((sequence + 2) / 7));
        builder.append(&NewRecord::default());
        bench.log.append(bench.now, &[appended(&builder.build())]).expect("there is room");
        bench.run();
    };
    (0..19).for_each(|sequence| write(&mut bench, sequence));
    let known = |bench: &Bench| {
        let check = |sequence| bench.log.check_producer(&header_of((1, 0), sequence, 1));
        Vec::from_iter((0..19).filter(|it| verdict(check(*it)) == format!("at {it}")))
    };
    let earlier = [0, 1, 2, 3, 4, 7, 8, 9, 10, 11];
    assert_eq!(known(&bench), [&earlier[..], &[14, 15, 16, 17, 18]].concat());
    bench.log.truncate_to(bench.now, Offset(18), &mut bench.out, &mut bench.events);
    bench.run();
    let truncated = known(&bench);
    assert!(truncated.starts_with(&earlier), "{truncated:?}");
    assert!(truncated.ends_with(&[14, 15, 16, 17]), "{truncated:?}");
    write(&mut bench, 18);
    let before = known(&bench);
    bench.log.write_checkpoint(Offset(19), &mut bench.out);
    bench.run();
    let killed = Bench::open(bench.disk.clone(), LogConfig::default(), Checkpoints::default());
    let closed = Bench::open(bench.close(), LogConfig::default(), clean());
    assert_eq!([known(&killed), known(&closed)], [before.clone(), before]);
}

#[test]
fn transactions_begin_and_end_by_their_batches() {
    let mut producers = Producers::default();
    let batch = |base: i64, epoch: i16, sequence: i32| {
        let builder = BatchBuilder::new(Offset(base), Compression::None);
        builder.producer(ProducerId(5), ProducerEpoch(epoch), sequence).transactional()
    };
    let mut take = |mut builder: BatchBuilder, key: Option<&[u8]>, value: &[u8]| {
        let record = NewRecord { timestamp: 7, key, value: Some(value), ..NewRecord::default() };
        builder.append(&record);
        let batch = builder.build();
        producers.append(0, batch.header(), &batch.record_bytes());
        let plain = verdict(producers.check(&header_of((5, 1), 0, 1)));
        (producers.states().next().expect("it is known"), plain)
    };
    take(batch(10, 0, 0), None, b"v");
    let (state, _) = take(batch(11, 0, 1), None, b"v");
    assert_eq!((state.transaction_start, state.last_sequence), (Some(Offset(10)), 1));
    let key = records::ControlKey::new(records::ControlType::Commit).write();
    let marker = records::end_transaction_marker(4);
    let (state, plain) = take(batch(12, 1, -1).control(), Some(&key), &marker);
    let expected = ProducerState {
        producer_id: ProducerId(5),
        producer_epoch: ProducerEpoch(1),
        last_sequence: -1,
        last_offset: Offset(-1),
        offset_delta: 0,
        last_timestamp: 7,
        coordinator_epoch: 4,
        transaction_start: None,
    };
    assert_eq!((state, plain.as_str()), (expected, "new"));
    let (state, plain) = take(batch(13, 1, 0), None, b"v");
    assert_eq!((state.transaction_start, plain.as_str()), (Some(Offset(13)), "at 13"));
    let next = verdict(producers.check(&header_of((5, 1), 1, 1)));
    assert_eq!(next, "transaction");
    producers.roll_back();
    assert_eq!(producers.states().count(), 0);
}

#[test]
fn idle_producers_expire() {
    let mut producers = Producers::default();
    for id in 0..100 {
        let batch = batch_of(Offset(id), (id, 0), 0, 1, 0);
        producers.append(id * 10, batch.header(), &batch.record_bytes());
    }
    producers.expire(1000, 500);
    assert_eq!(producers.states().map(|it| it.producer_id.0).min(), Some(51));
}

#[test]
fn only_the_latest_producers_outlast_their_timestamps() {
    let (limit, template) = (BACKDATED_MAX as i64, header_of((0, 0), 0, 1));
    let mut producers = Producers::default();
    // Only the first producer has a current timestamp.
    for id in 0..limit + 5 {
        let (producer_id, base_offset) = (ProducerId(id), Offset(id));
        let max_timestamp = if id == 0 { 1_000 } else { 5 };
        let header = BatchHeader { producer_id, base_offset, max_timestamp, ..template };
        producers.append(1_000, &header, &Bytes::new());
    }
    producers.expire(1_000, 500);
    let removed = (0..limit + 5).filter(|id| producers.state(ProducerId(*id)).is_none());
    assert_eq!(Vec::from_iter(removed), [1, 2, 3, 4]);
}

#[test]
fn a_truncation_does_not_renew_the_producers_below_it() {
    let config = LogConfig { producer_id_expiration_ms: 1_000, ..LogConfig::default() };
    let mut bench = Bench::create(config);
    for id in 0..2 {
        let batch = batch_of(Offset(id), (id, 0), 0, 1, 0);
        bench.log.append(bench.now, &[appended(&batch)]).expect("there is room");
    }
    bench.run();
    bench.now.wall_ms += 900;
    bench.log.truncate_to(bench.now, Offset(1), &mut bench.out, &mut bench.events);
    bench.run();
    assert_eq!(states_of(&bench).len(), 1);
    bench.now.wall_ms += 100;
    bench.log.expire_producers(bench.now, None, &mut 100);
    assert_eq!(states_of(&bench), []);
}

pub(super) fn append_abort(producers: &mut Producers, id: i64, epoch: i16) {
    let key = records::ControlKey::new(records::ControlType::Abort).write();
    let value = records::end_transaction_marker(0);
    let mut builder = BatchBuilder::new(Offset(0), Compression::None)
        .producer(ProducerId(id), ProducerEpoch(epoch), -1)
        .transactional()
        .control();
    builder.append(&NewRecord { key: Some(&key), value: Some(&value), ..NewRecord::default() });
    let batch = builder.build();
    producers.append(0, batch.header(), &batch.record_bytes());
}

#[test]
fn a_marker_fences_its_producer_without_making_it_a_writer() {
    let mut producers = Producers::default();
    append_abort(&mut producers, 1, 3);
    producers.written(Offset(1));
    assert_eq!(verdict(producers.check(&header_of((1, 2), 0, 1))), "epoch 3");
    for _ in 0..2 {
        producers.roll_back();
        assert_eq!((producers.count(), producers.writer_count()), (1, 0));
        for id in [1, 2] {
            producers.append(0, &header_of((id, 3), 0, 1), &Bytes::new());
        }
        // Under transaction version 2, every marker clears the cached batches.
        append_abort(&mut producers, 1, 4);
        assert_eq!(producers.writer_count(), 2);
    }
    let mut bytes = Vec::new();
    producers.encode(&mut bytes);
    let decoded = Producers::decode(&mut Reader::new(bytes.into()), Offset(0)).unwrap();
    let loaded = Producers::from_snapshot(Offset(1), &producers.format_snapshot(), 0, 1).unwrap();
    producers.expire(1, 1);
    assert_eq!([decoded, loaded, producers].map(|it| it.writer_count()), [1, 1, 0]);
}

#[test]
fn snapshots_are_read_and_written_as_kafka_writes_them() {
    for offset in SNAPSHOTS {
        let content = fixture().files.remove(&Bench::path(&snapshot_name(offset)));
        let content = Bytes::from(content.expect("Kafka wrote it"));
        let states = parse_snapshot(&content).expect("Kafka wrote it");
        assert_eq!(format_snapshot(states), content, "{offset}");
        for at in 0..content.len() {
            let mut broken = content.to_vec();
            broken[at] ^= 1;
            assert!(parse_snapshot(&Bytes::from(broken)).is_err(), "{offset}, byte {at}");
            assert!(parse_snapshot(&content.slice(..at)).is_err(), "{offset}, {at} bytes");
        }
    }
    // The order is that of Java's hash map: 16 buckets for up to 12 producers.
    let states = |ids: &[i64]| {
        ids.iter().map(|id| Entry::default().state(ProducerId(*id))).collect::<Vec<_>>()
    };
    let table: &[(&[i64], &[i64])] = &[
        (&[15, 16, 17], &[16, 17, 15]),
        (&[1, 1 << 32, 1 << 16], &[1, 1 << 16, 1 << 32]),
        (&[0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 16], &[0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 16]),
    ];
    for (ids, expected) in table {
        let written = parse_snapshot(&format_snapshot(states(ids))).expect("it was just written");
        assert_eq!(written, states(expected), "{ids:?}");
    }
}

#[test]
fn appends_produce_the_same_snapshots_as_kafka() {
    for turns in [true, false] {
        let mut bench = Bench::create(fixture_config());
        for batch in fixture().batches() {
            bench.log.append(bench.now, &[appended(&batch)]).expect("there is room");
            if turns {
                bench.run();
            }
        }
        bench.run();
        assert_eq!(states_of(&bench), kafka_states(134));
        assert_eq!(as_read_by_kafka(bench.close()).files, fixture().files);
    }
}

#[test]
fn producer_state_loads_from_a_log_closed_by_kafka() {
    let bench = Bench::open(fixture(), fixture_config(), clean());
    assert_eq!(states_of(&bench), kafka_states(134));
    assert_eq!((bench.disk.count("write"), bench.disk.count("remove")), (0, 0));
    assert_eq!(bench.close().files, fixture().files);
}

/// Opens the fixture after `damage`: the state is there, and what closing leaves is Kafka's.
fn rebuilds(what: &str, found: Checkpoints, damage: impl FnOnce(&mut Disk)) {
    let mut disk = fixture();
    damage(&mut disk);
    let bench = Bench::open(disk, fixture_config(), found);
    assert_eq!(bench.log.end_offset(), FIXTURE_END, "{what}");
    assert_eq!(states_of(&bench), kafka_states(134), "{what}");
    let names: Vec<_> = bench.disk.files.keys().filter(|path| path.extension().is_none()).collect();
    assert_eq!(names.len(), 1, "only the checkpoint of the epochs has no extension: {names:?}");
    let closed = as_read_by_kafka(bench.close());
    for (path, content) in fixture().files {
        match closed.files.get(&path) {
            Some(there) => assert_eq!(*there, content, "{what}: {}", path.display()),
            None => {
                assert!(path.extension().is_some_and(|it| it == "snapshot"), "{what}: {path:?}")
            }
        }
    }
    assert!(closed.files.contains_key(&Bench::path(&snapshot_name(134))), "{what}");
    assert!(closed.files.keys().all(|path| !path.to_string_lossy().ends_with(".tmp")), "{what}");
}

#[test]
fn the_state_is_rebuilt_from_the_newest_snapshot_that_can_be_trusted() {
    let remove = |disk: &mut Disk, offsets: &[i64]| {
        for offset in offsets {
            disk.files.remove(&Bench::path(&snapshot_name(*offset)));
        }
    };
    let tear = |disk: &mut Disk, offsets: &[i64]| {
        for offset in offsets {
            let content = disk.files.get_mut(&Bench::path(&snapshot_name(*offset)));
            content.expect("it is there").truncate(20);
        }
    };
    let killed = Checkpoints::default();
    let killed_late = Checkpoints { recovery_point: Offset(110), ..killed };
    rebuilds("killed", killed, |_| {});
    rebuilds("killed, no snapshots", killed, |disk| remove(disk, &SNAPSHOTS));
    rebuilds("killed late", killed_late, |disk| remove(disk, &[134]));
    rebuilds("killed late, no snapshots", killed_late, |disk| remove(disk, &SNAPSHOTS));
    rebuilds("killed late, torn", killed_late, |disk| tear(disk, &SNAPSHOTS));
    rebuilds("killed late, the one needed is torn", killed_late, |disk| tear(disk, &[105]));
    rebuilds("clean, the last is gone", clean(), |disk| remove(disk, &[134]));
    rebuilds("clean, the last two are torn", clean(), |disk| tear(disk, &[134, 128]));
    rebuilds("clean, all are torn", clean(), |disk| tear(disk, &SNAPSHOTS));
    for (what, found) in [("clean", clean()), ("killed", killed), ("killed late", killed_late)] {
        rebuilds(what, found, |disk| {
            // Of the future; of no segment; begun by a writer that was killed.
            let other = disk.files[&Bench::path(&snapshot_name(42))].clone();
            for name in ["500.snapshot", "070.snapshot", "300.snapshot.tmp"] {
                let name = format!("{:0>20}{}", &name[..3], &name[3..]);
                disk.files.insert(Bench::path(&name), other.clone());
            }
        });
    }
    // Without any snapshot a log that was closed in order is not walked over, as in Kafka.
    let mut disk = fixture();
    remove(&mut disk, &SNAPSHOTS);
    let bench = Bench::open(disk, fixture_config(), clean());
    assert_eq!(states_of(&bench), []);
}

const ABORTED: &str = "00000000000000000105.txnindex";

/// What Kafka's index of aborted transactions holds: producer, first, last and stable offset.
fn aborted_of(bench: &Bench) -> Vec<(i64, i64, i64, i64)> {
    let all = bench.log.aborted_transactions(Offset(0), Offset(i64::MAX));
    all.map(|it| (it.producer_id.0, it.first_offset.0, it.last_offset.0, it.last_stable_offset.0))
        .collect()
}

#[test]
fn aborted_transactions_are_recovered_after_any_corruption() {
    let clean_bench = Bench::open(fixture(), fixture_config(), clean());
    let expected = aborted_of(&clean_bench);
    assert_eq!(expected.len(), fixture().files[&Bench::path(ABORTED)].len() / 34);
    assert!(!expected.is_empty());
    let remove = |disk: &mut Disk, name: &str| {
        disk.files.remove(&Bench::path(name)).expect("it is there");
    };
    let killed = Checkpoints::default();
    let killed_late = Checkpoints { recovery_point: Offset(110), ..killed };
    let killed_behind = Checkpoints { recovery_point: Offset(130), ..killed };
    type Corruption<'a> = &'a dyn Fn(&mut Disk);
    let torn: Corruption<'_> = &|disk| {
        disk.files.get_mut(&Bench::path(ABORTED)).expect("it is there").truncate(33);
    };
    let newer: Corruption<'_> =
        &|disk| disk.files.get_mut(&Bench::path(ABORTED)).expect("it is there")[1] = 9;
    let without: Corruption<'_> = &|disk| remove(disk, ABORTED);
    let without_snapshots: Corruption<'_> = &|disk| {
        remove(disk, ABORTED);
        disk.files.retain(|path, _| path.extension().is_none_or(|it| it != "snapshot"));
    };
    let without_index: Corruption<'_> = &|disk| {
        remove(disk, ABORTED);
        remove(disk, "00000000000000000105.index");
    };
    let half_deleted: Corruption<'_> = &|disk| {
        remove(disk, ABORTED);
        disk.files.insert(Bench::path(&format!("{ABORTED}.deleted")), Vec::new());
    };
    let table: [(&str, Checkpoints, Corruption<'_>); 10] = [
        ("killed behind, half deleted", killed_behind, half_deleted),
        ("killed", killed, &|_| {}),
        ("killed, without", killed, without),
        ("killed, torn", killed, torn),
        ("killed, nothing but batches", killed, without_snapshots),
        ("killed late, nothing but batches", killed_late, without_snapshots),
        ("killed late, torn", killed_late, torn),
        ("killed behind, torn", killed_behind, torn),
        ("clean, of a newer version", clean(), newer),
        ("clean, the segment is recovered", clean(), without_index),
    ];
    for (what, found, damage) in table {
        let mut disk = fixture();
        damage(&mut disk);
        let bench = Bench::open(disk, fixture_config(), found);
        assert_eq!(aborted_of(&bench), expected, "{what}");
        assert_eq!(states_of(&bench), kafka_states(134), "{what}");
        let closed = bench.close();
        let (path, all) = (Bench::path(ABORTED), fixture().files);
        assert_eq!(closed.files.get(&path), all.get(&path), "{what}");
    }
}

#[test]
fn the_first_unstable_offset_precedes_undecided_transactions() {
    let mut bench = Bench::open(fixture(), fixture_config(), clean());
    let open = kafka_states(134).iter().filter_map(|state| state.transaction_start).min();
    assert!(open.is_some(), "Kafka left one open");
    assert_eq!(bench.log.first_unstable_offset(FIXTURE_END), open);
    // A truncation inside an aborted transaction reopens it.
    let (producer, first, last, _) = aborted_of(&bench)[0];
    bench.log.truncate_to(bench.now, Offset(last), &mut bench.out, &mut bench.events);
    bench.run();
    assert_eq!(aborted_of(&bench), []);
    let starts: Vec<_> = bench
        .log
        .producers()
        .filter_map(|it| Some((it.producer_id.0, it.transaction_start?.0)))
        .collect();
    assert!(starts.contains(&(producer, first)), "{starts:?}");
    // Its marker comes again, and counts once readers see it.
    let marker = fixture().batches().into_iter().find(|it| it.header().base_offset == Offset(last));
    let marker = marker.expect("Kafka wrote it");
    bench.log.append(bench.now, &[appended(&marker)]).expect("there is room");
    let before = bench.log.first_unstable_offset(Offset(last));
    assert!(before.is_some_and(|offset| offset <= Offset(first)), "{before:?}");
    let behind = bench.log.first_unstable_offset(Offset(last + 1));
    assert!(behind != Some(Offset(first)), "{behind:?}");
    assert_eq!(aborted_of(&bench).len(), 1);
    // A failed write rolls it back.
    bench.disk.failing = Some(("write", IoErrorKind::NoSpace));
    bench.run_some(9);
    bench.disk.failing = None;
    bench.run();
    assert_eq!(aborted_of(&bench), []);
    assert!(bench.log.first_unstable_offset(Offset(last)).is_some_and(|it| it <= Offset(first)));
}

#[test]
fn a_rollback_reverts_transaction_state() {
    // A transaction of one record, and the marker that aborts it.
    let batches = fixture().batches();
    let of = |offset| {
        let batch = batches.iter().find(|batch| batch.header().base_offset == Offset(offset));
        let batch = batch.expect("Kafka wrote it");
        (batch.header(), batch.record_bytes())
    };
    let ((record, bytes), (marker, marker_bytes)) = (of(119), of(120));
    let (begin, end) = (record.base_offset, marker.next_offset());
    let mut producers = Producers::empty(Offset(0));
    assert_eq!(producers.append(0, record, &bytes), None);
    assert_eq!(producers.first_unstable(end), Some(begin));
    producers.roll_back();
    assert_eq!(producers.first_unstable(begin), None, "it was not begun");

    producers.append(0, record, &bytes);
    producers.written(marker.base_offset);
    let aborted = producers.append(0, marker, &marker_bytes).expect("it aborts");
    assert_eq!((aborted.first_offset, aborted.last_offset), (begin, marker.base_offset));
    producers.roll_back();
    assert_eq!(producers.first_unstable(end), Some(begin), "it was not ended");

    producers.append(0, marker, &marker_bytes);
    assert_eq!(producers.first_unstable(marker.base_offset), Some(begin), "its end has no reader");
    assert_eq!(producers.first_unstable(end), None);

    let mut producers = Producers::empty(Offset(0));
    producers.append(0, record, &bytes);
    producers.append(0, marker, &marker_bytes);
    producers.roll_back();
    assert_eq!(producers.first_unstable(begin), None, "neither was begun nor ended");
}

#[test]
fn aborted_transactions_are_deleted_with_their_markers() {
    let mut bench = Bench::open(fixture(), fixture_config(), clean());
    let all = aborted_of(&bench);
    for (start, left) in [(127, all.as_slice()), (128, &[])] {
        bench.log.delete_records(bench.now, Offset(start), &mut bench.out).expect("it is there");
        bench.run();
        assert_eq!(aborted_of(&bench), left, "{start}");
    }
}

#[test]
fn recovered_segments_get_their_snapshots_again() {
    let mut disk = fixture();
    disk.files.retain(|path, _| path.extension().is_none_or(|extension| extension != "snapshot"));
    let bench = Bench::open(disk, fixture_config(), Checkpoints::default());
    assert_eq!(as_read_by_kafka(bench.close()).files, fixture().files);
}

#[test]
fn truncation_restores_the_producer_state_at_its_offset() {
    let batches = fixture().batches();
    for kept in [0, 1, 25, 60, batches.len() - 1] {
        let offset = batches[kept].header().base_offset;
        let mut model = Producers::default();
        for batch in &batches[..kept] {
            model.replay(batch.header(), &batch.record_bytes());
        }
        let mut expected: Vec<_> = model.states().collect();
        expected.sort_by_key(|state| state.producer_id);
        let mut bench = Bench::open(fixture(), fixture_config(), clean());
        bench.log.truncate_to(bench.now, offset, &mut bench.out, &mut bench.events);
        bench.run();
        assert_eq!(states_of(&bench), expected, "truncated at {offset}");
        for batch in &batches[kept..] {
            bench.log.append(bench.now, &[appended(batch)]).expect("there is room");
            bench.run();
        }
        assert_eq!(states_of(&bench), kafka_states(134));
    }
}

#[test]
fn snapshots_are_deleted_with_their_segments() {
    let mut bench = Bench::open(fixture(), fixture_config(), clean());
    bench.log.delete_records(bench.now, Offset(70), &mut bench.out).expect("it is there");
    bench.run();
    let is_there = |bench: &Bench, name: &str| bench.disk.files.contains_key(&Bench::path(name));
    assert!(is_there(&bench, "00000000000000000042.snapshot.deleted"));
    assert!(is_there(&bench, &snapshot_name(63)));
    assert_eq!(states_of(&bench), kafka_states(134), "deleted producers are remembered");
    bench.now.mono = bench.log.next_timer().expect("files wait");
    bench.log.on_timer(bench.now, &mut bench.out, &mut bench.events);
    bench.run();
    assert!(!bench.disk.files.keys().any(|path| path.to_string_lossy().contains("0042")));
}

#[test]
fn a_file_missing_at_deletion_is_not_unlinked_later() {
    let mut disk = fixture();
    disk.files.remove(&Bench::path(&snapshot_name(42)));
    let mut bench = Bench::open(disk, fixture_config(), clean());
    bench.log.delete_records(bench.now, Offset(70), &mut bench.out).expect("it is there");
    bench.run();
    bench.disk.files.insert(Bench::path(&snapshot_name(42)), b"another's".to_vec());
    bench.now.mono = bench.log.next_timer().expect("files wait");
    bench.log.on_timer(bench.now, &mut bench.out, &mut bench.events);
    bench.run();
    assert_eq!(bench.content(&snapshot_name(42)), b"another's");
}

#[derive(Clone, Debug)]
enum Act {
    /// The next batch of a producer: which, how many records.
    Next(i64, usize),
    /// One of its last batches again: which, how far back.
    Again(i64, usize),
    /// One that leaves a gap.
    Gap(i64),
    /// A new epoch, from sequence 0.
    Bump(i64),
    /// One of the epoch before.
    Old(i64),
    Turn,
    Some(usize),
    Full,
    Close,
    Kill,
    Truncate(usize),
}

fn act() -> impl Strategy<Value = Act> {
    let producer = 0..4_i64;
    prop_oneof![
        12 => (producer.clone(), 1..5_usize).prop_map(|(id, records)| Act::Next(id, records)),
        6 => (producer.clone(), 0..7_usize).prop_map(|(id, back)| Act::Again(id, back)),
        2 => producer.clone().prop_map(Act::Gap),
        1 => producer.clone().prop_map(Act::Bump),
        1 => producer.prop_map(Act::Old),
        6 => Just(Act::Turn),
        4 => (1..4_usize).prop_map(Act::Some),
        1 => Just(Act::Full),
        1 => Just(Act::Close),
        1 => Just(Act::Kill),
        1 => (0..10_usize).prop_map(Act::Truncate),
    ]
}

/// Every batch that is in the log, and nothing else.
#[derive(Debug, Default)]
struct Model {
    batches: Vec<BatchHeader>,
    /// Batches below were appended before the log was opened last.
    opened_at: Offset,
    epochs: BTreeMap<i64, i16>,
}

impl Model {
    fn of(&self, id: i64) -> Vec<BatchHeader> {
        let epoch = ProducerEpoch(*self.epochs.get(&id).unwrap_or(&0));
        let own = self.batches.iter().filter(|batch| batch.producer_id == ProducerId(id));
        let own: Vec<BatchHeader> = own.copied().collect();
        let newest = own.last().map_or(epoch, |batch| batch.producer_epoch);
        own.into_iter().filter(|batch| batch.producer_epoch == newest).collect()
    }

    /// The producer's next epoch and sequence. Sequences start just before they wrap.
    fn next(&self, id: i64) -> (i16, i32) {
        let own = self.of(id);
        own.last().map_or((0, i32::MAX - 5), |batch| {
            (batch.producer_epoch.0, records::increment_sequence(batch.last_sequence(), 1))
        })
    }

    fn truncate_at(&mut self, end: Offset) {
        self.batches.retain(|batch| batch.next_offset() <= end);
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 400,
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    /// Whatever happens to the log: the next batch is taken, the last one is a duplicate, a gap
    /// and an old epoch are refused, and no batch that is in the log is ever taken again.
    #[test]
    fn no_batch_is_stored_twice(acts in proptest::collection::vec(act(), 1..80)) {
        let config = LogConfig { segment_bytes: 700, ..LogConfig::default() };
        let mut bench = Bench::create(config.clone());
        let mut model = Model::default();
        for act in acts {
            match act {
                Act::Next(id, records) => {
                    let (epoch, sequence) = model.next(id);
                    offer(&mut bench, &mut model, (id, epoch), sequence, records)?;
                }
                Act::Bump(id) => {
                    let (epoch, _) = model.next(id);
                    offer(&mut bench, &mut model, (id, epoch + 1), 0, 2)?;
                }
                Act::Again(id, back) => {
                    let own = model.of(id);
                    let Some(batch) = own.iter().rev().nth(back) else { continue };
                    let result = verdict(bench.log.check_producer(batch));
                    let exact = format!("at {}", batch.base_offset);
                    let refused = result.starts_with("after");
                    // Of those that were there when the log was opened a snapshot has the last.
                    let known = back == 0 || back < 5 && batch.base_offset >= model.opened_at;
                    prop_assert!(result == exact || refused && !known, "{result} {back} {batch:?}");
                }
                Act::Gap(id) => {
                    let (epoch, sequence) = model.next(id);
                    let later = records::increment_sequence(sequence, 1);
                    let header = header_of((id, epoch), later, 1);
                    let result = verdict(bench.log.check_producer(&header));
                    let known = !model.of(id).is_empty();
                    prop_assert!(result.starts_with("after") == known, "{result}");
                }
                Act::Old(id) => {
                    let Some(last) = model.of(id).last().copied() else { continue };
                    let header = header_of((id, last.producer_epoch.0 - 1), 0, 1);
                    let result = verdict(bench.log.check_producer(&header));
                    prop_assert!(result.starts_with("epoch"), "{result}");
                }
                Act::Turn => bench.run(),
                Act::Some(count) => bench.run_some(count),
                Act::Full => {
                    bench.disk.failing = Some(("write", IoErrorKind::NoSpace));
                    bench.run();
                    bench.disk.failing = None;
                    if let Some(at) = bench.log.next_timer() {
                        bench.now.mono = bench.now.mono.max(at);
                        bench.log.on_timer(bench.now, &mut bench.out, &mut bench.events);
                    }
                    bench.run();
                    model.truncate_at(bench.log.end_offset());
                }
                Act::Close => {
                    bench.run();
                    let found = Checkpoints { recovery_point: bench.log.end_offset(), ..clean() };
                    bench = Bench::open(bench.close(), config.clone(), found);
                    model.opened_at = bench.log.end_offset();
                }
                Act::Kill => {
                    let recovery_point = bench.log.recovery_point();
                    let found = Checkpoints { recovery_point, ..Checkpoints::default() };
                    bench = Bench::open(bench.disk, config.clone(), found);
                    model.truncate_at(bench.log.end_offset());
                    model.opened_at = bench.log.end_offset();
                }
                Act::Truncate(back) => {
                    let Some(batch) = model.batches.iter().rev().nth(back) else { continue };
                    let offset = batch.base_offset;
                    bench.log.truncate_to(bench.now, offset, &mut bench.out, &mut bench.events);
                    bench.run();
                    model.truncate_at(offset);
                    model.opened_at = offset;
                }
            }
        }
        for id in 0..4 {
            let (epoch, sequence) = model.next(id);
            let next = header_of((id, epoch), sequence, 1);
            prop_assert_eq!(verdict(bench.log.check_producer(&next)), "new");
        }
    }
}

/// Appends a batch that must be taken.
fn offer(
    bench: &mut Bench,
    model: &mut Model,
    producer: (i64, i16),
    sequence: i32,
    records: usize,
) -> Result<(), TestCaseError> {
    let batch = batch_of(bench.log.end_offset(), producer, sequence, records, 0);
    let result = verdict(bench.log.check_producer(batch.header()));
    prop_assert_eq!(result, "new", "{:?}", batch.header());
    if bench.log.append(bench.now, &[appended(&batch)]).is_ok() {
        model.batches.push(*batch.header());
        model.epochs.insert(producer.0, producer.1);
    }
    Ok(())
}

fn forged() -> impl Strategy<Value = ProducerState> {
    let odd = prop_oneof![Just(i64::MIN), Just(i64::MAX), -3..3_i64];
    let sequence = prop_oneof![Just(i32::MIN), Just(i32::MAX), -3..3_i32];
    (0..3_i64, -1..2_i16, sequence.clone(), odd.clone(), sequence, odd.clone(), odd).prop_map(
        |(id, epoch, last_sequence, last_offset, offset_delta, last_timestamp, start)| {
            ProducerState {
                producer_id: ProducerId(id),
                producer_epoch: ProducerEpoch(epoch),
                last_sequence,
                last_offset: Offset(last_offset),
                offset_delta,
                last_timestamp,
                coordinator_epoch: 0,
                transaction_start: (start >= 0).then_some(Offset(start)),
            }
        },
    )
}

proptest! {
    /// A forged snapshot with a valid CRC is harmless.
    #[test]
    fn no_snapshot_makes_a_log_panic(
        states in proptest::collection::vec(forged(), 0..4),
        sent in proptest::collection::vec((0..3_i64, -1..2_i16, 0..3_i32, 1..4_usize), 0..10),
        now_ms in prop_oneof![Just(i64::MIN), Just(i64::MAX), Just(0)],
    ) {
        let snapshot = format_snapshot(states);
        let mut producers = Producers::from_snapshot(Offset(7), &snapshot, now_ms, 1_000).unwrap();
        for (index, (id, epoch, sequence, records)) in (0..).zip(sent) {
            let batch = batch_of(Offset(index * 10), (id, epoch), sequence, records, 0);
            let _ = producers.check(batch.header());
            producers.append(0, batch.header(), &batch.record_bytes());
        }
        producers.roll_back();
        let states: Vec<_> = producers.states().collect();
        let content = format_snapshot(states.clone());
        prop_assert_eq!(parse_snapshot(&content).map(|read| read.len()), Ok(states.len()));
    }
}

#[test]
fn the_fixture_lies_where_the_tests_look() {
    assert!(fixture().files.keys().all(|path| path.starts_with(DIRECTORY)));
    assert_eq!(kafka_states(134).len(), 21);
}

#[test]
fn a_crash_keeps_the_deleted_batches_of_a_recovered_segment_for_deduplication() {
    let mut bench = Bench::create(LogConfig::default());
    let now_ms = bench.now.wall_ms;
    let mut open = BatchBuilder::new(Offset(1), Compression::None)
        .producer(ProducerId(2), ProducerEpoch(0), 0)
        .transactional();
    open.append(&NewRecord { timestamp: now_ms, ..NewRecord::default() });
    let batches = [
        batch_of(Offset(0), (1, 0), 0, 1, now_ms),
        open.build(),
        batch_of(Offset(2), (3, 0), 0, 1, now_ms),
    ];
    for batch in &batches {
        bench.log.append(bench.now, &[appended(batch)]).expect("there is room");
    }
    bench.run();
    for start in [2, 3] {
        let found = Checkpoints { log_start_offset: Offset(start), ..Checkpoints::default() };
        let disk = Disk { files: bench.disk.files.clone(), ..Disk::default() };
        let log = Bench::open(disk, LogConfig::default(), found).log;
        let verdicts = batches.each_ref().map(|it| verdict(log.check_producer(it.header())));
        assert_eq!(verdicts, ["at 0", "at 1", "at 2"], "from {start}");
        assert!(log.producers().all(|it| it.transaction_start.is_none()), "from {start}");
    }
}

#[test]
fn a_crash_keeps_the_producers_of_deleted_segments_for_deduplication() {
    let config = LogConfig { segment_bytes: 100, ..LogConfig::default() };
    let mut bench = Bench::create(config.clone());
    let batches = [0, 1].map(|it| batch_of(Offset(it), (it + 1, 0), 0, 1, bench.now.wall_ms));
    for batch in &batches {
        bench.log.append(bench.now, &[appended(batch)]).expect("there is room");
        bench.run();
    }
    bench.log.delete_records(bench.now, Offset(1), &mut bench.out).expect("it is there");
    bench.run();
    assert!(!bench.disk.files.contains_key(&Bench::path("00000000000000000000.log")));
    let found = Checkpoints { log_start_offset: Offset(1), ..Checkpoints::default() };
    let log = Bench::open(Disk { files: bench.disk.files, ..Disk::default() }, config, found).log;
    assert_eq!(batches.map(|it| verdict(log.check_producer(it.header()))), ["at 0", "at 1"]);
}
