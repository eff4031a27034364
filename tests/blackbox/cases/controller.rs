//! Requests to the controller listener (KIP-919).

use blackbox::{Broker, Cluster, Running, await_that, connection, line_matches, quick_java};
use client::{Client, requests};
use protocol::update_features_request::FeatureUpdateKey;
use protocol::{ErrorCode, MetadataRequest, UpdateFeaturesRequest};

use crate::rejection::Rejection;

#[test]
fn tools_work_with_bootstrap_controller() {
    let broker = Broker::start(&[]);
    let quorum = "metadata-quorum --bootstrap-controller {controller} describe";
    broker.tool(&format!("{quorum} --status")).ok().says("LeaderId:               1");
    broker.tool(&format!("{quorum} --replication")).ok().says("Leader");
    let listed = broker.tool("cluster list-endpoints --bootstrap-controller {controller}").ok();
    let row = format!("1 *127.0.0.1 *{} *null *controller *", broker.controller_port());
    assert!(listed.stdout.lines().any(|line| line_matches(line, &row)), "{listed}");
    broker
        .tool("features --bootstrap-controller {controller} describe")
        .ok()
        .says("FinalizedVersionLevel: 4.4-IV2");

    // A change made on the controller reaches the broker.
    broker
        .tool(
            "configs --bootstrap-controller {controller} --alter --entity-type brokers \
             --entity-default --add-config log.retention.ms=123456",
        )
        .ok()
        .prints("Completed updating default config for brokers in the cluster.");
    broker
        .tool("configs --describe --entity-type brokers --entity-default")
        .ok()
        .says("log.retention.ms=123456");
    let described = |entity: &str| {
        let from = |bootstrap: &str| {
            let tool = format!("configs {bootstrap} --describe --all {entity}");
            broker.tool(&tool).ok().stdout
        };
        (from("--bootstrap-controller {controller}"), from("--bootstrap-server {}"))
    };
    let (by_controller, by_broker) = described("--entity-type brokers --entity-name 1");
    assert!(by_controller.contains("log.retention.ms=123456"), "{by_controller}");
    assert_eq!(by_controller, by_broker);
    broker
        .tool("metadata-quorum --bootstrap-controller {} describe --status")
        .fails()
        .says("MismatchedEndpointTypeException");
}

#[test]
fn broker_apis_and_malformed_frames_close_the_connection() {
    let broker = Broker::shared();
    let open = || connection::open(broker.controller_port()).expect("connecting");
    let check = |name: &str, send: &dyn Fn(&mut Client) -> client::Result<()>| {
        println!("{name}");
        let mut client = open();
        send(&mut client).expect("sending");
        connection::assert_closed(&mut client);
        connection::ping(&mut open()).expect("the controller still serves others");
    };
    check("Produce", &|it| it.send(9, &requests::produce("x", 0, 1, Vec::new())).map(drop));
    check("Metadata", &|it| it.send(1, &MetadataRequest::default()).map(drop));
    // The length, the API key 999, the version, the correlation id and a null client id.
    let unknown = [0, 0, 0, 10, 3, 231, 0, 0, 0, 0, 0, 1, 255, 255];
    check("an unknown API", &|it| it.send_bytes(&unknown));
    check("half a header", &|it| it.send_bytes(&[0, 0, 0, 3, 0, 18, 0]));
    check("a length of 2 GB", &|it| it.send_bytes(&i32::MAX.to_be_bytes()));
    check("an HTTP request", &|it| it.send_bytes(b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n"));
}

/// Prevents elections on a busy machine. It is also the interval at which voters report their
/// supported versions.
const NO_ELECTION: (&str, &str) = ("controller.quorum.fetch.timeout.ms", "10000");

#[test]
fn standby_controller_responds_as_in_kafka() {
    let mut cluster = Cluster::start(3, 1, &[NO_ELECTION]);
    cluster.node(1).client().create_topic("every-version", 1, &[]);
    let leader = cluster.client().describe_quorum().leader_id;
    let controllers = cluster.controllers();
    let standby = controllers.into_iter().find(|id| *id != leader).expect("a follower");
    let address = cluster.node(standby).address();
    let printed = Running::start(quick_java("EveryVersion").arg(address).arg("standby")).finish();
    let printed = printed.ok();
    // Only the APIs that the controller advertises are compared.
    let known: Vec<&str> = include_str!("../golden/standby.txt").lines().collect();
    let differences: Vec<&str> =
        printed.stdout.lines().filter(|line| !known.contains(line)).collect();
    assert!(differences.is_empty(), "{}", differences.join("\n"));
    assert!(printed.stdout.lines().count() > 40, "too few: {printed}");
}

#[test]
fn config_requests_for_another_broker_are_rejected() {
    let mut cluster = Cluster::start(1, 2, &[]);
    cluster.node(1).client().create_topic("orders", 1, &[]);
    let mut command = quick_java("OtherBroker");
    command.arg(cluster.node(1).address()).args(["2", "orders"]);
    Running::start(&mut command)
        .finish()
        .ok()
        .prints("2 42 [1, 2]\norders 0 []\n2 42 [1, 2]\n2 42 [1, 2]");
    cluster.client().await_metadata();
    cluster
        .node(1)
        .tool("configs --describe --entity-type topics")
        .ok()
        .says("retention.ms=3600000");
}

#[test]
fn voter_is_removed_and_unregistered_after_an_upgrade_to_a_dynamic_quorum() {
    let mut cluster = Cluster::start(3, 1, &[NO_ELECTION]);
    let update = FeatureUpdateKey {
        feature: "kraft.version".into(),
        max_version_level: 1,
        ..Default::default()
    };
    let dry_run = UpdateFeaturesRequest {
        feature_updates: vec![update],
        validate_only: true,
        ..Default::default()
    };
    await_that("all voters report their supported versions", || {
        cluster.client().call(&dry_run).error_code == ErrorCode::NONE
    });
    let validated = cluster.node(1).tool("features upgrade --feature kraft.version=1 --dry-run");
    validated.ok().says("kraft.version can be upgraded to 1.");
    let upgrade = cluster.node(1).tool("features upgrade --feature kraft.version=1").ok();
    upgrade.says("kraft.version was upgraded to 1.");
    let described = cluster.node(1).tool("features describe").ok();
    let row = "Feature: kraft.version *FinalizedVersionLevel: 1 *";
    assert!(described.stdout.lines().any(|line| line_matches(line, row)), "{described}");

    let leader = cluster.client().describe_quorum().leader_id;
    let controllers = cluster.controllers();
    let retired = controllers.into_iter().find(|id| *id != leader).expect("a follower");
    let properties = cluster.node(retired).path("data/meta.properties");
    let properties = std::fs::read_to_string(properties).expect("reading");
    let directory = properties.lines().find_map(|line| line.strip_prefix("directory.id="));
    let directory = directory.expect("a directory id");
    cluster.node(retired).stop();
    let remove = format!(
        "metadata-quorum remove-controller --controller-id {retired} \
         --controller-directory-id {directory}"
    );
    cluster.node(1).tool(&remove).ok().says(&format!("Removed KRaft controller {retired}"));

    let unregister = |cluster: &mut Cluster, id: i32| {
        let tool = "cluster unregister-controller --bootstrap-server {}";
        cluster.node(1).tool(&format!("{tool} --id {id}"))
    };
    unregister(&mut cluster, leader)
        .rejected(&["InvalidRequestException"], "active controller cannot be unregistered");
    unregister(&mut cluster, retired).ok().says(&format!("{retired}"));
    unregister(&mut cluster, retired)
        .rejected(&["ControllerIdNotRegisteredException"], "has no registration");
    cluster.node(1).client().create_topic("orders", 1, &[]);
}
