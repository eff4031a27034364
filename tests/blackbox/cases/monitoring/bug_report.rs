//! `corelane cluster report`.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use blackbox::{
    Broker, CLUSTER_ID, Certificates, Cluster, Finished, Running, await_that, corelane, free_port,
};
use serde_json::Value;
use tempfile::TempDir;

use super::{TOPIC, add_admin_listener, is_kafka};

const LOGIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required \
                     username=\"ops\" password=\"planted\" user_ops=\"planted\";";
const SECRETS: &str = "corelane.admin.password=planted\n\
    delegation.token.secret.key=planted\n\
    listener.name.controller.ssl.key.password=planted\n\
    rsm.config.storage.aws.secret.access.key=planted\n\
    rsm.config.storage.azure.connection.string=AccountKey=planted\n\
    sasl.oauthbearer.token.endpoint.url=https://ops:planted@127.0.0.1/token\n\
    sasl.oauthbearer.jwks.endpoint.url=https://127.0.0.1/keys?key=planted\n\
    vendor.license=planted\n\
    planted-rest-of-a-line\n";

fn report(output: &Path, options: &str) -> Finished {
    let mut command = Command::new(corelane());
    command.args(["cluster", "report", "-o"]).arg(output).args(options.split(' '));
    Running::start(&mut command).finish()
}

fn read(directory: &Path, file: impl AsRef<Path>) -> String {
    String::from_utf8_lossy(&fs::read(directory.join(file)).expect("it is saved")).into_owned()
}

fn missing(directory: &Path) -> Vec<String> {
    let manifest: Value = serde_json::from_str(&read(directory, "manifest.json")).expect("JSON");
    let parts = manifest["missing"].as_array().expect("a list").iter();
    parts.map(|it| it["missing"].as_str().expect("a name").to_owned()).collect()
}

#[test]
fn a_secured_node_gives_a_complete_report_without_secrets() {
    if is_kafka() {
        return;
    }
    let (files, mut broker, port) = (Certificates::generate(), Broker::prepare(&[]), free_port());
    files.issue("node", "ca");
    let stores = files.properties("node");
    add_admin_listener(&broker);
    broker.edit_properties(|file| {
        let file = file.replace("listeners=", &format!("listeners=OPS://127.0.0.1:{port},"));
        format!(
            "{file}{stores}{SECRETS}corelane.admin.tls.enable=true\nsasl.enabled.mechanisms=PLAIN\n\
             listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,OPS:SASL_SSL\n\
             listener.name.ops.plain.sasl.jaas.config={LOGIN}\n"
        )
    });
    broker.format(&format!("--cluster-id {CLUSTER_ID}")).ok();
    broker.start_and_wait();
    broker.client().create_topic(TOPIC, 1, &[("retention.ms", "7654321")]);
    broker.client().produce(TOPIC, 0, &["planted"]);
    let login =
        format!("security.protocol=SASL_SSL\nsasl.mechanism=PLAIN\nsasl.jaas.config={LOGIN}");
    let client = files.write("client.properties", &format!("{stores}{login}"));
    let options = format!("-b 127.0.0.1:{port} --command-config {client}");
    let (partial, output) = (broker.path("partial"), broker.path("report"));
    report(&partial, &options).fails().says("see --admin-password-file");
    assert_eq!(missing(&partial), ["node-1-metrics.txt"]);
    report(&partial, &options).fails().says("cannot create");

    let password = files.write("password", "planted\n");
    report(&output, &format!("{options} --admin-password-file {password}")).ok();
    assert_eq!(fs::metadata(&output).unwrap().permissions().mode() & 0o777, 0o700);
    for (file, text) in [
        ("status.json", "healthy"),
        ("quorum.json", "leader"),
        ("clients.json", "clients"),
        ("topics.json", "7654321"),
        ("node-1-configs.json", "rsm.config.storage.aws.secret.access.key"),
        ("node-1-configs.json", "OPS:SASL_SSL"),
        ("node-1-metrics.txt", "corelane_build_info"),
    ] {
        assert!(read(&output, file).contains(text), "{file} lacks {text}");
    }
    assert!(!read(&output, "recordings.bin").is_empty());
    let store_password = stores.lines().find_map(|it| it.strip_prefix("ssl.keystore.password="));
    for file in fs::read_dir(&output).unwrap().map(|it| it.unwrap().file_name()) {
        let text = read(&output, &file);
        assert!(!text.contains("planted"), "{file:?}: {text}");
        assert!(!text.contains(&format!("\"{}\"", store_password.unwrap())), "{file:?}: {text}");
    }
}

#[test]
fn a_report_lists_what_an_outage_hides() {
    if is_kafka() {
        return;
    }
    let (mut cluster, root) = (Cluster::prepare(1, 2, &[]), TempDir::new().unwrap());
    let controller = cluster.controllers()[0];
    let url = format!("http://127.0.0.1:{}", add_admin_listener(cluster.node(controller)));
    cluster.start_all();
    let mut client = blackbox::NodeClient::new(cluster.node(1).port());
    await_that("broker 1 knows broker 2", || {
        client
            .call(12, &protocol::MetadataRequest::default())
            .is_some_and(|it| it.brokers.len() == 2)
    });
    cluster.node(2).kill();
    let (output, options) = (root.path().join("a"), format!("-b {}", cluster.node(1).address()));
    report(&output, &options).fails().says("the node has no corelane.admin.listener");
    let nodes = ["node-1-metrics.txt", "node-2-configs.json", "node-2-metrics.txt"];
    assert_eq!(missing(&output), [&["clients.json", "recordings.bin"][..], &nodes].concat());
    assert!(read(&output, format!("node-{controller}-configs.json")).contains("process.roles"));

    cluster.node(1).kill();
    let (output, options) = (root.path().join("b"), format!("{options} --timeout 1 --admin-url"));
    report(&output, &format!("{options} 1=http://a:b@127.0.0.1:1")).fails().says("expected NODE=");
    let other = report(&output, &format!("{options} 1={url}")).fails();
    other.says("nothing could be collected").says("not the admin listener of node 1");
    report(&output, &format!("{options} {controller}={url}")).fails();
    assert_eq!(missing(&output)[0], "cluster");
    assert!(read(&output, format!("node-{controller}-metrics.txt")).contains("corelane_ready"));
}
