//! Translates the environment variables of container images into settings.
//!
//! Messages name variables and never contain their values.

use std::path::Path;

use base::{LogLevel, SortedMap};
use config::{Pairs, properties};
use tls::SystemProperties;

use crate::configuration::Warn;

pub(super) const PREFIX: &str = "KAFKA_";
/// What follows the prefix in the settings of Bitnami's image.
const BITNAMI_INFIX: &str = "CFG_";
/// The variables without the prefix that are read.
const UNPREFIXED: [&str; 7] = [
    "CLUSTER_ID",
    "EXTRA_ARGS",
    "JAVA_DEBUG_OPTS",
    "JAVA_TOOL_OPTIONS",
    "JAVA_TOOL_OPTIONS_FILE",
    "JDK_JAVA_OPTIONS",
    "_JAVA_OPTIONS",
];

/// Variables that are not settings, but have an effect or need none. Like the following names,
/// they are listed without the prefix.
const NOT_SETTINGS: [&str; 3] = ["LOG4J_ROOT_LOGLEVEL", "OPTS", "VERSION"];
/// Variables for the JVM and Log4j.
const JAVA_ONLY: [&str; 9] = [
    "GC_LOG_OPTS",
    "HEAP_OPTS",
    "JMX_HOSTNAME",
    "JMX_OPTS",
    "JMX_PORT",
    "JVM_PERFORMANCE_OPTS",
    "LOG4J_LOGGERS",
    "LOG4J_OPTS",
    "TOOLS_LOG4J_LOGLEVEL",
];
/// Variables that name a file in the secrets directory. A location is set to the file's path, and
/// a password to its content.
const SECRET_FILES: [(&str, &str); 5] = [
    ("SSL_KEYSTORE_FILENAME", "ssl.keystore.location"),
    ("SSL_KEYSTORE_CREDENTIALS", "ssl.keystore.password"),
    ("SSL_KEY_CREDENTIALS", "ssl.key.password"),
    ("SSL_TRUSTSTORE_FILENAME", "ssl.truststore.location"),
    ("SSL_TRUSTSTORE_CREDENTIALS", "ssl.truststore.password"),
];

/// The variables that configure a node.
#[derive(Default)]
pub(super) struct Environment(pub(super) SortedMap<String, String>);

impl Environment {
    pub(super) fn from_process() -> Result<Self, String> {
        let mut variables = SortedMap::new();
        for (name, value) in std::env::vars_os() {
            let name = name.to_string_lossy().into_owned();
            if name.starts_with(PREFIX) || UNPREFIXED.contains(&name.as_str()) {
                let value = value.into_string().map_err(|_| format!("{name} is not UTF-8"))?;
                variables.insert(name, value);
            }
        }
        Ok(Self(variables))
    }

    /// A variable that is not blank.
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(|value| value.trim()).filter(|value| !value.is_empty())
    }

    pub(super) fn java_options(&self) -> Result<SystemProperties, String> {
        SystemProperties::from_variables(&|name| self.0.get(name).cloned())
    }

    pub(super) fn log_level(&self) -> Option<LogLevel> {
        LogLevel::from_name(&self.get("KAFKA_LOG4J_ROOT_LOGLEVEL")?.to_ascii_uppercase())
    }

    pub(super) fn settings(&self, secrets: &Path, warn: Warn<'_>) -> Result<Pairs, String> {
        let (mut pairs, mut from_files, mut ignored) = (Pairs::new(), Pairs::new(), Vec::new());
        for (variable, text) in &self.0 {
            let Some(name) = variable.strip_prefix(PREFIX) else { continue };
            if let Some((_, key)) = SECRET_FILES.iter().find(|(other, _)| *other == name) {
                let Some(file) = self.get(variable) else { continue };
                let value = secret(key, &secrets.join(file)).map_err(|error| {
                    format!("{variable} must name a file in {}: {error}", secrets.display())
                })?;
                from_files.insert((*key).to_owned(), value);
            } else if JAVA_ONLY.contains(&name) {
                ignored.push(variable);
            } else if !NOT_SETTINGS.contains(&name) {
                let value = properties::value(text).map_err(|it| format!("{variable}: {it}"))?;
                let key = key(name);
                if pairs.get(&key).is_some_and(|other| other.trim() != value.trim()) {
                    return Err(format!("{variable} and another variable disagree about {key}"));
                }
                pairs.insert(key, value);
            }
        }
        if !ignored.is_empty() {
            warn(format!("ignoring JVM and Log4j variables, except security options: {ignored:?}"));
        }
        if self.get("KAFKA_LOG4J_ROOT_LOGLEVEL").is_some() && self.log_level().is_none() {
            warn("ignoring KAFKA_LOG4J_ROOT_LOGLEVEL: it is not a log level".to_owned());
        }
        pairs.extend(from_files);
        Ok(pairs)
    }
}

/// `_` becomes a dot, `__` an underscore and `___` a hyphen. Bitnami's image also keeps the
/// underscore in the name of a security protocol.
fn key(name: &str) -> String {
    let name = match name.strip_prefix(BITNAMI_INFIX) {
        Some(name) => {
            name.replace("SASL_SSL", "SASL__SSL").replace("SASL_PLAINTEXT", "SASL__PLAINTEXT")
        }
        None => name.to_owned(),
    };
    name.to_lowercase().replace('_', ".").replace("...", "-").replace("..", "_")
}

fn secret(key: &str, file: &Path) -> std::io::Result<String> {
    if key.ends_with(".location") {
        return file.metadata().map(|_| file.display().to_string());
    }
    text_file::read_secret(file)
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "the tests write the secret files")]
mod tests {
    use super::*;
    use crate::container::tests::pairs;

    #[test]
    fn variables_become_settings() {
        let secrets = tempfile::tempdir().unwrap();
        std::fs::write(secrets.path().join("password"), "pa\\ss\n").unwrap();
        let store = secrets.path().join("password").display().to_string();
        let environment = Environment(pairs(&[
            ("CLUSTER_ID", "x"),
            ("KAFKA_HEAP_OPTS", "-Xmx1G"),
            ("KAFKA_LISTENER_NAME_A__B_SCRAM___SHA___256_SASL_JAAS_CONFIG", "M \\\n  required;\n"),
            ("KAFKA_LOG4J_ROOT_LOGLEVEL", "warn"),
            ("KAFKA_NODE_ID", "1"),
            ("KAFKA_OPTS", "-Da=b"),
            ("KAFKA_RSM_CONFIG_STORAGE_S3_BUCKET_NAME", "b"),
            ("KAFKA_SSL_KEYSTORE_FILENAME", "password"),
            ("KAFKA_SSL_KEY_CREDENTIALS", "password"),
        ]));
        let mut warnings = Vec::new();
        let settings = environment.settings(secrets.path(), &mut |it| warnings.push(it));
        let expected = pairs(&[
            ("listener.name.a_b.scram-sha-256.sasl.jaas.config", "M required;"),
            ("node.id", "1"),
            ("rsm.config.storage.s3.bucket.name", "b"),
            ("ssl.key.password", "pa\\ss"),
            ("ssl.keystore.location", &store),
        ]);
        assert_eq!(settings, Ok(expected));
        let ignored = r#"["KAFKA_HEAP_OPTS"]"#;
        let text = "ignoring JVM and Log4j variables, except security options";
        assert_eq!(warnings, [format!("{text}: {ignored}")]);
        assert_eq!(environment.log_level(), Some(LogLevel::Warn));
    }

    #[test]
    fn both_prefixes_set_a_key_but_must_agree() {
        let settings = |id| {
            let environment = Environment(pairs(&[
                ("KAFKA_CFG_LISTENER_NAME_SASL_SSL_SCRAM-SHA-256_SASL_JAAS_CONFIG", "M"),
                ("KAFKA_CFG_NODE_ID", "1"),
                ("KAFKA_NODE_ID", id),
            ]));
            environment.settings(Path::new("/none"), &mut |_| {})
        };
        let jaas = "listener.name.sasl_ssl.scram-sha-256.sasl.jaas.config";
        assert_eq!(settings("1"), Ok(pairs(&[(jaas, "M"), ("node.id", "1")])));
        assert!(settings("2").unwrap_err().contains("disagree about node.id"));
    }

    #[test]
    fn a_password_in_place_of_a_file_name_is_not_shown() {
        let environment = Environment(pairs(&[("KAFKA_SSL_KEY_CREDENTIALS", "hunter2")]));
        let error = environment.settings(Path::new("/none"), &mut |_| {}).unwrap_err();
        assert!(error.starts_with("KAFKA_SSL_KEY_CREDENTIALS") && !error.contains("hunter2"));
    }
}
