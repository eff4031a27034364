//! `corelane cluster`.

mod bug_report;
mod clients;
mod config;
mod decommission;
mod elect;
mod explain;
mod lift_demotion;
mod maintenance;
mod offline;
mod quorum;
mod reassign;
mod rebalance;
mod repair;
pub(crate) mod safe_stop;
mod status;
mod voters;

use clap::{Args, Subcommand};
use client::Result;

use crate::report::Report;
use crate::session::{Partition, Session};

const INTERRUPTIONS: &str = "Ctrl-C reverts the running moves and removes the throttles. If the \
    terminal hangs up, the command continues. After any interruption, repeat it to resume.";

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    #[command(flatten)]
    WithSession(Action),
    /// Names the cause of each latency spike, from the nodes' recordings of the last day.
    Explain(explain::Explain),
    /// Waits until a node can stop without an outage, and reserves its turn. Does not stop it.
    #[command(after_help = "Exit status: 0 if the node may stop, 3 if it still may not after \
        --wait, 1 after an error.")]
    SafeStop(safe_stop::SafeStop),
}

// The commands that need a broker. A doc comment would replace the description of `cluster`.
#[derive(Debug, Subcommand)]
pub(crate) enum Action {
    /// Shows the health of brokers, partitions and the quorum.
    #[command(after_help = "Exit status: 0 if healthy, 3 if degraded, 4 if a partition or the \
        quorum is unavailable, 1 if the cluster cannot be examined.")]
    Status,
    /// Saves recordings, metrics, health and configs for a bug report, without secrets.
    #[command(
        after_help = "Exit status: 0 if the report is complete, 3 if parts are missing, 1 if \
        nothing could be saved."
    )]
    Report(bug_report::BugReport),
    /// Shows or changes the configs of all brokers, one broker or a group.
    Config(config::Config),
    /// Shows what each client has recently asked of the brokers, the busiest first.
    #[command(after_help = "Client ids that differ only by numbers are summed, with * for each \
        number. Exit status: 3 if some brokers did not answer, 1 if none did.")]
    Clients(clients::Clients),
    /// Returns leadership to the preferred replicas, or elects leaders for offline partitions.
    Elect(elect::Elect),
    /// Ends the demotion of an unhealthy broker, and accepts its present state.
    LiftDemotion(lift_demotion::LiftDemotion),
    /// Has brokers check their replicas, and repair any damage from the other replicas.
    #[command(after_help = "Exit status: 1 after an error, 3 if --status lists a replica.")]
    Repair(repair::Repair),
    /// Moves replicas between brokers.
    #[command(subcommand)]
    Reassign(reassign::Action),
    /// Evens out leaders, replicas and bytes over brokers and log directories.
    #[command(after_help = INTERRUPTIONS)]
    Rebalance(rebalance::Rebalance),
    /// Moves all replicas off brokers, and unregisters them.
    #[command(after_help = INTERRUPTIONS)]
    Decommission(decommission::Decommission),
    /// Moves leadership off a broker for its maintenance, and back.
    #[command(subcommand)]
    Maintenance(maintenance::Action),
    /// Shows the leader, voters and observers of the metadata quorum, or changes its voters.
    Quorum {
        #[command(subcommand)]
        change: Option<voters::Action>,
    },
}

impl Action {
    pub(crate) fn run(&self, session: &mut Session) -> Result<Report> {
        match self {
            Self::Status => status::run(session),
            Self::Report(action) => action.run(session),
            Self::Config(action) => action.run(session),
            Self::Clients(action) => action.run(session),
            Self::Elect(action) => action.run(session),
            Self::LiftDemotion(action) => action.run(session),
            Self::Repair(action) => action.run(session),
            Self::Reassign(action) => action.run(session),
            Self::Rebalance(action) => action.run(session),
            Self::Decommission(action) => action.run(session),
            Self::Maintenance(action) => action.run(session),
            Self::Quorum { change: None } => quorum::run(session),
            Self::Quorum { change: Some(action) } => action.run(session),
        }
    }

    pub(crate) fn detaches(&self) -> bool {
        match self {
            Self::Reassign(reassign::Action::Start(action)) => action.options.detach,
            Self::Rebalance(action) => action.pace.run.detach,
            Self::Decommission(action) => action.pace.run.detach,
            _ => false,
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
