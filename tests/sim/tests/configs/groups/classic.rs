//! Configs of classic groups, and of their migration.

use bytes::Bytes;
use protocol::join_group_request::JoinGroupRequestProtocol;
use protocol::sync_group_request::SyncGroupRequestAssignment;
use protocol::{ErrorCode, JoinGroupRequest, SyncGroupRequest};
use sim::scripted::Cluster;

use super::members::{Kind, Member, listed};
use super::{GROUP, assert_after, single};

/// The last version of JoinGroup that admits a member without an id.
const JOIN_VERSION: i16 = 3;
/// Version 0 of a subscription to the topic `t`, and of an empty assignment.
const SUBSCRIPTION: &[u8] = b"\0\0\0\0\0\x01\0\x01t\xff\xff\xff\xff";
const ASSIGNMENT: &[u8] = b"\0\0\0\0\0\0\xff\xff\xff\xff";

/// The first JoinGroup of a consumer.
pub(super) fn join_request(group: &str) -> JoinGroupRequest {
    let metadata = Bytes::from_static(SUBSCRIPTION);
    let range = JoinGroupRequestProtocol { name: "range".into(), metadata, ..Default::default() };
    JoinGroupRequest {
        group_id: group.into(),
        session_timeout_ms: 45_000,
        rebalance_timeout_ms: 300_000,
        protocol_type: "consumer".into(),
        protocols: vec![range],
        ..Default::default()
    }
}

// Tests configs (broker): group.min.session.timeout.ms group.max.session.timeout.ms
#[test]
fn the_session_timeout_of_a_join_must_be_within_the_bounds() {
    let bounds =
        [("group.min.session.timeout.ms", "1000"), ("group.max.session.timeout.ms", "20000")];
    let mut cluster = single(&bounds);
    let (accepted, rejected) = (ErrorCode::MEMBER_ID_REQUIRED, ErrorCode::INVALID_SESSION_TIMEOUT);
    for (session_timeout_ms, expected) in
        [(999, rejected), (1_000, accepted), (20_000, accepted), (20_001, rejected)]
    {
        let request = JoinGroupRequest { session_timeout_ms, ..join_request(GROUP) };
        assert_eq!(cluster.call(0, &request).error_code, expected, "{session_timeout_ms} ms");
    }
}

// Tests configs (broker): group.initial.rebalance.delay.ms
#[test]
fn the_first_rebalance_waits_for_the_delay_and_again_for_a_further_member() {
    // The last delay exceeds the time after which the broker gives up on other requests.
    for (delay_ms, members, expected_ms) in
        [("500", 1, 500), ("7000", 2, 14_000), ("70000", 1, 70_000)]
    {
        let cluster = &mut single(&[("group.initial.rebalance.delay.ms", delay_ms)]);
        let mut joins = Vec::new();
        for _ in 0..members {
            let connection = cluster.connect(0);
            joins.push(cluster.send(connection, JOIN_VERSION, &join_request(GROUP)));
        }
        assert_after(cluster, (expected_ms, 100), "the join", |it| it.has_response(&joins[0]));
        for join in joins {
            assert_eq!(cluster.receive(join).unwrap().generation_id, 1);
        }
    }
}

// Tests configs (broker): group.max.size
#[test]
fn a_full_classic_group_rejects_a_further_member() {
    let mut cluster = single(&[("group.max.size", "2")]);
    let joins = [(); 3].map(|()| {
        let connection = cluster.connect(0);
        let join = cluster.send(connection, JOIN_VERSION, &join_request(GROUP));
        cluster.run_ms(100);
        join
    });
    let errors = joins.map(|join| cluster.receive(join).unwrap().error_code);
    assert_eq!(errors, [ErrorCode::NONE, ErrorCode::NONE, ErrorCode::GROUP_MAX_SIZE_REACHED]);
}

// Tests configs (broker): group.consumer.migration.policy
#[test]
fn the_migration_policy_decides_in_which_direction_a_group_converts() {
    for (policy, after_join, after_leave) in [
        ("bidirectional", "consumer", Some("classic")),
        ("upgrade", "consumer", Some("consumer")),
        ("DOWNGRADE", "classic", Some("classic")),
        ("disabled", "classic", None),
    ] {
        let cluster = &mut single(&[("group.consumer.migration.policy", policy)]);
        join_and_sync(cluster, "up");
        let error = Member::new(Kind::Consumer, "up", "a").try_beat(cluster);
        assert_eq!(error == ErrorCode::GROUP_ID_NOT_FOUND, after_join == "classic", "{policy}");
        assert_eq!(listed(cluster, "up").unwrap().0, after_join, "{policy}");

        let member = Member::assigned(cluster, Kind::Consumer, "down");
        let Some(after_leave) = after_leave else {
            let error = cluster.call(0, &join_request("down")).error_code;
            assert_eq!(error, ErrorCode::INCONSISTENT_GROUP_PROTOCOL);
            continue;
        };
        join_and_sync(cluster, "down");
        member.leave(cluster);
        assert_eq!(listed(cluster, "down").unwrap().0, after_leave, "{policy}");
    }
}

fn join_and_sync(cluster: &mut Cluster, group: &str) {
    let joined = cluster.call_version(0, JOIN_VERSION, &join_request(group));
    assert_eq!(joined.error_code, ErrorCode::NONE);
    let (member_id, assignment) = (joined.member_id, Bytes::from_static(ASSIGNMENT));
    let request = SyncGroupRequest {
        group_id: group.into(),
        generation_id: joined.generation_id,
        member_id: member_id.clone(),
        assignments: vec![SyncGroupRequestAssignment {
            member_id,
            assignment,
            ..Default::default()
        }],
        ..Default::default()
    };
    assert_eq!(cluster.call_version(0, 3, &request).error_code, ErrorCode::NONE);
}
