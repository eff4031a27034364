//! Tests of share groups. The black-box tests compare single responses with Kafka's; these cover
//! time, failures of the log and of the share coordinator, and stored records.

mod assignor;
mod stored;

use protocol::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use protocol::delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic;
use protocol::share_group_describe_response::DescribedGroup;
use protocol::{
    AlterShareGroupOffsetsRequest, DeleteShareGroupOffsetsRequest,
    ShareGroupHeartbeatRequest as Request, ShareGroupHeartbeatResponse as Response,
};
use share_state::{Operation, State};

use super::consumer::{add_partitions, add_topic, set_config};
use super::*;

fn world() -> World {
    let mut config = GroupConfig::default();
    config.share.assignment_interval.default_ms = 0;
    World::new(config)
}

fn request(member: &str, member_epoch: i32, topics: &[&str]) -> GroupRequest {
    GroupRequest::Share(ShareRequest::Heartbeat(Request {
        group_id: "g".into(),
        member_id: member.into(),
        member_epoch,
        subscribed_topic_names: Some(topics.iter().copied().map(Str::from).collect()),
        ..Default::default()
    }))
}

fn send(world: &mut World, member: &str, epoch: i32, topics: &[&str]) -> Response {
    let reply = world.round_trip(1, request(member, epoch, topics));
    let GroupReply::Share(ShareReply::Heartbeat(response)) = reply else { panic!() };
    response
}

/// The new epoch and assignment.
#[track_caller]
fn beat(world: &mut World, member: &str, epoch: i32) -> (i32, Vec<i32>) {
    let response = send(world, member, epoch, &[TOPIC]);
    assert_eq!(response.error_code, NONE);
    let topics = response.assignment.into_iter().flat_map(|it| it.topic_partitions);
    (response.member_epoch, topics.flat_map(|it| it.partitions).collect())
}

fn described(world: &mut World) -> DescribedGroup {
    let reply = world.round_trip(1, GroupRequest::Share(ShareRequest::Describe("g".into())));
    let GroupReply::Share(ShareReply::Describe(group)) = reply else { panic!() };
    *group
}

/// Answers the oldest requests to the share coordinator, failing the given partitions. Returns the
/// partition, state epoch and start offset of each; a deletion has -1 for both.
#[track_caller]
fn persist(world: &mut World, failing: &[i32]) -> Vec<(i32, i32, i64)> {
    let StateRequests { group, requests } = world.actions.pop_front().expect("a job");
    let responses = requests.iter().map(|it| match failing.contains(&it.key.partition.0) {
        true => Err(UNAVAILABLE.into()),
        false => Ok(State::default()),
    });
    world
        .coordinator
        .on_event(world.now(), StateResponses { group, responses: responses.collect() });
    world.pump();
    let rows = requests.iter().map(|it| match it.operation {
        Operation::Initialize { state_epoch, start_offset } => {
            (it.key.partition.0, state_epoch, start_offset.0)
        }
        _ => (it.key.partition.0, -1, -1),
    });
    rows.collect()
}

/// How many topics are initializing, initialized and deleting.
fn topics(world: &World) -> [usize; 3] {
    let state = world.coordinator.machine().groups.shares().get("g").unwrap().own().partitions();
    [state.initializing.len(), state.initialized.len(), state.deleting.len()]
}

/// An empty group at epoch 3 with both partitions initialized.
fn idle_group() -> World {
    let mut world = world();
    beat(&mut world, "a", 0);
    persist(&mut world, &[]);
    beat(&mut world, "a", -1);
    world
}

fn alter(group: &str, start_offset: i64) -> GroupRequest {
    let partition = |partition_index| AlterShareGroupOffsetsRequestPartition {
        partition_index,
        start_offset,
        ..Default::default()
    };
    let (topic_name, partitions) = (TOPIC.into(), vec![partition(0), partition(1)]);
    GroupRequest::Share(ShareRequest::AlterOffsets(AlterShareGroupOffsetsRequest {
        group_id: group.into(),
        topics: vec![AlterShareGroupOffsetsRequestTopic {
            topic_name,
            partitions,
            ..Default::default()
        }],
        ..Default::default()
    }))
}

fn drop_offsets() -> GroupRequest {
    let topic =
        DeleteShareGroupOffsetsRequestTopic { topic_name: TOPIC.into(), ..Default::default() };
    GroupRequest::Share(ShareRequest::DeleteOffsets(DeleteShareGroupOffsetsRequest {
        group_id: "g".into(),
        topics: vec![topic],
        ..Default::default()
    }))
}

fn delete_groups(names: &[&str]) -> GroupRequest {
    let groups_names = names.iter().copied().map(Str::from).collect();
    GroupRequest::Delete(DeleteGroupsRequest { groups_names, ..Default::default() })
}

/// Every error code of the response to an administrator.
#[track_caller]
fn codes(world: &mut World, ticket: u64) -> Vec<ErrorCode> {
    match world.response(ticket) {
        GroupReply::Delete(it) => it.results.iter().map(|it| it.error_code).collect(),
        GroupReply::Share(ShareReply::AlterOffsets(it)) => {
            let partitions = it.responses.iter().flat_map(|it| &it.partitions);
            [it.error_code].into_iter().chain(partitions.map(|it| it.error_code)).collect()
        }
        GroupReply::Share(ShareReply::DeleteOffsets(it)) => {
            [it.error_code].into_iter().chain(it.responses.iter().map(|it| it.error_code)).collect()
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn partitions_are_initialized_after_the_commit_and_assigned_after_that() {
    let mut world = world();
    world.is_replication_paused = true;
    world.send(1, request("a", 0, &[TOPIC]));
    assert!(world.actions.is_empty());
    world.commit_all();
    world.advance_ms(1_000);
    let waiting = send(&mut world, "a", 2, &[TOPIC]);
    assert_eq!((waiting.member_epoch, waiting.heartbeat_interval_ms), (2, 500));
    assert_eq!(persist(&mut world, &[]), [(0, 2, -1), (1, 2, -1)]);
    assert_eq!(beat(&mut world, "a", 2), (3, vec![0, 1]));
    add_partitions(&mut world, TOPIC_ID, 2..3);
    assert_eq!(beat(&mut world, "a", 3), (4, vec![0, 1]));
    assert_eq!(persist(&mut world, &[]), [(2, 4, 0)]);
    assert_eq!(beat(&mut world, "a", 4), (5, vec![0, 1, 2]));
    let end = world.end;
    assert_eq!(send(&mut world, "a", 5, &[TOPIC]).heartbeat_interval_ms, 5_000);
    assert_eq!((world.end, world.actions.len()), (end, 0), "a stable group writes nothing");
}

#[test]
fn a_repeated_initialization_fences_the_earlier_one_and_keeps_the_reset_policy() {
    for fails_over in [false, true] {
        let mut world = world();
        beat(&mut world, "a", 0);
        if fails_over {
            world.restart();
        } else {
            persist(&mut world, &[1]);
            assert_eq!((beat(&mut world, "a", 2), world.actions.len()), ((2, vec![]), 0));
            world.advance_ms(1_000);
        }
        assert_eq!(beat(&mut world, "a", 2), (3, vec![]));
        assert_eq!(persist(&mut world, &[]), [(0, 3, -1), (1, 3, -1)]);
        if fails_over {
            world.restart();
        }
        assert_eq!(beat(&mut world, "a", 3), (4, vec![0, 1]));
    }
}

#[test]
fn a_rollback_drops_the_jobs_that_were_not_sent_and_fails_their_requests() {
    let mut world = world();
    world.append_error = STORAGE_ERROR;
    assert_eq!(send(&mut world, "a", 0, &[TOPIC]).error_code, ErrorCode::NOT_COORDINATOR);
    let ticket = world.send(0, alter("g", 5));
    assert_eq!(codes(&mut world, ticket), [UNAVAILABLE]);
    assert_eq!(described(&mut world).error_code, ErrorCode::GROUP_ID_NOT_FOUND);
    world.append_error = None;
    beat(&mut world, "a", 0);
    world.append_error = STORAGE_ERROR;
    assert_eq!(persist(&mut world, &[]), [(0, 2, -1), (1, 2, -1)]);
    world.append_error = None;
    assert_eq!(beat(&mut world, "a", 2), (3, vec![]), "the result was not stored");
    assert_eq!(persist(&mut world, &[]), [(0, 3, -1), (1, 3, -1)]);
}

#[test]
fn a_large_topic_is_initialized_in_parts() {
    for (failing, parts) in [(0..0, vec![512, 512, 176]), (0..512, vec![512])] {
        let mut world = world();
        add_partitions(&mut world, TOPIC_ID, 2..1_200);
        beat(&mut world, "a", 0);
        let failing = Vec::from_iter(failing);
        let sent = std::iter::from_fn(|| {
            (!world.actions.is_empty()).then(|| persist(&mut world, &failing).len())
        });
        assert_eq!(sent.collect::<Vec<_>>(), parts);
        assert_eq!(topics(&world), if failing.is_empty() { [0, 1, 0] } else { [1, 0, 0] });
    }
}

#[test]
fn sessions_expire_as_the_group_config_says_but_the_group_does_not() {
    let mut world = idle_group();
    set_config(&mut world, 32, "g", "share.session.timeout.ms", "50000");
    set_config(&mut world, 32, "g", "share.heartbeat.interval.ms", "7000");
    assert_eq!(send(&mut world, "a", 0, &[TOPIC]).heartbeat_interval_ms, 7_000);
    world.restart();
    world.advance_ms(49_999);
    let (report, _) = report::report(&world, 100, Default::default());
    let row = report.listed.iter().map(|it| (it.kind, it.state, it.members));
    assert_eq!(row.collect::<Vec<_>>(), [("share", "Stable", 1)]);
    world.advance_ms(1);
    assert_eq!(described(&mut world).group_state, "Empty");
    world.advance_ms(30 * 24 * 3_600_000);
    assert_eq!(topics(&world), [0, 1, 0]);
}

#[test]
fn an_unsubscribed_topic_is_withdrawn_before_the_next_assignment() {
    let mut world = idle_group();
    assert_eq!(beat(&mut world, "a", 0), (4, vec![0, 1]));
    set_config(&mut world, 32, "g", "share.assignment.interval.ms", "1000");
    let response = send(&mut world, "a", 4, &["other"]);
    assert_eq!((response.member_epoch, response.assignment), (4, Some(Default::default())));
}

#[test]
fn a_deleted_topic_is_forgotten_also_during_its_initialization() {
    let mut world = idle_group();
    world.delete_topic();
    assert_eq!(topics(&world), [0, 0, 0]);
    let mut world = self::world();
    beat(&mut world, "a", 0);
    world.delete_topic();
    persist(&mut world, &[]);
    assert_eq!(topics(&world), [0, 0, 0]);
}

#[test]
fn altered_offsets_report_each_partition_and_exclude_other_jobs() {
    let mut world = idle_group();
    let (first, second) = (world.send(0, alter("g", 5)), world.send(0, drop_offsets()));
    assert_eq!(codes(&mut world, second), [ErrorCode::COORDINATOR_LOAD_IN_PROGRESS]);
    assert_eq!(persist(&mut world, &[1]), [(0, 3, 5), (1, 3, 5)]);
    assert_eq!(codes(&mut world, first), [NONE, NONE, UNAVAILABLE]);
    let retry = world.send(0, alter("g", 6));
    assert_eq!(beat(&mut world, "a", 0).1, [0; 0], "nothing is read before the new offsets apply");
    assert_eq!(persist(&mut world, &[]), [(0, 4, 6), (1, 4, 6)]);
    assert_eq!((codes(&mut world, retry), topics(&world)), (vec![NONE; 3], [0, 1, 0]));
    assert_eq!(beat(&mut world, "a", 4).1, [0, 1]);
}

#[test]
fn a_waiting_administrator_gets_an_error_at_the_deadline_and_at_an_unload() {
    let mut world = idle_group();
    let ticket = world.send(0, drop_offsets());
    world.advance_ms(25_000);
    assert_eq!(codes(&mut world, ticket), [UNAVAILABLE]);
    persist(&mut world, &[0]);
    let ticket = world.send(0, drop_offsets());
    world.restart();
    assert_eq!(
        (codes(&mut world, ticket), topics(&world)),
        (vec![ErrorCode::NOT_COORDINATOR], [0, 0, 1])
    );
    let ticket = world.send(0, drop_offsets());
    assert_eq!(persist(&mut world, &[]), [(0, -1, -1), (1, -1, -1)]);
    assert_eq!((codes(&mut world, ticket), topics(&world)), (vec![NONE; 2], [0, 0, 0]));
}

#[test]
fn a_group_is_deleted_after_its_state_unless_a_member_has_joined() {
    let mut world = idle_group();
    world.send(0, alter("h", 0));
    persist(&mut world, &[]);
    let ticket = world.send(2, delete_groups(&["g", "h", "x"]));
    persist(&mut world, &[1]);
    assert!(!world.responses.contains_key(&ticket));
    persist(&mut world, &[]);
    assert_eq!(codes(&mut world, ticket), [UNAVAILABLE, NONE, ErrorCode::GROUP_ID_NOT_FOUND]);
    let ticket = world.send(2, delete_groups(&["g"]));
    let (epoch, assigned) = beat(&mut world, "a", 0);
    assert_eq!((assigned, persist(&mut world, &[]).len()), (vec![], 2));
    assert_eq!(codes(&mut world, ticket), [ErrorCode::NON_EMPTY_GROUP]);
    beat(&mut world, "a", epoch);
    assert_eq!(persist(&mut world, &[]), [(0, 4, -1), (1, 4, -1)]);
    beat(&mut world, "a", -1);
    let ticket = world.send(2, delete_groups(&["g"]));
    persist(&mut world, &[]);
    assert_eq!(codes(&mut world, ticket), [NONE]);
    let last: SortedMap<_, _> =
        stored::pairs(&world.log).into_iter().map(|it| (it.key, it.value)).collect();
    assert!(last.values().all(Option::is_none), "every key ends with a tombstone");
}

#[test]
fn a_report_has_the_initialized_partitions_and_the_rebalances() {
    let world = idle_group();
    let (groups, _) = report::report(&world, 100, Default::default());
    let offsets =
        groups.listed[0].offsets.iter().map(|it| (&*it.topic, it.partition.0, it.offset.0));
    assert_eq!(Vec::from_iter(offsets), [(TOPIC, 0, -1), (TOPIC, 1, -1)]);
    assert!(groups.listed[0].is_share());
    assert_eq!((groups.offsets_listed, groups.share_partitions_listed), (0, 2));
    assert_eq!((groups.offsets, report::counters(&world).share_rebalances), (0, 2));
}
