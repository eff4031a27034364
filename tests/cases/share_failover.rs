//! Share groups and their dead letters while coordinators and leaders fail.

use std::collections::BTreeSet;

use blackbox::{Broker, Cluster, Running, Target, await_that, kcat, target};
use serde_json::json;

use crate::acls::fixture::Client;

const NODES: [i32; 3] = [1, 2, 3];
const SETTINGS: [(&str, &str); 13] = [
    ("offsets.topic.num.partitions", "1"),
    ("offsets.topic.replication.factor", "3"),
    ("default.replication.factor", "3"),
    ("share.coordinator.state.topic.num.partitions", "3"),
    ("share.coordinator.snapshot.update.records.per.snapshot", "3"),
    ("share.coordinator.state.topic.prune.interval.ms", "300"),
    ("share.coordinator.cold.partition.snapshot.interval.ms", "500"),
    ("errors.deadletterqueue.auto.create.topics.enable", "true"),
    ("auto.create.topics.enable", "false"),
    ("broker.session.timeout.ms", "3000"),
    ("broker.heartbeat.interval.ms", "300"),
    ("group.share.min.heartbeat.interval.ms", "200"),
    ("group.share.heartbeat.interval.ms", "200"),
];
const EARLIEST: (&str, &str) = ("share.auto.offset.reset", "earliest");

#[test]
fn share_groups_survive_the_loss_of_each_node() {
    kill_each_node([target(); 3]);
}

mod campaign {
    use super::*;

    /// Each program stores state and dead letters for the other.
    #[test]
    #[ignore = "a campaign"]
    fn mixed_share_failover() {
        kill_each_node([target(), Target::Kafka, target()]);
    }
}

/// One group accepts every record and one rejects it. Each round has a record for each partition.
fn kill_each_node(programs: [Target; 3]) {
    let mut cluster = Cluster::prepare_combined(3, &SETTINGS);
    NODES.into_iter().zip(programs).for_each(|(id, program)| cluster.node(id).set_program(program));
    cluster.start_all();
    let mut admin = Client::connect(cluster.node(1).port());
    admin.await_ok("CreateTopics", 7, json!({"NumPartitions": 3, "ReplicationFactor": 3}));
    configure(&mut admin, "accepts", &[EARLIEST]);
    let dead_letters = [
        EARLIEST,
        ("errors.deadletterqueue.topic.name", "dlq.t"),
        ("errors.deadletterqueue.copy.record.enable", "true"),
    ];
    configure(&mut admin, "rejects", &dead_letters);
    let consumers = ["accepts", "rejects --reject"].map(|options| {
        let line = format!("console-share-consumer --topic t --group {options}");
        Running::start(&mut cluster.node(1).kafka_command(&line))
    });

    run_round(&mut cluster, &NODES, 0);
    for id in NODES {
        cluster.node(id).kill();
        run_round(&mut cluster, &[id % 3 + 1, (id + 1) % 3 + 1], id);
        cluster.node(id).start_again();
        await_full_isrs(cluster.node(id));
    }

    let places = || (0..=3).flat_map(|round| (0..3).map(move |partition| (round, partition)));
    for consumer in consumers {
        let output = consumer.stop();
        let values = || output.stdout.lines().filter(|line| line.starts_with('r'));
        let expected = places().map(|(round, partition)| format!("r{round}p{partition}"));
        assert_eq!(BTreeSet::from_iter(values().map(str::to_owned)), expected.collect());
        assert!(values().is_sorted_by_key(|value| &value[..2]), "a redelivery: {output}");
    }
    let letters = Running::start(&mut kcat(cluster.node(1), r"-C -t dlq.t -e -f %s:%h\n")).finish();
    let letters = letters.ok().stdout;
    let prefixes = letters.lines().filter_map(|it| it.split_once(",__dlq.errors.delivery.count="));
    let expected = places().map(|(round, partition)| {
        format!(
            "r{round}p{partition}:__dlq.errors.topic=t,__dlq.errors.partition={partition},\
             __dlq.errors.offset={round},__dlq.errors.group=rejects"
        )
    });
    assert_eq!(BTreeSet::from_iter(prefixes.map(|it| it.0.to_owned())), expected.collect());
}

fn configure(admin: &mut Client, group: &str, configs: &[(&str, &str)]) {
    let configs = configs.iter().map(|(name, value)| json!({"Name": name, "Value": value}));
    let fields =
        json!({"ResourceType": 32, "ResourceName": group, "Configs": Vec::from_iter(configs)});
    admin.await_ok("IncrementalAlterConfigs", 1, fields);
}

/// Produces the round's records and waits until both groups have durably passed them.
fn run_round(cluster: &mut Cluster, alive: &[i32], round: i32) {
    for partition in 0..3 {
        let line = format!("-P -t t -p {partition} -X enable.idempotence=true");
        let value = format!("r{round}p{partition}\n");
        Running::start_with_input(&mut kcat(cluster.node(alive[0]), &line), &value).finish().ok();
    }
    let mut clients =
        Vec::from_iter(alive.iter().map(|id| Client::connect(cluster.node(*id).port())));
    for group in ["accepts", "rejects"] {
        let fields = json!({"GroupId": group, "TopicName": "t", "Partitions": [0, 1, 2]});
        await_that(&format!("the group {group} finishes round {round}"), || {
            clients.iter_mut().any(|client| {
                let response = client.call("DescribeShareGroupOffsets", 1, fields.clone());
                let lags = response.all("Lag").filter(|lag| **lag == 0).count();
                lags == 3 && response.errors().is_empty()
            })
        });
    }
}

fn await_full_isrs(node: &Broker) {
    let mut client = Client::connect(node.port());
    await_that("every replica is in sync", || {
        let response = client.call("Metadata", 12, json!({"Topics": null}));
        let replicas = response.all("ReplicaNodes").count();
        replicas > 0 && replicas == response.all("IsrNodes").count()
    });
}
