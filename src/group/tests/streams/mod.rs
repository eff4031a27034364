//! Tests of streams groups. The black-box tests compare single responses with Kafka's; these cover
//! time, limits, lost responses, failed writes and stored records.

mod simulation;
mod stored;

use protocol::streams_group_describe_response::DescribedGroup;
use protocol::streams_group_heartbeat_request::{
    CopartitionGroup, Endpoint, KeyValue as Pair, Subtopology, TaskIds, TaskOffset, TopicInfo,
    Topology,
};
use protocol::{
    StreamsGroupHeartbeatRequest as Request, StreamsGroupHeartbeatResponse as Response,
};

use super::consumer::{add_partitions, add_topic};
use super::transactions::in_transaction;
use super::*;
use crate::streams::layout::TASKS_MAX;
use crate::streams::task::{Role, Task, by_role, from_roles};
use crate::streams::topology::ENTRIES_MAX;

/// A world without delays, in which `log` is the changelog of `t`.
fn configured(change: impl FnOnce(&mut StreamsConfig)) -> World {
    let mut config = GroupConfig::default();
    config.streams.membership.assignment_interval.default_ms = 0;
    config.streams.initial_rebalance_delay_ms = 0;
    change(&mut config.streams);
    let mut world = World::new(config);
    add_topic(&mut world, "log", 1, 2);
    world
}

fn internal(name: &str) -> TopicInfo {
    TopicInfo { name: name.into(), ..Default::default() }
}

fn reading(id: impl ToString, topic: &str) -> Subtopology {
    let (subtopology_id, source_topics) = (id.to_string().into(), vec![topic.into()]);
    Subtopology { subtopology_id, source_topics, ..Default::default() }
}

fn stateful() -> Subtopology {
    Subtopology { state_changelog_topics: vec![internal("log")], ..reading(0, TOPIC) }
}

/// A digit is an active task of subtopology 0, and a letter a standby: `a` is partition 0.
fn tasks(text: &str) -> Vec<Task> {
    let task = |it: u8| match it {
        b'0'..=b'9' => Task::new(Role::Active, &"0".into(), (it - b'0').into()),
        _ => Task::new(Role::Standby, &"0".into(), (it - b'a').into()),
    };
    text.bytes().map(task).collect()
}

fn request(member: &str, member_epoch: i32, owned: Option<&[Task]>) -> Request {
    let entry =
        |subtopology_id, partitions| TaskIds { subtopology_id, partitions, ..Default::default() };
    let [active_tasks, standby_tasks, warmup_tasks] =
        owned.map_or([None, None, None], |it| by_role(it, entry).map(Some));
    Request {
        group_id: "g".into(),
        member_id: member.into(),
        member_epoch,
        active_tasks,
        standby_tasks,
        warmup_tasks,
        ..Default::default()
    }
}

fn joining(member: &str, subtopologies: Vec<Subtopology>) -> Request {
    Request {
        rebalance_timeout_ms: 20_000,
        process_id: Some(member.into()),
        topology: Some(Topology { subtopologies, ..Default::default() }),
        ..request(member, 0, Some(&[]))
    }
}

fn wrap(request: Request) -> GroupRequest {
    GroupRequest::StreamsHeartbeat(Box::new(request))
}

fn unwrap(reply: GroupReply) -> StreamsHeartbeatReply {
    let GroupReply::StreamsHeartbeat(reply) = reply else { panic!("{reply:?}") };
    *reply
}

fn send(world: &mut World, request: Request) -> Response {
    unwrap(world.round_trip(1, wrap(request))).response
}

fn assigned(response: &Response) -> Option<Vec<Task>> {
    let lists = [&response.active_tasks, &response.standby_tasks, &response.warmup_tasks];
    let [active, standby, warmup] = lists.map(Option::as_deref);
    Some(from_roles([active?, standby?, warmup?], |it| (&it.subtopology_id, &it.partitions)))
}

/// The epoch, the tasks if they are sent, and the status codes.
#[track_caller]
fn summary(response: &Response) -> String {
    assert_eq!(response.error_code, NONE, "{response:?}");
    let letter = |it: &Task| b"0a"[it.role as usize] + it.partition as u8;
    let tasks = assigned(response).map(|it| Vec::from_iter(it.iter().map(letter)));
    let tasks = tasks.map(|it| format!(" [{}]", String::from_utf8(it).unwrap()));
    let statuses = response.status.iter().flatten().map(|it| format!(" !{}", it.status_code));
    [response.member_epoch.to_string()].into_iter().chain(tasks).chain(statuses).collect()
}

#[track_caller]
fn join(world: &mut World, member: &str) -> String {
    summary(&send(world, joining(member, vec![stateful()])))
}

#[track_caller]
fn beat(world: &mut World, member: &str, epoch: i32, owned: Option<&str>) -> String {
    summary(&send(world, request(member, epoch, owned.map(tasks).as_deref())))
}

fn described(world: &mut World, group: &str) -> DescribedGroup {
    let reply = world.round_trip(1, GroupRequest::StreamsDescribe(group.into()));
    let GroupReply::StreamsDescribe(group) = reply else { panic!() };
    *group
}

#[test]
fn the_first_assignment_waits_for_the_initial_delay_and_later_ones_for_the_interval() {
    let mut world = configured(|config| *config = StreamsConfig::default());
    assert_eq!(join(&mut world, "a"), "1 [] !5");
    world.advance_ms(2_999);
    assert_eq!(join(&mut world, "b"), "1 [] !5");
    world.advance_ms(1);
    assert_eq!(beat(&mut world, "a", 1, None), "3 [0]");
    beat(&mut world, "b", -1, None);
    world.advance_ms(999);
    assert_eq!(beat(&mut world, "a", 3, None), "3 !5");
    world.advance_ms(1);
    assert_eq!(beat(&mut world, "a", 3, None), "4 [01]");
    beat(&mut world, "a", -1, None);
    assert_eq!(join(&mut world, "c"), "5 [] !5");
}

#[test]
fn members_that_stop_or_do_not_revoke_are_removed() {
    let mut world = configured(|_| ());
    join(&mut world, "a");
    join(&mut world, "b");
    assert_eq!(beat(&mut world, "a", 2, None), "2 [0]");
    world.advance_ms(20_000);
    assert_eq!(beat(&mut world, "b", 3, None), "4 [01]");
    let end = world.end;
    world.advance_ms(44_999);
    assert_eq!(beat(&mut world, "b", 4, Some("01")), "4");
    assert_eq!(world.end, end, "a stable group writes nothing");
    world.advance_ms(45_000);
    assert_eq!(described(&mut world, "g").group_state, "Empty");
}

#[test]
fn a_missed_revocation_is_sent_again() {
    let mut world = configured(|_| ());
    join(&mut world, "a");
    join(&mut world, "b");
    assert_eq!(beat(&mut world, "a", 2, Some("01")), "2 [0]");
    assert_eq!(beat(&mut world, "a", 2, Some("01")), "2 [0]");
}

#[test]
fn a_task_changes_its_role_in_one_step() {
    let mut world = configured(|config| config.standby_replicas = 1);
    add_partitions(&mut world, TOPIC_ID, 2..3);
    add_partitions(&mut world, Uuid(1_u128.to_be_bytes()), 2..3);
    assert_eq!(join(&mut world, "a"), "2 [012]");
    assert_eq!(join(&mut world, "b"), "3 [ab]");
    assert_eq!(beat(&mut world, "a", 2, None), "2 [01c]");
    assert_eq!(beat(&mut world, "a", 2, Some("01c")), "3");
    assert_eq!(beat(&mut world, "b", 3, Some("ab")), "3 [2ab]");
    beat(&mut world, "a", -1, None);
    assert_eq!(beat(&mut world, "b", 3, Some("2ab")), "4 [012]");
}

#[test]
fn a_static_member_does_not_bring_a_task_into_a_process_that_has_it() {
    let mut world = configured(|config| config.standby_replicas = 1);
    let restart = |member: &str, process: &str| Request {
        instance_id: Some("i".into()),
        process_id: Some(process.into()),
        ..joining(member, vec![stateful()])
    };
    assert_eq!(summary(&send(&mut world, restart("a", "old"))), "2 [01]");
    assert_eq!(join(&mut world, "b"), "3 [a]");
    send(&mut world, Request { instance_id: Some("i".into()), ..request("a", -2, None) });
    assert_eq!(summary(&send(&mut world, restart("c", "b"))), "4 []");
    assert_eq!(beat(&mut world, "b", 3, Some("a")), "3 []");
    assert_eq!(beat(&mut world, "b", 3, Some("")), "4 [1]");
    assert_eq!(beat(&mut world, "c", 4, None), "4 [0]");
}

#[test]
fn tasks_follow_the_topics() {
    let mut world = configured(|_| ());
    assert_eq!(join(&mut world, "a"), "2 [01]");
    add_partitions(&mut world, TOPIC_ID, 2..3);
    assert_eq!(beat(&mut world, "a", 2, Some("01")), "2 [] !2");
    assert_eq!(list(&mut world, &["NotReady"], &["streams"]), ["g"]);
    add_partitions(&mut world, Uuid(1_u128.to_be_bytes()), 2..3);
    assert_eq!(beat(&mut world, "a", 2, Some("")), "4 [012]");
    world.delete_topic();
    assert_eq!(beat(&mut world, "a", 4, None), "4 [] !1");
}

#[test]
fn missing_internal_topics_are_defined_for_the_broker() {
    let mut world = configured(|_| ());
    let config =
        Pair { key: "cleanup.policy".into(), value: "compact".into(), ..Default::default() };
    let changelog =
        TopicInfo { replication_factor: 3, topic_configs: vec![config], ..internal("c") };
    let writer = Subtopology { repartition_sink_topics: vec!["r".into()], ..stateful() };
    let reader = Subtopology {
        subtopology_id: "1".into(),
        repartition_source_topics: vec![TopicInfo { partitions: 5, ..internal("r") }],
        state_changelog_topics: vec![changelog],
        ..Default::default()
    };
    let reply = unwrap(world.round_trip(1, wrap(joining("a", vec![writer, reader]))));
    assert_eq!(summary(&reply.response), "2 [] !3");
    let topics = reply.missing_topics.unwrap();
    let topics = topics
        .iter()
        .map(|it| (&*it.name, it.num_partitions, it.replication_factor, it.configs.len()));
    assert_eq!(Vec::from_iter(topics), [("c", 5, 3, 1), ("r", 5, -1, 0)]);
}

#[test]
fn a_wrong_declared_partition_count_names_the_joined_topic() {
    let mut world = configured(|_| ());
    let writer = Subtopology { repartition_sink_topics: vec!["r".into()], ..reading(1, "log") };
    let joined = CopartitionGroup {
        source_topics: vec![0],
        repartition_source_topics: vec![0],
        ..Default::default()
    };
    let reader = Subtopology {
        repartition_source_topics: vec![TopicInfo { partitions: 5, ..internal("r") }],
        copartition_groups: vec![joined],
        ..reading(0, TOPIC)
    };
    let response = send(&mut world, joining("a", vec![reader, writer]));
    assert_eq!(summary(&response), "2 [] !2");
    let expected = format!(
        "the repartition topic r is declared with 5 partitions, but it is joined with {TOPIC}, \
         which has 2"
    );
    assert_eq!(response.status.unwrap()[0].status_detail, expected);
}

#[test]
fn invalid_and_huge_joins_change_nothing() {
    let mut world = configured(|_| ());
    add_topic(&mut world, "wide", 2, 1_000);
    world.round_trip(8, commit("g", "", -1, &[(TOPIC, 0, 5)]));
    let changed = |change: &dyn Fn(&mut Subtopology)| {
        let mut subtopology = stateful();
        change(&mut subtopology);
        joining("a", vec![subtopology])
    };
    let pair =
        |bytes| Pair { key: "k".into(), value: "v".repeat(bytes).into(), ..Default::default() };
    let outside = CopartitionGroup { source_topics: vec![1], ..Default::default() };
    let mut negative = changed(&|_| ());
    negative.topology.as_mut().unwrap().epoch = -1;
    let invalid = [
        negative,
        joining("a", vec![stateful(), stateful()]),
        changed(&|it| it.subtopology_id = "0".repeat(256).into()),
        changed(&|it| it.copartition_groups.push(outside.clone())),
        changed(&|it| {
            it.repartition_source_topics.push(TopicInfo { partitions: -1, ..internal("r") })
        }),
        changed(&|it| it.state_changelog_topics[0].topic_configs = vec![pair(1), pair(2)]),
        changed(&|it| it.source_topics = vec![TOPIC.into(); ENTRIES_MAX]),
        joining("a", (0..=TASKS_MAX / 1_000).map(|id| reading(id, "wide")).collect()),
    ];
    let many = (0..100).map(|key| Pair { key: key.to_string().into(), ..pair(30_000) });
    let oversized =
        changed(&|it| it.state_changelog_topics[0].topic_configs = many.clone().collect());
    let offsets = (0..80_000).map(|partition| TaskOffset { partition, ..Default::default() });
    let others = [
        (oversized, ErrorCode::UNKNOWN_SERVER_ERROR),
        (joining(&"p".repeat(256), vec![stateful()]), ErrorCode::INVALID_REQUEST),
        (
            Request { task_offsets: Some(offsets.collect()), ..changed(&|_| ()) },
            ErrorCode::INVALID_REQUEST,
        ),
    ];
    let end = world.end;
    let invalid = invalid.map(|it| (it, ErrorCode::STREAMS_INVALID_TOPOLOGY));
    for (index, (request, code)) in invalid.into_iter().chain(others).enumerate() {
        assert_eq!((send(&mut world, request).error_code, world.end), (code, end), "case {index}");
        assert_eq!(list(&mut world, &[], &["classic"]), ["g"]);
    }
    assert_eq!(join(&mut world, "a"), "2 [01]");
    assert_eq!(fetch(&mut world, 8, "g", None), [(0, 5, NONE)]);
}

#[test]
fn a_large_assignment_is_computed_between_heartbeats() {
    let mut world = configured(|_| ());
    add_topic(&mut world, "wide", 2, 1_000);
    let first = send(&mut world, joining("a", (0..10).map(|id| reading(id, "wide")).collect()));
    assert_eq!((summary(&first), first.heartbeat_interval_ms), ("1 [] !5".into(), 100));
    world.advance_ms(100);
    let second = send(&mut world, request("a", 1, None));
    assert_eq!((assigned(&second).unwrap().len(), second.heartbeat_interval_ms), (10_000, 5_000));
}

#[test]
fn endpoints_are_sent_when_they_change_and_a_new_coordinator_agrees() {
    let mut world = configured(|_| ());
    for (member, port) in [("a", 1), ("b", 2)] {
        let user_endpoint = Some(Endpoint { host: "h".into(), port, ..Default::default() });
        send(&mut world, Request { user_endpoint, ..joining(member, vec![stateful()]) });
    }
    let mut known = -1;
    let mut poll = |world: &mut World| {
        let request = Request { endpoint_information_epoch: known, ..request("b", 3, None) };
        let response = send(world, request);
        known = response.endpoint_information_epoch;
        let entries = response.partitions_by_user_endpoint?.into_iter();
        let counts =
            entries.map(|it| it.active_partitions.iter().map(|it| it.partitions.len()).sum());
        Some(counts.collect::<Vec<usize>>())
    };
    assert_eq!([poll(&mut world), poll(&mut world)], [Some(vec![2, 0]), None]);
    world.restart();
    assert_eq!(poll(&mut world), None);
    beat(&mut world, "a", 2, Some("0"));
    assert_eq!(poll(&mut world), Some(vec![1, 1]));
    beat(&mut world, "a", -1, None);
    assert_eq!(poll(&mut world), Some(vec![2]));
}

#[test]
fn reported_offsets_steer_the_assignment() {
    for partition in [0, 1] {
        let mut world = configured(|config| config.initial_rebalance_delay_ms = 1);
        let offset = TaskOffset { subtopology_id: "0".into(), partition, ..Default::default() };
        send(
            &mut world,
            Request { task_offsets: Some(vec![offset]), ..joining("a", vec![stateful()]) },
        );
        join(&mut world, "b");
        world.advance_ms(1);
        assert_eq!(beat(&mut world, "a", 1, None), format!("3 [{partition}]"));
    }
}

#[test]
fn a_transaction_commits_only_the_tasks_that_the_member_has_kept() {
    let mut world = configured(|_| ());
    join(&mut world, "a");
    join(&mut world, "b");
    assert_eq!(beat(&mut world, "a", 2, Some("0")), "3 [0]");
    let stale = [(5, ErrorCode::ILLEGAL_GENERATION), (6, ErrorCode::STALE_MEMBER_EPOCH)];
    for (version, stale) in stale {
        for (epoch, partition, code) in [(3, 0, NONE), (2, 0, NONE), (2, 1, stale), (1, 0, stale)] {
            let request = commit_request("g", "a", epoch, &[(TOPIC, partition, 5)]);
            assert_eq!(commit_codes(world.round_trip(version, in_transaction(1, request))), [code]);
        }
    }
}

#[test]
fn a_failed_write_is_undone() {
    let mut world = configured(|_| ());
    world.append_error = Some(ErrorCode::KAFKA_STORAGE_ERROR);
    let failed = send(&mut world, joining("a", vec![reading(0, "log")]));
    assert_eq!(failed.error_code, ErrorCode::NOT_COORDINATOR);
    world.append_error = None;
    assert_eq!(join(&mut world, "b"), "2 [01]");
    let before = described(&mut world, "g");
    world.append_error = Some(ErrorCode::KAFKA_STORAGE_ERROR);
    assert_eq!(send(&mut world, request("b", -1, None)).error_code, ErrorCode::NOT_COORDINATOR);
    world.append_error = None;
    assert_eq!(beat(&mut world, "b", 2, Some("01")), "2");
    assert_eq!(described(&mut world, "g"), before);
}

#[test]
fn a_group_is_reported_until_it_expires_with_its_offsets() {
    let mut world = configured(|config| config.membership.session_timeout.default_ms = i32::MAX);
    join(&mut world, "a");
    world.round_trip(9, commit("g", "a", 2, &[(TOPIC, 0, 5)]));
    world.advance_ms(world.config.offsets_retention_ms + 600_000);
    let (report, _) = report::report(&world, 100, Default::default());
    let rows = report.listed.iter().map(|it| (it.kind, it.state, it.members, it.offsets.len()));
    assert_eq!(Vec::from_iter(rows), [("streams", "Stable", 1, 1)]);
    assert_eq!(report::counters(&world).streams_rebalances, 1);
    beat(&mut world, "a", -1, None);
    world.advance_ms(world.config.offsets_retention_ms - 1);
    world.restart();
    assert_eq!(list(&mut world, &[], &[]), ["g"]);
    world.advance_ms(600_000);
    world.restart();
    assert!(list(&mut world, &[], &[]).is_empty());
}
