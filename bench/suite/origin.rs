//! Identifies the code that a run of the suite measures.

use std::path::Path;
use std::process::Command;

use harness::workspace_root;

/// The length of a commit id in the results.
const DIGITS: usize = 8;
/// The placeholder for a commit that cannot be determined.
pub(super) const UNKNOWN: &str = "unknown";

/// The commit that `binary` was built from, or the checkout's if there is no binary.
pub(super) fn commit(binary: Option<&Path>) -> String {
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
