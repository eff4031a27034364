//! The client JVM that all rows share.

use std::fs::File;
use std::path::Path;
use std::time::{Duration, Instant};

use harness::{Child, kafka, workspace_root};

const TOOL_TIMEOUT: Duration = Duration::from_secs(60);

/// A running `ToolLoop`. Dropping it kills the process.
pub(super) struct Java(Child);

impl Java {
    pub(super) fn start(log: &Path) -> Result<Self, String> {
        let classes = kafka::compile_java(&workspace_root().join("bench/java/ToolLoop.java"))?;
        let options = ["-Xms512M", "-Xmx512M", "-Duser.language=en", "-Duser.country=US"];
        let mut command = kafka::java(&options, Some(&classes), "ToolLoop")?;
        let log = File::create(log).map_err(|error| format!("{}: {error}", log.display()))?;
        Child::spawn_interactive(command.stderr(log)).map(Self)
    }

    /// Runs a class of `org.apache.kafka.tools` and returns its output.
    pub(super) fn run(&mut self, class: &str, arguments: &[String]) -> Result<String, String> {
        self.0.write_line(&format!("{class}\t{}", arguments.join("\t")))?;
        let (deadline, mut output) = (Instant::now() + TOOL_TIMEOUT, String::new());
        loop {
            match self.0.read_line(deadline.saturating_duration_since(Instant::now())) {
                Ok(Some(line)) if line == "done" => return Ok(output),
                Ok(Some(line)) => output.extend([&line, "\n"]),
                Ok(None) | Err(_) => return Err(format!("{class} exited or timed out\n{output}")),
            }
        }
    }
}
