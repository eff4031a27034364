//! `topic usage` and `topic clients`, and the units and the width of all commands.

use std::process::Command;

use admin_client::ClientAdmin;
use blackbox::wire::{Batch, recent_timestamp};
use blackbox::{
    Broker, Finished, NodeClient, Running, Target, await_that, connection, corelane, target,
};
use client::requests;
use protocol::FetchRequest;

use super::fixture::{Fixture, rows};

pub(super) fn sizes_and_clients(it: &Fixture) {
    it.ok("topic create use-large use-small use-never --partitions 2 --replication-factor 3");
    it.run("produce use-large", &format!("{}\n", "x".repeat(10_000))).ok();
    it.run("produce use-small", "x\n").ok();
    it.ok("consume use-small --until-end --group use-readers");
    let line = "topic usage --filter USE-";
    it.await_rows(
        line,
        "topics",
        "{topic} {groups}",
        &["use-large 0", "use-small 1", "use-never 0"],
    );
    let replica = it.rows("topic describe use-large", "", "{size_bytes}")[0].parse::<u64>();
    let sizes = [3, 1].map(|count| (count * replica.clone().expect("a size")).to_string());
    it.await_rows("topic usage --filter use-large", "topics", "{disk_bytes}", &[&sizes[0]]);
    let on_one = it.rows("topic usage --filter use-large --broker 2", "topics", "{disk_bytes}");
    assert_eq!(on_one, sizes[1..]);
    it.fails("topic clients use-absent", "use-absent");
    if it.is_kafka {
        it.ok(&format!("{line} --unused 1s")).says("the use of 3 topics is unknown");
        let clients = it.run("topic clients use-small --json", "");
        assert_eq!(rows(&clients, "missing", "{missing_broker}"), ["1", "2", "3"]);
        assert_eq!(rows(&clients, "groups", "{group}"), ["use-readers"]);
        return;
    }
    it.await_rows(
        &format!("{line} --unused 1s --sort name"),
        "topics",
        "{topic}",
        &["use-large", "use-never", "use-small"],
    );
    assert!(it.rows(&format!("{line} --unused 1h"), "topics", "{topic}").is_empty(), "all are new");
    // The reads of a topic stay known when its replicas have left the broker.
    it.ok("topic create roaming --partitions 1 --replication-factor 1");
    it.run("produce roaming", "x\n").ok();
    it.ok("consume roaming --until-end");
    let leader = it.rows("topic describe roaming", "partitions", "{leader}").remove(0);
    let other = if leader == "1" { 2 } else { 1 };
    it.ok(&format!("cluster reassign start --topic roaming --replicas {other} --yes --wait"));
    let on_old = format!("topic usage --filter roaming --broker {leader}");
    await_that("the old replica is gone", || it.rows(&on_old, "topics", "{topic}").is_empty());
    await_that("the read is known", || {
        it.rows("topic usage --filter roaming", "topics", "{since_read_ms}") != ["-"]
    });
    for (topic, table, expected) in [
        ("use-small", "writers", &["127.0.0.1"][..]),
        ("use-small", "readers", &["127.0.0.1"]),
        ("use-large", "writers", &["127.0.0.1"]),
        ("use-large", "readers", &[]),
    ] {
        it.await_rows(&format!("topic clients {topic}"), table, "{host}", expected);
    }
    assert_eq!(
        it.rows("topic clients use-small", "groups", "{group} {members}"),
        ["use-readers 0"]
    );
}

pub(super) fn units(it: &Fixture) {
    it.ok("topic create units --config retention.ms=7d --config segment.bytes=1.5GiB --timeout 1m");
    let configs = it.rows("topic describe units", "configs", "{config}={value}");
    for expected in ["retention.ms=604800000", "segment.bytes=1610612736"] {
        assert!(configs.iter().any(|it| it == expected), "{configs:?}");
    }
    let refused = it.run("topic alter units --set retention.bytes=1G", "").says("such as 200MB");
    assert_eq!(refused.status.code(), Some(2));
}

/// A terminal that does not know its size counts as 120 columns wide.
pub(super) fn terminal_width(it: &Fixture) {
    let width = |text: &str| text.lines().map(|it| it.trim_end().chars().count()).max();
    let mut lines = vec!["cluster status", "cluster quorum", "topic usage", "group list --lag"];
    lines.extend(["topic describe use-small", "group describe use-readers", "txn list"]);
    lines.extend(
        (!it.is_kafka)
            .then_some(["cluster clients", "topic clients use-small"])
            .into_iter()
            .flatten(),
    );
    let long = format!("wide-{}", "long-name.".repeat(15));
    it.ok(&format!("topic create {long} --partitions 1"));
    for line in lines {
        let shown = it.on_terminal(&format!("$CORELANE {line} 2>/dev/null"), "").ok();
        assert!(width(&shown.stdout) <= Some(120), "{shown}");
    }
    it.ok(&format!("topic delete {long} units --yes"));
    if !it.is_kafka {
        it.ok("topic delete roaming --yes");
        let headings = |text: &str| {
            let line = text.lines().find(|it| it.starts_with("PRINCIPAL")).unwrap_or_default();
            Vec::from_iter(line.split_whitespace().map(str::to_owned))
        };
        let narrow =
            it.on_terminal("$CORELANE cluster clients --sort throttled", "").says("--wide adds");
        assert!(headings(&narrow.stdout).contains(&"THROTTLED".to_owned()), "{narrow}");
        for all in
            [it.on_terminal("$CORELANE cluster clients --wide", ""), it.ok("cluster clients")]
        {
            assert_eq!(headings(&all.stdout).last().map(|it| &**it), Some("SOFTWARE"), "{all}");
        }
    }
}

/// A schema registry reads its topic in this way, and may wait for months.
#[test]
fn an_idle_reader_without_a_group_is_a_use_and_a_write_outlasts_a_restart() {
    if target() == Target::Kafka {
        return;
    }
    let mut broker = Broker::start(&[]);
    let mut client = broker.connection();
    for (topic, age_ms) in
        [("polled", 7_200_000), ("old", 7_200_000), ("recent", 0), ("committed", 7_200_000)]
    {
        client.create_topic_on(1, topic, 1).expect("creating a topic");
        let batch = Batch { timestamp: recent_timestamp() - age_ms, ..Batch::default() }.encode();
        client.call_at(8, &requests::produce(topic, 0, -1, batch)).expect("a response");
    }
    let unused = |it: &Broker| list(it, "topic usage --unused 1h --sort name", "topics", "{topic}");
    await_that("the old timestamps count as recent writes", || unused(&broker).is_empty());

    broker.stop();
    broker.start_and_wait();
    let mut reader = connection::open(broker.port()).expect("the broker accepts connections");
    await_that("only timestamps are known", || unused(&broker) == ["committed", "old", "polled"]);
    run(&broker, "topic usage --unused 1h").says("Warning: 3 listed topics may have been used");
    NodeClient::new(broker.port()).retry("commit", |it| {
        it.find_coordinator("group");
        it.commit("group", "committed", 1).filter(|code| !code.is_error())
    });
    let mut poll = FetchRequest { session_epoch: 0, ..requests::fetch("polled", 0, 1, 1 << 20) };
    poll.session_id = reader.call_at(11, &poll).expect("a response").session_id;
    await_that("the first request counts", || unused(&broker) == ["old"]);

    // The further requests of a session name no topic.
    let mut other = connection::open_as(broker.port(), "other").expect("a connection");
    (poll.session_epoch, poll.topics) = (1, Vec::new());
    assert!(!other.call_at(11, &poll).expect("a response").error_code.is_error());
    await_that("the session counts", || {
        list(&broker, "topic clients polled", "readers", "{reader}").contains(&"other".to_owned())
    });
}

fn list(broker: &Broker, line: &str, table: &str, template: &str) -> Vec<String> {
    rows(&run(broker, line), table, template)
}

fn run(broker: &Broker, line: &str) -> Finished {
    let line = format!("{line} --json -b {}", broker.address());
    Running::start(Command::new(corelane()).args(line.split(' '))).finish()
}
