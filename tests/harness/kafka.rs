//! Apache Kafka's own tools, unmodified, and Java programs that use its jars.
//!
//! A tool's name is that of Kafka's script, with or without `kafka-` and `.sh`.

mod jars;
mod javac;

use std::env;
use std::ffi::OsStr;
use std::path::Path;
use std::process::Command;

pub use self::jars::{
    OLD_CLIENT_VERSION, VERSION, artifact, cache_dir, is_fetched, jar_dir, streams_jar,
    strimzi_oauth_client, testcontainers,
};
pub use self::javac::{compile, compile_java};
use crate::properties::Properties;
use crate::workspace::workspace_root;

/// The tool that runs a node.
pub const SERVER: &str = "server-start";

/// Each tool's name, and the class that Kafka's script of that name starts.
#[rustfmt::skip]
pub const TOOLS: &[(&str, &str)] = &[
    ("acls", "org.apache.kafka.tools.AclCommand"),
    ("broker-api-versions", "org.apache.kafka.tools.BrokerApiVersionsCommand"),
    ("client-metrics", "org.apache.kafka.tools.ClientMetricsCommand"),
    ("cluster", "org.apache.kafka.tools.ClusterTool"),
    ("configs", "org.apache.kafka.tools.ConfigCommand"),
    ("console-consumer", "org.apache.kafka.tools.consumer.ConsoleConsumer"),
    ("console-producer", "org.apache.kafka.tools.ConsoleProducer"),
    ("console-share-consumer", "org.apache.kafka.tools.consumer.ConsoleShareConsumer"),
    ("consumer-groups", "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand"),
    ("consumer-perf-test", "org.apache.kafka.tools.ConsumerPerformance"),
    ("delegation-tokens", "org.apache.kafka.tools.DelegationTokenCommand"),
    ("delete-records", "org.apache.kafka.tools.DeleteRecordsCommand"),
    ("dump-log", "org.apache.kafka.tools.DumpLogSegments"),
    ("e2e-latency", "org.apache.kafka.tools.EndToEndLatency"),
    ("features", "org.apache.kafka.tools.FeatureCommand"),
    ("get-offsets", "org.apache.kafka.tools.GetOffsetShell"),
    ("groups", "org.apache.kafka.tools.GroupsCommand"),
    ("jmx", "org.apache.kafka.tools.JmxTool"),
    ("leader-election", "org.apache.kafka.tools.LeaderElectionCommand"),
    ("log-dirs", "org.apache.kafka.tools.LogDirsCommand"),
    ("metadata-quorum", "org.apache.kafka.tools.MetadataQuorumCommand"),
    ("producer-perf-test", "org.apache.kafka.tools.ProducerPerformance"),
    ("reassign-partitions", "org.apache.kafka.tools.reassign.ReassignPartitionsCommand"),
    ("replica-verification", "org.apache.kafka.tools.ReplicaVerificationTool"),
    ("server-start", "kafka.Kafka"),
    ("share-consumer-perf-test", "org.apache.kafka.tools.ShareConsumerPerformance"),
    ("share-groups", "org.apache.kafka.tools.consumer.group.ShareGroupCommand"),
    ("storage", "kafka.tools.StorageTool"),
    ("streams-application-reset", "org.apache.kafka.tools.StreamsResetter"),
    ("streams-groups", "org.apache.kafka.tools.streams.StreamsGroupCommand"),
    ("topics", "org.apache.kafka.tools.TopicCommand"),
    ("transactions", "org.apache.kafka.tools.TransactionsCommand"),
    ("verifiable-consumer", "org.apache.kafka.tools.VerifiableConsumer"),
    ("verifiable-producer", "org.apache.kafka.tools.VerifiableProducer"),
    ("verifiable-share-consumer", "org.apache.kafka.tools.VerifiableShareConsumer"),
];

/// The command for a tool. As with Kafka's scripts, `KAFKA_HEAP_OPTS` and `KAFKA_OPTS` go to the
/// JVM.
///
/// # Errors
/// The tool is unknown, or the jars cannot be fetched.
pub fn tool(name: &str) -> Result<Command, String> {
    tool_with(VERSION, name, &script_options(find(name)?.0))
}

/// The command for a class, with a directory of classes after Kafka's jars.
///
/// # Errors
/// The jars cannot be fetched.
pub fn java(options: &[&str], classes: Option<&Path>, class: &str) -> Result<Command, String> {
    java_with(options, classes.as_slice(), class)
}

/// The setting with which Kafka finds Aiven's tiered storage plugin. Its only backend is a
/// [directory](crate::Bucket::settings), and `compression.heuristic.enabled` does not work.
///
/// # Errors
/// Java or Maven is missing or fails.
pub fn tiering_plugin() -> Result<Properties, String> {
    let classes = compile(&workspace_root().join("tests/harness/java"))?;
    let path = format!("{}/*:{}/", jars::plugin_libraries()?.display(), classes.display());
    Ok(Properties::default().with(&[("remote.log.storage.manager.class.path", path)]))
}

/// The command for a tool with exactly these JVM options. Releases other than [`VERSION`] have
/// only `server-start` and `storage`.
pub(crate) fn tool_with(
    version: &str,
    name: &str,
    options: &[impl AsRef<OsStr>],
) -> Result<Command, String> {
    command(version, options, &[], find(name)?.1)
}

pub(crate) fn java_with(options: &[&str], extra: &[&Path], class: &str) -> Result<Command, String> {
    command(VERSION, options, extra, class)
}

pub(crate) fn mirror_maker_with(options: &[&str]) -> Result<Command, String> {
    let mut command = Command::new("java");
    command.args(options).arg("-cp").arg(jars::mirror_maker_libraries()?.join("*"));
    command.arg("org.apache.kafka.connect.mirror.MirrorMaker");
    Ok(command)
}

/// The JVM options of [`tool`].
pub(crate) fn script_options(name: &str) -> Vec<String> {
    let default = match name {
        SERVER => "-Xmx1G -Xms1G -Dcorelane.log.level=info",
        _ => "-Xmx512M",
    };
    let heap = env::var("KAFKA_HEAP_OPTS").unwrap_or_else(|_| default.to_owned());
    let other = env::var("KAFKA_OPTS").unwrap_or_default();
    heap.split_whitespace().chain(other.split_whitespace()).map(str::to_owned).collect()
}

fn command(
    version: &str,
    options: &[impl AsRef<OsStr>],
    extra: &[&Path],
    class: &str,
) -> Result<Command, String> {
    let mut command = Command::new("java");
    command.args(options).arg(jars::logging_option(version));
    command.arg("-cp").arg(jars::class_path(version, extra)?).arg(class);
    Ok(command)
}

/// The short name and the class of a tool.
fn find(name: &str) -> Result<(&'static str, &'static str), String> {
    let short = name.strip_suffix(".sh").unwrap_or(name);
    let short = short.strip_prefix("kafka-").unwrap_or(short);
    let found = TOOLS.iter().find(|(known, _)| *known == short);
    let unknown = || format!("no tool is named `{name}`: `cargo xtask kafka` lists them");
    found.copied().ok_or_else(unknown)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tools_are_ordered_and_unique() {
        assert!(TOOLS.is_sorted_by(|left, right| left.0 < right.0));
    }

    #[test]
    fn an_unknown_tool_is_named() {
        let message = tool("kafka-nothing.sh").expect_err("there is no such tool");
        assert!(message.contains("`kafka-nothing.sh`"), "{message}");
    }
}
