//! Transactions on three nodes with three replicas.

use std::fs;

use blackbox::{Cluster, Running, await_that, kcat};

use super::extra_jars::java_with_streams;
use super::has_complete_commit;

const REPLICATED: [(&str, &str); 6] = [
    ("default.replication.factor", "3"),
    ("min.insync.replicas", "2"),
    ("num.partitions", "6"),
    ("offsets.topic.replication.factor", "3"),
    ("transaction.state.log.replication.factor", "3"),
    ("transaction.state.log.min.isr", "2"),
];

#[test]
fn producer_perf_test() {
    let mut cluster = Cluster::start_combined(3, &REPLICATED);
    let node = cluster.node(1);
    node.tool(
        "producer-perf-test --topic perf --num-records 5000 --record-size 1000 --throughput -1 \
         --transactional-id perf --transaction-duration-ms 10",
    )
    .ok()
    .says("5000 records sent");
    await_that("the last commit completes", || {
        (1..=3).any(|id| has_complete_commit(cluster.node(id)))
    });
    let node = cluster.node(1);
    node.tool("transactions list").ok().says("CompleteCommit");
    let mut consume = kcat(node, "-C -e -t perf -X isolation.level=read_committed -f x");
    assert_eq!(Running::start(&mut consume).finish().ok().stdout.len(), 5000);
}

#[test]
fn kafka_streams_counts_exactly_while_processes_are_killed() {
    count_while_processes_are_killed("classic");
}

#[test]
fn a_streams_group_counts_exactly_while_processes_are_killed() {
    count_while_processes_are_killed("streams");
}

fn count_while_processes_are_killed(protocol: &str) {
    let quick_failover = [
        ("broker.session.timeout.ms", "3000"),
        ("broker.heartbeat.interval.ms", "300"),
        ("transaction.abort.timed.out.transaction.cleanup.interval.ms", "500"),
        ("transaction.state.log.num.partitions", "3"),
        ("group.streams.initial.rebalance.delay.ms", "0"),
        ("group.streams.min.heartbeat.interval.ms", "500"),
        ("group.streams.heartbeat.interval.ms", "500"),
        ("group.streams.min.session.timeout.ms", "6000"),
        ("group.streams.session.timeout.ms", "6000"),
    ];
    let mut cluster = Cluster::start_combined(3, &[&REPLICATED[..], &quick_failover].concat());
    let addresses = [1, 2, 3].map(|id| cluster.node(id).address()).join(",");
    let directory = tempfile::TempDir::new().expect("a temporary directory");
    let start = |role: &str, file: &str| {
        let mut command = java_with_streams("StreamsCount");
        Running::start(command.args([&addresses, role]).arg(directory.path().join(file)))
    };
    let kill = |application: Running| {
        application.signal("KILL");
        // It prints only fatal errors.
        application.finish().prints("");
    };
    let mut checker = start("check", "");
    checker.wait_for("created");
    let mut await_progress = || {
        fs::write(directory.path().join("report"), "").expect("writing a signal");
        checker.wait_for("counted");
    };
    let mut application = start(protocol, "state");
    await_progress();
    for id in 1..=3 {
        cluster.node(id).kill();
        if id == 2 {
            kill(application);
            application = start(protocol, "state");
        }
        await_progress();
        cluster.node(id).start_and_wait();
        cluster.node(id).client().await_full_isrs();
    }
    fs::write(directory.path().join("stop"), "").expect("writing a signal");
    checker.finish().ok().says("exact");
    cluster.node(1).tool(&format!("groups --list --group-type {protocol}")).ok().says("count");
    kill(application);
}
