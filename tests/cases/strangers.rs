//! Nodes that do not belong to a cluster and want to.

use std::io::Write;

use blackbox::{Broker, CLUSTER_ID, Cluster, Target, target, wire};

/// Of another cluster.
const OTHER_ID: &str = "b3RoZXItY2x1c3Rlci1pZA";
const BROKER_HEARTBEAT: i16 = 63;
const STALE_BROKER_EPOCH: i16 = 77;
/// How long a broker tries to be registered.
const PATIENCE: (&str, &str) = ("initial.broker.registration.timeout.ms", "20000");

/// A broker beside those of a cluster that never gets into it. Returns all that it said.
fn stays_outside(cluster: &mut Cluster, cluster_id: &str, id: i32) -> String {
    let controller = cluster.node(101).controller_port();
    let mut stranger = Broker::prepare_member(id, controller, &[PATIENCE]);
    stranger.format(&format!("--cluster-id {cluster_id}")).ok();
    stranger.launch();
    stranger.ends();
    stranger.log_text()
}

#[test]
fn a_broker_of_another_cluster_stays_outside() {
    let mut cluster = Cluster::start(1, 0, &[]);
    let said = stays_outside(&mut cluster, OTHER_ID, 1);
    if target() == Target::Corelane {
        assert!(said.contains("belongs to another cluster"), "{said}");
    } else {
        assert!(said.contains("INCONSISTENT_CLUSTER_ID"), "{said}");
    }
}

#[test]
fn a_number_is_given_to_one_broker() {
    let mut cluster = Cluster::start(1, 1, &[]);
    let said = stays_outside(&mut cluster, CLUSTER_ID, 1);
    assert!(said.contains("DUPLICATE_BROKER_REGISTRATION"), "{said}");
    cluster.node(1).kafka("topics --create --topic orders").ok();
}

/// What it has would count as what the other one has.
#[test]
fn a_broker_that_was_replaced_while_it_stood_still_ends() {
    // Apache Kafka's goes on.
    if target() == Target::Kafka {
        return;
    }
    let mut cluster = Cluster::start(1, 1, &[("broker.session.timeout.ms", "2000")]);
    let controller = cluster.node(101).controller_port();
    cluster.node(1).signal("STOP");
    let mut next = Broker::prepare_member(1, controller, &[]);
    next.format(&format!("--cluster-id {CLUSTER_ID}")).ok();
    next.start_again();
    next.logs("the broker is running");
    cluster.node(1).signal("CONT");
    cluster.node(1).ends();
    cluster.node(1).logs("Another process was registered as broker 1");
    next.kafka("topics --create --topic orders").ok();
}

#[test]
fn a_heartbeat_of_an_earlier_life_is_refused() {
    let mut cluster = Cluster::start(1, 1, &[]);
    cluster.node(1).kafka("topics --list").ok();
    let mut stream = wire::connect(cluster.node(101).port()).expect("it takes connections");
    let mut body = wire::Bytes::default();
    // Number, epoch, offset; neither fenced nor stopping; no tags.
    body.i32(1).i64(1).i64(1).raw(&[0, 0, 0]);
    let request = wire::flexible_request(BROKER_HEARTBEAT, 0, 7, &body.0);
    stream.write_all(&request).expect("it reads");
    let answer = wire::answer(&mut stream, 7).expect("it answers");
    // The tags of the header, the time to wait, the code.
    assert_eq!(answer[5..7], STALE_BROKER_EPOCH.to_be_bytes(), "{answer:?}");
}
