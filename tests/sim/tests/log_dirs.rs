//! Slow, failed and full log directories, in fixed scenarios.

use std::path::{Path, PathBuf};

use base::{Duration, Offset};
use protocol::alter_replica_log_dirs_request::{AlterReplicaLogDir, AlterReplicaLogDirTopic};
use protocol::fetch_request::{FetchPartition, FetchTopic};
use protocol::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use protocol::produce_request::{PartitionProduceData, TopicProduceData};
use protocol::{
    AlterReplicaLogDirsRequest, DeleteTopicsRequest, DescribeLogDirsRequest, ErrorCode,
    FetchRequest, ListOffsetsRequest, ProduceRequest, Records,
};
use records::{BatchBuilder, Compression, NewRecord};
use sim::node::{FIRST_DIRECTORY, NodeSpec, RealNode, SECOND_DIRECTORY};
use sim::runner::Runner;
use sim::scripted::{Cluster, Connections, Entity, batches};
use sim_driver::{Delay, DirectoryFault, FaultPlan};

/// Sends one request for partition 0 of `old` and for a partition of `new`. Returns both errors.
type Call = fn(&mut Cluster, i32) -> Vec<ErrorCode>;

fn partitions(new: i32) -> [(&'static str, i32); 2] {
    [("old", 0), ("new", new)]
}

fn produce(cluster: &mut Cluster, new: i32) -> Vec<ErrorCode> {
    let mut builder = BatchBuilder::new(Offset(0), Compression::None);
    builder.append(&NewRecord { timestamp: cluster.wall_ms(0), ..Default::default() });
    let records = Some(Records::Bytes(builder.build().bytes().clone()));
    let topic_data = partitions(new).map(|(name, index)| {
        let data = PartitionProduceData { index, records: records.clone(), ..Default::default() };
        TopicProduceData { name: name.into(), partition_data: vec![data], ..Default::default() }
    });
    let topic_data = topic_data.into();
    let request = ProduceRequest { acks: -1, timeout_ms: 60_000, topic_data, ..Default::default() };
    let topics = cluster.call_version(0, 12, &request).responses;
    topics.iter().map(|topic| topic.partition_responses[0].error_code).collect()
}

fn fetch(cluster: &mut Cluster, new: i32) -> Vec<ErrorCode> {
    let topics = partitions(new).map(|(name, partition)| {
        let partitions = vec![FetchPartition { partition, ..Default::default() }];
        FetchTopic { topic: name.into(), partitions, ..Default::default() }
    });
    let request = FetchRequest { topics: topics.into(), ..Default::default() };
    let topics = cluster.call_version(0, 12, &request).responses;
    topics.iter().map(|topic| topic.partitions[0].error_code).collect()
}

fn list_offsets(cluster: &mut Cluster, new: i32) -> Vec<ErrorCode> {
    let topics = partitions(new).map(|(name, partition_index)| {
        let partition =
            ListOffsetsPartition { partition_index, timestamp: -1, ..Default::default() };
        ListOffsetsTopic { name: name.into(), partitions: vec![partition], ..Default::default() }
    });
    let request =
        ListOffsetsRequest { replica_id: -1, topics: topics.into(), ..Default::default() };
    let topics = cluster.call_version(0, 7, &request).topics;
    topics.iter().map(|topic| topic.partitions[0].error_code).collect()
}

#[test]
fn a_request_waits_only_for_the_creation_of_its_own_logs() {
    // The new partitions, and the time of a directory sync. Creating all 400 takes over a second.
    for (count, sync_ms) in [(1, 100), (1, 3_000), (400, 100)] {
        for (call, needs_log) in [(produce as Call, true), (fetch, false), (list_offsets, false)] {
            let mut cluster = Cluster::single(&[]);
            cluster.create_topic("old", &[0], &[]);
            let slow = DirectoryFault::SlowDirectorySyncs(Delay::us(sync_ms * 1_000, 0));
            cluster.world().set_directory_fault(0, Path::new(FIRST_DIRECTORY), Some(slow));
            cluster.create_partitions("new", &vec![&[0][..]; count], &[]);
            let (start, last) = (cluster.now(), count as i32 - 1);
            assert_eq!(call(&mut cluster, last), [ErrorCode::NONE; 2], "{count} partitions");
            let waited_ms = cluster.ms_since(start);
            let expected_ms = if needs_log { 20..5 * sync_ms } else { 0..20 };
            assert!(expected_ms.contains(&waited_ms), "{waited_ms} ms for {count} partitions");
        }
    }
}

/// Two brokers with two log directories each, and a controller. They are not running yet.
fn brokers_with_two_directories() -> Cluster {
    let specs = [true, true, false].map(|is_broker| NodeSpec::new(is_broker, !is_broker));
    let directories = &[FIRST_DIRECTORY, SECOND_DIRECTORY];
    Cluster::of((0..3).map(|node| RealNode::new(&specs, node, directories, [])))
}

/// Node 0 has just started. Its second directory has a log of a deleted topic, and is too full for
/// any new name.
fn starting_with_a_stray_on_a_full_disk() -> Cluster {
    let mut cluster = brokers_with_two_directories();
    let mut faults = FaultPlan::fault_free();
    faults.disk.full_refuses_names_percent = 100;
    cluster.world().set_faults(faults);
    cluster.start_all(2);
    cluster.create_partitions("t", &[&[0], &[0]], &[]);
    cluster.stop(0);
    let request = DeleteTopicsRequest { topic_names: vec!["t".into()], ..Default::default() };
    assert_eq!(cluster.call_version(1, 5, &request).responses[0].error_code, ErrorCode::NONE);
    set_second_directory(&mut cluster, Some(DirectoryFault::Full));
    cluster.start(0);
    cluster
}

fn set_second_directory(cluster: &mut Cluster, fault: Option<DirectoryFault>) {
    cluster.world().set_directory_fault(0, Path::new(SECOND_DIRECTORY), fault);
}

/// The logs that still have the name of their partition.
fn logs_in_second_directory(cluster: &mut Cluster) -> usize {
    let entries = cluster.world().disk(0).list(Path::new(SECOND_DIRECTORY)).expect("it exists");
    entries.iter().filter(|entry| matches!(&*entry.name, "t-0" | "t-1")).count()
}

fn offline_directories(cluster: &mut Cluster) -> usize {
    let results = cluster.call(0, &DescribeLogDirsRequest::default()).results;
    results.iter().filter(|directory| directory.error_code.is_error()).count()
}

#[test]
fn a_start_waits_for_the_space_to_rename_a_deleted_log_or_continues_without_its_directory() {
    for (full_ms, ready_ms, offline) in [(3_000, 3_000..6_000, 0), (60_000, 10_000..13_000, 1)] {
        let mut cluster = starting_with_a_stray_on_a_full_disk();
        let start = cluster.now();
        let is_ready = |it: &mut Cluster| it.image().alive_brokers().count() == 2;
        if cluster.time_until(full_ms, 10, is_ready).is_none() {
            set_second_directory(&mut cluster, None);
            cluster.wait_until("the broker is unfenced", is_ready);
        }
        assert!(ready_ms.contains(&cluster.ms_since(start)), "{}", cluster.ms_since(start));
        cluster.run_ms(1_000);
        assert_eq!(offline_directories(&mut cluster), offline);
        assert_eq!(logs_in_second_directory(&mut cluster), offline);
    }
}

#[test]
fn a_shutdown_does_not_wait_for_the_space_to_rename_a_stray() {
    let mut cluster = starting_with_a_stray_on_a_full_disk();
    cluster.run_ms(3_000);
    let start = cluster.now();
    cluster.stop(0);
    assert!(cluster.ms_since(start) < 2_000, "{} ms", cluster.ms_since(start));
    set_second_directory(&mut cluster, None);
    cluster.start_all(2);
    assert_eq!((offline_directories(&mut cluster), logs_in_second_directory(&mut cluster)), (0, 0));
}

fn move_log(cluster: &mut Cluster, path: &str) {
    let (name, partitions) = ("t".into(), vec![0]);
    let topics = vec![AlterReplicaLogDirTopic { name, partitions, ..Default::default() }];
    let dirs = vec![AlterReplicaLogDir { path: path.into(), topics, ..Default::default() }];
    let response = cluster.call(0, &AlterReplicaLogDirsRequest { dirs, ..Default::default() });
    assert_eq!(response.results[0].partitions[0].error_code, ErrorCode::NONE);
}

/// The controller has already assigned the replica to the healthy target.
#[test]
fn a_leader_whose_directory_fails_at_the_end_of_a_move_hands_its_partition_over() {
    let mut cluster = brokers_with_two_directories();
    cluster.start_all(2);
    cluster.create_topic("t", &[0, 1], &[]);
    cluster.write("t", ("key", None));
    move_log(&mut cluster, SECOND_DIRECTORY);
    cluster.run_ms(2_000);
    let source = cluster.partition("t", 0).directories[0];
    // The sync of the copy's mark keeps the move from ending at once.
    let slow = DirectoryFault::SlowDirectorySyncs(Delay::us(200_000, 0));
    cluster.world().set_directory_fault(0, Path::new(FIRST_DIRECTORY), Some(slow));
    move_log(&mut cluster, FIRST_DIRECTORY);
    let is_assigned = |it: &Runner<Connections>| {
        let image = it.env.image();
        let topic = image.topic_by_name("t").unwrap();
        topic.partitions.values().all(|partition| partition.directories[0] != source)
    };
    assert_eq!(cluster.runner.run_until(Duration::from_secs(10), is_assigned), Ok(true));
    set_second_directory(&mut cluster, Some(DirectoryFault::Failed));
    assert!(cluster.time_until(5_000, 10, |it| it.leader("t", 0) == 1).is_some());
    assert_eq!(cluster.write("t", ("key", None)), 1);
}

#[test]
fn a_move_does_not_restore_records_that_compaction_removed_while_its_target_was_offline() {
    const RATE: &str = "replica.alter.log.dirs.io.max.bytes.per.second";
    let stored_bytes = |cluster: &mut Cluster, directory: &str| {
        let disk = cluster.world().disk(0);
        let is_segment = |path: &&PathBuf| {
            path.to_string_lossy().starts_with(&format!("{directory}/t-0"))
                && path.extension() == Some("log".as_ref())
        };
        disk.files()
            .iter()
            .filter(is_segment)
            .filter_map(|it| disk.peek(it))
            .map(<[u8]>::len)
            .sum::<usize>()
    };
    let mut cluster = brokers_with_two_directories();
    cluster.start_all(2);
    cluster.create_topic(
        "t",
        &[0],
        &[("segment.bytes", "1048576"), ("min.cleanable.dirty.ratio", "0")],
    );
    (0..6).for_each(|_| _ = cluster.write("t", ("key", Some(&[0; 600_000]))));
    move_log(&mut cluster, FIRST_DIRECTORY);
    cluster.run_ms(2_000);
    cluster.alter(Entity::AllBrokers, &[(RATE, "600000")]);
    move_log(&mut cluster, SECOND_DIRECTORY);
    cluster.wait_until("half is copied", |it| stored_bytes(it, SECOND_DIRECTORY) > 1_800_000);
    cluster.stop(0);
    set_second_directory(&mut cluster, Some(DirectoryFault::Failed));
    cluster.start_all(2);
    cluster.alter(Entity::Topic("t"), &[("cleanup.policy", "compact")]);
    cluster.wait_until("it is compacted", |it| stored_bytes(it, FIRST_DIRECTORY) < 1_300_000);
    cluster.stop(0);
    set_second_directory(&mut cluster, None);
    cluster.start_all(2);
    cluster.wait_until("it has moved", |it| stored_bytes(it, FIRST_DIRECTORY) == 0);
    assert_eq!(batches(&cluster.fetch("t", 0))[0].header().base_offset, Offset(4));
}
