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
    if env::var_os("CI").is_some() {
        // CI builds nothing twice, and panics still report their file and line.
        command.env("CARGO_INCREMENTAL", "0").env("CARGO_PROFILE_DEV_DEBUG", "0");
    }
    // Java 17 takes its character set from the locale, and a minimal system has none.
    command.env("LC_ALL", "C.UTF-8").current_dir(workspace_root());
    command
}

/// The binary to test: `CORELANE_BIN`, or that of the profile `sim`.
///
/// # Errors
/// The file does not exist.
pub fn corelane_binary() -> Result<PathBuf, String> {
    let built = workspace_root().join("target/sim/corelane");
    let binary = env::var_os("CORELANE_BIN").map_or(built, PathBuf::from);
    if !binary.is_file() {
        let (path, build) = (binary.display(), "cargo xtask test --only build");
        return Err(format!("{path} is missing: run `{build}`, or set CORELANE_BIN"));
    }
    Ok(binary)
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
