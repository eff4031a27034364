//! Where logs are placed, how fast they move, and when a log directory is full.

use std::path::PathBuf;

use protocol::alter_replica_log_dirs_request::{AlterReplicaLogDir, AlterReplicaLogDirTopic};
use protocol::{AlterReplicaLogDirsRequest, ErrorCode};
use records::Compression;
use sim::node::{FIRST_DIRECTORY, SECOND_DIRECTORY};
use sim::scripted::{Cluster, Entity};

use super::routes::{Setting, broker, broker_on, node_with};
use super::topic::{PARTITION, TOPIC, assert_within, batch, log_directory, write_series};

const MOVE_RATE: &str = "replica.alter.log.dirs.io.max.bytes.per.second";

// Tests configs (broker): log.dir log.dirs
#[test]
fn logs_are_spread_over_the_log_directories() {
    for (configs, expected) in [
        (&[][..], ["/tmp/kafka-logs"; 2]),
        (&[("log.dir", "/a")], ["/a"; 2]),
        (&[("log.dir", "/a,/b")], ["/a", "/b"]),
        (&[("log.dir", "/a"), ("log.dirs", "/b,/c")], ["/b", "/c"]),
    ] {
        assert_eq!(place_two_logs(&mut broker_on(&[], configs)), expected.map(PathBuf::from));
    }
}

// Tests configs (broker, dynamic): cordoned.log.dirs
#[test]
fn a_cordoned_directory_gets_neither_new_nor_moved_replicas() {
    let both = [FIRST_DIRECTORY, SECOND_DIRECTORY];
    assert_eq!(place_two_logs(&mut broker(&[])), both.map(PathBuf::from));
    for [cordoned, other] in [both, [SECOND_DIRECTORY, FIRST_DIRECTORY]] {
        let config = [("cordoned.log.dirs", cordoned)];
        let mut altered = broker(&[]);
        altered.alter(Entity::Broker(0), &config);
        for mut cluster in [broker(&config), altered] {
            assert_eq!(place_two_logs(&mut cluster), [other; 2].map(PathBuf::from));
            let error = request_move(&mut cluster, cordoned);
            assert_eq!(error, ErrorCode::INVALID_REPLICA_ASSIGNMENT);
            cluster.alter(Entity::Broker(0), &[("cordoned.log.dirs", "")]);
            assert_within(time_to_move(&mut cluster, 5_000), &(0..=1_000));
        }
    }
}

// Kafka reads this rate only from the dynamic configs, and so does Corelane.
// Tests configs (broker, dynamic): replica.alter.log.dirs.io.max.bytes.per.second
#[test]
fn a_replica_moves_between_directories_at_the_dynamic_rate() {
    for (entity, rate, expected) in [
        (None, "500000", 0..=1_000),
        (Some(Entity::AllBrokers), "500000", 6_000..=9_000),
        (Some(Entity::Broker(0)), "1000000", 3_000..=5_000),
        (Some(Entity::Broker(0)), " 1000000 ", 3_000..=5_000),
    ] {
        let config = [(MOVE_RATE, rate)];
        let mut cluster = broker(if entity.is_none() { &config } else { &[] });
        cluster.create_topic(TOPIC, &[0], &[]);
        write_series(&mut cluster, 16, 0, 250_000);
        entity.into_iter().for_each(|entity| cluster.alter(entity, &config));
        assert_within(time_to_move(&mut cluster, 20_000), &expected);
    }
}

#[test]
fn a_single_move_gets_the_whole_rate_of_a_node_with_many_shards() {
    let mut cluster = node_with(8, &[FIRST_DIRECTORY, SECOND_DIRECTORY], &[]);
    cluster.create_topic(TOPIC, &[0], &[]);
    write_series(&mut cluster, 16, 0, 250_000);
    cluster.alter(Entity::Broker(0), &[(MOVE_RATE, "1000000")]);
    assert_within(time_to_move(&mut cluster, 10_000), &(3_000..=5_000));
}

#[test]
fn a_new_rate_applies_to_a_running_move() {
    let mut cluster = broker(&[]);
    cluster.create_topic(TOPIC, &[0], &[]);
    write_series(&mut cluster, 16, 0, 250_000);
    cluster.alter(Entity::Broker(0), &[(MOVE_RATE, "1")]);
    assert_eq!(time_to_move(&mut cluster, 10_000), None);
    cluster.alter(Entity::Broker(0), &[(MOVE_RATE, "1000000")]);
    assert_within(time_to_move(&mut cluster, 10_000), &(2_000..=4_500));
}

// Tests configs (broker): corelane.log.dir.reserve.bytes
#[test]
fn a_directory_takes_no_records_with_less_than_its_reserve_free() {
    let cases = [(None, 0..=1_000_000), (Some("3000000"), 2_500_000..=3_000_000)];
    Setting::file("corelane.log.dir.reserve.bytes").check_with(&cases, |cluster, expected| {
        // The default is a hundredth of the disk.
        let disk = cluster.world().disk(0);
        let capacity = disk.used_bytes() + 5_000_000;
        disk.set_capacity_bytes(capacity);
        let sent =
            batch(Compression::None, cluster.wall_ms(0), &[("key", Some(&vec![0; 250_000]))]);
        let error = (0..30).find_map(|_| {
            cluster.run_ms(1_100);
            Some(cluster.produce(TOPIC, &sent).error_code).filter(|it| *it != ErrorCode::NONE)
        });
        assert_eq!(error, Some(ErrorCode::KAFKA_STORAGE_ERROR));
        let free = capacity - cluster.world().disk(0).used_bytes();
        assert!(expected.contains(&free), "{free} bytes are free");
    });
}

/// Moves the partition to the other log directory, and returns the time that this takes.
pub(super) fn time_to_move(cluster: &mut Cluster, timeout_ms: u64) -> Option<u64> {
    let is_in_first = log_directory(cluster, PARTITION).ends_with(FIRST_DIRECTORY);
    let target = if is_in_first { SECOND_DIRECTORY } else { FIRST_DIRECTORY };
    assert_eq!(request_move(cluster, target), ErrorCode::NONE);
    let moved = PathBuf::from_iter([target, PARTITION]);
    let has_moved = |it: &mut Cluster| it.world().disk(0).list(&moved).is_ok();
    cluster.time_until(timeout_ms, 100, has_moved)
}

fn request_move(cluster: &mut Cluster, directory: &str) -> ErrorCode {
    let (name, partitions) = (TOPIC.into(), vec![0]);
    let topics = vec![AlterReplicaLogDirTopic { name, partitions, ..Default::default() }];
    let dirs = vec![AlterReplicaLogDir { path: directory.into(), topics, ..Default::default() }];
    let response = cluster.call(0, &AlterReplicaLogDirsRequest { dirs, ..Default::default() });
    response.results[0].partitions[0].error_code
}

/// Creates the topic with two partitions, and returns their log directories in sorted order.
fn place_two_logs(cluster: &mut Cluster) -> [PathBuf; 2] {
    cluster.create_partitions(TOPIC, &[&[0], &[0]], &[]);
    let mut directories = [PARTITION, "t-1"].map(|it| log_directory(cluster, it));
    directories.sort();
    directories
}
