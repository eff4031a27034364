//! A cluster under load grows from three brokers to five, and shrinks to three others.

use std::process::Command;
use std::time::Duration;

use blackbox::{Finished, Layout, MixedCluster, Roles, Running, await_that, corelane, target};

use super::fixture::rows;
use crate::full_disk::check_perf_records;

const PARTITIONS: i32 = 30;
const RECORDS_PER_SECOND: u64 = 1_000;
/// Outlasts the moves even with a debug build on a busy machine.
const LOAD: Duration = Duration::from_secs(300);
/// Slow enough that the controller dies during the moves.
const OPTIONS: &str = "--yes --throttle 2MiB --max-moves 8 --max-disk-percent 100";

#[test]
#[ignore = "a campaign"]
fn scaling() {
    let layout = Layout { roles: Roles::Separate, ..Layout::default() };
    let cluster = &mut MixedCluster::start(&layout, |_| target().into());
    run(cluster, &format!("topic create perf backlog -p {PARTITIONS}"));
    let (client, value) = (cluster.node(3).client(), "x".repeat(100_000));
    (0..PARTITIONS * 10).for_each(|it| _ = client.produce("backlog", it % PARTITIONS, &[&value]));
    let records = RECORDS_PER_SECOND * LOAD.as_secs();
    let mut perf = Running::start(&mut cluster.node(3).kafka_command(&format!(
        "producer-perf-test --topic perf --num-records {records} --payload-monotonic \
         --throughput {RECORDS_PER_SECOND} --command-property acks=all batch.size=1024"
    )));
    perf.wait_for("records sent");

    [4, 5].into_iter().for_each(|id| cluster.add_broker(id, &target().into()));
    with_failover(cluster, "cluster rebalance");
    assert_balanced(cluster, &[1, 2, 3, 4, 5]);
    with_failover(cluster, "cluster decommission 1 2");
    cluster.retire_brokers(&[1, 2]);
    assert_balanced(cluster, &[3, 4, 5]);
    cluster.add_broker(6, &target().into());
    with_failover(cluster, "cluster decommission 3");
    cluster.retire_brokers(&[3]);
    assert_balanced(cluster, &[4, 5, 6]);

    assert!(!perf.has_exited(), "the load ended before the moves");
    let perf = perf.finish_within(LOAD).ok();
    cluster.note(perf.stdout.lines().last().unwrap_or_default());
    let client = cluster.node(4).client();
    let leaders = client.partitions("perf").into_iter().map(|it| cluster.node(it.leader).port());
    check_perf_records("perf", &Vec::from_iter(leaders), records);
    assert!((0..PARTITIONS).all(|it| client.read_values("backlog", it) == [&*value; 10]));
    let summary = cluster.request("finish");
    let partitions = cluster.await_identical_replicas();
    cluster.note(&format!("{summary}; {partitions} partitions with identical replicas"));
}

/// Kills the active controller while the command moves replicas.
fn with_failover(cluster: &mut MixedCluster, line: &str) {
    let controller = cluster.quorum_leader();
    let mut command = start(cluster, &format!("{line} {OPTIONS}"));
    await_that("the backlog moves", || {
        command.has_exited() || run(cluster, "cluster reassign list").stdout.contains("backlog")
    });
    cluster.node(controller).kill();
    assert!(!command.has_exited(), "{}", command.finish());
    let copied = rows(&command.finish_within(LOAD).ok(), "", "{copy_bytes}").concat();
    cluster.note(&format!("`{line}` copied {copied} bytes; controller {controller} was killed"));
    cluster.node(controller).start_and_wait();
    await_that("the cluster is healthy", || {
        start(cluster, "cluster status").finish().status.success()
    });
    cluster.request("progress");
}

fn assert_balanced(cluster: &mut MixedCluster, brokers: &[u64]) {
    let status = run(cluster, "cluster status");
    let [ids, leaders, replicas, bytes] = ["{broker}", "{leaders}", "{replicas}", "{size_bytes}"]
        .map(|it| {
            Vec::from_iter(rows(&status, "brokers", it).iter().flat_map(|it| it.parse::<u64>()))
        });
    cluster.note(&format!("{ids:?}: leaders {leaders:?}, replicas {replicas:?}, bytes {bytes:?}"));
    assert_eq!(ids, brokers);
    for counts in [leaders, replicas] {
        assert!(
            counts.iter().max().expect("a broker") - counts.iter().min().expect("a broker") <= 1
        );
    }
    let mean = bytes.iter().sum::<u64>() / ids.len() as u64;
    assert!(bytes.iter().all(|it| it.abs_diff(mean) <= mean / 10));
    run(cluster, &format!("cluster rebalance --dry-run {OPTIONS}")).says("Nothing to change");
    let lines = ids.iter().map(|id| format!("cluster config --broker {id}"));
    for line in lines.chain(["perf", "backlog"].map(|it| format!("topic describe {it}"))) {
        let configs = run(cluster, &line);
        assert!(!configs.stdout.contains("throttled"), "{configs}");
    }
}

fn run(cluster: &mut MixedCluster, line: &str) -> Finished {
    start(cluster, line).finish().ok()
}

fn start(cluster: &mut MixedCluster, line: &str) -> Running {
    let newest = *cluster.ids().last().expect("a broker");
    let (mut command, address) = (Command::new(corelane()), cluster.node(newest).address());
    Running::start(command.args(line.split(' ')).args(["--json", "-b", &address]))
}
