//! Rejected broker registrations and heartbeats.

use blackbox::{Broker, CLUSTER_ID, Cluster, Target, target};
use protocol::{BrokerHeartbeatRequest, ErrorCode};

const OTHER_CLUSTER_ID: &str = "b3RoZXItY2x1c3Rlci1pZA";

/// Starts a broker that must exit without registering. Returns its log.
fn fail_to_register(cluster: &mut Cluster, cluster_id: &str, id: i32) -> String {
    let controller = cluster.node(101).controller_port();
    // Kafka spends a part of the timeout on its start.
    let timeout_ms = if target() == Target::Kafka { "20000" } else { "5000" };
    let settings = [("initial.broker.registration.timeout.ms", timeout_ms)];
    let mut broker = Broker::prepare_broker(id, controller, &settings);
    broker.format(&format!("--cluster-id {cluster_id}")).ok();
    broker.launch();
    broker.await_exit();
    broker.log_text()
}

#[test]
fn broker_with_another_cluster_id_cannot_register() {
    let mut cluster = Cluster::start(1, 0, &[]);
    let output = fail_to_register(&mut cluster, OTHER_CLUSTER_ID, 1);
    if target() == Target::Corelane {
        assert!(output.contains("belongs to another cluster"), "{output}");
    } else {
        assert!(output.contains("INCONSISTENT_CLUSTER_ID"), "{output}");
    }
}

#[test]
fn duplicate_broker_id_cannot_register() {
    // The duplicate retries for longer than one session, so heartbeats must keep the id taken.
    let session = [("broker.session.timeout.ms", "3000"), ("broker.heartbeat.interval.ms", "300")];
    let mut cluster = Cluster::start(1, 1, &session);
    let output = fail_to_register(&mut cluster, CLUSTER_ID, 1);
    assert!(output.contains("DUPLICATE_BROKER_REGISTRATION"), "{output}");
    cluster.node(1).client().create_topic("orders", 1, &[]);
}

/// The metadata still names it as the leader, because the previous process has a session.
#[test]
fn a_restarted_broker_proposes_no_isr_before_it_is_registered() {
    if target() == Target::Kafka {
        return;
    }
    let settings = [
        ("corelane.fast.fencing.enable", "false"),
        ("corelane.demotion.mode", "off"),
        ("broker.session.timeout.ms", "120000"),
    ];
    let mut cluster = Cluster::start(1, 2, &settings);
    cluster.client().await_brokers(2);
    cluster.client().create_assigned_topic("orders", &[&[1, 2]], &[]);
    cluster.client().produce("orders", 0, &["first"]);
    let broker = cluster.node(1);
    broker.kill();
    let impatient = "replica.lag.time.max.ms=100\nreplica.fetch.wait.max.ms=50\n\
        initial.broker.registration.timeout.ms=1000";
    broker.edit_properties(|text| format!("{text}\n{impatient}\n"));
    broker.launch();
    broker.await_exit();
    let log = broker.log_text();
    assert!(!log.contains("shrinking ISR"), "{log}");
}

/// Otherwise its replicas would be mistaken for those of the replacement.
#[test]
fn paused_broker_exits_after_its_id_is_reused() {
    // A Kafka broker keeps running.
    if target() == Target::Kafka {
        return;
    }
    let mut cluster = Cluster::start(1, 1, &[("broker.session.timeout.ms", "2000")]);
    let controller = cluster.node(101).controller_port();
    cluster.node(1).signal("STOP");
    let mut replacement = Broker::prepare_broker(1, controller, &[]);
    replacement.format(&format!("--cluster-id {CLUSTER_ID}")).ok();
    replacement.start_and_wait();
    replacement.await_log("the broker is running");
    cluster.node(1).signal("CONT");
    cluster.node(1).await_exit();
    cluster.node(1).await_log("Another process was registered as broker 1");
    replacement.client().create_topic("orders", 1, &[]);
}

#[test]
fn heartbeat_with_a_stale_broker_epoch_is_rejected() {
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
