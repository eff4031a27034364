//! The ports, directories and settings of the nodes of a local cluster.

use std::io::ErrorKind;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use config::Pairs;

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

/// One node, which is both broker and controller.
#[derive(Debug)]
pub(super) struct Member {
    pub(super) id: u16,
    /// Where clients connect.
    pub(super) address: SocketAddr,
    controller_address: SocketAddr,
    directory: PathBuf,
}

impl Member {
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
        let Member { id, address, controller_address, .. } = self;
        let voters = all.iter().map(|voter| format!("{}@{}", voter.id, voter.controller_address));
        let replicas = all.len().min(REPLICATION_FACTOR_MAX);
        let settings = [
            ("node.id", id.to_string()),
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
    // All stay bound until the last is chosen, so that they differ.
    let (mut listeners, mut addresses) = (Vec::new(), Vec::new());
    for index in 0..ports {
        let port = if first_port == 0 { 0 } else { first_port + index };
        let (address, listener) = bind(port).map_err(|error| {
            format!(
                "cannot listen on 127.0.0.1:{port}: {error}. {count} nodes need {ports} \
                 consecutive ports: choose the first with --port, or any with --port 0"
            )
        })?;
        listeners.push(listener);
        addresses.push(address);
    }
    let member = |(id, &[address, controller_address]): (u16, &[SocketAddr; 2])| Member {
        id,
        address,
        controller_address,
        directory: root.join(format!("node-{id}")),
    };
    Ok((1..).zip(addresses.as_chunks().0).map(member).collect())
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
    let mut text =
        "# Rewritten at every start of `corelane dev`: change it with --set.\n".to_owned();
    text.extend(
        pairs
            .iter()
            .map(|(key, value)| format!("{}={}\n", escaped(key, b"\\=:#!"), escaped(value, b"\\"))),
    );
    text
}

fn escaped(text: &str, special: &[u8]) -> String {
    let escape = |unit: u16| match u8::try_from(unit) {
        Ok(byte) if byte.is_ascii_graphic() && !special.contains(&byte) => char::from(byte).into(),
        _ => format!("\\u{unit:04x}"),
    };
    text.encode_utf16().map::<String, _>(escape).collect()
}

fn bind(port: u16) -> std::io::Result<(SocketAddr, TcpListener)> {
    let deadline = Instant::now() + BIND_TIMEOUT;
    loop {
        match TcpListener::bind((Ipv4Addr::LOCALHOST, port)) {
            Ok(listener) => return Ok((listener.local_addr()?, listener)),
            Err(error) if error.kind() == ErrorKind::AddrInUse && Instant::now() < deadline => {
                std::thread::sleep(BIND_BACKOFF);
            }
            Err(error) => return Err(error),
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
    fn any_setting_survives_the_properties_file() {
        let pairs = [("log.dirs", "/a b\\c/é😀"), ("#odd: key", " x=1\ny=2"), ("empty", "")];
        let pairs: Pairs =
            pairs.into_iter().map(|(key, value)| (key.into(), value.into())).collect();
        assert_eq!(config::parse_properties(properties(&pairs).as_bytes()).expect("valid"), pairs);
    }
}
