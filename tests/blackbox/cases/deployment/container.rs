//! The container entry point and the Compose file.

use std::fs;
use std::path::Path;
use std::process::Command;

use blackbox::{CLUSTER_ID, Certificates, Finished, STORE_PASSWORD, corelane, free_ports};
use serde_json::Value;
use tempfile::TempDir;

use super::loopback::{Container, assert_forms_a_cluster};
use super::{RUNNING, compose_services, start_node, text};

fn single_node(data: &Path) -> Command {
    let client = free_ports(2);
    let controller = format!("127.0.0.1:{}", client + 1);
    let mut command = Command::new(corelane());
    command.arg("container").envs([
        ("CLUSTER_ID", CLUSTER_ID),
        ("KAFKA_NODE_ID", "1"),
        ("KAFKA_PROCESS_ROLES", "broker,controller"),
        ("KAFKA_LISTENERS", &format!("MY_APP://127.0.0.1:{client},C://{controller}")),
        ("KAFKA_LISTENER_SECURITY_PROTOCOL_MAP", "MY_APP:PLAINTEXT,C:PLAINTEXT"),
        ("KAFKA_INTER_BROKER_LISTENER_NAME", "MY_APP"),
        ("KAFKA_CONTROLLER_LISTENER_NAMES", "C"),
        ("KAFKA_CONTROLLER_QUORUM_VOTERS", &format!("1@{controller}")),
    ]);
    command.env("KAFKA_LOG_DIRS", format!("{0}/a,{0}/b", data.display()));
    command
}

fn start_and_stop(command: &Command) -> Finished {
    let mut node = start_node(command);
    node.wait_for(RUNNING);
    node.stop().ok()
}

#[test]
fn only_the_first_start_formats() {
    let data = TempDir::new().unwrap();
    let meta = data.path().join("a/meta.properties");
    let fails = |command: &Command| start_node(command).finish().fails();
    fails(single_node(data.path()).env("KAFKA_AUTHORIZER_CLASS_NAME", "Own")).says("Own");
    assert!(!meta.exists(), "an invalid configuration formats nothing");

    let mut command = single_node(data.path());
    start_and_stop(&command).says("Formatting");
    let formatted = fs::read_to_string(&meta).unwrap();
    assert!(formatted.contains(CLUSTER_ID));
    assert!(!start_and_stop(&command).stdout.contains("Formatting"));
    assert_eq!(fs::read_to_string(&meta).unwrap(), formatted);
    fails(single_node(data.path()).env("CLUSTER_ID", "other")).says("CLUSTER_ID is other");

    // A volume that is not mounted looks like this.
    fs::remove_dir_all(data.path().join("b")).unwrap();
    fails(&command).says("b has no meta.properties");
    command.arg("--ignore-formatted").env("CLUSTER_ID", "");
    start_and_stop(&command).says("Formatting data directory");

    fs::remove_file(&meta).unwrap();
    fs::remove_file(data.path().join("b/meta.properties")).unwrap();
    fails(&single_node(data.path())).says("holds logs but has no meta.properties");
}

#[test]
fn a_node_that_expects_peers_or_security_does_not_start_alone() {
    let data = TempDir::new().unwrap();
    let client = free_ports(2);
    let listeners = format!("PLAINTEXT://127.0.0.1:{client},CONTROLLER://127.0.0.1:{}", client + 1);
    for (name, value, expected) in [
        ("KAFKA_ZOOKEEPER_CONNECT", "127.0.0.1:1", "does not support ZooKeeper"),
        ("KAFKA_CFG_ZOOKEEPER_CONNECT", "127.0.0.1:1", "does not support ZooKeeper"),
        ("KAFKA_DEFAULT_REPLICATION_FACTOR", "3", "suggests a cluster"),
        ("KAFKA_CFG_SASL_ENABLED_MECHANISMS", "PLAIN", "suggests security"),
        ("JAVA_TOOL_OPTIONS", "-Djava.security.auth.login.config=jaas", "suggests security"),
        ("KAFKA_CLIENT_PASSWORDS", "hunter2", "process.roles"),
    ] {
        let mut command = Command::new(corelane());
        command.arg("container").env("KAFKA_LOG_DIRS", data.path());
        command.envs([("KAFKA_BROKER_ID", "2"), ("KAFKA_LISTENERS", &listeners), (name, value)]);
        start_node(&command).finish().fails().says(expected);
        assert_eq!(fs::read_dir(data.path()).unwrap().count(), 0, "{name} formats nothing");
    }
}

#[test]
fn a_secured_node_prints_no_secret() {
    const JAAS: &str = "KAFKA_LISTENER_NAME_MY__APP_PLAIN_SASL_JAAS_CONFIG";
    const MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";
    let (data, certificates) = (TempDir::new().unwrap(), Certificates::generate());
    certificates.issue("node", "ca");
    fs::copy(certificates.path("node.p12"), data.path().join("store")).unwrap();
    fs::write(data.path().join("right"), format!("{STORE_PASSWORD}\n")).unwrap();
    fs::write(data.path().join("wrong"), "hunter2").unwrap();
    let secured = |name: &str, value: &str| {
        let mut command = single_node(data.path());
        command.arg("--secrets").arg(data.path()).envs([
            ("CORELANE_LOG", "debug"),
            ("KAFKA_LISTENER_SECURITY_PROTOCOL_MAP", "MY_APP:SASL_SSL,C:PLAINTEXT"),
            ("KAFKA_SASL_ENABLED_MECHANISMS", "PLAIN"),
            ("KAFKA_SASL_MECHANISM_INTER_BROKER_PROTOCOL", "PLAIN"),
            (JAAS, &format!("{MODULE} \\\n username=a password=hunter2\n user_a=hunter2;\n")),
            ("KAFKA_SSL_KEYSTORE_FILENAME", "store"),
            ("KAFKA_SSL_KEYSTORE_CREDENTIALS", "right"),
            ("KAFKA_SSL_TRUSTSTORE_TYPE", "PEM"),
            ("KAFKA_SSL_TRUSTSTORE_LOCATION", &certificates.path("ca.crt")),
            ("KAFKA_SSL_KEY_PASWORD", "hunter2"),
            (name, value),
        ]);
        command
    };
    let fails = |name, value: &str| start_node(&secured(name, value)).finish().fails();
    for finished in [
        start_and_stop(&secured("KAFKA_NODE_ID", "1")).says("did you mean ssl.key.password?"),
        fails("KAFKA_SSL_KEYSTORE_CREDENTIALS", "wrong").says("listener MY_APP"),
        fails("KAFKA_SSL_KEYSTORE_CREDENTIALS", "hunter2").says("must name a file"),
        fails(JAAS, &format!("{MODULE} password=\"a\"hunter2\" ;")).says("sasl.jaas.config"),
        fails(JAAS, "hunter2").says("sasl.jaas.config"),
    ] {
        let displayed = ["hunter2", STORE_PASSWORD].map(|secret| finished.stdout.contains(secret));
        assert_eq!(displayed, [false; 2], "{finished}");
    }
}

#[test]
fn the_compose_file_forms_a_cluster_under_the_seccomp_profile() {
    let container = |service: &Value| {
        let variables = service["environment"].as_object().unwrap().iter();
        Container {
            host: text(&service["hostname"]),
            arguments: vec!["container".to_owned()],
            variables: variables.map(|(name, value)| (name.clone(), text(value))).collect(),
        }
    };
    let containers: Vec<_> = compose_services().iter().map(container).collect();
    assert_eq!(containers.len(), 3);
    assert_forms_a_cluster(&containers, &["/readyz"]);
}
