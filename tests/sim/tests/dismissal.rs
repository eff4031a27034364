//! A demoted broker sends its clients away (decisions 0088 and 0108).
//! Node 0 is the sick one.

use base::{Duration, NodeId, Offset};
use protocol::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use protocol::fetch_request::{FetchPartition, FetchTopic};
use protocol::fetch_response::PartitionData;
use protocol::metadata_request::MetadataRequestTopic;
use protocol::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use protocol::{
    AddPartitionsToTxnRequest, EndTxnRequest, ErrorCode, FetchRequest, FindCoordinatorRequest,
    InitProducerIdRequest, MetadataRequest, OffsetCommitRequest, Request,
};
use records::{BatchBuilder, Compression, NewRecord};
use sim::fault::Fault;
use sim::node::{CONTROLLER_PORT, FIRST_DIRECTORY, NodeSpec, PORT, RealNode};
use sim::scripted::{Cluster, Connection, Entity, Record, batches, produce_request};
use sim_driver::{Delay, Direction, DirectoryFault, Link, Route};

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

/// Cuts node 0 off from all other nodes, but not from its clients.
fn isolate(it: &mut Cluster) {
    let routes = [(0, 1, PORT), (0, 2, PORT), (1, 0, PORT), (2, 0, PORT), (0, 3, CONTROLLER_PORT)];
    for (client, server, port) in routes {
        let route = Route { client, server, port, direction: Direction::Requests };
        it.world().delay_route(route, 2 * FAULT_TIME);
    }
}

/// A long poll of a consumer in node 0's rack.
fn fetch(topic: &str, fetch_offset: i64) -> FetchRequest {
    let partitions =
        vec![FetchPartition { fetch_offset, partition_max_bytes: 1 << 20, ..Default::default() }];
    let topics = vec![FetchTopic { topic: topic.into(), partitions, ..Default::default() }];
    let (rack_id, min_bytes, max_wait_ms) = ("rack-0".into(), 1, 500);
    FetchRequest { topics, rack_id, min_bytes, max_wait_ms, ..Default::default() }
}

fn poll(it: &mut Cluster, node: usize, fetch_offset: i64) -> PartitionData {
    let mut response = it.call_version(node, 12, &fetch("orders", fetch_offset));
    response.responses.remove(0).partitions.remove(0)
}

/// Repeats a fetch at node 0 until `is_refusal` accepts a result, in a session if `session_epoch`
/// is 0. No response may precede the end of its wait, or clients would spin.
fn poll_until(
    it: &mut Cluster,
    (mut request, session_epoch): (FetchRequest, i32),
    is_refusal: impl Fn(&PartitionData) -> bool,
) {
    let (connection, mut refusals) = (it.connect(0), 0);
    request.session_epoch = session_epoch;
    for _ in 0..30 {
        let (pending, start) = (it.send(connection, 12, &request), it.now());
        let response = it.receive(pending).expect("the connection stays open");
        assert!(it.ms_since(start) >= 500, "{response:?}");
        refusals += response.responses.iter().filter(|it| is_refusal(&it.partitions[0])).count();
        if refusals == 3 {
            return;
        }
        request.session_id = response.session_id;
        request.session_epoch += i32::from(session_epoch == 0);
    }
    panic!("the consumer stays");
}

/// The leader that node 0 names. `None` if it closes the connection.
fn named_leader(it: &mut Cluster, connection: Connection, topic: &str) -> Option<i32> {
    let topic = MetadataRequestTopic { name: Some(topic.into()), ..Default::default() };
    let request = MetadataRequest { topics: Some(vec![topic]), ..Default::default() };
    let pending = it.send(connection, 12, &request);
    Some(it.receive(pending)?.topics[0].partitions[0].leader_id)
}

/// Node 0 leads `moved` and `kept`, which have a record each. It is then isolated.
fn isolated_leader() -> Cluster {
    let mut it = cluster();
    it.create_topic("moved", &[0, 1, 2], &[]);
    it.create_topic("kept", &[0], &[]);
    it.create_topic(OFFSETS, &[0, 1, 2], &[]);
    ["moved", "kept"].into_iter().for_each(|topic| _ = it.write(topic, RECORD));
    isolate(&mut it);
    it
}

/// The result of a write with `acks=1` to node 0.
fn write_to_first(it: &mut Cluster, topic: &str) -> ErrorCode {
    let write = it.begin_write_to(0, topic, 1, RECORD);
    it.receive(write).expect("it responds").responses[0].partition_responses[0].error_code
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
    let faults: [fn(&mut Cluster); 2] = [cut_off_from_leaders, isolate];
    for (fault, session_epoch) in faults.into_iter().flat_map(|it| [(it, -1), (it, 0)]) {
        let mut it = cluster();
        it.write("orders", RECORD);
        it.run_ms(100);
        assert_eq!(poll(&mut it, 1, 1).preferred_read_replica, 1);
        fault(&mut it);
        poll_until(&mut it, (fetch("orders", 1), session_epoch), |data| {
            assert_eq!(data.error_code, ErrorCode::NONE);
            data.preferred_read_replica == 2
        });
        it.write("orders", RECORD);
        assert_eq!(batches(&poll(&mut it, 1, 1)).len(), 1);
        assert_eq!(batches(&poll(&mut it, 0, 0)).len(), 1);
    }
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
fn an_isolated_leader_refuses_a_consumer_only_after_its_last_record() {
    let it = &mut isolated_leader();
    it.run_ms(11_000);
    let mut poll = |offset| {
        let mut response = it.call_version(0, 12, &fetch("moved", offset));
        let data = response.responses.remove(0).partitions.remove(0);
        (data.error_code, batches(&data).len())
    };
    assert_eq!([poll(0), poll(0)], [(ErrorCode::NONE, 1); 2]);
    poll_until(it, (fetch("moved", 1), -1), |it| it.error_code.is_error());
    let connection = it.connect(0);
    let leaders = ["moved", "kept"].map(|topic| named_leader(it, connection, topic));
    assert_eq!(leaders, [Some(-1), Some(1)]);
}

#[test]
fn an_isolated_leader_shows_a_consumer_the_end_of_the_log_before_it_refuses() {
    let it = &mut isolated_leader();
    it.run_ms(7_000);
    for expected in [ErrorCode::NONE, ErrorCode::NOT_LEADER_OR_FOLLOWER] {
        let response = it.call_version(0, 12, &fetch("moved", 1));
        let data = &response.responses[0].partitions[0];
        assert_eq!((data.error_code, data.high_watermark), (expected, 1));
    }
}

#[test]
fn an_isolated_leader_disconnects_a_consumer_with_a_session_instead_of_refusing_it() {
    let it = &mut isolated_leader();
    let (connection, start) = (it.connect(0), it.now());
    let mut request = FetchRequest { session_epoch: 0, ..fetch("moved", 1) };
    loop {
        let pending = it.send(connection, 12, &request);
        let Some(response) = it.receive(pending) else { break };
        let mut results = response.responses.iter().flat_map(|it| &it.partitions);
        assert!(results.all(|it| it.error_code == ErrorCode::NONE) && it.ms_since(start) < 8_000);
        request.session_id = response.session_id;
        request.session_epoch += 1;
    }
}

#[test]
fn an_isolated_broker_closes_an_old_connection_after_the_lookup_of_a_coordinator() {
    let it = &mut isolated_leader();
    let request = FindCoordinatorRequest { key: "group".into(), ..Default::default() };
    let old = it.connect(0);
    it.run_ms(7_000);
    for (connection, stays_open) in [(it.connect(0), true), (old, false)] {
        let pending = it.send(connection, 3, &request);
        assert!(it.receive(pending).is_some());
        it.run_ms(600);
        assert_eq!(it.is_open(connection), stays_open);
    }
}

#[test]
fn an_isolated_leader_leaves_the_clients_alone_that_it_has_not_refused() {
    let it = &mut isolated_leader();
    let connection = it.connect(0);
    for _ in 0..10 {
        it.run_ms(2_000);
        assert_eq!(named_leader(it, connection, "moved"), Some(1));
        let response = it.call_version(0, 12, &fetch("kept", 1));
        assert_eq!(response.responses[0].partitions[0].error_code, ErrorCode::NONE);
    }
}

#[test]
fn an_isolated_leader_refuses_a_waiting_write_and_then_names_no_leader() {
    let it = &mut isolated_leader();
    for limit_ms in [8_000, 100] {
        let (write, start) = (it.begin_write_to(0, "moved", -1, RECORD), it.now());
        let mut response = it.receive(write).expect("the connection stays open");
        let result = response.responses.remove(0).partition_responses.remove(0);
        assert_eq!(result.error_code, ErrorCode::NOT_LEADER_OR_FOLLOWER);
        assert!(it.ms_since(start) < limit_ms);
        assert!(limit_ms > 100 || result.current_leader.leader_id == -1);
        it.run_ms(1_000);
    }
}

#[test]
fn a_refused_client_loses_only_an_unused_connection_and_ever_more_rarely() {
    let it = &mut isolated_leader();
    it.run_ms(7_000);
    assert_eq!(write_to_first(it, "moved"), ErrorCode::NOT_LEADER_OR_FOLLOWER);
    let early = it.connect(0);
    assert_eq!(named_leader(it, early, "moved"), None, "at first, no connection is too new");
    it.run_ms(4_000);
    let (used, mut unused) = (it.connect(0), it.connect(0));
    let (mut opened_at, mut ages_ms) = (it.now(), Vec::new());
    while ages_ms.len() < 6 {
        assert_eq!(write_to_first(it, "moved"), ErrorCode::NOT_LEADER_OR_FOLLOWER);
        let pending = it.send(used, 12, &fetch("kept", 1));
        assert!(it.receive(pending).is_some() && named_leader(it, used, "moved").is_some());
        assert!(it.ms_since(opened_at) < 11_000, "it stays open after {ages_ms:?}");
        if named_leader(it, unused, "moved").is_none() {
            ages_ms.push(it.ms_since(opened_at));
            (unused, opened_at) = (it.connect(0), it.now());
        }
    }
    // librdkafka's delays start at up to 150 ms, and double until they reach 10 s.
    let exceeds_delay = |(index, age): (usize, &u64)| *age >= (1_000 << index).min(10_000);
    assert!(ages_ms[0] < 7_000 && ages_ms.iter().enumerate().all(exceeds_delay), "{ages_ms:?}");
}

#[test]
fn a_demoted_leader_that_stays_completes_its_slow_writes() {
    let it = &mut cluster();
    it.create_topic("kept", &[0], &[("flush.messages", "1")]);
    cut_off_from_leaders(it);
    it.wait_until("it is demoted", |it| it.image().demotion(NodeId(1)).is_some());
    it.run_ms(3_000);
    let fault = Some(DirectoryFault::SlowSyncs(Delay::us(3_000_000, 3_000_000)));
    it.runner.inject(Fault::Directory(0, FIRST_DIRECTORY, fault)).expect("no node fails");
    let start = it.now();
    assert_eq!(write_to_first(it, "kept"), ErrorCode::NONE);
    assert!(it.ms_since(start) >= 3_000);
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
fn an_isolated_group_coordinator_stays_until_its_broker_is_fenced() {
    let it = &mut cluster();
    for topic in [OFFSETS, TRANSACTIONS] {
        it.create_topic(topic, &[0, 1, 2], &[]);
    }
    commit(it);
    isolate(it);
    it.run_ms(2_000);
    let connection = it.connect(0);
    let pending = it.send(connection, 8, &offset_commit());
    let response = it.receive(pending).expect("the connection stays open");
    let error = response.topics[0].partitions[0].error_code;
    assert_eq!(error, ErrorCode::COORDINATOR_NOT_AVAILABLE, "it times out, as in Kafka");
    assert_eq!([OFFSETS, TRANSACTIONS].map(|topic| it.leader(topic, 0) == 0), [true, false]);
    let start = it.now();
    it.wait_until("the coordinator moves", |it| it.leader(OFFSETS, 0) != 0);
    assert!(it.ms_since(start) < 3_500, "{} ms", it.ms_since(start));
    commit(it);
}

#[test]
fn a_lookup_that_has_queued_during_a_pause_names_the_new_coordinator() {
    let it = &mut cluster();
    it.create_topic(OFFSETS, &[0, 1, 2], &[]);
    let connection = it.connect(0);
    it.run_ms(1_000);
    it.runner.inject(Fault::Pause(0, Duration::from_secs(12))).expect("no node fails");
    it.run_ms(11_000);
    let request = FindCoordinatorRequest { key: "group".into(), ..Default::default() };
    let pending = it.send(connection, 3, &request);
    assert_eq!(it.receive(pending).expect("the connection stays open").node_id, 2);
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

#[test]
fn a_distant_broker_knows_the_leader_epoch_by_the_time_that_a_consumer_is_fenced() {
    for session_epoch in [-1, 0] {
        let mut it = Cluster::with_brokers(4, &[]);
        it.create_topic("orders", &[1, 2, 0], &[]);
        it.world().set_link(3, Link { distance: Duration::from_millis(5), loss_percent: 0 });
        it.run_ms(3_000);
        let (consumer, lookups) = (it.connect(0), it.connect(3));
        let mut request = FetchRequest { session_epoch, ..fetch("orders", 0) };
        request.topics[0].partitions[0].current_leader_epoch =
            it.partition("orders", 0).leader_epoch.0;
        let first = it.send(consumer, 12, &request);
        request.session_id = it.receive(first).expect("it responds").session_id;
        request.session_epoch += i32::from(session_epoch == 0);
        let pending = it.send(consumer, 12, &FetchRequest { max_wait_ms: 5_000, ..request });
        it.begin_reassignment("orders", &[2, 0]);
        let response = it.receive(pending).expect("it responds");
        assert_eq!(response.responses[0].partitions[0].error_code, ErrorCode::FENCED_LEADER_EPOCH);
        assert_eq!(named_leader(&mut it, lookups, "orders"), Some(3));
    }
}
