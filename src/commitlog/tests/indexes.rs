//! The indexes of the active segment, of which only the newest entries are in memory.

use base::Random;
use io_api::Tuning;

use super::*;
use crate::index::SegmentIndex;
use crate::step::{LogStep, RETRY_BACKOFF, Step};

const FILES: [&str; 2] = ["00000000000000000000.index", "00000000000000000000.timeindex"];

/// Every batch but the first has an entry in both indexes.
fn config() -> LogConfig {
    LogConfig { index_interval_bytes: 0, ..LogConfig::default() }
}

/// Appends batches of one record, whose timestamp is ten times its offset, a few in each turn.
fn append(bench: &mut Bench, batches: usize, value_bytes: usize) {
    for index in 0..batches {
        bench.append(1, value_bytes, 10 * bench.log.end_offset().0).expect("there is room");
        if index % 50 == 49 {
            bench.run();
        }
    }
    bench.run();
}

/// Asserts that every segment's files are a prefix of its indexes. Returns the missing bytes.
#[track_caller]
fn missing_bytes(disk: &Disk) -> usize {
    let logs = disk.files.iter().filter(|(path, _)| path.extension() == Some("log".as_ref()));
    let missing = logs.map(|(path, content)| {
        let (mut index, mut position) = (SegmentIndex::default(), 0);
        for batch in Batches::new(Bytes::from(content.clone())).map_while(Result::ok) {
            index.add(Offset(base_of(path)), batch.header(), position, 0);
            position += batch.size() as u32;
        }
        index.add_largest_time();
        let parts = index.parts(index.entries()).map(|part| {
            let mut file = &disk.files[&path.with_extension(&part.extension[1..])][..];
            // Closing a segment of one batch adds a time entry for that batch.
            if part.extension == ".timeindex" && file.len() > 12 && file[8..12] == [0; 4] {
                file = &file[12..];
            }
            assert!(part.content.starts_with(file), "{path:?} {}", part.extension);
            part.content.len() - file.len()
        });
        parts.iter().sum::<usize>()
    });
    missing.sum()
}

#[track_caller]
fn assert_searchable(bench: &mut Bench) {
    let end = bench.log.end_offset().0;
    for offset in (0..end).step_by(97).chain([end - 1]) {
        let plan = bench.read(read_at(offset, 1)).expect("the log has it");
        let first = Batches::new(bench.bytes_of(&plan)).next().expect("one").expect("whole");
        assert_eq!(first.header().base_offset, Offset(offset));
        bench.log.find_timestamp(10 * offset - 5, &mut bench.out);
        bench.run();
        let Some(LogEvent::TimestampFound { found, .. }) = bench.events.last() else { panic!() };
        assert_eq!(found.map(|it| it.offset), Some(Offset(offset)));
    }
}

#[test]
fn entries_go_to_the_files_as_the_segment_grows() {
    let mut bench = Bench::create(config());
    for _ in 0..10 {
        append(&mut bench, 300, 10);
        assert!(bench.log.index_entries_in_memory() < 256);
        assert!(missing_bytes(&bench.disk) < 256 * 20);
    }
    assert_searchable(&mut bench);
    assert_eq!(missing_bytes(&bench.close()), 0);
}

#[test]
fn recent_batches_are_read_without_an_effect_after_their_entries_have_left_memory() {
    let mut bench = Bench::create(config());
    append(&mut bench, 300, 5_000);
    assert_eq!(bench.log.index_entries_in_memory(), 1);
    for offset in 50..300 {
        let request = ReadRequest { up_to: Offset(offset + 1), ..read_at(offset, 1 << 20) };
        assert!(matches!(bench.log.read(request, &mut bench.out), Ok(Read::Plan(_))));
    }
    assert!(bench.out.is_empty());
}

#[test]
fn a_clean_start_reads_only_the_ends_of_the_indexes() {
    let mut bench = Bench::create(config());
    append(&mut bench, 5_000, 100);
    let mut bench = Bench::open(bench.close(), config(), clean());
    assert!(bench.disk.bytes_read < 2_000, "{}", bench.disk.bytes_read);
    assert_eq!(bench.log.index_entries_in_memory(), 1);
    // The lookup reads a block of the index, and one of the log.
    bench.read(read_at(4_000, 1)).expect("the log has it");
    assert!(bench.disk.bytes_read < 100_000, "{}", bench.disk.bytes_read);
    append(&mut bench, 400, 100);
    assert_searchable(&mut bench);
    assert_eq!(missing_bytes(&bench.close()), 0);
}

#[test]
fn a_reader_that_passes_a_block_of_the_index_gets_the_next_without_a_binary_search() {
    let mut bench = Bench::create(config());
    append(&mut bench, 9_000, 100);
    let mut bench = Bench::open(bench.close(), config(), clean());
    let reads = [1, 1_500].map(|offset| {
        let before = bench.disk.count("read");
        bench.read(read_at(offset, 1)).expect("the log has it");
        bench.disk.count("read") - before
    });
    assert_eq!(reads, [5, 2]);
}

/// The driver orders only the effects that share a file reference.
#[test]
fn a_slow_creation_or_write_of_an_index_does_not_undo_a_later_one() {
    let is_slow: [fn(&FileEffect<LogStep>) -> bool; 2] = [
        |effect| match effect {
            FileEffect::Truncate { token: LogStep(Step::CreateSegment), file, .. } => {
                file.path().extension() != Some("log".as_ref())
            }
            _ => false,
        },
        |effect| matches!(effect, FileEffect::Truncate { token: LogStep(Step::Index), .. }),
    ];
    for is_slow in is_slow {
        let mut bench = Bench::create(LogConfig { segment_bytes: 30_000, ..config() });
        let mut slow = Vec::new();
        for offset in 0..700 {
            bench.append(1, 10, 10 * offset).expect("there is room");
            bench.log.flush_turn(bench.now, &mut bench.out);
            while !bench.out.is_empty() {
                slow.extend(bench.out.extract_if(.., |effect| is_slow(effect)));
                bench.run_some(1);
            }
        }
        assert!(!slow.is_empty() && bench.log.segment_count() == 2);
        bench.out.append(&mut slow);
        bench.run();
        assert_eq!(missing_bytes(&bench.close()), 0);
    }
}

#[test]
fn a_retention_check_reads_one_entry_of_each_sealed_segment() {
    let config = LogConfig { segment_bytes: 20_000, ..config() };
    let mut bench = Bench::create(config.clone());
    append(&mut bench, 1_000, 100);
    let mut bench = Bench::open(bench.close(), config, clean());
    let before = bench.disk.bytes_read;
    for is_unfinished in [true, false] {
        let Bench { log, now, out, events, .. } = &mut bench;
        assert_eq!(log.apply_retention(*now, Offset(1_000), out, events), is_unfinished);
        bench.run();
    }
    assert_eq!(bench.disk.bytes_read - before, 12 * (bench.log.segment_count() - 1));
}

#[test]
fn the_entries_in_the_files_count_towards_a_full_index() {
    let config = LogConfig { segment_index_bytes: 12 * 600, ..config() };
    let mut bench = Bench::create(config.clone());
    append(&mut bench, 400, 10);
    let mut bench = Bench::open(bench.close(), config, clean());
    append(&mut bench, 400, 10);
    assert!(bench.disk.files.contains_key(&Bench::path("00000000000000000600.log")));
}

#[test]
fn padding_and_stale_entries_are_removed_by_the_first_write() {
    for (filler, found) in [(0, clean()), (0xff, Checkpoints::default())] {
        let mut bench = Bench::create(config());
        append(&mut bench, 500, 10);
        let mut disk = bench.close();
        for name in FILES {
            disk.files.get_mut(&Bench::path(name)).expect("it is there").resize(24_000, filler);
        }
        let mut bench = Bench::open(disk, config(), found);
        append(&mut bench, 300, 10);
        assert!(missing_bytes(&bench.disk) < 256 * 20);
        assert_searchable(&mut bench);
    }
}

#[test]
fn recovery_writes_the_entries_while_it_reads_the_segment() {
    let mut bench = Bench::create(config());
    append(&mut bench, 20_000, 100);
    for name in FILES {
        bench.disk.files.insert(Bench::path(name), Vec::new());
    }
    let mut out = Vec::new();
    let log = Log::open(harness::params(config()), Checkpoints::default(), &mut out);
    let (mut bench, mut stored) = (Bench { log, out, ..bench }, 0);
    while bench.log.state() == LogState::Opening {
        stored = bench.content(FILES[0]).len() / 8;
        bench.run_some(1);
    }
    assert!(stored > 8_000, "{stored}");
    bench.run();
    assert_eq!((bench.log.index_entries_in_memory(), missing_bytes(&bench.disk)), (1, 0));
}

#[test]
fn a_full_disk_keeps_the_entries_in_memory_and_the_log_open() {
    let mut bench = Bench::create(config());
    append(&mut bench, 20_000, 100);
    let mut disk = bench.disk;
    disk.failing = Some(("write", IoErrorKind::NoSpace));
    let mut bench = Bench::open(disk, config(), Checkpoints::default());
    assert_eq!(bench.log.state(), LogState::Open);
    assert_eq!(bench.log.index_entries_in_memory(), 19_999);
    bench.disk.failing = None;
    append(&mut bench, 300, 100);
    assert_eq!((bench.log.index_entries_in_memory(), missing_bytes(&bench.disk)), (1, 0));
}

#[test]
fn any_other_error_of_an_index_write_fails_the_log() {
    let mut bench = Bench::create(config());
    append(&mut bench, 250, 10);
    (0..10).for_each(|_| _ = bench.append(1, 10, 9_000));
    while bench.log.written_end_offset() < bench.log.end_offset() {
        bench.run_some(1);
    }
    assert!(!bench.log.is_quiescent(), "the directory must not be renamed");
    bench.disk.failing = Some(("write", IoErrorKind::Other));
    bench.run();
    assert_eq!(bench.log.state(), LogState::Failed);
}

/// With tiny buffers, index writes overlap with rolls, rollbacks, truncations and restarts.
#[test]
fn the_files_match_the_batches_after_any_sequence_of_operations() {
    for seed in 0..60 {
        let mut random = Random::new(seed);
        let tuning = Tuning::random(&mut random);
        let config = LogConfig { segment_bytes: 4_000, tuning, ..config() };
        let mut bench = Bench::create(config.clone());
        for _ in 0..250 {
            let end = bench.log.end_offset();
            match random.below(50) {
                0 => bench = Bench::open(bench.close(), config.clone(), clean()),
                1 => bench = Bench::open(bench.disk, config.clone(), Checkpoints::default()),
                2 => {
                    let offset = Offset((end.0 - random.below(20) as i64).max(0));
                    bench.log.truncate_to(bench.now, offset, &mut bench.out, &mut bench.events);
                    bench.run();
                }
                3 => {
                    bench.disk.failing = Some(("write", IoErrorKind::NoSpace));
                    bench.run_some(3);
                    bench.disk.failing = None;
                    bench.now.mono = bench.now.mono + RETRY_BACKOFF;
                    bench.log.on_timer(bench.now, &mut bench.out, &mut bench.events);
                    bench.run();
                }
                4..20 => bench.run_some(2),
                _ => drop(bench.append(1, 10, 10 * end.0)),
            }
        }
        bench.run();
        if bench.log.end_offset() > Offset(0) {
            assert_searchable(&mut bench);
        }
        assert_eq!(missing_bytes(&bench.close()), 0, "seed {seed}");
    }
}

/// The checkpoint of a clean shutdown names the log end, and outlasts a crash soon after the start.
/// Kafka also leaves padding then.
#[test]
fn a_segment_that_is_rolled_at_the_recovery_point_keeps_its_largest_timestamp() {
    for (batches, padding) in [(1_501, 0), (21, 120)] {
        let config = LogConfig { index_interval_bytes: 1_000, segment_ms: 1 << 20, ..config() };
        let mut bench = Bench::create(config.clone());
        append(&mut bench, batches, 200);
        append(&mut bench, 2, 10);
        let (end, mut disk) = (bench.log.end_offset(), bench.close());
        for name in FILES {
            disk.files.get_mut(&Bench::path(name)).expect("it is there").extend(vec![0; padding]);
        }
        let crashed = Checkpoints { recovery_point: end, ..Checkpoints::default() };
        let mut bench = Bench::open(disk, config.clone(), crashed);
        bench.log.pace_maintenance();
        bench.append(1, 10, 1 << 30).expect("there is room");
        bench.run();
        assert!(bench.log.awaits_maintenance(), "the rolled segment is not sealed");
        let mut bench = Bench::open(bench.disk, config.clone(), crashed);
        bench.log.find_timestamp(10 * (end.0 - 1), &mut bench.out);
        bench.run();
        let Some(LogEvent::TimestampFound { found, .. }) = bench.events.last() else { panic!() };
        assert_eq!(found.map(|it| it.offset), Some(end.plus(-1)), "{padding}");
    }
}

#[test]
fn a_log_that_ends_at_the_recovery_point_opens_on_a_full_disk() {
    let mut bench = Bench::create(config());
    append(&mut bench, 100, 10);
    let disk = Disk { failing: Some(("write", IoErrorKind::NoSpace)), ..bench.close() };
    let crashed = Checkpoints { recovery_point: Offset(100), ..Checkpoints::default() };
    assert_searchable(&mut Bench::open(disk, config(), crashed));
}

#[test]
fn new_settings_do_not_change_the_tuning() {
    let effects = |is_reconfigured: bool, seed| {
        let tuning = Tuning::random(&mut Random::new(seed));
        let mut bench = Bench::create(LogConfig { tuning, ..config() });
        append(&mut bench, 300, 10);
        if is_reconfigured {
            bench.log.set_config(config());
        }
        bench.log.truncate_to(bench.now, Offset(299), &mut bench.out, &mut bench.events);
        bench.run();
        bench.disk.performed
    };
    (0..8).for_each(|seed| assert_eq!(effects(true, seed), effects(false, seed)));
}
