//! `cargo xtask test`: all checks in one command, cheapest first.

mod cargo_tools;

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Instant;

use self::cargo_tools::{DENY, NEXTEST};
use crate::{prerequisites, tidy, workspace_root};

/// The options of `cargo xtask test`.
#[derive(Debug, clap::Args)]
pub struct Options {
    /// Run only this step; may be given several times.
    #[arg(long, value_name = "STEP")]
    only: Vec<String>,
    /// Run lints, unit tests, a short simulation and a smoke test. Needs only Rust.
    #[arg(long)]
    quick: bool,
    /// List the steps.
    #[arg(long)]
    list: bool,
}

struct Step {
    name: &'static str,
    about: &'static str,
    run: fn(&Path) -> Result<(), String>,
}

const FMT: Step = Step { name: "fmt", about: "formatting", run: fmt };
const TIDY: Step = Step { name: "tidy", about: "edges, cycles, sizes and words", run: tidy::run };
const CLIPPY: Step = Step { name: "clippy", about: "Rust lints", run: clippy };

const QUICK_STEPS: &[Step] = &[
    FMT,
    TIDY,
    CLIPPY,
    Step { name: "unit", about: "unit tests that need only Rust", run: quick_unit },
    Step { name: "sim", about: "a few simulator seeds, single node and cluster", run: quick_sim },
    Step { name: "smoke", about: "three nodes of the debug binary", run: |root| smoke(root, None) },
];

const STEPS: &[Step] = &[
    Step {
        name: "prerequisites",
        about: "Java 17, Maven, Python 3, kcat, OpenSSL, Valgrind, rclone, FUSE and namespaces",
        run: |_| prerequisites::require_all(),
    },
    FMT,
    TIDY,
    Step {
        name: "python",
        about: "install the Python clients and ruff into target/python",
        run: python,
    },
    Step { name: "shellcheck", about: "shell lints", run: shellcheck },
    Step { name: "ruff", about: "Python lints", run: ruff },
    Step {
        name: "javascript",
        about: "install tests/browser/node_modules; lint and type-check the console",
        run: javascript,
    },
    Step {
        name: "kafka",
        about: "fetch Kafka into target/kafka and compile the Java programs",
        run: |_| harness::prepare_test_caches(),
    },
    Step { name: "deny", about: "licences and sources of the dependencies", run: deny },
    CLIPPY,
    Step { name: "unit", about: "unit tests of every crate", run: unit },
    Step {
        name: "glommio",
        about: "three nodes of the debug binary on glommio",
        run: |root| smoke(root, Some("glommio")),
    },
    Step { name: "loom", about: "model checking of the mesh", run: loom },
    Step { name: "build", about: "the optimised binary and simulator", run: build },
    Step { name: "budgets", about: "instructions and allocations per request", run: budgets },
    Step { name: "sim", about: "the simulator's workloads", run: sim },
    Step {
        name: "blackbox",
        about: "real tools and clients against the optimised binary",
        run: blackbox,
    },
];

// Cargo resolves features per selection of packages, so each profile has one selection. Another
// would compile the shared dependencies again. Filters choose the tests.

/// The optimised binary lacks them, so the budgets and black-box tests see the default build.
const FEATURES: &str = "--features=corelane/glommio,corelane/azure,corelane/gcs";
/// The build that has every test.
const DEV_BUILD: &[&str] = &["--workspace", "--bins", "--tests", FEATURES];
/// The build of the profile `sim`.
const SIM_BUILD: &[&str] =
    &["-p", "corelane", "-p", "sim", "--features", "corelane/gssapi", "--test", "*"];

const BLACKBOX_TESTS: &str = "binary_id(blackbox::cases)";
const SIM_TESTS: &str = "(package(=sim) & kind(test))";
/// Tests that need Java, Python, FUSE, io_uring or rclone.
const NEEDS_MORE_THAN_RUST: &str =
    "(package(/^(runtime|uring|crossproof|faultfs)$/) | test(/^tests::s3::/))";

/// Runs the steps in order and stops at the first that fails.
///
/// # Errors
/// Names the step and how to run it alone.
pub fn run(options: &Options) -> Result<(), String> {
    let (steps, flag) = if options.quick { (QUICK_STEPS, " --quick") } else { (STEPS, "") };
    if options.list {
        for step in steps {
            println!("{:14} {}", step.name, step.about);
        }
        return Ok(());
    }
    if let Some(unknown) = options.only.iter().find(|name| !steps.iter().any(|s| s.name == **name))
    {
        return Err(format!(
            "no step is named `{unknown}`: `cargo xtask test{flag} --list` lists them"
        ));
    }
    let root = workspace_root();
    let started = Instant::now();
    for step in steps {
        if !options.only.is_empty() && !options.only.iter().any(|name| name == step.name) {
            continue;
        }
        println!("== {}: {}", step.name, step.about);
        let step_started = Instant::now();
        let outcome = (step.run)(&root);
        let seconds = step_started.elapsed().as_secs_f64();
        match outcome {
            Ok(()) => println!("== {} passed in {seconds:.1} s", step.name),
            Err(message) => {
                let name = step.name;
                return Err(format!(
                    "step {name} failed after {seconds:.1} s: {message}\n\
                     run it alone with `cargo xtask test{flag} --only {name}`"
                ));
            }
        }
    }
    println!("== all steps passed in {:.1} s", started.elapsed().as_secs_f64());
    Ok(())
}

fn fmt(root: &Path) -> Result<(), String> {
    cargo(root, &["fmt", "--all", "--check"])
}

fn clippy(root: &Path) -> Result<(), String> {
    cargo(root, &["clippy", "--workspace", "--all-targets", FEATURES, "--", "-D", "warnings"])
}

fn shellcheck(root: &Path) -> Result<(), String> {
    let mut command = Command::new("shellcheck");
    command.args(["postinst", "postrm", "prerm"]).current_dir(root.join("deploy/debian"));
    succeed(&mut command, "shellcheck")
}

fn ruff(root: &Path) -> Result<(), String> {
    python(root)?;
    let mut command = Command::new(root.join("target/python/bin/ruff"));
    succeed(command.arg("check").current_dir(root), "ruff check")
}

fn javascript(root: &Path) -> Result<(), String> {
    let (package, mut npm) = (root.join("tests/browser"), Command::new("npm"));
    npm.args(["ci", "--ignore-scripts", "--no-audit", "--no-fund"]).current_dir(&package);
    succeed(&mut npm, "npm ci")?;
    for (tool, arguments) in
        [("biome", ["ci", "--error-on-warnings"]), ("tsc", ["--project", "src/admin/console"])]
    {
        let mut command = Command::new(package.join("node_modules/.bin").join(tool));
        succeed(command.args(arguments).current_dir(root), tool)?;
    }
    Ok(())
}

/// Advisories are left out: they need a database that changes without a commit here.
fn deny(root: &Path) -> Result<(), String> {
    let mut command = DENY.command(root)?;
    command.args(["--locked", "check", "licenses", "bans", "sources"]);
    succeed(&mut command, "cargo deny")
}

fn unit(root: &Path) -> Result<(), String> {
    let filter = format!("all() - {BLACKBOX_TESTS} - {SIM_TESTS}");
    succeed(nextest(root, &filter)?.args(DEV_BUILD), "cargo nextest")
}

fn quick_unit(root: &Path) -> Result<(), String> {
    let filter = format!("all() - {BLACKBOX_TESTS} - {SIM_TESTS} - {NEEDS_MORE_THAN_RUST}");
    succeed(nextest(root, &filter)?.args(DEV_BUILD), "cargo nextest")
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
    let mut command = nextest(root, &format!("{BLACKBOX_TESTS} & test(/^smoke::/)"))?;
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
    let list = root.join("tests/python/requirements.txt");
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
    succeed(&mut pip, "pip install -r tests/python/requirements.txt")?;
    fs::write(&done, wanted).map_err(|error| format!("writing {}: {error}", done.display()))
}

fn build(root: &Path) -> Result<(), String> {
    cargo(root, &[&["build", "--profile", "sim", "--bins"], SIM_BUILD].concat())
}

fn budgets(root: &Path) -> Result<(), String> {
    // The build of the step `unit`, which includes this program.
    cargo(root, &[&["test", "--quiet", "--no-run"], DEV_BUILD].concat())?;
    let mut command = Command::new(root.join("target/debug/bench"));
    command.args(["counts", "--requests", "300", "--budgets"]).arg(root.join("bench/budgets.txt"));
    use_optimised_binary(root, &mut command)?;
    succeed(&mut command, "bench counts")
}

fn sim(root: &Path) -> Result<(), String> {
    let mut command = nextest(root, SIM_TESTS)?;
    succeed(command.args(["--cargo-profile", "sim"]).args(SIM_BUILD), "cargo nextest")
}

fn blackbox(root: &Path) -> Result<(), String> {
    let mut command = nextest(root, BLACKBOX_TESTS)?;
    use_optimised_binary(root, &mut command)?;
    succeed(command.args(["--profile", "blackbox"]).args(DEV_BUILD), "cargo nextest")
}

fn use_optimised_binary(root: &Path, command: &mut Command) -> Result<(), String> {
    if std::env::var_os("CORELANE_BIN").is_none() {
        build(root)?;
        command.env("CORELANE_BIN", root.join("target/sim/corelane"));
    }
    Ok(())
}

/// Runs the tests that match `filter`. It fails if there is none.
fn nextest(root: &Path, filter: &str) -> Result<Command, String> {
    let mut command = NEXTEST.command(root)?;
    command.args(["run", "--filterset", filter]);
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

pub(crate) fn succeed(command: &mut Command, what: &str) -> Result<(), String> {
    let status = command.status().map_err(|error| format!("starting `{what}`: {error}"))?;
    if status.success() { Ok(()) } else { Err(format!("`{what}` failed ({status})")) }
}
