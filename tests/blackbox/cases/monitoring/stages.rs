//! A slow disk and a slow follower, each found in its stage through the JSON API.

use std::thread;
use std::time::Duration;

use blackbox::Broker;
use blackbox::connection::{ping, produce_result};
use client::{Client, requests};

use super::*;
use crate::stalled_disk::Paused;

const FAULTFS: &str = env!("CARGO_BIN_EXE_faultfs");
const DISK_BYTES: u64 = 256 << 20;
/// How long a fault lasts after the request is known to wait for it.
const DELAY: Duration = Duration::from_millis(500);

/// Sends a Produce with `acks=all` while `pid` is paused, and waits for its response.
fn produce_while_paused(broker: &Broker, pid: u32, is_waiting: impl FnMut() -> bool) -> Client {
    let mut client = broker.connection();
    ping(&mut client).expect("a response");
    let paused = Paused::new(pid);
    let request = requests::produce(TOPIC, 0, -1, Batch::default().encode());
    let sent = client.send(8, &request).expect("the connection is open");
    await_that("the request waits", is_waiting);
    thread::sleep(DELAY);
    drop(paused);
    assert_eq!(produce_result(&client.receive(sent).expect("a response")).0, ErrorCode::NONE);
    client
}

/// The connection's Produce is listed with the delay in `stage`, and so is the histogram.
#[track_caller]
fn assert_delayed_in(admin_port: u16, client: &Client, stage: &str) {
    let (address, mut request) =
        (client.socket().local_addr().expect("it is connected").to_string(), None);
    await_that("the request is listed as slow", || {
        let slow = json(admin_port, "/api/v1/slow-requests?filter=Produce").expect("JSON");
        let mut items = slow["items"].as_array().expect("a list").iter();
        request = items.find(|it| it["address"] == address.as_str()).cloned();
        request.is_some()
    });
    let request = request.expect("it was found");
    assert_eq!(request["partition"], format!("{TOPIC}-0"));
    assert_eq!(request["client_id"], "blackbox");
    assert_eq!(request["principal"], "User:ANONYMOUS");
    let apis = json(admin_port, "/api/v1/requests?filter=Produce").expect("JSON");
    let produce =
        apis["items"].as_array().expect("a list").iter().find(|it| it["api"] == "Produce");
    for (of, field) in [(&request, "ms"), (produce.expect("it is listed"), "max_ms")] {
        let found = of["stages"].as_array().expect("a list").iter().find(|it| it["stage"] == stage);
        let ms = found.and_then(|it| it[field].as_f64());
        assert!(ms.is_some_and(|ms| ms >= DELAY.as_secs_f64() * 1e3), "{stage} in {of}");
    }
}

fn size_bytes(admin_port: u16) -> Option<u64> {
    json(admin_port, &format!("/api/v1/topics/{TOPIC}"))?["items"][0]["size_bytes"].as_u64()
}

#[test]
fn a_stalled_disk_is_in_the_append_stage() {
    if is_kafka() {
        return;
    }
    let admin_port = free_port();
    let listener = format!("127.0.0.1:{admin_port}");
    let settings = [
        ("corelane.admin.listener", &*listener),
        ("corelane.shards", "1"),
        ("metadata.log.dir", "{node_dir}/metadata"),
    ];
    let mut broker = Broker::on_faultfs(&settings, FAULTFS, DISK_BYTES);
    let mut client = NodeClient::new(broker.port());
    assert_eq!(client.create_topic(TOPIC, 1, &[]), Some(ErrorCode::NONE));
    let batch = Batch::default().encode();
    client.retry("produce", |it| it.produce(TOPIC, 0, &batch).filter(|it| it.0 == ErrorCode::NONE));
    let size = Some(batch.len() as u64);
    await_that("the record is reported", || size_bytes(admin_port) == size);
    let [.., disk] = broker.faultfs().wrapper();
    // The size includes unwritten records, and the shard keeps reporting it.
    let is_queued = || size_bytes(admin_port) > size;
    let stream = produce_while_paused(&broker, disk.parse().unwrap(), is_queued);
    assert_delayed_in(admin_port, &stream, "append");
}

#[test]
fn a_paused_follower_is_in_the_replication_stage() {
    if is_kafka() {
        return;
    }
    let mut nodes = Monitored::start(&[("broker.session.timeout.ms", "60000")]);
    let (leader, size) = (nodes.leader, nodes.produce(1) as u64);
    let (admin_port, follower) =
        (nodes.admin_port(leader), nodes.cluster.node(leader % 3 + 1).pid());
    let is_stored = || size_bytes(admin_port) > Some(size);
    let stream = produce_while_paused(nodes.cluster.node(leader), follower, is_stored);
    assert_delayed_in(admin_port, &stream, "replication");
}
