//! Both isolation levels on a transactional log that Apache Kafka wrote.

use std::fs;
use std::path::Path;

use protocol::{ErrorCode, FetchRequest, ListOffsetsRequest};
use sim_driver::{Crash, FaultPlan};

use crate::client::{self, DIRECTORY, World};
use crate::slow;

const READ_UNCOMMITTED: i8 = 0;
const READ_COMMITTED: i8 = 1;
const LATEST: i64 = -1;

/// The end of Kafka's log.
const END: i64 = 134;
/// The first offset of a transaction that is still open.
const OPEN: i64 = 123;
/// The producer id, first offset and marker offset of each aborted transaction.
const ABORTED: [(i64, i64, i64); 2] = [(19, 100, 107), (18, 119, 120)];

/// A node whose partition has Kafka's log.
fn world_of_kafka(seed: u64, faults: FaultPlan, crash: Option<Crash>) -> World {
    let mut world = World::new(seed, 2, faults);
    world.create_topic("orders", 1);
    // Waits until the partition directory exists.
    crate::fetched(&mut world, "orders", 0, 0);
    match crash {
        Some(crash) => world.crash(crash),
        None => world.stop(),
    }
    for (name, content) in kafka_log() {
        world.install(&format!("{DIRECTORY}/orders-0/{name}"), &content);
    }
    world.start();
    world
}

/// The log's files, except `partition.metadata`, which has another topic id.
#[allow(clippy::disallowed_methods, reason = "a test reads its data")]
fn kafka_log() -> Vec<(String, Vec<u8>)> {
    let log_path = concat!(env!("CARGO_MANIFEST_DIR"), "/../commitlog/testdata/kafka/producers-0");
    let files = fs::read_dir(Path::new(log_path)).expect("the test data");
    let files = files.map(|file| file.expect("a directory entry").path());
    let named = files.map(|path| {
        let name = path.file_name().expect("a file").to_string_lossy().into_owned();
        (name, fs::read(path).expect("a readable file"))
    });
    named.filter(|(name, _)| name != "partition.metadata").collect()
}

fn fetch(from: i64, isolation_level: i8, bytes_max: i32) -> FetchRequest {
    let mut request = client::fetch("orders", 0, from, 0);
    request.topics[0].partitions[0].partition_max_bytes = bytes_max;
    FetchRequest { isolation_level, ..request }
}

fn offset(world: &mut World, isolation_level: i8, timestamp: i64) -> i64 {
    let request = client::list_offsets("orders", 0, timestamp);
    let request = ListOffsetsRequest { isolation_level, ..request };
    world.round_trip(6, &request).topics[0].partitions[0].offset
}

#[test]
fn read_committed_stops_at_the_last_stable_offset() {
    for (seed, crash) in [(1, None), (2, Some(Crash::Kill)), (3, Some(Crash::PowerLoss))] {
        let mut world = world_of_kafka(seed, slow(seed), crash);
        assert_eq!(offset(&mut world, READ_UNCOMMITTED, LATEST), END);
        assert_eq!(offset(&mut world, READ_COMMITTED, LATEST), OPEN);
        // The timestamp of the first record of the open transaction.
        assert_eq!(offset(&mut world, READ_UNCOMMITTED, 1_796_096_314_570), OPEN);
        assert_eq!(offset(&mut world, READ_COMMITTED, 1_796_096_314_570), -1);
        assert_eq!(offset(&mut world, READ_COMMITTED, 1_796_096_314_472), 120);
        for (isolation_level, end) in [(READ_UNCOMMITTED, END), (READ_COMMITTED, OPEN)] {
            for bytes_max in [1, 400, 1 << 20] {
                let mut next = 0;
                while next < end {
                    next = check_fetch(&mut world, next, isolation_level, end, bytes_max);
                }
                let request = fetch(next, isolation_level, bytes_max);
                let response = world.round_trip(12, &request);
                assert_eq!(client::bytes(&response.responses[0].partitions[0]), 0);
            }
        }
    }
}

/// Checks one fetch, and returns the next offset.
fn check_fetch(world: &mut World, from: i64, isolation_level: i8, end: i64, bytes_max: i32) -> i64 {
    let request = fetch(from, isolation_level, bytes_max);
    let mut response = world.round_trip(12, &request);
    let partition = response.responses[0].partitions.pop().expect("one partition");
    let case = format!("level {isolation_level} from {from}, {bytes_max} bytes");
    assert_eq!(partition.error_code, ErrorCode::NONE, "{case}");
    assert_eq!((partition.high_watermark, partition.last_stable_offset), (END, OPEN), "{case}");
    let (first, next) = client::offsets(&partition).expect("a complete batch");
    assert!(first <= from && from < next && next <= end, "{case}: {first} to {next}");
    let Some(listed) = partition.aborted_transactions else {
        assert_eq!(isolation_level, READ_UNCOMMITTED, "{case}");
        return next;
    };
    assert_eq!(isolation_level, READ_COMMITTED, "{case}");
    let listed: Vec<_> = listed.iter().map(|it| (it.producer_id, it.first_offset)).collect();
    for (producer, begin, marker) in ABORTED {
        let is_listed = listed.contains(&(producer, begin));
        // Listing a later transaction is harmless. Listing an earlier one would hide its producer's
        // next transaction, which may have committed.
        assert!(is_listed || marker < from || begin >= next, "{case}: {listed:?}");
        assert!(!is_listed || marker >= from, "{case}: {listed:?}");
    }
    next
}

#[test]
fn an_open_transaction_hides_later_records_from_read_committed() {
    let mut world = world_of_kafka(4, FaultPlan::fault_free(), None);
    let waiting = FetchRequest { max_wait_ms: 500, ..fetch(OPEN, READ_COMMITTED, 1 << 20) };
    let waiting = world.send::<FetchRequest>(12, &waiting);
    assert_eq!(crate::append(&mut world, "orders", 0, &["news"]), END);
    let response = world.finish::<FetchRequest>(12, waiting);
    let partition = &response.responses[0].partitions[0];
    assert_eq!(client::bytes(partition), 0);
    assert_eq!(partition.last_stable_offset, OPEN);
    assert_eq!(crate::fetched(&mut world, "orders", 0, END), ["news"]);
    assert_eq!(offset(&mut world, READ_UNCOMMITTED, LATEST), END + 1);
    assert_eq!(offset(&mut world, READ_COMMITTED, LATEST), OPEN);
    // The last stable offset is never below the log start offset.
    world.delete_records("orders", 0, END);
    assert_eq!(offset(&mut world, READ_COMMITTED, LATEST), END);
}
