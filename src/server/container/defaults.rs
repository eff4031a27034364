//! The settings that a container need not be given, and when it is safe to assume a single node.

use config::Pairs;

use super::environment::Environment;
use super::{list, node_id};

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
/// Where Bitnami's image stores data, and the directories at which a volume can hold it.
const BITNAMI_DIRECTORY: &str = "/bitnami/kafka/data";
const BITNAMI_VOLUME: &str = "/bitnami";

/// Words of a key, known or not, that a lone node has no use for. `command` is for variables from
/// which other images compute a node's id or quorum.
const CLUSTER_WORDS: [&str; 6] = ["command", "controllers", "quorum", "role", "roles", "voters"];
/// Endings of the keys that count replicas.
const REPLICA_COUNTS: [&str; 3] = ["insync.replicas", "min.isr", "replication.factor"];
/// Words of a key, known or not, that show an intent to secure the node.
const SECURITY_WORDS: [&str; 14] = [
    "acl",
    "authorizer",
    "certificate",
    "jaas",
    "keystore",
    "password",
    "passwords",
    "principal",
    "sasl",
    "ssl",
    "tls",
    "truststore",
    "user",
    "users",
];
/// The keys whose values name security protocols.
const PROTOCOL_KEYS: [&str; 4] = [
    "advertised.listeners",
    "listener.security.protocol.map",
    "listeners",
    "security.inter.broker.protocol",
];
const SECURE_PROTOCOLS: [&str; 3] = ["SASL_PLAINTEXT", "SASL_SSL", "SSL"];
const SECURITY_PROPERTIES: [&str; 2] = ["java.security.auth.login.config", "javax.net.ssl."];

/// Rejects the settings of a broker that keeps its metadata in ZooKeeper. Like Kafka 4, a KRaft
/// node tolerates leftover settings.
pub(super) fn reject_zookeeper(pairs: &Pairs) -> Result<(), String> {
    const MIGRATION: &str = "zookeeper.metadata.migration.enable";
    let is_kraft = !list(pairs, "process.roles").is_empty();
    let found = pairs.iter().find(|(key, value)| match is_kraft {
        true => *key == MIGRATION && value.trim().eq_ignore_ascii_case("true"),
        false => key.starts_with("zookeeper.") && !value.trim().is_empty(),
    });
    match found {
        Some((key, _)) => Err(format!(
            "{key:?} is set, but Corelane does not support ZooKeeper. Complete the migration to \
             KRaft with Kafka 3.9 first"
        )),
        None => Ok(()),
    }
}

/// Makes a node without roles and quorum a plaintext cluster of its own. `is_dynamic` is for its
/// quorum.
///
/// # Errors
/// If anything suggests that the operator expects other nodes or security, or if the JVM options,
/// which might, cannot be read.
pub(super) fn add_single_node(
    pairs: &mut Pairs,
    environment: &Environment,
    is_dynamic: bool,
) -> Result<(), String> {
    if CLUSTER_KEYS.iter().any(|key| pairs.contains_key(*key)) {
        return Ok(());
    }
    let java = environment.java_options()?;
    let of_java = java.keys().find(|key| SECURITY_PROPERTIES.iter().any(|it| key.starts_with(it)));
    let of_settings = pairs.keys().find_map(|key| Some((key.as_str(), intent(pairs, key)?)));
    if let Some((name, intent)) = of_settings.or(of_java.map(|name| (name, "security"))) {
        return Err(format!(
            "process.roles is not set, and {name:?} suggests {intent}, so the node does not start \
             as a one-node plaintext cluster. Set KAFKA_PROCESS_ROLES, KAFKA_NODE_ID, \
             KAFKA_CONTROLLER_QUORUM_VOTERS and the listeners"
        ));
    }
    let id = node_id(pairs).unwrap_or("1").to_owned();
    let (key, quorum) = match is_dynamic {
        true => ("controller.quorum.bootstrap.servers", "localhost:9093".to_owned()),
        false => ("controller.quorum.voters", format!("{id}@localhost:9093")),
    };
    pairs.extend([(key.to_owned(), quorum), ("node.id".to_owned(), id)]);
    for (key, value) in SINGLE_NODE {
        pairs.entry(key.to_owned()).or_insert_with(|| value.to_owned());
    }
    Ok(())
}

/// What a setting expects that the single node lacks.
fn intent(pairs: &Pairs, key: &str) -> Option<&'static str> {
    let value = pairs[key].trim().to_ascii_uppercase();
    let has_https = list(pairs, "corelane.admin.tls.enable").concat().eq_ignore_ascii_case("true");
    // These take effect on a single node too.
    let is_applied = key.starts_with("corelane.")
        || key.starts_with("listener.name.corelane_admin.")
        || (has_https && key.starts_with("ssl.key"));
    if value.is_empty() || is_applied {
        return None;
    }
    let has_word = |words: &[&str]| key.split(['.', '_', '-']).any(|word| words.contains(&word));
    let counts_replicas = REPLICA_COUNTS.iter().any(|ending| key.ends_with(ending));
    if has_word(&CLUSTER_WORDS) || (counts_replicas && value.parse().is_ok_and(|it: i64| it > 1)) {
        return Some("a cluster");
    }
    let is_secure = |entry: &str| {
        let name = entry.split("://").next().unwrap_or_default();
        name.contains("SSL") || name.contains("SASL")
    };
    // The key may be misspelt, or that of a client.
    let names_protocol = (PROTOCOL_KEYS.contains(&key) && value.split(',').any(is_secure))
        || value.split([',', ':']).any(|word| SECURE_PROTOCOLS.contains(&word.trim()));
    (has_word(&SECURITY_WORDS) || names_protocol).then_some("security")
}

/// Derives `listeners` from `advertised.listeners`, as Kafka's image does.
pub(super) fn add_listeners(pairs: &mut Pairs) {
    let is_blank = |key: &str| pairs.get(key).is_none_or(|value| value.trim().is_empty());
    match (is_blank("listeners"), is_blank("advertised.listeners")) {
        (_, true) => drop(pairs.remove("advertised.listeners")),
        (true, false) => {
            let listeners = on_every_address(&pairs["advertised.listeners"]);
            pairs.insert("listeners".to_owned(), listeners);
        }
        (false, false) => {}
    }
}

/// A blank name of a trust store's file is an empty setting, which a listener with client
/// certificates rejects. It does not override another trust store.
pub(super) fn add_blank_trust_store(pairs: &mut Pairs, environment: &Environment) {
    if environment.0.contains_key("KAFKA_SSL_TRUSTSTORE_FILENAME") {
        pairs.entry("ssl.truststore.location".to_owned()).or_default();
    }
}

/// Stores the data where a volume is mounted.
pub(super) fn add_directory(pairs: &mut Pairs, exists: impl Fn(&str) -> bool) {
    if pairs.contains_key("log.dirs") || pairs.contains_key("log.dir") {
        return;
    }
    let is_formatted = |path: &str| exists(&format!("{path}/meta.properties"));
    // Version 0.2.0 used its own volume even if Bitnami's was mounted.
    let uses_bitnami =
        is_formatted(BITNAMI_DIRECTORY) || (exists(BITNAMI_VOLUME) && !is_formatted(VOLUME));
    let directory = KAFKA_DIRECTORIES.into_iter().find(|path| exists(path));
    let directory = directory.or(uses_bitnami.then_some(BITNAMI_DIRECTORY)).unwrap_or(VOLUME);
    pairs.insert("log.dirs".to_owned(), directory.to_owned());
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
mod tests {
    use config::BrokerConfig;

    use super::*;
    use crate::container::tests::pairs;

    fn complete(set: &[(&str, &str)], is_dynamic: bool) -> Result<Pairs, String> {
        let mut pairs = pairs(set);
        reject_zookeeper(&pairs)?;
        add_single_node(&mut pairs, &Environment::default(), is_dynamic)?;
        add_listeners(&mut pairs);
        add_directory(&mut pairs, |_| false);
        Ok(pairs)
    }

    #[test]
    fn a_node_without_a_cluster_runs_alone() {
        for (set, id) in [(&[][..], 1), (&[("node.id", "7")], 7), (&[("broker.id", "7")], 7)] {
            let config = BrokerConfig::validated(complete(set, false).unwrap()).unwrap();
            assert_eq!((config.node_id.0, config.quorum_voters[0].id.0), (id, id));
            assert_eq!(config.log_dirs, [VOLUME]);
            assert_eq!(config.simple.offsets_topic_replication_factor, 1);
            assert!(config::warnings(&config).is_empty());
        }
    }

    #[test]
    fn a_sign_of_a_cluster_or_of_security_prevents_the_single_node() {
        for (key, value, expected) in [
            ("zookeeper.connect", "a:2181", "ZooKeeper"),
            ("proces.roles", "broker", "a cluster"),
            ("controller.quorum.voter", "1@a:1", "a cluster"),
            ("node.id.command", "hostname", "a cluster"),
            ("default.replication.factor", "3", "a cluster"),
            ("min.insync.replicas", "2", "a cluster"),
            ("listeners", "PLAINTEXT://:1,sasl_plaintext://:2", "security"),
            ("advertised.listeners", "SSL://a:1", "security"),
            ("listener.security.protocol.map", "A:SASL_SSL", "security"),
            ("listener.name.a.plain.sasl.jaas.config", "hunter2", "security"),
            ("advertised.listener", "PLAINTEXT://a:1, ssl://a:2", "security"),
            ("security.protocol", "SASL_PLAINTEXT", "security"),
            ("ssl.keystore.location", "store", "security"),
            ("authorizer.class.name", "A", "security"),
            ("super.users", "User:a", "security"),
        ] {
            let error = complete(&[(key, value)], false).unwrap_err();
            assert!(error.contains(key) && error.contains(expected), "{error}");
            assert!(!error.contains("hunter2"));
        }
    }

    #[test]
    #[allow(clippy::disallowed_methods, reason = "it writes a file of options")]
    fn security_options_of_the_jvm_prevent_the_single_node() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "-Djavax.net.ssl.keyStore=a").unwrap();
        let in_file = format!("@{}", file.path().display());
        for (options, expected) in [
            ("-Djava.security.auth.login.config=a", "suggests security"),
            (&in_file, "\"javax.net.ssl.keyStore\" suggests security"),
            ("@/missing", "/missing"),
        ] {
            let java = Environment(pairs(&[("KAFKA_OPTS", options)]));
            let error = add_single_node(&mut Pairs::new(), &java, false).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn other_settings_leave_the_single_node() {
        let set = [
            ("advertised.listeners", "PLAINTEXT://kassl:9092"),
            ("corelane.admin.password", "a"),
            ("corelane.admin.tls.enable", "true"),
            ("corelane.quorum.cores", "1"),
            ("default.replication.factor", "1"),
            ("ssl.keystore.location", "store"),
            ("zookeeper.connect", ""),
        ];
        assert_eq!(complete(&set, false).unwrap()["process.roles"], "broker,controller");
    }

    #[test]
    fn a_kraft_node_tolerates_zookeeper_settings_unless_it_migrates() {
        let migrates = |value| {
            let key = "zookeeper.metadata.migration.enable";
            let set = [("process.roles", "broker"), ("zookeeper.connect", "a:1"), (key, value)];
            complete(&set, false).is_err()
        };
        assert_eq!(["false", "true"].map(migrates), [false, true]);
    }

    #[test]
    fn a_blank_file_name_is_an_empty_trust_store_setting() {
        let environment = Environment(pairs(&[("KAFKA_SSL_TRUSTSTORE_FILENAME", "")]));
        for (set, expected) in [(&[][..], ""), (&[("ssl.truststore.location", "own")], "own")] {
            let mut pairs = pairs(set);
            add_blank_trust_store(&mut pairs, &environment);
            assert_eq!(pairs["ssl.truststore.location"], expected);
        }
    }

    #[test]
    fn a_standalone_node_gets_no_static_voters() {
        let config = BrokerConfig::validated(complete(&[], true).unwrap()).unwrap();
        assert_eq!((config.quorum_voters.len(), config.quorum_bootstrap_servers.len()), (0, 1));
    }

    #[test]
    fn a_member_of_a_cluster_gets_only_listeners_and_a_directory() {
        let set = [("process.roles", "broker"), ("advertised.listeners", "A://a:1,B://[::1]:2")];
        let mut expected = pairs(&set);
        expected
            .extend(pairs(&[("listeners", "A://0.0.0.0:1,B://0.0.0.0:2"), ("log.dirs", VOLUME)]));
        assert_eq!(complete(&set, false), Ok(expected));
    }

    #[test]
    fn the_data_is_where_a_volume_is_mounted() {
        let (own, bitnami) =
            ("/var/lib/kafka/data/meta.properties", "/bitnami/kafka/data/meta.properties");
        for (existing, expected) in [
            (&["/tmp/kraft-combined-logs"][..], "/tmp/kraft-combined-logs"),
            (&["/bitnami"], BITNAMI_DIRECTORY),
            (&["/bitnami", own], VOLUME),
            (&["/bitnami", own, bitnami], BITNAMI_DIRECTORY),
        ] {
            let mut pairs = Pairs::new();
            add_directory(&mut pairs, |path| existing.contains(&path));
            assert_eq!(pairs["log.dirs"], expected);
        }
    }
}
