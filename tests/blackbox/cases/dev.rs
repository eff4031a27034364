//! `corelane dev --nodes`: a local cluster from one command. These tests always run Corelane.

use std::fs;
use std::net::{Ipv4Addr, TcpListener};
use std::path::Path;
use std::process::Command;

use blackbox::wire::Batch;
use blackbox::{Broker, Finished, NodeClient, Running, await_that, corelane, free_ports, signal};
use protocol::ErrorCode;
use tempfile::TempDir;

const TOPIC: &str = "orders";
const QUICK_FAILOVER: &str =
    "--set broker.session.timeout.ms=3000 --set broker.heartbeat.interval.ms=300";

#[test]
fn a_cluster_replicates_shuts_down_and_reuses_its_data() {
    let (data, port) = (TempDir::with_prefix("blackbox é\\").expect("a directory"), free_ports(6));
    let dev = Dev::start(data.path(), &format!("--nodes 3 --port {port}"));
    assert_eq!(dev.ports, [port, port + 2, port + 4]);
    let consoles = dev.process.stdout().lines().find_map(|line| line.strip_prefix("Consoles: "));
    let node_at = |url: &str| {
        let port = url.strip_prefix("http://127.0.0.1:")?.strip_suffix('/')?.parse().ok()?;
        crate::monitoring::json(port, "/api/v1/node")?["node_id"].as_i64()
    };
    let nodes: Vec<_> = consoles.expect("consoles").split(' ').filter_map(node_at).collect();
    assert_eq!(nodes, [1, 2, 3]);
    let mut client = dev.client(3);
    assert_eq!(client.create_replicated_topic(TOPIC, 1, -1, &[]), Some(ErrorCode::NONE));
    assert_eq!(client.partitions(TOPIC)[0].isr.len(), 3);
    assert_eq!(dev.produce(), 0);
    client.find_coordinator("group");
    assert_eq!(client.partitions("__consumer_offsets")[0].replicas.len(), 3);
    fails_to_start(data.path(), "--nodes 3 --port 0").says("in use by another `corelane dev`");
    dev.stop("INT").ok().says("Formatted");
    assert_clean_shutdown(data.path());

    fails_to_start(data.path(), "--nodes 2 --port 0").says("Start it with --nodes 3");
    fails_to_start(data.path(), "--port 0").says("Start it with --nodes 3");

    let dev = Dev::start(data.path(), "--nodes 3 --port 0");
    assert_eq!(dev.produce(), 1);
    // A paused node shuts down, too.
    signal(dev.pids[1], "STOP");
    dev.stop("TERM").ok().says("Continuing with");
    assert_clean_shutdown(data.path());
}

#[test]
fn a_killed_node_leaves_the_others_running_and_can_rejoin() {
    let (data, port) = (TempDir::new().expect("a directory"), free_ports(6));
    let mut dev = Dev::start(data.path(), &format!("--nodes 3 --port {port} {QUICK_FAILOVER}"));
    let mut client = dev.client(1);
    assert_eq!(client.create_replicated_topic(TOPIC, 1, -1, &[]), Some(ErrorCode::NONE));
    assert_eq!(dev.produce(), 0);
    signal(dev.pids[1], "KILL");
    dev.process.wait_for("node 2 exited");
    await_that("node 2 leaves the ISR", || !client.partitions(TOPIC)[0].isr.contains(&2));
    assert_eq!(dev.produce(), 1);

    let file = data.path().join("node-2/server.properties");
    dev.process.wait_for(&format!(" start {}", file.display()));
    let _restarted = Running::start(Command::new(corelane()).arg("start").arg(file));
    await_that("node 2 rejoins the ISR", || client.partitions(TOPIC)[0].isr.len() == 3);

    signal(dev.pids[0], "KILL");
    signal(dev.pids[2], "KILL");
    dev.process.finish().fails().says("all nodes have exited");
}

#[test]
fn a_tiered_cluster_stays_tiered_and_needs_no_settings() {
    let data = TempDir::new().expect("a directory");
    Dev::start(data.path(), "--nodes 2 --port 0 --tiered").stop("TERM").ok();
    let dev = Dev::start(data.path(), "--nodes 2 --port 0");
    let configs =
        [("remote.storage.enable", "true"), ("local.retention.ms", "1"), ("retention.ms", "-1")];
    let created = dev.client(1).create_replicated_topic(TOPIC, 1, -1, &configs);
    assert_eq!(created, Some(ErrorCode::NONE));
    assert_eq!(dev.produce(), 0);
    let topics = || fs::read_dir(data.path().join("tiered")).expect("the store").count();
    await_that("a segment is copied", || topics() == 1);
}

#[test]
fn no_node_outlives_a_killed_parent() {
    let data = TempDir::new().expect("a directory");
    let dev = Dev::start(data.path(), "--nodes 2 --port 0");
    signal(dev.pids[0], "STOP");
    dev.process.signal("KILL");
    await_that("the nodes exit", || !dev.pids.iter().any(is_running));
}

#[test]
fn a_second_signal_kills_a_node_that_cannot_shut_down() {
    let data = TempDir::new().expect("a directory");
    let options = "--nodes 2 --port 0 --set broker.session.timeout.ms=600000";
    let mut dev = Dev::start(data.path(), options);
    signal(dev.pids[0], "KILL");
    dev.process.wait_for("node 1 exited");
    dev.process.signal("INT");
    dev.process.wait_for("Shutting down");
    dev.stop("INT").fails().says("node 2 was killed");
}

#[test]
fn bad_options_are_rejected_before_anything_is_written() {
    let (parent, port) = (TempDir::new().expect("a directory"), free_ports(6));
    let _taken = TcpListener::bind((Ipv4Addr::LOCALHOST, port + 3)).expect("a free port");
    let in_use = format!("127.0.0.1:{}: Address already in use", port + 3);
    for (options, message) in [
        ("--port 0 --nodes 0", "1..=9"),
        ("--port 0 --nodes -1", "1..=9"),
        ("--port 0 --nodes 10", "1..=9"),
        ("--port 0 --nodes three", "invalid value 'three'"),
        ("--port 0 --nodes 3 --set node.id=7", "--set node.id cannot be combined with --nodes"),
        ("--port 0 --nodes 3 --set num.partitions=0", "num.partitions"),
        ("--port 65531 --nodes 3", "3 nodes need 6 ports"),
        (&format!("--port {port} --nodes 3"), &in_use),
    ] {
        fails_to_start(&parent.path().join("data"), options).says(message);
    }
    fails_to_start(&parent.path().join("a,b"), "--nodes 3 --port 0").says("no comma");
    assert_eq!(fs::read_dir(parent.path()).expect("a directory").count(), 0);
}

#[test]
fn a_directory_with_other_content_is_rejected() {
    let mut single = Broker::dev();
    single.stop();
    fails_to_start(&single.data(), "--nodes 3 --port 0").says("Start it with --nodes 1");
    fails_to_start(&single.path(""), "--nodes 3 --port 0").says("holds no local cluster");
    fs::write(single.path("cluster.properties"), "nodes=many\n").expect("writing");
    fails_to_start(&single.path(""), "--nodes 3 --port 0").says("cluster.properties is damaged");
    single.start_and_wait();
}

#[test]
fn a_node_that_cannot_start_ends_the_command_with_its_error() {
    let data = TempDir::new().expect("a directory");
    fails_to_start(data.path(), "--nodes 3 --port 0 --set corelane.cores=1000")
        .says("the cluster did not start")
        .says("corelane.cores=1000, but");
}

/// A ready cluster, as its output describes it.
struct Dev {
    process: Running,
    ports: Vec<u16>,
    pids: Vec<u32>,
}

impl Dev {
    fn start(data: &Path, options: &str) -> Dev {
        let mut process = launch(data, options);
        process.wait_for("The cluster is ready");
        let lines = || process.stdout().lines();
        let servers = lines().find_map(|line| line.strip_prefix("Bootstrap servers: "));
        let port = |server: &str| server.strip_prefix("127.0.0.1:")?.parse().ok();
        let ports: Vec<u16> = servers.expect("servers").split(',').filter_map(port).collect();
        let pid = |line: &str| line.split_once(", pid ")?.1.split_once(',')?.0.parse().ok();
        let pids: Vec<u32> = lines().filter_map(pid).collect();
        assert!(pids.len() == ports.len() && pids.iter().all(is_running), "{}", process.stdout());
        Dev { process, ports, pids }
    }

    fn client(&self, node: usize) -> NodeClient {
        NodeClient::new(self.ports[node - 1])
    }

    /// Appends one record with `acks=all` and returns its offset.
    fn produce(&self) -> i64 {
        let (batch, mut offset) = (Batch::default().encode(), None);
        await_that("a node leads the partition", || {
            let produce = |port: &u16| NodeClient::new(*port).produce(TOPIC, 0, &batch);
            offset =
                self.ports.iter().filter_map(produce).find(|(error, _)| *error == ErrorCode::NONE);
            offset.is_some()
        });
        offset.expect("the wait succeeded").1
    }

    #[track_caller]
    fn stop(self, signal: &str) -> Finished {
        self.process.signal(signal);
        let finished = self.process.finish();
        assert!(!self.pids.iter().any(is_running), "{finished}");
        finished
    }
}

fn launch(data: &Path, options: &str) -> Running {
    let mut command = Command::new(corelane());
    command.args(["dev", "--data"]).arg(data).args(options.split(' '));
    command.args(blackbox::backend().map(|name| format!("--set=corelane.io.backend={name}")));
    Running::start(&mut command)
}

#[track_caller]
fn fails_to_start(data: &Path, options: &str) -> Finished {
    launch(data, options).finish().fails()
}

/// A zombie counts as exited, because its new parent may never reap it.
fn is_running(pid: &u32) -> bool {
    fs::read_to_string(format!("/proc/{pid}/stat")).is_ok_and(|stat| !stat.contains(") Z "))
}

#[track_caller]
fn assert_clean_shutdown(data: &Path) {
    for node in 1..=3 {
        let marker = data.join(format!("node-{node}/data/.kafka_cleanshutdown"));
        assert!(marker.exists(), "node {node} did not shut down cleanly");
    }
}
