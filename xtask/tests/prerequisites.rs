//! The step `prerequisites` on a machine whose programs, including `apt-get`, are mocks.
#![allow(clippy::disallowed_methods, reason = "the tests write files and run programs")]

use std::fs;
use std::os::unix::fs::symlink;
use std::process::Command;

use tempfile::TempDir;

const PRESENT: [&str; 9] =
    ["pkg-config", "python3", "kill", "prlimit", "script", "setpriv", "openssl", "apt-get", "sudo"];
const INSTALL: &str = "apt-get install --yes --no-remove --no-install-recommends git\n";

/// A `PATH` with all basic prerequisites but Git.
struct Machine(TempDir);

impl Machine {
    fn new(user_id: u32, apt_get_installs: bool) -> Self {
        let machine = Self(TempDir::new().expect("a directory"));
        symlink("/bin/sh", machine.0.path().join("sh")).expect("a link");
        PRESENT.iter().for_each(|name| machine.add(name, "true"));
        machine.add("id", &format!("echo {user_id}"));
        machine.add("cargo-nextest", "echo cargo-nextest 0.9.132");
        machine.add("sudo", r#"[ "$1" = --version ] || { echo "ran sudo"; "$@"; }"#);
        let install = if apt_get_installs { "/bin/cp $PATH/kill $PATH/git" } else { "exit 100" };
        let apt_get = format!(r#"echo "ran apt-get $*"; [ "$1" != install ] || {install}"#);
        machine.add("apt-get", &apt_get);
        machine
    }

    /// Another process writes the file, because a file that is open for writing in a forked test
    /// thread cannot be executed.
    fn add(&self, name: &str, body: &str) {
        let script = r#"printf '#!/bin/sh\n%s\n' "$1" > "$0" && chmod +x "$0""#;
        let mut shell = Command::new("sh");
        shell.args(["-c", script]).arg(self.0.path().join(name)).arg(body);
        assert!(shell.status().expect("a shell").success());
    }

    fn remove(&self, name: &str) {
        fs::remove_file(self.0.path().join(name)).expect("the mock exists");
    }

    /// Whether the step passed, and its output.
    fn run(&self, flags: &[&str]) -> (bool, String) {
        let mut xtask = Command::new(env!("CARGO_BIN_EXE_xtask"));
        xtask.args(["test", "--quick", "--only", "prerequisites"]).args(flags);
        let output = xtask.env("PATH", self.0.path()).output().expect("xtask starts");
        let text = [output.stdout, output.stderr].concat();
        (output.status.success(), String::from_utf8(text).expect("text"))
    }
}

#[test]
fn what_is_missing_is_named_and_then_installed_once() {
    for (user_id, uses_sudo) in [(0, false), (1000, true)] {
        let machine = Machine::new(user_id, true);
        let (passed, output) = machine.run(&[]);
        assert!(passed, "{output}");
        let (before, after) = output.split_once("ran apt-get update\n").expect(&output);
        assert!(before.contains("lacks:\n  Git\nThese") && before.contains(INSTALL), "{output}");
        assert!(after.contains(&format!("ran {INSTALL}")), "{output}");
        assert_eq!(output.contains("ran sudo"), uses_sudo, "{output}");

        let (passed, output) = machine.run(&[]);
        assert!(passed && !output.contains("apt-get"), "{output}");
    }
}

#[test]
fn nothing_is_installed_without_permission_or_the_means() {
    for (flags, removed, expected) in [
        (&["--no-install"][..], None, "missing: Git; run `apt-get install git`"),
        (&[], Some("apt-get"), "`dnf install git`"),
        (&[], Some("sudo"), "sudo is missing"),
    ] {
        let machine = Machine::new(1000, true);
        removed.into_iter().for_each(|name| machine.remove(name));
        let (passed, output) = machine.run(flags);
        assert!(!passed && output.contains(expected) && !output.contains("ran "), "{output}");
    }
}

#[test]
fn a_failed_installation_fails_the_step() {
    let (passed, output) = Machine::new(0, false).run(&[]);
    assert!(!passed && output.contains("100") && output.contains("missing: Git"), "{output}");
}
