//! The commands that operate a cluster: `topic`, `produce`, `consume`, `group`, `txn`, `cluster`,
//! `acl`, `user`, `quota`, `profile`, and `check` for a live cluster.
//!
//! Each command has a module with its arguments. `report` renders one result as tables or JSON, and
//! `plan` confirms changes. Depends on `client` for connections, routing and retries, and on
//! `cluster_query` and `cluster_state` for the queries and the rules of health and lag that the
//! console shares. It uses only the Kafka protocol, never a node's files. Only `cluster report`
//! also reads metrics from admin listeners. `topic restore` also reads a properties file and uses
//! the object store, and `cluster safe-stop` can take the credentials of a node on this host.
//! `check` applies a node's startup rules, from `config`, `acl`, `login`, `tls` and `remote_store`,
//! to the configs that it reads.
#![allow(clippy::disallowed_methods, reason = "commands read clocks and files, and wait")]

mod acl;
mod check;
mod cluster;
mod commits;
mod configs;
mod consume;
mod coverage;
mod escape;
mod group;
mod log_dirs;
mod moves;
mod offsets;
mod parse;
mod plan;
mod produce;
mod profile;
mod quota;
mod report;
mod terminal;
mod topic;
mod transactions;
mod txn;
mod user;

use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use base::SortedMap;
use clap::{Args, Subcommand};
use client::{ConnectionOptions, Result, error, session};

pub use crate::check::{ClusterCheckOptions, check_cluster};
pub use crate::cluster::safe_stop::{LocalNode, NodeOfProcess, check_removal};
use crate::report::{Format, Report};
use crate::session::Session;

/// A request gets a sixth of `--timeout`, but at least this long.
const REQUEST_TIMEOUT_MIN: Duration = Duration::from_secs(3);

/// Reads a `server.properties` as a node would, with its config providers. Reports warnings.
pub type ReadProperties =
    fn(&Path, &mut dyn FnMut(String)) -> std::result::Result<SortedMap<String, String>, String>;

/// A command that connects to a cluster.
#[derive(Debug, Subcommand)]
#[expect(private_interfaces, reason = "callers only parse and run a command")]
pub enum Command {
    /// Creates, lists, describes, alters, deletes, trims and restores topics.
    Topic(WithActions<topic::Action>),
    /// Writes each line of standard input to a topic.
    Produce(WithOptions<produce::Options>),
    /// Prints the records of a topic.
    Consume(WithOptions<consume::Options>),
    /// Lists, describes, resets and deletes classic, consumer, share and streams groups.
    Group(WithActions<group::Action>),
    /// Lists, describes and aborts transactions.
    Txn(WithActions<txn::Action>),
    /// Shows a cluster's health and quorum, and changes its configs, leaders and replicas.
    Cluster(WithActions<cluster::Command>),
    /// Creates, lists and deletes ACLs.
    Acl(WithActions<acl::Action>),
    /// Creates, lists and deletes SCRAM users.
    User(WithActions<user::Action>),
    /// Creates, lists and deletes client quotas.
    Quota(WithActions<quota::Action>),
    /// Saves, lists, selects and deletes the connection settings of clusters.
    Profile(profile::Options),
}

impl Command {
    /// Runs the command and prints its result or error.
    pub fn run(&self, read: ReadProperties, node_of_process: NodeOfProcess) -> ExitCode {
        let detaching = match self {
            Self::Topic(it) if it.action.detaches() => Some(&it.common),
            Self::Cluster(WithActions { action: cluster::Command::WithSession(it), common }) => {
                it.detaches().then_some(common)
            }
            _ => None,
        };
        if let Some(common) = detaching
            && let Some(report) = moves::run_detached()
        {
            return print(report, common.format());
        }
        match self {
            Self::Topic(it) => it.common.run(&|session| it.action.run(session, read)),
            Self::Produce(it) => it.common.run(&|session| it.options.run(session)),
            Self::Consume(it) => it.common.run(&|session| it.options.run(session, it.common.json)),
            Self::Group(it) => it.common.run(&|session| it.action.run(session)),
            Self::Txn(it) => it.common.run(&|session| it.action.run(session)),
            Self::Cluster(WithActions { action, common }) => match action {
                cluster::Command::WithSession(it) => common.run(&|session| it.run(session)),
                cluster::Command::Explain(it) => {
                    print(it.run(&|| common.session()), common.format())
                }
                cluster::Command::SafeStop(it) => {
                    let timeout = Duration::from_secs(common.timeout.into());
                    print(it.run(&common.connection, timeout, node_of_process), common.format())
                }
            },
            Self::Acl(it) => it.common.run(&|session| it.action.run(session)),
            Self::User(it) => it.common.run(&|session| it.action.run(session)),
            Self::Quota(it) => it.common.run(&|session| it.action.run(session)),
            Self::Profile(it) => print(it.run(), if it.json { Format::Json } else { Format::Wide }),
        }
    }
}

#[derive(Debug, Args)]
struct WithActions<A: Subcommand> {
    #[command(subcommand)]
    action: A,
    #[command(flatten)]
    common: CommonOptions,
}

#[derive(Debug, Args)]
struct WithOptions<O: Args> {
    #[command(flatten)]
    options: O,
    #[command(flatten)]
    common: CommonOptions,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Common options")]
struct CommonOptions {
    #[command(flatten)]
    connection: ConnectionOptions,
    /// How long to retry while a leader or coordinator is unavailable.
    #[arg(long, global = true, default_value_t = 30, value_name = "SECONDS")]
    #[arg(value_parser = client::units::whole_seconds(1..=86_400))]
    timeout: u32,
    /// Print JSON.
    #[arg(long, global = true)]
    json: bool,
    /// Print all columns, even if the terminal is too narrow.
    #[arg(long, global = true)]
    wide: bool,
}

impl CommonOptions {
    fn run(&self, command: &dyn Fn(&mut Session) -> Result<Report>) -> ExitCode {
        print(self.session().and_then(|mut session| command(&mut session)), self.format())
    }

    fn format(&self) -> Format {
        match (self.json, self.wide) {
            (true, _) => Format::Json,
            (false, true) => Format::Wide,
            (false, false) => Format::Text,
        }
    }

    fn session(&self) -> Result<Session> {
        let (target, timeout) =
            (self.connection.resolve(terminal::note)?, Duration::from_secs(self.timeout.into()));
        let settings = target.settings.with_timeout(REQUEST_TIMEOUT_MIN.max(timeout / 6));
        Ok(Session::new(target.bootstrap, settings).with_retry_timeout(timeout).with_progress())
    }
}

fn print(report: Result<Report>, format: Format) -> ExitCode {
    report.and_then(|report| report.print(format)).unwrap_or_else(|error| {
        terminal::note(&format!("corelane: {error}"));
        ExitCode::FAILURE
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_and_argument_is_consistent_and_has_help() {
        let root = Command::augment_subcommands(clap::Command::new("corelane"));
        root.clone().debug_assert();
        let mut pending = Vec::from_iter(root.get_subcommands());
        while let Some(command) = pending.pop() {
            assert!(command.get_about().is_some(), "{command}");
            for argument in command.get_arguments() {
                assert!(argument.get_help().is_some(), "{command} {}", argument.get_id());
            }
            pending.extend(command.get_subcommands());
        }
    }
}
