//! The membership of share groups (KIP-932) and the administration of their offsets.

use blackbox::{Broker, Cluster, Running, kcat};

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
