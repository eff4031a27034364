//! Reads that end before their files do.

use super::*;

#[test]
fn recovery_changes_no_file_that_it_cannot_read_to_its_end() {
    let intact = harness::kafka_log("producers-0");
    for found in [clean(), Checkpoints::default()] {
        let expected = Bench::open(intact.clone(), LogConfig::default(), found).disk.files;
        for (path, content) in &intact.files {
            for end in [0, content.len() / 2] {
                let disk = Disk { false_end: Some((path.clone(), end)), ..intact.clone() };
                let Bench { disk, events, .. } = Bench::open(disk, LogConfig::default(), found);
                match events[..] {
                    [LogEvent::Failed { .. }] => {
                        assert!(disk.files[path] == *content, "{path:?} at {end}");
                        assert!(disk.batches() == intact.clone().batches(), "{path:?} at {end}");
                    }
                    _ => assert!(disk.files == expected, "{path:?} at {end}: {events:?}"),
                }
            }
        }
    }
}

#[test]
fn a_truncation_fails_if_it_cannot_read_up_to_its_offset() {
    let mut bench = Bench::open(fixture(), fixture_config(), clean());
    bench.disk.false_end = Some((Bench::path("00000000000000000000.log"), 0));
    assert_eq!(bench.read(read_at(5, 1)).err(), Some(ReadError::Corrupt));
    bench.log.truncate_to(bench.now, Offset(5), &mut bench.out, &mut bench.events);
    bench.run();
    assert_eq!(bench.log.state(), LogState::Failed);
    assert!(bench.disk.batches() == fixture().batches());
}

#[test]
fn recovery_rewrites_a_range_that_only_the_page_cache_has_once() {
    let open = |failing_uncached_reads| {
        let config = LogConfig { is_durable: true, ..fixture_config() };
        Bench::open(Disk { failing_uncached_reads, ..fixture() }, config, Checkpoints::default())
    };
    let [intact, rewritten, failed] = [0, 1, 2].map(open);
    assert_eq!(rewritten.disk.count("write"), intact.disk.count("write") + 1);
    assert!(rewritten.disk.files == intact.disk.files);
    assert_eq!([rewritten.log.state(), failed.log.state()], [LogState::Open, LogState::Failed]);
    assert!(failed.disk.batches() == fixture().batches());
}

#[test]
fn a_search_by_timestamp_does_not_need_the_file_of_an_empty_log() {
    let mut bench = Bench::create(LogConfig::default());
    bench.disk.files.remove(&Bench::path("00000000000000000000.log"));
    let ticket = bench.log.find_timestamp(0, &mut bench.out).expect("the log is open");
    bench.run();
    assert_eq!(bench.events.last(), Some(&LogEvent::TimestampFound { ticket, found: None }));
}
