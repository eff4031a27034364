//! Runs the containers of a deployment as local processes, with their addresses on loopback.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::path::Path;

use blackbox::wire::Batch;
use blackbox::{NodeClient, Running, await_that, connection, corelane, free_port};
use protocol::ErrorCode;
use tempfile::TempDir;

use super::{RUNNING, confined, start_node};

const VOLUMES: &str = "/var/lib/kafka";
const ADDRESSES: [&str; 4] = [
    "KAFKA_ADVERTISED_LISTENERS",
    "KAFKA_CONTROLLER_QUORUM_VOTERS",
    "KAFKA_CORELANE_ADMIN_LISTENER",
    "KAFKA_LISTENERS",
];
const CLIENT_PORT: &str = "9092";
const ADMIN_PORT: &str = "9404";

pub(super) struct Container {
    pub(super) host: String,
    pub(super) arguments: Vec<String>,
    pub(super) variables: BTreeMap<String, String>,
}

/// Maps each container host and port to a local port.
#[derive(Default)]
struct Ports(BTreeMap<(String, String), u16>);

impl Ports {
    fn of(&mut self, host: &str, port: &str) -> u16 {
        *self.0.entry((host.to_owned(), port.to_owned())).or_insert_with(free_port)
    }

    /// Rewrites a list of `NAME://HOST:PORT`, `ID@HOST:PORT` or `HOST:PORT`.
    fn localize(&mut self, own_host: &str, list: &str) -> String {
        let entries = list.split(',').map(|entry| {
            let (rest, port) = entry.rsplit_once(':').expect("a port");
            let (prefix, host) = rest.split_at(rest.rfind(['/', '@']).map_or(0, |at| at + 1));
            let host = if ["", "127.0.0.1"].contains(&host) { own_host } else { host };
            format!("{prefix}127.0.0.1:{}", self.of(host, port))
        });
        entries.collect::<Vec<_>>().join(",")
    }

    fn start(&mut self, container: &Container, volumes: &Path) -> Running {
        let mut command = confined(corelane(), None);
        command.args(&container.arguments);
        let volume = volumes.join(&container.host).display().to_string();
        for (name, value) in &container.variables {
            match ADDRESSES.contains(&name.as_str()) {
                true => command.env(name, self.localize(&container.host, value)),
                false => command.env(name, value.replace(VOLUMES, &volume)),
            };
        }
        start_node(&command)
    }
}

fn is_ok(port: u16, path: &str) -> bool {
    let mut response = String::new();
    let result = connection::open_tcp(port).and_then(|mut stream| {
        write!(stream, "GET {path} HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: close\r\n\r\n")?;
        stream.read_to_string(&mut response)
    });
    result.is_ok() && response.starts_with("HTTP/1.1 200")
}

/// The nodes become ready without ignoring a setting, and replicate a default topic three times.
pub(super) fn assert_forms_a_cluster(containers: &[Container], probes: &[&str]) {
    let (volumes, mut ports) = (TempDir::new().unwrap(), Ports::default());
    let mut nodes: Vec<_> = containers.iter().map(|it| ports.start(it, volumes.path())).collect();
    for (node, container) in nodes.iter_mut().zip(containers) {
        let roles = container.variables.get("KAFKA_PROCESS_ROLES");
        let is_broker = roles.is_none_or(|roles| roles.contains("broker"));
        node.wait_for(if is_broker { RUNNING } else { "I/O backend" });
        let log = node.stdout();
        assert!(log.contains("io_uring") && !log.contains("epoll"), "{log}");
        assert!(!log.contains("ignoring"), "{log}");
        for path in probes {
            await_that(path, || is_ok(ports.of(&container.host, ADMIN_PORT), path));
        }
    }
    let mut admin = NodeClient::new(ports.of(&containers[0].host, CLIENT_PORT));
    await_that("the topic is created", || {
        admin.create_replicated_topic("orders", 1, -1, &[]) == Some(ErrorCode::NONE)
    });
    let partition = admin.partitions("orders").remove(0);
    assert_eq!(partition.replicas.len(), 3);
    let is_leader = |it: &&Container| it.variables["KAFKA_NODE_ID"] == partition.leader.to_string();
    let leader = containers.iter().find(is_leader).expect("the leader is a container");
    let mut producer = NodeClient::new(ports.of(&leader.host, CLIENT_PORT));
    producer.retry("lead", |client| client.offset_range("orders", 0));
    let batch = Batch { values: vec![b"hello".to_vec()], ..Batch::default() }.encode();
    assert_eq!(producer.produce("orders", 0, &batch), Some((ErrorCode::NONE, 0)));
}
