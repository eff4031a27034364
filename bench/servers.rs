//! The three servers that are compared, and how each is started.

use std::env;
use std::net::SocketAddr;
use std::ops::{Deref, DerefMut};
use std::path::PathBuf;
use std::process::Command;
use std::sync::OnceLock;
use std::time::Duration;

use admin_client::ClientAdmin;
use client::Client;
use harness::{Jvm, Member, Program, Properties, Proxy, Roles, kafka};

use crate::machine::on_server_core;
use crate::volume::Volume;

const START_TIMEOUT: Duration = Duration::from_secs(60);
const CONNECT_INTERVAL: Duration = Duration::from_millis(5);
const STOP_TIMEOUT: Duration = Duration::from_secs(30);

/// A server implementation to measure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Target {
    /// The minimal server, [`crate::bare`].
    Bare,
    /// Corelane.
    Corelane,
    /// Apache Kafka.
    Kafka,
}

impl Target {
    /// Its name in tables.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Target::Bare => "bare",
            Target::Corelane => "Corelane",
            Target::Kafka => "Kafka",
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
    /// It holds the log directory, so it drops after the process.
    pub(crate) volume: Option<Volume>,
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
            volume: None,
            peers: Vec::new(),
            proxy: None,
            target,
            pinned,
        })
    }

    /// The path at which this process sees its log directory.
    pub(crate) fn visible_data(&self) -> PathBuf {
        self.volume.as_ref().map_or_else(|| self.data(), Volume::path)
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

/// A single node that runs `corelane dev`.
#[derive(Debug)]
pub(crate) struct Server {
    node: Node,
}

impl Server {
    /// Starts it on a new directory with these settings, and waits until it responds.
    pub(crate) fn start(launch: &LaunchOptions, settings: &[(&str, &str)]) -> Result<Self, String> {
        Self::start_as(Member::reserve(1, Roles::Combined)?, launch, settings)
    }

    /// Starts a node on reserved ports, for a caller whose settings depend on them.
    pub(crate) fn start_as(
        member: Member,
        launch: &LaunchOptions,
        settings: &[(&str, &str)],
    ) -> Result<Self, String> {
        let mut node = Node::create(Target::Corelane, launch, member)?;
        let (address, settings) = (node.address, Properties::default().with(settings));
        node.with_affinity(|node| node.launch_dev(&settings))?;
        node.await_ready(START_TIMEOUT, CONNECT_INTERVAL, || Client::connect(address))?;
        Ok(Self { node })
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

    pub(crate) fn log_file(&self) -> PathBuf {
        self.node.log_file()
    }
}

/// The binary to measure. The first call may build it, so make that call before any measurement.
pub(crate) fn corelane_binary() -> Result<PathBuf, String> {
    static BINARY: OnceLock<Result<PathBuf, String>> = OnceLock::new();
    BINARY.get_or_init(harness::release_binary).clone()
}
