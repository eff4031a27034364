//! Consumer groups (KIP-848).

use blackbox::{Broker, Cluster, Running, await_that, kcat, python, quick_java, run_java};

/// The settings that make the responses to a script reproducible.
pub(crate) const SCRIPT_SETTINGS: [(&str, &str); 6] = [
    ("offsets.topic.num.partitions", "1"),
    (
        "group.consumer.assignors",
        "org.apache.kafka.coordinator.group.assignor.RangeAssignor,uniform",
    ),
    ("group.consumer.assignment.interval.ms", "0"),
    ("group.consumer.max.size", "3"),
    ("group.consumer.session.timeout.ms", "600000"),
    ("group.consumer.max.session.timeout.ms", "600000"),
];

/// Checks every response of a script for `GroupScript.java`.
#[track_caller]
pub(crate) fn run_script(broker: &Broker, script: &str) {
    run_script_of("GroupScript", broker, script);
}

/// Runs a script with `GroupScript` or one of its subclasses.
#[track_caller]
pub(crate) fn run_script_of(class: &str, broker: &Broker, script: &str) {
    let mut command = quick_java(class);
    let printed = run_java(command.arg(broker.address()), script).ok();
    let lines = printed.stdout.lines().zip(script.lines());
    let differences: Vec<_> = lines.filter(|(actual, expected)| actual != expected).collect();
    assert!(differences.is_empty(), "actual and expected: {differences:#?}");
    assert_eq!(printed.stdout.lines().count(), script.lines().count());
}

#[test]
fn responses_match_kafka() {
    run_script(&Broker::start(&SCRIPT_SETTINGS), include_str!("../golden/consumer_groups.txt"));
}

#[test]
fn requests_are_authorized() {
    let authorizer = [
        ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
        ("allow.everyone.if.no.acl.found", "true"),
    ];
    let script = "\
        join g a => 2 [0,1,2,3]
        allow-only hidden type=group operation=create => NONE
        allow-only visible type=group operation=describe => NONE
        allow-only t type=topic operation=create => NONE
        await describe g => TOPIC_AUTHORIZATION_FAILED
        describe hidden => GROUP_AUTHORIZATION_FAILED
        describe visible => GROUP_ID_NOT_FOUND
        join visible a => GROUP_AUTHORIZATION_FAILED
        join g b topics=other,t => TOPIC_AUTHORIZATION_FAILED
        join r a topics= regex=t|__consumer_offsets => 1 []
        await beat r a 1 => 2 [0]";
    run_script(&Broker::start(&[&SCRIPT_SETTINGS[..], &authorizer].concat()), script);
}

#[test]
fn a_mixed_group_is_upgraded_survives_its_coordinator_and_is_downgraded() {
    let settings = [
        ("offsets.topic.num.partitions", "1"),
        ("offsets.topic.replication.factor", "3"),
        ("broker.session.timeout.ms", "3000"),
        ("broker.heartbeat.interval.ms", "300"),
        ("group.consumer.min.heartbeat.interval.ms", "200"),
        ("group.consumer.heartbeat.interval.ms", "200"),
    ];
    let mut cluster = Cluster::start_combined(3, &settings);
    let addresses = [1, 2, 3].map(|id| cluster.node(id).address()).join(",");
    cluster.client().await_brokers(3);
    cluster.client().create_replicated_topic("t", 6, 3, &[]);
    let member = |line: &str| {
        Running::start(python("group_member.py").args([&addresses, "g"]).args(line.split(' ')))
    };
    let mut classic = member("t partition.assignment.strategy=range heartbeat.interval.ms=200");
    classic.wait_for("owns 6");
    let mut modern = member("^t.* group.protocol=consumer");
    modern.wait_for("owns 3");
    let line = "verifiable-consumer --topic t --group-id g --group-protocol consumer";
    let mut java = Running::start(&mut cluster.node(1).kafka_command(line));
    java.wait_for(r#""partition":"#);
    classic.wait_for("owns 2");
    modern.wait_for("owns 2");

    let is_coordinator = |id: &i32| cluster.node(*id).log_text().contains("converted classic");
    let coordinator = [1, 2, 3].into_iter().find(is_coordinator).expect("a node has the group");
    cluster.node(coordinator).kill();
    let survivor = cluster.node(coordinator % 3 + 1);
    for partition in 0..6 {
        let line = format!("-P -t t -p {partition} -X enable.idempotence=true");
        Running::start_with_input(&mut kcat(survivor, &line), "x\n").finish().ok();
    }
    classic.wait_for("committed 2");
    modern.wait_for("committed 2");
    java.wait_for(r#""success":true"#);
    // Its first commit may cover only one of its partitions.
    let client = survivor.client();
    await_that("every record is committed", || {
        (0..6).all(|partition| client.committed_offset("g", "t", partition) == Some(1))
    });
    survivor.tool("consumer-groups --describe --group g --state").ok().prints(
        "\nGROUP * COORDINATOR (ID) * ASSIGNMENT-STRATEGY * STATE * #MEMBERS\n\
         g * uniform * Stable * 3",
    );

    java.stop();
    modern.wait_for("owns 3");
    classic.wait_for("owns 3");
    let modern = modern.stop().ok();
    classic.wait_for("owns 6");
    survivor.tool("consumer-groups --list --type classic").ok().says("Classic");
    for member in [modern, classic.stop().ok()] {
        let count = |word| member.stdout.matches(word).count();
        assert_eq!((count("read"), count("lost")), (2, 0), "{member}");
    }
}
