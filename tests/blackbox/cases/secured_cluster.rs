//! Nodes with TLS, authentication and ACLs on every link.

use blackbox::{
    Broker, CLUSTER_ID, Certificates, Cluster, Running, Target, await_that, kcat, python, run_java,
    tool_at,
};
use client::ConfigResource;

const NODES: [i32; 3] = [1, 2, 3];

const SETTINGS: &str = "\
listener.security.protocol.map=SASL_SSL:SASL_SSL,CONTROLLER:SSL
inter.broker.listener.name=SASL_SSL
sasl.enabled.mechanisms=SCRAM-SHA-256
sasl.mechanism.inter.broker.protocol=SCRAM-SHA-256
ssl.client.auth=required
ssl.principal.mapping.rules=RULE:^CN=node[0-9],O=Test$/node/
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:node
";

const REPLICATED: &str = "\
default.replication.factor=3
min.insync.replicas=2
num.partitions=3
offsets.topic.replication.factor=3
transaction.state.log.replication.factor=3
transaction.state.log.min.isr=2
transaction.state.log.num.partitions=1
broker.session.timeout.ms=3000
broker.heartbeat.interval.ms=300
corelane.shards=2
";

const ADMIN: &str = "security.protocol=SASL_SSL\nsasl.mechanism=SCRAM-SHA-256\n";
const LOGIN: &str = "sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule \
                     required username=\"node\" password=\"node-s3cret\";";

/// Secures, formats and launches a node.
fn launch(node: &mut Broker, id: i32, files: &Certificates, more: &str) {
    let name = format!("node{id}");
    files.issue(&name, "ca");
    node.edit_properties(|before| {
        let (before, stores) = (before.replace("PLAINTEXT", "SASL_SSL"), files.properties(&name));
        format!("{before}{SETTINGS}{more}{stores}listener.name.sasl_ssl.scram-sha-256.{LOGIN}")
    });
    let users = ["node", "app"]
        .map(|name| format!("--add-scram SCRAM-SHA-256=[name={name},password={name}-s3cret]"));
    node.format(&format!("--cluster-id {CLUSTER_ID} {}", users.join(" "))).ok();
    node.launch();
}

/// Runs one of Kafka's tools as the super user.
fn tool(files: &Certificates, port: u16, line: &str, input: &str) {
    let config = files.write("admin", &(files.properties("node1") + ADMIN + LOGIN));
    let line = format!("{line} --bootstrap-server {{}} --command-config {config}");
    run_java(&tool_at(&line, port), input).ok();
}

fn grant_app(files: &Certificates, port: u16) {
    let line = "acls --add --allow-principal User:app --operation All --topic app- --group app- \
                --transactional-id app- --resource-pattern-type prefixed";
    tool(files, port, line, "");
}

#[test]
fn no_record_is_lost_while_certificates_rotate_and_nodes_are_killed() {
    let files = Certificates::generate();
    let mut cluster = Cluster::prepare_combined(3, &[]);
    NODES.into_iter().for_each(|id| launch(cluster.node(id), id, &files, REPLICATED));
    grant_app(&files, cluster.node(1).port());
    let addresses = NODES.map(|id| cluster.node(id).address()).join(",");
    let mut load = Running::start(python("secured_load.py").args([addresses, files.path("")]));
    let mut await_load = |condition: &str| {
        files.write(condition, "");
        load.wait_for(&format!("reached {condition}"));
    };
    await_load("in-sync");
    for id in NODES {
        let (node, name) = (cluster.node(id), format!("node{id}"));
        files.issue(&name, "ca");
        await_load(&format!("reload-{id}"));
        for port in [node.port(), node.controller_port()] {
            await_that("the new certificate is served", || files.is_served(&name, port));
        }
        // After its restart, another node must connect to the new certificate.
        let other = cluster.node(id % 3 + 1);
        other.kill();
        await_load("progress");
        other.launch();
        await_load("in-sync");
    }
    files.write("stop", "");
    load.finish().ok().says("exact");
    for partition in 0..3 {
        assert!(cluster.assert_identical_replicas("app-records", partition) > 0);
    }
    assert!(NODES.iter().all(|id| !cluster.node(*id).log_text().contains("s3cret")));
}

#[test]
fn a_dedicated_controller_fills_and_drains_brokers_in_continuous_mode() {
    const BALANCER: &str = "corelane.balancer.interval.ms=100\ncorelane.balancer.settle.ms=0\n\
        corelane.balancer.disk.max.percent=100\nlog.segment.delete.delay.ms=0\n\
        broker.heartbeat.interval.ms=100\n";
    let (files, mut cluster) = (Certificates::generate(), Cluster::prepare(1, 3, &[]));
    for id in cluster.ids() {
        launch(cluster.node(id), if id > 9 { 0 } else { id }, &files, BALANCER);
    }
    NODES.into_iter().for_each(|id| cluster.node(id).await_log("the broker is running"));
    let login = files.properties("node1") + ADMIN + LOGIN;
    let login: Vec<_> = login.lines().filter_map(|line| line.split_once('=')).collect();
    let client = cluster.node(1).client().with_properties(&login);
    client.create_assigned_topic("orders", &[&[1, 2][..]; 3], &[]);
    (0..3).for_each(|partition| _ = client.produce("orders", partition, &["first"]));
    let await_replicas = |expected: [usize; 3]| {
        await_that(&format!("the brokers have {expected:?} replicas"), || {
            let partitions = client.partitions("orders");
            NODES.map(|id| partitions.iter().filter(|it| it.replicas.contains(&id)).count())
                == expected
                && partitions.iter().all(|it| it.leader == it.replicas[0])
        });
    };
    client.alter_configs(
        ConfigResource::BrokerDefaults,
        &[("corelane.balancer.enable", Some("true"))],
    );
    await_replicas([2, 2, 2]);
    client.alter_configs(ConfigResource::Broker(1), &[("cordoned.log.dirs", Some("*"))]);
    await_replicas([0, 3, 3]);
    (0..3).for_each(|partition| assert_eq!(client.read_values("orders", partition), ["first"]));
}

#[test]
fn a_kafka_node_is_taken_over_with_its_users_and_acls() {
    let (files, mut node) = (Certificates::generate(), Broker::prepare(&[]));
    let as_app = |node: &Broker, line: &str| {
        let line = format!(
            "{line} -X security.protocol=sasl_ssl -X ssl.ca.location={} \
             -X sasl.mechanism=SCRAM-SHA-256 -X sasl.username=app -X sasl.password=app-s3cret",
            files.path("ca.crt")
        );
        Running::start(&mut kcat(node, &line)).finish()
    };
    node.set_program(Target::Kafka);
    launch(&mut node, 1, &files, "");
    node.await_log("Kafka Server started");
    grant_app(&files, node.port());
    let produce = "console-producer --topic app-orders --sync --request-timeout-ms 60000 \
                   --message-send-max-retries 1000";
    tool(&files, node.port(), produce, "from Kafka");
    node.stop();
    node.set_program(Target::Corelane);
    node.launch();
    node.await_log("the broker is running");
    as_app(&node, "-C -c 1 -o beginning -t app-orders").ok().prints("from Kafka");
    as_app(&node, "-C -e -t payroll").fails().says("Topic authorization failed");
}
