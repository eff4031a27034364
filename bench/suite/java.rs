//! The client JVM that all rows share.

use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, Stdio};
use std::sync::mpsc::{Receiver, sync_channel};
use std::thread;
use std::time::{Duration, Instant};

use xtask::kafka;

const TOOL_TIMEOUT: Duration = Duration::from_secs(60);
const QUEUED_LINES_MAX: usize = 1_024;

/// A running `ToolLoop`. Dropping it kills the process.
pub(super) struct Java {
    child: Child,
    lines: Receiver<String>,
}

impl Java {
    pub(super) fn start(log: &Path) -> Result<Self, String> {
        let fail = |error| format!("starting the client JVM: {error}");
        let source = xtask::workspace_root().join("bench/java/ToolLoop.java");
        let classes = kafka::compile_java(&source)?;
        let options = ["-Xms512M", "-Xmx512M", "-Duser.language=en", "-Duser.country=US"];
        let mut command = kafka::java(&options, Some(&classes), "ToolLoop")?;
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.stderr(File::create(log).map_err(fail)?).spawn().map_err(fail)?;
        let output = BufReader::new(child.stdout.take().expect("piped"));
        let (sender, lines) = sync_channel(QUEUED_LINES_MAX);
        thread::spawn(move || {
            output.lines().map_while(Result::ok).all(|it| sender.send(it).is_ok())
        });
        Ok(Self { child, lines })
    }

    /// Runs a class of `org.apache.kafka.tools` and returns its output.
    pub(super) fn run(&mut self, class: &str, arguments: &[String]) -> Result<String, String> {
        let input = self.child.stdin.as_mut().expect("piped");
        let sent = writeln!(input, "{class}\t{}", arguments.join("\t"));
        sent.map_err(|error| format!("the client JVM has exited: {error}"))?;
        let (deadline, mut output) = (Instant::now() + TOOL_TIMEOUT, String::new());
        loop {
            match self.lines.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
                Ok(line) if line == "done" => return Ok(output),
                Ok(line) => output.extend([&line, "\n"]),
                Err(_) => return Err(format!("{class} exited or timed out\n{output}")),
            }
        }
    }
}

impl Drop for Java {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
