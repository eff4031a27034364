//! `cargo xtask test`: all checks in one command, cheapest first.

mod binaries;

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Instant;

use self::binaries::Binary;
use crate::{prerequisites, tidy, workspace_root};

/// What `cargo xtask test` takes.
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
    Step { name: "smoke", about: "three nodes of the debug binary", run: smoke },
];

const STEPS: &[Step] = &[
    Step {
        name: "prerequisites",
        about: "Java 17, Maven, Python 3, kcat, OpenSSL, FUSE and namespaces",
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
    CLIPPY,
    Step { name: "unit", about: "unit tests of every crate", run: unit },
    Step { name: "loom", about: "model checking of the mesh", run: loom },
    Step { name: "build", about: "the release binary", run: build },
    Step {
        name: "blackbox",
        about: "real tools and clients against the release binary",
        run: blackbox,
    },
];

/// The test target of the black-box suite.
const CASES: &str = "cases";

/// Packages whose tests need Java, Python, FUSE or root, or take long.
const NOT_QUICK: &[&str] =
    &["shards/runtime", "shards/uring", "sim", "tests/crossproof", "tests/faultfs"];

/// Black-box tests that mostly wait and have no tight timeout, as test name filters.
const MOSTLY_WAITING: &[&str] = &[
    "controller::",
    "dev::",
    "directories::",
    "java::",
    "kcat::",
    "monitoring::",
    "python::",
    "quorum::",
    "quotas::",
    "separate_roles::",
    "smoke::",
    "strangers::",
];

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
    cargo(root, &["clippy", "--workspace", "--all-targets", "--", "-D", "warnings"])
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

fn unit(root: &Path) -> Result<(), String> {
    unit_except(root, &[])?;
    cargo(root, &["test", "--workspace", "--doc", "--quiet"])
}

fn quick_unit(root: &Path) -> Result<(), String> {
    unit_except(root, NOT_QUICK)
}

/// Runs every test binary outside the `skipped` packages, and reports all that fail.
fn unit_except(root: &Path, skipped: &[&str]) -> Result<(), String> {
    let mut failures = Vec::new();
    for binary in binaries::build(root)? {
        let is_skipped = skipped.iter().any(|package| binary.directory == root.join(package));
        if binary.is_test && binary.name != CASES && !is_skipped {
            let package = binary.directory.strip_prefix(root).unwrap_or(&binary.directory);
            let what = format!("{}: {}", package.display(), binary.name);
            println!("-- {what}");
            failures.extend(succeed(&mut binary.command(), &what).err());
        }
    }
    if failures.is_empty() { Ok(()) } else { Err(failures.join("\n")) }
}

fn quick_sim(root: &Path) -> Result<(), String> {
    let binaries = binaries::build(root)?;
    let sim = find(&binaries, "sim", false)?;
    for arguments in ["--seeds 0..10", "--cluster --seeds 0..4"] {
        succeed(sim.command().args(arguments.split(' ')), &format!("sim {arguments}"))?;
    }
    Ok(())
}

fn smoke(root: &Path) -> Result<(), String> {
    let binaries = binaries::build(root)?;
    let broker = find(&binaries, "corelane", false)?;
    find(&binaries, CASES, true)?.run(&["smoke::"], Some(&broker.path))
}

fn find<'a>(binaries: &'a [Binary], name: &str, is_test: bool) -> Result<&'a Binary, String> {
    let found = binaries.iter().find(|binary| binary.name == name && binary.is_test == is_test);
    found.ok_or_else(|| format!("cargo did not build `{name}`"))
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
    let folder = root.join("target/python");
    let done = folder.join("requirements.txt");
    let wanted = fs::read(&list).map_err(|error| format!("reading {}: {error}", list.display()))?;
    if fs::read(&done).is_ok_and(|have| have == wanted) {
        return Ok(());
    }
    let mut venv = Command::new("python3");
    succeed(venv.args(["-m", "venv", "--clear"]).arg(&folder), "python3 -m venv target/python")?;
    let mut pip = Command::new(folder.join("bin/python"));
    pip.args(["-m", "pip", "install", "--quiet", "--disable-pip-version-check", "-r"]).arg(&list);
    succeed(&mut pip, "pip install -r tests/python/requirements.txt")?;
    fs::write(&done, wanted).map_err(|error| format!("writing {}: {error}", done.display()))
}

fn build(root: &Path) -> Result<(), String> {
    cargo(root, &["build", "--release", "--bin", "corelane", "--features", "gssapi"])
}

/// Runs the tests that mostly wait with more threads, then all others two at a time.
fn blackbox(root: &Path) -> Result<(), String> {
    let binaries = binaries::build(root)?;
    let cases = find(&binaries, CASES, true)?;
    let waiting = cases.run(&[&["--test-threads=4"], MOSTLY_WAITING].concat(), None);
    let mut others = vec!["--test-threads=2"];
    others.extend(MOSTLY_WAITING.iter().flat_map(|filter| ["--skip", filter]));
    waiting.and(cases.run(&others, None))
}

fn cargo(root: &Path, arguments: &[&str]) -> Result<(), String> {
    succeed(&mut cargo_command(root, arguments), &format!("cargo {}", arguments.join(" ")))
}

fn cargo_command(root: &Path, arguments: &[&str]) -> Command {
    let mut command = crate::cargo();
    command.args(arguments).current_dir(root).stdin(Stdio::null());
    command
}

fn succeed(command: &mut Command, what: &str) -> Result<(), String> {
    let status = command.status().map_err(|error| format!("starting `{what}`: {error}"))?;
    if status.success() { Ok(()) } else { Err(format!("`{what}` failed ({status})")) }
}
