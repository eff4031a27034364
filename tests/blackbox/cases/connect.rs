//! Kafka Connect in distributed mode.

use std::collections::BTreeSet;
use std::fs;
use std::io::{Read, Write};
use std::path::Path;

use blackbox::{Broker, Cluster, Running, await_that, connection, free_port, java_classes, kcat};
use harness::jvm;
use serde_json::{Value, json};

/// Two source tasks and two sink tasks.
const TASKS: usize = 4;

#[test]
fn the_tasks_of_a_worker_that_leaves_continue_on_the_other() {
    let settings = [
        ("offsets.topic.replication.factor", "3"),
        ("transaction.state.log.num.partitions", "3"),
        ("transaction.state.log.replication.factor", "3"),
        ("default.replication.factor", "3"),
        ("num.partitions", "2"),
    ];
    let mut cluster = Cluster::start_combined(3, &settings);
    let (node, directory) = (&*cluster.node(1), tempfile::TempDir::new().unwrap());
    install_connectors(directory.path());
    let ports = [free_port(), free_port()];
    let [mut staying, leaving] = ports.map(|port| start_worker(node, directory.path(), port));
    for (name, class) in [("source", "Numbers$Source"), ("sink", "Numbers$Sink")] {
        let config = json!({"connector.class": class, "tasks.max": "2", "topics": "numbers"});
        let line = format!("PUT /connectors/{name}/config");
        await_that(&line, || rest(ports[0], &line, &config.to_string()).is_some());
    }
    await_tasks_on(&ports);
    await_that("both source tasks write", || (0..2).all(|it| count_numbers(node, it) > 0));

    leaving.stop();
    await_tasks_on(&ports[..1]);
    for partition in 0..2 {
        let later = count_numbers(node, partition) + 10;
        staying.wait_for(&format!("sink {partition}:{later}\n"));
        assert!(count_numbers(node, partition) >= later);
    }
}

/// Puts the classes of `Numbers.java` and their manifests into a directory.
fn install_connectors(directory: &Path) {
    for entry in fs::read_dir(java_classes("Numbers")).expect("listing classes").flatten() {
        fs::copy(entry.path(), directory.join(entry.file_name())).expect("copying a class");
    }
    let services = directory.join("META-INF/services");
    fs::create_dir_all(&services).expect("creating a directory");
    for (package, kind) in [("source", "Source"), ("sink", "Sink")] {
        let manifest = services.join(format!("org.apache.kafka.connect.{package}.{kind}Connector"));
        fs::write(manifest, format!("Numbers${kind}")).expect("writing a manifest");
    }
}

fn start_worker(node: &Broker, directory: &Path, port: u16) -> Running {
    let settings = format!(
        "bootstrap.servers={}\n\
         listeners=http://127.0.0.1:{port}\n\
         group.id=workers\n\
         config.storage.topic=configs\n\
         offset.storage.topic=offsets\n\
         status.storage.topic=statuses\n\
         key.converter=org.apache.kafka.connect.storage.StringConverter\n\
         value.converter=org.apache.kafka.connect.storage.StringConverter\n\
         plugin.discovery=service_load\n\
         exactly.once.source.support=enabled\n\
         consumer.isolation.level=read_committed\n\
         consumer.heartbeat.interval.ms=300\n\
         heartbeat.interval.ms=300\n\
         scheduled.rebalance.max.delay.ms=0\n",
        node.address()
    );
    let file = directory.join(format!("{port}.properties"));
    fs::write(&file, settings).expect("writing the settings");
    let class = "org.apache.kafka.connect.cli.ConnectDistributed";
    Running::start(jvm::java(&[directory], class).expect("Java").arg(file))
}

/// The body of a successful response.
fn rest(port: u16, line: &str, body: &str) -> Option<Value> {
    let (mut stream, mut response) = (connection::open_tcp(port).ok()?, String::new());
    let headers = format!("Content-Type: application/json\r\nContent-Length: {}", body.len());
    stream.write_all(format!("{line} HTTP/1.0\r\n{headers}\r\n\r\n{body}").as_bytes()).ok()?;
    stream.read_to_string(&mut response).ok()?;
    let (head, body) = response.split_once("\r\n\r\n")?;
    serde_json::from_str(body).ok().filter(|_| head.starts_with("HTTP/1.1 20"))
}

/// Waits until every task runs, and exactly these workers have some.
fn await_tasks_on(ports: &[u16]) {
    let expected = BTreeSet::from_iter(ports.iter().map(|port| format!("127.0.0.1:{port}")));
    await_that(&format!("the tasks run on {expected:?}"), || {
        let Some(all) = rest(ports[0], "GET /connectors?expand=status", "") else { return false };
        let tasks = ["source", "sink"].map(|name| all[name]["status"]["tasks"].as_array());
        let running = tasks.into_iter().flatten().flatten().filter(|it| it["state"] == "RUNNING");
        let workers: Vec<_> = running.filter_map(|it| it["worker_id"].as_str()).collect();
        workers.len() == TASKS && expected.iter().eq(BTreeSet::from_iter(workers))
    });
}

/// Checks that a partition has each number once and in order. Returns the last.
fn count_numbers(node: &Broker, partition: i32) -> usize {
    let line = format!("-C -e -q -t numbers -p {partition} -X fetch.wait.max.ms=10");
    let printed = Running::start(&mut kcat(node, &line)).finish();
    let numbers: Vec<usize> =
        printed.stdout.lines().map(|it| it.parse().expect("a number")).collect();
    assert_eq!(numbers, Vec::from_iter(1..=numbers.len()));
    numbers.len()
}
