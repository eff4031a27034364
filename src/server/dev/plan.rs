//! The ports, directories and settings of the nodes of a local cluster.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use config::Pairs;
use config::properties::escape;
use httpd::Reservation;

/// The kernel releases the ports of a killed process a moment after it has exited.
const BIND_TIMEOUT: Duration = Duration::from_secs(2);
const BIND_BACKOFF: Duration = Duration::from_millis(20);
pub(super) const REPLICATION_FACTOR_MAX: usize = 3;

/// Settings that define the topology: one value from `--set` cannot suit all nodes.
const RESERVED: [&str; 11] = [
    "advertised.listeners",
    "broker.id",
    "controller.listener.names",
    "controller.quorum.bootstrap.servers",
    "controller.quorum.voters",
    "listeners",
    "log.dir",
    "log.dirs",
    "metadata.log.dir",
    "node.id",
    "process.roles",
];

/// One node, which is both broker and controller. Its ports are reserved until it is dropped.
#[derive(Debug)]
pub(super) struct Member {
    pub(super) id: u16,
    client_port: Reservation,
    controller_port: Reservation,
    directory: PathBuf,
}

impl Member {
    /// Where clients connect.
    pub(super) fn address(&self) -> SocketAddr {
        self.client_port.address()
    }

    pub(super) fn data(&self) -> PathBuf {
        self.directory.join("data")
    }

    pub(super) fn config_file(&self) -> PathBuf {
        self.directory.join("server.properties")
    }

    pub(super) fn log_file(&self) -> PathBuf {
        self.directory.join("server.log")
    }

    /// The settings that make this node one of `all`.
    pub(super) fn settings(&self, all: &[Member]) -> Pairs {
        let (address, controller_address) = (self.address(), self.controller_port.address());
        let voters = all.iter().map(|it| format!("{}@{}", it.id, it.controller_port.address()));
        let replicas = all.len().min(REPLICATION_FACTOR_MAX);
        let settings = [
            ("node.id", self.id.to_string()),
            ("listeners", format!("PLAINTEXT://{address},CONTROLLER://{controller_address}")),
            ("controller.quorum.voters", voters.collect::<Vec<_>>().join(",")),
            ("log.dirs", self.data().display().to_string()),
            ("default.replication.factor", replicas.to_string()),
            ("offsets.topic.replication.factor", replicas.to_string()),
            ("transaction.state.log.replication.factor", replicas.to_string()),
            ("transaction.state.log.min.isr", replicas.div_ceil(2).to_string()),
            ("share.coordinator.state.topic.replication.factor", replicas.to_string()),
            ("share.coordinator.state.topic.min.isr", replicas.div_ceil(2).to_string()),
            ("min.insync.replicas", replicas.div_ceil(2).to_string()),
        ];
        settings.into_iter().map(|(key, value)| (key.to_owned(), value)).collect()
    }
}

/// Nodes 1 to `count` below `root`. Each takes two ports from `first_port` on, or any two for 0.
pub(super) fn members(root: &Path, count: u16, first_port: u16) -> Result<Vec<Member>, String> {
    if root.to_str().is_none_or(|path| path.contains(',')) {
        return Err(format!("--data: {} must be UTF-8 and have no comma", root.display()));
    }
    let ports = 2 * count;
    if first_port.checked_add(ports - 1).is_none() {
        return Err(format!("--port {first_port} is too high: {count} nodes need {ports} ports"));
    }
    let reserve = |index: u16| {
        let port = if first_port == 0 { 0 } else { first_port + index };
        reserve(port).map_err(|error| {
            format!(
                "cannot listen on 127.0.0.1:{port}: {error}. {count} nodes need {ports} \
                 consecutive ports: choose the first with --port, or any with --port 0"
            )
        })
    };
    let member = |id: u16| {
        Ok(Member {
            id,
            client_port: reserve(2 * id - 2)?,
            controller_port: reserve(2 * id - 1)?,
            directory: root.join(format!("node-{id}")),
        })
    };
    (1..=count).map(member).collect()
}

/// Rejects `--set` for the keys that define the topology.
pub(super) fn check_overrides(overrides: &Pairs) -> Result<(), String> {
    match RESERVED.iter().find(|key| overrides.contains_key(**key)) {
        None => Ok(()),
        Some(key) => Err(format!(
            "--set {key} cannot be combined with --nodes, which lays out the nodes itself. Use \
             `corelane start` for another topology"
        )),
    }
}

/// The text of a properties file with these settings.
pub(super) fn properties(pairs: &Pairs) -> String {
    let header = "# Rewritten at every start of `corelane dev`: change it with --set.\n";
    let lines = pairs
        .iter()
        .map(|(key, value)| format!("{}={}\n", escape(key, true), escape(value, false)));
    header.to_owned() + &String::from_iter(lines)
}

fn reserve(port: u16) -> std::io::Result<Reservation> {
    let deadline = Instant::now() + BIND_TIMEOUT;
    loop {
        match Reservation::new(port) {
            Err(error) if error.kind() == ErrorKind::AddrInUse && Instant::now() < deadline => {
                std::thread::sleep(BIND_BACKOFF);
            }
            result => return result,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replication_defaults_suit_the_node_count() {
        for (count, replicas, min_isr) in [(2, "2", "1"), (3, "3", "2"), (5, "3", "2")] {
            let all = members(Path::new("/data"), count, 0).expect("free ports");
            let settings = all[1].settings(&all);
            assert_eq!(settings["default.replication.factor"], replicas);
            assert_eq!(settings["offsets.topic.replication.factor"], replicas);
            assert_eq!(settings["transaction.state.log.replication.factor"], replicas);
            assert_eq!(settings["transaction.state.log.min.isr"], min_isr);
            assert_eq!(settings["share.coordinator.state.topic.replication.factor"], replicas);
            assert_eq!(settings["share.coordinator.state.topic.min.isr"], min_isr);
            assert_eq!(settings["min.insync.replicas"], min_isr);
            assert_eq!(settings["controller.quorum.voters"].split(',').count(), all.len());
        }
    }

    #[test]
    fn only_a_listener_can_take_the_ports_of_a_node() {
        use rustix::net::{self, AddressFamily, SocketType};
        let all = members(Path::new("/data"), 2, 0).expect("free ports");
        for address in all.iter().flat_map(|it| [it.address(), it.controller_port.address()]) {
            let other = net::socket(AddressFamily::INET, SocketType::STREAM, None).unwrap();
            assert_eq!(net::bind(&other, &address), Err(rustix::io::Errno::ADDRINUSE));
            std::net::TcpListener::bind(address).expect("the node can listen there");
        }
    }

    #[test]
    fn any_setting_survives_the_properties_file() {
        let pairs = [("log.dirs", "/a b\\c/é😀"), ("#odd: key", " x=1\ny=2"), ("empty", "")];
        let pairs: Pairs =
            pairs.into_iter().map(|(key, value)| (key.into(), value.into())).collect();
        assert_eq!(config::parse_properties(properties(&pairs).as_bytes()).expect("valid"), pairs);
    }
}
