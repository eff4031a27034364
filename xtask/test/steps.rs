//! The steps of `cargo xtask test`, cheapest first, and the commands that they run.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use harness::Tool;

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
    step("unit", "unit tests that need no other language", Always, |_| quick_unit()),
    step("sim", "a few simulator seeds", Always, |run| quick_sim(&run.root)),
    step("smoke", "three nodes of the debug binary", Always, |run| smoke(&run.root, None)),
];

pub(super) const FULL: &[Step] = &[
    step("prerequisites", "install the missing system packages and tools", Always, |run| {
        let further = if run.has_tests() { FURTHER } else { &[] };
        let wanted = Vec::from_iter(BASIC.iter().chain(LINTERS).chain(further));
        prerequisites::provide(&wanted, run.installation)?;
        [Tool::NEXTEST, Tool::DENY, Tool::RCLONE].iter().try_for_each(|it| it.path().map(drop))
    }),
    FMT,
    TIDY,
    step("python", "install Python packages into target/python", Always, |run| python(&run.root)),
    step("shellcheck", "shell lints", Always, |run| shellcheck(&run.root)),
    step("actionlint", "lint the hosted CI workflow", Always, |run| actionlint(&run.root)),
    step("ruff", "Python lints and types (ruff and mypy)", Always, |run| ruff(&run.root)),
    step("javascript", "lint and type-check the console", Always, |run| javascript(&run.root)),
    step("kafka", "fetch Kafka into target/kafka and compile the Java programs", Tests, |_| {
        harness::prepare_test_caches()
    }),
    step("deny", "licences and sources of the dependencies", Always, |_| deny()),
    CLIPPY,
    step("doc", "the API documentation, without warnings", Always, |run| doc(&run.root)),
    step("unit", "unit tests", Crates, unit),
    step("glommio", "three nodes of the debug binary on glommio", Crate("runtime"), |run| {
        smoke(&run.root, Some("glommio"))
    }),
    step("loom", "model checking of the mesh", Crate("mesh"), |run| loom(&run.root)),
    step("build", "the optimised binary", Modules, |run| {
        // One build of both keeps more cores busy.
        build(&run.root, if run.triggers(&SIM) { &["--bins", "--test=*"] } else { BINARY })
    }),
    step("budgets", "instructions and allocations per request", Never, |run| budgets(&run.root)),
    SIM,
    step("blackbox", "real tools and clients against the optimised binary", Modules, blackbox),
];

// Cargo resolves features per selection of packages, so each profile has one selection. Another
// would compile the shared dependencies again. Filters choose the tests.

/// The debug build has glommio, and links the system's libraries as the packages do.
const FEATURES: [&str; 2] = [
    "--no-default-features",
    "--features=corelane/azure,corelane/gcs,corelane/glommio,corelane/system-zstd",
];
/// The build that has every test but the simulator's scenarios.
const DEV_BUILD: &[&str] = &["--workspace", "--bins", "--tests", FEATURES[0], FEATURES[1]];
/// The build of the profile `sim`. It has the default features, so the budgets and the black-box
/// tests see the bundled libraries.
const SIM_BUILD: &[&str] = &["-p", "corelane", "-p", "sim", "--features", "corelane/gssapi"];
const BINARY: &[&str] = &["--bin=corelane"];

const BLACKBOX_TESTS: &str = "binary_id(blackbox::cases)";
const SIM_TESTS: &str = "(package(=sim) & kind(test))";
/// Tests that need Java, Python, FUSE, io_uring or rclone.
const NEEDS_MORE_THAN_RUST: &str =
    "(package(/^(runtime|uring|crossproof|faultfs)$/) | test(/^tests::s3::/))";

fn fmt(root: &Path) -> Result<(), String> {
    cargo(root, &["fmt", "--all", "--check"])
}

fn clippy(root: &Path) -> Result<(), String> {
    // The first selection omits a target with `test = false`.
    ["--all-targets", "--test=scenarios"].into_iter().try_for_each(|targets| {
        let command = ["clippy", "--workspace", targets];
        cargo(root, &[&command[..], &FEATURES, &["--", "-D", "warnings"]].concat())
    })
}

fn doc(root: &Path) -> Result<(), String> {
    let mut command = cargo_command(root, &["doc", "--workspace", "--no-deps", "--lib"]);
    succeed(command.args(FEATURES).env("RUSTDOCFLAGS", "-D warnings"), "cargo doc")
}

fn actionlint(root: &Path) -> Result<(), String> {
    let mut command = Command::new(Tool::ACTIONLINT.path()?);
    succeed(command.arg(".github/workflows/ci.yml").current_dir(root), "actionlint")
}

fn shellcheck(root: &Path) -> Result<(), String> {
    let mut command = Command::new("shellcheck");
    command.args(["postinst", "postrm", "prerm"]).current_dir(root.join("deploy/debian"));
    let scripts = ["check-removal", "rack", "safe-stop"];
    command.args(scripts.map(|name| format!("../helm/corelane/scripts/{name}.sh")));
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

/// Advisories are left out: they need a database that changes without a commit here.
fn deny() -> Result<(), String> {
    let mut command = cargo_tool(&Tool::DENY, "deny")?;
    command.args(["--locked", "check", "licenses", "bans", "sources"]);
    succeed(&mut command, "cargo deny")
}

fn unit(run: &Run) -> Result<(), String> {
    let crates = run.selection.as_ref().map(|it| format!("package(/^({})$/)", any_of(&it.crates)));
    let tests = crates.as_deref().unwrap_or("all()");
    let mut command = nextest(&format!("{tests} - {BLACKBOX_TESTS}"))?;
    succeed(command.args(DEV_BUILD).args(allow_no_tests(run)), "cargo nextest")
}

fn quick_unit() -> Result<(), String> {
    let filter = format!("all() - {BLACKBOX_TESTS} - {NEEDS_MORE_THAN_RUST}");
    succeed(nextest(&filter)?.args(DEV_BUILD), "cargo nextest")
}

fn quick_sim(root: &Path) -> Result<(), String> {
    cargo(root, &[&["build"], DEV_BUILD].concat())?;
    for arguments in ["--seeds 0..10", "--cluster --seeds 0..4"] {
        let mut sim = Command::new(root.join("target/debug/sim"));
        succeed(sim.args(arguments.split(' ')), &format!("sim {arguments}"))?;
    }
    Ok(())
}

fn smoke(root: &Path, backend: Option<&str>) -> Result<(), String> {
    cargo(root, &[&["build"], DEV_BUILD].concat())?;
    let mut command = nextest(&format!("{BLACKBOX_TESTS} & test(/^smoke::/)"))?;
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
    // The build of the step `unit`, which includes this program.
    cargo(root, &[&["test", "--quiet", "--no-run"], DEV_BUILD].concat())?;
    let mut command = Command::new(root.join("target/debug/bench"));
    command.args(["counts", "--requests", "300", "--budgets"]).arg(root.join("bench/budgets.txt"));
    use_optimised_binary(root, &mut command)?;
    succeed(&mut command, "bench counts")
}

fn sim() -> Result<(), String> {
    let mut command = nextest(SIM_TESTS)?;
    succeed(command.args(["--cargo-profile", "sim", "--test=*"]).args(SIM_BUILD), "cargo nextest")
}

fn blackbox(run: &Run) -> Result<(), String> {
    let modules = run.selection.as_ref().map(|it| format!("test(/^({})::/)", any_of(&it.modules)));
    let tests = modules.as_deref().unwrap_or("all()");
    let mut command = nextest(&format!("{BLACKBOX_TESTS} & {tests}"))?;
    use_optimised_binary(&run.root, command.args(allow_no_tests(run)))?;
    succeed(command.args(["--profile", "blackbox"]).args(DEV_BUILD), "cargo nextest")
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
