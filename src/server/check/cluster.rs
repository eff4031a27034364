//! `corelane check --bootstrap-server`: whether a live cluster is healthy and its Kafka nodes can
//! migrate to Corelane, or whether a node can be stopped now.
//!
//! [`collect`] does the I/O. [`migration`] and [`stopping`] turn its [`facts`] into [`findings`].
#![allow(clippy::disallowed_methods, reason = "a command-line client reads clocks and waits")]

mod collect;
mod facts;
mod findings;
mod migration;
mod settings;
mod stopping;
#[cfg(test)]
mod tests;

use std::process::ExitCode;
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use client::{ClientSettings, Target};
use protocol::safe_stop::StopResponse;

use self::collect::Collector;
use self::facts::{Facts, QueryError, QueryResult};
use self::findings::{Findings, Verdict};
use self::stopping::Outages;
use crate::cli::ClusterCheckOptions;
use crate::output;

const CLIENT_ID: &str = "corelane-check";
/// The exit status if the cluster may pass later. Usage errors have status 2.
const NOT_YET: u8 = 3;
const RETRY_BACKOFF: Duration = Duration::from_secs(1);
/// How many requests in a row can time out within `--timeout`.
const TIMEOUTS_PER_CHECK: u32 = 6;

pub(crate) fn run(options: &ClusterCheckOptions) -> ExitCode {
    let timeout = Duration::from_secs(options.timeout.into());
    let collector = match collector(options, timeout / TIMEOUTS_PER_CHECK) {
        Ok(collector) => collector,
        Err(message) => {
            output::error(&message);
            return ExitCode::FAILURE;
        }
    };
    let deadline = Instant::now() + Duration::from_secs(options.wait.into());
    let mut reported = None;
    loop {
        let facts = collect_within(&collector, timeout);
        let findings = decide(&facts, options.node);
        if findings.verdict() != Verdict::NotYet || Instant::now() >= deadline {
            return finish(&findings, &conclusion(&facts, options.node, findings.verdict()));
        }
        let obstacle = findings.obstacle_messages().next();
        if let Some(obstacle) = obstacle.as_ref().filter(|_| obstacle != reported) {
            output::progress(&format!("waiting   {obstacle}"));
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
            None => migration::check(facts, &mut findings),
        }
    }
    findings
}

fn collector(options: &ClusterCheckOptions, timeout: Duration) -> Result<Collector, String> {
    let Target { bootstrap, settings } = options.connection.resolve_required(output::progress)?;
    let read = |path| ClientSettings::from_file(path, output::progress);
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
    findings.lines().for_each(|line| output::print_line(&line));
    output::print_line(&format!("{conclusion} ({}).", findings.counts()));
    match findings.verdict() {
        Verdict::Yes => ExitCode::SUCCESS,
        Verdict::NotYet => ExitCode::from(NOT_YET),
        Verdict::No => ExitCode::FAILURE,
    }
}
