//! Logs that hold messages of magic 0 and 1.

use base::Offset;
use bytes::Bytes;
use records::{BatchBuilder, Batches, Compression, NO_TIMESTAMP, NewRecord, StoredBatch};

use crate::tests::harness::{Bench, Disk, appended, clean};
use crate::{Checkpoints, CleaningLimits, LogConfig, LogEvent, LogState, ReadRequest};

/// Three records of each kind that there was, which Apache Kafka's own classes wrote; those of
/// magic 1 begin at 12, and the last three have the time of their broker.
const OLD: &[u8] = include_bytes!("../../records/fixtures/old.batch");
const OLD_END: i64 = 27;
const SEGMENT: &str = "00000000000000000000.log";
const BASE_TIME: i64 = 1_700_000_000_000;

fn old_log() -> Disk {
    let mut disk = Disk::default();
    disk.files.insert(Bench::path(SEGMENT), OLD.to_vec());
    disk
}

/// Offset, timestamp, key and value of all records.
fn records(bench: &mut Bench) -> Vec<(i64, i64, Option<String>, Option<String>)> {
    let text = |bytes: Option<&[u8]>| bytes.map(|it| String::from_utf8_lossy(it).into_owned());
    let end = bench.log.written_end_offset();
    let mut found = Vec::new();
    for batch in bench.consume(Offset(0), end, 300) {
        let mut records = batch.records(1 << 20).expect("readable");
        while let Some(record) = records.next_record().expect("readable") {
            found.push((record.offset.0, record.timestamp, text(record.key), text(record.value)));
        }
    }
    found
}

fn find(bench: &mut Bench, timestamp: Option<i64>) -> Option<(i64, i64)> {
    match timestamp {
        Some(timestamp) => bench.log.find_timestamp(timestamp, &mut bench.out),
        None => bench.log.find_max_timestamp(&mut bench.out),
    };
    bench.run();
    match bench.events.pop() {
        Some(LogEvent::TimestampFound { found, .. }) => found.map(|it| (it.offset.0, it.timestamp)),
        other => panic!("{other:?}"),
    }
}

#[test]
fn legacy_messages_are_recovered_read_and_appended_to() {
    let config = || LogConfig { index_interval_bytes: 100, ..LogConfig::default() };
    let mut disk = old_log();
    // Without an index and after a crash all is checked, then the headers behind the last entry are
    // read.
    for found in [Checkpoints::default(), clean(), Checkpoints::default(), clean()] {
        let mut bench = Bench::open(disk, config(), found);
        assert_eq!(bench.log.state(), LogState::Open, "{:?}", bench.events);
        let end = bench.log.end_offset().0;
        assert!(end >= OLD_END, "{end}");
        assert_eq!(&bench.content(SEGMENT)[..OLD.len()], OLD);
        let found = records(&mut bench);
        assert!(found.iter().map(|record| record.0).eq(0..end), "{found:?}");
        for offset in 0..end {
            let up_to = Offset(end);
            let request =
                ReadRequest { offset: Offset(offset), up_to, bytes_max: 1, at_least_one: true };
            let plan = bench.read(request).expect("it is there");
            let first = Batches::new(bench.bytes_of(&plan)).next().expect("one").expect("whole");
            let header = first.header();
            assert!((header.base_offset.0..=header.last_offset().0).contains(&offset), "{offset}");
        }
        for offset in 12..24 {
            let timestamp = BASE_TIME + offset * 1000;
            assert_eq!(find(&mut bench, Some(timestamp)), Some((offset, timestamp)));
        }
        assert_eq!(find(&mut bench, Some(0)), Some((12, BASE_TIME + 12_000)));
        assert_eq!(find(&mut bench, None), Some((24, BASE_TIME + 99_000)));
        bench.append(1, 10, 5).expect("it continues");
        bench.run();
        disk = bench.close();
    }
}

#[test]
fn a_corrupt_legacy_message_ends_the_log() {
    let mut disk = old_log();
    let log = disk.files.get_mut(&Bench::path(SEGMENT)).expect("it is there");
    *log.last_mut().expect("it has bytes") ^= 1;
    let bench = Bench::open(disk, LogConfig::default(), Checkpoints::default());
    assert_eq!(bench.log.end_offset(), Offset(24));
    assert_eq!(bench.content(SEGMENT), &OLD[..bench.content(SEGMENT).len()]);
}

#[test]
fn legacy_messages_are_compacted() {
    let config = LogConfig { compact: true, segment_bytes: 1300, ..LogConfig::default() };
    let mut bench = Bench::open(old_log(), config, Checkpoints::default());
    let before = records(&mut bench);
    // A whole message and the first one of a wrapper are superseded.
    for keys in [&["key-0", "key-15"][..], &["other"; 40]] {
        let mut builder = BatchBuilder::new(bench.log.end_offset(), Compression::None);
        for key in keys {
            let (key, value) = (Some(key.as_bytes()), Some(&b"new"[..]));
            builder.append(&NewRecord { timestamp: 5, key, value, headers: &[] });
        }
        bench.log.append(bench.now, &[appended(&builder.build())]).expect("it is open");
        bench.run();
    }
    let limits = CleaningLimits {
        map_bytes: 1 << 20,
        map_load_factor: 0.9,
        loan: None,
        rate: None,
        disk: None,
        hash_seed: 7,
    };
    let end = bench.log.written_end_offset();
    bench.log.clean(bench.now, end, end, limits, &mut bench.out, &mut bench.events);
    bench.run();
    while !bench.events.contains(&LogEvent::Cleaned { moved: true }) {
        bench.run_timer();
    }
    let stays = |record: &(i64, i64, Option<String>, Option<String>)| {
        record.2.is_some() && record.0 != 0 && record.0 != 15
    };
    let expected: Vec<_> = before.into_iter().filter(stays).collect();
    assert_eq!(records(&mut bench)[..expected.len()], expected);
    assert_eq!(expected.first().map(|record| record.1), Some(NO_TIMESTAMP));
    // A message set without removed records keeps its bytes.
    let mut rest = Bytes::from_static(OLD);
    let mut stored = std::iter::from_fn(|| {
        let stored = StoredBatch::read(&rest).expect("Kafka wrote it")?;
        rest = rest.slice(stored.bytes.len()..);
        Some(stored)
    });
    let kept = stored.find(|stored| stored.batch.header().base_offset == Offset(12));
    let kept = kept.expect("it is there").bytes;
    assert!(bench.content(SEGMENT).windows(kept.len()).any(|bytes| bytes == kept));
}
