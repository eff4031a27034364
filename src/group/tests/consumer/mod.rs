//! Tests of consumer groups. The black-box tests compare single responses with Kafka's; these
//! cover time, metadata, failed writes and stored records.

mod simulation;
mod stored;

use std::sync::Arc;

use acl::{Access, Authorizer, Grants};
use protocol::consumer_group_describe_response::DescribedGroup;
use protocol::consumer_group_heartbeat_request::TopicPartitions;
use protocol::{
    AccessControlEntryRecord, ConfigRecord, ConsumerGroupHeartbeatRequest as Request,
    ConsumerGroupHeartbeatResponse as Response, MetadataRecord, PartitionRecord, TopicRecord,
};

use super::transactions::in_transaction;
use super::*;
use crate::membership::group::GroupType;

fn configured(change: impl FnOnce(&mut GroupConfig)) -> World {
    let mut config = GroupConfig::default();
    config.consumer.membership.assignment_interval.default_ms = 0;
    change(&mut config);
    World::new(config)
}

/// A heartbeat for group `g` with every field.
fn request(member: &str, member_epoch: i32, owned: &[i32]) -> Request {
    let topic =
        TopicPartitions { topic_id: TOPIC_ID, partitions: owned.into(), ..Default::default() };
    Request {
        group_id: "g".into(),
        member_id: member.into(),
        member_epoch,
        rebalance_timeout_ms: 20_000,
        subscribed_topic_names: Some(vec![TOPIC.into()]),
        topic_partitions: Some(if owned.is_empty() { Vec::new() } else { vec![topic] }),
        ..Default::default()
    }
}

fn wrap(request: Request) -> GroupRequest {
    GroupRequest::ConsumerHeartbeat(Box::new((request, Grants::default())))
}

fn send(world: &mut World, request: Request) -> Response {
    let GroupReply::ConsumerHeartbeat(response) = world.round_trip(1, wrap(request)) else {
        panic!()
    };
    response
}

fn assigned(response: &Response) -> Option<Vec<i32>> {
    let topics = response.assignment.as_ref()?.topic_partitions.iter();
    Some(topics.flat_map(|topic| topic.partitions.clone()).collect())
}

/// The new epoch and assignment.
#[track_caller]
fn beat(world: &mut World, member: &str, epoch: i32, owned: &[i32]) -> (i32, Vec<i32>) {
    let response = send(world, request(member, epoch, owned));
    assert_eq!(response.error_code, ErrorCode::NONE);
    (response.member_epoch, assigned(&response).unwrap_or_default())
}

fn described(world: &mut World) -> DescribedGroup {
    let reply = world.round_trip(1, GroupRequest::ConsumerDescribe("g".into()));
    let GroupReply::ConsumerDescribe(group) = reply else { panic!() };
    *group
}

fn members(world: &mut World) -> Vec<String> {
    described(world).members.iter().map(|it| it.member_id.to_string()).collect()
}

fn publish<R: Into<MetadataRecord>>(world: &mut World, records: impl IntoIterator<Item = R>) {
    records.into_iter().for_each(|record| world.image.replay(&record.into()).unwrap());
    world.coordinator.update_metadata(world.now(), Arc::new(world.image.clone()));
    world.pump();
}

pub(super) fn add_partitions(world: &mut World, topic_id: Uuid, indexes: std::ops::Range<i32>) {
    let record =
        PartitionRecord { topic_id, replicas: vec![1], isr: vec![1], ..Default::default() };
    publish(world, indexes.map(|partition_id| PartitionRecord { partition_id, ..record.clone() }));
}

pub(super) fn add_topic(world: &mut World, name: &str, id: u128, partitions: i32) {
    let topic_id = Uuid(id.to_be_bytes());
    publish(world, [TopicRecord { name: name.into(), topic_id, ..Default::default() }]);
    add_partitions(world, topic_id, 0..partitions);
}

pub(super) fn set_config(
    world: &mut World,
    resource_type: i8,
    resource: &str,
    name: &str,
    value: &str,
) {
    let (resource_name, name, value) = (resource.into(), name.into(), Some(value.into()));
    publish(
        world,
        [ConfigRecord { resource_type, resource_name, name, value, ..Default::default() }],
    );
}

/// A classic group in generation 1 whose only member has not synced.
fn classic_member(world: &mut World) -> Str {
    let (id, _) = world.join_new_member("g");
    world.advance_ms(3_000);
    id
}

#[test]
fn sessions_expire_as_the_group_config_says() {
    for (value, timeout_ms) in [("50000", 50_000), ("1", 45_000), ("99999", 60_000)] {
        let mut world = world();
        set_config(&mut world, 32, "g", "consumer.session.timeout.ms", value);
        set_config(&mut world, 32, "g", "consumer.heartbeat.interval.ms", "7000");
        assert_eq!(send(&mut world, request("a", 0, &[])).heartbeat_interval_ms, 7_000);
        world.advance_ms(30_000);
        let end = world.end;
        beat(&mut world, "a", 2, &[0, 1]);
        world.advance_ms(timeout_ms - 1);
        assert_eq!(world.end, end, "a stable group writes nothing");
        world.advance_ms(1);
        assert_eq!(described(&mut world).group_state, "Empty");
    }
}

#[test]
fn a_member_that_does_not_revoke_is_fenced_also_after_a_reload() {
    for reloads in [false, true] {
        let mut world = configured(|_| ());
        beat(&mut world, "a", 0, &[]);
        beat(&mut world, "b", 0, &[]);
        beat(&mut world, "a", 2, &[0, 1]);
        if reloads {
            world.restart();
        }
        world.advance_ms(19_999);
        assert_eq!(beat(&mut world, "a", 2, &[0, 1]), (2, vec![0]));
        world.advance_ms(1);
        assert_eq!(beat(&mut world, "b", 3, &[]), (4, vec![0, 1]));
    }
}

#[test]
fn assignments_keep_their_interval() {
    let mut world = world();
    beat(&mut world, "a", 0, &[]);
    assert_eq!(beat(&mut world, "b", 0, &[]).0, 2);
    world.advance_ms(1_000);
    assert_eq!(beat(&mut world, "b", 2, &[]).0, 3);
    set_config(&mut world, 4, "", "group.consumer.assignment.interval.ms", "0");
    assert_eq!(beat(&mut world, "c", 0, &[]).0, 4);
    set_config(&mut world, 32, "g", "consumer.assignment.interval.ms", "1");
    assert_eq!(beat(&mut world, "d", 0, &[]).0, 4);
}

#[test]
fn assignments_follow_the_subscribed_topics() {
    let mut world = configured(|_| ());
    beat(&mut world, "a", 0, &[]);
    add_topic(&mut world, "other", 5, 1);
    assert_eq!(beat(&mut world, "a", 2, &[0, 1]).0, 2);
    add_partitions(&mut world, TOPIC_ID, 2..3);
    assert_eq!(beat(&mut world, "a", 2, &[0, 1]), (3, vec![0, 1, 2]));
    world.delete_topic();
    assert_eq!(beat(&mut world, "a", 3, &[0, 1, 2]), (3, vec![]));
    add_topic(&mut world, TOPIC, 6, 1);
    assert_eq!(beat(&mut world, "a", 3, &[]), (5, vec![0]));
}

#[test]
fn a_static_member_may_repeat_its_join_and_is_awaited_for_one_session() {
    let mut world = configured(|_| ());
    for (sent, received) in [(0, 2), (0, 2), (-2, -2), (0, 2), (-2, -2)] {
        let request = Request { instance_id: Some("i".into()), ..request("a", sent, &[]) };
        assert_eq!(send(&mut world, request).member_epoch, received);
    }
    world.advance_ms(44_999);
    assert_eq!(beat(&mut world, "b", 0, &[]), (3, vec![]));
    world.advance_ms(1);
    assert_eq!(beat(&mut world, "b", 3, &[]), (4, vec![0, 1]));
}

#[test]
fn regular_expressions_follow_topics_and_permissions() {
    let class = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let settings = [("authorizer.class.name", class), ("allow.everyone.if.no.acl.found", "true")];
    let settings = settings.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
    let (mut authorizer, user) = (Authorizer::new(&settings).unwrap(), base::Principal::user("u"));
    let topic_count = |world: &mut World| {
        let groups = world.coordinator.machine().groups.consumers();
        groups.get("g").unwrap().own().topics().names().len()
    };
    let mut matched = |world: &mut World, wait_ms| {
        authorizer.update(world.image.acls());
        let grants = Access::new(&authorizer, &user, [127, 0, 0, 1].into()).grants();
        let mut request = request("a", 0, &[]);
        (request.subscribed_topic_names, request.subscribed_topic_regex) =
            (None, Some("x.*".into()));
        world.round_trip(1, GroupRequest::ConsumerHeartbeat(Box::new((request, grants))));
        world.advance_ms(wait_ms);
        topic_count(world)
    };
    let mut world = configured(|_| ());
    (0..1_000).for_each(|id| add_topic(&mut world, &format!("x{id}"), 10 + id, 1));
    assert_eq!(matched(&mut world, 0), 0, "one slice is not enough");
    assert_eq!(matched(&mut world, 1_000), 1_000);
    add_topic(&mut world, "x", 5, 1);
    assert_eq!((matched(&mut world, 1_000), matched(&mut world, 1_000)), (1_001, 1_001));
    // Denies every operation on the topics with this prefix.
    let acl = AccessControlEntryRecord {
        id: TOPIC_ID,
        resource_type: 2,
        resource_name: "x1".into(),
        pattern_type: 4,
        principal: "User:u".into(),
        host: "*".into(),
        operation: 2,
        permission_type: 2,
        ..Default::default()
    };
    publish(&mut world, [acl]);
    assert_eq!(matched(&mut world, 1_000), 890);
    beat(&mut world, "a", -1, &[]);
    assert_eq!(topic_count(&mut world), 0);
}

#[test]
fn members_change_while_an_assignment_is_computed() {
    let mut world = configured(|_| ());
    add_partitions(&mut world, TOPIC_ID, 2..5_000);
    let fixed = |id, epoch| Request { instance_id: Some("i".into()), ..request(id, epoch, &[]) };
    let response = send(&mut world, fixed("a", 0));
    assert_eq!((response.member_epoch, response.heartbeat_interval_ms), (1, 100));
    send(&mut world, fixed("a", -2));
    send(&mut world, fixed("b", 0));
    world.advance_ms(100);
    assert_eq!(beat(&mut world, "b", 1, &[]).1.len(), 5_000);
    beat(&mut world, "c", 0, &[]);
    beat(&mut world, "b", -1, &[]);
    world.advance_ms(100);
    assert_eq!(beat(&mut world, "c", 2, &[]).1.len(), 2_500);
    beat(&mut world, "c", -1, &[]);
    world.advance_ms(100);
    let group = world.coordinator.machine().groups.consumers().get("g").unwrap();
    assert!(group.roster().targets().is_empty());
}

#[test]
fn records_that_exceed_a_batch_change_nothing() {
    let mut world = configured(|config| config.write.batch_bytes_max = 2_000);
    beat(&mut world, "a", 0, &[]);
    let (end, code) = (world.end, ErrorCode::UNKNOWN_SERVER_ERROR);
    assert_eq!(send(&mut world, request(&"b".repeat(999), 0, &[])).error_code, code);
    assert_eq!((beat(&mut world, "a", 2, &[0, 1]), world.end), ((2, vec![0, 1]), end));
    add_partitions(&mut world, TOPIC_ID, 2..5_000);
    beat(&mut world, "a", 2, &[0, 1]);
    world.advance_ms(100);
    let response = send(&mut world, request("a", 2, &[0, 1]));
    assert_eq!((response.member_epoch, response.heartbeat_interval_ms), (2, 5_000));
}

#[test]
fn responses_and_reads_wait_for_the_commit() {
    let mut world = configured(|_| ());
    beat(&mut world, "a", 0, &[]);
    world.is_replication_paused = true;
    let ticket = world.send(1, wrap(request("b", 0, &[])));
    world.append_error = STORAGE_ERROR;
    assert_eq!(send(&mut world, request("c", 0, &[])).error_code, ErrorCode::NOT_COORDINATOR);
    world.append_error = None;
    assert!(!world.responses.contains_key(&ticket));
    assert_eq!(members(&mut world), ["a"]);
    world.commit_all();
    assert_eq!(members(&mut world), ["a", "b"]);
    assert_eq!(beat(&mut world, "b", 3, &[]).0, 3);
}

#[test]
fn transactional_commits_check_the_member_epoch() {
    let mut world = configured(|_| ());
    beat(&mut world, "a", 0, &[]);
    beat(&mut world, "b", 0, &[]);
    assert_eq!(beat(&mut world, "a", 2, &[0]), (3, vec![0]));
    for (version, member, epoch, partition, expected) in [
        (5, "a", 3, 0, ErrorCode::NONE),
        (5, "a", 2, 0, ErrorCode::NONE),
        (6, "a", 2, 0, ErrorCode::NONE),
        (5, "a", 2, 1, ErrorCode::ILLEGAL_GENERATION),
        (6, "a", 2, 1, ErrorCode::STALE_MEMBER_EPOCH),
        (6, "a", 4, 0, ErrorCode::STALE_MEMBER_EPOCH),
        (6, "x", 3, 0, ErrorCode::UNKNOWN_MEMBER_ID),
        (2, "", -1, 1, ErrorCode::NONE),
    ] {
        let request = commit_request("g", member, epoch, &[(TOPIC, partition, 1)]);
        let codes = commit_codes(world.round_trip(version, in_transaction(1, request)));
        assert_eq!(codes, [expected], "{version} {member} {epoch} {partition}");
    }
}

#[test]
fn offsets_expire_without_subscribers_and_then_the_group() {
    let mut world = configured(|config| {
        (config.offsets_retention_ms, config.retention_check_interval_ms) = (1_000, 1_000);
    });
    beat(&mut world, "a", 0, &[]);
    world.round_trip(10, commit("g", "a", 2, &[(TOPIC, 0, 7)]));
    world.advance_ms(40_000);
    assert_eq!(fetch(&mut world, 10, "g", None), [(0, 7, ErrorCode::NONE)]);
    world.advance_ms(5_500);
    assert_eq!((members(&mut world).len(), fetch(&mut world, 10, "g", None).len()), (0, 1));
    world.advance_ms(500);
    world.restart();
    assert!(fetch(&mut world, 10, "g", None).is_empty() && list(&mut world, &[], &[]).is_empty());
}

#[test]
fn no_offset_expires_while_a_regular_expression_is_unresolved() {
    let mut world = configured(|config| {
        (config.offsets_retention_ms, config.retention_check_interval_ms) = (1_000, 1);
    });
    // With this many topics, the resolution takes several slices.
    (0..2_000).for_each(|id| add_topic(&mut world, &format!("x{id}"), 10 + id, 1));
    beat(&mut world, "a", 0, &[]);
    world.round_trip(10, commit("g", "a", 2, &[(TOPIC, 0, 7)]));
    world.advance_ms(2_000);
    beat(&mut world, "a", -1, &[]);
    let subscribed_topic_regex = Some(format!("{TOPIC}|x.*y").into());
    let join = request("b", 0, &[]);
    send(&mut world, Request { subscribed_topic_names: None, subscribed_topic_regex, ..join });
    world.advance_ms(2_000);
    assert_eq!(fetch(&mut world, 10, "g", None), [(0, 7, ErrorCode::NONE)]);
}

#[test]
fn the_migration_policy_decides_the_group_type() {
    for (upgrade, downgrade, joined, left) in [
        (true, true, "consumer", "classic"),
        (true, false, "consumer", "consumer"),
        (false, true, "classic", "classic"),
    ] {
        let mut world = configured(|config| {
            (config.consumer.allows_upgrade, config.consumer.allows_downgrade) =
                (upgrade, downgrade);
        });
        classic_member(&mut world);
        for (epoch, kind) in [(0, joined), (-1, left)] {
            assert_eq!(send(&mut world, request("a", epoch, &[])).error_code.is_error(), !upgrade);
            world.restart();
            assert_eq!(list(&mut world, &[], &[kind]), ["g"]);
        }
    }
    let mut world = configured(|config| {
        (config.consumer.allows_upgrade, config.consumer.allows_downgrade) = (false, false);
    });
    beat(&mut world, "a", 0, &[]);
    let code = join_code(&world.round_trip(9, join("g", "", None)));
    assert_eq!(code, ErrorCode::INCONSISTENT_GROUP_PROTOCOL);
}

#[test]
fn a_classic_member_that_does_not_rejoin_is_fenced() {
    let mut world = configured(|_| ());
    let id = classic_member(&mut world);
    beat(&mut world, "a", 0, &[]);
    for _ in 0..4 {
        assert_eq!(heartbeat(&mut world, &id, 1), ErrorCode::REBALANCE_IN_PROGRESS);
        world.advance_ms(5_000);
    }
    assert_eq!(members(&mut world), ["a"]);
}

#[test]
fn an_upgrade_waits_for_a_cooperative_revocation() {
    let mut world = configured(|_| ());
    let topic = protocol::consumer_protocol_subscription::TopicPartition {
        topic: TOPIC.into(),
        partitions: vec![0, 1],
        ..Default::default()
    };
    let subscription = protocol::ConsumerProtocolSubscription {
        topics: vec![TOPIC.into()],
        owned_partitions: vec![topic],
        ..Default::default()
    };
    let mut request = join_request("g", "", None);
    request.protocols[0].metadata =
        protocol::Message::to_bytes_after(&subscription, &[0, 1], 1).unwrap();
    let ticket = world.send(3, GroupRequest::Join(request));
    assert_eq!(beat(&mut world, "a", 0, &[]), (2, vec![]));
    let interrupted = world.joined(ticket);
    assert_eq!(interrupted.error_code, ErrorCode::REBALANCE_IN_PROGRESS);
    world.round_trip(3, join("g", &interrupted.member_id, None));
    assert_eq!(beat(&mut world, "a", 2, &[]), (2, vec![0]));
}

#[test]
fn the_rebalance_after_a_downgrade_survives_a_failover() {
    let mut world = configured(|_| ());
    let id = classic_member(&mut world);
    beat(&mut world, "a", 0, &[]);
    beat(&mut world, "a", -1, &[]);
    let ticket = world.send(9, join("g", &id, None));
    assert_eq!(world.joined(ticket).generation_id, 3);
    world.restart();
    for generation in 1..=3 {
        assert_eq!(heartbeat(&mut world, &id, generation), ErrorCode::ILLEGAL_GENERATION);
    }
}

#[test]
fn a_consumer_group_is_reported_among_the_classic_ones() {
    let mut world = configured(|_| ());
    world.stable_group("a");
    world.round_trip(8, commit("z", "", -1, &[(TOPIC, 0, 5)]));
    beat(&mut world, "m", 0, &[]);
    let (groups, _) = super::report::report(&world, 1, Default::default());
    let rows: Vec<_> = groups.listed.iter().map(|it| (&*it.id, it.kind, it.members)).collect();
    assert_eq!(rows, [("a", "classic", 1), ("g", "consumer", 1), ("z", "classic", 0)]);
}

#[test]
fn unlisted_groups_of_all_types_are_counted_once_in_slices() {
    let mut world = configured(|_| ());
    for index in 0..20 {
        world.round_trip(8, commit(&format!("{index}-classic"), "", -1, &[(TOPIC, 0, 5)]));
        let group_id = format!("{index}-consumer").into();
        send(&mut world, Request { group_id, ..request("m", 0, &[]) });
    }
    for (room, slices) in [(0, 15), (3, 18), (40, 40)] {
        let (groups, taken) = report::report(&world, 1, report::with_room(room));
        let expected = [(("classic", "Empty"), 20), (("consumer", "Stable"), 20)];
        assert_eq!(groups.counts, SortedMap::from(expected));
        assert_eq!((groups.omitted, groups.offsets, taken), (40 - room as u64, 20, slices));
    }
}

#[test]
fn only_a_written_epoch_counts_as_a_rebalance() {
    let mut world = configured(|config| config.write.batch_bytes_max = 2_000);
    beat(&mut world, "a", 0, &[]);
    assert!(send(&mut world, request(&"b".repeat(999), 0, &[])).error_code.is_error());
    let rack_id = Some("r".into());
    send(&mut world, Request { rack_id, ..request("a", 2, &[0, 1]) });
    assert_eq!(report::counters(&world).consumer_rebalances, 1);
    beat(&mut world, "a", -1, &[]);
    assert_eq!(report::counters(&world).consumer_rebalances, 2);
}

#[test]
fn a_member_that_unsubscribes_during_a_revocation_loses_the_topic_at_once() {
    for interval_ms in [0, 10_000] {
        let mut world =
            configured(|it| it.consumer.membership.assignment_interval.default_ms = interval_ms);
        beat(&mut world, "a", 0, &[]);
        world.advance_ms(10_000);
        beat(&mut world, "b", 0, &[]);
        assert_eq!(beat(&mut world, "a", 2, &[0, 1]), (2, vec![0]));
        let subscribed_topic_names = Some(vec!["other".into()]);
        let response =
            send(&mut world, Request { subscribed_topic_names, ..request("a", 2, &[0, 1]) });
        assert_eq!((response.member_epoch, assigned(&response)), (2, Some(vec![])));
    }
}

#[test]
fn only_the_changes_of_a_large_group_need_a_helper_thread() {
    let mut world = configured(|_| {});
    let steps = |world: &mut World| std::mem::take(&mut world.large_steps);
    add_topic(&mut world, "wide", 1, 10_000);
    let join =
        Request { subscribed_topic_names: Some(vec!["wide".into()]), ..request("a", 0, &[]) };
    let mut member_epoch = send(&mut world, join).member_epoch;
    assert_eq!(steps(&mut world), 2, "the join and its commit");
    world.advance_ms(100);
    assert!(steps(&mut world) >= 2, "the end of the assignment and its commit");
    let plain = |member_epoch| Request {
        subscribed_topic_names: None,
        topic_partitions: None,
        ..request("a", member_epoch, &[])
    };
    let response = send(&mut world, plain(member_epoch));
    assert_eq!((assigned(&response).unwrap().len(), steps(&mut world)), (10_000, 2));
    member_epoch = response.member_epoch;

    send(&mut world, plain(member_epoch));
    world.round_trip(9, commit("g", "a", member_epoch, &[("wide", 0, 5)]));
    assert_eq!(fetch(&mut world, 8, "g", None), [(0, 5, NONE)]);
    send(&mut world, Request { group_id: "small".into(), ..request("b", 0, &[]) });
    world.advance_ms(40_000);
    assert_eq!(steps(&mut world), 0);

    world.advance_ms(10_000);
    assert!(steps(&mut world) > 0, "the end of the session");
    assert_eq!(members(&mut world), [""; 0]);
}
