//! `corelane check --bootstrap-server`: whether a live cluster is healthy and its Kafka nodes can
//! migrate to Corelane, or whether a node can be stopped now.
//!
//! [`collect`] does the I/O. [`migration`] and [`stopping`] turn its [`facts`] into [`findings`].

mod collect;
mod facts;
mod findings;
mod migration;
mod policies;
mod settings;
mod stopping;
#[cfg(test)]
mod tests;

use std::io::{self, Write};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use clap::Args;
use client::{ClientSettings, ConnectionOptions, Target};
use protocol::safe_stop::StopResponse;

use self::collect::Collector;
use self::facts::{Facts, QueryError, QueryResult};
use self::findings::{Findings, Verdict};
use self::stopping::Outages;

const CLIENT_ID: &str = "corelane-check";
/// The exit status if the cluster may pass later. Usage errors have status 2.
const NOT_YET: u8 = 3;
const RETRY_BACKOFF: Duration = Duration::from_secs(1);
/// How many requests in a row can time out within `--timeout`.
const TIMEOUTS_PER_CHECK: u32 = 6;

// The options of a live check. A doc comment would replace the description of the command.
#[expect(missing_docs, reason = "see above")]
#[derive(Debug, Args)]
pub struct ClusterCheckOptions {
    #[command(flatten)]
    connection: ConnectionOptions,
    /// Check whether this node can be stopped now. The default is to check the cluster's health,
    /// and whether its Kafka nodes can migrate.
    #[arg(long, value_name = "ID", value_parser = clap::value_parser!(i32).range(0..))]
    #[arg(allow_negative_numbers = true)]
    node: Option<i32>,
    /// Client properties for dedicated controllers [default: those of --command-config].
    #[arg(long, value_name = "FILE")]
    controller_config: Option<PathBuf>,
    /// Repeat the check for up to this long while the cluster may still pass it.
    #[arg(long, default_value_t = 0, value_name = "SECONDS")]
    #[arg(value_parser = client::units::whole_seconds(0..=u32::MAX))]
    wait: u32,
    /// Longest duration of one check. Each request gets a sixth of it.
    #[arg(long, default_value_t = 60, value_name = "SECONDS")]
    #[arg(value_parser = client::units::whole_seconds(1..=u32::MAX))]
    timeout: u32,
}

/// Checks a live cluster, prints the findings and returns the exit status.
///
/// # Errors
/// The connection settings are missing or invalid.
pub fn check_cluster(options: &ClusterCheckOptions) -> Result<ExitCode, String> {
    let timeout = Duration::from_secs(options.timeout.into());
    let collector = collector(options, timeout / TIMEOUTS_PER_CHECK)?;
    let deadline = Instant::now() + Duration::from_secs(options.wait.into());
    let mut reported = None;
    loop {
        let facts = collect_within(&collector, timeout);
        let findings = decide(&facts, options.node);
        if findings.verdict() != Verdict::NotYet || Instant::now() >= deadline {
            return Ok(finish(&findings, &conclusion(&facts, options.node, findings.verdict())));
        }
        let obstacle = findings.obstacle_messages().next();
        if let Some(obstacle) = obstacle.as_ref().filter(|_| obstacle != reported) {
            progress(&format!("waiting   {obstacle}"));
        }
        reported = obstacle;
        thread::sleep(RETRY_BACKOFF);
    }
}

/// Checks a node for `cluster safe-stop`, under a controller that gives no permissions.
pub(crate) fn check_stop(brokers: &Target, id: i32) -> client::Result<StopResponse> {
    let collector = Collector { brokers: brokers.clone(), controllers: None };
    let facts = collect_within(&collector, brokers.settings.timeout() * TIMEOUTS_PER_CHECK);
    let mut findings = Findings::default();
    if let Some(facts) = findings.require("cluster", &facts) {
        stopping::check(facts, id, Outages::Warn, &mut findings);
    }
    let obstacles = findings.obstacle_messages().collect::<Vec<_>>();
    match findings.verdict() {
        Verdict::No => Err(client::error::fatal(obstacles.join("; "))),
        _ => Ok(StopResponse::new(obstacles, findings.warning_messages().collect())),
    }
}

fn decide(facts: &QueryResult<Facts>, node: Option<i32>) -> Findings {
    let mut findings = Findings::default();
    if let Some(facts) = findings.require("cluster", facts) {
        migration::describe(facts, &mut findings);
        match node {
            Some(id) => stopping::check(facts, id, Outages::Block, &mut findings),
            None => {
                migration::check(facts, &mut findings);
                policies::check(facts, &mut findings);
            }
        }
    }
    findings
}

fn collector(options: &ClusterCheckOptions, timeout: Duration) -> Result<Collector, String> {
    let Target { bootstrap, settings } = options.connection.resolve_required(progress)?;
    let read = |path| ClientSettings::from_file(path, progress);
    let controllers = options.controller_config.as_deref().map(read).transpose()?;
    let [controllers, settings] = [controllers.unwrap_or(settings.clone()), settings]
        .map(|it| it.with_timeout(timeout).with_default_client_id(CLIENT_ID));
    let controllers = options.node.is_none().then_some(controllers);
    Ok(Collector { brokers: Target { bootstrap, settings }, controllers })
}

/// Socket timeouts bound neither a name lookup nor a response that trickles in.
fn collect_within(collector: &Collector, timeout: Duration) -> QueryResult<Facts> {
    let (collector, (sender, receiver)) = (collector.clone(), mpsc::sync_channel(1));
    thread::spawn(move || drop(sender.send(collector.collect())));
    receiver.recv_timeout(timeout).unwrap_or_else(|_| {
        Err(QueryError::transient(format!("no result within {} s (--timeout)", timeout.as_secs())))
    })
}

/// Mentions migration only if a Kafka node responded.
fn conclusion(facts: &QueryResult<Facts>, node: Option<i32>, verdict: Verdict) -> String {
    let readiness = |subject: &str, action: &str| match verdict {
        Verdict::Yes => format!("{subject} can {action}"),
        Verdict::NotYet => format!("{subject} is not ready to {action} yet"),
        Verdict::No => format!("{subject} is not ready to {action}"),
    };
    match (node, verdict) {
        (Some(id), _) => readiness(&format!("Node {id}"), "be stopped"),
        _ if facts.as_ref().is_ok_and(Facts::has_kafka_nodes) => {
            readiness("The cluster", "migrate")
        }
        (None, Verdict::Yes) => "The cluster passed the check".to_owned(),
        (None, Verdict::NotYet) => "The cluster has not passed the check yet".to_owned(),
        (None, Verdict::No) => "The cluster failed the check".to_owned(),
    }
}

fn finish(findings: &Findings, conclusion: &str) -> ExitCode {
    for line in findings.lines().chain([format!("{conclusion} ({}).", findings.counts())]) {
        // The exit status reports the verdict even if the pipe is closed.
        let _ = writeln!(io::stdout(), "{line}");
    }
    match findings.verdict() {
        Verdict::Yes => ExitCode::SUCCESS,
        Verdict::NotYet => ExitCode::from(NOT_YET),
        Verdict::No => ExitCode::FAILURE,
    }
}

/// Prints to standard error, so that standard output has only the result.
fn progress(line: &str) {
    let _ = writeln!(io::stderr(), "{line}");
}
