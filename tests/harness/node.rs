//! One node: a temporary directory, the program that runs on it, and its current process.

use std::ffi::OsString;
use std::fmt::Display;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use tempfile::TempDir;

use crate::child::Child;
use crate::layout::{CLUSTER_ID, Member};
use crate::process::Process;
use crate::program::{Jvm, Program};
use crate::properties::Properties;
use crate::retry::retry;

const FORMAT_TIMEOUT: Duration = Duration::from_secs(300);
const LOG_TAIL_LINES: usize = 60;

/// Dropping a node kills its process and removes its directory.
#[derive(Debug)]
pub struct Node {
    /// Its id, roles and ports.
    pub member: Member,
    /// The program of the next launch.
    pub program: Program,
    /// A command that runs the node's commands as its further arguments, such as `env` or
    /// `unshare`. It must `exec` them. Empty for none.
    pub wrapper: Vec<OsString>,
    /// Take it to stop or kill the node. It drops before `directory`, in which it creates files.
    pub process: Option<Process>,
    jvm: Jvm,
    directory: TempDir,
}

impl Node {
    /// Creates an empty directory for a node in `parent`.
    ///
    /// # Errors
    /// `parent` is not writable.
    pub fn create(
        parent: &Path,
        member: Member,
        program: Program,
        jvm: Jvm,
    ) -> Result<Self, String> {
        let directory = TempDir::with_prefix_in("corelane-node-", parent);
        let directory = directory.map_err(|error| format!("creating a directory: {error}"))?;
        Ok(Self { member, program, wrapper: Vec::new(), process: None, jvm, directory })
    }

    /// The directory that contains all its files.
    pub fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// The usual value of its `log.dirs`.
    pub fn data(&self) -> PathBuf {
        self.directory().join("data")
    }

    /// Its properties file.
    pub fn properties_file(&self) -> PathBuf {
        self.directory().join("server.properties")
    }

    /// The file with the output of all its processes.
    pub fn log_file(&self) -> PathBuf {
        self.directory().join("node.log")
    }

    /// Replaces the content of its properties file.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn write_properties(&self, properties: impl Display) -> Result<(), String> {
        let path = self.properties_file();
        let written = fs::write(&path, properties.to_string());
        written.map_err(|error| format!("writing {}: {error}", path.display()))
    }

    /// Formats its log directories for [`CLUSTER_ID`], with further options of `format`.
    ///
    /// # Errors
    /// The command fails.
    pub fn format(&self, options: &[String]) -> Result<(), String> {
        let mut command = self.format_command()?;
        command.args(["--cluster-id", CLUSTER_ID]).args(options);
        Child::run(&mut command, FORMAT_TIMEOUT).map(drop)
    }

    /// The `format` command with the node's properties file and no other option.
    ///
    /// # Errors
    /// Kafka's jars cannot be fetched.
    pub fn format_command(&self) -> Result<Command, String> {
        let mut command = self.wrap(self.program.format_command(self.jvm)?);
        command.arg("--config").arg(self.properties_file());
        Ok(command)
    }

    /// Starts the program with the node's properties file. Does not wait for it.
    ///
    /// # Errors
    /// The node is running already, or the program cannot be started.
    pub fn launch(&mut self) -> Result<(), String> {
        let mut command = self.program.start_command(self.jvm)?;
        command.arg(self.properties_file());
        self.launch_command(command)
    }

    /// Starts `corelane dev`, which needs no properties file and formats the directory itself.
    ///
    /// # Errors
    /// As [`Node::launch`], or the program is Kafka.
    pub fn launch_dev(&mut self, settings: &Properties) -> Result<(), String> {
        let Program::Corelane(binary) = &self.program else {
            return Err("Kafka has no `dev` command".to_owned());
        };
        let mut command = Command::new(binary);
        command.args(["dev", "--port", &self.member.port.to_string(), "--data"]).arg(self.data());
        command.args(settings.assignments().flat_map(|setting| ["--set".to_owned(), setting]));
        self.launch_command(command)
    }

    /// Starts any server as the node's process.
    ///
    /// # Errors
    /// As [`Node::launch`].
    pub fn launch_command(&mut self, command: Command) -> Result<(), String> {
        if self.process.is_some() {
            return Err(format!("node {} is running already", self.member.id));
        }
        let process = Process::spawn(self.wrap(command), &self.log_file(), self.directory())?;
        self.process = Some(process);
        Ok(())
    }

    /// Calls `probe` every `interval` until it succeeds. Returns the time since the launch.
    ///
    /// # Errors
    /// The process exits or `timeout` expires first. The message ends with the tail of the log.
    pub fn await_ready<T, E: Display>(
        &mut self,
        timeout: Duration,
        interval: Duration,
        mut probe: impl FnMut() -> Result<T, E>,
    ) -> Result<Duration, String> {
        let id = self.member.id;
        let process = self.process.as_mut().ok_or_else(|| format!("node {id} is not running"))?;
        let outcome = retry(timeout, interval, || match probe() {
            Ok(_) => Ok(Ok(process.uptime())),
            Err(error) => match process.exit_status() {
                Some(status) => Ok(Err(format!("it exited ({status})"))),
                None => Err(error.to_string()),
            },
        });
        outcome.flatten().map_err(|error| {
            format!("node {id} did not become ready: {error}\n{}", self.log_tail())
        })
    }

    /// Whether its process has exited without being stopped or killed.
    pub fn has_exited(&mut self) -> bool {
        self.process.as_mut().and_then(Process::exit_status).is_some()
    }

    /// The node's whole log.
    pub fn log_text(&self) -> String {
        String::from_utf8_lossy(&fs::read(self.log_file()).unwrap_or_default()).into_owned()
    }

    /// The last lines of its log.
    pub fn log_tail(&self) -> String {
        let text = self.log_text();
        let skipped = text.lines().count().saturating_sub(LOG_TAIL_LINES);
        text.lines().skip(skipped).collect::<Vec<_>>().join("\n")
    }

    fn wrap(&self, command: Command) -> Command {
        let Some((program, arguments)) = self.wrapper.split_first() else { return command };
        let mut outer = Command::new(program);
        outer.args(arguments).arg(command.get_program()).args(command.get_args());
        outer
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::layout::Roles;

    #[test]
    fn an_exit_during_startup_is_reported_with_the_log() {
        let (member, program) = (Member::reserve(4, Roles::Broker).unwrap(), "echo".into());
        let parent = std::env::temp_dir();
        let mut node =
            Node::create(&parent, member, Program::Corelane(program), Jvm::Standard).unwrap();
        node.launch().unwrap();
        assert_eq!(node.launch().unwrap_err(), "node 4 is running already");
        let (timeout, interval) = (Duration::from_secs(60), Duration::from_millis(1));
        let message = node.await_ready(timeout, interval, || Err::<(), _>("refused")).unwrap_err();
        let log = format!("start {}", node.properties_file().display());
        assert!(message.ends_with(&format!("it exited (exit status: 0)\n{log}")), "{message}");
    }
}
