//! `corelane cluster safe-stop` and the probe `/readyz?in-sync`.

use std::fs;
use std::process::Command;

use blackbox::{
    Broker, CLUSTER_ID, Certificates, Cluster, Finished, Running, Target, await_that, corelane,
};
use protocol::ErrorCode;
use protocol::safe_stop::StopRequest;

use crate::monitoring::{add_admin_listener, get};

const NOT_YET: i32 = 3;
const SETTINGS: &[(&str, &str)] =
    &[("min.insync.replicas", "2"), ("broker.heartbeat.interval.ms", "200")];

fn start(line: &str) -> Running {
    Running::start(Command::new(corelane()).args(line.split_whitespace()))
}

#[track_caller]
fn safe_stop(options: &str, status: i32) -> Finished {
    let finished = start(&format!("cluster safe-stop {options}")).finish();
    assert_eq!(finished.status.code(), Some(status), "{finished}");
    finished
}

/// Runs the unit's `ExecStop` as systemd would.
fn exec_stop(pid: Option<u32>) -> Running {
    let unit = xtask::workspace_root().join("deploy/systemd/corelane.service");
    let unit = fs::read_to_string(unit).expect("the unit exists");
    let script = unit.lines().find_map(|it| it.strip_prefix("ExecStop=-/bin/sh -c "));
    let script = script.expect("the unit has the hook");
    let script = script.trim_matches('\'').replace("$$", "$").replace("/usr/bin/corelane", "$0");
    let variables = unit.lines().filter_map(|it| it.strip_prefix("Environment=")?.split_once('='));
    let mut shell = Command::new("sh");
    shell.args(["-c", &script]).arg(corelane()).envs(variables);
    Running::start(shell.envs(pid.map(|pid| ("MAINPID", pid.to_string()))))
}

#[test]
fn nodes_that_ask_at_once_stop_one_at_a_time() {
    let mut cluster = Cluster::start_combined(3, SETTINGS);
    let client = cluster.client();
    client.create_assigned_topic("orders", &[&[1, 2, 3]], &[]);
    client.create_assigned_topic("single", &[&[1], &[2], &[3]], &[]);
    let brokers = [1, 2, 3].map(|id| cluster.node(id).address()).join(",");
    safe_stop(&format!("7 -b {brokers}"), 1).says("the cluster has no node 7");
    safe_stop(&format!("1 -b {brokers} --wait 0 --settle 900"), NOT_YET).says("the settle time");
    for id in [1, 2] {
        safe_stop(&format!("{id} -b {brokers} --dry-run --json"), 0)
            .says(r#""may_stop":true,"method":"controller","expires_in_ms":null"#);
    }
    assert_eq!(exec_stop(None).finish().ok().stdout, "");

    let mut hooks = Vec::from([1, 2, 3].map(|id| (id, exec_stop(Some(cluster.node(id).pid())))));
    while !hooks.is_empty() {
        await_that("a node may stop", || hooks.iter_mut().any(|it| it.1.has_exited()));
        let first = hooks.iter_mut().position(|it| it.1.has_exited()).unwrap();
        let (id, hook) = hooks.remove(first);
        hook.finish().ok().says(&format!("(single-{}) will be unavailable", id - 1));
        safe_stop(&format!("{} -b {brokers} --wait 0", id % 3 + 1), NOT_YET)
            .says("only 1 of 3 voters would remain")
            .says("1 partition (orders-0) would be below min.insync.replicas")
            .says(&format!("node {id} is stopping"));
        cluster.node(id).stop();
        client.produce("orders", 0, &["record"]);
        assert!(!hooks.iter_mut().any(|it| it.1.has_exited()), "two nodes may stop");
        cluster.node(id).launch();
    }
}

#[test]
fn changes_need_real_voters_and_respect_a_permitted_stop() {
    let mut cluster = Cluster::start(3, 2, &SETTINGS[1..]);
    let (client, broker) = (cluster.client(), cluster.node(1).address());
    client.create_assigned_topic("orders", &[&[1, 2]], &[]);
    let run = |line: &str| start(&format!("{line} -b {broker}")).finish();
    let quorum = |line: &str| run(&format!("cluster quorum {line} --yes"));
    await_that("the quorum is dynamic", || quorum("make-dynamic").status.success());
    let leader = client.describe_quorum().leader_id;
    let follower = if leader == 101 { 102 } else { 101 };
    let endpoint = format!("127.0.0.1:{}", cluster.node(follower).controller_port());
    let add = |id: i32, endpoint: &str| {
        let line = format!("add-voter {id} --endpoint {endpoint}");
        let dry_run = format!("{line} --dry-run");
        await_that("it observes", || quorum(&dry_run).status.success());
        quorum(&line)
    };
    quorum(&format!("remove-voter {follower}")).ok();
    add(1, &endpoint).fails().says("Node 1 cannot vote");
    add(follower, &broker).fails().says("must be a controller listener of that node");
    add(follower, &endpoint).ok();

    safe_stop(&format!("{leader} -b {broker}"), 0);
    quorum(&format!("remove-voter {follower}")).fails().says("the quorum would have no majority");
    safe_stop(&format!("2 -b {broker}"), 0);
    run("topic alter orders --set min.insync.replicas=2").fails().says("Node 2 has a permission");
}

#[test]
fn the_second_probe_and_the_next_stop_wait_for_the_isr() {
    let settings = [SETTINGS, &[("broker.session.timeout.ms", "60000")]].concat();
    let mut cluster = Cluster::prepare(1, 3, &settings);
    let [controller, broker] = [101, 3].map(|id| add_admin_listener(cluster.node(id)));
    cluster.start_all();
    let await_probe = |port, path: &str, text: &str| {
        await_that(text, || get(port, path).is_some_and(|(_, body)| body.trim() == text));
    };
    await_probe(controller, "/readyz?in-sync", "ok");
    cluster.client().create_assigned_topic("orders", &[&[1, 2, 3]], &[]);
    cluster.node(3).stop();
    // A frozen leader admits nobody to its ISR.
    cluster.node(1).signal("STOP");
    cluster.node(3).launch();
    await_probe(broker, "/readyz", "ok");
    await_probe(broker, "/readyz?in-sync", "catching up");
    let pid = cluster.node(2).pid();
    safe_stop(&format!("--pid {pid} --wait 1"), NOT_YET).says("node 3 is out of sync");
    cluster.node(1).signal("CONT");
    await_probe(broker, "/readyz?in-sync", "ok");
    safe_stop(&format!("--pid {pid}"), 0);

    let file = cluster.node(2).properties_file();
    let removal = |id| start(&format!("container -c {} --check-removal {id}", file.display()));
    removal(3).finish().fails().says("broker 3 has replicas of 1 partition (orders-0)");
    removal(4).finish().ok();

    let mut request = client::requests::describe_quorum();
    StopRequest { cluster_id: "other".into(), ..Default::default() }
        .write(&mut request.unknown_tags);
    assert_eq!(cluster.client().call(&request).error_code, ErrorCode::INCONSISTENT_CLUSTER_ID);

    // Node 2 has the turn, so this hook ends only with its node.
    let hook = exec_stop(Some(cluster.node(1).pid()));
    cluster.node(101).await_log("node 2 is stopping");
    cluster.node(101).kill();
    cluster.node(1).kill();
    hook.finish().ok().says("the node has exited");
}

#[test]
fn a_node_asks_with_its_own_certificate_and_a_client_needs_alter() {
    let files = Certificates::generate();
    files.issue("node", "ca");
    let mut node = Broker::prepare(&[
        ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
        ("allow.everyone.if.no.acl.found", "true"),
        ("super.users", "User:CN=node,O=Test"),
        ("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,CONTROLLER:SSL"),
        ("ssl.client.auth", "required"),
        SETTINGS[1],
    ]);
    node.edit_properties(|before| format!("{before}{}", files.properties("node")));
    node.format(&format!("--cluster-id {CLUSTER_ID}")).ok();
    node.start_and_wait();
    let address = node.address();
    safe_stop(&format!("1 -b {address}"), 0);
    let acl = "--principal User:ANONYMOUS --cluster --operation describe,describe-configs";
    start(&format!("acl create {acl} -b {address}")).finish().ok();
    start(&format!("cluster quorum -b {address}")).finish().ok();
    safe_stop(&format!("1 -b {address}"), 1).says("permission denied");
    safe_stop(&format!("--pid {}", node.pid()), 0).says("too few voters");
    safe_stop(&format!("--pid {}", std::process::id()), 1).says("is not `corelane start`");
    node.edit_properties(|it| it.replace("node.id=1", "node.id=2").replace("=1@", "=2@"));
    safe_stop(&format!("--pid {}", node.pid()), 1).says("the data belongs to node 1");
}

#[test]
fn a_kafka_controller_gets_a_plain_check_and_loads_a_recorded_permission() {
    let mut cluster = Cluster::start(1, 3, SETTINGS);
    cluster.client().create_assigned_topic("orders", &[&[1, 2, 3]], &[]);
    cluster.client().create_assigned_topic("single", &[&[1]], &[]);
    cluster.client().create_assigned_topic("two", &[&[1, 3]], &[]);
    safe_stop(&format!("--pid {}", cluster.node(101).pid()), 0);
    let controller = cluster.node(101);
    controller.stop();
    controller.set_program(Target::Kafka);
    controller.launch();
    controller.await_log("Kafka Server started");
    safe_stop(&format!("--pid {}", cluster.node(1).pid()), 0)
        .says("a plain check that reserves no turn")
        .says("(single-0, two-0) would go offline");
    cluster.node(3).stop();
    safe_stop(&format!("1 -b {} --wait 0", cluster.node(2).address()), NOT_YET)
        .says("(orders-0) would be below min.insync.replicas")
        .says("(two-0) would go offline. Wait");
}
