//! The container entry point with the variables and files of Bitnami's image.

use std::fs;
use std::path::Path;
use std::process::Command;

use blackbox::{CLUSTER_ID, Certificates, STORE_PASSWORD, corelane, free_ports};
use client::{Client, ClientSettings};
use protocol::MetadataRequest;
use tempfile::TempDir;

use super::{RUNNING, start_node};

/// A node whose only client listener has this protocol, and that listener's port.
fn node(volume: &Path, protocol: &str) -> (Command, u16) {
    let port = free_ports(2);
    let controller = format!("127.0.0.1:{}", port + 1);
    let mut command = Command::new(corelane());
    command.arg("container").envs([
        ("KAFKA_KRAFT_CLUSTER_ID", CLUSTER_ID),
        ("KAFKA_CFG_NODE_ID", "0"),
        ("KAFKA_CFG_PROCESS_ROLES", "controller,broker"),
        ("KAFKA_CFG_LISTENERS", &format!("CLIENT://127.0.0.1:{port},CONTROLLER://{controller}")),
        (
            "KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP",
            &format!("CLIENT:{protocol},CONTROLLER:PLAINTEXT"),
        ),
        ("KAFKA_CFG_INTER_BROKER_LISTENER_NAME", "CLIENT"),
        ("KAFKA_CFG_CONTROLLER_LISTENER_NAMES", "CONTROLLER"),
        ("KAFKA_CFG_CONTROLLER_QUORUM_VOTERS", &format!("0@{controller}")),
    ]);
    command.env("KAFKA_CFG_LOG_DIRS", volume.join("data"));
    command.env("KAFKA_MOUNTED_CONF_DIR", volume);
    (command, port)
}

/// Whether a client with these properties can read the cluster's id.
fn admits(port: u16, properties: &str) -> bool {
    let pairs = properties.lines().filter_map(|line| line.split_once('='));
    let pairs = pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
    let settings = ClientSettings::from_properties(&pairs).unwrap();
    let response = Client::open(&format!("127.0.0.1:{port}"), &settings)
        .and_then(|mut client| client.call(&MetadataRequest::default()));
    response.inspect(|it| assert_eq!(it.cluster_id.as_deref(), Some(CLUSTER_ID))).is_ok()
}

#[test]
fn a_sasl_listener_admits_only_the_given_users() {
    let volume = TempDir::new().unwrap();
    let (mut command, port) = node(volume.path(), "SASL_PLAINTEXT");
    command.env("KAFKA_CFG_SASL_MECHANISM_INTER_BROKER_PROTOCOL", "PLAIN");
    start_node(&command).finish().fails().says("KAFKA_INTER_BROKER_PASSWORD");
    assert!(!volume.path().join("data").exists());

    command.env("KAFKA_INTER_BROKER_PASSWORD", "hunter1").env("KAFKA_CLIENT_USERS", "alice,bob");
    let mut running = start_node(command.env("KAFKA_CLIENT_PASSWORDS", "hunter2,hunter3"));
    running.wait_for(RUNNING);
    assert!(!admits(port, ""));
    for (mechanism, module) in [("PLAIN", "plain.Plain"), ("SCRAM-SHA-512", "scram.Scram")] {
        let admits_bob = |password| {
            let properties = format!(
                "security.protocol=SASL_PLAINTEXT\nsasl.mechanism={mechanism}\n\
                 sasl.jaas.config=org.apache.kafka.common.security.{module}LoginModule required \
                 username=bob password={password};"
            );
            admits(port, &properties)
        };
        assert_eq!(["hunter3", "hunter2"].map(admits_bob), [true, false], "{mechanism}");
    }
    let log = running.stop().ok().stdout;
    assert!(!log.contains("hunter") && !log.contains("ignoring"), "{log}");
}

#[test]
fn a_tls_listener_requires_a_certificate_from_the_mounted_trust_store() {
    let certificates = Certificates::generate();
    certificates.issue("node", "ca");
    certificates.keytool(&format!(
        "-importcert -noprompt -file ca.crt -keystore ca.jks -storetype JKS \
         -storepass {STORE_PASSWORD}"
    ));
    let pem =
        [("node.crt", "keystore.pem"), ("node.key", "keystore.key"), ("ca.crt", "truststore.pem")];
    let jks = [("node.p12", "keystore.jks"), ("ca.jks", "truststore.jks")];
    for (kind, files, password) in [("PEM", &pem[..], ""), ("JKS", &jks, STORE_PASSWORD)] {
        let volume = TempDir::new().unwrap();
        let (mut command, port) = node(volume.path(), "SSL");
        command.envs([("KAFKA_TLS_TYPE", kind), ("KAFKA_CERTIFICATE_PASSWORD", password)]);
        fs::create_dir(volume.path().join("certs")).unwrap();
        for (from, to) in files {
            start_node(&command).finish().fails().says(to);
            fs::copy(certificates.path(from), volume.path().join(format!("certs/kafka.{to}")))
                .unwrap();
        }
        let mut running = start_node(&command);
        running.wait_for(RUNNING);
        let with_key = format!("security.protocol=SSL\n{}", certificates.properties("node"));
        let without_key: Vec<_> = with_key.lines().filter(|it| !it.contains("keystore")).collect();
        let without_key = without_key.join("\n");
        assert_eq!([with_key, without_key].map(|it| admits(port, &it)), [true, false]);
    }
}

#[test]
fn variables_do_not_weaken_a_mounted_file() {
    let volume = TempDir::new().unwrap();
    let (mut command, port) = node(volume.path(), "PLAINTEXT");
    let file = format!(
        "process.roles=broker\nnode.id=5\ncontroller.quorum.voters=1@127.0.0.1:{}\n\
         controller.listener.names=C\nlisteners=A://127.0.0.1:{port}\nlog.dirs={}/data\n\
         inter.broker.listener.name=A\nlistener.security.protocol.map=A:SSL,C:PLAINTEXT\n",
        port + 1,
        volume.path().display()
    );
    fs::write(volume.path().join("server.properties"), file).unwrap();
    let checked = start_node(command.arg("--check")).finish().fails();
    checked.says("ignoring variables because").says("listener A");
}
