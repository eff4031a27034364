//! The three servers that are compared, and how each is started.

use std::env;
use std::net::SocketAddr;
use std::ops::{Deref, DerefMut};
use std::path::PathBuf;
use std::process::Command;
use std::sync::OnceLock;
use std::time::Duration;

use client::Client;
use harness::{Jvm, Layout, Member, Process, Program, Properties, Proxy, Roles, kafka};
use tempfile::TempDir;

use crate::machine::on_server_core;
use crate::work::OffsetUnit;

const START_TIMEOUT: Duration = Duration::from_secs(60);
/// Short, because the time to the first response is measured.
const CONNECT_INTERVAL: Duration = Duration::from_micros(500);
const STOP_TIMEOUT: Duration = Duration::from_secs(30);

/// What a single Kafka node needs, and prompt removal of deleted topics' files.
const SINGLE_KAFKA: &[(&str, &str)] = &[
    ("offsets.topic.replication.factor", "1"),
    ("transaction.state.log.replication.factor", "1"),
    ("transaction.state.log.min.isr", "1"),
    ("group.initial.rebalance.delay.ms", "0"),
    ("log.segment.delete.delay.ms", "500"),
];

/// A server implementation to measure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Target {
    /// The minimal server, [`crate::bare`].
    Bare,
    /// Corelane.
    Corelane,
    /// Apache Kafka.
    Kafka,
}

impl Target {
    /// All three, in the order of a round.
    pub const ALL: [Target; 3] = [Target::Bare, Target::Corelane, Target::Kafka];

    /// Its name in tables.
    pub const fn name(self) -> &'static str {
        match self {
            Target::Bare => "bare",
            Target::Corelane => "Corelane",
            Target::Kafka => "Kafka",
        }
    }

    /// The unit of its offsets.
    pub fn offset_unit(self) -> OffsetUnit {
        match self {
            Target::Bare => OffsetUnit::Bytes,
            Target::Corelane | Target::Kafka => OffsetUnit::Records,
        }
    }
}

/// Where servers keep their data, and whether they stay on one core.
#[derive(Clone, Debug)]
pub(crate) struct LaunchOptions {
    /// The parent of the data directories, on the disk to measure.
    pub(crate) directory: PathBuf,
    /// The server on core 0, the client on core 1.
    pub(crate) pinned: bool,
    /// Replaces [`corelane_binary`].
    pub(crate) binary: Option<PathBuf>,
}

/// A harness node that runs a target, optionally pinned to the server's core.
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) id: i32,
    pub(crate) address: SocketAddr,
    inner: harness::Node,
    /// A directory in memory that the node's settings may refer to.
    pub(crate) own_disk: Option<TempDir>,
    /// The ports of the other nodes, for the bare program.
    pub(crate) peers: Vec<u16>,
    /// It delays the traffic of the other brokers.
    pub(crate) proxy: Option<Proxy>,
    target: Target,
    pinned: bool,
}

impl Node {
    pub(crate) fn create(
        target: Target,
        launch: &LaunchOptions,
        member: Member,
    ) -> Result<Self, String> {
        let program = match target {
            // The harness neither formats nor launches it: see `spawn`.
            Target::Bare => Program::Corelane(PathBuf::new()),
            Target::Corelane => {
                Program::Corelane(launch.binary.clone().map_or_else(corelane_binary, Ok)?)
            }
            Target::Kafka => Program::Kafka(kafka::VERSION),
        };
        let inner = harness::Node::create(&launch.directory, member, program, Jvm::Standard)?;
        let (id, address, pinned) = (member.id, member.address(), launch.pinned);
        Ok(Self {
            id,
            address,
            inner,
            own_disk: None,
            peers: Vec::new(),
            proxy: None,
            target,
            pinned,
        })
    }

    /// Starts it without waiting: a controller does not respond until it has a quorum.
    pub(crate) fn spawn(&mut self) -> Result<(), String> {
        if self.target != Target::Bare {
            return self.with_affinity(harness::Node::launch);
        }
        let own = env::current_exe().map_err(|error| format!("finding this program: {error}"))?;
        let mut command = Command::new(own);
        command.args(["bare", "--port", &self.address.port().to_string(), "--data"]);
        command.arg(self.data()).args(self.peers.iter().map(|port| format!("--peer={port}")));
        self.with_affinity(|node| node.launch_command(command))
    }

    /// Shuts it down, or kills it if that takes too long.
    pub(crate) fn stop(&mut self) {
        if let Some(process) = self.process.take() {
            // After a timeout the process is gone too.
            let _ = process.stop(STOP_TIMEOUT);
        }
    }

    fn with_affinity(
        &mut self,
        launch: impl FnOnce(&mut harness::Node) -> Result<(), String> + Send,
    ) -> Result<(), String> {
        let node = &mut self.inner;
        if self.pinned { on_server_core(|| launch(node)) } else { launch(node) }
    }
}

impl Deref for Node {
    type Target = harness::Node;

    fn deref(&self) -> &harness::Node {
        &self.inner
    }
}

impl DerefMut for Node {
    fn deref_mut(&mut self) -> &mut harness::Node {
        &mut self.inner
    }
}

/// A single combined node. Corelane runs as `corelane dev`.
#[derive(Debug)]
pub(crate) struct Server {
    pub(crate) target: Target,
    /// From the latest launch to the first ApiVersions response.
    pub(crate) start_time: Duration,
    node: Node,
    settings: &'static [(&'static str, &'static str)],
}

impl Server {
    /// Starts a server on a new directory, with its defaults except for these settings.
    pub(crate) fn start(
        target: Target,
        launch: &LaunchOptions,
        settings: &'static [(&'static str, &'static str)],
    ) -> Result<Self, String> {
        let member = Member::reserve(1, Roles::Combined)?;
        let node = Node::create(target, launch, member)?;
        if target == Target::Kafka {
            let properties = Layout::new(vec![member]).properties(&member, &node.data());
            node.write_properties(properties.with(SINGLE_KAFKA).with(settings))?;
            node.format(&[])?;
        }
        let mut server = Self { target, start_time: Duration::ZERO, node, settings };
        server.launch()?;
        Ok(server)
    }

    /// Starts it on its existing directory and waits until it responds.
    pub(crate) fn launch(&mut self) -> Result<(), String> {
        let (address, settings) = (self.address(), Properties::default().with(self.settings));
        match self.target {
            Target::Corelane => self.node.with_affinity(|node| node.launch_dev(&settings))?,
            Target::Bare | Target::Kafka => self.node.spawn()?,
        }
        let ready =
            self.node.await_ready(START_TIMEOUT, CONNECT_INTERVAL, || Client::connect(address));
        self.start_time = ready.map_err(|error| format!("{}: {error}", self.target.name()))?;
        Ok(())
    }

    /// Shuts it down and keeps its directory.
    pub(crate) fn stop(&mut self) {
        self.node.stop();
    }

    /// Kills it and keeps its directory.
    pub(crate) fn kill(&mut self) {
        self.node.process = None;
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.node.address
    }

    pub(crate) fn controller_address(&self) -> SocketAddr {
        self.node.member.controller_address().expect("a server is a combined node")
    }

    /// Its log directory.
    pub(crate) fn data(&self) -> PathBuf {
        self.node.data()
    }

    pub(crate) fn process(&self) -> &Process {
        self.node.process.as_ref().expect("only a running server is measured")
    }
}

/// The binary to measure. The first call may build it, so make that call before any measurement.
pub(crate) fn corelane_binary() -> Result<PathBuf, String> {
    static BINARY: OnceLock<Result<PathBuf, String>> = OnceLock::new();
    BINARY.get_or_init(harness::dist_binary).clone()
}
