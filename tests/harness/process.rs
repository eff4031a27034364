//! A server process that logs to a file and cannot outlive the harness.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use crate::retry::retry;

/// The unit of CPU times in `/proc` (`USER_HZ`).
const TICKS_PER_SECOND: f64 = 100.0;
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// A thread in uninterruptible sleep stops only after its I/O.
const SUSPEND_TIMEOUT: Duration = Duration::from_secs(300);

/// A running server. Dropping it kills the process.
#[derive(Debug)]
pub struct Process {
    child: Child,
    /// Kills the server and removes its directory if this process exits without dropping it.
    guard: Child,
    started_at: Instant,
}

impl Process {
    /// Starts `command` with its output appended to `log`. The process inherits the CPU affinity
    /// of the calling thread. `directory` is removed if this process exits while it runs.
    ///
    /// # Errors
    /// The log cannot be opened, or the command cannot be started.
    pub fn spawn(mut command: Command, log: &Path, directory: &Path) -> Result<Self, String> {
        let started_at = Instant::now();
        let open = || {
            let file = fs::File::options().create(true).append(true).open(log);
            file.map_err(|error| format!("opening {}: {error}", log.display()))
        };
        command.stdin(Stdio::null()).stdout(open()?).stderr(open()?);
        let spawned = command.spawn();
        let mut child = spawned.map_err(|error| format!("starting {command:?}: {error}"))?;
        match spawn_guard(child.id(), directory) {
            Ok(guard) => Ok(Self { child, guard, started_at }),
            Err(error) => {
                kill_and_reap(&mut child);
                Err(format!("starting a guard shell: {error}"))
            }
        }
    }

    /// The process id.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// The time since the process was started.
    pub fn uptime(&self) -> Duration {
        self.started_at.elapsed()
    }

    /// The exit status, if the process has exited.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        let status = self.child.try_wait().ok()??;
        // The process id can now be reused.
        kill_and_reap(&mut self.guard);
        Some(status)
    }

    /// Waits until the process exits by itself.
    ///
    /// # Errors
    /// It still runs after `timeout`, and was killed.
    pub fn await_exit(mut self, timeout: Duration) -> Result<ExitStatus, String> {
        let running = || "the process is still running".to_owned();
        retry(timeout, POLL_INTERVAL, || self.exit_status().ok_or_else(running))
    }

    /// Sends SIGTERM and waits for the exit.
    ///
    /// # Errors
    /// As [`Process::await_exit`].
    pub fn stop(mut self, timeout: Duration) -> Result<ExitStatus, String> {
        if self.exit_status().is_none() {
            signal(self.pid(), "TERM")?;
        }
        self.await_exit(timeout)
    }

    /// Sends SIGKILL and waits for the exit.
    pub fn kill(self) {
        drop(self);
    }

    /// Sends SIGKILL without waiting, for a process that may be blocked in a file system.
    pub fn begin_kill(&mut self) {
        // The process may have exited already.
        let _ = self.child.kill();
    }

    /// The user and system time of all its threads.
    ///
    /// # Errors
    /// The process has exited.
    pub fn cpu_seconds(&self) -> Result<f64, String> {
        self.read_proc("stat", parse_cpu_seconds)
    }

    /// The part of [`Process::cpu_seconds`] that a JVM's JIT compilers have used.
    pub fn compiler_cpu_seconds(&self) -> f64 {
        let nanoseconds = |thread: PathBuf| {
            let read = |file| fs::read_to_string(thread.join(file)).ok();
            read("comm").filter(|name| name.contains(" CompilerThre"))?;
            read("schedstat")?.split(' ').next()?.parse::<u64>().ok()
        };
        thread_directories(self.pid()).filter_map(nanoseconds).sum::<u64>() as f64 / 1e9
    }

    /// How often its current threads have blocked: their voluntary context switches.
    pub fn wakeups(&self) -> u64 {
        let switches = |status: String| {
            let line = status.lines().find_map(|it| it.strip_prefix("voluntary_ctxt_switches:"));
            line?.trim().parse::<u64>().ok()
        };
        thread_files(self.pid(), "status").filter_map(switches).sum()
    }

    /// Whether one of its threads is running or waiting for a CPU.
    pub fn is_busy(&self) -> bool {
        thread_files(self.pid(), "stat").any(|stat| stat.contains(") R "))
    }

    /// The size of its resident set.
    ///
    /// # Errors
    /// The process has exited.
    pub fn resident_bytes(&self) -> Result<u64, String> {
        self.read_proc("status", |status| parse_bytes(status, "VmRSS:"))
    }

    /// The largest size of its resident set so far.
    ///
    /// # Errors
    /// The process has exited.
    pub fn peak_resident_bytes(&self) -> Result<u64, String> {
        self.read_proc("status", |status| parse_bytes(status, "VmHWM:"))
    }

    /// The resident memory that no file backs, and so the kernel cannot reclaim.
    ///
    /// # Errors
    /// The process has exited.
    pub fn anonymous_bytes(&self) -> Result<u64, String> {
        self.read_proc("status", |status| parse_bytes(status, "RssAnon:"))
    }

    /// The number of its threads.
    ///
    /// # Errors
    /// The process has exited.
    pub fn threads(&self) -> Result<u64, String> {
        self.read_proc("status", |status| {
            status.lines().find_map(|line| line.strip_prefix("Threads:"))?.trim().parse().ok()
        })
    }

    fn read_proc<T>(&self, file: &str, parse: impl Fn(&str) -> Option<T>) -> Result<T, String> {
        let path = format!("/proc/{}/{file}", self.pid());
        let text = fs::read_to_string(&path).map_err(|error| format!("reading {path}: {error}"))?;
        parse(&text).ok_or_else(|| format!("cannot parse {path}"))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.begin_kill();
        // The guard ends first, because the id can be reused once the server is reaped.
        kill_and_reap(&mut self.guard);
        kill_and_reap(&mut self.child);
    }
}

/// The user and system time of the calling process.
///
/// # Errors
/// `/proc` is not mounted.
pub fn own_cpu_seconds() -> Result<f64, String> {
    let stat = fs::read_to_string("/proc/self/stat").ok();
    stat.as_deref().and_then(parse_cpu_seconds).ok_or_else(|| "cannot read /proc/self/stat".into())
}

/// Sends the signal with this name. After `STOP`, waits until every thread has stopped.
///
/// # Errors
/// There is no such process or signal.
pub fn signal(pid: u32, name: &str) -> Result<(), String> {
    // The shell has `kill` built in, whereas a minimal system lacks the program.
    let status = Command::new("sh").args(["-c", &format!("kill -{name} {pid}")]).status();
    if !status.is_ok_and(|status| status.success()) {
        return Err(format!("kill -{name} {pid} failed"));
    }
    if name != "STOP" {
        return Ok(());
    }
    retry(SUSPEND_TIMEOUT, POLL_INTERVAL, || {
        let status = fs::read_to_string(format!("/proc/{pid}/status"));
        if !status.is_ok_and(|status| !status.contains("State:\tZ")) {
            return Ok(Err(format!("process {pid} has exited")));
        }
        match thread_files(pid, "status").all(|status| status.contains("State:\tT")) {
            true => Ok(Ok(())),
            false => Err(format!("a thread of process {pid} is still running")),
        }
    })?
}

pub(crate) fn kill_and_reap(child: &mut Child) {
    // Either fails only if the process is gone already.
    let _ = child.kill();
    let _ = child.wait();
}

/// Starts a shell that acts when its input closes, which happens however this process exits.
fn spawn_guard(pid: u32, directory: &Path) -> std::io::Result<Child> {
    // Ctrl-C and a test runner's timeout signal the whole process group.
    let script = r#"trap '' INT TERM HUP; read _; kill -9 "$1"; rm -rf "$2""#;
    let mut command = Command::new("sh");
    command.args(["-c", script, "guard", &pid.to_string()]).arg(directory);
    command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn()
}

/// The contents of a file in `/proc` for each thread of a process.
fn thread_files(pid: u32, file: &str) -> impl Iterator<Item = String> {
    thread_directories(pid).flat_map(move |thread| fs::read_to_string(thread.join(file)))
}

fn thread_directories(pid: u32) -> impl Iterator<Item = PathBuf> {
    fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten().map(|it| it.path())
}

/// User and system time are fields 14 and 15. Field 2 is a name that may contain any character.
fn parse_cpu_seconds(stat: &str) -> Option<f64> {
    let (_, fields) = stat.rsplit_once(')')?;
    let mut fields = fields.split_whitespace().skip(11);
    let user: f64 = fields.next()?.parse().ok()?;
    let system: f64 = fields.next()?.parse().ok()?;
    Some((user + system) / TICKS_PER_SECOND)
}

fn parse_bytes(status: &str, field: &str) -> Option<u64> {
    let line = status.lines().find_map(|line| line.strip_prefix(field))?;
    let kilobytes: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    Some(kilobytes * 1024)
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt;

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(60);

    fn sleeper(directory: &Path) -> Process {
        let mut command = Command::new("sleep");
        command.arg("600");
        Process::spawn(command, &directory.join("log"), directory).unwrap()
    }

    #[test]
    fn proc_files_are_parsed() {
        let stat = "12 (a b) c) S 1 2 3 4 5 6 7 8 9 10 250 50 0 0 20 0 3 0 100 200 300";
        assert_eq!(parse_cpu_seconds(stat), Some(3.0));
        assert_eq!(parse_cpu_seconds("12 (a"), None);
        assert_eq!(parse_bytes("Name:\tx\nVmRSS:\t   2048 kB\nY:\t1", "VmRSS:"), Some(2 << 20));
        assert_eq!(parse_bytes("Name:\tx\n", "VmRSS:"), None);
    }

    #[test]
    fn a_process_is_measured_and_stopped() {
        let directory = tempfile::tempdir().unwrap();
        let process = sleeper(directory.path());
        assert!(process.cpu_seconds().is_ok());
        retry(TIMEOUT, POLL_INTERVAL, || match process.resident_bytes()? {
            100_000.. => Ok(()),
            bytes => Err(format!("{bytes} bytes are resident")),
        })
        .unwrap();
        assert_eq!(process.stop(TIMEOUT).unwrap().signal(), Some(15));
        assert!(directory.path().exists());
    }

    #[test]
    fn the_guard_cleans_up_when_its_input_closes() {
        let directory = tempfile::tempdir().unwrap();
        let mut process = sleeper(directory.path());
        // `wait` closes the input.
        process.guard.wait().unwrap();
        assert!(!directory.path().exists());
        assert_eq!(process.await_exit(TIMEOUT).unwrap().signal(), Some(9));
    }
}
