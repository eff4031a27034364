//! Paths and Cargo builds of this workspace.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The Cargo arguments that build the binary of the packages and the image. It links the system's
/// OpenSSL and zstd, which get the distribution's security updates.
pub const DIST_BUILD: [&str; 6] = [
    "--locked",
    "--profile=dist",
    "--package=corelane",
    "--bin=corelane",
    "--no-default-features",
    "--features=azure,gcs,system-zstd",
];

/// The directory that contains the workspace's `Cargo.toml` and `target/`.
pub fn workspace_root() -> PathBuf {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2);
    root.expect("the crate is inside the workspace").to_path_buf()
}

/// A Cargo command in the workspace, with the toolchain that runs this program.
pub fn cargo() -> Command {
    in_workspace(Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into())))
}

/// Prepares a command that builds the workspace.
///
/// `cargo run` describes the running package in the environment. Some build scripts rerun when
/// those variables change, so with them a direct build and this one would invalidate each other.
pub fn in_workspace(mut command: Command) -> Command {
    for (name, _) in env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            command.env_remove(&name);
        }
    }
    // Java 17 takes its character set from the locale, and a minimal system has none.
    command.env("LC_ALL", "C.UTF-8").current_dir(workspace_root());
    command
}

/// The binary to test: `CORELANE_BIN`, or that of the profile `sim`.
///
/// # Errors
/// The file does not exist, or is the default one and older than its sources.
pub fn corelane_binary() -> Result<PathBuf, String> {
    let given = env::var_os("CORELANE_BIN").map(PathBuf::from);
    let binary = given.clone().unwrap_or_else(|| workspace_root().join("target/sim/corelane"));
    let fault = match binary.is_file() {
        false => "missing",
        true if given.is_none() && is_stale(&binary) => "older than its sources",
        true => return Ok(binary),
    };
    let (path, build) = (binary.display(), "cargo xtask test --only build");
    Err(format!("{path} is {fault}: run `{build}`, or set CORELANE_BIN"))
}

/// Judges by the list of sources that Cargo writes beside a binary. A commit is no change.
fn is_stale(binary: &Path) -> bool {
    let modified = |path: &Path| path.metadata().and_then(|it| it.modified()).ok();
    let rule = std::fs::read_to_string(binary.with_extension("d")).unwrap_or_default();
    // A space within a path is escaped.
    let (rule, built) = (rule.replace("\\ ", "\0"), modified(binary));
    let mut sources = rule.split_whitespace().skip(1).filter(|it| !it.contains("/.git/"));
    sources.any(|it| modified(Path::new(&it.replace('\0', " "))) > built)
}

/// Builds the binary that packages contain, with the profile `dist`.
///
/// # Errors
/// The build fails.
pub fn build_dist() -> Result<PathBuf, String> {
    let target = workspace_root().join("target");
    let mut build = cargo();
    build.arg("build").args(DIST_BUILD);
    match build.arg("--target-dir").arg(&target).status() {
        Ok(status) if status.success() => Ok(target.join("dist/corelane")),
        Ok(_) => Err("`cargo build --profile dist` failed".to_owned()),
        Err(error) => Err(format!("starting cargo: {error}")),
    }
}

/// `CORELANE_BIN`, or the binary that the README's `cargo run --release` builds.
///
/// # Errors
/// The named file does not exist, or the build fails.
pub fn release_binary() -> Result<PathBuf, String> {
    if env::var_os("CORELANE_BIN").is_some() {
        return corelane_binary();
    }
    let target = workspace_root().join("target");
    match cargo().args(["build", "--release", "--target-dir"]).arg(&target).status() {
        Ok(status) if status.success() => Ok(target.join("release/corelane")),
        Ok(_) => Err("`cargo build --release` failed".to_owned()),
        Err(error) => Err(format!("starting cargo: {error}")),
    }
}

/// Where `cargo xtask dist --pgo` leaves its binary.
pub fn pgo_binary() -> PathBuf {
    workspace_root().join("target/pgo/corelane")
}

/// The binary of campaigns: `CORELANE_BIN`, or the result of [`build_dist`].
///
/// # Errors
/// The named file does not exist, or the build fails.
pub fn dist_binary() -> Result<PathBuf, String> {
    if env::var_os("CORELANE_BIN").is_some() { corelane_binary() } else { build_dist() }
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};
    use std::time::{Duration, UNIX_EPOCH};

    #[test]
    fn a_binary_is_stale_once_a_source_is_newer() {
        let directory = tempfile::tempdir().unwrap();
        let (root, binary) = (directory.path(), directory.path().join("program"));
        fs::write(root.join("program.d"), format!("program: {}/a\\ b.rs\n", root.display()))
            .unwrap();
        for (seconds, expected) in [(1, false), (3, true)] {
            for (path, seconds) in [(&binary, 2), (&root.join("a b.rs"), seconds)] {
                let time = UNIX_EPOCH + Duration::from_secs(seconds);
                File::create(path).unwrap().set_modified(time).unwrap();
            }
            assert_eq!(super::is_stale(&binary), expected);
        }
    }
}
