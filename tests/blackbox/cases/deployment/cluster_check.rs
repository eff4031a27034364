//! `corelane check --bootstrap-server` against running nodes.

use std::fs;
use std::net::TcpListener;
use std::process::Command;

use blackbox::responses::call_ok;
use blackbox::{
    Broker, Certificates, Cluster, Finished, Running, await_that, corelane, free_port, kcat,
    segments,
};
use protocol::create_acls_request::AclCreation;
use protocol::{CreateAclsRequest, DescribeAclsRequest};

const NOT_YET: i32 = 3;

#[track_caller]
fn check(address: &str, options: &str, status: i32) -> Finished {
    let mut command = Command::new(corelane());
    command.args(["check", "--bootstrap-server", address]).args(options.split_whitespace());
    let finished = Running::start(&mut command).finish();
    assert_eq!(finished.status.code(), Some(status), "{finished}");
    finished
}

/// The check must never pass. Its reason can be another during an election.
fn await_unsafe(address: &str, options: &str, reason: &str) -> Finished {
    let mut report = None;
    await_that(reason, || report.insert(check(address, options, NOT_YET)).stdout.contains(reason));
    report.unwrap()
}

/// Allows a principal every operation on a topic, and waits until the broker has the ACL.
fn allow_all(broker: &Broker, principal: &str, topic: &str) {
    let (resource_type, operation, permission_type) = (2, 2, 3);
    let creations = vec![AclCreation {
        resource_type,
        resource_name: topic.into(),
        principal: principal.into(),
        host: "*".into(),
        operation,
        permission_type,
        ..Default::default()
    }];
    let client = &mut broker.connection();
    call_ok(client, 3, &CreateAclsRequest { creations, ..Default::default() });
    let describe = DescribeAclsRequest {
        resource_type_filter: resource_type,
        resource_name_filter: Some(topic.into()),
        principal_filter: Some(principal.into()),
        host_filter: None,
        operation,
        permission_type,
        ..Default::default()
    };
    await_that("the ACL is applied", || !call_ok(client, 3, &describe).resources.is_empty());
}

fn create_topic(broker: &Broker, name: &str) {
    Running::start_with_input(&mut kcat(broker, &format!("-P -t {name}")), "x\n").finish().ok();
}

#[test]
fn one_stopped_node_makes_the_others_unsafe_to_stop() {
    let settings = [
        ("default.replication.factor", "3"),
        ("min.insync.replicas", "2"),
        ("num.partitions", "8"),
        ("offsets.topic.replication.factor", "3"),
    ];
    let mut cluster = Cluster::start_combined(3, &settings);
    let all = [3, 1, 2].map(|id| cluster.node(id).address()).join(",");
    create_topic(cluster.node(1), "orders");
    Running::start(&mut kcat(cluster.node(1), "-G group -o beginning -c 1 orders")).finish().ok();
    let report = check(&all, "--wait 40", 0).says("nodes 1, 2, 3: Corelane, broker and controller");
    assert!(!report.says("The cluster passed the check").stdout.contains("migrat"));
    check(&all, "--node 1 --wait 40", 0).says("Node 1 can be stopped");
    check(&all, "--node 7 --wait 40", 1).says("no such node, only 1, 2, 3");

    cluster.node(3).stop();
    await_unsafe(&all, "--node 1", "Wait for 1 voter (3)")
        .says("12 partitions (__consumer_offsets-")
        .says("would be below min.insync.replicas");
    await_unsafe(&all, "", "under-replicated").says("unchecked node 3");
    check(&all, "--node 3 --wait 40", 0);

    cluster.node(3).launch();
    check(&all, "--node 1 --wait 40", 0);
}

#[test]
fn a_dedicated_controller_that_has_just_died_does_not_count() {
    let mut cluster = Cluster::start(3, 1, &[("metric.reporters", "com.example.Reporter")]);
    let address = cluster.node(1).address();
    let report = check(&address, "--wait 40", 0)
        .says("nodes 101, 102, 103: Corelane, controller")
        .says("warning   nodes 1, 101, 102, 103: metric.reporters=com.example.Reporter");
    let mut followers = cluster.controllers();
    followers.retain(|id| !report.stdout.contains(&format!("node {id} leads")));
    cluster.node(followers[0]).kill();
    await_unsafe(&address, &format!("--node {}", followers[1]), "which is no majority");
    check(&cluster.node(followers[1]).address(), "", 1).says("a controller's listener");
}

#[test]
fn a_secured_cluster_is_checked_without_a_change_and_hidden_topics_are_reported() {
    let (files, port) = (Certificates::generate(), free_port());
    files.issue("node", "ca");
    let module =
        "sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required";
    let mut node = Broker::prepare(&[
        ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
        ("allow.everyone.if.no.acl.found", "true"),
        ("super.users", "User:ANONYMOUS;User:admin"),
        ("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,S:SASL_SSL"),
        ("listener.name.s.ssl.client.auth", "required"),
        ("sasl.enabled.mechanisms", "PLAIN"),
        ("metadata.max.idle.interval.ms", "0"),
    ]);
    node.edit_properties(|before| {
        let before = before.replace("listeners=", &format!("listeners=S://127.0.0.1:{port},"));
        let users = r#"user_admin="a" user_guest="g";"#;
        format!("{before}{}listener.name.s.plain.{module} {users}\n", files.properties("node"))
    });
    node.format(&format!("--cluster-id {}", blackbox::CLUSTER_ID)).ok();
    node.start_and_wait();
    create_topic(&node, "secret");
    allow_all(&node, "User:other", "secret");
    let login = |user: &str, password: &str| {
        let text = format!(
            "{}security.protocol=SASL_SSL\nsasl.mechanism=PLAIN\n\
             {module} username=\"{user}\" password=\"{password}\";",
            files.properties("node")
        );
        format!("--wait 40 --command-config {}", files.write("client", &text))
    };
    let metadata_log = || {
        let files = segments(&node.data().join("__cluster_metadata-0"));
        files.iter().flat_map(|file| fs::read(file).unwrap()).collect::<Vec<u8>>()
    };
    let (address, before) = (format!("127.0.0.1:{port}"), metadata_log());
    check(&address, &login("admin", "a"), 0).says("1 partition (secret-0) would be unavailable");
    check(&address, &(login("admin", "a") + " --node 1"), 1)
        .says("Add replicas")
        .says("Add voters");
    check(&address, &login("guest", "g"), 1).says("unchecked topics: 1 topic (secret)");
    check(&address, &login("admin", "wrong"), 1).says("SASL authentication failed");
    assert!(!before.is_empty() && metadata_log() == before, "the metadata log changed");
}

#[test]
fn a_silent_server_and_wrong_options_end_the_check() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = silent.local_addr().unwrap().to_string();
    check(&address, "--timeout 1", NOT_YET).says("unchecked cluster");
    check(&[address.as_str(); 20].join(","), "--timeout 1", NOT_YET).says("no result within 1 s");
    check(&address, "--command-config /missing", 1).says("cannot read /missing");
    for options in ["server.properties", "--override a=b", "--node -1", "--timeout 0"] {
        check(&address, options, 2);
    }
    let mut without_cluster = Command::new(corelane());
    without_cluster.args(["check", "server.properties", "--node", "1"]);
    Running::start(&mut without_cluster).finish().fails().says("cannot be used with");
}
