//! Translates the environment variables of Apache Kafka's container image into settings.
//!
//! Messages name variables and never contain their values.

use std::collections::BTreeMap;
use std::path::Path;

use base::LogLevel;
use config::{Pairs, properties};

use crate::configuration::Warn;

const PREFIX: &str = "KAFKA_";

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

/// A node whose settings have none of these is not part of a cluster.
const CLUSTER_KEYS: [&str; 3] =
    ["process.roles", "controller.quorum.voters", "controller.quorum.bootstrap.servers"];
const SINGLE_NODE: [(&str, &str); 9] = [
    ("process.roles", "broker,controller"),
    ("controller.listener.names", "CONTROLLER"),
    ("listeners", "PLAINTEXT://:9092,CONTROLLER://:9093"),
    ("advertised.listeners", "PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093"),
    ("offsets.topic.replication.factor", "1"),
    ("transaction.state.log.replication.factor", "1"),
    ("transaction.state.log.min.isr", "1"),
    ("share.coordinator.state.topic.replication.factor", "1"),
    ("share.coordinator.state.topic.min.isr", "1"),
];
/// Where Kafka's image stores data by default. One exists only if a volume is mounted there.
const KAFKA_DIRECTORIES: [&str; 2] = ["/tmp/kafka-logs", "/tmp/kraft-combined-logs"];
/// The volume of both images.
const VOLUME: &str = "/var/lib/kafka/data";

/// The `KAFKA_*` variables and `CLUSTER_ID`.
pub(super) struct Environment(BTreeMap<String, String>);

impl Environment {
    pub(super) fn of_process() -> Result<Self, String> {
        let mut variables = BTreeMap::new();
        for (name, value) in std::env::vars_os() {
            let name = name.to_string_lossy().into_owned();
            if name.starts_with(PREFIX) || name == "CLUSTER_ID" {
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

    pub(super) fn log_level(&self) -> Option<LogLevel> {
        LogLevel::of_name(&self.get("KAFKA_LOG4J_ROOT_LOGLEVEL")?.to_ascii_uppercase())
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
                pairs.insert(key(name), value);
            }
        }
        if !ignored.is_empty() {
            warn(format!("ignoring variables for the JVM and Log4j: {ignored:?}"));
        }
        if self.get("KAFKA_LOG4J_ROOT_LOGLEVEL").is_some() && self.log_level().is_none() {
            warn("ignoring KAFKA_LOG4J_ROOT_LOGLEVEL: it is not a log level".to_owned());
        }
        pairs.extend(from_files);
        Ok(pairs)
    }
}

/// `_` stands for a dot, `__` for an underscore and `___` for a hyphen.
fn key(name: &str) -> String {
    name.to_lowercase().replace('_', ".").replace("...", "-").replace("..", "_")
}

fn secret(key: &str, file: &Path) -> std::io::Result<String> {
    if key.ends_with(".location") {
        return file.metadata().map(|_| file.display().to_string());
    }
    Ok(std::fs::read_to_string(file)?.trim_end_matches(['\r', '\n']).to_owned())
}

/// Fills in what Kafka's image does not require. `is_dynamic` is for a single node's quorum.
pub(super) fn add_defaults(pairs: &mut Pairs, is_dynamic: bool, is_directory: fn(&str) -> bool) {
    if !CLUSTER_KEYS.iter().any(|key| pairs.contains_key(*key)) {
        let id = pairs.get("node.id").or(pairs.get("broker.id"));
        let id = id.map_or("1", |id| id.trim()).to_owned();
        let (key, quorum) = match is_dynamic {
            true => ("controller.quorum.bootstrap.servers", "localhost:9093".to_owned()),
            false => ("controller.quorum.voters", format!("{id}@localhost:9093")),
        };
        pairs.extend([(key.to_owned(), quorum), ("node.id".to_owned(), id)]);
        for (key, value) in SINGLE_NODE {
            pairs.entry(key.to_owned()).or_insert_with(|| value.to_owned());
        }
    }
    let is_blank = |key: &str| pairs.get(key).is_none_or(|value| value.trim().is_empty());
    match (is_blank("listeners"), is_blank("advertised.listeners")) {
        (_, true) => drop(pairs.remove("advertised.listeners")),
        (true, false) => {
            let listeners = on_every_address(&pairs["advertised.listeners"]);
            pairs.insert("listeners".to_owned(), listeners);
        }
        (false, false) => {}
    }
    if !pairs.contains_key("log.dirs") && !pairs.contains_key("log.dir") {
        let directory = KAFKA_DIRECTORIES.into_iter().find(|path| is_directory(path));
        pairs.insert("log.dirs".to_owned(), directory.unwrap_or(VOLUME).to_owned());
    }
}

/// Replaces the host of each listener. Validation reports an entry that is malformed.
fn on_every_address(listeners: &str) -> String {
    let rebind = |entry: &str| match (entry.split_once("://"), entry.rsplit_once(':')) {
        (Some((name, _)), Some((_, port))) => format!("{name}://0.0.0.0:{port}"),
        _ => entry.to_owned(),
    };
    listeners.split(',').map(rebind).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "the tests write the secret files")]
mod tests {
    use config::BrokerConfig;

    use super::*;

    fn pairs(entries: &[(&str, &str)]) -> Pairs {
        entries.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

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
            ("KAFKA_SSL_KEYSTORE_FILENAME", "password"),
            ("KAFKA_SSL_KEY_CREDENTIALS", "password"),
        ]));
        let mut warnings = Vec::new();
        let settings = environment.settings(secrets.path(), &mut |it| warnings.push(it));
        let expected = pairs(&[
            ("listener.name.a_b.scram-sha-256.sasl.jaas.config", "M required;"),
            ("node.id", "1"),
            ("ssl.key.password", "pa\\ss"),
            ("ssl.keystore.location", &store),
        ]);
        assert_eq!(settings, Ok(expected));
        assert_eq!(warnings, [r#"ignoring variables for the JVM and Log4j: ["KAFKA_HEAP_OPTS"]"#]);
        assert_eq!(environment.log_level(), Some(LogLevel::Warn));
    }

    #[test]
    fn a_password_in_place_of_a_file_name_is_not_shown() {
        let environment = Environment(pairs(&[("KAFKA_SSL_KEY_CREDENTIALS", "hunter2")]));
        let error = environment.settings(Path::new("/none"), &mut |_| {}).unwrap_err();
        assert!(error.starts_with("KAFKA_SSL_KEY_CREDENTIALS") && !error.contains("hunter2"));
    }

    #[test]
    fn a_node_without_a_cluster_runs_alone() {
        for (set, id) in [(&[][..], 1), (&[("node.id", "7")], 7), (&[("broker.id", "7")], 7)] {
            let mut pairs = pairs(set);
            add_defaults(&mut pairs, false, |_| false);
            let config = BrokerConfig::validated(pairs).unwrap();
            assert_eq!((config.node_id.0, config.quorum_voters[0].id.0), (id, id));
            assert_eq!(config.log_dirs, [VOLUME]);
            assert_eq!(config.simple.offsets_topic_replication_factor, 1);
            assert!(config::warnings(&config).is_empty());
        }
    }

    #[test]
    fn a_standalone_node_gets_no_static_voters() {
        let mut pairs = Pairs::new();
        add_defaults(&mut pairs, true, |_| false);
        let config = BrokerConfig::validated(pairs).unwrap();
        assert_eq!((config.quorum_voters.len(), config.quorum_bootstrap_servers.len()), (0, 1));
    }

    #[test]
    fn a_member_of_a_cluster_gets_only_listeners_and_a_directory() {
        let set = [("process.roles", "broker"), ("advertised.listeners", "A://a:1,B://[::1]:2")];
        let (mut found, mut expected) = (pairs(&set), pairs(&set));
        add_defaults(&mut found, false, |path| path == "/tmp/kraft-combined-logs");
        expected.extend(pairs(&[
            ("listeners", "A://0.0.0.0:1,B://0.0.0.0:2"),
            ("log.dirs", "/tmp/kraft-combined-logs"),
        ]));
        assert_eq!(found, expected);
    }
}
