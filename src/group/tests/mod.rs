//! Tests of the group state machine, run on the coordinator runtime.

mod consumer;
mod large_commits;
mod large_steps;
mod properties;
mod repetitions;
mod report;
mod rollback;
mod share;
mod slices;
mod streams;
mod transactions;
mod uncommitted;
mod world;

use base::{Offset, ProducerEpoch, ProducerId, SortedMap, Uuid};
use bytes::Bytes;
use coordinator::{KeyValue, Phase, WriteConfig};
use proptest::prelude::*;
use protocol::leave_group_request::MemberIdentity;
use protocol::offset_delete_request::{OffsetDeleteRequestPartition, OffsetDeleteRequestTopic};
use protocol::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use protocol::offset_fetch_response::OffsetFetchResponseGroup;
use protocol::{
    DeleteGroupsRequest, DescribeGroupsRequest, ErrorCode, GroupRecord, HeartbeatRequest,
    LeaveGroupRequest, LeaveGroupResponse, ListGroupsRequest, OffsetCommitResponse,
    OffsetDeleteRequest, OffsetFetchRequest, ShareGroupMetadataKey, ShareGroupMetadataValue, Str,
};
use records::{BatchBuilder, Compression, ControlKey, ControlType, NewRecord};

use self::world::{
    TOPIC, TOPIC_ID, World, commit, commit_request, durable_state, join, join_request, loading,
    protocols, records_in, sync,
};
use crate::classic::group::GroupState;
use crate::offsets::record::append_offset;
use crate::*;

/// `__consumer_offsets-0` of Apache Kafka 4.4.0 after kcat was in group `kg`, an admin client
/// reset the offsets of `simple`, and kcat was in `kg2` and committed.
const KAFKA_LOG: &[u8] = include_bytes!("../testdata/kafka-consumer-offsets.log");
const NONE: ErrorCode = ErrorCode::NONE;
const UNAVAILABLE: ErrorCode = ErrorCode::COORDINATOR_NOT_AVAILABLE;
const STORAGE_ERROR: Option<ErrorCode> = Some(ErrorCode::KAFKA_STORAGE_ERROR);

fn world() -> World {
    World::new(GroupConfig::default())
}

fn join_code(response: &GroupReply) -> ErrorCode {
    let GroupReply::Join(response) = response else { panic!("{response:?}") };
    response.error_code
}

fn heartbeat(world: &mut World, member: &str, generation: i32) -> ErrorCode {
    let request = HeartbeatRequest {
        group_id: "g".into(),
        generation_id: generation,
        member_id: member.into(),
        ..Default::default()
    };
    match world.round_trip(4, GroupRequest::Heartbeat(request)) {
        GroupReply::Heartbeat(response) => response.error_code,
        other => panic!("{other:?}"),
    }
}

fn leave(world: &mut World, version: i16, members: &[(&str, Option<&str>)]) -> LeaveGroupResponse {
    let member = |(id, instance): &(&str, Option<&str>)| MemberIdentity {
        member_id: Str::from(*id),
        group_instance_id: instance.map(Str::from),
        ..Default::default()
    };
    let request = LeaveGroupRequest {
        group_id: "g".into(),
        member_id: members[0].0.into(),
        members: if version >= 3 { members.iter().map(member).collect() } else { vec![] },
        ..Default::default()
    };
    match world.round_trip(version, GroupRequest::Leave(request)) {
        GroupReply::Leave(response) => response,
        other => panic!("{other:?}"),
    }
}

fn commit_codes(response: GroupReply) -> Vec<ErrorCode> {
    let GroupReply::Commit(OffsetCommitResponse { topics, .. }) = response else {
        panic!("{response:?}")
    };
    topics.iter().flat_map(|topic| topic.partitions.iter().map(|it| it.error_code)).collect()
}

fn fetch(world: &mut World, version: i16, group: &str, topics: Option<&[(&str, i32)]>) -> Fetched {
    let topic = |(name, partition): &(&str, i32)| OffsetFetchRequestTopics {
        name: Str::from(*name),
        topic_id: if *name == TOPIC { TOPIC_ID } else { Uuid([1; 16]) },
        partition_indexes: vec![*partition],
        ..Default::default()
    };
    let group = OffsetFetchRequestGroup {
        group_id: group.into(),
        topics: topics.map(|topics| topics.iter().map(topic).collect()),
        ..Default::default()
    };
    match world.round_trip(version, GroupRequest::Fetch { group, require_stable: true }) {
        GroupReply::Fetch(response) => fetched(&response),
        other => panic!("{other:?}"),
    }
}

type Fetched = Vec<(i32, i64, ErrorCode)>;

fn fetched(response: &OffsetFetchResponseGroup) -> Fetched {
    let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
    partitions.map(|it| (it.partition_index, it.committed_offset, it.error_code)).collect()
}

fn delete_offsets(world: &mut World, group: &str, topic: &str) -> (ErrorCode, Vec<ErrorCode>) {
    let partition = OffsetDeleteRequestPartition { partition_index: 0, ..Default::default() };
    let topic = OffsetDeleteRequestTopic {
        name: topic.into(),
        partitions: vec![partition],
        ..Default::default()
    };
    let request =
        OffsetDeleteRequest { group_id: group.into(), topics: vec![topic], ..Default::default() };
    match world.round_trip(0, GroupRequest::DeleteOffsets(request)) {
        GroupReply::DeleteOffsets(response) => {
            let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
            (response.error_code, partitions.map(|it| it.error_code).collect())
        }
        other => panic!("{other:?}"),
    }
}

fn delete(world: &mut World, group: &str) -> ErrorCode {
    let groups_names = vec![group.into(), group.into()];
    let request = DeleteGroupsRequest { groups_names, ..Default::default() };
    match world.round_trip(2, GroupRequest::Delete(request)) {
        GroupReply::Delete(response) => {
            assert_eq!(response.results.len(), 1, "a repeated group id gets one result");
            response.results[0].error_code
        }
        other => panic!("{other:?}"),
    }
}

fn describe(
    world: &mut World,
    version: i16,
    group: &str,
) -> (String, usize, ErrorCode, Option<Str>) {
    let request = DescribeGroupsRequest { groups: vec![group.into()], ..Default::default() };
    match world.round_trip(version, GroupRequest::Describe(request)) {
        GroupReply::Describe(mut response) => {
            let group = response.groups.remove(0);
            let state = group.group_state.to_string();
            (state, group.members.len(), group.error_code, group.error_message)
        }
        other => panic!("{other:?}"),
    }
}

fn list(world: &mut World, states: &[&str], types: &[&str]) -> Vec<String> {
    let texts = |texts: &[&str]| texts.iter().map(|text| Str::from(*text)).collect();
    let request = ListGroupsRequest {
        states_filter: texts(states),
        types_filter: texts(types),
        ..Default::default()
    };
    let response = world.round_trip(5, GroupRequest::List(reduce_list_filters(&request)));
    assert_eq!(response, world.round_trip(5, GroupRequest::List(request)));
    match response {
        GroupReply::List(response) => {
            response.groups.iter().map(|group| group.group_id.to_string()).collect()
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn two_members_join_one_generation_and_receive_the_leaders_assignment() {
    let mut world = world();
    let (first, first_join) = world.join_new_member("g");
    world.advance_ms(2_000);
    let (second, second_join) = world.join_new_member("g");
    world.advance_ms(1_500);
    assert!(world.responses.is_empty(), "a join extends the initial rebalance delay");
    world.advance_ms(2_600);
    let (leader, follower) = (world.joined(first_join), world.joined(second_join));
    assert_eq!((leader.generation_id, follower.generation_id), (1, 1));
    assert_eq!((&leader.leader, &follower.leader), (&first, &first));
    assert_eq!((leader.members.len(), follower.members.len()), (2, 0));
    assert_eq!(leader.protocol_name.as_deref(), Some("range"), "both members prefer it");

    let pending = world.send(5, sync("g", &second, 1, &[]));
    assert!(!world.responses.contains_key(&pending), "the leader has not assigned yet");
    assert_eq!(heartbeat(&mut world, &second, 1), NONE);
    world.is_replication_paused = true;
    let leader_sync = world.send(5, sync("g", &first, 1, &[(&first, "a"), (&second, "b")]));
    assert!(world.responses.is_empty(), "SyncGroup waits for the commit");
    world.commit_all();
    assert_eq!(world.synced(pending).assignment, "b");
    assert_eq!(world.synced(leader_sync).assignment, "a");
    let again = world.send(5, sync("g", &second, 1, &[]));
    assert_eq!(world.synced(again).assignment, "b");

    // After the second member leaves, the first must rejoin in a new generation.
    assert_eq!(leave(&mut world, 5, &[(&second, None)]).members[0].error_code, NONE);
    assert_eq!(heartbeat(&mut world, &first, 1), ErrorCode::REBALANCE_IN_PROGRESS);
    let ticket = world.send(9, join("g", &first, None));
    assert_eq!(world.joined(ticket).generation_id, 2);
    assert_eq!(heartbeat(&mut world, &second, 1), ErrorCode::UNKNOWN_MEMBER_ID);
    assert_eq!(heartbeat(&mut world, &first, 1), ErrorCode::ILLEGAL_GENERATION);
}

#[test]
fn invalid_joins_get_their_error_codes() {
    let with = |change: fn(&mut protocol::JoinGroupRequest)| {
        let mut request = join_request("g", "", None);
        change(&mut request);
        GroupRequest::Join(request)
    };
    let cases = [
        (with(|it| it.group_id = "".into()), ErrorCode::INVALID_GROUP_ID),
        (with(|it| it.group_id = " ".into()), ErrorCode::MEMBER_ID_REQUIRED),
        (with(|it| it.group_id = "x".repeat(40_000).into()), ErrorCode::INVALID_GROUP_ID),
        (with(|it| it.session_timeout_ms = 5_999), ErrorCode::INVALID_SESSION_TIMEOUT),
        (with(|it| it.session_timeout_ms = 1_800_001), ErrorCode::INVALID_SESSION_TIMEOUT),
        (with(|it| it.protocols = vec![]), ErrorCode::INCONSISTENT_GROUP_PROTOCOL),
        (with(|it| it.protocol_type = "".into()), ErrorCode::INCONSISTENT_GROUP_PROTOCOL),
        (with(|it| it.protocol_type = "connect".into()), ErrorCode::INCONSISTENT_GROUP_PROTOCOL),
        (with(|it| it.protocols = protocols(&["other"])), ErrorCode::INCONSISTENT_GROUP_PROTOCOL),
        (with(|it| it.member_id = "someone".into()), ErrorCode::UNKNOWN_MEMBER_ID),
        (with(|it| it.protocol_type = "x".repeat(32_767).into()), ErrorCode::INVALID_REQUEST),
        (
            with(|it| {
                it.member_id = "someone".into();
                it.group_instance_id = Some("i".into());
            }),
            ErrorCode::UNKNOWN_MEMBER_ID,
        ),
        (with(|_| ()), ErrorCode::MEMBER_ID_REQUIRED),
    ];
    let mut world = world();
    let empty = |it: &mut protocol::JoinGroupRequest| it.protocols = vec![];
    let response = world.round_trip(9, with(empty));
    assert_eq!(join_code(&response), ErrorCode::INCONSISTENT_GROUP_PROTOCOL, "for a new group");
    let unknown = world.round_trip(9, join("other", "someone", None));
    assert_eq!(join_code(&unknown), ErrorCode::UNKNOWN_MEMBER_ID, "the group does not exist");
    world.stable_group("g");
    for (request, code) in cases {
        let case = format!("{request:?}");
        assert_eq!(join_code(&world.round_trip(9, request)), code, "{case:.200}");
    }
    let ticket = world.send(3, join("old", "", None));
    world.advance_ms(3_000);
    assert_eq!(world.joined(ticket).generation_id, 1, "MEMBER_ID_REQUIRED needs version 4");
}

#[test]
fn a_full_group_rejects_new_members() {
    let mut world = World::new(GroupConfig { group_size_max: 1, ..Default::default() });
    let member = world.stable_group("g");
    let response = world.round_trip(9, join("g", "", None));
    assert_eq!(join_code(&response), ErrorCode::GROUP_MAX_SIZE_REACHED);
    let ticket = world.send(9, join("g", &member, None));
    assert_eq!(world.joined(ticket).generation_id, 2, "an existing member may rejoin");
}

#[test]
fn the_common_protocol_with_the_most_votes_is_selected() {
    let mut world = world();
    let preferences: [&[&str]; 3] = [&["mine", "b", "a"], &["a", "b"], &["a", "b", "other"]];
    let mut tickets = Vec::new();
    for names in preferences {
        let request = join_request("g", "", None);
        let request = protocol::JoinGroupRequest { protocols: protocols(names), ..request };
        tickets.push(world.send(3, GroupRequest::Join(request)));
    }
    world.advance_ms(20_000);
    for ticket in tickets {
        assert_eq!(world.joined(ticket).protocol_name.as_deref(), Some("a"));
    }
}

#[test]
fn a_session_expires_unless_the_member_has_a_pending_request() {
    let mut world = world();
    let member = world.stable_group("g");
    world.advance_ms(9_900);
    assert_eq!(heartbeat(&mut world, &member, 1), NONE);
    world.advance_ms(9_900);
    let (_, pending) = world.join_new_member("g");
    world.advance_ms(9_999);
    assert_eq!(describe(&mut world, 5, "g").0, "CompletingRebalance", "the first member expired");
    let joined = world.joined(pending);
    assert_eq!((joined.generation_id, joined.members.len()), (2, 1));
    world.advance_ms(100_000);
    assert_eq!(describe(&mut world, 5, "g").0, "Empty");

    // An unused pending member id does not hold up the others for longer than a session.
    let first = world.send(9, join("h", "", None));
    let id = world.joined(first).member_id;
    world.send(9, join("h", "", None));
    let pending = world.send(9, join("h", &id, None));
    world.advance_ms(30_000);
    assert_eq!(world.joined(pending).generation_id, 1);
}

#[test]
fn a_member_that_does_not_sync_is_removed() {
    let mut world = world();
    let (_, ticket) = world.join_new_member("g");
    world.advance_ms(3_000);
    let generation = world.joined(ticket).generation_id;
    for _ in 0..4 {
        world.advance_ms(5_000);
        let groups = world.coordinator.machine();
        let id = groups.groups.classic().latest()["g"].members().keys().next().cloned();
        if let Some(id) = id {
            heartbeat(&mut world, &id, generation);
        }
    }
    assert_eq!(describe(&mut world, 5, "g").0, "Empty", "the rebalance timeout is 20 seconds");
}

#[test]
fn a_rejoining_static_member_keeps_its_assignment_and_fences_its_old_member_id() {
    let mut world = world();
    let ticket = world.send(9, join("g", "", Some("i")));
    world.advance_ms(3_000);
    let old = world.joined(ticket).member_id;
    assert!(old.starts_with("i-"), "{old}");
    let ticket = world.send(5, sync("g", &old, 1, &[(&old, "all")]));
    assert_eq!(world.synced(ticket).assignment, "all");

    let ticket = world.send(9, join("g", "", Some("i")));
    let rejoined = world.joined(ticket);
    assert_eq!((rejoined.generation_id, rejoined.error_code), (1, NONE), "no rebalance");
    assert!(
        rejoined.skip_assignment
            && rejoined.leader == rejoined.member_id
            && rejoined.members.len() == 1
    );
    let new = rejoined.member_id;
    assert_ne!(new, old);
    let ticket = world.send(5, sync("g", &new, 1, &[]));
    assert_eq!(world.synced(ticket).assignment, "all", "the same assignment");
    let fenced = world.round_trip(9, join("g", &old, Some("i")));
    assert_eq!(join_code(&fenced), ErrorCode::FENCED_INSTANCE_ID);
    let mut request = commit_request("g", &old, 1, &[(TOPIC, 0, 1)]);
    request.group_instance_id = Some("i".into());
    let codes = commit_codes(world.round_trip(9, GroupRequest::Commit(request.into())));
    assert_eq!(codes, [ErrorCode::FENCED_INSTANCE_ID]);
    let live = durable_state(&world.coordinator, "g");
    assert_eq!(durable_state(&world.reloaded(), "g"), live, "the new id is in the log");

    let response = leave(&mut world, 5, &[("", Some("i")), ("", Some("i")), ("x", None)]);
    let codes: Vec<_> = response.members.iter().map(|member| member.error_code).collect();
    let unknown = ErrorCode::UNKNOWN_MEMBER_ID;
    assert_eq!(codes, [NONE, unknown, unknown]);
    assert_eq!(describe(&mut world, 5, "g").0, "Empty");
}

#[test]
fn a_zero_rebalance_timeout_does_not_cause_a_busy_loop() {
    let mut world = world();
    let mut request = join_request("g", "", Some("i"));
    request.rebalance_timeout_ms = 0;
    let first = world.send(9, GroupRequest::Join(request));
    let (other, second) = world.join_new_member("g");
    world.advance_ms(10_000);
    let id = world.joined(first).member_id;
    world.joined(second);
    world.send(5, sync("g", &id, 1, &[]));
    world.send(5, sync("g", &other, 1, &[]));
    assert_eq!(describe(&mut world, 5, "g").0, "Stable");
    // No member rejoins. The rebalance ends when the session of the static member does.
    leave(&mut world, 5, &[(&other, None)]);
    world.advance_ms(10_100);
    assert_eq!(describe(&mut world, 5, "g").0, "Empty");
}

#[test]
fn a_duplicate_instance_id_fences_the_pending_join() {
    let mut world = world();
    let first = world.send(9, join("g", "", Some("i")));
    let second = world.send(9, join("g", "", Some("i")));
    assert_eq!(world.joined(first).error_code, ErrorCode::FENCED_INSTANCE_ID);
    world.advance_ms(3_000);
    assert_eq!(world.joined(second).generation_id, 1);
}

#[test]
fn leave_group_has_per_member_errors_from_version_3() {
    let mut world = world();
    let member = world.stable_group("g");
    let response = leave(&mut world, 1, &[("unknown", None)]);
    assert_eq!((response.error_code, response.members.len()), (ErrorCode::UNKNOWN_MEMBER_ID, 0));
    assert_eq!(leave(&mut world, 2, &[(&member, None)]).error_code, NONE);
    assert_eq!(describe(&mut world, 5, "g").0, "Empty");
    let mut missing = World::new(GroupConfig::default());
    assert_eq!(leave(&mut missing, 2, &[("a", None)]).error_code, ErrorCode::UNKNOWN_MEMBER_ID);
    let response = leave(&mut missing, 3, &[("a", None), ("b", Some("i"))]);
    assert_eq!((response.error_code, response.members.len()), (NONE, 2));
    assert_eq!(response.members[1].error_code, ErrorCode::UNKNOWN_MEMBER_ID);
}

#[test]
fn invalid_syncs_get_their_error_codes() {
    let mut world = world();
    let member = world.stable_group("g");
    let typed = |kind: Option<&str>, name: Option<&str>| {
        let GroupRequest::Sync(request) = sync("g", &member, 1, &[]) else { unreachable!() };
        GroupRequest::Sync(protocol::SyncGroupRequest {
            protocol_type: kind.map(Str::from),
            protocol_name: name.map(Str::from),
            ..request
        })
    };
    let cases = [
        (sync("none", &member, 1, &[]), ErrorCode::UNKNOWN_MEMBER_ID),
        (sync("g", "unknown", 1, &[]), ErrorCode::UNKNOWN_MEMBER_ID),
        (sync("g", &member, 2, &[]), ErrorCode::ILLEGAL_GENERATION),
        (sync("", &member, 1, &[]), ErrorCode::INVALID_GROUP_ID),
        (typed(Some("connect"), None), ErrorCode::INCONSISTENT_GROUP_PROTOCOL),
        (typed(None, Some("sticky")), ErrorCode::INCONSISTENT_GROUP_PROTOCOL),
        (typed(Some("consumer"), Some("range")), NONE),
    ];
    for (request, code) in cases {
        let ticket = world.send(5, request);
        assert_eq!(world.synced(ticket).error_code, code);
    }
    world.join_new_member("g");
    let ticket = world.send(5, sync("g", &member, 1, &[]));
    assert_eq!(world.synced(ticket).error_code, ErrorCode::REBALANCE_IN_PROGRESS);
}

#[test]
fn an_oversized_assignment_fails_and_the_group_rebalances() {
    let write = WriteConfig { batch_bytes_max: 1_000, ..WriteConfig::default() };
    let mut world = World::new(GroupConfig { write, ..Default::default() });
    let (id, ticket) = world.join_new_member("g");
    world.advance_ms(3_000);
    world.joined(ticket);
    let large = "x".repeat(2_000);
    let ticket = world.send(5, sync("g", &id, 1, &[(&id, &large)]));
    assert_eq!(world.synced(ticket).error_code, ErrorCode::UNKNOWN_SERVER_ERROR);
    let ticket = world.send(9, join("g", &id, None));
    assert_eq!(world.joined(ticket).generation_id, 2);
    let ticket = world.send(5, sync("g", &id, 2, &[(&id, "small")]));
    assert_eq!(world.synced(ticket).assignment, "small");
}

#[test]
fn commits_are_validated_against_the_membership() {
    let mut world = world();
    let member = world.stable_group("g");
    let at = [(TOPIC, 0, 5)];
    let cases = [
        (9, commit("g", &member, 1, &at), NONE),
        (10, commit("g", &member, 1, &at), NONE),
        (9, commit("g", &member, 2, &at), ErrorCode::ILLEGAL_GENERATION),
        (9, commit("g", "unknown", 1, &at), ErrorCode::UNKNOWN_MEMBER_ID),
        (9, commit("g", "", -1, &at), ErrorCode::UNKNOWN_MEMBER_ID),
        (9, commit("g", &member, -1, &at), ErrorCode::ILLEGAL_GENERATION),
        (8, commit("none", &member, 1, &at), ErrorCode::ILLEGAL_GENERATION),
        (9, commit("none", &member, 1, &at), ErrorCode::GROUP_ID_NOT_FOUND),
        (2, commit("simple", "", -1, &at), NONE),
        (9, commit("g", &member, 1, &[("gone", 0, 5)]), ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
        (10, commit("g", &member, 1, &[("gone", 0, 5)]), ErrorCode::UNKNOWN_TOPIC_ID),
        (10, commit("g", &member, 1, &[(TOPIC, 2, 5)]), ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
    ];
    for (version, request, code) in cases {
        let case = format!("{request:?}");
        assert_eq!(commit_codes(world.round_trip(version, request)), [code], "{version} {case}");
    }
    let mixed = commit("g", &member, 7, &[("gone", 0, 1), (TOPIC, 0, 1)]);
    let codes = commit_codes(world.round_trip(9, mixed));
    assert_eq!(codes, [ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, ErrorCode::ILLEGAL_GENERATION]);
    let mut long = commit_request("g", &member, 1, &[(TOPIC, 0, 9), (TOPIC, 1, 6)]);
    long.topics[0].partitions[0].committed_metadata = Some("ä".repeat(4_097).into());
    long.topics[1].partitions[0].committed_metadata = Some("ä".repeat(4_096).into());
    let codes = commit_codes(world.round_trip(9, GroupRequest::Commit(long.into())));
    assert_eq!(codes, [ErrorCode::OFFSET_METADATA_TOO_LARGE, NONE]);

    world.join_new_member("g");
    assert_eq!(
        commit_codes(world.round_trip(9, commit("g", &member, 1, &[(TOPIC, 0, 8)]))),
        [NONE],
        "a member may commit during PreparingRebalance"
    );
    let ticket = world.send(9, join("g", &member, None));
    world.joined(ticket);
    let codes = commit_codes(world.round_trip(9, commit("g", &member, 2, &at)));
    assert_eq!(codes, [ErrorCode::REBALANCE_IN_PROGRESS]);
    assert_eq!(fetch(&mut world, 8, "g", Some(&[(TOPIC, 0)])), [(0, 8, NONE)]);
}

#[test]
fn a_commit_renews_the_session() {
    let mut world = world();
    let member = world.stable_group("g");
    for _ in 0..3 {
        world.advance_ms(9_000);
        let codes = commit_codes(world.round_trip(9, commit("g", &member, 1, &[(TOPIC, 0, 5)])));
        assert_eq!(codes, [NONE]);
    }
}

#[test]
fn offset_fetch_returns_committed_offsets_by_topic_name_or_id() {
    let mut world = world();
    world.round_trip(9, commit("s", "", -1, &[(TOPIC, 0, 5), (TOPIC, 1, 6)]));
    assert_eq!(fetch(&mut world, 8, "s", None), [(0, 5, NONE), (1, 6, NONE)]);
    assert_eq!(fetch(&mut world, 10, "s", None), [(0, 5, NONE), (1, 6, NONE)]);
    let requested: &[(&str, i32)] = &[(TOPIC, 0), ("gone", 3), (TOPIC, 9)];
    let found = fetch(&mut world, 9, "s", Some(requested));
    assert_eq!(found, [(0, 5, NONE), (3, -1, NONE), (9, -1, NONE)]);
    let found = fetch(&mut world, 10, "s", Some(requested));
    assert_eq!(found, [(0, 5, NONE), (3, -1, ErrorCode::UNKNOWN_TOPIC_ID), (9, -1, NONE)]);
    assert_eq!(fetch(&mut world, 8, "none", Some(&[(TOPIC, 0)])), [(0, -1, NONE)]);
    assert_eq!(fetch(&mut world, 8, "none", None), []);

    // An in-flight offset is not read before it is committed.
    world.is_replication_paused = true;
    let commit_ticket = world.send(9, commit("s", "", -1, &[(TOPIC, 0, 7)]));
    assert_eq!(fetch(&mut world, 8, "s", None)[0], (0, 5, NONE));
    assert!(world.responses.is_empty());
    world.commit_all();
    assert_eq!(commit_codes(world.response(commit_ticket)), [NONE]);
    assert_eq!(fetch(&mut world, 8, "s", None)[0], (0, 7, NONE));
}

#[test]
fn offset_fetch_by_id_ignores_offsets_from_before_a_topic_was_recreated() {
    let mut world = world();
    world.round_trip(9, commit("s", "", -1, &[(TOPIC, 0, 5)]));
    let again = Uuid([8; 16]);
    let topic = protocol::RemoveTopicRecord { topic_id: TOPIC_ID, ..Default::default() };
    world.image.replay(&topic.into()).unwrap();
    let topic = protocol::TopicRecord { name: TOPIC.into(), topic_id: again, ..Default::default() };
    world.image.replay(&topic.into()).unwrap();
    world.restart();
    let topic = OffsetFetchRequestTopics {
        topic_id: again,
        partition_indexes: vec![0],
        ..Default::default()
    };
    let group = OffsetFetchRequestGroup {
        group_id: "s".into(),
        topics: Some(vec![topic]),
        ..Default::default()
    };
    let response = world.round_trip(10, GroupRequest::Fetch { group, require_stable: false });
    let GroupReply::Fetch(response) = response else { panic!() };
    assert_eq!(fetched(&response), [(0, -1, NONE)]);
    assert_eq!(fetch(&mut world, 9, "s", Some(&[(TOPIC, 0)])), [(0, 5, NONE)]);
}

#[test]
fn offsets_and_groups_expire() {
    let day = 24 * 3_600_000;
    let config = GroupConfig { offsets_retention_ms: day, ..Default::default() };
    let mut world = World::new(config);
    // A simple group's retention starts at each commit. Old clients can set its length.
    world.round_trip(9, commit("simple", "", -1, &[(TOPIC, 0, 5)]));
    let mut short = commit_request("short", "", -1, &[(TOPIC, 0, 5)]);
    short.retention_time_ms = 60_000;
    world.round_trip(4, GroupRequest::Commit(short.into()));
    // The retention of a group with members starts when it becomes empty.
    let member = world.stable_group("g");
    world.round_trip(9, commit("g", &member, 1, &[(TOPIC, 0, 5)]));
    leave(&mut world, 5, &[(&member, None)]);

    world.advance_ms(601_000);
    assert_eq!(list(&mut world, &[], &[]), ["g", "simple"]);
    world.advance_ms(day / 2);
    world.round_trip(9, commit("simple", "", -1, &[(TOPIC, 1, 6)]));
    world.advance_ms(day / 2 + 600_000);
    assert_eq!(list(&mut world, &[], &[]), ["simple"]);
    assert_eq!(fetch(&mut world, 8, "simple", None), [(1, 6, NONE)]);
    world.advance_ms(day);
    assert_eq!(list(&mut world, &[], &[]), [""; 0]);
    world.restart();
    assert_eq!(list(&mut world, &[], &[]), [""; 0], "tombstones were written");
    assert_eq!(fetch(&mut world, 8, "g", None), []);
}

#[test]
fn offsets_of_subscribed_topics_do_not_expire() {
    let config = GroupConfig { offsets_retention_ms: 1_000_000, ..Default::default() };
    let mut world = World::new(config);
    let member = world.stable_group("g");
    world.round_trip(9, commit("g", &member, 1, &[(TOPIC, 0, 5)]));
    for _ in 0..500 {
        world.advance_ms(9_000);
        assert_eq!(heartbeat(&mut world, &member, 1), NONE);
    }
    assert_eq!(fetch(&mut world, 8, "g", None), [(0, 5, NONE)]);
}

#[test]
fn deleting_a_topic_deletes_its_offsets() {
    let mut world = world();
    world.round_trip(9, commit("s", "", -1, &[(TOPIC, 0, 5), (TOPIC, 1, 6)]));
    consumer::add_topic(&mut world, "other", u128::from_be_bytes([1; 16]), 1);
    world.restart();
    world.round_trip(9, commit("s", "", -1, &[("other", 0, 7)]));
    world.delete_topic();
    assert_eq!(fetch(&mut world, 8, "s", None), [(0, 7, NONE)]);
    world.restart();
    assert_eq!(fetch(&mut world, 8, "s", None), [(0, 7, NONE)]);
}

#[test]
fn groups_are_listed_described_and_deleted() {
    let mut world = world();
    let member = world.stable_group("g");
    world.round_trip(9, commit("g", &member, 1, &[(TOPIC, 0, 5)]));
    world.round_trip(9, commit("simple", "", -1, &[(TOPIC, 0, 5)]));
    let not_found = ErrorCode::GROUP_ID_NOT_FOUND;
    assert_eq!(list(&mut world, &[], &[]), ["g", "simple"]);
    assert_eq!(list(&mut world, &[" stable", "Dead"], &["CLASSIC"]), ["g"]);
    assert_eq!(list(&mut world, &["empty"], &[]), ["simple"]);
    assert_eq!(list(&mut world, &[], &["consumer"]), [""; 0]);
    assert_eq!(describe(&mut world, 6, "g"), ("Stable".into(), 1, NONE, None));
    assert_eq!(describe(&mut world, 5, "no"), ("Dead".into(), 0, NONE, None));
    let missing = Some("group 'no' does not exist".into());
    assert_eq!(describe(&mut world, 6, "no"), ("Dead".into(), 0, not_found, missing));

    assert_eq!(delete(&mut world, "g"), ErrorCode::NON_EMPTY_GROUP);
    assert_eq!(delete(&mut world, "no"), not_found);
    let subscribed = ErrorCode::GROUP_SUBSCRIBED_TO_TOPIC;
    assert_eq!(delete_offsets(&mut world, "g", TOPIC), (NONE, vec![subscribed]));
    let unknown = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
    assert_eq!(delete_offsets(&mut world, "g", "gone"), (NONE, vec![unknown]));
    assert_eq!(delete_offsets(&mut world, "no", TOPIC), (not_found, vec![]));
    assert_eq!(delete_offsets(&mut world, "no", "gone"), (not_found, vec![]));
    assert_eq!(delete_offsets(&mut world, "", TOPIC), (ErrorCode::INVALID_GROUP_ID, vec![]));
    assert_eq!(delete_offsets(&mut world, "simple", TOPIC), (NONE, vec![NONE]));
    assert_eq!(fetch(&mut world, 8, "simple", None), []);

    leave(&mut world, 5, &[(&member, None)]);
    assert_eq!(delete(&mut world, "g"), NONE);
    assert_eq!(fetch(&mut world, 8, "g", None), []);
    world.restart();
    assert_eq!(fetch(&mut world, 8, "g", None), [], "the offsets were deleted with the group");
    assert_eq!(list(&mut world, &[], &[]), ["simple"]);
}

#[test]
fn offset_delete_fails_for_a_non_empty_group_of_another_protocol_type() {
    let mut world = world();
    let mut request = join_request("g", "", None);
    request.protocol_type = "connect".into();
    let ticket = world.send(3, GroupRequest::Join(request));
    world.advance_ms(3_000);
    world.joined(ticket);
    assert_eq!(delete_offsets(&mut world, "g", TOPIC).0, ErrorCode::NON_EMPTY_GROUP);
}

#[test]
fn requests_fail_during_a_load_and_after_an_unload() {
    let mut world = world();
    let mut coordinator = loading(&GroupConfig::default(), &metadata::Image::default(), 1);
    assert_eq!(coordinator.phase(), Phase::Loading);
    std::mem::swap(&mut world.coordinator, &mut coordinator);
    let loading = ErrorCode::COORDINATOR_LOAD_IN_PROGRESS;
    assert_eq!(join_code(&world.round_trip(9, join("g", "", None))), loading);
    assert_eq!(heartbeat(&mut world, "m", 1), NONE, "a load does not force a rejoin");
    assert_eq!(commit_codes(world.round_trip(9, commit("g", "m", 1, &[(TOPIC, 0, 1)]))), [loading]);
    let group = OffsetFetchRequestGroup {
        group_id: "g".into(),
        topics: Some(vec![OffsetFetchRequestTopics {
            name: TOPIC.into(),
            partition_indexes: vec![4],
            ..Default::default()
        }]),
        ..Default::default()
    };
    let request = GroupRequest::Fetch { group, require_stable: false };
    let GroupReply::Fetch(response) = world.round_trip(1, request.clone()) else { panic!() };
    assert_eq!(fetched(&response), [(4, -1, loading)], "version 1 has per-partition errors");
    let GroupReply::Fetch(response) = world.round_trip(2, request) else { panic!() };
    assert_eq!((response.error_code, response.topics.len()), (loading, 0));

    std::mem::swap(&mut world.coordinator, &mut coordinator);
    let (_, pending) = world.join_new_member("g");
    let now = world.now();
    world.coordinator.unload(now);
    world.pump();
    assert_eq!(world.joined(pending).error_code, ErrorCode::NOT_COORDINATOR);
    assert_eq!(join_code(&world.round_trip(9, join("g", "", None))), ErrorCode::NOT_COORDINATOR);
}

#[test]
fn a_log_written_by_kafka_is_loaded() {
    let mut coordinator = loading(&GroupConfig::default(), &metadata::Image::default(), 1);
    coordinator.load(Bytes::from_static(KAFKA_LOG)).unwrap();
    let groups = coordinator.machine();
    let names: Vec<&str> = groups.groups.classic().latest().keys().map(|name| &**name).collect();
    assert_eq!(names, ["kg2", "simple"], "kg had no offsets and expired");
    let kg2 = &groups.groups.classic().latest()["kg2"];
    assert_eq!((kg2.state, kg2.generation), (GroupState::Empty, 2));
    assert_eq!(kg2.protocol_type.as_deref(), Some("consumer"));
    let store = groups.offsets.store();
    let offsets: SortedMap<i32, i64> =
        store.of("kg2").unwrap().iter().map(|(key, it)| (key.1, it.offset)).collect();
    assert_eq!(offsets, SortedMap::from([(0, 2), (1, 3)]));
    assert!(store.of("simple").unwrap().values().all(|it| !it.topic_id.is_zero()));
}

/// A record as text, with fixed values for ids, timestamps and client-specific fields.
fn normalized(record: (i16, Option<i16>, GroupRecord)) -> String {
    let (kind, version, mut record) = record;
    match &mut record {
        GroupRecord::GroupMetadata(key, Some(value)) => {
            key.group = "g".into();
            assert!(value.current_state_timestamp > 0);
            value.current_state_timestamp = 0;
            value.leader = value.leader.take().map(|_| "leader".into());
            for member in &mut value.members {
                assert_eq!(member.client_host, "/127.0.0.1");
                (member.member_id, member.client_id) = ("member".into(), "client".into());
                (member.rebalance_timeout, member.session_timeout) = (0, 0);
                (member.subscription, member.assignment) = (Bytes::new(), Bytes::new());
            }
        }
        GroupRecord::OffsetCommit(key, Some(value)) => {
            key.group = "g".into();
            assert!(value.commit_timestamp > 0 && !value.topic_id.is_zero());
            (value.commit_timestamp, value.topic_id) = (0, Uuid::ZERO);
            (value.offset, value.metadata) = (0, Str::new());
        }
        other => panic!("{other:?}"),
    }
    format!("{kind} {version:?} {record:?}")
}

#[test]
fn written_records_match_those_of_kafka() {
    let of_kg2 = |record: &(i16, Option<i16>, GroupRecord)| match &record.2 {
        GroupRecord::GroupMetadata(key, _) => key.group == "kg2",
        GroupRecord::OffsetCommit(key, _) => key.group == "kg2",
        _ => false,
    };
    let from_kafka = records_in(KAFKA_LOG).into_iter().filter(of_kg2);
    let from_kafka: Vec<String> = from_kafka.map(normalized).collect();
    let mut world = world();
    let member = world.stable_group("g");
    world.round_trip(7, commit("g", &member, 1, &[(TOPIC, 0, 2), (TOPIC, 1, 3)]));
    leave(&mut world, 1, &[(&member, None)]);
    let ours: Vec<String> = world.records().into_iter().map(normalized).collect();
    assert_eq!(ours, from_kafka);
}

fn batch(offset: i64, producer: Option<i64>, records: &[KeyValue]) -> Bytes {
    let mut batch = BatchBuilder::new(Offset(offset), Compression::None);
    if let Some(producer) = producer {
        batch = batch.producer(ProducerId(producer), ProducerEpoch(0), -1).transactional();
    }
    for record in records {
        let value = record.value.as_deref();
        batch.append(&NewRecord { key: Some(&record.key), value, ..Default::default() });
    }
    batch.build().bytes().clone()
}

fn marker(offset: i64, producer: i64, kind: ControlType) -> Bytes {
    let mut batch = BatchBuilder::new(Offset(offset), Compression::None)
        .producer(ProducerId(producer), ProducerEpoch(0), -1)
        .transactional()
        .control();
    let (key, value) = (ControlKey::new(kind).write(), records::end_transaction_marker(0));
    batch.append(&NewRecord { key: Some(&key), value: Some(&value), ..Default::default() });
    batch.build().bytes().clone()
}

fn offset_record(group: &str, partition: i32, offset: i64) -> KeyValue {
    let committed = crate::offsets::store::OffsetAndMetadata {
        offset,
        leader_epoch: -1,
        metadata: Str::new(),
        commit_timestamp_ms: 1_000_000,
        expire_timestamp_ms: None,
        topic_id: Uuid::ZERO,
    };
    let mut buffer = Vec::new();
    let span = append_offset(&mut buffer, &group.into(), &(TOPIC.into(), partition), &committed);
    let (key, value) = span.unwrap().slices(&buffer);
    KeyValue { key: Bytes::copy_from_slice(key), value: value.map(Bytes::copy_from_slice) }
}

#[test]
fn transactional_offsets_apply_at_the_commit_marker() {
    let mut world = world();
    let log = [
        batch(0, Some(1), &[offset_record("s", 0, 10)]),
        batch(1, Some(2), &[offset_record("s", 1, 11)]),
        batch(2, Some(3), &[offset_record("s", 0, 12)]),
        batch(3, None, &[offset_record("s", 0, 13)]),
        marker(4, 1, ControlType::Commit),
        marker(5, 2, ControlType::Abort),
        batch(6, Some(4), &[offset_record("s", 1, 14)]),
        marker(7, 4, ControlType::Commit),
        batch(8, Some(5), &[offset_record("s", 0, 15)]),
    ];
    world.log = log.concat();
    world.end = 9;
    world.restart();
    let unstable = ErrorCode::UNSTABLE_OFFSET_COMMIT;
    let found = fetch(&mut world, 8, "s", None);
    assert_eq!(found, [(0, -1, unstable), (1, 14, NONE)], "producers 3 and 5 are open");
    let group =
        OffsetFetchRequestGroup { group_id: "s".into(), topics: None, ..Default::default() };
    let GroupReply::Fetch(response) =
        world.round_trip(8, GroupRequest::Fetch { group, require_stable: false })
    else {
        panic!()
    };
    assert_eq!(fetched(&response)[0], (0, 13, NONE), "the later plain commit wins");
}

#[test]
fn records_of_unknown_types_are_reported_and_kept() {
    let unknown = KeyValue {
        key: Bytes::from_static(&[0x40, 0, 9]),
        value: Some(Bytes::from_static(&[1, 2, 3])),
    };
    let mut world = world();
    (world.log, world.end) = (batch(0, None, &[unknown]).to_vec(), 1);
    world.restart();
    let skipped_records = world.coordinator.machine().skipped_records();
    assert_eq!(skipped_records.as_deref(), Some("records of unknown types: 1"));
    world.advance_ms(30 * 24 * 3_600_000);
    assert_eq!(world.end, 1, "no tombstone is written");
}

#[test]
fn a_corrupt_record_fails_the_load() {
    let mut coordinator = loading(&GroupConfig::default(), &metadata::Image::default(), 1);
    let record = KeyValue { key: Bytes::from_static(&[0, 1, 0]), value: None };
    assert!(coordinator.load(batch(0, None, &[record])).is_err());
}

#[test]
fn group_ids_map_to_the_same_partitions_as_in_kafka() {
    // Computed as `abs("…".hashCode()) % 50` in Java; the last hash is the smallest integer.
    let cases = [("", 0), ("g", 3), ("test-group", 12), ("ä€😀", 1), ("polygenelubricants", 0)];
    for (group, partition) in cases {
        assert_eq!(coordinator_partition(group, 50), partition, "{group}");
    }
    let groups = ["g".into(), "".into(), "g".into()];
    let expected = SortedMap::from([(0, vec!["".into()]), (3, vec!["g".into()])]);
    assert_eq!(by_partition(&groups, 50), expected);
}

#[test]
fn offset_fetch_is_split_by_group_and_its_responses_are_merged() {
    let old = OffsetFetchRequest { group_id: "g".into(), topics: None, ..Default::default() };
    let groups = split_offset_fetch(old, 7);
    assert_eq!((groups.len(), &*groups[0].group_id, &groups[0].topics), (1, "g", &None));
    let mut world = world();
    world.round_trip(9, commit("g", "", -1, &[(TOPIC, 0, 5)]));
    let request = GroupRequest::Fetch { group: groups[0].clone(), require_stable: false };
    let GroupReply::Fetch(response) = world.round_trip(7, request) else { panic!() };
    let joined = join_offset_fetch(7, vec![response.clone()]);
    assert_eq!(joined.topics[0].partitions[0].committed_offset, 5);
    assert_eq!(joined.groups.len(), 0);
    assert_eq!(join_offset_fetch(8, vec![response]).groups.len(), 1);
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..Default::default() })]

    #[test]
    fn hostile_requests_get_a_response(
        group in ".{0,3}", member in ".{0,3}", instance in proptest::option::of(".{0,3}"),
        session: i32, rebalance: i32, generation: i32, version in 0_i16..10,
    ) {
        let mut world = World::new(GroupConfig {
            session_timeout_ms_min: 0,
            session_timeout_ms_max: i32::MAX,
            ..Default::default()
        });
        let mut request = join_request(&group, &member, instance.as_deref());
        request.session_timeout_ms = session;
        request.rebalance_timeout_ms = rebalance;
        world.send(version, GroupRequest::Join(request));
        world.send(version.min(5), sync(&group, &member, generation, &[]));
        world.send(version.max(2), commit(&group, &member, generation, &[(TOPIC, generation, 5)]));
        world.advance_ms(1_000_000);
        world.restart();
        prop_assert_eq!(world.responses.len() as u64, world.sent());
    }
}
