//! Topic policies as Kafka's tools see them, and the log of administrative changes.

use std::fs;
use std::process::Command;

use blackbox::responses::errors;
use blackbox::{Broker, Finished, Running, Target, await_that, corelane, target};
use client::{ConfigResource, requests};
use protocol::{ErrorCode, MetadataRequest};

const KEY: &str = "corelane.topic.policy.p";

fn run(broker: &Broker, line: &str) -> Finished {
    let mut command = Command::new(corelane());
    Running::start(command.args(line.split(' ')).args(["-b", &broker.address()])).finish()
}

#[test]
fn kafka_tools_get_the_errors_of_a_policy() {
    if target() == Target::Kafka {
        return;
    }
    let broker = Broker::start(&[]);
    broker.client().create_topic_with_values("old", &["a"]);
    let set = format!("configs --alter --entity-type brokers --entity-default --add-config {KEY}");
    broker.tool(&format!("{set}=[topics=*;replicas>1]")).fails().says("'replicas>1' lacks =");
    broker.tool(&format!("{set}=[topics=*;partitions<=2;retention.ms<=99;deny=delete,trim]")).ok();
    for (line, message) in [
        ("topics --create --topic new", "retention.ms<=99, but 'new' would have 604800000."),
        ("topics --alter --topic old --partitions 3", "partitions<=2, but 'old' would have 3."),
        ("configs --alter --topic old --add-config retention.ms=-1", "would have no limit."),
        ("topics --delete --topic old", "denies deletion of 'old'."),
    ] {
        broker.tool(line).fails().says("Topic policy 'p'").says(message);
    }
    let list = broker.path("trim.json");
    fs::write(&list, r#"{"partitions":[{"topic":"old","partition":0,"offset":1}]}"#).unwrap();
    let trim = format!("delete-records --offset-json-file {}", list.display());
    broker.tool(&trim).says("PolicyViolationException");
    assert_eq!(broker.client().read_values("old", 0), ["a"]);
    run(&broker, "check --wait 30").ok().says("'p' requires retention.ms<=99: old (604800000)");
}

#[test]
fn automatic_creation_is_refused_except_for_internal_topics() {
    if target() == Target::Kafka {
        return;
    }
    let broker = Broker::start(&[("auto.create.topics.enable", "true")]);
    broker.client().create_topic("old", 1, &[]);
    run(&broker, &format!("cluster config --set {KEY}=topics=*;deny=create")).ok();
    broker.client().commit_offset("g", "old", 0, 0);
    let connection = &mut broker.connection();
    let request = MetadataRequest { allow_auto_topic_creation: true, ..requests::metadata("new") };
    await_that("a refusal", || errors(connection, 12, &request) == [ErrorCode::POLICY_VIOLATION]);
    run(&broker, &format!("cluster config --delete {KEY}")).ok();
    await_that("the topic exists", || errors(connection, 12, &request).is_empty());
}

#[test]
fn administrative_changes_are_logged_without_an_authorizer() {
    if target() == Target::Kafka {
        return;
    }
    let broker = Broker::start(&[]);
    let client = broker.client();
    client.create_topic_with_values("t", &["a"]);
    client.commit_offset("g", "t", 0, 1);
    client.alter_configs(ConfigResource::Broker(1), &[("plugin.key", Some("s3cret"))]);
    for line in [
        "cluster config --set message.max.bytes=77777 --dry-run",
        "group reset g --topic t --to-offset 0 --yes",
        "group delete g --yes",
        "topic trim t --all --yes",
        "topic delete t --yes",
    ] {
        run(&broker, line).ok();
    }
    broker.tool("configs --alter --broker-logger 1 --add-config audit=ERROR").ok();
    for (api, change) in [
        ("CreateTopics", "create topic t"),
        ("IncrementalAlterConfigs", "set plugin.key of Broker 1 to [hidden]"),
        ("OffsetCommit", "reset offsets of group g in t"),
        ("DeleteGroups", "delete group g"),
        ("DeleteRecords", "trim t-0 to offset 1"),
        ("DeleteTopics", "delete topic t"),
        ("IncrementalAlterConfigs", "set logger audit to ERROR"),
    ] {
        let who = r#"administrative change principal="User:ANONYMOUS" host=127.0.0.1"#;
        broker.await_log(&format!("{who} api={api} changes=[{change:?}]"));
    }
    let log = broker.log_text();
    assert!(!log.contains("s3cret") && !log.contains("set message.max.bytes"), "{log}");
    assert_eq!(log.matches("reset offsets").count(), 1, "{log}");
}
