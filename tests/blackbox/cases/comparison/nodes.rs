//! A controller and three brokers behind proxies, and the events that hit their processes.
#![allow(clippy::disallowed_types, reason = "each event has a thread of its own")]

use std::collections::BTreeMap;
use std::fs;
use std::net::TcpStream;
use std::path::Path;
use std::sync::Mutex;
use std::thread;
use std::time::{Duration, Instant};

use blackbox::{Broker, Cluster, Target, TestClient, await_that, signal};
use harness::Proxy;

use super::network::Network;
use super::scene::{BROKERS, CONTROLLER};

const SETTINGS: &[(&str, &str)] = &[
    ("auto.create.topics.enable", "false"),
    ("min.insync.replicas", "2"),
    ("offsets.topic.num.partitions", "1"),
    ("replica.selector.class", "org.apache.kafka.common.replica.RackAwareReplicaSelector"),
];
/// A broker that recovers slowly runs and stands still for these times in turn.
const SLOW_CYCLE: [Duration; 2] = [Duration::from_millis(50), Duration::from_millis(450)];

pub(super) struct Nodes {
    pub(super) network: Network,
    cluster: Mutex<Cluster>,
    proxies: BTreeMap<i32, Proxy>,
}

impl Nodes {
    pub(super) fn start(target: Target) -> Nodes {
        let (network, mut cluster) = (Network::default(), Cluster::prepare(1, 3, SETTINGS));
        let proxies = BTreeMap::from_iter(cluster.ids().into_iter().map(|id| {
            let proxy = Proxy::start(cluster.node(id).port()).expect("a proxy");
            proxy.set_watchers(network.entrance(id));
            (id, proxy)
        }));
        let voter = format!("{CONTROLLER}@127.0.0.1:{}", proxies[&CONTROLLER].port());
        for (&id, proxy) in &proxies {
            let listener = if id == CONTROLLER { "CONTROLLER" } else { "PLAINTEXT" };
            let more = format!(
                "advertised.listeners={listener}://127.0.0.1:{}\n\
                 controller.quorum.voters={voter}\nbroker.rack=rack-{id}\n",
                proxy.port()
            );
            cluster.node(id).set_program(target);
            cluster.node(id).edit_properties(|file| {
                let kept = file.split_inclusive('\n').filter(|it| !it.contains("quorum.voters"));
                String::from_iter(kept) + &more
            });
        }
        cluster.start_all();
        Nodes { network, cluster: Mutex::new(cluster), proxies }
    }

    /// The brokers' addresses for the applications.
    pub(super) fn bootstrap(&self) -> String {
        BROKERS.map(|id| format!("127.0.0.1:{}", self.proxies[&id].port())).join(",")
    }

    /// A client that asks these brokers in turn.
    pub(super) fn client(&self, brokers: &[i32]) -> TestClient {
        TestClient::new(brokers.iter().map(|id| self.with(*id, |it| it.address())).collect())
    }

    pub(super) fn pause(&self, id: i32, length: Duration) {
        let pid = self.with(id, |it| it.pid());
        signal(pid, "STOP");
        thread::sleep(length);
        signal(pid, "CONT");
    }

    /// Stops a node gracefully, without keeping other events waiting.
    pub(super) fn stop(&self, id: i32) {
        self.with(id, |it| it.signal("TERM"));
        self.await_closed_port(id);
        self.proxies[&id].close_port();
        await_that(&format!("node {id} exits"), || self.with(id, Broker::has_exited));
        self.kill(id);
    }

    pub(super) fn kill(&self, id: i32) {
        // Corelane fences a broker as soon as its port refuses connections.
        self.proxies[&id].close_port();
        self.with(id, Broker::kill);
        // The socket outlives the process for a moment, and would pass for that of the next one.
        self.await_closed_port(id);
    }

    /// A proxy that accepts connections and closes them makes franz-go fail its records.
    fn await_closed_port(&self, id: i32) {
        let address = self.with(id, |it| it.address());
        await_that(&format!("node {id} stops listening"), || TcpStream::connect(&address).is_err());
    }

    /// Starts a node and waits until it listens. At first it gets only a tenth of the time.
    pub(super) fn restart(&self, id: i32, slow_for: Duration) {
        let (since, address) = (Instant::now(), self.with(id, |it| it.address()));
        self.with(id, Broker::launch);
        thread::scope(|scope| {
            scope.spawn(|| {
                while since.elapsed() < slow_for {
                    thread::sleep(SLOW_CYCLE[0]);
                    self.pause(id, SLOW_CYCLE[1]);
                }
            });
            await_that(&format!("node {id} listens"), || {
                assert!(!self.with(id, Broker::has_exited), "node {id} has exited");
                TcpStream::connect(&address).is_ok()
            });
            self.proxies[&id].open_port().expect("the proxy's port");
        });
    }

    pub(super) fn copy_logs(&self, directory: &Path) {
        for &id in self.proxies.keys() {
            let text = self.with(id, |it| it.log_text());
            fs::write(directory.join(format!("node-{id}.log")), text).expect("writing a log");
        }
    }

    fn with<T>(&self, id: i32, work: impl FnOnce(&mut Broker) -> T) -> T {
        work(self.cluster.lock().expect("no event has panicked").node(id))
    }
}
