//! Chooses the tests that a set of changed files can affect.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::Command;

use crate::tidy::crates::Crates;
use crate::tree::Tree;

/// Says which crates and files each group of tests covers.
const TABLE: &str = "xtask/test/coverage.txt";
/// The package of the black-box tests, and the directory of its modules.
const BLACKBOX: &str = "blackbox";
const CASES: &str = "tests/blackbox/cases/";

type Names = BTreeSet<String>;

/// The tests to run, out of all.
#[derive(Debug, Default)]
pub(super) struct Selection {
    /// The crates whose own tests run.
    pub(super) crates: Names,
    /// The modules of the black-box tests that run.
    pub(super) modules: Names,
    pub(super) crates_left_out: Names,
    pub(super) modules_left_out: Names,
    /// A changed file that can affect every test, such as `Cargo.lock`.
    pub(super) global_change: Option<String>,
}

/// The paths that differ between `commit` and the working tree, including untracked files.
pub(super) fn files(root: &Path, commit: &str) -> Result<Names, String> {
    let git = |arguments: &[&str]| {
        let output = Command::new("git").args(arguments).current_dir(root).output();
        let output = output.map_err(|error| format!("--changed needs git: {error}"))?;
        if !output.status.success() {
            let cause = String::from_utf8_lossy(&output.stderr);
            return Err(format!("cannot compare with {commit:?}: {}", cause.trim()));
        }
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    };
    let tracked =
        git(&["diff", "--name-only", "--no-renames", "-z", "--end-of-options", commit, "--"])?;
    let untracked = git(&["ls-files", "--others", "--exclude-standard", "-z"])?;
    Ok((tracked + &untracked).split_terminator('\0').map(str::to_owned).collect())
}

/// Selects the tests of the crates that contain `changed` files, and of their dependants.
pub(super) fn select(tree: &Tree, changed: &Names) -> Selection {
    let crates = Crates::read(tree, &mut Vec::new());
    let table = Table::read(tree);
    let mut selection = Selection::default();
    let mut affected = Names::new();
    for path in changed {
        let is_listed = table.values().any(|subjects| names_file(subjects, path));
        match (module_of(path), crate_of(&crates, path)) {
            (Some(module), _) => drop(selection.modules.insert(module.to_owned())),
            (None, Some(name)) => drop(affected.insert(name.to_owned())),
            (None, None) if is_listed => {}
            (None, None) => selection.global_change = Some(path.clone()),
        }
    }
    if selection.global_change.is_some() {
        affected.extend(crates.packages.keys().cloned());
    }
    add_dependants(&mut affected, crates.packages.iter().map(|(n, it)| (n, &it.dependencies)));
    let is_covered = |kind: &str, name: &str| {
        table.subjects(kind, name).is_some_and(|subjects| {
            !subjects.is_disjoint(&affected) || changed.iter().any(|it| names_file(subjects, it))
        })
    };

    for (name, package) in crates.packages.iter().filter(|(name, _)| *name != BLACKBOX) {
        // A dependency of a crate's tests does not affect the crate's dependants.
        let runs = affected.contains(name)
            || !package.dev_dependencies.is_disjoint(&affected)
            || is_covered("crate", name);
        let names = if runs { &mut selection.crates } else { &mut selection.crates_left_out };
        names.insert(name.clone());
    }
    let runs = affected.contains(BLACKBOX);
    if runs { &mut selection.crates } else { &mut selection.crates_left_out }
        .insert(BLACKBOX.to_owned());

    let imports = module_imports(tree);
    add_dependants(&mut selection.modules, imports.iter());
    selection.modules.retain(|module| imports.contains_key(module));
    for module in imports.keys() {
        // A module that the table lacks always runs.
        let is_unlisted = table.subjects("cases", module).is_none();
        if affected.contains(BLACKBOX) || is_unlisted || is_covered("cases", module) {
            selection.modules.insert(module.clone());
        } else if !selection.modules.contains(module) {
            selection.modules_left_out.insert(module.clone());
        }
    }
    selection
}

/// The subjects of each line of [`TABLE`], by the words before its colon.
struct Table(BTreeMap<String, Names>);

impl Table {
    fn read(tree: &Tree) -> Self {
        let lines = tree.text(TABLE).unwrap_or_default().lines().filter(|it| !it.starts_with('#'));
        let rows = lines.filter_map(|line| line.split_once(':')).map(|(tests, subjects)| {
            (tests.to_owned(), subjects.split_whitespace().map(str::to_owned).collect())
        });
        Self(rows.collect())
    }

    fn subjects(&self, kind: &str, name: &str) -> Option<&Names> {
        self.0.get(&format!("{kind} {name}"))
    }

    fn values(&self) -> impl Iterator<Item = &Names> {
        self.0.values()
    }
}

/// A subject that starts with a slash is a file or a directory.
fn names_file(subjects: &Names, path: &str) -> bool {
    let mut paths = subjects.iter().filter_map(|subject| subject.strip_prefix('/'));
    paths.any(|listed| Path::new(path).starts_with(listed))
}

/// The innermost crate whose directory contains `path`.
fn crate_of<'a>(crates: &'a Crates, path: &str) -> Option<&'a str> {
    let directories = crates.packages.iter().map(|(name, package)| {
        (package.manifest_path.trim_end_matches("Cargo.toml"), name.as_str())
    });
    directories.filter(|(directory, _)| path.starts_with(directory)).max().map(|(_, name)| name)
}

/// The module of the black-box tests that contains `path`.
fn module_of(path: &str) -> Option<&str> {
    path.strip_prefix(CASES)?.split(['/', '.']).next().filter(|name| *name != "main")
}

/// Each module of the black-box tests, with the words of the paths by which it refers to others.
fn module_imports(tree: &Tree) -> BTreeMap<String, Names> {
    let mut imports: BTreeMap<String, Names> = BTreeMap::new();
    for (path, text) in tree.iter() {
        let Some(module) = module_of(path) else { continue };
        let words = imports.entry(module.to_owned()).or_default();
        for rest in ["crate::", "super::"].iter().flat_map(|start| text.split(start).skip(1)) {
            let is_separator = |c: char| !c.is_alphanumeric() && c != '_';
            let (group, _) = rest.split_once(';').unwrap_or((rest, ""));
            let count = if rest.starts_with('{') { usize::MAX } else { 1 };
            words.extend(group.split(is_separator).take(count).map(str::to_owned));
        }
    }
    imports
}

/// Adds every name that depends on one of `names`, directly or not.
fn add_dependants<'a>(
    names: &mut Names,
    graph: impl Iterator<Item = (&'a String, &'a Names)> + Clone,
) {
    while let Some((dependant, _)) =
        graph.clone().find(|(name, uses)| !names.contains(*name) && !uses.is_disjoint(names))
    {
        names.insert(dependant.clone());
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::workspace_root;

    fn example() -> Tree {
        let mut tree = Tree::default();
        for (directory, name, dependencies, for_tests) in [
            ("src/base", "base", "", ""),
            ("src/log", "log", "base = 1", "fake = 1"),
            ("src/group", "group", "base = 1", ""),
            ("src/server", "server", "log = 1\ngroup = 1", ""),
            ("tests/fake", "fake", "", ""),
            ("tests/blackbox", "blackbox", "base = 1", "fake = 1"),
        ] {
            let manifest = format!(
                "[package]\nname = '{name}'\n[dependencies]\n{dependencies}\n\
                 [dev-dependencies]\n{for_tests}"
            );
            tree.insert(&format!("{directory}/Cargo.toml"), &manifest);
        }
        tree.insert("tests/blackbox/cases/main.rs", "");
        tree.insert("tests/blackbox/cases/logs.rs", "");
        tree.insert("tests/blackbox/cases/groups/mod.rs", "use crate::{\n    logs,\n};");
        tree.insert("tests/blackbox/cases/smoke.rs", "fn f() { crate::groups::join(logs); }");
        let table = "static: /docs\ncrate log: /docs/recovery.md\n\
                     cases logs: log\ncases groups: group /deploy\ncases smoke: server";
        tree.insert(TABLE, table);
        tree
    }

    #[test]
    fn changed_files_select_their_tests_and_those_of_their_dependants() {
        let all = "base blackbox fake group log server";
        for (changed, crates, modules) in [
            ("", "", ""),
            ("src/server/lib.rs", "server", "smoke"),
            ("src/log/lib.rs", "log server", "logs smoke"),
            ("src/base/lib.rs", "base blackbox group log server", "groups logs smoke"),
            ("tests/fake/lib.rs", "fake log", ""),
            ("tests/blackbox/cases/smoke.rs", "", "smoke"),
            ("tests/blackbox/cases/groups/table.txt", "", "groups smoke"),
            ("tests/blackbox/cases/logs.rs", "", "groups logs smoke"),
            ("tests/blackbox/cases/deleted.rs", "", ""),
            ("tests/blackbox/cases/main.rs", "blackbox", "groups logs smoke"),
            ("tests/blackbox/golden/output.txt", "blackbox", "groups logs smoke"),
            ("docs/install.md", "", ""),
            ("docs/recovery.md deploy/unit", "log", "groups"),
            ("docs.txt", all, "groups logs smoke"),
            ("Cargo.lock", all, "groups logs smoke"),
        ] {
            let selection =
                select(&example(), &changed.split_whitespace().map(Into::into).collect());
            let text = |names: &Names| Vec::from_iter(names.clone()).join(" ");
            let selected = (text(&selection.crates), text(&selection.modules));
            assert_eq!(selected, (crates.to_owned(), modules.to_owned()), "{changed}");
            let rest = &selection.modules_left_out;
            assert!(rest.is_disjoint(&selection.modules), "{changed}");
            assert_eq!(rest.len() + selection.modules.len(), 3, "{changed}");
            assert_eq!(selection.crates.len() + selection.crates_left_out.len(), 6, "{changed}");
        }
    }

    #[test]
    fn the_table_lists_every_module_and_only_what_exists() {
        let tree = Tree::read(&workspace_root()).unwrap();
        let (table, crates) = (Table::read(&tree), Crates::read(&tree, &mut Vec::new()));
        let listed: Vec<_> = table.0.keys().filter_map(|it| it.strip_prefix("cases ")).collect();
        assert_eq!(listed, Vec::from_iter(module_imports(&tree).keys()), "update {TABLE}");
        let tested = table.0.keys().filter_map(|it| it.strip_prefix("crate "));
        for subject in table.values().flatten().map(String::as_str).chain(tested) {
            let exists = match subject.strip_prefix('/') {
                Some(path) => tree.contains(path),
                None => crates.packages.contains_key(subject),
            };
            assert!(exists, "{TABLE} names {subject}");
        }
    }

    #[test]
    fn committed_uncommitted_renamed_and_new_files_count_as_changed() {
        let directory = tempfile::tempdir().unwrap();
        let script = "git init && git config user.name test && git config user.email t@example.com \
            && git config commit.gpgsign false && echo ignored > .gitignore \
            && for name in same committed edited old; do echo $name > $name; done \
            && git add . && git commit -m first && echo more >> committed && git commit -am second \
            && echo more >> edited && git mv old renamed && touch ignored";
        let output = Command::new("sh").args(["-c", script]).current_dir(&directory).output();
        assert!(output.as_ref().unwrap().status.success(), "{output:?}");
        fs::write(directory.path().join("new é"), "").unwrap();

        let since = |commit| files(directory.path(), commit).map(Vec::from_iter);
        assert_eq!(since("HEAD").unwrap(), ["edited", "new é", "old", "renamed"]);
        assert_eq!(since("HEAD~").unwrap(), ["committed", "edited", "new é", "old", "renamed"]);
        for wrong in ["edited", "--stat"] {
            assert!(since(wrong).unwrap_err().contains("cannot compare with"), "{wrong}");
        }
    }
}
