//! Full disks on three combined nodes with two shards each and default timeouts (decision 0008).

use std::sync::Arc;

use base::{Duration, NodeId, Offset, PartitionIndex, ProducerEpoch, ProducerId};
use bytes::Bytes;
use metadata::{Partition, ids_of};
use node::Message;
use protocol::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};
use protocol::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use protocol::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use protocol::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use protocol::produce_request::{PartitionProduceData, TopicProduceData};
use protocol::{
    CreateTopicsRequest, DeleteRecordsRequest, DeleteTopicsRequest, ErrorCode, ListOffsetsRequest,
    Message as _, MetadataRequest, OffsetCommitRequest, ProduceRequest, Reader, Records, Request,
    ResponseHeader, encode_request,
};
use records::{BatchBuilder, Compression, NewRecord};
use sim_driver::{Crash, Delay, DirectoryFault, FaultPlan};

use crate::client::Client;
use crate::cluster::requests;
use crate::fault::Fault;
use crate::node::{Node, NodeSpec, RealNode};
use crate::runner::{Options, Runner};
use crate::violation::Violation;
use crate::workload::{Env, Event, Workload};

const RESERVE_BYTES: u64 = 256 << 10;
const OK: ErrorCode = ErrorCode::NONE;
const FULL: ErrorCode = ErrorCode::KAFKA_STORAGE_ERROR;

/// One connection, and its latest response.
#[derive(Default)]
struct SingleClient {
    client: Client<()>,
    response: Option<Bytes>,
}

impl Workload<Message> for SingleClient {
    fn handle(&mut self, env: &mut Env<Message>, event: &Event) -> Result<(), Violation> {
        if let Event::Socket(socket, event) = event
            && self.client.owns(*socket)
        {
            self.response = self.client.handle(&mut env.world, event)?.pop().map(|it| it.1);
        }
        Ok(())
    }
}

struct Cluster(Runner<SingleClient>);

impl Cluster {
    /// With the topic `t`, which node 0 leads.
    fn start(reserve_bytes: u64) -> Self {
        let (options, workload) = (Options::default(), SingleClient::default());
        let mut runner =
            Runner::new(options, FaultPlan::fault_free(), RealNode::LANE_SLOTS, workload);
        let specs = [NodeSpec { data_shards: 2, ..NodeSpec::new(true, true) }; 3];
        for node in 0..3 {
            let settings = [("corelane.log.dir.reserve.bytes", reserve_bytes.to_string())];
            runner.add_node(RealNode::new(&specs, node, &["/data"], settings));
            runner.start(node).expect("the node is formatted");
        }
        let mut cluster = Self(runner);
        cluster.run(5_000);
        cluster.create("t");
        cluster
    }

    fn create(&mut self, name: &str) {
        let broker_ids = vec![1, 2, 3];
        let (key, value) = ("min.insync.replicas".into(), Some("2".into()));
        let topic = CreatableTopic {
            name: name.into(),
            num_partitions: -1,
            replication_factor: -1,
            assignments: vec![CreatableReplicaAssignment { broker_ids, ..Default::default() }],
            configs: vec![CreatableTopicConfig { name: key, value, ..Default::default() }],
            ..Default::default()
        };
        let request = CreateTopicsRequest { topics: vec![topic], ..Default::default() };
        assert_eq!(self.execute(0, 5, &request).expect("a response").topics[0].error_code, OK);
        self.run(500);
    }

    fn run(&mut self, ms: u64) {
        self.0.run_for(Duration::from_millis(ms)).expect("no node fails");
    }

    fn set_free(&mut self, node: usize, bytes: Option<u64>) {
        self.0.schedule(Duration::ZERO, Fault::FreeSpace(node, bytes));
        self.run(1);
    }

    /// `None` if the node closes the connection.
    fn execute<R: Request>(
        &mut self,
        node: usize,
        version: i16,
        request: &R,
    ) -> Option<R::Response> {
        let (now, Runner { env, workload, .. }) = (self.0.now(), &mut self.0);
        if workload.client.peer() != Some(node) {
            workload.client.connect(&mut env.world, node);
        }
        let frame = encode_request(1, None, version, request).expect("the request is valid");
        workload.client.enqueue(now, &frame.into_bytes(), Some(()));
        workload.client.flush(&mut env.world);
        let is_done = |runner: &Runner<SingleClient>| runner.workload.client.in_flight() == 0;
        assert_eq!(self.0.run_until(Duration::from_secs(10), is_done), Ok(true));
        let mut reader = Reader::new(self.0.workload.response.take()?);
        let header_version = R::API_KEY.response_header_version(version);
        ResponseHeader::decode(&mut reader, header_version).expect("a valid header");
        Some(R::Response::decode(&mut reader, version).expect("a valid response"))
    }

    /// Writes one record of an idempotent producer, and waits for at most a second.
    fn produce(&mut self, node: usize, topic: &str, sequence: i32, bytes: usize) -> ErrorCode {
        let builder = BatchBuilder::new(Offset(0), Compression::None);
        let mut builder = builder.producer(ProducerId(7), ProducerEpoch(0), sequence);
        let timestamp = self.0.env.world.clock_of(node).wall_ms;
        builder.append(&NewRecord {
            timestamp,
            value: Some(&vec![0; bytes]),
            ..Default::default()
        });
        let records = Some(Records::Bytes(builder.build().bytes().clone()));
        let partition_data = vec![PartitionProduceData { records, ..Default::default() }];
        let topic_data =
            vec![TopicProduceData { name: topic.into(), partition_data, ..Default::default() }];
        let request =
            ProduceRequest { acks: -1, timeout_ms: 1_000, topic_data, ..Default::default() };
        let response = self.execute(node, 9, &request).expect("a response");
        response.responses[0].partition_responses[0].error_code
    }

    fn end_offset(&mut self, node: usize) -> i64 {
        let partitions = vec![ListOffsetsPartition { timestamp: -1, ..Default::default() }];
        let topics = vec![ListOffsetsTopic { name: "t".into(), partitions, ..Default::default() }];
        let request = ListOffsetsRequest { replica_id: -1, topics, ..Default::default() };
        self.execute(node, 7, &request).expect("a response").topics[0].partitions[0].offset
    }

    fn partition(&self, topic: &str) -> Arc<Partition> {
        let image = self.0.env.image();
        let topic = image.topic_by_name(topic).expect("the topic exists");
        Partition::clone(topic.partition(PartitionIndex(0)).expect("partition 0 exists")).into()
    }

    fn leader(&self, topic: &str) -> usize {
        usize::try_from(self.partition(topic).leader.0 - 1).expect("there is a leader")
    }

    /// The leader and the sorted ISR of `t`, as node numbers.
    fn state(&self) -> (usize, Vec<i32>) {
        let mut isr: Vec<i32> = ids_of(&self.partition("t").isr).iter().map(|id| id - 1).collect();
        isr.sort_unstable();
        (self.leader("t"), isr)
    }

    fn controller(&mut self) -> usize {
        let response = self.execute(0, 0, &requests::describe_quorum()).expect("a response");
        usize::try_from(response.topics[0].partitions[0].leader_id - 1).expect("there is a leader")
    }

    fn is_fenced(&self, node: i32) -> bool {
        self.0.env.image().broker(NodeId(node + 1)).expect("the broker is registered").fenced
    }
}

#[test]
fn a_full_leader_or_follower_leaves_the_isr_at_once_and_returns_by_itself() {
    for (full, leader, others) in [(0, 1, [1, 2]), (2, 0, [0, 1])] {
        for free in [0, RESERVE_BYTES - 1] {
            let mut cluster = Cluster::start(RESERVE_BYTES);
            assert_eq!(cluster.produce(0, "t", 0, 10), OK);
            cluster.set_free(full, Some(free));
            cluster.run(1_500);
            assert_eq!(cluster.state(), (leader, others.to_vec()), "{free} bytes on {full}");
            let epoch = cluster.partition("t").partition_epoch;
            for sequence in 1..4 {
                assert_eq!(cluster.produce(leader, "t", sequence, 10), OK);
                cluster.run(5_000);
            }
            assert_eq!(cluster.partition("t").partition_epoch, epoch, "the ISR has flapped");
            assert!(!cluster.is_fenced(full as i32));
            cluster.set_free(full, None);
            cluster.run(1_000);
            assert_eq!(cluster.state(), (leader, vec![0, 1, 2]));
        }
    }
}

#[test]
fn a_small_batch_does_not_overtake_one_that_did_not_fit() {
    let mut cluster = Cluster::start(0);
    cluster.set_free(0, Some(4_000));
    assert_eq!(cluster.produce(0, "t", 0, 5_000), FULL);
    assert!(cluster.produce(0, "t", 1, 10).is_retriable());
    cluster.run(500);
    assert_eq!([0, 1].map(|sequence| cluster.produce(1, "t", sequence, 10)), [OK; 2]);
    assert_eq!(cluster.end_offset(1), 2);
}

#[test]
fn a_batch_does_not_overtake_one_that_arrived_before_its_topic() {
    let mut cluster = Cluster::start(0);
    assert_eq!(cluster.produce(0, "new", 0, 10), ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
    cluster.create("new");
    let results = [1, 0, 1].map(|sequence| cluster.produce(0, "new", sequence, 10));
    assert_eq!(results, [ErrorCode::NOT_ENOUGH_REPLICAS, OK, OK]);
}

#[test]
fn when_all_disks_fill_reads_and_commits_continue_and_nothing_flaps() {
    let mut cluster = Cluster::start(RESERVE_BYTES);
    cluster.create("__consumer_offsets");
    assert_eq!(cluster.produce(0, "t", 0, 10), OK);
    (0..3).for_each(|node| cluster.set_free(node, Some(0)));
    cluster.run(10_000);
    let settled = ["t", "__consumer_offsets"].map(|topic| cluster.partition(topic));
    cluster.run(40_000);
    assert_eq!(["t", "__consumer_offsets"].map(|topic| cluster.partition(topic)), settled);
    let leader = cluster.leader("t");
    assert_eq!(cluster.end_offset(leader), 1);
    assert!(cluster.produce(leader, "t", 1, 10).is_retriable());

    // A restart takes a member out of the coordinator's ISR.
    let restarted = cluster.leader("__consumer_offsets");
    cluster.0.stop(&[restarted], Duration::from_secs(30)).expect("the node stops");
    cluster.0.start(restarted).expect("the node is formatted");
    cluster.run(8_000);
    let partitions = vec![OffsetCommitRequestPartition::default()];
    let topics =
        vec![OffsetCommitRequestTopic { name: "t".into(), partitions, ..Default::default() }];
    let commit = OffsetCommitRequest { group_id: "g".into(), topics, ..Default::default() };
    let response = cluster.execute(cluster.leader("__consumer_offsets"), 8, &commit);
    assert_eq!(response.expect("a response").topics[0].partitions[0].error_code, OK);

    let leader = cluster.leader("t");
    (0..3).for_each(|node| cluster.set_free(node, None));
    cluster.run(1_000);
    assert_eq!(cluster.state(), (leader, vec![0, 1, 2]));
    assert_eq!(cluster.produce(leader, "t", 1, 10), OK);
}

#[test]
fn a_full_leader_hands_over_below_the_minimum_isr_only_once_its_follower_can_serve_reads() {
    let mut cluster = Cluster::start(RESERVE_BYTES);
    assert_eq!(cluster.produce(0, "t", 0, 10), OK);
    (1..3).for_each(|node| cluster.set_free(node, Some(0)));
    cluster.run(10_000);
    cluster.set_free(0, Some(0));
    cluster.run(10_000);
    assert_eq!(cluster.state(), (0, vec![0]));
    cluster.set_free(1, None);
    cluster.run(4_000);
    assert_eq!(cluster.state(), (0, vec![0, 1]));
    cluster.run(3_000);
    assert_eq!((cluster.state(), cluster.end_offset(1)), ((1, vec![1]), 1));
}

#[test]
fn a_slow_metadata_disk_fences_its_broker_only_after_a_minute() {
    let mut cluster = Cluster::start(RESERVE_BYTES);
    let slow = DirectoryFault::SlowSyncs(Delay::us(90_000_000, 90_000_000));
    let fenced = |cluster: &Cluster| (0..3).filter(|node| cluster.is_fenced(*node)).count();
    let standby = (cluster.controller() + 1) % 3;
    cluster.0.schedule(Duration::ZERO, Fault::Directory(standby, "/data", Some(slow)));
    for (ms, expected) in [(55_000, 0), (15_000, 1)] {
        cluster.run(ms);
        assert_eq!(fenced(&cluster), expected);
    }
}

#[test]
fn deleting_records_or_the_topic_frees_a_full_follower() {
    for deletes_topic in [false, true] {
        let mut cluster = Cluster::start(RESERVE_BYTES);
        cluster.create("kept");
        (0..8).for_each(|it| assert_eq!(cluster.produce(0, "t", it, 100_000), OK));
        cluster.set_free(2, Some(0));
        cluster.run(1_500);
        assert_eq!(cluster.partition("kept").isr.len(), 2);
        let error = if deletes_topic {
            let request =
                DeleteTopicsRequest { topic_names: vec!["t".into()], ..Default::default() };
            cluster.execute(0, 5, &request).expect("a response").responses[0].error_code
        } else {
            let partitions = vec![DeleteRecordsPartition { offset: -1, ..Default::default() }];
            let topics =
                vec![DeleteRecordsTopic { name: "t".into(), partitions, ..Default::default() }];
            let request = DeleteRecordsRequest { topics, timeout_ms: 1_000, ..Default::default() };
            cluster.execute(0, 2, &request).expect("a response").topics[0].partitions[0].error_code
        };
        assert_eq!(error, OK);
        cluster.run(3_000);
        assert_eq!(cluster.partition("kept").isr.len(), 3, "deleting the topic: {deletes_topic}");
    }
}

#[test]
fn a_node_starts_on_a_full_disk_with_its_reserve() {
    let mut cluster = Cluster::start(RESERVE_BYTES);
    cluster.0.crash(2, Crash::Kill).expect("no node fails");
    cluster.set_free(2, Some(0));
    cluster.run(2_000);
    cluster.0.start(2).expect("the node is formatted");
    cluster.run(5_000);
    assert_eq!((cluster.is_fenced(2), cluster.state()), (false, (0, vec![0, 1])));
}

#[test]
fn a_broker_that_cannot_write_metadata_is_fenced_and_drops_its_clients() {
    for node in 0..3 {
        let mut cluster = Cluster::start(0);
        let is_served = |cluster: &mut Cluster| {
            cluster.execute(node, 12, &MetadataRequest::default()).is_some()
        };
        cluster.set_free(node, Some(0));
        cluster.run(8_000);
        assert!(!cluster.is_fenced(node as i32) && is_served(&mut cluster), "node {node}");
        cluster.run(5_000);
        assert!(cluster.is_fenced(node as i32) && !is_served(&mut cluster), "node {node}");
        cluster.set_free(node, None);
        cluster.run(3_000);
        assert!(!cluster.is_fenced(node as i32) && is_served(&mut cluster), "node {node}");
        assert_eq!(cluster.state().1, [0, 1, 2]);
    }
}
