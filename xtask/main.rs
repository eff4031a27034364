//! The command line of `cargo xtask`.
#![allow(clippy::disallowed_methods, reason = "a command ends with its exit code")]
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "command-line output")]

use std::process::ExitCode;

use clap::{Parser, Subcommand};
use harness::kafka;
use xtask::{campaign, config_keys, dist, prerequisites, schemas, sim, test, tidy, workspace_root};

const FIXTURE_WRITERS: [&str; 5] = [
    "write_fixture",
    "write_remote_fixture",
    "write_journal_fixture",
    "write_checkpoint_fixture",
    "write_damage_fixture",
];

#[derive(Parser)]
#[command(name = "cargo xtask", about = "Corelane's development tasks")]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Check crate dependencies, module cycles, size limits and banned words.
    Tidy,
    /// Run the lints, unit tests and black-box tests.
    Test(test::Options),
    /// Fetch Kafka's jars, compile the tests' Java programs and build the class data archive.
    Prepare,
    /// Run the long-running tests: `campaign` for all, `campaign recovery` for one.
    Campaign(campaign::Options),
    /// Build a tarball and a Debian package, or with `--all` every file of a release.
    Dist(dist::Options),
    /// Write the data directories that test later releases, into `tests/blackbox/fixtures/new*`.
    Fixtures,
    /// Retake the README's picture of the console, with a release build or `CORELANE_BIN`.
    Screenshot,
    /// Regenerate the message schemas from Kafka's jars.
    Schemas,
    /// Regenerate the configuration key tables and test cases from Kafka's classes.
    ConfigKeys,
    /// Run benchmarks in a fully optimised build; see `bench --help`.
    #[command(disable_help_flag = true)]
    Bench {
        /// Arguments for the benchmark.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        line: Vec<String>,
    },
    /// Run the deterministic simulator: `sim --seeds 0..1000`; see `sim --help`.
    #[command(disable_help_flag = true)]
    Sim {
        /// Arguments for the simulator.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        line: Vec<String>,
    },
    /// Run one of Apache Kafka's tools, e.g. `kafka topics --list --bootstrap-server …`.
    #[command(disable_help_flag = true)]
    Kafka {
        /// Name of the tool (`topics`, `kafka-topics` or `kafka-topics.sh`; without it, a list of
        /// all), then its arguments.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        line: Vec<String>,
    },
}

fn main() -> ExitCode {
    let outcome = match Arguments::parse().command {
        Command::Tidy => tidy::run(&workspace_root()),
        Command::Dist(options) => dist::run(&options),
        Command::Screenshot => take_screenshot(),
        // Beside other nodes, a broker may decide against the journal that one fixture needs.
        Command::Fixtures => FIXTURE_WRITERS.iter().try_for_each(|it| run_ignored(it)),
        Command::Schemas => require_kafka().and_then(|()| schemas::run(&workspace_root())),
        Command::ConfigKeys => require_kafka().and_then(|()| config_keys::run(&workspace_root())),
        Command::Prepare => require_kafka().and_then(|()| harness::prepare_test_caches()),
        Command::Test(options) => test::run(&options),
        Command::Campaign(options) => campaign::run(&workspace_root(), &options),
        Command::Bench { line } => run_bench(&line),
        Command::Sim { line } => match sim::run(&line) {
            Ok(code) => return code.into(),
            Err(message) => Err(message),
        },
        Command::Kafka { line } => match run_tool(&line) {
            Ok(code) => return code,
            Err(message) => Err(message),
        },
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(message) => {
            eprintln!("xtask: {message}");
            ExitCode::FAILURE
        }
    }
}

/// Runs the ignored black-box tests that match these filters.
fn run_ignored(filter: &str) -> Result<(), String> {
    let build = "build --profile sim --quiet --bin corelane";
    let test = &*format!("test --quiet -p blackbox --test cases -- --ignored {filter}");
    let is_built = std::env::var_os("CORELANE_BIN").is_some();
    for line in (!is_built).then_some(build).into_iter().chain([test]) {
        let mut command = xtask::cargo();
        let status = command.args(line.split(' ')).status();
        if !status.map_err(|error| format!("starting cargo: {error}"))?.success() {
            return Err(format!("`cargo {line}` failed"));
        }
    }
    Ok(())
}

fn take_screenshot() -> Result<(), String> {
    let (root, mut node) = (workspace_root(), std::process::Command::new("node"));
    let package = root.join("tests/blackbox/browser");
    if !package.join("node_modules").is_dir() {
        return Err("run `cargo xtask test --only prerequisites,javascript` first".to_owned());
    }
    node.arg(package.join("screenshot.js")).arg(harness::release_binary()?);
    match node.arg(root.join("docs/console.png")).status() {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(format!("the screenshot failed ({status})")),
        Err(error) => Err(format!("starting node: {error}")),
    }
}

fn run_bench(line: &[String]) -> Result<(), String> {
    let mut command = xtask::cargo();
    // Counts do not depend on the speed of the client.
    let profile = if line.first().is_some_and(|it| it == "counts") { "dev" } else { "release" };
    command.args(["run", "--profile", profile, "--quiet", "-p", "bench", "--"]).args(line);
    let status = command.status();
    match status.map_err(|error| format!("starting cargo: {error}"))?.success() {
        true => Ok(()),
        false => Err("the benchmark failed".to_owned()),
    }
}

fn run_tool(line: &[String]) -> Result<ExitCode, String> {
    let Some((tool, arguments)) = line.split_first().filter(|(tool, _)| *tool != "--help") else {
        println!("Apache Kafka {}'s tools: cargo xtask kafka TOOL arguments…", kafka::VERSION);
        kafka::TOOLS.iter().for_each(|(name, class)| println!("  {name:26} {class}"));
        return Ok(ExitCode::SUCCESS);
    };
    require_kafka()?;
    let status = kafka::tool(tool)?.args(arguments).status();
    let status = status.map_err(|error| format!("starting java: {error}"))?;
    Ok(status.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(1).into())
}

/// Explains how to install what Kafka's jars need, if it is missing.
fn require_kafka() -> Result<(), String> {
    prerequisites::JAVA.require()?;
    if kafka::is_fetched() { Ok(()) } else { prerequisites::MAVEN.require() }
}
