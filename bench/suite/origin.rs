//! Identifies the code that a run of the suite measures.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::UNIX_EPOCH;

use harness::workspace_root;

use super::store::Measurement;

/// The directories of `target` that identify a build.
const BUILDS: [&str; 4] = ["release", "dist", "pgo", "sim"];
/// The length of a commit id in the results.
const DIGITS: usize = 8;
/// The placeholder for a commit that cannot be determined.
pub(super) const UNKNOWN: &str = "unknown";

/// An empty result of a run that starts now. It has a `binary` if it measures Corelane, and a
/// `build` if the user has named it.
pub(super) fn of_run(machine: String, binary: Option<PathBuf>, build: Option<&str>) -> Measurement {
    let chosen = env::var_os("CORELANE_BIN").map(PathBuf::from);
    let build = build_name(build, chosen.as_deref()).map(|name| format!("+{name}"));
    let commit = commit(binary.or(chosen).as_deref()) + &build.unwrap_or_default();
    let run = UNIX_EPOCH.elapsed().ok().map(|it| it.as_secs());
    Measurement { machine, commit, run, ..Measurement::default() }
}

/// The name of the build, if it is known. `chosen` is `CORELANE_BIN`.
fn build_name<'a>(given: Option<&'a str>, chosen: Option<&Path>) -> Option<&'a str> {
    let by_path = match chosen {
        Some(binary) => {
            BUILDS.into_iter().find(|name| binary.parent().is_some_and(|it| it.ends_with(name)))
        }
        None => Some("release"),
    };
    given.or(by_path)
}

/// The commit that `binary` was built from, or the checkout's if there is no binary.
fn commit(binary: Option<&Path>) -> String {
    let id = match binary {
        Some(binary) => stdout(Command::new(binary).arg("--version"))
            .and_then(|version| commit_in_version(&version).map(str::to_owned)),
        None => {
            stdout(Command::new("git").args(["rev-parse", "HEAD"]).current_dir(workspace_root()))
        }
    };
    id.map_or(UNKNOWN.to_owned(), |id| id.chars().take(DIGITS).collect())
}

fn stdout(command: &mut Command) -> Option<String> {
    String::from_utf8(command.output().ok().filter(|output| output.status.success())?.stdout).ok()
}

fn commit_in_version(version: &str) -> Option<&str> {
    version.split_once("(commit ")?.1.split([',', ')']).next()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_result_names_the_build_that_ran() {
        for (given, chosen, expected) in [
            (None, None, Some("release")),
            (None, Some("target/pgo/corelane"), Some("pgo")),
            (None, Some("/usr/bin/corelane"), None),
            (Some("quick"), Some("target/sim/corelane"), Some("quick")),
        ] {
            assert_eq!(build_name(given, chosen.map(Path::new)), expected, "{chosen:?}");
        }
    }

    #[test]
    fn a_binary_names_its_own_commit() {
        for (version, expected) in [
            ("corelane 0.3.0 (commit 0d44f1b67d6e, features azure,gcs)\n", Some("0d44f1b67d6e")),
            ("corelane 0.1.0\n", None),
        ] {
            assert_eq!(commit_in_version(version), expected);
        }
    }

    #[test]
    fn a_binary_without_a_commit_does_not_get_that_of_the_checkout() {
        assert_eq!(commit(Some(Path::new("true"))), "unknown");
    }
}
