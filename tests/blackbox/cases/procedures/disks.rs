//! Failed, lost and drained disks.

use std::fs;

use blackbox::{Broker, CLUSTER_ID, Cluster, await_that};
use faultfs::Unsynced;

use super::operator::{
    CLUSTER_SETTINGS, NODES, SYNCED, assert_start_fails, confirm, cut_power, power_cycle, quoted,
    shell, start_all,
};
use crate::campaign::seed;
use crate::load::ReplicatedLoad;

const PARTITIONS: i32 = 4;

#[test]
#[ignore = "a case of the power campaign"]
fn power_loss_takes_only_unsynced_data() {
    let mut node = Broker::prepare(&[]);
    shell(&node, "echo synced > file; sync file .; echo unsynced >> file").ok();
    node.lose_power(Unsynced::Lost);
    assert_eq!(fs::read_to_string(node.path("file")).unwrap(), "synced\n");
}

#[test]
#[ignore = "a case of the power campaign"]
fn lost_disk_is_replaced() {
    lose_a_disk_with_the_power(|node| {
        fs::create_dir(node.path("second")).unwrap();
        assert_start_fails(node, "has no meta.properties");
        let format =
            quoted("corelane format --ignore-formatted -t CLUSTER_ID -c server.properties");
        shell(node, &format.replace("CLUSTER_ID", CLUSTER_ID)).ok();
    });
}

#[test]
#[ignore = "a case of the power campaign"]
fn lost_disk_is_removed() {
    lose_a_disk_with_the_power(|node| remove_second_directory(node));
}

/// All nodes lose power under load. Node 1 has led every partition, and loses half of them.
fn lose_a_disk_with_the_power(procedure: impl FnOnce(&mut Broker)) {
    let mut cluster = start_with_replicas(&NODES);
    let client = cluster.client();
    let mut load = ReplicatedLoad::new("orders", PARTITIONS, seed());
    load.run_during(&NODES.map(|id| cluster.node(id).port()), || {
        await_that("records arrive", || client.end_offsets("orders").iter().all(|it| *it > 100));
        cut_power(&mut cluster);
    });
    assert!(!in_second_directory(cluster.node(1)).is_empty());
    fs::remove_dir_all(cluster.node(1).path("second")).expect("removing the directory");
    procedure(cluster.node(1));
    start_all(&mut cluster);
    client.await_full_isrs();
    let partitions = client.partitions("orders");
    load.check(&Vec::from_iter(partitions.iter().map(|it| cluster.node(it.leader).port())));
    for partition in 0..PARTITIONS {
        let digest = format!("cat */orders-{partition}/*.log | cksum");
        await_that("the replicas are identical", || {
            let digests = NODES.map(|id| shell(cluster.node(id), &digest).ok().stdout);
            digests.iter().all(|it| *it == digests[0])
        });
    }
}

#[test]
#[ignore = "a case of the power campaign"]
fn failed_disk_is_evacuated() {
    let mut cluster = start_with_replicas(&[1, 2]);
    let client = cluster.client();
    (0..PARTITIONS).for_each(|it| assert_eq!(client.produce("orders", it, &["a"]), 0));
    let node = cluster.node(1);
    let failed = in_second_directory(node);
    assert!(!failed.is_empty());
    node.lose_power(Unsynced::Lost);
    node.start_read_only("second");
    client.await_brokers(3);
    confirm(node, quoted("corelane cluster rebalance")).ok();
    client.await_full_isrs();
    let partitions = client.partitions("orders");
    assert!(failed.iter().all(|it| !partitions[*it].replicas.contains(&1)), "{partitions:?}");
    // The disk comes back.
    node.stop();
    node.start_and_wait();
    client.await_full_isrs();
    (0..PARTITIONS).for_each(|it| assert_eq!(client.read_values("orders", it), ["a"]));
}

#[test]
#[ignore = "a case of the power campaign"]
fn directory_is_drained() {
    let node = &mut Broker::start(&CLUSTER_SETTINGS[..1]);
    let client = node.client();
    client.create_topic("orders", PARTITIONS, &[SYNCED]);
    (0..PARTITIONS).for_each(|it| assert_eq!(client.produce("orders", it, &["a"]), 0));
    assert!(!in_second_directory(node).is_empty());
    let second = node.path("second").display().to_string();
    let fill = |line| quoted(line).replace("ID", "1").replace("DIRECTORY", &second);
    confirm(node, &fill("corelane cluster config --broker ID --set cordoned.log.dirs=DIRECTORY"))
        .ok();
    confirm(node, &fill("corelane cluster rebalance --drain-cordoned")).ok();
    remove_second_directory(node);
    power_cycle(node);
    confirm(node, &fill("corelane cluster config --broker ID --delete cordoned.log.dirs")).ok();
    (0..PARTITIONS).for_each(|it| assert_eq!(client.read_values("orders", it), ["a"]));
}

fn start_with_replicas(replicas: &[i32]) -> Cluster {
    let cluster = Cluster::start_combined(3, &CLUSTER_SETTINGS);
    cluster.client().await_brokers(3);
    cluster.client().create_assigned_topic("orders", &[replicas; PARTITIONS as usize], &[SYNCED]);
    cluster
}

fn in_second_directory(node: &Broker) -> Vec<usize> {
    (0..PARTITIONS as usize)
        .filter(|it| node.path(&format!("second/orders-{it}")).exists())
        .collect()
}

fn remove_second_directory(node: &Broker) {
    node.edit_properties(|it| it.replace(&format!(",{}", node.path("second").display()), ""));
}
