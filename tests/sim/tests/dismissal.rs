//! A demoted broker sends its clients away (decision 0088). Node 0 is the sick one.

use base::{Duration, NodeId, Offset};
use protocol::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use protocol::fetch_request::{FetchPartition, FetchTopic};
use protocol::fetch_response::PartitionData;
use protocol::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use protocol::{
    AddPartitionsToTxnRequest, EndTxnRequest, ErrorCode, FetchRequest, InitProducerIdRequest,
    OffsetCommitRequest, Request,
};
use records::{BatchBuilder, Compression, NewRecord};
use sim::fault::Fault;
use sim::node::{FIRST_DIRECTORY, NodeSpec, PORT, RealNode};
use sim::scripted::{Cluster, Entity, Record, batches, produce_request};
use sim_driver::{Delay, Direction, DirectoryFault, Route};

const RECORD: Record<'_> = ("key", Some(b"value"));
const OFFSETS: &str = "__consumer_offsets";
const TRANSACTIONS: &str = "__transaction_state";
const FAULT_TIME: Duration = Duration::from_secs(60);

/// Each broker has its own rack, and a core for its quorum shard. Nodes 1 and 2 lead `orders`.
fn cluster() -> Cluster {
    let mut specs = vec![NodeSpec { data_shards: 2, cores: 3, ..NodeSpec::new(true, false) }; 3];
    specs.push(NodeSpec::new(false, true));
    let mut cluster = Cluster::of((0..specs.len()).map(|node| {
        let selector = "org.apache.kafka.common.replica.RackAwareReplicaSelector";
        let configs = [
            ("replica.selector.class", selector.to_owned()),
            ("broker.rack", format!("rack-{node}")),
            ("min.insync.replicas", "2".to_owned()),
        ];
        RealNode::new(&specs, node, &[FIRST_DIRECTORY], configs)
    }));
    cluster.start_all(3);
    cluster.create_partitions("orders", &[&[1, 2, 0], &[2, 1, 0]], &[]);
    cluster.run_ms(3_000);
    cluster
}

fn cut_off_from_leaders(it: &mut Cluster) {
    for server in [1, 2] {
        let route = Route { client: 0, server, port: PORT, direction: Direction::Requests };
        it.world().delay_route(route, FAULT_TIME);
    }
}

fn hang_syncs(it: &mut Cluster, directory: &'static str) {
    let us = FAULT_TIME.as_micros() as u64;
    let fault = Some(DirectoryFault::SlowSyncs(Delay::us(us, us)));
    it.runner.inject(Fault::Directory(0, directory, fault)).expect("no node fails");
}

/// A long poll of a consumer in node 0's rack.
fn poll(it: &mut Cluster, node: usize, fetch_offset: i64) -> PartitionData {
    let partitions =
        vec![FetchPartition { fetch_offset, partition_max_bytes: 1 << 20, ..Default::default() }];
    let topics = vec![FetchTopic { topic: "orders".into(), partitions, ..Default::default() }];
    let (rack_id, min_bytes, max_wait_ms) = ("rack-0".into(), 1, 20_000);
    let request = FetchRequest { topics, rack_id, min_bytes, max_wait_ms, ..Default::default() };
    it.call_version(node, 12, &request).responses.remove(0).partitions.remove(0)
}

/// The result of a write with `acks=1` to node 0. It is repeated after a disconnect.
fn write_to_first(it: &mut Cluster, topic: &str) -> ErrorCode {
    let mut responses = (0..3).filter_map(|_| {
        let write = it.begin_write_to(0, topic, 1, RECORD);
        it.receive(write)
    });
    responses.next().expect("it responds").responses[0].partition_responses[0].error_code
}

/// Repeats a request at the current leader of `topic` until it succeeds. Like a real client, it
/// waits for as long as its connection is open.
fn retry<R: Request>(
    it: &mut Cluster,
    (topic, version): (&str, i16),
    request: &R,
    error_of: fn(&R::Response) -> ErrorCode,
) -> R::Response {
    let mut response = None;
    it.wait_until(R::NAME, |it| {
        let connection = it.connect(it.leader(topic, 0));
        let pending = it.send(connection, version, request);
        response = it.receive(pending).filter(|it| error_of(it) == ErrorCode::NONE);
        it.close(connection);
        response.is_some()
    });
    response.expect("it has succeeded")
}

fn offset_commit() -> OffsetCommitRequest {
    let partitions = vec![OffsetCommitRequestPartition::default()];
    let topic =
        OffsetCommitRequestTopic { name: "orders".into(), partitions, ..Default::default() };
    OffsetCommitRequest { group_id: "group".into(), topics: vec![topic], ..Default::default() }
}

/// Commits an offset and two transactions. The second one waits for the markers of the first.
fn commit(it: &mut Cluster) {
    retry(it, (OFFSETS, 8), &offset_commit(), |it| it.topics[0].partitions[0].error_code);
    let (transactional_id, transaction_timeout_ms) = (Some("id".into()), 60_000);
    let init =
        InitProducerIdRequest { transactional_id, transaction_timeout_ms, ..Default::default() };
    let producer = retry(it, (TRANSACTIONS, 3), &init, |it| it.error_code);
    let (name, partitions) = ("orders".into(), vec![0]);
    let add = AddPartitionsToTxnRequest {
        v3_and_below_transactional_id: "id".into(),
        v3_and_below_producer_id: producer.producer_id,
        v3_and_below_producer_epoch: producer.producer_epoch,
        v3_and_below_topics: vec![AddPartitionsToTxnTopic {
            name,
            partitions,
            ..Default::default()
        }],
        ..Default::default()
    };
    let end = EndTxnRequest {
        transactional_id: "id".into(),
        producer_id: producer.producer_id,
        producer_epoch: producer.producer_epoch,
        committed: true,
        ..Default::default()
    };
    for _ in 0..2 {
        retry(it, (TRANSACTIONS, 3), &add, |it| {
            it.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code
        });
        retry(it, (TRANSACTIONS, 3), &end, |it| it.error_code);
    }
}

/// Node 0 is both coordinators, and has clients on both of its shards.
fn assert_commits_resume(fault: impl Fn(&mut Cluster)) {
    let mut it = cluster();
    for topic in [OFFSETS, TRANSACTIONS] {
        it.create_topic(topic, &[0, 1, 2], &[("flush.messages", "1")]);
    }
    commit(&mut it);
    let mut connections = Vec::from_iter((0..16).map(|_| it.connect(0)));
    it.run_ms(3_000);
    fault(&mut it);
    let start = it.now();
    connections.extend((0..4).map(|_| it.connect(0)));
    let pending = Vec::from_iter(connections.iter().map(|on| it.send(*on, 8, &offset_commit())));
    pending.into_iter().for_each(|pending| _ = it.receive(pending));
    commit(&mut it);
    assert!(it.ms_since(start) < 12_000, "{} ms", it.ms_since(start));
    assert!(it.image().demotion(NodeId(1)).is_some());
}

#[test]
fn a_consumer_leaves_a_demoted_follower_when_it_has_read_all_of_its_records() {
    let mut it = cluster();
    it.write("orders", RECORD);
    it.run_ms(100);
    assert_eq!(poll(&mut it, 1, 1).preferred_read_replica, 1);
    cut_off_from_leaders(&mut it);
    let start = it.now();
    assert_eq!(poll(&mut it, 0, 1).error_code, ErrorCode::NOT_LEADER_OR_FOLLOWER);
    assert!(it.ms_since(start) < 5_000);
    it.write("orders", RECORD);
    assert_eq!(batches(&poll(&mut it, 1, 1)).len(), 1);
    assert_eq!(batches(&poll(&mut it, 0, 0)).len(), 1);
}

#[test]
fn no_consumer_is_sent_to_a_demoted_follower_that_stays_in_the_isr() {
    let mut it = cluster();
    it.write("orders", RECORD);
    it.alter(Entity::Topic("orders"), &[("min.insync.replicas", "3")]);
    cut_off_from_leaders(&mut it);
    it.wait_until("it is demoted", |it| it.image().demotion(NodeId(1)).is_some());
    it.run_ms(1_000);
    assert_eq!(it.partition("orders", 0).isr.len(), 3);
    assert_eq!(batches(&poll(&mut it, 1, 0)).len(), 1);
}

#[test]
fn a_deposed_leader_without_metadata_refuses_writes_only_where_it_was_replaced() {
    let mut it = cluster();
    it.create_topic("moved", &[0, 1, 2], &[]);
    it.create_topic("kept", &[0, 1], &[]);
    hang_syncs(&mut it, "/data/__cluster_metadata-0");
    it.wait_until("it is deposed", |it| it.leader("moved", 0) != 0);
    it.run_ms(1_100);
    for _ in 0..10 {
        let errors = ["moved", "kept"].map(|topic| write_to_first(&mut it, topic));
        assert_eq!(errors, [ErrorCode::NOT_LEADER_OR_FOLLOWER, ErrorCode::NONE]);
        it.run_ms(700);
    }
}

#[test]
fn a_long_poll_gets_its_records_between_two_disconnects() {
    let mut it = cluster();
    it.create_topic("moved", &[0, 1, 2], &[]);
    it.create_topic("kept", &[0], &[]);
    it.write("kept", RECORD);
    hang_syncs(&mut it, "/data/__cluster_metadata-0");
    it.wait_until("it is deposed", |it| it.leader("moved", 0) != 0);
    let partitions = vec![FetchPartition { partition_max_bytes: 1 << 20, ..Default::default() }];
    let topics = vec![FetchTopic { topic: "kept".into(), partitions, ..Default::default() }];
    let request =
        FetchRequest { topics, min_bytes: 1 << 20, max_wait_ms: 5_000, ..Default::default() };
    let mut poll = || {
        let connection = it.connect(0);
        let pending = it.send(connection, 12, &request);
        it.receive(pending)
    };
    let response = (0..3).find_map(|_| poll()).expect("a poll ends before its connection does");
    assert_eq!(batches(&response.responses[0].partitions[0]).len(), 1);
}

/// Pauses node 0, and sends it a write with `acks=1` meanwhile. Returns the result, and how long
/// after the pause that arrives.
fn write_during_pause(it: &mut Cluster, pause_ms: u64) -> (ErrorCode, u64) {
    let (connection, start) = (it.connect(0), it.now());
    it.run_ms(10);
    it.runner.inject(Fault::Pause(0, Duration::from_millis(pause_ms))).expect("it pauses");
    it.run_ms(100);
    let mut batch = BatchBuilder::new(Offset(0), Compression::None);
    batch.append(&NewRecord { timestamp: 0, key: None, value: None, headers: &[] });
    let write = it.send(connection, 12, &produce_request("paused", 1, &batch.build()));
    let response = it.receive(write).expect("the connection stays open");
    (response.responses[0].partition_responses[0].error_code, it.ms_since(start) - pause_ms)
}

#[test]
fn a_leader_that_was_replaced_during_a_pause_acknowledges_no_queued_write() {
    for pause_ms in [4_000, 7_000, 12_000] {
        let it = &mut cluster();
        it.create_topic("paused", &[0, 1, 2], &[]);
        it.run_ms(2_000);
        let (error, _) = write_during_pause(it, pause_ms);
        assert_ne!(it.leader("paused", 0), 0);
        assert_eq!(error, ErrorCode::NOT_LEADER_OR_FOLLOWER, "after {pause_ms} ms");
    }
}

#[test]
fn a_leader_that_was_not_replaced_waits_only_briefly_for_its_followers_after_a_pause() {
    // The pause, whether a follower is unreachable, and the wait.
    let cases = [(5_000, false, 0..200), (5_000, true, 400..1_200), (1_000, true, 0..200)];
    for (pause_ms, is_cut_off, expected_ms) in cases {
        let it = &mut cluster();
        it.create_topic("paused", &[0, 1, 2], &[]);
        assert_eq!(write_to_first(it, "paused"), ErrorCode::NONE);
        it.run_ms(2_000);
        if is_cut_off {
            let route = Route { client: 1, server: 0, port: PORT, direction: Direction::Requests };
            it.world().delay_route(route, FAULT_TIME);
        }
        let (error, waited_ms) = write_during_pause(it, pause_ms);
        assert_eq!(error, ErrorCode::NONE);
        assert!(expected_ms.contains(&waited_ms), "{waited_ms} ms after {pause_ms} ms");
        let start = it.now();
        it.run_ms(1_000);
        assert_eq!(write_to_first(it, "paused"), ErrorCode::NONE);
        assert!(it.ms_since(start) < 1_100, "later writes do not wait");
    }
}

#[test]
fn commits_resume_when_the_device_of_a_coordinator_hangs() {
    assert_commits_resume(|it| hang_syncs(it, FIRST_DIRECTORY));
}

#[test]
fn commits_resume_whichever_shard_of_a_coordinator_is_blocked() {
    for core in 0..2 {
        assert_commits_resume(|it| it.world().block_core(0, core, FAULT_TIME));
    }
}

#[test]
fn commits_resume_when_a_coordinator_cannot_reach_the_others() {
    assert_commits_resume(cut_off_from_leaders);
}

#[test]
fn a_blocked_shard_keeps_its_clients_if_the_controller_only_reports() {
    let mut it = cluster();
    it.alter(Entity::AllBrokers, &[("corelane.demotion.mode", "report")]);
    let connections = Vec::from_iter((0..16).map(|_| it.connect(0)));
    it.run_ms(3_000);
    it.world().block_core(0, 0, FAULT_TIME);
    it.run_ms(15_000);
    assert!(connections.iter().all(|connection| it.is_open(*connection)));
}
