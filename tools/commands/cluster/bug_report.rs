//! `cluster report`. Each part is collected on its own, so that an outage loses only what it hides.

mod bundle;
mod metrics;
mod nodes;
mod redaction;

use std::path::PathBuf;
use std::time::Instant;

use clap::{Args, FromArgMatches};
use client::Result;
use cluster_query::read_topic_configs;
use recording::Missing;
use serde_json::{Value, json};

use self::bundle::Bundle;
use self::metrics::{AdminOptions, Scraper};
use super::clients::Clients;
use super::{quorum, status};
use crate::parse;
use crate::report::Report;
use crate::session::Session;

#[derive(Debug, Args)]
pub(crate) struct BugReport {
    /// The directory to create [default: corelane-report-TIME].
    #[arg(short, long, value_name = "DIRECTORY")]
    output: Option<PathBuf>,
    /// The start of the recordings: an age such as 2h, or a time.
    #[arg(long, value_name = "TIME", default_value = "24h", value_parser = parse::time)]
    since: i64,
    #[command(flatten)]
    admin: AdminOptions,
}

impl BugReport {
    pub(super) fn run(&self, session: &mut Session) -> Result<Report> {
        let (scraper, now_ms) = (Scraper::new(&self.admin, session)?, parse::now_ms());
        let default = || format!("corelane-report-{}", now_ms / 1000).into();
        let mut bundle = Bundle::create(self.output.clone().unwrap_or_else(default))?;
        let mut addresses = nodes::Addresses::new();
        if bundle.accept("cluster", session.refresh(Some(&[]))).is_some() {
            bundle.save_report("status.json", status::run(session))?;
            bundle.save_report("quorum.json", quorum::run(session))?;
            save_clients(session, &mut bundle)?;
            self.save_recordings(session, &mut bundle)?;
            save_topics(session, &mut bundle)?;
            addresses = nodes::addresses(session, &mut bundle);
        }
        nodes::save(&addresses, session.settings(), &scraper, &mut bundle)?;
        bundle.finish(now_ms)
    }

    fn save_recordings(&self, session: &mut Session, bundle: &mut Bundle) -> Result<()> {
        const FILE: &str = "recordings.bin";
        let (range, timeout) = (self.since..parse::now_ms(), session.timeout);
        let started = Instant::now();
        let recordings = client::recordings::collect(session, range, timeout);
        let Some(recordings) = bundle.accept(FILE, recordings) else { return Ok(()) };
        for (node, cause) in &recordings.missing {
            let cause = match cause {
                Missing::Unsupported => "it has no flight recorder",
                Missing::Denied => "access is denied",
                Missing::Unreachable(error) => error,
            };
            bundle.miss(FILE, format!("node {node}: {cause}"));
        }
        if started.elapsed() >= timeout {
            bundle.miss(FILE, "the oldest entries may be missing; raise --timeout");
        }
        bundle.save(FILE, &recordings.encode())
    }
}

fn save_clients(session: &mut Session, bundle: &mut Bundle) -> Result<()> {
    const FILE: &str = "clients.json";
    let command = Clients::augment_args(clap::Command::new("clients"));
    let options = command.get_matches_from(["clients", "--window=15m", "--limit=10000"]);
    let report = Clients::from_arg_matches(&options).expect("the options are valid").run(session);
    if report.as_ref().is_ok_and(|it| it.exit_status != 0) {
        bundle.miss(FILE, "it is incomplete, because some brokers gave no figures");
    }
    bundle.save_report(FILE, report)
}

fn save_topics(session: &mut Session, bundle: &mut Bundle) -> Result<()> {
    const FILE: &str = "topics.json";
    session.accept_partial_results();
    let Some(()) = bundle.accept(FILE, session.refresh(None)) else { return Ok(()) };
    let names = Vec::from_iter(session.metadata.topics.keys().cloned());
    let configs = read_topic_configs(session, &names, None);
    let mut errors = configs.values().filter_map(|it| it.as_ref().err());
    if let Some(error) = errors.next() {
        bundle.miss(FILE, format!("the configs of {} topics: {error}", errors.count() + 1));
    }
    let topics = session.metadata.topics.iter().map(|(name, topic)| {
        let partitions = topic.partitions.iter().map(|it| {
            json!({
                "partition": it.partition_index,
                "leader": it.leader_id,
                "leader_epoch": it.leader_epoch,
                "replicas": it.replica_nodes,
                "isr": it.isr_nodes,
                "offline": it.offline_replicas,
            })
        });
        let configs = configs.get(name).and_then(|it| it.as_ref().ok());
        let configs = configs.map(|it| redaction::redacted(&it.configs));
        json!({ "topic": &**name, "configs": configs, "partitions": Value::from_iter(partitions) })
    });
    bundle.save_json(FILE, json!({ "topics": Value::from_iter(topics) }))
}
