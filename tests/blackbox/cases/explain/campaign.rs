//! The blind drill. Every case has the same cluster and load, and the same commands judge it.

use std::time::{Duration, SystemTime};
use std::{env, fs, thread};

use base::Random;
use blackbox::wire::Batch;
use blackbox::{Cluster, Running, connection};
use client::{Client, requests};
use harness::{Link, Proxy};
use protocol::MetadataRequest;
use serde_json::Value;
use tempfile::TempDir;

use super::{causes, output, start};
use crate::bench::bench;
use crate::campaign::{log_progress, seed};
use crate::monitoring::{add_admin_listener, json};

const FAULTFS: &str = env!("CARGO_BIN_EXE_faultfs");
const QUIET: &str = "quiet";
/// The client that causes a fault.
const CULPRIT: &str = "culprit";

/// Returns when the fault on the node is over.
type Inject = fn(&mut Drill, i32);

const CASES: [(&str, Inject); 9] = [
    (QUIET, |_, _| {}),
    ("slow_follower", Drill::delay_fetchers),
    ("slow_disk", Drill::freeze_disk),
    ("paused_node", Drill::pause),
    ("hot_shard", Drill::recompress),
    ("quota", Drill::exceed_quota),
    ("election", Drill::restart),
    ("slow_client", Drill::read_late),
    ("flood", Drill::flood),
];

#[test]
#[ignore = "a campaign"]
fn blind_drill() {
    let (seed, filter) = (seed(), env::var("CORELANE_CASE").unwrap_or_default());
    log_progress(&format!("blind_drill, CORELANE_SEED={seed}"));
    let mut failures = Vec::new();
    for (cause, inject) in CASES.into_iter().filter(|(cause, _)| cause.contains(&filter)) {
        let mut drill = Drill::start(Random::new(seed).fork(cause));
        let node = 1 + drill.random.below(3) as i32;
        log_progress(&format!("{cause} on node {node}"));
        drill.await_second(2);
        inject(&mut drill, node);
        let expected = Vec::from_iter((cause != QUIET).then(|| (cause.to_owned(), node.into())));
        for (view, spikes) in drill.finish() {
            let has_culprit = ["quota", "slow_client", "flood"].contains(&cause);
            let found = causes(&spikes);
            if found != expected || spikes.to_string().contains(CULPRIT) != has_culprit {
                failures.push(format!("{cause} on node {node}, but {view} names {found:?}"));
            }
        }
    }
    assert!(failures.is_empty(), "{failures:#?}");
}

/// Three nodes, each on a faultfs and behind a proxy, under `corelane bench`.
struct Drill {
    bench: Running,
    cluster: Cluster,
    proxies: [Proxy; 3],
    console: u16,
    since_ms: u64,
    dir: TempDir,
    random: Random,
}

impl Drill {
    fn start(random: Random) -> Self {
        let mut cluster = Cluster::prepare_combined(3, &[("corelane.shards", "2")]);
        let proxies = [1, 2, 3].map(|id| {
            let node = cluster.node(id);
            let proxy = Proxy::start(node.port()).expect("a proxy");
            let listener = format!("PLAINTEXT://127.0.0.1:{}", proxy.port());
            node.edit_properties(|file| format!("{file}advertised.listeners={listener}\n"));
            node.mount_faultfs(FAULTFS, 8 << 30);
            proxy
        });
        let console = add_admin_listener(cluster.node(1));
        cluster.start_all();
        let (client, dir) = (cluster.client(), TempDir::new().expect("a directory"));
        let durable = [("min.insync.replicas", "2"), ("flush.messages", "1")];
        client.create_assigned_topic("load", &[&[1, 2, 3], &[2, 3, 1], &[3, 1, 2]], &durable);
        // Only the partition's own shard compresses at this level.
        let costly = [("compression.type", "zstd"), ("compression.zstd.level", "10")];
        client.create_assigned_topic("costly", &[&[1], &[2], &[3]], &costly);
        client.create_assigned_topic("plain", &[&[1], &[2], &[3]], &[]);
        (0..3).for_each(|index| _ = client.produce("plain", index, &[vec![0; 900_000]]));
        let line = format!(
            "-b {} --topic load --rate 30 --partitioner round-robin --warmup 1 \
             --duration 9 --json run.json",
            cluster.node(1).address()
        );
        let mut bench = bench(dir.path(), &line);
        bench.wait_for(" 1 s ");
        let since_ms = SystemTime::UNIX_EPOCH.elapsed().expect("after 1970").as_millis() as u64;
        Self { bench, cluster, proxies, console, since_ms, dir, random }
    }

    /// The spikes in each view.
    fn finish(mut self) -> [(&'static str, Value); 3] {
        self.bench.finish().ok();
        let (dir, address) = (self.dir.path(), self.cluster.node(1).address());
        let line = format!("cluster explain -b {address} --since {} --json", self.since_ms);
        let explained = output(start(dir, &line))["spikes"].take();
        for it in explained.as_array().expect("a list") {
            log_progress(&format!("  {} {} {}", it["cause"], it["node"], it["explanation"]));
        }
        let run: Value =
            fs::read_to_string(dir.join("run.json")).expect("results").parse().expect("results");
        let mut shown = json(self.console, "/api/v1/cluster/spikes").expect("JSON")["items"].take();
        // The console also shows the start of the cluster.
        let end_ms = |it: &Value| Some(it["start_time_ms"].as_u64()? + it["length_ms"].as_u64()?);
        shown.as_array_mut().expect("a list").retain(|it| end_ms(it) >= Some(self.since_ms));
        let measured = run["steps"][0]["causes"]["spikes"].clone();
        [("cluster explain", explained), ("bench", measured), ("the console", shown)]
    }

    fn await_second(&mut self, second: u32) {
        self.bench.wait_for(&format!(" {second} s "));
    }

    fn delay_fetchers(&mut self, node: i32) {
        for proxy in &self.proxies {
            proxy.delay_only(&format!("broker-{node}-fetcher"));
            proxy.set_link(Link::Distant(Duration::from_millis(300)));
        }
        self.await_second(5);
        self.proxies.iter().for_each(|proxy| proxy.set_link(Link::Up));
    }

    fn freeze_disk(&mut self, node: i32) {
        self.cluster.node(node).faultfs().freeze_after(self.random.below(4));
        self.await_second(4);
        self.cluster.node(node).faultfs().freeze_after(u64::MAX);
    }

    /// The longer pause causes a failover.
    fn pause(&mut self, node: i32) {
        let end = if self.random.chance(50) { 3 } else { 6 };
        self.cluster.node(node).signal("STOP");
        self.await_second(end);
        self.cluster.node(node).signal("CONT");
    }

    fn restart(&mut self, node: i32) {
        match self.random.chance(50) {
            true => self.cluster.node(node).stop(),
            false => self.cluster.node(node).kill(),
        }
        self.await_second(6);
        self.cluster.node(node).start_and_wait();
    }

    fn recompress(&mut self, node: i32) {
        let mut value = || Vec::from_iter((0..1_000).map(|_| self.random.below(4) as u8));
        let batch = Batch { values: (0..30).map(|_| value()).collect(), ..Batch::default() };
        self.repeat(node, 8, requests::produce("costly", node - 1, 1, batch.encode()), 16);
    }

    fn exceed_quota(&mut self, node: i32) {
        let address = self.cluster.node(node).address();
        let line =
            format!("quota create -b {address} --client-id {CULPRIT} producer_byte_rate=20000");
        start(self.dir.path(), &line).finish().ok();
        let batch = Batch { values: vec![vec![0; 10_000]], ..Batch::default() };
        self.repeat(node, 8, requests::produce("plain", node - 1, 1, batch.encode()), 1);
    }

    fn flood(&mut self, node: i32) {
        self.repeat(node, 4, MetadataRequest { topics: None, ..Default::default() }, 500);
    }

    /// The responses exceed the socket buffers.
    fn read_late(&mut self, node: i32) {
        let (mut client, fetch) =
            (self.connect(node), requests::fetch("plain", node - 1, 0, 1 << 20));
        let sent = connection::pipeline(&mut client, 11, vec![fetch; 20]).expect("sending");
        self.await_second(4);
        sent.iter().for_each(|_| drop(client.read_frame().expect("a response")));
    }

    /// Keeps up to twice `burst` requests in flight for four seconds.
    fn repeat(&mut self, node: i32, version: i16, request: impl protocol::Request, burst: usize) {
        let mut client = self.connect(node);
        let frames = client.encode(version, &request).expect("encoding").1.repeat(burst);
        thread::scope(|scope| {
            let end = scope.spawn(|| self.await_second(6));
            client.send_bytes(&frames).expect("sending");
            while !end.is_finished() {
                client.send_bytes(&frames).expect("sending");
                (0..burst).for_each(|_| drop(client.read_frame().expect("a response")));
            }
        });
    }

    fn connect(&mut self, node: i32) -> Client {
        connection::open_as(self.cluster.node(node).port(), CULPRIT).expect("a connection")
    }
}
