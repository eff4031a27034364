//! `cluster rebalance`, `cluster decommission` and `topic alter --replication-factor`.

use std::path::PathBuf;
use std::process::Command;

use blackbox::{Cluster, Running, Target, await_that, corelane, target};
use client::ConfigResource;

use super::fixture::{Fixture, rows};

/// The test must not depend on how full this machine's disk is.
const YES: &str = "--yes --max-disk-percent 100";
const RATE: &str = "leader.replication.throttled.rate";
const REPLICAS: &str = "leader.replication.throttled.replicas";
const RECORDS: usize = 6;

/// The programs of the four brokers. The controller runs the first. Broker 4 has two directories.
pub(super) fn start(programs: [Target; 4]) -> Fixture {
    let settings = [
        ("auto.leader.rebalance.enable", "false"),
        ("broker.heartbeat.interval.ms", "200"),
        ("replica.fetch.max.bytes", "1000"),
        ("replica.fetch.wait.max.ms", "50"),
        ("replica.fetch.backoff.ms", "50"),
    ];
    let mut cluster = Cluster::prepare(1, 4, &settings);
    let [first, second] = ["data", "second"].map(|it| cluster.node(4).path(it));
    let directories = format!("log.dirs={},{}\n", first.display(), second.display());
    cluster.node(4).edit_properties(|it| format!("{it}{directories}"));
    cluster.ids().into_iter().for_each(|id| cluster.node(id).set_program(programs[0]));
    (1..).zip(programs).for_each(|(id, program)| cluster.node(id).set_program(program));
    cluster.start_all();
    Fixture::of(cluster, programs[0])
}

pub(super) fn grow_and_shrink(it: &mut Fixture) {
    it.client.create_assigned_topic("a", &[&[1, 2][..]; 4], &[(REPLICAS, "9:1")]);
    it.client.create_assigned_topic("kept", &[&[1, 2], &[3, 4]], &[]);
    it.client.alter_configs(ConfigResource::Broker(1), &[(RATE, Some("900000000"))]);
    for batch in 0..4 * RECORDS {
        it.client.produce("a", batch as i32 % 4, &["x".repeat(100_000)]);
    }
    refusals_change_nothing(it);
    interruptions_leave_no_throttle(it);
    replication_factor(it);
    directories(it);
    decommission(it);
    assert!((0..4).all(|partition| it.client.read("a", partition).len() == RECORDS));
}

/// Takes the ten seconds for which a command distrusts the metadata.
pub(super) fn a_cancellation_from_elsewhere_stops_the_command(it: &Fixture) {
    it.ok("cluster reassign start -t a -p 0 --replicas 1,2 --wait --yes");
    let command = start_slowly(it, "cluster reassign start -t a -p 0 --replicas 4,2 --yes");
    it.ok("cluster reassign cancel --yes").says("cancelled");
    command.finish().fails().says("the move of a-0 was cancelled");
}

#[test]
fn a_decommission_does_not_wait_for_a_move_that_has_lost_its_source() {
    let mut it = start([target(); 4]);
    it.client.create_assigned_topic("a", &[&[4], &[3]], &[]);
    it.client.create_assigned_topic("other", &[&[4, 1]], &[]);
    (0..60).for_each(|batch| _ = it.client.produce("a", batch % 2, &["x".repeat(2_000)]));
    let command = start_slowly(&it, "cluster reassign start -t a --replicas 2 --yes");
    it.cluster.node(4).stop();
    let stalled = "running - the move of a-0 is stalled: the partition has no leader";
    it.await_rows("cluster reassign status", "", "{state} {time_left_ms} {reason}", &[stalled]);
    it.fails(&format!("cluster decommission 4 {YES}"), "a-0: the partition has no leader");
    let rest = it.run(&format!("cluster decommission 4 --exclude a --throttle 1GiB {YES}"), "");
    rest.fails().says("the move of a-0 remains").says("topic \"a\" is excluded");
    assert!(!replicas(&it, "other")[0].contains('4'));
    command.finish().fails();
}

fn refusals_change_nothing(it: &Fixture) {
    it.fails("cluster rebalance --max-disk-percent 100", "pass --yes to change");
    it.fails("cluster rebalance --exclude b* --yes", "matches no topic");
    it.fails("cluster decommission 9 --yes", "broker 9 does not exist");
    it.fails("cluster decommission 1 2 3 --yes", "cannot place 2 replicas on 1 broker");
    it.fails("topic alter a -r 5 --set segment.ms=9", "cannot place 5 replicas on 4 brokers");
    it.fails("topic alter a -r 1", "pass --yes to keep only 1 replica");
    let planned =
        |line| it.rows(&format!("cluster {line} --dry-run {YES}"), "brokers", "{replicas}");
    assert_eq!(planned("rebalance"), ["3"; 4]);
    assert_eq!(planned("rebalance --exclude a,k*"), ["5", "5", "1", "1"]);
    assert_eq!(planned("decommission 1")[0], "0");
    assert_eq!(replicas(it, "a"), ["1,2"; 4]);
    await_own_configs(it);
}

fn interruptions_leave_no_throttle(it: &Fixture) {
    let command = start_slowly(it, &format!("cluster rebalance --max-moves 1 {YES}"));
    assert_eq!(moving(it), 1);
    command.signal("INT");
    let interrupted = command.finish().fails().says("interrupted").says("cancelled");
    interrupted.says("broker 1 has a rate of 858.3MiB/s, which overrides --throttle");
    assert_eq!(moving(it), 0);
    await_own_configs(it);

    // A hangup reverts nothing, and another command does not replace the throttle.
    let command = start_slowly(it, &format!("cluster rebalance --exclude k* {YES}"));
    command.signal("HUP");
    for other in
        ["rebalance --exclude k*", "rebalance --throttle 1GiB", "decommission 2 --throttle 1GiB"]
    {
        it.run(&format!("cluster {other} {YES}"), "")
            .fails()
            .says("`cluster rebalance --exclude 'k*'` is running");
    }
    it.ok("cluster rebalance --cancel --yes").says("cancelled");
    let cancelled = command.finish().fails().says(" was cancelled");
    assert!(!cancelled.stderr.contains("Cancelling the moves"), "{cancelled}");
    await_own_configs(it);

    kill(start_slowly(it, "cluster reassign start -t a --replicas 1,3 --yes"));
    assert_eq!(it.rows("cluster reassign status", "", "{state}"), ["abandoned"]);
    it.ok("topic alter kept -r 3 --max-disk-percent 100 --dry-run").says("keeps that rate");
    it.ok("cluster reassign cancel --yes");
    await_own_configs(it);

    kill(start_slowly(it, &format!("cluster decommission 2 {YES}")));
    assert!(configs(it).contains(&"cordoned.log.dirs=*".to_owned()));
    if it.is_kafka {
        it.fails("cluster maintenance start 2", "broker 2 is cordoned");
    } else {
        it.run("cluster maintenance start 2 --dry-run", "").says("dry-run");
    }
    it.fails("cluster decommission 2 --cancel", "pass --yes to cancel");
    assert_eq!(it.rows("cluster decommission 2 --cancel --yes", "", "{uncordoned}"), ["2"]);
    assert_eq!(moving(it), 0);
    await_own_configs(it);
    await_that("the controller knows that broker 2 is uncordoned", || {
        it.run("topic create probe -r 4 --dry-run", "").status.success()
    });

    kill(start_slowly(it, &format!("cluster rebalance {YES}")));
    it.ok(&format!("cluster rebalance {YES}")).says("completed");
    await_own_configs(it);
    await_that("the cluster is even", || {
        let mut loads = it.rows("cluster status", "brokers", "{leaders} {replicas}");
        loads.sort();
        loads == ["1 3", "1 3", "2 3", "2 3"]
    });
    it.ok(&format!("cluster rebalance {YES}")).says("Nothing to change");
}

fn replication_factor(it: &Fixture) {
    for (options, previous, new) in [("-r 3", 2, 3), ("-r 2 --yes", 3, 2)] {
        let line = format!("topic alter a {options} --max-disk-percent 100");
        let change = format!("{previous} {new} altered");
        assert_eq!(it.rows(&line, "changes", "{previous} {new} {status}"), [change]);
        assert!(replicas(it, "a").iter().all(|it| it.split(',').count() == new));
    }
    it.ok("topic alter a -r 2").says("Nothing to change");
    await_own_configs(it);
}

fn directories(it: &mut Fixture) {
    let paths = ["data", "second"].map(|name| it.cluster.node(4).path(name));
    let has_logs = |path: &&PathBuf| (0..4).any(|it| path.join(format!("a-{it}")).exists());
    let used = paths.iter().find(has_logs).expect("broker 4 has a replica");
    it.ok(&format!("cluster config --broker 4 --set cordoned.log.dirs={}", used.display()));
    let drain = format!("cluster rebalance --drain-cordoned {YES}");
    let plan = it.files.write("disks.json", &it.ok(&format!("{drain} --dry-run --json")).stdout);
    it.ok(&format!("cluster reassign start --file {plan} --wait --yes")).says("completed");
    assert!(!has_logs(&used) && paths.iter().any(|it| has_logs(&it)));
    it.ok("cluster config --broker 4 --delete cordoned.log.dirs");

    // Kafka's rollback plan names the directory of every replica.
    let all = replicas(it, "a");
    let (index, ids) = all.iter().enumerate().find(|it| it.1.contains('4')).expect("a replica");
    let mut path = |id: &str| {
        if id == "4" { used.clone() } else { it.cluster.node(id.parse().expect("an id")).data() }
    };
    let log_dirs = Vec::from_iter(ids.split(',').map(&mut path));
    let entry = format!(r#""partition":{index},"replicas":[{ids}],"log_dirs":{log_dirs:?}"#);
    let plan = format!(r#"{{"version":1,"partitions":[{{"topic":"a",{entry}}}]}}"#);
    let plan = it.files.write("rollback.json", &plan);
    it.ok(&format!("cluster reassign start --file {plan} --throttle 1GiB --yes"));
    assert!(has_logs(&used));
    it.ok(&format!("cluster config --broker 4 --set cordoned.log.dirs={}", used.display()));
    it.ok(&drain).says("completed");
    assert!(!has_logs(&used));
    it.ok("cluster config --broker 4 --delete cordoned.log.dirs");
    await_own_configs(it);
}

fn decommission(it: &mut Fixture) {
    for mode in [" --dry-run", ""] {
        let partial = it.run(&format!("cluster decommission 4 --exclude a {YES}{mode}"), "");
        partial.fails().says("cannot unregister: topic \"a\" is excluded");
    }
    kill(start_slowly(it, &format!("cluster decommission 4 {YES}")));
    it.ok(&format!("cluster decommission 4 {YES}")).says("Broker 4 can be stopped");
    assert_eq!(it.rows("cluster status", "brokers", "{broker}"), ["1", "2", "3"]);

    // Its id comes back without a cordon, and replaces a broker that is gone for good.
    it.cluster.node(4).kill();
    it.cluster.node(4).start_and_wait();
    it.await_rows("cluster status", "brokers", "{state}", &["up"; 4]);
    await_own_configs(it);
    // The killed command may have reordered replicas without electing their leaders.
    it.ok("cluster elect");
    moves_pause_during_an_outage(it);
    let done = it.ok(&format!("cluster decommission 3 --json {YES}"));
    assert_eq!(rows(&done, "", "{unregistered}"), ["3"]);
    it.await_rows("cluster status", "brokers", "{broker} {leaders}", &["1 2", "2 2", "4 2"]);
}

fn moves_pause_during_an_outage(it: &mut Fixture) {
    it.client.create_assigned_topic("offline", &[&[3]], &[]);
    it.client.create_assigned_topic("calm", &[&[1]], &[("min.insync.replicas", "2")]);
    // A move by another tool is waiting for broker 3 when that stops.
    let throttled = [("follower.replication.throttled.replicas", "0:3")];
    it.client.create_assigned_topic("stuck", &[&[1]], &throttled);
    (0..RECORDS).for_each(|_| _ = it.client.produce("stuck", 0, &["x".repeat(100_000)]));
    it.ok("cluster config --broker 3 --set follower.replication.throttled.rate=1");
    it.ok("cluster reassign start -t stuck --replicas 3 --yes");
    it.cluster.node(3).stop();
    it.fails("cluster rebalance --yes", "broker 3 is down");
    it.fails(&format!("cluster decommission 3 {YES}"), "cannot reassign offline-0");
    let waiting = it.run(&format!("topic alter calm -r 2 --stall-timeout 0s {YES}"), "");
    waiting.fails().says("(--stall-timeout): cannot move calm-0: offline-0 is below");
    let partial = it.run(&format!("cluster decommission 3 --exclude offline {YES}"), "").fails();
    partial.says("Reverting the move of stuck-0").says("topic \"offline\" is excluded");
    assert!([replicas(it, "a"), replicas(it, "stuck")].concat().iter().all(|it| !it.contains('3')));
    it.ok("topic delete stuck --yes");
    let mut shell = it.with_environment(Command::new("sh"));
    shell.args(["-c", &format!("exec \"$0\" topic alter calm -r 2 {YES} 2>&1")]).arg(corelane());
    let mut command = Running::start(&mut shell);
    command.wait_for("Further moves wait: offline-0 is below its minimum ISR");
    assert_eq!(replicas(it, "calm"), ["1"]);
    it.ok("topic delete offline --yes");
    command.finish().ok().says("altered").says("refuse acks=all while they move");
    it.ok("topic delete calm --yes");
}

/// Returns once a partition of `a` is moving, which the throttle keeps from completing.
fn start_slowly(it: &Fixture, line: &str) -> Running {
    let mut command = Running::start(&mut it.command(&format!("{line} --throttle 1")));
    let is_moving =
        || it.rows("cluster reassign list", "partitions", "{topic}").contains(&"a".into());
    await_that("a move has begun", || command.has_exited() || is_moving());
    assert!(!command.has_exited(), "{}", command.finish());
    command
}

fn kill(command: Running) {
    command.signal("KILL");
    assert_eq!(command.finish().status.code(), None);
}

fn moving(it: &Fixture) -> usize {
    it.rows("cluster reassign list", "partitions", "").len()
}

fn replicas(it: &Fixture, topic: &str) -> Vec<String> {
    it.rows(&format!("topic describe {topic}"), "partitions", "{replicas}")
}

/// The dynamic configs of all brokers and topics.
fn configs(it: &Fixture) -> Vec<String> {
    let brokers = (1..=4).map(|id| format!("cluster config --broker {id}"));
    let lines = brokers.chain(["a", "kept"].map(|topic| format!("topic describe {topic}")));
    let all = lines.flat_map(|line| it.rows(&line, "configs", "{source} {config}={value}"));
    all.filter_map(|it| Some(it.strip_prefix("broker ").or(it.strip_prefix("topic "))?.to_owned()))
        .collect()
}

#[track_caller]
fn await_own_configs(it: &Fixture) {
    let own = [format!("{RATE}=900000000"), format!("{REPLICAS}=9:1")];
    await_that("only the operator's throttles are left", || configs(it) == own);
}
