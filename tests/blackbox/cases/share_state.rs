//! The share coordinator's APIs, as another broker calls them.

use blackbox::{Broker, await_that};
use serde_json::{Value, json};

use crate::acls::fixture::Client;

const STATE_TOPIC: &str = "__share_group_state";
const SETTINGS: [(&str, &str); 5] = [
    ("share.coordinator.state.topic.replication.factor", "1"),
    ("share.coordinator.state.topic.num.partitions", "1"),
    ("share.coordinator.snapshot.update.records.per.snapshot", "2"),
    ("share.coordinator.state.topic.prune.interval.ms", "200"),
    ("share.coordinator.cold.partition.snapshot.interval.ms", "200"),
];

/// An API, the fields of its request, and the errors or else the numbers of its response. `Batches`
/// are first offset, last offset, state and delivery count.
const SCRIPT: &str = "\
    Summary => 0 0 -1 -1
    Read => INVALID_REQUEST
    Write => INVALID_REQUEST
    Delete =>
    Initialize StateEpoch=-1 => INVALID_REQUEST
    Initialize Partition=-1 => INVALID_REQUEST
    Initialize Partition=1 => UNKNOWN_TOPIC_OR_PARTITION
    Initialize Partitions=[] =>
    Initialize StateEpoch=2 StartOffset=-1 =>
    Summary => 2 0 -1 -1
    Initialize StateEpoch=3 StartOffset=10 =>
    Initialize StateEpoch=2 => FENCED_STATE_EPOCH
    Read LeaderEpoch=-1 => INVALID_REQUEST
    Read LeaderEpoch=5 => 3 10
    Read LeaderEpoch=4 => FENCED_LEADER_EPOCH
    Write StateEpoch=2 LeaderEpoch=4 => FENCED_LEADER_EPOCH
    Write StateEpoch=2 LeaderEpoch=5 => FENCED_STATE_EPOCH
    Write StateEpoch=3 LeaderEpoch=5 StartOffset=10 Batches=[[10,19,0,1],[20,24,2,1]] =>
    Write StateEpoch=4 LeaderEpoch=6 StartOffset=12 DeliveryCompleteCount=6 Batches=[[15,15,4,2]] =>
    Write StateEpoch=3 LeaderEpoch=5 StartOffset=11 DeliveryCompleteCount=9 Batches=[[9,30,0,1]] =>
    Summary => 3 5 12 6";
const LAST_READ: &str =
    "Read LeaderEpoch=5 => 3 12 12 14 0 1 15 15 4 2 16 19 0 1 20 24 2 1 25 30 0 1";

#[test]
fn state_is_fenced_merged_pruned_reloaded_and_deleted_with_its_topic() {
    let mut broker = Broker::start(&SETTINGS);
    let mut client = Client::connect(broker.port());
    let topic = client.call("CreateTopics", 7, json!({})).ok().get("TopicId");
    let find = |key: &str| json!({"KeyType": 2, "CoordinatorKeys": [key]});
    assert_eq!(client.call("FindCoordinator", 6, find("g:0")).errors(), ["INVALID_REQUEST"]);
    client.await_ok("FindCoordinator", 6, find("a:b:AAAAAAAAAAAAAAAAAAAAAg:0"));
    client.await_ok("ReadShareGroupStateSummary", 1, json!({"TopicId": topic}));
    SCRIPT.lines().chain([LAST_READ]).for_each(|line| check(&mut client, &topic, line));
    let configs = json!({"ResourceName": STATE_TOPIC, "ConfigurationKeys": ["cleanup.policy"]});
    assert_eq!(client.call("DescribeConfigs", 4, configs).ok().get("Value"), "delete");

    await_that("only a snapshot is left", || {
        log_offset(&mut client, -1) - log_offset(&mut client, -2) == 1
    });
    broker.stop();
    broker.start_and_wait();
    let mut client = Client::connect(broker.port());
    client.await_ok("ReadShareGroupStateSummary", 1, json!({"TopicId": topic}));
    check(&mut client, &topic, LAST_READ);

    await_that("the read is pruned", || {
        log_offset(&mut client, -1) - log_offset(&mut client, -2) == 1
    });
    let end = log_offset(&mut client, -1);
    client.call("DeleteTopics", 5, json!({"TopicNames": ["t"]})).ok();
    await_that("a tombstone is written", || log_offset(&mut client, -1) > end);
    check(&mut client, &topic, "Summary => UNKNOWN_TOPIC_OR_PARTITION");
}

fn log_offset(client: &mut Client, timestamp: i64) -> i64 {
    let fields = json!({"Name": STATE_TOPIC, "ReplicaId": -1, "Timestamp": timestamp});
    client.await_ok("ListOffsets", 7, fields).get("Offset").as_i64().expect("a number")
}

fn check(client: &mut Client, topic: &Value, line: &str) {
    let (request, expected) = line.split_once("=>").expect("a line has an expectation");
    let mut words = request.split_whitespace();
    let (api, version) = match words.next().expect("a line names its API") {
        "Summary" => ("ReadShareGroupStateSummary".to_owned(), 1),
        verb => (format!("{verb}ShareGroupState"), i16::from(verb == "Write")),
    };
    let mut fields = json!({"TopicId": topic});
    for (name, value) in words.filter_map(|word| word.split_once('=')) {
        fields[name] = value.parse().expect("a JSON value");
    }
    let batch = |it: &Value| {
        json!({"FirstOffset": it[0], "LastOffset": it[1], "DeliveryState": it[2],
            "DeliveryCount": it[3]})
    };
    fields["StateBatches"] =
        fields["Batches"].as_array().into_iter().flatten().map(batch).collect();
    let response = client.call(&api, version, fields);
    let after_errors = response.0.iter().skip_while(|(name, _)| *name != "ErrorMessage").skip(1);
    let actual: Vec<String> = match response.errors()[..] {
        [] => after_errors.map(|(_, value)| value.to_string()).collect(),
        ref errors => errors.iter().map(ToString::to_string).collect(),
    };
    assert_eq!(actual.join(" "), expected.trim(), "{request}");
}
