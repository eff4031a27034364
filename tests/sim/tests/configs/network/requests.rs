//! Limits on requests and responses, fetch sessions, and the window of quotas.

use base::Offset;
use protocol::alter_client_quotas_request::{EntityData, EntryData, OpData};
use protocol::fetch_request::{FetchPartition, FetchTopic};
use protocol::produce_request::{PartitionProduceData, TopicProduceData};
use protocol::{
    AlterClientQuotasRequest, DescribeTopicPartitionsRequest, ErrorCode, FetchRequest,
    ProduceRequest, Records,
};
use records::{BatchBuilder, Compression, NewRecord};
use sim::scripted::{Cluster, batches};

const SLOTS: &str = "max.incremental.fetch.session.cache.slots";

/// Sends one record of this size to the topic `t`. Returns the throttle time, or `None` if the
/// connection is closed.
fn produce(cluster: &mut Cluster, bytes: usize) -> Option<i32> {
    let (timestamp, value) = (cluster.wall_ms(0), vec![0; bytes]);
    let mut builder = BatchBuilder::new(Offset(0), Compression::None);
    builder.append(&NewRecord { timestamp, key: None, value: Some(&value), headers: &[] });
    let records = Some(Records::Bytes(builder.build().bytes().clone()));
    let partition_data = vec![PartitionProduceData { records, ..Default::default() }];
    let data = TopicProduceData { name: "t".into(), partition_data, ..Default::default() };
    let request = ProduceRequest { acks: 1, topic_data: vec![data], ..Default::default() };
    let connection = cluster.connect(0);
    let pending = cluster.send(connection, 12, &request);
    let response = cluster.receive(pending)?;
    assert_eq!(response.responses[0].partition_responses[0].error_code, ErrorCode::NONE);
    Some(response.throttle_time_ms)
}

/// How many of ten consumers of the topic `t` get a fetch session on node 0.
fn count_sessions(cluster: &mut Cluster) -> usize {
    let partitions = vec![FetchPartition::default()];
    let topics = vec![FetchTopic { topic: "t".into(), partitions, ..Default::default() }];
    let request = FetchRequest { session_epoch: 0, topics, ..Default::default() };
    // The connections stay open, so that they are spread over the shards.
    let has_session = |_: &i32| {
        let connection = cluster.connect(0);
        let pending = cluster.send(connection, 12, &request);
        cluster.receive(pending).expect("the fetch is served").session_id != 0
    };
    (0..10).filter(has_session).count()
}

// Tests configs (broker): socket.request.max.bytes
#[test]
fn a_request_over_the_size_limit_closes_its_connection() {
    for (limit, is_served) in [("5000", [true, false]), ("6000", [true, true])] {
        let mut cluster = Cluster::single(&[("socket.request.max.bytes", limit)]);
        cluster.create_topic("t", &[0], &[]);
        assert_eq!([4_800, 5_000].map(|bytes| produce(&mut cluster, bytes).is_some()), is_served);
    }
}

// Tests configs (broker): fetch.max.bytes
#[test]
fn a_fetch_response_is_capped_but_has_at_least_one_batch() {
    for (limit, expected) in [("1024", 1), ("7000", 3), ("2147483647", 5)] {
        let mut cluster = Cluster::single(&[("fetch.max.bytes", limit)]);
        cluster.create_topic("t", &[0], &[]);
        (0..5).for_each(|_| _ = cluster.write("t", ("key", Some(&[0; 2_000]))));
        assert_eq!(batches(&cluster.fetch("t", 0)).len(), expected, "{limit}");
    }
}

// Tests configs (broker): max.request.partition.size.limit
#[test]
fn described_partitions_are_paged_at_the_limit() {
    for (limit, count, next) in [("3", 3, Some(3)), ("5", 5, None)] {
        let mut cluster = Cluster::single(&[("max.request.partition.size.limit", limit)]);
        cluster.create_partitions("t", &[&[0][..]; 5], &[]);
        let response = cluster.call(0, &DescribeTopicPartitionsRequest::default());
        let cursor = response.next_cursor.map(|it| it.partition_index);
        assert_eq!((response.topics[0].partitions.len(), cursor), (count, next));
    }
}

// Tests configs (broker): max.incremental.fetch.session.cache.slots
#[test]
fn consumers_get_fetch_sessions_up_to_the_number_of_slots() {
    for (slots, sessions) in [("0", 0), ("4", 4), ("1000", 10)] {
        let mut cluster = Cluster::single(&[(SLOTS, slots)]);
        cluster.create_topic("t", &[0], &[]);
        assert_eq!(count_sessions(&mut cluster), sessions);
    }
}

// Tests configs (broker): quota.window.num quota.window.size.seconds
#[test]
fn the_quota_window_sets_the_burst_that_is_not_throttled() {
    // The request takes 20 seconds of the quota. All samples but one cover a part of that.
    for (samples, seconds, throttle_ms) in
        [("11", "1", 10_000), ("3", "1", 18_000), ("3", "4", 12_000)]
    {
        let mut cluster = Cluster::single(&[
            ("quota.window.num", samples),
            ("quota.window.size.seconds", seconds),
        ]);
        cluster.create_topic("t", &[0], &[]);
        let entity =
            EntityData { entity_type: "client-id".into(), entity_name: None, ..Default::default() };
        let rate =
            OpData { key: "producer_byte_rate".into(), value: 5_000.0, ..Default::default() };
        let entries =
            vec![EntryData { entity: vec![entity], ops: vec![rate], ..Default::default() }];
        cluster.call(0, &AlterClientQuotasRequest { entries, ..Default::default() });
        cluster.run_ms(100);
        let found = produce(&mut cluster, 100_000).unwrap();
        assert!((throttle_ms..throttle_ms + 100).contains(&found), "{samples}, {seconds}: {found}");
    }
}
