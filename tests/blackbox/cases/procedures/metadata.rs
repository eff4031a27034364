//! Voters and metadata logs.

use std::fs;

use blackbox::{Broker, CLUSTER_ID, Cluster, await_that, segments};
use faultfs::Unsynced;

use super::operator::{
    CLUSTER_SETTINGS, NODES, SYNCED, assert_restored, assert_start_fails, confirm, power_cycle,
    quoted, shell, strays,
};

const LOG: &str = "data/__cluster_metadata-0";

#[test]
#[ignore = "a case of the power campaign"]
fn static_voter_is_restored() {
    let mut cluster = Cluster::start_combined(3, &CLUSTER_SETTINGS);
    reformat_first_voter(&mut cluster, "");
    assert_first_voter_counts(&mut cluster);
}

#[test]
#[ignore = "a case of the power campaign"]
fn dynamic_voter_is_restored() {
    let mut cluster = Cluster::prepare_dynamic(3, &CLUSTER_SETTINGS);
    cluster.start_all();
    reformat_first_voter(&mut cluster, quoted("--no-initial-controllers"));
    let endpoint = format!("127.0.0.1:{}", cluster.node(1).controller_port());
    for line in [
        "corelane cluster quorum remove-voter ID",
        "corelane cluster quorum add-voter ID --endpoint HOST:PORT",
    ] {
        confirm(cluster.node(2), &quoted(line).replace("ID", "1").replace("HOST:PORT", &endpoint))
            .ok();
    }
    assert_first_voter_counts(&mut cluster);
}

fn reformat_first_voter(cluster: &mut Cluster, options: &str) {
    let client = cluster.client();
    client.await_brokers(3);
    client.create_assigned_topic("orders", &[&NODES], &[SYNCED]);
    client.produce("orders", 0, &["a"]);
    // One in each log directory.
    client.create_assigned_topic("sole", &[&[1], &[1]], &[SYNCED, ("min.insync.replicas", "1")]);
    assert_eq!([0, 1].map(|it| client.produce("sole", it, &["a"])), [0, 0]);
    let node = cluster.node(1);
    node.lose_power(Unsynced::Lost);
    shell(node, &format!("rm {LOG}/quorum-state")).ok();
    assert_start_fails(node, "This node cannot start");
    shell(node, &format!("rm -r data/meta.properties {LOG}")).ok();
    node.format(&format!("-t {CLUSTER_ID} {} {options}", quoted("--ignore-formatted"))).ok();
    node.start_and_wait();
}

/// The quorum and the minimum ISR both need node 1 once node 2 is gone.
fn assert_first_voter_counts(cluster: &mut Cluster) {
    let client = cluster.client();
    client.await_full_isrs();
    cluster.node(2).lose_power(Unsynced::Lost);
    client.await_partitions("orders", |it| !it.isr.contains(&2));
    client.produce("orders", 0, &["b"]);
    assert_eq!(client.read_values("orders", 0), ["a", "b"]);
    assert_eq!([0, 1].map(|it| client.read_values("sole", it)), [["a"], ["a"]]);
}

#[test]
#[ignore = "a case of the power campaign"]
fn sole_voter_is_restored_from_a_stale_backup() {
    let node = &mut start_with_a_topic();
    let file = node.path(LOG).join(quoted("quorum-state"));
    let backup = fs::read_to_string(&file).unwrap();
    power_cycle(node);
    node.stop();
    fs::write(&file, &backup).unwrap();
    assert_start_fails(node, "This node cannot start");
    let log = node.log_text();
    let message = log.rsplit("This node cannot start").next().unwrap().lines().next().unwrap();
    let epochs = message.split(|it: char| !it.is_ascii_digit()).flat_map(str::parse::<i32>);
    let mut state: serde_json::Value = serde_json::from_str(&backup).unwrap();
    state[quoted("leaderEpoch")] = epochs.max().expect(message).into();
    fs::write(&file, state.to_string()).unwrap();
    node.start_and_wait();
    assert_restored(node, "orders", &["a"]);
}

#[test]
#[ignore = "a case of the power campaign"]
fn older_damage_is_repaired_from_a_backup() {
    let node = &mut start_with_a_topic();
    node.stop();
    back_up_and_damage(node);
    node.launch();
    node.await_exit();
    let messages = ["cannot be used at offset", "was intact up to"].map(quoted);
    assert!(messages.iter().any(|it| node.log_text().contains(it)));
    restore_backup(node);
    node.start_and_wait();
    assert_restored(node, "orders", &["a"]);
}

#[test]
#[ignore = "a case of the power campaign"]
fn newer_damage_is_repaired_from_a_backup() {
    let node = &mut start_with_a_lost_topic();
    node.stop();
    restore_backup(node);
    shell(node, "mv data/orders-0.*-stray data/orders-0").ok();
    node.start_and_wait();
    assert_restored(node, "orders", &["a"]);
}

#[test]
#[ignore = "a case of the power campaign"]
fn newer_damage_is_repaired_without_a_backup() {
    let node = &mut start_with_a_lost_topic();
    node.client().create_topic("orders", 1, &[SYNCED]);
    assert_eq!(node.client().end_offset("orders", 0), 0);
    node.stop();
    shell(node, "mv data/orders-0 new; cp new/partition.metadata data/orders-0.*-stray").ok();
    shell(node, "mv data/orders-0.*-stray data/orders-0").ok();
    node.start_and_wait();
    assert_restored(node, "orders", &["a"]);
}

#[test]
#[ignore = "a case of the power campaign"]
fn broker_fetches_its_metadata_again() {
    let mut cluster = Cluster::start(1, 1, &CLUSTER_SETTINGS[..3]);
    let node = cluster.node(1);
    node.client().create_topic("orders", 1, &[SYNCED]);
    node.client().produce("orders", 0, &["a"]);
    node.stop();
    fs::remove_dir_all(node.path(LOG)).unwrap();
    node.start_and_wait();
    assert_restored(node, "orders", &["a"]);
}

fn start_with_a_topic() -> Broker {
    let node = Broker::start(&[]);
    node.client().create_topic("orders", 1, &[SYNCED]);
    node.client().produce("orders", 0, &["a"]);
    node
}

fn start_with_a_lost_topic() -> Broker {
    let mut node = start_with_a_topic();
    node.lose_power(Unsynced::Lost);
    back_up_and_damage(&node);
    shell(&node, &format!("rm {LOG}/{}", quoted("committed-offset-checkpoint"))).ok();
    node.start_and_wait();
    node.await_log(quoted("partition=__cluster_metadata-0"));
    await_that("the log is stray", || !strays(&node.data()).is_empty());
    node
}

/// Flips a bit of the topic's record.
fn back_up_and_damage(node: &Broker) {
    shell(node, &format!("cp -a {LOG} backup")).ok();
    let segment = &segments(&node.path(LOG))[0];
    let mut bytes = fs::read(segment).expect("a segment");
    let position = bytes.windows(6).position(|it| it == b"orders").expect("the topic's record");
    bytes[position] ^= 1;
    fs::write(segment, bytes).expect("a writable segment");
}

fn restore_backup(node: &Broker) {
    shell(node, &format!("rm -r {LOG}; cp -a backup {LOG}")).ok();
}
