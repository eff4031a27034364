//! The record of a classic group, as Kafka 4.4 writes it.

use bytes::Bytes;
use coordinator::KeyValue;
use protocol::group_metadata_value::MemberMetadata;
use protocol::{GroupMetadataKey, GroupMetadataValue, GroupRecord, Str};

use super::group::{Group, GroupState, Member};

/// The version of a group's value.
const GROUP_VERSION: i16 = 3;

/// A group with its members and their assignments.
pub(crate) fn group_metadata(
    id: &Str,
    group: &Group,
    assignment: impl Fn(&Str, &Member) -> Bytes,
) -> KeyValue {
    let protocol = group.protocol_name.as_deref().unwrap_or_default();
    let member = |(id, member): (&Str, &Member)| MemberMetadata {
        member_id: id.clone(),
        group_instance_id: member.instance_id.clone(),
        client_id: member.client_id.clone(),
        client_host: member.client_host.clone(),
        rebalance_timeout: member.rebalance_timeout_ms,
        session_timeout: member.session_timeout_ms,
        subscription: member.metadata(protocol),
        assignment: assignment(id, member),
        ..Default::default()
    };
    let value = GroupMetadataValue {
        protocol_type: group.protocol_type.clone().unwrap_or_default(),
        generation: group.generation,
        protocol: group.protocol_name.clone(),
        leader: group.leader.clone(),
        current_state_timestamp: group.state_since_ms.unwrap_or(-1),
        members: group.members().iter().map(member).collect(),
        ..Default::default()
    };
    group_record(id, Some(value))
}

/// A group that was just created.
pub(crate) fn new_group_metadata(id: &Str, group: &Group) -> KeyValue {
    let value = GroupMetadataValue {
        protocol: None,
        leader: None,
        current_state_timestamp: group.state_since_ms.unwrap_or(-1),
        ..Default::default()
    };
    group_record(id, Some(value))
}

/// A group's tombstone.
pub(crate) fn group_tombstone(id: &Str) -> KeyValue {
    group_record(id, None)
}

pub(super) fn read_group(value: GroupMetadataValue) -> Group {
    let mut group = Group::new(Some(value.current_state_timestamp).filter(|ms| *ms != -1));
    let protocol = value.protocol.clone().unwrap_or_default();
    for member in value.members {
        let rebalance_timeout_ms = match member.rebalance_timeout {
            -1 => member.session_timeout,
            given => given,
        };
        let loaded = Member {
            instance_id: member.group_instance_id,
            client_id: member.client_id,
            client_host: member.client_host,
            rebalance_timeout_ms,
            session_timeout_ms: member.session_timeout,
            protocols: vec![(protocol.clone(), member.subscription)],
            assignment: member.assignment,
            is_new: false,
            awaiting_join: None,
            awaiting_sync: None,
            session_timer: None,
        };
        if group.member(&member.member_id).is_none() {
            group.add(member.member_id, &value.protocol_type, loaded);
        }
    }
    if !group.members().is_empty() {
        group.state = GroupState::Stable;
    }
    group.generation = value.generation;
    group.protocol_type = Some(value.protocol_type).filter(|own| !own.is_empty());
    group.protocol_name = value.protocol;
    group.leader = value.leader;
    group.subscribed = group.read_subscriptions();
    group
}

fn group_record(id: &Str, value: Option<GroupMetadataValue>) -> KeyValue {
    let key = GroupMetadataKey { group: id.clone(), ..Default::default() };
    let (key, value) = GroupRecord::GroupMetadata(key, value)
        .encode(GROUP_VERSION)
        .expect("string lengths were validated");
    KeyValue { key, value }
}
