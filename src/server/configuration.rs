//! Reads a node's configuration from its file and the command line.

use std::path::Path;

use config::{BrokerConfig, ConfigError, Pairs, properties};

use crate::listeners::canonical_hostname;
use crate::providers::{self, DIRECTORY_KEYS};

/// Receives warnings, which do not prevent startup. The caller adds [`config::warnings`].
pub(crate) type Warn<'a> = &'a mut dyn FnMut(String);

/// Loads a properties file and applies the command line's overrides.
pub(crate) fn load(
    file: &Path,
    settings: &[String],
    warn: Warn<'_>,
) -> Result<BrokerConfig, String> {
    let (text, overrides) = (text_of(file)?, overrides(settings)?);
    let mut pairs = parse(file, &text, warn)?;
    pairs.extend(overrides.clone());
    checked(resolve(&pairs, warn)?).map_err(|error| {
        let key = error.invalid_key().filter(|key| !overrides.contains_key(*key));
        match key.and_then(|key| properties::line_of(&text, key)) {
            Some(line) => format!("{}:{line}: {error}", file.display()),
            None => format!("{}: {error}", file.display()),
        }
    })
}

/// The settings of a properties file.
pub(crate) fn read(file: &Path, warn: Warn<'_>) -> Result<Pairs, String> {
    parse(file, &text_of(file)?, warn)
}

/// The settings of a properties file, with the placeholders of config providers replaced.
pub(crate) fn read_resolved(file: &Path, warn: Warn<'_>) -> Result<Pairs, String> {
    resolve(&read(file, warn)?, warn)
}

#[allow(clippy::disallowed_methods, reason = "this runs before the machines start")]
fn text_of(file: &Path) -> Result<String, String> {
    let shown = file.display();
    let bytes = std::fs::read(file).map_err(|error| format!("cannot read {shown}: {error}"))?;
    config::text::from_latin1(&bytes).map_err(|error| format!("{shown}: {error}"))
}

fn parse(file: &Path, text: &str, warn: Warn<'_>) -> Result<Pairs, String> {
    let entries =
        properties::entries(text).map_err(|error| format!("{}: {error}", file.display()))?;
    config::repeated_keys(&entries).into_iter().for_each(&mut *warn);
    let mut pairs: Pairs = entries.into_iter().collect();
    for (name, list) in pairs.iter_mut().filter(|(name, _)| DIRECTORY_KEYS.contains(&&name[..])) {
        *list = list.split(',').map(|it| stored_path(name, it, warn)).collect::<Vec<_>>().join(",");
    }
    Ok(pairs)
}

/// Earlier releases read every file as ISO-8859-1, and stored data under the misread name.
fn stored_path(name: &str, path: &str, warn: Warn<'_>) -> String {
    let misread: String = path.bytes().map(char::from).collect();
    let is_formatted = |path: &str| Path::new(path.trim()).join("meta.properties").exists();
    if is_formatted(path) || !is_formatted(&misread) {
        return path.to_owned();
    }
    warn(format!("{name}: using {misread:?}, which holds the data, in place of {path:?}"));
    misread
}

/// Replaces the placeholders of config providers.
pub(crate) fn resolve(pairs: &Pairs, warn: Warn<'_>) -> Result<Pairs, String> {
    providers::resolve(pairs, |name| std::env::var(name).ok(), warn)
}

/// Validates the settings, and uses this host's name for listeners without one.
pub(crate) fn checked(pairs: Pairs) -> Result<BrokerConfig, ConfigError> {
    // A misspelt key is a likely reason why another is missing.
    let hints = config::near_misses(&pairs);
    let explain = |error| hints.into_iter().fold(error, ConfigError::with_hint);
    let mut config = BrokerConfig::validated(pairs).map_err(explain)?;
    config.check_compaction_lag()?;
    config.set_default_host(canonical_hostname);
    Ok(config)
}

/// Parses `KEY=VALUE` arguments.
pub(crate) fn overrides(settings: &[String]) -> Result<Pairs, String> {
    let pair = |setting: &String| {
        let pair = setting.split_once('=');
        let pair = pair.map(|(key, value)| (key.trim().to_owned(), value.trim().to_owned()));
        pair.ok_or_else(|| format!("'{setting}' is not KEY=VALUE"))
    };
    settings.iter().map(pair).collect()
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "the test writes the files that it reads")]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn data_under_a_misread_directory_name_is_kept() {
        let directory = tempfile::tempdir().unwrap();
        let (root, file) = (directory.path().display(), directory.path().join("file"));
        fs::write(&file, format!("\u{feff}#\nlog.dirs={root}/é,{root}/ü")).unwrap();
        fs::create_dir(format!("{root}/Ã©")).unwrap();
        fs::write(format!("{root}/Ã©/meta.properties"), "").unwrap();
        let mut warnings = Vec::new();
        let pairs = read(&file, &mut |it| warnings.push(it)).unwrap();
        assert_eq!(pairs["log.dirs"], format!("{root}/Ã©,{root}/ü"));
        assert_eq!(warnings.len(), 1);
    }
}
