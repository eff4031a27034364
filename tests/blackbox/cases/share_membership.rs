//! The membership of share groups (KIP-932) and the administration of their offsets.

use admin_client::SessionAdmin;
use blackbox::{Broker, Cluster};
use client::succeeded;
use protocol::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use protocol::describe_share_group_offsets_request::{
    DescribeShareGroupOffsetsRequestGroup, DescribeShareGroupOffsetsRequestTopic,
};
use protocol::{AlterShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequest};

use crate::consumer_groups::{SCRIPT_SETTINGS, run_script_of};

#[test]
fn responses_match_kafka() {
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
fn huge_offsets_request_gets_a_complete_response() {
    let broker = Broker::start(&[
        ("offsets.topic.num.partitions", "1"),
        ("share.coordinator.state.topic.num.partitions", "1"),
        ("share.coordinator.state.topic.replication.factor", "1"),
    ]);
    let client = broker.client();
    client.create_topic("t", 1, &[]);
    let partitions =
        vec![AlterShareGroupOffsetsRequestPartition { start_offset: 7, ..Default::default() }];
    let topics = vec![AlterShareGroupOffsetsRequestTopic {
        topic_name: "t".into(),
        partitions,
        ..Default::default()
    }];
    let alter =
        AlterShareGroupOffsetsRequest { group_id: "z".into(), topics, ..Default::default() };
    client.on_coordinator("z", |coordinator| {
        let response = coordinator.call_at(0, &alter)?;
        succeeded("the group", response.error_code)?;
        succeeded("the partition", response.responses[0].partitions[0].error_code)
    });
    let small = (0..3_000).map(|id| offsets_of_group(&id.to_string(), vec![0]));
    let groups = small.chain([offsets_of_group("z", vec![0; 70_000])]).collect();
    let request = DescribeShareGroupOffsetsRequest { groups, ..Default::default() };
    let mut coordinator = client.retry("connect", |cluster| cluster.coordinator("z"));
    let groups = coordinator.call_at(0, &request).expect("a response").groups;
    let partitions = || groups.iter().flat_map(|it| &it.topics).flat_map(|it| &it.partitions);
    let codes = groups.iter().map(|it| it.error_code).chain(partitions().map(|it| it.error_code));
    let errors = codes.filter(|code| code.is_error()).count();
    let count = |offset: i64| partitions().filter(|it| it.start_offset == offset).count();
    assert_eq!((errors, count(-1), count(7)), (0, 3_000, 70_000));
}

/// The request entry for a group's offsets in these partitions of the topic `t`.
pub(crate) fn offsets_of_group(
    group: &str,
    partitions: Vec<i32>,
) -> DescribeShareGroupOffsetsRequestGroup {
    let topic = DescribeShareGroupOffsetsRequestTopic {
        topic_name: "t".into(),
        partitions,
        ..Default::default()
    };
    DescribeShareGroupOffsetsRequestGroup {
        group_id: group.into(),
        topics: Some(vec![topic]),
        ..Default::default()
    }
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
    let client = broker.client();
    client.await_brokers(3);
    client.create_assigned_topic("t", &[&[1, 2, 3], &[2, 3, 1], &[3, 1, 2]], &[]);
    for (partition, count) in [(0, 2), (1, 3), (2, 4)] {
        client.produce("t", partition, &vec!["x"; count]);
    }
    broker.tool("share-groups --reset-offsets --group g --topic t --to-offset 1 --execute").ok();
    broker.tool("share-groups --describe --group g").ok().prints(
        "*\nGROUP * TOPIC * PARTITION * START-OFFSET * LAG\n\
         g * t * 0 * 1 * 1\n\
         g * t * 1 * 1 * 2\n\
         g * t * 2 * 1 * 3",
    );
    broker.tool("groups --list").ok().prints("GROUP * TYPE * PROTOCOL*\ng * Share * share*");
    broker.tool("share-groups --delete --group g").ok().says("successful");
}
