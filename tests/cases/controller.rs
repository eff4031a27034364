//! The controller's own listener: tools that ask it without a broker between, and what it does not
//! take.

use std::io::Write;

use blackbox::wire::{self, api_versions, assert_closed, frame, produce_body, request};
use blackbox::{Broker, Cluster, Running, await_that, fits, quick_java};

use crate::rejection::Rejection;

const PRODUCE: i16 = 0;
const METADATA: i16 = 3;

#[test]
fn tools_ask_the_controller_itself() {
    let broker = Broker::start(&[]);
    let quorum = "metadata-quorum --bootstrap-controller {controller} describe";
    broker.kafka(&format!("{quorum} --status")).ok().says("LeaderId:               1");
    broker.kafka(&format!("{quorum} --replication")).ok().says("Leader");
    let listed = broker.kafka("cluster list-endpoints --bootstrap-controller {controller}").ok();
    let row = format!("1 *127.0.0.1 *{} *null *controller *", broker.controller_port());
    assert!(listed.stdout.lines().any(|line| fits(line, &row)), "{listed}");
    broker
        .kafka("features --bootstrap-controller {controller} describe")
        .ok()
        .says("FinalizedVersionLevel: 4.4-IV2");

    // What the controller decides is known to the broker.
    broker
        .kafka(
            "configs --bootstrap-controller {controller} --alter --entity-type brokers \
             --entity-default --add-config log.retention.ms=123456",
        )
        .ok()
        .prints("Completed updating default config for brokers in the cluster.");
    broker
        .kafka("configs --describe --entity-type brokers --entity-default")
        .ok()
        .says("log.retention.ms=123456");
    let described = |entity: &str| {
        let from = |place: &str| {
            let tool = format!("configs {place} --describe --all {entity}");
            broker.kafka(&tool).ok().stdout
        };
        (from("--bootstrap-controller {controller}"), from("--bootstrap-server {}"))
    };
    let (by_controller, by_broker) = described("--entity-type brokers --entity-name 1");
    assert!(by_controller.contains("log.retention.ms=123456"), "{by_controller}");
    assert_eq!(by_controller, by_broker);
    // Whoever takes the broker for a controller is told so.
    broker
        .kafka("metadata-quorum --bootstrap-controller {} describe --status")
        .fails()
        .says("MismatchedEndpointTypeException");
}

#[test]
fn what_is_not_for_a_controller_is_answered_by_closing() {
    let broker = Broker::shared();
    let check = |name: &str, bytes: &[u8]| {
        println!("{name}");
        let mut stream = wire::connect(broker.controller_port()).expect("it takes connections");
        stream.write_all(bytes).expect("it reads");
        assert_closed(&mut stream);
        let mut other = wire::connect(broker.controller_port()).expect("it takes connections");
        api_versions(&mut other).expect("it still serves others");
    };
    check("a producer", &request(PRODUCE, 9, 1, &produce_body("x", 1, &[])));
    check("a consumer that looks for brokers", &request(METADATA, 1, 1, &[0, 0, 0, 0]));
    check("an unknown API", &request(999, 0, 1, &[]));
    check("half a header", &frame(&[0, 18, 0]));
    check("a length of 2 GB", &i32::MAX.to_be_bytes());
    check("a request of HTTP", b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n");
}

/// Whoever leads goes on, though a machine with much to do lets it stand still for a while. It is
/// also how often voters say what they support.
const NO_ELECTION: (&str, &str) = ("controller.quorum.fetch.timeout.ms", "10000");

/// Whoever asks a controller that does not lead is told so, in the answer of each API.
#[test]
fn a_controller_that_does_not_lead_says_so() {
    let mut cluster = Cluster::start(3, 1, &[NO_ELECTION]);
    cluster.node(1).kafka("topics --create --topic every-version").ok();
    let (leader, _) = cluster.leader(1);
    let controllers = cluster.controllers();
    let standby = controllers.into_iter().find(|id| *id != leader).expect("two of them follow");
    let address = cluster.node(standby).address();
    let printed = Running::start(quick_java("EveryVersion").arg(address).arg("standby")).finish();
    let printed = printed.ok();
    // Kafka's answers; an API that the controller doesn't list yet isn't asked for.
    let known: Vec<&str> = include_str!("../golden/standby.txt").lines().collect();
    let differences: Vec<&str> =
        printed.stdout.lines().filter(|line| !known.contains(line)).collect();
    assert!(differences.is_empty(), "{}", differences.join("\n"));
    assert!(printed.stdout.lines().count() > 40, "too few: {printed}");
}

/// Only a broker itself alters and describes its configuration.
#[test]
fn a_broker_has_nothing_to_say_of_another() {
    let mut cluster = Cluster::start(1, 2, &[]);
    cluster.node(1).kafka("topics --create --topic orders").ok();
    let mut command = quick_java("OtherBroker");
    command.arg(cluster.node(1).address()).args(["2", "orders"]);
    Running::start(&mut command)
        .finish()
        .ok()
        .prints("2 42 [1, 2]\norders 0 []\n2 42 [1, 2]\n2 42 [1, 2]");
    await_that("the broker hears of it", || {
        let described = cluster.node(1).kafka("configs --describe --entity-type topics");
        described.stdout.contains("retention.ms=3600000")
    });
}

/// The voters of a quorum that had them in its settings go into the log; from then on one of them
/// can leave, and be forgotten.
#[test]
fn a_controller_is_retired() {
    let mut cluster = Cluster::start(3, 1, &[NO_ELECTION]);
    await_that("all voters say what they support", || {
        let upgrade = "features upgrade --feature kraft.version=1";
        let tried = cluster.node(1).kafka(&format!("{upgrade} --dry-run"));
        tried.status.success() && tried.stdout.contains("kraft.version can be upgraded to 1.")
    });
    let upgrade = cluster.node(1).kafka("features upgrade --feature kraft.version=1").ok();
    upgrade.says("kraft.version was upgraded to 1.");
    let described = cluster.node(1).kafka("features describe").ok();
    let row = "Feature: kraft.version *FinalizedVersionLevel: 1 *";
    assert!(described.stdout.lines().any(|line| fits(line, row)), "{described}");

    let (leader, _) = cluster.leader(1);
    let controllers = cluster.controllers();
    let retired = controllers.into_iter().find(|id| *id != leader).expect("two of them follow");
    let properties = cluster.node(retired).path("data/meta.properties");
    let properties = std::fs::read_to_string(properties).expect("it is formatted");
    let directory = properties.lines().find_map(|line| line.strip_prefix("directory.id="));
    let directory = directory.expect("it has an id");
    cluster.node(retired).stop();
    let remove = format!(
        "metadata-quorum remove-controller --controller-id {retired} \
         --controller-directory-id {directory}"
    );
    cluster.node(1).kafka(&remove).ok().says(&format!("Removed KRaft controller {retired}"));

    let unregister = |cluster: &mut Cluster, id: i32| {
        let tool = "cluster unregister-controller --bootstrap-server {}";
        cluster.node(1).kafka(&format!("{tool} --id {id}"))
    };
    unregister(&mut cluster, leader)
        .rejected(&["InvalidRequestException"], "active controller cannot be unregistered");
    unregister(&mut cluster, retired).ok().says(&format!("{retired}"));
    unregister(&mut cluster, retired)
        .rejected(&["ControllerIdNotRegisteredException"], "has no registration");
    cluster.node(1).kafka("topics --create --topic orders").ok();
}
