//! Client properties as users write them: with config providers, in the spelling of Java or of
//! librdkafka, and in an editor's encoding.

use std::fmt::Display;
use std::path::Path;

use config::Pairs;
use login::providers::{self, Environment};

use crate::error::{Error, Result, fatal};
use crate::keys;
use crate::librdkafka::{self, BROKER_LIST, LITERAL_KEYS};
use crate::transport::ClientSettings;

/// The key of the brokers' addresses.
pub const BOOTSTRAP_SERVERS: &str = "bootstrap.servers";
const PROVIDERS: &str = "config.providers";
const JAAS_CONFIG: &str = "sasl.jaas.config";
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
    let entries = config::properties::decode(&bytes).and_then(|text| {
        let lines = text.split_inclusive(['\r', '\n']);
        let lines = lines.map(|line| escaped_literal(line).unwrap_or_else(|| line.to_owned()));
        config::properties::entries(&String::from_iter(lines))
    });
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
    /// As in Java, a file without a byte order mark is ISO-8859-1. It is read again as UTF-8 if a
    /// path or a store's password then fails. Only a broker can reject a SASL password, so the
    /// settings keep both readings of that.
    pub(crate) fn load(path: &Path, warn: fn(&str)) -> Result<Self> {
        let pairs = read_properties(path)?;
        let as_utf8 = |value: &String| misread_utf8(value).unwrap_or_else(|| value.clone());
        let reread = Pairs::from_iter(pairs.iter().map(|(key, it)| (key.clone(), as_utf8(it))));
        let file = match Self::new(&pairs, environment) {
            Ok(file) => Ok(file.with_utf8_login(&pairs)),
            Err(_) if reread != pairs => Self::new(&reread, environment),
            Err(error) => Err(error),
        };
        let file = file.map_err(|error| cannot("use", path, &error))?;
        file.warnings.iter().for_each(|warning| warn(warning));
        Ok(file)
    }

    fn with_utf8_login(self, pairs: &Pairs) -> Self {
        let login = pairs.get(JAAS_CONFIG).filter(|it| !it.is_ascii());
        let Some(login) = login.and_then(|it| misread_utf8(it)) else { return self };
        let mut pairs = pairs.clone();
        pairs.insert(JAAS_CONFIG.to_owned(), login);
        match Self::new(&pairs, environment) {
            Ok(utf8) => Self { settings: self.settings.with_utf8_login(utf8.settings), ..self },
            Err(_) => self,
        }
    }

    /// Kafka's clients would send a placeholder that their providers cannot resolve as a password.
    fn new(pairs: &Pairs, environment: Environment) -> Result<Self> {
        let is_setting = |key: &str| {
            SETTINGS.iter().chain(&librdkafka::PREFIXES).any(|prefix| key.starts_with(prefix))
        };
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

/// A line in Java's syntax, if it has one of the credentials that kcat reads as plain UTF-8.
fn escaped_literal(line: &str) -> Option<String> {
    let (key, value) = line.split_once('=').filter(|it| LITERAL_KEYS.contains(&it.0.trim()))?;
    let value = value.trim_ascii().replace('\\', "\\\\");
    Some(format!("{key}={}\n", misread_utf8(&value).unwrap_or(value)))
}

/// The intended text, if `value` is UTF-8 that was read as ISO-8859-1.
pub(crate) fn misread_utf8(value: &str) -> Option<String> {
    let bytes = value.chars().map(|it| u8::try_from(it).ok()).collect::<Option<Vec<u8>>>()?;
    String::from_utf8(bytes).ok()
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
    fn a_path_in_utf8_is_found() {
        let directory = tempfile::tempdir().unwrap();
        let (root, path) = (directory.path().display(), directory.path().join("client"));
        std::fs::write(format!("{root}/é"), "id=found").unwrap();
        let providers = ENV.replace("EnvVar", "File");
        std::fs::write(&path, format!("{providers}client.id=${{env:{root}/é:id}}")).unwrap();
        assert_eq!(ClientSettings::from_file(&path, |_| {}).unwrap().client_id(), Some("found"));
    }
}
