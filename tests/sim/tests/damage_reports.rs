//! Elections, reassignments and read routing while a replica is known to be damaged.

use std::ops::Range;
use std::path::{Path, PathBuf};

use base::{NodeId, Offset, PartitionIndex};
use protocol::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
use protocol::describe_producers_request::TopicRequest;
use protocol::fetch_request::{FetchPartition, FetchTopic};
use protocol::fetch_response::PartitionData;
use protocol::repair::LogCheck;
use protocol::{
    AlterPartitionReassignmentsRequest, DescribeProducersRequest, ErrorCode, FetchRequest,
};
use sim::node::{FIRST_DIRECTORY, NodeSpec, RealNode};
use sim::scripted::Cluster;

const RECORDS: usize = 12;
const SLOW: (&str, &str) = ("corelane.cold.read.min.rate", "65536");
const REBALANCE_SECONDS: &str = "leader.imbalance.check.interval.seconds";

/// Each broker has its own rack, and takes 13 s to repair a segment. That has three records.
fn filled(brokers: usize, replicas: &[usize]) -> Cluster {
    let mut specs = vec![NodeSpec { data_shards: 2, ..NodeSpec::new(true, false) }; brokers];
    specs.push(NodeSpec::new(false, true));
    let mut cluster = Cluster::of((0..specs.len()).map(|node| {
        let selector = "org.apache.kafka.common.replica.RackAwareReplicaSelector";
        let configs = [
            (SLOW.0, SLOW.1.to_owned()),
            ("replica.selector.class", selector.to_owned()),
            ("broker.rack", format!("rack-{node}")),
        ];
        RealNode::new(&specs, node, &[FIRST_DIRECTORY], configs)
    }));
    cluster.start_all(brokers);
    let configs = [("internal.segment.bytes", "1000000"), ("min.insync.replicas", "3")];
    cluster.create_topic("t", replicas, &configs);
    for _ in 0..RECORDS {
        cluster.write("t", ("key", Some(&vec![7; 300_000])));
    }
    cluster
}

/// Restarts node 0 without its first three segments. It rejoins the ISR, which needs it.
fn damage(cluster: &mut Cluster) {
    let replicas = cluster.partition("t", 0).replicas.len();
    cluster.stop(0);
    remove(cluster, 0..3);
    cluster.start(0);
    cluster.wait_until("it is in sync", |it| it.partition("t", 0).isr.len() == replicas);
    let is_starting = cluster.image().damage_report(NodeId(1)).is_some_and(|it| it.is_starting);
    assert!(is_starting || is_damaged(cluster), "it has joined the ISR without a report");
    assert!(cluster.wait_until("it is reported", |it| is_damaged(it)) <= 200);
}

fn segment(index: usize) -> PathBuf {
    Path::new(FIRST_DIRECTORY).join(format!("t-0/{:020}.log", 3 * index))
}

fn remove(cluster: &mut Cluster, segments: Range<usize>) {
    segments.for_each(|index| cluster.world().disk(0).uninstall(&segment(index)));
}

fn is_damaged(cluster: &Cluster) -> bool {
    let image = cluster.image();
    image.is_damaged(NodeId(1), (image.topic_id("t").expect("it exists"), PartitionIndex(0)))
}

fn records(cluster: &mut Cluster) -> usize {
    cluster.files(0, "t-0", ".log").iter().map(|(_, bytes)| bytes / 300_000).sum()
}

fn keep_only_node_0(cluster: &mut Cluster) {
    let partitions = vec![ReassignablePartition { replicas: Some(vec![1]), ..Default::default() }];
    let topics = vec![ReassignableTopic { name: "t".into(), partitions, ..Default::default() }];
    cluster.call(1, &AlterPartitionReassignmentsRequest { topics, ..Default::default() });
}

fn await_one_replica(cluster: &mut Cluster) {
    let has_completed = |it: &mut Cluster| it.partition("t", 0).replicas.len() == 1;
    assert!(cluster.time_until(120_000, 100, has_completed).is_some());
}

fn fetch_from_rack_0(cluster: &mut Cluster, node: usize, fetch_offset: i64) -> PartitionData {
    let partitions = vec![FetchPartition { fetch_offset, ..Default::default() }];
    let topics = vec![FetchTopic { topic: "t".into(), partitions, ..Default::default() }];
    let request = FetchRequest { topics, rack_id: "rack-0".into(), ..Default::default() };
    cluster.call_version(node, 12, &request).responses.remove(0).partitions.remove(0)
}

#[test]
fn a_failover_skips_a_damaged_replica_also_under_a_new_controller() {
    let mut cluster = filled(3, &[1, 0, 2]);
    damage(&mut cluster);
    let epoch = cluster.partition("t", 0).leader_epoch.0;
    cluster.kill(3);
    cluster.kill(1);
    cluster.start(3);
    cluster.wait_until("another one leads", |it| it.leader("t", 0) != 1);
    cluster.run_ms(1_000);
    // A handover from the damaged replica would have taken another epoch.
    assert_eq!((cluster.leader("t", 0), cluster.partition("t", 0).leader_epoch.0), (2, epoch + 1));
}

#[test]
fn a_crashed_broker_is_not_preferred_until_it_has_verified_its_logs() {
    let mut cluster = Cluster::with_brokers(
        2,
        &[SLOW, ("corelane.segment.checkpoint.interval.ms", "100"), (REBALANCE_SECONDS, "1")],
    );
    cluster.create_topic("t", &[0, 1], &[]);
    for _ in 0..RECORDS {
        cluster.write("t", ("key", Some(&vec![7; 300_000])));
    }
    cluster.wait_until("it has a checkpoint", |it| {
        it.world().disk(0).files().iter().any(|it| it.to_string_lossy().contains(".checkpoint-"))
    });
    cluster.kill(0);
    cluster.wait_until("the other one leads", |it| it.leader("t", 0) == 1);
    cluster.start(0);
    cluster.wait_until("it is in sync", |it| it.partition("t", 0).isr.len() == 2);
    cluster.run_ms(3_000);
    assert!(cluster.image().damage_report(NodeId(1)).is_some_and(|it| it.is_verifying));
    assert_eq!(cluster.leader("t", 0), 1);
    assert!(cluster.time_until(120_000, 100, |it| it.leader("t", 0) == 0).is_some());
    assert!(cluster.image().stored_damage().is_empty());
}

#[test]
fn a_reassignment_waits_for_the_repair_across_restarts() {
    let mut cluster = filled(2, &[1, 0]);
    damage(&mut cluster);
    keep_only_node_0(&mut cluster);
    for node in [2, 0, 1] {
        cluster.stop(node);
        cluster.start(node);
        cluster.run_ms(2_000);
    }
    await_one_replica(&mut cluster);
    assert_eq!(records(&mut cluster), RECORDS);
    assert!(cluster.image().stored_damage().is_empty());
}

#[test]
fn a_replica_that_returns_with_new_damage_does_not_complete_a_reassignment() {
    for segments in [0..3, 1..3] {
        let mut cluster = filled(2, &[1, 0]);
        cluster.stop(0);
        remove(&mut cluster, segments);
        keep_only_node_0(&mut cluster);
        cluster.start(0);
        await_one_replica(&mut cluster);
        assert_eq!(records(&mut cluster), RECORDS);
    }
}

#[test]
fn a_reassignment_does_not_wait_for_a_batch_that_is_corrupt_on_every_replica() {
    let mut cluster = filled(2, &[1, 0]);
    (0..2).for_each(|node| cluster.world().disk(node).flip_bit(&segment(0), 100_000));
    let unknown_tags = LogCheck(Some(Offset(0))).tags();
    let topics = vec![TopicRequest { name: "t".into(), partition_indexes: vec![0], unknown_tags }];
    cluster.call(0, &DescribeProducersRequest { topics, ..Default::default() });
    assert!(cluster.time_until(60_000, 100, |it| is_damaged(it)).is_some());
    keep_only_node_0(&mut cluster);
    await_one_replica(&mut cluster);
}

#[test]
fn a_consumer_waits_for_the_refusal_of_records_that_await_a_repair() {
    let mut cluster = filled(2, &[1, 0]);
    damage(&mut cluster);
    cluster.stop(1);
    let partitions = vec![FetchPartition { partition_max_bytes: 1 << 20, ..Default::default() }];
    let topics = vec![FetchTopic { topic: "t".into(), partitions, ..Default::default() }];
    let request = FetchRequest { topics, min_bytes: 1, max_wait_ms: 500, ..Default::default() };
    let start = cluster.now();
    let data = cluster.call_version(0, 12, &request).responses.remove(0).partitions.remove(0);
    assert_eq!((cluster.leader("t", 0), data.error_code), (0, ErrorCode::NOT_LEADER_OR_FOLLOWER));
    assert!(cluster.ms_since(start) >= 500);
}

#[test]
fn a_consumer_reads_from_the_leader_until_it_has_passed_the_damage_of_its_follower() {
    let mut cluster = filled(2, &[1, 0]);
    damage(&mut cluster);
    cluster.run_ms(500);
    assert_eq!(fetch_from_rack_0(&mut cluster, 1, 0).preferred_read_replica, -1);
    let redirect = fetch_from_rack_0(&mut cluster, 0, 0);
    assert_eq!((redirect.error_code, redirect.preferred_read_replica), (ErrorCode::NONE, 2));
    assert_eq!(fetch_from_rack_0(&mut cluster, 1, 9).preferred_read_replica, 1);
    assert_eq!(fetch_from_rack_0(&mut cluster, 0, 9).error_code, ErrorCode::NONE);
    assert!(cluster.time_until(120_000, 100, |it| !is_damaged(it)).is_some());
    cluster.run_ms(500);
    assert_eq!(fetch_from_rack_0(&mut cluster, 1, 0).preferred_read_replica, 1);
}
