//! SASL with real clients. The harness's listener `PLAINTEXT` is mapped to SASL_PLAINTEXT.

mod kerberos;
mod librdkafka_files;
mod oauth;
mod passwords;
mod settings;

use std::fs;
use std::process::Command;

use blackbox::{Broker, CLUSTER_ID, Cluster, Finished, Running, corelane, kcat, quick_java};

const PACKAGE: &str = "org.apache.kafka.common.security";
const COMMON: [(&str, &str); 3] = [
    ("listener.security.protocol.map", "PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT"),
    ("inter.broker.listener.name", "PLAINTEXT"),
    ("delegation.token.secret.key", "token-s3cret"),
];

/// Starts controllers and two brokers that use one mechanism on every link. `jaas` is the
/// content of their `KafkaServer` section.
fn start_cluster(
    controllers: usize,
    mechanism: &str,
    settings: &[(&str, &str)],
    (jaas, java_options): (&str, &str),
) -> Cluster {
    let own = [
        ("sasl.enabled.mechanisms", mechanism),
        ("sasl.mechanism.inter.broker.protocol", mechanism),
        ("sasl.mechanism.controller.protocol", mechanism),
        ("default.replication.factor", "2"),
        ("min.insync.replicas", "2"),
    ];
    let mut cluster = Cluster::prepare(controllers, 2, &[&COMMON[..], &own, settings].concat());
    for id in cluster.controllers().into_iter().chain([1, 2]) {
        let node = cluster.node(id);
        let file = write(node, "jaas.conf", &format!("KafkaServer {{\n{jaas}\n}};\n"));
        let options = format!("-Djava.security.auth.login.config={file} {java_options}");
        node.set_env("KAFKA_OPTS", &options);
        let user = "SCRAM-SHA-512=[name=node,password=node-s3cret]";
        node.format(&format!("--cluster-id {CLUSTER_ID} --add-scram {user}")).ok();
        node.launch();
    }
    [1, 2].into_iter().for_each(|id| cluster.node(id).wait_until_ready());
    cluster
}

/// Writes a file into the broker's directory, and returns its path.
fn write(broker: &Broker, name: &str, text: &str) -> String {
    fs::write(broker.path(name), text).expect("the directory is writable");
    broker.path(name).display().to_string()
}

/// Java client properties.
fn properties(broker: &Broker, mechanism: &str, jaas: &str) -> String {
    format!(
        "bootstrap.servers={}\nsecurity.protocol=SASL_PLAINTEXT\nsasl.mechanism={mechanism}\n\
         sasl.jaas.config={jaas}\n",
        broker.address()
    )
}

fn java_login(broker: &Broker, clients: &[String]) -> Command {
    with_clients(quick_java("Login"), broker, clients)
}

fn with_clients(mut command: Command, broker: &Broker, clients: &[String]) -> Command {
    for (index, client) in clients.iter().enumerate() {
        command.arg(write(broker, &format!("client-{index}.properties"), client));
    }
    command
}

fn sasl_kcat(broker: &Broker, mechanism: &str, line: &str) -> Command {
    kcat(
        broker,
        &format!("-X security.protocol=SASL_PLAINTEXT -X sasl.mechanism={mechanism} {line}"),
    )
}

/// `corelane topic list` with client properties in librdkafka's spelling.
fn list_topics(broker: &Broker, lines: &str) -> Command {
    let address = broker.address();
    let text = format!("metadata.broker.list={address}\nsecurity.protocol=sasl_plaintext\n{lines}");
    let mut command = Command::new(corelane());
    command.args(["topic", "list", "--command-config", &write(broker, "kcat.conf", &text)]);
    command
}

fn run(command: &mut Command) -> Finished {
    Running::start(command).finish()
}
