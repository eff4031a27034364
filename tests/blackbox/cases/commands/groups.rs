//! `corelane group`, and `corelane consume` in a group.

use std::process::Command;

use blackbox::{Running, await_that, corelane};
use client::succeeded;
use protocol::{
    ConsumerGroupHeartbeatRequest, ShareGroupHeartbeatRequest, StreamsGroupHeartbeatRequest,
};

use super::fixture::Fixture;
use crate::upgrade::streams_join;

pub(super) fn resume_and_reset(it: &Fixture) {
    it.ok("topic create jobs");
    it.client.produce("jobs", 0, &["a", "b", "c", "d", "e"]);
    it.ok("consume jobs -g classic --from-beginning -n 2").prints("a\nb");
    it.ok("consume jobs -g classic --from-beginning -n 1").prints("c");
    let describe = "group describe classic";
    assert_eq!(it.rows(describe, "partitions", "{committed} {lag} {cause}"), ["3 2 no_members"]);
    it.fails("group reset classic --to-earliest", "pass --yes");
    it.fails("group reset missing -t jobs --to-earliest --yes", "does not exist");
    it.fails("group describe missing", "group \"missing\" does not exist");
    for (target, offset) in [
        ("--to-earliest --dry-run", 3),
        ("--shift-by -2", 1),
        ("--to-offset 99", 5),
        ("--to-earliest", 0),
        ("--to-latest", 5),
        ("--to-time 1970-01-01", 0),
    ] {
        let theirs = target.replace("time 1970-01-01", "datetime 1970-01-01T00:00:00.000");
        let tool = format!("consumer-groups --reset-offsets --group classic --all-topics {theirs}");
        let planned = format!("group reset classic {} --dry-run", target.replace(" --dry-run", ""));
        it.compare(&planned, "partitions", &tool, "classic {topic} {partition} {new_offset}");
        it.ok(&format!("group reset classic {target} --yes"));
        assert_eq!(it.client.committed_offset("classic", "jobs", 0), Some(offset), "{target}");
    }
    it.ok("group reset seeded -t jobs --to-offset 4 --create --yes");
    it.ok("consume jobs -g seeded -e").prints("e");
    it.fails("topic delete __consumer_offsets --yes", "--internal");
    it.fails("group delete seeded", "pass --yes");
    it.ok("group delete seeded --dry-run");
    it.ok("group delete seeded --yes");
    assert_eq!(it.rows("group list", "groups", "{group} {state}"), ["classic Empty"]);
}

pub(super) fn lag_and_deleted_offsets(it: &Fixture) {
    it.ok("topic create old -p 2");
    it.client.produce("old", 1, &["a", "b"]);
    it.ok("group reset both -t old --to-earliest --create --yes");
    it.ok("group reset both -t jobs --to-offset 1 --yes");
    let lags = || it.rows("group list --lag", "groups", "{group} {members} {lag}");
    assert_eq!(lags(), ["both 0 6", "classic 0 5"]);
    it.fails("group delete-offsets both -t old", "pass --yes to delete 2 offsets");
    it.fails("group delete-offsets both -t other --yes", "has no offsets for topic");
    it.fails("group delete-offsets both -t old -p 0,7 --yes", "has no offset for old-7");
    it.fails("group delete-offsets missing -t old --yes", "does not exist");
    it.ok("group delete-offsets both -t old --dry-run");
    it.ok("group delete-offsets both -t old -p 1 --yes");
    let committed = || [0, 1].map(|index| it.client.committed_offset("both", "old", index));
    assert_eq!(committed(), [Some(0), None]);

    // The group may keep reading its other topics.
    let mut member = Running::start(&mut it.command("consume jobs -g both"));
    member.wait_for("e\n");
    it.fails("group delete-offsets both -t jobs --dry-run", "has 1 member");
    it.ok("group delete-offsets both -t old --yes");
    assert_eq!(committed(), [None, None]);
    it.await_rows("group list --lag --state stable", "groups", "{members} {lag}", &["1 0"]);
    member.stop().ok();
    it.ok("group delete both --yes");
    it.ok("topic delete old --yes");
}

pub(super) fn rebalance(it: &Fixture) {
    it.ok("topic create shared -p 2");
    let start = || Running::start(&mut it.command("consume shared -g pair --from-beginning"));
    let ([mut first, mut second], describe) = ([start(), start()], "group describe pair");
    it.await_rows(describe, "members", "{partition_count}", &["1", "1"]);
    let produce = |value: &str| [0, 1].map(|index| it.client.produce("shared", index, &[value]));
    produce("early");
    first.wait_for("early");
    second.wait_for("early");
    it.fails("group reset pair --to-earliest --yes", "has 2 members");
    it.fails("group delete pair --yes", "has 2 members");
    let tool = "consumer-groups --describe --group pair --members";
    it.compare(describe, "members", tool, "pair {member} /{host} {client_id} {partition_count}");
    first.stop().ok().prints("early");
    produce("late");
    (0..2).for_each(|_| second.wait_for("late"));
    second.stop().ok().prints("early\nlate\nlate");
    assert_eq!(it.rows(describe, "", "{state} {lag}"), ["Empty 0"]);
}

/// Each group is named after its type, and reads the five records of `jobs`.
pub(super) fn other_types(it: &Fixture) {
    for (group, tool, template) in [
        ("consumer", "consumer-groups", "* {topic} {partition} {committed} {end_offset} {lag} *"),
        ("share", "share-groups", "share {topic} {partition} {committed} {lag}"),
        ("streams", "streams-groups", "streams {topic} {partition} {lag}"),
    ] {
        let describe = format!("group describe {group}");
        let join = || {
            let mut epoch = 0;
            await_that("the member has its partition", || {
                epoch = heartbeat(it, group, epoch);
                it.rows(&describe, "partitions", "{topic} {members}") == ["jobs member"]
            });
        };
        join();
        let lag = if group == "share" { "-" } else { "5" };
        let summary = it.rows(&describe, "", "{type} {lag} {uncommitted_partitions}");
        assert_eq!(summary, [format!("{group} {lag} 1")]);
        assert_eq!(it.rows(&format!("group list --type {group}"), "groups", "{group}"), [group]);
        it.compare("group list", "groups", "groups --list", "{group} {type} {protocol}");
        heartbeat(it, group, -1);
        it.ok(&format!("group reset {group} -t jobs --to-offset 2 --yes"));
        assert_eq!(it.rows(&describe, "partitions", "{committed} {lag}"), ["2 3"]);
        let list = format!("group list --type {group} --lag");
        assert_eq!(it.rows(&list, "groups", "{lag}"), ["3"]);
        // Kafka's tool for streams groups shows only assigned partitions.
        join();
        it.compare(
            &describe,
            "partitions",
            &format!("{tool} --describe --group {group}"),
            template,
        );
        heartbeat(it, group, -1);
        it.ok(&format!("group delete-offsets {group} -t jobs --yes"));
        assert_eq!(it.rows(&describe, "partitions", "{committed}"), [""; 0]);
        it.ok(&format!("group delete {group} --yes"));
        it.fails(&describe, "does not exist");
    }
}

#[test]
fn a_member_with_a_slow_reader_rebalances_and_commits_exactly_what_it_printed() {
    let it = Fixture::plain();
    it.ok("topic create slow idle");
    // These fit in one fetch.
    it.run("produce slow", &String::from_iter((0..950).map(|it| format!("{it} {:999}\n", ""))))
        .ok();
    let script = r#"exec "$0" consume slow -g slow --from-beginning \
        > >(while read -r number; do echo "$number"; sleep 0.04; done)"#;
    let mut shell = it.with_environment(Command::new("bash"));
    let mut slow = Running::start(shell.args(["-c", script]).arg(corelane()));
    slow.wait_for("0\n");
    it.ok("consume idle -g slow -e");
    let printed = slow.stop().ok();
    let committed = it.client.committed_offset("slow", "slow", 0).unwrap();
    assert!(committed < 950, "the rebalance waited for the whole fetch");
    printed.prints(&Vec::from_iter((0..committed).map(|it| it.to_string())).join("\n"));

    it.ok("topic trim slow --all --yes");
    it.ok("consume slow -g slow -e").says("resuming at 950");
    assert_eq!(it.client.committed_offset("slow", "slow", 0), Some(950));
}

/// Returns the member's new epoch.
fn heartbeat(it: &Fixture, group: &str, member_epoch: i32) -> i32 {
    it.client.on_coordinator(group, |client| {
        let (group_id, member_id) = (group.into(), "member".into());
        let subscribed_topic_names = Some(vec!["jobs".into()]);
        let (code, epoch) = match group {
            "consumer" => {
                let request = ConsumerGroupHeartbeatRequest {
                    group_id,
                    member_id,
                    member_epoch,
                    subscribed_topic_names,
                    rebalance_timeout_ms: 60_000,
                    topic_partitions: Some(Vec::new()),
                    ..Default::default()
                };
                client.call(&request).map(|it| (it.error_code, it.member_epoch))?
            }
            "share" => {
                let request = ShareGroupHeartbeatRequest {
                    group_id,
                    member_id,
                    member_epoch,
                    subscribed_topic_names,
                    ..Default::default()
                };
                client.call(&request).map(|it| (it.error_code, it.member_epoch))?
            }
            _ => {
                let join = streams_join(group, "member", "process", &["jobs"]);
                let topology = join.topology.filter(|_| member_epoch == 0);
                let request = StreamsGroupHeartbeatRequest { member_epoch, topology, ..join };
                client.call(&request).map(|it| (it.error_code, it.member_epoch))?
            }
        };
        succeeded("a heartbeat", code).map(|()| epoch)
    })
}
