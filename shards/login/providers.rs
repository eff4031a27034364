//! Config providers (KIP-421): `${alias:key}` and `${alias:path:key}` in the properties of a node
//! or a client.

use std::path::{Component, Path};

use config::Pairs;
use regex::{Captures, Regex};

const PLACEHOLDER: &str = r"\$\{(?<alias>[^:}]*):(?:(?<path>[^:}]*):)?(?<key>[^}]*)\}";
const PACKAGE: &str = "org.apache.kafka.common.config.provider.";
const ALLOWED_CLASSES: &str = "org.apache.kafka.automatic.config.providers";

/// Looks up an environment variable.
pub type Environment = fn(&str) -> Option<String>;

/// Replaces the placeholders of the providers in `config.providers`. As in Kafka, one that cannot
/// be resolved is kept. `unresolved` then gets its key and the cause.
///
/// # Errors
/// If a JVM option forbids a provider.
pub fn resolve(
    pairs: &Pairs,
    environment: Environment,
    mut unresolved: impl FnMut(&str, String),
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
                unresolved(name, cause);
                found[0].to_owned()
            })
        });
        resolved.insert(name.clone(), value.into_owned());
    }
    Ok(resolved)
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
                let entries = config::properties::entries(&text);
                let entries = entries.map_err(|error| format!("{path}: {error}"))?;
                let value = Pairs::from_iter(entries).remove(key);
                value.ok_or_else(|| format!("{path} has no key {key}"))
            }
            // Kafka keeps the line end that an editor adds, which no secret has.
            Some("DirectoryConfigProvider") => {
                Ok(self.read(&Path::new(path).join(key))?.trim_end_matches('\n').to_owned())
            }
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
        text_file::read(path).map_err(|error| format!("{}: {error}", path.display()))
    }
}

fn list(value: &str) -> impl Iterator<Item = &str> {
    value.split(',').map(str::trim).filter(|item| !item.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn placeholders_resolve_or_fail_with_their_cause() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().to_str().unwrap();
        std::fs::write(format!("{root}/secrets"), "\u{feff}key=pä€\r\n").unwrap();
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
            let result = resolve(&pairs, environment, |_, cause| warning = Some(cause));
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
            assert_eq!(resolve(&pairs, environment, |_, _| {}).is_ok(), is_allowed);
        }
    }
}
