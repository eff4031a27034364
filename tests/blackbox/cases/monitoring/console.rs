//! The console in Chromium. `tests/blackbox/browser/console.js` has the assertions.

use std::process::Command;
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::thread;

use admin_client::ClientAdmin;
use blackbox::wire::Batch;
use blackbox::{POLL_INTERVAL, Running, connection};
use client::requests;
use serde_json::json;

use super::blocked::BlockedGroup;
use super::{HOSTILE, Monitored, TOPIC, is_kafka};

const PASSWORD: &str = "admin-s3cret";

#[test]
fn a_browser_shows_the_cluster_and_treats_ids_as_text() {
    if is_kafka() {
        return;
    }
    let settings =
        [("corelane.admin.password", PASSWORD), ("corelane.admin.records.enable", "true")];
    let mut nodes = Monitored::start(&settings);
    let blocked = BlockedGroup::create(&nodes.ports(), [&[1, 2, 3], &[2, 3, 1]]);
    nodes.produce(1234);
    nodes.commit(HOSTILE, 0);
    nodes.reset_share_group("jobs", 200);
    nodes.commit("app", 100);
    nodes.join_streams_group("app");
    let mut client = nodes.cluster.node(1).connection();
    client.create_topic_on(nodes.leader, "wide", 120).expect("creating a topic");
    let victim = nodes.leader % 3 + 1;

    let url = |node| format!("http://127.0.0.1:{}/", nodes.admin_port(node));
    let facts = json!({
        "leader": url(nodes.leader),
        "nodes": ([1, 2, 3].map(url)),
        "password": PASSWORD,
        "hostile": HOSTILE,
        "victim": victim,
        "leaderId": nodes.leader,
        "survivor": url(victim % 3 + 1),
    });
    let package = xtask::workspace_root().join("tests/blackbox/browser");
    assert!(package.join("node_modules").is_dir(), "run `cargo xtask test --only javascript`");
    let mut node = Command::new("node");
    let mut browser = Running::start(node.arg(package.join("console.js")).arg(facts.to_string()));
    browser.wait_for("produce behind the transaction");
    blocked.produce_behind_transaction();
    browser.wait_for("abort the transaction");
    blocked.abort_transaction();
    browser.wait_for("start producing");
    let (port, (producing, stopped)) = (nodes.cluster.node(nodes.leader).port(), channel());
    let producer = thread::spawn(move || produce_with_hostile_id(port, &stopped));
    browser.wait_for("kill the victim");
    drop(producing);
    producer.join().expect("it has produced");
    nodes.cluster.node(victim).kill();
    browser.wait_for("kill the leader");
    nodes.cluster.node(nodes.leader).kill();
    browser.finish().ok();
}

/// Goes on until the sender is dropped: only the slowest recent requests are listed.
fn produce_with_hostile_id(port: u16, stopped: &Receiver<()>) {
    let mut client = connection::open_as(port, HOSTILE).expect("the broker accepts connections");
    let request = requests::produce(TOPIC, 0, -1, Batch::default().encode());
    while stopped.recv_timeout(4 * POLL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
        client.call_at(8, &request).expect("a response");
    }
}
