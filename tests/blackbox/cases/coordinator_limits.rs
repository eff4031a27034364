//! Requests near the size limits of the coordinators' batches and of responses.

use blackbox::{Broker, await_that};
use client::ConfigResource;
use serde_json::{Value, json};

use crate::acls::fixture::Client;

const SETTINGS: [(&str, &str); 4] = [
    ("offsets.topic.num.partitions", "1"),
    ("transaction.state.log.num.partitions", "1"),
    ("share.coordinator.state.topic.num.partitions", "1"),
    ("share.coordinator.state.topic.replication.factor", "1"),
];

/// Checks that a write of between 2 and 100 kB follows the limit of `topic`, wherever that is set.
fn follows_the_limit(broker: &Broker, topic: &str, mut write: impl FnMut() -> Vec<&'static str>) {
    let (own, cluster) = ("max.message.bytes", "message.max.bytes");
    for (resource, key, value, fits) in [
        (ConfigResource::BrokerDefaults, cluster, Some("2000"), false),
        (ConfigResource::Topic(topic), own, Some("100000"), true),
        (ConfigResource::Topic(topic), own, None, false),
        (ConfigResource::BrokerDefaults, cluster, Some("100000"), true),
    ] {
        broker.client().apply_configs(resource, &[(key, value)]);
        await_that(&format!("{topic} follows {key}={value:?}"), || write().is_empty() == fits);
    }
}

#[test]
fn every_coordinator_follows_the_batch_size_limit_of_its_topic() {
    let broker = Broker::start(&SETTINGS);
    let client = &mut Client::connect(broker.port());
    let topic = client.call("CreateTopics", 7, json!({})).ok().get("TopicId");
    for (kind, key) in ["g", "x", "g:AAAAAAAAAAAAAAAAAAAAAg:0"].into_iter().enumerate() {
        client.await_ok("FindCoordinator", 6, json!({"KeyType": kind, "CoordinatorKeys": [key]}));
    }
    let long = "x".repeat(3_000);
    let cases = [
        ("__consumer_offsets", "OffsetCommit", 9, commit(&long, "t", 1)),
        (
            "__transaction_state",
            "InitProducerId",
            4,
            json!({"TransactionalId": long, "TransactionTimeoutMs": 60_000}),
        ),
        (
            "__share_group_state",
            "InitializeShareGroupState",
            0,
            json!({"GroupId": long, "TopicId": topic}),
        ),
    ];
    for (topic, api, version, fields) in cases {
        client.await_ok(api, version, fields.clone());
        follows_the_limit(&broker, topic, || client.call(api, version, fields.clone()).errors());
    }
}

/// An OffsetCommit request that repeats one partition `count` times.
fn commit(group: &str, topic: &str, count: usize) -> Value {
    json!({"GroupId": group, "Name": topic, "Partitions": vec![json!({}); count],
        "GenerationIdOrMemberEpoch": -1, "MemberId": "", "GroupInstanceId": null,
        "CommittedMetadata": ""})
}

#[test]
fn a_commit_is_stored_if_its_batch_fits() {
    let broker = Broker::start(&SETTINGS);
    let (group, topic) = ("g".repeat(20), "t".repeat(30));
    broker.client().create_topic(&topic, 1, &[]);
    broker.client().commit_offset(&group, &topic, 0, 0);
    let client = &mut Client::connect(broker.port());
    client.call("OffsetCommit", 9, commit(&group, &topic, 8_500)).ok();
    let errors = client.call("OffsetCommit", 9, commit(&group, &topic, 10_000)).errors();
    assert_eq!(errors.first(), Some(&"UNKNOWN_SERVER_ERROR"));
}

#[test]
fn mistakes_get_an_error_response_instead_of_a_closed_connection() {
    let broker = Broker::start(&SETTINGS);
    let (client, longest) = (&mut Client::connect(broker.port()), "x".repeat(32_767));
    client.await_ok("FindCoordinator", 6, json!({"KeyType": 0, "CoordinatorKeys": ["g"]}));
    client.await_ok("ListGroups", 4, json!({}));
    let configs = json!([{"Name": "retention.ms", "Value": longest}]);
    for (api, version, fields, expected) in [
        ("Metadata", 11, json!({"TopicId": "07"}), "INVALID_REQUEST"),
        ("Metadata", 10, json!({"Name": null}), "INVALID_REQUEST"),
        ("DescribeGroups", 6, json!({"Groups": [longest]}), "GROUP_ID_NOT_FOUND"),
        ("CreateTopics", 7, json!({"Configs": configs}), "INVALID_CONFIG"),
    ] {
        assert_eq!(client.call(api, version, fields).errors(), [expected], "{api}");
    }
}
