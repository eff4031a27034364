//! A consumer without a fetch session gets the same responses when the broker keeps one for it. The
//! oracle is the same request on a new connection, which has none.

use base::{Offset, Random};
use protocol::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
use protocol::create_acls_request::AclCreation;
use protocol::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use protocol::fetch_request::{FetchPartition, FetchTopic};
use protocol::produce_request::{PartitionProduceData, TopicProduceData};
use protocol::{
    AlterPartitionReassignmentsRequest, CreateAclsRequest, DeleteRecordsRequest,
    DeleteTopicsRequest, ErrorCode, FetchRequest, FetchResponse, ProduceRequest, Records,
};
use records::{BatchBuilder, Compression, NewRecord};
use sim::node::{FIRST_DIRECTORY, NodeSpec, RealNode};
use sim::scripted::{Cluster, Connection, batches};

const TOPICS: [&str; 2] = ["a", "b"];
const PARTITIONS: i32 = 8;
/// The last version of Produce and of Fetch that names topics.
const VERSION: i16 = 12;

/// A topic, a partition and the consumer's offset.
type Position = (&'static str, i32, i64);

/// Node 0 leads every partition, and has four shards.
fn cluster() -> Cluster {
    let broker = NodeSpec { data_shards: 4, cores: 4, ..NodeSpec::new(true, false) };
    let specs = [broker, NodeSpec::new(true, false), NodeSpec::new(false, true)];
    let settings = [
        ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
        ("allow.everyone.if.no.acl.found", "true"),
    ]
    .map(|(name, value)| (name, value.to_owned()));
    let node = |index| RealNode::new(&specs, index, &[FIRST_DIRECTORY], settings.clone());
    let mut cluster = Cluster::of((0..3).map(node));
    cluster.start_all(2);
    for topic in TOPICS {
        cluster.create_partitions(topic, &[&[0, 1][..]; PARTITIONS as usize], &[]);
    }
    cluster.run_ms(1_000);
    cluster
}

fn positions() -> Vec<Position> {
    TOPICS.iter().flat_map(|topic| (0..PARTITIONS).map(|index| (*topic, index, 0))).collect()
}

fn produce(cluster: &mut Cluster, (topic, index, _): Position, bytes: usize) {
    let mut builder = BatchBuilder::new(Offset(0), Compression::None);
    builder.append(&NewRecord { value: Some(&vec![0; bytes]), ..Default::default() });
    let records = Some(Records::Bytes(builder.build().bytes().clone()));
    let partition_data = vec![PartitionProduceData { index, records, ..Default::default() }];
    let topic_data =
        vec![TopicProduceData { name: topic.into(), partition_data, ..Default::default() }];
    let request = ProduceRequest { acks: -1, timeout_ms: 5_000, topic_data, ..Default::default() };
    let response = cluster.call_version(0, VERSION, &request);
    assert_eq!(response.responses[0].partition_responses[0].error_code, ErrorCode::NONE);
}

fn request(positions: &[Position]) -> FetchRequest {
    let topics = positions.chunk_by(|left, right| left.0 == right.0).map(|run| {
        let partitions = run.iter().map(|&(_, partition, fetch_offset)| FetchPartition {
            partition,
            fetch_offset,
            partition_max_bytes: 1_000,
            ..Default::default()
        });
        FetchTopic {
            topic: run[0].0.into(),
            partitions: partitions.collect(),
            ..Default::default()
        }
    });
    FetchRequest { max_wait_ms: 20, min_bytes: 1, topics: topics.collect(), ..Default::default() }
}

#[track_caller]
fn compare(cluster: &mut Cluster, connection: Connection, request: &FetchRequest) -> FetchResponse {
    // Old versions have other encoders.
    let version = VERSION - (request.topics.len() % 3) as i16;
    let pending = cluster.send(connection, version, request);
    let response = cluster.receive(pending).expect("the connection stays open");
    assert_eq!(response, cluster.call_version(0, version, request), "{request:?}");
    response
}

/// A connection whose next request for [`positions`] is served from its implicit session.
fn repeating(cluster: &mut Cluster) -> Connection {
    let connection = cluster.connect(0);
    (0..3).for_each(|_| _ = compare(cluster, connection, &request(&positions())));
    connection
}

fn errors(response: &FetchResponse) -> Vec<ErrorCode> {
    response.responses.iter().map(|topic| topic.partitions[0].error_code).collect()
}

#[test]
fn any_sequence_of_requests_gets_the_responses_of_a_new_connection() {
    let (cluster, mut positions, random) = (&mut cluster(), positions(), &mut Random::new(1));
    let (connection, mut records) = (repeating(cluster), 0);
    for _ in 0..300 {
        for _ in 0..random.below(3) {
            let bytes = if random.chance(8) { 1_200 } else { 200 };
            produce(cluster, positions[random.below(16) as usize], bytes);
        }
        if random.chance(10) {
            let (topic, partition_index, offset) = positions[0];
            let partitions =
                vec![DeleteRecordsPartition { partition_index, offset, ..Default::default() }];
            let topics =
                vec![DeleteRecordsTopic { name: topic.into(), partitions, ..Default::default() }];
            cluster
                .call(0, &DeleteRecordsRequest { topics, timeout_ms: 5_000, ..Default::default() });
        }
        positions.sort_by_cached_key(|_| random.next_u64());
        let mut listed = positions[..if random.chance(20) { 10 } else { 16 }].to_vec();
        match random.below(30) {
            0 => listed.push(listed[0]),
            1 => listed[3].2 += 1_000,
            2 => listed.push(("unknown", 0, 0)),
            _ => {}
        }
        let request = FetchRequest {
            max_bytes: if random.chance(10) { 400 } else { 1 << 20 },
            min_bytes: [0, 1, 1, 1, 700][random.below(5) as usize],
            isolation_level: random.chance(5).into(),
            ..request(&listed)
        };
        for topic in compare(cluster, connection, &request).responses {
            for partition in topic.partitions.iter().filter(|_| random.chance(90)) {
                let key = (&*topic.topic, partition.partition_index);
                let position = positions.iter_mut().find(|it| (it.0, it.1) == key);
                if let Some((position, last)) = position.zip(batches(partition).last()) {
                    records += last.header().next_offset().0 - position.2;
                    position.2 = last.header().next_offset().0;
                }
            }
        }
    }
    assert!(records > 200, "{records}");
}

#[test]
fn a_record_ends_the_wait_at_once() {
    let cluster = &mut cluster();
    let connection = repeating(cluster);
    let mut positions = positions();
    for index in 0..positions.len() {
        let poll = FetchRequest { max_wait_ms: 60_000, ..request(&positions) };
        let pending = cluster.send(connection, VERSION, &poll);
        cluster.run_ms(100);
        assert!(!cluster.has_response(&pending));
        produce(cluster, positions[index], 10);
        cluster.run_ms(2);
        assert!(cluster.has_response(&pending));
        assert_eq!(cluster.receive(pending), Some(cluster.call_version(0, VERSION, &poll)));
        positions[index].2 += 1;
    }
}

#[test]
fn a_denial_and_a_deletion_take_effect_with_the_next_request() {
    let (cluster, request) = (&mut cluster(), request(&positions()));
    let connection = repeating(cluster);
    let topic_names = vec!["b".into()];
    cluster.call_version(
        0,
        5,
        &DeleteTopicsRequest { topic_names, timeout_ms: 5_000, ..Default::default() },
    );
    cluster.run_ms(50);
    let response = compare(cluster, connection, &request);
    assert_eq!(errors(&response), [ErrorCode::NONE, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION]);

    cluster.create_partitions("b", &[&[0, 1][..]; PARTITIONS as usize], &[]);
    cluster.run_ms(1_000);
    (0..3).for_each(|_| _ = compare(cluster, connection, &request));
    let (topic, literal, read, deny) = (2, 3, 3, 2);
    let creations = vec![AclCreation {
        resource_type: topic,
        resource_name: "a".into(),
        resource_pattern_type: literal,
        principal: "User:ANONYMOUS".into(),
        host: "*".into(),
        operation: read,
        permission_type: deny,
        ..Default::default()
    }];
    cluster.call(0, &CreateAclsRequest { creations, ..Default::default() });
    cluster.run_ms(50);
    let response = compare(cluster, connection, &request);
    assert_eq!(errors(&response), [ErrorCode::TOPIC_AUTHORIZATION_FAILED, ErrorCode::NONE]);
}

#[test]
fn a_new_leader_ends_the_wait_at_once() {
    let (cluster, mut poll) = (&mut cluster(), request(&positions()));
    let connection = cluster.connect(0);
    for partition in poll.topics.iter_mut().flat_map(|it| &mut it.partitions) {
        partition.current_leader_epoch = 0;
    }
    (0..3).for_each(|_| _ = compare(cluster, connection, &poll));
    let pending = cluster.send(connection, VERSION, &FetchRequest { max_wait_ms: 60_000, ..poll });
    cluster.run_ms(100);
    let partitions = vec![ReassignablePartition { replicas: Some(vec![2]), ..Default::default() }];
    let topics = vec![ReassignableTopic { name: "a".into(), partitions, ..Default::default() }];
    cluster.call(0, &AlterPartitionReassignmentsRequest { topics, ..Default::default() });
    cluster.run_ms(100);
    assert!(cluster.has_response(&pending));
    let response = cluster.receive(pending).unwrap();
    assert_eq!(errors(&response), [ErrorCode::NOT_LEADER_OR_FOLLOWER, ErrorCode::NONE]);
}

#[test]
fn a_session_finds_a_topic_that_was_recreated_under_its_name() {
    let broker = NodeSpec { data_shards: 2, cores: 4, ..NodeSpec::new(true, false) };
    let specs = [broker, NodeSpec::new(false, true)];
    let node = |index| RealNode::new(&specs, index, &[FIRST_DIRECTORY], []);
    let cluster = &mut Cluster::of((0..2).map(node));
    cluster.start_all(1);
    let create = |cluster: &mut Cluster, topic| {
        cluster.create_partitions(topic, &[&[0][..]; PARTITIONS as usize], &[]);
        cluster.run_ms(1_000);
    };
    TOPICS.iter().for_each(|topic| create(cluster, topic));
    // The responses are also right if the session fails and each request is read again.
    let events = |cluster: &mut Cluster, connection| {
        let before = cluster.world().trace().count();
        for _ in 0..50 {
            let pending = cluster.send(connection, VERSION, &request(&positions()));
            let response = cluster.receive(pending).expect("the connection stays open");
            assert_eq!(errors(&response), [ErrorCode::NONE; 2]);
        }
        cluster.world().trace().count() - before
    };
    let connection = cluster.connect(0);
    let first = events(cluster, connection);
    let topic_names = vec!["b".into()];
    let deletion = DeleteTopicsRequest { topic_names, timeout_ms: 5_000, ..Default::default() };
    // The topic's id decides whether its partitions get the same owners as before.
    for _ in 0..6 {
        cluster.call_version(0, 5, &deletion);
        create(cluster, "b");
        let later = events(cluster, connection);
        assert!(later < first + first / 4, "{later} events after {first}");
    }
}
