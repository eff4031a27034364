//! Finds the commit of a checkout, for the build script.
#![allow(clippy::disallowed_methods, reason = "this runs at build time")]

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

const DIGITS_MIN: usize = 7;
const DIGITS_SHOWN: usize = 12;

/// The abbreviated commit that is checked out in `root`. A repository around `root` does not count.
pub(crate) fn find(root: &Path) -> Option<String> {
    let id = git(root, &["rev-parse", "--verify", "HEAD"]).or_else(|| read_head(root))?;
    abbreviate(id.trim())
}

/// The existing files and directories that change when another commit is checked out. Cargo would
/// run the build script in every build if it watched a missing one.
pub(crate) fn inputs(root: &Path) -> Vec<PathBuf> {
    let locate = |name: &str| match git(root, &["rev-parse", "--git-path", name]) {
        Some(path) => root.join(path.trim_end()),
        None => root.join(".git").join(name),
    };
    let head = fs::read_to_string(locate("HEAD")).unwrap_or_default();
    // Other branches must not cause a build. A packed branch gets a file when it next moves.
    let branch = head.trim_end().strip_prefix("ref: ").map(locate);
    let branch = branch.map(|file| if file.exists() { file } else { locate("refs/heads") });
    let inputs = ["HEAD", "reftable"].map(locate).into_iter().chain(branch);
    inputs.filter(|it| it.exists()).collect()
}

/// The first digits of `id`, if it is a commit id.
pub(crate) fn abbreviate(id: &str) -> Option<String> {
    let is_id = id.len() >= DIGITS_MIN && id.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_id.then(|| id.chars().take(DIGITS_SHOWN).collect())
}

fn git(root: &Path, arguments: &[&str]) -> Option<String> {
    let output =
        Command::new("git").arg("--git-dir=.git").args(arguments).current_dir(root).output();
    String::from_utf8(output.ok().filter(|output| output.status.success())?.stdout).ok()
}

/// For a machine without Git: `cargo install --git` needs none, and the image is built from only
/// the references.
fn read_head(root: &Path) -> Option<String> {
    let read = |name: &str| fs::read_to_string(root.join(".git").join(name)).ok();
    let head = read("HEAD")?;
    let Some(branch) = head.trim_end().strip_prefix("ref: ") else { return Some(head) };
    read(branch).or_else(|| {
        let packed = read("packed-refs")?;
        let mut references = packed.lines().filter_map(|line| line.split_once(' '));
        references.find(|(_, name)| *name == branch).map(|(id, _)| id.to_owned())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: &str = "0123456789abcdef0123456789abcdef01234567";
    const OTHER: &str = "fedcba9876543210fedcba9876543210fedcba98";

    #[test]
    fn the_commit_is_read_from_the_references_alone() {
        let branch = ("HEAD", "ref: refs/heads/main\n".to_owned());
        let packed = |id| {
            ("packed-refs", format!("# sorted\n{OTHER} refs/heads/main2\n{id} refs/heads/main\n"))
        };
        let loose = ("refs/heads/main", format!("{ID}\n"));
        for (files, expected) in [
            (vec![("HEAD", format!("{ID}\n"))], Some("0123456789ab")),
            (vec![branch.clone(), loose, packed(OTHER)], Some("0123456789ab")),
            (vec![branch.clone(), packed(ID)], Some("0123456789ab")),
            (vec![branch], None),
            (vec![("HEAD", "not a commit\n".to_owned())], None),
            (vec![], None),
        ] {
            let root = tempfile::tempdir().unwrap();
            fs::create_dir_all(root.path().join(".git/refs/heads")).unwrap();
            for (name, text) in &files {
                fs::write(root.path().join(".git").join(name), text).unwrap();
            }
            assert_eq!(find(root.path()).as_deref(), expected, "{files:?}");
        }
    }

    #[test]
    #[ignore = "needs Git; `cargo xtask test` runs it"]
    fn a_worktree_has_its_own_commit_and_a_subdirectory_has_none() {
        let directory = tempfile::tempdir().unwrap();
        let [main, linked] = ["main", "linked"].map(|name| directory.path().join(name));
        fs::create_dir_all(main.join("archive")).unwrap();
        let run = |root: &Path, line: &str| {
            let mut git = Command::new("git");
            git.args(["-c", "user.name=test", "-c", "user.email=test@example.com"]);
            git.args(["-c", "commit.gpgsign=false"]);
            let output = git.args(line.split(' ')).current_dir(root).output().unwrap();
            assert!(output.status.success(), "{output:?}");
            String::from_utf8(output.stdout).unwrap()
        };
        run(&main, "init");
        run(&main, "commit --allow-empty --message=first");
        run(&main, "worktree add ../linked");
        run(&linked, "commit --allow-empty --message=second");

        for root in [&main, &linked] {
            assert_eq!(find(root).unwrap(), run(root, "rev-parse HEAD")[..DIGITS_SHOWN]);
        }
        assert_ne!(find(&main), find(&linked));
        assert!(inputs(&linked).iter().any(|path| path.ends_with("worktrees/linked/HEAD")));
        assert!(inputs(&linked).last().unwrap().ends_with("refs/heads/linked"));
        run(&main, "pack-refs --all");
        assert!(inputs(&linked).last().unwrap().ends_with("refs/heads"));
        assert_eq!(find(&main.join("archive")), None);
        assert!(inputs(&main.join("archive")).is_empty());
    }
}
