//! A stable group of each type, named after it, with one member and its progress in `orders`.

use admin_client::requests;
use base::Uuid;
use blackbox::responses::{await_ok, call_ok};
use blackbox::wire::Batch;
use blackbox::{Broker, await_that};
use bytes::Bytes;
use client::{Client, ConfigResource};
use protocol::consumer_protocol_assignment::TopicPartition;
use protocol::describe_share_group_offsets_request::{
    DescribeShareGroupOffsetsRequestGroup, DescribeShareGroupOffsetsRequestTopic,
};
use protocol::join_group_request::JoinGroupRequestProtocol;
use protocol::offset_commit_request::OffsetCommitRequestPartition;
use protocol::offset_fetch_request::OffsetFetchRequestGroup;
use protocol::share_acknowledge_request::{
    AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch,
};
use protocol::share_fetch_request::{FetchPartition, FetchTopic};
use protocol::streams_group_heartbeat_request::{Subtopology, Topology};
use protocol::sync_group_request::SyncGroupRequestAssignment;
use protocol::{
    ConsumerGroupDescribeRequest, ConsumerGroupHeartbeatRequest, ConsumerProtocolAssignment,
    ConsumerProtocolSubscription, DescribeGroupsRequest, DescribeShareGroupOffsetsRequest,
    HeartbeatRequest, JoinGroupRequest, Message, OffsetFetchRequest, ShareAcknowledgeRequest,
    ShareFetchRequest, ShareGroupDescribeRequest, ShareGroupHeartbeatRequest, Str,
    StreamsGroupDescribeRequest, StreamsGroupHeartbeatRequest, SyncGroupRequest,
};

const TOPIC: &str = "orders";
const MEMBER: &str = "member";
/// The version of the classic consumer protocol.
const PROTOCOL_VERSION: i16 = 0;
/// Each group's committed offsets for the two partitions.
const OFFSETS: [(&str, [i64; 2]); 3] =
    [("classic", [1, 2]), ("consumer", [3, 4]), ("streams", [5, 6])];
/// The share group's acknowledgements of offsets 0 to 9: 1 accepts, 2 releases, 3 rejects.
const ACKNOWLEDGEMENTS: [i8; 10] = [1, 1, 1, 2, 3, 1, 1, 2, 2, 1];

/// The heartbeat of [`MEMBER`] of a group in an epoch, as a request of this type.
macro_rules! heartbeat {
    ($request:ident, $group:expr, $epoch:expr) => {
        $request {
            group_id: $group.into(),
            member_id: MEMBER.into(),
            member_epoch: $epoch,
            ..Default::default()
        }
    };
}

pub(super) fn write(broker: &Broker) {
    broker.client().create_topic(TOPIC, 2, &[("retention.ms", "-1")]);
    let client = &mut broker.connection();
    let batch = Batch { values: vec![b"order".to_vec(); 10], ..Batch::default() }.encode();
    for partition in [0, 1] {
        assert_eq!(client.produce(TOPIC, partition, batch.clone().into()), Ok(0));
    }
    let members = [join_classic(client), join_consumer(client), join_streams(client)];
    for ((group, offsets), (member_id, epoch)) in OFFSETS.into_iter().zip(members) {
        let partition = |(partition_index, committed_offset)| OffsetCommitRequestPartition {
            partition_index,
            committed_offset,
            committed_metadata: Some(format!("of-{group}").into()),
            ..Default::default()
        };
        let mut commit = requests::offset_commit(group, TOPIC, 0, 0);
        (commit.member_id, commit.generation_id_or_member_epoch) = (member_id, epoch);
        commit.topics[0].partitions = (0..).zip(offsets).map(partition).collect();
        call_ok(client, 9, &commit);
    }
    write_share_group(broker, client);
}

pub(super) fn check(broker: &Broker) {
    let client = &mut broker.connection();
    for (group, [first, second]) in OFFSETS {
        let groups = vec![OffsetFetchRequestGroup {
            group_id: group.into(),
            topics: None,
            ..Default::default()
        }];
        let response = await_ok(client, 9, &OffsetFetchRequest { groups, ..Default::default() });
        let [topic] = &response.groups[0].topics[..] else { panic!("{response:?}") };
        let found = topic
            .partitions
            .iter()
            .map(|it| (it.partition_index, it.committed_offset, it.metadata.as_deref()));
        let metadata = format!("of-{group}");
        assert_eq!(&*topic.name, TOPIC);
        assert_eq!(
            Vec::from_iter(found),
            [(0, first, Some(&*metadata)), (1, second, Some(&*metadata))]
        );
    }
    check_classic(client);
    check_consumer(client);
    check_share(client);
    check_streams(client);
    check_share_state(client);
}

/// The first heartbeat of a member whose topology reads these topics.
pub(crate) fn streams_join(
    group: &str,
    member: &str,
    process: &str,
    topics: &[&str],
) -> StreamsGroupHeartbeatRequest {
    let source_topics = topics.iter().map(|&topic| topic.into()).collect();
    let subtopologies =
        vec![Subtopology { subtopology_id: "0".into(), source_topics, ..Default::default() }];
    StreamsGroupHeartbeatRequest {
        group_id: group.into(),
        member_id: member.into(),
        process_id: Some(process.into()),
        rebalance_timeout_ms: 60_000,
        active_tasks: Some(Vec::new()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
        topology: Some(Topology { subtopologies, ..Default::default() }),
        ..Default::default()
    }
}

/// Returns the member id and the generation.
fn join_classic(client: &mut Client) -> (Str, i32) {
    let (name, metadata) = ("range".into(), classic_subscription());
    let join = JoinGroupRequest {
        group_id: "classic".into(),
        session_timeout_ms: 1_800_000,
        rebalance_timeout_ms: 60_000,
        protocol_type: "consumer".into(),
        protocols: vec![JoinGroupRequestProtocol { name, metadata, ..Default::default() }],
        ..Default::default()
    };
    let joined = await_ok(client, 3, &join);
    let (member_id, assignment) = (joined.member_id.clone(), classic_assignment());
    let sync = SyncGroupRequest {
        group_id: "classic".into(),
        member_id: joined.member_id.clone(),
        generation_id: joined.generation_id,
        assignments: vec![SyncGroupRequestAssignment {
            member_id,
            assignment,
            ..Default::default()
        }],
        ..Default::default()
    };
    call_ok(client, 3, &sync);
    (joined.member_id, joined.generation_id)
}

fn check_classic(client: &mut Client) {
    let describe = DescribeGroupsRequest { groups: vec!["classic".into()], ..Default::default() };
    let group = await_ok(client, 5, &describe).groups.remove(0);
    let protocol = (&*group.protocol_type, &*group.protocol_data);
    assert_eq!((&*group.group_state, protocol), ("Stable", ("consumer", "range")));
    let [member] = &group.members[..] else { panic!("{group:?}") };
    assert_eq!(member.member_metadata, classic_subscription());
    assert_eq!(member.member_assignment, classic_assignment());
    let (group_id, member_id) = ("classic".into(), member.member_id.clone());
    call_ok(
        client,
        4,
        &HeartbeatRequest { group_id, member_id, generation_id: 1, ..Default::default() },
    );
}

fn classic_subscription() -> Bytes {
    let message = ConsumerProtocolSubscription { topics: vec![TOPIC.into()], ..Default::default() };
    message.to_bytes_after(&PROTOCOL_VERSION.to_be_bytes(), PROTOCOL_VERSION).expect("encoding")
}

fn classic_assignment() -> Bytes {
    let topic =
        TopicPartition { topic: TOPIC.into(), partitions: vec![0, 1], ..Default::default() };
    let message =
        ConsumerProtocolAssignment { assigned_partitions: vec![topic], ..Default::default() };
    message.to_bytes_after(&PROTOCOL_VERSION.to_be_bytes(), PROTOCOL_VERSION).expect("encoding")
}

/// Sends heartbeats until the member has both partitions. Returns its id and epoch.
fn join_consumer(client: &mut Client) -> (Str, i32) {
    let mut request = heartbeat!(ConsumerGroupHeartbeatRequest, "consumer", 0);
    request.subscribed_topic_names = Some(vec![TOPIC.into()]);
    (request.rebalance_timeout_ms, request.topic_partitions) = (60_000, Some(Vec::new()));
    await_that("the member has its partitions", || {
        let response = await_ok(client, 1, &request);
        request = heartbeat!(ConsumerGroupHeartbeatRequest, "consumer", response.member_epoch);
        let topics = response.assignment.iter().flat_map(|it| &it.topic_partitions);
        topics.flat_map(|it| &it.partitions).eq(&[0, 1])
    });
    (request.member_id, request.member_epoch)
}

fn check_consumer(client: &mut Client) {
    let describe =
        ConsumerGroupDescribeRequest { group_ids: vec!["consumer".into()], ..Default::default() };
    let group = await_ok(client, 1, &describe).groups.remove(0);
    assert_eq!((&*group.group_state, group.group_epoch, group.assignment_epoch), ("Stable", 2, 2));
    let [member] = &group.members[..] else { panic!("{group:?}") };
    assert_eq!((&*member.member_id, member.member_epoch), (MEMBER, 2));
    for assignment in [&member.assignment, &member.target_assignment] {
        let [topic] = &assignment.topic_partitions[..] else { panic!("{member:?}") };
        assert_eq!((&*topic.topic_name, &topic.partitions[..]), (TOPIC, &[0, 1][..]));
    }
    let heartbeat = heartbeat!(ConsumerGroupHeartbeatRequest, "consumer", 2);
    assert_eq!(call_ok(client, 1, &heartbeat).member_epoch, 2, "the member keeps its epoch");
}

/// Sends heartbeats until the member has both tasks. Returns its id and epoch.
fn join_streams(client: &mut Client) -> (Str, i32) {
    let mut request = streams_join("streams", MEMBER, "process", &[TOPIC]);
    await_that("the member has its tasks", || {
        let response = await_ok(client, 1, &request);
        request = heartbeat!(StreamsGroupHeartbeatRequest, "streams", response.member_epoch);
        response.active_tasks.iter().flatten().flat_map(|it| &it.partitions).eq(&[0, 1])
    });
    (request.member_id, request.member_epoch)
}

fn check_streams(client: &mut Client) {
    let describe =
        StreamsGroupDescribeRequest { group_ids: vec!["streams".into()], ..Default::default() };
    let group = await_ok(client, 1, &describe).groups.remove(0);
    assert_eq!((&*group.group_state, group.group_epoch, group.assignment_epoch), ("Stable", 2, 2));
    let subtopologies = group.topology.iter().flat_map(|it| it.subtopologies.iter().flatten());
    let sources = subtopologies.flat_map(|it| &it.source_topics).map(|topic| &**topic);
    assert_eq!(Vec::from_iter(sources), [TOPIC]);
    let [member] = &group.members[..] else { panic!("{group:?}") };
    assert_eq!((&*member.member_id, member.member_epoch), (MEMBER, 2));
    for assignment in [&member.assignment, &member.target_assignment] {
        let [tasks] = &assignment.active_tasks[..] else { panic!("{member:?}") };
        assert_eq!(tasks.partitions, [0, 1]);
        assert!(assignment.standby_tasks.is_empty() && assignment.warmup_tasks.is_empty());
    }
    let heartbeat = heartbeat!(StreamsGroupHeartbeatRequest, "streams", 2);
    assert_eq!(call_ok(client, 1, &heartbeat).member_epoch, 2, "the member keeps its epoch");
}

fn write_share_group(broker: &Broker, client: &mut Client) {
    let reset = [("share.auto.offset.reset", Some("earliest"))];
    broker.client().alter_configs(ConfigResource::Group("share"), &reset);
    let describe = requests::describe_configs(ConfigResource::Group("share"), Some(&[reset[0].0]));
    await_that("the broker has the config", || {
        call_ok(client, 4, &describe).results[0].configs[0].value.as_deref() == reset[0].1
    });
    let mut request = heartbeat!(ShareGroupHeartbeatRequest, "share", 0);
    request.subscribed_topic_names = Some(vec![TOPIC.into()]);
    await_that("the member has its partitions", || {
        let response = await_ok(client, 1, &request);
        request = heartbeat!(ShareGroupHeartbeatRequest, "share", response.member_epoch);
        let topics = response.assignment.iter().flat_map(|it| &it.topic_partitions);
        topics.flat_map(|it| &it.partitions).eq(&[0, 1])
    });
    assert_eq!(acquire(client, 0), [(0, 9, 1)]);
    let acknowledge_types = ACKNOWLEDGEMENTS.to_vec();
    let acknowledgement_batches =
        vec![AcknowledgementBatch { last_offset: 9, acknowledge_types, ..Default::default() }];
    let partitions = vec![AcknowledgePartition { acknowledgement_batches, ..Default::default() }];
    let topic = AcknowledgeTopic { topic_id: topic_id(client), partitions, ..Default::default() };
    let acknowledge = ShareAcknowledgeRequest {
        group_id: Some("share".into()),
        member_id: Some(MEMBER.into()),
        share_session_epoch: 1,
        topics: vec![topic],
        ..Default::default()
    };
    call_ok(client, 2, &acknowledge);
}

fn check_share(client: &mut Client) {
    let describe =
        ShareGroupDescribeRequest { group_ids: vec!["share".into()], ..Default::default() };
    let group = await_ok(client, 1, &describe).groups.remove(0);
    assert_eq!((&*group.group_state, group.group_epoch, group.assignment_epoch), ("Stable", 3, 3));
    let [member] = &group.members[..] else { panic!("{group:?}") };
    assert_eq!((&*member.member_id, member.member_epoch), (MEMBER, 3));
    let [topic] = &member.assignment.topic_partitions[..] else { panic!("{member:?}") };
    assert_eq!((&*topic.topic_name, &topic.partitions[..]), (TOPIC, &[0, 1][..]));
    let heartbeat = heartbeat!(ShareGroupHeartbeatRequest, "share", 3);
    assert_eq!(call_ok(client, 1, &heartbeat).member_epoch, 3, "the member keeps its epoch");
}

fn check_share_state(client: &mut Client) {
    let (topic_name, partitions) = (TOPIC.into(), vec![0]);
    let topic =
        DescribeShareGroupOffsetsRequestTopic { topic_name, partitions, ..Default::default() };
    let (group_id, topics) = ("share".into(), Some(vec![topic]));
    let groups =
        vec![DescribeShareGroupOffsetsRequestGroup { group_id, topics, ..Default::default() }];
    let response =
        await_ok(client, 1, &DescribeShareGroupOffsetsRequest { groups, ..Default::default() });
    let [partition] = &response.groups[0].topics[0].partitions[..] else { panic!("{response:?}") };
    assert_eq!((partition.start_offset, partition.lag), (0, 3));
    // Only the released records are delivered again.
    assert_eq!(acquire(client, 0), [(3, 3, 2), (7, 8, 2)]);
    // The group's config makes an unread partition start at its earliest offset.
    assert_eq!(acquire(client, 1), [(0, 9, 1)]);
}

/// Opens a share session and acquires records of one partition. Returns the first offset, last
/// offset and delivery count of each range.
fn acquire(client: &mut Client, partition_index: i32) -> Vec<(i64, i64, i16)> {
    let partitions = vec![FetchPartition { partition_index, ..Default::default() }];
    let request = ShareFetchRequest {
        group_id: Some("share".into()),
        member_id: Some(MEMBER.into()),
        max_wait_ms: 60_000,
        min_bytes: 1,
        max_records: 100,
        batch_size: 100,
        topics: vec![FetchTopic { topic_id: topic_id(client), partitions, ..Default::default() }],
        ..Default::default()
    };
    let partitions =
        await_ok(client, 2, &request).responses.into_iter().flat_map(|it| it.partitions);
    let ranges = partitions.flat_map(|partition| partition.acquired_records);
    ranges.map(|it| (it.first_offset, it.last_offset, it.delivery_count)).collect()
}

fn topic_id(client: &mut Client) -> Uuid {
    call_ok(client, 12, &requests::metadata(TOPIC)).topics[0].topic_id
}
