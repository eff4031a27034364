//! Members of a consumer group that use the classic protocol.
//!
//! The generation is the member epoch. JoinGroup reports the owned partitions and makes one
//! reconciliation step, SyncGroup delivers its result, and Heartbeat asks for the next JoinGroup.
//! No member is the leader.

use base::{Random, Uuid};
use protocol::leave_group_request::MemberIdentity;
use protocol::{
    ErrorCode, HeartbeatRequest, JoinGroupResponse, Str, SyncGroupRequest, SyncGroupResponse,
    static_str,
};

use super::convert::{read_member, write_assignment};
use super::group::{ClassicDetails, ConsumerGroup};
use super::manager::ConsumerGroups;
use crate::assignor::Partition;
use crate::classic::group::CONSUMER_PROTOCOL;
use crate::classic::join::Join;
use crate::membership::assignment::{Assignment, MemberState};
use crate::membership::groups::Context;
use crate::membership::sessions::RebalanceTimer;
use crate::message::{JOIN_VERSION_ID_REQUIRED, join_error};

/// Handles JoinGroup. The member id is empty for a new member.
pub(crate) fn join(
    groups: &mut ConsumerGroups,
    cx: Context<'_>,
    random: &mut Random,
    join: &Join,
) -> Result<JoinGroupResponse, ErrorCode> {
    let Join { member_id: id, protocol_type, as_member: member, .. } = join;
    let (group, config) = (groups.group(cx), groups.config());
    let instance_id = member.instance_id.as_ref();
    if !config.allows_upgrade && !config.allows_downgrade {
        return Err(ErrorCode::INCONSISTENT_GROUP_PROTOCOL);
    }
    if !group.roster().has_room(id, instance_id, config.membership.size_max) {
        return Err(ErrorCode::GROUP_MAX_SIZE_REACHED);
    }
    let is_shared = member.protocols.iter().any(|(name, _)| group.supports_classic_protocol(name));
    if protocol_type != CONSUMER_PROTOCOL || !is_shared {
        return Err(ErrorCode::INCONSISTENT_GROUP_PROTOCOL);
    }
    let is_new = id.is_empty();
    let id = if is_new { Uuid::random(random).to_string().into() } else { id.clone() };
    if is_new && instance_id.is_none() && join.version >= JOIN_VERSION_ID_REQUIRED {
        return Ok(join_error(id, ErrorCode::MEMBER_ID_REQUIRED));
    }
    if !is_new && instance_id.is_some() {
        group.roster().identify(&id, instance_id)?;
    }
    let (details, reported) =
        read_member(member, cx.image).ok_or(ErrorCode::INCONSISTENT_GROUP_PROTOCOL)?;
    let holder = instance_id.and_then(|it| group.roster().static_member(it));
    if let Some(replaced) = holder.filter(|_| is_new).cloned() {
        groups.replace_member(cx, &replaced, &id);
    }
    let has_resubscribed = groups.put_member(cx, &id, instance_id.cloned(), details);
    groups.update_target(cx);
    groups.reconcile(cx, &id, Some(&reported), has_resubscribed);
    Ok(JoinGroupResponse {
        generation_id: groups.group(cx).members()[&id].assignment.epoch,
        protocol_type: Some(static_str(CONSUMER_PROTOCOL)),
        protocol_name: member.protocols.first().map(|(name, _)| name.clone()),
        member_id: id,
        ..Default::default()
    })
}

/// Handles SyncGroup.
pub(crate) fn sync(
    groups: &mut ConsumerGroups,
    cx: Context<'_>,
    request: &SyncGroupRequest,
) -> Result<SyncGroupResponse, ErrorCode> {
    let SyncGroupRequest { member_id: id, protocol_type, protocol_name, .. } = request;
    let group = groups.group(cx);
    let (classic, current) =
        identify(group, id, request.group_instance_id.as_ref(), request.generation_id)?;
    let preferred = classic.protocols.first().map(|(name, _)| name);
    if protocol_type.as_ref().is_some_and(|it| it != CONSUMER_PROTOCOL)
        || protocol_name.is_some() && protocol_name.as_ref() != preferred
    {
        return Err(ErrorCode::INCONSISTENT_GROUP_PROTOCOL);
    }
    if current.epoch < group.target_epoch() && current.state != MemberState::Unrevoked {
        groups.renew_session(cx, id, RebalanceTimer::Start);
        return Err(ErrorCode::REBALANCE_IN_PROGRESS);
    }
    let assignment = write_assignment(classic, current.partitions(), cx.image);
    groups.renew_session(cx, id, RebalanceTimer::Stop);
    let (protocol_type, protocol_name) = (protocol_type.clone(), protocol_name.clone());
    Ok(SyncGroupResponse { protocol_type, protocol_name, assignment, ..Default::default() })
}

/// Handles Heartbeat. It may start an assignment, because no other request may come to do so.
pub(crate) fn heartbeat(
    groups: &mut ConsumerGroups,
    cx: Context<'_>,
    request: &HeartbeatRequest,
    may_write: bool,
) -> Result<(), ErrorCode> {
    let id = &request.member_id;
    identify(groups.group(cx), id, request.group_instance_id.as_ref(), request.generation_id)?;
    if may_write {
        groups.update_target(cx);
    }
    let group = groups.group(cx);
    let (roster, current) = (group.roster(), &group.members()[id].assignment);
    let is_available = |it| current.owned_since(it).is_some() || !roster.has_owner(it);
    let must_rejoin = match current.state {
        _ if current.epoch < group.target_epoch() => true,
        MemberState::Stable => false,
        MemberState::Unrevoked => true,
        MemberState::Unreleased => roster.target(id).iter().all(is_available),
    };
    let action = if must_rejoin { RebalanceTimer::Start } else { RebalanceTimer::Keep };
    groups.renew_session(cx, id, action);
    if must_rejoin { Err(ErrorCode::REBALANCE_IN_PROGRESS) } else { Ok(()) }
}

/// The member that an entry of LeaveGroup names. An administrator may remove any member.
pub(crate) fn leaving(group: &ConsumerGroup, member: &MemberIdentity) -> Result<Str, ErrorCode> {
    let instance_id = member.group_instance_id.as_ref();
    let holder = instance_id.and_then(|it| group.roster().static_member(it));
    let id = holder.filter(|_| member.member_id.is_empty()).unwrap_or(&member.member_id);
    group.roster().identify(id, instance_id).map(|_| crate::message::own(id))
}

fn identify<'a>(
    group: &'a ConsumerGroup,
    id: &str,
    instance_id: Option<&Str>,
    generation: i32,
) -> Result<(&'a ClassicDetails, &'a Assignment<Partition>), ErrorCode> {
    let member = group.roster().identify(id, instance_id)?;
    let classic = member.details.classic.as_ref().ok_or(ErrorCode::UNKNOWN_MEMBER_ID)?;
    if generation != member.assignment.epoch {
        return Err(ErrorCode::ILLEGAL_GENERATION);
    }
    Ok((classic, &member.assignment))
}
