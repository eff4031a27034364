//! Runs Java programs in a JVM that outlives them: `tests/blackbox/java/SharedJvm.java`.
//!
//! Starting a JVM and loading Kafka's clients costs about a second of CPU time. Another tool in the
//! same JVM costs less than a tenth of that.

use std::io::{self, Read, Write};
use std::os::unix::process::ExitStatusExt;
use std::process::{Child, ChildStdout, Command, ExitStatus, Stdio};
use std::sync::Mutex;
use std::sync::mpsc::{self, Receiver};
use std::thread;

use crate::{Broker, Finished, WAIT_TIMEOUT, quick_java};

/// Idle JVMs exit with the test process.
static IDLE: Mutex<Vec<Jvm>> = Mutex::new(Vec::new());

impl Broker {
    /// Runs one of Kafka's tools in a shared JVM. `line` is as for [`Broker::kafka`]. The
    /// `verifiable-` tools need a process of their own.
    ///
    /// The next tool starts within milliseconds. So if this one has changed topics, configs or
    /// features, the call also waits until this broker has applied the change.
    #[track_caller]
    pub fn tool(&self, line: &str) -> Finished {
        self.tool_with_input(line, "")
    }

    /// As [`Broker::tool`], with this standard input.
    #[track_caller]
    pub fn tool_with_input(&self, line: &str, input: &str) -> Finished {
        let finished = run_java(&self.kafka_command(line), input);
        if finished.status.success() && changes_metadata(line) {
            self.client().await_metadata();
        }
        finished
    }
}

fn changes_metadata(line: &str) -> bool {
    let mut words = line.split_whitespace();
    words.next().is_some_and(|tool| ["topics", "configs", "features"].contains(&tool))
        && words.any(|word| ["--create", "--alter", "--delete", "upgrade"].contains(&word))
}

/// Runs the main class of a `java` command in a shared JVM, ignoring the command's JVM options.
///
/// The program must end by returning or through Kafka's `Exit`. If it leaves a thread running, the
/// JVM is killed, so open clients end as they would with a process of their own.
///
/// # Panics
/// When the program ends the JVM, or still runs after `WAIT_TIMEOUT`.
#[track_caller]
pub fn run_java(command: &Command, input: &str) -> Finished {
    let words = command.get_args().map(|word| word.to_str().expect("arguments are UTF-8"));
    let mut request = vec![input];
    request.extend(words.skip_while(|word| *word != "-cp").skip(1));
    let name = request.get(2..).expect("the command has a class path").join(" ");
    let idle = IDLE.lock().expect("no panic under the lock").pop();
    let mut jvm = idle.unwrap_or_else(Jvm::start);
    let response = match jvm.run(&request) {
        Ok(response) => response,
        Err(error) => panic!("{name}: no result from the shared JVM: {error}"),
    };
    if response.is_reusable {
        IDLE.lock().expect("no panic under the lock").push(jvm);
    }
    let Response { status, stdout, stderr, .. } = response;
    Finished { name, stdout, stderr, status }
}

/// Dropping it kills the process.
struct Jvm {
    process: Child,
    responses: Receiver<Response>,
}

impl Jvm {
    fn start() -> Jvm {
        let mut command = quick_java("SharedJvm");
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut process = command.spawn().expect("starting java");
        let mut stdout = process.stdout.take().expect("a pipe");
        let (sender, responses) = mpsc::channel();
        thread::spawn(move || {
            while Response::read(&mut stdout).is_ok_and(|response| sender.send(response).is_ok()) {}
        });
        Jvm { process, responses }
    }

    fn run(&mut self, request: &[&str]) -> io::Result<Response> {
        let number = |number: usize| u32::try_from(number).expect("a small length").to_be_bytes();
        let mut bytes = number(request.len()).to_vec();
        for string in request {
            bytes.extend(number(string.len()));
            bytes.extend(string.as_bytes());
        }
        self.process.stdin.as_mut().expect("a pipe").write_all(&bytes)?;
        self.responses.recv_timeout(WAIT_TIMEOUT).map_err(io::Error::other)
    }
}

impl Drop for Jvm {
    fn drop(&mut self) {
        drop((self.process.kill(), self.process.wait()));
    }
}

struct Response {
    status: ExitStatus,
    is_reusable: bool,
    stdout: String,
    stderr: String,
}

impl Response {
    fn read(stream: &mut ChildStdout) -> io::Result<Response> {
        let number = |stream: &mut ChildStdout| {
            let mut bytes = [0; 4];
            stream.read_exact(&mut bytes).map(|()| u32::from_be_bytes(bytes))
        };
        let string = |stream: &mut ChildStdout| {
            let mut bytes = vec![0; number(stream)? as usize];
            stream.read_exact(&mut bytes).map(|()| String::from_utf8_lossy(&bytes).into_owned())
        };
        Ok(Response {
            // A wait status has the exit code in its second byte.
            status: ExitStatus::from_raw((number(stream)?.cast_signed() & 0xff) << 8),
            is_reusable: number(stream)? == 1,
            stdout: string(stream)?,
            stderr: string(stream)?,
        })
    }
}
