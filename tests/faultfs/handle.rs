//! Starts and controls a faultfs server process.

use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::time::Duration;

use crate::disk::FailureMode;

/// The fate of unsynced data in a power loss.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unsynced {
    /// All of it is lost.
    Lost,
    /// This seed selects the part that survives.
    PartlyKept(u64),
}

/// A disk in a private mount namespace. Its server exits when this is dropped or the test exits.
/// Methods panic if a command fails.
#[derive(Debug)]
pub struct FaultFs {
    process: Child,
    input: ChildStdin,
    output: BufReader<ChildStdout>,
}

impl FaultFs {
    /// Starts `program`, which calls [`crate::serve`], with an empty disk of this size.
    ///
    /// # Panics
    /// If user namespaces or FUSE are unavailable.
    pub fn start(program: &Path, mount_point: &Path, bytes: u64) -> FaultFs {
        let mut command = Command::new("unshare");
        command.args(["--map-root-user", "--mount"]).arg(program).arg(mount_point);
        command.arg(bytes.to_string()).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = command.spawn().expect("starting unshare");
        let output = BufReader::new(process.stdout.take().expect("a pipe"));
        let input = process.stdin.take().expect("a pipe");
        let mut disk = FaultFs { process, input, output };
        assert_eq!(disk.read_response(), "ok", "cannot mount {}", mount_point.display());
        disk
    }

    /// The command prefix that runs a program in the disk's namespace.
    pub fn wrapper(&self) -> [String; 6] {
        nsenter_command(self.process.id())
    }

    /// Translates an absolute path for use outside the disk's namespace.
    pub fn path(&self, path: &Path) -> PathBuf {
        let relative = path.strip_prefix("/").expect("an absolute path");
        Path::new("/proc").join(self.process.id().to_string()).join("root").join(relative)
    }

    /// Blocks all requests after this many more mutations, syncs included.
    pub fn freeze_after(&mut self, mutations: u64) {
        self.command(&format!("freeze-after {mutations}"));
    }

    /// Waits until the disk blocks requests. Returns false on timeout.
    pub fn wait_until_frozen(&mut self, timeout: Duration) -> bool {
        self.command(&format!("wait-until-frozen {}", timeout.as_millis())) == "ok true"
    }

    /// Fails blocked and future requests with EIO. Kill the disk's users first, or they see that.
    pub fn power_off(&mut self) {
        self.command("power-off");
    }

    /// Simulates a power loss and remounts the disk. Open files become invalid.
    pub fn lose_power(&mut self, unsynced: Unsynced) {
        match unsynced {
            Unsynced::Lost => self.command("lose-power"),
            Unsynced::PartlyKept(seed) => self.command(&format!("lose-power {seed}")),
        };
    }

    /// Sets the disk's size.
    pub fn set_capacity(&mut self, bytes: u64) {
        self.command(&format!("capacity {bytes}"));
    }

    /// Sets the disk's size so that `bytes` are free.
    pub fn set_free(&mut self, bytes: u64) {
        self.command(&format!("free {bytes}"));
    }

    /// Injects a failure into an existing directory, relative to the mount point, or clears it.
    pub fn set_failure(&mut self, failure: Option<(&str, FailureMode)>) {
        match failure {
            None => self.command("fail"),
            Some((path, FailureMode::All)) => self.command(&format!("fail all {path}")),
            Some((path, FailureMode::Writes)) => self.command(&format!("fail writes {path}")),
            Some((path, FailureMode::Syncs)) => self.command(&format!("fail syncs {path}")),
        };
    }

    fn command(&mut self, line: &str) -> String {
        writeln!(self.input, "{line}").expect("faultfs is running");
        let response = self.read_response();
        assert!(response.starts_with("ok"), "{response}");
        response
    }

    fn read_response(&mut self) -> String {
        let mut line = String::new();
        self.output.read_line(&mut line).expect("faultfs is running");
        line.trim_end().to_owned()
    }
}

/// The command prefix that runs a program in the user and mount namespaces of a process.
pub fn nsenter_command(pid: u32) -> [String; 6] {
    ["nsenter", "--user", "--preserve-credentials", "--mount", "--target", &pid.to_string()]
        .map(str::to_owned)
}

impl Drop for FaultFs {
    fn drop(&mut self) {
        // The kernel unmounts the disk when its namespace ends.
        drop((self.process.kill(), self.process.wait()));
    }
}
