//! Cluster metadata as Kafka's tools show it: API versions, endpoints, features and the quorum.

use blackbox::{Broker, CLUSTER_ID, Running, Target, line_matches, quick_java, target};

#[test]
fn xtask_kafka_runs_tools_by_script_or_short_name() {
    let broker = Broker::shared();
    let run = |line: String| {
        let mut command = xtask::cargo();
        command.args(["xtask", "kafka"]).args(line.split_whitespace());
        Running::start(&mut command).finish()
    };
    let address = broker.address();
    run(format!("kafka-topics.sh --bootstrap-server {address} --create --topic by-hand"))
        .ok()
        .prints("Created topic by-hand.");
    run(format!(
        "producer-perf-test --topic by-hand --num-records 10 --record-size 10 \
                 --throughput -1 --bootstrap-server {address}"
    ))
    .ok()
    .says("10 records sent");
    run("nothing".to_owned()).fails().says("no tool is named `nothing`");
}

#[test]
fn dev_mode_needs_no_properties_file() {
    // Apache Kafka has no such command.
    if target() == Target::Kafka {
        return;
    }
    let mut broker = Broker::dev();
    broker.tool_with_input("console-producer --topic tried", "hello\n").ok();
    broker.stop();
    broker.start_and_wait();
    broker
        .tool("console-consumer --topic tried --from-beginning --max-messages 1")
        .ok()
        .prints("hello");
    broker.await_log(&broker.address());
}

#[test]
fn api_versions_match_kafka() {
    let broker = Broker::shared();
    let printed = broker.tool("broker-api-versions").ok();
    let from_kafka = include_str!("../golden/api_versions.txt");
    let mut listed = 0;
    for line in printed.stdout.lines().map(|line| line.trim_end_matches(',')) {
        let is_known =
            from_kafka.lines().any(|known| line_matches(line, known.trim_end_matches(',')));
        assert!(is_known || line.ends_with("UNSUPPORTED"), "{line} is not Kafka's: {printed}");
        listed += usize::from(line.contains("usable"));
    }
    assert!(listed > 20, "too few: {printed}");
}

#[test]
fn every_api_version_responds_as_in_kafka() {
    let broker = Broker::start(&[]);
    let printed = Running::start(quick_java("EveryVersion").arg(broker.address())).finish().ok();
    // Only the APIs that the broker advertises are compared.
    let from_kafka = include_str!("../golden/every_version.txt");
    let known: Vec<&str> = from_kafka.lines().collect();
    let differs = |line: &&str| !known.contains(line);
    let differences: Vec<&str> = printed.stdout.lines().filter(differs).collect();
    assert!(differences.is_empty(), "{}", differences.join("\n"));
    assert!(printed.stdout.lines().count() > 150, "too few: {printed}");
}

#[test]
fn cluster_id_and_endpoints_are_listed() {
    let broker = Broker::shared();
    broker
        .tool("cluster cluster-id --bootstrap-server {}")
        .ok()
        .prints(&format!("Cluster ID: {CLUSTER_ID}"));
    broker.tool("cluster list-endpoints --bootstrap-server {}").ok().says("unfenced   broker");
}

#[test]
fn feature_levels_match_kafka() {
    let broker = Broker::shared();
    let printed = broker.tool("features --bootstrap-server {} describe").ok();
    for (feature, lowest, highest, level) in [
        ("eligible.leader.replicas.version", "0", "1", "1"),
        ("group.version", "0", "1", "1"),
        ("kraft.version", "0", "1", "0"),
        ("metadata.version", "3.3-IV3", "4.4-IV2", "4.4-IV2"),
        ("share.version", "0", "2", "2"),
        ("streams.version", "0", "1", "1"),
        ("transaction.version", "0", "2", "2"),
    ] {
        let pattern = format!(
            "Feature: {feature}*SupportedMinVersion: {lowest} *SupportedMaxVersion: {highest} *\
             FinalizedVersionLevel: {level} *Epoch: *"
        );
        assert!(
            printed.stdout.lines().any(|line| line_matches(line, &pattern)),
            "{pattern}: {printed}"
        );
    }
}

#[test]
fn single_voter_quorum_is_described() {
    let broker = Broker::shared();
    let status = broker.tool("metadata-quorum --bootstrap-server {} describe --status").ok();
    for pattern in [
        &format!("ClusterId: *{CLUSTER_ID}"),
        "LeaderId: *1",
        "MaxFollowerLag: *0",
        "CurrentVoters: *[{\"id\": 1, \"endpoints\": [\"CONTROLLER://127.0.0.1:*\"]}]",
        "CurrentObservers: *[]",
    ] {
        assert!(
            status.stdout.lines().any(|line| line_matches(line, pattern)),
            "{pattern}: {status}"
        );
    }
    broker.tool("metadata-quorum --bootstrap-server {} describe --replication").ok().says("Leader");
}

#[test]
fn reassignments_quotas_and_client_metrics_are_initially_empty() {
    let broker = Broker::shared();
    broker.tool("reassign-partitions --list").ok().prints("No partition reassignments found.");
    broker.tool("configs --describe --entity-type users").ok().prints("");
    broker.tool("configs --describe --entity-type clients").ok().prints("");
    broker.tool("client-metrics --list").ok().prints("");
}
