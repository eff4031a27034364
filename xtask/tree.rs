//! An in-memory copy of the source tree, so that checks can be tested on example trees.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::path::Path;

/// Build output, downloads and Git data. In a linked worktree, `.git` is a file.
const NAMES_SKIPPED: &[&str] = &["target", ".git", "node_modules", "__pycache__"];

/// Every text file of a tree, by its path from the root with `/` between names.
#[derive(Debug, Default)]
pub struct Tree {
    files: BTreeMap<String, String>,
    /// The paths of the files that are not UTF-8.
    binary_files: BTreeSet<String>,
}

impl Tree {
    /// Reads all UTF-8 files under `root`, except the paths that its `.gitignore` names exactly,
    /// such as the data of `corelane dev`.
    pub fn read(root: &Path) -> io::Result<Tree> {
        let patterns = fs::read_to_string(root.join(".gitignore")).unwrap_or_default();
        let ignored: Vec<_> = patterns.lines().filter_map(|it| it.strip_prefix('/')).collect();
        let mut tree = Tree::default();
        tree.read_directory(root, "", &ignored)?;
        Ok(tree)
    }

    /// Adds or replaces a file.
    pub fn insert(&mut self, path: &str, text: &str) {
        self.files.insert(path.to_owned(), text.to_owned());
    }

    /// The text of one file.
    pub fn text(&self, path: &str) -> Option<&str> {
        self.files.get(path).map(String::as_str)
    }

    /// Whether `path` names a text file, a binary file or a directory that has one.
    pub fn contains(&self, path: &str) -> bool {
        let mut paths = self.files.keys().chain(&self.binary_files);
        paths.any(|file| Path::new(file).starts_with(path))
    }

    /// All files, ordered by path.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.files.iter().map(|(path, text)| (path.as_str(), text.as_str()))
    }

    fn read_directory(
        &mut self,
        directory: &Path,
        prefix: &str,
        ignored: &[&str],
    ) -> io::Result<()> {
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            let Ok(name) = entry.file_name().into_string() else { continue };
            let path = format!("{prefix}{name}");
            if NAMES_SKIPPED.contains(&name.as_str()) || ignored.contains(&path.as_str()) {
                continue;
            }
            let kind = entry.file_type()?;
            if kind.is_dir() {
                self.read_directory(&entry.path(), &format!("{path}/"), ignored)?;
            } else if kind.is_file() {
                if let Ok(text) = String::from_utf8(fs::read(entry.path())?) {
                    self.files.insert(path, text);
                } else {
                    self.binary_files.insert(path);
                }
            }
        }
        Ok(())
    }
}
