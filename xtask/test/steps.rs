//! The steps of `cargo xtask test`, cheapest first, and the commands that they run.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use harness::{Child, Tool};

use self::Trigger::{Always, Crate, Crates, Modules, Never, Tests};
use super::Run;
use crate::prerequisites::{self, BASIC, FURTHER, LINTERS};
use crate::process::succeed;
use crate::tidy;

pub(super) struct Step {
    pub(super) name: &'static str,
    pub(super) about: &'static str,
    pub(super) trigger: Trigger,
    pub(super) run: fn(&Run) -> Result<(), String>,
}

/// When `--changed` runs a step.
pub(super) enum Trigger {
    Always,
    /// If it selects any crate.
    Crates,
    /// If it selects this crate.
    Crate(&'static str),
    /// If it selects any module of the black-box tests.
    Modules,
    /// If it selects any crate or module.
    Tests,
    Never,
}

const fn step(
    name: &'static str,
    about: &'static str,
    trigger: Trigger,
    run: fn(&Run) -> Result<(), String>,
) -> Step {
    Step { name, about, trigger, run }
}

const FMT: Step = step("fmt", "formatting", Always, |run| fmt(&run.root));
const TIDY: Step =
    step("tidy", "edges, cycles, sizes and words", Always, |run| tidy::run(&run.root));
const CLIPPY: Step = step("clippy", "Rust lints", Always, |run| clippy(&run.root));
const SIM: Step = step("sim", "the simulator's workloads", Crate("sim"), |_| sim());

pub(super) const QUICK: &[Step] = &[
    step("prerequisites", "install Git, Python, C headers and nextest", Always, |run| {
        prerequisites::provide(&Vec::from_iter(BASIC), run.installation)?;
        Tool::NEXTEST.path().map(drop)
    }),
    FMT,
    TIDY,
    CLIPPY,
    step("unit", "unit and property tests", Always, |run| {
        test_crates(run, &format!("all() - {SHORT_SIMULATION} - {THREE_NODES}"), &[])
    }),
    step("sim", "a few simulator seeds", Always, |run| test_crates(run, SHORT_SIMULATION, &[])),
    step("smoke", "three nodes of the debug binary", Always, |run| {
        test_crates(run, THREE_NODES, &[])
    }),
];

pub(super) const FULL: &[Step] = &[
    step("prerequisites", "install the missing system packages and tools", Always, |run| {
        let further = if run.has_tests() { FURTHER } else { &[] };
        let wanted = Vec::from_iter(BASIC.iter().chain(LINTERS).chain(further));
        prerequisites::provide(&wanted, run.installation)?;
        let tools = [Tool::NEXTEST, Tool::DENY, Tool::RCLONE, Tool::HELM];
        tools.iter().try_for_each(|it| it.path().map(drop))
    }),
    FMT,
    TIDY,
    step("python", "install Python packages into target/python", Always, |run| python(&run.root)),
    step("shellcheck", "shell lints", Always, |run| shellcheck(&run.root)),
    step("actionlint", "lint the hosted workflows", Always, |run| actionlint(&run.root)),
    step("ruff", "Python lints and types (ruff and mypy)", Always, |run| ruff(&run.root)),
    step("javascript", "lint and type-check the console", Always, |run| javascript(&run.root)),
    step("gofmt", "formatting of the Go clients", Always, |run| gofmt(&run.root)),
    step("kafka", "fetch Kafka into target/kafka and compile the Java programs", Tests, |_| {
        harness::prepare_test_caches()
    }),
    step("deny", "licences and sources of the dependencies", Always, |_| deny()),
    CLIPPY,
    step("doc", "the API documentation, without warnings", Always, |run| doc(&run.root)),
    step("unit", "the tests of `cargo test`", Crates, |run| test_crates(run, "all()", &[])),
    step("system", "tests of io_uring, of the test tools, and with other programs", Crates, system),
    step("glommio", "three nodes of the debug binary on glommio", Crate("runtime"), |run| {
        test_debug_binary(&run.root, "smoke::", Some("glommio"))
    }),
    step("bundled", "key stores and certificates with the bundled OpenSSL", Crate("tls"), |run| {
        test_debug_binary(&run.root, "tls::(stores|chains)", None)
    }),
    step("loom", "model checking of the mesh", Crate("mesh"), |run| loom(&run.root)),
    step("build", "the optimised binary", Modules, |run| {
        // One build of both keeps more cores busy.
        build(&run.root, if run.triggers(&SIM) { &["--bins", SCENARIOS] } else { BINARY })
    }),
    step("budgets", "instructions and allocations per request", Never, |run| budgets(&run.root)),
    SIM,
    step("blackbox", "real tools and clients against the optimised binary", Modules, blackbox),
    step(
        "root",
        "the black-box tests that switch users or mount disks, with sudo",
        Modules,
        |run| as_root(&run.root),
    ),
];

// Cargo resolves features per selection of packages, and compiles a dependency again if they
// differ. So the steps share these selections, and filters choose the tests.

/// The build of `cargo test`, with the other crates and glommio. `tests/quick/Cargo.toml` keeps the
/// features of their dependencies equal.
const DEV_BUILD: &[&str] = &["--workspace", "--features=corelane/glommio"];
/// The build of the profile `sim`. It links the system's libraries, as the packages do.
const SIM_BUILD: &[&str] = &[
    "--package=corelane",
    "--package=sim",
    "--no-default-features",
    "--features=corelane/azure,corelane/gcs,corelane/gssapi,corelane/system-zstd",
];
const BINARY: &[&str] = &["--bin=corelane"];
const SCENARIOS: &str = "--test=scenarios";

const BLACKBOX_TESTS: &str = "binary_id(blackbox::cases)";
const SHORT_SIMULATION: &str = "binary_id(quick::simulation)";
const THREE_NODES: &str = "binary_id(corelane::three_nodes)";
/// The tests that `cargo test` ignores because they need other programs.
const SYSTEM_TESTS: [&str; 3] = [
    "segments_round_trip_in_one_part_or_several",
    "failures_name_their_cause",
    "a_worktree_has_its_own_commit_and_a_subdirectory_has_none",
];
/// The black-box tests that need root.
const ROOT_TESTS: [&str; 3] = [
    "many_shards::",
    "segment_checkpoints::on_xfs_and_ext4",
    "start::inaccessible_log_dir_is_reported",
];

fn fmt(root: &Path) -> Result<(), String> {
    cargo(root, &["fmt", "--all", "--check"])
}

fn clippy(root: &Path) -> Result<(), String> {
    // The first selection omits a target with `test = false`.
    ["--all-targets", SCENARIOS].into_iter().try_for_each(|targets| {
        cargo(root, &[&["clippy", targets], DEV_BUILD, &["--", "-D", "warnings"]].concat())
    })
}

fn doc(root: &Path) -> Result<(), String> {
    let mut command = cargo_command(root, &["doc", "--no-deps", "--lib"]);
    succeed(command.args(DEV_BUILD).env("RUSTDOCFLAGS", "-D warnings"), "cargo doc")
}

fn actionlint(root: &Path) -> Result<(), String> {
    let mut command = Command::new(Tool::ACTIONLINT.path()?);
    let workflows = ["ci", "release", "sweep"].map(|name| format!(".github/workflows/{name}.yml"));
    succeed(command.args(workflows).current_dir(root), "actionlint")
}

fn shellcheck(root: &Path) -> Result<(), String> {
    let mut command = Command::new("shellcheck");
    command.args(["postinst", "postrm", "prerm"]).current_dir(root.join("deploy/debian"));
    let scripts = ["check-removal", "rack", "safe-stop"];
    command.args(scripts.map(|name| format!("../helm/corelane/scripts/{name}.sh")));
    command.args(["../container/entrypoint.sh", "../container/run.sh"]);
    let guests = root.join("tests/blackbox/python/platform_campaign");
    command.args(["cluster.sh", "init.sh", "install.sh"].map(|name| guests.join(name)));
    succeed(&mut command, "shellcheck")
}

fn ruff(root: &Path) -> Result<(), String> {
    python(root)?;
    let mut command = Command::new(root.join("target/python/bin/ruff"));
    succeed(command.arg("check").current_dir(root), "ruff check")?;
    // The installer's library is in an environment of its own, if it was needed at all.
    let mut command = Command::new(root.join("target/python/bin/mypy"));
    command.args(["--strict", "--ignore-missing-imports", "--cache-dir=target/mypy"]);
    succeed(command.arg("tests/harness/python").current_dir(root), "mypy")
}

fn javascript(root: &Path) -> Result<(), String> {
    let (package, mut npm) = (root.join("tests/blackbox/browser"), Command::new("npm"));
    npm.args(["ci", "--ignore-scripts", "--no-audit", "--no-fund"]).current_dir(&package);
    succeed(&mut npm, "npm ci")?;
    for (tool, arguments) in
        [("biome", ["ci", "--error-on-warnings"]), ("tsc", ["--project", "src/console/web"])]
    {
        let mut command = Command::new(package.join("node_modules/.bin").join(tool));
        succeed(command.args(arguments).current_dir(root), tool)?;
    }
    Ok(())
}

/// `go vet` needs the modules, so the campaigns that build them run it.
fn gofmt(root: &Path) -> Result<(), String> {
    let mut command = Command::new("gofmt");
    command.args(["-l", "tests/blackbox/ecosystem/go"]).current_dir(root);
    let files = Child::run(&mut command, Duration::from_secs(600))?.stdout;
    if files.is_empty() { Ok(()) } else { Err(format!("run `gofmt -w` on:\n{files}")) }
}

/// Advisories are left out: they need a database that changes without a commit here.
fn deny() -> Result<(), String> {
    let mut command = cargo_tool(&Tool::DENY, "deny")?;
    command.args(["--locked", "check", "licenses", "bans", "sources"]);
    succeed(&mut command, "cargo deny")
}

/// Runs the tests of the selected crates that match `filter`.
fn test_crates(run: &Run, filter: &str, arguments: &[&str]) -> Result<(), String> {
    let selected = run.selection.as_ref().map_or("all()".to_owned(), |it| packages(&it.crates));
    let mut command = nextest(&format!("({filter}) & {selected}"))?;
    succeed(command.args(arguments).args(allow_no_tests(run)), "cargo nextest")
}

/// The tests of crates that `cargo test` leaves out, and those that it ignores.
fn system(run: &Run) -> Result<(), String> {
    let defaults = packages(&default_members(&run.root)?);
    test_crates(run, &format!("all() - {defaults} - {BLACKBOX_TESTS}"), DEV_BUILD)?;
    let arguments = [DEV_BUILD, &["--run-ignored=only"]].concat();
    test_crates(run, &format!("{defaults} & test(/({})$/)", SYSTEM_TESTS.join("|")), &arguments)
}

fn default_members(root: &Path) -> Result<BTreeSet<String>, String> {
    let mut tree = cargo_command(root, &["tree", "--depth=0", "--prefix=none"]);
    let lines = Child::run(&mut tree, Duration::from_secs(600))?.stdout;
    Ok(lines.lines().filter_map(|line| Some(line.split_once(' ')?.0.to_owned())).collect())
}

/// Runs black-box tests for what only the debug binary has.
fn test_debug_binary(root: &Path, prefix: &str, backend: Option<&str>) -> Result<(), String> {
    let mut command = nextest(&format!("{BLACKBOX_TESTS} & test(/^{prefix}/)"))?;
    command.args(DEV_BUILD).env("CORELANE_BIN", root.join("target/debug/corelane"));
    command.envs(backend.map(|name| ("CORELANE_TEST_BACKEND", name)));
    succeed(&mut command, "cargo nextest")
}

/// The mesh under its model checker, which needs a build of its own.
fn loom(root: &Path) -> Result<(), String> {
    let mut command = cargo_command(root, &["test", "-p", "mesh", "--lib"]);
    command.env("RUSTFLAGS", "--cfg loom").env("CARGO_TARGET_DIR", root.join("target/loom"));
    succeed(&mut command, "cargo test -p mesh with --cfg loom")
}

/// Recreates `target/python` if the requirements have changed.
fn python(root: &Path) -> Result<(), String> {
    let list = root.join("tests/blackbox/python/requirements.txt");
    let directory = root.join("target/python");
    let done = directory.join("requirements.txt");
    let wanted = fs::read(&list).map_err(|error| format!("reading {}: {error}", list.display()))?;
    if fs::read(&done).is_ok_and(|have| have == wanted) {
        return Ok(());
    }
    let mut venv = Command::new("python3");
    succeed(venv.args(["-m", "venv", "--clear"]).arg(&directory), "python3 -m venv target/python")?;
    let mut pip = Command::new(directory.join("bin/python"));
    pip.args(["-m", "pip", "install", "--quiet", "--disable-pip-version-check", "-r"]).arg(&list);
    succeed(&mut pip, "pip install -r tests/blackbox/python/requirements.txt")?;
    fs::write(&done, wanted).map_err(|error| format!("writing {}: {error}", done.display()))
}

fn build(root: &Path, targets: &[&str]) -> Result<(), String> {
    cargo(root, &[&["build", "--profile", "sim"], SIM_BUILD, targets].concat())
}

fn budgets(root: &Path) -> Result<(), String> {
    // The build of the step `system`, which includes this program.
    cargo(root, &[&["test", "--quiet", "--no-run"], DEV_BUILD].concat())?;
    let mut command = Command::new(root.join("target/debug/bench"));
    // With fewer requests, one periodic task can add a tenth to the count of a Fetch.
    command.args(["counts", "--requests", "1200", "--budgets"]).arg(root.join("bench/budgets.txt"));
    use_optimised_binary(root, &mut command)?;
    succeed(&mut command, "bench counts")
}

fn sim() -> Result<(), String> {
    let mut command = nextest("all()")?;
    succeed(command.args(["--cargo-profile", "sim", SCENARIOS]).args(SIM_BUILD), "cargo nextest")
}

fn blackbox(run: &Run) -> Result<(), String> {
    let modules = run.selection.as_ref().map(|it| format!("test(/^({})::/)", any_of(&it.modules)));
    let tests = modules.as_deref().unwrap_or("all()");
    let root_tests = ROOT_TESTS.join("|");
    let mut command = nextest(&format!("{BLACKBOX_TESTS} & {tests} - test(/^({root_tests})/)"))?;
    use_optimised_binary(&run.root, command.args(allow_no_tests(run)))?;
    succeed(command.args(["--profile", "blackbox"]).args(DEV_BUILD), "cargo nextest")
}

/// Only the test program runs as root, so the build directory stays the user's.
fn as_root(root: &Path) -> Result<(), String> {
    let mut command = cargo_command(root, &[&["test", "--test=cases"], DEV_BUILD].concat());
    use_optimised_binary(root, &mut command)?;
    if !prerequisites::is_root() {
        let runner = "sudo --preserve-env=CORELANE_BIN,CORELANE_TEST_BACKEND,CORELANE_TEST_TARGET";
        command.args(["--config", &format!("target.'cfg(unix)'.runner='{runner}'")]);
    }
    succeed(command.arg("--").args(ROOT_TESTS), "cargo test")
}

fn use_optimised_binary(root: &Path, command: &mut Command) -> Result<(), String> {
    if std::env::var_os("CORELANE_BIN").is_none() {
        build(root, BINARY)?;
        command.env("CORELANE_BIN", root.join("target/sim/corelane"));
    }
    Ok(())
}

/// Runs the tests that match `filter`. It fails if there is none.
fn nextest(filter: &str) -> Result<Command, String> {
    let mut command = cargo_tool(&Tool::NEXTEST, "nextest")?;
    command.args(["run", "--filterset", filter]);
    Ok(command)
}

/// A selection may consist of campaigns, or of crates without tests.
fn allow_no_tests(run: &Run) -> Option<&'static str> {
    run.selection.is_some().then_some("--no-tests=warn")
}

fn packages(names: &BTreeSet<String>) -> String {
    format!("package(/^({})$/)", any_of(names))
}

fn any_of(names: &BTreeSet<String>) -> String {
    Vec::from_iter(names.iter().map(String::as_str)).join("|")
}

fn cargo_tool(tool: &Tool, subcommand: &str) -> Result<Command, String> {
    let mut command = crate::in_workspace(Command::new(tool.path()?));
    command.arg(subcommand).stdin(Stdio::null());
    Ok(command)
}

fn cargo(root: &Path, arguments: &[&str]) -> Result<(), String> {
    succeed(&mut cargo_command(root, arguments), &format!("cargo {}", arguments.join(" ")))
}

fn cargo_command(root: &Path, arguments: &[&str]) -> Command {
    let mut command = crate::cargo();
    command.args(arguments).current_dir(root).stdin(Stdio::null());
    command
}
