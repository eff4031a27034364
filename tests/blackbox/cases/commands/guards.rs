//! Commands say what a rule covers, and what they ignore or change in their input.

use blackbox::{Cluster, Running, Target, target};

use super::fixture::Fixture;

const POLICY: &str = "corelane.topic.policy";

#[test]
fn a_rule_says_what_it_covers_and_an_ignored_setting_is_marked() {
    if target() == Target::Kafka {
        return;
    }
    let settings = [
        ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
        ("super.users", "User:ANONYMOUS"),
        ("default.replication.factor", "3"),
        ("offsets.topic.replication.factor", "3"),
        ("corelane.topic.policy.file", "topics=*;deny=delete"),
    ];
    let it = Fixture::of(Cluster::start_combined(3, &settings), Target::Corelane);
    it.ok("topic create prod-a prod-b other");
    it.client.commit_offset("billing", "other", 0, 0);
    let (policy, acl) =
        (format!("cluster config --set {POLICY}.p"), "acl create --principal a -o read");
    for (line, expected) in [
        (
            format!("{policy}=topics=prod-.*;deny=delete"),
            r#"Warning: the policy "p" covers no topic"#,
        ),
        (format!("{policy}=topics=prod-*;deny=delete"), "covers 2 topics: prod-a, prod-b"),
        (format!("{policy}=topics=prod-*,othr;deny=delete"), r#""othr" matches no topic"#),
        (format!("{acl} --topic prod-*"), "--pattern prefixed"),
        (format!("{acl} --topic prod- --pattern prefixed --dry-run"), "covers 2 topics"),
        (format!("{acl} --group *"), "covers 1 group: billing"),
        (format!("{acl} --transactional-id x"), "covers no transactional id"),
        ("quota create --user nobody producer_byte_rate=9".to_owned(), "covers no recent client"),
        ("cluster config --set num.io.threads=9".to_owned(), "stores num.io.threads, but ignores"),
        ("cluster config".to_owned(), "corelane.topic.policy.file"),
    ] {
        let finished = it.ok(&line);
        assert!(finished.stderr.contains(expected), "{finished}");
    }
    blackbox::await_that("the broker has counted this client", || {
        let line = "quota create --client-id corelane producer_byte_rate=999999 --dry-run";
        it.ok(line).stderr.contains("corelane (User:ANONYMOUS on 127.0.0.1)")
    });
    let line = format!("cluster config {POLICY}.file {POLICY}.p");
    assert_eq!(it.rows(&line, "configs", "{source} {ignored}"), ["static true", "cluster false"]);

    let expected = format!("{} false", env!("CARGO_PKG_VERSION"));
    assert_eq!(it.rows("cluster status", "brokers", "{release} {maintenance}"), [&*expected; 3]);
    it.ok("cluster maintenance start 2");
    assert_eq!(it.rows("cluster status", "brokers", "{maintenance}"), ["false", "true", "false"]);
}

#[test]
fn produce_reports_what_it_does_not_copy() {
    let mut it = Fixture::plain();
    it.ok("topic create t -p 2");
    let both = r#"{"key":"k","value":"0","partition":0}
        {"key":"k","value":"1","partition":1,"header":[]}"#;
    let copied = it.run("produce t --from-json", both).ok().says("1 record went to another");
    copied.says(r#"the unknown field "header" is dropped"#);

    it.ok("topic create kept -p 2");
    let line = "produce kept --from-json --keep-partition";
    assert!(!it.run(line, both).ok().stderr.contains("another partition"));
    assert_eq!([0, 1].map(|index| it.client.read_values("kept", index)), [["0"], ["1"]]);
    it.run(line, r#"{"value":"","partition":2}"#).fails().says("has no partition 2");
    it.run(line, r#"{"value":""}"#).fails().says("in each record");

    it.ok("topic create lines -p 1");
    let path = it.cluster.node(1).path("input");
    let mut shell = it.with_environment(std::process::Command::new("sh"));
    shell.args(["-c", r#""$0" produce lines -K : < "$1""#]).arg(blackbox::corelane()).arg(&path);
    std::fs::write(&path, "k:a\rk:b\r\r").unwrap();
    Running::start(&mut shell).finish().fails().says("carriage returns but no line feed");
    std::fs::write(&path, "k:a\r\nk:b\r\n\r\n").unwrap();
    Running::start(&mut shell).finish().ok();
    it.run("produce lines", "c\rd").ok().says("carriage returns");
    std::fs::write(&path, "k\0:\0e\0").unwrap();
    Running::start(&mut shell).finish().ok().says("UTF-16 without a byte order mark");
    it.run("produce lines", "f\n\u{feff}g").ok().says("line 2 begins with a byte order mark");
    std::fs::write(&path, b"\xff\xfe:\0\x01\xd8h\0").unwrap();
    Running::start(&mut shell).finish().ok().says("replaces invalid UTF-16");
    let sent = ["a", "b", "c\rd", "\0e\0", "f", "\u{feff}g", "\u{fffd}h"];
    assert_eq!(it.client.read_values("lines", 0), sent);
}
