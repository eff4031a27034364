//! The command line.

use std::path::PathBuf;

use clap::{Args, Parser, Subcommand};

use crate::build_info;

/// The default client port of `corelane dev`.
pub(crate) const DEV_PORT: u16 = 9092;
/// The arguments with which `corelane check` examines a live cluster instead of a file.
const CLUSTER_ARGUMENTS: [&str; 7] = [
    "bootstrap_server",
    "command_config",
    "profile",
    "node",
    "controller_config",
    "wait",
    "timeout",
];

/// A thread-per-core broker compatible with Apache Kafka.
#[derive(Debug, Parser)]
#[command(name = "corelane", version = build_info::SUMMARY, max_term_width = 100)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Formats and starts a node, or a cluster, on this machine; restarts reuse the data.
    Dev(DevOptions),
    /// Starts a node from a Kafka server.properties file.
    Start(StartOptions),
    /// Checks a node's configuration, kernel, limits and directories, or whether a live cluster
    /// is healthy, can migrate from Kafka, or can spare a node. Changes nothing.
    Check(CheckOptions),
    /// Starts a node from the variables of Apache Kafka's or Bitnami's container image, and
    /// formats it on its first start.
    Container(ContainerOptions),
    /// Formats the data directories of a node, as kafka-storage format does.
    Format(FormatOptions),
    /// Prints a new cluster id, as kafka-storage random-uuid does.
    RandomUuid,
    /// Shows the metadata in a node's files, as kafka-metadata-shell does.
    MetadataShell(ShellOptions),
    #[command(flatten)]
    Client(Box<commands::Command>),
    /// Measures the produce and end-to-end latency of any Kafka-protocol cluster.
    Bench(Box<loadgen::command::Options>),
    /// Prints the completion script for a shell.
    Completions { shell: clap_complete::Shell },
    /// Writes the manual pages into a directory.
    #[command(hide = true)]
    ManPages { directory: PathBuf },
}

#[derive(Debug, Args)]
pub(crate) struct DevOptions {
    /// Data directory.
    #[arg(long, default_value = "corelane-data", value_name = "DIR")]
    pub(crate) data: PathBuf,
    /// Number of nodes, from 1 to 9. Each is a broker and a controller.
    #[arg(long, default_value_t = 1, value_name = "COUNT")]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=9), allow_negative_numbers = true)]
    pub(crate) nodes: u16,
    /// Client port on 127.0.0.1, or 0 for a free one. The controller uses the next port. Each
    /// further node takes the next two.
    #[arg(long, default_value_t = DEV_PORT, value_name = "PORT")]
    pub(crate) port: u16,
    /// Enable tiered storage, in the directory DIR/tiered. It stays enabled for that data.
    #[arg(long)]
    pub(crate) tiered: bool,
    /// Set a broker config (repeatable).
    #[arg(long = "set", value_name = "KEY=VALUE", value_parser = without_unit)]
    pub(crate) settings: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct StartOptions {
    /// Configuration file in Kafka's format.
    #[arg(value_name = "server.properties")]
    pub(crate) file: PathBuf,
    /// Override a config from the file (repeatable).
    #[arg(long = "override", value_name = "KEY=VALUE")]
    pub(crate) settings: Vec<String>,
}

#[derive(Debug, Args)]
#[command(override_usage = "corelane check <server.properties> [--override <KEY=VALUE>] \
    [--client-certificate <FILE>]\n       \
    corelane check --bootstrap-server <HOST:PORT> [--node <ID>] [OPTIONS]\n       \
    corelane check --profile <NAME> [--node <ID>] [OPTIONS]")]
#[command(after_help = "Exit status: 0 if the check passed, 3 if a live cluster may pass later, \
    otherwise 1.")]
pub(crate) struct CheckOptions {
    /// Configuration file in Kafka's format.
    #[arg(value_name = "server.properties", required_unless_present_any = CLUSTER_ARGUMENTS)]
    #[arg(conflicts_with_all = CLUSTER_ARGUMENTS)]
    pub(crate) file: Option<PathBuf>,
    /// Override a config from the file (repeatable).
    #[arg(long = "override", value_name = "KEY=VALUE", conflicts_with_all = CLUSTER_ARGUMENTS)]
    pub(crate) settings: Vec<String>,
    /// Check which listeners admit a client with this PEM certificate chain (repeatable).
    #[arg(long, value_name = "FILE", conflicts_with_all = CLUSTER_ARGUMENTS)]
    pub(crate) client_certificate: Vec<PathBuf>,
    #[command(flatten, next_help_heading = "Live cluster")]
    pub(crate) cluster: commands::ClusterCheckOptions,
}

#[derive(Debug, Args)]
pub(crate) struct ContainerOptions {
    /// Settings that the variables override [default: /mnt/shared/config/server.properties, if it
    /// exists].
    #[arg(short, long, value_name = "server.properties")]
    pub(crate) config: Option<PathBuf>,
    /// Directory of the files that KAFKA_SSL_*_FILENAME and KAFKA_SSL_*_CREDENTIALS name.
    #[arg(long, default_value = "/etc/kafka/secrets", value_name = "DIR")]
    pub(crate) secrets: PathBuf,
    /// Drop the controller role and listeners if this node is not in controller.quorum.voters, so
    /// that all nodes can share their settings.
    #[arg(long)]
    pub(crate) broker_unless_voter: bool,
    /// Add a listener to advertised.listeners if this node has the given id (repeatable), so that
    /// all nodes can share their arguments.
    #[arg(long, value_name = "ID=NAME://HOST:PORT", value_parser = advertised_listener)]
    pub(crate) advertise: Vec<(u32, String)>,
    /// Only check the node, as `corelane check` does.
    #[arg(long)]
    pub(crate) check: bool,
    /// Only check that the brokers with this or a higher id have no replicas. Asks the active
    /// controller with this node's credentials.
    #[arg(long, value_name = "ID", conflicts_with = "check")]
    #[arg(value_parser = clap::value_parser!(i32).range(0..))]
    pub(crate) check_removal: Option<i32>,
    #[command(flatten, next_help_heading = "Formatting")]
    pub(crate) bootstrap: BootstrapOptions,
}

fn advertised_listener(text: &str) -> Result<(u32, String), &'static str> {
    let parts = text.split_once('=').filter(|(_, listener)| listener.contains("://"));
    let parsed = parts.and_then(|(id, listener)| Some((id.parse().ok()?, listener.to_owned())));
    parsed.ok_or("expected ID=NAME://HOST:PORT")
}

/// The options of `kafka-storage format`.
#[derive(Debug, Args)]
pub(crate) struct FormatOptions {
    /// Configuration file in Kafka's format.
    #[arg(short, long, value_name = "server.properties")]
    pub(crate) config: PathBuf,
    /// Cluster id, such as one from `corelane random-uuid`.
    #[arg(short = 't', long, value_name = "ID")]
    pub(crate) cluster_id: String,
    #[command(flatten)]
    pub(crate) bootstrap: BootstrapOptions,
}

#[derive(Debug, Clone, Default, Args)]
pub(crate) struct BootstrapOptions {
    /// Format this node as the only voter of a dynamic quorum.
    #[arg(short, long, conflicts_with_all = ["no_initial_controllers", "initial_controllers"])]
    pub(crate) standalone: bool,
    /// Format without a voter set, to join an existing dynamic quorum.
    #[arg(short = 'N', long, conflicts_with = "initial_controllers")]
    pub(crate) no_initial_controllers: bool,
    /// Initial voters of a dynamic quorum, as ID@HOST:PORT:DIRECTORY_ID, separated by commas.
    #[arg(short = 'I', long, value_name = "LIST")]
    pub(crate) initial_controllers: Option<String>,
    /// Skip directories that are already formatted.
    #[arg(short = 'g', long)]
    pub(crate) ignore_formatted: bool,
    /// Kafka release that determines the initial feature levels, such as 4.4.
    #[arg(short, long, value_name = "RELEASE")]
    pub(crate) release_version: Option<String>,
    /// Initial level of one feature (repeatable).
    #[arg(short, long, value_name = "NAME=LEVEL")]
    pub(crate) feature: Vec<String>,
    /// Initial SCRAM credential, such as SCRAM-SHA-256=[name=alice,password=secret] (repeatable).
    /// Also accepts iterations, salt and saltedpassword. Give every controller the same
    /// credentials: only the first leader's are used.
    #[arg(short = 'S', long, value_name = "CREDENTIAL")]
    pub(crate) add_scram: Vec<String>,
}

/// The options of `kafka-metadata-shell`, and a directory.
#[derive(Debug, Args)]
pub(crate) struct ShellOptions {
    /// Load one metadata snapshot or log segment.
    #[arg(short, long, value_name = "FILE", required_unless_present = "directory")]
    pub(crate) snapshot: Option<PathBuf>,
    /// Load a data directory's latest snapshot and the log after it. Read-only, so the node may be
    /// running.
    #[arg(short, long, value_name = "DIR", conflicts_with = "snapshot")]
    pub(crate) directory: Option<PathBuf>,
    /// cat, find, ls or tree, with paths; without it, commands are read from standard input, and
    /// `help` lists them.
    #[arg(value_name = "COMMAND")]
    pub(crate) command: Vec<String>,
}

/// Replaces a duration or a size in `KEY=VALUE` by its number, as the commands do.
fn without_unit(setting: &str) -> Result<String, &'static str> {
    let Some((key, value)) = setting.split_once('=') else { return Ok(setting.to_owned()) };
    Ok(format!("{key}={}", client::units::config_value(key.trim(), value.trim())?))
}
