//! Damaged and stray logs.

use std::fs;
use std::path::Path;

use blackbox::{Broker, Cluster, await_that, segments};
use faultfs::Unsynced;
use harness::Bucket;

use super::operator::{
    SYNCED, assert_restored, cut_power, power_cycle, quoted, shell, start_all, strays,
};

/// Each batch gets a segment.
const TINY_SEGMENTS: (&str, &str) = ("internal.segment.bytes", "100");
const VALUES: [&str; 4] = ["a", "b", "c", "d"];

#[test]
#[ignore = "a case of the power campaign"]
fn log_is_inspected_and_reindexed() {
    let node = &mut start_with_segments();
    power_cycle(node);
    let file = fs::read_to_string(node.path("data/orders-0/partition.metadata")).unwrap();
    let id = file.split_whitespace().last().unwrap();
    let describe = format!("{} orders -b {}", quoted("corelane topic describe"), node.address());
    shell(node, &describe).ok().says(id);
    let first = |log| segments(&node.data().join(log))[0].display().to_string();
    node.tool(&format!("dump-log --files {}", first("orders-0"))).ok().says("isvalid: true");
    let decode = quoted("kafka-dump-log.sh --cluster-metadata-decoder")
        .replace("kafka-dump-log.sh", "dump-log");
    node.tool(&format!("{decode} --files {}", first("__cluster_metadata-0"))).ok().says(id);

    node.stop();
    let digests = |node: &Broker| shell(node, "cksum data/orders-0/*index").ok().stdout;
    let (before, marker) = (digests(node), quoted(".kafka_cleanshutdown"));
    shell(node, &format!("cd data; rm orders-0/*index orders-0/*.snapshot {marker}")).ok();
    node.start_and_wait();
    assert_eq!(node.client().read_values("orders", 0), VALUES);
    node.stop();
    assert_eq!(digests(node), before);
    shell(node, "ls data/orders-0/*.snapshot").ok();
}

#[test]
#[ignore = "a case of the power campaign"]
fn stray_log_of_an_existing_topic_is_restored() {
    let node = &mut start_with_segments();
    node.stop();
    let stray = format!("data/orders-0.{:032}-stray", 1);
    shell(node, &format!("mv data/orders-0 {stray}")).ok();
    node.start_and_wait();
    node.client().produce("orders", 0, &["newer"]);
    node.stop();
    shell(node, &format!("mv data/orders-0 newer; mv {stray} data/orders-0")).ok();
    node.start_and_wait();
    assert_restored(node, "orders", &VALUES);
}

#[test]
#[ignore = "a case of the power campaign"]
fn segments_after_a_gap_are_restored_in_place() {
    let node = &mut start_with_a_gap();
    node.stop();
    restore_segments(node, &node.path("data/orders-0"));
    node.start_and_wait();
    assert_restored(node, "orders", &["a", "c", "d"]);
}

#[test]
#[ignore = "a case of the power campaign"]
fn segments_after_a_gap_are_restored_in_another_topic() {
    let node = &mut start_with_a_gap();
    node.client().produce("orders", 0, &["newer"]);
    node.client().create_topic("saved", 1, &[SYNCED]);
    assert_eq!(node.client().end_offset("saved", 0), 0);
    node.stop();
    shell(node, "rm data/saved-0/*.log").ok();
    restore_segments(node, &node.path("data/saved-0"));
    node.start_and_wait();
    assert_restored(node, "saved", &["c", "d"]);
}

#[test]
#[ignore = "a case of the power campaign"]
fn tiered_log_gets_its_epochs_back() {
    let bucket = Bucket::create(&std::env::temp_dir()).unwrap();
    let settings = bucket.settings().with(&[
        ("remote.log.manager.task.interval.ms", "200"),
        ("log.retention.check.interval.ms", "200"),
        ("log.initial.task.delay.ms", "0"),
        ("rlmm.config.remote.log.metadata.topic.num.partitions", "1"),
    ]);
    let mut cluster = Cluster::start_combined(3, &settings.pairs());
    let client = cluster.client();
    client.await_brokers(3);
    let configs =
        [SYNCED, TINY_SEGMENTS, ("remote.storage.enable", "true"), ("local.retention.bytes", "1")];
    let topics = [("replicated", &[1, 2][..]), ("saved", &[1]), ("emptied", &[1])];
    let node = cluster.node(1);
    for (topic, replicas) in topics {
        client.create_assigned_topic(topic, &[replicas], &configs);
        assert_eq!(VALUES.map(|it| client.produce(topic, 0, &[it])), [0, 1, 2, 3]);
        await_that("it is tiered", || segments(&node.path(&format!("data/{topic}-0"))).len() == 1);
    }
    node.stop();
    let epochs = quoted("leader-epoch-checkpoint");
    for (topic, _) in topics {
        shell(node, &format!("mv data/{topic}-0/{epochs} {topic}.backup")).ok();
    }
    node.start_and_wait();
    node.await_log(&quoted("the remote records below offset … depend on it").replace('…', "3"));
    node.stop();
    shell(node, "mv data/replicated-0 .").ok();
    shell(node, &format!("cp saved.backup data/saved-0/{epochs}; touch data/emptied-0/{epochs}"))
        .ok();
    node.start_and_wait();
    let check = || {
        client.await_full_isrs();
        let values = topics.map(|(topic, _)| client.read_values(topic, 0));
        assert_eq!(values, [&VALUES[..], &VALUES, &["d"]]);
    };
    check();
    client.reassign("replicated", 0, &[1]);
    cut_power(&mut cluster);
    start_all(&mut cluster);
    check();
}

fn start_with_segments() -> Broker {
    let node = Broker::start(&[]);
    node.client().create_topic("orders", 1, &[SYNCED, TINY_SEGMENTS]);
    assert_eq!(VALUES.map(|it| node.client().produce("orders", 0, &[it])), [0, 1, 2, 3]);
    node
}

/// A power loss has taken the content of the second segment.
fn start_with_a_gap() -> Broker {
    let mut node = start_with_segments();
    node.lose_power(Unsynced::Lost);
    shell(&node, "cd data; truncate -s 0 orders-0/*01.log; rm -f orders-0/*.snapshot recovery-*")
        .ok();
    node.start_and_wait();
    node.await_log("batches-missing");
    assert_eq!(node.client().read_values("orders", 0), ["a"]);
    node
}

fn restore_segments(node: &Broker, log: &Path) {
    for stray in strays(&node.path("data/orders-0")) {
        fs::rename(&stray, log.join(stray.file_stem().expect("a name"))).expect("a rename");
    }
}
