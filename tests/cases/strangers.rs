//! Nodes that do not belong to a cluster and want to.

use blackbox::{Broker, CLUSTER_ID, Cluster, Target, target};
use protocol::{BrokerHeartbeatRequest, ErrorCode};

/// Of another cluster.
const OTHER_ID: &str = "b3RoZXItY2x1c3Rlci1pZA";

/// A broker beside those of a cluster that never gets into it. Returns all that it said.
fn stays_outside(cluster: &mut Cluster, cluster_id: &str, id: i32) -> String {
    let controller = cluster.node(101).controller_port();
    // Kafka spends a part of the timeout on its start.
    let timeout_ms = if target() == Target::Kafka { "20000" } else { "5000" };
    let settings = [("initial.broker.registration.timeout.ms", timeout_ms)];
    let mut stranger = Broker::prepare_member(id, controller, &settings);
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
    // The duplicate retries for longer than one session, so heartbeats must keep the id taken.
    let session = [("broker.session.timeout.ms", "3000"), ("broker.heartbeat.interval.ms", "300")];
    let mut cluster = Cluster::start(1, 1, &session);
    let said = stays_outside(&mut cluster, CLUSTER_ID, 1);
    assert!(said.contains("DUPLICATE_BROKER_REGISTRATION"), "{said}");
    cluster.node(1).client().create_topic("orders", 1, &[]);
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
    next.client().create_topic("orders", 1, &[]);
}

#[test]
fn a_heartbeat_of_an_earlier_life_is_refused() {
    let mut cluster = Cluster::start(1, 1, &[]);
    cluster.client().await_brokers(1);
    let request = BrokerHeartbeatRequest {
        broker_id: 1,
        broker_epoch: 1,
        current_metadata_offset: 1,
        ..Default::default()
    };
    let response = cluster.node(101).client().on_any(|controller| controller.call_at(0, &request));
    assert_eq!(response.error_code, ErrorCode::STALE_BROKER_EPOCH);
}
