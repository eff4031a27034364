//! A transaction coordinator that moves away from a running broker.

use std::io::Write;
use std::time::{Duration, Instant};

use blackbox::wire::{self, Bytes, Rest};
use blackbox::{Broker, Cluster, await_that};

const TOPIC: &str = "__transaction_state";
const INIT_PRODUCER_ID: i16 = 22;
const ALTER_PARTITION_REASSIGNMENTS: i16 = 45;
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(3);
const TIMEOUT_WARNING: &str = "previous transaction coordinator has not resigned";

#[test]
fn a_new_coordinator_waits_for_its_predecessor_until_the_timeout() {
    let mut cluster = Cluster::start(1, 3, &[("broker.session.timeout.ms", "300000")]);
    let create = format!("topics --create --topic {TOPIC} --replica-assignment 1:2:3");
    cluster.node(1).kafka(&create).ok();
    await_coordinator(cluster.node(1));

    reassign(cluster.node(2), &[2, 3]);
    await_coordinator(cluster.node(2));
    // If broker 3 applied both moves at once, it would take broker 1 for its predecessor.
    cluster.node(3).logs("replicas=[2, 3]");

    cluster.node(2).signal("STOP");
    let started_at = Instant::now();
    reassign(cluster.node(3), &[3]);
    await_coordinator(cluster.node(3));
    assert!(started_at.elapsed() >= HANDOVER_TIMEOUT);
    cluster.node(3).logs(TIMEOUT_WARNING);
    assert!(!cluster.node(2).log_text().contains(TIMEOUT_WARNING));
}

/// Kafka's tool would also contact the paused broker.
fn reassign(broker: &Broker, replicas: &[i32]) {
    let compact_length = |length: usize| i8::try_from(length + 1).expect("a short array");
    let mut body = Bytes::default();
    body.i32(60_000).i8(2).i8(compact_length(TOPIC.len())).raw(TOPIC.as_bytes());
    body.i8(2).i32(0).i8(compact_length(replicas.len()));
    replicas.iter().fold(&mut body, |body, id| body.i32(*id)).raw(&[0; 3]);
    call(broker, &wire::flexible_request(ALTER_PARTITION_REASSIGNMENTS, 0, 1, &body.0));
}

fn await_coordinator(broker: &Broker) {
    let request = wire::request(INIT_PRODUCER_ID, 0, 1, &Bytes::default().string("id").i32(1000).0);
    await_that("InitProducerId succeeds", || Rest(&call(broker, &request)[4..]).i16() == 0);
}

fn call(broker: &Broker, request: &[u8]) -> Vec<u8> {
    let mut stream = broker.connect();
    stream.write_all(request).expect("sending a request");
    wire::answer(&mut stream, 1).expect("a response")
}
