//! Named client properties in the user's configuration directory.
//!
//! `profiles/NAME.properties` is an ordinary file of client properties, and the file `profile` has
//! the name of the selected one.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{self, Path, PathBuf};

use base::SortedSet;
use config::Pairs;
use config::properties::escape;

use crate::error::{Error, Result, fatal};
use crate::librdkafka::{LITERAL_KEYS, SYSTEM_AUTHORITIES};
use crate::text::read_text;

const EXTENSION: &str = ".properties";
const NAME_BYTES_MAX: usize = 100;

/// A user's profiles.
#[derive(Debug)]
pub struct Profiles {
    /// `None` without a home directory.
    root: Option<PathBuf>,
}

impl Profiles {
    /// Those in `$XDG_CONFIG_HOME/corelane`, or else in `~/.config/corelane`.
    pub fn of_user() -> Self {
        let named = std::env::var_os("XDG_CONFIG_HOME").map(PathBuf::from);
        let named = named.filter(|path| path.is_absolute());
        let base = named.or_else(|| Some(std::env::home_dir()?.join(".config")));
        Self { root: base.map(|base| base.join("corelane")) }
    }

    /// Those in this directory.
    pub fn in_directory(root: &Path) -> Self {
        Self { root: Some(root.to_owned()) }
    }

    /// The names of all profiles.
    pub fn names(&self) -> Result<SortedSet<String>> {
        let directory = self.root()?.join("profiles");
        let entries = match fs::read_dir(&directory) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(SortedSet::new()),
            entries => entries.map_err(|error| cannot("list", &directory, &error))?,
        };
        let files = entries.flatten().filter_map(|entry| entry.file_name().into_string().ok());
        let names = files.filter_map(|file| Some(file.strip_suffix(EXTENSION)?.to_owned()));
        Ok(names.filter(|name| is_valid(name)).collect())
    }

    /// The file of a profile, which need not exist.
    pub fn path(&self, name: &str) -> Result<PathBuf> {
        if !is_valid(name) {
            return Err(fatal(format!(
                "a profile's name has up to {NAME_BYTES_MAX} letters, digits, '.', '_' and '-', \
                 and starts with a letter or digit, unlike {name:?}"
            )));
        }
        Ok(self.root()?.join("profiles").join(format!("{name}{EXTENSION}")))
    }

    /// The file of an existing profile.
    pub fn existing(&self, name: &str) -> Result<PathBuf> {
        let missing =
            || fatal(format!("profile {name:?} does not exist; see `corelane profile list`"));
        Some(self.path(name)?).filter(|path| path.exists()).ok_or_else(missing)
    }

    /// The profile for commands that name no cluster.
    pub fn selected(&self) -> Result<Option<String>> {
        let path = self.root.as_ref().map(|root| root.join("profile"));
        let Some(path) = path.filter(|path| path.exists()) else { return Ok(None) };
        let name = read_text(&path)?.trim().to_owned();
        Ok(Some(name).filter(|name| !name.is_empty()))
    }

    /// Selects an existing profile, or none.
    pub fn select(&self, name: Option<&str>) -> Result<()> {
        name.map(|name| self.existing(name)).transpose()?;
        replace(&self.root()?.join("profile"), &format!("{}\n", name.unwrap_or_default()))
    }

    /// Creates or replaces a profile. The paths of its stores become absolute, so that it works in
    /// any directory.
    pub fn save(&self, name: &str, properties: &Pairs) -> Result<()> {
        let line = |(key, value): (&String, &String)| {
            let is_path = [".location", ".keytab"].iter().any(|suffix| key.ends_with(suffix))
                && !config::has_placeholder(value)
                && !(key.ends_with(".ca.location") && value.trim() == SYSTEM_AUTHORITIES);
            // Only Java's syntax has the colon, so escapes always apply after it.
            let separator = if LITERAL_KEYS.contains(&key.as_str()) { ':' } else { '=' };
            let absolute = is_path.then(|| absolute(value.trim())).flatten();
            let value = escape(absolute.as_ref().unwrap_or(value), false);
            format!("{}{separator}{value}\n", escape(key, true))
        };
        replace(&self.path(name)?, &String::from_iter(properties.iter().map(line)))
    }

    /// Deletes a profile, and its selection.
    pub fn delete(&self, name: &str) -> Result<()> {
        let path = self.existing(name)?;
        if self.selected()?.as_deref() == Some(name) {
            self.select(None)?;
        }
        fs::remove_file(&path).map_err(|error| cannot("delete", &path, &error))
    }

    fn root(&self) -> Result<&Path> {
        self.root.as_deref().ok_or_else(|| fatal("profiles need HOME or XDG_CONFIG_HOME"))
    }
}

fn is_valid(name: &str) -> bool {
    name.len() <= NAME_BYTES_MAX
        && name.starts_with(|it: char| it.is_ascii_alphanumeric())
        && name.chars().all(|it| it.is_ascii_alphanumeric() || "._-".contains(it))
}

fn absolute(path: &str) -> Option<String> {
    path::absolute(path).ok()?.into_os_string().into_string().ok()
}

/// Only the user can read the file, and no reader sees a part of it.
fn replace(path: &Path, text: &str) -> Result<()> {
    let temporary = path.with_added_extension(format!("{}.tmp", std::process::id()));
    let write = || {
        DirBuilder::new().recursive(true).mode(0o700).create(path.parent().unwrap_or(path))?;
        let mut file = File::options().write(true).create_new(true).mode(0o600).open(&temporary)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        fs::rename(&temporary, path)
    };
    write().map_err(|error| {
        let _ = fs::remove_file(&temporary);
        cannot("write", path, &error)
    })
}

fn cannot(verb: &str, path: &Path, cause: &io::Error) -> Error {
    fatal(format!("cannot {verb} {}: {cause}", path.display()))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_saved_profile_is_private_and_keeps_its_values() {
        let directory = tempfile::tempdir().unwrap();
        let profiles = Profiles::in_directory(&directory.path().join("new"));
        let pairs = [("a b=c", " =\\\n\"pä𝄞\" "), ("a.location", "${env:A}"), ("b.location", "ca")];
        let mut pairs = Pairs::from(pairs.map(|(key, value)| (key.into(), value.into())));
        profiles.save("p", &pairs).unwrap();
        let path = profiles.existing("p").unwrap();
        let store = std::env::current_dir().unwrap().join("ca");
        pairs.insert("b.location".into(), store.display().to_string());
        assert_eq!(crate::read_properties(&path), Ok(pairs));
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);

        profiles.select(Some("p")).unwrap();
        assert_eq!(profiles.names(), Ok(["p".to_owned()].into()));
        profiles.delete("p").unwrap();
        assert_eq!((profiles.selected(), profiles.names()), (Ok(None), Ok([].into())));
    }
}
