//! Fetches of many partitions, on a broker with four shards.

use base::Offset;
use protocol::fetch_request::{FetchPartition, FetchTopic};
use protocol::produce_request::{PartitionProduceData, TopicProduceData};
use protocol::{ErrorCode, FetchRequest, FetchResponse, ProduceRequest, Records};
use records::{BatchBuilder, Compression, NewRecord};
use sim::node::{FIRST_DIRECTORY, NodeSpec, RealNode};
use sim::scripted::{Cluster, batches};

const PARTITIONS: i32 = 16;
/// The last version of Produce and of Fetch that names topics.
const VERSION: i16 = 12;

fn cluster() -> Cluster {
    let spec = NodeSpec { data_shards: 4, cores: 4, ..NodeSpec::new(true, true) };
    let mut cluster = Cluster::of([RealNode::new(&[spec], 0, &[FIRST_DIRECTORY], [])]);
    cluster.start_all(1);
    cluster.create_partitions("t", &[&[0][..]; PARTITIONS as usize], &[]);
    cluster.run_ms(1_000);
    cluster
}

/// Writes a batch of just over 1,000 bytes.
fn produce(cluster: &mut Cluster, index: i32) {
    let mut builder = BatchBuilder::new(Offset(0), Compression::None);
    builder.append(&NewRecord { value: Some(&[0; 950]), ..Default::default() });
    let records = Some(Records::Bytes(builder.build().bytes().clone()));
    let partition_data = vec![PartitionProduceData { index, records, ..Default::default() }];
    let data = TopicProduceData { name: "t".into(), partition_data, ..Default::default() };
    let request = ProduceRequest { acks: 1, topic_data: vec![data], ..Default::default() };
    cluster.call_version(0, VERSION, &request);
}

fn fetch(indexes: impl Iterator<Item = i32>, session: (i32, i32)) -> FetchRequest {
    let partition_max_bytes = 1 << 20;
    let at_start =
        |partition| FetchPartition { partition, partition_max_bytes, ..Default::default() };
    let partitions = indexes.map(at_start).collect();
    let topics = vec![FetchTopic { topic: "t".into(), partitions, ..Default::default() }];
    FetchRequest { session_id: session.0, session_epoch: session.1, topics, ..Default::default() }
}

fn batch_count(response: &FetchResponse) -> usize {
    response.responses.iter().flat_map(|it| &it.partitions).map(|it| batches(it).len()).sum()
}

#[test]
fn a_fetch_completes_with_the_batch_that_reaches_its_minimum_on_any_shard() {
    // A full fetch, an implicit session, and a session.
    for (earlier_requests, first_epoch) in [(0, -1), (3, -1), (1, 0)] {
        let (cluster, mut session) = (&mut cluster(), (0, first_epoch));
        let connection = cluster.connect(0);
        for _ in 0..earlier_requests {
            let pending = cluster.send(connection, VERSION, &fetch(0..PARTITIONS, session));
            let id = cluster.receive(pending).expect("it responds").session_id;
            session = (id, if id == 0 { -1 } else { 1 });
        }
        let request =
            FetchRequest { min_bytes: 20_000, max_wait_ms: 9_000, ..fetch(0..PARTITIONS, session) };
        let pending = cluster.send(connection, VERSION, &request);
        for count in 1..=20 {
            produce(cluster, count * 3 % 7);
            cluster.run_ms(20);
            assert_eq!(cluster.has_response(&pending), count == 20, "{session:?} at {count}");
        }
        assert_eq!(batch_count(&cluster.receive(pending).expect("it responds")), 20);
    }
}

#[test]
fn a_fetch_that_takes_several_turns_keeps_its_order_and_creates_a_whole_session() {
    let (cluster, indexes) = (&mut cluster(), || (0..10_000).rev());
    let connection = cluster.connect(0);
    let pending = cluster.send(connection, VERSION, &fetch(indexes(), (0, 0)));
    let response = cluster.receive(pending).expect("it responds");
    let rows = response.responses[0].partitions.iter();
    let error = |index| match index < PARTITIONS {
        true => ErrorCode::NONE,
        false => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
    };
    assert!(
        rows.map(|it| (it.partition_index, it.error_code)).eq(indexes().map(|it| (it, error(it))))
    );
    produce(cluster, 0);
    let pending = cluster.send(connection, VERSION, &fetch(0..0, (response.session_id, 1)));
    let response = cluster.receive(pending).expect("it responds");
    let rows = response.responses[0].partitions.len() as i32;
    assert_eq!((rows, batch_count(&response)), (10_000 - PARTITIONS + 1, 1));
}

#[test]
fn a_session_has_at_most_16_384_more_partitions_than_the_broker() {
    let (cluster, most) = (&mut cluster(), PARTITIONS + 16_384);
    let mut call = |indexes, session| cluster.call_version(0, VERSION, &fetch(indexes, session));
    assert_eq!(call(0..most + 1, (0, 0)).session_id, 0);
    let id = call(0..most, (0, 0)).session_id;
    assert_eq!(call(0..1, (id, 1)).error_code, ErrorCode::NONE);
    assert_eq!(call(most..most + 1, (id, 2)).error_code, ErrorCode::FETCH_SESSION_ID_NOT_FOUND);
}
