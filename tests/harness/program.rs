//! The implementation that runs on a node's directory.

use std::path::PathBuf;
use std::process::Command;

use crate::{jvm, kafka};

/// A build of Corelane or a release of Apache Kafka.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Program {
    /// The binary at this path.
    Corelane(PathBuf),
    /// This version.
    Kafka(&'static str),
}

/// How a Kafka node's JVM is configured.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Jvm {
    /// For the least CPU in a short test. See [`jvm`].
    QuickStart,
    /// As `cargo xtask kafka server-start` does, for measurements.
    Standard,
}

impl Program {
    pub(crate) fn format_command(&self, jvm: Jvm) -> Result<Command, String> {
        let mut command = match (self, jvm) {
            (Self::Corelane(binary), _) => Command::new(binary),
            (Self::Kafka(version), Jvm::QuickStart) => jvm::tool(version, "storage")?,
            (Self::Kafka(version), Jvm::Standard) => {
                kafka::tool_with(version, "storage", &["-XX:TieredStopAtLevel=1"])?
            }
        };
        command.arg("format");
        Ok(command)
    }

    /// The command that starts a node. Its next argument is the properties file.
    ///
    /// # Errors
    /// Kafka's jars cannot be fetched.
    pub fn start_command(&self, jvm: Jvm) -> Result<Command, String> {
        match (self, jvm) {
            (Self::Corelane(binary), _) => {
                let mut command = Command::new(binary);
                command.arg("start");
                Ok(command)
            }
            (Self::Kafka(version), Jvm::QuickStart) => jvm::tool(version, kafka::SERVER),
            (Self::Kafka(version), Jvm::Standard) => {
                kafka::tool_with(version, kafka::SERVER, &kafka::script_options(kafka::SERVER))
            }
        }
    }
}
