//! Share groups and their dead letters while coordinators and leaders fail.

use std::collections::BTreeSet;

use blackbox::{Cluster, Running, Target, await_that, kcat, target};
use client::ConfigResource;
use protocol::{DescribeShareGroupOffsetsRequest, ErrorCode};

use crate::share_membership::offsets_of_group;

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
const EARLIEST: (&str, Option<&str>) = ("share.auto.offset.reset", Some("earliest"));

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
    let admin = cluster.client();
    admin.await_brokers(3);
    admin.create_replicated_topic("t", 3, 3, &[]);
    admin.alter_configs(ConfigResource::Group("accepts"), &[EARLIEST]);
    let dead_letters = [
        EARLIEST,
        ("errors.deadletterqueue.topic.name", Some("dlq.t")),
        ("errors.deadletterqueue.copy.record.enable", Some("true")),
    ];
    admin.alter_configs(ConfigResource::Group("rejects"), &dead_letters);
    let consumers = ["accepts", "rejects --reject"].map(|options| {
        let line = format!("console-share-consumer --topic t --group {options}");
        Running::start(&mut cluster.node(1).kafka_command(&line))
    });

    run_round(&mut cluster, &NODES, 0);
    for id in NODES {
        cluster.node(id).kill();
        run_round(&mut cluster, &[id % 3 + 1, (id + 1) % 3 + 1], id);
        cluster.node(id).start_and_wait();
        cluster.node(id).client().await_full_isrs();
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

/// Produces the round's records and waits until both groups have durably passed them.
fn run_round(cluster: &mut Cluster, alive: &[i32], round: i32) {
    for partition in 0..3 {
        let line = format!("-P -t t -p {partition} -X enable.idempotence=true");
        let value = format!("r{round}p{partition}\n");
        Running::start_with_input(&mut kcat(cluster.node(alive[0]), &line), &value).finish().ok();
    }
    let clients = Vec::from_iter(alive.iter().map(|id| cluster.node(*id).client()));
    for group in ["accepts", "rejects"] {
        let groups = vec![offsets_of_group(group, vec![0, 1, 2])];
        let request = DescribeShareGroupOffsetsRequest { groups, ..Default::default() };
        await_that(&format!("the group {group} finishes round {round}"), || {
            clients.iter().any(|client| {
                let group = &client.on_any(|it| it.call_at(1, &request)).groups[0];
                let partitions = group.topics.iter().flat_map(|topic| &topic.partitions);
                let done = partitions.filter(|it| it.lag == 0 && it.error_code == ErrorCode::NONE);
                group.error_code == ErrorCode::NONE && done.count() == 3
            })
        });
    }
}
