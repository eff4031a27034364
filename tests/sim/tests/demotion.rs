//! Sick brokers are routed around, and healthy ones are not demoted (decision 0088).

use base::{Duration, NodeId};
use metadata::Cause;
use protocol::health::Lift;
use protocol::{DescribeQuorumRequest, ErrorCode, MetadataRequest};
use sim::cluster::{Focus, run_with};
use sim::fault::Fault;
use sim::node::{CONTROLLER_PORT, FIRST_DIRECTORY, PEER_PORT, PORT};
use sim::planted_faults::PlantedFault;
use sim::runner::Options;
use sim::scripted::{Cluster, Configs, Entity, Record};
use sim_driver::{Delay, Direction, DirectoryFault, Link, Route};

const RECORD: Record<'_> = ("key", Some(b"value"));
const CONTROLLER: usize = 3;
const PEER_LISTENER: Configs<'_> = &[
    ("inter.broker.listener.name", "PEERS"),
    ("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,PEERS:PLAINTEXT,CONTROLLER:PLAINTEXT"),
];

fn run_seeds(focus: Focus, flag: &str, seeds: u64) {
    for seed in 0..seeds {
        match run_with(focus, Options { seed, ..Options::default() }).outcome {
            Ok(counts) => assert!(counts.acknowledged > 100, "{counts}"),
            Err(it) => panic!("{it}\nreplay it with: cargo xtask sim --{flag} --seed {seed}"),
        }
    }
}

/// Each of three brokers leads one partition.
fn cluster(configs: Configs<'_>) -> Cluster {
    let mut cluster = Cluster::with_brokers(3, configs);
    let replicas: [&[usize]; 3] = [&[0, 1, 2], &[1, 2, 0], &[2, 0, 1]];
    cluster.create_partitions("orders", &replicas, &[("min.insync.replicas", "2")]);
    cluster.run_ms(3_000);
    cluster
}

fn block_routes(cluster: &mut Cluster, routes: &[(usize, usize, u16)], seconds: u64) {
    for &(client, server, port) in routes {
        let route = Route { client, server, port, direction: Direction::Requests };
        cluster.world().delay_route(route, Duration::from_secs(seconds));
    }
}

fn pause(cluster: &mut Cluster, seconds: u64) {
    cluster.runner.inject(Fault::Pause(0, Duration::from_secs(seconds))).expect("it pauses");
}

fn write_for(cluster: &mut Cluster, seconds: u64) {
    cluster.time_until(seconds * 1_000, 200, |it| it.write("orders", RECORD) < 0);
}

fn has_demotion(cluster: &mut Cluster) -> bool {
    cluster.image().demotions().any(|it| it.is_enforced())
}

fn cause_of_first(cluster: &Cluster) -> Option<Cause> {
    cluster.image().demotion(NodeId(1)).map(|it| it.cause)
}

fn throttle(cluster: &mut Cluster, topic: &str) {
    let rates = ["leader.replication.throttled.rate", "follower.replication.throttled.rate"];
    (0..3).for_each(|node| cluster.alter(Entity::Broker(node), &rates.map(|key| (key, "10"))));
    let lists =
        ["leader.replication.throttled.replicas", "follower.replication.throttled.replicas"];
    cluster.alter(Entity::Topic(topic), &lists.map(|key| (key, "*")));
}

/// The error of a write with `acks=1` to node 0, or `None` if it closes the connection.
fn write_to_first(cluster: &mut Cluster) -> Option<ErrorCode> {
    let write = cluster.begin_write_to(0, "orders", 1, RECORD);
    Some(cluster.receive(write)?.responses[0].partition_responses[0].error_code)
}

#[test]
fn no_kind_of_sickness_holds_a_write_beyond_its_bound() {
    run_seeds(Focus::Degraded, "degraded", 15);
}

#[test]
fn load_and_distance_cause_no_demotion() {
    run_seeds(Focus::Healthy, "healthy", 4);
}

#[test]
fn frequent_changes_of_idle_partitions_do_not_make_their_leader_look_silent() {
    let mut cluster = cluster(&[]);
    cluster.create_partitions("idle", &[&[0, 1, 2][..]; 8], &[]);
    cluster.run_ms(3_000);
    let start = cluster.now();
    while cluster.ms_since(start) < 15_000 {
        cluster.move_leader("idle", &[0, 2, 1]);
        cluster.move_leader("idle", &[0, 1, 2]);
        assert_eq!(cluster.leader("orders", 0), 0);
    }
}

#[test]
fn without_demotion_a_write_exceeds_its_bound() {
    let options = Options { planted: Some(PlantedFault::NeverDemotes), ..Options::default() };
    let violation = run_with(Focus::Degraded, options).outcome.unwrap_err();
    assert!(violation.0.starts_with("a write waits"), "{violation}");
}

// Tests configs (broker, dynamic): corelane.demotion.mode
#[test]
fn the_mode_chooses_between_acting_reporting_and_neither() {
    for (mode, listed, leads) in [("act", 1, false), ("report", 1, true), ("off", 0, true)] {
        let config = [("corelane.demotion.mode", mode)];
        let mut altered = cluster(&[("corelane.demotion.mode", if leads { "act" } else { "off" })]);
        altered.alter(Entity::AllBrokers, &config);
        altered.run_ms(3_000);
        for mut it in [cluster(&config), altered] {
            pause(&mut it, 6);
            it.run_ms(5_000);
            let found = (it.image().demotions().count(), it.leader("orders", 0) == 0);
            assert_eq!(found, (listed, leads), "{mode}");
        }
    }
}

#[test]
fn an_explicit_session_timeout_keeps_a_silent_leader() {
    let session = ("broker.session.timeout.ms", "30000");
    for configs in [&[session][..], &[session, ("broker.heartbeat.interval.ms", "5000")]] {
        let mut it = cluster(configs);
        for seconds in [4, 7, 22] {
            pause(&mut it, seconds);
            assert_eq!(it.time_until(41_000, 100, |it| it.leader("orders", 0) != 0), None);
        }
    }
}

#[test]
fn an_explicit_lag_time_keeps_a_follower_and_one_that_cannot_follow_leads_until_then() {
    let mut it = cluster(&[("replica.lag.time.max.ms", "20000")]);
    block_routes(&mut it, &[(0, 1, PORT), (0, 2, PORT)], 60);
    it.run_ms(19_000);
    assert_eq!(it.image().demotion(NodeId(1)).map(|it| it.cause), Some(Cause::Leaders));
    assert_eq!((it.leader("orders", 0), it.partition("orders", 1).isr.len()), (0, 3));
    it.run_ms(6_000);
    assert_eq!((it.partition("orders", 0).isr.len(), it.partition("orders", 1).isr.len()), (2, 2));
}

#[test]
fn one_broken_link_has_one_observer_against_each_end() {
    let mut it = cluster(&[]);
    block_routes(&mut it, &[(0, 1, PORT), (1, 0, PORT)], 25);
    assert_eq!(it.time_until(25_000, 100, |it| it.image().demotions().count() > 0), None);
}

#[test]
fn the_healthy_period_doubles_with_each_relapse_up_to_a_limit() {
    let mut it = cluster(&[]);
    for expected in [10, 20, 40, 80, 80] {
        it.move_leader("orders", &[0, 1, 2]);
        it.run_ms(1_000);
        pause(&mut it, 5);
        it.run_ms(5_000);
        let waited = it.wait_until("it is back", |it| it.partition("orders", 0).isr.len() == 3);
        assert!(waited.abs_diff(expected * 1_000) < 2_000, "{waited} ms");
    }
}

#[test]
fn a_demoted_broker_rejoins_the_isrs_that_need_it_and_a_restart_ends_its_demotion() {
    let mut it = cluster(&[]);
    pause(&mut it, 5);
    it.run_ms(5_500);
    it.stop(2);
    it.run_ms(1_500);
    assert!(it.image().demotion(NodeId(1)).is_some());
    assert_eq!((it.write("orders", RECORD), it.leader("orders", 0)), (0, 1));
    it.kill(0);
    it.start(0);
    assert!(it.wait_until("it has ended", |it| it.image().demotions().count() == 0) < 2_000);
}

#[test]
fn an_isolated_leader_stops_acknowledging_but_one_with_followers_continues() {
    let mut it = cluster(&[]);
    block_routes(&mut it, &[0, 1, 2].map(|node| (node, CONTROLLER, CONTROLLER_PORT)), 60);
    for _ in 0..20 {
        it.run_ms(1_000);
        assert_eq!(write_to_first(&mut it), Some(ErrorCode::NONE));
    }
    block_routes(&mut it, &[(0, 1, PORT), (0, 2, PORT), (1, 0, PORT), (2, 0, PORT)], 10);
    it.run_ms(5_000);
    assert_eq!(write_to_first(&mut it), Some(ErrorCode::NOT_LEADER_OR_FOLLOWER));
    it.run_ms(8_000);
    assert_eq!(write_to_first(&mut it), Some(ErrorCode::NONE));
}

#[test]
fn a_distant_follower_catches_up_with_more_than_one_partition_limit_per_round_trip() {
    let mut it = cluster(&[]);
    it.stop(2);
    let mut faults = sim_driver::FaultPlan::fault_free();
    faults.network.window_bytes = 16 << 20;
    it.world().set_faults(faults);
    (0..120).for_each(|_| _ = it.write("orders", ("key", Some(&vec![0; 250_000]))));
    it.world().set_link(2, Link { distance: Duration::from_millis(100), loss_percent: 0 });
    it.start(2);
    let waited = it.wait_until("it is back", |it| it.partition("orders", 0).isr.len() == 3);
    assert!(waited < 25 * 200, "30 MB took {waited} ms");
}

#[test]
fn a_demoted_broker_replaces_one_that_is_killed_at_once() {
    for is_still_slow in [false, true] {
        let mut it = cluster(&[]);
        it.move_leader("orders", &[1, 0, 2]);
        write_for(&mut it, 5);
        if is_still_slow {
            it.world().set_link(0, Link { distance: Duration::from_millis(40), loss_percent: 0 });
            write_for(&mut it, 20);
        } else {
            pause(&mut it, 5);
            write_for(&mut it, 7);
        }
        assert_eq!(it.partition("orders", 0).isr.len(), 2);
        it.kill(1);
        let replaced = |it: &mut Cluster| it.partition("orders", 0).isr == [NodeId(3), NodeId(1)];
        assert!(it.wait_until("it is replaced", replaced) < 2_000, "{is_still_slow}");
    }
}

#[test]
fn a_throttle_does_not_keep_a_demoted_broker_behind() {
    let mut it = cluster(&[]);
    it.move_leader("orders", &[1, 0, 2]);
    throttle(&mut it, "orders");
    pause(&mut it, 5);
    write_for(&mut it, 6);
    assert_eq!(it.partition("orders", 0).isr.len(), 2);
    write_for(&mut it, 20);
    assert_eq!(it.partition("orders", 0).isr.len(), 3);
}

#[test]
fn client_ports_that_no_broker_reaches_any_more_do_not_hide_other_faults() {
    let mut it = cluster(PEER_LISTENER);
    (0..3).for_each(|node| it.world().block_port(node, PORT, Duration::from_secs(100)));
    assert_eq!(it.time_until(30_000, 100, has_demotion), None);
    assert_eq!(it.image().demotions().count(), 3);
    pause(&mut it, 6);
    assert!(it.wait_until("it is demoted", |it| it.leader("orders", 0) != 0) < 4_000);
}

#[test]
fn without_a_controller_one_lost_follower_sends_no_client_away_while_another_fetches() {
    let mut it = cluster(&[]);
    it.create_topic("kept", &[0, 1], &[]);
    it.create_topic("lost", &[0, 2], &[]);
    block_routes(&mut it, &[0, 1, 2].map(|node| (node, CONTROLLER, CONTROLLER_PORT)), 60);
    it.kill(2);
    for _ in 0..40 {
        let write = it.begin_write("lost", 1, RECORD);
        // The first one waits until the other follower shows that the leader was not replaced.
        let is_done = |it: &mut Cluster| it.write("kept", RECORD) >= 0 && it.has_response(&write);
        assert!(it.time_until(3_000, 100, is_done).is_some());
        it.finish_write(write);
        it.run_ms(500);
    }
}

#[test]
fn a_leader_that_can_write_neither_records_nor_metadata_sends_its_clients_away() {
    let mut it = cluster(&[]);
    write_for(&mut it, 1);
    let disk = it.world().disk_faults(0);
    (disk.write, disk.writes_inline_percent) = (Delay::us(60_000_000, 60_000_000), 0);
    let (write, start) = (it.begin_write_to(0, "orders", -1, RECORD), it.now());
    assert!(it.receive(write).is_none() && it.ms_since(start) < 8_000);
    assert_eq!(it.leader("orders", 0), 1);
    assert_eq!(write_to_first(&mut it), Some(ErrorCode::NOT_LEADER_OR_FOLLOWER));
}

#[test]
fn a_replica_that_was_behind_stays_throttled_and_does_not_prolong_a_demotion() {
    let mut it = cluster(&[]);
    it.create_partitions("old", &[&[1, 0, 2], &[2, 0, 1]], &[]);
    throttle(&mut it, "old");
    it.stop(0);
    (0..40).for_each(|_| _ = it.write("old", ("key", Some(&vec![0; 100_000]))));
    it.start(0);
    it.wait_until("it is back", |it| it.partition("orders", 0).isr.len() == 3);
    write_for(&mut it, 5);
    pause(&mut it, 5);
    write_for(&mut it, 6);
    assert!(has_demotion(&mut it));
    write_for(&mut it, 12);
    assert_eq!(it.image().demotions().count(), 0);
    assert_eq!((it.partition("orders", 0).isr.len(), it.partition("old", 0).isr.len()), (3, 2));
}

#[test]
fn blocked_probes_move_leaders_only_until_a_client_arrives() {
    let mut it = cluster(PEER_LISTENER);
    it.world().block_port_for_nodes(0, PORT, Duration::from_secs(60));
    it.wait_until("it hands over", |it| it.leader("orders", 0) != 0);
    it.call(0, &MetadataRequest::default());
    assert!(it.wait_until("it has ended", |it| !has_demotion(it)) < 12_000);
    assert_eq!(it.time_until(30_000, 100, |it| it.image().demotions().count() > 0), None);
}

#[test]
fn a_closed_client_port_costs_no_replica_and_a_restart_does_not_hide_it() {
    let mut it = cluster(PEER_LISTENER);
    it.world().block_port(0, PORT, Duration::from_secs(60));
    it.wait_until("it hands over", |it| it.leader("orders", 0) != 0);
    assert_eq!(it.time_until(5_000, 100, |it| it.partition("orders", 0).isr.len() < 3), None);
    it.stop(0);
    it.start(0);
    it.run_ms(25_000);
    assert_eq!(cause_of_first(&it), Some(Cause::Listener));
    assert_eq!(it.partition("orders", 0).isr.len(), 3);
    it.run_ms(25_000);
    it.wait_until("it has ended", |it| !has_demotion(it));
}

#[test]
fn a_leader_that_accepts_connections_but_does_not_respond_stays_demoted() {
    let mut it = cluster(PEER_LISTENER);
    for client in [1, 2] {
        let route = Route { client, server: 0, port: PEER_PORT, direction: Direction::Responses };
        it.world().delay_route(route, Duration::from_secs(45));
    }
    it.wait_until("it is demoted", has_demotion);
    assert_eq!(it.time_until(40_000, 100, |it| cause_of_first(it) != Some(Cause::Followers)), None);
    it.wait_until("it has ended", |it| !has_demotion(it));
}

#[test]
fn a_slow_broker_stays_demoted_after_a_restart_until_an_operator_lifts_that() {
    let mut it = cluster(&[]);
    it.move_leader("orders", &[1, 0, 2]);
    write_for(&mut it, 5);
    it.world().set_link(0, Link { distance: Duration::from_millis(40), loss_percent: 0 });
    write_for(&mut it, 20);
    it.stop(0);
    it.start(0);
    write_for(&mut it, 30);
    assert_eq!((cause_of_first(&it), it.partition("orders", 0).isr.len()), (Some(Cause::Slow), 2));

    let (mut request, broker) = (DescribeQuorumRequest::default(), NodeId(1));
    Lift { broker, is_lifted: false }.write(&mut request.unknown_tags);
    let outcome = Lift::read(&it.call(1, &request).unknown_tags);
    assert_eq!(outcome, Some(Lift { broker, is_lifted: true }));
    write_for(&mut it, 30);
    assert_eq!((it.image().demotions().count(), it.partition("orders", 0).isr.len()), (0, 3));
}

#[test]
fn a_slow_broker_stays_demoted_while_it_falls_further_behind() {
    for falls_silent in [false, true] {
        // Each response has one batch, so the distance limits the follower's rate.
        let mut it = cluster(&[("replica.fetch.response.max.bytes", "1")]);
        it.move_leader("orders", &[1, 0, 2]);
        write_for(&mut it, 5);
        it.world().set_link(0, Link { distance: Duration::from_millis(200), loss_percent: 0 });
        let write_until = |it: &mut Cluster, ms, is_done: &dyn Fn(&mut Cluster) -> bool| {
            it.time_until(ms, 20, |it| it.write("orders", RECORD) < 0 || is_done(it))
        };
        write_until(&mut it, 60_000, &has_demotion);
        assert_eq!(cause_of_first(&it), Some(Cause::Slow));
        if falls_silent {
            block_routes(&mut it, &[(0, 1, PORT), (0, 2, PORT)], 5);
            write_until(&mut it, 6_000, &|_| false);
            assert_eq!(cause_of_first(&it), Some(Cause::Leaders));
        }
        assert_eq!(write_until(&mut it, 90_000, &|it| !has_demotion(it)), None);
        it.world().set_link(0, Link::default());
        assert!(write_until(&mut it, 60_000, &|it| !has_demotion(it)).is_some());
    }
}

#[test]
fn a_slow_disk_is_found_although_most_partitions_are_not_synced() {
    let mut it = cluster(&[]);
    it.create_topic("synced", &[1, 0, 2], &[("flush.messages", "1")]);
    let plain = ["first", "second", "third"];
    plain.iter().for_each(|topic| it.create_topic(topic, &[1, 0, 2], &[]));
    let write = |it: &mut Cluster| {
        plain.iter().chain(&["synced"]).for_each(|topic| _ = it.write(topic, RECORD));
        has_demotion(it)
    };
    assert_eq!(it.time_until(5_000, 100, write), None);
    let fault = DirectoryFault::SlowSyncs(Delay::us(200_000, 200_000));
    it.runner.inject(Fault::Directory(0, FIRST_DIRECTORY, Some(fault))).expect("it is injected");
    it.time_until(25_000, 100, write);
    assert_eq!(cause_of_first(&it), Some(Cause::Slow));
}

#[test]
fn two_hung_disks_of_three_are_named_and_neither_is_demoted() {
    let mut it = cluster(&[]);
    it.create_topic("synced", &[2, 0, 1], &[("flush.messages", "1")]);
    it.write("synced", RECORD);
    for node in [0, 1] {
        it.world().disk_faults(node).sync = Delay::us(60_000_000, 60_000_000);
    }
    it.begin_write("synced", -1, RECORD);
    assert_eq!(it.time_until(8_000, 100, has_demotion), None);
    assert_eq!(Vec::from_iter(it.image().demotions().map(|it| it.broker.0)), [1, 2]);
}
