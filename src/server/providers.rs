//! The placeholders of config providers in a node's properties, and the directories that they name.

use std::path::Path;

use config::Pairs;
use login::providers::Environment;

pub(crate) const DIRECTORY_KEYS: [&str; 3] = ["log.dir", "log.dirs", "metadata.log.dir"];

/// Replaces the placeholders of the providers in `config.providers`. As in Kafka, one that cannot
/// be resolved is kept, except as the name of a new directory.
/// [`config::check_security_settings`] rejects those in security settings.
pub(crate) fn resolve(
    pairs: &Pairs,
    environment: Environment,
    mut warn: impl FnMut(String),
) -> Result<Pairs, String> {
    let resolved = login::providers::resolve(pairs, environment, |name, cause| {
        warn(format!("{name}: cannot resolve a placeholder: {cause}"));
    })?;
    for name in DIRECTORY_KEYS {
        if let Some((original, value)) = pairs.get(name).zip(resolved.get(name)) {
            check_literal_directories(name, original, value)?;
        }
    }
    Ok(resolved)
}

/// Releases without providers stored data under the placeholder's own name.
fn check_literal_directories(name: &str, original: &str, resolved: &str) -> Result<(), String> {
    let holds_data = |path: &str| Path::new(path).join("meta.properties").exists();
    if let Some(path) = list(resolved).find(|it| config::has_placeholder(it) && !holds_data(it)) {
        return Err(format!(
            "{name}: no config provider has resolved the placeholder in {path}. Check \
             config.providers and the variable or file that it names"
        ));
    }
    let mut replaced = list(original).filter(|it| list(resolved).all(|other| other != *it));
    match replaced.find(|it| holds_data(it)) {
        Some(literal) => Err(format!(
            "{name} resolves to {resolved}, but a directory named {literal} holds data. Move that \
             directory to the resolved path"
        )),
        None => Ok(()),
    }
}

fn list(value: &str) -> impl Iterator<Item = &str> {
    value.split(',').map(str::trim).filter(|item| !item.is_empty())
}

#[cfg(test)]
#[allow(clippy::disallowed_methods)] // The tests write the providers' files.
mod tests {
    use super::*;

    #[test]
    fn a_directory_is_resolved_unless_its_literal_name_holds_data() {
        let directory = tempfile::tempdir().unwrap();
        let literal = directory.path().join("${e:SET}");
        std::fs::create_dir(&literal).unwrap();
        std::fs::write(literal.join("meta.properties"), "").unwrap();
        let log_dirs = |value: &str| {
            let text = format!(
                "config.providers=e
                 config.providers.e.class=org.apache.kafka.common.config.provider.\
                 EnvVarConfigProvider
                 log.dirs={value}"
            );
            let pairs = config::parse_properties(text.as_bytes()).unwrap();
            resolve(&pairs, |_| Some("value".to_owned()), drop).map(|it| it["log.dirs"].clone())
        };
        assert_eq!(log_dirs("/data/${e:SET}").as_deref(), Ok("/data/value"));
        let error = log_dirs(&format!("/data,{}", literal.display())).unwrap_err();
        assert!(error.contains("holds data"), "{error}");
    }

    #[test]
    fn an_unresolved_placeholder_names_only_a_directory_that_already_holds_data() {
        let directory = tempfile::tempdir().unwrap();
        let literal = directory.path().join("${env:DATA}");
        let pairs = Pairs::from([("log.dirs".to_owned(), literal.display().to_string())]);
        let error = resolve(&pairs, |_| None, drop).unwrap_err();
        assert!(error.contains("no config provider has resolved"), "{error}");
        std::fs::create_dir(&literal).unwrap();
        std::fs::write(literal.join("meta.properties"), "").unwrap();
        assert_eq!(resolve(&pairs, |_| None, drop), Ok(pairs));
    }
}
