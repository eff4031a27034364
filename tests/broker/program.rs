//! The implementation that runs on a node's directory.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;

use xtask::kafka;

use super::{Target, corelane, jvm};

/// A build of Corelane or a release of Apache Kafka.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Program {
    /// The binary at this path.
    Corelane(PathBuf),
    /// This version.
    Kafka(&'static str),
}

impl From<Target> for Program {
    fn from(target: Target) -> Self {
        match target {
            Target::Corelane => Self::Corelane(corelane()),
            Target::Kafka => Self::Kafka(kafka::VERSION),
        }
    }
}

impl Program {
    /// The command that has the subcommand `format`.
    pub(super) fn storage_command(&self) -> Command {
        match self {
            Self::Corelane(path) => Command::new(path),
            Self::Kafka(version) => kafka_tool(version, "storage", &[]),
        }
    }

    /// The command that starts a node, without arguments.
    pub(super) fn start_command(&self) -> Command {
        match self {
            Self::Corelane(path) => Command::new(path),
            Self::Kafka(version) => {
                kafka_tool(version, "server-start", &["-Xms256M", "-Dcorelane.log.level=info"])
            }
        }
    }

    /// The arguments that start a node with this properties file.
    pub(super) fn start_arguments(&self, properties: &Path) -> Vec<OsString> {
        let file = properties.as_os_str().to_owned();
        match self {
            Self::Corelane(_) => vec!["start".into(), file],
            Self::Kafka(_) => vec![file],
        }
    }
}

fn kafka_tool(version: &str, name: &str, options: &[&str]) -> Command {
    match version {
        kafka::VERSION => jvm::tool(name, options),
        _ => jvm::tool_of_release(version, name, options),
    }
}
