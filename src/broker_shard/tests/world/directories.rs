//! Failed, full and slow log directories.

use base::{Duration, NodeId, PartitionIndex};
use protocol::{DescribeLogDirsRequest, ErrorCode, ProduceRequest};
use sim_driver::{Crash, Delay, DirectoryFault, FaultPlan};

use crate::client::{self, DIRECTORY, SECOND_DIRECTORY, World};
use crate::{ATTEMPTS, append, batch, fetched};

const BOTH: &[&str] = &[DIRECTORY, SECOND_DIRECTORY];
/// Two partitions per shard and directory.
const PARTITIONS: i32 = 8;

/// A node with two directories and a topic whose partitions lie in both.
fn two_directories(seed: u64, faults: FaultPlan) -> World {
    let mut world = World::with_directories(seed, 2, faults, BOTH);
    world.create_topic("orders", PARTITIONS);
    for partition in 0..PARTITIONS {
        append(&mut world, "orders", partition, &["a"]);
    }
    for _ in 0..ATTEMPTS {
        let known = partitions_in(&world, 0).len() + partitions_in(&world, 1).len();
        if known == PARTITIONS as usize {
            return world;
        }
        world.pause();
    }
    panic!("the directories were never assigned, seed {seed}");
}

/// The partitions that the metadata assigns to a directory.
fn partitions_in(world: &World, directory: usize) -> Vec<i32> {
    let image = world.image();
    let topic = image.topic_by_name("orders").expect("the topic exists");
    let id = World::directory_id(directory);
    let here = topic.partitions.iter();
    let here = here.filter(|(_, one)| one.directory_of(NodeId(1)) == Some(id));
    here.map(|(PartitionIndex(index), _)| *index).collect()
}

fn produce_code(world: &mut World, partition: i32) -> ErrorCode {
    let request = client::produce("orders", partition, batch(&["x"]));
    let response = world.round_trip(9, &request);
    response.responses[0].partition_responses[0].error_code
}

fn fetch_code(world: &mut World, partition: i32) -> ErrorCode {
    let request = client::fetch("orders", partition, 0, 0);
    world.round_trip(12, &request).responses[0].partitions[0].error_code
}

#[test]
fn directory_assignments_reach_the_controller() {
    for seed in 0..10 {
        let world = two_directories(seed, crate::slow(seed));
        let (first, second) = (partitions_in(&world, 0), partitions_in(&world, 1));
        assert_eq!((first.len(), second.len()), (4, 4), "seed {seed}");
    }
}

#[test]
fn new_partitions_are_balanced_over_the_directories_of_the_node() {
    for (shards, partitions) in [(2, 2), (3, 4), (16, 6)] {
        let mut world = World::with_directories(1, shards, FaultPlan::fault_free(), BOTH);
        world.create_topic("orders", partitions);
        for partition in 0..partitions {
            append(&mut world, "orders", partition, &["a"]);
        }
        world.pause();
        let counts = [0, 1].map(|directory| partitions_in(&world, directory).len());
        assert_eq!(counts, [partitions as usize / 2; 2], "{shards} shards");
    }
}

#[test]
fn a_directory_that_fails_takes_its_partitions_offline_and_no_others() {
    for seed in 0..10 {
        let mut world = two_directories(seed, crate::slow(seed));
        let (online, lost) = (partitions_in(&world, 0), partitions_in(&world, 1));
        // One I/O error takes the whole directory offline.
        let log_path = format!("{SECOND_DIRECTORY}/orders-{}", lost[0]);
        world.set_directory_fault(&log_path, Some(DirectoryFault::Failed));
        assert_eq!(produce_code(&mut world, lost[0]), ErrorCode::KAFKA_STORAGE_ERROR);
        let mut tries = 0..ATTEMPTS;
        for partition in &lost {
            while fetch_code(&mut world, *partition) != ErrorCode::KAFKA_STORAGE_ERROR {
                tries.next().expect("the other shard sees the failure");
            }
        }
        for partition in &lost {
            assert_eq!(produce_code(&mut world, *partition), ErrorCode::KAFKA_STORAGE_ERROR);
            assert_eq!(fetch_code(&mut world, *partition), ErrorCode::KAFKA_STORAGE_ERROR);
        }
        for partition in &online {
            assert_eq!(append(&mut world, "orders", *partition, &["b"]), 1);
            assert_eq!(fetched(&mut world, "orders", *partition, 0), ["a", "b"]);
        }
        let response = world.round_trip(4, &DescribeLogDirsRequest::default());
        let codes: Vec<_> = response.results.iter().map(|one| one.error_code).collect();
        assert_eq!(codes, [ErrorCode::NONE, ErrorCode::KAFKA_STORAGE_ERROR]);
        let image = world.image();
        let registered = &image.broker(NodeId(1)).expect("registered").directories;
        assert_eq!(registered[..], [World::directory_id(0)]);
        // New partitions go to the online directory.
        world.create_topic("later", 2);
        for partition in 0..2 {
            assert_eq!(append(&mut world, "later", partition, &["c"]), 0);
        }
        world.stop();
        let files = world.files();
        let markers = files.iter().filter(|file| file.ends_with(".kafka_cleanshutdown"));
        assert!(markers.clone().all(|file| file.starts_with(DIRECTORY)), "{files:?}");
        assert_eq!(markers.count(), 1);
        world.set_directory_fault(&log_path, None);
        world.start();
        for partition in lost {
            assert_eq!(fetched(&mut world, "orders", partition, 0), ["a"], "seed {seed}");
            assert_eq!(append(&mut world, "orders", partition, &["b"]), 1);
        }
    }
}

#[test]
fn an_offline_log_is_not_recreated_in_another_directory() {
    let mut world = two_directories(1, FaultPlan::fault_free());
    let (online, lost) = (partitions_in(&world, 0), partitions_in(&world, 1));
    // In the second pass, the metadata has no directory assignment.
    for is_assigned in [true, false] {
        if !is_assigned {
            world.unassign_directories("orders");
        }
        world.set_directory_fault(SECOND_DIRECTORY, Some(DirectoryFault::Failed));
        world.restart(Crash::Kill);
        assert_eq!(fetched(&mut world, "orders", online[0], 0), ["a"]);
        assert_eq!(produce_code(&mut world, lost[0]), ErrorCode::KAFKA_STORAGE_ERROR);
        world.set_directory_fault(SECOND_DIRECTORY, None);
        world.restart(Crash::Kill);
        assert_eq!(fetched(&mut world, "orders", lost[0], 0), ["a"]);
    }
}

#[test]
fn a_failed_metadata_directory_is_fatal() {
    let mut world = two_directories(1, FaultPlan::fault_free());
    let lost = partitions_in(&world, 0);
    // Log creation must finish first, because the node exits at the first I/O error.
    world.pause();
    world.set_directory_fault(DIRECTORY, Some(DirectoryFault::Failed));
    let request = client::produce("orders", lost[0], batch(&["x"]));
    let _in_flight = world.send::<ProduceRequest>(9, &request);
    let message = world.await_fatal_error();
    assert!(message.contains("The directory of the metadata log, /data, has failed"), "{message}");
}

/// With one-minute syncs, dirty bytes stay bounded and only that disk's producers wait.
#[test]
fn a_slow_disk_makes_its_own_producers_wait() {
    // One of eight shards gets three quarters of the directory's 64 MiB, and its own 2 MiB.
    const SHARDS: u16 = 8;
    const DIRTY_BYTES_MAX: usize = 50 << 20;
    const BATCH_BYTES: usize = 1_000_000;
    // Far more than the dirty limit.
    const BATCHES: usize = 80;
    let mut world = World::with_directories(1, SHARDS, FaultPlan::fault_free(), BOTH);
    world.create_topic("orders", 1);
    world.create_topic("others", 1);
    // Waits for log creation.
    world.pause();
    let value = "x".repeat(BATCH_BYTES);
    let slow = if world.files().iter().any(|file| file.starts_with("/more/orders-0")) {
        [SECOND_DIRECTORY, DIRECTORY]
    } else {
        [DIRECTORY, SECOND_DIRECTORY]
    };
    world.set_directory_fault(
        slow[0],
        Some(DirectoryFault::SlowSyncs(Delay::us(60_000_000, 60_000_000))),
    );
    let started = world.now();
    let request = client::produce("orders", 0, batch(&[value.as_str()]));
    let request = ProduceRequest { timeout_ms: i32::MAX, ..request };
    let in_flight: Vec<_> =
        (0..BATCHES).map(|_| world.send::<ProduceRequest>(9, &request)).collect();
    // The other directory is as fast as ever, though it may have its partition on the same shard.
    for offset in 0..5 {
        let before = world.now();
        assert_eq!(append(&mut world, "others", 0, &["a"]), offset);
        assert!(world.now().since(before) < Duration::from_secs(1));
    }
    let written = world.file_size("orders-0/00000000000000000000.log");
    assert!(world.now().since(started) < Duration::from_secs(30), "no sync is over");
    assert!(written >= DIRTY_BYTES_MAX, "{written}");
    assert!(written <= DIRTY_BYTES_MAX + 2 * BATCH_BYTES, "{written}");
    let mut offsets = Vec::new();
    for in_flight in in_flight {
        let response = world.finish::<ProduceRequest>(9, in_flight);
        let partition = &response.responses[0].partition_responses[0];
        assert_eq!(partition.error_code, ErrorCode::NONE);
        offsets.push(partition.base_offset);
    }
    offsets.sort_unstable();
    assert_eq!(offsets, (0..BATCHES as i64).collect::<Vec<_>>());
    assert!(world.now().since(started) >= Duration::from_secs(60), "they waited for syncs");
}

#[test]
fn a_full_disk_serves_reads_and_rejects_writes_until_space_is_freed() {
    for seed in 0..10 {
        let mut world = two_directories(seed, crate::slow(seed));
        let (online, full) = (partitions_in(&world, 0), partitions_in(&world, 1));
        world.set_directory_fault(SECOND_DIRECTORY, Some(DirectoryFault::Full));
        for partition in &full {
            assert_eq!(produce_code(&mut world, *partition), ErrorCode::KAFKA_STORAGE_ERROR);
            assert_eq!(fetched(&mut world, "orders", *partition, 0), ["a"]);
        }
        assert_eq!(append(&mut world, "orders", online[0], &["b"]), 1);
        let response = world.round_trip(4, &DescribeLogDirsRequest::default());
        assert!(response.results.iter().all(|one| one.error_code == ErrorCode::NONE));
        world.set_directory_fault(SECOND_DIRECTORY, None);
        for partition in &full {
            assert_eq!(append(&mut world, "orders", *partition, &["b"]), 1, "seed {seed}");
            assert_eq!(fetched(&mut world, "orders", *partition, 0), ["a", "b"]);
        }
    }
}

#[test]
fn shutdown_on_a_full_disk_loses_no_records() {
    for seed in 0..10 {
        let mut world = World::new(seed, 2, crate::slow(seed));
        world.create_topic("orders", 2);
        append(&mut world, "orders", 0, &["a"]);
        world.set_directory_fault(DIRECTORY, Some(DirectoryFault::Full));
        // A log that is created on a full disk returns errors until there is space.
        world.create_topic("late", 1);
        let request = client::produce("late", 0, batch(&["x"]));
        let response = world.round_trip(9, &request);
        let code = response.responses[0].partition_responses[0].error_code;
        let codes = [ErrorCode::KAFKA_STORAGE_ERROR, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION];
        assert!(codes.contains(&code) || code == ErrorCode::NOT_LEADER_OR_FOLLOWER, "{code:?}");
        world.stop();
        world.set_directory_fault(DIRECTORY, None);
        world.start();
        assert_eq!(fetched(&mut world, "orders", 0, 0), ["a"], "seed {seed}");
        assert_eq!(append(&mut world, "late", 0, &["x"]), 0, "seed {seed}");
    }
}
