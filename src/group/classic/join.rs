//! JoinGroup.

use base::{Random, Token};
use bytes::Bytes;
use coordinator::Turn;
use protocol::{ErrorCode, JoinGroupRequest, JoinGroupResponse, Str};

use super::group::{Group, GroupState, Member};
use super::reason::Reason;
use super::record::{group_metadata, new_group_metadata};
use super::{ClassicConfig, ClassicGroups};
use crate::message::{
    GroupEnvelope, GroupReply, JOIN_VERSION_ID_REQUIRED, join_error, own, protocol_name_for,
    sync_error,
};
use crate::partitions::own_all;
use crate::record::STRING_BYTES_MAX;
use crate::turn::Machine;

/// How long a member that is new may wait for its first generation (`ClassicGroup`'s limit).
const NEW_MEMBER_TIMEOUT_MS: i32 = 300_000;
/// The suffix of a member id: a dash and a UUID.
const ID_SUFFIX_BYTES: usize = 37;
/// From this version on the response can make the leader skip the assignment.
const VERSION_SKIP_ASSIGNMENT: i16 = 9;

/// A JoinGroup request. Fields that become group state are copied out of the frame.
#[derive(Debug)]
pub(crate) struct Join {
    ticket: Token,
    pub(crate) version: i16,
    pub(crate) group_id: Str,
    pub(crate) member_id: Str,
    pub(crate) protocol_type: Str,
    pub(crate) as_member: Member,
    reason: Option<Str>,
}

impl Join {
    fn response(&self, turn: &mut Turn<'_, impl Machine>, response: JoinGroupResponse) {
        turn.respond_now(self.ticket, GroupReply::Join(response));
    }

    pub(crate) fn error(
        &self,
        turn: &mut Turn<'_, impl Machine>,
        member_id: Str,
        error: ErrorCode,
    ) {
        self.response(turn, join_error(member_id, error));
    }

    fn instance_id(&self) -> Option<&Str> {
        self.as_member.instance_id.as_ref()
    }
}

impl ClassicGroups {
    /// Handles JoinGroup, and creates the group if necessary. `random` generates member ids.
    pub(crate) fn join(
        &mut self,
        turn: &mut Turn<'_, impl Machine>,
        random: &mut Random,
        join: Join,
    ) {
        let group_id = join.group_id.clone();
        let is_new = !self.groups.contains_key(&group_id);
        if is_new {
            if !join.member_id.is_empty() {
                let id = join.member_id.clone();
                return join.error(turn, id, ErrorCode::UNKNOWN_MEMBER_ID);
            }
            self.groups.insert(group_id.clone(), Group::new(Some(turn.date_ms())));
        }
        self.admit(turn, random, join);
        if is_new {
            let record = new_group_metadata(&group_id, self.group_mut(&group_id));
            match turn.write(&[record]) {
                Ok(()) => self.undo.record(turn.position(), group_id, None),
                Err(_) => {
                    tracing::warn!(group = ?group_id, "group record exceeds the batch size limit")
                }
            }
        }
    }

    fn admit(&mut self, turn: &mut Turn<'_, impl Machine>, random: &mut Random, join: Join) {
        let size_max = self.config.group_size_max;
        let group = self.group_mut(&join.group_id);
        let id = join.member_id.clone();
        if !has_room(group, &id, size_max) {
            self.remove_member(turn, &join.group_id, &id, ErrorCode::GROUP_MAX_SIZE_REACHED);
            return join.error(turn, Str::new(), ErrorCode::GROUP_MAX_SIZE_REACHED);
        }
        if !group.supports(&join.protocol_type, &join.as_member.protocols) {
            return join.error(turn, id, ErrorCode::INCONSISTENT_GROUP_PROTOCOL);
        }
        if id.is_empty() {
            return self.admit_new(turn, random, join);
        }
        if group.pending.contains_key(&id) {
            if join.instance_id().is_some() {
                // Only dynamic members get pending ids. Kafka treats this as an internal error.
                return join.error(turn, id, ErrorCode::UNKNOWN_SERVER_ERROR);
            }
            return self.add_member(turn, join, id);
        }
        match group.check_member(&id, join.instance_id()) {
            Ok(()) => self.rejoin(turn, join),
            Err(error) => join.error(turn, id, error),
        }
    }

    /// Admits a member that has no id yet.
    fn admit_new(&mut self, turn: &mut Turn<'_, impl Machine>, random: &mut Random, join: Join) {
        let uuid = random_uuid(random);
        let name = join.instance_id().unwrap_or(&join.as_member.client_id);
        let id = Str::from(format!("{name}-{uuid}"));
        let group = self.group_mut(&join.group_id);
        if let Some(instance_id) = join.instance_id() {
            return match group.static_member(instance_id).cloned() {
                Some(old) => self.replace_static(turn, join, old, id),
                None => self.add_member(turn, join, id),
            };
        }
        if join.version < JOIN_VERSION_ID_REQUIRED {
            return self.add_member(turn, join, id);
        }
        let timeout_ms = join.as_member.session_timeout_ms;
        self.add_pending_member(turn.now.mono, &join.group_id, &id, timeout_ms);
        join.error(turn, id, ErrorCode::MEMBER_ID_REQUIRED);
    }

    fn add_member(&mut self, turn: &mut Turn<'_, impl Machine>, join: Join, id: Str) {
        let Join { group_id, protocol_type, as_member, reason, .. } = join;
        let group = self.group_mut(&group_id);
        let pending = group.pending.remove(&id);
        if group.state == GroupState::PreparingRebalance && group.is_initial {
            group.new_member_added = true;
        }
        group.add(id.clone(), &protocol_type, as_member);
        self.cancel(pending);
        self.set_session_timer(turn.now.mono, &group_id, &id, NEW_MEMBER_TIMEOUT_MS);
        let reason = Reason::member("member joined", &id, reason.as_deref());
        self.rebalance_or_complete(turn, &group_id, reason);
    }

    /// A member joins again.
    fn rejoin(&mut self, turn: &mut Turn<'_, impl Machine>, join: Join) {
        let id = &join.member_id;
        let group = self.group_mut(&join.group_id);
        let is_leader = group.is_leader(id);
        let is_same = group.member(id).is_some_and(|own| own.protocols == join.as_member.protocols);
        match group.state {
            GroupState::Empty => join.error(turn, id.clone(), ErrorCode::UNKNOWN_MEMBER_ID),
            // The member missed the previous response.
            GroupState::CompletingRebalance if is_same => {
                let response = joined(group, id, join.version, is_leader);
                join.response(turn, response);
            }
            GroupState::Stable if is_same && !is_leader => {
                let response = joined(group, id, join.version, false);
                turn.respond(join.ticket, GroupReply::Join(response));
            }
            _ => {
                let (group_id, id, reason) =
                    (join.group_id.clone(), id.clone(), join.reason.clone());
                self.update_member(turn, join, &id);
                let cause = if is_same { "leader rejoined" } else { "member metadata changed" };
                let reason = Reason::member(cause, &id, reason.as_deref());
                self.rebalance_or_complete(turn, &group_id, reason);
            }
        }
    }

    /// Updates the member from its request, which then waits for the next generation.
    fn update_member(&mut self, turn: &mut Turn<'_, impl Machine>, join: Join, id: &Str) {
        let group = self.group_mut(&join.group_id);
        if let Some((ticket, _)) = group.take_join(id) {
            // The new request supersedes this one. Kafka never responds to it.
            let response = join_error(id.clone(), ErrorCode::REBALANCE_IN_PROGRESS);
            turn.respond_now(ticket, GroupReply::Join(response));
        }
        group.update(id, join.as_member);
    }

    /// A static member rejoins without its member id. It replaces and fences the old one.
    fn replace_static(&mut self, turn: &mut Turn<'_, impl Machine>, join: Join, old: Str, id: Str) {
        let (group_id, reason) = (join.group_id.clone(), join.reason.clone());
        let group = self.group_mut(&group_id);
        let former_leader = group.leader.clone();
        let fenced = ErrorCode::FENCED_INSTANCE_ID;
        if let Some((ticket, _)) = group.take_join(&old) {
            let response = join_error(old.clone(), fenced);
            turn.respond_now(ticket, GroupReply::Join(response));
        }
        let former = group.member_mut(&old).expect("the table of instances names members");
        let timer = former.session_timer.take();
        if let Some(ticket) = former.awaiting_sync.take() {
            turn.respond_now(ticket, GroupReply::Sync(sync_error(fenced)));
        }
        let instance_id = join.instance_id().cloned().expect("a static member has an instance id");
        group.replace_static(&instance_id, &old, &id);
        let (ticket, version, state) = (join.ticket, join.version, group.state);
        self.cancel(timer);
        self.update_member(turn, join, &id);
        self.renew_session(turn.now.mono, &group_id, &id);
        let group = self.group_mut(&group_id);
        match state {
            GroupState::Stable if group.select_protocol() == group.protocol_name => {
                group.take_join(&id);
                let record =
                    group_metadata(&group_id, group, |_, member| member.assignment.clone());
                let response = match turn.write(&[record]) {
                    Ok(()) => replaced(group, &id, version, former_leader),
                    Err(_) => join_error(Str::new(), ErrorCode::UNKNOWN_SERVER_ERROR),
                };
                turn.respond(ticket, GroupReply::Join(response));
            }
            GroupState::Stable | GroupState::CompletingRebalance => {
                let reason = Reason::member("static member restarted", &id, reason.as_deref());
                self.prepare_rebalance(turn, &group_id, reason);
            }
            GroupState::PreparingRebalance => self.maybe_complete_join(turn, &group_id),
            GroupState::Empty => unreachable!("an empty group has no static member"),
        }
    }
}

/// The response to a static member that rejoins the current generation. An old client gets the
/// previous leader id, so that it does not compute an assignment.
fn replaced(group: &Group, id: &Str, version: i16, leader: Option<Str>) -> JoinGroupResponse {
    let is_leader = group.is_leader(id);
    if version >= VERSION_SKIP_ASSIGNMENT {
        let response = joined(group, id, version, is_leader);
        return JoinGroupResponse { skip_assignment: is_leader, ..response };
    }
    let response = joined(group, id, version, false);
    JoinGroupResponse { leader: leader.unwrap_or_default(), ..response }
}

/// The JoinGroup response for a member of the current generation.
pub(super) fn joined(
    group: &Group,
    id: &Str,
    version: i16,
    with_members: bool,
) -> JoinGroupResponse {
    JoinGroupResponse {
        generation_id: group.generation,
        protocol_type: group.protocol_type.clone(),
        protocol_name: protocol_name_for(version, group.protocol_name.clone()),
        leader: group.leader.clone().unwrap_or_default(),
        member_id: id.clone(),
        members: if with_members { group.join_members() } else { Vec::new() },
        ..Default::default()
    }
}

fn has_room(group: &Group, id: &str, size_max: usize) -> bool {
    let member = group.member(id);
    match group.state {
        GroupState::Empty => true,
        GroupState::PreparingRebalance => {
            member.is_some_and(|member| member.awaiting_join.is_some()) || group.joined() < size_max
        }
        GroupState::CompletingRebalance | GroupState::Stable => {
            member.is_some() || group.members().len() < size_max
        }
    }
}

pub(crate) fn validate(
    config: &ClassicConfig,
    envelope: &GroupEnvelope,
    request: &JoinGroupRequest,
) -> Result<(), ErrorCode> {
    if !config.session_timeouts_ms.contains(&request.session_timeout_ms) {
        return Err(ErrorCode::INVALID_SESSION_TIMEOUT);
    }
    let names = request.protocols.iter().map(|protocol| &protocol.name);
    let instance = request.group_instance_id.iter();
    let texts = names.chain(instance).chain([
        &request.protocol_type,
        &envelope.client_id,
        &envelope.client_host,
    ]);
    // These strings, and a member id built from them, must fit into a record.
    let fits = |text: &Str| text.len() + ID_SUFFIX_BYTES <= STRING_BYTES_MAX;
    if texts.into_iter().all(fits) { Ok(()) } else { Err(ErrorCode::INVALID_REQUEST) }
}

pub(crate) fn read(envelope: &GroupEnvelope, request: &JoinGroupRequest, ticket: Token) -> Join {
    let names = own_all(&Vec::from_iter(request.protocols.iter().map(|it| &it.name)));
    let metadata = request.protocols.iter().map(|it| Bytes::copy_from_slice(&it.metadata));
    let protocols = names.into_iter().zip(metadata).collect();
    let rebalance_timeout_ms = match request.rebalance_timeout_ms {
        // Version 0 has one timeout for both.
        _ if envelope.version == 0 => request.session_timeout_ms,
        given => given.max(0),
    };
    let as_member = Member {
        instance_id: request.group_instance_id.as_ref().map(own),
        client_id: own(&envelope.client_id),
        client_host: own(&envelope.client_host),
        rebalance_timeout_ms,
        session_timeout_ms: request.session_timeout_ms,
        protocols,
        assignment: Bytes::new(),
        is_new: true,
        awaiting_join: Some((ticket, envelope.version)),
        awaiting_sync: None,
        session_timer: None,
    };
    Join {
        ticket,
        version: envelope.version,
        group_id: own(&request.group_id),
        member_id: own(&request.member_id),
        protocol_type: own(&request.protocol_type),
        as_member,
        reason: request.reason.clone(),
    }
}

/// A UUID of version 4, as Java prints it.
fn random_uuid(random: &mut Random) -> String {
    let high = (random.next_u64() & !0xf000) | 0x4000;
    let low = (random.next_u64() & !(0xc000 << 48)) | (0x8000 << 48);
    let (time_low, time_mid, time_high) = (high >> 32, (high >> 16) & 0xffff, high & 0xffff);
    let (sequence, node) = (low >> 48, low & 0xffff_ffff_ffff);
    format!("{time_low:08x}-{time_mid:04x}-{time_high:04x}-{sequence:04x}-{node:012x}")
}
