//! A transaction coordinator that moves away from a running broker.

use std::time::{Duration, Instant};

use blackbox::{Broker, Cluster, await_that};
use protocol::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
use protocol::{AlterPartitionReassignmentsRequest, ErrorCode, InitProducerIdRequest};

const TOPIC: &str = "__transaction_state";
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(3);
const TIMEOUT_WARNING: &str = "previous transaction coordinator has not resigned";

#[test]
fn a_new_coordinator_waits_for_its_predecessor_until_the_timeout() {
    let mut cluster = Cluster::start(1, 3, &[("broker.session.timeout.ms", "300000")]);
    cluster.node(1).client().create_assigned_topic(TOPIC, &[&[1, 2, 3]], &[]);
    await_coordinator(cluster.node(1));

    reassign(cluster.node(2), &[2, 3]);
    await_coordinator(cluster.node(2));
    // If broker 3 applied both moves at once, it would take broker 1 for its predecessor.
    cluster.node(3).await_log("replicas=[2, 3]");

    cluster.node(2).signal("STOP");
    let started_at = Instant::now();
    reassign(cluster.node(3), &[3]);
    await_coordinator(cluster.node(3));
    assert!(started_at.elapsed() >= HANDOVER_TIMEOUT);
    cluster.node(3).await_log(TIMEOUT_WARNING);
    assert!(!cluster.node(2).log_text().contains(TIMEOUT_WARNING));
}

/// Kafka's tool would also contact the paused broker.
fn reassign(broker: &Broker, replicas: &[i32]) {
    let partition =
        ReassignablePartition { replicas: Some(replicas.to_vec()), ..Default::default() };
    let partitions = vec![partition];
    let topics = vec![ReassignableTopic { name: TOPIC.into(), partitions, ..Default::default() }];
    let request = AlterPartitionReassignmentsRequest { topics, ..Default::default() };
    broker.connection().call_at(0, &request).expect("a response");
}

fn await_coordinator(broker: &Broker) {
    let request = InitProducerIdRequest {
        transactional_id: Some("id".into()),
        transaction_timeout_ms: 1000,
        ..Default::default()
    };
    await_that("InitProducerId succeeds", || {
        broker.connection().call_at(0, &request).expect("a response").error_code == ErrorCode::NONE
    });
}
