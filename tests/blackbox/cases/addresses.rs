//! Addresses of nodes that are unreachable, have changed, or lead to another node.

use admin_client::ClientAdmin;
use blackbox::{Broker, CLUSTER_ID, Target, TestClient, await_that, free_port, target};
use client::requests;
use harness::Proxy;

const DIRECTORIES: [&str; 3] =
    ["Zmlyc3QtZGlyZWN0b3J5MA", "b3RoZXItZGlyZWN0b3J5MQ", "dGhpcmQtZGlyZWN0b3J5Mg"];
const OTHER_CLUSTER: &str = "b3RoZXItY2x1c3Rlci1pZA";
const WRONG_NODE: &str = "a node keeps rejecting requests";

/// A proxy that imitates a DNS name: a change of target affects only new connections.
fn alias(target: u16) -> Proxy {
    Proxy::start(target).expect("a free port")
}

/// Formats the voters of a dynamic quorum, which listen on `own` and advertise `advertised`.
fn prepare_voters<const N: usize>(own: [u16; N], advertised: [u16; N]) -> Vec<Broker> {
    let servers = advertised.map(|port| format!("127.0.0.1:{port}")).join(",");
    let voter = |at: usize| format!("{}@127.0.0.1:{}:{}", at + 1, advertised[at], DIRECTORIES[at]);
    let voters = (0..N).map(voter).collect::<Vec<_>>().join(",");
    let prepare = |at: usize| {
        let listener = format!("CONTROLLER://127.0.0.1:{}", advertised[at]);
        let settings = [
            ("controller.quorum.bootstrap.servers", &*servers),
            ("controller.quorum.voters", ""),
            ("advertised.listeners", &listener),
        ];
        let node = Broker::prepare_controller(at + 1, own[at], &settings);
        node.format(&format!("--cluster-id {CLUSTER_ID} --initial-controllers {voters}")).ok();
        node
    };
    (0..N).map(prepare).collect()
}

fn leader_index(client: &TestClient) -> usize {
    usize::try_from(client.describe_quorum().leader_id - 1).expect("there is a leader")
}

/// The port of each voter, as the leader has stored it.
fn stored_ports(client: &TestClient) -> Vec<u16> {
    // The first request fails on every node but the leader.
    let describe = requests::describe_quorum();
    let response = client.on_any(|it| it.describe_quorum().and_then(|_| it.call(&describe)));
    response.nodes.iter().map(|node| node.listeners[0].port).collect()
}

fn advertise(node: &mut Broker, port: u16) {
    node.edit_properties(|text| {
        format!("{text}\nadvertised.listeners=CONTROLLER://127.0.0.1:{port}\n")
    });
}

fn restart_advertising(node: &mut Broker, port: u16) {
    node.stop();
    advertise(node, port);
    node.start_and_wait();
}

#[test]
fn a_voters_new_address_is_stored_only_if_it_leads_to_the_voter() {
    // Kafka stores any address.
    if target() == Target::Kafka {
        return;
    }
    let mut ports = [free_port(), free_port(), free_port()];
    let mut nodes = prepare_voters(ports, ports);
    nodes.iter_mut().for_each(Broker::launch);
    let client = TestClient::of_controllers(&nodes);
    let leader = leader_index(&client);
    let (first, second) = ((leader + 1) % 3, (leader + 2) % 3);
    restart_advertising(&mut nodes[first], free_port());
    restart_advertising(&mut nodes[second], ports[leader]);
    for cause in ["it is unreachable", "it leads to another node"] {
        await_that(cause, || nodes.iter().any(|node| node.log_text().contains(cause)));
    }
    assert_eq!(stored_ports(&client), ports);

    restart_advertising(&mut nodes[second], ports[second]);
    let alias = alias(ports[first]);
    ports[first] = alias.port();
    restart_advertising(&mut nodes[first], ports[first]);
    await_that("the new address is stored", || stored_ports(&client) == ports);
}

#[test]
fn both_of_two_voters_get_their_new_addresses_stored() {
    let old = [free_port(), free_port()];
    let aliases = old.map(alias);
    let new = aliases.each_ref().map(Proxy::port);
    let mut nodes = prepare_voters(old, old);
    for (node, port) in nodes.iter_mut().zip(new) {
        advertise(node, port);
        node.launch();
    }
    let client = TestClient::of_controllers(&nodes);
    await_that("the leader's address is stored too", || stored_ports(&client) == new);
}

#[test]
fn a_voter_leaves_the_wrong_node_once_the_name_is_corrected() {
    // Kafka keeps the connection.
    if target() == Target::Kafka {
        return;
    }
    let ports = [free_port(), free_port(), free_port()];
    let aliases = ports.map(alias);
    let mut nodes = prepare_voters(ports, aliases.each_ref().map(Proxy::port));
    nodes[..2].iter_mut().for_each(Broker::launch);
    let client = TestClient::of_controllers(&nodes[..2]);
    let leader = leader_index(&client);
    aliases[leader].set_target(ports[1 - leader]);
    nodes[2].launch();
    nodes[2].await_log(WRONG_NODE);
    aliases[leader].set_target(ports[leader]);
    await_that("the third voter replicates", || {
        client.describe_quorum().current_voters[2].log_end_offset > 0
    });
}

#[test]
fn a_broker_outlasts_heartbeats_that_reach_another_cluster() {
    if target() == Target::Kafka {
        return;
    }
    let ports = [free_port(), free_port()];
    let alias = alias(ports[0]);
    let listener = format!("CONTROLLER://127.0.0.1:{}", alias.port());
    let voters = format!("101@127.0.0.1:{}", alias.port());
    let settings = [("advertised.listeners", &*listener), ("controller.quorum.voters", &voters)];
    let [mut own, _other] =
        [(ports[0], CLUSTER_ID), (ports[1], OTHER_CLUSTER)].map(|(port, id)| {
            let mut controller = Broker::prepare_controller(101, port, &settings);
            controller.format(&format!("--cluster-id {id}")).ok();
            controller.start_and_wait();
            controller
        });
    let mut broker = Broker::prepare_broker(1, alias.port(), &[]);
    broker.format(&format!("--cluster-id {CLUSTER_ID}")).ok();
    broker.start_and_wait();
    alias.set_target(ports[1]);
    own.kill();
    broker.await_log("STALE_BROKER_EPOCH");
    own.start_and_wait();
    alias.set_target(ports[0]);
    broker.await_log("broker heartbeats are accepted again");
}

#[test]
fn an_unreachable_controller_is_logged_with_its_address_and_the_cause() {
    if target() == Target::Kafka {
        return;
    }
    let port = free_port();
    let settings = [("initial.broker.registration.timeout.ms", "1000")];
    let mut broker = Broker::prepare_broker(1, port, &settings);
    broker.format(&format!("--cluster-id {CLUSTER_ID}")).ok();
    broker.launch();
    broker.await_exit();
    let log = broker.log_text();
    let lines: Vec<&str> =
        log.lines().filter(|it| it.contains("cannot connect to a node")).collect();
    let [line] = lines[..] else { panic!("expected one warning for all attempts: {log}") };
    for part in ["WARN", &format!("127.0.0.1:{port}"), "refused"] {
        assert!(line.contains(part), "{line}");
    }
}
