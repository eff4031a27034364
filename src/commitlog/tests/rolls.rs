//! The time between a roll and the sealing of the segment, and gaps between segments.

use super::*;
use crate::Case;

fn config() -> LogConfig {
    LogConfig { segment_bytes: 300, ..LogConfig::default() }
}

/// Appends a batch that fills a segment.
fn append_at(bench: &mut Bench, offset: i64, timestamp: i64) {
    let batch = batch(Offset(offset), 2, 70, timestamp);
    bench.log.append(bench.now, &[appended(&batch)]).expect("there is room");
}

fn cases(bench: &Bench) -> Cases {
    let [LogEvent::Opened(cases)] = bench.events[..] else { panic!("{:?}", bench.events) };
    cases
}

fn find(bench: &mut Bench, timestamp: i64) -> Option<i64> {
    bench.log.find_timestamp(timestamp, &mut bench.out);
    bench.run();
    match bench.events.last() {
        Some(LogEvent::TimestampFound { found, .. }) => found.map(|it| it.offset.0),
        other => panic!("{other:?}"),
    }
}

#[test]
fn pacing_defers_one_seal_unless_something_waits_for_it() {
    type Action = fn(&mut Bench);
    let is_sealed: [(Action, bool); 5] = [
        (|_| {}, false),
        (|it| it.log.maintain(it.now, &mut it.out), true),
        (|it| _ = it.log.request_sync(&mut it.out), true),
        (|it| append_at(it, 4, 1_000), true),
        (|it| it.log.close(it.now, &mut it.out, &mut it.events), true),
    ];
    for (case, (act, expected)) in is_sealed.into_iter().enumerate() {
        let mut bench = Bench::create(config());
        bench.log.pace_maintenance();
        [0, 2].into_iter().for_each(|offset| append_at(&mut bench, offset, 1_000));
        bench.run();
        assert_eq!([(); 2].map(|()| bench.log.take_maintenance_request()), [true, false]);
        assert_eq!(bench.disk.count("write back"), 0, "the owner paces that too");
        for _segment in 0..2 {
            bench.log.write_back(&mut bench.out);
            bench.run();
        }
        assert_eq!(bench.log.dirty_bytes(), 0, "write-back does not wait for the seal");
        act(&mut bench);
        bench.run();
        assert_eq!(bench.log.recovery_point() >= Offset(2), expected, "case {case}");
    }
}

#[test]
fn one_turn_covers_the_write_back_and_the_seal() {
    let mut bench = Bench::create(config());
    bench.log.pace_maintenance();
    [0, 2].into_iter().for_each(|offset| append_at(&mut bench, offset, 1_000));
    bench.run();
    assert!(bench.log.take_maintenance_request());
    bench.log.maintain(bench.now, &mut bench.out);
    while bench.log.recovery_point() < Offset(2) {
        assert!(bench.log.is_maintaining() && !bench.log.take_maintenance_request());
        bench.run_some(1);
    }
    assert_eq!((bench.disk.count("write back"), bench.log.is_maintaining()), (1, false));
}

#[test]
fn pacing_defers_one_segment_deletion() {
    let mut bench = Bench::create(config());
    [0, 2, 4, 6].into_iter().for_each(|offset| append_at(&mut bench, offset, 1_000));
    bench.run();
    bench.log.pace_maintenance();
    bench.log.delete_records(bench.now, Offset(6), &mut bench.out).expect("it is in range");
    bench.run();
    assert_eq!((bench.log.segment_count(), bench.log.take_maintenance_request()), (2, true));
    assert!(!bench.log.is_quiescent(), "a move must wait for the deletion");
    bench.log.maintain(bench.now, &mut bench.out);
    assert!(bench.log.is_maintaining());
    bench.run();
    assert_eq!((bench.log.segment_count(), bench.log.is_maintaining()), (1, false));
    assert!(bench.log.is_quiescent());
}

#[test]
fn a_kill_at_any_step_keeps_the_batches_behind_a_replicated_gap() {
    let far = i64::from(i32::MAX) + 100;
    let mut bench = Bench::create(config());
    for offset in [1, 5, 9, far, far + 7] {
        append_at(&mut bench, offset, 1_000);
    }
    bench.at_every_step(|log, disk| {
        let recovered = Bench::open(disk, config(), Checkpoints::default());
        assert!(!cases(&recovered).contains(Case::BatchesMissing));
        // The end of the last batch, if the log has only just skipped to `far`.
        let written = Some(log.written_end_offset().0).filter(|end| *end != far).unwrap_or(11);
        assert_eq!(recovered.log.end_offset().0.min(written), written);
    });
    assert_eq!(bench.consume(Offset(0), Offset(far + 9), 1_000).len(), 5);
}

#[test]
fn a_write_beyond_a_wide_gap_starts_the_seal_that_it_waits_for() {
    for earlier in [&[][..], &[0]] {
        let (mut bench, far) = (Bench::create(config()), i64::from(i32::MAX) + 100);
        bench.log.pace_maintenance();
        earlier.iter().for_each(|offset| append_at(&mut bench, *offset, 1_000));
        bench.run();
        append_at(&mut bench, far, 1_000);
        assert!(bench.log.needs_flush(), "the owner flushes no other log");
        bench.run();
        assert_eq!(bench.log.written_end_offset(), Offset(far + 2));
    }
}

#[test]
fn a_seal_that_a_full_disk_has_refused_outlasts_a_rename() {
    let mut bench = Bench::create(config());
    bench.disk.failing = Some(("sync", IoErrorKind::NoSpace));
    [0, 2].into_iter().for_each(|offset| append_at(&mut bench, offset, 1_000));
    bench.run();
    assert!(bench.log.is_out_of_space());
    bench.disk.failing = None;
    bench.log.rename("t-0.moved", &mut bench.out);
    bench.run();
    bench.run_timer();
    bench.log.resume();
    bench.run_timer();
    assert_eq!(bench.log.recovery_point(), Offset(2));
}

#[test]
fn a_power_loss_before_the_sync_ends_the_log_at_the_gap_under_any_policy() {
    for compact in [false, true] {
        let config = LogConfig { compact, ..config() };
        let mut bench = Bench::create(config.clone());
        let syncs = bench.disk.count("sync");
        append_at(&mut bench, 0, 1_000);
        append_at(&mut bench, 2, 1_000);
        let mut crashes = 0;
        bench.at_every_step(|log, mut disk| {
            if log.written_end_offset() == Offset(4) && disk.count("sync") == syncs {
                disk.files.insert(Bench::path("00000000000000000000.log"), Vec::new());
                let recovered = Bench::open(disk, config.clone(), Checkpoints::default());
                assert_eq!(recovered.log.end_offset(), Offset(0), "compact: {compact}");
                crashes += 1;
            }
        });
        assert!(crashes > 0);
    }
}

/// Kafka and release 486841b start a segment at its first batch.
#[test]
fn a_gap_after_a_sealed_segment_is_kept_and_one_without_a_snapshot_is_not() {
    let mut bench = Bench::create(config());
    append_at(&mut bench, 0, 1_000);
    bench.run();
    bench.log.skip_to(bench.now, Offset(5), &mut bench.out);
    append_at(&mut bench, 5, 1_000);
    bench.run();
    let recovered = Bench::open(bench.disk.clone(), config(), Checkpoints::default());
    assert_eq!(recovered.log.end_offset(), Offset(7));
    bench.disk.files.remove(&Bench::path("00000000000000000005.snapshot")).expect("it is sealed");
    let recovered = Bench::open(bench.disk, config(), Checkpoints::default());
    assert_eq!(recovered.log.end_offset(), Offset(2));
}

#[test]
fn the_recovery_point_waits_for_the_indexes_and_the_snapshot() {
    let mut bench = Bench::create(config());
    append_at(&mut bench, 0, 1_000);
    bench.log.request_sync(&mut bench.out);
    bench.run();
    append_at(&mut bench, 2, 2_000);
    bench.at_every_step(|log, disk| {
        let has_snapshot = disk.files.contains_key(&Bench::path("00000000000000000002.snapshot"));
        let has_index = !disk.files[&Bench::path("00000000000000000000.timeindex")].is_empty();
        assert!(has_index || !has_snapshot, "the snapshot comes last");
        assert!(has_snapshot || log.recovery_point() == Offset(0));
    });
    assert_eq!(bench.log.recovery_point(), Offset(2));

    bench.log.request_sync(&mut bench.out);
    bench.run();
    append_at(&mut bench, 4, 3_000);
    bench.log.fail();
    assert_eq!(bench.log.recovery_point(), Offset(2), "a failed log seals nothing");
}

#[test]
fn an_unsealed_segment_below_an_older_releases_recovery_point_is_recovered() {
    let mut bench = Bench::create(config());
    append_at(&mut bench, 0, 1_000);
    append_at(&mut bench, 2, 2_000);
    bench.run();
    bench.disk.files.insert(Bench::path("00000000000000000000.timeindex"), Vec::new());
    let found = Checkpoints { recovery_point: Offset(2), ..Checkpoints::default() };
    assert_eq!(find(&mut Bench::open(bench.disk, config(), found), 1_001), Some(1));
}

#[test]
fn a_timestamp_is_found_in_a_segment_that_is_not_sealed_yet() {
    let mut bench = Bench::create(config());
    append_at(&mut bench, 0, 1_000);
    append_at(&mut bench, 2, 2_000);
    while bench.log.written_end_offset() < Offset(4) {
        bench.run_some(1);
    }
    let sealing = std::mem::take(&mut bench.out);
    assert!(!sealing.is_empty());
    assert_eq!([1_001, 1_002].map(|it| find(&mut bench, it)), [Some(1), Some(2)]);
}

#[test]
fn a_timestamp_search_continues_behind_a_match_below_the_log_start() {
    let mut bench = Bench::create(config());
    for timestamp in [5_000, 1_000] {
        bench.append(1, 50, timestamp).expect("there is room");
    }
    append_at(&mut bench, 2, 6_000);
    bench.run();
    assert_eq!(bench.log.segment_count(), 2);
    bench.log.delete_records(bench.now, Offset(1), &mut bench.out).expect("it is in range");
    assert_eq!(find(&mut bench, 4_000), Some(2));
}

#[test]
fn each_segment_rolls_earlier_by_its_own_part_of_the_jitter() {
    // A jitter above the roll time counts as the roll time.
    for (segment_jitter_ms, shortest, mean) in [(0, 101, 101), (50, 52, 76), (86_400_000, 2, 51)] {
        let config = LogConfig { segment_ms: 100, segment_jitter_ms, ..LogConfig::default() };
        let mut bench = Bench::create(config);
        for timestamp in 0..10_000 {
            bench.append(1, 1, timestamp).expect("there is room");
            bench.run();
        }
        let logs = bench.disk.files.keys().filter(|it| it.extension() == Some("log".as_ref()));
        let base = |path: &std::path::PathBuf| path.file_stem()?.to_str()?.parse::<i64>().ok();
        let bases = Vec::from_iter(logs.filter_map(base));
        let lengths = Vec::from_iter(bases.windows(2).map(|pair| pair[1] - pair[0]));
        assert!(lengths.iter().all(|it| (shortest..=101).contains(it)), "{lengths:?}");
        let found = lengths.iter().sum::<i64>() / lengths.len() as i64;
        assert!(found.abs_diff(mean) <= 6, "{segment_jitter_ms}: {lengths:?}");
    }
}
