//! `cluster safe-stop`: asks the active controller until a node may stop.

mod channel;

use std::thread;
use std::time::{Duration, Instant};

use clap::Args;
use client::{ConfigResource, ConnectionOptions, ErrorKind, Result, Target, requests};
use cluster_query::{MIN_ISR, Quorum};
use protocol::ErrorCode;
use protocol::safe_stop::{StopMode, StopRequest, StopResponse, StopVerdict};

use self::channel::{Channel, is_unknown_name};
use crate::check::check_stop;
use crate::error::{check, fatal, has_code, single};
use crate::report::{Report, Table, row};
use crate::session::{Backoff, Route, Session};
use crate::{REQUEST_TIMEOUT_MIN, terminal};

/// The exit status if the node may not stop yet.
const NOT_YET: u8 = 3;
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const CONFIRMATION_INTERVAL: Duration = Duration::from_millis(250);
const REMOVAL_CHECK_TIMEOUT: Duration = Duration::from_secs(20);
const PLAIN_CHECK: &str = "the active controller runs Kafka or an earlier release, so this is a \
    plain check that reserves no turn; stop only one node at a time";

/// A node on this host, with its own credentials.
#[derive(Clone, Debug)]
pub struct LocalNode {
    /// `node.id`.
    pub id: i32,
    /// Empty if it is unknown.
    pub cluster_id: String,
    /// The controller listeners.
    pub controllers: Target,
    /// Addresses that all lose their DNS names only if the cluster is deleted. May be empty.
    pub cluster_names: Vec<String>,
    /// Its inter-broker listener, if it is a broker.
    pub broker: Option<Result<Target>>,
    /// Its static `min.insync.replicas`.
    pub min_isr: u32,
}

/// Loads the configuration of the node with this process id.
pub type NodeOfProcess = fn(u32) -> std::result::Result<LocalNode, String>;

#[derive(Debug, Args)]
pub(crate) struct SafeStop {
    /// The id of the node to stop.
    #[arg(value_name = "ID", required_unless_present = "pid", conflicts_with = "pid")]
    #[arg(value_parser = clap::value_parser!(i32).range(0..))]
    node: Option<i32>,
    /// Ask for the node that runs as this process, with its own configuration and credentials.
    /// Needs its user, working directory and variables.
    #[arg(long)]
    pid: Option<u32>,
    /// How long to wait. With 0, take the turn only if the node may stop now.
    #[arg(long, default_value_t = 600, value_name = "SECONDS")]
    #[arg(value_parser = client::units::whole_seconds(0..=u32::MAX))]
    wait: u32,
    /// Rely only on nodes that have run for this long, so that DNS caches have their addresses.
    #[arg(long, default_value_t = 0, value_name = "SECONDS")]
    #[arg(value_parser = client::units::whole_seconds(0..=u32::MAX))]
    settle: u32,
    /// Do not reserve the turn.
    #[arg(long)]
    dry_run: bool,
}

/// The repeated request for one node.
struct Inquiry {
    request: StopRequest,
    channel: Channel,
    /// For the plain check. A dedicated controller has no credentials for brokers.
    brokers: Option<Result<Target>>,
    /// Empty without `--pid`.
    cluster_names: Vec<String>,
    /// Whether the last response came from a plain check.
    is_plain: bool,
}

impl SafeStop {
    pub(crate) fn run(
        &self,
        connection: &ConnectionOptions,
        timeout: Duration,
        node_of_process: NodeOfProcess,
    ) -> Result<Report> {
        let mut inquiry = self.inquiry(connection, timeout, node_of_process)?;
        let response = self.await_turn(&mut inquiry, timeout)?;
        let may_stop = response.verdict == StopVerdict::Safe;
        let mut findings = Table::new("findings", "kind text");
        for (kind, lines) in [("waiting", response.obstacles), ("warning", response.warnings)] {
            lines.into_iter().for_each(|line| findings.push(row![kind, line]));
        }
        let mut report = Report::from(findings);
        report.field("node", inquiry.request.node);
        report.field("may_stop", may_stop);
        report.field("method", if inquiry.is_plain { "check" } else { "controller" });
        report.field("expires_in_ms", Some(response.expires_in_ms).filter(|ms| *ms > 0));
        report.exit_status = if may_stop { 0 } else { NOT_YET };
        Ok(report)
    }

    fn inquiry(
        &self,
        connection: &ConnectionOptions,
        timeout: Duration,
        node_of_process: NodeOfProcess,
    ) -> Result<Inquiry> {
        let timed = |Target { bootstrap, settings }| {
            let settings = settings.with_timeout(REQUEST_TIMEOUT_MIN.max(timeout / 6));
            Target { bootstrap, settings }
        };
        let node = match self.pid {
            Some(_) if connection.is_given() => {
                return Err(fatal("--pid takes no connection options: it uses those of the node"));
            }
            Some(pid) => node_of_process(pid).map_err(fatal)?,
            None => {
                let id = self.node.expect("the id is required without --pid");
                through_brokers(id, timed(connection.resolve(terminal::note)?), timeout)?
            }
        };
        let mode = if self.dry_run { StopMode::DryRun } else { StopMode::Permit };
        let (cluster_id, settle_seconds, min_isr) = (node.cluster_id, self.settle, node.min_isr);
        Ok(Inquiry {
            request: StopRequest { cluster_id, node: node.id, mode, settle_seconds, min_isr },
            channel: Channel::new(timed(node.controllers)),
            brokers: node.broker.map(|it| it.map(timed)),
            cluster_names: node.cluster_names,
            is_plain: false,
        })
    }

    /// Returns the last response.
    fn await_turn(&self, inquiry: &mut Inquiry, timeout: Duration) -> Result<StopResponse> {
        let (start, wait) = (Instant::now(), Duration::from_secs(self.wait.into()));
        let (mut shown, mut cluster_seen_at) = (Vec::new(), start);
        loop {
            // systemd restarts a node only after this command, and the quorum may need the node.
            if self.pid.is_some_and(has_exited) {
                return Ok(StopResponse::new(Vec::new(), vec!["the node has exited".to_owned()]));
            }
            let (response, is_decided) = match inquiry.ask() {
                Ok(it) if it.verdict == StopVerdict::Safe => return Ok(it),
                Ok(it) => (it.clone(), it.verdict == StopVerdict::Unsafe),
                Err(error) if error.is_retriable() => {
                    (StopResponse::new(vec![error.to_string()], Vec::new()), false)
                }
                // It was decommissioned, or has never joined.
                Err(error) if has_code(&error, ErrorCode::BROKER_ID_NOT_REGISTERED) => {
                    let text = format!("the cluster has no node {}", inquiry.request.node);
                    let response = StopResponse::new(Vec::new(), vec![text.clone()]);
                    return self.pid.map(|_| response).ok_or_else(|| fatal(text));
                }
                Err(error) => return Err(error),
            };
            let is_confirming = response.verdict == StopVerdict::Confirming;
            let is_extended = is_confirming || !is_decided && wait.is_zero();
            if start.elapsed() >= if is_extended { wait.max(timeout) } else { wait } {
                return Ok(response);
            }
            if is_confirming || !inquiry.is_cluster_deleted() {
                cluster_seen_at = Instant::now();
            } else if cluster_seen_at.elapsed() >= timeout {
                return Err(fatal("the cluster's DNS names no longer exist; was it deleted?"));
            }
            if !is_confirming && response.obstacles != shown {
                terminal::note(&format!("Waiting: {}", response.obstacles.join("; ")));
                shown = response.obstacles;
            }
            thread::sleep(if is_confirming { CONFIRMATION_INTERVAL } else { RETRY_INTERVAL });
        }
    }
}

/// Fails unless the active controller confirms that the brokers from the id `first` on have no
/// replicas.
pub fn check_removal(node: LocalNode, first: i32) -> Result<()> {
    let Target { bootstrap, settings } = node.controllers;
    let settings = settings.with_timeout(REQUEST_TIMEOUT_MIN);
    let mut channel = Channel::new(Target { bootstrap, settings });
    let request = StopRequest {
        cluster_id: node.cluster_id,
        node: first,
        mode: StopMode::Removal,
        ..StopRequest::default()
    };
    let mut backoff = Backoff::new(REMOVAL_CHECK_TIMEOUT);
    let cause = loop {
        match channel.ask(&request) {
            Ok((_, Some(it))) if it.verdict == StopVerdict::Safe => return Ok(()),
            Ok((_, Some(it))) => {
                break it.obstacles.join("; ") + ". Run `corelane cluster decommission` first";
            }
            Ok((_, None)) => break "the active controller is too old to check them".to_owned(),
            Err(error) => backoff.after(error)?,
        }
    };
    Err(fatal(format!("the brokers from id {first} on cannot be removed: {cause}")))
}

/// A process that is not reaped yet has an empty command line.
fn has_exited(pid: u32) -> bool {
    let line = std::fs::read(format!("/proc/{pid}/cmdline"));
    line.map_or_else(|error| error.kind() == std::io::ErrorKind::NotFound, |it| it.is_empty())
}

/// Uses every broker as a path to the controller, because the bootstrap server may stop first.
fn through_brokers(id: i32, mut target: Target, timeout: Duration) -> Result<LocalNode> {
    let session = Session::new(target.bootstrap.clone(), target.settings.clone());
    let mut session = session.with_retry_timeout(timeout);
    session.refresh(Some(&[]))?;
    let brokers = session.metadata.brokers.values();
    target.bootstrap.extend(brokers.map(|it| client::join_address(&it.host, it.port)));
    let mut min_isr = 0;
    if session.metadata.brokers.contains_key(&id) {
        session.accept_partial_results();
        let request = requests::describe_configs(ConfigResource::Broker(id), Some(&[MIN_ISR]));
        let value = session.query(Route::Broker(id), &request, &|response| {
            let result = single(response.results)?;
            check(result.error_code, &result.error_message)?;
            Ok(single(result.configs)?.value.and_then(|it| it.parse().ok()))
        });
        match value {
            Ok(value) => min_isr = value.unwrap_or(0),
            Err(error) if matches!(error.kind(), ErrorKind::Kafka(_)) => return Err(error),
            Err(error) => terminal::note(&format!("Warning: cannot read {MIN_ISR}: {error}")),
        }
    }
    let (controllers, broker) = (target.clone(), Some(Ok(target)));
    let cluster_id = session.metadata.cluster_id.as_deref().unwrap_or_default().to_owned();
    Ok(LocalNode { id, cluster_id, controllers, cluster_names: Vec::new(), broker, min_isr })
}

impl Inquiry {
    fn ask(&mut self) -> Result<StopResponse> {
        let (_, decision) = self.channel.ask(&self.request)?;
        let was_plain = std::mem::replace(&mut self.is_plain, decision.is_none());
        if let Some(decision) = decision {
            return Ok(decision);
        }
        if !was_plain {
            terminal::note(&format!("Warning: {PLAIN_CHECK}"));
        }
        match &self.brokers {
            Some(brokers) => check_stop(&brokers.clone()?, self.request.node),
            None => self.check_quorum(),
        }
    }

    /// The plain check of a node that has no partitions.
    fn check_quorum(&mut self) -> Result<StopResponse> {
        let request = StopRequest { mode: StopMode::DryRun, ..self.request.clone() };
        let quorum = Quorum::confirm_with(&mut || Ok(self.channel.ask(&request)?.0))?;
        let voters = Vec::from_iter(quorum.state.current_voters.iter().map(|it| it.replica_id));
        let counts = |id: &&i32| **id != request.node && !quorum.lagging.contains(id);
        let (remaining, all) = (voters.iter().filter(counts).count(), voters.len());
        let is_needed = voters.contains(&request.node) && remaining <= all / 2;
        let line = is_needed.then(|| format!("only {remaining} of {all} voters would remain"));
        // One or two voters can never spare one.
        let (obstacles, warnings) = line.into_iter().partition(|_| all > 2);
        Ok(StopResponse::new(obstacles, warnings))
    }

    /// After a Helm release is uninstalled, the nodes that have stopped never return.
    fn is_cluster_deleted(&self) -> bool {
        let names = &self.cluster_names;
        !names.is_empty() && names.iter().all(|address| is_unknown_name(address))
    }
}
