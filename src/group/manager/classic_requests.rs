//! Routes the requests of the classic protocol, which members of a consumer group may also use.

use base::{SortedSet, Token};
use coordinator::Turn;
use protocol::leave_group_request::MemberIdentity;
use protocol::leave_group_response::MemberResponse;
use protocol::{
    ErrorCode, HeartbeatRequest, JoinGroupRequest, LeaveGroupRequest, LeaveGroupResponse, Str,
    SyncGroupRequest,
};

use super::GroupManager;
use crate::classic::join::{self, Join};
use crate::consumer::classic;
use crate::message::{
    GroupEnvelope, GroupReply, LEAVE_VERSION_MEMBERS, join_error, own, sync_error,
};
use crate::turn::{Machine, context};

impl GroupManager {
    pub(crate) fn join(
        &mut self,
        turn: &mut Turn<'_, impl Machine>,
        envelope: &GroupEnvelope,
        request: &JoinGroupRequest,
        ticket: Token,
    ) {
        if let Err(error) = join::validate(self.classic.config(), envelope, request) {
            return turn.respond_now(ticket, envelope.error_reply(error));
        }
        let join = join::read(envelope, request, ticket);
        let Join { group_id, member_id, .. } = &join;
        if let Some(group) = self.find(group_id) {
            let (is_empty, is_consumer) =
                (group.size() == 0, self.consumers.get(group_id).is_some());
            if !(is_consumer || is_empty && group.has_offsets()) {
                return join.error(turn, Str::new(), ErrorCode::INCONSISTENT_GROUP_PROTOCOL);
            }
            if !is_empty {
                let joined = self.join_consumer_group(turn, &join);
                let response = joined.unwrap_or_else(|error| join_error(member_id.clone(), error));
                return turn.respond(ticket, GroupReply::Join(response));
            }
            if join.protocol_type.is_empty() || join.as_member.protocols.is_empty() {
                return join.error(turn, member_id.clone(), ErrorCode::INCONSISTENT_GROUP_PROTOCOL);
            }
            if member_id.is_empty()
                && let Err(error) = self.downgrade_empty(turn, group_id)
            {
                return join.error(turn, Str::new(), error);
            }
        }
        self.classic.join(turn, &mut self.random, join);
    }

    pub(crate) fn sync(
        &mut self,
        turn: &mut Turn<'_, impl Machine>,
        request: &SyncGroupRequest,
        ticket: Token,
    ) {
        if self.consumers.get(&request.group_id).is_some() {
            let id = own(&request.group_id);
            let response = classic::sync(&mut self.consumers, context(turn, &id), request);
            return turn.respond(ticket, GroupReply::Sync(response.unwrap_or_else(sync_error)));
        }
        self.classic.sync(turn, request, ticket);
    }

    pub(crate) fn heartbeat(
        &mut self,
        turn: &mut Turn<'_, impl Machine>,
        request: &HeartbeatRequest,
    ) -> Result<(), ErrorCode> {
        if self.consumers.get(&request.group_id).is_some() {
            let id = own(&request.group_id);
            let cx = context(turn, &id);
            let result = classic::heartbeat(&mut self.consumers, cx, request, !turn.is_full());
            return self.consumers.write(turn, cx, [None, None]).and(result);
        }
        self.classic.heartbeat(turn.now.mono, request)
    }

    /// Removes members, with one result each. An error applies to the whole request.
    pub(crate) fn leave(
        &mut self,
        turn: &mut Turn<'_, impl Machine>,
        version: i16,
        request: &LeaveGroupRequest,
    ) -> Result<LeaveGroupResponse, ErrorCode> {
        let id = own(&request.group_id);
        let single =
            [MemberIdentity { member_id: request.member_id.clone(), ..Default::default() }];
        let leaving = if version < LEAVE_VERSION_MEMBERS { &single[..] } else { &request.members };
        let results = if self.classic.get(&id).is_some() {
            self.classic.leave(turn, &id, leaving)
        } else {
            let group = self.consumers.get(&id).ok_or(ErrorCode::UNKNOWN_MEMBER_ID)?;
            let mut removed = SortedSet::new();
            let identified = leaving.iter().map(|member| classic::leaving(group, member));
            let results = identified.map(|it| it.map(|id| removed.extend([id]))).collect();
            self.remove_members(turn, context(turn, &id), &removed, "member left")?;
            results
        };
        let mut members = leaving.iter().zip(results).map(|(member, result)| MemberResponse {
            member_id: member.member_id.clone(),
            group_instance_id: member.group_instance_id.clone(),
            error_code: result.err().unwrap_or(ErrorCode::NONE),
            ..Default::default()
        });
        if version >= LEAVE_VERSION_MEMBERS {
            return Ok(LeaveGroupResponse { members: members.collect(), ..Default::default() });
        }
        let error_code = members.next().map_or(ErrorCode::NONE, |member| member.error_code);
        Ok(LeaveGroupResponse { error_code, ..Default::default() })
    }
}
