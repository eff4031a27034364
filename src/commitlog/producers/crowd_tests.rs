//! Logs with many producers: the idle ones, their expiry in slices, and large snapshots.

use base::wire::{ARRAY_ELEMENTS_MAX, Message};
use io_api::IoErrorKind;
use proptest::prelude::*;
use records::files::ProducerSnapshot;

use super::snapshot::SLICE_ENTRIES;
use super::tests::{append_abort, batch_of, header_of, snapshot_name, states_of, verdict};
use super::*;
use crate::LogConfig;
use crate::tests::harness::{Bench, appended, clean};

const DAY_MS: i64 = 86_400_000;

/// The producer writes one record at `now_ms`, whose offset is derived from its id.
fn write(producers: &mut Producers, now_ms: i64, id: i64, sequence: i32) {
    let batch = batch_of(Offset(id * 10 + i64::from(sequence)), (id, 0), sequence, 1, now_ms);
    producers.append(now_ms, batch.header(), &Bytes::new());
    producers.written(Offset(i64::MAX));
}

fn retry(producers: &Producers, id: i64, sequence: i32) -> String {
    verdict(producers.check(&header_of((id, 0), sequence, 1)))
}

/// Runs a check in the smallest slices. Returns how many expired early, and the oldest write.
fn expire(producers: &mut Producers, now_ms: i64, early_before_ms: Option<i64>) -> (usize, i64) {
    let (expiry, mut early) = (Expiry { now_ms, expiration_ms: DAY_MS, early_before_ms }, 0);
    loop {
        let (count, progress) = (producers.count(), producers.expire_slice(expiry, &mut 1));
        assert!(count - producers.count() <= 512, "a slice is small");
        early += progress.expired_early;
        if let Some(oldest_ms) = progress.oldest_ms {
            return (early, oldest_ms);
        }
    }
}

#[test]
fn a_flood_of_producers_takes_little_memory_and_none_is_forgotten() {
    let mut producers = Producers::default();
    // Each broker assigns ids from its own block, so they do not ascend.
    let ids = || (0..30_000).map(|it| it % 3 * 1_000_000 + it / 3);
    ids().for_each(|id| write(&mut producers, 0, id, 0));
    assert_eq!((producers.count(), producers.writer_count()), (30_000, 30_000));
    assert!(producers.active.len() <= ADDED_MAX && producers.bytes() < 30_000 * 60);
    assert!(ids().all(|id| retry(&producers, id, 0) == format!("at {}", id * 10)));
    assert_eq!(expire(&mut producers, DAY_MS, None), (0, i64::MAX));
    assert_eq!((producers.count(), producers.writer_count(), producers.bytes()), (0, 0, 0));
}

#[test]
fn earlier_batches_are_kept_unless_memory_is_short_and_a_retry_is_unlikely() {
    // The producers, their idle time, whether memory is short, and the result of a retry.
    for (count, idle_ms, is_short, expected) in [
        (1_001, RETRY_WINDOW_MS - 1, true, "at 0"),
        (1_001, RETRY_WINDOW_MS, false, "at 0"),
        (1_001, DAY_MS - 1, false, "at 0"),
        (1, RETRY_WINDOW_MS, true, "after 1"),
    ] {
        let mut producers = Producers::default();
        (0..count).for_each(|id| (0..2).for_each(|it| write(&mut producers, 0, id, it)));
        expire(&mut producers, idle_ms, is_short.then_some(i64::MIN));
        let retries = [0, 1, 2].map(|sequence| retry(&producers, 0, sequence));
        assert_eq!(retries, [expected, "at 1", "new"], "{count} {idle_ms}");
    }
}

#[test]
fn early_expiry_spares_open_transactions_and_producers_that_may_retry() {
    let mut producers = Producers::default();
    let mut builder = records::BatchBuilder::new(Offset(0), records::Compression::None)
        .producer(ProducerId(9_999), base::ProducerEpoch(0), 0)
        .transactional();
    builder.append(&records::NewRecord::default());
    producers.append(0, builder.build().header(), &Bytes::new());
    (0..3_000).for_each(|id| write(&mut producers, id, id, 0));
    let now_ms = RETRY_WINDOW_MS + 1_999;
    assert_eq!(expire(&mut producers, now_ms, None), (0, 0));
    assert_eq!(expire(&mut producers, now_ms, Some(700)), (700, 700));
    assert_eq!(expire(&mut producers, now_ms, Some(i64::MAX)), (1_300, 2_000));
    assert_eq!(producers.first_unstable(Offset(i64::MAX)), Some(Offset(0)));
    assert_eq!((producers.count(), retry(&producers, 9_999, 0).as_str()), (1_001, "at 0"));
}

proptest! {
    /// Appends, markers and rollbacks have the same effect whether or not producers become idle.
    #[test]
    fn idleness_changes_no_state(acts in proptest::collection::vec((0..8_u8, 0..3_i64), 1..60)) {
        let mut both = [Producers::default(), Producers::default()];
        for (offset, (act, id)) in (1..).map(Offset).zip(acts) {
            let last = both[0].state(ProducerId(id));
            let epoch = last.map_or(0, |it| it.producer_epoch.0);
            let sequence = last.map_or(-1, |it| it.last_sequence);
            let batch = batch_of(offset, (id, epoch), sequence + 1, 1, offset.0);
            for producers in &mut both {
                match act {
                    0 => producers.roll_back(),
                    1 => producers.written(Offset(i64::MAX)),
                    2 | 3 => append_abort(producers, id, epoch + i16::from(act - 2)),
                    _ => drop(producers.append(0, batch.header(), &Bytes::new())),
                }
            }
            both[1].demote(usize::MAX, |_| true);
            let [plain, idle] = both.each_ref().map(|it| {
                let of = |id| {
                    let check = |back| it.check(&header_of((id, epoch), 0.max(sequence - back), 1));
                    (it.state(ProducerId(id)), Vec::from_iter((-1..7).map(check)))
                };
                ([0, 1, 2].map(of), it.count(), it.writer_count())
            });
            prop_assert_eq!(plain, idle);
        }
    }
}

fn crowded_log(count: i64) -> Bench {
    let mut bench = Bench::create(LogConfig::default());
    for id in 0..count {
        let batch = batch_of(Offset(id), (id, 0), 0, 1, bench.now.wall_ms);
        bench.log.append(bench.now, &[appended(&batch)]).expect("there is room");
        if id % 1_000 == 0 {
            bench.run();
        }
    }
    bench.run();
    bench
}

#[test]
fn a_large_snapshot_is_written_and_read_in_slices() {
    // The last read of this file is empty.
    let count = 2 * SLICE_ENTRIES;
    let bench = crowded_log(count as i64);
    let (states, writes) = (states_of(&bench), bench.disk.count("write"));
    let mut disk = bench.close();
    assert!(disk.count("write") >= writes + 4);
    let path = Bench::path(&snapshot_name(count as i64));
    let mut reader = Reader::new(Bytes::from(disk.files[&path].clone()).slice(2..));
    let by_schema = ProducerSnapshot::decode(&mut reader, 1).expect("it has Kafka's format");
    assert_eq!((by_schema.producer_entries.len(), reader.remaining()), (count, 0));
    for is_damaged in [false, true] {
        *disk.files.get_mut(&path).unwrap().last_mut().unwrap() ^= u8::from(is_damaged);
        let bench = Bench::open(disk.clone(), LogConfig::default(), clean());
        assert_eq!(states_of(&bench), states);
        assert_eq!(bench.disk.count("write") > disk.count("write"), is_damaged);
    }
}

#[test]
fn a_snapshot_has_the_state_at_its_offset_and_survives_a_full_disk() {
    let mut producers = Producers::default();
    (0..10_000).for_each(|id| write(&mut producers, 0, id, 0));
    let expected = format_snapshot(producers.states().collect());
    let content = producers.snapshot(Offset(1)).expect("it is the first").content;
    (0..5_000).for_each(|id| write(&mut producers, 0, 2 * id, 1));
    let (mut disk, path) = (crate::tests::harness::Disk::default(), Bench::path("1.snapshot"));
    for fails_after in [3, usize::MAX] {
        let (mut out, mut result) = (Vec::new(), Ok(false));
        let mut writer = SnapshotWriter::start(path.clone(), content.clone(), (), &mut out);
        for step in 0..100 {
            if out.is_empty() {
                break;
            }
            disk.failing = (step >= fails_after).then_some(("write", IoErrorKind::NoSpace));
            let (_, outcome) = disk.perform(out.remove(0)).expect("it has an outcome");
            assert_eq!(result.map_err(|it: io_api::IoError| it.kind), Ok(false));
            result = writer.on_done(outcome.done(), (), &mut out);
        }
        let is_written = fails_after == usize::MAX;
        assert_eq!((result.is_ok(), disk.files.contains_key(&path)), (is_written, is_written));
    }
    let written = parse_snapshot(&disk.files[&path].clone().into()).expect("it is valid");
    assert_eq!(format_snapshot(written), expected);
}

#[test]
fn a_snapshot_may_exceed_the_limit_of_an_array() {
    let count = ARRAY_ELEMENTS_MAX + 1;
    let (mut bytes, state) = (snapshot::header(count), Entry::default().state(ProducerId(7)));
    snapshot::put_entry(&mut bytes, &state);
    bytes.extend(bytes[SNAPSHOT_HEADER_BYTES..].repeat(count - 1));
    let crc = records::crc_of(&bytes[snapshot::CRC_AT.end..]);
    bytes[snapshot::CRC_AT].copy_from_slice(&crc.to_be_bytes());
    assert_eq!(parse_snapshot(&bytes.into()).map(|it| it.len()), Ok(count));
}
