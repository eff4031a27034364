//! The transaction coordinator and its topic.

use base::{Offset, ProducerEpoch, ProducerId};
use protocol::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use protocol::produce_request::{PartitionProduceData, TopicProduceData};
use protocol::{
    AddPartitionsToTxnRequest, DescribeTransactionsRequest, ErrorCode, FindCoordinatorRequest,
    InitProducerIdRequest, InitProducerIdResponse, ProduceRequest, Records,
};
use records::{BatchBuilder, Compression, NewRecord};
use sim::scripted::{Cluster, Configs};

use super::{Source, assert_within};

const STATE_TOPIC: &str = "__transaction_state";
const ID: &str = "id";

/// Creates the coordinator's topic and the topic `t`.
fn prepared(mut cluster: Cluster) -> Cluster {
    cluster.create_topic("t", &[0], &[]);
    let request = FindCoordinatorRequest { key: ID.into(), key_type: 1, ..Default::default() };
    cluster.call_version(0, 3, &request);
    cluster.run_ms(300);
    cluster
}

fn init(cluster: &mut Cluster, id: &str, transaction_timeout_ms: i32) -> InitProducerIdResponse {
    let transactional_id = Some(id.into());
    let request =
        InitProducerIdRequest { transactional_id, transaction_timeout_ms, ..Default::default() };
    let coordinator = cluster.leader(STATE_TOPIC, 0);
    let response = cluster.call_version(coordinator, 4, &request);
    if response.error_code != ErrorCode::COORDINATOR_LOAD_IN_PROGRESS {
        return response;
    }
    cluster.run_ms(100);
    cluster.call_version(coordinator, 4, &request)
}

fn begin(cluster: &mut Cluster, timeout_ms: i32) {
    let producer = init(cluster, ID, timeout_ms);
    let topic =
        AddPartitionsToTxnTopic { name: "t".into(), partitions: vec![0], ..Default::default() };
    let request = AddPartitionsToTxnRequest {
        v3_and_below_transactional_id: ID.into(),
        v3_and_below_producer_id: producer.producer_id,
        v3_and_below_producer_epoch: producer.producer_epoch,
        v3_and_below_topics: vec![topic],
        ..Default::default()
    };
    cluster.call_version(0, 3, &request);
    assert_eq!(state(cluster).as_deref(), Some("Ongoing"));
}

fn state(cluster: &mut Cluster) -> Option<String> {
    let request =
        DescribeTransactionsRequest { transactional_ids: vec![ID.into()], ..Default::default() };
    let described = cluster.call(0, &request).transaction_states.remove(0);
    let exists = described.error_code != ErrorCode::TRANSACTIONAL_ID_NOT_FOUND;
    exists.then(|| described.transaction_state.to_string())
}

// Tests configs (broker): transaction.max.timeout.ms
#[test]
fn a_timeout_above_the_maximum_is_rejected() {
    for maximum_ms in [5_000, 2_000_000] {
        let value = maximum_ms.to_string();
        let mut cluster = prepared(Cluster::single(&[("transaction.max.timeout.ms", &value)]));
        let codes = [maximum_ms, maximum_ms + 1].map(|ms| init(&mut cluster, ID, ms).error_code);
        assert_eq!(codes, [ErrorCode::NONE, ErrorCode::INVALID_TRANSACTION_TIMEOUT]);
    }
}

// Tests configs (broker): transaction.abort.timed.out.transaction.cleanup.interval.ms
#[test]
fn a_transaction_that_has_timed_out_is_aborted_at_the_next_check() {
    let key = "transaction.abort.timed.out.transaction.cleanup.interval.ms";
    for (interval_ms, expected_ms) in [("200", 2_000..=2_350), ("25000", 24_000..=25_100)] {
        let mut cluster = prepared(Cluster::single(&[(key, interval_ms)]));
        begin(&mut cluster, 2_000);
        let is_aborted = |it: &mut Cluster| state(it).as_deref() == Some("CompleteAbort");
        let elapsed = cluster.time_until(30_000, 100, is_aborted).unwrap();
        assert_within(elapsed, expected_ms, interval_ms);
    }
}

// Tests configs (broker): transactional.id.expiration.ms
// Tests configs (broker): transaction.remove.expired.transaction.cleanup.interval.ms
#[test]
fn an_idle_transactional_id_is_removed_at_the_first_check_after_its_expiry() {
    let table = [
        ("3000", "200", 2_990..=3_350),
        ("8000", "200", 7_990..=8_350),
        ("3000", "15000", 14_000..=15_100),
    ];
    for (expiration_ms, interval_ms, expected_ms) in table {
        let configs = [
            ("transactional.id.expiration.ms", expiration_ms),
            ("transaction.remove.expired.transaction.cleanup.interval.ms", interval_ms),
        ];
        let mut cluster = prepared(Cluster::single(&configs));
        init(&mut cluster, ID, 60_000);
        let elapsed = cluster.time_until(30_000, 100, |it| state(it).is_none()).unwrap();
        assert_within(elapsed, expected_ms, configs);
        begin(&mut cluster, 60_000);
        cluster.run_ms(20_000);
        assert_eq!(state(&mut cluster).as_deref(), Some("Ongoing"), "an open one stays");
    }
}

// Tests configs (broker, dynamic): transaction.partition.verification.enable
#[test]
fn a_write_to_a_partition_outside_the_transaction_is_rejected_only_with_verification() {
    for source in Source::ALL {
        for (value, expected) in
            [("true", ErrorCode::INVALID_TXN_STATE), ("false", ErrorCode::NONE)]
        {
            let tested = [("transaction.partition.verification.enable", value)];
            let mut cluster = prepared(source.start(1, &[], &tested));
            let producer = init(&mut cluster, ID, 60_000);
            let mut builder = BatchBuilder::new(Offset(0), Compression::None)
                .producer(ProducerId(producer.producer_id), ProducerEpoch(0), 0)
                .transactional();
            builder.append(&NewRecord { timestamp: cluster.wall_ms(0), ..NewRecord::default() });
            let records = Some(Records::Bytes(builder.build().bytes().clone()));
            let partition_data = vec![PartitionProduceData { records, ..Default::default() }];
            let data = TopicProduceData { name: "t".into(), partition_data, ..Default::default() };
            let request = ProduceRequest {
                transactional_id: Some(ID.into()),
                acks: -1,
                timeout_ms: 30_000,
                topic_data: vec![data],
                ..Default::default()
            };
            // From version 11 on the error is another, and version 12 adds the partition.
            let response = cluster.call_version(0, 10, &request);
            let code = response.responses[0].partition_responses[0].error_code;
            assert_eq!(code, expected, "{source:?}");
        }
    }
}

// Tests configs (broker): transaction.state.log.num.partitions
// Tests configs (broker): transaction.state.log.replication.factor
#[test]
fn the_state_topic_is_created_with_its_partitions_once_there_are_enough_brokers() {
    for (partitions, replicas, expected) in
        [("3", "2", Some((3, 2))), ("7", "1", Some((7, 1))), ("3", "3", None)]
    {
        let configs = [
            ("transaction.state.log.num.partitions", partitions),
            ("transaction.state.log.replication.factor", replicas),
        ];
        let cluster = prepared(Cluster::with_brokers(2, &configs));
        let shape = cluster.image().topic_by_name(STATE_TOPIC).map(|topic| {
            (topic.partitions.len(), cluster.partition(STATE_TOPIC, 0).replicas.len())
        });
        assert_eq!(shape, expected);
    }
}

// Tests configs (broker): transaction.state.log.min.isr
#[test]
fn the_coordinator_needs_the_minimum_isr_of_its_topic() {
    for (minimum, expected) in [("1", ErrorCode::NONE), ("2", ErrorCode::COORDINATOR_NOT_AVAILABLE)]
    {
        let configs = [
            ("transaction.state.log.min.isr", minimum),
            ("transaction.state.log.replication.factor", "2"),
        ];
        let mut cluster = prepared(Cluster::with_brokers(2, &configs));
        assert_eq!(init(&mut cluster, ID, 60_000).error_code, ErrorCode::NONE);
        cluster.stop(1 - cluster.leader(STATE_TOPIC, 0));
        assert_eq!(init(&mut cluster, ID, 60_000).error_code, expected);
    }
}

// Tests configs (broker): transaction.state.log.segment.bytes
#[test]
fn the_state_topic_rolls_at_its_own_segment_size() {
    let table: [(Configs<'_>, usize); 2] = [
        (&[("log.segment.bytes", "1048576")], 1),
        (&[("transaction.state.log.segment.bytes", "1048576")], 2),
    ];
    for (configs, segments) in table {
        let mut cluster = prepared(Cluster::single(configs));
        for _ in 0..40 {
            assert_eq!(init(&mut cluster, &"x".repeat(30_000), 60_000).error_code, ErrorCode::NONE);
        }
        assert_eq!(cluster.files(0, "__transaction_state-0", ".log").len(), segments);
    }
}
