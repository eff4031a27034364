//! Client properties as users write them: with config providers, in the spelling of Java or of
//! librdkafka, and in an editor's encoding.

use std::fmt::Display;
use std::path::Path;

use config::Pairs;
use config::text::misread_utf8;
use login::providers::{self, Environment};

use crate::error::{Error, Result, fatal};
use crate::keys;
use crate::librdkafka::{self, BROKER_LIST, LITERAL_KEYS};
use crate::transport::ClientSettings;

/// The key of the brokers' addresses.
pub const BOOTSTRAP_SERVERS: &str = "bootstrap.servers";
const PROVIDERS: &str = "config.providers";
/// The prefixes of the keys that become [`ClientSettings`].
const SETTINGS: [&str; 4] = ["security.protocol", "ssl.", "sasl.", "client.id"];

/// Client properties whose placeholders are resolved.
pub(crate) struct PropertiesFile {
    pub(crate) bootstrap: Option<String>,
    pub(crate) settings: ClientSettings,
    warnings: Vec<String>,
}

/// The entries of a properties file, with their placeholders.
pub fn read_properties(path: &Path) -> Result<Pairs> {
    let bytes = text_file::read_bytes(path).map_err(|error| cannot("read", path, &error))?;
    let text = config::text::from_latin1(&bytes).map_err(|error| cannot("read", path, &error))?;
    let lines = text.split_inclusive(['\r', '\n']);
    let lines = lines.map(|line| escaped_literal(line).unwrap_or_else(|| line.to_owned()));
    let entries = config::properties::entries(&String::from_iter(lines));
    let mut pairs = Pairs::from_iter(entries.map_err(|error| cannot("parse", path, &error))?);
    if let Some(list) = pairs.remove(BROKER_LIST) {
        pairs.entry(BOOTSTRAP_SERVERS.to_owned()).or_insert(list);
    }
    Ok(pairs)
}

impl ClientSettings {
    /// Reads a file of client properties. See [`ClientSettings::from_user_properties`].
    pub fn from_file(path: &Path, warn: fn(&str)) -> Result<Self> {
        Ok(PropertiesFile::load(path, warn)?.settings)
    }

    /// Like [`ClientSettings::from_properties`], but resolves the placeholders of config providers
    /// and warns of keys that have no effect.
    pub fn from_user_properties(properties: &Pairs, warn: fn(&str)) -> Result<Self> {
        let file = PropertiesFile::new(properties, environment)?;
        file.warnings.iter().for_each(|warning| warn(warning));
        Ok(file.settings)
    }
}

impl PropertiesFile {
    /// As in Java, a file without a byte order mark is ISO-8859-1.
    pub(crate) fn load(path: &Path, warn: fn(&str)) -> Result<Self> {
        let pairs = read_properties(path)?;
        // These come first, because they explain why a path or a password then fails.
        let settings = pairs.iter().filter(|(key, _)| is_setting(key));
        for warning in settings.filter_map(|(key, value)| config::encoding_warning(key, value)) {
            warn(&format!("Warning: {}: {warning}", path.display()));
        }
        let file = Self::new(&pairs, environment).map_err(|error| cannot("use", path, &error))?;
        file.warnings.iter().for_each(|warning| warn(warning));
        Ok(file)
    }

    /// Kafka's clients would send a placeholder that their providers cannot resolve as a password.
    fn new(pairs: &Pairs, environment: Environment) -> Result<Self> {
        let (mut unresolved, mut warnings) = (None, Vec::new());
        let resolved = providers::resolve(pairs, environment, |key, cause| {
            if is_setting(key) {
                unresolved.get_or_insert(format!("{key}: cannot resolve a placeholder: {cause}"));
            }
        });
        let mut resolved = resolved.map_err(fatal)?;
        match unresolved {
            Some(error) if pairs.contains_key(PROVIDERS) => return Err(fatal(error)),
            Some(error) => warnings.push(format!("Warning: {error}, so it is used as written")),
            None => {}
        }
        warnings.extend(keys::check(pairs).map_err(fatal)?);
        let bootstrap = resolved.remove(BOOTSTRAP_SERVERS).filter(|it| !it.trim().is_empty());
        let java = librdkafka::translate(resolved).map_err(fatal)?;
        let settings = ClientSettings::from_properties(&java.pairs)
            .map_err(|error| Error::new(error.kind(), java.in_original_terms(error.to_string())))?;
        warnings.extend(java.warnings);
        Ok(Self { bootstrap, settings, warnings })
    }
}

fn is_setting(key: &str) -> bool {
    SETTINGS.iter().chain(&librdkafka::PREFIXES).any(|prefix| key.starts_with(prefix))
}

/// A line in Java's syntax, if it has one of the credentials that kcat reads as plain UTF-8.
fn escaped_literal(line: &str) -> Option<String> {
    let (key, value) = line.split_once('=').filter(|it| LITERAL_KEYS.contains(&it.0.trim()))?;
    let value = value.trim_ascii().replace('\\', "\\\\");
    Some(format!("{key}={}\n", misread_utf8(&value).unwrap_or(value)))
}

pub(crate) fn environment(name: &str) -> Option<String> {
    std::env::var(name).ok()
}

fn cannot(verb: &str, path: &Path, cause: &dyn Display) -> Error {
    fatal(format!("cannot {verb} {}: {cause}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const ENV: &str = "config.providers=env\n\
        config.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider\n";

    fn load(text: &str) -> Result<PropertiesFile> {
        let pairs = config::parse_properties(text.as_bytes()).unwrap();
        PropertiesFile::new(&pairs, |name| (name == "SET").then(|| "value".to_owned()))
    }

    #[test]
    fn a_placeholder_is_resolved_or_refused_if_there_are_providers() {
        let file = load(&format!("{ENV}client.id=${{env:SET}}\nbootstrap.servers=${{env:SET}}:1"));
        let file = file.unwrap();
        assert_eq!(file.settings.client_id(), Some("value"));
        assert_eq!((file.bootstrap.as_deref(), file.warnings.len()), (Some("value:1"), 0));

        let error = load(&format!("{ENV}ssl.key.password=${{env:UNSET}}")).err().unwrap();
        assert!(error.to_string().contains("UNSET is not set"), "{error}");
        assert!(load(&format!("{ENV}group.id=${{env:UNSET}}")).is_ok());

        let file = load("client.id=${env:SET}").unwrap();
        assert_eq!(file.settings.client_id(), Some("${env:SET}"));
        assert!(file.warnings[0].contains("not in config.providers"), "{:?}", file.warnings);
    }

    #[test]
    #[allow(clippy::disallowed_types, reason = "the callback cannot capture a list")]
    fn a_path_in_utf8_needs_a_byte_order_mark_and_a_warning_says_so() {
        static WARNINGS: std::sync::Mutex<String> = std::sync::Mutex::new(String::new());
        let warn = |text: &str| WARNINGS.lock().unwrap().push_str(text);
        let directory = tempfile::tempdir().unwrap();
        let (root, path) = (directory.path().display(), directory.path().join("client"));
        std::fs::write(format!("{root}/é"), "id=found").unwrap();
        let text = format!("{}client.id=${{env:{root}/é:id}}", ENV.replace("EnvVar", "File"));

        std::fs::write(&path, format!("\u{feff}{text}")).unwrap();
        assert_eq!(ClientSettings::from_file(&path, warn).unwrap().client_id(), Some("found"));
        assert_eq!(*WARNINGS.lock().unwrap(), "");

        std::fs::write(&path, text).unwrap();
        assert!(ClientSettings::from_file(&path, warn).is_err());
        assert!(WARNINGS.lock().unwrap().contains("\"client.id\" looks like UTF-8"));
    }
}
