//! `corelane cluster`.

mod config;
mod decommission;
mod elect;
mod quorum;
mod reassign;
mod rebalance;
mod status;

use clap::{Args, Subcommand};
use client::Result;

use crate::report::Report;
use crate::session::{Partition, Session};

const INTERRUPTIONS: &str = "Ctrl-C reverts the running moves and removes the throttles. After any \
    interruption, repeat the command to continue.";

#[derive(Debug, Subcommand)]
pub(crate) enum Action {
    /// Shows the health of brokers, partitions and the quorum.
    #[command(after_help = "Exit status: 0 if healthy, 3 if degraded, 4 if a partition or the \
        quorum is unavailable, 1 if the cluster cannot be examined.")]
    Status,
    /// Shows or changes the configs of all brokers, one broker or a group.
    Config(config::Config),
    /// Returns leadership to the preferred replicas, or elects leaders for offline partitions.
    Elect(elect::Elect),
    /// Moves replicas between brokers.
    #[command(subcommand)]
    Reassign(reassign::Action),
    /// Evens out leaders, replicas and bytes over brokers and log directories.
    #[command(after_help = INTERRUPTIONS)]
    Rebalance(rebalance::Rebalance),
    /// Moves all replicas off brokers, and unregisters them.
    #[command(after_help = INTERRUPTIONS)]
    Decommission(decommission::Decommission),
    /// Shows the leader, voters and observers of the metadata quorum.
    Quorum,
}

impl Action {
    pub(crate) fn run(&self, session: &mut Session) -> Result<Report> {
        match self {
            Self::Status => status::run(session),
            Self::Config(action) => action.run(session),
            Self::Elect(action) => action.run(session),
            Self::Reassign(action) => action.run(session),
            Self::Rebalance(action) => action.run(session),
            Self::Decommission(action) => action.run(session),
            Self::Quorum => quorum::run(session),
        }
    }
}

#[derive(Debug, Args)]
struct Scope {
    /// Only this topic [default: all topics].
    #[arg(short, long)]
    topic: Option<String>,
    /// Only these partitions of the topic, separated by commas.
    #[arg(short, long, value_name = "INDEX", value_delimiter = ',', requires = "topic")]
    partition: Vec<i32>,
}

impl Scope {
    fn select(&self, session: &mut Session) -> Result<Vec<Partition>> {
        session.select(self.topic.as_deref(), &self.partition)
    }
}
