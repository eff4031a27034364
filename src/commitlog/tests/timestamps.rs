//! The reads that a search by timestamp needs.

use super::*;

/// Batches of one record, whose timestamp is 100 plus ten times its offset.
fn log_of(batches: i64) -> Bench {
    let mut bench = Bench::create(LogConfig::default());
    (0..batches).for_each(|offset| _ = bench.append(1, 500, 100 + 10 * offset).unwrap());
    bench.run();
    bench
}

/// The offset of the record, and the number of reads. A known result must equal that of a search.
fn find(bench: &mut Bench, timestamp: i64) -> (Option<i64>, usize) {
    let (known, before) = (bench.log.known_timestamp(timestamp), bench.disk.count("read"));
    bench.log.find_timestamp(timestamp, &mut bench.out).expect("there is room");
    bench.run();
    let Some(&LogEvent::TimestampFound { found, .. }) = bench.events.last() else { panic!() };
    assert_eq!(known.unwrap_or(found), found, "at {timestamp}");
    let reads = if known.is_some() { 0 } else { bench.disk.count("read") - before };
    (found.map(|it| it.offset.0), reads)
}

#[test]
fn a_small_batch_takes_one_read_and_a_known_result_none() {
    let mut bench = log_of(100);
    for (timestamp, offset, reads) in [
        (1_091, None, 0),
        (50, Some(0), 1),
        (0, Some(0), 0),
        (100, Some(0), 0),
        (101, Some(1), 1),
        (595, Some(50), 1),
        (600, Some(50), 0),
        (590, Some(49), 1),
        (1_090, Some(99), 1),
    ] {
        assert_eq!(find(&mut bench, timestamp), (offset, reads), "at {timestamp}");
    }
}

#[test]
fn a_known_result_ends_with_its_record() {
    let mut bench = log_of(10);
    assert_eq!(find(&mut bench, 0).0, Some(0));
    bench.log.delete_records(bench.now, Offset(3), &mut bench.out).expect("it is there");
    bench.run();
    assert_eq!([0, 180].map(|it| find(&mut bench, it).0), [Some(3), Some(8)]);
    bench.log.truncate_to(bench.now, Offset(5), &mut bench.out, &mut bench.events);
    bench.run();
    bench.append(1, 500, 500).expect("there is room");
    bench.run();
    assert_eq!(find(&mut bench, 180).0, Some(5));
}
