//! Commands while leaders move and nodes are down.

use std::net::TcpListener;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use blackbox::{Cluster, Running, WAIT_TIMEOUT, await_that, corelane, free_port};
use harness::Child;

use super::fixture::{Fixture, rows};

#[test]
fn an_unreachable_or_silent_server_gives_one_line() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    for (port, cause) in
        [(free_port(), "refused"), (silent.local_addr().unwrap().port(), "timed out")]
    {
        let (mut command, address) = (Command::new(corelane()), format!("127.0.0.1:{port}"));
        command.args(["topic", "list", "--timeout", "1", "-b", &address]);
        let finished = Running::start(&mut command).finish().fails().says(&address).says(cause);
        assert_eq!(finished.stderr.lines().count(), 1, "{finished}");
    }
}

#[test]
fn records_arrive_once_and_in_order_while_leaders_die_and_move() {
    const KEYS: usize = 50;
    let mut it = Fixture::plain();
    it.ok("topic create load -p 6");
    let mut consumer =
        Running::start(&mut it.command("consume load -g load --from-beginning --timeout 120"));
    // Small batches keep several requests in flight.
    let mut command = it.command("produce load -K : --batch-size 300 --timeout 120");
    let mut producer = Child::spawn_interactive(&mut command).unwrap();
    static IS_DONE: AtomicBool = AtomicBool::new(false);
    let writer = thread::spawn(move || {
        let numbers = (0..).take_while(|_| !IS_DONE.load(Ordering::Relaxed));
        let count = numbers
            .inspect(|it| producer.write_line(&format!("{}:{it:020}", it % KEYS)).unwrap())
            .count();
        producer.close_input();
        (count, producer.finish(WAIT_TIMEOUT).unwrap())
    });
    consumer.wait_for("\n");
    let await_progress = |it: &Fixture| {
        let before = it.client.end_offset("load", 0);
        await_that("records arrive", || it.client.end_offset("load", 0) > before + 200);
    };
    let coordinator = it.rows("group list", "groups", "{coordinator}")[0].parse().unwrap();
    it.cluster.node(coordinator).kill();
    await_progress(&it);
    it.cluster.node(coordinator).start_and_wait();
    it.client.await_full_isrs();
    it.ok("cluster elect").says("elected");
    await_progress(&it);
    IS_DONE.store(true, Ordering::Relaxed);
    let (count, produced) = writer.join().unwrap();
    assert!(produced.status.success(), "{produced}");
    it.await_rows("group describe load", "", "{lag}", &["0"]);
    let (consumed, mut expected) = (consumer.stop().ok().stdout, Vec::from_iter(0..KEYS));
    for number in consumed.lines().map(|line| line.parse::<usize>().unwrap()) {
        assert_eq!(number, expected[number % KEYS]);
        expected[number % KEYS] += KEYS;
    }
    assert_eq!(consumed.lines().count(), count);
}

#[test]
fn a_broker_that_is_down_shows_in_results_and_exit_statuses() {
    let mut it = Fixture::plain();
    it.ok("topic create safe -p 3");
    it.client.create_assigned_topic("single", &[&[1], &[2]], &[("min.insync.replicas", "1")]);
    it.ok("group reset readers -t single --to-earliest --create --yes");
    // The first bootstrap server.
    it.cluster.node(1).stop();
    it.await_rows("cluster status", "brokers", "{state}", &["down", "up", "up"]);
    let status =
        it.run("cluster status", "").says("1 partition without a reachable leader: single-0");
    assert_eq!(status.status.code(), Some(4));
    assert_eq!(it.rows("topic list", "topics", "{under_replicated} {offline}")[0], "3 0");
    for line in ["topic describe single", "group describe readers"] {
        let partial = it.run(&format!("{line} --json --timeout 10"), "").fails().says("incomplete");
        assert_eq!(rows(&partial, "partitions", "{end_offset}"), ["-", "0"]);
    }
    it.fails(
        "produce single -p 0 --timeout 1 --no-idempotence",
        "no leader; 0 records acknowledged",
    );
    it.fails("consume single -e --timeout 1", "single-0: the partition has no leader");
    it.fails("cluster elect --unclean", "pass --yes to risk losing records of 1 partition");
    it.fails("cluster elect --unclean --yes", "ELIGIBLE_LEADERS_NOT_AVAILABLE");
    it.fails("cluster reassign start --balance --yes", "broker 1 is down");
    it.fails("cluster reassign start -t single --drain 1 --yes", "cannot reassign single-0");
    let to_stopped = "cluster reassign start -t single -p 1 --replicas 1 --yes";
    it.fails(&format!("{to_stopped} --throttle 1MiB"), "broker 1 is not running");
    it.ok(&format!("{to_stopped} --wait --dry-run")).says("Warning: broker 1 is not running");
    it.ok(to_stopped).says("started").says("Warning: broker 1 is not running");
    it.run("produce single", "avoids the offline partition\n").ok();
    it.ok("topic delete single --yes");
    assert_eq!(it.run("cluster status", "").says("degraded").status.code(), Some(3));
    it.cluster.node(2).kill();
    let status = it.run("cluster status --timeout 6", "").says("below min.insync.replicas: safe-");
    assert_eq!(status.status.code(), Some(4));
    it.ok("cluster maintenance list");
}

#[test]
fn an_unclean_election_revives_a_partition_with_a_stale_replica() {
    let mut cluster = Cluster::start(1, 2, &[]);
    let (client, survivor) = (cluster.client(), cluster.node(2).address());
    client.create_assigned_topic("stale", &[&[1, 2]], &[]);
    client.produce("stale", 0, &["kept"]);
    cluster.node(2).stop();
    client.produce("stale", 0, &["lost"]);
    cluster.node(1).stop();
    cluster.node(2).start_and_wait();
    let run = |line: &str| {
        Running::start(Command::new(corelane()).args(line.split(' ')).args(["-b", &survivor]))
            .finish()
    };
    await_that("the survivor is up", || run("cluster status").stdout.contains(" up "));
    run("cluster elect --unclean --yes").ok().says("elected");
    run("consume stale -e").ok().prints("kept");
}

/// Follows "Elect a leader for an offline partition" of `docs/recovery.md`.
#[test]
fn the_logs_of_an_offline_partition_are_shown_and_the_best_is_elected() {
    let mut cluster = Cluster::start(1, 3, &[]);
    let (client, address) = (cluster.client(), cluster.node(2).address());
    client.create_assigned_topic("t", &[&[1, 2, 3]], &[("min.insync.replicas", "1")]);
    for (value, node) in [("first", 2), ("second", 3), ("third", 1)] {
        client.produce("t", 0, &[value]);
        cluster.node(node).stop();
    }
    cluster.node(2).start_and_wait();
    cluster.node(3).start_and_wait();
    let run = |line: &str| {
        Running::start(Command::new(corelane()).args(line.split(' ')).args(["-b", &address]))
            .finish()
    };
    let columns = "{broker} {log} {was_in_sync} {end_offset} {would_lose} {may_lose_more} {best}";
    let replicas = |line: &str| rows(&run(line), "offline_replicas", columns);
    let expected =
        ["1 absent true - - - false", "2 intact - 1 1 true false", "3 intact - 2 0 true true"];
    await_that("both have reported", || replicas("cluster status --json") == expected);
    assert_eq!(replicas("cluster elect --unclean --dry-run --json"), expected);
    run("cluster elect --unclean --yes").ok().says("elected");
    run("consume t -e").ok().prints("first\nsecond");
}
