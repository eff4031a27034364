//! `cargo xtask campaign`: runs the long tests one at a time, and records which have passed.

use std::cell::LazyCell;
use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use harness::Child;

use crate::process::succeed;

/// The names of the campaigns that have passed, one in each line.
const PASSED: &str = "target/campaigns-passed.txt";
const BLACKBOX: &str = "test --quiet -p blackbox --test cases --";
/// The campaigns that are not black-box tests, each with its arguments for Cargo.
const PROGRAMS: [(&str, &str); 2] = [
    ("boundaries", "run --quiet --profile sim -p sim -- --boundaries --seeds 0..10"),
    ("fuzz", "run --quiet --profile sim -p fuzz --example=campaign"),
];
const BUILD_TIMEOUT: Duration = Duration::from_secs(3_600);

/// Options of `cargo xtask campaign`.
#[derive(Debug, clap::Args)]
pub struct Options {
    /// Run only the campaigns whose names start with this; see `docs/contributing/campaigns.md`.
    name: Option<String>,
    /// Skip the campaigns that have passed since the last run of all of them began.
    #[arg(long)]
    resume: bool,
    /// List the campaigns instead of running them.
    #[arg(long)]
    list: bool,
}

/// Runs the chosen campaigns. A failure does not stop the others.
pub fn run(root: &Path, options: &Options) -> Result<(), String> {
    let prefix = options.name.as_deref().unwrap_or_default();
    let mut names = Vec::from_iter(PROGRAMS.map(|(name, _)| name.to_owned()));
    names.retain(|name| name.starts_with(prefix));
    if names.iter().all(|name| name != prefix) {
        names.splice(..0, blackbox_tests(prefix)?);
    }
    if names.is_empty() {
        return Err(format!("no campaign's name starts with {prefix:?}"));
    }
    if options.list {
        names.iter().for_each(|name| println!("{name}"));
        return Ok(());
    }
    let binary = LazyCell::new(harness::dist_binary);
    run_each(&root.join(PASSED), options, &names, |name| run_one(name, || binary.clone()))
}

fn run_each(
    record: &Path,
    options: &Options,
    names: &[String],
    mut run: impl FnMut(&str) -> Result<(), String>,
) -> Result<(), String> {
    let describe = |error| format!("{}: {error}", record.display());
    let mut file = File::options().create(true).append(true).open(record).map_err(describe)?;
    if options.name.is_none() && !options.resume {
        file.set_len(0).map_err(describe)?;
    }
    let passed = fs::read_to_string(record).map_err(describe)?;
    let mut failed = Vec::new();
    for (number, name) in (1..).zip(names) {
        if options.resume && passed.lines().any(|line| line == name) {
            continue;
        }
        println!("[{number}/{}] {name}", names.len());
        let started = Instant::now();
        match run(name) {
            Ok(()) => {
                println!("{name} passed in {} s", started.elapsed().as_secs());
                writeln!(file, "{name}").map_err(describe)?;
            }
            Err(error) => {
                println!("{error}");
                failed.push(name.as_str());
            }
        }
    }
    if failed.is_empty() {
        return Ok(());
    }
    Err(format!("these campaigns failed, and `--resume` repeats them: {}", failed.join(", ")))
}

fn blackbox_tests(prefix: &str) -> Result<Vec<String>, String> {
    let mut command = cargo(BLACKBOX);
    command.args(["--list", "--format=terse", &format!("campaign::{prefix}")]);
    let output = Child::run(&mut command, BUILD_TIMEOUT)?;
    if !output.status.success() {
        return Err(format!("listing the campaigns failed:\n{}", output.stderr));
    }
    let names = output.stdout.lines().filter_map(|line| line.strip_suffix(": test"));
    Ok(names.map(str::to_owned).collect())
}

fn run_one(name: &str, binary: impl Fn() -> Result<PathBuf, String>) -> Result<(), String> {
    let program = PROGRAMS.iter().find(|(program, _)| *program == name);
    let mut command = cargo(program.map_or(BLACKBOX, |(_, arguments)| arguments));
    if program.is_none() {
        command.args(["--exact", name, "--nocapture", "--include-ignored"]);
        command.env("CORELANE_BIN", binary()?);
    }
    succeed(command.env("CORELANE_CAMPAIGN", "full"), name)
}

fn cargo(arguments: &str) -> Command {
    let mut command = crate::cargo();
    command.args(arguments.split(' '));
    command
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_resumed_run_repeats_only_what_has_not_passed() {
        let directory = tempfile::tempdir().unwrap();
        let (record, names) = (directory.path().join("passed"), ["a", "b", "c"].map(String::from));
        let run = |resume, failing: &str| {
            let (options, mut started) =
                (Options { name: None, resume, list: false }, String::new());
            let result = run_each(&record, &options, &names, |name| {
                started += name;
                if name == failing { Err("it failed".to_owned()) } else { Ok(()) }
            });
            (started, result.is_ok())
        };
        assert_eq!(run(false, "b"), ("abc".to_owned(), false));
        assert_eq!(run(true, ""), ("b".to_owned(), true));
        assert_eq!(run(true, ""), (String::new(), true));
        assert_eq!(run(false, "c"), ("abc".to_owned(), false));
        assert_eq!(run(true, ""), ("c".to_owned(), true));
    }
}
