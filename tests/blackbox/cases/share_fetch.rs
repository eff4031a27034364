//! ShareFetch and ShareAcknowledge (KIP-932).

use std::collections::BTreeMap;

use blackbox::wire::Batch;
use blackbox::{Broker, Cluster, Running, await_that, quick_java};
use serde_json::{Value, json};

use crate::acls::fixture::Client;

const SETTINGS: [(&str, &str); 4] = [
    ("share.coordinator.state.topic.replication.factor", "1"),
    ("share.coordinator.state.topic.num.partitions", "1"),
    ("group.share.min.record.lock.duration.ms", "1000"),
    ("group.share.partition.max.record.locks", "100"),
];

/// A member, an API and its fields, and the response's errors or else its acquired records. `Acks`
/// are first offset, last offset and types. By default a fetch waits for records. The batches of
/// partition 0 have ten records, and only the last are in memory.
const SCRIPT: &str = "
    a Acknowledge ShareSessionEpoch=1 => SHARE_SESSION_NOT_FOUND
    a Fetch ShareSessionEpoch=1 => SHARE_SESSION_NOT_FOUND
    a Fetch ShareSessionEpoch=-1 => SHARE_SESSION_NOT_FOUND
    a Fetch ShareSessionEpoch=0 Acks=[[0,0,[1]]] => INVALID_REQUEST
    a Fetch ShareSessionEpoch=0 MemberId=\"\" => INVALID_REQUEST
    a Fetch ShareSessionEpoch=0 GroupId=null => INVALID_REQUEST
    a Fetch ShareSessionEpoch=0 IsRenewAck=true => INVALID_REQUEST
    x Fetch PartitionIndex=9 => UNKNOWN_TOPIC_OR_PARTITION
    y Fetch TopicId=\"07\" => UNKNOWN_TOPIC_ID
    a Fetch MaxRecords=11 => 0-19:1
    a Fetch ShareSessionEpoch=7 => INVALID_SHARE_SESSION_EPOCH
    a Acknowledge ShareSessionEpoch=0 => INVALID_SHARE_SESSION_EPOCH
    b Fetch MaxRecords=4 ShareAcquireMode=1 => 20-23:1
    b Acknowledge Acks=[[19,20,[1]]] => INVALID_RECORD_STATE
    b Acknowledge Acks=[[20,500,[1]]] => INVALID_REQUEST
    b Acknowledge Acks=[[22,23,[1]],[20,21,[1]]] => INVALID_REQUEST
    b Acknowledge Acks=[[20,23,[1,1]]] => INVALID_REQUEST
    b Acknowledge Acks=[[20,23,[4]]] => INVALID_REQUEST
    b Acknowledge Acks=[[20,23,[4]]] IsRenewAck=true =>
    b Acknowledge Acks=[[20,23,[1,2,3,2]]] =>
    b Acknowledge Acks=[[20,20,[1]]] => INVALID_RECORD_STATE
    b Fetch MaxRecords=8 ShareAcquireMode=1 => 21-21:2 23-23:2 24-29:1
    b Fetch MaxBytes=1 Acks=[[21,21,[1]],[23,29,[1]]] => 30-39:1
    b Fetch BatchSize=25 => 40-69:1 70-99:1
    b Fetch MaxWaitMs=100 Acks=[[30,99,[1]]] =>
    a Fetch MaxRecords=10 Acks=[[0,9,[1]]] => 100-109:1
    a Acknowledge ShareSessionEpoch=-1 Acks=[[100,109,[1]]] =>
    a Fetch ShareSessionEpoch=3 => SHARE_SESSION_NOT_FOUND
    b Fetch => 10-19:2
    b disconnect
    c Fetch => 10-19:3
    c Acknowledge Acks=[[10,14,[1]]] =>
    c restart
    d Fetch MaxRecords=5 ShareAcquireMode=1 => 15-19:3
    d delete 120
    d Fetch MaxRecords=5 => 120-129:1
    d Acknowledge Acks=[[15,19,[1]],[120,129,[1]]] =>
    d Fetch MinBytes=1000000 MaxWaitMs=1000 => 130-149:1";

struct Script {
    broker: Broker,
    topic: Value,
    /// Each member's connection and next session epoch.
    members: BTreeMap<String, (Client, i32)>,
}

impl Script {
    fn start(settings: &[(&str, &str)]) -> Self {
        let broker = Broker::start(&[&SETTINGS, settings].concat());
        let mut admin = Client::connect(broker.port());
        let topic = admin.call("CreateTopics", 7, json!({"NumPartitions": 2})).ok().get("TopicId");
        let key = json!({"KeyType": 2, "CoordinatorKeys": ["g:AAAAAAAAAAAAAAAAAAAAAg:0"]});
        admin.await_ok("FindCoordinator", 6, key);
        for partition in [0, 1] {
            let fields = json!({"TopicId": topic, "Partition": partition, "StateEpoch": 1});
            admin.await_ok("InitializeShareGroupState", 0, fields);
        }
        Self { broker, topic, members: BTreeMap::new() }
    }

    fn produce(&self, partition: i32, batches: usize) {
        let batch = Batch { values: vec![vec![7; 350]; 10], ..Batch::default() }.encode();
        let batch = base::hex(&batch);
        let mut client = Client::connect(self.broker.port());
        for _ in 0..batches {
            let fields = json!({"Index": partition, "Records": batch, "TransactionalId": null});
            client.await_ok("Produce", 9, fields);
        }
    }

    fn run(&mut self, script: &str) {
        for line in script.lines().filter(|line| !line.is_empty()) {
            match (line.split_once("=>"), &Vec::from_iter(line.split_whitespace())[..]) {
                (Some((request, expected)), _) => {
                    let mut actual = String::new();
                    // Kafka may respond without records while a release is being written.
                    await_that(request, || {
                        actual = self.call(request);
                        !actual.is_empty() || expected.is_empty() || request.contains("Acks")
                    });
                    assert_eq!(actual, expected.trim(), "{request}");
                }
                (_, [member, "disconnect"]) => drop(self.members.remove(*member)),
                (_, [_, "restart"]) => {
                    self.broker.kill();
                    self.broker.start_and_wait();
                    let latest = json!({"ReplicaId": -1, "Timestamp": -1});
                    Client::connect(self.broker.port()).await_ok("ListOffsets", 7, latest);
                }
                (_, [_, "delete", offset]) => {
                    let fields = json!({"Offset": offset.parse::<i64>().expect("an offset")});
                    Client::connect(self.broker.port()).call("DeleteRecords", 2, fields).ok();
                }
                _ => panic!("unknown line: {line}"),
            }
        }
    }

    fn call(&mut self, request: &str) -> String {
        let words = Vec::from_iter(request.split_whitespace());
        let connect = || (Client::connect(self.broker.port()), 0);
        let (client, epoch) = self.members.entry(words[0].to_owned()).or_insert_with(connect);
        let mut fields = json!({"TopicId": self.topic, "MemberId": words[0], "MaxWaitMs": 20_000,
            "ShareSessionEpoch": *epoch, "MinBytes": 1, "MaxRecords": 500, "BatchSize": 500});
        *epoch += i32::from(!request.contains("ShareSessionEpoch"));
        for (name, value) in words.iter().filter_map(|word| word.split_once('=')) {
            fields[name] = value.parse().expect("a JSON value");
        }
        let batch = |it: &Value| {
            json!({"FirstOffset": it[0], "LastOffset": it[1],
                "AcknowledgeTypes": it[2]})
        };
        fields["AcknowledgementBatches"] =
            fields["Acks"].as_array().into_iter().flatten().map(batch).collect();
        let response = client.call(&format!("Share{}", words[1]), 2, fields);
        let ranges = response.all("FirstOffset").zip(response.all("LastOffset"));
        let ranges = ranges.zip(response.all("DeliveryCount"));
        let ranges = ranges.map(|((first, last), count)| format!("{first}-{last}:{count}"));
        Vec::from_iter(response.errors().into_iter().map(str::to_owned).chain(ranges)).join(" ")
    }
}

#[test]
fn sessions_locks_and_acknowledgements_follow_kafka() {
    let mut script = Script::start(&[]);
    script.produce(0, 15);
    script.run(SCRIPT);
}

#[test]
fn session_rotates_its_partitions_and_drops_forgotten_ones() {
    let mut script = Script::start(&[]);
    script.produce(0, 9);
    script.produce(1, 9);
    let one = "MaxRecords=1 ShareAcquireMode=1";
    script.run(&format!("a Fetch {one} => 0-0:1\nb Fetch {one} PartitionIndex=1 => 0-0:1"));
    let both = format!("c Fetch {one} Partitions=[{{}},{{\"PartitionIndex\":1}}]");
    let mut offsets = Vec::from_iter((0..4).map(|_| script.call(&both)));
    offsets.sort();
    assert_eq!(offsets, ["1-1:1", "1-1:1", "2-2:1", "2-2:1"]);
    let forget = format!("c Fetch {one} Topics=[] ForgottenTopicsData=[{{}}]");
    script.run(&format!("{forget} => 3-3:1\nc Fetch {one} Topics=[] => 4-4:1"));
}

#[test]
fn the_session_limit_counts_the_connections_of_all_shards() {
    let mut script =
        Script::start(&[("group.share.max.size", "1"), ("group.share.max.share.sessions", "1")]);
    script.produce(0, 1);
    script.run("a Fetch => 0-9:1");
    for member in ["b", "c", "d"] {
        let open = format!("{member} Fetch ShareSessionEpoch=0 MaxWaitMs=10");
        await_that("the session is refused", || {
            let errors = script.call(&open);
            script.call(&format!("{member} Acknowledge ShareSessionEpoch=-1"));
            errors == "SHARE_SESSION_LIMIT_REACHED"
        });
    }
    script.run("a disconnect");
    await_that("the session is free", || {
        script.call("b Fetch ShareSessionEpoch=0 MaxWaitMs=1000") == "0-9:2"
    });
}

#[test]
fn java_consumers_on_three_nodes_never_get_a_confirmed_record_again() {
    let settings = [
        ("offsets.topic.num.partitions", "1"),
        ("offsets.topic.replication.factor", "3"),
        ("share.coordinator.state.topic.num.partitions", "3"),
        ("group.share.min.record.lock.duration.ms", "1000"),
        ("group.share.record.lock.duration.ms", "2000"),
        ("group.share.min.heartbeat.interval.ms", "200"),
        ("group.share.heartbeat.interval.ms", "200"),
        ("group.share.delivery.count.limit", "10"),
    ];
    let mut cluster = Cluster::start_combined(3, &settings);
    let addresses = [1, 2, 3].map(|id| cluster.node(id).address()).join(",");
    let mut consumers = Running::start(quick_java("ShareConsumers").arg(addresses));
    consumers.wait_for("half is done");
    cluster.node(2).stop();
    consumers.finish().ok().says("every record is done");
}

/// Acquires one batch of `count` records, and accepts and rejects them in turn.
fn acknowledge_in_turn(script: &mut Script, count: usize) -> String {
    let batch = Batch { values: vec![Vec::new(); count], ..Batch::default() }.encode();
    let batch = base::hex(&batch);
    let fields = json!({"Index": 0, "Records": batch, "TransactionalId": null});
    Client::connect(script.broker.port()).await_ok("Produce", 9, fields);
    script.run(&format!("a Fetch => 0-{}:1", count - 1));
    let types = json!([1, 3].repeat(count / 2));
    script.call(&format!("a Acknowledge Acks=[[0,{},{types}]]", count - 1))
}

#[test]
fn an_acknowledgement_that_exceeds_one_state_record_is_stored() {
    let mut script = Script::start(&[]);
    assert_eq!(acknowledge_in_turn(&mut script, 60_000), "");
    script.produce(0, 1);
    script.run("a restart\nb Fetch => 60000-60009:1");
}

#[test]
fn an_acknowledgement_that_cannot_be_stored_keeps_the_delivery_counts() {
    let mut script = Script::start(&[("message.max.bytes", "2000")]);
    assert_eq!(acknowledge_in_turn(&mut script, 150), "UNKNOWN_SERVER_ERROR");
    script.run("a disconnect\nb Fetch => 0-149:2");
}
