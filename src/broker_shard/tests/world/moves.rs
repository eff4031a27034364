//! Replica moves between log directories (AlterReplicaLogDirs), with crashes and disk failures.

use std::path::Path;

use base::{Duration, NodeId, SortedSet, Uuid};
use bytes::Bytes;
use commitlog::FUTURE_MARKER;
use protocol::alter_replica_log_dirs_request::{AlterReplicaLogDir, AlterReplicaLogDirTopic};
use protocol::{AlterReplicaLogDirsRequest, DescribeLogDirsRequest, ErrorCode, ProduceRequest};
use records::Batches;
use sim_driver::{ClientSocket, Crash, Delay, DirectoryFault, FaultPlan};

use crate::client::{self, DIRECTORY, InFlight, SECOND_DIRECTORY, THIRD_DIRECTORY, World};
use crate::{ATTEMPTS, append, batch};

const BOTH: [&str; 2] = [DIRECTORY, SECOND_DIRECTORY];
const ALL: &[&str] = &[DIRECTORY, SECOND_DIRECTORY, THIRD_DIRECTORY];
const TOPIC: &str = "orders";

/// A replica in DescribeLogDirs: its directory, whether it is a future replica, and its lag.
type ReplicaInfo = (String, bool, i64);

fn request(topic: &str, partition: i32, directory: &str) -> AlterReplicaLogDirsRequest {
    let (name, partitions) = (topic.into(), vec![partition]);
    let topic = AlterReplicaLogDirTopic { name, partitions, ..Default::default() };
    let (path, topics) = (directory.into(), vec![topic]);
    let directory = AlterReplicaLogDir { path, topics, ..Default::default() };
    AlterReplicaLogDirsRequest { dirs: vec![directory], ..Default::default() }
}

fn alter(world: &mut World, topic: &str, partition: i32, directory: &str) -> ErrorCode {
    let request = request(topic, partition, directory);
    let response = world.round_trip::<AlterReplicaLogDirsRequest>(2, &request);
    let [topic] = &response.results[..] else { panic!("{response:?}") };
    let [partition] = &topic.partitions[..] else { panic!("{response:?}") };
    partition.error_code
}

fn replica_dirs(world: &mut World, topic: &str, partition: i32) -> Vec<ReplicaInfo> {
    let all = DescribeLogDirsRequest { topics: None, ..Default::default() };
    let response = world.round_trip(4, &all);
    let mut replica_dirs = Vec::new();
    for result in response.results {
        let topics = result.topics.iter().filter(|one| &*one.name == topic);
        let partitions = topics.flat_map(|topic| &topic.partitions);
        for one in partitions.filter(|one| one.partition_index == partition) {
            replica_dirs.push((result.log_dir.to_string(), one.is_future_key, one.offset_lag));
        }
    }
    replica_dirs
}

/// Waits until the partition has no future replica, and returns its directory.
fn await_move(world: &mut World, topic: &str, partition: i32) -> String {
    for _ in 0..ATTEMPTS {
        if let [(directory, false, 0)] = &replica_dirs(world, topic, partition)[..] {
            return directory.clone();
        }
        world.pause();
    }
    panic!("the move never completed: {:?}", replica_dirs(world, topic, partition));
}

fn other(directory: &str) -> &'static str {
    if directory == DIRECTORY { SECOND_DIRECTORY } else { DIRECTORY }
}

fn assigned_dir(world: &World) -> Option<&'static str> {
    let image = world.image();
    let topic = image.topic_by_name(TOPIC)?;
    let id = topic.partition(base::PartitionIndex(0))?.directory_of(NodeId(1));
    (0..ALL.len()).find(|index| Some(World::directory_id(*index)) == id).map(|index| ALL[index])
}

/// The log directory and name of each partition directory of partition 0 with this suffix.
fn partition_dirs(world: &mut World, suffix: &str) -> Vec<(String, String)> {
    let mut found = Vec::new();
    for file in world.files() {
        let Some(log_path) = file.parent().filter(|it| it.parent() != Some(Path::new("/"))) else {
            continue;
        };
        let name = log_path.file_name().expect("a file name").to_string_lossy().into_owned();
        let is_current = suffix.is_empty() && name == format!("{TOPIC}-0");
        let has_suffix = !suffix.is_empty()
            && name.starts_with(&format!("{TOPIC}-0."))
            && name.ends_with(suffix);
        let directory = log_path.parent().expect("a directory").display().to_string();
        if (is_current || has_suffix) && !found.contains(&(directory.clone(), name.clone())) {
            found.push((directory, name));
        }
    }
    found
}

/// The record values in a partition directory, in offset order.
fn values_in(world: &mut World, log_path: &str) -> Vec<String> {
    let mut values = Vec::new();
    for (path, content) in world.contents() {
        if path.parent() != Some(Path::new(log_path))
            || path.extension().is_none_or(|it| it != "log")
        {
            continue;
        }
        for batch in Batches::new(Bytes::from(content)).map_while(Result::ok) {
            let Ok(mut records) = batch.records(1 << 20) else { break };
            while let Ok(Some(record)) = records.next_record() {
                let value = record.value.unwrap_or_default();
                values.push(String::from_utf8_lossy(value).into_owned());
            }
        }
    }
    values
}

/// Kafka would load the future replica if the metadata assigns its directory, and otherwise the
/// current log. That log must have every acknowledged record.
fn assert_kafka_can_recover(world: &mut World, acknowledged: &[String]) {
    let current = partition_dirs(world, "");
    let future = partition_dirs(world, "-future");
    assert!(current.len() <= 1 && future.len() <= 1, "{current:?} {future:?}");
    let promoted = future.first().filter(|(directory, _)| assigned_dir(world) == Some(directory));
    let (directory, name) = promoted.or(current.first()).cloned().unwrap_or_else(|| {
        panic!("the log is lost: {future:?}, assigned to {:?}", assigned_dir(world))
    });
    let found = values_in(world, &format!("{directory}/{name}"));
    let missing = acknowledged.iter().find(|value| !found.iter().any(|found| found == *value));
    assert_eq!(missing, None, "of {acknowledged:?} in {directory}/{name}");
}

#[test]
fn a_move_keeps_concurrent_appends() {
    for seed in 0..20 {
        let mut world = World::with_directories(seed, 2, crate::slow(seed), &BOTH);
        world.create_topic(TOPIC, 2);
        let mut expected: Vec<String> = Vec::new();
        for number in 0..10 {
            let value = number.to_string();
            append(&mut world, TOPIC, 0, &[&value]);
            expected.push(value);
        }
        let mut directory = await_move(&mut world, TOPIC, 0);
        for round in 0..3 {
            let to = other(&directory);
            assert_eq!(alter(&mut world, TOPIC, 0, to), ErrorCode::NONE);
            for number in 0..5 {
                let value = format!("{round}-{number}");
                let offset = append(&mut world, TOPIC, 0, &[&value]);
                assert_eq!(offset, expected.len() as i64, "seed {seed}");
                expected.push(value);
            }
            directory = await_move(&mut world, TOPIC, 0);
            assert_eq!(directory, to, "seed {seed}");
            assert_eq!(fetched(&mut world, TOPIC, 0, 0), expected, "seed {seed}");
        }
        assert_eq!(alter(&mut world, TOPIC, 0, &directory), ErrorCode::NONE, "a no-op");
        world.stop();
        world.start();
        assert_eq!(fetched(&mut world, TOPIC, 0, 0), expected, "seed {seed}");
        assert_eq!(await_move(&mut world, TOPIC, 0), directory);
        assert_eq!(assigned_dir(&world), Some(&*directory), "seed {seed}");
    }
}

/// While this node was paused, another process with its id may have assigned other directories.
#[test]
fn a_wrong_directory_assignment_is_corrected() {
    let mut world = World::with_directories(1, 1, FaultPlan::fault_free(), &BOTH);
    world.create_topic(TOPIC, 1);
    append(&mut world, TOPIC, 0, &["first"]);
    let directory = await_move(&mut world, TOPIC, 0);
    assert_eq!(assigned_dir(&world), Some(&*directory));
    world.assign_directory(TOPIC, Uuid([77; 16]));
    assert_eq!(assigned_dir(&world), None);
    // This publishes the metadata.
    world.create_topic("another", 1);
    for _ in 0..ATTEMPTS {
        if assigned_dir(&world) == Some(&*directory) {
            return;
        }
        world.pause();
    }
    panic!("{:?} is still assigned", assigned_dir(&world));
}

/// Produces to the topic on connections that are open already, until none is left.
struct Producer {
    sockets: Vec<ClientSocket>,
    sent: Vec<(String, InFlight)>,
}

impl Producer {
    fn new(world: &mut World, count: usize) -> Self {
        Self { sockets: (0..count).map(|_| world.connect()).collect(), sent: Vec::new() }
    }

    fn send(&mut self, world: &mut World) {
        let Some(socket) = self.sockets.pop() else { return };
        let value = format!("stream{}", self.sent.len());
        let request = client::produce(TOPIC, 0, batch(&[&value]));
        self.sent.push((value, world.send_on::<ProduceRequest>(socket, 9, &request)));
    }

    fn acknowledged(&self, world: &World) -> Vec<String> {
        let is_acknowledged = |in_flight: &InFlight| {
            let response = world.try_response::<ProduceRequest>(9, in_flight);
            response.is_some_and(|response| {
                response.responses[0].partition_responses[0].error_code == ErrorCode::NONE
            })
        };
        let sent = self.sent.iter().filter(|(_, in_flight)| is_acknowledged(in_flight));
        sent.map(|(value, _)| value.clone()).collect()
    }
}

#[test]
fn a_crash_at_any_effect_of_a_move_loses_no_records() {
    const SLOW: DirectoryFault = DirectoryFault::SlowSyncs(Delay::us(2_000, 3_000));
    // Batches sent, ticks between them, and the step between crash points.
    for (crash, seed, (sent, pace), (fault, step)) in [
        (Crash::Kill, 1, (12, 1), (None, 1)),
        (Crash::PowerLoss, 2, (12, 1), (None, 1)),
        (Crash::PowerLoss, 3, (0, 1), (None, 1)),
        (Crash::PowerLoss, 4, (60, 5), (Some(SLOW), 3)),
    ] {
        let mut effects = 0;
        loop {
            let mut world = World::with_syncs(seed, 1, FaultPlan::fault_free());
            world.create_topic(TOPIC, 1);
            for value in ["a", "b", "c"] {
                append(&mut world, TOPIC, 0, &[value]);
            }
            let from = await_move(&mut world, TOPIC, 0);
            let to = other(&from);
            let socket = world.connect();
            let mut producer = Producer::new(&mut world, sent);
            world.set_directory_fault(to, fault);
            world.send_on::<AlterReplicaLogDirsRequest>(socket, 2, &request(TOPIC, 0, to));
            let has_crashed = world.crashes_after(effects, crash, |world, tick| {
                if tick % pace == 0 {
                    producer.send(world);
                }
            });
            let mut acknowledged: Vec<String> = ["a", "b", "c"].map(str::to_owned).into();
            acknowledged.extend(producer.acknowledged(&world));
            if has_crashed {
                assert_kafka_can_recover(&mut world, &acknowledged);
                world.set_directory_fault(to, None);
                world.start();
            }
            append(&mut world, TOPIC, 0, &["z"]);
            acknowledged.push("z".to_owned());
            let directory = await_move(&mut world, TOPIC, 0);
            assert!(directory == to || has_crashed, "{effects}");
            let mut stored = fetched(&mut world, TOPIC, 0, 0);
            stored.retain(|value| acknowledged.contains(value));
            assert_eq!(stored, acknowledged, "after {effects} effects, {crash:?}");
            assert_eq!(partition_dirs(&mut world, "").len(), 1);
            assert_eq!(partition_dirs(&mut world, "-future"), []);
            assert_kafka_can_recover(&mut world, &acknowledged);
            if !has_crashed {
                assert_eq!(acknowledged.len(), sent + 4, "all that was sent");
                break;
            }
            effects += step;
        }
    }
}

#[test]
fn a_move_can_be_cancelled_or_redirected_at_any_time() {
    for ticks in (0..40).step_by(3) {
        for last in ALL {
            let mut world = World::with_directories(1, 1, FaultPlan::fault_free(), ALL);
            world.create_topic(TOPIC, 1);
            let mut expected = vec!["a".to_owned()];
            append(&mut world, TOPIC, 0, &["a"]);
            let from = await_move(&mut world, TOPIC, 0);
            let mut others = ALL.iter().filter(|directory| **directory != from);
            let to = others.next().unwrap();
            let mut producer = Producer::new(&mut world, 12);
            assert_eq!(alter(&mut world, TOPIC, 0, to), ErrorCode::NONE);
            world.run_ticks(ticks, |world| producer.send(world));
            assert_eq!(alter(&mut world, TOPIC, 0, last), ErrorCode::NONE);
            world.run_ticks(100, |world| producer.send(world));
            assert_eq!(await_move(&mut world, TOPIC, 0), *last, "after {ticks}");
            let acknowledged = producer.acknowledged(&world);
            assert_eq!(acknowledged.len(), 12, "after {ticks}");
            expected.extend(acknowledged);
            assert_eq!(fetched(&mut world, TOPIC, 0, 0), expected);
            assert_eq!(partition_dirs(&mut world, "-future"), []);
            assert_eq!(partition_dirs(&mut world, "").len(), 1);
            let index = ALL.iter().position(|one| one == last).unwrap();
            let assigned_dir = world.image().topic_by_name(TOPIC).unwrap().clone();
            let assigned_dir = assigned_dir.partition(base::PartitionIndex(0)).unwrap().clone();
            assert_eq!(assigned_dir.directory_of(NodeId(1)), Some(World::directory_id(index)));
        }
    }
}

#[test]
fn move_requests_do_not_block_shutdown() {
    for ticks in (0..200).step_by(7) {
        let mut faults = slow_renames(1_000, 2_000);
        faults.disk.sync = Delay::us(500, 1_500);
        let mut world = World::with_settings(1, faults, ALL, "");
        world.create_topic(TOPIC, 1);
        append(&mut world, TOPIC, 0, &["a"]);
        let from = await_move(&mut world, TOPIC, 0);
        let sockets: Vec<ClientSocket> = (0..400).map(|_| world.connect()).collect();
        let mut requests = sockets.into_iter().zip(ALL.iter().cycle());
        let request_move = |world: &mut World| {
            if let Some((socket, directory)) = requests.next() {
                let request = request(TOPIC, 0, directory);
                world.send_on::<AlterReplicaLogDirsRequest>(socket, 2, &request);
            }
        };
        let to = ALL.iter().find(|directory| **directory != from).unwrap();
        assert_eq!(alter(&mut world, TOPIC, 0, to), ErrorCode::NONE);
        world.run_ticks(ticks, |_| {});
        world.stop_with(request_move);
        world.start();
        assert_eq!(fetched(&mut world, TOPIC, 0, 0), ["a"], "after {ticks}");
    }
}

#[test]
fn a_topic_can_be_recreated_during_a_move() {
    for ticks in (0..40).step_by(3) {
        let mut world = World::with_directories(1, 2, FaultPlan::fault_free(), &BOTH);
        world.create_topic(TOPIC, 1);
        append(&mut world, TOPIC, 0, &["old"]);
        let from = await_move(&mut world, TOPIC, 0);
        assert_eq!(alter(&mut world, TOPIC, 0, other(&from)), ErrorCode::NONE);
        world.run_ticks(ticks, |_| {});
        world.delete_topic(TOPIC);
        world.create_topic(TOPIC, 1);
        assert_eq!(append(&mut world, TOPIC, 0, &["new"]), 0, "after {ticks}");
        await_move(&mut world, TOPIC, 0);
        assert_eq!(partition_dirs(&mut world, "-future"), [], "after {ticks}");
        world.restart(Crash::Kill);
        assert_eq!(fetched(&mut world, TOPIC, 0, 0), ["new"], "after {ticks}");
    }
}

#[test]
fn an_offline_topic_can_be_deleted_while_its_move_is_cancelled() {
    for ticks in 0..20 {
        let mut world = World::with_settings(1, slow_renames(1_000, 2_000), &BOTH, "");
        world.create_topic(TOPIC, 1);
        append(&mut world, TOPIC, 0, &["a"]);
        if await_move(&mut world, TOPIC, 0) == DIRECTORY {
            alter(&mut world, TOPIC, 0, SECOND_DIRECTORY);
            assert_eq!(await_move(&mut world, TOPIC, 0), SECOND_DIRECTORY);
        }
        let socket = world.connect();
        assert_eq!(alter(&mut world, TOPIC, 0, DIRECTORY), ErrorCode::NONE);
        world.run_ticks(10, |_| {});
        assert_eq!(alter(&mut world, TOPIC, 0, SECOND_DIRECTORY), ErrorCode::NONE);
        world.set_directory_fault(SECOND_DIRECTORY, Some(DirectoryFault::Failed));
        world.send_on::<ProduceRequest>(socket, 9, &client::produce(TOPIC, 0, batch(&["b"])));
        world.run_ticks(ticks, |_| {});
        world.delete_topic(TOPIC);
        world.set_directory_fault(SECOND_DIRECTORY, None);
        world.restart(Crash::Kill);
        world.create_topic(TOPIC, 1);
        assert_eq!(append(&mut world, TOPIC, 0, &["new"]), 0, "after {ticks}");
    }
}

#[test]
fn a_directory_failure_during_a_move_loses_no_records() {
    for ticks in (0..40).step_by(3) {
        for target_fails in [true, false] {
            let mut world = World::with_syncs(1, 1, FaultPlan::fault_free());
            world.create_topic(TOPIC, 1);
            append(&mut world, TOPIC, 0, &["a"]);
            let from = await_move(&mut world, TOPIC, 0);
            // The metadata directory must not be the one that fails.
            if from != SECOND_DIRECTORY && !target_fails {
                alter(&mut world, TOPIC, 0, SECOND_DIRECTORY);
                await_move(&mut world, TOPIC, 0);
            } else if from != DIRECTORY && target_fails {
                alter(&mut world, TOPIC, 0, DIRECTORY);
                await_move(&mut world, TOPIC, 0);
            }
            let to = if target_fails { SECOND_DIRECTORY } else { DIRECTORY };
            let mut producer = Producer::new(&mut world, 12);
            assert_eq!(alter(&mut world, TOPIC, 0, to), ErrorCode::NONE);
            world.run_ticks(ticks, |world| producer.send(world));
            world.set_directory_fault(SECOND_DIRECTORY, Some(DirectoryFault::Failed));
            world.run_ticks(100, |world| producer.send(world));
            let mut acknowledged = vec!["a".to_owned()];
            if target_fails {
                append(&mut world, TOPIC, 0, &["z"]);
                acknowledged.push("z".to_owned());
            }
            acknowledged.splice(1..1, producer.acknowledged(&world));
            if target_fails {
                let found = fetched(&mut world, TOPIC, 0, 0);
                let missing = acknowledged.iter().find(|value| !found.contains(value));
                assert_eq!(missing, None, "after {ticks}");
            }
            world.set_directory_fault(SECOND_DIRECTORY, None);
            world.restart(Crash::Kill);
            append(&mut world, TOPIC, 0, &["later"]);
            let found = fetched(&mut world, TOPIC, 0, 0);
            let missing = acknowledged.iter().find(|value| !found.contains(value));
            assert_eq!(missing, None, "after {ticks}, the target fails: {target_fails}");
        }
    }
}

#[test]
fn moves_are_rejected_while_a_directory_is_offline() {
    let mut world = World::with_directories(1, 1, FaultPlan::fault_free(), ALL);
    world.create_topic(TOPIC, 3);
    for partition in 0..3 {
        append(&mut world, TOPIC, partition, &["a"]);
    }
    let replica_dirs: Vec<String> =
        (0..3).map(|partition| await_move(&mut world, TOPIC, partition)).collect();
    let lost = replica_dirs.iter().position(|it| it == THIRD_DIRECTORY).unwrap() as i32;
    let online = replica_dirs.iter().position(|it| it == DIRECTORY).unwrap() as i32;
    world.set_directory_fault(THIRD_DIRECTORY, Some(DirectoryFault::Failed));
    let request = client::produce(TOPIC, lost, batch(&["x"]));
    world.round_trip(9, &request);
    let storage = ErrorCode::KAFKA_STORAGE_ERROR;
    assert_eq!(alter(&mut world, TOPIC, online, THIRD_DIRECTORY), storage);
    assert_eq!(alter(&mut world, TOPIC, online, SECOND_DIRECTORY), storage);
    assert_eq!(alter(&mut world, TOPIC, lost, SECOND_DIRECTORY), storage);
    assert_eq!(alter(&mut world, TOPIC, online, DIRECTORY), ErrorCode::NONE);
    let fetch = client::fetch(TOPIC, online, 0, 0);
    let response = world.round_trip(12, &fetch);
    assert_eq!(client::values(&response.responses[0].partitions[0]), ["a"]);
}

/// Slow directory operations, such as renames.
fn slow_renames(shortest_us: u64, longest_us: u64) -> FaultPlan {
    let mut faults = FaultPlan::fault_free();
    faults.disk.metadata = Delay::us(shortest_us, longest_us);
    faults
}

/// Requests a move to each directory in turn, one per tick.
fn request_moves(world: &mut World, sockets: Vec<ClientSocket>, directories: &[&str]) {
    let ticks = 2 * sockets.len();
    let mut sockets = sockets.into_iter().enumerate();
    world.run_ticks(ticks, |world| {
        if let Some((number, socket)) = sockets.next() {
            let request = request(TOPIC, 0, directories[number % directories.len()]);
            world.send_on::<AlterReplicaLogDirsRequest>(socket, 2, &request);
        }
    });
}

#[test]
fn redirecting_a_move_after_directory_failures_loses_no_records() {
    const OTHERS: &str = "others";
    let fails: [&[&str]; 3] = [
        &[THIRD_DIRECTORY],
        &[SECOND_DIRECTORY, THIRD_DIRECTORY],
        &[THIRD_DIRECTORY, SECOND_DIRECTORY],
    ];
    let mut outcomes = SortedSet::new();
    for (fails, ticks) in fails.iter().flat_map(|it| (0..240).step_by(4).map(move |at| (it, at))) {
        let mut world = World::with_settings(
            1,
            slow_renames(1_000, 2_000),
            ALL,
            "log.flush.interval.messages=1\n",
        );
        world.create_topic(TOPIC, 1);
        world.create_topic(OTHERS, 2);
        for (topic, partition, to) in [
            (TOPIC, 0, SECOND_DIRECTORY),
            (OTHERS, 0, SECOND_DIRECTORY),
            (OTHERS, 1, THIRD_DIRECTORY),
        ] {
            append(&mut world, topic, partition, &["a"]);
            await_move(&mut world, topic, partition);
            assert_eq!(alter(&mut world, topic, partition, to), ErrorCode::NONE);
            assert_eq!(await_move(&mut world, topic, partition), to);
        }
        let writers: Vec<ClientSocket> = (0..2).map(|_| world.connect()).collect();
        let sockets = (0..40).map(|_| world.connect()).collect();
        assert_eq!(alter(&mut world, TOPIC, 0, THIRD_DIRECTORY), ErrorCode::NONE);
        world.run_ticks(ticks, |_| {});
        for (directory, writer) in fails.iter().zip(writers) {
            // A write detects the failure.
            let partition = i32::from(*directory == THIRD_DIRECTORY);
            world.set_directory_fault(directory, Some(DirectoryFault::Failed));
            let write = client::produce(OTHERS, partition, batch(&["x"]));
            world.send_on::<ProduceRequest>(writer, 9, &write);
            world.run_ticks(10, |_| {});
        }
        request_moves(&mut world, sockets, &[DIRECTORY, SECOND_DIRECTORY]);
        let write = client::produce(TOPIC, 0, batch(&["b"]));
        let response = world.round_trip(9, &write);
        let is_written = match response.responses[0].partition_responses[0].error_code {
            ErrorCode::NONE => true,
            ErrorCode::KAFKA_STORAGE_ERROR => false,
            code => panic!("{code} after {ticks}"),
        };
        outcomes.insert((fails.len(), is_written));
        for directory in [SECOND_DIRECTORY, THIRD_DIRECTORY] {
            world.set_directory_fault(directory, None);
        }
        world.restart(Crash::Kill);
        append(&mut world, TOPIC, 0, &["c"]);
        let expected: &[&str] = if is_written { &["a", "b", "c"] } else { &["a", "c"] };
        let found = fetched(&mut world, TOPIC, 0, 0);
        assert_eq!(found, expected, "{fails:?} after {ticks}");
    }
    // A failure of only the destination matters once the future replica has been promoted.
    assert_eq!(outcomes.into_iter().collect::<Vec<_>>(), [(1, false), (1, true), (2, false)]);
}

/// Restarts with an unreadable path, and returns whether the partition is offline.
fn is_offline_after_restart(world: &mut World, unreadable: &str) -> bool {
    world.set_directory_fault(unreadable, Some(DirectoryFault::Failed));
    world.restart(Crash::Kill);
    let write = client::produce(TOPIC, 0, batch(&["x"]));
    let response = world.round_trip(9, &write);
    world.set_directory_fault(unreadable, None);
    match response.responses[0].partition_responses[0].error_code {
        ErrorCode::NONE => false,
        ErrorCode::KAFKA_STORAGE_ERROR => true,
        code => panic!("{code} while {unreadable} cannot be read"),
    }
}

/// A log with one record, `ticks` into its move from the second to the third directory.
fn during_second_move(ticks: usize) -> World {
    let settings = "log.flush.interval.messages=1\n";
    let mut world = World::with_settings(1, slow_renames(1_000, 2_000), ALL, settings);
    world.create_topic(TOPIC, 1);
    append(&mut world, TOPIC, 0, &["a"]);
    await_move(&mut world, TOPIC, 0);
    assert_eq!(alter(&mut world, TOPIC, 0, SECOND_DIRECTORY), ErrorCode::NONE);
    assert_eq!(await_move(&mut world, TOPIC, 0), SECOND_DIRECTORY);
    assert_eq!(alter(&mut world, TOPIC, 0, THIRD_DIRECTORY), ErrorCode::NONE);
    world.run_ticks(ticks, |_| {});
    world
}

#[test]
fn a_stale_future_replica_does_not_replace_an_offline_log() {
    let marker = format!("{SECOND_DIRECTORY}/{TOPIC}-0/{FUTURE_MARKER}");
    let mut futures = 0;
    for ticks in (0..400).step_by(2) {
        let mut world = during_second_move(ticks);
        world.set_directory_fault(THIRD_DIRECTORY, Some(DirectoryFault::Failed));
        world.run_ticks(200, |_| {});
        if partition_dirs(&mut world, "").len() != 2 {
            // The future replica was not renamed yet, or has replaced the current log.
            continue;
        }
        futures += 1;
        assert_eq!(append(&mut world, TOPIC, 0, &["b"]), 1, "after {ticks}");
        world.set_directory_fault(THIRD_DIRECTORY, None);
        let unreadable = if futures % 2 == 0 { &*marker } else { SECOND_DIRECTORY };
        assert!(is_offline_after_restart(&mut world, unreadable), "after {ticks}: {unreadable}");
        world.restart(Crash::Kill);
        assert_eq!(append(&mut world, TOPIC, 0, &["c"]), 2, "after {ticks}");
        assert_eq!(fetched(&mut world, TOPIC, 0, 0), ["a", "b", "c"], "after {ticks}");
        assert_eq!(await_move(&mut world, TOPIC, 0), SECOND_DIRECTORY);
    }
    assert!(futures > 1, "only {futures} promotions were rolled back");
}

#[test]
fn an_assigned_future_replica_waits_for_the_offline_log() {
    let mut assigned_futures = 0;
    for ticks in (0..400).step_by(4) {
        let mut world = during_second_move(ticks);
        let current = partition_dirs(&mut world, "");
        let is_log_left = current.iter().any(|(directory, _)| directory == SECOND_DIRECTORY);
        if partition_dirs(&mut world, "-future").is_empty() || !is_log_left {
            continue;
        }
        assigned_futures += usize::from(assigned_dir(&world) == Some(THIRD_DIRECTORY));
        assert!(is_offline_after_restart(&mut world, SECOND_DIRECTORY), "after {ticks}");
        world.restart(Crash::Kill);
        assert_eq!(append(&mut world, TOPIC, 0, &["b"]), 1, "after {ticks}");
        assert_eq!(fetched(&mut world, TOPIC, 0, 0), ["a", "b"], "after {ticks}");
        assert_eq!(await_move(&mut world, TOPIC, 0), THIRD_DIRECTORY);
    }
    assert!(assigned_futures > 1, "only {assigned_futures} future replicas were assigned");
}

/// Runs until the future replica's marker exists and its directory sync, of `sync_us`, has started.
fn await_marker_sync(world: &mut World, directory: &str, sync_us: u64) {
    let mut slow = None;
    for _ in 0..1_000 {
        world.run_ticks(1, |_| {});
        let futures = partition_dirs(world, "-future");
        let future = futures.iter().find(|(here, _)| here == directory);
        let Some(log_path) = future.map(|(here, name)| format!("{here}/{name}")) else { continue };
        let segment = Path::new(&log_path).join("00000000000000000000.log");
        let is_copied = world.contents().get(&segment).is_some_and(|content| !content.is_empty());
        if slow.is_none() && is_copied {
            let delay = Delay::us(sync_us, sync_us);
            world.set_directory_fault(&log_path, Some(DirectoryFault::SlowDirectorySyncs(delay)));
            slow = Some(log_path);
        } else if slow.is_some()
            && world.files().contains(&Path::new(&log_path).join(FUTURE_MARKER))
        {
            return world.run_ticks(2, |_| {});
        }
    }
    panic!("no future replica marker in {directory}");
}

#[test]
fn a_failed_marker_sync_of_a_cancelled_move_does_not_affect_the_next() {
    let mut world = World::with_directories(1, 1, FaultPlan::fault_free(), ALL);
    world.create_topic(TOPIC, 1);
    append(&mut world, TOPIC, 0, &["a"]);
    if await_move(&mut world, TOPIC, 0) != DIRECTORY {
        assert_eq!(alter(&mut world, TOPIC, 0, DIRECTORY), ErrorCode::NONE);
        assert_eq!(await_move(&mut world, TOPIC, 0), DIRECTORY);
    }
    assert_eq!(alter(&mut world, TOPIC, 0, THIRD_DIRECTORY), ErrorCode::NONE);
    await_marker_sync(&mut world, THIRD_DIRECTORY, 300_000);
    let ends_at = world.now() + Duration::from_millis(300);
    assert_eq!(alter(&mut world, TOPIC, 0, SECOND_DIRECTORY), ErrorCode::NONE);
    await_marker_sync(&mut world, SECOND_DIRECTORY, 600_000);
    assert!(world.now() + Duration::from_millis(10) < ends_at, "the first sync is pending");
    // The first sync fails, because its directory has been renamed.
    world.run_ticks(4_000, |_| {});
    assert_eq!(partition_dirs(&mut world, "-future").len(), 1, "the second sync is pending");
    assert_eq!(await_move(&mut world, TOPIC, 0), SECOND_DIRECTORY);
    assert_eq!(append(&mut world, TOPIC, 0, &["b"]), 1);
    assert_eq!(fetched(&mut world, TOPIC, 0, 0), ["a", "b"]);
}

#[test]
fn a_corrupt_log_does_not_move_but_accepts_appends() {
    // Corrupts the length (by 64 KiB or 16 MiB), the records, or the next batch's base offset.
    for byte in [9, 8, 62, 70] {
        for large in [false, true] {
            let mut world = World::with_directories(1, 1, FaultPlan::fault_free(), &BOTH);
            world.create_topic(TOPIC, 1);
            let value = if large { "v".repeat(200_000) } else { "v".to_owned() };
            for _ in 0..5 {
                append(&mut world, TOPIC, 0, &[&value]);
            }
            let from = await_move(&mut world, TOPIC, 0);
            world.corrupt("orders-0/00000000000000000000.log", byte);
            assert_eq!(alter(&mut world, TOPIC, 0, other(&from)), ErrorCode::NONE);
            world.run_ticks(1_000, |_| {});
            assert!(world.reads() < 20, "byte {byte}, large: {large}: {}", world.reads());
            assert_eq!(append(&mut world, TOPIC, 0, &["w"]), 5);
            let replica_dirs = replica_dirs(&mut world, TOPIC, 0);
            assert_eq!(replica_dirs[0].0, from);
            // With little left to copy, appends wait for the move, so it is cancelled.
            assert_eq!(replica_dirs.len(), if large { 2 } else { 1 }, "{replica_dirs:?}");
        }
    }
}

#[test]
fn a_moving_partition_is_readable_on_a_full_disk() {
    let full_at = (0..150).step_by(5).map(Some).chain([None]);
    for ticks in full_at {
        let settings = "log.flush.interval.messages=1\n";
        let mut world = World::with_settings(1, slow_renames(300, 600), &BOTH, settings);
        world.create_topic(TOPIC, 1);
        for value in ["a", "b"] {
            append(&mut world, TOPIC, 0, &[value]);
        }
        let from = await_move(&mut world, TOPIC, 0);
        let to = other(&from);
        if ticks.is_none() {
            // The current log cannot checkpoint its start offset.
            world.set_directory_fault(&from, Some(DirectoryFault::Full));
        }
        world.delete_records(TOPIC, 0, 1);
        assert_eq!(alter(&mut world, TOPIC, 0, to), ErrorCode::NONE);
        if let Some(ticks) = ticks {
            // At some tick, the future replica cannot either.
            world.run_ticks(ticks, |_| {});
            world.set_directory_fault(to, Some(DirectoryFault::Full));
        }
        world.run_ticks(300, |_| {});
        let begins = world.now();
        let fetch = client::fetch(TOPIC, 0, 1, 0);
        let response = world.round_trip(12, &fetch);
        assert!(world.now() < begins + Duration::from_secs(5), "after {ticks:?}");
        assert_eq!(client::values(&response.responses[0].partitions[0]), ["b"]);
        for directory in BOTH {
            world.set_directory_fault(directory, None);
        }
        append(&mut world, TOPIC, 0, &["z"]);
        // A move that blocked appends was cancelled.
        assert_eq!(alter(&mut world, TOPIC, 0, to), ErrorCode::NONE);
        let settled = (0..ATTEMPTS).any(|_| await_move(&mut world, TOPIC, 0) == to);
        assert!(settled, "after {ticks:?}");
        assert_eq!(fetched(&mut world, TOPIC, 0, 1), ["b", "z"], "after {ticks:?}");
    }
}

#[test]
fn a_log_leaves_a_full_disk_that_refuses_its_epoch_checkpoint() {
    for seed in 0..10 {
        let mut world = World::with_directories(seed, 1, slow_renames(300, 1_600), &BOTH);
        world.create_topic(TOPIC, 1);
        append(&mut world, TOPIC, 0, &["a", "b"]);
        let from = await_move(&mut world, TOPIC, 0);
        world.delete_records(TOPIC, 0, 2);
        world.set_directory_fault(&from, Some(DirectoryFault::Full));
        // A log without records stores a new epoch at once.
        [-1, 1].into_iter().for_each(|leader| world.set_leader(TOPIC, leader));
        assert_eq!(alter(&mut world, TOPIC, 0, other(&from)), ErrorCode::NONE);
        world.run_ticks(15_000, |_| {});
        assert_eq!(await_move(&mut world, TOPIC, 0), other(&from), "seed {seed}");
        assert_eq!(append(&mut world, TOPIC, 0, &["c"]), 2);
        assert_eq!(fetched(&mut world, TOPIC, 0, 2), ["c"]);
    }
}

/// Everything from `offset` on. One fetch ends with its segment, and a truncated copy has several.
fn fetched(world: &mut World, topic: &str, partition: i32, offset: i64) -> Vec<String> {
    let mut values = Vec::new();
    loop {
        let more = crate::fetched(world, topic, partition, offset + values.len() as i64);
        if more.is_empty() {
            return values;
        }
        values.extend(more);
    }
}
