//! The membership of share groups (KIP-932) and the administration of their offsets.

use blackbox::{Broker, Cluster, Running, kcat};
use serde_json::json;

use crate::acls::fixture::Client;
use crate::consumer_groups::{SCRIPT_SETTINGS, run_script_of};

#[test]
fn responses_are_those_of_kafka() {
    let settings = [
        ("share.coordinator.state.topic.num.partitions", "1"),
        ("share.coordinator.state.topic.replication.factor", "1"),
        ("share.coordinator.state.topic.min.isr", "1"),
        ("group.share.assignment.interval.ms", "0"),
        ("group.share.max.size", "3"),
        ("group.share.session.timeout.ms", "600000"),
        ("group.share.max.session.timeout.ms", "600000"),
    ];
    let broker = Broker::start(&[&SCRIPT_SETTINGS[..], &settings].concat());
    run_script_of("ShareScript", &broker, include_str!("../golden/share_membership.txt"));
}

/// The request has more rows than the persister has room for, and more groups than one slice.
#[test]
fn a_huge_offsets_request_is_answered_in_full() {
    let broker = Broker::start(&[
        ("offsets.topic.num.partitions", "1"),
        ("share.coordinator.state.topic.num.partitions", "1"),
        ("share.coordinator.state.topic.replication.factor", "1"),
    ]);
    let mut client = Client::connect(broker.port());
    client.call("CreateTopics", 7, json!({})).ok();
    client.await_ok("FindCoordinator", 1, json!({"Key": "z"}));
    let offset = json!({"GroupId": "z", "TopicName": "t", "StartOffset": 7});
    client.await_ok("AlterShareGroupOffsets", 0, offset);
    let group = |id: String, repeats: usize| {
        let topic = json!({"TopicName": "t", "Partitions": vec![0; repeats]});
        json!({"GroupId": id, "Topics": [topic]})
    };
    let groups = (0..3_000).map(|id| group(id.to_string(), 1)).chain([group("z".into(), 70_000)]);
    let request = json!({"Groups": groups.collect::<Vec<_>>()});
    let response = client.call("DescribeShareGroupOffsets", 0, request);
    let count = |offset: i64| response.all("StartOffset").filter(|it| **it == offset).count();
    assert_eq!((response.errors().len(), count(-1), count(7)), (0, 3_000, 70_000));
}

/// Each broker leads a partition, so two of the end offsets come from other brokers.
#[test]
fn offsets_are_reset_described_with_their_lag_and_deleted_in_a_cluster() {
    let settings = [
        ("offsets.topic.num.partitions", "1"),
        ("offsets.topic.replication.factor", "3"),
        ("share.coordinator.state.topic.num.partitions", "3"),
        ("share.coordinator.state.topic.replication.factor", "3"),
    ];
    let mut cluster = Cluster::start_combined(3, &settings);
    let broker = cluster.node(1);
    broker.kafka("topics --create --topic t --replica-assignment 1:2:3,2:3:1,3:1:2").ok();
    for (partition, count) in [(0, 2), (1, 3), (2, 4)] {
        let mut producer =
            kcat(broker, &format!("-P -t t -p {partition} -X enable.idempotence=true"));
        Running::start_with_input(&mut producer, &"x\n".repeat(count)).finish().ok();
    }
    broker.kafka("share-groups --reset-offsets --group g --topic t --to-offset 1 --execute").ok();
    broker.kafka("share-groups --describe --group g").ok().prints(
        "*\nGROUP * TOPIC * PARTITION * START-OFFSET * LAG\n\
         g * t * 0 * 1 * 1\n\
         g * t * 1 * 1 * 2\n\
         g * t * 2 * 1 * 3",
    );
    broker.kafka("groups --list").ok().prints("GROUP * TYPE * PROTOCOL*\ng * Share * share*");
    broker.kafka("share-groups --delete --group g").ok().says("successful");
}
