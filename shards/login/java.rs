//! Java system properties, as operators pass them to Kafka's start script.

use std::collections::BTreeMap;

use sasl::jaas::{self, Module};

/// In the order in which they reach the JVM: a later one wins.
const VARIABLES: [&str; 3] = ["JAVA_TOOL_OPTIONS", "KAFKA_OPTS", "EXTRA_ARGS"];
pub(crate) const CHECK_REVOCATION: &str = "com.sun.net.ssl.checkRevocation";
pub(crate) const JAAS_FILE: &str = "java.security.auth.login.config";

pub(crate) struct SystemProperties(BTreeMap<String, String>);

impl SystemProperties {
    pub(crate) fn from_environment() -> Self {
        Self::parse(&VARIABLES.map(|name| std::env::var(name).unwrap_or_default()).join(" "))
    }

    /// Takes the `-DKEY=VALUE` words.
    pub(crate) fn parse(options: &str) -> Self {
        let words = options.split_whitespace();
        let pairs = words.filter_map(|word| word.strip_prefix("-D")?.split_once('='));
        Self(pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect())
    }

    pub(crate) fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key).map(String::as_str)
    }

    /// The first of these sections in the JAAS file; `None` without a file.
    pub(crate) fn jaas_section(&self, names: &[&str]) -> Result<Option<Vec<Module>>, String> {
        let Some(path) = self.get(JAAS_FILE) else { return Ok(None) };
        let path = path.trim_start_matches('=').trim_start_matches("file:");
        let read = || {
            let text = std::fs::read_to_string(path).map_err(|error| error.to_string())?;
            let mut sections = jaas::parse_file(&text)?;
            let modules = names.iter().find_map(|name| sections.remove(*name));
            let mut modules = modules.ok_or(format!("no section {}", names.join(" or ")))?;
            for (key, value) in modules.iter_mut().flat_map(|module| &mut module.options) {
                *value =
                    self.expand(value).ok_or(format!("{key} uses an unset system property"))?;
            }
            Ok(Some(modules))
        };
        read().map_err(|error: String| format!("JAAS file {path}: {error}"))
    }

    /// Replaces each `${KEY}`.
    fn expand(&self, mut text: &str) -> Option<String> {
        let mut expanded = String::new();
        while let Some((before, rest)) = text.split_once("${")
            && let Some((key, after)) = rest.split_once('}')
        {
            expanded.extend([before, if key == "/" { key } else { self.get(key)? }]);
            text = after;
        }
        Some(expanded + text)
    }
}
