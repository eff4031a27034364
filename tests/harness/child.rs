//! A tool or client process whose output is captured.

use std::fmt;
use std::io::{BufRead, BufReader, Read, Write};
use std::process::{self, Command, ExitStatus, Stdio};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread;
use std::time::{Duration, Instant};

use crate::process::kill_and_reap;

/// A running program. Dropping it kills the process.
#[derive(Debug)]
pub struct Child {
    process: process::Child,
    name: String,
    /// Disconnects when the captured streams have closed.
    lines: Receiver<Line>,
    stdout: String,
    /// The prefix of `stdout` that [`Child::await_text`] has passed.
    searched: usize,
    stderr: String,
}

#[derive(Debug)]
enum Line {
    Stdout(String),
    Stderr(String),
}

/// The result of a program that has exited.
#[derive(Debug)]
pub struct Output {
    /// The command line.
    pub name: String,
    /// Its standard output.
    pub stdout: String,
    /// Its standard error.
    pub stderr: String,
    /// Its exit status.
    pub status: ExitStatus,
}

impl Child {
    /// Runs a program without input until it exits.
    ///
    /// # Errors
    /// It cannot be started, times out or fails. The message has its output.
    pub fn run(command: &mut Command, timeout: Duration) -> Result<Output, String> {
        let output = Self::spawn(command, "")?.finish(timeout)?;
        if output.status.success() { Ok(output) } else { Err(output.to_string()) }
    }

    /// Starts a program that reads `input` and then end of file.
    ///
    /// # Errors
    /// It cannot be started.
    pub fn spawn(command: &mut Command, input: &str) -> Result<Self, String> {
        let mut child = Self::spawn_interactive(command.stderr(Stdio::piped()))?;
        let (stdin, input) = (child.process.stdin.take(), input.to_owned());
        // A program may exit without reading its input.
        thread::spawn(move || stdin.map(|mut stdin| stdin.write_all(input.as_bytes())));
        Ok(child)
    }

    /// Starts a program for [`Child::write_line`] and [`Child::read_line`]. Its standard error goes
    /// where `command` directs it.
    ///
    /// # Errors
    /// It cannot be started.
    pub fn spawn_interactive(command: &mut Command) -> Result<Self, String> {
        let name = describe(command);
        let spawned = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let mut process = spawned.map_err(|error| format!("starting {name}: {error}"))?;
        let (sender, lines) = mpsc::channel();
        forward(process.stdout.take(), Line::Stdout, sender.clone());
        forward(process.stderr.take(), Line::Stderr, sender);
        Ok(Self { process, name, lines, stdout: String::new(), searched: 0, stderr: String::new() })
    }

    /// The process id.
    pub fn pid(&self) -> u32 {
        self.process.id()
    }

    /// Whether the process has exited.
    pub fn has_exited(&mut self) -> bool {
        matches!(self.process.try_wait(), Ok(Some(_)))
    }

    /// Writes a line to its input.
    ///
    /// # Errors
    /// Either side has closed the input.
    pub fn write_line(&mut self, line: &str) -> Result<(), String> {
        let name = &self.name;
        let stdin = self.process.stdin.as_mut().ok_or_else(|| format!("{name} has no input"))?;
        writeln!(stdin, "{line}").map_err(|error| format!("writing to {name}: {error}"))
    }

    /// Closes its input.
    pub fn close_input(&mut self) {
        self.process.stdin = None;
    }

    /// Takes the next line of standard output, without its terminator. `None` is end of file.
    ///
    /// # Errors
    /// No line arrives within `timeout`.
    pub fn read_line(&mut self, timeout: Duration) -> Result<Option<String>, String> {
        let deadline = Instant::now() + timeout;
        loop {
            match self.receive(deadline)? {
                Some(Line::Stdout(line)) => return Ok(Some(line.trim_end_matches('\n').into())),
                Some(Line::Stderr(line)) => self.stderr.push_str(&line),
                None => return Ok(None),
            }
        }
    }

    /// Waits until standard output contains `text` after the previously awaited text.
    ///
    /// # Errors
    /// The output closes or `timeout` expires first.
    pub fn await_text(&mut self, text: &str, timeout: Duration) -> Result<(), String> {
        let deadline = Instant::now() + timeout;
        loop {
            let unread = self.stdout.get(self.searched..).unwrap_or_default();
            if let Some(position) = unread.find(text) {
                self.searched += position + text.len();
                return Ok(());
            }
            // Some programs print a line per record, so no line is searched twice.
            self.searched += unread.rfind('\n').map_or(0, |end| end + 1);
            if !self.capture_line(deadline)? {
                return Err(self.failure(&format!("exited without printing `{text}`")));
            }
        }
    }

    /// Its standard output up to the line that was last awaited.
    pub fn stdout(&self) -> &str {
        &self.stdout
    }

    /// Waits until its output closes and it exits, with any status.
    ///
    /// # Errors
    /// The output is still open after `timeout`. The process is then killed.
    pub fn finish(mut self, timeout: Duration) -> Result<Output, String> {
        let deadline = Instant::now() + timeout;
        self.close_input();
        while self.capture_line(deadline)? {}
        let status = self.process.wait().map_err(|error| self.failure(&error.to_string()))?;
        let [name, stdout, stderr] =
            [&mut self.name, &mut self.stdout, &mut self.stderr].map(std::mem::take);
        Ok(Output { name, stdout, stderr, status })
    }

    /// Returns false when both streams have closed.
    fn capture_line(&mut self, deadline: Instant) -> Result<bool, String> {
        match self.receive(deadline)? {
            Some(Line::Stdout(line)) => self.stdout.push_str(&line),
            Some(Line::Stderr(line)) => self.stderr.push_str(&line),
            None => return Ok(false),
        }
        Ok(true)
    }

    fn receive(&self, deadline: Instant) -> Result<Option<Line>, String> {
        match self.lines.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
            Ok(line) => Ok(Some(line)),
            Err(RecvTimeoutError::Disconnected) => Ok(None),
            Err(RecvTimeoutError::Timeout) => Err(self.failure("timed out")),
        }
    }

    fn failure(&self, problem: &str) -> String {
        format!("{}: {problem}\n--- stdout\n{}--- stderr\n{}", self.name, self.stdout, self.stderr)
    }
}

impl Drop for Child {
    fn drop(&mut self) {
        kill_and_reap(&mut self.process);
    }
}

impl fmt::Display for Output {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, stdout, stderr, status } = self;
        write!(formatter, "{name}: {status}\n--- stdout\n{stdout}--- stderr\n{stderr}")
    }
}

/// The command line without the JVM options and class path that all Java commands share.
fn describe(command: &Command) -> String {
    let is_shared =
        |word: &str| word.starts_with("-X") || word.contains("log4j") || word.contains("/libs/*");
    let mut words = vec![command.get_program().to_string_lossy()];
    words.extend(command.get_args().map(|it| it.to_string_lossy()).filter(|it| !is_shared(it)));
    words.join(" ")
}

fn forward(
    stream: Option<impl Read + Send + 'static>,
    tag: fn(String) -> Line,
    sender: Sender<Line>,
) {
    let Some(mut stream) = stream.map(BufReader::new) else { return };
    thread::spawn(move || {
        let mut line = Vec::new();
        while let Ok(1..) = stream.read_until(b'\n', &mut line) {
            if sender.send(tag(String::from_utf8_lossy(&line).into_owned())).is_err() {
                return;
            }
            line.clear();
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(60);

    fn shell(script: &str) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", script]);
        command
    }

    #[test]
    fn a_failure_is_reported_with_both_streams() {
        let message = Child::run(&mut shell("echo 1; printf 2 >&2; exit 3"), TIMEOUT).unwrap_err();
        assert!(message.ends_with("exit status: 3\n--- stdout\n1\n--- stderr\n2"), "{message}");
    }

    #[test]
    fn awaited_text_is_consumed() {
        let mut child = Child::spawn(&mut shell("cat"), "a\nb\n").unwrap();
        child.await_text("b", TIMEOUT).unwrap();
        assert!(child.await_text("a", TIMEOUT).unwrap_err().contains("without printing `a`"));
    }

    #[test]
    fn an_interactive_child_responds_or_times_out() {
        let mut child = Child::spawn_interactive(&mut Command::new("cat")).unwrap();
        assert!(child.read_line(Duration::from_millis(1)).unwrap_err().contains("timed out"));
        child.write_line("a").unwrap();
        assert_eq!(child.read_line(TIMEOUT).unwrap().as_deref(), Some("a"));
        child.close_input();
        assert_eq!(child.read_line(TIMEOUT).unwrap(), None);
    }
}
