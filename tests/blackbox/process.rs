//! Programs that a test runs, and assertions on their output. Failures and timeouts panic.

use std::process::{Command, ExitStatus};
use std::thread;
use std::time::{Duration, Instant};

use harness::{Child, Output};

/// The timeout of every wait. It far exceeds the slowest machine's needs, so only a hang fails.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(300);
/// The shortest interval between polls.
pub const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Like `unwrap`, but prints the harness's multi-line messages unescaped.
pub(crate) trait OrPanic<T> {
    fn or_panic(self) -> T;
}

impl<T> OrPanic<T> for Result<T, String> {
    #[track_caller]
    fn or_panic(self) -> T {
        match self {
            Ok(value) => value,
            Err(message) => panic!("{message}"),
        }
    }
}

/// Polls until `condition` holds. It pauses for as long as a poll took, up to a second, so that
/// polling with a JVM leaves CPU time for other tests.
///
/// # Panics
/// After `WAIT_TIMEOUT`.
#[track_caller]
pub fn await_that(what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    loop {
        let started = Instant::now();
        if condition() {
            return;
        }
        assert!(Instant::now() < deadline, "timed out waiting until: {what}");
        thread::sleep(started.elapsed().clamp(POLL_INTERVAL, Duration::from_secs(1)));
    }
}

/// A running program. Dropping it kills the process.
#[derive(Debug)]
pub struct Running(Child);

/// The result of a program that has exited.
#[derive(Debug)]
pub struct Finished {
    /// The command line.
    pub name: String,
    /// Its standard output.
    pub stdout: String,
    /// Its standard error.
    pub stderr: String,
    /// Its exit status.
    pub status: ExitStatus,
}

impl Running {
    /// Starts a program without input.
    #[track_caller]
    pub fn start(command: &mut Command) -> Running {
        Running::start_with_input(command, "")
    }

    /// Starts a program that reads `input` and then end of file.
    #[track_caller]
    pub fn start_with_input(command: &mut Command, input: &str) -> Running {
        Running(Child::spawn(command, input).or_panic())
    }

    /// Waits until its standard output contains `text` after the previously awaited text.
    #[track_caller]
    pub fn wait_for(&mut self, text: &str) {
        self.0.await_text(text, WAIT_TIMEOUT).or_panic();
    }

    /// Its standard output up to the line that was last awaited.
    pub fn stdout(&self) -> &str {
        self.0.stdout()
    }

    /// The process id.
    pub fn pid(&self) -> u32 {
        self.0.pid()
    }

    /// Whether it has exited.
    pub fn has_exited(&mut self) -> bool {
        self.0.has_exited()
    }

    /// Waits until it exits.
    #[track_caller]
    pub fn finish(self) -> Finished {
        self.finish_within(WAIT_TIMEOUT)
    }

    /// Like [`Self::finish`], with another timeout.
    #[track_caller]
    pub fn finish_within(self, timeout: Duration) -> Finished {
        let Output { name, stdout, stderr, status } = self.0.finish(timeout).or_panic();
        Finished { name, stdout, stderr, status }
    }

    /// Sends the signal with this name.
    #[track_caller]
    pub fn signal(&self, name: &str) {
        signal(self.pid(), name);
    }

    /// Sends SIGTERM and waits until it exits. SIGINT is ignored when the tests run in the
    /// background of a shell.
    #[track_caller]
    pub fn stop(self) -> Finished {
        self.signal("TERM");
        self.finish()
    }
}

impl Finished {
    /// Asserts a successful exit.
    #[track_caller]
    pub fn ok(self) -> Finished {
        assert!(self.status.success(), "{self}");
        self
    }

    /// Asserts an unsuccessful exit.
    #[track_caller]
    pub fn fails(self) -> Finished {
        assert!(!self.status.success(), "{self}");
        self
    }

    /// Asserts that standard output has exactly these lines, in any order.
    #[track_caller]
    pub fn prints_in_any_order(self, lines: &[&str]) -> Finished {
        let mut found: Vec<&str> = self.stdout.lines().collect();
        found.sort_unstable();
        let mut expected = lines.to_vec();
        expected.sort_unstable();
        assert_eq!(found, expected, "{self}");
        self
    }

    /// Asserts that standard output matches line by line. `*` is a wildcard.
    #[track_caller]
    pub fn prints(self, expected: &str) -> Finished {
        assert!(crate::text_matches(&self.stdout, expected), "expected\n{expected}\nbut {self}");
        self
    }

    /// Asserts that standard output or standard error contains `text`.
    #[track_caller]
    pub fn says(self, text: &str) -> Finished {
        let is_printed = self.stdout.contains(text) || self.stderr.contains(text);
        assert!(is_printed, "no `{text}` from {self}");
        self
    }

    /// Asserts that a line of standard output is a JSON object with at least these fields.
    #[track_caller]
    pub fn prints_json(self, expected: &serde_json::Value) -> Finished {
        let fields = expected.as_object().expect("a JSON object");
        let matches = |line: &str| {
            let object: Option<serde_json::Value> = serde_json::from_str(line).ok();
            object.is_some_and(|object| {
                fields.iter().all(|(name, value)| object.get(name) == Some(value))
            })
        };
        assert!(self.stdout.lines().any(matches), "no line with {expected} from {self}");
        self
    }
}

impl std::fmt::Display for Finished {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Finished { name, stdout, stderr, status } = self;
        write!(formatter, "{name}: {status}\n--- stdout\n{stdout}--- stderr\n{stderr}")
    }
}

/// Sends the signal with this name. After `STOP`, waits until every thread has stopped.
#[track_caller]
pub fn signal(pid: u32, name: &str) {
    harness::signal(pid, name).or_panic();
}

/// Raises the soft `RLIMIT_NOFILE` of this process and its future children to at least `count`.
///
/// # Panics
/// If the hard limit is lower.
pub fn allow_open_files(count: usize) {
    // Tests share the process: a limit of just `count` would take files from another test.
    let limits = std::fs::read_to_string("/proc/self/limits").expect("the process's limits");
    let line = limits.lines().find_map(|line| line.strip_prefix("Max open files"));
    let hard = line.and_then(|line| line.split_whitespace().nth(1)?.parse::<usize>().ok());
    let limit = hard.expect("a hard limit").max(count);
    let mut command = Command::new("prlimit");
    command.arg(format!("--pid={}", std::process::id())).arg(format!("--nofile={limit}:"));
    let raised = command.status().is_ok_and(|status| status.success());
    assert!(raised, "this test needs {count} open files: see `ulimit -Hn`");
}
