//! A cluster of local processes, all Corelane or all Kafka.

use std::fmt::Write;
use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use tempfile::TempDir;

use crate::nominal;
use crate::process::{Process, free_ports};
use crate::scenario::OWN_DISK;
use crate::servers::{self, Place, Target};

const RETRY_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_BACKOFF: Duration = Duration::from_millis(5);
/// A tmpfs.
const MEMORY: &str = "/dev/shm";

/// A node's `process.roles`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Roles {
    Broker,
    Controller,
    Combined,
}

/// What a secured cluster and its clients need.
#[derive(Clone, Debug)]
pub(crate) struct Secured {
    /// The protocol and name of the broker listener.
    pub(crate) protocol: &'static str,
    pub(crate) server: Vec<(String, String)>,
    /// Client properties besides `security.protocol`.
    pub(crate) client: Vec<(String, String)>,
    pub(crate) format_args: Vec<String>,
}

/// One node of a cluster.
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) id: i32,
    folder: TempDir,
    /// A folder in memory.
    own_disk: TempDir,
    /// Where it listens as a broker. As a controller it listens on the next port.
    pub(crate) address: SocketAddr,
    pinned: bool,
    pub(crate) process: Option<Process>,
}

/// Repeats `attempt` until it succeeds or the timeout expires.
pub(crate) fn retry<T>(mut attempt: impl FnMut() -> Result<T, String>) -> Result<T, String> {
    let started = Instant::now();
    loop {
        match attempt() {
            Ok(done) => return Ok(done),
            Err(error) if started.elapsed() > RETRY_TIMEOUT => return Err(error),
            Err(_) => thread::sleep(RETRY_BACKOFF),
        }
    }
}

/// Formats and starts a node for each of `roles`, with ids from 1. Does not wait for them.
pub(crate) fn start(
    target: Target,
    place: &Place,
    settings: &[(&str, &str)],
    roles: &[Roles],
) -> Result<Vec<Node>, String> {
    start_secured(target, place, settings, roles, None)
}

/// The same with a secured broker listener.
pub(crate) fn start_secured(
    target: Target,
    place: &Place,
    settings: &[(&str, &str)],
    roles: &[Roles],
    secured: Option<&Secured>,
) -> Result<Vec<Node>, String> {
    let protocol = secured.map_or("PLAINTEXT", |secured| secured.protocol);
    let mut nodes = Vec::new();
    for id in (1..).take(roles.len()) {
        let new_folder = |place: &Path| {
            let folder = tempfile::Builder::new().prefix("bench-").tempdir_in(place);
            folder.map_err(|error| format!("a folder for data: {error}"))
        };
        let (folder, own_disk) = (new_folder(&place.folder)?, new_folder(Path::new(MEMORY))?);
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, free_ports()?));
        nodes.push(Node { id, folder, own_disk, address, pinned: place.pinned, process: None });
    }
    let controllers = nodes.iter().zip(roles).filter(|(_, roles)| **roles != Roles::Broker);
    let voter = |node: &Node| format!("{}@{}", node.id, nominal::controller_of(node.address));
    let voters: Vec<String> = controllers.map(|(node, _)| voter(node)).collect();
    for (node, roles) in nodes.iter().zip(roles) {
        let broker = format!("{protocol}://{}", node.address);
        let controller = format!("CONTROLLER://{}", nominal::controller_of(node.address));
        let (roles, listeners) = match roles {
            Roles::Broker => ("broker", broker),
            Roles::Combined => ("broker,controller", format!("{broker},{controller}")),
            Roles::Controller => ("controller", controller),
        };
        let mut text = format!(
            "process.roles={roles}\nnode.id={}\nlisteners={listeners}\n\
             controller.listener.names=CONTROLLER\ncontroller.quorum.voters={}\nlog.dirs={}\n",
            node.id,
            voters.join(","),
            node.data().display()
        );
        for (key, value) in settings {
            let value = value.replace(OWN_DISK, &node.own_disk.path().display().to_string());
            // Writing to a string cannot fail.
            let _ = writeln!(text, "{key}={value}");
        }
        if let Some(secured) = secured {
            let map = format!("CONTROLLER:PLAINTEXT,{protocol}:{protocol}");
            let _ = writeln!(text, "listener.security.protocol.map={map}");
            let _ = writeln!(text, "inter.broker.listener.name={protocol}");
            text.extend(secured.server.iter().map(|(key, value)| format!("{key}={value}\n")));
        }
        fs::write(node.properties(), text).map_err(|error| format!("writing settings: {error}"))?;
        if target != Target::Bare {
            servers::format(target, &node.properties(), secured.map_or(&[], |it| &it.format_args))?;
        }
    }
    nodes.iter_mut().try_for_each(|node| node.spawn(target))?;
    Ok(nodes)
}

impl Node {
    fn properties(&self) -> PathBuf {
        self.folder.path().join("server.properties")
    }

    /// Starts it and does not wait: a controller that is alone does not answer.
    pub(crate) fn spawn(&mut self, target: Target) -> Result<(), String> {
        let folder = self.folder.path();
        let command = if target == Target::Bare {
            servers::bare_command(folder, self.address.port())?
        } else {
            let mut command = servers::start_command(target)?;
            command.arg(self.properties());
            command
        };
        self.process = Some(Process::spawn(command, &self.log(), folder, self.pinned)?);
        Ok(())
    }

    /// The output of all its processes.
    pub(crate) fn log(&self) -> PathBuf {
        self.folder.path().join("output.txt")
    }

    pub(crate) fn data(&self) -> PathBuf {
        self.folder.path().join("data")
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        // A running process would create files while its folder is being removed.
        self.process = None;
    }
}
