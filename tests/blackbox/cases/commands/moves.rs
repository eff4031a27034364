//! Plans that outlive their terminal, maintenance, voters, and clusters that cannot be balanced.

use std::fs;
use std::path::Path;
use std::process::Command;

use blackbox::{Cluster, await_that, target};

use super::fixture::{Fixture, rows};

const STATUS: &str = "cluster reassign status";

/// Kills the process with this id if the test fails.
struct Detached(String);

impl Drop for Detached {
    fn drop(&mut self) {
        if std::thread::panicking() {
            _ = Command::new("kill").args(["-s", "KILL", &self.0]).output();
        }
    }
}

pub(super) fn a_plan_is_validated_as_a_whole(it: &Fixture) {
    it.client.create_assigned_topic("checked", &[&[1, 2], &[1, 2]], &[]);
    for (second, cause) in [
        (r#""partition":1,"replicas":[1,9]"#, "broker 9 does not exist"),
        (r#""partition":2,"replicas":[1,3]"#, "checked-2 does not exist"),
        (r#""partition":1,"replicas":[1,3],"log_dirs":["any","/no"]"#, "no online log directory"),
    ] {
        let first = r#"{"topic":"checked","partition":0,"replicas":[1,3]}"#;
        let plan =
            format!("\u{feff}{{\"partitions\":[{first},\r\n{{\"topic\":\"checked\",{second}}}]}}");
        let plan = it.files.write("plan.json", &plan);
        let refused = it.run(&format!("cluster reassign start --file {plan} --yes --json"), "");
        let refused = refused.fails().says(cause);
        if second.contains(r#""partition":1"#) {
            assert_eq!(rows(&refused, "partitions", "{status}"), ["skipped", "failed"]);
        }
    }
    let refused =
        it.run("cluster reassign start -t checked --replicas 1,9 --yes --json", "").fails();
    assert_eq!(rows(&refused, "partitions", "{partition} {status}"), ["0 failed", "1 failed"]);
    assert_eq!(it.rows("topic describe checked", "partitions", "{replicas}"), ["1,2"; 2]);
}

pub(super) fn a_plan_outlives_its_terminal_and_keeps_its_throttle(it: &Fixture) {
    it.client.create_assigned_topic("slow", &[&[1, 2], &[1, 2]], &[]);
    for partition in 0..2 {
        let lines = format!("{}\n", "x".repeat(500_000)).repeat(8);
        it.run(&format!("produce slow -p {partition}"), &lines).ok();
    }
    let start = "cluster reassign start -t slow --replicas 1,3 --max-moves 1 --yes";
    let detach =
        |rate| it.on_terminal(&format!("\"$CORELANE\" {start} --throttle {rate} --detach"), "");
    detach("1").ok().says("continue in the background");
    let _process = Detached(it.rows(STATUS, "", "{pid}").concat());
    let progress = "{state} {moves} {running} {completed} {throttle_bytes_per_second}";
    assert_eq!(it.rows(STATUS, "", progress), ["running 2 1 0 1"]);
    it.fails(
        "topic alter checked -r 3 --max-disk-percent 100",
        "`cluster reassign start --topic slow --replicas 1,3` is running",
    );
    it.ok("topic alter checked -r 2").says("Nothing to change");

    detach("1GiB").ok().says("change from 1B/s to 1.0GiB/s").says("Taking over");
    it.await_rows(STATUS, "", "{state} {completed}", &["completed 2"]);
    assert_eq!(it.rows("topic describe slow", "partitions", "{replicas}"), ["1,3"; 2]);
    assert!(!it.ok("topic describe slow").stdout.contains("throttled"));
    it.ok("cluster rebalance --cancel");
    assert_eq!(it.rows(STATUS, "", "{state}"), ["none"]);
    it.ok("topic delete slow checked --yes");
}

pub(super) fn maintenance(it: &Fixture) {
    it.client.create_assigned_topic("led", &[&[1, 2, 3], &[1, 2, 3], &[2, 1, 3]], &[]);
    it.client.create_assigned_topic("alone", &[&[1]], &[]);
    let state = || it.rows("topic describe led", "partitions", "{leader} {replicas}");
    let before = state();
    it.fails("cluster maintenance start 9", "broker 9 does not exist");
    it.run("cluster maintenance start 1 --dry-run", "").fails().says("dry-run");
    assert_eq!(state(), before);
    it.run("cluster maintenance start 1", "").fails().says("alone-0 has no other in-sync replica");
    let drained = state();
    // Only Kafka's controller needs another order.
    let (first, order) = if it.is_kafka { ("3 3,2,1", ",1") } else { ("3 1,2,3", " 1,2,3") };
    assert_eq!((&*drained[0], &drained[2]), (first, &before[2]));
    assert!(drained[1].ends_with(order) && !drained[1].starts_with('1'), "{drained:?}");
    assert_eq!(it.rows("cluster maintenance list", "brokers", "{broker}"), ["1"]);
    it.run("cluster status", "").says("Broker 1 is in maintenance");
    it.fails("cluster rebalance --yes", "broker 1 is in maintenance");

    // A second maintenance overlaps the first.
    it.run("cluster maintenance start 3", "").says("elected");
    assert!(state().iter().all(|it| it.starts_with('2')));
    let last = it.run("cluster maintenance start 2 --dry-run --json", "").fails();
    last.says("led-0 has its other in-sync replicas on brokers in maintenance");
    if it.is_kafka {
        it.ok("cluster reassign start -t led --balance --dry-run")
            .says("broker 1 is in maintenance");
    }
    it.ok("cluster maintenance end 1");
    it.ok("cluster maintenance end 3");
    assert_eq!(state(), before);
    assert!(it.rows("cluster maintenance list", "brokers", "").is_empty());
    it.ok("cluster maintenance end 1").says("not in maintenance");
    it.ok("topic delete led alone --yes");
}

/// Converts the quorum, so it must be the last scenario.
pub(super) fn voters(it: &Fixture) {
    let quorum = |template| it.rows("cluster quorum", "replicas", template);
    let is_voter = |row: &&String| !row.ends_with("observer");
    let voters = || quorum("{role}").iter().filter(is_voter).count();
    let rows = quorum("{node} {endpoints} {role}");
    let row = |role| {
        Vec::from_iter(rows.iter().find(|it| it.ends_with(role)).expect("a voter").split(' '))
    };
    let ((id, endpoint), taken) = ((row("follower")[0], row("follower")[1]), row("leader")[1]);
    let remove = format!("cluster quorum remove-voter {id}");
    it.fails(&format!("{remove} --yes"), "the quorum is static");
    it.ok("cluster quorum make-dynamic --yes").says("upgraded");
    it.fails(&remove, "pass --yes");
    it.ok(&format!("{remove} --yes")).says("removed");
    assert_eq!(voters(), 2);
    it.fails(&format!("{remove} --yes"), "is not a voter");
    it.fails("cluster quorum add-voter 9 --endpoint 127.0.0.1:1 --yes", "does not observe");
    let add = |endpoint| format!("cluster quorum add-voter {id} --endpoint {endpoint} --yes");
    await_that("it observes", || {
        it.run(&format!("{} --dry-run", add(endpoint)), "").status.success()
    });
    it.fails(&add(taken), "belongs to voter");
    it.ok(&add(endpoint)).says("added");
    assert_eq!(voters(), 3);
    it.ok(&add(endpoint)).says("Nothing to change");
}

#[test]
fn replicas_can_leave_a_broker_that_is_unreachable_but_not_fenced() {
    let cluster = Cluster::start(1, 3, &[("broker.session.timeout.ms", "600000")]);
    let mut it = Fixture::of(cluster, target());
    it.client.create_assigned_topic("rescued", &[&[1, 3]], &[]);
    it.cluster.node(3).kill();
    it.ok("cluster reassign start -t rescued --replicas 1,2 --wait --yes").says("completed");
}

#[test]
fn a_missing_rack_and_a_failed_disk_are_not_taken_as_balanced() {
    let mut cluster = Cluster::prepare(1, 3, &[("broker.heartbeat.interval.ms", "200")]);
    let [first, second] = ["data", "second"].map(|it| cluster.node(3).path(it));
    let directories = format!("log.dirs={},{}\n", first.display(), second.display());
    for (id, line) in [(1, "broker.rack=a\n"), (2, "broker.rack=a\n"), (3, &directories)] {
        cluster.node(id).edit_properties(|it| format!("{it}{line}"));
    }
    cluster.start_all();
    let mut it = Fixture::of(cluster, target());
    it.client.create_assigned_topic("pairs", &[&[1, 3][..]; 2], &[]);
    it.client.create_assigned_topic("triples", &[&[1, 2, 3][..]; 2], &[]);
    let rebalance = "cluster rebalance --yes --max-disk-percent 100";
    it.fails(rebalance, "broker 3 has no broker.rack");
    it.ok(&format!("{rebalance} --ignore-racks --dry-run"));
    it.ok("cluster reassign start -t pairs --drain 1 --dry-run").says("3 has no broker.rack");

    // One partition of each topic is then on the disk that fails.
    for topic in ["pairs", "triples"] {
        let entry = |index, path: &Path| {
            let replicas = if topic == "pairs" { "1,3" } else { "1,2,3" };
            let place =
                format!(r#""replicas":[{replicas}],"directories":["3:{}"]"#, path.display());
            format!(r#"{{"topic":"{topic}","partition":{index},{place}}}"#)
        };
        let plan = format!(r#"{{"partitions":[{},{}]}}"#, entry(0, &first), entry(1, &second));
        it.ok(&format!(
            "cluster reassign start --file {} --wait --yes",
            it.files.write("plan", &plan)
        ));
    }
    it.cluster.node(3).stop();
    fs::remove_dir_all(&second).unwrap();
    fs::write(&second, "").unwrap();
    it.cluster.node(3).edit_properties(|it| format!("{it}broker.rack=a\n"));
    it.cluster.node(3).start_and_wait();
    it.await_rows("cluster status", "", "{under_replicated}", &["2"]);
    let result = it.run(&format!("{rebalance} --json"), "").fails();
    let result = result.says("1 replica on offline log directories, such as triples-1 on broker 3");
    assert_eq!(rows(&result, "brokers", "{previous_replicas}"), ["4", "2", "2"]);
    it.await_rows("cluster status", "", "{under_replicated}", &["1"]);
}
