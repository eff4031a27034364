//! `corelane topic`.

mod describe;
mod lifecycle;
mod orphans;
mod policies;
mod remote_metadata;
mod replication;
mod restore;
mod trim;
mod usage;

use clap::Subcommand;
use client::Result;

use crate::report::Report;
use crate::session::Session;

#[derive(Debug, Subcommand)]
pub(crate) enum Action {
    /// Creates topics.
    Create(lifecycle::Create),
    /// Lists topics.
    List(describe::List),
    /// Shows a topic's configs, and each partition's replicas, offsets and size.
    Describe(describe::Describe),
    /// Shows which topics fill the disks, and when each was last written to and read.
    Usage(usage::Usage),
    /// Shows the clients that write to and read a topic, and its groups.
    Clients(usage::Clients),
    /// Changes a topic's configs or replication factor, or adds partitions.
    Alter(lifecycle::Alter),
    /// Deletes topics with all their records.
    Delete(lifecycle::Delete),
    /// Deletes the oldest records of a topic.
    Trim(trim::Trim),
    /// Rebuilds a tiered topic of another cluster from its bucket.
    Restore(restore::Restore),
    /// Lists or deletes the remote segments that no topic reads.
    Orphans(orphans::Orphans),
}

impl Action {
    pub(crate) fn detaches(&self) -> bool {
        matches!(self, Self::Alter(action) if action.pace.run.detach)
    }

    pub(crate) fn run(&self, session: &mut Session, read: crate::ReadProperties) -> Result<Report> {
        match self {
            Self::Create(action) => action.run(session),
            Self::List(action) => action.run(session),
            Self::Describe(action) => action.run(session),
            Self::Usage(action) => action.run(session),
            Self::Clients(action) => action.run(session),
            Self::Alter(action) => action.run(session),
            Self::Delete(action) => action.run(session),
            Self::Trim(action) => action.run(session),
            Self::Restore(action) => action.run(session, read),
            Self::Orphans(action) => action.run(session),
        }
    }
}
