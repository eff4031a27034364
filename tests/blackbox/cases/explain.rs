//! The causes of latency spikes in `cluster explain`, `bench` and the console.

mod campaign;

use std::fs;
use std::path::Path;
use std::process::Command;

use blackbox::wire::Batch;
use blackbox::{Cluster, Running, Target, await_that, connection, corelane, target};
use client::requests;
use serde_json::Value;
use tempfile::TempDir;

use crate::bench::bench;
use crate::monitoring::{add_admin_listener, await_ready, json};

const CLIENT: &str = "<b>greedy\u{1b}[2J";

#[test]
fn every_view_names_a_throttled_client_and_keeps_its_id_as_text() {
    if target() == Target::Kafka {
        return;
    }
    let (mut cluster, dir) = (Cluster::prepare_combined(1, &[]), TempDir::new().unwrap());
    let (port, dir) = (add_admin_listener(cluster.node(1)), dir.path());
    cluster.start_all();
    await_ready(port);
    let broker = cluster.node(1);
    let online = |line: &str| start(dir, &format!("{line} -b {}", broker.address()));
    broker.client().create_topic("orders", 1, &[]);
    online(&format!("quota create --client-id {CLIENT} producer_byte_rate=10000")).finish().ok();
    let line = "--topic orders --consumers 0 --rate 20 --warmup 0 --duration 240 --json run.json";
    let mut load = bench(dir, &format!("{line} -b {}", broker.address()));
    load.wait_for(" 1 s ");
    let batch = Batch { values: vec![vec![0; 400_000]], ..Batch::default() }.encode();
    // The delay is recorded for as long as this connection stays open.
    let mut client = connection::open_as(broker.port(), CLIENT).unwrap();
    await_that("the quota applies", || {
        let request = requests::produce("orders", 0, 1, batch.clone());
        client.call_at(8, &request).unwrap().throttle_time_ms > 0
    });

    let names_it = |spikes: &Value| causes(spikes).contains(&("quota".to_owned(), 1));
    await_that("it is recorded", || names_it(&output(online("cluster explain --json"))["spikes"]));
    await_that("the console has it", || {
        json(port, "/api/v1/cluster/spikes").is_some_and(|it| names_it(&it["items"]))
    });
    let sentence = r#"client "<b>greedy\u{1b}[2J" at 127.0.0.1 exceeded its producer_byte_rate"#;
    online("cluster explain --since 1h").finish().ok().says(sentence);
    online("cluster explain --until 1h").finish().ok().says("0 spikes").says("covers only");
    online("cluster explain --since 1h --until 2h").finish().fails().says("must be before");
    load.stop().says(sentence);
    online("cluster report -o saved").finish();
    broker.kill();

    start(dir, "cluster explain --from saved").finish().ok().says(sentence);
    start(dir, "cluster explain --from run.json").finish().fails().says("not the recordings.bin");
    start(dir, "bench report run.json --html run.html").finish().ok().says(sentence);
    let html = fs::read_to_string(dir.join("run.html")).unwrap();
    assert!(html.contains("<g class='spike run0'>") && html.contains("&lt;b&gt;greedy"), "{html}");
    assert!(!html.contains("<b>greedy"), "{html}");
}

fn start(dir: &Path, line: &str) -> Running {
    Running::start(Command::new(corelane()).current_dir(dir).args(line.split(' ')))
}

fn output(command: Running) -> Value {
    command.finish().ok().stdout.parse().expect("JSON")
}

/// The distinct causes with their nodes, which are -1 where there is none.
fn causes(spikes: &Value) -> Vec<(String, i64)> {
    let cause = |it: &Value| {
        (it["cause"].as_str().expect("a name").to_owned(), it["node"].as_i64().unwrap_or(-1))
    };
    let spikes = spikes.as_array().expect("a list of spikes");
    base::SortedSet::from_iter(spikes.iter().map(cause)).into_iter().collect()
}
