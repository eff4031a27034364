//! Topic policies as Kafka's tools see them, and the log of administrative changes.

use std::fs;
use std::process::Command;

use admin_client::requests;
use blackbox::connection::open_as;
use blackbox::responses::{await_ok, errors};
use blackbox::{Broker, Cluster, Finished, Running, Target, await_that, corelane, target};
use client::ConfigResource;
use protocol::streams_group_heartbeat_request::TopicInfo;
use protocol::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use protocol::{
    ErrorCode, FindCoordinatorRequest, InitProducerIdRequest, MetadataRequest,
    WriteTxnMarkersRequest,
};

use crate::upgrade::streams_join;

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
    run(&broker, "topic delete old --dry-run").fails().says("'p' denies deletion");
    run(&broker, "topic trim old --all --dry-run").fails().says("'p' denies trimming");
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
    let unknown = [ErrorCode::UNKNOWN_TOPIC_OR_PARTITION];
    assert_eq!(errors(connection, 12, &request), unknown);
    let mut join = streams_join("app", "m", "p", &["old"]);
    let changelog = TopicInfo { name: "app-log".into(), ..Default::default() };
    join.topology.as_mut().unwrap().subtopologies[0].state_changelog_topics.push(changelog);
    await_that("the streams group reports the refusal", || {
        let statuses = connection.call_at(0, &join).unwrap().status.unwrap_or_default();
        statuses.iter().any(|it| it.status_detail.contains("app-log (POLICY_VIOLATION"))
    });
    // The shard creates topics in order, so the first refusal has arrived too.
    assert_eq!(errors(connection, 12, &request), unknown);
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
        let who = r#"INFO administrative change principal="User:ANONYMOUS" host=127.0.0.1"#;
        broker.await_log(&format!("{who} api={api} changes=[{change:?}]"));
    }
    let log = broker.log_text();
    assert!(!log.contains("s3cret") && !log.contains("set message.max.bytes"), "{log}");
    let certain = log.lines().filter(|it| it.contains("reset offsets") && !it.contains("possible"));
    assert_eq!(certain.count(), 1, "{log}");
}

#[test]
fn any_client_id_is_logged_but_steady_traffic_is_not() {
    if target() == Target::Kafka {
        return;
    }
    let broker = Broker::start(&[("transaction.state.log.num.partitions", "1")]);
    broker.client().create_topic_with_values("t", &["a"]);
    broker.client().commit_offset("g", "t", 0, 1);
    let topic = WritableTxnMarkerTopic {
        name: "t".into(),
        partition_indexes: vec![0],
        ..Default::default()
    };
    let find = FindCoordinatorRequest { key: "x".into(), key_type: 1, ..Default::default() };
    let transactional_id = Some("x".into());
    let init = InitProducerIdRequest {
        transactional_id,
        transaction_timeout_ms: 9_000,
        ..Default::default()
    };
    for (id, producer_id) in [("rdkafka", 71), ("broker-2-txn-marker-sender", 72)] {
        let connection = &mut open_as(broker.port(), id).unwrap();
        let topics = vec![topic.clone()];
        let markers = vec![WritableTxnMarker { producer_id, topics, ..Default::default() }];
        let abort = WriteTxnMarkersRequest { markers, ..Default::default() };
        connection.call_at(3, &find).unwrap();
        for offset in 0..5 {
            await_ok(connection, 8, &requests::offset_commit("g", "t", 0, offset));
            await_ok(connection, 4, &init);
            connection.call_at(1, &abort).unwrap();
        }
    }
    run(&broker, "topic delete t --yes").ok();
    broker.await_log("delete topic t");
    let log = broker.log_text();
    for (text, count) in [
        (r#"["reset offsets of group g in t"] client_id="rdkafka""#, 3),
        (r#"["fence the producer of x"] client_id="rdkafka""#, 3),
        ("abort the transaction of producer 71 in t [0]", 5),
        ("abort the transaction of producer 72 in t [0]", 3),
    ] {
        assert_eq!(log.matches(text).count(), count, "{text}: {log}");
    }
}

#[test]
fn a_dry_run_predicts_the_refusal_of_fewer_replicas() {
    if target() == Target::Kafka {
        return;
    }
    let mut cluster = Cluster::start_combined(2, &[]);
    cluster.client().create_replicated_topic("t", 1, 2, &[]);
    run(cluster.node(1), &format!("cluster config --set {KEY}=topics=t;replicas>=2")).ok();
    for option in ["--dry-run", "--yes"] {
        let line = format!("topic alter t -r 1 {option}");
        run(cluster.node(1), &line).fails().says(">=2, but 't' would have 1 (POLICY_VIOLATION)");
    }
}

#[test]
fn a_dedicated_controller_knows_the_retention_in_a_brokers_file() {
    if target() == Target::Kafka {
        return;
    }
    let port = blackbox::free_port();
    let mut controller = Broker::prepare_controller(101, port, &[]);
    let mut broker = Broker::prepare_broker(1, port, &[("log.retention.ms", "-1")]);
    for node in [&mut controller, &mut broker] {
        node.format(&format!("--cluster-id {}", blackbox::CLUSTER_ID)).ok();
        node.start_and_wait();
    }
    broker.client().create_topic("t", 1, &[]);
    run(&broker, &format!("cluster config --set {KEY}=topics=t;deny=trim")).ok();
    await_that("a retention of eight days is refused", || {
        let line = "topic alter t --set retention.ms=691200000 --dry-run";
        run(&broker, line).stderr.contains("denies trimming through retention.ms")
    });
}
