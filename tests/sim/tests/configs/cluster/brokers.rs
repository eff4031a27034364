//! A node's identity, its registration and its session.

use base::{Duration, NodeId};
use protocol::{DescribeQuorumRequest, MetadataRequest, describe_quorum_request};
use sim::node::{CONTROLLER_PORT, NodeSpec};
use sim::scripted::{Cluster, Configs};
use sim_driver::World;

use super::{BROKER, CONTROLLER, assert_within, formatted, running};

fn is_fenced(cluster: &Cluster, node: i32) -> bool {
    cluster.image().broker(NodeId(node + 1)).is_none_or(|broker| broker.fenced)
}

fn controller_address(node: usize) -> String {
    World::<node::Message>::address(node, CONTROLLER_PORT).to_string()
}

// Tests configs (broker): node.id broker.id
#[test]
fn a_broker_registers_with_its_node_id_or_the_alias() {
    let mut cluster = running(&[
        (BROKER, &[("node.id", "17")]),
        (BROKER, &[("broker.id", "23")]),
        (CONTROLLER, &[]),
    ]);
    let brokers = cluster.call(0, &MetadataRequest::default()).brokers;
    let mut ids: Vec<_> = brokers.iter().map(|broker| broker.node_id).collect();
    ids.sort_unstable();
    assert_eq!(ids, [17, 23]);
}

// Tests configs (broker): process.roles controller.quorum.voters
#[test]
fn the_roles_decide_which_nodes_vote_and_which_serve_clients() {
    let voters = format!("1@{},3@{}", controller_address(0), controller_address(2));
    let configs = |roles| [("process.roles", roles), ("controller.quorum.voters", &*voters)];
    let mut cluster = running(&[
        (NodeSpec::new(true, true), &configs("broker,controller")),
        (BROKER, &configs("broker")),
        (CONTROLLER, &configs("controller")),
    ]);
    let topics = vec![describe_quorum_request::TopicData {
        topic_name: "__cluster_metadata".into(),
        partitions: vec![describe_quorum_request::PartitionData::default()],
        ..Default::default()
    }];
    let response = cluster.call(1, &DescribeQuorumRequest { topics, ..Default::default() });
    let quorum = &response.topics[0].partitions[0];
    let brokers = cluster.call(1, &MetadataRequest::default()).brokers;
    let mut ids: [Vec<i32>; 3] = [
        quorum.current_voters.iter().map(|it| it.replica_id).collect(),
        quorum.observers.iter().map(|it| it.replica_id).collect(),
        brokers.iter().map(|it| it.node_id).collect(),
    ];
    ids.iter_mut().for_each(|ids| ids.sort_unstable());
    assert_eq!(ids, [vec![1, 3], vec![2], vec![1, 2]]);
}

// Tests configs (broker): controller.quorum.bootstrap.servers
#[test]
fn a_broker_finds_the_quorum_through_the_bootstrap_servers() {
    // Node 2 never starts.
    for (servers, registers) in [(&[1][..], true), (&[2, 1], true), (&[2], false)] {
        let list: Vec<_> = servers.iter().map(|node| controller_address(*node)).collect();
        let list = list.join(",");
        let configs =
            [("controller.quorum.voters", ""), ("controller.quorum.bootstrap.servers", &list)];
        let mut cluster = formatted(&[(BROKER, &configs), (CONTROLLER, &[]), (BROKER, &[])]);
        (0..2).for_each(|node| cluster.start(node));
        cluster.run_ms(10_000);
        assert_eq!(!is_fenced(&cluster, 0), registers, "{servers:?}");
    }
}

// Tests configs (broker): initial.broker.registration.timeout.ms
#[test]
fn a_broker_exits_if_it_cannot_register_in_time() {
    for timeout_ms in [3_000, 90_000] {
        let value = timeout_ms.to_string();
        let configs = [("initial.broker.registration.timeout.ms", &*value)];
        let mut cluster = formatted(&[(BROKER, &configs), (CONTROLLER, &[])]);
        let start = cluster.now();
        cluster.start(0);
        let failure = cluster.runner.run_for(Duration::from_secs(120)).unwrap_err();
        assert!(failure.0.contains("could not be registered"), "{failure:?}");
        assert_within(cluster.ms_since(start), timeout_ms..=timeout_ms + 200, timeout_ms);
    }
}

// Tests configs (broker): broker.heartbeat.interval.ms
#[test]
fn each_heartbeat_renews_a_session_that_is_shorter_than_the_interval() {
    for interval_ms in [1_500, 4_000] {
        let value = interval_ms.to_string();
        let mut cluster = running(&[
            (BROKER, &[("broker.heartbeat.interval.ms", &value)]),
            (
                CONTROLLER,
                &[("broker.session.timeout.ms", "1000"), ("broker.heartbeat.interval.ms", "100")],
            ),
        ]);
        let mut until_heartbeat = || {
            cluster.wait_until("the session expires", |it| is_fenced(it, 0))
                + cluster.wait_until("the broker is unfenced", |it| !is_fenced(it, 0))
        };
        until_heartbeat();
        assert_within(until_heartbeat(), interval_ms - 50..=interval_ms + 50, interval_ms);
    }
}

// Tests configs (broker): broker.session.timeout.ms
#[test]
fn a_silent_broker_is_fenced_when_its_session_expires() {
    for timeout_ms in [2_000, 80_000] {
        let value = timeout_ms.to_string();
        let configs =
            [("broker.session.timeout.ms", &*value), ("broker.heartbeat.interval.ms", "200")];
        let mut cluster = Cluster::with_brokers(2, &configs);
        cluster.world().isolate(0, Duration::from_secs(600));
        let elapsed = cluster.wait_until("the broker is fenced", |it| is_fenced(it, 0));
        assert_within(elapsed, timeout_ms - 200..=timeout_ms * 9 / 8 + 50, timeout_ms);
    }
}

#[test]
fn a_broker_without_a_controller_stops_cleanly_however_long_its_session_is() {
    let mut cluster = Cluster::with_brokers(1, &[("broker.session.timeout.ms", "600000")]);
    cluster.create_topic("t", &[0], &[]);
    cluster.write("t", ("key", None));
    cluster.kill(1);
    cluster.stop(0);
    assert_eq!(cluster.files(0, "data", ".kafka_cleanshutdown").len(), 1);
}

// Tests configs (broker): controlled.shutdown.enable corelane.fast.fencing.enable
#[test]
fn leadership_leaves_a_stopped_broker_before_its_exit_or_after_it_or_with_its_session() {
    let uncontrolled = ("controlled.shutdown.enable", "false");
    let slow = ("corelane.fast.fencing.enable", "false");
    let table: [(Configs<'_>, _); 3] =
        [(&[slow], 0..=0), (&[uncontrolled], 10..=1_000), (&[uncontrolled, slow], 6_500..=10_200)];
    for (configs, expected_ms) in table {
        let mut cluster = Cluster::with_brokers(2, configs);
        cluster.create_topic("t", &[0, 1], &[]);
        cluster.run_ms(3_000);
        cluster.stop(0);
        let elapsed = cluster.wait_until("the leader moves", |it| it.leader("t", 0) == 1);
        assert_within(elapsed, expected_ms, configs);
    }
}
