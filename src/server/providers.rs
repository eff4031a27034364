//! Config providers (KIP-421): `${alias:key}` and `${alias:path:key}` in the properties file.

use std::path::{Component, Path};

use config::Pairs;
use regex::{Captures, Regex};

const PLACEHOLDER: &str = r"\$\{(?<alias>[^:}]*):(?:(?<path>[^:}]*):)?(?<key>[^}]*)\}";
const PACKAGE: &str = "org.apache.kafka.common.config.provider.";
const ALLOWED_CLASSES: &str = "org.apache.kafka.automatic.config.providers";
pub(crate) const DIRECTORY_KEYS: [&str; 3] = ["log.dir", "log.dirs", "metadata.log.dir"];

type Environment = fn(&str) -> Option<String>;

/// Replaces the placeholders of the providers in `config.providers`. As in Kafka, one that cannot
/// be resolved is kept, except as the name of a new directory.
/// [`config::check_security_settings`] rejects those in security settings.
pub(crate) fn resolve(
    pairs: &Pairs,
    environment: Environment,
    mut warn: impl FnMut(String),
) -> Result<Pairs, String> {
    let aliases = pairs.get("config.providers").map_or("", String::as_str);
    for alias in list(aliases) {
        if let Some(class) = (Provider { pairs, alias, environment }).setting("class") {
            let java = tls::SystemProperties::from_variables(&environment)?;
            if java.lists(ALLOWED_CLASSES, class) == Some(false) {
                return Err(format!("the config provider {class} is not in -D{ALLOWED_CLASSES}"));
            }
        }
    }
    let placeholder = Regex::new(PLACEHOLDER).expect("the pattern is valid");
    let mut resolved = Pairs::new();
    for (name, original) in pairs {
        let value = placeholder.replace_all(original, |found: &Captures<'_>| {
            let provider = Provider { pairs, alias: &found["alias"], environment };
            let path = found.name("path").map_or("", |path| path.as_str());
            let value = match list(aliases).any(|alias| alias == provider.alias) {
                true => provider.get(path, &found["key"]),
                false => Err("its provider is not in config.providers".to_owned()),
            };
            value.unwrap_or_else(|cause| {
                warn(format!("{name}: cannot resolve a placeholder: {cause}"));
                found[0].to_owned()
            })
        });
        if DIRECTORY_KEYS.contains(&name.as_str()) {
            check_literal_directories(name, original, &value)?;
        }
        resolved.insert(name.clone(), value.into_owned());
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

struct Provider<'a> {
    pairs: &'a Pairs,
    alias: &'a str,
    environment: Environment,
}

impl Provider<'_> {
    fn get(&self, path: &str, key: &str) -> Result<String, String> {
        let class = self.setting("class");
        let class =
            class.ok_or_else(|| format!("config.providers.{}.class is not set", self.alias))?;
        match class.strip_prefix(PACKAGE) {
            Some("EnvVarConfigProvider") if path.is_empty() => self.variable(key),
            Some("EnvVarConfigProvider") => Err("a variable has no path".to_owned()),
            Some("FileConfigProvider") => {
                let text = self.read(Path::new(path))?;
                let entries = config::properties::entries(text.trim_start_matches('\u{feff}'));
                let entries = entries.map_err(|error| format!("{path}: {error}"))?;
                let value = Pairs::from_iter(entries).remove(key);
                value.ok_or_else(|| format!("{path} has no key {key}"))
            }
            Some("DirectoryConfigProvider") => self.read(&Path::new(path).join(key)),
            _ => Err(format!("the Java class {class} cannot be loaded")),
        }
    }

    fn setting(&self, name: &str) -> Option<&str> {
        self.pairs.get(&format!("config.providers.{}.{name}", self.alias)).map(|it| it.trim())
    }

    fn variable(&self, name: &str) -> Result<String, String> {
        let pattern = format!("^(?:{})$", self.setting("param.allowlist.pattern").unwrap_or(".*"));
        let allowed =
            Regex::new(&pattern).map_err(|error| format!("allowlist.pattern: {error}"))?;
        if !allowed.is_match(name) {
            return Err(format!("{name} does not match allowlist.pattern"));
        }
        (self.environment)(name).ok_or_else(|| format!("the variable {name} is not set"))
    }

    fn read(&self, path: &Path) -> Result<String, String> {
        if let Some(allowed) = self.setting("param.allowed.paths").filter(|it| !it.is_empty())
            && (path.components().any(|part| part == Component::ParentDir)
                || !list(allowed).any(|allowed| path.starts_with(allowed)))
        {
            return Err(format!("{} is outside allowed.paths", path.display()));
        }
        std::fs::read_to_string(path).map_err(|error| format!("{}: {error}", path.display()))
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
    fn placeholders_resolve_or_fail_with_their_cause() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().to_str().unwrap();
        std::fs::write(format!("{root}/secrets"), "key=pä€").unwrap();
        std::fs::create_dir(format!("{root}/${{e:SET}}")).unwrap();
        std::fs::write(format!("{root}/${{e:SET}}/meta.properties"), "").unwrap();
        let providers = format!(
            "config.providers=e, f,d,vault
             config.providers.e.class={PACKAGE}EnvVarConfigProvider
             config.providers.e.param.allowlist.pattern=(UN)?SET
             config.providers.f.class={PACKAGE}FileConfigProvider
             config.providers.d.class={PACKAGE}DirectoryConfigProvider
             config.providers.d.param.allowed.paths={root}
             config.providers.vault.class=com.example.Vault"
        );
        for (key, value, expected) in [
            ("ssl.key.password", "${e:SET}-${f:ROOT/secrets:key}", Ok("value-pä€")),
            ("ssl.key.password", "${d:ROOT:secrets}", Ok("key=pä€")),
            ("broker.rack", "${e:UNSET}", Err("UNSET is not set")),
            ("log.dirs", "/data/${e:SET}", Ok("/data/value")),
            ("log.dirs", "/data,ROOT/${e:SET}", Err("holds data")),
            ("ssl.key.password", "${e:SETS}", Err("allowlist.pattern")),
            ("ssl.key.password", "${f:ROOT/secrets:other}", Err("has no key other")),
            ("ssl.key.password", "${d:ROOT/..:secrets}", Err("outside allowed.paths")),
            ("ssl.key.password", "${vault:a:b}", Err("com.example.Vault")),
            ("super.users", "${env:SET}", Err("not in config.providers")),
        ] {
            let mut pairs = config::parse_properties(providers.as_bytes()).unwrap();
            pairs.insert(key.to_owned(), value.replace("ROOT", root));
            let (environment, mut warning): (Environment, _) =
                (|it| (it != "UNSET").then(|| "value".to_owned()), None);
            let result = resolve(&pairs, environment, |it| warning = Some(it));
            assert!(warning.is_none() || result == Ok(pairs), "an unresolved value is kept");
            match (warning.map_or(result, Err), expected) {
                (Ok(pairs), Ok(expected)) => assert_eq!(pairs[key], expected),
                (Err(error), Err(cause)) => assert!(error.contains(cause), "{error}"),
                (result, _) => panic!("{value}: {result:?}"),
            }
        }
    }

    #[test]
    fn a_jvm_option_limits_the_providers() {
        let environment: Environment = |name| {
            let option = format!("-D{ALLOWED_CLASSES}={PACKAGE}EnvVarConfigProvider");
            (name == "KAFKA_OPTS").then_some(option)
        };
        for (class, is_allowed) in [("EnvVar", true), ("File", false)] {
            let text = format!(
                "config.providers=p\nconfig.providers.p.class={PACKAGE}{class}ConfigProvider"
            );
            let pairs = config::parse_properties(text.as_bytes()).unwrap();
            assert_eq!(resolve(&pairs, environment, drop).is_ok(), is_allowed);
        }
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
