//! The processes of a local cluster: start, readiness, exits and shutdown.

use std::fs;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc::{self, Receiver};
use std::time::{Duration, Instant};

use client::{Client, ClientSettings};
use protocol::MetadataRequest;
use uring::{EventFd, Signals};

use super::plan::Member;
use crate::output;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Bounds each step of a readiness probe, and with it the delay in noticing a signal.
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);
/// Includes log recovery after a crash.
const START_TIMEOUT: Duration = Duration::from_secs(300);
/// Nodes that have not shut down by then are killed.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(60);

/// Runs the members until a signal arrives or all have exited. Calls `on_ready` once every node
/// serves clients. No node is left running on return.
pub(super) fn run(members: &[Member], on_ready: impl FnOnce()) -> Result<(), String> {
    let signals = forward_signals().map_err(|error| format!("cannot wait for signals: {error}"))?;
    let program =
        std::env::current_exe().map_err(|error| format!("cannot find this program: {error}"))?;
    let mut supervisor = Supervisor { program, signals, running: Vec::new() };
    let served = supervisor.serve(members, on_ready);
    served.and(supervisor.shut_down())
}

struct Supervisor<'a> {
    program: PathBuf,
    signals: Receiver<()>,
    running: Vec<(&'a Member, Child)>,
}

impl<'a> Supervisor<'a> {
    fn serve(&mut self, members: &'a [Member], on_ready: impl FnOnce()) -> Result<(), String> {
        for member in members {
            self.spawn(member)
                .map_err(|error| format!("cannot start node {}: {error}", member.id))?;
        }
        let deadline = Instant::now() + START_TIMEOUT;
        let is_ready = |member: &Member| {
            broker_count(member.address()).is_ok_and(|count| count >= members.len())
        };
        while let Some(late) = members.iter().find(|member| !is_ready(member)) {
            if self.wait_for_signal() {
                return Ok(());
            }
            if let Some((member, status)) = self.reap() {
                return Err(format!(
                    "the cluster did not start: {}",
                    describe_exit(member, status)
                ));
            }
            if Instant::now() > deadline {
                let (id, log) = (late.id, late.log_file());
                return Err(format!(
                    "node {id} is not ready after {START_TIMEOUT:?}; see {}",
                    log.display()
                ));
            }
        }
        on_ready();
        while !self.wait_for_signal() {
            let Some((member, status)) = self.reap() else { continue };
            output::print_line(&describe_exit(member, status));
            if self.running.is_empty() {
                return Err("all nodes have exited".to_owned());
            }
            let (program, file) = (self.program.display(), member.config_file());
            output::print_line("The other nodes keep running. To restart it in another terminal:");
            output::print_line(&format!("  {program} start {}", file.display()));
        }
        Ok(())
    }

    fn spawn(&mut self, member: &'a Member) -> io::Result<()> {
        let (id, address, path) = (member.id, member.address(), member.log_file());
        let log = fs::File::options().create(true).append(true).open(&path)?;
        let mut command = Command::new(&self.program);
        command.arg("start").arg(member.config_file());
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        let child = uring::spawn_dependent(&mut command)?;
        output::print_line(&format!(
            "  node {id}: {address}, pid {}, log {}",
            child.id(),
            path.display()
        ));
        self.running.push((member, child));
        Ok(())
    }

    /// Signals all nodes at once: one by one, the last would have no quorum left to approve its
    /// controlled shutdown.
    fn shut_down(&mut self) -> Result<(), String> {
        if self.running.is_empty() {
            return Ok(());
        }
        output::print_line("Shutting down. Another Ctrl-C kills the nodes.");
        let mut failures = Vec::new();
        for (member, child) in &mut self.running {
            if let Err(error) = uring::terminate(child) {
                failures.push(format!("cannot signal node {}: {error}", member.id));
            }
        }
        let deadline = Instant::now() + SHUTDOWN_TIMEOUT;
        while !self.running.is_empty() && Instant::now() < deadline && !self.wait_for_signal() {
            while let Some((member, status)) = self.reap() {
                if !status.success() {
                    failures.push(describe_exit(member, status));
                }
            }
        }
        for (member, mut child) in self.running.drain(..) {
            failures.push(match child.kill().and_then(|()| child.wait()) {
                Ok(_) => format!("node {} was killed before it had shut down", member.id),
                Err(error) => format!("cannot kill node {}: {error}", member.id),
            });
        }
        if failures.is_empty() { Ok(()) } else { Err(failures.join("\n")) }
    }

    /// Whether a signal arrives within one poll interval.
    fn wait_for_signal(&self) -> bool {
        self.signals.recv_timeout(POLL_INTERVAL) != Err(mpsc::RecvTimeoutError::Timeout)
    }

    /// Removes one node that has exited.
    fn reap(&mut self) -> Option<(&'a Member, ExitStatus)> {
        let mut children = self.running.iter_mut().enumerate();
        let (index, status) =
            children.find_map(|(index, (_, child))| Some((index, child.try_wait().ok()??)))?;
        Some((self.running.remove(index).0, status))
    }
}

/// Forwards SIGINT, SIGTERM and SIGHUP to a channel until the process exits.
fn forward_signals() -> io::Result<Receiver<()>> {
    let (signals, silent) = (Signals::block()?, EventFd::new()?);
    let (sender, receiver) = mpsc::sync_channel(1);
    std::thread::Builder::new().spawn(move || {
        while signals.wait(&silent).is_ok() {
            // A full channel already holds a signal.
            let _ = sender.try_send(());
        }
    })?;
    Ok(receiver)
}

/// How many unfenced brokers a node reports. It responds only once it is unfenced itself.
fn broker_count(address: SocketAddr) -> client::Result<usize> {
    let settings = ClientSettings::default().with_timeout(PROBE_TIMEOUT);
    let request = MetadataRequest { topics: Some(Vec::new()), ..Default::default() };
    Ok(Client::open(&address.to_string(), &settings)?.call(&request)?.brokers.len())
}

/// A node that exits with code 1 has logged the reason last.
fn describe_exit(member: &Member, status: ExitStatus) -> String {
    let path = member.log_file();
    let log = (status.code() == Some(1)).then(|| fs::read_to_string(&path).ok()).flatten();
    let reason = log.as_deref().and_then(|log| log.lines().last());
    let reason = reason.map(|line| format!("\n  {line}")).unwrap_or_default();
    format!("node {} exited ({status}); see {}{reason}", member.id, path.display())
}
